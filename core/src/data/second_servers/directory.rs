//! Compares the data directories of servers, however their mounts are written.

use std::ops::RangeInclusive;

use crate::data::storage::{MAX_SLOTS, Root, Storage, expand, sources};
use crate::model::{
    ConstraintOp, DatabaseServer, Part, Placeholder, ServiceMode, ServiceSpec, template,
};
use crate::rules::constraint::all_hold;
use crate::state::State;

/// A server of a specification, with the directories that it has in its slots.
pub(super) struct Claim<'a> {
    pub(super) spec: &'a ServiceSpec,
    pub(super) server: DatabaseServer<'a>,
    pub(super) directories: Vec<Directory>,
}

/// One name of a data directory. A volume with a `device` has two.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Directory {
    storage: Storage,
    /// Whether each node has other files under this name.
    is_per_node: bool,
}

/// The nodes on which two servers have the same files, from the best case to the worst.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Overlap {
    Never,
    OnOneNode,
    Always,
}

impl<'a> Claim<'a> {
    pub(super) fn all(state: &State, spec: &'a ServiceSpec) -> Vec<Self> {
        let slots = 1..=most_tasks(spec).clamp(1, MAX_SLOTS);
        let claim = |server| Self {
            spec,
            directories: directories(state, spec, &server, slots.clone()),
            server,
        };
        spec.database_servers().into_iter().map(claim).collect()
    }

    /// How many tasks run at the same time, without further autoscaling.
    pub(super) fn tasks(&self) -> u32 {
        tasks(self.spec)
    }

    /// Whether two tasks of the service would be servers on one directory. A presumed server is none where one of `others`
    /// is certain: it mounts the directory for its socket, or for a backup.
    pub(super) fn is_shared_by_tasks(&self, state: &State, others: &[Claim<'_>]) -> bool {
        let [first, second] =
            [1, 2].map(|slot| directories(state, self.spec, &self.server, slot..=slot));
        let is_shared = match overlap(&first, &second) {
            Overlap::Never => false,
            Overlap::OnOneNode => {
                !self.spec.mode.is_global() && self.spec.task.placement.max_replicas != 1
            }
            Overlap::Always => true,
        };
        let is_owner = |other: &Claim<'_>| {
            other.spec.name != self.spec.name
                && other.server.is_certain
                && !self.server.rivals(&other.server)
                && self.meets(state, other)
        };
        is_shared && (self.server.is_certain || !others.iter().any(is_owner))
    }

    /// Whether it is a sidecar, and another container of its task starts a server on the directory. Only their commands
    /// count, because a sidecar often has the health check of its database.
    pub(super) fn is_shared_by_containers(&self, state: &State) -> bool {
        let own = &self.server;
        own.container.sidecar.is_some()
            && own.container.starts_database()
            && Self::all(state, self.spec).iter().any(|other| {
                other.server.container != own.container
                    && other.server.container.starts_database()
                    && own.rivals(&other.server)
                    && overlap(&self.directories, &other.directories) != Overlap::Never
            })
    }

    /// Whether two services would run servers on one directory.
    pub(super) fn rivals(&self, state: &State, other: &Claim<'_>) -> bool {
        self.spec.name != other.spec.name
            && self.server.rivals(&other.server)
            && self.meets(state, other)
    }

    /// Whether the two have the same files on a node that their constraints allow.
    pub(super) fn meets(&self, state: &State, other: &Claim<'_>) -> bool {
        let [own, theirs] = [self.spec, other.spec].map(|spec| &spec.task);
        match overlap(&self.directories, &other.directories) {
            Overlap::Never => false,
            Overlap::OnOneNode => {
                own.placement.constraints == theirs.placement.constraints
                    || state
                        .nodes()
                        .any(|node| all_hold(node, own) && all_hold(node, theirs))
            }
            Overlap::Always => true,
        }
    }
}

/// How many tasks may run at the same time, with autoscaling.
pub(super) fn most_tasks(spec: &ServiceSpec) -> u32 {
    tasks(spec).max(spec.autoscale.map_or(0, |range| range.max))
}

pub(super) fn tasks(spec: &ServiceSpec) -> u32 {
    let mut constraints = spec.task.placement.constraints.iter();
    match spec.mode {
        ServiceMode::Replicated { replicas } => replicas,
        ServiceMode::ReplicatedJob {
            max_concurrent: 0,
            total_completions,
        } => total_completions,
        ServiceMode::ReplicatedJob {
            max_concurrent,
            total_completions,
        } => max_concurrent.min(total_completions),
        // Other constraints may admit the next node that joins.
        _ if constraints.any(|it| {
            it.op == ConstraintOp::Equal && ["node.id", "node.hostname"].contains(&&*it.key)
        }) =>
        {
            1
        }
        _ => u32::MAX,
    }
}

/// A directory overlaps those inside it, because the image may choose a directory below the mount.
pub(super) fn overlap(own: &[Directory], others: &[Directory]) -> Overlap {
    let pairs = own
        .iter()
        .flat_map(|one| others.iter().map(move |other| (one, other)));
    let same = pairs.filter(|(one, other)| {
        one.storage.root == other.storage.root && one.storage.is_nested_with(&other.storage)
    });
    let found = same.map(|(one, other)| {
        if one.is_per_node || other.is_per_node {
            Overlap::OnOneNode
        } else {
            Overlap::Always
        }
    });
    found.max().unwrap_or(Overlap::Never)
}

/// The directories of a server in these slots. One that is named after its task has no name here.
pub(super) fn directories(
    state: &State,
    spec: &ServiceSpec,
    server: &DatabaseServer<'_>,
    slots: RangeInclusive<u32>,
) -> Vec<Directory> {
    let (mount, mut found) = (server.mount, Vec::new());
    let driver = &mount.options.volume.driver;
    let has_device = driver.options.contains_key("device");
    for slot in slots {
        let Some(inside) = expand(spec, server.directory, slot) else {
            break;
        };
        let sources = sources(spec, mount, slot).into_iter();
        for source in sources.filter(|source| !source.is_per_task) {
            let is_per_node = match &source.storage.root {
                Root::Volume(name) => {
                    let is_local = spec.mode.is_global()
                        || state.volume(name).is_some_and(|it| it.is_per_node);
                    (!driver.is_shared() && is_local)
                        || (driver.is_shared() && has_device)
                        || names_node(&mount.source)
                }
                Root::Server(_) => source.device.is_some_and(names_node),
                Root::Host => true,
            };
            let storage = source.storage.join(&mount.options.volume.subpath);
            let directory = Directory {
                storage: storage.join(&inside).resolved(),
                is_per_node: is_per_node || names_node(server.directory),
            };
            if !found.contains(&directory) {
                found.push(directory);
            }
        }
    }
    found
}

fn names_node(text: &str) -> bool {
    let mut parts = template(text).unwrap_or_default().into_iter();
    parts.any(|part| {
        matches!(
            part,
            Part::Placeholder(Placeholder::NodeId | Placeholder::NodeHostname)
        )
    })
}
