//! Gets and renews the credentials of the IAM roles of this node's tasks. [`swarmlet_core::aws_roles`] has the design.

mod loopback;
mod shelf;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures_util::{StreamExt, stream};
use swarmlet_core::model::{Role, Task, TaskId};
use swarmlet_primitives::Backoff;
use swarmlet_proto::bridge::CREDENTIALS_PATH;
use swarmlet_proto::transport::{IdentityStore, channel};
use swarmlet_proto::v1;
use swarmlet_proto::v1::task_roles_client::TaskRolesClient;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;
use tonic::{Code, Status};

use crate::alarm::{Alarm, Duty};
use crate::connection::Connection;
use crate::runtime::{RuntimeError, Scope};
use crate::store::Store;
pub(crate) use shelf::directory;
use shelf::{Holder, Shelf};

/// Early, because the rest of the lifetime is what tasks have without managers.
const RENEW_EVERY: Duration = Duration::from_secs(15 * 60);
/// Pause between two looks at the files.
const PAUSE: Duration = Duration::from_secs(2);
/// The pause after a failure doubles, because each attempt may be a denied call in the user's account.
const RETRY: Backoff = Backoff::new(PAUSE, Duration::from_secs(120));
/// A manager may have to repeat its call to STS.
const ANSWER_DEADLINE: Duration = Duration::from_secs(15);
const CONCURRENT_CALLS: usize = 8;
const REGION_VARIABLES: [&str; 2] = ["AWS_REGION", "AWS_DEFAULT_REGION"];

/// How a container reaches its credentials.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Way {
    Relay,
    Loopback,
}

/// The credentials of this node's tasks.
pub(crate) struct Credentials {
    shelf: Shelf,
    identities: IdentityStore,
    connected: watch::Receiver<Connection>,
    store: Store,
    /// The store lacks the managers while they are still those of the configuration.
    suggested: watch::Receiver<Vec<SocketAddr>>,
    /// The tasks that need credentials; `None` until the worker knows all.
    wanted: watch::Sender<Option<BTreeSet<TaskId>>>,
    /// When to renew. The files of an earlier daemon have no entry, and are due at once.
    due: Mutex<BTreeMap<Holder, Instant>>,
}

impl Credentials {
    /// `None` if the host has no directory in memory.
    pub(crate) fn new(
        scope: &Scope,
        identities: &IdentityStore,
        connected: &watch::Receiver<Connection>,
        store: &Store,
        suggested: &watch::Sender<Vec<SocketAddr>>,
    ) -> Option<Arc<Self>> {
        Some(Arc::new(Self {
            shelf: Shelf(directory(scope)?),
            identities: identities.clone(),
            connected: connected.clone(),
            store: store.clone(),
            suggested: suggested.subscribe(),
            wanted: watch::Sender::default(),
            due: Mutex::default(),
        }))
    }

    /// Gets the credentials that a task lacks, and adds the variables by which SDKs find them.
    pub(crate) async fn provide(&self, task: &mut Task, way: Way) -> Result<(), RuntimeError> {
        let containers: Vec<usize> = task.spec.aws_roles().map(|(at, _)| at).collect();
        for container in containers {
            let holder = (task.id.clone(), container);
            let name = match self.shelf.names().remove(&holder) {
                Some(name) => name,
                None => self.fetch(holder).await?,
            };
            let env = &mut task.spec.containers[container].env;
            env.push(match way {
                Way::Relay => format!("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI={CREDENTIALS_PATH}{name}"),
                Way::Loopback => {
                    let address = loopback::ensure(&self.shelf.0).map_err(unusable)?;
                    format!("AWS_CONTAINER_CREDENTIALS_FULL_URI=http://{address}{CREDENTIALS_PATH}{name}")
                }
            });
            add_region(env, &self.shelf.region(&name).map_err(unusable)?);
        }
        Ok(())
    }

    /// Removes the credentials of all other tasks.
    pub(crate) fn keep(&self, tasks: BTreeSet<TaskId>) {
        self.wanted
            .send_if_modified(|wanted| wanted.replace(tasks) != *wanted);
    }

    /// Runs until `stop` is cancelled. A node without roles does no work.
    pub(crate) async fn run(self: Arc<Self>, stop: CancellationToken) {
        let (alarm, mut changes) = (Alarm::new(Duty::Credentials), self.wanted.subscribe());
        let rounds = async {
            let (mut retry, mut sessions) = (PAUSE, self.connected.clone());
            loop {
                let is_idle = self.tidy();
                if alarm.note(self.renew().await).is_some() {
                    retry = PAUSE;
                } else {
                    retry = RETRY.after(retry);
                    tokio::select! {
                        () = sleep(retry) => {}
                        Ok(()) = sessions.changed() => {}
                    }
                }
                if is_idle && changes.changed().await.is_err() {
                    return;
                }
                sleep(PAUSE).await;
            }
        };
        stop.run_until_cancelled(rounds).await;
    }

    /// Returns whether no task has or needs credentials.
    fn tidy(&self) -> bool {
        // While this is borrowed, the worker cannot start a task whose new file would be removed.
        let wanted = self.wanted.borrow();
        let Some(tasks) = &*wanted else {
            return self.shelf.names().is_empty();
        };
        self.due().retain(|(task, _), _| tasks.contains(task));
        if let Err(error) = self.shelf.keep(tasks) {
            tracing::warn!(%error, "cannot remove the credentials of ended tasks");
        }
        tasks.is_empty()
    }

    async fn renew(&self) -> Result<(), RuntimeError> {
        let served = loopback::revive(&self.shelf.0).map_err(unusable);
        let is_due = |holder: &Holder| {
            self.due()
                .get(holder)
                .is_none_or(|at| *at <= Instant::now())
        };
        let due: Vec<Holder> = self.shelf.names().into_keys().filter(is_due).collect();
        let results: Vec<_> = stream::iter(due)
            .map(|holder| self.fetch(holder))
            .buffered(CONCURRENT_CALLS)
            .collect()
            .await;
        // A task that has just ended is no failure.
        let is_gone = |result: &Result<_, _>| matches!(result, Err(RuntimeError::Unavailable(_)));
        results
            .into_iter()
            .filter(|it| !is_gone(it))
            .try_for_each(|result| result.map(drop))
            .and(served)
    }

    /// Returns the name of the file.
    async fn fetch(&self, holder: Holder) -> Result<String, RuntimeError> {
        let answer = self.ask(&holder).await?;
        let pause = RENEW_EVERY.min(Duration::from_millis(answer.lifetime_ms) / 4);
        let name = self
            .shelf
            .put(&holder, &answer.document)
            .map_err(unusable)?;
        self.due().insert(holder, Instant::now() + pause);
        // Begins the renewals, even if the worker does not know all tasks yet.
        self.wanted.send_modify(|_| {});
        Ok(name)
    }

    /// Also asks managers with which the node has no session, because a session needs a leader.
    async fn ask(&self, (task, container): &Holder) -> Result<v1::RoleCredentials, RuntimeError> {
        let first = self.connected.borrow().manager;
        let mut others = self.store.managers();
        if others.is_empty() {
            others.clone_from(&self.suggested.borrow());
        }
        others.retain(|it| Some(*it) != first);
        let mut errors = Vec::new();
        for manager in first.into_iter().chain(others) {
            let mut client =
                TaskRolesClient::new(channel(manager, &self.identities, Role::Manager));
            let request = v1::AssumeRoleRequest {
                task_id: task.to_string(),
                container: u32::try_from(*container).unwrap_or(u32::MAX),
            };
            match timeout(ANSWER_DEADLINE, client.assume_role(request)).await {
                Ok(Ok(answer)) => return Ok(answer.into_inner()),
                Ok(Err(status)) => errors.push(status),
                Err(_) => {}
            }
        }
        Err(failure(&errors))
    }

    fn due(&self) -> MutexGuard<'_, BTreeMap<Holder, Instant>> {
        self.due.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A refusal is final only if no manager may succeed later.
fn failure(errors: &[Status]) -> RuntimeError {
    let said = |code| {
        errors
            .iter()
            .find(|it| it.code() == code)
            .map(Status::message)
    };
    let waiting = |reason| format!("waiting for the credentials of an IAM role: {reason}");
    match [
        Code::ResourceExhausted,
        Code::FailedPrecondition,
        Code::NotFound,
    ]
    .map(said)
    {
        [Some(passing), ..] => RuntimeError::Unfinished(waiting(passing)),
        [_, Some(refusal), _] => RuntimeError::Rejected(refusal.to_owned()),
        [.., Some(unknown)] => RuntimeError::Unavailable(waiting(unknown)),
        [None, None, None] => RuntimeError::Unfinished(waiting("no manager answers")),
    }
}

/// boto3 reads another variable than most SDKs. Both get the user's region, if the service names one.
fn add_region(env: &mut Vec<String>, region: &str) {
    let given = REGION_VARIABLES.map(|name| {
        env.iter()
            .find_map(|it| it.strip_prefix(name)?.strip_prefix('='))
            .map(str::to_owned)
    });
    let region = given.iter().flatten().next().map_or(region, String::as_str);
    for (name, _) in REGION_VARIABLES
        .iter()
        .zip(&given)
        .filter(|(_, value)| value.is_none())
    {
        env.retain(|entry| entry != name);
        env.push(format!("{name}={region}"));
    }
}

fn unusable(error: impl Into<io::Error>) -> RuntimeError {
    RuntimeError::Refused(format!(
        "cannot serve the credentials of an IAM role: {}",
        error.into()
    ))
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_region_of_a_service_wins() {
        for (given, region) in [("AWS_REGION", "host"), ("AWS_REGION=own", "own")] {
            let mut env = vec![given.to_owned()];
            super::add_region(&mut env, "host");
            assert_eq!(
                env.join(" "),
                format!("AWS_REGION={region} AWS_DEFAULT_REGION={region}")
            );
        }
    }
}
