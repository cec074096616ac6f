//! Describes an invalid command line in one line.

use clap::error::{ContextKind, ContextValue, ErrorKind};

use super::other_command;

/// Docker Swarm's flags that swarmlet does not support. For these the error says so, instead of
/// suggesting a similar flag.
const DOCKERS_FLAGS: [&str; 10] = [
    "autolock",
    "cert-expiry",
    "compose-file",
    "data-path-addr",
    "data-path-port",
    "default-addr-pool-mask-length",
    "dispatcher-heartbeat",
    "external-ca",
    "max-snapshots",
    "snapshot-interval",
];

/// Whether a switch was given a value, as in `--detach=true` or `-d=true`, which clap reads as
/// two arguments.
pub(super) fn is_switch_with_value(error: &clap::Error) -> bool {
    match error.kind() {
        ErrorKind::TooManyValues => true,
        ErrorKind::UnknownArgument => named(error, ContextKind::InvalidArg) == Some("-="),
        _ => false,
    }
}

/// Describes the error of a command line.
pub(super) fn one_line(error: &clap::Error) -> String {
    let text = misplaced(error)
        .or_else(|| dockers(error))
        .or_else(|| meant(error))
        .or_else(|| token(error))
        .unwrap_or_else(|| in_claps_words(&error.to_string()));
    text + " (see --help)"
}

/// The text of one part of clap's error.
fn named(error: &clap::Error, kind: ContextKind) -> Option<&str> {
    match error.get(kind) {
        Some(ContextValue::String(name)) => Some(name),
        _ => None,
    }
}

/// The message for an unknown command such as `swarmlet ps` or `swarmlet volume create`, if there is an alternative.
fn meant(error: &clap::Error) -> Option<String> {
    if error.kind() != ErrorKind::InvalidSubcommand {
        return None;
    }
    let name = named(error, ContextKind::InvalidSubcommand)?;
    let usage = match error.get(ContextKind::Usage)? {
        ContextValue::StyledStr(usage) => usage.to_string(),
        _ => return None,
    };
    // `Usage: swarmlet volume [OPTIONS] <COMMAND>`
    let group: Vec<&str> = usage
        .split_whitespace()
        .skip(2)
        .take_while(|word| !word.starts_with(['[', '<']))
        .collect();
    let advice = other_command::instead(&group.join(" "), name)?;
    Some(format!("error: unrecognized subcommand '{name}'; {advice}"))
}

/// The message for `--host` after the command, where `service create` has another flag with this name.
fn misplaced(error: &clap::Error) -> Option<String> {
    let flag = named(error, ContextKind::InvalidArg)?;
    let is_host = flag.split('=').next() == Some("--host") || flag == "-H";
    (error.kind() == ErrorKind::UnknownArgument && is_host).then(|| {
        "error: --host must come before the command, as in `swarmlet --host ssh://USER@HOST node ls`".to_owned()
    })
}

/// The message for a feature that only Docker has.
fn dockers(error: &clap::Error) -> Option<String> {
    let flag = named(error, ContextKind::InvalidArg)?
        .strip_prefix("--")?
        .split('=')
        .next()?;
    (error.kind() == ErrorKind::UnknownArgument && DOCKERS_FLAGS.contains(&flag)).then(|| {
        format!(
            "error: swarmlet does not support --{flag} of Docker Swarm: see docs/reference/docker.md#not-supported"
        )
    })
}

/// The message for `join` without a token. clap names only the one required flag, but not the
/// alternative, which does not expose the token to other users.
fn token(error: &clap::Error) -> Option<String> {
    const FLAG: &str = "--token <TOKEN>";
    let missing = match error.get(ContextKind::InvalidArg) {
        Some(ContextValue::Strings(missing)) => missing,
        _ => return None,
    };
    if error.kind() != ErrorKind::MissingRequiredArgument || !missing.iter().any(|m| m == FLAG) {
        return None;
    }
    let both = format!("{FLAG} (or --token-file <PATH>)");
    let line = in_claps_words(&error.to_string()).replace(FLAG, &both);
    Some(format!(
        "{line}; to print the token, run `swarmlet join-token worker` (or manager) on a manager"
    ))
}

/// clap's error message without the usage, with clap's suggestion.
fn in_claps_words(text: &str) -> String {
    let mut paragraphs = text.split("\n\n").map(|paragraph| {
        let words: Vec<&str> = paragraph.split_whitespace().collect();
        words.join(" ")
    });
    let mut line = paragraphs.next().unwrap_or_default();
    if let Some(tips) = paragraphs.find(|text| text.starts_with("tip: ")) {
        // The first suggestion is the likeliest. clap's hint that a flag may be a value does not
        // help, so it is skipped.
        let tips = tips.split("tip: ").skip(1);
        if let Some(tip) = tips
            .filter(|tip| !tip.starts_with("to pass "))
            .find_map(harmless)
        {
            line = format!("{line}; {tip}");
        }
    }
    line.replace("invalid digit found in string", "expected a whole number")
}

/// A suggestion without the commands that delete, if anything is left.
fn harmless(tip: &str) -> Option<String> {
    let deletes = |text: &str| {
        let mut words = text.split(['\'', ' ']);
        words.any(|word| other_command::DELETING.contains(&word))
    };
    let Some((start, names)) = tip.trim_end().split_once(": ") else {
        return (!tip.split('\'').nth(1).is_some_and(deletes)).then(|| tip.trim_end().to_owned());
    };
    let names: Vec<&str> = names.split(", ").filter(|name| !deletes(name)).collect();
    (!names.is_empty()).then(|| format!("{start}: {}", names.join(", ")))
}

#[cfg(test)]
mod tests {
    use super::super::parse;
    use super::*;

    #[test]
    fn mistakes_of_usage_are_one_line() {
        let line = ["swarmlet", "service", "create", "-p", "80:x", "i"];
        let error = parse(line).unwrap_err();
        assert_eq!(
            one_line(&error),
            "error: invalid value '80:x' for '--publish <PORT>': invalid containerPort: x: expected 1 to 65535 (see --help)"
        );
        for (word, expected) in [
            (
                "--nam=x",
                "error: unexpected argument '--nam' found; a similar argument exists: '--name' (see --help)",
            ),
            (
                "--limit-pids=x",
                "error: invalid value 'x' for '--limit-pids <N>': expected a whole number (see --help)",
            ),
        ] {
            let error = parse(["swarmlet", "service", "create", word, "i"]).unwrap_err();
            assert_eq!(one_line(&error), expected);
        }
        let error = parse(["swarmlet", "service", "create", "--replicas", "-1", "i"]).unwrap_err();
        assert_eq!(
            one_line(&error),
            "error: invalid value '-1' for '--replicas <N>': -1 is not in 0..=4294967295 (see --help)"
        );
        let error = parse(["swarmlet", "service", "create"]).unwrap_err();
        assert_eq!(
            one_line(&error),
            "error: the following required arguments were not provided: <IMAGE> [ARG]... (see --help)"
        );
    }

    #[test]
    fn a_mistake_never_leads_to_a_command_that_deletes() {
        for line in [
            "stack promot",
            "stack resume",
            "stack dwon",
            "stack stop",
            "stack --yes",
            "stack deploy --prun",
            "service down",
            "volume mve",
            "image prun",
            "instal",
            "leav",
            "start",
        ] {
            let said = one_line(&parse(format!("swarmlet {line}").split(' ')).unwrap_err());
            let advice = said.split_once(';').unwrap_or_default().1;
            let mut words = advice.split([' ', '\'', '`']);
            assert!(
                !words.any(|word| other_command::DELETING.contains(&word)),
                "{said}"
            );
        }
        let said = one_line(&parse(["swarmlet", "instal"]).unwrap_err());
        assert!(said.contains("'install'"), "{said}");
    }

    #[test]
    fn a_join_without_a_token_is_told_where_tokens_are() {
        let check = |line: &[&str], missing: &str| {
            let error = parse(["swarmlet", "join"].iter().chain(line)).unwrap_err();
            let expected = format!(
                "error: the following required arguments were not provided: {missing}; to print \
                 the token, run `swarmlet join-token worker` (or manager) on a manager (see --help)"
            );
            assert_eq!(one_line(&error), expected);
        };
        check(&["host"], "--token <TOKEN> (or --token-file <PATH>)");
        check(
            &[],
            "--token <TOKEN> (or --token-file <PATH>) <HOST[:PORT]>...",
        );
        let error = parse(["swarmlet", "join", "--token", "x"]).unwrap_err();
        assert_eq!(
            one_line(&error),
            "error: the following required arguments were not provided: <HOST[:PORT]>... (see --help)"
        );
    }

    #[test]
    fn what_docker_has_is_told_to_be_missing() {
        let check = |line: &str, expected: &str| {
            let error = parse(line.split_whitespace()).unwrap_err();
            let found = one_line(&error);
            assert!(found.starts_with(expected), "{found}");
            assert!(found.ends_with(" (see --help)"), "{found}");
        };
        check(
            "swarmlet init --autolock",
            "error: swarmlet does not support --autolock of Docker Swarm: see docs/reference/docker.md#not-supported",
        );
        check(
            "swarmlet swarm init",
            "error: unrecognized subcommand 'swarm'; use `swarmlet init` instead of `docker swarm init`",
        );
        check(
            "swarmlet service update --bogus ng",
            "error: unexpected argument '--bogus' found (see",
        );
        for line in ["swarmlet node ls --host ssh://h", "swarmlet node ls -H h"] {
            check(
                line,
                "error: --host must come before the command, as in `swarmlet --host",
            );
        }
        check(
            "swarmlet serivce ls",
            "error: unrecognized subcommand 'serivce'; some similar subcommands exist: 'certificate', 'secret', 'service' (see",
        );
        check(
            "swarmlet ps",
            "error: unrecognized subcommand 'ps'; use `swarmlet node ps` or `swarmlet service ps` or `swarmlet stack ps` (see",
        );
        check(
            "swarmlet version",
            "error: unrecognized subcommand 'version'; use `swarmlet --version` (see",
        );
        check(
            "swarmlet volume create data",
            "error: unrecognized subcommand 'create'; the first task that mounts a volume creates it: use --mount",
        );
        check(
            "swarmlet stack events",
            "error: unrecognized subcommand 'events'; use `swarmlet events` (see",
        );
        check(
            "swarmlet volume lst",
            "error: unrecognized subcommand 'lst'; some similar subcommands exist: 'ls', 'list' (see",
        );
        check(
            "swarmlet node ls --format yaml",
            "error: invalid value 'yaml' for '--format <FORMAT>': expected table, json, or a Go template",
        );
    }

    /// When swarmlet supports a flag, it must be removed from the list.
    #[test]
    fn nothing_that_there_is_is_told_to_be_missing() {
        fn look(command: &clap::Command, found: &mut Vec<String>) {
            found.extend(
                command
                    .get_arguments()
                    .filter_map(|arg| arg.get_long())
                    .map(str::to_owned),
            );
            command
                .get_subcommands()
                .for_each(|command| look(command, found));
        }
        let command = <crate::args::Cli as clap::CommandFactory>::command();
        let service = command.find_subcommand("service").unwrap();
        let mut there = Vec::new();
        look(service, &mut there);
        for name in ["init", "join"] {
            look(command.find_subcommand(name).unwrap(), &mut there);
        }
        for flag in DOCKERS_FLAGS {
            assert!(
                !there.iter().any(|there| there == flag),
                "--{flag} is there"
            );
        }
    }
}
