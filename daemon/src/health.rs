//! Decides whether an external load balancer should send clients to this node.

use std::sync::Arc;
use std::time::Duration;

use swarmlet_core::endpoints::unserved_without_relay;
use swarmlet_core::model::Availability;
use swarmlet_lb::status::{EndpointCondition, ListenerStatus};
use swarmlet_lb::table::Protocol;
use tokio::sync::Mutex;
use tokio::time::{Instant, timeout};

use crate::balancer::Condition;
use crate::view::{Phase, Views};

/// How long the page waits for the balancer's status. Load balancers allow a second or more for the whole check.
const STATUS_DEADLINE: Duration = Duration::from_millis(200);

/// How long that status is used. The page has no authentication, and the status of a large table is expensive.
const STATUS_LIFE: Duration = Duration::from_secs(1);

/// The published ports with tasks that this host cannot reach. They do not change the status of the page: the task's
/// host may be at fault, and all other hosts would then be taken out together. Clones share the last result.
#[derive(Clone, Default)]
pub(crate) struct UnreachablePorts(Arc<Mutex<Option<PortLines>>>);

struct PortLines {
    at: Instant,
    lines: Vec<String>,
}

impl UnreachablePorts {
    /// A line for each port and service.
    pub(crate) async fn lines(&self, phase: &Phase) -> Vec<String> {
        let Some(active) = phase.active() else {
            return Vec::new();
        };
        let mut last = self.0.lock().await;
        if let Some(last) = last.as_ref().filter(|last| last.at.elapsed() < STATUS_LIFE) {
            return last.lines.clone();
        }
        let generations = timeout(STATUS_DEADLINE, active.balancer.generations()).await;
        let listening = generations.iter().flatten().take(1);
        let listeners = listening.flat_map(|status| &status.listeners);
        let mut lines: Vec<String> = listeners.filter_map(unreachable_tasks).collect();
        // A service may have several routes on a port.
        lines.dedup();
        let at = Instant::now();
        last.insert(PortLines { at, lines }).lines.clone()
    }
}

fn unreachable_tasks(listener: &ListenerStatus) -> Option<String> {
    let count = |condition| {
        let endpoints = listener.endpoints.iter();
        endpoints.filter(|task| task.condition == condition).count()
    };
    let ejected = count(EndpointCondition::Ejected);
    let all = ejected + count(EndpointCondition::Ready);
    let (port, service) = (listener.listen, &listener.service);
    (ejected > 0).then(|| {
        format!("port {port}: this host cannot reach {ejected} of {all} tasks of service {service}")
    })
}

/// `Ok` while the node can forward; otherwise the reasons why it cannot.
pub(crate) fn health(views: &Views) -> Result<(), Vec<String>> {
    let phase = views.now();
    let Some(active) = phase.active() else {
        return Err(vec![match phase {
            Phase::Starting => "the node is starting".to_owned(),
            Phase::Waiting(_) => "the node waits for its address".to_owned(),
            _ => "the node is not part of a swarm".to_owned(),
        }]);
    };
    let availability = active
        .agent
        .connected()
        .borrow()
        .spec
        .as_ref()
        .map(|spec| spec.availability)
        .filter(|_| !views.hides_drain());
    let condition = active.balancer.condition().borrow().clone();
    judge(availability, &condition, active.expelled())?;
    let problems = active.agent.problems();
    let table = active.agent.table().unwrap_or_default();
    let unserved = unserved_without_relay(&table, &active.node, &problems.borrow());
    if unserved.is_empty() {
        Ok(())
    } else {
        Err(unserved)
    }
}

/// Problems that do not keep the node from forwarding, for users who read the page.
pub(crate) fn warnings(phase: &Phase) -> Vec<String> {
    let Some(active) = phase.active() else {
        return Vec::new();
    };
    let problems = active.agent.problems();
    let problems = problems.borrow();
    problems
        .iter()
        .map(|found| format!("problem: {found}"))
        .collect()
}

fn judge(
    availability: Option<Availability>,
    condition: &Condition,
    expelled: Option<String>,
) -> Result<(), Vec<String>> {
    // An expelled node forwards by a table that is no longer updated.
    let mut reasons: Vec<String> = expelled.into_iter().collect();
    // Without a manager the node keeps forwarding. Its desired availability is unknown
    // then.
    if availability == Some(Availability::Drain) {
        reasons.push("the node is being drained".to_owned());
    }
    match condition {
        Condition::Down => reasons.push("the balancer is down".to_owned()),
        // A UDP port that is taken is usually taken on all nodes, such as 53 on Ubuntu. It must not end their TCP traffic.
        Condition::Up(errors) => reasons.extend(
            errors
                .iter()
                .filter(|error| error.listen.protocol == Protocol::Tcp)
                .map(|error| format!("port {} is not served: {}", error.listen, error.reason)),
        ),
    }
    if reasons.is_empty() {
        Ok(())
    } else {
        Err(reasons)
    }
}

#[cfg(test)]
mod tests {
    use swarmlet_lb::status::PortError;
    use swarmlet_lb::table::ListenAddress;

    use super::*;

    #[test]
    fn a_node_that_cannot_forward_says_why() {
        let up = Condition::Up(Vec::new());
        assert_eq!(judge(None, &up, None), Ok(()));
        assert_eq!(judge(Some(Availability::Active), &up, None), Ok(()));
        assert_eq!(judge(Some(Availability::Pause), &up, None), Ok(()));
        let udp = Condition::Up(vec![PortError {
            listen: ListenAddress {
                protocol: Protocol::Udp,
                ..53.into()
            },
            reason: "address in use".to_owned(),
        }]);
        assert_eq!(judge(None, &udp, None), Ok(()));
        let port = Condition::Up(vec![PortError {
            listen: 80.into(),
            reason: "address in use".to_owned(),
        }]);
        assert_eq!(
            judge(Some(Availability::Drain), &port, None),
            Err(vec![
                "the node is being drained".to_owned(),
                "port 80 is not served: address in use".to_owned(),
            ])
        );
        assert_eq!(
            judge(None, &Condition::Down, None),
            Err(vec!["the balancer is down".to_owned()])
        );
        let removed = Some("it was removed".to_owned());
        assert_eq!(
            judge(None, &up, removed),
            Err(vec!["it was removed".to_owned()])
        );
    }
}
