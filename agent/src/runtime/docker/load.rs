//! Hands an image that the cluster stores to the engine, in place of a pull.
//!
//! ```text
//! does the engine have it? ─▶ which lower layers? ─▶ get the other blobs ─▶ stream to `load` ─▶ inspect ─▶ record
//! ```
//!
//! In the engine, the image has a tag that follows from its content: see [`tag`]. A classic store that has the same image
//! from a user gets no tag, and containers name the image by its identifier.
//!
//! | image store | a layer is left out if |
//! |---|---|
//! | classic | any image has it on top of the same lower layers |
//! | containerd | the same, in an image that this node has loaded: other images have it compressed, under another digest |
//!
//! | event | result |
//! |---|---|
//! | a load without some layers fails, as after a prune at that moment | the load is repeated with all layers |
//! | the engine reports success, but an error in its output, or the image differs | the tag is removed; the task is rejected |
//! | the disk has damaged a blob | the load ends early, and the next attempt fetches the blob |
//! | no manager or holder answers | the task waits, and its status says why |
//! | the engine's disk has no room | the task is rejected before the engine gets a byte |
//! | the daemon or the engine dies during a load | the next attempt starts again |
//! | the host loses power | see [`durability`](super::durability) |
//! | `docker system prune -af` | the next task loads the image again |

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bollard::errors::Error;
use bollard::models::ImageInspect;
use bollard::query_parameters::{ImportImageOptionsBuilder, RemoveImageOptions};
use futures_util::future::try_join_all;
use futures_util::{StreamExt, stream};
use swarmlet_core::images::has_room;
use swarmlet_core::model::{ContainerSpec, Digest, ImageContent, ImageVariant};

use super::cleanup::{Before, disks, note_loading, note_not_loaded};
use super::durability::is_being_fetched;
use super::image::host_platform;
use super::load_archive::Archive;
use super::record::{self, Brought};
use super::{Answer, CALL_DEADLINE, DockerRuntime, root_cause, storage};
use crate::blobs::{BlobError, LocalBlob};
use crate::runtime::{Runtime, RuntimeError, Scope};

/// The registry in the tags of loaded images. It does not exist, and is never asked.
pub(super) const REGISTRY: &str = "swarmlet.local";

/// Time limit of a load: the engine says nothing while it unpacks. It grows by a second for each megabyte.
const LOAD_DEADLINE: Duration = Duration::from_secs(600);

/// Maximum number of other images that are inspected for shared layers.
const MAX_INSPECTED: usize = 64;

/// How the containerd store reports that an image cannot be used, in a load that succeeds.
const UNPACK_ERROR: &str = "Error unpacking image";

/// One image on its way into the engine.
struct Load<'a> {
    scope: &'a Scope,
    /// As the specification has it.
    reference: &'a str,
    tag: String,
    variant: &'a ImageVariant,
}

/// What the engine already has.
#[derive(Default)]
struct Present {
    /// The number of lower layers.
    layers: usize,
    /// Their lengths, for the containerd store.
    sizes: BTreeMap<String, u64>,
}

impl DockerRuntime {
    /// Makes sure that the engine has a stored image. Returns the image if it had it already.
    pub(super) async fn have_stored(
        &self,
        scope: &Scope,
        reference: &str,
        content: &ImageContent,
    ) -> Result<Option<ImageInspect>, RuntimeError> {
        let load = Load {
            scope,
            reference,
            tag: tag(reference, content),
            variant: variant(reference, content)?,
        };
        let (name, found) = match self.name_of(&load.tag, load.variant).await? {
            Some((name, found)) if !is_being_fetched(scope, &load.tag).await => (name, Some(found)),
            _ => {
                let run = || self.fetch_durably(scope, &load.tag, || self.load_once(&load));
                self.pulls.share(&load.tag, None, run).await?;
                (load.tag.clone(), None)
            }
        };
        self.note_used(scope, &name, reference).await;
        Ok(found)
    }

    /// The name by which the engine knows a container's image.
    pub(super) async fn image_name(
        &self,
        container: &ContainerSpec,
    ) -> Result<String, RuntimeError> {
        let image = &container.image;
        let Some(content) = &container.stored_image else {
            return Ok(image.clone());
        };
        let (tag, variant) = (tag(image, content), variant(image, content)?);
        let name = self.name_of(&tag, variant).await?.map(|(name, _)| name);
        name.ok_or_else(|| RuntimeError::Unprepared(format!("No such image: {image}")))
    }

    async fn name_of(
        &self,
        tag: &str,
        variant: &ImageVariant,
    ) -> Result<Option<(String, ImageInspect)>, RuntimeError> {
        for name in [tag.to_owned(), variant.config.to_string()] {
            let found = self.find_with_manifests(&name).await?;
            if let Some(found) = found.filter(|found| has_layers(found, variant)) {
                return Ok(Some((name, found)));
            }
        }
        Ok(None)
    }

    async fn load_once(&self, load: &Load<'_>) -> Result<(), RuntimeError> {
        let client = self.client(CALL_DEADLINE)?;
        let info = self.call(CALL_DEADLINE, client.info()).await?.value()?;
        let before = self.images_before().await;
        let is_containerd = storage::has_containerd_store(&info);
        let mut present = self.present(load, &before, is_containerd).await?;
        loop {
            let archive = archive(load, &present, is_containerd).await?;
            let (ids, sizes, bytes) = (archive.ids(), archive.sizes(), archive.bytes());
            // The engine first stores the stream, and then unpacks it.
            for disk in disks(storage::directories(&info)).await {
                if !has_room(disk.free_bytes, 2 * bytes) {
                    let (free, size) = (disk.free_bytes >> 20, bytes.div_ceil(1 << 20));
                    let text = format!(
                        "{} has {free} MiB free, too little to unpack {size} MiB: free disk space on this node",
                        disk.path
                    );
                    return Err(refusal(load, &text));
                }
            }
            let (image, left_out) = (load.reference, present.layers);
            tracing::info!(image, bytes, left_out, "loading");
            note_loading(load.scope, &before, &ids, Brought::new(&load.tag, image)).await;
            let Err(reason) = self.send_and_check(load, archive, &ids).await? else {
                let brought = Brought {
                    sizes,
                    ..Brought::new(&load.tag, image)
                };
                self.note_brought(load.scope, before, brought).await;
                return Ok(());
            };
            self.untag(&load.tag).await?;
            note_not_loaded(load.scope, &load.tag).await;
            if left_out == 0 {
                return Err(refusal(load, &reason));
            }
            tracing::info!(image, reason, "the engine needs all layers");
            present = Present::default();
        }
    }

    /// Finds the longest run of lower layers that the engine shares with the image.
    async fn present(
        &self,
        load: &Load<'_>,
        before: &Before,
        is_containerd: bool,
    ) -> Result<Present, RuntimeError> {
        let (record, wanted) = (record::read(load.scope).await, &load.variant.layers);
        let wanted: Vec<String> = wanted.iter().map(Digest::to_string).collect();
        let mut own: Vec<_> = record.iter().collect();
        let shared = |it: &Brought| {
            let known = wanted.iter().take_while(|id| it.sizes.contains_key(*id));
            known.count()
        };
        own.sort_by_key(|(_, brought)| std::cmp::Reverse(shared(brought)));
        let mut best = Present::default();
        // Loaded images come first, and their record says how much they can share at most.
        for (id, brought) in &own {
            if shared(brought) <= best.layers {
                break;
            }
            let layers = self.shared_layers(id, &wanted).await?;
            if layers > best.layers {
                let sizes = brought.sizes.clone();
                best = Present { layers, sizes };
            }
        }
        if is_containerd || best.layers > 0 {
            return Ok(best);
        }
        for id in before.ids().iter().take(MAX_INSPECTED) {
            best.layers = best.layers.max(self.shared_layers(id, &wanted).await?);
        }
        Ok(best)
    }

    async fn shared_layers(&self, id: &str, wanted: &[String]) -> Result<usize, RuntimeError> {
        let found = match self.find_with_manifests(id).await {
            // One damaged image must not keep others out.
            Err(RuntimeError::Refused(_)) => None,
            found => found?,
        };
        let pairs = found.iter().flat_map(layers).zip(wanted);
        Ok(pairs.take_while(|(has, wants)| has == wants).count())
    }

    /// The inner error is the reason why the engine does not have the image afterwards.
    async fn send_and_check(
        &self,
        load: &Load<'_>,
        archive: Archive,
        ids: &[String],
    ) -> Result<Result<(), String>, RuntimeError> {
        let deadline = LOAD_DEADLINE + Duration::from_secs(archive.bytes() >> 20);
        let client = self.client(deadline)?;
        let (body, writer) = archive.stream();
        let options = ImportImageOptionsBuilder::new().quiet(true).build();
        let lines = client.import_image_stream(options, body, None);
        let failures = lines.flat_map(|line| {
            stream::iter(match line {
                Ok(line) => line.stream.filter(|text| text.contains(UNPACK_ERROR)),
                Err(
                    Error::DockerResponseServerError { message, .. }
                    | Error::DockerStreamError { error: message },
                ) => Some(message),
                Err(error) => Some(root_cause(&error)),
            })
        });
        let failure = tokio::time::timeout(deadline, failures.boxed().next()).await;
        let failure = failure.map_err(|_| {
            RuntimeError::Unavailable(format!("the load of {} has stalled", load.reference))
        })?;
        if let Some(reason) = failure {
            self.alive().await?;
            if let Some(error) = writer.failure() {
                self.untag(&load.tag).await?;
                let text = format!("cannot read a layer of {}: {error}", load.reference);
                return Err(RuntimeError::Refused(text));
            }
            return Ok(Err(super::reason(500, &reason)));
        }
        let is_right = |found: ImageInspect| {
            has_layers(&found, load.variant) && found.id.is_some_and(|id| ids.contains(&id))
        };
        let found = self.find_with_manifests(&load.tag).await?;
        Ok(match found.map(is_right) {
            Some(true) => Ok(()),
            Some(false) => Err("the load finished, but Docker has a different image".to_owned()),
            None => Err("the load finished, but the image is still missing".to_owned()),
        })
    }

    /// Also asks whether the containerd store has the image's blobs. Other engines ignore the question.
    async fn find_with_manifests(&self, name: &str) -> Result<Option<ImageInspect>, RuntimeError> {
        let client = self.client(CALL_DEADLINE)?;
        // The client has no parameter for this.
        let client = client.with_request_modifier(|mut request| {
            if let Ok(uri) = format!("{}?manifests=true", request.uri()).parse() {
                *request.uri_mut() = uri;
            }
            request
        });
        match self.call(CALL_DEADLINE, client.inspect_image(name)).await? {
            Answer::Error(404, _) => Ok(None),
            answer => answer.value().map(Some),
        }
    }

    /// The next task would take what a failed load has left for the image.
    async fn untag(&self, tag: &str) -> Result<(), RuntimeError> {
        let client = self.client(CALL_DEADLINE)?;
        let call = client.remove_image(tag, None::<RemoveImageOptions>, None);
        match self.call(CALL_DEADLINE, call).await? {
            Answer::Value(_) | Answer::Error(404, _) => {}
            Answer::Error(_, reason) => {
                tracing::warn!(tag, reason, "a failed load leaves an image")
            }
        }
        Ok(())
    }
}

/// Gets the blobs that the engine lacks.
async fn archive(
    load: &Load<'_>,
    present: &Present,
    is_containerd: bool,
) -> Result<Archive, RuntimeError> {
    let lacking = load.variant.layers.iter().skip(present.layers);
    let digests: BTreeSet<Digest> = lacking.copied().chain([load.variant.config]).collect();
    let what = format!("image {}", load.reference);
    let gets: Vec<_> = digests
        .iter()
        .map(|it| blob(load.scope, it, &what))
        .collect();
    let blobs = try_join_all(gets).await?;
    let blobs = digests.into_iter().zip(blobs).collect();
    let archive = Archive::new(&load.tag, load.variant, blobs, &present.sizes);
    Ok(match is_containerd {
        true => archive.with_oci_layout(),
        false => archive,
    })
}

/// Gets a blob for `what`, such as `image shop:1`.
pub(super) async fn blob(
    scope: &Scope,
    digest: &Digest,
    what: &str,
) -> Result<LocalBlob, RuntimeError> {
    scope.blobs.get(digest).await.map_err(|error| match error {
        BlobError::Unavailable(..) => RuntimeError::Unfinished(format!("{what}: {error}")),
        BlobError::Refused(..) => RuntimeError::Rejected(format!("{what}: {error}")),
    })
}

/// `swarmlet.local/shop:0123456789abcdef` for `team/shop:latest@sha256:0123…`. An engine resolves no digest of a loaded
/// image, and the tag `latest` may belong to another version, or to a user.
fn tag(reference: &str, content: &ImageContent) -> String {
    let last = reference.rsplit('/').next().unwrap_or_default();
    let name = last.split([':', '@']).next().unwrap_or_default();
    format!("{REGISTRY}/{name}:{}", &content.id().hex()[..16])
}

/// The names under which the engine may have a stored image: its tag, and its identifier in a classic store.
pub(super) fn names(image: &str, content: &ImageContent) -> Result<[String; 2], RuntimeError> {
    let config = variant(image, content)?.config;
    Ok([tag(image, content), config.to_string()])
}

fn variant<'a>(image: &str, content: &'a ImageContent) -> Result<&'a ImageVariant, RuntimeError> {
    let host = host_platform();
    content.variant_for(&host).ok_or_else(|| {
        let all: Vec<_> = content
            .platforms()
            .iter()
            .map(ToString::to_string)
            .collect();
        RuntimeError::Rejected(format!(
            "no matching platform: {image} is for {}, this node is {}/{}",
            all.join(" and "),
            host.os,
            host.go_arch()
        ))
    })
}

/// None if the containerd store lacks a blob of the image. Before Docker 29.1.2, the engine itself lists none then.
fn layers(found: &ImageInspect) -> impl Iterator<Item = &String> {
    let manifests = found.manifests.as_deref().unwrap_or_default();
    let is_complete = manifests.is_empty() || manifests.iter().any(|it| it.available);
    let root = found.root_fs.iter().filter(move |_| is_complete);
    root.flat_map(|root| root.layers.iter().flatten())
}

fn has_layers(found: &ImageInspect, variant: &ImageVariant) -> bool {
    let wanted = variant.layers.iter().map(Digest::to_string);
    layers(found).cloned().eq(wanted)
}

fn refusal(load: &Load<'_>, reason: &str) -> RuntimeError {
    let image = load.reference;
    RuntimeError::Rejected(format!("cannot load image {image} into Docker: {reason}"))
}

#[cfg(test)]
#[path = "load_tests.rs"]
mod tests;
