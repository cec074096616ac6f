//! Copies the secrets of Docker Swarm into the cluster.
//!
//! Docker's API returns no secret. The engine keeps those of a running container in a file system in memory, which this
//! module reads. Running `cat` in the container instead would fail in images without that program.

use std::io::ErrorKind;
use std::path::Path;

use anyhow::{Context, Result, bail, ensure};
use swarmlet_core::model::{Content, FileKind, FileSpec};
use swarmlet_import::SwarmSecret;
use swarmlet_proto::v1;

use crate::client::{Client, call};
use crate::local_engine::LocalEngine;
use crate::output::counted;

/// A secret that the cluster has already stays as it is, so the command can be repeated on another host.
pub(super) async fn copy(
    secrets: &[SwarmSecret],
    engine: &LocalEngine,
    client: &Client,
) -> Result<()> {
    let info = engine.get("/info")?;
    let root = Path::new(
        info["DockerRootDir"]
            .as_str()
            .context("Docker did not report its data directory")?,
    );
    let existing = client.files(FileKind::Secret, None).await?;
    let mut missing = 0;
    for secret in secrets {
        let name = &secret.name;
        if existing
            .iter()
            .any(|file| file.spec.name == *name && !file.replaced)
        {
            eprintln!("Secret {name} exists in the cluster already, and keeps its value.");
        } else if let Err(error) = create(secret, root, client).await {
            eprintln!("Error: cannot copy secret {name}: {error:#}");
            missing += 1;
        } else {
            eprintln!("Secret {name} was copied to the cluster.");
        }
    }
    ensure!(
        missing == 0,
        "the Compose file is complete, but the cluster is missing {}",
        counted(missing, "secret")
    );
    Ok(())
}

async fn create(secret: &SwarmSecret, root: &Path, client: &Client) -> Result<()> {
    let spec = FileSpec {
        name: secret.name.clone(),
        labels: secret.labels.clone(),
        content: Content(value(secret, root)?),
        is_template: false,
    };
    spec.validate(FileKind::Secret)?;
    let request = v1::CreateFileRequest {
        kind: v1::FileKind::from(FileKind::Secret).into(),
        spec: Some((&spec).into()),
        ..v1::CreateFileRequest::default()
    };
    call(client.control().create_file(request)).await?;
    Ok(())
}

fn value(secret: &SwarmSecret, root: &Path) -> Result<Vec<u8>> {
    let name = &secret.name;
    ensure!(
        !secret.is_template,
        "it is a template, and containers have only the rendered value: run `swarmlet secret create --template-driver \
         golang {name} FILE`"
    );
    for mount in &secret.mounts {
        let path = root
            .join("containers")
            .join(&mount.container)
            .join("mounts/secrets")
            .join(&secret.id);
        match std::fs::read(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            result => {
                return result.with_context(|| {
                    format!("cannot read {} (run the command as root)", path.display())
                });
            }
        }
    }
    match secret.mounts.first() {
        Some(mount) => bail!(
            "no container on this host has it: run `ssh {} sudo docker exec {:.12} cat {} | swarmlet secret create {name} -`",
            mount.host,
            mount.container,
            mount.path
        ),
        None => bail!(
            "no running container has it: start its service, or run `swarmlet secret create {name} FILE`"
        ),
    }
}
