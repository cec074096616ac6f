//! Opens the backups of volumes that releases have written: see `integration-tests/releases/README.md`.

use std::fs::{self, File};
use std::io::{self, Read};
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use swarmlet_test_support::recorded;
use tempfile::TempDir;

use super::{assert_same, directory, shell};
use crate::sealed::{Key, Kind, Reader};
use crate::tree::{Listing, Merged, decode, encode, entry, unpack};

/// Makes the files that `record-objects` puts into the volume, without their attribute.
const FILES: &str =
    "mkdir folder; printf text >folder/file; ln folder/file folder/second; ln -s folder/file link
    mkfifo pipe; truncate -s 1M sparse; printf end >>sparse
    chmod -R u=rwX,g=rX,o= .; find . -exec touch -h -d @1700000000.5 {} +";

fn open(dir: &Path, file: &str, kind: Kind, volume: &str) -> Reader<'static> {
    let key = fs::read_to_string(dir.join("backups/key")).unwrap();
    let file = File::open(dir.join("backups").join(file)).unwrap();
    let reader = Reader::open(file, &key.trim().parse::<Key>().unwrap()).unwrap();
    assert_eq!(
        (reader.header().kind, reader.header().name.as_str()),
        (kind, volume)
    );
    reader
}

#[test]
fn a_backup_of_files_opens_whole() {
    let expected = directory();
    shell(expected.path(), FILES);
    let (file, flags) = (
        expected.path().join("folder/file"),
        rustix::fs::XattrFlags::empty(),
    );
    rustix::fs::setxattr(&file, "user.note", b"kept", flags).unwrap();
    for dir in recorded::objects() {
        let backup = open(dir.path(), "files.backup", Kind::Volume, "shop_data");
        assert_same(expected.path(), unpack_owned(backup, (70, 71)).path());
    }
}

/// Only root can give files away, so the owners are checked and replaced in the stream.
fn unpack_owned(mut backup: impl Read, owner: (u32, u32)) -> TempDir {
    let found = directory();
    let own = found.path().metadata().unwrap();
    let mut stream = Vec::new();
    while let Some(mut next) = decode::entry(&mut backup).unwrap() {
        let properties = &mut next.properties;
        assert_eq!((properties.uid, properties.gid), owner);
        (properties.uid, properties.gid) = (own.uid(), own.gid());
        encode::entry(&mut stream, &next).unwrap();
        if let entry::Kind::File { extents, .. } = &next.kind {
            let length = entry::stored(extents).next_multiple_of(entry::BLOCK as u64);
            io::copy(&mut backup.by_ref().take(length), &mut stream).unwrap();
        }
    }
    encode::end(&mut stream).unwrap();
    unpack(&stream[..], found.path()).unwrap();
    found
}

#[test]
fn a_difference_opens_with_its_base() {
    for dir in recorded::objects_since(6) {
        let folder = dir.path().join("differences");
        let key = fs::read_to_string(folder.join("key")).unwrap();
        let key: Key = key.trim().parse().unwrap();
        let entries = |path: &Path| {
            fs::read_dir(path)
                .unwrap()
                .map(|entry| entry.unwrap().path())
        };
        let clusters = entries(&folder.join("sets")).filter(|path| path.is_dir());
        let mut sets: Vec<_> = clusters.flat_map(|cluster| entries(&cluster)).collect();
        sets.retain(|set| set.join("volumes").is_dir());
        sets.sort();
        let read = |set: usize, extension: &str, kind: Kind| {
            let path = sets[set].join(format!("volumes/media_files.{extension}"));
            let reader = Reader::open(File::open(path).unwrap(), &key).unwrap();
            assert_eq!(reader.header().kind, kind);
            Box::new(reader)
        };
        Listing::read(&mut read(0, "listing", Kind::Listing)).unwrap();
        let base = read(0, "backup", Kind::Volume);
        let merged = Merged::new(base, read(1, "backup", Kind::Difference));
        let found = unpack_owned(merged, (0, 0));
        let text = |name: &str| fs::read_to_string(found.path().join(name)).ok();
        assert_eq!(text("kept").unwrap().lines().count(), 20_000);
        assert_eq!(text("changed").as_deref(), Some("new\n"));
        assert_eq!(text("added").as_deref(), Some("added\n"));
        assert_eq!(text("deleted"), None);
    }
}

#[test]
fn a_dump_opens_whole() {
    for dir in recorded::objects() {
        let dump = open(dir.path(), "dump.backup", Kind::Dump, "shop_rows");
        assert_eq!(io::read_to_string(dump).unwrap(), "rows\n");
    }
}

#[test]
fn a_dump_carries_its_load_command() {
    for dir in recorded::objects_since(4) {
        let dump = open(dir.path(), "notes.backup", Kind::Dump, "shop_notes");
        assert_eq!(dump.header().labels["load"], "cat >/notes/text");
        assert_eq!(io::read_to_string(dump).unwrap(), "notes\n");
    }
}
