//! The commands that end an update.

use crate::apply::update::rollback_spec;
use crate::command::Command;
use crate::model::released_texts::ROLLED_BACK_DUE_TO;
use crate::model::{FailureAction, Service, UpdateState};
use crate::state::State;

/// Takes the failure action of the update or the rollback that runs.
pub(crate) fn fail(state: &State, service: &Service, cause: &str) -> Command {
    let reached = service.update_status.as_ref().map(|status| status.state);
    if reached == Some(UpdateState::RollbackStarted) {
        let message = format!("rollback paused due to {cause}");
        return end(service, UpdateState::RollbackPaused, &message);
    }
    let mut message = format!("update paused due to {cause}");
    if service.update_config().failure_action() == FailureAction::Rollback {
        match rollback_spec(state, service) {
            Ok(_) => {
                return Command::RollbackService {
                    id: service.id.clone(),
                    expected: service.version,
                    message: format!("{ROLLED_BACK_DUE_TO}{cause}"),
                };
            }
            Err(refusal) => {
                message = format!("{message}; it cannot be rolled back: {refusal}");
            }
        }
    }
    end(service, UpdateState::Paused, &message)
}

pub(super) fn end(service: &Service, state: UpdateState, message: &str) -> Command {
    Command::SetUpdateStatus {
        id: service.id.clone(),
        expected: service.version,
        state,
        message: message.to_owned(),
    }
}
