//! The two systems, with a common interface.

use std::{fmt, time::Duration};

use anyhow::{Context, Result};
use serde_json::Value;
use swarmlet_integration_tests::{Host, Hosts, Output, Signal, swarmlet_binary};

use crate::nodes;

/// The service for all measurements.
pub(crate) const SERVICE: &str = "bench";

/// The network of Docker Swarm's service.
const OVERLAY: &str = "cluster";

/// Maximum duration of a measurement.
pub(crate) const LIMIT: Duration = Duration::from_secs(120);

/// Time after which a command that waits for a leader is cancelled and repeated.
const PATIENCE: Duration = Duration::from_secs(20);

/// The system that manages the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum System {
    Swarmlet,
    Swarm,
}

impl fmt::Display for System {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            Self::Swarmlet => "swarmlet",
            Self::Swarm => "Docker Swarm",
        })
    }
}

impl System {
    /// Runs a command of the system.
    pub(crate) fn run(self, host: &Host, args: &[&str]) -> Result<Output> {
        match self {
            Self::Swarmlet => host.run_within(PATIENCE, swarmlet_binary()?, args),
            Self::Swarm => host.run_within(PATIENCE, "docker", args),
        }
    }

    /// Creates a cluster with three managers.
    pub(crate) fn begin(self, hosts: &Hosts) -> Result<()> {
        let all = Vec::from_iter(hosts);
        match self {
            Self::Swarmlet => nodes::form(&all, "manager"),
            Self::Swarm => {
                nodes::form_swarm(&all, "manager")?;
                nodes::create_overlay(&hosts[0], OVERLAY)
            }
        }
    }

    /// Creates the service with one replica in a network of the cluster, without waiting.
    pub(crate) fn create(self, host: &Host) -> Result<()> {
        // The image exists on every host and in no registry.
        let create = [
            "service",
            "create",
            "--detach",
            "--no-resolve-image",
            "--name",
            SERVICE,
        ];
        let network: &[&str] = match self {
            Self::Swarmlet => &[],
            // The address of a service would need IPVS, which not every kernel has.
            Self::Swarm => &["--network", OVERLAY, "--endpoint-mode", "dnsrr"],
        };
        self.run(host, &[&create, network, &["whoami"]].concat())?
            .success()
            .map(drop)
    }

    /// Changes the number of replicas, without waiting.
    pub(crate) fn scale(self, host: &Host, replicas: usize) -> Result<Output> {
        let target = format!("{SERVICE}={replicas}");
        self.run(host, &["service", "scale", "--detach", &target])
    }

    /// Changes the number of replicas and waits, which is the default of the command.
    pub(crate) fn scale_attached(self, host: &Host, replicas: usize) -> Result<()> {
        let target = format!("{SERVICE}={replicas}");
        self.run(host, &["service", "scale", &target])?
            .success()
            .map(drop)
    }

    /// Number of ready nodes.
    pub(crate) fn ready(self, host: &Host) -> Result<usize> {
        let nodes = self.nodes(host)?;
        Ok(nodes
            .iter()
            .filter(|node| node["Status"] == "Ready")
            .count())
    }

    /// The leader's host.
    pub(crate) fn leader(self, hosts: &Hosts) -> Result<&Host> {
        let nodes = self.nodes(&hosts[0])?;
        let leader = nodes.iter().find(|node| node["ManagerStatus"] == "Leader");
        let leader = leader.with_context(|| format!("no leader in {nodes:?}"))?;
        hosts
            .iter()
            .find(|host| leader["Hostname"] == host.name())
            .context("the leader is none of the hosts")
    }

    /// Kills the manager of a host permanently: the daemon with its supervisor, or the engine
    /// that contains the manager.
    pub(crate) fn kill_manager(self, host: &Host) -> Result<()> {
        match self {
            Self::Swarmlet => {
                host.signal(host.supervisor()?, Signal::KILL)?;
                host.signal(host.daemon()?, Signal::KILL)
            }
            Self::Swarm => host.signal(host.engine().dockerd()?, Signal::KILL),
        }
    }

    fn nodes(self, host: &Host) -> Result<Vec<Value>> {
        let format = match self {
            Self::Swarmlet => "json",
            Self::Swarm => "{{json .}}",
        };
        let listed = self.run(host, &["node", "ls", "--format", format])?;
        let text = listed.success()?;
        let node = |line| serde_json::from_str(line).with_context(|| format!("not JSON: {line}"));
        text.lines().map(node).collect()
    }
}
