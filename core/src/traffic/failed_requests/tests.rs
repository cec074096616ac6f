mod clients;
mod unanswered;

use self::clients::{Clients, Reaction};
use super::history::KEPT;
use super::*;
use crate::condition::{self, Word};
use crate::findings::{self, FindingLevel};
use crate::model::{
    Condition, ContainerStatus, Dependency, FailureAction, PortRoute, ServiceSpec, UpdateOrder,
    UpdateState,
};
use crate::random::Random;
use crate::round::{Heard, Rounds};
use crate::testing::{World, ingress, service_id, spec};
use crate::verdict::{self, Aim, Goal, Verdict};

const TICK: Duration = Duration::from_millis(500);

/// A service `web` behind a route, whose agents obey at once.
///
/// An image is `PERCENT` or `PERCENT/SECONDS`: the share of requests that fail, after a warm-up in which all do. With the prefix
/// `h`, these requests hang instead.
struct Site {
    world: World,
    rounds: Rounds,
    random: Random,
    /// Requests per second.
    rate: u64,
    /// Whether every request fails, as without the database.
    is_cut_off: bool,
    /// The tasks that have this image instead of that of their version.
    sick: BTreeMap<TaskId, &'static str>,
    clients: Clients,
    /// How many seconds new tasks need to open their port.
    opens_after: u64,
    ticks: u64,
    sent: usize,
    outliers: OutlierReports,
}

impl Site {
    fn new(replicas: u32, image: &str, rate: u64, edit: impl FnOnce(&mut ServiceSpec)) -> Self {
        let mut web = spec("web", replicas);
        image.clone_into(&mut web.task.containers[0].image);
        web.ports = vec![ingress(80, 80)];
        web.ports[0].options.route = Some(PortRoute::default());
        web.update.order = Some(UpdateOrder::StopFirst);
        edit(&mut web);
        let mut site = Self {
            world: World::new(2),
            rounds: Rounds::default(),
            random: Random::new(1),
            rate,
            is_cut_off: false,
            sick: BTreeMap::new(),
            clients: Clients::default(),
            opens_after: 0,
            ticks: 0,
            sent: 0,
            outliers: OutlierReports::new(),
        };
        site.world.create(1, web);
        site.run(12);
        site
    }

    fn service(&self) -> &Service {
        self.world.state.service(&service_id(1)).unwrap()
    }

    fn start(&mut self, image: &str) {
        self.world.update(1, |spec| {
            image.clone_into(&mut spec.task.containers[0].image);
        });
    }

    /// The end of an update to an image, and its duration in seconds.
    fn deploy(&mut self, image: &str) -> (UpdateState, u64) {
        self.start(image);
        self.finish()
    }

    fn finish(&mut self) -> (UpdateState, u64) {
        let began = self.world.now;
        for _ in 0..1000 {
            self.tick();
            let status = self.service().update_status.as_ref().unwrap();
            if !status.is_active() {
                return (status.state, self.world.now.since(began).as_secs());
            }
        }
        panic!("the update does not end");
    }

    fn run(&mut self, seconds: u64) {
        (0..2 * seconds).for_each(|_| self.tick());
    }

    fn tick(&mut self) {
        let heard = Heard {
            requests: self.request(),
            outliers: self.outliers.clone(),
            ..Heard::default()
        };
        let (state, now) = (&self.world.state, self.world.now);
        let decisions = self.rounds.decide(state, heard, now, self.ticks);
        if !decisions.is_empty() {
            self.world.propose(decisions);
        }
        let tasks = self.world.state.tasks().filter(|task| task.is_live());
        for task in tasks.cloned().collect::<Vec<_>>() {
            let next = match task.desired {
                _ if task.node.is_none() => continue,
                _ if task.is_member() => task.desired,
                _ => {
                    let (id, desired) = (task.id.clone(), TaskState::Shutdown);
                    self.world.ok(Command::SetDesired { id, desired });
                    desired
                }
            };
            if task.status.state < next {
                self.world.report(&task.id, next);
            } else if next == TaskState::Running && self.opens_after > 0 {
                self.probe(&task);
            }
        }
        self.world.pass(TICK);
    }

    fn is_open(&self, task: &Task) -> bool {
        self.world.now.since(task.status.at).as_secs() >= self.opens_after
    }

    fn probe(&mut self, task: &Task) {
        let closed: &[u16] = if self.is_open(task) { &[] } else { &[80] };
        let mut container = ContainerStatus::default().with_closed(closed);
        container.probed.as_mut().unwrap().first_answer = Duration::from_secs(self.opens_after);
        let mut status = Box::new(task.status.clone());
        status.container = Some(container);
        let (id, by) = (task.id.clone(), task.node.clone());
        self.world.ok(Command::ReportTask { id, by, status });
    }

    fn request(&mut self) -> BTreeMap<TaskId, RequestTotals> {
        self.ticks += 1;
        let count = self.rate * self.ticks / 2 - self.rate * (self.ticks - 1) / 2;
        let serving = self.world.state.tasks();
        let serving = Vec::from_iter(serving.filter(|task| {
            !task.ports.is_empty() && task.is_member() && task.is_healthy() && self.is_open(task)
        }));
        let now = self.world.now;
        let is_running = |id: &TaskId| serving.iter().any(|task| task.id == *id);
        self.clients.pass(now, is_running);
        let polls = self.clients.missing_polls();
        for number in (0..polls + count).filter(|_| !serving.is_empty()) {
            self.sent += 1;
            let task = serving[self.sent % serving.len()];
            let image = self.sick.get(&task.id).copied();
            let image = image.unwrap_or(&task.spec.containers[0].image);
            let numbers = image.trim_start_matches(['v', 'h']);
            let (percent, warm_up) = numbers.split_once('/').unwrap_or((numbers, "0"));
            let fails = self.is_cut_off
                || now.since(task.status.at).as_secs() < warm_up.parse().unwrap()
                || self.random.next_u64() % 100 < percent.parse().unwrap();
            let reaction = match (fails, image.contains('h')) {
                _ if number < polls => Reaction::Poll,
                (false, _) => Reaction::Answer,
                (true, false) => Reaction::Error,
                (true, true) => Reaction::Hang,
            };
            self.clients.send(&task.id, reaction, now);
        }
        self.clients.take_report()
    }

    /// What a command that waits for the update ends with, and the state of the update.
    fn command(&mut self, image: &str, aim: Aim) -> (Result<(), String>, UpdateState) {
        let goal = Goal {
            aim,
            since: self.world.now,
            earlier_update: None,
            patience: verdict::PATIENCE,
        };
        let (state, _) = self.deploy(image);
        for _ in 0..1000 {
            match verdict::judge(&self.world.state, &service_id(1), &goal, self.world.now).verdict {
                Verdict::Open => self.tick(),
                Verdict::Converged => return (Ok(()), state),
                Verdict::Failed(failure) => return (Err(failure.reason), state),
            }
        }
        panic!("the command does not end");
    }

    /// The images of the running tasks, sorted.
    fn images(&self) -> String {
        let tasks = self.world.members();
        let running = tasks.iter().filter(|task| task.is_healthy());
        let mut images = Vec::from_iter(running.map(|task| task.spec.containers[0].image.as_str()));
        images.sort_unstable();
        images.join(" ")
    }

    fn word(&self) -> Word {
        let state = &self.world.state;
        condition::of(self.service(), state.tasks(), state.nodes(), self.world.now).word
    }
}

fn start_first(spec: &mut ServiceSpec) {
    spec.update.order = Some(UpdateOrder::StartFirst);
}

#[test]
fn a_broken_version_gets_one_slot_and_the_failure_action() {
    let rolls_back = |spec: &mut ServiceSpec| {
        spec.update.failure_action = Some(FailureAction::Rollback);
    };
    let goes_on =
        |spec: &mut ServiceSpec| spec.update.failure_action = Some(FailureAction::Continue);
    let unchecked = |spec: &mut ServiceSpec| spec.release.fail_on_5xx = Some(false);
    let cases: [(fn(&mut ServiceSpec), _, _); 5] = [
        (|_| (), UpdateState::Paused, "0 0 100"),
        (start_first, UpdateState::Paused, "0 0 0"),
        (rolls_back, UpdateState::RollbackCompleted, "0 0 0"),
        (goes_on, UpdateState::Completed, "100 100 100"),
        (unchecked, UpdateState::Completed, "100 100 100"),
    ];
    for (edit, expected, images) in cases {
        let mut site = Site::new(3, "0", 30, edit);
        assert_eq!(site.deploy("100").0, expected);
        site.run(3);
        assert_eq!(site.images(), images, "{expected}");
    }
}

#[test]
fn a_broken_version_fails_at_any_rate_that_gives_a_sample() {
    for (replicas, rate, image) in [
        (1, 2, "100"),
        (10, 10, "100"),
        (1, 50, "70"),
        (3, 900, "55"),
    ] {
        let mut site = Site::new(replicas, "5", rate, |_| ());
        let case = (replicas, rate, image);
        assert_eq!(site.deploy(image).0, UpdateState::Paused, "{case:?}");
    }
}

#[test]
fn a_quiet_site_loses_no_further_task_to_a_version_without_a_good_answer() {
    for (replicas, edit, images) in [
        (3, (|_| ()) as fn(&mut ServiceSpec), "0 0 100"),
        (1, start_first, "0"),
    ] {
        let mut site = Site::new(replicas, "0", 1, edit);
        assert_eq!(site.deploy("100").0, UpdateState::Paused);
        site.run(3);
        assert_eq!(site.images(), images);
    }
}

#[test]
fn an_incident_that_is_over_excuses_no_version() {
    let mut site = Site::new(1, "0/20", 4, |_| ());
    site.run(25);
    assert_eq!(site.deploy("100").0, UpdateState::Paused);
}

#[test]
fn nineteen_failed_requests_prove_nothing() {
    for (count, expected) in [(19, UpdateState::Completed), (20, UpdateState::Paused)] {
        let mut site = Site::new(1, "0", 0, |_| ());
        site.start("100");
        site.run(4);
        site.rate = 2 * count;
        site.tick();
        site.rate = 0;
        assert_eq!(site.finish().0, expected);
    }
}

#[test]
fn a_healthy_update_takes_as_long_as_without_requests() {
    for edit in [|_: &mut ServiceSpec| (), start_first] {
        let durations = [0, 100].map(|rate| Site::new(4, "0", rate, edit).deploy("v0"));
        assert_eq!(durations[0], durations[1]);
        assert_eq!(durations[0].0, UpdateState::Completed);
    }
}

#[test]
fn a_version_that_was_bad_before_excuses_the_next() {
    for (old, expected) in [("7", UpdateState::Paused), ("13", UpdateState::Completed)] {
        assert_eq!(Site::new(2, old, 500, |_| ()).deploy("100").0, expected);
    }
}

#[test]
fn an_outage_of_both_versions_fails_no_update() {
    let mut site = Site::new(6, "0", 60, |spec| spec.update.delay = Some(KEPT / 3));
    site.start("v0");
    site.run(45);
    site.is_cut_off = true;
    site.run(40);
    site.is_cut_off = false;
    assert_eq!(site.finish().0, UpdateState::Completed);
}

#[test]
fn a_rejected_version_fails_again_and_excuses_no_other() {
    let mut site = Site::new(1, "0", 10, |_| ());
    assert_eq!(site.deploy("100").0, UpdateState::Paused);
    let goal = Goal {
        aim: Aim::Update,
        since: site.world.now,
        earlier_update: None,
        patience: verdict::PATIENCE,
    };
    let report = verdict::judge(&site.world.state, &service_id(1), &goal, site.world.now);
    assert_eq!(
        report
            .failure()
            .unwrap()
            .reason
            .split_once(". Correct")
            .unwrap()
            .0,
        "service web is down: to recover it, run `swarmlet service rollback --check-version 18 web`. Cause: service update paused: \
         update paused due to 5xx or invalid responses to 100 of 100 requests (the old version: 0 of 125)"
    );
    site.rate = 0;
    site.run(300);
    assert_eq!(site.deploy("100"), (UpdateState::Paused, 30));
    site.rate = 10;
    site.rounds = Rounds::default();
    assert_eq!(site.deploy("100").0, UpdateState::Paused);
    assert_eq!(site.deploy("v100").0, UpdateState::Paused);
    let (state, seconds) = site.deploy("v0");
    assert!(state == UpdateState::Completed && seconds < 10, "{seconds}");
    site.tick();
    assert_eq!(site.service().failed_requests, FailedRequests::default());
}

#[test]
fn a_paused_update_continues_once_its_cause_is_gone() {
    let mut site = Site::new(1, "0", 10, |_| ());
    assert_eq!(site.deploy("0/45").0, UpdateState::Paused);
    site.run(20);
    assert_eq!(site.deploy("0/45"), (UpdateState::Completed, 0));
}

#[test]
fn a_new_leader_reaches_the_same_verdict() {
    let mut site = Site::new(2, "0", 20, start_first);
    site.start("100");
    site.run(30);
    site.world.pass(Duration::from_secs(10));
    site.rounds = Rounds::default();
    assert_eq!(site.finish().0, UpdateState::Paused);
}

#[test]
fn a_program_that_opens_its_port_late_is_judged() {
    for edit in [|_: &mut ServiceSpec| (), start_first] {
        for (image, expected) in [
            ("100", UpdateState::Paused),
            ("0/35", UpdateState::Completed),
        ] {
            let mut site = Site::new(1, "0", 20, edit);
            site.opens_after = 9;
            assert_eq!(site.deploy(image).0, expected, "{image}");
        }
    }
}

#[test]
fn a_repeated_update_that_waits_for_another_service_fails_again() {
    let mut site = Site::new(1, "0", 10, |_| ());
    let mut database = spec("db", 1);
    "0".clone_into(&mut database.task.containers[0].image);
    site.world.create(2, database);
    site.world.update(1, |spec| {
        spec.depends_on = vec![Dependency {
            service: "db".to_owned(),
            condition: Condition::Started,
        }];
    });
    site.run(10);
    assert_eq!(
        [site.deploy("100").0, site.deploy("100").0],
        [UpdateState::Paused; 2]
    );
}

#[test]
fn a_warm_up_does_not_count_towards_the_progress_deadline() {
    let mut site = Site::new(3, "0", 30, |spec| {
        spec.update.progress_deadline = Some(Duration::from_secs(5));
    });
    assert_eq!(site.deploy("0/20").0, UpdateState::Completed);
}

#[test]
fn the_files_of_one_page_acquit_no_version() {
    let mut history = History::default();
    let totals = RequestTotals::ended;
    history.record(totals(200, 200), Timestamp(1000));
    history.record(totals(9, 0), Timestamp(1500));
    assert!(!history.answers_well());
    history.record(totals(1, 0), Timestamp(3000));
    assert!(history.answers_well() && !history.has_recovered_for(OUTAGE_OVER_AFTER));
}

#[test]
fn an_outage_is_a_finding_until_requests_succeed() {
    let mut site = Site::new(2, "30", 100, |_| ());
    let outages = |site: &Site| {
        let found = findings::all(&site.world.state, site.world.now).into_iter();
        let shown = found.filter(|finding| finding.level == FindingLevel::Warning);
        Vec::from_iter(shown.map(|finding| (finding.kind, finding.is_outage)))
    };
    assert_eq!((site.word(), outages(&site)), (Word::Running, vec![]));
    site.is_cut_off = true;
    site.run(6);
    let expected = (Word::Failing, vec![("service-failing".to_owned(), true)]);
    assert_eq!((site.word(), outages(&site)), expected);
    (site.rate, site.is_cut_off) = (0, false);
    site.rounds = Rounds::default();
    site.run(600);
    assert_eq!((site.word(), outages(&site)), expected);
    site.rate = 100;
    site.run(10);
    assert_eq!((site.word(), outages(&site)), (Word::Running, vec![]));
}

#[test]
fn counters_that_start_again_lose_no_request() {
    let totals = RequestTotals::ended;
    assert_eq!(totals(30, 4).since(totals(20, 1)), totals(10, 3));
    assert_eq!(totals(3, 1).since(totals(20, 1)), totals(3, 1));
}

/// Updates between versions with up to 9 % of errors, and a warm-up of up to 25 s in which every request fails.
fn failures_among_healthy_updates(count: u64) -> u64 {
    let fails = |seed: &u64| {
        let mut random = Random::new(*seed);
        let mut draw = |values: &[u64]| values[(random.next_u64() % values.len() as u64) as usize];
        let (percent, warm_up) = (draw(&[0, 1, 5, 9]), draw(&[0, 1, 3, 8, 15, 25]));
        let (replicas, rate) = (draw(&[1, 2, 3, 6]), draw(&[1, 3, 10, 100]));
        let edit = [|_: &mut ServiceSpec| (), start_first][usize::from(seed.is_multiple_of(2))];
        let mut site = Site::new(replicas as u32, &percent.to_string(), rate, edit);
        site.random = random;
        let fails = site.deploy(&format!("v{percent}/{warm_up}")).0 != UpdateState::Completed;
        if fails {
            println!(
                "seed {seed}: {percent} %, {warm_up} s, {replicas} tasks, {rate} requests a second"
            );
        }
        fails
    };
    (0..count).filter(fails).count() as u64
}

#[test]
fn healthy_updates_complete_even_with_a_warm_up() {
    assert_eq!(failures_among_healthy_updates(100), 0);
}

#[test]
fn slow_under_a_thousandth_of_healthy_updates_fail() {
    let failures = failures_among_healthy_updates(10_000);
    println!("{failures} of 10,000 healthy updates failed");
    assert!(failures < 10);
}

#[test]
fn an_avoided_task_is_a_finding_until_no_balancer_has_named_it_for_a_while() {
    let mut site = Site::new(3, "0", 10, |_| {});
    let task = site.world.state.tasks().next().unwrap().clone();
    let found = |site: &Site| {
        let all = findings::all(&site.world.state, site.world.now).into_iter();
        Vec::from_iter(
            all.filter(|one| one.kind == "task-avoided")
                .map(|one| one.text),
        )
    };
    let report = [(task.id.clone(), OutlierReason::Silent)].into();
    site.outliers.insert(task.node.clone().unwrap(), report);
    site.run(1);
    let expected = [format!(
        "task {} is avoided by the balancer: not responding",
        task.name()
    )];
    assert_eq!(found(&site), expected);
    site.outliers.clear();
    site.rounds = Rounds::default();
    site.run(9);
    assert_eq!(found(&site), expected);
    site.run(2);
    assert!(found(&site).is_empty() && site.service().failed_requests.is_empty());
}

#[test]
fn no_forced_update_is_advised_while_it_would_spread_a_rejected_version() {
    for (image, advises_force) in [("v0", true), ("100", false)] {
        let mut site = Site::new(3, "0", 10, |_| {});
        site.deploy(image);
        let task = site.world.members()[0].clone();
        let report = [(task.id, OutlierReason::Failing)].into();
        site.outliers.insert(task.node.unwrap(), report);
        site.run(1);
        let all = findings::all(&site.world.state, site.world.now);
        let avoided = all.iter().find(|one| one.kind == "task-avoided").unwrap();
        assert_eq!(avoided.remedy.contains("--force"), advises_force, "{image}");
    }
}

#[test]
fn balancers_compare_scaled_tasks_with_each_other_and_new_tasks_only_after_their_update() {
    let mut site = Site::new(2, "0", 10, |_| {});
    let versions = |site: &Site| {
        let table = crate::endpoints::derive(&site.world.state);
        let labels = table.listeners[0].endpoints.iter().map(|endpoint| {
            let task = site.world.state.task(&endpoint.task).unwrap();
            (task.spec.containers[0].image.clone(), endpoint.version)
        });
        Vec::from_iter(labels.collect::<BTreeSet<_>>())
    };
    site.world.update(1, |web| web.mode = spec("web", 4).mode);
    site.run(5);
    let before = versions(&site);
    site.start("1");
    while versions(&site)
        .iter()
        .filter(|(image, _)| image == "1")
        .count()
        < 2
    {
        assert!(site.service().is_updating() && site.ticks < 200);
        site.tick();
    }
    assert_eq!(versions(&site)[..1], before);
    site.finish();
    assert_eq!(versions(&site).len(), 1);
}
