//! The order in which updates, drains and scalings stop members.

use super::*;

#[test]
fn an_update_replaces_the_primary_last_and_waits_for_its_successor() {
    let mut cluster = Cluster::new();
    cluster
        .0
        .update(1, |spec| spec.update.parallelism = Some(0));
    let goal = cluster.update();
    assert_eq!(cluster.run(40), [2, 3, 1]);
    assert_eq!(cluster.member(1).desired, TaskState::Ready);
    cluster.claim(3, Passes);
    assert!(cluster.run(15).is_empty());
    let report = cluster.judge(1, &goal);
    assert_eq!(
        (report.verdict, report.warnings),
        (Verdict::Converged, vec![])
    );
    assert_eq!(
        cluster.notifications(),
        [""; 0],
        "a switchover is no failover"
    );
}

#[test]
fn a_primary_without_a_successor_starts_again() {
    let mut cluster = Cluster::new();
    let goal = cluster.update();
    cluster.run(95);
    cluster.claim(1, Passes);
    let expected =
        "no other member took over from the primary db.1 within a minute, so it was started again";
    assert_eq!(cluster.judge(1, &goal).warnings, [expected]);
}

#[test]
fn an_update_begins_with_unhealthy_members() {
    for (unhealthy, expected) in [
        (&[3][..], &[3, 2, 1][..]),
        (&[1], &[1]),
        (&[1, 2, 3], &[2, 3, 1]),
    ] {
        let mut cluster = Cluster::new();
        unhealthy.iter().for_each(|slot| cluster.eject(*slot, true));
        cluster.update();
        assert_eq!(cluster.run(55), expected, "{unhealthy:?}");
    }
}

#[test]
fn no_member_stops_during_a_failover_but_a_lasting_outage_can_be_repaired() {
    let mut cluster = Cluster::new();
    cluster.claim(1, Fails);
    (1..=3).for_each(|slot| cluster.eject(slot, true));
    let goal = cluster.update();
    assert!(cluster.run(55).is_empty());
    let outlook = cluster.judge(1, &goal).progress.outlook.unwrap();
    assert!(
        outlook.starts_with("db.2 is replaced once exactly one task passes"),
        "{outlook}"
    );
    assert_eq!(cluster.run(10).len(), 3);
}

#[test]
fn a_drain_stops_one_member_while_the_others_are_healthy() {
    let mut cluster = Cluster::new();
    let hosts = [1, 2].map(|slot| cluster.host(slot));
    cluster.eject(3, true);
    hosts
        .iter()
        .for_each(|host| cluster.0.availability(*host, Availability::Drain));
    assert!(cluster.run(10).is_empty());
    cluster.eject(3, false);
    assert_eq!(cluster.run(5), [1]);
    assert_eq!(cluster.drain_progress(hosts[0]), DrainProgress::Stopping);
    cluster.claim(3, Passes);
    assert!(cluster.run(90).is_empty());
    assert_eq!(
        hosts.map(|host| cluster.drain_progress(host)),
        [DrainProgress::Complete, DrainProgress::Waiting]
    );
    cluster.0.availability(hosts[0], Availability::Active);
    assert_eq!(cluster.run(10), [2]);
}

#[test]
fn a_primary_without_a_successor_returns_to_its_drained_host() {
    for mut cluster in [Cluster::new(), Cluster::with_volumes(&[])] {
        let host = cluster.host(1);
        cluster.0.availability(host, Availability::Drain);
        assert_eq!(cluster.run(65), [1]);
        cluster.claim(1, Passes);
        assert!(cluster.run(90).is_empty());
        assert_eq!(
            (cluster.host(1), cluster.drain_progress(host)),
            (host, DrainProgress::NoTakeover)
        );
        cluster.claim(1, Fails);
        cluster.claim(2, Passes);
        assert_eq!(cluster.run(5), [1]);
    }
}

#[test]
fn scaling_down_keeps_the_primary() {
    let mut cluster = Cluster::new();
    cluster.claim(1, Fails);
    cluster.claim(3, Passes);
    cluster.0.scale(1, 1);
    cluster.run(3);
    assert_eq!(
        (cluster.0.members().len(), cluster.traffic()),
        (1, "db.3 Ready".to_owned())
    );
    for replicas in [0, 1] {
        cluster.0.scale(1, replicas);
        cluster.run(3);
    }
    assert_eq!(
        cluster.0.members()[0].slot,
        3,
        "the other volumes are outdated"
    );
}

#[test]
fn a_scale_down_during_the_drain_of_the_primary_keeps_the_members_that_run() {
    let mut cluster = Cluster::new();
    cluster.0.availability(cluster.host(1), Availability::Drain);
    assert_eq!(cluster.run(5), [1]);
    cluster.0.scale(1, 2);
    assert!(cluster.run(5).is_empty());
    cluster.claim(2, Passes);
    assert!(cluster.run(5).is_empty());
    let mut slots = Vec::from_iter(cluster.0.members().iter().map(|task| task.slot));
    slots.sort_unstable();
    assert_eq!(slots, [2, 3]);
}

#[test]
fn a_scale_down_fails_if_the_remaining_member_turns_unhealthy() {
    for stays_healthy in [true, false] {
        let mut cluster = Cluster::with(&["db"], |db| {
            let health = db.task.containers[0]
                .health
                .insert(crate::model::HealthCheck {
                    test: crate::model::HealthTest::Shell("true".to_owned()),
                    timing: crate::model::HealthTiming::default(),
                });
            (health.timing.interval, health.timing.retries) =
                (Some(Duration::from_secs(2)), Some(2));
            health.timing.timeout = Some(Duration::from_secs(1));
        });
        cluster.0.scale(1, 1);
        let goal = Goal {
            aim: Aim::Tasks,
            ..cluster.goal()
        };
        while cluster
            .0
            .state
            .tasks()
            .filter(|task| task.is_live())
            .count()
            > 1
        {
            assert_eq!(cluster.judge(1, &goal).verdict, Verdict::Open);
            cluster.run(1);
        }
        cluster.run(5);
        let report = cluster.judge(1, &goal);
        assert_eq!(report.verdict, Verdict::Open);
        let outlook = report.progress.outlook.unwrap();
        assert!(
            outlook.starts_with("watches the health of the remaining members"),
            "{outlook}"
        );
        cluster.eject(1, !stays_healthy);
        cluster.run(12);
        assert_eq!(
            cluster.judge(1, &goal).verdict == Verdict::Converged,
            stays_healthy
        );
        assert_eq!(cluster.0.state.tasks().count(), 1);
        cluster.run(60);
        let report = cluster.judge(1, &goal);
        assert_eq!(report.failure().is_none(), stays_healthy, "{report:?}");
        let found = findings::all(&cluster.0.state, cluster.0.now);
        assert_eq!(
            found.iter().any(|finding| finding.is_outage),
            !stays_healthy
        );
        assert_eq!(cluster.notifications().is_empty(), stays_healthy);
    }
}

#[test]
fn scaling_down_removes_a_lost_primary_first() {
    let mut cluster = Cluster::new();
    cluster.0.node_is(cluster.host(1), NodeState::Down);
    cluster.0.scale(1, 2);
    assert!(cluster.run(3).is_empty());
}

#[test]
fn a_slow_shutdown_leaves_time_for_the_takeover() {
    let mut cluster = Cluster::new();
    let host = cluster.host(1);
    cluster.0.availability(host, Availability::Drain);
    cluster.0.settle();
    cluster.0.pass(Duration::from_secs(70));
    assert_eq!(cluster.run(20), [1]);
    assert_eq!(cluster.drain_progress(host), DrainProgress::Stopping);
}

#[test]
fn a_slot_without_a_task_counts_as_an_unhealthy_member() {
    let mut cluster = Cluster::new();
    let standby = cluster.member(2).id;
    cluster.0.update(1, |spec| {
        spec.mode = ServiceMode::Replicated { replicas: 4 };
        spec.task.restart.condition = Some(RestartCondition::None);
        spec.task.force_update += 1;
    });
    cluster.0.settle();
    assert!(cluster.0.state.task(&standby).unwrap().is_member());
    assert_eq!(cluster.run(50), [2, 3, 1]);
    cluster.claim(2, Passes);
    cluster.run(40);

    cluster.0.report(&cluster.member(4).id, TaskState::Failed);
    cluster.run(5);
    let host = cluster.host(3);
    cluster.0.availability(host, Availability::Drain);
    assert!(cluster.run(10).is_empty());
    cluster.0.availability(host, Availability::Active);
    cluster.update();
    assert_eq!(cluster.run(50), [1, 3, 2]);
}

#[test]
fn a_plan_replaces_all_members_and_names_the_switchover() {
    let cluster = Cluster::new();
    let mut spec = Box::new(cluster.service().spec.clone());
    spec.task.force_update += 1;
    let change = plan::Change::UpdateService {
        id: service_id(1),
        expected: cluster.service().version,
        spec,
    };
    let plan = plan::plan(&cluster.0.state, &[change], cluster.0.now, 1).unwrap();
    let replaced = plan
        .steps
        .iter()
        .filter(|step| step.action == plan::Action::Replace);
    let reasons = Vec::from_iter(replaced.map(|step| step.reason.as_deref()));
    assert_eq!(
        reasons,
        [
            Some("the primary: it comes last, with a switchover"),
            None,
            None
        ]
    );
}
