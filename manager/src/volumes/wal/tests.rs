use std::io::Read;

use swarmlet_core::backup_sets::Entry;
use swarmlet_core::model::Timestamp;
use swarmlet_core::wal::{ArchiveId, Base, Catalog, Object, Piece, Span, Target};

use super::archiver::copy_span;
use super::scripts::{assignments, unlogged_tables};
use super::segments::{JoinError, join};

const MIB: u64 = 1 << 20;

#[test]
fn the_anchor_of_a_piece_ends_before_its_padding() {
    let mut pages = vec![0; 3 * 8192];
    pages[100..8200].fill(1);
    pages[8199] = 2;
    for (offset, bytes, length, end) in [
        (10, 24_000, 512, 8190),
        (8195, 9000, 5, 5),
        (8200, 9000, 0, 0),
    ] {
        let (span, mut copied) = (
            Span {
                file: String::new(),
                offset,
                bytes,
            },
            Vec::new(),
        );
        let first = usize::try_from(span.pages().start).unwrap() * 8192;
        let tail = copy_span(&mut &pages[first..], &span, &mut copied).unwrap();
        assert_eq!(
            copied,
            pages[usize::try_from(offset).unwrap()..][..usize::try_from(bytes).unwrap()]
        );
        assert_eq!((tail.bytes.len(), tail.end), (length, end));
        assert!(tail.bytes.last().is_none_or(|last| *last == 2));
    }
}

/// The start of the first segment, with one record of 60 bytes.
fn segment() -> Vec<u8> {
    let mut bytes = vec![0; 104];
    bytes[..2].copy_from_slice(&[0x16, 0xD1]);
    bytes[8..16].copy_from_slice(&MIB.to_le_bytes());
    (bytes[40], bytes[57], bytes[99]) = (60, 10, 7);
    bytes
}

#[test]
fn overlapping_pieces_become_one_whole_segment() {
    let (time, content) = (Timestamp(1000), segment());
    let archive = ArchiveId {
        started: time,
        data: time,
        segment_bytes: MIB,
    };
    let base = Base {
        begun: time,
        timeline: 1,
        start: MIB,
        end: MIB + 104,
        time,
        image: 0,
    };
    let piece = |from, to| {
        Object::Piece(Piece {
            timeline: 1,
            start: MIB + from,
            end: MIB + to,
            time,
        })
    };
    let objects = [
        Object::Marker(base),
        Object::Files(time),
        piece(0, 50),
        piece(20, 104),
    ];
    let catalog = Catalog::new(objects.map(|object| Entry {
        name: archive.path(&object),
        bytes: 0,
    }));
    let recovery = catalog.recovery(Target::Latest).unwrap();
    let joined = |second: &[u8], output: &mut Vec<u8>| {
        join(
            &recovery,
            |object| {
                Ok::<_, ()>(if object == piece(0, 50) {
                    &content[..50]
                } else {
                    second
                })
            },
            output,
        )
    };

    let mut output = Vec::new();
    assert_eq!(joined(&content[20..], &mut output).unwrap().start, MIB + 40);
    let (mut tar, mut file) = (tar::Archive::new(&output[..]), Vec::new());
    let mut entry = tar.entries().unwrap().next().unwrap().unwrap();
    assert_eq!(&*entry.path_bytes(), b"000000010000000000000001");
    entry.read_to_end(&mut file).unwrap();
    assert_eq!((file.len() as u64, &file[..104]), (MIB, &content[..]));

    let mut rewritten = content[20..].to_vec();
    rewritten[25] = 1;
    assert!(matches!(
        joined(&rewritten, &mut Vec::new()),
        Err(JoinError::Invalid(..))
    ));
    for wrong in [&content[21..], &content[19..]] {
        assert!(
            matches!(joined(wrong, &mut Vec::new()), Err(JoinError::Length(object)) if object == piece(20, 104))
        );
    }
}

#[test]
fn texts_of_a_database_stay_text() {
    assert_eq!(
        assignments(&[("user", "it's $(x)")]),
        r"user='it'\''s $(x)' "
    );
    let sentence = unlogged_tables(&[
        "size 1\nunlogged shop.b\n",
        "unlogged shop.a\nunlogged shop.b",
    ]);
    assert_eq!(
        sentence.unwrap(),
        "These unlogged tables come back empty: shop.a, shop.b."
    );
    assert_eq!(unlogged_tables(&["replayed"]), None);
}
