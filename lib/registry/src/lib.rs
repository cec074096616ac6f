//! Reads registry credentials from the configuration of Docker's command line, for `--with-registry-auth`.
//!
//! Docker stores them in `config.json` as base64 of `user:password` per registry, or leaves them to a helper program
//! (`docker-credential-NAME`), for all registries or for some.
//!
//! The agent and the command line both use this crate. It does not connect to registries. Start reading at
//! [`credentials`].

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE};
use serde::{Deserialize, Serialize};
use swarmlet_core::model::{ImageReference, RegistryAuth};
use tokio::io::AsyncWriteExt;

/// Time limit for a helper. It may call a cloud API, but must not ask the user.
const HELPER_DEADLINE: Duration = Duration::from_secs(30);

/// The name of Docker Hub in the credentials, for historical reasons.
const DOCKER_HUB: &str = "https://index.docker.io/v1/";

/// A helper's answer if it has no credentials. This is not an error.
const NOT_FOUND: &str = "credentials not found";

/// Why credentials cannot be read. The error never contains them.
#[derive(Debug, thiserror::Error)]
pub enum RegistryError {
    /// The configuration cannot be read.
    #[error("cannot read the Docker configuration {path}")]
    Unreadable {
        /// The file.
        path: PathBuf,
        /// The reason.
        #[source]
        source: io::Error,
    },
    /// The configuration is not JSON of the expected form.
    #[error("the Docker configuration {path} is malformed")]
    Malformed {
        /// The file.
        path: PathBuf,
        /// The position and the reason.
        #[source]
        source: serde_json::Error,
    },
    /// An entry is neither empty nor base64 of `user:password`.
    #[error(
        "the credentials for {0} in the Docker configuration are malformed: log in again with `docker login`"
    )]
    Credentials(String),
    /// A helper program failed.
    #[error("the credential helper {helper} failed for {registry}: {reason}")]
    Helper {
        /// The helper's name.
        helper: String,
        /// The registry.
        registry: String,
        /// The helper's error text.
        reason: String,
    },
}

/// Returns the directory of Docker's configuration: `DOCKER_CONFIG`, or `.docker` in the home directory. If `HOME` is
/// not set, as in a systemd unit, `/etc/passwd` provides the home directory.
#[must_use]
pub fn config_dir() -> Option<PathBuf> {
    let set = std::env::var_os("DOCKER_CONFIG").filter(|value| !value.is_empty());
    set.map(PathBuf::from).or_else(|| {
        let home = std::env::home_dir().filter(|home| home.is_absolute())?;
        Some(home.join(".docker"))
    })
}

/// Returns the credentials for an image's registry; `None` if there are none.
///
/// # Errors
/// [`RegistryError`] if credentials may exist but cannot be read. An error here is easier to understand than a failed
/// pull later.
pub async fn credentials(dir: &Path, image: &str) -> Result<Option<RegistryAuth>, RegistryError> {
    let Some(config) = read(&dir.join("config.json"))? else {
        return Ok(None);
    };
    let Some(registry) = registry_of(image) else {
        return Ok(None);
    };
    let registry = registry.as_str();
    let helper = config.cred_helpers.get(registry).or(config
        .creds_store
        .as_ref()
        .filter(|store| !store.is_empty()));
    if let Some(helper) = helper {
        return Ok(ask(helper, registry).await?.map(|found| encode(&found)));
    }
    match config
        .auths
        .iter()
        .find(|(name, _)| same_registry(name, registry))
    {
        Some((_, entry)) => Ok(stored(registry, entry)?.map(|found| encode(&found))),
        None => Ok(None),
    }
}

/// Credentials from another source, in the form that engines read.
#[must_use]
pub fn login(registry: &str, user: &str, password: String) -> RegistryAuth {
    encode(&Credentials {
        username: user.to_owned(),
        password,
        identitytoken: String::new(),
        serveraddress: registry.to_owned(),
    })
}

#[derive(Deserialize, Default)]
#[serde(rename_all = "camelCase", default)]
struct Config {
    auths: BTreeMap<String, Entry>,
    cred_helpers: BTreeMap<String, String>,
    creds_store: Option<String>,
}

#[derive(Deserialize, Default)]
#[serde(default)]
struct Entry {
    auth: String,
    username: String,
    password: String,
    identitytoken: String,
}

/// The JSON that the engine reads from the header.
#[derive(Serialize)]
struct Credentials {
    #[serde(skip_serializing_if = "String::is_empty")]
    username: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    password: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    identitytoken: String,
    serveraddress: String,
}

#[derive(Deserialize)]
struct Answer {
    #[serde(rename = "Username")]
    username: String,
    #[serde(rename = "Secret")]
    secret: String,
}

fn read(path: &Path) -> Result<Option<Config>, RegistryError> {
    match fs::read(path) {
        Ok(bytes) => {
            serde_json::from_slice(&bytes)
                .map(Some)
                .map_err(|source| RegistryError::Malformed {
                    path: path.to_owned(),
                    source,
                })
        }
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(source) => Err(RegistryError::Unreadable {
            path: path.to_owned(),
            source,
        }),
    }
}

/// Returns the name under which an image's registry appears in the credentials; `None` if it cannot appear there.
fn registry_of(image: &str) -> Option<String> {
    let reference = image.parse::<ImageReference>().ok()?;
    Some(match reference.registry() {
        "docker.io" => DOCKER_HUB.to_owned(),
        host => host.to_owned(),
    })
}

/// Compares names without scheme and path, because Docker has written them in several forms over the years.
fn same_registry(key: &str, registry: &str) -> bool {
    let host = |text: &str| -> String {
        let text = text
            .strip_prefix("https://")
            .or_else(|| text.strip_prefix("http://"))
            .unwrap_or(text);
        text.split('/').next().unwrap_or(text).to_owned()
    };
    key == registry || host(key) == host(registry)
}

fn stored(registry: &str, entry: &Entry) -> Result<Option<Credentials>, RegistryError> {
    let malformed = || RegistryError::Credentials(registry.to_owned());
    let (mut username, mut password) = (entry.username.clone(), entry.password.clone());
    if !entry.auth.is_empty() {
        let bytes = STANDARD.decode(&entry.auth).map_err(|_| malformed())?;
        let text = String::from_utf8(bytes).map_err(|_| malformed())?;
        let (user, secret) = text.split_once(':').ok_or_else(malformed)?;
        username = user.to_owned();
        // Docker pads the password with zeros on some platforms.
        password = secret.trim_end_matches('\0').to_owned();
    }
    if username.is_empty() && entry.identitytoken.is_empty() {
        return Ok(None);
    }
    Ok(Some(Credentials {
        username,
        password,
        identitytoken: entry.identitytoken.clone(),
        serveraddress: registry.to_owned(),
    }))
}

async fn ask(helper: &str, registry: &str) -> Result<Option<Credentials>, RegistryError> {
    let name = format!("docker-credential-{helper}");
    ask_program(name.as_ref(), &name, registry).await
}

async fn ask_program(
    program: &OsStr,
    name: &str,
    registry: &str,
) -> Result<Option<Credentials>, RegistryError> {
    let failed = |reason: String| RegistryError::Helper {
        helper: name.to_owned(),
        registry: registry.to_owned(),
        reason,
    };
    let run = async {
        let mut child = tokio::process::Command::new(program)
            .arg("get")
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .kill_on_drop(true)
            .spawn()?;
        if let Some(mut input) = child.stdin.take() {
            match input.write_all(registry.as_bytes()).await {
                // A helper that fails immediately does not read its input. Its output contains the reason.
                Err(error) if error.kind() != io::ErrorKind::BrokenPipe => return Err(error),
                Ok(()) | Err(_) => {}
            }
        }
        child.wait_with_output().await
    };
    let output = tokio::time::timeout(HELPER_DEADLINE, run)
        .await
        .map_err(|_| {
            failed(format!(
                "no response within {} s",
                HELPER_DEADLINE.as_secs()
            ))
        })?
        .map_err(|error| failed(error.to_string()))?;
    if !output.status.success() {
        // Helpers write their error text to standard output.
        let reason = String::from_utf8_lossy(&output.stdout).trim().to_owned();
        if reason.contains(NOT_FOUND) {
            return Ok(None);
        }
        return Err(failed(reason));
    }
    let answer: Answer = serde_json::from_slice(&output.stdout)
        .map_err(|_| failed("its response is malformed".to_owned()))?;
    // This user name means that the secret is a token.
    let token = answer.username == "<token>";
    Ok(Some(Credentials {
        username: if token {
            String::new()
        } else {
            answer.username
        },
        password: if token {
            String::new()
        } else {
            answer.secret.clone()
        },
        identitytoken: if token { answer.secret } else { String::new() },
        serveraddress: registry.to_owned(),
    }))
}

fn encode(credentials: &Credentials) -> RegistryAuth {
    // Serializing plain strings cannot fail. Even an empty result would reveal nothing.
    let json = serde_json::to_vec(credentials).unwrap_or_default();
    RegistryAuth(URL_SAFE.encode(json))
}

#[cfg(test)]
mod tests;
