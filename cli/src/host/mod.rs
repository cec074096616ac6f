//! The commands that work on the machine on which they run, and need Linux.
//!
//! Only this module and its arguments use the daemon, the agent and the running balancer. The rest of
//! the crate is a client, which also compiles for macOS.

pub(crate) mod aws;
mod demo;
mod dial_stdio;
mod docker_swarm;
mod doctor;
mod install;
pub(crate) mod lb;
mod leave;
mod membership;
pub(crate) mod restore;
mod selftest_task;
mod start;

use std::path::Path;
use std::process::ExitCode;

use anyhow::{Result, bail};
use swarmlet_agent::runtime::socket_relay;
use swarmlet_agent::{runtime::process::shim, whoami};
use swarmlet_daemon::{Mode, supervisor};

use crate::args::host::{DaemonArgs, HostCommand};
use crate::commands;
use crate::remote::Target;
use crate::runtime::one_thread;

/// Runs a command on this machine, even if other commands use a saved cluster. Only `doctor` follows them.
///
/// # Errors
/// An error for the user.
pub(crate) fn run(command: HostCommand, target: &Target) -> Result<ExitCode> {
    if let HostCommand::Doctor(args) = &command {
        match (args.is_for_this_machine(), target.hosts.first()) {
            (true, Some(host)) => bail!(
                "with --join or daemon flags, doctor can only check the local machine: log in to {host}, \
                 and run `swarmlet doctor`"
            ),
            (true, None) => {}
            (false, _) => {
                if !target.chosen_hosts()?.is_empty() {
                    return one_thread()?.block_on(commands::doctor::run(target, args.format));
                }
            }
        }
    }
    if let (Some(name), Some(host)) = (command.name(), target.hosts.first()) {
        bail!(
            "`swarmlet {name}` does not support --host: log in to {host}, and run the command there"
        );
    }
    let socket = &target.socket;
    match command {
        HostCommand::Init(args) => {
            let layout = args.daemon.layout();
            let created = one_thread()?.block_on(membership::init(*args, socket));
            created.map_err(|error| start::blame_files(error, &layout))?;
        }
        HostCommand::Join(args) => {
            let layout = args.daemon.layout();
            let joined = match &args.aws {
                Some(name) => one_thread()?.block_on(aws::join::run(name, &args, socket)),
                None => one_thread()?.block_on(membership::join(*args, socket)),
            };
            joined.map_err(|error| start::blame_files(error, &layout))?;
        }
        HostCommand::Leave(args) => one_thread()?.block_on(leave::run(&args, socket))?,
        HostCommand::Doctor(args) => return one_thread()?.block_on(doctor::run(*args, socket)),
        HostCommand::Demo(args) => return one_thread()?.block_on(demo::run(&args)),
        HostCommand::Install(args) => one_thread()?.block_on(install::install(&args))?,
        HostCommand::Uninstall(args) => one_thread()?.block_on(install::uninstall(&args))?,
        HostCommand::Daemon(args) => return daemon(*args, socket),
        HostCommand::Halt => one_thread()?.block_on(install::halt())?,
        HostCommand::DialStdio { name, role } => {
            dial_stdio::run(name.as_deref(), role, target, &one_thread()?)?
        }
        // Many of these processes run on one host, and each request needs little work, so more
        // threads would only add overhead.
        HostCommand::Whoami(args) => {
            one_thread()?.block_on(whoami::serve(args.port, args.finish_within))?
        }
        HostCommand::SocketRelay => one_thread()?.block_on(socket_relay::run())?,
        HostCommand::CredentialServer => {
            one_thread()?.block_on(swarmlet_network::credentials::serve_loopback())?
        }
        HostCommand::SelftestTask { role } => selftest_task::run(role)?,
        HostCommand::Shim(args) => return Ok(shim::main(args.args)),
    }
    Ok(ExitCode::SUCCESS)
}

/// Runs the daemon, or the supervisor of a detached one.
fn daemon(args: DaemonArgs, socket: &Path) -> Result<ExitCode> {
    let layout = args.flags.layout();
    if args.detached {
        return supervisor::run(&layout, &args.flags.to_args(), socket);
    }
    let mode = match args.supervised {
        true => Mode::Supervised,
        false => Mode::Foreground,
    };
    swarmlet_daemon::run(layout, args.flags.settings()?, mode, socket)?;
    Ok(ExitCode::SUCCESS)
}
