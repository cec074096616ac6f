//! One round of the rotation, for code that must repeat its choices without the balancer.

use super::{Candidate, EndpointKey, Rotation};
use crate::table::Endpoint;

/// The positions of the endpoints in the order in which the round robin chooses them, until the order repeats. The same
/// endpoints always give the same order. Ejections count as in the balancer: not if more than half are ejected.
pub fn turns(
    endpoints: &[Endpoint],
    is_ejected: impl Fn(&Endpoint) -> bool,
) -> impl Iterator<Item = usize> {
    let keyed = || (0..).map(EndpointKey).zip(endpoints);
    let candidate = |(key, endpoint): (EndpointKey, &Endpoint)| Candidate {
        key,
        identity: key.0,
        weight: endpoint.weight,
        local: endpoint.local,
        state: endpoint.state,
    };
    let mut rotation = Rotation::new(0);
    rotation.update(&keyed().map(candidate).collect::<Vec<_>>());
    for (key, _) in keyed().filter(|(_, endpoint)| is_ejected(endpoint)) {
        rotation.eject(key);
    }
    let members = rotation.in_rotation();
    let len = round_len(members.iter().map(|&(_, weight)| weight));
    (0..len).map_while(move |_| usize::try_from(rotation.choose(&[])?.0).ok())
}

/// The number of turns after which the order repeats.
pub(super) fn round_len(weights: impl Iterator<Item = u32> + Clone) -> u64 {
    let weights = weights.map(u64::from);
    let divisor = weights.clone().fold(0, gcd);
    weights.sum::<u64>().checked_div(divisor).unwrap_or(0)
}

fn gcd(one: u64, other: u64) -> u64 {
    match other {
        0 => one,
        _ => gcd(other, one % other),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::table::EndpointState;

    /// Each word is a weight. `-` before it drains the endpoint, and `!` ejects it.
    #[track_caller]
    fn check(words: &str, expected: &[usize]) {
        let endpoint = |word: &str| Endpoint {
            id: word.to_owned(),
            address: ([10, 0, 0, 1], 80).into(),
            weight: word.trim_start_matches(['-', '!']).parse().unwrap(),
            local: false,
            proxy_protocol: None,
            state: match word.starts_with('-') {
                true => EndpointState::Draining,
                false => EndpointState::Ready,
            },
            host: None,
            is_private: false,
            version: 0,
        };
        let endpoints: Vec<_> = words.split_whitespace().map(endpoint).collect();
        let found = turns(&endpoints, |one| one.id.starts_with('!'));
        assert_eq!(found.collect::<Vec<_>>(), expected, "{words}");
    }

    #[test]
    fn a_round_is_as_short_as_the_weights_allow() {
        check("", &[]);
        check("-1", &[]);
        check("1 1 1", &[0, 1, 2]);
        check("100 -7 100", &[0, 2]);
        check("20 10", &[0, 1, 0]);
        check("1 !1 1", &[0, 2]);
        check("1 !1 !1", &[0, 1, 2]);
    }
}
