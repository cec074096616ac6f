//! Gets a task's image: from the engine's store, from the cluster's, or by pulling it.

use std::path::Path;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, STANDARD_NO_PAD, URL_SAFE, URL_SAFE_NO_PAD};
use bollard::Docker;
use bollard::errors::Error;
use bollard::models::ImageInspect;
use bollard::query_parameters::CreateImageOptionsBuilder;
use futures_util::StreamExt;
use swarmlet_core::model::{ContainerSpec, ImageReference, Platform, RegistryAuth};

use super::durability::{is_being_fetched, is_damage};
use super::login::Verdict;
use super::recent::ImageFacts;
use super::record::Brought;
use super::{Answer, CALL_DEADLINE, DockerRuntime};
use crate::runtime::{RuntimeError, Scope};

/// How long a pull may make no progress. The total time has no limit, because images are large and links can be slow.
const PULL_STALL: Duration = Duration::from_secs(120);

/// The kernel's list of emulators for programs of other architectures.
const EMULATORS: &str = "/proc/sys/fs/binfmt_misc";

/// Header with registry credentials.
const AUTH_HEADER: &str = "X-Registry-Auth";

impl DockerRuntime {
    /// Makes sure that the image exists locally, and survives a power cut. Pulls it if necessary.
    pub(super) async fn have_image(
        &self,
        scope: &Scope,
        container: &ContainerSpec,
    ) -> Result<(), RuntimeError> {
        self.remove_interrupted(scope).await?;
        let Some(reason) = self.provide_image(scope, container).await? else {
            return Ok(());
        };
        self.remove_damaged(scope, container, &reason).await?;
        match self.provide_image(scope, container).await? {
            Some(reason) => Err(self.stays_damaged(&container.image, &reason).await),
            None => Ok(()),
        }
    }

    /// Returns why the image is damaged, if it is.
    async fn provide_image(
        &self,
        scope: &Scope,
        container: &ContainerSpec,
    ) -> Result<Option<String>, RuntimeError> {
        let inspected = async {
            match self.find_or_fetch(scope, container).await? {
                None => self.find_image(&self.image_name(container).await?).await,
                found => Ok(found),
            }
        };
        match inspected.await {
            Ok(Some(image)) => self.check_and_sync(&image).await,
            // The start finds the image missing, and has the task prepared again.
            Ok(None) => Ok(None),
            Err(error) if is_damage(&error) => Ok(Some(error.to_string())),
            Err(error) => Err(error),
        }
    }

    /// Returns the image if the engine had it already, which saves a further request for each task.
    async fn find_or_fetch(
        &self,
        scope: &Scope,
        container: &ContainerSpec,
    ) -> Result<Option<ImageInspect>, RuntimeError> {
        let image = &container.image;
        if let Some(content) = &container.stored_image {
            return self.have_stored(scope, image, content).await;
        }
        if swarmlet_core::selftest::is_image(image) {
            return self.have_own_program(scope, image).await.map(|()| None);
        }
        let found = self.inspect_runnable(image).await?;
        if found.is_some() && !is_being_fetched(scope, image).await {
            self.note_used(scope, image, image).await;
            return Ok(found);
        }
        let auth = container.registry_auth.as_ref();
        let pull = || self.pull_until_here(scope, image, auth);
        let fetch = || self.fetch_durably(scope, image, pull);
        self.pulls.share(image, auth, fetch).await.map(|()| None)
    }

    async fn pull_until_here(
        &self,
        scope: &Scope,
        image: &str,
        auth: Option<&RegistryAuth>,
    ) -> Result<(), RuntimeError> {
        tracing::info!(image, "pulling");
        let verdict = self
            .with_login(image, auth, |auth| self.pull_once(scope, image, auth))
            .await?;
        verdict.map_err(|reason| {
            RuntimeError::Rejected(match super::resolve::rate_limit(&reason) {
                Some(limit) => format!("cannot pull image {image}: {limit}"),
                None => format!("No such image: {image} ({reason})"),
            })
        })
    }

    async fn pull_once(
        &self,
        scope: &Scope,
        image: &str,
        auth: Option<RegistryAuth>,
    ) -> Result<Verdict<()>, RuntimeError> {
        let before = self.images_before().await;
        let failure = match self.pull(image, auth.as_ref()).await {
            Ok(()) => {
                // After a pull that fails, the image may be one that a user has just built.
                self.note_brought(scope, before, Brought::new(image, image))
                    .await;
                "the pull finished, but the image is still missing".to_owned()
            }
            Err(PullError::Unanswered(error)) => return Err(error),
            Err(PullError::Refused(reason)) => reason,
        };
        // Only the image counts, because a successful pull can end with an error, and a failed one without.
        let found = self.inspect_runnable(image).await?;
        Ok(found.map(drop).ok_or(failure))
    }

    /// An image for another platform is an error.
    async fn inspect_runnable(&self, image: &str) -> Result<Option<ImageInspect>, RuntimeError> {
        let client = self.client(CALL_DEADLINE)?;
        match self
            .call(CALL_DEADLINE, client.inspect_image(image))
            .await?
        {
            Answer::Value(found) => {
                if found.repo_digests.as_ref().is_none_or(Vec::is_empty) {
                    tracing::warn!(
                        image,
                        "the image exists only on this machine: it has no digest, and other nodes \
                         may have a different image with the same name"
                    );
                }
                let made_for = Platform {
                    os: found.os.clone().unwrap_or_default(),
                    arch: found.architecture.clone().unwrap_or_default(),
                };
                check_platform(image, &made_for, &host_platform(), Path::new(EMULATORS))?;
                let health = found
                    .config
                    .as_ref()
                    .and_then(|config| config.healthcheck.clone());
                self.recent.note_image(image, ImageFacts { health });
                Ok(Some(found))
            }
            Answer::Error(404, _) => Ok(None),
            Answer::Error(400, message) => Err(RuntimeError::Rejected(message)),
            Answer::Error(_, message) => Err(RuntimeError::Refused(message)),
        }
    }

    async fn pull(&self, image: &str, auth: Option<&RegistryAuth>) -> Result<(), PullError> {
        let mut client = self.client(PULL_STALL).map_err(PullError::Unanswered)?;
        if let Some(auth) = auth {
            client = with_credentials(client, auth)
                .map_err(|error| PullError::Refused(error.to_string()))?;
        }
        let options = CreateImageOptionsBuilder::new()
            .from_image(&tagged(image))
            .build();
        let mut progress = std::pin::pin!(client.create_image(Some(options), None, None));
        loop {
            match tokio::time::timeout(PULL_STALL, progress.next()).await {
                Ok(None) => return Ok(()),
                Ok(Some(Ok(_))) => {}
                Ok(Some(Err(
                    Error::DockerResponseServerError { message, .. }
                    | Error::DockerStreamError { error: message },
                ))) => return Err(PullError::Refused(message)),
                Ok(Some(Err(error))) => return Err(PullError::Unanswered(self.away(&error))),
                Err(_) => {
                    return Err(PullError::Unanswered(RuntimeError::Unavailable(format!(
                        "the pull of {image} has stalled"
                    ))));
                }
            }
        }
    }
}

/// Returns the platform of this machine. Containers use it because they share the machine's kernel.
pub(super) fn host_platform() -> Platform {
    Platform {
        os: std::env::consts::OS.to_owned(),
        arch: std::env::consts::ARCH.to_owned(),
    }
}

/// Refuses an image for another architecture. The engine would start it, and the failure would be hard to understand:
/// `exec format error` in the log, and exit code 255. (If a registry has an image for several platforms but not for
/// this one, the engine itself refuses the pull.)
fn check_platform(
    image: &str,
    made_for: &Platform,
    host: &Platform,
    emulators: &Path,
) -> Result<(), RuntimeError> {
    let emulated = || {
        let machine = match made_for.go_arch() {
            "amd64" => "x86_64",
            "arm64" => "aarch64",
            "386" => "i386",
            other => other,
        };
        emulators.join(format!("qemu-{machine}")).exists()
    };
    if made_for.runs_on(host) || (made_for.os == host.os && emulated()) {
        return Ok(());
    }
    Err(RuntimeError::Rejected(format!(
        "no matching platform: {image} is for {made_for}, this node is {}/{}",
        host.os,
        host.go_arch()
    )))
}

enum PullError {
    /// The engine's reason.
    Refused(String),
    /// The engine did not answer.
    Unanswered(RuntimeError),
}

/// Credentials that an engine cannot read.
#[derive(Debug, thiserror::Error)]
#[error("the registry credentials of the service are malformed")]
pub(super) struct Malformed;

/// Adds credentials to a client. The client library would encode them in base64 with the wrong alphabet, and the
/// engine treats unreadable credentials as missing ones.
pub(super) fn with_credentials(client: Docker, auth: &RegistryAuth) -> Result<Docker, Malformed> {
    let json = decode(&auth.0).ok_or(Malformed)?;
    let header = URL_SAFE.encode(json);
    Ok(client.with_request_modifier(move |mut request| {
        if let Ok(mut value) = header.parse::<tonic::codegen::http::HeaderValue>() {
            value.set_sensitive(true);
            request.headers_mut().insert(AUTH_HEADER, value);
        }
        request
    }))
}

fn decode(text: &str) -> Option<Vec<u8>> {
    [URL_SAFE, STANDARD, URL_SAFE_NO_PAD, STANDARD_NO_PAD]
        .iter()
        .find_map(|alphabet| alphabet.decode(text).ok())
}

/// Adds the default tag to a reference. Without a tag the engine would pull all tags.
fn tagged(image: &str) -> String {
    match image.parse::<ImageReference>() {
        Ok(reference) => reference.tagged().to_string(),
        // The engine will report what is wrong with the reference.
        Err(_) => image.to_owned(),
    }
}

#[cfg(test)]
#[path = "image_tests.rs"]
mod tests;
