//! Undoes the layout of advice, so that tests can compare a message as its source has it.

const PROGRAMS: [&str; 6] = [
    "swarmlet ",
    "sudo ",
    "docker ",
    "journalctl ",
    "systemctl ",
    "ssh ",
];

/// Puts each advised command back into its sentence, in backticks, and each step back into the line of its error.
#[must_use]
pub fn joined(output: &str) -> String {
    let (mut text, mut previous) = (String::new(), "");
    for line in output.split_inclusive('\n') {
        let (content, newline) = line.split_at(line.trim_end_matches(['\r', '\n']).len());
        let end = text.trim_end_matches(['\r', '\n']).len();
        let is_below_error = text[..end]
            .rsplit('\n')
            .next()
            .is_some_and(|last| last.starts_with("Error: "));
        let is_command = |rest: &&str| {
            PROGRAMS.iter().any(|name| rest.starts_with(name)) && previous.ends_with(':')
        };
        let is_step = |rest: &&str| is_below_error && !rest.starts_with(' ');
        if let Some(command) = content.strip_prefix("    ").filter(is_command) {
            text.replace_range(end - 1.., &format!(" `{command}`{newline}"));
        } else if let Some(step) = content.strip_prefix("  ").filter(is_step) {
            let separator = if previous.starts_with(' ') { ';' } else { ':' };
            text.replace_range(end.., &format!("{separator} {step}{newline}"));
        } else {
            text.push_str(line);
        }
        previous = content;
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_advice_is_joined() {
        let output = "Plan:\n  create a\nError: b\n  run:\n    swarmlet c\n  wait\nd:\n    e\n";
        let expected = "Plan:\n  create a\nError: b: run `swarmlet c`; wait\nd:\n    e\n";
        assert_eq!(joined(output), expected);
    }
}
