//! Ports that work only on the kernel path, because a host's firewall keeps their clients from the proxy.

use crate::model::{Forward, Impairment, InvalidSpec, LbPolicy, Node, ProblemKind, ServiceSpec};
use crate::state::State;

/// The reason of a node's [`Impairment::FALL_BACK`]. Its only numbers are the ports.
#[must_use]
pub fn reason(ports: &[u16]) -> String {
    let ports: Vec<_> = ports.iter().map(u16::to_string).collect();
    format!("its firewall blocks TCP port {}", ports.join(", "))
}

/// The warning for each change of a service with such a port.
#[must_use]
pub fn warning(state: &State, spec: &ServiceSpec) -> Option<String> {
    let (port, hosts) = blocked(state, spec)?;
    Some(format!(
        "the firewall of {hosts} blocks TCP port {port}, so connections fail whenever the proxy serves the port \
         instead of the kernel path: open the port in that firewall to all addresses"
    ))
}

/// Refuses a change that gives such a port to the proxy as a side effect. With `forward=proxy`, the user may want the
/// firewall to apply.
pub(crate) fn admit(
    state: &State,
    before: Option<&ServiceSpec>,
    spec: &ServiceSpec,
) -> Result<(), InvalidSpec> {
    let needs_proxy = |spec: &ServiceSpec| {
        spec.lb.policy.unwrap_or_default() != LbPolicy::RoundRobin
            || spec.lb.prefer_local == Some(true)
    };
    let has_kernel = spec
        .ports
        .iter()
        .any(|it| it.options.forward == Forward::Kernel);
    let cause = match before.filter(|it| has_kernel && !needs_proxy(it)) {
        Some(_) if needs_proxy(spec) => "--lb-prefer-local or this --lb-policy",
        Some(before) if spec.release.percent().is_some() && before.task != spec.task => {
            "a canary or blue-green update"
        }
        _ => return Ok(()),
    };
    blocked(state, spec).map_or(Ok(()), |(port, hosts)| {
        Err(InvalidSpec(format!(
            "{cause} needs the proxy, but the firewall of {hosts} blocks TCP port {port}, which only the kernel path \
             bypasses: open the port in that firewall to all addresses, and repeat the command after 15 s"
        )))
    })
}

/// The first such port that the service keeps, and the nodes.
fn blocked(state: &State, spec: &ServiceSpec) -> Option<(u16, String)> {
    let running = state.service_named(&spec.name)?;
    let ports = running.spec.ports.iter().map(|it| it.published);
    let mut kept = ports.filter(|port| {
        spec.ports
            .iter()
            .any(|it| [0, *port].contains(&it.published))
    });
    kept.find_map(|port| {
        let nodes = state.nodes().filter(|node| blocks(node, port));
        let mut hosts: Vec<_> = nodes
            .map(|node| node.description.hostname.as_str())
            .collect();
        hosts.sort_unstable();
        (!hosts.is_empty()).then(|| (port, hosts.join(", ")))
    })
}

fn blocks(node: &Node, port: u16) -> bool {
    node.problems.iter().any(|problem| match &problem.kind {
        ProblemKind::Impaired(it) if it.duty == Impairment::FALL_BACK => it
            .reason
            .split([' ', ','])
            .any(|word| word.parse() == Ok(port)),
        _ => false,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::Command;
    use crate::model::{PortSpec, Problem};
    use crate::testing::{World, node_id, spec};

    /// Whether a change of a service with port 80 is refused, and whether it has a warning.
    fn check(firewalled: &[u16], change: impl FnOnce(&mut ServiceSpec)) -> (bool, bool) {
        let (mut world, mut before) = (World::new(2), spec("web", 4));
        before.ports = vec![PortSpec {
            published: 80,
            target: 80,
            ..PortSpec::default()
        }];
        before.ports[0].options.forward = Forward::Kernel;
        world.create(1, before.clone());
        let kind = ProblemKind::Impaired(Impairment {
            duty: Impairment::FALL_BACK.to_owned(),
            failure: String::new(),
            reason: reason(firewalled),
            remedy: String::new(),
        });
        let problems = vec![Problem {
            since: world.now,
            kind,
        }];
        world.ok(Command::ReportProblems {
            id: node_id(2),
            problems,
        });
        let mut after = before.clone();
        change(&mut after);
        (
            admit(&world.state, Some(&before), &after).is_err(),
            warning(&world.state, &after).is_some(),
        )
    }

    #[test]
    fn only_a_change_that_needs_the_proxy_by_surprise_is_refused() {
        let canary = |spec: &mut ServiceSpec| {
            spec.task.force_update += 1;
            spec.release.canary = Some("25%".parse().unwrap());
        };
        assert_eq!(check(&[80, 443], canary), (true, true));
        assert_eq!(check(&[8080], canary), (false, false));
        assert_eq!(
            check(&[80], |it| it.lb.prefer_local = Some(true)),
            (true, true)
        );
        assert_eq!(check(&[80], |it| it.task.force_update += 1), (false, true));
        assert_eq!(
            check(&[80], |it| it.ports[0].options.forward = Forward::Proxy),
            (false, true)
        );
        assert_eq!(check(&[80], |it| it.ports.clear()), (false, false));
    }
}
