//! When a service keeps its former ports. `traffic/handover.rs` has the design.

use super::{GATES, is_in_force};
use crate::model::{PortMode, PortSpec, Service, TaskState};
use crate::state::State;

/// The schema from which a service that gets a lost port back must be ready for it.
const LOST_PORTS: u32 = 4;

/// [`Service::former_ports`] for a service that gets these ports. `service` is `None` if it is new.
pub(crate) fn former_ports(
    state: &State,
    service: Option<&Service>,
    ports: &[PortSpec],
) -> Option<Vec<PortSpec>> {
    if !is_in_force(state, GATES) {
        return None;
    }
    let runs = |service: &&Service| {
        let mut tasks = state.tasks_of(&service.id);
        !service.removing && tasks.any(|task| task.status.state == TaskState::Running)
    };
    // The specification behind a gate still has the ports that a later one has taken.
    let is_lost = |old: &PortSpec| {
        let is_rival = |other: &&Service| {
            let is_settled = other.former_ports.is_none();
            service.is_some_and(|it| {
                it.id != other.id
                    && (!runs(&it) || (is_settled && it.spec_version < other.spec_version))
            })
        };
        let mut taken = state
            .services()
            .filter(is_rival)
            .filter(runs)
            .flat_map(Service::settled_ports);
        is_in_force(state, LOST_PORTS) && taken.any(|port| port.conflict(old).is_some())
    };
    let is_unchanged = |it: &&Service| it.spec.ports == ports && !it.settled_ports().any(is_lost);
    if let Some(service) = service.filter(is_unchanged) {
        return service.former_ports.clone();
    }
    // A port that becomes private must not stay public, and a port of the host needs its number.
    let is_closed = |old: &PortSpec| {
        let mut same = ports.iter().filter(|new| new.has_number_of(old));
        same.any(|new| (new.address, new.mode) != (old.address, old.mode))
    };
    let former = service
        .filter(runs)
        .into_iter()
        .flat_map(Service::settled_ports);
    let former: Vec<PortSpec> = former
        .filter(|old| !is_closed(old) && !is_lost(old))
        .cloned()
        .collect();
    let has_dropped = former.iter().any(|old| !old.is_among(ports));
    let takes_traffic = |new: &PortSpec| {
        let mut owners = state.services();
        owners.any(|it| it.settled_ports().any(|old| old.covers(new)) && runs(&it))
    };
    let ingress = ports.iter().filter(|new| new.mode == PortMode::Ingress);
    let mut added = ingress.filter(|new| !new.is_among(&former));
    let moves = added.any(|new| has_dropped || takes_traffic(new));
    moves.then_some(former)
}

impl Service {
    /// The ingress ports for which it has been ready.
    pub(crate) fn settled_ports(&self) -> impl Iterator<Item = &PortSpec> {
        let ports = self.former_ports.as_ref().unwrap_or(&self.spec.ports);
        ports.iter().filter(|port| port.mode == PortMode::Ingress)
    }

    /// The ingress ports for which it has not been ready yet.
    pub(crate) fn added_ports(&self) -> impl Iterator<Item = &PortSpec> {
        let (former, ports) = (self.former_ports.as_deref(), self.spec.ports.iter());
        let ingress = ports.filter(|port| port.mode == PortMode::Ingress);
        ingress.filter(move |port| former.is_some_and(|former| !port.is_among(former)))
    }
}

impl PortSpec {
    pub(crate) fn has_number_of(&self, other: &Self) -> bool {
        (self.published, self.protocol) == (other.published, other.protocol)
    }

    /// Whether one of the ports leads the same requests to the same place. Other options may differ.
    pub(crate) fn is_among(&self, ports: &[Self]) -> bool {
        let way = |port: &Self| {
            let options = &port.options;
            let strips = options.route.as_ref().is_some_and(|it| it.strip_path);
            (port.target, port.mode, options.tls.is_some(), strips)
        };
        ports.iter().any(|other| {
            self.has_number_of(other)
                && way(self) == way(other)
                && self.options.names() == other.options.names()
                && self.options.prefix() == other.options.prefix()
        })
    }

    /// Whether it has clients that the other port would take from it.
    pub(crate) fn covers(&self, other: &Self) -> bool {
        let (own, theirs) = (self.options.names(), other.options.names());
        let is_wildcard_of = |name: &String| {
            let domain = name.split_once('.').map(|(_, domain)| domain);
            domain.is_some() && own.iter().any(|it| it.strip_prefix("*.") == domain)
        };
        let has_name = own.is_empty()
            || theirs
                .iter()
                .any(|it| own.contains(it) || is_wildcard_of(it));
        // A better name wins, whatever the paths are.
        let has_path = own != theirs || other.options.prefix().starts_with(self.options.prefix());
        self.conflict(other).is_some() || (self.has_number_of(other) && has_name && has_path)
    }
}
