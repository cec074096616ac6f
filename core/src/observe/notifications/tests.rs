use super::*;
use crate::backup_schedule::{self, Settings};
use crate::command::Command;
use crate::model::{
    AcmeFailure, Availability, Certificate, DiskUser, NodeState, NotifierPing, PortTls, Problem,
    ProblemKind, RestartCondition, Task, TaskState, Version,
};
use crate::testing::{World, ingress, node, node_id, spec};

/// A cluster whose leader keeps nothing between two rounds, as if it changed each time.
struct Watched {
    world: World,
    start: Timestamp,
    /// What the receiver answers; `None` if the leader dies before it records the answer.
    answer: Option<Result<(), String>>,
    /// The second and the content of each attempt.
    posted: Vec<(u64, Message)>,
}

impl Watched {
    fn new() -> Self {
        let world = World::new(3);
        let mut watched = Self {
            start: world.now,
            world,
            answer: Some(Ok(())),
            posted: Vec::new(),
        };
        watched.edit(|it, _, now| set_url(it, "https://example.com/secret", now));
        watched
    }

    fn edit<T>(&mut self, edit: impl FnOnce(&mut Notifier, &State, Timestamp) -> T) -> T {
        let state = &self.world.state;
        let mut notifier = state.notifier().cloned().unwrap_or_default();
        let result = edit(&mut notifier, state, self.world.now);
        if state.notifier() != Some(&notifier) {
            self.world.ok(Command::PutNotifier(Box::new(notifier)));
        }
        result
    }

    fn fail_move(&mut self, what: &str) {
        self.edit(|it, _, now| failed(it, OperationKind::Move, what, "no space", now));
    }

    fn run(&mut self, seconds: u64) {
        for _ in 0..seconds {
            let message = self.edit(|it, state, now| {
                observe(it, state, &[], now);
                begin(it, now)
            });
            if let Some(message) = message {
                if let Some(answer) = self.answer.clone() {
                    self.edit(|it, _, now| end(it, &message, answer, now));
                }
                let second = self.world.now.since(self.start).as_secs();
                self.posted.push((second, message));
            }
            self.world.pass(Duration::from_secs(1));
        }
    }

    fn seconds(&self) -> Vec<u64> {
        self.posted.iter().map(|(second, _)| *second).collect()
    }

    fn told(&self) -> Vec<String> {
        let line = |it: &Incident| format!("{} {} x{}", it.kind, it.subject, it.untold);
        let end = |it: &Incident| format!("{} {} ended", it.kind, it.subject);
        let messages = self.posted.iter().map(|(_, it)| it);
        messages
            .flat_map(|it| {
                it.incidents
                    .iter()
                    .map(line)
                    .chain(it.resolved.iter().map(end))
            })
            .collect()
    }

    fn notifier(&self) -> &Notifier {
        self.world.state.notifier().unwrap()
    }
}

#[test]
fn a_lost_node_is_told_once_and_a_drained_one_never() {
    let mut it = Watched::new();
    it.world.availability(3, Availability::Drain);
    it.world.node_is(2, NodeState::Down);
    it.world.node_is(3, NodeState::Down);
    it.run(8000);
    assert_eq!(it.told(), ["node-lost n2 x1"]);
    it.world.node_is(2, NodeState::Ready);
    it.run(3700);
    assert_eq!(it.told()[1..], ["node-lost n2 ended"]);
    assert_eq!(it.notifier().incidents, []);
}

#[test]
fn a_second_loss_is_told_whether_the_end_of_the_first_was_told_or_not() {
    for (well, expected) in [(30, &[3, 40, 63][..]), (2, &[3, 42])] {
        let mut it = Watched::new();
        for (state, seconds) in [
            (NodeState::Down, 30),
            (NodeState::Ready, well),
            (NodeState::Down, 600),
        ] {
            it.world.node_is(2, state);
            it.run(seconds);
        }
        assert_eq!(it.seconds(), expected);
        assert_eq!(it.told().last().unwrap(), "node-lost n2 x1");
    }
}

#[test]
fn the_loss_of_a_new_node_with_the_name_of_a_lost_one_is_told() {
    for number in [0, 4] {
        let mut it = Watched::new();
        it.world.node_is(2, NodeState::Down);
        it.run(30);
        let mut node = Box::new(node(number));
        node.description.hostname = "n2".to_owned();
        it.world.ok(Command::AddNode { node });
        it.world.node_is(number, NodeState::Down);
        it.run(30);
        assert_eq!(it.seconds(), [3, 33]);
    }
}

#[test]
fn a_node_that_comes_and_goes_causes_few_messages_and_is_not_called_well() {
    let mut it = Watched::new();
    for _ in 0..240 {
        it.world.node_is(2, NodeState::Down);
        it.run(30);
        assert!(!it.told().last().unwrap().ends_with("ended"));
        it.world.node_is(2, NodeState::Ready);
        it.run(30);
    }
    let seconds = it.seconds();
    assert!(seconds.len() <= 12, "{seconds:?}");
    it.run(3600);
    assert_eq!(it.told().last().unwrap(), "node-lost n2 ended");
    let told = it.posted.iter().flat_map(|(_, it)| &it.incidents);
    assert_eq!(told.map(|it| it.untold).sum::<u32>(), 240);
}

#[test]
fn a_full_disk_ends_only_once_its_node_says_so() {
    let mut it = Watched::new();
    let kind = ProblemKind::Disk {
        user: DiskUser::Mount,
        path: "data".to_owned(),
        free_bytes: 0,
        total_bytes: 1,
    };
    let since = it.world.now;
    for problems in [vec![Problem { since, kind }], Vec::new()] {
        it.world.ok(Command::ReportProblems {
            id: node_id(2),
            problems,
        });
        it.run(5);
    }
    it.world.node_is(2, NodeState::Unknown);
    it.run(100);
    assert_eq!(it.told(), ["disk-full n2 data x1"]);
    it.world.node_is(2, NodeState::Ready);
    it.run(11);
    assert_eq!(it.told()[1..], ["disk-full n2 data ended"]);
}

#[test]
fn a_service_is_down_until_a_task_runs() {
    let mut it = Watched::new();
    for number in 1..=3 {
        it.world.availability(number, Availability::Pause);
    }
    it.world.create(1, spec("web", 1));
    it.world.settle();
    it.run(100);
    it.world.availability(1, Availability::Active);
    it.world.settle();
    it.run(100);
    it.world.run_all();
    it.run(100);
    assert_eq!(it.told(), ["service-down web x1", "service-down web ended"]);
    assert_eq!(it.seconds(), [63, 210]);
}

#[test]
fn a_failed_backup_ends_with_a_success_and_the_next_failure_is_told() {
    let mut it = Watched::new();
    let settings = Settings {
        destination: "s3://shop".parse().ok(),
        ..Settings::default()
    };
    for fails in [true, true, false, true] {
        let now = it.world.now;
        let mut schedule = backup_schedule::configured(None, &settings, now).unwrap();
        if fails {
            schedule.fail(now, "no", now);
            it.edit(|it, _, now| failed(it, OperationKind::Backup, "volume db", "no", now));
        }
        it.world
            .ok(backup_schedule::command(&it.world.state, Some(schedule)));
        it.run(100);
    }
    assert_eq!(it.seconds(), [3, 210, 303]);
    assert_eq!(it.told()[2], "backup-failed volume db ended");
}

#[test]
fn a_backup_lacks_an_image_as_long_as_that_is_lost() {
    let mut it = Watched::new();
    it.edit(|it, _, now| failed(it, OperationKind::Backup, "images", "lost", now));
    let lasts = |check| {
        sustains(
            &FindingLevel::Problem.of(check, "", ""),
            &it.notifier().incidents[0],
        )
    };
    assert_eq!(["images", "ports"].map(lasts), [true, false]);
}

#[test]
fn the_record_has_no_new_field_while_an_older_manager_runs() {
    let mut it = Watched::new();
    std::sync::Arc::make_mut(it.world.state.cluster.as_mut().unwrap()).schema = 2;
    for state in [NodeState::Down, NodeState::Ready] {
        it.world.node_is(2, state);
        it.run(5);
    }
    let incident = &it.notifier().incidents[0];
    assert_eq!((incident.end_due_at, incident.recoveries), (None, 0));
}

#[test]
fn pings_stay_when_notifications_end() {
    let mut it = Watched::new();
    let ping = Some(NotifierPing {
        url: Content(b"https://example.com".to_vec()),
        error: String::new(),
    });
    it.fail_move("volume a");
    it.edit(|it, _, _| it.ping.clone_from(&ping));
    it.edit(|it, _, now| set_url(it, "", now));
    it.fail_move("volume b");
    assert_eq!((&it.notifier().ping, it.notifier().waiting()), (&ping, 0));
    it.edit(|it, _, _| it.ping = None);
    assert_eq!(it.world.state.notifier(), None);
}

#[test]
fn failed_jobs_and_crash_loops_are_told() {
    for (condition, expected) in [
        (RestartCondition::None, "job-failed web x1"),
        (RestartCondition::Any, "crash-loop web x1"),
    ] {
        let mut it = Watched::new();
        let mut web = spec("web", 1);
        web.task.restart.condition = Some(condition);
        it.world.create(1, web);
        for _ in 0..5 {
            it.world.settle();
            let is_placed = |task: &Task| task.is_live() && task.node.is_some();
            for task in it.world.members().into_iter().filter(is_placed) {
                it.world.report(&task.id, TaskState::Failed);
            }
            it.run(10);
        }
        assert_eq!(it.told(), [expected]);
    }
}

#[test]
fn a_certificate_is_told_once_the_authority_refuses_or_stays_away() {
    for (refusals, interruptions, expected) in [(0, 2, 0), (0, 3, 1), (1, 0, 1)] {
        let mut it = Watched::new();
        let mut web = spec("web", 1);
        web.ports = vec![ingress(443, 80)];
        web.ports[0].options.tls = Some(PortTls {
            names: vec!["shop.example.com".to_owned()],
            raw: false,
            secret: None,
            secret_id: None,
        });
        it.world.create(1, web);
        let certificate = Box::new(Certificate {
            name: "shop.example.com".to_owned(),
            failure: Some(AcmeFailure {
                refusals,
                interruptions,
                ..AcmeFailure::default()
            }),
            ..Certificate::default()
        });
        let account = Version(0);
        it.world.ok(Command::PutCertificate {
            certificate,
            account,
        });
        it.run(60);
        assert_eq!(
            it.told(),
            vec!["certificate-failed shop.example.com x1"; expected]
        );
    }
}

#[test]
fn attempts_are_bounded_even_if_each_leader_dies() {
    for answer in [Some(Err("HTTP 500".to_owned())), None] {
        let mut it = Watched::new();
        it.answer = answer;
        it.fail_move("cluster");
        it.run(8000);
        let expected = [3, 13, 33, 73, 153, 313, 633, 1233, 1833, 2433, 3033, 3633];
        assert_eq!(it.seconds(), expected);
        assert_eq!(it.notifier().lost, 1);

        it.answer = Some(Ok(()));
        it.fail_move("volume db");
        it.run(10);
        assert_eq!(it.posted[12].1.lost, 1);
        assert_eq!((it.notifier().lost, &*it.notifier().error), (0, ""));
    }
}

#[test]
fn many_failures_share_few_messages_and_none_is_missing() {
    let mut it = Watched::new();
    for number in 0..100 {
        it.fail_move(&format!("volume v{number}"));
        it.run(10);
    }
    it.run(300);
    let expected = [3, 13, 23, 33, 43, 53, 63, 73, 83, 93, 303, 603, 903, 1203];
    assert_eq!(it.seconds(), expected);
    assert_eq!(it.told().len(), 100);
}

#[test]
fn a_lost_node_waits_neither_for_the_limit_nor_for_room() {
    let mut watched = Watched::new();
    for number in 0..MAX_INCIDENTS {
        watched.fail_move(&format!("volume v{number}"));
        watched.run(if number < 10 { 10 } else { 0 });
    }
    watched.world.node_is(2, NodeState::Down);
    watched.run(10);
    assert_eq!(watched.seconds()[9..], [93, 103]);
    assert_eq!(watched.told().last().unwrap(), "node-lost n2 x1");
}

#[test]
fn messages_about_outages_are_bounded_and_none_is_missing() {
    let mut watched = Watched::new();
    for number in 4..124 {
        let node = Box::new(node(number));
        watched.world.ok(Command::AddNode { node });
        watched.world.node_is(number, NodeState::Down);
        watched.run(10);
    }
    watched.run(30);
    let seconds = watched.seconds();
    let pauses = Vec::from_iter(seconds.windows(2).map(|pair| pair[1] - pair[0]));
    assert_eq!(pauses[..19], [10; 19]);
    assert!(pauses[30..].iter().all(|pause| *pause == 30), "{pauses:?}");
    assert_eq!(watched.told().len(), 120);
}

#[test]
fn ends_do_not_delay_the_next_failure() {
    let mut it = Watched::new();
    for (number, well) in [(1, 15), (2, 15), (3, 15), (1, 25), (2, 25), (3, 25)] {
        it.world.node_is(number, NodeState::Down);
        it.run(5);
        it.world.node_is(number, NodeState::Ready);
        it.run(well);
    }
    it.fail_move("volume db");
    it.run(5);
    assert_eq!(it.posted.len(), 13, "{:?}", it.told());
}

#[test]
fn the_record_is_bounded_and_counts_what_does_not_fit() {
    let mut it = Watched::new();
    for number in 0..MAX_INCIDENTS + 5 {
        it.fail_move(&format!("volume v{number}"));
    }
    it.run(60);
    let (_, message) = &it.posted[0];
    assert_eq!((message.incidents.len(), message.lost), (MAX_INCIDENTS, 5));
    assert_eq!(it.posted.len(), 1);
}

#[test]
fn a_new_url_gets_what_waits_and_a_stale_leader_changes_nothing() {
    let mut it = Watched::new();
    it.answer = Some(Err("HTTP 404".to_owned()));
    it.fail_move("cluster");
    it.run(100);
    let stale = Box::new(it.notifier().clone());
    assert_eq!(stale.error, "HTTP 404");
    assert!(!format!("{stale:?}").contains("secret"));
    it.answer = Some(Ok(()));
    it.edit(|it, _, now| set_url(it, "https://example.com/other", now));
    it.run(100);
    assert_eq!(it.seconds(), [3, 13, 33, 73, 100]);

    it.edit(|it, _, now| set_url(it, "", now));
    assert!(it.world.try_one(Command::PutNotifier(stale)).is_err());
    assert_eq!(it.world.state.notifier(), None);
}

#[test]
fn a_failed_move_is_no_failed_backup() {
    let mut notifier = Watched::new().notifier().clone();
    for kind in [OperationKind::Backup, OperationKind::Move] {
        failed(&mut notifier, kind, "volume data", "no space", Timestamp(1));
    }
    let [_, moved] = &notifier.incidents[..] else {
        panic!("{notifier:?}");
    };
    assert_eq!(moved.kind, "move-failed");
    assert_eq!(moved.text, "move of volume data failed: no space");
}

#[test]
fn stopped_writes_and_their_end_are_told_once_without_the_log() {
    let mut it = Watched::new();
    let mut unstored = Notifier::default();
    set_url(&mut unstored, "https://example.com/secret", it.world.now);
    let refused = WriteStatus::Refused(FullDisks::of(&it.world.state, &[1]));
    for (status, seconds) in [
        // A follower of a stuck leader posts nothing.
        (WriteStatus::Unclear, 50),
        (WriteStatus::Works, 50),
        (refused.clone(), 10_000),
        (WriteStatus::Unclear, 100),
        (refused, 100),
        (WriteStatus::Works, 10_000),
    ] {
        for _ in 0..seconds {
            let now = it.world.now;
            observe_writes(&mut unstored, &it.world.state, &status, now);
            if let Some(message) = begin(&mut unstored, now) {
                end(&mut unstored, &message, Ok(()), now);
                it.posted.push((now.since(it.start).as_secs(), message));
            }
            it.world.pass(Duration::from_secs(1));
        }
    }
    assert_eq!(
        it.told(),
        ["disk-full cluster x1", "disk-full cluster ended"]
    );
    assert_eq!(it.seconds(), [103, 10_310]);
}
