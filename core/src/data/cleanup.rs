//! Decides which images a node removes from its engine, and which unpacked directories from its disk.
//!
//! ```text
//! the node's record ─▶ without those that containers use ─▶ the leader: needs ─▶ Waiting::due ─▶ removal by name
//! ```
//!
//! The record has only what the node itself has pulled, loaded or unpacked. Each item has the *references* by which
//! tasks have asked for it: the image of a specification, or the digest of a directory.
//!
//! | what needs the item | the node removes it |
//! |---|---|
//! | a container on the host, also one that has ended or is no task; a task of the node | never |
//! | a service, its previous specification, a kept deployment, a task of another node | when the disk is short, one per round |
//! | nothing | after [`GRACE`]; at once when the disk is short, and the image of a self-test |
//!
//! | event | result |
//! |---|---|
//! | the engine had the image before, under any name | it does not enter the record |
//! | a user gives the image another name | it leaves the record: see [`is_adopted`] |
//! | a user removes the image | it leaves the record in the next round |
//! | no leader answers, or one of version 0.1.0 | nothing is removed |
//! | a task ends or the daemon dies during a load | the record has the image from the start of the load |
//! | the daemon dies between a pull and the record; the record is damaged | the image stays for good |
//! | the daemon restarts | the grace period begins again |
//! | a task arrives between the answer and the removal | its start finds no image, and gets it again |

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::diagnosis::DiskSpace;
use crate::model::{ImageReference, NodeId, TaskSpec};
use crate::state::State;

/// How long an item stays after its last use, so that a stack that is removed and deployed again pulls nothing.
pub const GRACE: Duration = Duration::from_secs(120);

/// A disk is short if less than this part is free, as in Kubernetes.
const SHORT_PERCENT: u64 = 15;

/// A large disk with this much free space still takes several images.
const SHORT_BYTES: u64 = 10 << 30;

/// The references that a cluster still needs.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Needs {
    /// By the tasks of one node.
    pub here: BTreeSet<String>,
    /// By anything else. The node can get these again.
    pub later: BTreeSet<String>,
}

/// Returns which of the references in `asked` are needed.
#[must_use]
pub fn needs(state: &State, node: &NodeId, asked: &BTreeSet<String>) -> Needs {
    let previous = state
        .services()
        .filter_map(|it| it.previous_spec.as_deref());
    let deployments = state.deployments();
    let kept = deployments.flat_map(|it| it.services.iter().chain(&it.others));
    let specs = state.services().map(|it| &it.spec);
    let specs = specs.chain(previous).chain(kept);
    let mut needs = Needs::default();
    let add = |set: &mut BTreeSet<String>, spec: &TaskSpec| {
        set.extend(references(spec).filter_map(|it| asked.get(it)).cloned());
    };
    for spec in specs {
        add(&mut needs.later, &spec.task);
    }
    for task in state.tasks() {
        // The container of a task that has ended keeps its image without this.
        if task.status.state.is_terminal() {
            continue;
        }
        match task.node.as_ref() == Some(node) {
            true => add(&mut needs.here, &task.spec),
            false => add(&mut needs.later, &task.spec),
        }
    }
    needs
}

fn references(spec: &TaskSpec) -> impl Iterator<Item = &str> {
    spec.containers.iter().flat_map(|container| {
        let stored = container.mounts.iter().filter(|it| it.stored().is_some());
        let directories = stored.map(|mount| mount.source.as_str());
        directories.chain([container.image.as_str()])
    })
}

/// An image or a directory of the record that no container uses.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Unused {
    /// Its identifier on the node.
    pub id: String,
    /// How tasks have asked for it.
    pub references: BTreeSet<String>,
    /// Whether its disk is short: see [`is_short`].
    pub is_short: bool,
}

/// Since when each item is unused, and since when it is not needed. Times count from any fixed moment.
#[derive(Debug, Clone, Default)]
pub struct Waiting(BTreeMap<String, (Duration, Option<Duration>)>);

impl Waiting {
    /// Returns the identifiers of the items to remove now.
    pub fn due(&mut self, unused: &[Unused], needs: &Needs, now: Duration) -> Vec<String> {
        let before = std::mem::take(&mut self.0);
        let (mut due, mut spare) = (Vec::new(), BTreeSet::new());
        for item in unused {
            if !item.references.is_disjoint(&needs.here) {
                continue;
            }
            let (idle, unneeded) = before.get(&item.id).copied().unwrap_or((now, None));
            let is_needed = !item.references.is_disjoint(&needs.later);
            let unneeded = (!is_needed).then(|| unneeded.unwrap_or(now));
            self.0.insert(item.id.clone(), (idle, unneeded));
            let is_temporary = item
                .references
                .iter()
                .any(|name| crate::selftest::is_image(name));
            match unneeded {
                Some(since) if item.is_short || is_temporary || now >= since + GRACE => {
                    due.push(item.id.clone())
                }
                None if item.is_short => drop(spare.insert((idle, &item.id))),
                _ => {}
            }
        }
        // Images share layers, so only the next round shows how much a removal has freed.
        if due.is_empty() {
            due.extend(spare.first().map(|&(_, id)| id.clone()));
        }
        due
    }
}

/// Whether a node gives up what it can get again, to make room on this disk.
#[must_use]
pub fn is_short(disk: &DiskSpace) -> bool {
    disk.free_bytes < (disk.total_bytes / 100 * SHORT_PERCENT).min(SHORT_BYTES)
}

/// Whether a user has named an image. `names` are its tags and digests in the engine, and `own` those under which the
/// node has pulled or loaded it. An engine adds a digest to each pulled tag.
#[must_use]
pub fn is_adopted<'a>(mut names: impl Iterator<Item = &'a str>, own: &BTreeSet<String>) -> bool {
    let parse = |name: &str| name.parse().ok().map(ImageReference::tagged);
    let own: Vec<_> = own.iter().filter_map(|name| parse(name)).collect();
    names.any(|name| match parse(name) {
        Some(name) if name.has_digest() => !own.iter().any(|own| own.has_repository_of(&name)),
        Some(name) => !own.contains(&name),
        None => true,
    })
}

#[cfg(test)]
#[path = "cleanup_tests.rs"]
mod tests;
