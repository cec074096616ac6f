//! Fills in the secrets and configs that are templates.

use swarmlet_core::model::{Content, FileKind, FilePart, FileReference, Task, file_template};

use crate::runtime::placeholder::{expand, value};
use crate::runtime::{RuntimeError, Scope};

/// A template could otherwise fill the memory with copies of another file.
const MAX_BYTES: usize = 8 << 20;

/// A file of a container, with its content as it is stored.
pub(super) type Stored<'a> = (FileKind, &'a FileReference, &'a Content);

/// Returns a task's content of a template. `files` are all files of its container; templates among them are inserted as
/// they are stored.
///
/// # Errors
/// [`RuntimeError::Rejected`] if the template names a file that the container lacks, or the result is too large.
pub(super) fn fill(
    (kind, file, content): Stored<'_>,
    files: &[Stored<'_>],
    scope: &Scope,
    task: &Task,
) -> Result<Content, RuntimeError> {
    let rejected =
        |reason: String| RuntimeError::Rejected(format!("{kind} {}: {reason}", file.name));
    let other = |kind, target: &str| {
        let missing = || {
            rejected(format!(
                "the service has no {kind} with the target {target}"
            ))
        };
        find(files, kind, target).ok_or_else(missing)
    };
    let mut filled = Vec::new();
    for part in file_template(&content.0).map_err(|error| rejected(error.to_string()))? {
        match part {
            FilePart::Plain(part) => filled.extend(value(part, scope, task).as_bytes()),
            FilePart::Variable(name) => {
                let content = |target: &str| find(files, FileKind::Secret, target);
                if let Some(container) = task.spec.container() {
                    let value = super::variables::fill(variable(task, &name), container, content)?;
                    filled.extend(expand(&value, scope, task)?.as_bytes());
                }
            }
            FilePart::Secret(target) => filled.extend(&other(FileKind::Secret, &target)?.0),
            FilePart::Config(target) => filled.extend(&other(FileKind::Config, &target)?.0),
        }
        if filled.len() > MAX_BYTES {
            return Err(rejected(format!(
                "the result is larger than {} MiB",
                MAX_BYTES >> 20
            )));
        }
    }
    Ok(Content(filled))
}

/// A variable that the service does not set is empty, as in Docker.
fn variable<'a>(task: &'a Task, name: &str) -> &'a str {
    let entries = task
        .spec
        .containers
        .iter()
        .flat_map(|container| &container.env);
    let mut values = entries.filter_map(|entry| entry.strip_prefix(name)?.strip_prefix('='));
    values.next_back().unwrap_or_default()
}

fn find<'a>(files: &[Stored<'a>], kind: FileKind, target: &str) -> Option<&'a Content> {
    let mut wanted = FileReference::new(target);
    wanted.normalize(kind);
    let found = files
        .iter()
        .find(|file| (file.0, &file.1.target) == (kind, &wanted.target));
    found.map(|(.., content)| *content)
}
