//! Makes the image of `swarmlet selftest` from this node's own program, so that no registry and no transfer is needed.

use std::path::PathBuf;
use std::time::Duration;

use bollard::errors::Error;
use bollard::query_parameters::CreateImageOptionsBuilder;
use futures_util::TryStreamExt;
use swarmlet_archive::program::{self, LIBRARIES};

use super::DockerRuntime;
use super::cleanup::note_loading;
use super::durability::is_being_fetched;
use super::record::Brought;
use crate::runtime::{RuntimeError, Scope};

/// The engine unpacks the program within seconds, even on a busy host.
const IMPORT_DEADLINE: Duration = Duration::from_secs(120);

impl DockerRuntime {
    /// Makes sure that the engine has the image. The tasks of a node share one import.
    pub(super) async fn have_own_program(
        &self,
        scope: &Scope,
        image: &str,
    ) -> Result<(), RuntimeError> {
        if self.find_image(image).await?.is_some() && !is_being_fetched(scope, image).await {
            return Ok(());
        }
        let import = || self.import_own_program(scope, image);
        let fetch = || self.fetch_durably(scope, image, import);
        self.pulls.share(image, None, fetch).await
    }

    /// Imports the image, and records it for removal.
    async fn import_own_program(&self, scope: &Scope, image: &str) -> Result<(), RuntimeError> {
        let rejected =
            |reason: String| RuntimeError::Rejected(format!("cannot make image {image}: {reason}"));
        // An upgrade may have replaced the file, and the loader that lists libraries has its own `/proc/self`.
        let own = PathBuf::from(format!("/proc/{}/exe", std::process::id()));
        let packed = tokio::task::spawn_blocking(move || program::pack(&own)).await;
        let archive = packed.map_err(std::io::Error::from).flatten();
        let archive = archive.map_err(|error| rejected(error.to_string()))?;
        let changes = vec![
            format!("ENV LD_LIBRARY_PATH=/{LIBRARIES}"),
            // The containers ask the same metadata service as the daemon, and none outside EC2.
            format!("ENV {}", swarmlet_aws::Metadata::variable_for_containers()),
        ];
        let options = CreateImageOptionsBuilder::new()
            .from_src("-")
            .repo(image)
            .changes(changes)
            .build();
        let (client, before) = (self.client(IMPORT_DEADLINE)?, self.images_before().await);
        // The identifier is not known yet. The name finds the image if this task ends while the engine continues.
        note_loading(
            scope,
            &before,
            &[image.to_owned()],
            Brought::new(image, image),
        )
        .await;
        let steps = client.create_image(
            Some(options),
            Some(bollard::body_full(archive.into())),
            None,
        );
        let imported = tokio::time::timeout(IMPORT_DEADLINE, steps.try_collect::<Vec<_>>()).await;
        self.note_brought(scope, before, Brought::new(image, image))
            .await;
        match imported {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(
                Error::DockerResponseServerError { message, .. }
                | Error::DockerStreamError { error: message },
            )) => Err(rejected(message)),
            Ok(Err(error)) => Err(self.away(&error)),
            Err(_) => Err(rejected("Docker is not responding".to_owned())),
        }
    }
}
