//! Resolves an image's tag at its registry to a digest, and lists the platforms of the image.

use std::time::Duration;

use bollard::models::{DistributionInspect, OciPlatform};
use swarmlet_core::model::{ImageReference, Platform, RegistryAuth, ResolvedImage};

use super::image::with_credentials;
use super::login::Verdict;
use super::{CALL_DEADLINE, DockerRuntime};
use crate::runtime::RuntimeError;

/// Time limit for the registry's answer. A user is waiting and can continue without it. A working registry answers in
/// tenths of a second.
const RESOLVE_DEADLINE: Duration = Duration::from_secs(5);

/// Image builders use this platform for manifests that are not images but describe one.
const UNKNOWN: &str = "unknown";

impl DockerRuntime {
    /// Lets the engine ask the registry, so that its certificates, mirrors and insecure registries apply.
    pub(super) async fn resolve_image(
        &self,
        image: &str,
        auth: Option<&RegistryAuth>,
    ) -> Result<Option<ResolvedImage>, RuntimeError> {
        // The path of a program, for nodes of a mixed cluster that run programs without an engine.
        let Ok(reference) = image.parse::<ImageReference>() else {
            return Ok(None);
        };
        let reference = reference.tagged();
        let name = reference.to_string();
        let asked = self.with_login(image, auth, |auth| self.ask_registry(&name, auth));
        let late = |_| {
            let seconds = RESOLVE_DEADLINE.as_secs();
            RuntimeError::Unavailable(format!("no response within {seconds} s"))
        };
        let answer = tokio::time::timeout(RESOLVE_DEADLINE, asked).await;
        let found = answer
            .map_err(late)??
            .map_err(|reason| RuntimeError::Refused(rate_limit(&reason).unwrap_or(reason)))?;
        resolved(reference, found).map(Some)
    }

    async fn ask_registry(
        &self,
        image: &str,
        auth: Option<RegistryAuth>,
    ) -> Result<Verdict<DistributionInspect>, RuntimeError> {
        let mut client = self.client(CALL_DEADLINE)?;
        if let Some(auth) = auth {
            client = with_credentials(client, &auth)
                .map_err(|error| RuntimeError::Rejected(error.to_string()))?;
        }
        let answer = self
            .call(CALL_DEADLINE, client.inspect_registry_image(image, None))
            .await?;
        Ok(answer.value().map_err(|error| error.to_string()))
    }
}

/// Explains a registry's refusal if it is a rate limit. The engine passes on only the registry's text.
pub(super) fn rate_limit(reason: &str) -> Option<String> {
    let text = reason.to_ascii_lowercase();
    let signs = [
        "toomanyrequests",
        "too many requests",
        "rate limit",
        "http 429",
    ];
    signs.iter().any(|sign| text.contains(sign)).then(|| {
        format!("the registry's rate limit is reached: wait, or log in and use --with-registry-auth; {reason}")
    })
}

fn resolved(
    reference: ImageReference,
    found: DistributionInspect,
) -> Result<ResolvedImage, RuntimeError> {
    let digest = found.descriptor.digest.unwrap_or_default();
    let pinned = reference
        .pinned(&digest)
        .map_err(|error| RuntimeError::Refused(format!("invalid response from Docker: {error}")))?;
    let mut platforms: Vec<Platform> = Vec::new();
    for platform in found.platforms.into_iter().filter_map(platform) {
        // Variants of the same architecture count as one platform.
        if !platforms.contains(&platform) {
            platforms.push(platform);
        }
    }
    Ok(ResolvedImage {
        image: pinned.to_string(),
        platforms,
    })
}

fn platform(found: OciPlatform) -> Option<Platform> {
    let os = found.os.unwrap_or_default();
    let arch = found.architecture.unwrap_or_default();
    let says_nothing = os.is_empty() && arch.is_empty();
    (!says_nothing && os != UNKNOWN && arch != UNKNOWN).then_some(Platform { os, arch })
}

#[cfg(test)]
mod tests {
    use super::*;

    const DIGEST: &str = "sha256:c0ffee00c0ffee00c0ffee00c0ffee00c0ffee00c0ffee00c0ffee00c0ffee00";

    fn check(answer: &str) -> Result<(String, Vec<String>), String> {
        let found = serde_json::from_str(answer).unwrap();
        match resolved("ng".parse().unwrap(), found) {
            Ok(resolved) => {
                let platforms = resolved.platforms.iter().map(ToString::to_string);
                Ok((resolved.image, platforms.collect()))
            }
            Err(error) => Err(error.to_string()),
        }
    }

    #[test]
    fn the_engines_answer_is_read() {
        let descriptor =
            format!(r#""Descriptor":{{"mediaType":"x","digest":"{DIGEST}","size":1}}"#);
        let list = r#""Platforms":[{"architecture":"amd64","os":"linux"},
            {"architecture":"arm","os":"linux","variant":"v6"},
            {"architecture":"arm","os":"linux","variant":"v7"},
            {"architecture":"unknown","os":"unknown"},{"architecture":"","os":""}]"#;
        let pinned = format!("ng:latest@{DIGEST}");
        let both = vec!["linux/amd64".to_owned(), "linux/arm".to_owned()];
        let listed = check(&format!("{{{descriptor},{list}}}"));
        assert_eq!(listed, Ok((pinned.clone(), both)));
        let nothing = check(&format!(r#"{{{descriptor},"Platforms":null}}"#));
        assert_eq!(nothing, Ok((pinned, Vec::new())));
        let lacking = check(r#"{"Descriptor":{},"Platforms":[]}"#).unwrap_err();
        assert!(lacking.contains("invalid image reference"), "{lacking}");
    }

    #[tokio::test(start_paused = true)]
    async fn a_registry_that_does_not_answer_is_not_waited_for() {
        let dir = tempfile::tempdir().unwrap();
        let socket = dir.path().join("docker.sock");
        let _listener = tokio::net::UnixListener::bind(&socket).unwrap();
        let runtime = DockerRuntime::new(Some(&format!("unix://{}", socket.display()))).unwrap();
        let begun = tokio::time::Instant::now();
        let error = runtime.resolve_image("ng", None).await.unwrap_err();
        assert_eq!(error.to_string(), "no response within 5 s");
        assert_eq!(begun.elapsed().as_secs(), 5);
        // A path needs no registry.
        let path = runtime.resolve_image("/usr/bin/ng", None).await;
        assert_eq!(path, Ok(None));
    }

    #[tokio::test]
    async fn a_rate_limit_is_named() {
        use crate::runtime::docker::fake_engine::{self, http};
        for (reason, is_limit) in [
            ("toomanyrequests: Rate exceeded", true),
            ("unexpected status: 429 Too Many Requests", true),
            ("error parsing HTTP 429 response body", true),
            ("manifest for ng:429 not found", false),
        ] {
            let body = serde_json::json!({"message": reason}).to_string();
            let (runtime, _, _directory) =
                fake_engine::runtime(move |_| http(("500 Error", &body)));
            let error = runtime
                .resolve_image("ng", None)
                .await
                .unwrap_err()
                .to_string();
            assert_eq!(
                error.starts_with("the registry's rate limit"),
                is_limit,
                "{error}"
            );
            assert!(error.contains(reason), "{error}");
        }
    }
}
