//! Names what the removal of a stack deletes, keeps, and still waits for.

use std::collections::BTreeSet;
use std::fmt;

use super::{find, needs, step, stopping};
use crate::apply::apply;
use crate::backup_schedule::recorded_backup;
use crate::command::Proposal;
use crate::data::teardown::{self, Remains};
use crate::losses::{Loss, LossKind};
use crate::model::{
    FileKind, Mount, MountKind, ServiceSpec, StackAction, StackInstance, is_of, printable,
};
use crate::state::State;

/// A part of a stack.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct StackObject {
    /// What it is.
    pub kind: ObjectKind,
    /// Its name.
    pub name: String,
    /// The host name of a volume's node; otherwise empty.
    pub host: String,
    /// Whether that node is not ready, and deletes the copy when it returns.
    pub is_deferred: bool,
    /// Why the node's engine has refused to delete the copy; otherwise empty.
    pub error: String,
}

/// The kinds of [`StackObject`], in the order of their removal.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[expect(missing_docs, reason = "the names say it")]
pub enum ObjectKind {
    Service,
    Network,
    Secret,
    Config,
    Image,
    Volume,
}

impl From<FileKind> for ObjectKind {
    fn from(kind: FileKind) -> Self {
        match kind {
            FileKind::Secret => Self::Secret,
            FileKind::Config => Self::Config,
        }
    }
}

impl fmt::Display for ObjectKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Service => "service",
            Self::Network => "network",
            Self::Secret => "secret",
            Self::Config => "config",
            Self::Image => "image",
            Self::Volume => "volume",
        })
    }
}

impl StackObject {
    pub(super) fn new(kind: ObjectKind, name: &str) -> Self {
        Self {
            kind,
            name: name.to_owned(),
            host: String::new(),
            is_deferred: false,
            error: String::new(),
        }
    }
}

/// What the deletion of an instance has yet to remove, or would remove if it began now. Sorted.
#[must_use]
pub fn remaining(state: &State, stack: &StackInstance) -> Vec<StackObject> {
    let services = state.services_of(&stack.name);
    let running = services.filter(|service| state.stack_of(service) == Some(stack));
    let services = running.chain(stopping(state, stack));
    let mut objects = BTreeSet::from_iter(
        services
            .filter(|service| service.spec.one_off.is_none())
            .map(|service| StackObject::new(ObjectKind::Service, &service.spec.name)),
    );
    let (after, stack) = after_deletion_began(state, stack);
    objects.extend(named(&after, &needs::split(&after, &stack).0));
    objects.into_iter().collect()
}

fn after_deletion_began(state: &State, stack: &StackInstance) -> (State, StackInstance) {
    let (mut after, opens_routes) = (state.clone(), false);
    let command = step(stack, StackAction::Delete { opens_routes });
    let proposal = Proposal::new(state.time(), vec![command]);
    apply(&mut after, state.version(), &proposal);
    let stack = after.stack(&stack.id).unwrap_or(stack).clone();
    (after, stack)
}

fn named(state: &State, remains: &Remains<'_>) -> BTreeSet<StackObject> {
    let (mut objects, new) = (BTreeSet::new(), StackObject::new);
    let networks = remains.networks.iter();
    objects.extend(networks.map(|network| new(ObjectKind::Network, &network.spec.name)));
    let files = remains.files.iter();
    objects.extend(files.map(|file| new(file.kind.into(), &file.spec.name)));
    let images = remains.images.iter();
    objects.extend(images.map(|image| new(ObjectKind::Image, &image.name)));
    for (list, copy) in &remains.copies {
        let removal = list
            .removals
            .iter()
            .find(|removal| removal.name == copy.name);
        objects.extend(state.node(&list.node).map(|node| StackObject {
            host: node.description.hostname.clone(),
            is_deferred: !node.is_ready(),
            error: removal.map_or(String::new(), |removal| removal.error.clone()),
            ..new(ObjectKind::Volume, &copy.name)
        }));
    }
    objects
}

/// The answer for `stack rm --volumes`.
pub(crate) fn deletion_losses(state: &State, name: &str) -> Vec<Loss> {
    let Some(stack) = find(state, name) else {
        return foreign_volumes(state, name, &Remains::default());
    };
    let (after, deleting) = after_deletion_began(state, stack);
    let (unneeded, kept) = needs::split(&after, &deleting);
    let volumes = named(&after, &unneeded).into_iter();
    let volumes = volumes.filter(|object| object.kind == ObjectKind::Volume);
    let mut losses = Vec::from_iter(volumes.map(|StackObject { name, host, .. }| {
        let backup = match recorded_backup(state, &name) {
            _ if stack.expiry.is_some() || stack.is_deleted() => String::new(),
            Some(backup) => format!("; its last backup is from {}", backup.at),
            None => "; it has no backup".to_owned(),
        };
        let text = format!("the files of volume {name} on {host} are deleted{backup}");
        LossKind::Data.of(&name, text)
    }));
    // A volume without a copy has no files, but its next task starts empty.
    let records = unneeded.records.iter().map(|record| &record.name);
    for name in records.filter(|name| unneeded.copies.iter().all(|(_, copy)| copy.name != **name)) {
        let text = format!("volume {name} is removed from the cluster");
        losses.push(LossKind::Data.of(name, text));
    }
    let kept = BTreeSet::from_iter(kept.into_iter().filter(|(_, user)| !user.is_empty()));
    losses.extend(kept.iter().map(|(StackObject { kind, name, .. }, user)| {
        LossKind::Note.unnamed(format!(
            "{kind} {name} is kept, because service {user} uses it, or can roll back to it"
        ))
    }));
    if !stack.is_deleted() {
        losses.extend(foreign_volumes(
            state,
            &stack.name,
            &needs::owned(state, stack),
        ));
    }
    losses
}

/// The answer for a plain `stack rm`. Its advice names the instance, so it cannot reach a later stack of that name.
pub(crate) fn left_behind(state: &State, name: &str) -> Vec<Loss> {
    let Some(stack) = find(state, name) else {
        return foreign_volumes(state, name, &Remains::default());
    };
    let mut left = remaining(state, stack);
    left.retain(|object| object.kind >= ObjectKind::Image);
    let left = left.iter().map(|object| match object.host.as_str() {
        "" => format!("{} {}", object.kind, object.name),
        host => format!("{} {} on {host}", object.kind, object.name),
    });
    let left = Vec::from_iter(left).join(", ");
    let note = (!left.is_empty()).then(|| {
        LossKind::Note.unnamed(format!(
            "stack {name} leaves {left}: to delete that too, run `swarmlet stack rm --volumes {}`",
            stack.id
        ))
    });
    let foreign = foreign_volumes(state, name, &needs::owned(state, stack));
    note.into_iter().chain(foreign).collect()
}

/// A note about the volumes that a stack declares without `external`, but has not provably created.
fn foreign_volumes(state: &State, stack: &str, owned: &Remains<'_>) -> Vec<Loss> {
    let mut declared: Vec<(&ServiceSpec, &Mount)> = Vec::new();
    for spec in needs::kept_specs(state).filter(|spec| is_of(&spec.labels, stack)) {
        let mounts = spec.task.containers.iter().flat_map(|one| &one.mounts);
        let mounts = mounts.filter(|mount| {
            mount.kind == MountKind::Volume && is_of(&mount.options.volume.labels, stack)
        });
        declared.extend(mounts.map(|mount| (spec, mount)));
    }
    let foreign = teardown::copies(state).filter(|entry| {
        let is_declared = |(spec, mount): &(&ServiceSpec, &Mount)| {
            needs::gives_name(state, spec, &mount.source, &entry.1.name)
        };
        declared.iter().any(is_declared) && owned.copies.iter().all(|(_, own)| *own != entry.1)
    });
    let names = BTreeSet::from_iter(foreign.map(|(_, copy)| copy.name.as_str()));
    let note = |name: &str| {
        LossKind::Note.unnamed(format!(
            "volume {name} is kept, because it may be older than stack {}: to see its copies, run \
             `swarmlet volume ls --copies`",
            printable(stack)
        ))
    };
    names.into_iter().map(note).collect()
}
