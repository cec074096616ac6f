//! The program's entry point: parses the arguments, runs the command, and prints errors on
//! stderr: one line with the problem, and below it the commands that help.
//!
//! Exit codes: 0 for success, 1 for an error, 2 for an invalid command line. A dry run uses 0 if
//! nothing would change, 1 if something would change, and 255 for an error.

mod docker_flags;
mod other_command;
mod usage_error;

use std::ffi::OsString;
use std::process::ExitCode;

use anyhow::{Context, Result};
use clap::error::ErrorKind;
use clap::parser::ValueSource;
use clap::{ArgAction, CommandFactory, FromArgMatches};

use crate::args::{
    Cli, ClusterCommand, ClusterRestoreArgs, Command, with_examples, with_help_layout,
};
use crate::client::{ClientError, warn_of_full_disks, warn_of_stale};
use crate::commands::project::name::Prefer;
use crate::output::bulk::ReaderGone;
use crate::progress::{Failed, Interrupted};
use crate::remote::{SocketFrom, Target};
use crate::runtime::one_thread;
use crate::{advice, commands, message, output, top, waiting};
use docker_flags::with_docker_flags;

/// Exit code of a failed dry run, which cannot tell whether anything would change.
const FAILED_DRY_RUN: u8 = 255;

/// Runs the program.
pub(crate) fn main() -> ExitCode {
    let cli = match parse(std::env::args_os()) {
        Ok(cli) => cli,
        Err(error) => return usage(&error),
    };
    let failure = if cli.command.is_dry_run() {
        ExitCode::from(FAILED_DRY_RUN)
    } else {
        ExitCode::FAILURE
    };
    cli.global
        .notes
        .iter()
        .for_each(|note| eprintln!("note: {note}"));
    // `top` owns the screen.
    if cli.global.is_quiet || matches!(cli.command, Command::Top(_)) {
        waiting::be_quiet();
    }
    match run(cli) {
        Ok(code) => {
            warn_of_stale();
            warn_of_full_disks(None);
            code
        }
        Err(error) if error.is::<Interrupted>() => ExitCode::from(Interrupted::EXIT_CODE),
        Err(error) if ReaderGone::is_cause_of(&error) => ExitCode::from(ReaderGone::EXIT_CODE),
        Err(error) => {
            // An object that a stale state lacks may exist. A refusal for lack of a leader needs no warning.
            if !matches!(error.downcast_ref(), Some(ClientError::Unavailable(_))) {
                warn_of_stale();
            }
            warn_of_full_disks(Some(&one_line(&error)));
            match error.downcast_ref::<swarmlet_compose::Errors>() {
                Some(mistakes) => mistakes
                    .0
                    .iter()
                    .for_each(|one| message::error(&one.to_string())),
                None => message::error(&one_line(&error)),
            }
            if let Some(failed) = error.downcast_ref::<Failed>() {
                let lines = failed.advice.iter().flat_map(|text| advice::below(text));
                lines.for_each(|line| eprintln!("{line}"));
            }
            failure
        }
    }
}

/// Parses a command line, and notes the daemon's settings as they were written.
pub(crate) fn parse(
    line: impl IntoIterator<Item = impl Into<OsString> + Clone>,
) -> Result<Cli, clap::Error> {
    let line: Vec<OsString> = line.into_iter().map(Into::into).collect();
    let command = definition();
    let matches = match command.clone().try_get_matches_from(&line) {
        // Switches accept values only in this second attempt. Otherwise help and error messages
        // would show every switch with a value.
        Err(error) if usage_error::is_switch_with_value(&error) => {
            with_switch_values(command).try_get_matches_from(&line)?
        }
        matches => matches?,
    };
    let mut cli = Cli::from_arg_matches(&matches)?;
    cli.global.notes = docker_flags::notes(&matches)?;
    let mut levels = std::iter::successors(Some(&matches), |level| Some(level.subcommand()?.1));
    cli.global.is_quiet = levels.any(|level| matches!(level.try_get_one("quiet"), Ok(Some(&true))));
    cli.global.socket_from = match matches.value_source("socket") {
        Some(ValueSource::CommandLine) => SocketFrom::Flag,
        Some(ValueSource::EnvVariable) => SocketFrom::Variable,
        _ => SocketFrom::Default,
    };
    #[cfg(target_os = "linux")]
    if let (Command::Host(command), Some((_, matches))) = (&mut cli.command, matches.subcommand()) {
        command.note_written(matches);
    }
    Ok(cli)
}

/// All commands and flags, with their help.
pub(crate) fn definition() -> clap::Command {
    let command = with_help_layout(with_examples(Cli::command()));
    with_negative_numbers(with_docker_flags(command))
}

/// Makes clap report a value such as -1 as an invalid value, not as an unknown argument.
fn with_negative_numbers(command: clap::Command) -> clap::Command {
    let command = command.mut_args(|arg| match arg.get_action().takes_values() {
        true => arg.allow_negative_numbers(true),
        false => arg,
    });
    command.mut_subcommands(with_negative_numbers)
}

/// Accepts `--detach=true` and `--detach=false`. Many scripts use this syntax of Docker.
pub(crate) fn with_switch_values(command: clap::Command) -> clap::Command {
    let command = command.mut_args(|arg| match arg.get_action() {
        ArgAction::SetTrue => arg
            .action(ArgAction::Set)
            .num_args(0..=1)
            .require_equals(true)
            .value_parser(clap::value_parser!(bool))
            .value_name("BOOL")
            .default_value("false")
            .default_missing_value("true"),
        _ => arg,
    });
    command.mut_subcommands(with_switch_values)
}

fn run(cli: Cli) -> Result<ExitCode> {
    #[cfg(target_os = "linux")]
    if let Some(via) = &cli.global.via {
        one_thread()?.block_on(crate::host::aws::via::run(via, &cli.command))?;
        return Ok(ExitCode::SUCCESS);
    }
    let target = cli.global.target();
    match cli.command {
        #[cfg(target_os = "linux")]
        Command::Host(command) => return crate::host::run(command, &target),
        #[cfg(not(target_os = "linux"))]
        Command::Doctor { format } => {
            return one_thread()?.block_on(commands::doctor::run(&target, format));
        }
        Command::Completion(args) => completion(args.shell)?,
        Command::Lb(args) => match args.command {
            Some(command) => one_thread()?.block_on(commands::lb::run(command, &target))?,
            #[cfg(target_os = "linux")]
            None => crate::host::lb::run(&args)?,
            #[cfg(not(target_os = "linux"))]
            None => {
                anyhow::bail!("the balancer only runs on Linux: run the command on a Linux host")
            }
        },
        Command::JoinToken(args) => one_thread()?.block_on(async {
            commands::cluster::join_token(&args, &target.connect().await?).await
        })?,
        Command::Info(args) => one_thread()?
            .block_on(async { commands::cluster::info(&args, &target.connect().await?).await })?,
        Command::Inspect(args) => one_thread()?
            .block_on(async { commands::inspect::run(&args, &target.connect().await?).await })?,
        Command::Events(args) => {
            one_thread()?.block_on(commands::events::run(args, &target))?;
        }
        Command::Top(args) => one_thread()?.block_on(top::run(&args, &target))?,
        Command::Ui(args) => one_thread()?.block_on(crate::ui::run(&args, &target))?,
        Command::Stats(args) => one_thread()?.block_on(commands::stats::run(args, &target))?,
        Command::Forward(args) => one_thread()?.block_on(commands::forward::run(args, &target))?,
        Command::Selftest(args) => {
            return one_thread()?.block_on(commands::selftest::run(&args, &target));
        }
        Command::Import(command) => {
            return one_thread()?.block_on(commands::import::run(command, &target));
        }
        Command::Up(args) => return one_thread()?.block_on(commands::up::run(&args, &target)),
        Command::Down(args) => return one_thread()?.block_on(commands::down::run(args, &target)),
        Command::Reboot(args) => {
            return one_thread()?.block_on(commands::reboot::run(&args, &target));
        }
        Command::Context(command) => commands::context::run(command, &target)?,
        Command::Cluster(ClusterCommand::Restore(args)) => restore(&args, &target)?,
        Command::Cluster(command) => one_thread()?
            .block_on(async { commands::cluster::run(command, &target.connect().await?).await })?,
        Command::Node(command) => {
            return one_thread()?
                .block_on(async { commands::node::run(command, &target.connect().await?).await });
        }
        Command::Network(command) => one_thread()?
            .block_on(async { commands::network::run(command, &target.connect().await?).await })?,
        Command::Secret(command) => one_thread()?
            .block_on(async { commands::file::secret(command, &target.connect().await?).await })?,
        Command::Config(command) => one_thread()?
            .block_on(async { commands::file::config(command, &target.connect().await?).await })?,
        Command::Volume(command) => one_thread()?
            .block_on(async { commands::volume::run(command, &target.connect().await?).await })?,
        Command::Image(command) => one_thread()?
            .block_on(async { commands::image::run(command, &target.connect().await?).await })?,
        Command::Certificate(command) => one_thread()?.block_on(async {
            commands::certificate::run(command, &target.connect().await?).await
        })?,
        Command::Route(command) => one_thread()?
            .block_on(async { commands::route::run(command, &target.connect().await?).await })?,
        Command::Stack(command) => {
            return one_thread()?.block_on(commands::stack::run(command, &target));
        }
        Command::Task(command) => {
            return one_thread()?
                .block_on(async { commands::task::run(command, &target.connect().await?).await });
        }
        Command::Cp(args) => {
            return one_thread()?.block_on(commands::cp::run(args, &target));
        }
        Command::Exec(args) => {
            return one_thread()?.block_on(async {
                commands::stack::exec(args, Prefer::Cluster, &target.connect().await?).await
            });
        }
        Command::Run(args) => {
            return one_thread()?.block_on(async {
                commands::stack::run_once(args, &target.connect().await?).await
            });
        }
        Command::Service(command) => {
            return one_thread()?.block_on(async {
                commands::service::run(command, &target.connect().await?).await
            });
        }
    }
    Ok(ExitCode::SUCCESS)
}

/// With a key, this machine may be a new host whose daemon has to be started.
fn restore(args: &ClusterRestoreArgs, target: &Target) -> Result<()> {
    let request = commands::cluster_backup::request(args)?;
    #[cfg(target_os = "linux")]
    if !request.key.is_empty() && target.chosen_hosts()?.is_empty() {
        return one_thread()?.block_on(crate::host::restore::run(args, request, &target.socket));
    }
    one_thread()?.block_on(async {
        let client = target.connect().await.context(
            "cannot restore (on a new host, pass the backup key with --key-file or SWARMLET_BACKUP_KEY)",
        )?;
        commands::cluster_backup::restore(args, request, &client).await
    })
}

fn completion(shell: clap_complete::Shell) -> Result<()> {
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut Cli::command(), "swarmlet", &mut script);
    output::print(&String::from_utf8(script)?)?;
    Ok(())
}

/// Prints help to stdout in clap's format, and an error in one line.
fn usage(error: &clap::Error) -> ExitCode {
    match error.kind() {
        ErrorKind::DisplayHelp | ErrorKind::DisplayVersion => {
            // If the reader has closed the pipe, printing help is still a success.
            let _ = error.print();
            ExitCode::SUCCESS
        }
        ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand => {
            let _ = error.print();
            ExitCode::from(2)
        }
        _ => {
            eprintln!("{}", usage_error::one_line(error));
            ExitCode::from(2)
        }
    }
}

/// Formats an error with its causes in one line. A cause that only repeats the text before it is
/// left out.
fn one_line(error: &anyhow::Error) -> String {
    let mut text = String::new();
    for cause in error.chain() {
        let cause = cause.to_string();
        let cause = cause.split_whitespace().collect::<Vec<_>>().join(" ");
        if text.contains(&cause) {
            continue;
        }
        if !text.is_empty() {
            text.push_str(": ");
        }
        text.push_str(&cause);
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::args::host::HostCommand;

    #[test]
    fn errors_are_one_line() {
        let error = anyhow::anyhow!("connection refused").context("cannot ask\nthe cluster");
        assert_eq!(
            one_line(&error),
            "cannot ask the cluster: connection refused"
        );
        let error = anyhow::anyhow!("refused").context("connection refused");
        assert_eq!(one_line(&error), "connection refused");
    }

    #[test]
    fn switches_take_a_value_as_dockers_do() {
        let check = |line: &str, expected: Result<[bool; 2], &str>| {
            let line = format!("swarmlet service create {line}");
            let found = match parse(line.split_whitespace()) {
                Ok(cli) => match cli.command {
                    Command::Service(crate::args::ServiceCommand::Create(args)) => {
                        Ok([args.flags.wait.detach, args.flags.wait.quiet])
                    }
                    other => panic!("{other:?}"),
                },
                Err(error) => Err(usage_error::one_line(&error)),
            };
            assert_eq!(found, expected.map_err(str::to_owned), "{line}");
        };
        check("i", Ok([false, false]));
        check("--detach=true i", Ok([true, false]));
        check("-d=true -q i", Ok([true, true]));
        check("--detach=false --quiet i", Ok([false, true]));
        check("-dp 80 --quiet=false i", Ok([true, false]));
        // Arguments after the image belong to the container.
        check("-d i --quiet=true", Ok([true, false]));
        check("--detach=false i -d --quiet", Ok([false, false]));
        check(
            "--detach=no i",
            Err(
                "error: invalid value 'no' for '--detach[=<BOOL>]' [possible values: true, false] (see --help)",
            ),
        );
    }

    #[test]
    fn a_detached_daemon_gets_the_settings_as_they_were_written() {
        let line = "--data-dir /d --ingress-addr 127.0.0.1 --ingress-addr ::1 --runtime process \
                    --reserve-system-memory 1m --node-generic-resource gpu=a \
                    --node-generic-resource gpu=b --raft-election 400ms-900ms \
                    --lb-max-connections 9 --lb-idle-timeout 1h";
        let words = || line.split_whitespace();
        for command in ["init", "join --token t h", "daemon --detached"] {
            let command = command.split_whitespace();
            let cli = parse(["swarmlet"].into_iter().chain(command).chain(words())).unwrap();
            let flags = match cli.command {
                Command::Host(HostCommand::Init(args)) => args.daemon,
                Command::Host(HostCommand::Join(args)) => args.daemon,
                Command::Host(HostCommand::Daemon(args)) => args.flags,
                other => panic!("{other:?}"),
            };
            assert!(flags.to_args().iter().eq(words()), "{:?}", flags.to_args());
        }
    }

    #[test]
    fn settings_of_the_command_line_become_variables_of_the_daemon() {
        let line = "swarmlet init --task-ports 21000-21999 --ingress-addr 10.0.0.1 \
                    --ingress-addr ::1 --reserve-system-memory 512m --runtime docker";
        let cli = parse(line.split_whitespace()).unwrap();
        let Command::Host(HostCommand::Init(args)) = cli.command else {
            panic!("{:?}", cli.command);
        };
        let variables: Vec<String> = args
            .daemon
            .command_line_to_environment()
            .iter()
            .map(|(name, value)| format!("{name}={value}"))
            .collect();
        assert_eq!(
            variables,
            [
                "SWARMLET_INGRESS_ADDR=10.0.0.1,::1",
                "SWARMLET_RUNTIME=docker",
                "SWARMLET_TASK_PORTS=21000-21999",
                "SWARMLET_RESERVE_SYSTEM_MEMORY=512m",
            ]
        );
        // The daemon reads the same settings from these variables as from the flags.
        let flags = args.daemon.to_environment().len();
        assert_eq!(flags, variables.len(), "nothing else was set");
    }
}
