//! Merges by Compose's rules: a later file changes the earlier ones, and a service the one that it extends.

use std::collections::{BTreeMap, BTreeSet};

use crate::message::Position;
use crate::yaml::{Change, Entry, Node, Value};

/// The place of a value, as far as the rules depend on it. The last key alone would confuse a service or a variable
/// named `dns` with the setting.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Place {
    Document,
    Services,
    Service,
    /// A mapping, or the text of its key `context`.
    Build,
    Healthcheck,
    /// A mapping without own rules, but with `labels`.
    Labelled,
    /// Networks, volumes, secrets or configs at the top of the file.
    Definitions,
    Ipam,
    Logging,
    /// The later value replaces the earlier one, even if it is null.
    Replaced,
    /// A mapping or a list of `KEY=VALUE`, whose values are replaced.
    Pairs,
    /// A mapping or a list of names, whose values are merged.
    Names,
    Dependencies,
    Hosts,
    /// One text or a list of texts.
    Texts,
    /// Mappings are merged, lists are joined, and single values are replaced.
    Other,
}

impl Place {
    fn below(self, key: &str) -> Self {
        match (self, key) {
            (Self::Document, "services" | "jobs") => Self::Services,
            (Self::Document, "networks" | "volumes" | "secrets" | "configs") => Self::Definitions,
            (Self::Services, _) => Self::Service,
            (Self::Definitions, _) | (Self::Service, "deploy") => Self::Labelled,
            (Self::Labelled, "ipam") => Self::Ipam,
            (Self::Service, "command" | "entrypoint")
            | (Self::Healthcheck, "test")
            | (Self::Ipam, "config")
            | (Self::Pairs, _) => Self::Replaced,
            (Self::Service, "annotations" | "environment" | "labels" | "sysctls" | "ulimits")
            | (Self::Labelled, "labels") => Self::Pairs,
            (Self::Service, "dns" | "dns_opt" | "dns_search" | "env_file" | "tmpfs") => Self::Texts,
            (Self::Service, "build") => Self::Build,
            (Self::Build, "additional_contexts" | "args" | "labels" | "ssh" | "ulimits") => {
                Self::Pairs
            }
            (Self::Service, "triggers") => Self::Pairs,
            (Self::Service, "healthcheck") => Self::Healthcheck,
            (Self::Service, "logging") => Self::Logging,
            (Self::Service, "networks") => Self::Names,
            (Self::Service, "depends_on") => Self::Dependencies,
            (Self::Service | Self::Build, "extra_hosts") => Self::Hosts,
            _ => Self::Other,
        }
    }
}

/// Merges `later` into `earlier`. The tags of `later` stay in the result until [`apply_tags`] is called.
pub(crate) fn merge(place: Place, earlier: Node, later: Node) -> Node {
    if replaces(place, &later) {
        return later;
    }
    if matches!(later.value, Value::Null) {
        return earlier;
    }
    let at = later.at.clone();
    let value = match (place, earlier.value, later.value) {
        (_, Value::Null, later) => later,
        (Place::Texts, first, second) => {
            let both = [(earlier.at, first), (later.at, second)].map(|(at, value)| match value {
                Value::List(items) => items,
                value => vec![Node::new(at, value)],
            });
            Value::List(both.into_iter().flatten().collect())
        }
        (Place::Build, first, second) => Value::Map(mappings(
            place,
            build(earlier.at, first),
            build(later.at, second),
        )),
        // Where a mapping belongs, the reader of the merged file reports the single value.
        (_, _, later @ Value::Scalar { .. }) => later,
        (Place::Hosts, earlier, later) => Value::Map(hosts(earlier, later)),
        // The short form means the default condition, so it replaces an earlier one.
        (Place::Dependencies, earlier, later @ Value::List(_)) => {
            Value::Map(mappings(Place::Pairs, pairs(earlier), pairs(later)))
        }
        (Place::Pairs | Place::Names | Place::Dependencies, earlier, later) => {
            Value::Map(mappings(place, pairs(earlier), pairs(later)))
        }
        // The options belong to the driver.
        (Place::Logging, Value::Map(earlier), Value::Map(later))
            if is_other_driver(&earlier, &later) =>
        {
            Value::Map(later)
        }
        (_, Value::Map(earlier), Value::Map(later)) => Value::Map(mappings(place, earlier, later)),
        (_, Value::List(earlier), Value::List(later)) => {
            Value::List(earlier.into_iter().chain(later).collect())
        }
        (_, _, later) => later,
    };
    Node::new(at, value)
}

/// Removes what `!reset` marks, and the marks of `!override`. Tags change only what came before their file.
pub(crate) fn apply_tags(node: &mut Node) {
    node.change = Change::Merge;
    match &mut node.value {
        Value::Map(entries) => {
            entries.retain(|entry| entry.value.change != Change::Reset);
            for entry in entries {
                apply_tags(&mut entry.value);
            }
        }
        Value::List(items) => {
            items.retain(|item| item.change != Change::Reset);
            items.iter_mut().for_each(apply_tags);
        }
        Value::Null | Value::Scalar { .. } => {}
    }
}

fn replaces(place: Place, later: &Node) -> bool {
    later.change != Change::Merge || place == Place::Replaced
}

/// The entries of `build`, also in its short form.
fn build(at: Position, value: Value) -> Vec<Entry> {
    match value {
        Value::Map(entries) => entries,
        value => vec![Entry {
            key: "context".to_owned(),
            value: Node::new(at.clone(), value),
            at,
        }],
    }
}

fn is_other_driver(earlier: &[Entry], later: &[Entry]) -> bool {
    let [earlier, later] = [earlier, later].map(|logging| {
        let driver = logging.iter().find(|entry| entry.key == "driver")?;
        driver.value.text()
    });
    earlier.is_some() && later.is_some() && earlier != later
}

/// Merges the entries by their keys. A list may name a key twice, and then its last entry counts.
fn mappings(place: Place, earlier: Vec<Entry>, later: Vec<Entry>) -> Vec<Entry> {
    let mut merged: Vec<Entry> = Vec::new();
    let mut indexes: BTreeMap<String, usize> = BTreeMap::new();
    for entry in earlier.into_iter().chain(later) {
        let index = *indexes.entry(entry.key.clone()).or_insert(merged.len());
        let Some(known) = merged.get_mut(index) else {
            merged.push(entry);
            continue;
        };
        let place = place.below(&entry.key);
        // The entry keeps its position too, whose file says what a relative path means.
        if matches!(entry.value.value, Value::Null) && !replaces(place, &entry.value) {
            continue;
        }
        let empty = Node::new(entry.at.clone(), Value::Null);
        let earlier = std::mem::replace(&mut known.value, empty);
        known.value = merge(place, earlier, entry.value);
        known.at = entry.at;
    }
    merged
}

/// A name may have several addresses, so the later ones are added.
fn hosts(earlier: Value, later: Value) -> Vec<Entry> {
    let [mut earlier, mut later] = [earlier, later].map(|hosts| split(hosts, &['=', ':']));
    let tagged = later.iter().filter(|one| one.value.change != Change::Merge);
    let tagged: BTreeSet<&str> = tagged.map(|one| one.key.as_str()).collect();
    earlier.retain(|one| !tagged.contains(one.key.as_str()));
    let pair = |one: &Entry| Some((one.key.clone(), one.value.text()?.to_owned()));
    let known: BTreeSet<(String, String)> = earlier.iter().filter_map(pair).collect();
    later.retain(|one| pair(one).is_none_or(|pair| !known.contains(&pair)));
    earlier.extend(later);
    earlier
}

/// The entries of a mapping, also if it is written as a list.
fn pairs(value: Value) -> Vec<Entry> {
    split(value, &['='])
}

fn split(value: Value, separators: &[char]) -> Vec<Entry> {
    let pair = |at: Position, text: &str| {
        let (key, value) = match text.split_once(separators) {
            // YAML's rules for numbers and booleans do not apply to a part of a text.
            Some((key, text)) => (
                key,
                Value::Scalar {
                    text: text.to_owned(),
                    plain: false,
                },
            ),
            None => (text, Value::Null),
        };
        Entry {
            key: key.to_owned(),
            value: Node::new(at.clone(), value),
            at,
        }
    };
    match value {
        Value::Map(entries) => entries,
        Value::List(items) => {
            let items = items.into_iter().filter_map(|item| match &item.value {
                _ if item.change == Change::Reset => None,
                Value::Null => None,
                Value::Scalar { text, .. } => Some(pair(item.at.clone(), text)),
                // The reader of the merged file reports this mistake.
                Value::List(_) | Value::Map(_) => Some(Entry {
                    at: item.at.clone(),
                    key: String::new(),
                    value: item,
                }),
            });
            items.collect()
        }
        Value::Null | Value::Scalar { .. } => Vec::new(),
    }
}
