//! Every `swarmlet …` that a message of any crate advises is a valid command line.

use clap::Command;

use super::command_lines::{Place, is_harmless, words};
use super::repository::{self, File};
use crate::edge::{definition, with_switch_values};

/// What a placeholder of `format!` may stand for: a name, a number, further flags, or a command.
const SAMPLES: [&str; 10] = [
    "x",
    "1",
    "",
    "1s",
    "x=1",
    "10.0.0.0/16",
    "secret",
    "ls",
    "init",
    "update",
];

/// The text of a file before its tests; `None` if it is no source of the program.
fn product_code(file: &File) -> Option<&str> {
    let path = file.path.to_str()?;
    let is_test = ["tests", "/manual", "/fake/"]
        .iter()
        .any(|part| path.contains(part));
    let code = file.text.split("#[cfg(test)]\nmod tests {").next();
    code.filter(|_| path.ends_with(".rs") && path.contains("/src/") && !is_test)
}

/// The commands in the string literals of some code, and whether each is in backticks.
fn advised(program: &Command, code: &str) -> Vec<(String, bool)> {
    let lines = code
        .lines()
        .map(str::trim_start)
        .filter(|line| !line.starts_with("//"));
    let code = Vec::from_iter(lines).join("\n").replace("\\\n", "");
    let mut found = Vec::new();
    for (at, _) in code.match_indices("swarmlet ") {
        let (before, rest) = code.split_at(at);
        let command = rest.split(['`', '"', '\n']).next().unwrap_or_default();
        if before.ends_with('`') || before.ends_with("`sudo ") {
            found.push((command.to_owned(), true));
        } else if ["run ", "with ", "see ", "use ", "("]
            .iter()
            .any(|lead| before.ends_with(lead))
        {
            let name = command.split([' ', ')', ',']).nth(1).unwrap_or_default();
            if program.find_subcommand(name).is_some() {
                found.push((command.to_owned(), false));
            }
        }
    }
    found
}

/// Whether some samples in the place of the placeholders make a valid command line.
fn parses(program: &mut Command, command: &str) -> bool {
    let placeholder = command
        .split_once('{')
        .and_then(|(before, rest)| Some((before, rest.split_once('}')?.1)));
    match placeholder {
        Some((before, after)) => SAMPLES
            .iter()
            .any(|sample| parses(program, &format!("{before}{sample}{after}"))),
        None => program
            .try_get_matches_from_mut(words(command))
            .err()
            .is_none_or(|error| is_harmless(Place::Span, &error)),
    }
}

/// Users replace a word in capitals, so it is a placeholder as well.
fn with_placeholders(command: &str) -> String {
    let is_placeholder = |word: &str| {
        word.starts_with(|letter: char| letter.is_ascii_uppercase())
            && !word.contains(char::is_lowercase)
    };
    let words = command
        .split(' ')
        .map(|word| if is_placeholder(word) { "{}" } else { word });
    Vec::from_iter(words).join(" ")
}

/// The number of advised commands in some code, and the faults among them.
fn check(program: &mut Command, code: &str) -> (usize, Vec<String>) {
    let commands = advised(program, code);
    let count = commands.len();
    let fault = |(command, is_quoted): (String, bool)| {
        if !is_quoted {
            return Some(format!("{command}: put the command in backticks"));
        }
        // A host name may belong to a new node by the time that the user follows the advice.
        let has_name = ["NODE", "{host", "{name"]
            .iter()
            .any(|name| command.contains(name));
        if command.starts_with("swarmlet node rm") && has_name {
            return Some(format!("{command}: name the node by its ID"));
        }
        (!parses(program, &with_placeholders(&command))).then(|| format!("{command}: invalid"))
    };
    (count, commands.into_iter().filter_map(fault).collect())
}

#[test]
fn every_advised_command_parses() {
    // Building the definition takes far longer than parsing, so all commands share one.
    let mut program = with_switch_values(definition());
    let (mut faults, mut total) = (Vec::new(), 0);
    for file in &repository::files() {
        let (count, found) = check(&mut program, product_code(file).unwrap_or_default());
        total += count;
        faults.extend(
            found
                .iter()
                .map(|fault| format!("{}: {fault}", file.path.display())),
        );
    }
    assert!(total > 250, "only {total} commands were found");
    assert!(faults.is_empty(), "\n{}", faults.join("\n"));
}

#[test]
fn wrong_advice_is_found() {
    let code = r#"
        // `swarmlet comment`
        "run `swarmlet {kind} rm {name}`, `swarmlet volume move VOLUME NODE`, or `swarmlet node rm \
         --forse {}`; see `swarmlet service reboot`"
        "with swarmlet 0.4, run swarmlet doctor"
    "#;
    let expected = [
        "swarmlet node rm --forse {}: invalid",
        "swarmlet service reboot: invalid",
        "swarmlet doctor: put the command in backticks",
    ];
    assert_eq!(check(&mut definition(), code).1, expected);
}
