//! Kills endpoints under load and counts the clients that lose a connection.
//!
//! Each endpoint is a separate process. One after the other is killed with SIGKILL and restarted,
//! while clients open a new connection for each request.

use std::{
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use swarmlet_integration_tests::swarmlet_binary;

use super::{
    cell::{Cell, Layout, Workload},
    contender::{Contender, Running},
    measure::{ENDPOINTS, Servers, Setup},
};
use crate::{
    client::{Client, WARM_UP_MS},
    killed,
    table::Sample,
    testbed::Route,
    usage::monotonic_ns,
};

pub(super) const ABOUT: &str = "One connection per request, 32 at a time, to four endpoints in separate processes. In \
    each round, each process is killed with SIGKILL and started again, one after the other.";

pub(super) const CELL: Cell = Cell {
    workload: Workload::Short {
        client_closes: false,
    },
    layout: Layout::F,
    route: Route::Loopback,
};

/// How long a killed endpoint is down, and how long it is up again before the next one is killed.
/// Both are longer than the balancer needs to notice.
const AWAY: Duration = Duration::from_millis(300);
const BACK: Duration = Duration::from_millis(1_200);

/// Time for the processes to start on a busy machine.
const ROOM: Duration = Duration::from_millis(500);

/// Kills each endpoint once.
pub(super) fn measure(setup: &Setup<'_>, contender: Contender) -> Result<Sample> {
    let mut servers = Servers::start_singly(setup)?;
    let _balancer = Running::start(setup, contender)?;
    let window = u64::try_from(((AWAY + BACK + ROOM) * u32::from(ENDPOINTS)).as_millis())?;
    let begun = Instant::now();
    let target = setup.target(contender, setup.small_port());
    let client = Client::start(setup.client(), "short --connections 32", target, window)?;
    let mut died_ns = Vec::new();
    thread::sleep(Duration::from_millis(WARM_UP_MS));
    for number in 0..usize::from(ENDPOINTS) {
        servers.kill(number)?;
        died_ns.push(monotonic_ns());
        thread::sleep(AWAY);
        servers.revive(setup, number)?;
        thread::sleep(BACK);
    }
    ensure!(
        begun.elapsed() < Duration::from_millis(window),
        "the load ended before the last endpoint was killed"
    );
    killed::sample(&client.finish()?, &died_ns, status(setup)?)
}

/// The balancer's count of connections without an endpoint.
fn status(setup: &Setup<'_>) -> Result<u64> {
    let binary = swarmlet_binary()?.display().to_string();
    let control = setup.control().display().to_string();
    let line = ["lb", "status", "--control", &control, "--format", "json"];
    let output = setup.testbed.balancer().run(&binary, &line)?.success()?;
    let status: Value = serde_json::from_str(&output)?;
    let listeners = status["listeners"].as_array().context("no listeners")?;
    // The other port has no endpoints in this measurement.
    let listener = listeners
        .iter()
        .find(|listener| listener["port"] == setup.small_port());
    listener
        .and_then(|listener| listener["unserved"].as_u64())
        .context("no count of the unserved")
}
