//! Decides which changes of a deployment wait for which others. `gate.rs` has the design.

use std::collections::{BTreeMap, BTreeSet};

use crate::model::{
    Condition, Dependency, Deployment, DeploymentState, Milestone, PortSpec, Prerequisite, Service,
    ServiceSpec, StackChange, Task,
};
use crate::scheduler::dependencies;
use crate::state::State;
use crate::verdict::is_one_time;

/// The gates of a deployment. `after` is the state that it would lead to without any.
pub(super) fn gates(before: &State, after: &State, deployment: &Deployment) -> Vec<StackChange> {
    let specs = deployment.services.iter();
    let services: Vec<&Service> = specs
        .filter_map(|spec| after.service_named(&spec.name))
        .collect();
    let mut history = after.history(&deployment.stack).into_iter();
    let last_success = history.rfind(|one| one.state == DeploymentState::Succeeded);
    let proven = last_success
        .into_iter()
        .flat_map(|last| last.others.iter().chain(&last.services));
    let mut order = Order {
        before,
        after,
        last_success: proven.map(|spec| (spec.name.as_str(), spec)).collect(),
        needs: BTreeMap::new(),
        needed: BTreeSet::new(),
        gates: BTreeMap::new(),
    };
    // A rollback repairs something, and waits only for ports.
    if deployment.restores.is_none() {
        let named = BTreeMap::from_iter(
            services
                .iter()
                .map(|&service| (service.spec.name.as_str(), service)),
        );
        for service in &services {
            order.follow_dependencies(service, &named);
        }
        for guard in &services {
            order.follow_guard(guard, &services);
        }
    }
    for owner in before.services_of(&deployment.stack) {
        order.follow_heirs(owner, &services, deployment);
    }
    if deployment.restores.is_none() {
        let dependencies = services.iter().flat_map(|it| &it.spec.depends_on);
        let mut followed = BTreeSet::new();
        let migrations = dependencies.filter(|it| it.condition == Condition::Completed);
        for migration in migrations.filter(|migration| followed.insert(&migration.service)) {
            order.follow_migration(migration, &services);
        }
    }
    let gates = order.gates.into_values();
    gates
        .map(|(service, after)| StackChange::Gate {
            id: service.id.clone(),
            after,
        })
        .collect()
}

struct Order<'a> {
    before: &'a State,
    after: &'a State,
    /// The specifications of the last deployment that has succeeded, by name.
    last_success: BTreeMap<&'a str, &'a ServiceSpec>,
    /// Who needs whom, with or without a gate. It has no cycle.
    needs: BTreeMap<&'a str, Vec<&'a str>>,
    /// The services that any other one needs. Only they can be on a cycle.
    needed: BTreeSet<&'a str>,
    gates: BTreeMap<&'a str, (&'a Service, Vec<Prerequisite>)>,
}

impl<'a> Order<'a> {
    fn follow_dependencies(&mut self, service: &'a Service, named: &BTreeMap<&str, &'a Service>) {
        for dependency in &service.spec.depends_on {
            let Some(other) = named.get(dependency.service.as_str()) else {
                continue;
            };
            // A proxy that is put in front of a service depends on it, and must start before that service closes its port.
            let old = self.before.service(&other.id);
            if old
                .is_some_and(|old| old.spec.task == other.spec.task && self.inherits(service, old))
            {
                continue;
            }
            let waits = self.is_pending(service)
                && !self.is_proven(other, dependency)
                && !self.start_together(service, other);
            self.add(service, other, waits.then_some(Milestone::Success));
        }
    }

    /// Lets the services that get the same new image as `guard` wait for its steps and its release.
    fn follow_guard(&mut self, guard: &'a Service, all: &[&'a Service]) {
        let (has_steps, has_release) = (has_steps(guard), has_release(guard));
        if !has_steps && !has_release {
            return;
        }
        let tried = self.new_images(guard);
        for &service in all.iter().filter(|it| it.id != guard.id) {
            let milestone = match (self::has_steps(service), self::has_release(service)) {
                (false, false) if has_release => Milestone::Promotion,
                (false, _) if has_steps => Milestone::Steps,
                _ => continue,
            };
            if self.is_pending(service) && !self.new_images(service).is_disjoint(&tried) {
                self.add(service, guard, Some(milestone));
            }
        }
    }

    /// Lets the services that get the new image of a migration service wait until it has completed.
    fn follow_migration(&mut self, dependency: &Dependency, all: &[&'a Service]) {
        let migration = all.iter().find(|it| it.spec.name == dependency.service);
        let Some(&migration) = migration.filter(|it| !self.is_proven(it, dependency)) else {
            return;
        };
        for &service in all {
            if self.is_pending(service)
                && !has_steps(service)
                && !self.start_together(service, migration)
                && !self
                    .new_images(service)
                    .is_disjoint(&images(&migration.spec))
                && (service.spec.is_triggered() || !is_one_time(self.after, service))
            {
                self.add(service, migration, Some(Milestone::Success));
            }
        }
    }

    /// Keeps a service as it is until the others that get its ports are ready.
    fn follow_heirs(&mut self, owner: &'a Service, all: &[&'a Service], deployment: &Deployment) {
        let next = self.after.service_named(&owner.spec.name);
        if !deployment.has_changed(&owner.spec.name) || next.is_some_and(|it| it.id != owner.id) {
            return;
        }
        // Data that moves to another service must not get two writers.
        let writes = |service: &Service, source: &str| {
            service
                .spec
                .task
                .written_data()
                .any(|it| it.source == source)
        };
        let data_moves = owner.spec.task.written_data().any(|data| {
            let gets = |it: &&Service| {
                let old = self.before.service(&it.id);
                writes(it, &data.source) && !old.is_some_and(|old| writes(old, &data.source))
            };
            !next.is_some_and(|it| writes(it, &data.source)) && all.iter().any(gets)
        });
        let is_pruned =
            deployment.restores.is_none() && deployment.spec_of(&owner.spec.name).is_none();
        for heir in all.iter().filter(|it| it.id != owner.id && !data_moves) {
            // The requests for `/api` fall to the service with `/`, and perhaps only its new version knows them.
            let absorbs =
                is_pruned && self.is_pending(heir) && self.gets_port(heir, owner, PortSpec::covers);
            if absorbs || self.inherits(heir, owner) {
                self.add(owner, heir, Some(Milestone::Takeover));
            }
        }
    }

    /// Whether a service gets a port that works for `owner` now.
    fn inherits(&self, heir: &Service, owner: &Service) -> bool {
        self.gets_port(heir, owner, |new, old| new.conflict(old).is_some())
    }

    fn gets_port(
        &self,
        heir: &Service,
        owner: &Service,
        takes: fn(&PortSpec, &PortSpec) -> bool,
    ) -> bool {
        let mut ports = owner.settled_ports();
        ports.any(|old| heir.spec.ports.iter().any(|new| takes(new, old)))
            && self.before.tasks_of(&owner.id).any(Task::is_healthy)
    }

    /// Notes that a service needs another one, unless that one needs it.
    fn add(&mut self, service: &'a Service, other: &'a Service, milestone: Option<Milestone>) {
        let (name, needed) = (service.spec.name.as_str(), other.spec.name.as_str());
        let (mut left, mut seen) = (vec![needed], BTreeSet::new());
        while let Some(next) = left.pop() {
            if next == name {
                return;
            }
            if self.needed.contains(name) && seen.insert(next) {
                left.extend(self.needs.get(next).into_iter().flatten());
            }
        }
        self.needed.insert(needed);
        self.needs.entry(name).or_default().push(needed);
        if let Some(milestone) = milestone {
            let (_, after) = self.gates.entry(name).or_insert((service, Vec::new()));
            // The success of a service includes its other milestones.
            if !after
                .iter()
                .any(|it| it.service == needed && it.milestone == Milestone::Success)
            {
                let service = needed.to_owned();
                after.push(Prerequisite { service, milestone });
            }
        }
    }

    /// Whether no task has had the version that the service is to get.
    fn is_pending(&self, service: &Service) -> bool {
        service.waiting || service.spec_version == self.after.version()
    }

    /// Whether a dependency is what it was at the last success, and is ready.
    fn is_proven(&self, service: &Service, dependency: &Dependency) -> bool {
        let proven = self.last_success.get(service.spec.name.as_str());
        !self.is_pending(service)
            && proven.is_some_and(|spec| service.has_tasks_of(spec))
            && dependencies::check(self.after, dependency).is_ok()
    }

    /// Whether both start for the first time. As in Compose, only the condition counts then: with `service_started`, the
    /// dependency may need the other service to become healthy.
    fn start_together(&self, service: &Service, other: &Service) -> bool {
        let is_first = |service: &Service| {
            let old = self.before.service(&service.id);
            service.update_status.is_none()
                && old.is_none_or(|old| old.spec_version == service.spec_version)
                && !self.last_success.contains_key(service.spec.name.as_str())
        };
        is_first(service) && is_first(other) && !service.spec.is_triggered()
    }

    /// The images that a service did not have when it last worked.
    fn new_images(&self, service: &'a Service) -> BTreeSet<&'a str> {
        let old = self
            .before
            .service(&service.id)
            .filter(|old| !old.waiting && old.spec.mode.is_job());
        let old = service
            .previous_spec
            .as_deref()
            .or(old.map(|old| &old.spec));
        &images(&service.spec) - &old.map(images).unwrap_or_default()
    }
}

fn has_steps(service: &Service) -> bool {
    service.waiting && !service.spec.pre_start.is_empty()
}

fn has_release(service: &Service) -> bool {
    service.is_updating() && service.spec.release.percent().is_some()
}

/// Digests where they are known: one build may have a name for each service.
fn images(spec: &ServiceSpec) -> BTreeSet<&str> {
    let all = spec.task.containers.iter().map(|one| one.image.as_str());
    all.map(|image| image.rsplit_once('@').map_or(image, |(_, digest)| digest))
        .collect()
}
