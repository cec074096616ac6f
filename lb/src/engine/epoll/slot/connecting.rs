//! The first part of a connection: the client's PROXY header, the choice of an
//! endpoint, the connect, and the header to the endpoint.

use std::time::{Duration, Instant};

use rustix::{
    event::epoll::EventFlags,
    io::{Errno, retry_on_intr},
    net::RecvFlags,
};

use super::{Slot, Tools};
use crate::{
    connection::{ConnectFailure, Event, Side, Step},
    engine::{epoll::buffers::Buffers, mailbox::Bypassed, slab::Key},
    health::Outcome,
    port::{Lease, Presence},
    probe::{self, Way},
    proxy::{self, Addresses, Parsed},
    socket::{ConnectError, Opening, Socket},
    sources::TooMany,
    syscall::recv,
};

impl Slot {
    /// Peeks at the client's bytes and removes the header only once it is
    /// complete. The bytes after the header belong to the endpoint.
    pub(super) fn receive_header(&mut self, tools: &mut Tools) {
        let scratch = &mut tools.buffers.scratch;
        let client = self.client();
        let peeked =
            retry_on_intr(|| recv(client, &mut scratch[..proxy::MAX_LEN], RecvFlags::PEEK));
        let event = match peeked {
            Ok((0, _)) => Event::Ended(Side::Client),
            Err(Errno::AGAIN) => Event::ReceiveBlocked(Side::Client),
            Err(error) => return self.fail(Side::Client, error, tools),
            Ok((peeked, _)) => match proxy::parse(&scratch[..peeked]) {
                Parsed::Incomplete => Event::ReceiveBlocked(Side::Client),
                Parsed::Malformed(reason) => {
                    let client = client.peer();
                    tracing::debug!(?client, %reason, "reset a client without a valid PROXY header");
                    Event::HeaderRefused
                }
                Parsed::Header { len, addresses } => {
                    let taken =
                        retry_on_intr(|| recv(client, &mut scratch[..len], RecvFlags::empty()));
                    match taken {
                        Ok((taken, _)) if taken == len => {}
                        // The peeked bytes cannot be gone unless the connection
                        // has failed.
                        Ok(_) => return self.fail(Side::Client, Errno::BADMSG, tools),
                        Err(error) => return self.fail(Side::Client, error, tools),
                    }
                    if self.note_told(addresses, tools).is_err() {
                        return self.tell(Event::HeaderRefused, tools);
                    }
                    let drained = peeked == len;
                    Event::HeaderReceived { drained }
                }
            },
        };
        self.tell(event, tools);
    }

    /// Records the addresses from a header, if it names the connection of
    /// another client.
    fn note_told(&mut self, told: Option<Addresses>, tools: &Tools) -> Result<(), TooMany> {
        if let (Some(told), Some(entry)) = (&told, &mut self.entry) {
            entry.note_told(told.source);
        }
        self.told = told.map(Box::new);
        if let Some(told) = &self.told {
            self.ticket = tools
                .shared()
                .sources
                .admit(told.source.ip())?
                .map(Box::new);
        }
        Ok(())
    }

    // === connecting ===

    pub(super) fn connect(&mut self, key: Key, tools: &Tools) {
        let Some(lease) = self.choose() else {
            self.tell(Event::NoEndpoint, tools);
            return;
        };
        let address = lease.endpoint().address;
        let bypass = tools.shared().bypass_for(lease.endpoint());
        let chosen = lease.begun();
        self.lease = Some(lease);
        if let Some(connecting) = bypass {
            let awaited = tools.await_bypass(connecting, key, chosen);
            self.tried.get_or_insert_default().awaited = Some(awaited);
            return self.tell(Event::Bypassing, tools);
        }
        let opening = match self.client().has_bytes() {
            true => Opening::WithBytes,
            false => Opening::Alone,
        };
        let socket = Socket::connect(address, opening);
        match socket.and_then(|socket| register(socket, key, tools)) {
            Ok(socket) => self.endpoint = Some(socket),
            Err(error) => self.note_connect_error(error, tools),
        }
    }

    /// Takes over the endpoint's socket from the extension, unless the attempt was given up. The
    /// socket is then dropped, which resets the connection.
    pub(in crate::engine::epoll) fn note_bypassed(&mut self, bypassed: Bypassed, tools: &Tools) {
        let awaited = self.lease.as_ref().map(Lease::begun);
        if !self.machine.is_connecting() || awaited != Some(bypassed.begun) {
            return;
        }
        let key = bypassed.key;
        match bypassed
            .connected
            .and_then(|socket| register(socket, key, tools))
        {
            Ok(socket) => {
                self.endpoint = Some(socket);
                self.note_connected(tools);
            }
            Err(error) => self.note_connect_error(error, tools),
        }
    }

    pub(super) fn wait(&mut self, tools: &Tools) {
        let tried = self.tried.get_or_insert_default();
        let presence = || self.client.as_ref().map_or(Presence::Gone, Presence::of);
        let step = tried.wait.next(
            &self.port,
            tools.shared().limits(),
            presence,
            Instant::now(),
        );
        if step == Step::Connect {
            tried.failed.clear();
            tried.refused.clear();
        }
        self.tell(Event::Waited(step), tools);
    }

    fn choose(&self) -> Option<Lease> {
        let source = || Some(self.addresses()?.source.ip());
        match &self.tried {
            None => self.port.choose(&[], source),
            Some(tried) => self
                .port
                .choose_again(&tried.failed, &tried.refused, source),
        }
    }

    /// The meaning of an event for a connecting socket; `None` if it has no
    /// result yet.
    pub(super) fn connected(
        &self,
        flags: EventFlags,
        tools: &Tools,
    ) -> Option<Result<(), ConnectError>> {
        let (socket, lease) = (self.endpoint.as_ref()?, self.lease.as_ref()?);
        // A hang-up without an error happened after the connect. An end from
        // the other side alone does not set this flag.
        if flags.intersects(EventFlags::ERR | EventFlags::HUP) {
            return Some(Err(socket.connect_error()));
        }
        if !flags.contains(EventFlags::OUT) {
            return None;
        }
        let address = lease.endpoint().address;
        if tools.shared().ephemeral_ports.contains(&address.port())
            && socket.is_connected_to_itself(address)
        {
            return Some(Err(ConnectError::Refused));
        }
        Some(Ok(()))
    }

    pub(super) fn note_connected(&mut self, tools: &Tools) {
        if let Some(lease) = &self.lease {
            if let Some(entry) = &mut self.entry {
                let endpoint = lease.endpoint();
                entry.note_connected(&endpoint.id, endpoint.address);
            }
            lease.count_connected();
            // A successful connect never starts a prober.
            let _ = self
                .port
                .observe(lease.endpoint().key, Outcome::Connected, "");
        }
        self.tried = None;
        self.greet(tools);
        self.tell(Event::Connected, tools);
    }

    /// Sends a PROXY header with the client's address, if the endpoint expects
    /// one.
    fn greet(&mut self, tools: &Tools) {
        let version = self.lease.as_ref().and_then(Lease::proxy_protocol);
        let Some(version) = version else {
            return;
        };
        let Some(addresses) = self.addresses() else {
            // The client has disconnected meanwhile.
            self.tell(Event::Failed(Side::Client), tools);
            return;
        };
        let header = proxy::header(version, &addresses);
        let bytes = u16::try_from(header.len()).expect("a header is far below 64 KiB");
        self.to_endpoint = Some(Buffers::own(header));
        self.tell(Event::Greeting { bytes }, tools);
    }

    /// Source and destination of the connection: from the header of a trusted
    /// client, or from the socket.
    fn addresses(&self) -> Option<Addresses> {
        if let Some(told) = &self.told {
            return Some(**told);
        }
        let client = self.client.as_ref()?;
        Some(Addresses {
            source: client.peer()?,
            destination: client.local()?,
        })
    }

    pub(super) fn note_connect_error(&mut self, error: ConnectError, tools: &Tools) {
        let failure = error.failure();
        self.tried.get_or_insert_default().error = Some(error);
        self.tell(Event::ConnectFailed(failure), tools);
    }

    pub(super) fn abandon(&mut self, failure: ConnectFailure, tools: &Tools) {
        // The extension has not returned a socket yet.
        let way = self.endpoint.take().map_or(Way::Other, |_| Way::Direct);
        let Some(lease) = self.lease.take() else {
            return;
        };
        let tried = self.tried.get_or_insert_default();
        let was_bypassed = tried.awaited.take().is_some();
        let error = tried.error.take().unwrap_or_else(|| {
            let doublings = u32::try_from(tried.failed.len()).unwrap_or(0);
            let ms = match was_bypassed {
                true => tools.limits.bypass_ms,
                false => tools.limits.connect_ms << doublings,
            };
            ConnectError::TimedOut(Duration::from_millis(ms))
        });
        let endpoint = lease.endpoint();
        tried.failed.push(endpoint.key);
        if failure == ConnectFailure::Refused {
            tried.refused.push(endpoint.key);
        }
        probe::note_failure(&self.port, tools.shared(), &lease, &error, way);
    }
}

/// Reports the events of an endpoint's socket from now on.
fn register(socket: Socket, key: Key, tools: &Tools) -> Result<Socket, ConnectError> {
    tools
        .register(&socket, key, Side::Endpoint)
        .map_err(ConnectError::Local)?;
    Ok(socket)
}
