//! The number of hosts follows the tasks.

use std::time::Duration;

use swarmlet_core::command::Command;
use swarmlet_core::fixtures;
use swarmlet_core::hosts::Order;
use swarmlet_core::model::UpdateState;
use swarmlet_test_support::seed::seed;

use crate::options;
use crate::simulation::Simulation;

const MINUTE: Duration = Duration::from_secs(60);

fn cluster(seed: u64, further: u32) -> Simulation {
    let mut simulation = Simulation::new(seed, fixtures::node("n1", 1, 4, 8 << 30));
    simulation.tick = Duration::from_secs(1);
    simulation.scale_hosts(further);
    simulation
}

fn create(simulation: &mut Simulation, name: &str, words: &str) {
    let spec = Box::new(options::service(
        simulation,
        name,
        &Vec::from_iter(words.split(' ')),
    ));
    let id = simulation.service_id();
    simulation
        .user(Command::CreateService { id, spec })
        .unwrap();
}

fn orders(simulation: &mut Simulation, time: Duration) -> Vec<Order> {
    simulation.run(time);
    std::mem::take(&mut simulation.group.as_mut().unwrap().orders)
}

fn check_steady(seed: u64) {
    let (mut simulation, names) = (cluster(seed, 20), ["a", "b", "c"]);
    for name in names {
        let [cpus, most] = [3, 3].map(|end| simulation.random.below(end));
        create(
            &mut simulation,
            name,
            &format!("replicas=0 cpus={} max-per-node={most}", cpus + 1),
        );
    }
    for most in [6, 4, 1] {
        for name in names {
            let replicas = u32::try_from(simulation.random.below(most)).unwrap();
            simulation
                .update(name, |it| {
                    it.mode = swarmlet_core::model::ServiceMode::Replicated { replicas }
                })
                .unwrap();
        }
        let pause = Duration::from_secs(simulation.random.below(90));
        simulation.run(pause);
        simulation.change_leader();
        let all = orders(&mut simulation, 12 * MINUTE);
        assert!(
            all.is_sorted_by_key(|it| matches!(it, Order::Terminate(_))),
            "seed {seed} grows after shrinking: {all:?}"
        );
        assert_eq!(orders(&mut simulation, 3 * MINUTE), [], "seed {seed}");
        simulation.converge(Duration::ZERO).unwrap();
    }
    assert_eq!(simulation.state.nodes().count(), 1, "seed {seed}");
}

#[test]
fn a_steady_load_reaches_a_steady_number_of_hosts() {
    (0..3).for_each(|run| check_steady(seed() + run));
}

#[test]
fn slow_many_steady_loads_do() {
    (3..100).for_each(|run| check_steady(seed() + run));
}

#[test]
fn an_update_waits_for_the_hosts_that_it_needs_and_gives_them_back() {
    for (how, further, first, end) in [
        (
            "blue-green bake=5s",
            5,
            Some(Order::Grow(4)),
            UpdateState::Completed,
        ),
        (
            "order=start-first",
            5,
            Some(Order::Grow(3)),
            UpdateState::Completed,
        ),
        ("order=stop-first", 5, None, UpdateState::Completed),
        (
            "blue-green bake=5s",
            2,
            Some(Order::Grow(3)),
            UpdateState::RollbackCompleted,
        ),
    ] {
        let mut simulation = cluster(1, further);
        create(
            &mut simulation,
            "web",
            &format!("replicas=2 cpus=3 port=80:80 deadline=10s {how}"),
        );
        assert_eq!(orders(&mut simulation, 2 * MINUTE), [Order::Grow(2)]);
        simulation
            .update("web", |it| it.task.force_update += 1)
            .unwrap();
        assert_eq!(
            orders(&mut simulation, 6 * MINUTE).first(),
            first.as_ref(),
            "{how}"
        );
        assert_eq!(
            simulation
                .service("web")
                .update_status
                .as_ref()
                .unwrap()
                .state,
            end,
            "{how}"
        );
        assert_eq!(simulation.state.nodes().count(), 2, "{how}");
    }
}
