//! Moves one blob between nodes.

use std::io;
use std::time::Duration;

use futures_util::future::join_all;
use swarmlet_core::images::{self, NodeFile, RESERVE_BYTES};
use swarmlet_core::model::{BlobCopy, Digest, NodeId};
use swarmlet_core::operations::hostname;
use swarmlet_proto::bulk::{self, Inlet, Link, Outlet};
use swarmlet_proto::v1;
use swarmlet_proto::v1::blob_request::Kind;
use tokio::time::timeout;
use tonic::{Code, Status};

use super::{ImageStore, Result};

/// How long a node may take to verify a blob before the next holder is tried. It continues alone.
const CHECK_WAIT: Duration = Duration::from_secs(5);

/// How long an upload waits for a node that could get its copy at the same time.
const OFFER_WAIT: Duration = Duration::from_secs(1);

/// Nodes that may fail to take a blob in one go. If the holders are at fault, every node of the cluster would.
pub(super) const MAX_FAILURES: usize = 10;

/// A connection to the store of a node.
pub(super) struct NodeLink {
    hostname: String,
    link: Link,
}

impl NodeLink {
    async fn send(&mut self, kind: Kind) -> Result<()> {
        let request = v1::BlobRequest { kind: Some(kind) };
        let kind = Some(v1::bulk_request::Kind::Blob(request));
        let sent = self.link.output.send(&v1::BulkRequest { kind }).await;
        sent.map_err(|error| blame(&self.hostname, &error))
    }

    pub(super) async fn ask(&mut self, kind: Kind) -> Result<v1::BlobReply> {
        self.send(kind).await?;
        let reply = self.link.input.message().await;
        reply.map_err(|error| blame(&self.hostname, &error))
    }

    /// The node's files, and its free space.
    pub(super) async fn list(&mut self) -> Result<(Vec<NodeFile>, u64)> {
        let reply = self.ask(Kind::List(true)).await?;
        let files = reply.files.iter().filter_map(|file| {
            Some(NodeFile {
                digest: file.digest.parse().ok()?,
                bytes: file.bytes,
                is_partial: file.is_partial,
            })
        });
        Ok((files.collect(), reply.free_bytes))
    }

    /// Asks the node to take a blob. Unless the reply is complete, it then waits to be [filled](Self::fill).
    pub(super) async fn offer(&mut self, digest: &Digest, bytes: u64) -> Result<v1::BlobReply> {
        let digest = digest.to_string();
        let offer = v1::BlobOffer { digest, bytes };
        let reply = self.ask(Kind::Receive(offer)).await?;
        match reply.is_complete || images::has_room(reply.free_bytes, bytes) {
            true => Ok(reply),
            false => Err(no_room(&[(&self.hostname, reply.free_bytes)], bytes)),
        }
    }

    /// Passes a body to the node, and returns the size of its file. `sender` names the other end in errors.
    pub(super) async fn fill(&mut self, from: &mut Inlet, sender: &str) -> Result<u64> {
        self.fill_with_copies(from, sender, Vec::new()).await
    }

    /// Like [`fill`](Self::fill), with further nodes that wait for the same body. Their failures do not count.
    pub(super) async fn fill_with_copies(
        &mut self,
        from: &mut Inlet,
        sender: &str,
        mut copies: Vec<Link>,
    ) -> Result<u64> {
        let Link { input, output } = &mut self.link;
        let relay = async {
            // If the node's side has ended, its reply has the reason.
            let relayed = from.relay_with_copies(output, &mut copies).await;
            relayed.map(drop).map_err(|error| blame(sender, &error))
        };
        let reply = async {
            let reply = input.message::<v1::BlobReply>().await;
            reply.map_err(|error| blame(&self.hostname, &error))
        };
        let bytes = tokio::try_join!(relay, reply)?.1.bytes;
        for mut copy in copies {
            // Closing the link could cut off its last frames.
            let _unfinished = timeout(CHECK_WAIT, copy.input.message::<v1::BlobReply>()).await;
        }
        Ok(bytes)
    }

    /// Lends a whole blob of the node to code that blocks.
    pub(super) async fn read_with<T: Send + 'static>(
        mut self,
        digest: &Digest,
        read: impl FnOnce(&mut bulk::Reader) -> io::Result<T> + Send + 'static,
    ) -> Result<T> {
        let _guard = self.link.guard();
        self.send(part(digest, 0)).await?;
        let result = self.link.input.read_with(read).await;
        result.map_err(|error| match bulk::is_broken(&error) {
            true => blame(&self.hostname, &error),
            false => Status::unavailable(error.to_string()),
        })
    }

    /// Passes a whole blob of the node on.
    pub(super) async fn pour(&mut self, digest: &Digest, to: &Outlet) -> Result<()> {
        self.send(part(digest, 0)).await?;
        let relayed = self.link.input.relay(to).await;
        let relayed = relayed.map_err(|error| blame(&self.hostname, &error))?;
        relayed.map(drop).map_err(|it| blame("the client", &it))
    }
}

fn part(digest: &Digest, skipped_chunks: u64) -> Kind {
    Kind::Send(v1::BlobPart {
        digest: digest.to_string(),
        skipped_chunks,
    })
}

/// Names the other end in an error of its link.
pub(super) fn blame(name: &str, error: &io::Error) -> Status {
    Status::unavailable(match bulk::is_broken(error) {
        true => format!("the connection to {name} broke"),
        false => format!("on {name}: {error}"),
    })
}

/// The error for nodes, each with its free space, that cannot take this many bytes.
pub(super) fn no_room(nodes: &[(&String, u64)], bytes: u64) -> Status {
    let megabytes = |bytes: u64| bytes.div_ceil(1_000_000);
    let nodes = nodes.iter();
    let nodes = nodes.map(|(name, free)| format!("{name} has {} MB free", megabytes(*free)));
    Status::resource_exhausted(format!(
        "not enough disk space for {} MB and a reserve of {} MB ({}): free some space, for example with `swarmlet \
         image prune`",
        megabytes(bytes),
        megabytes(RESERVE_BYTES),
        nodes.collect::<Vec<_>>().join(", ")
    ))
}

impl ImageStore {
    pub(super) async fn connect(&self, node: &NodeId) -> Result<NodeLink> {
        let hostname = hostname(&self.raft.state(), node);
        let link = self.bulk.connect(node, &hostname).await?;
        Ok(NodeLink { hostname, link })
    }

    /// Links to the other nodes that should hold a new blob, and that continue after as many chunks as its first holder.
    /// They save time only: [`spread`](Self::spread) finds their files, and makes the copies that are still missing.
    pub(super) async fn further_holders(
        &self,
        (digest, bytes): (&Digest, u64),
        first: &NodeId,
        chunks: u64,
    ) -> Vec<Link> {
        let offer = async |node: NodeId| {
            let mut link = self.connect(&node).await.ok()?;
            let has = link.offer(digest, bytes).await.ok()?;
            (!has.is_complete && has.chunks == chunks).then_some(link.link)
        };
        let targets = images::targets(&self.raft.state(), std::slice::from_ref(first), &[]);
        let offers = targets
            .into_iter()
            .map(|node| timeout(OFFER_WAIT, offer(node)));
        join_all(offers)
            .await
            .into_iter()
            .flatten()
            .flatten()
            .collect()
    }

    /// The holders to read a blob from, the best first.
    pub(super) fn sources(&self, holders: &[NodeId]) -> Result<Vec<NodeId>> {
        let sources = images::sources(&self.raft.state(), holders, &self.node);
        match (holders.is_empty(), sources.is_empty()) {
            (true, _) => Err(Status::not_found(
                "no node has this uploaded data any more: deploy the stack again; or, for an image that you pushed, \
                 run `swarmlet image push IMAGE`",
            )),
            (false, true) => Err(Status::unavailable(
                "all nodes that store this uploaded data are down: see `swarmlet doctor`",
            )),
            (false, false) => Ok(sources),
        }
    }

    /// Brings a blob of about `bytes` from any of its holders to a node. Returns the size of the new file.
    pub(super) async fn copy(
        &self,
        (digest, bytes): (&Digest, u64),
        holders: &[NodeId],
        target: &NodeId,
    ) -> Result<u64> {
        let mut failure = Status::unavailable(
            "no other node has a copy of this uploaded data: see `swarmlet doctor`",
        );
        let mut sources = self.sources(holders)?;
        sources.retain(|source| source != target);
        for source in &sources {
            let mut to = self.connect(target).await?;
            let has = to.offer(digest, bytes).await?;
            if has.is_complete {
                return Ok(has.bytes);
            }
            let mut from = match self.connect(source).await {
                Ok(from) => from,
                Err(error) => {
                    failure = error;
                    continue;
                }
            };
            let filled = async {
                from.send(part(digest, has.chunks)).await?;
                to.fill(&mut from.link.input, &from.hostname).await
            };
            match filled.await {
                Ok(bytes) => return Ok(bytes),
                Err(error) => failure = error,
            }
            drop((from, to));
            tracing::warn!(%digest, reason = failure.message(), "cannot copy a blob");
            self.check(digest, source).await;
        }
        Err(failure)
    }

    /// Has a holder verify its file, and remove it if it is damaged. The leader's next listing then drops the holder.
    async fn check(&self, digest: &Digest, holder: &NodeId) {
        let check = async {
            let mut node = self.connect(holder).await?;
            node.ask(Kind::Check(digest.to_string())).await
        };
        // A holder that does not answer is asked again after the next failure.
        let _unknown = timeout(CHECK_WAIT, check).await;
    }

    /// Copies a blob until the nodes that should hold it do, except those to `avoid`. A node that fails is replaced by the
    /// next best. Returns the holders, and the last failure if a better node is still without a copy.
    pub(super) async fn spread(
        &self,
        (digest, bytes): (Digest, u64),
        mut holders: Vec<NodeId>,
        mut avoid: Vec<NodeId>,
    ) -> (Vec<NodeId>, Option<Status>) {
        let mut failure = None;
        loop {
            let targets = images::targets(&self.raft.state(), &holders, &avoid);
            let Some(node) = targets.into_iter().next() else {
                let lacking = images::targets(&self.raft.state(), &holders, &[]);
                return (holders, failure.filter(|_| !lacking.is_empty()));
            };
            let add = async {
                let bytes = self.copy((&digest, bytes), &holders, &node).await?;
                let node = node.clone();
                self.record(&BlobCopy {
                    digest,
                    bytes,
                    node,
                })
                .await
            };
            match add.await {
                Ok(()) => holders.push(node),
                Err(error) if error.code() == Code::NotFound || avoid.len() >= MAX_FAILURES => {
                    return (holders, Some(error));
                }
                Err(error) => {
                    avoid.push(node);
                    failure = Some(error);
                }
            }
        }
    }
}
