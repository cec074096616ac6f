//! What people read about a release.

use crate::model::{PortOptions, Promotion, Release, ReleaseCounts, ReleasePhase, Service};

/// This many requests without an error show, with a confidence of 95 %, that fewer than 10 % fail.
const ENOUGH_REQUESTS: u64 = 30;

/// The message of the update in a phase.
pub(super) fn of(
    service: &Service,
    phase: ReleasePhase,
    percent: u32,
    counts: &ReleaseCounts,
) -> String {
    let (ReleaseCounts { new, old }, name) = (counts, &service.spec.name);
    let is_canary = percent != Release::ALL;
    let waits = format!("waiting for `swarmlet service promote {name}`");
    // Zero errors in connections do not mean that the answers were good.
    let ports = &service.spec.ports;
    let unit = match ports.iter().any(|port| reads_http(&port.options)) {
        true => "requests",
        false => "connections",
    };
    let mut text = match phase {
        ReleasePhase::Starting => "starting new tasks next to the old ones".to_owned(),
        ReleasePhase::Offered => format!("the new tasks are ready; {waits}"),
        ReleasePhase::Baking if is_canary => format!(
            "{percent} % of {unit}; new {} errors in {}, old {} in {}",
            new.errors, new.requests, old.errors, old.requests
        ),
        ReleasePhase::Baking => format!(
            "switched, the old tasks stand by; new {} errors in {} {unit}",
            new.errors, new.requests
        ),
        ReleasePhase::Checking => {
            "the new version looks worse: switched back, to compare it with the old one".to_owned()
        }
        ReleasePhase::Promoted => format!(
            "promoted after {} errors in {} {unit}",
            new.errors, new.requests
        ),
        ReleasePhase::Withdrawn => "taken back".to_owned(),
    };
    if phase == ReleasePhase::Baking && new.requests < ENOUGH_REQUESTS {
        text.push_str("; too few requests to confirm it");
    }
    let is_manual = service.spec.release.promote() == Promotion::Manual;
    if phase == ReleasePhase::Baking && is_canary && is_manual {
        text = format!("{text}; {waits}");
    }
    let kind = if is_canary { "canary" } else { "blue-green" };
    format!("{kind}: {text}")
}

fn reads_http(options: &PortOptions) -> bool {
    let tls = options.tls.as_ref();
    tls.map_or(options.route.is_some(), |tls| !tls.raw)
}

/// A warning if the latest release was promoted without evidence.
pub(crate) fn warning(service: &Service) -> Option<String> {
    let release = service.release()?;
    let requests = release.counts.new.requests;
    (release.phase == ReleasePhase::Promoted && requests < ENOUGH_REQUESTS).then(|| {
        format!(
            "service {}: too few requests to judge the new version: it got {requests}, and needs \
             {ENOUGH_REQUESTS}; send it more, or raise --update-bake",
            service.spec.name
        )
    })
}
