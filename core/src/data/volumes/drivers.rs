//! Refuses a driver or options that would have no effect: an engine reads them only when it creates a volume.

use std::collections::BTreeSet;

use super::hostnames;
use crate::model::{
    InvalidSpec, Mount, MountKind, Node, Part, Placeholder, ReportedVolume, RuntimeKind,
    ServiceSpec, VolumeDriver, template,
};
use crate::state::State;

/// Checks the volumes of a specification against those that nodes have. Mounts that an update leaves unchanged
/// (compared with `before`) are not checked, so that an unchanged file is always accepted.
pub(crate) fn check_drivers(
    state: &State,
    before: Option<&ServiceSpec>,
    spec: &ServiceSpec,
) -> Result<(), InvalidSpec> {
    for mount in named(spec) {
        let new = &mount.options.volume.driver;
        let old = before.and_then(|before| named(before).find(|old| old.source == mount.source));
        let is_change = match old {
            Some(old) => old.options.volume.driver.fingerprint() != new.fingerprint(),
            // A mount without options takes the volume as it is.
            None => !new.is_plain(),
        };
        if !is_change {
            continue;
        }
        let mut found = Vec::new();
        for node in state.nodes() {
            let Some(list) = state.node_volumes(&node.id) else {
                if old.is_some() && has_run(state, spec, node) {
                    found.push((node, mount.source.clone(), None));
                }
                continue;
            };
            let names = names_on(state, spec, &mount.source, node);
            let copies = names.iter().filter_map(|name| list.get(name));
            let other = copies.filter(|copy| differs(copy, new, old));
            found.extend(other.map(|copy| (node, copy.name.clone(), Some(copy))));
        }
        if let Some((_, name, _)) = found.first() {
            let same = found.iter().filter(|(_, other, _)| other == name);
            let nodes = hostnames(same.clone().map(|(node, ..)| *node));
            let is_elsewhere = same
                .clone()
                .all(|(.., copy)| copy.is_some_and(|it| it.is_shared));
            return Err(refusal(name, &nodes, is_elsewhere));
        }
    }
    Ok(())
}

fn refusal(name: &str, nodes: &str, is_elsewhere: bool) -> InvalidSpec {
    // The removal of any other volume may delete data.
    let removal = match is_elsewhere {
        true => format!(
            "; to keep the name, stop its services, and for each of these nodes run `swarmlet volume rm --node NODE \
             {name}`"
        ),
        false => String::new(),
    };
    InvalidSpec(format!(
        "volume {name} exists on {nodes} with a different driver or options, which Docker cannot change: give the \
         volume a new name (its data is not copied){removal}"
    ))
}

fn named(spec: &ServiceSpec) -> impl Iterator<Item = &Mount> {
    let mounts = spec.task.containers.iter().flat_map(|it| &it.mounts);
    mounts.filter(|mount| mount.kind == MountKind::Volume && !mount.source.is_empty())
}

/// Engines report the options with their placeholders replaced, and those of a plugin only on the node that created the
/// volume. Then only a change of the mount, or a volume without any options, is a certain difference.
fn differs(copy: &ReportedVolume, new: &VolumeDriver, old: Option<&Mount>) -> bool {
    let is_comparable = new.name.is_empty() && !new.options.values().any(|it| it.contains("{{"));
    copy.driver != new.fingerprint() && (is_comparable || old.is_some() || copy.driver == 0)
}

/// Whether a node that reports no volumes may have created those of a service.
fn has_run(state: &State, spec: &ServiceSpec, node: &Node) -> bool {
    let mut tasks = state.tasks_on(&node.id);
    node.description.runtime == RuntimeKind::Docker
        && tasks.any(|task| task.service_name == spec.name)
}

/// The names that a mount's source has on a node. None if each task gets a new one.
fn names_on(state: &State, spec: &ServiceSpec, source: &str, node: &Node) -> BTreeSet<String> {
    let parts = template(source).unwrap_or_default();
    let has_slot = parts
        .iter()
        .any(|part| matches!(part, Part::Placeholder(Placeholder::TaskSlot)));
    let slots = spec.mode.replicas().filter(|_| has_slot).unwrap_or(1);
    let name = |slot: u32| -> Option<String> {
        let value = |part: &Part<'_>| match part {
            Part::Text(text) => Some(text.to_string()),
            Part::Property(property) => {
                Some(property.value(&spec.labels, &node.description.platform.arch))
            }
            Part::Placeholder(placeholder) => match placeholder {
                Placeholder::ServiceName => Some(spec.name.clone()),
                Placeholder::ServiceId => Some(state.service_named(&spec.name)?.id.to_string()),
                Placeholder::NodeHostname => Some(node.description.hostname.clone()),
                Placeholder::TaskSlot if !spec.mode.is_global() => Some(slot.to_string()),
                Placeholder::NodeId | Placeholder::TaskSlot => Some(node.id.to_string()),
                Placeholder::TaskId | Placeholder::TaskName => None,
            },
        };
        parts.iter().map(value).collect()
    };
    (1..=slots.clamp(1, MAX_SLOTS)).filter_map(name).collect()
}

/// The first slots show a change as well as all of them, whose number is not checked yet.
const MAX_SLOTS: u32 = 100;
