//! Compares env files, variables and merges with the answers of `docker compose config`.
//!
//! `answers/record.py` generates the inputs and records the answers in `cases.jsonl`, so this test needs no Compose.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use serde::Deserialize;
use swarmlet_compose::{NAMESPACE_LABEL, Source, stack};
use swarmlet_core::model::{Condition, ServiceSpec};

#[derive(Deserialize, Default)]
#[serde(default, deny_unknown_fields)]
struct Case {
    files: BTreeMap<String, String>,
    environment: BTreeMap<String, String>,
    env_files: Vec<String>,
    directory: String,
    facts: BTreeSet<String>,
}

#[test]
fn files_are_read_as_compose_reads_them() {
    let lines: Vec<&str> = include_str!("../answers/cases.jsonl")
        .lines()
        .skip(1)
        .collect();
    assert!(lines.len() >= 80, "only {} cases", lines.len());
    let differences = lines.iter().filter_map(|line| {
        let case: Case = serde_json::from_str(line).unwrap();
        let difference = match read(&case) {
            Ok(found) if found == case.facts => return None,
            Ok(found) => format!(
                "only Compose: {:?}\nonly swarmlet: {:?}",
                case.facts.difference(&found).collect::<Vec<_>>(),
                found.difference(&case.facts).collect::<Vec<_>>()
            ),
            Err(errors) => errors,
        };
        Some(format!("{:?}\n{difference}", case.files))
    });
    let differences: Vec<String> = differences.collect();
    assert!(differences.is_empty(), "{}", differences.join("\n\n"));
}

fn read(case: &Case) -> Result<BTreeSet<String>, String> {
    let source = Source {
        directory: format!("/project/{}", case.directory).into(),
        env_files: case.env_files.iter().map(Into::into).collect(),
        name: Some("app".to_owned()),
        environment: case.environment.clone(),
        ..Source::default()
    };
    let stack = stack(&source, &|path| {
        let name = path.strip_prefix("/project").ok();
        let text = name.and_then(|name| case.files.get(name.to_str()?));
        Ok(text
            .ok_or(io::ErrorKind::NotFound)?
            .clone()
            .into_bytes()
            .into())
    });
    let services = stack.map_err(|errors| errors.to_string())?.services;
    let service = services.iter().find(|one| one.spec.name == "app_a");
    Ok(facts(&service.unwrap().spec))
}

/// The same as `facts` in `answers/record.py`.
fn facts(spec: &ServiceSpec) -> BTreeSet<String> {
    let container = spec.task.container().unwrap();
    let engine = &container.engine;
    let mut found = BTreeSet::new();
    let mut labels = container.labels.clone();
    labels.remove(NAMESPACE_LABEL);
    let log = spec.task.log_driver.as_ref();
    let options = log.map(|log| log.options.clone()).unwrap_or_default();
    for (kind, pairs) in [
        ("label", &labels),
        ("sysctl", &engine.sysctls),
        ("log", &options),
    ] {
        found.extend(
            pairs
                .iter()
                .map(|(name, value)| format!("{kind} {name}={value}")),
        );
    }
    found.extend(log.map(|log| format!("log {}", log.name)));
    // The recorded answers leave out variables without a value.
    let set = container.env.iter().filter(|entry| entry.contains('='));
    found.extend(set.map(|entry| format!("env {entry}")));
    found.extend(
        container
            .settings
            .user
            .iter()
            .map(|user| format!("user {user}")),
    );
    found.extend(
        engine
            .dns
            .nameservers
            .iter()
            .map(|server| format!("dns {server}")),
    );
    for host in &engine.hosts {
        found.insert(format!("host {}={}", host.name, host.address));
    }
    for port in &spec.ports {
        found.insert(format!(
            "port {}:{}/{}",
            port.published, port.target, port.protocol
        ));
    }
    for mount in &container.mounts {
        let mode = if mount.read_only { ":ro" } else { "" };
        found.insert(format!("mount {}:{}{mode}", mount.source, mount.target));
    }
    for other in &spec.depends_on {
        let condition = match other.condition {
            Condition::Started => "service_started",
            Condition::Healthy => "service_healthy",
            Condition::Completed => "service_completed_successfully",
        };
        let name = other.service.trim_start_matches("app_");
        found.insert(format!("after {name} {condition}"));
    }
    for (kind, words) in [
        ("command", &container.args),
        ("entrypoint", &container.entrypoint),
    ] {
        if !words.is_empty() {
            found.insert(format!("{kind} {}", words.join("|")));
        }
    }
    found
}
