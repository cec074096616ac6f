//! Secrets and configs: files that travel with the stack.

use std::path::Path;

use swarmlet_core::model::{Content, FileKind, FileReference, FileSpec};

use crate::definitions::{Content as Source, Definition, Kind};
use crate::encoding::{self, INVALID};
use crate::item::Item;
use crate::notes;
use crate::paths::Found;
use crate::project::Project;
use crate::service::Draft;
use crate::sources::content;
use crate::values::permissions;

const KEYS: [&str; 5] = ["source", "target", "uid", "gid", "mode"];

/// Reads a secret or a config that the stack creates. `None` after an error.
pub(crate) fn stored(
    definition: &Definition<'_>,
    kind: FileKind,
    project: &Project<'_>,
) -> Option<FileSpec> {
    definition.item.spend(0, 0)?;
    let source = match definition.is_from_aws {
        true => &Source::Inline(""),
        false => definition.content.as_ref()?,
    };
    let content = match source {
        Source::Inline(text) => text.as_bytes().to_vec(),
        Source::File(item) => {
            let path = project.client_path(item.text()?, item)?;
            let found = project.find(Path::new(&path));
            if let Ok(Found::File { access, .. }) = &found
                && definition.has_default_mode.get()
            {
                notes::mode_of_file(item.text()?, access.mode, item);
            }
            content(found)
                .map_err(|error| item.error(format!("cannot read {path}: {error}")))
                .ok()?
        }
        Source::Environment(item) => {
            let name = item.text()?;
            let Some(value) = project.variables(item).get(name) else {
                item.error(format!(
                    "variable {name} is not set: set it in the environment or in .env"
                ));
                return None;
            };
            if value.contains(INVALID) {
                item.error(encoding::refusal(&format!("variable {name}")));
                return None;
            }
            value.as_bytes().to_vec()
        }
    };
    definition.item.spend(0, content.len())?;
    let file = FileSpec {
        name: definition.name.clone(),
        labels: definition.labels.clone(),
        content: Content(content),
        is_template: definition.is_template,
    };
    let valid = file.validate(kind);
    valid.map_err(|error| definition.item.error(error)).ok()?;
    Some(file)
}

/// Reads `secrets` or `configs` of a service.
pub(crate) fn references(field: &Item<'_>, kind: FileKind, draft: &mut Draft<'_>) {
    let mut found: Vec<FileReference> = Vec::new();
    for item in field.items() {
        let Some(mut reference) = reference(&item, kind, draft.project) else {
            continue;
        };
        reference.normalize(kind);
        // A later file replaces the reference of an earlier one.
        found.retain(|known| known.target != reference.target);
        found.push(reference);
    }
    match kind {
        FileKind::Secret => draft.container.secrets.extend(found),
        // Files of `volumes` are configs, too.
        FileKind::Config => draft.container.configs.extend(found),
    }
}

fn reference(item: &Item<'_>, kind: FileKind, project: &Project<'_>) -> Option<FileReference> {
    let (mut source, mut target) = ("", None);
    let mut reference = FileReference::new("");
    if item.is_map() {
        for field in item.entries() {
            match field.name {
                "source" => source = field.text()?,
                "target" => target = field.text(),
                "uid" => reference.uid = field.number()?,
                "gid" => reference.gid = field.number()?,
                "mode" => reference.mode = mode(&field, 0o777)?,
                _ => field.unknown(&KEYS),
            }
        }
    } else {
        source = item.text()?;
    }
    let section = match kind {
        FileKind::Secret => Kind::Secret,
        FileKind::Config => Kind::Config,
    };
    let definition = project.definitions.find(section, source, item)?;
    if item.entry("mode").is_none() {
        definition.has_default_mode.set(true);
    }
    Some(FileReference {
        name: definition.name.clone(),
        target: target.unwrap_or(source).to_owned(),
        ..reference
    })
}

/// Reads permissions up to `most`: `0440`, or the same as a decimal number, as `docker stack config` writes it.
pub(crate) fn mode(field: &Item<'_>, most: u32) -> Option<u32> {
    let text = field.text()?;
    let is_octal = text.starts_with('0');
    let mode = if is_octal {
        permissions(text)
    } else {
        text.parse().ok()
    };
    let mode = mode.filter(|mode| *mode <= most);
    match mode {
        None => field.error(format!("invalid mode {text:?}: expected permissions such as 0440")),
        Some(mode) if !is_octal && text.bytes().all(|b| b < b'8') => field.warn(format!(
            "mode {text} is a decimal number, which means the permissions {mode:04o}: write 0{text} for octal digits"
        )),
        Some(_) => {}
    }
    mode
}
