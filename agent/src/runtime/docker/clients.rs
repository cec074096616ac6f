//! Starts the container of `swarmlet run` only once its client is connected to it.
//!
//! The container's log could replace the connection for output, but not for input or a terminal, and it changes binary
//! data. A client is used up by one start, so the command never runs twice, not even after a restart of the engine.

use std::collections::BTreeMap;
use std::fmt;
use std::pin::pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bollard::errors::Error;
use bollard::query_parameters::{
    InspectContainerOptions, ResizeContainerTTYOptionsBuilder, WaitContainerOptions,
};
use futures_util::future::{BoxFuture, FutureExt};
use futures_util::stream::StreamExt;
use swarmlet_core::model::{Task, TaskId};
use tokio::sync::{oneshot, watch};
use tokio::time::{Instant, sleep, timeout};

use super::attach::{self, Input, Output};
use super::{CALL_DEADLINE, DockerRuntime, read_ahead, root_cause};
use crate::runtime::RuntimeError;
use crate::runtime::exec::{ExecProcess, Execution, TerminalSize};

/// How long a start waits for the client. It connects as soon as the task has a node, but may need a change of leader to
/// learn that.
const CLIENT_WAIT: Duration = Duration::from_secs(20);

/// Pause between two checks for the client.
const CLIENT_POLL: Duration = Duration::from_millis(20);

type Waiting = BTreeMap<TaskId, oneshot::Sender<Execution>>;

/// The clients that wait for the start of their containers. Clones share them.
#[derive(Clone, Default)]
pub(super) struct Clients(Arc<Mutex<Waiting>>);

impl fmt::Debug for Clients {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Clients(…)")
    }
}

impl Clients {
    /// Waits for the start of a task's container. The task need not be known yet.
    pub(super) async fn join(&self, task: &TaskId) -> Result<Execution, RuntimeError> {
        let (sender, started) = oneshot::channel();
        {
            let mut waiting = self.lock();
            waiting.retain(|_, client| !client.is_closed());
            waiting.insert(task.clone(), sender);
        }
        let replaced =
            |_| RuntimeError::Refused("another client has attached to the task".to_owned());
        started.await.map_err(replaced)
    }

    /// Waits until a task has a client.
    async fn expect(&self, task: &TaskId) -> Result<(), RuntimeError> {
        let end = Instant::now() + CLIENT_WAIT;
        loop {
            let is_gone = self.lock().get(task).map(oneshot::Sender::is_closed);
            match is_gone {
                Some(false) => return Ok(()),
                None if Instant::now() < end => sleep(CLIENT_POLL).await,
                Some(true) | None => return Err(no_client()),
            }
        }
    }

    fn hand_over(&self, task: &TaskId, execution: Execution) -> Result<(), RuntimeError> {
        let client = self.lock().remove(task).ok_or_else(no_client)?;
        client.send(execution).map_err(|_| no_client())
    }

    fn lock(&self) -> MutexGuard<'_, Waiting> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn no_client() -> RuntimeError {
    RuntimeError::Rejected("the client of `swarmlet run` is not connected".to_owned())
}

/// The streams of a container that is about to start.
pub(super) struct Attached(Option<Input>, Output);

impl DockerRuntime {
    /// Connects to a created container, if its task needs a client. The client keeps waiting if the start then fails.
    ///
    /// # Errors
    /// [`RuntimeError::Rejected`] if there is no client.
    pub(super) async fn attach_client(
        &self,
        task: &Task,
        id: &str,
    ) -> Result<Option<Attached>, RuntimeError> {
        let Some(container) = task.spec.container().filter(|_| task.spec.needs_client()) else {
            return Ok(None);
        };
        self.clients.expect(&task.id).await?;
        let settings = &container.engine.settings;
        let streams = attach::container(self, id, settings.tty(), settings.open_stdin());
        let (input, output) = streams.await?;
        Ok(Some(Attached(input, output)))
    }

    /// Gives the client its container, which has just started.
    ///
    /// # Errors
    /// [`RuntimeError::Rejected`] if the client has gone meanwhile. The caller must remove the container.
    pub(super) fn hand_to_client(
        &self,
        task: &TaskId,
        id: &str,
        Attached(input, output): Attached,
    ) -> Result<(), RuntimeError> {
        let (ended, code) = watch::channel(None);
        let (runtime, container) = (self.clone(), id.to_owned());
        // Asked now: the container may be removed before a slow client has read all its output.
        tokio::spawn(async move {
            tokio::select! {
                code = runtime.wait_for_exit(&container) => drop(ended.send_replace(Some(code))),
                () = ended.closed() => {}
            }
        });
        let (runtime, container) = (self.clone(), id.to_owned());
        let output = read_ahead::until(output, async move {
            if let Some(pid) = runtime.main_pid(&container).await {
                read_ahead::end_of(pid).await;
            }
        });
        let process = Box::new(MainProcess {
            runtime: self.clone(),
            id: id.to_owned(),
            code,
        });
        let execution = Execution {
            input,
            output,
            process,
        };
        self.clients.hand_over(task, execution)
    }

    /// The identifier of a container's main process: zero if it has ended, `None` if it is unknown.
    async fn main_pid(&self, id: &str) -> Option<i64> {
        let client = self.client(CALL_DEADLINE).ok()?;
        let found = client.inspect_container(id, None::<InspectContainerOptions>);
        found.await.ok()?.state?.pid
    }

    /// The engine sends the head of its answer at once, so the deadline does not limit the command.
    async fn wait_for_exit(&self, id: &str) -> Result<i32, RuntimeError> {
        let client = self.client(CALL_DEADLINE)?;
        let mut answers = pin!(client.wait_container(id, None::<WaitContainerOptions>));
        let code = match answers.next().await {
            Some(Ok(answer)) => answer.status_code,
            Some(Err(Error::DockerContainerWaitError { code, .. })) => code,
            Some(Err(error)) => return Err(self.strange(&root_cause(&error))),
            None => return Err(self.strange("the exit code of a container is missing")),
        };
        i32::try_from(code).map_err(|_| self.strange("the exit code of a container is invalid"))
    }
}

/// The main process of a container.
struct MainProcess {
    runtime: DockerRuntime,
    id: String,
    code: watch::Receiver<Option<Result<i32, RuntimeError>>>,
}

impl ExecProcess for MainProcess {
    fn resize(&self, size: TerminalSize) -> BoxFuture<'_, Result<(), RuntimeError>> {
        async move {
            // The engine refuses a terminal without any rows or columns.
            if size.rows == 0 || size.columns == 0 {
                return Ok(());
            }
            let options = ResizeContainerTTYOptionsBuilder::new()
                .h(size.rows.into())
                .w(size.columns.into())
                .build();
            let client = self.runtime.client(CALL_DEADLINE)?;
            let resize = client.resize_container_tty(&self.id, options);
            self.runtime.call(CALL_DEADLINE, resize).await?.value()
        }
        .boxed()
    }

    fn exit_code(&self) -> BoxFuture<'_, Result<Option<i32>, RuntimeError>> {
        let mut code = self.code.clone();
        async move {
            let known = timeout(CALL_DEADLINE, code.wait_for(Option::is_some)).await;
            let known = known.ok().and_then(Result::ok).and_then(|it| (*it).clone());
            let lost = "the connection to the container broke: the command is stopped";
            let code = known.unwrap_or_else(|| Err(RuntimeError::Refused(lost.to_owned())));
            code.map(Some)
        }
        .boxed()
    }
}

#[cfg(test)]
mod tests {
    use futures_util::stream;

    use super::*;
    use crate::runtime::docker::fake_engine::{self, http};

    fn streams() -> Attached {
        Attached(None, stream::empty().boxed())
    }

    #[tokio::test(start_paused = true)]
    async fn a_start_waits_for_a_client_that_has_not_come_but_not_for_one_that_has_gone() {
        let (clients, task) = (Clients::default(), TaskId::from_random(1));
        let begun = Instant::now();
        assert_eq!(clients.expect(&task).await, Err(no_client()));
        assert!(begun.elapsed() >= CLIENT_WAIT);

        let late = async {
            sleep(CLIENT_WAIT / 2).await;
            clients.join(&task).await.is_ok()
        };
        tokio::select! {
            found = clients.expect(&task) => assert_eq!(found, Ok(())),
            _ = late => panic!("no container has started"),
        }
        let begun = Instant::now();
        assert_eq!(clients.expect(&task).await, Err(no_client()));
        assert_eq!(begun.elapsed(), Duration::ZERO);
    }

    #[tokio::test]
    async fn a_client_gets_one_container_and_its_exit_code() {
        for code in [0, 7] {
            let body = format!(r#"{{"StatusCode":{code}}}"#);
            let (runtime, _, _directory) = fake_engine::runtime(move |_| http(("200 OK", &body)));
            let task = TaskId::from_random(1);
            let start = async {
                runtime.clients.expect(&task).await.unwrap();
                runtime.hand_to_client(&task, "5e1f", streams())
            };
            let (execution, handed) = tokio::join!(runtime.clients.join(&task), start);
            assert_eq!(handed, Ok(()));
            let process = execution.unwrap().process;
            assert_eq!(process.exit_code().await, Ok(Some(code)));
            let again = runtime.hand_to_client(&task, "5e1f", streams());
            assert_eq!(again, Err(no_client()));
        }
    }
}
