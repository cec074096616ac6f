//! Resolves the tags of images to digests, so that every node runs the same image. The digest becomes part of the
//! specification, so a rollback restores the previous one.
//!
//! If the client wants it, the leader resolves the tags of new images before it proposes the command. Its own node's
//! engine asks the registry (`agent/src/runtime/docker/resolve.rs`), so the same mirrors, certificates and proxies
//! apply as for pulls. Only the request waits for the registry: `apply` and the deciders never wait for a network.
//!
//! No registry is asked about an image that the cluster stores: `core::images::pin` has pinned it before.

use std::collections::BTreeMap;
use std::sync::OnceLock;

use futures_util::future::BoxFuture;
use tonic::Status;

use swarmlet_core::images;
use swarmlet_core::model::released_texts::NOT_ON_REGISTRY;
use swarmlet_core::model::{
    ImageReference, Platform, RegistryAuth, ResolvedImage, ServiceSpec, printable,
};
use swarmlet_core::state::State;
use swarmlet_proto::v1;

/// Asks an image's registry about the image. `None` means that there is no registry to ask. An error is the reason for
/// the user. A user is waiting, so the answer must come within seconds.
pub type ResolveImage = Box<
    dyn Fn(
            String,
            Option<RegistryAuth>,
        ) -> BoxFuture<'static, Result<Option<ResolvedImage>, String>>
        + Send
        + Sync,
>;

/// Asks the registry of an image, for a client that will change many services.
pub(super) async fn answer(
    resolve: &OnceLock<ResolveImage>,
    state: &State,
    request: v1::ResolveImageRequest,
) -> v1::ImageAnswer {
    let v1::ResolveImageRequest {
        name,
        auth,
        skips_stored,
    } = request;
    let auth = auth.map(|auth| RegistryAuth(auth.header));
    let mut answer = v1::ImageAnswer {
        name: name.clone(),
        ..v1::ImageAnswer::default()
    };
    let found = match images::find(state, &name).filter(|_| !skips_stored) {
        Some(stored) => Ok(Some(ResolvedImage {
            image: stored.reference(),
            platforms: stored.content.platforms(),
        })),
        None => ask(resolve, name, auth).await,
    };
    match found {
        Ok(Some(found)) => {
            let platforms = found.platforms.into_iter();
            let platforms = platforms.map(|Platform { os, arch }| v1::Platform { os, arch });
            answer.platforms = platforms.collect();
            answer.image = found.image;
        }
        Ok(None) => {}
        Err(error) => answer.error = Some(error),
    }
    answer
}

/// Reads the result of [`answer`].
fn answered(answer: &v1::ImageAnswer) -> Result<Option<ResolvedImage>, String> {
    if let Some(error) = &answer.error {
        return Err(error.clone());
    }
    let platforms = answer.platforms.iter().cloned();
    let found = ResolvedImage {
        image: answer.image.clone(),
        platforms: platforms
            .map(|v1::Platform { os, arch }| Platform { os, arch })
            .collect(),
    };
    Ok(Some(found).filter(|found| !found.image.is_empty()))
}

async fn ask(
    resolve: &OnceLock<ResolveImage>,
    image: String,
    auth: Option<RegistryAuth>,
) -> Result<Option<ResolvedImage>, String> {
    match resolve.get() {
        Some(resolve) => resolve(image, auth).await,
        None => Err("the leader's container engine is not connected yet".to_owned()),
    }
}

/// The answers of registries about the images of a specification.
#[derive(Debug, Default)]
pub(super) struct Images {
    /// By the name that was given.
    found: BTreeMap<String, ResolvedImage>,
    /// Docker's warnings about the other images.
    pub(super) warnings: Vec<String>,
}

impl Images {
    /// Asks the registries. `replaced` is the specification that the service has now. If a
    /// registry cannot be queried, an image with the same name as before keeps its digest: to deploy an unchanged
    /// application again must not replace its tasks.
    pub(super) async fn resolve(
        resolve: &OnceLock<ResolveImage>,
        query: v1::ImageQuery,
        spec: &ServiceSpec,
        replaced: Option<&ServiceSpec>,
    ) -> Result<Self, Status> {
        let mut images = Self::default();
        let given = query.auth.map(|auth| RegistryAuth(auth.header));
        for container in &spec.task.containers {
            let image = &container.image;
            // Without an answer the query is about the main container, and its credentials may be for another registry.
            let is_meant = container.sidecar.is_none()
                || query.answers.iter().any(|answer| answer.name == *image);
            if container.stored_image.is_some() || !is_meant {
                continue;
            }
            let auth = given.as_ref().or(container.registry_auth.as_ref());
            // A client without credentials may have been refused although the service has some.
            let counts = |answer: &&v1::ImageAnswer| {
                answer.name == *image && (answer.error.is_none() || auth == given.as_ref())
            };
            let answer = match query.answers.iter().find(counts) {
                Some(answer) => answered(answer),
                None => ask(resolve, image.clone(), auth.cloned()).await,
            };
            let found = match answer {
                Ok(found) => found,
                Err(reason) => {
                    let known = replaced.and_then(|spec| known(spec, image));
                    let reason = match query.auth_error.as_str() {
                        "" => reason,
                        auth_error => format!("{reason}; {auth_error}"),
                    };
                    let is_pinned = known.as_ref().is_some_and(|old| old.image.contains('@'));
                    if image.contains('@') {
                        // With a digest, every node already runs the wanted image.
                    } else if is_pinned {
                        images.warnings.push(kept_digest(
                            image,
                            &reason,
                            query.needs_current_digest,
                        )?);
                    } else {
                        images.warnings.push(warning(image, &reason));
                    }
                    known
                }
            };
            images
                .found
                .extend(found.map(|found| (image.clone(), found)));
        }
        Ok(images)
    }

    /// Sets the digests and platforms in a specification.
    pub(super) fn set(&self, spec: &mut ServiceSpec) {
        if self.found.is_empty() {
            return;
        }
        for container in &mut spec.task.containers {
            if let Some(found) = self.found.get(&container.image) {
                container.image.clone_from(&found.image);
                container.platforms.clone_from(&found.platforms);
            }
        }
        spec.normalize();
    }
}

/// The image that a service has under this name. A name with a digest matches only that digest.
fn known(spec: &ServiceSpec, image: &str) -> Option<ResolvedImage> {
    let has_digest = image.contains('@');
    let name = |image: &str| {
        let reference = image.parse::<ImageReference>().ok()?;
        Some(if has_digest {
            reference
        } else {
            reference.tagged().unpinned()
        })
    };
    let wanted = name(image)?;
    let mut containers = spec.task.containers.iter();
    // No registry knows the digest of a stored image.
    let known = containers.find(|container| {
        container.stored_image.is_none() && name(&container.image).as_ref() == Some(&wanted)
    })?;
    Some(ResolvedImage {
        image: known.image.clone(),
        platforms: known.platforms.clone(),
    })
}

/// The warning for a tag that keeps its digest. It is an error if the user expects the tag to have moved.
fn kept_digest(image: &str, reason: &str, needs_current: bool) -> Result<String, Status> {
    let is_latest = image
        .parse()
        .is_ok_and(|name: ImageReference| name.is_latest());
    let (image, reason) = (printable(image), printable(reason));
    let problem =
        format!("the registry cannot resolve image {image} ({reason}), so it keeps its old digest");
    if needs_current || is_latest {
        return Err(Status::failed_precondition(format!(
            "{problem}, and nothing was changed: try again later; to make the other changes now, deploy a stack with \
             --resolve-image changed, or update a service without --image"
        )));
    }
    Ok(format!(
        "warning: {problem}: if the tag has moved, try again later"
    ))
}

/// Docker's warning, with the reason.
fn warning(image: &str, reason: &str) -> String {
    let (image, reason) = (printable(image), printable(reason));
    format!(
        "image {image} {NOT_ON_REGISTRY} to record\n\
         its digest. Each node will access {image} independently,\n\
         possibly leading to different nodes running different\n\
         versions of the image.\n\
         Reason: {reason}\n"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_failure_of_the_registry_is_never_silent() {
        let spec = |image: &str| {
            let image = match image.split_once('@') {
                Some((name, digit)) => format!("{name}@sha256:{}", digit.repeat(64)),
                None => image.to_owned(),
            };
            let mut spec = swarmlet_core::fixtures::spec("ng");
            spec.task.containers[0].image = image;
            spec.normalize();
            spec
        };
        let fails: ResolveImage = Box::new(|_, _| Box::pin(async { Err("no route".to_owned()) }));
        let resolve = OnceLock::from(fails);
        for (old, new, needs_current_digest, expected) in [
            ("ng:1@a", "ng:1", false, Some(("ng:1@a", 1))),
            ("ng:1@a", "ng:1", true, None),
            ("ng:latest@a", "ng", false, None),
            ("ng:latest@a", "ng:latest", false, None),
            ("ng", "ng", true, Some(("ng", 1))),
            ("ng:1@a", "ng:2", true, Some(("ng:2", 1))),
            ("ng:1@a", "ng:1@b", true, Some(("ng:1@b", 0))),
        ] {
            let query = v1::ImageQuery {
                needs_current_digest,
                ..v1::ImageQuery::default()
            };
            let mut wanted = spec(new);
            match (
                Images::resolve(&resolve, query, &wanted, Some(&spec(old))).await,
                expected,
            ) {
                (Ok(images), Some((image, warnings))) => {
                    images.set(&mut wanted);
                    assert_eq!(wanted.task, spec(image).task);
                    assert_eq!(
                        images.warnings.concat().matches("no route").count(),
                        warnings,
                        "{old} {new}"
                    );
                }
                (Err(refusal), None) => assert!(refusal.message().contains("no route")),
                (found, _) => panic!("{old} {new}: {found:?}"),
            }
        }
    }
}
