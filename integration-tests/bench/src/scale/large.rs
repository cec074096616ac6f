//! A cluster of nodes with the process runtime.

use std::{
    fs, thread,
    time::{Duration, Instant},
};

use anyhow::{Context, Result};
use swarmlet_integration_tests::{Hosts, Image, Namespace, swarmlet_binary, wait_until};

use super::{MANAGERS, Rows, Sample, cost};
use crate::{peers::output, table::Figure};

const LIMIT: Duration = Duration::from_secs(900);
const LOST: usize = 10;

/// ARP is still answered, as in a VPC. Without its cable, the switch would copy each packet for a lost node to all others,
/// on the processors that the nodes need.
const SILENCE: &str = "add table ip lost; \
    add chain ip lost arriving { type filter hook input priority 0; policy drop; }; \
    add chain ip lost leaving { type filter hook output priority 0; policy drop; }";

pub(super) struct Large {
    // Dropped first, while the namespaces exist by which it finds the processes.
    _switch: Hosts,
    nodes: Vec<Namespace>,
}

impl Large {
    /// With two tasks on each node.
    pub(super) fn form(count: u8) -> Result<Self> {
        let switch = Hosts::start(1, &Image::whoami()?)?;
        let nodes = (2..count + 2)
            .map(|number| switch.add_bare(number))
            .collect::<Result<_>>()?;
        let large = Self {
            _switch: switch,
            nodes,
        };
        large.command("init --runtime process --advertise-addr 10.99.0.2")?;
        for (index, node) in large.nodes.iter().enumerate().skip(1) {
            let role = if index < MANAGERS {
                "manager"
            } else {
                "worker"
            };
            let token = large.command(&format!("join-token --quiet {role}"))?;
            run(
                node,
                &format!("join --runtime process --token {token} 10.99.0.2:2377"),
            )?;
        }
        let tasks = 2 * large.nodes.len();
        large.command(&format!(
            "service create --quiet --name web --replicas {tasks} --publish 8080:80 whoami"
        ))?;
        Ok(large)
    }

    pub(super) fn idle(&self) -> Result<Rows> {
        cost::idle(&Vec::from_iter(&self.nodes), |words| self.command(words))
    }

    pub(super) fn work(&self) -> Result<Rows> {
        let (count, tasks) = (self.nodes.len(), 10 * self.nodes.len());
        let scale = || {
            self.command(&format!("service scale web={tasks}"))
                .map(drop)
        };
        let update = || {
            self.command(&format!(
                "service update --quiet --force --update-parallelism {count} web"
            ))
            .map(drop)
        };
        let steps: [(String, &dyn Fn() -> Result<()>); 3] = [
            (format!("scale to {tasks} tasks"), &scale),
            ("replace all tasks".to_owned(), &update),
            (format!("lose {LOST} nodes"), &|| self.lose(tasks)),
        ];
        // The first step also answers for the time since `init`.
        let (mut rows, mut before) = (Vec::new(), [1.0, 0.0]);
        for (name, step) in steps {
            let begun = Instant::now();
            step()?;
            let (took, after) = (begun.elapsed(), self.upsets()?);
            eprintln!("{name}: {took:.0?}");
            rows.push((
                name,
                vec![
                    (Figure::Shown("seconds"), took.as_secs_f64()),
                    (Figure::Total("elections"), after[0] - before[0]),
                    (Figure::Total("nodes marked down"), after[1] - before[1]),
                ],
            ));
            before = after;
            // An earlier program may be measured for comparison.
            if rows.len() == 1 && self.command("ui --help").is_ok() {
                rows.push(self.browse(tasks)?);
            }
        }
        Ok(rows)
    }

    /// How long the overview of `swarmlet ui` takes to appear.
    fn browse(&self, tasks: usize) -> Result<(String, Sample)> {
        let node = &self.nodes[0];
        let mut browser = node.command("/var/cache/swarmlet-tests/browser/bin/python");
        browser
            .args(["-c", include_str!("browse.py")])
            .arg(swarmlet_binary()?)
            .arg(tasks.to_string());
        let seconds =
            output(browser.env("SWARMLET_SOCKET", node.directory().join("swarmlet.sock")))?;
        Ok((
            "the web page appears".to_owned(),
            vec![(Figure::Shown("seconds"), seconds.trim().parse()?)],
        ))
    }

    fn lose(&self, tasks: usize) -> Result<()> {
        for node in self.nodes.iter().rev().take(LOST) {
            node.run("nft", &[SILENCE])?.success()?;
        }
        wait_until(LIMIT, "the tasks of the lost nodes", || {
            thread::sleep(Duration::from_secs(1));
            let is_done = self.command("node ls")?.matches("Down").count() == LOST
                && self
                    .command("service ls")?
                    .contains(&format!(" {tasks}/{tasks} "));
            Ok(is_done.then_some(()))
        })
    }

    /// Raft's term, and how often a node was marked down.
    fn upsets(&self) -> Result<[f64; 2]> {
        let (mut term, mut down) = (0.0_f64, 0);
        for node in &self.nodes[..MANAGERS] {
            let log = fs::read_to_string(node.directory().join("data/daemon.log"))?;
            term =
                term.max(cost::number(&log, "leadership term=", 0).context("no term in the log")?);
            down += log
                .lines()
                .filter(|it| it.contains("node changed") && it.contains("state=down"))
                .count();
        }
        Ok([term, down as f64])
    }

    fn command(&self, words: &str) -> Result<String> {
        run(&self.nodes[0], words)
    }
}

fn run(node: &Namespace, words: &str) -> Result<String> {
    output(
        node.command("timeout")
            .arg(LIMIT.as_secs().to_string())
            .arg(swarmlet_binary()?)
            .args(words.split_whitespace())
            .env("SWARMLET_SOCKET", node.directory().join("swarmlet.sock"))
            .env("SWARMLET_DATA_DIR", node.directory().join("data")),
    )
}
