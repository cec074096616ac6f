mod rebuilds;
mod stops;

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

/// db.2 has taken over while the host of db.1 was lost. db.1 has returned, and still passes.
fn with_stale_primary() -> Cluster {
    let mut cluster = Cluster::new();
    let host = cluster.host(1);
    cluster.0.node_is(host, NodeState::Unknown);
    cluster.claim(2, Passes);
    cluster.0.node_is(host, NodeState::Ready);
    cluster.run(5);
    assert_eq!(cluster.traffic(), "db.2 Ready");
    cluster
}

#[test]
fn a_former_primary_does_not_win_against_a_late_check() {
    let mut cluster = with_stale_primary();
    cluster.claim(2, Unanswered);
    cluster.run(10);
    assert_eq!(cluster.traffic(), "db.2 Draining");
    let vacancy = vacancy_in(&cluster.0.state, cluster.service(), cluster.0.now).unwrap();
    assert_eq!(
        vacancy.cause,
        "db.1 passes the primary check, but it has lost that role to db.2, and may lack later writes"
    );
    cluster.claim(2, Passes);
    assert_eq!(cluster.traffic(), "db.2 Ready");
}

#[test]
fn a_former_primary_does_not_win_against_a_silent_node() {
    for (node, expected) in [(NodeState::Unknown, "db.2 Ready"), (NodeState::Down, "")] {
        let mut cluster = with_stale_primary();
        cluster.0.node_is(cluster.host(2), node);
        cluster.run(10);
        assert_eq!(cluster.traffic(), expected, "{node:?}");
    }
}

#[test]
fn a_former_primary_wins_after_either_has_failed_its_check() {
    let mut cluster = with_stale_primary();
    cluster.claim(2, Fails);
    assert_eq!(cluster.traffic(), "db.1 Ready");

    let mut cluster = with_stale_primary();
    cluster.claim(2, Unanswered);
    cluster.claim(1, Fails);
    cluster.claim(1, Passes);
    assert_eq!(cluster.traffic(), "db.1 Ready");
    assert_eq!(cluster.service().primary.deposed_slots, [2]);
}

#[test]
fn dependents_learn_that_there_is_no_primary() {
    use crate::model::DependencyState::{MayFailOver, Unavailable};
    let mut cluster = Cluster::new();
    let mut web = spec("web", 1);
    web.depends_on.push(Dependency {
        service: "db".to_owned(),
        condition: Condition::Started,
    });
    cluster.0.create(2, web);
    cluster.run(2);
    let told = |cluster: &Cluster| {
        let (state, web) = (&cluster.0.state, service_id(2));
        crate::assignment::for_node(state, state.tasks_of(&web))[0].dependencies
    };
    for (claim, expected) in [
        (Unanswered, Unavailable),
        (Fails, Unavailable),
        (Passes, MayFailOver),
    ] {
        cluster.claim(1, claim);
        assert_eq!(told(&cluster), Some(expected), "{claim:?}");
    }
    cluster.0.node_is(cluster.host(1), NodeState::Unknown);
    assert_eq!(told(&cluster), Some(Unavailable));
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
fn a_member_whose_node_was_just_removed_has_not_exited() {
    let mut cluster = Cluster::new();
    let goal = cluster.goal();
    cluster.run(10);
    let id = node_id(cluster.host(2));
    cluster.0.ok(Command::RemoveNode { id });
    assert_eq!(cluster.judge(1, &goal).verdict, Verdict::Converged);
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
