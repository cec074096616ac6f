//! Backups of a directory whose writers run, and differences to them.

use std::fs;
use std::path::Path;
use std::time::Duration;

use proptest::prelude::*;

use super::changes::{Disturbed, settle};
use super::{assert_restores, directory, merged, shell};
use crate::tree::{Listing, LivePass, LiveReport, unpack};

fn pass() -> LivePass {
    LivePass {
        rest: Duration::from_millis(20),
        ..LivePass::default()
    }
}

/// The stream and the stored listing.
fn base(from: &Path) -> (Vec<u8>, Vec<u8>) {
    let (mut stream, mut stored) = (Vec::new(), Vec::new());
    pass()
        .pack_base(from, &mut stream)
        .unwrap()
        .1
        .write(&mut stored)
        .unwrap();
    (stream, stored)
}

fn difference(from: &Path, mut listing: &[u8]) -> (Vec<u8>, LiveReport) {
    let mut stream = Vec::new();
    let report = pass().pack(
        from,
        Some(&Listing::read(&mut listing).unwrap()),
        &mut stream,
    );
    (stream, report.unwrap())
}

#[test]
fn a_difference_has_only_what_changed_even_with_size_and_time_kept() {
    // Old files are compared by their times. New files and those of a tmpfs need their checksums.
    for (parent, is_old) in [("/var/tmp", true), ("/var/tmp", false), ("/dev/shm", false)] {
        let from = tempfile::tempdir_in(parent).unwrap();
        let from = from.path();
        shell(from, "head -c 1000000 /dev/urandom >large; mkdir -p a d/e gone; touch d/e/f d.txt gone/f file
            for name in edited replaced a/first; do echo old >$name; done; ln a/first m; ln m n");
        if is_old {
            settle();
        }
        let (full, listing) = base(from);
        shell(
            from,
            "echo new >new; touch -r replaced new; mv new replaced
            touch -r edited time; echo new >edited; touch -r time edited
            rm -r time gone d file; touch d; mkdir file; touch file/f; mv a z",
        );
        let (changes, report) = difference(from, &listing);
        assert!(changes.len() < 50_000, "{parent}: {}", changes.len());
        assert_eq!(
            (report.files, report.length, report.restless.count),
            (9, 1_000_012, 0)
        );
        assert_restores(&merged(&full, &changes).unwrap(), from);
        merged(&full[..full.len() - 1024], &changes).unwrap_err();
        merged(&full, &changes[..changes.len() - 1024]).unwrap_err();
    }
}

#[test]
fn a_write_that_changes_no_time_is_found_by_the_checksum() {
    let from = tempfile::tempdir_in("/dev/shm").unwrap();
    let from = from.path();
    fs::write(from.join("mapped"), [0; 4096]).unwrap();
    let (full, listing) = base(from);
    shell(
        from,
        r#"python3 -c "import mmap; f = open('mapped', 'r+b'); page = mmap.mmap(f.fileno(), 0); page[0] += 1""#,
    );
    assert_restores(&merged(&full, &difference(from, &listing).0).unwrap(), from);
}

#[test]
fn a_file_that_changes_during_its_copy_is_read_again() {
    for script in [
        "truncate -s 9 a",
        "echo more >>a",
        "echo x | dd of=a conv=notrunc status=none",
    ] {
        let from = directory();
        let from = from.path();
        shell(from, "head -c 2000000 /dev/urandom >a; ln a b");
        let mut stream = Disturbed(Vec::new(), 0, |write| {
            if write == 2 {
                shell(from, script);
            }
        });
        let (report, listing) = pass().pack_base(from, &mut stream).unwrap();
        assert_eq!((report.files, report.restless.count), (2, 0), "{script}");
        assert_restores(&stream.0, from);

        // A deletion hides both copies.
        shell(from, "rm a");
        let mut changes = Vec::new();
        pass().pack(from, Some(&listing), &mut changes).unwrap();
        assert_restores(&merged(&stream.0, &changes).unwrap(), from);
    }
}

#[test]
fn a_file_that_never_rests_is_stored_and_named() {
    let (from, to) = (directory(), directory());
    shell(
        from.path(),
        "head -c 600000 /dev/urandom >log; echo x >quiet",
    );
    let mut stream = Disturbed(Vec::new(), 0, |_| {
        drop(shell(from.path(), "echo line >>log"))
    });
    let report = pass().pack(from.path(), None, &mut stream).unwrap();
    assert_eq!(report.restless.first, [Path::new("log")]);
    unpack(&stream.0[..], to.path()).unwrap();
    let [now, stored] = [&from, &to].map(|top| fs::read(top.path().join("log")).unwrap());
    assert!(stored.len() >= 600_000 && now.starts_with(&stored));
}

#[test]
fn a_file_that_is_rewritten_in_place_is_told_from_one_that_grows() {
    use std::os::unix::fs::FileExt;
    use std::sync::atomic::{AtomicBool, Ordering};

    let (from, has_ended) = (directory(), AtomicBool::new(false));
    let [log, table] =
        ["log", "table"].map(|name| fs::File::create(from.path().join(name)).unwrap());
    let pass = LivePass {
        rest: Duration::from_millis(200),
        ..LivePass::default()
    };
    let report = std::thread::scope(|scope| {
        scope.spawn(|| {
            for turn in (0..60_000_u64).take_while(|_| !has_ended.load(Ordering::Relaxed)) {
                // Both files grow.
                for (file, offset) in [(&log, turn * 8), (&table, turn * 8), (&table, 0)] {
                    file.write_all_at(&turn.to_le_bytes(), offset).unwrap();
                }
                std::thread::sleep(Duration::from_millis(1));
            }
        });
        let report = pass.pack(from.path(), None, &mut Vec::new());
        has_ended.store(true, Ordering::Relaxed);
        report.unwrap()
    });
    assert_eq!(report.rewritten.first, [Path::new("table")]);
}

/// Packs `from` after a survey, and runs a script while the large file `m` is read.
fn pack_during(from: &Path, since: Option<&Listing>, script: &str) -> (Vec<u8>, Option<Listing>) {
    shell(from, "head -c 600000 /dev/urandom >m");
    let surveyed = pass().survey(from, since).unwrap().entries;
    let pass = LivePass { surveyed, ..pass() };
    let mut stream = Disturbed(Vec::new(), 0, |write| {
        if write == 0 {
            shell(from, script);
        }
    });
    let (report, listing) = match since {
        Some(_) => (pass.pack(from, since, &mut stream).unwrap(), None),
        None => pass
            .pack_base(from, &mut stream)
            .map(|(report, listing)| (report, Some(listing)))
            .unwrap(),
    };
    assert_eq!(report.restless.count, 0, "{script}");
    (stream.0, listing)
}

#[test]
fn what_moves_behind_the_pass_is_stored() {
    for script in [
        "mv new/mail cur; rm new/spam",
        "ln new/mail cur; rm new/mail",
        "mv new/album new/empty cur",
        "mv cur/log cur/a.log; mv new/mail cur/log",
    ] {
        for is_difference in [false, true] {
            let from = directory();
            let from = from.path();
            shell(
                from,
                "mkdir -p cur new/album new/empty; for f in cur/log new/{mail,spam,album/photo}; do echo $f >$f; done",
            );
            let (mut stream, mut listing) =
                pack_during(from, None, if is_difference { "" } else { script });
            let listing = listing.take().unwrap();
            let base = stream.clone();
            if is_difference {
                stream = merged(&base, &pack_during(from, Some(&listing), script).0).unwrap();
            }
            let to = directory();
            unpack(&stream[..], to.path()).unwrap();
            shell(from, &format!("diff -r . {} >&2", to.path().display()));

            // Nothing of an appendix returns after its deletion.
            shell(from, "rm -rf cur/mail cur/album/photo cur/log");
            assert_restores(
                &merged(&base, &pack_during(from, Some(&listing), "").0).unwrap(),
                from,
            );
        }
    }
}

#[test]
fn what_has_escaped_a_copy_is_named() {
    let from = directory();
    let from = from.path();
    shell(
        from,
        "mkdir -p a z/album z/removed; touch z/mail; head -c 600000 /dev/urandom >m",
    );
    let survey = pass().survey(from, None).unwrap();
    let mut stream = Disturbed(Vec::new(), 0, |write| {
        if write == 0 {
            shell(from, "mkdir a/new; mv z/album z/mail a; rmdir z/removed");
        }
    });
    let mut report = pass().pack(from, None, &mut stream).unwrap();
    pass().name_moved(from, &survey, &mut report).unwrap();
    assert_eq!(report.restless.first, ["a/album", "a/mail"].map(Path::new));
}

#[test]
fn a_database_is_named_until_it_is_gone() {
    let from = directory();
    let from = from.path();
    shell(
        from,
        r#"mkdir pg; echo 17 >pg/PG_VERSION; echo text >Thumbs.db
        python3 -c "import sqlite3; sqlite3.connect('notes').execute('CREATE TABLE t (a)')""#,
    );
    let listing = base(from).1;
    assert_eq!(
        difference(from, &listing).1.databases.first,
        ["notes", "pg/PG_VERSION"].map(Path::new)
    );
    shell(from, "rm -r pg notes");
    assert_eq!(difference(from, &listing).1.databases.count, 0);
}

#[test]
fn a_damaged_listing_never_panics() {
    let from = directory();
    shell(from.path(), "mkdir -p a/b; touch a/b/c d");
    let listing = base(from.path()).1;
    proptest!(|(place in 0..listing.len(), byte: u8)| {
        prop_assert!(Listing::read(&mut &listing[..place]).is_err());
        let mut damaged = listing.clone();
        damaged[place] = byte;
        drop(Listing::read(&mut &damaged[..]).map(|listing| listing.weight()));
    });
}
