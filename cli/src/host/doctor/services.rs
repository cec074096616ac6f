//! Finds services that do not run as specified.

use swarmlet_core::condition::{self, Word};
use swarmlet_core::model::{Node, Service, Task, Timestamp};

use super::Finding;

/// A single restart is no lasting trouble, and lost nodes and closed ports have separate checks.
const LEFT_OUT: [Word; 3] = [Word::Restarting, Word::NodeLost, Word::NotListening];

/// One warning for each service. It is not a problem, because scripts use the exit code to check hosts.
pub(super) fn troubled(
    services: &[Service],
    tasks: &[Task],
    nodes: &[(Node, String)],
    now: Timestamp,
) -> Vec<Finding> {
    let finding = |service: &Service| {
        let condition = condition::of(service, tasks, nodes.iter().map(|(node, _)| node), now);
        let (name, word) = (&service.spec.name, condition.word);
        if !word.is_problem() || LEFT_OUT.contains(&word) {
            return None;
        }
        let found = match condition.detail {
            Some(detail) => format!("{name}: {word}: {detail}"),
            None => format!("{name}: {word}"),
        };
        let remedy = condition.advice.unwrap_or_default();
        Some(Finding::warning("services", found, remedy))
    };
    services.iter().filter_map(finding).collect()
}

#[cfg(test)]
mod tests {
    use swarmlet_core::model::TaskState;

    use super::*;
    use crate::output::samples::{NOW, service, task};

    #[test]
    fn only_lasting_trouble_is_named() {
        let services =
            [(1, "fine"), (2, "once"), (3, "web")].map(|(id, name)| service(id, name, 1));
        let mut tasks = [
            task(&services[0], 1, 1, TaskState::Running),
            task(&services[1], 2, 1, TaskState::Starting),
            task(&services[2], 3, 1, TaskState::Starting),
        ];
        tasks[1].restart.failures = 1;
        tasks[2].restart.failures = 4;
        let findings = troubled(&services, &tasks, &[], NOW);
        let found: Vec<_> = findings.iter().map(|one| &*one.found).collect();
        assert_eq!(found, ["web: crash-loop: web.1 ended 4 times in a row"]);
    }
}
