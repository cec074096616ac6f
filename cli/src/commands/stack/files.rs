//! Reads the Compose files of a stack from this machine.

use std::collections::BTreeMap;
use std::io::{self, Read};
use std::os::unix::fs::{FileTypeExt, PermissionsExt};
use std::path::Path;

use anyhow::{Context, Result};
use swarmlet_compose::{Found, Source, Stack, stack};

use crate::args::ComposeFlags;

/// The maximum size of a file that is read: more than any part of a stack may have.
const MAX_FILE: u64 = 16 << 20;

/// Reads what is at a path.
pub(super) fn look(path: &Path) -> io::Result<Found> {
    let metadata = std::fs::metadata(path)?;
    if metadata.is_dir() {
        if is_loop(path)? {
            return Err(io::Error::other("it leads back to a directory above it"));
        }
        let entries = std::fs::read_dir(path)?;
        let names = entries.map(|entry| {
            let name = entry?.file_name().into_string();
            name.map_err(|name| {
                io::Error::other(format!("the name {} is not valid UTF-8", name.display()))
            })
        });
        return Ok(Found::Directory(names.collect::<io::Result<_>>()?));
    }
    if !metadata.is_file() {
        return Err(io::Error::other("it is neither a file nor a directory"));
    }
    if metadata.len() > MAX_FILE {
        return Err(io::ErrorKind::FileTooLarge.into());
    }
    Ok(Found::File {
        content: std::fs::read(path)?,
        is_executable: metadata.permissions().mode() & 0o100 != 0,
    })
}

/// Whether a directory is a link to one that contains it, and thus has no end.
fn is_loop(path: &Path) -> io::Result<bool> {
    if !path.is_symlink() {
        return Ok(false);
    }
    let target = path.canonicalize()?;
    let mut above = path.ancestors().skip(1);
    Ok(above.any(|path| path.canonicalize().is_ok_and(|path| path == target)))
}

/// Whether a path is a pipe, as in `-c <(COMMAND)`.
fn is_pipe(path: &Path) -> bool {
    std::fs::metadata(path).is_ok_and(|found| found.file_type().is_fifo())
}

/// Reads the Compose files and prints their warnings.
pub(super) fn read(flags: &ComposeFlags) -> Result<Stack> {
    let directory = std::env::current_dir().context("cannot find the current directory")?;
    // A pipe, as in `-c <(COMMAND)`, is in no directory of the user.
    let is_piped = flags.files.first().is_some_and(|path| is_pipe(path));
    let source = Source {
        base: is_piped.then(|| directory.clone()),
        directory,
        files: flags.files.clone(),
        name: flags.name.clone(),
        profiles: flags.profile.clone(),
        environment: environment(),
    };
    let stdin = source.directory.join("-");
    let stack = stack(&source, &|path| {
        if path == stdin {
            let mut content = Vec::new();
            io::stdin().read_to_end(&mut content)?;
            return Ok(content.into());
        }
        // Pipes below a directory of the stack have no content.
        let mut files = source.files.iter();
        if files.any(|file| source.directory.join(file) == path) && is_pipe(path) {
            return Ok(std::fs::read(path)?.into());
        }
        look(path)
    })?;
    for warning in &stack.warnings {
        eprintln!("warning: {warning}");
    }
    Ok(stack)
}

/// The variables of this process that are valid text.
pub(super) fn environment() -> BTreeMap<String, String> {
    std::env::vars_os()
        .filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_that_contains_itself_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        let link = |name: &str, target: &str| {
            let path = dir.path().join(name);
            std::os::unix::fs::symlink(dir.path().join(target), &path).unwrap();
            path
        };
        std::fs::create_dir_all(dir.path().join("a/b")).unwrap();
        let other = link("a/other", "a/b");
        let back = link("a/b/back", "a");
        assert_eq!(look(&other).unwrap(), Found::Directory(vec!["back".into()]));
        for path in [back, other.join("back")] {
            let error = look(&path).unwrap_err().to_string();
            assert!(error.contains("leads back"), "{error}");
        }
    }
}
