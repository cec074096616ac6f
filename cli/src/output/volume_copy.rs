//! The volumes that the engines of all nodes have: `volume ls --copies`.

use serde::Serialize;
use swarmlet_core::model::NodeId;
use swarmlet_core::state::State;
use swarmlet_core::volumes::is_recorded;

use super::Row;

/// A volume of one node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct ShownCopy {
    pub(crate) name: String,
    #[serde(rename = "NodeID")]
    pub(crate) node: NodeId,
    pub(crate) hostname: String,
    identity: String,
    pub(crate) state: &'static str,
    /// Whether it is on the node's disk, and is not the current data of a volume.
    #[serde(skip)]
    pub(crate) is_spare: bool,
}

/// All reported volumes, by name and host name.
pub(crate) fn volume_copies(state: &State) -> Vec<ShownCopy> {
    let mut rows = Vec::new();
    for node in state.nodes() {
        let Some(list) = state.node_volumes(&node.id) else {
            continue;
        };
        for copy in &list.volumes {
            let name = &copy.name;
            let word = match state.volume(name) {
                _ if list.pending_removals().any(|it| it.name == *name) => "being removed",
                _ if is_recorded(state, &node.id, copy) => "current",
                _ if copy.is_shared => "shared",
                Some(_) => "left over",
                None if list.is_given_up(name) => "given up",
                None if copy.left.is_some() => "left by a task",
                None => "no record",
            };
            rows.push(ShownCopy {
                name: name.clone(),
                node: node.id.clone(),
                hostname: node.description.hostname.clone(),
                identity: copy.identity.clone(),
                state: word,
                is_spare: !copy.is_shared && !is_recorded(state, &node.id, copy),
            });
        }
    }
    rows.sort_by(|one, other| (&one.name, &one.hostname).cmp(&(&other.name, &other.hostname)));
    rows
}

impl Row for ShownCopy {
    const HEADERS: &'static [&'static str] = &["NAME", "NODE", "STATE"];

    fn cells(&self) -> Vec<String> {
        vec![
            self.name.clone(),
            self.hostname.clone(),
            self.state.to_owned(),
        ]
    }

    fn id(&self) -> &str {
        &self.name
    }
}
