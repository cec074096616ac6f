use std::fs::Permissions;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::time::{Duration, SystemTime};

use tempfile::{TempDir, tempdir};

use super::*;

const LIMITS: Limits = Limits {
    bytes: 100,
    entries: 20,
};

/// A directory with these files. Each contains its name.
fn directory(names: &[&str]) -> TempDir {
    let top = tempdir().unwrap();
    for name in names {
        let path = top.path().join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, name).unwrap();
    }
    top
}

fn packed(path: &Path) -> io::Result<(Vec<u8>, Packed)> {
    let mut stream = Vec::new();
    let packed = pack(path, &|name| name.ends_with(".git"), LIMITS, &mut stream)?;
    Ok((stream, packed))
}

fn unpacked(stream: &[u8]) -> io::Result<TempDir> {
    let target = tempdir().unwrap();
    unpack(&mut &*stream, target.path())?;
    Ok(target)
}

fn set_mode(path: &Path, mode: u32) {
    fs::set_permissions(path, Permissions::from_mode(mode)).unwrap();
}

#[test]
fn only_the_content_changes_the_stream() {
    let one = directory(&["a", "b/c", "b/d"]);
    let other = directory(&["b/d", ".git/HEAD", "b/c", "a"]);
    let file = other.path().join("a");
    let opened = File::options().write(true).open(&file).unwrap();
    opened.set_modified(SystemTime::UNIX_EPOCH).unwrap();
    set_mode(&file, 0o600);
    let stream = |top: &TempDir| packed(top.path()).unwrap().0;
    assert_eq!(stream(&one), stream(&other));
    set_mode(&file, 0o700);
    assert_ne!(stream(&one), stream(&other));
    set_mode(&file, 0o600);
    fs::write(&file, "A").unwrap();
    assert_ne!(stream(&one), stream(&other));
}

#[test]
fn files_arrive_readable_and_new() {
    let long = format!("{}/{}", "d".repeat(120), "é".repeat(60));
    let source = directory(&["key", "bin/run"]);
    fs::create_dir_all(source.path().join(&long)).unwrap();
    set_mode(&source.path().join("key"), 0o600);
    set_mode(&source.path().join("bin/run"), 0o700);
    let (stream, totals) = packed(source.path()).unwrap();
    assert_eq!((totals.bytes, totals.entries), (10, 6));
    let target = unpacked(&stream).unwrap();
    let top = target.path().join(TOP);
    assert_eq!(fs::read_to_string(top.join("bin/run")).unwrap(), "bin/run");
    let found = |name: &str| fs::metadata(top.join(name)).unwrap();
    let modes = ["", "key", "bin/run", &long].map(|name| found(name).mode() & 0o7777);
    assert_eq!(modes, [0o755, 0o644, 0o755, 0o755]);
    let age = found("key").modified().unwrap().elapsed();
    assert!(age.unwrap_or_default() < Duration::from_secs(3600));

    let (stream, _) = packed(&source.path().join("key")).unwrap();
    let target = unpacked(&stream).unwrap();
    assert_eq!(fs::read_to_string(target.path().join(TOP)).unwrap(), "key");
}

#[test]
fn links_work_at_the_destination() {
    let source = directory(&["site/lib/a", "site/.git/b", "shared/c"]);
    let site = source.path().join("site");
    for (name, target) in [
        ("lib/inner", "../lib/a"),
        ("self", "."),
        ("outer", "../shared"),
        ("around", "../site/lib/a"),
        ("skipped", ".git/b"),
        ("nothing", "gone"),
    ] {
        symlink(target, site.join(name)).unwrap();
    }
    let (stream, totals) = packed(&site).unwrap();
    assert!(matches!(&totals.left_out[..], [only] if only.ends_with("nothing")));
    let target = unpacked(&stream).unwrap();
    let top = target.path().join(TOP);
    for (name, content, is_link) in [
        ("lib/inner", "site/lib/a", true),
        ("self/lib/a", "site/lib/a", false),
        ("outer/c", "shared/c", false),
        ("around", "site/lib/a", false),
        ("skipped", "site/.git/b", false),
    ] {
        let path = top.join(name);
        assert_eq!(fs::read_to_string(&path).unwrap(), content);
        assert_eq!(path.is_symlink(), is_link, "{name}");
    }
    symlink(&site, site.join("back")).unwrap();
    let error = packed(&site).unwrap_err().to_string();
    assert!(
        error.contains("back: it links to one of its parent"),
        "{error}"
    );
}

#[test]
fn links_in_diamonds_are_refused_early() {
    let source = directory(&[]);
    let level = |number: u32| source.path().join(number.to_string());
    for number in 0..=30 {
        fs::create_dir(level(number)).unwrap();
    }
    for number in 0..30 {
        for name in ["a", "b"] {
            symlink(level(number + 1), level(number).join(name)).unwrap();
        }
    }
    let (bytes, entries) = (0, 1000);
    let limits = Limits { bytes, entries };
    let error = pack(&level(0), &|_| false, limits, &mut io::sink()).unwrap_err();
    assert!(error.to_string().contains("more than 200 times"), "{error}");
}

#[test]
fn the_limits_are_exact() {
    let kind = |top: &TempDir| packed(top.path()).map(drop).map_err(|error| error.kind());
    let source = directory(&[]);
    fs::write(source.path().join("a"), [0; 100]).unwrap();
    assert_eq!(kind(&source), Ok(()));
    fs::write(source.path().join("b"), [0]).unwrap();
    assert_eq!(kind(&source), Err(io::ErrorKind::FileTooLarge));
    let source = directory(&[]);
    for number in 1..=20 {
        assert_eq!(kind(&source), Ok(()));
        fs::create_dir(source.path().join(number.to_string())).unwrap();
    }
    assert_eq!(kind(&source), Err(io::ErrorKind::FileTooLarge));
}

#[test]
fn a_foreign_or_damaged_stream_is_refused() {
    let outside = directory(&[]);
    let stream = |link: &str, file: &str| {
        let mut builder = Builder::new(Vec::new());
        let mut header = Header::new_gnu();
        header.set_size(0);
        header.set_mode(0o644);
        header.set_entry_type(EntryType::Symlink);
        let added = builder.append_link(&mut header, link, outside.path());
        added.unwrap();
        header.set_entry_type(EntryType::Regular);
        builder.append_data(&mut header, file, io::empty()).unwrap();
        builder.into_inner().unwrap()
    };
    assert!(unpacked(&stream("content/a", "content/b")).is_ok());
    assert!(unpacked(&stream("content/a", "content/a/b")).is_err());
    assert!(unpacked(&stream("content", "content/b")).is_err());
    assert!(unpacked(&stream("content/a", "other")).is_err());
    assert_eq!(fs::read_dir(outside.path()).unwrap().count(), 0);
    assert!(unpacked(&[]).is_err());
    let (whole, _) = packed(directory(&["abc"]).path()).unwrap();
    assert!(unpacked(&whole[..1025]).is_err());
}
