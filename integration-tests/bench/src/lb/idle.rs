//! The balancer's memory for an idle connection, before and after a message.

use anyhow::Result;

use super::{
    cell::{Cell, Layout, Workload},
    contender::{Contender, Running},
    measure::{Servers, Setup, work},
};
use crate::{
    client::Idle,
    table::{Figure, Sample},
    testbed::Route,
    usage::settled_bytes,
};

pub(super) const TABLE: &str = "idle connections";
pub(super) const ABOUT: &str = "8,000 idle connections, then one request on each.";
pub(super) const CELL: Cell = Cell {
    workload: Workload::Keep,
    layout: Layout::S,
    route: Route::Loopback,
};

/// Slightly fewer than 20,000 open files allow.
const CONNECTIONS: u64 = 8_000;

pub(super) fn measure(setup: &Setup<'_>, contender: Contender) -> Result<Sample> {
    let servers = Servers::start(setup)?;
    let balancer = Running::start(setup, contender)?;
    // A first load allocates the code and buffers that all connections share, so that they
    // are not counted.
    work(setup, contender, &servers)?;
    let before = settled_bytes(balancer.pids())?;
    let target = setup.target(contender, setup.small_port());
    let mut idle = Idle::open(setup.client(), target, CONNECTIONS)?;
    let open = settled_bytes(balancer.pids())?;
    idle.exchange()?;
    let after = settled_bytes(balancer.pids())?;
    let each = |bytes: u64| bytes.saturating_sub(before) as f64 / CONNECTIONS as f64;
    Ok(vec![
        (Figure::Shown("bytes per connection"), each(open)),
        (Figure::Shown("after a request"), each(after)),
    ])
}
