//! The image of the demo's service, built from this program.

use std::collections::HashMap;

use anyhow::{Context, Result};
use bollard::Docker;
use bollard::query_parameters::{
    CreateImageOptionsBuilder, ListContainersOptionsBuilder, RemoveContainerOptionsBuilder,
    RemoveImageOptionsBuilder,
};
use futures_util::TryStreamExt;
use swarmlet_archive::program::{self, LIBRARIES};

use crate::output::print;

/// Repository of the image. Each demo uses its own tag.
const REPOSITORY: &str = "whoami";

/// An image in the container engine.
pub(super) struct Image {
    docker: Docker,
    tag: String,
    name: String,
}

impl Image {
    /// Chooses the image's name; the image is not in the engine yet.
    pub(super) fn new(host: &str) -> Result<Self> {
        let docker = Docker::connect_with_host(host).context("cannot reach the Docker Engine")?;
        let tag = format!("swarmlet-demo-{}", std::process::id());
        Ok(Self {
            docker,
            name: format!("{REPOSITORY}:{tag}"),
            tag,
        })
    }

    /// The name of the image in service specifications.
    pub(super) fn name(&self) -> &str {
        &self.name
    }

    /// Imports the program into the engine as an image, without a base image.
    pub(super) async fn import(&self) -> Result<()> {
        print(&format!(
            "\n$ tar -c swarmlet | docker import --change 'ENTRYPOINT [\"/swarmlet\",\"whoami\"]' - {}\n",
            self.name
        ))?;
        let own = std::env::current_exe().context("cannot find the path of the swarmlet binary")?;
        let archive = program::pack(&own)
            .context("cannot make the image (try `swarmlet demo --runtime process`)")?;
        let libraries = format!("ENV LD_LIBRARY_PATH=/{LIBRARIES}");
        let changes = [
            "ENTRYPOINT [\"/swarmlet\",\"whoami\"]",
            "EXPOSE 80",
            &libraries,
        ];
        let options = CreateImageOptionsBuilder::new()
            .from_src("-")
            .repo(REPOSITORY)
            .tag(&self.tag)
            .changes(changes.map(str::to_owned).to_vec())
            .build();
        let progress = self.docker.create_image(
            Some(options),
            Some(bollard::body_full(archive.into())),
            None,
        );
        let steps: Vec<_> = progress
            .try_collect()
            .await
            .context("cannot import the image")?;
        if let Some(id) = steps.last().and_then(|step| step.status.as_ref()) {
            print(&format!("{id}\n"))?;
        }
        Ok(())
    }

    /// Removes the image, and any containers of it that the nodes have left.
    pub(super) async fn remove(&self) -> Result<()> {
        let filters = HashMap::from([("ancestor".to_owned(), vec![self.name.clone()])]);
        let options = ListContainersOptionsBuilder::new()
            .all(true)
            .filters(&filters)
            .build();
        let containers = self.docker.list_containers(Some(options)).await;
        for container in containers.context("cannot list containers")? {
            let options = RemoveContainerOptionsBuilder::new().force(true).build();
            let id = container.id.unwrap_or_default();
            self.docker
                .remove_container(&id, Some(options))
                .await
                .with_context(|| format!("cannot remove the container {id}"))?;
        }
        let options = RemoveImageOptionsBuilder::new().force(true).build();
        match self
            .docker
            .remove_image(&self.name, Some(options), None)
            .await
        {
            Ok(_) => Ok(()),
            // The demo ended before the image was imported.
            Err(bollard::errors::Error::DockerResponseServerError {
                status_code: 404, ..
            }) => Ok(()),
            Err(error) => {
                Err(error).with_context(|| format!("cannot remove the image {}", self.name))
            }
        }
    }
}
