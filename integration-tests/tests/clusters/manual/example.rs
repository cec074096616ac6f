//! Turns the code blocks of a page into steps.
//!
//! | block | meaning |
//! |---|---|
//! | `sh` | commands on the reader's computer |
//! | `console` | commands after `$ ` (the computer) or `host1$ `, each followed by lines of its output |
//! | any other, with a first line `# NAME` | a file |
//!
//! A command continues after a `\`. Each one has a shell of its own. In its output, `…` stands for any text.

/// One thing that the reader does.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Step {
    Write { name: String, text: String },
    Type(Command),
}

#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Command {
    /// Empty for the reader's computer.
    pub(crate) host: String,
    pub(crate) line: String,
    /// What the page shows of the output.
    pub(crate) shown: Vec<String>,
}

impl Command {
    /// The first line that the page shows and the output lacks. Widths of columns do not count. Neither does the order,
    /// because a terminal mixes stdout and stderr.
    pub(crate) fn missing_in(&self, output: &str) -> Option<&str> {
        let mut shown = self.shown.iter().map(String::as_str);
        shown.find(|shown| {
            let pattern = single_spaced(shown);
            let mut lines = output.lines();
            !lines.any(|line| matches(&pattern, &single_spaced(line)))
        })
    }
}

fn single_spaced(line: &str) -> String {
    line.split_whitespace().collect::<Vec<_>>().join(" ")
}

fn matches(pattern: &str, line: &str) -> bool {
    let Some((start, rest)) = pattern.split_once('…') else {
        return pattern == line;
    };
    line.strip_prefix(start).is_some_and(|line| {
        let mut ends = (0..=line.len()).filter_map(|at| line.get(at..));
        ends.any(|end| matches(rest, end))
    })
}

pub(crate) fn before_first_section(page: &str) -> &str {
    page.split("\n## ").next().unwrap_or(page)
}

/// The text of a section up to its first subsection. The heading must have no punctuation other than dashes.
pub(crate) fn start_of_section<'a>(page: &'a str, anchor: &str) -> Option<&'a str> {
    let mut sections = page.split("\n## ").skip(1);
    let section = sections.find(|section| {
        let heading = section.lines().next().unwrap_or_default();
        heading.to_lowercase().replace(' ', "-") == anchor
    })?;
    section.split("\n### ").next()
}

pub(crate) fn steps(text: &str) -> Vec<Step> {
    let blocks = text.split("\n```").skip(1).step_by(2);
    blocks.flat_map(steps_of_block).collect()
}

fn steps_of_block(block: &str) -> Vec<Step> {
    let (language, text) = block.split_once('\n').unwrap();
    if !["sh", "console"].contains(&language) {
        let name = text.lines().next().and_then(|line| line.strip_prefix("# "));
        let name = name.unwrap_or_else(|| panic!("neither commands nor a named file:\n{block}"));
        let (name, text) = (name.to_owned(), format!("{text}\n"));
        return vec![Step::Write { name, text }];
    }
    let mut commands: Vec<Command> = Vec::new();
    for line in text.replace("\\\n", "").lines() {
        let typed = match language {
            "sh" => Some(("", line)),
            _ => line
                .split_once("$ ")
                .filter(|(host, _)| !host.contains(' ')),
        };
        match (typed, commands.last_mut()) {
            (Some((host, line)), _) => commands.push(Command {
                host: host.to_owned(),
                line: line.to_owned(),
                shown: Vec::new(),
            }),
            (None, Some(command)) => command.shown.push(line.to_owned()),
            (None, None) => panic!("output without a command:\n{block}"),
        }
    }
    commands.into_iter().map(Step::Type).collect()
}

#[test]
fn the_first_example_is_read() {
    let page = "# Title\n\n```toml\n# a.toml\nkey = 1\n```\n\ntext\n\n```console\nhost2$ one \\\n  two\ncosts 1$ more\n\
                $ three\n```\n\n```sh\nfour\n```\n\n## Section\n\n```sh\nfive\n```\n";
    let typed = |host: &str, line: &str, shown: &[&str]| {
        Step::Type(Command {
            host: host.to_owned(),
            line: line.to_owned(),
            shown: shown.iter().map(|&line| line.to_owned()).collect(),
        })
    };
    let file = Step::Write {
        name: "a.toml".to_owned(),
        text: "# a.toml\nkey = 1\n".to_owned(),
    };
    let expected = [
        file,
        typed("host2", "one   two", &["costs 1$ more"]),
        typed("", "three", &[]),
        typed("", "four", &[]),
    ];
    assert_eq!(steps(before_first_section(page)), expected);
}

#[test]
fn a_section_is_found_by_its_anchor() {
    let page = "# Title\n## One\na\n## Two words\nb\n### Part\nc\n";
    assert_eq!(start_of_section(page, "one"), Some("One\na"));
    assert_eq!(start_of_section(page, "two-words"), Some("Two words\nb"));
    assert_eq!(start_of_section(page, "part"), None);
}

#[test]
fn other_output_than_that_of_the_page_is_noticed() {
    let command = Command {
        shown: vec!["ID  NAME".to_owned(), "…   web   4/4".to_owned()],
        ..Command::default()
    };
    assert_eq!(command.missing_in("ID NAME\nx1y web 4/4\n"), None);
    let missing = command.missing_in("ID NAME\nx1y web 3/4\n");
    assert_eq!(missing, Some("…   web   4/4"));
    let missing = command.missing_in("ID NAME MODE\nx1y web 4/4\n");
    assert_eq!(missing, Some("ID  NAME"));
}
