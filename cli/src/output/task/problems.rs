//! What is wrong with a task: the column ERROR.

use swarmlet_core::model::{
    ContainerStatus, DiskUser, Node, NodeState, ProblemKind, Task, TaskState, Timestamp,
};
use swarmlet_core::viewer::HIDDEN;

/// A range of closed ports has one cause.
const MAX_PORTS: usize = 3;

/// The task's node, if it does not answer. The task's last report then says nothing about the present.
pub(super) fn lost<'a>(task: &Task, node: Option<&'a Node>) -> Option<&'a Node> {
    node.filter(|node| task.is_live() && node.status.state != NodeState::Ready)
}

/// All problems of a task, the most important first.
pub(super) fn of(task: &Task, node: Option<&Node>, now: Timestamp) -> Vec<String> {
    if let Some(node) = lost(task, node) {
        let state = task.status.state;
        return vec![match node.status.state {
            NodeState::Down => format!("its node is down; was {state}"),
            _ => format!("its node is unreachable; was {state}"),
        }];
    }
    let error = task.status.error.clone();
    let error = error
        .or_else(|| port_problem(task, node?))
        .or_else(|| back_off(task, now));
    let closed = task.closed_ports(now).into_iter().take(MAX_PORTS);
    let closed = closed.map(|port| port.to_string());
    let all = error.into_iter().chain(closed).chain(memory_kill(task));
    all.chain(node.and_then(|node| full_disk(task, node)))
        .collect()
}

/// The error of a task that has exited, with few words before its cause.
pub(super) fn exit_cause(task: &Task) -> Option<String> {
    let code = task.status.container.as_ref()?.exit_code?;
    let error = task.status.error.as_ref()?;
    let (_, cause) = error.split_once(&format!(" ({code}): "))?;
    Some(format!("exit {code}: {cause}"))
}

/// Adds that a task may have done its work more than once.
pub(super) fn add_starts(problems: &mut String, task: &Task) {
    let starts = task.status.restarts().saturating_add(1);
    if starts > 1 {
        let separator = if problems.is_empty() { "" } else { "; " };
        *problems = format!("{problems}{separator}started {starts} times");
    }
}

/// A full disk under a mount of a task that runs, or may have failed for that reason.
fn full_disk(task: &Task, node: &Node) -> Option<String> {
    let is_concerned = task.is_live() || task.status.state == TaskState::Failed;
    let mounts = |source: &String| {
        // For a viewer, all paths look the same.
        if source == HIDDEN {
            return false;
        }
        let mut mounts = task.spec.containers.iter().flat_map(|it| &it.mounts);
        mounts.any(|mount| {
            mount.source.trim_end_matches('/') == source.trim_end_matches('/')
                && !mount.source.is_empty()
        }) || task.volumes().contains(source)
    };
    node.problems
        .iter()
        .find_map(|problem| match &problem.kind {
            ProblemKind::Disk {
                user: DiskUser::Mount,
                path,
                free_bytes,
                total_bytes,
            } if is_concerned && mounts(path) => {
                Some(ProblemKind::full_mount(path, *free_bytes, *total_bytes))
            }
            _ => None,
        })
}

/// A kill for memory that the task's error does not mention.
fn memory_kill(task: &Task) -> Option<String> {
    task.status.container.as_ref()?.memory_kill?;
    let error = task.status.error.as_deref().unwrap_or_default();
    let texts = [ContainerStatus::MEMORY_KILL, ContainerStatus::OUT_OF_MEMORY];
    let is_told = texts.iter().any(|text| error.ends_with(text));
    (!is_told).then(|| ContainerStatus::MEMORY_KILL.to_owned())
}

/// Remaining delay before the start of a task that replaces failed ones.
fn back_off(task: &Task, now: Timestamp) -> Option<String> {
    let start = task.restart.not_before;
    if task.node.is_some() || !task.is_live() || start <= now {
        return None;
    }
    let seconds = start.since(now).as_secs_f64().ceil();
    Some(format!("back-off, starts in {seconds} s"))
}

/// Why the task's node cannot listen on a port of the task's service, if that is the case.
fn port_problem(task: &Task, node: &Node) -> Option<String> {
    if !task.is_live() {
        return None;
    }
    node.port_problems
        .iter()
        .find(|problem| task.ports.iter().any(|port| problem.concerns(port)))
        .map(|problem| {
            format!(
                "port {}/{}: {}",
                problem.port, problem.protocol, problem.reason
            )
        })
}

#[cfg(test)]
mod tests {
    use swarmlet_core::fixtures;
    use swarmlet_core::model::{MountKind, Problem, Role};

    use super::*;
    use crate::output::samples;

    #[test]
    fn a_hidden_path_is_not_taken_for_the_mount_of_a_task() {
        for (path, is_blamed) in [("/srv", true), (HIDDEN, false)] {
            let mut node = samples::node(1, "host1", Role::Worker);
            let kind = ProblemKind::Disk {
                user: DiskUser::Mount,
                path: path.to_owned(),
                free_bytes: 0,
                total_bytes: 1,
            };
            node.problems = vec![Problem {
                since: samples::NOW,
                kind,
            }];
            let mut mount = fixtures::volume(path);
            mount.kind = MountKind::Bind;
            let mut task = samples::task(&samples::service(1, "web", 1), 1, 1, TaskState::Running);
            task.spec.containers[0].mounts = vec![mount];
            assert_eq!(full_disk(&task, &node).is_some(), is_blamed);
        }
    }
}
