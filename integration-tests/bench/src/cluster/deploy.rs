//! Measures `stack deploy --build` of a changed line, from the command to its exit. The engines' events give the phases.

use std::time::SystemTime;

use anyhow::{Context, Result, ensure};
use swarmlet_integration_tests::{Hosts, Image, Laptop};

use super::engine::{self, Event};
use crate::{
    nodes::form,
    report::Subject,
    session::{Comparison, Session},
    table::{Figure, Sample},
};

pub(super) const SUBJECT: Subject = Subject {
    name: "deploy",
    title: "The deployment of a changed line",
    method: "## How it is measured\n\n\
        A fourth host is the laptop. It builds a Node.js server that handles SIGTERM, and deploys three replicas through \
        SSH to three managers. The base image is on the hosts, and no client is connected. The phases add up to the total, \
        and end with these events of the engines:\n\n\
        | phase | ends when |\n|---|---|\n\
        | build | the laptop has tagged the image |\n\
        | transfer | the first new container is created |\n\
        | first task | it has started |\n\
        | until the second | the second one has started; by default, the first one must run for the monitor time before |\n\
        | until the last | the last one has started |\n\
        | watch | the command exits |\n",
};

const REPLICAS: usize = 3;

/// A route makes `start-first` the default order.
const ROUTE: &str = "route";
const PLAIN_PORT: &str = "plain port";
const AT_ONCE: &str = "route, parallelism 0";
const ROWS: [&str; 3] = [ROUTE, PLAIN_PORT, AT_ONCE];

const PHASES: [&str; 6] = [
    "build, s",
    "transfer, s",
    "first task, s",
    "until the second, s",
    "until the last, s",
    "watch, s",
];

const DOCKERFILE: &str = "FROM node\nCOPY server.js /\nCMD [\"node\", \"/server.js\"]\n";

const SERVER: &str = "const server = require('http').createServer((_, response) => response.end(version)).listen(3000);
process.on('SIGTERM', () => server.close(() => process.exit()));
";

pub(super) fn measure(session: &mut Session, hosts: &Hosts) -> Result<()> {
    let nodes = [&hosts[0], &hosts[1], &hosts[2]];
    form(&nodes, "manager")?;
    let laptop = Laptop::new(&hosts[3], &nodes)?;
    hosts[3].import(&Image::node()?)?;
    laptop.write("Dockerfile", DOCKERFILE)?;
    let mut version = 0;
    let mut turn = |row: &str| {
        version += 1;
        let source = format!("const version = '{version}';\n{SERVER}");
        laptop.write("server.js", &source)?;
        deploy(hosts, &laptop, row)
    };
    for row in ROWS.into_iter().filter(|row| session.includes(row)) {
        turn(row)?;
    }
    let comparison = Comparison {
        name: "changed line",
        about: "From `stack deploy --build` to its exit, with the default monitor time of 5 s.",
        rows: &ROWS,
        ratios: &[],
        rounds: session.few_rounds(),
    };
    session.compare(&comparison, turn)
}

/// Each row has its own stack and port.
fn deploy(hosts: &Hosts, laptop: &Laptop<'_>, row: &str) -> Result<Sample> {
    let (stack, port, update) = match row {
        ROUTE => ("route", "published: 8001, x-path: /", ""),
        PLAIN_PORT => ("plain", "published: 8002", ""),
        _ => ("once", "published: 8003, x-path: /", "parallelism: 0"),
    };
    let service = format!(
        "build: ., ports: [{{target: 3000, {port}}}], deploy: {{replicas: {REPLICAS}, update_config: {{{update}}}}}"
    );
    laptop.write("compose.yaml", &format!("services: {{web: {{{service}}}}}"))?;
    let begun = SystemTime::now();
    let output = laptop.run(&format!("swarmlet stack deploy --build -p {stack}"))?;
    let total = output.took.as_secs_f64();
    output.success()?;
    let mut events = Vec::new();
    for host in hosts {
        events.extend(engine::events(host, begun)?);
    }
    // A build has containers, too.
    events.retain(|event| event.action.starts_with("image") || event.host != hosts[3].name());
    events.sort_by_key(|event| event.after);
    eprintln!("{row}: {total:.2} s");
    for event in &events {
        eprintln!("  {event}");
    }
    let mut sample = vec![(Figure::Compared("total, s"), total)];
    sample.extend(
        PHASES
            .map(Figure::Shown)
            .into_iter()
            .zip(phases(&events, total)?),
    );
    Ok(sample)
}

/// The seconds of the [`PHASES`].
fn phases(events: &[Event], total: f64) -> Result<Vec<f64>> {
    let times = |action: &str| {
        let found = events.iter().filter(|event| event.action == action);
        Vec::from_iter(found.map(|event| event.after.as_secs_f64()))
    };
    let starts = times("container start");
    ensure!(starts.len() == REPLICAS, "{} tasks started", starts.len());
    let built = *times("image tag").first().context("nothing was built")?;
    let created = times("container create");
    let created = *created.first().context("no container was created")?;
    let ends = [0.0, built, created, starts[0], starts[1], starts[2], total];
    Ok(ends.windows(2).map(|pair| pair[1] - pair[0]).collect())
}
