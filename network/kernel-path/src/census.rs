//! Counts connections from their entries, which cannot drift as counters would.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::io;
use std::time::Duration;

use crate::TargetReport;
use crate::layout::{Counter, Flow, Opening, Tally, Ticks, Tuple};
use crate::store::Store;

/// The connections at about one moment.
pub(crate) struct Snapshot {
    pub(crate) now: Ticks,
    pub(crate) openings: Vec<(Tuple, Opening)>,
    pub(crate) flows: Vec<(Tuple, Flow)>,
}

/// What the entries of one target show.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct Live {
    active: u64,
    busy: u64,
    bytes_in: u64,
    bytes_out: u64,
}

/// The state of all targets that have a label.
pub(crate) struct Census {
    /// Without their ids.
    pub(crate) targets: BTreeMap<u64, TargetReport>,
    pub(crate) active: u64,
}

impl Snapshot {
    pub(crate) fn take(store: &Store) -> io::Result<Self> {
        let opened = store.count(Counter::Opened)?;
        // In the order in which a connection passes the maps, so that none is missed.
        let openings = store.openings.entries()?;
        // The kernel would visit each bucket of the large map. A handshake is counted before it can become a flow.
        let flows = match store.empty_at.get() == Some(opened) {
            true => Vec::new(),
            false => store.flows.entries()?,
        };
        store
            .empty_at
            .set((openings.is_empty() && flows.is_empty()).then_some(opened));
        Ok(Self {
            openings,
            flows,
            now: Ticks::now(),
        })
    }

    pub(crate) fn targets(&self) -> BTreeSet<u64> {
        let openings = self
            .openings
            .iter()
            .filter(|(_, opening)| opening.is_alive(self.now));
        let flows = self.flows.iter().map(|(_, flow)| flow.target);
        openings
            .map(|(_, opening)| opening.target)
            .chain(flows)
            .collect()
    }

    /// Connections without a target of this host's fronts are under 0.
    fn count(&self, idle_after: Duration) -> BTreeMap<u64, Live> {
        let mut targets: BTreeMap<u64, Live> = BTreeMap::new();
        // By the client's key: a connection has two entries, and may be in both maps.
        let mut connections = HashMap::with_capacity(self.flows.len() / 2);
        for (key, opening) in self
            .openings
            .iter()
            .filter(|(_, opening)| opening.is_alive(self.now))
        {
            connections.insert((*key, opening.target), true);
        }
        for (key, flow) in &self.flows {
            let live = targets.entry(flow.target).or_default();
            let client = if flow.is_from_client() {
                live.bytes_in += flow.bytes();
                *key
            } else {
                live.bytes_out += flow.bytes();
                flow.to.flipped()
            };
            *connections.entry((client, flow.target)).or_default() |=
                flow.awaits_answer() || self.now.since(flow.data_at) < idle_after;
        }
        for ((_, target), is_busy) in connections {
            let live = targets.entry(target).or_default();
            live.active += 1;
            live.busy += u64::from(is_busy);
        }
        targets
    }
}

impl Census {
    pub(crate) fn take(store: &Store, idle_after: Duration) -> io::Result<Self> {
        // Before the flows: the bytes of a connection that closes in between are missed once, but never counted twice.
        let tallies: BTreeMap<u64, Tally> = store.tallies.live().entries()?.into_iter().collect();
        let snapshot = Snapshot::take(store)?;
        let live = snapshot.count(idle_after);
        let ejections = store.ejections.entries()?.into_iter();
        let ejected: BTreeSet<u64> = ejections
            .filter(|(_, ejection)| {
                snapshot.now.since(ejection.at) < Ticks::duration(ejection.span)
            })
            .map(|(key, _)| key.target)
            .collect();
        let targets = store.labels.written().iter().map(|(number, label)| {
            let tally = tallies.get(number).copied().unwrap_or_default();
            let live = live.get(number).copied().unwrap_or_default();
            let report = TargetReport {
                id: String::new(),
                active: live.active,
                busy: live.busy,
                connected: tally.connected,
                failed: tally.failed,
                is_ejected: ejected.contains(number),
                bytes_in: tally.bytes_in + label.swept_in + live.bytes_in,
                bytes_out: tally.bytes_out + label.swept_out + live.bytes_out,
            };
            (*number, report)
        });
        Ok(Self {
            targets: targets.collect(),
            active: live.values().map(|live| live.active).sum(),
        })
    }

    /// Metrics take a counter that has shrunk for a restart.
    pub(crate) fn keep_above(&mut self, earlier: &Self) {
        for (number, report) in &mut self.targets {
            if let Some(earlier) = earlier.targets.get(number) {
                report.bytes_in = report.bytes_in.max(earlier.bytes_in);
                report.bytes_out = report.bytes_out.max(earlier.bytes_out);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: u32 = 100_000;

    fn client(port: u8) -> Tuple {
        Tuple {
            source_port: [0, port],
            device: 2,
            ..Tuple::default()
        }
    }

    fn connection(port: u8, answered_at: u32) -> [(Tuple, Flow); 2] {
        let to = Tuple {
            device: 10,
            ..client(port)
        };
        let flow = Flow {
            target: 1,
            first: 10,
            ..Flow::default()
        };
        [
            (
                client(port),
                Flow {
                    to,
                    flags: Flow::FROM_CLIENT,
                    next: 14,
                    fin: 1,
                    ..flow
                },
            ),
            (
                to.flipped(),
                Flow {
                    to: client(port).flipped(),
                    next: (1 << 32) + 10,
                    data_at: answered_at,
                    ..flow
                },
            ),
        ]
    }

    #[test]
    fn a_silent_connection_is_busy_only_if_its_client_has_spoken_last() {
        let busy = |speaker: usize| {
            let mut flows = connection(1, 0).to_vec();
            flows[speaker].1.flags |= Flow::SPOKE_LAST;
            let snapshot = Snapshot {
                now: Ticks(NOW),
                openings: Vec::new(),
                flows,
            };
            snapshot.count(Duration::from_secs(1))[&1].busy
        };
        assert_eq!([busy(0), busy(1)], [1, 0]);
    }

    #[test]
    fn a_connection_counts_once_and_is_busy_by_either_direction() {
        let opening = |port, sent_at, state| {
            (
                client(port),
                Opening {
                    target: 1,
                    sent_at,
                    state,
                    ..Opening::default()
                },
            )
        };
        let snapshot = Snapshot {
            now: Ticks(NOW),
            // One has just been established, one waits, one has expired, and one is with the host's stack.
            openings: vec![
                opening(1, NOW, 1),
                opening(4, NOW, 0),
                opening(5, 0, 0),
                opening(6, NOW, 3),
            ],
            flows: [
                connection(1, NOW),
                connection(2, NOW - 10),
                connection(3, 0),
            ]
            .concat(),
        };
        let live = Live {
            active: 4,
            busy: 3,
            bytes_in: 9,
            bytes_out: 3 << 32,
        };
        assert_eq!(snapshot.count(Duration::from_secs(1)), [(1, live)].into());
    }
}
