//! All features meet each other, and faults, in one cluster.
//!
//! ```text
//! seed ─▶ draw ─▶ scenario (text) ─▶ play ─▶ promises, after each tick ─▶ breach ─▶ known? ─no─▶ shrink, and fail
//!                                      └─▶ faults stop ─▶ everything ends ─▶ a sound deployment succeeds
//! ```
//!
//! The round, `apply` and the functions behind users' commands are real. Agents, balancers and the copying of data are
//! models.
//!
//! | to add | change |
//! |---|---|
//! | a feature or a fault | its line in `play/mod.rs`, its chance in `draw.rs`, and its row in `pairs.rs` |
//! | an invariant | a `Watch` in `promises/` |
//! | the fix of a known fault | remove it from `known.rs`, and the condition that names it |
//!
//! | variable | effect |
//! |---|---|
//! | `SEED`, `MIXED_RUNS` | other scenarios, and their number |
//! | `SCENARIO=FILE` | plays this scenario, and prints what happens |
//! | `SHOW_KNOWN=1` | prints a short scenario for each known fault |

mod copier;
mod draw;
mod known;
mod pairs;
mod play;
mod promises;
mod shrink;
mod stack;
mod traffic;

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::io::Write as _;
use std::ops::Range;

use swarmlet_core::random::Random;

use crate::seed::seed;
use known::Known;
use pairs::Pairs;
use play::{Trace, play};
use promises::Breach;
use shrink::shrink;

const RUNS: u64 = 200;
const SLOW_RUNS: u64 = 800;

#[test]
fn features_and_faults_meet_and_the_promises_hold() {
    if let Some(file) = std::env::var_os("SCENARIO") {
        let scenario = std::fs::read_to_string(file).unwrap();
        assert_eq!(play(&scenario, Trace::On).breaches, []);
        return;
    }
    let runs = std::env::var("MIXED_RUNS").map_or(RUNS, |runs| runs.parse().unwrap());
    let seed = seed();
    let search = Search::run(seed, 0..runs);
    // Other scenarios may miss a rare fault or pair by chance.
    if seed == 1 && runs >= RUNS {
        search.assert_complete();
    }
}

#[test]
fn slow_features_and_faults_meet_in_many_more_ways() {
    Search::run(seed(), RUNS..RUNS + SLOW_RUNS);
}

/// What a number of scenarios has shown.
#[derive(Default)]
struct Search {
    pairs: Pairs,
    /// By [`Breach::kind`].
    found: BTreeMap<(&'static str, Option<Known>), Found>,
}

struct Found {
    runs: usize,
    breach: Breach,
    scenario: String,
}

impl Search {
    /// Prints what has met and what was found. Fails for a breach that is not known.
    fn run(seed: u64, numbers: Range<u64>) -> Self {
        let mut search = Self::default();
        let mut text = format!(
            "\n{} scenarios of SEED={seed}\n",
            numbers.end - numbers.start
        );
        for number in numbers {
            search.add(&draw::scenario(Random::for_version(seed, number)));
        }
        write!(text, "{}", search.pairs).unwrap();
        let mut failures = String::new();
        for Found {
            runs,
            breach,
            scenario,
        } in search.found.values()
        {
            let Some(known) = breach.known else {
                write!(
                    failures,
                    "\n# In {runs} scenarios:\n{}",
                    explain(scenario, breach)
                )
                .unwrap();
                continue;
            };
            writeln!(text, "expected failure in {runs} scenarios: {known:?}").unwrap();
            if std::env::var_os("SHOW_KNOWN").is_some() {
                writeln!(text, "{}", explain(scenario, breach)).unwrap();
            }
        }
        // The harness hides `eprintln!` of a test that passes.
        std::io::stderr().write_all(text.as_bytes()).unwrap();
        assert!(
            failures.is_empty(),
            "SEED={seed}; SCENARIO=FILE plays one of these again:\n{failures}"
        );
        search
    }

    fn add(&mut self, scenario: &str) {
        let played = play(scenario, Trace::Off);
        self.pairs.add(&played.met);
        for breach in played.breaches {
            let found = self.found.entry(breach.kind()).or_insert_with(|| Found {
                runs: 0,
                breach,
                scenario: scenario.to_owned(),
            });
            found.runs += 1;
        }
    }

    fn assert_complete(&self) {
        assert_eq!(self.pairs.missing(), [], "these features have never met");
        let mut found: Vec<Known> = self.found.keys().filter_map(|(_, known)| *known).collect();
        for (rare, scenario) in known::RARE {
            let breaches = play(scenario, Trace::Off).breaches.into_iter();
            found.extend(breaches.filter_map(|it| it.known).filter(|it| it == rare));
        }
        for known in Known::ALL {
            assert!(
                found.contains(known),
                "{known:?} is no longer found: if it is fixed, remove it from known.rs"
            );
        }
    }
}

/// The shortest scenario with a breach of the same kind, below the text of that breach.
fn explain(scenario: &str, breach: &Breach) -> String {
    let find = |scenario: &str| {
        let mut breaches = play(scenario, Trace::Off).breaches.into_iter();
        breaches.find(|other| other.kind() == breach.kind())
    };
    let short = shrink(scenario, |scenario| find(scenario).is_some());
    let Breach { promise, text, .. } = find(&short).expect("a scenario always plays the same");
    format!("# \"{promise}\" is broken {text}\n{short}")
}
