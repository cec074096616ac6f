//! The volumes of a task: paths of the host, volumes of Docker, EFS, and those that last as long as the task.

use swarmlet_core::model::{Mount, MountKind, MountOptions, NAMESPACE_LABEL, escape_braces};

use super::Stack;
use super::container::literal;
use super::roles::{Container, Role};
use super::task::Task;
use crate::document::{as_key, mount};
use crate::field::Field;
use crate::names::short_hash;
use crate::yaml::{Mapping, Node};

/// The options that AWS recommends for EFS.
const NFS_OPTIONS: &str =
    "nfsvers=4.1,rsize=1048576,wsize=1048576,hard,timeo=600,retrans=2,noresvport";

/// Where the hosts mount EFS if Docker's driver cannot.
const EFS_DIRECTORY: &str = "/mnt/efs/";

/// Stands for the place where the hosts mount any other shared storage.
const STORAGE_DIRECTORY: &str = "/mnt/ecs-storage/";

/// For a step, `out` is its service.
pub(super) fn write(one: &Container<'_>, task: &Task<'_>, stack: &mut Stack, out: &mut Mapping) {
    let mut points = Vec::from_iter(
        one.field
            .get("mountPoints")
            .items()
            .into_iter()
            .map(|point| (point, false)),
    );
    for lender in one.field.get("volumesFrom").items() {
        let name = lender.get("sourceContainer").peek();
        let Some(other) = task.containers.all.iter().find(|other| name == other.name) else {
            continue;
        };
        lender.ignore_keys("sourceContainer");
        out.warn_at(
            "volumes",
            format!(
                "volumesFrom shares only the mountPoints of {}, not the VOLUMEs of its image: to share such a path, \
                 add it to that container's mountPoints with a task volume, and import again",
                other.name
            ),
        );
        let read_only = lender.get("readOnly").is_on();
        points.extend(
            other
                .field
                .get("mountPoints")
                .items()
                .into_iter()
                .map(|point| (point, read_only)),
        );
    }
    for (point, read_only) in points {
        let Some((name, target)) = point
            .get("sourceVolume")
            .text()
            .zip(literal(&point.get("containerPath")))
        else {
            continue;
        };
        let read_only = point.get("readOnly").is_on() || read_only;
        let (kind, source) = source(name, task, stack, out);
        let mut options = Mapping::default();
        options.set("create_host_path", kind == "bind" && is_created(&source));
        let entry = |read_only| mount(kind, &source, &target, read_only, options.clone());
        if one.role != Role::Step {
            out.push("volumes", entry(read_only));
        } else if let Some(warning) = share_with_step(out, &target, entry(true), entry(read_only)) {
            out.warn_at("volumes", warning);
        } else if !matches!(out.get("volumes"), Some(Node::List(mounts)) if mounts.contains(&entry(false)) || mounts.contains(&entry(true)))
        {
            let text = format!(
                "container {} and its service mount different volumes at {target}: give the step another path, and add its mount",
                one.name
            );
            out.warn_at("volumes", &text);
            stack.document.mistakes.push(text);
        }
    }
}

/// ECS creates a missing path. Those of the system exist, and a missing mount of shared storage must stop the task.
fn is_created(path: &str) -> bool {
    let mount = Mount {
        kind: MountKind::Bind,
        source: path.to_owned(),
        target: String::new(),
        read_only: false,
        options: MountOptions::default(),
    };
    mount.is_written_data()
        && !path.starts_with(EFS_DIRECTORY)
        && !path.starts_with(STORAGE_DIRECTORY)
}

/// Gives a service the mount that its step needs, unless the target is taken. Returns a warning if the service changes.
fn share_with_step(
    service: &mut Mapping,
    target: &str,
    read_only: Node,
    needed: Node,
) -> Option<String> {
    let has_target = |mount: &&mut Node| match mount {
        Node::Text(text) => text.split(':').nth(1) == Some(target),
        Node::Map(long) => long.get("target") == Some(&target.into()),
        _ => false,
    };
    let existing = match service.entry("volumes") {
        Node::List(mounts) => mounts.iter_mut().find(has_target),
        _ => None,
    };
    match existing {
        Some(mount) if *mount == read_only && needed != read_only => {
            *mount = needed;
            Some(format!(
                "{target} is no longer read-only, because a step writes to it"
            ))
        }
        Some(_) => None,
        None => {
            service.push("volumes", needed);
            Some(format!(
                "only a pre_start step had {target}, but steps share the mounts of their service, so the service \
                 now mounts it too: to avoid that, make the step a job"
            ))
        }
    }
}

/// The kind and the source of a mount of the volume with this name.
fn source(
    name: &str,
    task: &Task<'_>,
    stack: &mut Stack,
    out: &mut Mapping,
) -> (&'static str, String) {
    if let Some(key) = task.volume_keys.borrow().get(name) {
        return ("volume", key.clone());
    }
    let volumes = task.workload.definition.get("volumes").items();
    let volume = volumes
        .iter()
        .find(|volume| volume.get("name").peek() == name);
    let mut definition = Mapping::default();
    let mut identity = format!("{} {name}", task.main_key());
    let mut wanted_key = name.to_owned();
    if let Some(volume) = volume {
        volume.ignore_keys("name");
        let (efs, docker) = (
            volume.get("efsVolumeConfiguration"),
            volume.get("dockerVolumeConfiguration"),
        );
        if let Some(path) = literal(&volume.get("host/sourcePath")) {
            return ("bind", path);
        } else if efs.exists() {
            if let Some(path) = mounted_by_hosts(&efs, out) {
                return ("bind", path);
            }
            nfs(&efs, stack, &mut definition);
        } else if let Some(kind) = unknown_storage(volume) {
            let path = format!("{STORAGE_DIRECTORY}{}", as_key(name));
            let text = format!(
                "volume {name} has {kind}, which is not imported: mount that storage on each host, and replace {path} \
                 with its directory"
            );
            out.warn_at("volumes", &text);
            if !stack.document.mistakes.contains(&text) {
                stack.document.mistakes.push(text);
            }
            return ("bind", path);
        } else if docker.get("scope").is("shared") {
            identity = name.to_owned();
            shared(&docker, name, task, &mut definition);
        } else {
            docker.get("scope").is("task");
            driver(&docker, &mut definition);
            wanted_key = temporary(name, task, &mut definition);
        }
        definition.warn_all(volume.take_unused());
    } else {
        definition.warn(
            "the file does not define this volume, so it is a new volume on one host: to use other \
             storage, add driver and driver_opts to the volume",
        );
    }
    let key = stack.document.key("volumes", &identity, &wanted_key);
    stack.document.define("volumes", &key, definition);
    task.volume_keys
        .borrow_mut()
        .insert(name.to_owned(), key.clone());
    ("volume", key)
}

/// The key of storage such as S3 Files or FSx. A local volume in its place would lack the data.
fn unknown_storage<'a>(volume: &Field<'a>) -> Option<&'a str> {
    volume.entries().into_iter().find_map(|(key, field)| {
        let lower_case = key.to_ascii_lowercase();
        let kind = lower_case.strip_suffix("volumeconfiguration")?;
        (field.exists() && !["docker", "efs"].contains(&kind)).then_some(key)
    })
}

fn driver(docker: &Field<'_>, out: &mut Mapping) {
    out.set(
        "driver",
        docker
            .get("driver")
            .text()
            .filter(|driver| *driver != "local"),
    );
    out.set(
        "driver_opts",
        Mapping::from_iter(docker.get("driverOpts").pairs()),
    );
    out.set("labels", Mapping::from_iter(docker.get("labels").pairs()));
}

/// On ECS, each instance has a local volume with this name. Here, one name would tie all replicas to one host.
fn shared(docker: &Field<'_>, name: &str, task: &Task<'_>, out: &mut Mapping) {
    driver(docker, out);
    let is_local = out.get("driver").is_none() && out.get("driver_opts").is_none();
    let is_created = docker.get("autoprovision").is_on();
    if is_local && task.workload.service.get("desiredCount").number() > Some(1) {
        out.warn("each host gets a new volume, and the data stays on the instances of ECS");
        return out.set("name", escape_braces(name) + "-{{.Node.ID}}");
    }
    if is_local {
        out.warn("the data stays on the instances of ECS: copy it with `swarmlet volume restore`");
    }
    out.set("external", !is_created && !out.has_keys());
    out.set("name", escape_braces(name));
}

/// Defines a volume that ECS made for each task, and returns the key that it should have.
///
/// Sidecars cannot mount a volume that is named after their task. Docker fills only an empty volume from an image, so the
/// name has a hash of the images instead. A name with the node ties no task to a host.
fn temporary(name: &str, task: &Task<'_>, out: &mut Mapping) -> String {
    const CONSEQUENCE: &str = "A new task finds the old files, and they hide the files of a newer image: use a new \
        tag for each release and import again, or rename the volume. Old volumes stay: list them with \
        `swarmlet volume ls --copies`";
    let mounts = |one: &&Container<'_>| {
        let points = one.field.get("mountPoints").items();
        points
            .iter()
            .any(|point| point.get("sourceVolume").peek() == name)
    };
    let users = Vec::from_iter(task.containers.all.iter().filter(mounts));
    let mut parts = Vec::from_iter(users.iter().filter_map(|one| one.field.get("image").text()));
    parts.sort_unstable();
    parts.extend(task.workload.definition.get("family").text());
    parts.push(task.main_key());
    let versioned = format!("{}-{}", as_key(name), short_hash(&parts));
    if users.iter().any(|one| one.role == Role::Step) {
        out.warn(format!(
            "ECS made this volume for each task. A pre_start step fills the volume, so all tasks now share one \
             volume, and run on the same host. {CONSEQUENCE}"
        ));
        return versioned;
    }
    out.warn(format!(
        "ECS made this volume for each task, but now each replica keeps it on its host. {CONSEQUENCE}"
    ));
    // The user may deploy the file under several names.
    let owner = format!("{{{{index .Service.Labels {NAMESPACE_LABEL:?}}}}}");
    out.set(
        "name",
        format!("{owner}_{versioned}-{{{{.Node.ID}}}}-{{{{.Task.Slot}}}}"),
    );
    name.to_owned()
}

/// Docker's driver has neither TLS nor access points. Mounting without them would expose other files, unencrypted.
fn mounted_by_hosts(efs: &Field<'_>, out: &mut Mapping) -> Option<String> {
    let is_enabled = |key| {
        efs.get(key)
            .text()
            .is_some_and(|text| text.eq_ignore_ascii_case("enabled"))
    };
    let (has_tls, has_iam) = (
        is_enabled("transitEncryption"),
        is_enabled("authorizationConfig/iam"),
    );
    let access_point = efs.get("authorizationConfig/accessPointId").text();
    if !has_tls && !has_iam && access_point.is_none() {
        return None;
    }
    let (id, root) = (
        efs.get("fileSystemId").text().unwrap_or_default(),
        efs.get("rootDirectory").text().unwrap_or("/"),
    );
    let (path, iam) = (
        format!(
            "{EFS_DIRECTORY}{}",
            as_key(&format!("{id} {} {root}", access_point.unwrap_or_default()))
        ),
        if has_iam { ",iam" } else { "" },
    );
    let access_point = access_point
        .map(|id| format!(",accesspoint={id}"))
        .unwrap_or_default();
    out.warn_at("volumes", format!(
        "EFS with TLS needs amazon-efs-utils on each host, and this line in /etc/fstab: `{id}:{root} {path} efs _netdev,tls{iam}{access_point} 0 0`{}",
        if has_iam { ". EFS then checks the hosts' role, not the task's" } else { "" }
    ));
    Some(path)
}

fn nfs(efs: &Field<'_>, stack: &Stack, out: &mut Mapping) {
    let (id, root) = (
        efs.get("fileSystemId").text().unwrap_or_default(),
        efs.get("rootDirectory").text().unwrap_or("/"),
    );
    let options = |region: &str| {
        format!(
            "addr={}.efs.{region}.amazonaws.com,{NFS_OPTIONS}",
            as_key(id)
        )
    };
    let options = match &stack.access.region {
        Some(region) => options(region).into(),
        None => {
            out.warn("the files name no region: set AWS_REGION when you deploy");
            Node::Source(format!("\"{}\"", options("${AWS_REGION:?}")))
        }
    };
    out.set("driver_opts.type", "nfs");
    out.set("driver_opts.o", options);
    out.set(
        "driver_opts.device",
        format!(":/{}", root.trim_start_matches('/')),
    );
}
