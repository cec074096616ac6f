//! What `apply` returns: the objects that a command changed.

use crate::model::{DeploymentId, FileId, NetworkId, NodeId, OperationId, ServiceId, TaskId};

/// An object that a command changed. The object itself is in the state, unless it was deleted.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Changed {
    /// The cluster's settings or secrets.
    Cluster,
    /// Another manager leads, or the same one leads again.
    Leader,
    /// A node was added, changed or removed.
    Node(NodeId),
    /// A network of containers was added or removed.
    Network(NetworkId),
    /// A secret or a config was added, changed or removed.
    File(FileId),
    /// A volume got a node, or was given up.
    Volume(String),
    /// An operation on volumes began, advanced or was forgotten.
    Operation(OperationId),
    /// The certificate of a server name, its order or its failure changed.
    Certificate(String),
    /// A service was added, changed or removed.
    Service(ServiceId),
    /// A deployment started, got its verdict, or left the history.
    Deployment(DeploymentId),
    /// A task was added, changed or removed.
    Task(TaskId),
}
