//! What users do to tasks' containers with `docker`.

use std::{
    collections::BTreeSet,
    thread,
    time::{Duration, Instant},
};

use anyhow::{Result, ensure};
use swarmlet_integration_tests::{measured::within, wait_until};

use crate::cluster::{Cluster, SOON, TaskLine};

/// Agents compare all containers with their tasks every 5 s.
const LOOKED: Duration = Duration::from_secs(7);

/// The tasks, each with whether it runs.
fn tasks(cluster: &Cluster) -> Result<Vec<(String, bool)>> {
    let tasks = cluster.tasks(&cluster.hosts[0], "ng")?;
    let line = |task: TaskLine| (task.id.clone(), task.is("Running"));
    Ok(tasks.into_iter().map(line).collect())
}

#[test]
fn copied_and_paused_containers_cost_no_task() {
    let cluster = Cluster::serving(1, 3).unwrap();
    let names = cluster.all_answer(80).unwrap();
    let before = tasks(&cluster).unwrap();
    let host = &cluster.hosts[1];
    let docker = |words: &[&str]| {
        let output = host.docker(words).unwrap().success().unwrap();
        output.trim().to_owned()
    };
    let original = docker(&["ps", "--quiet"]);

    // The copy inherits all labels of the task's container.
    docker(&["commit", &original, "copied"]);
    docker(&["run", "--detach", "--name", "copy", "copied"]);
    thread::sleep(LOOKED);
    assert_eq!(tasks(&cluster).unwrap(), before);
    docker(&["stop", "copy"]);
    thread::sleep(LOOKED);
    assert_eq!(tasks(&cluster).unwrap(), before);
    let kept = docker(&["ps", "--all", "--quiet"]);
    assert_eq!(kept.lines().count(), 2, "the copy is its user's: {kept}");
    docker(&["rm", "copy"]);

    let paused = Instant::now();
    docker(&["pause", &original]);
    let others: BTreeSet<String> = names
        .iter()
        .filter(|name| **name != original)
        .cloned()
        .collect();
    for asked in cluster.hosts.iter() {
        cluster.answers(asked, 80, &others).unwrap();
    }
    within(
        "no host sends connections to a paused container after",
        paused.elapsed(),
        LOOKED,
    );
    wait_until(SOON, "a task that says that it is paused", || {
        let listed = cluster.tasks(&cluster.hosts[0], "ng")?;
        let paused = listed.iter().filter(|task| task.error.contains("paused"));
        ensure!(paused.count() == 1, "{listed:?}");
        Ok(Some(()))
    })
    .unwrap();
    let resumed = Instant::now();
    docker(&["unpause", &original]);
    assert_eq!(cluster.all_answer(80).unwrap(), names);
    within(
        "a resumed container answers on all hosts after",
        resumed.elapsed(),
        LOOKED,
    );
    assert_eq!(tasks(&cluster).unwrap(), before);
}
