//! Stores the blobs of a backup, and removes those that no set names. `core/src/data/images/backups.rs` has the design.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::time::{Duration, SystemTime};

use futures_util::future::try_join_all;
use swarmlet_archive::sealed::{Key, Reader, write_blob};
use swarmlet_aws::store::{Store, StoreError};
use swarmlet_core::backup_sets::{self, BackupSet, Item};
use swarmlet_core::images::backups::{self, blob_named};
use swarmlet_core::model::{ClusterId, Digest, Location, OperationKind, Timestamp};
use swarmlet_core::stacks;
use swarmlet_core::state::State;
use swarmlet_proto::blobs::Decoder;
use swarmlet_proto::bulk;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep, timeout};
use tonic::{Code, Status};

use super::ImageStore;
use crate::leader::leads;
use crate::{clock, cluster_backup, notifier, random};

/// The start of the name that announces a sweep.
const SWEEP: &str = "sweep-";

/// A sweep ends after the first time, and the next one continues. A backup waits for the second time, which leaves room for
/// a removal that is still on its way.
const SWEEP_LIMIT: (Duration, Duration) = (Duration::from_secs(30), Duration::from_secs(60));

const POLL: Duration = Duration::from_secs(1);

/// Indexes that are read at once. A thousand sets then take a few seconds.
const READERS: usize = 16;

pub(super) type Failure = Box<dyn std::error::Error + Send + Sync>;

impl ImageStore {
    /// Stores the blobs of `state`, whose backup then goes to `backup`. Returns a sentence for each image or directory in
    /// use that exists nowhere.
    pub(crate) async fn save(
        &self,
        store: &Store,
        state: &State,
        backup: &Location,
    ) -> Result<Vec<String>, Failure> {
        let wanted = backups::to_save(state);
        let Some(cluster) = state.cluster().filter(|_| !wanted.is_empty()) else {
            return Ok(Vec::new());
        };
        let key = cluster_backup::key(state).map_err(plain)?;
        let (folder, index) = backups::places_of(backup, &cluster.id);
        if let Some(index) = index {
            store
                .put_bytes(&index, backups::index(&wanted).as_bytes())
                .await?;
        }
        let (present, mut lost) = (after_sweeps(store, &folder).await?, BTreeSet::new());
        // The image of a preview must not cost production its backup.
        let lasting = stacks::without_previews(state);
        let needed = backups::to_save(&lasting);
        for digest in wanted {
            let place = folder.join(&digest.hex());
            if let Some(&bytes) = present.get(&digest)
                && self.is_intact(store, &place, bytes, &key).await
            {
                continue;
            }
            while leads(&self.raft) && self.is_on_its_way(&digest) {
                sleep(POLL).await;
            }
            let saved = in_time(state, &digest, self.save_one(store, digest, &place, &key)).await;
            match saved {
                Ok(true) => {}
                Ok(false) => lost.extend([digest]),
                Err(error) if needed.contains(&digest) => {
                    return Err(format!("cannot save layer {}: {error}", digest.short()).into());
                }
                Err(error) => tracing::warn!(%place, %error, "cannot save a layer of a preview"),
            }
        }
        let (mut used, now) = (backups::in_use(&lasting), self.raft.state());
        used.retain(|_, blobs| !blobs.is_disjoint(&lost));
        let was_removed = |it: &Digest| state.blob(it).is_some() && now.blob(it).is_none();
        if let Some((name, _)) = used.iter().find(|(_, blobs)| blobs.iter().any(was_removed)) {
            return Err(format!("{name} was removed during the backup: try again").into());
        }
        let sentence = |name| {
            format!(
                "the backup is missing {name}, which no running node has: deploy its stack again; or, for an image \
                 that you pushed, run `swarmlet image push IMAGE`"
            )
        };
        Ok(used.into_keys().map(sentence).collect())
    }

    /// The same for a scheduled set. A lost image is reported, but must not keep the set from becoming complete.
    pub(crate) async fn save_in_set(
        &self,
        store: &Store,
        state: &State,
        backup: &Location,
    ) -> Result<(), Failure> {
        let lost = self.save(store, state, backup).await?;
        if !lost.is_empty() {
            notifier::failed(
                &self.raft,
                OperationKind::Backup,
                "images",
                &lost.join("; "),
            )
            .await;
        }
        Ok(())
    }

    async fn is_intact(&self, store: &Store, place: &Location, bytes: u64, key: &Key) -> bool {
        let name = place.to_string();
        if self.memory().intact.get(&name) == Some(&bytes) {
            return true;
        }
        if let Err(error) = length(store, place, key).await {
            tracing::warn!(%place, %error, "cannot read a layer of the backups, so it is saved again");
            return false;
        }
        self.memory().intact.insert(name, bytes);
        true
    }

    /// Returns false if no node that may answer has the blob.
    async fn save_one(
        &self,
        store: &Store,
        digest: Digest,
        place: &Location,
        key: &Key,
    ) -> Result<bool, Failure> {
        let (node, bytes) = match self.intact_holder(&digest).await {
            Ok(found) => found,
            Err(error) if error.code() == Code::NotFound => return Ok(false),
            Err(_) if self.sources(&self.holders(&digest)).is_err() => return Ok(false),
            Err(error) => return Err(plain(error)),
        };
        let (output, key) = (store.put(place).await?.blocking(), key.clone());
        let time = SystemTime::UNIX_EPOCH + Duration::from_millis(clock::now().0);
        let seal = move |body: &mut bulk::Reader| {
            write_blob(Decoder::new(body, digest)?, Some(bytes), &key, time, output)
        };
        let output = node.read_with(&digest, seal).await.map_err(plain)?;
        let stored = output.into_inner().finish().await?;
        self.memory().intact.insert(place.to_string(), stored);
        Ok(true)
    }

    /// Removes the layers that no set names, after the set of `good` was completed and old ones were removed.
    pub(crate) async fn sweep(
        &self,
        store: &Store,
        prefix: &Location,
        cluster: &ClusterId,
        good: Timestamp,
    ) -> Result<(), Failure> {
        let (own, folder) = (
            prefix.join(cluster.as_str()),
            backups::layers(prefix, cluster),
        );
        if self.unnamed(store, &own, good).await?.0.is_empty() {
            return Ok(());
        }
        let number = random::bits().map_err(|error| error.to_string())?;
        let sign = folder.join(&format!("{SWEEP}{number:x}"));
        let remove = async {
            store
                .put_bytes(&sign, b"The leader removes unused layers.\n")
                .await?;
            let (unnamed, sets) = self.unnamed(store, &own, good).await?;
            let may_upload =
                |it: &BackupSet| it.items.contains_key(&Item::Images) && !it.has_cluster();
            if !sets.iter().any(may_upload) {
                store.discard_unfinished(&folder).await?;
            }
            for place in unnamed.iter().map(|digest| folder.join(&digest.hex())) {
                self.memory().intact.remove(&place.to_string());
                store.delete(&place).await?;
            }
            Ok::<_, Failure>(())
        };
        // After the limit, the announcement stays, because the last removal may still arrive.
        let Ok(removed) = timeout(SWEEP_LIMIT.0, remove).await else {
            return Ok(());
        };
        store.delete(&sign).await?;
        removed
    }

    /// The layers below a cluster's prefix that neither a set nor the cluster needs, and the sets.
    async fn unnamed(
        &self,
        store: &Store,
        own: &Location,
        good: Timestamp,
    ) -> Result<(BTreeSet<Digest>, Vec<BackupSet>), Failure> {
        let entries = store.list(own).await?;
        let sets = backup_sets::sets(own, &entries);
        let (mut unnamed, indexes) = backups::to_sweep(&self.raft.state(), &entries, &sets, good);
        for some in indexes.chunks(READERS) {
            if unnamed.is_empty() {
                break;
            }
            let named =
                try_join_all(some.iter().map(|name| read_index(store, own.join(name)))).await?;
            unnamed = &unnamed - &BTreeSet::from_iter(named.concat());
        }
        Ok((unnamed, sets))
    }
}

/// The blobs in a folder with their sizes, once no sweep runs that may have missed the caller's index.
async fn after_sweeps(store: &Store, folder: &Location) -> Result<BTreeMap<Digest, u64>, Failure> {
    let mut signs = store.list_if_allowed(folder).await?;
    signs.retain(|entry| entry.name.starts_with(SWEEP));
    let end = Instant::now() + SWEEP_LIMIT.1;
    for sign in signs.iter().map(|entry| folder.join(&entry.name)) {
        while !matches!(store.get(&sign).await, Err(StoreError::Missing(_))) {
            if Instant::now() >= end {
                // If it stays, it only delays the next backup too.
                let _ = store.delete(&sign).await;
                break;
            }
            sleep(POLL).await;
        }
    }
    // A listing is not from one moment: a sweep may have ended between two pages of the first one.
    let entries = store.list_if_allowed(folder).await?.into_iter();
    Ok(entries
        .filter_map(|it| Some((blob_named(&it.name)?, it.bytes)))
        .collect())
}

async fn read_index(store: &Store, place: Location) -> Result<Vec<Digest>, Failure> {
    let input = store.get(&place).await?.blocking();
    let text = spawn_blocking(move || io::read_to_string(input)).await?;
    let text = text.map_err(|error| format!("{place}: {error}"))?;
    let damaged = || format!("{place} is damaged: remove the backup set that contains it").into();
    backups::read_index(&text).ok_or_else(damaged)
}

/// Reads a sealed blob to its end.
pub(super) async fn length(store: &Store, place: &Location, key: &Key) -> Result<u64, Failure> {
    let (input, key) = (store.get(place).await?.blocking(), key.clone());
    Ok(
        spawn_blocking(move || io::copy(&mut Reader::open(input, &key)?, &mut io::sink()))
            .await??,
    )
}

/// Allows a transfer an hour, and a second for each 100 kB. A disk that hangs must not end all backups.
pub(super) async fn in_time<T>(
    state: &State,
    digest: &Digest,
    transfer: impl Future<Output = Result<T, Failure>>,
) -> Result<T, Failure> {
    let seconds = 3600 + state.blob(digest).map_or(0, |blob| blob.bytes / 100_000);
    let ended = timeout(Duration::from_secs(seconds), transfer).await;
    ended.map_err(|_| {
        format!(
            "the transfer did not finish within {} minutes",
            seconds / 60
        )
    })?
}

pub(super) fn plain(status: Status) -> Failure {
    status.message().into()
}
