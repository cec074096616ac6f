//! A published port with the kernel path, from the choice to `leave`.

use std::fs;
use std::net::TcpStream;
use std::thread::sleep;
use std::time::Duration;

use anyhow::{Result, ensure};
use swarmlet_integration_tests::{Host, swarmlet_binary, wait_until};

use super::{PUBLISH, all_use, count, in_the_kernel, listener, status};
use crate::cluster::{Cluster, LATER, SOON, at};
use crate::faults::limits::{connect, exchange};
use crate::network::{nothing_is_left_in_the_kernel, replace_daemon_and_balancer};
use crate::updates::traffic::Traffic;
use crate::upgrade::switch;

/// One on each host.
const TASKS: usize = 3;

/// A connection to each task, through the first host.
struct Open(Vec<TcpStream>);

impl Open {
    fn new(cluster: &Cluster) -> Result<Self> {
        all_use(cluster, "ng", "kernel")?;
        let target = at(&cluster.hosts[0], 80);
        let open = move || (0..TASKS).map(|_| connect(target)).collect();
        let streams: std::io::Result<_> = cluster.hosts.client().thread(open)?.join().unwrap()?;
        let mut open = Self(streams?);
        open.work()?;
        Ok(open)
    }

    /// Each connection is served, and its task sees the client's address, which the proxy would hide.
    fn work(&mut self) -> Result<()> {
        for stream in &mut self.0 {
            let answer = exchange(stream)?;
            let client = format!("Remote: [::ffff:{}]:", stream.local_addr()?.ip());
            ensure!(answer.contains(&client), "{answer}");
        }
        Ok(())
    }
}

fn serving() -> Result<Cluster> {
    let cluster = Cluster::start(1)?;
    let flags = ["--name=ng", "--replicas=3", "--drain-timeout=2m"];
    cluster.create(&[&flags[..], &["-p", PUBLISH, "whoami"]].concat())?;
    cluster.all_answer(80)?;
    Ok(cluster)
}

fn doctor(host: &Host) -> Result<String> {
    Ok(host.swarmlet(&["doctor"])?.stdout)
}

fn connections_are_reported(cluster: &Cluster) -> Result<()> {
    let host = &cluster.hosts[0];
    let shown = cluster.swarmlet(&["lb", "status"])?;
    let is_row = |line: &str| {
        line.split_whitespace()
            .take(5)
            .eq(["port", "80", "ng", "kernel", "3"])
    };
    ensure!(shown.lines().any(is_row), "{shown}");
    ensure!(count(&status(host)?["listeners"][0], "active") == 3);
    let found = doctor(host)?;
    ensure!(
        found.contains("port 80 of service ng uses the kernel path"),
        "{found}"
    );
    let page = [
        "--silent",
        "--noproxy",
        "*",
        "http://127.0.0.1:2378/metrics",
    ];
    let page = host.run("curl", &page)?.success()?;
    let series = r#"swarmlet_kernel_path_connections_active{port="80",service="ng"} 3"#;
    ensure!(page.contains(series), "{page}");
    Ok(())
}

/// Another file counts as another program.
fn upgrade(cluster: &Cluster) -> Result<()> {
    let program = cluster.hosts.directory().join("swarmlet-next");
    fs::copy(swarmlet_binary()?, &program)?;
    let mut hosts = cluster.hosts.iter();
    hosts.try_for_each(|host| switch(cluster, host, &program))
}

/// The daemons that count these connections have not seen them begin.
fn a_drain_waits(cluster: &Cluster, mut open: Open) -> Result<()> {
    cluster.swarmlet(&["service", "scale", "--detach", "ng=1"])?;
    wait_until(SOON, "draining tasks", || {
        let shown = cluster.swarmlet(&["lb", "status"])?;
        Ok((shown.matches(" draining ").count() == TASKS - 1).then_some(()))
    })?;
    // Without connections, a drain takes a fraction of this.
    sleep(Duration::from_secs(3));
    open.work()?;
    ensure!(cluster.names()?.len() == TASKS);
    drop(open);
    wait_until(SOON, "the end of the drained tasks", || {
        Ok((cluster.names()?.len() == 1).then_some(()))
    })
}

#[test]
fn connections_outlast_restarts_and_an_upgrade_and_delay_a_drain() -> Result<()> {
    let cluster = serving()?;
    let mut open = Open::new(&cluster)?;
    connections_are_reported(&cluster)?;
    replace_daemon_and_balancer(&cluster)?;
    open.work()?;
    upgrade(&cluster)?;
    open.work()?;
    in_the_kernel(&cluster, 0, || drop(cluster.all_answer(80).unwrap()))?;
    ensure!(count(&listener(&cluster.hosts[0], "ng")?, "active") >= 3);
    a_drain_waits(&cluster, open)?;
    cluster.swarmlet(&["service", "scale", "ng=3"])?;
    let listed = doctor(&cluster.hosts[1])?;
    ensure!(listed.contains("program of the kernel path"), "{listed}");
    nothing_is_left_in_the_kernel(&cluster)
}

fn a_closed_port_is_explained(cluster: &Cluster) -> Result<()> {
    let [manager, worker] = [&cluster.hosts[0], &cluster.hosts[1]];
    let has_alarm =
        || Ok::<_, anyhow::Error>(doctor(manager)?.contains("cannot use the kernel path"));
    ensure!(!has_alarm()?);
    cluster.hosts.close_port(2373)?;
    all_use(cluster, "ng", "proxy")?;
    let found = doctor(worker)?;
    let is_warning = |line: &str| line.contains("warning") && line.contains("ng uses the proxy");
    ensure!(found.lines().any(is_warning), "{found}");
    ensure!(
        found.contains("open TCP port 2373 between the nodes"),
        "{found}"
    );
    wait_until(LATER, "an alarm", || Ok(has_alarm()?.then_some(())))?;
    let found = doctor(worker)?;
    let is_own_alarm = |line: &str| line.contains("impaired") && line.contains(worker.name());
    ensure!(!found.lines().any(is_own_alarm), "{found}");
    cluster.hosts.open_ports()?;
    all_use(cluster, "ng", "kernel")?;
    wait_until(LATER, "the end of the alarm", || {
        Ok((!has_alarm()?).then_some(()))
    })
}

fn publish(cluster: &Cluster, port: &str) -> Result<()> {
    let words = [
        "service",
        "update",
        "--publish-rm=80:80",
        "--publish-add",
        port,
        "ng",
    ];
    cluster.swarmlet(&words).map(drop)
}

#[test]
fn the_proxy_takes_over_and_hands_back_without_a_failed_request() -> Result<()> {
    let cluster = serving()?;
    let mut open = Open::new(&cluster)?;
    let before = cluster.started()?;
    let traffic = Traffic::start(&cluster, 80)?;
    a_closed_port_is_explained(&cluster)?;
    open.work()?;
    publish(&cluster, "80:80")?;
    wait_until(SOON, "the proxy's connections", || {
        let status = status(&cluster.hosts[0])?;
        Ok((status["kernel_path"]["listeners"][0]["path"] == "proxy").then_some(()))
    })?;
    open.work()?;
    publish(&cluster, PUBLISH)?;
    in_the_kernel(&cluster, 5, || sleep(Duration::from_secs(1)))?;
    publish(&cluster, "80:80")?;
    traffic.untouched("a closed port, and the kernel path switched off and on");
    ensure!(cluster.started()? == before, "a task was replaced");

    // Longer than the program stays without connections.
    sleep(Duration::from_secs(5));
    open.work()?;
    drop(open);
    wait_until(LATER, "hosts without the kernel path", || {
        for host in cluster.hosts.iter() {
            let (status, found) = (status(host)?, doctor(host)?);
            ensure!(status["kernel_path"].is_null(), "{status}");
            ensure!(!found.contains("kernel path"), "{found}");
        }
        Ok(Some(()))
    })?;
    cluster.all_answer(80).map(drop)
}
