//! Versions that do not answer, sick old tasks, and updates that end in an outage.

use super::*;
use crate::model::LbPolicy;

const ORDERS: [fn(&mut ServiceSpec); 2] = [|_| (), start_first];

#[test]
fn a_version_that_does_not_answer_gets_one_slot() {
    for (replicas, rate, timeout, concurrency, image) in [
        (3, 20, Some(3), None, "h100"),
        (1, 4, Some(1), None, "h100"),
        (3, 4, Some(30), None, "h100"),
        (3, 1, Some(10), None, "h100"),
        (3, 4, None, None, "h100"),
        (3, 20, Some(3), Some(1), "h100"),
        (1, 4, Some(10), Some(1), "h100"),
        (3, 4, None, Some(1), "h100"),
        (3, 50, Some(3), None, "h92"),
    ] {
        for (order, edit) in ORDERS.into_iter().enumerate() {
            let mut site = Site::new(replicas, "0", rate, edit);
            (site.clients.timeout, site.clients.concurrency) = (timeout, concurrency);
            let case = (replicas, rate, timeout, concurrency, order);
            for _ in 0..2 {
                let (result, state) = site.command(image, Aim::Update);
                assert_eq!(state, UpdateState::Paused, "{case:?}");
                assert!(result.unwrap_err().contains("due to no response to"));
                site.run(12);
                assert_eq!(site.images().matches('h').count(), 1 - order, "{case:?}");
            }
            assert_eq!(site.command("v0", Aim::Update).0, Ok(()), "{case:?}");
        }
    }
}

#[test]
fn a_version_that_does_not_answer_fails_among_long_polls_and_without_earlier_requests() {
    for (earlier_rate, pollers) in [(0, 0), (10, 30)] {
        for timeout in [Some(3), None] {
            let mut site = Site::new(1, "0", earlier_rate, |_| ());
            (site.clients.pollers, site.clients.poll_time) = (pollers, 600);
            site.run(20);
            site.start("h100");
            site.run(3);
            (site.rate, site.clients.timeout) = (10, timeout);
            assert_eq!(
                site.finish().0,
                UpdateState::Paused,
                "{pollers} {timeout:?}"
            );
        }
    }
}

#[test]
fn a_service_that_stops_answering_is_failing_until_it_answers() {
    for (timeout, after) in [(Some(3), 15), (None, 37)] {
        let mut site = Site::new(3, "h0", 20, |_| ());
        (site.is_cut_off, site.clients.timeout) = (true, timeout);
        site.run(after - 4);
        assert_eq!(site.word(), Word::Running);
        site.run(4);
        let outage = site.service().failed_requests.outage.unwrap();
        assert!(
            outage
                .to_string()
                .starts_with("most requests get no response")
        );
        site.rounds = Rounds::default();
        site.run(150);
        assert_eq!(site.word(), Word::Failing);
        site.is_cut_off = false;
        site.run(10);
        assert_eq!(site.word(), Word::Running);
    }
}

#[test]
fn long_polls_are_no_outage_when_the_other_clients_have_gone() {
    for (rate, poll_time, abandons_polls) in [
        (0, 90, true),
        (20, 30, true),
        (20, 55, false),
        (20, 0, true),
    ] {
        let mut site = Site::new(2, "0", rate, |_| ());
        (site.clients.pollers, site.clients.poll_time) = (50, poll_time);
        site.clients.abandons_polls = abandons_polls;
        for second in 0..300 {
            site.rate = if second < 100 { rate } else { 0 };
            site.run(1);
            assert_eq!(site.word(), Word::Running, "{rate} {poll_time} {second}");
        }
    }
}

#[test]
fn a_version_may_replace_all_requests_by_long_polls() {
    let mut site = Site::new(1, "0", 20, |_| ());
    site.start("v0");
    site.run(1);
    (site.rate, site.clients.pollers, site.clients.poll_time) = (0, 40, 60);
    assert_eq!(site.finish().0, UpdateState::Completed);
}

#[test]
fn a_silence_of_both_versions_pauses_no_update() {
    for timeout in [Some(3), None] {
        let mut site = Site::new(4, "h0", 20, |spec| spec.update.delay = Some(KEPT / 2));
        site.start("vh0");
        site.run(20);
        (site.is_cut_off, site.clients.timeout) = (true, timeout);
        assert_eq!(site.finish().0, UpdateState::Completed, "{timeout:?}");
        assert_eq!(site.word(), Word::Failing);
    }
}

#[test]
fn a_sick_old_task_excuses_no_version() {
    for (sickness, image) in [
        ("100", "100"),
        ("60", "100"),
        ("h100", "h100"),
        ("100", "h100"),
    ] {
        for (slot, edit) in [0, 1]
            .into_iter()
            .flat_map(|slot| ORDERS.map(|edit| (slot, edit)))
        {
            let mut site = Site::new(2, "0", 6, edit);
            site.sick
                .insert(site.world.members()[slot].id.clone(), sickness);
            site.clients.timeout = Some(3);
            site.run(15);
            assert_eq!(
                site.deploy(image).0,
                UpdateState::Paused,
                "{sickness} {image} {slot}"
            );
            assert_eq!(site.command("v0", Aim::Update).0, Ok(()));
        }
    }
}

#[test]
fn an_avoided_task_is_replaced_first_and_is_not_taken_for_a_bad_sticky_user() {
    for slot in [0, 1] {
        let mut site = Site::new(2, "0", 20, |spec| spec.lb.policy = Some(LbPolicy::Cookie));
        let sick = site.world.members()[slot].clone();
        site.sick.insert(sick.id.clone(), "100");
        site.outliers.insert(
            sick.node.unwrap(),
            [(sick.id.clone(), OutlierReason::Failing)].into(),
        );
        site.run(30);
        site.outliers.clear();
        assert_eq!(site.deploy("100").0, UpdateState::Paused);
        assert!(site.world.members().iter().all(|task| task.id != sick.id));
    }
}

#[test]
fn an_update_that_ends_as_failing_fails_its_command_even_if_the_old_version_failed() {
    for (old, new, rate) in [
        ("100", "v100", 1),
        ("100", "h100", 4),
        ("h100", "100", 4),
        ("h100", "vh100", 4),
        ("40", "100", 2),
    ] {
        for edit in ORDERS {
            let mut site = Site::new(1, "0", rate, edit);
            site.sick.insert(site.world.members()[0].id.clone(), old);
            site.clients.timeout = Some(10);
            site.run(40);
            for _ in 0..2 {
                let (result, state) = site.command(new, Aim::Update);
                assert_eq!(
                    (state, site.word()),
                    (UpdateState::Completed, Word::Failing),
                    "{old} {new}"
                );
                assert!(result.unwrap_err().contains("but service web is failing"));
            }
            assert_eq!(site.command(new, Aim::Rollback).0, Ok(()));
            assert_eq!(site.command("v0/10", Aim::Update).0, Ok(()), "{old} {new}");
        }
    }
}

#[test]
fn a_failing_service_fails_no_command_without_the_check_or_without_requests_to_the_new_version() {
    let mut site = Site::new(1, "100", 10, |spec| spec.release.fail_on_5xx = Some(false));
    assert_eq!(site.command("v100", Aim::Update).0, Ok(()));
    let mut site = Site::new(1, "100", 10, |_| ());
    site.rate = 0;
    assert_eq!(site.command("v0", Aim::Update).0, Ok(()));
}

/// Updates under long polls and clients that leave, to a version that answers nothing in a warm-up of up to 25 s.
fn failures_among_healthy_updates(seeds: impl Iterator<Item = u64>) -> usize {
    let fails = |seed: &u64| {
        let mut random = Random::new(*seed);
        let mut draw = |values: &[u64]| values[(random.next_u64() % values.len() as u64) as usize];
        let (percent, warm_up) = (draw(&[0, 0, 1, 9, 30]), draw(&[0, 0, 3, 15, 25]));
        let (replicas, rate) = (draw(&[1, 2, 3, 6]), draw(&[0, 1, 3, 10, 40]));
        let (pollers, poll_time) = (draw(&[0, 1, 5, 100]), draw(&[0, 2, 10, 30, 60, 900]));
        let (timeout, lead) = (draw(&[0, 1, 3, 30]), draw(&[1, 20, 70]));
        let (abandons_polls, order) = (draw(&[0, 1]) == 1, draw(&[0, 1]));
        let mut site = Site::new(
            replicas as u32,
            &format!("h{percent}"),
            rate,
            ORDERS[order as usize],
        );
        (site.clients.pollers, site.clients.poll_time) = (pollers as usize, poll_time);
        (site.clients.timeout, site.clients.abandons_polls) = (Some(timeout), abandons_polls);
        site.random = random;
        site.run(lead);
        let (result, _) = site.command(&format!("vh{percent}/{warm_up}"), Aim::Update);
        if let Err(reason) = &result {
            let case = (
                percent,
                warm_up,
                replicas,
                rate,
                pollers,
                poll_time,
                timeout,
                lead,
                abandons_polls,
                order,
            );
            println!("seed {seed}: {case:?}: {reason}");
        }
        result.is_err()
    };
    seeds.filter(fails).count()
}

#[test]
fn healthy_updates_succeed_with_long_polls_and_impatient_clients() {
    // Without a baseline, with an outage during the warm-up, and with few requests for each task.
    let hard = [364, 414, 704, 747, 903, 1229, 1448, 1634, 1899];
    assert_eq!(failures_among_healthy_updates((0..10).chain(hard)), 0);
}

#[test]
fn slow_under_a_thousandth_of_healthy_updates_with_unanswered_requests_fail() {
    let failures = failures_among_healthy_updates(0..6_000);
    println!("{failures} of 6,000 healthy updates failed");
    assert!(failures < 6);
}
