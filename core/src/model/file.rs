//! Secrets and configs: small files that the cluster stores for containers.
//!
//! They differ only in their limits, and in that commands show the content of a config.
//!
//! ```text
//! secret create ─TLS─▶ leader ─▶ log and state of each manager (sealed on disk)
//!                                       │ session: only files that tasks of the node need
//!                                       ▼
//!               agent: in memory, sealed on disk ─▶ directory in memory ─▶ read-only mounts of one container
//! ```
//!
//! **A version.** The content of a file never changes. `stack deploy` with another content creates a new version with
//! the same name and another id. A specification names a file, and `apply` adds the id of the current version. The
//! service's next deployment therefore replaces its tasks, and a rollback returns to the old content. `core::files`
//! removes an old version once no service, no previous specification, no kept deployment and no task refers to it. A file that a stack no
//! longer has counts as old, too.
//!
//! **A delivery.** The dispatcher sends a node the files of the tasks that may run there (`Task::needs_files`), and
//! says when to forget them. The agent writes them to a directory in memory before it starts the container, and removes
//! them when the container has ended. The process runtime has no mounts, so its tasks find this directory in
//! `SWARMLET_FILES`.
//!
//! **Keys.** Managers seal the whole log (`manager/src/raft/seal.rs`), and agents their files
//! (`agent/src/files/vault.rs`).
//!
//! # Invariants
//!
//! - No call returns the content of a secret. Only an assignment contains it, for a node with a task that needs it.
//! - No name, id or digest is derived from a content. Managers compare contents, clients do not.
//! - No plain content is written to a disk, unless it is in a [variable](super::variable()). `directory` in
//!   `agent/src/runtime/plain_files.rs` accepts only file systems in memory.
//! - `Debug` prints no content, and no error contains any. A daemon or balancer that crashes writes no core dump.
//! - A file in use cannot be removed.
//!
//! # Failures
//!
//! | event | effect |
//! |---|---|
//! | a host reboots without managers | the agent opens its sealed files, and starts the tasks again |
//! | the sealed files are damaged, or the node's key was replaced by hand | the tasks wait until a manager has sent the files again |
//! | the host has no directory in memory | tasks with secrets or configs are rejected, with this reason |
//! | a file is removed, and the service is then rolled back | the rollback is refused, with the file's name |
//!
//! # What an attacker gets
//!
//! | an attacker who has | gets |
//! |---|---|
//! | a copy of a log, a snapshot or the agent's files, without the node's keys | nothing |
//! | a whole disk, or root on a host | the files of this node's tasks; on a manager, all files |
//! | the certificate of a worker | the files of this node's tasks |
//! | the local socket of a manager | all files, because it can start containers; whether a guessed content is right |
//! | another account on a host | nothing |
//!
//! Memory may be swapped out. Only encrypted swap, or none, protects against that.

use std::collections::BTreeMap;
use std::fmt;

use serde::ser::SerializeMap;
use serde::{Serialize, Serializer};

use super::file_template::file_template;
use super::id::FileId;
use super::invalid::{InvalidSpec, invalid};
use super::time::{Timestamp, Version};

/// The maximum length of a name, as in Docker.
const MAX_NAME: usize = 64;

/// Whether a file is secret.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum FileKind {
    /// Its content is never shown.
    Secret,
    /// Its content may be shown.
    Config,
}

impl FileKind {
    /// Both kinds.
    pub const ALL: [Self; 2] = [Self::Secret, Self::Config];

    /// The name of the kind, which is also that of its commands.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Secret => "secret",
            Self::Config => "config",
        }
    }

    /// The maximum size of a content, as in Docker.
    #[must_use]
    pub fn max_bytes(self) -> usize {
        match self {
            Self::Secret => 500 << 10,
            Self::Config => 1000 << 10,
        }
    }

    /// The directory of files whose path in the container is relative, as in Docker.
    pub(super) fn folder(self) -> &'static str {
        match self {
            Self::Secret => "/run/secrets/",
            Self::Config => "/",
        }
    }
}

impl fmt::Display for FileKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// One version of a secret or a config, as it is stored in the replicated state. Its content never changes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct StoredFile {
    /// Its identifier. It is random, because a digest would allow to test guesses of the content.
    #[serde(rename = "ID")]
    pub id: FileId,
    /// Whether it is secret.
    #[serde(skip)]
    pub kind: FileKind,
    /// Index of the last change.
    pub version: Version,
    /// When it was created.
    pub created_at: Timestamp,
    /// Whether a newer version has replaced it, or its stack no longer has it. Only services that already use it still
    /// refer to it.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub replaced: bool,
    /// The user's specification.
    pub spec: FileSpec,
}

/// What the user asks for.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct FileSpec {
    /// Its name. Among the current versions of a kind it is unique.
    pub name: String,
    /// Labels.
    pub labels: BTreeMap<String, String>,
    /// The content.
    #[serde(skip)]
    pub content: Content,
    /// Whether the content is a [template](super::file_template()).
    #[serde(
        rename = "Templating",
        skip_serializing_if = "std::ops::Not::not",
        serialize_with = "templating"
    )]
    pub is_template: bool,
}

/// What a node gets of a file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Delivered {
    /// The content as it is stored.
    pub content: Content,
    /// Whether the node fills it in for each task.
    pub is_template: bool,
}

/// The content of a secret or a config. It is never printed.
#[derive(Clone, PartialEq, Eq, Default)]
pub struct Content(pub Vec<u8>);

impl fmt::Debug for Content {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Content(…)")
    }
}

/// A secret or a config as a file in a container.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FileReference {
    /// The name of the secret or config.
    pub name: String,
    /// The version. `None` means the current one, which [`apply`](crate::apply) fills in.
    pub id: Option<FileId>,
    /// The path in the container. It is absolute in the normal form.
    pub target: String,
    /// The owner.
    pub uid: u32,
    /// The group.
    pub gid: u32,
    /// The permissions.
    pub mode: u32,
}

impl FileReference {
    /// The permissions of a file for which none were given, as in Docker.
    pub const DEFAULT_MODE: u32 = 0o444;

    /// The current version of a secret or a config, with Docker's defaults.
    #[must_use]
    pub fn new(name: &str) -> Self {
        Self {
            name: name.to_owned(),
            id: None,
            target: name.to_owned(),
            uid: 0,
            gid: 0,
            mode: Self::DEFAULT_MODE,
        }
    }

    /// Makes the path absolute, as [`ServiceSpec::normalize`](super::ServiceSpec::normalize) does.
    pub fn normalize(&mut self, kind: FileKind) {
        if !self.target.starts_with('/') {
            self.target.insert_str(0, kind.folder());
        }
    }
}

impl FileSpec {
    /// Docker's name for the syntax of templates.
    pub const TEMPLATE_DRIVER: &str = "golang";

    /// Whether containers get the same file from both.
    #[must_use]
    pub fn has_content_of(&self, other: &Self) -> bool {
        (&self.content, self.is_template) == (&other.content, other.is_template)
    }

    /// Checks everything that does not depend on the rest of the cluster.
    ///
    /// # Errors
    /// [`InvalidSpec`] with the first problem. It never contains the content.
    pub fn validate(&self, kind: FileKind) -> Result<(), InvalidSpec> {
        if !is_name(&self.name) {
            return invalid(format!(
                "invalid {kind} name {:?}: expected 1 to {MAX_NAME} letters, digits, '-', '_' or '.', the first and \
                 last a letter or digit",
                self.name
            ));
        }
        let (size, most) = (self.content.0.len(), kind.max_bytes());
        if size > most {
            return invalid(format!(
                "{kind} {} is too large: at most {} KiB",
                self.name,
                most >> 10
            ));
        }
        if let Some(source) = self.unread_source().filter(|_| kind == FileKind::Secret) {
            return super::AwsSecret::parse(source).map(drop);
        }
        // An empty secret is the result of a command that failed, and not what the user wants.
        if size == 0 && kind == FileKind::Secret {
            return invalid(format!("secret {} is empty", self.name));
        }
        if self.is_template
            && let Err(error) = file_template(&self.content.0)
        {
            return invalid(format!("{kind} {}: {error}", self.name));
        }
        Ok(())
    }
}

/// Docker's rule for names.
pub(super) fn is_name(name: &str) -> bool {
    let bytes = name.as_bytes();
    let is_inner = |b: &u8| b.is_ascii_alphanumeric() || matches!(b, b'-' | b'_' | b'.');
    bytes.len() <= MAX_NAME
        && bytes.first().is_some_and(u8::is_ascii_alphanumeric)
        && bytes.last().is_some_and(u8::is_ascii_alphanumeric)
        && bytes.iter().all(is_inner)
}

/// Serialises a template's driver as Docker's API does.
fn templating<S: Serializer>(_: &bool, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_map([("Name", FileSpec::TEMPLATE_DRIVER)])
}

/// Serialises secrets as Docker's API does: `[{"File":{…},"SecretID":"…","SecretName":"key"}]`.
pub(super) fn secrets<S: Serializer>(
    files: &[FileReference],
    serializer: S,
) -> Result<S::Ok, S::Error> {
    serializer.collect_seq(files.iter().map(|file| Shown(FileKind::Secret, file)))
}

/// Serialises configs as Docker's API does.
pub(super) fn configs<S: Serializer>(
    files: &[FileReference],
    serializer: S,
) -> Result<S::Ok, S::Error> {
    serializer.collect_seq(files.iter().map(|file| Shown(FileKind::Config, file)))
}

struct Shown<'a>(FileKind, &'a FileReference);

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Place<'a> {
    name: &'a str,
    #[serde(rename = "UID")]
    uid: String,
    #[serde(rename = "GID")]
    gid: String,
    mode: u32,
}

impl Serialize for Shown<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let Self(kind, file) = self;
        let (id, name) = match kind {
            FileKind::Secret => ("SecretID", "SecretName"),
            FileKind::Config => ("ConfigID", "ConfigName"),
        };
        let place = Place {
            name: &file.target,
            uid: file.uid.to_string(),
            gid: file.gid.to_string(),
            mode: file.mode,
        };
        let mut map = serializer.serialize_map(None)?;
        map.serialize_entry("File", &place)?;
        if let Some(version) = &file.id {
            map.serialize_entry(id, version)?;
        }
        map.serialize_entry(name, &file.name)?;
        map.end()
    }
}

#[cfg(test)]
#[path = "file_tests.rs"]
mod tests;
