//! Prints a report of the last measurements of the tests of faults, of updates, of the package,
//! and of leaving nodes. `docs/reference/reliability.md` is a summary of it.
//!
//! Reads the names of the tests from standard input, in the format of `--list`. Tests without
//! measurements are listed at the end: they measure nothing, or have not run.

use std::{
    collections::BTreeMap,
    fs, io,
    io::{BufRead, Write},
    process::ExitCode,
};

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use swarmlet_integration_tests::measured::{self, Figure};

/// The innermost modules of the tests, in the order of the page, with their descriptions.
const SECTIONS: [(&str, &str); 29] = [
    ("leader", "The leader is killed"),
    ("daemon", "Daemons are killed or paused"),
    ("paused", "The leader is paused"),
    ("balancer", "Balancers are killed"),
    ("containers", "A container dies"),
    ("by_hand", "A user copies or pauses a container"),
    ("mishaps", "An operator makes mistakes"),
    ("registry", "A registry fails"),
    ("no_connection_lost", "A service changes under load"),
    ("grace", "A task ends while it has connections"),
    ("engine", "The engine is killed or hangs"),
    ("hosts", "A host is lost"),
    ("alone", "All managers are gone"),
    ("headless", "All managers are gone, and more fails"),
    ("quorum", "Managers lose their majority"),
    ("writes", "Managers are killed while they write"),
    ("disks", "Disks are full, or fail"),
    ("networks", "Networks are cut"),
    ("loss", "Networks lose packets"),
    ("workers", "Workers are cut off"),
    ("closed_port", "A closed port explains itself"),
    ("explained", "More that explains itself"),
    ("clocks", "Clocks are wrong, or jump"),
    ("one_way", "A port that is closed one way explains itself"),
    ("limits", "Limits"),
    ("siege", "The balancer is attacked"),
    ("package", "Installing"),
    ("leave", "A node leaves"),
    ("boot", "A machine that systemd boots"),
];

const HEAD: &str = "# Faults and their measured effects

Each test breaks one thing on its own hosts (network namespaces, each with a container engine) under load, and measures
how long the effect lasts. `make test-hosts` measures, and `make faults-doc` writes this report. If a value was measured
several times, the table shows the worst one.
";

fn main() -> ExitCode {
    match page() {
        Ok(page) => match io::stdout().write_all(page.as_bytes()) {
            Ok(()) => ExitCode::SUCCESS,
            Err(error) => failed(&error.into()),
        },
        Err(error) => failed(&error),
    }
}

fn failed(error: &anyhow::Error) -> ExitCode {
    eprintln!("faults-doc: {error:#}");
    ExitCode::FAILURE
}

fn page() -> Result<String> {
    let lines = io::stdin().lock().lines();
    let lines: Vec<String> = lines.collect::<io::Result<_>>()?;
    let tests: Vec<&str> = lines
        .iter()
        .filter_map(|line| line.strip_suffix(": test"))
        .collect();
    ensure!(!tests.is_empty(), "no test names on standard input");
    let directory = measured::directory()?;
    let mut sections: BTreeMap<(usize, &str), String> = BTreeMap::new();
    let mut silent = Vec::new();
    for test in tests {
        let path = directory.join(format!("{}.json", test.replace("::", ".")));
        let Ok(record) = fs::read_to_string(&path) else {
            silent.push(test);
            continue;
        };
        let record: Value = serde_json::from_str(&record)
            .with_context(|| format!("{} is not JSON", path.display()))?;
        let module = test.rsplit("::").nth(1).unwrap_or_default();
        let order = SECTIONS.iter().position(|(name, _)| *name == module);
        let section = sections
            .entry((order.unwrap_or(SECTIONS.len()), module))
            .or_default();
        section.push_str(&table(test, &record)?);
    }
    ensure!(
        !sections.is_empty(),
        "no test has measurements: run `make test-hosts`"
    );
    let mut page = format!("{HEAD}\n{}\n", machine()?);
    for ((order, module), text) in sections {
        let title = SECTIONS.get(order).map_or(module, |(_, title)| title);
        page.push_str(&format!("\n## {title}\n{text}"));
    }
    if !silent.is_empty() {
        page.push_str("\n## Tests that measure nothing, or have not run\n\n");
        page.extend(silent.iter().map(|test| format!("- `{test}`\n")));
    }
    Ok(page)
}

/// The table for one test.
fn table(test: &str, record: &Value) -> Result<String> {
    let name = test.rsplit("::").next().unwrap_or(test).replace('_', " ");
    let mut text =
        format!("\n**{name}** (`{test}`)\n\n| what | measured | times |\n|---|---|---|\n");
    let figures = record["figures"].as_array().context("no figures")?;
    for figure in figures {
        let figure = Figure::from_json(figure).context("not a figure")?;
        text.push_str(&format!(
            "| {} | {} | {} |\n",
            figure.what, figure.worst, figure.times
        ));
    }
    Ok(text)
}

/// Description of the machine.
fn machine() -> Result<String> {
    let kernel = fs::read_to_string("/proc/sys/kernel/osrelease")?;
    let cores = std::thread::available_parallelism()?;
    Ok(format!(
        "Measured on {cores} cores with Linux {}. All hosts of a test share these cores.",
        kernel.trim()
    ))
}
