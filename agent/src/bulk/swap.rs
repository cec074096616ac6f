//! Replaces the directory of a volume with staged data, so that a crash at any point loses nothing.
//!
//! ```text
//! staged:     VOLUME   STAGING/new
//! between:             STAGING/new   STAGING/old
//! installed:  VOLUME                 STAGING/old
//! ```
//!
//! Each step between these states is one `rename`, and the names that exist say which state it is. Both directions can
//! therefore be repeated. `RENAME_EXCHANGE` would need one call, but not every file system has it, and a repetition could
//! not tell which side is which.
//!
//! A volume with its own disk keeps its directory: see `in_place.rs`.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use swarmlet_archive::tree;
use swarmlet_removal::remove_tree;

use super::in_place::{InPlace, has_own_disk};
use crate::runtime::filling::inside;
use crate::runtime::inner_directories::copy;

/// The directory of the staging volume, which keeps the data of one operation for one volume.
#[derive(Debug, Clone)]
pub(super) struct Staging(pub(super) PathBuf);

impl Staging {
    /// Makes a place for incoming data, on the disk of the volume that it will replace.
    pub(super) fn prepare(&self, replaced: Option<&Path>, operation: &str) -> io::Result<()> {
        match replaced {
            Some(volume) if has_own_disk(volume, &self.0)? => {
                InPlace::create(&self.0, volume, operation).map(drop)
            }
            _ => fs::create_dir(self.incoming()),
        }
    }

    pub(super) fn is_in_place(&self) -> io::Result<bool> {
        Ok(InPlace::open(&self.0)?.is_some())
    }

    /// Reads the directory with the data that the operation brings.
    pub(super) fn read<T>(&self, read: impl FnOnce(&Path) -> io::Result<T>) -> io::Result<T> {
        match InPlace::open(&self.0)? {
            Some(staged) => read(&inside(&staged.incoming()?)),
            None => read(&self.incoming()),
        }
    }

    /// Applies a stream to that directory.
    pub(super) fn unpack(&self, stream: impl io::Read) -> io::Result<tree::Totals> {
        match InPlace::open(&self.0)? {
            Some(staged) => staged.unpack(stream),
            None => tree::unpack(stream, &self.incoming()).map_err(io::Error::other),
        }
    }

    fn incoming(&self) -> PathBuf {
        self.0.join("new")
    }

    fn replaced(&self) -> PathBuf {
        self.0.join("old")
    }

    /// Whether the volume may no longer have its own data.
    pub(super) fn has_begun(&self) -> io::Result<bool> {
        match InPlace::open(&self.0)? {
            Some(staged) => staged.has_begun(),
            None => self.replaced().try_exists(),
        }
    }

    /// Records that the node had no such volume, before the operation creates it.
    pub(super) fn note_creation(&self) -> io::Result<()> {
        File::create(self.0.join("created")).map(drop)
    }

    pub(super) fn has_created(&self) -> io::Result<bool> {
        self.0.join("created").try_exists()
    }

    /// Records that the incoming data is a backup of files, and no dump.
    pub(super) fn note_unpacking(&self) -> io::Result<()> {
        File::create(self.0.join("unpacked"))?;
        File::open(&self.0)?.sync_all()
    }

    pub(super) fn is_unpacked(&self) -> io::Result<bool> {
        self.0.join("unpacked").try_exists()
    }

    pub(super) fn install(&self, volume: &Path) -> io::Result<()> {
        if let Some(staged) = InPlace::open(&self.0)? {
            return staged.install();
        }
        if !self.has_begun()? {
            // Without it, the volume would be left without a directory.
            fs::metadata(self.incoming())?;
            if has_own_disk(volume, &self.0)? {
                return Err(io::Error::other(format!(
                    "{volume:?} is a link or a mount point, but the data was staged on another disk: upgrade all managers, \
                     and try again"
                )));
            }
            rename(volume, &self.replaced())?;
        }
        if self.incoming().try_exists()? {
            rename(&self.incoming(), volume)?;
        }
        Ok(())
    }

    pub(super) fn undo(&self, volume: &Path) -> io::Result<()> {
        if let Some(staged) = InPlace::open(&self.0)? {
            return staged.undo();
        }
        if !self.has_begun()? {
            return Ok(());
        }
        if !self.incoming().try_exists()? {
            rename(volume, &self.incoming())?;
        }
        rename(&self.replaced(), volume)
    }

    /// Takes the directory of another volume as the incoming data, and leaves an empty one there.
    pub(super) fn take(&self, scratch: &Path) -> io::Result<()> {
        if let Some(staged) = InPlace::open(&self.0)? {
            self.read(|incoming| copy(scratch, incoming))?;
            staged.count()?;
            remove_tree(scratch)?;
            return fs::create_dir(scratch);
        }
        rustix::fs::syncfs(File::open(scratch)?)?;
        rename(scratch, &self.incoming())?;
        fs::create_dir(scratch)
    }

    /// Whether the installation has replaced any file.
    pub(super) fn has_replaced(&self) -> io::Result<bool> {
        if !self.has_begun()? {
            return Ok(false);
        }
        match InPlace::open(&self.0)? {
            Some(staged) => has_file(&inside(&staged.replaced()?)),
            None => has_file(&self.replaced()),
        }
    }

    /// Makes the replaced data the directory of an empty volume.
    pub(super) fn keep_replaced(&self, volume: &Path) -> io::Result<()> {
        match InPlace::open(&self.0)? {
            Some(staged) => copy(&inside(&staged.replaced()?), volume),
            None => rename(&self.replaced(), volume),
        }
    }

    /// Deletes all data. The engine would cross mounts, and exceed the time limit of a call.
    pub(super) fn clear(&self) -> io::Result<()> {
        if let Some(staged) = InPlace::open(&self.0)? {
            return staged.clear();
        }
        // Half-deleted data must not look like one of the states.
        let trash = self.0.join("trash");
        fs::create_dir_all(&trash)?;
        for (name, directory) in [("old", self.replaced()), ("new", self.incoming())] {
            if directory.try_exists()? {
                rename(&directory, &trash.join(name))?;
            }
        }
        remove_tree(trash)
    }
}

/// Whether a tree has anything but directories.
fn has_file(top: &Path) -> io::Result<bool> {
    let mut directories = vec![top.to_owned()];
    while let Some(directory) = directories.pop() {
        for entry in fs::read_dir(directory)? {
            let entry = entry?;
            if !entry.file_type()?.is_dir() {
                return Ok(true);
            }
            directories.push(entry.path());
        }
    }
    Ok(false)
}

/// Renames durably.
fn rename(from: &Path, to: &Path) -> io::Result<()> {
    let renamed = fs::rename(from, to).and_then(|()| {
        let mut parents = [to, from].into_iter().filter_map(Path::parent);
        parents.try_for_each(|parent| File::open(parent)?.sync_all())
    });
    renamed.map_err(|error| {
        let text = format!(
            "cannot rename {} to {}: {error}",
            from.display(),
            to.display()
        );
        io::Error::new(error.kind(), text)
    })
}

#[cfg(test)]
mod tests {
    use swarmlet_test_support::isolated::{isolated, run};

    use super::*;

    /// A volume with the file `old`, and staged data with the file `new`, after so many renames of an installation.
    fn cut_off(root: &Path, renames: usize) -> (Staging, PathBuf) {
        let (staging, volume) = (Staging(root.join("staging")), root.join("_data"));
        for (directory, file) in [(&volume, "old"), (&staging.incoming(), "new")] {
            fs::create_dir_all(directory).unwrap();
            fs::write(directory.join(file), "").unwrap();
        }
        let steps = [
            (volume.clone(), staging.replaced()),
            (staging.incoming(), volume.clone()),
        ];
        for (from, to) in steps.into_iter().take(renames) {
            fs::rename(from, to).unwrap();
        }
        (staging, volume)
    }

    fn names(directory: &Path) -> Vec<String> {
        let entries = fs::read_dir(directory).unwrap();
        let names = entries.map(|entry| entry.unwrap().file_name().into_string().unwrap());
        names.collect()
    }

    #[test]
    fn both_directions_continue_after_a_crash_at_any_point() {
        for renames in 0..=2 {
            for expected in ["new", "old"] {
                let root = tempfile::tempdir().unwrap();
                let (staging, volume) = cut_off(root.path(), renames);
                if renames == 1 {
                    // An engine that starts may create the missing directory.
                    fs::create_dir(&volume).unwrap();
                }
                for _ in 0..2 {
                    match expected {
                        "new" => staging.install(&volume).unwrap(),
                        _ => staging.undo(&volume).unwrap(),
                    }
                    assert_eq!(names(&volume), [expected], "after {renames}");
                }
                assert_eq!(staging.has_begun().unwrap(), expected == "new");
                staging.clear().unwrap();
                assert!(names(&staging.0).is_empty());
                // A request of a former leader that arrives late changes nothing.
                staging.install(&volume).unwrap_err();
                staging.undo(&volume).unwrap();
                assert_eq!(names(&volume), [expected]);
            }
        }
    }

    #[test]
    fn empty_directories_are_not_worth_keeping() {
        let root = tempfile::tempdir().unwrap();
        let (staging, _) = cut_off(root.path(), 2);
        let old = staging.replaced();
        fs::create_dir_all(old.join("a/b")).unwrap();
        fs::rename(old.join("old"), old.join("a/b/old")).unwrap();
        assert!(staging.has_replaced().unwrap());
        fs::remove_file(old.join("a/b/old")).unwrap();
        assert!(!staging.has_replaced().unwrap());
    }

    /// Version 0.5.0 moved a mount away with the replaced data, and then failed to delete its mount point.
    #[test]
    fn as_root_a_mount_in_old_trash_keeps_its_files() {
        isolated(|| {
            let root = tempfile::tempdir().unwrap();
            let staging = Staging(root.path().to_owned());
            let disk = staging.0.join("trash/old/disk");
            fs::create_dir_all(&disk).unwrap();
            run(&format!("mount -t tmpfs none {}", disk.display()));
            fs::write(disk.join("photo"), "").unwrap();
            let error = staging.clear().unwrap_err();
            assert_eq!(error.kind(), io::ErrorKind::ResourceBusy);
            assert_eq!(names(&disk), ["photo"]);
            run(&format!("umount {}", disk.display()));
            staging.clear().unwrap();
            assert!(names(&staging.0).is_empty());
        });
    }
}
