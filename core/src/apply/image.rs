//! The command about stored images and blobs.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::{Change, Outcome, Rejection, history};
use crate::changed::Changed;
use crate::model::{
    Blob, Deployment, Digest, ImageChange, ImageContent, SavedBlobs, StackBuild, StoredImage,
    Timestamp,
};
use crate::rules::is_in_force;
use crate::state::State;

pub(super) fn change(state: &mut State, change: Change, what: &ImageChange) -> Outcome {
    let at = change.at;
    let has_changed = match what {
        ImageChange::Put {
            name,
            content,
            built_by,
        } => {
            let built_by = built_by.clone().filter(|_| is_in_force(state, 3));
            put(state, at, name, content, built_by)?
        }
        ImageChange::MarkUsed(reference) => edit_image(state, reference, |it| it.was_used = true),
        ImageChange::Untag(reference) => untag(state, at, reference),
        ImageChange::Forget(reference) => {
            let image = state.image(reference);
            let is_free = image.is_some_and(|it| it.replaced_at.is_some())
                && !state.pinned_images().contains(reference.as_str());
            if is_free {
                let store = Arc::make_mut(&mut state.image_store);
                store.images.remove(reference);
            }
            is_free
        }
        ImageChange::AddCopy(copy) => {
            if state.node(&copy.node).is_none() {
                return Err(Rejection::NodeNotFound(copy.node.clone()));
            }
            edit_blob(state, copy.digest, |blob| {
                blob.saved_in.clear();
                if let Err(position) = blob.holders.binary_search(&copy.node) {
                    blob.holders.insert(position, copy.node.clone());
                    blob.bytes = copy.bytes;
                }
            })
        }
        ImageChange::DropCopy { digest, node } => {
            edit_blob(state, *digest, |blob| blob.holders.retain(|it| it != node))
        }
        ImageChange::Lease { digests, until } => {
            let mut has_changed = false;
            for digest in digests {
                has_changed |= edit_blob(state, *digest, |blob| blob.leased_until = *until);
            }
            has_changed
        }
        ImageChange::ForgetBlobs(digests) => forget_blobs(state, at, digests),
    };
    Ok(Vec::from_iter(has_changed.then_some(Changed::Cluster)))
}

fn put(
    state: &mut State,
    at: Timestamp,
    name: &str,
    content: &ImageContent,
    built_by: Option<StackBuild>,
) -> Result<bool, Rejection> {
    if let Some(build) = &built_by {
        history::check_order(state, &build.stack, build.began_at)?;
    }
    let is_missing = |digest: &Digest| state.blob(digest).is_none_or(|it| it.holders.is_empty());
    if let Some(digest) = content.blobs().find(is_missing) {
        return Err(Rejection::BlobMissing(digest));
    }
    let current = state.image_named(name);
    if let Some(same) = current.filter(|it| it.content == *content) {
        let reference = same.reference();
        return Ok(edit_image(state, &reference, |it| it.built_by = built_by));
    }
    if let Some(reference) = current.map(StoredImage::reference) {
        untag(state, at, &reference);
    }
    // The image keeps its blobs from now on. Their leases would keep them for a day after its removal.
    for digest in content.blobs() {
        edit_blob(state, digest, |blob| blob.leased_until = Timestamp(0));
    }
    let image = StoredImage {
        name: name.to_owned(),
        content: content.clone(),
        pushed_at: at,
        replaced_at: None,
        was_used: false,
        built_by,
    };
    let store = Arc::make_mut(&mut state.image_store);
    store.images.insert(image.reference(), Arc::new(image));
    Ok(true)
}

/// Gives the images of a deployment their names back, where the build of a command that it overtakes has taken them. The
/// next deployment without a build would otherwise get the code that has lost.
pub(super) fn take_names(state: &mut State, at: Timestamp, new: &Deployment) -> Option<Changed> {
    let (mut seen, mut has_changed) = (BTreeSet::new(), false);
    let specs = new.services.iter().chain(&new.others);
    for container in specs.flat_map(|spec| &spec.task.containers) {
        let own = state.image(&container.image);
        let own = own.filter(|own| seen.insert(own.name.clone()) && own.replaced_at.is_some());
        if let Some(named) = own.and_then(|own| state.image_named(&own.name))
            && let Some(build) = &named.built_by
            && history::overtakes(state, new, build)
        {
            let reference = named.reference();
            untag(state, at, &reference);
            has_changed |= edit_image(state, &container.image, |own| own.replaced_at = None);
        }
    }
    has_changed.then_some(Changed::Cluster)
}

/// Records from where the leader fetches blobs after a restore.
pub(crate) fn expect_blobs(state: &mut State, saved: &[SavedBlobs]) {
    for SavedBlobs { folder, digests } in saved {
        for digest in digests {
            edit_blob(state, *digest, |blob| blob.saved_in.clone_from(folder));
        }
    }
}

/// Lists the images of restored services again, under their names if these are free. A deployment would otherwise ask a
/// registry for them.
pub(super) fn list_again(state: &mut State, at: Timestamp) {
    let services = state.services().filter(|it| !it.removing);
    let containers = services.flat_map(|it| &it.spec.task.containers);
    let images = containers.filter_map(|container| {
        Some(StoredImage {
            name: container.image.split_once('@')?.0.to_owned(),
            content: container.stored_image.clone()?,
            pushed_at: at,
            replaced_at: None,
            was_used: true,
            built_by: None,
        })
    });
    for mut image in images.collect::<Vec<_>>() {
        let is_known = image.content.blobs().all(|it| state.blob(&it).is_some());
        if is_known && state.image(&image.reference()).is_none() {
            image.replaced_at = state.image_named(&image.name).map(|_| at);
            let store = Arc::make_mut(&mut state.image_store);
            store.images.insert(image.reference(), Arc::new(image));
        }
    }
}

fn untag(state: &mut State, at: Timestamp, reference: &str) -> bool {
    edit_image(state, reference, |image| {
        image.replaced_at = image.replaced_at.or(Some(at));
    })
}

fn forget_blobs(state: &mut State, at: Timestamp, digests: &[Digest]) -> bool {
    let needed = state.needed_blobs();
    let mut has_changed = false;
    for digest in digests.iter().filter(|digest| !needed.contains(*digest)) {
        if state.blob(digest).is_some_and(|it| it.leased_until <= at) {
            Arc::make_mut(&mut state.image_store).blobs.remove(digest);
            has_changed = true;
        }
    }
    has_changed
}

/// Returns whether the image exists and has changed.
fn edit_image(state: &mut State, reference: &str, edit: impl FnOnce(&mut StoredImage)) -> bool {
    let Some(before) = state.image(reference) else {
        return false;
    };
    let mut image = before.clone();
    edit(&mut image);
    let has_changed = image != *before;
    if has_changed {
        let store = Arc::make_mut(&mut state.image_store);
        store.images.insert(reference.to_owned(), Arc::new(image));
    }
    has_changed
}

/// Returns whether the blob has changed. An unknown blob starts without holder and lease.
fn edit_blob(state: &mut State, digest: Digest, edit: impl FnOnce(&mut Blob)) -> bool {
    let before = state.blob(&digest).cloned().unwrap_or(Blob {
        digest,
        bytes: 0,
        holders: Vec::new(),
        leased_until: Timestamp(0),
        saved_in: String::new(),
    });
    let mut blob = before.clone();
    edit(&mut blob);
    let has_changed = blob != before;
    if has_changed {
        let store = Arc::make_mut(&mut state.image_store);
        store.blobs.insert(digest, Arc::new(blob));
    }
    has_changed
}
