//! Earlier releases, which `build-release` builds from git.

use std::{
    fs,
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

use anyhow::{Result, ensure};

use crate::reachable;

/// Commit and version of the last release.
pub const LAST_RELEASE: (&str, &str) = ("c631b312", "0.6.0");

const CRATE: &str = env!("CARGO_MANIFEST_DIR");

/// The program of a released commit. `run-tests` has built it; with plain `cargo test`, this call does.
///
/// # Errors
///
/// If the release cannot be built.
pub fn released_program(commit: &str) -> Result<PathBuf> {
    let mut build = Command::new(Path::new(CRATE).join("build-release"));
    let built = build.arg(commit).stderr(Stdio::inherit()).output()?;
    ensure!(built.status.success(), "cannot build the release {commit}");
    reachable(String::from_utf8(built.stdout)?.trim().into())
}

/// Unpacks the sources of a released commit into `directory`.
///
/// # Errors
///
/// If the clone lacks the commit.
pub fn unpack_release(commit: &str, directory: &Path) -> Result<()> {
    fs::create_dir_all(directory)?;
    // Root runs the tests in the clone of a user.
    let script = r#"git -c safe.directory='*' -C "$0/.." archive "$1" | tar -x -C "$2""#;
    let mut unpack = Command::new("bash");
    unpack.args(["-o", "pipefail", "-c", script, CRATE, commit]);
    let status = unpack.arg(directory).status()?;
    ensure!(status.success(), "cannot unpack the release {commit}");
    Ok(())
}
