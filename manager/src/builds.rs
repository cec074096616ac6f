//! The service `Builds`: has a node build an image, and stores the result in the cluster.
//!
//! ```text
//! client ── context ──▶ this manager ── context ──▶ node: docker build
//!        ◀── output ───              ◀── output, then the blobs that the cluster lacks
//!                            └──▶ pushes them, as any client does
//! ```
//!
//! The image never passes the client's connection, and a worker needs no right to push. The client gives the image its
//! name afterwards. Nothing is stored about a build, so nothing is left to clean up but blobs, whose leases expire.
//!
//! | event | effect |
//! |---|---|
//! | the client, this manager or the node goes away | the build is cancelled. A repeated one uses the engine's cache, and sends only the remaining data. |
//! | the leader changes, or a holder is lost | the push repeats its call, and gets the blob from the node again |
//! | the node is too old, or has no `docker` command | an error that says so |

use std::io::{self, Read};
use std::sync::Arc;

use bytes::{Buf, Bytes};
use swarmlet_core::model::Digest;
use swarmlet_proto::blobs::{self, Offer, Source};
use swarmlet_proto::bulk::{self, Answer, Link, Outlet, Part};
use swarmlet_proto::transport::{IdentityStore, bulk_channel};
use swarmlet_proto::v1;
use swarmlet_proto::v1::build_event::Kind;
use swarmlet_proto::v1::builds_server::Builds;
use tokio::runtime::Handle;
use tokio::sync::{Mutex, OwnedMutexGuard};
use tokio_util::sync::CancellationToken;
use tonic::transport::Channel;
use tonic::{Request, Response, Status, Streaming};

use crate::bulk::BulkService;
use crate::control::resolve;
use crate::raft::Raft;

/// The service. Clones are handles to the same service.
#[derive(Clone)]
pub(crate) struct BuildService {
    pub(crate) raft: Raft,
    pub(crate) bulk: BulkService,
    pub(crate) identities: IdentityStore,
    pub(crate) stop: CancellationToken,
}

#[tonic::async_trait]
impl Builds for BuildService {
    type RunStream = Answer;

    async fn run(
        &self,
        call: Request<Streaming<v1::BulkFrame>>,
    ) -> Result<Response<Answer>, Status> {
        let (client, frames) = bulk::outlet();
        let (service, link) = (self.clone(), Link::new(client.clone(), call.into_inner()));
        tokio::spawn(async move {
            let stored = tokio::select! {
                stored = service.build(link) => stored,
                () = client.closed() => return,
                () = service.stop.cancelled() => return,
            };
            match stored {
                // A client that has just disconnected needs no result.
                Ok(image) => drop(client.send(&event(Kind::Stored(image))).await),
                Err(error) => client.fail(error.to_string()).await,
            }
        });
        Ok(Response::new(bulk::answer(frames)))
    }
}

impl BuildService {
    async fn build(&self, mut client: Link) -> io::Result<v1::BuiltImage> {
        let refused = |status: Status| io::Error::other(status.message().to_owned());
        let request: v1::BuildRequest = client.input.message().await?;
        let (id, hostname, address) = {
            let state = self.raft.state();
            let node = resolve::node(&state, &request.node).map_err(refused)?;
            let own = state.node(&self.identities.identity().node);
            let own = own.and_then(|own| own.manager.as_ref());
            let own =
                own.ok_or_else(|| io::Error::other("this manager is not part of the swarm yet"))?;
            (
                node.id.clone(),
                node.description.hostname.clone(),
                own.address,
            )
        };
        let mut node = self.bulk.connect(&id, &hostname).await.map_err(refused)?;
        let _guard = node.guard();
        let has_input = request.has_input;
        let kind = Some(v1::bulk_request::Kind::Build(request));
        node.output.send(&v1::BulkRequest { kind }).await?;
        if has_input {
            // A node that takes no more says why.
            let _refused = client.input.relay(&node.output).await?;
        }
        let cluster = bulk_channel(address, &self.identities);
        let built = follow(&mut node, &client.output, &cluster).await;
        let built = built.map_err(|error| match bulk::is_broken(&error) {
            true => io::Error::other(format!(
                "the connection to node {hostname} broke: try again"
            )),
            false => error,
        })?;
        store(built, node, &cluster).await
    }
}

/// Passes the output on, and answers the node's questions, until the image is built.
async fn follow(node: &mut Link, client: &Outlet, cluster: &Channel) -> io::Result<v1::BuiltImage> {
    loop {
        match node.input.message::<v1::BuildEvent>().await?.kind {
            Some(line @ Kind::Line(_)) => client.send(&event(line)).await?,
            Some(Kind::Asked(asked)) => {
                let digests = asked.digests.iter().map(|name| parsed(name));
                let digests = digests.collect::<io::Result<Vec<_>>>()?;
                let lacking = blobs::missing(cluster, &digests).await;
                node.output
                    .send(&names(&lacking.map_err(io::Error::other)?))
                    .await?;
            }
            Some(Kind::Built(built)) => return Ok(built),
            Some(Kind::Stored(_)) | None => {}
        }
    }
}

async fn store(
    mut built: v1::BuiltImage,
    node: Link,
    cluster: &Channel,
) -> io::Result<v1::BuiltImage> {
    let mut offers = Vec::new();
    for offer in &built.offers {
        let (digest, bytes) = (parsed(&offer.digest)?, offer.bytes);
        offers.push(Offer { digest, bytes });
    }
    let output = node.output.clone();
    let source = Arc::new(OnNode {
        node: Arc::new(Mutex::new(Node {
            link: node,
            is_in_body: false,
        })),
        runtime: Handle::current(),
    });
    let sent = blobs::send(cluster, &offers, source.clone(), |_| {}).await;
    let sent = sent.map_err(io::Error::other)?;
    // The blobs are stored, even if the node is gone by now.
    let _lost = output.send(&names(&[])).await;
    (built.bytes, built.warnings) = (sent.bytes, sent.warnings);
    Ok(built)
}

/// The blobs of a build, which its node sends on request.
struct OnNode {
    node: Arc<Mutex<Node>>,
    runtime: Handle,
}

struct Node {
    link: Link,
    /// Whether a body has not been read to its end.
    is_in_body: bool,
}

struct Body {
    node: OwnedMutexGuard<Node>,
    rest: Bytes,
    runtime: Handle,
}

impl Source for OnNode {
    fn open(&self, digest: &Digest) -> io::Result<Box<dyn Read + Send>> {
        let mut body = Body {
            node: self.runtime.block_on(self.node.clone().lock_owned()),
            rest: Bytes::new(),
            runtime: self.runtime.clone(),
        };
        // An interrupted attempt has left the rest of its body.
        io::copy(&mut body, &mut io::sink())?;
        self.runtime
            .block_on(body.node.link.output.send(&names(&[*digest])))?;
        body.node.is_in_body = true;
        Ok(Box::new(body))
    }
}

impl Read for Body {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.rest.is_empty() && self.node.is_in_body {
            // The push would take an error of the kind "broken" for one of its own connection.
            let part = self.runtime.block_on(self.node.link.input.part());
            match part.map_err(|error| io::Error::other(format!("from the node: {error}")))? {
                Part::Data(data) => self.rest = data,
                Part::End => self.node.is_in_body = false,
                Part::Message(_) => return Err(io::Error::other("the node has sent no data")),
            }
        }
        let length = buffer.len().min(self.rest.len());
        self.rest.copy_to_slice(&mut buffer[..length]);
        Ok(length)
    }
}

fn parsed(name: &str) -> io::Result<Digest> {
    name.parse().map_err(io::Error::other)
}

fn names(digests: &[Digest]) -> v1::BlobNames {
    let digests = digests.iter().map(ToString::to_string).collect();
    v1::BlobNames { digests }
}

fn event(kind: Kind) -> v1::BuildEvent {
    v1::BuildEvent { kind: Some(kind) }
}
