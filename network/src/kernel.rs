//! Everything that the container network needs in the kernel: routes, policy rules, the program
//! that steers connections, and rules of the firewall.
//!
//! The daemon owns these objects, and they outlive it: containers stay connected while it is
//! replaced. A thread compares them with the kernel once a second and restores what other programs
//! have removed. Open connections survive the pause, because TCP sends again.

mod arp;
mod firewall;
mod inventory;
mod object;
mod routing;

use std::collections::BTreeSet;
use std::io;
use std::net::Ipv4Addr;
use std::os::fd::{AsFd, OwnedFd};
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::path::Path;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender};
use std::sync::{Mutex, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use rustix::net::sockopt::set_socket_recv_buffer_size_force;
pub use swarmlet_bpf::FILE_SYSTEM;
use swarmlet_bpf::{BpfError, CREDENTIALS, Open, Protocol, Range, Steering};
pub use swarmlet_proto::bridge::PREFIX as BRIDGE_PREFIX;
use tokio::sync::oneshot;

use self::firewall::Firewall;
pub use self::firewall::drops_forwarded_packets;
use self::inventory::Inventory;
use self::object::{Object, TABLE, objects};
use self::routing::RoutingTables;

/// Connections stall for this long at most when another program has removed a rule.
const RESTORE_EVERY: Duration = Duration::from_secs(1);

/// The length of the queue for datagrams in bytes, which all containers share. The relay itself may not
/// exceed `net.core.rmem_max`, which has room for a few hundred datagrams.
const DATAGRAMS_LEN: usize = 4 << 20;

/// Its holder owns the objects. Abstract names belong to a network namespace and vanish with the
/// process.
const LOCK: &[u8] = b"swarmlet-container-network";

/// The container network's objects in the kernel of this host.
///
/// Dropping it leaves them in force. Calls take effect in their order.
#[derive(Debug)]
pub struct Kernel {
    requests: Sender<Request>,
    /// Held until the objects are removed or this value is dropped.
    lock: Mutex<Option<UnixDatagram>>,
}

/// What this host needs.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Wanted {
    /// The networks that have a bridge here.
    pub bridges: Vec<Bridge>,
    /// The addresses of containers on this host. An address must be here from before the container's
    /// start until after its end, or the container has no connections.
    pub own: BTreeSet<Ipv4Addr>,
    /// Whether the relay answers requests for credentials. Otherwise they leave the host, which may itself run on ECS.
    pub has_credentials: bool,
}

impl Wanted {
    /// The addresses that lead to the relay.
    fn ranges(&self) -> impl Iterator<Item = Range> {
        let credentials = Range {
            base: *CREDENTIALS.ip(),
            prefix: 32,
        };
        self.bridges
            .iter()
            .map(|bridge| bridge.range)
            .chain(self.has_credentials.then_some(credentials))
    }
}

/// The bridge of a network on this host.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Bridge {
    /// The name of its interface, which begins with [`BRIDGE_PREFIX`]. The interface may be missing.
    pub name: String,
    /// The addresses of the network.
    pub range: Range,
    /// The host's own address in the network.
    pub address: Ipv4Addr,
    /// Whether its containers must not reach the host.
    pub is_internal: bool,
}

/// Why the container network does not work on this host.
#[derive(Debug, thiserror::Error)]
pub enum KernelError {
    /// Two nodes share the host's network.
    #[error("another swarmlet node on this host has a container network: only one can have it")]
    Occupied,
    /// The host does not answer ARP requests for addresses that its interfaces do not have.
    #[error(
        "net.ipv4.conf.all.{setting} is {value}, so containers cannot reach services: \
         set it to 0, and for single interfaces instead"
    )]
    ArpIgnored {
        /// The setting's name.
        setting: &'static str,
        /// Its value.
        value: String,
    },
    /// The program that steers connections does not work.
    #[error(transparent)]
    Bpf(#[from] BpfError),
    /// The kernel refused an operation.
    #[error("cannot {action}")]
    System {
        /// What was tried.
        action: String,
        /// The error of the system call.
        #[source]
        source: io::Error,
    },
    /// The thread that owns the objects has panicked.
    #[error("the owner of the container network's routes has ended")]
    Ended,
    /// Routes or rules are missing, and cannot be restored.
    #[error("{0}")]
    Incomplete(String),
}

impl KernelError {
    /// Whether the same may succeed later: the kernel supports everything, but has refused a call, for
    /// instance because it had no memory.
    #[must_use]
    pub fn may_pass(&self) -> bool {
        let source = match self {
            Self::System { source, .. }
            | Self::Bpf(BpfError::System { source, .. } | BpfError::FileSystem { source, .. }) => {
                source
            }
            Self::Incomplete(_) => return true,
            Self::Occupied | Self::ArpIgnored { .. } | Self::Bpf(_) | Self::Ended => return false,
        };
        !matches!(
            source.kind(),
            io::ErrorKind::PermissionDenied | io::ErrorKind::Unsupported | io::ErrorKind::NotFound
        )
    }

    fn system(action: impl ToString) -> impl FnOnce(io::Error) -> Self {
        move |source| Self::System {
            action: action.to_string(),
            source,
        }
    }
}

impl Kernel {
    /// Takes over the objects of an earlier process, or creates the program. Nothing is removed
    /// before the first [`Kernel::set`], because the containers of the earlier process are connected.
    ///
    /// `file_system` is normally [`FILE_SYSTEM`].
    ///
    /// # Errors
    ///
    /// The reason that this host can have no container network.
    pub fn start(file_system: &Path) -> Result<Self, KernelError> {
        let name = SocketAddr::from_abstract_name(LOCK);
        let lock = match name.and_then(|name| UnixDatagram::bind_addr(&name)) {
            Err(error) if error.kind() == io::ErrorKind::AddrInUse => {
                return Err(KernelError::Occupied);
            }
            result => result.map_err(KernelError::system("reserve the container network"))?,
        };
        arp::check_host()?;
        let steering = Steering::attach(file_system)?;
        let tables = RoutingTables::open().map_err(KernelError::system("open a netlink socket"))?;
        let objects = tables
            .list()
            .map_err(KernelError::system("list routes and rules"))?;
        let owner = Owner {
            steering,
            tables,
            inventory: Inventory::new(objects),
            has_ranges: false,
            has_ports: false,
            unlisted: None,
            failure: None,
            firewall: Firewall::default(),
        };
        let (requests, received) = mpsc::channel();
        thread::Builder::new()
            .name("kernel".to_owned())
            .spawn(move || owner.run(&received))
            .map_err(KernelError::system("start a thread"))?;
        Ok(Self {
            requests,
            lock: Mutex::new(Some(lock)),
        })
    }

    /// Creates and removes what is missing or left over. Returns once everything is in force.
    ///
    /// The first call must name all containers that run, as all others lose their connections.
    ///
    /// # Errors
    ///
    /// If the kernel refuses to create or remove an object. The owner keeps trying to create it. An object that is left
    /// over delays no new one, and the next call removes it.
    pub async fn set(&self, wanted: Wanted) -> Result<(), KernelError> {
        self.request(Change::Set(wanted)).await
    }

    /// Sets the open ports of services and of containers on other hosts.
    ///
    /// # Errors
    ///
    /// If the kernel refuses one.
    pub async fn open(&self, open: BTreeSet<Open>) -> Result<(), KernelError> {
        self.request(Change::Open(open)).await
    }

    /// Sets the relay's sockets, which get all connections and datagrams.
    ///
    /// # Errors
    ///
    /// If the kernel refuses a socket.
    pub async fn steer(&self, tcp: OwnedFd, udp: OwnedFd) -> Result<(), KernelError> {
        self.request(Change::Steer { tcp, udp }).await
    }

    /// Sets the relay's socket for the TCP ports that are not open. It takes effect after the first [`Kernel::open`].
    ///
    /// # Errors
    ///
    /// If the kernel refuses it.
    pub async fn steer_unlisted(&self, socket: OwnedFd) -> Result<(), KernelError> {
        self.request(Change::SteerUnlisted(socket)).await
    }

    /// Removes everything: the node leaves its cluster. No other call has an effect afterwards.
    ///
    /// # Errors
    ///
    /// If something is left.
    pub async fn remove(&self) -> Result<(), KernelError> {
        let removed = self.request(Change::Remove).await;
        // From here on, another node of this host can have a container network.
        drop(
            self.lock
                .lock()
                .unwrap_or_else(PoisonError::into_inner)
                .take(),
        );
        removed
    }

    /// Checks that the last attempts to restore routes, rules and the rules of iptables have succeeded.
    ///
    /// # Errors
    /// The error of such an attempt.
    pub async fn check(&self) -> Result<(), KernelError> {
        self.request(Change::Check).await
    }

    async fn request(&self, change: Change) -> Result<(), KernelError> {
        let (done, result) = oneshot::channel();
        let request = Request { change, done };
        self.requests
            .send(request)
            .map_err(|_| KernelError::Ended)?;
        result.await.unwrap_or(Err(KernelError::Ended))
    }
}

#[derive(Debug)]
struct Request {
    change: Change,
    done: oneshot::Sender<Result<(), KernelError>>,
}

#[derive(Debug)]
enum Change {
    Set(Wanted),
    Open(BTreeSet<Open>),
    Steer { tcp: OwnedFd, udp: OwnedFd },
    SteerUnlisted(OwnedFd),
    Check,
    Remove,
}

/// Makes all changes, on a separate thread: the kernel may block a call for a while, for example
/// while the engine creates many interfaces.
struct Owner {
    steering: Steering,
    tables: RoutingTables,
    inventory: Inventory,
    /// Whether this process has set the ranges.
    has_ranges: bool,
    /// Whether this process has set the open ports.
    has_ports: bool,
    /// The socket for unlisted ports, until the open ports are set. Before that, it would take all connections from the
    /// program of an earlier release.
    unlisted: Option<OwnedFd>,
    /// The last failure to restore something. Each one is logged once.
    failure: Option<String>,
    firewall: Firewall,
}

impl Owner {
    fn run(mut self, requests: &Receiver<Request>) {
        let mut next = Instant::now();
        loop {
            let left = next.saturating_duration_since(Instant::now());
            let Request { change, done } = match requests.recv_timeout(left) {
                Ok(request) => request,
                Err(RecvTimeoutError::Timeout) => {
                    self.restore();
                    next = Instant::now() + RESTORE_EVERY;
                    continue;
                }
                Err(RecvTimeoutError::Disconnected) => return,
            };
            let result = match change {
                Change::Set(wanted) => self.set(&wanted),
                Change::Open(open) => self.open(&open),
                Change::Steer { tcp, udp } => self.steer(&tcp, &udp),
                Change::SteerUnlisted(socket) => {
                    self.unlisted = Some(socket);
                    self.steer_unlisted()
                }
                Change::Check => self.check(),
                Change::Remove => {
                    // The caller may have given up waiting.
                    let _ = done.send(self.remove());
                    return;
                }
            };
            let _ = done.send(result);
        }
    }

    /// Removes objects before the program forgets their ranges, and adds objects after it knows
    /// them: without the program, a connection could reach a program of the host.
    fn set(&mut self, wanted: &Wanted) -> Result<(), KernelError> {
        let objects = objects(wanted);
        let removed = self.retain(&objects);
        let bridges = wanted.bridges.iter();
        // Also those of routes that could not be removed.
        let mut ranges = self.inventory.ranges();
        ranges.extend(wanted.ranges());
        let addresses = bridges.map(|bridge| bridge.address).collect();
        self.steering.set_ranges(&ranges, &addresses)?;
        self.has_ranges = true;
        self.inventory.current = objects;
        self.firewall.set(&wanted.bridges);
        for object in &self.inventory.current {
            self.create(object)?;
        }
        self.replace_others()?;
        self.answer_arp()?;
        removed
    }

    /// A bridge that the engine creates later gets its turn within [`RESTORE_EVERY`]. Containers
    /// repeat an ARP request for longer than that.
    fn answer_arp(&self) -> Result<(), KernelError> {
        let mut objects = self.inventory.current.iter();
        objects.try_for_each(|object| match object {
            Object::Rule { interface } => arp::answer_on(interface),
            Object::Direct(_) | Object::Steered(_) => Ok(()),
        })
    }

    fn open(&mut self, open: &BTreeSet<Open>) -> Result<(), KernelError> {
        self.steering.set_open(open)?;
        self.has_ports = true;
        self.steer_unlisted()?;
        self.replace_others()
    }

    fn steer_unlisted(&mut self) -> Result<(), KernelError> {
        if let Some(socket) = self.unlisted.as_ref().filter(|_| self.has_ports) {
            self.steering.set_unlisted_socket(socket.as_fd())?;
            self.unlisted = None;
        }
        Ok(())
    }

    fn steer(&mut self, tcp: &OwnedFd, udp: &OwnedFd) -> Result<(), KernelError> {
        self.steering.set_socket(Protocol::Tcp, tcp.as_fd())?;
        self.steering.set_socket(Protocol::Udp, udp.as_fd())?;
        set_socket_recv_buffer_size_force(udp, DATAGRAMS_LEN)
            .map_err(|error| error.into())
            .map_err(KernelError::system("enlarge the queue for datagrams"))?;
        self.replace_others()
    }

    /// After an upgrade, the program of the earlier release decides until this one can.
    fn replace_others(&self) -> Result<(), KernelError> {
        if self.has_ranges && self.has_ports && self.steering.has_socket(Protocol::Tcp)? {
            self.steering.detach_others()?;
        }
        Ok(())
    }

    fn remove(mut self) -> Result<(), KernelError> {
        self.retain(&BTreeSet::new())?;
        firewall::remove().map_err(KernelError::system("remove the rules of iptables"))?;
        Ok(self.steering.detach()?)
    }

    /// Removes all other objects.
    fn retain(&mut self, wanted: &BTreeSet<Object>) -> Result<(), KernelError> {
        self.inventory.retain(wanted);
        self.inventory.remove_outdated(|object| {
            let removed = self.tables.remove(object);
            removed.map_err(KernelError::system(format_args!("remove {object}")))
        })
    }

    /// Returns whether the object was missing.
    fn create(&self, object: &Object) -> Result<bool, KernelError> {
        self.tables
            .create(object)
            .map_err(KernelError::system(format_args!("create {object}")))
    }

    fn check(&self) -> Result<(), KernelError> {
        let failure = self.failure.clone().or_else(|| self.firewall.failure());
        failure.map_or(Ok(()), |failure| Err(KernelError::Incomplete(failure)))
    }

    fn restore(&mut self) {
        let mut failure = self.answer_arp().err().map(|error| error.to_string());
        for object in &self.inventory.current {
            match self.create(object) {
                Ok(false) => {}
                Ok(true) => {
                    tracing::warn!(%object, "restored a route or rule that another program had removed")
                }
                Err(error) => failure = Some(error.to_string()),
            }
        }
        self.failure = failure;
        self.firewall.restore();
    }
}

/// Describes everything that container networks have in the kernel of this host.
///
/// # Errors
///
/// If a part cannot be listed, usually because only root may do this.
pub fn installed(file_system: &Path) -> Result<Vec<String>, KernelError> {
    let objects = RoutingTables::open()
        .and_then(|tables| tables.list())
        .map_err(KernelError::system("list routes and rules"))?;
    let rules = firewall::installed().map_err(KernelError::system("list the rules of iptables"))?;
    let programs = Steering::pinned(file_system)?;
    let (own, objects): (Vec<_>, Vec<_>) = objects
        .iter()
        .partition(|object| matches!(object, Object::Direct(_)));
    let own = (!own.is_empty()).then(|| {
        let number = own.len();
        format!("route throw ADDRESS table {TABLE}, for each container of this host ({number})")
    });
    let objects = objects.iter().map(ToString::to_string).chain(own);
    let rules = rules
        .iter()
        .map(|(chain, rule)| format!("iptables {chain} {rule}"));
    let programs = programs
        .iter()
        .map(|pin| format!("BPF program {}", pin.display()));
    Ok(objects.chain(rules).chain(programs).collect())
}

#[cfg(test)]
mod tests {
    use rustix::io::Errno;

    use super::*;

    #[test]
    fn only_a_refused_call_may_succeed_later() {
        let system = |errno: Errno| KernelError::system("list routes")(errno.into());
        let bpf = |errno: Errno| {
            let action = "create a map";
            let source = errno.into();
            KernelError::Bpf(BpfError::System { action, source })
        };
        for errno in [Errno::NOMEM, Errno::NOBUFS, Errno::BUSY, Errno::AGAIN] {
            assert!(system(errno).may_pass() && bpf(errno).may_pass(), "{errno}");
        }
        for errno in [Errno::PERM, Errno::ACCESS, Errno::NOSYS, Errno::NOENT] {
            assert!(!system(errno).may_pass(), "{errno}");
        }
        let (setting, value) = ("arp_ignore", "1".to_owned());
        let too_old = BpfError::TooOld {
            release: "5.4".to_owned(),
        };
        for lasting in [
            KernelError::Occupied,
            KernelError::ArpIgnored { setting, value },
            KernelError::Bpf(too_old),
        ] {
            assert!(!lasting.may_pass(), "{lasting}");
        }
    }
}
