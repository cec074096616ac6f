//! Chooses endpoints and connects to them, by the same rules as the engines.

use std::{net::IpAddr, sync::Arc};

use tokio::{io::AsyncWriteExt, net::TcpStream, time::timeout};
use tokio_util::task::AbortOnDropHandle;

use super::{refusal::Refusal, wire::Wire};
use crate::{
    connection::MAX_TRIES,
    extension::{Connecting, Failure, Opening, Transport},
    health::Outcome,
    port::{Affinity, Lease, Port, Presence, Wait},
    probe::{self, Way},
    proxy::{self, Addresses},
    select::EndpointKey,
    shared::Shared,
    socket::{ConnectError, reset_when_closed, set_lasting_options},
};

/// The attempts of one request or one raw connection.
pub(super) struct Dial<'a> {
    shared: &'a Arc<Shared>,
    port: &'a Arc<Port>,
    addresses: Addresses,
    /// The address for the policy `source_hash`.
    pub(super) source: IpAddr,
    pub(super) affinity: Option<Affinity>,
    failed: Vec<EndpointKey>,
    refused: Vec<EndpointKey>,
    error: Option<ConnectError>,
    wait: Wait,
}

impl<'a> Dial<'a> {
    pub(super) fn new(shared: &'a Arc<Shared>, port: &'a Arc<Port>, addresses: Addresses) -> Self {
        Self {
            shared,
            port,
            addresses,
            source: addresses.source.ip(),
            affinity: None,
            failed: Vec::new(),
            refused: Vec::new(),
            error: None,
            wait: Wait::default(),
        }
    }

    /// The next endpoint. If there is none, or after several failed connects, this waits for one
    /// or fails. `client` is watched meanwhile.
    pub(super) async fn choose(&mut self, client: Option<&Wire>) -> Result<Lease, Refusal> {
        loop {
            // One lost SYN must not end a session, so the client's endpoint gets a second attempt unless it is ejected.
            if let Some(affinity) = self.affinity
                && self.failed.len() < 2
                && self.refused.is_empty()
                && let Some(lease) = self.port.choose_by(affinity)
            {
                return Ok(lease);
            }
            let source = || Some(self.source);
            if self.failed.len() < usize::from(MAX_TRIES)
                && let Some(lease) = self.port.choose_again(&self.failed, &self.refused, source)
            {
                return Ok(lease);
            }
            let port = || Some(Arc::clone(self.port));
            let presence = || client.map_or(Presence::Present, Wire::presence);
            // Boxed, so that requests that do not wait need no memory for it.
            let turn = Box::pin(self.wait.until_turn(port, self.shared.limits(), presence));
            if turn.await.is_none() {
                break;
            }
            self.failed.clear();
            self.refused.clear();
        }
        self.port.count_unserved();
        Err(self
            .error
            .take()
            .map_or(Refusal::NoEndpoint, Refusal::Unreachable))
    }

    /// Frees the client's place among the waiting ones, once it has a connection.
    pub(super) fn end_wait(&mut self) {
        self.wait = Wait::default();
    }

    /// The PROXY header for this endpoint; empty if it expects none.
    pub(super) fn greeting(&self, lease: &Lease) -> Vec<u8> {
        let version = lease.proxy_protocol();
        version.map_or_else(Vec::new, |version| proxy::header(version, &self.addresses))
    }

    /// Connects and records the outcome. After `None`, choose again.
    pub(super) async fn connect(&mut self, lease: &Lease) -> Option<Wire> {
        let key = lease.endpoint().key;
        let opening = self.shared.opening_for(lease.endpoint());
        let bypass = opening
            .is_none()
            .then(|| self.shared.bypass_for(lease.endpoint()))
            .flatten();
        let way = if opening.is_some() || bypass.is_some() {
            Way::Other
        } else {
            Way::Direct
        };
        let opened = tokio::select! {
            biased;
            () = lease.endpoint().fence.until_raised() => Err(Failure::Local.into()),
            opened = self.open(lease, opening, bypass) => opened,
        };
        match opened {
            Ok(wire) => {
                lease.count_connected();
                // A successful connect never starts a prober.
                let _ = self.port.observe(key, Outcome::Connected, "");
                Some(wire)
            }
            Err(error) => {
                probe::note_failure(self.port, self.shared, lease, &error, way);
                self.failed.push(key);
                if matches!(error, ConnectError::Refused) {
                    self.refused.push(key);
                }
                self.error = Some(error);
                None
            }
        }
    }

    async fn open(
        &self,
        lease: &Lease,
        opening: Option<Opening>,
        bypass: Option<Connecting>,
    ) -> Result<Wire, ConnectError> {
        let limit = self.shared.timeouts.bypass;
        let mut transport: Box<dyn Transport> = match opening {
            Some(opening) => timeout(limit, opening)
                .await
                .or(Err(ConnectError::TimedOut(limit)))??,
            None => Box::new(self.open_socket(lease, bypass).await?),
        };
        transport
            .write_all(&self.greeting(lease))
            .await
            .map_err(ConnectError::Unreachable)?;
        transport.flush().await.map_err(ConnectError::Unreachable)?;
        Ok(Wire::to_endpoint(
            transport,
            lease.endpoint(),
            &self.shared.budget,
        ))
    }

    async fn open_socket(
        &self,
        lease: &Lease,
        bypass: Option<Connecting>,
    ) -> Result<TcpStream, ConnectError> {
        let timeouts = &self.shared.timeouts;
        let socket = if let Some(connecting) = bypass {
            // The extension may start tasks, which do not belong on this thread.
            let task = AbortOnDropHandle::new(self.shared.runtime.spawn(connecting));
            let connecting = Box::pin(async { task.await.unwrap_or(Err(Failure::Local)) });
            probe::open_through(connecting, timeouts.bypass).await?
        } else {
            let limit = timeouts.connect * (1 << self.failed.len());
            probe::open(lease.endpoint().address, limit).await?
        };
        let options = set_lasting_options(&socket).and(reset_when_closed(&socket));
        options.map_err(ConnectError::Local)?;
        Ok(socket)
    }
}
