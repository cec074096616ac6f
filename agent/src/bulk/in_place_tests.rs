use std::os::unix::fs::PermissionsExt;

use swarmlet_archive::tree;
use swarmlet_test_support::isolated::{isolated, run};

use super::*;

/// A volume with the files `a` and `b` behind a link, and the staged files `b` and `c`.
fn staged(root: &Path) -> InPlace {
    let [staging, disk, volume] = ["staging", "disk", "_data"].map(|name| root.join(name));
    fs::create_dir(&staging).unwrap();
    fs::create_dir(&disk).unwrap();
    assert!(!has_own_disk(&disk, &staging).unwrap());
    symlink(&disk, &volume).unwrap();
    assert!(has_own_disk(&volume, &staging).unwrap());
    let staged = InPlace::create(&staging, &volume, "op").unwrap();
    for (directory, names, text, mode) in [
        (disk, ["a", "b"], "old", 0o750),
        (staged.hidden.join("new"), ["b", "c"], "new", 0o701),
    ] {
        for name in names {
            fs::write(directory.join(name), text).unwrap();
        }
        fs::set_permissions(directory, PermissionsExt::from_mode(mode)).unwrap();
    }
    staged.count().unwrap();
    InPlace::open(&staging).unwrap().unwrap()
}

fn describe(volume: &Path) -> String {
    let files = ["a", "b", "c"]
        .map(|name| fs::read_to_string(volume.join(name)).unwrap_or_else(|_| "-".to_owned()));
    format!(
        "{} {:o}",
        files.join(" "),
        fs::metadata(volume).unwrap().mode() & 0o777
    )
}

#[test]
fn both_directions_continue_after_a_crash_at_any_point() {
    let hidden = "_data/.swarmlet-staging-op";
    let renames = [
        ("_data/a".to_owned(), format!("{hidden}/old/a")),
        ("_data/b".to_owned(), format!("{hidden}/old/b")),
        ("staging/emptying".to_owned(), "staging/filling".to_owned()),
        (format!("{hidden}/new/b"), "_data/b".to_owned()),
        (format!("{hidden}/new/c"), "_data/c".to_owned()),
    ];
    for done in 0..=renames.len() {
        for (steps, expected) in [
            ("ii", "- new new 701"),
            ("uu", "old old - 750"),
            ("iuu", "old old - 750"),
        ] {
            let root = tempfile::tempdir().unwrap();
            let staged = staged(root.path());
            staged.begin(&File::open(&staged.volume).unwrap()).unwrap();
            for (from, to) in &renames[..done] {
                fs::rename(root.path().join(from), root.path().join(to)).unwrap();
            }
            for step in steps.chars() {
                if step == 'i' {
                    staged.install()
                } else {
                    staged.undo()
                }
                .unwrap();
            }
            assert_eq!(staged.has_begun().unwrap(), steps == "ii");
            staged.clear().unwrap();
            // A request of a former leader that arrives late changes nothing.
            staged.install().unwrap_err();
            staged.undo().unwrap();
            assert_eq!(describe(&staged.volume), expected, "{steps} after {done}");
            assert!(staged.volume.is_symlink() && !staged.hidden.exists());
        }
    }
}

#[test]
fn staged_data_that_a_container_has_changed_is_not_installed() {
    for is_link in [false, true] {
        let root = tempfile::tempdir().unwrap();
        let staged = staged(root.path());
        let (incoming, outside) = (staged.hidden.join("new"), root.path().join("outside"));
        if is_link {
            fs::rename(&incoming, &outside).unwrap();
            symlink(&outside, &incoming).unwrap();
        } else {
            fs::remove_file(incoming.join("c")).unwrap();
        }
        staged.install().unwrap_err();
        staged.clear().unwrap();
        assert_eq!(describe(&staged.volume), "old old - 750");
        assert_eq!(outside.join("c").exists(), is_link);
    }
}

#[test]
fn a_file_that_is_deleted_during_the_unpacking_is_missed() {
    struct Cleaner(Option<PathBuf>);
    impl io::Read for Cleaner {
        fn read(&mut self, _: &mut [u8]) -> io::Result<usize> {
            self.0.take().map_or(Ok(()), fs::remove_file).map(|()| 0)
        }
    }
    for is_cleaned in [false, true] {
        let root = tempfile::tempdir().unwrap();
        let (staged, source) = (staged(root.path()), root.path().join("source"));
        // A directory replaces the staged `b`, and a file the staged `c`.
        fs::create_dir_all(source.join("b")).unwrap();
        for name in ["a", "b/inner", "c"] {
            fs::write(source.join(name), "newer").unwrap();
        }
        let mut stream = Vec::new();
        tree::pack(&source, tree::Source::Stopped, None, &mut stream).unwrap();
        let cleaner = Cleaner(is_cleaned.then(|| staged.hidden.join("new/a")));
        staged
            .unpack(io::Read::chain(&stream[..], cleaner))
            .unwrap();
        assert_eq!(staged.install().is_err(), is_cleaned);
        let expected = if is_cleaned {
            "old old -"
        } else {
            "newer - newer"
        };
        assert!(describe(&staged.volume).starts_with(expected));
    }
}

#[test]
fn as_root_a_bind_mount_of_the_same_disk_is_another_disk() {
    isolated(|| {
        let root = tempfile::tempdir().unwrap();
        let volume = root.path().join("_data");
        fs::create_dir(&volume).unwrap();
        run(&format!("mount --bind {0} {0}", volume.display()));
        assert!(has_own_disk(&volume, root.path()).unwrap());
        run(&format!("umount {}", volume.display()));
    });
}
