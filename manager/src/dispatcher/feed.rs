//! Data that all agents receive alike, derived once for all sessions of this manager.

use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use prost::Message as _;
use tokio::sync::watch;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use swarmlet_core::diagnosis;
use swarmlet_core::endpoints::{self, Table};
use swarmlet_core::model::{Timestamp, Version};
use swarmlet_core::state::State;
use swarmlet_proto::v1;

use super::encoded::Encoded;
use super::kernel_key;
use crate::raft::Raft;

/// Pause between two derivations. Deriving a table takes a pass over all tasks, and a service with a hundred tasks
/// starts them within moments of each other.
const INTERVAL: Duration = Duration::from_millis(20);

/// Every node gets each table whole, and applies it. Together the tables take at most this many bytes a millisecond, so
/// that the update of a large service leaves room for heartbeats. Ten nodes with a hundred tasks never wait for it.
const TABLE_BYTES_PER_MS: usize = 4_000;

/// A shorter period would save nothing. The longest is well below the time for which a drain waits for the balancers.
const PERIODS_MS: RangeInclusive<u64> = 128..=2048;

/// Divides the period into the longest pause. A new session waits for the next derivation.
const PAUSES_PER_PERIOD: u64 = 8;

/// Maximum number of problems sent to a node. They are shown to people.
const MAX_PROBLEMS: usize = 100;

/// Data for all agents. A part is replaced only if its content differs, so comparing pointers shows what has changed.
#[derive(Clone, Default)]
pub(super) struct Common {
    /// The endpoint table. Its version is the version of the last state that changed it.
    pub(super) table: Arc<Encoded>,
    /// The size of the table, times the nodes.
    pub(super) table_bytes: usize,
    pub(super) managers: Arc<v1::ManagerList>,
    /// All nodes. A node's own entry is removed before sending.
    pub(super) peers: Arc<v1::PeerList>,
    pub(super) problems: Arc<v1::ProblemList>,
}

impl Common {
    /// How long news must wait. In a large cluster, all managers send them at the same moments of the cluster's clock:
    /// nodes with different tables may refuse each other's connections.
    pub(super) fn until_due(&self, now: Timestamp) -> Duration {
        let left_ms = self.period_ms().map(|period| period - now.0 % period);
        Duration::from_millis(left_ms.unwrap_or(0))
    }

    /// The pause until the next derivation. Sessions that wait for their period would skip most tables. Pauses are
    /// short around the moment when they wait for one.
    fn pause(&self, now: Timestamp) -> Duration {
        self.period_ms().map_or(INTERVAL, |period| {
            let passed = now.0 % period;
            let pause_ms = passed.min(period - passed).min(period / PAUSES_PER_PERIOD);
            Duration::from_millis(pause_ms).max(INTERVAL)
        })
    }

    fn period_ms(&self) -> Option<u64> {
        let period_ms = (self.table_bytes / TABLE_BYTES_PER_MS).next_power_of_two() as u64;
        (period_ms >= *PERIODS_MS.start()).then(|| period_ms.min(*PERIODS_MS.end()))
    }
}

/// A cheap handle to the data that [`run`] derives.
#[derive(Clone)]
pub(crate) struct Feed {
    shared: Arc<Shared>,
}

struct Shared {
    common: watch::Sender<Common>,
    /// The state version up to which the data is current.
    checked: watch::Sender<Version>,
}

impl Feed {
    pub(crate) fn new() -> Self {
        let shared = Shared {
            common: watch::Sender::default(),
            checked: watch::Sender::new(Version(0)),
        };
        Self {
            shared: Arc::new(shared),
        }
    }

    /// Subscribes to changes. A slow receiver may skip intermediate values.
    pub(super) fn subscribe(&self) -> watch::Receiver<Common> {
        self.shared.common.subscribe()
    }

    /// Waits until the data is current for a version of the state.
    pub(super) async fn reached(&self, version: Version) {
        let mut checked = self.shared.checked.subscribe();
        // This cannot fail: the sender lives as long as this handle.
        let _ = checked.wait_for(|checked| *checked >= version).await;
    }
}

/// Derives the data until `stop` is cancelled.
pub(crate) async fn run(feed: Feed, raft: Raft, stop: CancellationToken) {
    let mut states = raft.watch_state();
    let work = async {
        let mut deriving = Deriving::default();
        loop {
            let state = states.borrow_and_update().clone();
            let mut common = feed.shared.common.borrow().clone();
            if deriving.update(&mut common, &state) {
                feed.shared.common.send_replace(common);
            }
            feed.shared.checked.send_replace(state.version());
            let pause = feed.shared.common.borrow().pause(raft.now());
            sleep(pause).await;
            if states.changed().await.is_err() {
                return;
            }
        }
    };
    tokio::select! {
        () = stop.cancelled() => {}
        () = work => {}
    }
}

/// Intermediate results from the previous state.
#[derive(Default)]
pub(super) struct Deriving {
    /// `None` at the start, which differs from the result for any state. So the first table is always published.
    table: Option<Table>,
    nodes: (usize, Version),
}

impl Deriving {
    /// Replaces the parts that differ. Returns whether any part does.
    pub(super) fn update(&mut self, common: &mut Common, state: &State) -> bool {
        let mut changed = false;
        let table = Table {
            kernel_key: kernel_key::of(state),
            ..endpoints::derive(state)
        };
        if !matches!(&self.table, Some(last) if is_same(last, &table)) {
            common.table = Arc::new(v1::manager_message::Kind::Table((&table).into()).into());
            common.table_bytes = common.table.encoded_len() * state.nodes().count();
            self.table = Some(table);
            changed = true;
        }
        let nodes = state.nodes().map(|node| node.version).max();
        let nodes = (state.nodes().count(), nodes.unwrap_or_default());
        if nodes != self.nodes {
            self.nodes = nodes;
            changed |= replace(&mut common.managers, managers(state));
            changed |= replace(&mut common.peers, peers(state));
            changed |= replace(&mut common.problems, problems(state));
        }
        changed
    }
}

/// Whether two tables differ only in their versions.
fn is_same(one: &Table, other: &Table) -> bool {
    let Table {
        version: _,
        listeners,
        relays,
        networks,
        https,
        splits,
        zones,
        kernel_key,
        metrics_readers,
        balancing_nodes,
        task_port_clients,
    } = one;
    (listeners, relays, kernel_key) == (&other.listeners, &other.relays, &other.kernel_key)
        && (networks, https, splits) == (&other.networks, &other.https, &other.splits)
        && (zones, metrics_readers) == (&other.zones, &other.metrics_readers)
        && (balancing_nodes, task_port_clients)
            == (&other.balancing_nodes, &other.task_port_clients)
}

fn replace<T: PartialEq>(told: &mut Arc<T>, now: T) -> bool {
    let differs = **told != now;
    if differs {
        *told = Arc::new(now);
    }
    differs
}

fn managers(state: &State) -> v1::ManagerList {
    v1::ManagerList {
        managers: crate::managers::addresses(state),
    }
}

fn peers(state: &State) -> v1::PeerList {
    v1::PeerList {
        peers: diagnosis::peers(state).iter().map(Into::into).collect(),
    }
}

fn problems(state: &State) -> v1::ProblemList {
    let problems = diagnosis::all(state);
    v1::ProblemList {
        problems: problems.iter().take(MAX_PROBLEMS).map(Into::into).collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_large_clusters_wait_and_all_for_the_same_moment() {
        let check = |table_bytes, now| {
            Common {
                table_bytes,
                ..Common::default()
            }
            .until_due(Timestamp(now))
            .as_millis()
        };
        assert_eq!(check(250_000, 7), 0);
        assert_eq!([check(3_000_000, 24), check(3_100_000, 1000)], [1000, 24]);
        assert_eq!(check(900_000_000, 48), 2000);
    }

    #[test]
    fn large_tables_are_derived_less_often_but_when_they_are_due() {
        let check = |table_bytes, now| {
            let common = Common {
                table_bytes,
                ..Common::default()
            };
            common.pause(Timestamp(now)).as_millis()
        };
        assert_eq!(check(250_000, 7), 20);
        assert_eq!(
            [1, 1000, 1948].map(|now| check(9_000_000, now)),
            [20, 256, 100]
        );
    }
}
