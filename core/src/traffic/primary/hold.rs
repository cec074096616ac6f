//! Decides when clients wait although a primary serves.

use crate::model::{Service, ServiceMode};
use crate::state::State;

/// Whether the clients of a service must not reach its primary.
#[must_use]
pub fn holds_clients(_state: &State, service: &Service) -> bool {
    service.spec.mode == ServiceMode::Replicated { replicas: 0 }
}
