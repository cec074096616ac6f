//! Tasks whose successors would start without the data of an anonymous volume.

use super::{Finding, FindingLevel};
use crate::anonymous_data;
use crate::model::Service;
use crate::state::State;

pub(super) fn find(state: &State, service: &Service) -> impl Iterator<Item = Finding> {
    let risks = anonymous_data::at_risk(state, service).into_iter();
    risks.map(|(text, remedy)| {
        let text =
            format!("{text}; updates of the service are rejected, and no backup has that data");
        FindingLevel::Warning
            .of("volumes", text, &remedy)
            .named("anonymous-volume")
    })
}
