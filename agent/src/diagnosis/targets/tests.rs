use super::*;

fn target(number: u8) -> Target {
    Target {
        node: NodeId::from_random(number.into()),
        port: ProbedPort::Tasks,
        address: SocketAddr::from(([10, 0, 0, number], 29_999)),
    }
}

/// Runs the schedule for some seconds. `answers` receives the start of an attempt in milliseconds, and returns
/// its duration and result. Returns the start times of all attempts.
fn run(
    targets: &mut Targets,
    start: Instant,
    milliseconds: std::ops::Range<u64>,
    answers: impl Fn(&Target, u64) -> (u64, Result<(), Closed>),
) -> Vec<(u64, Target)> {
    let mut attempts = Vec::new();
    let mut pending: Vec<(u64, Target, u64, Result<(), Closed>)> = Vec::new();
    for now in milliseconds.step_by(250) {
        let moment = start + Duration::from_millis(now);
        pending.retain(|(end, target, begun, outcome)| {
            if *end > now {
                return true;
            }
            let begun = start + Duration::from_millis(*begun);
            targets.finished(target, begun, *outcome);
            false
        });
        let mut due = targets.urgent(moment);
        if now % 1000 == 0 {
            due.extend(targets.in_turn(moment));
        }
        for target in due {
            let (takes, outcome) = answers(&target, now);
            pending.push((now + takes, target.clone(), now, outcome));
            attempts.push((now, target));
        }
    }
    attempts
}

fn usual(all: impl IntoIterator<Item = Target>) -> Vec<(Target, Interest)> {
    all.into_iter().map(|it| (it, Interest::Usual)).collect()
}

fn open(_: &Target, _: u64) -> (u64, Result<(), Closed>) {
    (1, Ok(()))
}

fn dropped(_: &Target, _: u64) -> (u64, Result<(), Closed>) {
    (1000, Err(Closed::Dropped))
}

/// So many ports, which have answered for ten seconds.
fn settled(count: u8) -> (Targets, Instant) {
    let (mut targets, start) = (Targets::default(), Instant::now());
    targets.replace(usual((1..=count).map(target)));
    run(&mut targets, start, 0..10_000, open);
    (targets, start)
}

#[test]
fn idle_attempts_do_not_grow_with_the_ports_even_if_all_are_closed() {
    for count in [2, 20, 200] {
        let (mut targets, start) = settled(count);
        let attempts = run(&mut targets, start, 10_000..110_000, open);
        assert_eq!(attempts.len(), 200);
        let tried: BTreeSet<_> = attempts.into_iter().map(|it| it.1).collect();
        assert_eq!(tried.len(), usize::from(count));

        run(&mut targets, start, 110_000..122_000, dropped);
        assert_eq!(
            targets.failing(start, Duration::ZERO).len(),
            usize::from(count)
        );
        run(&mut targets, start, 122_000..130_000, dropped);
        assert_eq!(
            run(&mut targets, start, 130_000..140_000, dropped).len(),
            20
        );
        run(&mut targets, start, 140_000..146_000, open);
        assert_eq!(targets.failing(start, Duration::ZERO), []);
    }
}

#[test]
fn a_doubted_port_gets_a_dozen_attempts_before_it_counts_as_closed() {
    let (mut targets, start) = settled(200);
    targets.doubt(|it| *it == target(7));
    let way = |it: &Target, now| {
        if *it == target(7) {
            dropped(it, now)
        } else {
            open(it, now)
        }
    };
    let attempts = run(&mut targets, start, 10_000..13_000, way);
    assert_eq!(attempts.iter().filter(|it| it.1 == target(7)).count(), 12);
    let failing = targets.failing(
        start + Duration::from_secs(13),
        swarmlet_core::diagnosis::FAILING,
    );
    assert_eq!(failing.len(), 1);
}

#[test]
fn a_firewall_that_rejects_only_some_attempts_has_one_reason() {
    let start = Instant::now();
    let mut targets = Targets::default();
    targets.replace(usual([target(1)]));
    targets.urgent(start);
    let mut is_news = |second, found| {
        targets.finished(&target(1), start + Duration::from_secs(second), Err(found))
    };
    assert!(is_news(0, Closed::Unreachable));
    assert!(!is_news(1, Closed::Dropped));
    assert!(!is_news(2, Closed::Unreachable));
    assert!(is_news(3, Closed::Refused));
    assert!(!is_news(12, Closed::Dropped));
    assert!(is_news(13, Closed::Dropped), "the rejections have ended");
}

#[test]
fn one_lost_packet_is_no_closed_port() {
    let start = Instant::now();
    let mut targets = Targets::default();
    targets.replace(usual([target(1)]));
    let lossy = |_: &Target, now: u64| {
        if now.is_multiple_of(1000) {
            (1000, Err(Closed::Dropped))
        } else {
            (1, Ok(()))
        }
    };
    run(&mut targets, start, 0..60_000, lossy);
    let now = start + Duration::from_secs(60);
    assert!(targets.failing(now, Duration::from_secs(1)).is_empty());
}

#[test]
fn a_thousand_nodes_cost_no_more_than_the_budget_and_each_gets_its_turn() {
    let start = Instant::now();
    let mut targets = Targets::default();
    let many: Vec<Target> = (0..1000_u32)
        .map(|number| Target {
            node: NodeId::from_random(number.into()),
            address: SocketAddr::from((number.to_be_bytes(), 29_999)),
            ..target(1)
        })
        .collect();
    targets.replace(usual(many.clone()));
    let half_dead = |target: &Target, _| match target.address.ip() {
        std::net::IpAddr::V4(ip) if ip.to_bits().is_multiple_of(2) => (1, Ok(())),
        _ => (1000, Err(Closed::Dropped)),
    };
    let attempts = run(&mut targets, start, 0..60_000, half_dead);
    assert!(attempts.len() <= 240 * BUDGET, "{}", attempts.len());
    for target in many {
        assert!(
            attempts.iter().any(|(_, tried)| *tried == target),
            "{target:?}"
        );
    }
}

#[test]
fn only_attempts_after_a_node_has_fallen_silent_count() {
    let (mut targets, start) = settled(1);
    let at = |ms| start + Duration::from_millis(ms);
    targets.replace([(target(1), Interest::SilentNode)]);
    targets.finished(&target(1), at(9_999), Ok(()));
    assert!(
        targets
            .tried([target(1).node].into(), at(10_000))
            .is_empty()
    );
    run(&mut targets, start, 10_000..11_001, dropped);
    assert_eq!(
        targets.tried([target(1).node].into(), at(11_000)),
        [target(1).node].into()
    );

    targets.replace(usual([target(1)]));
    targets.finished(&target(1), at(11_000), Err(Closed::Dropped));
    assert_eq!(targets.failing(at(12_000), Duration::ZERO), []);
}

#[test]
fn what_is_known_of_a_port_outlives_a_change_of_the_others() {
    let start = Instant::now();
    let mut targets = Targets::default();
    targets.replace(usual([target(1)]));
    targets.urgent(start);
    targets.finished(&target(1), start, Err(Closed::Refused));
    targets.replace(usual([target(2), target(1)]));
    assert_eq!(targets.failing(start, Duration::ZERO).len(), 1);
    targets.replace(usual([target(2)]));
    assert!(targets.failing(start, Duration::ZERO).is_empty());
    assert!(!targets.finished(&target(1), start, Err(Closed::Refused)));
}
