//! The two node labels in which a run keeps its state. Each is a list of words.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

use super::{RebootError, hostname, is_drained, replicas};
use crate::model::{Availability, Node, NodeId, Timestamp};
use crate::random::tie;
use crate::state::State;

/// The label with a node's [`Turn`].
pub(super) const TURN_LABEL: &str = Node::REBOOT;

/// The label with the finished work of all hosts. One node has it between turns, so one write ends a run.
pub(super) const PROGRESS_LABEL: &str = "swarmlet.rebooted";

/// Precedes the node's ID in its progress while it has a turn. Without the turn, it shows that a user has given the run up.
const OPEN: &str = "open:";

/// A run can be continued after a weekend, but the run of the next week reboots all hosts again.
const LIFETIME: Duration = Duration::from_secs(4 * 24 * 3600);

/// How far a [`Turn`] has come.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Phase {
    /// Nothing has changed yet. Of two runs that claim different nodes, at least one sees both claims.
    Claimed,
    /// Tasks leave, and the user's command runs.
    Draining,
    /// The host may go down at any time.
    Rebooting,
    /// The node has its earlier availability.
    Recovering,
}

impl Phase {
    const ALL: [Self; 4] = [
        Self::Claimed,
        Self::Draining,
        Self::Rebooting,
        Self::Recovering,
    ];

    fn name(self) -> &'static str {
        match self {
            Self::Claimed => "claimed",
            Self::Draining => "draining",
            Self::Rebooting => "rebooting",
            Self::Recovering => "recovering",
        }
    }
}

/// The work on one host.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Turn {
    /// The present step.
    pub phase: Phase,
    /// The availability to restore.
    pub availability: Availability,
    /// When the turn began, by the clock of the user's computer.
    pub since: Timestamp,
    pub(super) run: u64,
    /// The boot that must end; empty before [`Phase::Rebooting`].
    pub(super) boot_id: String,
    /// The number of healthy replicas before the drain, by service name.
    pub(super) healthy: BTreeMap<String, usize>,
    /// The services whose replicas all had an open port. Without a health check, nothing else shows a slow start.
    pub(super) listening: BTreeSet<String>,
    /// Fingerprints of the containers that the reboot ends.
    pub(super) processes: BTreeSet<u64>,
}

impl Turn {
    pub(super) fn new(
        run: u64,
        phase: Phase,
        availability: Availability,
        since: Timestamp,
    ) -> Self {
        Self {
            phase,
            availability,
            since,
            run,
            boot_id: String::new(),
            healthy: BTreeMap::new(),
            listening: BTreeSet::new(),
            processes: BTreeSet::new(),
        }
    }

    /// Records what must be healthy again at the end.
    pub(super) fn draining(
        run: u64,
        availability: Availability,
        state: &State,
        now: Timestamp,
    ) -> Self {
        Self {
            healthy: replicas::baseline(state, now),
            listening: replicas::listening_services(state),
            ..Self::new(run, Phase::Draining, availability, now)
        }
    }

    /// `None` if the node has no readable turn.
    #[must_use]
    pub fn of(node: &Node) -> Option<Self> {
        let mut words = node.spec.labels.get(TURN_LABEL)?.split(' ');
        let name = words.next()?;
        let phase = Phase::ALL.into_iter().find(|phase| phase.name() == name)?;
        let mut value = |key| words.next()?.strip_prefix(key);
        let (availability, since) = (value("was=")?.parse().ok()?, value("since=")?.parse().ok()?);
        let mut turn = Self::new(
            value("run=")?.parse().ok()?,
            phase,
            availability,
            Timestamp(since),
        );
        value("boot=")?.clone_into(&mut turn.boot_id);
        for word in words {
            if let Some(service) = word.strip_suffix(":listens") {
                turn.listening.insert(service.to_owned());
            } else if let Some((service, count)) = word.split_once(':') {
                turn.healthy.insert(service.to_owned(), count.parse().ok()?);
            } else {
                turn.processes.insert(word.parse().ok()?);
            }
        }
        Some(turn)
    }

    pub(super) fn all(state: &State) -> Result<Vec<(&Node, Self)>, RebootError> {
        let labelled = state
            .nodes()
            .filter(|node| node.spec.labels.contains_key(TURN_LABEL));
        labelled
            .map(|node| {
                Ok((
                    node,
                    Self::of(node).ok_or_else(|| RebootError::Unreadable(hostname(node)))?,
                ))
            })
            .collect()
    }

    /// Whether a later run has nothing to continue or to undo.
    #[must_use]
    pub fn is_void(&self, state: &State, node: &Node, now: Timestamp) -> bool {
        match self.phase {
            Phase::Claimed => true,
            Phase::Draining => !is_drained(state, node),
            Phase::Rebooting => !is_drained(state, node) && self.has_expired(now),
            Phase::Recovering => self.has_expired(now),
        }
    }

    pub(super) fn has_expired(&self, now: Timestamp) -> bool {
        self.since.after(LIFETIME) < now
    }
}

impl fmt::Display for Turn {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (phase, since) = (self.phase.name(), self.since.0);
        write!(
            f,
            "{phase} was={} since={since} run={} boot={}",
            self.availability, self.run, self.boot_id
        )?;
        for (service, count) in &self.healthy {
            write!(f, " {service}:{count}")?;
        }
        for service in &self.listening {
            write!(f, " {service}:listens")?;
        }
        self.processes
            .iter()
            .try_for_each(|process| write!(f, " {process}"))
    }
}

/// The finished work of a run and of those that it continues. It only grows.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Progress {
    since: Timestamp,
    /// `NODE` for a reboot, and `NODE:HASH` for a command, whose text may contain a password.
    entries: BTreeSet<String>,
}

impl Progress {
    pub(super) fn new(since: Timestamp) -> Self {
        Self {
            since,
            entries: BTreeSet::new(),
        }
    }

    fn of(node: &Node, now: Timestamp) -> Option<Self> {
        let mut words = node.spec.labels.get(PROGRESS_LABEL)?.split(' ');
        let since = Timestamp(words.next()?.strip_prefix("since=")?.parse().ok()?);
        let entries = words
            .filter(|word| !word.starts_with(OPEN))
            .map(str::to_owned)
            .collect();
        (now <= since.after(LIFETIME)).then_some(Self { since, entries })
    }

    /// Adds the labels that have not expired, unless their run was given up.
    pub(super) fn read(&mut self, state: &State, now: Timestamp) {
        if state.nodes().any(is_given_up) {
            return;
        }
        for stored in state
            .nodes()
            .filter_map(|node| Self::of(node, now))
            .filter(|stored| !stored.entries.is_empty())
        {
            self.since = self.since.min(stored.since);
            self.entries.extend(stored.entries);
        }
    }

    /// A node whose label has expired, was given up, or adds nothing to that of another node.
    pub(super) fn superfluous(state: &State, now: Timestamp) -> Option<&Node> {
        let labelled = || {
            state
                .nodes()
                .filter(|node| node.spec.labels.contains_key(PROGRESS_LABEL))
        };
        if state.nodes().any(is_given_up) {
            // The sign of that goes last.
            return labelled().min_by_key(|node| is_given_up(node));
        }
        labelled().find(|node| {
            let mut others = labelled()
                .filter(|other| other.id != node.id)
                .filter_map(|other| Self::of(other, now));
            Self::of(node, now)
                .is_none_or(|own| others.any(|other| own.entries.is_subset(&other.entries)))
        })
    }

    pub(super) fn is_stored(&self, node: &Node) -> bool {
        node.spec.labels.get(PROGRESS_LABEL) == Some(&self.during_turn(node))
    }

    /// The label of a node whose turn is past its claim.
    pub(super) fn during_turn(&self, node: &Node) -> String {
        format!("{self} {OPEN}{}", node.id)
    }

    pub(super) fn has_rebooted(&self, node: &NodeId) -> bool {
        self.entries.contains(node.as_str())
    }

    pub(super) fn note_reboot(&mut self, node: &NodeId) {
        self.entries.insert(node.to_string());
    }

    pub(super) fn has_run(&self, node: &NodeId, command: &str) -> bool {
        self.entries.contains(&command_entry(node, command))
    }

    pub(super) fn note_run(&mut self, node: &NodeId, command: &str) {
        self.entries.insert(command_entry(node, command));
    }
}

impl fmt::Display for Progress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "since={}", self.since.0)?;
        self.entries
            .iter()
            .try_for_each(|entry| write!(f, " {entry}"))
    }
}

fn is_given_up(node: &Node) -> bool {
    let (labels, mark) = (&node.spec.labels, format!(" {OPEN}{}", node.id));
    !labels.contains_key(TURN_LABEL)
        && labels
            .get(PROGRESS_LABEL)
            .is_some_and(|progress| progress.ends_with(&mark))
}

/// The hash is too short to confirm a guessed password.
fn command_entry(node: &NodeId, command: &str) -> String {
    format!("{node}:{:x}", tie(0, command.as_bytes()) >> 44)
}
