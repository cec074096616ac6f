//! Gets an image into the cluster: from this computer's engine, or from a build on a node.

use std::io::{self, Seek, Write};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, bail};
use swarmlet_builder::context::{self, DOCKERFILE, Dockerfile, Unpacked};
use swarmlet_builder::{Docker, DockerError, Job, export};
use swarmlet_compose::Build;
use swarmlet_core::model::{Digest, ImageContent, Platform};
use swarmlet_proto::blobs::{self, Progress};
use swarmlet_proto::bulk::{self, Inlet, Link, Outlet};
use swarmlet_proto::v1;
use swarmlet_proto::v1::build_event::Kind;
use swarmlet_proto::v1::builds_client::BuildsClient;

use super::job::{Call, Input};
use super::meter::Meter;
use crate::client::{Client, call, missing, read};
use crate::output::{bytes, counted};
use crate::waiting::Wait;

/// An image whose blobs the cluster has. It has no name yet.
#[derive(Debug, Clone, Default)]
pub(super) struct Stored {
    pub(super) content: ImageContent,
    /// The blobs that the cluster lacked, and their compressed size.
    sent: Vec<Digest>,
    bytes: u64,
    pub(super) warnings: Vec<String>,
    pub(super) build_time: Duration,
}

impl Stored {
    /// Adds another platform.
    pub(super) fn add(&mut self, other: Self) {
        self.content.variants.extend(other.content.variants);
        self.sent.extend(other.sent);
        self.bytes += other.bytes;
        self.warnings.extend(other.warnings);
        self.build_time += other.build_time;
    }

    pub(super) fn has_sent(&self) -> bool {
        !self.sent.is_empty()
    }

    /// `sent 1 of 7 layers, 212kB`.
    pub(super) fn summary(&self) -> String {
        let mut layers: Vec<&Digest> = self
            .content
            .variants
            .iter()
            .flat_map(|one| &one.layers)
            .collect();
        layers.sort();
        layers.dedup();
        let sent = layers.iter().filter(|one| self.sent.contains(one)).count();
        format!(
            "sent {sent} of {}, {}",
            counted(layers.len(), "layer"),
            bytes(self.bytes)
        )
    }
}

/// Finds this computer's Docker.
pub(super) async fn local() -> Result<Docker, DockerError> {
    // `/tmp` is often in memory.
    let on_disk = Path::new("/var/tmp");
    let temporary = match std::env::var_os("TMPDIR") {
        None if on_disk.is_dir() => on_disk.to_owned(),
        _ => std::env::temp_dir(),
    };
    Docker::find(Vec::new(), temporary).await
}

/// Sends what the cluster lacks of an image of the local engine, for the platforms of these machines.
pub(super) async fn send(
    docker: &Docker,
    name: &str,
    machines: &[Platform],
    meter: &Meter,
    client: &Client,
) -> Result<Stored> {
    let channel = &client.channel();
    let missing = move |digests: Vec<Digest>| async move {
        let _wait = Wait::at_most(blobs::PATIENCE, "a response from the cluster's leader");
        let lacking = blobs::missing(channel, &digests).await;
        lacking.map_err(|error| error.to_string())
    };
    let (reading, sending) = (meter.clone(), meter.clone());
    reading.state("reading from Docker");
    let count = move |read| reading.state(&format!("reading from Docker: {}", bytes(read)));
    let export = export(docker, name, machines, missing, count).await?;
    let progress = move |Progress { done, total, .. }| {
        sending.state(&format!("sending: {} of {}", bytes(done), bytes(total)));
    };
    let sent = blobs::send(channel, &export.offers, export.source, progress).await?;
    Ok(Stored {
        content: export.content,
        sent: sent.blobs,
        bytes: sent.bytes,
        warnings: sent.warnings,
        build_time: Duration::ZERO,
    })
}

/// The context of an error that came after a successful build.
#[derive(Debug, thiserror::Error)]
#[error("the image was built, but cannot be stored in the cluster")]
pub(super) struct NotStored;

/// Builds with the local engine, and sends the result.
pub(super) async fn build_here(
    docker: &Docker,
    asked: Call<'_>,
    platform: &str,
    meter: &Meter,
    client: &Client,
) -> Result<Stored> {
    let mut job = Job {
        arguments: asked.arguments,
        environment: asked.environment,
        ..Job::default()
    };
    let (began, mut copy) = (Instant::now(), None);
    match asked.input {
        Input::Nothing => {}
        Input::Dockerfile(text) => job
            .input
            .insert(docker.temporary_file()?)
            .write_all(text.as_bytes())?,
        input @ Input::Context(..) => {
            let (mut archive, write) = (docker.temporary_file()?, writer_of(input));
            let parent = docker.temporary_directory().to_owned();
            let copied = tokio::task::spawn_blocking(move || {
                write(&mut archive)?;
                archive.rewind()?;
                Unpacked::new(archive, &parent)
            });
            let top = copy
                .insert(copied.await?.context("cannot copy its build context")?)
                .path()
                .display();
            // The arguments end with the Dockerfile, `--` and the context.
            job.arguments.truncate(job.arguments.len() - 3);
            job.arguments.extend([
                format!("--file={top}/{DOCKERFILE}"),
                "--".to_owned(),
                top.to_string(),
            ]);
        }
    }
    let name = docker.build(&job, platform, |line| meter.line(line)).await;
    if let Some(copy) = copy {
        tokio::task::spawn_blocking(move || copy.remove()).await?;
    }
    let name = name?;
    let build_time = began.elapsed();
    let stored = send(docker, &name, &[Build::platform(platform)], meter, client).await;
    docker.forget(&name).await;
    Ok(Stored {
        build_time,
        ..stored.context(NotStored)?
    })
}

/// Has a node build, and the cluster store the result.
pub(super) async fn build_on(
    node: &str,
    asked: Call<'_>,
    platform: &str,
    meter: &Meter,
    client: &Client,
) -> Result<Stored> {
    let began = Instant::now();
    let request = v1::BuildRequest {
        node: node.to_owned(),
        arguments: asked.arguments,
        environment: asked.environment.into_iter().collect(),
        platform: platform.to_owned(),
        has_input: asked.input != Input::Nothing,
    };
    let (output, frames) = bulk::outlet();
    output.send(&request).await?;
    let answer = call(BuildsClient::new(client.channel()).run(frames)).await?;
    let mut link = Link::new(output.clone(), answer);
    let _guard = link.guard();
    meter.line("sending the context to the node");
    let built = tokio::select! {
        built = follow(&mut link.input, meter) => built?,
        Err(error) = upload(asked.input, &output) => return Err(error).context("cannot read its build context"),
    };
    Ok(Stored {
        content: read(built.content.ok_or_else(|| missing("the image"))?)?,
        sent: built
            .offers
            .iter()
            .filter_map(|one| one.digest.parse().ok())
            .collect(),
        bytes: built.bytes,
        warnings: built.warnings,
        build_time: began.elapsed(),
    })
}

/// A blocking function that writes the input.
fn writer_of(input: Input<'_>) -> impl FnOnce(&mut dyn Write) -> io::Result<()> + Send + use<> {
    let owned = |dockerfile: Dockerfile<'_>| match dockerfile {
        Dockerfile::Default => (None, None),
        Dockerfile::Path(path) => (Some(path.to_owned()), None),
        Dockerfile::Text(text) => (None, Some(text.to_owned())),
    };
    let (directory, (path, text)): (Option<(PathBuf, _)>, _) = match input {
        Input::Nothing => (None, (None, None)),
        Input::Dockerfile(text) => (None, owned(Dockerfile::Text(text))),
        Input::Context(directory, dockerfile, secrets) => {
            (Some((directory.to_owned(), secrets)), owned(dockerfile))
        }
    };
    move |to| {
        let given = text
            .as_deref()
            .map(Dockerfile::Text)
            .or(path.as_deref().map(Dockerfile::Path));
        match directory {
            Some((directory, secrets)) => context::pack(
                &directory,
                given.unwrap_or(Dockerfile::Default),
                &secrets,
                to,
            ),
            None => to.write_all(text.as_deref().unwrap_or_default().as_bytes()),
        }
    }
}

/// Fails only if the files do. If the manager takes no more, it says why.
async fn upload(input: Input<'_>, to: &Outlet) -> io::Result<()> {
    if input == Input::Nothing {
        return Ok(());
    }
    let (mut body, write) = (to.writer(), writer_of(input));
    let written = tokio::task::spawn_blocking(move || {
        write(&mut body)?;
        body.finish()
    });
    match written.await? {
        Err(error) if error.kind() != io::ErrorKind::ConnectionAborted => Err(error),
        _ => Ok(()),
    }
}

async fn follow(events: &mut Inlet, meter: &Meter) -> Result<v1::BuiltImage> {
    loop {
        match events.message::<v1::BuildEvent>().await {
            Ok(v1::BuildEvent {
                kind: Some(Kind::Line(line)),
            }) => meter.line(&line),
            Ok(v1::BuildEvent {
                kind: Some(Kind::Stored(image)),
            }) => return Ok(image),
            Ok(_) => {}
            Err(error) if bulk::is_broken(&error) => {
                bail!("the connection to the manager was lost: try again")
            }
            Err(error) => return Err(anyhow!(error)),
        }
    }
}
