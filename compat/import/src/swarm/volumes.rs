//! The mounts of a service of Docker Swarm. Volumes keep their names, so their data is used in place.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;
use swarmlet_core::model::{Mount, MountKind, Placeholder, VolumeDriver};

use super::{Swarm, labels, name_of};
use crate::document::mount;
use crate::field::Field;
use crate::units;
use crate::yaml::{Mapping, Node};

pub(super) const PER_SLOT: &str = "{{.Task.Slot}}";

/// Returns the volumes and the directories of the host to which the service writes.
pub(super) fn write(
    service: &Value,
    mounts: &Field<'_>,
    swarm: &mut Swarm<'_>,
    out: &mut Mapping,
) -> Vec<String> {
    let mut data = Vec::new();
    for field in mounts.items() {
        let Some(written) = read(&field, service) else {
            continue;
        };
        let (kind, source) = (written.kind, field.get("Source").text().unwrap_or_default());
        if has_identifier(&written.source, service) {
            out.warn_at(
                "volumes",
                format!(
                    "{source} contains an identifier that changes, so the new tasks do not \
                 find the existing data: copy the data to the new volume or path"
                ),
            );
        }
        match kind {
            MountKind::Bind => out.push("volumes", bind(&field, &written)),
            MountKind::Tmpfs => out.push("tmpfs", tmpfs(&field.get("TmpfsOptions"), &written)),
            MountKind::Volume => volume(&field.get("VolumeOptions"), &written, swarm, out),
        }
        if written.is_written_data() && kind == MountKind::Volume && is_local(&field) {
            record_writers(service, &written.source, swarm);
        }
        if written.is_written_data() {
            data.push(written.source);
        }
    }
    data
}

/// A mount without its options. `None` for a type that swarmlet does not support.
pub(super) fn read(field: &Field<'_>, service: &Value) -> Option<Mount> {
    let kind = match field.get("Type").peek().as_str().unwrap_or("bind") {
        "bind" => MountKind::Bind,
        "volume" => MountKind::Volume,
        "tmpfs" => MountKind::Tmpfs,
        _ => return None,
    };
    field.ignore_keys("Type Consistency");
    let source = field.get("Source").text().unwrap_or_default();
    Some(Mount {
        kind,
        // The service may get another name.
        source: source.replace("{{.Service.Name}}", name_of(service)),
        target: field.get("Target").text().unwrap_or_default().to_owned(),
        read_only: field.get("ReadOnly").is_on(),
        options: swarmlet_core::model::MountOptions::default(),
    })
}

/// Whether each host has different data in the volume of a mount.
pub(super) fn is_local(mount: &Field<'_>) -> bool {
    let given = mount.get("VolumeOptions/DriverConfig");
    let options = given.get("Options").pairs().into_iter();
    let driver = VolumeDriver {
        name: given.get("Name").text().unwrap_or_default().to_owned(),
        options: options
            .map(|(key, value)| (key.to_owned(), value))
            .collect(),
    };
    !driver.is_shared()
}

fn record_writers(service: &Value, source: &str, swarm: &mut Swarm<'_>) {
    let writer = |task: &Value| {
        let name = source.replace(PER_SLOT, &task["Slot"].to_string());
        Some((name, swarm.hostname(&task["NodeID"])?.to_owned()))
    };
    for (name, host) in Vec::from_iter(swarm.running_tasks(service).filter_map(writer)) {
        if !name.contains("{{") && service["Spec"]["Mode"]["Global"].is_null() {
            swarm.writers.entry(name).or_default().insert(host);
        }
    }
}

/// Docker Swarm leaves an old copy on each host on which a task has run. Only its running tasks tell the current one.
pub(super) fn note_of_copies(writers: &BTreeMap<String, BTreeSet<String>>) -> Option<String> {
    let command = |(volume, hosts): (&String, &BTreeSet<String>)| {
        let host = hosts.first().filter(|_| hosts.len() == 1)?;
        Some(format!("\n  swarmlet volume use {volume} {host}"))
    };
    let commands = String::from_iter(writers.iter().filter_map(command));
    (!commands.is_empty()).then(|| {
        format!("if a deployment finds several copies of a volume, choose the one that Docker Swarm uses now:{commands}")
    })
}

fn has_identifier(source: &str, service: &Value) -> bool {
    use Placeholder::{NodeId, ServiceId, TaskSlot};
    let is_global = service["Spec"]["Mode"]["Global"].is_object();
    let mut changing = [ServiceId, NodeId]
        .into_iter()
        .chain(is_global.then_some(TaskSlot));
    changing.any(|placeholder| source.contains(placeholder.name()))
}

fn bind(field: &Field<'_>, written: &Mount) -> Node {
    let (given, mut options) = (field.get("BindOptions"), Mapping::default());
    options.set(
        "propagation",
        given
            .get("Propagation")
            .text()
            .filter(|mode| *mode != "rprivate"),
    );
    options.set(
        "recursive",
        given.get("NonRecursive").is_on().then_some("disabled"),
    );
    options.set("create_host_path", given.get("CreateMountpoint").is_on());
    mount(
        "bind",
        &written.source,
        &written.target,
        written.read_only,
        options,
    )
}

fn tmpfs(given: &Field<'_>, written: &Mount) -> String {
    let mut options = Vec::from_iter(written.read_only.then(|| "ro".to_owned()));
    options.extend(
        given
            .get("SizeBytes")
            .amount()
            .map(|bytes| format!("size={}", units::size(bytes))),
    );
    options.extend(
        given
            .get("Mode")
            .amount()
            .map(|mode| format!("mode={mode:o}")),
    );
    options.extend(
        given
            .get("Options")
            .items()
            .iter()
            .map(|pair| pair.texts().join("=")),
    );
    format!("{}:{}", written.target, options.join(","))
        .trim_end_matches(':')
        .to_owned()
}

fn volume(given: &Field<'_>, written: &Mount, swarm: &mut Swarm<'_>, out: &mut Mapping) {
    let (name, mut options, mut definition) =
        (&written.source, Mapping::default(), Mapping::default());
    options.set("nocopy", given.get("NoCopy").is_on());
    options.set("subpath", given.get("Subpath").text());
    if name.is_empty() {
        options.set("labels", labels(&given.get("Labels")));
        out.warn_at("volumes", format!("the volume at {} has no name, so it starts empty, as with each new task of Docker Swarm", written.target));
        return out.push(
            "volumes",
            mount("volume", "", &written.target, written.read_only, options),
        );
    }
    definition.set(
        "driver",
        given
            .get("DriverConfig/Name")
            .text()
            .filter(|driver| *driver != "local"),
    );
    definition.set(
        "driver_opts",
        Mapping::from_iter(given.get("DriverConfig/Options").pairs()),
    );
    if definition.has_keys() {
        definition.set("labels", labels(&given.get("Labels")));
    } else {
        // A deployment then refuses to create a volume that all replicas share. The existing one has the labels already.
        definition.set("external", true);
        given.ignore_keys("Labels");
    }
    definition.set("name", name.as_str());
    let key = swarm.key("volumes", name);
    swarm.document.define("volumes", &key, definition);
    out.push(
        "volumes",
        mount("volume", &key, &written.target, written.read_only, options),
    );
}
