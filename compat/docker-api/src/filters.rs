//! The parameter `filters` of lists.

use std::collections::BTreeMap;

use serde_json::Value;

use crate::error::{ApiError, Result};

/// The wanted values of each key.
#[derive(Debug, Default)]
pub(crate) struct Filters(BTreeMap<String, Vec<String>>);

impl Filters {
    /// Clients in Go send `{"label": {"a": true}}`, and others `{"label": ["a"]}`.
    pub(crate) fn parse(text: &str) -> Result<Self> {
        if text.is_empty() {
            return Ok(Self::default());
        }
        let entry = |(key, values): (String, Value)| match values {
            Value::Object(values) => Some((key, values.keys().cloned().collect())),
            values => Some((key, serde_json::from_value(values).ok()?)),
        };
        let given = serde_json::from_str::<BTreeMap<_, _>>(text).ok();
        let filters = given.and_then(|given| given.into_iter().map(entry).collect());
        filters
            .map(Self)
            .ok_or_else(|| ApiError::invalid("invalid filter"))
    }

    /// Refuses all other keys.
    pub(crate) fn only(self, known: &[&str]) -> Result<Self> {
        match self.0.keys().find(|key| !known.contains(&key.as_str())) {
            Some(key) => Err(ApiError::invalid(format!("invalid filter '{key}'"))),
            None => Ok(self),
        }
    }

    /// Makes the values of a key lower case.
    pub(crate) fn lowercase(mut self, key: &str) -> Self {
        for value in self.0.get_mut(key).into_iter().flatten() {
            value.make_ascii_lowercase();
        }
        self
    }

    /// Refuses all other values of a key.
    pub(crate) fn among(self, key: &str, known: &[&str]) -> Result<Self> {
        match self
            .values(key)
            .iter()
            .find(|value| !known.contains(&value.as_str()))
        {
            Some(value) => Err(ApiError::invalid(format!(
                "Invalid {key} filter: '{value}'"
            ))),
            None => Ok(self),
        }
    }

    pub(crate) fn values(&self, key: &str) -> &[String] {
        self.0.get(key).map_or(&[], Vec::as_slice)
    }

    /// Whether the key is absent, or one of its values fits.
    pub(crate) fn any(&self, key: &str, fits: impl Fn(&str) -> bool) -> bool {
        self.values(key).is_empty() || self.values(key).iter().any(|wanted| fits(wanted))
    }

    pub(crate) fn equals(&self, key: &str, found: &str) -> bool {
        self.any(key, |wanted| wanted == found)
    }

    /// Applies the filters `id` and `name`, which are prefixes.
    pub(crate) fn names(&self, id: &str, name: &str) -> bool {
        self.any("id", |wanted| id.starts_with(wanted))
            && self.any("name", |wanted| name.starts_with(wanted))
    }

    /// Whether the labels have all values of the key, each `NAME` or `NAME=VALUE`.
    pub(crate) fn labels(&self, key: &str, labels: &BTreeMap<String, String>) -> bool {
        self.values(key)
            .iter()
            .all(|wanted| match wanted.split_once('=') {
                Some((name, value)) => labels.get(name).is_some_and(|found| found == value),
                None => labels.contains_key(wanted),
            })
    }
}
