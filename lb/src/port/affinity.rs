//! Keeps a client on its endpoint. The client's cookie has all the state, so every balancer makes the same choice.

use std::sync::Arc;

use ring::digest::{SHA256, digest};

use super::{Endpoint, Lease, Port};
use crate::{random::random, select::hash};

/// The content of a cookie.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Affinity {
    /// See [`alias`].
    pub(crate) endpoint: u64,
    pub(crate) visitor: Visitor,
}

/// What a canary needs to know about a client.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Visitor {
    /// Drawn at random. Clients of one cohort are counted together, which bounds the memory and identifies no person.
    pub(crate) cohort: u8,
    /// The low bits of the round in which the client got its endpoint; zero outside of a split.
    pub(crate) round: u16,
}

impl Affinity {
    /// The affinity of a connection that is bound to this endpoint without a cookie.
    pub(crate) fn of(connection: usize, endpoint: &Endpoint) -> Self {
        let cohort = (hash(&connection.to_le_bytes()) >> 32) as u8;
        Self {
            endpoint: endpoint.alias,
            visitor: Visitor { cohort, round: 0 },
        }
    }

    /// The affinity of a client that has presented `earlier`, and is sent to this endpoint.
    pub(crate) fn to(endpoint: &Endpoint, earlier: Option<Self>) -> Self {
        let kept = earlier.filter(|earlier| earlier.endpoint == endpoint.alias);
        kept.unwrap_or_else(|| Self {
            endpoint: endpoint.alias,
            visitor: Visitor {
                cohort: earlier.map_or_else(|| random() as u8, |it| it.visitor.cohort),
                round: endpoint.membership().map_or(0, |it| it.round_bits()),
            },
        })
    }
}

impl Port {
    /// The client's endpoint, if it serves and does not fail this client.
    pub(crate) fn choose_by(self: &Arc<Self>, affinity: Affinity) -> Option<Lease> {
        let mut choice = self.lock();
        choice.refresh_outliers();
        let mut all = choice.tracked.values();
        let tracked = all.find(|one| one.endpoint.alias == affinity.endpoint)?;
        let key = tracked.endpoint.key;
        let has_share = choice.groups.iter().all(|groups| groups.has_share(key));
        let stays = has_share && choice.rotation.keeps_client(key, affinity.visitor.cohort);
        stays.then(|| Lease::new(self, &choice, key, Some(affinity.visitor.cohort)))?
    }
}

/// The name of an endpoint in cookies. Clients keep it through upgrades, so it must never change.
pub(super) fn alias(id: &str) -> u64 {
    let digest = digest(&SHA256, id.as_bytes());
    let first = digest.as_ref().first_chunk();
    u64::from_be_bytes(*first.expect("a digest has 32 bytes"))
}
