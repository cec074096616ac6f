//! The secrets and configs of a container.

use std::collections::BTreeSet;

use super::container::ContainerSpec;
use super::file::{FileKind, FileReference, is_name};
use super::invalid::{InvalidSpec, invalid};

impl ContainerSpec {
    /// The secrets and configs of the container.
    pub fn files(&self) -> impl Iterator<Item = (FileKind, &FileReference)> {
        let secrets = self.secrets.iter().map(|file| (FileKind::Secret, file));
        secrets.chain(self.configs.iter().map(|file| (FileKind::Config, file)))
    }

    /// The same, to be changed.
    pub(crate) fn files_mut(&mut self) -> impl Iterator<Item = (FileKind, &mut FileReference)> {
        let secrets = self.secrets.iter_mut().map(|file| (FileKind::Secret, file));
        secrets.chain(self.configs.iter_mut().map(|file| (FileKind::Config, file)))
    }

    /// Converts the secrets and configs to their normal form. Their order has no meaning.
    pub(super) fn normalize_files(&mut self) {
        for (kind, file) in self.files_mut() {
            file.normalize(kind);
        }
        for files in [&mut self.secrets, &mut self.configs] {
            files.sort_by(|one, other| one.target.cmp(&other.target));
        }
        self.local
            .sort_by(|one, other| one.target.cmp(&other.target));
    }

    pub(super) fn validate_files(&self) -> Result<(), InvalidSpec> {
        self.validate_local_paths()?;
        // The config of a kept file is its first content.
        let mounts = self.mounts.iter().filter(|it| !self.is_local_volume(it));
        let mounts = mounts.map(|mount| mount.target.as_str());
        let mut used: BTreeSet<&str> = mounts.collect();
        for (kind, file) in self.files() {
            let FileReference { name, target, .. } = file;
            if !is_name(name) {
                return invalid(format!("invalid {kind} name {name:?}"));
            }
            if !is_file_path(target) {
                return invalid(format!(
                    "invalid target {target:?} of {kind} {name}: expected the path of a file, such as {}{name}",
                    kind.folder()
                ));
            }
            if file.mode > 0o777 {
                return invalid(format!(
                    "invalid mode {:04o} of {kind} {name}: expected permissions up to 0777",
                    file.mode
                ));
            }
            if !used.insert(target) {
                return invalid(format!(
                    "{target} is the target of {kind} {name} and of another mount: choose another target"
                ));
            }
        }
        let files: BTreeSet<&str> = self.files().map(|(_, file)| file.target.as_str()).collect();
        for file in &files {
            let mut above = file.match_indices('/').map(|(end, _)| &file[..end]);
            if let Some(above) = above.find(|above| files.contains(above)) {
                return invalid(format!(
                    "{above} is a file, so there cannot be a file {file}: choose another target"
                ));
            }
        }
        Ok(())
    }
}

/// Whether a path is absolute and normalized. The agent appends it to its directory, and `..` would lead out of it.
fn is_file_path(path: &str) -> bool {
    let is_part = |part: &str| !matches!(part, "" | "." | "..") && !part.contains('\0');
    let relative = path.strip_prefix('/');
    relative.is_some_and(|path| path.split('/').all(is_part))
}
