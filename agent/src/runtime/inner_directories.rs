//! Moves the files of an anonymous volume into a directory of a mount. `docker/inner_volumes.rs` has the design.
//!
//! On one file system, a single `rename` carries the data over. Otherwise it is copied next to its place, renamed, and the
//! source is then marked as settled. A repetition before that mark copies again. What was at the place gets the suffix
//! `.hidden-N`: the anonymous volume has hidden it all along.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{MetadataExt, fchown};
use std::path::Path;
use std::sync::{Mutex, PoisonError};

use swarmlet_archive::tree::{self, Source};

use super::filling::{in_the_way, inside, open_directory, subdirectory};

/// The directory of a mount with a subdirectory for each task name that does not use the path itself.
pub(crate) const OF_TASKS: &str = ".swarmlet-tasks";

/// A file next to the data of an anonymous volume: that data was carried over, or is outdated.
const SETTLED: &str = "swarmlet-settled";

/// A copy has this name until it is complete.
const INCOMING: &str = ".swarmlet-incoming";

/// A start, a removal and a backup may want the same data at once.
static MOVING: Mutex<()> = Mutex::new(());

/// Whether the directory of an anonymous volume has entries. One that cannot be seen may have some.
pub(super) fn has_files(data: &Path) -> bool {
    match fs::read_dir(data) {
        Ok(mut entries) => entries.next().is_some(),
        // It is missing for a moment after its `rename`.
        Err(error) => error.kind() != ErrorKind::NotFound || !data.with_file_name("").is_dir(),
    }
}

/// Whether an anonymous volume has data to carry over.
pub(super) fn is_pending(data: &Path) -> bool {
    has_files(data) && !is_settled(data)
}

/// Whether the data of an anonymous volume was carried over, or is outdated.
pub(super) fn is_settled(data: &Path) -> bool {
    data.with_file_name(SETTLED).exists()
}

/// Records that the data of an anonymous volume must not be carried over from now on.
pub(super) fn settle(data: &Path) -> io::Result<()> {
    let mark = data.with_file_name(SETTLED);
    if mark.exists() {
        return Ok(());
    }
    match File::create(&mark) {
        // The volume is gone.
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        created => created.and_then(|_| File::open(data.with_file_name(""))?.sync_all()),
    }
}

/// Whether the daemon may create files of other users in a directory. An NFS export with `root_squash` forbids that.
pub(super) fn takes_owners(root: &Path) -> bool {
    let path = root.join(format!(".swarmlet-probe-{:x}", crate::random::random()));
    let tried = File::create_new(&path).and_then(|file| {
        let given = fchown(file, Some(1), Some(1));
        fs::remove_file(&path).and(given)
    });
    !tried.is_err_and(|error| error.kind() == ErrorKind::PermissionDenied)
}

/// Makes `data` the directory `subpath` of `root`.
pub(super) fn carry(data: &Path, root: &Path, subpath: &str) -> io::Result<()> {
    let _alone = MOVING.lock().unwrap_or_else(PoisonError::into_inner);
    if !is_pending(data) {
        return Ok(());
    }
    let (parent, name) = open_parent(root, subpath)?;
    let place = inside(&parent).join(name);
    if fs::remove_dir(&place).is_err() && place.symlink_metadata().is_ok() {
        let mut names = (1..=u16::MAX).map(|n| place.with_file_name(format!("{name}.hidden-{n}")));
        let free = names.find(|path| path.symlink_metadata().is_err());
        fs::rename(&place, free.ok_or(ErrorKind::AlreadyExists)?)?;
    }
    transfer(data, &parent, name)?;
    settle(data)
}

/// Creates the directory `subpath` of `root`. While it is empty, it gets the owner, mode and entries of `of_image`, as an
/// empty volume does. The directory itself stays, because a running container may have mounted it.
/// Returns whether it has other files than the image's. These stay as they are: they may be a database.
pub(super) fn provide(of_image: &Path, root: &Path, subpath: &str) -> io::Result<bool> {
    let (parent, name) = open_parent(root, subpath)?;
    let own = subdirectory(&parent, name)?.ok_or_else(|| in_the_way(name))?;
    if has_files(&inside(&own)) {
        return Ok(has_other_files(&inside(&own), of_image));
    }
    let _alone = MOVING.lock().unwrap_or_else(PoisonError::into_inner);
    let model = fs::metadata(of_image)?;
    fchown(&own, Some(model.uid()), Some(model.gid()))?;
    own.set_permissions(model.permissions())?;
    if !has_files(of_image) || has_files(&inside(&own)) {
        return Ok(false);
    }
    clear_incoming(&parent)?;
    transfer(of_image, &parent, INCOMING)?;
    let path = inside(&parent).join(INCOMING);
    let incoming = open_directory(&path)?.ok_or_else(|| in_the_way(INCOMING))?;
    for entry in fs::read_dir(inside(&incoming))?.collect::<io::Result<Vec<_>>>()? {
        fs::rename(entry.path(), inside(&own).join(entry.file_name()))?;
    }
    fs::remove_dir(path).map(|()| false)
}

/// The engine fills a new volume from the image, and keeps sizes and times. Such files are no news to a user.
fn has_other_files(directory: &Path, of_image: &Path) -> bool {
    let mut entries = fs::read_dir(directory).into_iter().flatten().flatten();
    entries.any(|entry| {
        let original = of_image.join(entry.file_name());
        match (entry.metadata(), original.symlink_metadata()) {
            (Ok(own), Ok(model)) if own.is_dir() && model.is_dir() => {
                has_other_files(&entry.path(), &original)
            }
            (Ok(own), Ok(model)) => {
                own.len() != model.len() || (own.is_file() && own.mtime() != model.mtime())
            }
            _ => true,
        }
    })
}

/// Opens the directory above `subpath`, and returns it with the last name.
fn open_parent<'a>(root: &Path, subpath: &'a str) -> io::Result<(File, &'a str)> {
    let (above, last) = subpath.rsplit_once('/').unwrap_or(("", subpath));
    let mut parent = File::open(root)?;
    for name in above.split('/').filter(|name| !name.is_empty()) {
        parent = subdirectory(&parent, name)?.ok_or_else(|| in_the_way(name))?;
    }
    Ok((parent, last))
}

/// Gives `parent` the directory `from` under a name that is free.
fn transfer(from: &Path, parent: &File, name: &str) -> io::Result<()> {
    let to = inside(parent).join(name);
    match fs::rename(from, &to) {
        Ok(()) => fs::create_dir(from)?,
        Err(error) if error.kind() == ErrorKind::CrossesDevices => {
            clear_incoming(parent)?;
            let incoming = subdirectory(parent, INCOMING)?.ok_or_else(|| in_the_way(INCOMING))?;
            if let Err(error) = copy(from, &inside(&incoming)) {
                // A full disk gets its space back.
                return clear_incoming(parent).and(Err(error));
            }
            fs::rename(inside(parent).join(INCOMING), to)?;
        }
        Err(error) => return Err(error),
    }
    parent.sync_all()
}

fn clear_incoming(parent: &File) -> io::Result<()> {
    swarmlet_removal::remove_tree(inside(parent).join(INCOMING))
}

/// Copies the content and the rights of a directory that no process changes.
pub(crate) fn copy(from: &Path, to: &Path) -> io::Result<()> {
    let (reader, writer) = io::pipe()?;
    std::thread::scope(|threads| {
        let packing = threads.spawn(|| tree::pack(from, Source::Stopped, None, writer));
        let unpacked = tree::unpack(reader, to);
        let packed = packing.join().map_err(|_| ErrorKind::Other)?;
        unpacked.and(packed).map(drop).map_err(io::Error::other)
    })
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{PermissionsExt, symlink};
    use std::path::PathBuf;

    use tempfile::TempDir;

    use super::*;

    /// An anonymous volume with the file `rows`, and a mount on the same and on another file system.
    fn cases() -> [(PathBuf, PathBuf, [TempDir; 2]); 2] {
        [std::env::temp_dir(), "/dev/shm".into()].map(|disk| {
            let both = [TempDir::new().unwrap(), TempDir::new_in(disk).unwrap()];
            let data = both[0].path().join("_data");
            fs::create_dir(&data).unwrap();
            fs::write(data.join("rows"), "1000").unwrap();
            fs::set_permissions(&data, fs::Permissions::from_mode(0o750)).unwrap();
            (data, both[1].path().to_owned(), both)
        })
    }

    fn text(path: PathBuf) -> String {
        fs::read_to_string(path).unwrap()
    }

    #[test]
    fn data_is_carried_over_once_and_overwrites_nothing() {
        for (data, root, _kept) in cases() {
            // The mount has the image's file, and a part of an interrupted copy.
            for directory in ["a/db", "a/.swarmlet-incoming"] {
                fs::create_dir_all(root.join(directory)).unwrap();
                fs::write(root.join(directory).join("earlier"), "0").unwrap();
            }
            carry(&data, &root, "a/db").unwrap();
            assert_eq!(text(root.join("a/db/rows")), "1000");
            assert_eq!(fs::read_dir(root.join("a/db")).unwrap().count(), 1);
            assert_eq!(root.join("a/db").metadata().unwrap().mode() & 0o777, 0o750);
            assert_eq!(text(root.join("a/db.hidden-1/earlier")), "0");
            fs::write(root.join("a/db/rows"), "1001").unwrap();
            carry(&data, &root, "a/db").unwrap();
            assert_eq!(text(root.join("a/db/rows")), "1001");
        }
    }

    #[test]
    fn outdated_data_stays_where_it_is() {
        let [(data, root, _kept), _] = cases();
        settle(&data).unwrap();
        carry(&data, &root, "db").unwrap();
        assert!(has_files(&data) && !root.join("db").exists());
    }

    #[test]
    fn only_an_empty_directory_gets_the_files_of_the_image() {
        for (data, root, _kept) in cases() {
            fs::create_dir(root.join("db")).unwrap();
            let inode = root.join("db").metadata().unwrap().ino();
            assert!(!provide(&data, &root, "db").unwrap());
            let found = root.join("db").metadata().unwrap();
            assert_eq!((found.ino(), found.mode() & 0o777), (inode, 0o750));
            fs::write(data.join("rows"), "0").unwrap();
            assert!(provide(&data, &root, "db").unwrap());
            assert_eq!(text(root.join("db/rows")), "1000");
            assert_eq!(fs::read_dir(&root).unwrap().count(), 1);
        }
    }

    #[test]
    fn links_in_the_mount_are_not_followed() {
        let [(data, root, _kept), (_, other, _other)] = cases();
        symlink(&other, root.join("link")).unwrap();
        for subpath in ["link", "link/db"] {
            let error = provide(&data, &root, subpath).unwrap_err();
            assert_eq!(error.kind(), ErrorKind::InvalidData);
        }
        assert!(carry(&data, &root, "link/db").is_err());
        carry(&data, &root, "link").unwrap();
        assert_eq!(text(root.join("link/rows")), "1000");
        assert_eq!(fs::read_dir(other).unwrap().count(), 0);
    }
}
