//! The objects of a state that can have events.

use std::sync::Arc;

use crate::changed::Changed;
use crate::model::{
    Certificate, Cluster, Deployment, Leader, Network, Node, Service, StoredFile, Task, Volume,
};
use crate::state::State;

/// An object as it is in one state. It shares its memory with that state.
#[derive(Debug, Clone)]
pub(super) enum Object {
    Cluster(Arc<Cluster>),
    Leader(Leader),
    Node(Arc<Node>),
    Network(Arc<Network>),
    File(Arc<StoredFile>),
    Volume(Arc<Volume>),
    Certificate(Arc<Certificate>),
    Service(Arc<Service>),
    Deployment(Arc<Deployment>),
    Task(Arc<Task>),
}

impl Object {
    /// Finds an object. There is none if it was removed, or if its changes are no events.
    pub(super) fn find(state: &State, what: &Changed) -> Option<Self> {
        Some(match what {
            Changed::Cluster => Self::Cluster(state.cluster.clone()?),
            Changed::Operation(_) => return None,
            Changed::Leader => Self::Leader(state.leader()?.clone()),
            Changed::Node(id) => Self::Node(state.nodes.get(id)?.clone()),
            Changed::Network(id) => Self::Network(state.networks.get(id)?.clone()),
            Changed::File(id) => Self::File(state.files.get(id)?.clone()),
            Changed::Volume(name) => Self::Volume(state.volumes.get(name)?.clone()),
            Changed::Certificate(name) => Self::Certificate(state.certificates.get(name)?.clone()),
            Changed::Service(id) => Self::Service(state.services.get(id)?.clone()),
            Changed::Deployment(id) => Self::Deployment(state.deployments.get(id)?.clone()),
            Changed::Task(id) => Self::Task(state.shared_task(id)?.clone()),
        })
    }
}
