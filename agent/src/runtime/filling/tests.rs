use std::os::unix::fs::symlink;

use super::*;

fn access(mode: u32) -> Access {
    let owner = User::default();
    Access { owner, mode }
}

fn directory() -> Tree {
    Tree::Directory(access(0o755), BTreeMap::new())
}

fn file(content: &str) -> Tree {
    Tree::File(access(0o640), content.into())
}

/// Entries are written as `DIRECTORY`, `FILE=CONTENT` or `!COVERED`.
fn send(volume: &Path, entries: &[&str]) {
    let mut tree = directory();
    for entry in entries {
        match (entry.split_once('='), entry.strip_prefix('!')) {
            (Some((path, content)), _) => tree.insert(path, file(content)),
            (_, Some(path)) => tree.insert(path, Tree::Covered),
            _ => tree.insert(entry, directory()),
        }
    }
    fill(volume, "", &tree, Some(User::default())).unwrap();
}

fn listed(directory: &Path) -> Vec<String> {
    let mut all = Vec::new();
    for entry in fs::read_dir(directory).unwrap() {
        let path = entry.unwrap().path();
        let name = path.file_name().unwrap().to_str().unwrap();
        if path.is_dir() {
            all.push(name.to_owned());
            all.extend(listed(&path).iter().map(|it| format!("{name}/{it}")));
        } else {
            all.push(format!("{name}={}", fs::read_to_string(&path).unwrap()));
        }
    }
    all.sort();
    all
}

#[test]
fn changes_of_containers_stay() {
    let volume = tempfile::tempdir().unwrap();
    let volume = volume.path();
    let first = ["a=1", "b=1", "c=1", "empty"];
    send(volume, &first);
    assert_eq!(listed(volume), first);
    let mode = volume.join("a").metadata().unwrap().permissions().mode();
    assert_eq!(mode & 0o777, 0o640);
    fs::write(volume.join("a"), "own").unwrap();
    fs::remove_file(volume.join("b")).unwrap();
    send(volume, &first);
    assert_eq!(listed(volume), ["a=own", "c=1", "empty"]);
    send(volume, &["a=2", "b=2", "c=2"]);
    assert_eq!(listed(volume), ["a=own", "b=2", "c=2", "empty"]);
    // Once the user has copied the file by hand, changes arrive again.
    fs::write(volume.join("a"), "2").unwrap();
    send(volume, &["a=3"]);
    assert_eq!(listed(volume), ["a=3", "empty"]);
}

#[test]
fn a_database_of_the_users_machine_replaces_none_in_the_volume() {
    let volume = tempfile::tempdir().unwrap();
    let volume = volume.path();
    send(volume, &["conf=1"]);
    fs::write(volume.join("db"), "own").unwrap();
    for _ in 0..2 {
        send(
            volume,
            &["conf=2", "db=1", "db-wal=1", "new=1", "new-wal=1"],
        );
        assert_eq!(listed(volume), ["conf=2", "db=own", "new-wal=1", "new=1"]);
    }
    // The changes of `new` are in its journal.
    fs::write(volume.join("new-wal"), "own").unwrap();
    for entries in [&["new=2"][..], &[]] {
        send(volume, entries);
        assert_eq!(listed(volume), ["db=own", "new-wal=own", "new=1"]);
    }
}

#[test]
fn only_unchanged_files_are_removed() {
    let volume = tempfile::tempdir().unwrap();
    let volume = volume.path();
    send(volume, &["a=1", "b=1", "c=1", "d", "d/e", "d/e/f=1"]);
    fs::write(volume.join("a"), "own").unwrap();
    fs::write(volume.join("d/g"), "1").unwrap();
    send(volume, &["!c"]);
    assert_eq!(listed(volume), ["a=own", "c=1", "d", "d/e", "d/g=1"]);
}

#[test]
fn mount_points_of_the_first_release_get_their_contents() {
    let volume = tempfile::tempdir().unwrap();
    let volume = volume.path();
    fs::write(volume.join("a"), "").unwrap();
    send(volume, &["a=1", "b=1"]);
    assert_eq!(listed(volume), ["a=1", "b=1"]);
}

#[test]
fn a_file_is_shared_with_its_directory() {
    let volume = tempfile::tempdir().unwrap();
    let volume = volume.path();
    fill(volume, "in/a", &file("1"), None).unwrap();
    fs::write(volume.join("in/a"), "own").unwrap();
    send(volume, &["in", "in/a=1", "in/b=1"]);
    fill(volume, "in/a", &file("1"), None).unwrap();
    assert_eq!(listed(volume), ["in", "in/a=own", "in/b=1"]);
    fs::remove_file(volume.join("in/a")).unwrap();
    fill(volume, "in/a", &file("1"), None).unwrap();
    assert_eq!(listed(volume), ["in", "in/a=1", "in/b=1"]);
}

#[test]
fn links_are_not_followed() {
    let (volume, outside) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let (volume, outside) = (volume.path(), outside.path());
    fs::write(outside.join("a"), "").unwrap();
    symlink(outside, volume.join("in")).unwrap();
    for name in ["a", UNFINISHED] {
        symlink(outside.join("a"), volume.join(name)).unwrap();
    }
    send(volume, &["a=1", "c=1", "in", "in/b=1"]);
    for (subpath, tree) in [("in", directory()), ("in/a", file("1"))] {
        let error = fill(volume, subpath, &tree, None).unwrap_err();
        assert_eq!(error.kind(), ErrorKind::InvalidData, "{error}");
    }
    assert_eq!(listed(outside), ["a="]);
    assert!(volume.join("a").is_symlink());
    assert_eq!(fs::read(volume.join("c")).unwrap(), b"1");
}
