//! Brings connections of this host's containers to their tasks.

mod activity;
mod lent;
mod peers;
mod published;

use std::io;
use std::net::{IpAddr, SocketAddr, SocketAddrV4};
use std::os::fd::AsFd as _;
use std::pin::Pin;
use std::sync::Arc;

use futures_util::future::OptionFuture;
use swarmlet_lb::choice::{Attempt, Chooser, Failure, Lease, Probe};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio_util::task::TaskTracker;

use crate::carry::{Ended, carry, forward, until_delivered};
use crate::index::{Holder, Index};
use crate::judge::{self, End, Target};
use crate::link::{Link, LinkError, Links};
use crate::resolver::Resolver;
use crate::socket;
use crate::table::{ALL_PORTS, Task};
use crate::tables::Tables;
use crate::wire::{Answer, Kind, Request};
use activity::Activity;
pub use activity::SILENCE;
pub(crate) use published::Published;

/// Takes the connections of containers.
pub(crate) struct Outbound {
    chooser: Chooser,
    tables: Tables,
    resolver: Arc<Resolver>,
    links: Arc<Links>,
    /// Limits the number of connections, so that published ports keep their descriptors.
    room: Arc<Semaphore>,
    max_connections: usize,
}

/// A client whose task has accepted the connection.
struct Connected {
    client: TcpStream,
    path: Path,
    /// Only if the task was chosen by the service's policy.
    lease: Option<Lease>,
}

/// A connection to a task.
enum Path {
    /// To a container of this host.
    Local(TcpStream),
    /// Through the relay of the task's host.
    Remote(Link),
}

impl Outbound {
    pub(crate) fn new(
        chooser: Chooser,
        tables: Tables,
        resolver: Arc<Resolver>,
        links: Arc<Links>,
        max_connections: usize,
    ) -> Self {
        Self {
            chooser,
            tables,
            resolver,
            links,
            // The socket for unlisted ports holds one permit while it waits.
            room: Arc::new(Semaphore::new(max_connections + 1)),
            max_connections,
        }
    }

    /// Whether new connections of containers wait until others end. Once this is so, it remains until a
    /// tenth of the connections has ended, because their number changes all the time.
    pub(crate) fn is_full(&self, was_full: bool) -> bool {
        let free = self.room.available_permits();
        free == 0 || (was_full && free < self.max_connections / 10)
    }

    pub(crate) fn is_idle(&self) -> bool {
        // The next connection has its permit before it arrives.
        self.room.available_permits() + 1 >= self.max_connections
    }

    /// Accepts connections until the future is dropped. `connections` tracks them.
    pub(crate) async fn run(self: Arc<Self>, listener: TcpListener, connections: TaskTracker) {
        // The semaphore is never closed.
        while let Ok(permit) = Arc::clone(&self.room).acquire_owned().await {
            let (client, source) = socket::accept(&listener).await;
            let connecting = Box::pin(Arc::clone(&self).open(client, source));
            connections.spawn(serve(connecting, permit));
        }
    }

    /// Connects a client to its task. Returns `None` if the client was refused, or has asked the resolver.
    async fn open(self: Arc<Self>, client: TcpStream, source: SocketAddr) -> Option<Connected> {
        // The kernel steers IPv4 only, and a connected socket has an address.
        let (SocketAddr::V4(source), Ok(SocketAddr::V4(destination))) =
            (source, client.local_addr())
        else {
            socket::reset(client);
            return None;
        };
        let judged = judge::outgoing(&self.tables.current(), source, destination);
        let (source, target) = match judged {
            Ok(judged) => judged,
            Err(denied) => {
                tracing::debug!(%source, %destination, %denied, "connection denied");
                socket::reset(client);
                return None;
            }
        };
        // Fails if the client has gone already.
        socket::prepare(&client).ok()?;
        let found = match target {
            Target::Service(to) => match self.connect_peer(&source, to).await {
                Some(path) => Some((path, None)),
                None => {
                    let chosen = self.connect_service(&client, &source, to).await;
                    chosen.map(|(path, lease)| (path, Some(lease)))
                }
            },
            Target::Task { node, end } => {
                let link = self
                    .connect_remote(Kind::Connect, &source, &node, end)
                    .await;
                link.ok().map(|link| (Path::Remote(link), None))
            }
            Target::Credentials(directory) => {
                crate::credentials::serve(client, &directory, Some(&source.task)).await;
                return None;
            }
            Target::Resolver => {
                if let Err(error) = self.resolver.serve(client, *source.address.ip()).await {
                    tracing::debug!(?source, %error, "a connection with queries has ended");
                }
                return None;
            }
        };
        let Some((path, lease)) = found else {
            socket::reset(client);
            return None;
        };
        Some(Connected {
            client,
            path,
            lease,
        })
    }

    /// Connects a starting client to a starting task, if it would otherwise wait for that task's health.
    async fn connect_peer(&self, source: &End, to: SocketAddrV4) -> Option<Path> {
        let index = self.tables.current();
        let task = peers::starting(&index, source.address, to)?;
        let path = self.connect_task(source, task, End::new(task, to.port()));
        path.await.ok()
    }

    /// Tries the service's tasks until one accepts the connection. If none does although the port is
    /// open, the only task is being replaced: the client waits for the next one.
    async fn connect_service(
        self: &Arc<Self>,
        client: &TcpStream,
        source: &End,
        to: SocketAddrV4,
    ) -> Option<(Path, Lease)> {
        let from = IpAddr::V4(*source.address.ip());
        let mut attempt = self.chooser.attempt(to.into(), from)?;
        loop {
            if let Some(found) = self.try_tasks(&mut attempt, source, to.port()).await {
                return Some(found);
            }
            // The lists may be outdated: another task may have opened the port since.
            if has_unlisted_task(&self.tables.current(), to)
                && let Some(mut any) = self.chooser.attempt((*to.ip(), ALL_PORTS).into(), from)
                && let Some(found) = self.try_tasks(&mut any, source, to.port()).await
            {
                return Some(found);
            }
            if !attempt.wait(client.as_fd()).await {
                return None;
            }
        }
    }

    async fn try_tasks(
        self: &Arc<Self>,
        attempt: &mut Attempt,
        source: &End,
        port: u16,
    ) -> Option<(Path, Lease)> {
        while let Some(lease) = attempt.choose() {
            let connected = tokio::select! {
                biased;
                // The host of a former primary may be lost, and its successor serves already.
                () = lease.until_fenced() => Err(Failure::Local),
                connected = self.connect(source, &lease, port) => connected,
            };
            match connected {
                Ok(path) => {
                    attempt.connected(&lease);
                    return Some((path, lease));
                }
                Err(failure) => {
                    if let Some(probe) = attempt.failed(lease, failure) {
                        self.restore(probe);
                    }
                }
            }
        }
        None
    }

    async fn connect(&self, source: &End, lease: &Lease, port: u16) -> Result<Path, Failure> {
        let index = self.tables.current();
        let (task, end) = find(&index, lease.id(), lease.address(), port)?;
        let connected = self.connect_task(source, task, end).await;
        // Without a list of ports, a refusal says nothing about the task's other ports.
        let is_about_task = lease.address().port() != ALL_PORTS;
        connected.map_err(|failure| {
            if is_about_task {
                failure
            } else {
                Failure::Local
            }
        })
    }

    /// Connects a client of a service's address to one of its tasks.
    async fn connect_task(&self, source: &End, task: &Task, end: End) -> Result<Path, Failure> {
        let index = self.tables.current();
        if task.node == index.table().node {
            let server = socket::connect(None, end.address.into()).await;
            server.map(Path::Local)
        } else {
            let primary = index.primary(task.address);
            let kind = primary.map_or(Kind::Connect, |_| Kind::PrimaryConnect);
            let link = self.connect_remote(kind, source, &task.node, end).await;
            link.map(Path::Remote)
        }
    }

    async fn connect_remote(
        &self,
        kind: Kind,
        source: &End,
        node: &str,
        to: End,
    ) -> Result<Link, Failure> {
        accepted(self.ask(kind, source.clone(), node, to).await?)
    }

    async fn ask(
        &self,
        kind: Kind,
        source: End,
        node: &str,
        to: End,
    ) -> Result<(Link, Answer), Failure> {
        ask(&self.links, &self.tables, kind, source, node, to).await
    }

    /// Probes a task that did not accept connections, until it does.
    fn restore(self: &Arc<Self>, mut probe: Probe) {
        let outbound = Arc::clone(self);
        tokio::spawn(async move {
            while probe.is_due().await {
                let connected = outbound.probe(probe.id(), probe.address()).await;
                probe.record(connected);
            }
        });
    }

    /// Finds out whether a task listens on a port.
    pub(crate) async fn probe(&self, id: &str, address: SocketAddr) -> Result<(), Failure> {
        let index = self.tables.current();
        let (task, end) = find(&index, id, address, address.port())?;
        if task.node == index.table().node {
            return socket::probe(end.address.into()).await;
        }
        // Without a task here there is no client either.
        let source = index.neighbour(task).ok_or(Failure::Local)?;
        let (link, answer) = self.ask(Kind::Probe, source, &task.node, end).await?;
        link.give_back();
        answer.result()
    }
}

/// Whether the service lists the port, and has a task that gets connections and does not list it.
fn has_unlisted_task(index: &Index, to: SocketAddrV4) -> bool {
    let Some((_, Holder::Service(service))) = index.holder(*to.ip()) else {
        return false;
    };
    let is_unlisted = |task: &Task| service.sends_to(task) && !task.listens_on(to.port());
    service.ports.contains(&to.port()) && service.tasks.iter().any(is_unlisted)
}

/// Asks the relay of a node.
async fn ask(
    links: &Links,
    tables: &Tables,
    kind: Kind,
    source: End,
    node: &str,
    destination: End,
) -> Result<(Link, Answer), Failure> {
    let request = Request {
        kind,
        version: tables.current().table().version,
        source,
        destination,
    };
    links.ask(node, &request).await.map_err(|error| {
        tracing::debug!(error = &error as &dyn std::error::Error, "no connection");
        match error {
            // This says nothing about the task.
            LinkError::Busy(_) => Failure::Local,
            _ => Failure::Unanswered,
        }
    })
}

/// The link, if the task has accepted the connection.
fn accepted((link, answer): (Link, Answer)) -> Result<Link, Failure> {
    match answer.result() {
        Ok(()) => Ok(link),
        Err(failure) => {
            link.give_back();
            Err(failure)
        }
    }
}

/// The chosen task in the present table. It may have changed since the choice.
fn find<'a>(
    index: &'a Index,
    id: &str,
    address: SocketAddr,
    port: u16,
) -> Result<(&'a Task, End), Failure> {
    let SocketAddr::V4(address) = address else {
        return Err(Failure::Local);
    };
    match index.holder(*address.ip()) {
        Some((_, Holder::Task(_, task))) if task.id == id => Ok((task, End::new(task, port))),
        _ => Err(Failure::Local),
    }
}

/// The task of a connection. It keeps this future for as long as the connection lasts, so `connecting` is boxed.
async fn serve(
    connecting: Pin<Box<impl Future<Output = Option<Connected>>>>,
    _permit: OwnedSemaphorePermit,
) {
    let Some(mut connected) = connecting.await else {
        return;
    };
    let outcome = {
        let lease = connected.lease.as_ref();
        let activity = Activity::new(move |usage| {
            if let Some(lease) = lease {
                lease.set_usage(usage);
            }
        });
        let activity = &activity;
        let moved = move |sent, received| {
            if let Some(lease) = lease {
                lease.count_moved(sent as u64, received as u64);
                activity.note(received);
            }
        };
        tokio::select! {
            biased;
            Some(()) = OptionFuture::from(lease.map(Lease::until_fenced)) => Err(io::ErrorKind::ConnectionAborted.into()),
            outcome = connected.path.carry(&mut connected.client, moved) => outcome,
            never = activity.watch() => match never {},
        }
    };
    // The sockets are closed before the lease ends.
    if connected.path.end(connected.client, outcome)
        && let Some(lease) = &connected.lease
    {
        lease.count_reset();
    }
}

impl Path {
    /// Carries a connection until it ends. An error means that the link has failed.
    async fn carry(
        &mut self,
        client: &mut TcpStream,
        moved: impl FnMut(usize, usize),
    ) -> io::Result<Ended> {
        match self {
            Self::Local(server) => {
                let forwarded = forward(client, server, moved).await;
                Ok(forwarded.map_or(Ended::Reset, |()| Ended::Closed))
            }
            Self::Remote(link) => {
                let ended = carry(client, &mut *link.stream, moved).await;
                if !matches!(ended, Ok(Ended::Closed)) {
                    until_delivered(client).await;
                }
                if ended.is_err() {
                    until_delivered(link.stream.socket()).await;
                }
                ended
            }
        }
    }

    /// Passes on the outcome of [`Path::carry`]. Returns whether the server has reset the connection. A client that
    /// has done so has no peer any more.
    fn end(self, client: TcpStream, outcome: io::Result<Ended>) -> bool {
        let is_closed = matches!(outcome, Ok(Ended::Closed));
        let was_reset = matches!(outcome, Ok(Ended::Reset)) && client.peer_addr().is_ok();
        if !is_closed {
            socket::reset(client);
        }
        match self {
            Self::Local(server) if !is_closed => socket::reset(server),
            Self::Remote(link) if outcome.is_ok() => link.give_back(),
            // The other relay takes a closed link for a reset.
            Self::Local(_) | Self::Remote(_) => {}
        }
        was_reset
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_idle_connection_has_a_small_task() {
        fn size<F>(
            _: fn(Arc<Outbound>, TcpStream, SocketAddr, OwnedSemaphorePermit) -> F,
        ) -> usize {
            size_of::<F>()
        }
        let size = size(|outbound, client, source, permit| {
            serve(Box::pin(outbound.open(client, source)), permit)
        });
        assert!(size <= 1024, "{size}");
    }
}
