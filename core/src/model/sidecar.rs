//! Tasks of several containers: a main container, and sidecars in its network namespace.
//!
//! ```text
//! Compose: network_mode: service:app ─▶ one service, TaskSpec::containers = [app, proxy]
//! leader:  one task: one node, one address, one drain, the sum of the reservations
//! agent:   Task::parts ─▶ one task of one container for each ─▶ runtime ─▶ one status
//! ```
//!
//! Deciders see one task, and runtimes see tasks of one container. Only the agent's worker knows both
//! (`agent/src/worker/task_state/group.rs`). A part has an identifier that follows from its task's, so logs, commands and
//! copies reach a sidecar in the same way as any task.
//!
//! - The main container owns the network. It starts first and stops last.
//! - No container restarts alone, so none keeps a dead network. A pause container would allow such restarts, but needs an
//!   image on every node, and would hide failures from updates.
//! - The task runs once all containers have started and are healthy.
//! - The first container that ends decides how the task ends. The exception is a sidecar that may complete.
//!
//! | event | effect |
//! |---|---|
//! | the main container ends | the task ends with its result, and the sidecars are stopped |
//! | a sidecar fails, is unhealthy, or is removed | the task fails with the sidecar's name, and the rest is stopped |
//! | the image of a sidecar is missing | the task is rejected before any container starts, and the old task stays |
//! | the engine refuses a sidecar | the other containers are stopped, then the task is rejected |
//! | the daemon dies between two starts | the next one finds the containers, and starts the others |
//! | the engine or the host restarts; a container ends without managers | all containers are created again |
//! | a node runs version 0.1 | sidecars are refused; a node that returns with that version gets no tasks |

use std::time::Duration;

use super::container::{ContainerSpec, Sidecar, TaskSpec};
use super::dependency::{Condition, Dependency};
use super::id::TaskId;
use super::invalid::{InvalidSpec, invalid};
use super::resources::Resources;
use super::service::ServiceSpec;
use super::task::{SidecarStatus, Task};
use super::template::Placeholder;

impl TaskSpec {
    /// The containers after the first, in the order in which they start.
    pub fn sidecars(&self) -> impl Iterator<Item = &Sidecar> {
        let others = self.containers.iter().skip(1);
        others.filter_map(|container| container.sidecar.as_ref())
    }

    /// Whether a task has several containers.
    #[must_use]
    pub fn has_sidecars(&self) -> bool {
        self.containers.len() > 1
    }

    /// What all containers reserve together.
    #[must_use]
    pub fn reservations(&self) -> Resources {
        let mut sum = self.resources.reservations.clone();
        for sidecar in self.sidecars() {
            let more = &sidecar.resources.reservations;
            sum.nano_cpus = sum.nano_cpus.saturating_add(more.nano_cpus);
            sum.memory_bytes = sum.memory_bytes.saturating_add(more.memory_bytes);
        }
        sum
    }

    /// The longest time that a task needs to stop: its containers stop one after the other.
    #[must_use]
    pub fn stop_grace_period(&self) -> Duration {
        let containers = self.containers.iter();
        let periods = containers.map(|one| one.settings.stop_grace_period());
        periods.fold(Duration::ZERO, Duration::saturating_add)
    }

    /// Its container with the role of `other`: the main one, or the sidecar of that name. Positions differ between
    /// versions.
    #[must_use]
    pub fn counterpart(&self, other: &ContainerSpec) -> Option<&ContainerSpec> {
        let name = other.sidecar.as_ref().map(|it| &it.name);
        let mut all = self.containers.iter();
        all.find(|one| one.sidecar.as_ref().map(|it| &it.name) == name)
    }

    /// The specification of a task that runs only this one of the containers.
    #[must_use]
    pub fn only(&self, container: &ContainerSpec) -> Self {
        let mut spec = self.clone();
        let mut container = container.clone();
        if let Some(sidecar) = container.sidecar.take() {
            spec.resources = sidecar.resources;
            spec.log_driver = sidecar.log_driver;
            spec.networks.clear();
        }
        spec.containers = vec![container];
        spec
    }
}

impl Task {
    /// One task for each container, the main one first. A sidecar has its own name, and neither networks nor ports.
    pub fn parts(&self) -> impl Iterator<Item = Self> {
        let containers = self.spec.containers.iter().enumerate();
        containers.map(move |(position, container)| {
            let mut part = self.clone();
            if self.spec.has_sidecars() {
                part.spec = self.spec.only(container).into();
            }
            if let Some(sidecar) = &container.sidecar {
                part.id = self.id.of_part(position);
                part.service_name.clone_from(&sidecar.name);
                part.networks.clear();
                part.ports.clear();
            }
            part
        })
    }

    /// The identifiers of its [parts](Self::parts).
    pub fn part_ids(&self) -> impl Iterator<Item = TaskId> {
        (0..self.spec.containers.len()).map(|position| self.id.of_part(position))
    }

    /// The sidecars that have a container, each with the identifier of its part.
    pub fn started_sidecars(&self) -> impl Iterator<Item = (TaskId, &SidecarStatus)> {
        let ids = self.part_ids().skip(1);
        ids.zip(self.spec.sidecars()).filter_map(|(id, sidecar)| {
            let mut all = self.status.container.as_ref()?.sidecars.iter();
            Some((id, all.find(|status| status.name == sidecar.name)?))
        })
    }

    /// The name of one of its sidecars in tables: `sidecar.slot`.
    #[must_use]
    pub fn name_of(&self, sidecar: &str) -> String {
        format!("{sidecar}.{}", self.place())
    }
}

impl ServiceSpec {
    /// The names by which users reach its containers: its own, and those of its sidecars.
    pub fn container_names(&self) -> impl Iterator<Item = &str> {
        let sidecars = self.task.sidecars().map(|one| one.name.as_str());
        [self.name.as_str()].into_iter().chain(sidecars)
    }

    /// A service that runs only this one of the containers. Checks and comparisons of a service apply to a sidecar in
    /// this form.
    pub(crate) fn of_sidecar(&self, container: &ContainerSpec) -> Option<Self> {
        Some(Self {
            name: container.sidecar.as_ref()?.name.clone(),
            task: self.task.only(container).into(),
            ..Self::default()
        })
    }

    pub(super) fn validate_sidecars(&self) -> Result<(), InvalidSpec> {
        let containers = &self.task.containers;
        if containers.first().is_some_and(|one| one.sidecar.is_some()) {
            return invalid("the first container of a task cannot be a sidecar".to_owned());
        }
        if containers.len() > Sidecar::MAX_PER_TASK + 1 {
            return invalid(format!(
                "{} sidecars are too many: a task has at most {}",
                containers.len() - 1,
                Sidecar::MAX_PER_TASK
            ));
        }
        let mut earlier: Vec<&Sidecar> = Vec::new();
        for container in containers.iter().skip(1) {
            let Some((sidecar, alone)) = container.sidecar.as_ref().zip(self.of_sidecar(container))
            else {
                return invalid("each container after the first must be a sidecar".to_owned());
            };
            let checked = self
                .check_sidecar(sidecar, &earlier)
                .and_then(|()| check_shared(container, sidecar))
                .and_then(|()| alone.validate());
            checked.map_err(|error| InvalidSpec(format!("sidecar {}: {error}", sidecar.name)))?;
            earlier.push(sidecar);
        }
        Ok(())
    }

    /// A sidecar waits only for containers before it, so no two wait for each other.
    fn check_sidecar(&self, sidecar: &Sidecar, earlier: &[&Sidecar]) -> Result<(), InvalidSpec> {
        let named = |name: &str| earlier.iter().find(|other| other.name == name);
        if sidecar.name == self.name || named(&sidecar.name).is_some() {
            return invalid("another container of the task has this name".to_owned());
        }
        for Dependency { service, condition } in &sidecar.after {
            let other = named(service);
            if other.is_none() && *service != self.name {
                return invalid(format!(
                    "it waits for {service}, which is not an earlier container of the task"
                ));
            }
            if *condition == Condition::Completed && !other.is_some_and(|it| it.may_complete) {
                return invalid(format!(
                    "it waits for the completion of {service}, which would stop the task: choose another condition"
                ));
            }
        }
        Ok(())
    }
}

/// Refuses what only the main container can have.
fn check_shared(container: &ContainerSpec, sidecar: &Sidecar) -> Result<(), InvalidSpec> {
    let (settings, engine) = (&container.settings, &container.engine);
    let generic = &sidecar.resources.reservations.generic;
    let shared = [
        ("a host name", settings.hostname.is_some()),
        ("a domain", settings.domainname.is_some()),
        ("DNS settings", !engine.dns.is_empty()),
        ("extra hosts", !engine.hosts.is_empty()),
        ("a check by the node", container.check.is_some()),
        ("generic resources", !generic.is_empty()),
    ];
    if let Some((what, _)) = shared.into_iter().find(|(_, is_given)| *is_given) {
        return invalid(format!("only the main container can have {what}"));
    }
    // The scheduler would look for the data under the task's name, and the node would mount it under the part's.
    let differs = |found: Placeholder| {
        matches!(
            found,
            Placeholder::ServiceName | Placeholder::TaskId | Placeholder::TaskName
        )
    };
    match container.mounts.iter().find(|one| one.contains(differs)) {
        Some(mount) => invalid(format!(
            "the mount at {} cannot use .Service.Name, .Task.ID or .Task.Name: write a name, or use .Task.Slot",
            mount.target
        )),
        None => Ok(()),
    }
}

#[cfg(test)]
#[path = "sidecar_tests.rs"]
mod tests;
