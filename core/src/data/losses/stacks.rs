//! Finds stacks that write to the same files, as when one Compose file with a fixed volume name is deployed twice.
//!
//! A stack *claims* the volumes that it declares without `external`, the paths of hosts that it mounts, and what
//! `service update --mount-add` gives its services.
//!
//! | the other service | this stack claims the files |
//! |---|---|
//! | is a database of another stack | refused; a warning and a finding if it runs so already |
//! | is of another stack that claims them | a warning, for a volume |
//!
//! A second server of a database is refused with or without a claim (`second_servers`).

use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet};

use super::{Loss, LossKind, Refusal, RefusalKind};
use crate::data::storage::{MAX_SLOTS, Root, Storage, sources};
use crate::model::{
    Database, Mount, MountKind, NAMESPACE_LABEL, NodeId, ServiceSpec, UpdateStatus, printable,
};
use crate::rules::constraint::all_hold;
use crate::state::State;

/// A writable mount of a service.
struct Writer<'a> {
    /// It is empty for a service without one.
    stack: &'a str,
    spec: &'a ServiceSpec,
    mount: &'a Mount,
    database: Option<Database>,
    is_claim: bool,
}

impl Writer<'_> {
    fn is_database_of_stack(&self) -> bool {
        self.database.is_some() && !self.stack.is_empty()
    }

    fn runs(&self) -> bool {
        self.spec.mode.replicas() != Some(0)
    }
}

pub(super) fn assess(state: &State, spec: &ServiceSpec) -> Result<Vec<Loss>, Refusal> {
    assess_writers(state, &writers(spec))
}

pub(super) fn assess_edit(state: &State, spec: &ServiceSpec) -> Result<Vec<Loss>, Refusal> {
    let service = state.service_named(&spec.name).into_iter();
    let before = service.flat_map(|service| writers(&service.spec));
    let before =
        BTreeSet::from_iter(before.map(|(storage, writer)| (storage, writer.database.is_some())));
    let mut added = writers(spec);
    added.retain_mut(|(storage, writer)| {
        writer.is_claim = !writer.stack.is_empty();
        !before.contains(&(storage.clone(), true))
            && !before.contains(&(storage.clone(), writer.database.is_some()))
    });
    assess_writers(state, &added)
}

fn assess_writers(state: &State, own: &[(Storage, Writer<'_>)]) -> Result<Vec<Loss>, Refusal> {
    if own.is_empty() {
        return Ok(Vec::new());
    }
    let wanted = BTreeSet::from_iter(own.iter().map(|(storage, _)| storage));
    let (all, mut losses) = (
        all_writers(state, |storage| wanted.contains(storage)),
        BTreeMap::new(),
    );
    let mut tolerated = BTreeSet::new();
    for (storage, writer) in own {
        let others = all.get(storage).map_or(&[][..], Vec::as_slice);
        for (index, other) in others.iter().enumerate() {
            if !conflicts(state, storage, writer, other) {
                continue;
            }
            let advice = || format!("{}: {}", describe(writer, other), remedy(storage));
            let is_intruder = writer.is_claim && other.is_database_of_stack();
            let is_database_twice = writer.database.and(other.database).is_some();
            if is_intruder && tolerated.insert((storage, index, is_database_twice)) {
                // Whoever has paused one of two databases has ended their conflict.
                let must_run = is_database_twice && writer.runs() && other.runs();
                let mut known = others.iter().filter(|known| {
                    known.stack == writer.stack
                        && known.is_claim
                        && conflicts(state, storage, known, other)
                });
                let refusal = match known.clone().next() {
                    None => Some(advice()),
                    Some(_) if must_run && !known.any(Writer::runs) => Some(format!(
                        "{}: if the files belong to service {}, first scale {} to 0; otherwise, {}",
                        describe(writer, other),
                        writer.spec.name,
                        other.spec.name,
                        remedy(storage)
                    )),
                    Some(_) => None,
                };
                RefusalKind::SecondWriter.refuse(refusal)?;
            }
            let is_shared = writer.is_claim && other.is_claim && storage.root != Root::Host;
            if is_intruder || is_shared {
                losses
                    .entry(&writer.mount.source)
                    .or_insert_with(|| advice() + "\n");
            }
        }
    }
    Ok(losses
        .into_iter()
        .map(|(source, text)| LossKind::SharedWrites.of(source, text))
        .collect())
}

/// The service, a sentence and a remedy for each database whose files another stack claims.
pub(crate) fn shared_databases(state: &State) -> Vec<(&str, String, &'static str)> {
    let (all, mut found) = (all_writers(state, |_| true), BTreeMap::new());
    for (storage, writers) in &all {
        for database in writers.iter().filter(|it| it.is_database_of_stack()) {
            let mut claims = writers.iter().filter(|writer| writer.is_claim);
            if let Some(writer) = claims.find(|it| conflicts(state, storage, it, database)) {
                found
                    .entry((&database.spec.name, &database.mount.source))
                    .or_insert_with(|| (describe(writer, database), remedy(storage)));
                break;
            }
        }
    }
    let found = found.into_iter();
    found
        .map(|((service, _), (text, remedy))| (service.as_str(), text, remedy))
        .collect()
}

fn conflicts(state: &State, storage: &Storage, writer: &Writer<'_>, other: &Writer<'_>) -> bool {
    let is_path = storage.root == Root::Host;
    let [own, theirs] =
        [writer, other].map(|writer| writer.mount.options.volume.subpath.trim_matches('/'));
    let is_within = |inner: &str, outer: &str| {
        let rest = inner.strip_prefix(outer);
        outer.is_empty() || rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
    };
    writer.stack != other.stack
        && (is_within(own, theirs) || is_within(theirs, own))
        && (!is_path || !nodes(state, writer.spec).is_disjoint(&nodes(state, other.spec)))
}

/// The nodes that the constraints of a service allow.
pub(super) fn nodes<'a>(state: &'a State, spec: &ServiceSpec) -> BTreeSet<&'a NodeId> {
    state
        .nodes()
        .filter(|node| all_hold(node, &spec.task))
        .map(|node| &node.id)
        .collect()
}

fn describe(writer: &Writer<'_>, other: &Writer<'_>) -> String {
    let content = other.database.map_or("files".to_owned(), |database| {
        format!("the files of {}", database.name)
    });
    let danger = if other.database.is_some() {
        ", and two writers destroy a database"
    } else {
        ""
    };
    let stack = match other.stack {
        "" => String::new(),
        stack => format!(" of stack {stack}"),
    };
    format!(
        "service {} writes to {}, where service {}{stack} keeps {content}{danger}",
        writer.spec.name,
        printable(&writer.mount.describe()),
        other.spec.name
    )
}

fn remedy(storage: &Storage) -> &'static str {
    match storage.root {
        Root::Volume(_) => {
            "to give a stack its own, empty volume, put ${COMPOSE_PROJECT_NAME} into the volume's `name`, only for that \
             stack; to share the files on purpose, declare the volume `external: true` there, or mount it read-only"
        }
        Root::Server(_) => {
            "give each stack its own `device`; to share the files on purpose, mount the other stack's volume as \
             `external: true`, or read-only"
        }
        Root::Host => {
            "give each stack its own path, mount it read-only, or keep the services on different nodes with constraints; \
             to share the files on purpose, create a Docker volume that binds the path, and declare it `external: true`"
        }
    }
}

fn all_writers(
    state: &State,
    is_wanted: impl Fn(&Storage) -> bool,
) -> BTreeMap<Storage, Vec<Writer<'_>>> {
    let mut all = BTreeMap::<_, Vec<_>>::new();
    for (storage, writer) in possible_specs(state).flat_map(|spec| writers_of(spec, &is_wanted)) {
        all.entry(storage).or_default().push(writer);
    }
    all
}

/// Includes the specifications that wait for their turn in a deployment, and those to which an update may roll back.
pub(super) fn possible_specs(state: &State) -> impl Iterator<Item = &ServiceSpec> {
    let services = state.services();
    let services = services.filter(|service| !service.removing && service.spec.one_off.is_none());
    services.flat_map(|service| {
        let gate = service.gate.as_ref().filter(|gate| !gate.is_closed);
        let waiting =
            gate.zip(service.spec.labels.get(NAMESPACE_LABEL))
                .and_then(|(gate, stack)| {
                    let mut history = state.history(stack).into_iter();
                    history
                        .find(|deployment| deployment.number == gate.deployment)?
                        .spec_of(&service.spec.name)
                });
        let is_paused = service
            .update_status
            .as_ref()
            .is_some_and(UpdateStatus::is_paused);
        let previous = service.previous_spec.as_deref();
        let previous = previous.filter(|_| service.is_updating() || is_paused);
        [&service.spec].into_iter().chain(waiting).chain(previous)
    })
}

fn writers(spec: &ServiceSpec) -> Vec<(Storage, Writer<'_>)> {
    writers_of(spec, |_| true)
}

fn writers_of(
    spec: &ServiceSpec,
    is_wanted: impl Fn(&Storage) -> bool,
) -> Vec<(Storage, Writer<'_>)> {
    let stack = spec.labels.get(NAMESPACE_LABEL);
    let (databases, mut writers) = (LazyCell::new(|| spec.databases()), Vec::new());
    for mount in spec.task.written_data() {
        let slots = spec
            .mode
            .replicas()
            .filter(|_| mount.is_per_slot())
            .unwrap_or(1);
        let sources = (1..=slots.clamp(1, MAX_SLOTS)).flat_map(|slot| sources(spec, mount, slot));
        writers.extend(
            sources
                .filter(|source| !source.is_per_task && is_wanted(&source.storage))
                .map(|source| {
                    let writer = Writer {
                        stack: stack.map_or("", String::as_str),
                        spec,
                        mount,
                        database: databases.get(mount.source.as_str()).copied(),
                        is_claim: stack.is_some()
                            && (mount.kind == MountKind::Bind
                                || mount.options.volume.labels.get(NAMESPACE_LABEL) == stack),
                    };
                    (source.storage, writer)
                }),
        );
    }
    // A service may mount the same files at many targets.
    let mut seen = BTreeSet::new();
    writers.retain(|(storage, writer)| {
        let (mount, is_database) = (writer.mount, writer.database.is_some());
        seen.insert((
            storage.clone(),
            &mount.options.volume.subpath,
            writer.is_claim,
            is_database,
        ))
    });
    writers
}
