//! The output of commands: rows created from the cluster's objects, printed as columns or
//! JSON.
//!
//! The rows are pure functions of the cluster's reply and the time, so each output has a
//! golden test. Data goes to stdout, messages go to stderr.
//!
//! Text from outside is escaped at the end of its way: a cell by [`columns`], a line of `inspect --pretty` by [`line`],
//! and a message by [`crate::message`]. [`print`] escapes the rest, but cannot know which newlines are meant.

mod backup_set;
mod balancer;
pub(crate) mod bulk;
mod certificate;
mod columns;
mod engine;
mod event;
mod file;
pub(crate) mod finding;
mod image;
mod inspected;
mod job_run;
mod log;
mod natural;
mod network;
mod node;
mod plan;
mod request;
mod route;
mod service;
mod stack;
mod task;
mod update;
pub(crate) mod usage;
mod volume;
mod volume_copy;

use std::io::{self, Write};

use serde::Serialize;
use serde_json::Value;
use swarmlet_core::model::{ImageReference, printable, printable_lines};

use crate::args::{Format, ListFlags, OutputFormat};
use crate::template::{self, Template};

pub(crate) use backup_set::BackupRow;
#[cfg(target_os = "linux")]
pub(crate) use balancer::kernel_listener;
pub(crate) use balancer::{balancers, balancers_json, short_time};
pub(crate) use certificate::{CertificateRow, certificate_rows, urls};
pub(crate) use columns::columns;
pub(crate) use event::{event_json, event_line, event_text};
pub(crate) use file::{InspectedFile, file_rows};
pub(crate) use image::ImageRow;
pub(crate) use inspected::{nodes_json, services_json};
pub(crate) use job_run::{next_runs, run_rows};
pub(crate) use log::{LogForm, LogLines, LogStyle, Out};
pub(crate) use natural::natural;
pub(crate) use network::{InspectedNetwork, network_rows};
pub(crate) use node::{node_rows, pretty_node};
pub(crate) use plan::PlanRow;
pub(crate) use request::RequestRow;
pub(crate) use route::route_rows;
pub(crate) use service::{autoscaling, pretty_service, service_list, service_rows};
pub(crate) use stack::{DeploymentRow, StackRow};
pub(crate) use swarmlet_core::moment::ago;
pub(crate) use swarmlet_primitives::byte_size::decimal as bytes;
pub(crate) use task::{IdLength, TaskRow, long_errors, tasks_by_slot};
pub(crate) use volume::{ShownVolume, VolumeUsers};
pub(crate) use volume_copy::volume_copies;

/// A number with its noun, such as `2 hosts`.
pub(crate) fn counted(count: usize, word: &str) -> String {
    match count {
        1 => format!("1 {word}"),
        _ => format!("{count} {word}s"),
    }
}

/// One line of a table.
pub(crate) trait Row: Serialize {
    /// The columns' names.
    const HEADERS: &'static [&'static str];

    /// Further columns, which a table has only if one of its rows has cells for them.
    const EXTRA_HEADERS: &'static [&'static str] = &[];
    /// The fields of its JSON that some rows lack. They are empty in a template.
    const OPTIONAL: &'static [&'static str] = &[];
    /// The fields whose columns in a template's table are not named after them.
    const TITLES: &'static [(&'static str, &'static str)] = &[];
    /// The values of the line, one for each column.
    fn cells(&self) -> Vec<String>;
    /// Printable lines that belong to the row, and stand below the table.
    fn below(&self) -> String {
        String::new()
    }
    /// The value that `-q` prints.
    fn id(&self) -> &str;
    /// The fields that Docker's command gives a template, if it has this list.
    fn docker_fields(&self) -> Option<Value> {
        None
    }
}

/// Format of a list.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Style<'a> {
    /// Identifiers only.
    Ids,
    /// A table with columns.
    Table,
    /// One JSON object for each line.
    Json,
    Template(&'a Template),
}

impl<'a> Style<'a> {
    /// The style that the flags ask for. As in Docker, a template wins over `--quiet`.
    pub(crate) fn of(flags: &'a ListFlags) -> Self {
        match Self::from(&flags.format) {
            Self::Table | Self::Json if flags.quiet => Self::Ids,
            style => style,
        }
    }
}

impl<'a> From<&'a OutputFormat> for Style<'a> {
    fn from(format: &'a OutputFormat) -> Self {
        match format {
            OutputFormat::Table => Self::Table,
            OutputFormat::Json => Self::Json,
            OutputFormat::Template(template) => Self::Template(template),
        }
    }
}

impl From<Format> for Style<'_> {
    fn from(format: Format) -> Self {
        match format {
            Format::Table => Self::Table,
            Format::Json => Self::Json,
        }
    }
}

/// Formats a list.
pub(crate) fn list<R: Row>(rows: &[R], style: Style<'_>) -> anyhow::Result<String> {
    match style {
        Style::Ids => Ok(rows.iter().map(|row| line(row.id())).collect()),
        Style::Table => {
            let mut cells: Vec<Vec<String>> = rows.iter().map(Row::cells).collect();
            let mut headers = R::HEADERS.to_vec();
            if cells.iter().any(|row| row.len() > headers.len()) {
                headers.extend(R::EXTRA_HEADERS);
                cells
                    .iter_mut()
                    .for_each(|row| row.resize(headers.len(), String::new()));
            }
            let below: String = rows.iter().map(Row::below).collect();
            Ok(columns(&headers, &cells) + &below)
        }
        Style::Json => rows
            .iter()
            .map(|row| Ok(serde_json::to_string(row)? + "\n"))
            .collect(),
        Style::Template(template) => {
            let fields = |row: &R| {
                let mut own = serde_json::to_value(row)?;
                let docker = row.docker_fields().unwrap_or_else(|| own.clone());
                for name in R::OPTIONAL {
                    if own.get(name).is_none() {
                        own[name] = "".into();
                    }
                }
                Ok((docker, own))
            };
            let header = |field: &str| {
                let title = R::TITLES.iter().find(|(name, _)| *name == field);
                title.map_or_else(|| template::header(field), |(_, title)| (*title).to_owned())
            };
            template.rows(
                &rows
                    .iter()
                    .map(fields)
                    .collect::<anyhow::Result<Vec<_>>>()?,
                header,
            )
        }
    }
}

/// Adds `Labels` and `Label` to Docker's fields of a row.
fn with_labels(mut fields: Value, labels: &std::collections::BTreeMap<String, String>) -> Value {
    fields["Labels"] = Vec::from_iter(labels.iter().map(|(key, value)| format!("{key}={value}")))
        .join(",")
        .into();
    fields[template::LABELS] = serde_json::json!(labels);
    fields
}

/// Exactly one line, with its newline.
pub(crate) fn line(text: &str) -> String {
    printable(text).trim_end().to_owned() + "\n"
}

/// A line of a container's log as plain text. Colours are common there, so sequences are removed instead of escaped.
pub(crate) fn plain(text: &str) -> String {
    let mut plain = String::with_capacity(text.len());
    let mut chars = text.trim_end().chars();
    while let Some(char) = chars.next() {
        match char {
            '\t' => plain.push_str("    "),
            // A sequence is `ESC [`, parameters and a letter; others are `ESC` and one character.
            '\u{1b}' => {
                if chars.next() == Some('[') {
                    chars.by_ref().find(|char| matches!(char, '@'..='~'));
                }
            }
            char => plain.push(char),
        }
    }
    printable(&plain).into_owned()
}

/// Writes data to stdout, without commands for the terminal. JSON keeps its value.
///
/// # Errors
/// The error of the system, except if the reader has closed the pipe (`swarmlet node ls |
/// head -1`).
pub(crate) fn print(text: &str) -> io::Result<()> {
    let mut stdout = io::stdout().lock();
    match stdout
        .write_all(printable_lines(text).as_bytes())
        .and_then(|()| stdout.flush())
    {
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(()),
        result => result,
    }
}

/// Converts `text` to title case, for states and roles in tables.
pub(crate) fn title(text: &str) -> String {
    let mut chars = text.chars();
    chars
        .next()
        .map(|first| first.to_uppercase().chain(chars).collect())
        .unwrap_or_default()
}

/// An image without its digest, if it has a tag; for tables.
pub(crate) fn without_digest(image: &str) -> String {
    match image.parse::<ImageReference>() {
        Ok(reference) if reference.has_digest() => reference.unpinned().to_string(),
        _ => image.to_owned(),
    }
}

#[cfg(test)]
pub(crate) mod samples;
#[cfg(test)]
mod tests;
