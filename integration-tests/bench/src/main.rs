//! Measures swarmlet and the programs that users compare it with.
//!
//! This crate must not depend on swarmlet's internals: it runs the binary, on the hosts of `integration-tests`.
//!
//! Each subcommand sets its contenders up and says how to measure one turn. [`session`] runs the rounds, [`busy`]
//! decides whether they count, and [`report`] writes all results. Start reading at [`session`].

mod busy;
mod chart;
mod client;
mod cluster;
mod commands;
mod distance;
mod killed;
mod lb;
mod mesh;
mod network;
mod node;
mod nodes;
mod outliers;
mod peers;
mod report;
mod scale;
mod session;
mod summary;
mod table;
mod testbed;
mod tls;
mod traffic;
mod usage;
mod way;

use anyhow::Result;
use clap::Parser;

use session::{Options, Session};

/// Measures swarmlet and the programs that users compare it with. Needs root and an idle machine.
///
/// SWARMLET_BIN names the program to measure; by default it is the one in the directory of this program.
#[derive(Parser)]
#[command(name = "bench")]
enum Command {
    /// The stand-alone balancer, compared with HAProxy, nginx and nft.
    Lb(Options),
    /// The cost of HTTPS and of routes, compared with HAProxy.
    Tls(Options),
    /// Uploads and downloads with a long round trip, compared with HAProxy and nginx.
    Distance(Options),
    /// Clients of ten servers of which one is bad, compared with HAProxy and nginx.
    Outliers(Options),
    /// Published ports of a cluster, compared with nft and HAProxy.
    Mesh(Options),
    /// Connections between containers, compared with Docker Swarm's overlay network.
    Network(Options),
    /// A node's balancer while ports are published and the node is upgraded.
    Node {
        #[command(flatten)]
        options: Options,
        #[command(flatten)]
        sizes: node::Sizes,
    },
    /// Scaling and recovery, compared with Docker Swarm on the same engines.
    Cluster {
        #[command(flatten)]
        options: Options,
        #[command(flatten)]
        instead: cluster::Instead,
    },
    /// Commands through each interface, compared with Docker and plain tools.
    Commands(Options),
    /// What idle nodes cost, compared with Docker Swarm, and how a large cluster works.
    Scale {
        #[command(flatten)]
        options: Options,
        /// Nodes of the large cluster.
        #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u8).range(20..=250))]
        nodes: u8,
    },
    /// The client and the server that the benchmarks start.
    #[command(subcommand)]
    Traffic(traffic::Command),
}

fn main() -> Result<()> {
    match Command::parse() {
        Command::Lb(options) => Session::run(lb::SUBJECT, options, lb::measure),
        Command::Tls(options) => Session::run(tls::SUBJECT, options, tls::measure),
        Command::Distance(options) => Session::run(distance::SUBJECT, options, distance::measure),
        Command::Commands(options) => Session::run(commands::SUBJECT, options, commands::measure),
        Command::Outliers(options) => Session::run(outliers::SUBJECT, options, outliers::measure),
        Command::Mesh(options) => Session::run(mesh::SUBJECT, options, mesh::measure),
        Command::Network(options) => Session::run(network::SUBJECT, options, network::measure),
        Command::Node { options, sizes } => {
            Session::run(node::SUBJECT, options, |it| node::measure(it, &sizes))
        }
        Command::Cluster { options, instead } => Session::run(instead.subject(), options, |it| {
            cluster::measure(it, &instead)
        }),
        Command::Scale { options, nodes } => Session::run(scale::SUBJECT, options, |it| {
            scale::measure(it, nodes);
            Ok(())
        }),
        Command::Traffic(command) => traffic::run(command),
    }
}
