//! Probes the peers of the plan, and former peers that still have connections.
//!
//! Without traffic, all peers together get one probe a second. If the first client then meets a closed port, its
//! repeated SYN goes to the next target, or to the host's stack.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::Ipv4Addr;
use std::time::{Duration, Instant};

use crate::host::Host;
use crate::layout::Answer;
use crate::liveness::{EVERY, Liveness};
use crate::probe::Prober;
use crate::store::Store;
use crate::{Key, Plan};

/// Connections survive a shorter interruption, as they do with the relay.
const LOST_AFTER: Duration = Duration::from_secs(30);
/// For a host that has also left the plan.
const FORMER_LOST_AFTER: Duration = Duration::from_secs(3);

/// For a peer with idle connections, which must end if it is lost.
const CONNECTED_EVERY: Duration = Duration::from_secs(5);

pub(crate) struct Peers {
    pub(crate) is_quiet: bool,
    prober: Prober,
    all: BTreeMap<Ipv4Addr, Liveness>,
    /// The hosts that had connections at the last sweep, with this host's address in them.
    pub(crate) connected: BTreeMap<Ipv4Addr, Ipv4Addr>,
}

impl Peers {
    pub(crate) fn new() -> io::Result<Self> {
        Ok(Self {
            is_quiet: false,
            prober: Prober::open()?,
            all: BTreeMap::new(),
            connected: BTreeMap::new(),
        })
    }

    /// Reads the replies, and sends the probes that are due. Returns when the next one is.
    pub(crate) fn probe(
        &mut self,
        plan: &Plan,
        host: &Host,
        store: &mut Store,
    ) -> io::Result<Option<Instant>> {
        let mut sources: BTreeMap<_, _> = self
            .connected
            .iter()
            .map(|(&peer, &source)| (peer, Some(source)))
            .collect();
        for peer in plan.peers.iter().filter(|_| plan.key.is_some()) {
            sources.insert(
                peer.address,
                host.ways.get(&peer.address).map(|way| way.source),
            );
        }
        self.all.retain(|peer, _| sources.contains_key(peer));
        store
            .answers
            .retain(|&peer, _| sources.contains_key(&peer.into()))?;
        let now = Instant::now();
        let in_turn = Duration::from_secs(sources.len() as u64);
        let usual = |peer: &Ipv4Addr| match self.is_quiet {
            true if self.connected.contains_key(peer) => in_turn.min(CONNECTED_EVERY),
            true => in_turn,
            false => EVERY,
        };
        for (peer, source) in sources {
            let ip = peer.octets();
            store.answers.create(ip, Answer::default)?;
            let answer = store.answers.live().get(&ip)?.unwrap_or_default();
            let liveness = self.all.entry(peer).or_insert_with(|| {
                let was_reachable = store
                    .peers
                    .written()
                    .get(&ip)
                    .is_some_and(|peer| peer.is_reachable != 0);
                Liveness::new(was_reachable.then_some(true), answer)
            });
            liveness.observe(answer, now);
            if liveness.next_probe(now, usual(&peer)) > now {
                continue;
            }
            liveness.probed(now);
            // Without the key, a refusal still shows that the host is there.
            let key = plan.key.unwrap_or(Key([0; 16]));
            if let Some(Err(error)) = source.map(|source| self.prober.send(key, source, peer)) {
                tracing::debug!(%peer, %error, "cannot send a probe of the kernel path");
            }
        }
        Ok(self
            .all
            .iter()
            .map(|(peer, liveness)| liveness.next_probe(now, usual(peer)))
            .min())
    }

    pub(crate) fn answers(&self, peer: Ipv4Addr) -> Option<bool> {
        self.all.get(&peer)?.answers()
    }

    pub(crate) fn answering(&self) -> BTreeSet<Ipv4Addr> {
        self.all
            .keys()
            .copied()
            .filter(|&peer| self.answers(peer) == Some(true))
            .collect()
    }

    /// The hosts whose connections must end, with the time for which they have been silent at least.
    pub(crate) fn lost(&self, plan: &Plan) -> BTreeMap<Ipv4Addr, Duration> {
        let planned: BTreeSet<_> = plan.peers.iter().map(|peer| peer.address).collect();
        let now = Instant::now();
        let lost = self.all.iter().filter_map(|(peer, liveness)| {
            let span = if planned.contains(peer) {
                LOST_AFTER
            } else {
                FORMER_LOST_AFTER
            };
            liveness.is_silent_for(span, now).then_some((*peer, span))
        });
        lost.collect()
    }
}
