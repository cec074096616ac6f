//! Collects evidence about the paths between hosts. [`diagnosis`](super::diagnosis) judges it.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use anyhow::Result;
use futures_util::{StreamExt, stream};
use swarmlet_core::model::Node;

use super::protocol::{Outcome, Step};
use super::report::Check;
use super::site::{PARALLEL_HOSTS, Site, no_probe};
use super::stack::Stack;
use super::{hosts, probe};

/// Many times the buffers on the way, and a fraction of a second on a usual link.
const BULK_BYTES: u64 = 16_000_000;

/// How many hosts probe one that has no containers. Two tell a broken path from a broken host.
const WITNESSES: usize = 2;

/// What is tried on a path.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Trial {
    ClusterPort,
    RelayPort,
    HealthPort,
    /// A port of the task range on which the agent listens. Its packets are not forwarded.
    ProbePort,
    TaskPort,
    LargePackets,
    ProxyTcp,
    ProxyUdp,
    /// From a container to the relay port of the other host, as to any server outside.
    Outbound,
    RelayTcp,
    RelayUdp,
    TaskAddress,
}

/// The outcomes of all trials from one host to another.
pub(super) struct PathEvidence<'a> {
    pub(super) from: &'a Node,
    pub(super) to: &'a Node,
    pub(super) outcomes: BTreeMap<Trial, Outcome>,
}

struct Planned<'a> {
    to: &'a Node,
    trial: Trial,
    step: Step,
}

impl PathEvidence<'_> {
    /// `None` if it was not tried.
    pub(super) fn works(&self, trial: Trial) -> Option<bool> {
        self.outcomes.get(&trial).map(Result::is_ok)
    }
}

/// Tries the paths between the `tested` hosts, and those to `broken` ones.
pub(super) async fn collect<'a>(
    stack: &Stack<'_>,
    tested: &'a [Site],
    broken: &[&'a Node],
    checks: &mut Vec<Check>,
) -> Vec<PathEvidence<'a>> {
    let mut paths: Vec<PathEvidence<'a>> = Vec::new();
    // Bulk data comes last, so that it cannot disturb a small trial on a slow link.
    for is_bulk in [false, true] {
        let plans = tested.iter().enumerate().map(|(index, site)| {
            (
                site,
                if is_bulk {
                    plan_bulk(site, tested, &paths)
                } else {
                    plan(index, tested, broken)
                },
            )
        });
        let parallel = if is_bulk {
            hosts::senders(tested.len())
        } else {
            PARALLEL_HOSTS
        };
        let runs = stream::iter(Vec::from_iter(plans))
            .map(|(site, plan)| async move { (site, carry_out(stack, site, plan).await) });
        for (site, result) in runs.buffered(parallel).collect::<Vec<_>>().await {
            match result {
                Ok(outcomes) => outcomes.into_iter().for_each(|(planned, outcome)| {
                    record(&mut paths, &site.node, &planned, outcome)
                }),
                Err(error) => checks.push(no_probe(stack, &site.node, &error).await),
            }
        }
    }
    paths
}

fn record<'a>(
    paths: &mut Vec<PathEvidence<'a>>,
    from: &'a Node,
    planned: &Planned<'a>,
    outcome: Outcome,
) {
    let Planned { to, trial, .. } = *planned;
    match paths
        .iter_mut()
        .find(|path| (&path.from.id, &path.to.id) == (&from.id, &to.id))
    {
        Some(path) => drop(path.outcomes.insert(trial, outcome)),
        None => paths.push(PathEvidence {
            from,
            to,
            outcomes: [(trial, outcome)].into(),
        }),
    }
}

async fn carry_out<'a>(
    stack: &Stack<'_>,
    site: &Site,
    plan: Vec<Planned<'a>>,
) -> Result<Vec<(Planned<'a>, Outcome)>> {
    let (of_client, of_server): (Vec<_>, Vec<_>) = plan
        .into_iter()
        .partition(|planned| planned.trial < Trial::Outbound);
    let mut all = Vec::new();
    for (task, plan) in [(&site.client, of_client), (&site.server, of_server)] {
        let steps = Vec::from_iter(plan.iter().map(|planned| planned.step.clone()));
        all.extend(plan.into_iter().zip(probe::run(stack, task, &steps).await?));
    }
    Ok(all)
}

fn plan<'a>(source: usize, tested: &'a [Site], broken: &[&'a Node]) -> Vec<Planned<'a>> {
    let (targets, mut plan) = (hosts::targets(source, tested.len()), Vec::new());
    let mut add = |to: &'a Node, steps: Vec<(Trial, Step)>| {
        plan.extend(
            steps
                .into_iter()
                .map(|(trial, step)| Planned { to, trial, step }),
        );
    };
    for (index, site) in tested.iter().enumerate() {
        if !targets.contains(&index) {
            // Every node may need any manager.
            add(
                &site.node,
                to_host(&site.node)
                    .into_iter()
                    .filter(|(trial, _)| *trial == Trial::ClusterPort)
                    .collect(),
            );
            continue;
        }
        add(
            &site.node,
            vec![
                (Trial::ProxyTcp, Step::Stream(site.published())),
                (Trial::ProxyUdp, Step::Datagrams(site.published())),
                (Trial::RelayTcp, Step::Stream(site.relayed())),
                (Trial::RelayUdp, Step::Datagrams(site.relayed())),
                (Trial::TaskAddress, Step::Stream(site.direct())),
            ],
        );
        if index != source {
            let facts = &site.node.description;
            // Containers have no IPv6.
            let outside = facts
                .address
                .is_ipv4()
                .then(|| SocketAddr::new(facts.address, facts.relay_port));
            let connects = [
                (Trial::TaskPort, site.task_port()),
                (Trial::Outbound, outside),
            ];
            add(
                &site.node,
                connects
                    .into_iter()
                    .filter_map(|(trial, to)| Some((trial, Step::Connect(to?))))
                    .collect(),
            );
            add(&site.node, to_host(&site.node));
        }
    }
    if source < WITNESSES {
        broken.iter().for_each(|node| add(node, to_host(node)));
    }
    plan
}

/// The trials that need no container on the target.
fn to_host(node: &Node) -> Vec<(Trial, Step)> {
    let facts = &node.description;
    let at = |port: u16| (port != 0).then(|| SocketAddr::new(facts.address, port));
    let ports = [
        (
            Trial::ClusterPort,
            node.manager.as_ref().map(|manager| manager.address),
        ),
        (Trial::RelayPort, at(facts.relay_port)),
        (Trial::HealthPort, hosts::health_page(node)),
        (Trial::ProbePort, at(facts.probe_port)),
    ];
    let connects = ports
        .into_iter()
        .filter_map(|(trial, to)| Some((trial, Step::Connect(to?))));
    connects
        .chain(hosts::health_page(node).map(|page| (Trial::LargePackets, Step::LargePackets(page))))
        .collect()
}

/// Repeats the TCP trials that have passed, with bulk data.
fn plan_bulk<'a>(
    source: &Site,
    tested: &'a [Site],
    paths: &[PathEvidence<'a>],
) -> Vec<Planned<'a>> {
    let mut plan = Vec::new();
    for path in paths.iter().filter(|path| path.from.id == source.node.id) {
        let Some(site) = tested.iter().find(|site| site.node.id == path.to.id) else {
            continue;
        };
        for (trial, server) in [
            (Trial::ProxyTcp, site.published()),
            (Trial::RelayTcp, site.relayed()),
        ] {
            if path.works(trial) == Some(true) {
                plan.push(Planned {
                    to: path.to,
                    trial,
                    step: Step::Bulk(server, BULK_BYTES),
                });
            }
        }
    }
    plan
}
