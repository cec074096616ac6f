//! Explains the wait for a task that ignores its stop signal.
//!
//! The kernel discards a signal for process 1 of a container unless the program has a handler. Node.js and Python have none,
//! so each stop takes the whole grace period. An init process takes that place, and the signal then ends the program.
//!
//! A status does not show whether a program has a handler that is only slow, or whether its image starts an init process.
//! The advice therefore has a condition.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::model::settings::Value;
use crate::model::{
    ContainerSpec, NAMESPACE_LABEL, Node, RuntimeKind, Service, ServiceId, Task, TaskId, TaskState,
    Timestamp,
};

/// The exit code after SIGKILL.
const KILLED: i32 = 137;

/// The usual init programs of images.
const INIT_PROGRAMS: [&str; 5] = ["tini", "tini-static", "dumb-init", "catatonit", "init"];

/// A client that polls sees a stop begin late, and the task is deleted right after its end.
const POLL_MARGIN: Duration = Duration::from_secs(1);

/// The note on a service whose task was killed at the end of its grace period. Only the task that stopped last counts,
/// because a later version may handle the signal. `tasks` may include those of other services.
#[must_use]
pub fn note<'a>(
    service: &Service,
    tasks: impl IntoIterator<Item = &'a Task>,
    node_of: impl Fn(&Task) -> Option<&'a Node>,
) -> Option<String> {
    let stopped = tasks.into_iter().filter(|task| {
        task.service == service.id
            && task.status.state == TaskState::Shutdown
            && task.status.container.is_some()
    });
    let last = stopped.max_by_key(|task| task.status.at)?;
    let container = last.status.container.as_ref()?;
    if container.exit_code != Some(KILLED)
        || container.memory_kill.is_some()
        || !service.spec.task.container().is_some_and(needs_init)
    {
        return None;
    }
    let grace = Value::Duration(avoidable_wait(last, node_of(last)?)?);
    let (task, advice) = (last.name(), advice(last));
    Some(format!(
        "task {task} was killed {grace} after its stop signal: {advice}"
    ))
}

/// Watches the tasks of removed services, which leave no status behind.
#[derive(Debug, Default)]
pub struct StopWatch {
    stopping_since: BTreeMap<TaskId, Timestamp>,
    reported: BTreeSet<ServiceId>,
}

impl StopWatch {
    /// The tasks that are about to be killed, one for each service in all calls. Call it several times a second.
    pub fn overdue<'a>(&mut self, tasks: &'a [Task], now: Timestamp) -> Vec<&'a Task> {
        let mut overdue = Vec::new();
        for task in tasks {
            if task.status.state != TaskState::Running || task.desired < TaskState::Shutdown {
                continue;
            }
            let since = *self.stopping_since.entry(task.id.clone()).or_insert(now);
            let limit = task.spec.stop_grace_period().saturating_sub(POLL_MARGIN);
            if now.since(since) >= limit.max(POLL_MARGIN)
                && self.reported.insert(task.service.clone())
            {
                overdue.push(task);
            }
        }
        overdue
    }
}

/// The note on a task from [`StopWatch::overdue`].
#[must_use]
pub fn overdue_note(task: &Task, node: &Node) -> Option<String> {
    // The task of an unreachable node may have stopped long ago.
    let grace = Value::Duration(avoidable_wait(task, node).filter(|_| node.is_ready())?);
    let (name, advice) = (task.name(), advice(task));
    Some(format!(
        "task {name} has not exited after its stop signal, and is killed after {grace}: {advice}"
    ))
}

/// The task's grace period, if an init process could end it early.
fn avoidable_wait(task: &Task, node: &Node) -> Option<Duration> {
    let container = task.spec.container()?;
    (node.description.runtime == RuntimeKind::Docker && needs_init(container))
        .then(|| container.settings.stop_grace_period())
}

/// Whether the container's program is process 1, and gets time to handle a signal.
fn needs_init(container: &ContainerSpec) -> bool {
    let (engine, settings) = (&container.engine.settings, &container.settings);
    let program = container.entrypoint.first().or(container.args.first());
    let program = program.and_then(|path| path.rsplit('/').next());
    let signal = settings.stop_signal.as_deref().unwrap_or_default();
    engine.init != Some(true)
        && engine.pid.is_none()
        && !program.is_some_and(|name| INIT_PROGRAMS.contains(&name))
        && !["SIGKILL", "KILL", "9"].contains(&signal.to_ascii_uppercase().as_str())
        && !settings.stop_grace_period().is_zero()
}

fn advice(task: &Task) -> String {
    let mut containers = task.spec.containers.iter();
    let step = if containers.any(|container| container.labels.contains_key(NAMESPACE_LABEL)) {
        "add init: true to the service in the Compose file".to_owned()
    } else {
        let name = &task.service_name;
        format!("run `swarmlet service update --init {name}` (in Compose: init: true)")
    };
    format!("if its program does not handle that signal, {step}")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::ContainerStatus;
    use crate::testing::{World, node, service_id, spec};

    /// A service, and its running task that was told to stop.
    fn stopping() -> (Service, Task) {
        let mut world = World::new(1);
        world.create(1, spec("web", 1));
        world.settle();
        world.run_all();
        let mut task = world.members().remove(0);
        task.desired = TaskState::Shutdown;
        (world.state.service(&service_id(1)).unwrap().clone(), task)
    }

    fn docker_node() -> Node {
        let mut node = node(1);
        node.description.runtime = RuntimeKind::Docker;
        node.status.state = crate::model::NodeState::Ready;
        node
    }

    fn end(task: &mut Task, code: i32) {
        task.status.state = TaskState::Shutdown;
        task.status.container = Some(ContainerStatus {
            exit_code: Some(code),
            ..ContainerStatus::default()
        });
    }

    fn killed(edit: impl FnOnce(&mut Service, &mut Task, &mut Node)) -> Option<String> {
        let ((mut service, mut task), mut node) = (stopping(), docker_node());
        end(&mut task, KILLED);
        edit(&mut service, &mut task, &mut node);
        note(&service, [&task], |_| Some(&node))
    }

    #[test]
    fn a_kill_at_the_end_of_the_grace_period_names_init() {
        assert_eq!(
            killed(|_, _, _| {}).unwrap(),
            "task web.1 was killed 10s after its stop signal: if its program does not handle that signal, run \
             `swarmlet service update --init web` (in Compose: init: true)"
        );
        let of_stack = killed(|_, task, _| {
            let labels = &mut task.spec.containers[0].labels;
            labels.insert(NAMESPACE_LABEL.to_owned(), "shop".to_owned());
        });
        let advice = "add init: true to the service in the Compose file";
        assert!(of_stack.unwrap().ends_with(advice));
    }

    #[test]
    fn init_is_not_advised_where_it_cannot_help() {
        let containers: [fn(&mut ContainerSpec); 5] = [
            |container| container.engine.settings.init = Some(true),
            |container| container.engine.settings.pid = Some("host".to_owned()),
            |container| container.entrypoint = vec!["/sbin/tini".to_owned()],
            |container| container.settings.stop_signal = Some("SIGKILL".to_owned()),
            |container| container.settings.stop_grace_period = Some(Duration::ZERO),
        ];
        for edit in containers {
            let of_task = killed(|_, task, _| edit(&mut task.spec.containers[0]));
            let of_successor = killed(|service, _, _| edit(&mut service.spec.task.containers[0]));
            assert_eq!((of_task, of_successor), (None, None));
        }
        let others: [fn(&mut Service, &mut Task, &mut Node); 4] = [
            |_, task, _| end(task, 143),
            |_, task, _| task.status.state = TaskState::Failed,
            |_, task, _| task.status.container.as_mut().unwrap().memory_kill = Some(Timestamp(1)),
            |_, _, node| node.description.runtime = RuntimeKind::Process,
        ];
        assert_eq!(others.map(killed), [None, None, None, None]);
    }

    #[test]
    fn a_later_clean_stop_ends_the_note() {
        let ((service, mut earlier), node) = (stopping(), docker_node());
        let mut later = earlier.clone();
        end(&mut earlier, KILLED);
        end(&mut later, 0);
        later.status.at = earlier.status.at.after(Duration::from_secs(1));
        assert_eq!(note(&service, [&later, &earlier], |_| Some(&node)), None);
    }

    #[test]
    fn a_removed_service_is_reported_once_shortly_before_the_kill() {
        let (_, task) = stopping();
        let mut other = task.clone();
        other.id = TaskId::from_random(7);
        let (tasks, mut watch) = ([task, other], StopWatch::default());
        let counts = [0, 8_999, 9_000, 9_300].map(|ms| watch.overdue(&tasks, Timestamp(ms)).len());
        assert_eq!(counts, [0, 0, 1, 0]);
        let mut node = docker_node();
        let text = overdue_note(&tasks[0], &node).unwrap();
        assert!(text.contains("is killed after 10s: if its program"));
        node.status.state = crate::model::NodeState::Down;
        assert_eq!(overdue_note(&tasks[0], &node), None);
    }
}
