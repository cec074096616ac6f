//! Reads YAML into a tree that keeps positions, tags and the text of every scalar.
//!
//! A generic value would turn `1.10` into a number and `yes` into a boolean, and would lose `!reset`. Aliases and merge
//! keys (`<<`) are applied here, as in Compose: before variables, and file by file.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use granit_parser::{Event, Parser, ScalarStyle, ScanError, Span, StrInput, Tag};

use crate::limits::{MAX_DOCUMENTS, MAX_ENTRIES, MAX_KEY_BYTES};
use crate::message::{Log, Position};

/// The maximum depth of an anchored value. With the parser's own limit, this keeps every tree shallow enough for
/// recursive functions.
const MAX_ANCHOR_DEPTH: usize = 64;

/// A value with its position.
#[derive(Debug, Clone)]
pub(crate) struct Node {
    pub(crate) at: Position,
    /// What the value does to the value of an earlier file.
    pub(crate) change: Change,
    pub(crate) value: Value,
    /// Whether it defines an anchor. An alias does not.
    pub(crate) has_anchor: bool,
}

/// The tags of Compose.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Change {
    /// No tag: Compose's rules for the key.
    Merge,
    /// `!reset` removes the key.
    Reset,
    /// `!override` replaces the whole value.
    Override,
}

#[derive(Debug, Clone)]
pub(crate) enum Value {
    Null,
    Scalar {
        text: String,
        /// Whether it is written without quotes or `!!str`, so that YAML may read it as a number or a boolean.
        plain: bool,
    },
    List(Vec<Node>),
    Map(Vec<Entry>),
}

#[derive(Debug, Clone)]
pub(crate) struct Entry {
    /// The position of the key.
    pub(crate) at: Position,
    pub(crate) key: String,
    pub(crate) value: Node,
}

impl Node {
    pub(crate) fn new(at: Position, value: Value) -> Self {
        let change = Change::Merge;
        Self {
            at,
            change,
            value,
            has_anchor: false,
        }
    }

    pub(crate) fn text(&self) -> Option<&str> {
        match &self.value {
            Value::Scalar { text, .. } => Some(text),
            _ => None,
        }
    }

    /// The entries of a mapping; none for other values.
    pub(crate) fn entries(&self) -> &[Entry] {
        match &self.value {
            Value::Map(entries) => entries,
            _ => &[],
        }
    }

    pub(crate) fn keys(&self) -> impl Iterator<Item = &str> {
        self.entries().iter().map(|entry| entry.key.as_str())
    }

    pub(crate) fn get(&self, key: &str) -> Option<&Self> {
        let entry = self.entries().iter().find(|entry| entry.key == key)?;
        Some(&entry.value)
    }

    pub(crate) fn get_mut(&mut self, key: &str) -> Option<&mut Self> {
        let Value::Map(entries) = &mut self.value else {
            return None;
        };
        let entry = entries.iter_mut().find(|entry| entry.key == key)?;
        Some(&mut entry.value)
    }

    /// Removes an entry of a mapping.
    pub(crate) fn take(&mut self, key: &str) -> Option<Entry> {
        let Value::Map(entries) = &mut self.value else {
            return None;
        };
        let index = entries.iter().position(|entry| entry.key == key)?;
        Some(entries.remove(index))
    }

    fn depth(&self) -> usize {
        let inner = match &self.value {
            Value::Null | Value::Scalar { .. } => None,
            Value::List(items) => items.iter().map(Self::depth).max(),
            Value::Map(entries) => entries.iter().map(|entry| entry.value.depth()).max(),
        };
        1 + inner.unwrap_or_default()
    }

    /// What a copy costs: the number of its keys and values, and the bytes of their text.
    pub(crate) fn weight(&self) -> (usize, usize) {
        let add = |sum: (usize, usize), one: (usize, usize)| (sum.0 + one.0, sum.1 + one.1);
        match &self.value {
            Value::Null => (1, 0),
            Value::Scalar { text, .. } => (1, text.len()),
            Value::List(items) => items.iter().map(Self::weight).fold((1, 0), add),
            Value::Map(entries) => entries
                .iter()
                .map(|entry| add((1, entry.key.len()), entry.value.weight()))
                .fold((1, 0), add),
        }
    }
}

/// Parses the documents of a file; there is at least one. Errors go to `log`; `None` if the text is not YAML.
pub(crate) fn parse(file: &Arc<str>, text: &str, log: &Log) -> Option<Vec<Node>> {
    log.spend(&Position::whole_file(Arc::clone(file)), "", 0, text.len())?;
    log.no_break_spaces
        .borrow_mut()
        .extend(no_break_space(file, text));
    let mut reader = Reader {
        parser: Parser::new_from_str(text),
        file,
        log,
        anchors: HashMap::new(),
    };
    match reader.documents() {
        Ok(documents) => Some(documents),
        Err(Stopped(at, text)) => {
            log.error(&at, "", text);
            None
        }
    }
}

/// The first no-break space where YAML needs a space. Text from a web page has them, and they become part of a key or a value.
fn no_break_space(file: &Arc<str>, text: &str) -> Option<Position> {
    text.lines().zip(1..).find_map(|(content, line)| {
        let (before, _) = content.split_once('\u{a0}')?;
        let before_spaces = before.trim_end();
        let is_syntax = before_spaces.is_empty() || before_spaces.ends_with([':', '-']);
        (is_syntax && !before.trim_start().starts_with('#')).then(|| Position {
            file: Arc::clone(file),
            line,
            column: before.chars().count() + 1,
        })
    })
}

struct Reader<'a> {
    parser: Parser<'a, StrInput<'a>>,
    file: &'a Arc<str>,
    log: &'a Log,
    anchors: HashMap<usize, Node>,
}

/// An error after which the rest of the file cannot be read.
struct Stopped(Position, String);

impl<'a> Reader<'a> {
    fn documents(&mut self) -> Result<Vec<Node>, Stopped> {
        let mut documents = Vec::new();
        while let Some(next) = self.parser.next() {
            let (event, span) = next.map_err(|error| self.syntax(&error))?;
            match event {
                Event::StreamStart { .. }
                | Event::StreamEnd { .. }
                | Event::DocumentStart { .. }
                | Event::DocumentEnd { .. } => {}
                _ if documents.len() == MAX_DOCUMENTS => {
                    let text = format!(
                        "the file has more than {MAX_DOCUMENTS} YAML documents: merge some of them"
                    );
                    return Err(Stopped(self.at(&span), text));
                }
                event => documents.push(self.node(event, &span)?),
            }
        }
        if documents.is_empty() {
            documents.push(Node::new(self.position(1, 0), Value::Null));
        }
        Ok(documents)
    }

    fn spend(&self, at: &Position, (values, bytes): (usize, usize)) -> Result<(), Stopped> {
        let spent = self.log.budget.spend(values, bytes);
        spent.map_err(|text| Stopped(at.clone(), text))
    }

    fn next(&mut self) -> Result<(Event<'a>, Span), Stopped> {
        match self.parser.next() {
            Some(Ok(next)) => Ok(next),
            Some(Err(error)) => Err(self.syntax(&error)),
            None => Err(Stopped(
                self.position(1, 0),
                "the file ends too early".to_owned(),
            )),
        }
    }

    fn node(&mut self, event: Event<'_>, span: &Span) -> Result<Node, Stopped> {
        let at = self.at(span);
        self.spend(&at, (1, 0))?;
        let (anchor, tag, value) = match event {
            Event::Alias { anchor_id, .. } => return self.copy(anchor_id, at),
            Event::Scalar {
                value,
                style,
                anchor_id,
                tag,
                ..
            } => {
                let plain = matches!(style, ScalarStyle::Plain { .. });
                let is_text = tag.as_ref().is_some_and(|tag| tag.suffix() == "str");
                let value = match &*value {
                    "" | "~" | "null" | "Null" | "NULL" if plain && !is_text => Value::Null,
                    text => Value::Scalar {
                        text: text.to_owned(),
                        plain: plain && !is_text,
                    },
                };
                (anchor_id, self.change(tag.as_deref(), &at), value)
            }
            Event::SequenceStart { anchor_id, tag, .. } => {
                let change = self.change(tag.as_deref(), &at);
                (anchor_id, change, Value::List(self.list()?))
            }
            Event::MappingStart { anchor_id, tag, .. } => {
                let change = self.change(tag.as_deref(), &at);
                (anchor_id, change, Value::Map(self.map()?))
            }
            _ => return Err(Stopped(at, "expected a value".to_owned())),
        };
        let mut node = Node {
            at,
            change: tag,
            value,
            has_anchor: false,
        };
        if anchor != 0 {
            if node.depth() > MAX_ANCHOR_DEPTH {
                let text =
                    format!("an anchor has more than {MAX_ANCHOR_DEPTH} levels: use fewer of them");
                return Err(Stopped(node.at, text));
            }
            self.spend(&node.at, node.weight())?;
            self.anchors.insert(anchor, node.clone());
            node.has_anchor = true;
        }
        Ok(node)
    }

    fn copy(&mut self, anchor: usize, at: Position) -> Result<Node, Stopped> {
        let Some(node) = self.anchors.get(&anchor) else {
            return Err(Stopped(
                at,
                "the YAML alias is inside the anchor that it refers to: move the alias out of the \
                 anchor"
                    .to_owned(),
            ));
        };
        self.spend(&at, node.weight())?;
        self.log.aliased.borrow_mut().insert(node.at.clone());
        Ok(node.clone())
    }

    fn list(&mut self) -> Result<Vec<Node>, Stopped> {
        let mut items = Vec::new();
        loop {
            match self.next()? {
                (Event::SequenceEnd { .. }, _) => return Ok(items),
                (_, span) if items.len() == MAX_ENTRIES => return Err(self.too_long(&span)),
                (event, span) => items.push(self.node(event, &span)?),
            }
        }
    }

    fn map(&mut self) -> Result<Vec<Entry>, Stopped> {
        let mut entries: Vec<Entry> = Vec::new();
        let mut merged: Vec<Node> = Vec::new();
        let mut lines: HashMap<String, usize> = HashMap::new();
        loop {
            let (event, span) = self.next()?;
            if matches!(event, Event::MappingEnd { .. }) {
                break;
            }
            if entries.len() == MAX_ENTRIES {
                return Err(self.too_long(&span));
            }
            let key = self.node(event, &span)?;
            let (event, span) = self.next()?;
            let value = self.node(event, &span)?;
            let (text, plain) = match key.value {
                Value::Scalar { text, plain } => (text, plain),
                Value::Null => (String::new(), false),
                Value::List(_) | Value::Map(_) => {
                    return Err(Stopped(
                        key.at,
                        "a key must be a string: put a value that begins with {{ in single quotes"
                            .to_owned(),
                    ));
                }
            };
            if text.len() > MAX_KEY_BYTES {
                let text = format!("the key is longer than {MAX_KEY_BYTES} bytes: shorten it");
                return Err(Stopped(key.at, text));
            }
            if plain && text == "<<" {
                if !merged.is_empty() {
                    let text = "the key is given twice in one mapping: write <<: [*one, *other]";
                    self.log.error(&key.at, "<<", text);
                }
                merged.push(value);
                continue;
            }
            if let Some(first) = lines.get(&text) {
                let message =
                    format!("the key is given twice, first in line {first}: remove one of them");
                self.log.error(&key.at, &text, message);
                continue;
            }
            lines.insert(text.clone(), key.at.line);
            entries.push(Entry {
                at: key.at,
                key: text,
                value,
            });
        }
        let mut keys: HashSet<String> = lines.into_keys().collect();
        for mapping in merged {
            self.merge(&mut entries, &mut keys, mapping);
        }
        Ok(entries)
    }

    fn too_long(&self, span: &Span) -> Stopped {
        let text =
            format!("a list or mapping has more than {MAX_ENTRIES} entries: use fewer of them");
        Stopped(self.at(span), text)
    }

    /// Adds the entries of other mappings. An entry that exists already wins, and of two others the first one.
    fn merge(&self, entries: &mut Vec<Entry>, keys: &mut HashSet<String>, from: Node) {
        match from.value {
            Value::Map(others) => {
                entries.extend(
                    others
                        .into_iter()
                        .filter(|other| keys.insert(other.key.clone())),
                );
            }
            Value::List(maps) => {
                for map in maps {
                    self.merge(entries, keys, map);
                }
            }
            Value::Null => {}
            Value::Scalar { .. } => {
                let text = "<< merges mappings: specify the anchor of a mapping, as in <<: *common";
                self.log.error(&from.at, "<<", text);
            }
        }
    }

    fn change(&self, tag: Option<&Tag>, at: &Position) -> Change {
        match tag.map(|tag| (tag.handle(), tag.suffix())) {
            Some(("!", "reset")) => Change::Reset,
            Some(("!", "override")) => Change::Override,
            Some(("!", name)) if !name.is_empty() => {
                let text = format!("unknown tag !{name}: expected !reset or !override");
                self.log.error(at, "", text);
                Change::Merge
            }
            _ => Change::Merge,
        }
    }

    fn at(&self, span: &Span) -> Position {
        self.position(span.start.line(), span.start.col())
    }

    /// Converts the parser's position: it counts lines from 1 and columns from 0.
    fn position(&self, line: usize, column: usize) -> Position {
        Position {
            file: Arc::clone(self.file),
            line,
            column: column + 1,
        }
    }

    fn syntax(&self, error: &ScanError) -> Stopped {
        let at = self.position(error.marker().line(), error.marker().col());
        Stopped(at, format!("invalid YAML: {}", error.info()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Aliases that double the size, or the depth, with each line.
    #[test]
    fn aliases_cannot_fill_the_memory_or_the_stack() {
        let check = |item: fn(usize) -> String, lines: usize, expected: &str| {
            let lines = (1..lines).map(|line| format!("a{line}: &a{line} {}\n", item(line - 1)));
            let text = format!("a0: &a0 [x]\n{}", lines.collect::<String>());
            let log = Log::default();
            assert!(parse(&"f".into(), &text, &log).is_none());
            let error = log.finish().unwrap_err().to_string();
            assert!(error.contains(expected), "{error}");
        };
        check(
            |last| format!("[*a{last}, *a{last}]"),
            40,
            "more than 300000 keys and values",
        );
        check(|last| format!("[*a{last}]"), 100, "more than 64 levels");
    }
}
