//! All features meet each other, and faults, in one cluster.
//!
//! ```text
//! seed ─▶ draw ─▶ scenario (text) ─▶ play ─▶ promises, after each tick ─▶ breach ─▶ shrink, and fail
//!                                      └─▶ faults stop ─▶ everything ends ─▶ a sound deployment succeeds
//! ```
//!
//! The round, `apply`, the functions behind users' commands, and what a node decides alone are real. Raft, the steps of
//! agents, balancers and the copying of data are models.
//!
//! | to add | change |
//! |---|---|
//! | a feature or a fault | its line in `play/`, its chance in `draw.rs`, and its row in `pairs.rs` |
//! | an invariant | a `Watch` in `promises/` |
//!
//! | variable | effect |
//! |---|---|
//! | `SEED`, `MIXED_RUNS` | other scenarios, and their number |
//! | `SCENARIO=FILE` | plays this scenario, and prints what happens |

mod copier;
mod draw;
mod found;
mod pairs;
mod play;
mod promises;
mod shrink;
mod stack;
mod traffic;
mod writes;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::io::Write as _;
use std::ops::Range;

use swarmlet_core::random::Random;
use swarmlet_test_support::seed::seed;

use pairs::Pairs;
use play::{Trace, play};
use promises::Breach;
use shrink::shrink;

/// A scenario takes about 0.7 s without optimisation.
const RUNS: u64 = 40;
const SLOW_RUNS: u64 = 200;

/// The fixed seed goes on until all pairs have met, but no further than this.
const MOST_RUNS: u64 = 500;

/// The further scenarios that it needed last time. They come first, which only saves time. The test prints a new list.
const NEEDED: &[u64] = &[
    54, 60, 41, 62, 71, 86, 100, 106, 133, 217, 256, 343, 49, 67, 87, 147,
];

#[test]
fn features_and_faults_meet_and_the_promises_hold() {
    if let Some(file) = std::env::var_os("SCENARIO") {
        let scenario = std::fs::read_to_string(file).unwrap();
        assert_eq!(play(&scenario, Trace::On).breaches, []);
        return;
    }
    // The next test plays all of them.
    Search::run(0..runs(RUNS / 4)).report();
}

#[test]
fn slow_every_feature_meets_every_other() {
    // Other seeds may miss a rare pair by chance.
    let mut search = Search {
        seed: 1,
        ..Search::default()
    };
    (0..RUNS).for_each(|number| search.draw(number));
    let missing = search.complete();
    search.report();
    assert_eq!(missing, [""; 0]);
}

#[test]
fn slow_features_and_faults_meet_in_many_more_ways() {
    Search::run(MOST_RUNS..MOST_RUNS + runs(SLOW_RUNS)).report();
}

#[test]
fn a_database_with_a_primary_meets_faults() {
    Search::with_database(0..runs(8)).check();
}

#[test]
fn slow_a_database_with_a_primary_meets_many_more_faults() {
    Search::with_database(MOST_RUNS..MOST_RUNS + runs(SLOW_RUNS)).check();
}

#[test]
fn slot_data_meets_features_and_faults() {
    Search::with_slot_data(0..runs(6)).check();
}

#[test]
fn slow_slot_data_meets_many_more_features_and_faults() {
    Search::with_slot_data(MOST_RUNS..MOST_RUNS + runs(SLOW_RUNS)).check();
}

#[test]
fn a_careless_operator_loses_only_what_the_answers_name() {
    Search::with_careless_operator(0..runs(8)).check();
}

#[test]
fn slow_a_careless_operator_makes_many_more_mistakes() {
    Search::with_careless_operator(MOST_RUNS..MOST_RUNS + runs(SLOW_RUNS)).check();
}

#[test]
fn a_careless_operator_gives_no_database_a_second_server() {
    Search::with_careless_databases(0..runs(12)).check();
    let is_found = (0..RUNS).any(|number| {
        let scenario =
            draw::careless_database_scenario(Random::for_version(1, number), "SecondServer");
        let breaches = play(&scenario, Trace::Off).breaches;
        breaches
            .iter()
            .any(|breach| breach.promise == promises::ONE_SERVER)
    });
    assert!(is_found, "no scenario needs the refusal");
}

#[test]
fn slow_a_careless_operator_changes_many_more_databases() {
    Search::with_careless_databases(MOST_RUNS..MOST_RUNS + runs(SLOW_RUNS)).check();
}

#[test]
fn the_careless_operator_needs_each_refusal() {
    for (ignored, promise) in [
        // Each of the two refuses the database of another stack.
        ("SecondWriter,SecondServer", writes::KEPT),
        ("NeedlessRestore", play::operator::MEMBER),
        ("AmbiguousNode", play::operator::MEANT),
    ] {
        let is_found = (0..RUNS).any(|number| {
            let scenario = draw::careless_scenario(Random::for_version(1, number), ignored);
            play(&scenario, Trace::Off)
                .breaches
                .iter()
                .any(|breach| breach.promise == promise)
        });
        assert!(is_found, "no scenario needs {ignored}");
    }
}

#[test]
fn a_former_primary_that_is_not_healthy_after_a_reboot_loses_its_claim() {
    let scenario = "
        cluster 5 seed=515891
        file db primary
        file web after=db:healthy
        deploy app:2
        drain n1
        run 16s
        power-off n3
        break 1";
    assert_eq!(play(scenario, Trace::Off).breaches, []);
}

#[test]
fn a_hold_replaces_old_tasks_whose_port_another_service_has_taken() {
    let scenario = "
        cluster 4
        file web port=80:80 replicas=3 blue-green volume=files:/files step=exit=1s
        file api blue-green
        deploy app:1
        run 9s
        file web route=/
        file api route=/api
        deploy app:2
        restore-dump files 1s";
    assert_eq!(play(scenario, Trace::Off).breaches, []);
}

#[test]
fn no_service_waits_for_one_whose_gate_another_command_has_closed() {
    let scenario = "
        cluster 4
        file web step=exit=9s
        file worker
        file api blue-green
        file api route=/
        deploy app:2
        file web route=/
        file api route=/api
        deploy app:4
        update api force";
    assert_eq!(play(scenario, Trace::Off).breaches, []);
}

#[test]
fn a_route_whose_last_task_has_just_ended_may_move() {
    let scenario = "
        cluster 3 stop-time=4s
        file web port=80:80
        deploy app:1
        run 8s
        deploy app:2
        run 3s
        file web route=/
        deploy app:4 web:does=crash=0s
        run 6s
        stack-rollback";
    assert_eq!(play(scenario, Trace::Off).breaches, []);
}

#[test]
fn a_route_stays_until_an_heir_that_waited_for_the_owners_step_is_ready() {
    let scenario = "
        cluster 4 seed=468706
        file web route=/ step=exit=9s monitor=2s
        file api
        deploy app:1
        run 37s
        file web route=/old
        file api route=/
        deploy app:4
        run 15s
        power-off n2";
    assert_eq!(play(scenario, Trace::Off).breaches, []);
}

#[test]
fn a_layer_4_port_that_gets_a_guard_keeps_its_requests_until_a_new_route_is_ready() {
    let scenario = "
        cluster 3
        file web port=80:80 step=exit=2s
        file api
        deploy app:2
        file web allow=10.0.0.0/8
        file api route=/api";
    assert_eq!(play(scenario, Trace::Off).breaches, []);
}

#[test]
fn an_idle_leader_deletes_a_failure_that_is_no_longer_recent() {
    let scenario = "
        cluster 3
        file db volume=data:/data
        file web
        deploy app:2 web:does=crash=1s
        run 1s
        file db on=n3
        retry";
    assert_eq!(play(scenario, Trace::Off).breaches, []);
}

#[test]
fn a_lost_volume_is_restored_on_a_host_that_the_group_has_added() {
    let scenario = "
        cluster 4 seed=54647
        crowd 6
        file db volume=data:/data
        file migrate
        file web
        file worker
        file cron
        deploy app:1
        lose n4
        run 71s
        restore data 15s";
    assert_eq!(play(scenario, Trace::Off).breaches, []);
}

#[test]
fn a_manual_canary_ends_when_its_volume_is_lost() {
    let scenario = "
        cluster 2 seed=925325
        file web replicas=2 canary=50% manual volume=files:/files
        deploy app:1
        run 3s
        deploy app:4
        run 14s
        destroy n1";
    assert_eq!(play(scenario, Trace::Off).breaches, []);
}

#[test]
fn a_dump_is_loaded_although_its_service_is_never_healthy() {
    let scenario = "
        cluster 2
        file web volume=files:/files
        deploy app:4 web:does=never-healthy
        restore-dump files 15s";
    assert_eq!(play(scenario, Trace::Off).breaches, []);
}

fn runs(usual: u64) -> u64 {
    std::env::var("MIXED_RUNS").map_or(usual, |runs| runs.parse().unwrap())
}

/// What a number of scenarios has shown.
#[derive(Default)]
struct Search {
    seed: u64,
    played: BTreeSet<u64>,
    pairs: Pairs,
    /// By promise.
    found: BTreeMap<&'static str, Found>,
}

struct Found {
    runs: usize,
    breach: Breach,
    scenario: String,
}

impl Search {
    fn run(numbers: Range<u64>) -> Self {
        let mut search = Self {
            seed: seed(),
            ..Self::default()
        };
        numbers.for_each(|number| search.draw(number));
        search
    }

    fn with_database(numbers: Range<u64>) -> Self {
        let mut search = Self::run(0..0);
        for number in numbers {
            search.add(&draw::database_scenario(Random::for_version(
                search.seed,
                number,
            )));
        }
        search
    }

    /// The usual scenarios, in which the servers without a named volume write to an anonymous one.
    fn with_slot_data(numbers: Range<u64>) -> Self {
        let mut search = Self::run(0..0);
        for number in numbers {
            let scenario = draw::scenario(Random::for_version(search.seed, number));
            // Later lines about a service add to its first one.
            let mut servers = vec!["file web ", "file worker ", "file api "];
            let with_volume = |line: &str| {
                let first = servers.iter().position(|start| line.starts_with(start));
                let is_first = first.map(|index| servers.remove(index)).is_some();
                let mount = if is_first && !line.contains("volume=") {
                    " volume=:/scratch"
                } else {
                    ""
                };
                format!("{line}{mount}\n")
            };
            search.add(&String::from_iter(scenario.lines().map(with_volume)));
        }
        search
    }

    fn with_careless_operator(numbers: Range<u64>) -> Self {
        let mut search = Self::run(0..0);
        for number in numbers {
            search.add(&draw::careless_scenario(
                Random::for_version(search.seed, number),
                "",
            ));
        }
        search
    }

    fn with_careless_databases(numbers: Range<u64>) -> Self {
        let mut search = Self::run(0..0);
        for number in numbers {
            search.add(&draw::careless_database_scenario(
                Random::for_version(search.seed, number),
                "",
            ));
        }
        search
    }

    fn draw(&mut self, number: u64) {
        if self.played.insert(number) {
            self.add(&draw::scenario(Random::for_version(self.seed, number)));
        }
    }

    /// Prints what has met, and fails for any breach.
    fn report(&self) {
        let (seed, count) = (self.seed, self.played.len());
        let text = format!("\n{count} scenarios of SEED={seed}\n{}", self.pairs);
        show(&text);
        self.check();
    }

    fn check(&self) {
        let (seed, mut failures) = (self.seed, String::new());
        for Found {
            runs,
            breach,
            scenario,
        } in self.found.values()
        {
            let short = explain(scenario, breach);
            write!(failures, "\n# In {runs} scenarios:\n{short}").unwrap();
        }
        assert!(
            failures.is_empty(),
            "SEED={seed}; SCENARIO=FILE plays one of these again:\n{failures}"
        );
    }

    fn add(&mut self, scenario: &str) {
        let played = play(scenario, Trace::Off);
        self.pairs.add(&played.met);
        for breach in played.breaches {
            let found = self.found.entry(breach.promise).or_insert_with(|| Found {
                runs: 0,
                breach,
                scenario: scenario.to_owned(),
            });
            found.runs += 1;
        }
    }

    /// Plays further scenarios while something is [missing](Self::missing). Returns what still is.
    fn complete(&mut self) -> Vec<String> {
        let (mut missing, mut needed) = (self.missing(), Vec::new());
        for number in NEEDED.iter().copied().chain(0..MOST_RUNS) {
            if missing.is_empty() {
                break;
            }
            self.draw(number);
            let before = std::mem::replace(&mut missing, self.missing());
            needed.extend((before != missing).then_some(number));
        }
        if needed.iter().any(|number| !NEEDED.contains(number)) {
            show(&format!("\nthis test is faster with NEEDED = {needed:?}\n"));
        }
        missing
    }

    /// What random scenarios have yet to show.
    fn missing(&self) -> Vec<String> {
        let pairs = self.pairs.missing().into_iter();
        let pairs = pairs.map(|(one, other)| format!("{one} and {other} have never met"));
        pairs.collect()
    }
}

/// The harness hides `eprintln!` of a test that passes.
fn show(text: &str) {
    std::io::stderr().write_all(text.as_bytes()).unwrap();
}

/// The shortest scenario with a breach of the same kind, below the text of that breach.
fn explain(scenario: &str, breach: &Breach) -> String {
    let find = |scenario: &str| {
        let mut breaches = play(scenario, Trace::Off).breaches.into_iter();
        breaches.find(|other| other.promise == breach.promise)
    };
    let short = shrink(scenario, |scenario| find(scenario).is_some());
    let Breach { promise, text, .. } = find(&short).expect("a scenario always plays the same");
    format!("# \"{promise}\" is broken {text}\n{short}")
}
