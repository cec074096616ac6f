//! Proposes commands: a single one for the services, and many at once for the leader.

use tonic::Status;

use swarmlet_core::apply::{Rejection, RejectionKind};
use swarmlet_core::changed::Changed;
use swarmlet_core::command::Command;
use swarmlet_core::decision::Decision;
use swarmlet_core::disk_space;
use swarmlet_core::model::Version;

use crate::raft::{ProposeError, Raft};
use crate::status;

/// Maximum number of commands in one proposal. An entry with this many statuses or tasks of a few hundred bytes stays
/// far below the size limit of an entry.
const MAX_COMMANDS: usize = 256;

/// Why a command had no effect.
#[derive(Debug)]
pub(crate) enum Refused {
    /// The object has changed since it was read. Reading it again and retrying may help.
    OutOfSequence(Rejection),
    /// The state does not allow the command.
    Rejected(Rejection),
    /// The command was not committed, or its outcome is unknown.
    Failed(ProposeError),
}

impl From<Refused> for Status {
    fn from(refused: Refused) -> Self {
        match refused {
            Refused::OutOfSequence(rejection) | Refused::Rejected(rejection) => {
                status::of_rejection(&rejection)
            }
            Refused::Failed(error) => status::of_proposal(&error),
        }
    }
}

/// The effect of a command.
#[derive(Debug)]
pub(crate) struct Effect {
    /// The version at which it took effect.
    pub(crate) version: Version,
    /// Whether it changed anything.
    pub(crate) changed: bool,
}

/// Proposes a command.
pub(crate) async fn one(raft: &Raft, command: Command) -> Result<Effect, Refused> {
    let committed = raft.propose(vec![command]).await.map_err(Refused::Failed)?;
    let results: Result<Vec<_>, _> = committed.results.into_iter().collect();
    match results {
        Ok(changed) => Ok(Effect {
            version: committed.version,
            changed: changed.iter().any(|changed| !changed.is_empty()),
        }),
        Err(rejection) if rejection.kind() == RejectionKind::OutOfSequence => {
            Err(Refused::OutOfSequence(rejection))
        }
        Err(rejection) => Err(Refused::Rejected(rejection)),
    }
}

/// Proposes commands in order, split into as many proposals as necessary. Returns the result of each command.
///
/// # Errors
/// The errors of a proposal. Commands that already have a result were committed. On a full disk, these may be the removals
/// among the commands.
pub(crate) async fn in_order(
    raft: &Raft,
    mut decisions: Vec<Decision>,
    mut told: impl FnMut(&Decision, Result<&[Changed], &Rejection>),
) -> Result<(), ProposeError> {
    let (mut most, mut result) = (MAX_COMMANDS, Ok(()));
    while !decisions.is_empty() {
        let rest = decisions.split_off(decisions.len().min(most));
        match raft.propose(decisions.clone()).await {
            Ok(committed) => {
                for (decision, result) in decisions.iter().zip(&committed.results) {
                    told(decision, result.as_deref());
                }
                decisions = rest;
            }
            // Task reports can be long.
            Err(ProposeError::TooLarge { .. }) if decisions.len() > 1 => {
                most = decisions.len().div_ceil(2);
                decisions.extend(rest);
            }
            Err(error @ ProposeError::DisksFull(_)) if result.is_ok() => {
                decisions.extend(rest);
                disk_space::retain_removals(&raft.state(), &mut decisions, raft.now());
                result = Err(error);
            }
            Err(error) => return Err(error),
        }
    }
    result
}
