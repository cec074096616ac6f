//! Answers the requests of managers for [large amounts of data](swarmlet_proto::bulk).
//!
//! As for logs and commands, a manager sends a ticket over the session, and the agent opens a separate connection. It
//! answers one request after the other, and the first failure ends the connection.

mod build;
mod disk;
mod in_place;
mod observe;
mod open_volume;
pub(crate) mod program;
mod spool;
mod swap;
mod volumes;

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use prost::Message;
use swarmlet_proto::bulk::{self, Link};
use swarmlet_proto::transport::{IdentityStore, bulk_channel};
use swarmlet_proto::v1;
use swarmlet_proto::v1::bulk_client::BulkClient;
use tokio_util::sync::CancellationToken;

use crate::calls::Calls;
use crate::runtime::{Runtime, Scope};
use volumes::{Locks, Volumes};

/// Maximum number of concurrent connections. Each needs a thread and a few megabytes.
const MAX_CONNECTIONS: usize = 32;

/// Answers tickets. Clones are handles to the same carrier.
#[derive(Clone)]
pub(crate) struct Carrier {
    identities: IdentityStore,
    runtime: Arc<dyn Runtime>,
    scope: Arc<Scope>,
    calls: Calls,
    locks: Locks,
}

impl Carrier {
    pub(crate) fn new(
        identities: IdentityStore,
        runtime: Arc<dyn Runtime>,
        scope: Scope,
        stop: CancellationToken,
    ) -> Self {
        Self {
            identities,
            runtime,
            scope: Arc::new(scope),
            calls: Calls::new(MAX_CONNECTIONS, stop),
            locks: Locks::default(),
        }
    }

    /// Connects to the manager and answers its requests. If this fails, the manager gets no connection and tells its user.
    pub(crate) fn bring(&self, wanted: v1::BulkWanted) {
        let Ok(address) = wanted.address.parse() else {
            tracing::warn!("a request for a transfer is malformed");
            return;
        };
        let carrier = self.clone();
        let call = async move {
            if let Err(error) = carrier.serve(address, wanted).await {
                tracing::warn!(manager = %address, %error, "a transfer has failed");
            }
        };
        if !self.calls.start(call) {
            tracing::warn!("a transfer was refused: {MAX_CONNECTIONS} are already running");
        }
    }

    async fn serve(&self, address: SocketAddr, wanted: v1::BulkWanted) -> io::Result<()> {
        let mut client = BulkClient::new(bulk_channel(address, &self.identities));
        let (output, frames) = bulk::outlet();
        output.send(&wanted).await?;
        let answer = client.serve(frames).await;
        let answer = answer.map_err(|status| io::Error::other(status.message().to_owned()))?;
        let mut link = Link::new(output, answer.into_inner());
        let _guard = link.guard();
        let mut volumes =
            Volumes::new(self.runtime.clone(), self.scope.clone(), self.locks.clone());
        // The manager ends the call when it needs nothing more.
        while let Ok(request) = link.input.message::<v1::BulkRequest>().await {
            let reply = match request.kind {
                Some(v1::bulk_request::Kind::Volume(request)) => {
                    let reply = volumes.answer(request, &mut link).await;
                    reply.map(|reply| reply.encode_to_vec())
                }
                Some(v1::bulk_request::Kind::Blob(request)) => {
                    let reply = self.scope.blobs.answer(request, &mut link).await;
                    reply.map(|reply| reply.encode_to_vec())
                }
                Some(v1::bulk_request::Kind::Build(request)) => {
                    let directory = self.scope.dir.parent().unwrap_or(&self.scope.dir);
                    let engine = self.runtime.engine_address();
                    let built = build::answer(request, engine, directory, &mut link).await;
                    built.map(|()| Vec::new())
                }
                None => Err(too_old()),
            };
            match reply {
                // After a body, the manager may not wait for the reply.
                Ok(reply) => drop(link.output.send_encoded(reply).await),
                Err(error) => {
                    link.output.fail_with(&error).await;
                    link.input.drain().await;
                    return Err(error);
                }
            }
        }
        Ok(())
    }
}

fn too_old() -> io::Error {
    io::Error::other(
        "this version of swarmlet does not support the request: upgrade swarmlet on the node",
    )
}

/// Runs code that blocks.
async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    tokio::task::spawn_blocking(work).await?
}
