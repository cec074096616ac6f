//! The node's own endpoints, as observed on the node.
//!
//! A table contains the last state of a task that the managers know. For the node's own tasks the worker has newer
//! information: whether the container is running now, and its current address. The address from an earlier run may
//! already belong to another service's container. So an own endpoint is used only if the worker has seen it running.

use std::collections::BTreeMap;
use std::net::IpAddr;

use swarmlet_core::model::{PrimaryClaim, TaskId};

/// The node's own tasks and how to reach them now.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct LocalEndpoints {
    /// Increases with each change.
    pub(crate) number: u64,
    /// Whether every container was inspected, or cannot be. Before that, a missing task may still be running.
    pub(crate) complete: bool,
    /// The containers that accept connections, each with its own address if it has one.
    pub(crate) serving: BTreeMap<TaskId, Option<IpAddr>>,
    /// The containers with a primary check, healthy or not.
    pub(crate) claims: BTreeMap<TaskId, LocalClaim>,
}

/// The newest result of a container's primary check.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct LocalClaim {
    pub(crate) claim: PrimaryClaim,
    /// `None` if the container uses the host's address.
    pub(crate) address: Option<IpAddr>,
}

impl LocalClaim {
    /// A container without a check keeps its connections while it is `serving`. The removal of the check may arrive
    /// before the table that no longer follows a primary.
    pub(crate) fn resolve(checked: Option<Self>, serving: Option<Option<IpAddr>>) -> Option<Self> {
        let claim = PrimaryClaim::Unanswered;
        checked.or(serving.map(|address| Self { claim, address }))
    }
}

impl LocalEndpoints {
    /// Replaces the endpoints. Returns whether they have changed.
    pub(super) fn replace(
        &mut self,
        complete: bool,
        serving: BTreeMap<TaskId, Option<IpAddr>>,
        claims: BTreeMap<TaskId, LocalClaim>,
    ) -> bool {
        if self.complete == complete && self.serving == serving && self.claims == claims {
            return false;
        }
        *self = Self {
            number: self.number + 1,
            complete,
            serving,
            claims,
        };
        true
    }
}
