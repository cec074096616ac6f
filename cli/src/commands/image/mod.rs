//! `image push/ls/rm/prune`, and the builds of `stack deploy`.
//!
//! The crate `swarmlet-builder` gets an image out of an engine, and `core/src/data/images/mod.rs` describes what the cluster
//! does with it.

mod engine;
mod job;
mod meter;
pub(super) mod origin;
pub(super) mod stack;

use std::collections::BTreeSet;

use anyhow::{Context, Result, anyhow, ensure};
use swarmlet_core::model::{ImageReference, Platform, RuntimeKind, StackBuild};
use swarmlet_proto::blobs;
use swarmlet_proto::clock::now;
use swarmlet_proto::v1;

use super::Failures;
use crate::args::{ImageCommand, ImagePushArgs};
use crate::client::{Client, call, missing, read};
use crate::output::{ImageRow, Style, bytes, counted, list, print};
use crate::waiting::Wait;
use engine::Stored;
use meter::Meter;

/// Runs an `image` command.
///
/// # Errors
/// An error for the user.
pub(crate) async fn run(command: ImageCommand, client: &Client) -> Result<()> {
    match command {
        ImageCommand::Push(args) => push(&args, client).await,
        ImageCommand::Ls(args) => ls(Style::of(&args.printed), client).await,
        ImageCommand::Rm(args) => {
            let mut failures = Failures::default();
            for name in args.images {
                match call(
                    client
                        .images()
                        .remove_image(v1::RemoveImageRequest { name }),
                )
                .await
                {
                    Ok(removed) => report_removed(&removed)?,
                    Err(error) => failures.note(&error),
                }
            }
            failures.result()
        }
        ImageCommand::Prune => {
            let removed = call(client.images().prune_images(v1::PruneImagesRequest {})).await?;
            report_removed(&removed)?;
            let (images, freed) = (
                counted(removed.removed.len(), "image"),
                bytes(removed.bytes),
            );
            eprintln!(
                "Removed {images}. Each node that stores them frees up to {freed} within a few minutes."
            );
            Ok(())
        }
    }
}

async fn push(args: &ImagePushArgs, client: &Client) -> Result<()> {
    for name in &args.images {
        let reference: ImageReference = name.parse()?;
        ensure!(
            !reference.has_digest(),
            "cannot push {name}, because the name has a digest: add a tag with `docker tag IMAGE NAME:TAG`; then run \
             `swarmlet image push NAME:TAG`"
        );
    }
    let nodes = client
        .nodes()
        .await?
        .into_iter()
        .map(|(node, _)| node.description);
    let nodes =
        nodes.filter(|node| node.runtime == RuntimeKind::Docker && !node.platform.arch.is_empty());
    let machines: Vec<Platform> = nodes.map(|node| node.platform).collect();
    ensure!(
        !machines.is_empty(),
        "no node runs Docker, so no node could run the image"
    );
    let docker = engine::local().await;
    let docker = docker.map_err(|error| {
        anyhow!("{error}: run this command on a computer where Docker has the image")
    })?;
    for name in &args.images {
        let meter = if args.quiet {
            Meter::Quiet
        } else {
            Meter::new(name)
        };
        let tagged = name.parse::<ImageReference>()?.tagged().to_string();
        // Without a tag, `docker save` would write all images of the repository.
        let stored = engine::send(&docker, &tagged, &machines, &meter, client).await;
        drop(meter);
        let stored = stored.with_context(|| format!("cannot push {name}"))?;
        register(name, &stored, None, "", client).await?;
        let others = machines
            .iter()
            .filter(|one| stored.content.variant_for(one).is_none());
        for platform in others.map(ToString::to_string).collect::<BTreeSet<_>>() {
            eprintln!(
                "warning: image {name} has no variant for {platform}, so nodes of that platform cannot run it"
            );
        }
    }
    Ok(())
}

/// Gives an image its name, and reports that. Returns the reference of this version.
async fn register(
    name: &str,
    stored: &Stored,
    built_by: Option<&StackBuild>,
    before: &str,
    client: &Client,
) -> Result<String> {
    let _wait = Wait::at_most(
        blobs::PATIENCE,
        format!("the cluster to record image {name}"),
    );
    let registered = blobs::register(&client.channel(), name, &stored.content, built_by).await;
    let registered = registered.with_context(|| format!("cannot store {name}"))?;
    for warning in stored.warnings.iter().collect::<BTreeSet<_>>() {
        eprintln!("warning: {warning}");
    }
    let what = match registered.changed || stored.has_sent() {
        true => stored.summary(),
        false => "unchanged".to_owned(),
    };
    print(&format!("Image    {name}  {before}{what}\n"))?;
    Ok(registered.reference)
}

async fn ls(style: Style<'_>, client: &Client) -> Result<()> {
    let answer = call(client.images().list_images(v1::ListImagesRequest {})).await?;
    let mut rows = Vec::new();
    for mut listed in answer.images {
        let image = read(listed.image.take().ok_or_else(|| missing("the image"))?)?;
        rows.push(ImageRow::new(&image, listed, now()));
    }
    print(&list(&rows, style)?)?;
    for problem in answer.problems {
        eprintln!("warning: {problem}");
    }
    Ok(())
}

fn report_removed(answer: &v1::RemovedImages) -> Result<()> {
    for reference in &answer.removed {
        print(&format!("{reference}\n"))?;
    }
    for reference in &answer.kept {
        eprintln!(
            "{reference} is untagged, but is kept while a rollback or a continuous backup needs it."
        );
    }
    Ok(())
}
