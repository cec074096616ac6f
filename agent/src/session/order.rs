//! Which manager is tried next, and when.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use swarmlet_primitives::Backoff;

/// First and longest pause between two attempts. A new leader is elected within two seconds, and a longer pause would
/// only keep the node unknown.
pub(super) const BACKOFF: Backoff =
    Backoff::new(Duration::from_millis(100), Duration::from_secs(2));

/// Returns the managers in the order in which they are tried. The manager on this node comes first, because it needs
/// no network. The others follow from a random position, so that agents are spread over the managers.
///
/// Managers that do not answer probes at the moment come last. Each failed attempt takes seconds, after which the
/// node would count as silent.
pub(super) fn order(
    managers: &[SocketAddr],
    own: IpAddr,
    suspects: &BTreeSet<SocketAddr>,
    random: u64,
) -> Vec<SocketAddr> {
    let (mut ordered, mut others): (Vec<_>, Vec<_>) =
        managers.iter().partition(|manager| manager.ip() == own);
    if !others.is_empty() {
        let first = usize::try_from(random % others.len() as u64).unwrap_or(0);
        others.rotate_left(first);
    }
    ordered.extend(others);
    ordered.sort_by_key(|manager| suspects.contains(manager));
    ordered
}

/// Returns between half of the pause and the full pause, so that agents that lost the same manager do not reconnect
/// at the same time.
pub(super) fn jittered(pause: Duration, random: u64) -> Duration {
    let half = pause / 2;
    half + half.mul_f64((random % 1000) as f64 / 1000.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_own_nodes_manager_comes_first() {
        let addresses = |texts: &[&str]| -> Vec<SocketAddr> {
            texts.iter().map(|text| text.parse().unwrap()).collect()
        };
        let managers = addresses(&["10.0.0.1:1", "10.0.0.2:1", "10.0.0.3:1"]);
        let own = "10.0.0.2".parse().unwrap();
        assert_eq!(
            order(&managers, own, &BTreeSet::new(), 0),
            addresses(&["10.0.0.2:1", "10.0.0.1:1", "10.0.0.3:1"])
        );
        assert_eq!(
            order(&managers, own, &BTreeSet::new(), 7),
            addresses(&["10.0.0.2:1", "10.0.0.3:1", "10.0.0.1:1"])
        );
        assert_eq!(order(&[], own, &BTreeSet::new(), 7), []);
    }

    #[test]
    fn pauses_are_spread_and_bounded() {
        for random in [0, 1, 999, u64::MAX] {
            let pause = jittered(Duration::from_secs(2), random);
            assert!(
                (Duration::from_secs(1)..=Duration::from_secs(2)).contains(&pause),
                "{pause:?}"
            );
        }
        assert_ne!(jittered(BACKOFF.first, 1), jittered(BACKOFF.first, 500));
    }
}
