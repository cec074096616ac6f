//! Measures one node's balancer while its cluster changes: how soon a published port accepts
//! connections, and whether replacing the balancer breaks connections.
//!
//! The node is a cluster with a single member and the process runtime, in a network namespace.
//! The benchmark uses the same commands as a user. See `node/method.md` for the measurements.

mod member;
mod ports;
mod upgrades;

use anyhow::{Result, ensure};
use clap::Args;

use crate::{report::Subject, session::Session};
use member::Node;

pub(crate) const SUBJECT: Subject = Subject {
    name: "node",
    title: "A node's balancer while its cluster changes",
    method: include_str!("node/method.md"),
};

#[derive(Args)]
pub(crate) struct Sizes {
    /// Ports to publish one after the other, and as many again at once.
    #[arg(long, default_value_t = 1_000, value_parser = clap::value_parser!(u16).range(1..=5_000))]
    ports: u16,
    /// Upgrades of the program.
    #[arg(long, default_value_t = 20)]
    upgrades: usize,
}

pub(crate) fn measure(session: &mut Session, sizes: &Sizes) -> Result<()> {
    let node = Node::start()?;
    let row = |sample| Ok(vec![("swarmlet".to_owned(), sample)]);
    let mut flaws = Vec::new();
    session.once("upgrades", "Upgrades of the node under load.", || {
        let replaced = upgrades::measure(&node, sizes.upgrades)?;
        flaws = replaced.flaws();
        row(replaced.sample())
    });
    let about = format!(
        "One service with {} ports. Each port must answer a request.",
        sizes.ports
    );
    session.once("ports at once", &about, || {
        row(ports::at_once(&node, sizes.ports)?)
    });
    let about = format!(
        "{} services with one port each: the time until it accepts connections.",
        sizes.ports
    );
    session.once("single ports", &about, || {
        row(ports::singly(&node, sizes.ports)?)
    });
    ensure!(flaws.is_empty(), "{}", flaws.join("; "));
    Ok(())
}
