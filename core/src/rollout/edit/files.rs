//! Edits the secrets and configs of a container.

use super::{Result, remove_keys};
use crate::model::{FileKind, FileReference};

/// Removes by name and adds by path: one secret may be in a container several times. An added one gets the current
/// version, even if the container already has an older one.
pub(super) fn edit(
    kind: FileKind,
    files: &mut Vec<FileReference>,
    removed: &[String],
    added: &[FileReference],
) -> Result {
    remove_keys(kind.name(), files, removed, |file| file.name.clone())?;
    for new in added {
        let mut new = new.clone();
        new.normalize(kind);
        files.retain(|file| file.target != new.target);
        files.push(new);
    }
    Ok(())
}
