//! Registry credentials of the shell's user, from the configuration of `docker login`.

use anyhow::{Context, Result};
use swarmlet_core::model::RegistryAuth;
use swarmlet_proto::v1;
use swarmlet_registry as registry;

use crate::args::ImageFlags;
use crate::waiting::Wait;

/// Reads the credentials for an image, to store them in its service.
///
/// # Errors
/// The credentials cannot be read.
pub(super) async fn read(image: &str) -> Result<Option<RegistryAuth>> {
    let dir = registry::config_dir()
        .context("cannot find Docker's configuration: set DOCKER_CONFIG or HOME")?;
    let _wait = Wait::open(format!("the credentials for {image}"));
    Ok(registry::credentials(&dir, image).await?)
}

/// The query for an image's digest, unless the user disabled it. It contains the user's
/// credentials, unless the service stores them anyway. They are optional, so an error in them is
/// reported only if the registry refuses the query.
pub(super) async fn query(image: &str, flags: &ImageFlags) -> Option<v1::ImageQuery> {
    let mut query = v1::ImageQuery::default();
    if flags.no_resolve_image {
        return None;
    }
    if !flags.with_registry_auth
        && let Some(dir) = registry::config_dir()
    {
        let _wait = Wait::open(format!("the credentials for {image}"));
        match registry::credentials(&dir, image).await {
            Ok(auth) => query.auth = auth.map(|auth| v1::RegistryAuth { header: auth.0 }),
            Err(error) => query.auth_error = error.to_string(),
        }
    }
    Some(query)
}
