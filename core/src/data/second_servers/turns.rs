//! Holds back a server while a task of another slot or service has its directory, unless their specifications ask for both.
//!
//! Valid specifications still meet: a renamed service has yet to stop, a service is scaled to 0 and back, or a paused update
//! fills new slots with the earlier version, which has one volume for all.

use std::collections::BTreeSet;

use super::directory::{Directory, Overlap, directories, overlap, tasks};
use super::scale_down;
use crate::command::Command;
use crate::decision::Decision;
use crate::model::{DatabaseServer, Service, Task, TaskId, TaskSpec, printable};
use crate::rules::constraint::all_hold;
use crate::state::State;

/// The servers that get a node in one pass of the scheduler.
pub(crate) struct Turns {
    placed: BTreeSet<TaskId>,
}

impl Turns {
    /// For a group of tasks like `first`, after the `earlier` decisions of the pass. `None` if they are no servers.
    pub(crate) fn new(state: &State, first: &Task, earlier: &[Decision]) -> Option<Self> {
        let service = state
            .service(&first.service)
            .filter(|it| it.spec.one_off.is_none())?;
        service.spec.database_servers_in(&first.spec).first()?;
        let placed = earlier
            .iter()
            .filter_map(|decision| match &decision.command {
                Command::AssignTask { id, .. } => Some(id.clone()),
                _ => None,
            });
        Some(Self {
            placed: placed.collect(),
        })
    }

    /// Why a task must not get a node yet. Without a reason, it has the turn.
    pub(crate) fn obstacle(&mut self, state: &State, task: &Task) -> Option<String> {
        let service = state.service(&task.service)?;
        let (own, is_own_meant) = (
            servers(state, service, &task.spec, task.slot),
            is_meant(state, service, task),
        );
        let mut others = state.tasks().filter(|other| {
            other.is_live()
                && (other.node.is_some() || self.placed.contains(&other.id))
                && (&other.service, other.slot) != (&task.service, task.slot)
                && other.spec.written_data().next().is_some()
        });
        let reason = others.find_map(|other| {
            let theirs = state
                .service(&other.service)
                .filter(|it| it.spec.one_off.is_none())?;
            let is_sibling = theirs.id == service.id;
            let is_global =
                service.spec.mode.is_global() && own.iter().any(|(server, _)| server.is_certain);
            let may_share = !is_sibling || (tasks(&service.spec) > 1 && !is_global);
            if may_share && is_own_meant && is_meant(state, theirs, other) {
                return None;
            }
            let theirs = servers(state, theirs, &other.spec, other.slot);
            let (server, _) = own.iter().find(|(server, directories)| {
                theirs.iter().any(|(rival, others)| {
                    (is_sibling || server.rivals(rival))
                        && match overlap(directories, others) {
                            Overlap::Never => false,
                            Overlap::OnOneNode => may_join(state, task, other),
                            Overlap::Always => true,
                        }
                })
            })?;
            Some(format!(
                "task {} still runs {} on {}: waiting until it has stopped",
                other.name(),
                server.database,
                printable(&server.mount.describe())
            ))
        });
        if reason.is_none() {
            self.placed.insert(task.id.clone());
        }
        reason
    }
}

fn servers<'a>(
    state: &State,
    service: &Service,
    task: &'a TaskSpec,
    slot: u32,
) -> Vec<(DatabaseServer<'a>, Vec<Directory>)> {
    let with_directories = |server| {
        let found = directories(state, &service.spec, &server, slot..=slot);
        (server, found)
    };
    service
        .spec
        .database_servers_in(task)
        .into_iter()
        .map(with_directories)
        .collect()
}

/// Whether the specification of a task's service asks for its directories, and is not about to change.
fn is_meant(state: &State, service: &Service, task: &Task) -> bool {
    let has_same_directories = || {
        let wanted = servers(state, service, &service.spec.task, task.slot);
        let mut own = servers(state, service, &task.spec, task.slot).into_iter();
        own.all(|(_, own)| wanted.iter().any(|(_, wanted)| own == *wanted))
    };
    task.is_member()
        && !service.removing
        && service.gate.is_none()
        && tasks(&service.spec) > 0
        && (task.spec_version == service.spec_version || has_same_directories())
        && scale_down(state, service).is_none()
}

/// Whether a task may get the node of another one.
fn may_join(state: &State, task: &Task, other: &Task) -> bool {
    if task.service == other.service
        && (task.home.is_some() || task.spec.placement.max_replicas == 1)
    {
        return false;
    }
    let node = other.node.as_ref().and_then(|id| state.node(id));
    node.is_none_or(|node| {
        task.home.as_ref().is_none_or(|home| *home == node.id) && all_hold(node, &task.spec)
    })
}
