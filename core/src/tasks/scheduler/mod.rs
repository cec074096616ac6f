//! Chooses a node for each task.
//!
//! Filters decide which nodes can run a task, and each filter explains its refusal. Of these nodes, the one with
//! the best rank gets the task. If the service has placement preferences, the best node in the group with the
//! fewest tasks of the service gets it. Nodes with a full disk come after all others (`full_disks.rs`).
//!
//! Tasks with the same service and specification are placed as a group. They have the same requirements, so a node
//! that refused one of them need not be checked again. A pass over T tasks and N nodes therefore takes (T + N) log
//! N steps instead of T times N.
//!
//! A task is not placed before its back-off has ended. Otherwise its agent would pull the image at once, and a
//! missing image would be requested again and again without a pause.

mod addresses;
mod balance;
mod census;
pub(crate) mod dependencies;
mod displaced;
mod eligible;
mod filter;
mod full_disks;
mod other_hosts;
mod precedence;
mod rank;
mod relocation;
pub mod repeated_steps;
mod successor;
#[cfg(test)]
mod tests;
mod tree;
mod volumes;
mod writers;

pub(crate) use balance::moves;
pub(crate) use census::{FAULTY, is_recent_failure, next_forgotten_failure};
pub(crate) use displaced::{Displacement, displacement, is_displaced, is_evicted};
pub(crate) use eligible::{keeps, keeps_last, takes, wanted};
pub(crate) use filter::engine_answers;
pub use filter::{Refusal, suits};
pub(crate) use other_hosts::{NewHost, fit_elsewhere, lacks_node};
pub(crate) use relocation::{could_take, fits_copy};
pub(crate) use successor::{
    fits_after_hold, fits_in_place_of, has_place, needs_place_of, start_obstacle,
};
pub(crate) use writers::{
    fencing_advice, has_awaited_writer, is_abandoned_writer, is_awaited, is_replaced_writer,
    is_single_writer, possible_writers,
};

use std::borrow::Cow;
use std::cell::LazyCell;
use std::collections::BTreeMap;

use addresses::Addresses;
use census::{Count, census};
use filter::Refusals;
use full_disks::Trees;
use precedence::KeptPlaces;
use rank::Rank;
use volumes::{Home, Homes};

use crate::command::Command;
use crate::decision::{Decision, Effect};
use crate::model::{
    NoAddress, Node, NodeId, Placement, Resources, Service, ServiceId, Task, TaskSpec, TaskState,
    Timestamp, Version,
};
use crate::rules::constraint;
use crate::rules::{host_paths, placement, volume};
use crate::slot_data::DataNodes;
use crate::state::{Load, State, host_ports};
use crate::volumes::{may_get, old_copies};

/// What the current pass has already given to tasks.
#[derive(Default)]
struct Given<'a> {
    /// The load of nodes that got tasks, or keep a place for one. For all others, the load in the state is correct.
    loads: BTreeMap<&'a NodeId, Load>,
    addresses: Addresses<'a>,
    homes: Homes<'a>,
    kept: KeptPlaces<'a>,
    /// The node with the slot data of the group that is being placed.
    preferred: Option<&'a NodeId>,
}

/// A node that can run a task, with the load of its current tasks.
struct Candidate<'a> {
    node: &'a Node,
    load: Cow<'a, Load>,
    count: Count,
}

/// Places every pending task, or records why it must stay pending.
///
/// Returns `AssignTask`, and `ExplainTask` if the reason has changed. Each decision is taken into account by the
/// following ones. `seed` decides between otherwise equal nodes, so that a task which fails on one node may get
/// another one next time.
#[must_use]
pub fn schedule(state: &State, now: Timestamp, seed: u64) -> Vec<Decision> {
    schedule_after(state, &[], now, seed)
}

/// Like [`schedule`], with the `earlier` decisions of the same round. The tasks that they restart are not in the state yet.
pub(crate) fn schedule_after(
    state: &State,
    earlier: &[Decision],
    now: Timestamp,
    seed: u64,
) -> Vec<Decision> {
    if state.unplaced_tasks().next().is_none() {
        return Vec::new();
    }
    let data_nodes = DataNodes::new(state);
    let groups = waiting(state, now, &data_nodes);
    if groups.is_empty() {
        return Vec::new();
    }
    let mut given = Given {
        kept: KeptPlaces::new(state, earlier, now),
        ..Given::default()
    };
    let mut decisions = Vec::new();
    for group in groups {
        given.kept.keep_before(state, group[0], &mut given.loads);
        given.preferred = data_nodes.of(group[0]);
        let first_decision = decisions.len();
        let tasks = writers::admit(state, group.clone(), &mut decisions);
        let mut left = tasks.as_slice();
        while !left.is_empty() {
            let done = place(state, now, seed, left, &mut given, &mut decisions);
            left = &left[done..];
        }
        let made = &decisions[first_decision..];
        given
            .kept
            .keep_unplaced(state, &group, made, &mut given.loads);
    }
    decisions
}

/// Whether a node can currently run a task.
///
/// # Errors
/// The reason why it cannot.
pub fn admit(state: &State, node: &Node, task: &Task) -> Result<(), Refusal> {
    filter::staying(state, node, task)?;
    if !volume::may_run_on(state, &node.id, task) {
        return Err(Refusal::Volume);
    }
    let load = state.load(&node.id);
    placement::fits(node, &load, load.of_service(&task.service), task)?;
    if full_disks::is_skipped(state, node, task) {
        return Err(Refusal::FullDisk);
    }
    Ok(())
}

/// Why no node can run a task of a specification, even without any other tasks.
pub(crate) fn refusals(state: &State, spec: &TaskSpec) -> String {
    let mut refusals = Refusals::default();
    for node in state.nodes() {
        if let Err(refusal) = filter::refuses(node, spec) {
            refusals.count(refusal);
        }
    }
    refusals.to_string()
}

/// The values by which a node is grouped, one for each placement preference.
pub(crate) fn path<'a>(placement: &Placement, node: &'a Node) -> Vec<Cow<'a, str>> {
    let value = |attribute| constraint::value(attribute, node).unwrap_or_default();
    let preferences = placement.preferences.iter();
    preferences.map(|p| value(p.attribute())).collect()
}

/// Whether no node can currently run a task.
pub(crate) fn is_homeless(state: &State, task: &Task) -> bool {
    state.nodes().all(|node| admit(state, node, task).is_err())
}

/// Whether the data of a task's volumes is gone, or on several nodes. Only a user can change that.
pub(crate) fn lacks_data(state: &State, task: &Task) -> bool {
    let volumes = tied_volumes(state, task);
    let mut known = volumes.iter().filter_map(|name| state.volume(name));
    !known.any(|volume| crate::volumes::unconfirmed(state, volume).is_some())
        && Homes::default()
            .find(state, &volumes, &task.plain_volumes())
            .is_err()
}

/// The volumes that tie a task to a node.
fn tied_volumes(state: &State, task: &Task) -> Vec<String> {
    let mut volumes = task.volumes();
    volumes.retain(|name| !state.volume(name).is_some_and(|volume| volume.is_per_node));
    volumes
}

/// Whether a task prevents another task of its service from running on the same node, even with enough capacity:
/// both need the same port of the node, or the service allows no more tasks there.
pub(crate) fn excludes(state: &State, old: &Task, new: &Task) -> bool {
    let Some(node) = &old.node else { return false };
    let most = new.spec.placement.max_replicas as usize;
    let full = most != 0 && state.load(node).of_service(&new.service) >= most;
    full || host_ports(new).any(|port| host_ports(old).any(|taken| taken == port))
}

/// The total reservations of a node's tasks.
pub(crate) fn reserved(state: &State, node: &NodeId) -> Resources {
    state.load(node).reserved()
}

/// The properties that tasks must share to be placed as a group: service, specification, the node that they belong to,
/// if any, the names of their volumes, the nodes that their slot data makes them prefer and wait for, and the host paths
/// that tie them.
type GroupKey<'a> = (
    &'a ServiceId,
    Version,
    Option<&'a NodeId>,
    Vec<String>,
    [Option<&'a NodeId>; 2],
    Vec<&'a str>,
);

/// Groups of tasks that can be placed now, in the order of their [turns](precedence::turn).
fn waiting<'a>(state: &'a State, now: Timestamp, data_nodes: &DataNodes<'a>) -> Vec<Vec<&'a Task>> {
    let mut groups: BTreeMap<GroupKey<'_>, Vec<&Task>> = BTreeMap::new();
    for task in state.unplaced_tasks() {
        let waits = task.is_live() && task.is_member() && task.restart.not_before <= now;
        let kept = |service: &Service| !service.removing;
        if waits && state.service(&task.service).is_some_and(kept) {
            groups
                .entry((
                    &task.service,
                    task.spec_version,
                    task.home.as_ref(),
                    task.volumes(),
                    [
                        data_nodes.of(task),
                        successor::node_with_slot_data(state, task),
                    ],
                    Vec::from_iter(
                        host_paths::ties(state, task)
                            .iter()
                            .map(|record| &*record.path),
                    ),
                ))
                .or_default()
                .push(task);
        }
    }
    let mut groups: Vec<Vec<&Task>> = groups.into_values().collect();
    for group in &mut groups {
        group.sort_by_key(|task| (task.created_at, task.slot, &task.id));
    }
    groups.sort_by_cached_key(|group| group.first().map(|task| precedence::turn(state, task)));
    groups
}

/// Places tasks of one group, and returns how many of them it has handled. If the first placement decides which node
/// has the group's volumes, the other tasks must be placed again, with only this node to choose from.
fn place<'a>(
    state: &'a State,
    now: Timestamp,
    seed: u64,
    tasks: &[&'a Task],
    given: &mut Given<'a>,
    decisions: &mut Vec<Decision>,
) -> usize {
    let Some(&first) = tasks.first() else {
        return 0;
    };
    let repeats = || repeated_steps::holds_back(state, state.service(&first.service)?);
    let held = relocation::held(state, first).or_else(repeats);
    if let Some(reason) = held.or_else(|| crate::primary::reason_not_to_place(state, first, now)) {
        let waits = |task: &&Task| wait(task, reason.clone(), Effect::HeldBack);
        decisions.extend(tasks.iter().filter_map(waits));
        return tasks.len();
    }
    let volumes = tied_volumes(state, first);
    let plain = first.plain_volumes();
    let home = given.homes.find(state, &volumes, &plain);
    let mut refusals = Refusals::default();
    let nodes = nodes_with_data(state, first, &home, &plain);
    let counts = match (&first.home, &home) {
        (None, Ok(None)) => census(state, now, first),
        // At most one node can run the tasks, so their number on other nodes does not matter.
        _ => BTreeMap::new(),
    };
    let (mut candidates, mut trees) =
        candidates(state, seed, first, (nodes, &counts), given, &mut refusals);
    let mut share = given.addresses.share(state, &first.spec);
    let held_back = dependencies::holds_back(state, &first.service);
    let occupants = LazyCell::new(|| precedence::occupants(state, first));
    let mut done = 0;
    for &task in tasks {
        done += 1;
        if let Some(reason) = &held_back
            && dependencies::is_first(state, task)
        {
            decisions.extend(wait(task, reason.clone(), Effect::HeldBack));
            continue;
        }
        let found = trees.next(state, task, &mut |index| {
            let candidate = &mut candidates[index];
            let checked = share.check(candidate.node);
            let taken = checked.and_then(|()| candidate.take(task));
            taken.map_err(|refusal| refusals.count(refusal)).ok()?;
            share.take(candidate.node);
            Some(rank(candidate, task, seed))
        });
        let Some(index) = found else {
            let refusals = trees.with_skipped(state, task, &refusals);
            let reason = successor::lost_chains(state, task)
                .or_else(|| successor::wait_of_member(state, task))
                .unwrap_or_else(|| {
                    let reason = explain(state, &refusals, share.limit.as_ref(), &home, &plain);
                    let reason = with_detail(reason, precedence::name_occupant(task, &occupants));
                    crate::host_paths::explain(state, task, &reason).unwrap_or(reason)
                });
            let reason = with_detail(reason, given.kept.explain(state, task));
            decisions.extend(wait(task, reason, Effect::Refused));
            continue;
        };
        decisions.push(candidates[index].placement_of(task, candidates.len(), trees.full));
        given.homes.note(&volumes, candidates[index].node);
        if !volumes.is_empty() && matches!(home, Ok(None)) {
            break;
        }
    }
    given.addresses.settle(&share);
    for candidate in candidates {
        if let Cow::Owned(load) = candidate.load {
            given.loads.insert(&candidate.node.id, load);
        }
    }
    done
}

/// The nodes that can run a task like the first one of a group, by their rank. Counts why the others cannot.
fn candidates<'a>(
    state: &'a State,
    seed: u64,
    first: &Task,
    (nodes, counts): (impl Iterator<Item = &'a Node>, &BTreeMap<&NodeId, Count>),
    given: &mut Given<'a>,
    refusals: &mut Refusals,
) -> (Vec<Candidate<'a>>, Trees<'a>) {
    let mut candidates = Vec::new();
    let mut trees = Trees::default();
    let data = given
        .preferred
        .or_else(|| census::place_of_data(state, first));
    for node in nodes {
        let mut count = counts.get(&node.id).copied().unwrap_or_default();
        let path = path(&first.spec.placement, node);
        let candidate = match filter::staying(state, node, first) {
            Ok(()) => {
                let load = match given.loads.remove(&node.id) {
                    Some(load) => Cow::Owned(load),
                    None => state.load(&node.id),
                };
                count.include_placed(&load, &first.service);
                candidates.push(Candidate { node, load, count });
                let index = candidates.len() - 1;
                Some((rank(&candidates[index], first, seed), index))
            }
            Err(refusal) => {
                refusals.count(refusal);
                None
            }
        };
        trees.add(&path, (node, count), data, candidate);
    }
    trees.arrange();
    (candidates, trees)
}

/// Whether a node passes the filters that do not depend on its tasks.
fn accepts(state: &State, node: &Node, task: &Task) -> bool {
    let (volumes, plain) = (tied_volumes(state, task), task.plain_volumes());
    let home = Homes::default().find(state, &volumes, &plain);
    filter::staying(state, node, task).is_ok()
        && nodes_with_data(state, task, &home, &plain).any(|other| other.id == node.id)
}

/// The nodes to consider: the task's own node, or the one that has its data, otherwise all.
fn nodes_with_data<'a>(
    state: &'a State,
    task: &Task,
    home: &Result<Option<Home<'a>>, String>,
    plain: &[String],
) -> impl Iterator<Item = &'a Node> {
    let nodes: Box<dyn Iterator<Item = &'a Node> + 'a> = match (&task.home, home) {
        (Some(own), _) => Box::new(state.node(own).into_iter()),
        (None, Ok(Some(home))) => Box::new(state.node(home.node).into_iter()),
        (None, Ok(None)) => match successor::node_with_slot_data(state, task) {
            Some(id) => Box::new(state.node(id).into_iter()),
            None => Box::new(state.nodes()),
        },
        (None, Err(_)) => Box::new(std::iter::empty()),
    };
    nodes.filter(move |node| plain.iter().all(|name| may_get(state, node, name)))
}

impl Candidate<'_> {
    /// Adds a task if the node has room for it.
    fn take(&mut self, task: &Task) -> Result<(), Refusal> {
        placement::fits(self.node, &self.load, self.count.live, task)?;
        self.load.to_mut().add(task);
        self.count.live += 1;
        self.count.stays += 1;
        Ok(())
    }

    /// The decision for a task that was [taken](Self::take). `suitable` is the number of candidates, and `full` that of
    /// those which are avoided for their disks.
    fn placement_of(&self, task: &Task, suitable: usize, full: usize) -> Decision {
        let avoided = match full {
            0 => String::new(),
            _ => format!("; nodes that are used last because of a full disk: {full}"),
        };
        let before = self.count.live - 1;
        let command = Command::AssignTask {
            id: task.id.clone(),
            expected: task.version,
            node: self.node.id.clone(),
        };
        let cause = format_args!(
            "the scheduler chose this node out of {suitable} that can run the task; tasks of the service already on \
             this node: {before}{avoided}"
        );
        Decision::new(command, Effect::Placed, cause)
    }
}

/// Why a task finds no node.
fn explain(
    state: &State,
    refusals: &Refusals,
    limit: Option<&NoAddress>,
    home: &Result<Option<Home<'_>>, String>,
    plain: &[String],
) -> String {
    let mut reason = refusals.to_string();
    if let Some(limit) = limit.filter(|_| refusals.include(Refusal::NoAddress)) {
        reason = format!("{reason}: {limit}");
    }
    if let Some(old) = plain.iter().find_map(|name| old_copies(state, name)) {
        reason = format!("{reason}: {old}");
    }
    match home {
        Ok(None) => reason,
        Ok(Some(home)) => home.explain(state, &reason),
        Err(apart) => apart.clone(),
    }
}

fn with_detail(reason: String, detail: Option<String>) -> String {
    match detail {
        Some(detail) => format!("{reason}: {detail}"),
        None => reason,
    }
}

/// Records why a task must stay pending, unless that is known.
fn wait(task: &Task, reason: String, effect: Effect) -> Option<Decision> {
    let known = task.status.state == TaskState::Pending
        && task.status.error.as_deref() == Some(reason.as_str());
    (!known).then(|| {
        let command = Command::ExplainTask {
            id: task.id.clone(),
            expected: task.version,
            reason: reason.clone(),
        };
        Decision::new(command, effect, reason)
    })
}

fn rank(candidate: &Candidate<'_>, task: &Task, seed: u64) -> Rank {
    Rank::new(
        task.spec.placement.strategy(),
        (candidate.node, &candidate.load),
        candidate.count,
        seed,
    )
}
