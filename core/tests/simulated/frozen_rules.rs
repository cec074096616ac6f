//! What replicated code may use: `apply` and the modules below it decide the same on every
//! manager, so nothing there depends on a decider, which a release may change.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

/// Replicated modules, and the modules of the crate that each may use.
const ALLOWED: [(&str, &[&str]); 6] = [
    ("model", &["moment"]),
    ("changed", &["model"]),
    ("command", &["model"]),
    ("state", &["model"]),
    ("rules", &["command", "model", "state"]),
    ("apply", &["changed", "command", "model", "rules", "state"]),
];

#[test]
fn replicated_code_uses_no_decider() {
    let mut seen = BTreeSet::new();
    for (module, allowed) in ALLOWED {
        for file in sources(module) {
            let text = fs::read_to_string(&file).unwrap();
            for used in modules_used(&text) {
                let fits = used == module || allowed.contains(&used.as_str());
                assert!(
                    fits,
                    "{file} uses {used}, but {module} may use {allowed:?} only"
                );
                seen.insert((module, used));
            }
        }
    }
    // The rule would hold as well if the files were misread.
    for used in ["model", "rules", "state"] {
        assert!(seen.contains(&("apply", used.to_owned())), "{seen:?}");
    }
}

#[test]
fn uses_are_understood() {
    let text = "use crate::model::{Task, TaskId};\nuse crate::{drain, scheduler::Load};\n\
                /// See [`apply`](crate::apply).\nfn f() { crate::updater::f(); }\n\
                #[cfg(test)]\nmod tests {\n    use crate::testing;\n}\n";
    let found: Vec<String> = modules_used(text).into_iter().collect();
    assert_eq!(found, ["drain", "model", "scheduler", "updater"]);
}

/// The files of a module without its tests.
fn sources(module: &str) -> Vec<String> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("src");
    let mut files = Vec::new();
    let mut folders = vec![root.join(module)];
    let file = root.join(format!("{module}.rs"));
    if file.exists() {
        files.push(file.display().to_string());
    }
    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(&folder).into_iter().flatten() {
            let path = entry.unwrap().path();
            let name = path.file_stem().unwrap().to_str().unwrap();
            if path.is_dir() {
                folders.push(path);
            } else if name != "tests" && !name.ends_with("_tests") {
                files.push(path.display().to_string());
            }
        }
    }
    assert!(!files.is_empty(), "module {module} is not where it was");
    files
}

/// The modules of the crate that a file names, apart from its comments and its tests.
fn modules_used(text: &str) -> BTreeSet<String> {
    let tests = text.find("#[cfg(test)]\nmod tests {");
    let code = &text[..tests.unwrap_or(text.len())];
    let code: String = code
        .lines()
        .filter(|line| !line.trim_start().starts_with("//"))
        .flat_map(|line| [line, "\n"])
        .collect();
    let mut used = BTreeSet::new();
    for rest in code.split("crate::").skip(1) {
        match rest.strip_prefix('{') {
            Some(list) => used.extend(top_level(list)),
            None => used.extend([first_name(rest)]),
        }
    }
    used
}

/// The first names of a list in braces: of `drain, scheduler::{A, B}}` they are `drain` and
/// `scheduler`.
fn top_level(list: &str) -> Vec<String> {
    let (mut depth, mut names, mut item) = (0, Vec::new(), String::new());
    for c in list.chars() {
        match c {
            '}' if depth == 0 => break,
            ',' if depth == 0 => names.push(std::mem::take(&mut item)),
            '{' => depth += 1,
            '}' => depth -= 1,
            _ if depth == 0 => item.push(c),
            _ => {}
        }
    }
    names.push(item);
    let names = names.iter().map(|item| first_name(item.trim()));
    names.filter(|name| !name.is_empty()).collect()
}

fn first_name(path: &str) -> String {
    let is_name = |c: &char| c.is_ascii_alphanumeric() || *c == '_';
    path.chars().take_while(is_name).collect()
}
