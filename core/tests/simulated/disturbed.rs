//! Every scenario ends as written, although one decision of it was disturbed.
//!
//! A leader dies after a part of its decision was written, or its decision is written later than
//! thought: a proposal that timed out may still be applied, after the leader has decided anew. The
//! deciders must come to the same end, since each looks at nothing but the state.
//!
//! Which decisions are disturbed is drawn by a fixed seed. `SEED` chooses another
//! one; `DISTURBED_RUNS` says how many are tried. The slow test tries a share of all that can happen to
//! each decision of each scenario. `DISTURBED_ONE_IN=1` tries all of it:
//!
//! ```text
//! DISTURBED_ONE_IN=1 cargo test --release -p swarmlet-core --test simulated disturbed::slow -- --nocapture
//! ```

use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;
use std::sync::Mutex;
use std::thread::{self, available_parallelism};
use std::time::{Duration, Instant};

use swarmlet_core::model::Service;
use swarmlet_core::random::Random;
use swarmlet_core::state::State;
use swarmlet_test_support::seed::seed;

use crate::scenarios::{Player, files, play};
use crate::simulation::Simulation;

/// So many runs take about 20 s without optimisation.
const RUNS: usize = 20;

/// The slow test tries one in so many disturbances.
const ONE_IN: u64 = 20;

/// The latest that a late decision is applied, in proposals.
const LATEST: u64 = 4;

/// More commands than a decision of any scenario has.
const MOST_COMMANDS: u64 = 128;

/// After so long a silent node is down, and its tasks have been replaced, also by a new leader.
const SILENCE: Duration = Duration::from_secs(12);

/// How much longer a cluster has time to come to its end.
const END: Duration = Duration::from_secs(50);

/// What happens to one decision.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Disturbance {
    /// Which decision, counted from 1.
    pub(crate) decision: usize,
    pub(crate) kind: Kind,
}

#[derive(Debug, Clone, Copy)]
pub(crate) enum Kind {
    /// The leader dies after so many commands were written, modulo their number.
    LeaderDies { taken: usize },
    /// The decision is written after so many further proposals.
    Late { proposals: usize },
}

impl Kind {
    fn draw(random: &mut Random) -> Self {
        match random.below(2) {
            0 => Self::LeaderDies {
                taken: random.below(MOST_COMMANDS) as usize,
            },
            _ => Self::Late {
                proposals: random.below(LATEST) as usize,
            },
        }
    }

    /// All that can happen to a decision with so many commands.
    fn all(commands: usize) -> impl Iterator<Item = Self> {
        let dies = (0..commands).map(|taken| Self::LeaderDies { taken });
        let late = 0..LATEST as usize;
        dies.chain(late.map(|proposals| Self::Late { proposals }))
    }
}

#[test]
fn scenarios_end_as_written_although_a_decision_is_disturbed() {
    let seed = seed();
    let runs = std::env::var("DISTURBED_RUNS").map_or(RUNS, |runs| runs.parse().unwrap());
    let mut random = Random::new(seed);
    let files = files();
    let mut scenarios = BTreeMap::new();
    let mut differences = String::new();
    for _ in 0..runs {
        let file = &files[random.below(files.len() as u64) as usize];
        let scenario = scenarios
            .entry(file)
            .or_insert_with(|| Scenario::read(file));
        let decision = 1 + random.below(scenario.decisions.len() as u64) as usize;
        let kind = Kind::draw(&mut random);
        differences += &scenario.disturb(Disturbance { decision, kind });
    }
    assert!(differences.is_empty(), "SEED={seed}{differences}");
}

#[test]
fn slow_scenarios_end_as_written_whichever_decision_is_disturbed() {
    let seed = seed();
    let one_in = std::env::var("DISTURBED_ONE_IN").map_or(ONE_IN, |text| text.parse().unwrap());
    let files = Mutex::new(files().into_iter().zip(0..));
    let next = || files.lock().unwrap().next();
    let play_some = || {
        let mut differences = String::new();
        while let Some((file, number)) = next() {
            differences +=
                &Scenario::read(&file).disturb_some(Random::for_version(seed, number), one_in);
        }
        differences
    };
    let threads = available_parallelism().unwrap().get();
    let differences: String = thread::scope(|scope| {
        let players: Vec<_> = (0..threads).map(|_| scope.spawn(play_some)).collect();
        let ended = players.into_iter().map(|player| player.join().unwrap());
        ended.collect()
    });
    assert!(differences.is_empty(), "SEED={seed}{differences}");
}

/// A scenario that was played without a disturbance.
struct Scenario {
    name: String,
    script: String,
    /// The number of commands of each decision.
    decisions: Vec<usize>,
    end: End,
}

impl Scenario {
    fn read(file: &Path) -> Self {
        let text = std::fs::read_to_string(file).unwrap();
        let (script, _) = text.split_once("---\n").unwrap();
        let mut player = play(script, None);
        Self {
            name: file.file_name().unwrap().display().to_string(),
            script: script.to_owned(),
            decisions: simulation(&mut player).decisions.clone(),
            end: End::of(&mut player),
        }
    }

    /// Plays it with one in so many of all disturbances. Returns all other ends.
    fn disturb_some(&self, mut random: Random, one_in: u64) -> String {
        let begun = Instant::now();
        let mut runs = 0;
        let mut differences = String::new();
        for (index, &commands) in self.decisions.iter().enumerate() {
            let decision = index + 1;
            for kind in Kind::all(commands).filter(|_| random.below(one_in) == 0) {
                differences += &self.disturb(Disturbance { decision, kind });
                runs += 1;
            }
        }
        let (name, took) = (&self.name, begun.elapsed());
        println!("{name}: {runs} runs in {took:.1?}{differences}");
        differences
    }

    /// Plays it with a disturbance. Returns how it then ends, if that is another end.
    fn disturb(&self, disturbance: Disturbance) -> String {
        let disturbed = || End::of(&mut play(&self.script, Some(disturbance)));
        // A broken invariant panics with more than can be said here.
        let found = catch_unwind(AssertUnwindSafe(disturbed)).ok();
        if found.as_ref().is_some_and(|found| found.is_as(&self.end)) {
            return String::new();
        }
        let (name, expected) = (&self.name, &self.end);
        format!("\n=== {name}, {disturbance:?}\n- {expected:?}\n+ {found:?}")
    }
}

fn simulation(player: &mut Player) -> &mut Simulation {
    player.simulation.as_mut().unwrap()
}

/// What a cluster comes to.
#[derive(Debug, Clone)]
struct End {
    /// Whether all is as asked for. Services that fail again and again are so from time to time.
    converged: bool,
    /// Each service, with its members and its update. Where a task is may differ.
    services: String,
}

impl End {
    fn of(player: &mut Player) -> Self {
        let simulation = simulation(player);
        simulation.run(SILENCE);
        let converged = simulation.converge(END).is_ok();
        let mut services: Vec<&Service> = simulation.state.services().collect();
        services.sort_by_key(|service| &service.spec.name);
        let services = services
            .into_iter()
            .map(|service| shown(&simulation.state, service));
        Self {
            converged,
            services: services.collect(),
        }
    }

    fn is_as(&self, expected: &Self) -> bool {
        self.services == expected.services && (self.converged || !expected.converged)
    }
}

fn shown(state: &State, service: &Service) -> String {
    let mut members: BTreeMap<String, usize> = BTreeMap::new();
    for task in state.tasks_of(&service.id).filter(|task| task.is_member()) {
        let state = match task.is_live() {
            true => "live",
            false => "ended",
        };
        let image = &task.spec.containers[0].image;
        *members.entry(format!("{state} {image}")).or_default() += 1;
    }
    let update = service.update_status.as_ref().map(|status| status.state);
    format!("{} {members:?} {update:?}; ", service.spec.name)
}
