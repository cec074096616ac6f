//! Decodes messages between nodes of different versions.
//!
//! During an upgrade, nodes run two releases. A receiver drops an unknown field or object, but never the whole message;
//! a test tries every enumeration that nodes send each other. The log, in contrast, is read strictly: see
//! `core::schema`.

use std::collections::BTreeSet;
use std::sync::{Mutex, PoisonError};

use swarmlet_core::diagnosis::Observation;
use swarmlet_core::endpoints::{
    Endpoint, EndpointState, Https, Listener, NetworkTable, NetworkTaskState, Table,
};
use swarmlet_core::model::{
    Availability, ContainerStatus, Delivered, FileId, Forward, LbPolicy, NodeDescription, NodeId,
    NodeSpec, Role, Task, TaskId, TaskStatus, Version,
};

use super::field::{FromWire, Result, address, enumeration, id, required, within};
use super::ports::proxy_protocol_from;
use super::{Malformed, SharedSpecs};
use crate::v1;

/// The maximum number of unknown values that are logged. Further ones from the same peer provide no new
/// information.
const MAX_LOGGED: usize = 100;

/// Decodes messages of a peer as far as this version understands them.
///
/// During an upgrade, a node receives values that it does not know: a policy, a state, a kind of problem. Such a
/// value only costs its field, or the object that has no meaning without the field. The rest of the message is
/// used, because it may contain the heartbeats or the routes of other nodes. Each unknown value is logged once.
///
/// The log and snapshots are decoded strictly instead. Managers that understood them differently would diverge, so
/// nothing is written there before every manager knows it.
#[derive(Debug, Default)]
pub struct LenientReader {
    logged: Mutex<BTreeSet<String>>,
}

/// The assignments of a node, as far as they could be decoded.
#[derive(Debug, Default)]
pub struct ReadAssignments {
    /// Whether all tasks that are not listed must be stopped and removed. This is false if an identifier could not
    /// be decoded, because it may belong to a running task.
    pub complete: bool,
    /// New or changed tasks.
    pub update: Vec<Task>,
    /// Tasks that cannot be decoded, each with the reason.
    pub unreadable: Vec<(TaskId, Malformed)>,
    /// Tasks to stop and remove.
    pub remove: Vec<TaskId>,
    /// Secrets and configs that the tasks need.
    pub files: Vec<(FileId, Delivered)>,
    /// Secrets and configs that no task needs any more.
    pub remove_files: Vec<FileId>,
}

impl LenientReader {
    /// Decodes a list and drops the objects that cannot be decoded.
    pub fn list<W, M>(&self, field: &str, values: impl IntoIterator<Item = W>) -> Vec<M>
    where
        M: TryFrom<W, Error = Malformed>,
    {
        let read = |value| self.keep(required(field, Some(value)));
        values.into_iter().filter_map(read).collect()
    }

    /// Returns a decoded value, or logs why it could not be decoded.
    pub fn keep<T>(&self, read: Result<T>) -> Option<T> {
        read.map_err(|error| self.log(&error)).ok()
    }

    /// Decodes the routing table. A port with an unknown policy uses the default policy. An endpoint with an
    /// unknown state or an unknown way to connect gets no new connections.
    pub fn table(&self, message: v1::EndpointTable) -> Table {
        let listeners = message.listeners.into_iter();
        let https = message.https.unwrap_or_default();
        Table {
            https: Https {
                certificates: self.list("certificates", https.certificates),
                challenges: self.list("challenges", https.challenges),
                http_challenges: self.list("http_challenges", https.http_challenges),
                passwords: self.list("passwords", https.passwords),
                redirect: https
                    .redirect
                    .and_then(|it| self.keep(required("redirect", Some(it)))),
            },
            balancing_nodes: message
                .balancing_nodes
                .iter()
                .flat_map(|node| NodeId::parse(node))
                .collect(),
            task_port_clients: message
                .task_port_clients
                .map(Into::into)
                .unwrap_or_default(),
            metrics_readers: message.metrics_readers.map(|list| {
                list.networks
                    .iter()
                    .flat_map(|network| network.parse())
                    .collect()
            }),
            kernel_key: message
                .kernel_key
                .and_then(|it| self.keep(required("kernel_key", Some(it)))),
            version: Version(message.version),
            listeners: listeners.filter_map(|it| self.listener(it)).collect(),
            relays: self.list("relays", message.relays),
            splits: self.list("splits", message.splits),
            zones: message
                .zones
                .and_then(|zones| self.keep(required("zones", Some(zones))))
                .unwrap_or_default(),
            networks: message
                .networks
                .into_iter()
                .filter_map(|it| self.network(it))
                .collect(),
        }
    }

    fn listener(&self, mut message: v1::Listener) -> Option<Listener> {
        let default = v1::LbPolicy::from(LbPolicy::default());
        self.known::<v1::LbPolicy, LbPolicy>("policy", &mut message.policy, default);
        self.known_forward(&mut message.forward);
        let endpoints = std::mem::take(&mut message.endpoints);
        let mut listener: Listener = self.keep(required("listener", Some(message)))?;
        listener.endpoints = endpoints
            .into_iter()
            .filter_map(|endpoint| self.endpoint(endpoint))
            .collect();
        Some(listener)
    }

    /// A service with an unknown policy uses the default policy, and a task with an unknown state gets no new
    /// connections.
    fn network(&self, mut message: v1::NetworkTable) -> Option<NetworkTable> {
        let default = v1::LbPolicy::from(LbPolicy::default());
        self.known_forward(&mut message.forward);
        for service in &mut message.services {
            self.known::<v1::LbPolicy, LbPolicy>("policy", &mut service.policy, default);
            for task in &mut service.tasks {
                let draining = v1::NetworkTaskState::Draining;
                self.known::<_, NetworkTaskState>("state", &mut task.state, draining);
            }
        }
        self.keep(required("network", Some(message)))
    }

    /// The proxy and the relay carry the connections of a way of forwarding that is unknown.
    fn known_forward(&self, forward: &mut Option<i32>) {
        if let Some(value) = forward {
            self.known::<v1::Forward, Forward>("forward", value, v1::Forward::Proxy);
        }
    }

    fn endpoint(&self, mut message: v1::Endpoint) -> Option<Endpoint> {
        let draining = v1::EndpointState::Draining;
        self.known::<v1::EndpointState, EndpointState>("state", &mut message.state, draining);
        if self
            .keep(proxy_protocol_from(message.proxy_protocol))
            .is_none()
        {
            message.proxy_protocol = None;
            message.state = draining.into();
        }
        self.keep(required("endpoint", Some(message)))
    }

    /// Replaces an unknown value of an enumeration.
    fn known<W, M>(&self, field: &str, value: &mut i32, otherwise: W)
    where
        W: TryFrom<i32> + Into<i32>,
        M: FromWire<W>,
    {
        if self.keep(enumeration::<W, M>(field, *value)).is_none() {
            *value = otherwise.into();
        }
    }

    /// Decodes the tasks of a node.
    pub fn assignments(&self, message: v1::Assignments) -> ReadAssignments {
        let specs = SharedSpecs::read(message.specs);
        let remove = message.remove.iter();
        let file_id = |text: &str| self.keep(id("file_id", text, FileId::parse));
        let files = message.files.into_iter();
        let mut read = ReadAssignments {
            complete: message.complete,
            remove: remove.filter_map(|id| self.task_id(id)).collect(),
            files: files
                .filter_map(|file| Some((file_id(&file.id)?, file.into_file()?)))
                .collect(),
            remove_files: message
                .remove_files
                .iter()
                .filter_map(|id| file_id(id))
                .collect(),
            ..ReadAssignments::default()
        };
        for task in message.update {
            let Some(id) = self.task_id(&task.id) else {
                read.complete = false;
                continue;
            };
            match specs.task(task) {
                Ok(task) => read.update.push(task),
                Err(error) => read.unreadable.push((id, error)),
            }
        }
        read
    }

    /// Decodes the status of a task. Without a known state, the status is useless and is dropped.
    pub fn status(&self, report: v1::TaskReport) -> Option<(TaskId, TaskStatus)> {
        let mut message = report.status.unwrap_or_default();
        let ports = std::mem::take(&mut message.ports);
        let container = message.container.take();
        let mut status: TaskStatus = self.keep(required("status", Some(message)))?;
        status.ports = self.list("status.ports", ports);
        status.container = container.and_then(|mut container| {
            let text = container.address.take();
            let mut read: ContainerStatus = self.keep(required("container", Some(container)))?;
            read.address = text.and_then(|text| self.keep(address("container.address", &text)));
            Some(read)
        });
        Some((self.task_id(&report.task_id)?, status))
    }

    /// Decodes a node's observations of itself and other nodes.
    pub fn observation(&self, message: v1::Observation) -> Observation {
        Observation {
            failing: self.list("failing", message.failing),
            tried: message.tried.map(|all| {
                let ids = all.node_ids.iter();
                ids.filter_map(|id| NodeId::parse(id).ok()).collect()
            }),
            disks: self.list("disks", message.disks),
            descriptors: message.descriptors.into_iter().map(Into::into).collect(),
            engine: message.engine,
            impairments: message.impairments.into_iter().map(Into::into).collect(),
        }
    }

    /// Decodes a node's specification. An unknown value changes nothing.
    pub fn node_spec(
        &self,
        mut message: v1::NodeSpec,
        known: Option<&NodeSpec>,
    ) -> Option<NodeSpec> {
        let known = known.map(v1::NodeSpec::from);
        let availability = v1::Availability::Active;
        if let Some(known) = &known {
            let role = v1::Role::try_from(known.role).unwrap_or_default();
            self.known::<_, Role>("role", &mut message.role, role);
        }
        let availability = known.map_or(availability, |known| known.availability());
        self.known::<_, Availability>("availability", &mut message.availability, availability);
        self.keep(required("spec", Some(message)))
    }

    /// Decodes a node's description. A field that cannot be decoded keeps its value from `known`. If there is
    /// none, the description is dropped.
    pub fn description(
        &self,
        mut message: v1::NodeDescription,
        known: Option<&NodeDescription>,
    ) -> Option<NodeDescription> {
        let known = known.map(v1::NodeDescription::from);
        // Each iteration replaces one of the fields that may be refused.
        for _ in 0..8 {
            let error = match NodeDescription::try_from(message.clone()) {
                Ok(description) => return Some(description),
                Err(error) => error,
            };
            self.log(&within("description", error.clone()));
            let (
                Malformed::Field { field, .. } | Malformed::UnknownValue { field, .. },
                Some(known),
            ) = (&error, &known)
            else {
                return None;
            };
            match field.split(['.', '[']).next().unwrap_or_default() {
                "address" => message.address.clone_from(&known.address),
                "platform" => message.platform.clone_from(&known.platform),
                "resources" => message.resources.clone_from(&known.resources),
                "runtime" => message.runtime = known.runtime,
                "generic_names" => message.generic_names.clone_from(&known.generic_names),
                "probe_port" => message.probe_port = known.probe_port,
                "first_task_port" | "last_task_port" => {
                    message.first_task_port = known.first_task_port;
                    message.last_task_port = known.last_task_port;
                }
                _ => return None,
            }
        }
        None
    }

    /// Decodes the identifier of a task.
    pub fn task_id(&self, text: &str) -> Option<TaskId> {
        self.keep(id("task_id", text, TaskId::parse))
    }

    /// Decodes the identifier of a node.
    pub fn node_id(&self, text: &str) -> Option<NodeId> {
        self.keep(id("node_id", text, NodeId::parse))
    }

    /// Logs each unknown value once, because tables and reports arrive several times per second.
    fn log(&self, error: &Malformed) {
        // The position within a list differs between messages with the same value.
        let text = error.to_string();
        let mut parts = text.split('[');
        let mut key = parts.next().unwrap_or_default().to_owned();
        key.extend(parts.map(|part| part.split_once(']').map_or(part, |(_, rest)| rest)));
        let mut logged = self.logged.lock().unwrap_or_else(PoisonError::into_inner);
        if logged.len() < MAX_LOGGED && logged.insert(key) {
            tracing::warn!(%error, "ignored an unknown value from a peer with another version of swarmlet");
        }
    }
}
