//! Runs one measurement: starts all processes, measures for a second, and stops them.

use std::{
    io::{BufRead as _, BufReader},
    net::{Ipv4Addr, SocketAddr},
    process::{Child, Command, Stdio},
    time::Duration,
};

use anyhow::{Context, Result, ensure};
use swarmlet_integration_tests::Pid;

use super::{
    cell::{Cell, Workload},
    contender::{Contender, Running, pinned},
};
use crate::{
    client::{self, Client, traffic},
    table::{Figure, Sample},
    testbed::Testbed,
    usage::{cpu_time, machine_time},
};

/// Number of endpoints for each port of the balancer.
pub(crate) const ENDPOINTS: u16 = 4;

/// Small requests during bulk transfers are few, so they are measured for longer.
const MIXED_FACTOR: u64 = 2;

/// The parameters of a measurement.
pub(crate) struct Setup<'a> {
    pub(crate) testbed: &'a Testbed,
    pub(crate) cell: Cell,
    pub(crate) balancer: Ipv4Addr,
    pub(crate) server: Ipv4Addr,
    window_ms: u64,
}

impl<'a> Setup<'a> {
    /// `turn` selects the addresses.
    pub(crate) fn new(testbed: &'a Testbed, cell: Cell, turn: u16, window_ms: u64) -> Self {
        let (balancer, server) = testbed.addresses(cell.route, turn);
        Self {
            testbed,
            cell,
            balancer,
            server,
            window_ms,
        }
    }

    /// Ports of the balancer, each with the first port of its endpoints. Bulk data has a
    /// separate server, because otherwise small answers would already wait in the server.
    pub(crate) fn listeners(&self) -> [(u16, u16); 2] {
        [(self.small_port(), 9000), (self.bulk_port(), 9100)]
    }

    /// The control socket of swarmlet's balancer, for `swarmlet lb status`.
    pub(crate) fn control(&self) -> std::path::PathBuf {
        self.testbed.directory().join("lb.sock")
    }

    pub(crate) fn small_port(&self) -> u16 {
        8000
    }

    pub(crate) fn bulk_port(&self) -> u16 {
        8100
    }

    /// The address that the client connects to.
    pub(crate) fn target(&self, contender: Contender, port: u16) -> SocketAddr {
        match contender {
            Contender::Direct => (self.server, port + 1000).into(),
            _ => (self.balancer, port).into(),
        }
    }

    /// A command that runs its arguments in the client's place.
    pub(crate) fn client(&self) -> Command {
        pinned(
            self.testbed.client(self.cell.route),
            self.cell.layout.others(),
        )
    }
}

/// The first port of the endpoints for small requests.
fn first_port(setup: &Setup<'_>) -> u16 {
    setup.listeners()[0].1
}

/// The server processes, one for small requests and one for bulk data.
pub(crate) struct Servers(Vec<Child>);

impl Servers {
    pub(crate) fn start(setup: &Setup<'_>) -> Result<Self> {
        let mut servers = Self(Vec::new());
        for (_, first) in setup.listeners() {
            servers.0.push(Self::one(setup, first, ENDPOINTS)?);
        }
        Ok(servers)
    }

    /// Starts a separate process for each endpoint of small requests, so that each can be
    /// killed.
    pub(crate) fn start_singly(setup: &Setup<'_>) -> Result<Self> {
        let mut servers = Self(Vec::new());
        for number in 0..ENDPOINTS {
            servers
                .0
                .push(Self::one(setup, first_port(setup) + number, 1)?);
        }
        Ok(servers)
    }

    /// Kills one server with SIGKILL, and returns once its sockets are closed.
    pub(crate) fn kill(&mut self, number: usize) -> Result<()> {
        self.0[number].kill()?;
        self.0[number].wait()?;
        Ok(())
    }

    /// Restarts a killed server.
    pub(crate) fn revive(&mut self, setup: &Setup<'_>, number: usize) -> Result<()> {
        let port = first_port(setup) + u16::try_from(number)?;
        self.0[number] = Self::one(setup, port, 1)?;
        Ok(())
    }

    fn one(setup: &Setup<'_>, port: u16, ports: u16) -> Result<Child> {
        let namespace = setup.testbed.server(setup.cell.route);
        let words = format!("backend --port {port} --ports {ports}");
        let mut server = traffic(pinned(namespace, setup.cell.layout.others()), &words)?
            // The server ends when its standard input closes.
            .stdin(Stdio::piped())
            .spawn()
            .context("cannot start the server")?;
        let stdout = server.stdout.take().context("no standard output")?;
        let mut line = String::new();
        BufReader::new(stdout).read_line(&mut line)?;
        ensure!(line == "ready\n", "the server said {line:?}");
        Ok(server)
    }

    fn cpu_times(&self) -> Result<Vec<Duration>> {
        let times = self.0.iter().map(Pid::from_child).map(cpu_time);
        times.collect()
    }
}

impl Drop for Servers {
    fn drop(&mut self) {
        for server in &mut self.0 {
            // This fails only if the process has already ended.
            let _ = server.kill();
            let _ = server.wait();
        }
    }
}

/// The reports of the clients, and the processor time of the servers meanwhile.
pub(crate) struct Outcome {
    /// One report for each client, small requests before bulk data.
    reports: Vec<client::Outcome>,
    servers: Vec<Duration>,
    seconds: f64,
}

/// Runs the clients of the workload.
pub(crate) fn work(setup: &Setup<'_>, contender: Contender, servers: &Servers) -> Result<Outcome> {
    let before = servers.cpu_times()?;
    let begun = std::time::Instant::now();
    let (small, bulk) = (setup.small_port(), setup.bulk_port());
    let (loads, factor): (&[_], _) = match setup.cell.workload {
        Workload::Short {
            client_closes: true,
        } => (&[(small, "short --client-closes --connections 32")], 1),
        Workload::Short { .. } => (&[(small, "short --connections 32")], 1),
        Workload::Keep => (&[(small, "keep --connections 64")], 1),
        Workload::Single => (&[(small, "keep --connections 1")], 1),
        Workload::Bulk | Workload::PacedBulk => (&[(bulk, "bulk --connections 8")], 1),
        Workload::Mixed => (
            &[
                (small, "paced --rate 1000 --connections 16"),
                (bulk, "bulk --connections 4"),
            ],
            MIXED_FACTOR,
        ),
    };
    let start = |(port, load): &(u16, &str)| {
        Client::start(
            setup.client(),
            load,
            setup.target(contender, *port),
            setup.window_ms * factor,
        )
    };
    let clients = loads.iter().map(start).collect::<Result<Vec<_>>>()?;
    let reports = clients
        .into_iter()
        .map(Client::finish)
        .collect::<Result<_>>()?;
    let seconds = begun.elapsed().as_secs_f64();
    let after = servers.cpu_times()?;
    let servers = after.iter().zip(before).map(|(now, then)| *now - then);
    Ok(Outcome {
        reports,
        servers: servers.collect(),
        seconds,
    })
}

/// Measures a contender once.
pub(crate) fn measure(setup: &Setup<'_>, contender: Contender) -> Result<Sample> {
    let servers = Servers::start(setup)?;
    let balancer = Running::start(setup, contender)?;
    let (machine, own) = (machine_time()?, balancer.cpu_time()?);
    let outcome = work(setup, contender, &servers)?;
    let own = balancer.cpu_time()?.saturating_sub(own);
    let busy = machine_time()?.busy_share_since(machine);
    let mut sample = outcome.figures(setup.cell.workload, contender, own)?;
    sample.push((Figure::Shown("machine busy"), busy));
    if contender.is_process() {
        sample.push((
            Figure::Shown("RSS, MB"),
            balancer.resident_bytes()? as f64 / 1e6,
        ));
    }
    Ok(sample)
}

impl Outcome {
    /// Number of completed requests of the first client.
    pub(crate) fn done(&self) -> Result<f64> {
        self.reports[0].number("done")
    }

    fn figures(&self, workload: Workload, contender: Contender, own: Duration) -> Result<Sample> {
        let (small, bulk) = (&self.reports[0], &self.reports[self.reports.len() - 1]);
        let clients = self
            .reports
            .iter()
            .map(|report| Ok(report.number("cpu_ns")? / 1e9));
        let mut ends = clients.collect::<Result<Vec<f64>>>()?;
        ends.extend(self.servers.iter().map(Duration::as_secs_f64));
        let mut sample = Sample::new();
        if !workload.has_bulk() {
            sample.push((Figure::Compared("requests/s"), small.number("per_second")?));
        }
        if !matches!(workload, Workload::Bulk | Workload::PacedBulk) {
            let figure = if workload == Workload::Mixed {
                Figure::Compared
            } else {
                Figure::Shown
            };
            sample.push((figure("p50, µs"), small.number("p50_us")?));
            sample.push((figure("p99, µs"), small.number("p99_us")?));
        }
        let (units, [balancer, all]) = if workload.has_bulk() {
            sample.push((Figure::Compared("Gbit/s"), bulk.gigabits_per_second()?));
            (
                bulk.number("bytes")? / 1e9,
                ["balancer's CPU, s/GB", "all CPU, s/GB"],
            )
        } else {
            (
                self.done()? / 1e6,
                ["balancer's CPU, µs each", "all CPU, µs each"],
            )
        };
        let own = own.as_secs_f64();
        if contender.is_process() {
            sample.push((Figure::Compared(balancer), own / units));
        }
        sample.push((
            Figure::Compared(all),
            (own + ends.iter().sum::<f64>()) / units,
        ));
        if matches!(workload, Workload::Short { .. }) {
            sample.push((Figure::Total("failed"), small.failed() as f64));
        }
        let busiest = ends.into_iter().fold(0.0, f64::max);
        sample.push((Figure::Shown("busiest end"), busiest / self.seconds));
        Ok(sample)
    }
}
