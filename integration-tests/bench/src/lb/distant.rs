//! One download with a round trip of 50 ms, which shows whether the limits of the socket buffers slow it down.

use std::{
    io::{BufRead as _, BufReader},
    process::Stdio,
};

use anyhow::{Context, Result, ensure};
use swarmlet_integration_tests::Namespace;

use super::{
    cell::{Cell, Layout, Workload},
    contender::{Contender, Running},
    measure::{Servers, Setup},
};
use crate::{
    client::Client,
    table::{Figure, Sample},
    testbed::{Route, shell},
};

pub(super) const TABLE: &str = "distant download";
pub(super) const ABOUT: &str =
    "One download of 5 s, with a round trip of 50 ms to the client or to the server.";
pub(super) const CELL: Cell = Cell {
    workload: Workload::Bulk,
    layout: Layout::F,
    route: Route::Hosts,
};

/// Slow start takes about a tenth of this.
const WINDOW_MS: u64 = 5_000;

pub(super) fn measure(setup: &Setup<'_>, contender: Contender) -> Result<Sample> {
    let testbed = setup.testbed;
    let (client, server) = (testbed.client(CELL.route), testbed.server(CELL.route));
    let near_route = format!("ip route add {} dev near", setup.server);
    let far_route = format!("ip route add {} dev far", setup.balancer);
    Ok(vec![
        (
            Figure::Compared("distant client, Mbit/s"),
            download(setup, contender, client, ["true", &far_route])?,
        ),
        (
            Figure::Compared("distant server, Mbit/s"),
            download(setup, contender, server, [&near_route, "true"])?,
        ),
    ])
}

/// Connects the balancer and `far` by a delay line, and runs one of the `routes` on each side.
fn download(
    setup: &Setup<'_>,
    contender: Contender,
    far: &Namespace,
    routes: [&str; 2],
) -> Result<f64> {
    let near = setup.testbed.balancer();
    let mut command = near.command("python3");
    command.args(["-c", include_str!("delay_line.py")]);
    // It ends when its standard input closes, and its interfaces vanish.
    let mut line = command
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()?;
    let mut ready = String::new();
    BufReader::new(line.stdout.take().context("no standard output")?).read_line(&mut ready)?;
    ensure!(ready == "ready\n", "the delay line needs /dev/net/tun");
    shell(
        near,
        &format!("ip link set far netns {}", far.holder().as_raw_nonzero()),
    )?;
    for (side, device, last, route) in [(near, "near", 1, routes[0]), (far, "far", 2, routes[1])] {
        let script = format!(
            "ip address add 10.76.3.{last}/24 dev {device} && ip link set {device} txqueuelen 10000 up && {route}"
        );
        shell(side, &script)?;
    }
    let running = (Servers::start(setup)?, Running::start(setup, contender)?);
    let target = setup.target(contender, setup.bulk_port());
    let outcome =
        Client::start(setup.client(), "bulk --connections 1", target, WINDOW_MS)?.finish()?;
    drop((running, line.stdin.take()));
    line.wait()?;
    Ok(outcome.gigabits_per_second()? * 1000.0)
}
