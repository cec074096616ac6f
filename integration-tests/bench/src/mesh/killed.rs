//! Kills containers under load, and counts the clients that lose a connection.

use std::{thread, time::Duration};

use anyhow::{Context, Result, ensure};
use rustix::{
    event::{PollFd, PollFlags, Timespec, poll},
    process::{PidfdFlags, pidfd_open, pidfd_send_signal},
};
use swarmlet_integration_tests::{Hosts, Pid, Signal, wait_until};

use super::{
    Row,
    ways::{listener, published},
};
use crate::{
    killed::{TABLE, sample},
    nodes::{self, LIMIT, SERVER_PORT},
    session::{Comparison, Session},
    table::Sample,
    usage::monotonic_ns,
    way::{Ways, Workload},
};

const ABOUT: &str = "One connection for each request, 32 at a time, to a service with two containers on each of two \
    hosts. In each round, the server of one container on each host gets SIGKILL.";

const REPLICAS: usize = 4;

/// The time before each kill. The load continues for as long after the last one.
const PAUSE_MS: u64 = 600;

pub(super) fn measure(session: &mut Session, hosts: &Hosts) -> Result<()> {
    let entry = &hosts[0];
    let port = |row| if row == Row::Kernel { 90 } else { 91 };
    let mut ways = Ways::new(|row| {
        let (option, proxies) = match row {
            Row::Kernel => (",forward=kernel", Vec::new()),
            _ => ("", vec![entry.balancer()?]),
        };
        let port = port(row);
        let create = format!(
            "service create --detach --no-resolve-image --name=port{port} --replicas={REPLICAS} \
             --replicas-max-per-node=2 --restart-delay=100ms --publish={port}:{SERVER_PORT}{option} traffic"
        );
        nodes::swarmlet(entry, &create)?;
        victims(hosts, port)?;
        Ok(published(hosts, entry, port, proxies))
    });
    let comparison = Comparison {
        name: TABLE,
        about: ABOUT,
        rows: &[Row::Kernel, Row::Proxy],
        ratios: &[],
        rounds: session.few_rounds(),
    };
    session.compare(&comparison, |row| -> Result<Sample> {
        let way = ways.get(row)?;
        let victims = victims(hosts, port(row))?;
        let unserved = || Ok::<_, anyhow::Error>(listener(entry, port(row))?["unserved"].as_u64());
        let before = unserved()?;
        let mut died_ns = Vec::new();
        let outcome = way.run(Workload::Connections, 3 * PAUSE_MS, || {
            for victim in victims {
                thread::sleep(Duration::from_millis(PAUSE_MS));
                died_ns.push(kill(victim)?);
            }
            Ok(())
        })?;
        let (after, before) = unserved()?
            .zip(before)
            .context("no count of the unserved")?;
        sample(&outcome, &died_ns, after - before)
    })
}

/// Waits until all replicas are ready, and returns one server of each host.
fn victims(hosts: &Hosts, port: u16) -> Result<Vec<Pid>> {
    wait_until(LIMIT, "all replicas", || {
        let listener = listener(&hosts[0], port)?;
        let endpoints = listener["endpoints"].as_array().into_iter().flatten();
        let ready = endpoints.filter(|endpoint| endpoint["condition"] == "ready");
        ensure!(ready.count() == REPLICAS, "{listener}");
        let victim = |host| {
            let tasks = nodes::tasks(host, &format!("port{port}"))?;
            ensure!(
                tasks.len() == REPLICAS / 2,
                "{} containers on a host",
                tasks.len()
            );
            Ok(tasks[0])
        };
        hosts.iter().map(victim).collect::<Result<_>>().map(Some)
    })
}

/// Returns the time at which the process had ended.
fn kill(process: Pid) -> Result<u64> {
    let handle = pidfd_open(process, PidfdFlags::empty())?;
    pidfd_send_signal(&handle, Signal::KILL)?;
    let limit = Timespec {
        tv_sec: 5,
        tv_nsec: 0,
    };
    let ended = poll(&mut [PollFd::new(&handle, PollFlags::IN)], Some(&limit))?;
    ensure!(ended == 1, "a killed server did not end");
    Ok(monotonic_ns())
}
