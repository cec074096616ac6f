//! Decides how services are removed. `removal_order.rs` decides when their tasks stop.
//!
//! A *retained* service loses its tasks and its name like any removed one, but its record stays:
//!
//! | service | stays while | so that |
//! |---|---|---|
//! | a `pre_start` step that a user has removed | its version of the parent waits | the step fails, and does not start again |
//! | the owner of a guard | another route relies on the guard | a stack's services can be removed in any order |

use crate::command::Command;
use crate::model::{NAMESPACE_LABEL, Service, ServiceSpec, is_of};
use crate::one_off::steps;
use crate::state::State;
use crate::{endpoints, guards, rules};

/// What a removal does about the routes that rely on the service's guards.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReliantRoutes {
    /// They prevent the removal.
    Refuse,
    /// Those of its own stack keep the guard, and all others prevent the removal.
    KeepGuardInStack,
    /// They become public.
    Open,
}

/// The command for a user's removal of a service.
///
/// # Errors
/// The message names a route that would become public.
pub fn request(state: &State, service: &Service, routes: ReliantRoutes) -> Result<Command, String> {
    let is_removed = |other: &Service| other.id == service.id;
    let stack = service.spec.labels.get(NAMESPACE_LABEL);
    let is_accepted = |other: &ServiceSpec| match routes {
        ReliantRoutes::Refuse => false,
        ReliantRoutes::KeepGuardInStack => stack.is_some_and(|stack| is_of(&other.labels, stack)),
        ReliantRoutes::Open => true,
    };
    guards::check_removal(state.services(), &[], is_removed, is_accepted)?;
    let keeps_guard = routes != ReliantRoutes::Open
        && !guards::opened(state.services(), &[], is_removed).is_empty();
    let id = service.id.clone();
    if (keeps_guard || steps::is_awaited(state, service))
        && rules::is_in_force(state, rules::SERVICE_HISTORY)
    {
        return Ok(Command::RemoveAndRetainService { id });
    }
    Ok(Command::RemoveService { id })
}

/// Whether the record of a removed service must stay, even without tasks.
#[must_use]
pub fn keeps_record(state: &State, service: &Service) -> bool {
    let guards_route = || {
        let served = endpoints::served(state.services());
        served.iter().any(|(owner, _)| owner.id == service.id)
    };
    service.is_retained && (steps::is_awaited(state, service) || guards_route())
}

/// The served ports, if any removed service is retained.
pub(crate) struct RemainingGuards<'a>(Vec<endpoints::Served<'a>>);

impl<'a> RemainingGuards<'a> {
    pub(crate) fn of(state: &'a State) -> Self {
        let is_any = state.services().any(|owner| owner.is_retained);
        Self(endpoints::served(state.services().filter(|_| is_any)))
    }

    /// A route of this service that relies on the guard of a removed one, as `FLAW: REMEDY`.
    pub(crate) fn relied_on_by(&self, service: &Service) -> Option<String> {
        let (removed, live): (Vec<_>, Vec<_>) =
            self.0.iter().partition(|(owner, _)| owner.removing);
        let live = Vec::from_iter(live.iter().map(|(_, port)| &**port));
        removed.iter().find_map(|(owner, guarding)| {
            let port = service.settled_ports().find(|port| guards::relies_on(port, guarding, &live))?;
            Some(format!(
                "port {} of service {} is protected only by the guard of the removed service {}: set the same option on \
                 that port, or deploy the stack again",
                port.describe(), service.spec.name, owner.spec.name
            ))
        })
    }
}
