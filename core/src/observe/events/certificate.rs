//! Events of certificates.

use super::{Action, Draft};
use crate::model::Certificate;

pub(super) fn changed(before: &Certificate, after: &Certificate) -> Vec<Draft> {
    let issued = match (&before.issued, &after.issued) {
        (None, Some(new)) => Some(Draft::new(Action::Create).with("expires", &new.not_after)),
        (Some(old), Some(new)) if old.pem != new.pem => {
            Some(Draft::new(Action::Update).with("expires", &new.not_after))
        }
        (Some(_), None) => {
            Some(Draft::new(Action::Remove).because("it has expired, and no port uses it"))
        }
        _ => None,
    };
    // An authority that is down for a day would otherwise push other events out of the history.
    let known = before.failure.as_ref().map(|failure| &failure.reason);
    let new = after
        .failure
        .as_ref()
        .filter(|failure| Some(&failure.reason) != known);
    let failed = new.map(|failure| Draft::new(Action::Wait).because(&failure.reason));
    issued.into_iter().chain(failed).collect()
}
