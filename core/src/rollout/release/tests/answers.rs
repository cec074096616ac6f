//! What people read about silence, a failing old version, and ports without statuses.

use super::*;
use crate::model::{Answers, NAMESPACE_LABEL, PortRoute};

fn in_stack(spec: &mut ServiceSpec) {
    spec.labels
        .insert(NAMESPACE_LABEL.to_owned(), "shop".to_owned());
}

fn served(good: u64, errors: u64, waiting: u64) -> Served {
    Served {
        requests: good + errors,
        errors,
        answers: Some(Answers {
            good,
            waiting,
            ..Answers::default()
        }),
        ..Served::default()
    }
}

fn hear(rig: &mut Rig, new: Served, old: Served) {
    rig.count((0, 0), (0, 0));
    rig.heard.counted[0].counts = ReleaseCounts { new, old };
    rig.run(3);
}

#[test]
fn a_manual_canary_names_the_command_first_and_says_that_the_old_version_is_worse() {
    let mut rig = Rig::ready(|spec| {
        canary(spec);
        in_stack(spec);
        spec.release.promote = Some(Promotion::Manual);
    });
    hear(&mut rig, served(12, 0, 0), served(0, 40, 0));
    assert_eq!(
        rig.status().message,
        "canary: waiting for `swarmlet stack promote shop`; the old version is clearly worse; 25 % of connections; \
         errors: new version 0 of 12, old version 40 of 40"
    );
    assert_eq!(rig.promote(), Ok(true));
    assert_eq!(warning(&rig.world.state, rig.service()), None);
}

#[test]
fn a_doubt_prolongs_the_bake_time() {
    let mut rig = Rig::ready(canary);
    hear(&mut rig, served(0, 0, 1), served(4, 0, 0));
    rig.run(60);
    assert_eq!(
        rig.status().message,
        "canary: inconclusive, so the bake time is extended by up to 60 s; 25 % of connections; errors: new version \
         0 of 1 (1 unanswered), old version 0 of 4"
    );
    rig.run(65);
    assert_eq!(
        rig.report().failure().unwrap().reason,
        "service web rolled back: the new version does not respond to 100 % of its requests, the old one 0 % (1 of \
         1, and 0 of 4)"
    );
}

#[test]
fn a_version_that_is_as_silent_as_the_old_one_is_promoted_with_a_warning() {
    let mut rig = Rig::ready(canary);
    hear(&mut rig, served(0, 0, 40), served(0, 0, 120));
    rig.run(60);
    let warning = warning(&rig.world.state, rig.service()).unwrap();
    assert!(
        warning.contains("without a single successful response (40 unanswered)"),
        "{warning}"
    );
}

#[test]
fn answers_stay_out_of_the_state_while_an_older_manager_runs() {
    let mut rig = Rig::ready(canary);
    hear(&mut rig, served(9, 0, 0), served(30, 0, 0));
    std::sync::Arc::make_mut(rig.world.state.cluster.as_mut().unwrap()).schema = 2;
    let commands = advance(&rig.world.state, &rig.heard, rig.world.now.after(BAKE));
    let [Command::StepRelease(step)] = &commands[..] else {
        panic!("{commands:?}");
    };
    assert_eq!(
        (step.counts.new.answers, step.counts.old.answers),
        (None, None)
    );
}

#[test]
fn a_change_of_a_release_without_statuses_gets_a_warning_with_the_cure() {
    let rig = Rig::new(canary);
    let state = &rig.world.state;
    let check = |edit: Edit| {
        let mut spec = rig.service().spec.clone();
        spec.task.containers[0].image = "3".to_owned();
        edit(&mut spec);
        unseen_statuses(state, &spec)
    };
    assert_eq!(
        check(|_| {}).unwrap(),
        "warning: a canary of service web cannot see HTTP status codes on the Layer-4 port 80, so a version that \
         returns only 500 would pass. If the service speaks HTTP, publish the port with `path=/`"
    );
    assert!(check(in_stack).unwrap().contains("`x-path: /`"));
    assert!(check(blue_green).unwrap().contains("a blue-green update"));
    assert_eq!(check(|spec| spec.release.canary = None), None);
    assert_eq!(
        check(|spec| spec.ports[0].options.route = Some(PortRoute::default())),
        None
    );
    assert_eq!(unseen_statuses(state, &rig.service().spec), None);
}
