//! The checks that a user must ask for: the kernel path, and idle connections.

use std::time::Duration;

use anyhow::{Context, Result, anyhow};
use futures_util::{StreamExt, stream};
use swarmlet_core::model::{Impairment, Node, ProblemKind};

use super::hosts;
use super::paths::{PathEvidence, Trial};
use super::probe::{self, Probe};
use super::protocol::{Measurement, Server, Step};
use super::report::{Advice, Check, Subject};
use super::site::{Site, current_cause};
use super::stack::{KERNEL_NETWORK, Stack};
use crate::values::shown_duration;
use crate::waiting::Wait;

/// Enough for a rate on a link of 10 Gbit/s.
const RATE_BYTES: u64 = 500_000_000;

/// The kernel path needs a few seconds to load its program and to probe the other hosts.
const KERNEL_ATTEMPTS: usize = 3;

/// How many hosts hold idle connections.
const IDLE_HOSTS: usize = 4;

/// Each host with the next one in the ring.
fn ring(tested: &[Site]) -> impl Iterator<Item = (&Site, &Site)> {
    tested.iter().zip(tested.iter().cycle().skip(1))
}

/// Tries the kernel path from each host to the next, and compares its rate with that of the relay.
pub(super) async fn kernel_path(stack: &Stack<'_>, tested: &[Site]) -> Vec<Check> {
    let runs = stream::iter(ring(tested)).map(|(from, to)| async move {
        let ends = [&from.node, &to.node];
        let found = match rates(stack, from, to).await {
            Ok(Some([kernel, relay])) => {
                let found = format!("{} Mbit/s in each direction at once; through the relay {} Mbit/s", kernel / 1_000_000, relay / 1_000_000);
                return Subject::KernelPath.passed(&ends, found);
            }
            Ok(None) => "connections do not use the kernel path, and fall back to the proxy between hosts (the relay)".to_owned(),
            Err(error) => format!("{error:#}"),
        };
        let [source, target] = ends.map(|node| node.description.address);
        let usual = Advice::new(
            "TCP 2373 is closed between these hosts, a device strips TCP options, or the interface has no Ethernet framing, as with WireGuard",
            format!("open TCP 2373 from {source} to {target}; docs/guides/kernel-path.md lists the other requirements"),
        );
        let is_relevant = |kind: &ProblemKind| matches!(kind, ProblemKind::Impaired(found) if found.duty == Impairment::KERNEL_PATH);
        let known = current_cause(stack, &from.node, is_relevant).await.or(current_cause(stack, &to.node, is_relevant).await);
        Subject::KernelPath.failed(&ends, found, known.unwrap_or(usual))
    });
    runs.buffered(hosts::senders(tested.len())).collect().await
}

/// `None` if the kernel has not carried the connections. A fall-back is invisible to containers, so the metrics decide.
async fn rates(stack: &Stack<'_>, from: &Site, to: &Site) -> Result<Option<[u64; 2]>> {
    let page = hosts::health_page(&from.node).context("the host has no health page")?;
    let number = async |task, step| match probe::one(stack, task, step).await? {
        Ok(Measurement::Count(number) | Measurement::BitsPerSecond(number)) => Ok(number),
        Ok(_) => Ok(0),
        Err(fault) => Err(anyhow!(fault.text)),
    };
    let carried = async |expected| {
        let (service, network) = (stack.full_name(&to.name), stack.full_name(KERNEL_NETWORK));
        let step = Step::KernelConnections {
            page,
            service,
            network,
            expected,
        };
        number(&from.client, step)
            .await
            .context("cannot read the host's metrics")
    };
    let mut before = 0;
    for _ in 0..KERNEL_ATTEMPTS {
        number(&from.server, Step::Stream(to.in_kernel_network())).await?;
        before = carried(1).await?;
        if before > 0 {
            break;
        }
    }
    if before == 0 {
        return Ok(None);
    }
    let kernel = number(&from.server, Step::Bulk(to.in_kernel_network(), RATE_BYTES)).await?;
    if carried(before + 1).await? <= before {
        return Ok(None);
    }
    Ok(Some([
        kernel,
        number(&from.server, Step::Bulk(to.relayed(), RATE_BYTES)).await?,
    ]))
}

/// Connections that stay silent while the other checks run.
pub(super) struct IdleConnections<'a> {
    time: Duration,
    held: Vec<IdleConnection<'a>>,
}

struct IdleConnection<'a> {
    ends: [&'a Node; 2],
    way: &'static str,
    probe: Result<Probe>,
}

impl<'a> IdleConnections<'a> {
    /// Opens connections on the paths that work.
    pub(super) async fn open(
        stack: &Stack<'_>,
        tested: &'a [Site],
        paths: &[PathEvidence<'_>],
        time: Duration,
    ) -> Self {
        let mut held = Vec::new();
        for (from, to) in ring(tested).take(IDLE_HOSTS) {
            let path = paths
                .iter()
                .find(|path| (&path.from.id, &path.to.id) == (&from.node.id, &to.node.id));
            let mut ways: Vec<(_, _, _, Server)> = vec![
                (Trial::ProxyTcp, "the proxy", &from.client, to.published()),
                (Trial::RelayTcp, "the relay", &from.server, to.relayed()),
            ];
            if to.addresses.len() > 1 {
                ways.push((
                    Trial::RelayTcp,
                    "a kernel network",
                    &from.server,
                    to.in_kernel_network(),
                ));
            }
            ways.retain(|(trial, ..)| path.is_some_and(|path| path.works(*trial) == Some(true)));
            for (_, way, task, server) in ways {
                let probe = Probe::start(stack, task, &[Step::Idle(server, time)]).await;
                held.push(IdleConnection {
                    ends: [&from.node, &to.node],
                    way,
                    probe,
                });
            }
        }
        Self { time, held }
    }

    pub(super) async fn check(self) -> Vec<Check> {
        let (time, mut checks) = (shown_duration(self.time), Vec::new());
        let _wait = Wait::open(format!("connections to stay idle for {time}"));
        for IdleConnection { ends, way, probe } in self.held {
            let outcome = async { anyhow::Ok(probe?.finish(self.time).await?.remove(0)) };
            checks.push(match outcome.await {
                Ok(Ok(_)) => Subject::Idle.passed(&ends, format!("a connection through {way} survives {time} without traffic")),
                Ok(Err(fault)) => {
                    let advice = Advice::new(
                        "a firewall or a NAT between the hosts drops idle connections and keepalives, or the balancer \
                         has an idle timeout",
                        "raise the idle timeout of the firewall, or the daemon's --lb-idle-timeout",
                    );
                    Subject::Idle.failed(&ends, format!("a connection through {way} is lost after {time} without traffic: {}", fault.text), advice)
                }
                Err(error) => Subject::Idle.failed(&ends, format!("{error:#}"), Advice::unexplained()),
            });
        }
        checks
    }
}
