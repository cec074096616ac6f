//! Says whether the ports and networks that have chosen the kernel path use it on this node.

use swarmlet_lb::status::{Forwarding, KernelPathStatus, Path, Status};
use swarmlet_proto::v1;

use super::Finding;
use super::node::DEADLINE;
use crate::client::{Client, call_within};
use crate::output::kernel_listener;

const SUBJECT: &str = "kernel path";

pub(super) async fn look(client: &Client) -> Vec<Finding> {
    let mut balancer = client.local_balancer();
    let asked = balancer.balancer_status(v1::BalancerStatusRequest {});
    // A balancer that does not answer has its own finding.
    let answer = call_within(DEADLINE, asked).await.unwrap_or_default();
    let listening = answer.generations.first();
    let status = listening.and_then(|text| serde_json::from_str::<Status>(text).ok());
    let kernel_path = status.and_then(|status| status.kernel_path);
    kernel_path.as_ref().map(findings).unwrap_or_default()
}

/// One finding for each port and network. A service has one only if it falls back for another reason than its network.
/// Those that fall back in the same way, and need the same remedy, share one.
fn findings(status: &KernelPathStatus) -> Vec<Finding> {
    let chosen = status.listeners.iter().filter(|it| !it.service.is_empty());
    let listeners = chosen.filter(|listener| {
        let mut networks = status.networks.iter();
        let network = networks.find(|it| listener.network.as_ref() == Some(&it.name));
        let own = &listener.forwarding;
        network.is_none_or(|network| !own.remedy.is_empty() && *own != network.forwarding)
    });
    let listeners = listeners.map(|it| {
        let what = format!("{} of service {}", kernel_listener(it), it.service);
        (what, &it.forwarding)
    });
    let networks = status.networks.iter();
    let networks = networks.map(|it| (format!("network {}", it.name), &it.forwarding));
    let mut groups: Vec<(String, &Forwarding, usize)> = Vec::new();
    for (what, forwarding) in listeners.chain(networks) {
        match groups.iter_mut().find(|(_, other, _)| *other == forwarding) {
            Some((.., more)) if !forwarding.remedy.is_empty() => *more += 1,
            _ => groups.push((what, forwarding, 0)),
        }
    }
    let groups = groups.into_iter();
    groups
        .map(|(what, forwarding, more)| finding(&what, forwarding, more))
        .collect()
}

fn finding(what: &str, forwarding: &Forwarding, more: usize) -> Finding {
    let Forwarding {
        path,
        reason,
        remedy,
    } = forwarding;
    let others = match more {
        0 => String::new(),
        _ => format!(" (and {more} more, listed in `swarmlet lb status`)"),
    };
    let found = match path {
        Path::Kernel => format!("{what} uses the kernel path"),
        Path::Unused => format!("{what}{others}: {reason}"),
        Path::Proxy | Path::Relay => format!("{what} uses the {path}{others}: {reason}"),
    };
    match remedy.is_empty() {
        true => Finding::ok(SUBJECT, found),
        false => Finding::warning(SUBJECT, found, remedy),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use swarmlet_lb::status::Traffic;

    use super::super::Level;
    use super::*;

    #[test]
    fn a_fall_back_with_a_remedy_is_a_warning_and_is_told_once() {
        let listener = |network: Option<&str>,
                        service: &str,
                        path: &str,
                        reason: &str,
                        remedy: &str| {
            json!({"port": 80, "listen_address": network.map(|_| "10.208.0.9"), "network": network,
                "service": service, "path": path, "reason": reason,
                "remedy": remedy, "traffic": Traffic::default(), "endpoints": []})
        };
        let status = json!({
            "listeners": [
                listener(None, "web", "kernel", "", ""),
                listener(None, "new", "proxy", "a release", ""),
                listener(None, "one", "proxy", "closed", "open it"),
                listener(None, "two", "proxy", "closed", "open it"),
                listener(None, "too", "kernel", "", ""),
                listener(Some("back"), "fine", "kernel", "", ""),
                listener(Some("back"), "db", "relay", "closed", "open it"),
                listener(Some("back"), "api", "relay", "a policy", "change it"),
            ],
            "networks": [{"name": "back", "path": "relay", "reason": "closed", "remedy": "open it"}],
        });
        let findings = findings(&serde_json::from_value(status).unwrap());
        let found: Vec<_> = findings.iter().map(|it| (it.level, &*it.found)).collect();
        let expected = [
            (Level::Ok, "port 80 of service web uses the kernel path"),
            (
                Level::Ok,
                "port 80 of service new uses the proxy: a release",
            ),
            (
                Level::Warning,
                "port 80 of service one uses the proxy (and 1 more, listed in `swarmlet lb status`): closed",
            ),
            (Level::Ok, "port 80 of service too uses the kernel path"),
            (
                Level::Warning,
                "10.208.0.9:80 in back of service api uses the relay: a policy",
            ),
            (Level::Warning, "network back uses the relay: closed"),
        ];
        assert_eq!(found, expected);
    }
}
