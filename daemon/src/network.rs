//! This node's part of the container network.
//!
//! The daemon owns everything in the kernel ([`Kernel`]), and sends tables to the relay. The relay
//! runs in the balancer's process, so that connections outlive the daemon. One task owns the
//! connections to it ([`relays`]).
//!
//! Published ports do not depend on this module: they have other connections to the balancer.

mod host_kernel;
mod pool;
mod relays;
mod routes;
mod table;
mod vpc;

use std::hash::{DefaultHasher, Hasher};
use std::io;
use std::net::IpAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use futures_util::future::{BoxFuture, ready};
use rustix::process::geteuid;
use swarmlet_agent::network::{HostNetwork, NetworkSupport, NodeNetworks};
use swarmlet_agent::{Alarm, Duty};
use swarmlet_core::model::{Forward, RuntimeKind, TaskNetwork};
use swarmlet_core::state::State;
use swarmlet_network::kernel::{self, FILE_SYSTEM, Kernel, KernelError};
use swarmlet_network::relay::{CONTAINERS_TCP, CONTAINERS_UDP, CONTAINERS_UNLISTED};
use swarmlet_network::table::{Published, Table};
use swarmlet_proto::identity::Identity;
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use crate::kernel_path::{self, Forwarder, Networks};
use crate::settings::Settings;
pub(crate) use host_kernel::HostKernel;
pub(crate) use relays::Generation;
use relays::{RelayError, Relays};
pub(crate) use routes::engine_routes;
use routes::routes;
use table::Translator;
pub(crate) use table::policy;

/// Pause before a failed update is repeated.
const RETRY: Duration = Duration::from_secs(1);

/// How long a failure lasts before it is reported. Each report goes through the managers' log, and a
/// balancer starts within this time. Drains wait equally long for a relay that fails.
const PATIENCE: Duration = Duration::from_secs(3);

/// Interval for reading the host's routes and the relay's problems, which change rarely.
const LOOK: Duration = Duration::from_secs(10);

/// The container network of a running node.
pub(crate) struct ContainerNetwork {
    kernel: Arc<HostKernel>,
    given: watch::Sender<Given>,
    support: watch::Sender<Option<NetworkSupport>>,
    stop: CancellationToken,
    /// Closed when the task behind this value has ended.
    relayed: watch::Receiver<Relayed>,
}

/// What the relays must know.
#[derive(Clone, Default)]
struct Given {
    networks: Option<Arc<NodeNetworks>>,
    /// Identifies the node's certificate.
    certificate: u64,
}

/// How far the relays are.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Relayed {
    /// The process whose relay listens.
    pub(crate) pid: u32,
    /// All relays use the table of this version or a later one.
    pub(crate) version: u64,
}

/// Nothing waits for relays that have no table from this daemon, or that do not take one.
pub(crate) const NO_TABLE: Relayed = Relayed {
    pid: 0,
    version: u64::MAX,
};

/// Whether the containers of a node can be in networks, if the kernel permits it.
///
/// # Errors
/// Why they cannot.
pub fn supports_networks(runtime: RuntimeKind, advertise: IpAddr) -> Result<(), String> {
    if runtime != RuntimeKind::Docker {
        return Err("only containers of the Docker runtime can be in networks".to_owned());
    }
    if advertise.is_loopback() {
        return Err(format!(
            "other hosts cannot reach this node at {advertise}: a container network needs another \
             advertised address"
        ));
    }
    Ok(())
}

/// Prepares the kernel of this host.
///
/// # Errors
/// Why this node has no container network.
pub(crate) async fn prepare(runtime: RuntimeKind, advertise: IpAddr) -> Result<HostKernel, String> {
    supports_networks(runtime, advertise)?;
    vpc::learn().await;
    let kernel = HostKernel::new().await;
    if !matches!(kernel, Ok(_) | Err(KernelError::Occupied)) {
        // This node cannot update the plan of an earlier daemon.
        kernel_path::clear_or_log();
    }
    kernel.map_err(explain)
}

/// Checks that this node can accept connections to its containers, before it belongs to a cluster.
///
/// # Errors
/// Another program still uses the port after [`PATIENCE`]. The balancer of a node that has just left
/// may need this time to close it.
pub(crate) async fn try_port(settings: &Settings, advertise: IpAddr) -> Result<()> {
    if supports_networks(settings.runtime, advertise).is_err() {
        return Ok(());
    }
    let listen = settings.stored.listening_for(advertise).relay;
    let deadline = Instant::now() + PATIENCE;
    loop {
        match TcpListener::bind(listen).await {
            Ok(_) => return Ok(()),
            Err(error) if error.kind() == io::ErrorKind::AddrInUse && Instant::now() < deadline => {
                sleep(Duration::from_millis(100)).await;
            }
            Err(error) => {
                return Err(error).with_context(|| {
                    format!(
                        "cannot listen on {listen} for containers of other nodes (choose another \
                         address with --relay-addr)"
                    )
                });
            }
        }
    }
}

/// Checks that a new cluster has addresses for containers that this host does not use.
///
/// # Errors
/// The address pool has no free subnet.
pub(crate) async fn check_pool(
    settings: &Settings,
    advertise: IpAddr,
    state: &State,
) -> Result<()> {
    match supports_networks(settings.runtime, advertise) {
        Ok(()) => {
            vpc::learn().await;
            pool::check(state, &routes())
        }
        Err(_) => Ok(()),
    }
}

/// Removes what an earlier daemon has left in the kernel, unless another node of this host uses it.
///
/// # Errors
/// Something could not be removed.
pub(crate) async fn clear() -> Result<()> {
    let path = Path::new(FILE_SYSTEM);
    // Others cannot have a container network, and may not list it.
    if !geteuid().is_root() {
        return Ok(());
    }
    if kernel::installed(path)?.is_empty() && !kernel_path::has_kernel_path() {
        return Ok(());
    }
    match Kernel::start(path) {
        Err(KernelError::Occupied) => Ok(()),
        kernel => {
            let cleared = kernel_path::clear();
            kernel?.remove().await?;
            Ok(cleared?)
        }
    }
}

fn explain(error: impl std::error::Error + Send + Sync + 'static) -> String {
    format!("{:#}", anyhow::Error::new(error))
}

impl ContainerNetwork {
    /// Connects the containers of this node through the relays of these processes, the first of
    /// which listens. Other nodes reach it at this port. They may connect to the `published` ports,
    /// which are `None` until they are known.
    pub(crate) fn start(
        kernel: HostKernel,
        relay_port: u16,
        processes: watch::Receiver<Vec<Generation>>,
        published: watch::Receiver<Option<Vec<Published>>>,
        kernel_path: Forwarder,
    ) -> Self {
        let kernel = Arc::new(kernel);
        let (given_out, given) = watch::channel(Given::default());
        let support = watch::Sender::new(Some(NetworkSupport {
            relay_port,
            problem: String::new(),
            routes: routes(),
        }));
        let (relayed_out, relayed) = watch::channel(NO_TABLE);
        let stop = CancellationToken::new();
        let owner = Owner {
            kernel: kernel.clone(),
            relay_port,
            kernel_path,
            translator: Translator::default(),
            relays: Relays::default(),
            table: None,
            opened: None,
            steered: None,
            outage: Outage::default(),
            alarm: Alarm::new(Duty::Network),
            support: support.clone(),
            relayed: relayed_out,
        };
        tokio::spawn(
            stop.clone()
                .run_until_cancelled_owned(owner.run(given, processes, published)),
        );
        Self {
            kernel,
            given: given_out,
            support,
            stop,
            relayed,
        }
    }

    /// How far the relays are, and each change.
    pub(crate) fn relayed(&self) -> watch::Receiver<Relayed> {
        self.relayed.clone()
    }

    /// Makes the relays read the node's certificate again if it is another one.
    pub(crate) fn use_certificate(&self, identity: &Identity) {
        let mut hasher = DefaultHasher::new();
        hasher.write(&identity.certificate);
        let certificate = hasher.finish();
        self.given.send_if_modified(|given| {
            let is_other = given.certificate != certificate;
            given.certificate = certificate;
            is_other
        });
    }

    /// Removes everything from the kernel, and closes the sockets: the node leaves its cluster.
    pub(crate) async fn remove(&self) {
        self.stop.cancel();
        // The sockets are closed once the sender is gone.
        let mut relayed = self.relayed();
        while relayed.changed().await.is_ok() {}
        let removed = async { self.kernel.get().await?.remove().await };
        if let Err(error) = removed.await {
            tracing::error!(
                error = explain(error),
                "the container network is not completely removed from the kernel"
            );
        }
    }
}

impl HostNetwork for ContainerNetwork {
    fn support(&self) -> watch::Receiver<Option<NetworkSupport>> {
        self.support.subscribe()
    }

    fn check<'a>(&'a self, network: &'a TaskNetwork) -> BoxFuture<'a, Result<(), String>> {
        let support = self.support.borrow().clone();
        if let Some(missing) = support.filter(|support| support.relay_port == 0) {
            return Box::pin(ready(Err(missing.problem)));
        }
        let subnet = network.subnet;
        let conflict = routes().into_iter().find(|route| route.overlaps(&subnet));
        Box::pin(ready(match conflict {
            None => Ok(()),
            Some(route) => Err(format!(
                "this host has the route {route}, which overlaps {subnet}"
            )),
        }))
    }

    fn apply(&self, networks: NodeNetworks) -> BoxFuture<'_, Result<(), String>> {
        let wanted = table::wanted(&networks);
        // The relays get their table even if the kernel refuses something.
        self.given
            .send_modify(|given| given.networks = Some(Arc::new(networks)));
        Box::pin(async {
            let kernel = self.kernel.get().await.map_err(explain)?;
            kernel.set(wanted).await.map_err(explain)
        })
    }
}

/// Owns what the relays have.
struct Owner {
    kernel: Arc<HostKernel>,
    relay_port: u16,
    kernel_path: Forwarder,
    translator: Translator,
    relays: Relays,
    table: Option<Arc<Table>>,
    /// The table whose ports are open in the kernel.
    opened: Option<Arc<Table>>,
    /// The process whose sockets get the containers' connections.
    steered: Option<u32>,
    outage: Outage,
    alarm: Alarm,
    support: watch::Sender<Option<NetworkSupport>>,
    relayed: watch::Sender<Relayed>,
}

/// Consecutive failed updates of the listening relay. The problems that a relay reports do not count,
/// because it still takes tables.
#[derive(Default)]
struct Outage {
    since: Option<Instant>,
}

impl Outage {
    /// Records the result of an update. Returns whether the relay's last version still counts.
    ///
    /// A relay that was not updated still uses its last table, and the next attempt may succeed. The wait
    /// is limited, because certificate orders and released task ports need acknowledgements, too.
    fn note(&mut self, error: Option<&RelayError>, now: Instant) -> bool {
        let failed = !matches!(error, None | Some(RelayError::NoRelay));
        self.since = failed.then_some(self.since.unwrap_or(now));
        self.since
            .is_some_and(|since| now.duration_since(since) < PATIENCE)
    }
}

/// Why containers do not reach all others.
#[derive(Debug, thiserror::Error)]
enum UpdateError {
    #[error(transparent)]
    Relay(#[from] RelayError),
    #[error(transparent)]
    Kernel(#[from] KernelError),
    #[error("cannot duplicate a socket of the container network proxy")]
    Socket(#[from] io::Error),
}

impl Owner {
    async fn run(
        mut self,
        mut given: watch::Receiver<Given>,
        mut processes: watch::Receiver<Vec<Generation>>,
        mut ports: watch::Receiver<Option<Vec<Published>>>,
    ) {
        let mut failing_since = None;
        loop {
            let now = Instant::now();
            let current = given.borrow_and_update().clone();
            let running = processes.borrow_and_update().clone();
            let published = ports.borrow_and_update().clone();
            // A daemon that has just started knows the tables a moment before the published ports. Until
            // then, the relays keep the ports that they know.
            if let Some(networks) = &current.networks
                && (published.is_some() || networks.table.is_none())
            {
                let table = Table {
                    published: published.unwrap_or_default(),
                    ..self.translator.table(networks, current.certificate, now)
                };
                if self.table.as_deref() != Some(&table) {
                    self.table = Some(Arc::new(table));
                }
                // Before the relays, whose version lets a drain proceed.
                if let (Some(table), Some(_)) = (&self.table, &networks.table) {
                    self.kernel_path.set_networks(Networks {
                        table: table.clone(),
                        chosen: table::ranges_with(networks, Forward::Kernel),
                        automatic: table::ranges_with(networks, Forward::Auto),
                    });
                }
            }
            let problem = match self.update(&running).await {
                Ok(problems) => problems.join("; "),
                Err(error) => explain(error),
            };
            let pause = if problem.is_empty() { LOOK } else { RETRY };
            failing_since = (!problem.is_empty()).then(|| failing_since.unwrap_or(now));
            if failing_since.is_none_or(|since| now.duration_since(since) >= PATIENCE) {
                self.report(problem);
            }
            let change = self
                .translator
                .next_change()
                .map_or(pause, |at| at.saturating_duration_since(Instant::now()));
            tokio::select! {
                Ok(()) = given.changed() => {}
                Ok(()) = ports.changed() => {}
                changed = processes.changed() => if changed.is_err() {
                    // The daemon stops. The relays continue with what they have.
                    return;
                },
                () = sleep(pause.min(change)) => {}
            }
        }
    }

    /// Brings relays and kernel up to date. Returns the problems of the listening relay.
    async fn update(&mut self, running: &[Generation]) -> Result<Vec<String>, UpdateError> {
        let kernel = self.kernel.get().await;
        // The relays get their table in any case.
        let updated = self.relays.update(running, self.table.as_ref()).await;
        let pid = running.first().map(|process| process.pid);
        let is_awaited = self.outage.note(updated.as_ref().err(), Instant::now());
        let relayed = match (&updated, &self.table, pid) {
            (Ok(_), Some(table), Some(pid)) => Relayed {
                pid,
                version: table.version,
            },
            _ if is_awaited => *self.relayed.borrow(),
            _ => NO_TABLE,
        };
        self.relayed.send_if_modified(|before| {
            let changed = *before != relayed;
            *before = relayed;
            changed
        });
        let (status, kernel) = (updated?, kernel?);
        if let Some(table) = &self.table {
            // Only now, because the relay resets connections to ports that it does not know.
            if !matches!(&self.opened, Some(opened) if Arc::ptr_eq(opened, table)) {
                kernel.open(table.open()).await?;
                self.opened = Some(table.clone());
            }
        }
        if self.steered != pid
            && let Some(tcp) = self.relays.socket(CONTAINERS_TCP)
            && let Some(udp) = self.relays.socket(CONTAINERS_UDP)
        {
            // First, because `steer` detaches the program of an earlier release, which serves these ports until then.
            if let Some(unlisted) = self.relays.socket(CONTAINERS_UNLISTED) {
                kernel.steer_unlisted(unlisted.try_clone()?).await?;
            }
            kernel.steer(tcp.try_clone()?, udp.try_clone()?).await?;
            self.steered = pid;
        }
        kernel.check().await?;
        Ok(status.problems)
    }

    /// Reports changes to the managers.
    fn report(&self, problem: String) {
        match problem.is_empty() {
            true => self.alarm.clear(),
            false => self.alarm.raise(&problem),
        }
        let now = NetworkSupport {
            // Without its kernel's part, the node gets no tasks that need the container network.
            relay_port: match self.kernel.is_prepared() {
                true => self.relay_port,
                false => 0,
            },
            problem,
            routes: routes(),
        };
        self.support.send_if_modified(|support| {
            let before = support.replace(now.clone()).unwrap_or_default();
            before != now
        });
    }
}

#[cfg(test)]
mod tests {
    use swarmlet_lb::control::ClientError;

    use super::*;

    #[test]
    fn drains_wait_a_limited_time_for_a_relay_that_fails() {
        let start = Instant::now();
        let mut outage = Outage::default();
        let mut is_awaited = |seconds, error: Option<RelayError>| {
            outage.note(error.as_ref(), start + Duration::from_secs(seconds))
        };
        assert!(is_awaited(0, Some(ClientError::Closed.into())));
        assert!(is_awaited(2, Some(RelayError::TimedOut)));
        assert!(!is_awaited(3, Some(RelayError::TimedOut)));
        // Each outage gets the full time.
        assert!(!is_awaited(4, None));
        assert!(is_awaited(5, Some(RelayError::TimedOut)));
        assert!(!is_awaited(6, Some(RelayError::NoRelay)));
    }
}
