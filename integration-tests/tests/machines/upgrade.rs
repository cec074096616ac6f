//! Upgrades both machines from the previous release, while clients use them.

use std::{
    io::{Read, Write},
    net::TcpStream,
    time::Duration,
};

use anyhow::{Context, Result, anyhow, ensure};
use swarmlet_integration_tests::machines::{Laptop, Machine, eventually};

use crate::{cluster, release::Release, shop, system};

pub(crate) fn disturbs_no_client(laptop: &Laptop) -> Result<()> {
    let machines = laptop.machines();
    let before = containers(laptop)?;
    let balancers = [balancer(machines[0])?, balancer(machines[1])?];
    let mut connections = [connect(laptop, machines[0])?, connect(laptop, machines[1])?];
    let load = shop::start_load(laptop, shop::WEB)?;

    let release = Release::current(laptop)?;
    release.install_package(machines[1])?;
    cluster::nodes_are_ready(laptop)?;
    cluster::up(laptop, &release, "")?;
    for (machine, old) in machines.into_iter().zip(balancers) {
        eventually("a new balancer", || {
            ensure!(balancer(machine)? != old, "process {old} still serves");
            Ok(())
        })?;
        system::mark_journal(machine)?;
        // needrestart sees the replaced program of the old balancer, and must leave it alone.
        let said = machine.done("needrestart -l -r a 2>&1")?;
        let deferred = said.split_once("deferred").unwrap_or_default().1;
        ensure!(deferred.contains("swarmlet-lb-"), "needrestart: {said}");
    }
    eprintln!("{}", laptop.done(shop::DEPLOY)?);

    shop::finish_load(load)?;
    for connection in &mut connections {
        echo(connection).context("a connection from before the upgrade is lost")?;
    }
    let after = containers(laptop)?;
    ensure!(
        after == before,
        "containers before: {before:#?}, after: {after:#?}"
    );
    shop::wait_for_answers(laptop)
}

/// The containers of both machines, with their start times. Those of steps and jobs have ended.
fn containers(laptop: &Laptop) -> Result<Vec<String>> {
    let list = "docker inspect --format '{{.Name}} {{.Id}} {{.State.StartedAt}}' $(docker ps --all --quiet | sort)";
    laptop
        .machines()
        .iter()
        .map(|machine| machine.done(list))
        .collect()
}

/// The process id of the balancer that accepts connections.
fn balancer(machine: Machine<'_>) -> Result<String> {
    machine.done("cat /var/lib/swarmlet/lb.pid")
}

/// Opens a connection that lasts, like that of a database client.
fn connect(laptop: &Laptop, machine: Machine<'_>) -> Result<TcpStream> {
    let target = (machine.address(), shop::ECHO);
    let thread = laptop
        .namespace()
        .thread(move || TcpStream::connect(target))?;
    let mut connection = thread
        .join()
        .map_err(|_| anyhow!("the thread panicked"))???;
    connection.set_read_timeout(Some(Duration::from_secs(60)))?;
    echo(&mut connection)?;
    Ok(connection)
}

fn echo(connection: &mut TcpStream) -> Result<()> {
    connection.write_all(b"ping")?;
    let mut answer = [0; 4];
    connection.read_exact(&mut answer)?;
    ensure!(&answer == b"ping", "the answer is {answer:?}");
    Ok(())
}
