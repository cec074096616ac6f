//! The leader is killed, and then a host is lost.

use anyhow::{Context, Result, ensure};
use swarmlet_integration_tests::{Signal, wait_until};

use super::{Tour, clients::CLIENTS, data::ORDERS};
use crate::{cluster::LATER, laptop::STATE};

impl Tour<'_> {
    /// Another manager takes writes, the killed one catches up, and no container restarts.
    pub(super) fn the_leader_is_killed(&self) -> Result<()> {
        let (cluster, hosts) = (self.cluster, self.hosts());
        let starts = || anyhow::Ok([self.starts("shop_web")?, self.starts("shop_db")?]);
        let before = starts()?;
        let leader = cluster.leader(hosts[0])?;
        let (machine, other) = (&self.machines[leader], hosts[(leader + 1) % hosts.len()]);
        let daemon = machine.process(&format!("{STATE}/daemon.pid"))?;
        hosts[leader].signal(daemon, Signal::KILL)?;
        cluster.wait_for_write(other, "leader=was-killed")?;
        machine.done("systemctl start swarmlet")?;
        wait_until(LATER, "the write through the killed manager", || {
            let node = machine.done(&format!("swarmlet node inspect {}", other.name()))?;
            Ok(node.contains("was-killed").then_some(()))
        })?;
        cluster.all_ready()?;
        self.serves(&hosts, "two")?;
        let after = starts()?;
        ensure!(after == before, "the starts {before:?} became {after:?}");
        Ok(())
    }

    /// The other hosts replace its tasks. Only requests that they have already sent to it may fail.
    pub(super) fn a_host_is_lost(&self) -> Result<()> {
        let (home, orders) = (self.home()?, self.read(ORDERS)?);
        let nodes = self.running("shop_web")?.into_iter().map(|task| task.node);
        let name = nodes.filter(|node| *node != home).max();
        let name = name.context("all tasks run on the host of the database")?;
        let (lost, others): (Vec<_>, Vec<_>) = self
            .cluster
            .hosts
            .iter()
            .partition(|host| host.name() == name);
        let failures = self.under_load(&others, || {
            self.cluster.hosts.disconnect(lost[0])?;
            lost[0].pull_the_plug()?;
            wait_until(LATER, "a node that is down", || {
                let nodes = self.cluster.nodes(others[0])?;
                ensure!(nodes[&name]["Status"] == "Down", "{nodes:?}");
                Ok(Some(()))
            })?;
            self.serves(&others, "two").map(drop)
        })?;
        // Each host notices the loss by itself, so a client can lose one request through each.
        let most = CLIENTS * others.len() as u64;
        ensure!(failures.values().sum::<u64>() <= most, "{failures:?}");
        for host in others {
            ensure!(self.sql(host, ORDERS)? == orders, "the orders have changed");
        }
        ensure!(self.done("node ls")?.contains("Down"));
        Ok(())
    }
}
