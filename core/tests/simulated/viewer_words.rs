//! A viewer sees the words of swarmlet's own messages: `words.txt` has each word that the sources spell out.
//!
//! `UPDATE_GOLDEN=1` adds missing words. It removes none, because older releases, the engine and the system use others.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

const LIST: &str = "core/src/observe/viewer/words.txt";

/// The code whose messages can become a status, a reason, a finding or the error of a call.
const SCANNED: &str = "agent/src core/src daemon/src manager/src lb/src/balancer lb/src/control lib/archive/src \
    lib/aws/src lib/http-client/src lib/registry/src network/bpf/src network/kernel-path/src network/src proto/src";

/// The parts of it that have only test data, help texts, the syntax of times, or commands for other programs.
const NOT_SCANNED: &str = "agent/src/bin agent/src/bulk/program/processes.rs agent/src/bulk/program/shell.rs \
    agent/src/whoami.rs core/src/fixtures.rs core/src/invariants core/src/model/calendar.rs \
    core/src/model/settings/table.rs core/src/moment.rs daemon/src/metrics.rs network/src/kernel/firewall/rules.rs \
    proto/src/fixtures.rs proto/src/v1";

/// These stay hidden even in swarmlet's messages, because the filter cannot tell a message from a quote.
const COMMON_PASSWORDS: &str = "admin administrator changeme default demo guest hello letmein login mariadb master \
    mongo mongodb mysql password postgres postgresql qwerty redis root secret test testing ubuntu welcome";

/// The arguments of these calls and attributes reach no viewer.
const NO_MESSAGES: [&str; 7] = [
    "#[allow", "expect", "assert!", "debug!", "info!", "warn!", "error!",
];

#[test]
fn a_viewer_sees_the_words_of_own_messages() {
    let list = fs::read_to_string(in_repository(LIST)).unwrap();
    let mut listed = BTreeSet::from_iter(list.split_whitespace());
    let mut used = BTreeMap::new();
    for file in SCANNED
        .split(' ')
        .flat_map(|folder| sources(&in_repository(folder)))
    {
        for word in words(&fs::read_to_string(&file).unwrap()) {
            used.insert(word, file.clone());
        }
    }
    assert!(used.len() > 1000, "the sources were misread: {used:?}");
    used.retain(|word, _| !listed.contains(word.as_str()) && !is_common_password(word));
    if std::env::var_os("UPDATE_GOLDEN").is_some() {
        listed.extend(used.keys().map(String::as_str));
        fs::write(in_repository(LIST), wrapped(&listed)).unwrap();
    } else {
        assert!(
            used.is_empty(),
            "{LIST} lacks words: add likely passwords to COMMON_PASSWORDS, then set UPDATE_GOLDEN=1: {used:#?}"
        );
    }
}

#[test]
fn a_viewer_sees_no_common_password() {
    let list = fs::read_to_string(in_repository(LIST)).unwrap();
    assert_eq!(
        list.split_whitespace()
            .find(|word| is_common_password(word)),
        None
    );
}

#[test]
fn only_messages_are_scanned() {
    let source = r##"
        // A "quoted comment".
        fn f<'a>() { g('"', '\"', "field_name", r#"raw "data" here"#); warn!(a = b(), "a log"); }
        #[cfg(test)]
        mod tests;
        #[error("{0} is{1}\ntoo (small): {2}run `x --y`, \
                 {name:?} 15")]
        #[cfg(test)]
        fn sample() { "test data" }
        match state { Up => "awake" }
    "##;
    assert_eq!(words(source).join(" "), "is too small run x --y awake");
}

fn in_repository(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).with_file_name(path)
}

fn is_common_password(word: &str) -> bool {
    // Messages name this product, and its default password has no capital.
    word != "Redis"
        && COMMON_PASSWORDS
            .split(' ')
            .any(|password| password.eq_ignore_ascii_case(word))
}

/// The Rust files below a path, without those of tests.
fn sources(path: &Path) -> Vec<PathBuf> {
    let name = path.file_stem().unwrap().to_str().unwrap();
    let is_for_tests = name.ends_with("tests")
        || name.starts_with("fake")
        || ["example", "simulation", "testing"].contains(&name);
    if is_for_tests || NOT_SCANNED.split(' ').any(|part| path.ends_with(part)) {
        return Vec::new();
    }
    if let Some(extension) = path.extension() {
        return Vec::from_iter((extension == "rs").then(|| path.to_owned()));
    }
    let entries = fs::read_dir(path).unwrap();
    entries
        .flat_map(|entry| sources(&entry.unwrap().path()))
        .collect()
}

/// The words as the filter looks them up. It judges numbers and inserted values by other rules.
fn words(source: &str) -> Vec<String> {
    let text = messages(source)
        .join(" ")
        .replace("\\\n", "")
        .replace("\\n", " ")
        .replace("\\\"", "\"");
    text.split_whitespace()
        .map(without_values)
        .map(|word| word.trim_start_matches(['(', '`']))
        .map(|word| word.trim_end_matches([')', '`', ',', '.', ':', ';']))
        .filter(|word| !word.contains(['{', '}', '\\']) && !word.chars().all(char::is_numeric))
        .map(str::to_owned)
        .collect()
}

/// A value that touches a word, as in `exited{cause}`, is an optional part of the sentence.
fn without_values(word: &str) -> &str {
    let ends = [word.split('{').next(), word.rsplit('}').next()];
    let is_word = |end: &&str| !end.is_empty() && end.chars().all(char::is_lowercase);
    ends.into_iter().flatten().find(is_word).unwrap_or(word)
}

/// The string literals with several words, and the single words that a branch yields.
fn messages(source: &str) -> Vec<&str> {
    let (mut found, mut rest, mut depth, mut skipped_at) = (Vec::new(), source, 0, None);
    while !rest.is_empty() {
        let before = &source[..source.len() - rest.len()];
        let (token, after) = rest.split_at(token_length(rest));
        match token {
            "(" | "[" | "{" => depth += 1,
            ")" | "]" | "}" => depth -= 1,
            _ => {}
        }
        if let Some((level, ends)) = skipped_at {
            if depth < level || (depth == level && str::contains(ends, token)) {
                skipped_at = None;
            }
        } else if rest.starts_with("#[cfg(test)]") {
            skipped_at = Some((depth, ";},"));
        } else if token == "(" && NO_MESSAGES.iter().any(|call| before.ends_with(call)) {
            skipped_at = Some((depth, ""));
        } else if token.starts_with('"') {
            let text = &token[1..token.len() - 1];
            let is_yielded = before.ends_with("=> ") || after.trim_start().starts_with('}');
            let is_word = text.chars().all(|c| c.is_ascii_lowercase() || c == '-');
            if text.contains(' ') || (is_yielded && is_word) {
                found.push(text);
            }
        }
        rest = after;
    }
    found
}

/// The bytes of the spaces, the comment, the literal or the single character at the start of the code.
fn token_length(code: &str) -> usize {
    let through = |start: usize, end: &str| start + code[start..].find(end).unwrap() + end.len();
    match code.as_bytes() {
        [b' ', ..] => code.len() - code.trim_ascii_start().len(),
        [b'/', b'/', ..] => through(2, "\n"),
        [b'r', b'"', ..] => through(2, "\""),
        [b'r', b'#', b'"', ..] => through(3, "\"#"),
        [b'\'', b'\\', ..] => through(3, "'"),
        [b'\'', _, b'\'', ..] => 3,
        bytes @ [b'"', ..] => {
            let mut end = 1;
            while bytes[end] != b'"' {
                end += if bytes[end] == b'\\' { 2 } else { 1 };
            }
            end + 1
        }
        _ => code.chars().next().unwrap().len_utf8(),
    }
}

/// Each initial begins a line, so that a new word moves only few others.
fn wrapped(words: &BTreeSet<&str>) -> String {
    let mut lines: Vec<String> = Vec::new();
    for word in words {
        match lines.last_mut() {
            Some(line)
                if line.len() + word.len() < 120 && line.chars().next() == word.chars().next() =>
            {
                line.extend([" ", word])
            }
            _ => lines.push((*word).to_owned()),
        }
    }
    lines.join("\n") + "\n"
}
