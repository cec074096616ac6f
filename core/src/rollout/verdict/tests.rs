use std::net::SocketAddr;

use super::*;
use crate::command::Command;
use crate::model::{
    Availability, ContainerStatus, Dependency, FailureAction, NodeState, PortProblem, Probed,
    Protocol, ServiceMode, ServiceSpec, TaskStatus, UpdateOrder,
};
use crate::testing::{World, ingress, node_id, observed, service_id, spec};

mod ports;
mod slow_drain;
mod waits;

const MONITOR: Duration = Duration::from_secs(5);
const MOMENT: Duration = Duration::from_millis(1);

/// A cluster of two nodes, and a user who waits for its first service.
struct Waiting {
    world: World,
    goal: Goal,
}

impl Waiting {
    fn new(replicas: u32, edit: impl FnOnce(&mut ServiceSpec)) -> Self {
        let mut world = World::new(2);
        world.pass(PATIENCE);
        let mut web = spec("web", replicas);
        edit(&mut web);
        world.create(1, web);
        world.settle();
        let goal = Goal {
            aim: Aim::Tasks,
            since: world.now,
            earlier_update: None,
            patience: PATIENCE,
        };
        Self { world, goal }
    }

    fn converged(replicas: u32, edit: impl FnOnce(&mut ServiceSpec)) -> Self {
        let mut waiting = Self::new(replicas, edit);
        waiting.world.run_all();
        waiting.becomes(MONITOR, "converged");
        waiting
    }

    /// The user runs another command.
    fn again(&mut self, aim: Aim) {
        (self.goal.aim, self.goal.since) = (aim, self.world.now);
        self.world.settle();
    }

    fn report(&self) -> Report {
        judge(
            &self.world.state,
            &service_id(1),
            &self.goal,
            self.world.now,
        )
    }

    fn verdict(&self) -> String {
        match self.report().verdict {
            Verdict::Open => "open".to_owned(),
            Verdict::Converged => "converged".to_owned(),
            Verdict::Failed(failure) => match failure.task {
                Some(task) => failure.reason.replace(task.as_str(), "T"),
                None => failure.reason,
            },
        }
    }

    /// The verdict comes after exactly this time.
    #[track_caller]
    fn becomes(&mut self, time: Duration, expected: &str) {
        self.world.pass(time - MOMENT);
        assert_eq!(self.verdict(), "open");
        self.world.pass(MOMENT);
        assert_eq!(self.verdict(), expected);
    }

    /// Changes the status of the newest task of a service's first slot.
    fn tell(&mut self, service: u8, state: TaskState, edit: impl FnOnce(&mut TaskStatus)) {
        let (id, mut members) = (service_id(service), self.world.members());
        members.retain(|task| task.service == id && task.slot == 1);
        let task = members.iter().max_by_key(|task| task.spec_version).unwrap();
        let mut status = observed(task, state);
        edit(&mut status);
        self.world.ok(Command::ReportTask {
            id: task.id.clone(),
            by: task.node.clone(),
            status: Box::new(status),
        });
        self.world.settle();
    }

    fn fail(&mut self, service: u8) {
        self.tell(service, TaskState::Failed, |status| {
            status.error = Some("exit (3)".to_owned())
        });
    }

    /// Lets the back-off pass, and the next task run.
    fn restart(&mut self) {
        self.world.pass(Duration::from_secs(10));
        self.world.settle();
        self.world.run_all();
    }

    fn probe(&mut self, closed: &[u16], sockets: &[&str]) {
        let sockets: Vec<SocketAddr> = sockets.iter().map(|one| one.parse().unwrap()).collect();
        let closed = closed.to_vec();
        self.tell(1, TaskState::Running, |status| {
            status.container = Some(ContainerStatus {
                address: Some([172, 17, 0, 2].into()),
                probed: Some(Probed {
                    closed,
                    sockets,
                    ..Probed::default()
                }),
                ..ContainerStatus::default()
            });
        });
    }
}

fn once(spec: &mut ServiceSpec) {
    spec.task.restart.condition = Some(RestartCondition::None);
}

fn needs(name: &str, condition: Condition) -> Vec<Dependency> {
    let service = name.to_owned();
    vec![Dependency { service, condition }]
}

#[test]
fn a_task_that_uses_up_a_long_start_period_fails_the_service_at_once() {
    let mut waiting = Waiting::new(1, |_| {});
    waiting.tell(1, TaskState::Starting, |_| {});
    waiting.world.pass(Duration::from_secs(300));
    assert_eq!(waiting.verdict(), "open");
    waiting.tell(1, TaskState::Failed, |status| {
        TaskStatus::NEVER_HEALTHY.clone_into(&mut status.message);
        status.error = Some("unhealthy container".to_owned());
    });
    let expected = "service web: task web.1 did not become healthy in its start period: unhealthy container; if it \
                    needs more time, raise start_period or --health-start-period";
    assert_eq!(waiting.verdict(), expected);
    // The next command waits for the next task.
    waiting.world.pass(MOMENT);
    waiting.again(Aim::Tasks);
    assert_eq!(waiting.verdict(), "open");
}

#[test]
fn a_new_service_is_watched_as_long_as_an_updated_one() {
    let mut waiting = Waiting::new(2, |spec| spec.update.monitor = Some(MONITOR * 4));
    waiting.world.pass(MONITOR * 8);
    assert_eq!(waiting.verdict(), "open");
    waiting.world.run_all();
    assert_eq!(waiting.report().progress.watching, Some(MONITOR * 4));
    waiting.becomes(MONITOR * 4, "converged");
    assert_eq!(Waiting::new(0, |_| {}).verdict(), "converged");
}

#[test]
fn further_tasks_of_a_proved_version_get_a_glance() {
    let mut waiting = Waiting::converged(1, |_| {});
    waiting.world.scale(1, 3);
    waiting.again(Aim::Tasks);
    waiting.world.run_all();
    waiting.becomes(GLANCE, "converged");
    waiting.world.scale(1, 1);
    assert_eq!(waiting.verdict(), "open");
    waiting.again(Aim::Tasks);
    assert_eq!(waiting.verdict(), "converged");
}

#[test]
fn a_crash_loop_fails_whether_or_not_anything_has_changed() {
    let mut waiting = Waiting::new(1, |_| {});
    for _ in 0..MAX_FAILURES {
        assert_eq!(waiting.verdict(), "open");
        waiting.restart();
        waiting.world.pass(Duration::from_secs(3));
        waiting.fail(1);
    }
    let expected = "service web: a task failed 3 times in a row and is restarted with increasing delays: exit (3)";
    assert_eq!(waiting.verdict(), expected);
    assert!(waiting.report().failure().unwrap().task.is_some());
    waiting.again(Aim::Update);
    assert_eq!(waiting.verdict(), expected);
    waiting.restart();
    waiting.becomes(STABLE_RUN, "converged");
}

#[test]
fn a_slot_that_has_failed_is_watched_longer() {
    let mut waiting = Waiting::converged(1, |_| {});
    waiting.fail(1);
    assert_eq!(waiting.report().progress.first_error(), Some("exit (3)"));
    waiting.restart();
    assert_eq!(waiting.report().progress.first_error(), None);
    waiting.becomes(MONITOR * 3, "converged");
}

#[test]
fn an_update_counts_only_new_tasks_and_fails_in_dockers_words() {
    for (action, expected) in [
        (
            FailureAction::Pause,
            "service update paused: web.1: exit (3) (update paused due to failure or early termination of task T)",
        ),
        (
            FailureAction::Rollback,
            "service rolled back: rollback completed (web.1: exit (3))",
        ),
    ] {
        let mut waiting = Waiting::converged(2, |spec| spec.update.failure_action = Some(action));
        waiting
            .world
            .update(1, |spec| spec.task.containers[0].image = "v2".to_owned());
        waiting.again(Aim::Update);
        assert_eq!(
            (
                waiting.verdict().as_str(),
                waiting.report().progress.running
            ),
            ("open", 0)
        );
        waiting.fail(1);
        assert_eq!(waiting.verdict(), expected);
        if action == FailureAction::Rollback {
            waiting.again(Aim::Rollback);
            assert_eq!(waiting.verdict(), "converged");
        }
    }
}

#[test]
fn a_retry_between_two_crashes_does_not_complete_an_update() {
    let mut waiting = Waiting::converged(1, |_| {});
    let old = waiting.world.members().remove(0);
    waiting.world.update(1, |spec| spec.task.force_update += 1);
    waiting.again(Aim::Update);
    waiting.tell(1, TaskState::Ready, |_| {});
    waiting.world.report(&old.id, TaskState::Shutdown);
    waiting.restart();
    waiting.fail(1);
    waiting.restart();
    waiting.world.update(1, |_| {});
    waiting.again(Aim::Update);
    assert!(
        waiting
            .world
            .state
            .service(&service_id(1))
            .unwrap()
            .is_updating()
    );
}

#[test]
fn an_update_fails_if_its_tasks_keep_crashing_after_the_monitor_time() {
    let mut waiting = Waiting::converged(2, |_| {});
    let old = waiting
        .world
        .members()
        .into_iter()
        .find(|task| task.slot == 1);
    waiting.world.update(1, |spec| spec.task.force_update += 1);
    waiting.again(Aim::Update);
    waiting.tell(1, TaskState::Ready, |_| {});
    waiting.world.report(&old.unwrap().id, TaskState::Shutdown);
    for _ in 0..MAX_FAILURES {
        assert_eq!(waiting.verdict(), "open");
        waiting.restart();
        waiting.world.pass(MONITOR);
        waiting.fail(1);
    }
    assert!(waiting.verdict().contains("a task failed 3 times in a row"));
}

#[test]
fn an_update_before_the_command_says_nothing_about_it() {
    let mut waiting = Waiting::converged(1, |_| {});
    waiting.world.update(1, |spec| spec.task.force_update += 1);
    waiting.again(Aim::Update);
    waiting.fail(1);
    assert!(waiting.verdict().starts_with("service update paused"));
    let service = waiting.world.state.service(&service_id(1)).unwrap();
    waiting.goal.earlier_update = service
        .update_status
        .as_ref()
        .map(|status| status.started_at);
    assert!(waiting.report().failure().is_none());
}

#[test]
fn a_job_is_waited_for() {
    let as_job = |spec: &mut ServiceSpec| {
        once(spec);
        spec.mode = ServiceMode::ReplicatedJob {
            max_concurrent: 1,
            total_completions: 1,
        };
    };
    let failed = "job web failed: 1 of 1 tasks failed and are not restarted: exit (3)";
    for (is_job, fails) in [(true, true), (true, false), (false, true), (false, false)] {
        let mut waiting = Waiting::new(1, if is_job { as_job } else { once });
        if !is_job {
            let mut other = spec("other", 0);
            other.depends_on = needs("web", Condition::Completed);
            waiting.world.create(2, other);
        }
        waiting.world.run_all();
        waiting.world.pass(Duration::from_secs(3600));
        assert_eq!(waiting.verdict(), "open");
        match fails {
            true => waiting.fail(1),
            false => waiting.tell(1, TaskState::Complete, |_| {}),
        }
        assert_eq!(waiting.verdict(), if fails { failed } else { "converged" });
    }
}

#[test]
fn a_service_that_may_be_a_job_is_watched_longer() {
    let mut waiting = Waiting::new(1, once);
    waiting.world.run_all();
    waiting.becomes(MAYBE_JOB, "converged");
    assert!(waiting.report().warnings[0].contains("replicated-job"));
    waiting.fail(1);
    let expected = "service web will not converge: 1 of 1 tasks ended, and the restart policy does not replace them: exit (3)";
    assert_eq!(waiting.verdict(), expected);

    let mut ends = Waiting::new(1, once);
    ends.tell(1, TaskState::Complete, |_| {});
    assert_eq!(ends.verdict(), "converged");
    let mut server = Waiting::converged(1, |server| {
        once(server);
        server.ports = vec![ingress(80, 80)];
    });
    server.tell(1, TaskState::Complete, |_| {});
    assert!(
        server
            .verdict()
            .starts_with("service web publishes a port, but task web.1 has exited")
    );
}

#[test]
fn tasks_without_a_node_fail_after_the_patience() {
    let nowhere = |spec: &mut ServiceSpec| {
        spec.task
            .placement
            .constraints
            .push("node.labels.a==b".parse().unwrap());
    };
    let why = "no suitable node (scheduling constraints not satisfied on 2 nodes); they start once a node can run them";
    let mut waiting = Waiting::new(2, nowhere);
    waiting.becomes(
        PATIENCE,
        &format!("service web: 2 of 2 tasks wait for a node: {why}"),
    );
    waiting.world.label(1, "a", "b");
    assert_eq!(
        waiting.verdict(),
        "open",
        "the scheduler has not seen the label yet"
    );

    let mut global = Waiting::new(1, |spec| {
        nowhere(spec);
        spec.mode = ServiceMode::Global {};
    });
    global.goal.patience = PATIENCE * 3;
    global.becomes(PATIENCE * 3, &format!("service web has no tasks: {why}"));
}

#[test]
fn a_global_service_counts_the_nodes() {
    let mut waiting = Waiting::converged(1, |spec| spec.mode = ServiceMode::Global {});
    waiting.world.availability(1, Availability::Pause);
    let progress = waiting.report().progress;
    assert_eq!((progress.running, progress.total), (2, 2));
    assert!(progress.slots.iter().all(|slot| slot.node.is_some()));
}

#[test]
fn a_task_on_a_silent_node_does_not_count() {
    let mut waiting = Waiting::converged(2, |_| {});
    waiting.world.node_is(2, NodeState::Unknown);
    assert_eq!(
        (
            waiting.verdict().as_str(),
            waiting.report().progress.running
        ),
        ("open", 1)
    );
}

#[test]
fn a_task_that_moves_counts_until_its_successor_runs() {
    let mut waiting = Waiting::converged(2, |_| {});
    waiting.world.availability(2, Availability::Drain);
    waiting.again(Aim::Tasks);
    let progress = waiting.report().progress;
    assert_eq!((progress.running, progress.relieving), (1, 1));
    assert_eq!(waiting.verdict(), "open");
}

#[test]
fn tasks_that_neither_start_nor_fail_have_a_deadline() {
    let mut waiting = Waiting::new(1, |_| {});
    let task = waiting.world.members().remove(0);
    waiting.world.hinders(&task.id);
    let expected = "service web made no progress in 600 s: the registry does not answer";
    waiting.becomes(Duration::from_secs(600), expected);

    let mut waiting = Waiting::new(1, |_| {});
    waiting.tell(1, TaskState::Running, |status| {
        status.container.get_or_insert_default().ejected = true;
    });
    waiting.becomes(UNHEALTHY, "service web: task web.1 fails its checks");
}

#[test]
fn a_service_fails_with_the_one_that_it_waits_for() {
    let mut waiting = Waiting::new(1, |spec| {
        spec.depends_on = needs("migrate", Condition::Completed)
    });
    assert_eq!(
        waiting.verdict(),
        "service web keeps waiting: service migrate does not exist"
    );
    let mut migrate = spec("migrate", 1);
    once(&mut migrate);
    waiting.world.create(2, migrate);
    waiting.restart();
    waiting.world.pass(Duration::from_secs(3600));
    assert_eq!(waiting.verdict(), "open");
    assert_eq!(waiting.report().progress.waits_for, ["migrate"]);
    waiting.fail(2);
    let expected = "service web keeps waiting: job migrate failed: 1 of 1 tasks failed and are not restarted: exit (3)";
    assert_eq!(waiting.verdict(), expected);
    assert_eq!(waiting.report().failure().unwrap().service, "migrate");
}

#[test]
fn a_service_that_has_ended_never_becomes_healthy() {
    let mut waiting = Waiting::new(1, |spec| spec.depends_on = needs("db", Condition::Healthy));
    let mut db = spec("db", 1);
    once(&mut db);
    waiting.world.create(2, db);
    waiting.world.settle();
    waiting.tell(2, TaskState::Complete, |_| {});
    let expected = "service web keeps waiting: service db must be healthy first, but it has exited";
    assert_eq!(waiting.verdict(), expected);
}

#[test]
fn a_removed_service_has_failed() {
    let mut waiting = Waiting::new(1, |_| {});
    waiting
        .world
        .ok(Command::RemoveService { id: service_id(1) });
    assert_eq!(waiting.verdict(), "service web was removed in the meantime");
}
