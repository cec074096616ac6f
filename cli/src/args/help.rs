//! Arranges the help: groups of commands, and a `-h` that fits a screen.

use std::fmt::Write as _;

use clap::Command;

/// The commands in the order of the help. `-h` describes the first group, and only names the others.
#[rustfmt::skip]
const GROUPS: [(&str, &[&str]); 6] = [
    ("Deploy", &["stack", "service", "secret", "config", "volume", "image", "import"]),
    ("Observe", &["ui", "top", "doctor", "events", "stats", "route", "certificate", "inspect"]),
    ("Debug", &["exec", "run", "cp", "forward", "task", "selftest"]),
    ("Cluster", &["up", "down", "reboot", "node", "cluster", "network", "context", "join-token"]),
    ("This host", &["install", "uninstall", "init", "join", "leave", "info", "lb", "daemon"]),
    ("Other", &["demo", "completion"]),
];

/// The commands with too many flags for a screen, and the flags that their `-h` shows.
#[rustfmt::skip]
const COMMON_FLAGS: [(&str, &[&str]); 9] = [
    ("service create", &["name", "replicas", "env", "publish", "mount", "secret"]),
    ("service update", &["replicas", "image", "env-add", "env-rm", "publish-add", "publish-rm", "force", "dry-run", "detach"]),
    ("stack deploy", &["compose-file", "env-file", "prune", "rollback-on-failure", "detach", "with-registry-auth", "dry-run"]),
    ("cluster update", &["managers", "notify", "backup-to", "backup-interval", "backup-at", "backup-keep", "backup-verify"]),
    ("volume restore", &["path", "node", "yes", "set", "from", "key-file"]),
    ("init", &["advertise-addr", "listen-addr", "managers", "default-addr-pool", "force-new-cluster"]),
    ("join", &["token", "token-file", "advertise-addr", "listen-addr", "aws"]),
    ("doctor", &["format", "join", "token-file", "advertise-addr"]),
    ("daemon", &["data-dir", "hostname", "runtime", "docker-host"]),
];

const NEXT: &str = "To deploy the Compose file in this directory, run `swarmlet stack deploy`.
`swarmlet --help` describes all commands, and `swarmlet COMMAND -h` shows the flags of one.";

/// Arranges the help of all commands.
pub(crate) fn with_help_layout(program: Command) -> Command {
    let (short, long) = (
        command_list(&program, 1),
        command_list(&program, GROUPS.len()),
    );
    let style = *program.get_styles().get_header();
    // clap cannot group commands, so their list takes the place of the text before the help.
    let template = format!(
        "{{about-with-newline}}\n{{usage-heading}} {{usage}}\n\n{{before-help}}{style}Options:{style:#}\n{{options}}{{after-help}}"
    );
    let program = program
        .help_template(template)
        .before_help(short)
        .before_long_help(long)
        .after_help(NEXT)
        .after_long_help("");
    with_common_flags(program, "")
}

/// Lists the commands, with the descriptions of the first groups.
fn command_list(program: &Command, described: usize) -> String {
    let styles = program.get_styles();
    let (header, literal) = (styles.get_header(), styles.get_literal());
    let mut text = String::new();
    for (position, (title, names)) in GROUPS.iter().enumerate() {
        // Some commands exist only on Linux.
        let commands = names
            .iter()
            .filter_map(|name| program.find_subcommand(name));
        // Writing to a string cannot fail.
        if position < described {
            let _ = writeln!(text, "{header}{title}:{header:#}");
            for command in commands {
                let about = command.get_about().map(ToString::to_string);
                let (name, about) = (command.get_name(), about.unwrap_or_default());
                let _ = writeln!(text, "  {literal}{name:<12}{literal:#} {about}");
            }
            text.push('\n');
        } else {
            let names = Vec::from_iter(commands.map(Command::get_name)).join(", ");
            // Without a style, because clap wraps styled lines at the wrong places unless they are indented.
            let _ = writeln!(text, "{:<15}{names}", format!("{title}:"));
        }
    }
    text.trim_end().to_owned()
}

fn with_common_flags(group: Command, path: &str) -> Command {
    group.mut_subcommands(|command| {
        let path = format!("{path} {}", command.get_name());
        let common = COMMON_FLAGS
            .iter()
            .find(|(name, _)| *name == path.trim_start());
        let command = match common {
            Some((_, flags)) => command
                .mut_args(|arg| {
                    let is_rare = arg.get_long().is_some_and(|flag| !flags.contains(&flag));
                    arg.hide_short_help(is_rare)
                })
                .before_help("These are the common flags; --help shows all.")
                .before_long_help(""),
            None => command,
        };
        with_common_flags(command, &path)
    })
}

#[cfg(target_os = "linux")]
#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use clap::CommandFactory;

    use super::super::Cli;
    use super::super::reference::commands;
    use super::*;
    use crate::edge::parse;

    /// The height of a terminal on a laptop, less the prompt.
    const SCREEN_LINES: usize = 40;

    fn help(line: &str) -> String {
        let words = ["swarmlet"].into_iter().chain(line.split_whitespace());
        parse(words).unwrap_err().to_string()
    }

    #[test]
    fn every_command_is_in_one_group_and_deploying_is_first() {
        let program = Cli::command();
        let visible = program.get_subcommands().filter(|one| !one.is_hide_set());
        let mut grouped =
            Vec::from_iter(GROUPS.iter().flat_map(|(_, names)| names.iter().copied()));
        grouped.sort_unstable();
        assert_eq!(
            grouped,
            Vec::from_iter(BTreeSet::from_iter(visible.map(Command::get_name)))
        );
        for flag in ["-h", "--help"] {
            let help = help(flag);
            assert!(help.contains("<COMMAND>\n\nDeploy:\n  stack "), "{help}");
            assert!(help.contains("--host <URL>"), "{help}");
        }
        assert!(help("-h").contains(" exec, run, cp, forward, task, selftest\nCluster: "));
        // A longer description would wrap without indentation.
        let list = command_list(
            &program.styles(clap::builder::Styles::plain()),
            GROUPS.len(),
        );
        assert!(list.lines().all(|line| line.len() <= 80), "{list}");
    }

    #[test]
    fn the_short_help_of_every_command_fits_a_screen() {
        let paths = commands(&Cli::command()).into_iter().map(|(path, _)| path);
        let helps = paths
            .chain([String::new()])
            .map(|path| help(&format!("{path} -h")));
        let long = Vec::from_iter(helps.filter(|help| help.lines().count() > SCREEN_LINES));
        assert!(long.is_empty(), "add to COMMON_FLAGS:\n{}", long.join("\n"));
    }

    #[test]
    fn common_flags_exist_and_the_long_help_has_the_others() {
        for (path, flags) in COMMON_FLAGS {
            let short = help(&format!("{path} -h"));
            for flag in flags {
                assert!(short.contains(&format!("--{flag}")), "{path}: {flag}");
            }
        }
        assert!(!help("init -h").contains("--raft-election"));
        assert!(help("init --help").contains("--raft-election"));
    }
}
