//! One run of a benchmark: selects tables, measures them in rounds, and hands them to the report.
//!
//! On a shared machine, two runs of the same program can differ by more than a typical improvement. So every row of a
//! table has a turn in each round, in a rotating order, and ratios are computed within a round.

use std::{
    fmt::Display,
    io::{self, Write as _},
    path::PathBuf,
    time::Instant,
};

use anyhow::{Result, ensure};
use clap::Args;

use crate::{
    busy::{self, Verdict, Watch},
    peers,
    report::{Report, Subject},
    table::{Sample, Table},
};

/// After so many failures a row gets no more turns, because each failure may take a timeout.
const MOST_FAILURES: usize = 2;

/// The options of all benchmarks.
#[derive(Args)]
pub(crate) struct Options {
    /// Rounds. With fewer than nine, close results cannot be told apart.
    #[arg(long, default_value_t = 9, value_parser = clap::value_parser!(u32).range(1..))]
    rounds: u32,
    /// Milliseconds of load in each turn, after the warm-up.
    #[arg(long, default_value_t = 700, value_parser = clap::value_parser!(u64).range(100..=60_000))]
    window_ms: u64,
    /// Measure only the tables whose name contains one of these texts, separated by commas.
    #[arg(long, value_name = "FILTER", value_delimiter = ',')]
    only: Vec<String>,
    /// Leave out the rows whose name contains one of these texts, separated by commas.
    #[arg(long, value_name = "FILTER", value_delimiter = ',')]
    without: Vec<String>,
    /// Run on a busy machine as well. Prints the tables, and writes no report.
    #[arg(long)]
    trial: bool,
    /// The directory for the report, its plot and its raw data.
    #[arg(long, default_value = "target/bench")]
    out: PathBuf,
}

/// What a table compares.
pub(crate) struct Comparison<'a, Row> {
    pub(crate) name: &'a str,
    pub(crate) about: &'a str,
    pub(crate) rows: &'a [Row],
    /// The first row of each pair is divided by the second.
    pub(crate) ratios: &'a [(Row, Row)],
    pub(crate) rounds: u32,
}

pub(crate) struct Session {
    options: Options,
    report: Report,
    begun: Instant,
    tables: usize,
    /// The names of the tables that failed or were not recorded.
    flawed: Vec<String>,
}

impl Session {
    /// Runs a benchmark. Fails at the end if a row has failed or a table was not recorded.
    pub(crate) fn run(
        subject: Subject,
        options: Options,
        measure: impl FnOnce(&mut Self) -> Result<()>,
    ) -> Result<()> {
        let begun = Instant::now();
        if !options.trial {
            busy::wait_for_idle()?;
        }
        let mut session = Self {
            options,
            report: Report::new(subject)?,
            begun,
            tables: 0,
            flawed: Vec::new(),
        };
        session.uses(peers::swarmlet_version()?);
        measure(&mut session)?;
        eprintln!("{} took {:.0?}", subject.name, begun.elapsed());
        let (only, flawed) = (session.options.only.join(","), session.flawed.join("; "));
        ensure!(flawed.is_empty(), "incomplete tables: {flawed}");
        ensure!(session.tables > 0, "no table's name matches --only {only}");
        Ok(())
    }

    pub(crate) fn rounds(&self) -> u32 {
        self.options.rounds
    }

    /// The rounds for slow measurements whose results vary little.
    pub(crate) fn few_rounds(&self) -> u32 {
        self.options.rounds.min(3)
    }

    pub(crate) fn window_ms(&self) -> u64 {
        self.options.window_ms
    }

    pub(crate) fn selects(&self, table: &str) -> bool {
        self.options.only.is_empty() || matches(&self.options.only, table)
    }

    pub(crate) fn includes(&self, row: impl Display) -> bool {
        !matches(&self.options.without, &row.to_string())
    }

    /// Prints the version of a program, and names it in the report.
    pub(crate) fn uses(&mut self, version: String) {
        if !self.report.programs.contains(&version) {
            eprintln!("{version}");
            self.report.programs.push(version);
        }
    }

    /// Sets a table up and measures it, if it is selected. A failure does not end the benchmark.
    pub(crate) fn part(&mut self, table: &str, work: impl FnOnce(&mut Self) -> Result<()>) {
        if self.selects(table)
            && let Err(error) = work(self)
        {
            eprintln!("{table}: {error:#}");
            self.flawed.push(table.to_owned());
        }
    }

    /// Measures a table in rounds, if it is selected. `turn` measures one row once.
    pub(crate) fn compare<Row: Copy + Display>(
        &mut self,
        comparison: &Comparison<'_, Row>,
        mut turn: impl FnMut(Row) -> Result<Sample>,
    ) -> Result<()> {
        if !self.selects(comparison.name) {
            return Ok(());
        }
        let mut rows = comparison.rows.to_vec();
        rows.retain(|row| self.includes(row));
        let mut table = Table::new(comparison.name, comparison.about);
        table.rows = rows.iter().map(Row::to_string).collect();
        let names = |(own, other): &(Row, Row)| (own.to_string(), other.to_string());
        table.ratios = comparison.ratios.iter().map(names).collect();
        while table.rounds < comparison.rounds {
            let watch = Watch::start()?;
            let samples = round(&mut table, &rows, &mut turn);
            let others = watch.others()?;
            let verdict = busy::judge(others, table.repeated);
            if verdict == Verdict::Repeat && !self.options.trial {
                eprintln!(
                    "{}: repeating a round: {}",
                    table.name,
                    busy::describe(others)
                );
                table.repeated += 1;
                continue;
            }
            table.add_round(samples, others);
        }
        self.publish(table)
    }

    /// Measures a table that cannot be repeated, if it is selected. `measure` returns its rows.
    pub(crate) fn once(
        &mut self,
        name: &str,
        about: &str,
        measure: impl FnOnce() -> Result<Vec<(String, Sample)>>,
    ) {
        self.part(name, |session| {
            let watch = Watch::start()?;
            let samples = measure()?;
            let mut table = Table::new(name, about);
            table.add_round(samples, watch.others()?);
            session.publish(table)
        });
    }

    /// Prints a table and rewrites the report at once, so that an abort loses nothing.
    fn publish(&mut self, table: Table) -> Result<()> {
        self.tables += 1;
        let refusal = if self.options.trial {
            Some("this is a trial".to_owned())
        } else {
            busy::is_busy(table.others).then(|| busy::describe(table.others))
        };
        let mut text = table.to_markdown();
        if let Some(reason) = &refusal {
            text += &format!("NOT RECORDED: {reason}.\n\n");
        }
        io::stdout().lock().write_all(text.as_bytes())?;
        eprintln!(
            "{} is complete after {:.0?}",
            table.name,
            self.begun.elapsed()
        );
        if !table.failures.is_empty() || (refusal.is_some() && !self.options.trial) {
            self.flawed.push(table.name.clone());
        }
        if refusal.is_none() {
            self.report.tables.push(table);
            self.report.write(&self.options.out)?;
        }
        Ok(())
    }
}

/// Gives each row a turn, and notes the failures in the table. The first row changes with each round.
fn round<Row: Copy + Display>(
    table: &mut Table,
    rows: &[Row],
    turn: &mut impl FnMut(Row) -> Result<Sample>,
) -> Vec<(String, Sample)> {
    let mut samples = Vec::new();
    let rotated = rows.iter().cycle().skip(table.rounds as usize);
    for row in rotated.take(rows.len()) {
        let name = row.to_string();
        let failures = table.failures.iter().filter(|(row, _)| *row == name);
        if failures.count() >= MOST_FAILURES {
            continue;
        }
        match turn(*row) {
            Ok(sample) => samples.push((name, sample)),
            Err(error) => {
                eprintln!("{}, {name}: {error:#}", table.name);
                table.failures.push((name, format!("{error:#}")));
            }
        }
    }
    samples
}

fn matches(filter: &[String], name: &str) -> bool {
    let name = name.to_lowercase();
    filter
        .iter()
        .any(|text| name.contains(&text.trim().to_lowercase()))
}

#[cfg(test)]
mod tests {
    use anyhow::bail;

    use super::*;

    #[test]
    fn a_filter_matches_a_part_of_a_name() {
        let filter = ["short x".to_owned(), " Bulk".to_owned()];
        let found = ["short X", "short S", "bulk F"].map(|name| matches(&filter, name));
        assert_eq!(found, [true, false, true]);
        assert!(!matches(&[], "short X"));
    }

    #[test]
    fn the_order_rotates_and_a_failing_row_leaves_the_others_their_turns() {
        let (mut table, mut turns) = (Table::new("t", ""), String::new());
        let mut turn = |row: char| {
            turns.push(row);
            if row == 'b' {
                bail!("broken");
            }
            Ok(Sample::new())
        };
        for _ in 0..4 {
            let samples = round(&mut table, &['a', 'b', 'c'], &mut turn);
            assert_eq!(samples.len(), 2);
            table.add_round(samples, 0.0);
        }
        assert_eq!(turns, ["abc", "bca", "ca", "ac"].concat());
        assert_eq!(table.failures.len(), 2);
    }
}
