//! The policies without turns: the less loaded of two random endpoints, and a
//! fixed endpoint for each source.
//!
//! Both choose among the same endpoints as the rotation: those in it or, for a
//! retry after all of these failed, all ready endpoints.

use super::{EndpointKey, Member, Rotation};

impl Rotation {
    /// Picks two endpoints with `random` and chooses the less loaded one,
    /// relative to its weight. Two are enough to avoid the busiest endpoint. If
    /// each balancer chose the least loaded endpoint of all, the balancers of a
    /// cluster would all choose the same one.
    pub(crate) fn choose_less_loaded(
        &self,
        tried: &[EndpointKey],
        random: u64,
        load: impl Fn(EndpointKey) -> u64,
    ) -> Option<EndpointKey> {
        let mut eligible = self.eligible(tried, Member::is_healthy);
        if let [] | [_] = eligible[..] {
            return eligible.first().map(|member| member.key);
        }
        // By weight: a light endpoint would otherwise be picked far more often than its load can justify.
        let pick = |among: &[&Member], random: u64| {
            let weights = || among.iter().map(|member| u64::from(member.weight));
            let drawn = random % weights().sum::<u64>().max(1);
            let before = weights().scan(drawn, |left, weight| {
                left.checked_sub(weight).map(|rest| *left = rest)
            });
            before.count().min(among.len() - 1)
        };
        let a = eligible.swap_remove(pick(&eligible, random));
        let b = eligible[pick(&eligible, random >> 32)];
        // The load including this connection, divided by the weight.
        let share = |of: &Member, weight: u32| u128::from(load(of.key) + 1) * u128::from(weight);
        let chosen = if share(b, a.weight) < share(a, b.weight) {
            b
        } else {
            a
        };
        Some(chosen.key)
    }

    /// Chooses the same endpoint for a source on every balancer while the
    /// endpoint exists. If an endpoint is added or removed, only its own share
    /// of the sources moves. The algorithm is weighted rendezvous hashing: the
    /// endpoint with the highest score for the source wins.
    pub(crate) fn choose_by_source(
        &self,
        tried: &[EndpointKey],
        source: u64,
    ) -> Option<EndpointKey> {
        let eligible = self
            .eligible(tried, |member| member.keeps_client(source as u8))
            .into_iter();
        let scored = eligible.map(|member| (score(source, member), member.key));
        let best = scored.max_by(|(one, _), (other, _)| one.total_cmp(other));
        best.map(|(_, key)| key)
    }

    fn eligible(&self, tried: &[EndpointKey], is_fit: impl Fn(&Member) -> bool) -> Vec<&Member> {
        let among = |in_question: &dyn Fn(&Member) -> bool| -> Vec<&Member> {
            self.members
                .iter()
                .filter(|member| in_question(member) && !tried.contains(&member.key))
                .collect()
        };
        let panicking = self.panicking;
        let in_rotation = among(&|member| is_fit(member) || member.in_rotation(panicking));
        if in_rotation.is_empty() {
            among(&Member::is_ready)
        } else {
            in_rotation
        }
    }
}

/// A uniform number between 0 and 1 for each pair, transformed so that the
/// probability of the highest score is proportional to the weight.
fn score(source: u64, member: &Member) -> f64 {
    let mixed = mix(source ^ mix(member.identity));
    // A float holds 53 bits. The logarithm of 0 is infinite.
    #[expect(clippy::cast_precision_loss, reason = "no more than 53 bits are left")]
    let even = (mixed >> 11).max(1) as f64 / (1_u64 << 53) as f64;
    -f64::from(member.weight) / even.ln()
}

/// Mixes all bits (the finalizer of splitmix64).
pub(super) fn mix(mut bits: u64) -> u64 {
    bits = (bits ^ (bits >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    bits = (bits ^ (bits >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    bits ^ (bits >> 31)
}

/// Hashes a name to the same number in every process and version (FNV-1a).
pub(crate) fn hash(bytes: &[u8]) -> u64 {
    bytes.iter().fold(0xcbf2_9ce4_8422_2325, |hash, byte| {
        (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3)
    })
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use super::*;
    use crate::{select::Candidate, table::EndpointState};

    fn rotation(members: &[(u64, u32, EndpointState)]) -> Rotation {
        let mut rotation = Rotation::new(0);
        let candidates: Vec<_> = members
            .iter()
            .map(|(key, weight, state)| Candidate {
                key: EndpointKey(*key),
                identity: hash(&key.to_be_bytes()),
                weight: *weight,
                local: false,
                state: *state,
            })
            .collect();
        rotation.update(&candidates);
        rotation
    }

    use EndpointState::{Draining, Ready};

    #[test]
    fn the_less_loaded_of_two() {
        let rotation = rotation(&[
            (1, 1, Ready),
            (2, 1, Ready),
            (3, 2, Ready),
            (4, 1, Draining),
        ]);
        let mut loads = BTreeMap::new();
        for number in 0..4_000_u64 {
            let load = |key: EndpointKey| loads.get(&key.0).copied().unwrap_or(0);
            let chosen = rotation.choose_less_loaded(&[], mix(number), load).unwrap();
            *loads.entry(chosen.0).or_insert(0_u64) += 1;
        }
        // Proportional to the weights; draining endpoints get nothing.
        assert_eq!(loads.keys().copied().collect::<Vec<_>>(), [1, 2, 3]);
        assert!(loads[&1].abs_diff(1_000) < 100, "{loads:?}");
        assert!(loads[&3].abs_diff(2_000) < 100, "{loads:?}");
        let tried = [1, 2, 3].map(EndpointKey);
        assert_eq!(rotation.choose_less_loaded(&tried, 7, |_| 0), None);
        let last = rotation.choose_less_loaded(&tried[..2], 7, |_| 99);
        assert_eq!(last, Some(EndpointKey(3)));
    }

    /// The endpoints that are chosen if they have these numbers of connections.
    fn less_loaded(members: &[(u64, u32, EndpointState)], loads: &[u64]) -> BTreeSet<u64> {
        let rotation = rotation(members);
        let load = |key: EndpointKey| loads[usize::try_from(key.0).unwrap() - 1];
        let chosen = |number| rotation.choose_less_loaded(&[], mix(number), load);
        (0..200).filter_map(chosen).map(|key| key.0).collect()
    }

    #[test]
    fn any_two_are_compared_and_never_one_with_itself() {
        let members: Vec<_> = (1..=5).map(|key| (key, 1, Ready)).collect();
        assert_eq!(less_loaded(&members[..2], &[9, 0]), BTreeSet::from([2]));
        assert_eq!(
            less_loaded(&members[..3], &[9, 0, 0]),
            BTreeSet::from([2, 3])
        );
        // The first one wins only against the third and the fourth.
        let found = less_loaded(&members, &[5, 0, 8, 9, 0]);
        assert_eq!(found, BTreeSet::from([1, 2, 3, 5]));
        // Without connections, the weight decides.
        let idle = less_loaded(&[(1, 1, Ready), (2, 3, Ready)], &[0, 0]);
        assert_eq!(idle, BTreeSet::from([2]));
        let zones = rotation(&[(1, 1, Ready), (2, 94, Ready), (3, 1, Ready)]);
        let chosen =
            (0..1_000).filter_map(|number| zones.choose_less_loaded(&[], mix(number), |_| 0));
        assert!(chosen.filter(|key| key.0 != 2).count() < 30);
    }

    /// Balancers of several versions work side by side during an upgrade.
    #[test]
    fn every_version_chooses_the_same_endpoint_for_a_source() {
        assert_eq!(hash(b"foobar"), 0x8594_4171_f739_67e8);
        let rotation = rotation(&[(1, 1, Ready), (2, 1, Ready), (3, 2, Ready), (4, 1, Ready)]);
        let chosen = |source| rotation.choose_by_source(&[], source).unwrap().0;
        let expected = [
            1, 3, 4, 4, 4, 3, 1, 3, 4, 3, 1, 3, 3, 4, 2, 2, 3, 3, 4, 4, 3, 4, 4, 4, 3, 4, 3, 1, 2,
            4, 2, 4, 3, 2, 3, 2, 2, 3, 4, 3,
        ];
        assert_eq!((0..40).map(chosen).collect::<Vec<_>>(), expected);
    }

    #[test]
    fn a_source_keeps_its_endpoint_and_only_a_share_moves() {
        let four = rotation(&[(1, 1, Ready), (2, 1, Ready), (3, 2, Ready), (4, 1, Ready)]);
        let three = rotation(&[
            (1, 1, Ready),
            (4, 1, Draining),
            (3, 2, Ready),
            (2, 1, Ready),
        ]);
        let mut counts = BTreeMap::new();
        for source in 0..10_000_u64 {
            let source = hash(&source.to_be_bytes());
            let before = four.choose_by_source(&[], source).unwrap();
            assert_eq!(four.choose_by_source(&[], source), Some(before));
            let after = three.choose_by_source(&[], source).unwrap();
            if before == EndpointKey(4) {
                assert_ne!(after, before);
            } else {
                assert_eq!(after, before, "it had no reason to move");
            }
            *counts.entry(before.0).or_insert(0_u64) += 1;
        }
        assert!(counts[&1].abs_diff(2_000) < 200, "{counts:?}");
        assert!(counts[&3].abs_diff(4_000) < 200, "{counts:?}");
    }

    #[test]
    fn ejected_ones_are_the_last_resort() {
        let mut rotation = rotation(&[(1, 1, Ready), (2, 1, Ready), (3, 1, Ready)]);
        rotation.eject(EndpointKey(2));
        let others = [EndpointKey(1), EndpointKey(3)];
        for source in 0..100 {
            let chosen = rotation.choose_by_source(&[], source).unwrap();
            assert!(others.contains(&chosen));
            let chosen = rotation
                .choose_less_loaded(&[], mix(source), |_| 0)
                .unwrap();
            assert!(others.contains(&chosen));
        }
        assert_eq!(rotation.choose_by_source(&others, 5), Some(EndpointKey(2)));
    }
}
