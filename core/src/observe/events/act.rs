//! Events of users.

use super::{Action, Event, Kind};
use crate::model::Act;
use crate::state::State;

pub(super) fn event(act: &Act, state: &State) -> Event {
    let details = [
        ("call", &act.call),
        ("object", &act.object),
        ("outcome", &act.outcome),
        ("via", &act.host),
    ];
    let details = details.into_iter().filter(|(_, value)| !value.is_empty());
    Event {
        index: state.version(),
        at: state.time(),
        kind: Kind::User,
        action: if act.outcome == Act::REFUSED {
            Action::Refuse
        } else {
            Action::Call
        },
        id: act.user.clone(),
        name: act.user.clone(),
        service: None,
        node: None,
        details: details
            .map(|(key, value)| (key.into(), value.clone()))
            .collect(),
        reason: String::new(),
    }
}
