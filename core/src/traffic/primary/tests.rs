use super::*;
use crate::model::PrimaryClaim::{Fails, Passes, Unanswered};
use crate::model::{
    Condition, ContainerStatus, Dependency, Mount, Notifier, RestartCondition, ServiceMode,
    TaskState,
};
use crate::rules::members::{backup_record, hinders_stop};
use crate::testing::{World, ingress, node_id, observed, service_id, spec, volume};
use crate::verdict::{self, Aim, Goal, Verdict};
use crate::{endpoints, exec, findings, notifications, plan};

/// Three healthy members on four nodes, with slot 1 as the primary.
struct Cluster(World);

impl Cluster {
    fn new() -> Self {
        Self::with_volumes(&["db"])
    }

    fn with_volumes(names: &[&str]) -> Self {
        Self::with(names, |_| {})
    }

    fn with(names: &[&str], edit: fn(&mut crate::model::ServiceSpec)) -> Self {
        let mut db = spec("db", 3);
        edit(&mut db);
        db.ports = vec![ingress(5432, 5432)];
        db.task.containers[0].mounts = Vec::from_iter(names.iter().map(|name| Mount {
            target: format!("/{name}"),
            ..volume(&format!("{name}-{{{{.Task.Slot}}}}"))
        }));
        db.task.placement.max_replicas = 1;
        (db.primary.http, db.primary.port) = (Some("/primary".to_owned()), Some(8008));
        let mut cluster = Self(World::new(4));
        cluster.0.create(1, db);
        cluster.run(3);
        cluster.claim(1, Passes);
        cluster.run(40);
        cluster
    }

    fn service(&self) -> &Service {
        self.0.state.service(&service_id(1)).unwrap()
    }

    fn member(&self, slot: u32) -> Task {
        let members = self
            .0
            .members()
            .into_iter()
            .filter(|task| task.slot == slot && task.service_name == "db");
        members.max_by_key(|task| task.status.state).unwrap()
    }

    fn host(&self, slot: u32) -> u8 {
        (1..=4)
            .find(|number| self.member(slot).node == Some(node_id(*number)))
            .unwrap()
    }

    fn report(&mut self, task: &Task, edit: impl FnOnce(&mut ContainerStatus)) {
        let mut status = observed(task, TaskState::Running);
        edit(
            status
                .container
                .insert(task.status.container.clone().unwrap_or_default()),
        );
        let (id, by, status) = (task.id.clone(), task.node.clone(), Box::new(status));
        self.0.ok(Command::ReportTask { id, by, status });
        self.0.settle();
    }

    fn claim(&mut self, slot: u32, claim: PrimaryClaim) {
        self.report(&self.member(slot), |container| {
            container.primary_claim = Some(claim)
        });
    }

    fn eject(&mut self, slot: u32, ejected: bool) {
        self.report(&self.member(slot), |container| container.ejected = ejected);
    }

    /// New members become healthy standbys. Returns the slots whose members have stopped, in order.
    fn run(&mut self, seconds: u32) -> Vec<u32> {
        let mut stopped = Vec::new();
        for _ in 0..seconds {
            self.0.pass(Duration::from_secs(1));
            self.0.settle();
            let state = self.0.state.clone();
            for task in state.tasks().filter(|task| {
                is_on_ready_node(&state, task) && task.is_live() && task.status.state < task.desired
            }) {
                if task.desired == TaskState::Running {
                    self.report(task, |container| container.primary_claim = Some(Fails));
                } else {
                    stopped.extend(task.has_started().then_some(task.slot));
                    self.0.report(&task.id, task.desired);
                }
            }
        }
        stopped
    }

    fn update(&mut self) -> Goal {
        self.0.update(1, |spec| spec.task.force_update += 1);
        self.goal()
    }

    fn goal(&self) -> Goal {
        Goal {
            aim: Aim::Update,
            since: self.0.now,
            earlier_update: None,
            patience: verdict::PATIENCE,
        }
    }

    fn judge(&self, service: u8, goal: &Goal) -> verdict::Report {
        verdict::judge(&self.0.state, &service_id(service), goal, self.0.now)
    }

    fn remove_host(&mut self, slot: u32) {
        self.0.ok(Command::RemoveNode {
            id: node_id(self.host(slot)),
        });
        self.0.settle();
    }

    fn drain_progress(&self, host: u8) -> DrainProgress {
        drain_progress(
            self.service(),
            &Vec::from_iter(self.0.state.tasks().cloned()),
            &node_id(host),
        )
    }

    /// The endpoints of the published port.
    fn traffic(&self) -> String {
        let listener = endpoints::derive(&self.0.state).listeners.remove(0);
        assert!(listener.follows_primary && listener.expects_endpoint);
        let name = |endpoint: &endpoints::Endpoint| {
            format!(
                "{} {:?}",
                self.0.state.task(&endpoint.task).unwrap().name(),
                endpoint.state
            )
        };
        listener.endpoints.iter().map(name).collect()
    }

    fn notifications(&self) -> Vec<String> {
        let mut notifier = Notifier::default();
        notifications::observe(&mut notifier, &self.0.state, &[], self.0.now);
        notifier
            .incidents
            .into_iter()
            .map(|incident| incident.kind)
            .collect()
    }
}

#[test]
fn traffic_follows_the_task_that_alone_passes() {
    let mut cluster = Cluster::new();
    cluster.eject(2, true);
    for (slot, claim, expected) in [
        (2, Passes, "db.1 Ready"),
        (1, Fails, "db.2 Ready"),
        (1, Passes, "db.2 Ready"),
        (3, Passes, "db.2 Ready"),
        (2, Fails, ""),
        (1, Fails, "db.3 Ready"),
        (3, Unanswered, "db.3 Draining"),
        (1, Passes, "db.1 Ready"),
    ] {
        cluster.claim(slot, claim);
        assert_eq!(cluster.traffic(), expected, "after {slot} {claim:?}");
    }
    assert_eq!(cluster.notifications(), ["failover"]);
}

#[test]
fn the_pass_of_a_silent_node_yields_to_any_other() {
    let mut cluster = Cluster::new();
    cluster.0.node_is(cluster.host(1), NodeState::Unknown);
    assert_eq!(cluster.traffic(), "db.1 Ready");
    cluster.claim(2, Passes);
    assert_eq!(cluster.traffic(), "db.2 Ready");
    cluster.0.node_is(cluster.host(2), NodeState::Down);
    cluster.0.node_is(cluster.host(1), NodeState::Ready);
    cluster.0.settle();
    assert_eq!(
        cluster.traffic(),
        "",
        "the pass of db.1 is from before its absence"
    );
}

#[test]
fn two_primaries_and_none_are_findings_if_they_last() {
    for (slot, claim, kind) in [(2, Passes, "several-primaries"), (1, Fails, "no-primary")] {
        let mut cluster = Cluster::new();
        cluster.claim(slot, claim);
        cluster.run(20);
        assert_eq!(cluster.notifications(), [""; 0]);
        cluster.run(41);
        assert_eq!(cluster.notifications(), [kind]);
        assert_eq!(findings::is_outage_kind(kind), claim == Fails);
    }
}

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
fn a_member_without_one_of_its_volumes_waits_for_a_primary() {
    let mut cluster = Cluster::with_volumes(&["db", "conf"]);
    cluster.0.report(&cluster.member(1).id, TaskState::Failed);
    cluster.0.ok(Command::RemoveVolume {
        name: "db-1".to_owned(),
    });
    cluster.run(5);
    assert_eq!(cluster.member(1).node, None);
}

#[test]
fn a_service_that_is_created_again_starts_no_empty_member_without_a_primary() {
    let mut cluster = Cluster::new();
    let spec = cluster.service().spec.clone();
    cluster.0.ok(Command::RemoveService { id: service_id(1) });
    cluster.run(5);
    cluster.0.ok(Command::RemoveVolume {
        name: "db-1".to_owned(),
    });
    cluster.0.create(1, spec);
    cluster.run(5);
    assert_eq!(cluster.member(1).node, None);
    cluster.claim(2, Passes);
    assert!(cluster.member(1).node.is_some());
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
fn a_primary_in_a_slot_beyond_the_replicas_can_be_moved_and_backed_up() {
    let mut cluster = Cluster::new();
    cluster.claim(1, Fails);
    cluster.claim(3, Passes);
    cluster.0.update(1, |spec| {
        spec.mode = ServiceMode::Replicated { replicas: 1 }
    });
    cluster.run(10);
    cluster.0.ok(Command::RemoveVolume {
        name: "db-1".to_owned(),
    });
    let state = &cluster.0.state;
    assert_eq!(hinders_stop(state, &["db-3".to_owned()]), None);
    assert_eq!(backup_record(state, "db-1").unwrap().name, "db-3");
}

#[test]
fn a_lost_member_is_rebuilt_only_while_a_primary_serves() {
    let mut cluster = Cluster::new();
    cluster.remove_host(1);
    cluster.run(90);
    let reason = cluster.member(1).status.error.unwrap();
    assert!(
        reason.ends_with("copies the data once its service has a primary"),
        "{reason}"
    );
    cluster.0.ok(Command::RemoveVolume {
        name: "db-1".to_owned(),
    });
    cluster.run(5);
    assert_eq!(cluster.member(1).node, None);
    cluster.claim(2, Passes);
    cluster.run(3);
    cluster.claim(2, Fails);
    cluster.claim(1, Passes);
    assert_eq!(cluster.traffic(), "db.1 Ready");
}

#[test]
fn a_scale_up_waits_for_the_standby_that_an_unhealthy_primary_needs() {
    let mut cluster = Cluster::new();
    cluster.0.scale(1, 1);
    cluster.run(5);
    cluster.eject(1, true);
    cluster.0.scale(1, 2);
    let goal = Goal {
        aim: Aim::Tasks,
        ..cluster.goal()
    };
    cluster.0.settle();
    let standby = cluster.member(2);
    cluster.0.report(&standby.id, TaskState::Starting);
    cluster.0.pass(Duration::from_secs(200));
    assert_eq!(cluster.judge(1, &goal).verdict, Verdict::Open);
    cluster.run(70);
    assert!(cluster.judge(1, &goal).failure().is_some());
}

#[test]
fn a_member_is_not_offered_its_removed_volume_while_a_primary_serves() {
    use crate::volumes::{old_copies, report};
    let mut cluster = Cluster::new();
    let (name, mut list) = ("db-2".to_owned(), crate::model::VolumeList::default());
    list.volumes.push(crate::model::ReportedVolume {
        name: name.clone(),
        identity: "old".to_owned(),
        ..Default::default()
    });
    cluster
        .0
        .ok(report(&cluster.0.state, &node_id(cluster.host(2)), &list).unwrap());
    cluster.0.scale(1, 1);
    cluster.run(5);
    cluster.0.ok(Command::RemoveVolume { name });
    for (claim, advice) in [(Passes, "copies the primary"), (Fails, "volume use")] {
        cluster.claim(1, claim);
        let text = old_copies(&cluster.0.state, "db-2").unwrap();
        assert!(text.contains(advice), "{text}");
    }
}

#[test]
fn the_latest_backup_is_not_restored_for_a_lost_or_rebuilt_member() {
    use crate::losses::{Request, assess};
    let mut cluster = Cluster::new();
    let is_refused = |cluster: &Cluster, volume, backup_at| {
        assess(
            &cluster.0.state,
            Request::RestoreLatest { volume, backup_at },
        )
        .is_err()
    };
    let before = Some(cluster.0.now);
    cluster.run(1);
    assert!(!is_refused(&cluster, "db-2", before));
    cluster.0.node_is(cluster.host(2), NodeState::Down);
    assert!(is_refused(&cluster, "db-2", before) && is_refused(&cluster, "db-2", None));
    assert!(!is_refused(&cluster, "db-1", before) && !is_refused(&cluster, "db-9", before));
    cluster.remove_host(2);
    for _ in 0..30 {
        assert!(is_refused(&cluster, "db-2", before));
        cluster.run(1);
    }
    assert!(cluster.service().primary.empty_volumes.is_empty());
    // A later backup, or one of earlier data.
    assert!(
        !is_refused(&cluster, "db-2", Some(cluster.0.now)) && !is_refused(&cluster, "db-2", None)
    );
    cluster.claim(1, Fails);
    assert!(!is_refused(&cluster, "db-2", before));
}

#[test]
fn an_empty_member_gets_no_traffic_if_the_primary_is_lost_during_its_copy() {
    let mut cluster = Cluster::new();
    cluster.remove_host(3);
    cluster.0.node_is(cluster.host(1), NodeState::Down);
    cluster.run(10);
    cluster.claim(3, Passes);
    assert_eq!(cluster.traffic(), "");
    let cause = vacancy_in(&cluster.0.state, cluster.service(), cluster.0.now)
        .unwrap()
        .cause;
    assert!(
        cause.starts_with("db.3 passes the primary check, but it started empty"),
        "{cause}"
    );
    cluster.claim(2, Passes);
    assert_eq!(cluster.traffic(), "db.2 Ready");
}

#[test]
fn a_partial_copy_stays_known_without_its_service_or_its_check() {
    for removes_service in [true, false] {
        let mut cluster = Cluster::new();
        cluster.remove_host(3);
        cluster.claim(1, Fails);
        cluster.run(3);
        cluster.claim(3, Passes);
        let db = cluster.service().spec.clone();
        if removes_service {
            cluster.0.ok(Command::RemoveService { id: service_id(1) });
            cluster.run(60);
            cluster.0.create(1, db);
        } else {
            cluster.0.update(1, |spec| {
                (spec.primary.http, spec.primary.port) = (None, None)
            });
            cluster.run(3);
            cluster.0.update(1, |spec| spec.primary = db.primary);
        }
        cluster.run(5);
        assert_eq!(cluster.service().primary.empty_volumes, ["db-3"]);
        assert_eq!(cluster.member(3).node.is_none(), removes_service);
        assert_eq!(cluster.traffic(), "");

        cluster.claim(2, Passes);
        cluster.run(3);
        cluster.claim(3, Fails);
        cluster.claim(2, Fails);
        cluster.claim(3, Passes);
        assert_eq!(cluster.traffic(), "db.3 Ready");
    }
}

#[test]
fn a_service_whose_volumes_were_all_given_up_starts_again() {
    let mut cluster = Cluster::new();
    (1..=3).for_each(|slot| cluster.remove_host(slot));
    for slot in 1..=3 {
        assert_eq!(cluster.0.spread(), [0]);
        cluster.0.ok(Command::RemoveVolume {
            name: format!("db-{slot}"),
        });
        cluster.run(2);
    }
    assert_eq!(cluster.0.spread(), [1]);
    assert_eq!(cluster.service().primary.empty_volumes, [""; 0]);
}

#[test]
fn only_service_healthy_waits_for_a_primary() {
    for (condition, waits) in [(Condition::Started, false), (Condition::Healthy, true)] {
        let mut cluster = Cluster::new();
        cluster.claim(1, Fails);
        let (mut web, goal) = (spec("web", 1), cluster.goal());
        web.depends_on = vec![Dependency {
            service: "db".to_owned(),
            condition,
        }];
        cluster.0.create(2, web);
        cluster.run(65);
        assert_eq!(cluster.judge(2, &goal).failure().is_some(), waits);
        cluster.0.node_is(cluster.host(1), NodeState::Down);
        cluster.claim(2, Passes);
        cluster.run(15);
        assert_eq!(cluster.judge(2, &goal).verdict, Verdict::Converged);
    }
}

#[test]
fn a_wrong_check_replaces_no_task_and_fails_its_command() {
    let mut cluster = Cluster::new();
    let goal = cluster.goal();
    cluster.0.update(1, |spec| spec.primary.port = Some(8009));
    assert_eq!(cluster.judge(1, &goal).verdict, Verdict::Open);
    (1..=3).for_each(|slot| cluster.claim(slot, Unanswered));
    assert!(cluster.run(61).is_empty());
    let reason = cluster.judge(1, &goal).failure().unwrap().reason.clone();
    assert!(
        reason.contains("has no primary, because no task answers the primary check"),
        "{reason}"
    );
}

#[test]
fn the_name_of_the_service_stands_for_its_primary() {
    let mut cluster = Cluster::new();
    let named = |cluster: &Cluster| {
        exec::tasks_named_by(&cluster.0.state, cluster.service())
            .map(|tasks| Vec::from_iter(tasks.iter().map(|task| task.slot)))
    };
    cluster.claim(1, Fails);
    assert_eq!(
        named(&cluster),
        Err(exec::NoTask::NoPrimary("db".to_owned()))
    );
    cluster.claim(2, Passes);
    assert_eq!(named(&cluster), Ok(vec![2]));
}

#[test]
fn a_lost_or_drained_standby_fails_no_command_but_a_broken_one_does() {
    type Fault = fn(&mut Cluster);
    let faults: [(Fault, bool); 3] = [
        (
            |cluster| cluster.0.node_is(cluster.host(2), NodeState::Down),
            true,
        ),
        (
            |cluster| cluster.0.availability(cluster.host(2), Availability::Drain),
            true,
        ),
        (|cluster| cluster.eject(2, true), false),
    ];
    for (fault, converges) in faults {
        let mut cluster = Cluster::new();
        let goal = cluster.goal();
        fault(&mut cluster);
        cluster.run(70);
        let report = cluster.judge(1, &goal);
        assert_eq!(
            report.verdict == Verdict::Converged,
            converges,
            "{report:?}"
        );
        assert_eq!(
            report.warnings.concat().contains("the host of db.2"),
            converges
        );
    }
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
