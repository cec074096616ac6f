//! Finds the nodes that still serve without a new guard.
//!
//! ```text
//! a guard becomes stricter ─▶ the leader notes the version ─▶ each balancer acknowledges a table of that version
//! ```
//!
//! Commands ask for this after the verdict. It is no part of the verdict, because a failure there may start a rollback,
//! which would remove the guard from all other nodes. The answer does not depend on what the last command has changed.
//!
//! | a node without that acknowledgement | counts as |
//! |---|---|
//! | is ready, or its host was not tried yet | lacking: the command waits for it |
//! | is silent, and its host answers | lacking: balancers outlive their daemon |
//! | is silent, and no ready node reaches its host | off, which is only a warning |
//!
//! A new leader does not know when earlier guards began. A node has them if it has reported to this leader, or if it
//! fell silent well after the last change of the service.

use std::collections::BTreeMap;

use crate::diagnosis::{self, Heard, HostReach};
use crate::drain::Acks;
use crate::guards::users;
use crate::model::{
    Node, PortSpec, ProblemKind, RouteOption, Service, ServiceId, Timestamp, Version,
};
use crate::state::State;
use crate::{endpoints, liveness};

/// When the guards of each service last became stricter. Only the leader has this.
#[derive(Debug, Clone, Default)]
pub struct GuardChanges {
    /// The latest state that was observed.
    observed: Option<Version>,
    services: BTreeMap<ServiceId, (Vec<PortSpec>, Tightened)>,
}

#[derive(Debug, Clone, Copy)]
enum Tightened {
    /// Tables of this version or later have the guards.
    At(Version),
    /// Under an earlier leader, and no later than this.
    Before(Timestamp),
}

/// The nodes that lack a guard, each as a message for the user.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct GuardDelivery {
    /// Those that may serve clients.
    pub lacking: Vec<String>,
    /// Those whose hosts seem to be off.
    pub off: Vec<String>,
}

impl GuardChanges {
    /// Notes the guards of a state. The leader calls this before each round, so that none of its own decisions has raised
    /// the version of a service past that of the table.
    pub fn observe(&mut self, state: &State) {
        if self.observed >= Some(state.version()) {
            return;
        }
        let mut earlier = std::mem::take(&mut self.services);
        let observed = self.observed.replace(state.version());
        let mut guarded: BTreeMap<&ServiceId, (&Service, Vec<PortSpec>)> = BTreeMap::new();
        for (service, port) in endpoints::served(state.services()) {
            if port.options.is_guarded() {
                let entry = guarded.entry(&service.id).or_insert((service, Vec::new()));
                entry.1.push(port.into_owned());
            }
        }
        for (service, ports) in guarded.into_values() {
            let kept = earlier.remove(&service.id).filter(|(old, _)| {
                let is_known = |new| old.iter().any(|old| is_as_strict(state, old, new));
                *old == ports || ports.iter().all(is_known)
            });
            let tightened = match (kept, observed) {
                (Some((_, tightened)), _) => tightened,
                // A port may also arrive by a change of the service that had it.
                (None, Some(last)) => Tightened::At(service.version.max(Version(last.0 + 1))),
                (None, None) => Tightened::Before(service.updated_at),
            };
            self.services.insert(service.id.clone(), (ports, tightened));
        }
    }

    /// The nodes that lack a guard of the chosen services.
    #[must_use]
    pub fn delivery(
        &self,
        state: &State,
        acks: &Acks,
        heard: &Heard,
        is_chosen: impl Fn(&Service) -> bool,
    ) -> GuardDelivery {
        let mut delivery = GuardDelivery::default();
        for node in state.nodes() {
            let acknowledged = acks.nodes.get(&node.id).map(|ack| ack.version);
            let lacked = self.services.iter().find_map(|(id, (_, tightened))| {
                let service = state.service(id).filter(|service| is_chosen(service))?;
                (!tightened.has_reached(state, node, acknowledged)).then_some(&service.spec.name)
            });
            if let Some(service) = lacked {
                delivery.add(state, heard, node, service);
            }
        }
        delivery
    }
}

impl Tightened {
    fn has_reached(self, state: &State, node: &Node, acknowledged: Option<Version>) -> bool {
        match (self, acknowledged) {
            (Self::At(version), _) => acknowledged >= Some(version),
            // A node without a working balancer reports version 0.
            (Self::Before(_), Some(version)) => version > Version(0),
            // A node stays ready for one grace period after its last heartbeat, and a change of leader adds another.
            (Self::Before(time), None) => {
                !node.is_ready()
                    && liveness::absent_since(state, node) > time.after(liveness::grace(state) * 2)
            }
        }
    }
}

impl GuardDelivery {
    fn add(&mut self, state: &State, heard: &Heard, node: &Node, service: &str) {
        let (at, id) = (diagnosis::place(node), &node.id);
        let mut problems = node.problems.iter().map(|problem| &problem.kind);
        let cut_off = problems.find(|kind| matches!(kind, ProblemKind::CutOff { .. }));
        let advice = match (diagnosis::reach(state, heard, node), cut_off) {
            _ if node.is_ready() => {
                "its balancer has not confirmed the change: on that node, run `swarmlet doctor`"
                    .to_owned()
            }
            (HostReach::Left, _) => return,
            (HostReach::Unreachable, _) => {
                return self.off.push(format!(
                    "{at} is unreachable, and does not have the current password or IP allowlist of service \
                     {service}: when the node recovers, it serves its old routes until it reaches a manager"
                ));
            }
            (_, Some(kind)) => format!("it is cut off from the managers: {}", kind.remedy(&at)),
            (HostReach::Answers, None) => format!(
                "its daemon is not responding, but its host is reachable: start swarmlet there (`systemctl restart \
                 swarmlet`), or shut the host down; if another machine has its address now, run `swarmlet node rm \
                 --force {id}`"
            ),
            (HostReach::Untried, None) => {
                "its daemon is not responding: start swarmlet there (`systemctl restart swarmlet`)"
                    .to_owned()
            }
        };
        self.lacking.push(format!(
            "{at} may still serve service {service} without the current password or IP allowlist; {advice}"
        ));
    }
}

/// Whether `old` keeps out every client that `new` keeps out. In doubt, it does not.
fn is_as_strict(state: &State, old: &PortSpec, new: &PortSpec) -> bool {
    let (before, after) = (&old.options, &new.options);
    let Some((old_route, new_route)) = before.route.as_ref().zip(after.route.as_ref()) else {
        return false;
    };
    let has_names = before.names().is_empty() == after.names().is_empty()
        && after
            .names()
            .iter()
            .all(|name| before.names().contains(name));
    let keeps_networks = || {
        let allowed = RouteOption::ALLOW.values(new_route);
        let mut earlier = RouteOption::ALLOW.values(old_route).into_iter();
        before.has(RouteOption::ALLOW)
            && earlier.all(|network| allowed.contains(&network))
            && old_route.trust_proxy == new_route.trust_proxy
            && before.accept_proxy == after.accept_proxy
    };
    let keeps_users = || {
        let lists = users(state, old).zip(users(state, new));
        lists.is_some_and(|(old, new)| old.is_subset(&new))
    };
    old.has_number_of(new)
        && has_names
        && (!after.has(RouteOption::ALLOW) || keeps_networks())
        && (!after.has(RouteOption::BASIC_AUTH) || keeps_users())
}
