//! Stacks: `stack ls` and `stack history`.

use std::collections::BTreeMap;

use serde::Serialize;
use serde_json::{Value, json};
use swarmlet_core::model::{Applied, Deployment, Expiry, Timestamp, cut};

use super::{Row, ago, line};

/// The maximum width of the column of changes. JSON has all of them.
const CHANGES_WIDTH: usize = 80;

/// The same for the first line of a message.
const MESSAGE_WIDTH: usize = 72;

/// One line of `stack ls`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct StackRow {
    name: String,
    services: usize,
    /// The number and the state of its latest deployment.
    deployment: Option<u32>,
    state: Option<String>,
    /// The estimated end of a preview; absent while its expiry is suspended.
    #[serde(skip_serializing_if = "Option::is_none")]
    expires_at: Option<Timestamp>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    preview: bool,
    #[serde(skip)]
    time_left: Option<String>,
}

impl StackRow {
    pub(crate) fn new(name: String, services: usize, latest: Option<&Deployment>) -> Self {
        Self {
            name,
            services,
            deployment: latest.map(|one| one.number),
            state: latest.map(|one| one.state.to_string()),
            expires_at: None,
            preview: false,
            time_left: None,
        }
    }

    pub(crate) fn expiring(self, expiry: Option<Expiry>, now: Timestamp) -> Self {
        let left = expiry.map(|expiry| expiry.left(now));
        Self {
            expires_at: left.flatten().map(|left| now.after(left)),
            preview: expiry.is_some(),
            time_left: left.map(|left| match left {
                Some(left) if left.is_zero() => "now".to_owned(),
                Some(left) => format!("in {}", ago(left).to_lowercase()),
                None => "suspended until the next deployment".to_owned(),
            }),
            ..self
        }
    }
}

impl Row for StackRow {
    const HEADERS: &'static [&'static str] = &["NAME", "SERVICES", "DEPLOYMENT"];
    const EXTRA_HEADERS: &'static [&'static str] = &["EXPIRES"];
    const OPTIONAL: &'static [&'static str] = &["ExpiresAt", "Preview"];

    fn cells(&self) -> Vec<String> {
        let latest = self.deployment.zip(self.state.as_ref());
        let latest = latest.map(|(number, state)| format!("{number} {state}"));
        let mut cells = vec![
            self.name.clone(),
            self.services.to_string(),
            latest.unwrap_or_default(),
        ];
        cells.extend(self.time_left.clone());
        cells
    }

    fn id(&self) -> &str {
        &self.name
    }

    fn docker_fields(&self) -> Option<Value> {
        Some(
            json!({"Name": self.name, "Services": self.services.to_string(), "Orchestrator": "Swarm"}),
        )
    }
}

/// One line of `stack history`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct DeploymentRow {
    number: u32,
    started_at: Timestamp,
    ended_at: Option<Timestamp>,
    /// The moment before its first step or task started.
    before: Timestamp,
    /// Whether `volume restore --at` can reach that time.
    pub(crate) restorable: bool,
    /// Whether the table has a column for that time.
    #[serde(skip)]
    pub(crate) shows_before: bool,
    user: String,
    state: String,
    reason: String,
    /// The deployment that it returned to.
    rollback_to: Option<u32>,
    changes: Vec<String>,
    commit: String,
    /// Whether the files differed from the commit.
    dirty: bool,
    message: String,
    #[serde(skip)]
    id: String,
    #[serde(skip)]
    age: String,
}

impl DeploymentRow {
    /// `fields` are those that changed, by service.
    pub(crate) fn new(one: &Deployment, fields: &BTreeMap<String, String>, now: Timestamp) -> Self {
        let change = |Applied { kind, name, action }: &Applied| {
            let short = name
                .strip_prefix(&format!("{}_", one.stack))
                .unwrap_or(name);
            match (kind.as_str(), fields.get(name)) {
                ("service", Some(fields)) => format!("{short} {action} ({fields})"),
                ("service", None) => format!("{short} {action}"),
                _ => format!("{kind} {short} {action}"),
            }
        };
        let mut applied: Vec<&Applied> = one.applied.iter().collect();
        applied.sort_by_key(|one| one.kind != "service");
        Self {
            number: one.number,
            started_at: one.started_at,
            ended_at: one.ended_at,
            before: one.before(),
            restorable: false,
            shows_before: false,
            user: one.user.clone(),
            state: one.state.to_string(),
            reason: one
                .failure
                .clone()
                .map(|failure| failure.reason)
                .unwrap_or_default(),
            rollback_to: one.restores,
            changes: applied.into_iter().map(change).collect(),
            commit: one.provenance.commit.clone(),
            dirty: one.provenance.is_dirty,
            message: one.provenance.message.clone(),
            id: one.number.to_string(),
            age: ago(now.since(one.started_at)) + " ago",
        }
    }

    pub(crate) fn summary(&self) -> String {
        let changes = match self.changes.as_slice() {
            [] if self.user.is_empty() => "made by other commands".to_owned(),
            [] => "none".to_owned(),
            changes => changes.join(", "),
        };
        let rollback = self
            .rollback_to
            .map(|number| format!("rollback to {number}: "));
        cut(rollback.unwrap_or_default() + &changes, CHANGES_WIDTH)
    }
}

impl Row for DeploymentRow {
    const HEADERS: &'static [&'static str] = &[
        "NUMBER", "STARTED", "USER", "STATE", "CHANGES", "COMMIT", "MESSAGE",
    ];
    const EXTRA_HEADERS: &'static [&'static str] = &["BEFORE"];

    fn cells(&self) -> Vec<String> {
        let dirty = if self.dirty { "-dirty" } else { "" };
        let subject = self.message.lines().next().unwrap_or_default();
        let mut cells = vec![
            self.id.clone(),
            self.age.clone(),
            self.user.clone(),
            self.state.clone(),
            self.summary(),
            format!("{:.12}{dirty}", self.commit),
            cut(subject.to_owned(), MESSAGE_WIDTH),
        ];
        if self.shows_before {
            cells.push(if self.restorable {
                self.before.to_string()
            } else {
                "not restorable".to_owned()
            });
        }
        cells
    }

    fn below(&self) -> String {
        match self.reason.as_str() {
            "" => String::new(),
            reason => line(&format!("{}: {reason}", self.number)),
        }
    }

    fn id(&self) -> &str {
        &self.id
    }
}
