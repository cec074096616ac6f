use swarmlet_core::model::{
    DependencyState, PortMode, PortSpec, Probe, ProxyProtocol, Reach, Task, TaskId, TaskPort,
};

use super::*;
use crate::network::listening::Place;
use crate::worker::fake::task;
use crate::worker::task_state::{Outcome, Step};

const NOW: Timestamp = Timestamp(1_000);

fn container(state: ContainerState, address: Option<&str>) -> Container {
    Container {
        task: TaskId::from_random(1),
        task_name: "ng.1".to_owned(),
        id: "c1".to_owned(),
        pid: 7,
        address: address.map(|address| address.parse().unwrap()),
        ports: vec![TaskPort {
            target: 80,
            host: 20_000,
            protocol: Protocol::Tcp,
            mode: PortMode::Ingress,
        }],
        host_address: None,
        state,
        failing: None,
        image_volumes: Vec::new(),
        volume_files: None,
        last_memory_kill: 0,
    }
}

fn checked(action: UnhealthyAction) -> Task {
    task(1, |task| {
        let container = &mut task.spec.containers[0];
        container.check = Some(Probe::Tcp { port: None }.into());
        container.settings.unhealthy_action = Some(action);
        task.ports = vec![PortSpec {
            target: 80,
            published: 8080,
            protocol: Protocol::Tcp,
            mode: PortMode::Ingress,
            proxy_protocol: None,
            options: Default::default(),
            address: None,
        }];
    })
}

/// An entry whose container is running, with the given health from its engine.
fn running(action: UnhealthyAction, engine: Health) -> Entry {
    let mut entry = Entry::assigned(checked(action), NOW);
    entry.look = false;
    let found = container(ContainerState::Running(engine), None);
    entry.finished(Outcome::Found(Some(found)), NOW);
    entry
}

fn says(entry: &mut Entry, health: check::Health) {
    let report = Report {
        task: entry.id.clone(),
        container: "c1".to_owned(),
        health,
        reason: (health != check::Health::Healthy).then(|| "check tcp: refused".to_owned()),
    };
    entry.report(report, NOW);
}

fn stands(entry: &Entry) -> (TaskState, bool, bool, Option<&str>) {
    (
        entry.status.state,
        entry.is_ejected(),
        entry.serving().is_some(),
        entry.status.error.as_deref(),
    )
}

const UNHEALTHY: Option<&str> = Some("unhealthy container: check tcp: refused");

#[test]
fn it_takes_connections_once_the_check_has_passed() {
    let mut entry = running(UnhealthyAction::Restart, Health::Unchecked);
    assert_eq!(stands(&entry), (TaskState::Starting, false, false, None));
    says(&mut entry, check::Health::Healthy);
    assert_eq!(stands(&entry), (TaskState::Running, false, true, None));
}

#[test]
fn a_task_that_is_not_healthy_yet_says_why() {
    let mut entry = running(UnhealthyAction::Restart, Health::Unchecked);
    says(&mut entry, check::Health::Starting);
    let error = Some("not healthy yet: check tcp: refused");
    assert_eq!(stands(&entry), (TaskState::Starting, false, false, error));
    says(&mut entry, check::Health::Healthy);
    assert_eq!(stands(&entry), (TaskState::Running, false, true, None));

    // The engine sends no event for a failed check, but another inspection finds the reason.
    let mut entry = running(UnhealthyAction::Restart, Health::Starting);
    says(&mut entry, check::Health::Healthy);
    assert_eq!(stands(&entry), (TaskState::Starting, false, false, None));
    let mut found = container(ContainerState::Running(Health::Starting), None);
    found.failing = Some("health check: exit code 1".to_owned());
    entry.finished(Outcome::Found(Some(found.clone())), NOW);
    let error = Some("not healthy yet: health check: exit code 1");
    assert_eq!(stands(&entry), (TaskState::Starting, false, false, error));
    found.state = ContainerState::Running(Health::Unhealthy);
    entry.finished(Outcome::Found(Some(found)), NOW);
    let error = Some("unhealthy container: health check: exit code 1");
    assert_eq!(stands(&entry), (TaskState::Failed, false, false, error));
}

#[test]
fn the_engines_check_and_the_nodes_own_must_both_pass() {
    let mut entry = running(UnhealthyAction::Restart, Health::Starting);
    says(&mut entry, check::Health::Healthy);
    assert_eq!(stands(&entry).0, TaskState::Starting);
    let found = container(ContainerState::Running(Health::Healthy), None);
    entry.finished(Outcome::Found(Some(found)), NOW);
    assert_eq!(stands(&entry).0, TaskState::Running);
}

#[test]
fn an_unhealthy_task_is_replaced_or_waited_for() {
    let mut entry = running(UnhealthyAction::Restart, Health::Unchecked);
    says(&mut entry, check::Health::Healthy);
    says(&mut entry, check::Health::Unhealthy);
    assert_eq!(stands(&entry), (TaskState::Failed, false, false, UNHEALTHY));

    let mut entry = running(UnhealthyAction::Eject, Health::Unchecked);
    says(&mut entry, check::Health::Healthy);
    says(&mut entry, check::Health::Unhealthy);
    assert_eq!(stands(&entry), (TaskState::Running, true, false, UNHEALTHY));
    // Another inspection of the container does not change this.
    let found = container(ContainerState::Running(Health::Unchecked), None);
    entry.finished(Outcome::Found(Some(found)), NOW);
    assert_eq!(stands(&entry), (TaskState::Running, true, false, UNHEALTHY));
    says(&mut entry, check::Health::Healthy);
    assert_eq!(stands(&entry), (TaskState::Running, false, true, None));
}

#[test]
fn a_task_that_was_never_healthy_fails_whatever_the_action() {
    let mut entry = running(UnhealthyAction::Eject, Health::Unchecked);
    says(&mut entry, check::Health::Unhealthy);
    assert_eq!(stands(&entry), (TaskState::Failed, false, false, UNHEALTHY));
}

#[test]
fn the_engines_check_ejects_as_well() {
    let mut entry = running(UnhealthyAction::Eject, Health::Healthy);
    says(&mut entry, check::Health::Healthy);
    let found = container(ContainerState::Running(Health::Unhealthy), None);
    entry.finished(Outcome::Found(Some(found)), NOW);
    let error = Some("unhealthy container");
    assert_eq!(stands(&entry), (TaskState::Running, true, false, error));
}

#[test]
fn an_agent_that_is_started_again_goes_on_from_what_was_known() {
    for (before, expected) in [
        (check::Health::Healthy, check::Health::Healthy),
        (check::Health::Unhealthy, check::Health::Unhealthy),
    ] {
        let mut entry = running(UnhealthyAction::Eject, Health::Unchecked);
        says(&mut entry, check::Health::Healthy);
        says(&mut entry, before);
        let mut again = Entry::assigned(entry.to_keep().unwrap(), NOW);
        let found = container(ContainerState::Running(Health::Unchecked), None);
        again.finished(Outcome::Found(Some(found)), NOW);
        assert_eq!(again.status, entry.status);
        let subject = again.to_check("10.0.0.1".parse().unwrap()).unwrap();
        assert_eq!(subject.health, expected);
    }
}

#[test]
fn the_containers_own_address_is_asked_before_the_port_of_the_node() {
    let asked = |address: Option<&str>| {
        let mut entry = Entry::assigned(checked(UnhealthyAction::Restart), NOW);
        let found = container(ContainerState::Running(Health::Unchecked), address);
        entry.finished(Outcome::Found(Some(found)), NOW);
        let subject = entry.to_check("10.0.0.1".parse().unwrap()).unwrap();
        subject.address.to_string()
    };
    assert_eq!(asked(Some("172.17.0.2")), "172.17.0.2:80");
    assert_eq!(asked(None), "10.0.0.1:20000");
}

#[test]
fn a_port_is_asked_as_its_balancer_speaks_to_it() {
    let asked = |version| {
        let mut task = checked(UnhealthyAction::Restart);
        task.ports[0].proxy_protocol = version;
        // Another port of the container, which is not checked.
        task.ports.push(PortSpec {
            target: 81,
            published: 8081,
            proxy_protocol: Some(ProxyProtocol::V1),
            ..task.ports[0].clone()
        });
        let mut entry = Entry::assigned(task, NOW);
        let found = container(ContainerState::Running(Health::Unchecked), None);
        entry.finished(Outcome::Found(Some(found)), NOW);
        entry
            .to_check("10.0.0.1".parse().unwrap())
            .unwrap()
            .proxy_protocol
    };
    for version in [None, Some(ProxyProtocol::V2)] {
        assert_eq!(asked(version), version);
    }
}

#[test]
fn what_is_to_stop_is_not_checked() {
    let mut entry = running(UnhealthyAction::Restart, Health::Unchecked);
    let advertise = "10.0.0.1".parse().unwrap();
    assert!(entry.to_check(advertise).is_some());
    entry.unassign();
    assert!(entry.to_check(advertise).is_none());
}

#[test]
fn a_container_that_is_replaced_says_nothing_about_its_task() {
    let mut entry = running(UnhealthyAction::Restart, Health::Unchecked);
    entry.begin_again(NOW);
    assert!(entry.to_check("10.0.0.1".parse().unwrap()).is_none());
    // This check had begun before.
    says(&mut entry, check::Health::Healthy);
    assert_eq!(stands(&entry), (TaskState::Accepted, false, false, None));
}

fn published() -> Task {
    let mut task = checked(UnhealthyAction::Restart);
    task.spec.containers[0].check = None;
    task
}

fn find(entry: &mut Entry, state: ContainerState, last_memory_kill: u64, at_s: u64) {
    let found = Container {
        last_memory_kill,
        ..container(state, Some("172.17.0.2"))
    };
    entry.finished(Outcome::Found(Some(found)), Timestamp(at_s * 1000));
}

const RUNS: ContainerState = ContainerState::Running(Health::Unchecked);

#[test]
fn a_port_is_closed_from_the_first_report_until_it_answers() {
    let reach = |entry: &Entry| entry.to_keep().unwrap().reach(80);
    let mut entry = Entry::assigned(published(), NOW);
    find(&mut entry, RUNS, 0, 1);
    assert!(matches!(reach(&entry), Reach::Closed(_)));
    let mut subject = entry.to_read([10, 0, 0, 1].into()).unwrap();
    assert_eq!(subject.place, Place::Bridge);
    assert_eq!(subject.targets[0].address, "172.17.0.2:80".parse().ok());
    subject.known.probed = Some(Default::default());
    entry.listens(subject.known);
    find(&mut entry, RUNS, 0, 2);
    assert_eq!(reach(&entry), Reach::Answers);

    // Version 0.1 has stored no result.
    let mut kept = entry.to_keep().unwrap();
    kept.status.container.as_mut().unwrap().probed = None;
    let mut entry = Entry::assigned(kept, NOW);
    find(&mut entry, RUNS, 0, 3);
    assert_eq!(reach(&entry), Reach::Unknown);
    assert!(entry.to_read([10, 0, 0, 1].into()).is_some());
}

#[test]
fn a_kill_for_memory_and_a_later_exit_are_two_facts() {
    let kill_s = |entry: &Entry| Some(entry.status.container.as_ref()?.memory_kill?.0 / 1000);
    let mut entry = Entry::assigned(published(), NOW);
    let seen = [(0, 1), (1, 2), (2, 3), (2, 100), (3, 101)].map(|(kill, at_s)| {
        find(&mut entry, RUNS, kill, at_s);
        kill_s(&entry)
    });
    assert_eq!(seen, [None, Some(2), Some(2), Some(2), Some(101)]);
    assert_eq!(stands(&entry), (TaskState::Running, false, true, None));

    // A restarted daemon does not report the kill again.
    let ended = |code, reason: Option<&str>| {
        let mut entry = Entry::assigned(entry.to_keep().unwrap(), NOW);
        find(&mut entry, RUNS, 0, 200);
        let reason = reason.map(str::to_owned);
        find(&mut entry, ContainerState::Exited { code, reason }, 1, 300);
        assert_eq!(kill_s(&entry), Some(101));
        entry.status.error.unwrap()
    };
    let later = "task: non-zero exit (3); earlier, a process was killed for memory";
    assert_eq!(ended(3, None), later);
    let killed = "task: non-zero exit (137): out of memory";
    assert_eq!(ended(137, Some("out of memory")), killed);
}

#[test]
fn a_container_that_has_never_run_may_be_replaced() {
    for has_rebooted in [false, true] {
        let mut entry = Entry::assigned(published(), NOW);
        entry.advance(TaskState::Starting, "starting", None, NOW);
        find(&mut entry, ContainerState::Created, 0, 1);
        if has_rebooted {
            entry = Entry::assigned(entry.to_keep().unwrap(), NOW);
        }
        entry.look = false;
        entry.finished(Outcome::Found(None), NOW);
        assert_eq!(stands(&entry), (TaskState::Starting, false, false, None));
        assert_eq!(entry.next(), Some(Step::Prepare));

        find(&mut entry, RUNS, 0, 2);
        entry.finished(Outcome::Found(None), NOW);
        assert_eq!(entry.status.state, TaskState::Failed);
    }
}

#[test]
fn a_second_start_outlasts_the_agent_and_the_task() {
    let mut entry = Entry::assigned(published(), NOW);
    find(&mut entry, ContainerState::Interrupted { code: 0 }, 0, 1);
    entry.begin_again(NOW);
    entry.finished(Outcome::Removed, NOW);
    find(&mut entry, RUNS, 0, 2);
    let mut entry = Entry::assigned(entry.to_keep().unwrap(), NOW);
    let (code, reason) = (0, None);
    find(&mut entry, ContainerState::Exited { code, reason }, 0, 3);
    assert_eq!(
        (entry.status.state, entry.status.restarts()),
        (TaskState::Complete, 1)
    );
}

#[test]
fn an_agent_that_dies_during_a_restart_in_place_keeps_the_count() {
    let mut entry = Entry::assigned(published(), NOW);
    find(&mut entry, ContainerState::Interrupted { code: 0 }, 0, 1);
    entry.begin_again(NOW);
    entry.finished(Outcome::Removed, NOW);
    let mut entry = Entry::assigned(entry.to_keep().unwrap(), NOW);
    entry.update(published());
    find(&mut entry, RUNS, 0, 2);
    assert_eq!(entry.status.restarts(), 1);
}

/// Plays events at the given seconds, and returns the task's state and whether it serves after each one. An event is a
/// result of the check, news of the dependencies, or only the time.
fn play(events: &[(u64, &str)]) -> Vec<(TaskState, bool)> {
    let mut entry = running(UnhealthyAction::Restart, Health::Unchecked);
    let step = |&(seconds, event): &(u64, &str)| {
        let now = NOW.after(std::time::Duration::from_secs(seconds));
        let assign = |entry: &mut Entry, dependencies| {
            entry.update(Task {
                dependencies,
                ..checked(UnhealthyAction::Restart)
            });
        };
        let report = |entry: &mut Entry, health| {
            let (task, container, reason) = (entry.id.clone(), "c1".to_owned(), None);
            entry.report(
                Report {
                    task,
                    container,
                    health,
                    reason,
                },
                now,
            );
        };
        match event {
            "passes" => report(&mut entry, check::Health::Healthy),
            "fails" => report(&mut entry, check::Health::Unhealthy),
            "primary" => assign(&mut entry, Some(DependencyState::MayFailOver)),
            "outage" => assign(&mut entry, Some(DependencyState::Unavailable)),
            "restored" => assign(&mut entry, None),
            _ => {}
        }
        entry.settle(now);
        (entry.status.state, entry.serving().is_some())
    };
    events.iter().map(step).collect()
}

const SERVES: (TaskState, bool) = (TaskState::Running, true);
const SPARED: (TaskState, bool) = (TaskState::Running, false);
const FAILED: (TaskState, bool) = (TaskState::Failed, false);

#[test]
fn a_task_outlasts_a_failover_that_it_notices_before_the_managers() {
    let events = [
        (0, "primary"),
        (0, "passes"),
        (10, "fails"),
        (30, "outage"),
        (900, "time"),
        (900, "primary"),
        (930, "time"),
        (931, "passes"),
        (2000, "time"),
    ];
    let expected = [
        SERVES, SPARED, SPARED, SPARED, SPARED, SPARED, SERVES, SERVES,
    ];
    assert_eq!(play(&events)[1..], expected);
}

#[test]
fn a_task_fails_if_its_dependencies_do_not_explain_it() {
    let without_outage = [
        (0, "primary"),
        (0, "passes"),
        (10, "fails"),
        (43, "time"),
        (44, "time"),
    ];
    assert_eq!(play(&without_outage)[2..], [SPARED, SPARED, FAILED]);
    let after_restore = [
        (0, "passes"),
        (0, "outage"),
        (10, "fails"),
        (100, "restored"),
        (133, "time"),
        (134, "time"),
    ];
    assert_eq!(play(&after_restore)[2..], [SPARED, SPARED, SPARED, FAILED]);
    let much_later = [
        (0, "passes"),
        (0, "outage"),
        (1, "restored"),
        (99, "time"),
        (100, "fails"),
    ];
    assert_eq!(play(&much_later)[3..], [SERVES, FAILED]);
}

#[test]
fn a_new_task_waits_only_during_an_outage() {
    let starting = (TaskState::Starting, false);
    assert_eq!(
        play(&[(0, "outage"), (60, "fails"), (900, "passes")])[1..],
        [starting, SERVES]
    );
    assert_eq!(play(&[(0, "primary"), (60, "fails")])[1], FAILED);
}
