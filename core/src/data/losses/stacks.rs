//! Finds stacks that write to the same files, as when one Compose file with a fixed volume name is deployed twice.
//!
//! A stack *claims* the volumes that it declares without `external`, and the paths of hosts that it mounts.
//!
//! | the other stack | this stack claims the files | this stack declares them `external` |
//! |---|---|---|
//! | claims them for a database | refused; a warning and a finding if it runs so already | a warning if it is a database, too |
//! | claims them otherwise | a warning, for a volume | |
//! | has them as `external` | a warning if both are databases | the same |

use std::collections::{BTreeMap, BTreeSet};

use super::{Loss, LossKind, Refusal, RefusalKind};
use crate::model::{
    Database, Mount, MountKind, NAMESPACE_LABEL, NodeId, Part, Placeholder, ServiceSpec, printable,
    template,
};
use crate::rules::constraint::all_hold;
use crate::state::State;

/// The first slots show a conflict as well as all of them.
const MAX_SLOTS: u32 = 16;

/// Files that mounts of different services can have in common.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Storage {
    Volume(String),
    /// The server and the export. Volumes with different names may mount the same one.
    Export(String, String),
    /// Each host may have other files there.
    Path(String),
}

/// A writable mount of a stack's service.
struct Writer<'a> {
    stack: &'a str,
    spec: &'a ServiceSpec,
    mount: &'a Mount,
    database: Option<Database>,
    is_claim: bool,
}

pub(super) fn assess(state: &State, spec: &ServiceSpec) -> Result<Vec<Loss>, Refusal> {
    let own = writers(spec);
    if own.is_empty() {
        return Ok(Vec::new());
    }
    let (all, mut losses) = (all_writers(state), BTreeMap::new());
    for (storage, writer) in &own {
        let others = all.get(storage).map_or(&[][..], Vec::as_slice);
        let runs_already = others
            .iter()
            .any(|other| other.stack == writer.stack && other.is_claim);
        for other in others
            .iter()
            .filter(|other| conflicts(state, storage, writer, other))
        {
            let is_claimed_twice = writer.is_claim && other.is_claim;
            let text = format!("{}: {}", describe(writer, other), remedy(storage));
            if is_claimed_twice && other.database.is_some() {
                RefusalKind::SecondWriter.refuse((!runs_already).then(|| text.clone()))?;
            }
            let is_database_twice = writer.database.and(other.database).is_some();
            let is_shared = is_claimed_twice
                && (other.database.is_some() || !matches!(storage, Storage::Path(_)));
            if is_database_twice || is_shared {
                let text = if is_claimed_twice {
                    text
                } else {
                    describe(writer, other)
                };
                losses.entry(&writer.mount.source).or_insert(text + "\n");
            }
        }
    }
    Ok(losses
        .into_values()
        .map(|text| LossKind::SharedWrites.unnamed(text))
        .collect())
}

/// A sentence and a remedy for each database whose files two stacks claim.
pub(crate) fn shared_databases(state: &State) -> Vec<(String, &'static str)> {
    let mut found = BTreeMap::new();
    for (storage, writers) in &all_writers(state) {
        let claims = || writers.iter().filter(|writer| writer.is_claim);
        let Some(database) = claims().find(|writer| writer.database.is_some()) else {
            continue;
        };
        if let Some(writer) = claims().find(|writer| conflicts(state, storage, writer, database)) {
            let key = (&database.spec.name, &database.mount.source);
            found
                .entry(key)
                .or_insert_with(|| (describe(writer, database), remedy(storage)));
        }
    }
    found.into_values().collect()
}

fn conflicts(state: &State, storage: &Storage, writer: &Writer<'_>, other: &Writer<'_>) -> bool {
    let is_path = matches!(storage, Storage::Path(_));
    let [own, theirs] =
        [writer, other].map(|writer| writer.mount.options.volume.subpath.trim_matches('/'));
    let is_within = |inner: &str, outer: &str| {
        outer.is_empty() || format!("{inner}/").starts_with(&format!("{outer}/"))
    };
    writer.stack != other.stack
        && (is_within(own, theirs) || is_within(theirs, own))
        && (!is_path || !nodes(state, writer.spec).is_disjoint(&nodes(state, other.spec)))
}

/// The nodes that the constraints of a service allow.
fn nodes<'a>(state: &'a State, spec: &ServiceSpec) -> BTreeSet<&'a NodeId> {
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
    format!(
        "service {} writes to {}, where service {} of stack {} keeps {content}{danger}",
        writer.spec.name,
        printable(&writer.mount.describe()),
        other.spec.name,
        other.stack
    )
}

fn remedy(storage: &Storage) -> &'static str {
    match storage {
        Storage::Volume(_) => {
            "to give a stack its own, empty volume, put ${COMPOSE_PROJECT_NAME} into the volume's `name`, only for that \
             stack; to share the files on purpose, declare the volume `external: true` there, or mount it read-only"
        }
        Storage::Export(..) => {
            "give each stack its own `device`; to share the files on purpose, mount the other stack's volume as \
             `external: true`, or read-only"
        }
        Storage::Path(_) => {
            "give each stack its own path, mount it read-only, or keep the services on different nodes with constraints"
        }
    }
}

/// Includes the specifications that wait for their turn in a deployment.
fn all_writers(state: &State) -> BTreeMap<Storage, Vec<Writer<'_>>> {
    let mut all = BTreeMap::<_, Vec<_>>::new();
    for service in state
        .services()
        .filter(|service| !service.removing && service.spec.one_off.is_none())
    {
        let gate = service.gate.as_ref().filter(|gate| !gate.is_closed);
        let waiting =
            gate.zip(service.spec.labels.get(NAMESPACE_LABEL))
                .and_then(|(gate, stack)| {
                    let mut history = state.history(stack).into_iter();
                    history
                        .find(|deployment| deployment.number == gate.deployment)?
                        .spec_of(&service.spec.name)
                });
        for (storage, writer) in [&service.spec].into_iter().chain(waiting).flat_map(writers) {
            all.entry(storage).or_default().push(writer);
        }
    }
    all
}

fn writers(spec: &ServiceSpec) -> Vec<(Storage, Writer<'_>)> {
    let Some(stack) = spec.labels.get(NAMESPACE_LABEL) else {
        return Vec::new();
    };
    let (databases, mut writers) = (spec.databases(), Vec::new());
    for mount in spec.task.written_data() {
        let slots = spec
            .mode
            .replicas()
            .filter(|_| mount.is_per_slot())
            .unwrap_or(1);
        let storages =
            (1..=slots.clamp(1, MAX_SLOTS)).filter_map(|slot| storages(spec, mount, slot));
        writers.extend(storages.flatten().map(|storage| {
            let writer = Writer {
                stack,
                spec,
                mount,
                database: databases.get(mount.source.as_str()).copied(),
                is_claim: mount.kind == MountKind::Bind
                    || mount.options.volume.labels.get(NAMESPACE_LABEL) == Some(stack),
            };
            (storage, writer)
        }));
    }
    writers
}

/// `None` if only this service can have the files.
fn storages(spec: &ServiceSpec, mount: &Mount, slot: u32) -> Option<Vec<Storage>> {
    let expand = |text: &str| -> Option<String> {
        let parts = template(text.trim_end_matches('/'))
            .ok()?
            .into_iter()
            .map(|part| match part {
                Part::Text(text) => Some(text.into_owned()),
                Part::Placeholder(Placeholder::ServiceName) => Some(spec.name.clone()),
                Part::Placeholder(Placeholder::TaskSlot) => Some(slot.to_string()),
                Part::Placeholder(node @ (Placeholder::NodeHostname | Placeholder::NodeId)) => {
                    Some(format!("{node:?}"))
                }
                Part::Placeholder(_) => None,
                Part::Property(property) => Some(property.value(&spec.labels, "")),
            });
        parts.collect()
    };
    if mount.kind == MountKind::Bind {
        return Some(vec![Storage::Path(expand(&mount.source)?)]);
    }
    let driver = &mount.options.volume.driver;
    let device = driver
        .options
        .get("device")
        .filter(|device| device.contains('/'))
        .and_then(|device| expand(device));
    let device = device.map(|device| {
        if !driver.is_shared() {
            return Storage::Path(device);
        }
        let mut options = driver
            .options
            .get("o")
            .into_iter()
            .flat_map(|options| options.split(','));
        let server = options.find_map(|option| option.strip_prefix("addr="));
        Storage::Export(server.unwrap_or_default().to_owned(), device)
    });
    Some(
        expand(&mount.source)
            .map(Storage::Volume)
            .into_iter()
            .chain(device)
            .collect(),
    )
}
