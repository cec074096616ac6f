//! Brings datagrams of this host's containers to the resolver and to tasks, and delivers those of
//! other hosts.
//!
//! UDP works on every port and between all hosts, and tasks see the client's address. Datagrams between two hosts use a
//! separate link with a queue of 1 MiB, so they delay no connection. Datagrams that do not fit are dropped. A service's
//! task stays the same until the client has sent nothing for 30 to 60 s. `sessions` remembers it, and explains the
//! exception for a task on the client's own host.

use std::io;
use std::net::SocketAddrV4;
use std::os::fd::AsFd as _;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::{Duration, Instant};

use swarmlet_bpf::Datagram;
use tokio::io::Interest;
use tokio::net::UdpSocket;
use tokio::time::sleep;
use tokio_util::task::TaskTracker;

use crate::judge::{self, End, Target};
use crate::link::Links;
use crate::packet::Sender;
use crate::resolver::{Resolver, Transport};
use crate::sessions::{Ends, Sessions, Snapshot};
use crate::tables::Tables;
use crate::wire::{Kind, Request};

/// Maximum length of a datagram.
const MAX_DATAGRAM: usize = 65_507;
/// After a failure to receive, which usually means that the kernel has no memory left.
const PAUSE: Duration = Duration::from_millis(100);

/// Takes the datagrams of containers.
pub(crate) struct Datagrams {
    tables: Tables,
    resolver: Arc<Resolver>,
    links: Arc<Links>,
    sessions: Mutex<Sessions>,
    /// Empty until [`Datagrams::open`] has succeeded.
    sender: OnceLock<Sender>,
}

impl Datagrams {
    pub(crate) fn new(tables: Tables, resolver: Arc<Resolver>, links: Arc<Links>) -> Self {
        Self {
            tables,
            resolver,
            links,
            sessions: Mutex::default(),
            sender: OnceLock::new(),
        }
    }

    /// Opens the socket that sends datagrams to containers. Without it, all are dropped.
    pub(crate) fn open(&self) -> io::Result<()> {
        if self.sender.get().is_none() {
            // Only the owner of the relay calls this.
            let _ = self.sender.set(Sender::open()?);
        }
        Ok(())
    }

    pub(crate) fn snapshot(&self) -> Snapshot {
        let mut sessions = self.sessions.lock().unwrap_or_else(PoisonError::into_inner);
        sessions.snapshot(Instant::now())
    }

    /// Replaces all sessions.
    pub(crate) fn restore(&self, snapshot: Snapshot) {
        let restored = Sessions::restore(snapshot, Instant::now());
        *self.sessions.lock().unwrap_or_else(PoisonError::into_inner) = restored;
    }

    /// Receives datagrams until the future is dropped. `queries` tracks those that wait for an
    /// answer.
    pub(crate) async fn run(self: Arc<Self>, socket: UdpSocket, queries: TaskTracker) {
        let mut buffer = vec![0; MAX_DATAGRAM];
        loop {
            let receive = || swarmlet_bpf::receive(socket.as_fd(), &mut buffer);
            match socket.async_io(Interest::READABLE, receive).await {
                Ok(datagram) => self.serve(datagram, &buffer[..datagram.len], &queries),
                Err(error) => {
                    tracing::warn!(%error, "cannot receive datagrams of containers, pausing");
                    sleep(PAUSE).await;
                }
            }
        }
    }

    fn serve(self: &Arc<Self>, datagram: Datagram, payload: &[u8], queries: &TaskTracker) {
        let (source, destination) = (datagram.source, datagram.destination);
        match judge::outgoing(&self.tables.current(), source, destination) {
            Ok((_, Target::Resolver)) => {
                let (datagrams, query) = (Arc::clone(self), payload.to_vec());
                queries.spawn(async move {
                    let answer = datagrams
                        .resolver
                        .answer(*source.ip(), &query, Transport::Udp);
                    if let Some(answer) = answer.await {
                        datagrams.send(destination, source, &answer);
                    }
                });
            }
            Ok((_, Target::Credentials(_))) => {}
            Ok((client, Target::Service(_))) => self.serve_service(client, destination, payload),
            Ok((client, Target::Task { node, end })) => {
                self.forward(Kind::Datagram, client, &node, end, payload)
            }
            Err(denied) => tracing::debug!(%source, %destination, %denied, "datagram denied"),
        }
    }

    fn serve_service(&self, client: End, service: SocketAddrV4, payload: &[u8]) {
        let index = self.tables.current();
        let ends = Ends {
            client: client.address,
            service,
        };
        let now = Instant::now();
        let mut sessions = self.sessions.lock().unwrap_or_else(PoisonError::into_inner);
        // A task of this host answers to the service's address.
        if let Some(ends) = sessions.answered(client.address, service, now) {
            drop(sessions);
            return self.send(ends.service, ends.client, payload);
        }
        let route = sessions.route(&index, ends, now);
        drop(sessions);
        match route {
            None => tracing::debug!(?ends, "no task for a datagram"),
            Some(route) if route.node == index.table().node => {
                self.send(route.source, route.task.address, payload);
            }
            Some(route) => {
                let primary = index.primary(*service.ip());
                let kind = primary.map_or(Kind::Datagram, |_| Kind::PrimaryDatagram);
                self.forward(kind, client, &route.node, route.task, payload);
            }
        }
    }

    /// Sends a datagram to a task on another node.
    fn forward(&self, kind: Kind, source: End, node: &str, destination: End, payload: &[u8]) {
        let request = Request {
            kind,
            version: self.tables.current().table().version,
            source,
            destination,
        };
        if let Err(error) = self.links.send(node, &request, payload) {
            let error = &error as &dyn std::error::Error;
            tracing::debug!(error, "datagram dropped");
        }
    }

    /// Delivers a datagram of a task on another node.
    pub(crate) fn deliver(&self, source: SocketAddrV4, to: SocketAddrV4, payload: &[u8]) {
        let mut sessions = self.sessions.lock().unwrap_or_else(PoisonError::into_inner);
        let answered = sessions.answered(source, to, Instant::now());
        drop(sessions);
        let source = answered.map_or(source, |ends| ends.service);
        self.send(source, to, payload);
    }

    fn send(&self, source: SocketAddrV4, destination: SocketAddrV4, payload: &[u8]) {
        let Some(sender) = self.sender.get() else {
            return;
        };
        if let Err(error) = sender.send(source, destination, payload) {
            tracing::debug!(%source, %destination, %error, "datagram dropped");
        }
    }
}
