//! Restores of one file or directory.

use std::path::Path;

use tempfile::TempDir;

use super::{acl, assert_same, attributes, describe, directory, set_attribute, shell};
use crate::tree::{Existing, PathError, Selector, Source, is_occupied, pack};

const FILES: &str = "mkdir -p a images/2026 images2; echo logo >images/logo.png; echo deep >images/2026/x
    echo other >images2/y; ln -s /etc/passwd images/link; mkfifo images/pipe; chmod 750 images/2026";

/// A directory after `before`, which is then changed by `after`, and its stream from in between.
fn volume(before: &str, after: &str) -> (TempDir, Vec<u8>) {
    let (top, mut stream) = (directory(), Vec::new());
    shell(top.path(), &format!("{FILES}; {before}"));
    pack(top.path(), Source::Stopped, None, &mut stream).unwrap();
    shell(top.path(), after);
    (top, stream)
}

/// Returns the number of files.
fn restore(top: &Path, stream: &[u8], path: &str, existing: Existing) -> Result<u64, PathError> {
    let select = |linked: Option<&[u8]>| {
        let selector = Selector {
            path: path.as_bytes(),
            linked,
            max_bytes: 100_000,
        };
        selector.select(&mut &stream[..], tempfile::tempfile().unwrap())
    };
    let selection = match select(None) {
        Err(PathError::Linked(linked)) => select(Some(&linked)),
        selection => selection,
    };
    Ok(selection?.put_back(top, existing)?.files)
}

#[test]
fn a_lost_directory_returns_exactly() {
    let (top, stream) = volume(
        "ln images/logo.png images/same.png",
        "mv images expected; rm -r images2",
    );
    let top = top.path();
    assert!(!is_occupied(top, b"images/2026").unwrap() && !is_occupied(top, b"a").unwrap());
    assert_eq!(
        restore(top, &stream, "./images/", Existing::Refuse).unwrap(),
        5
    );
    assert_same(&top.join("expected"), &top.join("images"));
    assert!(is_occupied(top, b"images").unwrap() && !top.join("images2").exists());
}

#[test]
fn newer_files_and_existing_directories_stay() {
    let (top, stream) = volume(
        "",
        "echo bad >images/logo.png; echo new >images/new; chmod 701 images; rm -r images/2026",
    );
    for path in ["images/2026/x", "images", "."] {
        restore(top.path(), &stream, path, Existing::Overwrite).unwrap();
    }
    let found = shell(
        top.path(),
        "cd images; echo $(cat logo.png new 2026/x; stat -c %a . 2026; ls -A)",
    );
    assert_eq!(
        found,
        b"logo new deep 701 750 2026 link logo.png new pipe\n"
    );
}

#[test]
fn a_hard_link_gets_the_data_of_a_name_outside_the_path() {
    let (top, stream) = volume(
        "echo 1 >a/1; echo 2 >a/2; ln a/1 a/2 images2",
        "rm -r images2 a/2; echo changed >a/1",
    );
    assert_eq!(
        restore(top.path(), &stream, "images2", Existing::Refuse).unwrap(),
        3
    );
    assert_eq!(
        shell(top.path(), "cat images2/[12] a/*"),
        b"1\n2\nchanged\n"
    );
}

#[test]
fn no_link_leads_out_of_the_directory() {
    let outside = directory();
    shell(outside.path(), "echo secret >logo.png");
    let (before, place) = (describe(outside.path()), outside.path().display());
    for (script, succeeds) in [
        (format!("ln -sf {place}/logo.png images/logo.png"), true),
        (format!("ln -f {place}/logo.png images/logo.png"), true),
        (format!("rm -r images; ln -s {place} images"), false),
    ] {
        let (top, stream) = volume("", &script);
        let result = restore(top.path(), &stream, "images/logo.png", Existing::Overwrite);
        assert_eq!(result.is_ok(), succeeds, "{script}");
    }
    // The archive itself brings the link.
    let top = directory();
    let stream = shell(
        top.path(),
        &format!("ln -s {place} a; mkdir b; touch b/x; tar -c --transform s/^b/a/ a b/x; rm a"),
    );
    restore(top.path(), &stream, "a", Existing::Overwrite).unwrap_err();
    assert_eq!(describe(outside.path()), before);
}

#[test]
fn a_refusal_changes_nothing() {
    const SQLITE: &str = r"printf 'SQLite format 3\0....' >images/z";
    for (before, after, path, expected) in [
        ("", "", "image", r#"the backup has no "image""#),
        ("", "", "images/link/x", "the backup has no"),
        ("", "", "../images", "the archive is rejected"),
        ("", "", "images", r#""images/link" has appeared"#),
        (
            "",
            "rm images/link; mkdir images/link",
            "images",
            r#""images/link" is a directory in only one"#,
        ),
        (
            "",
            "touch images/2026",
            "images/2026/x",
            r#""images/2026" is a directory in only one"#,
        ),
        (
            "touch images/ibdata1",
            "",
            "images/2026/x",
            r#""images" is a database"#,
        ),
        (SQLITE, "", "images", r#""images/z" is a database"#),
        (
            SQLITE,
            "rm images/z",
            "images/z",
            r#""images/z" is a database"#,
        ),
        (
            "head -c 200000 /dev/urandom >images/2026/large",
            "",
            "images/2026",
            "the disk has no room",
        ),
    ] {
        let (top, stream) = volume(before, &format!("rm -r images/2026; {after}"));
        let before = describe(top.path());
        let error = restore(top.path(), &stream, path, Existing::Refuse)
            .unwrap_err()
            .to_string();
        assert!(error.starts_with(expected), "{error}");
        restore(
            top.path(),
            &stream[..stream.len() - 1024],
            "images/2026",
            Existing::Overwrite,
        )
        .unwrap_err();
        assert_eq!(describe(top.path()), before);
    }
}

#[test]
fn nothing_inherits_the_default_acl_of_its_directory() {
    let (top, stream) = volume("chmod 640 images/logo.png", "mv images expected");
    let top = top.path();
    shell(top, "mkdir images");
    set_attribute(&top.join("images"), "system.posix_acl_default", &acl());
    restore(top, &stream, "images", Existing::Refuse).unwrap();
    for name in ["logo.png", "pipe", "2026", "2026/x"] {
        let found = attributes(&top.join("images").join(name));
        assert_eq!(
            found,
            attributes(&top.join("expected").join(name)),
            "{name}"
        );
    }
}

#[test]
fn a_repetition_after_an_interruption_gives_directories_their_rights() {
    let (top, mut stream) = volume("mkdir -p box/inner; touch box/inner/f; chmod 750 box", "");
    let top = top.path();
    set_attribute(&top.join("box"), "system.posix_acl_default", &acl());
    stream.clear();
    pack(top, Source::Stopped, None, &mut stream).unwrap();
    shell(top, "mv box expected");
    let selector = Selector {
        path: b"box",
        linked: None,
        max_bytes: 100_000,
    };
    let selection = selector
        .select(&mut &stream[..], tempfile::tempfile().unwrap())
        .unwrap();
    selection
        .spool
        .set_len(selection.offsets[b"box/inner/f".as_slice()])
        .unwrap();
    selection.put_back(top, Existing::Refuse).unwrap_err();
    assert!(top.join("box/inner").exists());

    restore(top, &stream, "box", Existing::Refuse).unwrap();
    for name in ["", "inner", "inner/f"] {
        let [found, expected] = ["box", "expected"].map(|side| top.join(side).join(name));
        assert_eq!(attributes(&found), attributes(&expected), "{name}");
        assert_eq!(
            found.metadata().unwrap().permissions(),
            expected.metadata().unwrap().permissions()
        );
    }
}
