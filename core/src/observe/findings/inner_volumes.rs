//! Tasks whose successors would start without the data of an image's `VOLUME`.

use super::{Finding, FindingLevel};
use crate::inner_volumes;
use crate::model::Service;
use crate::state::State;

pub(super) fn find(state: &State, service: &Service) -> impl Iterator<Item = Finding> {
    let risks = inner_volumes::at_risk(state, service).into_iter();
    risks.map(|(text, remedy)| {
        let text =
            format!("{text}; updates of the service are rejected, and a crash may lose that data");
        FindingLevel::Warning.of("volumes", text, &remedy)
    })
}
