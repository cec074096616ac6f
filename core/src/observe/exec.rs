//! Decides in which task a command runs that a user wants to run in a service.

use std::cmp::Reverse;

use crate::model::{Node, NodeId, NodeState, OperationKind, Service, Task, TaskState};
use crate::primary;
use crate::state::State;

/// The task for a command.
#[derive(Debug, Clone, Copy)]
pub struct Chosen<'a> {
    /// The task. For a command, its container runs.
    pub task: &'a Task,
    /// Its node, which is ready.
    pub node: &'a Node,
    /// The number of tasks that could run the command, including this one.
    pub candidates: usize,
}

/// Why no task can run a command.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum NoTask {
    /// The only named task does not run.
    #[error("task {name} is not running ({state}): see `swarmlet service ps {service}`")]
    NotRunning {
        /// `service.slot`.
        name: String,
        /// The name of its service.
        service: String,
        /// Its state.
        state: TaskState,
    },
    /// None of several tasks runs.
    #[error("no task of {0} is running: see `swarmlet service ps {0}`")]
    NoneRunning(String),
    /// The name of a service stands for its primary, and there is none.
    #[error("service {0} has no primary: try again later, or name one of its tasks, such as {0}.1")]
    NoPrimary(String),
    /// The only running tasks are on nodes that cannot be reached.
    #[error("task {task} cannot be reached: node {node} is not available ({state})")]
    Away {
        /// The name of one of these tasks.
        task: String,
        /// The host name of its node.
        node: String,
        /// The state of the node.
        state: NodeState,
    },
    /// Files that are copied now might miss the data that the operation takes.
    #[error("the {kind} of volume {volume} is still in progress: try again when it has finished")]
    Busy {
        /// The operation.
        kind: OperationKind,
        /// A volume of the task.
        volume: String,
    },
    /// The task's container has a copy of a volume that tasks no longer use.
    #[error("task {task} uses an outdated copy of volume {volume}: try again when a new task runs")]
    OldCopy {
        /// The task's name.
        task: String,
        /// The volume.
        volume: String,
    },
}

/// The tasks that the name of a service stands for.
///
/// # Errors
/// [`NoTask::NoPrimary`], because a standby would give other results.
pub fn tasks_named_by<'a>(state: &'a State, service: &Service) -> Result<Vec<&'a Task>, NoTask> {
    if !service.spec.has_standbys() {
        return Ok(state.tasks_of(&service.id).collect());
    }
    let primary = primary::serving(state, service).map(|task| vec![task]);
    primary.ok_or_else(|| NoTask::NoPrimary(service.spec.name.clone()))
}

/// Chooses one of the `named` tasks: one on the node `near` if there is one, and the lowest slot. Its container must
/// run. Tasks that are not healthy come later, and those that are about to stop come last. `target` is the text by
/// which the user named the tasks.
///
/// # Errors
/// [`NoTask`] if none of them runs on a node that is ready.
pub fn choose<'a>(
    state: &'a State,
    named: &[&'a Task],
    near: &NodeId,
    target: &str,
) -> Result<Chosen<'a>, NoTask> {
    let running: Vec<(&Task, &Node)> = named
        .iter()
        .filter(|task| has_process(task))
        .filter_map(|task| Some((*task, state.node(task.node.as_ref()?)?)))
        .collect();
    let ready = || {
        let nodes = running.iter();
        nodes.filter(|(_, node)| node.status.state == NodeState::Ready)
    };
    let best = ready().min_by_key(|(task, node)| {
        let stays = task.desired == TaskState::Running && task.draining.is_none();
        (
            Reverse((stays, task.is_healthy())),
            node.id != *near,
            task.slot,
            &task.id,
        )
    });
    if let Some((task, node)) = best {
        return Ok(Chosen {
            task,
            node,
            candidates: ready().count(),
        });
    }
    Err(match (running.first(), named) {
        (Some((task, node)), _) => NoTask::Away {
            task: task.name(),
            node: node.description.hostname.clone(),
            state: node.status.state,
        },
        (None, [task]) => NoTask::NotRunning {
            name: task.name(),
            service: task.service_name.clone(),
            state: task.status.state,
        },
        (None, tasks) => NoTask::NoneRunning(
            tasks
                .first()
                .map_or_else(|| target.to_owned(), |task| task.service_name.clone()),
        ),
    })
}

/// Chooses the task whose files a user copies: as [`choose`], or else the latest task that has had a container.
///
/// # Errors
/// [`NoTask`] if there is none, if its node is not ready, or if its volumes are not the current ones. An earlier task
/// would have outdated files.
pub fn choose_for_copy<'a>(
    state: &'a State,
    named: &[&'a Task],
    near: &NodeId,
    target: &str,
) -> Result<Chosen<'a>, NoTask> {
    let chosen = running_or_latest(state, named, near, target)?;
    for volume in chosen.task.volumes() {
        if let Some(operation) = state.operation_on(&volume) {
            let kind = operation.kind;
            return Err(NoTask::Busy { kind, volume });
        }
        let record = state.volume(&volume);
        let is_current = record.is_some_and(|it| it.is_per_node || it.node == chosen.node.id);
        if !is_current && !chosen.task.is_live() {
            let task = chosen.task.name();
            return Err(NoTask::OldCopy { task, volume });
        }
    }
    Ok(chosen)
}

/// A task is `Starting` from before its container exists until it is healthy.
fn has_process(task: &Task) -> bool {
    let container = task.status.container.as_ref();
    match task.status.state {
        TaskState::Starting => container.is_some_and(|container| container.pid != 0),
        state => state == TaskState::Running,
    }
}

fn running_or_latest<'a>(
    state: &'a State,
    named: &[&'a Task],
    near: &NodeId,
    target: &str,
) -> Result<Chosen<'a>, NoTask> {
    let none_running = match choose(state, named, near, target) {
        Err(error @ (NoTask::NotRunning { .. } | NoTask::NoneRunning(_))) => error,
        other => return other,
    };
    let started = named.iter().filter(|task| task.status.container.is_some());
    let placed = started.filter_map(|task| Some((*task, state.node(task.node.as_ref()?)?)));
    let latest = placed.max_by_key(|(task, _)| (task.created_at, Reverse(task.slot), &task.id));
    let (task, node) = latest.ok_or(none_running)?;
    if node.status.state != NodeState::Ready {
        return Err(NoTask::Away {
            task: task.name(),
            node: node.description.hostname.clone(),
            state: node.status.state,
        });
    }
    Ok(Chosen {
        task,
        node,
        candidates: 1,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::Command;
    use crate::testing::{World, node_id, service_id, spec};

    /// The chosen task, its node and the number of candidates, or the error.
    fn chosen(world: &World, near: u8) -> String {
        let tasks: Vec<&Task> = world.state.tasks_of(&service_id(1)).collect();
        match choose(&world.state, &tasks, &node_id(near), "ng") {
            Ok(chosen) => format!(
                "{} {} {}",
                chosen.task.name(),
                chosen.node.description.hostname,
                chosen.candidates
            ),
            Err(error) => error.to_string(),
        }
    }

    /// Slots 1 to 4 on the nodes 1 to 3, in any order.
    fn world() -> World {
        let mut world = World::new(3);
        world.create(1, spec("ng", 4));
        world.settle();
        world.run_all();
        world
    }

    #[test]
    fn the_nearest_task_with_the_lowest_slot_is_chosen() {
        let world = world();
        for near in 1..=3 {
            let service = service_id(1);
            let tasks = world.state.tasks_of(&service);
            let lowest = tasks
                .filter(|task| task.node == Some(node_id(near)))
                .min_by_key(|task| task.slot);
            let expected = format!("{} n{near} 4", lowest.unwrap().name());
            assert_eq!(chosen(&world, near), expected);
        }
        // A node without a task of the service.
        assert!(chosen(&world, 9).starts_with("ng.1 "));
    }

    #[test]
    fn a_task_that_is_not_healthy_yet_is_chosen_if_no_other_is() {
        let world = world();
        let mut tasks = world.members();
        tasks.sort_by_key(|task| task.slot);
        let check = |tasks: &[Task]| {
            let chosen = choose(&world.state, &Vec::from_iter(tasks), &node_id(9), "ng");
            chosen.map_or_else(|error| error.to_string(), |chosen| chosen.task.name())
        };
        tasks[0].status.state = TaskState::Starting;
        tasks[0].status.container = None;
        assert!(check(&tasks[..1]).starts_with("task ng.1 is not running (starting)"));
        tasks[0].status.container.get_or_insert_default().pid = 7;
        assert_eq!(check(&tasks[..1]), "ng.1");
        assert_eq!(check(&tasks), "ng.2");
    }

    #[test]
    fn a_task_that_stops_is_chosen_last() {
        let mut world = World::new(1);
        world.create(1, spec("ng", 2));
        world.settle();
        world.run_all();
        let mut members = world.members().into_iter();
        let first = members.find(|task| task.slot == 1).unwrap();
        world.ok(Command::SetDesired {
            id: first.id,
            desired: TaskState::Shutdown,
        });
        assert_eq!(chosen(&world, 1), "ng.2 n1 2");
    }

    #[test]
    fn a_node_that_is_away_is_avoided_and_named_if_there_is_no_other() {
        let mut world = world();
        world.node_is(1, NodeState::Unknown);
        let found = chosen(&world, 1);
        assert!(!found.contains(" n1 ") && !found.ends_with(" 4"), "{found}");
        world.node_is(2, NodeState::Unknown);
        world.node_is(3, NodeState::Unknown);
        let found = chosen(&world, 1);
        let expected = "task ng.1 cannot be reached: node n";
        assert!(found.starts_with(expected), "{found}");
        assert!(found.ends_with(" is not available (unknown)"), "{found}");
    }

    #[test]
    fn files_come_from_a_running_task_or_else_from_the_latest_container() {
        let mut world = world();
        let mut tasks = world.members();
        tasks.sort_by_key(|task| task.slot);
        let check = |world: &World, tasks: &[Task]| {
            let named = Vec::from_iter(tasks);
            let chosen = choose_for_copy(&world.state, &named, &node_id(9), "ng");
            chosen.map_or_else(|error| error.to_string(), |chosen| chosen.task.name())
        };
        world.pass(std::time::Duration::from_secs(1));
        for task in &mut tasks {
            task.status.container = Some(crate::model::ContainerStatus::default());
            task.status.state = TaskState::Complete;
        }
        tasks[1].status.state = TaskState::Running;
        tasks[2].created_at = world.now;
        assert_eq!(check(&world, &tasks), "ng.2");
        tasks[1].status.state = TaskState::Failed;
        assert_eq!(check(&world, &tasks), "ng.3");
        tasks[2].status.container = None;
        assert_eq!(check(&world, &tasks), "ng.1");
        assert!(check(&world, &tasks[2..3]).starts_with("task ng.3 is not running"));
        (1..=3).for_each(|node| world.node_is(node, NodeState::Unknown));
        assert!(check(&world, &tasks).starts_with("task ng.1 cannot be reached"));
    }

    #[test]
    fn tasks_that_do_not_run_are_refused_with_the_next_step() {
        let mut world = World::new(1);
        world.create(1, spec("ng", 2));
        let none = "no task of ng is running: see `swarmlet service ps ng`";
        assert_eq!(chosen(&world, 1), none);
        world.settle();
        assert_eq!(chosen(&world, 1), none);
        let task = world.state.tasks_of(&service_id(1)).next().unwrap();
        let refused = choose(&world.state, &[task], &node_id(1), "x").unwrap_err();
        let refused = refused.to_string();
        let expected = "task ng.1 is not running (";
        assert!(refused.starts_with(expected), "{refused}");
    }
}
