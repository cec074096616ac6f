//! Finds services with published ports on which their tasks do not listen.

use std::collections::BTreeMap;

use swarmlet_core::model::{Node, NodeState, Reach, Task, Timestamp};

use super::Finding;
use crate::output::counted;

const SUBJECT: &str = "ports";

/// A range of closed ports has one cause.
const MAX_PORTS: usize = 3;

/// One finding for each service and cause. It is a problem if a task answers on none of its ports.
pub(super) fn closed(tasks: &[Task], nodes: &[(Node, String)], now: Timestamp) -> Vec<Finding> {
    let ready = nodes.iter().map(|(node, _)| node);
    let ready: Vec<_> = ready
        .filter(|node| node.status.state == NodeState::Ready)
        .map(|node| Some(&node.id))
        .collect();
    let mut causes: BTreeMap<(&str, String), (usize, bool)> = BTreeMap::new();
    // The last report of any other node is outdated.
    for task in tasks.iter().filter(|it| ready.contains(&it.node.as_ref())) {
        let mut targets = task.tcp_targets();
        let serves = targets.any(|target| task.reach(target) == Reach::Answers);
        for port in task.closed_ports(now).iter().take(MAX_PORTS) {
            let cause = (task.service_name.as_str(), port.to_string());
            let (count, is_broken) = causes.entry(cause).or_default();
            *count += 1;
            *is_broken |= !serves;
        }
    }
    let finding = |((service, cause), (count, is_broken)): ((&str, String), (usize, bool))| {
        let found = format!("{} of service {service}: {cause}", counted(count, "task"));
        let remedy = format!(
            "publish the port on which the program listens, or correct the program (swarmlet \
             service logs {service})"
        );
        match is_broken {
            true => Finding::problem(SUBJECT, found, remedy),
            false => Finding::warning(SUBJECT, found, remedy),
        }
    };
    causes.into_iter().map(finding).collect()
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use swarmlet_core::model::{ContainerStatus, PortSpec, Role, TaskState};

    use super::super::Level;
    use super::*;
    use crate::output::samples::{NOW, node, service, task};

    #[test]
    fn closed_ports_are_told_once_for_each_service() {
        let mut nodes = [(node(1, "host1", Role::Manager), String::new())];
        let (web, mut api) = (service(1, "web", 2), service(2, "api", 1));
        api.spec.ports.push(PortSpec {
            target: 81,
            ..PortSpec::default()
        });
        let tasks = [&web, &web, &api].map(|service| {
            let mut task = task(service, 1, 1, TaskState::Running);
            task.node = Some(nodes[0].0.id.clone());
            task.status.container = Some(ContainerStatus::default().with_closed(&[80]));
            task
        });
        assert_eq!(closed(&tasks, &nodes, NOW), [], "they have just started");
        let later = NOW.after(Duration::from_secs(10));
        let findings = closed(&tasks, &nodes, later);
        let found: Vec<_> = findings.iter().map(|it| (it.level, &*it.found)).collect();
        let expected = [
            (
                Level::Warning,
                "1 task of service api: nothing listens on 80",
            ),
            (
                Level::Problem,
                "2 tasks of service web: nothing listens on 80",
            ),
        ];
        assert_eq!(found, expected);
        nodes[0].0.status.state = NodeState::Down;
        assert_eq!(closed(&tasks, &nodes, later), []);
    }
}
