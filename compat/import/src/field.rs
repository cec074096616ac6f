//! Reads JSON, and remembers which values were read.

use std::cell::RefCell;
use std::collections::BTreeSet;

use serde_json::Value;
use swarmlet_core::model::printable;

/// The length of a value in a warning.
const SHOWN_CHARS: usize = 100;

/// A JSON document, with the addresses of its values that were read.
#[derive(Debug, Default)]
pub(crate) struct Input {
    json: Value,
    used: RefCell<BTreeSet<usize>>,
}

impl Input {
    pub(crate) fn new(json: Value) -> Self {
        Self {
            json,
            used: RefCell::default(),
        }
    }

    pub(crate) fn root(&self) -> Field<'_> {
        Field {
            value: &self.json,
            path: String::new(),
            input: self,
        }
    }
}

/// A place in an [`Input`]. An absent value is `null`. A value of an unexpected type reads as absent, and stays unused.
#[derive(Debug, Clone)]
pub(crate) struct Field<'a> {
    value: &'a Value,
    pub(crate) path: String,
    input: &'a Input,
}

impl<'a> Field<'a> {
    /// Follows keys that are separated by `/`. Their case does not matter, as for Terraform and for Docker.
    pub(crate) fn get(&self, keys: &str) -> Self {
        keys.split('/').fold(self.clone(), |field, key| {
            let mut entries = field.value.as_object().into_iter().flatten();
            let found = entries.find(|(name, _)| name.eq_ignore_ascii_case(key));
            field.child(key, found.map_or(&Value::Null, |(_, value)| value))
        })
    }

    /// A value that the input does not have.
    pub(crate) fn absent(&self) -> Self {
        self.child("", &Value::Null)
    }

    fn child(&self, key: &str, value: &'a Value) -> Self {
        let dot = if self.path.is_empty() { "" } else { "." };
        Self {
            value,
            path: format!("{}{dot}{key}", self.path),
            input: self.input,
        }
    }

    pub(crate) fn items(&self) -> Vec<Self> {
        let items = self.value.as_array().into_iter().flatten().enumerate();
        let item = |(index, value)| Self {
            value,
            path: format!("{}[{index}]", self.path),
            input: self.input,
        };
        items.map(item).collect()
    }

    pub(crate) fn entries(&self) -> Vec<(&'a str, Self)> {
        let entries = self.value.as_object().into_iter().flatten();
        entries
            .map(|(key, value)| (key.as_str(), self.child(key, value)))
            .collect()
    }

    /// The value, which does not count as read.
    pub(crate) fn peek(&self) -> &'a Value {
        self.value
    }

    pub(crate) fn exists(&self) -> bool {
        !self.value.is_null()
    }

    /// Counts the value as read if `parse` accepts it.
    pub(crate) fn read<T>(&self, parse: impl FnOnce(&'a Value) -> Option<T>) -> Option<T> {
        parse(self.value).inspect(|_| self.ignore())
    }

    /// A text that is not empty.
    pub(crate) fn text(&self) -> Option<&'a str> {
        self.read(Value::as_str).filter(|text| !text.is_empty())
    }

    /// Any text. Files that people wrote also have numbers and booleans in its place.
    pub(crate) fn scalar(&self) -> Option<String> {
        self.read(|value| match value {
            Value::String(text) => Some(text.clone()),
            Value::Number(_) | Value::Bool(_) => Some(value.to_string()),
            _ => None,
        })
    }

    pub(crate) fn texts(&self) -> Vec<String> {
        self.items().iter().filter_map(Self::scalar).collect()
    }

    /// An object of texts.
    pub(crate) fn pairs(&self) -> Vec<(&'a str, String)> {
        let entries = self.entries().into_iter();
        entries
            .filter_map(|(key, field)| Some((key, field.scalar()?)))
            .collect()
    }

    pub(crate) fn number(&self) -> Option<i64> {
        self.read(|value| value.as_i64().or_else(|| value.as_str()?.parse().ok()))
    }

    /// A number above zero. Both systems write zero for "not set".
    pub(crate) fn amount(&self) -> Option<i64> {
        self.number().filter(|number| *number > 0)
    }

    pub(crate) fn flag(&self) -> Option<bool> {
        self.read(|value| value.as_bool().or_else(|| value.as_str()?.parse().ok()))
    }

    pub(crate) fn is_on(&self) -> bool {
        self.flag() == Some(true)
    }

    /// Whether the value is this word. Any other value stays unused.
    pub(crate) fn is(&self, word: &str) -> bool {
        self.read(|value| {
            value
                .as_str()
                .filter(|text| text.eq_ignore_ascii_case(word))
        })
        .is_some()
    }

    /// Counts the value and all below it as read.
    pub(crate) fn ignore(&self) {
        self.input.used.borrow_mut().insert(self.address());
    }

    /// Calls `reader`, and then forgets which values of this input it has read.
    pub(crate) fn forget_reads_of(&self, reader: impl FnOnce()) {
        let before = self.input.used.borrow().clone();
        reader();
        self.input.used.replace(before);
    }

    /// Ignores the keys of a list that is separated by spaces.
    pub(crate) fn ignore_keys(&self, keys: &str) {
        keys.split_whitespace()
            .for_each(|key| self.get(key).ignore());
    }

    fn address(&self) -> usize {
        std::ptr::from_ref(self.value).addr()
    }

    fn children(&self) -> Vec<Self> {
        let entries = self.entries().into_iter().map(|(_, field)| field);
        entries.chain(self.items()).collect()
    }

    fn is_used(&self) -> bool {
        self.input.used.borrow().contains(&self.address())
    }

    fn is_touched(&self) -> bool {
        self.exists() && (self.is_used() || self.children().iter().any(Self::is_touched))
    }

    fn is_blank(&self) -> bool {
        match self.value {
            Value::Null | Value::Bool(false) => true,
            Value::String(text) => text.is_empty(),
            Value::Array(_) | Value::Object(_) => self.children().iter().all(Self::is_blank),
            Value::Bool(true) | Value::Number(_) => false,
        }
    }

    /// A warning for each value that nothing has read. These values then count as read.
    pub(crate) fn take_unused(&self) -> Vec<String> {
        if self.is_used() || self.is_blank() {
            return Vec::new();
        }
        if self.is_touched() {
            return self.children().iter().flat_map(Self::take_unused).collect();
        }
        self.ignore();
        let text = self.value.to_string();
        let cut = if text.chars().count() > SHOWN_CHARS {
            "…"
        } else {
            ""
        };
        vec![format!(
            "{} is not imported: {:.SHOWN_CHARS$}{cut}",
            self.path,
            printable(&text)
        )]
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn values_that_nothing_has_read_are_named_once() {
        let input = Input::new(json!({
            "cpu": "${cpu}", "Memory": "64", "new": {"a": 1, "b": 2}, "off": false, "none": [], "zero": 0,
            "list": [{"name": "n", "mode": "m"}],
        }));
        let root = input.root();
        assert_eq!(
            (root.get("cpu").number(), root.get("memory").number()),
            (None, Some(64))
        );
        assert_eq!(root.get("list").items()[0].get("name").text(), Some("n"));
        root.get("new/absent").ignore();
        let expected = [
            "cpu is not imported: \"${cpu}\"",
            "list[0].mode is not imported: \"m\"",
            "new is not imported: {\"a\":1,\"b\":2}",
            "zero is not imported: 0",
        ];
        assert_eq!(root.take_unused(), expected);
        assert_eq!(root.take_unused(), [""; 0]);
    }
}
