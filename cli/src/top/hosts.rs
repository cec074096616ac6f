//! The hosts: one column for each, with its tasks, and what is reserved and used.

use std::collections::BTreeMap;

use swarmlet_core::model::{NodeId, NodeState, Task, TaskState, Timestamp};

use super::feed::Host;
use super::model::Level;
use crate::output::{ago, natural};

/// One column.
#[derive(Debug, Clone)]
pub(crate) struct HostColumn {
    pub(crate) id: NodeId,
    pub(crate) name: String,
    /// `leader`, `manager`, `worker`, or what is wrong.
    pub(crate) state: String,
    pub(crate) level: Level,
    pub(crate) cpu: Share,
    pub(crate) memory: Share,
    /// Tasks that are not running come first.
    pub(crate) tasks: Vec<(String, Level)>,
}

/// Percentages of one resource of a host.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Share {
    /// What all programs use; `None` if it is not known.
    pub(crate) used: Option<u64>,
    /// What tasks have reserved.
    pub(crate) reserved: u64,
}

/// All hosts: first those that are not ready, then by name.
pub(crate) fn columns(hosts: &[Host], tasks: &[Task], now: Timestamp) -> Vec<HostColumn> {
    let mut by_node: BTreeMap<&NodeId, Vec<&Task>> = BTreeMap::new();
    for task in tasks.iter().filter(|task| task.is_live()) {
        if let Some(node) = &task.node {
            by_node.entry(node).or_default().push(task);
        }
    }
    let mut columns: Vec<HostColumn> = hosts
        .iter()
        .map(|host| {
            column(
                host,
                by_node.get(&host.node.id).map_or(&[], Vec::as_slice),
                now,
            )
        })
        .collect();
    columns.sort_by(|a, b| {
        let is_bad = |column: &HostColumn| column.level != Level::Bad;
        is_bad(a)
            .cmp(&is_bad(b))
            .then_with(|| natural(&a.name, &b.name))
    });
    columns
}

fn column(host: &Host, tasks: &[&Task], now: Timestamp) -> HostColumn {
    let Host { node, used, .. } = host;
    let total = &node.description.resources;
    let (mut cpus, mut memory) = (0, 0_u64);
    for task in tasks {
        let reserved = task.spec.reservations();
        cpus += reserved.nano_cpus;
        memory = memory.saturating_add(reserved.memory_bytes);
    }
    let (state, level) = state(host, now);
    let mut shown: Vec<(String, Level)> =
        tasks.iter().map(|task| (task.name(), of(task))).collect();
    shown.sort_by(|(a, a_level), (b, b_level)| a_level.cmp(b_level).then_with(|| natural(a, b)));
    HostColumn {
        id: node.id.clone(),
        name: node.description.hostname.clone(),
        state,
        level,
        cpu: Share {
            used: used.map(|used| u64::from(used.cpu_permille).div_ceil(10)),
            reserved: percent(cpus, total.nano_cpus),
        },
        memory: Share {
            used: used.map(|used| percent(used.memory_bytes, used.memory_total_bytes)),
            reserved: percent(memory, total.memory_bytes),
        },
        tasks: shown,
    }
}

pub(crate) fn state(host: &Host, now: Timestamp) -> (String, Level) {
    let Host {
        node,
        manager_status,
        ..
    } = host;
    let status = &node.status;
    if status.state != NodeState::Ready {
        let since = ago(now.since(status.since)).to_lowercase();
        return (format!("{} {since}", status.state), Level::Bad);
    }
    if let Some(problem) = node.problems.first() {
        return (format!("problem: {}", problem.kind.name()), Level::Bad);
    }
    let availability = node.spec.availability.to_string();
    let role = match manager_status.as_str() {
        "" => "worker",
        "reachable" => "manager",
        "unreachable" => return ("manager unreachable".to_owned(), Level::Bad),
        other => other,
    };
    match availability.as_str() {
        "active" => (role.to_owned(), Level::Good),
        other => (format!("{role}, {other}"), Level::Busy),
    }
}

pub(crate) fn of(task: &Task) -> Level {
    match task.status.state {
        TaskState::Running if task.is_healthy() => Level::Good,
        TaskState::Running => Level::Bad,
        _ => Level::Busy,
    }
}

fn percent(part: u64, whole: u64) -> u64 {
    let percent = u128::from(part) * 100;
    let percent = percent.checked_div(whole.into()).unwrap_or_default();
    u64::try_from(percent).unwrap_or(u64::MAX)
}
