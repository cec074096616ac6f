//! Gives a service the defaults of this release with its next change, and not before.
//!
//! A default is what a container gets where its specification is silent: a start period, a resolver, limits for its
//! logs, no way to the instance metadata. [`TaskSpec::defaults`] says which release's defaults apply. It is part of the specification, so a task that
//! restarts or moves keeps it, and a rollback restores it. Code that applies a newer default asks
//! [`TaskSpec::has_compose_defaults`], and never writes the default into the specification.
//!
//! 1. The leader calls [`choose`] for each specification that a client sends. The client's value has no effect.
//! 2. `apply` keeps the earlier value if the tasks stay (`rules/defaults.rs`). Only `apply` knows the versions of the
//!    secrets and configs that a deployment brings.
//! 3. The value is never a reason to replace a task.
//!
//! If the Compose loader writes something new for an unchanged file, `rules::defaults::keep` must take it out again for
//! tasks with earlier defaults, before it compares.
//!
//! | event | defaults |
//! |---|---|
//! | an upgrade; the unchanged file; scaling; new labels or registry credentials | stay |
//! | a change that replaces tasks, including `service update --force` | those of this release |
//! | `service rollback`, `stack rollback` | those of the restored specification |
//! | an update fails, and the earlier file is deployed again | those of the tasks that still serve |
//! | a manager still runs version 0.1.0 | those of 0.1.0, until the first change after its upgrade |
//! | a worker still runs version 0.1.0 | it ignores the value, and starts containers as before |

use crate::model::{ContainerSpec, OneOffCommand, Service, ServiceSpec, TaskSpec};
use crate::rules::{self, defaults::keep};
use crate::state::State;

/// Lets steps with their own image run as the user of that image, as in Compose. A service keeps the steps that version 0.2
/// has run as the service's user, because the owners of its files depend on that.
pub fn choose_step_users(state: &State, before: Option<&ServiceSpec>, spec: &mut ServiceSpec) {
    let inherits = |step: &OneOffCommand| step.image.is_some() && step.user.is_none();
    // A leader of that version would take the unchanged file for a change of the steps.
    if !rules::is_in_force(state, rules::GATES)
        || before.is_some_and(|before| before.pre_start.iter().any(inherits))
    {
        return;
    }
    for step in spec.pre_start.iter_mut().filter(|step| inherits(step)) {
        step.user = Some(String::new());
    }
}

/// A new specification as `apply` will compare it with the tasks of its service. `new_files` are the secrets and configs
/// that change with it.
pub(crate) fn as_applied(
    state: &State,
    service: &Service,
    spec: &ServiceSpec,
    new_files: &[String],
) -> ServiceSpec {
    // A file without a version differs from that of every task, and only `apply` adds the versions.
    let mut spec = spec.clone();
    for (kind, file) in spec
        .task
        .containers
        .iter_mut()
        .flat_map(ContainerSpec::files_mut)
    {
        if file.id.is_none() && !new_files.contains(&file.name) {
            file.id = state
                .file_named(kind, &file.name)
                .map(|current| current.id.clone());
        }
    }
    rules::slot_mounts::keep(state, &service.spec, &mut spec);
    keep(&mut spec, &service.spec.task, &service.spec.ports);
    spec
}

/// Sets the defaults of a specification that a client asks for. `service` is the service that it changes.
pub fn choose(state: &State, service: Option<&Service>, spec: &mut ServiceSpec) {
    crate::slot_data::add_known_mounts(state, service, spec);
    if let Some(service) = service {
        let tasks = state.tasks_of(&service.id);
        let mut serving = tasks.filter(|task| task.is_member() && task.is_healthy());
        if keep(spec, &service.spec.task, &service.spec.ports)
            || serving.any(|task| keep(spec, &task.spec, &task.ports))
        {
            return;
        }
    }
    // A manager of an earlier version would drop the value from its state.
    spec.task.defaults = [TaskSpec::CLOSED_METADATA, TaskSpec::COMPOSE_DEFAULTS]
        .into_iter()
        .find(|schema| rules::is_in_force(state, *schema))
        .unwrap_or(0);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::Command;
    use crate::model::{RegistryAuth, ServiceMode};
    use crate::testing::{World, service_id, spec};

    /// A cluster with a running service of an earlier release.
    fn upgraded() -> World {
        let mut world = World::new(1);
        world.create(1, spec("web", 2));
        world.settle();
        world.run_all();
        world
    }

    fn stored(world: &World) -> Service {
        world.state.service(&service_id(1)).unwrap().clone()
    }

    /// Changes the service as the leader does, and returns whether it has the new defaults.
    fn change(world: &mut World, edit: fn(&mut ServiceSpec)) -> bool {
        let mut asked = spec("web", 2);
        edit(&mut asked);
        choose(&world.state, Some(&stored(world)), &mut asked);
        world.update(1, |spec| *spec = asked.clone());
        stored(world).spec.task.has_compose_defaults()
    }

    #[test]
    fn only_a_new_service_runs_a_step_as_the_user_of_its_image() {
        let mut file = spec("web", 1);
        file.task.containers[0].settings.user = Some("app".to_owned());
        file.pre_start = [Some("busybox".to_owned()), None]
            .map(|image| OneOffCommand {
                image,
                ..OneOffCommand::default()
            })
            .into();
        let deployed = |before| {
            let mut spec = file.clone();
            choose_step_users(&World::new(1).state, before, &mut spec);
            spec
        };
        let new = deployed(None);
        assert_eq!(
            (&deployed(Some(&file)), &deployed(Some(&new))),
            (&file, &new)
        );
        let users = new.pre_start.iter().map(|step| {
            let mut container = new.task.containers[0].clone();
            step.apply_to(&mut container);
            container.settings.user
        });
        assert_eq!(Vec::from_iter(users), [None, Some("app".to_owned())]);
    }

    #[test]
    fn only_a_change_that_replaces_tasks_brings_new_defaults() {
        let check = |edit: fn(&mut ServiceSpec)| change(&mut upgraded(), edit);
        assert!(!check(|_| {}));
        assert!(!check(
            |it| it.mode = ServiceMode::Replicated { replicas: 5 }
        ));
        assert!(!check(|it| it.task.defaults = TaskSpec::COMPOSE_DEFAULTS));
        assert!(!check(|it| {
            it.task.containers[0].registry_auth = Some(RegistryAuth("new".to_owned()));
        }));
        assert!(check(|it| it.task.force_update = 1));
        assert!(check(|it| it.task.containers[0].env.push("A=1".to_owned())));
    }

    #[test]
    fn a_variable_without_a_value_comes_with_the_next_change() {
        let mut world = upgraded();
        let before = stored(&world);
        assert!(!change(&mut world, |it| {
            it.task.containers[0].env.push("A".to_owned());
        }));
        assert_eq!(stored(&world).spec, before.spec);
        assert!(change(&mut world, |it| it.task.force_update = 1));
        assert!(change(&mut world, |it| {
            it.task.force_update = 1;
            it.task.containers[0].env.push("A".to_owned());
        }));
        assert_eq!(stored(&world).spec.task.containers[0].env, ["A"]);
    }

    #[test]
    fn a_new_service_has_them() {
        let mut asked = spec("web", 1);
        choose(&World::new(1).state, None, &mut asked);
        assert!(asked.task.has_compose_defaults());
    }

    #[test]
    fn apply_keeps_the_defaults_of_tasks_that_stay() {
        let mut world = upgraded();
        let before = stored(&world);
        world.update(1, |it| it.task.defaults = TaskSpec::COMPOSE_DEFAULTS);
        assert_eq!(stored(&world), before);
    }

    #[test]
    fn the_way_back_restores_the_earlier_defaults() {
        let mut world = upgraded();
        assert!(change(&mut world, |it| it.task.force_update = 1));
        assert!(!change(&mut world, |_| {}));

        let mut world = upgraded();
        assert!(change(&mut world, |it| it.task.force_update = 1));
        world.ok(Command::RollbackService {
            id: service_id(1),
            expected: stored(&world).version,
            message: String::new(),
        });
        assert!(!stored(&world).spec.task.has_compose_defaults());
    }
}
