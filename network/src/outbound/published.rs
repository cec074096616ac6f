//! Brings connections of this host's balancer to published ports of hosts whose task ports are closed.
//!
//! Balancers connect to tasks of other hosts directly, on the hosts' task ports. If a host drops or refuses these
//! connections, its published ports use the relays instead:
//!
//! ```text
//! client ─▶ balancer ── loopback ──▶ relay ══ TLS, port 2374 ══▶ relay ─▶ task
//! ```
//!
//! 1. A client's connect to a task fails. At the same time, no other direct connect to that host succeeds. The balancer
//!    asks its relay to connect to the same task. If this succeeds, new connections to the host use the relay.
//! 2. The relay names the task and its task port. The other relay connects to the task if its own table contains both.
//!    A relay limits the time of each connect, and answers in any case, so the balancer waits for this answer. If the
//!    client gives up, the connect ends.
//! 3. Only then does the balancer get a socket: one end of a TCP connection over loopback, which can pass on a reset.
//!    It treats the socket like a direct connection. Retries, health, drain and PROXY headers are therefore the same.
//! 4. The balancer tries a task port of the host twice a second. Once this succeeds, new connections are direct again.
//!
//! The threads for HTTPS and routes need no socket, so they get the link itself (`lent.rs`).
//!
//! `lb/src/balancer/way.rs` decides this for each host. `Extension::connect` is the balancer's interface to the relay.
//!
//! Private ports have no task port, so their connections always take this way, and their datagrams a [`tunnel`].
//! So do those of a service with a primary, so that the primary's node can refuse and reset them (`inbound/primary.rs`).

use std::collections::HashMap;
use std::net::{Ipv4Addr, SocketAddr, SocketAddrV4};
use std::os::fd::OwnedFd;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use swarmlet_lb::choice::Failure;
use tokio::net::{TcpStream, UdpSocket};
use tokio::runtime::Handle;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};

use super::lent::LentLink;
use super::{Outbound, Path, accepted, ask};
use crate::judge::End;
use crate::link::{Link, Links};
use crate::socket::Pairs;
use crate::tables::Tables;
use crate::tunnel;
use crate::wire::Kind;

/// Takes the connections of this host's balancer.
pub(crate) struct Published {
    tables: Tables,
    links: Arc<Links>,
    /// Shared with the connections of containers.
    room: Arc<Semaphore>,
    pairs: Pairs,
    /// The entrances of the tunnels, by task and task port.
    tunnels: Mutex<Tunnels>,
}

type Tunnels = HashMap<(String, u16), SocketAddr>;

/// A connection that a task has accepted.
struct Accepted {
    link: Link,
    /// For the balancer.
    near: OwnedFd,
    /// The other end of the same loopback connection.
    far: TcpStream,
    _permit: OwnedSemaphorePermit,
}

impl Published {
    /// Uses the tables, links and limit of the containers' connections.
    pub(crate) fn new(outbound: &Outbound) -> Self {
        Self {
            tables: outbound.tables.clone(),
            links: Arc::clone(&outbound.links),
            room: Arc::clone(&outbound.room),
            pairs: Pairs::default(),
            tunnels: Mutex::default(),
        }
    }

    /// Whether connections to published ports of a node can go through its relay.
    pub(crate) fn reaches(&self, node: &str) -> bool {
        self.links.reaches(node)
    }

    /// Connects to a task, hands a socket to the balancer, and carries the connection until it ends.
    /// `task_port` is the task's port on its node. Ends at once if the balancer gives up waiting.
    pub(crate) async fn serve(
        self: Arc<Self>,
        node: String,
        task: String,
        task_port: u16,
        mut reply: oneshot::Sender<Result<OwnedFd, Failure>>,
    ) {
        // Boxed, so that the task does not keep its memory for as long as the connection lasts.
        let connecting = Box::pin(self.connect(&node, task, task_port));
        let connected = tokio::select! {
            connected = connecting => connected,
            // Others can have its turn.
            () = reply.closed() => return,
        };
        match connected {
            Ok(mut accepted) => {
                // If the balancer has just given up, dropping the link resets the connection of the task.
                if reply.send(Ok(accepted.near)).is_ok() {
                    let mut path = Path::Remote(accepted.link);
                    let outcome = path.carry(&mut accepted.far, |_, _| {}).await;
                    path.end(accepted.far, outcome);
                }
            }
            // The balancer may have given up.
            Err(failure) => {
                let _ = reply.send(Err(failure));
            }
        }
    }

    /// Like [`Published::serve`], but lends the link to the balancer. It is the only descriptor, and the balancer has
    /// counted it.
    pub(crate) async fn lend(
        self: Arc<Self>,
        node: String,
        task: String,
        task_port: u16,
        mut reply: oneshot::Sender<Result<LentLink, Failure>>,
    ) {
        let opened = tokio::select! {
            opened = Box::pin(self.open(Kind::Published, &node, task, task_port)) => opened,
            () = reply.closed() => return,
        };
        // If the balancer has just given up, the link returns at once.
        match opened.map(LentLink::new) {
            Ok((lent, taken_back)) => {
                drop(reply.send(Ok(lent)));
                taken_back.await;
            }
            Err(failure) => drop(reply.send(Err(failure))),
        }
    }

    /// The loopback address that takes datagrams for a task. The first call opens the tunnel.
    pub(crate) fn tunnel(
        self: &Arc<Self>,
        runtime: &Handle,
        node: &str,
        task: &str,
        task_port: u16,
    ) -> Option<SocketAddr> {
        let key = (task.to_owned(), task_port);
        let mut tunnels = self.tunnels();
        if let Some(address) = tunnels.get(&key) {
            return Some(*address);
        }
        let (entrance, address) = tunnel::entrance(runtime)
            .inspect_err(|error| tracing::debug!(%error, "cannot open a tunnel"))
            .ok()?;
        tunnels.insert(key.clone(), address);
        drop(tunnels);
        runtime.spawn(Arc::clone(self).keep_tunnel(entrance, node.to_owned(), key));
        Some(address)
    }

    /// Closes the entrance once it is idle or the task cannot be reached. The balancer's flows are then refused, and
    /// choose another endpoint.
    async fn keep_tunnel(self: Arc<Self>, entrance: UdpSocket, node: String, key: (String, u16)) {
        while tunnel::is_used(&entrance).await
            && let Ok(mut link) = self.open(Kind::Tunnel, &node, key.0.clone(), key.1).await
            && let Err(error) = tunnel::carry(&mut *link.stream, &entrance).await
        {
            tracing::debug!(node, %error, "a tunnel has ended");
            tokio::time::sleep(tunnel::PAUSE).await;
        }
        self.tunnels().remove(&key);
    }

    fn tunnels(&self) -> MutexGuard<'_, Tunnels> {
        self.tunnels.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn open(
        &self,
        kind: Kind,
        node: &str,
        task: String,
        task_port: u16,
    ) -> Result<Link, Failure> {
        let end = |task, port| End {
            task,
            address: SocketAddrV4::new(Ipv4Addr::UNSPECIFIED, port),
        };
        let (source, destination) = (end(String::new(), 0), end(task, task_port));
        accepted(ask(&self.links, &self.tables, kind, source, node, destination).await?)
    }

    async fn connect(&self, node: &str, task: String, task_port: u16) -> Result<Accepted, Failure> {
        let permit = Arc::clone(&self.room).try_acquire_owned();
        let permit = permit.map_err(|_| Failure::Local)?;
        let link = self.open(Kind::Published, node, task, task_port).await?;
        let (near, far) = self.pairs.connect().await.map_err(|error| {
            tracing::warn!(%error, "cannot connect the balancer with the relay");
            Failure::Local
        })?;
        Ok(Accepted {
            link,
            near,
            far,
            _permit: permit,
        })
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::time::Instant;

    use super::*;
    use crate::link::tests::lost_host;

    #[tokio::test(start_paused = true)]
    async fn a_connect_that_the_balancer_has_given_up_ends_at_once() {
        let (links, _, _silent) = lost_host().await;
        let room = Arc::new(Semaphore::new(1));
        let published = Arc::new(Published {
            tables: Tables::default(),
            links: Arc::new(links),
            room: Arc::clone(&room),
            pairs: Pairs::default(),
            tunnels: Mutex::default(),
        });
        let (reply, answer) = oneshot::channel();
        let serve = published.serve("lost".to_owned(), "task".to_owned(), 20_000, reply);
        let serving = tokio::spawn(serve);
        tokio::task::yield_now().await;
        assert_eq!(room.available_permits(), 0);
        let given_up = Instant::now();
        drop(answer);
        serving.await.unwrap();
        // Virtual time: nothing has waited for the time limit of the link.
        assert!(given_up.elapsed() < Duration::from_millis(10));
        assert_eq!(room.available_permits(), 1);
    }
}
