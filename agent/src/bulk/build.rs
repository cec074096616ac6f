//! Builds an image with this node's `docker` command. `manager/src/builds.rs` has the design.

use std::io;
use std::path::Path;
use std::sync::{Arc, Once};

use swarmlet_builder::context::Unpacked;
use swarmlet_builder::{Docker, Export, Job, export};
use swarmlet_core::model::{Digest, Platform};
use swarmlet_proto::blobs::Source;
use swarmlet_proto::bulk::Link;
use swarmlet_proto::v1;
use swarmlet_proto::v1::build_event::Kind;
use tokio::sync::Mutex;

use super::blocking;

/// Builds with the engine at this address, and serves the blobs of the result. Temporary files go into `directory`.
pub(super) async fn answer(
    request: v1::BuildRequest,
    engine: Option<&str>,
    directory: &Path,
    link: &mut Link,
) -> io::Result<()> {
    let engine = engine.ok_or_else(|| {
        io::Error::other("the node runs tasks as plain processes, without Docker")
    })?;
    let mut environment = vec![("DOCKER_HOST".to_owned(), engine.to_owned())];
    // buildx would write to `DOCKER_CONFIG`, which the daemon's unit may make read-only.
    if std::env::var_os("DOCKER_CONFIG").is_some() && std::env::var_os("BUILDX_CONFIG").is_none() {
        environment.push((
            "BUILDX_CONFIG".to_owned(),
            directory.join("buildx").display().to_string(),
        ));
    }
    let docker = Docker::find(environment, directory.to_owned()).await;
    let docker = docker.map_err(io::Error::other)?;
    let mut job = Job {
        arguments: request.arguments,
        environment: request.environment.into_iter().collect(),
        ..Job::default()
    };
    let mut context = None;
    if let Some(last) = job.arguments.last_mut().filter(|last| last.as_str() == "-") {
        let unpacked = context.insert(unpack(directory, link).await?);
        // Not `.`: BuildKit would keep the last context of this name, and compare only the sizes and times of files.
        *last = unpacked.path().display().to_string();
        job.directory = Some(unpacked.path().to_owned());
    } else if request.has_input {
        let mut file = docker.temporary_file().map_err(io::Error::other)?;
        let read = link
            .input
            .read_with(move |body| io::copy(body, &mut file).map(|_| file));
        job.input = Some(read.await?);
    }
    let output = link.output.clone();
    // Lines are dropped if the client is slow. The error of a failed build has its last lines anyway.
    let show = |line: &str| output.offer(&event(Kind::Line(line.to_owned())));
    let name = tokio::select! {
        built = docker.build(&job, &request.platform, show) => built.map_err(io::Error::other)?,
        // The manager sends nothing during a build, so this is the end of the call.
        _ = link.input.part() => return Err(io::Error::other("the build was cancelled")),
    };
    drop((job, context));
    let exported = exported(&docker, &name, &request.platform, link).await;
    docker.forget(&name).await;
    let Export {
        content,
        offers,
        source,
    } = exported?;
    let offers = offers.iter().map(|offer| v1::BlobOffer {
        digest: offer.digest.to_string(),
        bytes: offer.bytes,
    });
    let built = v1::BuiltImage {
        content: Some((&content).into()),
        offers: offers.collect(),
        ..v1::BuiltImage::default()
    };
    link.output.send(&event(Kind::Built(built))).await?;
    serve(source, link).await
}

/// The first call of a process removes the contexts that a killed one has left.
async fn unpack(directory: &Path, link: &mut Link) -> io::Result<Unpacked> {
    static CLEANED: Once = Once::new();
    let parent = directory.join("builds");
    let read = link.input.read_with(move |body| {
        // The next process tries again.
        CLEANED.call_once(|| drop(swarmlet_removal::remove_tree(&parent)));
        let unpacked = Unpacked::new(&mut *body, &parent)?;
        io::copy(body, &mut io::sink()).map(|_| unpacked)
    });
    read.await
}

async fn exported(
    docker: &Docker,
    name: &str,
    platform: &str,
    link: &mut Link,
) -> io::Result<Export> {
    let mut parts = platform.split('/').map(str::to_owned);
    let machines = [Platform {
        os: parts.next().unwrap_or_default(),
        arch: parts.next().unwrap_or_default(),
    }];
    let link = &Mutex::new(link);
    let missing = move |digests: Vec<Digest>| async move {
        let mut link = link.lock().await;
        let lacking = ask(&digests, &mut link).await;
        lacking.map_err(|error| error.to_string())
    };
    let exported = export(docker, name, &machines, missing, |_| {}).await;
    exported.map_err(io::Error::other)
}

async fn ask(digests: &[Digest], link: &mut Link) -> io::Result<Vec<Digest>> {
    let digests = digests.iter().map(ToString::to_string).collect();
    link.output
        .send(&event(Kind::Asked(v1::BlobNames { digests })))
        .await?;
    names(link).await
}

async fn serve(source: Arc<dyn Source>, link: &mut Link) -> io::Result<()> {
    loop {
        let wanted = names(link).await?;
        if wanted.is_empty() {
            return Ok(());
        }
        for digest in wanted {
            let (source, mut body) = (source.clone(), link.output.writer());
            let send = move || {
                io::copy(&mut source.open(&digest)?, &mut body)?;
                body.finish()
            };
            blocking(send).await?;
        }
    }
}

async fn names(link: &mut Link) -> io::Result<Vec<Digest>> {
    let names: v1::BlobNames = link.input.message().await?;
    let digests = names.digests.iter().map(|name| name.parse::<Digest>());
    digests.collect::<Result<_, _>>().map_err(io::Error::other)
}

fn event(kind: Kind) -> v1::BuildEvent {
    v1::BuildEvent { kind: Some(kind) }
}
