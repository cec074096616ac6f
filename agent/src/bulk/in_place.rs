//! Replaces the content of a volume that has its own disk: its directory is a link or a mount point, and must stay.
//!
//! The data is staged in a hidden directory of the volume, which no backup includes. The entries at the top then move one
//! by one. A mark in the staging volume says in which direction, so both directions can be repeated after a crash:
//!
//! ```text
//! no mark:    VOLUME/*                HIDDEN/new/*
//! emptying:   VOLUME/* ─▶ HIDDEN/old/*
//! filling:    HIDDEN/new/* ─▶ VOLUME/*             and HIDDEN/new goes last
//! ```
//!
//! A container that runs as root can change the hidden directory until it is stopped. So no link is followed there, and the
//! staged files are counted again before the first change.

use std::fs::{self, DirBuilder, File};
use std::io;
use std::os::unix::fs::{DirBuilderExt, MetadataExt, symlink};
use std::path::{Path, PathBuf};

use swarmlet_archive::tree::{STAGING_PREFIX, Totals, copy_rights, unpack_counted};
use swarmlet_removal::{MountPoints, remove_tree};

use super::disk::usage;
use super::open_volume::note_replacement;
use crate::runtime::filling::{inside, open_directory};

/// Names in the staging volume: a link to the hidden directory, the number of staged files, and the marks.
const LINK: &str = "in-place";
const COUNT: &str = "files";
const EMPTYING: &str = "emptying";
const FILLING: &str = "filling";

/// The staged data of one operation.
#[derive(Debug)]
pub(super) struct InPlace {
    staging: PathBuf,
    volume: PathBuf,
    hidden: PathBuf,
}

/// Whether a rename cannot replace the directory of a volume with one from `staging`.
pub(super) fn has_own_disk(volume: &Path, staging: &Path) -> io::Result<bool> {
    if !volume.try_exists()? {
        return Ok(volume.is_symlink());
    }
    let points = MountPoints::read()?;
    // Subvolumes of Btrfs differ only in their devices.
    let disk = |path: &Path| -> io::Result<_> {
        Ok((
            points.containing(&fs::canonicalize(path)?),
            fs::metadata(path)?.dev(),
        ))
    };
    Ok(volume.is_symlink() || disk(volume)? != disk(staging)?)
}

impl InPlace {
    pub(super) fn create(staging: &Path, volume: &Path, operation: &str) -> io::Result<Self> {
        let hidden = volume.join(format!("{STAGING_PREFIX}{operation}"));
        // The link comes first, so that the clean-up finds what a crash leaves.
        symlink(&hidden, staging.join(LINK))?;
        File::open(staging)?.sync_all()?;
        DirBuilder::new()
            .mode(0o700)
            .create(&hidden)
            .map_err(|error| {
                let text = format!(
                    "cannot write to {volume:?}, which is a link or a mount point: {error}"
                );
                io::Error::new(error.kind(), text)
            })?;
        let created = Self {
            staging: staging.to_owned(),
            volume: volume.to_owned(),
            hidden,
        };
        created.create_part("new").map(|_| created)
    }

    /// `None` if the data is staged in the staging volume itself.
    pub(super) fn open(staging: &Path) -> io::Result<Option<Self>> {
        let hidden = match fs::read_link(staging.join(LINK)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            hidden => hidden?,
        };
        Ok(Some(Self {
            staging: staging.to_owned(),
            volume: hidden.parent().unwrap_or(&hidden).to_owned(),
            hidden,
        }))
    }

    pub(super) fn incoming(&self) -> io::Result<File> {
        self.part("new")?.ok_or_else(|| self.missing())
    }

    pub(super) fn replaced(&self) -> io::Result<File> {
        self.part("old")?.ok_or_else(|| self.missing())
    }

    /// Applies a stream. What another program deletes meanwhile is not in the count, so the installation notices it.
    pub(super) fn unpack(&self, stream: impl io::Read) -> io::Result<Totals> {
        let incoming = self.incoming()?;
        let (totals, growth) =
            unpack_counted(stream, &inside(&incoming)).map_err(io::Error::other)?;
        self.record(self.expected_files()?.saturating_add_signed(growth))?;
        Ok(totals)
    }

    /// Takes the staged files as complete.
    pub(super) fn count(&self) -> io::Result<()> {
        self.record(self.staged_files()?)
    }

    fn expected_files(&self) -> io::Result<u64> {
        match fs::read_to_string(self.staging.join(COUNT)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(0),
            text => text?.parse().map_err(io::Error::other),
        }
    }

    fn record(&self, files: u64) -> io::Result<()> {
        let path = self.staging.join(COUNT);
        fs::write(&path, files.to_string())?;
        File::open(path)?.sync_all()?;
        File::open(&self.staging)?.sync_all()
    }

    pub(super) fn has_begun(&self) -> io::Result<bool> {
        Ok(self.is_marked(EMPTYING)? || self.is_marked(FILLING)?)
    }

    pub(super) fn install(&self) -> io::Result<()> {
        let volume = File::open(&self.volume)?;
        if !self.has_begun()? {
            self.begin(&volume)?;
        }
        if self.is_marked(EMPTYING)? {
            self.move_entries(&volume, &self.replaced()?)?;
            self.change_mark(EMPTYING, FILLING)?;
        }
        // Without its disk, the volume would look installed.
        self.replaced()?;
        if let Some(incoming) = self.part("new")? {
            self.move_entries(&incoming, &volume)?;
            copy_rights(&incoming, &volume).map_err(io::Error::other)?;
            volume.sync_all()?;
            remove_tree(inside(&self.open_hidden()?).join("new"))?;
        }
        Ok(())
    }

    pub(super) fn undo(&self) -> io::Result<()> {
        if !self.has_begun()? {
            return Ok(());
        }
        let (volume, replaced) = (File::open(&self.volume)?, self.replaced()?);
        if self.is_marked(FILLING)? {
            self.move_entries(&volume, &self.create_part("new")?)?;
            self.change_mark(FILLING, EMPTYING)?;
        }
        self.move_entries(&replaced, &volume)?;
        copy_rights(&replaced, &volume).map_err(io::Error::other)?;
        volume.sync_all()?;
        self.remove_marks()
    }

    /// Deletes the staged and the replaced data.
    pub(super) fn clear(&self) -> io::Result<()> {
        // Half-deleted data must not look like one of the states.
        self.remove_marks()?;
        remove_tree(&self.hidden)
    }

    fn begin(&self, volume: &File) -> io::Result<()> {
        if self.staged_files()? != self.expected_files()? {
            return Err(io::Error::other(format!(
                "a program has added or deleted files in {:?}: scale its service to 0, and try again",
                self.hidden
            )));
        }
        remove_tree(inside(&self.open_hidden()?).join("old"))?;
        let replaced = self.create_part("old")?;
        copy_rights(volume, &replaced).map_err(io::Error::other)?;
        replaced.sync_all()?;
        File::create(self.staging.join(EMPTYING))?;
        File::open(&self.staging)?.sync_all()
    }

    fn staged_files(&self) -> io::Result<u64> {
        Ok(usage(inside(&self.incoming()?))?.files)
    }

    /// Moves all entries but the hidden directory, durably.
    fn move_entries(&self, from: &File, to: &File) -> io::Result<()> {
        note_replacement(&self.volume)?;
        let entries = fs::read_dir(inside(from))?.map(|entry| Ok(entry?.file_name()));
        for name in entries.collect::<io::Result<Vec<_>>>()? {
            if Some(name.as_os_str()) != self.hidden.file_name() {
                fs::rename(inside(from).join(&name), inside(to).join(&name)).map_err(|error| {
                    io::Error::new(error.kind(), format!("cannot move {name:?}: {error}"))
                })?;
            }
        }
        to.sync_all()?;
        from.sync_all()?;
        note_replacement(&self.volume)
    }

    fn is_marked(&self, mark: &str) -> io::Result<bool> {
        self.staging.join(mark).try_exists()
    }

    fn change_mark(&self, from: &str, to: &str) -> io::Result<()> {
        fs::rename(self.staging.join(from), self.staging.join(to))?;
        File::open(&self.staging)?.sync_all()
    }

    fn remove_marks(&self) -> io::Result<()> {
        for mark in [EMPTYING, FILLING] {
            remove_tree(self.staging.join(mark))?;
        }
        File::open(&self.staging)?.sync_all()
    }

    fn open_hidden(&self) -> io::Result<File> {
        open_directory(&self.hidden)?.ok_or_else(|| self.missing())
    }

    fn part(&self, name: &str) -> io::Result<Option<File>> {
        open_directory(&inside(&self.open_hidden()?).join(name))
    }

    fn create_part(&self, name: &str) -> io::Result<File> {
        if self.part(name)?.is_none() {
            let hidden = self.open_hidden()?;
            fs::create_dir(inside(&hidden).join(name))?;
            hidden.sync_all()?;
        }
        self.part(name)?.ok_or_else(|| self.missing())
    }

    fn missing(&self) -> io::Error {
        io::Error::other(format!(
            "the data in {:?} is missing: check that the volume's disk is mounted",
            self.hidden
        ))
    }
}

#[cfg(test)]
#[path = "in_place_tests.rs"]
mod tests;
