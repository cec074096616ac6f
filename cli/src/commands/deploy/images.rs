//! Asks the registries about the images of a stack before its services are changed.
//!
//! Many services share an image, registries limit the number of requests, and one that does not respond costs seconds.
//! So each image is asked for once, and several at the same time.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::Result;
use futures_util::stream::{self, StreamExt, TryStreamExt};
use swarmlet_compose::Stack;
use swarmlet_core::model::RegistryAuth;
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
    let builds = stack.services.iter().filter_map(|one| one.build.as_ref());
    for name in builds.map(|one| &one.image).collect::<BTreeSet<_>>() {
        let query = images.get(name).and_then(|image| image.query.as_ref());
        if query.is_some_and(|query| query.answers.iter().any(|one| one.error.is_some())) {
            eprintln!(
                "warning: image {name} is not built, because its service has both image and build: add --build to build it"
            );
        }
    }
    Ok(images)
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
