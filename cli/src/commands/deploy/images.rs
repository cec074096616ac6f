//! Asks the registries about the images of a stack before its services are changed.
//!
//! Many services share an image, registries limit the number of requests, and one that does not respond costs seconds.
//! So each image is asked for once, and several at the same time.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::Result;
use futures_util::stream::{self, StreamExt, TryStreamExt};
use swarmlet_compose::Stack;
use swarmlet_core::model::{ContainerSpec, ImageReference, Platform, RegistryAuth, ServiceSpec};
use swarmlet_proto::v1;

use crate::args::ImageFlags;
use crate::client::{Client, call};
use crate::commands::registry_auth;

/// Number of images that are asked for at the same time. The container engine of one manager asks for all of them.
const AT_ONCE: usize = 10;

/// What a service needs to know about its image.
#[derive(Debug, Clone, Default)]
pub(super) struct Image {
    /// Credentials to store in the service.
    pub(super) auth: Option<RegistryAuth>,
    /// The registry's answer; `None` if the user does not want to ask.
    pub(super) query: Option<v1::ImageQuery>,
}

/// Asks for all images of a stack, by the names in its files, except those that were `built`.
///
/// # Errors
/// The credentials cannot be read, or the managers do not answer. A registry that does not answer is no error.
pub(super) async fn ask(
    stack: &Stack,
    built: &BTreeSet<String>,
    flags: &ImageFlags,
    client: &Client,
) -> Result<BTreeMap<String, Image>> {
    let containers = stack
        .services
        .iter()
        .flat_map(|service| &service.spec.task.containers);
    let names: BTreeSet<String> = containers.map(|one| one.image.clone()).collect();
    let images: BTreeMap<String, Image> = stream::iter(&names - built)
        .map(|name| one(name, flags, client))
        .buffer_unordered(AT_ONCE)
        .try_collect()
        .await?;
    let builds = stack.parts().filter_map(|one| one.build.as_ref());
    for name in builds.map(|one| &one.image).collect::<BTreeSet<_>>() {
        let query = images.get(name).and_then(|image| image.query.as_ref());
        if query.is_some_and(|query| query.answers.iter().any(|one| one.error.is_some())) {
            eprintln!(
                "warning: image {name} is not built, because its service has both image and build: pass --build to \
                 build it"
            );
        }
    }
    Ok(images)
}

/// Gives the containers of a service their credentials, and returns the registries' answers about their images.
pub(super) fn apply(
    images: &BTreeMap<String, Image>,
    spec: &mut ServiceSpec,
) -> Option<v1::ImageQuery> {
    let (mut queries, mut all) = (Vec::new(), v1::ImageQuery::default());
    for container in &mut spec.task.containers {
        let image = images.get(&container.image).cloned().unwrap_or_default();
        container.registry_auth = image.auth;
        if image.query.is_none() {
            // An empty answer keeps the leader from asking a registry about an image that is built.
            all.answers.push(v1::ImageAnswer {
                name: container.image.clone(),
                ..v1::ImageAnswer::default()
            });
        }
        queries.extend(image.query);
    }
    if !spec.task.has_sidecars() || queries.is_empty() {
        return queries.pop();
    }
    // The credentials of a query count for all images, which may be in different registries. The answers need none.
    for query in queries {
        all.answers.extend(query.answers);
        if all.auth_error.is_empty() {
            all.auth_error = query.auth_error;
        }
    }
    Some(all)
}

/// Gives each image whose name has not changed the digest that it has in the `old` service.
pub(super) fn keep_digests(
    old: &ServiceSpec,
    built: &BTreeSet<String>,
    spec: &ServiceSpec,
    query: &mut Option<v1::ImageQuery>,
) {
    for container in spec
        .task
        .containers
        .iter()
        .filter(|container| !built.contains(&container.image))
    {
        let wanted = container.image.parse::<ImageReference>().ok();
        let Some(wanted) = wanted
            .filter(|wanted| !wanted.has_digest())
            .map(ImageReference::tagged)
        else {
            continue;
        };
        let is_same = |image: &str| {
            image
                .parse::<ImageReference>()
                .is_ok_and(|image| image.unpinned() == wanted)
        };
        let Some(kept) = old
            .task
            .containers
            .iter()
            .find(|old| old.image.contains('@') && is_same(&old.image))
        else {
            continue;
        };
        let platforms = old.task.placement.platforms.iter().cloned();
        let answer = v1::ImageAnswer {
            name: container.image.clone(),
            image: kept.image.clone(),
            platforms: platforms
                .map(|Platform { os, arch }| v1::Platform { os, arch })
                .collect(),
            ..v1::ImageAnswer::default()
        };
        // An empty answer keeps the leader from asking about the other images.
        let unasked = |container: &ContainerSpec| v1::ImageAnswer {
            name: container.image.clone(),
            ..v1::ImageAnswer::default()
        };
        let query = query.get_or_insert_with(|| v1::ImageQuery {
            answers: spec.task.containers.iter().map(unasked).collect(),
            ..v1::ImageQuery::default()
        });
        query.answers.insert(0, answer);
    }
}

async fn one(name: String, flags: &ImageFlags, client: &Client) -> Result<(String, Image)> {
    let mut image = Image::default();
    if flags.with_registry_auth {
        image.auth = registry_auth::read(&name).await?;
    }
    if let Some(mut query) = registry_auth::query(&name, flags).await {
        let stored = image.auth.as_ref().map(|auth| v1::RegistryAuth {
            header: auth.0.clone(),
        });
        query.auth = query.auth.or(stored);
        let request = v1::ResolveImageRequest {
            name: name.clone(),
            auth: query.auth.clone(),
        };
        let answer = call(client.control().resolve_image(request)).await?;
        query.answers.push(answer);
        image.query = Some(query);
    }
    Ok((name, image))
}
