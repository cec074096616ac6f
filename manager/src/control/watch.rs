//! Streams the changes of a service and its tasks, for clients that wait for an update.
//!
//! Each message contains only what has changed. While a thousand tasks start, each task is sent once per change of
//! its own, not once per change of any task.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures_util::{Stream, stream};
use tokio::sync::watch;
use tonic::Status;

use swarmlet_core::model::{NodeId, NodeState, Service, ServiceId, TaskId, Timestamp, Version};
use swarmlet_core::orchestrator;
use swarmlet_core::state::{Mark, State};
use swarmlet_proto::convert::task_without_spec;
use swarmlet_proto::v1;

use super::services::{shown, task_shown};
use crate::raft::{Leadership, Raft};
use crate::status;

/// Streams until the service is removed. The stream ends with an error when this manager stops leading; the client
/// then asks again.
pub(super) fn watch(
    raft: Raft,
    id: ServiceId,
) -> impl Stream<Item = Result<v1::WatchServiceResponse, Status>> + Send {
    let watch = Watch {
        states: raft.watch_state(),
        leadership: raft.watch_leadership(),
        told: Told::default(),
        id,
        over: false,
    };
    stream::unfold(watch, |mut watch| async move {
        let next = watch.next().await?;
        Some((next, watch))
    })
}

struct Watch {
    states: watch::Receiver<Arc<State>>,
    leadership: watch::Receiver<Leadership>,
    id: ServiceId,
    told: Told,
    over: bool,
}

impl Watch {
    async fn next(&mut self) -> Option<Result<v1::WatchServiceResponse, Status>> {
        while !self.over {
            // The state of a former leader no longer changes, so leadership is watched as well.
            if !self.leadership.borrow_and_update().is_self {
                self.over = true;
                return Some(Err(status::not_leader()));
            }
            let state = self.states.borrow_and_update().clone();
            if let Some(news) = self.told.news(&state, &self.id) {
                self.over = news.removed;
                return Some(Ok(news));
            }
            let changed = tokio::select! {
                changed = self.states.changed() => changed,
                changed = self.leadership.changed() => changed,
            };
            // An error means that Raft has stopped on this manager.
            changed.ok()?;
        }
        None
    }
}

/// What the client has been sent.
#[derive(Default)]
pub(super) struct Told {
    /// The version of the service, and when the counts of its release were recorded.
    service: Option<(Version, Option<Timestamp>)>,
    mark: Mark,
    tasks: BTreeMap<TaskId, Version>,
    /// Nodes of the tasks, including removed tasks.
    nodes: BTreeSet<NodeId>,
    down: Vec<String>,
    nowhere: String,
}

impl Told {
    /// Returns what has changed since the last call; `None` if nothing has.
    pub(super) fn news(
        &mut self,
        state: &State,
        id: &ServiceId,
    ) -> Option<v1::WatchServiceResponse> {
        let mut news = v1::WatchServiceResponse {
            version: state.version().0,
            ..v1::WatchServiceResponse::default()
        };
        let Some(service) = state.service(id) else {
            news.removed = true;
            return Some(news);
        };
        let seen = (service.version, service.release().map(|it| it.counted_at));
        if self.service.replace(seen) != Some(seen) {
            news.service = Some(shown(service));
        }
        let mark = state.mark_of(id);
        if self.mark != mark {
            self.mark = mark;
            news.tasks = self.changed(state, service);
            news.removed_tasks = self.removed(state);
        }
        news.down_nodes = self.down(state);
        if self.tasks.is_empty() {
            news.nowhere = orchestrator::nowhere(state, service).unwrap_or_default();
        }
        let is_news = news.service.is_some()
            || news.nowhere != self.nowhere
            || !news.tasks.is_empty()
            || !news.removed_tasks.is_empty()
            || news.down_nodes != self.down;
        self.down.clone_from(&news.down_nodes);
        self.nowhere.clone_from(&news.nowhere);
        is_news.then_some(news)
    }

    fn changed(&mut self, state: &State, service: &Service) -> Vec<v1::Task> {
        let mut changed = Vec::new();
        for task in state.tasks_of(&service.id) {
            let before = self.tasks.get(&task.id).copied();
            if before != Some(task.version) {
                self.tasks.insert(task.id.clone(), task.version);
                self.nodes.extend(task.node.clone());
                let has_spec = before.is_some() || task.spec == service.spec.task;
                changed.push(match has_spec {
                    true => task_without_spec(task),
                    false => task_shown(task),
                });
            }
        }
        changed
    }

    fn removed(&mut self, state: &State) -> Vec<String> {
        let gone = self.tasks.extract_if(.., |id, _| state.task(id).is_none());
        gone.map(|(id, _)| id.to_string()).collect()
    }

    fn down(&self, state: &State) -> Vec<String> {
        let is_down = |id: &&NodeId| {
            let node = state.node(id);
            node.is_none_or(|node| node.status.state == NodeState::Down)
        };
        let down = self.nodes.iter().filter(is_down);
        down.map(ToString::to_string).collect()
    }
}

#[cfg(test)]
mod tests;
