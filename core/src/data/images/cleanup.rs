//! Decides which images, blobs and files go.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::copies::{COPIES, of_tasks, targets, wanted};
use crate::model::{Blob, BlobCopy, Digest, ImageChange, NodeId, StoredImage, Timestamp};
use crate::state::State;

/// How long the blobs of a push stay without an image. A push that was interrupted in the evening continues next morning.
pub const LEASE: Duration = Duration::from_secs(24 * 3600);

/// How long an unneeded version stays after it has lost its name. A deployment that has just pushed it still finds it.
pub(super) const GRACE: Duration = Duration::from_secs(60);

/// The number of latest tags of a repository that stay although they are no longer needed.
pub(super) const KEPT_TAGS: usize = 10;

/// The repository of the stored images that bases at a former destination need.
pub(crate) const BASE_REPOSITORY: &str = "swarmlet-base";

/// A file in the store of a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct NodeFile {
    /// Its blob.
    pub digest: Digest,
    /// Its size.
    pub bytes: u64,
    /// Whether a transfer is still writing it, or was interrupted.
    pub is_partial: bool,
}

/// A removal that a user asks for.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Removal {
    /// What to propose.
    pub changes: Vec<ImageChange>,
    /// The references of the versions that go.
    pub removed: Vec<String>,
    /// Those that only lose their name, because a rollback or a task needs them.
    pub kept: Vec<String>,
    /// The size of the blobs that go.
    pub bytes: u64,
}

/// Whether the cluster stores or needs any blob.
#[must_use]
pub fn is_in_use(state: &State) -> bool {
    let mut services = state.services();
    state.blobs().next().is_some()
        || state.images().next().is_some()
        || services.any(|service| !service.spec.task.blobs().is_empty())
}

/// The leader's changes of images and blobs. The blobs of a removed image follow in the next call.
#[must_use]
pub fn tidy(state: &State, now: Timestamp) -> Vec<ImageChange> {
    let pinned = state.pinned_images();
    let images = state.images();
    let images = images.filter_map(|image| tidy_image(state, &pinned, image, now));
    let mut changes: Vec<ImageChange> = images.collect();
    let needed = state.needed_blobs();
    let (mut released, mut unneeded) = (Vec::new(), Vec::new());
    for blob in state.blobs() {
        let is_needed = needed.contains(&blob.digest);
        if !is_needed && blob.leased_until <= now {
            unneeded.push(blob.digest);
            continue;
        }
        // The lease would keep a directory for a day after its last deployment has gone.
        if is_needed && blob.leased_until != Timestamp(0) {
            released.push(blob.digest);
        }
        changes.extend(surplus(state, blob).map(|node| ImageChange::DropCopy {
            digest: blob.digest,
            node: node.clone(),
        }));
    }
    changes.extend(batches(&released).map(release));
    changes.extend(batches(&unneeded).map(ImageChange::ForgetBlobs));
    changes
}

/// Splits digests into lists that fit into a log entry.
fn batches(digests: &[Digest]) -> impl Iterator<Item = Vec<Digest>> {
    digests.chunks(1000).map(<[Digest]>::to_vec)
}

fn release(digests: Vec<Digest>) -> ImageChange {
    let until = Timestamp(0);
    ImageChange::Lease { digests, until }
}

fn tidy_image(
    state: &State,
    pinned: &BTreeSet<&str>,
    image: &StoredImage,
    now: Timestamp,
) -> Option<ImageChange> {
    let reference = image.reference();
    if pinned.contains(reference.as_str()) {
        return (!image.was_used).then_some(ImageChange::MarkUsed(reference));
    }
    if let Some(at) = image.replaced_at {
        return (at.after(GRACE) <= now).then_some(ImageChange::Forget(reference));
    }
    // No stack deletes the image of a preview whose deployment was refused or interrupted.
    if let Some(build) = image.built_by.as_ref().filter(|build| build.is_preview) {
        return (build.began_at.after(LEASE) <= now).then_some(ImageChange::Untag(reference));
    }
    // With a tag for each commit, no version ever loses its name to another. An image that never ran may wait for its turn.
    let newer = state.images().filter(|other| {
        other.replaced_at.is_none()
            && other.pushed_at > image.pushed_at
            && other.repository() == image.repository()
    });
    (image.was_used && !is_kept_for_base(image) && newer.count() >= KEPT_TAGS)
        .then_some(ImageChange::Untag(reference))
}

/// The cluster cannot see when the bases at a former destination go, so their images stay until they are removed by name.
fn is_kept_for_base(image: &StoredImage) -> bool {
    image.replaced_at.is_none() && image.repository() == BASE_REPOSITORY
}

/// The holders that have left the cluster, or whose place others have taken.
fn surplus<'a>(state: &'a State, blob: &'a Blob) -> impl Iterator<Item = &'a NodeId> {
    let wanted = match blob.holders.len() > COPIES {
        true => wanted(state, &blob.holders, &[]),
        false => Vec::new(),
    };
    let ready = wanted.iter().filter(|node| node.is_ready());
    let is_safe = ready.filter(|node| blob.holders.contains(&node.id)).count() == COPIES;
    blob.holders.iter().filter(move |id| {
        state.node(id).is_none() || (is_safe && wanted.iter().all(|node| node.id != **id))
    })
}

/// Makes the holders agree with the files that a node has listed. `before` is the state from before the listing: a copy that
/// was recorded since then may be missing in it.
#[must_use]
pub fn corrections(
    before: &State,
    state: &State,
    node: &NodeId,
    files: &[NodeFile],
) -> Vec<ImageChange> {
    let whole = files.iter().filter(|file| !file.is_partial);
    let whole: BTreeMap<Digest, u64> = whole.map(|file| (file.digest, file.bytes)).collect();
    let held = before.blobs().filter(|blob| blob.holders.contains(node));
    let gone = held.filter(|blob| !whole.contains_key(&blob.digest));
    let gone = gone.map(|blob| ImageChange::DropCopy {
        digest: blob.digest,
        node: node.clone(),
    });
    let mut changes: Vec<ImageChange> = gone.collect();
    let needed = state.needed_blobs();
    for (digest, bytes) in whole {
        let blob = state.blob(&digest);
        let holders = blob.map_or(&[][..], |blob| &blob.holders[..]);
        let is_kept = blob.is_some() || needed.contains(&digest);
        if is_kept && !holders.contains(node) && !targets(state, holders, &[]).is_empty() {
            let node = node.clone();
            changes.push(ImageChange::AddCopy(BlobCopy {
                digest,
                bytes,
                node,
            }));
        }
    }
    changes
}

/// The files that a node can remove: it neither holds them nor has a task that needs them, and their blobs need no copy.
#[must_use]
pub fn leftovers(state: &State, node: &NodeId, files: &[NodeFile]) -> Vec<Digest> {
    let (needed, own) = (state.needed_blobs(), of_tasks(state, node));
    let own: BTreeSet<Digest> = own.collect();
    let stays = |digest: &Digest| match state.blob(digest) {
        Some(blob) => blob.holders.contains(node) || !targets(state, &blob.holders, &[]).is_empty(),
        None => needed.contains(digest),
    };
    let digests = files.iter().map(|file| file.digest);
    digests
        .filter(|digest| !own.contains(digest) && !stays(digest))
        .collect()
}

/// Removes every image that nothing needs, and ends all leases.
#[must_use]
pub fn prune(state: &State) -> Removal {
    let pinned = state.pinned_images();
    let unused = state.images();
    let unused = unused
        .filter(|image| !pinned.contains(image.reference().as_str()) && !is_kept_for_base(image));
    let mut removal = removal(state, &unused.collect::<Vec<_>>());
    let needed = state.needed_blobs();
    let leased = state.blobs().filter(|blob| !needed.contains(&blob.digest));
    let leased: Vec<&Blob> = leased.collect();
    removal.bytes += leased.iter().map(|blob| blob.bytes).sum::<u64>();
    let digests: Vec<Digest> = leased.iter().map(|blob| blob.digest).collect();
    removal.changes.extend(batches(&digests).map(release));
    removal
}

/// Takes the names of versions, and removes those that nothing needs.
pub(super) fn removal(state: &State, images: &[&StoredImage]) -> Removal {
    let (pinned, mut removal) = (state.pinned_images(), Removal::default());
    let mut freed = BTreeSet::new();
    for image in images {
        let reference = image.reference();
        removal.changes.push(ImageChange::Untag(reference.clone()));
        if pinned.contains(reference.as_str()) {
            removal.kept.push(reference);
            continue;
        }
        removal.changes.push(ImageChange::Forget(reference.clone()));
        removal.removed.push(reference);
        freed.extend(image.content.blobs());
    }
    let others = state.images();
    let others = others.filter(|image| !removal.removed.contains(&image.reference()));
    let of_specs = state.kept_specs().flat_map(|spec| spec.blobs());
    for digest in others.flat_map(|it| it.content.blobs()).chain(of_specs) {
        freed.remove(&digest);
    }
    let freed = freed.iter().filter_map(|digest| state.blob(digest));
    removal.bytes = freed.map(|blob| blob.bytes).sum();
    removal
}
