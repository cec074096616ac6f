//! A job of a Compose file dumps PostgreSQL on a schedule, and `swarmlet cp` fetches the dump.

use std::collections::BTreeSet;
use std::fs;
use std::time::Duration;

use anyhow::{Result, ensure};
use serde_json::Value;
use swarmlet_integration_tests::wait_until;

use crate::cluster::{Cluster, json_lines, read, text};

/// A run is due every minute. The first one may begin before the database is ready.
const RUN_LIMIT: Duration = Duration::from_secs(180);

const FILE: &str = r#"
services:
  db:
    image: programs
    user: postgres
    environment: {PGDATA: /tmp/data}
    command:
      - sh
      - -ec
      - |
        initdb --no-sync --no-instructions
        echo 'host all all all trust' >>$$PGDATA/pg_hba.conf
        exec postgres -h '*' -k /tmp
    healthcheck: {test: [CMD, pg_isready, -h, localhost], interval: 1s, start_period: 3m}
jobs:
  dump:
    image: programs
    command:
      - sh
      - -ec
      - pg_dump -h db -U postgres -f /dumps/new.sql; mv /dumps/new.sql /dumps/shop.sql; echo dumped
    volumes: ["dumps:/dumps"]
    depends_on: [db]
    x-schedule-timeout: 45s
    triggers:
      schedule:
        - {cron: "* * * * *", timezone: Europe/Berlin}
  check:
    image: programs
    command: [sh, -c, "busybox grep -c apples /dumps/shop.sql; exit 3"]
    volumes: ["dumps:/dumps:ro"]
    triggers: {manual: true}
volumes:
  dumps:
"#;

/// Waits for a successful run that has not started yet. Returns it.
fn next_success(cluster: &Cluster, asked: usize) -> Result<Value> {
    let runs = || {
        let words = ["service", "runs", "--format", "json", "shop_dump"];
        json_lines(&read(&cluster.hosts[asked], &words)?)
    };
    let number = |run: &Value| run["Number"].as_u64();
    let before = runs()?.first().and_then(number);
    let runs = wait_until(RUN_LIMIT, "a successful run", || {
        let runs = runs()?;
        let is_new = |run: &Value| number(run) > before && run["Outcome"] == "succeeded";
        ensure!(runs.first().is_some_and(is_new), "{runs:?}");
        Ok(Some(runs))
    })?;
    let due: BTreeSet<String> = runs.iter().map(|run| text(run, "Due")).collect();
    let is_whole_minute = due.iter().all(|time| time.ends_with(":00.000Z"));
    ensure!(due.len() == runs.len() && is_whole_minute, "{runs:?}");
    Ok(runs[0].clone())
}

/// `swarmlet run` returns the output and the exit code of a job, and `service ls` shows that result.
fn a_run_on_request_is_recorded(cluster: &Cluster) -> Result<()> {
    let ran = cluster.hosts[0].swarmlet(&["run", "shop_check"])?;
    ensure!(ran.code == Some(3) && ran.stdout == "1\n", "{ran:?}");
    let table = cluster.swarmlet(&["service", "ls"])?;
    let row = table.lines().find(|line| line.contains("shop_check"));
    let is_shown = row.is_some_and(|row| row.contains(" ago ") && row.ends_with("on request"));
    ensure!(is_shown && table.contains("LAST RESULT"), "{table}");
    Ok(())
}

#[test]
fn a_scheduled_dump_lands_in_a_volume_and_cp_fetches_it() -> Result<()> {
    let cluster = Cluster::with_programs()?;
    cluster.make_swarm(3)?;
    let directory = cluster.hosts[0].data_directory();
    let (file, copy) = (directory.join("compose.yaml"), directory.join("shop.sql"));
    fs::write(&file, FILE)?;
    let (file_name, copy_name) = (file.display().to_string(), copy.display().to_string());
    let deployed = cluster.hosts[0].swarmlet(&["stack", "deploy", "-c", &file_name, "shop"])?;
    let names_times = deployed.stderr.contains("next runs of job shop_dump: ");
    ensure!(deployed.code == Some(0) && names_times, "{deployed:?}");
    let insert = "CREATE TABLE orders (item text); INSERT INTO orders VALUES ('three apples')";
    cluster.swarmlet(&["exec", "shop_db", "psql", "-h", "/tmp", "-c", insert])?;

    let run = next_success(&cluster, 0)?;
    cluster.swarmlet(&["cp", "shop_dump:/dumps/shop.sql", &copy_name])?;
    let dump = fs::read_to_string(&copy)?;
    ensure!(dump.contains("three apples"), "{dump}");
    let task = run["Tasks"][0].as_str().unwrap_or_default();
    let of_run = cluster.swarmlet(&["service", "logs", "--raw", task])?;
    ensure!(of_run.trim() == "dumped", "{of_run}");
    let of_stack = cluster.swarmlet(&["stack", "logs", "shop"])?;
    ensure!(of_stack.contains("dumped"), "{of_stack}");
    let list = [
        "service",
        "ls",
        "--format",
        "json",
        "--filter",
        "name=shop_dump",
    ];
    let row = json_lines(&cluster.swarmlet(&list)?)?.remove(0);
    ensure!(
        row["LastResult"] == "succeeded" && row["NextRun"].is_string(),
        "{row}"
    );
    a_run_on_request_is_recorded(&cluster)?;

    // The next leader continues the schedule, and repeats no due time.
    let leader = cluster.leader(&cluster.hosts[0])?;
    let other = (leader + 1) % 3;
    cluster.kill_daemon(&cluster.hosts[leader])?;
    cluster.wait_for_write(&cluster.hosts[other], "elected=true")?;
    cluster.start_daemon(&cluster.hosts[leader])?;
    next_success(&cluster, other)?;
    Ok(())
}
