//! Compares the destination with the cursor, and makes the bases of one database.

use std::collections::BTreeMap;
use std::time::Duration;

use swarmlet_aws::store::Store;
use swarmlet_core::model::WalProblem;
use swarmlet_core::wal::{self, ArchiveId, Base, Catalog, Object};
use swarmlet_primitives::Backoff;
use tokio::time::{Instant, sleep};

use super::archiver::{Archiver, TICK, limited};
use super::scripts::{Container, script};
use crate::volumes::backup::{BYTES, dump_labels, seal};
use crate::volumes::{Result, VolumeBackup, blocking, failed, planned};

/// Labels of a base: the reference of its image, the architecture of its node, and the output of `describe`.
pub(super) const IMAGE: &str = "image";
pub(super) const ARCHITECTURE: &str = "architecture";
pub(super) const DESCRIPTION: &str = "description";

/// The time between two listings, for each 1,000 objects. A bucket then gets one request for a list in that time.
const LIST_EVERY: Duration = Duration::from_secs(60);

/// The pause before a base that follows a failed one or a gap. Bases add to the load that may have caused the gap.
const PAUSE: Backoff = Backoff::new(Duration::from_secs(5), Duration::from_secs(300));

/// After this time without a gap, the pause begins anew.
const GAP_COUNTS_FOR: Duration = Duration::from_secs(600);

impl Archiver {
    pub(super) async fn keep_bases(&self) {
        let (raft, name) = (&self.volumes.raft, &self.archives.volume);
        let (mut listed, mut list_at, mut newest) = (None, Instant::now(), None);
        let (mut attempts, mut attempted_at, mut last_set) = (0_u32, Instant::now(), None);
        loop {
            sleep(TICK * 4).await;
            let (state, has_failed) = (raft.state(), self.status().failure.is_some());
            let Some(schedule) = state.backup_schedule() else {
                continue;
            };
            // A set removes old bases. Its command also waits for a missing one, which therefore gets an attempt at once.
            let set = Some((schedule.last_good.clone(), schedule.failures));
            if last_set != set {
                if has_failed && let Ok(catalog) = self.catalog().await {
                    self.status().observe_ranges(&catalog);
                }
                (listed, attempts, last_set) = (None, 0, set);
            }
            let is_settled = |_: &_| !has_failed && !self.memory().is_inheriting;
            let Some((archive, cursor)) = self.cursor().filter(is_settled) else {
                continue;
            };
            // A failover may cut a base off.
            let occasion = Some((archive, cursor.timeline));
            if listed != occasion || Instant::now() >= list_at {
                let Ok(catalog) = self.catalog().await else {
                    continue;
                };
                (listed, newest) = (occasion, catalog.newest_base(&cursor));
                list_at = Instant::now()
                    + LIST_EVERY * u32::try_from(catalog.len() / 1000 + 1).unwrap_or(u32::MAX);
                self.status().observe(&catalog, &cursor, raft.now());
            }
            let Ok(Some((task, volume))) = wal::source(&state, name) else {
                continue;
            };
            let image = wal::image_of(task, &volume);
            let reference = image.container().map_or("", |container| &container.image);
            let pause = attempts
                .checked_sub(1)
                .map(|earlier| PAUSE.delay(earlier).min(schedule.interval));
            if !wal::is_base_due(&state, name, newest.as_ref(), reference, raft.now()) {
                let mut status = self.status();
                status.base_failure = None;
                if status
                    .gap
                    .as_ref()
                    .is_none_or(|gap| raft.now().since(gap.at) > GAP_COUNTS_FOR)
                {
                    attempts = 0;
                }
            } else if attempted_at.elapsed() >= pause.unwrap_or_default() {
                drop(state);
                let failure = self.make_base(archive).await.err();
                let since = self
                    .status()
                    .base_failure
                    .as_ref()
                    .map_or(raft.now(), |earlier| earlier.at);
                self.status().base_failure = failure.map(|error| {
                    tracing::warn!(volume = name, %error, "cannot make a base");
                    WalProblem::new(&error.to_string(), since)
                });
                (listed, attempts, attempted_at) =
                    (None, attempts.saturating_add(1), Instant::now());
            }
        }
    }

    async fn catalog(&self) -> Result<Catalog> {
        let (mut catalog, key) = (
            self.archives.catalog(&self.volumes.raft.state()).await?,
            (self.volumes.key)(&self.volumes.raft.state())?,
        );
        self.archives
            .correct_times(&mut catalog, &key, None)
            .await?;
        Ok(catalog)
    }

    /// It ends without a base and without an error if the archive does.
    async fn make_base(&self, archive: ArchiveId) -> Result<()> {
        let ended = async {
            while self.cursor().is_some_and(|(present, _)| present == archive) {
                sleep(TICK).await;
            }
        };
        let made = async {
            let base = self.store_files(archive).await?;
            self.hurry.notify_one();
            while self.cursor().is_none_or(|(_, cursor)| {
                (cursor.timeline, cursor.position) < (base.timeline, base.end)
            }) {
                sleep(TICK).await;
            }
            self.archives
                .put_empty(archive, &Object::Marker(base))
                .await?;
            tracing::info!(volume = self.archives.volume, time = %base.time, "a base is complete");
            Ok(())
        };
        tokio::select! {
            made = made => made,
            () = ended => Ok(()),
        }
    }

    async fn store_files(&self, archive: ArchiveId) -> Result<Base> {
        let (state, begun) = (self.volumes.raft.state(), self.volumes.raft.now());
        let (task, volume) = wal::source(&state, &self.archives.volume)?
            .ok_or_else(|| failed("the database has stopped"))?;
        let (home, image) = (planned(task.node.as_ref())?, wal::image_of(task, &volume));
        let reference = image
            .container()
            .map(|container| container.image.clone())
            .unwrap_or_default();
        let mut container =
            Container::of(limited(self.volumes.connect(&home)).await?, task, &volume);
        let before = container
            .probe(VolumeBackup::STALL)
            .await?
            .map_err(failed)?;
        if self
            .cursor()
            .is_none_or(|(_, cursor)| cursor.system != before.system)
        {
            return Err(failed("the volume has got another database"));
        }
        let (mut labels, _) = dump_labels(&state, task, &volume, &mut container.node).await?;
        labels.remove(BYTES);
        let architecture = state
            .node(&home)
            .map(|node| node.description.platform.arch.clone());
        labels.extend(BTreeMap::from([
            (IMAGE.to_owned(), reference.clone()),
            (ARCHITECTURE.to_owned(), architecture.unwrap_or_default()),
            (
                DESCRIPTION.to_owned(),
                container.describe(VolumeBackup::STALL).await?,
            ),
        ]));
        let (object, key) = (Object::Files(begun), (self.volumes.key)(&state)?);
        drop(state);
        // A large upload outlasts a brief outage.
        let upload = Store::from_environment()
            .put(&self.archives.place(archive, &object))
            .await?;
        container
            .start(script("base", ""), VolumeBackup::STALL)
            .await?;
        let header = self.archives.header(archive, &object, labels);
        let writer = seal(&mut container.node, header, key, upload.blocking()).await?;
        container.node.reply().await?;
        let after = container
            .probe(VolumeBackup::STALL)
            .await?
            .map_err(failed)?;
        if after.timeline != before.timeline {
            return Err(failed("the database has failed over during the base"));
        }
        let (upload, _) = blocking(move || writer.finish().map_err(failed)).await?;
        upload.into_inner().finish().await?;
        if !self.status().images.contains(&image) {
            self.status().images.push(image);
        }
        Ok(Base {
            begun,
            timeline: before.timeline,
            // PostgreSQL switches to a new segment before the checkpoint of a base.
            start: before.flushed.next_multiple_of(archive.segment_bytes),
            end: after.flushed,
            time: after.read_at,
            image: wal::image_id(&reference),
        })
    }
}
