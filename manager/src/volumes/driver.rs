//! The driver's side of an operation in the state: its steps and its lease.

use std::sync::Arc;
use std::time::Duration;

use swarmlet_core::command::Command;
use swarmlet_core::model::{
    Operation, OperationAction as Action, OperationId, OperationKind, OperationPhase as Phase,
    OperationStep, TaskStatus, Version, cut,
};
use swarmlet_core::operations::members::MemberVolumes;
use swarmlet_core::operations::{INSTALL_WITHIN, LEASE, Plan, companions, restarted, stranded};
use swarmlet_core::schema::{self, Asked, FEATURES};
use swarmlet_core::stacks;
use swarmlet_core::state::State;
use swarmlet_proto::v1;
use swarmlet_proto::v1::volume_data_client::VolumeDataClient;
use tokio::sync::oneshot;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::{CancellationToken, DropGuard};
use tonic::{Code, Status};

use super::{Result, VolumeError, Volumes, failed};
use crate::{propose, random, status};

/// Several renewals may fail before the lease ends.
const RENEW_EVERY: Duration = Duration::from_secs(3);

/// Time limit for one attempt to propose. The leader gives a proposal up after 2 s.
const ATTEMPT_WAIT: Duration = Duration::from_secs(3);

/// Pause between two attempts. An election takes a multiple of this.
const RETRY_PAUSE: Duration = Duration::from_millis(200);

/// How long a new operation waits for the clean-up after the previous one, which deletes a copy of the volume.
const TIDY_WAIT: Duration = Duration::from_secs(30);

/// How long an operation waits for a load or a backup. It then fails: half a load is worse than a late backup.
const BUSY_WAIT: Duration = Duration::from_secs(600);

/// The lease of a running backup. Dropping it ends the lease in the background.
pub(super) struct HeldLease {
    guard: DropGuard,
    keeper: JoinHandle<Option<()>>,
}

impl HeldLease {
    /// Waits until the log has the end, so that the user's next command can delete the stack.
    pub(super) async fn end(self) {
        drop(self.guard);
        drop(timeout(ATTEMPT_WAIT, self.keeper).await);
    }
}

/// An operation that this manager drives. Dropping it aborts the operation, unless that is being installed.
pub(super) struct Driven {
    volumes: Volumes,
    pub(super) operation: Operation,
    /// Cancelled when the lease cannot be renewed.
    cut_off: CancellationToken,
    _lease: DropGuard,
}

impl Volumes {
    /// The state to plan with, once no load and no backup has the volume, or one that is used together with it. Behind
    /// a restore or a move, the request may be outdated, so `apply` refuses it.
    pub(super) async fn free(&self, name: &str) -> Result<Arc<State>> {
        let state = self.current().await;
        let mut volumes = companions(&state, name);
        let members = MemberVolumes::of(&state, name)
            .into_iter()
            .flat_map(MemberVolumes::records);
        volumes.extend(members.map(|volume| volume.name.clone()));
        let busy = |state: &State| {
            let mut others = volumes.iter().filter_map(|it| state.operation_on(it));
            let other =
                others.find(|it| matches!(it.kind, OperationKind::Load | OperationKind::Backup))?;
            Some(format!("the {} of {}", other.kind, other.subject()))
        };
        let Some(other) = busy(&state) else {
            return Ok(state);
        };
        let minutes = BUSY_WAIT.as_secs() / 60;
        self.note(format!(
            "waiting for {other}, for at most {minutes} minutes"
        ));
        let mut states = self.raft.watch_state();
        match timeout(BUSY_WAIT, states.wait_for(|it| busy(it).is_none())).await {
            Ok(Ok(state)) => Ok(state.clone()),
            _ => Err(failed(format_args!(
                "{other} did not finish within {minutes} minutes: try again when it has finished"
            ))),
        }
    }

    pub(super) async fn begin(&self, operation: Operation) -> Result<Driven> {
        let is_in_the_way = |other: &Operation| {
            let is_near = other.target == operation.target && other.touches(&operation.volumes);
            is_near && !other.is_active() && !other.is_tidy
        };
        let mut states = self.raft.watch_state();
        let tidy = states.wait_for(|state| !state.operations().any(is_in_the_way));
        // After the time limit, `apply` explains the refusal.
        drop(timeout(TIDY_WAIT, tidy).await);
        let command = Command::BeginOperation(Box::new(operation.clone()));
        let version = match self.propose(command).await {
            Err(status) if status.code() == Code::Aborted => {
                return Err(failed(
                    "the volume was moved or removed meanwhile, so nothing was done: check `swarmlet volume ls`, and \
                     repeat the command",
                ));
            }
            proposed => proposed?,
        };
        let (dropped, cut_off) = (CancellationToken::new(), CancellationToken::new());
        let lease = self.clone();
        tokio::spawn(lease.keep(operation.clone(), dropped.clone(), cut_off.clone()));
        let driven = Driven {
            volumes: self.clone(),
            operation,
            cut_off,
            _lease: dropped.drop_guard(),
        };
        self.applied(version).await.map(|()| driven)
    }

    /// Keeps the volume's stack from being deleted until the result is ended or dropped.
    pub(super) async fn lease_for_backup(
        &self,
        state: &State,
        name: &str,
    ) -> Result<Option<HeldLease>> {
        let id = OperationId::from_random(random::bits().map_err(failed)?);
        let Some([renewal, end]) = stacks::backup_lease(state, name, id) else {
            return Ok(None);
        };
        let dropped = CancellationToken::new();
        let (volumes, has_ended) = (self.clone(), dropped.clone());
        let (proposed, is_proposed) = oneshot::channel();
        let keeper = tokio::spawn(self.stop.clone().run_until_cancelled_owned(async move {
            // A cluster that accepts no renewal deletes nothing either, so the backup continues.
            drop(volumes.propose(renewal.clone()).await);
            let _ = proposed.send(());
            while timeout(RENEW_EVERY, has_ended.cancelled()).await.is_err() {
                drop(volumes.propose(renewal.clone()).await);
            }
            drop(volumes.propose(end).await);
        }));
        let guard = dropped.drop_guard();
        drop(timeout(ATTEMPT_WAIT, is_proposed).await);
        Ok(Some(HeldLease { guard, keeper }))
    }

    /// Proposes a command, and waits until the state of this manager has it.
    pub(super) async fn commit(&self, command: Command) -> Result<()> {
        self.applied(self.propose(command).await?).await
    }

    async fn applied(&self, version: Version) -> Result<()> {
        let mut states = self.raft.watch_state();
        let applied = states.wait_for(|state| state.version() >= version);
        match timeout(LEASE, applied).await.is_ok() {
            true => Ok(()),
            false => Err(failed(
                "this manager lags behind the leader: use another manager",
            )),
        }
    }

    /// Renews the lease for as long as the operation needs its driver, and aborts it when the driver is dropped.
    async fn keep(
        self,
        operation: Operation,
        dropped: CancellationToken,
        cut_off: CancellationToken,
    ) {
        let renew = async {
            loop {
                sleep(RENEW_EVERY).await;
                match self.step(operation.step(Action::Renew)).await {
                    Ok(_) => {}
                    Err(status) if status.code() == Code::Aborted => return,
                    Err(_) => return cut_off.cancel(),
                }
            }
        };
        let work = async {
            if dropped.run_until_cancelled(renew).await.is_none() {
                self.abort(&operation, "the command was interrupted").await;
            }
        };
        self.stop.run_until_cancelled(work).await;
    }

    async fn abort(&self, operation: &Operation, reason: &str) {
        let state = self.raft.state();
        let known = state.operation(&operation.id);
        if known.is_some_and(|it| it.phase >= Phase::Installing) {
            return;
        }
        let mut step = operation.step(Action::Abort);
        step.error = short(reason);
        if let Err(status) = self.step(step).await {
            // It has ended already, or it ends with its lease.
            tracing::debug!(reason = status.message(), "cannot abort an operation");
        }
    }

    /// Fails with [`Code::Aborted`] if the operation's phase does not allow the step.
    pub(super) async fn step(&self, step: OperationStep) -> std::result::Result<Version, Status> {
        self.propose(Command::StepOperation(step)).await
    }

    /// Proposes a command through any leader. Commands about operations can be repeated.
    async fn propose(&self, command: Command) -> std::result::Result<Version, Status> {
        let deadline = Instant::now() + LEASE;
        loop {
            let attempt = timeout(ATTEMPT_WAIT, self.ask_leader(&command)).await;
            let status = match attempt.unwrap_or_else(|_| Err(status::not_leader())) {
                Ok(version) => return Ok(version),
                Err(status) => status,
            };
            let is_final = matches!(
                status.code(),
                Code::Aborted | Code::FailedPrecondition | Code::NotFound | Code::Unimplemented
            );
            if is_final || Instant::now() >= deadline {
                return Err(status);
            }
            sleep(RETRY_PAUSE).await;
        }
    }

    async fn ask_leader(&self, command: &Command) -> std::result::Result<Version, Status> {
        let leadership = *self.raft.watch_leadership().borrow();
        if leadership.is_self {
            return self.propose_here(command.clone()).await;
        }
        let leader = leadership.leader.ok_or_else(status::not_leader)?;
        let mut client = VolumeDataClient::new(self.dialer.channel(leader.address));
        let answer = client.propose_operation(v1::Command::from(command)).await?;
        Ok(Version(answer.into_inner().version))
    }

    pub(super) async fn propose_here(
        &self,
        command: Command,
    ) -> std::result::Result<Version, Status> {
        let state = self.raft.state();
        match &command {
            // The nodes of an operation are checked when they are asked. Other workers may be older.
            Command::BeginOperation(_) if !schema::tracks_data(&state) => {
                let checked = schema::check(&state, FEATURES, Asked::Command(&command));
                checked.map_err(|error| status::of_feature(&error))?;
            }
            Command::CreateService { id, .. } if state.service(id).is_some() => {
                return Ok(state.version());
            }
            _ => {}
        }
        Ok(propose::one(&self.raft, command).await?.version)
    }
}

impl Driven {
    /// Does the driver's work. If that fails, the operation is aborted; if the operation fails, the work is dropped.
    pub(super) async fn run<T>(&self, work: impl Future<Output = Result<T>>) -> Result<T> {
        let result = tokio::select! {
            result = work => result,
            Err(error) = self.reached(Phase::Failed) => Err(error),
        };
        let error = match result {
            Ok(done) => return Ok(done),
            Err(error) => error,
        };
        let reason = error.to_string();
        self.volumes.abort(&self.operation, &reason).await;
        let reason = self.with_stranded(reason);
        Err(match error {
            VolumeError::SecondaryObjects { report, .. } => VolumeError::SecondaryObjects {
                reason,
                report: self.with_stranded(report),
            },
            _ => failed(reason),
        })
    }

    /// Adds to the text about the end of the operation that its tasks cannot start again, if that is so.
    pub(super) fn with_stranded(&self, text: String) -> String {
        match stranded(&self.volumes.raft.state(), &self.operation) {
            Some(note) => format!("{}. {note}", text.trim_end_matches('.')),
            None => text,
        }
    }

    /// Waits for the work on the volumes, stops their tasks, and returns their services.
    pub(super) async fn hold(&self) -> Result<Vec<String>> {
        self.volumes.await_work(&self.operation).await?;
        self.stop_tasks().await
    }

    /// For how long the tasks have been held.
    pub(super) fn held_for(&self) -> Duration {
        let (state, now) = (self.volumes.raft.state(), self.volumes.raft.now());
        let known = state.operation(&self.operation.id);
        known.map_or(Duration::ZERO, |it| now.since(it.held_at))
    }

    /// [`hold`](Self::hold) for a caller that has waited already.
    pub(super) async fn stop_tasks(&self) -> Result<Vec<String>> {
        let services = restarted(&self.volumes.raft.state(), &self.operation);
        if !services.is_empty() {
            let names = services.join(", ");
            self.volumes.note(format!("stopping the tasks of {names}"));
        }
        self.take(Action::Hold, Phase::Stopped).await?;
        Ok(services)
    }

    /// Proposes a step, and waits until the operation has reached a phase.
    pub(super) async fn take(&self, action: Action, phase: Phase) -> Result<()> {
        match self.volumes.step(self.operation.step(action)).await {
            // An earlier attempt was accepted, or the operation has failed. The state tells which.
            Err(status) if status.code() == Code::Aborted => {}
            Err(_) => return Err(self.unknown()),
            Ok(_) => {}
        }
        self.reached(phase).await
    }

    /// Waits until the leader has had the data installed.
    pub(super) async fn installed(&self) -> Result<()> {
        let ended = timeout(2 * INSTALL_WITHIN, self.reached(Phase::Succeeded)).await;
        let explained = |error: VolumeError| failed(self.with_stranded(error.to_string()));
        ended.map(|result| result.map_err(explained)).unwrap_or_else(|_| {
            Err(failed(format_args!(
                "all data is copied, but the node has not confirmed that the volume now contains the data. The {} \
                 continues when the node responds: see `swarmlet node ls`",
                self.operation.kind
            )))
        })
    }

    /// Waits for the clean-up after the operation, and returns whether it was seen.
    pub(super) async fn tidied(&self) -> bool {
        let (mut states, id) = (self.volumes.raft.watch_state(), &self.operation.id);
        let tidy = states.wait_for(|state| state.operation(id).is_none_or(|it| it.is_tidy));
        timeout(TIDY_WAIT, tidy).await.is_ok()
    }

    /// Waits for a phase or a later one. Fails if the operation does.
    async fn reached(&self, phase: Phase) -> Result<()> {
        let mut states = self.volumes.raft.watch_state();
        loop {
            let state = states.borrow_and_update().clone();
            match state.operation(&self.operation.id) {
                Some(now) if now.phase == Phase::Failed => return Err(failed(&now.error)),
                Some(now) if now.phase >= phase => return Ok(()),
                Some(_) => {}
                None => return Err(self.unknown()),
            }
            let changed = self.cut_off.run_until_cancelled(states.changed()).await;
            if !matches!(changed, Some(Ok(()))) {
                return Err(self.unknown());
            }
        }
    }

    fn unknown(&self) -> VolumeError {
        failed(format_args!(
            "this manager has lost contact with the leader, so the result of the {} is unknown. The tasks start \
             again in any case: see `swarmlet volume ls`",
            self.operation.kind
        ))
    }
}

pub(super) fn new_operation(plan: Plan, max_stop: Duration) -> Result<Operation> {
    let id = OperationId::from_random(random::bits().map_err(failed)?);
    Ok(plan.operation(id, max_stop))
}

/// A reason that fits into the log.
pub(super) fn short(reason: &str) -> String {
    cut(reason.to_owned(), TaskStatus::MAX_TEXT_BYTES)
}
