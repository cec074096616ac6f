//! The blobs of backups: which ones a set has, where they are, and which ones return after a restore.
//!
//! ```text
//! PREFIX/CLUSTER-ID/layers/DIGEST          one sealed blob, for all sets of the cluster
//!                   layers/sweep-NUMBER    only while a leader removes blobs
//!                   TIME/images            the index: the digests that the set's state needs, as text
//!
//! backup    one state ─▶ index ─▶ wait for sweeps ─▶ list the layers ─▶ add the missing ones ─▶ that state
//! sweep     announce ─▶ read all indexes ─▶ remove the layers that none names ─▶ end the announcement
//! restore   list the layers ─▶ `Blob::saved_in` ─▶ any leader fetches them, while volumes return ─▶ holder
//! ```
//!
//! # Invariants
//!
//! - A backup and a sweep each write before they read. The sweep therefore sees the index, or the backup sees the sweep.
//!   This needs no log, so it also holds for a follower, a replaced leader, and a restored copy of the cluster.
//! - A scheduled set gets its state only after all blobs of that state that still exist.
//! - A task waits for a returning blob, and is not rejected.
//!
//! # Failures
//!
//! | event | effect |
//! |---|---|
//! | a listing fails, or an index is unreadable | no layer is removed |
//! | a leader dies during a sweep | the next backup waits for longer than a sweep may take, and ends the announcement |
//! | no running node has a blob, and no earlier set | the set is complete without it; it is reported if a service needs it |
//! | a layer is damaged, or sealed with an unknown key | it is replaced: a manager reads each layer once before it relies on it |
//! | a blob cannot return | the leader keeps trying, until it succeeds or a user pushes the image |
//!
//! `manager/src/images/{saving,returning}.rs` carry this out.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::backup_sets::{BackupSet, Entry, Item, STATE_FOLDER};
use crate::model::{
    Blob, ClusterId, Digest, Location, Mount, Node, SavedBlobs, TaskSpec, Timestamp,
};
use crate::rules::{RECOVERY, is_in_force};
use crate::state::State;

/// The last line of an index. A truncated one must not release layers.
const END: &str = "end\n";

/// The folder with the blobs of all sets of a cluster.
#[must_use]
pub fn layers(prefix: &Location, cluster: &ClusterId) -> Location {
    prefix.join(&format!("{cluster}/layers"))
}

/// The folder with the blobs of one backup of a cluster, and its index if it belongs to a set.
#[must_use]
pub fn places_of(backup: &Location, cluster: &ClusterId) -> (Location, Option<Location>) {
    let named = |name: String| match backup.clone() {
        Location::Path(_) => Location::Path(name),
        Location::Bucket { bucket, .. } => Location::Bucket { bucket, key: name },
    };
    let parts: Vec<&str> = backup.name().rsplitn(3, '/').collect();
    match parts[..] {
        [file, time, own]
            if (file == Item::Cluster.name() || time.starts_with(STATE_FOLDER))
                && own.ends_with(cluster.as_str()) =>
        {
            let index = format!("{own}/{time}/{}", Item::Images.name());
            (named(format!("{own}/layers")), Some(named(index)))
        }
        _ => (named(format!("{}.images", backup.name())), None),
    }
}

/// The blob in the file of this name.
#[must_use]
pub fn blob_named(name: &str) -> Option<Digest> {
    format!("sha256:{name}").parse().ok()
}

/// The text of an index. It needs no key, and tells no more than the names of the layers.
#[must_use]
pub fn index(digests: &BTreeSet<Digest>) -> String {
    String::from_iter(digests.iter().map(|digest| digest.hex() + "\n")) + END
}

/// `None` if the text is damaged.
#[must_use]
pub fn read_index(text: &str) -> Option<Vec<Digest>> {
    text.strip_suffix(END)?.lines().map(blob_named).collect()
}

/// The blobs of a set: those that a service or a rollback needs.
#[must_use]
pub fn to_save(state: &State) -> BTreeSet<Digest> {
    state.kept_specs().flat_map(TaskSpec::blobs).collect()
}

/// The layers in the listing of a cluster's prefix that go unless one of the returned indexes names them. None goes if the
/// listing lacks the set of `good`, because it may then lack others too.
#[must_use]
pub fn to_sweep(
    state: &State,
    entries: &[Entry],
    sets: &[BackupSet],
    good: Timestamp,
) -> (BTreeSet<Digest>, Vec<String>) {
    let is_whole = sets.iter().any(|set| set.time == good && set.has_cluster());
    let needed = to_save(state);
    let layers = entries
        .iter()
        .filter_map(|it| blob_named(it.name.strip_prefix("layers/")?));
    let free =
        layers.filter(|it| is_whole && !needed.contains(it) && returning(state, it).is_none());
    // The index of the latest state says what `needed` does, or is behind.
    let own = state
        .cluster()
        .map(|cluster| format!("{STATE_FOLDER}{}/", cluster.incarnation));
    // A set that a user has renamed still needs its layers, so the names of all folders count.
    let indexes = entries
        .iter()
        .filter(|it| it.name.rsplit('/').next() == Some(&Item::Images.name()))
        .filter(|entry| own.as_ref().is_none_or(|own| !entry.name.starts_with(own)));
    (free.collect(), indexes.map(|it| it.name.clone()).collect())
}

/// The images and directories that services run, each as users know it, with its blobs.
#[must_use]
pub fn in_use(state: &State) -> BTreeMap<String, BTreeSet<Digest>> {
    let mut used = BTreeMap::<String, BTreeSet<Digest>>::new();
    for service in state.services().filter(|it| !it.removing) {
        let mut add = |what: String, blobs: Vec<Digest>| {
            let name = format!("{what} of service {}", service.spec.name);
            used.entry(name).or_default().extend(blobs);
        };
        let (tasks, own) = (state.tasks_of(&service.id), &service.spec.task);
        let older = tasks.filter(|it| it.is_member() && it.is_live() && !own.is_same(&it.spec));
        let specs = older.map(|task| &task.spec).chain([own]);
        for container in specs.flat_map(|spec| &spec.containers) {
            if let Some(content) = &container.stored_image {
                let name = container.image.split('@').next().unwrap_or_default();
                add(format!("image {name}"), content.blobs().collect());
            }
            let stored = |it: &Mount| Some((format!("directory {}", it.target), it.stored()?));
            for (what, digest) in container.mounts.iter().filter_map(stored) {
                add(what, vec![digest]);
            }
        }
    }
    used
}

/// The blobs of all that is [`in_use`].
#[must_use]
pub fn blobs_in_use(state: &State) -> BTreeSet<Digest> {
    in_use(state).into_values().flatten().collect()
}

/// The record of a blob that the leader still has to fetch from a backup.
#[must_use]
pub fn returning<'a>(state: &'a State, digest: &Digest) -> Option<&'a Blob> {
    let blob = state.blob(digest).filter(|it| !it.saved_in.is_empty())?;
    let mut holders = blob.holders.iter().filter_map(|id| state.node(id));
    (!holders.any(Node::is_ready)).then_some(blob)
}

/// Where a restore finds blobs.
#[derive(Debug, Clone, Default)]
pub struct Supply {
    /// The folders that the leader can read, the best first.
    pub folders: Vec<SavedBlobs>,
    /// The blobs that the client sends.
    pub sent: BTreeSet<Digest>,
}

impl Supply {
    /// Chooses a folder for each of the `lacking` blobs that has one.
    pub(crate) fn choose(&self, state: &State, lacking: &BTreeSet<Digest>) -> Vec<SavedBlobs> {
        let (mut rest, mut chosen) = (lacking - &self.sent, self.folders.clone());
        for folder in &mut chosen {
            folder.digests.retain(|digest| rest.remove(digest));
        }
        chosen.retain(|folder| !folder.digests.is_empty() && is_in_force(state, RECOVERY));
        chosen
    }

    /// The lines of a plan: what returns, and what is missing. `state` is the restored one.
    pub(crate) fn lines(&self, state: &State, lacking: &BTreeSet<Digest>) -> Vec<String> {
        let (chosen, lacking) = (self.choose(state, lacking), lacking - &self.sent);
        let found = BTreeSet::from_iter(chosen.into_iter().flat_map(|it| it.digests));
        let line = |(name, blobs): (String, BTreeSet<Digest>)| match &blobs & &lacking {
            absent if absent.is_empty() => None,
            absent if absent.is_subset(&found) => Some(format!("restore {name}")),
            _ => Some(format!(
                "not restore {name}: it is missing in this backup; push the image or deploy the service again"
            )),
        };
        in_use(state).into_iter().filter_map(line).collect()
    }

    /// Records in the state of a backup which blobs a new host fetches, and returns the lines of the plan.
    pub fn on_new_host(&self, backup: &mut State) -> Vec<String> {
        // The backup may be from the middle of another restore.
        for blob in Arc::make_mut(&mut backup.image_store).blobs.values_mut() {
            Arc::make_mut(blob).saved_in.clear();
        }
        let lacking = backup.needed_blobs();
        let chosen = self.choose(backup, &lacking);
        crate::apply::expect_blobs(backup, &chosen);
        self.lines(backup, &lacking)
    }
}
