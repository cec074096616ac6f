//! Measures published ports of a cluster, on the kernel path and through the proxy. See `mesh/method.md`.

mod killed;
mod ways;

use std::fmt;

use anyhow::Result;
use swarmlet_integration_tests::Hosts;

use crate::{
    nodes, peers,
    report::Subject,
    session::{Comparison, Session},
    testbed::tune_network,
    way::{Ways, Workload},
};

pub(crate) const SUBJECT: Subject = Subject {
    name: "mesh",
    title: "Published ports compared with nft and HAProxy",
    method: include_str!("mesh/method.md"),
};

/// What is between the client and the container.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Row {
    Kernel,
    Nft,
    KernelAgain,
    Proxy,
    HaProxy,
    Direct,
}

const ROWS: [Row; 6] = [
    Row::Kernel,
    Row::Nft,
    Row::KernelAgain,
    Row::Proxy,
    Row::HaProxy,
    Row::Direct,
];

const RATIOS: [(Row, Row); 6] = [
    (Row::Kernel, Row::Nft),
    (Row::Kernel, Row::Proxy),
    (Row::Kernel, Row::Direct),
    (Row::Kernel, Row::KernelAgain),
    (Row::Proxy, Row::Nft),
    (Row::Proxy, Row::HaProxy),
];

impl fmt::Display for Row {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            Self::Kernel => "kernel",
            Self::Nft => "nft DNAT",
            Self::KernelAgain => "kernel (again)",
            Self::Proxy => "swarmlet's proxy",
            Self::HaProxy => "HAProxy",
            Self::Direct => "direct",
        })
    }
}

pub(crate) fn measure(session: &mut Session) -> Result<()> {
    session.uses(format!(
        "the congestion control {}",
        crate::testbed::CONGESTION_CONTROL
    ));
    session.uses(peers::haproxy_version()?);
    let hosts = Hosts::start(2, &nodes::traffic_image()?)?;
    session.uses(peers::engine_version(&hosts[0])?);
    nodes::form(&[&hosts[0], &hosts[1]], "worker")?;
    for namespace in [hosts[0].namespace(), hosts[1].namespace(), hosts.client()] {
        tune_network(namespace.holder())?;
    }
    let servers = ways::Servers::start(&hosts)?;
    let window_ms = session.window_ms();
    for (place, entry) in [("same host", &hosts[1]), ("other host", &hosts[0])] {
        let mut ways = Ways::new(|row| servers.way(entry, row));
        for workload in [Workload::Connections, Workload::Requests, Workload::Bulk] {
            let comparison = Comparison {
                name: &format!("{}: {place}", workload.name()),
                about: workload.about(),
                rows: &ROWS,
                ratios: &RATIOS,
                rounds: session.rounds(),
            };
            session.compare(&comparison, |row| {
                ways.get(row)?.measure(workload, window_ms)
            })?;
        }
    }
    session.part(crate::killed::TABLE, |session| {
        killed::measure(session, &hosts)
    });
    Ok(())
}
