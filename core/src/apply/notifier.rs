//! The command about notifications.

use std::sync::Arc;

use super::{Change, Outcome, Rejection};
use crate::changed::Changed;
use crate::model::Notifier;
use crate::rules::{RECOVERY, is_in_force};
use crate::state::State;

pub(super) fn put(state: &mut State, change: Change, new: &Notifier) -> Outcome {
    let known = state.notifier();
    if known.map(|known| known.version).unwrap_or_default() != new.version {
        return Err(Rejection::OutOfSequence);
    }
    let pings = new.ping.is_some() && is_in_force(state, RECOVERY);
    let new = Some(new).filter(|new| new.is_on() || pings);
    if known == new {
        return Ok(Vec::new());
    }
    state.notifier = new.map(|new| {
        Arc::new(Notifier {
            version: change.index,
            ..new.clone()
        })
    });
    Ok(vec![Changed::Cluster])
}
