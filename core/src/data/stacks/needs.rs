//! Finds what an instance of a stack has created, and which of that other services need.

use std::collections::BTreeSet;

use super::inventory::{ObjectKind, StackObject};
use crate::data::teardown::{self, Remains};
use crate::images::plain_name;
use crate::model::{
    MountKind, Node, Part, Placeholder, ServiceSpec, StackChange, StackInstance, StackPhase,
    StoredFile, StoredImage, Timestamp, is_of, template,
};
use crate::rules::file;
use crate::state::State;

/// The objects of an instance that still exist.
pub(crate) fn owned<'a>(state: &'a State, stack: &StackInstance) -> Remains<'a> {
    let is_during = |at: Timestamp| stack.since <= at && stack.ended_at.is_none_or(|end| at <= end);
    let networks = state.networks().filter(|network| {
        is_of(&network.spec.labels, &stack.name) && is_during(network.created_at)
    });
    let files = state
        .files()
        .filter(|file| is_of(&file.spec.labels, &stack.name) && is_during(file.created_at));
    let images = state.images().filter(|image| {
        image.built_by.as_ref().is_some_and(|build| {
            build.stack == stack.name && (stack.since..=stack.built_until).contains(&build.began_at)
        }) && !is_image_of_base(state, image)
    });
    let records = state.volumes().filter(|record| {
        stack
            .volumes
            .iter()
            .any(|volume| volume.is_recorded_in(record))
    });
    let identities = stack.volumes.iter();
    let identities = BTreeSet::from_iter(
        identities.filter_map(|volume| Some((&volume.name, volume.identity.as_ref()?))),
    );
    Remains {
        networks: networks.collect(),
        files: files.collect(),
        images: images.collect(),
        records: records.collect(),
        copies: teardown::copies(state)
            .filter(|(_, copy)| identities.contains(&(&copy.name, &copy.identity)))
            .collect(),
    }
}

/// Such an image is a part of a continuous backup, which outlasts its stack.
fn is_image_of_base(state: &State, image: &StoredImage) -> bool {
    let archives = state
        .backup_schedule()
        .into_iter()
        .flat_map(|schedule| &schedule.wal);
    let mut containers = archives
        .flat_map(|status| &status.images)
        .flat_map(|spec| &spec.containers);
    containers.any(|container| container.image == image.reference())
}

/// Splits the objects of an instance whose services are removed: those to remove, and those to keep, each with a service
/// that needs it.
pub(crate) fn split<'a>(
    state: &'a State,
    stack: &StackInstance,
) -> (Remains<'a>, Vec<(StackObject, String)>) {
    let (mut remains, mut kept) = (owned(state, stack), Vec::new());
    let specs = Vec::from_iter(kept_specs(state));
    let mut keeps = |kind, name: &str, is_needed: &dyn Fn(&ServiceSpec) -> bool| {
        let user = specs.iter().find(|spec| is_needed(spec));
        kept.extend(user.map(|spec| (StackObject::new(kind, name), spec.name.clone())));
        user.is_some()
    };
    remains.networks.retain(|network| {
        let name = &network.spec.name;
        !keeps(ObjectKind::Network, name, &|spec| {
            spec.task.networks.iter().any(|own| own.network == *name)
        })
    });
    remains.files.retain(|file| {
        !keeps(file.kind.into(), &file.spec.name, &|spec| {
            file::needs(spec, &file.id) || is_deployed_with(state, file, spec)
        })
    });
    remains.images.retain(|image| {
        !keeps(ObjectKind::Image, &image.name, &|spec| {
            has_image(spec, &image.name)
        })
    });
    let mut volumes = BTreeSet::from_iter(stack.volumes.iter().map(|volume| &volume.name));
    volumes.retain(|name| match stack.phase {
        // The next instance has the same names, so only a record says that a user has chosen a copy since.
        StackPhase::Deleted => remains.records.iter().any(|record| record.name == **name),
        _ => keeps(ObjectKind::Volume, name, &|spec| mounts(state, spec, name)),
    });
    if stack.phase == StackPhase::Deleted {
        let chosen = volumes.iter();
        kept.extend(chosen.map(|name| (StackObject::new(ObjectKind::Volume, name), String::new())));
    }
    remains
        .records
        .retain(|record| !volumes.contains(&record.name));
    remains
        .copies
        .retain(|(_, copy)| !volumes.contains(&copy.name));
    (remains, kept)
}

/// Every specification that runs, or can run again without a new deployment.
pub(crate) fn kept_specs(state: &State) -> impl Iterator<Item = &ServiceSpec> {
    let services = state.services().filter(|service| !service.removing);
    let services =
        services.flat_map(|service| [Some(&service.spec), service.previous_spec.as_deref()]);
    let deployed = state.deployments();
    let deployed = deployed.flat_map(|one| one.services.iter().chain(&one.others));
    let staged = state.all_staged().flat_map(|staged| &staged.changes);
    let staged = staged.filter_map(|change| match change {
        StackChange::PutService { spec, .. } => Some(&**spec),
        _ => None,
    });
    services.flatten().chain(deployed).chain(staged)
}

/// Whether a later instance has taken over a secret or a config, although no service uses it.
fn is_deployed_with(state: &State, file: &StoredFile, spec: &ServiceSpec) -> bool {
    let mut deployments = state.deployments();
    deployments.any(|one| one.files.contains(&file.id) && is_of(&spec.labels, &one.stack))
}

/// Any version counts: the next deployment of that service asks for the name.
fn has_image(spec: &ServiceSpec, name: &str) -> bool {
    spec.task.containers.iter().any(|container| {
        let given = container.image.split('@').next().unwrap_or_default();
        plain_name(given).is_ok_and(|given| given == name)
    })
}

/// A service outside a stack that has an image of this name, or can return to one.
pub(super) fn other_user_of_image<'a>(
    state: &'a State,
    stack: &str,
    name: &str,
) -> Option<&'a str> {
    let mut others = kept_specs(state).filter(|spec| !is_of(&spec.labels, stack));
    Some(&others.find(|spec| has_image(spec, name))?.name)
}

/// Whether a task of this specification may mount a volume, in any slot and on any node.
pub(super) fn mounts(state: &State, spec: &ServiceSpec, name: &str) -> bool {
    let containers = spec.task.containers.iter();
    let mut all = containers.flat_map(|container| &container.mounts);
    all.any(|mount| mount.kind == MountKind::Volume && gives_name(state, spec, &mount.source, name))
}

pub(crate) fn gives_name(state: &State, spec: &ServiceSpec, source: &str, name: &str) -> bool {
    if !source.contains("{{") {
        return source == name;
    }
    let parts = template(source).unwrap_or_default();
    let service = state.service_named(&spec.name);
    let gives_on = |node: &Node| {
        let rest = parts.iter().try_fold(name, |rest, part| match part {
            Part::Text(text) => rest.strip_prefix(&**text),
            Part::Placeholder(Placeholder::ServiceName) => rest.strip_prefix(&*spec.name),
            Part::Placeholder(Placeholder::ServiceId) => rest.strip_prefix(service?.id.as_str()),
            Part::Placeholder(Placeholder::TaskSlot) if !spec.mode.is_global() => {
                let after = rest.trim_start_matches(|digit: char| digit.is_ascii_digit());
                (after.len() < rest.len()).then_some(after)
            }
            Part::Placeholder(Placeholder::TaskSlot | Placeholder::NodeId) => {
                rest.strip_prefix(node.id.as_str())
            }
            Part::Placeholder(Placeholder::NodeHostname) => {
                rest.strip_prefix(&*node.description.hostname)
            }
            // No other task gets such a name.
            Part::Placeholder(Placeholder::TaskId | Placeholder::TaskName) => None,
            Part::Property(property) => {
                rest.strip_prefix(&property.value(&spec.labels, &node.description.platform.arch))
            }
        });
        rest == Some("")
    };
    state.nodes().any(gives_on)
}
