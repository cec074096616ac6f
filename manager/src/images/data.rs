//! The service `BlobData`: moves blobs for clients and nodes.

use std::time::Duration;

use swarmlet_core::images;
use swarmlet_core::model::{BlobCopy, Digest, NodeId};
use swarmlet_proto::bulk::{self, Answer, Link};
use swarmlet_proto::identity::PeerIdentity;
use swarmlet_proto::v1;
use swarmlet_proto::v1::blob_data_server::BlobData;
use swarmlet_proto::v1::blob_request::Kind;
use tokio::task::JoinHandle;
use tokio::time::timeout;
use tonic::{Request, Response, Status, Streaming};

use super::transfer::{MAX_FAILURES, NodeLink, blame};
use super::{ImageStore, Result, digest};
use crate::current::is_current;

/// How long a leaving node waits for an answer. The copies continue after that.
const HAND_OVER_WAIT: Duration = Duration::from_secs(20);

const CLIENT: &str = "the client";

type Call = Request<Streaming<v1::BulkFrame>>;

#[tonic::async_trait]
impl BlobData for ImageStore {
    type UploadStream = Answer;
    type DownloadStream = Answer;

    async fn upload(&self, call: Call) -> Result<Response<Answer>> {
        self.check_versions()?;
        Ok(self.serve(call, upload))
    }

    async fn download(&self, call: Call) -> Result<Response<Answer>> {
        Ok(self.serve(call, download))
    }

    async fn fetch(
        &self,
        request: Request<v1::FetchBlobRequest>,
    ) -> Result<Response<v1::BlobFetched>> {
        let (node, digest) = (caller(&request)?, digest(&request.get_ref().digest)?);
        // Without a leader, this manager's state has to do.
        is_current(&self.raft, &self.dialer).await;
        if !images::may_fetch(&self.raft.state(), &node, &digest) {
            return Err(Status::permission_denied(
                "no task of this node needs this uploaded data",
            ));
        }
        if images::backups::returning(&self.raft.state(), &digest).is_some() {
            return Err(Status::unavailable(
                "this uploaded data has not been restored from the backup yet",
            ));
        }
        let bytes = self.raft.state().blob(&digest).map_or(0, |blob| blob.bytes);
        let holders = self.holders(&digest);
        let copied = self.copy((&digest, bytes), &holders, &node);
        let copied = self.stop.run_until_cancelled(copied).await;
        copied.ok_or_else(stopping)??;
        Ok(Response::new(v1::BlobFetched {}))
    }

    async fn hand_over(
        &self,
        request: Request<v1::HandOverRequest>,
    ) -> Result<Response<v1::HandedOver>> {
        let node = caller(&request)?;
        is_current(&self.raft, &self.dialer).await;
        if self.raft.state().nodes().all(|other| other.id == node) {
            return Ok(Response::new(v1::HandedOver::default()));
        }
        let (store, holder) = (self.clone(), node.clone());
        let copies = self.detach(async move {
            for (digest, bytes) in store.only_on(&holder) {
                let holders = store.holders(&digest);
                store.spread((digest, bytes), holders, Vec::new()).await;
            }
        });
        // The state tells how far the copies have come.
        let _unfinished = timeout(HAND_OVER_WAIT, copies).await;
        is_current(&self.raft, &self.dialer).await;
        let stranded = self.only_on(&node).len() as u32;
        Ok(Response::new(v1::HandedOver { stranded }))
    }
}

impl ImageStore {
    /// Does the work of a call until it ends or the client disconnects.
    fn serve<F>(&self, call: Call, work: fn(Self, Link) -> F) -> Response<Answer>
    where
        F: Future<Output = Result<()>> + Send + 'static,
    {
        let (client, frames) = bulk::outlet();
        let work = work(self.clone(), Link::new(client.clone(), call.into_inner()));
        drop(self.detach(async move {
            let result = tokio::select! {
                result = work => result,
                () = client.closed() => return,
            };
            if let Err(error) = result {
                tracing::warn!(reason = error.message(), "a transfer of a blob has failed");
                client.fail(error.message().to_owned()).await;
            }
        }));
        Response::new(bulk::answer(frames))
    }

    /// Runs work that continues without its caller, until this manager stops.
    fn detach<T: Send + 'static>(
        &self,
        work: impl Future<Output = T> + Send + 'static,
    ) -> JoinHandle<Option<T>> {
        tokio::spawn(self.stop.clone().run_until_cancelled_owned(work))
    }

    fn only_on(&self, node: &NodeId) -> Vec<(Digest, u64)> {
        let state = self.raft.state();
        let blobs = images::only_on(&state, node);
        blobs.map(|blob| (blob.digest, blob.bytes)).collect()
    }

    /// Finds a holder to read a blob from, and the size of its file. A body cannot change its source, so the holder
    /// verifies its file first.
    pub(super) async fn intact_holder(&self, digest: &Digest) -> Result<(NodeLink, u64)> {
        let mut failure = Status::not_found(
            "every stored copy of an image layer is damaged: to upload the image \
             again, run `swarmlet image push IMAGE`",
        );
        for source in self.sources(&self.holders(digest))? {
            let checked = async {
                let mut node = self.connect(&source).await?;
                let has = node.ask(Kind::Check(digest.to_string())).await?;
                Ok::<_, Status>(has.is_complete.then_some((node, has.bytes)))
            };
            match checked.await {
                Ok(Some(found)) => return Ok(found),
                Ok(None) => {}
                Err(error) => failure = error,
            }
        }
        Err(failure)
    }

    /// Finds the first holder of a new blob. Every manager tries the same nodes first, so a repeated push finds what an
    /// interrupted one has left.
    pub(super) async fn first_holder(
        &self,
        digest: &Digest,
        bytes: u64,
    ) -> Result<(NodeId, NodeLink, v1::BlobReply)> {
        let (mut failed, mut failure) = (Vec::new(), None);
        while failed.len() < MAX_FAILURES {
            let targets = images::targets(&self.raft.state(), &[], &failed);
            let Some(node) = targets.into_iter().next() else {
                break;
            };
            let offered = async {
                let mut link = self.connect(&node).await?;
                let has = link.offer(digest, bytes).await?;
                Ok::<_, Status>((link, has))
            };
            match offered.await {
                Ok((link, has)) => return Ok((node, link, has)),
                Err(error) => failure = failure.or(Some(error)),
            }
            failed.push(node);
        }
        let none = || Status::unavailable("no node is ready: see `swarmlet node ls`");
        Err(failure.unwrap_or_else(none))
    }
}

async fn upload(store: ImageStore, mut client: Link) -> Result<()> {
    let lost = |error: std::io::Error| blame(CLIENT, &error);
    let offer: v1::BlobOffer = client.input.message().await.map_err(lost)?;
    let digest = digest(&offer.digest)?;
    let (node, mut link, has) = store.first_holder(&digest, offer.bytes).await?;
    client.output.send(&has).await.map_err(lost)?;
    let bytes = if has.is_complete {
        has.bytes
    } else {
        let copies = store
            .further_holders((&digest, offer.bytes), &node, has.chunks)
            .await;
        link.fill_with_copies(&mut client.input, CLIENT, copies)
            .await?
    };
    drop(link);
    let first = BlobCopy {
        digest,
        bytes,
        node,
    };
    store.record(&first).await?;
    // Other recorded holders have not shown the blob, or the client would not have sent it.
    let spread = store.spread((digest, bytes), vec![first.node], Vec::new());
    let (holders, failure) = spread.await;
    let failure = failure.filter(|_| holders.len() < images::COPIES);
    let warning =
        failure.map(|error| format!("the upload is stored on too few nodes: {}", error.message()));
    let uploaded = v1::Uploaded {
        copies: holders.len() as u32,
        warning: warning.unwrap_or_default(),
    };
    client.output.send(&uploaded).await.map_err(lost)
}

async fn download(store: ImageStore, mut client: Link) -> Result<()> {
    let asked = client.input.message::<v1::BlobPart>().await;
    let digest = digest(&asked.map_err(|error| blame(CLIENT, &error))?.digest)?;
    is_current(&store.raft, &store.dialer).await;
    let (mut node, _) = store.intact_holder(&digest).await?;
    node.pour(&digest, &client.output).await
}

fn caller<T>(request: &Request<T>) -> Result<NodeId> {
    let peer = request.extensions().get::<PeerIdentity>();
    let peer = peer.ok_or_else(|| Status::unauthenticated("this call requires a certificate"))?;
    Ok(peer.node.clone())
}

fn stopping() -> Status {
    Status::unavailable("this manager is stopping")
}
