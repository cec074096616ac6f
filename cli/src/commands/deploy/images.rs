//! Asks the registries about the images of a stack before its services are changed.
//!
//! Many services share an image, registries limit the number of requests, and one that does not respond costs seconds.
//! So each image is asked for once, and several at the same time.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::Result;
use futures_util::stream::{self, StreamExt, TryStreamExt};
use swarmlet_compose::Stack;
use swarmlet_core::model::{
    ContainerSpec, ImageReference, Platform, RegistryAuth, Service, ServiceSpec,
};
use swarmlet_proto::v1;

use crate::args::{ImageFlags, ResolveImage, StackDeployArgs};
use crate::client::{Client, call};
use crate::commands::registry_auth;

/// Number of images that are asked for at the same time. The container engine of one manager asks for all of them.
const AT_ONCE: usize = 10;

/// What a service needs to know about its image.
#[derive(Debug, Clone, Default)]
struct Image {
    /// Credentials to store in the service.
    auth: Option<RegistryAuth>,
    /// The registry's answer; `None` if the user does not want to ask.
    query: Option<v1::ImageQuery>,
}

/// The specification of each service with its credentials, and the digests of its images.
///
/// # Errors
/// The credentials cannot be read, or the managers do not answer. The leader judges a registry's failure.
pub(super) async fn resolve(
    stack: &Stack,
    built: &BTreeSet<String>,
    existing: &BTreeMap<String, Service>,
    args: &StackDeployArgs,
    client: &Client,
) -> Result<Vec<(ServiceSpec, Option<v1::ImageQuery>)>> {
    let (mut all_kept, mut unknown) = (Vec::new(), BTreeSet::new());
    for service in &stack.services {
        let old = existing.get(&service.spec.name);
        let mut kept = old.map_or(Vec::new(), |old| {
            kept_digests(service, &old.spec, args.resolve_image)
        });
        kept.retain(|answer| !built.contains(&answer.name));
        for ContainerSpec { image, .. } in &service.spec.task.containers {
            if kept.iter().all(|answer| answer.name != *image) {
                unknown.insert(image);
            } else if args.resolve_image.is_none() && !args.wait.quiet {
                eprintln!(
                    "note: service {} keeps its digest of {image} (pull_policy: missing): to update the image, pass \
                     --resolve-image always",
                    service.spec.name
                );
            }
        }
        all_kept.push(kept);
    }
    let mut flags = args.images.clone();
    flags.no_resolve_image |= args.resolve_image == Some(ResolveImage::Never);
    let images = ask(stack, built, &unknown, &flags, client).await?;
    let services = stack.services.iter().zip(all_kept).map(|(service, kept)| {
        let mut spec = service.spec.clone();
        let mut query = apply(&images, &mut spec);
        add_answers(kept, &spec, &mut query);
        if let Some(query) = &mut query {
            query.needs_current_digest = args.resolve_image == Some(ResolveImage::Always);
        }
        (spec, query)
    });
    Ok(services.collect())
}

/// Reads the credentials for all images that were not `built`, and asks for the `unknown` ones.
async fn ask(
    stack: &Stack,
    built: &BTreeSet<String>,
    unknown: &BTreeSet<&String>,
    flags: &ImageFlags,
    client: &Client,
) -> Result<BTreeMap<String, Image>> {
    let containers = stack
        .services
        .iter()
        .flat_map(|service| &service.spec.task.containers);
    let names: BTreeSet<String> = containers.map(|one| one.image.clone()).collect();
    let images: BTreeMap<String, Image> = stream::iter(&names - built)
        .map(|name| {
            let mut flags = flags.clone();
            flags.no_resolve_image |= !unknown.contains(&name);
            async move { one(name, &flags, client).await }
        })
        .buffer_unordered(AT_ONCE)
        .try_collect()
        .await?;
    Ok(images)
}

/// Gives the containers of a service their credentials, and returns the registries' answers about their images.
fn apply(images: &BTreeMap<String, Image>, spec: &mut ServiceSpec) -> Option<v1::ImageQuery> {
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

/// The digests that unchanged tags keep from the `old` service.
fn kept_digests(
    service: &swarmlet_compose::Service,
    old: &ServiceSpec,
    when: Option<ResolveImage>,
) -> Vec<v1::ImageAnswer> {
    let answer = |part: &swarmlet_compose::Service| {
        let name = &part.spec.task.containers.first()?.image;
        let wanted = name.parse::<ImageReference>().ok()?.tagged();
        let keeps = match when {
            None => part.keeps_digest && !wanted.is_latest(),
            Some(when) => when != ResolveImage::Always,
        };
        let is_same = |image: ImageReference| image.has_digest() && image.unpinned() == wanted;
        // No registry knows the digest of a stored image.
        let kept = old
            .task
            .containers
            .iter()
            .find(|old| old.stored_image.is_none() && old.image.parse().is_ok_and(is_same))?;
        let platforms = kept.platforms.iter().cloned();
        (keeps && !wanted.has_digest()).then(|| v1::ImageAnswer {
            name: name.clone(),
            image: kept.image.clone(),
            platforms: platforms
                .map(|Platform { os, arch }| v1::Platform { os, arch })
                .collect(),
            error: None,
        })
    };
    [service]
        .into_iter()
        .chain(&service.sidecars)
        .filter_map(answer)
        .collect()
}

/// Puts answers before those of the registries.
fn add_answers(
    answers: Vec<v1::ImageAnswer>,
    spec: &ServiceSpec,
    query: &mut Option<v1::ImageQuery>,
) {
    // An empty answer keeps the leader from asking about the other images.
    let unasked = |container: &ContainerSpec| v1::ImageAnswer {
        name: container.image.clone(),
        ..v1::ImageAnswer::default()
    };
    for answer in answers {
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
            skips_stored: false,
        };
        let answer = call(client.control().resolve_image(request)).await?;
        query.answers.push(answer);
        image.query = Some(query);
    }
    Ok((name, image))
}

#[cfg(test)]
mod tests {
    use std::io;
    use std::path::Path;

    use swarmlet_compose::{Source, stack};

    use super::*;

    #[test]
    fn the_flag_and_the_pull_policy_decide_which_digests_stay() {
        for (running, image, policy, when, is_kept) in [
            ("db:17", "db:17", "missing", None, true),
            ("db:17", "db:17", "if_not_present", None, true),
            ("db:17", "db:17", "always", None, false),
            ("db:17", "db:18", "missing", None, false),
            (
                "db:17",
                "db:17",
                "missing",
                Some(ResolveImage::Always),
                false,
            ),
            ("db:latest", "db", "missing", None, false),
            (
                "db:latest",
                "db",
                "always",
                Some(ResolveImage::Changed),
                true,
            ),
        ] {
            let db = format!("image: '{image}', pull_policy: {policy}");
            for services in [
                format!("db: {{{db}}}"),
                format!("web: {{image: web}}, db: {{{db}, network_mode: 'service:web'}}"),
            ] {
                let read = |path: &Path| match path.to_str() {
                    Some("/shop/compose.yaml") => {
                        Ok(format!("services: {{{services}}}").into_bytes().into())
                    }
                    _ => Err(io::ErrorKind::NotFound.into()),
                };
                let source = Source {
                    directory: "/shop".into(),
                    ..Source::default()
                };
                let service = stack(&source, &read).unwrap().services.remove(0);
                let mut old = service.spec.clone();
                let container = old.task.containers.last_mut().unwrap();
                container.image = format!("{running}@sha256:{}", "1".repeat(64));
                container.platforms = vec![swarmlet_compose::Build::platform("linux/amd64")];
                let expected = is_kept.then(|| (container.image.clone(), 1));
                let kept = kept_digests(&service, &old, when).pop();
                assert_eq!(
                    kept.map(|answer| (answer.image, answer.platforms.len())),
                    expected,
                    "{services} {when:?}"
                );
            }
        }
    }
}
