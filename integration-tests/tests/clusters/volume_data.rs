//! Backups, restores and moves of a volume, while PostgreSQL takes inserts on it.
//!
//! The writer is a loop next to the database, in its container. It prints the number of each row after the commit, so the
//! engines' logs of all containers, on all hosts, say which rows were acknowledged.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use swarmlet_integration_tests::{Output, Signal, swarmlet_binary, volume_disk, wait_until};

use crate::cluster::{Cluster, LATER};

/// A killed manager costs the lease of 15 s, and the database may then have to recover.
const RETURN_LIMIT: Duration = Duration::from_secs(120);

const DATABASE: &str = r#"
export PGDATA=/data/db PGHOST=/tmp
[ -e $PGDATA/PG_VERSION ] || initdb --no-sync --no-instructions >&2
postgres -c unix_socket_directories=/tmp >&2 &
server=$!
trap 'kill -INT $server; wait $server; exit' TERM
until psql -qc 'CREATE TABLE IF NOT EXISTS rows (id text)' 2>/dev/null; do sleep 0.2; done
i=0; host=$(uname -n)
while :; do i=$((i+1)); echo "INSERT INTO rows VALUES ('$host-$i') RETURNING id;"; sleep 0.02; done | psql -qAt &
wait $server
"#;

struct Database {
    cluster: Cluster,
    /// The rows that must exist.
    acknowledged: BTreeSet<String>,
    /// The rows that a restore has discarded on purpose.
    discarded: BTreeSet<String>,
}

impl Database {
    /// The volume comes from a tar archive, as data from a laptop does.
    fn start() -> Result<Self> {
        let cluster = Cluster::with_programs()?;
        let this = Self {
            cluster,
            acknowledged: BTreeSet::new(),
            discarded: BTreeSet::new(),
        };
        this.cluster.hosts.iter().try_for_each(volume_disk::mount)?;
        this.cluster.make_swarm(3)?;
        let (first, files) = (&this.cluster.hosts[0], this.file("files"));
        let script = format!(
            "rm -rf {files}; mkdir {files}; cd {files}; echo x >tool; head -c 40M /dev/urandom >ballast; \
             chown -R postgres .; chmod 4750 tool; tar -cf {files}.tar ."
        );
        first.run("sh", &["-ec", &script])?.success()?;
        let node = this.cluster.hosts[1].name();
        this.volume(
            0,
            &["restore", "data", &format!("{files}.tar"), "--node", node],
        )?
        .success()?;
        let flags = "--name db --user postgres --mount source=data,target=/data --stop-grace-period 60s programs sh -c";
        this.cluster
            .create(&Vec::from_iter(flags.split(' ').chain([DATABASE])))?;
        Ok(this)
    }

    fn file(&self, name: &str) -> String {
        let directory = self.cluster.hosts[0].namespace().directory();
        directory.join(name).display().to_string()
    }

    fn volume(&self, host: usize, words: &[&str]) -> Result<Output> {
        let output = self.cluster.hosts[host].swarmlet(&[&["volume"], words].concat())?;
        eprintln!(
            "volume {}\n{}{}",
            words.join(" "),
            output.stdout,
            output.stderr
        );
        Ok(output)
    }

    fn refused(&self, words: &[&str], expected: &str) -> Result<()> {
        let output = self.volume(0, words)?;
        let is_refused = output.code == Some(1) && output.stderr.contains(expected);
        ensure!(is_refused, "expected {expected:?} in {output:?}");
        Ok(())
    }

    fn query(&self, statement: &str) -> Result<String> {
        let psql = ["exec", "db", "psql", "-h", "/tmp", "-Atc", statement];
        self.cluster.swarmlet(&psql)
    }

    /// All containers of all hosts: the index of the host, the times of the start and of the end, and the output.
    fn containers(&self) -> Result<Vec<(usize, String, String, String)>> {
        let mut found = Vec::new();
        let format = "{{.State.Running}} {{.State.StartedAt}} {{.State.FinishedAt}}";
        for (index, host) in self.cluster.hosts.iter().enumerate() {
            for id in host.docker(&["ps", "--all", "--quiet"])?.success()?.lines() {
                let state = host
                    .docker(&["inspect", "--format", format, id])?
                    .success()?;
                let words: Vec<&str> = state.split_whitespace().collect();
                let end = if words[0] == "true" { "9" } else { words[2] };
                let rows = host.docker(&["logs", id])?.success()?;
                found.push((index, words[1].to_owned(), end.to_owned(), rows));
            }
        }
        found.sort_by(|one, other| one.1.cmp(&other.1));
        Ok(found)
    }

    /// Waits until the database takes inserts and no operation has left anything. Checks that it has every acknowledged row,
    /// and that no two containers ever ran together. Returns its host.
    fn check(&mut self, after: &str) -> Result<usize> {
        let (containers, rows) =
            wait_until(RETURN_LIMIT, &format!("inserts after {after}"), || {
                for host in self.cluster.hosts.iter() {
                    let volumes = host.docker(&["volume", "ls", "--quiet"])?.success()?;
                    ensure!(!volumes.contains("staging"), "{}: {volumes}", host.name());
                }
                let containers = self.containers()?;
                let last = containers.last().context("no container")?;
                let tasks = self.cluster.tasks(&self.cluster.hosts[0], "db")?;
                let waits = tasks.iter().any(|task| task.is("Pending"));
                ensure!(
                    last.2 == "9" && last.3.lines().count() > 5 && !waits,
                    "{tasks:?}"
                );
                Ok(Some((containers, self.query("TABLE rows")?)))
            })?;
        for pair in containers.windows(2) {
            ensure!(
                pair[0].2 <= pair[1].1,
                "two writers after {after}: {pair:?}"
            );
        }
        let printed = containers.iter().flat_map(|it| it.3.lines());
        let printed = printed.filter(|row| !self.discarded.contains(*row));
        self.acknowledged.extend(printed.map(str::to_owned));
        let rows: BTreeSet<String> = rows.lines().map(str::to_owned).collect();
        let lost: Vec<_> = self.acknowledged.difference(&rows).collect();
        ensure!(lost.is_empty(), "rows lost after {after}: {lost:?}");
        let home = containers[containers.len() - 1].0;
        eprintln!(
            "after {after}: {} rows on host {home}",
            self.acknowledged.len()
        );
        Ok(home)
    }

    fn backs_up_and_restores(&mut self) -> Result<()> {
        ensure!(self.check("the start")? == 1);
        let (backup, cut, never) = (self.file("backup"), self.file("cut"), self.file("never"));
        self.volume(0, &["backup", "data", &backup])?.success()?;
        let saved = self.acknowledged.clone();
        self.refused(
            &["backup", "data", &never, "--max-stop", "1ms"],
            "allow more time",
        )?;
        self.refused(
            &["backup", "data", &never, "--dump", "echo no >&2; exit 3"],
            "code 3: no",
        )?;
        ensure!(!fs::exists(&never)?, "a failed backup has left a file");
        self.check("backups")?;
        let (bytes, before) = (fs::read(&backup)?, self.cluster.started()?);
        fs::write(&cut, &bytes[..bytes.len() - 100])?;
        self.refused(&["restore", "data", &cut, "--yes"], "truncated")?;
        self.refused(&["restore", "data", &backup], "not confirmed")?;
        self.check("refused restores")?;
        ensure!(self.cluster.started()? == before, "a task was stopped");
        // On another host, and then in place.
        for flags in [
            format!("--node {}", self.cluster.hosts[2].name()),
            String::new(),
        ] {
            let words = ["restore", "data", &backup, "--yes"].into_iter();
            self.volume(0, &Vec::from_iter(words.chain(flags.split_whitespace())))?
                .success()?;
            let mut containers = wait_until(LATER, "containers", || self.containers().map(Some))?;
            containers.retain(|it| it.2 != "9");
            let printed = containers
                .iter()
                .flat_map(|it| it.3.lines().map(str::to_owned));
            self.discarded.extend(printed);
            let later: Vec<String> = self.acknowledged.difference(&saved).cloned().collect();
            self.acknowledged.clone_from(&saved);
            ensure!(self.check("a restore")? == 2);
            let rows = self.query("TABLE rows")?;
            let is_kept = |row: &String| rows.lines().any(|it| it == row);
            ensure!(!later.iter().all(is_kept), "the data was not replaced");
        }
        Ok(())
    }

    fn dumps_and_loads(&mut self) -> Result<()> {
        let (dump, before) = (self.file("dump"), self.cluster.started()?);
        self.query("CREATE TABLE words AS SELECT 'hello'")?;
        let command = "pg_dump -h /tmp --table words";
        self.volume(0, &["backup", "data", &dump, "--dump", command])?
            .success()?;
        self.query("DROP TABLE words")?;
        self.refused(&["restore", "data", &dump, "--yes"], "--load COMMAND")?;
        let command = "psql -h /tmp -1 -v ON_ERROR_STOP=1";
        self.volume(0, &["restore", "data", &dump, "--yes", "--load", command])?
            .success()?;
        ensure!(self.query("TABLE words")?.trim() == "hello");
        ensure!(self.cluster.started()? == before, "a task was stopped");
        Ok(())
    }

    /// Starts a move, and kills a party when the command has printed a note.
    fn moves_without(&mut self, party: &str, note: &str) -> Result<()> {
        let source = self.check("the last step")?;
        let cluster = &self.cluster;
        let leader = cluster.leader(&cluster.hosts[0])?;
        let (next, third) = ((source + 1) % 3, (source + 2) % 3);
        let (target, driver) = match party {
            "leader" if leader == next => (third, third),
            "leader" => (next, next),
            _ => (next, third),
        };
        let (through, log) = (
            &cluster.hosts[driver],
            format!("move-{party}-{}", note.len()),
        );
        drop(fs::remove_file(through.log(&log)));
        let words = [
            "volume",
            "move",
            "--yes",
            "data",
            cluster.hosts[target].name(),
        ];
        let client = through.spawn(&log, swarmlet_binary()?, &words)?;
        wait_until(LATER, note, || {
            let said = fs::read_to_string(through.log(&log))?;
            ensure!(said.contains(note), "{said}");
            Ok(Some(()))
        })?;
        let victims = [
            ("source", source),
            ("target", target),
            ("driver", driver),
            ("leader", leader),
        ];
        match victims.iter().find(|(name, _)| *name == party) {
            Some(&(_, victim)) => {
                cluster.kill_daemon(&cluster.hosts[victim])?;
                cluster.start_daemon(&cluster.hosts[victim])?;
            }
            None => through.signal(client, Signal::KILL)?,
        }
        cluster.all_ready()?;
        let log = through.log(&log);
        let home = self.check(&format!("a move without the {party} at {note:?}"))?;
        let said = fs::read_to_string(log)?;
        eprintln!("{said}");
        let must_have_moved = party == "client"
            || (party == "leader" && leader != source)
            || said.contains("Moved volume");
        ensure!(
            home == target || (home == source && !must_have_moved),
            "{said}"
        );
        Ok(())
    }
}

impl Drop for Database {
    fn drop(&mut self) {
        drop(self.cluster.swarmlet(&["service", "rm", "db"]));
        for host in self.cluster.hosts.iter() {
            if let Err(error) = volume_disk::unmount(host) {
                eprintln!("{error:#}");
            }
        }
    }
}

#[test]
fn postgresql_is_backed_up_and_restored() {
    let mut database = Database::start().unwrap();
    database.backs_up_and_restores().unwrap();
    database.dumps_and_loads().unwrap();
    let tool = volume_disk::directory(&database.cluster.hosts[2], "data").join("tool");
    let (found, first) = (tool.metadata().unwrap(), database.file("files/tool"));
    assert_eq!(found.permissions().mode() & 0o7777, 0o4750);
    assert_eq!(found.uid(), fs::metadata(first).unwrap().uid());
    let tasks = database
        .cluster
        .tasks(&database.cluster.hosts[0], "db")
        .unwrap();
    assert!(!tasks.iter().any(|task| task.is("Failed")), "{tasks:?}");
}

#[test]
fn postgresql_moves_while_each_party_is_killed() {
    let mut database = Database::start().unwrap();
    database.check("the start").unwrap();
    let node = database.cluster.hosts[2].name().to_owned();
    let moved = database.volume(0, &["move", "data", &node]).unwrap();
    moved.success().unwrap();
    assert_eq!(database.check("a move").unwrap(), 2);
    let source = &database.cluster.hosts[1];
    assert!(
        volume_disk::directory(source, "data")
            .join("db/PG_VERSION")
            .exists()
    );
    database
        .refused(
            &["move", "data", source.name()],
            "already has a volume data",
        )
        .unwrap();
    for (party, note) in [
        // The first host still leads, and has no part in this move, which must therefore succeed.
        ("leader", "stopping the tasks"),
        ("client", "copying volume"),
        ("target", "copying volume"),
        ("source", "stopping the tasks"),
        ("driver", "stopping the tasks"),
        ("source", "copying the last changes"),
        ("target", "copying the last changes"),
    ] {
        database.moves_without(party, note).unwrap();
    }
}
