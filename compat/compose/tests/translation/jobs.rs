//! The top-level `jobs`, and their triggers.

use std::io;
use std::time::Duration;

use swarmlet_compose::{Source, Stack, stack};
use swarmlet_core::model::{Concurrency, MissedFires, ModeKind, RestartCondition, Triggers};

/// The stack of `compose.yaml` and, if there is a second text, `compose.override.yaml`.
fn translated(texts: &[&str]) -> Result<Stack, String> {
    let source = Source {
        directory: "/app".into(),
        ..Source::default()
    };
    let stack = stack(&source, &|path| {
        let names = ["/app/compose.yaml", "/app/compose.override.yaml"];
        let mut files = names.iter().zip(texts);
        match files.find(|(name, _)| path.to_str() == Some(**name)) {
            Some((_, text)) => Ok(text.as_bytes().to_vec().into()),
            None => Err(io::ErrorKind::NotFound.into()),
        }
    });
    stack.map_err(|errors| errors.to_string())
}

#[test]
fn a_job_is_a_replicated_job_with_triggers() {
    let text = "
services:
  db: {image: postgres}
jobs:
  vacuum: {image: postgres, triggers: {manual: true}}
  dump:
    image: postgres
    depends_on: [db, vacuum]
    x-constraints: [node.role==worker]
    x-schedule-timeout: 30m
    triggers:
      manual: false
      schedule:
        - {cron: '30 2 * * *', timezone: Europe/Berlin, concurrency: queue, missed_fires: skip}
";
    let stack = translated(&[text]).unwrap();
    assert_eq!(stack.warnings, []);
    let mut specs = stack.services.iter().map(|service| &service.spec);
    let dump = specs.find(|spec| spec.name == "app_dump").unwrap();
    let expected = Triggers {
        schedule: Some("30 2 * * *".to_owned()),
        timezone: Some("Europe/Berlin".to_owned()),
        concurrency: Some(Concurrency::Queue),
        missed_fires: Some(MissedFires::Skip),
        timeout: Some(Duration::from_secs(1800)),
        manual: Some(false),
    };
    assert_eq!(dump.triggers, expected);
    assert_eq!(dump.mode, ModeKind::ReplicatedJob.initial());
    assert_eq!(dump.task.restart.condition, Some(RestartCondition::None));
    assert_eq!(dump.task.placement.constraints.len(), 1);
    assert_eq!(dump.task.networks[0].network, "app_default");
    let needed = dump.depends_on.iter().map(|it| it.service.as_str());
    assert_eq!(Vec::from_iter(needed), ["app_db"]);
}

#[test]
fn a_later_file_replaces_the_schedule() {
    let first = "jobs: {dump: {image: a, command: [one], triggers: {schedule: ['0 1 * * *']}}}";
    let second = "jobs: {dump: {command: [two], triggers: {schedule: ['0 2 * * *']}}}";
    let spec = translated(&[first, second])
        .unwrap()
        .services
        .remove(0)
        .spec;
    assert_eq!(spec.triggers.schedule.as_deref(), Some("0 2 * * *"));
    assert_eq!(spec.task.containers[0].args, ["two"]);
}

#[test]
fn mistakes_are_reported_at_their_keys() {
    let of_job = |keys: &str| format!("jobs: {{dump: {{image: a, {keys}}}}}");
    let of_schedule = |entries: &str| of_job(&format!("triggers: {{schedule: [{entries}]}}"));
    let manual = of_job("triggers: {manual: true}");
    for (text, key, expected) in [
        (of_job("user: a"), "jobs.dump", "the job has no triggers"),
        (
            of_job("triggers: {manual: false}"),
            "jobs.dump.triggers",
            "would never run",
        ),
        (
            of_job("triggers: {manual: true, schedule: ['0 1 * * *']}"),
            "jobs.dump.triggers",
            "only on request",
        ),
        (
            of_job("restart: always, triggers: {manual: true}"),
            "jobs.dump.restart",
            "a job has no restart",
        ),
        (
            of_schedule("'0 25 * * *'"),
            "triggers.schedule[0]",
            "\"25\" at column 3 is not a valid hour",
        ),
        (
            of_schedule("'0 1 * * *', '0 2 * * *'"),
            "triggers.schedule[1]",
            "a job has one schedule",
        ),
        (
            of_schedule("{timezone: UTC}"),
            "triggers.schedule[0]",
            "has no expression",
        ),
        (
            of_schedule("{cron: '0 1 * * *', timezone: Mars}"),
            "schedule[0].timezone",
            "unknown time zone",
        ),
        (
            of_schedule("{cron: '0 1 * * *', concurrency: allow}"),
            "schedule[0].concurrency",
            "expected forbid, queue",
        ),
        (
            format!("{manual}\nservices: {{dump: {{image: a}}}}"),
            "jobs.dump",
            "has the same name",
        ),
        (
            format!("{manual}\nservices: {{web: {{image: a, depends_on: [dump]}}}}"),
            "services.web.depends_on[0]",
            "cannot depend on app_dump",
        ),
        (
            "services: {web: {image: a, x-schedule: '0 1 * * *'}}".to_owned(),
            "services.web.x-schedule",
            "only jobs have schedules",
        ),
    ] {
        let error = translated(&[&text]).err().unwrap_or_default();
        assert!(
            error.contains(key) && error.contains(expected),
            "{text}: {error}"
        );
    }
}
