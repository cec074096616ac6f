//! The volumes that nodes have reported.

use std::sync::Arc;

use super::State;
use crate::model::{Node, NodeId, NodeVolumes, ReportedVolume};

impl State {
    /// Adds the reported volumes of a snapshot.
    #[must_use]
    pub fn with_node_volumes(mut self, lists: Vec<NodeVolumes>) -> Self {
        let lists = lists.into_iter();
        self.node_volumes = lists.map(|it| (it.node.clone(), Arc::new(it))).collect();
        self
    }

    /// The volumes that a node last reported; `None` if it is too old for that, has no engine, or has just joined.
    #[must_use]
    pub fn node_volumes(&self, node: &NodeId) -> Option<&NodeVolumes> {
        self.node_volumes.get(node).map(AsRef::as_ref)
    }

    /// The reported volumes of all nodes, ordered by node.
    pub fn all_node_volumes(&self) -> impl Iterator<Item = &NodeVolumes> {
        self.node_volumes.values().map(AsRef::as_ref)
    }

    /// The volume of a name that a node last reported.
    #[must_use]
    pub fn reported_volume(&self, node: &NodeId, name: &str) -> Option<&ReportedVolume> {
        self.node_volumes(node)?.get(name)
    }

    /// The nodes that last reported a volume of this name, ordered by identifier.
    pub fn copies_of<'a>(
        &'a self,
        name: &str,
    ) -> impl Iterator<Item = (&'a Node, &'a ReportedVolume)> {
        let lists = self.all_node_volumes();
        lists.filter_map(move |list| Some((self.node(&list.node)?, list.get(name)?)))
    }
}
