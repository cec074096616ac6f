//! Finds the blobs of a backup, and fetches them after its restore. `core/src/data/images/backups.rs` has the design.

use std::collections::BTreeMap;
use std::io;
use std::sync::{MutexGuard, PoisonError};
use std::time::Duration;

use swarmlet_archive::sealed::Reader;
use swarmlet_aws::store::Store;
use swarmlet_core::images::{self, backups};
use swarmlet_core::model::{Blob, BlobCopy, Digest, Location, OperationKind, SavedBlobs};
use swarmlet_core::stacks;
use swarmlet_core::state::State;
use swarmlet_primitives::Backoff;
use swarmlet_proto::beat;
use swarmlet_proto::blobs::encode;
use swarmlet_proto::bulk::Link;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, timeout};
use tonic::Status;

use super::ImageStore;
use super::saving::{Failure, in_time, length, plain};
use crate::cluster_backup::{self, Backup};
use crate::leader::leads;
use crate::notifier;

const ROUND: Duration = Duration::from_millis(500);

/// The first and the longest pause after a failure. An attempt may download gigabytes before it finds the damage.
const PAUSE: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(300));

/// Users hear of a blob after this many failures. A node that has just started may refuse the first attempts.
const REPORTED: u32 = 3;

/// A restore from elsewhere must also work while the destination of the schedule does not answer.
const SCHEDULE_WAIT: Duration = Duration::from_secs(5);

/// What this manager remembers about the blobs of backups.
#[derive(Default)]
pub(crate) struct Memory {
    /// The places of the layers that it has written or read, with their sizes.
    pub(super) intact: BTreeMap<String, u64>,
    /// By blob and folder, so that a restore from another folder starts afresh.
    setbacks: BTreeMap<(Digest, String), Setback>,
}

struct Setback {
    reason: String,
    count: u32,
    retry_at: Instant,
}

impl Backup {
    /// Lists the blobs next to this backup, and those at the destination of the schedule in `state`. `sent` has the
    /// digests of those that the client sends.
    ///
    /// # Errors
    /// The folder of this backup cannot be listed.
    pub async fn supply(&self, state: &State, sent: &[String]) -> Result<backups::Supply, Status> {
        let mut supply = backups::Supply::default();
        supply
            .sent
            .extend(sent.iter().flat_map(|it| it.parse::<Digest>()));
        let mut rest = &backups::to_save(&self.state) - &supply.sent;
        let Some(cluster) = self.state.cluster().filter(|_| !rest.is_empty()) else {
            return Ok(supply);
        };
        if let Some(object) = &self.object {
            let found = list(backups::places_of(object, &cluster.id).0).await?;
            rest.retain(|digest| !found.digests.contains(digest));
            supply.folders.push(found);
        }
        if let Some(schedule) = state.backup_schedule().filter(|_| !rest.is_empty()) {
            let found = list(backups::layers(&schedule.destination, &cluster.id));
            if let Ok(Ok(found)) = timeout(SCHEDULE_WAIT, found).await {
                supply.folders.push(found);
            }
        }
        Ok(supply)
    }
}

async fn list(folder: Location) -> Result<SavedBlobs, Status> {
    let entries = Store::from_environment().list_if_allowed(&folder).await;
    let entries = entries.map_err(|error| Status::failed_precondition(error.to_string()))?;
    let digests = entries
        .iter()
        .filter_map(|it| backups::blob_named(&it.name));
    Ok(SavedBlobs {
        folder: folder.to_string(),
        digests: digests.collect(),
    })
}

impl ImageStore {
    /// Fetches blobs while this manager leads, until it stops. The keeper adds further copies.
    pub(crate) async fn bring_back(self) {
        let work = async {
            loop {
                let state = self.raft.state();
                let Some(blob) = self.next_return(&state) else {
                    beat::next(ROUND).await;
                    continue;
                };
                if let Err(error) =
                    in_time(&state, &blob.digest, self.fetch_saved(&state, blob)).await
                {
                    self.note_setback(&state, blob, &error).await;
                }
            }
        };
        self.stop.run_until_cancelled(work).await;
    }

    /// The images and directories in use that still return. Each has a reason once all its missing blobs have failed.
    pub(super) fn pending(&self, state: &State) -> BTreeMap<String, String> {
        let pending = backups::in_use(state)
            .into_iter()
            .filter_map(|(name, blobs)| {
                let blobs = blobs.iter().filter_map(|it| backups::returning(state, it));
                Some((
                    name,
                    blobs.map(|it| self.reason(it)).min()?.unwrap_or_default(),
                ))
            });
        pending.collect()
    }

    pub(super) fn is_on_its_way(&self, digest: &Digest) -> bool {
        backups::returning(&self.raft.state(), digest).is_some_and(|it| self.reason(it).is_none())
    }

    pub(super) fn memory(&self) -> MutexGuard<'_, Memory> {
        self.memory.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn reason(&self, blob: &Blob) -> Option<String> {
        let memory = self.memory();
        let setback = memory.setbacks.get(&origin(blob))?;
        (setback.count >= REPORTED).then(|| setback.reason.clone())
    }

    /// Blobs that only a rollback needs come last.
    fn next_return<'a>(&self, state: &'a State) -> Option<&'a Blob> {
        let setbacks = &mut self.memory().setbacks;
        setbacks.retain(|(digest, _), _| backups::returning(state, digest).is_some());
        let is_due = |blob: &&Blob| {
            !blob.saved_in.is_empty()
                && backups::returning(state, &blob.digest).is_some()
                && setbacks
                    .get(&origin(blob))
                    .is_none_or(|it| it.retry_at <= Instant::now())
        };
        let due: Vec<&Blob> = state.blobs().filter(is_due).collect();
        if due.is_empty() || !leads(&self.raft) || images::candidates(state).is_empty() {
            return None;
        }
        let used = backups::blobs_in_use(state);
        due.into_iter().min_by_key(|it| !used.contains(&it.digest))
    }

    async fn fetch_saved(&self, state: &State, blob: &Blob) -> Result<(), Failure> {
        let (digest, store) = (blob.digest, Store::from_environment());
        let place = blob.saved_in.parse::<Location>()?.join(&digest.hex());
        let key = cluster_backup::key(state).map_err(plain)?;
        let (input, opener) = (store.get(&place).await?.blocking(), key.clone());
        let content = spawn_blocking(move || Reader::open(input, &opener)).await??;
        let most = match content.header().disk_bytes() {
            // This version may compress less than the one that has pushed the blob.
            Some(bytes) => bytes.saturating_add(bytes / 4),
            None => length(&store, &place, &key).await?,
        };
        let (node, mut link, has) = self.first_holder(&digest, most).await.map_err(plain)?;
        let mut bytes = has.bytes;
        if !has.is_complete {
            let (near, mut far) = Link::pair();
            let (mut body, skipped) = (near.output.writer(), has.chunks);
            let write = spawn_blocking(move || -> io::Result<_> {
                encode(content, skipped, &mut body, |_, _| {})?;
                body.finish()
            });
            let write = async { Ok::<_, Failure>(write.await??) };
            let fill = async { link.fill(&mut far.input, "the leader").await.map_err(plain) };
            bytes = tokio::try_join!(write, fill)?.1;
        }
        self.record(&BlobCopy {
            digest,
            bytes,
            node,
        })
        .await
        .map_err(plain)
    }

    async fn note_setback(&self, state: &State, blob: &Blob, error: &Failure) {
        let reason = format!(
            "layer {} in {}: {error}",
            blob.digest.short(),
            blob.saved_in
        );
        tracing::warn!(reason, "cannot fetch a blob from its backup");
        let before = self
            .memory()
            .setbacks
            .get(&origin(blob))
            .map_or(0, |it| it.count);
        let setback = Setback {
            reason: reason.clone(),
            count: before + 1,
            retry_at: Instant::now() + PAUSE.delay(before),
        };
        self.memory().setbacks.insert(origin(blob), setback);
        let used = || backups::blobs_in_use(&stacks::without_previews(state));
        if before + 1 == REPORTED && used().contains(&blob.digest) {
            notifier::failed(&self.raft, OperationKind::Restore, "images", &reason).await;
        }
    }
}

fn origin(blob: &Blob) -> (Digest, String) {
    (blob.digest, blob.saved_in.clone())
}
