//! The commands. Each one turns its arguments into a validated request, makes one call, and
//! prints the result.

mod backup_file;
mod backup_images;
pub(crate) mod backup_key;
pub(crate) mod backup_schedule;
pub(crate) mod certificate;
mod change_node;
pub(crate) mod cluster;
pub(crate) mod cluster_backup;
pub(crate) mod context;
pub(crate) mod copies;
pub(crate) mod cp;
mod create;
mod deploy;
pub(crate) mod doctor;
pub(crate) mod down;
pub(crate) mod events;
pub(crate) mod exec;
pub(crate) mod file;
pub(crate) mod forward;
mod guards;
pub(crate) mod image;
pub(crate) mod image_definitions;
pub(crate) mod import;
pub(crate) mod inspect;
mod job_request;
mod job_runs;
mod large_paths;
pub(crate) mod lb;
pub(crate) mod logs;
pub(crate) mod losses;
pub(crate) mod network;
pub(crate) mod node;
mod notify;
mod plan;
pub(crate) mod project;
mod promote;
mod rebalance;
pub(crate) mod reboot;
mod registry_auth;
pub(crate) mod role;
pub(crate) mod route;
pub(crate) mod run;
pub(crate) mod selftest;
pub(crate) mod service;
pub(crate) mod stack;
pub(crate) mod stats;
mod switchover;
pub(crate) mod task;
mod tasks;
pub(crate) mod up;
mod update;
pub(crate) mod volume;
mod volume_data;
mod volume_export;
mod volume_restore;

use std::fmt::Display;

use anyhow::{Result, bail};
use serde::Serialize;
use serde_json::Value;
use swarmlet_core::model::released_texts::NOT_ON_REGISTRY;
use swarmlet_docker_api::View;
use swarmlet_proto::clock::now;

use crate::args::{Filter, InspectFlags};
use crate::output::print;
use crate::template::Template;

/// Prints the warnings of an answer. Each one ends with an empty line, as in Docker.
fn warn(warnings: &[String]) {
    for warning in warnings {
        // The text about a registry stays exactly as Docker prints it.
        let is_complete = warning.starts_with("warning: ")
            || warning.starts_with("note: ")
            || warning.contains(NOT_ON_REGISTRY);
        let label = if is_complete { "" } else { "warning: " };
        crate::message::lines(&format!("{label}{warning}"));
    }
}

/// Prints what `inspect` has found. `views` has Docker's form of each object.
fn print_inspected<T: Display + Serialize>(
    found: &[T],
    views: Vec<View>,
    printed: &InspectFlags,
) -> Result<()> {
    if let Some(template) = printed.template() {
        print_templated(template, views, &serde_json::to_string(found)?)?;
    } else if printed.for_people() {
        let texts: Vec<String> = found.iter().map(ToString::to_string).collect();
        print(&texts.join("\n"))?;
    } else {
        print(&(serde_json::to_string_pretty(found)? + "\n"))?;
    }
    Ok(())
}

/// `own` is the JSON that `inspect` prints for the same objects.
fn print_templated(template: &Template, views: Vec<View>, own: &str) -> Result<()> {
    for (View { json, fields }, own) in views
        .into_iter()
        .zip(serde_json::from_str::<Vec<Value>>(own)?)
    {
        print(&template.line(&json, &fields, &own)?)?;
    }
    Ok(())
}

/// Refuses unknown filters. Otherwise a typing error would show everything or nothing.
fn check_filters(filters: &[Filter], known: &[&str]) -> Result<()> {
    for Filter { key, value } in filters {
        if !key.is_empty() && !known.contains(&key.as_str()) {
            bail!(
                "invalid filter '{key}': expected one of {}",
                known.join(", ")
            );
        }
        let values = values_of(key);
        if !values.is_empty() && !values.contains(&value.as_str()) {
            let known = values.join(", ");
            bail!("invalid value '{value}' of filter '{key}': expected one of {known}");
        }
    }
    Ok(())
}

/// The allowed values of a filter, if there are only a few.
fn values_of(key: &str) -> &'static [&'static str] {
    match key {
        "availability" => &["active", "pause", "drain"],
        "desired-state" => &["running", "ready", "accepted", "shutdown", "remove"],
        "dangling" => &["true", "false", "1", "0"],
        "membership" => &["accepted", "pending"],
        "mode" => &["replicated", "global", "replicated-job", "global-job"],
        "role" => &["manager", "worker"],
        _ => &[],
    }
}

/// Whether an object matches the filters: one of the filters with the same key must match, and
/// all keys must match. As in Docker, all labels must match.
fn passes(filters: &[Filter], matches: impl Fn(&str, &str) -> bool) -> bool {
    filters
        .iter()
        .filter(|filter| !filter.key.is_empty())
        .all(|filter| {
            filters
                .iter()
                .filter(|other| {
                    other.key == filter.key && (other == &filter || !other.key.ends_with("label"))
                })
                .any(|other| matches(&other.key, &other.value))
        })
}

/// Whether labels match `KEY` or `KEY=VALUE`.
fn label_matches(labels: &std::collections::BTreeMap<String, String>, wanted: &str) -> bool {
    match wanted.split_once('=') {
        Some((key, value)) => labels.get(key).is_some_and(|found| found == value),
        None => labels.contains_key(wanted),
    }
}

/// Collects failures, so that a command can process all named objects and report all failures
/// together, like Docker.
#[derive(Default)]
struct Failures(Vec<String>);

impl Failures {
    fn note(&mut self, error: &impl Display) {
        self.0.push(error.to_string());
    }

    /// Whether every requested object failed.
    fn are_all_of(&self, asked: &[String]) -> bool {
        !asked.is_empty() && self.0.len() == asked.len()
    }

    fn result(self) -> Result<()> {
        if self.0.is_empty() {
            return Ok(());
        }
        bail!("{}", self.0.join("; "))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn filters_of_one_key_are_alternatives() {
        let filters = |list: &[&str]| {
            list.iter()
                .map(|f| f.parse().unwrap())
                .collect::<Vec<Filter>>()
        };
        let matches = |key: &str, value: &str| matches!((key, value), ("name", "ng") | ("id", "1"));
        assert!(passes(&filters(&[]), matches));
        assert!(passes(&filters(&["name=x", "name=ng"]), matches));
        assert!(passes(&filters(&["name=ng", "id=1"]), matches));
        assert!(!passes(&filters(&["name=ng", "id=2"]), matches));
        assert!(passes(&filters(&["", "name=ng"]), matches));
        let has_label = |_: &str, value: &str| value != "c";
        assert!(passes(&filters(&["label=a", "label=b"]), has_label));
        assert!(!passes(&filters(&["label=a", "label=c"]), has_label));
        let error = check_filters(&filters(&["colour=red"]), &["id", "name"]).unwrap_err();
        assert_eq!(
            error.to_string(),
            "invalid filter 'colour': expected one of id, name"
        );
        let error = check_filters(&filters(&["role=boss"]), &["role"]).unwrap_err();
        assert_eq!(
            error.to_string(),
            "invalid value 'boss' of filter 'role': expected one of manager, worker"
        );
    }
}
