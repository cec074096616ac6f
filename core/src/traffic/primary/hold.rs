//! Decides when clients wait although a primary serves. `data/operations/members/mod.rs` has the design.

use crate::model::{Operation, OperationPhase, Service};
use crate::rules::members::MemberVolumes;
use crate::state::State;

/// Whether the clients of a service must not reach its primary: a restore replaces its data, or has left it incomplete.
#[must_use]
pub fn holds_clients(state: &State, service: &Service) -> bool {
    let mut volumes = MemberVolumes::of_service(state, service);
    service.spec.has_primary()
        && (loads(state, service).any(|load| load.phase > OperationPhase::Preparing)
            || volumes.any(|members| members.incomplete().is_some()))
}

/// Whether a restore runs, which a switchover would fail.
#[must_use]
pub fn is_loading(state: &State, service: &Service) -> bool {
    loads(state, service).next().is_some()
}

/// Whether a restore runs, or will begin without a user.
pub(crate) fn is_restoring(state: &State, service: &Service) -> bool {
    is_loading(state, service) || awaits_dump(state, service)
}

/// Whether a restored cluster has yet to load the dump of a service.
pub(super) fn awaits_dump(state: &State, service: &Service) -> bool {
    MemberVolumes::of_service(state, service).any(MemberVolumes::awaits_dump)
}

fn loads<'a>(state: &'a State, service: &'a Service) -> impl Iterator<Item = &'a Operation> {
    let operations = MemberVolumes::of_service(state, service).flat_map(MemberVolumes::operations);
    operations.filter(|operation| operation.is_active() && operation.loads_primary())
}
