//! Services whose requests mostly fail.

use std::time::Duration;

use super::FindingLevel::Warning;
use super::{FAILING, Finding};
use crate::condition;
use crate::model::Service;

/// A program may answer with errors while it warms up.
const POSTED_AFTER: Duration = Duration::from_secs(30);

pub(super) fn find(service: &Service) -> Option<Finding> {
    let outage = service
        .failed_requests
        .outage
        .filter(|_| !service.removing)?;
    let name = &service.spec.name;
    let text = format!("{name}: {}: {outage}", condition::Word::Failing);
    let found = Warning.of("services", text, &service.failing_advice());
    let posted_from = outage.since.after(POSTED_AFTER);
    Some(found.posted(FAILING, name, Some(posted_from)).outage())
}
