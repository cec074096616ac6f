//! Imports with their expected files and warnings. `UPDATE_GOLDEN=1` writes the expected files again.

// Clippy does not treat helpers of tests as tests, but a panic here is a failed test too.
#![allow(clippy::unwrap_used)]

mod ecs;
mod swarm;

use std::path::{Path, PathBuf};

use swarmlet_compose::{Source, Stack};
use swarmlet_import::Import;

fn sample(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("tests/imports/samples")
        .join(name)
}

/// Compares the file, followed by the notes, with a sample.
#[track_caller]
fn check_golden(import: &Import, name: &str) {
    assert_eq!(import.mistakes, [""; 0], "{}", import.yaml);
    assert_eq!(
        import.warnings.len(),
        import.yaml.matches("# WARNING:").count()
    );
    let notes = import
        .notes
        .iter()
        .flat_map(|note| note.lines())
        .map(|line| format!("# {line}\n"));
    let text = format!("{}\n{}", import.yaml, String::from_iter(notes));
    if std::env::var_os("UPDATE_GOLDEN").is_some() {
        std::fs::write(sample(name), &text).unwrap();
    }
    assert_eq!(text, std::fs::read_to_string(sample(name)).unwrap());
}

/// What `stack deploy` makes of the file.
#[track_caller]
fn deployed(import: &Import) -> Stack {
    let source = Source {
        directory: "/".into(),
        files: vec!["compose.yaml".into()],
        ..Source::default()
    };
    let read = |path: &Path| {
        Ok(Vec::from(if path.ends_with("compose.yaml") {
            import.yaml.as_str()
        } else {
            ""
        })
        .into())
    };
    swarmlet_compose::stack(&source, &read)
        .unwrap_or_else(|errors| panic!("{errors}\n{}", import.yaml))
}

/// Texts with the characters that YAML, Compose and templates treat specially.
fn texts() -> impl proptest::strategy::Strategy<Value = String> {
    r#"(\$|\$\{A\}|\{\{|\}\}|\{\{\.Task\.Slot\}\}|\n|\r|\t| |#|: |-|"|'|\\|\||a|no|010|1e3|~|,|\[|é|\u{1b}|\u{85}|\u{feff}|\u{2028}){0,8}"#
}
