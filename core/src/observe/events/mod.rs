//! Events: what happened to the cluster, and why, for people.
//!
//! An [`Observer`] derives the events of a log entry from the objects that the entry changed. It depends on nothing
//! else, so that all managers have the same events. A [`History`] keeps the latest ones.
//!
//! The names of kinds, actions and details are those of `docker events`, where it has them. An event is not part of the
//! state, so that releases may improve events without a new schema.
//!
//! ```text
//! log entry ─▶ apply ─▶ changed objects ─▶ core::events::Observer ─▶ History (10,000 events) ─▶ each reader, at its pace
//! ```
//!
//! 1. `apply` returns the objects that each command changed. The observer compares each of them before and after the
//!    entry. The work depends on the number of changed objects, not on the size of the cluster.
//! 2. The reason comes from the object (the error of a task, the message of an update) or from the decider. Deciders'
//!    reasons are therefore part of the log entry (`Proposal::reasons`). `apply` does not read them.
//! 3. A new leader records itself in the state (`core::leader`). This is how the log shows who led when.
//! 4. `manager/src/events.rs` sends the events to clients.

mod act;
mod certificate;
mod deployment;
mod history;
mod node;
mod objects;
mod observer;
mod service;
mod task;
#[cfg(test)]
mod tests;

use std::borrow::Cow;
use std::fmt;

use crate::model::{NodeId, ServiceId, Timestamp, Version};

pub use history::{Begin, History, KEPT, Missing, Page};
pub use observer::Observer;

/// Something that happened to one object.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Event {
    /// Index of the log entry that caused it. One entry may cause several events.
    pub index: Version,
    /// The time of the entry, by the [cluster's clock](crate::clock).
    pub at: Timestamp,
    /// The kind of the object.
    pub kind: Kind,
    /// What happened to it.
    pub action: Action,
    /// The object's identifier; the name of a volume or a certificate.
    pub id: String,
    /// The object's name, as tables show it.
    pub name: String,
    /// The service that a task belongs to.
    pub service: Option<ServiceId>,
    /// The node that a task is on, or that has a volume's data.
    pub node: Option<NodeId>,
    /// Further properties, such as old and new values.
    pub details: Vec<(Cow<'static, str>, String)>,
    /// Why it happened. Empty if there is nothing to explain.
    pub reason: String,
}

/// The kind of an event's object.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// A host of the cluster.
    Node,
    /// A service.
    Service,
    /// A single run of a service's container.
    Task,
    /// A network of containers.
    Network,
    /// A secret.
    Secret,
    /// A config.
    Config,
    /// A volume with data on a node.
    Volume,
    /// The certificate of a published name.
    Certificate,
    /// A deployment of a stack.
    Deployment,
    /// The cluster, when the leader decides about its number of hosts.
    Cluster,
    /// A user: see [`Act`](crate::model::Act).
    User,
}

impl Kind {
    /// All kinds.
    pub const ALL: [Self; 11] = [
        Self::Node,
        Self::Service,
        Self::Task,
        Self::Network,
        Self::Secret,
        Self::Config,
        Self::Volume,
        Self::Certificate,
        Self::Deployment,
        Self::Cluster,
        Self::User,
    ];
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Node => "node",
            Self::Service => "service",
            Self::Task => "task",
            Self::Network => "network",
            Self::Secret => "secret",
            Self::Config => "config",
            Self::Volume => "volume",
            Self::Certificate => "certificate",
            Self::Deployment => "deployment",
            Self::Cluster => "cluster",
            Self::User => "user",
        })
    }
}

/// What happened to an object.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Action {
    /// It was created. A node has joined.
    Create,
    /// It changed; the details name the old and new values.
    Update,
    /// It was removed.
    Remove,
    /// No node can run the task yet, or the task waits for other services. A certificate waits for the next attempt.
    Wait,
    /// The task got a node.
    Assign,
    /// The task runs, and is healthy if it has a check.
    Start,
    /// The task passes its checks again.
    Healthy,
    /// The task fails its checks, and gets no connections.
    Unhealthy,
    /// The kernel has killed a process of the task for lack of memory.
    Oom,
    /// The task gets no new connections, because it is about to stop.
    Drain,
    /// The task was told to stop.
    Stop,
    /// The task has ended.
    Die,
    /// The user has asked for a change, or has entered a container.
    Call,
    /// The user's role does not allow a call.
    Refuse,
}

impl Action {
    /// All actions.
    pub const ALL: [Self; 14] = [
        Self::Create,
        Self::Update,
        Self::Remove,
        Self::Wait,
        Self::Assign,
        Self::Start,
        Self::Healthy,
        Self::Unhealthy,
        Self::Oom,
        Self::Drain,
        Self::Stop,
        Self::Die,
        Self::Call,
        Self::Refuse,
    ];
}

impl fmt::Display for Action {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Create => "create",
            Self::Update => "update",
            Self::Remove => "remove",
            Self::Wait => "wait",
            Self::Assign => "assign",
            Self::Start => "start",
            Self::Healthy => "health_status: healthy",
            Self::Unhealthy => "health_status: unhealthy",
            Self::Oom => "oom",
            Self::Drain => "drain",
            Self::Stop => "stop",
            Self::Die => "die",
            Self::Call => "call",
            Self::Refuse => "refuse",
        })
    }
}

/// An event without the values that all events of an entry share.
#[derive(Debug)]
struct Draft {
    action: Action,
    details: Vec<(&'static str, String)>,
    reason: String,
}

impl Draft {
    fn new(action: Action) -> Self {
        Self {
            action,
            details: Vec::new(),
            reason: String::new(),
        }
    }

    fn with(mut self, name: &'static str, value: &dyn fmt::Display) -> Self {
        self.details.push((name, value.to_string()));
        self
    }

    /// Adds the old and the new value if they differ. An empty old value stands for none.
    fn changed<T: fmt::Display + PartialEq>(
        self,
        [old_name, new_name]: [&'static str; 2],
        old: &T,
        new: &T,
    ) -> Self {
        if old == new {
            return self;
        }
        let draft = match old.to_string().is_empty() {
            true => self,
            false => self.with(old_name, old),
        };
        draft.with(new_name, new)
    }

    fn because(mut self, reason: impl Into<String>) -> Self {
        self.reason = reason.into();
        self
    }
}
