//! Decides what to do if managers have different states after the same log entry.
//!
//! [`apply`](crate::apply) is deterministic, so a difference is a fault: either a program version applies a
//! command differently, or memory is damaged. The state that most managers have counts as the right one.

use std::collections::{BTreeMap, BTreeSet};

/// A hash of the state after one log entry.
pub type StateHash = [u8; 32];

/// How the managers' states differ.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Divergence {
    /// Managers whose state differs from that of the majority; all that answered if no state has a majority.
    pub differing: BTreeSet<u64>,
    /// The manager that must load the state of the others.
    pub rebuild: Option<u64>,
}

/// Compares the states of managers after the same entry. Some of the `voters` managers may not answer.
///
/// At most one manager is rebuilt, and only if more than half of all managers agree. Several managers that differ
/// may run a newer version; then people have to decide.
#[must_use]
pub fn judge(voters: usize, hashes: &BTreeMap<u64, StateHash>) -> Divergence {
    let mut alike: BTreeMap<&StateHash, BTreeSet<u64>> = BTreeMap::new();
    for (manager, hash) in hashes {
        alike.entry(hash).or_default().insert(*manager);
    }
    if alike.len() < 2 {
        return Divergence::default();
    }
    let all: BTreeSet<u64> = hashes.keys().copied().collect();
    let most = alike.values().find(|managers| managers.len() > voters / 2);
    let Some(most) = most else {
        return Divergence {
            differing: all,
            rebuild: None,
        };
    };
    let differing = &all - most;
    Divergence {
        rebuild: differing.first().copied().filter(|_| differing.len() == 1),
        differing,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `states` has a letter for each manager's state, and a dot for a manager that does not answer.
    #[track_caller]
    fn check(states: &str, differing: &[u64], rebuild: Option<u64>) {
        let hashes = (1..)
            .zip(states.bytes())
            .filter(|(_, state)| *state != b'.');
        let hashes = hashes.map(|(manager, state)| (manager, [state; 32]));
        let expected = Divergence {
            differing: differing.iter().copied().collect(),
            rebuild,
        };
        assert_eq!(judge(states.len(), &hashes.collect()), expected, "{states}");
    }

    #[test]
    fn equal_states_are_fine() {
        for states in ["a", "aa", "aaa", "a.a", "..a", "..."] {
            check(states, &[], None);
        }
    }

    #[test]
    fn one_against_most_is_rebuilt() {
        check("aba", &[2], Some(2));
        check("baa", &[1], Some(1));
        check("aab.a", &[3], Some(3));
        check("aaaab", &[5], Some(5));
    }

    #[test]
    fn everything_else_is_only_reported() {
        check("ab", &[1, 2], None);
        check("abc", &[1, 2, 3], None);
        check("ab.", &[1, 2], None);
        check("aabb", &[1, 2, 3, 4], None);
        check("aaabb", &[4, 5], None);
        check("aaabc", &[4, 5], None);
        check("aab..", &[1, 2, 3], None);
    }
}
