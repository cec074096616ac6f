//! Says which path each port and network uses, why, and what a user can do about it. Pure.

use std::collections::{BTreeMap, BTreeSet};

use swarmlet_kernel_path::{Carriage, FrontAddress, Obstacle, Report};
use swarmlet_lb::status::{
    Forwarding, KernelEndpoint, KernelListener, KernelNetwork, KernelPathStatus, KernelTotals,
    Path, Traffic,
};
use swarmlet_lb::table::ListenAddress;

use super::ledger::Ledger;
use super::plan::{ChosenListener, ChosenNetwork, Hold, Planned};

/// Why connections do not take the kernel path.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(super) enum Cause {
    #[error(transparent)]
    Hold(Hold),
    #[error(transparent)]
    Obstacle(Obstacle),
    #[error("the node has no container network: {0}")]
    Unsupported(String),
    #[error("{0}")]
    Failed(String),
    #[error(
        "the port or network has no tasks any more, or is no longer set to use the kernel path"
    )]
    Withdrawn,
}

impl Cause {
    /// Whether the node fails to do what was chosen. Settings that exclude each other are no fault of the node.
    fn is_fault(&self) -> bool {
        !matches!(
            self,
            Self::Hold(_) | Self::Obstacle(Obstacle::NoTurns) | Self::Withdrawn
        )
    }

    /// Empty if the cause passes, or has its own finding in `doctor`.
    fn remedy(&self) -> &'static str {
        match self {
            Self::Hold(Hold::Policy) => "set the service's --lb-policy to round-robin",
            Self::Hold(Hold::PreferLocal) => "update the service with --lb-prefer-local=false",
            Self::Hold(Hold::NoAddress) => "pass an IPv4 address to the daemon's --ingress-addr",
            Self::Hold(Hold::OutOfReach) => {
                "run the service only on nodes with the Docker runtime and an advertised IPv4 address"
            }
            Self::Hold(
                Hold::Protocol
                | Hold::Release
                | Hold::Primary
                | Hold::OtherHost
                | Hold::Unbound
                | Hold::Starting,
            )
            | Self::Withdrawn => "",
            Self::Obstacle(Obstacle::Unanswered(_)) => {
                "open TCP port 2373 between the nodes; if it is open, on that host run `swarmlet doctor`"
            }
            Self::Obstacle(Obstacle::NoKey) => "check that the node reaches the managers",
            Self::Obstacle(Obstacle::NoVeth(_)) => {
                "to replace the task, run `swarmlet service update --force SERVICE`"
            }
            Self::Obstacle(Obstacle::TooLarge(_)) => {
                "choose the kernel path for fewer ports and networks"
            }
            Self::Obstacle(Obstacle::NoUplink) => {
                "set the daemon's --ingress-addr to an address of an Ethernet device, or use the proxy for the port"
            }
            Self::Obstacle(Obstacle::NoTurns | Obstacle::Unknown(_)) => "",
            Self::Unsupported(_) => {
                "fix the cause and restart the daemon, or use the proxy for the port"
            }
            Self::Failed(_) => {
                "use Linux 6.1 or later, and run the daemon as root or with the unit of `swarmlet install`"
            }
        }
    }
}

/// The status, and the first fault in it. `report` is an error if the program forwards nothing for this plan.
pub(super) fn status(
    planned: &Planned,
    report: Result<&Report, &Cause>,
    ledger: &Ledger,
) -> (KernelPathStatus, Option<String>) {
    let fronts = report.iter().flat_map(|report| &report.fronts);
    let carriages: BTreeMap<_, _> = fronts.map(|it| (&it.address, &it.carriage)).collect();
    let mut fault = None;
    let mut forwarding = |cause: Option<Cause>, otherwise| {
        if let Some(cause) = cause.as_ref().filter(|cause| cause.is_fault()) {
            fault.get_or_insert_with(|| cause.to_string());
        }
        Forwarding {
            path: cause.as_ref().map_or(Path::Kernel, |_| otherwise),
            reason: cause.as_ref().map(Cause::to_string).unwrap_or_default(),
            remedy: cause.as_ref().map_or("", Cause::remedy).to_owned(),
        }
    };
    let mut status = KernelPathStatus::default();
    for chosen in &planned.listeners {
        let obstacle = chosen.fronts.iter().find_map(|it| match carriages.get(it) {
            Some(Carriage::Kernel) => None,
            Some(Carriage::Stack(obstacle)) => Some(Cause::Obstacle(obstacle.clone())),
            None => Some(Cause::Hold(Hold::Starting)),
        });
        let cause = report.err().cloned().or(chosen.hold.map(Cause::Hold));
        let forwarding = match cause.or(obstacle) {
            Some(cause) if chosen.is_automatic => Forwarding {
                path: Path::Relay,
                reason: cause.to_string(),
                remedy: String::new(),
            },
            cause => forwarding(cause, process(chosen)),
        };
        let listener = listener(chosen, forwarding, ledger);
        // Most services have an entry for their unlisted ports, and few use it.
        if chosen.listen.port != ListenAddress::ALL_PORTS || listener.traffic.connections > 0 {
            status.listeners.push(listener);
        }
    }
    for chosen in withdrawn(planned, ledger) {
        let forwarding = forwarding(Some(Cause::Withdrawn), process(&chosen));
        status.listeners.push(listener(&chosen, forwarding, ledger));
    }
    for network in &planned.networks {
        let forwarding = match (report, &network.hosts) {
            (Err(cause), _) => forwarding(Some(cause.clone()), Path::Relay),
            (Ok(report), Some(_)) => {
                let obstacle = between_hosts(network, planned, report);
                forwarding(obstacle.map(Cause::Obstacle), Path::Relay)
            }
            (Ok(_), None) => Forwarding {
                path: Path::Unused,
                reason: "this node has no container in this network".to_owned(),
                remedy: String::new(),
            },
        };
        let name = network.name.clone();
        status.networks.push(KernelNetwork { name, forwarding });
    }
    status.totals = report.map(totals).unwrap_or_default();
    (status, fault)
}

/// The path that a listener has without the kernel.
fn process(chosen: &ChosenListener) -> Path {
    chosen.network.as_ref().map_or(Path::Proxy, |_| Path::Relay)
}

fn listener(chosen: &ChosenListener, forwarding: Forwarding, ledger: &Ledger) -> KernelListener {
    let mut traffic = Traffic::default();
    let mut endpoints: BTreeMap<&str, KernelEndpoint> = BTreeMap::new();
    for account in chosen.fronts.iter().filter_map(|it| ledger.fronts.get(it)) {
        traffic += account.traffic;
        for endpoint in account.endpoints() {
            endpoints
                .entry(&endpoint.id)
                .and_modify(|sum| sum.traffic += endpoint.traffic)
                .or_insert_with(|| endpoint.clone());
        }
    }
    KernelListener {
        listen: chosen.listen,
        network: chosen.network.clone(),
        service: chosen.service.clone(),
        forwarding,
        traffic,
        endpoints: endpoints.into_values().collect(),
    }
}

/// The fronts that have left the plan, and still have connections. The names of service and network are gone.
fn withdrawn(planned: &Planned, ledger: &Ledger) -> Vec<ChosenListener> {
    let listed: BTreeSet<_> = planned.listeners.iter().flat_map(|it| &it.fronts).collect();
    let listener = |address: &FrontAddress| {
        let (ip, port, network) = match address {
            FrontAddress::Published { ip, port } => (*ip, *port, None),
            FrontAddress::Service { ip, open } => (
                Some(*ip),
                open.first().copied().unwrap_or_default(),
                Some(String::new()),
            ),
        };
        ChosenListener {
            listen: ListenAddress {
                ip: ip.map(Into::into),
                ..port.into()
            },
            network,
            service: String::new(),
            fronts: vec![address.clone()],
            hold: None,
            is_automatic: false,
        }
    };
    let fronts = ledger.fronts.keys();
    fronts
        .filter(|it| !listed.contains(it))
        .map(listener)
        .collect()
}

/// What keeps connections to the tasks of other hosts from the kernel path.
fn between_hosts(network: &ChosenNetwork, planned: &Planned, report: &Report) -> Option<Obstacle> {
    let hosts = network.hosts.as_ref().filter(|hosts| !hosts.is_empty())?;
    if planned.plan.key.is_none() {
        return Some(Obstacle::NoKey);
    }
    let mut peers = report.peers.iter();
    let silent = peers.find(|peer| peer.answers != Some(true) && hosts.contains(&peer.address));
    silent.map(|peer| Obstacle::Unanswered(peer.address))
}

fn totals(report: &Report) -> KernelTotals {
    let totals = report.totals;
    KernelTotals {
        active: totals.active,
        opened: totals.opened,
        retried: totals.retried,
        full_syn: totals.full_syn,
        full_map: totals.full_map,
        rejected: totals.rejected,
    }
}
