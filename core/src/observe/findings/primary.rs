//! Services that have no primary, or several.

use std::time::Duration;

use super::FindingLevel::Warning;
use super::{Finding, NO_PRIMARY};
use crate::model::{Service, Task, Timestamp};
use crate::primary::{TAKEOVER_TIMEOUT, claimants, vacancy_in};
use crate::state::State;

/// A former primary may claim its role for some seconds after a restart or a partition.
const CONTEST_TOLERANCE: Duration = Duration::from_secs(30);

pub(super) fn find(state: &State, service: &Service, now: Timestamp) -> Vec<Finding> {
    let (name, status, mut found) = (&service.spec.name, &service.primary, Vec::new());
    if service.removing || !service.spec.has_primary() {
        return found;
    }
    if let Some(since) = status.vacant_since {
        found.push(match vacancy_in(state, service, now) {
            Some(vacancy) => Warning
                .of(
                    "services",
                    format!("service {name} has no primary: {}", vacancy.cause),
                    &vacancy.advice,
                )
                .posted(NO_PRIMARY, name, Some(since.after(TAKEOVER_TIMEOUT)))
                .outage(),
            None => Finding::unclear(NO_PRIMARY, name),
        });
    }
    if status
        .contested_since
        .is_some_and(|since| now.since(since) >= CONTEST_TOLERANCE)
    {
        let names: Vec<String> = claimants(state, service).map(Task::name).collect();
        let served = match status.vacant_since {
            Some(_) => "none of them".to_owned(),
            None => format!("only {name}.{}", status.slot),
        };
        let text = format!(
            "several tasks pass the primary check ({}), and {served} gets traffic",
            names.join(", ")
        );
        let remedy = format!(
            "read `swarmlet service logs {name}`; correct the check if standbys pass it; otherwise \
            compare the data of these tasks before you turn one into a standby"
        );
        found.push(Warning.of("services", text, &remedy).posted(
            "several-primaries",
            name,
            Some(now),
        ));
    }
    found
}
