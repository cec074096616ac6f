//! Scales a service from 1 to 10 and to 50 containers, with both systems and with the engines alone.

use std::{fmt, ops::Range, thread, time::Duration};

use anyhow::{Result, anyhow, ensure};
use serde_json::json;
use swarmlet_integration_tests::{Host, Hosts, wait_until};

use super::{
    engine,
    system::{LIMIT, SERVICE, System},
};
use crate::{
    nodes,
    session::{Comparison, Session},
    table::{Figure, Sample},
    usage::cpu_times,
};

pub(super) const TABLE: &str = "scaling";
const ABOUT: &str =
    "Seconds from `service scale --detach` until the engines have started the last container.";

const STEPS: [(Figure, Range<usize>); 2] = [
    (Figure::Compared("1→10, s"), 1..10),
    (Figure::Compared("10→50, s"), 10..50),
];

/// The bridge network of the containers without a cluster, and the beginning of their names.
const ALONE: &str = "alone";

/// The engines are at rest if they use less than this share of a processor for this time. Three idle managers of
/// Docker Swarm use some of it.
const REST: Duration = Duration::from_millis(250);
const RESTING_SHARE: f64 = 0.4;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Row {
    Swarmlet,
    Swarm,
    Engine,
    SwarmletAgain,
}

impl fmt::Display for Row {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            Self::Swarmlet => "swarmlet",
            Self::Swarm => "Docker Swarm",
            Self::Engine => "engines alone",
            Self::SwarmletAgain => "swarmlet (again)",
        })
    }
}

/// Both clusters run all the time, because forming them for each turn would take longer than the turn.
pub(super) fn measure(session: &mut Session, hosts: &Hosts) -> Result<()> {
    for system in [System::Swarmlet, System::Swarm] {
        system.begin(hosts)?;
        engine::time_starts(hosts, 1, || system.create(&hosts[0]))?;
    }
    for host in hosts {
        nodes::docker(host, &format!("network create {ALONE}"))?;
    }
    start_alone(hosts, 0..1)?;
    let resting = engine::running(hosts)?;
    let comparison = Comparison {
        name: TABLE,
        about: ABOUT,
        rows: &[Row::Swarmlet, Row::Swarm, Row::Engine, Row::SwarmletAgain],
        ratios: &[
            (Row::Swarmlet, Row::Swarm),
            (Row::Swarmlet, Row::Engine),
            (Row::Swarmlet, Row::SwarmletAgain),
        ],
        rounds: session.rounds(),
    };
    session.compare(&comparison, |row| {
        let sample = turn(hosts, row, resting);
        let shrunk = match row.system() {
            Some(system) => system
                .scale(&hosts[0], 1)
                .and_then(|it| it.success().map(drop)),
            None => remove_alone(hosts, 1..50),
        };
        sample.and_then(|sample| shrunk.map(|()| sample))
    })
}

impl Row {
    fn system(self) -> Option<System> {
        match self {
            Self::Swarmlet | Self::SwarmletAgain => Some(System::Swarmlet),
            Self::Swarm => Some(System::Swarm),
            Self::Engine => None,
        }
    }
}

/// `resting` is the number of containers while each row has one.
fn turn(hosts: &Hosts, row: Row, resting: usize) -> Result<Sample> {
    let mut sample = Sample::new();
    for (figure, step) in STEPS {
        settle(hosts, resting + step.start - 1)?;
        let took = engine::time_starts(hosts, step.len(), || match row.system() {
            Some(system) => system.scale(&hosts[0], step.end)?.success().map(drop),
            None => start_alone(hosts, step.clone()),
        })?;
        // A container that had failed and started again would count twice.
        let (running, expected) = (engine::running(hosts)?, resting + step.end - 1);
        ensure!(
            running == expected,
            "{running} containers of {SERVICE} run instead of {expected}"
        );
        sample.push((figure, took.as_secs_f64()));
    }
    eprintln!("{row}: {:.2} s, {:.2} s", sample[0].1, sample[1].1);
    Ok(sample)
}

/// Waits until this number of containers runs, and the engines have finished the work of the previous step.
fn settle(hosts: &Hosts, running: usize) -> Result<()> {
    let engines = hosts
        .iter()
        .map(|host| host.engine().dockerd())
        .collect::<Result<Vec<_>>>()?;
    wait_until(LIMIT, "engines at rest", || {
        let (existing, before) = (engine::existing(hosts)?, cpu_times(&engines)?);
        thread::sleep(REST);
        let used = cpu_times(&engines)?.saturating_sub(before);
        ensure!(
            used < REST.mul_f64(RESTING_SHARE),
            "the engines used {used:?}"
        );
        let now = (engine::running(hosts)?, engine::existing(hosts)?);
        ensure!(
            now == (running, existing),
            "{} of {} containers run",
            now.0,
            now.1
        );
        Ok(Some(()))
    })
}

fn start_alone(hosts: &Hosts, numbers: Range<usize>) -> Result<()> {
    let container = json!({"Image": "whoami", "HostConfig": {"NetworkMode": ALONE}}).to_string();
    at_once(hosts, numbers, |host, name| {
        engine::request(
            host,
            &format!("POST /containers/create?name={name}"),
            &container,
        )?;
        engine::request(host, &format!("POST /containers/{name}/start"), "")
    })
}

fn remove_alone(hosts: &Hosts, numbers: Range<usize>) -> Result<()> {
    at_once(hosts, numbers, |host, name| {
        engine::request(host, &format!("DELETE /containers/{name}?force=1"), "")
    })
}

/// Works on all containers in parallel. They are spread evenly, as both systems spread them.
fn at_once(
    hosts: &Hosts,
    numbers: Range<usize>,
    work: impl Fn(&Host, &str) -> Result<String> + Sync,
) -> Result<()> {
    let work = &work;
    thread::scope(|scope| {
        let start = |number: usize| {
            let host = &hosts[number % hosts.iter().len()];
            scope.spawn(move || work(host, &format!("{ALONE}-{number}")))
        };
        let threads: Vec<_> = numbers.map(start).collect();
        let ended = |it: thread::ScopedJoinHandle<'_, _>| {
            it.join().map_err(|_| anyhow!("a thread panicked"))?
        };
        threads
            .into_iter()
            .map(ended)
            .try_for_each(|it: Result<String>| it.map(drop))
    })
}
