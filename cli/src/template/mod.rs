//! Go templates for `--format`, with Docker's functions and its `table`.
//!
//! Docker runs a template on Go's structs, and this module on JSON. A struct has the fields that JSON leaves out, so
//! [`Template::fill`] adds them. It adds only those that the template names: `{{json .}}` stays as Docker prints it, and
//! a misspelt field stays an error.

mod functions;
#[cfg(test)]
mod tests;

use std::time::Duration;

use anyhow::{Result, anyhow};
use gotmpl::{MissingKey, TemplateError};
use serde_json::Value;

use crate::values::shown_duration;

/// The key of a row's labels, which Docker's method `.Label "NAME"` reads. The library has no methods.
pub(crate) const LABELS: &str = "LabelsByName";

/// The objects whose keys are chosen by users. A missing key is no error in Go.
const MAPS: [&str; 4] = ["Labels", "Attributes", "Options", "Sysctls"];

/// The fields with Go's type for durations. JSON has nanoseconds.
const DURATIONS: [&str; 8] = [
    "Delay",
    "Interval",
    "Monitor",
    "StartInterval",
    "StartPeriod",
    "StopGracePeriod",
    "Timeout",
    "Window",
];

/// The functions that need a time or a duration as JSON has it.
const NEED_VALUES: [&str; 8] = ["json", "printf", "eq", "ne", "lt", "le", "gt", "ge"];

/// The layout of Docker's tables.
const MIN_COLUMN: usize = 10;
const GAP: usize = 3;

/// A template with valid syntax.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Template {
    source: String,
}

impl Template {
    /// # Errors
    /// The syntax is invalid.
    pub(crate) fn new(source: &str) -> Result<Self, TemplateError> {
        let source = source.replace(".Label ", &format!("index .{LABELS} "));
        functions::for_values().parse(&source)?;
        Ok(Self { source })
    }

    /// Whether the template has this field or function.
    pub(crate) fn mentions(&self, name: &str) -> bool {
        self.source
            .split(|char| !is_of_name(char))
            .any(|word| word == name)
    }

    /// Whether a list gets headers and columns.
    pub(crate) fn is_table(&self) -> bool {
        self.source.starts_with("table")
    }

    /// Adds the zero values of absent fields. `fields` has every field of the type, and one item in each list.
    pub(crate) fn fill(&self, json: &mut Value, fields: &Value) {
        match (json, fields) {
            (Value::Array(items), _) => items
                .iter_mut()
                .for_each(|item| self.fill(item, &fields[0])),
            (Value::Object(object), Value::Object(fields)) => {
                for (name, field) in fields.iter().filter(|(name, _)| self.mentions(name)) {
                    match object.get_mut(name) {
                        Some(value) => self.fill(value, field),
                        None => drop(object.insert(name.clone(), zero(field))),
                    }
                }
            }
            _ => {}
        }
    }

    /// Adds those of swarmlet's fields that Docker's object lacks.
    pub(crate) fn add(&self, json: &mut Value, own: &Value) {
        let (Value::Object(object), Value::Object(own)) = (json, own) else {
            return;
        };
        for (name, value) in own.iter().filter(|(name, _)| self.mentions(name)) {
            self.add(object.entry(name).or_insert_with(|| value.clone()), value);
        }
    }

    /// The line for one object of `inspect`, `info` or `events`. `docker` is Docker's form of it.
    ///
    /// # Errors
    /// Neither form has a field, or a function fails.
    pub(crate) fn line(&self, mut docker: Value, own: &Value) -> Result<String> {
        let template = functions::for_values()
            .missing_key(MissingKey::Error)
            .parse(&self.source)?;
        if !NEED_VALUES.iter().any(|name| self.mentions(name)) {
            show_times(&mut docker);
        }
        self.add(&mut docker, own);
        // The items of lists are not merged, because the two forms may order them differently.
        let result = self
            .run(&template, docker)
            .or_else(|error| self.run(&template, own.clone()).map_err(|_| error));
        result
            .map_err(|error| explain(&error, "run the command without --format to see the fields"))
    }

    /// The lines of a list. `header` has the title of a field's column.
    ///
    /// # Errors
    /// A row lacks a field, or a function fails.
    pub(crate) fn rows(&self, rows: Vec<Value>, header: impl Fn(&str) -> String) -> Result<String> {
        let table = self.source.strip_prefix("table");
        let source = table
            .unwrap_or(&self.source)
            .trim_matches(' ')
            .replace(r"\t", "\t")
            .replace(r"\n", "\n");
        let template = functions::for_values()
            .missing_key(MissingKey::Error)
            .parse(&source)?;
        let mut text = String::new();
        if table.is_some() {
            let words = source.split(|char| !is_of_name(char));
            let mut headers = Value::from_iter(words.map(|word| (word, header(word))));
            headers[LABELS] =
                Value::from_iter(source.split('"').map(|label| (label, label.to_uppercase())));
            // Docker ignores errors here too: every header is a string, even if its field is not.
            text = self
                .run(&functions::for_headers().parse(&source)?, headers)
                .unwrap_or_else(|_| "\n".to_owned());
        }
        for mut row in rows {
            if let Some(fields) = row.as_object_mut().filter(|_| !self.mentions(LABELS)) {
                fields.remove(LABELS);
            }
            let known = Vec::from_iter(
                row.as_object()
                    .into_iter()
                    .flatten()
                    .map(|(name, _)| format!(".{name}")),
            )
            .join(" ");
            text += &self.run(&template, row).map_err(|error| {
                explain(&error, &format!("use {known}, or a field of --format json"))
            })?;
        }
        Ok(if table.is_some() { align(&text) } else { text })
    }

    fn run(&self, template: &gotmpl::Template, mut json: Value) -> Result<String, TemplateError> {
        self.add_keys(&mut json);
        Ok(template.execute_to_string(&functions::from_json(&json))? + "\n")
    }

    /// Gives `.Labels.team` a value.
    fn add_keys(&self, json: &mut Value) {
        match json {
            Value::Array(items) => items.iter_mut().for_each(|item| self.add_keys(item)),
            Value::Object(fields) => {
                for (name, value) in fields {
                    let Some(map) = value
                        .as_object_mut()
                        .filter(|_| MAPS.contains(&name.as_str()))
                    else {
                        self.add_keys(value);
                        continue;
                    };
                    for rest in self.source.split(&format!(".{name}.")).skip(1) {
                        map.entry(
                            rest.split(|char| !is_of_name(char))
                                .next()
                                .unwrap_or_default(),
                        )
                        .or_insert(Value::Null);
                    }
                }
            }
            _ => {}
        }
    }
}

/// `DESIRED STATE` for `DesiredState`, and `TLS STATUS` for `TLSStatus`.
pub(crate) fn header(field: &str) -> String {
    let chars: Vec<char> = field.chars().collect();
    let begins_word = |at: usize| {
        at > 0
            && chars[at].is_uppercase()
            && (chars[at - 1].is_lowercase()
                || chars.get(at + 1).is_some_and(|next| next.is_lowercase()))
    };
    let letters = (0..chars.len()).flat_map(|at| {
        begins_word(at)
            .then_some(' ')
            .into_iter()
            .chain(chars[at].to_uppercase())
    });
    letters.collect()
}

fn is_of_name(char: char) -> bool {
    char.is_alphanumeric() || char == '_'
}

/// An absent object is a nil pointer in Go, because JSON has every other struct.
fn zero(field: &Value) -> Value {
    match field {
        Value::Array(_) => Value::Array(Vec::new()),
        Value::Object(fields) if !fields.is_empty() => Value::Null,
        other => other.clone(),
    }
}

/// Replaces times and durations with the texts that Go prints for them.
fn show_times(json: &mut Value) {
    if let Value::Array(items) = json {
        items.iter_mut().for_each(show_times);
    }
    let fields = json.as_object_mut().into_iter().flatten();
    for (name, value) in fields.filter(|(name, _)| !MAPS.contains(&name.as_str())) {
        let is_time = name.ends_with("At") || ["Created", "Timestamp"].contains(&name.as_str());
        let time = value
            .as_str()
            .and_then(|text| text.strip_suffix('Z')?.split_once('.'));
        if let Some((seconds, fraction)) = time.filter(|_| is_time) {
            let fraction = format!(".{fraction}");
            let fraction = fraction.trim_end_matches(['0', '.']);
            *value = format!("{}{fraction} +0000 UTC", seconds.replace('T', " ")).into();
        } else if let Some(count) = value
            .as_u64()
            .filter(|_| DURATIONS.contains(&name.as_str()))
        {
            *value = shown_duration(Duration::from_nanos(count)).into();
        } else {
            show_times(value);
        }
    }
}

fn explain(error: &TemplateError, advice: &str) -> anyhow::Error {
    match error {
        TemplateError::MissingKey { key } => {
            anyhow!("invalid --format: there is no field {key}: {advice}")
        }
        other => anyhow!("invalid --format: {other}"),
    }
}

/// Pads each cell that ends with a tab to the width of its column.
fn align(text: &str) -> String {
    let lines: Vec<Vec<&str>> = text
        .lines()
        .map(|line| line.split('\t').collect())
        .collect();
    let width = |column: usize| {
        let cells = lines.iter().filter(|cells| column + 1 < cells.len());
        cells
            .map(|cells| cells[column].chars().count() + GAP)
            .fold(MIN_COLUMN, usize::max)
    };
    let widths: Vec<usize> = (0..lines.iter().map(Vec::len).max().unwrap_or(0))
        .map(width)
        .collect();
    let line = |cells: &Vec<&str>| {
        let (last, padded) = cells.split_last().unwrap_or((&"", &[]));
        String::from_iter(
            padded
                .iter()
                .zip(&widths)
                .map(|(cell, width)| format!("{cell:width$}")),
        ) + last
            + "\n"
    };
    lines.iter().map(line).collect()
}
