//! Detects problems of the node and of its connections to other nodes, so that users see the cause of a failure, such
//! as a closed port, a full disk or an engine that does not answer.
//!
//! ```text
//!   session ──peers, problems──▶ Watcher ──attempts──▶ ports of other nodes   (targets, probe)
//!      ▲                           │  └──looks──────▶ disks, engine, limits   (host)
//!      └──────── observation ◀─────┘
//! ```
//!
//! This module only observes. [`swarmlet_core::diagnosis`] decides what an observation means. It runs on the leader,
//! and on the node itself while there is no session.

mod firewall;
mod host;
mod memory;
mod mounts;
mod probe;
mod targets;

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::AtomicU32;
use std::time::Duration;

use swarmlet_core::diagnosis::{self, Failing, Observation, Peer, ProbedPort};
use swarmlet_core::model::{
    Closed, DiskUser, NodeId, NodeProblem, Place, Problem, ProblemKind, RuntimeKind,
};
use swarmlet_proto::beat;
use swarmlet_proto::clock;
use swarmlet_proto::transport::IdentityStore;
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;

use self::host::Host;
pub(crate) use self::probe::answer;
use self::targets::{Interest, TICK, Target, Targets};
use crate::alarm::Alarms;
use crate::connection::Connection;
use crate::runtime::Runtime;

/// Interval of the attempts that have no special reason. Managers have two beats in this time.
const BEAT: Duration = Duration::from_secs(1);

/// Maximum number of waiting results. Far fewer attempts are started per tick.
const RESULTS: usize = 256;

/// Local resources to monitor, besides the ports of other nodes.
#[derive(Debug, Clone, Default)]
pub struct Watched {
    /// Directories whose disks must not fill up, each with its user.
    pub disks: Vec<(DiskUser, PathBuf)>,
    /// Processes whose descriptors must not run out: a name and the process id, which is zero while the process does
    /// not exist.
    pub processes: Vec<(String, Arc<AtomicU32>)>,
    /// What the daemon cannot do.
    pub alarms: Alarms,
    /// Announces the ids of the nodes to which traffic has failed. Their ports are tried at once.
    pub failed_nodes: watch::Sender<Vec<String>>,
    /// The ids of the nodes whose tasks the balancer reaches only through the relay.
    pub bypassed_nodes: watch::Sender<Vec<String>>,
}

/// What a manager has reported about the cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Told {
    pub(crate) peers: Vec<Peer>,
    pub(crate) problems: Vec<NodeProblem>,
}

/// What the node observes. It contains points in time instead of durations, so it stays correct while it waits to be
/// sent.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct Seen {
    failing: Vec<(Failing, Instant)>,
    host: Observation,
}

impl Seen {
    /// The observation with its durations computed for the time `now`.
    pub(crate) fn at(&self, now: Instant) -> Observation {
        let failing = |(failing, since): &(Failing, Instant)| Failing {
            lasting: now.saturating_duration_since(*since),
            ..failing.clone()
        };
        Observation {
            failing: self.failing.iter().map(failing).collect(),
            ..self.host.clone()
        }
    }

    /// Whether both are the same, except for values that change continuously.
    fn is_same(&self, other: &Self, kind: RuntimeKind) -> bool {
        let own = |seen: &Self| diagnosis::own(&seen.host, kind);
        let (one, two) = (own(self), own(other));
        self.failing == other.failing
            && self.host.tried == other.host.tried
            && one.len() == two.len()
            && one.iter().zip(&two).all(|(one, two)| one.is_same(two))
    }
}

/// The watcher's outputs for the rest of the agent.
#[derive(Clone)]
pub(crate) struct Views {
    /// The observation for the managers. Changes only when there is something new.
    pub(crate) seen: watch::Receiver<Seen>,
    /// Addresses of managers that do not answer at the moment.
    pub(crate) suspects: watch::Receiver<BTreeSet<SocketAddr>>,
    /// All known problems, for people.
    pub(crate) problems: watch::Receiver<Vec<NodeProblem>>,
}

/// Checks the node and its connections for as long as the agent runs.
pub(crate) struct Watcher {
    own: Place,
    runtime: Arc<dyn Runtime>,
    watched: Watched,
    told: watch::Receiver<Told>,
    session: watch::Receiver<Connection>,
    /// Managers known without a session, by address only.
    managers: Vec<SocketAddr>,
    /// With it, a test of task ports makes the other node admit this one's source address.
    identities: Option<IdentityStore>,
    seen: watch::Sender<Seen>,
    suspects: watch::Sender<BTreeSet<SocketAddr>>,
    problems: watch::Sender<Vec<NodeProblem>>,
}

impl Watcher {
    /// Creates a watcher and its outputs.
    pub(crate) fn new(
        own: Place,
        runtime: Arc<dyn Runtime>,
        watched: Watched,
        told: watch::Receiver<Told>,
        session: watch::Receiver<Connection>,
        managers: Vec<SocketAddr>,
    ) -> (Self, Views) {
        let (seen, seen_out) = watch::channel(Seen::default());
        let (suspects, suspects_out) = watch::channel(BTreeSet::new());
        let (problems, problems_out) = watch::channel(Vec::new());
        let watcher = Self {
            own,
            runtime,
            watched,
            told,
            session,
            managers,
            identities: None,
            seen,
            suspects,
            problems,
        };
        let views = Views {
            seen: seen_out,
            suspects: suspects_out,
            problems: problems_out,
        };
        (watcher, views)
    }

    pub(crate) fn with_identity(self, identities: IdentityStore) -> Self {
        let identities = Some(identities);
        Self { identities, ..self }
    }

    pub(crate) async fn run(mut self, stop: CancellationToken) {
        let mut host = Host::start(self.runtime.clone(), self.watched.clone(), stop.clone());
        let mounts = mounts::start(self.runtime.clone(), self.own.node.clone(), stop.clone());
        firewall::start(self.runtime.clone(), &self.watched.alarms, stop.clone());
        let (results, mut finished) = mpsc::channel(RESULTS);
        let mut targets = Targets::default();
        let mut failed_nodes = self.watched.failed_nodes.subscribe();
        let mut bypassed_nodes = self.watched.bypassed_nodes.subscribe();
        let (mut beat_at, mut tick_at) = (Instant::now(), Instant::now());
        let mut named = BTreeSet::new();
        self.told.mark_changed();
        loop {
            let mut due = Vec::new();
            tokio::select! {
                () = stop.cancelled() => return,
                () = sleep_until(beat_at) => {
                    due = targets.in_turn(Instant::now());
                    beat_at = beat::next(if self.is_manager() { BEAT / 2 } else { BEAT }).deadline();
                    if tick_at < Instant::now() {
                        tick_at = Instant::now() + TICK;
                    }
                }
                () = sleep_until(tick_at), if targets.has_urgent(Instant::now()) => {
                    due = targets.urgent(Instant::now());
                    tick_at = Instant::now() + TICK;
                }
                Ok(()) = host.changed() => {}
                Ok(()) = self.told.changed() => {
                    targets.replace(self.wanted());
                    // What one node has found may concern this one, too.
                    let before = std::mem::replace(&mut named, self.named());
                    targets.doubt(|it| before.contains(&it.node) != named.contains(&it.node));
                }
                Ok(()) = self.session.changed() => {
                    targets.replace(self.wanted());
                    targets.doubt(|it| it.port == ProbedPort::Cluster);
                }
                Ok(()) = failed_nodes.changed() => {
                    let failed = failed_nodes.borrow();
                    targets.doubt(|it| failed.iter().any(|id| id == it.node.as_str()));
                }
                Ok(()) = bypassed_nodes.changed() => {
                    targets.doubt(|it| self.is_bypassed(it));
                }
                Some(probe::Finished { target, begun, mut outcome }) = finished.recv() => {
                    if outcome.is_ok() && self.is_bypassed(&target) {
                        outcome = Err(Closed::Dropped);
                    }
                    if !targets.finished(&target, begun, outcome) {
                        continue;
                    }
                }
            }
            let now = Instant::now();
            for target in due {
                probe::begin(target, now, results.clone(), self.identities.clone());
            }
            let mut seen = host.borrow().clone();
            seen.tried = Some(targets.tried(self.silent(), now));
            seen.disks.extend_from_slice(&mounts.borrow());
            self.publish(&targets, seen, now);
        }
    }

    /// Whether these are task ports that the balancer has found closed. An attempt ends at the other host itself, so it
    /// passes a firewall that drops only forwarded packets. For a silent node, the leader needs the attempt's own result.
    fn is_bypassed(&self, target: &Target) -> bool {
        let is_listed = |ids: &[String]| ids.iter().any(|id| id == target.node.as_str());
        target.port == ProbedPort::Tasks
            && is_listed(&self.watched.bypassed_nodes.borrow())
            && !self.silent().contains(&target.node)
    }

    fn is_manager(&self) -> bool {
        self.session.borrow().raft_id.is_some_and(|id| id != 0)
    }

    /// The nodes whose ports are the subject of a problem.
    fn named(&self) -> BTreeSet<NodeId> {
        let subject = |found: &NodeProblem| match &found.problem.kind {
            ProblemKind::Closed { to, .. } => Some(to.node.clone()),
            ProblemKind::CutOff { .. } | ProblemKind::Silent => Some(found.at.node.clone()),
            _ => None,
        };
        self.told
            .borrow()
            .problems
            .iter()
            .filter_map(subject)
            .collect()
    }

    fn silent(&self) -> BTreeSet<NodeId> {
        let told = self.told.borrow();
        let silent = told.peers.iter().filter(|peer| peer.is_silent);
        silent.map(|peer| peer.place.node.clone()).collect()
    }

    /// Returns the ports to try, each with its reason: those from the managers, or otherwise those of the known managers.
    fn wanted(&self) -> Vec<(Target, Interest)> {
        let told = self.told.borrow();
        if !told.peers.is_empty() {
            let mut wanted = diagnosis::probes::wanted(&self.own.node, &told.peers);
            diagnosis::probes::watch_manager(&mut wanted, self.session.borrow().manager);
            return wanted;
        }
        let others = self
            .managers
            .iter()
            .filter(|at| at.ip() != self.own.address);
        let target = |&address| Target {
            node: unnamed(address).node,
            port: ProbedPort::Cluster,
            address,
        };
        others.map(|at| (target(at), Interest::Usual)).collect()
    }

    fn publish(&self, targets: &Targets, host: Observation, now: Instant) {
        let suspects = targets.suspects();
        self.suspects.send_if_modified(|before| {
            let news = *before != suspects;
            *before = suspects;
            news
        });
        let failing = targets.failing(now, diagnosis::SUSPECT);
        let seen = Seen { failing, host };
        let kind = self.runtime.kind();
        let found = self.problems_of(&seen.at(now));
        self.seen.send_if_modified(|before| {
            let news = !before.is_same(&seen, kind);
            if news {
                *before = seen;
            }
            news
        });
        self.problems.send_if_modified(|before| {
            let news = merge(before, found);
            if news == *before {
                return false;
            }
            self.log(before, &news);
            *before = news;
            true
        });
    }

    /// Returns all problems known on this node: those reported by the managers during a session, and those that the
    /// node has found itself.
    fn problems_of(&self, observation: &Observation) -> Vec<NodeProblem> {
        let connected = self.session.borrow().manager.is_some();
        let told = self.told.borrow();
        let mut own = diagnosis::own(observation, self.runtime.kind());
        if !connected {
            own.extend(diagnosis::alone(observation, &self.known_managers(&told)));
        }
        let mut problems = if connected {
            told.problems.clone()
        } else {
            Vec::new()
        };
        for kind in own {
            let known = |found: &NodeProblem| {
                found.at.node == self.own.node && found.problem.kind.is_same(&kind)
            };
            if !problems.iter().any(known) {
                problems.push(NodeProblem {
                    at: self.own.clone(),
                    problem: Problem {
                        since: clock::now(),
                        kind,
                    },
                });
            }
        }
        problems
    }

    fn known_managers(&self, told: &Told) -> Vec<(Place, u16)> {
        let named = told.peers.iter().filter_map(|peer| {
            let address = peer.manager?;
            Some((peer.place.clone(), address.port()))
        });
        let named: Vec<_> = named.collect();
        if named.is_empty() {
            let unnamed = self.managers.iter().map(|&at| (unnamed(at), at.port()));
            return unnamed.collect();
        }
        named
    }

    /// Logs the problems that concern this node.
    fn log(&self, before: &[NodeProblem], now: &[NodeProblem]) {
        let concerns =
            |found: &&NodeProblem| found.problem.kind.concerns(&found.at, &self.own.node);
        let is_in = |list: &[NodeProblem], wanted: &NodeProblem| {
            list.iter().any(|found| {
                found.at == wanted.at && found.problem.kind.is_same(&wanted.problem.kind)
            })
        };
        for found in now.iter().filter(concerns) {
            if !is_in(before, found) {
                tracing::warn!(kind = found.problem.kind.name(), "problem: {found}");
            }
        }
        for found in before.iter().filter(concerns) {
            if !is_in(now, found) {
                let kind = &found.problem.kind;
                tracing::info!(
                    kind = kind.name(),
                    "problem solved: {}",
                    kind.what(&found.at)
                );
            }
        }
    }
}

/// Combines old and new problems. A problem that was already known keeps its original time.
fn merge(before: &[NodeProblem], found: Vec<NodeProblem>) -> Vec<NodeProblem> {
    let keep = |found: NodeProblem| {
        let same = before
            .iter()
            .find(|known| known.at == found.at && known.problem.kind.is_same(&found.problem.kind));
        same.cloned().unwrap_or(found)
    };
    found.into_iter().map(keep).collect()
}

/// A manager of which only the address is known.
fn unnamed(address: SocketAddr) -> Place {
    let bits = match address.ip() {
        IpAddr::V4(ip) => u128::from(ip.to_bits()),
        IpAddr::V6(ip) => ip.to_bits(),
    };
    Place {
        // A random identifier, used only to distinguish managers until one of them has sent the full list.
        node: NodeId::from_random(bits),
        hostname: "a manager".to_owned(),
        address: address.ip(),
    }
}

#[cfg(test)]
mod tests;
