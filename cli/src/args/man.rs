//! Generates the man pages, one for each command. `UPDATE_GOLDEN=1` writes them.
//!
//! They are stored, because a package may be for a processor whose program cannot run here. `packaging/man/install`
//! splits the file.

use clap::{Arg, Command, CommandFactory};

use super::reference::{argument, notes, syntax};
use super::{Cli, examples::example};

const PAGES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../packaging/man/pages.roff");

#[test]
fn the_man_pages_are_current() {
    let pages = r#".\" `make generate` writes this file from cli/src/args."#.to_owned()
        + "\n"
        + &pages("swarmlet", &Cli::command());
    if std::env::var_os("UPDATE_GOLDEN").is_some() {
        std::fs::write(PAGES, &pages).unwrap();
    }
    assert!(
        std::fs::read_to_string(PAGES).unwrap() == pages,
        "packaging/man/pages.roff is outdated: run `make generate`"
    );
}

#[test]
fn a_help_text_is_no_request_of_roff() {
    let expected = "\\&.env, \\-\\-file\n.sp\n\\(aqa\\eb\\(aq \\(gac\\(ga";
    assert_eq!(roff(".env, --file\n\n'a\\b' `c`"), expected);
}

/// The page of a command such as `swarmlet service`, and those of all commands below it.
fn pages(path: &str, command: &Command) -> String {
    let name = path.replace(' ', "-");
    let about = command.get_about().unwrap();
    let usage = command.clone().bin_name(path).render_usage().to_string();
    let usage: Vec<_> = usage["Usage:".len()..].lines().map(roff).collect();
    let mut page = format!(".TH {name} 1 \"\" swarmlet \"swarmlet manual\"\n.nh\n.ad l\n");
    page += &section("Name", &roff(&format!("{name} - {about}")));
    // A long list of alternatives may break after each one.
    page += &section("Synopsis", &usage.join("\n.br\n").replace('|', "|\\:"));
    if let Some(description) = command.get_long_about() {
        page += &section("Description", &roff(&description.to_string()));
    }
    let inner = command.get_subcommands().filter(|one| !one.is_hide_set());
    let inner: Vec<_> = inner.collect();
    let links = inner.iter().map(|one| {
        let about = roff(&one.get_about().unwrap().to_string());
        item(&format!("{name}-{}(1)", one.get_name()), &about)
    });
    page += &section("Commands", &links.collect::<String>());
    page += &arguments(command);
    let aliases: Vec<_> = command.get_visible_aliases().collect();
    page += &section("Aliases", &roff(&aliases.join(", ")));
    let line = path.strip_prefix("swarmlet ").and_then(example);
    page += &section("Example", &roff(&line.unwrap_or_default()));
    let manual = "The manual is in /usr/share/doc/swarmlet.";
    page += &match path {
        "swarmlet" => section("See also", manual),
        _ => section("See also", ".BR swarmlet (1)\nhas the global flags."),
    };
    for one in inner {
        page += &pages(&format!("{path} {}", one.get_name()), one);
    }
    page
}

/// The arguments and the flags, under the headings of the help.
fn arguments(command: &Command) -> String {
    let mut sections = vec![("Arguments", String::new()), ("Options", String::new())];
    for one in command.get_arguments().filter(|one| !one.is_hide_set()) {
        let (heading, term) = match syntax(one) {
            Some(flag) => (one.get_help_heading().unwrap_or("Options"), flag),
            None => ("Arguments", argument(one)),
        };
        let entry = item(&term, &explanation(one));
        match sections.iter_mut().find(|(title, _)| *title == heading) {
            Some((_, text)) => *text += &entry,
            None => sections.push((heading, entry)),
        }
    }
    let sections = sections.iter().map(|(title, text)| section(title, text));
    sections.collect()
}

fn explanation(argument: &Arg) -> String {
    let help = argument.get_long_help().or(argument.get_help());
    let help = help.map(ToString::to_string).unwrap_or_default();
    let mut lines = vec![roff(&format!("{help}{}", notes(argument)))];
    let choices = argument.get_possible_values();
    for choice in choices.iter().filter(|one| !one.is_hide_set()) {
        let line = |help| roff(&format!("{}: {help}", choice.get_name()));
        lines.extend(choice.get_help().map(line));
    }
    lines.join("\n.br\n")
}

fn section(title: &str, text: &str) -> String {
    if text.is_empty() {
        return String::new();
    }
    format!(".SH {}\n{}\n", title.to_uppercase(), text.trim_end())
}

fn item(term: &str, text: &str) -> String {
    format!(".TP\n\\fB{}\\fR\n{text}\n", roff(term))
}

/// Keeps roff from reading a text as requests, and from making its hyphens and quotes typographic.
fn roff(text: &str) -> String {
    let text = text.replace('\\', "\\e").replace('-', "\\-");
    let text = text.replace('\'', "\\(aq").replace('`', "\\(ga");
    let lines = text.lines().map(|line| match line.trim() {
        "" => ".sp".to_owned(),
        line if line.starts_with('.') => format!("\\&{line}"),
        line => line.to_owned(),
    });
    lines.collect::<Vec<_>>().join("\n")
}
