//! Tells users what a verdict waits for and until when, and which services a failure has taken down.

use std::time::Duration;

use super::Case;
use crate::model::settings::Value;
use crate::model::{
    DeploymentState, NAMESPACE_LABEL, Promotion, ReleasePhase, Service, ServiceSpec, Task, TaskId,
    TaskState, Timestamp, UpdateState,
};
use crate::one_off::steps;
use crate::orchestrator::{kept_ports, member_stops, ports::is_deaf, slot::is_steady, updater};
use crate::scheduler::{self, dependencies};
use crate::state::State;
use crate::{primary, safe_rollback};

impl Case<'_> {
    /// [`Progress::outlook`](super::Progress::outlook) of a service whose tasks do not all run yet.
    pub(super) fn outlook(&self) -> String {
        let (state, service) = (self.state, self.tally.service);
        if let Some(hold) = state
            .tasks_of(&service.id)
            .find_map(|task| match task.node {
                Some(_) => state.hold_of(task),
                None => crate::rules::work::barrier(state, task),
            })
        {
            let (kind, subject) = (hold.kind, hold.subject());
            return format!(
                "waits for the {kind} of {subject}; timeouts are paused until it finishes"
            );
        }
        let mut with_steps = state
            .services()
            .filter(|it| it.id == service.id || it.spec.is_step_of(&service.id));
        if let Some(outlook) = with_steps.find_map(|it| crate::hosts::outlook(state, it)) {
            return outlook;
        }
        if let Some((task, due)) = steps::due(state, service) {
            return self.until(&format!("step {} runs", task.service_name), Some(due));
        }
        if let Some(reason) = dependencies::holds_back(state, &service.id) {
            return reason;
        }
        if let Some(release) = service
            .undecided_release()
            .filter(|it| it.phase != ReleasePhase::Starting)
        {
            let config = &service.spec.release;
            let is_manual = config.promote() == Promotion::Manual && !release.is_blue_green();
            return match release.phase {
                ReleasePhase::Baking if !is_manual => {
                    format!(
                        "the bake time ends in {}",
                        self.left(release.since.after(config.bake()))
                    )
                }
                ReleasePhase::Checking => {
                    "compares the new version with the old version once more".to_owned()
                }
                _ => self.until("waits for its promotion", None),
            };
        }
        let suspects = service.failed_requests.suspects.as_ref();
        if suspects.is_some_and(|suspects| suspects.since.is_some()) {
            let warm_up = Value::Duration(service.spec.release.warm_up());
            return format!(
                "requests to its new tasks fail or get no response; that is allowed for a warm-up of {warm_up}"
            );
        }
        if let Some(end) = primary::watch_end(state, service, self.now) {
            return format!(
                "watches the health of the remaining members for another {}",
                self.left(end)
            );
        }
        let limit = service.spec.update.progress_deadline();
        let runs = |task: &&Task| task.status.state == TaskState::Running;
        if self.tally.job.is_some() && self.tally.newest.iter().any(runs) {
            return self.until("the job runs", None);
        }
        let deadline = match service.is_updating() {
            true => updater::progress_deadline(state, service),
            false => (!limit.is_zero()).then(|| {
                self.now.after(
                    limit
                        .max(self.goal.patience)
                        .saturating_sub(self.quiet_for()),
                )
            }),
        };
        let doing = member_stops::update_wait(state, service, self.now);
        if let Some(stop) = self.stop_outlook().filter(|_| doing.is_none()) {
            return stop;
        }
        let doing = doing.or_else(|| awaited_task(state, service));
        self.until(
            doing.as_deref().unwrap_or("watches its new tasks"),
            deadline,
        )
    }

    /// A drain and a stop end long before the progress deadline, unless the task's node is unreachable.
    fn stop_outlook(&self) -> Option<String> {
        let (state, service) = (self.state, self.tally.service);
        let mut tasks = state.tasks_of(&service.id);
        let task =
            tasks.find(|task| task.status.state == TaskState::Running && !task.is_member())?;
        state
            .node(task.node.as_ref()?)
            .filter(|node| node.is_ready())?;
        let name = task.name();
        if task.desired > TaskState::Running {
            let grace = Value::Duration(task.spec.stop_grace_period());
            return Some(format!(
                "task {name} stops within its grace period of {grace}"
            ));
        }
        let end = task.draining?.since.after(service.spec.lb.drain_timeout());
        let left = self.left(end);
        (self.now < end).then(|| format!("task {name} finishes its connections for at most {left}"))
    }

    /// [`Progress::running_work`](super::Progress::running_work).
    pub(super) fn running_work(&self) -> Option<TaskId> {
        let (state, service) = (self.state, self.tally.service);
        let steps = state
            .services()
            .filter(|job| job.spec.is_step_of(&service.id));
        let own = crate::rules::work::is_one_time(state, service).then_some(service);
        let mut tasks = steps.chain(own).flat_map(|job| state.tasks_of(&job.id));
        let running =
            tasks.find(|task| task.is_member() && task.status.state == TaskState::Running);
        running.map(|task| task.id.clone())
    }

    pub(super) fn until(&self, what: &str, deadline: Option<Timestamp>) -> String {
        match deadline {
            Some(at) => format!("{what}; times out in {} at the latest", self.left(at)),
            None => format!("{what}, without a timeout"),
        }
    }

    fn left(&self, at: Timestamp) -> Value {
        Value::Duration(Duration::from_secs(at.since(self.now).as_secs() + 1))
    }
}

/// Names a task that the verdict waits for, and what it does.
fn awaited_task(state: &State, service: &Service) -> Option<String> {
    let mut tasks: Vec<&Task> = state
        .tasks_of(&service.id)
        .filter(|it| it.is_live())
        .collect();
    tasks.sort_by_key(|task| task.is_member());
    let obstacle = |task: &&Task| {
        let is_next = task.is_member() && task.status.state <= TaskState::Ready;
        let obstacle = is_next.then(|| scheduler::start_obstacle(state, task))??;
        Some(format!("task {} cannot start: {obstacle}", task.name()))
    };
    let activity = |task: &&Task| Some(format!("task {} {}", task.name(), doing(task)?));
    let port = |task: &&Task| {
        let port = kept_ports::lacking(service, task)?.target;
        Some(format!("waits for port {port} of task {}", task.name()))
    };
    let doing = tasks.iter().find_map(obstacle);
    let doing = doing.or_else(|| tasks.iter().find_map(activity));
    doing.or_else(|| tasks.iter().find_map(port))
}

/// Why a live task does not serve.
fn doing(task: &Task) -> Option<&'static str> {
    Some(match task.status.state {
        _ if task.draining.is_some() && task.desired <= TaskState::Running => {
            "finishes its connections"
        }
        _ if !task.is_member() => "stops",
        TaskState::New | TaskState::Pending
            if task.status.error.is_none() && task.restart.failures > 0 =>
        {
            "waits for its next attempt"
        }
        TaskState::New | TaskState::Pending => "waits for a node",
        TaskState::Assigned | TaskState::Accepted | TaskState::Preparing => {
            "is preparing its image"
        }
        TaskState::Ready => "waits for its turn",
        TaskState::Starting => "starts, and is not healthy yet",
        _ if !task.is_healthy() => "fails its checks",
        _ if is_deaf(task) => "has not opened its port",
        _ => return None,
    })
}

/// The beginning of a failure's reason, if a change has left one of these services without a task that serves.
pub(crate) fn outage<'a>(
    state: &State,
    failed: impl Iterator<Item = &'a Service>,
    now: Timestamp,
) -> Option<String> {
    let down: Vec<&Service> = failed
        .filter(|service| is_down(state, service, now))
        .collect();
    let cure = cure(state, down.first()?);
    let names: Vec<&str> = down
        .iter()
        .map(|service| service.spec.name.as_str())
        .collect();
    Some(match names.as_slice() {
        [name] => format!("service {name} is down: to recover it, {cure}. Cause: "),
        names => format!(
            "services {} are down: to recover them, {cure}. Cause: ",
            names.join(", ")
        ),
    })
}

fn is_down(state: &State, service: &Service, now: Timestamp) -> bool {
    // A task that keeps crashing runs for a moment after each restart.
    let serves = |task: &Task| {
        task.is_member()
            && task.is_healthy()
            && !is_deaf(task)
            && kept_ports::lacking(service, task).is_none()
            && !service.failed_requests.is_suspect(&task.id)
            && (task.restart.failures == 0 || is_steady(service, task, now))
    };
    // Without an update, no change has taken it down. A rollback that runs is the cure.
    let reached = service.update_status.as_ref().map(|status| status.state);
    reached.is_some_and(|it| it != UpdateState::RollbackStarted)
        && !super::is_one_time(state, service)
        && scheduler::wanted(state, service) > 0
        && !state
            .tasks_of(&service.id)
            .any(|task| serves(task) || state.hold_of(task).is_some())
}

fn cure(state: &State, service: &Service) -> String {
    let (name, stack) = (&service.spec.name, service.spec.labels.get(NAMESPACE_LABEL));
    let history = stack.map(|stack| state.history(stack)).unwrap_or_default();
    let good = history
        .iter()
        .rfind(|one| one.state == DeploymentState::Succeeded);
    let helps = |spec: &ServiceSpec| {
        !safe_rollback::is_rollback(service)
            && could_start(state, service, spec)
            && safe_rollback::check(state, service, spec).is_ok()
    };
    let command = match history.last() {
        Some(latest) if latest.state != DeploymentState::Succeeded => good
            .and_then(|good| good.spec_of(name))
            .filter(|spec| latest.restores.is_none() && !service.has_tasks_of(spec) && helps(spec))
            .map(|_| safe_rollback::stack_command(&latest.stack)),
        _ => service
            .previous_spec
            .as_deref()
            .filter(|spec| helps(spec))
            .map(|_| safe_rollback::service_command(service)),
    };
    command.map_or_else(
        || "fix the cause, and repeat the command".to_owned(),
        |command| format!("run {command}"),
    )
}

/// Whether a rollback would help. It does not if the tasks wait for something that the earlier version needs, too.
fn could_start(state: &State, service: &Service, earlier: &ServiceSpec) -> bool {
    let live = || state.tasks_of(&service.id).filter(|task| task.is_live());
    let waiting = live().find(|task| task.is_member() && task.node.is_none());
    waiting.is_none_or(|task| {
        let mut task = task.clone();
        (task.spec, task.ports) = (earlier.task.clone(), earlier.ports.clone());
        scheduler::has_place(state, &task)
            || live().any(|old| scheduler::fits_in_place_of(state, &task, old))
    })
}
