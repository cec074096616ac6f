//! Compares connections between containers with Docker Swarm's overlay network on the same engines. See
//! `network/method.md`.

mod crowd;
mod idle;
mod ways;

use std::fmt;

use anyhow::Result;
use swarmlet_integration_tests::Hosts;

use crate::{
    nodes, peers,
    report::Subject,
    session::{Comparison, Session},
    way::{Ways, Workload},
};
use ways::{Networks, Place};

pub(crate) const SUBJECT: Subject = Subject {
    name: "network",
    title: "Connections between containers compared with Docker Swarm",
    method: include_str!("network/method.md"),
};

/// What is between the client and the server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Row {
    Kernel,
    Overlay,
    KernelAgain,
    Relay,
    Auto,
    Haproxies,
    Direct,
}

const ROWS: [Row; 7] = [
    Row::Kernel,
    Row::Overlay,
    Row::KernelAgain,
    Row::Relay,
    Row::Auto,
    Row::Haproxies,
    Row::Direct,
];

const RATIOS: [(Row, Row); 6] = [
    (Row::Auto, Row::Overlay),
    (Row::Relay, Row::Haproxies),
    (Row::Kernel, Row::Overlay),
    (Row::Kernel, Row::Relay),
    (Row::Kernel, Row::KernelAgain),
    (Row::Relay, Row::Overlay),
];

const WORKLOADS: [Workload; 4] = [
    Workload::RoundTrip,
    Workload::Requests,
    Workload::Connections,
    Workload::Bulk,
];

impl fmt::Display for Row {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            Self::Kernel => "kernel",
            Self::Overlay => "overlay",
            Self::KernelAgain => "kernel (again)",
            Self::Relay => "relay",
            Self::Auto => "auto",
            Self::Haproxies => "two HAProxies",
            Self::Direct => "direct",
        })
    }
}

pub(crate) fn measure(session: &mut Session) -> Result<()> {
    session.uses(format!(
        "the congestion control {}",
        crate::testbed::CONGESTION_CONTROL
    ));
    let count = 2 + u8::from(session.selects(crowd::TABLE));
    let hosts = Hosts::start(count, &nodes::traffic_image()?)?;
    session.uses(peers::engine_version(&hosts[0])?);
    session.uses(peers::haproxy_version()?);
    let networks = Networks::start(&hosts)?;
    let mut ways = Ways::new(|(row, place)| networks.way(row, place));
    // First, because a relay would reuse the memory that an earlier load has freed.
    session.once(idle::TABLE, idle::ABOUT, || {
        idle::measure(
            &ways.get((Row::Relay, Place::OneHost))?,
            &ways.get((Row::Relay, Place::TwoHosts))?,
        )
    });
    let window_ms = session.window_ms();
    for (place, name) in [(Place::OneHost, "one host"), (Place::TwoHosts, "two hosts")] {
        // Between hosts, `auto` is the relay.
        let absent = if place == Place::OneHost {
            Row::Haproxies
        } else {
            Row::Auto
        };
        let rows = Vec::from_iter(ROWS.into_iter().filter(|row| *row != absent));
        for workload in WORKLOADS {
            let comparison = Comparison {
                name: &format!("{}: {name}", workload.name()),
                about: workload.about(),
                rows: &rows,
                ratios: &RATIOS,
                rounds: session.rounds(),
            };
            session.compare(&comparison, |row| {
                ways.get((row, place))?.measure(workload, window_ms)
            })?;
        }
    }
    session.once(crowd::TABLE, crowd::ABOUT, || {
        crowd::measure(&hosts, &ways.get((Row::Relay, Place::TwoHosts))?)
    });
    Ok(())
}
