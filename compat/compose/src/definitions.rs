//! What services share: the networks, volumes, secrets and configs at the top of a Compose file.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use swarmlet_core::model::{
    AwsSecret, FileSpec, Forward, NAMESPACE_LABEL, NetworkSpec, VolumeDriver,
};

use crate::item::Item;
use crate::spelling::advice;

/// The network of services that name none.
pub(crate) const DEFAULT_NETWORK: &str = "default";

/// The key that chooses the kernel path for a network.
pub(crate) const FORWARD: &str = "x-forward";

/// The key with which a file of Docker Swarm asks for encryption.
const ENCRYPTED: &str = "driver_opts.encrypted";

const COMMON: [&str; 4] = ["name", "external", "labels", "driver"];
const NETWORK: [&str; 7] = [
    "internal",
    "ipam",
    "attachable",
    "driver_opts",
    "enable_ipv4",
    "enable_ipv6",
    FORWARD,
];
const VOLUME: [&str; 2] = ["driver_opts", crate::backup::KEY];
const AWS: &str = "x-aws";
const AWS_KEY: &str = "x-key";
const FILE: [&str; 6] = [
    AWS,
    AWS_KEY,
    "file",
    "environment",
    "content",
    "template_driver",
];

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Kind {
    Network,
    Volume,
    Secret,
    Config,
}

impl Kind {
    const ALL: [Self; 4] = [Self::Network, Self::Volume, Self::Secret, Self::Config];

    /// The key at the top of the file.
    fn key(self) -> &'static str {
        match self {
            Self::Network => "networks",
            Self::Volume => "volumes",
            Self::Secret => "secrets",
            Self::Config => "configs",
        }
    }
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.key().trim_end_matches('s'))
    }
}

/// One network, volume, secret or config.
#[derive(Debug)]
pub(crate) struct Definition<'a> {
    pub(crate) item: Item<'a>,
    /// Its name in the cluster.
    pub(crate) name: String,
    /// Whether it exists outside the stack, so that the stack neither creates nor removes it.
    pub(crate) external: bool,
    /// Whether `name` is an empty text, usually because a variable is not set.
    pub(crate) has_empty_name: bool,
    pub(crate) labels: BTreeMap<String, String>,
    /// Volumes only.
    pub(crate) driver: VolumeDriver,
    /// Secrets and configs only.
    pub(crate) content: Option<Content<'a>>,
    /// Secrets and configs only.
    pub(crate) is_template: bool,
    /// Whether the leader reads this secret. A content is then only for builds and for Docker Compose.
    pub(crate) is_from_aws: bool,
    /// Whether a service mounts this secret or config without a `mode`.
    pub(crate) has_default_mode: Cell<bool>,
    is_used: Cell<bool>,
}

/// Where the content of a secret or a config comes from.
#[derive(Debug, Clone)]
pub(crate) enum Content<'a> {
    File(Item<'a>),
    /// The name of a variable.
    Environment(Item<'a>),
    Inline(&'a str),
}

#[derive(Debug, Default)]
pub(crate) struct Definitions<'a> {
    all: BTreeMap<(Kind, String), Definition<'a>>,
    /// Their names in the cluster.
    names: BTreeSet<String>,
}

impl<'a> Definitions<'a> {
    pub(crate) fn read(document: &Item<'a>, stack: &str) -> Self {
        let mut all = BTreeMap::new();
        let implicit = Definition::new(
            document.clone(),
            format!("{stack}_{DEFAULT_NETWORK}"),
            stack,
        );
        all.insert((Kind::Network, DEFAULT_NETWORK.to_owned()), implicit);
        for kind in Kind::ALL {
            let entries = document.entry(kind.key()).map(|section| section.entries());
            for item in entries.unwrap_or_default() {
                all.insert(
                    (kind, item.name.to_owned()),
                    Definition::read(kind, item, stack),
                );
            }
        }
        let names = all.values().map(|one| one.name.clone()).collect();
        Self { all, names }
    }

    pub(crate) fn get(&self, kind: Kind, key: &str) -> Option<&Definition<'a>> {
        self.all.get(&(kind, key.to_owned()))
    }

    /// The definition that a service uses. `user` is the place in the service, for the error if there is none.
    pub(crate) fn find(&self, kind: Kind, key: &str, user: &Item<'_>) -> Option<&Definition<'a>> {
        let found = self.get(kind, key);
        if let Some(definition) = found {
            let is_first_use = !definition.is_used.replace(true);
            if is_first_use && definition.external && definition.has_empty_name {
                definition.item.error(format!(
                    "the name of external {kind} {key} is empty: specify a name or set its variable"
                ));
            }
        } else if !user.log.is_full() {
            let known = self.all.keys().filter(|(found, _)| *found == kind);
            let add = format!("add it under {}: at the top of the file", kind.key());
            let advice = advice(key, known.map(|(_, key)| key.as_str()), &add);
            user.error(format!("{kind} {key} is not defined: {advice}"));
        }
        found
    }

    /// Whether anything in the file has this name in the cluster.
    pub(crate) fn has_name(&self, name: &str) -> bool {
        self.names.contains(name)
    }

    /// The names of the networks with [`FORWARD`].
    pub(crate) fn with_forward(&self) -> BTreeSet<String> {
        let chosen = self
            .own(Kind::Network)
            .filter(|it| !it.item.path.is_empty() && it.item.find(FORWARD).is_some());
        chosen.map(|it| it.name.clone()).collect()
    }

    /// The networks to create. As in Compose, the settings of the others do not matter.
    pub(crate) fn networks(&self) -> Vec<NetworkSpec> {
        let mut specs: Vec<NetworkSpec> = Vec::new();
        for network in self.own(Kind::Network) {
            let spec = network.network_spec();
            if specs.iter().any(|other| other.name == spec.name) && network.item.name.contains('.')
            {
                network.item.error(format!(
                    "another network has the same name {} in the cluster: rename one of them",
                    spec.name
                ));
            }
            let contradicts =
                |other: &NetworkSpec| other.name == spec.name && other.forward != spec.forward;
            if specs.iter().any(contradicts) {
                network.item.error(format!(
                    "another network has the same name {} but a different {FORWARD}: set the same value in both",
                    spec.name
                ));
            }
            specs.push(spec);
        }
        specs
    }

    /// What the stack has to create: the definitions that services use.
    pub(crate) fn own(&self, kind: Kind) -> impl Iterator<Item = &Definition<'a>> {
        self.of_kind(kind)
            .filter(|definition| definition.is_used.get() && !definition.external)
    }

    pub(crate) fn of_kind(&self, kind: Kind) -> impl Iterator<Item = &Definition<'a>> {
        let all = self.all.iter();
        all.filter_map(move |((found, _), definition)| (*found == kind).then_some(definition))
    }
}

impl<'a> Definition<'a> {
    fn new(item: Item<'a>, name: String, stack: &str) -> Self {
        Self {
            item,
            name,
            external: false,
            has_empty_name: false,
            labels: [(NAMESPACE_LABEL.to_owned(), stack.to_owned())].into(),
            driver: VolumeDriver::default(),
            content: None,
            is_template: false,
            is_from_aws: false,
            has_default_mode: Cell::new(false),
            is_used: Cell::new(false),
        }
    }

    fn read(kind: Kind, item: Item<'a>, stack: &str) -> Self {
        let mut found = Self::new(item.clone(), format!("{stack}_{}", item.name), stack);
        let mut name: Option<String> = None;
        for field in item.entries() {
            match field.name {
                "name" => name = field.text().map(str::to_owned),
                // The form of old files: `external: {name: NAME}`.
                "external" if field.is_map() => {
                    found.external = true;
                    name = field
                        .entry("name")
                        .and_then(|name| name.text())
                        .map(str::to_owned);
                }
                "external" => found.external = field.flag().unwrap_or_default(),
                "labels" => found.labels.extend(field.map_as_written()),
                _ => match kind {
                    // The settings are read once a service uses the network.
                    Kind::Network if NETWORK.contains(&field.name) || field.name == "driver" => {}
                    Kind::Network => field.unknown(&[&COMMON[..], &NETWORK].concat()),
                    Kind::Volume => found.volume(&field),
                    Kind::Secret | Kind::Config => found.file(&field),
                },
            }
        }
        if matches!(kind, Kind::Secret | Kind::Config) {
            found.read_aws(kind, &item);
        }
        found.has_empty_name = name.take_if(|name| name.is_empty()).is_some();
        if found.external {
            found.name = name.unwrap_or_else(|| item.name.to_owned());
        } else {
            found.name = name.unwrap_or(found.name);
            if matches!(kind, Kind::Secret | Kind::Config)
                && found.content.is_none()
                && !found.is_from_aws
            {
                item.error(format!(
                    "{kind} {} has no content: add file: PATH, or external: true",
                    item.name
                ));
            }
        }
        if kind == Kind::Network {
            // In the cluster's DNS, a dot separates a service from its network.
            found.name = found.name.replace('.', "-");
            let settings = [item.entry(FORWARD), item.find(ENCRYPTED)];
            for field in settings.iter().flatten().filter(|_| found.external) {
                field.warn("the key has no effect on an external network: set it where the network is created");
            }
        }
        found
    }

    fn read_aws(&mut self, kind: Kind, item: &Item<'a>) {
        let Some(source) = item.entry(AWS) else {
            return item
                .entry(AWS_KEY)
                .iter()
                .for_each(|key| key.warn("the key has no effect without x-aws"));
        };
        if kind == Kind::Config || self.external {
            return source.warn(
                "the key has no effect: only a secret that is not external can come from AWS",
            );
        }
        self.is_from_aws = true;
        let fields = [
            (AwsSecret::SOURCE, Some(source)),
            (AwsSecret::KEY, item.entry(AWS_KEY)),
        ];
        self.labels
            .extend(fields.into_iter().filter_map(|(label, field)| {
                Some((
                    label.to_owned(),
                    field?.text().unwrap_or_default().to_owned(),
                ))
            }));
    }

    fn volume(&mut self, field: &Item<'a>) {
        match field.name {
            "driver" => self.driver.name = field.text().unwrap_or_default().to_owned(),
            "driver_opts" => self.driver.options = field.map_as_written(),
            crate::backup::KEY => {}
            _ => field.unknown(&[&COMMON[..], &VOLUME].concat()),
        }
    }

    fn file(&mut self, field: &Item<'a>) {
        let content = match field.name {
            "file" => Content::File(field.clone()),
            "environment" => Content::Environment(field.clone()),
            "content" => Content::Inline(field.text().unwrap_or_default()),
            AWS | AWS_KEY => return,
            "template_driver" => {
                self.is_template = field.text() == Some(FileSpec::TEMPLATE_DRIVER);
                if !self.is_template {
                    field.error("unsupported template driver: expected golang");
                }
                return;
            }
            "driver" => {
                return field
                    .error("drivers of secrets and configs are not supported: remove the key");
            }
            _ => return field.unknown(&[&COMMON[..], &FILE].concat()),
        };
        if self.content.replace(content).is_some() {
            field.error("the content is given twice: keep one of file, environment and content");
        }
    }

    /// The specification of a network.
    fn network_spec(&self) -> NetworkSpec {
        let mut spec = NetworkSpec {
            name: self.name.clone(),
            labels: self.labels.clone(),
            internal: false,
            subnet: None,
            mtu: None,
            forward: Forward::Proxy,
        };
        // The item of an implicit network is the whole file.
        if !self.item.path.is_empty() {
            for field in self.item.entries() {
                network_setting(&mut spec, &field);
            }
            let encrypted = self.item.find(ENCRYPTED);
            if let Some(option) = encrypted.filter(|_| spec.forward == Forward::Kernel) {
                option.error(format!(
                    "a network with {FORWARD}: kernel is not encrypted between nodes: remove one of the two keys"
                ));
            }
        }
        if let Err(error) = spec.validate() {
            let field = self.item.entry("name");
            field.as_ref().unwrap_or(&self.item).error(error);
        }
        spec
    }
}

fn network_setting(spec: &mut NetworkSpec, field: &Item<'_>) {
    match field.name {
        "internal" => spec.internal = field.flag().unwrap_or_default(),
        "driver" => match field.text().unwrap_or_default() {
            // Every network connects containers of all nodes, so it does what both drivers do.
            "" | "default" | "bridge" | "overlay" => {}
            other => field.error(format!(
                "unsupported network driver {other}: remove the key"
            )),
        },
        "attachable" => field.ignore("only containers of the cluster can use its networks"),
        "driver_opts" => network_options(spec, field),
        "enable_ipv4" | "enable_ipv6" => field.ignore("networks of containers use IPv4"),
        "ipam" => ipam(spec, field),
        FORWARD => spec.forward = field.parsed(str::parse).unwrap_or_default(),
        _ => {}
    }
}

/// An invalid MTU is only a warning, because files with one were always accepted.
fn network_options(spec: &mut NetworkSpec, options: &Item<'_>) {
    let mtu = options.entry(NetworkSpec::MTU_OPTION);
    if mtu.is_none() || options.entries().len() > 1 {
        options.ignore("options of network drivers have no effect, except for the MTU");
    }
    if let Some(mtu) = mtu {
        let parsed = NetworkSpec::parse_mtu(mtu.text().unwrap_or_default());
        spec.mtu = parsed
            .map_err(|reason| mtu.warn(format!("{reason}: correct it")))
            .ok();
    }
}

/// Files often choose a block that just fits their containers. Here, services and hosts need addresses too.
fn subnet(spec: &mut NetworkSpec, entry: &Item<'_>) {
    let was_valid = spec.validate().is_ok();
    spec.subnet = entry.parsed(str::parse);
    if was_valid && let Err(error) = spec.validate() {
        entry.warn(format!("the cluster chooses another subnet: {error}"));
        spec.subnet = None;
    }
}

fn ipam(spec: &mut NetworkSpec, ipam: &Item<'_>) {
    for field in ipam.entries() {
        match field.name {
            "driver" if matches!(field.text(), None | Some("default")) => {}
            "driver" => field.error("unsupported IPAM driver: remove the key"),
            "options" => field.ignore("options of network drivers have no effect"),
            "config" => {
                for entry in field.items().iter().flat_map(Item::entries) {
                    match entry.name {
                        "subnet" if entry.text().is_some_and(|text| text.contains(':')) => {
                            entry.ignore("networks of containers use IPv4");
                        }
                        "subnet" if spec.subnet.is_some() => {
                            entry.ignore("a network has only one IPv4 subnet");
                        }
                        "subnet" => subnet(spec, &entry),
                        "gateway" | "ip_range" | "aux_addresses" => {
                            entry.ignore("swarmlet chooses the addresses in a subnet");
                        }
                        _ => entry.unknown(&["subnet", "gateway", "ip_range", "aux_addresses"]),
                    }
                }
            }
            _ => field.unknown(&["driver", "config", "options"]),
        }
    }
}
