use std::time::Duration;

use crate::command::Command;
use crate::model::{
    DiskUser, MountKind, PortMode, Problem, ProblemKind, ServiceMode, ServiceSpec, TaskState,
    UpdateOrder, UpdateState,
};
use crate::scheduler::schedule;
use crate::testing::{World, ingress, node_id, service_id, spec, volume};

fn fill(world: &mut World, number: u8, user: DiskUser) {
    let kind = ProblemKind::Disk {
        user,
        path: "/var/lib".to_owned(),
        free_bytes: 0,
        total_bytes: 1 << 30,
    };
    let (id, since) = (node_id(number), world.now);
    let problems = vec![Problem { since, kind }];
    world.ok(Command::ReportProblems { id, problems });
}

/// Plays a minute in which tasks stop and start as told, but none starts on a node with a full disk.
fn play(world: &mut World) {
    for _ in 0..60 {
        world.settle();
        let tasks = world.state.tasks().filter(|task| task.is_live());
        for task in Vec::from_iter(tasks.cloned()) {
            let Some(node) = task.node.as_ref().and_then(|id| world.state.node(id)) else {
                continue;
            };
            if task.desired > TaskState::Running {
                world.report(&task.id, TaskState::Shutdown);
            } else if task.draining.is_some() {
                let (id, desired) = (task.id, TaskState::Shutdown);
                world.ok(Command::SetDesired { id, desired });
            } else if task.status.state < task.desired && node.has_full_disk() {
                world.report(&task.id, TaskState::Rejected);
            } else if task.status.state < task.desired {
                world.report(&task.id, task.desired);
            }
        }
        world.pass(Duration::from_secs(1));
    }
}

fn update(world: &mut World) -> UpdateState {
    world.update(1, |spec| {
        spec.task.containers[0].image = "whoami:2".to_owned()
    });
    play(world);
    let service = world.state.service(&service_id(1)).unwrap();
    service.update_status.as_ref().unwrap().state
}

/// The number of tasks per node, while the first node has a full disk. Each node is a zone.
fn placed(nodes: u8, user: DiskUser, edit: fn(&mut ServiceSpec)) -> Vec<usize> {
    let mut world = World::new(nodes);
    for number in 1..=nodes {
        world.label(number, "zone", &number.to_string());
    }
    fill(&mut world, 1, user);
    let mut web = spec("web", 6);
    edit(&mut web);
    world.create(1, web);
    world.settle();
    world.spread()
}

#[test]
fn a_full_node_gets_only_the_tasks_that_no_other_node_can_take() {
    let check = |edit| placed(3, DiskUser::State, edit);
    assert_eq!(check(|_| {}), [0, 3, 3]);
    assert_eq!(placed(3, DiskUser::Engine, |_| {}), [0, 3, 3]);
    assert_eq!(placed(3, DiskUser::Mount, |_| {}), [2, 2, 2]);
    assert_eq!(placed(1, DiskUser::State, |_| {}), [6]);
    let zones = |web: &mut ServiceSpec| {
        web.task.placement.preferences = vec!["spread=node.labels.zone".parse().unwrap()];
    };
    assert_eq!(check(zones), [0, 3, 3]);
    assert_eq!(check(|web| web.task.placement.max_replicas = 2), [2, 2, 2]);
    assert_eq!(check(|web| web.mode = ServiceMode::Global {}), [1, 1, 1]);
    let tied = |web: &mut ServiceSpec| {
        web.task.placement.constraints = vec!["node.hostname==n1".parse().unwrap()];
    };
    assert_eq!(check(tied), [6, 0, 0]);
}

#[test]
fn the_reason_of_a_placement_counts_the_full_nodes() {
    let mut world = World::new(3);
    fill(&mut world, 1, DiskUser::State);
    world.create(1, spec("web", 1));
    world.propose(crate::orchestrator::reconcile(&world.state, world.now, 1));
    let reason = schedule(&world.state, world.now, 1)
        .remove(0)
        .reason
        .unwrap();
    assert_eq!(
        reason.text,
        "the scheduler chose this node out of 3 that can run the task; \
             tasks of the service already on this node: 0; nodes that are used last because of a full disk: 1"
    );
}

#[test]
fn a_task_stays_with_its_data_on_a_full_node() {
    for (kind, source) in [(MountKind::Volume, "data"), (MountKind::Bind, "/srv/data")] {
        let (mut world, mut db, mut mount) = (World::new(3), spec("db", 1), volume("data"));
        (mount.kind, mount.source) = (kind, source.to_owned());
        db.task.containers[0].mounts = vec![mount];
        world.create(1, db);
        play(&mut world);
        let (before, first) = (world.spread(), world.members().remove(0));
        let home = (1..=3).find(|number| first.node == Some(node_id(*number)));
        fill(&mut world, home.unwrap(), DiskUser::State);
        play(&mut world);
        assert_eq!(world.members(), std::slice::from_ref(&first));
        world.report(&first.id, TaskState::Failed);
        world.settle();
        world.pass(Duration::from_secs(60));
        world.settle();
        assert_eq!(world.spread(), before, "{source}");
    }
}

#[test]
fn a_task_that_fails_everywhere_else_tries_the_full_node() {
    let mut world = World::new(2);
    fill(&mut world, 1, DiskUser::State);
    world.create(1, spec("web", 1));
    let mut tried = Vec::new();
    for _ in 0..6 {
        world.settle();
        world.pass(Duration::from_secs(40));
        world.settle();
        tried.push(world.spread()[0]);
        world.report(&world.members()[0].id, TaskState::Rejected);
    }
    assert_eq!(tried, [0, 0, 0, 0, 0, 1]);
}

#[test]
fn an_update_completes_without_the_full_node() {
    let edits: [fn(&mut ServiceSpec); 4] = [
        |_| {},
        |web| web.task.placement.max_replicas = 1,
        |web| web.task.resources.reservations.memory_bytes = 5 << 30,
        |web| {
            web.ports = vec![ingress(80, 80)];
            web.ports[0].mode = PortMode::Host;
            web.update.order = Some(UpdateOrder::StartFirst);
        },
    ];
    for (number, edit) in edits.into_iter().enumerate() {
        for full in 1..=3 {
            let (mut world, mut web) = (World::new(3), spec("web", 2));
            edit(&mut web);
            world.create(1, web);
            play(&mut world);
            fill(&mut world, full, DiskUser::State);
            assert_eq!(
                update(&mut world),
                UpdateState::Completed,
                "{number}: {:?}",
                world.lines()
            );
            assert_eq!(world.spread()[usize::from(full) - 1], 0);
        }
    }
}

#[test]
fn a_global_update_reaches_the_full_node_last_and_keeps_its_task() {
    for full in 1..=3 {
        let (mut world, mut agent) = (World::new(3), spec("agent", 1));
        agent.mode = ServiceMode::Global {};
        world.create(1, agent);
        play(&mut world);
        fill(&mut world, full, DiskUser::Engine);
        assert_eq!(update(&mut world), UpdateState::Paused);
        let service = world.state.service(&service_id(1)).unwrap();
        let mut running = world.members();
        running.retain(|task| task.status.state == TaskState::Running);
        assert_eq!(running.len(), 3);
        for task in running {
            assert_eq!(service.is_outdated(&task), task.node == Some(node_id(full)));
        }
    }
}
