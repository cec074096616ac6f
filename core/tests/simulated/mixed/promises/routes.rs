//! Promises about the routing table.

use swarmlet_core::endpoints::{EndpointState, Listener, served};

use super::{Breach, Sight, Watch};

/// A new route takes the requests of a working one only with a task that is ready.
#[derive(Default)]
pub(super) struct RoutesWait {
    before: Vec<Listener>,
}

impl Watch for RoutesWait {
    fn look(&mut self, sight: &Sight<'_>, breaches: &mut Vec<Breach>) {
        let now = &sight.simulation.table.listeners;
        if *now == self.before {
            return;
        }
        let is_known = |new: &Listener| {
            self.before.iter().any(|old| {
                old.service == new.service
                    && old.options.can_share() == new.options.can_share()
                    && old.options.prefix() == new.options.prefix()
            })
        };
        // If the file closes a route, it does not matter who refuses its requests.
        let is_asked = |new: &Listener| {
            let mut ports = sight
                .stack
                .spec(&new.service_name)
                .into_iter()
                .flat_map(|it| &it.ports);
            ports.any(|port| port.options.prefix() == new.options.prefix())
        };
        // A route that only an unfinished update has added has not been accepted yet.
        let is_on_trial = |old: &Listener| {
            let service = sight.before.service(&old.service);
            let former = service.and_then(|it| it.former_ports.as_ref());
            former.is_some_and(|ports| {
                let mut same = ports
                    .iter()
                    .filter(|port| port.published == old.listen.port);
                !same.any(|port| port.options.prefix() == old.options.prefix())
            })
        };
        // An operation may stop a task right after it has got its route.
        let is_held = |new: &Listener| {
            let mut tasks = sight.state.tasks_of(&new.service);
            tasks.any(|task| {
                task.volumes()
                    .iter()
                    .any(|name| sight.state.operation_on(name).is_some())
            })
        };
        for path in ["/", "/api"] {
            if let Some((old, new)) = route(&self.before, path).zip(route(now, path))
                && works(sight, old)
                && !works(sight, new)
                && !is_known(new)
                && !is_held(new)
                && !is_on_trial(old)
                && is_asked(new)
                // A user who rolls back a single service may close its route.
                && !sight.stack.has_rolled_back
            {
                let text = format!(
                    "{path} moves from {} to {}",
                    old.service_name, new.service_name
                );
                breaches.push(Breach::new("a route moves only to a ready task", text));
            }
        }
        self.before.clone_from(now);
    }

    fn rewind(&mut self) {
        *self = Self::default();
    }
}

/// A guarded port is never served without its guard, even while it moves.
pub(super) struct GuardsHold;

impl Watch for GuardsHold {
    fn look(&mut self, sight: &Sight<'_>, breaches: &mut Vec<Breach>) {
        for (service, port) in served(sight.state.services()) {
            let ports = &service.spec.ports;
            if !port.options.is_guarded()
                && ports
                    .iter()
                    .any(|it| it.published == port.published && it.options.is_guarded())
            {
                breaches.push(Breach::new(
                    "a guard holds at once",
                    format!("{} is served without its guard", service.spec.name),
                ));
            }
        }
    }
}

fn route<'a>(listeners: &'a [Listener], path: &str) -> Option<&'a Listener> {
    let matching = listeners
        .iter()
        .filter(|it| it.listen.port == 80 && path.starts_with(it.options.prefix()));
    matching.max_by_key(|it| it.options.prefix().len())
}

/// An earlier table may list a task that has ended since, or has begun to drain.
fn works(sight: &Sight<'_>, listener: &Listener) -> bool {
    listener
        .endpoints
        .iter()
        .filter(|it| it.state == EndpointState::Ready)
        .filter_map(|it| sight.state.task(&it.task))
        .any(|task| task.is_live() && task.is_member())
}
