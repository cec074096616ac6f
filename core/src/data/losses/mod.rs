//! Says what a request would lose, or stop serving. Refusals, prompts, warnings and plans print this answer.
//!
//! ```text
//! state + request ─▶ assess ─┬▶ refusal: the request is almost never meant, and the text names the explicit way
//!                            └▶ losses: the client prints them, and may ask; `--yes` only skips the question
//! ```
//!
//! Managers call it with the state from which they derive the command, so an advice that is followed late meets the same
//! checks. Rules that every log entry must obey, such as "a volume in use is not removed", are in `apply`.
//!
//! | request | refused if | losses |
//! |---|---|---|
//! | a service is created, changed or rolled back | it discards an anonymous volume, empties a database, or writes to the database of another stack | that data; two writers |
//! | … in a preview, or next to one | the preview would write to files or a device that another service uses | |
//! | services are created or changed, but not rolled back | a database directory gets a second server | |
//! | a service is rebalanced | it discards an anonymous volume | |
//! | an update releases a host path | | its files |
//! | services are removed | | their anonymous volumes |
//! | a stack is removed with its volumes | | the volumes that it has created |
//! | a backup set is removed | another set or an operation needs it | the last backups in it |
//! | a node is drained, demoted or removed | several nodes have the name | data that only this node has |
//! | a volume is given up, or gets another copy | a task may still write to the present one | the data in use |
//! | a copy is deleted | it may be the last one | its files |
//! | the latest backup is restored | it would roll a database back that has only lost one member, or the data exists and has a continuous backup | |
//! | a restore or a move replaces files, or loads a dump | | the data in use; files on the target; the copy from the last restore |
//!
//! # Invariants
//!
//! - A write vanishes only through a request whose answer has named its volume. The careless operator of the simulation
//!   checks this (`core/tests/simulated/mixed/play/operator.rs`).
//! - A specification that already runs is not refused.

mod backups;
mod nodes;
mod previews;
mod releases;
mod renamed_volume;
mod restores;
mod stack_removal;
pub(crate) mod stacks;
#[cfg(test)]
mod tests;

use super::{
    anonymous_data, data_warnings, inner_volumes, operations, second_servers, slot_data,
    untied_writers, volumes,
};
use crate::backup_sets::BackupSet;
use crate::host_paths;
use crate::model::{NodeId, Operation, Service, ServiceId, ServiceSpec, Timestamp, printable};
use crate::state::State;

pub use nodes::{NodeAction, unnamed_data};
pub use releases::release_host_paths;
pub use restores::PresentFiles;

/// What a user asks for.
#[derive(Debug, Clone, Copy)]
pub enum Request<'a> {
    /// A service gets this specification.
    PutService {
        /// It is normalized.
        spec: &'a ServiceSpec,
        /// The secrets and configs that change with it.
        new_files: &'a [String],
        /// `--allow-data-loss`.
        allows_data_loss: bool,
    },
    /// `service update` with flags gives a service this specification. Flags cannot declare a volume `external`.
    /// `PutService` follows.
    EditService(&'a ServiceSpec),
    /// A service of a preview gets this specification. `PutService` follows.
    PutInPreview(&'a ServiceSpec),
    /// `service update --allow-data-loss` gives a service this specification, and may release its host paths.
    ReleaseHostPaths(&'a Service, &'a ServiceSpec),
    /// A user gives services these specifications together, without `--allow-data-loss`. Rollbacks and restores do not ask.
    RunServers {
        /// They are normalized.
        specs: &'a [&'a ServiceSpec],
        /// The services that the same request removes.
        removed: &'a [ServiceId],
    },
    /// A deployment gives a service this specification, and changes the configs with these names.
    UploadFiles(&'a ServiceSpec, &'a [String]),
    /// `service rebalance`.
    Rebalance(&'a Service),
    /// `service rm` and `stack rm`, with names or identifiers.
    RemoveServices(&'a [String]),
    /// `stack rm`, with a name. `RemoveServices` follows.
    RemoveStack(&'a str),
    /// `stack rm --volumes`, with a name or the identifier of an instance.
    DeleteStack(&'a str),
    /// Nodes as the user has named them. Names of no node are ignored.
    ChangeNodes(&'a [String], NodeAction),
    /// `volume rm` without a node.
    GiveUpVolume(&'a str),
    /// `volume use`.
    UseCopy(&'a str, &'a NodeId),
    /// `volume rm --node`.
    RemoveCopy(&'a str, &'a NodeId),
    /// A restore that names no backup. One of the next two requests follows.
    RestoreLatest {
        /// The volume that the user has named.
        volume: &'a str,
        /// The time of the latest backup of the data in use, if there is one.
        backup_at: Option<Timestamp>,
    },
    /// A restore or a move replaces the directory of a volume on its target.
    ReplaceFiles(&'a Operation, &'a PresentFiles<'a>),
    /// A restore of files deletes this copy from the restore before it.
    ReplaceKeptCopy(&'a str),
    /// A dump is loaded into a running task.
    Load(&'a Operation),
    /// `cluster backups rm`, with all sets of the location, and the one to remove.
    RemoveBackupSet(&'a [BackupSet], &'a BackupSet),
}

/// Something that a request loses, or puts at risk.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Loss {
    /// What happens.
    pub kind: LossKind,
    /// The named volume whose data it is about.
    pub volume: Option<String>,
    /// A complete text for the user, with the advice. It has no label such as "warning".
    pub text: String,
}

/// How data or service is lost.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LossKind {
    /// Tasks no longer have data that they have written.
    Data,
    /// Data becomes unavailable for as long as a node is.
    Unavailable,
    /// Several tasks may write to the same files.
    SharedWrites,
    /// Nothing that tasks use is lost.
    Note,
    /// Tasks may stop serving. This repeats other losses in one sentence, for a prompt.
    Question,
}

/// Why a request is not carried out.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{text}")]
pub struct Refusal {
    /// The check that has failed.
    pub kind: RefusalKind,
    /// The reason, and the explicit way.
    pub text: String,
}

/// The checks of [`assess`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RefusalKind {
    /// The data of an anonymous volume would be discarded.
    AnonymousData,
    /// A stack would write to the database of another one, or a preview to what another service uses.
    SecondWriter,
    /// The directory of a database would get another server.
    SecondServer,
    /// Several nodes have the name.
    AmbiguousNode,
    /// A task on a node that is down may still write.
    Unfenced,
    /// The copy may be the last one.
    LastCopy,
    /// The database serves, and only a member was lost.
    NeedlessRestore,
    /// The latest state of a continuous backup is the one that the database has.
    MissingTime,
    /// Another backup set, a running backup or a restore needs the set.
    NeededSet,
}

/// The losses of a request.
///
/// # Errors
/// The request is almost never meant.
pub fn assess(state: &State, request: Request<'_>) -> Result<Vec<Loss>, Refusal> {
    match request {
        Request::PutService {
            spec,
            new_files,
            allows_data_loss,
        } => put_service(state, spec, new_files, allows_data_loss),
        Request::EditService(spec) => {
            previews::check(state, spec, previews::Origin::Flags)?;
            stacks::assess_edit(state, spec)
        }
        Request::PutInPreview(spec) => {
            previews::check(state, spec, previews::Origin::Preview).map(|()| Vec::new())
        }
        Request::RunServers { specs, removed } => RefusalKind::SecondServer
            .refuse(second_servers::refusal(state, specs, removed))
            .map(|()| Vec::new()),
        Request::UploadFiles(spec, names) => {
            let ignored = slot_data::ignored_uploads(state, spec, names).into_iter();
            Ok(ignored.map(|text| LossKind::Note.unnamed(text)).collect())
        }
        Request::Rebalance(service) => {
            let refusal = anonymous_data::hinders_rebalance(state, service);
            let moves = |_: &String| crate::rebalance::start(state, &service.id).is_some();
            RefusalKind::AnonymousData
                .refuse(refusal.filter(moves))
                .map(|()| Vec::new())
        }
        Request::ReleaseHostPaths(service, spec) => {
            let places = releases::given_up(state, service, spec).map(host_paths::place);
            let texts = places.map(|place| format!("{place}: they stay there, and its next task may start on another node without them"));
            Ok(texts.map(|text| LossKind::Data.unnamed(text)).collect())
        }
        Request::RemoveServices(names) => Ok(remove_services(state, names)),
        Request::RemoveStack(name) => Ok(stack_removal::left_behind(state, name)),
        Request::DeleteStack(name) => Ok(stack_removal::deletion_losses(state, name)),
        Request::RemoveBackupSet(sets, set) => backups::remove_set(state, sets, set),
        Request::ReplaceKeptCopy(name) => Ok(vec![restores::replace_kept_copy(name)]),
        Request::ChangeNodes(names, action) => nodes::assess(state, names, action),
        Request::GiveUpVolume(name) => {
            check_fenced(state, name)?;
            let text = format!("The next task with volume {name} starts with an empty volume.");
            Ok(vec![LossKind::Data.of(name, text)])
        }
        Request::UseCopy(name, node) => {
            if state
                .volume(name)
                .is_some_and(|volume| volume.node != *node)
            {
                check_fenced(state, name)?;
            }
            let outdated = volumes::outdated_choice(state, name, node);
            Ok(Vec::from_iter(
                outdated.map(|text| LossKind::Data.of(name, text)),
            ))
        }
        Request::RemoveCopy(name, node) => {
            RefusalKind::LastCopy.refuse(volumes::hinders_removal(state, name, node))?;
            let text = format!(
                "the files of volume {name} on {} are deleted",
                operations::hostname(state, node)
            );
            let is_local = state
                .reported_volume(node, name)
                .is_some_and(|copy| copy.driver == 0);
            Ok(Vec::from_iter(
                is_local.then(|| LossKind::Note.of(name, text)),
            ))
        }
        Request::RestoreLatest { volume, backup_at } => {
            let refusal = restores::needless(state, volume, backup_at);
            RefusalKind::NeedlessRestore.refuse(refusal)?;
            RefusalKind::MissingTime
                .refuse(restores::lacks_time(state, volume))
                .map(|()| Vec::new())
        }
        Request::ReplaceFiles(operation, present) => {
            Ok(restores::replace_files(state, operation, present))
        }
        Request::Load(operation) => Ok(restores::load(state, operation)),
    }
}

fn put_service(
    state: &State,
    spec: &ServiceSpec,
    new_files: &[String],
    allows_data_loss: bool,
) -> Result<Vec<Loss>, Refusal> {
    previews::check(state, spec, previews::Origin::Other)?;
    let mut losses = stacks::assess(state, spec)?;
    if let Some(service) = state
        .service_named(&spec.name)
        .filter(|service| !service.removing)
    {
        if !allows_data_loss {
            let refusal = anonymous_data::admit_with_files(state, service, spec, new_files).err();
            RefusalKind::AnonymousData.refuse(refusal.map(|error| error.to_string()))?;
        }
        if let Some((loss, advice)) = slot_data::dropped_database(service, spec) {
            RefusalKind::AnonymousData.refuse((!allows_data_loss).then(|| {
                format!("{loss}: to keep the data, {advice}; to start without it, pass --allow-data-loss")
            }))?;
            losses.push(LossKind::Data.unnamed(loss));
        } else if !allows_data_loss {
            RefusalKind::AnonymousData.refuse(renamed_volume::emptied_database(
                state,
                &service.spec,
                spec,
            ))?;
        }
        let discarded = anonymous_data::discarded(state, service, spec, new_files);
        losses.extend(
            discarded
                .into_iter()
                .map(|text| LossKind::Data.unnamed(text)),
        );
    }
    let writers = data_warnings::two_writers(spec)
        .into_iter()
        .chain(untied_writers::of_spec(state, spec));
    losses.extend(writers.map(|text| LossKind::SharedWrites.unnamed(text)));
    losses.extend(second_servers::emptied(state, spec).map(|text| LossKind::Data.unnamed(text)));
    losses.extend(data_warnings::stops_first(spec).map(|text| LossKind::Note.unnamed(text)));
    Ok(losses)
}

fn remove_services(state: &State, names: &[String]) -> Vec<Loss> {
    let mut losses = Vec::new();
    let is_named = |service: &&Service| {
        names
            .iter()
            .any(|name| *name == service.spec.name || name == service.id.as_str())
    };
    for service in state.services().filter(is_named) {
        let tasks = state.tasks_of(&service.id);
        let paths = tasks.filter_map(|task| {
            Some(inner_volumes::paths_apart(
                task,
                state.node(task.node.as_ref()?)?,
            ))
        });
        let paths = std::collections::BTreeSet::from_iter(paths.flatten());
        losses.extend(paths.into_iter().map(|path| {
            LossKind::Data.unnamed(format!(
                "service {} keeps {} outside a named volume, so that data is removed with it",
                service.spec.name,
                printable(path)
            ))
        }));
    }
    losses
}

fn check_fenced(state: &State, name: &str) -> Result<(), Refusal> {
    let refusal = operations::check_fenced(state, name).err();
    RefusalKind::Unfenced.refuse(refusal.map(|refused| refused.to_string()))
}

impl LossKind {
    pub(super) fn of(self, volume: &str, text: String) -> Loss {
        Loss {
            volume: Some(volume.to_owned()),
            ..self.unnamed(text)
        }
    }

    pub(super) fn unnamed(self, text: String) -> Loss {
        Loss {
            kind: self,
            volume: None,
            text,
        }
    }
}

impl RefusalKind {
    fn refuse(self, reason: Option<String>) -> Result<(), Refusal> {
        reason.map_or(Ok(()), |text| Err(Refusal { kind: self, text }))
    }
}
