//! Runs the `docker` command, so that its contexts, builders and logins apply.

use std::collections::VecDeque;
use std::fs::File;
use std::io::{self, Read, Seek};
use std::path::PathBuf;
use std::process::{Command, Output, Stdio};
use std::time::Duration;

use ring::rand::SystemRandom;
use serde::Deserialize;
use swarmlet_core::model::{Digest, ImageVariant, Platform};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, BufReader};
use tokio::net::unix::pipe;

use crate::saved::{Descriptor, ImageError, Saved};

/// Lines of output that explain a failed build. BuildKit's own summary takes about 15 of them.
const LAST_LINES: usize = 30;

/// A longer line of output is split.
const MAX_LINE_BYTES: u64 = 2000;

/// Time for a question to the engine. Docker Desktop may first have to wake its machine.
const ANSWER: Duration = Duration::from_secs(60);

/// Flags that the classic builder lacks, with the keys of Compose that lead to them.
const NEWER_FLAGS: [(&str, &str, Builder); 5] = [
    ("--secret=", "secrets", Builder::BuildKit),
    ("--ssh=", "ssh", Builder::BuildKit),
    ("--build-context=", "additional_contexts", Builder::Buildx),
    ("--no-cache-filter=", "no_cache_filter", Builder::Buildx),
    ("--allow=", "entitlements or privileged", Builder::Buildx),
];

/// An argument for a build that uses images of the engine. Other builders would ask a registry for their names.
pub const ENGINE_BUILDER: &str = "--builder=default";
/// The line of output that says that `cache_to` was left out.
pub const NO_CACHE_EXPORT: &str =
    "warning: cache_to is ignored, because this builder cannot export a cache";
const CACHE_TO: &str = "--cache-to=";

/// Why `docker` has not done its work.
#[derive(Debug, thiserror::Error)]
pub enum DockerError {
    /// The program is missing, or its engine does not answer.
    #[error("Docker is not available ({0})")]
    Unavailable(String),
    /// A build has failed, with these last lines.
    #[error("{}", .0.join("\n"))]
    Build(Vec<String>),
    /// The build needs a newer builder.
    #[error(
        "{0} needs Docker's plugin buildx: install the package docker-buildx, or remove {0} from the build settings"
    )]
    NeedsBuildx(&'static str),
    /// No machine can run the image.
    #[error("the image is for {found}, but {wanted} is needed: build or pull it with --platform")]
    Platform {
        /// The platforms of the image.
        found: String,
        /// The platforms of the machines.
        wanted: String,
    },
    /// Another command has failed.
    #[error("{0}")]
    Failed(String),
    /// The image cannot be read.
    #[error(transparent)]
    Image(#[from] ImageError),
}

/// What builds, from the oldest to the newest.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Builder {
    Classic,
    /// As a part of the `docker` command, before version 23.
    BuildKit,
    Buildx,
}

/// The `docker` command of this machine, with an engine that has answered.
#[derive(Debug, Clone)]
pub struct Docker {
    /// Variables of each command.
    environment: Vec<(String, String)>,
    temporary: PathBuf,
    builder: Builder,
}

/// What to build.
#[derive(Default)]
pub struct Job {
    /// The arguments of `docker build`, each flag as `--NAME=VALUE`. The context is the last one.
    pub arguments: Vec<String>,
    /// Further variables, for secrets.
    pub environment: Vec<(String, String)>,
    /// The standard input: a Dockerfile.
    pub input: Option<File>,
    /// The working directory, if it is not that of this process.
    pub directory: Option<PathBuf>,
}

/// What the engine says about an image.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(crate) struct Inspected {
    id: String,
    os: String,
    architecture: String,
    #[serde(rename = "RootFS")]
    root: RootFs,
    /// The classic store names a driver with the directories of the layers.
    graph_driver: Option<GraphDriver>,
    /// The index or the manifest in the containerd store, from Docker 28.
    pub(crate) descriptor: Option<Descriptor>,
}

#[derive(Default, Deserialize)]
struct RootFs {
    #[serde(rename = "Layers")]
    layers: Option<Vec<String>>,
}

#[derive(Deserialize)]
struct GraphDriver {
    #[serde(rename = "Data")]
    data: Option<serde_json::Value>,
}

impl Inspected {
    /// With several platforms, these are the layers of one.
    pub(crate) fn layers(&self) -> Vec<Digest> {
        let layers = self.root.layers.iter().flatten();
        layers.filter_map(|layer| layer.parse().ok()).collect()
    }

    /// Only in the classic store is the ID the digest of the configuration.
    pub(crate) fn variant(&self) -> Option<ImageVariant> {
        self.graph_driver.as_ref()?.data.as_ref()?;
        Some(ImageVariant {
            platform: Platform {
                os: self.os.clone(),
                arch: self.architecture.clone(),
            },
            config: self.id.parse().ok()?,
            layers: self.layers(),
        })
    }
}

impl Docker {
    /// Checks that the engine answers, and finds the best builder. Large temporary files go into `temporary`.
    ///
    /// # Errors
    /// [`DockerError::Unavailable`].
    pub async fn find(
        environment: Vec<(String, String)>,
        temporary: PathBuf,
    ) -> Result<Self, DockerError> {
        let mut docker = Self {
            environment,
            temporary,
            builder: Builder::Classic,
        };
        let (version, buildx) = tokio::join!(
            docker.ask(&["version", "--format={{.Client.Version}}"]),
            docker.ask(&["buildx", "version"]),
        );
        let version = version.map_err(|error| match error {
            DockerError::Failed(reason) => DockerError::Unavailable(reason),
            error => error,
        })?;
        let major = version
            .split('.')
            .next()
            .and_then(|major| major.parse::<u32>().ok());
        let is_refused = std::env::var("DOCKER_BUILDKIT")
            .is_ok_and(|value| ["0", "false"].contains(&value.as_str()));
        docker.builder = match (is_refused, buildx) {
            (false, Ok(_)) => Builder::Buildx,
            (false, Err(_)) if major.is_some_and(|major| major < 23) => Builder::BuildKit,
            _ => Builder::Classic,
        };
        Ok(docker)
    }

    /// The directory for large temporary files.
    #[must_use]
    pub fn temporary_directory(&self) -> &std::path::Path {
        &self.temporary
    }

    /// Creates a file without a name, which vanishes also if this process is killed.
    ///
    /// # Errors
    /// The directory is missing or full.
    pub fn temporary_file(&self) -> Result<File, ImageError> {
        tempfile::tempfile_in(&self.temporary).map_err(ImageError::Spool)
    }

    /// Builds for a platform, and passes each line of the output to `show`. Dropping the future ends the build.
    ///
    /// Returns a further name of the result, for [`forget`](Self::forget). The names in the arguments would not do:
    /// another build may take them at any time.
    ///
    /// # Errors
    /// The build has failed.
    pub async fn build(
        &self,
        job: &Job,
        platform: &str,
        mut show: impl FnMut(&str),
    ) -> Result<String, DockerError> {
        let mut arguments = job.arguments.clone();
        if let Some(builder) = arguments.iter_mut().find(|it| *it == ENGINE_BUILDER)
// The builder of an engine has the name of its context, such as `desktop-linux`.
&& let Ok(context) = self.ask(&["context", "inspect", "--format={{.Name}}"]).await
        {
            *builder = format!("--builder={context}");
        }
        if arguments.iter().any(|it| it.starts_with(CACHE_TO)) {
            // Whether a driver can export depends on the engine's store and the type of the cache. It refuses at once.
            if self.builder == Builder::Buildx {
                match self.attempt(job, &arguments, platform, &mut show).await {
                    Err(DockerError::Build(lines))
                        if lines.iter().any(|line| refuses_cache(line)) => {}
                    result => return result,
                }
            }
            show(NO_CACHE_EXPORT);
            arguments.retain(|it| !it.starts_with(CACHE_TO));
        }
        let mut built = self.attempt(job, &arguments, platform, show).await;
        if let Err(DockerError::Build(lines)) = &mut built
            && lines.iter().any(|line| line.contains("requires BuildKit"))
        {
            lines.push("BuildKit needs Docker's plugin buildx: install the package docker-buildx on the machine that builds".to_owned());
        }
        built
    }

    async fn attempt(
        &self,
        job: &Job,
        arguments: &[String],
        platform: &str,
        mut show: impl FnMut(&str),
    ) -> Result<String, DockerError> {
        let name = format!("swarmlet-build:{}", random_hex()?);
        let mut command = self.build_command(job, arguments, platform, &name)?;
        let (reader, writer) = io::pipe().map_err(failed)?;
        command
            .stdout(writer.try_clone().map_err(failed)?)
            .stderr(writer);
        // The command is dropped at once: it has the other end of the pipe.
        let child = tokio::process::Command::from(command)
            .kill_on_drop(true)
            .spawn();
        let mut child = child.map_err(not_started)?;
        let reader = pipe::Receiver::from_owned_fd(reader.into()).map_err(failed)?;
        let (mut reader, mut last, mut line) =
            (BufReader::new(reader), VecDeque::new(), Vec::new());
        loop {
            line.clear();
            let mut limited = (&mut reader).take(MAX_LINE_BYTES);
            if limited.read_until(b'\n', &mut line).await.map_err(failed)? == 0 {
                break;
            }
            let line = plain(&String::from_utf8_lossy(&line));
            if !line.is_empty() {
                show(&line);
                last.push_back(line);
                last.drain(..last.len().saturating_sub(LAST_LINES));
            }
        }
        match child.wait().await.map_err(failed)? {
            status if status.success() => self.sync().await.map(|()| name),
            status if last.is_empty() => Err(DockerError::Build(vec![format!("docker: {status}")])),
            _ => Err(DockerError::Build(last.into())),
        }
    }

    /// If this machine is a node, its tasks use the built image instead of loading it again.
    async fn sync(&self) -> Result<(), DockerError> {
        let directory = self.ask(&["info", "--format={{.DockerRootDir}}"]).await;
        let directories = directory.into_iter().map(|path| path.trim().into());
        let synced = crate::sync_disks(directories.collect()).await;
        synced.map_err(|error| failed(format_args!("cannot write the image to the disk: {error}")))
    }

    /// Removes the further name of a build. The image keeps its other names.
    pub async fn forget(&self, name: &str) {
        // A name that stays costs only a line in `docker images`.
        let _stays = self.ask(&["image", "rm", "--no-prune", name]).await;
    }

    /// Asks for an image.
    pub(crate) async fn inspect(&self, name: &str) -> Result<Inspected, DockerError> {
        let text = self
            .ask(&["image", "inspect", "--format={{json .}}", "--", name])
            .await
            .map_err(|error| match error.to_string().contains("No such image") {
                true => failed("Docker has no such image: build or pull it first"),
                false => error,
            })?;
        serde_json::from_str(&text)
            .map_err(|error| failed(format_args!("cannot read Docker's response: {error}")))
    }

    /// Copies an image out of the engine: see [`Saved::append`]. `count` gets the number of bytes so far. This blocks.
    pub(crate) fn save(
        &self,
        name: &str,
        into: &mut Saved,
        skip: impl Fn(&str) -> bool,
        count: impl Fn(u64),
    ) -> Result<(), DockerError> {
        let mut messages = self.temporary_file()?;
        let mut command = self.command(&["image", "save", "--", name]);
        command
            .stdout(Stdio::piped())
            .stderr(messages.try_clone().map_err(failed)?);
        let mut child = command.spawn().map_err(not_started)?;
        let from = child.stdout.take().expect("the output is a pipe");
        // After an error, the closed pipe ends the command.
        let bytes = 0;
        let saved = into.append(Counted { from, bytes, count }, skip);
        let status = child.wait().map_err(failed)?;
        let mut text = String::new();
        messages.rewind().map_err(failed)?;
        messages
            .take(MAX_LINE_BYTES)
            .read_to_string(&mut text)
            .map_err(failed)?;
        match saved {
            Err(error @ ImageError::Spool(_)) => Err(error.into()),
            saved if status.success() || (saved.is_err() && text.is_empty()) => Ok(saved?),
            _ => Err(failed(format_args!(
                "`docker save` failed ({status}): {}",
                text.trim()
            ))),
        }
    }

    /// Runs a short command with this input. This blocks.
    pub(crate) fn run(&self, arguments: &[&str], input: Stdio) -> Result<(), DockerError> {
        let output = self.command(arguments).stdin(input).output();
        answer(&output.map_err(not_started)?).map(drop)
    }

    fn build_command(
        &self,
        job: &Job,
        arguments: &[String],
        platform: &str,
        name: &str,
    ) -> Result<Command, DockerError> {
        for (flag, key, builder) in NEWER_FLAGS {
            if self.builder < builder && arguments.iter().any(|one| one.starts_with(flag)) {
                return Err(DockerError::NeedsBuildx(key));
            }
        }
        let mut command = self.command(match self.builder {
            Builder::Classic => &["build", "--force-rm"][..],
            Builder::BuildKit => &["build"],
            Builder::Buildx => &["buildx", "build", "--load"],
        });
        command
            .args([format!("--platform={platform}"), format!("--tag={name}")])
            .args(arguments)
            .envs(job.environment.iter().cloned())
            .envs((self.builder == Builder::BuildKit).then_some(("DOCKER_BUILDKIT", "1")))
            .env("BUILDKIT_PROGRESS", "plain")
            // The cluster stores no attestations, and some engines cannot load them.
            .env("BUILDX_NO_DEFAULT_ATTESTATIONS", "1");
        if let Some(directory) = &job.directory {
            command.current_dir(directory);
        }
        if let Some(input) = &job.input {
            let mut input = input.try_clone().map_err(failed)?;
            input.rewind().map_err(failed)?;
            command.stdin(input);
        }
        Ok(command)
    }

    fn command(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new("docker");
        command
            .args(arguments)
            .envs(self.environment.iter().cloned())
            .stdin(Stdio::null());
        command
    }

    async fn ask(&self, arguments: &[&str]) -> Result<String, DockerError> {
        let mut command = tokio::process::Command::from(self.command(arguments));
        let output = tokio::time::timeout(ANSWER, command.kill_on_drop(true).output()).await;
        let silent = |_| DockerError::Unavailable("the Docker Engine does not respond".to_owned());
        answer(&output.map_err(silent)?.map_err(not_started)?)
    }
}

/// The output of a command, or its last message as the error.
fn answer(output: &Output) -> Result<String, DockerError> {
    if output.status.success() {
        return Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned());
    }
    let said = String::from_utf8_lossy(&output.stderr);
    let said = said.trim().lines().next_back().unwrap_or("no message");
    Err(failed(
        said.trim_start_matches("Error: ")
            .trim_start_matches("Error response from daemon: "),
    ))
}

pub(crate) fn random_hex() -> Result<String, DockerError> {
    let random = ring::rand::generate::<[u8; 8]>(&SystemRandom::new());
    let random = random.map_err(|_| failed("the system random number generator failed"))?;
    Ok(format!("{:016x}", u64::from_le_bytes(random.expose())))
}

struct Counted<R, F> {
    from: R,
    bytes: u64,
    count: F,
}

impl<R: Read, F: Fn(u64)> Read for Counted<R, F> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let length = self.from.read(buffer)?;
        self.bytes += length as u64;
        (self.count)(self.bytes);
        Ok(length)
    }
}

fn refuses_cache(line: &str) -> bool {
    line.to_lowercase().contains("cache export") && line.contains("not supported")
}

/// What a terminal would leave of a line, without colours.
fn plain(line: &str) -> String {
    let line = line.trim_end().rsplit('\r').next().unwrap_or_default();
    let mut parts = line.split("\x1b[");
    let first = parts.next().unwrap_or_default();
    let others = parts.map(|part| {
        part.split_once(|c: char| c.is_ascii_alphabetic())
            .map_or("", |(_, rest)| rest)
    });
    std::iter::once(first)
        .chain(others)
        .collect::<String>()
        .replace('\t', "    ")
}

pub(crate) fn failed(reason: impl std::fmt::Display) -> DockerError {
    DockerError::Failed(reason.to_string())
}

fn not_started(error: io::Error) -> DockerError {
    DockerError::Unavailable(match error.kind() {
        io::ErrorKind::NotFound => "the command docker is not installed".to_owned(),
        _ => format!("cannot run docker: {error}"),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_lose_their_colours_and_what_was_overwritten() {
        assert_eq!(plain("\x1b[91merror: x\x1b[0m\r\n"), "error: x");
        assert_eq!(plain("1 MB\r2 MB\r\r\n"), "2 MB");
        assert_eq!(plain("\x1b[0m\n"), "");
    }

    #[tokio::test]
    async fn a_build_gets_the_builder_of_its_engine_and_leaves_out_a_refused_cache() {
        use std::os::unix::fs::symlink;
        let directory = tempfile::tempdir().unwrap();
        symlink(
            concat!(env!("CARGO_MANIFEST_DIR"), "/src/fake-docker"),
            directory.path().join("docker"),
        )
        .unwrap();
        let environment = vec![("PATH".to_owned(), directory.path().display().to_string())];
        let build = async |builder, arguments: &[&str]| {
            let docker = Docker {
                environment: environment.clone(),
                temporary: PathBuf::new(),
                builder,
            };
            let job = Job {
                arguments: arguments.iter().map(ToString::to_string).collect(),
                ..Job::default()
            };
            let mut lines = Vec::new();
            docker
                .build(&job, "linux/amd64", |line| lines.push(line.to_owned()))
                .await
                .map(|_| lines)
        };
        let lines = build(
            Builder::Buildx,
            &[ENGINE_BUILDER, "--cache-to=type=gha", "."],
        )
        .await
        .unwrap();
        assert!(
            lines[1] == NO_CACHE_EXPORT && lines[2].ends_with(" --builder=desktop-linux ."),
            "{lines:?}"
        );
        let error = build(Builder::Classic, &["--cache-to=type=gha", "."])
            .await
            .unwrap_err();
        assert!(
            error
                .to_string()
                .contains("install the package docker-buildx")
        );
    }

    #[test]
    fn a_key_that_the_builder_lacks_is_named() {
        let job = Job {
            arguments: vec!["--secret=id=a,src=/a".to_owned(), ".".to_owned()],
            ..Job::default()
        };
        let command = |builder| {
            let docker = Docker {
                environment: Vec::new(),
                temporary: PathBuf::new(),
                builder,
            };
            let command = docker.build_command(&job, &job.arguments, "linux/arm64", "n");
            let command = command.map_err(|error| error.to_string())?;
            let words: Vec<_> = command
                .get_args()
                .map(|word| word.to_string_lossy())
                .collect();
            Ok::<_, String>(words.join(" "))
        };
        assert!(
            command(Builder::Classic)
                .unwrap_err()
                .starts_with("secrets needs")
        );
        assert_eq!(
            command(Builder::Buildx).unwrap(),
            "buildx build --load --platform=linux/arm64 --tag=n --secret=id=a,src=/a ."
        );
    }
}
