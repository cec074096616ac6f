//! A canary with sticky sessions.

use super::*;
use crate::model::Answers;

fn served(errors: u64, good: u64) -> Served {
    Served {
        requests: errors + good,
        errors,
        answers: Some(Answers {
            good,
            ..Answers::default()
        }),
        ..Served::default()
    }
}

/// The phases before and after the bake time. Each of three nodes reports 30 errors for each failing user of the new
/// version, and these good answers of both versions.
fn check(failing_users: u32, new: u64, old: u64) -> [ReleasePhase; 2] {
    let mut rig = Rig::ready(|spec| {
        canary(spec);
        spec.lb.policy = Some(LbPolicy::Cookie);
        spec.ports[0].options.route.get_or_insert_default();
    });
    let cohort = |number| Cohort {
        number,
        counts: ReleaseCounts {
            new: served(30, 0),
            old: Served::default(),
        },
    };
    let report = Counted {
        service: service_id(1),
        round: rig.service().release().unwrap().round,
        counts: ReleaseCounts {
            new: served(30 * u64::from(failing_users), new),
            old: served(0, old),
        },
        cohorts: (0..failing_users).map(cohort).collect(),
    };
    rig.heard.counted = vec![report; 3];
    [1, BAKE.as_secs()].map(|seconds| {
        rig.run(seconds);
        if rig.phase() == Some(ReleasePhase::Baking) {
            rig.run(3);
            assert!(
                rig.status()
                    .message
                    .contains("the client with the most errors")
            );
        }
        rig.phase().unwrap()
    })
}

#[test]
fn one_user_ends_a_canary_only_if_no_other_one_was_served() {
    use ReleasePhase::{Baking, Promoted, Withdrawn};
    assert_eq!(check(1, 100, 300), [Baking, Promoted]);
    assert_eq!(check(2, 100, 300), [Withdrawn, Withdrawn]);
    assert_eq!(check(1, 0, 300), [Baking, Withdrawn]);
    assert_eq!(check(1, 0, 0), [Baking, Withdrawn]);
}
