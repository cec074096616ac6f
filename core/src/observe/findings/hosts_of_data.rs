//! Services that one host can stop, and the files that a lost host brings back.

use super::FindingLevel::Warning;
use super::{Finding, FindingObject};
use crate::model::{Service, Timestamp};
use crate::rules::members::MemberVolumes;
use crate::state::State;

const VOLUMES: &str = "volumes";

/// Several replicas suggest that the service survives the loss of a host.
pub(super) fn single_host(state: &State, service: &Service) -> Option<Finding> {
    let replicas = service
        .spec
        .mode
        .replicas()
        .filter(|replicas| *replicas > 1 && state.nodes().count() > 1)?;
    let names = service.shared_volumes().into_iter();
    let mut volumes = names
        .filter_map(|name| state.volume(&name))
        .filter(|volume| !volume.is_per_node);
    let (volume, name) = (volumes.next()?, &service.spec.name);
    Some(Warning.of(
        VOLUMES,
        format!("all {replicas} replicas of service {name} depend on {}, which has volume {}", volume.hostname, volume.name),
        "to survive the loss of that host, keep the files on NFS or in a bucket: see docs/guides/uploads.md",
    ).named("single-host"))
}

/// The copies that were in use after the backup from which their volume was restored.
pub(super) fn returned_copies(state: &State, now: Timestamp) -> impl Iterator<Item = Finding> {
    let volumes = state
        .volumes()
        .filter(|volume| MemberVolumes::of(state, &volume.name).is_none());
    volumes.filter_map(move |volume| {
        let (name, identity) = (&volume.name, volume.abandoned_copy.as_ref()?);
        let (node, _) = state.copies_of(name).find(|(node, copy)| copy.identity == *identity && node.is_ready())?;
        let host = &node.description.hostname;
        let delete = format!("delete the copy with `swarmlet volume rm --node {host} {name}`");
        let remedy = if volume.last_backup.as_ref().is_some_and(|backup| backup.is_dump) {
            format!("if you need its last writes, start a database on a copy of its files; then {delete}")
        } else {
            format!("add the missing files with `swarmlet volume restore {name} --add-missing-from {host}`; then {delete}")
        };
        let text = format!("{host} has returned with a copy of volume {name} that is newer than the restored backup");
        let found = Warning.of(VOLUMES, text, &remedy).about(FindingObject::Volume(name.clone()));
        Some(found.posted("volume-returned", name, Some(now)))
    })
}
