//! Compares the output of the script `run` for both sides with what a file declares.

use std::collections::{BTreeMap, BTreeSet};

/// The results of each `SERVICE: COMMAND`, sorted. Each replica adds one, and so does a container that started again.
type Seen = BTreeMap<String, Vec<String>>;

pub(super) fn seen(output: &str) -> Seen {
    let mut seen = Seen::new();
    for line in output.lines() {
        if let Some((service, rest)) = line.split_once(' ')
            && let Some(rest) = rest.strip_prefix("seen ")
            && let Some((command, result)) = rest.split_once(" =>")
        {
            let results = seen.entry(format!("{service}: {command}")).or_default();
            results.push(result.trim().to_owned());
            results.sort();
        }
    }
    seen
}

/// Everything that is wrong with one file. `compose` and `swarmlet` are the outputs of the two sides.
pub(super) fn faults(file: &str, compose: &str, swarmlet: &str, manual: &str) -> Vec<String> {
    let mut faults = Vec::new();
    let mut expected = seen(compose);
    if expected.is_empty() {
        faults.push("nothing was observed under Compose".to_owned());
    }
    expected.extend(comments(file, "chance").into_iter().map(declaration));
    for (key, results) in &expected {
        if results.iter().any(|result| result.starts_with("failed")) {
            faults.push(format!("{key}: fails under Compose: {results:?}"));
        }
    }
    for declared in comments(file, "differs") {
        let (key, results) = declaration(declared);
        let of_compose = expected.insert(key.clone(), results.clone());
        if of_compose.is_none_or(|of_compose| of_compose == results) {
            faults.push(format!("{key}: is declared, but is no difference"));
        }
        if comments(file, "warning").is_empty() || comments(file, "manual").is_empty() {
            faults.push(format!("{key}: needs a warning and a row in the manual"));
        }
    }
    let found = seen(swarmlet);
    for key in expected.keys().chain(found.keys()).collect::<BTreeSet<_>>() {
        let [expected, found] = [&expected, &found].map(|side| side.get(key));
        if expected != found {
            let [expected, found] = [expected, found].map(|it| it.cloned().unwrap_or_default());
            faults.push(format!("{key}: expected {expected:?}, found {found:?}"));
        }
    }
    for text in comments(file, "warning") {
        // Notes count too. An error about the same text would be no warning.
        let mut lines = swarmlet
            .lines()
            .filter(|line| !line.starts_with("said Error"));
        if !lines.any(|line| line.starts_with("said ") && line.contains(text)) {
            faults.push(format!("the deployment has no warning with {text:?}"));
        }
    }
    for text in comments(file, "manual") {
        let mut rows = manual.lines().filter(|line| line.starts_with("| "));
        if !rows.any(|row| row.contains(text)) {
            faults.push(format!("the manual has no row with {text:?}"));
        }
    }
    faults
}

/// Reads `SERVICE: COMMAND => RESULT`.
fn declaration(text: &str) -> (String, Vec<String>) {
    let (key, result) = text.split_once(" =>").unwrap_or((text, ""));
    (key.to_owned(), vec![result.trim().to_owned()])
}

fn comments<'a>(file: &'a str, kind: &str) -> Vec<&'a str> {
    let start = format!("# {kind}: ");
    let lines = file.lines();
    lines.filter_map(|line| line.strip_prefix(&start)).collect()
}

#[test]
fn only_declared_differences_with_a_warning_and_a_row_pass() {
    const ROOT: &str = "app seen id => 0\n";
    const USER: &str = "app seen id => 1\n";
    const WARNED: &str = "said warning: another user\napp seen id => 1\n";
    const DECLARED: &str = "# differs: app: id => 1\n# warning: another user\n# manual: the user\n";
    const ROW: &str = "| the user | differs |";
    const FAILED: &str = "app seen id => failed: not found\n";
    let twice = ROOT.repeat(2);
    for (file, compose, swarmlet, manual, fault) in [
        ("", ROOT, ROOT, "", None),
        (DECLARED, ROOT, WARNED, ROW, None),
        ("", ROOT, USER, "", Some(r#"expected ["0"], found ["1"]"#)),
        ("", ROOT, "", "", Some("found []")),
        ("", ROOT, twice.as_str(), "", Some(r#"found ["0", "0"]"#)),
        ("", "", "", "", Some("nothing was observed")),
        ("", FAILED, FAILED, "", Some("fails under Compose")),
        ("# chance: app: id => 0", FAILED, ROOT, "", None),
        ("# chance: app: id => 0", FAILED, FAILED, "", Some("found")),
        (DECLARED, ROOT, USER, ROW, Some("no warning")),
        (DECLARED, ROOT, WARNED, "the user", Some("no row")),
        (DECLARED, USER, WARNED, ROW, Some("is no difference")),
        ("# differs: app: id => 1", ROOT, USER, "", Some("needs a")),
    ] {
        let faults = faults(file, compose, swarmlet, manual);
        assert_eq!(faults.len(), usize::from(fault.is_some()), "{faults:?}");
        assert!(
            fault.is_none_or(|fault| faults[0].contains(fault)),
            "{faults:?}"
        );
    }
}
