//! Checks the cluster from outside: this computer as a client, the task ports, and the bucket of backups.

use std::collections::BTreeSet;

use anyhow::Result;
use futures_util::future::join_all;
use futures_util::{StreamExt, stream};
use swarmlet_core::model::{Location, Node, Task, is_public};
use swarmlet_core::task_ports::FILTER_SCHEMA;
use swarmlet_proto::v1;
use tokio::net::{TcpStream, lookup_host};

use super::probe;
use super::protocol::{CONNECT_TIMEOUT, ECHO, Measurement, Step, greet, within};
use super::report::{Advice, Check, Status, Subject};
use super::site::{PARALLEL_HOSTS, Site, no_probe};
use super::stack::Stack;
use crate::client::{Client, call};

/// How many hosts this computer asks.
const MAX_ENTRY_POINTS: usize = 4;

/// A balancer may leave out a task for a turn, for example right after its start.
const TURNS: usize = 3;

/// Checks that all `tasks` answer this computer through each host. `names` are those of the user's SSH hosts, which may
/// be behind a jump host, so the nodes' `addresses` are tried if none of them answers.
pub(super) async fn this_computer(
    names: &[String],
    addresses: &[String],
    port: u16,
    token: &str,
    tasks: &[Task],
) -> Vec<Check> {
    let mut checks = Vec::new();
    for hosts in [names, addresses] {
        let asked = join_all(
            hosts
                .iter()
                .take(MAX_ENTRY_POINTS)
                .map(|host| ask(host, port, token, tasks)),
        )
        .await;
        if checks.is_empty() || asked.iter().any(|check| check.status != Status::Skipped) {
            checks = asked;
        }
        if checks.iter().any(|check| check.status != Status::Skipped) {
            break;
        }
    }
    if checks.is_empty() {
        checks.push(Subject::ThisComputer.skipped(
            &[],
            "this computer reaches the hosts only through AWS Systems Manager",
            "",
        ));
    }
    checks
}

async fn ask(host: &str, port: u16, token: &str, tasks: &[Task]) -> Check {
    let mut silent: BTreeSet<&str> = tasks.iter().map(|task| task.id.as_str()).collect();
    for number in 0..TURNS * tasks.len() {
        let answer = match within(CONNECT_TIMEOUT, TcpStream::connect((host, port))).await {
            Ok(mut stream) => greet(&mut stream, token, ECHO).await,
            Err(fault) if number == 0 => {
                let remedy = "no action is needed if your firewall is meant to block this port; to run this check, \
                     allow TCP 30000-32767 from this computer to the hosts";
                return Subject::ThisComputer.skipped(
                    &[],
                    format!("cannot connect to port {port} of {host}: {}", fault.text),
                    remedy,
                );
            }
            Err(fault) => Err(fault),
        };
        match answer {
            Ok(task) => drop(silent.remove(task.as_str())),
            Err(fault) => {
                let found = format!(
                    "a request to port {port} of {host} has failed: {}",
                    fault.text
                );
                return Subject::ThisComputer.failed(&[], found, Advice::unexplained());
            }
        }
    }
    if silent.is_empty() {
        return Subject::ThisComputer.passed(
            &[],
            format!("all {} tasks respond in turn through {host}", tasks.len()),
        );
    }
    let found = format!(
        "{} of {} tasks get no request through {host}",
        silent.len(),
        tasks.len()
    );
    Subject::ThisComputer.failed(&[], found, Advice::unexplained())
}

/// Tries the packet filter of each host, as a client outside the cluster.
pub(super) async fn exposure(
    stack: &Stack<'_>,
    nodes: &[Node],
    tested: &[Site],
) -> Result<Vec<Check>> {
    let is_older = |node: &Node| node.description.schema < FILTER_SCHEMA && node.is_ready();
    if nodes.iter().any(is_older) {
        let found = "task ports are filtered once no node runs version 0.6 or earlier";
        return Ok(vec![Subject::Exposure.skipped(
            &[],
            found,
            "upgrade all nodes",
        )]);
    }
    let (_, cluster) = stack.client.cluster().await?;
    if cluster
        .task_ports_allow
        .iter()
        .any(|network| network.prefix() == 0)
    {
        let remedy = "run `swarmlet cluster update --task-ports-allow none`";
        return Ok(vec![Subject::Exposure.skipped(
            &[],
            "the cluster opens its task ports to all clients",
            remedy,
        )]);
    }
    let trials = tested.iter().map(|site| async move {
        let (own, Some(port)) = (&[&site.node], site.task_port()) else {
            return Subject::Exposure.skipped(&[&site.node], "the server has no task port", "");
        };
        match probe::one(stack, &site.client, Step::ConnectAsStranger(port.port())).await {
            Ok(Ok(Measurement::IsDropped(true))) => Subject::Exposure.passed(own, "task ports accept only the cluster"),
            Ok(Ok(_)) => {
                let advice = Advice::new(
                    "the daemon cannot set rules of nftables, or another program keeps removing them",
                    format!("on {}, run `swarmlet doctor`", site.node.description.hostname),
                );
                Subject::Exposure.failed(own, "any client can connect to the task ports", advice)
            }
            Ok(Err(fault)) => Subject::Exposure.failed(own, fault.text, Advice::unexplained()),
            Err(error) => no_probe(stack, &site.node, &error).await,
        }
    });
    Ok(stream::iter(trials)
        .buffered(PARALLEL_HOSTS)
        .collect()
        .await)
}

/// A client outside may have the address of a node, behind the same NAT. Only that client can see it.
pub(super) async fn reached_task_port(
    names: &[String],
    tested: &[Site],
    token: &str,
) -> Option<Check> {
    let sites = tested.iter().take(MAX_ENTRY_POINTS);
    let attempts = sites.flat_map(|site| {
        names
            .iter()
            .take(MAX_ENTRY_POINTS)
            .map(move |name| (site, name))
    });
    let attempts = attempts.map(|(site, name)| async move {
        let port = site.task_port()?.port();
        let address = lookup_host((name.as_str(), port))
            .await
            .ok()?
            .find(|address| is_public(address.ip()))?;
        let mut stream = within(CONNECT_TIMEOUT, TcpStream::connect(address))
            .await
            .ok()?;
        let task = greet(&mut stream, token, ECHO).await.ok()?;
        (task == site.server.id.as_str()).then_some((&site.node, name))
    });
    let (node, name) = join_all(attempts).await.into_iter().flatten().next()?;
    let (first, last) = node.description.task_ports;
    let advice = Advice::new(
        "this computer is a node, shares its public address with one, or is in a network of --task-ports-allow",
        format!(
            "unless this is intended, allow TCP and UDP {first}-{last} only between the hosts, in your provider's firewall"
        ),
    );
    Some(Subject::Exposure.warning(
        &[node],
        format!("this computer reaches a task port at the public address of {name}"),
        advice,
    ))
}

/// Has the leader try the bucket of scheduled backups. A cluster outside AWS needs none.
pub(super) async fn bucket(client: &Client, nodes: &[Node]) -> Result<Option<Check>> {
    let request = v1::InspectBackupsRequest {
        check_destination: false,
    };
    let schedule = call(client.backup_schedules().inspect_backups(request))
        .await?
        .schedule;
    let destination = schedule.and_then(|schedule| schedule.destination.parse::<Location>().ok());
    if !destination.is_some_and(|place| place.is_bucket()) {
        let remedy = "run `swarmlet cluster update --backup-to s3://BUCKET/PREFIX`";
        let is_on_aws = nodes.iter().any(|node| node.lifecycle.instance.is_some());
        return Ok(is_on_aws.then(|| {
            Subject::Bucket.skipped(&[], "no backups are scheduled to a bucket", remedy)
        }));
    }
    let leader = client
        .nodes()
        .await?
        .into_iter()
        .find(|(_, status)| status == "leader");
    let leader = Vec::from_iter(leader.iter().map(|(node, _)| node));
    Ok(Some(
        match call(
            client
                .backup_schedules()
                .try_bucket(v1::TryBucketRequest {}),
        )
        .await
        {
            Ok(_) => Subject::Bucket.passed(
                &leader,
                "the leader can write, read, list and remove backups",
            ),
            Err(error) => {
                let advice = Advice::new(
                    "the bucket is missing or unreachable, or the managers are missing a permission",
                    "compare the bucket and the managers' policy with docs/reference/backups.md",
                );
                Subject::Bucket.failed(&leader, error.to_string(), advice)
            }
        },
    ))
}
