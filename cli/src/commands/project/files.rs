//! Reads the Compose files of a stack from this machine.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io::{self, Read};
use std::os::unix::fs::{FileTypeExt, MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail};
use swarmlet_compose::{Access, Deployed, Found, Source, Stack};

use crate::args::ComposeFlags;
use crate::commands::large_paths;
use crate::small_file;

/// Reads what is at a path.
fn look(path: &Path) -> io::Result<Found> {
    let metadata = std::fs::metadata(path)?;
    let access = Access {
        uid: metadata.uid(),
        gid: metadata.gid(),
        mode: metadata.permissions().mode() & 0o7777,
    };
    if metadata.is_dir() {
        if is_loop(path, &metadata) {
            return Err(io::Error::other(
                "it is a symbolic link to one of its parent directories",
            ));
        }
        let entries = std::fs::read_dir(path)?;
        let names = entries.map(|entry| {
            let name = entry?.file_name().into_string();
            name.map_err(|name| {
                io::Error::other(format!("the name {} is not valid UTF-8", name.display()))
            })
        });
        return Ok(Found::Directory(names.collect::<io::Result<_>>()?, access));
    }
    if !metadata.is_file() {
        return Err(io::Error::other("it is neither a file nor a directory"));
    }
    if metadata.len() > small_file::MAX_BYTES {
        return Err(small_file::too_large());
    }
    Ok(Found::File {
        content: std::fs::read(path)?,
        access,
    })
}

/// Whether a directory is a link to one that contains it, and thus has no end.
fn is_loop(path: &Path, target: &std::fs::Metadata) -> bool {
    let is_target =
        |found: std::fs::Metadata| (found.dev(), found.ino()) == (target.dev(), target.ino());
    let mut above = path.ancestors().skip(1);
    path.is_symlink() && above.any(|path| std::fs::metadata(path).is_ok_and(is_target))
}

/// Whether a path is a pipe, as in `-c <(COMMAND)`.
fn is_pipe(path: &Path) -> bool {
    std::fs::metadata(path).is_ok_and(|found| found.file_type().is_fifo())
}

/// The files that the user has named.
pub(crate) struct Input {
    source: Source,
    /// The contents of standard input and of pipes, which can be read only once.
    piped: RefCell<BTreeMap<PathBuf, Vec<u8>>>,
}

impl Input {
    pub(crate) fn new(flags: &ComposeFlags) -> Result<Self> {
        let is_file = |name: &&String| {
            name.contains('/') || name.ends_with(".yaml") || name.ends_with(".yml")
        };
        if let Some(file) = flags.name.as_ref().filter(is_file) {
            bail!(
                "{file} is not a valid stack name: to use it as the Compose file, pass -c {file}"
            );
        }
        let directory = std::env::current_dir().context("cannot find the current directory")?;
        // A pipe, as in `-c <(COMMAND)`, is in no directory of the user.
        let is_piped = flags.files.first().is_some_and(|path| is_pipe(path));
        let source = Source {
            base: is_piped.then(|| directory.clone()),
            directory,
            files: flags.files.clone(),
            skips_override: false,
            env_files: flags.env_file.clone(),
            name: flags.name.clone().or(flags.project_name.clone()),
            profiles: flags.profile.clone(),
            environment: environment(),
        };
        Ok(Self {
            source,
            piped: RefCell::default(),
        })
    }

    /// The files of the current directory.
    pub(crate) fn local(env_files: &[PathBuf]) -> Result<Self> {
        let source = Source {
            // A directory that was removed has no files.
            directory: std::env::current_dir().unwrap_or_default(),
            env_files: env_files.to_vec(),
            environment: environment(),
            ..Source::default()
        };
        let input = Self {
            source,
            piped: RefCell::default(),
        };
        for path in env_files {
            let found = input.read(&input.source.directory.join(path));
            let found =
                found.with_context(|| format!("cannot read --env-file {}", path.display()))?;
            if matches!(found, Found::Directory(..)) {
                bail!(
                    "--env-file {} is a directory: specify a file",
                    path.display()
                );
            }
        }
        Ok(input)
    }

    /// The name that `stack deploy` would use. Mistakes in the rest of the files do not matter.
    pub(crate) fn name(&self) -> Option<String> {
        swarmlet_compose::name(&self.source, &|path| self.read(path))
    }

    pub(crate) fn profile_of(&self, service: &str) -> Option<String> {
        swarmlet_compose::profile_of(service, &self.source, &|path| self.read(path))
    }

    pub(crate) fn volume_of(&self, key: &str, stack: &str) -> Option<String> {
        swarmlet_compose::volume_of(key, stack, &self.source, &|path| self.read(path))
    }

    /// Reports the mistakes that need no cluster to be found.
    pub(crate) fn check(&self) -> Result<()> {
        Ok(swarmlet_compose::check(&self.source, &|path| {
            self.read(path)
        })?)
    }

    /// Translates the files and prints their warnings.
    pub(crate) fn stack(&self, deployed: &Deployed) -> Result<Stack> {
        let mut stack =
            swarmlet_compose::stack_in(deployed, &self.source, &|path| self.read(path))?;
        for warning in &stack.warnings {
            eprintln!("warning: {warning}");
        }
        large_paths::pin(&mut stack)?;
        Ok(stack)
    }

    /// The stack without its implicit override file; `None` if the other file is incomplete without it.
    pub(crate) fn without_override(&self, deployed: &Deployed) -> Option<Stack> {
        let source = Source {
            skips_override: true,
            ..self.source.clone()
        };
        swarmlet_compose::stack_in(deployed, &source, &|path| self.read(path)).ok()
    }

    fn read(&self, path: &Path) -> io::Result<Found> {
        if let Some(content) = self.piped.borrow().get(path) {
            return Ok(content.clone().into());
        }
        let source = &self.source;
        let mut named = source.files.iter().chain(&source.env_files);
        let pipe: Box<dyn Read> = if path == source.directory.join("-") {
            Box::new(io::stdin())
        } else if named.any(|file| source.directory.join(file) == path) && is_pipe(path) {
            Box::new(std::fs::File::open(path)?)
        } else {
            // Pipes below a directory of the stack have no content.
            return look(path);
        };
        let content = small_file::bytes(pipe)?;
        self.piped
            .borrow_mut()
            .insert(path.to_owned(), content.clone());
        Ok(content.into())
    }
}

/// The variables of this process that are valid text.
fn environment() -> BTreeMap<String, String> {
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
        assert!(matches!(look(&other).unwrap(), Found::Directory(names, _) if names == ["back"]));
        for path in [back, other.join("back")] {
            let error = look(&path).unwrap_err().to_string();
            assert!(error.contains("its parent directories"), "{error}");
        }
    }
}
