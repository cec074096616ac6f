//! A second pass completes a first one, however the files change during and after it.

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::thread::sleep;
use std::time::Duration;

use proptest::prelude::*;

use super::{acl, assert_restores, assert_same, copy, directory, merged, set_attribute, shell};
use crate::tree::{Error, Source, Totals, pack, unpack};

/// Waits until a pass trusts the times of the existing files. The clock of a file system cannot be simulated.
pub(super) fn settle() {
    sleep(Duration::from_millis(2050));
}

/// Collects a stream, and calls a function with the number of each write. That is how files change during a pass.
pub(super) struct Disturbed<F>(pub(super) Vec<u8>, pub(super) usize, pub(super) F);

impl<F: FnMut(usize)> Write for Disturbed<F> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.2(self.1);
        self.1 += 1;
        self.0.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[test]
fn a_second_pass_sends_only_changes() {
    let (from, to) = (directory(), directory());
    let (from, to) = (from.path(), to.path());
    let script = "mkdir -p same/deep gone/deep m acl quiet; head -c 100000 /dev/zero > same/deep/large
        for name in gone/deep/f quiet/edited mode removed m/linked acl/f; do echo old > $name; done; ln m/linked z";
    shell(from, script);
    set_attribute(&from.join("acl"), "system.posix_acl_default", &acl());
    set_attribute(&from.join("m"), "user.old", b"1");
    settle();
    let first = copy(from, Source::Live, None, to);
    let mut empty = Vec::new();
    pack(from, Source::Stopped, Some(&first.listing), &mut empty).unwrap();
    assert_eq!(empty, [0; 1024]);

    // The edit keeps size and mtime. The renamed directory holds a name of the unchanged file `z`.
    let script = "touch -r quiet/edited time; echo new > quiet/edited; touch -r time quiet/edited
        rm -r gone removed time; chmod 600 mode acl/f; mv m b";
    shell(from, script);
    let second = copy(from, Source::Stopped, Some(&first.listing), to);
    assert_same(from, to);
    assert_eq!(
        (second.listing.files(), second.listing.length()),
        (6, 100_016)
    );
    assert_eq!(
        second.totals,
        Totals {
            files: 5,
            bytes: 16,
            deleted: 3
        }
    );
}

#[test]
fn a_file_as_young_as_the_first_pass_is_sent_again() {
    let (from, to) = (directory(), directory());
    fs::write(from.path().join("young"), "x").unwrap();
    let first = copy(from.path(), Source::Live, None, to.path());
    let second = copy(
        from.path(),
        Source::Stopped,
        Some(&first.listing),
        to.path(),
    );
    assert_eq!(second.totals.files, 1);
}

#[test]
fn a_write_to_a_dirty_mapped_page_is_noticed() {
    let (from, to, signals) = (directory(), directory(), directory());
    shell(signals.path(), "mkfifo go done");
    fs::write(from.path().join("mapped"), [0; 4096]).unwrap();
    let program = "import mmap, sys
file = open(sys.argv[1], 'r+b'); page = mmap.mmap(file.fileno(), 0)
for value in (1, 2):
    open('go').read(); page[0] = value; open('done', 'w').close()";
    let mut python = std::process::Command::new("timeout");
    python
        .args(["120", "python3", "-c", program])
        .arg(from.path().join("mapped"));
    let mut python = python.current_dir(&signals).spawn().unwrap();
    let write = || shell(signals.path(), "timeout 60 sh -c ': > go; cat done'");
    write();
    settle();
    let first = copy(from.path(), Source::Live, None, to.path());
    write();
    assert!(python.wait().unwrap().success());
    copy(
        from.path(),
        Source::Stopped,
        Some(&first.listing),
        to.path(),
    );
    assert_eq!(fs::read(to.path().join("mapped")).unwrap()[0], 2);
}

#[test]
fn changes_during_a_pass_are_tolerated_only_in_a_live_source() {
    for source in [Source::Live, Source::Stopped] {
        let (from, to, outside) = (directory(), directory(), directory());
        let (from, to) = (from.path(), to.path());
        fs::write(outside.path().join("f"), "SECRET").unwrap();
        shell(
            from,
            "head -c 2000000 /dev/zero > a; mkdir b; touch b/f c d e",
        );
        let script = format!(
            "truncate -s 9 a; rm -r b c d e; ln -s {0} b; ln -s {0}/f c; mkfifo d",
            outside.path().display()
        );
        let mut stream = Disturbed(Vec::new(), 0, |write| {
            if write == 1 {
                shell(from, &script);
            }
        });
        let first = pack(from, source, None, &mut stream);
        assert!(!stream.0.windows(6).any(|bytes| bytes == b"SECRET"));
        if source == Source::Stopped {
            assert!(matches!(first, Err(Error::Changed(path)) if path == Path::new("a")));
            continue;
        }
        unpack(&stream.0[..], to).unwrap();
        copy(from, Source::Stopped, Some(&first.unwrap().listing), to);
        assert_same(from, to);
    }
}

/// What to do, and to which two paths.
type Change = (u8, PathBuf, PathBuf);

fn changes(count: usize) -> impl Strategy<Value = Vec<Change>> {
    let path = || "[abc](/[abc]){0,2}".prop_map(PathBuf::from);
    prop::collection::vec((0..10_u8, path(), path()), 0..count)
}

fn change(top: &Path, (action, path, other): &Change) {
    let text = format!("{path:?}{other:?}");
    let (path, other) = (top.join(path), top.join(other));
    // Many random changes are impossible, such as a file below a file.
    let _result = match action {
        0 | 1 => fs::create_dir_all(path),
        2 => fs::write(path, text),
        // Large enough for a write to the stream, and so for changes during the pass.
        3 => fs::write(path, text.repeat(40_000)),
        4 => File::options()
            .write(true)
            .open(path)
            .and_then(|file| file.set_len(100_000)),
        5 => fs::remove_file(&path).or_else(|_| swarmlet_removal::remove_tree(&path)),
        6 => fs::rename(path, other),
        7 | 8 => fs::hard_link(path, other),
        _ => symlink("missing/target", path),
    };
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 2, max_shrink_iters: 0, ..ProptestConfig::default() })]

    /// Each case has many trees, which share the wait and, since each flush is slow, the passes.
    #[test]
    fn two_passes_copy_any_history(trees in prop::collection::vec((changes(60), changes(6), changes(12)), 60)) {
        let (from, to) = (directory(), directory());
        let (from, to) = (from.path(), to.path());
        let top = |index: usize| from.join(format!("{index:02}"));
        for (index, (before, _, _)) in trees.iter().enumerate() {
            fs::create_dir(top(index)).unwrap();
            before.iter().for_each(|it| change(&top(index), it));
        }
        settle();
        let mut stream = Disturbed(Vec::new(), 0, |write: usize| {
            for (index, (_, during, _)) in trees.iter().enumerate() {
                if let Some(it) = during.get((write + index) % 40) {
                    change(&top(index), it);
                }
            }
        });
        let first = pack(from, Source::Live, None, &mut stream).unwrap();
        unpack(&stream.0[..], to).unwrap();
        for (index, (_, _, after)) in trees.iter().enumerate() {
            after.iter().for_each(|it| change(&top(index), it));
        }
        let mut difference = Vec::new();
        pack(from, Source::Stopped, Some(&first.listing), &mut difference).unwrap();
        unpack(&difference[..], to).unwrap();
        assert_same(from, to);
        assert_restores(&merged(&stream.0, &difference).unwrap(), from);
    }
}
