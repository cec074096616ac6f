//! Tracks what one agent has been sent, and computes what is new for it.
//!
//! With a thousand sessions, every session sees every change of the state, and most changes concern a task on one
//! node. So a session looks at its node's tasks only if one of them has changed. Data for all nodes is derived once
//! ([`Common`]).

use std::sync::Arc;

use swarmlet_core::model::{NodeId, Version};
use swarmlet_core::state::{Mark, State};
use swarmlet_proto::expelled;
use swarmlet_proto::v1;
use swarmlet_proto::v1::manager_message::Kind as To;
use tonic::Status;

use super::assignments::Sent;
use super::encoded::Encoded;
use super::feed::Common;

/// What one agent has been sent.
pub(super) struct Told {
    node: NodeId,
    /// The state version of the node specification that the agent has.
    spec_of: Version,
    spec: Option<v1::NodeSpec>,
    tasks: Mark,
    sent: Sent,
    volumes: v1::VolumeRemovals,
    common: Common,
}

impl Told {
    /// Called after the agent was welcomed with its node's specification. Returns everything else that the agent
    /// needs to start.
    pub(super) fn first(
        state: &State,
        common: Common,
        node: &NodeId,
    ) -> Result<(Self, Vec<Encoded>), Status> {
        let itself = state.node(node).ok_or_else(|| removed(node))?;
        let mut sent = Sent::default();
        let mut messages = vec![
            To::Assignments(sent.complete(state, node)).into(),
            (*common.table).clone(),
            To::Managers((*common.managers).clone()).into(),
            To::Peers(others(&common.peers, node)).into(),
            To::Problems((*common.problems).clone()).into(),
        ];
        let mut told = Self {
            node: node.clone(),
            spec_of: itself.version,
            spec: Some((&itself.spec).into()),
            tasks: state.mark_on(node),
            sent,
            volumes: v1::VolumeRemovals::default(),
            common,
        };
        messages.extend(told.volume_news(state));
        Ok((told, messages))
    }

    /// Returns what has changed for this node; empty for nearly all changes.
    pub(super) fn news(&mut self, state: &State, common: &Common) -> Result<Vec<Encoded>, Status> {
        let mut news = Vec::new();
        let node = state.node(&self.node).ok_or_else(|| removed(&self.node))?;
        if node.version != self.spec_of {
            self.spec_of = node.version;
            let spec = Some(v1::NodeSpec::from(&node.spec));
            if spec != self.spec {
                self.spec.clone_from(&spec);
                news.extend(spec.map(To::Spec).map(Encoded::from));
            }
        }
        let tasks = state.mark_on(&self.node);
        if tasks != self.tasks || self.sent.has_outdated_service(state) {
            self.tasks = tasks;
            let changes = self.sent.changes(state, &self.node);
            news.extend(changes.into_iter().map(To::Assignments).map(Encoded::from));
        }
        news.extend(self.volume_news(state));
        let before = std::mem::replace(&mut self.common, common.clone());
        if !Arc::ptr_eq(&before.table, &common.table) {
            news.push((*common.table).clone());
        }
        if !Arc::ptr_eq(&before.managers, &common.managers) {
            news.push(To::Managers((*common.managers).clone()).into());
        }
        if !Arc::ptr_eq(&before.peers, &common.peers) {
            news.push(To::Peers(others(&common.peers, &self.node)).into());
        }
        if !Arc::ptr_eq(&before.problems, &common.problems) {
            news.push(To::Problems((*common.problems).clone()).into());
        }
        Ok(news)
    }

    /// The volumes that the node is to remove or to stamp, if they have changed.
    fn volume_news(&mut self, state: &State) -> Option<Encoded> {
        let pending = state.node_volumes(&self.node)?.pending_removals();
        let stamps = swarmlet_core::volumes::stamps_due(state, &self.node);
        let wanted = v1::VolumeRemovals {
            removals: pending.map(Into::into).collect(),
            stamps: stamps.iter().map(Into::into).collect(),
        };
        (wanted != self.volumes).then(|| {
            self.volumes.clone_from(&wanted);
            To::VolumeRemovals(wanted).into()
        })
    }
}

/// All nodes except this one, so that the node can test their ports.
fn others(peers: &v1::PeerList, node: &NodeId) -> v1::PeerList {
    let is_other = |peer: &&v1::NodePeer| {
        let place = peer.place.as_ref();
        place.is_none_or(|place| place.node_id != node.as_str())
    };
    v1::PeerList {
        peers: peers.peers.iter().filter(is_other).cloned().collect(),
    }
}

pub(super) fn removed(node: &NodeId) -> Status {
    expelled::expelled(format!("node {node} was removed from the cluster"))
}

#[cfg(test)]
mod tests;
