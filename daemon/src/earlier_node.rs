//! Finds and stops what an earlier node has left running on this host.
//!
//! Tasks and balancers outlive their daemon, and also its data directory. A new node would start a second writer next to
//! each old one, so `init` and `join` refuse until `leave --force` has stopped them.
//!
//! Several nodes may share a machine. The data directory from which something was started tells them apart:
//!
//! | data directory | belongs to |
//! |---|---|
//! | this one | an earlier node |
//! | another one, and either node is on a loopback address or runs plain processes | a neighbour |
//! | another one, in which a daemon runs, or which this user cannot read | a neighbour |
//! | any other | an earlier node |
//! | unknown: a container of version 0.4 | a neighbour if one has its node ID, and otherwise an earlier node |

mod processes;

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fmt, fs};

use anyhow::{Context, Result, bail};
use futures_util::future::join_all;
use swarmlet_agent::runtime::docker::{DockerRuntime, NodeContainer};
use swarmlet_agent::runtime::{Runtime, RuntimeError};
use swarmlet_core::model::{NodeId, RuntimeKind};
use tokio::time::{Instant, sleep};

use self::processes::{NodeProcess, ProcessKind};
use crate::layout::Layout;
use crate::network;
use crate::settings::Settings;

/// The advice for a host that has leftovers and no node.
pub const REMEDY: &str =
    "to stop them and keep all volumes, on that host run `swarmlet leave --force --if-broken`";

/// The processes of a node that has just left end within this time. So does a daemon that cannot start.
const PATIENCE: Duration = Duration::from_secs(3);

const POLL: Duration = Duration::from_millis(100);

/// Where to look for earlier nodes.
#[derive(Debug)]
pub struct Search {
    layout: Layout,
    engine: Option<DockerRuntime>,
    /// Whether only the own data directory counts.
    shares_machine: bool,
}

/// What earlier nodes have left running. It is displayed as a list of names.
#[derive(Debug, Default)]
pub struct Leftovers {
    /// The running containers.
    pub containers: Vec<NodeContainer>,
    processes: Vec<NodeProcess>,
    /// Why the containers are unknown.
    engine_error: Option<RuntimeError>,
}

impl Search {
    /// The node's record takes precedence over `settings`, if it can be read.
    ///
    /// # Errors
    /// The address of the engine is invalid.
    pub fn new(layout: &Layout, settings: &Settings) -> Result<Self> {
        let (runtime, address, docker_host) = match layout.load() {
            Ok(Some(record)) => (
                record.runtime.into(),
                record.advertise,
                record.settings.docker_host,
            ),
            _ => (
                settings.runtime,
                settings.stored.listen,
                settings.stored.docker_host.clone(),
            ),
        };
        let engine =
            (runtime == RuntimeKind::Docker).then(|| DockerRuntime::new(docker_host.as_deref()));
        Ok(Self {
            layout: layout.clone(),
            shares_machine: engine.is_none() || address.ip().is_loopback(),
            engine: engine.transpose()?,
        })
    }

    /// Finds the leftovers. An engine that does not answer contributes none.
    pub async fn find(&self) -> Leftovers {
        let mut all = Leftovers {
            processes: NodeProcess::all(),
            ..Leftovers::default()
        };
        if let Some(engine) = &self.engine {
            let listed = async {
                engine.alive().await?;
                engine.containers_of_all_nodes().await
            };
            match listed.await {
                Ok(containers) => all.containers = containers,
                Err(error) => all.engine_error = Some(error),
            }
        }
        self.without_neighbours(all)
    }

    fn without_neighbours(&self, mut all: Leftovers) -> Leftovers {
        let (own, own_node) = (resolved(self.layout.root()), self.layout.node_id());
        let home = |container: &NodeContainer| data_directory_of(container.directory.as_ref()?);
        let mut neighbours = BTreeSet::new();
        if !self.shares_machine {
            neighbours.extend(all.containers.iter().filter_map(home));
            neighbours.extend(
                all.processes
                    .iter()
                    .map(|process| process.data_directory.clone()),
            );
            neighbours.retain(|directory| *directory != own && has_neighbour(directory));
        }
        let nodes = neighbours
            .iter()
            .filter_map(|directory| Layout::new(directory.clone()).node_id());
        let nodes: BTreeSet<NodeId> = nodes.collect();
        let is_earlier = |directory: &PathBuf| {
            *directory == own || !(self.shares_machine || neighbours.contains(directory))
        };
        all.containers.retain(|container| {
            let unknown = !self.shares_machine || own_node.as_ref() == Some(&container.node);
            !nodes.contains(&container.node) && home(container).as_ref().map_or(unknown, is_earlier)
        });
        all.processes.retain(|process| {
            let has_relay = process.kind == ProcessKind::Balancer { has_relay: true };
            let directory = &process.data_directory;
            process.is_of_this_user && (*directory == own || (has_relay && is_earlier(directory)))
        });
        all
    }

    /// Checks that a new node may start on this host.
    ///
    /// # Errors
    /// The names of the leftovers, and how to stop them.
    pub async fn refuse(&self) -> Result<()> {
        let deadline = Instant::now() + PATIENCE;
        loop {
            let found = self.find().await;
            if found.is_empty() {
                return Ok(());
            }
            if !found.containers.is_empty() || Instant::now() >= deadline {
                bail!("{}: {REMEDY}", found.problem());
            }
            sleep(POLL).await;
        }
    }

    /// Stops the leftovers, and returns them. No node may run in the data directory.
    ///
    /// # Errors
    /// Something may still run.
    pub async fn stop(&self) -> Result<Leftovers> {
        let found = self.find().await;
        if let Some(error) = &found.engine_error
            && (!found.is_empty() || self.layout.has_node_files())
        {
            bail!(
                "cannot list the containers of this host ({error}): start Docker and repeat the command; if the node ran \
                 plain processes, set SWARMLET_RUNTIME=process"
            );
        }
        if let Some(engine) = &self.engine {
            let stops = found
                .containers
                .iter()
                .map(|container| engine.stop_container(&container.id));
            for (stopped, container) in join_all(stops).await.into_iter().zip(&found.containers) {
                stopped.with_context(|| format!("cannot stop container {}", container.name))?;
            }
            let nodes: BTreeSet<NodeId> = found
                .containers
                .iter()
                .map(|container| container.node.clone())
                .collect();
            for node in nodes {
                engine.clean_up_after(&node).await?;
            }
        }
        for stopped in join_all(found.processes.iter().map(NodeProcess::stop)).await {
            stopped?;
        }
        if !self.shares_machine && !found.is_empty() {
            network::clear().await?;
        }
        Ok(found)
    }

    /// `leave --force` without a daemon. Returns sentences that say what was done; none if there was nothing to do.
    ///
    /// # Errors
    /// A daemon uses the data directory, or something may still run.
    pub async fn leave(&self) -> Result<Vec<String>> {
        // systemd keeps starting a daemon that fails.
        let deadline = Instant::now() + PATIENCE;
        while self.layout.is_locked() && Instant::now() < deadline {
            sleep(POLL).await;
        }
        let _lock = self
            .layout
            .root()
            .is_dir()
            .then(|| self.layout.lock())
            .transpose()?;
        self.leave_locked().await
    }

    /// As [`leave`](Self::leave), for the process that holds the lock of the data directory.
    pub(crate) async fn leave_locked(&self) -> Result<Vec<String>> {
        let (stopped, node) = (self.stop().await?, self.layout.node_id());
        let mut notes = Vec::from_iter(stopped.note());
        if let Some(kept) = self.layout.set_aside()? {
            notes.push(format!(
                "Moved the node's files to {}. They contain keys: delete them when the cluster works again.",
                kept.display()
            ));
            notes.extend(node.map(|node| {
                format!("No manager was notified. If the cluster still lists the node, run `swarmlet node rm --force {node}`.")
            }));
        }
        Ok(notes)
    }
}

impl Leftovers {
    /// Whether nothing was found.
    pub fn is_empty(&self) -> bool {
        self.containers.is_empty() && self.processes.is_empty()
    }

    /// Keeps only the containers that do not belong to the present node of the host.
    pub fn exclude(&mut self, node: &NodeId) {
        self.containers.retain(|container| container.node != *node);
        self.processes.clear();
    }

    /// Says that they run.
    pub fn problem(&self) -> String {
        format!("parts of an earlier node still run on this host: {self}")
    }

    /// Says that they were stopped, if there were any.
    pub fn note(&self) -> Option<String> {
        (!self.is_empty()).then(|| format!("Stopped {self}. All volumes are kept."))
    }
}

impl fmt::Display for Leftovers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        /// The text of an RPC error must fit into a header.
        const MOST_NAMES: usize = 40;
        let containers = self
            .containers
            .iter()
            .map(|container| format!("container {}", container.name));
        let mut names = self
            .processes
            .iter()
            .map(NodeProcess::name)
            .chain(containers);
        f.write_str(&Vec::from_iter(names.by_ref().take(MOST_NAMES)).join(", "))?;
        match names.count() {
            0 => Ok(()),
            more => write!(f, " and {more} more"),
        }
    }
}

/// Stops the balancers of a node that leaves. One that has only just started has no control socket yet.
pub(crate) async fn stop_balancers(layout: &Layout) {
    let own = resolved(layout.root());
    for process in NodeProcess::all() {
        if matches!(process.kind, ProcessKind::Balancer { .. })
            && process.data_directory == own
            && let Err(error) = process.stop().await
        {
            tracing::warn!(%error, "not all balancers are stopped");
        }
    }
}

fn has_neighbour(directory: &Path) -> bool {
    if let Err(error) = fs::read_dir(directory) {
        return error.kind() != ErrorKind::NotFound;
    }
    let layout = Layout::new(directory.to_owned());
    matches!(layout.load(), Ok(Some(record)) if record.advertise.ip().is_loopback())
        || (layout.has_node_files() && layout.is_locked())
}

/// The data directory that contains a path of the agent.
fn data_directory_of(path: &Path) -> Option<PathBuf> {
    let agent = path.ancestors().find(|above| above.ends_with("agent"))?;
    agent.parent().map(resolved)
}

/// One spelling for a directory that may be gone.
fn resolved(path: &Path) -> PathBuf {
    let path_of_system = fs::canonicalize(path).or_else(|_| std::path::absolute(path));
    path_of_system.unwrap_or_else(|_| path.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::{NodeRecord, sample};

    #[test]
    fn neighbours_are_no_earlier_nodes() {
        let root = tempfile::tempdir().unwrap();
        let layout = |name: &str| Layout::new(root.path().join(name));
        for (name, address) in [
            ("demo", "127.0.0.2:1"),
            ("running", "192.0.2.1:1"),
            ("stopped", "192.0.2.1:1"),
        ] {
            layout(name).create().unwrap();
            let advertise = address.parse().unwrap();
            layout(name)
                .save(&NodeRecord {
                    advertise,
                    ..sample()
                })
                .unwrap();
        }
        let _daemon = layout("running").lock().unwrap();
        let container = |name: &str| NodeContainer {
            id: String::new(),
            name: name.to_owned(),
            node: NodeId::from_random(1),
            directory: (name != "unlabelled").then(|| layout(name).agent().join("tasks")),
        };
        for (shares_machine, expected) in [(false, "own stopped gone unlabelled"), (true, "own")] {
            let search = Search {
                layout: layout("own"),
                engine: None,
                shares_machine,
            };
            let containers = ["own", "demo", "running", "stopped", "gone", "unlabelled"]
                .map(container)
                .into();
            let found = search.without_neighbours(Leftovers {
                containers,
                ..Leftovers::default()
            });
            let names =
                Vec::from_iter(found.containers.into_iter().map(|container| container.name));
            assert_eq!(names.join(" "), expected);
        }
    }
}
