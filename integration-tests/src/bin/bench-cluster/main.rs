//! Compares swarmlet with Docker Swarm on the same three hosts, with the same engines and the
//! same commands.
//!
//! Both systems have a turn in each round, and the order alternates, so that other work on the
//! machine affects both equally. The results come from the engines and from the replies to
//! commands, not from the systems' own reports. See [`story`] for the measurements.

mod images;
mod moves;
mod report;
mod rest;
mod story;
mod system;

use std::{fs, path::PathBuf};

use anyhow::{Context, Result};
use clap::Parser;
use swarmlet_integration_tests::{
    Hosts, Image,
    bench::{Machine, in_rounds},
};

use system::System;

#[derive(Parser)]
#[command(about = "Compares swarmlet with Docker Swarm; needs root")]
struct Options {
    /// Rounds.
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u32).range(1..))]
    rounds: u32,
    /// Instead, compare the move of a volume with `tar | tar`, and write moves.md. The volume has so many files of 20 kB.
    #[arg(long, value_name = "FILES", num_args = 0..=1, default_missing_value = "100000")]
    moves: Option<usize>,
    /// Instead, compare the deployment of a changed line with `docker save | ssh`, and write images.md. Then deploy an image
    /// of so many megabytes; the engines need five times as much memory.
    #[arg(long, value_name = "MB", num_args = 0..=1, default_missing_value = "2000", conflicts_with = "moves")]
    images: Option<u64>,
    /// Where cluster.md, cluster.svg and cluster.csv go.
    #[arg(long, default_value = "target/bench")]
    out: PathBuf,
}

fn main() -> Result<()> {
    let options = Options::parse();
    let machine = Machine::look()?;
    let hosts = Hosts::start(3 + u8::from(options.images.is_some()), &Image::whoami()?)?;
    let other = match (options.moves, options.images) {
        (Some(files), _) => Some(("moves.md", moves::measure(&hosts, files, options.rounds)?)),
        (_, Some(large)) => Some(("images.md", images::measure(&hosts, large, options.rounds)?)),
        (None, None) => None,
    };
    if let Some((name, text)) = other {
        let file = options.out.join(name);
        fs::create_dir_all(&options.out)?;
        fs::write(&file, format!("{text}\n{}\n", machine.describe()?))?;
        eprintln!("{} written", file.display());
        return Ok(());
    }
    let version = hosts[0].docker(&["version", "--format", "{{.Server.Version}}"])?;
    let version = version.success()?.trim().to_owned();
    let mut results = report::Results::default();
    in_rounds(options.rounds, |round| {
        let mut systems = [System::Swarmlet, System::Swarm];
        systems.rotate_left(round as usize % 2);
        for system in systems {
            let told = story::tell(&hosts, system)
                .with_context(|| format!("{}, round {}", system.name(), round + 1));
            system.leave(&hosts)?;
            hosts.reset()?;
            results.add(system, told?);
        }
        Ok(())
    })?;
    fs::create_dir_all(&options.out)
        .with_context(|| format!("cannot create {}", options.out.display()))?;
    let about = format!(
        "{} Rounds: {}. Engines: Docker {version}.",
        machine.describe()?,
        options.rounds
    );
    report::write(&options.out, &results, &about)?;
    eprintln!("{} written", options.out.join("cluster.md").display());
    Ok(())
}
