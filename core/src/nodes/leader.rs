//! Records in the state which manager leads, so that [events](crate::events) can tell who led when.

use crate::command::Command;
use crate::model::{Leader, Node};
use crate::state::State;

/// The command with which the manager `raft_id` records that it leads in this term; `None` if the state has the record.
///
/// A manager that just joined may lead before the state contains its Raft id. It then records itself later.
#[must_use]
pub fn record(state: &State, raft_id: u64, term: u64) -> Option<Command> {
    let known = state.leader();
    if known.is_some_and(|known| known.term >= term) {
        return None;
    }
    let is_it = |node: &&Node| {
        let manager = node.manager.as_ref();
        manager.is_some_and(|manager| manager.raft_id == raft_id)
    };
    let node = state.nodes().find(is_it)?.id.clone();
    Some(Command::Lead(Leader { node, term }))
}
