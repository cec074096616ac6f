//! What the cluster does for `swarmlet selftest`: it hides the objects of a run, and removes them afterwards.
//!
//! ```text
//! client:  create the lease ─▶ create the stack ─▶ check, and renew the lease ─▶ remove the lease
//! leader:                          no lease, or an old one ─▶ remove services ─▶ networks, secrets and volumes
//! ```
//!
//! A run is a stack named `swarmlet-selftest-` and eight hexadecimal digits. Its lease is a config that the client
//! replaces. No other state exists, and the leader is the only one that removes anything, so the normal end of a run
//! and the loss of its client take the same path. Each node makes the run's image from its own program.
//! `cli/src/commands/selftest` has the checks.
//!
//! # Invariants
//!
//! - Only objects with the name of a run are removed or hidden.
//! - Findings, notifications and backups are those of the state [without](hide) all runs. A run adds no host.
//!
//! # Failures
//!
//! | event | effect |
//! |---|---|
//! | the client is killed, suspended or cut off | the leader removes the run after [`LEASE`] |
//! | the leader changes | none: the lease is in the state |
//! | a node is down | it removes its containers and its copy of the volume when it returns |
//! | an engine refuses to remove a volume, which the container of an orphaned task still uses | the leader asks again |
//! | a user's service has joined a network of the run | the network stays until the service leaves it |

#[cfg(test)]
mod tests;

use std::borrow::Cow;
use std::time::Duration;

use crate::apply::apply;
use crate::command::{Command, Proposal};
use crate::data::teardown::{self, Remains};
use crate::model::{FileKind, Timestamp};
use crate::state::State;

/// How long a run outlives the last renewal of its lease. An election and a restart of the daemon fit into this.
pub const LEASE: Duration = Duration::from_secs(90);

/// The first schema whose managers remove runs, and whose nodes make their image.
pub const SCHEMA: u32 = 4;

const PREFIX: &str = "swarmlet-selftest-";
const DIGITS: usize = 8;

/// The registry does not exist, and is never asked.
const REPOSITORY: &str = "swarmlet.local/selftest";

/// The name of a run's stack.
#[must_use]
pub fn stack_name(number: u32) -> String {
    format!("{PREFIX}{number:08x}")
}

/// The name of the config that keeps a run alive.
#[must_use]
pub fn lease_name(stack: &str) -> String {
    format!("{stack}_lease")
}

/// The image of a run. Each run has a tag, so that no node reuses the program of an earlier version.
#[must_use]
pub fn image_name(stack: &str) -> String {
    format!("{REPOSITORY}:{}", stack.trim_start_matches(PREFIX))
}

/// Whether a node makes this image from its own program.
#[must_use]
pub fn is_image(image: &str) -> bool {
    image
        .split_once(':')
        .is_some_and(|(repository, tag)| repository == REPOSITORY && is_number(tag))
}

/// The stack of the run to which a service, network, secret, config or volume belongs.
#[must_use]
pub fn run_of(name: &str) -> Option<&str> {
    let (number, _) = name.strip_prefix(PREFIX)?.split_once('_')?;
    is_number(number).then(|| &name[..PREFIX.len() + DIGITS])
}

fn is_number(text: &str) -> bool {
    text.len() == DIGITS
        && text
            .bytes()
            .all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'))
}

/// The state without the objects of runs.
#[must_use]
pub fn hide(state: &State) -> Cow<'_, State> {
    if !names(state).any(|name| run_of(name).is_some()) {
        return Cow::Borrowed(state);
    }
    let is_of_run = |name: &str| run_of(name).is_some();
    let mut rest = teardown::without(state, |service| is_of_run(&service.spec.name), is_of_run);
    // `apply` keeps what a user's service refers to, and a backup must not lack it.
    let removals = remains(&rest, is_of_run).removals(&rest, rest.time());
    let removal = Proposal::new(rest.time(), removals);
    apply(&mut rest, state.version(), &removal);
    Cow::Owned(rest)
}

/// The next removals for the runs that have ended.
#[must_use]
pub fn clean_up(state: &State, now: Timestamp) -> Vec<Command> {
    let is_over = |name: &str| run_of(name).is_some_and(|run| !is_leased(state, run, now));
    let services = state
        .services()
        .filter(|service| !service.removing && is_over(&service.spec.name));
    let mut commands: Vec<Command> = services
        .map(|service| Command::RemoveService {
            id: service.id.clone(),
        })
        .collect();
    let is_unused = |name: &str| is_over(name) && !is_busy(state, run_of(name));
    commands.extend(remains(state, is_unused).removals(state, now));
    commands
}

fn is_leased(state: &State, run: &str, now: Timestamp) -> bool {
    let lease = state.file_named(FileKind::Config, &lease_name(run));
    lease.is_some_and(|lease| now < lease.created_at.after(LEASE))
}

/// Whether a run still has a service, or a volume that is being moved.
fn is_busy(state: &State, run: Option<&str>) -> bool {
    let services = state.services().map(|service| &service.spec.name);
    let moves = state.operations().filter(|operation| operation.is_active());
    services
        .chain(moves.flat_map(|operation| &operation.volumes))
        .any(|name| run_of(name) == run)
}

fn remains(state: &State, is_chosen: impl Fn(&str) -> bool) -> Remains<'_> {
    let (networks, files, records) = (state.networks(), state.files(), state.volumes());
    let copies = teardown::copies(state);
    Remains {
        networks: Vec::from_iter(networks.filter(|network| is_chosen(&network.spec.name))),
        files: Vec::from_iter(files.filter(|file| is_chosen(&file.spec.name))),
        images: Vec::new(),
        records: Vec::from_iter(records.filter(|record| is_chosen(&record.name))),
        copies: Vec::from_iter(copies.filter(|(_, copy)| is_chosen(&copy.name))),
    }
}

fn names(state: &State) -> impl Iterator<Item = &String> {
    let services = state.services().map(|service| &service.spec.name);
    let networks = state.networks().map(|network| &network.spec.name);
    let files = state.files().map(|file| &file.spec.name);
    let volumes = state.volumes().map(|volume| &volume.name);
    let copies = state.all_node_volumes().flat_map(|list| &list.volumes);
    let moved = state.operations().flat_map(|operation| &operation.volumes);
    services
        .chain(networks)
        .chain(files)
        .chain(volumes)
        .chain(copies.map(|copy| &copy.name))
        .chain(moved)
}
