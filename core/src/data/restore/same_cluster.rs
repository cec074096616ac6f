//! Decides which commands return a running cluster to a backup.

use std::collections::BTreeMap;
use std::mem::discriminant;

use super::accepted::{self, kept};
use super::{RestoreError, changes};
use crate::apply::apply;
use crate::command::{Command, Proposal};
use crate::images::backups::{Supply, blobs_in_use};
use crate::images::copies_of;
use crate::model::{
    Certificate, Cluster, ContainerSpec, DeploymentId, FileId, IssuedCertificate, NetworkSpec,
    Node, Restoration, SavedBlobs, Service, ServiceId, ServiceSpec, StackChange, StackPhase,
    StoredFile, Version, Volume,
};
use crate::random::Random;
use crate::rules::{STACK_INSTANCES, is_in_force};
use crate::second_servers;
use crate::state::State;

/// More certificates would not fit into one log entry. The cluster orders the others again.
const MAX_CERTIFICATES: usize = 100;

/// How a cluster returns to a backup.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Plan {
    /// To be proposed in this order. Only the last one has an effect. Empty if nothing changes.
    pub commands: Vec<Command>,
    /// One line for each object that changes, or that cannot return as it was saved.
    pub changes: Vec<String>,
}

/// The identifiers that versions of secrets and configs have now, by their identifiers in the backup.
type Versions = BTreeMap<FileId, FileId>;

/// Compares the state with a backup, and tries the resulting commands on a copy of the state.
///
/// # Errors
/// [`RestoreError`] names what prevents the restore.
pub fn plan(
    state: &State,
    backup: &State,
    supply: &Supply,
    random: &mut Random,
) -> Result<Plan, RestoreError> {
    let (own, saved) = state
        .cluster()
        .zip(backup.cluster())
        .ok_or(RestoreError::NoCluster)?;
    if own.id != saved.id {
        return Err(RestoreError::OtherCluster(saved.id.to_string()));
    }
    if saved.schema > Cluster::SCHEMA {
        return Err(RestoreError::Newer(saved.schema));
    }
    let mut parts = networks(state, backup)?;
    let (mut wanted, mut notes) = accepted::services(state, backup);
    notes.extend(second_servers::limit_restored(state, wanted.iter_mut()));
    let versions = files(state, backup, &wanted, &mut parts);
    services(state, &wanted, &versions, &mut parts)?;
    let is_new = |file: &&StoredFile| {
        !file.replaced && backup.file_named(file.kind, &file.spec.name).is_none()
    };
    let retired = state.files().filter(is_new);
    parts.extend(retired.map(|file| StackChange::RetireFile(file.id.clone())));

    let id = DeploymentId::from_random(random.next_u128());
    let stage = |(position, part)| Command::StageChange {
        id: id.clone(),
        position,
        change: Box::new(part),
    };
    let mut commands: Vec<Command> = (0..).zip(parts).map(stage).collect();
    let staged = u32::try_from(commands.len()).unwrap_or(u32::MAX);
    let last = restoration(state, backup, id, staged);
    commands.push(Command::Restore(Box::new(last)));

    let mut after = state.clone();
    let mut proposal = Proposal::new(state.time(), commands);
    for outcome in apply(&mut after, Version(state.version().0 + 1), &proposal) {
        outcome?;
    }
    let mut lacking = blobs_in_use(&after);
    lacking.retain(|digest| copies_of(state, [*digest].into_iter()) == 0);
    let (mut changes, blobs) = (
        changes::between(state, &after),
        supply.choose(state, &lacking),
    );
    let is_expected = |saved: &SavedBlobs| {
        let mut records = saved.digests.iter().map(|digest| state.blob(digest));
        records.all(|blob| blob.is_some_and(|it| it.saved_in == saved.folder))
    };
    if changes.is_empty() && blobs.iter().all(is_expected) {
        proposal.commands.clear();
    } else if let Some(Command::Restore(last)) = proposal.commands.last_mut() {
        last.blobs = blobs;
        changes.extend(notes);
    }
    changes.extend(supply.lines(&after, &lacking));
    let commands = proposal.commands;
    Ok(Plan { commands, changes })
}

/// Creates the missing networks, and returns the others to their saved `forward`. Newer ones stay, because a network can
/// be removed only after its tasks have stopped.
fn networks(state: &State, backup: &State) -> Result<Vec<StackChange>, RestoreError> {
    let settings = |spec: &NetworkSpec| (spec.internal, spec.subnet, spec.mtu);
    let mut parts = Vec::new();
    for saved in backup.networks() {
        match state.network_named(&saved.spec.name) {
            Some(own) if settings(&own.spec) != settings(&saved.spec) => {
                return Err(RestoreError::OtherNetwork(own.spec.name.clone()));
            }
            Some(own) if own.spec.forward == saved.spec.forward => {}
            Some(own) => parts.push(StackChange::PutNetwork {
                id: own.id.clone(),
                spec: own.spec.with_forward(saved.spec.forward),
            }),
            None => parts.push(StackChange::PutNetwork {
                id: saved.id.clone(),
                spec: saved.spec.clone(),
            }),
        }
    }
    // A network that chooses its subnet must not take one that another network asks for.
    parts.sort_by_key(
        |part| matches!(part, StackChange::PutNetwork { spec, .. } if spec.subnet.is_none()),
    );
    Ok(parts)
}

/// Adds the changes for the versions that were current or in use. A secret that was created again with the same content
/// keeps its new identifier, so that its tasks stay.
fn files(
    state: &State,
    backup: &State,
    wanted: &[Service],
    parts: &mut Vec<StackChange>,
) -> Versions {
    let is_used = |id: &FileId| {
        let mut used = wanted.iter().flat_map(|service| service.spec.files());
        used.any(|(_, _, used)| used == Some(id))
    };
    let mut versions = Versions::new();
    let needed = backup.files();
    for saved in needed.filter(|file| !file.replaced || is_used(&file.id)) {
        let is_equal = |own: &&StoredFile| {
            (own.kind, &own.spec.name) == (saved.kind, &saved.spec.name)
                && own.spec.has_content_of(&saved.spec)
        };
        let equal = state.files().filter(is_equal);
        let own = equal.min_by_key(|own| (own.id != saved.id, own.replaced));
        let id = own.map_or(&saved.id, |own| &own.id).clone();
        if own.is_none_or(|own| !saved.replaced && own.spec.labels != saved.spec.labels) {
            parts.push(StackChange::PutFile {
                id: id.clone(),
                kind: saved.kind,
                spec: saved.spec.clone(),
            });
        }
        if !saved.replaced && own.is_none_or(|own| own.replaced) {
            parts.push(StackChange::RestoreFile(id.clone()));
        }
        versions.insert(saved.id.clone(), id);
    }
    versions
}

fn services(
    state: &State,
    wanted: &[Service],
    versions: &Versions,
    parts: &mut Vec<StackChange>,
) -> Result<(), RestoreError> {
    // No update changes the mode of a service.
    let is_like = |one: &Service, other: &Service| {
        discriminant(&one.spec.mode) == discriminant(&other.spec.mode)
    };
    for own in kept(state) {
        let saved = wanted.iter().find(|it| it.spec.name == own.spec.name);
        if saved.is_none_or(|saved| !is_like(own, saved)) {
            parts.push(StackChange::RemoveService(own.id.clone()));
        }
    }
    for saved in wanted {
        let mut spec = with_versions(&saved.spec, versions);
        let own = state.service_named(&spec.name);
        let id: &ServiceId = match own.filter(|own| is_like(own, saved)) {
            Some(own) => {
                // The load of today decides the number of tasks.
                if spec.autoscale.is_some() && spec.autoscale == own.spec.autoscale {
                    spec.mode = own.spec.mode;
                }
                spec.keep_marks(&own.spec);
                if spec == own.spec {
                    continue;
                }
                &own.id
            }
            // The service needs its old identifier, which may be part of the names of its volumes.
            None if state.service(&saved.id).is_some() => {
                return Err(RestoreError::Removing(spec.name));
            }
            None => &saved.id,
        };
        let (id, spec) = (id.clone(), Box::new(spec));
        parts.push(StackChange::PutService { id, spec });
    }
    Ok(())
}

fn with_versions(saved: &ServiceSpec, versions: &Versions) -> ServiceSpec {
    let renew = |id: &mut Option<FileId>| {
        if let Some(new) = id.as_ref().and_then(|old| versions.get(old)) {
            *id = Some(new.clone());
        }
    };
    let mut spec = saved.clone();
    let containers = spec.task.containers.iter_mut();
    for (_, file) in containers.flat_map(ContainerSpec::files_mut) {
        renew(&mut file.id);
    }
    spec.port_secrets_mut().for_each(|(_, id)| renew(id));
    spec
}

fn restoration(state: &State, backup: &State, id: DeploymentId, changes: u32) -> Restoration {
    let volumes = backup.volumes();
    // A user has given it up, and its service waits for a new one.
    let is_given_up = |saved: &Volume| {
        let mut services = state.services().filter(|service| !service.removing);
        !state.node(&saved.node).is_some_and(Node::is_ready)
            && services.any(|service| service.needs_volume(&saved.name))
    };
    let volumes =
        volumes.filter(|saved| state.volume(&saved.name).is_none() && !is_given_up(saved));
    let certificates = backup.certificates().filter(|saved| {
        let is_valid = |issued: &IssuedCertificate| issued.not_after > state.time();
        saved.issued.as_ref().is_some_and(is_valid) && state.certificate(&saved.name).is_none()
    });
    let without_order = |saved: &Certificate| Certificate {
        order: None,
        failure: None,
        ..saved.clone()
    };
    let account = backup.acme_account();
    Restoration {
        id,
        changes,
        blobs: Vec::new(),
        stacks: backup
            .stacks()
            .filter(|stack| {
                stack.phase == StackPhase::Running && is_in_force(state, STACK_INSTANCES)
            })
            .cloned()
            .collect(),
        volumes: volumes.cloned().collect(),
        account: account.filter(|_| state.acme_account().is_none()).cloned(),
        certificates: certificates
            .take(MAX_CERTIFICATES)
            .map(without_order)
            .collect(),
    }
}
