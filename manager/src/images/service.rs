//! The service `Images`, answered by the leader.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use swarmlet_core::images::{self, COPIES, ImageError, LEASE, Removal};
use swarmlet_core::model::{
    Digest, ImageChange, ImageContent, Node, NodeId, StackBuild, StoredImage,
};
use swarmlet_core::state::State;
use swarmlet_core::{schema, stacks};
use swarmlet_proto::v1;
use swarmlet_proto::v1::images_server::Images;
use tokio::time::timeout;
use tonic::{Request, Response, Status};

use super::transfer::{MAX_FAILURES, no_room};
use super::{ImageStore, Result, command, digest};
use crate::forward::readable;
use crate::{propose, status};

/// How long a push waits for the listing of a node. A node that takes longer counts as absent.
const LIST_WAIT: Duration = Duration::from_secs(3);

/// What a node has answered: its complete blobs, and its free space.
type Listing<'a> = (&'a Node, BTreeSet<Digest>, u64);

#[tonic::async_trait]
impl Images for ImageStore {
    async fn offer_blobs(
        &self,
        request: Request<v1::BlobOffers>,
    ) -> Result<Response<v1::BlobNames>> {
        let mut offers = BTreeMap::new();
        for offer in &request.get_ref().offers {
            offers.insert(digest(&offer.digest)?, offer.bytes);
        }
        let state = self.current().await?;
        self.check_versions()?;
        let needed = state.needed_blobs();
        let digests = offers.keys().filter(|it| !needed.contains(*it));
        let digests: Vec<Digest> = digests.copied().collect();
        // The holders are asked, because a push is also how users repair a loss that the leader has not seen yet.
        let blobs = offers.keys().filter_map(|digest| state.blob(digest));
        let holders: BTreeSet<&NodeId> = blobs.flat_map(|blob| &blob.holders).collect();
        let mut nodes = Vec::new();
        for (position, node) in images::candidates(&state).into_iter().enumerate() {
            if position < MAX_FAILURES || holders.contains(&node.id) {
                nodes.push(self.listing(node));
            }
        }
        let listings = join_all(nodes).await;
        let listings: Vec<Listing<'_>> = listings.into_iter().flatten().collect();
        offers.retain(|digest, _| !is_held(&state, &listings, digest));
        check_room(
            &listings,
            offers.values().fold(0, |sum, it| it.saturating_add(sum)),
        )?;
        if !digests.is_empty() {
            let until = self.raft.now().after(LEASE);
            propose::one(&self.raft, command(ImageChange::Lease { digests, until })).await?;
        }
        let digests = offers.keys().map(Digest::to_string).collect();
        Ok(Response::new(v1::BlobNames { digests }))
    }

    async fn put_image(&self, request: Request<v1::NamedImage>) -> Result<Response<v1::ImagePut>> {
        let request = request.into_inner();
        let name = images::plain_name(&request.name).map_err(refused)?;
        let mut content = ImageContent::try_from(request.content.unwrap_or_default())?;
        images::check_content(&name, &mut content).map_err(refused)?;
        self.check_versions()?;
        let reference = format!("{name}@{}", content.id());
        let built_by = request.built_by.map(TryInto::try_into).transpose()?;
        let state = self.current().await?;
        let changed = state
            .image_named(&name)
            .is_none_or(|it| it.content != content);
        if let Some(build) = &built_by {
            check_build(&state, build, &name)?;
        }
        let put = command(ImageChange::Put {
            name,
            content,
            built_by,
        });
        propose::one(&self.raft, put).await?;
        Ok(Response::new(v1::ImagePut { reference, changed }))
    }

    async fn list_images(
        &self,
        request: Request<v1::ListImagesRequest>,
    ) -> Result<Response<v1::ImageList>> {
        let state = readable(&self.raft, &request).await?;
        Ok(Response::new(list(&state, self.pending(&state))))
    }

    async fn remove_image(
        &self,
        request: Request<v1::RemoveImageRequest>,
    ) -> Result<Response<v1::RemovedImages>> {
        let state = self.current().await?;
        let removal = images::remove(&state, &request.get_ref().name).map_err(refused)?;
        self.carry_out(removal).await
    }

    async fn prune_images(
        &self,
        _: Request<v1::PruneImagesRequest>,
    ) -> Result<Response<v1::RemovedImages>> {
        let state = self.current().await?;
        self.carry_out(images::prune(&state)).await
    }

    async fn record_copy(
        &self,
        request: Request<v1::BlobCopy>,
    ) -> Result<Response<v1::CopyRecorded>> {
        self.record_here(request.into_inner().try_into()?).await?;
        Ok(Response::new(v1::CopyRecorded {}))
    }
}

impl ImageStore {
    pub(super) async fn current(&self) -> Result<Arc<State>> {
        let state = self.raft.linearizable().await;
        state.map_err(|error| status::of_read(&error))
    }

    async fn listing<'a>(&self, node: &'a Node) -> Option<Listing<'a>> {
        let list = async { self.connect(&node.id).await?.list().await };
        let (files, free_bytes) = timeout(LIST_WAIT, list).await.ok()?.ok()?;
        let whole = files.iter().filter(|file| !file.is_partial);
        Some((node, whole.map(|file| file.digest).collect(), free_bytes))
    }

    async fn carry_out(&self, removal: Removal) -> Result<Response<v1::RemovedImages>> {
        self.propose_all(removal.changes).await?;
        // A deployment may have pinned a version in the meantime.
        let state = self.raft.state();
        let gone = removal.removed.into_iter();
        let (removed, mut kept): (Vec<_>, Vec<_>) = gone.partition(|it| state.image(it).is_none());
        kept.extend(removal.kept);
        Ok(Response::new(v1::RemovedImages {
            removed,
            kept,
            bytes: removal.bytes,
        }))
    }
}

fn check_build(state: &State, build: &StackBuild, name: &str) -> Result<()> {
    if build.is_preview {
        schema::check_previews(state).map_err(|error| status::of_feature(&error))?;
    }
    stacks::check_build(state, build, name).map_err(Status::failed_precondition)
}

fn is_held(state: &State, listings: &[Listing<'_>], digest: &Digest) -> bool {
    state.blob(digest).is_some_and(|blob| {
        let mut listings = listings.iter();
        listings.any(|(node, files, _)| blob.holders.contains(&node.id) && files.contains(digest))
    })
}

/// Refuses blobs unless each of their copies has a place.
fn check_room(listings: &[Listing<'_>], bytes: u64) -> Result<()> {
    if listings.is_empty() {
        return Err(Status::unavailable(
            "no node is responding: see `swarmlet node ls`",
        ));
    }
    let full = listings.iter().filter(|it| !images::has_room(it.2, bytes));
    let full: Vec<_> = full.map(|it| (&it.0.description.hostname, it.2)).collect();
    match bytes == 0 || listings.len() - full.len() >= listings.len().min(COPIES) {
        true => Ok(()),
        false => Err(no_room(&full, bytes)),
    }
}

fn list(state: &State, returning: BTreeMap<String, String>) -> v1::ImageList {
    let (pinned, mut others) = (state.pinned_images(), state.needed_blobs());
    let mut dispensable = &others - &images::backups::blobs_in_use(state);
    dispensable.retain(|digest| images::copies_of(state, [*digest].into_iter()) == 0);
    let mut all: Vec<&StoredImage> = state.images().collect();
    all.sort_by_key(|image| (image.name.clone(), Reverse(image.pushed_at)));
    let mut listed = Vec::new();
    for image in all {
        let digests: BTreeSet<Digest> = image.content.blobs().collect();
        others.retain(|digest| !digests.contains(digest));
        let blobs = digests.iter().filter_map(|digest| state.blob(digest));
        listed.push(v1::ListedImage {
            image: Some(image.into()),
            bytes: blobs.map(|blob| blob.bytes).sum(),
            copies: images::copies_of(state, image.content.blobs()) as u32,
            wanted_copies: images::wanted_copies(state) as u32,
            services: images::services_with(state, image),
            is_needed: pinned.contains(image.reference().as_str()),
        });
    }
    v1::ImageList {
        images: listed,
        returning,
        dispensable_blobs: dispensable.iter().map(Digest::to_string).collect(),
        problems: images::problems(state),
        other_blobs: others.iter().map(Digest::to_string).collect(),
    }
}

fn refused(error: ImageError) -> Status {
    let text = error.to_string();
    match error {
        ImageError::Invalid(_) | ImageError::Ambiguous(_) => Status::invalid_argument(text),
        ImageError::NotFound(_) => Status::not_found(text),
        ImageError::InUse { .. } => Status::failed_precondition(text),
    }
}
