//! What users rely on. The watches compare what containers really do with what the user asked for, and with what the
//! state claims. `swarmlet_core::invariants` has the rules about the state alone.

mod answers;
mod data;
mod healing;
mod loader;
mod order;
mod primary;
mod routes;
mod servers;
mod slot_data;
mod work;
mod writers;

use std::collections::BTreeMap;
use std::time::Duration;

use swarmlet_core::model::{Task, TaskId, TaskState, Timestamp};
use swarmlet_core::state::State;

use super::stack::Stack;
use crate::simulation::Simulation;

pub(super) use data::refused_move;
pub(super) use loader::is_loader;
pub(super) use servers::{DATA_DIRECTORY, ONE_SERVER};

/// A decision that is written late takes this long.
const DECIDED_WITHIN: Duration = Duration::from_secs(5);

/// Looks at the cluster after each tick and each command. It may remember what it has seen.
trait Watch {
    fn look(&mut self, sight: &Sight<'_>, breaches: &mut Vec<Breach>);

    /// A recovery or a restore has replaced the state. What the watch remembers of states is void.
    fn rewind(&mut self) {}
}

fn watches() -> Vec<Box<dyn Watch>> {
    vec![
        Box::new(answers::AnswersDecide::default()),
        Box::new(answers::PeersAreAlike),
        Box::new(data::WritesToItsData),
        Box::new(data::HoldsStopTasks),
        Box::new(data::SettingsStay),
        Box::new(data::HoldsDoNotCount),
        Box::new(data::DataStays),
        Box::<data::PathsTie>::default(),
        Box::<healing::LeaderWrites>::default(),
        Box::<healing::FullDisksAvoided>::default(),
        Box::<healing::DoubtEnds>::default(),
        Box::<healing::UpdatesSpareTasks>::default(),
        Box::new(loader::LoaderIsApart),
        Box::<order::StepsFirst>::default(),
        Box::<order::Gate>::default(),
        Box::<primary::TrafficFollows>::default(),
        Box::new(primary::OperationsKnowRoles),
        Box::<routes::RoutesWait>::default(),
        Box::new(routes::GuardsHold),
        Box::new(servers::OneServer),
        Box::new(slot_data::DataPassesOn),
        Box::<work::DueTimes>::default(),
        Box::<work::HoldsWait>::default(),
        Box::<work::RemovedSteps>::default(),
        Box::<work::StartsOnce>::default(),
        Box::<work::WholeWork>::default(),
    ]
}

/// The cluster at one moment.
struct Sight<'a> {
    simulation: &'a Simulation,
    stack: &'a Stack,
    state: &'a State,
    /// The state of the last look.
    before: &'a State,
    /// The cluster's time.
    now: Timestamp,
    /// The containers that have changed since the last look, with their former and their present state.
    changes: Vec<(&'a Task, TaskState, TaskState)>,
}

/// A broken promise.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Breach {
    pub(super) promise: &'static str,
    pub(super) text: String,
}

pub(super) struct Promises {
    pub(super) breaches: Vec<Breach>,
    pub(super) one_writer: writers::OneWriter,
    watches: Vec<Box<dyn Watch>>,
    before: State,
    containers: BTreeMap<TaskId, TaskState>,
}

impl Breach {
    pub(super) fn new(promise: &'static str, text: String) -> Self {
        Self { promise, text }
    }
}

impl Promises {
    pub(super) fn new() -> Self {
        Self {
            breaches: Vec::new(),
            one_writer: writers::OneWriter::default(),
            watches: watches(),
            before: State::default(),
            containers: BTreeMap::new(),
        }
    }

    pub(super) fn look(&mut self, simulation: &mut Simulation, stack: &Stack) {
        let now = simulation.time();
        let mut changes = Vec::new();
        for (task, present) in simulation.containers() {
            let former = self.containers.get(&task.id).copied();
            if former != Some(present) {
                self.containers.insert(task.id.clone(), present);
                changes.push((task, former.unwrap_or(TaskState::Assigned), present));
            }
        }
        let (state, before) = (&simulation.state, &self.before);
        let sight = Sight {
            simulation,
            stack,
            state,
            before,
            now,
            changes,
        };
        let mut breaches = Vec::new();
        self.one_writer.look(&sight, &mut breaches);
        for watch in &mut self.watches {
            watch.look(&sight, &mut breaches);
        }
        for breach in breaches {
            self.note(simulation, breach);
        }
        if self.before.version() != state.version() {
            self.before = state.clone();
        }
    }

    /// Continues with a state that does not follow from the last one.
    pub(super) fn rewind(&mut self, simulation: &Simulation) {
        self.watches.iter_mut().for_each(|watch| watch.rewind());
        self.before = simulation.state.clone();
    }

    /// The user has chosen other data for a volume, which no watch needs to explain.
    pub(super) fn note_choice(&mut self, simulation: &Simulation) {
        self.before = simulation.state.clone();
    }

    pub(super) fn note(&mut self, simulation: &Simulation, mut breach: Breach) {
        if self
            .breaches
            .iter()
            .all(|other| other.promise != breach.promise)
        {
            simulation.trace(format_args!("{breach:?}"));
            breach.text = format!("at {:?}: {}", simulation.elapsed(), breach.text);
            self.breaches.push(breach);
        }
    }
}

impl Sight<'_> {
    /// Whether a leader has had the time to act on something that happened then.
    fn is_long_after(&self, at: Timestamp) -> bool {
        self.now.since(at).min(self.simulation.writing_for()) > DECIDED_WITHIN
    }

    /// The containers that have just reached a state.
    fn reached(&self, state: TaskState) -> impl Iterator<Item = &Task> {
        let changes = self
            .changes
            .iter()
            .filter(move |(_, _, present)| *present == state);
        changes.map(|(task, ..)| *task)
    }
}

/// The number of the `pre_start` step that a task runs.
pub(super) fn step_of(state: &State, task: &Task) -> Option<u32> {
    state.service(&task.service)?.spec.one_off.as_ref()?.step
}

fn image(task: &Task) -> &str {
    &task.spec.containers[0].image
}
