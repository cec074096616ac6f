//! What the plan is made from.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;

use swarmlet_kernel_path::Key;
use swarmlet_lb::status::{EndpointCondition, ListenerStatus, Status};
use swarmlet_lb::table::{ListenAddress, Listener};
use swarmlet_network::table::{Network, Range, Service, Table};

/// The parts arrive separately. Each is `None` until this daemon knows it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Tables {
    pub(super) ports: Option<Arc<Ports>>,
    pub(super) listening: Option<Arc<BTreeMap<ListenAddress, Listening>>>,
    pub(super) networks: Option<Arc<Networks>>,
}

/// The part of the balancer's table that the kernel path needs.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Ports {
    pub(crate) version: u64,
    pub(crate) key: Option<Key>,
    /// The published ports that have chosen the kernel path.
    pub(crate) chosen: Vec<Port>,
    /// The ids of the tasks whose traffic a release compares.
    pub(crate) compared: BTreeSet<String>,
}

/// A published port.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Port {
    pub(crate) listener: Listener,
    /// The task port of each endpoint.
    pub(crate) task_ports: Vec<u16>,
}

/// What the balancer has found out about a published port.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Listening {
    pub(super) bound: Vec<SocketAddr>,
    /// The ids of the endpoints that do not answer, or whose host is lost.
    pub(super) ejected: BTreeSet<String>,
}

/// The relay's table.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Networks {
    pub(crate) table: Arc<Table>,
    /// The networks that have chosen the kernel path.
    pub(crate) chosen: BTreeSet<Range>,
    /// The networks that use it within a host.
    pub(crate) automatic: BTreeSet<Range>,
}

impl Networks {
    /// The networks with `auto` in which some service has all its tasks on this host.
    pub(super) fn local(&self) -> impl Iterator<Item = &Network> {
        // Tasks that the managers do not list yet are in a service without a name.
        let is_local = |service: &Service| {
            !service.name.is_empty()
                && !service.tasks.is_empty()
                && service
                    .tasks
                    .iter()
                    .all(|task| task.node == self.table.node)
        };
        self.table.networks.iter().filter(move |it| {
            it.bridge.is_some()
                && self.automatic.contains(&it.range)
                && it.services.iter().any(is_local)
        })
    }
}

impl Tables {
    pub(super) fn has_ports(&self) -> bool {
        self.ports.iter().any(|ports| !ports.chosen.is_empty())
    }

    /// Whether a port or a network has chosen the kernel path.
    pub(super) fn is_chosen(&self) -> bool {
        self.has_ports() || self.networks.iter().any(|it| !it.chosen.is_empty())
    }

    /// Whether the program has anything to carry.
    pub(super) fn is_wanted(&self) -> bool {
        self.is_chosen() || self.networks.iter().any(|it| it.local().next().is_some())
    }

    /// Whether a plan from these tables may replace that of an earlier daemon.
    pub(super) fn is_complete(&self) -> bool {
        let (Some(ports), Some(networks)) = (&self.ports, &self.networks) else {
            return false;
        };
        networks.table.version >= ports.version && (self.listening.is_some() || !self.has_ports())
    }

    /// The version of the oldest part. Without the networks, no front has turns, so nothing depends on them.
    pub(super) fn version(&self) -> u64 {
        let ports = self.ports.as_ref().map_or(0, |ports| ports.version);
        let networks = self.networks.as_ref();
        networks.map_or(ports, |networks| networks.table.version.min(ports))
    }
}

pub(super) fn listening(status: &Status) -> BTreeMap<ListenAddress, Listening> {
    let found = |listener: &ListenerStatus| {
        let endpoints = listener.endpoints.iter();
        let ejected = endpoints.filter(|it| it.condition == EndpointCondition::Ejected);
        let listening = Listening {
            bound: listener.bound.clone(),
            ejected: ejected.map(|it| it.id.clone()).collect(),
        };
        (listener.listen, listening)
    };
    status.listeners.iter().map(found).collect()
}
