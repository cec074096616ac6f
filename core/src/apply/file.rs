//! Commands about secrets and configs.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::{Change, Outcome, Rejection};
use crate::changed::Changed;
use crate::model::{ContainerSpec, FileId, FileKind, FileSpec, ServiceSpec, StoredFile, Version};
use crate::rules::file::{MAX_TOTAL_BYTES, is_certificate, needs, user};
use crate::state::State;

/// Creates a version. If its content is the current one, only the labels change, which replaces no task.
pub(super) fn create(
    state: &mut State,
    change: Change,
    id: &FileId,
    kind: FileKind,
    spec: &FileSpec,
    replace: bool,
) -> Outcome {
    let current = state.file_named(kind, &spec.name);
    if state.file(id).is_some() || (current.is_some() && !replace) {
        let name = spec.name.clone();
        return Err(Rejection::FileNameTaken { kind, name });
    }
    let current = match current {
        Some(current) if current.spec == *spec => return Ok(Vec::new()),
        Some(current) if current.spec.has_content_of(spec) => {
            let id = current.id.clone();
            return Ok(edit(state, change, &id, |file| {
                file.spec.labels.clone_from(&spec.labels);
            }));
        }
        current => current.map(|current| current.id.clone()),
    };
    let sizes = state.files().map(|file| file.spec.content.0.len());
    if sizes.sum::<usize>() + spec.content.0.len() > MAX_TOTAL_BYTES {
        return Err(Rejection::FilesFull(MAX_TOTAL_BYTES >> 20));
    }
    let mut changed = Vec::new();
    if let Some(current) = current {
        changed = edit(state, change, &current, |file| file.replaced = true);
    }
    let file = StoredFile {
        id: id.clone(),
        kind,
        version: change.index,
        created_at: change.at,
        replaced: false,
        spec: spec.clone(),
    };
    state.files.insert(id.clone(), Arc::new(file));
    changed.push(Changed::File(id.clone()));
    Ok(changed)
}

pub(super) fn label(
    state: &mut State,
    change: Change,
    id: &FileId,
    expected: Version,
    labels: &BTreeMap<String, String>,
) -> Outcome {
    match state.file(id) {
        None => Err(Rejection::FileNotFound(id.clone())),
        Some(file) if file.version != expected => Err(Rejection::OutOfSequence),
        Some(_) => Ok(edit(state, change, id, |file| {
            file.spec.labels.clone_from(labels)
        })),
    }
}

fn edit(
    state: &mut State,
    change: Change,
    id: &FileId,
    edit: impl FnOnce(&mut StoredFile),
) -> Vec<Changed> {
    let Some(file) = state.files.get_mut(id) else {
        return Vec::new();
    };
    let file = Arc::make_mut(file);
    edit(file);
    file.version = change.index;
    vec![Changed::File(id.clone())]
}

pub(super) fn remove(state: &mut State, id: &FileId) -> Outcome {
    let file = state
        .file(id)
        .ok_or_else(|| Rejection::FileNotFound(id.clone()))?;
    if let Some(service) = user(state, id) {
        let found = state.service_named(service);
        if found.is_some_and(|found| is_certificate(&found.spec, id)) {
            return Err(Rejection::CertificateInUse {
                name: file.spec.name.clone(),
                service: service.to_owned(),
            });
        }
        let mut guards = found.iter().flat_map(|found| found.spec.password_secrets());
        if guards.any(|(_, own)| own == Some(id)) {
            return Err(Rejection::PasswordsInUse(
                file.spec.name.clone(),
                service.to_owned(),
            ));
        }
        return Err(Rejection::FileInUse {
            kind: file.kind,
            name: file.spec.name.clone(),
            service: service.to_owned(),
        });
    }
    state.files.remove(id);
    Ok(vec![Changed::File(id.clone())])
}

pub(super) fn retire(state: &mut State, change: Change, id: &FileId) -> Outcome {
    let file = state
        .file(id)
        .ok_or_else(|| Rejection::FileNotFound(id.clone()))?;
    let is_used = state
        .services()
        .any(|service| !service.removing && needs(&service.spec, id));
    if file.replaced || is_used {
        return Ok(Vec::new());
    }
    Ok(edit(state, change, id, |file| file.replaced = true))
}

/// Makes a version the current one again.
pub(super) fn restore(state: &mut State, change: Change, id: &FileId) -> Outcome {
    let file = state
        .file(id)
        .ok_or_else(|| Rejection::FileNotFound(id.clone()))?;
    if !file.replaced {
        return Ok(Vec::new());
    }
    let current = state.file_named(file.kind, &file.spec.name);
    let mut changed = match current.map(|current| current.id.clone()) {
        Some(current) => edit(state, change, &current, |file| file.replaced = true),
        None => Vec::new(),
    };
    changed.extend(edit(state, change, id, |file| file.replaced = false));
    Ok(changed)
}

/// Adds the current version to each secret and config that a specification names without one. Others keep their
/// version, so that an unrelated change of a service does not replace its tasks.
pub(super) fn resolve(state: &State, spec: &mut ServiceSpec) -> Result<(), Rejection> {
    let containers = spec.task.containers.iter();
    let is_open = containers
        .flat_map(ContainerSpec::files)
        .any(|(_, file)| file.id.is_none());
    // A change would copy the specification, which all tasks share.
    if is_open {
        let containers = spec.task.containers.iter_mut();
        for (kind, file) in containers.flat_map(ContainerSpec::files_mut) {
            if file.id.is_none() {
                file.id = Some(current(state, kind, &file.name)?);
            }
        }
    }
    for (name, id) in spec.port_secrets_mut().filter(|(_, id)| id.is_none()) {
        *id = Some(current(state, FileKind::Secret, name)?);
    }
    check(state, spec)
}

fn current(state: &State, kind: FileKind, name: &str) -> Result<FileId, Rejection> {
    let missing = || Rejection::NoFile {
        kind,
        name: name.to_owned(),
    };
    Ok(state.file_named(kind, name).ok_or_else(missing)?.id.clone())
}

/// Refuses a specification that refers to a version which does not exist.
pub(super) fn check(state: &State, spec: &ServiceSpec) -> Result<(), Rejection> {
    for (kind, name, id) in spec.files() {
        let found = id.and_then(|id| state.file(id));
        if !found.is_some_and(|found| found.kind == kind && found.spec.name == name) {
            let name = name.to_owned();
            return Err(Rejection::FileRemoved { kind, name });
        }
    }
    Ok(())
}
