//! Small Compose files, each with the stack or the errors that it must lead to.
//!
//! The first comment of `corpus/NAME.yaml` says what must happen, and `corpus/NAME.txt` contains the result.
//! `UPDATE_GOLDEN=1` writes the results into these files, for a look at the difference. `NAME.override.yaml` is merged
//! into the file, and `NAME.env` is its `.env`. The directory of the stack is `/project`.
//!
//! For comparison, `corpus/docker/NAME.txt` is the answer of `docker stack config` (26.1.5) to the same files. It
//! differs where Compose does: for example, Docker Swarm reads no `.env` and refuses `depends_on` as a mapping.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::io;
use std::path::{Path, PathBuf};

use serde_json::{Map, Value};
use swarmlet_compose::{Found, Source, Stack, stack};

#[test]
fn files_lead_to_the_expected_stacks() {
    let files = files();
    assert!(files.len() >= 60, "only {} files", files.len());
    let update = std::env::var_os("UPDATE_GOLDEN").is_some();
    let mut differences = String::new();
    for file in files {
        let found = translated(&file);
        let golden = file.with_extension("txt");
        let expected = std::fs::read_to_string(&golden).unwrap_or_default();
        if update {
            std::fs::write(&golden, found).unwrap();
        } else if found != expected {
            let name = file.file_name().unwrap().display();
            write!(
                differences,
                "\n=== {name}\n--- expected\n{expected}--- found\n{found}"
            )
            .unwrap();
        }
    }
    assert!(differences.is_empty(), "{differences}");
}

fn files() -> Vec<PathBuf> {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/corpus");
    let entries = std::fs::read_dir(folder)
        .unwrap()
        .map(|entry| entry.unwrap().path());
    let is_first = |path: &PathBuf| {
        let name = path.file_name().unwrap().to_str().unwrap();
        name.ends_with(".yaml") && !name.ends_with(".override.yaml")
    };
    let mut files: Vec<PathBuf> = entries.filter(is_first).collect();
    files.sort();
    files
}

fn translated(file: &Path) -> String {
    let folder = file.parent().unwrap();
    let read = |path: &Path| -> io::Result<Found> {
        let path = path
            .strip_prefix("/project")
            .map_err(|_| io::ErrorKind::NotFound)?;
        let path = if path == Path::new(".env") {
            file.with_extension("env")
        } else {
            folder.join(path)
        };
        if path.is_dir() {
            let entries = std::fs::read_dir(path)?;
            let names = entries.map(|entry| Ok(entry?.file_name().into_string().unwrap()));
            return Ok(Found::from(names.collect::<io::Result<Vec<String>>>()?));
        }
        Ok(std::fs::read(path)?.into())
    };
    let further = file.with_extension("override.yaml");
    let files = [
        Some(file),
        Some(further.as_path()).filter(|path| path.exists()),
    ];
    let files = files
        .into_iter()
        .flatten()
        .map(|path| path.file_name().unwrap().into());
    let source = Source {
        directory: "/project".into(),
        files: files.collect(),
        base: None,
        skips_override: false,
        env_files: Vec::new(),
        name: Some("app".to_owned()),
        profiles: vec!["active".to_owned()],
        environment: [("HOME", "/home/user"), ("OUTSIDE", "from outside")]
            .map(|(name, value)| (name.to_owned(), value.to_owned()))
            .into(),
    };
    match stack(&source, &read) {
        Ok(stack) => shown(&stack),
        Err(errors) => format!("{errors}\n"),
    }
}

fn shown(stack: &Stack) -> String {
    let mut text = String::new();
    for warning in &stack.warnings {
        writeln!(text, "warning: {warning}").unwrap();
    }
    for note in &stack.notes {
        writeln!(text, "note: {note}").unwrap();
    }
    for network in &stack.networks {
        section(&mut text, "network", serde_json::to_value(network).unwrap());
    }
    for (kind, files) in [("secret", &stack.secrets), ("config", &stack.configs)] {
        for file in files {
            let content = String::from_utf8_lossy(&file.content.0);
            let value =
                serde_json::json!({"Name": file.name, "Labels": file.labels, "Content": content});
            section(&mut text, kind, value);
        }
    }
    for service in &stack.services {
        section(
            &mut text,
            "service",
            serde_json::to_value(&service.spec).unwrap(),
        );
        if let Some(build) = &service.build {
            let mut value = serde_json::to_value(build).unwrap();
            value["Name"] = service.spec.name.clone().into();
            let secrets = build.secrets.iter();
            let secrets = secrets.map(|(id, secret)| format!("{id}: {secret:?}"));
            value["Secrets"] = secrets.collect();
            value["Mistakes"] = build.mistakes.as_ref().map(ToString::to_string).into();
            section(&mut text, "build", value);
        }
    }
    text
}

fn section(text: &mut String, kind: &str, value: Value) {
    let Value::Object(mut object) = without_empty(value) else {
        panic!("{kind} is not an object");
    };
    let name = object.remove("Name").unwrap();
    writeln!(text, "{kind} {}", name.as_str().unwrap()).unwrap();
    write_entries(text, &object, 1);
}

/// Short values take one line, in JSON.
fn write_entries(text: &mut String, object: &Map<String, Value>, depth: usize) {
    for (name, value) in object {
        let indent = "  ".repeat(depth);
        let line = value.to_string();
        match value {
            Value::Object(inner) if line.len() > 100 => {
                writeln!(text, "{indent}{name}:").unwrap();
                write_entries(text, inner, depth + 1);
            }
            Value::Array(items) if line.len() > 100 => {
                for item in items {
                    let inner = BTreeMap::from([(name.clone(), item.clone())]);
                    write_entries(text, &inner.into_iter().collect(), depth);
                }
            }
            _ => writeln!(text, "{indent}{name}: {line}").unwrap(),
        }
    }
}

/// Leaves out what a file does not ask for.
fn without_empty(value: Value) -> Value {
    let is_empty = |value: &Value| match value {
        Value::Null => true,
        Value::String(text) => text.is_empty(),
        Value::Array(items) => items.is_empty(),
        Value::Object(entries) => entries.is_empty(),
        _ => false,
    };
    match value {
        Value::Object(entries) => {
            let entries = entries
                .into_iter()
                .map(|(name, value)| match name.as_str() {
                    // `{"Global": {}}`
                    "Mode" => (name, value),
                    _ => (name, without_empty(value)),
                });
            let shown = entries.filter(|(name, value)| !is_empty(value) && name != "ForceUpdate");
            Value::Object(shown.collect())
        }
        Value::Array(items) => Value::Array(items.into_iter().map(without_empty).collect()),
        value => value,
    }
}
