//! Holds the directory of a volume that containers use, and notices if it is not the volume's data.

use std::fs::{self, File};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use rustix::fs::{AtFlags, StatxAttributes, StatxFlags, statx};

use crate::random::random;

/// A file next to the directory of a volume. It changes whenever a restore moves files inside that directory.
const REPLACEMENT: &str = "swarmlet-replacement";

/// The descriptor keeps a network file system available, even if the engine detaches it with its last container.
pub(super) struct OpenVolume {
    directory: File,
    /// Where the engine has the files.
    pub(super) place: PathBuf,
    pub(super) is_mounted: bool,
    replacement: Option<Vec<u8>>,
}

/// Makes [`OpenVolume::check_same`] fail for those who have the volume open.
pub(super) fn note_replacement(place: &Path) -> io::Result<()> {
    fs::write(place.with_file_name(REPLACEMENT), random().to_string())
}

fn last_replacement(place: &Path) -> Option<Vec<u8>> {
    fs::read(place.with_file_name(REPLACEMENT)).ok()
}

impl OpenVolume {
    pub(super) fn plain(place: PathBuf) -> io::Result<Self> {
        Ok(Self {
            replacement: last_replacement(&place),
            directory: File::open(&place)?,
            place,
            is_mounted: false,
        })
    }

    /// Without its mount, the place is an empty directory, which would make a valid backup.
    pub(super) fn mounted(name: &str, place: PathBuf) -> io::Result<Self> {
        let is_mount = |directory: &File| {
            let found = statx(directory, c"", AtFlags::EMPTY_PATH, StatxFlags::empty());
            found.is_ok_and(|found| found.stx_attributes.contains(StatxAttributes::MOUNT_ROOT))
        };
        match File::open(&place) {
            Ok(directory) if is_mount(&directory) => Ok(Self {
                directory,
                place,
                is_mounted: true,
                replacement: None,
            }),
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                Err(io::Error::other(format!(
                    "cannot open volume {name}: {error}: check that its server gives root access to the files"
                )))
            }
            _ => Err(io::Error::other(format!(
                "volume {name} is not mounted at {place:?}: try again while its task runs; if its driver has no such \
                 mount, copy the files with the tools of that storage"
            ))),
        }
    }

    pub(super) fn path(&self) -> PathBuf {
        format!("/proc/self/fd/{}", self.directory.as_raw_fd()).into()
    }

    /// A restore renames the directory, and then deletes its files. To a pass, those would only seem to vanish.
    pub(super) fn check_same(&self) -> io::Result<()> {
        let own = self.directory.metadata()?;
        let is_at_place = || {
            fs::metadata(&self.place)
                .is_ok_and(|now| (now.dev(), now.ino()) == (own.dev(), own.ino()))
        };
        if self.is_mounted || (is_at_place() && self.replacement == last_replacement(&self.place)) {
            return Ok(());
        }
        Err(io::Error::other(
            "the volume was restored or removed meanwhile: try again",
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn neither_an_empty_mount_point_nor_a_replaced_directory_is_the_data() {
        let top = tempfile::tempdir().unwrap();
        let place = top.path().join("_data");
        fs::create_dir(&place).unwrap();
        assert!(OpenVolume::mounted("media", place.clone()).is_err());
        assert!(OpenVolume::mounted("media", "/proc".into()).is_ok());
        let volume = OpenVolume::plain(place.clone()).unwrap();
        volume.check_same().unwrap();
        note_replacement(&place).unwrap();
        volume.check_same().unwrap_err();
        let volume = OpenVolume::plain(place.clone()).unwrap();
        fs::rename(&place, top.path().join("old")).unwrap();
        fs::create_dir(&place).unwrap();
        volume.check_same().unwrap_err();
    }
}
