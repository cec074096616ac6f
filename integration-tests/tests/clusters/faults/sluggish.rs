//! Slow is not dead: managers on full links, and managers with little processor time.

use std::{
    fs, thread,
    time::{Duration, Instant},
};

use anyhow::{Result, ensure};
use swarmlet_integration_tests::{Signal, alone, measured::noted};

use crate::cluster::{Cluster, script};

/// The lines in the managers' logs about new leaders, and about nodes that are down.
fn upsets(cluster: &Cluster) -> Result<Vec<String>> {
    let mut lines = Vec::new();
    for host in cluster.hosts.iter() {
        let log = fs::read_to_string(host.data_directory().join("daemon.log"))?;
        let is_upset =
            |line: &&str| line.contains("is now the leader") || line.contains("state=down");
        lines.extend(log.lines().filter(is_upset).map(str::to_owned));
    }
    Ok(lines)
}

#[test]
fn large_entries_beside_a_move_at_10_mbit_cause_no_election() -> Result<()> {
    alone();
    let cluster = Cluster::with_programs()?;
    cluster.make_swarm(3)?;
    script(
        &cluster.hosts[0],
        "s service create --name kv --stop-grace-period 1s --mount source=kv,target=/d \
         --constraint node.hostname==host1 programs sleep 9999
         s service update --constraint-rm node.hostname==host1 kv
         s exec kv sh -c 'head -c 25000000 /dev/urandom >/d/data'",
    )?;
    let before = upsets(&cluster)?;
    ensure!(!before.is_empty(), "the first leader is not in the logs");
    cluster.hosts.limit_rate(Some("10mbit"))?;
    let done = script(
        &cluster.hosts[1],
        "config() { head -c 900000 /dev/urandom | s config create $1 -; }
         config alone
         s volume move --yes kv host3 &
         for name in a b c d; do sleep 3; config $name; done
         wait $!",
    );
    cluster.hosts.limit_rate(None)?;
    done?;
    assert_eq!(upsets(&cluster)?, before);
    Ok(())
}

#[test]
fn managers_that_run_a_tenth_of_the_time_elect_a_leader() -> Result<()> {
    alone();
    let cluster = Cluster::start(3)?;
    let leader = cluster.leader(&cluster.hosts[0])?;
    let others = [1, 2].map(|step| &cluster.hosts[(leader + step) % 3]);
    let daemons = [
        (others[0], others[0].daemon()?),
        (others[1], others[1].daemon()?),
    ];
    let all = |signal| {
        daemons
            .iter()
            .try_for_each(|(host, pid)| host.signal(*pid, signal))
    };
    all(Signal::STOP)?;
    cluster.kill_daemon(&cluster.hosts[leader])?;
    let begun = Instant::now();
    thread::scope(|scope| {
        let write = scope.spawn(|| cluster.wait_for_write(others[0], "slow=yes"));
        // They never run at the same time, so each answer takes half a second.
        for (host, pid) in daemons.iter().cycle().take_while(|_| !write.is_finished()) {
            host.signal(*pid, Signal::CONT)?;
            thread::sleep(Duration::from_millis(50));
            host.signal(*pid, Signal::STOP)?;
            thread::sleep(Duration::from_millis(200));
        }
        all(Signal::CONT)?;
        write.join().unwrap()
    })?;
    noted(
        "a write succeeds after",
        &format!("{:.1?}", begun.elapsed()),
    );
    Ok(())
}
