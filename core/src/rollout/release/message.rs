//! What people read about a release.

use super::answers::is_cure;
use super::comparison::{CHECK_FOR, OVERTIME};
use crate::model::{
    NAMESPACE_LABEL, PortSpec, Promotion, Protocol, Release, ReleaseCounts, ReleasePhase, Served,
    Service, ServiceSpec,
};
use crate::state::State;

/// This many requests without an error show, with a confidence of 95 %, that fewer than 10 % fail.
const ENOUGH_REQUESTS: u64 = 30;

/// Why the bake time or the counts do not apply as they stand.
#[derive(Debug, Clone, Copy)]
pub(super) enum Remark {
    Cure,
    Overtime,
    WorstUser,
}

/// The message of the update in a phase. A terminal cuts off its end, so the counts come last.
pub(super) fn of(
    service: &Service,
    phase: ReleasePhase,
    percent: u32,
    ReleaseCounts { new, old }: &ReleaseCounts,
    remark: Option<Remark>,
) -> String {
    let spec = &service.spec;
    let is_canary = percent != Release::ALL;
    let waits = format!("waiting for {}", command(spec, "promote"));
    // Zero errors in connections do not mean that the answers were good.
    let unit = match spec.ports.iter().any(reads_http) {
        true => "requests",
        false => "connections",
    };
    let mut parts = Vec::new();
    if phase == ReleasePhase::Baking && is_canary && spec.release.promote() == Promotion::Manual {
        parts.push(waits.clone());
    }
    parts.extend(remark.map(|remark| match remark {
        Remark::WorstUser => "ignoring the client with the most errors".to_owned(),
        Remark::Cure => "the old version is clearly worse".to_owned(),
        Remark::Overtime => format!(
            "inconclusive, so the bake time is extended by up to {} s",
            OVERTIME.as_secs()
        ),
    }));
    let (errors, others) = (format!("{} of {}", new.errors, requests(new)), details(new));
    parts.push(match phase {
        ReleasePhase::Starting => "starting new tasks next to the old ones".to_owned(),
        ReleasePhase::Offered => format!("the new tasks are ready; {waits}"),
        ReleasePhase::Baking if is_canary => format!(
            "{percent} % of {unit}; errors: new version {errors}{others}, old version {} of {}{}",
            old.errors,
            requests(old),
            details(old)
        ),
        ReleasePhase::Baking => {
            format!("traffic goes to the new tasks, the old tasks are on standby; {errors} {unit} failed{others}")
        }
        ReleasePhase::Checking => format!(
            "the new version looks worse: traffic is switched back for up to {} s, to compare it with the old one",
            (CHECK_FOR + OVERTIME).as_secs()
        ),
        ReleasePhase::Promoted => format!("promoted; {errors} {unit} failed{others}"),
        ReleasePhase::Withdrawn => "taken back".to_owned(),
    });
    if phase == ReleasePhase::Baking && remark.is_none() && requests(new) < ENOUGH_REQUESTS {
        parts.push("too few requests to evaluate the new version".to_owned());
    }
    let kind = if is_canary { "canary" } else { "blue-green" };
    format!("{kind}: {}", parts.join("; "))
}

/// A warning if the latest release was promoted without evidence.
pub(crate) fn warning(state: &State, service: &Service) -> Option<String> {
    let release = service
        .release()
        .filter(|it| it.phase == ReleasePhase::Promoted)?;
    let new = &release.counts.new;
    let (requests, answers) = (requests(new), new.answers());
    let lack = if answers.good == 0 && answers.known() > 0 {
        format!("without a single successful response{}", details(new))
    } else if requests < ENOUGH_REQUESTS && !is_cure(&release.counts) {
        let why = if super::is_sticky(service) {
            "; the cookie policy sends only new clients to a canary, so consider blue-green for later updates"
        } else {
            ""
        };
        format!("with too few requests to evaluate it ({requests} of {ENOUGH_REQUESTS}{why})")
    } else {
        return None;
    };
    Some(format!(
        "service {}: the new version was promoted {lack}: check that it works, or roll back with {}",
        service.spec.name,
        crate::safe_rollback::command_after_success(state, service)
    ))
}

/// A warning if `spec` sets up or starts a release that sees no statuses on any of its published TCP ports.
#[must_use]
pub fn unseen_statuses(state: &State, spec: &ServiceSpec) -> Option<String> {
    let kind = match spec.release.percent()? {
        Release::ALL => "blue-green update",
        _ => "canary",
    };
    let is_known = state.service_named(&spec.name).is_some_and(|service| {
        let old = &service.spec;
        (&old.task, &old.release, &old.ports) == (&spec.task, &spec.release, &spec.ports)
    });
    let is_judged = |port: &&PortSpec| port.protocol == Protocol::Tcp && !spec.is_test_port(port);
    let mut ports = spec.ports.iter().filter(is_judged);
    if is_known || ports.clone().any(reads_http) {
        return None;
    }
    let port = ports.next()?;
    let cure = match (&port.options.tls, spec.labels.get(NAMESPACE_LABEL)) {
        _ if port.options.is_passthrough() => {
            "remove `passthrough` from the port, and let the task serve plain HTTP"
        }
        (Some(_), _) => "remove `raw` from the port",
        (None, Some(_)) => "add `x-path: /` to the port, in the long syntax",
        (None, None) => "publish the port with `path=/`",
    };
    let number = Some(port.published).filter(|&number| number != 0);
    Some(format!(
        "warning: a {kind} of service {} cannot see HTTP status codes on the Layer-4 port {}, so a version that \
         returns only 500 would pass. If the service speaks HTTP, {cure}",
        spec.name,
        number.unwrap_or(port.target)
    ))
}

/// The command for the service, or for its stack.
fn command(spec: &ServiceSpec, verb: &str) -> String {
    match spec.labels.get(NAMESPACE_LABEL) {
        Some(stack) => format!("`swarmlet stack {verb} {stack}`"),
        None => format!("`swarmlet service {verb} {}`", spec.name),
    }
}

/// `Served::requests` lacks the HTTP requests that are still open.
fn requests(served: &Served) -> u64 {
    served.requests.max(served.answers().known())
}

fn details(served: &Served) -> String {
    let answers = served.answers();
    match (answers.unanswered(), answers.rejected) {
        (0, 0) => String::new(),
        (silent, 0) => format!(" ({silent} unanswered)"),
        (0, rejected) => format!(" ({rejected} with 4xx)"),
        (silent, rejected) => format!(" ({silent} unanswered, {rejected} with 4xx)"),
    }
}

fn reads_http(port: &PortSpec) -> bool {
    port.options.reads_http()
}
