//! The fields of Docker's `ServiceSpec`, up to API 1.52. `fields` adds those of the table of settings.

use swarmlet_core::model::Section;

use super::settings::fields;
use crate::json::Field::{Always, Filled, Given, Ignored, Refused};
use crate::json::Shape::{self, Extended, Flag, Labels, List, Number, Object, Text, Word};
use crate::json::{TEXTS, U16, U32, U63, U64};

#[rustfmt::skip]
pub(crate) const SERVICE: Shape = Object(&[
    ("Name", Filled(Text)),
    ("Labels", Always(Labels)),
    ("TaskTemplate", Always(TASK)),
    ("Mode", Always(Object(&[
        ("Replicated", Given(Object(&[("Replicas", Given(U32))]))),
        ("Global", Given(Object(&[]))),
        ("ReplicatedJob", Given(Object(&[("MaxConcurrent", Given(U32)), ("TotalCompletions", Given(U32))]))),
        ("GlobalJob", Given(Object(&[]))),
    ]))),
    ("UpdateConfig", Given(UPDATE)),
    ("RollbackConfig", Given(UPDATE)),
    ("Networks", Filled(NETWORKS)),
    ("EndpointSpec", Given(Extended(&[
        ("Ports", Filled(List(&Object(&[
            ("Name", Filled(Text)),
            ("Protocol", Always(Word(&["tcp", "udp"]))),
            ("TargetPort", Filled(U16)),
            ("PublishedPort", Filled(U16)),
            ("PublishMode", Always(Word(&["ingress", "host"]))),
        ])))),
    ], || fields(&[Section::Lb])))),
]);

const UPDATE: Shape = Extended(&[], || fields(&[Section::Update]));

const NETWORKS: Shape = List(&Object(&[
    ("Target", Filled(Text)),
    ("Aliases", Filled(TEXTS)),
    ("DriverOpts", Ignored("networks have no driver options")),
]));

#[rustfmt::skip]
pub(super) const TASK: Shape = Object(&[
    ("ContainerSpec", Always(CONTAINER)),
    ("PluginSpec", Refused("install the plugin on each host")),
    ("NetworkAttachmentSpec", Refused("run the container as a service")),
    ("Resources", Given(Object(&[
        ("Limits", Given(Object(&[
            ("NanoCPUs", Filled(U63)),
            ("MemoryBytes", Filled(U63)),
            ("Pids", Filled(LIMIT)),
        ]))),
        ("Reservations", Given(Object(&[
            ("NanoCPUs", Filled(U63)),
            ("MemoryBytes", Filled(U63)),
            ("GenericResources", Filled(List(&Object(&[
                ("DiscreteResourceSpec", Always(Object(&[("Kind", Filled(Text)), ("Value", Filled(U63))]))),
                ("NamedResourceSpec", Refused("reserve a number of this kind")),
            ])))),
        ]))),
        ("SwapBytes", Given(Shape::Any)),
        ("MemorySwappiness", Given(Shape::Any)),
    ]))),
    ("RestartPolicy", Given(Extended(&[], || fields(&[Section::Restart])))),
    ("Placement", Given(Object(&[
        ("Constraints", Filled(TEXTS)),
        ("Preferences", Filled(List(&Object(&[("Spread", Always(Object(&[("SpreadDescriptor", Always(Text))])))])))),
        ("MaxReplicas", Filled(U32)),
        ("Platforms", Filled(List(&Object(&[("Architecture", Filled(Text)), ("OS", Filled(Text))])))),
    ]))),
    ("Networks", Filled(NETWORKS)),
    ("LogDriver", Given(DRIVER)),
    ("ForceUpdate", Always(U64)),
    ("Runtime", Always(Word(&["container"]))),
]);

/// -1 means no limit.
const LIMIT: Shape = Number(-1, i64::MAX as i128);

const DRIVER: Shape = Object(&[("Name", Filled(Text)), ("Options", Filled(Labels))]);

#[rustfmt::skip]
const CONTAINER: Shape = Extended(&[
    ("Image", Filled(Text)),
    ("Labels", Filled(Labels)),
    ("Command", Filled(TEXTS)),
    ("Args", Filled(TEXTS)),
    ("Env", Filled(TEXTS)),
    ("Groups", Filled(TEXTS)),
    ("Isolation", Always(Word(&["default"]))),
    ("Sysctls", Filled(Labels)),
    ("CapabilityAdd", Filled(TEXTS)),
    ("CapabilityDrop", Filled(TEXTS)),
    ("Ulimits", Filled(List(&Object(&[("Name", Always(Text)), ("Hard", Always(LIMIT)), ("Soft", Always(LIMIT))])))),
    ("Hosts", Filled(TEXTS)),
    ("DNSConfig", Given(Object(&[("Nameservers", Filled(TEXTS)), ("Search", Filled(TEXTS)), ("Options", Filled(TEXTS))]))),
    ("Healthcheck", Given(Extended(&[("Test", Filled(TEXTS))], || fields(&[Section::Health])))),
    ("Mounts", Filled(List(&MOUNT))),
    ("Secrets", Filled(List(&Object(&[("File", Always(FILE)), ("SecretID", Always(Text)), ("SecretName", Always(Text))])))),
    ("Configs", Filled(List(&Object(&[("File", Always(FILE)), ("ConfigID", Always(Text)), ("ConfigName", Always(Text))])))),
    ("Privileges", Given(Object(&[
        ("CredentialSpec", Refused("it is for Windows only")),
        ("SELinuxContext", Given(Object(&[
            ("Disable", Always(Flag)),
            ("User", Always(Text)),
            ("Role", Always(Text)),
            ("Type", Always(Text)),
            ("Level", Always(Text)),
        ]))),
        ("Seccomp", Given(Object(&[
            ("Mode", Always(Word(&["default", "unconfined", "custom"]))),
            ("Profile", Filled(Text)),
        ]))),
        ("AppArmor", Given(Object(&[("Mode", Always(Word(&["default", "disabled"])))]))),
        ("NoNewPrivileges", Given(Flag)),
    ]))),
], || fields(&[Section::Container, Section::Engine]));

const FILE: Shape = Object(&[
    ("Name", Always(Text)),
    ("UID", Always(Text)),
    ("GID", Always(Text)),
    ("Mode", Always(U32)),
]);

#[rustfmt::skip]
const MOUNT: Shape = Object(&[
    ("Type", Always(Word(&["bind", "volume", "tmpfs"]))),
    ("Source", Filled(Text)),
    ("Target", Filled(Text)),
    ("ReadOnly", Filled(Flag)),
    ("Consistency", Ignored("it has no effect on Linux")),
    ("BindOptions", Given(Object(&[
        ("Propagation", Filled(Text)),
        ("NonRecursive", Filled(Flag)),
        ("CreateMountpoint", Filled(Flag)),
        ("ReadOnlyNonRecursive", Ignored("the engine's default applies")),
        ("ReadOnlyForceRecursive", Refused("set NonRecursive to hide the mounts below")),
    ]))),
    ("VolumeOptions", Given(Object(&[
        ("NoCopy", Filled(Flag)),
        ("Labels", Filled(Labels)),
        ("Subpath", Filled(Text)),
        ("DriverConfig", Given(DRIVER)),
    ]))),
    ("TmpfsOptions", Given(Object(&[("SizeBytes", Filled(U63)), ("Mode", Filled(U32)), ("Options", Filled(List(&TEXTS)))]))),
    ("ImageOptions", Refused("use a volume")),
]);

/// Other fields that came after API 1.24, with the minor version. `*` stands for the mounts with the same target.
#[rustfmt::skip]
pub(super) const LATER: [(u32, &str, &[&str]); 15] = [
    (25, "TaskTemplate/ContainerSpec", &["Healthcheck", "Hosts", "DNSConfig", "Secrets"]),
    (25, "TaskTemplate/ContainerSpec", &["Groups"]),
    (25, "TaskTemplate", &["Networks", "ForceUpdate"]),
    (28, "", &["RollbackConfig"]),
    (28, "TaskTemplate/Placement", &["Preferences"]),
    (30, "TaskTemplate/ContainerSpec", &["Configs", "Privileges"]),
    (32, "TaskTemplate/Resources/Reservations", &["GenericResources"]),
    (40, "TaskTemplate/ContainerSpec", &["Sysctls"]),
    (40, "TaskTemplate/Placement", &["MaxReplicas"]),
    (41, "TaskTemplate/ContainerSpec", &["CapabilityAdd", "CapabilityDrop", "Ulimits"]),
    (41, "TaskTemplate/Resources/Limits", &["Pids"]),
    (42, "TaskTemplate/ContainerSpec/Mounts/*/BindOptions", &["CreateMountpoint"]),
    (44, "TaskTemplate/ContainerSpec/Privileges", &["Seccomp", "AppArmor", "NoNewPrivileges"]),
    (45, "TaskTemplate/ContainerSpec/Mounts/*/VolumeOptions", &["Subpath"]),
    (46, "TaskTemplate/ContainerSpec/Mounts/*/TmpfsOptions", &["Options"]),
];
