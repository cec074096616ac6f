//! Splits a message into its problem and the commands that the user should run next.
//!
//! Messages are single lines, because they travel in RPC errors, task states and JSON, also from nodes of other versions.
//! By convention they read `PROBLEM: ADVICE`, with commands in backticks. Only the last step before a person lays them out:
//!
//! ```text
//! Error: node host2 is the leader and cannot be removed
//!   on that node, run:
//!     swarmlet leave
//! ```

/// The words with which advice begins. A cause after a colon begins with other words.
#[rustfmt::skip]
const OPENERS: [&str; 42] = [
    "add", "after", "change", "check", "choose", "compare", "correct", "create", "delete", "deploy", "find", "finish",
    "first", "fix", "for", "free", "if", "install", "list", "log", "make", "move", "on", "once", "or", "otherwise",
    "pass", "read", "remove", "repeat", "replace", "restart", "restore", "run", "see", "set", "specify", "start", "stop",
    "to", "use", "wait",
];

/// Other texts in backticks are values, keys or flags.
const PROGRAMS: [&str; 6] = [
    "swarmlet ",
    "sudo ",
    "docker ",
    "journalctl ",
    "systemctl ",
    "ssh ",
];

/// One alternative or step of an advice.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Step<'a> {
    /// May contain further commands in backticks.
    pub(crate) text: &'a str,
    /// The command that ends the step, without its backticks.
    pub(crate) command: Option<&'a str>,
}

/// The lines that show a message. All but the first are indented. A message without a command is one line.
pub(crate) fn lines(message: &str) -> Vec<String> {
    let is_advice = |rest: &str| {
        let word = rest.split([' ', ',']).next().unwrap_or_default();
        OPENERS.contains(&word.to_lowercase().as_str()) && has_command(rest)
    };
    let boundary =
        separators(message, &[": ", "; ", ". "]).find(|&at| is_advice(&message[at + 2..]));
    let Some(at) = boundary else {
        return vec![message.to_owned()];
    };
    let mut lines = vec![message[..at].to_owned()];
    lines.extend(below(&message[at + 2..]));
    lines
}

/// The lines of a text below an error. A line of a build's log, or a text without a command, stays as it is.
pub(crate) fn below(advice: &str) -> Vec<String> {
    if advice.starts_with("| ") || !has_command(advice) {
        return vec![advice.to_owned()];
    }
    let lines = steps(advice)
        .into_iter()
        .flat_map(|step| match step.command {
            Some(command) => vec![format!("  {}:", step.text), format!("    {command}")],
            None => vec![format!("  {}", step.text)],
        });
    lines.collect()
}

/// Splits an advice at each semicolon and full stop, and at a comma after a command.
pub(crate) fn steps(advice: &str) -> Vec<Step<'_>> {
    let is_end = |&at: &usize| {
        let is_alternative = ["or ", "then ", "and "]
            .iter()
            .any(|word| advice[at + 2..].starts_with(word));
        !advice[at..].starts_with(',') || (is_alternative && step(&advice[..at]).command.is_some())
    };
    let ends = separators(advice, &["; ", ". ", ", "]).filter(is_end);
    let (mut steps, mut start) = (Vec::new(), 0);
    for end in ends.chain([advice.len()]) {
        steps.push(step(&advice[start..end]));
        start = end + 2;
    }
    steps
}

/// The last message in the output of a program, as one line and without `Error: `.
pub(crate) fn last_message(output: &str) -> Option<String> {
    let lines = Vec::from_iter(
        output
            .lines()
            .map(str::trim_end)
            .filter(|line| !line.is_empty()),
    );
    let first = lines.iter().rposition(|line| !line.starts_with("  "));
    let Some((problem, first)) =
        first.and_then(|at| Some((lines[at].strip_prefix("Error: ")?, at)))
    else {
        return lines.last().map(|line| line.trim_start().to_owned());
    };
    let mut message = problem.to_owned();
    for (position, line) in lines[first + 1..].iter().enumerate() {
        message = match line.strip_prefix("    ") {
            Some(command) => format!("{} `{command}`", message.trim_end_matches(':')),
            None if position == 0 => format!("{message}: {}", line.trim_start()),
            None => format!("{message}; {}", line.trim_start()),
        };
    }
    Some(message)
}

fn step(text: &str) -> Step<'_> {
    let quoted = text.trim_end_matches('.').strip_suffix('`');
    match quoted.and_then(|quoted| quoted.rsplit_once(" `")) {
        Some((text, command)) if PROGRAMS.iter().any(|name| command.starts_with(name)) => Step {
            text: text.trim_end_matches(':'),
            command: Some(command),
        },
        _ => Step {
            text,
            command: None,
        },
    }
}

fn has_command(text: &str) -> bool {
    let mut quoted = text.split('`').skip(1).step_by(2);
    quoted.any(|code| PROGRAMS.iter().any(|name| code.starts_with(name)))
}

/// The offsets of these separators, each two bytes long, outside of backticks, quotes and parentheses.
fn separators<'a>(text: &'a str, separators: &'a [&str]) -> impl Iterator<Item = usize> + 'a {
    let (mut quote, mut depth) = (None, 0_usize);
    text.char_indices().filter_map(move |(at, letter)| {
        match (quote, letter) {
            (Some(open), _) if letter == open => quote = None,
            (None, '`' | '"') => quote = Some(letter),
            (None, '(') => depth += 1,
            (None, ')') => depth = depth.saturating_sub(1),
            _ => {}
        }
        let is_separator = separators
            .iter()
            .any(|separator| text[at..].starts_with(separator));
        (is_separator && quote.is_none() && depth == 0).then_some(at)
    })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[track_caller]
    fn check(message: &str, expected: &str) {
        assert_eq!(lines(message).join("\n"), expected);
    }

    #[test]
    fn each_command_gets_a_line() {
        check(
            "cannot start: volume v is missing: first run `swarmlet volume restore v`; to start empty, run `swarmlet volume rm v`",
            "cannot start: volume v is missing\n  first run:\n    swarmlet volume restore v\n  to start empty, run:\n    swarmlet volume rm v",
        );
        check(
            "a was recovered (`swarmlet init`; see b). Run `swarmlet leave --force`, then `swarmlet join`.",
            "a was recovered (`swarmlet init`; see b)\n  Run:\n    swarmlet leave --force\n  then:\n    swarmlet join",
        );
        check(
            "no dump: use `swarmlet volume restore --load 'a; b'` with a `file`; wait",
            "no dump\n  use `swarmlet volume restore --load 'a; b'` with a `file`\n  wait",
        );
    }

    #[test]
    fn a_message_without_a_command_as_advice_stays_one_line() {
        for message in [
            "port 80 is in use: choose another port",
            "service web: `swarmlet run` is not connected",
            "invalid name \"a: run `swarmlet leave`\"",
            "unknown key: use `x-tls`",
        ] {
            check(message, message);
        }
    }

    #[test]
    fn the_last_message_of_a_program_is_read_whole() {
        let message = "v is missing: run `swarmlet volume ls`; wait; then run `swarmlet doctor`";
        let output = format!("Error: earlier\nError: {}\n\n", lines(message).join("\r\n"));
        assert_eq!(last_message(&output).unwrap(), message);
        assert_eq!(
            last_message("Error: earlier\nssh failed\n  because\n").unwrap(),
            "because"
        );
        assert_eq!(last_message(" \n"), None);
    }

    proptest! {
        #[test]
        fn no_word_is_lost(message in "(run|or|ä|`swarmlet |`|\"|[()]|[:;,.] |[:;,. ]){0,24}") {
            let words = |text: &str| String::from_iter(text.chars().filter(|letter| letter.is_alphabetic()));
            prop_assert_eq!(words(&lines(&message).concat()), words(&message));
        }
    }
}
