//! The processor time, packets and memory of idle nodes.

use std::{
    collections::BTreeMap,
    fs, thread,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, ensure};
use swarmlet_integration_tests::{Namespace, Pid, processes};

use super::{MANAGERS, Rows};
use crate::{table::Figure, usage::TICK};

/// Agents watch a new container and its requests more closely for up to 60 s.
const SETTLE: Duration = Duration::from_secs(65);
const WINDOW: Duration = Duration::from_secs(30);

/// Nodes of one role.
struct Group {
    holders: Vec<Pid>,
    own: Vec<Pid>,
    /// Those below swarmlet.
    engines: Vec<Pid>,
}

/// The first nodes are the managers, and the first of them must lead. `run` runs a command on it.
pub(super) fn idle(nodes: &[&Namespace], run: impl Fn(&str) -> Result<String>) -> Result<Rows> {
    thread::sleep(SETTLE);
    let groups = [
        ("worker", Group::of(&nodes[MANAGERS..])?),
        ("manager", Group::of(&nodes[..MANAGERS])?),
        ("leader", Group::of(&nodes[..1])?),
    ];
    let begun = Instant::now();
    let before = groups.iter().map(|(_, group)| group.counters());
    let before = before.collect::<Result<Vec<_>>>()?;
    thread::sleep(WINDOW);
    let seconds = begun.elapsed().as_secs_f64();
    let row = |((name, group), before): (&(&str, Group), [f64; 3])| {
        let (count, after) = (group.holders.len() as f64, group.counters()?);
        let rate = |index: usize| (after[index] - before[index]) / seconds / count;
        let mut sample = vec![
            (Figure::Shown("CPU, ms/s"), rate(0)),
            (Figure::Shown("packets sent/s"), rate(1)),
            (
                Figure::Shown("memory, MB"),
                sum(&group.own, private_bytes)? / 1e6 / count,
            ),
        ];
        if !group.engines.is_empty() {
            sample.push((Figure::Shown("dockerd's CPU, ms/s"), rate(2)));
        }
        Ok((format!("idle {name}"), sample))
    };
    let rows = groups.iter().zip(before).map(row).collect();
    let listed = run("node ls")?;
    let is_own = |line: &str| line.contains('*') && line.contains("Leader");
    ensure!(
        listed.lines().any(is_own),
        "another manager leads:\n{listed}"
    );
    rows
}

impl Group {
    fn of(nodes: &[&Namespace]) -> Result<Self> {
        let (mut own, mut engines) = (Vec::new(), Vec::new());
        let mut all = processes()?;
        all.retain(|process| nodes.iter().any(|it| Some(it.network()) == process.network));
        for process in all {
            let words = read(process.pid, "cmdline").unwrap_or_default();
            if process.name == "dockerd" {
                engines.push(process.pid);
            } else if words
                .split('\0')
                .any(|word| ["daemon", "lb"].contains(&word))
            {
                own.push(process.pid);
            }
        }
        if own.is_empty() {
            own = std::mem::take(&mut engines);
        }
        Ok(Self {
            holders: nodes.iter().map(|it| it.holder()).collect(),
            own,
            engines,
        })
    }

    fn counters(&self) -> Result<[f64; 3]> {
        Ok([
            sum(&self.own, cpu_ms)?,
            sum(&self.holders, packets_sent)?,
            sum(&self.engines, cpu_ms)?,
        ])
    }
}

fn sum(pids: &[Pid], measure: fn(Pid) -> Result<f64>) -> Result<f64> {
    pids.iter().copied().map(measure).sum()
}

/// Unlike [`cpu_time`](crate::usage::cpu_time), this includes threads and children that have ended.
fn cpu_ms(pid: Pid) -> Result<f64> {
    let stat = read(pid, "stat")?;
    let ticks: Option<f64> = (11..15).map(|index| number(&stat, ") ", index)).sum();
    Ok(ticks.context("no times in stat")? * TICK.as_secs_f64() * 1e3)
}

fn packets_sent(pid: Pid) -> Result<f64> {
    number(&read(pid, "net/dev")?, " eth0:", 9).context("no eth0")
}

fn private_bytes(pid: Pid) -> Result<f64> {
    let anonymous = number(&read(pid, "status")?, "RssAnon:", 0).context("no RssAnon")?;
    let descriptors = fs::read_dir(format!("/proc/{}/fdinfo", pid.as_raw_nonzero()))?;
    let map = |entry: fs::DirEntry| {
        let text = fs::read_to_string(entry.path()).ok()?;
        Some((
            number(&text, "map_id:", 0)? as u64,
            number(&text, "memlock:", 0)?,
        ))
    };
    let maps: BTreeMap<_, _> = descriptors.flatten().filter_map(map).collect();
    Ok(anonymous * 1024.0 + maps.values().sum::<f64>())
}

fn read(pid: Pid, file: &str) -> Result<String> {
    let path = format!("/proc/{}/{file}", pid.as_raw_nonzero());
    fs::read_to_string(&path).with_context(|| format!("cannot read {path}"))
}

/// The word with this index after the last `label`.
pub(super) fn number(text: &str, label: &str, index: usize) -> Option<f64> {
    text.rsplit_once(label)?
        .1
        .split_whitespace()
        .nth(index)?
        .parse()
        .ok()
}
