//! Commands that run once with the settings of a service. `core/src/tasks/one_off/mod.rs` has the design.

use serde::Serialize;

use super::container::{ContainerSpec, TaskSpec};
use super::id::ServiceId;
use super::invalid::{InvalidSpec, invalid};
use super::service::ServiceSpec;
use super::time::Version;
use super::volume::is_local;

/// Steps run one after the other, and each needs a container. More of them belong in a script.
const MAX_STEPS: usize = 32;

/// Marks a job that runs one command for another service.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct OneOff {
    /// The service whose settings it has.
    #[serde(rename = "ServiceID")]
    pub parent: ServiceId,
    /// [`Service::spec_version`](super::Service::spec_version) of that service when the job was created.
    pub version: Version,
    /// The number of the `pre_start` step, from 1; `None` for `swarmlet run` and for a loader.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub step: Option<u32>,
}

impl OneOff {
    /// A label of the job's container, with one of the values below.
    pub const LABEL: &str = "swarmlet.one-off";

    /// The container belongs to `swarmlet run`.
    pub const RUN: &str = "run";

    /// The same without a command: the container runs the program of its service.
    pub const SOLE_RUN: &str = "sole-run";

    /// The container belongs to a `pre_start` step.
    pub const STEP: &str = "pre-start";
    /// The container [loads a dump](crate::operations::loader).
    pub const LOAD: &str = "load";
}

/// How a one-off container differs from the container of its service. Empty fields change nothing.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct OneOffCommand {
    /// Another image.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub image: Option<String>,
    /// As [`ContainerSpec::entrypoint`]. It also removes the arguments of the service.
    #[serde(rename = "Command", skip_serializing_if = "Vec::is_empty")]
    pub entrypoint: Vec<String>,
    /// As [`ContainerSpec::args`].
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub args: Vec<String>,
    /// Further variables, which win over those of the service.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub env: Vec<String>,
    /// `user[:group]`; an empty text for the user of the image.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
    /// The working directory.
    #[serde(rename = "Dir", skip_serializing_if = "Option::is_none")]
    pub workdir: Option<String>,
    /// Whether the container has all capabilities and devices.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub privileged: Option<bool>,
}

impl OneOffCommand {
    /// Whether it says what to run. Otherwise the container starts the default program.
    #[must_use]
    pub fn names_program(&self) -> bool {
        !self.args.is_empty() || self.entrypoint.iter().any(|word| !word.is_empty())
    }

    /// Changes a copy of the service's container.
    pub fn apply_to(&self, container: &mut ContainerSpec) {
        if let Some(image) = self.image.clone().filter(|it| *it != container.image) {
            let other = ContainerSpec {
                image,
                ..ContainerSpec::default()
            };
            // The owner of another registry must not receive the credentials.
            if !container.shares_registry(&other) {
                container.registry_auth = None;
            }
            container.image = other.image;
            container.platforms.clear();
            container.stored_image = None;
        }
        if !self.entrypoint.is_empty() {
            container.entrypoint.clone_from(&self.entrypoint);
        }
        if !self.entrypoint.is_empty() || !self.args.is_empty() {
            container.args.clone_from(&self.args);
        }
        container.env.extend_from_slice(&self.env);
        let settings = &mut container.settings;
        settings.user = self
            .user
            .clone()
            .or(settings.user.take())
            .filter(|user| !user.is_empty());
        settings.workdir = self.workdir.clone().or(settings.workdir.take());
        let engine = &mut container.engine.settings;
        engine.privileged = self.privileged.or(engine.privileged);
    }
}

impl TaskSpec {
    /// Whether its container may run only while the client of `swarmlet run` is attached to it.
    #[must_use]
    pub fn needs_client(&self) -> bool {
        matches!(self.one_off_kind(), Some(OneOff::RUN | OneOff::SOLE_RUN))
    }

    /// Whether it belongs to a `swarmlet run` without a command, which must be the only writer of its data.
    pub(crate) fn is_sole_writer(&self) -> bool {
        self.one_off_kind() == Some(OneOff::SOLE_RUN)
    }

    /// Whether it [loads a dump](crate::operations::loader).
    #[must_use]
    pub fn is_loader(&self) -> bool {
        self.one_off_kind() == Some(OneOff::LOAD)
    }

    fn one_off_kind(&self) -> Option<&str> {
        let label = self.container()?.labels.get(OneOff::LABEL);
        label.map(String::as_str)
    }
}

impl ServiceSpec {
    /// Whether its tasks have a named volume that is a different one on each node.
    #[must_use]
    pub fn has_volume_per_node(&self) -> bool {
        let mut mounts = self.task.containers.iter().flat_map(|one| &one.mounts);
        self.mode.is_global() && mounts.any(is_local)
    }

    /// Whether this is the job of a `pre_start` step of that service.
    pub(crate) fn is_step_of(&self, service: &ServiceId) -> bool {
        let one_off = self.one_off.as_ref();
        one_off.is_some_and(|it| it.parent == *service && it.step.is_some())
    }

    /// Whether tasks of a new version must wait for other services or for `pre_start` steps.
    #[must_use]
    pub fn has_prerequisites(&self) -> bool {
        (!self.depends_on.is_empty() && !self.is_triggered()) || !self.pre_start.is_empty()
    }

    pub(super) fn validate_one_offs(&self) -> Result<(), InvalidSpec> {
        let mut containers = self.task.containers.iter();
        if self.one_off.is_none() && containers.any(|it| it.labels.contains_key(OneOff::LABEL)) {
            let label = OneOff::LABEL;
            return invalid(format!("container label {label} is reserved: remove it"));
        }
        if self.pre_start.len() > MAX_STEPS {
            let count = self.pre_start.len();
            return invalid(format!(
                "pre_start has {count} steps: at most {MAX_STEPS} are allowed"
            ));
        }
        if !self.pre_start.is_empty() && self.is_triggered() {
            return invalid(
                "a job with triggers cannot have pre_start: run the steps in its command"
                    .to_owned(),
            );
        }
        if !self.pre_start.is_empty() && self.has_volume_per_node() {
            return invalid(
                "pre_start runs on one node, but a global service has separate volumes on each \
                 node: run the steps in the container's entrypoint"
                    .to_owned(),
            );
        }
        for (step, number) in self.pre_start.iter().zip(1_u32..) {
            self.validate_step(step).map_err(|InvalidSpec(reason)| {
                InvalidSpec(format!("pre_start step {number}: {reason}"))
            })?;
        }
        Ok(())
    }

    fn validate_step(&self, step: &OneOffCommand) -> Result<(), InvalidSpec> {
        // The service's own program would never end.
        if !step.names_program() && step.image.is_none() {
            return invalid("it has no command: add command or image".to_owned());
        }
        let mut task = (*self.task).clone();
        if let Some(container) = task.containers.first_mut() {
            step.apply_to(container);
        }
        task.validate()
    }
}
