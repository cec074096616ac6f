//! Container networks with the kernel path.

use std::collections::BTreeMap;

use anyhow::{Context, Result, ensure};
use swarmlet_integration_tests::{Image, sibling_binary, swarmlet_binary};

use super::{all_use, count, listener, status};
use crate::cluster::Cluster;
use crate::network::private::{CREATE, internal_containers_reach_only_their_network};
use crate::network::{members, networks_are_separate, peer};
use crate::upgrade::run;

/// The services that the checks of the relay's tests expect.
fn start(cluster: &Cluster) -> Result<()> {
    let image = Image::new("peer", &sibling_binary("network-peer")?, &[]);
    cluster.hosts.import(&image)?;
    cluster.make_swarm(1)?;
    for line in [
        "network create --forward kernel --internal inner".to_owned(),
        "network create --forward kernel outer".to_owned(),
        format!(
            "{CREATE} --name web --mode global --network outer -p 8080:80,forward=kernel peer serve 80"
        ),
        format!("{CREATE} --name jail --mode global --network inner peer serve 80"),
        format!("{CREATE} --name db --replicas 2 --network inner peer serve 80"),
    ] {
        run(&cluster.hosts[0], &swarmlet_binary()?, &line)?;
    }
    ["web", "jail", "db"]
        .into_iter()
        .try_for_each(|it| all_use(cluster, it, "kernel"))
}

/// The relay would show its own address to the task on the client's host.
fn tasks_take_turns_and_see_the_client(cluster: &Cluster) -> Result<()> {
    let (_, clients) = members(cluster, "inner", "jail")?;
    for host in cluster.hosts.iter() {
        let client = clients.iter().find(|task| task.node == host.name());
        let client = &client.context("no task of jail")?.address;
        let before = count(&listener(host, "db")?, "connections");
        let mut answers: BTreeMap<String, u32> = BTreeMap::new();
        for _ in 0..6 {
            let said = peer(host, "jail", &["ask", "db:80"])?.success()?;
            ensure!(
                said.trim().ends_with(client.as_str()),
                "{said}, not {client}"
            );
            *answers.entry(said).or_default() += 1;
        }
        ensure!(answers.values().eq(&[3, 3]), "{answers:?}");
        ensure!(count(&listener(host, "db")?, "connections") == before + 6);
    }
    Ok(())
}

fn a_task_of_another_host_is_reached_at_its_address(cluster: &Cluster) -> Result<()> {
    let host = &cluster.hosts[0];
    let (_, tasks) = members(cluster, "inner", "db")?;
    let other = tasks.iter().find(|task| task.node != host.name());
    let address = format!("{}:80", other.context("no task elsewhere")?.address);
    let before = status(host)?["kernel_path"].take();
    ensure!(before["networks"][0]["path"] == "kernel", "{before}");
    peer(host, "jail", &["ask", &address])?.success()?;
    let after = status(host)?["kernel_path"].take();
    let [before, after] = [before, after].map(|it| it["totals"]["opened"].as_u64());
    ensure!(after > before, "{before:?}, {after:?}");
    Ok(())
}

fn an_update_loses_no_connection(cluster: &Cluster) -> Result<()> {
    let host = &cluster.hosts[0];
    let before = count(&listener(host, "db")?, "connections");
    let answers = std::thread::scope(|scope| {
        let load = scope.spawn(|| peer(host, "jail", &["load", "db:80", "10"]));
        cluster.swarmlet(&["service", "update", "--force", "db"])?;
        load.join().unwrap()?.success()
    })?;
    let answers: u64 = answers.trim().parse()?;
    let carried = count(&listener(host, "db")?, "connections") - before;
    ensure!(
        carried * 10 >= answers * 9,
        "{carried} of {answers} in the kernel"
    );
    Ok(())
}

#[test]
fn containers_reach_their_networks_and_no_others() -> Result<()> {
    let cluster = Cluster::of(2)?;
    start(&cluster)?;
    tasks_take_turns_and_see_the_client(&cluster)?;
    a_task_of_another_host_is_reached_at_its_address(&cluster)?;
    internal_containers_reach_only_their_network(&cluster)?;
    networks_are_separate(&cluster, "kernel")?;
    all_use(&cluster, "hidden", "kernel")?;
    an_update_loses_no_connection(&cluster)
}
