//! The lists of what each release offers. `cli/tests/releases/interfaces/README.md` describes them.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use serde_json::Value;

/// The folder with the lists and the scenario.
pub const FOLDER: &str = concat!(
    env!("CARGO_MANIFEST_DIR"),
    "/../../cli/tests/releases/interfaces"
);

/// One thing that a release offers: a line of a list, and the unindented line above it.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Entry {
    /// The unindented line.
    pub section: String,
    /// The line without its indentation.
    pub text: String,
}

/// Fails with every entry of the lists with this name that today's program does not offer. `is_offered` also gets the
/// folder of the release, and returns `None` for entries that it cannot judge.
#[track_caller]
pub fn check(name: &str, mut is_offered: impl FnMut(&Path, &Entry) -> Option<bool>) {
    let (mut judged, mut lost) = (0, Vec::new());
    for release in releases() {
        let changed = read(&release.join("changed.txt"));
        for entry in read(&release.join(name)).difference(&changed) {
            let verdict = is_offered(&release, entry);
            judged += usize::from(verdict.is_some());
            if verdict == Some(false) {
                let release = release.file_name().unwrap().display();
                lost.push(format!("{release}: {}: {}", entry.section, entry.text));
            }
        }
    }
    assert!(judged > 0, "no entry of {name} was checked");
    assert!(lost.is_empty(), "lost from {name}:\n{}", lost.join("\n"));
}

fn releases() -> BTreeSet<PathBuf> {
    let entries = std::fs::read_dir(FOLDER).unwrap();
    let paths = entries.map(|entry| entry.unwrap().path());
    paths.filter(|path| path.is_dir()).collect()
}

/// A release has no list of a kind that it does not offer.
fn read(path: &Path) -> BTreeSet<Entry> {
    if !path.exists() {
        return BTreeSet::new();
    }
    let (mut section, mut entries) = ("", BTreeSet::new());
    let text = std::fs::read_to_string(path).unwrap();
    for line in text.lines().filter(|line| !line.starts_with('#')) {
        match line.strip_prefix("  ") {
            Some(text) => {
                let (section, text) = (section.to_owned(), text.to_owned());
                entries.insert(Entry { section, text });
            }
            None => section = line,
        }
    }
    entries
}

/// The steps of scenario.txt, each with the exit code or status that it must lead to.
pub fn scenario() -> Vec<(String, String)> {
    let text = std::fs::read_to_string(Path::new(FOLDER).join("scenario.txt")).unwrap();
    let text = text.replace(" \\\n   ", "");
    let steps = text.lines().filter(|line| !line.starts_with('#'));
    steps
        .filter_map(|line| line.split_once(' '))
        .map(|(result, step)| (result.to_owned(), step.to_owned()))
        .collect()
}

/// The fields of JSON documents with their types, such as `[].Spec.Name string`. Other text has none.
pub fn fields(text: &str) -> BTreeSet<String> {
    let mut found = BTreeSet::new();
    let documents = serde_json::Deserializer::from_str(text).into_iter::<Value>();
    for document in documents.map_while(Result::ok) {
        let mut note = |path: &str, value: &Value| {
            let kind = match value {
                Value::Null => "null",
                Value::Bool(_) => "boolean",
                Value::Number(_) => "number",
                Value::String(_) => "string",
                Value::Array(_) => "array",
                Value::Object(_) => "object",
            };
            found.insert(format!("{path} {kind}"));
        };
        walk("", &document, |_, _| String::new(), &mut note);
    }
    found
}

/// Whether `fields` has a released one. A field that was `null` has no known type.
pub fn has_field(fields: &BTreeSet<String>, released: &str) -> bool {
    match released.strip_suffix("null") {
        Some(path) => fields.iter().any(|field| field.starts_with(path)),
        None => fields.contains(released),
    }
}

/// The plain values of `stack config`, such as `.Services[app_web].Mode.Replicated.Replicas = 2`.
pub fn values(text: &str) -> BTreeSet<String> {
    let mut found = BTreeSet::new();
    let mut note = |path: &str, value: &Value| {
        if !(value.is_null() || value.is_array() || value.is_object()) {
            found.insert(format!("{path} = {value}"));
        }
    };
    let label = |index: usize, item: &Value| {
        item["Name"]
            .as_str()
            .map_or(index.to_string(), str::to_owned)
    };
    walk("", &serde_json::from_str(text).unwrap(), label, &mut note);
    found
}

/// Notes everything below a value. `label` names an item of a list.
fn walk(
    path: &str,
    value: &Value,
    label: fn(usize, &Value) -> String,
    note: &mut impl FnMut(&str, &Value),
) {
    let items = value.as_array().into_iter().flatten().enumerate();
    let items = items.map(|(index, item)| (format!("{path}[{}]", label(index, item)), item));
    let fields = value.as_object().into_iter().flatten();
    let fields = fields.map(|(name, field)| (format!("{path}.{name}"), field));
    for (path, inner) in items.chain(fields) {
        note(&path, inner);
        walk(&path, inner, label, note);
    }
}

/// The metrics of a page with their types, and its series with each of their labels.
pub fn metrics(page: &str) -> BTreeSet<String> {
    let mut found = BTreeSet::new();
    for line in page.lines() {
        found.extend(line.strip_prefix("# TYPE ").map(str::to_owned));
        if let (false, Some((series, labels))) = (line.starts_with('#'), line.split_once('{')) {
            let pairs = labels.split("\",").filter_map(|pair| pair.split_once('='));
            found.extend(pairs.map(|(label, _)| format!("{series}{{{label}}}")));
        }
    }
    found
}
