//! Moves slot data between a container and its left copy. Each function can be repeated after a crash at any step.
//!
//! Marks are files next to a volume's `_data`, so containers do not see them, and the engine removes them with the volume.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::time::UNIX_EPOCH;

use ring::digest::{SHA256, digest};
use serde::{Deserialize, Serialize};
use swarmlet_core::model::{LeftCopy, Timestamp};
use swarmlet_proto::durable;
use swarmlet_removal::remove_tree;

use crate::runtime::inner_directories::{has_files, is_settled, settle};

/// Marks an anonymous volume that has the data of a predecessor.
const INHERITED: &str = "swarmlet-inherited";

/// Has the [`Origin`] of a left copy.
const ORIGIN: &str = "swarmlet-origin";

/// Marks a left copy that has become a named volume.
const NAMED: &str = "swarmlet-named";

/// Ends the name of the digest next to the copy of a relative file.
const UPLOAD: &str = ".swarmlet-upload";

/// These take the place of that digest if the file has come from a predecessor, or has gone into a left copy.
const FILE_INHERITED: &[u8] = b"inherited";
const FILE_MOVED: &[u8] = b"moved";

/// Where the files of a left copy come from.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Origin {
    pub(super) service: String,
    pub(super) task: String,
    /// When its container ended; zero while the volume only waits for the data of a database.
    pub(super) at_ms: u64,
    pub(super) is_file: bool,
}

/// `None` if no task has left anything in the volume, or a task has mounted it since.
pub(super) fn origin(data: &Path) -> Option<Origin> {
    let file = fs::read(data.with_file_name(ORIGIN)).ok()?;
    serde_json::from_slice(durable::verify(&file).ok()?).ok()
}

fn write_origin(data: &Path, origin: &Origin) -> io::Result<()> {
    durable::replace_with_digest(&data.with_file_name(ORIGIN), &serde_json::to_vec(origin)?)
}

/// The report about a volume that was created as a left copy.
pub(super) fn left_copy(data: &Path, stack: String) -> Option<LeftCopy> {
    let created = || {
        let at = data.parent()?.metadata().ok()?.modified().ok()?;
        Some(Timestamp(0).after(at.duration_since(UNIX_EPOCH).ok()?))
    };
    let at = origin(data).map(|origin| Timestamp(origin.at_ms));
    let at = at.or_else(created).filter(|_| !is_named(data))?;
    Some(LeftCopy { at, stack })
}

pub(super) fn is_named(data: &Path) -> bool {
    data.with_file_name(NAMED).exists()
}

/// Makes a left copy a named volume that still gets the data of a running container.
pub(super) fn reserve(data: &Path, waiting: &Origin) -> io::Result<()> {
    if origin(data).is_none() {
        write_origin(data, waiting)?;
    }
    mark(&data.with_file_name(NAMED))
}

/// Makes a left copy an ordinary named volume.
pub(super) fn claim(data: &Path) -> io::Result<()> {
    mark(&data.with_file_name(NAMED))?;
    // It is missing if the host has died in the middle of a move.
    fs::create_dir_all(data)?;
    remove_if_present(&data.with_file_name(ORIGIN))?;
    sync_parent(data)
}

pub(super) fn is_inherited(source: &Path) -> bool {
    source.with_file_name(INHERITED).exists()
}

/// Whether a container's volume has been moved, or was outdated.
pub(super) fn is_moved(source: &Path) -> bool {
    is_settled(source) || !source.is_dir()
}

/// Whether a container's copy of a relative file has been moved.
pub(super) fn is_file_moved(source: &Path) -> bool {
    fs::read(upload_path(source)).is_ok_and(|upload| upload == FILE_MOVED)
}

/// Moves a container's volume or file into the left copy `data`, unless that has newer data.
pub(super) fn leave(source: &Path, data: &Path, new: &Origin) -> io::Result<()> {
    if origin(data).is_none_or(|present| present.at_ms <= new.at_ms) {
        remove_tree(data)?;
        write_origin(data, new)?;
        if new.is_file {
            fs::create_dir(data)?;
            copy_file(source, &stored_file(data, source))?;
        } else {
            fs::rename(source, data)?;
        }
        sync_parent(data)?;
    }
    if new.is_file {
        durable::replace(&upload_path(source), &[FILE_MOVED])?;
        // The engine can copy from a container only while the sources of its mounts exist.
        return fs::remove_file(source).and_then(|()| fs::write(source, ""));
    }
    settle(source)?;
    fs::create_dir_all(source)
}

/// Moves a left copy into another one, and leaves the first one empty and without an origin.
pub(super) fn set_aside(data: &Path, earlier: &Path, origin: &Origin) -> io::Result<()> {
    remove_tree(earlier)?;
    write_origin(earlier, origin)?;
    replace(data, earlier)?;
    remove_if_present(&data.with_file_name(ORIGIN))?;
    fs::create_dir(data)
}

/// Moves a left copy into the anonymous volume or the file of a container that has not started.
pub(super) fn inherit(data: &Path, origin: &Origin, target: &Path) -> io::Result<()> {
    if origin.is_file {
        copy_file(&stored_file(data, target), target)?;
        return durable::replace(&upload_path(target), &[FILE_INHERITED]);
    }
    // In this order, the image's files never count as inherited.
    remove_tree(target)?;
    mark(&target.with_file_name(INHERITED))?;
    replace(data, target)
}

/// Moves a left copy into an empty named volume. A file gets the name `subpath` there.
pub(super) fn fill(data: &Path, path: &Path, volume: &Path, subpath: &str) -> io::Result<()> {
    match subpath {
        _ if has_files(volume) => Ok(()),
        "" => replace(data, volume),
        _ => copy_file(&stored_file(data, path), &volume.join(subpath)),
    }
}

/// Whether a left copy is complete. A crash may have interrupted a move into it or out of it.
pub(super) fn is_complete(data: &Path, origin: &Origin, target: &Path) -> bool {
    origin.at_ms > 0 && data.is_dir() && (!origin.is_file || stored_file(data, target).is_file())
}

/// Records that the copy of a relative file has the uploaded content.
pub(super) fn note_upload(copy: &Path) -> io::Result<()> {
    fs::write(upload_path(copy), digest(&SHA256, &fs::read(copy)?))
}

/// Whether the copy of a relative file differs from the upload. Version 0.6.0 has recorded no digest.
pub(super) fn has_changed_file(copy: &Path, is_touched: bool) -> bool {
    /// No config is larger.
    const MAX_UPLOAD_BYTES: u64 = 4 << 20;
    let Ok(upload) = fs::read(upload_path(copy)) else {
        return is_touched;
    };
    let differs = || {
        copy.metadata()
            .is_ok_and(|file| file.len() > MAX_UPLOAD_BYTES)
            || fs::read(copy).is_ok_and(|content| digest(&SHA256, &content).as_ref() != upload)
    };
    upload == FILE_INHERITED || (upload != FILE_MOVED && is_touched && differs())
}

fn upload_path(copy: &Path) -> PathBuf {
    copy.with_file_name(format!(
        ".{}{UPLOAD}",
        copy.file_name().unwrap_or_default().display()
    ))
}

fn stored_file(data: &Path, file: &Path) -> PathBuf {
    data.join(file.file_name().unwrap_or_default())
}

fn replace(from: &Path, to: &Path) -> io::Result<()> {
    fs::rename(from, to)?;
    sync_parent(to)
}

/// Replaces a file in one step. A link saves the copy of a large database if both are on one disk.
fn copy_file(from: &Path, to: &Path) -> io::Result<()> {
    let new = to.with_file_name(".swarmlet-incoming");
    remove_if_present(&new)?;
    if fs::hard_link(from, &new).is_err() {
        fs::copy(from, &new)?;
    }
    File::open(&new)?.sync_all()?;
    replace(&new, to)
}

fn mark(path: &Path) -> io::Result<()> {
    if path.exists() {
        return Ok(());
    }
    File::create(path).and_then(|_| sync_parent(path))
}

fn remove_if_present(path: &Path) -> io::Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}

fn sync_parent(path: &Path) -> io::Result<()> {
    File::open(path.with_file_name(""))?.sync_all()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn origin_at(at_ms: u64, is_file: bool) -> Origin {
        Origin {
            service: "s".to_owned(),
            task: "t".to_owned(),
            at_ms,
            is_file,
        }
    }

    /// The directory of a volume with the file `rows`.
    fn volume(root: &Path, name: &str, rows: &str) -> PathBuf {
        let data = root.join(name).join("_data");
        fs::create_dir_all(&data).unwrap();
        fs::write(data.join("rows"), rows).unwrap();
        data
    }

    fn rows(data: &Path) -> String {
        fs::read_to_string(data.join("rows")).unwrap()
    }

    #[test]
    fn the_container_that_ended_last_wins_in_any_order() {
        for order in [[1, 2], [2, 1]] {
            let root = tempfile::tempdir().unwrap();
            let copy = volume(root.path(), "copy", "");
            for at_ms in order {
                let source = volume(root.path(), &format!("own{at_ms}"), &at_ms.to_string());
                leave(&source, &copy, &origin_at(at_ms, false)).unwrap();
                assert!(is_moved(&source) && source.is_dir());
            }
            let next = volume(root.path(), "next", "image");
            inherit(&copy, &origin(&copy).unwrap(), &next).unwrap();
            assert_eq!((rows(&next).as_str(), is_inherited(&next)), ("2", true));
            assert!(!is_complete(&copy, &origin_at(2, false), &next));
        }
    }

    #[test]
    fn a_file_counts_as_changed_only_with_other_content() {
        let root = tempfile::tempdir().unwrap();
        let [own, next] =
            ["own", "next"].map(|name| volume(root.path(), name, "upload").join("rows"));
        assert_eq!(
            [false, true].map(|is_touched| has_changed_file(&own, is_touched)),
            [false, true]
        );
        note_upload(&own).unwrap();
        assert!(!has_changed_file(&own, true));
        fs::write(&own, "change").unwrap();
        assert!(has_changed_file(&own, true));

        let (copy, left) = (volume(root.path(), "copy", "older"), origin_at(1, true));
        leave(&own, &copy, &left).unwrap();
        assert!(!has_changed_file(&own, true), "it would be left again");
        inherit(&copy, &left, &next).unwrap();
        assert_eq!(fs::read_to_string(&next).unwrap(), "change");
        assert!(has_changed_file(&next, false));
    }

    #[test]
    fn data_that_was_set_aside_survives_a_handover() {
        let root = tempfile::tempdir().unwrap();
        let [copy, earlier, own] =
            ["copy", "earlier", "own"].map(|name| volume(root.path(), name, name));
        set_aside(&copy, &earlier, &origin_at(1, false)).unwrap();
        leave(&own, &copy, &origin_at(2, false)).unwrap();
        assert_eq!([rows(&copy), rows(&earlier)], ["own", "copy"]);
        assert_eq!(left_copy(&earlier, String::new()).unwrap().at, Timestamp(1));
    }

    #[test]
    fn a_named_volume_is_no_left_copy_and_keeps_its_files() {
        let root = tempfile::tempdir().unwrap();
        let (copy, source) = (
            volume(root.path(), "copy", ""),
            volume(root.path(), "own", "1"),
        );
        assert!(left_copy(&copy, String::new()).is_some());
        reserve(&copy, &origin_at(0, false)).unwrap();
        assert!(!is_complete(&copy, &origin(&copy).unwrap(), &source));
        leave(&source, &copy, &origin_at(5, false)).unwrap();
        assert_eq!(left_copy(&copy, String::new()), None);
        claim(&copy).unwrap();
        assert_eq!((origin(&copy), rows(&copy).as_str()), (None, "1"));
        let used = volume(root.path(), "used", "2");
        fill(&copy, Path::new("/data"), &used, "").unwrap();
        assert_eq!(rows(&used), "2");
    }
}
