//! Generates docs/reference/commands.md from the definition of the command line, and checks the rules for help texts.
//!
//! `UPDATE_GOLDEN=1` writes the page.

use std::fmt::Write as _;

use clap::{Arg, Command, CommandFactory};

use super::Cli;

const PAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/reference/commands.md");

const INTRODUCTION: &str = "\
# Commands

<!-- `make generate` writes this page from cli/src/args. -->

`swarmlet COMMAND --help` also has an example, and explains the arguments and each value of a flag.

The exit code is 0 for success, 1 for an error and 2 for an invalid command line. `--dry-run`, `exec` and `run` have their own.

## Global flags
";

/// Commands with many common flags, which get a separate section.
const SHARED: [(&str, &[&str]); 3] = [
    ("Daemon flags", &["init", "join", "doctor", "daemon"]),
    ("Service flags", &["service create", "service update"]),
    ("Log flags", &["service logs", "stack logs", "task logs"]),
];

/// A command with more flags needs headings.
const HANDFUL: usize = 6;

#[test]
fn the_page_is_current() {
    let page = page();
    if std::env::var_os("UPDATE_GOLDEN").is_some() {
        std::fs::write(PAGE, &page).unwrap();
    }
    let stored = std::fs::read_to_string(PAGE).unwrap();
    assert!(
        stored == page,
        "docs/reference/commands.md is outdated: run `make generate`"
    );
}

#[test]
fn long_lists_of_flags_have_headings() {
    for (path, command) in commands(&Cli::command()) {
        let loose: Vec<_> = flags(&command)
            .into_iter()
            .filter(|flag| flag.heading.is_empty())
            .map(|flag| flag.name)
            .collect();
        assert!(
            loose.len() <= HANDFUL,
            "`{path}` has no heading for {loose:?}"
        );
        let mut arguments = command.get_positionals();
        assert!(
            arguments.all(|argument| argument.get_help_heading().is_none()),
            "`{path}` lists an argument among its flags"
        );
    }
}

#[test]
fn help_calls_the_whole_a_cluster() {
    let all = commands(&Cli::command()).into_iter();
    for mut command in all.map(|(_, command)| command).chain([Cli::command()]) {
        let help = command.render_long_help().to_string().to_lowercase();
        let words: Vec<_> = help
            .split(|c: char| !c.is_alphabetic())
            .filter(|word| !word.is_empty())
            .collect();
        for pair in words.windows(2) {
            // The command `import swarm` is named after Docker Swarm.
            let is_of_docker = pair[0] == "docker" || command.get_name() == "swarm";
            assert!(pair[1] != "swarm" || is_of_docker, "{help}");
        }
    }
}

/// The visible commands that do something, with paths such as `service ls`.
pub(super) fn commands(group: &Command) -> Vec<(String, Command)> {
    let mut all = Vec::new();
    for command in group.get_subcommands().filter(|one| !one.is_hide_set()) {
        let name = command.get_name();
        if !command.has_subcommands() || command.get_arguments().next().is_some() {
            all.push((name.to_owned(), command.clone()));
        }
        let inner = commands(command).into_iter();
        all.extend(inner.map(|(path, command)| (format!("{name} {path}"), command)));
    }
    all
}

#[derive(Clone, PartialEq)]
struct Flag {
    name: String,
    heading: String,
    row: String,
}

fn page() -> String {
    let program = Cli::command();
    let all = commands(&program);
    let mut page = INTRODUCTION.to_owned() + &table(&flags(&program));
    let shared = SHARED.map(|(title, paths)| (title, paths, common(&all, paths)));
    // Each flag that has a row, with the command that it is listed under.
    let mut listed: Vec<(String, &str)> = Vec::new();
    for (path, command) in &all {
        page += &introduction(path, command);
        let mut own = flags(command);
        let mut others = Vec::new();
        let set = shared
            .iter()
            .find(|(_, paths, _)| paths.contains(&path.as_str()));
        if let Some((title, _, common)) = set {
            own.retain(|flag| !common.contains(flag));
            others.push(format!("the {}", link(&title.to_lowercase())));
        }
        let origin = |flag: &Flag| Some(listed.iter().find(|(row, _)| *row == flag.row)?.1);
        let (known, new): (Vec<_>, Vec<_>) =
            own.into_iter().partition(|flag| origin(flag).is_some());
        for run in known.chunk_by(|one, next| origin(one) == origin(next)) {
            let names: Vec<_> = run.iter().map(|flag| flag.name.as_str()).collect();
            let origin = origin(&run[0]).unwrap();
            others.push(format!("{} as in `{origin}`", names.join(", ")));
        }
        if !others.is_empty() {
            writeln!(page, "Takes {}.", others.join("; ")).unwrap();
        }
        page += &table(&new);
        listed.extend(new.into_iter().map(|flag| (flag.row, path.as_str())));
    }
    for (title, paths, common) in &shared {
        let paths = paths.join("`, `");
        write!(page, "\n## {title}\n\nFor `{paths}`.\n{}", table(common)).unwrap();
    }
    page
}

/// The flags that all of these commands have.
fn common(all: &[(String, Command)], paths: &[&str]) -> Vec<Flag> {
    let members = all
        .iter()
        .filter(|(path, _)| paths.contains(&path.as_str()));
    let lists = members.map(|(_, command)| flags(command));
    let both = |one: Vec<Flag>, other: Vec<Flag>| {
        one.into_iter()
            .filter(|flag| other.contains(flag))
            .collect()
    };
    lists.reduce(both).unwrap()
}

fn introduction(path: &str, command: &Command) -> String {
    let about = escaped(&command.get_about().unwrap().to_string());
    let mut text = format!("\n## {path}\n\n{about}.");
    let arguments: Vec<_> = command.get_positionals().map(argument).collect();
    if !arguments.is_empty() {
        write!(text, " Arguments: `{}`.", arguments.join(" ")).unwrap();
    }
    let aliases: Vec<_> = command.get_visible_aliases().collect();
    if !aliases.is_empty() {
        write!(text, " Alias: `{}`.", aliases.join("`, `")).unwrap();
    }
    text + "\n"
}

pub(super) fn argument(argument: &Arg) -> String {
    let is_list = matches!(argument.get_action(), clap::ArgAction::Append);
    let text = value(argument) + if is_list { "..." } else { "" };
    match argument.is_required_set() {
        true => text,
        false => format!("[{text}]"),
    }
}

/// The values to choose from, or the name of the value.
fn value(argument: &Arg) -> String {
    let choices = argument.get_possible_values();
    let choices: Vec<_> = choices
        .iter()
        .filter(|one| !one.is_hide_set())
        .map(|one| one.get_name())
        .collect();
    match argument.get_value_names() {
        _ if !choices.is_empty() && choices != ["true", "false"] => choices.join("|"),
        Some(names) => names.join(" "),
        None => argument.get_id().as_str().to_uppercase(),
    }
}

/// The visible flags, in the order of the help.
fn flags(command: &Command) -> Vec<Flag> {
    let visible = command.get_arguments().filter(|one| !one.is_hide_set());
    let mut flags: Vec<_> = visible.filter_map(flag).collect();
    let headings: Vec<_> = flags.iter().map(|flag| flag.heading.clone()).collect();
    flags.sort_by_key(|flag| {
        let first = headings.iter().position(|one| *one == flag.heading);
        first.filter(|_| !flag.heading.is_empty())
    });
    flags
}

/// A flag as it is typed, such as `-p, --publish PORT`. A positional argument has none.
pub(super) fn syntax(flag: &Arg) -> Option<String> {
    let long = flag.get_long()?;
    let short = flag.get_short().map(|short| format!("-{short}, "));
    let takes_value = flag.get_action().takes_values();
    let value = match flag.is_require_equals_set() {
        _ if !takes_value => String::new(),
        true => format!("[={}]", value(flag)),
        false => format!(" {}", value(flag)),
    };
    Some(format!("{}--{long}{value}", short.unwrap_or_default()))
}

/// The default and the variable of a flag, which follow its help.
pub(super) fn notes(flag: &Arg) -> String {
    let mut notes = String::new();
    if let (true, [default]) = (flag.get_action().takes_values(), flag.get_default_values()) {
        write!(notes, " [default: {}]", default.display()).unwrap();
    }
    if let Some(variable) = flag.get_env() {
        write!(notes, " (`{}`)", variable.display()).unwrap();
    }
    notes
}

fn flag(flag: &Arg) -> Option<Flag> {
    let long = flag.get_long()?;
    let help = flag
        .get_long_help()
        .or(flag.get_help())
        .unwrap()
        .to_string();
    let help = escaped(&help.replace(".\n\n", ". ").replace("\n\n", ". ")) + &notes(flag);
    let syntax = format!("`{}`", syntax(flag)?);
    let [syntax, help] = [syntax, help].map(|cell| cell.replace('|', "\\|"));
    Some(Flag {
        name: format!("`--{long}`"),
        heading: flag.get_help_heading().unwrap_or_default().to_owned(),
        row: format!("|{syntax}|{help}|\n"),
    })
}

fn table(flags: &[Flag]) -> String {
    if flags.is_empty() {
        return String::new();
    }
    let mut text = "\n|flag|meaning|\n|-|-|\n".to_owned();
    for topic in flags.chunk_by(|one, next| one.heading == next.heading) {
        if flags.len() > HANDFUL && !topic[0].heading.is_empty() {
            writeln!(text, "|**{}**||", topic[0].heading).unwrap();
        }
        text.extend(topic.iter().map(|flag| flag.row.as_str()));
    }
    text
}

fn link(title: &str) -> String {
    format!("[{title}](#{})", title.replace(' ', "-"))
}

/// Keeps Markdown from reading a help text as emphasis or HTML.
fn escaped(text: &str) -> String {
    text.replace('*', "\\*").replace('<', "&lt;")
}
