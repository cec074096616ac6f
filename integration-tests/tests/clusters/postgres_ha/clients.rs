//! The clients of `writer.py` on every host, and what their journals say.

use std::{
    collections::{BTreeSet, HashSet},
    fs,
    time::{Duration, SystemTime},
};

use anyhow::{Result, ensure};
use swarmlet_integration_tests::{Host, wait_until};

use super::database::Database;
use crate::cluster::LATER;

/// A client keeps its connection, or opens a new one for each row.
pub(super) const KINDS: [&str; 2] = ["kept", "new"];

pub(super) struct Clients<'a>(&'a Database);

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Outcome {
    Acknowledged,
    /// The client reached a standby.
    ReadOnly,
    Failed,
}

struct Attempt {
    /// `HOST-KIND-ID|NUMBER`, as `psql` prints it.
    row: String,
    began_at: Duration,
    ended_at: Duration,
    outcome: Outcome,
}

/// The time since the Unix epoch, as in the journals.
pub(super) fn now() -> Duration {
    SystemTime::UNIX_EPOCH.elapsed().unwrap()
}

impl<'a> Clients<'a> {
    pub(super) fn start(database: &'a Database) -> Result<Self> {
        database.query(include_str!("rows.sql"))?;
        database.type_in("COMPOSE_PROFILES=writers swarmlet stack deploy --resolve-image never")?;
        let clients = Self(database);
        clients.wait_for_all()?;
        Ok(clients)
    }

    /// Waits until every client has written another row.
    pub(super) fn wait_for_all(&self) -> Result<()> {
        let since = now();
        for host in self.0.cluster.hosts.iter() {
            for kind in KINDS {
                self.time_to_next_write(host, kind, since)?;
            }
        }
        Ok(())
    }

    pub(super) fn time_to_next_write(
        &self,
        host: &Host,
        kind: &str,
        since: Duration,
    ) -> Result<Duration> {
        let client = format!("{}-{kind}", host.name());
        wait_until(LATER, &format!("a write of {client}"), || {
            Ok(self.pauses(&client, since)?.first().copied())
        })
    }

    /// The times from one write to the next, over all clients whose name starts with `prefix`.
    pub(super) fn pauses(&self, prefix: &str, since: Duration) -> Result<Vec<Duration>> {
        let writes = self.attempts(prefix, Outcome::Acknowledged)?;
        let times = writes.iter().map(|write| write.ended_at);
        let mut times: Vec<_> = times.filter(|time| *time > since).chain([since]).collect();
        times.sort();
        Ok(times.windows(2).map(|pair| pair[1] - pair[0]).collect())
    }

    /// The worse figure of the first host's two clients.
    pub(super) fn longest_pause(&self, since: Duration) -> Result<Duration> {
        let mut pauses = Vec::new();
        for kind in KINDS {
            self.time_to_next_write(&self.0.cluster.hosts[0], kind, now())?;
            pauses.extend(self.pauses(&format!("host1-{kind}"), since)?);
        }
        Ok(pauses.into_iter().max().unwrap_or_default())
    }

    pub(super) fn count(&self, prefix: &str, outcome: Outcome) -> Result<u64> {
        Ok(self.attempts(prefix, outcome)?.len() as u64)
    }

    /// When and to which clients an outcome came, for comparison with a timeline. A pause of 10 s ends a period.
    pub(super) fn periods(&self, outcome: Outcome) -> Result<Vec<String>> {
        let mut attempts = self.attempts("", outcome)?;
        attempts.sort_by_key(|attempt| attempt.ended_at);
        let periods =
            attempts.chunk_by(|one, next| next.ended_at < one.ended_at + Duration::from_secs(10));
        let describe = |period: &[Attempt]| {
            let clients = period.iter().filter_map(|it| it.row.split('|').next());
            let [first, last] =
                [0, period.len() - 1].map(|index| time_of_day(period[index].ended_at));
            format!(
                "{first} to {last}: {} of {:?}",
                period.len(),
                BTreeSet::from_iter(clients)
            )
        };
        Ok(periods.map(describe).collect())
    }

    /// How often a row was stored by another member than the row before it.
    pub(super) fn primary_changes(&self) -> Result<u64> {
        let changes = "SELECT member <> lag(member) OVER (ORDER BY id) AS changed FROM rows";
        let query = format!("SELECT count(*) FROM ({changes}) changes WHERE changed");
        Ok(self.0.query(&query)?.parse()?)
    }

    /// Fails if the primary lacks an acknowledged row. Returns the number of these rows.
    pub(super) fn check_rows(&self) -> Result<usize> {
        // Journals first, because the clients continue.
        let writes = self.attempts("", Outcome::Acknowledged)?;
        let stored = self.0.query("SELECT client, number FROM rows")?;
        let stored: HashSet<_> = stored.lines().collect();
        let is_lost = |write: &&Attempt| !stored.contains(write.row.as_str());
        let lost: Vec<_> = writes.iter().filter(is_lost).collect();
        ensure!(!writes.is_empty(), "no client has written a row");
        ensure!(
            lost.is_empty(),
            "{} of {} acknowledged rows are lost, such as {}",
            lost.len(),
            writes.len(),
            lost[0].row
        );
        Ok(writes.len())
    }

    /// Exports the state at a time, which must have each row that was acknowledged before it, and none that was sent after
    /// it. Returns the number of its rows, or the refusal.
    pub(super) fn check_export(&self, at: Duration) -> Result<Result<usize, String>> {
        let at = Duration::from_millis(at.as_millis().try_into()?);
        let exported = self.0.type_in(&format!(
            r"swarmlet volume export --quiet shop_db-1 --at {:.3} 2>&1 >at.sql || exit 0
            sed -n '/^COPY public.rows /,/^\\\./p' at.sql | cut -s -f 1,2 | tr '\t' '|'",
            at.as_secs_f64()
        ))?;
        if exported.contains("Error:") {
            return Ok(Err(exported));
        }
        let rows: HashSet<_> = exported.lines().collect();
        for outcome in [Outcome::Acknowledged, Outcome::Failed] {
            for attempt in self.attempts("", outcome)? {
                let (row, is_stored) = (&attempt.row, rows.contains(attempt.row.as_str()));
                let is_due = outcome == Outcome::Acknowledged && attempt.ended_at < at;
                ensure!(is_stored || !is_due, "the state at {at:?} lacks {row}");
                ensure!(
                    !is_stored || attempt.began_at <= at,
                    "the state at {at:?} has {row}"
                );
            }
        }
        Ok(Ok(rows.len()))
    }

    fn attempts(&self, prefix: &str, outcome: Outcome) -> Result<Vec<Attempt>> {
        let mut attempts = Vec::new();
        for entry in fs::read_dir(self.0.journals())? {
            let entry = entry?;
            let client = entry.file_name().to_string_lossy().into_owned();
            if client.starts_with(prefix) {
                let journal = fs::read_to_string(entry.path())?;
                attempts.extend(journal.lines().filter_map(|line| parse(&client, line)));
            }
        }
        attempts.retain(|attempt| attempt.outcome == outcome);
        Ok(attempts)
    }
}

/// A time since the Unix epoch as `HH:MM:SS` in UTC.
pub(super) fn time_of_day(time: Duration) -> String {
    let seconds = time.as_secs();
    let (hour, minute) = (seconds / 3600 % 24, seconds / 60 % 60);
    format!("{hour:02}:{minute:02}:{:02}", seconds % 60)
}

/// The last line of a journal may be incomplete.
fn parse(client: &str, line: &str) -> Option<Attempt> {
    let mut words = line.split(' ');
    Some(Attempt {
        ended_at: Duration::from_secs_f64(words.next()?.parse().ok()?),
        row: format!("{client}|{}", words.next()?),
        began_at: Duration::from_secs_f64(words.next()?.parse().ok()?),
        outcome: match words.next()? {
            "acknowledged" => Outcome::Acknowledged,
            "read-only" => Outcome::ReadOnly,
            "failed:" => Outcome::Failed,
            _ => return None,
        },
    })
}
