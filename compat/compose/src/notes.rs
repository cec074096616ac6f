//! Notes and warnings about services that are valid, but may not work as they do under Compose.

use std::collections::BTreeMap;

use swarmlet_core::data_warnings;
use swarmlet_core::model::{ContainerSpec, FileReference, FileSpec, ServiceSpec};

use crate::item::Item;
use crate::volume_names::Deployed;

/// Paths that every Linux host with an engine has, or that a directory could not replace.
const OF_EVERY_HOST: &[&str] = &[
    "",
    "/bin",
    "/boot",
    "/etc",
    "/etc/fstab",
    "/etc/group",
    "/etc/hostname",
    "/etc/hosts",
    "/etc/localtime",
    "/etc/machine-id",
    "/etc/nsswitch.conf",
    "/etc/os-release",
    "/etc/passwd",
    "/etc/resolv.conf",
    "/etc/shadow",
    "/etc/ssl",
    "/etc/ssl/certs",
    "/etc/timezone",
    "/home",
    "/lib",
    "/lib/modules",
    "/media",
    "/mnt",
    "/opt",
    "/root",
    "/run",
    "/run/docker.sock",
    "/tmp",
    "/usr",
    "/usr/share/zoneinfo",
    "/var",
    "/var/lib",
    "/var/lib/docker",
    "/var/lib/docker/containers",
    "/var/lib/docker/volumes",
    "/var/log",
    "/var/run",
    "/var/run/docker.sock",
    "/var/tmp",
];

/// Notes a path that the hosts must have. Whether the user's machine has it says nothing about them.
pub(crate) fn host_path(path: &str, item: &Item<'_>) {
    let is_of_kernel = matches!(path.split('/').nth(1), Some("dev" | "proc" | "sys"));
    if !is_of_kernel && !OF_EVERY_HOST.contains(&path.trim_end_matches('/')) {
        item.note(format!(
            "{path} must exist on the host of each task, or the task fails: create it there, or write the mount in \
             the long form with bind: {{create_host_path: true}}"
        ));
    }
}

/// Reports `${REGISTRY}/shop` with an empty variable. The process runtime can run such a path, so it is an error only if
/// the deployment would wait for a task that no node can start.
pub(crate) fn image(service: &Item<'_>, spec: &ServiceSpec, deployed: &Deployed) {
    let Some(field) = service.entry("image").filter(crate::gaps::has_lost_start) else {
        return;
    };
    let image = &spec.task.containers[0].image;
    let text = format!(
        "{image} is a path, not an image name, because the variable before it is empty: set the variable"
    );
    let is_deployed = deployed.services.iter().any(|old| {
        old.name == spec.name && old.task.container().is_some_and(|old| old.image == *image)
    });
    let starts = !spec.is_triggered() && spec.mode.replicas() != Some(0);
    match deployed.runs_only_images && starts && !is_deployed {
        true => field.error(text),
        false => field.warn(text),
    }
}

/// Warns at the key that lets two tasks write to the same data. The leader has the same warning, but knows no files.
pub(crate) fn two_writers(service: &Item<'_>, spec: &ServiceSpec) {
    let Some(text) = data_warnings::two_writers(spec) else {
        return;
    };
    let orders = ["deploy.update_config.order", "deploy.rollback_config.order"];
    let mut orders = orders.into_iter().filter_map(|key| service.find(key));
    let field = orders.find(|order| order.text() == Some("start-first"));
    field
        .as_ref()
        .unwrap_or(service)
        .warn(text.trim_end().replace('\n', " "));
}

/// Notes the file of a secret or a config that is executable or private. Compose mounts it with its mode.
pub(crate) fn mode_of_file(path: &str, mode: u32, item: &Item<'_>) {
    if mode & 0o104 != 0o004 {
        item.note(format!(
            "{path} has the mode {mode:04o}, but containers see 0444: if a program runs the file or checks its mode, \
             set mode in the service"
        ));
    }
}

/// Notes what a service's container will miss. `configs` are those that the stack creates, by their names.
pub(crate) fn container(
    service: &Item<'_>,
    container: &ContainerSpec,
    configs: &BTreeMap<&str, &FileSpec>,
) {
    if let Some(image) = service.entry("image")
        && uses_docker_provider(container, configs)
    {
        image.note(
            "Traefik's Docker provider sees only the containers of one host: use --providers.swarm, the constraint \
             node.role == manager, and deploy.labels for the labels of the other services",
        );
    }
    let user = container.settings.user.as_deref().unwrap_or_default();
    for (kind, file) in container.files() {
        if let Some(field) = service.entry(&format!("{kind}s"))
            && container.local_path(&file.target).is_none()
            && !may_read(user, file)
        {
            field.note(format!(
                "user {user} may be unable to read {kind} {}, which has the owner {}:{} and the mode {:04o}: set uid \
                 to the number of the user, or remove mode",
                file.target, file.uid, file.gid, file.mode
            ));
        }
    }
}

fn uses_docker_provider(container: &ContainerSpec, configs: &BTreeMap<&str, &FileSpec>) -> bool {
    let name = container.image.rsplit('/').next().unwrap_or_default();
    if name.split([':', '@']).next() != Some("traefik") {
        return false;
    }
    let files = container.configs.iter();
    let files = files.filter_map(|file| configs.get(file.name.as_str()));
    let files = files.map(|file| String::from_utf8_lossy(&file.content.0).into_owned());
    let words = [&container.entrypoint, &container.args, &container.env];
    let texts = words.into_iter().flatten().cloned().chain(files);
    let texts: Vec<String> = texts.map(|text| text.to_ascii_lowercase()).collect();
    // An option of a provider enables it, also if the option is false.
    let is_off = |line: &str| {
        let key = line
            .strip_suffix("false")
            .map(|key| key.trim_end_matches(['=', ':', ' ']));
        key.is_some_and(|key| {
            ["docker", "swarm", "swarmmode"]
                .iter()
                .any(|end| key.ends_with(end))
        })
    };
    let lines = || {
        let lines = texts.iter().flat_map(|text| text.lines()).map(str::trim);
        lines.filter(|line| !line.starts_with('#') && !is_off(line))
    };
    let has = |parts: &[&str]| lines().any(|line| parts.iter().any(|part| line.contains(part)));
    let is_key = |key: &str| lines().any(|line| line.starts_with(key));
    // The last two are those of Traefik 1.
    (has(&[
        "providers.docker",
        "providers_docker",
        "--docker",
        "[docker]",
    ]) || is_key("docker:"))
        && !has(&["providers.swarm", "providers_swarm", "swarmmode"])
        && !is_key("swarm:")
}

/// Whether `USER[:GROUP]` is known to have access. Only the image knows the numbers of names, and its own user.
fn may_read(user: &str, file: &FileReference) -> bool {
    let (user, group) = user.split_once(':').unwrap_or((user, ""));
    let group = if group == "root" { "0" } else { group };
    if matches!(user, "" | "0" | "root") {
        return true;
    }
    // An owner or a group other than root was probably chosen to fit a name.
    let is = |name: &str, id: u32| name.parse().map_or(id != 0, |number: u32| number == id);
    let bit = if is(user, file.uid) {
        0o400
    } else if is(group, file.gid) {
        0o040
    } else {
        0o004
    };
    file.mode & bit != 0
}
