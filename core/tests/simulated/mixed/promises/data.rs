//! Promises about volumes, and about what operations and rollbacks leave alone.

use swarmlet_core::model::{
    Availability, Node, OperationKind, OperationPhase, Task, TaskSpec, TaskState,
};
use swarmlet_core::operations::Refused;
use swarmlet_core::state::State;
use swarmlet_core::volumes;

use super::{Breach, Sight, Watch};
use crate::deployments::STACK;

/// Containers write only where the data is, and not while it is copied.
pub(super) struct WritesToItsData;

impl Watch for WritesToItsData {
    fn look(&mut self, sight: &Sight<'_>, breaches: &mut Vec<Breach>) {
        let state = sight.state;
        // A container that the cluster has given up writes to a copy that no other task gets.
        let is_known = |task: &Task| {
            let known = state.task(&task.id);
            known.is_some_and(|it| it.is_live() && it.node == task.node)
        };
        let containers = sight.simulation.containers();
        let up = containers.filter(|(task, it)| {
            matches!(it, TaskState::Starting | TaskState::Running) && is_known(task)
        });
        for (task, name) in
            up.flat_map(|(task, _)| task.volumes().into_iter().map(move |name| (task, name)))
        {
            let copy = state.operation_on(&name);
            let wrong = if state.volume(&name).map(|it| &it.node) != task.node.as_ref() {
                "on another node than its data".to_owned()
            } else if let Some(copy) = copy.filter(|it| it.phase >= OperationPhase::Stopped) {
                format!("during its {}", copy.kind)
            } else {
                continue;
            };
            breaches.push(Breach::new(
                "a task writes to the recorded copy",
                format!("{} writes to volume {name} {wrong}", task.name()),
            ));
        }
    }
}

/// A hold stops all servers of its volumes at once. One that is forgotten keeps the others down.
pub(super) struct HoldsStopTasks;

impl Watch for HoldsStopTasks {
    fn look(&mut self, sight: &Sight<'_>, breaches: &mut Vec<Breach>) {
        let state = sight.state;
        let is_kept = |task: &&Task| {
            task.is_member()
                && state
                    .service(&task.service)
                    .is_some_and(|it| !it.spec.mode.is_job())
        };
        for hold in state
            .operations()
            .filter(|it| it.phase == OperationPhase::Stopping && sight.is_long_after(it.since))
        {
            let text = |task: &Task| {
                format!(
                    "the {} of {} waits for {}",
                    hold.kind,
                    hold.subject(),
                    task.name()
                )
            };
            let kept = state.users_of(hold).filter(is_kept);
            breaches.extend(kept.map(|task| Breach::new("a hold stops its tasks", text(task))));
        }
    }
}

/// No scenario removes a mark for backups, and only `deploy` and `scale` may resume a job.
pub(super) struct SettingsStay;

impl Watch for SettingsStay {
    fn look(&mut self, sight: &Sight<'_>, breaches: &mut Vec<Breach>) {
        let mut deployments = sight.state.deployments();
        let stack_went_back = deployments
            .any(|it| it.restores.is_some() && sight.before.deployment(&it.id).is_none());
        for new in sight.state.services() {
            let Some(old) = sight
                .before
                .service(&new.id)
                .filter(|old| old.version != new.version)
            else {
                continue;
            };
            let name = &new.spec.name;
            if new.spec.backup_marks().count() < old.spec.backup_marks().count() {
                let breach = Breach::new(
                    "a marked volume stays marked",
                    format!("{name} has lost its mark"),
                );
                breaches.push(breach);
            }
            if stack_went_back && old.spec.is_suspended() && !new.spec.is_suspended() {
                let breach = Breach::new(
                    "a paused job stays paused",
                    format!("{name} is scheduled again"),
                );
                breaches.push(breach);
            }
        }
    }
}

/// Only a restore or the rebuild of a member gives a volume other data. After a move, its backups are still its own.
pub(super) struct DataStays;

impl Watch for DataStays {
    fn look(&mut self, sight: &Sight<'_>, breaches: &mut Vec<Breach>) {
        for new in sight.state.volumes() {
            let (old, operation) = (
                sight.before.volume(&new.name),
                sight.before.operation_on(&new.name),
            );
            let is_restored = operation.is_some_and(|it| it.kind == OperationKind::Restore);
            let mut services = sight.state.services();
            let is_rebuilt =
                services.any(|service| service.primary.empty_volumes.contains(&new.name));
            if old.is_some_and(|old| old.data() != new.data()) && !is_restored && !is_rebuilt {
                let text = format!("volume {} counts as other data", new.name);
                breaches.push(Breach::new("a move continues the data", text));
            }
        }
    }
}

/// No deployment gives the wait for an operation as the reason of its failure.
pub(super) struct HoldsDoNotCount;

impl Watch for HoldsDoNotCount {
    fn look(&mut self, sight: &Sight<'_>, breaches: &mut Vec<Breach>) {
        let latest = sight.state.history(STACK).pop();
        let Some(reason) = latest
            .and_then(|it| it.failure.as_ref())
            .map(|it| &it.reason)
        else {
            return;
        };
        if reason.contains("waits for the ")
            && reason.contains(" of volume")
            && !sight.stack.has_rolled_back
        {
            breaches.push(Breach::new("a hold fails no deployment", reason.clone()));
        }
    }
}

/// A move is refused only if one of its nodes is unavailable, or a constraint is in the way. Nodes have room for all tasks.
pub(in crate::mixed) fn refused_move(
    state: &State,
    volume: &str,
    target: &Node,
    refusal: &Refused,
) -> Option<Breach> {
    let source = state.node(&state.volume(volume)?.node)?;
    let is_elsewhere = |spec: &TaskSpec| {
        let mut constraints = spec.placement.constraints.iter();
        constraints.any(|it| !it.to_string().ends_with(&target.description.hostname))
    };
    let is_user = |task: &&Task| {
        task.is_live() && task.is_member() && task.volumes().iter().any(|it| it == volume)
    };
    let has_successor = |task: &Task| {
        let mut slot = state.tasks_in(&task.service, task.slot).filter(is_user);
        slot.any(|other| !is_elsewhere(&other.spec))
    };
    let pinned: Vec<&Task> = state
        .tasks()
        .filter(is_user)
        .filter(|task| is_elsewhere(&task.spec))
        .collect();
    let mut services = state
        .services()
        .filter(|it| it.shared_volumes().iter().any(|name| name == volume));
    let is_possible = source.is_ready()
        && source.id != target.id
        && !volumes::is_in_doubt(state, state.volume(volume)?)
        && target.is_ready()
        && !target.description.engine_version.is_empty()
        && target.spec.availability == Availability::Active
        && !services.any(|service| is_elsewhere(&service.spec.task))
        && pinned.iter().all(|task| has_successor(task));
    let breach = Breach::new(
        "a volume can move to a node that can run its services",
        refusal.to_string(),
    );
    is_possible.then_some(breach)
}

/// Once a host has reported that a single writer changed files, no other host gets that writer until a user releases it.
#[derive(Default)]
pub(super) struct PathsTie(std::collections::BTreeMap<String, String>);

impl Watch for PathsTie {
    fn look(&mut self, sight: &Sight<'_>, breaches: &mut Vec<Breach>) {
        for service in sight
            .state
            .services()
            .filter(|service| service.spec.one_off.is_none())
        {
            let name = &service.spec.name;
            let mut paths = service.spec.task.written_paths();
            if !paths.any(|path| path.starts_with("/srv/"))
                || service.spec.mode.replicas() > Some(1)
                || service
                    .host_paths
                    .iter()
                    .any(|path| path.released.is_some())
            {
                self.0.remove(name);
                continue;
            }
            let placed = sight.state.tasks_of(&service.id).filter_map(|task| {
                Some((
                    task,
                    &sight.state.node(task.node.as_ref()?)?.description.hostname,
                ))
            });
            let placed = Vec::from_iter(placed);
            let is_new = |task: &swarmlet_core::model::TaskId| {
                sight.before.task(task).is_none_or(|old| old.node.is_none())
            };
            if let Some(home) = self.0.get(name) {
                let moved = placed
                    .iter()
                    .filter(|(task, host)| is_new(&task.id) && *host != home);
                breaches.extend(moved.map(|(task, host)| {
                    let text = format!("{} is placed on {host}, not on {home}", task.name());
                    Breach::new("a writer stays with its host path", text)
                }));
            } else if let [(task, host)] = placed[..]
                && task
                    .status
                    .container
                    .iter()
                    .flat_map(|container| &container.volume_files)
                    .any(|files| files.changed.iter().any(|path| path == "/shared"))
            {
                self.0.insert(name.clone(), host.clone());
            }
        }
    }

    fn rewind(&mut self) {
        self.0.clear();
    }
}
