//! Gets verdicts from the leader. A leader of version 0.1 gives none, so the same function of `core` then runs here, on
//! lists of the cluster's objects.

use swarmlet_core::model::{Deployment, DeploymentId, ServiceId, Timestamp, Version};
use swarmlet_core::state::State;
use swarmlet_core::verdict::{self, Goal, Report};
use swarmlet_proto::v1;
use tokio::time::Instant;

use crate::client::{Client, ClientError, call, read, repeat};

/// What to judge.
#[derive(Debug)]
pub(super) enum Question {
    Services(Vec<(ServiceId, Goal)>),
    Deployment(DeploymentId),
}

impl Question {
    /// Sets the beginning of the wait, once the cluster's time is known.
    pub(super) fn begin_at(&mut self, now: Timestamp) {
        if let Self::Services(services) = self {
            for (_, goal) in services.iter_mut().filter(|(_, goal)| goal.since.0 == 0) {
                goal.since = now;
            }
        }
    }

    fn request(&self) -> v1::JudgeRequest {
        let mut request = v1::JudgeRequest::default();
        match self {
            Self::Deployment(id) => request.deployment = Some(id.to_string()),
            Self::Services(services) => {
                let services = services.iter().map(|(id, goal)| v1::JudgedService {
                    id: id.to_string(),
                    goal: Some(goal.into()),
                });
                request.services.extend(services);
            }
        }
        request
    }
}

/// The verdicts at one moment.
#[derive(Debug)]
pub(super) struct Answer {
    /// By the cluster's clock.
    pub(super) now: Timestamp,
    pub(super) reports: Vec<Report>,
    pub(super) deployment: Option<Deployment>,
    /// The stack's next deployment.
    pub(super) next: Option<Deployment>,
}

/// Where verdicts come from.
#[derive(Debug, Default)]
pub(super) struct Source {
    /// The cluster's time at an instant; present once the leader has turned out to give no verdicts.
    clock: Option<(Timestamp, Instant)>,
}

impl Source {
    /// Asks, and repeats the question while the leader changes or a daemon restarts.
    pub(super) async fn ask(
        &mut self,
        client: &Client,
        question: &Question,
    ) -> Result<Answer, ClientError> {
        let asked = match self.clock {
            Some(_) => Err(ClientError::Unsupported(String::new())),
            None => repeat(async || call(client.control().judge(question.request())).await).await,
        };
        match (asked, question) {
            (Ok(answer), _) => Ok(Answer {
                now: Timestamp(answer.now_ms),
                reports: answer
                    .reports
                    .into_iter()
                    .map(read)
                    .collect::<Result<_, _>>()?,
                deployment: answer.deployment.map(read).transpose()?,
                next: answer.next.map(read).transpose()?,
            }),
            (Err(ClientError::Unsupported(_)), Question::Services(services)) => {
                let state = repeat(async || state_of(client).await).await?;
                Ok(self.judge(&state, services))
            }
            (Err(error), _) => Err(error),
        }
    }

    fn judge(&mut self, state: &State, services: &[(ServiceId, Goal)]) -> Answer {
        let now = self.time(state);
        let reports = services.iter().map(|(id, goal)| {
            let since = Some(goal.since).filter(|since| since.0 != 0).unwrap_or(now);
            verdict::judge(state, id, &Goal { since, ..*goal }, now)
        });
        Answer {
            now,
            reports: reports.collect(),
            deployment: None,
            next: None,
        }
    }

    /// The earliest time that the cluster's clock can show. This machine's clock may differ from it by any amount.
    fn time(&mut self, state: &State) -> Timestamp {
        let tasks = state.tasks().map(|task| task.status.at);
        let stored = tasks.chain(state.services().map(|service| service.updated_at));
        let passed = self
            .clock
            .map(|(then, instant)| then.after(instant.elapsed()));
        let now = stored.chain(passed).max().unwrap_or(Timestamp(1));
        if Some(now) != passed {
            self.clock = Some((now, Instant::now()));
        }
        now
    }
}

/// The part of the cluster's state that verdicts depend on.
///
/// # Errors
/// The cluster cannot be reached.
pub(crate) async fn state_of(client: &Client) -> Result<State, ClientError> {
    // The tasks come last, so that none of them is older than its service.
    let (services, nodes, networks, volumes) = tokio::try_join!(
        client.services(),
        client.nodes_by_id(),
        client.networks(None),
        client.volumes(None)
    )?;
    let tasks = client.tasks("", "").await?;
    let nodes = nodes.into_values().collect();
    let state = State::restore(Version(0), None, nodes, networks, services, tasks);
    Ok(state.with_volumes(volumes))
}
