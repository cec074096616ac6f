//! The end of every scenario: once faults stop, everything in progress ends, and a sound deployment repairs the rest.

use std::time::Duration;

use swarmlet_core::command::Command;
use swarmlet_core::model::{DeploymentState, Promotion, Service, Task, TaskId, VolumeCopy};
use swarmlet_core::state::State;
use swarmlet_core::volumes::{Presence, presence};
use swarmlet_core::{backup_schedule, invariants};

use super::{Breach, Player, ticks};
use crate::deployments::STACK;

/// Longer than the default progress deadlines of an update and of its rollback, and a back-off.
const ENDS_WITHIN: Duration = Duration::from_secs(1800);

const ENDS: &str = "every deployment, release and hold ends once faults stop";
const REPAIRS: &str = "a sound deployment succeeds once faults stop";

impl Player {
    pub(super) fn end(&mut self) {
        self.stop_faults();
        if let Err(breach) = self.wait(ENDS, in_progress).and_then(|()| self.repair()) {
            self.note(breach);
        }
    }

    fn stop_faults(&mut self) {
        self.simulation.disturbance = None;
        self.simulation.cpu.clear();
        self.simulation.database.refuses_takeover = false;
        let hosts = self.simulation.agents.values();
        let hosts: Vec<String> = hosts.map(|agent| agent.host.name.clone()).collect();
        for host in &hosts {
            self.say(&format!("return {host}"));
        }
        self.say("run 12s");
        if self.simulation.group.is_some() {
            self.say("crowd 1");
        }
        for host in &hosts {
            let id = self.simulation.node_named(host);
            match id.and_then(|id| self.simulation.state.node(&id)) {
                Some(node) if node.noticed().is_some() => true,
                Some(node) if !node.superseded => self.say(&format!("active {host}")),
                Some(_) | None => self.say(&format!("rejoin {host}")),
            };
        }
        let off = backup_schedule::command(&self.simulation.state, None);
        self.simulation.user(off).unwrap();
        while self
            .simulation
            .agents
            .values()
            .any(|it| it.leave_phase().is_some())
        {
            self.say("run 6s");
        }
        // A restored state may have nodes whose hosts are gone, or have joined again.
        for node in self.simulation.state.clone().nodes() {
            if self.simulation.host(&node.id).is_none() {
                let id = node.id.clone();
                self.simulation.user(Command::RemoveNode { id }).unwrap();
            }
        }
        self.say("run 2s");
    }

    fn repair(&mut self) -> Result<(), Breach> {
        let state = self.simulation.state.clone();
        self.settle_volumes();
        self.say("release ledger");
        self.stack.unpin();
        if !self.say("deploy app:last") {
            // Its own kind, so that shrinking does not turn another breach into this one.
            return Err(Breach::new(
                "the file is valid",
                "its deployment is refused".to_owned(),
            ));
        }
        self.wait(ENDS, in_progress)?;
        if let Some(failure) = &self.simulation.state.history(STACK).pop().unwrap().failure {
            return Err(Breach::new(REPAIRS, failure.reason.clone()));
        }
        for job in state.services().filter(|job| job.spec.is_triggered()) {
            // Its runs may follow each other without a gap.
            self.say(&format!("scale {} 0", job.spec.name));
        }
        self.wait(REPAIRS, |state| {
            invariants::check_converged(state).err().map(|it| it.0)
        })
    }

    fn wait(
        &mut self,
        promise: &'static str,
        left: fn(&State) -> Option<String>,
    ) -> Result<(), Breach> {
        for _ in 0..ticks(ENDS_WITHIN) {
            if left(&self.simulation.state).is_none() {
                break;
            }
            self.attend();
            self.tick();
        }
        left(&self.simulation.state).map_or(Ok(()), |text| Err(Breach::new(promise, text)))
    }

    /// Chooses a copy of each volume that has lost its data or is in doubt, or gives the volume up. A command that is refused
    /// is repeated in the next tick.
    fn settle_volumes(&mut self) {
        let (mut commands, state) = (Vec::new(), &self.simulation.state);
        let mut users = Vec::new();
        for name in ["data", "files"] {
            let record = state.volume(name);
            let is_lost = record.is_some_and(|it| {
                state.node(&it.node).is_none()
                    || matches!(presence(state, it), Presence::Missing | Presence::Replaced)
            });
            let copies = state.copies_of(name).map(|(node, copy)| {
                Box::new(VolumeCopy {
                    name: name.to_owned(),
                    node: node.id.clone(),
                    identity: copy.identity.clone(),
                })
            });
            match copies.last() {
                Some(copy) if is_lost || record.is_none() => {
                    commands.push(Command::UseVolume(copy))
                }
                None if is_lost => commands.push(Command::RemoveVolume {
                    name: name.to_owned(),
                }),
                Some(_) | None => continue,
            }
            let is_user =
                |task: &&Task| task.is_healthy() && task.volumes().iter().any(|it| it == name);
            users.extend(state.tasks().filter(is_user).map(|task| task.id.clone()));
        }
        for id in users {
            self.simulation.fail(&id, "the user has stopped it");
        }
        for command in commands {
            let outcome = self.simulation.user(command);
            self.promises.note_choice(&self.simulation);
            self.simulation
                .trace(format_args!("the user settles a volume: {outcome:?}"));
        }
    }

    /// Does what only a user can do: confirms manual releases, and ends the commands of `run`.
    fn attend(&mut self) {
        self.settle_volumes();
        let state = &self.simulation.state;
        let is_offered = |it: &&Service| {
            it.undecided_release().is_some() && it.spec.release.promote() == Promotion::Manual
        };
        let offered = state
            .services()
            .find(is_offered)
            .map(|it| it.spec.name.clone());
        let runs = state
            .tasks()
            .filter(|task| task.is_live() && task.spec.needs_client());
        for id in runs.map(|task| task.id.clone()).collect::<Vec<TaskId>>() {
            self.simulation.fail(&id, "the client has gone");
        }
        if let Some(name) = offered {
            // It is refused until the new tasks are ready.
            drop(self.line(&["promote", &name]));
        }
    }
}

/// Something that must end by itself. An update that waits for a service that has failed needs the next deployment.
fn in_progress(state: &State) -> Option<String> {
    if let Some(one) = state
        .operations()
        .find(|one| one.is_active() || !one.is_tidy)
    {
        return Some(format!(
            "the {} of {} is in phase {:?}",
            one.kind,
            one.subject(),
            one.phase
        ));
    }
    let goes_on = |it: &&Service| {
        (it.is_updating() && !it.waiting)
            || (it.removing && !swarmlet_core::removal::keeps_record(state, it))
            || it.spec.task.needs_client()
    };
    if let Some(service) = state.services().find(goes_on) {
        let message = service.update_status.as_ref().map(|status| &status.message);
        return Some(format!(
            "service {} is not at rest: {message:?}",
            service.spec.name
        ));
    }
    let latest = state.history(STACK).pop()?;
    let is_open = latest.state == DeploymentState::Running
        || (latest.state == DeploymentState::Failed && latest.rolls_back);
    is_open.then(|| format!("deployment {} has not ended", latest.number))
}
