//! Checks what each host's containers get and can reach: the secret, names, other networks, and the host's IAM role.

use std::net::IpAddr;

use anyhow::Result;
use futures_util::{StreamExt, stream};
use swarmlet_core::model::{Node, Task};

use super::probe;
use super::protocol::{Measurement, Outcome, PORT, Server, Step, digest};
use super::report::{Advice, Check, Status, Subject};
use super::site::{PARALLEL_HOSTS, Site, no_probe};
use super::stack::{MAIN_NETWORK, Stack};
use super::workloads::WEB;

/// A name that every resolver with a way to the internet knows (RFC 2606).
const OUTSIDE_NAME: &str = "example.com.";

/// `strangers` are tasks in a network that the servers must not reach.
pub(super) async fn check(stack: &Stack<'_>, tested: &[Site], strangers: &[Task]) -> Vec<Check> {
    let runs = stream::iter(tested.iter().enumerate()).map(|(index, site)| async move {
        match check_host(stack, site, &tested[(index + 1) % tested.len()], strangers).await {
            Ok(checks) => checks,
            Err(error) => vec![no_probe(stack, &site.node, &error).await],
        }
    });
    runs.buffered(PARALLEL_HOSTS).concat().await
}

/// A container that reaches nothing proves no isolation. `earlier` has the checks of the paths.
pub(super) fn discount_isolation(checks: &mut [Check], earlier: &[Check]) {
    for check in checks
        .iter_mut()
        .filter(|check| check.status == Status::Passed)
    {
        let is_cut_off = |other: &Check| {
            let is_local = other.hosts.iter().all(|host| check.hosts.contains(host));
            other.status == Status::Failed
                && is_local
                && matches!(other.subject, Subject::Forwarding | Subject::RelayTcp)
        };
        if matches!(check.subject, Subject::Separation | Subject::HostRole)
            && earlier.iter().any(is_cut_off)
        {
            (check.status, check.found) = (
                Status::Skipped,
                "the containers of this host cannot reach any other server either".to_owned(),
            );
        }
    }
}

async fn check_host(
    stack: &Stack<'_>,
    site: &Site,
    next: &Site,
    strangers: &[Task],
) -> Result<Vec<Check>> {
    let of_host = [Step::Resolve(OUTSIDE_NAME.to_owned()), Step::HostRole];
    let mut steps = of_host.to_vec();
    steps.extend([
        Step::Secret,
        // Without the network, a task resolves the name of its service to its own address.
        Step::Resolve(format!("{}.{}", next.name, stack.full_name(MAIN_NETWORK))),
        Step::Resolve(format!("tasks.{}", next.name)),
    ]);
    let known = steps.len();
    // One on the same host, and one behind the relay.
    let near = [site, next].map(|site| {
        strangers
            .iter()
            .find(|task| task.node.as_ref() == Some(&site.node.id))
    });
    let addresses = near
        .into_iter()
        .flatten()
        .filter_map(|task| Some(task.main_network()?.address.into()));
    steps.extend(addresses.map(|address| {
        Step::Greet(Server {
            address: Some(address),
            port: PORT,
            task: None,
        })
    }));
    if steps.len() > known {
        let service = stack.client.service(&stack.full_name(WEB)).await?;
        let addresses = service.addresses.iter().map(|own| Some(own.address.into()));
        steps.extend(addresses.map(|address| {
            Step::Greet(Server {
                address,
                port: PORT,
                task: None,
            })
        }));
    }
    let (host, inside) = tokio::try_join!(
        probe::run(stack, &site.client, &of_host),
        probe::run(stack, &site.server, &steps)
    )?;
    let node = &site.node;
    let expected = [next.relayed().address, next.direct().address];
    let names = names(node, &inside[3..known], expected);
    let outside = outside_names(node, &host[0], &inside[0], &names);
    let mut checks = vec![secret(node, &inside[2], &stack.token), names, outside];
    checks.extend(
        separation(node, &inside[known..])
            .into_iter()
            .chain(host_role(node, &host[1], &inside[1])),
    );
    Ok(checks)
}

fn secret(node: &Node, outcome: &Outcome, token: &str) -> Check {
    match outcome {
        Ok(Measurement::Digest(found)) if *found == digest(token.as_bytes()) => {
            Subject::Secret.passed(&[node], "a secret arrives intact")
        }
        _ => Subject::Secret.failed(
            &[node],
            "a secret has the wrong content in the container",
            Advice::unexplained(),
        ),
    }
}

pub(super) fn names(node: &Node, outcomes: &[Outcome], expected: [Option<IpAddr>; 2]) -> Check {
    let is_right = |outcome: &Outcome, address: Option<IpAddr>| matches!((outcome, address), (Ok(Measurement::Addresses(found)), Some(address)) if found.contains(&address));
    let Some((wrong, _)) = outcomes
        .iter()
        .zip(expected)
        .find(|(outcome, address)| !is_right(outcome, *address))
    else {
        return Subject::Names.passed(
            &[node],
            "containers resolve the names of services and tasks",
        );
    };
    let found = match wrong {
        Ok(_) => "the name of a service resolves to a wrong address".to_owned(),
        Err(fault) => format!("the name of a service does not resolve: {}", fault.text),
    };
    let name = &node.description.hostname;
    let advice = Advice::new(
        format!(
            "the queries of containers do not reach swarmlet's resolver on {name}: a firewall drops or redirects port 53"
        ),
        format!(
            "on {name}, allow port 53 from Docker's bridges to the host, and run `swarmlet doctor`"
        ),
    );
    Subject::Names.failed(&[node], found, advice)
}

pub(super) fn outside_names(
    node: &Node,
    host: &Outcome,
    container: &Outcome,
    names: &Check,
) -> Check {
    let (name, own) = (&node.description.hostname, &[node]);
    match (host, container) {
        (_, Ok(_)) => Subject::OutsideNames.passed(own, "containers resolve example.com"),
        // A cluster may have no way to the internet on purpose.
        (Err(fault), _) => Subject::OutsideNames.warning(
            own,
            format!("neither the host nor its containers resolve example.com: {}", fault.text),
            Advice::new(
                format!("the DNS servers of {name} are not responding, or cannot resolve public names"),
                format!("unless the host is offline on purpose, check /etc/resolv.conf or `resolvectl status` on {name}"),
            ),
        ),
        (Ok(_), Err(fault)) => {
            let forwarding = Advice::new(
                format!("swarmlet's resolver on {name} cannot reach the host's DNS servers"),
                format!("on {name}, run `swarmlet doctor`, and check the servers in /etc/resolv.conf"),
            );
            let advice = if names.advice.cause.is_empty() { forwarding } else { names.advice.clone() };
            Subject::OutsideNames.failed(own, format!("the host resolves example.com, but its containers do not: {}", fault.text), advice)
        }
    }
}

pub(super) fn separation(node: &Node, greetings: &[Outcome]) -> Option<Check> {
    greetings.first()?;
    if greetings.iter().all(Result::is_err) {
        return Some(
            Subject::Separation.passed(&[node], "containers cannot reach another network"),
        );
    }
    let name = &node.description.hostname;
    let advice = Advice::new(
        format!(
            "the iptables rules that separate the bridges of {name} are missing, or an earlier rule accepts the packets"
        ),
        format!(
            "on {name}, run `swarmlet doctor`, look at `iptables -t mangle -S`, and restart Docker"
        ),
    );
    Some(Subject::Separation.failed(
        &[node],
        "a container reached a container in another network",
        advice,
    ))
}

pub(super) fn host_role(node: &Node, host: &Outcome, container: &Outcome) -> Option<Check> {
    let [host, container] = [host, container].map(|outcome| match outcome {
        Ok(Measurement::Role(is_offered)) => *is_offered,
        _ => None,
    });
    let instance = node.lifecycle.instance.as_deref().unwrap_or("INSTANCE");
    Some(match (host?, container?) {
        (_, true) => Subject::HostRole.failed(
            &[node],
            "containers can use the IAM role of their host",
            Advice::new(
                "a node runs version 0.6 or earlier, or this host cannot set rules of nftables",
                format!(
                    "run `swarmlet doctor`; or run `aws ec2 modify-instance-metadata-options --instance-id {instance} --http-tokens required \
                     --http-put-response-hop-limit 1`, and change the launch template as well"
                ),
            ),
        ),
        (true, false) => Subject::HostRole.passed(&[node], "containers cannot use the IAM role of their host"),
        (false, false) => Subject::HostRole.skipped(&[node], "the host itself gets no IAM role", ""),
    })
}
