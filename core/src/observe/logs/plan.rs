//! Decides which logs to read, and why some are missing.

use std::collections::BTreeSet;
use std::fmt;

use super::kept::Selection;
use crate::model::{Node, NodeId, NodeState, Service, ServiceId, Task, TaskId};
use crate::state::State;

/// The logs that a user asks for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Target {
    /// The main container of every task of a service, including ended tasks that are kept as history, and its steps.
    Service(ServiceId),
    /// The sidecar with this name in the same tasks.
    Sidecar(ServiceId, String),
    /// Every task of these services. Services that are created later are included.
    Labelled(Labelled),
    /// All containers of one task.
    Task(TaskId),
    /// The tasks of a slot, such as `web.1`, or a removed service or task whose logs nodes have [kept](super::kept).
    Named(String),
    /// The latest HTTP requests of every balancer.
    Requests,
}

/// The services with a label, such as those of a stack.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Labelled {
    /// Key of the label.
    pub key: String,
    /// Value of the label.
    pub value: String,
    /// Only services and sidecars with these names; empty for all.
    pub names: BTreeSet<String>,
}

impl Labelled {
    fn includes(&self, service: &Service) -> bool {
        let spec = &service.spec;
        // Steps come with their service, and `swarmlet run` has no log.
        spec.one_off.is_none()
            && spec.labels.get(&self.key) == Some(&self.value)
            && (self.wants(&spec.name) || spec.task.sidecars().any(|one| self.wants(&one.name)))
    }

    fn wants(&self, name: &str) -> bool {
        self.names.is_empty() || self.names.contains(name)
    }
}

impl Target {
    /// The highest number of replicas of the services.
    #[must_use]
    pub fn replicas(&self, state: &State) -> u32 {
        let replicas = |service: &Service| service.spec.mode.replicas();
        match self {
            Self::Service(id) | Self::Sidecar(id, _) => {
                state.service(id).and_then(replicas).unwrap_or(0)
            }
            Self::Labelled(labelled) => {
                let services = state.services().filter(|one| labelled.includes(one));
                services.filter_map(replicas).max().unwrap_or(0)
            }
            Self::Task(_) | Self::Named(_) | Self::Requests => 0,
        }
    }

    /// The logs of removed tasks that belong to it.
    #[must_use]
    pub fn kept(&self, state: &State) -> Option<Selection> {
        let mut selection = Selection::default();
        let mut add = |name: &str, service: &Service| {
            selection
                .services
                .insert(name.to_owned(), service.created_at);
        };
        match self {
            Self::Service(id) => state.service(id).map(|it| add(&it.spec.name, it))?,
            Self::Sidecar(id, name) => add(name, state.service(id)?),
            Self::Labelled(labelled) => {
                for service in state.services().filter(|one| labelled.includes(one)) {
                    let names = service
                        .spec
                        .container_names()
                        .filter(|name| labelled.wants(name));
                    names.for_each(|name| add(name, service));
                }
            }
            Self::Named(text) => selection.removed.clone_from(text),
            Self::Task(_) | Self::Requests => return None,
        }
        Some(selection)
    }
}

/// A task whose log is available.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Readable {
    /// The task.
    pub task: TaskId,
    /// For the log of a sidecar, its name and the identifier of its [part](Task::parts).
    pub sidecar: Option<(String, TaskId)>,
    /// The node of its container.
    pub node: NodeId,
    /// The container's identifier.
    pub container: String,
    /// Process id of the container, zero if it does not run. A restarted container has another process id.
    pub pid: u32,
}

impl Readable {
    /// The identifier under which the node knows the container.
    #[must_use]
    pub fn part(&self) -> &TaskId {
        self.sidecar.as_ref().map_or(&self.task, |(_, id)| id)
    }
}

/// Why a part of the logs is missing.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Missing {
    /// A node is unavailable, and so are the logs of its containers.
    Node {
        /// Its host name, or its identifier if the node was removed.
        name: String,
        /// The reason.
        reason: String,
    },
    /// A task has not been placed on a node yet.
    Task {
        /// `service.slot.id`.
        name: String,
        /// Why it could not be placed; `None` if the scheduler has not tried yet.
        reason: Option<String>,
    },
}

impl fmt::Display for Missing {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Node { name, reason } => write!(f, "node {name} is not available ({reason})"),
            Self::Task { name, reason } => {
                write!(f, "task {name} has not been scheduled")?;
                match reason {
                    Some(reason) => write!(f, " ({reason})"),
                    None => Ok(()),
                }
            }
        }
    }
}

/// The logs to read.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Plan {
    /// Logs on nodes that are available.
    pub readable: Vec<Readable>,
    /// Missing parts, without duplicates.
    pub missing: BTreeSet<Missing>,
    /// Whether no more lines can follow: the services were removed, or the task has ended.
    pub over: bool,
}

/// Decides which logs to read for a request.
#[must_use]
pub fn plan(state: &State, target: &Target) -> Plan {
    let mut plan = Plan::default();
    match target {
        Target::Service(id) => {
            plan.over = state.service(id).is_none();
            for task in state.tasks_of(id) {
                add(&mut plan, state, task, |name| name == task.service_name);
            }
            add_steps(&mut plan, state, id);
        }
        Target::Sidecar(id, sidecar) => {
            plan.over = state.service(id).is_none();
            for task in state.tasks_of(id) {
                add(&mut plan, state, task, |name| name == sidecar.as_str());
            }
        }
        Target::Labelled(labelled) => {
            plan.over = true;
            for service in state.services().filter(|one| labelled.includes(one)) {
                plan.over = false;
                for task in state.tasks_of(&service.id) {
                    add(&mut plan, state, task, |name| labelled.wants(name));
                }
                if labelled.wants(&service.spec.name) {
                    add_steps(&mut plan, state, &service.id);
                }
            }
        }
        Target::Task(id) => match state.task(id) {
            Some(task) => {
                plan.over = task.status.state.is_terminal();
                add(&mut plan, state, task, |_| true);
            }
            None => plan.over = true,
        },
        Target::Named(text) => {
            plan.over = true;
            for task in state.tasks() {
                let is_wanted = |name: &str| task.name_of(name) == *text;
                if is_wanted(&task.service_name)
                    || task.spec.sidecars().any(|it| is_wanted(&it.name))
                {
                    plan.over = false;
                    add(&mut plan, state, task, is_wanted);
                }
            }
        }
        Target::Requests => state.nodes().for_each(|node| add_balancer(&mut plan, node)),
    }
    plan
}

/// The requests of a balancer are read like the log of a task that has the identifier of the node.
fn add_balancer(plan: &mut Plan, node: &Node) {
    let reason = match TaskId::parse(node.id.as_str()) {
        _ if !node.is_ready() => node.status.state.to_string(),
        Ok(task) if node.description.schema >= crate::schema::OBSERVATION => {
            return plan.readable.push(Readable {
                task,
                sidecar: None,
                node: node.id.clone(),
                container: String::new(),
                pid: 0,
            });
        }
        _ => "its version of swarmlet does not record requests: upgrade it".to_owned(),
    };
    plan.missing.insert(Missing::Node {
        name: node_name(node),
        reason,
    });
}

/// Adds the `pre_start` steps of a service. Messages about a failed deployment point to the service's log.
fn add_steps(plan: &mut Plan, state: &State, service: &ServiceId) {
    let steps = state.services().filter(|job| job.spec.is_step_of(service));
    for task in steps.flat_map(|job| state.tasks_of(&job.id)) {
        add(plan, state, task, |_| true);
    }
}

/// Adds the containers of a task whose names are wanted. The main one has the name of the service.
fn add(plan: &mut Plan, state: &State, task: &Task, is_wanted: impl Fn(&str) -> bool) {
    let Some(node) = &task.node else {
        // A task that will never be placed has no log either. In a crash loop, one always waits for its restart.
        let is_pausing = task.restart.failures > 0 && task.status.error.is_none();
        if task.is_live() && !is_pausing {
            plan.missing.insert(Missing::Task {
                name: task.container_name(),
                reason: task.status.error.clone(),
            });
        }
        return;
    };
    // A task without a container has never written anything: it is still starting, or was rejected.
    let Some(container) = &task.status.container else {
        return;
    };
    match state.node(node) {
        Some(found) if found.status.state == NodeState::Ready => {
            let mut push = |sidecar, container: &str, pid| {
                plan.readable.push(Readable {
                    task: task.id.clone(),
                    sidecar,
                    node: node.clone(),
                    container: container.to_owned(),
                    pid,
                });
            };
            if is_wanted(&task.service_name) {
                push(None, &container.id, container.pid);
            }
            for (part, status) in task.started_sidecars() {
                if is_wanted(&status.name) {
                    push(Some((status.name.clone(), part)), &status.id, status.pid);
                }
            }
        }
        Some(found) => {
            plan.missing.insert(Missing::Node {
                name: node_name(found),
                reason: found.status.state.to_string(),
            });
        }
        None => {
            plan.missing.insert(Missing::Node {
                name: node.to_string(),
                reason: "it was removed from the swarm".to_owned(),
            });
        }
    }
}

fn node_name(node: &Node) -> String {
    if node.description.hostname.is_empty() {
        node.id.to_string()
    } else {
        node.description.hostname.clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::Command;
    use crate::model::{ContainerStatus, TaskState, TaskStatus};
    use crate::testing::{World, observed, service_id, spec};

    /// Missing parts and available logs, as text.
    fn lines(world: &World, target: &Target) -> Vec<String> {
        let plan = plan(&world.state, target);
        let mut lines: Vec<String> = plan.missing.iter().map(ToString::to_string).collect();
        for readable in plan.readable {
            let task = world.state.task(&readable.task).unwrap();
            let node = world.state.node(&readable.node).unwrap();
            lines.push(format!("{} {}", task.name(), node.description.hostname));
        }
        if plan.over {
            lines.push("over".to_owned());
        }
        lines.sort();
        lines
    }

    /// Moves all placed tasks to a state, with a container.
    fn come_to(world: &mut World, state: TaskState) {
        let placed: Vec<Task> = world
            .state
            .tasks()
            .filter(|task| task.node.is_some() && task.is_live())
            .cloned()
            .collect();
        for task in placed {
            let status = TaskStatus {
                container: Some(ContainerStatus {
                    id: format!("c{}", task.id),
                    pid: 7,
                    ..ContainerStatus::default()
                }),
                ..observed(&task, state)
            };
            world.ok(Command::ReportTask {
                id: task.id.clone(),
                by: task.node.clone(),
                status: Box::new(status),
            });
        }
    }

    fn world() -> (World, Target) {
        let mut world = World::new(2);
        world.create(1, spec("ng", 2));
        (world, Target::Service(service_id(1)))
    }

    #[test]
    fn a_service_has_the_logs_of_its_steps() {
        let mut service = spec("ng", 0);
        let (key, value) = (crate::model::NAMESPACE_LABEL.to_owned(), "a".to_owned());
        service.labels.insert(key.clone(), value.clone());
        service.pre_start = vec![crate::model::OneOffCommand {
            args: vec!["migrate".to_owned()],
            ..Default::default()
        }];
        let mut world = World::new(1);
        world.create(1, service);
        world.settle();
        come_to(&mut world, TaskState::Running);
        let stack = |names: &[&str]| {
            Target::Labelled(Labelled {
                key: key.clone(),
                value: value.clone(),
                names: names.iter().map(|&name| name.to_owned()).collect(),
            })
        };
        for target in [Target::Service(service_id(1)), stack(&[]), stack(&["ng"])] {
            assert_eq!(lines(&world, &target), ["ng-pre-start-1.1 n1"]);
        }
    }

    #[test]
    fn what_runs_nowhere_is_missing_and_what_is_on_its_way_is_not() {
        let (mut world, target) = world();
        assert!(lines(&world, &target).is_empty());
        for command in crate::orchestrator::reconcile(&world.state, world.now, 7) {
            world.ok(command);
        }
        let missing = lines(&world, &target);
        assert_eq!(missing.len(), 2, "{missing:?}");
        assert!(missing[0].starts_with("task ng.1."), "{missing:?}");
        assert!(
            missing[0].ends_with(" has not been scheduled"),
            "{missing:?}"
        );
        world.settle();
        assert!(lines(&world, &target).is_empty(), "nothing was started yet");
        come_to(&mut world, TaskState::Running);
        assert_eq!(lines(&world, &target).len(), 2);
    }

    #[test]
    fn the_pause_before_a_restart_leaves_no_gap() {
        let (mut world, target) = world();
        world.settle();
        come_to(&mut world, TaskState::Running);
        world.report(&world.members()[0].id, TaskState::Failed);
        for command in crate::orchestrator::reconcile(&world.state, world.now, 7) {
            world.ok(command);
        }
        assert!(world.members().iter().any(|task| task.node.is_none()));
        assert_eq!(plan(&world.state, &target).missing, BTreeSet::new());
    }

    #[test]
    fn a_node_that_is_away_is_named_once() {
        let (mut world, target) = world();
        world.scale(1, 4);
        world.settle();
        come_to(&mut world, TaskState::Running);
        world.node_is(2, NodeState::Unknown);
        let found = lines(&world, &target);
        assert_eq!(found.len(), 3, "{found:?}");
        assert_eq!(found[2], "node n2 is not available (unknown)");
        assert!(found[0].ends_with(" n1") && found[1].ends_with(" n1"));
    }

    #[test]
    fn history_belongs_to_a_service_and_an_end_to_a_task() {
        let (mut world, target) = world();
        world.settle();
        come_to(&mut world, TaskState::Running);
        let task = world.state.tasks().next().unwrap().id.clone();
        let one = Target::Task(task);
        assert_eq!(lines(&world, &one).len(), 1);
        come_to(&mut world, TaskState::Failed);
        world.settle();
        assert_eq!(lines(&world, &one).len(), 2, "its log, and that it is over");
        let found = lines(&world, &target);
        let with_log = found.iter().filter(|line| line.contains(" n")).count();
        assert_eq!(with_log, 2, "the failed ones are read as well: {found:?}");
        let nobody = Target::Service(service_id(9));
        assert_eq!(lines(&world, &nobody), ["over"]);
    }

    #[test]
    fn a_label_selects_services_also_later_ones() {
        let mut world = World::new(1);
        let create = |world: &mut World, number, name, replicas, stack: &str| {
            let mut spec = spec(name, replicas);
            spec.labels.insert("stack".to_owned(), stack.to_owned());
            world.create(number, spec);
            world.settle();
            come_to(world, TaskState::Running);
        };
        let target = |names: &[&str]| {
            Target::Labelled(Labelled {
                key: "stack".to_owned(),
                value: "shop".to_owned(),
                names: names.iter().map(|name| (*name).to_owned()).collect(),
            })
        };
        assert_eq!(lines(&world, &target(&[])), ["over"]);
        create(&mut world, 1, "web", 2, "shop");
        create(&mut world, 2, "other", 1, "blog");
        let web = ["web.1 n1", "web.2 n1"];
        assert_eq!(lines(&world, &target(&[])), web);
        create(&mut world, 3, "db", 1, "shop");
        assert_eq!(
            lines(&world, &target(&[])),
            ["db.1 n1", "web.1 n1", "web.2 n1"]
        );
        assert_eq!(lines(&world, &target(&["web"])), web);
        assert_eq!(target(&[]).replicas(&world.state), 2);
        assert_eq!(target(&["db"]).replicas(&world.state), 1);
    }
}
