//! Every `swarmlet …` in the code blocks and code spans of the documents is a valid command line.

use clap::error::ErrorKind;
use pulldown_cmark::{Event, Tag, TagEnd};

use super::repository::{self, markdown};
use crate::edge::parse;

const PROGRAM: &str = "swarmlet";

/// Where a command line stands.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Place {
    /// Readers copy it, so it must be complete.
    Block,
    /// A sentence may name a command without its arguments.
    Span,
}

/// Whether a shell would take the word after this start of a line as a program.
fn is_before_program(line: &str) -> bool {
    let directory = |letter: char| letter.is_alphanumeric() || "/*.~".contains(letter);
    let line = match line.ends_with('/') {
        true => line.trim_end_matches(directory),
        false => line,
    };
    // Prompts, operators, and commands in YAML.
    let leads = [
        "$ ", "| ", "&& ", "; ", "$(", "sudo ", "sudo -n ", " - ", "run: ",
    ];
    line.trim().is_empty() || leads.iter().any(|lead| line.ends_with(lead))
}

/// The words that a shell passes to a program, up to the end of the command. Variables stay as they are.
pub(super) fn words(text: &str) -> Vec<String> {
    let mut words = Vec::new();
    let mut word: Option<String> = None;
    let mut quote = None;
    let mut letters = text.chars();
    while let Some(letter) = letters.next() {
        match (quote, letter) {
            (None | Some('"'), '\\') => match letters.next() {
                None | Some('\n') => {}
                Some(escaped) => word.get_or_insert_default().push(escaped),
            },
            (Some(open), _) if letter == open => quote = None,
            (None, '\'' | '"') => {
                quote = Some(letter);
                word.get_or_insert_default();
            }
            (None, ' ') => words.extend(word.take()),
            (None, '\n' | '|' | '&' | ';' | '<' | '>' | ')') => break,
            // A comment, or the part of a synopsis that is optional or left out.
            (None, '#' | '[' | '…') if word.is_none() => break,
            _ => word.get_or_insert_default().push(letter),
        }
    }
    words.extend(word);
    words
}

fn command_lines(page: &str) -> Vec<(Place, Vec<String>)> {
    let mut codes = Vec::new();
    let mut block = None;
    for event in markdown(page) {
        match (event, &mut block) {
            (Event::Code(code), _) => codes.push((Place::Span, code.into_string())),
            (Event::Start(Tag::CodeBlock(_)), _) => block = Some(String::new()),
            (Event::Text(text), Some(block)) => block.push_str(&text),
            (Event::End(TagEnd::CodeBlock), _) => {
                codes.extend(block.take().map(|code| (Place::Block, code)));
            }
            _ => {}
        }
    }
    let mut found = Vec::new();
    for (place, code) in codes {
        for (at, _) in code.match_indices(&format!("{PROGRAM} ")) {
            let line = code[..at].rsplit('\n').next().unwrap_or_default();
            if is_before_program(line) {
                found.push((place, words(&code[at..])));
            }
        }
    }
    found
}

/// Whether clap only shows help, or misses arguments that a sentence may leave out.
pub(super) fn is_harmless(place: Place, error: &clap::Error) -> bool {
    match error.kind() {
        ErrorKind::DisplayHelp | ErrorKind::DisplayVersion => true,
        ErrorKind::MissingRequiredArgument
        | ErrorKind::MissingSubcommand
        | ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand => place == Place::Span,
        // The last flag is named without its value.
        ErrorKind::InvalidValue => {
            place == Place::Span && error.to_string().contains("none was supplied")
        }
        _ => false,
    }
}

/// Clap's complaint about a command line.
fn fault(place: Place, words: &[String]) -> Option<String> {
    // A synopsis of all commands.
    if words.get(1).is_some_and(|word| word == "COMMAND") {
        return None;
    }
    let error = parse(words).err()?;
    let is_valid = is_harmless(place, &error);
    let error = error.to_string();
    let complaint = error.lines().next().unwrap_or_default();
    (!is_valid).then(|| format!("{}: {complaint}", words.join(" ")))
}

#[test]
fn every_command_line_of_the_documents_parses() {
    let mut faults = Vec::new();
    let mut count = 0;
    for file in repository::files().iter().filter(|file| file.is_markdown()) {
        for (place, words) in command_lines(&file.text) {
            count += 1;
            let found = fault(place, &words);
            faults.extend(found.map(|fault| format!("{}: {fault}", file.path.display())));
        }
    }
    assert!(count > 100, "only {count} command lines were found");
    assert!(faults.is_empty(), "\n{}", faults.join("\n"));
}

#[test]
fn wrong_command_lines_are_found() {
    let page = r#"
Run `swarmlet service update`, `swarmlet lb --config` or `swarmlet service reboot`.

```console
host1$ sudo swarmlet service create --name 'a b' \
    --replica 3 nginx   # a comment
Error: swarmlet is not installed
$ tar -czf swarmlet.tgz swarmlet && target/*/release/swarmlet service rm | cat
$ for n in 1 2; do
    swarmlet service scale "web=x"; swarmlet node ls >nodes
  done
```
"#;
    let faults: Vec<_> = command_lines(page)
        .iter()
        .filter(|(place, words)| fault(*place, words).is_some())
        .map(|(_, words)| words[1..].join("|"))
        .collect();
    let expected = [
        "service|reboot",
        "service|create|--name|a b|--replica|3|nginx",
        "service|rm",
        "service|scale|web=x",
    ];
    assert_eq!(faults, expected);
}
