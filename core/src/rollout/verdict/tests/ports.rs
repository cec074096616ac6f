//! What the answers of published ports decide.

use super::*;

#[test]
fn a_service_fails_if_no_published_port_answers() {
    for (sockets, seconds, rest) in [
        (&[][..], 60, ""),
        (&["0.0.0.0:80"], 30, "; the task listens on 80"),
        (
            &["127.0.0.1:8080"],
            30,
            "; the task listens on 8080 only at 127.0.0.1: make it listen on 0.0.0.0",
        ),
    ] {
        let mut waiting = Waiting::new(1, |spec| spec.ports = vec![ingress(8102, 8080)]);
        waiting.probe(&[8080], sockets);
        let expected = format!("service web is not responding: nothing listens on 8080{rest}");
        waiting.becomes(Duration::from_secs(seconds), &expected);
        waiting.probe(&[], &[]);
        assert_eq!(waiting.verdict(), "converged");
    }
}

#[test]
fn a_version_that_does_not_answer_replaces_no_further_task() {
    check_deaf_version(&[], 400, "no progress in 600 s: nothing listens on 8080");
    let cause = "a wrong port: nothing listens on 8080; the task listens on 80";
    check_deaf_version(&["0.0.0.0:80"], 20, cause);
}

/// The update is open after these seconds, and has failed after twice as many.
fn check_deaf_version(sockets: &[&str], seconds: u64, cause: &str) {
    let mut waiting = Waiting::converged(2, |spec| {
        spec.ports = vec![ingress(80, 8080)];
        spec.update.order = Some(UpdateOrder::StartFirst);
    });
    for task in waiting.world.members() {
        waiting.world.probe(&task.id, &[]);
    }
    waiting.world.update(1, |spec| spec.task.force_update += 1);
    waiting.again(Aim::Update);
    waiting.probe(&[8080], sockets);
    let outlook = waiting.report().progress.outlook.unwrap();
    assert!(
        outlook.starts_with("task web.1 has not opened its port; times out in "),
        "{outlook}"
    );
    for expected in [
        "open",
        &format!("service update paused: update paused due to {cause} (web)"),
    ] {
        waiting.world.pass(Duration::from_secs(seconds));
        waiting.world.settle();
        assert_eq!(waiting.verdict(), expected);
        let members = waiting.world.members();
        assert_eq!(
            members
                .iter()
                .filter(|task| task.spec.force_update == 0)
                .count(),
            2
        );
    }
}

#[test]
fn only_ports_that_were_connected_to_answer() {
    let served = |waiting: &Waiting| {
        let ports = waiting.report().ports.into_iter();
        ports
            .map(|port| (port.published, port.answers))
            .collect::<Vec<_>>()
    };
    let mut waiting = Waiting::new(1, |spec| {
        spec.ports = vec![ingress(80, 80), ingress(81, 81)]
    });
    waiting.probe(&[81], &["0.0.0.0:80"]);
    waiting.becomes(Duration::from_secs(60), "converged");
    assert_eq!(served(&waiting), [(80, true)]);
    let closed = "service web: in 1 of 1 tasks, nothing listens on 81; the task listens on 80";
    assert_eq!(waiting.report().warnings, [closed]);

    let problem = PortProblem {
        port: 80,
        protocol: Protocol::Tcp,
        reason: "address in use".to_owned(),
    };
    let (id, problems) = (node_id(2), vec![problem]);
    waiting.world.ok(Command::ReportPorts { id, problems });
    assert_eq!(served(&waiting), []);
    assert_eq!(
        waiting.report().warnings[1],
        "service web: port 80 is not served on n2: address in use"
    );

    let old_node = Waiting::converged(1, |spec| spec.ports = vec![ingress(80, 80)]);
    assert_eq!(served(&old_node), [(80, false)]);
}

#[test]
fn a_port_that_opens_late_gets_no_warning() {
    let mut waiting = Waiting::new(1, |spec| {
        spec.ports = vec![ingress(22, 22), ingress(80, 80)]
    });
    waiting.probe(&[80], &["0.0.0.0:22"]);
    waiting.world.pass(Duration::from_secs(59));
    assert_eq!(waiting.verdict(), "open");
    assert_eq!(waiting.report().progress.slots[0].error, None);
    waiting.probe(&[], &[]);
    assert_eq!(waiting.verdict(), "converged");
    assert_eq!(waiting.report().warnings, [""; 0]);
}

#[test]
fn ports_that_open_on_request_delay_no_update() {
    let range = "service web: ports 31000-31004 are not open; that is fine if its program opens them on request";
    let single = "service web: in 1 of 1 tasks, nothing listens on 31000";
    for (last, seconds, warning) in [(31_004, 10, range), (31_000, 60, single)] {
        let data = Vec::from_iter(31_000..=last);
        let ports = data.iter().chain(&[21]).map(|&port| ingress(port, port));
        let mut waiting = Waiting::new(1, |spec| {
            spec.ports = ports.collect();
            spec.update.order = Some(UpdateOrder::StartFirst);
        });
        waiting.probe(&data, &[]);
        waiting.becomes(Duration::from_secs(seconds), "converged");
        assert_eq!(waiting.report().warnings, [warning]);

        let old = waiting.world.members().remove(0);
        waiting.world.update(1, |spec| spec.task.force_update += 1);
        waiting.again(Aim::Update);
        waiting.probe(&data, &[]);
        waiting.world.pass(MONITOR);
        waiting.world.settle();
        waiting.world.report(&old.id, TaskState::Shutdown);
        waiting.world.settle();
        waiting.becomes(Duration::from_secs(5), "converged");
        assert_eq!(waiting.report().warnings, [""; 0]);
    }
}
