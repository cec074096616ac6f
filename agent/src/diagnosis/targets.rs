//! Schedules the connection attempts. An idle node makes the same few each second, however many nodes there are.
//!
//! Each node goes through all ports in its own random order, as in SWIM. So every port gets about one attempt a second
//! from some node, at any size of the cluster.
//!
//! | a port that | is tried |
//! |---|---|
//! | answers | in turn: [`IN_TURN`] such ports in each beat |
//! | has failed for long, or is of a silent node or of the node's manager, or connects two managers | in a second turn of the same speed |
//! | is new, or [doubted](Targets::doubt) | at once |
//! | has begun to fail | in each [`TICK`], for the time of [`HURRY`] |
//!
//! Ports seldom change alone. A change puts the other ports of that node in doubt, and two of other nodes. A change
//! of all ports is therefore found in a few steps.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

pub(super) use swarmlet_core::diagnosis::probes::{
    ProbeInterest as Interest, ProbeTarget as Target,
};
use swarmlet_core::diagnosis::{Failing, ProbedPort, SUSPECT};
use swarmlet_core::model::{Closed, NodeId};
use tokio::time::Instant;

use crate::random::random;

/// Maximum number of urgent attempts in a tick.
const BUDGET: usize = 16;

/// Maximum share of these attempts for ports that do not answer. Hosts that are gone must not prevent the other hosts
/// from being tried.
const SUSPECT_BUDGET: usize = 8;

/// An attempt costs the two nodes five packets.
const IN_TURN: usize = 2;

/// Longer than a port must fail until it counts as closed.
const HURRY: Duration = Duration::from_secs(5);

/// Pause between two attempts at a port that does not answer. About a dozen attempts fit into the time after which a
/// port counts as closed. So even a network that loses a third of its packets answers one of them.
pub(super) const TICK: Duration = Duration::from_millis(250);

/// How long a rejection also explains attempts without an answer. A firewall such as firewalld rejects about one
/// attempt per second and drops the others. Each change of the reason would go through the managers' log.
const REJECTION_LASTS: Duration = Duration::from_secs(10);

/// All ports and their status.
#[derive(Debug, Default)]
pub(super) struct Targets(BTreeMap<Target, Entry>);

#[derive(Debug, Default)]
struct Entry {
    interest: Interest,
    /// Orders ports that have waited equally long.
    lot: u64,
    is_doubted: bool,
    /// Start of the first attempt. Earlier ones belong to a former entry of this port.
    first: Option<Instant>,
    /// Start of the last attempt.
    begun: Option<Instant>,
    /// Start of the latest attempt that was answered.
    answered: Option<Instant>,
    /// Time since when attempts have failed, and the reason.
    failing: Option<(Instant, Closed)>,
    /// Start of the latest attempt that failed with an answer.
    rejected: Option<Instant>,
}

impl Entry {
    /// Records a failed attempt. Returns whether it changes anything.
    fn fail(&mut self, begun: Instant, found: Closed) -> bool {
        let was_rejected = self.rejected.is_some_and(|at| begun < at + REJECTION_LASTS);
        let failing = match self.failing {
            Some((since, before)) if found == Closed::Dropped && was_rejected => {
                (since.min(begun), before)
            }
            Some((since, _)) => (since.min(begun), found),
            None => (begun, found),
        };
        if found != Closed::Dropped {
            self.rejected = Some(begun);
        }
        self.failing.replace(failing) != Some(failing)
    }

    /// Whether its attempts have begun to fail, or the last one has no answer yet.
    fn is_suspect(&self, now: Instant) -> bool {
        match self.failing {
            Some((since, _)) => now < since + HURRY,
            None => self.begun > self.answered,
        }
    }

    fn is_urgent(&self, now: Instant) -> bool {
        self.is_doubted || self.is_suspect(now)
    }

    fn is_watched(&self) -> bool {
        self.failing.is_some() || self.interest != Interest::Usual
    }

    /// Whether [`Targets::failing`] tells the truth about it.
    fn is_known(&self, now: Instant) -> bool {
        self.failing
            .map_or(self.answered.is_some(), |(since, _)| since + SUSPECT <= now)
    }

    fn begin(&mut self, now: Instant) {
        (self.begun, self.is_doubted) = (Some(now), false);
        self.first.get_or_insert(now);
    }
}

impl Targets {
    /// Replaces the list of ports. A port keeps its status unless its node has fallen silent or has returned.
    pub(super) fn replace(&mut self, wanted: impl IntoIterator<Item = (Target, Interest)>) {
        let mut known = std::mem::take(&mut self.0);
        for (target, interest) in wanted {
            let is_silent = |interest| interest == Interest::SilentNode;
            let kept = known
                .remove(&target)
                .filter(|it| is_silent(it.interest) == is_silent(interest));
            let entry = kept.unwrap_or_else(|| Entry {
                lot: random(),
                is_doubted: true,
                ..Entry::default()
            });
            self.0.insert(target, Entry { interest, ..entry });
        }
    }

    /// Tries these ports out of turn.
    pub(super) fn doubt(&mut self, is_meant: impl Fn(&Target) -> bool) {
        for (target, entry) in &mut self.0 {
            entry.is_doubted |= is_meant(target);
        }
    }

    /// Whether [`Self::urgent`] must be called in each tick.
    pub(super) fn has_urgent(&self, now: Instant) -> bool {
        self.0.values().any(|entry| entry.is_urgent(now))
    }

    /// Returns the ports to try in this tick, starting with those that have waited longest.
    pub(super) fn urgent(&mut self, now: Instant) -> Vec<Target> {
        let has_rested = |entry: &Entry| entry.begun.is_none_or(|at| at + TICK / 2 <= now);
        let mut due = self.begin(SUSPECT_BUDGET, now, |it| {
            it.is_suspect(now) && has_rested(it)
        });
        due.extend(self.begin(BUDGET - due.len(), now, |it| {
            it.is_doubted && has_rested(it)
        }));
        due
    }

    /// Returns the ports to try in this beat.
    pub(super) fn in_turn(&mut self, now: Instant) -> Vec<Target> {
        let mut due = self.begin(IN_TURN, now, |it| it.is_watched() && !it.is_urgent(now));
        due.extend(self.begin(IN_TURN, now, |it| !it.is_watched() && !it.is_urgent(now)));
        due
    }

    fn begin(
        &mut self,
        count: usize,
        now: Instant,
        is_meant: impl Fn(&Entry) -> bool,
    ) -> Vec<Target> {
        let begin = |(target, entry): (&Target, &mut Entry)| {
            entry.begin(now);
            target.clone()
        };
        self.oldest(count, is_meant)
            .into_iter()
            .map(begin)
            .collect()
    }

    fn oldest(
        &mut self,
        count: usize,
        is_meant: impl Fn(&Entry) -> bool,
    ) -> Vec<(&Target, &mut Entry)> {
        let mut found: Vec<_> = self.0.iter_mut().filter(|(_, it)| is_meant(it)).collect();
        if found.len() > count {
            found.select_nth_unstable_by_key(count, |(_, it)| (it.begun, it.lot));
            found.truncate(count);
        }
        found
    }

    /// Records the result of an attempt. Returns whether it changes anything.
    pub(super) fn finished(
        &mut self,
        target: &Target,
        begun: Instant,
        outcome: Result<(), Closed>,
    ) -> bool {
        let entry = self.0.get_mut(target);
        let Some(entry) = entry.filter(|it| it.first.is_some_and(|first| first <= begun)) else {
            return false;
        };
        let (was_failing, was_answered) = (entry.failing.is_some(), entry.answered.is_some());
        let has_changed = match outcome {
            Ok(()) => {
                entry.answered = entry.answered.max(Some(begun));
                entry.failing.take().is_some()
            }
            // A later attempt was answered.
            Err(_) if entry.answered > Some(begun) => false,
            Err(found) => entry.fail(begun, found),
        };
        if has_changed {
            self.doubt(|other| other.node == target.node && other != target);
            for (_, alike) in self.oldest(2, |it| {
                !it.is_doubted && it.failing.is_some() == was_failing
            }) {
                alike.is_doubted = true;
            }
        }
        has_changed || (outcome.is_ok() && !was_answered)
    }

    /// Returns the silent nodes whose ports all have a result.
    pub(super) fn tried(&self, mut silent: BTreeSet<NodeId>, now: Instant) -> BTreeSet<NodeId> {
        for (target, entry) in &self.0 {
            if entry.interest != Interest::SilentNode || !entry.is_known(now) {
                silent.remove(&target.node);
            }
        }
        silent
    }

    /// Returns the ports that have not answered for at least `least`, and since when.
    pub(super) fn failing(&self, now: Instant, least: Duration) -> Vec<(Failing, Instant)> {
        let failing = |(target, entry): (&Target, &Entry)| {
            let (since, found) = entry.failing?;
            let failing = Failing {
                node: target.node.clone(),
                port: target.port,
                found,
                lasting: Duration::ZERO,
            };
            let lasting = now.saturating_duration_since(since);
            (lasting >= least).then_some((failing, since))
        };
        self.0.iter().filter_map(failing).collect()
    }

    /// Returns the addresses of managers that do not answer.
    pub(super) fn suspects(&self) -> BTreeSet<SocketAddr> {
        let suspects = self.0.iter().filter(|(target, entry)| {
            target.port == ProbedPort::Cluster && entry.failing.is_some()
        });
        suspects.map(|(target, _)| target.address).collect()
    }
}

#[cfg(test)]
mod tests;
