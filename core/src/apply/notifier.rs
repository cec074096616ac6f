//! The command about notifications.

use std::sync::Arc;

use super::{Change, Outcome, Rejection};
use crate::changed::Changed;
use crate::model::Notifier;
use crate::state::State;

pub(super) fn put(state: &mut State, change: Change, new: &Notifier) -> Outcome {
    let known = state.notifier();
    if known.map(|known| known.version).unwrap_or_default() != new.version {
        return Err(Rejection::OutOfSequence);
    }
    let new = Some(new).filter(|new| !new.url.0.is_empty());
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
