//! Orders the removal of several services: dependants stop first.
//!
//! Services that depend on each other stop at the same time. A task on a lost node is given up when its node is down.
//! Only a single writer is awaited beyond that, while its host answers (`scheduler/writers.rs`).

use crate::model::{Service, Task};
use crate::state::State;

/// Whether a service that is being removed must keep its tasks and its names: another one that is being removed depends
/// on it, directly or not, and still has live tasks.
pub(crate) fn is_needed(state: &State, service: &Service) -> bool {
    let removed: Vec<&Service> = state.services().filter(|one| one.removing).collect();
    let dependants = reach(&removed, service, |known, other| depends(other, known));
    let dependencies = reach(&removed, service, depends);
    dependants.iter().any(|dependant| {
        state.tasks_of(&dependant.id).any(Task::is_live)
            && dependencies.iter().all(|other| other.id != dependant.id)
    })
}

/// Whether containers find a service by its aliases. A new service of the same name takes them over.
pub(crate) fn has_aliases(state: &State, service: &Service) -> bool {
    !service.removing
        || (state.service_named(&service.spec.name).is_none() && is_needed(state, service))
}

fn depends(service: &Service, other: &Service) -> bool {
    let mut dependencies = service.spec.depends_on.iter();
    dependencies.any(|dependency| dependency.service == other.spec.name)
}

/// The services to which steps lead from `start`, including `start` itself.
fn reach<'a>(
    services: &[&'a Service],
    start: &'a Service,
    leads: impl Fn(&Service, &Service) -> bool,
) -> Vec<&'a Service> {
    let mut rest = services.to_vec();
    let mut found = vec![start];
    let mut next = 0;
    while let Some(&known) = found.get(next) {
        found.extend(rest.extract_if(.., |other| leads(known, other)));
        next += 1;
    }
    found
}

#[cfg(test)]
mod tests {
    use crate::command::Command;
    use crate::endpoints::{self, NetworkTaskState};
    use crate::model::{
        Attachment, Condition, Dependency, Network, NetworkId, NetworkSpec, TaskState,
    };
    use crate::testing::{World, node, node_id, service_id, spec};

    #[test]
    fn a_needed_service_stays_in_its_network() {
        let mut world = World::new(1);
        let mut description = node(1).description;
        description.relay_port = 2374;
        world.ok(Command::DescribeNode {
            id: node_id(1),
            description: Box::new(description),
        });
        let name = Network::DEFAULT.to_owned();
        world.ok(Command::CreateNetwork {
            id: NetworkId::from_random(1),
            spec: NetworkSpec {
                name: name.clone(),
                ..NetworkSpec::default()
            },
        });
        let (mut db, mut app) = (spec("shop_db", 1), spec("shop_app", 1));
        db.task.networks = vec![Attachment {
            network: name,
            aliases: vec!["db".to_owned()],
        }];
        app.depends_on = vec![Dependency {
            service: db.name.clone(),
            condition: Condition::Healthy,
        }];
        world.create(1, db);
        world.create(2, app);
        for _ in 0..2 {
            world.settle();
            world.run_all();
        }
        let entry = |world: &World| {
            let services = endpoints::derive(&world.state).networks.remove(0).services;
            let mut services = services.into_iter();
            services.find(|one| one.id == service_id(1)).unwrap()
        };
        let before = entry(&world);
        assert_eq!(before.tasks[0].state, NetworkTaskState::Ready);
        for id in [service_id(2), service_id(1)] {
            world.ok(Command::RemoveService { id });
        }
        world.settle();
        assert_eq!(entry(&world), before);
        let app = world.state.tasks_of(&service_id(2)).next().unwrap().clone();
        world.report(&app.id, TaskState::Shutdown);
        world.settle();
        let after = entry(&world);
        assert_eq!(after.tasks[0].state, NetworkTaskState::Draining);
        assert!(after.aliases.is_empty());
    }
}
