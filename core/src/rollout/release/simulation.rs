//! Releases under random traffic. Three balancers follow the real table, their reports are late or lost, and the leader
//! changes. `PROPTEST_RNG_SEED` chooses the first seed, and `PROPTEST_CASES` their number. `--nocapture` shows the figures.

mod answers;
mod balancer;

use std::ops::Range;
use std::time::Duration;

use self::balancer::{Balancer, Request};
use super::advance;
use super::tests::{BAKE, Edit, Rig, blue_green, canary};
use crate::apply::apply;
use crate::command::Proposal;
use crate::endpoints;
use crate::model::{ReleasePhase, Version};
use crate::random::Random;
use crate::testing::service_id;

/// Daemons read the counts this often.
const TICK: Duration = Duration::from_millis(250);

const SEEDS: u64 = 100;

/// How a version answers.
#[derive(Clone, Copy)]
struct Quality {
    errors_per_mille: u64,
    ms: u64,
}

const STRATEGIES: [(&str, Edit); 2] = [("canary", canary), ("blue-green", blue_green)];

const GOOD: Quality = failing(5);

const fn failing(errors_per_mille: u64) -> Quality {
    Quality {
        errors_per_mille,
        ms: 20,
    }
}

/// How the new and the old version answers, by the time for which the new one has had traffic.
type Versions<'a> = &'a dyn Fn(Duration) -> [Quality; 2];

/// The requests that begin in a tick.
type Clients<'a> = &'a dyn Fn(Moment, &mut Random) -> Vec<Request>;

#[derive(Clone, Copy)]
struct Moment {
    /// Counted from a random time before the release.
    tick: u64,
    /// For how long the new version has had traffic.
    time: Duration,
    /// The number of open requests.
    open: usize,
}

struct Outcome {
    seed: u64,
    is_taken_back: bool,
    /// The number of requests that the new version got.
    requests: u64,
    /// From the first of them to the verdict.
    time: Duration,
    reason: String,
}

/// Runs a release until its verdict, with `outdated` balancers of version 0.2.0. The scenarios of `tests.rs` check the
/// invariants of the state, which would take most of the time here.
fn play(start: &Rig, seed: u64, outdated: usize, clients: Clients<'_>) -> Outcome {
    let mut random = Random::new(seed);
    let (mut state, mut now) = (start.world.state.clone(), start.world.now);
    let (id, mut heard) = (service_id(1), start.heard.clone());
    let mut table = endpoints::derive(&state);
    let mut balancers = [0, 1, 2].map(|at| Balancer::new(at >= outdated));
    let (mut requests, mut time) = (0, Duration::ZERO);
    // Long polls and streams are open when the release begins.
    let first = 240 + random.below(240);
    for tick in first - 240..100 * BAKE.as_secs() {
        let open = balancers.iter().map(Balancer::open).sum();
        for request in clients(Moment { tick, time, open }, &mut random) {
            let balancer = &mut balancers[usize::try_from(random.below(3)).unwrap()];
            requests += u64::from(balancer.serve(request, &mut random));
        }
        balancers.iter_mut().for_each(Balancer::tick);
        if tick < first {
            continue;
        }
        let release = state.service(&id).unwrap().release().unwrap();
        if !release.is_undecided() {
            return Outcome {
                seed,
                is_taken_back: release.phase == ReleasePhase::Withdrawn,
                requests,
                time,
                reason: release.reason.clone(),
            };
        }
        let shares = &table.splits[0];
        if shares.round != release.round || (release.is_warm && !shares.is_timed) {
            table = endpoints::derive(&state);
        }
        let is_election = random.below(200) == 0;
        for balancer in &mut balancers {
            if is_election {
                balancer.reported = None;
            } else if random.below(10) != 0 {
                balancer.report();
            }
            balancer.follow(&table.splits[0]);
        }
        let reports = balancers.iter().filter_map(|one| one.reported.clone());
        heard.counted = reports.collect();
        heard.leader_for = match is_election {
            true => Duration::ZERO,
            false => heard.leader_for + TICK,
        };
        now = now.after(TICK);
        let commands = advance(&state, &heard, now);
        if !commands.is_empty() {
            let index = Version(state.version().0 + 1);
            let outcomes = apply(&mut state, index, &Proposal::new(now, commands));
            assert!(outcomes.iter().all(Result::is_ok), "seed {seed}");
        }
        if requests > 0 {
            time += TICK;
        }
    }
    panic!("seed {seed}: no verdict");
}

fn seeds() -> Range<u64> {
    let number = |name: &str| std::env::var(name).ok()?.parse::<u64>().ok();
    let first = number("PROPTEST_RNG_SEED").unwrap_or(0);
    first..first + number("PROPTEST_CASES").unwrap_or(SEEDS)
}

fn releases() -> usize {
    seeds().count()
}

fn outcomes(edit: Edit, rate: u64, versions: Versions<'_>) -> Vec<Outcome> {
    let mut start = Rig::new(edit);
    start.run(1);
    let clients = |at: Moment, random: &mut Random| {
        let requests = (0..rate).map(|_| Request::to(versions(at.time), random));
        requests.collect()
    };
    let outcomes = seeds().map(|seed| play(&start, seed, 0, &clients));
    outcomes.collect()
}

fn taken_back(outcomes: Vec<Outcome>) -> Vec<u64> {
    let taken_back = outcomes.into_iter().filter(|one| one.is_taken_back);
    taken_back.map(|one| one.seed).collect()
}

/// At 8 requests a second.
fn check_taken_back(new: Quality, most_requests: u64) {
    let mut late = Vec::new();
    for (name, edit) in STRATEGIES {
        let mut all = outcomes(edit, 2, &|_| [new, GOOD]);
        all.sort_by_key(|one| one.requests);
        let [median, most] = [all.len() / 2, all.len() - 1].map(|at| all[at].requests);
        let promoted = all.iter().filter(|one| !one.is_taken_back).count();
        all.retain(|one| !one.is_taken_back || one.requests > most_requests);
        println!(
            "{name}, {} errors in 1000: median {median}, at most {most} requests; {} over {most_requests}, {promoted} promoted",
            new.errors_per_mille,
            all.len()
        );
        late.extend(all.iter().map(|one| (name, one.seed, one.requests)));
    }
    assert!(late.is_empty(), "strategy, seed and requests: {late:?}");
}

/// The cases are requests in each tick, and errors in 1,000 requests of both versions.
fn check_healthy((name, edit): (&str, Edit)) {
    let cases = [(1, 0), (1, 5), (16, 5), (16, 50), (4, 20)];
    let mut seeds = Vec::new();
    for (rate, errors) in cases {
        seeds.extend(taken_back(outcomes(edit, rate, &|_| [failing(errors); 2])));
    }
    let all = releases() * cases.len();
    println!("{name}, healthy: {} of {all} taken back", seeds.len());
    assert!(seeds.len() * 100 < all, "seeds {seeds:?}");
}

#[test]
fn a_version_that_always_fails_gets_at_most_30_requests() {
    check_taken_back(failing(1000), 30);
}

#[test]
fn a_version_that_fails_a_fifth_of_its_requests_gets_at_most_150() {
    check_taken_back(failing(200), 150);
}

#[test]
fn fewer_than_one_percent_of_healthy_canaries_are_taken_back() {
    check_healthy(STRATEGIES[0]);
}

#[test]
fn slow_fewer_than_one_percent_of_healthy_switches_are_taken_back() {
    check_healthy(STRATEGIES[1]);
}

#[test]
fn an_outage_of_both_versions_does_not_count() {
    let outage = |time: Duration| match time.as_secs() {
        20..40 => [failing(1000); 2],
        _ => [GOOD; 2],
    };
    for (name, edit) in STRATEGIES {
        let seeds = taken_back(outcomes(edit, 4, &outage));
        assert!(seeds.len() <= releases() / 40, "{name}: seeds {seeds:?}");
    }
}

#[test]
fn the_warm_up_excuses_only_slowness() {
    let slow = Quality { ms: 900, ..GOOD };
    let count = |new: Quality, seconds: u64| {
        let versions = |time: Duration| [if time.as_secs() < seconds { new } else { GOOD }, GOOD];
        taken_back(outcomes(canary, 4, &versions)).len()
    };
    assert!(count(slow, 25) <= releases() / 40);
    assert_eq!(count(slow, 60), releases());
    assert_eq!(count(failing(1000), 25), releases());
}
