//! Carries out pushes, copies and fetches of blobs. `core/src/data/images/mod.rs` has the design.
//!
//! The leader answers the calls about names (`service.rs`) and keeps the copies (`keeper.rs`). Any manager moves data
//! (`data.rs`), always by one function: `copy` in `transfer.rs`. `saving.rs` and `returning.rs` connect them with backups.

mod data;
mod keeper;
mod returning;
mod saving;
mod service;
mod transfer;

use std::sync::{Arc, Mutex};
use std::time::Duration;

use swarmlet_core::command::Command;
use swarmlet_core::model::{BlobCopy, Digest, ImageChange, InvalidDigest, NodeId};
use swarmlet_core::schema::{self, Asked, Feature};
use swarmlet_proto::v1;
use swarmlet_proto::v1::images_client::ImagesClient;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;
use tonic::{Code, Status};

use crate::bulk::BulkService;
use crate::dialer::Dialer;
use crate::raft::Raft;
use crate::{propose, status};
pub(crate) use returning::Memory;

/// How long a manager looks for a leader to record a copy, and the pause between two attempts.
const RECORD_WAIT: (Duration, Duration) = (Duration::from_secs(10), Duration::from_millis(200));

type Result<T> = std::result::Result<T, Status>;

/// The services `Images` and `BlobData`. Clones are handles to the same manager.
#[derive(Clone)]
pub(crate) struct ImageStore {
    pub(crate) node: NodeId,
    pub(crate) raft: Raft,
    pub(crate) dialer: Dialer,
    pub(crate) bulk: BulkService,
    pub(crate) features: &'static [Feature],
    pub(crate) stop: CancellationToken,
    pub(crate) memory: Arc<Mutex<Memory>>,
}

impl ImageStore {
    fn holders(&self, digest: &Digest) -> Vec<NodeId> {
        let state = self.raft.state();
        let blob = state.blob(digest);
        blob.map(|blob| blob.holders.clone()).unwrap_or_default()
    }

    /// Refuses the first use of the store while a node is too old for it.
    fn check_versions(&self) -> Result<()> {
        let state = self.raft.state();
        let any = command(ImageChange::ForgetBlobs(Vec::new()));
        if state.blobs().next().is_some() {
            return Ok(());
        }
        schema::check(&state, self.features, Asked::Command(&any))
            .map_err(|error| status::of_feature(&error))
    }

    /// Proposes changes on the leader. One that is refused is outdated, and is decided anew if it still matters.
    async fn propose_all(&self, changes: Vec<ImageChange>) -> Result<()> {
        let decisions = changes.into_iter().map(|change| command(change).into());
        let proposed = propose::in_order(&self.raft, decisions.collect(), |_, _| {});
        proposed.await.map_err(|error| status::of_proposal(&error))
    }

    /// Makes a node a holder, through whichever manager leads.
    async fn record(&self, copy: &BlobCopy) -> Result<()> {
        let end = Instant::now() + RECORD_WAIT.0;
        loop {
            let attempt = timeout(RECORD_WAIT.0, self.tell_leader(copy)).await;
            match attempt.unwrap_or_else(|_| Err(status::not_leader())) {
                Err(error) if error.code() != Code::NotFound && Instant::now() < end => {
                    sleep(RECORD_WAIT.1).await;
                }
                result => return result,
            }
        }
    }

    async fn tell_leader(&self, copy: &BlobCopy) -> Result<()> {
        let leadership = *self.raft.watch_leadership().borrow();
        if leadership.is_self {
            return self.record_here(copy.clone()).await;
        }
        let leader = leadership.leader.ok_or_else(status::not_leader)?;
        let mut client = ImagesClient::new(self.dialer.channel(leader.address));
        client.record_copy(v1::BlobCopy::from(copy)).await?;
        Ok(())
    }

    async fn record_here(&self, copy: BlobCopy) -> Result<()> {
        self.check_versions()?;
        propose::one(&self.raft, command(ImageChange::AddCopy(copy))).await?;
        Ok(())
    }
}

fn command(change: ImageChange) -> Command {
    Command::ChangeImages(Box::new(change))
}

fn digest(text: &str) -> Result<Digest> {
    text.parse()
        .map_err(|error: InvalidDigest| Status::invalid_argument(error.to_string()))
}
