//! What a program tells without a daemon: its commands and flags, its Compose keys, and the keys of a balancer's file.

use std::path::Path;
use std::process::Command;

use super::{FOLDER, Lists, list};
use crate::cluster::Output;

/// Commands that help does not show. Images, packages and clients on other machines call them.
const HIDDEN_COMMANDS: [&str; 3] = ["whoami", "halt", "dial-stdio"];

/// Flags that help does not show. Scripts for Compose and installed units have them.
const HIDDEN_FLAGS: [(&str, &str); 9] = [
    ("stack deploy", "-f VALUE"),
    ("stack deploy", "--file VALUE"),
    ("stack config", "-f VALUE"),
    ("stack config", "--file VALUE"),
    ("daemon", "--lb-unit"),
    ("lb", "--control VALUE"),
    ("lb", "--ingress-addr VALUE"),
    ("lb", "--relay-addr VALUE"),
    ("lb", "--detached"),
];

/// The tables of a balancer's file.
const TABLES: [&str; 6] = [
    "[timeouts]",
    "[access_log]",
    "[[listeners]]",
    "[[listeners]] [listeners.tls]",
    "[[listeners]] [listeners.route]",
    "[[listeners]] [[listeners.endpoints]]",
];

pub(super) fn record(program: &Path, lists: &mut Lists) {
    let run = |line: &str| {
        let mut command = Command::new(program);
        command
            .env_clear()
            .env("SECRET", "value")
            .current_dir(FOLDER);
        Output::of(command.args(line.split_whitespace()))
    };
    let mut paths = Vec::from(HIDDEN_COMMANDS.map(str::to_owned));
    paths.push(String::new());
    while let Some(path) = paths.pop() {
        let help = run(&format!("{path} --help"));
        if help.code == Some(0) {
            paths.extend(read_help(&path, &help.stdout, lists));
        }
    }
    for (path, flag) in HIDDEN_FLAGS {
        let answer = run(&format!("{path} {} --help", flag.replace("VALUE", "x")));
        if answer.code == Some(0) || answer.stderr.contains("invalid value 'x'") {
            lists.add("commands.txt", &section(path), [flag.to_owned()]);
        }
    }

    if run("stack --help").code == Some(0) {
        let stack = run("stack config -c every-key.yaml --profile extra");
        assert_eq!(stack.code, Some(0), "{stack:?}");
        lists.add("compose.txt", "stack config", list::values(&stack.stdout));
    }

    // The error about an unknown key names all known ones.
    let file = tempfile::NamedTempFile::new().unwrap();
    for table in TABLES.into_iter().chain(["(top)"]) {
        let head = table.replace("(top)", "").replace(' ', "\n");
        std::fs::write(&file, format!("{head}\nmisspelt = 1\n")).unwrap();
        let error = run(&format!("lb --config {}", file.path().display())).stderr;
        let known = error
            .split_once("`misspelt`")
            .map_or("", |(_, known)| known);
        let keys = known.split('`').skip(1).step_by(2);
        lists.add("balancer.txt", table, keys.map(str::to_owned));
    }
}

fn section(path: &str) -> String {
    format!("swarmlet {path}").trim_end().to_owned()
}

/// Notes the flags of a command and the aliases of its subcommands. Returns the paths of the subcommands.
fn read_help(path: &str, help: &str, lists: &mut Lists) -> Vec<String> {
    let mut inner = Vec::new();
    lists.add("commands.txt", &section(path), ["exists".to_owned()]);
    for (heading, head, text) in items(help) {
        // The program's own help lists its commands in groups.
        let is_command = heading == "Commands:" || (path.is_empty() && !head.starts_with('-'));
        if !is_command {
            lists.add("commands.txt", &section(path), flag(head, &text));
        } else if let Some(name) = head.split(' ').next().filter(|name| *name != "help") {
            let path = format!("{path} {name}").trim_start().to_owned();
            let text = format!("{head}{text}");
            let aliases = bracket(&text, "alias: ").chain(bracket(&text, "aliases: "));
            let aliases = aliases.map(|alias| format!("alias {alias}"));
            lists.add("commands.txt", &section(&path), aliases);
            inner.push(path);
        }
    }
    inner
}

/// Each command, argument and flag of a help text: its heading, its first line, and its further lines as one.
fn items(help: &str) -> Vec<(&str, &str, String)> {
    let (mut heading, mut items) = ("", Vec::new());
    let (_, body) = help.split_once("Usage:").unwrap();
    for line in body.lines().filter(|line| !line.is_empty()) {
        let text = line.trim_start();
        match line.len() - text.len() {
            0 => heading = line,
            2 => items.push((heading, text, String::new())),
            6 if text.starts_with("--") => items.push((heading, text, String::new())),
            _ => {
                if let Some((_, _, further)) = items.last_mut() {
                    *further += &format!(" {text}");
                }
            }
        }
    }
    items
}

/// The entries for a flag such as `-f, --filter <KEY=VALUE>`, or for an argument.
fn flag(head: &str, text: &str) -> Vec<String> {
    // A short help has the description in the first line.
    let text = format!("{head}{text}");
    let syntax = head.split("  ").next().unwrap();
    let mut words = syntax.split([' ', ',', '[']);
    let name = match words.find(|word| word.starts_with("--")) {
        Some("--help" | "--version") => return Vec::new(),
        Some(long) if syntax.starts_with('-') => long,
        _ => "argument",
    };
    let mut entries = Vec::new();
    if name != "argument" {
        if syntax.contains('<') {
            entries.push(format!("{name} VALUE"));
        }
        if !syntax.contains(" <") {
            entries.push(name.to_owned());
        }
        entries.extend(
            syntax
                .split_once(", ")
                .map(|(short, _)| format!("{name} or {short}")),
        );
    }
    let variables = bracket(&text, "env: ").map(|variable| variable.trim_end_matches('='));
    entries.extend(variables.map(|variable| format!("{name} from {variable}")));
    let explained = text
        .split_once("Possible values:")
        .map_or("", |(_, values)| values);
    let explained = explained
        .split(" - ")
        .skip(1)
        .filter_map(|value| value.split([':', ' ']).next());
    let values = explained.chain(bracket(&text, "possible values: "));
    entries.extend(values.map(|value| format!("{name} = {value}")));
    entries
}

/// The items of a note such as `[aliases: remove, down]`.
fn bracket<'a>(text: &'a str, title: &str) -> impl Iterator<Item = &'a str> + use<'a> {
    let note = text.split_once(&format!("[{title}"));
    let items = note.and_then(|(_, rest)| rest.split(']').next());
    items.into_iter().flat_map(|items| items.split(", "))
}
