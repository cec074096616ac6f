//! Decides for each service with `build` whether it is built, and otherwise which image it runs.
//!
//! | first case that holds | image |
//! |---|---|
//! | `--no-build` | the existing one |
//! | `--build`, `pull_policy: build` or `never`, no `image` | built |
//! | `pull_policy: always`, or the context is missing | the existing one |
//! | a user has pushed that name, or a registry has it | that one |
//! | the service runs that repository from a registry, which does not answer now | that one |
//! | any other | built |
//!
//! The existing image is never the build of another stack: all stacks share the names of stored images.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use anyhow::{Result, bail};
use futures_util::future::try_join_all;
use swarmlet_compose::{Build, Deployed, Service, Stack};
use swarmlet_core::model::{ContainerSpec, ImageReference, RuntimeKind, StoredImage};
use swarmlet_proto::v1;

use super::stack::is_same_name;
use crate::args::{ImageFlags, StackDeployArgs};
use crate::client::{Client, call, read};
use crate::commands::registry_auth;

/// Where the image of a service comes from.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Origin {
    Built,
    /// Why it is not built, and the reference that keeps a stored image with its name from taking its place.
    Existing(&'static str, Option<String>),
    /// Only this other stack has built it.
    Foreign(String),
}

/// What the flags and the files ask for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Request {
    Build,
    /// With the reason.
    Image(&'static str),
    Unstated,
}

/// What exists under the name of an image.
#[derive(Debug, Default)]
struct Candidates<'a> {
    stored: Option<&'a StoredImage>,
    /// The reference with the registry's digest.
    in_registry: Option<&'a str>,
    /// Whether the service runs another tag from that registry, which has not said that it lacks this one.
    is_expected_in_registry: bool,
    /// The container that the service has now, if its image has this name.
    running: Option<&'a ContainerSpec>,
}

/// Sets [`Build::always`] for the services to build, and pins the images of others where needed. A preview `renames` its
/// builds. Returns whether a service runs an image that was not built from this directory.
///
/// # Errors
/// A service would get the build of another stack.
pub(crate) async fn choose(
    stack: &mut Stack,
    renames: bool,
    deployed: &Deployed,
    args: &StackDeployArgs,
    client: &Client,
) -> Result<bool> {
    let builds = || {
        stack
            .parts()
            .filter_map(|part| Some((part, part.build.as_ref()?)))
    };
    let has_engine = deployed.runs_only_images
        || client
            .nodes_by_id()
            .await?
            .values()
            .any(|node| node.description.runtime == RuntimeKind::Docker);
    let request_of = |build: &Build| requested(build, args, has_engine);
    let mut stored: Vec<StoredImage> = Vec::new();
    if builds().any(|(_, build)| request_of(build) != Request::Build) {
        let list = call(client.images().list_images(v1::ListImagesRequest {})).await?;
        let images = list.images.into_iter().filter_map(|listed| listed.image);
        stored = images.map(read).collect::<Result<_, _>>()?;
    }
    let named = |name: &str| {
        stored
            .iter()
            .find(|image| image.replaced_at.is_none() && is_same_name(&image.name, name))
    };
    let is_asked = |build: &&Build| match request_of(build) {
        Request::Build => false,
        Request::Image(_) => named(&build.image).is_some_and(|image| image.built_by.is_some()),
        Request::Unstated => true,
    };
    let asked = builds().map(|(_, build)| build).filter(is_asked);
    let asked = BTreeSet::from_iter(asked.map(|build| build.image.as_str()));
    let answers = try_join_all(
        asked
            .into_iter()
            .map(|name| ask_registry(name, &args.images, client)),
    )
    .await?;
    let mut origins = BTreeMap::new();
    for (part, build) in builds() {
        let answer = answers.iter().find(|answer| answer.name == build.image);
        let is_unanswered = answer
            .and_then(|answer| answer.error.as_ref())
            .is_some_and(|error| !lacks_tag(error));
        let answer = answer.map(|answer| answer.image.as_str());
        let running = running(deployed, part);
        let is_pulled = |container: &ContainerSpec| {
            container.stored_image.is_none()
                && container.image.contains('@')
                && repository(&container.image) == repository(&build.image)
        };
        let has_name = |container: &&ContainerSpec| {
            container
                .image
                .split('@')
                .next()
                .is_some_and(|name| is_same_name(name, &build.image))
        };
        // A leader of version 0.6 answers with the stored image.
        let is_of_registry = |reference: &&str| {
            !reference.is_empty() && stored.iter().all(|image| image.reference() != *reference)
        };
        let candidates = Candidates {
            stored: named(&build.image),
            in_registry: answer.filter(is_of_registry),
            is_expected_in_registry: is_unanswered && running.is_some_and(is_pulled),
            running: running.filter(has_name),
        };
        let origin = decide(request_of(build), &candidates, &stack.name);
        origins.insert(part.spec.name.clone(), (build.image.clone(), origin));
    }
    stack.edit_parts(|part| {
        if let (Some(build), Some((_, origin))) = (&mut part.build, origins.get(&part.spec.name)) {
            build.always = *origin == Origin::Built;
        }
    });
    if renames {
        stack.rename_builds(|build, name| {
            build.always
                || (requested(build, args, has_engine) != Request::Unstated
                    && named(name).is_some())
        });
    }
    use_existing(stack, &origins)
}

/// Says which images are not built, and pins them. Services without `build` follow one with their image.
fn use_existing(stack: &mut Stack, origins: &BTreeMap<String, (String, Origin)>) -> Result<bool> {
    let is_built = |name: &str| {
        origins
            .values()
            .any(|(image, origin)| *origin == Origin::Built && is_same_name(image, name))
    };
    let is_used = |name: &str| {
        stack
            .parts()
            .any(|part| is_same_name(&part.spec.task.containers[0].image, name))
    };
    let existing = origins
        .values()
        .filter(|(image, _)| !is_built(image) && is_used(image));
    let existing = BTreeMap::from_iter(existing.map(|(image, origin)| (image, origin)));
    for (image, origin) in &existing {
        match origin {
            Origin::Foreign(other) => bail!(
                "image {image} was built by stack {other}, and this stack has its own build section for it: pass \
                 --build; to run the other stack's image instead, remove `build` from the service"
            ),
            Origin::Existing(reason, _) => {
                eprintln!("note: image {image} is not built, because {reason}");
            }
            Origin::Built => {}
        }
    }
    stack.edit_parts(|part| {
        let image = &mut part.spec.task.containers[0].image;
        let origin = existing.iter().find(|(name, _)| is_same_name(name, image));
        if let Some((_, Origin::Existing(_, Some(reference)))) = origin {
            image.clone_from(reference);
        }
    });
    Ok(!existing.is_empty())
}

fn requested(build: &Build, args: &StackDeployArgs, has_engine: bool) -> Request {
    if args.builds.no_build {
        Request::Image("of --no-build")
    } else if build.always || args.builds.build {
        Request::Build
    } else if build.is_pulled {
        Request::Image("of its pull_policy")
    } else if !has_engine {
        Request::Image("no node runs Docker")
    } else if build.mistakes.is_none() && !build.is_remote() && !Path::new(&build.context).is_dir()
    {
        Request::Image("the directory of its build context is missing")
    } else {
        Request::Unstated
    }
}

fn decide(request: Request, found: &Candidates<'_>, stack: &str) -> Origin {
    const IN_REGISTRY: &str = "a registry has it: to build it, pass --build";
    const FROM_REGISTRY: &str = "the service runs it from a registry: to build it, pass --build";
    let builder = found.stored.and_then(|image| image.built_by.as_ref());
    let pinned = |reference: &str| found.stored.map(|_| reference.to_owned());
    let running = found
        .running
        .filter(|container| container.image.contains('@'));
    let pulled = running.filter(|container| container.stored_image.is_none());
    match (request, found.in_registry, builder) {
        (Request::Build, ..) => Origin::Built,
        (Request::Unstated, _, None) if found.stored.is_some() => Origin::Existing(
            "it was uploaded with `image push`: to build it, pass --build",
            None,
        ),
        (Request::Unstated, Some(reference), _) => Origin::Existing(IN_REGISTRY, pinned(reference)),
        (Request::Unstated, None, None) if found.is_expected_in_registry => {
            Origin::Existing(FROM_REGISTRY, None)
        }
        (Request::Unstated, None, _) => pulled.map_or(Origin::Built, |container| {
            Origin::Existing(FROM_REGISTRY, pinned(&container.image))
        }),
        (Request::Image(reason), _, None) => Origin::Existing(reason, None),
        (Request::Image(reason), Some(reference), _) => Origin::Existing(reason, pinned(reference)),
        (Request::Image(reason), None, Some(build)) if build.stack == stack => {
            Origin::Existing(reason, None)
        }
        (Request::Image(reason), None, Some(build)) => running.map_or_else(
            || Origin::Foreign(build.stack.clone()),
            |container| Origin::Existing(reason, pinned(&container.image)),
        ),
    }
}

fn running<'a>(deployed: &'a Deployed, part: &Service) -> Option<&'a ContainerSpec> {
    let specs = deployed.services.iter();
    let mut containers = specs.flat_map(|spec| spec.container_names().zip(&spec.task.containers));
    containers.find_map(|(name, container)| (name == part.spec.name).then_some(container))
}

fn repository(image: &str) -> Option<String> {
    let name = image
        .parse::<ImageReference>()
        .ok()?
        .unpinned()
        .tagged()
        .to_string();
    Some(name.rsplit_once(':')?.0.to_owned())
}

/// The engine passes on only the registry's text.
fn lacks_tag(error: &str) -> bool {
    ["manifest unknown", "not found"]
        .iter()
        .any(|text| error.contains(text))
}

async fn ask_registry(name: &str, flags: &ImageFlags, client: &Client) -> Result<v1::ImageAnswer> {
    let flags = ImageFlags {
        no_resolve_image: false,
        ..flags.clone()
    };
    let request = v1::ResolveImageRequest {
        name: name.to_owned(),
        auth: registry_auth::query(name, &flags)
            .await
            .and_then(|query| query.auth),
        skips_stored: true,
    };
    Ok(call(client.control().resolve_image(request)).await?)
}

#[cfg(test)]
mod tests {
    use swarmlet_core::model::{ImageContent, StackBuild, Timestamp};

    use super::*;

    #[test]
    fn a_stack_runs_its_own_build_or_a_published_image_but_no_build_of_another_stack() {
        const NO_BUILD: Request = Request::Image("of --no-build");
        #[rustfmt::skip]
        let cases = [
            // The request, who has stored the name, whether a registry has it, and what the service runs.
            (Request::Unstated, None, false, None, "built"),
            (Request::Unstated, Some("own"), false, Some("own"), "built"),
            (Request::Unstated, Some("staging"), false, Some("own"), "built"),
            (Request::Unstated, Some("push"), false, None, "shop"),
            (Request::Unstated, None, true, None, "shop"),
            (Request::Unstated, Some("staging"), true, None, "shop@registry"),
            (Request::Unstated, None, false, Some("pulled"), "shop"),
            (Request::Unstated, Some("staging"), false, Some("pulled"), "shop@pulled"),
            (Request::Build, Some("push"), true, None, "built"),
            (NO_BUILD, Some("own"), false, None, "shop"),
            (NO_BUILD, Some("staging"), false, Some("own"), "shop@own"),
            (NO_BUILD, Some("staging"), false, None, "refused"),
        ];
        for (request, stored, is_in_registry, running, expected) in cases {
            let stored = stored.map(|by| StoredImage {
                name: "shop:latest".to_owned(),
                content: ImageContent::default(),
                pushed_at: Timestamp(0),
                replaced_at: None,
                was_used: false,
                built_by: (by != "push").then(|| StackBuild {
                    stack: by.to_owned(),
                    began_at: Timestamp(0),
                    is_preview: false,
                }),
            });
            let running = running.map(|origin| ContainerSpec {
                image: format!("shop@{origin}"),
                stored_image: (origin == "own").then(ImageContent::default),
                ..ContainerSpec::default()
            });
            let found = Candidates {
                stored: stored.as_ref(),
                in_registry: is_in_registry.then_some("shop@registry"),
                is_expected_in_registry: false,
                running: running.as_ref(),
            };
            let image = match decide(request, &found, "own") {
                Origin::Built => "built".to_owned(),
                Origin::Existing(_, pinned) => pinned.unwrap_or("shop".to_owned()),
                Origin::Foreign(_) => "refused".to_owned(),
            };
            assert_eq!(image, expected, "{request:?} {found:?}");
        }
        let during_outage = Candidates {
            is_expected_in_registry: true,
            ..Candidates::default()
        };
        assert_ne!(
            decide(Request::Unstated, &during_outage, "own"),
            Origin::Built
        );
    }
}
