//! Builds the images of a stack before its deployment.
//!
//! ```text
//! which services, for which platforms ─→ build and send each ─→ name all images ─→ pin them in the specifications
//! ```
//!
//! Names move only after the last build, so a failed build changes nothing that a service could get. A specification
//! pins the version that this command has built, even if another one takes the name in the meantime.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use anyhow::{Context, Result, anyhow, bail, ensure};
use swarmlet_compose::{Build, BuildContext, Service, Stack};
use swarmlet_core::model::{ImageReference, Node, NodeId, Platform, RuntimeKind, StackBuild};
use swarmlet_core::scheduler::suits;

use super::engine::{self, Stored};
use super::job::{self, Place};
use super::meter::Meter;
use crate::args::StackDeployArgs;
use crate::client::{Client, ClientError};
use crate::progress::Failed;

/// An image to build.
#[derive(Debug, PartialEq, Eq)]
struct Wanted<'a> {
    build: &'a Build,
    /// The services that have this section.
    services: Vec<&'a str>,
    platforms: BTreeSet<String>,
}

/// Builds the images that the deployment asks for, and puts them into the specifications. Returns the images about which
/// no registry must be asked. For a dry run, services keep the versions that they have.
///
/// # Errors
/// A build or a transfer has failed. No service and no name of an image has changed.
pub(crate) async fn build(
    stack: &mut Stack,
    built_by: Option<&StackBuild>,
    args: &StackDeployArgs,
    client: &Client,
) -> Result<BTreeSet<String>> {
    let is_asked = |build: &Build| build.always;
    if !stack
        .parts()
        .any(|one| one.build.as_ref().is_some_and(is_asked))
    {
        return Ok(BTreeSet::new());
    }
    let nodes: Vec<Node> = client.nodes_by_id().await?.into_values().collect();
    let parts = parts(stack);
    let wanted = wanted(&parts, &is_asked, &nodes)?;
    wanted.iter().try_for_each(|one| check_files(one.build))?;
    let references = match args.plan.dry_run {
        true => assume_unchanged(&wanted, client).await?,
        false => build_all(&wanted, built_by, args, client).await?,
    };
    let tasks = stack.services.iter_mut().map(|one| &mut one.spec.task);
    for (container, part) in tasks.flat_map(|task| &mut task.containers).zip(&parts) {
        if let Some(position) = position_of(part, &wanted) {
            container.image.clone_from(&references[position]);
        }
    }
    Ok(references.into_iter().collect())
}

/// Finds a wrong path before the first build starts, and in a dry run.
fn check_files(build: &Build) -> Result<()> {
    let Build { image, context, .. } = build;
    if build.is_remote() {
        return Ok(());
    }
    ensure!(
        Path::new(context).is_dir(),
        "cannot build {image}, because its context {context} is not a directory: correct `build` in the Compose file"
    );
    // The last name is Podman's, which may be installed as `docker`.
    let usual =
        ["Dockerfile", "dockerfile", "Containerfile"].map(|name| format!("{context}/{name}"));
    let paths = build
        .dockerfile
        .as_ref()
        .map_or(&usual[..], std::slice::from_ref);
    ensure!(
        build.dockerfile_inline.is_some() || paths.iter().any(|path| Path::new(path).exists()),
        "cannot build {image}: {} does not exist: create it, or correct `build` in the Compose file, or pass --no-build",
        paths[0]
    );
    Ok(())
}

/// One service for each container, in their order. A sidecar runs on the nodes of its main service.
fn parts(stack: &Stack) -> Vec<Service> {
    let mut parts = Vec::new();
    for service in &stack.services {
        parts.push(service.clone());
        for mut sidecar in service.sidecars.iter().cloned() {
            sidecar.spec.task.placement = service.spec.task.placement.clone();
            parts.push(sidecar);
        }
    }
    parts
}

/// The build of a service, or else the one whose image it names.
fn position_of(service: &Service, wanted: &[Wanted<'_>]) -> Option<usize> {
    let own = wanted
        .iter()
        .position(|one| one.services.contains(&service.spec.name.as_str()));
    let image = &service.spec.task.containers[0].image;
    own.or_else(|| {
        wanted
            .iter()
            .position(|one| is_same_name(&one.build.image, image))
    })
}

pub(super) fn is_same_name(one: &str, other: &str) -> bool {
    let name = |text: &str| {
        text.parse::<ImageReference>()
            .ok()
            .map(ImageReference::tagged)
    };
    name(one).is_some() && name(one) == name(other)
}

/// The builds, each after those that it uses as contexts.
fn wanted<'a>(
    services: &'a [Service],
    is_asked: &dyn Fn(&Build) -> bool,
    nodes: &[Node],
) -> Result<Vec<Wanted<'a>>> {
    let mut wanted = Vec::new();
    for service in services {
        let Some(build) = service.build.as_ref().filter(|build| is_asked(build)) else {
            continue;
        };
        let mut platforms = platforms(service, build, nodes)?;
        let users = services.iter().filter(|other| {
            other.build.is_none()
                && is_same_name(&other.spec.task.containers[0].image, &build.image)
        });
        for user in users {
            platforms.extend(self::platforms(user, build, nodes)?);
        }
        add(&mut wanted, service, &platforms, services, 0)?;
    }
    Ok(wanted)
}

fn add<'a>(
    wanted: &mut Vec<Wanted<'a>>,
    service: &'a Service,
    platforms: &BTreeSet<String>,
    all: &'a [Service],
    depth: usize,
) -> Result<()> {
    let name = service.spec.name.as_str();
    let Some(build) = &service.build else {
        return Ok(());
    };
    if let Some(mistakes) = &build.mistakes {
        bail!(mistakes.clone());
    }
    ensure!(
        depth <= all.len(),
        "the additional_contexts of service {name} form a cycle: remove one of the references"
    );
    let known = wanted.iter().find(|one| one.services.contains(&name));
    if known.is_some_and(|one| one.platforms.is_superset(platforms)) {
        return Ok(());
    }
    for context in build.additional_contexts.values() {
        let is_named = |one: &&Service| matches!(context, BuildContext::Service(name) if *name == one.spec.name);
        if let Some(other) = all.iter().find(is_named) {
            add(wanted, other, platforms, all, depth + 1)?;
        }
    }
    match wanted.iter_mut().find(|one| one.build == build) {
        Some(same) => {
            same.services.push(name);
            same.platforms.extend(platforms.iter().cloned());
        }
        None => wanted.push(Wanted {
            build,
            services: vec![name],
            platforms: platforms.clone(),
        }),
    }
    Ok(())
}

/// The platforms of the file, or else those of the nodes that could run the service. Nodes that are down count: their
/// return must not change the image.
fn platforms(service: &Service, build: &Build, nodes: &[Node]) -> Result<BTreeSet<String>> {
    let (name, task) = (&service.spec.name, &service.spec.task);
    let named = &task.placement.platforms;
    let mut nodes: Vec<&Node> = nodes.iter().collect();
    nodes.retain(|node| node.description.runtime == RuntimeKind::Docker);
    let all = listed(&nodes);
    nodes.retain(|node| {
        named.is_empty()
            || named
                .iter()
                .any(|one| one.includes(&node.description.platform))
    });
    // Otherwise, the deployment explains that no node meets the constraints.
    if nodes.iter().any(|node| suits(node, task)) {
        nodes.retain(|node| suits(node, task));
    }
    let runs = |text: &String| {
        let platform = Build::platform(text);
        nodes
            .iter()
            .any(|node| platform.runs_on(&node.description.platform))
    };
    let found: BTreeSet<String> = match build.platforms.is_empty() {
        true => listed(&nodes),
        false => build.platforms.iter().cloned().collect(),
    };
    if !found.iter().any(runs) {
        ensure!(
            !all.is_empty(),
            "service {name} needs a node that runs Docker, but the cluster has none"
        );
        let all = Vec::from_iter(all).join(", ");
        bail!(
            "no node can run service {name}: change platform or build.platforms to include {all}"
        );
    }
    // The cluster stores one variant for each architecture.
    let mut architectures = BTreeSet::new();
    let distinct = found
        .into_iter()
        .filter(|text| architectures.insert(Build::platform(text).to_string()));
    Ok(distinct.collect())
}

fn listed(nodes: &[&Node]) -> BTreeSet<String> {
    let platforms = nodes.iter().map(|node| &node.description.platform);
    let known = platforms.filter(|platform| !platform.arch.is_empty());
    known
        .map(|one: &Platform| format!("{}/{}", one.os, one.go_arch()))
        .collect()
}

async fn assume_unchanged(wanted: &[Wanted<'_>], client: &Client) -> Result<Vec<String>> {
    let existing = client.services().await?;
    let references = wanted.iter().map(|one| {
        let (image, platforms) = (
            &one.build.image,
            Vec::from_iter(one.platforms.clone()).join(", "),
        );
        eprintln!(
            "Image {image} would be built for {platforms}. If it changes, its tasks are replaced."
        );
        let specs = existing.iter().map(|service| &service.spec);
        let running = specs.flat_map(|spec| spec.container_names().zip(&spec.task.containers));
        let running = running.filter(|(name, _)| one.services.contains(name));
        let mut running = running.map(|(_, container)| container);
        let is_built = |reference: &str| {
            reference
                .split_once('@')
                .is_some_and(|(name, _)| is_same_name(name, image))
        };
        let current = running
            .find(|container| container.stored_image.is_some() && is_built(&container.image));
        current.map_or(image, |container| &container.image).clone()
    });
    Ok(references.collect())
}

/// Returns the reference of each image.
async fn build_all(
    wanted: &[Wanted<'_>],
    built_by: Option<&StackBuild>,
    args: &StackDeployArgs,
    client: &Client,
) -> Result<Vec<String>> {
    let node = args.builds.build_on.as_deref();
    let place = if node.is_some() {
        Place::Node
    } else {
        Place::Here
    };
    let mut images = BTreeMap::new();
    for one in wanted {
        images.extend(
            one.services
                .iter()
                .map(|name| ((*name).to_owned(), one.build.image.clone())),
        );
    }
    let builder = match node {
        Some(node) => Builder::Node(client.node(node).await?.0.id),
        None => Builder::Here(engine::local().await.map_err(|error| {
            anyhow!(
                "cannot build {}: {error}: start Docker, build on a node with --build-on NODE, or pass --no-build",
                wanted[0].build.image
            )
        })?),
    };
    // The cluster cannot remove a preview's image from the engine that has built it, so it gets a name there only if other
    // builds start from it.
    let mut contexts = wanted
        .iter()
        .flat_map(|one| one.build.additional_contexts.values());
    let keeps_tags = built_by.is_none_or(|build| !build.is_preview)
        || contexts.any(|context| matches!(context, BuildContext::Service(_)));
    let mut stored: Vec<Stored> = wanted.iter().map(|_| Stored::default()).collect();
    // Platform by platform, because a name in the engine has only the latest one, and other builds may start from it.
    for platform in wanted
        .iter()
        .flat_map(|one| &one.platforms)
        .collect::<BTreeSet<_>>()
    {
        for (build, positions) in merged(wanted, platform) {
            let image = &build.image;
            let meter = if args.wait.quiet {
                Meter::Quiet
            } else {
                Meter::new(image)
            };
            let mut call = job::call(&build, place, &images)
                .with_context(|| format!("cannot build {image}"))?;
            if let job::Input::Context(_, _, secrets) = &call.input {
                for secret in secrets {
                    eprintln!(
                        "note: {secret} is a secret of the stack, so it is left out of the build context of {image}"
                    );
                }
            }
            if !keeps_tags {
                call.arguments
                    .retain(|argument| !argument.starts_with("--tag="));
            }
            let built = match &builder {
                Builder::Here(docker) => {
                    engine::build_here(docker, call, platform, &meter, client).await
                }
                Builder::Node(node) => {
                    engine::build_on(node.as_str(), call, platform, &meter, client).await
                }
            };
            let built = built.map_err(|error| explained(&error, image, platform))?;
            for position in positions {
                stored[position].add(built.clone());
            }
        }
    }
    let mut references = Vec::new();
    for (one, stored) in wanted.iter().zip(&stored) {
        let built = format!("built in {:.0} s; ", stored.build_time.as_secs_f64().ceil());
        references.push(super::register(&one.build.image, stored, built_by, &built, client).await?);
    }
    Ok(references)
}

/// The builds for a platform, each with the positions of the images that it makes. Sections that differ only in their names
/// are built once: two builds may give two images, and a worker would then not wait for the canary of its web service.
fn merged(wanted: &[Wanted<'_>], platform: &str) -> Vec<(Build, Vec<usize>)> {
    let nameless = |build: &Build| Build {
        image: String::new(),
        tags: Vec::new(),
        always: false,
        is_pulled: false,
        ..build.clone()
    };
    let mut all: Vec<(Build, Vec<usize>)> = Vec::new();
    let numbered = wanted.iter().enumerate();
    for (position, one) in numbered.filter(|(_, one)| one.platforms.contains(platform)) {
        match all
            .iter_mut()
            .find(|(build, _)| nameless(build) == nameless(one.build))
        {
            Some((build, positions)) => {
                build.tags.push(one.build.image.clone());
                build.tags.extend_from_slice(&one.build.tags);
                positions.push(position);
            }
            None => all.push((one.build.clone(), vec![position])),
        }
    }
    all
}

enum Builder {
    Here(swarmlet_builder::Docker),
    Node(NodeId),
}

/// The last lines of a build stand below the error.
fn explained(error: &anyhow::Error, image: &str, platform: &str) -> Failed {
    let text = format!("{error:#}");
    let is_away = matches!(
        error.downcast_ref(),
        Some(ClientError::Unavailable(_) | ClientError::Broken(_) | ClientError::Deadline(_))
    );
    let mut reason = match is_away || error.is::<engine::NotStored>() {
        true => format!("the cluster did not receive image {image}, and nothing was deployed"),
        false => {
            format!("the build of {image} for {platform} failed, and nothing was deployed")
        }
    };
    let mut advice = Vec::new();
    match text.contains('\n') {
        true => advice.extend(text.lines().map(|line| format!("| {line}"))),
        false => reason = format!("{reason}: {text}"),
    }
    if text.contains("exec format error") {
        advice.push(format!(
            "Docker cannot run binaries for {platform}: install the QEMU emulators, or pass --build-on with a node of \
             that platform."
        ));
    }
    Failed { reason, advice }
}

#[cfg(test)]
mod tests {
    use swarmlet_compose::{Source, stack};

    use super::*;
    use crate::output::samples;

    #[test]
    fn a_failure_of_the_cluster_is_not_blamed_on_the_build() {
        let blames = |error| {
            explained(&error, "web", "linux/amd64")
                .reason
                .starts_with("the build")
        };
        assert!(blames(anyhow::anyhow!("exit code 1")));
        assert!(!blames(
            anyhow::anyhow!("no leader").context(engine::NotStored)
        ));
        assert!(!blames(
            ClientError::Unavailable("no leader".to_owned()).into()
        ));
    }

    #[test]
    fn a_build_needs_its_context_and_its_dockerfile() {
        let dir = tempfile::tempdir().unwrap();
        let context = dir.path().join("app");
        let build = Build {
            context: context.display().to_string(),
            ..Build::default()
        };
        let error = || check_files(&build).unwrap_err().to_string();
        assert!(error().contains("app is not a directory"));
        std::fs::create_dir(&context).unwrap();
        assert!(error().contains("app/Dockerfile does not exist"));
        std::fs::write(context.join("dockerfile"), "").unwrap();
        check_files(&build).unwrap();
    }

    #[test]
    fn equal_sections_are_built_once_with_all_names() {
        let builds = [("web", "."), ("db", "db"), ("worker", ".")].map(|(image, context)| Build {
            image: image.to_owned(),
            context: context.to_owned(),
            ..Build::default()
        });
        let wanted = builds.each_ref().map(|build| Wanted {
            build,
            services: Vec::new(),
            platforms: ["linux/amd64".to_owned()].into(),
        });
        let both = Build {
            tags: vec!["worker".to_owned()],
            ..builds[0].clone()
        };
        assert_eq!(
            merged(&wanted, "linux/amd64"),
            [(both, vec![0, 2]), (builds[1].clone(), vec![1])]
        );
        assert_eq!(merged(&wanted, "linux/arm64"), []);
    }

    /// The builds for a cluster of the nodes `amd64` and `arm64`, each with the services that get its image.
    #[track_caller]
    fn check(services: &str, expected: &str) {
        let source = Source {
            directory: "/s".into(),
            ..Source::default()
        };
        let stack = stack(&source, &|path| match path.ends_with("compose.yaml") {
            true => Ok(format!("services: {{{services}}}").into_bytes().into()),
            false => Err(std::io::ErrorKind::NotFound.into()),
        });
        let services = stack.unwrap().services;
        let nodes = [(1, "amd64"), (2, "arm64")].map(|(number, arch)| {
            let mut node = samples::node(number, arch, swarmlet_core::model::Role::Worker);
            node.description.runtime = RuntimeKind::Docker;
            node.description.platform = Build::platform(&format!("linux/{arch}"));
            node
        });
        let found = wanted(&services, &|build| build.always, &nodes).map(|wanted| {
            let builds = wanted.iter().enumerate().map(|(position, one)| {
                let users = services
                    .iter()
                    .filter(|it| position_of(it, &wanted) == Some(position));
                let words = users
                    .map(|it| it.spec.name.clone())
                    .chain(one.platforms.clone());
                words.collect::<Vec<_>>().join(" ")
            });
            builds.collect::<Vec<_>>().join(", ")
        });
        let found = found.unwrap_or_else(|error| error.to_string());
        assert_eq!(found.replace("linux/", ""), expected);
    }

    #[test]
    fn images_are_built_for_the_nodes_that_could_run_them() {
        check("a: {build: .}, b: {build: ., image: b}", "s_a amd64 arm64");
        check("a: {build: ., platform: linux/arm64}", "s_a arm64");
        let placed = |node: &str| {
            format!(
                "a: {{build: ., deploy: {{placement: {{constraints: [node.hostname=={node}]}}}}}}"
            )
        };
        check(&placed("amd64"), "s_a amd64");
        check(&placed("none"), "s_a amd64 arm64");
        check(
            "a: {build: {platforms: [linux/amd64, linux/s390x]}}",
            "s_a amd64 s390x",
        );
        let refusal = "no node can run service s_a: change platform or build.platforms to include amd64, arm64";
        check("a: {build: {platforms: [linux/s390x]}}", refusal);
    }

    #[test]
    fn services_share_builds_and_start_from_each_other() {
        let shared = "a: {image: 'app:latest'}, b: {build: ., image: app, pull_policy: build, platform: linux/arm64}";
        check(shared, "s_a s_b amd64 arm64");
        let from = |base: &str| {
            format!(
                "{{platform: linux/amd64, build: {{additional_contexts: {{base: 'service:{base}'}}}}}}"
            )
        };
        check(
            &format!("a: {}, b: {{build: b, image: b}}", from("b")),
            "s_b amd64, s_a amd64",
        );
        let cycle =
            "the additional_contexts of service s_b form a cycle: remove one of the references";
        check(&format!("a: {}, b: {}", from("b"), from("a")), cycle);
    }
}
