//! Data has one writer. This watch looks at the containers of the hosts, at the network, and at what the user has said.
//! It does not ask what the cluster believes about tasks.
//!
//! A container is *excused* in the cases that docs/reference/volumes.md names under "One writer":
//!
//! | case | here |
//! |---|---|
//! | it runs on a host that no other node reaches | [`OneWriter::follow_witnesses`] |
//! | a recovery has returned to a state from before its start | [`OneWriter::excuse_unknown`] |
//! | the user has removed its node by force while that was not ready | [`OneWriter::take_word`] |
//! | it was tied to its host, and the user has moved the service while that host was off | [`OneWriter::follow_boots`] |

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use swarmlet_core::model::{NodeId, OneOff, Service, Task, TaskId, TaskState, Timestamp};
use swarmlet_core::state::State;

use super::{Breach, Sight};
use crate::agent::Agent;
use crate::simulation::Simulation;

/// After this time without a session, the leader has asked the other nodes about a host, and has recorded their answers.
const ASKED_WITHIN: Duration = Duration::from_secs(7);

/// "Some minutes": an absent witness counts at least this long.
const WITNESS_COUNTS: Duration = Duration::from_secs(180);

/// An agent with a session needs at most this long to stop a container that the cluster does not want.
const STOPS_WITHIN: Duration = Duration::from_secs(8);

#[derive(Default)]
pub(in crate::mixed) struct OneWriter {
    excused: BTreeSet<TaskId>,
    /// The nodes for whose containers the user has vouched.
    vouched: BTreeSet<NodeId>,
    /// Whether each node has a session and an engine, and since when.
    sessions: BTreeMap<NodeId, (bool, Timestamp)>,
    /// When a witness last reached a host without a session: by host, then by witness.
    witnesses: BTreeMap<NodeId, BTreeMap<NodeId, Timestamp>>,
}

impl OneWriter {
    pub(in crate::mixed) fn take_word(&mut self, node: &NodeId) {
        self.vouched.insert(node.clone());
    }

    pub(in crate::mixed) fn excuse_unknown(&mut self, simulation: &Simulation) {
        for (task, _) in simulation.containers() {
            let known = simulation.state.task(&task.id);
            if known.is_none_or(|it| it.node != task.node || it.desired < TaskState::Running) {
                self.excused.insert(task.id.clone());
            }
        }
    }

    pub(super) fn look(&mut self, sight: &Sight<'_>, breaches: &mut Vec<Breach>) {
        let simulation = sight.simulation;
        for (id, agent) in &simulation.agents {
            let (has_session, since) = self.sessions.entry(id.clone()).or_default();
            if *has_session != agent.connected {
                (*has_session, *since) = (agent.connected, simulation.now);
            }
        }
        for (id, agent) in &simulation.agents {
            self.follow_witnesses(simulation, id, agent);
            self.follow_boots(simulation, id, agent);
        }
        let writers = simulation.containers().filter(|(task, state)| {
            is_up(*state)
                && !self.excused.contains(&task.id)
                && !task.node.iter().any(|id| self.vouched.contains(id))
        });
        let writers: Vec<(&Task, Vec<String>)> =
            writers.map(|(task, _)| (task, data(task))).collect();
        for (task, own) in &writers {
            for (other, theirs) in writers.iter().filter(|(other, _)| other.id != task.id) {
                if let Some(place) = own.iter().find(|place| theirs.contains(place))
                    && excludes(sight.state, task, other)
                {
                    let text = format!("{} and {} write to {place}", task.name(), other.name());
                    breaches.push(Breach::new("one writer", text));
                }
            }
        }
    }

    fn lasts(&self, simulation: &Simulation, node: &NodeId) -> Duration {
        let (_, since) = self.sessions[node];
        simulation.now.since(since).min(simulation.writing_for())
    }

    /// Excuses the containers of a host that has no session and no witness, while there is a leader to give it up.
    fn follow_witnesses(&mut self, simulation: &Simulation, id: &NodeId, agent: &Agent) {
        let mut witnesses = self.witnesses.remove(id).unwrap_or_default();
        if agent.connected || agent.host.is_off {
            return;
        }
        let mut is_reached = false;
        for (witness, other) in simulation.agents.iter().filter(|(_, it)| it.connected) {
            if !simulation.reaches(&other.host, &agent.host) {
                witnesses.remove(witness);
                continue;
            }
            is_reached = true;
            let asked_for = self
                .lasts(simulation, id)
                .min(self.lasts(simulation, witness));
            if asked_for >= ASKED_WITHIN || witnesses.contains_key(witness) {
                witnesses.insert(witness.clone(), simulation.now);
            }
        }
        witnesses.retain(|witness, at| {
            simulation.now.since(*at) < WITNESS_COUNTS && simulation.state.node(witness).is_some()
        });
        if simulation.can_write() && !is_reached && witnesses.is_empty() {
            // One that an engine's restart has stopped starts again, as after a crash.
            let tasks = agent
                .containers()
                .filter(|(task, _)| agent.has_started(&task.id));
            self.excused.extend(tasks.map(|(task, _)| task.id.clone()));
        }
        self.witnesses.insert(id.clone(), witnesses);
    }

    /// An excuse ends with the power of the host, or once the agent has had the time to act on its assignments.
    fn follow_boots(&mut self, simulation: &Simulation, id: &NodeId, agent: &Agent) {
        let is_informed = agent.connected
            && !agent.host.is_engine_stopped
            && self.lasts(simulation, id) > STOPS_WITHIN;
        for (task, state) in agent.containers() {
            let is_tied = !task.volumes().is_empty() || !task.spec.placement.constraints.is_empty();
            if agent.host.is_off && is_tied && task.spec.writes_shared_data() {
                self.excused.insert(task.id.clone());
            } else if agent.host.is_off || (is_informed && is_up(state) && task.is_member()) {
                self.excused.remove(&task.id);
            }
        }
    }
}

fn is_up(state: TaskState) -> bool {
    matches!(state, TaskState::Starting | TaskState::Running)
}

/// The places to which a container writes: paths that all hosts share, and volumes of its own host.
fn data(task: &Task) -> Vec<String> {
    let volumes = task.volumes().into_iter();
    let volumes =
        volumes.map(|name| format!("volume {name} of node {}", task.node.as_ref().unwrap()));
    let paths = task.spec.written_paths().map(|path| {
        let path = path.replace("{{.Task.Slot}}", &task.slot.to_string());
        match &task.node {
            Some(node) if path.starts_with("/srv/") => format!("{path} of node {node}"),
            _ => path,
        }
    });
    paths.chain(volumes).collect()
}

/// Services that share a volume, and the versions of a release, write together because the user has asked for it.
fn excludes(state: &State, task: &Task, other: &Task) -> bool {
    let is = |task: &Task, kind: &str| {
        let label = task.spec.containers[0].labels.get(OneOff::LABEL);
        label.is_some_and(|it| it == kind)
    };
    let has_release = |it: &Service| it.spec.release.percent().is_some();
    let is_same = (&task.service_name, task.slot) == (&other.service_name, other.slot);
    (is_same && !state.service(&task.service).is_some_and(has_release))
        || (is(task, OneOff::SOLE_RUN) && !is(other, OneOff::RUN))
}
