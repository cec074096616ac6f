//! This node's kernel path: gives the program of `swarmlet_kernel_path` its plan, and reads its counts.
//!
//! ```text
//! the balancer's table, its sockets and ejections ─┐                    ┌▶ progress ─▶ acknowledgements, drains
//!                                                  ├▶ plan ─▶ driver ───┤
//! the relay's table ───────────────────────────────┘                    └▶ status ─▶ `lb status`, metrics, alarm
//! ```
//!
//! The balancer and the relay listen as always, and know nothing of this module. [`plan`] is a pure function of their
//! tables, so both paths have the same endpoints. One task owns the [`driver`]; [`Forwarder`] is its handle.
//!
//! # Invariants
//!
//! - The program is loaded only while a port or a network of the cluster chooses it, a service of a network with
//!   `auto` has all its tasks on this host, or it has connections.
//! - For `auto`, the plan has no other host and none of their containers. So no unencrypted packet leaves the host.
//! - While it is loaded, a table is acknowledged only once its plan is in force, and with counts that were read later.
//! - The program takes a published port only at the addresses on which the balancer listens. It never takes the
//!   connections of another program.
//! - A restarted daemon leaves the earlier plan in force until it has its tables.
//! - Only the node that has the host's container network touches the program.

mod driver;
mod ledger;
mod plan;
mod program;
mod status;
mod tables;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use swarmlet_agent::{Alarm, Duty, SinkReport};
use swarmlet_core::model::{Cidr, TaskId};
use swarmlet_lb::status::{KernelPathStatus, Status};
use tokio::sync::watch;
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use driver::Driver;
pub use program::has_kernel_path;
use program::{Attached, Program};
pub(crate) use program::{clear, clear_or_log};
use tables::Tables;
pub(crate) use tables::{Networks, Port, Ports};

/// How long callers wait for the driver. A step takes milliseconds, except for the one that loads the program.
const STEP_DEADLINE: Duration = Duration::from_millis(500);

/// A handle to the kernel path.
#[derive(Clone)]
pub(crate) struct Forwarder {
    given: watch::Sender<Given>,
    progress: watch::Receiver<Progress>,
    seen: watch::Receiver<Seen>,
    stop: CancellationToken,
    is_supported: bool,
}

/// How far the kernel's plan is.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Progress {
    /// New connections follow the tables of this version or a later one.
    version: u64,
    /// The connections that a drain waits for, by the ids of the endpoints that get no new ones.
    draining: BTreeMap<String, u64>,
}

#[derive(Clone, Default)]
struct Given {
    /// Increases with each change, and with each request for a count.
    number: u64,
    tables: Tables,
}

/// The result of the driver's last step.
#[derive(Default)]
struct Seen {
    /// See [`Given::number`].
    number: u64,
    status: Option<KernelPathStatus>,
}

impl Progress {
    /// Nothing waits for a kernel that has no plan.
    const NO_PLAN: Self = Self::at(u64::MAX);

    const fn at(version: u64) -> Self {
        Self {
            version,
            draining: BTreeMap::new(),
        }
    }

    /// The report for both paths.
    pub(crate) fn added_to(&self, mut report: SinkReport) -> SinkReport {
        report.version = report.version.min(self.version);
        for (id, count) in &self.draining {
            if let Ok(task) = TaskId::parse(id) {
                *report.draining.entry(task).or_default() += count;
            }
        }
        report
    }
}

impl Forwarder {
    /// For the node that has the host's container network. `engine_routes` lists the addresses of other containers.
    pub(crate) fn start(engine_routes: fn() -> Vec<Cidr>) -> Self {
        Self::with(Ok(Box::new(Attached::new(engine_routes))))
    }

    /// For a node without a container network. It only reports why ports use the proxy.
    pub(crate) fn unsupported(problem: &str) -> Self {
        Self::with(Err(problem.to_owned()))
    }

    fn with(program: Result<Box<dyn Program>, String>) -> Self {
        let is_supported = program.is_ok();
        let driver = Driver::new(program);
        let (given, tables) = watch::channel(Given::default());
        let (progress_out, progress) = watch::channel(driver.progress().clone());
        let (seen_out, seen) = watch::channel(Seen::default());
        let stop = CancellationToken::new();
        tokio::spawn(run(driver, tables, progress_out, seen_out, stop.clone()));
        Self {
            given,
            progress,
            seen,
            stop,
            is_supported,
        }
    }

    pub(crate) fn set_ports(&self, ports: Ports) {
        self.set(|tables| &mut tables.ports, Some(Arc::new(ports)));
    }

    pub(crate) fn set_networks(&self, networks: Networks) {
        self.set(|tables| &mut tables.networks, Some(Arc::new(networks)));
    }

    /// Takes the addresses and ejections from the status of the listening balancer.
    pub(crate) fn set_listening(&self, status: Option<&Status>) {
        let listening = status.map(|status| Arc::new(tables::listening(status)));
        self.set(|tables| &mut tables.listening, listening);
    }

    fn set<T: PartialEq>(&self, field: fn(&mut Tables) -> &mut T, value: T) {
        self.given.send_if_modified(|given| {
            let changed = *field(&mut given.tables) != value;
            *field(&mut given.tables) = value;
            given.number += u64::from(changed);
            changed
        });
    }

    /// Whether a published port has chosen the kernel path.
    pub(crate) fn has_ports(&self) -> bool {
        self.given.borrow().tables.has_ports()
    }

    /// How far the plan is, and each change that matters to a drain.
    pub(crate) fn progress(&self) -> watch::Receiver<Progress> {
        self.progress.clone()
    }

    /// Waits briefly until the kernel follows the tables that were set.
    pub(crate) async fn settle(&self) {
        if *self.progress.borrow() == Progress::NO_PLAN {
            return;
        }
        let number = self.given.borrow().number;
        let mut seen = self.seen.clone();
        // After the deadline, the caller continues with what there is.
        let _ = timeout(STEP_DEADLINE, seen.wait_for(|seen| seen.number >= number)).await;
    }

    /// Brings [`Forwarder::status`] up to date.
    pub(crate) async fn count(&self) {
        self.given.send_modify(|given| given.number += 1);
        self.settle().await;
    }

    /// `None` if the kernel path is neither chosen nor loaded.
    pub(crate) fn status(&self) -> Option<KernelPathStatus> {
        self.seen.borrow().status.clone()
    }

    /// Removes the program, and ends the task behind this handle: the node leaves its cluster.
    pub(crate) async fn remove(&self) {
        self.stop.cancel();
        // A step that still runs could load the program again.
        let mut seen = self.seen.clone();
        while seen.changed().await.is_ok() {}
        if self.is_supported {
            // This fails only if the daemon ends meanwhile.
            let _ = spawn_blocking(clear_or_log).await;
        }
    }
}

async fn run(
    mut driver: Driver,
    mut given: watch::Receiver<Given>,
    progress: watch::Sender<Progress>,
    seen: watch::Sender<Seen>,
    stop: CancellationToken,
) {
    let alarm = Alarm::new(Duty::KernelPath);
    let firewall = Alarm::new(Duty::FallBack);
    loop {
        let Given { number, tables } = given.borrow_and_update().clone();
        let mut pause = None;
        if driver.has_work(&tables) {
            let step = spawn_blocking(move || {
                let pause = driver.step(&tables, number, Instant::now());
                (driver, pause)
            });
            (driver, pause) = match step.await {
                Ok(stepped) => stepped,
                Err(error) if error.is_panic() => {
                    // The plan would never change again, and lead to tasks that have stopped.
                    let _ = spawn_blocking(clear_or_log).await;
                    let problem = "the daemon has failed while it updated the kernel path";
                    (Driver::new(Err(problem.to_owned())), Some(Duration::ZERO))
                }
                // The daemon ends.
                Err(_) => return,
            };
            progress.send_if_modified(|before| {
                let now = driver.progress();
                // Each report goes to the managers, and a drain only asks whether a task has connections.
                let is_news = before.version != now.version
                    || !before.draining.keys().eq(now.draining.keys());
                before.clone_from(now);
                is_news
            });
            match driver.fault() {
                Some(fault) => alarm.raise(fault),
                None => alarm.clear(),
            }
            match driver.firewalled() {
                [] => firewall.clear(),
                ports => firewall.raise(swarmlet_core::fall_back::reason(ports)),
            }
            let status = driver.status();
            seen.send_replace(Seen { number, status });
        }
        tokio::select! {
            biased;
            () = stop.cancelled() => return,
            changed = given.changed() => if changed.is_err() {
                // The daemon stops. The program continues with its plan.
                return;
            },
            () = sleep(pause.unwrap_or_default()), if pause.is_some() => {}
        }
    }
}
