//! Decides whether two specifications make equal tasks, and therefore whether a change replaces tasks.

use std::borrow::Cow;

use crate::model::{
    ContainerSpec, PortMode, PortSpec, Service, ServiceSpec, Task, TaskSpec, TaskState,
};

impl Service {
    /// Whether a task must be replaced because it differs from what the service asks for. A task of an older
    /// version stays if it is equal to the new one. Tasks of a job never stay, because each version of a job is a
    /// separate run.
    ///
    /// As in Docker Swarm, new registry credentials do not replace a task that already has its image: ECR
    /// credentials change twice a day. Neither does a change of the image's platforms.
    #[must_use]
    pub fn is_outdated(&self, task: &Task) -> bool {
        if task.spec_version == self.spec_version {
            return false;
        }
        if self.spec.mode.is_job() {
            return true;
        }
        let has_image = (TaskState::Ready..=TaskState::Running).contains(&task.status.state);
        let spec = match has_image {
            true => task.spec.with_sources_of(&self.spec.task),
            false => Cow::Borrowed(&*task.spec),
        };
        !self.spec.makes(&spec, &task.ports)
    }

    /// Whether an ended task has no meaning for the current specification: it belongs to another version, or it
    /// failed before a paused update was continued. A task that completed still counts if it is equal to the new
    /// version.
    #[must_use]
    pub fn is_past(&self, ended: &Task) -> bool {
        ended.spec_version != self.spec_version
            && (ended.status.state != TaskState::Complete || self.is_outdated(ended))
    }

    /// Whether its specification must not spread to more slots: the update is paused, or waits for other services.
    pub(crate) fn is_held(&self) -> bool {
        let status = self.update_status.as_ref();
        self.waiting || status.is_some_and(|status| status.is_paused())
    }
}

impl ServiceSpec {
    /// Whether this specification makes tasks that are equal to a task with the given specification and ports.
    #[must_use]
    pub fn makes(&self, task: &TaskSpec, ports: &[PortSpec]) -> bool {
        let mut pairs = self.ports.iter().zip(ports);
        // Usually both share one specification, and the pointer comparison avoids comparing its content.
        (std::ptr::eq(&raw const *self.task, task) || self.task.is_same_to_tasks(task, ports))
            && self.ports.len() == ports.len()
            && pairs.all(|(one, other)| one.is_same_to_tasks(other))
    }

    /// Takes the versions of certificates and passwords from a later specification: the earlier ones may have expired
    /// or leaked.
    pub(crate) fn renew_port_secrets(&mut self, later: &Self) {
        for (name, id) in self.port_secrets_mut() {
            if let Some((_, newer)) = later.password_secrets().find(|(other, _)| *other == name) {
                *id = newer.cloned();
            }
        }
        for tls in self.ports.iter_mut().flat_map(|port| &mut port.options.tls) {
            let mut all = later.tls();
            if let Some(later) =
                all.find(|later| later.names == tls.names && later.secret == tls.secret)
            {
                tls.secret_id.clone_from(&later.secret_id);
            }
        }
    }
}

impl TaskSpec {
    /// Whether a task with this specification can stay if the service asks for the other one. `ports` are the published
    /// ports, which must be equal as well.
    ///
    /// Only values in effect count: giving a setting its default value replaces no task. Networks are an exception. A
    /// service that names the default network needs it, but a service that names none also runs on nodes without a
    /// container network. Aliases may differ, because they belong to the routing table and not to the container.
    ///
    /// Every task of an update is compared in every pass. The fields are therefore compared in place, and those that
    /// most updates change come first.
    fn is_same_to_tasks(&self, other: &Self, ports: &[PortSpec]) -> bool {
        let Self {
            containers,
            resources,
            restart,
            placement,
            force_update,
            // They follow a change, and never are one.
            defaults: _,
            log_driver,
            networks,
        } = self;
        let mut pairs = containers.iter().zip(&other.containers);
        let networks = networks.iter().map(|one| &one.network);
        *force_update == other.force_update
            && containers.len() == other.containers.len()
            && pairs.all(|(one, other)| one.is_same_to_tasks(other, ports))
            && (resources, log_driver) == (&other.resources, &other.log_driver)
            && networks.eq(other.networks.iter().map(|one| &one.network))
            && restart.in_effect() == other.restart.in_effect()
            && placement.in_effect() == other.placement.in_effect()
    }

    /// Returns this specification with the image sources of another one: registry credentials and platforms.
    /// Neither changes which image a reference names.
    #[must_use]
    pub(crate) fn with_sources_of(&self, other: &Self) -> Cow<'_, Self> {
        let same = |(one, other): (&ContainerSpec, &ContainerSpec)| {
            one.registry_auth == other.registry_auth && one.platforms == other.platforms
        };
        if self.containers.iter().zip(&other.containers).all(same) {
            return Cow::Borrowed(self);
        }
        let mut spec = self.clone();
        for (container, other) in spec.containers.iter_mut().zip(&other.containers) {
            container.registry_auth.clone_from(&other.registry_auth);
            container.platforms.clone_from(&other.platforms);
        }
        Cow::Owned(spec)
    }

    /// Copies the registry credentials of a later specification, if it has some: the earlier ones may have
    /// expired.
    pub(crate) fn renew_credentials(&mut self, later: &Self) {
        for container in &mut self.containers {
            if let Some(later) = later.counterpart(container)
                && later.registry_auth.is_some()
                && container.shares_registry(later)
            {
                container.registry_auth.clone_from(&later.registry_auth);
            }
        }
    }
}

impl ContainerSpec {
    fn is_same_to_tasks(&self, other: &Self, ports: &[PortSpec]) -> bool {
        let check = |spec: &Self| spec.check.as_ref().map(|check| check.in_effect(ports));
        let Self {
            image,
            entrypoint,
            args,
            env,
            labels,
            mounts,
            secrets,
            configs,
            local,
            health,
            check: _,
            sidecar,
            settings,
            engine,
            platforms,
            registry_auth,
            stored_image,
        } = self;
        (image, entrypoint, args, env) == (&other.image, &other.entrypoint, &other.args, &other.env)
            && (labels, mounts, health) == (&other.labels, &other.mounts, &other.health)
            && (secrets, configs, local) == (&other.secrets, &other.configs, &other.local)
            && *stored_image == other.stored_image
            && *sidecar == other.sidecar
            && (platforms, registry_auth) == (&other.platforms, &other.registry_auth)
            && settings.in_effect() == other.settings.in_effect()
            && (*engine == other.engine || engine.in_effect() == other.engine.in_effect())
            && check(self) == check(other)
    }
}

impl PortSpec {
    /// Whether a task with this port can stay if the service asks for the other one. Settings that
    /// concern the balancer alone may differ.
    #[must_use]
    pub fn is_same_to_tasks(&self, other: &Self) -> bool {
        let Self {
            target,
            published,
            protocol,
            mode,
            proxy_protocol,
            options: _,
            address,
        } = self;
        let is_balanced = *mode == PortMode::Ingress;
        (is_balanced || *address == other.address)
            && (target, published, protocol, mode, proxy_protocol)
                == (
                    &other.target,
                    &other.published,
                    &other.protocol,
                    &other.mode,
                    &other.proxy_protocol,
                )
    }
}

impl Service {
    /// Whether it has the tasks of a specification. Neither `service update --force` nor a volume that the cluster has
    /// given to a database counts as a change.
    pub(crate) fn has_tasks_of(&self, spec: &ServiceSpec) -> bool {
        let mut task = spec
            .task
            .with_slot_mounts_of(&self.spec.name, &self.spec.task);
        if task.force_update != self.spec.task.force_update {
            task.to_mut().force_update = self.spec.task.force_update;
        }
        self.spec.makes(&task, &spec.ports)
    }
}
