//! Tasks: `service ps` and `node ps`.

mod problems;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use serde::Serialize;
use serde_json::Value;
use swarmlet_core::model::{
    ContainerSpec, MemberRole, Node, NodeId, PortMode, PortSpec, Service, Task, TaskState,
    Timestamp,
};

use super::{Row, ago, columns, natural, title, without_digest};

/// Whether identifiers and errors are truncated.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum IdLength {
    /// Truncated to fit a table.
    Short,
    /// Full length (`--no-trunc`).
    Full,
}

/// One line of `service ps`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct TaskRow {
    #[serde(rename = "ID")]
    id: String,
    name: String,
    image: String,
    node: String,
    desired_state: String,
    current_state: String,
    error: String,
    ports: String,
    /// The ports for the table, with ranges joined.
    #[serde(skip)]
    ranges: String,
    /// `new` or `old`, while a canary or a blue-green update compares the two.
    #[serde(skip_serializing_if = "Option::is_none")]
    release: Option<&'static str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    role: Option<MemberRole>,
    /// `name` and `node` with identifiers.
    #[serde(skip)]
    unresolved: [String; 2],
    /// The error for a narrow table, if its beginning would hide the cause.
    #[serde(skip)]
    short_error: Option<String>,
    /// The image for a narrow table.
    #[serde(skip)]
    short_image: String,
    #[serde(skip)]
    length: Option<IdLength>,
    /// Whether a newer task has replaced this one in its slot.
    #[serde(skip)]
    history: bool,
    /// Whether it was replaced by a task that runs.
    #[serde(skip)]
    is_past: bool,
}

/// Maximum length of an error in a table, the same as in Docker.
const ERROR_WIDTH: usize = 30;

/// The same with `--no-trunc`. A cause fits, but advice would make every row as wide as itself.
const FULL_ERROR_WIDTH: usize = 100;

/// Number of tasks that are named for one error below the table.
const NAMED: usize = 2;

impl Row for TaskRow {
    const HEADERS: &'static [&'static str] = &[
        "ID",
        "NAME",
        "IMAGE",
        "NODE",
        "DESIRED STATE",
        "CURRENT STATE",
        "ERROR",
        "PORTS",
    ];
    const OPTIONAL: &'static [&'static str] = &["Release", "Role"];
    const EXTRA_HEADERS: &'static [&'static str] = &["ROLE"];

    fn cells(&self) -> Vec<String> {
        let short = self.length != Some(IdLength::Full);
        let id = if short {
            self.id.get(..12).unwrap_or(&self.id)
        } else {
            &self.id
        };
        let image = if short {
            &self.short_image
        } else {
            &self.image
        };
        let branch = if self.history { " \\_ " } else { "" };
        let error = match self.error.as_str() {
            "" => String::new(),
            error => format!("\"{}\"", self.cut_error().as_deref().unwrap_or(error)),
        };
        let mut cells = vec![
            id.to_owned(),
            format!("{branch}{}", self.name),
            match self.release {
                Some(side) => format!("{image} ({side})"),
                None => image.clone(),
            },
            self.node.clone(),
            self.desired_state.clone(),
            self.current_state.clone(),
            error,
            self.ranges.clone(),
        ];
        cells.extend(self.role.map(|role| role.to_string()));
        cells
    }

    fn id(&self) -> &str {
        &self.id
    }

    fn docker_fields(&self) -> Option<Value> {
        let plain = Self {
            release: None,
            ..self.clone()
        };
        let names = [
            "ID",
            "Name",
            "Image",
            "Node",
            "DesiredState",
            "CurrentState",
            "Error",
            "Ports",
        ];
        let mut fields: Value = names.into_iter().zip(plain.cells()).collect();
        // Only the standard table is followed by the whole errors.
        if self.length == Some(IdLength::Full) && !self.error.is_empty() {
            fields["Error"] = format!("\"{}\"", self.error).into();
        }
        Some(fields)
    }
}

impl TaskRow {
    /// For `--no-resolve`.
    pub(crate) fn show_identifiers(&mut self) {
        [self.name, self.node] = self.unresolved.clone();
    }

    /// Removes the branch before the name of an earlier task. Only a table has it.
    pub(crate) fn hide_branch(&mut self) {
        self.history = false;
    }

    /// A part of the error, if the whole does not fit its column.
    fn cut_error(&self) -> Option<String> {
        let width = match self.length {
            Some(IdLength::Full) => FULL_ERROR_WIDTH,
            _ => ERROR_WIDTH,
        };
        if self.error.chars().count() <= width {
            return None;
        }
        let text = self.short_error.as_ref().unwrap_or(&self.error);
        if text.chars().count() <= width {
            return Some(text.clone());
        }
        Some(text.chars().take(width - 1).chain(['…']).collect())
    }
}

/// The text below the table: each error that was cut, once, with its tasks. Errors of the past need `--no-trunc`.
pub(crate) fn long_errors(rows: &[TaskRow]) -> String {
    let is_shown = |row: &&TaskRow| !row.is_past || row.length == Some(IdLength::Full);
    let mut errors: Vec<(&str, Vec<&str>)> = Vec::new();
    for row in rows.iter().filter(is_shown) {
        match errors.iter_mut().find(|(error, _)| *error == row.error) {
            Some((_, names)) => names.push(&row.name),
            None if row.cut_error().is_some() => errors.push((&row.error, vec![&row.name])),
            None => {}
        }
    }
    if errors.is_empty() {
        return String::new();
    }
    let line = |(error, mut names): (&str, Vec<&str>)| {
        names.dedup();
        let more = names.split_off(names.len().min(NAMED));
        let tasks = match more.len() {
            0 => names.join(", "),
            count => format!("{} and {count} more", names.join(", ")),
        };
        vec![tasks, error.to_owned()]
    };
    let lines: Vec<_> = errors.into_iter().map(line).collect();
    format!("\n{}", columns(&["TASKS", "ERROR"], &lines))
}

/// The rows of `service ps`, sorted by slot, with the newest task of a slot first and the
/// replaced tasks below it. `services` are those of the tasks.
pub(crate) fn tasks_by_slot(
    mut tasks: Vec<Task>,
    nodes: &BTreeMap<NodeId, Node>,
    services: &[Service],
    now: Timestamp,
    length: IdLength,
) -> Vec<TaskRow> {
    tasks.sort_by(|a, b| {
        natural(&a.name(), &b.name())
            .then_with(|| a.service.cmp(&b.service))
            // A task that is being stopped comes below its replacement.
            .then_with(|| (a.desired > TaskState::Running).cmp(&(b.desired > TaskState::Running)))
            .then_with(|| b.created_at.cmp(&a.created_at))
            .then_with(|| b.version.cmp(&a.version))
    });
    let services: BTreeMap<_, _> = services.iter().map(|one| (&one.id, one)).collect();
    // Whether the newest task of each slot runs.
    let mut slots = BTreeMap::new();
    tasks
        .iter()
        .map(|task| {
            let slot = (&task.service, task.slot);
            let mut row = row(task, nodes, now, length, slots.contains_key(&slot));
            let runs = *slots.entry(slot).or_insert(task.is_healthy());
            row.is_past = row.history && runs;
            let Some(service) = services.get(&task.service) else {
                return row;
            };
            row.role = service.shown_role(task, task.node.as_ref().and_then(|id| nodes.get(id)));
            if let Some(avoided) = service.failed_requests.avoidance(&task.id) {
                let separator = if row.error.is_empty() { "" } else { "; " };
                row.error = format!("{}{separator}{avoided}", row.error);
            }
            if service.undecided_release().is_some() && task.is_live() {
                row.release = Some(if service.is_outdated(task) {
                    "old"
                } else {
                    "new"
                });
            }
            if service.spec.mode.is_job() || task.status.state == TaskState::Complete {
                problems::add_starts(&mut row.error, task);
            }
            if task.desired == TaskState::Running && service.spec.mode.is_job() {
                // The task must run to completion, not run forever.
                row.desired_state = title(&TaskState::Complete.to_string());
            }
            row
        })
        .collect()
}

fn row(
    task: &Task,
    nodes: &BTreeMap<NodeId, Node>,
    now: Timestamp,
    length: IdLength,
    history: bool,
) -> TaskRow {
    let node = task.node.as_ref().map(|id| (id, nodes.get(id)));
    let node_name = match node {
        Some((_, Some(node))) if !node.description.hostname.is_empty() => {
            node.description.hostname.clone()
        }
        // A removed node has no name any more.
        Some((id, _)) => id.to_string(),
        None => String::new(),
    };
    let node = node.and_then(|(_, node)| node);
    let (state, since) = match problems::lost(task, node) {
        Some(node) => ("Lost".to_owned(), node.status.since),
        None => (title(&task.status.state.to_string()), task.status.at),
    };
    let ports = host_ports(task);
    TaskRow {
        id: task.id.to_string(),
        name: task.name(),
        unresolved: [
            format!("{}.{}", task.service, task.place()),
            task.node
                .as_ref()
                .map(ToString::to_string)
                .unwrap_or_default(),
        ],
        image: task
            .spec
            .container()
            .map(|c| c.image.clone())
            .unwrap_or_default(),
        node: node_name,
        desired_state: title(&task.desired.to_string()),
        current_state: format!("{state} {} ago", ago(now.since(since)).to_lowercase()),
        error: problems::of(task, node, now).join("; "),
        ports: Vec::from_iter(ports.chunks(1).map(range_text)).join(","),
        ranges: range_text(&ports),
        release: None,
        role: None,
        short_error: problems::exit_cause(task).filter(|_| length == IdLength::Short),
        short_image: task.spec.container().map(short_image).unwrap_or_default(),
        length: Some(length),
        history,
        is_past: false,
    }
}

/// All versions of a built image have one name, so a stored image also shows its ID, as in `image ls`.
fn short_image(container: &ContainerSpec) -> String {
    let name = without_digest(&container.image);
    match &container.stored_image {
        Some(content) => format!("{name}@{}", content.id().short()),
        None => name,
    }
}

/// Ports on the task's own host. The ports of the ingress mesh belong to the service.
fn host_ports(task: &Task) -> Vec<PortSpec> {
    let own = task
        .status
        .ports
        .iter()
        .filter(|port| port.mode == PortMode::Host);
    Vec::from_iter(own.map(|port| PortSpec {
        published: port.host,
        target: port.target,
        protocol: port.protocol,
        ..PortSpec::default()
    }))
}

fn range_text(ports: &[PortSpec]) -> String {
    let mut own = ports.to_vec();
    own.sort_by_key(|port| (port.protocol, port.published));
    let ranges = PortSpec::ranges(&own);
    let texts = ranges.map(|range| {
        format!(
            "*:{}->{}/{}",
            range.published, range.targets, range.port.protocol
        )
    });
    Vec::from_iter(texts).join(",")
}
