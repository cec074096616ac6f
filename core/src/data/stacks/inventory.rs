//! Names what the deletion of a stack has yet to remove.

use std::collections::BTreeSet;
use std::fmt;

use super::{needs, step, stopping};
use crate::apply::apply;
use crate::command::Proposal;
use crate::data::teardown::Remains;
use crate::model::{FileKind, StackAction, StackInstance};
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

/// The state and the instance right after a user's request for the deletion, which waits for the backups to end.
pub(crate) fn after_deletion_began(state: &State, stack: &StackInstance) -> (State, StackInstance) {
    let (mut after, opens_routes) = (state.clone(), false);
    let backups = stack.backups.iter();
    let ends = backups.map(|backup| StackAction::EndBackup(backup.id.clone()));
    let actions = ends.chain([StackAction::Delete { opens_routes }]);
    let commands = Vec::from_iter(actions.map(|action| step(stack, action)));
    let proposal = Proposal::new(state.time(), commands);
    apply(&mut after, state.version(), &proposal);
    let stack = after.stack(&stack.id).unwrap_or(stack).clone();
    (after, stack)
}

pub(crate) fn named(state: &State, remains: &Remains<'_>) -> BTreeSet<StackObject> {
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
