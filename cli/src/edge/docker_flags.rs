//! The flags of Docker's commands that have no counterpart here. Each is accepted with a note, or refused with advice.

use clap::error::ErrorKind;
use clap::{Arg, ArgAction, ArgMatches, Command};

#[derive(Debug, Clone, Copy)]
enum Effect {
    /// The command does what its user wants without the flag.
    Note(&'static str),
    Refusal(&'static str),
}

use Effect::{Note, Refusal};

const SERVICE: &[&str] = &["service create", "service update"];
const NETWORK: &[&str] = &["network create"];
const STACK: &[&str] = &[
    "stack config",
    "stack deploy",
    "stack ls",
    "stack ps",
    "stack rm",
    "stack services",
];
const ADDRESSES: Effect = Note("swarmlet chooses the addresses in a subnet");
const SWAP: Effect = Note("Docker's default applies");
const LOCAL_NETWORK: Effect = Refusal("create a single-host network with `docker network create`");

/// The commands, the flag, the value that asks for nothing new, and the effect of any other value. A flag is written as
/// `SHORT,LONG`, with `=` at its end if it needs a value.
#[rustfmt::skip]
const FLAGS: &[(&[&str], &str, &str, Effect)] = &[
    (SERVICE, "credential-spec=", "", Refusal("it is for Windows, so remove it")),
    (SERVICE, "isolation=", "default", Refusal("it is for Windows; on Linux, --runtime chooses a sandbox")),
    (SERVICE, "memory-swap=", "0", SWAP),
    (SERVICE, "memory-swappiness=", "-1", SWAP),
    (STACK, "orchestrator=", "swarm", Refusal("remove it, because stacks run on this cluster")),
    (&["stack config"], "skip-interpolation", "false", Refusal("use `docker compose config --no-interpolate`")),
    (&["stack rm"], "d,detach", "false", Note("the command always waits until the tasks have stopped")),
    (&["secret create"], "d,driver=", "", Refusal("pipe the value into the command, or use --aws")),
    (&["network inspect"], "v,verbose", "false", Note("services and tasks are always shown")),
    (NETWORK, "attachable", "false", Note("`docker run` cannot join the network; use `swarmlet run`")),
    (NETWORK, "aux-address=", "", Refusal("choose a --subnet without these addresses")),
    (NETWORK, "gateway=", "", ADDRESSES),
    (NETWORK, "ip-range=", "", Refusal("pass the range as --subnet")),
    (NETWORK, "config-from=", "", LOCAL_NETWORK),
    (NETWORK, "config-only", "false", LOCAL_NETWORK),
    (NETWORK, "scope=", "swarm", LOCAL_NETWORK),
    (NETWORK, "ingress", "false", Refusal("published ports need no network, so remove the command")),
    (NETWORK, "ipam-driver=", "default", Refusal("choose the addresses with --subnet")),
    (NETWORK, "ipam-opt=", "", ADDRESSES),
    (NETWORK, "ipv4", "true", Refusal("networks of containers use IPv4, so remove it")),
    (NETWORK, "ipv6", "false", Note("networks of containers use IPv4, but published ports also accept IPv6")),
];

/// Adds the flags to their commands. Help does not list them.
pub(super) fn with_docker_flags(root: Command) -> Command {
    root.mut_subcommands(|group| {
        let name = group.get_name().to_owned();
        group.mut_subcommands(|command| {
            let path = format!("{name} {}", command.get_name());
            let own = FLAGS
                .iter()
                .filter(|(commands, ..)| commands.contains(&path.as_str()));
            command.args(own.map(|(_, flag, ..)| argument(flag)))
        })
    })
}

fn argument(flag: &'static str) -> Arg {
    let short = flag
        .split_once(',')
        .and_then(|(short, _)| short.chars().next());
    let arg = Arg::new(long(flag))
        .long(long(flag))
        .short(short)
        .hide(true)
        .action(ArgAction::Append);
    if flag.ends_with('=') {
        arg
    } else {
        arg.num_args(0..=1)
            .require_equals(true)
            .default_missing_value("true")
    }
}

fn long(flag: &str) -> &str {
    flag.rsplit(',')
        .next()
        .unwrap_or(flag)
        .trim_end_matches('=')
}

/// The notes about the flags of a command line.
///
/// # Errors
/// A flag is refused.
pub(super) fn notes(matches: &ArgMatches) -> Result<Vec<String>, clap::Error> {
    let Some((group, (command, matches))) = matches
        .subcommand()
        .and_then(|(group, inner)| Some((group, inner.subcommand()?)))
    else {
        return Ok(Vec::new());
    };
    let (path, mut notes) = (format!("{group} {command}"), Vec::new());
    for (_, flag, harmless, effect) in FLAGS
        .iter()
        .filter(|(commands, ..)| commands.contains(&path.as_str()))
    {
        let name = long(flag);
        let Some(value) = matches
            .get_many::<String>(name)
            .into_iter()
            .flatten()
            .find(|value| value != harmless)
        else {
            continue;
        };
        match effect {
            Note(reason) => notes.push(format!("--{name} has no effect: {reason}")),
            Refusal(advice) => {
                let text =
                    format!("swarmlet does not support --{name}={value} of Docker Swarm: {advice}");
                return Err(clap::Error::raw(ErrorKind::ArgumentConflict, text));
            }
        }
    }
    Ok(notes)
}

#[cfg(test)]
mod tests {
    use super::super::{parse, usage_error};

    #[track_caller]
    fn check(line: &str, expected: Result<&[&str], &str>) {
        match parse(format!("swarmlet {line}").split(' ')) {
            Ok(cli) => assert_eq!(
                Ok(&Vec::from_iter(cli.global.notes.iter().map(String::as_str))[..]),
                expected
            ),
            Err(error) => assert_eq!(Err(usage_error::one_line(&error).as_str()), expected),
        }
    }

    #[test]
    fn a_flag_is_harmless_noted_or_refused() {
        check(
            "network create --scope swarm --attachable=false --ipv4 back",
            Ok(&[]),
        );
        check("stack rm --detach=false shop", Ok(&[]));
        check(
            "stack rm -d shop",
            Ok(&["--detach has no effect: the command always waits until the tasks have stopped"]),
        );
        check(
            "service create --memory-swappiness -1 nginx --isolation process",
            Ok(&[]),
        );
        check(
            "network create --scope local back",
            Err(
                "error: swarmlet does not support --scope=local of Docker Swarm: create a single-host network with `docker network create` (see --help)",
            ),
        );
    }
}
