//! The service `Usage`, and the ticks of the leader's [history](swarmlet_core::usage).

use std::sync::Arc;
use std::time::Duration;

use swarmlet_core::model::{NodeId, TaskId};
use swarmlet_core::usage::{Heard, Subject, TICK, Used};
use swarmlet_proto::v1::usage_server::Usage;
use swarmlet_proto::v1::{self, read_history_request};
use tokio::time::{Instant, MissedTickBehavior, interval_at};
use tonic::{Request, Response, Status};

use crate::leader::volatile::VolatileState;
use crate::raft::Raft;

pub(crate) struct UsageService {
    pub(crate) raft: Raft,
    pub(crate) volatile: Arc<VolatileState>,
}

/// Records the history until it is dropped.
pub(crate) async fn record(raft: &Raft, volatile: &VolatileState) {
    let mut ticks = interval_at(Instant::now() + TICK, TICK);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        let state = raft.state();
        let tasks = volatile.containers().into_iter().filter_map(|it| {
            Some((
                TaskId::parse(&it.task_id).ok()?,
                Used {
                    nano_cpus: it.nano_cpus,
                    memory_bytes: it.memory_bytes,
                },
            ))
        });
        let hosts = state.nodes().filter_map(|node| {
            let host = volatile.host(&node.id)?;
            let nano_cpus = (node.description.resources.nano_cpus / 1000)
                .saturating_mul(host.cpu_permille.into());
            Some((
                node.id.clone(),
                Used {
                    nano_cpus,
                    memory_bytes: host.memory_bytes,
                },
            ))
        });
        let heard = Heard {
            tasks: tasks.collect(),
            hosts: hosts.collect(),
            traffic: volatile.take_traffic(),
        };
        volatile.with_history(|history| history.record(&state, &heard, raft.now()));
    }
}

#[tonic::async_trait]
impl Usage for UsageService {
    async fn read_usage(
        &self,
        _: Request<v1::ReadUsageRequest>,
    ) -> Result<Response<v1::ReadUsageResponse>, Status> {
        let mut answer = v1::ReadUsageResponse {
            tasks: self.volatile.containers(),
            ..Default::default()
        };
        let now = self.raft.now();
        self.volatile.with_history(|history| {
            for (subject, series) in history.series() {
                let Some(latest) = series.points(2 * TICK, now).next_back() else {
                    continue;
                };
                let peak = series
                    .points(Duration::MAX, now)
                    .map(|it| it.largest_bytes)
                    .max();
                let point = v1::UsagePoint {
                    largest_bytes: peak.unwrap_or(0),
                    ..latest.into()
                };
                match subject {
                    Subject::Service(name) => answer.services.extend([(name.clone(), point)]),
                    Subject::Node(id) => answer.nodes.extend([(id.to_string(), point)]),
                    Subject::Cluster => {
                        answer.history_ms = series
                            .points(Duration::MAX, now)
                            .map(|it| v1::UsagePoint::from(it).span_ms)
                            .sum()
                    }
                }
            }
        });
        Ok(Response::new(answer))
    }

    async fn read_history(
        &self,
        request: Request<v1::ReadHistoryRequest>,
    ) -> Result<Response<v1::ReadHistoryResponse>, Status> {
        let (request, now) = (request.into_inner(), self.raft.now());
        let subject = match request.subject {
            None => Subject::Cluster,
            Some(read_history_request::Subject::ServiceName(name)) => Subject::Service(name),
            Some(read_history_request::Subject::NodeId(id)) => Subject::Node(
                NodeId::parse(&id).map_err(|error| Status::invalid_argument(error.to_string()))?,
            ),
        };
        let mut answer = v1::ReadHistoryResponse {
            now_ms: now.0,
            ..Default::default()
        };
        self.volatile.with_history(|history| {
            if let Some(series) = history.series().get(&subject) {
                answer.points = series
                    .points(Duration::from_millis(request.range_ms), now)
                    .map(Into::into)
                    .collect();
                answer.marks = series
                    .marks
                    .iter()
                    .map(|(at, image)| (at.0, image.clone()))
                    .collect();
            }
        });
        Ok(Response::new(answer))
    }
}
