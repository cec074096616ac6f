//! Trees are copied and compared. GNU tar is the reference for the format.

mod changes;
mod format;
mod live;
mod paths;
mod refusals;
mod releases;

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::fs::{self, File};
use std::io::{Cursor, Read};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use rustix::fs::{SeekFrom, lgetxattr, llistxattr, seek};
use tempfile::TempDir;

use super::{Listing, Merged, Packed, Source, pack, unpack};

/// A temporary directory on a disk: `/tmp` may be a tmpfs, which has no second pass and few attributes.
fn directory() -> TempDir {
    tempfile::tempdir_in("/var/tmp").unwrap()
}

fn shell(directory: &Path, script: &str) -> Vec<u8> {
    let mut command = Command::new("bash");
    let output = command
        .args(["-euc", script])
        .current_dir(directory)
        .output()
        .unwrap();
    let complaints = String::from_utf8_lossy(&output.stderr);
    assert!(
        output.status.success() && complaints.is_empty(),
        "{script}: {complaints}"
    );
    output.stdout
}

fn copy(from: &Path, source: Source, since: Option<&Listing>, to: &Path) -> Packed {
    let mut stream = Vec::new();
    let packed = pack(from, source, since, &mut stream).unwrap();
    assert_eq!(unpack(&stream[..], to).unwrap(), packed.totals);
    packed
}

fn merged(base: &[u8], difference: &[u8]) -> std::io::Result<Vec<u8>> {
    let [base, difference] = [base, difference].map(|bytes| Box::new(Cursor::new(bytes.to_vec())));
    let mut whole = Vec::new();
    Merged::new(base, difference).read_to_end(&mut whole)?;
    Ok(whole)
}

/// Both GNU tar and `unpack` make `expected` of a stream.
#[track_caller]
fn assert_restores(stream: &[u8], expected: &Path) {
    let top = directory();
    fs::write(top.path().join("stream"), stream).unwrap();
    shell(
        top.path(),
        "mkdir gnu own; tar -C gnu -xpf stream --delay-directory-restore --warning=no-timestamp",
    );
    unpack(stream, &top.path().join("own")).unwrap();
    assert_same(expected, &top.path().join("own"));
    assert_same(expected, &top.path().join("gnu"));
}

#[track_caller]
fn assert_same(expected: &Path, found: &Path) {
    let (expected, found) = (describe(expected), describe(found));
    assert_eq!(
        Vec::from_iter(expected.keys()),
        Vec::from_iter(found.keys())
    );
    for (path, description) in &expected {
        assert_eq!(description, &found[path], "{path:?}");
    }
}

/// All that must survive, found without the code under test.
fn describe(top: &Path) -> BTreeMap<PathBuf, String> {
    let found = shell(top, "find . ! -type s -print0 | LC_ALL=C sort -z");
    let names = found
        .split(|&byte| byte == 0)
        .filter(|name| !name.is_empty());
    let mut first_names = BTreeMap::new();
    let described = names.map(|name| {
        let name = PathBuf::from(OsStr::from_bytes(name));
        let path = top.join(&name);
        let it = path.symlink_metadata().unwrap();
        let first = first_names.entry(it.ino()).or_insert(name.clone());
        let facts = (it.uid(), it.gid(), it.mtime(), it.mtime_nsec(), it.rdev());
        let content = it.is_file().then(|| content(&path));
        let (target, attributes) = (path.read_link().ok(), attributes(&path));
        (
            name,
            format!(
                "{:o} {facts:?} {first:?} {target:?} {attributes:?} {content:?}",
                it.mode()
            ),
        )
    });
    described.collect()
}

/// The size, and the place and hash of each part with data.
fn content(path: &Path) -> (u64, Vec<(u64, ring::digest::Digest)>) {
    let file = File::open(path).unwrap();
    let (mut parts, mut end) = (Vec::new(), 0);
    while let Ok(start) = seek(&file, SeekFrom::Data(end)) {
        end = seek(&file, SeekFrom::Hole(start)).unwrap();
        let mut data = vec![0; (end - start) as usize];
        std::os::unix::fs::FileExt::read_exact_at(&file, &mut data, start).unwrap();
        parts.push((start, ring::digest::digest(&ring::digest::SHA256, &data)));
    }
    (fs::metadata(path).unwrap().len(), parts)
}

fn attributes(path: &Path) -> BTreeMap<String, Vec<u8>> {
    let mut names = [0; 4096];
    let length = llistxattr(path, &mut names[..]).unwrap();
    let names = str::from_utf8(&names[..length])
        .unwrap()
        .split_terminator('\0');
    let attributes = names.map(|name| {
        let mut value = [0; 4096];
        let length = lgetxattr(path, name, &mut value[..]).unwrap();
        (name.to_owned(), value[..length].to_vec())
    });
    attributes.collect()
}

fn set_attribute(path: &Path, name: &str, value: &[u8]) {
    rustix::fs::lsetxattr(path, name, value, rustix::fs::XattrFlags::empty()).unwrap();
}

/// `u::rwx,u:1234:r,g::r,m::r,o::-` as Linux stores it.
fn acl() -> Vec<u8> {
    let entries = [
        (1_u16, 7_u16, u32::MAX),
        (2, 4, 1234),
        (4, 4, u32::MAX),
        (16, 4, u32::MAX),
        (32, 0, u32::MAX),
    ];
    let mut acl = vec![2, 0, 0, 0];
    for (tag, rights, id) in entries {
        acl.extend(
            tag.to_le_bytes()
                .into_iter()
                .chain(rights.to_le_bytes())
                .chain(id.to_le_bytes()),
        );
    }
    acl
}
