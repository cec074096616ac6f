//! The node's metrics for Prometheus. The series of its balancer are the same as those of a
//! stand-alone balancer.
//!
//! [`readings`] collects the values, and this file names and describes the series. `make generate` copies these
//! descriptions to docs/reference/metrics.md.

mod readings;
#[cfg(test)]
mod reference_tests;

use std::collections::BTreeMap;
use std::time::Duration;

use swarmlet_core::backup_schedule::last_backup;
use swarmlet_core::metrics::{self, LeaderFacts, ServiceSeries};
use swarmlet_core::model::{Resources, Task, Timestamp, Volume};
use swarmlet_core::state::State;
use swarmlet_core::wal;
use swarmlet_lb::metrics::{Labels, Page, signed};

use self::readings::{ManagerReadings, Readings};
use crate::view::Phase;

/// Creates the page.
pub(crate) async fn page(phase: &Phase) -> Page {
    render(&Readings::take(phase).await)
}

fn render(readings: &Readings) -> Page {
    let (mut page, daemon) = (Page::new(), &readings.daemon);
    let manager = readings
        .node
        .as_ref()
        .and_then(|node| node.manager.as_ref());
    let leader = manager.and_then(ManagerReadings::leader_facts);
    page.gauges(
        "findings",
        "Findings of `doctor`: those of the cluster on the leader, and on each node those that only it knows",
        metrics::findings(daemon, leader.as_ref()),
    );
    if let Some(leader) = &leader {
        services(&mut page, leader);
    }
    page.gauge(
        "node_active",
        "Whether the node belongs to a swarm",
        readings.node.is_some(),
    );
    let Some(node) = &readings.node else {
        return page;
    };
    page.gauge(
        "node_connected",
        "Whether the agent has a session with a manager",
        node.has_session,
    );
    page.gauge(
        "node_manager",
        "Whether the node is a manager",
        manager.is_some(),
    );
    let mut problems: BTreeMap<&str, u64> = BTreeMap::new();
    for found in &daemon.problems {
        *problems.entry(found.problem.kind.name()).or_default() += 1;
    }
    let problems = problems
        .into_iter()
        .map(|(kind, count)| (vec![("kind".to_owned(), kind.to_owned())], count));
    page.gauges("problems", "Problems known to this node, by kind", problems);
    if let Some(manager) = manager {
        cluster(&mut page, manager);
        backups(&mut page, &manager.state, manager.now);
    }
    containers(&mut page, &node.usage);
    page.balancer_up(node.is_balancer_up);
    page.balancers(&node.generations);
    if let Some(kernel_path) = &node.kernel_path {
        page.kernel_path(kernel_path);
    }
    page
}

/// The leader's series about services.
fn services(page: &mut Page, leader: &LeaderFacts<'_>) {
    let all = metrics::services(leader);
    let of = |value: fn(&ServiceSeries) -> u64| {
        all.iter()
            .map(move |series| (series.labels.clone(), value(series)))
    };
    page.gauges(
        "service_replicas_desired",
        "Tasks that should run now; a job between its runs has none",
        of(|series| series.desired),
    );
    page.gauges(
        "service_replicas_running",
        "Tasks that run, without those on unreachable nodes",
        of(|series| series.running),
    );
    page.counters(
        "service_restarts",
        "Tasks that ended and that their restart policy replaces, and restarts in place",
        of(|series| series.restarts),
    );
    page.counters(
        "service_memory_kills",
        "Kills for lack of memory, also of child processes; at most one per container and minute",
        of(|series| series.memory_kills),
    );
}

/// A manager's series about the cluster, which are the same on all managers.
fn cluster(page: &mut Page, manager: &ManagerReadings) {
    page.gauge("raft_term", "Current Raft term", signed(manager.term));
    page.gauge(
        "raft_leader",
        "Whether this manager is the leader",
        manager.is_leader,
    );
    page.gauge(
        "raft_has_leader",
        "Whether a leader is known",
        manager.has_leader,
    );
    page.gauge(
        "raft_voters",
        "Number of voting managers",
        signed(manager.voters.len() as u64),
    );
    let state = &manager.state;
    page.gauge(
        "raft_applied_index",
        "Index of the last applied log entry",
        signed(state.version().0),
    );
    let mut nodes: BTreeMap<String, u64> = BTreeMap::new();
    for node in state.nodes() {
        *nodes.entry(node.status.state.to_string()).or_default() += 1;
    }
    let by = |key: &str, counts: BTreeMap<String, u64>| -> Vec<(Labels, u64)> {
        let labels = |value| vec![(key.to_owned(), value)];
        counts
            .into_iter()
            .map(|(value, count)| (labels(value), count))
            .collect()
    };
    page.gauges(
        "nodes",
        "Nodes by state; a state without nodes has no series",
        by("state", nodes),
    );
    let mut tasks: BTreeMap<(String, String), u64> = BTreeMap::new();
    for task in state.tasks() {
        let key = (task.service_name.clone(), task.status.state.to_string());
        *tasks.entry(key).or_default() += 1;
    }
    let tasks = tasks.into_iter().map(|((service, state), count)| {
        (
            vec![("service".to_owned(), service), ("state".to_owned(), state)],
            count,
        )
    });
    page.gauges(
        "tasks",
        "Tasks by service and state, including the history; a state without tasks has no series",
        tasks,
    );
}

/// The series of the node's containers. A reservation or a limit that is not set has none.
fn containers(page: &mut Page, used: &[(Task, Duration, u64)]) {
    let labels = |task: &Task| -> Labels {
        let pairs = [
            ("service", task.service_name.clone()),
            ("task", task.name()),
            ("id", task.id.to_string()),
        ];
        pairs.map(|(key, value)| (key.to_owned(), value)).into()
    };
    page.seconds(
        "task_cpu_seconds",
        "CPU time of a container",
        used.iter()
            .map(|(task, time, _)| (labels(task), time.as_secs_f64())),
    );
    page.gauges(
        "task_memory_bytes",
        "Memory of a container, without inactive file cache",
        used.iter().map(|(task, _, bytes)| (labels(task), *bytes)),
    );
    let mut add = |kind: &str, of: fn(&Task) -> &Resources| {
        let set = |value: fn(&Resources) -> u64| {
            used.iter()
                .map(move |(task, ..)| (labels(task), value(of(task))))
                .filter(|(_, value)| *value > 0)
        };
        page.gauges(
            &format!("task_memory_{kind}_bytes"),
            &format!("Memory {kind} of a container"),
            set(|it| it.memory_bytes),
        );
        let cores = set(|it| it.nano_cpus).map(|(labels, nanos)| (labels, nanos as f64 / 1e9));
        page.fractions(
            &format!("task_cpu_{kind}_cores"),
            &format!("CPU {kind} of a container"),
            cores,
        );
    };
    add("reservation", |task| &task.spec.resources.reservations);
    add("limit", |task| &task.spec.resources.limits);
}

/// A manager's series about backups.
fn backups(page: &mut Page, state: &State, now: Timestamp) {
    let mut by_volume = |name, help, value: &dyn Fn(&Volume) -> Option<u64>| {
        let series = |it: &Volume| Some((vec![("volume".to_owned(), it.name.clone())], value(it)?));
        page.gauges(name, help, state.volumes().filter_map(series));
    };
    by_volume(
        "volume_has_backup",
        "Whether a backup of the volume's data is known",
        &|it| Some(last_backup(state, it).is_some().into()),
    );
    by_volume(
        "volume_backup_age_seconds",
        "Age of the volume's last backup",
        &|it| Some(now.since(last_backup(state, it)?.at).as_secs()),
    );
    by_volume(
        "volume_backup_bytes",
        "Size of the volume's last backup",
        &|it| Some(last_backup(state, it)?.bytes),
    );
    let ranges = |volume: &Volume| Some(&wal::status(state, &volume.name)?.ranges);
    by_volume(
        "volume_earliest_restore_timestamp_seconds",
        "Earliest time to which the volume's database can go back",
        &|volume| Some(ranges(volume)?.first()?.from.0.div_ceil(1000)),
    );
    by_volume(
        "volume_latest_restore_timestamp_seconds",
        "Latest time to which the volume's database can go back",
        &|volume| Some(ranges(volume)?.last()?.to.0 / 1000),
    );
    if let Some(schedule) = state.backup_schedule() {
        let help = "Age of the last complete set or, without one, of the schedule";
        page.gauge(
            "backup_age_seconds",
            help,
            signed(schedule.age(now).as_secs()),
        );
        let help = "Failed attempts since the last complete set";
        page.gauge("backup_failures", help, schedule.failures);
        let help = "Whether the destination lacks the last complete set";
        page.gauge(
            "backup_missing",
            help,
            u32::from(schedule.missing_set().is_some()),
        );
    }
}

#[cfg(test)]
mod tests {
    use swarmlet_core::model::{LastBackup, NodeId, Version};

    use super::*;

    pub(super) fn volume(name: &str, last_backup: Option<LastBackup>) -> Volume {
        Volume {
            name: name.to_owned(),
            version: Version(1),
            created_at: Timestamp(0),
            node: NodeId::from_random(1),
            hostname: String::new(),
            is_per_node: false,
            identity: None,
            data_since: None,
            outdated_until: None,
            incomplete: None,
            is_partial_copy: false,
            filled_at: None,
            abandoned_copy: None,
            last_backup,
        }
    }

    #[test]
    fn only_a_volume_with_a_backup_has_an_age() {
        let backup = LastBackup {
            at: Timestamp(1000),
            bytes: 20,
            ..LastBackup::default()
        };
        let volumes = vec![volume("a", Some(backup)), volume("b", None)];
        let (mut page, state) = (Page::new(), State::default().with_volumes(volumes));
        backups(&mut page, &state, Timestamp(61_000));
        let text = page.text().unwrap();
        let mut lines = Vec::from_iter(text.lines().filter(|it| !it.starts_with('#')));
        lines.sort_unstable();
        let expected = [
            r#"swarmlet_volume_backup_age_seconds{volume="a"} 60"#,
            r#"swarmlet_volume_backup_bytes{volume="a"} 20"#,
            r#"swarmlet_volume_has_backup{volume="a"} 1"#,
            r#"swarmlet_volume_has_backup{volume="b"} 0"#,
        ];
        assert_eq!(lines, expected);
    }
}
