//! Prefers local endpoints, unless they are clearly busier than the others.
//! Connections that stay on the machine avoid a network round trip.

use super::{EndpointKey, Member, Order, Rotation};

/// Maximum load of a local endpoint, in percent of its share if all connections
/// were spread evenly.
const MARGIN: u128 = 125;
/// Number of connections that a local endpoint may always have. With very few
/// connections, "a quarter more" is less than one.
const SLACK: u128 = 4;

impl Rotation {
    /// The next local endpoint within the margin. Returns `None` if there is
    /// none; then any endpoint may be chosen.
    pub(crate) fn choose_local(
        &mut self,
        load: impl Fn(EndpointKey) -> u64,
    ) -> Option<EndpointKey> {
        if self.order == Order::Even {
            return None;
        }
        let panicking = self.panicking;
        let mut connections: u128 = 0;
        let mut weights: u128 = 0;
        for member in &self.members {
            if member.in_rotation(panicking) {
                connections += u128::from(load(member.key));
                weights += u128::from(member.weight);
            }
        }
        // Without fractions: an endpoint's even share is connections * weight /
        // weights.
        let is_within = |member: &Member| {
            let has = u128::from(load(member.key));
            let even = connections * u128::from(member.weight);
            has < SLACK || has * weights * 100 < even * MARGIN
        };
        self.take_turn(|member| member.local && member.in_rotation(panicking) && is_within(member))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::{select::Candidate, table::EndpointState};

    /// A rotation of endpoints 1, 2, ..., given as (is local, weight).
    fn rotation(members: &[(bool, u32)]) -> Rotation {
        let mut rotation = Rotation::new(0);
        let candidates: Vec<_> = (1..)
            .zip(members)
            .map(|(key, (local, weight))| Candidate {
                key: EndpointKey(key),
                identity: key,
                weight: *weight,
                local: *local,
                state: EndpointState::Ready,
            })
            .collect();
        rotation.update(&candidates);
        rotation
    }

    /// Opens long-lived connections one after the other.
    fn spread(rotation: &mut Rotation, count: u32) -> BTreeMap<u64, u64> {
        let mut loads = BTreeMap::new();
        for _ in 0..count {
            let load = |key: EndpointKey| loads.get(&key.0).copied().unwrap_or(0);
            let chosen = rotation.choose_local(load);
            let chosen = chosen.or_else(|| rotation.choose(&[])).unwrap();
            *loads.entry(chosen.0).or_insert(0) += 1;
        }
        loads
    }

    #[test]
    fn passing_connections_stay_local() {
        let mut rotation = rotation(&[(false, 1), (true, 1), (true, 1), (false, 1)]);
        let idle = |_| 0;
        let chosen: Vec<_> = (0..4)
            .map(|_| rotation.choose_local(idle).unwrap().0)
            .collect();
        assert_eq!(chosen, [2, 3, 2, 3]);
        rotation.eject(EndpointKey(3));
        assert_eq!(rotation.choose_local(idle), Some(EndpointKey(2)));
        rotation.eject(EndpointKey(2));
        // Fewer than half would mean panic, but exactly half are left.
        assert_eq!(rotation.choose_local(idle), None);
        assert_eq!(self::rotation(&[(false, 1)]).choose_local(idle), None);
    }

    #[test]
    fn those_that_last_go_elsewhere_once_the_local_ones_are_busier() {
        let loads = spread(
            &mut rotation(&[(true, 1), (false, 1), (false, 1), (false, 1)]),
            4_000,
        );
        let local = loads[&1];
        assert!(
            (1_240..=1_260).contains(&local),
            "a quarter and a quarter: {loads:?}"
        );
        let others = [loads[&2], loads[&3], loads[&4]];
        assert!(
            others.iter().max().unwrap() - others.iter().min().unwrap() <= 1,
            "{loads:?}"
        );
        // Weights are respected.
        let loads = spread(&mut rotation(&[(true, 3), (false, 1)]), 4_000);
        assert_eq!(loads[&1] + loads[&2], 4_000);
        assert!((3_740..=3_760).contains(&loads[&1]), "{loads:?}");
        // With few connections, all may be local.
        let loads = spread(&mut rotation(&[(true, 1), (false, 1)]), 4);
        assert_eq!(loads, BTreeMap::from([(1, 4)]));
    }

    #[test]
    fn a_local_endpoint_may_have_a_quarter_more_than_its_share() {
        let mut rotation = rotation(&[(true, 1), (false, 1)]);
        let mut is_local = |loads: [u64; 2]| {
            let load = |key: EndpointKey| loads[usize::from(key.0 == 2)];
            rotation.choose_local(load).is_some()
        };
        assert!(is_local([9, 7]));
        assert!(!is_local([10, 6]));
        assert!(is_local([3, 0]));
        assert!(!is_local([4, 0]));
    }
}
