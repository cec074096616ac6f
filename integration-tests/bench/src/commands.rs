//! Times commands through each interface that users call, beside Docker or a plain tool. See `commands/method.md`.

mod cases;
mod growth;

use std::{fs, time::Duration};

use anyhow::{Context, Result};
use swarmlet_integration_tests::{Hosts, Image, Laptop, swarmlet_binary, volume_disk};

use self::cases::{CASES, Case, Place};
use crate::{
    nodes, peers,
    report::Subject,
    session::{Comparison, Session},
    table::Figure,
};

pub(crate) const SUBJECT: Subject = Subject {
    name: "commands",
    title: "Commands compared with Docker and plain tools",
    method: include_str!("commands/method.md"),
};

const OWN: &str = "swarmlet";
const PEER: &str = "peer";
const LIMIT: Duration = Duration::from_secs(600);

/// A manager, a worker, a spare host and a laptop.
struct Site<'a> {
    hosts: &'a Hosts,
    laptop: Laptop<'a>,
}

pub(crate) fn measure(session: &mut Session) -> Result<()> {
    let tables = CASES
        .iter()
        .flat_map(|case| case.sizes.map(|size| (case, size)));
    let tables: Vec<_> = tables
        .filter(|(case, size)| session.selects(&case.title(*size)))
        .collect();
    if !tables.is_empty() {
        let hosts = Hosts::start(4, &Image::servers()?)?;
        session.uses(peers::engine_version(&hosts[0])?);
        let site = Site::start(&hosts)?;
        for (case, size) in tables {
            session.part(&case.title(size), |session| {
                site.compare(session, case, size)
            });
        }
    }
    session.part(growth::TABLE, growth::measure);
    Ok(())
}

impl<'a> Site<'a> {
    fn start(hosts: &'a Hosts) -> Result<Self> {
        hosts.import(&nodes::sink_image()?)?;
        let nodes = [&hosts[0], &hosts[1], &hosts[2]];
        nodes.into_iter().try_for_each(volume_disk::mount)?;
        nodes::form(&nodes[..2], "worker")?;
        nodes::form_swarm(&nodes[..2], "worker")?;
        let laptop = Laptop::new(&hosts[3], &nodes)?;
        let site = Self { hosts, laptop };
        site.run(Place::Manager, 0, "set_up")?;
        Ok(site)
    }

    fn compare(&self, session: &mut Session, case: &Case, size: u32) -> Result<()> {
        let comparison = Comparison {
            name: &case.title(size),
            about: &format!("`{}`, and `{}`.", case.own, case.peer),
            rows: &[OWN, PEER],
            ratios: &[(OWN, PEER)],
            rounds: session.rounds().min(5),
        };
        if case.needs_spare_host && self.hosts[2].daemon().is_err() {
            nodes::join(&self.hosts[0], &self.hosts[2], "worker")?;
        }
        self.run(case.place, size, case.prepare)?;
        session.compare(&comparison, |row| {
            let line = if row == OWN { case.own } else { case.peer };
            let script = format!(
                "{}\nsync\nbegan=$EPOCHREALTIME\n{{ {line}\n}} >&2\necho $began $EPOCHREALTIME",
                case.before_each
            );
            let printed = self.run(case.place, size, &script)?;
            let times = printed.lines().last().and_then(|line| line.split_once(' '));
            let (began, ended) = times.context("the script has printed no times")?;
            Ok(vec![(
                Figure::Compared("seconds"),
                ended.parse::<f64>()? - began.parse::<f64>()?,
            )])
        })?;
        self.run(case.place, size, case.clean_up).map(drop)
    }

    /// Runs lines of bash with the variables and functions of `commands/functions.sh`.
    fn run(&self, place: Place, size: u32, lines: &str) -> Result<String> {
        let (manager, worker) = (&self.hosts[0], &self.hosts[1]);
        let text = |path: &std::path::Path| path.display().to_string();
        let variables = [
            ("SIZE", size.to_string()),
            ("FILES", text(self.hosts.directory())),
            ("PROGRAM", text(&swarmlet_binary()?)),
            ("BENCH", text(&std::env::current_exe()?)),
            ("NGINX", format!("{} {}", peers::NGINX, peers::NGINX_STREAM)),
            ("MANAGER", manager.address().to_string()),
            ("WORKER", worker.address().to_string()),
            ("WORKER_ENGINE", text(&worker.engine().socket())),
            (
                "WORKER_NETWORK",
                format!(
                    "/proc/{}/ns/net",
                    worker.namespace().holder().as_raw_nonzero()
                ),
            ),
            (
                "API",
                text(&manager.socket().with_added_extension("docker")),
            ),
            (
                "VOLUMES",
                text(&volume_disk::directory(worker, "").with_file_name("")),
            ),
        ];
        let variables = variables
            .map(|(name, value)| format!("{name}='{value}'\n"))
            .concat();
        let path = text(&self.hosts.directory().join("script"));
        fs::write(
            &path,
            format!(
                "{variables}{}\n{lines}",
                include_str!("commands/functions.sh")
            ),
        )?;
        match place {
            Place::Manager => manager.run_within(LIMIT, "bash", &[&path])?.success(),
            Place::Laptop => self.laptop.done(&format!("bash {path}")),
        }
    }
}
