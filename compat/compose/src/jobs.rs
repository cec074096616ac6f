//! The top-level `jobs`. A job is read like a service, and becomes a replicated job with triggers.

use std::collections::BTreeSet;

use swarmlet_core::model::{Calendar, Constraint, ModeKind, RestartPolicy, ServiceSpec, Triggers};

use crate::item::Item;
use crate::message::Log;
use crate::project::Service;

/// The keys of a service that a job does not have, with what to do instead.
const REFUSED: &[(&str, &str)] = &[
    ("container_name", "remove the key"),
    (
        "deploy",
        "use cpus, mem_limit and x-constraints, or write the job as a service with x-schedule",
    ),
    ("extends", "use a YAML anchor"),
    ("links", "remove the key"),
    ("post_start", "run the step in the job's command"),
    ("pre_start", "run the step in the job's command"),
    ("pre_stop", "handle the stop signal in the container"),
    (
        "restart",
        "remove the key, or write the job as a service with x-schedule",
    ),
    (
        "scale",
        "remove the key, or write the job as a service with x-schedule",
    ),
    ("x-manual-trigger", "write triggers.manual"),
    ("x-schedule", "write triggers.schedule"),
    (
        "x-schedule-concurrency",
        "write concurrency in triggers.schedule",
    ),
    (
        "x-schedule-missed-fires",
        "write missed_fires in triggers.schedule",
    ),
    ("x-schedule-timezone", "write timezone in triggers.schedule"),
];

const EXAMPLE: &str = "add triggers: {schedule: [\"0 3 * * *\"]}, or triggers: {manual: true}";

pub(crate) fn is_job(item: &Item<'_>) -> bool {
    item.path.starts_with("jobs.")
}

/// Whether a key of `item` is read as that of a service. Reports the keys that a job does not have.
pub(crate) fn is_service_key(item: &Item<'_>, field: &Item<'_>) -> bool {
    if !is_job(item) {
        return true;
    }
    if let Some((name, advice)) = REFUSED.iter().find(|(name, _)| *name == field.name) {
        field.error(format!("a job has no {name}: {advice}"));
        return false;
    }
    let is_sidecar = |mode: &str| mode.starts_with("service:");
    if field.name == "network_mode" && field.text().is_some_and(is_sidecar) {
        field.error("a job cannot be part of a service's task: remove the key, and reach the service by its name");
        return false;
    }
    !matches!(field.name, "triggers" | "x-constraints")
}

/// Makes a specification a job with triggers, if `item` is an entry of `jobs`.
pub(crate) fn read(item: &Item<'_>, spec: &mut ServiceSpec) {
    if !is_job(item) {
        return;
    }
    spec.mode = ModeKind::ReplicatedJob.initial();
    spec.task.restart = RestartPolicy::default();
    let constraints = item.entry("x-constraints");
    for one in constraints.iter().flat_map(Item::one_or_more) {
        let constraint = one.parsed(str::parse::<Constraint>);
        spec.task.placement.constraints.extend(constraint);
    }
    let Some(section) = item.entry("triggers") else {
        return item.error(format!("the job has no triggers: {EXAMPLE}"));
    };
    for field in section.entries() {
        match field.name {
            "manual" => spec.triggers.manual = field.flag(),
            "schedule" => schedule(&field, &mut spec.triggers),
            _ => field.unknown(&["manual", "schedule"]),
        }
    }
    if spec.triggers.schedule.is_some() && spec.triggers.manual == Some(true) {
        section.error("manual: true means that the job runs only on request: remove it, or remove the schedule");
    } else if !spec.is_triggered() && !item.log.has_error_in(&section.path) {
        section.error(format!("the job would never run: {EXAMPLE}"));
    }
}

/// A list with one entry: a cron expression, or a mapping.
fn schedule(list: &Item<'_>, triggers: &mut Triggers) {
    let entries = list.items();
    if let Some(second) = entries.get(1) {
        second.error(
            "a job has one schedule: list several times in one expression, as in \"0 3,15 * * *\"",
        );
    }
    let Some(entry) = entries.first() else {
        return;
    };
    let cron = |text: &str| Calendar::check_expression(text).map(|()| text.to_owned());
    let zone = |text: &str| Calendar::check_zone(text).map(|()| text.to_owned());
    if !entry.is_map() {
        triggers.schedule = entry.parsed(cron);
        return;
    }
    for field in entry.entries() {
        match field.name {
            "cron" => triggers.schedule = field.parsed(cron),
            "timezone" if field.is_empty() => {}
            "timezone" => triggers.timezone = field.parsed(zone),
            "concurrency" => triggers.concurrency = field.parsed(str::parse),
            "missed_fires" => triggers.missed_fires = field.parsed(str::parse),
            _ => field.unknown(&["concurrency", "cron", "missed_fires", "timezone"]),
        }
    }
    if entry.entry("cron").is_none() {
        entry.error("the schedule has no expression: add cron: \"0 3 * * *\"");
    }
}

/// Reports services that depend on a job with triggers. They would wait until its next run. Between two such jobs, a
/// dependency has no effect.
pub(crate) fn check_dependants(services: &mut [Service], log: &Log) {
    let specs = services.iter().map(|service| &service.spec);
    let jobs = specs.filter(|spec| spec.is_triggered());
    let jobs: BTreeSet<String> = jobs.map(|spec| spec.name.clone()).collect();
    for service in services {
        if service.spec.is_triggered() {
            service
                .spec
                .depends_on
                .retain(|one| !jobs.contains(&one.service));
        }
        let mut needed = service
            .spec
            .depends_on
            .iter()
            .map(|one| one.service.as_str());
        if let Some(job) = needed.find(|name| jobs.contains(*name))
            && let Some((at, key)) = &service.first_dependency
        {
            let text = format!(
                "a service cannot depend on {job}, because that job runs only when it is triggered: remove the dependency"
            );
            log.error(at, key, text);
        }
    }
}
