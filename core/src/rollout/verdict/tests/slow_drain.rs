//! The advice that a slow drain gets.

use super::*;
use crate::model::PortRoute;

#[test]
fn a_long_drain_on_a_plain_port_names_the_route_as_its_cure() {
    let routed = |published| {
        let mut port = ingress(published, 80);
        port.options.route = Some(PortRoute::default());
        port
    };
    let cases = [
        (vec![routed(8102)], None),
        (vec![routed(8102), ingress(8103, 80)], Some("8103")),
        (
            vec![ingress(8102, 80), ingress(8103, 80)],
            Some("8102 or 8103"),
        ),
    ];
    for (ports, named) in cases {
        let plain = ports.iter().map(|port| ingress(port.published, 80));
        let mut waiting = Waiting::converged(1, |spec| spec.ports = plain.collect());
        waiting.world.update(1, |spec| spec.task.force_update += 1);
        waiting.again(Aim::Update);
        for state in [TaskState::Ready, TaskState::Running] {
            if waiting
                .world
                .state
                .tasks()
                .all(|task| task.draining.is_none())
            {
                waiting.tell(1, state, |_| {});
            }
        }
        assert_eq!(waiting.report().progress.advice, None);
        waiting.world.update(1, |spec| spec.ports = ports);
        waiting.again(Aim::Update);
        waiting.world.pass(Duration::from_secs(3));
        let is_draining = |task: &Task| task.draining.is_some() && task.is_live();
        assert!(waiting.world.state.tasks().any(is_draining));
        let advice = named.map(|ports| {
            format!(
                "a drain also waits for idle connections that were opened without a route\n\
                 if port {ports} serves HTTP, publish it with path=/ (in Compose: x-path: /)\n\
                 `service update --publish-add` does that; it speeds up later updates"
            )
        });
        assert_eq!(waiting.report().progress.advice, advice);
    }
}
