//! Decides whether a host may go down, and whether it is back.

use std::fmt;

use super::{ClusterView, Turn, hostname, is_single_node, replicas};
use crate::model::{DeploymentState, Node, NoticeKind, Role, Service, Task};
use crate::primary::{DrainProgress, drain_progress};
use crate::rules::work::is_work;
use crate::scheduler::engine_answers;
use crate::state::State;

/// What a host's turn waits for. The text continues "waiting for".
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Obstacle {
    /// The node with this host name is not ready, or its engine is not.
    Node(String),
    /// The manager with this host name does not vote.
    Manager(String),
    /// The cloud's notice for this host decides its availability.
    Notice(String),
    /// A deployment, an update, a job or an operation on a volume, in words.
    Activity(String),
    /// A replica is not healthy.
    Replica {
        /// The name of its service.
        service: String,
        /// The name of its task, if that is known.
        task: Option<String>,
    },
    /// This service has no primary.
    Primary(String),
    /// This service has several members on the host, and a drain stops only one.
    SharedHost(String),
    /// This service still has a task on the host that the drain moves or stops.
    Drain(String),
    /// The primary of this service had to start again on the drained host.
    NoTakeover(String),
    /// External balancers may not have noticed the last change of the health page.
    Balancers,
    /// The command of an interrupted run has not ended.
    Command,
    /// The host still has its old boot ID.
    Boot,
    /// The replicas have only just become healthy.
    Settling,
}

impl Obstacle {
    /// What to do if the obstacle lasts; `None` if only time must pass.
    #[must_use]
    pub fn advice(&self) -> Option<String> {
        Some(match self {
            Self::Node(_) | Self::Manager(_) => {
                "start or remove that node; for the cause, run `swarmlet doctor`".to_owned()
            }
            Self::Notice(_) => "list only the other hosts".to_owned(),
            Self::Activity(_) | Self::Command => "let it finish, or stop it".to_owned(),
            Self::Replica { service, .. } | Self::Primary(service) | Self::Drain(service) => {
                format!("repair the service; for the cause, run `swarmlet service ps {service}`")
            }
            Self::SharedHost(_) => {
                "give each member another host with `swarmlet volume move VOLUME NODE`".to_owned()
            }
            Self::NoTakeover(service) => format!(
                "switch the database over; for the cause, run `swarmlet service logs {service}`"
            ),
            Self::Boot => "look at the host's console".to_owned(),
            Self::Balancers | Self::Settling => return None,
        })
    }
}

impl fmt::Display for Obstacle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Node(host) => write!(f, "node {host} and its container engine to be ready"),
            Self::Manager(host) => write!(f, "manager {host} to be reachable"),
            Self::Notice(host) => write!(f, "the cloud's notice for {host} to end"),
            Self::Activity(what) => write!(f, "{what} to end"),
            Self::Replica {
                task: Some(task), ..
            } => write!(f, "replica {task} to be healthy"),
            Self::Replica { service, .. } => write!(f, "the replicas of {service} to be healthy"),
            Self::Primary(service) => write!(f, "{service} to have a primary"),
            Self::SharedHost(service) => {
                write!(f, "the members of {service} to be on different hosts")
            }
            Self::Drain(service) => write!(f, "the tasks of {service} to leave the host"),
            Self::NoTakeover(service) => {
                write!(f, "another member of {service} to take over as the primary")
            }
            Self::Balancers => f.write_str("external load balancers to notice (--balancer-delay)"),
            Self::Command => {
                f.write_str("a package manager, or the --run command of an earlier reboot, to end")
            }
            Self::Boot => f.write_str("the host to boot"),
            Self::Settling => f.write_str("the replicas to stay healthy"),
        }
    }
}

/// What keeps a node's turn from beginning.
#[must_use]
pub fn before_drain(view: &ClusterView, node: &Node) -> Option<Obstacle> {
    let state = &view.state;
    of_node(view, node)
        .or_else(|| {
            node.lifecycle
                .availability_before
                .map(|_| Obstacle::Notice(hostname(node)))
        })
        .or_else(|| other_manager(view, node))
        .or_else(|| operation(state))
        .or_else(|| change(state, node))
        .or_else(|| second_replica(state, node))
}

/// What keeps a drained host from running the user's command, and from rebooting. Its engine may be down, because the
/// command may be meant to repair it.
pub(super) fn before_shutdown(view: &ClusterView, node: &Node, turn: &Turn) -> Option<Obstacle> {
    let state = &view.state;
    let missing = || {
        expected(state, turn).find_map(|(service, count)| {
            let all = replicas::of(state, service);
            let (down, others): (Vec<_>, Vec<_>) = all
                .iter()
                .partition(|replica| replica.is_down_outside(node));
            let first = down.first().filter(|_| others.len() < count)?;
            Some(unhealthy(service, Some(&first.name)))
        })
    };
    let is_terminating = node.noticed() == Some(NoticeKind::Termination);
    is_terminating
        .then(|| Obstacle::Notice(hostname(node)))
        .or_else(|| other_manager(view, node))
        .or_else(|| operation(state))
        .or_else(|| unfinished_drain(state, node))
        .or_else(|| second_replica(state, node))
        .or_else(missing)
}

/// What keeps a node's turn from ending.
pub(super) fn after_boot(view: &ClusterView, node: &Node, turn: &Turn) -> Option<Obstacle> {
    let state = &view.state;
    let is_back = |task: &Task| {
        let must_listen = task.is_live() && turn.listening.contains(&task.service_name);
        !turn.processes.contains(&replicas::fingerprint(task))
            && (!must_listen || replicas::listens(task))
    };
    of_node(view, node).or_else(|| {
        expected(state, turn).find_map(|(service, count)| {
            let all = replicas::of(state, service);
            let (back, down): (Vec<_>, Vec<_>) = all
                .iter()
                .partition(|replica| replica.healthy.is_some_and(is_back));
            if back.len() < count {
                return Some(unhealthy(
                    service,
                    down.first().map(|replica| &replica.name),
                ));
            }
            replicas::lacks_primary(state, service)
                .then(|| Obstacle::Primary(service.spec.name.clone()))
        })
    })
}

pub(super) fn of_node(view: &ClusterView, node: &Node) -> Option<Obstacle> {
    if !node.is_ready() || !engine_answers(node) {
        return Some(Obstacle::Node(hostname(node)));
    }
    absent_manager(view, node)
}

fn is_manager(node: &Node) -> bool {
    node.spec.role == Role::Manager || node.manager.is_some()
}

fn absent_manager(view: &ClusterView, node: &Node) -> Option<Obstacle> {
    let is_present = node.is_ready() && view.voters.contains(&node.id);
    (is_manager(node) && !is_present).then(|| Obstacle::Manager(hostname(node)))
}

fn other_manager(view: &ClusterView, node: &Node) -> Option<Obstacle> {
    let mut others = view
        .state
        .nodes()
        .filter(|other| is_manager(node) && other.id != node.id);
    others.find_map(|other| absent_manager(view, other))
}

fn operation(state: &State) -> Option<Obstacle> {
    // Dumps and live backups are no operations. A set that has failed may stay open for ever.
    if let Some(schedule) = state.backup_schedule()
        && schedule.open > schedule.last_failure.as_ref().map(|failure| failure.at)
    {
        return Some(Obstacle::Activity("the scheduled backup".to_owned()));
    }
    let operation = state.operations().find(|operation| operation.is_active())?;
    Some(Obstacle::Activity(format!(
        "the {} of {}",
        operation.kind,
        operation.subject()
    )))
}

fn change(state: &State, node: &Node) -> Option<Obstacle> {
    let deployments = state
        .deployments()
        .filter(|deployment| deployment.state == DeploymentState::Running);
    let updates = state.services().filter(|service| service.is_updating());
    let jobs = state
        .tasks_on(&node.id)
        .filter(|task| task.has_started() && is_work(state, task));
    deployments
        .map(|deployment| format!("the deployment of stack {}", deployment.stack))
        .chain(updates.map(|service| format!("the update of {}", service.spec.name)))
        .chain(jobs.map(|task| format!("job {}", task.service_name)))
        .map(Obstacle::Activity)
        .next()
}

/// A service that would lose a replica with this node, and already lacks one on another node.
fn second_replica(state: &State, node: &Node) -> Option<Obstacle> {
    if is_single_node(state) {
        return None;
    }
    let immovable = replicas::immovable(state, node);
    replicas::services(state).find_map(|service| {
        let name = || service.spec.name.clone();
        let lost = immovable
            .iter()
            .filter(|task| task.service == service.id)
            .count();
        let has_member = service.spec.has_standbys()
            && state
                .tasks_on(&node.id)
                .any(|task| task.service == service.id && task.has_started());
        if lost == 0 && !has_member {
            return None;
        }
        // A drain stops a member only while all others are healthy, including those that have no node.
        let is_missing = |replica: &replicas::Replica<'_>| {
            replica.is_down_outside(node) || (has_member && replica.node.is_none())
        };
        match replicas::of(state, service).into_iter().find(is_missing) {
            Some(replica) => Some(unhealthy(service, Some(&replica.name))),
            None if has_member && lost > 1 => Some(Obstacle::SharedHost(name())),
            None => replicas::lacks_primary(state, service).then(|| Obstacle::Primary(name())),
        }
    })
}

fn unfinished_drain(state: &State, node: &Node) -> Option<Obstacle> {
    if is_single_node(state) {
        return None;
    }
    for service in replicas::services(state).filter(|service| service.spec.has_standbys()) {
        let tasks: Vec<Task> = state.tasks_of(&service.id).cloned().collect();
        let name = service.spec.name.clone();
        match drain_progress(service, &tasks, &node.id) {
            DrainProgress::Complete => {}
            DrainProgress::NoTakeover => return Some(Obstacle::NoTakeover(name)),
            DrainProgress::Waiting | DrainProgress::Stopping => return Some(Obstacle::Drain(name)),
        }
    }
    let immovable = replicas::immovable(state, node);
    let is_leaving = |task: &&Task| {
        let moves =
            replicas::serves(state, task) && immovable.iter().all(|other| other.id != task.id);
        task.is_live() && (moves || !task.is_member() || task.home.is_some())
    };
    let task = state.tasks_on(&node.id).find(is_leaving)?;
    Some(Obstacle::Drain(task.service_name.clone()))
}

/// How many healthy replicas each service must have. A user may have scaled or removed it since the drain.
fn expected<'a>(state: &'a State, turn: &'a Turn) -> impl Iterator<Item = (&'a Service, usize)> {
    replicas::services(state).filter_map(|service| {
        let before = *turn.healthy.get(&service.spec.name)?;
        Some((service, before.min(replicas::wanted(state, service))))
    })
}

fn unhealthy(service: &Service, task: Option<&String>) -> Obstacle {
    Obstacle::Replica {
        service: service.spec.name.clone(),
        task: task.cloned(),
    }
}
