//! Starts hosts for manual experiments. The first argument is the number of hosts (default
//! 3), all with the whoami image.
//!
//! With a command after it, runs this command on host1 and exits with its status;
//! `SWARMLET_TEST_DOCKER_HOST` contains the address of the host's engine. Without a command,
//! prints how to enter the hosts, and removes them when Enter is pressed or standard input
//! ends. Needs root and a built workspace.
//!
//! With `--reboots` instead of a command, the last host is a laptop with SSH access to the others, on which
//! `swarmlet reboot` works.

use std::process::ExitCode;
use std::{env, io, thread, time::Duration};

use anyhow::{Context, Result};
use swarmlet_integration_tests::{Hosts, Image, Reboots, swarmlet_binary};

fn main() -> Result<ExitCode> {
    let mut arguments = env::args().skip(1);
    let count = arguments
        .next()
        .map_or(Ok(3), |count| count.parse())
        .context("usage: hosts [COUNT [COMMAND [ARGUMENT]...]]")?;
    let hosts = Hosts::start(count, &Image::whoami()?)?;
    match arguments.next() {
        Some(flag) if flag == "--reboots" => serve_reboots(&hosts),
        Some(program) => run(&hosts, &program, arguments),
        None => wait(&hosts),
    }
}

fn run(hosts: &Hosts, program: &str, arguments: impl Iterator<Item = String>) -> Result<ExitCode> {
    let host = hosts
        .iter()
        .next()
        .context("no host to run the command on")?;
    let status = host
        .command(program)
        .args(arguments)
        .env(
            "SWARMLET_TEST_DOCKER_HOST",
            format!("unix://{}", host.engine().socket().display()),
        )
        .status()
        .with_context(|| format!("cannot run {program}"))?;
    let code = status.code().and_then(|code| u8::try_from(code).ok());
    Ok(code.map_or(ExitCode::FAILURE, ExitCode::from))
}

fn serve_reboots(hosts: &Hosts) -> Result<ExitCode> {
    let reboots = Reboots::new(hosts)?;
    eprintln!(
        "On the last host, put {} first in PATH.",
        reboots.laptop.done("printf %s ~")?.trim()
    );
    thread::scope(|scope| {
        let user = scope.spawn(|| wait(hosts));
        while !user.is_finished() {
            if let Err(error) = reboots.serve() {
                eprintln!("cannot reboot: {error:#}");
            }
            thread::sleep(Duration::from_millis(200));
        }
        user.join().ok().context("the thread has panicked")?
    })
}

fn wait(hosts: &Hosts) -> Result<ExitCode> {
    eprintln!("swarmlet is {}", swarmlet_binary()?.display());
    for host in hosts {
        let command = host.command("bash");
        let words: Vec<_> = command
            .get_args()
            .map(|word| word.to_string_lossy())
            .collect();
        let variables: Vec<_> = command
            .get_envs()
            .filter_map(|(name, value)| {
                Some(format!(
                    "{}={}",
                    name.to_string_lossy(),
                    value?.to_string_lossy()
                ))
            })
            .collect();
        eprintln!(
            "\n{} at {}:\nenv {} nsenter {}",
            host.name(),
            host.address(),
            variables.join(" "),
            words.join(" ")
        );
    }
    let client = hosts.client();
    eprintln!(
        "\nclient:\nnsenter -t {} -n -m -u bash",
        client.holder().as_raw_nonzero()
    );
    eprintln!("\nEnter removes all of them.");
    io::stdin().read_line(&mut String::new())?;
    Ok(ExitCode::SUCCESS)
}
