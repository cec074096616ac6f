use std::sync::Arc;

use super::*;
use crate::apply::apply;
use crate::command::Command;
use crate::decision::{self, Decision};
use crate::leader;
use crate::model::{
    Availability, ContainerStatus, Content, FileId, FileKind, FileSpec, Leader, ManagerInfo,
    NetworkId, NetworkSpec, NodeState, PortProblem, Problem, ProblemKind, Protocol, Role,
    ServiceMode, ServiceSpec, TaskId, TaskState, TaskStatus, UpdateState,
};
use crate::state::State;
use crate::testing::{World, node_id, observed, service_id, spec, volume};
use crate::{orchestrator, scheduler};

/// Applies decisions as one log entry, and returns its events without identifiers and times.
fn events(world: &mut World, decisions: Vec<impl Into<Decision>>) -> Vec<String> {
    let mut observer = Observer::new(Arc::new(world.state.clone()));
    let decisions = decisions.into_iter().map(Into::into);
    let proposal = decision::proposal(world.now, decisions);
    let index = Version(world.state.version().0 + 1);
    let outcomes = apply(&mut world.state, index, &proposal);
    let events = observer.events(&world.state, &proposal, &outcomes);
    let all_agree = |event: &Event| event.index == index && event.at == world.state.time();
    assert!(events.iter().all(all_agree), "{events:?}");
    events
        .iter()
        .map(|event| shown(&world.state, event))
        .collect()
}

fn shown(state: &State, event: &Event) -> String {
    let details = event.details.iter();
    let details: Vec<String> = details
        .map(|(key, value)| format!("{key}={value}"))
        .collect();
    let mut text = format!(
        "{} {} {} ({})",
        event.kind,
        event.action,
        event.name,
        details.join(", ")
    );
    if !event.reason.is_empty() {
        text += &format!(": {}", event.reason);
    }
    for task in state.tasks() {
        text = text.replace(task.id.as_str(), "T");
    }
    text
}

/// The next decisions of orchestrator and scheduler.
fn decided(world: &mut World) -> Vec<String> {
    let mut decisions = orchestrator::reconcile(&world.state, world.now, 7);
    decisions.extend(scheduler::schedule(&world.state, world.now, 7));
    events(world, decisions)
}

fn running(nodes: u8, replicas: u32) -> World {
    let mut world = World::new(nodes);
    world.create(1, spec("ng", replicas));
    world.settle();
    world.run_all();
    world
}

fn report(world: &World, state: TaskState, edit: impl FnOnce(&mut TaskStatus)) -> Command {
    let task = world.members().remove(0);
    let mut status = observed(&task, state);
    edit(&mut status);
    Command::ReportTask {
        id: task.id.clone(),
        by: task.node,
        status: Box::new(status),
    }
}

#[test]
fn a_service_from_its_creation_to_its_removal() {
    let mut world = World::new(1);
    let create = Command::CreateService {
        id: service_id(1),
        spec: Box::new(spec("ng", 1)),
    };
    assert_eq!(
        events(&mut world, vec![create]),
        ["service create ng (image=whoami, replicas=1)"]
    );
    assert_eq!(
        decided(&mut world),
        ["task create ng.1 (service=ng, image=whoami): the service has fewer tasks than desired"]
    );
    assert_eq!(
        decided(&mut world),
        [
            "task assign ng.1 (service=ng, node=n1): the scheduler chose this node out of 1 that can run the task; \
             tasks of the service already on this node: 0"
        ]
    );
    let preparing = report(&world, TaskState::Preparing, |_| {});
    assert_eq!(events(&mut world, vec![preparing]), [""; 0]);
    let runs = report(&world, TaskState::Running, |_| {});
    assert_eq!(
        events(&mut world, vec![runs]),
        ["task start ng.1 (service=ng, node=n1)"]
    );
    let remove = Command::RemoveService { id: service_id(1) };
    assert_eq!(events(&mut world, vec![remove]), ["service remove ng ()"]);
    assert_eq!(
        decided(&mut world),
        ["task stop ng.1 (service=ng, node=n1): the service was removed"]
    );
    let id = world.state.tasks().next().unwrap().id.clone();
    let mut status = observed(world.state.task(&id).unwrap(), TaskState::Shutdown);
    status.message = "shutdown".to_owned();
    let ended = Command::ReportTask {
        id,
        by: Some(node_id(1)),
        status: Box::new(status),
    };
    assert_eq!(
        events(&mut world, vec![ended]),
        ["task die ng.1 (service=ng, node=n1, state=shutdown)"]
    );
    // The records of the task and the service are deleted: the user has been told already.
    assert_eq!(decided(&mut world), [""; 0]);
    assert_eq!(decided(&mut world), [""; 0]);
}

#[test]
fn a_failed_task_tells_its_error_and_its_successor_tells_why() {
    let mut world = running(1, 1);
    let failed = report(&world, TaskState::Failed, |status| {
        status.error = Some("exit status 3".to_owned());
        status.container = Some(ContainerStatus {
            exit_code: Some(3),
            ..ContainerStatus::default()
        });
    });
    assert_eq!(
        events(&mut world, vec![failed]),
        ["task die ng.1 (service=ng, node=n1, state=failed, exitCode=3): exit status 3"]
    );
    let cause = "task T of its slot ended (failed: exit status 3); consecutive failures: 1";
    assert_eq!(
        decided(&mut world),
        [format!(
            "task create ng.1 (service=ng, image=whoami): {cause}"
        )]
    );
}

#[test]
fn checks_that_fail_and_pass_again() {
    let mut world = running(1, 1);
    let checked = |world: &World, ejected, error: Option<&str>| {
        report(world, TaskState::Running, |status| {
            status.error = error.map(str::to_owned);
            status.container = Some(ContainerStatus {
                ejected,
                ..ContainerStatus::default()
            });
        })
    };
    let fails = checked(&world, true, Some("connection refused"));
    assert_eq!(
        events(&mut world, vec![fails]),
        ["task health_status: unhealthy ng.1 (service=ng, node=n1): connection refused"]
    );
    let passes = checked(&world, false, None);
    assert_eq!(
        events(&mut world, vec![passes]),
        ["task health_status: healthy ng.1 (service=ng, node=n1)"]
    );
}

#[test]
fn a_lost_node_and_what_follows() {
    let mut world = running(2, 2);
    let lost = |state, message: &str| Command::ReportNode {
        id: node_id(2),
        state,
        message: message.to_owned(),
    };
    assert_eq!(
        events(
            &mut world,
            vec![lost(NodeState::Down, "no heartbeat for 7 s")]
        ),
        ["node update n2 (state.old=ready, state.new=down): no heartbeat for 7 s"]
    );
    let found = decided(&mut world);
    assert_eq!(found.len(), 1, "{found:?}");
    assert!(
        found[0].ends_with("(service=ng, image=whoami): replaces task T: its node n2 is down"),
        "{found:?}"
    );
    let remove = Command::RemoveNode { id: node_id(2) };
    let found = events(&mut world, vec![remove]);
    assert_eq!(found[0], "node remove n2 ()");
    // The node's name is known, although the entry has removed the node.
    assert!(
        found[1].ends_with("node=n2, state=orphaned): its node was removed from the cluster"),
        "{found:?}"
    );
}

#[test]
fn a_task_that_finds_no_node_tells_each_reason_once() {
    let mut world = World::new(1);
    world.availability(1, Availability::Pause);
    world.create(1, spec("ng", 1));
    assert_eq!(decided(&mut world).len(), 1);
    let reason = "no suitable node (1 node not available for new tasks)";
    assert_eq!(
        decided(&mut world),
        [format!("task wait ng.1 (service=ng): {reason}")]
    );
    assert_eq!(decided(&mut world), [""; 0]);
    world.scale(1, 0);
    assert_eq!(
        decided(&mut world),
        ["task die ng.1 (service=ng, state=shutdown): withdrawn before it was placed"]
    );
}

#[test]
fn an_update_shows_old_and_new_values() {
    let mut world = running(1, 1);
    let update = |world: &World, edit: &dyn Fn(&mut ServiceSpec)| {
        let service = world.state.service(&service_id(1)).unwrap();
        let mut spec = service.spec.clone();
        edit(&mut spec);
        Command::UpdateService {
            id: service_id(1),
            expected: service.version,
            spec: Box::new(spec),
        }
    };
    let digest = "a".repeat(64);
    let image = format!("whoami:2@sha256:{digest}");
    let command = update(&world, &|spec| {
        spec.task.containers[0].image.clone_from(&image);
    });
    assert_eq!(
        events(&mut world, vec![command]),
        [
            "service update ng (image.old=whoami, image.new=whoami:2, updatestate.new=updating): update in progress"
        ]
    );
    let service = world.state.service(&service_id(1)).unwrap();
    let end = Command::SetUpdateStatus {
        id: service_id(1),
        expected: service.version,
        state: UpdateState::Paused,
        message: "update paused due to failure".to_owned(),
    };
    assert_eq!(
        events(&mut world, vec![end]),
        [
            "service update ng (updatestate.old=updating, updatestate.new=paused): update paused due to failure"
        ]
    );
    let command = update(&world, &|spec| {
        spec.mode = ServiceMode::Replicated { replicas: 4 };
    });
    assert_eq!(
        events(&mut world, vec![command]),
        ["service update ng (replicas.old=1, replicas.new=4)"]
    );
    let command = update(&world, &|spec| {
        spec.labels.insert("a".to_owned(), "b".to_owned());
    });
    let found = events(&mut world, vec![command]);
    assert!(found[0].starts_with("service update ng ("), "{found:?}");
}

#[test]
fn a_leader_records_itself_once() {
    let mut world = World::new(2);
    assert_eq!(
        leader::record(&world.state, 9, 3),
        None,
        "it is not known yet"
    );
    for (number, raft_id) in [(1, 8), (2, 9)] {
        let mut node = world.state.node(&node_id(number)).unwrap().spec.clone();
        node.role = Role::Manager;
        let expected = world.state.node(&node_id(number)).unwrap().version;
        world.ok(Command::UpdateNode {
            id: node_id(number),
            expected,
            spec: node,
        });
        world.ok(Command::SetManager {
            id: node_id(number),
            manager: Some(ManagerInfo {
                raft_id,
                address: ([10, 0, 0, number], 2377).into(),
            }),
        });
    }
    let command = leader::record(&world.state, 9, 3).unwrap();
    assert_eq!(
        events(&mut world, vec![command.clone()]),
        ["node update n2 (leader.old=false, leader.new=true): it became the leader in term 3"]
    );
    assert_eq!(events(&mut world, vec![command]), [""; 0]);
    assert_eq!(leader::record(&world.state, 9, 3), None);
    // The record of an earlier leader comes late.
    let late = Command::Lead(Leader {
        node: node_id(1),
        term: 2,
    });
    assert_eq!(events(&mut world, vec![late]), [""; 0]);
    let again = leader::record(&world.state, 9, 4).unwrap();
    assert_eq!(
        events(&mut world, vec![again]),
        ["node update n2 (leader.old=true, leader.new=true): it became the leader in term 4"]
    );
    assert_eq!(world.state.leader().unwrap().node, node_id(2));
}

#[test]
fn problems_of_nodes_are_told_when_they_come_and_go() {
    let mut world = World::new(1);
    let clock = |ahead_ms| Problem {
        since: world.now,
        kind: ProblemKind::Clock { ahead_ms },
    };
    let problems = |problems| Command::ReportProblems {
        id: node_id(1),
        problems,
    };
    let (found, same) = (vec![clock(60_000)], vec![clock(61_000)]);
    let told = events(&mut world, vec![problems(found)]);
    assert!(
        told[0].starts_with("node update n1 (problem.new=clock): the clock of n1"),
        "{told:?}"
    );
    assert_eq!(events(&mut world, vec![problems(same)]), [""; 0]);
    assert_eq!(
        events(&mut world, vec![problems(Vec::new())]),
        ["node update n1 (problem.old=clock): the problem is solved"]
    );
    let ports = |problems| Command::ReportPorts {
        id: node_id(1),
        problems,
    };
    let taken = PortProblem {
        port: 80,
        protocol: Protocol::Tcp,
        reason: "address in use".to_owned(),
    };
    assert_eq!(
        events(&mut world, vec![ports(vec![taken])]),
        ["node update n1 (port=80/tcp): the node cannot serve this published port: address in use"]
    );
    let told = events(&mut world, vec![ports(Vec::new())]);
    assert!(
        told[0].starts_with("node update n1 (port=80/tcp): "),
        "{told:?}"
    );
}

#[test]
fn networks_files_and_volumes() {
    let mut world = World::new(1);
    let network = Command::CreateNetwork {
        id: NetworkId::from_random(1),
        spec: NetworkSpec {
            name: "back".to_owned(),
            ..NetworkSpec::default()
        },
    };
    let secret = |number: u8, content: &str, label: &str| Command::CreateFile {
        id: FileId::from_random(number.into()),
        kind: FileKind::Secret,
        spec: FileSpec {
            name: "key".to_owned(),
            labels: [("l".to_owned(), label.to_owned())].into(),
            content: Content(content.as_bytes().to_vec()),
            is_template: false,
        },
        replace: true,
    };
    let found = events(&mut world, vec![network, secret(1, "one", "a")]);
    assert!(
        found[0].starts_with("network create back (subnet=10."),
        "{found:?}"
    );
    assert_eq!(found[1], "secret create key ()");
    assert_eq!(
        events(&mut world, vec![secret(2, "one", "b")]),
        ["secret update key ()"]
    );
    // The replaced version is not removed for users: it only waits until no task needs it.
    assert_eq!(
        events(&mut world, vec![secret(3, "two", "b")]),
        ["secret create key ()"]
    );
    let old = Command::RemoveFile {
        id: FileId::from_random(1),
    };
    assert_eq!(events(&mut world, vec![old]), [""; 0]);
    let new = Command::RemoveFile {
        id: FileId::from_random(3),
    };
    let network = Command::RemoveNetwork {
        id: NetworkId::from_random(1),
    };
    assert_eq!(
        events(&mut world, vec![new, network])[0],
        "secret remove key ()"
    );

    let mut db = spec("db", 1);
    db.task.containers[0].mounts = vec![volume("data")];
    world.create(1, db);
    decided(&mut world);
    let placed = decided(&mut world);
    assert!(
        placed.contains(&"volume create data (node=n1)".to_owned()),
        "{placed:?}"
    );
    world.ok(Command::RemoveService { id: service_id(1) });
    decided(&mut world);
    let id: TaskId = world.state.tasks().next().unwrap().id.clone();
    world.report(&id, TaskState::Shutdown);
    let given_up = Command::RemoveVolume {
        name: "data".to_owned(),
    };
    assert_eq!(
        events(&mut world, vec![given_up]),
        ["volume remove data (node=n1)"]
    );
}

/// A manager that catches up applies many entries at once, and others apply them one by one.
#[test]
fn entries_of_a_batch_have_the_same_events_as_single_ones() {
    let mut world = World::new(3);
    world.create(1, spec("ng", 3));
    let mut of_batch = Observer::new(Arc::new(world.state.clone()));
    for _ in 0..3 {
        let mut decisions = orchestrator::reconcile(&world.state, world.now, 7);
        decisions.extend(scheduler::schedule(&world.state, world.now, 7));
        let mut single = Observer::new(Arc::new(world.state.clone()));
        let proposal = decision::proposal(world.now, decisions);
        let index = Version(world.state.version().0 + 1);
        let outcomes = apply(&mut world.state, index, &proposal);
        let expected = single.events(&world.state, &proposal, &outcomes);
        let found = of_batch.events(&world.state, &proposal, &outcomes);
        assert_eq!(found, expected);
    }
    assert!(world.state.tasks().all(|task| task.node.is_some()));
}
