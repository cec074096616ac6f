//! Memory with many services and connections, and the time until a new host serves them.

use std::{
    fmt::Write as _,
    fs,
    io::{BufRead as _, BufReader, Write as _},
    net::SocketAddr,
    process::{Child, ChildStdout, Command, Stdio},
    time::{Duration, Instant},
};

use anyhow::{Context, Result, ensure};
use rustix::process::{Pid, Resource, getrlimit};
use serde_json::Value;
use swarmlet_integration_tests::{
    Host, Hosts, Image, Load, bench::resident_bytes, sibling_binary, wait_until,
};

use crate::network::{Path, join, process};

const SERVICES: u16 = 200;
const CONNECTIONS: u64 = 10_000;

/// The first of the published ports.
const FIRST_PORT: u16 = 10_001;

/// Time limit for each step. The engines take most of it to start the containers.
const LIMIT: Duration = Duration::from_secs(600);

/// The results.
pub(crate) struct Crowd {
    connections: u64,
    /// What the processes of a node use, with the larger value of both nodes.
    memory: Vec<(String, Memory)>,
    opened: Duration,
    published: Duration,
    reached: Duration,
}

/// Resident memory in megabytes.
struct Memory {
    daemon: f64,
    balancer: f64,
}

/// Measures on the two hosts of `path`, which have one service, and a third host.
pub(crate) fn measure(hosts: &Hosts, path: &Path) -> Result<Crowd> {
    let nodes = [&hosts[0], &hosts[1]];
    let mut memory = vec![("one service".to_owned(), Memory::of(nodes)?)];
    deploy(hosts)?;
    memory.push((format!("{SERVICES} more services"), Memory::of(nodes)?));

    // A relay needs two files for each connection, and some for everything else.
    let files = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
    let connections = CONNECTIONS.min(files / 5 * 2);
    let started = Instant::now();
    let mut idle = Idle::open(path, connections)?;
    let opened = started.elapsed();
    idle.answers()?;
    let what = format!("{connections} connections from one container to another");
    memory.push((what, Memory::of(nodes)?));

    let started = Instant::now();
    join(&hosts[0], &hosts[2])?;
    answer_all(hosts, &hosts[2])?;
    let published = started.elapsed();
    reach_all(&hosts[0], &hosts[2])?;
    let reached = started.elapsed();
    idle.answers().context("after a host has joined")?;
    idle.close()?;
    Ok(Crowd {
        connections,
        memory,
        opened,
        published,
        reached,
    })
}

/// Deploys a stack of many services, and waits until both hosts answer for all of them.
fn deploy(hosts: &Hosts) -> Result<()> {
    hosts.import(&Image::whoami()?)?;
    // Each host has a container from which others are reached.
    let mut text = "services:\n  probe: {image: whoami, deploy: {mode: global}}\n".to_owned();
    for port in ports() {
        writeln!(text, "  s{port}: {{image: whoami, ports: [\"{port}:80\"]}}")?;
    }
    let file = hosts.directory().join("crowd.yaml");
    fs::write(&file, text)?;
    let file = file.display().to_string();
    let deploy = ["stack", "deploy", "--detach", "-c", &file, "crowd"];
    hosts[0].swarmlet(&deploy)?.success()?;
    answer_all(hosts, &hosts[0])?;
    answer_all(hosts, &hosts[1])
}

fn ports() -> std::ops::Range<u16> {
    FIRST_PORT..FIRST_PORT + SERVICES
}

/// Waits until a host answers on all published ports.
fn answer_all(hosts: &Hosts, host: &Host) -> Result<()> {
    let targets: Vec<SocketAddr> = ports().map(|port| (host.address(), port).into()).collect();
    let load = Load {
        targets,
        concurrency: 4,
        ..Load::new((host.address(), FIRST_PORT).into(), SERVICES.into())
    };
    wait_until(LIMIT, &format!("answers of {}", host.name()), || {
        let report = load.clone().run(hosts.client())?;
        ensure!(report.failed() == 0, "{}", report.to_json());
        Ok(Some(()))
    })
}

/// Waits until a container on `host` has connected to each service by its address.
fn reach_all(manager: &Host, host: &Host) -> Result<()> {
    let shown = manager.swarmlet(&["network", "inspect", "crowd_default"])?;
    let shown: Value = serde_json::from_str(&shown.success()?)?;
    let services = shown[0]["Services"].as_array().context("no services")?;
    let addresses: Vec<_> = services
        .iter()
        .filter_map(|one| one["VIP"].as_str())
        .collect();
    ensure!(addresses.len() > usize::from(SERVICES), "{shown}");
    let filter = "label=swarmlet.service.name=crowd_probe";
    let client = wait_until(LIMIT, "a container on the new host", || {
        let listed = host
            .docker(&["ps", "--quiet", "--filter", filter])?
            .success()?;
        Ok(listed.lines().next().map(str::to_owned))
    })?;
    let client = process(host, &client)?;
    let connect = format!(
        "for address in {}; do until exec 3<>/dev/tcp/$address/80; do sleep 0.01; done; done",
        addresses.join(" ")
    );
    let output = enter(client)
        .args(["timeout", "60", "bash", "-c", &connect])
        .output()?;
    ensure!(
        output.status.success(),
        "not all services are reached: {output:?}"
    );
    Ok(())
}

/// A command in the network of a process.
fn enter(process: Pid) -> Command {
    let mut command = Command::new("nsenter");
    let process = process.as_raw_nonzero().to_string();
    command.args(["--target", &process, "--net"]);
    command
}

/// Open connections that do nothing.
struct Idle {
    client: Child,
    said: BufReader<ChildStdout>,
}

impl Idle {
    fn open(path: &Path, connections: u64) -> Result<Self> {
        let mut command = enter(path.client);
        command
            .arg(sibling_binary("bench-traffic")?)
            .args(["idle", "--target", &path.target.to_string()])
            .args(["--connections", &connections.to_string()])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped());
        let mut client = command.spawn().context("cannot start the client")?;
        let said = client.stdout.take().context("no output")?;
        let mut idle = Self {
            client,
            said: BufReader::new(said),
        };
        idle.expect("open")?;
        Ok(idle)
    }

    /// Waits for a line of the client.
    fn expect(&mut self, expected: &str) -> Result<()> {
        let mut line = String::new();
        self.said.read_line(&mut line)?;
        ensure!(
            line.trim() == expected,
            "the client said {line:?} instead of {expected}"
        );
        Ok(())
    }

    /// Checks that every connection works.
    fn answers(&mut self) -> Result<()> {
        let input = self.client.stdin.as_mut().context("no input")?;
        input.write_all(b"\n")?;
        self.expect("answered")
    }

    fn close(mut self) -> Result<()> {
        drop(self.client.stdin.take());
        let status = self.client.wait()?;
        ensure!(status.success(), "the client ended with {status}");
        Ok(())
    }
}

impl Memory {
    fn of(hosts: [&Host; 2]) -> Result<Self> {
        let largest = |process_of: fn(&Host) -> Result<Pid>| {
            let mut largest = 0;
            for host in hosts {
                largest = largest.max(resident_bytes(process_of(host)?)?);
            }
            Ok::<_, anyhow::Error>(largest as f64 / 1e6)
        };
        Ok(Self {
            daemon: largest(Host::daemon)?,
            balancer: largest(Host::balancer)?,
        })
    }
}

impl Crowd {
    /// The section of the report.
    pub(crate) fn text(&self) -> String {
        let mut text = format!(
            "## {SERVICES} services and a new host\n\n\
             Memory of a node with the named load, each added to the one before. The larger value of two nodes.\n\n\
             | | daemon, MB | balancer and relay, MB |\n|---|---|---|\n"
        );
        for (load, memory) in &self.memory {
            let (daemon, balancer) = (memory.daemon, memory.balancer);
            text.push_str(&format!("| {load} | {daemon:.0} | {balancer:.0} |\n"));
        }
        if self.connections < CONNECTIONS {
            text.push_str(&format!(
                "\nThis machine's limit of open files does not allow {CONNECTIONS} connections: a relay needs two files for each.\n"
            ));
        }
        text + &format!(
            "\nThe {} connections were opened one after the other, in {:.1} s. Then a third host joined. It answered for \
             all published ports {:.1} s after the start of `swarmlet join`, and a container on it reached all services \
             after {:.1} s. Every open connection still worked.\n\n",
            self.connections,
            self.opened.as_secs_f64(),
            self.published.as_secs_f64(),
            self.reached.as_secs_f64()
        )
    }
}
