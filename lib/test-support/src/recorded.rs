//! The archives of `record-objects`. `integration-tests/releases/README.md` describes their content.

use std::path::Path;
use std::process::Command;

use tempfile::TempDir;

/// The archive of each release, unpacked into a directory whose name starts with that of the archive.
pub fn objects() -> Vec<TempDir> {
    let folder =
        Path::new(env!("CARGO_MANIFEST_DIR")).join("../../integration-tests/releases/objects");
    let mut unpacked = Vec::new();
    for archive in folder.read_dir().unwrap() {
        let archive = archive.unwrap();
        let dir = TempDir::with_prefix(archive.file_name()).unwrap();
        let mut tar = Command::new("tar");
        tar.arg("-xzf").arg(archive.path()).current_dir(&dir);
        assert!(tar.status().unwrap().success());
        unpacked.push(dir);
    }
    assert!(!unpacked.is_empty());
    unpacked
}

/// The number in the name of an unpacked archive. Each release has all that the one before it has.
pub fn format(dir: impl AsRef<Path>) -> u32 {
    let name = dir.as_ref().file_name().unwrap().to_str().unwrap();
    name.split(['-', '.']).nth(1).unwrap().parse().unwrap()
}

/// The archives of this format and of later ones.
pub fn objects_since(first: u32) -> Vec<TempDir> {
    let mut unpacked = objects();
    unpacked.retain(|dir| format(dir) >= first);
    assert!(!unpacked.is_empty());
    unpacked
}
