//! Decides whether an external load balancer should send clients to this node.

use swarmlet_core::model::Availability;
use swarmlet_lb::table::Protocol;

use crate::balancer::Condition;
use crate::view::{Phase, Views};

/// `Ok` while the node can forward; otherwise every reason why it cannot.
pub(crate) fn health(views: &Views) -> Result<(), Vec<String>> {
    let phase = views.now();
    let Some(active) = phase.active() else {
        return Err(vec![match phase {
            Phase::Starting => "the node is starting".to_owned(),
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
    judge(availability, &condition, active.expelled())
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
