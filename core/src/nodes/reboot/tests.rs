use super::simulation::Simulation;
use super::*;
use crate::backup_schedule::{self, Due, Settings};
use crate::model::Availability::{Active, Drain, Pause};
use crate::model::{NodeState, TaskState};
use crate::testing::{node_id, spec, volume};

fn obstacle(simulation: &Simulation, node: u8) -> Option<Obstacle> {
    let view = simulation.view().unwrap();
    before_drain(&view, view.state.node(&node_id(node)).unwrap())
}

fn plan(simulation: &Simulation) -> Vec<String> {
    let state = &simulation.world.state;
    impacts(state, &Vec::from_iter(state.nodes()))
        .iter()
        .map(Impact::to_string)
        .collect()
}

/// The worker n2 has rebooted, and the drained manager n1 is next.
fn half_done() -> Simulation {
    let mut simulation = Simulation::new(2, 1, 1);
    let mut run = simulation.start().unwrap();
    let is_second = |step: &Step| matches!(step, Step::Reboot(node, _) if *node == node_id(1));
    simulation.play_until(&mut run, is_second).unwrap();
    assert_eq!(
        (simulation.boots(), simulation.availabilities()),
        (vec![0, 1], vec![Drain, Active])
    );
    simulation
}

#[test]
fn the_plan_names_each_pause_and_its_cure() {
    let mut simulation = Simulation::new(2, 2, 1);
    let (mut uploads, mut large) = (spec("uploads", 2), spec("large", 1));
    uploads.task.containers[0].mounts = vec![volume("media")];
    large.task.resources.reservations.memory_bytes = 5 << 30;
    simulation.world.availability(2, Pause);
    simulation.world.create(5, uploads);
    simulation.world.create(6, large.clone());
    simulation.pass(4);
    simulation.world.availability(2, Active);
    let expected = [
        "uploads pauses while n1 is down: to avoid this, reboot n1 separately, and before that run `swarmlet volume move media n2`",
        "db pauses briefly when its primary hands over",
        "Changes to the cluster pause while a manager is down, because it has only two managers",
    ];
    assert_eq!(plan(&simulation), expected);
    // Replicas that wait for a new start pause, too.
    simulation.world.availability(1, Pause);
    for task in simulation
        .world
        .members()
        .iter()
        .filter(|task| task.service_name == "uploads")
    {
        simulation.world.report(&task.id, TaskState::Failed);
    }
    simulation.world.settle();
    simulation.world.availability(1, Active);
    assert_eq!(plan(&simulation), expected);
    large.name = "other".to_owned();
    simulation.world.create(7, large);
    simulation.pass(4);
    assert_eq!(
        plan(&simulation)[0],
        "large pauses while n1 is down: no other host can run its tasks"
    );
    assert_eq!(plan(&Simulation::new(3, 3, 1)), expected[1..2]);
    assert_eq!(plan(&Simulation::new(1, 1, 1)).len(), 5);
}

#[test]
fn workers_come_first_and_the_own_host_last() {
    let mut simulation = Simulation::new(4, 2, 1);
    simulation.options.own_boot_id = simulation.facts(&node_id(3)).unwrap().boot_id;
    let order = Vec::from_iter(
        simulation
            .start()
            .unwrap()
            .pending()
            .map(|host| host.node.clone()),
    );
    assert_eq!(order, [4, 2, 1, 3].map(node_id));
}

#[test]
fn no_host_is_drained_next_to_a_missing_manager_or_replica_or_during_an_update() {
    let mut simulation = Simulation::new(3, 2, 1);
    assert_eq!(obstacle(&simulation, 1), None);
    simulation.world.node_is(2, NodeState::Unknown);
    assert_eq!(
        obstacle(&simulation, 1),
        Some(Obstacle::Manager("n2".to_owned()))
    );
    assert_eq!(
        obstacle(&simulation, 2),
        Some(Obstacle::Node("n2".to_owned()))
    );
    assert!(
        matches!(obstacle(&simulation, 3), Some(Obstacle::Replica { service, .. }) if service == "store")
    );
    simulation.world.node_is(2, NodeState::Ready);
    simulation.world.update(1, |web| web.task.force_update += 1);
    simulation.pass(1);
    assert_eq!(
        obstacle(&simulation, 1),
        Some(Obstacle::Activity("the update of web".to_owned()))
    );
}

#[test]
fn a_replica_that_fails_after_the_drain_delays_the_reboot() {
    let mut simulation = half_done();
    let mut members = simulation.world.members().into_iter();
    let other = members.find(|task| task.service_name == "store" && task.node == Some(node_id(2)));
    simulation
        .world
        .report(&other.unwrap().id, TaskState::Failed);
    let mut run = simulation.start().unwrap();
    simulation
        .play_until(&mut run, |step| {
            matches!(step, Step::Wait(Obstacle::Replica { .. }))
        })
        .unwrap();
    assert_eq!(simulation.boots(), [0, 1]);
}

#[test]
fn balancers_get_time_before_and_after_a_reboot() {
    let mut simulation = Simulation::new(2, 1, 1);
    simulation.options.balancer_delay = Duration::from_secs(100);
    let (mut run, began) = (simulation.start().unwrap(), simulation.world.now);
    simulation
        .play_until(&mut run, |step| *step == Step::Finish)
        .unwrap();
    assert_eq!(simulation.world.now.since(began).as_secs() / 100, 3);
}

#[test]
fn only_hosts_that_require_it_reboot_and_a_drained_one_stays_drained() {
    let mut simulation = Simulation::new(3, 3, 1);
    simulation.options.if_required = true;
    simulation
        .hosts
        .get_mut(&node_id(2))
        .unwrap()
        .requires_reboot = true;
    simulation.world.availability(2, Drain);
    simulation.pass(10);
    simulation.complete();
    assert_eq!(simulation.boots(), [0, 1, 0]);
    assert_eq!(simulation.availabilities(), [Active, Drain, Active]);
}

#[test]
fn another_command_runs_on_finished_hosts_without_a_second_reboot() {
    let mut simulation = half_done();
    simulation.options.command = Some("true".to_owned());
    simulation.complete();
    assert!(
        simulation
            .hosts
            .values()
            .all(|host| (host.boots, host.commands) == (1, 1))
    );
}

#[test]
fn a_finished_host_reboots_again_if_it_requires_that() {
    let mut simulation = half_done();
    simulation
        .hosts
        .get_mut(&node_id(2))
        .unwrap()
        .requires_reboot = true;
    simulation.options.if_required = true;
    simulation.complete();
    assert_eq!(simulation.boots(), [1, 2]);
}

#[test]
fn a_run_that_was_given_up_leaves_no_progress() {
    let mut simulation = half_done();
    let node = simulation.world.state.node(&node_id(1)).unwrap();
    let (id, expected, mut spec) = (node.id.clone(), node.version, node.spec.clone());
    spec.labels.remove(TURN_LABEL);
    spec.availability = Active;
    simulation
        .world
        .ok(crate::command::Command::UpdateNode { id, expected, spec });
    simulation.pass(10);
    simulation.complete();
    assert_eq!(simulation.boots(), [1, 2]);
}

#[test]
fn a_task_that_can_run_nowhere_else_restarts_on_the_drained_host() {
    let mut simulation = half_done();
    let here = |simulation: &Simulation| {
        let node = node_id(1);
        let tasks = simulation
            .world
            .state
            .tasks_on(&node)
            .filter(|task| task.is_live());
        Vec::from_iter(tasks.map(|task| {
            (
                task.service_name.clone(),
                task.status.state,
                task.id.clone(),
            )
        }))
    };
    let [(_, _, ended)] = &here(&simulation)[..] else {
        panic!("only `store` stays");
    };
    simulation.world.report(ended, TaskState::Failed);
    simulation.pass(15);
    let restarted = here(&simulation);
    assert!(
        matches!(&restarted[..], [(name, TaskState::Running, id)] if name == "store" && id != ended),
        "{restarted:?}"
    );
    simulation.pass(15);
    assert_eq!(here(&simulation), restarted);
    simulation.complete();
}

#[test]
fn a_host_that_terminates_does_not_reboot() {
    let mut simulation = half_done();
    simulation
        .world
        .notice(1, Some(crate::model::NoticeKind::Termination));
    let mut run = simulation.start().unwrap();
    let waits = |step: &Step| matches!(step, Step::Wait(Obstacle::Notice(_)));
    simulation.play_until(&mut run, waits).unwrap();
    assert_eq!(simulation.boots(), [0, 1]);
}

#[test]
fn an_old_record_skips_no_host_but_restores_the_availability() {
    let mut simulation = half_done();
    simulation.world.pass(Duration::from_secs(21 * 24 * 3600));
    simulation.complete();
    assert_eq!(
        (simulation.boots(), simulation.availabilities()),
        (vec![1, 2], vec![Active; 2])
    );
}

#[test]
fn a_run_for_fewer_hosts_must_include_the_unfinished_one() {
    let mut simulation = half_done();
    for (node, expected) in [
        (2, Err(RebootError::Unfinished("n1".to_owned()))),
        (1, Ok(())),
    ] {
        let (hosts, view) = (
            Vec::from_iter(simulation.facts(&node_id(node))),
            simulation.view().unwrap(),
        );
        let mut run = Run::new(
            node.into(),
            RebootOptions::default(),
            hosts,
            &view,
            simulation.world.now,
        );
        assert_eq!(
            simulation.play_until(&mut run, |step| *step == Step::Finish),
            expected
        );
    }
    assert!(
        simulation
            .world
            .state
            .nodes()
            .all(|node| node.spec.labels.is_empty())
    );
    assert_eq!(simulation.boots(), [1, 1]);
}

#[test]
fn a_reboot_and_a_scheduled_backup_wait_for_each_other() {
    let mut world = half_done().world;
    let settings = Settings {
        destination: "/backups".parse().ok(),
        ..Settings::default()
    };
    let mut schedule = backup_schedule::configured(None, &settings, world.now).unwrap();
    (schedule.requested, schedule.open) = (None, Some(world.now));
    schedule.interval = Duration::from_secs(60);
    world.ok(backup_schedule::command(
        &world.state,
        Some(schedule.clone()),
    ));
    let begins = |seconds| {
        backup_schedule::due(&world.state, world.now.after(Duration::from_secs(seconds)))
            == Some(Due::Begin)
    };
    assert_eq!([600, 3600].map(begins), [false, true]);

    let mut idle = Simulation::new(2, 1, 1);
    idle.world
        .ok(backup_schedule::command(&idle.world.state, Some(schedule)));
    assert_eq!(
        obstacle(&idle, 2),
        Some(Obstacle::Activity("the scheduled backup".to_owned()))
    );
}

#[test]
fn tasks_do_not_advise_to_give_up_the_volumes_of_a_rebooting_host() {
    let mut world = half_done().world;
    world.node_is(1, NodeState::Down);
    world.settle();
    let reasons = Vec::from_iter(
        world
            .members()
            .into_iter()
            .filter_map(|task| task.status.error),
    );
    assert!(
        !reasons.is_empty()
            && reasons
                .iter()
                .all(|reason| reason.contains("for a reboot: wait")),
        "{reasons:?}"
    );
}

#[test]
fn an_unfinished_turn_is_a_finding() {
    let world = half_done().world;
    let findings = crate::findings::all(&world.state, world.now);
    assert!(
        findings
            .iter()
            .any(|finding| finding.text == "the reboot of n1 is not complete")
    );
}

#[test]
fn a_user_who_ends_the_drain_stops_the_run() {
    let mut simulation = Simulation::new(2, 1, 1);
    let mut run = simulation.start().unwrap();
    simulation
        .play_until(&mut run, |step| matches!(step, Step::Wait(..)))
        .unwrap();
    simulation.world.availability(2, Pause);
    assert_eq!(
        simulation.play_until(&mut run, |_| true),
        Err(RebootError::Cancelled("n2".to_owned()))
    );
    simulation.world.label(2, TURN_LABEL, "tomorrow");
    assert_eq!(
        simulation.play_until(&mut run, |_| true),
        Err(RebootError::Unreadable("n2".to_owned()))
    );
}
