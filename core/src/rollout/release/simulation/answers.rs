//! The rules for silence and 4xx, under clients that make a healthy version look silent or wrong.

use super::balancer::{NEVER, Reply};
use super::*;

/// Makes the requests of a tick.
type Traffic = fn(Moment, &mut Random) -> Vec<Request>;

const SILENCE: Reply = (200, NEVER);
const NOT_FOUND: Reply = (404, 5);

const HEALTHY: [(&str, Traffic); 17] = [
    ("long polls", |_, random| beside(240, 120, poll(25), random)),
    ("few long polls", |_, random| beside(6, 3, poll(25), random)),
    ("only long polls", |_, random| {
        beside(0, 240, poll(25), random)
    }),
    ("long polls in step", |at, random| {
        let polls = if at.tick % 220 == 0 { 40 } else { 0 };
        [pages(120, random), vec![poll(55); polls]].concat()
    }),
    ("long polls that the client ends", |_, random| {
        beside(
            240,
            60,
            Request {
                timeout_ms: 40_000,
                ..poll(90)
            },
            random,
        )
    }),
    ("streams", |_, random| {
        beside(
            60,
            60,
            Request {
                body_ms: 45_000,
                ..poll(0)
            },
            random,
        )
    }),
    ("WebSockets", |_, random| {
        beside(12, 60, Request::alike((101, 5)), random)
    }),
    ("impatient clients", |_, random| {
        beside(240, 40, impatient(), random)
    }),
    ("few impatient clients", |_, random| {
        beside(8, 2, impatient(), random)
    }),
    ("a scanner", |_, random| beside(120, 240, scan(), random)),
    ("a slow scanner", |_, random| beside(6, 3, scan(), random)),
    ("a scanner in bursts", |at, random| {
        let scans = if at.tick % 200 < 8 { 20 } else { 0 };
        [pages(60, random), vec![scan(); scans]].concat()
    }),
    ("a scanner in bursts, few requests", |at, random| {
        let scans = if at.tick % 400 < 8 { 10 } else { 0 };
        [pages(4, random), vec![scan(); scans]].concat()
    }),
    ("only a scanner", |_, random| beside(0, 12, scan(), random)),
    ("slow answers", |_, random| {
        let request = poll(random.below(9));
        beside(0, 120, request, random)
    }),
    ("12 requests a minute", |_, random| pages(12, random)),
    ("2 requests a minute", |_, random| pages(2, random)),
];

/// There are many cases, so each gets a fifth of the seeds.
fn releases() -> usize {
    super::releases().div_ceil(5)
}

fn poll(seconds: u64) -> Request {
    Request::alike((200, seconds * 1_000))
}

fn scan() -> Request {
    Request::alike(NOT_FOUND)
}

fn impatient() -> Request {
    Request {
        timeout_ms: 3_000,
        ..poll(4)
    }
}

/// The number of arrivals in a tick.
fn arrivals(per_minute: u64, random: &mut Random) -> usize {
    (0..8)
        .filter(|_| random.below(8 * 240) < per_minute)
        .count()
}

fn pages(per_minute: u64, random: &mut Random) -> Vec<Request> {
    let all = 0..arrivals(per_minute, random);
    all.map(|_| Request::to([GOOD; 2], random)).collect()
}

/// Ordinary requests and others, each with their number in a minute.
fn beside(ordinary: u64, others: u64, other: Request, random: &mut Random) -> Vec<Request> {
    let mut all = pages(ordinary, random);
    all.resize(all.len() + arrivals(others, random), other);
    all
}

/// Lets the new version give one reply to all requests.
fn answered(new: Reply, timeout_ms: u64, mut requests: Vec<Request>) -> Vec<Request> {
    for request in &mut requests {
        (request.new, request.timeout_ms) = (new, timeout_ms);
    }
    requests
}

fn start(edit: Edit, bake_s: u64) -> Rig {
    let mut rig = Rig::new(|spec| {
        edit(spec);
        spec.release.bake = Some(Duration::from_secs(bake_s));
    });
    rig.run(1);
    rig
}

/// Prints the figures of a case, and returns its outcomes, the fastest first.
fn measure(name: &str, start: &Rig, outdated: usize, clients: Clients<'_>) -> Vec<Outcome> {
    let mut all: Vec<_> = seeds()
        .take(releases())
        .map(|seed| play(start, seed, outdated, clients))
        .collect();
    all.sort_by_key(|one| one.requests);
    let requests = all[all.len() / 2].requests;
    all.sort_by_key(|one| one.time);
    let [median, most] = [all.len() / 2, all.len() - 1].map(|at| all[at].time.as_secs());
    let back: Vec<_> = all.iter().filter(|one| one.is_taken_back).collect();
    println!(
        "{name}, {outdated} old balancers: {} of {} taken back; median {requests} requests, {median} s, at most {most} s; {}",
        back.len(),
        all.len(),
        back.get(back.len() / 2).map_or("", |one| &one.reason)
    );
    all
}

/// One percent of the releases of a case, and what chance may add to that.
fn rare() -> usize {
    releases() / 100 + 2
}

fn check_kept((strategy, edit): (&str, Edit), bake_s: u64, outdated: usize) {
    let start = start(edit, bake_s);
    let counts = HEALTHY.map(|(name, traffic)| {
        let name = format!("healthy {strategy} of {bake_s} s, {name}");
        taken_back(measure(&name, &start, outdated, &traffic)).len()
    });
    assert!(counts.iter().all(|&count| count <= rare()), "{counts:?}");
    assert!(
        counts.iter().sum::<usize>() * 100 < releases() * counts.len(),
        "{counts:?}"
    );
}

/// Both strategies take the new version back, and half of the releases do so with these words.
fn is_caught(
    name: &str,
    (bake_s, outdated): (u64, usize),
    words: &str,
    clients: Clients<'_>,
) -> bool {
    let caught = STRATEGIES.map(|(strategy, edit)| {
        let name = format!("{strategy} of {bake_s} s, {name}");
        let all = measure(&name, &start(edit, bake_s), outdated, clients);
        let explained = all.iter().filter(|one| one.reason.contains(words)).count();
        explained * 2 > releases() && taken_back(all).len() + rare() >= releases()
    });
    caught == [true; 2]
}

#[test]
fn slow_what_both_versions_do_takes_no_canary_back() {
    for bake_s in [10, 60, 300] {
        check_kept(STRATEGIES[0], bake_s, 0);
    }
}

#[test]
fn slow_what_both_versions_do_takes_no_switch_back() {
    for bake_s in [10, 60, 300] {
        check_kept(STRATEGIES[1], bake_s, 0);
    }
}

#[test]
fn slow_older_balancers_take_no_healthy_version_back() {
    for strategy in STRATEGIES {
        check_kept(strategy, 60, 2);
        check_kept(strategy, 60, 3);
    }
}

#[test]
fn slow_a_silent_version_is_taken_back() {
    // The bake time and the old balancers, requests in a minute, and the timeout of the clients.
    let cases = [
        ((60, 0), 60, 100),
        ((60, 0), 300, 300),
        ((300, 0), 30, 300),
        ((300, 0), 12, 30),
        ((60, 0), 300, 5),
        ((300, 0), 12, 1),
        ((4, 0), 600, 300),
        ((60, 2), 300, 300),
    ];
    let caught = cases.map(|(setup, rate, timeout_s)| {
        let name = format!("silent, {rate} requests a minute, timeout {timeout_s} s");
        is_caught(&name, setup, "does not respond to", &|_, random| {
            answered(SILENCE, timeout_s * 1_000, pages(rate, random))
        })
    });
    assert_eq!(caught, [true; 8]);
}

#[test]
fn slow_silence_does_not_hide_in_other_traffic() {
    let cases: [(&str, Traffic); 5] = [
        ("silent, with long polls", |_, random| {
            answered(SILENCE, NEVER, beside(120, 240, poll(25), random))
        }),
        ("silent, and the old one slow", |_, random| {
            answered(SILENCE, NEVER, beside(0, 120, poll(7), random))
        }),
        ("silent for a fifth", |_, random| {
            beside(
                400,
                100,
                Request {
                    new: SILENCE,
                    ..poll(0)
                },
                random,
            )
        }),
        ("silent after 40 s", |at, random| match at.time.as_secs() {
            ..40 => pages(480, random),
            _ => answered(SILENCE, NEVER, pages(480, random)),
        }),
        ("silent, one client without a timeout", |at, _| {
            answered(SILENCE, NEVER, vec![poll(0); 1 - at.open])
        }),
    ];
    let caught =
        cases.map(|(name, traffic)| is_caught(name, (60, 0), "does not respond to", &traffic));
    assert_eq!(caught, [true; 5]);
}

#[test]
fn slow_a_large_rise_of_4xx_is_taken_back() {
    let cases: [(&str, (u64, usize), Traffic); 5] = [
        ("only 404", (60, 0), |_, random| {
            answered(NOT_FOUND, NEVER, pages(300, random))
        }),
        ("only 404", (60, 2), |_, random| {
            answered(NOT_FOUND, NEVER, pages(300, random))
        }),
        ("only 404, few requests", (300, 0), |_, random| {
            answered(NOT_FOUND, NEVER, pages(12, random))
        }),
        ("only 404, with a scanner", (60, 0), |_, random| {
            answered(NOT_FOUND, NEVER, beside(120, 240, scan(), random))
        }),
        ("404 for a half", (60, 0), |_, random| {
            beside(
                240,
                240,
                Request {
                    new: NOT_FOUND,
                    ..poll(0)
                },
                random,
            )
        }),
    ];
    let caught = cases.map(|(name, setup, traffic)| is_caught(name, setup, "4xx", &traffic));
    assert_eq!(caught, [true; 5]);
}

#[test]
fn the_warm_up_excuses_requests_that_are_answered_in_the_end() {
    for (name, edit) in STRATEGIES {
        let all = measure(name, &start(edit, 60), 0, &|at, random| {
            let ms = 15_000 - 1_000 * at.time.as_secs().min(15);
            answered((200, ms), NEVER, pages(240, random))
        });
        assert!(taken_back(all).len() <= rare());
    }
}

#[test]
fn a_canary_is_kept_if_each_version_lacks_the_assets_of_the_other() {
    let all = measure("assets", &start(canary, 60), 0, &|_, random| {
        let mut all = pages(60, random);
        for _ in 0..all.len() {
            let asset = match random.below(4) {
                0 => Request {
                    old: NOT_FOUND,
                    ..poll(0)
                },
                _ => Request {
                    new: NOT_FOUND,
                    ..poll(0)
                },
            };
            all.extend([asset; 4]);
        }
        all
    });
    assert!(taken_back(all).len() <= rare());
}

#[test]
fn a_canary_ends_early_only_if_it_cures_the_old_version() {
    let (start, good, error) = (start(canary, 60), (200, 20), (500, 20));
    for (new, old, is_cure) in [
        (good, error, true),
        (good, SILENCE, true),
        (good, NOT_FOUND, true),
        (good, good, false),
        (error, error, false),
        (SILENCE, error, false),
        (NOT_FOUND, error, false),
    ] {
        let name = format!("new {new:?}, old {old:?}");
        let all = measure(&name, &start, 0, &|_, random| {
            beside(
                0,
                300,
                Request {
                    new,
                    ..Request::alike(old)
                },
                random,
            )
        });
        let early = all
            .iter()
            .filter(|one| !one.is_taken_back && one.time < BAKE * 2 / 3);
        assert_eq!(
            early.count(),
            if is_cure { releases() } else { 0 },
            "{name}"
        );
    }
}
