use std::collections::BTreeMap;
use std::time::Duration;

use crate::command::Command;
use crate::model::{
    ContainerStatus, FailureAction, Probed, Reach, Service, ServiceMode, ServiceSpec, Task,
    TaskState, UpdateOrder, UpdateStrategy,
};
use crate::round::Heard;
use crate::testing::{World, ingress, observed, service_id, spec};
use crate::verdict::{self, Aim, Goal, PATIENCE, Verdict};

/// When each target opens, in seconds after the start. The image of a task names its program.
fn program(task: &Task) -> BTreeMap<u16, u64> {
    match task.spec.containers[0].image.as_str() {
        "good" | "fixed" => [(22, 0), (80, 0)].into(),
        "late" => [(22, 0), (80, 50)].into(),
        "later" => [(22, 0), (80, 100)].into(),
        "slow" => [(22, 90), (80, 100)].into(),
        "moved" => [(22, 0), (81, 0)].into(),
        "bad" | "worse" => [(22, 0)].into(),
        "deaf" => [].into(),
        image => panic!("no program {image}"),
    }
}

/// A service with the targets 22 and 80. No round knows of an earlier one, as after a change of leader.
struct Site {
    world: World,
    /// The fewest tasks that have answered on port 80 during the last command.
    fewest: usize,
    /// How long that command took, in seconds.
    took: u64,
    intermittent: Vec<u16>,
}

impl Site {
    fn new(image: &str, replicas: u32, edit: impl FnOnce(&mut ServiceSpec)) -> Self {
        let mut world = World::new(3);
        let mut web = spec("web", replicas);
        web.ports = vec![ingress(2222, 22), ingress(8080, 80)];
        web.task.containers[0].image = image.to_owned();
        edit(&mut web);
        world.create(1, web);
        let mut site = Self {
            world,
            fewest: 0,
            took: 0,
            intermittent: Vec::new(),
        };
        assert_eq!(site.wait(Aim::Tasks), Ok(()));
        site
    }

    fn service(&self) -> &Service {
        self.world.state.service(&service_id(1)).unwrap()
    }

    fn deploy(&mut self, image: &str) -> Result<(), String> {
        self.change(image, |_| {})
    }

    fn change(&mut self, image: &str, edit: impl FnOnce(&mut ServiceSpec)) -> Result<(), String> {
        self.world.update(1, |spec| {
            spec.task.containers[0].image = image.to_owned();
            edit(spec);
        });
        self.wait(Aim::Update)
    }

    fn roll_back(&mut self) -> Result<(), String> {
        let (id, expected) = (service_id(1), self.service().version);
        let message = "manually requested rollback".to_owned();
        self.world.ok(Command::RollbackService {
            id,
            expected,
            message,
        });
        self.wait(Aim::Rollback)
    }

    fn wait(&mut self, aim: Aim) -> Result<(), String> {
        let goal = Goal {
            aim,
            since: self.world.now,
            earlier_update: None,
            patience: PATIENCE,
        };
        self.fewest = usize::MAX;
        for second in 0..900 {
            self.tick();
            self.took = second;
            self.fewest = self.fewest.min(self.answering());
            match verdict::judge(&self.world.state, &service_id(1), &goal, self.world.now).verdict {
                Verdict::Open => {}
                Verdict::Converged => return Ok(()),
                Verdict::Failed(failure) => return Err(failure.reason),
            }
        }
        panic!("no verdict: {:?}", self.world.lines());
    }

    fn answering(&self) -> usize {
        let members = self.world.members();
        members
            .iter()
            .filter(|task| task.reach(80) == Reach::Answers)
            .count()
    }

    /// One second of the leader and the agents.
    fn tick(&mut self) {
        self.world.pass(Duration::from_secs(1));
        let heard = Heard {
            leader_for: Duration::from_secs(60),
            ..Heard::default()
        };
        self.world.settle_with(&heard, |_| true);
        let placed = self
            .world
            .state
            .tasks()
            .filter(|task| task.is_live() && task.node.is_some());
        for task in placed.cloned().collect::<Vec<_>>() {
            let mut status = observed(&task, task.desired.min(TaskState::Shutdown));
            if task.desired == TaskState::Running {
                status.container = Some(self.container(&task));
            }
            if task.desired > TaskState::Running {
                status.container.clone_from(&task.status.container);
            }
            let (id, by, status) = (task.id, task.node, Box::new(status));
            self.world.ok(Command::ReportTask { id, by, status });
        }
    }

    fn container(&self, task: &Task) -> ContainerStatus {
        let runs = task.status.state == TaskState::Running;
        let age = if runs {
            self.world.now.since(task.status.at).as_secs()
        } else {
            0
        };
        let mut open = program(task);
        open.retain(|_, after| *after <= age);
        let probed = Probed {
            closed: task
                .tcp_targets()
                .filter(|port| !open.contains_key(port))
                .collect(),
            sockets: Vec::new(),
            intermittent: self.intermittent.clone(),
            first_answer: Duration::from_secs(open.values().copied().min().unwrap_or(0)),
        };
        ContainerStatus {
            probed: Some(probed),
            ..ContainerStatus::default()
        }
    }
}

#[track_caller]
fn assert_lost(result: Result<(), String>, target: u16) {
    let expected = format!("a port that was open before the update: nothing listens on {target}");
    assert!(
        result
            .as_ref()
            .is_err_and(|reason| reason.contains(&expected)),
        "{result:?}"
    );
}

#[test]
fn slow_a_version_that_loses_a_port_fails_each_time_and_replaces_at_most_one_task() {
    use FailureAction::{Pause, Rollback};
    use UpdateOrder::{StartFirst, StopFirst};
    let modes = [
        (ServiceMode::Replicated { replicas: 1 }, 1),
        (ServiceMode::Replicated { replicas: 3 }, 3),
        (ServiceMode::Global {}, 3),
    ];
    for (mode, tasks) in modes {
        for (order, action) in [
            (StartFirst, Pause),
            (StartFirst, Rollback),
            (StopFirst, Pause),
            (StopFirst, Rollback),
        ] {
            println!("{mode:?} {order:?} {action:?}");
            let mut site = Site::new("late", 1, |spec| {
                spec.mode = mode;
                spec.update.order = Some(order);
                spec.update.failure_action = Some(action);
            });
            for image in ["bad", "bad", "worse"] {
                assert_lost(site.deploy(image), 80);
                assert!(site.fewest >= tasks - usize::from(order == StopFirst));
                assert!(site.took < 150, "{} s", site.took);
            }
            if action == Pause {
                assert_eq!(site.roll_back(), Ok(()));
            }
            (0..50).for_each(|_| site.tick());
            assert_eq!(site.answering(), tasks);
            assert_eq!(site.deploy("fixed"), Ok(()));
        }
    }
}

#[test]
fn the_error_of_a_single_task_names_the_rollback() {
    let mut site = Site::new("good", 1, |spec| {
        spec.update.order = Some(UpdateOrder::StopFirst)
    });
    let reason = site.deploy("bad").unwrap_err();
    let cure =
        "service web is down: to recover it, run `swarmlet service rollback --check-version ";
    assert!(reason.starts_with(cure), "{reason}");
    assert!((60..80).contains(&site.took), "{} s", site.took);
}

#[test]
fn a_release_that_loses_a_port_is_rolled_back() {
    let releases: [fn(&mut ServiceSpec); 2] = [
        |spec| spec.release.canary = Some("25%".parse().unwrap()),
        |spec| spec.release.strategy = Some(UpdateStrategy::BlueGreen),
    ];
    for release in releases {
        let mut site = Site::new("good", 3, release);
        assert_lost(site.deploy("bad"), 80);
        assert_eq!(site.fewest, 3);
        assert!(site.took < 80, "{} s", site.took);
    }
}

#[test]
fn the_action_continue_replaces_all_tasks_and_the_command_fails() {
    let mut site = Site::new("good", 2, |spec| {
        spec.update.failure_action = Some(FailureAction::Continue)
    });
    assert_lost(site.deploy("bad"), 80);
    assert_eq!(site.answering(), 0);
    assert_lost(site.deploy("bad"), 80);
    assert_eq!(site.roll_back(), Ok(()));
}

#[test]
fn a_published_port_keeps_its_duty_with_another_target() {
    let mut site = Site::new("good", 1, |spec| {
        spec.update.order = Some(UpdateOrder::StopFirst)
    });
    assert_lost(site.change("good", |spec| spec.ports[1].target = 81), 81);
    assert_lost(site.change("bad", |spec| spec.ports[1].target = 82), 82);
    assert_eq!(
        site.change("moved", |spec| spec.ports[1].target = 81),
        Ok(())
    );
    assert_lost(
        site.change("bad", |spec| spec.ports[1].published = 8081),
        81,
    );
}

#[test]
fn each_advice_ends_the_failure() {
    let cures: [fn(&mut ServiceSpec); 2] = [
        |spec| spec.ports.truncate(1),
        |spec| spec.update.progress_deadline = Some(Duration::from_secs(120)),
    ];
    for cure in cures {
        let mut site = Site::new("good", 2, |spec| {
            spec.update.failure_action = Some(FailureAction::Rollback)
        });
        assert_lost(site.deploy("later"), 80);
        assert_eq!(site.change("later", cure), Ok(()));
    }
}

#[test]
fn a_slow_start_has_time_for_its_second_port() {
    let mut site = Site::new("good", 2, |spec| {
        spec.update.order = Some(UpdateOrder::StartFirst)
    });
    assert_eq!(site.deploy("slow"), Ok(()));
    assert_eq!(site.fewest, 2);
}

#[test]
fn a_single_task_without_any_port_is_rolled_back() {
    let mut site = Site::new("good", 1, |spec| {
        spec.update.order = Some(UpdateOrder::StopFirst);
        spec.update.failure_action = Some(FailureAction::Rollback);
    });
    assert_lost(site.deploy("deaf"), 22);
    assert_eq!(site.answering(), 1);
}

#[test]
fn a_port_that_comes_and_goes_or_never_opened_does_not_count() {
    let mut site = Site::new("good", 2, |_| {});
    site.intermittent = vec![80];
    site.tick();
    site.intermittent.clear();
    assert_eq!(site.deploy("bad"), Ok(()));
    assert_eq!(site.deploy("worse"), Ok(()));
}

#[test]
fn the_rollback_of_a_working_version_keeps_its_ports() {
    let mut site = Site::new("bad", 2, |_| {});
    assert_eq!(site.deploy("good"), Ok(()));
    assert_lost(site.roll_back(), 80);
    assert_eq!(site.change("bad", |spec| spec.ports.truncate(1)), Ok(()));
}

#[test]
fn a_lost_port_ends_an_update_without_a_progress_deadline() {
    let mut site = Site::new("good", 1, |spec| {
        spec.update.progress_deadline = Some(Duration::ZERO);
    });
    assert_lost(site.deploy("bad"), 80);
}

#[test]
fn a_version_may_start_as_slowly_as_the_one_before() {
    let mut site = Site::new("good", 1, |spec| {
        spec.update.order = Some(UpdateOrder::StartFirst)
    });
    assert_eq!(site.deploy("slow"), Ok(()));
    let again = site.change("slow", |spec| {
        spec.task.force_update += 1;
        spec.update.order = Some(UpdateOrder::StopFirst);
        spec.update.failure_action = Some(FailureAction::Rollback);
    });
    assert_eq!(again, Ok(()));
}

#[test]
fn scaling_does_not_wait_for_a_port_that_has_never_opened() {
    let mut site = Site::new("bad", 1, |_| {});
    site.world.scale(1, 2);
    assert_eq!(site.wait(Aim::Tasks), Ok(()));
    assert!(site.took < 15, "{} s", site.took);
}
