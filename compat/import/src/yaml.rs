//! A Compose file as a tree, and its text. No library for YAML writes comments.

use std::fmt::Write as _;

use swarmlet_core::model::{printable, printable_lines};

/// Comments wrap here, and a longer list gets a line for each item.
const WIDTH: usize = 100;

/// A value of a Compose file.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) enum Node {
    /// The key is left out.
    #[default]
    Absent,
    /// The key stands alone.
    Null,
    /// A text that Compose must not change.
    Text(String),
    /// A number, a boolean or a text with a variable, as it stands in the file.
    Source(String),
    List(Vec<Node>),
    Map(Mapping),
}

impl From<&str> for Node {
    fn from(text: &str) -> Self {
        Self::Text(text.to_owned())
    }
}

impl From<String> for Node {
    fn from(text: String) -> Self {
        Self::Text(text)
    }
}

impl From<i64> for Node {
    fn from(number: i64) -> Self {
        Self::Source(number.to_string())
    }
}

/// False is the default of every switch, so it is left out.
impl From<bool> for Node {
    fn from(is_on: bool) -> Self {
        is_on.then(|| Self::Source("true".to_owned())).into()
    }
}

impl From<Mapping> for Node {
    fn from(mapping: Mapping) -> Self {
        Self::Map(mapping)
    }
}

impl<T: Into<Node>> From<Option<T>> for Node {
    fn from(value: Option<T>) -> Self {
        value.map_or(Self::Absent, Into::into)
    }
}

impl<T: Into<Node>> From<Vec<T>> for Node {
    fn from(items: Vec<T>) -> Self {
        Self::List(items.into_iter().map(Into::into).collect())
    }
}

impl Node {
    fn is_empty(&self) -> bool {
        match self {
            Self::Absent => true,
            Self::List(items) => items.is_empty(),
            Self::Map(mapping) => mapping.entries.iter().all(Entry::is_empty),
            Self::Null | Self::Text(_) | Self::Source(_) => false,
        }
    }

    /// The YAML of a scalar. `None` for a list, a mapping, or a key without a value.
    fn inline(&self) -> Option<String> {
        match self {
            Self::Text(text) => Some(quoted(&text.replace('$', "$$"))),
            Self::Source(text) => Some(text.clone()),
            _ => None,
        }
    }
}

/// Keys in the order of their first use, with warnings between them. A key with an empty value is not printed.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct Mapping {
    entries: Vec<Entry>,
}

#[derive(Debug, Clone, PartialEq)]
enum Entry {
    Key(String, Node),
    Warning(String),
}

impl Entry {
    fn is_empty(&self) -> bool {
        matches!(self, Self::Key(_, node) if node.is_empty())
    }
}

impl<K: AsRef<str>, V: Into<Node>> FromIterator<(K, V)> for Mapping {
    fn from_iter<T: IntoIterator<Item = (K, V)>>(pairs: T) -> Self {
        let mut mapping = Self::default();
        for (key, value) in pairs {
            *mapping.entry(key.as_ref()) = value.into();
        }
        mapping
    }
}

impl Mapping {
    /// The value of a key that may contain dots.
    pub(crate) fn entry(&mut self, key: &str) -> &mut Node {
        if self.get(key).is_none() {
            self.entries.push(Entry::Key(key.to_owned(), Node::Absent));
        }
        let found = self.entries.iter_mut().find_map(|entry| match entry {
            Entry::Key(name, node) if name == key => Some(node),
            _ => None,
        });
        found.expect("the key was just added")
    }

    pub(crate) fn get(&self, key: &str) -> Option<&Node> {
        self.entries.iter().find_map(|entry| match entry {
            Entry::Key(name, node) if name == key => Some(node),
            _ => None,
        })
    }

    /// The keys of the mapping at a key; none for another value.
    pub(crate) fn keys_at(&self, key: &str) -> Vec<&str> {
        let Some(Node::Map(inner)) = self.get(key) else {
            return Vec::new();
        };
        let keys = inner.entries.iter().filter_map(|entry| match entry {
            Entry::Key(name, _) => Some(name.as_str()),
            Entry::Warning(_) => None,
        });
        keys.collect()
    }

    /// Whether a key other than a comment would be printed.
    pub(crate) fn has_keys(&self) -> bool {
        self.entries.iter().any(|entry| match entry {
            Entry::Key(_, Node::Map(inner)) => inner.has_keys(),
            Entry::Key(_, node) => !node.is_empty(),
            Entry::Warning(_) => false,
        })
    }

    /// The mapping at a key that may contain dots.
    pub(crate) fn child(&mut self, key: &str) -> &mut Self {
        let node = self.entry(key);
        if !matches!(node, Node::Map(_)) {
            *node = Self::default().into();
        }
        match node {
            Node::Map(mapping) => mapping,
            _ => unreachable!("it was just made a mapping"),
        }
    }

    fn place(&mut self, path: &str) -> &mut Node {
        match path.split_once('.') {
            Some((key, rest)) => self.child(key).place(rest),
            None => self.entry(path),
        }
    }

    /// Sets a value at a path such as `deploy.replicas`, unless the value is empty.
    pub(crate) fn set(&mut self, path: &str, value: impl Into<Node>) {
        let value = value.into();
        if !value.is_empty() {
            *self.place(path) = value;
        }
    }

    /// Adds an item to the list at a path, unless the list has it.
    pub(crate) fn push(&mut self, path: &str, item: impl Into<Node>) {
        match (self.place(path), item.into()) {
            (Node::List(items), item) if items.contains(&item) => {}
            (Node::List(items), item) => items.push(item),
            (place, item) => *place = Node::List(vec![item]),
        }
    }

    /// Adds a comment before the next new key.
    pub(crate) fn warn(&mut self, text: impl AsRef<str>) {
        let warning = Entry::Warning(printable(text.as_ref()).into_owned());
        if !self.entries.contains(&warning) {
            self.entries.push(warning);
        }
    }

    /// Adds a comment above a key.
    pub(crate) fn warn_at(&mut self, key: &str, text: impl AsRef<str>) {
        self.entry(key);
        let (length, is_key) = (
            self.entries.len(),
            |entry: &Entry| matches!(entry, Entry::Key(name, _) if name == key),
        );
        self.warn(text);
        if let Some(position) = self
            .entries
            .iter()
            .position(is_key)
            .filter(|_| self.entries.len() > length)
        {
            self.entries[position..].rotate_right(1);
        }
    }

    /// Adds comments above all keys.
    pub(crate) fn warn_all(&mut self, texts: Vec<String>) {
        let first = self
            .entries
            .iter()
            .position(|entry| matches!(entry, Entry::Key(..)))
            .unwrap_or(self.entries.len());
        self.entries.splice(
            first..first,
            texts
                .iter()
                .map(|text| Entry::Warning(printable(text).into_owned())),
        );
    }

    /// The text of the file, and its comments with their keys.
    pub(crate) fn render(&self) -> (String, Vec<String>) {
        let mut printer = Printer::default();
        printer.mapping(&self.entries, 0, "");
        (printer.text, printer.warnings)
    }
}

#[derive(Default)]
struct Printer {
    text: String,
    warnings: Vec<String>,
}

impl Printer {
    fn line(&mut self, indent: usize, text: &str) {
        let indent = if text.is_empty() { 0 } else { indent };
        // Writing to a string cannot fail.
        let _ = writeln!(self.text, "{:indent$}{text}", "");
    }

    fn mapping(&mut self, entries: &[Entry], indent: usize, path: &str) {
        let entries = entries.iter().filter(|entry| !entry.is_empty());
        for (index, entry) in entries.enumerate() {
            match entry {
                Entry::Warning(text) => self.comment(text, indent, path),
                Entry::Key(key, node) => {
                    if index > 0 && matches!(path, "" | "services") {
                        self.line(0, "");
                    }
                    let dot = if path.is_empty() { "" } else { "." };
                    self.value(
                        &format!("{}:", quoted(key)),
                        node,
                        indent,
                        &format!("{path}{dot}{key}"),
                    );
                }
            }
        }
    }

    fn comment(&mut self, text: &str, indent: usize, path: &str) {
        let separator = if path.is_empty() { "" } else { ": " };
        self.warnings.push(format!("{path}{separator}{text}"));
        let mut line = "# WARNING:".to_owned();
        for word in text.split(' ') {
            // A command stays on one line, so that it can be copied.
            if indent + line.len() + word.len() >= WIDTH
                && line.matches('`').count().is_multiple_of(2)
            {
                self.line(indent, &std::mem::replace(&mut line, "#".to_owned()));
            }
            line.push(' ');
            line.push_str(word);
        }
        self.line(indent, &line);
    }

    /// `lead` is `KEY:` or `-`.
    fn value(&mut self, lead: &str, node: &Node, indent: usize, path: &str) {
        match node {
            Node::Absent | Node::Null => self.line(indent, lead),
            Node::Text(text) if let Some(header) = block_header(text) => {
                self.line(indent, &format!("{lead} {header}"));
                text.replace('$', "$$")
                    .lines()
                    .for_each(|line| self.line(indent + 2, line));
            }
            Node::Text(_) | Node::Source(_) => self.line(
                indent,
                &format!("{lead} {}", node.inline().unwrap_or_default()),
            ),
            Node::List(items) => {
                match flow(items).filter(|text| indent + lead.len() + text.len() < WIDTH) {
                    Some(text) => self.line(indent, &format!("{lead} {text}")),
                    None => {
                        self.line(indent, lead);
                        items
                            .iter()
                            .for_each(|item| self.value("-", item, indent + 2, path));
                    }
                }
            }
            Node::Map(mapping) if lead == "-" => {
                // The comments of an item stand above its dash.
                let first = mapping
                    .entries
                    .iter()
                    .position(|entry| matches!(entry, Entry::Key(..)) && !entry.is_empty());
                let (comments, keys) = mapping.entries.split_at(first.unwrap_or(0));
                self.mapping(comments, indent, path);
                let dash = self.text.len() + indent;
                self.mapping(keys, indent + 2, path);
                self.text.replace_range(dash..=dash, "-");
            }
            Node::Map(mapping) => {
                self.line(indent, lead);
                self.mapping(&mapping.entries, indent + 2, path);
            }
        }
    }
}

/// `[a, b]`. In such a list, some parsers end a plain text at a colon.
fn flow(items: &[Node]) -> Option<String> {
    let item = |node: &Node| {
        node.inline()
            .filter(|text| text.starts_with(['"', '\'']) || !text.contains([',', ':']))
    };
    Some(format!(
        "[{}]",
        items
            .iter()
            .map(item)
            .collect::<Option<Vec<_>>>()?
            .join(", ")
    ))
}

/// `|` or `|-`, if a text has several lines and such a block keeps all of its characters.
fn block_header(text: &str) -> Option<&'static str> {
    let is_safe = text.contains('\n')
        && printable_lines(text) == text
        && !text.contains(is_refused)
        && !text.starts_with(char::is_whitespace)
        && !text.ends_with("\n\n")
        && text
            .lines()
            .all(|line| line.is_empty() || !line.trim().is_empty());
    is_safe.then_some(if text.ends_with('\n') { "|" } else { "|-" })
}

/// The characters that YAML allows only as escapes, apart from those that [`printable`] knows.
fn is_refused(char: char) -> bool {
    matches!(char, '\u{feff}' | '\u{fffe}' | '\u{ffff}')
}

/// A text in the simplest form that every parser reads as this text.
fn quoted(text: &str) -> String {
    if is_plain(text) {
        return text.to_owned();
    }
    if text.contains(['"', '\\'])
        && !text.contains('\'')
        && !text.contains(is_refused)
        && printable(text) == text
    {
        return format!("'{text}'");
    }
    let escaped = printable(&text.replace('\\', r"\\").replace('"', r#"\""#)).into_owned();
    let escape = |char| {
        if is_refused(char) {
            format!("\\u{:04x}", u32::from(char))
        } else {
            String::from(char)
        }
    };
    format!("\"{}\"", escaped.chars().map(escape).collect::<String>())
}

fn is_plain(text: &str) -> bool {
    const WORDS: [&str; 9] = ["y", "n", "yes", "no", "on", "off", "true", "false", "null"];
    let unit = text.trim_start_matches(|char: char| char.is_ascii_digit());
    if unit.len() < text.len() {
        return ["h", "m", "s", "ms", "ns", "K", "M", "G"].contains(&unit);
    }
    text.starts_with(|char: char| char.is_ascii_alphabetic() || "/_".contains(char))
        && text
            .chars()
            .all(|char| char.is_ascii_alphanumeric() || " _-./:@=+,!".contains(char))
        && !text.contains(": ")
        && !text.ends_with([':', ' '])
        && !WORDS.contains(&text.to_ascii_lowercase().as_str())
}
