//! The cluster replaces a failed database although the disks of managers are full, or says why it cannot.

use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use swarmlet_integration_tests::measured::{at_most, within};
use swarmlet_integration_tests::{Host, Image, Output, wait_until};

use super::{Disk, NEW_LEADER, daemons};
use crate::cluster::{Cluster, LATER, SOON};
use crate::faults::history::{History, replicas_agree};
use crate::faults::receiver::Receiver;

const DATABASE: &str = "export PGDATA=/tmp/data; [ -e $PGDATA/PG_VERSION ] || initdb --no-sync --no-instructions; \
    exec postgres -c unix_socket_directories=/tmp";

/// Longer than the time between two pings.
const PING_PERIOD: Duration = Duration::from_secs(65);

/// Nodes check the disks under mounts within this time.
const MOUNTS_CHECKED: Duration = Duration::from_secs(12);

const REFUSAL: &str = "the cluster cannot store changes";

#[test]
fn a_database_is_replaced_although_the_disk_of_the_leader_is_full() -> Result<()> {
    let cluster = Cluster::with_image(&Image::servers()?)?;
    let (disks, receiver) = start(&cluster)?;
    let leader = cluster.leader(&cluster.hosts[0])?;
    let [full, home, other] = [0, 1, 2].map(|step| &cluster.hosts[(leader + step) % 3]);
    cluster.serve(3)?;
    create_database(&cluster, home)?;
    let (before, term) = (daemons(&cluster), replicas_agree(&cluster)?);

    disks[leader].fill_up()?;
    let filled = Instant::now();
    kill_database(home)?;
    has_rows(other)?;
    within(
        "the database answers although the leader's disk is full",
        filled.elapsed(),
        SOON,
    );
    assert_ne!(cluster.leader(other)?, leader);

    let finding = format!("on {} ({}) is full", full.name(), full.address());
    receiver.gets("failed", &finding)?;
    thread::sleep(MOUNTS_CHECKED.saturating_sub(filled.elapsed()));
    for host in cluster.hosts.iter() {
        let doctor = run(host, "doctor")?;
        let is_named = doctor.code == Some(1) && doctor.stdout.contains(&finding);
        ensure!(
            is_named && !doctor.stdout.contains("cannot reach"),
            "{doctor:?}"
        );
        let warnings = run(host, "node ls")?.stderr;
        ensure!(warnings.matches(&finding).count() == 1, "{warnings}");
        ensure!(
            !warnings.contains("resolv.conf") && !warnings.contains(REFUSAL),
            "{warnings}"
        );
    }

    run(other, "service update --env-add A=1 --replicas 4 ng")?.success()?;
    let mut tasks = cluster.tasks(other, "ng")?;
    tasks.retain(|task| task.is("Running"));
    let is_avoided = tasks.iter().all(|task| task.node != full.name());
    ensure!(tasks.len() == 4 && is_avoided, "{tasks:?}");

    disks[leader].make_room()?;
    receiver.gets("resolved", &finding)?;
    at_most("growth of the term", replicas_agree(&cluster)? - term, 2);
    assert_eq!(daemons(&cluster), before);
    assert_eq!(receiver.count("failed", REFUSAL), 0);
    Ok(())
}

#[test]
fn if_no_manager_can_write_everything_names_the_hosts_and_the_ping_stops() -> Result<()> {
    let cluster = Cluster::with_image(&Image::servers()?)?;
    let (disks, receiver) = start(&cluster)?;
    let leader = cluster.leader(&cluster.hosts[0])?;
    let [one, home, other] = [0, 1, 2].map(|step| (leader + step) % 3);
    let (home, asked) = (&cluster.hosts[home], &cluster.hosts[other]);
    create_database(&cluster, home)?;
    let history = History::new("w");

    // The leader has room, but no quorum stores its entries.
    for (_, disk) in disks.iter().enumerate().filter(|(index, _)| *index != one) {
        disk.fill(20)?;
    }
    let filled = Instant::now();
    wait_until(SOON, "a warning", || {
        let listed = run(asked, "service ls")?;
        Ok(names(&listed.stderr, &[home, asked]).then_some(()))
    })?;
    within("commands name the full disks", filled.elapsed(), NEW_LEADER);
    kill_database(home)?;
    all_name(&cluster, &history, &[home, asked])?;
    receiver.gets("failed", REFUSAL)?;
    ensure!(
        receiver
            .lines()
            .iter()
            .any(|line| names(line, &[home, asked]))
    );

    let (pings, stopped) = (receiver.count("ping", ""), Instant::now());
    disks[one].fill(40)?;
    thread::sleep(Duration::from_secs(2));
    all_name(&cluster, &history, &Vec::from_iter(cluster.hosts.iter()))?;
    thread::sleep(PING_PERIOD.saturating_sub(stopped.elapsed()));
    at_most(
        "pings while nothing can be written",
        (receiver.count("ping", "") - pings) as u64,
        0,
    );

    // One manager with room is enough, because the former leader can still store entries.
    disks[other].make_room()?;
    let back = history.back(asked, Instant::now())?;
    within(
        "writes again once another manager has room",
        back,
        2 * NEW_LEADER,
    );
    assert_eq!(cluster.leader(asked)?, other);
    has_rows(asked)?;
    receiver.gets("resolved", REFUSAL)?;
    ensure!(receiver.count("ping", "") > pings);
    assert_eq!(receiver.count("failed", REFUSAL), 1);
    for host in cluster.hosts.iter() {
        let listed = run(host, "service ls")?;
        ensure!(!listed.stderr.contains(REFUSAL), "{listed:?}");
    }
    disks.iter().try_for_each(Disk::make_room)?;
    replicas_agree(&cluster)?;
    history.check(home)
}

/// Makes three managers on small disks, which send their notifications and pings to a receiver.
fn start(cluster: &Cluster) -> Result<(Vec<Disk<'_>>, Receiver)> {
    let disks = cluster
        .hosts
        .iter()
        .map(Disk::small)
        .collect::<Result<_>>()?;
    cluster.make_swarm(3)?;
    let receiver = Receiver::start(cluster)?;
    let url = &receiver.url;
    cluster.swarmlet(&["cluster", "update", "--notify", url, "--notify-ping", url])?;
    Ok((disks, receiver))
}

fn create_database(cluster: &Cluster, home: &Host) -> Result<()> {
    let flags = format!(
        "--name db --constraint node.hostname=={} --mount source=data,target=/tmp --user postgres servers sh -c",
        home.name()
    );
    cluster.create(&Vec::from_iter(flags.split(' ').chain([DATABASE])))?;
    wait_until(LATER, "a database", || query(home, "SELECT 1").map(Some))?;
    query(home, "CREATE TABLE rows AS SELECT generate_series(1, 1000)").map(drop)
}

fn kill_database(home: &Host) -> Result<()> {
    let kill = "docker kill $(docker ps -q --filter label=swarmlet.service.name=db)";
    home.run("sh", &["-c", kill])?.success().map(drop)
}

fn has_rows(asked: &Host) -> Result<()> {
    let count = || query(asked, "SELECT count(*) FROM rows").map(Some);
    assert_eq!(wait_until(LATER, "the database", count)?.trim(), "1000");
    Ok(())
}

fn query(asked: &Host, statement: &str) -> Result<String> {
    let psql = "exec db psql -h /tmp -U postgres -Atc".split(' ');
    asked
        .swarmlet(&Vec::from_iter(psql.chain([statement])))?
        .success()
}

fn run(host: &Host, line: &str) -> Result<Output> {
    host.swarmlet(&Vec::from_iter(line.split(' ')))
}

/// Checks that reads, changes and `doctor` name the full managers, on every host.
fn all_name(cluster: &Cluster, history: &History, full: &[&Host]) -> Result<()> {
    for host in cluster.hosts.iter() {
        for line in ["service ls", "node ls", "service ps db", "info"] {
            let read = run(host, line)?;
            ensure!(
                read.code == Some(0) && names(&read.stderr, full),
                "{read:?}"
            );
        }
        let demote = format!("node demote {}", full[0].name());
        for refused in [history.write(host)?, run(host, &demote)?] {
            let is_once = refused.stderr.matches(REFUSAL).count() == 1;
            ensure!(
                refused.code == Some(1) && is_once && names(&refused.stderr, full),
                "{refused:?}"
            );
        }
        let doctor = run(host, "doctor")?;
        ensure!(
            doctor.code == Some(1) && names(&doctor.stdout, full),
            "{doctor:?}"
        );
    }
    Ok(())
}

/// Whether a text says that exactly these managers stop the writes.
fn names(text: &str, full: &[&Host]) -> bool {
    let mut places = Vec::from_iter(
        full.iter()
            .map(|host| format!("{} ({})", host.name(), host.address())),
    );
    places.sort();
    text.contains(REFUSAL) && text.contains(&format!("the managers {} are full", places.join(", ")))
}
