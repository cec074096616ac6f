//! One client's connection, from the accept to the close.

use std::{
    io,
    os::fd::OwnedFd,
    pin::pin,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
};

use bytes::Bytes;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    sync::Notify,
    time::timeout,
};

use super::{
    Front, Gate,
    handshake::{self, Protocol},
    lock,
    seldom::unless,
    session, tunnel,
    wire::{Stream, Wire},
    worker::Worker,
};
use crate::{
    access::{End, Entry},
    budget::Charge,
    port::Port,
    proxy::{self, Addresses, Parsed},
    room::Permit,
    sources::{Ticket, TooMany},
};

/// The accounts of one connection. It exists until its connections to endpoints are released.
pub(super) struct Client {
    pub(super) worker: Arc<Worker>,
    /// The port that has accepted the connection. It has the current [`Front`].
    pub(super) gate: Arc<Gate>,
    pub(super) is_tls: bool,
    /// Resets the connection because of the bytes that it holds.
    pub(super) shed: Notify,
    /// Whether it has ever owned a connection to an endpoint: see `login.rs`.
    pub(super) has_login: AtomicBool,
    held: AtomicUsize,
    entry: Option<Mutex<Entry>>,
    _permit: Permit,
}

/// A client that has completed its PROXY header and its handshake.
struct Admitted {
    stream: Stream,
    protocol: Protocol,
    addresses: Addresses,
    _ticket: Option<Ticket>,
}

/// A part of a body, which counts in the memory budget until it is sent.
struct Held {
    bytes: Bytes,
    _share: Share,
}

/// A client's part of the memory budget, released on drop.
pub(super) struct Share {
    len: usize,
    client: Arc<Client>,
    _charge: Charge,
}

/// Serves a client on the worker's thread.
pub(super) fn spawn(
    worker: &Arc<Worker>,
    front: Arc<Front>,
    socket: OwnedFd,
    gate: Arc<Gate>,
    permit: Permit,
) {
    let socket = std::net::TcpStream::from(socket);
    let log = worker.shared.access.load_full();
    let entry = log.map(|log| Entry::new(log, Arc::clone(&gate.port), socket.peer_addr().ok()));
    let client = Arc::new(Client {
        worker: Arc::clone(worker),
        gate,
        is_tls: front.is_tls,
        shed: Notify::new(),
        has_login: AtomicBool::new(false),
        held: AtomicUsize::new(0),
        entry: entry.map(Mutex::new),
        _permit: permit,
    });
    worker.add(&client);
    worker.runtime.spawn(async move {
        match TcpStream::from_std(socket) {
            Ok(socket) => {
                let wire = Wire::new(Box::new(socket), &client.worker.shared.budget);
                let end = client.serve(front, wire).await;
                client.log(|entry| entry.note_end(end));
            }
            Err(error) => tracing::warn!(%error, "cannot register a client, resetting it"),
        }
    });
}

impl Client {
    /// Unique among the clients that exist.
    pub(super) fn id(&self) -> usize {
        std::ptr::from_ref(self).addr()
    }

    /// Changes the entry of the access log, if there is one.
    pub(super) fn log(&self, note: impl FnOnce(&mut Entry)) {
        if let Some(entry) = &self.entry {
            note(&mut lock(entry));
        }
    }

    /// Counts these bytes in the memory budget until they are dropped.
    pub(super) fn hold(self: &Arc<Self>, bytes: Bytes) -> Bytes {
        let _share = self.charge(bytes.len());
        Bytes::from_owner(Held { bytes, _share })
    }

    pub(super) fn charge(self: &Arc<Self>, len: usize) -> Share {
        let budget = &self.worker.shared.budget;
        let charge = budget.charge(len);
        self.held.fetch_add(len, Ordering::Relaxed);
        if budget.is_over() {
            self.worker.over_budget.notify_one();
        }
        Share {
            len,
            client: Arc::clone(self),
            _charge: charge,
        }
    }

    pub(super) fn held(&self) -> usize {
        self.held.load(Ordering::Relaxed)
    }

    async fn serve(self: &Arc<Self>, front: Arc<Front>, wire: Wire) -> End {
        let has_listeners = front.redirected.is_none();
        let mut port = Arc::clone(if has_listeners {
            &front.first
        } else {
            &self.gate.port
        });
        // Boxed, so that an idle connection does not keep the memory of its handshake.
        let admitted = Box::pin(self.admit(front, &wire, &mut port)).await;
        if has_listeners {
            port.count_accepted();
        }
        if self.is_tls {
            self.log(|entry| entry.note_port(Arc::clone(&port)));
        }
        let admitted = match admitted {
            Ok(admitted) => admitted,
            Err(error) => {
                tracing::debug!(port = %port.listen(), %error, "client refused");
                port.count_refused();
                if wire.is_half_closed() {
                    wire.close_in_order();
                }
                return End::Refused;
            }
        };
        let Admitted {
            mut stream,
            protocol,
            addresses,
            _ticket,
        } = admitted;
        let served = async {
            match protocol {
                Protocol::Challenge => stream.shutdown().await.map_or(End::Reset, |()| End::Closed),
                Protocol::Raw => tunnel::raw(self, addresses, &port, stream, &wire).await,
                _ => session::serve(self, addresses, protocol, stream, &wire).await,
            }
        };
        let end = unless(self.shed.notified(), pin!(served)).await;
        let end = end.unwrap_or_else(|| {
            port.count_shed();
            End::Shed
        });
        if end == End::Closed {
            wire.linger().await;
        }
        end
    }

    async fn admit(
        &self,
        front: Arc<Front>,
        wire: &Wire,
        port: &mut Arc<Port>,
    ) -> io::Result<Admitted> {
        let shared = &self.worker.shared;
        let mut addresses = wire.addresses()?;
        let peer = addresses.source.ip();
        // The address of a proxy is not a source.
        let mut source = Some(peer);
        if front
            .accept_proxy
            .iter()
            .any(|network| network.contains(peer))
        {
            let told = timeout(shared.timeouts.proxy_header, proxy_header(wire.clone())).await??;
            source = told.map(|told| told.source.ip());
            if let Some(told) = told {
                self.log(|entry| entry.note_told(told.source));
                addresses = told;
            }
        }
        let ticket = source.map_or(Ok(None), |source| shared.sources.admit(source));
        let ticket = ticket.map_err(|TooMany| io::Error::other("too many connections"))?;
        let (stream, protocol) = if front.is_tls {
            let handshake = handshake::accept(wire.clone(), &front, port);
            timeout(shared.timeouts.handshake, handshake).await??
        } else if front.redirected.is_some() {
            (Box::new(wire.clone()) as Stream, Protocol::Http1)
        } else {
            let protocol = handshake::plain(wire.clone(), shared.timeouts.handshake).await;
            (Box::new(wire.clone()) as Stream, protocol)
        };
        Ok(Admitted {
            stream,
            protocol,
            addresses,
            _ticket: ticket,
        })
    }
}

impl Drop for Client {
    fn drop(&mut self) {
        self.worker.remove(self);
    }
}

impl AsRef<[u8]> for Held {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        self.client.held.fetch_sub(self.len, Ordering::Relaxed);
    }
}

/// Reads a PROXY header. The bytes after it stay in the wire.
async fn proxy_header(mut wire: Wire) -> io::Result<Option<Addresses>> {
    let mut bytes = Vec::with_capacity(proxy::MAX_LEN);
    while wire.read_buf(&mut bytes).await? > 0 {
        match proxy::parse(&bytes) {
            Parsed::Incomplete => {}
            Parsed::Malformed(reason) => return Err(io::Error::other(reason)),
            Parsed::Header { len, addresses } => {
                wire.put_back(&bytes[len..]);
                return Ok(addresses);
            }
        }
    }
    Err(io::ErrorKind::UnexpectedEof.into())
}
