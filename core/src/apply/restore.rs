//! Commands about backups of the cluster. A restore applies all its changes or none.

use std::sync::Arc;

use super::service::PortCheck;
use super::{Change, Outcome, Rejection, file, gate, image, network, service, update};
use crate::changed::Changed;
use crate::model::{
    AcmeAccount, BackupKey, Certificate, FileId, FileKind, FileSpec, Restoration, ServiceId,
    ServiceSpec, StackChange, StepRepeat, StoredFile, Volume,
};
use crate::rules::file::MAX_TOTAL_BYTES;
use crate::rules::{RECOVERY, is_in_force, work};
use crate::state::State;

/// Records that a user has seen the backup key. Only the first such command changes something.
pub(super) fn show_key(state: &mut State, change: Change) -> Outcome {
    let cluster = state.cluster.as_mut().ok_or(Rejection::NoCluster)?;
    if cluster.is_backup_key_shown {
        return Ok(Vec::new());
    }
    let cluster = Arc::make_mut(cluster);
    cluster.is_backup_key_shown = true;
    cluster.version = change.index;
    Ok(vec![Changed::Cluster])
}

/// Refuses a key that would not open the backups of the present one.
pub(super) fn replace_key(state: &mut State, change: Change, key: &BackupKey) -> Outcome {
    let cluster = state.cluster.as_mut().ok_or(Rejection::NoCluster)?;
    match &cluster.backup_key {
        Some(present) if present == key => return Ok(Vec::new()),
        Some(present) if !key.text.ends_with(&present.text) => {
            return Err(Rejection::OutOfSequence);
        }
        _ => {}
    }
    let cluster = Arc::make_mut(cluster);
    cluster.backup_key = Some(key.clone());
    cluster.is_backup_key_shown = true;
    cluster.version = change.index;
    Ok(vec![Changed::Cluster])
}

/// Takes a volume off the list of those that have to return from a backup set.
pub(super) fn end_return(state: &mut State, change: Change, name: &str) -> Outcome {
    let cluster = state.cluster.as_mut().ok_or(Rejection::NoCluster)?;
    let Some(mut returning) = cluster.returning.clone() else {
        return Ok(Vec::new());
    };
    let before = returning.volumes.len();
    returning.volumes.retain(|volume| volume.name != name);
    if returning.volumes.len() == before {
        return Ok(Vec::new());
    }
    let cluster = Arc::make_mut(cluster);
    cluster.returning = (!returning.volumes.is_empty()).then_some(returning);
    cluster.version = change.index;
    Ok(vec![Changed::Cluster])
}

/// Begins a version with the same specification. Running tasks stay, because they are equal to it.
pub(super) fn repeat_steps(state: &mut State, change: Change, id: &ServiceId) -> Outcome {
    let is_work = work::is_one_time(state, service::find(state, id)?);
    let service = state.service_mut(id).filter(|service| {
        service.step_repeat == Some(StepRepeat::Undecided)
            && !service.waiting
            && service.gate.is_none()
    });
    let service = service.ok_or(Rejection::OutOfSequence)?;
    service.step_repeat = Some(StepRepeat::Running);
    service.waiting = !service.spec.pre_start.is_empty();
    (service.version, service.spec_version) = (change.index, change.index);
    let mut changed = vec![Changed::Service(id.clone())];
    changed.extend(update::shut_down(state, change, id, |task| {
        is_work && task.is_member() && !task.is_live()
    })?);
    Ok(changed)
}

pub(super) fn end_repeat(state: &mut State, change: Change, id: &ServiceId) -> Outcome {
    let is_open = service::find(state, id)?.step_repeat.is_some();
    let Some(service) = state.service_mut(id).filter(|_| is_open) else {
        return Ok(Vec::new());
    };
    (service.step_repeat, service.version) = (None, change.index);
    Ok(vec![Changed::Service(id.clone())])
}

/// Applies the staged changes to a copy of the state, and keeps the copy if its final form is valid.
pub(super) fn restore(state: &mut State, change: Change, restoration: &Restoration) -> Outcome {
    let mut next = state.clone();
    let staged = next.staged.remove(&restoration.id);
    let parts = staged.as_ref().map_or(&[][..], |staged| &staged.changes);
    if parts.len() != restoration.changes as usize {
        return Err(Rejection::NotStaged);
    }
    let mut changed = Vec::new();
    for part in parts {
        changed.extend(one(&mut next, change, part)?);
    }
    // Only the final ports count, so that services may swap them.
    for part in parts {
        if let StackChange::PutService { spec, .. } = part
            && let Some(put) = next.service_named(&spec.name)
        {
            service::check_ports(&next, &put.id, &put.spec.ports)
                .map_err(|cause| cause.of_service(&spec.name))?;
        }
    }
    changed.extend(add_records(&mut next, change, restoration));
    super::stack::restore(&mut next, change, &restoration.stacks);
    if is_in_force(state, RECOVERY) {
        changed.extend(gate::close_all(&mut next, change));
        image::expect_blobs(&mut next, &restoration.blobs);
        image::list_again(&mut next, change.at);
        changed.push(Changed::Cluster);
    }
    *state = next;
    Ok(changed)
}

/// Whether a state has the networks, secrets and configs of a specification.
pub(crate) fn is_usable(state: &State, spec: &ServiceSpec) -> bool {
    network::check(state, spec).is_ok() && file::check(state, spec).is_ok()
}

fn one(state: &mut State, change: Change, part: &StackChange) -> Outcome {
    match part {
        StackChange::PutNetwork { id, spec } => network::put(state, change, id, spec),
        StackChange::PutFile { id, kind, spec } => put_file(state, change, id, *kind, spec),
        StackChange::RestoreFile(id) => file::restore(state, change, id),
        StackChange::RetireFile(id) if state.file(id).is_some() => file::retire(state, change, id),
        StackChange::RemoveService(id) if state.service(id).is_some() => {
            service::remove(state, change, id)
        }
        StackChange::RetireFile(_) | StackChange::RemoveService(_) | StackChange::Gate { .. } => {
            Ok(Vec::new())
        }
        StackChange::PutService { id, spec } => {
            let later = PortCheck::Afterwards;
            let known = state.service_named(&spec.name);
            match known.map(|known| (known.id.clone(), known.version)) {
                Some((id, version)) => update::set_spec(state, change, &id, version, spec, later),
                None => service::create(state, change, id, spec, later),
            }
            .map_err(|cause| cause.of_service(&spec.name))
        }
    }
}

/// Adds a version under its old identifier, or sets its labels. Unlike in a deployment, the version does not become the
/// current one: a service of the backup may use an earlier version.
fn put_file(
    state: &mut State,
    change: Change,
    id: &FileId,
    kind: FileKind,
    spec: &FileSpec,
) -> Outcome {
    if let Some(version) = state.file(id).map(|known| known.version) {
        return file::label(state, change, id, version, &spec.labels);
    }
    let sizes = state.files().map(|file| file.spec.content.0.len());
    if sizes.sum::<usize>() + spec.content.0.len() > MAX_TOTAL_BYTES {
        return Err(Rejection::FilesFull(MAX_TOTAL_BYTES >> 20));
    }
    let file = StoredFile {
        id: id.clone(),
        kind,
        version: change.index,
        created_at: change.at,
        replaced: true,
        spec: spec.clone(),
    };
    state.files.insert(id.clone(), Arc::new(file));
    Ok(vec![Changed::File(id.clone())])
}

/// Adds the records that the cluster lacks. An existing one is newer than that of the backup.
fn add_records(state: &mut State, change: Change, restoration: &Restoration) -> Vec<Changed> {
    let (version, mut changed) = (change.index, Vec::new());
    for volume in &restoration.volumes {
        if state.volume(&volume.name).is_none() {
            let record = Volume {
                version,
                ..volume.clone()
            };
            state.volumes.insert(volume.name.clone(), Arc::new(record));
            changed.push(Changed::Volume(volume.name.clone()));
            changed.extend(super::volume_report::doubt_overtaken(
                state,
                change,
                &volume.name,
            ));
        }
    }
    if let (None, Some(account)) = (&state.acme_account, &restoration.account) {
        state.acme_account = Some(Arc::new(AcmeAccount {
            version,
            ..account.clone()
        }));
        changed.push(Changed::Cluster);
    }
    for certificate in &restoration.certificates {
        let name = &certificate.name;
        if state.certificate(name).is_none() {
            let record = Certificate {
                version,
                ..certificate.clone()
            };
            state.certificates.insert(name.clone(), Arc::new(record));
            changed.push(Changed::Certificate(name.clone()));
        }
    }
    changed
}
