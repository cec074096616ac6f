//! The state machine of a run.

use std::collections::BTreeSet;
use std::mem;
use std::time::Duration;

use super::obstacle::{self, Obstacle, before_drain};
use super::record::{PROGRESS_LABEL, Phase, Progress, TURN_LABEL, Turn};
use super::{
    BootFacts, ClusterView, RebootError, RebootOptions, Step, hostname, is_drained, is_single_node,
    replicas,
};
use crate::model::{Availability, Node, NodeId, NodeSpec, Timestamp};
use crate::state::State;

/// A host is back once nothing has been missing for this long. Checks need a few seconds to notice a failure.
const SETTLING_TIME: Duration = Duration::from_secs(5);

/// One call of the command.
#[derive(Debug, Clone)]
pub struct Run {
    id: u64,
    started_at: Timestamp,
    options: RebootOptions,
    hosts: Vec<BootFacts>,
    /// The turns that existed at the start, with their runs.
    inherited: BTreeSet<(NodeId, u64)>,
    progress: Progress,
    /// The hosts whose reboot this run has seen, or has taken over. Whatever they say, they do not reboot again.
    just_rebooted: BTreeSet<NodeId>,
    current: Option<TurnTimers>,
    /// The host that has answered since the last step.
    inspected: Option<NodeId>,
    has_rebalanced: bool,
}

/// What a run knows about its turn beyond the label. A run that takes over starts these waits again.
#[derive(Debug, Clone)]
struct TurnTimers {
    node: NodeId,
    drained_at: Option<Timestamp>,
    has_ordered_reboot: bool,
    restored_at: Option<Timestamp>,
    healthy_since: Option<Timestamp>,
    is_ending: bool,
}

impl Run {
    /// `id` is random. A node may have several entries in `hosts`.
    #[must_use]
    pub fn new(
        id: u64,
        options: RebootOptions,
        mut hosts: Vec<BootFacts>,
        view: &ClusterView,
        now: Timestamp,
    ) -> Self {
        let turns = view
            .state
            .nodes()
            .filter_map(|node| Some((node.id.clone(), Turn::of(node)?.run)));
        let inherited: BTreeSet<_> = turns.collect();
        let mut nodes = BTreeSet::new();
        hosts.retain(|host| nodes.insert(host.node.clone()));
        hosts.sort_by_key(|host| {
            (
                inherited.iter().all(|(node, _)| *node != host.node),
                host.boot_id == options.own_boot_id,
                host.node == view.leader,
                view.voters.contains(&host.node),
            )
        });
        let mut progress = Progress::new(now);
        progress.read(&view.state, now);
        for host in &hosts {
            let turn = view.state.node(&host.node).and_then(Turn::of);
            if turn.is_some_and(|turn| {
                turn.phase == Phase::Rebooting
                    && turn.boot_id != host.boot_id
                    && !turn.has_expired(now)
            }) {
                progress.note_reboot(&host.node);
            }
        }
        Self {
            id,
            started_at: now,
            options,
            hosts,
            inherited,
            progress,
            just_rebooted: BTreeSet::new(),
            current: None,
            inspected: None,
            has_rebalanced: false,
        }
    }

    /// The hosts in the order of their turns.
    #[must_use]
    pub fn hosts(&self) -> &[BootFacts] {
        &self.hosts
    }

    /// Whether `--run` has yet to succeed on a host.
    #[must_use]
    pub fn needs_command(&self, host: &BootFacts) -> bool {
        let command = self.options.command.as_ref();
        command.is_some_and(|command| !self.progress.has_run(&host.node, command))
    }

    /// Whether a host has rebooted during this run, or during the unfinished one before it.
    #[must_use]
    pub fn has_rebooted(&self, host: &BootFacts) -> bool {
        self.progress.has_rebooted(&host.node)
    }

    /// With `--if-required`, the answer may change after `--run`.
    #[must_use]
    pub fn needs_reboot(&self, host: &BootFacts) -> bool {
        if self.has_rebooted(host) {
            return host.is_reboot_due && !self.just_rebooted.contains(&host.node);
        }
        host.requires_reboot || !self.options.if_required
    }

    /// The hosts that have yet to go down.
    pub fn pending(&self) -> impl Iterator<Item = &BootFacts> {
        self.hosts
            .iter()
            .filter(|host| self.needs_command(host) || self.needs_reboot(host))
    }

    /// Completes a [`Step::Inspect`].
    pub fn note_facts(&mut self, facts: BootFacts) {
        if let Some(host) = self.hosts.iter_mut().find(|host| host.node == facts.node) {
            if host.boot_id != facts.boot_id {
                self.progress.note_reboot(&facts.node);
                self.just_rebooted.insert(facts.node.clone());
            }
            self.inspected = Some(facts.node.clone());
            *host = facts;
        }
    }

    /// Decides the next step. `now` must not jump.
    ///
    /// # Errors
    /// Another run or a user has intervened.
    pub fn next(&mut self, view: &ClusterView, now: Timestamp) -> Result<Step, RebootError> {
        self.progress.read(&view.state, self.started_at);
        let step = self.decide(view, now);
        self.inspected = None;
        step
    }

    fn decide(&mut self, view: &ClusterView, now: Timestamp) -> Result<Step, RebootError> {
        let mut turns = Turn::all(&view.state)?;
        let own = turns
            .iter()
            .position(|(_, turn)| turn.run == self.id)
            .map(|index| turns.remove(index));
        // A claim yields to every other turn.
        turns.sort_by_key(|(_, turn)| turn.phase);
        match (own, turns.into_iter().next()) {
            (Some((node, turn)), Some(_)) if turn.phase == Phase::Claimed => {
                Ok(without_label(node, TURN_LABEL))
            }
            (Some((node, turn)), _) => self.continue_turn(view, node, turn, now),
            (None, Some((node, turn))) => self.take_over(&view.state, node, turn, now),
            (None, None) => match self.current.take().filter(|timers| !timers.is_ending) {
                Some(timers) => Err(RebootError::Cancelled(hostname(find(view, &timers.node)?))),
                None => self.between_turns(view, now),
            },
        }
    }

    fn between_turns(&mut self, view: &ClusterView, now: Timestamp) -> Result<Step, RebootError> {
        let state = &view.state;
        if let Some(node) = Progress::superfluous(state, self.started_at) {
            return Ok(without_label(node, PROGRESS_LABEL));
        }
        if let Some(host) = self.pending().next() {
            let node = find(view, &host.node)?;
            let claim = Turn::new(self.id, Phase::Claimed, node.spec.availability, now);
            let delay = self.delay(host, before_drain(view, node));
            return Ok(
                delay.unwrap_or_else(|| self.update(node, Some(&claim), node.spec.availability))
            );
        }
        let Some(holder) = state
            .nodes()
            .find(|node| node.spec.labels.contains_key(PROGRESS_LABEL))
        else {
            return Ok(Step::Finish);
        };
        if !mem::replace(&mut self.has_rebalanced, true) {
            return Ok(Step::Rebalance(replicas::complete_services(state)));
        }
        Ok(without_label(holder, PROGRESS_LABEL))
    }

    fn take_over(
        &self,
        state: &State,
        node: &Node,
        mut turn: Turn,
        now: Timestamp,
    ) -> Result<Step, RebootError> {
        if !self.inherited.contains(&(node.id.clone(), turn.run)) {
            return Err(RebootError::OtherRun(hostname(node)));
        }
        if turn.is_void(state, node, self.started_at) {
            return Ok(self.update(node, None, node.spec.availability));
        }
        let host = self.host(node)?;
        let mut availability = node.spec.availability;
        if turn.has_expired(self.started_at) {
            turn = Turn::draining(self.id, turn.availability, state, now);
        } else if turn.phase == Phase::Rebooting
            && turn.boot_id == host.boot_id
            && !is_drained(state, node)
        {
            turn.availability = mem::replace(&mut availability, Availability::Drain);
        }
        turn.run = self.id;
        Ok(self.update(node, Some(&turn), availability))
    }

    fn continue_turn(
        &mut self,
        view: &ClusterView,
        node: &Node,
        turn: Turn,
        now: Timestamp,
    ) -> Result<Step, RebootError> {
        let host = self.host(node)?.clone();
        if turn.phase == Phase::Claimed {
            return Ok(self.drain(view, node, &host, now));
        }
        let mut timers = self.current.take().unwrap_or_else(|| TurnTimers {
            node: node.id.clone(),
            drained_at: None,
            has_ordered_reboot: false,
            restored_at: None,
            healthy_since: None,
            is_ending: false,
        });
        let step = match turn.phase {
            Phase::Recovering => self.recover(view, node, &turn, &mut timers, now),
            Phase::Rebooting if host.boot_id != turn.boot_id => self.restore(view, node, turn),
            _ if timers.has_ordered_reboot => self.await_host(&host, Obstacle::Boot),
            _ if !is_drained(&view.state, node) => {
                return Err(RebootError::Cancelled(hostname(node)));
            }
            _ => self.take_down(view, node, &host, turn, &mut timers, now),
        };
        self.current = Some(timers);
        Ok(step)
    }

    fn drain(&self, view: &ClusterView, node: &Node, host: &BootFacts, now: Timestamp) -> Step {
        if before_drain(view, node).is_some() || self.pending().all(|other| other != host) {
            return without_label(node, TURN_LABEL);
        }
        let turn = Turn::draining(self.id, node.spec.availability, &view.state, now);
        let availability = if is_single_node(&view.state) {
            turn.availability
        } else {
            Availability::Drain
        };
        self.update(node, Some(&turn), availability)
    }

    fn take_down(
        &mut self,
        view: &ClusterView,
        node: &Node,
        host: &BootFacts,
        mut turn: Turn,
        timers: &mut TurnTimers,
        now: Timestamp,
    ) -> Step {
        if !self.progress.is_stored(node) {
            return self.update(node, Some(&turn), node.spec.availability);
        }
        let noticed_at = timers
            .drained_at
            .get_or_insert(now)
            .after(self.options.balancer_delay);
        let is_early = now < noticed_at && !is_single_node(&view.state);
        let obstacle = obstacle::before_shutdown(view, node, &turn)
            .or(is_early.then_some(Obstacle::Balancers));
        // The host may already be obeying an earlier run.
        if let Some(obstacle) = obstacle.clone().filter(|_| turn.phase == Phase::Rebooting) {
            return self.await_host(host, obstacle);
        }
        if let Some(step) = self.delay(host, obstacle) {
            return step;
        }
        if let Some(command) = self
            .options
            .command
            .as_ref()
            .filter(|_| self.needs_command(host))
        {
            self.progress.note_run(&node.id, command);
            return Step::Execute(node.id.clone());
        }
        let processes = replicas::processes(&view.state, node);
        if turn.phase == Phase::Rebooting && turn.processes == processes {
            timers.has_ordered_reboot = true;
            return Step::Reboot(node.id.clone(), turn.boot_id);
        }
        if turn.phase == Phase::Draining && !self.needs_reboot(host) {
            return self.restore(view, node, turn);
        }
        (turn.phase, turn.boot_id, turn.processes) =
            (Phase::Rebooting, host.boot_id.clone(), processes);
        self.update(node, Some(&turn), node.spec.availability)
    }

    fn restore(&self, view: &ClusterView, node: &Node, mut turn: Turn) -> Step {
        if let Some(obstacle) = obstacle::of_node(view, node) {
            return Step::Wait(obstacle);
        }
        turn.phase = Phase::Recovering;
        if node.spec.availability != Availability::Drain {
            turn.availability = node.spec.availability;
        }
        self.update(node, Some(&turn), turn.availability)
    }

    fn recover(
        &self,
        view: &ClusterView,
        node: &Node,
        turn: &Turn,
        timers: &mut TurnTimers,
        now: Timestamp,
    ) -> Step {
        let restored_at = *timers.restored_at.get_or_insert(now);
        let (was_paused, present) = (
            turn.availability == Availability::Pause,
            node.spec.availability,
        );
        if let Some(obstacle) = obstacle::after_boot(view, node, turn) {
            timers.healthy_since = None;
            // A paused node starts no task, not even one that the drain has stopped.
            if was_paused
                && present == Availability::Pause
                && restored_at.after(SETTLING_TIME) <= now
            {
                return self.update(node, Some(turn), Availability::Active);
            }
            return Step::Wait(obstacle);
        }
        if now < timers.healthy_since.get_or_insert(now).after(SETTLING_TIME) {
            return Step::Wait(Obstacle::Settling);
        }
        // Otherwise a balancer could lose the next host before it uses this one again.
        if self.pending().next().is_some() && now < restored_at.after(self.options.balancer_delay) {
            return Step::Wait(Obstacle::Balancers);
        }
        timers.is_ending = true;
        self.update(
            node,
            None,
            if was_paused {
                present.max(Availability::Pause)
            } else {
                present
            },
        )
    }

    /// `None` if there is no obstacle, and the host has just said that it is idle.
    fn delay(&self, host: &BootFacts, obstacle: Option<Obstacle>) -> Option<Step> {
        if let Some(obstacle) = obstacle {
            return Some(Step::Wait(obstacle));
        }
        let is_idle = self.inspected.as_ref() == Some(&host.node) && !host.is_busy;
        (!is_idle).then(|| self.await_host(host, Obstacle::Command))
    }

    fn await_host(&self, host: &BootFacts, obstacle: Obstacle) -> Step {
        if self.inspected.as_ref() == Some(&host.node) {
            Step::Wait(obstacle)
        } else {
            Step::Inspect(host.node.clone())
        }
    }

    fn host(&self, node: &Node) -> Result<&BootFacts, RebootError> {
        let host = self.hosts.iter().find(|host| host.node == node.id);
        host.ok_or_else(|| RebootError::Unfinished(hostname(node)))
    }

    fn update(&self, node: &Node, turn: Option<&Turn>, availability: Availability) -> Step {
        let mut spec = NodeSpec {
            availability,
            ..node.spec.clone()
        };
        spec.labels.remove(TURN_LABEL);
        spec.labels
            .extend(turn.map(|turn| (TURN_LABEL.to_owned(), turn.to_string())));
        let progress = match turn {
            Some(turn) if turn.phase > Phase::Claimed => self.progress.during_turn(node),
            _ => self.progress.to_string(),
        };
        spec.labels.insert(PROGRESS_LABEL.to_owned(), progress);
        Step::Update(node.id.clone(), spec)
    }
}

fn without_label(node: &Node, label: &str) -> Step {
    let mut spec = node.spec.clone();
    spec.labels.remove(label);
    Step::Update(node.id.clone(), spec)
}

fn find<'a>(view: &'a ClusterView, id: &NodeId) -> Result<&'a Node, RebootError> {
    view.state
        .node(id)
        .ok_or_else(|| RebootError::Removed(id.clone()))
}
