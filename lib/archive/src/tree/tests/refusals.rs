//! Malformed archives are refused, and no archive changes a file outside its directory.

use std::fs;
use std::io::Write;

use proptest::prelude::*;
use rustix::fs::FileType;

use super::{describe, directory, shell};
use crate::sealed;
use crate::tree::entry::{BLOCK, Entry, Kind, Properties, checksum, field, whole};
use crate::tree::{Error, Source, decode, encode, pack, unpack};

fn archive(entries: &[(&str, Kind)]) -> Vec<u8> {
    let mut stream = Vec::new();
    for (path, kind) in entries {
        let properties = Properties {
            mode: 0o777,
            uid: rustix::process::geteuid().as_raw(),
            gid: rustix::process::getegid().as_raw(),
            ..Properties::default()
        };
        let (path, kind) = (path.as_bytes().to_vec(), kind.clone());
        encode::entry(
            &mut stream,
            &Entry {
                path,
                kind,
                properties,
            },
        )
        .unwrap();
    }
    encode::end(&mut stream).unwrap();
    stream
}

fn file() -> Kind {
    Kind::File {
        size: 0,
        extents: whole(0),
    }
}

#[test]
fn no_entry_reaches_outside() {
    let around = directory();
    let (outside, inside) = (around.path().join("outside"), around.path().join("inside"));
    shell(around.path(), "mkdir -p outside/d; echo keep > outside/f");
    let before = describe(&outside);
    let link = |target: &str| ("l", Kind::Symlink(target.into()));
    let hard = |target: &str| ("h", Kind::HardLink(target.into()));
    let refused = [
        vec![("../outside/f", file())],
        vec![("a/../../outside/f", Kind::Deleted)],
        vec![link("../outside"), ("l/f", file())],
        vec![link("../outside"), ("l/d", Kind::Directory)],
        vec![link("../outside"), ("l/f", Kind::Deleted)],
        vec![link("../outside"), hard("l/f")],
        vec![hard("../outside/f")],
        vec![("l/x", file()), link("../outside"), ("l/f", file())],
    ];
    let harmless = [
        vec![link("../outside/f"), ("l", file())],
        vec![
            link("../outside/f"),
            ("l", Kind::Special(FileType::Fifo, 0, 0)),
        ],
        vec![link("../outside/f"), hard("l"), ("h", file())],
        vec![link("../outside"), ("l", Kind::Directory), ("l/f", file())],
        vec![link("../outside"), ("l", Kind::Deleted)],
        vec![
            ("l", Kind::Directory),
            ("l/d", Kind::Directory),
            link("../outside"),
        ],
    ];
    let absolute = shell(&outside, "tar -cP $PWD/f");
    let refused = refused
        .iter()
        .map(|entries| archive(entries))
        .chain([absolute]);
    let harmless = harmless.iter().map(|entries| (archive(entries), false));
    for (index, (stream, is_refused)) in refused.map(|it| (it, true)).chain(harmless).enumerate() {
        fs::create_dir(&inside).unwrap();
        match unpack(&stream[..], &inside) {
            Err(Error::Outside(_)) if is_refused => {}
            Ok(_) if !is_refused => {}
            other => panic!("archive {index}: {other:?}"),
        }
        assert_eq!(describe(&outside), before, "archive {index}");
        swarmlet_removal::remove_tree(&inside).unwrap();
    }
}

#[test]
fn malformed_archives_are_refused_with_a_reason() {
    let (top, to) = (directory(), directory());
    let check = |stream: &[u8], reason: &str| {
        let error = unpack(stream, to.path()).unwrap_err().to_string();
        assert!(error.contains(reason), "{error}");
    };
    shell(
        top.path(),
        "head -c 700 /dev/urandom > a; truncate -s 1M b; echo x >> b",
    );
    let mut stream = Vec::new();
    pack(top.path(), Source::Stopped, None, &mut stream).unwrap();
    for length in (0..=stream.len() - 2 * BLOCK).step_by(BLOCK / 2) {
        check(&stream[..length], "is truncated");
    }
    check(&stream.repeat(2), "data follows its end");
    check(&[b'x'; 2000], "wrong checksum");
    check(
        &archive(&[("", Kind::Deleted)]),
        "would replace the top directory",
    );
    check(
        &archive(&[("h", Kind::HardLink(b"missing".into()))]),
        "hard link \"h\"",
    );
    check(
        &shell(top.path(), "tar --format=posix --sparse-version=0.1 -c b"),
        "--sparse-version=1.0",
    );
    super::set_attribute(
        &top.path().join("a"),
        "system.posix_acl_access",
        &super::acl(),
    );
    check(
        &shell(top.path(), "tar --acls -c a"),
        "--xattrs instead of --acls",
    );
}

#[test]
fn damage_after_the_last_entry_of_a_backup_fails_the_unpacking() {
    let (key, to) = (sealed::Key::generate(), directory());
    let header = sealed::Header {
        kind: sealed::Kind::Volume,
        cluster: String::new(),
        name: String::new(),
        time: std::time::UNIX_EPOCH,
        labels: [].into(),
    };
    let mut writer = sealed::Writer::new(Vec::new(), &key, &header).unwrap();
    writer.write_all(&archive(&[("f", file())])).unwrap();
    // Each flush adds a block of zstd, so the backup gets a second chunk.
    for _ in 0..30_000 {
        writer
            .write_all(&[0])
            .and_then(|()| writer.flush())
            .unwrap();
    }
    let (backup, _) = writer.finish().unwrap();
    let reader = sealed::Reader::open(&backup[..backup.len() - 1], &key).unwrap();
    let error = unpack(reader, to.path()).unwrap_err();
    assert_eq!(error.to_string(), sealed::Error::Truncated.to_string());
}

proptest! {
    #[test]
    fn damaged_headers_never_panic(damage in prop::collection::vec((0..3 * BLOCK + 30, prop::sample::select(b"\0\n 0179=-.SxgL\x80\xff".to_vec())), 1..12)) {
        let sparse = Kind::File { size: 1 << 20, extents: vec![512..1024, 4096..4608] };
        let mut stream = archive(&[("f", sparse)]);
        for (place, byte) in damage {
            stream[place] = byte;
        }
        // With a wrong checksum, nothing else would be read.
        for index in [0, 2] {
            let block = &mut stream.as_chunks_mut::<BLOCK>().0[index];
            let sum = format!("{:07o}\0", checksum(block));
            block[field::CHECKSUM].copy_from_slice(sum.as_bytes());
        }
        if let Ok(Some(Entry { kind: Kind::File { size, extents }, .. })) = decode::entry(&mut &stream[..]) {
            prop_assert!(extents.iter().all(|extent| extent.start < extent.end && extent.end <= size));
        }
    }
}
