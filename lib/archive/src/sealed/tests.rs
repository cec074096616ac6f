//! Backups are written, damaged and read again.

use std::io::{Read, Write};
use std::process::Command;
use std::time::{Duration, UNIX_EPOCH};

use proptest::prelude::*;

use super::*;

fn header() -> Header {
    Header {
        kind: Kind::Volume,
        cluster: "c1".to_owned(),
        name: "shop_data".to_owned(),
        time: UNIX_EPOCH + Duration::new(1_800_000_000, 7),
        labels: [("node".to_owned(), "host2".to_owned())].into(),
    }
}

/// Bytes that do not compress.
fn noise(length: usize) -> Vec<u8> {
    let mut state = 0x2545_f491_4f6c_dd1d_u64;
    Vec::from_iter((0..length).map(|_| {
        state ^= state << 13;
        state ^= state >> 7;
        state ^= state << 17;
        (state >> 32) as u8
    }))
}

fn seal(key: &Key, content: &[u8]) -> Vec<u8> {
    let mut writer = Writer::new(Vec::new(), key, &header()).unwrap();
    let (start, mut rest) = content.split_at(content.len() / 3);
    writer.write_all(start).unwrap();
    writer.copy_from(&mut rest).unwrap();
    let (backup, summary) = writer.finish().unwrap();
    assert_eq!(summary.bytes, backup.len() as u64);
    backup
}

fn open(key: &Key, backup: impl Read + Send) -> Result<Vec<u8>, Error> {
    let mut reader = Reader::open(backup, key)?;
    assert_eq!(reader.header(), &header());
    let mut content = Vec::new();
    if let Err(error) = reader.read_to_end(&mut content) {
        assert!(reader.finish().is_err(), "an error is final");
        return Err(error.into());
    }
    Ok(content)
}

/// Like [`open`], on two processors.
fn copy(key: &Key, backup: &[u8]) -> Result<Vec<u8>, Error> {
    let mut content = Vec::new();
    let length = Reader::open(backup, key)?.copy_to(&mut content)?;
    assert_eq!(length, content.len() as u64);
    Ok(content)
}

fn refusal(key: &Key, backup: &[u8]) -> String {
    let [read, copied] = [open(key, backup), copy(key, backup)]
        .map(|content| format!("{:?}", content.map(drop).unwrap_err()));
    assert_eq!(read, copied);
    read
}

#[test]
fn a_copy_passes_on_the_errors_of_both_ends() {
    let (key, content) = (Key::generate(), noise(3_000_000));
    let backup = seal(&key, &content);
    assert!(copy(&key, &backup).unwrap() == content);
    let mut small = [0; 100_000];
    let copied = Reader::open(&backup[..], &key)
        .unwrap()
        .copy_to(&mut &mut small[..]);
    assert_eq!(copied.unwrap_err().kind(), io::ErrorKind::WriteZero);
    let mut writer = Writer::new(&mut small[..], &key, &header()).unwrap();
    let copied = writer.copy_from(&mut &content[..]);
    assert_eq!(copied.unwrap_err().kind(), io::ErrorKind::WriteZero);
    let mut cut = Reader::open(&backup[..1_000_000], &key).unwrap();
    let copied = Writer::new(Vec::new(), &key, &header())
        .unwrap()
        .copy_from(&mut cut);
    assert!(matches!(copied.map_err(Error::from), Err(Error::Truncated)));
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]

    #[test]
    fn content_returns_and_any_damage_is_named(length in 0..200_000_usize, place in 0.0..1.0_f64, bit in 0..8_u32) {
        let (key, content) = (Key::generate(), noise(length));
        let mut backup = seal(&key, &content);
        prop_assert!(open(&key, &backup[..]).unwrap() == content);
        // After age's header, where a change can also look like another key.
        let place = 600 + ((backup.len() - 600) as f64 * place) as usize;
        let reason = refusal(&key, &backup[..place]);
        // One length in 1024 has the remainder of a complete backup.
        let is_ambiguous = (backup.len() - place).is_multiple_of(16);
        prop_assert!(reason == "Truncated" || is_ambiguous && reason == "Altered", "{}", reason);
        backup[place] ^= 1_u8 << bit;
        prop_assert_eq!(refusal(&key, &backup), "Altered");
    }
}

#[test]
fn a_cut_in_the_header_or_between_chunks_is_a_truncation() {
    let key = Key::generate();
    let backup = seal(&key, &noise(150_000));
    let mac = backup
        .windows(5)
        .position(|bytes| bytes == b"\n--- ")
        .unwrap();
    let payload = mac + 5 + 43 + 1 + 16;
    for length in [
        0,
        5,
        30,
        mac,
        payload - 1,
        payload,
        payload + 65_552,
        backup.len() - 1,
    ] {
        assert_eq!(refusal(&key, &backup[..length]), "Truncated", "{length}");
    }
    let mut unfinished = Vec::new();
    let mut writer = Writer::new(&mut unfinished, &key, &header()).unwrap();
    writer.write_all(&noise(500_000)).unwrap();
    drop(writer);
    assert_eq!(refusal(&key, &unfinished), "Truncated");
}

#[test]
fn other_keys_files_and_versions_have_their_reasons() {
    let key = Key::generate();
    let backup = seal(&key, b"data");
    assert_eq!(refusal(&Key::generate(), &backup), "WrongKey");
    assert_eq!(
        refusal(&key, b"PGDMP and much more than the start of age"),
        "NotABackup"
    );
    let foreign = age::encrypt(&key.0[0].to_public(), b"a letter of some length").unwrap();
    assert_eq!(refusal(&key, &foreign), "NotABackup");
    let newer = Writer::with_format(Vec::new(), &key, WAL_FORMAT + 1, b"no JSON").unwrap();
    assert_eq!(refusal(&key, &newer.finish().unwrap().0), "Newer(4)");
    assert!(open(&key, &[backup.as_slice(), b"x"].concat()[..]).is_err());
}

#[test]
fn a_failure_of_the_input_is_not_blamed_on_the_backup() {
    struct Broken;
    impl Read for Broken {
        fn read(&mut self, _: &mut [u8]) -> io::Result<usize> {
            Err(io::Error::other("connection reset"))
        }
    }
    let key = Key::generate();
    let backup = seal(&key, &noise(150_000));
    for length in [0, 50, 100_000] {
        let error = open(&key, backup[..length].chain(Broken)).unwrap_err();
        assert_eq!(error.to_string(), "connection reset");
    }
}

#[test]
fn a_full_disk_gives_its_own_error_wherever_the_backup_stops() {
    /// It has room for this many bytes.
    struct Disk(usize);
    impl Write for Disk {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            let left = self.0.checked_sub(bytes.len());
            self.0 =
                left.ok_or_else(|| io::Error::new(io::ErrorKind::StorageFull, "no space left"))?;
            Ok(bytes.len())
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }
    let (key, content) = (Key::generate(), noise(200_000));
    for room in [0, 30, 150, 1000, 100_000, 200_000] {
        let write = || {
            let mut writer = Writer::new(Disk(room), &key, &header())?;
            writer.write_all(&content)?;
            writer.finish().map(drop)
        };
        let error = write().unwrap_err();
        assert_eq!(
            (error.kind(), error.to_string().as_str()),
            (io::ErrorKind::StorageFull, "no space left"),
            "{room}"
        );
    }
}

#[test]
fn plain_age_and_zstd_yield_the_content() {
    let key = Key::generate();
    let mut writer = Writer::new(Vec::new(), &key, &header()).unwrap();
    writer.write_all(&[b'x'; 1_000_000]).unwrap();
    let (backup, summary) = writer.finish().unwrap();
    assert!(backup.len() < 2000, "{}", backup.len());
    let plain = age::decrypt(&key.0[0], &backup).unwrap();
    assert!(zstd::decode_all(&plain[..]).unwrap() == [b'x'; 1_000_000]);

    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, &backup).unwrap();
    let printed = Command::new("sha256sum").arg(file.path()).output().unwrap();
    assert_eq!(summary.sha256.as_bytes(), &printed.stdout[..64]);
}

#[test]
fn a_key_is_text_and_never_printed() {
    let key = Key::generate();
    let text = key.to_text();
    let file = format!("# public key: {}\n{}\r\n", key.public(), *text);
    assert_eq!(file.parse::<Key>().unwrap().public(), key.public());
    assert_eq!(format!("{key:?}"), format!("Key({})", key.public()));
    for wrong in ["", &text[..70], &key.public(), &file.repeat(2)] {
        assert_eq!(wrong.parse::<Key>().unwrap_err(), InvalidKey);
    }
}

#[test]
fn a_key_opens_the_backups_of_its_predecessors_and_of_no_successor() {
    let first = Key::generate();
    let second = Key::generate().succeeding(&first);
    let text = Key::generate().succeeding(&second).to_text();
    let keys = [first, second, text.parse().unwrap()];
    for (written, writer) in keys.iter().enumerate() {
        let backup = seal(writer, b"rows");
        for (read, reader) in keys.iter().enumerate() {
            assert_eq!(open(reader, &backup[..]).is_ok(), read >= written);
            assert_eq!(reader.opens(writer), read >= written);
            let newer = &keys[read.max(written)];
            assert_eq!(reader.succeeding(writer).to_text(), newer.to_text());
        }
    }
    let lengths = [0, 148, 149, 4096].map(|bytes| keys[2].shortened(bytes).to_text().len());
    assert_eq!(lengths, [74, 74, 149, 224]);
    assert_eq!(keys[2].shortened(149).succeeding(&keys[1]).to_text(), text);
    for cut in [75, 100] {
        assert_eq!(text[..cut].parse::<Key>().unwrap_err(), InvalidKey);
    }
}

#[test]
fn a_backup_replaces_only_one_of_the_same_subject_or_an_empty_file() {
    let key = Key::generate();
    let of = |kind, name: &str| {
        let name = name.to_owned();
        let writer = Writer::new(
            Vec::new(),
            &key,
            &Header {
                kind,
                name,
                ..header()
            },
        );
        writer.unwrap().finish().unwrap().0
    };
    let (volume, files) = (Subject::Volume("a".to_owned()), of(Kind::Volume, "a"));
    for (present, subject, expected) in [
        (vec![], &Subject::Cluster, None),
        (of(Kind::Cluster, ""), &Subject::Cluster, None),
        (of(Kind::Images, ""), &Subject::Images, None),
        (of(Kind::Dump, "a"), &volume, None),
        (files.clone(), &volume, None),
        (files.clone(), &Subject::Cluster, Some("of volume a")),
        (of(Kind::Dump, "b"), &volume, Some("of volume b")),
        (of(Kind::Cluster, ""), &volume, Some("of the cluster")),
        (of(Kind::Wal, "a"), &volume, Some("a part")),
        (of(Kind::Difference, "a"), &volume, Some("a part")),
        (files[..60].to_vec(), &volume, Some("damaged")),
        (seal(&Key::generate(), b""), &volume, Some("this cluster's")),
        (
            b"AGE-SECRET-KEY-1".to_vec(),
            &volume,
            Some("not a swarmlet"),
        ),
        (b"\n".to_vec(), &volume, Some("not a swarmlet")),
    ] {
        match (check_replaceable(&present[..], &key, subject), expected) {
            (Ok(()), None) => {}
            (Err(error), Some(part)) => assert!(error.to_string().contains(part), "{error}"),
            (found, _) => panic!("{found:?} instead of {expected:?}"),
        }
    }
}
