//! The series about findings and services. The daemon puts them on its page for Prometheus.
//!
//! # Invariants
//!
//! - Only the leader has series about the cluster, so a sum over all nodes counts nothing twice. A follower's state may be
//!   outdated, and would keep an alert alive. Each node adds the findings that no other node can know.
//! - The page has no authentication. Labels have only kinds and the names of objects, never a text, a path or a port.
//! - Findings with equal labels share a series, whose value is their number.

use std::collections::{BTreeMap, BTreeSet};

use crate::condition::{self, Word};
use crate::disk_space::FullDisks;
use crate::findings::{self, Finding, FindingLevel, FindingObject, WHOLE_CLUSTER};
use crate::model::{Node, NodeId, NodeProblem, Service, Timestamp};
use crate::selftest;
use crate::state::State;

/// Names and values of labels.
pub type Labels = Vec<(String, String)>;

/// What a daemon knows about its node, even without a manager.
#[derive(Debug, Clone, Default)]
pub struct DaemonFacts {
    /// `None` until the node is active.
    pub node: Option<NodeId>,
    /// The name of the node.
    pub hostname: String,
    /// A fault is listed once for each port or network that has it.
    pub faults: Vec<DaemonFault>,
    /// The problems that the agent knows: of all nodes during a session, otherwise of its own node.
    pub problems: Vec<NodeProblem>,
}

/// A finding that is never in the state.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DaemonFault {
    /// The host lacks the address of its node, so the node does not start.
    AddressMissing,
    /// The cluster no longer accepts the node.
    Expelled,
    /// No manager responds to the agent.
    NoSession,
    /// The node is a manager, and knows no leader.
    NoLeader,
    /// The balancer does not run.
    BalancerDown,
    /// The balancer cannot bind a published port.
    PortUnserved,
    /// A port or a network cannot use the kernel path, and a user can change that.
    KernelPathUnused,
}

/// What only the leader knows.
#[derive(Debug, Clone)]
pub struct LeaderFacts<'a> {
    /// The replicated state.
    pub state: &'a State,
    /// The time by the cluster's clock.
    pub now: Timestamp,
    /// Present while nothing can be written.
    pub full_disks: Option<FullDisks>,
    /// The Raft identifiers of the voters that do not answer.
    pub unreachable_voters: BTreeSet<u64>,
}

/// The values of the series of one service.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ServiceSeries {
    /// The labels of all these series.
    pub labels: Labels,
    /// Tasks that should run now.
    pub desired: u64,
    /// Tasks that run on a node that answers.
    pub running: u64,
    /// See [`ServiceRestarts::total`](crate::model::ServiceRestarts::total).
    pub restarts: u64,
    /// See [`ServiceRestarts::memory_kills`](crate::model::ServiceRestarts::memory_kills).
    pub memory_kills: u64,
}

/// The number of findings for each set of labels. Only the leader passes `leader`.
#[must_use]
pub fn findings(daemon: &DaemonFacts, leader: Option<&LeaderFacts<'_>>) -> BTreeMap<Labels, u64> {
    let mut found = leader.map(of_leader).unwrap_or_default();
    found.extend(
        daemon
            .faults
            .iter()
            .map(|fault| fault.finding(&daemon.hostname)),
    );
    let is_alone = daemon.faults.contains(&DaemonFault::NoSession);
    let is_unlisted = |known: &&NodeProblem| match leader {
        // A leader that cannot write knows more than the state.
        Some(leader) => !is_recorded(leader.state, known),
        None => is_alone && daemon.node.as_ref() == Some(&known.at.node),
    };
    let unlisted = daemon.problems.iter().filter(is_unlisted);
    found.extend(unlisted.map(|known| findings::of_problem(&known.at, &known.problem)));
    let mut series = BTreeMap::new();
    let state = leader.map(|leader| leader.state);
    for labels in found.iter().filter_map(|one| finding_labels(one, state)) {
        *series.entry(labels).or_default() += 1;
    }
    series
}

/// The series of each service, without those of `run` and `selftest`, whose names never repeat.
#[must_use]
pub fn services(leader: &LeaderFacts<'_>) -> Vec<ServiceSeries> {
    let state = leader.state;
    let is_lasting = |service: &&Service| {
        !service.removing
            && service.spec.one_off.is_none()
            && selftest::run_of(&service.spec.name).is_none()
    };
    let series = |service: &Service| {
        let tasks = state.tasks_of(&service.id);
        let condition = condition::of(service, tasks, state.nodes(), leader.now);
        let desired = match condition.word {
            Word::Scheduled | Word::Idle => 0,
            _ => condition.counts.desired(),
        };
        ServiceSeries {
            labels: labels(
                &[("service", &service.spec.name)],
                state.is_in_preview(service),
            ),
            desired: desired as u64,
            running: condition.counts.running() as u64,
            restarts: service.restarts.total,
            memory_kills: service.restarts.memory_kills,
        }
    };
    state.services().filter(is_lasting).map(series).collect()
}

/// `None` for what is no finding at the moment.
fn finding_labels(finding: &Finding, state: Option<&State>) -> Option<Labels> {
    let severity = match finding.level {
        FindingLevel::Ok => return None,
        // A crash loop is unclear whenever its task runs for a moment. Its alert must not start again each time.
        FindingLevel::Unclear if finding.posted_from.is_none() => return None,
        _ if finding.is_outage => "outage",
        FindingLevel::Problem => "problem",
        FindingLevel::Warning | FindingLevel::Unclear => "warning",
    };
    let object = finding
        .object
        .as_ref()
        .map_or(WHOLE_CLUSTER, FindingObject::name);
    let pairs = [
        ("kind", finding.kind.as_ref()),
        ("severity", severity),
        ("object", object),
    ];
    let about = state.zip(finding.object.as_ref());
    let is_preview = about.is_some_and(|(state, object)| is_of_preview(state, object));
    Some(labels(&pairs, is_preview))
}

fn is_of_preview(state: &State, object: &FindingObject) -> bool {
    match object {
        FindingObject::Service(name) => {
            let service = state.service_named(name);
            service.is_some_and(|service| state.is_in_preview(service))
        }
        FindingObject::Volume(name) => state.is_volume_of_preview(name),
        FindingObject::Image(name) => {
            let build = state
                .image_named(name)
                .and_then(|image| image.built_by.as_ref());
            build.is_some_and(|build| build.is_preview)
        }
        FindingObject::Node(_) | FindingObject::Certificate(_) => false,
    }
}

fn labels(pairs: &[(&str, &str)], is_preview: bool) -> Labels {
    let owned = |(name, value): &(&str, &str)| ((*name).to_owned(), (*value).to_owned());
    let preview = is_preview.then_some(&("preview", "true"));
    pairs.iter().chain(preview).map(owned).collect()
}

fn of_leader(leader: &LeaderFacts<'_>) -> Vec<Finding> {
    let mut found = findings::all(leader.state, leader.now);
    found.extend(leader.full_disks.as_ref().map(findings::of_full_disks));
    let is_unreachable = |node: &&Node| {
        let manager = node.manager.as_ref();
        node.is_ready()
            && manager.is_some_and(|manager| leader.unreachable_voters.contains(&manager.raft_id))
    };
    for node in leader.state.nodes().filter(is_unreachable) {
        found.push(of_node(
            FindingLevel::Problem,
            "manager-unreachable",
            &node.description.hostname,
        ));
    }
    found
}

fn is_recorded(state: &State, known: &NodeProblem) -> bool {
    let node = state.node(&known.at.node).into_iter();
    let mut recorded = node.flat_map(|node| &node.problems);
    recorded.any(|problem| problem.kind.is_same(&known.problem.kind))
}

/// It needs no text: `doctor` describes these findings itself, also for daemons of earlier versions.
fn of_node(level: FindingLevel, kind: &str, hostname: &str) -> Finding {
    let finding = level.of("", "", "").named(kind);
    finding.about(FindingObject::Node(hostname.to_owned()))
}

impl DaemonFault {
    fn finding(self, hostname: &str) -> Finding {
        use FindingLevel::{Problem, Warning};
        let (level, kind) = match self {
            Self::AddressMissing => (Problem, "address-missing"),
            Self::Expelled => (Problem, "node-removed"),
            Self::NoSession => (Problem, "no-session"),
            Self::NoLeader => (Problem, "no-leader"),
            Self::BalancerDown => (Problem, "balancer-down"),
            Self::PortUnserved => (Problem, "port-unserved"),
            Self::KernelPathUnused => (Warning, "kernel-path-unused"),
        };
        of_node(level, kind, hostname)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::command::Command;
    use crate::model::{DiskUser, NodeState, Problem, ProblemKind, TaskState};
    use crate::testing::{World, ingress, node, node_id, spec};

    fn leading(world: &World) -> LeaderFacts<'_> {
        LeaderFacts {
            state: &world.state,
            now: world.now,
            full_disks: None,
            unreachable_voters: BTreeSet::new(),
        }
    }

    fn full_disk(number: u8, path: &str) -> NodeProblem {
        let kind = ProblemKind::Disk {
            user: DiskUser::Mount,
            path: path.to_owned(),
            free_bytes: 0,
            total_bytes: 1,
        };
        NodeProblem {
            at: crate::diagnosis::place(&node(number)),
            problem: Problem {
                since: Timestamp(0),
                kind,
            },
        }
    }

    #[track_caller]
    fn check(daemon: &DaemonFacts, leader: Option<&LeaderFacts<'_>>, expected: &[&str]) {
        let line = |(labels, count): (Labels, u64)| {
            let values = Vec::from_iter(labels.into_iter().map(|(_, value)| value));
            format!("{} {count}", values.join(" "))
        };
        assert_eq!(
            Vec::from_iter(findings(daemon, leader).into_iter().map(line)),
            expected
        );
    }

    #[test]
    fn the_leader_counts_findings_without_their_paths_and_ports() {
        let (mut world, mut web) = (World::new(2), spec("web", 1));
        web.ports = vec![ingress(80, 8080)];
        world.create(1, web);
        world.settle();
        world.run_all();
        let mut daemon = DaemonFacts::default();
        check(&daemon, Some(&leading(&world)), &[]);

        world.probe(&world.members()[0].id, &[8080]);
        world.pass(Duration::from_secs(200));
        daemon.problems = ["/a", "/b", "/not-stored"]
            .map(|path| full_disk(2, path))
            .into();
        let stored = daemon.problems[..2]
            .iter()
            .map(|known| known.problem.clone());
        world.ok(Command::ReportProblems {
            id: node_id(2),
            problems: stored.collect(),
        });
        let mut leader = leading(&world);
        leader.full_disks = Some(FullDisks::of(&world.state, &[1]));
        let expected = [
            "disk-full problem cluster 1",
            "disk-full problem n2 3",
            "port-closed outage web 1",
        ];
        check(&daemon, Some(&leader), &expected);
    }

    #[test]
    fn another_node_has_its_own_problems_only_without_a_session() {
        let mut daemon = DaemonFacts {
            node: Some(node_id(2)),
            hostname: "n2".to_owned(),
            faults: vec![DaemonFault::PortUnserved; 2],
            problems: vec![full_disk(1, "/a"), full_disk(2, "/a")],
        };
        check(&daemon, None, &["port-unserved problem n2 2"]);
        daemon.faults = vec![DaemonFault::NoSession];
        check(
            &daemon,
            None,
            &["disk-full problem n2 1", "no-session problem n2 1"],
        );
    }

    #[test]
    fn a_crash_loop_keeps_its_series_while_a_task_runs_for_a_moment() {
        let mut world = World::new(1);
        world.create(1, spec("web", 1));
        world.settle();
        for _ in 0..2 {
            world.report(&world.members()[0].id, TaskState::Failed);
            world.settle();
            world.pass(Duration::from_secs(40));
            world.settle();
        }
        let daemon = DaemonFacts::default();
        check(
            &daemon,
            Some(&leading(&world)),
            &["crash-loop outage web 1"],
        );
        world.run_all();
        world.pass(Duration::from_secs(50));
        check(
            &daemon,
            Some(&leading(&world)),
            &["crash-loop warning web 1"],
        );
        world.pass(Duration::from_secs(10));
        check(&daemon, Some(&leading(&world)), &[]);
    }

    #[test]
    fn a_service_without_a_running_task_has_zeros() {
        let mut world = World::new(1);
        world.create(1, spec("web", 2));
        world.create(2, spec("paused", 0));
        world.settle();
        world.run_all();
        let replicas = |world: &World| {
            let all = services(&leading(world)).into_iter();
            BTreeSet::from_iter(
                all.map(|one| format!("{} {}/{}", one.labels[0].1, one.running, one.desired)),
            )
        };
        assert_eq!(Vec::from_iter(replicas(&world)), ["paused 0/0", "web 2/2"]);
        world.node_is(1, NodeState::Down);
        assert_eq!(Vec::from_iter(replicas(&world)), ["paused 0/0", "web 0/2"]);
    }
}
