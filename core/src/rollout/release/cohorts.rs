//! Allows for the bad requests of one user in a canary with sticky sessions.
//!
//! The tests of `evidence.rs` and `answers.rs` assume that each request draws its version. With a cookie, a user whose
//! requests fail with any version sends all of them to one. Balancers therefore divide clients into 256 random cohorts
//! (`lb/src/port/tally.rs`), and each version is judged without its worst cohort.

use std::collections::BTreeMap;

use crate::model::{ReleaseCounts, Served};

/// At the end of the bake time, a cohort is excused only if other clients have got this many good answers.
const WITNESSES: u64 = 3;

/// The part of a balancer's counts that belongs to one cohort of clients.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Cohort {
    /// The same on every node.
    pub number: u32,
    /// What its clients were served.
    pub counts: ReleaseCounts,
}

/// The counts that are judged. Before the end of the bake time, other clients may still arrive.
pub(super) fn without_worst<'a>(
    total: &ReleaseCounts,
    reported: impl Iterator<Item = &'a Cohort>,
    is_baked: bool,
) -> ReleaseCounts {
    let mut cohorts: BTreeMap<u32, ReleaseCounts> = BTreeMap::new();
    for one in reported {
        cohorts.entry(one.number).or_default().add(&one.counts);
    }
    let rest = |side: fn(&ReleaseCounts) -> &Served| {
        let worst = cohorts.values().map(side).max_by_key(|it| harm(it));
        let rest = worst.map(|worst| side(total).without(worst));
        let rest = rest.filter(|rest| !is_baked || rest.answers().good >= WITNESSES);
        rest.unwrap_or_else(|| side(total).clone())
    };
    ReleaseCounts {
        new: rest(|it| &it.new),
        old: rest(|it| &it.old),
    }
}

/// Failures weigh more than any number of rejected or slow requests.
fn harm(served: &Served) -> (u64, u64) {
    let (answers, slower) = (served.answers(), served.slower.iter().copied());
    (
        served.errors.saturating_add(answers.unanswered()),
        slower.fold(answers.rejected, u64::saturating_add),
    )
}
