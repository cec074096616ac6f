//! `make test-soak`: five hosts under random faults, two at a time, while clients on all of them write rows.
//!
//! | host | node | faults |
//! |---|---|---|
//! | 1 | manager | none that restarts a process, so that leaks add up |
//! | 2, 3 | manager, with members | all |
//! | 4 | worker, with members | all |
//! | 5 | worker | all |
//!
//! After each round of faults, the cluster must converge without help, and have every acknowledged row. Before the
//! first round and after the last, all hosts lose power at once. At the end, the continuous backup must give the state at
//! random moments.

mod fault;
mod nemesis;
mod usage;

use std::{
    env, fs,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, ensure};
use swarmlet_integration_tests::{Dice, seed, wait_until};

use self::{nemesis::Nemesis, usage::Usage};
use super::{
    clients::{Clients, Outcome, now},
    database::{Database, RECOVERY_LIMIT, report_directory},
};

/// Shorter than the progress deadline of an update, which the faults may hold up for a whole round.
const ROUND: Duration = Duration::from_secs(420);

/// How many moments are exported at the end.
const EXPORTS: u32 = 10;

/// Commits no longer wait for the standby. Patroni and the health checks work as before.
const MAKE_ASYNCHRONOUS: &str =
    "swarmlet exec db patronictl edit-config --force --pg synchronous_commit=local";

/// The results of the checks so far.
#[derive(Default)]
struct Figures {
    convergence: Vec<Duration>,
    usage: Vec<Usage>,
    checked_rows: usize,
    primary_changes: u64,
    exports: String,
}

#[test]
#[ignore = "takes an hour: make test-soak"]
fn soak() {
    let minutes = env::var("SWARMLET_SOAK_MINUTES").map_or(Ok(60), |text| text.parse::<u64>());
    let minutes = minutes.ok().filter(|minutes| *minutes > 0);
    let minutes = minutes.expect("MINUTES must be a positive whole number");
    let replication = env::var("SWARMLET_SOAK_REPLICATION").unwrap_or("sync".to_owned());
    assert!(
        ["sync", "async"].contains(&replication.as_str()),
        "REPLICATION is {replication:?}: choose sync or async"
    );
    let (seed, directory) = (seed(), report_directory().unwrap());
    eprintln!("the timeline and the figures go to {}", directory.display());

    let database = Database::start(5).unwrap();
    if replication == "async" {
        database.type_in(MAKE_ASYNCHRONOUS).unwrap();
    }
    let clients = Clients::start(&database).unwrap();
    database.start_backups().unwrap();
    let nemesis = Nemesis::new(&database, seed, &directory).unwrap();
    let (mut figures, since) = (Figures::default(), now());
    let mut result = run(&database, &clients, &nemesis, minutes, &mut figures);
    if result.is_ok() {
        result = export_moments(&database, &clients, since, seed)
            .map(|exports| figures.exports = exports);
    }

    let verdict = result.as_ref().map_or_else(
        |error| format!("FAILED: {error:#}"),
        |()| "passed".to_owned(),
    );
    let table = figures.table(&clients, &nemesis, since).unwrap();
    let report =
        format!("MINUTES={minutes} SEED={seed} REPLICATION={replication}\n\n{table}\n{verdict}\n");
    eprintln!("\n{report}");
    fs::write(directory.join("figures.md"), report).unwrap();
    result.unwrap();
}

fn run(
    database: &Database,
    clients: &Clients,
    nemesis: &Nemesis,
    minutes: u64,
    figures: &mut Figures,
) -> Result<()> {
    nemesis.cut_all_power()?;
    recover(database, clients, nemesis, figures)?;
    let end = Instant::now() + Duration::from_secs(60 * minutes);
    figures.usage.push(Usage::measure(database)?);
    nemesis.lose_the_destination()?;
    while Instant::now() < end {
        nemesis.run_until(end.min(Instant::now() + ROUND))?;
        recover(database, clients, nemesis, figures)?;
        figures.usage.push(Usage::measure(database)?);
        usage::check(&figures.usage)?;
    }
    nemesis.cut_all_power()?;
    recover(database, clients, nemesis, figures)?;
    // In a short run, chance decides too much.
    let needed = if minutes < 30 { 1 } else { minutes / 2 };
    let failovers = nemesis.failovers();
    ensure!(
        failovers >= needed,
        "{failovers} failovers prove too little: {needed} are needed"
    );
    let verify = "swarmlet volume verify shop_db-1 soak.backup";
    database.type_in(&format!("{}\n{verify}", fault::BACKUP))?;
    Ok(())
}

/// A moment may be refused only if it is outside the ranges that the cluster shows, and a gap was reported.
fn export_moments(
    database: &Database,
    clients: &Clients,
    since: Duration,
    seed: u64,
) -> Result<String> {
    database.wait_for_base()?;
    let (dice, span, mut refused) = (Dice::new(seed), now().saturating_sub(since), 0);
    for _ in 0..EXPORTS {
        let moment = since + dice.seconds(0, span.as_millis().try_into()?) / 1000;
        if let Err(refusal) = clients.check_export(moment)? {
            let findings = database.type_in("swarmlet doctor || :")?;
            let is_gap = refusal.contains("cannot be restored") && findings.contains("has a gap");
            ensure!(is_gap, "the state at {moment:?}: {refusal}");
            refused += 1;
        }
    }
    ensure!(refused < EXPORTS / 2, "{refused} moments are in gaps");
    Ok(format!(
        "{} exact, {refused} refused for a reported gap",
        EXPORTS - refused
    ))
}

/// Waits for the cluster after its faults have ended, and checks the rows.
fn recover(
    database: &Database,
    clients: &Clients,
    nemesis: &Nemesis,
    figures: &mut Figures,
) -> Result<()> {
    let healed_at = Instant::now();
    let converged = converge(database, clients).context("the cluster does not converge");
    let took = healed_at.elapsed();
    // Lost rows matter more, so they are reported first.
    if converged.is_ok() || database.query("").is_ok() {
        figures.primary_changes = clients.primary_changes()?;
        figures.checked_rows = clients.check_rows()?;
    }
    converged?;
    figures.convergence.push(took);
    let rows = figures.checked_rows;
    nemesis.record(&format!("converged after {took:.0?}, with all {rows} rows"))
}

fn converge(database: &Database, clients: &Clients) -> Result<()> {
    database.cluster.all_ready()?;
    wait_until(RECOVERY_LIMIT, "healthy services", || {
        database.check_health()?;
        // Three members of each service, and five writers.
        let containers = database.cluster.names()?.len();
        ensure!(containers == 11, "{containers} containers run");
        Ok(Some(()))
    })?;
    clients.wait_for_all()
}

impl Figures {
    fn table(&self, clients: &Clients, nemesis: &Nemesis, since: Duration) -> Result<String> {
        let mut outages = clients.pauses("", since)?;
        outages.retain(|pause| *pause > Duration::from_secs(2));
        let mut rows = vec![
            ("faults", nemesis.summary()),
            (
                "failovers after a cut or a power cut",
                nemesis.failovers().to_string(),
            ),
            (
                "all changes of the primary",
                self.primary_changes.to_string(),
            ),
            (
                "acknowledged rows at the last check without a loss",
                self.checked_rows.to_string(),
            ),
            (
                "writes that failed",
                clients.count("", Outcome::Failed)?.to_string(),
            ),
            (
                "writes that a standby refused",
                clients.count("", Outcome::ReadOnly)?.to_string(),
            ),
            (
                "their periods",
                clients.periods(Outcome::ReadOnly)?.join("; "),
            ),
            ("exports of random moments", self.exports.clone()),
            ("pauses of all clients over 2 s", summarize(outages)),
            (
                "convergence after a round",
                summarize(self.convergence.clone()),
            ),
        ];
        rows.extend(usage::rows(&self.usage));
        let rows = rows
            .iter()
            .map(|(name, value)| format!("| {name} | {value} |\n"));
        Ok(format!(
            "| figure | value |\n|---|---|\n{}",
            String::from_iter(rows)
        ))
    }
}

fn summarize(mut times: Vec<Duration>) -> String {
    times.sort();
    let count = times.len();
    times.last().map_or("none".to_owned(), |longest| {
        let (median, longest) = (times[count / 2].as_secs_f64(), longest.as_secs_f64());
        format!("{count} times; median {median:.1} s, longest {longest:.1} s")
    })
}
