mod answers;
mod cohorts;

use super::*;
use crate::endpoints::{self, EndpointState};
use crate::model::{
    Availability, Condition, Dependency, EndpointMode, LbPolicy, NodeState, OperationAction,
    OperationId, PortMode, Served, ServiceMode, ServiceSpec, Task, TaskState, UpdateStrategy,
};
use crate::operations::plan_move;
use crate::round;
use crate::testing::{World, ingress, node_id, service_id, spec, volume};
use crate::verdict::{self, Aim, Goal, Report, Verdict};

pub(super) const BAKE: Duration = Duration::from_secs(60);

pub(super) type Edit = fn(&mut ServiceSpec);

pub(super) fn canary(spec: &mut ServiceSpec) {
    spec.release.canary = "25%".parse().ok();
}

pub(super) fn blue_green(spec: &mut ServiceSpec) {
    spec.release.strategy = Some(UpdateStrategy::BlueGreen);
}

/// Three nodes whose agents obey at once, and four tasks of `web` behind port 80 and the test port 81.
pub(super) struct Rig {
    pub(super) world: World,
    pub(super) heard: Heard,
}

impl Rig {
    /// The update from image `1` to image `2` has just been accepted.
    pub(super) fn new(edit: impl FnOnce(&mut ServiceSpec)) -> Self {
        let mut web = spec("web", 4);
        web.task.containers[0].image = "1".to_owned();
        web.ports = vec![ingress(80, 80), ingress(81, 80)];
        web.release.bake = Some(BAKE);
        web.release.test = Some("81".to_owned());
        let heard = Heard {
            counted: Vec::new(),
            leader_for: REPORTS_ARRIVE,
        };
        let world = World::new(3);
        let mut rig = Self { world, heard };
        rig.world.create(1, web);
        rig.run(10);
        rig.world.update(1, |spec| {
            spec.task.containers[0].image = "2".to_owned();
            edit(spec);
        });
        rig
    }

    /// The same, a few seconds after the new tasks have become ready.
    fn ready(edit: impl FnOnce(&mut ServiceSpec)) -> Self {
        let mut rig = Self::new(edit);
        rig.run(8);
        rig
    }

    pub(super) fn run(&mut self, seconds: u64) {
        for _ in 0..seconds {
            self.world.settle_with(&self.reports(), |_| true);
            for task in self.world.members() {
                if task.node.is_some() && task.status.state < TaskState::Ready {
                    self.world.report(&task.id, TaskState::Ready);
                }
            }
            self.world.run_all();
            let tasks = self.world.state.tasks();
            let leaving = tasks.filter(|task| task.is_live() && !task.is_member());
            let leaving: Vec<Task> = leaving.cloned().collect();
            for task in leaving {
                let (id, desired) = (task.id.clone(), TaskState::Shutdown);
                self.world.ok(Command::SetDesired { id, desired });
                let now = self.world.state.task(&task.id);
                if now.is_some_and(|now| now.is_live() && now.node.is_some()) {
                    self.world.report(&task.id, TaskState::Shutdown);
                }
            }
            self.decide();
            self.world.pass(Duration::from_secs(1));
        }
    }

    fn reports(&self) -> round::Heard {
        round::Heard {
            leader_for: self.heard.leader_for,
            counted: self.heard.counted.clone(),
            ..round::Heard::default()
        }
    }

    fn decide(&mut self) {
        self.world.propose(self.world.round(self.reports()));
    }

    pub(super) fn service(&self) -> &Service {
        self.world.state.service(&service_id(1)).unwrap()
    }

    pub(super) fn phase(&self) -> Option<ReleasePhase> {
        self.service().release().map(|release| release.phase)
    }

    fn status(&self) -> &UpdateStatus {
        self.service().update_status.as_ref().unwrap()
    }

    /// Reports errors and requests of the new and of the old version, and lets the leader decide.
    fn count(&mut self, new: (u64, u64), old: (u64, u64)) {
        let served = |(errors, requests)| Served {
            requests,
            errors,
            ..Served::default()
        };
        self.heard.counted = vec![Counted {
            cohorts: Vec::new(),
            service: service_id(1),
            round: self.service().release().unwrap().round,
            counts: ReleaseCounts {
                new: served(new),
                old: served(old),
            },
        }];
        self.decide();
    }

    /// The images of all members, sorted.
    fn images(&self) -> String {
        images(self.world.members().iter())
    }

    /// The images that get new connections on a port.
    fn serving(&self, port: u16) -> String {
        let table = endpoints::derive(&self.world.state);
        let mut listeners = table.listeners.iter();
        let listener = listeners.find(|one| one.listen.port == port).unwrap();
        let ready = listener.endpoints.iter();
        let ready = ready.filter(|one| one.state == EndpointState::Ready);
        images(ready.filter_map(|one| self.world.state.task(&one.task)))
    }

    /// Lets all running tasks of an image fail.
    fn crash(&mut self, image: &str) {
        for task in self.world.members() {
            if task.spec.containers[0].image == image && task.status.state == TaskState::Running {
                self.world.report(&task.id, TaskState::Failed);
            }
        }
    }

    fn promote(&mut self) -> Result<bool, NoPromotion> {
        let command = promote(
            &self.world.state,
            self.service(),
            &self.heard,
            self.world.now,
        )?;
        let is_change = command.is_some();
        self.world.propose(command);
        Ok(is_change)
    }

    fn deploy(&mut self, image: &str) {
        self.world.update(1, |spec| {
            image.clone_into(&mut spec.task.containers[0].image);
        });
    }

    fn report(&self) -> Report {
        let goal = Goal {
            aim: Aim::Update,
            since: Timestamp(1),
            earlier_update: None,
            patience: verdict::PATIENCE,
        };
        verdict::judge(&self.world.state, &service_id(1), &goal, self.world.now)
    }
}

fn images<'a>(tasks: impl Iterator<Item = &'a Task>) -> String {
    let images = tasks.map(|task| task.spec.containers[0].image.as_str());
    let mut images: Vec<&str> = images.collect();
    images.sort_unstable();
    images.concat()
}

#[test]
fn a_good_canary_bakes_and_the_update_goes_on() {
    let mut rig = Rig::new(canary);
    rig.run(2);
    assert_eq!([rig.images(), rig.serving(80)], ["11112", "1111"]);
    rig.run(6);
    assert_eq!([rig.serving(80), rig.serving(81)], ["11112", "2"]);
    let splits = endpoints::derive(&rig.world.state).splits;
    let split = &splits[0];
    assert_eq!(
        (split.percent, split.new.len(), split.old.len()),
        (25, 1, 4)
    );
    assert!(!split.is_timed);
    rig.count((0, 40), (1, 120));
    rig.run(40);
    assert!(endpoints::derive(&rig.world.state).splits[0].is_timed);
    assert_eq!(
        rig.report().progress.release.unwrap(),
        "canary: 25 % of connections; errors: new version 0 of 40, old version 1 of 120"
    );
    assert_eq!(rig.images(), "11112");
    rig.run(60);
    assert_eq!(rig.status().state, UpdateState::Completed);
    assert_eq!([rig.serving(80), rig.serving(81)], ["2222", "2222"]);
    assert_eq!(warning(&rig.world.state, rig.service()), None);
}

#[test]
fn a_bad_canary_leaves_the_table_at_once_and_fails_the_verdict() {
    let mut rig = Rig::ready(canary);
    let mut before = rig.world.members();
    before.retain(|task| rig.service().is_outdated(task));
    rig.count((14, 15), (0, 47));
    assert_eq!(rig.serving(80), "1111");
    rig.run(5);
    assert_eq!(rig.world.members(), before);
    assert_eq!(
        rig.report().failure().unwrap().reason,
        "service web rolled back: the new version fails 93 % of its requests, the old one 0 % (14 of 15, and 0 of 47)"
    );
    assert!(matches!(rig.promote(), Err(NoPromotion::Over(_))));
}

#[test]
fn few_requests_are_said_to_be_few_unless_most_of_them_failed() {
    let mut rig = Rig::ready(canary);
    rig.count((0, 2), (0, 5));
    rig.run(3);
    let message = &rig.status().message;
    assert!(
        message.ends_with("too few requests to evaluate the new version"),
        "{message}"
    );
    rig.run(100);
    assert_eq!(rig.images(), "2222");
    assert!(warning(&rig.world.state, rig.service()).unwrap().contains(
        "(2 of 30): check that it works, or roll back with `swarmlet service rollback --check-version "
    ));

    let mut rig = Rig::ready(canary);
    rig.count((2, 2), (0, 5));
    assert_eq!(rig.phase(), Some(ReleasePhase::Baking));
    rig.run(100);
    assert_eq!(rig.images(), "1111");
}

#[test]
fn a_manual_canary_waits_longer_than_the_progress_deadline() {
    let mut rig = Rig::new(|spec| {
        canary(spec);
        spec.release.promote = Some(Promotion::Manual);
    });
    assert!(matches!(rig.promote(), Err(NoPromotion::NotReady(_))));
    rig.run(8);
    rig.world.pass(Duration::from_secs(86_400));
    rig.run(2);
    assert_eq!(rig.images(), "11112");
    assert_eq!(rig.report().verdict, Verdict::Open);
    assert_eq!([rig.promote(), rig.promote()], [Ok(true), Ok(false)]);
    rig.run(40);
    assert_eq!(rig.status().state, UpdateState::Completed);
}

#[test]
fn a_manual_release_ends_if_its_tasks_cannot_be_replaced() {
    for kind in [canary, blue_green] {
        let mut rig = Rig::ready(|spec| {
            kind(spec);
            spec.release.promote = Some(Promotion::Manual);
        });
        let waiting = rig.phase();
        rig.world.pass(Duration::from_secs(86_400));
        for number in 1..=3 {
            rig.world.node_is(number, NodeState::Down);
        }
        rig.run(3);
        let deadline = rig.service().spec.update.progress_deadline();
        rig.world
            .pass(deadline.saturating_sub(Duration::from_secs(10)));
        rig.run(2);
        assert_eq!(rig.phase(), waiting);
        assert!(matches!(rig.promote(), Err(NoPromotion::NotReady(_))));
        rig.run(10);
        assert_eq!(rig.phase(), Some(ReleasePhase::Withdrawn));
    }
}

#[test]
fn a_manual_release_ends_if_a_new_task_never_listens() {
    // Only tasks of the new version that have just been created may be closed.
    let probe = |rig: &mut Rig, closed_in_new: &[u16]| {
        for task in rig.world.members() {
            let is_new =
                task.spec.containers[0].image == "2" && rig.world.now.since(task.created_at) < BAKE;
            if task.status.state == TaskState::Running {
                let closed = if is_new { closed_in_new } else { &[] };
                rig.world.probe(&task.id, closed);
            }
        }
    };
    for kind in [canary, blue_green] {
        for (is_replacement, listens) in [(false, false), (true, false), (true, true)] {
            let mut rig = Rig::new(|spec| {
                kind(spec);
                spec.release.promote = Some(Promotion::Manual);
            });
            if is_replacement {
                rig.run(8);
                rig.world.pass(Duration::from_secs(86_400));
                let mut members = rig.world.members().into_iter();
                let new = members.find(|task| task.spec.containers[0].image == "2");
                rig.world.report(&new.unwrap().id, TaskState::Failed);
            }
            for _ in 0..4 {
                rig.run(1);
                probe(&mut rig, &[80]);
            }
            let waiting = rig.phase();
            assert_eq!(waiting == Some(ReleasePhase::Starting), !is_replacement);
            rig.run(10);
            assert_eq!(rig.phase(), waiting);
            assert!(matches!(rig.promote(), Err(NoPromotion::NotReady(_))));
            if listens {
                probe(&mut rig, &[]);
            }
            rig.world
                .pass(rig.service().spec.update.progress_deadline());
            rig.run(10);
            if listens {
                assert_eq!(rig.phase(), waiting);
                assert_eq!(rig.promote(), Ok(true));
            } else {
                assert_eq!(rig.phase(), Some(ReleasePhase::Withdrawn), "{waiting:?}");
            }
        }
    }
}

#[test]
fn blue_green_switches_with_one_entry_in_each_direction() {
    let mut rig = Rig::ready(|spec| {
        blue_green(spec);
        spec.release.promote = Some(Promotion::Manual);
    });
    assert_eq!([rig.serving(80), rig.serving(81)], ["1111", "2222"]);
    assert_eq!([rig.promote(), rig.promote()], [Ok(true), Ok(false)]);
    assert_eq!(rig.serving(80), "2222");
    rig.run(30);
    assert_eq!(rig.images(), "11112222");
    rig.world.ok(Command::RollbackService {
        id: service_id(1),
        expected: rig.service().version,
        message: "by hand".to_owned(),
    });
    assert_eq!(rig.serving(80), "1111");
    rig.run(5);
    assert_eq!(rig.status().state, UpdateState::RollbackCompleted);
}

#[test]
fn blue_green_is_taken_back_only_if_the_old_version_does_better() {
    let check = |old, expected| {
        let mut rig = Rig::ready(blue_green);
        rig.count((10, 10), (0, 0));
        assert_eq!(rig.phase(), Some(ReleasePhase::Checking));
        assert_eq!(rig.serving(80), "1111");
        rig.count((0, 0), old);
        assert_eq!(rig.phase(), Some(expected));
        rig
    };
    check((0, 40), ReleasePhase::Withdrawn);
    let mut rig = check((20, 20), ReleasePhase::Baking);
    rig.count((500, 500), (0, 0));
    assert_eq!(rig.serving(80), "2222");
    rig.run(70);
    assert_eq!(rig.images(), "2222");
}

#[test]
fn each_version_is_restarted_moved_and_scaled_with_its_own_image() {
    let mut rig = Rig::ready(blue_green);
    rig.crash("1");
    rig.run(3);
    assert_eq!(rig.images(), "11112222");
    rig.world.availability(1, Availability::Drain);
    rig.run(3);
    rig.world.node_is(2, NodeState::Down);
    rig.run(3);
    assert_eq!(rig.world.spread(), [0, 0, 8]);
    rig.world.scale(1, 5);
    rig.run(3);
    assert_eq!([rig.images(), rig.serving(80)], ["1111122222", "22222"]);
    rig.world.scale(1, 1);
    rig.run(3);
    assert_eq!(rig.images(), "12");
}

/// Both versions run on the drained node of their volume, and each task has a replacement that finds no node.
fn stranded() -> Rig {
    let mut rig = Rig::new(|spec| {
        spec.task.containers[0].image = "1".to_owned();
        spec.task.containers[0].mounts = vec![volume("data")];
    });
    rig.run(30);
    rig.world.update(1, canary);
    rig.deploy("2");
    rig.run(8);
    let home = rig.world.state.volume("data").unwrap().node.clone();
    let number = (1..=3).find(|&number| node_id(number) == home);
    rig.world.availability(number.unwrap(), Availability::Drain);
    rig.run(3);
    assert_eq!(rig.images(), "1111111122");
    rig
}

#[test]
fn a_rejected_version_stops_although_no_replacement_finds_a_node() {
    let mut rig = stranded();
    rig.count((100, 100), (0, 300));
    rig.run(3);
    assert_eq!([rig.images(), rig.serving(80)], ["11111111", "1111"]);
}

#[test]
fn a_volume_leaves_a_drained_node_after_a_promotion() {
    let mut rig = stranded();
    assert_eq!(rig.promote(), Ok(true));
    let state = &rig.world.state;
    let plan = state
        .nodes()
        .find_map(|node| plan_move(state, "data", node).unwrap());
    let operation = plan.unwrap().operation(OperationId::from_random(1), BAKE);
    rig.world
        .ok(Command::BeginOperation(Box::new(operation.clone())));
    rig.world.ok(Command::StepOperation(
        operation.step(OperationAction::Hold),
    ));
    rig.run(3);
    assert_eq!(rig.world.state.users_of(&operation).count(), 0);
}

#[test]
fn restarts_count_unless_both_versions_have_them() {
    for (images, expected) in [
        (&["2"][..], ReleasePhase::Withdrawn),
        (&["1", "2"][..], ReleasePhase::Baking),
    ] {
        let mut rig = Rig::ready(canary);
        for _ in 0..MAX_RESTARTS {
            images.iter().for_each(|image| rig.crash(image));
            rig.run(8);
        }
        assert_eq!(rig.phase(), Some(expected));
    }
}

#[test]
fn a_new_task_that_fails_at_its_start_is_taken_back() {
    let mut rig = Rig::new(canary);
    rig.run(1);
    rig.crash("2");
    rig.run(5);
    assert_eq!(rig.status().state, UpdateState::RollbackCompleted);
    assert_eq!(rig.images(), "1111");
}

#[test]
fn a_further_update_replaces_the_canary_and_ignores_its_counts() {
    let mut rig = Rig::ready(canary);
    rig.count((3, 4), (0, 9));
    rig.deploy("3");
    assert_eq!(rig.serving(80), "1111");
    rig.run(12);
    assert_eq!(rig.serving(80), "11113");
    assert_eq!(rig.service().release().unwrap().counts.new.requests, 0);
    // Deploying the old file again is a rollback.
    rig.deploy("1");
    assert_eq!(rig.serving(80), "1111");
    rig.run(5);
    assert_eq!(rig.status().state, UpdateState::Completed);
}

#[test]
fn an_update_right_after_a_verdict_has_a_release_as_well() {
    let mut rig = Rig::ready(canary);
    rig.count((14, 15), (0, 47));
    rig.world.update(1, |spec| {
        spec.task.containers[0].image = "3".to_owned();
        canary(spec);
    });
    assert_eq!(rig.serving(80), "1111");
    rig.run(12);
    assert_eq!(rig.serving(80), "11113");

    let mut rig = Rig::ready(blue_green);
    rig.world.pass(BAKE);
    rig.decide();
    rig.world.settle();
    assert_eq!(rig.status().state, UpdateState::Updating);
    rig.deploy("3");
    rig.run(2);
    assert_eq!([rig.images(), rig.serving(80)], ["22223333", "2222"]);
}

#[test]
fn a_further_update_that_waits_keeps_the_old_version() {
    let mut rig = Rig::ready(blue_green);
    // The old tasks become the younger ones of their slots.
    rig.crash("1");
    rig.run(3);
    rig.world.update(1, |spec| {
        spec.task.containers[0].image = "3".to_owned();
        spec.depends_on = vec![Dependency {
            service: "db".to_owned(),
            condition: Condition::Healthy,
        }];
    });
    rig.run(5);
    assert_eq!([rig.images(), rig.serving(80)], ["1111", "1111"]);
}

#[test]
fn records_of_counts_do_not_make_an_update_stale() {
    let mut rig = Rig::ready(canary);
    let expected = rig.service().version;
    rig.count((0, 40), (0, 120));
    rig.run(40);
    let release = rig.service().release().unwrap();
    assert_eq!((release.counts.new.requests, release.is_warm), (40, true));
    rig.world.ok(Command::RollbackService {
        id: service_id(1),
        expected,
        message: "by hand".to_owned(),
    });
}

#[test]
fn a_promotion_by_hand_records_the_latest_counts() {
    let mut rig = Rig::ready(canary);
    rig.count((0, 1), (0, 3));
    rig.count((0, 40), (0, 120));
    assert_eq!(rig.promote(), Ok(true));
    assert_eq!(warning(&rig.world.state, rig.service()), None);
}

#[test]
fn a_quiet_service_whose_versions_both_fail_is_switched_back_once() {
    let mut rig = Rig::ready(blue_green);
    rig.count((2, 2), (0, 0));
    assert_eq!(rig.phase(), Some(ReleasePhase::Checking));
    rig.count((0, 0), (1, 1));
    rig.run(32);
    rig.count((2, 2), (0, 0));
    assert_eq!(rig.phase(), Some(ReleasePhase::Baking));
}

#[test]
fn the_warm_up_leaves_half_of_the_bake_time() {
    let mut rig = Rig::ready(|spec| {
        canary(spec);
        spec.release.warm_up = Some(BAKE * 2);
    });
    rig.run(BAKE.as_secs() / 2);
    assert!(endpoints::derive(&rig.world.state).splits[0].is_timed);
}

#[test]
fn a_new_leader_promotes_nothing_before_the_nodes_have_reported() {
    let mut rig = Rig::ready(canary);
    rig.heard = Heard::default();
    rig.run(100);
    assert_eq!(rig.phase(), Some(ReleasePhase::Baking));
    rig.count((30, 30), (0, 90));
    assert_eq!(rig.phase(), Some(ReleasePhase::Withdrawn));
}

#[test]
fn answers_count_as_slow_from_twice_the_usual_time() {
    let served = |slower: &[u64]| Served {
        requests: 100,
        errors: 0,
        timed: 100,
        slower: slower.to_vec(),
        answers: None,
    };
    let check = |new: &[u64], old: &[u64]| {
        evidence::judge(&served(new), &served(old)).map(|found| found.to_string())
    };
    assert_eq!(check(&[100], &[]), None);
    assert_eq!(check(&[100, 100, 5], &[100, 3]), None);
    assert_eq!(check(&[100; 6], &[100; 6]), None);
    assert_eq!(
        check(&[100, 100, 60], &[100, 3, 1]).unwrap(),
        "the new version needs more than 200 ms for 60 % of its requests, the old one 1.0 % (60 of 100, and 1 of 100)"
    );
}

#[test]
fn services_that_cannot_run_twice_are_refused_with_the_reason() {
    let cases: [(Edit, &str); 8] = [
        (
            |spec| spec.task.containers[0].mounts.push(volume("data")),
            "two versions would write to volume data",
        ),
        (|spec| spec.mode = ServiceMode::Global {}, "not replicated"),
        (|spec| spec.ports[0].mode = PortMode::Host, "mode=host"),
        (
            |spec| spec.lb.endpoint_mode = Some(EndpointMode::Dnsrr),
            "dnsrr",
        ),
        (
            |spec| spec.lb.policy = Some(LbPolicy::SourceHash),
            "source-hash",
        ),
        (|spec| spec.release.canary = "60%".parse().ok(), "up to 50%"),
        (
            |spec| spec.release.test = Some("81".to_owned()),
            "no port or host name \"81\"",
        ),
        (blue_green, "choose one of the two"),
    ];
    for (edit, expected) in cases {
        let mut web = spec("web", 1);
        web.ports = vec![ingress(80, 80)];
        canary(&mut web);
        web.validate().unwrap();
        edit(&mut web);
        let error = web.validate().unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
}
