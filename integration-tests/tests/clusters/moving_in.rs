//! docs/guides/moving-in.md, as a reader types it: a stack moves from a real Docker Swarm to swarmlet, back, and forth again.
//!
//! The old stack has host ports and names without service addresses, because Docker Swarm's balancing needs IPVS.

use std::collections::BTreeSet;
use std::fs;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use swarmlet_integration_tests::{Host, swarmlet_binary, wait_until};

use crate::cluster::{Cluster, check_refused, script};
use crate::manual::example::{Step, steps};

const PAGE: &str = include_str!("../../../docs/guides/moving-in.md");
const OLD_STACK: &str = include_str!("moving_in/stack.yaml");
const ORDER: &str = include_str!("moving_in/order.sh");

const MAX_PAUSE: Duration = Duration::from_secs(30);
const LIMIT: Duration = Duration::from_secs(180);

/// More than the client can send within the time limits of the test.
const MAX_ORDERS: u32 = 20_000;

#[test]
fn a_stack_of_docker_swarm_moves_in_and_back_without_losing_a_row() -> Result<()> {
    let cluster = Cluster::with_programs()?;
    start_old_stack(&cluster)?;
    move_under_load(&cluster)
}

#[test]
fn a_waiting_task_does_not_start_while_docker_swarm_restarts_its_writer() -> Result<()> {
    let cluster = Cluster::without_swarm()?;
    restart_the_old_writer(&cluster, &cluster.hosts[0])
}

fn restart_the_old_writer(cluster: &Cluster, host: &Host) -> Result<()> {
    let address = host.address();
    script(host, &format!(
        "docker swarm init --advertise-addr {address}
         docker service create --quiet --no-resolve-image --name db --mount src=data,dst=/data whoami
         s init --listen-addr 0.0.0.0:2387 --advertise-addr {address}
         s import swarm >db.yaml
         until s stack deploy --detach --resolve-image never -c db.yaml; do sleep 1; done"
    ))?;
    let containers = |service: &str, flag: &str| {
        let filter = format!("label=com.docker.swarm.service.name={service}");
        anyhow::Ok(
            host.docker(&["ps", flag, "--quiet", "--filter", &filter])?
                .success()?
                .trim()
                .to_owned(),
        )
    };
    let kill = || {
        script(
            host,
            &format!("docker kill {}", containers("db", "--no-trunc")?),
        )
        .map(drop)
    };
    let restart = || {
        host.stop_engine()?;
        // A reboot takes longer than the time for which an ended container counts.
        std::thread::sleep(Duration::from_secs(12));
        host.restart_engine()
    };
    for disturb in [&kill as &dyn Fn() -> Result<()>, &restart] {
        cluster.wait_for_task("db_db", "Starting", "docker service scale db=0")?;
        // The task has no error during each new attempt.
        wait_until(LIMIT, "the whole error", || {
            let error = script(host, "s service ps --no-trunc --format '{{.Error}}' db_db")?;
            ensure!(error.contains("`docker service scale db=0`"), "{error}");
            Ok(Some(()))
        })?;
        let old = containers("db", "--no-trunc")?;
        disturb()?;
        wait_until(LIMIT, "the next writer", || {
            Ok(Some(containers("db", "--no-trunc")?).filter(|new| !new.is_empty() && *new != old))
        })?;
        ensure!(containers("db_db", "--all")?.is_empty(), "two writers");
    }
    script(
        host,
        "docker service scale --detach db=0; s stack deploy --resolve-image never -c db.yaml",
    )
    .map(drop)
}

fn start_old_stack(cluster: &Cluster) -> Result<()> {
    let (first, directory) = (&cluster.hosts[0], cluster.hosts[0].namespace().directory());
    let address = first.address().to_string();
    first
        .docker(&["swarm", "init", "--advertise-addr", &address])?
        .success()?;
    let token = first
        .docker(&["swarm", "join-token", "--quiet", "worker"])?
        .success()?;
    for host in cluster.hosts.iter().skip(1) {
        host.docker(&["swarm", "join", "--token", token.trim(), &address])?
            .success()?;
    }
    let mut balancer = "defaults\n mode http\n timeout connect 1s\n timeout client 9s\n timeout server 9s\n\
        listen shop\n bind :7000\n option httpchk GET /cgi-bin/order\n default-server check inter 1s rise 1 fall 1\n".to_owned();
    for (host, port) in cluster
        .hosts
        .iter()
        .flat_map(|host| [(host, 8080), (host, 9080)])
    {
        balancer += &format!(" server {}-{port} {}:{port}\n", host.name(), host.address());
    }
    for (name, text) in [
        ("old.yaml", OLD_STACK),
        ("order.sh", ORDER),
        ("password", "pa$$ {{word}}"),
        ("haproxy.cfg", &balancer),
    ] {
        fs::write(directory.join(name), text)?;
    }
    script(
        first,
        "docker stack deploy --resolve-image never -c old.yaml shop",
    )?;
    first.spawn(
        "haproxy",
        "haproxy",
        &[
            "-db",
            "-f",
            &directory.join("haproxy.cfg").to_string_lossy(),
        ],
    )?;
    wait_for_application(first)?;
    // A service that has run for a while has ended containers.
    script(first, "docker service update --quiet --force shop_db")?;
    wait_for_application(first)?;
    let output = first.swarmlet(&["init", "--advertise-addr", &address])?;
    ensure!(output.stderr.contains("Docker Swarm uses port 2377 on this host: repeat the command with --listen-addr 0.0.0.0:2387"), "{output:?}");
    let findings = first.swarmlet(&["doctor"])?.stdout;
    ensure!(
        findings.contains("publishes 8080") && findings.contains("--listen-addr to 0.0.0.0:2387"),
        "{findings}"
    );
    check_refused(
        &cluster.hosts[1].swarmlet(&["import", "swarm", "shop"])?,
        1,
        "is not a manager of Docker Swarm",
    );
    Ok(())
}

fn wait_for_application(host: &Host) -> Result<()> {
    wait_until(LIMIT, "the application", || {
        Ok(order(host, 0)?.then_some(()))
    })
}

/// Whether the application has confirmed the row.
fn order(host: &Host, number: u32) -> Result<bool> {
    let url = format!("http://127.0.0.1:7000/cgi-bin/order?{number}");
    Ok(host
        .run(
            "curl",
            &["--silent", "--noproxy", "*", "--max-time", "5", &url],
        )?
        .stdout
        == "saved\n")
}

fn move_under_load(cluster: &Cluster) -> Result<()> {
    let (first, is_done) = (&cluster.hosts[0], AtomicBool::new(false));
    let (followed, confirmed) = std::thread::scope(|scope| {
        let client = scope.spawn(|| {
            let mut confirmed = vec![(0, Instant::now())];
            for number in (1..MAX_ORDERS).take_while(|_| !is_done.load(Ordering::Relaxed)) {
                confirmed.extend(
                    order(first, number)
                        .unwrap()
                        .then(|| (number, Instant::now())),
                );
                std::thread::sleep(Duration::from_millis(200));
            }
            confirmed
        });
        let followed = follow_the_page(cluster);
        is_done.store(true, Ordering::Relaxed);
        (followed, client.join().unwrap())
    });
    followed?;
    let rows = script(
        first,
        "s exec shop_db psql -h /tmp -U postgres -Atc 'select number from orders'",
    )?;
    let rows: BTreeSet<u32> = rows.lines().filter_map(|line| line.parse().ok()).collect();
    let lost = Vec::from_iter(
        confirmed
            .iter()
            .filter(|(number, _)| !rows.contains(number)),
    );
    ensure!(
        lost.is_empty() && confirmed.len() > 20,
        "lost {lost:?} of {}",
        confirmed.len()
    );
    let mut pauses = Vec::from_iter(confirmed.windows(2).map(|pair| pair[1].1 - pair[0].1));
    pauses.sort_by_key(|pause| std::cmp::Reverse(*pause));
    eprintln!(
        "{} rows, none lost; the longest pauses: {:.1?}",
        confirmed.len(),
        &pauses[..3]
    );
    ensure!(
        pauses[0] < MAX_PAUSE,
        "the database paused for {:?}",
        pauses[0]
    );
    Ok(())
}

fn follow_the_page(cluster: &Cluster) -> Result<()> {
    let between = |from, to| {
        PAGE.split_once(from)
            .and_then(|(_, rest)| rest.split_once(to))
            .map(|(text, _)| text)
            .context(from)
    };
    let first = &cluster.hosts[0];
    for text in [
        between("## From Docker Swarm", "### Return to Docker Swarm")?,
        between("### Return to Docker Swarm", "### Finish")?,
        between("**3. Deploy the stack.**", "### Return to Docker Swarm")?,
        between("### Finish", "## From ECS")?,
    ] {
        for step in steps(text) {
            let Step::Type(command) = step else { continue };
            let host = cluster
                .hosts
                .iter()
                .find(|host| host.name() == command.host)
                .context("no such host")?;
            let mut line = command
                .line
                .replace("10.0.0.1", &first.address().to_string());
            if line.contains("TOKEN") {
                line = line.replace("TOKEN", &cluster.token("worker")?);
            }
            let output = script(
                host,
                &format!(
                    "swarmlet() {{ {} \"$@\"; }}\n{line}",
                    swarmlet_binary()?.display()
                ),
            )?;
            eprintln!("{}$ {}\n{output}", command.host, command.line);
            ensure!(
                command.missing_in(&output).is_none() && !output.contains("pa$"),
                "{command:?}"
            );
        }
        wait_for_application(first)?;
        std::thread::sleep(Duration::from_secs(3));
    }
    let file = fs::read_to_string(first.namespace().directory().join("compose.yaml"))?;
    eprintln!("{file}");
    ensure!(!file.contains("{{word}}"), "the file has the secret");
    Ok(())
}
