//! Opens a backup on this computer, to restore it or before it is replaced.

use std::io::{self, IsTerminal};
use std::path::{Path, PathBuf};
use std::pin::Pin;

use anyhow::{Context, Result, bail, ensure};
use swarmlet_archive::sealed::{self, Subject};
use swarmlet_core::backup_sets::{Item, parse_time, time_name};
use tokio::fs::File;
use tokio::io::{AsyncRead, AsyncReadExt};

use super::backup_key;
use crate::client::Client;

/// What is sent to the manager.
pub(super) struct BackupFile {
    pub(super) content: Pin<Box<dyn AsyncRead>>,
    /// Whether opening it again gives the same bytes.
    pub(super) can_repeat: bool,
    /// The length of a difference, after which the content has its base.
    pub(super) difference_bytes: Option<u64>,
}

impl BackupFile {
    pub(super) async fn open(path: &str) -> Result<Self> {
        if path == "-" {
            ensure!(
                !io::stdin().is_terminal(),
                "standard input is a terminal: pipe the backup into the command, or specify a file instead of -"
            );
            return Ok(Self {
                content: Box::pin(tokio::io::stdin()),
                can_repeat: false,
                difference_bytes: None,
            });
        }
        let set = path
            .rsplit('/')
            .find(|name| parse_time(name).is_some())
            .unwrap_or("SET");
        let stored = format!(
            "for a backup that `swarmlet cluster backups ls` lists, pass --set {set} instead of the path"
        );
        let file = match File::open(path).await {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                bail!("there is no such file on this computer: {stored}")
            }
            file => file?,
        };
        let found = file.metadata().await?;
        ensure!(
            !found.is_dir(),
            "it is a directory: {stored}; for other backups, specify one backup file, such as \
             20261226T031500Z/volumes/VOLUME.backup; only if it contains the volume's own files, pack them with `tar \
             -C {path} -cf FILE .`"
        );
        let Some(base) = base_of(Path::new(path)) else {
            return Ok(Self {
                content: Box::pin(file),
                can_repeat: found.is_file(),
                difference_bytes: None,
            });
        };
        let unreadable = || {
            format!(
                "it has only the changes since an earlier backup, which must be at {}",
                base.display()
            )
        };
        let base = File::open(&base).await.with_context(unreadable)?;
        Ok(Self {
            content: Box::pin(file.chain(base)),
            can_repeat: true,
            difference_bytes: Some(found.len()),
        })
    }
}

/// Fails if a backup of `subject` must not replace the file. Errors of other paths are left to the attempt to write.
pub(super) async fn check_replaceable(
    path: &Path,
    subject: &Subject,
    client: &Client,
) -> Result<()> {
    if !path
        .metadata()
        .is_ok_and(|found| found.is_file() && found.len() > 0)
    {
        return Ok(());
    }
    let key = backup_key::fetch(client).await?;
    std::fs::File::open(path)
        .and_then(|file| sealed::check_replaceable(file, &key, subject))
        .with_context(|| format!("cannot write {}", path.display()))
}

/// Where the base is, if the set around a file says that it has one.
fn base_of(path: &Path) -> Option<PathBuf> {
    let path = path.canonicalize().ok()?;
    let backup = Item::of_volume_file(path.file_name()?.to_str()?)?;
    let time = path
        .parent()?
        .read_dir()
        .ok()?
        .flatten()
        .find_map(
            |entry| match Item::of_volume_file(entry.file_name().to_str()?)? {
                Item::Base(name, time) if backup.volume() == Some(&name) => Some(time),
                _ => None,
            },
        )?;
    Some(
        path.ancestors()
            .nth(3)?
            .join(time_name(time))
            .join(backup.name()),
    )
}
