//! A value of the merged file, with what an error about it needs: its position and its key.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::str::FromStr;

use crate::message::{Log, Message, Position};
use crate::spelling::{distance, is_misspelt};
use crate::yaml::{Entry, Node, Value};
use crate::{backup, values};

/// A value of the merged file. Its methods report values of the wrong kind and return what there is.
#[derive(Debug, Clone)]
pub(crate) struct Item<'a> {
    pub(crate) at: &'a Position,
    /// The last part of the key; empty for entries of lists.
    pub(crate) name: &'a str,
    /// The whole key, such as `services.web.image`.
    pub(crate) path: String,
    pub(crate) log: &'a Log,
    node: &'a Node,
}

impl<'a> Item<'a> {
    pub(crate) fn document(node: &'a Node, log: &'a Log) -> Self {
        Self {
            at: &node.at,
            name: "",
            path: String::new(),
            log,
            node,
        }
    }

    pub(crate) fn of(entry: &'a Entry, path: String, log: &'a Log) -> Self {
        Self {
            at: &entry.at,
            name: &entry.key,
            path,
            log,
            node: &entry.value,
        }
    }

    /// The same value, whose messages go to another log.
    pub(crate) fn with_log(&self, log: &'a Log) -> Self {
        Self {
            log,
            ..self.clone()
        }
    }

    /// Pays for what the value copies. `None` if the budget is spent.
    pub(crate) fn spend(&self, values: usize, bytes: usize) -> Option<()> {
        self.log.spend(self.at, &self.path, values, bytes)
    }

    pub(crate) fn error(&self, text: impl Display) {
        self.log.error(self.at, &self.path, text.to_string());
    }

    pub(crate) fn warn(&self, text: impl Display) {
        self.log.warn(self.at, &self.path, text.to_string());
    }

    /// A message about the value for later.
    pub(crate) fn message(&self, text: String) -> Message {
        Message {
            at: self.at.clone(),
            key: self.path.clone(),
            text,
        }
    }

    /// Says what becomes of the value, for users who want to know it in advance.
    pub(crate) fn note(&self, text: impl Display) {
        self.log.note(self.at, &self.path, text.to_string());
    }

    /// Reports that the key has no effect. All keys with the same reason share one note.
    pub(crate) fn ignore(&self, reason: &'static str) {
        self.log.ignore(self.at, &self.path, reason);
    }

    /// The same as a warning, for a key that the user should replace or remove.
    pub(crate) fn warn_ignored(&self, advice: &'static str) {
        self.log.warn_ignored(self.at, &self.path, advice);
    }

    /// Reports a key with `x-` that was meant for swarmlet, and has no effect: ignoring it could publish a site without its
    /// guard. A key that holds the anchor of an alias, or stands at the top of the file, is the user's own.
    pub(crate) fn refuse_extension(&self, problem: &str) {
        let is_aliased = self.node.has_anchor && self.log.aliased.borrow().contains(&self.node.at);
        if !is_aliased && self.path != self.name {
            self.error(problem);
        }
    }

    /// Reports a key that does not exist. Keys that start with `x-` are for the user, unless they resemble one of swarmlet.
    pub(crate) fn unknown(&self, known: &[&str]) {
        if self.log.is_full() {
            return;
        }
        if self.name.starts_with("x-") {
            let closest = |keys: &[&str]| {
                let alike = keys.iter().filter(|key| is_misspelt(self.name, key));
                alike
                    .min_by_key(|key| distance(self.name, key))
                    .map(ToString::to_string)
            };
            if let Some(meant) = closest(known) {
                self.refuse_extension(&format!("unknown key: did you mean {meant}?"));
            } else if is_misspelt(self.name, backup::KEY) {
                self.refuse_extension(backup::MISPLACED);
            } else if let Some(meant) = closest(&["x-allow", "x-basic-auth", "x-tls"]) {
                self.refuse_extension(&format!(
                    "the key has no effect here: write {meant} in the long form of a port"
                ));
            }
            return;
        }
        let close = known.iter().map(|known| {
            let name = self.name.to_ascii_lowercase().replace('_', "-");
            let is_bare = known.strip_prefix("x-") == Some(name.trim_start_matches("x-"));
            (
                if is_bare {
                    0
                } else {
                    distance(self.name, known)
                },
                known,
            )
        });
        match close.min().filter(|(distance, _)| *distance <= 2) {
            Some((_, known)) => self.error(format!("unknown key: did you mean {known}?")),
            None => self.error("unknown key: remove it, or start its name with x-"),
        }
    }

    /// The position of the value; `at` is that of its key.
    pub(crate) fn value_at(&self) -> &'a Position {
        &self.node.at
    }

    pub(crate) fn is_null(&self) -> bool {
        matches!(self.node.value, Value::Null)
    }

    pub(crate) fn is_map(&self) -> bool {
        matches!(self.node.value, Value::Map(_))
    }

    pub(crate) fn is_list(&self) -> bool {
        matches!(self.node.value, Value::List(_))
    }

    /// The entries of a mapping.
    pub(crate) fn entries(&self) -> Vec<Self> {
        match &self.node.value {
            Value::Map(entries) => entries.iter().map(|entry| self.child(entry)).collect(),
            Value::Null => Vec::new(),
            Value::List(_) | Value::Scalar { .. } => {
                self.error("expected a mapping, as in KEY: VALUE");
                Vec::new()
            }
        }
    }

    pub(crate) fn entry(&self, name: &str) -> Option<Self> {
        let entry = self.node.entries().iter().find(|entry| entry.key == name)?;
        Some(self.child(entry))
    }

    /// The value at a key with several parts, such as `deploy.mode`.
    pub(crate) fn find(&self, key: &str) -> Option<Self> {
        let mut names = key.split('.');
        names.try_fold(self.clone(), |item, name| item.entry(name))
    }

    fn child(&self, entry: &'a Entry) -> Self {
        let dot = if self.path.is_empty() { "" } else { "." };
        Self::of(entry, format!("{}{dot}{}", self.path, entry.key), self.log)
    }

    /// Calls `visit` with each text in the value, at any depth.
    pub(crate) fn visit_texts(&self, visit: &mut dyn FnMut(&str)) {
        let mut nodes = vec![self.node];
        while let Some(node) = nodes.pop() {
            match &node.value {
                Value::Null => {}
                Value::Scalar { text, .. } => visit(text),
                Value::List(items) => nodes.extend(items),
                Value::Map(entries) => nodes.extend(entries.iter().map(|entry| &entry.value)),
            }
        }
    }

    /// Whether the key asks for nothing. A variable without a value leaves an empty text.
    pub(crate) fn is_empty(&self) -> bool {
        match &self.node.value {
            Value::Null => true,
            Value::Scalar { text, .. } => text.is_empty(),
            Value::List(items) => items.is_empty(),
            Value::Map(entries) => entries.is_empty(),
        }
    }

    /// The entries of a list.
    pub(crate) fn items(&self) -> Vec<Self> {
        match &self.node.value {
            Value::List(items) => {
                let items = items.iter().enumerate().map(|(index, node)| Self {
                    at: &node.at,
                    name: "",
                    path: format!("{}[{index}]", self.path),
                    log: self.log,
                    node,
                });
                items.collect()
            }
            Value::Null => Vec::new(),
            Value::Map(_) | Value::Scalar { .. } => {
                self.error("expected a list, as in [ONE, OTHER]");
                Vec::new()
            }
        }
    }

    /// The text as written, also of numbers and booleans. `None` if there is no value.
    pub(crate) fn text(&self) -> Option<&'a str> {
        match &self.node.value {
            Value::Scalar { text, .. } => Some(text),
            Value::Null => None,
            Value::List(_) | Value::Map(_) => {
                self.error("expected a text");
                None
            }
        }
    }

    /// One text or a list of texts.
    pub(crate) fn one_or_more(&self) -> Vec<Self> {
        if self.is_list() {
            return self.items();
        }
        self.text().map(|_| self.clone()).into_iter().collect()
    }

    pub(crate) fn texts(&self) -> Vec<String> {
        let texts = self.one_or_more();
        texts
            .iter()
            .filter_map(Self::text)
            .map(str::to_owned)
            .collect()
    }

    /// Names with their values: a mapping, or a list of `NAME=VALUE`.
    pub(crate) fn pairs(&self) -> Vec<(String, Option<String>)> {
        if self.is_list() {
            let split = |text: String| match text.split_once('=') {
                Some((name, value)) => (name.to_owned(), Some(value.to_owned())),
                None => (text, None),
            };
            return self.texts().into_iter().map(split).collect();
        }
        let pair = |entry: Self| {
            let value = match &entry.node.value {
                // For YAML these are booleans, which Compose writes in lower case.
                Value::Scalar { text, plain: true }
                    if matches!(text.as_str(), "True" | "TRUE" | "False" | "FALSE") =>
                {
                    Some(text.to_ascii_lowercase())
                }
                _ => entry.text().map(str::to_owned),
            };
            (entry.name.to_owned(), value)
        };
        self.entries().into_iter().map(pair).collect()
    }

    /// The same as [`Self::pairs`]; names without a value have an empty one.
    pub(crate) fn map(&self) -> BTreeMap<String, String> {
        let pairs = self.pairs().into_iter();
        pairs
            .map(|(name, value)| (name, value.unwrap_or_default()))
            .collect()
    }

    /// The same as [`Self::map`], but `True` keeps its case. It is for the settings that a deployment cannot change:
    /// another reading would refuse a file that an earlier release has deployed.
    pub(crate) fn map_as_written(&self) -> BTreeMap<String, String> {
        let mut map = self.map();
        for entry in self.node.entries() {
            if let Some(text) = entry.value.text() {
                map.insert(entry.key.clone(), text.to_owned());
            }
        }
        map
    }

    /// Parses the text; the error of `parse` is reported.
    pub(crate) fn parsed<T, E: Display>(&self, parse: impl Fn(&str) -> Result<T, E>) -> Option<T> {
        parse(self.text()?).map_err(|error| self.error(error)).ok()
    }

    pub(crate) fn number<T: FromStr>(&self) -> Option<T> {
        self.parsed(values::number)
    }

    pub(crate) fn flag(&self) -> Option<bool> {
        self.parsed(values::switch)
    }

    /// A plain number or date whose text Docker changes: it reads `1.10` as 1.1 and `010` as 8.
    pub(crate) fn is_changed_by_docker(&self) -> bool {
        let Value::Scalar { text, plain: true } = &self.node.value else {
            return false;
        };
        let is_octal =
            text.len() > 1 && text.starts_with('0') && text.bytes().all(|b| b.is_ascii_digit());
        let is_number =
            text.starts_with(|c: char| c.is_ascii_digit() || matches!(c, '-' | '+' | '.'));
        let shown = text
            .parse::<f64>()
            .ok()
            .filter(|_| is_number && text.contains(['.', 'e', 'E', '+']));
        let is_of =
            |radix, digits: &str| !digits.is_empty() && digits.chars().all(|c| c.is_digit(radix));
        let has_base = [("0x", 16), ("0o", 8), ("0b", 2)]
            .iter()
            .any(|(prefix, radix)| {
                text.strip_prefix(prefix)
                    .is_some_and(|digits| is_of(*radix, digits))
            });
        let is_grouped =
            is_number && text.contains('_') && text.replace('_', "").parse::<f64>().is_ok();
        let day: Vec<&str> = text
            .split(['T', ' '])
            .next()
            .unwrap_or_default()
            .split('-')
            .collect();
        let is_date = day.len() == 3
            && day[0].len() == 4
            && day.iter().all(|part| is_of(10, part))
            && day[1].len() <= 2
            && day[2].len() <= 2;
        is_octal
            || has_base
            || is_grouped
            || is_date
            || shown.is_some_and(|number| number.to_string() != *text)
    }
}
