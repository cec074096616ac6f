use super::simulation::{Call, Cluster, Fault, Outcome, Random};

const SEEDS: u64 = 5;

/// What the other requests among the pages do.
#[derive(Clone, Copy)]
enum Other {
    /// They wait for so many seconds, and their clients for so many.
    Wait(f64, f64),
    /// They wait for up to so many seconds.
    WaitUpTo(f64),
    /// They arrive together at this interval, and wait for so many seconds.
    InStep(f64, f64),
    Fail,
}

/// The kinds of healthy traffic that a canary meets (`core/src/rollout/release/simulation/answers.rs`), with their
/// pages and other requests in a minute. Streams, WebSockets and 404 are answers that begin at once.
const HEALTHY: [(&str, f64, f64, Other); 20] = [
    ("long polls", 240.0, 120.0, Other::Wait(25.0, 99.0)),
    ("few long polls", 6.0, 3.0, Other::Wait(25.0, 99.0)),
    ("only long polls", 0.0, 240.0, Other::Wait(25.0, 99.0)),
    ("long polls in step", 120.0, 44.0, Other::InStep(55.0, 55.0)),
    (
        "long polls that the client ends",
        240.0,
        60.0,
        Other::Wait(90.0, 40.0),
    ),
    ("streams", 60.0, 60.0, Other::Wait(0.0, 99.0)),
    ("WebSockets", 12.0, 60.0, Other::Wait(0.005, 99.0)),
    ("impatient clients", 240.0, 40.0, Other::Wait(4.0, 3.0)),
    ("few impatient clients", 8.0, 2.0, Other::Wait(4.0, 3.0)),
    ("a scanner", 120.0, 240.0, Other::Wait(0.005, 99.0)),
    ("a slow scanner", 6.0, 3.0, Other::Wait(0.005, 99.0)),
    (
        "a scanner in bursts",
        60.0,
        192.0,
        Other::InStep(50.0, 0.005),
    ),
    (
        "a scanner in bursts, few requests",
        4.0,
        48.0,
        Other::InStep(100.0, 0.005),
    ),
    ("only a scanner", 0.0, 12.0, Other::Wait(0.005, 99.0)),
    ("slow answers", 0.0, 120.0, Other::WaitUpTo(9.0)),
    ("12 requests a minute", 12.0, 0.0, Other::Fail),
    ("2 requests a minute", 2.0, 0.0, Other::Fail),
    // Three further kinds.
    ("uploads", 240.0, 24.0, Other::WaitUpTo(60.0)),
    ("a slow path", 240.0, 24.0, Other::Wait(0.5, 99.0)),
    ("a path that fails", 240.0, 24.0, Other::Fail),
];

fn mixed((pages, others, other): (f64, f64, Other), seconds: f64, seed: u64) -> Vec<Call> {
    let mut random = Random(seed);
    let mut calls = random.pages(pages / 60.0, seconds);
    for mut call in random.pages(others / 60.0, seconds) {
        call.timeout = 99.0;
        match other {
            Other::Wait(wait, timeout) => (call.wait, call.timeout) = (wait, timeout),
            Other::WaitUpTo(wait) => call.wait = wait * random.share(),
            Other::InStep(interval, wait) => {
                (call.at, call.wait, call.work) = (call.at - call.at % interval, wait, 0.0);
            }
            Other::Fail => call.fails = true,
        }
        calls.push(call);
    }
    calls.sort_by(|one, other| one.at.total_cmp(&other.at));
    calls
}

/// The outcomes with and without detection.
fn compare(cluster: Cluster<'_>, calls: &[Call]) -> [Outcome; 2] {
    let with = cluster.play(calls);
    let detects = false;
    [with, Cluster { detects, ..cluster }.play(calls)]
}

#[track_caller]
fn assert_no_worse([with, without]: &[Outcome; 2], name: &str) {
    assert!(with.lost <= without.lost, "{name}: {} lost", with.lost);
    for percent in [50, 99] {
        let [with, without] = [with, without].map(|one| one.percentile(percent));
        assert!(
            with <= without * 1.05 + 1.0,
            "{name}: p{percent} {with}, not {without}"
        );
    }
}

/// Returns how many requests there were, and how many came while a server was avoided.
fn check_healthy(seeds: u64) -> (usize, usize) {
    let (mut all, mut during_avoidance) = (0, 0);
    for (name, pages, others, other) in HEALTHY {
        // As in a canary's test, and a hundred times as busy.
        for (factor, seconds) in [(1.0, 600.0), (100.0, 30.0)] {
            for (seed, servers) in (0..seeds).zip([10, 3, 2].into_iter().cycle()) {
                let calls = mixed((pages * factor, others * factor, other), seconds, seed);
                let outcomes = compare(Cluster::of(servers), &calls);
                assert_no_worse(&outcomes, &format!("{name} x {factor}, seed {seed}"));
                all += calls.len();
                during_avoidance += outcomes[0].during_avoidance;
            }
        }
    }
    (all, during_avoidance)
}

#[test]
fn healthy_services_lose_no_request_and_no_latency() {
    assert_eq!(check_healthy(3).1, 0);
}

#[test]
fn slow_healthy_services_are_hardly_ever_disturbed() {
    let (all, during_avoidance) = check_healthy(60);
    println!("{during_avoidance} of {all} requests came while a healthy server was avoided");
    assert!(during_avoidance * 1_000 < all);
}

/// Any other order of turns gives other queues, so only long runs can be compared.
#[test]
fn slow_busy_servers_lose_no_latency_even_if_a_slow_path_fills_their_queues() {
    // Servers, their load, the factor of all work, and the share of requests that take 50 times as long.
    for (servers, load, factor, slow_share) in [
        (10_u8, 0.9, 1.0, 0.0),
        (10, 0.85, 10.0, 0.0),
        (3, 0.85, 10.0, 0.0),
        (2, 0.85, 100.0, 0.0),
        (10, 0.5, 1.0, 0.01),
        (3, 0.8, 1.0, 0.01),
    ] {
        let mut random = Random(1);
        let per_second = load * 400.0 * f64::from(servers) / factor / (1.0 + 49.0 * slow_share);
        let mut calls = random.pages(per_second, 300_000.0 / per_second);
        for call in &mut calls {
            call.timeout *= factor;
            call.work *= factor
                * if random.share() < slow_share {
                    50.0
                } else {
                    1.0
                };
        }
        let name = format!("{servers} servers at {load}, work x {factor}");
        assert_no_worse(&compare(Cluster::of(servers.into()), &calls), &name);
    }
}

/// Plays 20 s, in which the first of ten servers has this fault.
fn with_fault(fault: Fault, per_second: f64, seed: u64) -> [Outcome; 2] {
    let cluster = Cluster {
        fault: &|server, _| if server == 0 { fault } else { Fault::None },
        ..Cluster::of(10)
    };
    compare(cluster, &Random(seed).pages(per_second, 20.0))
}

#[test]
fn one_bad_server_of_ten_costs_few_requests() {
    // The fault, the 99th percentile in ms, and the lost requests of about 12,000.
    for (fault, p99, lost) in [
        (Fault::Slow(10.0), 70.0, 0),
        (Fault::Failing(1.0), 50.0, 12),
        (Fault::Failing(0.5), 50.0, 60),
        (Fault::Silent, 50.0, 12),
    ] {
        for seed in 0..SEEDS {
            let [with, _] = with_fault(fault, 600.0, seed);
            let found = (with.percentile(99), with.lost);
            assert!(found.0 <= p99 && found.1 <= lost, "{fault:?}: {found:?}");
        }
    }
}

#[test]
fn a_slow_server_keeps_working_if_the_others_cannot_take_its_load() {
    // Nine servers can serve 3,600 requests a second, and the slow one 100.
    for seed in 0..SEEDS {
        let outcomes = with_fault(Fault::Slow(4.0), 3_650.0, seed);
        assert!(outcomes[0].lost <= outcomes[1].lost);
        assert!(outcomes[0].count(0, 0) > 500, "{}", outcomes[0].count(0, 0));
    }
}

#[test]
fn a_server_is_found_among_two_with_little_traffic_or_much_weight_and_returns_when_cured() {
    let shapes = [
        vec![(1, 0); 2],
        vec![(1, 0); 3],
        vec![(100, 0), (1, 0), (1, 0)],
    ];
    for fault in [Fault::Failing(1.0), Fault::Silent] {
        for (servers, per_second) in shapes.iter().flat_map(|one| [(one, 2.0), (one, 100.0)]) {
            let cluster = Cluster {
                servers: servers.clone(),
                fault: &|server, at| {
                    if server == 0 && at < 100.0 {
                        fault
                    } else {
                        Fault::None
                    }
                },
                ..Cluster::of(0)
            };
            let calls = Random(1).pages(per_second, 200.0);
            let outcome = cluster.play(&calls);
            let last = outcome.count(0, calls.len() * 3 / 4);
            let found = format!(
                "{fault:?} {servers:?} {per_second}: {}, {last}",
                outcome.lost
            );
            assert!(outcome.lost < 100 && last >= calls.len() / 13, "{found}");
        }
    }
}

#[test]
fn a_client_that_repeats_a_bad_request_in_step_with_the_turns_convicts_no_server() {
    let edits: [fn(&mut Call); 3] = [
        |call| call.fails = true,
        |call| call.wait = 0.3,
        |call| (call.wait, call.timeout) = (25.0, 99.0),
    ];
    for (edit, servers) in edits
        .into_iter()
        .flat_map(|edit| [2, 3, 10].map(|count| (edit, count)))
    {
        let mut calls = Random(1).pages(20.0, 60.0);
        calls.truncate(900);
        calls.iter_mut().step_by(servers).for_each(edit);
        let outcome = Cluster::of(servers).play(&calls);
        assert_eq!(outcome.during_avoidance, 0, "{servers} servers");
        assert!((0..servers).all(|server| outcome.count(server, 0) == 900 / servers));
    }
}

#[test]
fn nothing_is_avoided_if_all_servers_or_all_of_a_version_fail() {
    let calls = Random(1).pages(200.0, 20.0);
    for fault in [Fault::Failing(1.0), Fault::Silent, Fault::Slow(10.0)] {
        for (bad, version) in [(6, 0), (1, 1), (2, 1)] {
            let cluster = Cluster {
                servers: (0..6)
                    .map(|at| (1, if at < bad { version } else { 0 }))
                    .collect(),
                fault: &|server, at| {
                    if server < bad && at > 5.0 {
                        fault
                    } else {
                        Fault::None
                    }
                },
                ..Cluster::of(0)
            };
            assert_eq!(cluster.play(&calls).during_avoidance, 0, "{fault:?}, {bad}");
        }
    }
}

#[test]
fn at_most_a_third_is_avoided_and_failing_servers_come_first() {
    let cluster = Cluster {
        fault: &|server, at| match server {
            0 => Fault::Slow(20.0),
            1 if at > 10.0 => Fault::Failing(1.0),
            _ => Fault::None,
        },
        ..Cluster::of(5)
    };
    let calls = Random(1).pages(50.0, 30.0);
    let outcome = cluster.play(&calls);
    let [slow, failing] = [0, 1].map(|server| outcome.count(server, calls.len() - 400));
    assert!(slow >= 98 && failing <= 2, "{slow}, {failing}");
}

#[test]
fn sticky_clients_leave_a_failing_server_but_not_a_slow_one_nor_for_the_errors_of_one_client() {
    for (fault, asks_for_errors, leave) in [
        (Fault::Failing(1.0), false, true),
        (Fault::Silent, false, true),
        (Fault::Slow(30.0), false, false),
        (Fault::None, true, false),
    ] {
        let (mut random, mut client) = (Random(1), 0_u8);
        let mut calls = random.pages(30.0, 40.0);
        for call in &mut calls {
            client = (client + 1) % 15;
            call.fails = asks_for_errors && random.share() < 0.5;
            call.sticky = Some(if call.fails { 0 } else { client });
        }
        let cluster = Cluster {
            fault: &|server, _| if server == 0 { fault } else { Fault::None },
            ..Cluster::of(3)
        };
        let [with, without] = compare(cluster, &calls).map(|one| one.count(0, calls.len() / 2));
        assert!(
            if leave { with <= 3 } else { with == without },
            "{fault:?}: {with} of {without}"
        );
    }
}

#[test]
fn sticky_clients_leave_a_slow_server_once_it_fails() {
    let mut calls = Random(1).pages(30.0, 60.0);
    for (client, call) in (0..15).cycle().zip(&mut calls) {
        call.sticky = Some(client);
    }
    let cluster = Cluster {
        fault: &|server, at| match server {
            0 if at < 30.0 => Fault::Slow(30.0),
            0 => Fault::Failing(1.0),
            _ => Fault::None,
        },
        ..Cluster::of(3)
    };
    assert!(cluster.play(&calls).count(0, calls.len() * 3 / 4) <= 2);
}

#[test]
fn a_cured_server_returns_even_if_answers_take_longer_than_the_pauses() {
    let calls = mixed((0.0, 240.0, Other::Wait(25.0, 99.0)), 400.0, 1);
    let cluster = Cluster {
        fault: &|server, at| {
            if server == 0 && (50.0..100.0).contains(&at) {
                Fault::Failing(1.0)
            } else {
                Fault::None
            }
        },
        ..Cluster::of(3)
    };
    let outcome = cluster.play(&calls);
    assert!(outcome.during_avoidance > 0 && outcome.count(0, calls.len() - 600) >= 199);
}

#[test]
fn the_only_server_that_works_is_not_slow_compared_with_those_that_fail_at_once() {
    let cluster = Cluster {
        fault: &|server, _| {
            if server == 0 {
                Fault::Slow(20.0)
            } else {
                Fault::Failing(1.0)
            }
        },
        ..Cluster::of(3)
    };
    let calls = Random(1).pages(20.0, 60.0);
    assert!(cluster.play(&calls).count(0, 0) >= calls.len() / 3);
}

#[test]
fn if_all_preferred_servers_are_bad_no_more_is_lost_than_without_the_preference() {
    for fault in [Fault::Failing(1.0), Fault::Silent] {
        let cluster = Cluster {
            servers: vec![(94, 0), (94, 0), (1, 0), (1, 0)],
            fault: &|server, at| {
                if server < 2 && at < 100.0 {
                    fault
                } else {
                    Fault::None
                }
            },
            ..Cluster::of(0)
        };
        let calls = Random(1).pages(30.0, 200.0);
        let outcome = cluster.play(&calls);
        // One of the two is avoided, so a third fails.
        assert!(outcome.lost < 1_300, "{fault:?}: {}", outcome.lost);
        let crossing = [2, 3].map(|server| outcome.count(server, calls.len() - 1_000));
        assert!(crossing[0] + crossing[1] < 20, "{fault:?}: {crossing:?}");
    }
}

#[test]
fn a_cold_server_warms_up_and_a_slow_one_is_given_up() {
    // The requests for which it is slow, the seconds, and its requests among the last 600.
    for (cold, seconds, expected) in [(300, 290.0, 199..202), (usize::MAX, 1_400.0, 0..4)] {
        let served = std::cell::Cell::new(0);
        let cluster = Cluster {
            fault: &|server, _| {
                if server == 0 && served.replace(served.get() + 1) < cold {
                    Fault::Slow(30.0)
                } else {
                    Fault::None
                }
            },
            ..Cluster::of(3)
        };
        let mut calls = Random(1).pages(30.0, seconds);
        calls.iter_mut().for_each(|call| call.work = 0.01);
        let last = cluster.play(&calls).count(0, calls.len() - 600);
        assert!(expected.contains(&last), "{cold}: {last}");
    }
}

#[test]
fn the_trickle_to_a_slow_server_stays_out_of_the_99th_percentile() {
    for balancers in [1, 3] {
        let cluster = Cluster {
            balancers,
            fault: &|server, _| {
                if server == 0 {
                    Fault::Slow(10.0)
                } else {
                    Fault::None
                }
            },
            ..Cluster::of(10)
        };
        let p99 = cluster.play(&Random(1).pages(600.0, 120.0)).percentile(99);
        assert!(p99 < 57.0, "{balancers}: {p99}");
    }
}

#[test]
fn sticky_clients_with_a_broken_page_move_no_other_client() {
    let mut calls = Random(1).pages(30.0, 60.0);
    for (client, call) in (0..20)
        .chain([0, 2, 4, 6, 8].repeat(4))
        .cycle()
        .zip(&mut calls)
    {
        (call.sticky, call.fails) = (Some(client), client < 10 && client % 2 == 0);
    }
    let outcome = Cluster::of(2).play(&calls);
    let moved = calls
        .iter()
        .zip(outcome.chosen)
        .filter(|(call, server)| call.sticky.unwrap() as usize % 2 != *server);
    let fails = Vec::from_iter(moved.map(|(call, _)| call.fails));
    assert!(!fails.is_empty() && !fails.contains(&false));
}
