//! Stores the agent's data on disk, so that a restarted node continues without a manager.
//!
//! There are six small files. Each is replaced atomically and starts with a digest of its content, because a changed
//! bit could turn into another image or another port. A damaged file is moved aside and the node starts without it. A
//! manager then sends the data again. Until then, running containers are adopted and left unchanged.

use std::fs;
use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use prost::Message;
use swarmlet_core::endpoints::Table;
use swarmlet_core::model::{NodeId, PortMode, Protocol, Task, TaskId, TaskPort, Timestamp};
use swarmlet_core::task_ports::Sources;
use swarmlet_proto::convert::{LenientReader, format_1, pack_tasks};
use swarmlet_proto::durable::{self, Unreadable};
use swarmlet_proto::format::NewerFormat;
use swarmlet_proto::v1;
use tokio::sync::Mutex;

use crate::ports::{Resting, SavedPorts};

/// Why a file of the agent cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum StoreError {
    /// The system refused.
    #[error("cannot write {path}")]
    Write {
        /// The file.
        path: PathBuf,
        /// The error of the system.
        source: io::Error,
    },
    /// A later release has written the file.
    #[error("cannot read {path}")]
    Newer {
        /// The file.
        path: PathBuf,
        /// Its format.
        source: NewerFormat,
    },
}

impl StoreError {
    pub(crate) fn new(path: &Path, source: io::Error) -> Self {
        let path = path.to_owned();
        Self::Write { path, source }
    }
}

/// The agent's directory.
#[derive(Debug, Clone)]
pub(crate) struct Store {
    dir: Arc<Path>,
    ports: Arc<PortsWriter>,
}

/// Orders concurrent writes of the ports. Several tasks may start at the same time, and each needs its ports on disk
/// first. A write is skipped if a later one is already on disk.
#[derive(Debug, Default)]
struct PortsWriter {
    /// Number of the last requested write.
    asked: AtomicU64,
    /// Number of the latest write that is on disk.
    written: Mutex<u64>,
}

/// All stored data.
#[derive(Debug, Default)]
pub(crate) struct Kept {
    pub(crate) tasks: Vec<Task>,
    pub(crate) table: Option<Table>,
    pub(crate) managers: Vec<SocketAddr>,
    /// The greatest incarnation of the cluster that a manager has named.
    pub(crate) incarnation: u64,
    pub(crate) ports: SavedPorts,
    pub(crate) sources: Sources,
}

const ASSIGNMENTS: &str = "assignments";
const TABLE: &str = "table";
const MANAGERS: &str = "managers";
const INCARNATION: &str = "incarnation";
const PORTS: &str = "ports";
const SOURCES: &str = "sources";

/// Returns the published ports of the last table in an agent's directory, each with the name of its service.
#[must_use]
pub fn published_ports(dir: &Path) -> Vec<(u16, Protocol, String)> {
    let table = Store::at(dir).read(TABLE, decode_table).unwrap_or_default();
    let listeners = table.listeners.into_iter();
    listeners
        .map(|listener| {
            let listen = listener.listen;
            (listen.port, listen.protocol, listener.service_name)
        })
        .collect()
}

impl Store {
    /// Opens the directory, and creates it if it is missing.
    ///
    /// # Errors
    /// [`StoreError`] if it cannot be created, or a file has a newer format. Starting without that file would replace it.
    pub(crate) fn open(dir: &Path) -> Result<Self, StoreError> {
        durable::private_directory(dir).map_err(|source| StoreError::new(dir, source))?;
        for name in [ASSIGNMENTS, TABLE, MANAGERS, INCARNATION, PORTS, SOURCES] {
            let path = dir.join(name);
            let bytes = fs::read(&path).unwrap_or_default();
            if let Err(Unreadable::Newer(source)) = durable::verify(&bytes) {
                return Err(StoreError::Newer { path, source });
            }
        }
        Ok(Self::at(dir))
    }

    /// The store of another process, to read from.
    pub(crate) fn at(dir: &Path) -> Self {
        Self {
            dir: dir.into(),
            ports: Arc::default(),
        }
    }

    pub(crate) fn load(&self) -> Kept {
        Kept {
            tasks: self.tasks(),
            table: self.read(TABLE, decode_table),
            managers: self.managers(),
            incarnation: self
                .read(INCARNATION, decode_incarnation)
                .unwrap_or_default(),
            ports: self.read(PORTS, decode_ports).unwrap_or_default(),
            sources: self.read(SOURCES, decode_sources).unwrap_or_default(),
        }
    }

    pub(crate) fn tasks(&self) -> Vec<Task> {
        self.read(ASSIGNMENTS, decode_tasks).unwrap_or_default()
    }

    /// Returns the managers of the last session.
    pub(crate) fn managers(&self) -> Vec<SocketAddr> {
        self.read(MANAGERS, decode_managers).unwrap_or_default()
    }

    /// Stores the node's tasks with their current statuses.
    pub(crate) async fn save_tasks(&self, tasks: Vec<Task>) -> Result<(), StoreError> {
        self.write(ASSIGNMENTS, move || {
            let (update, specs) = pack_tasks(&tasks);
            v1::Assignments {
                version: 0,
                complete: true,
                update,
                specs,
                ..v1::Assignments::default()
            }
            .encode_to_vec()
        })
        .await
    }

    pub(crate) async fn save_table(&self, table: Arc<Table>) -> Result<(), StoreError> {
        self.write(TABLE, move || {
            v1::EndpointTable::from(&*table).encode_to_vec()
        })
        .await
    }

    pub(crate) async fn save_managers(&self, managers: Vec<SocketAddr>) -> Result<(), StoreError> {
        self.write(MANAGERS, move || {
            let managers = managers
                .iter()
                .map(|address| v1::ManagerAddress {
                    address: address.to_string(),
                    ..v1::ManagerAddress::default()
                })
                .collect();
            v1::ManagerList { managers }.encode_to_vec()
        })
        .await
    }

    /// Stores the greatest incarnation of the cluster that a manager has named.
    pub(crate) async fn save_incarnation(&self, incarnation: u64) -> Result<(), StoreError> {
        self.write(INCARNATION, move || incarnation.to_string().into_bytes())
            .await
    }

    /// Stores the addresses of other nodes without their times, which change often.
    pub(crate) async fn save_sources(&self, sources: &Sources) -> Result<(), StoreError> {
        let nodes = sources
            .confirmed
            .keys()
            .map(|(node, address)| v1::NodeAddress {
                node_id: node.to_string(),
                address: address.to_string(),
            });
        let message = v1::TaskPortClients {
            nodes: nodes.collect(),
            networks: Vec::new(),
            is_enforced: sources.was_enforced,
        };
        self.write(SOURCES, move || message.encode_to_vec()).await
    }

    /// Stores which ports are assigned. Of several concurrent writes the last requested one wins, in whichever order
    /// they are polled.
    pub(crate) fn save_ports(
        &self,
        ports: SavedPorts,
    ) -> impl Future<Output = Result<(), StoreError>> + Send + use<> {
        let number = self.ports.asked.fetch_add(1, Ordering::Relaxed) + 1;
        let store = self.clone();
        async move {
            let mut written = store.ports.written.lock().await;
            if *written < number {
                let encode = move || encode_ports(&ports).encode_to_vec();
                store.write(PORTS, encode).await?;
                *written = number;
            }
            Ok(())
        }
    }

    /// Deletes all data, for a node that has left its cluster.
    pub(crate) fn wipe(&self) -> Result<(), StoreError> {
        swarmlet_removal::remove_tree(&self.dir)
            .map_err(|source| StoreError::new(&self.dir, source))
    }

    fn read<T>(&self, name: &str, decode: impl FnOnce(&[u8]) -> Result<T, String>) -> Option<T> {
        let path = self.dir.join(name);
        let bytes = match fs::read(&path) {
            Ok(bytes) => bytes,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return None,
            Err(error) => {
                tracing::warn!(path = %path.display(), %error, "cannot read a saved file");
                return None;
            }
        };
        let content = durable::verify(&bytes);
        match content.and_then(|content| decode(content).map_err(Unreadable::Damaged)) {
            Ok(value) => Some(value),
            // `open` reports it.
            Err(Unreadable::Newer(_)) => None,
            Err(Unreadable::Damaged(error)) => {
                tracing::warn!(
                    path = %path.display(),
                    %error,
                    "a saved file is damaged and will be renamed; a manager will send its contents \
                     again"
                );
                if let Err(error) = fs::rename(&path, path.with_extension("damaged")) {
                    tracing::warn!(path = %path.display(), %error, "cannot rename the damaged file");
                }
                None
            }
        }
    }

    async fn write(
        &self,
        name: &'static str,
        encode: impl FnOnce() -> Vec<u8> + Send + 'static,
    ) -> Result<(), StoreError> {
        let path = self.dir.join(name);
        let target = path.clone();
        let written =
            tokio::task::spawn_blocking(move || durable::replace_with_digest(&target, &encode()))
                .await;
        let result = match written {
            Ok(result) => result,
            Err(error) => Err(io::Error::other(error)),
        };
        result.map_err(|source| StoreError::Write { path, source })
    }
}

fn decode_tasks(bytes: &[u8]) -> Result<Vec<Task>, String> {
    let bytes = format_1::stored_assignments(bytes).map_err(|error| error.to_string())?;
    let assignments = v1::Assignments::decode(&bytes[..]).map_err(|error| error.to_string())?;
    let read = LenientReader::default().assignments(assignments);
    for (task, error) in &read.unreadable {
        tracing::warn!(%task, %error, "another version of swarmlet has saved a task that this one cannot read");
    }
    Ok(read.update)
}

fn decode_table(bytes: &[u8]) -> Result<Table, String> {
    let table = v1::EndpointTable::decode(bytes).map_err(|error| error.to_string())?;
    Ok(LenientReader::default().table(table))
}

fn decode_managers(bytes: &[u8]) -> Result<Vec<SocketAddr>, String> {
    let list = v1::ManagerList::decode(bytes).map_err(|error| error.to_string())?;
    list.managers
        .iter()
        .map(|manager| manager.address.parse().map_err(|_| manager.address.clone()))
        .collect()
}

fn decode_sources(bytes: &[u8]) -> Result<Sources, String> {
    let message = v1::TaskPortClients::decode(bytes).map_err(|error| error.to_string())?;
    let source = |node: &v1::NodeAddress| {
        let key = (
            NodeId::parse(&node.node_id).ok()?,
            node.address.parse().ok()?,
        );
        Some((key, swarmlet_proto::clock::now()))
    };
    Ok(Sources {
        confirmed: message.nodes.iter().filter_map(source).collect(),
        was_enforced: message.is_enforced,
    })
}

fn decode_incarnation(bytes: &[u8]) -> Result<u64, String> {
    let text = std::str::from_utf8(bytes).map_err(|error| error.to_string())?;
    text.parse().map_err(|_| format!("not a number: {text:?}"))
}

/// The only file that is not stored as a protocol message.
#[derive(Clone, PartialEq, Message)]
struct PortsFile {
    #[prost(message, repeated, tag = "1")]
    held: Vec<HeldPort>,
    #[prost(message, repeated, tag = "2")]
    resting: Vec<RestingPort>,
}

#[derive(Clone, PartialEq, Message)]
struct HeldPort {
    #[prost(string, tag = "1")]
    task: String,
    #[prost(uint32, tag = "2")]
    target: u32,
    #[prost(uint32, tag = "3")]
    host: u32,
    #[prost(bool, tag = "4")]
    udp: bool,
    #[prost(bool, tag = "5")]
    host_mode: bool,
}

#[derive(Clone, PartialEq, Message)]
struct RestingPort {
    #[prost(uint32, tag = "1")]
    port: u32,
    #[prost(string, tag = "2")]
    task: String,
    #[prost(uint64, tag = "3")]
    since_ms: u64,
    #[prost(bool, tag = "4")]
    acknowledged: bool,
}

fn encode_ports(ports: &SavedPorts) -> PortsFile {
    let held = ports.held.iter().flat_map(|(task, ports)| {
        ports.iter().map(|port| HeldPort {
            task: task.to_string(),
            target: port.target.into(),
            host: port.host.into(),
            udp: port.protocol == Protocol::Udp,
            host_mode: port.mode == PortMode::Host,
        })
    });
    let resting = ports.resting.iter().map(|(&port, resting)| RestingPort {
        port: port.into(),
        task: resting.task.to_string(),
        since_ms: resting.since.0,
        acknowledged: resting.acknowledged,
    });
    PortsFile {
        held: held.collect(),
        resting: resting.collect(),
    }
}

fn decode_ports(bytes: &[u8]) -> Result<SavedPorts, String> {
    let file = PortsFile::decode(bytes).map_err(|error| error.to_string())?;
    let task = |text: &str| TaskId::parse(text).map_err(|error| error.to_string());
    let port = |number: u32| u16::try_from(number).map_err(|_| format!("not a port: {number}"));
    let mut ports = SavedPorts::default();
    for held in file.held {
        let port = TaskPort {
            target: port(held.target)?,
            host: port(held.host)?,
            protocol: if held.udp {
                Protocol::Udp
            } else {
                Protocol::Tcp
            },
            mode: if held.host_mode {
                PortMode::Host
            } else {
                PortMode::Ingress
            },
        };
        ports.held.entry(task(&held.task)?).or_default().push(port);
    }
    for resting in file.resting {
        let entry = Resting {
            task: task(&resting.task)?,
            since: Timestamp(resting.since_ms),
            acknowledged: resting.acknowledged,
        };
        ports.resting.insert(port(resting.port)?, entry);
    }
    Ok(ports)
}

#[cfg(test)]
#[path = "store_tests.rs"]
mod tests;
