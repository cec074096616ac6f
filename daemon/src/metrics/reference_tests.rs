//! Generates the tables of docs/reference/metrics.md from a page on which every series has a value.
//!
//! `UPDATE_GOLDEN=1` writes them.

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::sync::Arc;

use serde_json::json;
use swarmlet_core::apply::apply;
use swarmlet_core::command::{Command, NewTask, Proposal};
use swarmlet_core::metrics::{DaemonFacts, DaemonFault};
use swarmlet_core::model::{
    CreatedVolume, DeploymentId, Expiry, LastBackup, NAMESPACE_LABEL, NodeProblem, Problem,
    ProblemKind, RestartHistory, RestorableRange, ServiceId, StackInstance, StackPhase, TaskId,
    TaskState, Version, WalProblem, WalStatus,
};
use swarmlet_core::{backup_schedule, diagnosis, fixtures};
use swarmlet_lb::status::{KernelPathStatus, Status, Traffic};

use super::readings::NodeReadings;
use super::*;

const PAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/reference/metrics.md");

const MARKER: &str = "<!-- `make generate` writes the rest of this page from daemon/src/metrics.rs and lb/src/metrics. -->\n";

/// Each heading with the beginnings of its names. The first match counts.
const SECTIONS: [(&str, &[&str]); 5] = [
    ("Findings and services", &["findings", "service_"]),
    (
        "On every manager",
        &["raft_", "nodes", "tasks", "backup_", "volume_"],
    ),
    ("On every node", &["node_", "problems", "task_"]),
    ("Balancer", &["lb_"]),
    ("Kernel path", &["kernel_path_"]),
];

#[test]
fn the_page_is_current() {
    let stored = std::fs::read_to_string(PAGE).unwrap();
    let (prose, _) = stored.split_once(MARKER).unwrap();
    let page = format!("{prose}{MARKER}{}", tables(&render(&readings())));
    if std::env::var_os("UPDATE_GOLDEN").is_some() {
        std::fs::write(PAGE, &page).unwrap();
    } else {
        assert!(
            stored == page,
            "docs/reference/metrics.md is outdated: run `make generate`"
        );
    }
}

#[test]
fn a_follower_has_no_series_of_services() {
    let mut readings = readings();
    let node = readings.node.as_mut().unwrap();
    node.manager.as_mut().unwrap().is_leader = false;
    let text = render(&readings).text().unwrap();
    assert!(
        text.contains("swarmlet_tasks{") && !text.contains("swarmlet_service_"),
        "{text}"
    );
}

fn tables(page: &Page) -> String {
    let text = page.text().unwrap();
    let mut rows = SECTIONS.map(|_| String::new());
    for name in page.names() {
        let is_of =
            |(_, starts): &(&str, &[&str])| starts.iter().any(|start| name.starts_with(start));
        let section = SECTIONS.iter().position(is_of).expect(name);
        writeln!(rows[section], "{}", row(&text, &format!("swarmlet_{name}"))).unwrap();
    }
    let mut tables = String::new();
    for ((heading, _), rows) in SECTIONS.iter().zip(rows) {
        let head = "| name | type | labels | meaning |\n|---|---|---|---|";
        write!(tables, "\n### {heading}\n\n{head}\n{rows}").unwrap();
    }
    tables
}

fn row(text: &str, name: &str) -> String {
    let (_, rest) = text
        .split_once(&format!("# HELP {name} "))
        .unwrap_or_else(|| panic!("{name} has no value: extend `readings`"));
    let mut lines = rest.lines();
    let mut meaning = lines.next().unwrap().to_owned();
    let kind = lines.next().unwrap().rsplit(' ').next().unwrap();
    let (mut labels, mut bounds) = (Vec::new(), Vec::new());
    for line in lines.take_while(|line| !line.starts_with('#')) {
        for pair in line.split(['{', ',', '}']) {
            match pair.split_once('=') {
                Some(("le", bound)) => bounds.push(bound.trim_matches('"')),
                Some((label, _)) if !labels.contains(&format!("`{label}`")) => {
                    labels.push(format!("`{label}`"))
                }
                _ => {}
            }
        }
    }
    if !bounds.is_empty() {
        write!(meaning, " Buckets (`le`): {}.", bounds.join(", ")).unwrap();
    }
    let suffix = if kind == "counter" { "_total" } else { "" };
    format!(
        "| `{name}{suffix}` | {kind} | {} | {meaning} |",
        labels.join(", ")
    )
}

fn readings() -> Readings {
    let state = state();
    let node = state.nodes().next().unwrap();
    let problem = Problem {
        since: Timestamp(0),
        kind: ProblemKind::Silent,
    };
    let daemon = DaemonFacts {
        faults: vec![DaemonFault::PortUnserved],
        problems: vec![NodeProblem {
            at: diagnosis::place(node),
            problem,
        }],
        ..DaemonFacts::default()
    };
    let task = state.tasks().next().unwrap().clone();
    let node = NodeReadings {
        has_session: true,
        is_balancer_up: true,
        usage: vec![(task, Duration::ZERO, 1)],
        generations: vec![balancer()],
        kernel_path: Some(kernel_path()),
        manager: Some(ManagerReadings {
            term: 1,
            is_leader: true,
            has_leader: true,
            voters: BTreeSet::new(),
            reachable: BTreeSet::new(),
            full_disks: None,
            state: Arc::new(state),
            now: Timestamp(0),
        }),
    };
    Readings {
        daemon,
        node: Some(node),
    }
}

/// A preview with a task, and a volume with a continuous backup.
fn state() -> State {
    let (id, mut spec) = (ServiceId::from_random(1), fixtures::spec("web"));
    spec.labels
        .insert(NAMESPACE_LABEL.to_owned(), "pr".to_owned());
    let amount = Resources {
        nano_cpus: 1_000_000_000,
        memory_bytes: 1 << 30,
        ..Resources::default()
    };
    spec.task.resources.limits = amount.clone();
    spec.task.resources.reservations = amount;
    let task = NewTask {
        id: TaskId::from_random(1),
        service: id.clone(),
        slot: 1,
        home: None,
        replaces: Vec::new(),
        spec_version: Version(1),
        desired: TaskState::Running,
        restart: RestartHistory::default(),
        message: String::new(),
    };
    let commands = vec![
        Command::InitCluster {
            cluster: Box::new(fixtures::cluster()),
            node: Box::new(fixtures::node("host1", 1, 1, 1)),
        },
        Command::CreateService {
            id,
            spec: Box::new(spec),
        },
        Command::CreateTask {
            task: Box::new(task),
        },
    ];
    let mut state = State::default();
    for outcome in apply(
        &mut state,
        Version(1),
        &Proposal::new(Timestamp(0), commands),
    ) {
        outcome.unwrap();
    }
    let settings = backup_schedule::Settings {
        destination: "s3://shop".parse().ok(),
        ..backup_schedule::Settings::default()
    };
    let mut schedule = backup_schedule::configured(None, &settings, Timestamp(0)).unwrap();
    schedule.wal.push(WalStatus {
        volume: "data".to_owned(),
        ranges: vec![RestorableRange {
            from: Timestamp(0),
            to: Timestamp(0),
        }],
        shortfall: Some(WalProblem {
            at: Timestamp(0),
            reason: String::new(),
        }),
        ..WalStatus::default()
    });
    let volume = tests::volume("data", Some(LastBackup::default()));
    state
        .with_volumes(vec![volume])
        .with_backup_schedule(Some(schedule))
        .with_stacks(vec![preview()])
}

fn preview() -> StackInstance {
    StackInstance {
        id: DeploymentId::from_random(1),
        name: "pr".to_owned(),
        phase: StackPhase::Running,
        since: Timestamp(0),
        ended_at: None,
        built_until: Timestamp(0),
        expiry: Some(Expiry {
            lifetime: Duration::MAX,
            remaining: Duration::MAX,
            counted_at: Timestamp(0),
            renewed: Version(1),
            is_suspended: false,
        }),
        began_as_preview: true,
        backups: Vec::new(),
        volumes: vec![CreatedVolume {
            name: "data".to_owned(),
            node: tests::volume("data", None).node,
            identity: tests::volume("data", None).identity,
        }],
    }
}

/// Its listener has every optional label.
fn balancer() -> Status {
    let (traffic, times) = (
        Traffic::default(),
        json!({"counts": vec![1; 14], "sum_us": 1}),
    );
    let endpoint = json!({
        "id": "a", "address": "10.0.0.1:1", "weight": 1, "condition": "ready", "avoided": "slow", "traffic": traffic,
        "connect_times": times,
    });
    let listener = json!({
        "port": 443, "protocol": "udp", "listen_address": "127.0.0.1", "names": ["shop.test"], "service": "web",
        "bound": [], "accepted": 0, "unserved": 0, "traffic": traffic, "connect_times": times,
        "endpoints": [endpoint], "route": {"path": "/api", "requests": {"times": vec![1; 15]}},
    });
    let status = json!({
        "table_version": 1, "pid": 1, "started_at_ms": 1, "shutting_down": false, "listeners": [listener], "removed": [],
        "network_outliers": [{"service": "db", "id": "b", "reason": "slow"}],
    });
    serde_json::from_value(status).unwrap()
}

fn kernel_path() -> KernelPathStatus {
    let traffic = Traffic::default();
    let listener = json!({
        "port": 80, "listen_address": "10.0.0.9", "network": "back", "service": "web", "path": "kernel",
        "traffic": traffic, "endpoints": [{"id": "a", "ejected": false, "traffic": traffic}],
    });
    serde_json::from_value(json!({"listeners": [listener]})).unwrap()
}
