//! Measures what HTTPS and routes cost in the stand-alone balancer and in HAProxy. See `method.md`.

mod routes;
mod servers;
mod workload;

use std::{fmt::Write as _, fs, path::PathBuf};

use anyhow::{Context, Result};
use clap::Parser;
use swarmlet_integration_tests::bench::{self, Machine, Summary, Testbed};

use workload::{Sample, WORKLOADS, Workload};

#[derive(Parser)]
#[command(about = "Compares the cost of HTTPS and routes with HAProxy's; needs root")]
struct Options {
    /// Rounds; below nine nothing that is close can be told apart.
    #[arg(long, default_value_t = 9, value_parser = clap::value_parser!(u32).range(1..))]
    rounds: u32,
    /// Size of each measurement, in percent; 100 takes about a second.
    #[arg(long, default_value_t = 100)]
    size: u32,
    /// Measures only the routes.
    #[arg(long)]
    routes: bool,
    /// Where tls.md goes.
    #[arg(long, default_value = "target/bench")]
    out: PathBuf,
}

/// The samples of one workload, by round, for each of [`servers::balancers`].
type Samples = [Vec<Sample>; 3];

fn main() -> Result<()> {
    let options = Options::parse();
    let machine = Machine::look()?;
    let testbed = Testbed::start()?;
    let versions = servers::versions(&testbed)?;
    eprintln!("{versions}");
    let _endpoint = servers::endpoint(&testbed)?;
    let (mut results, mut started) = (Vec::new(), Vec::new());
    for (workload, port) in WORKLOADS.into_iter().zip((8441..).step_by(3)) {
        if workload.routes.is_some() || !options.routes {
            started.push(servers::balancers(&testbed, port, workload.routes)?);
            results.push((workload, Samples::default()));
        }
    }
    bench::in_rounds(options.rounds, |round| {
        for ((workload, samples), balancers) in results.iter_mut().zip(&started) {
            for turn in 0..balancers.len() {
                let index = (turn + round as usize) % balancers.len();
                let balancer = &balancers[index];
                let sample = workload.measure(&testbed, balancer, options.size);
                samples[index]
                    .push(sample.with_context(|| format!("{}, {}", balancer.name, workload.name))?);
            }
        }
        Ok(())
    })?;
    let text = format!(
        "# HTTPS and routes compared with HAProxy\n\n\
         Written by `make bench-tls`. {} Rounds: {}.\n\n\
         {versions}\n\
         ## Processor time of the balancer\n\nMicroseconds per unit; less is better.\n\n{}\n\
         ## Rate\n\nUnits per second; more is better.\n\n{}\n{}",
        machine.describe()?,
        options.rounds,
        table(&results, |sample| sample.processor_us)?,
        table(&results, |sample| sample.per_second)?,
        include_str!("method.md"),
    );
    let path = options.out.join("tls.md");
    fs::create_dir_all(&options.out)
        .and_then(|()| fs::write(&path, text))
        .with_context(|| format!("cannot write {}", path.display()))?;
    eprintln!("{} written", path.display());
    Ok(())
}

fn table(results: &[(Workload, Samples)], value: fn(&Sample) -> f64) -> Result<String> {
    let mut text = "| unit | swarmlet | HAProxy | swarmlet / HAProxy | swarmlet / swarmlet |\n\
                    |---|--:|--:|--:|--:|\n"
        .to_owned();
    for (workload, samples) in results {
        let [own, haproxy, again] = samples
            .each_ref()
            .map(|rounds| rounds.iter().map(value).map(Some).collect::<Vec<_>>());
        write!(text, "| {} |", workload.name)?;
        for column in [
            own.iter().flatten().copied().collect(),
            haproxy.iter().flatten().copied().collect(),
            bench::ratios(&own, &haproxy)?,
            bench::ratios(&own, &again)?,
        ] {
            write!(text, " {} |", Summary::of(column).context("no rounds")?)?;
        }
        text.push('\n');
    }
    Ok(text)
}
