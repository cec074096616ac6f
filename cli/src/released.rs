//! Checks, without a daemon, that the program offers what each release offered.
//!
//! The lists are in tests/releases/interfaces. tests/daemons/interfaces.rs checks those that need a cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::Duration;

use clap::error::ErrorKind;
use clap::{CommandFactory, Parser};
use serde_json::json;
use swarmlet_core::model::{
    Content, Deployment, DeploymentId, DeploymentState, Expiry, FileId, FileKind, FileSpec,
    Network, NetworkId, NetworkSpec, Role, Service, StoredFile, TaskState, Version,
};
use swarmlet_lb::status::{Status, Traffic};
use swarmlet_test_support::interfaces as list;

use crate::args::{Cli, Command, ServiceCommand};
use crate::output::samples::{NOW, node, service, task};
use crate::output::{self, IdLength, InspectedFile, Row, StackRow, Style};
use crate::{commands, spec};

#[test]
fn commands_flags_and_variables_stay() {
    let mut program = Cli::command();
    program.build();
    list::check("commands.txt", |_, entry| {
        let mut path = entry.section.split(' ').skip(1);
        let command = path.try_fold(&program, |group, name| group.find_subcommand(name));
        Some(command.is_some_and(|command| offers(command, &entry.text)))
    });
}

fn offers(command: &clap::Command, entry: &str) -> bool {
    let flag = |name: &str| {
        command.get_arguments().find(|flag| {
            let longs = flag
                .get_long()
                .into_iter()
                .chain(flag.get_all_aliases().unwrap_or_default());
            let shorts = flag
                .get_short()
                .into_iter()
                .chain(flag.get_all_short_aliases().unwrap_or_default());
            let mut names = longs
                .map(|long| format!("--{long}"))
                .chain(shorts.map(|short| format!("-{short}")));
            names.any(|found| found == name)
        })
    };
    let values = |name| flag(name).and_then(clap::Arg::get_num_args);
    // The parser reads the words in order, and stops at `--version`.
    let accepts = |word: &str| {
        let result = command
            .clone()
            .try_get_matches_from(["swarmlet", word, "--version"]);
        result.is_err_and(|error| error.kind() == ErrorKind::DisplayVersion)
    };
    match entry.split(' ').collect::<Vec<_>>()[..] {
        ["exists"] => true,
        ["alias", alias] => command.get_all_aliases().any(|found| found == alias),
        ["argument", "=", value] => accepts(value),
        [name, "=", value] => accepts(&format!("{name}={value}")),
        [name] => values(name).is_some_and(|range| range.min_values() == 0),
        [name, "VALUE"] => values(name).is_some_and(|range| range.takes_values()),
        [name, "or", short] => flag(name).is_some() && flag(name) == flag(short),
        [name, "from", variable] => {
            flag(name).and_then(clap::Arg::get_env) == Some(variable.as_ref())
        }
        _ => panic!("invalid entry {entry:?}"),
    }
}

#[test]
fn compose_keys_keep_their_meaning() {
    let translated = |release: &Path| {
        let source = swarmlet_compose::Source {
            directory: release.to_owned(),
            files: vec!["every-key.yaml".into()],
            profiles: vec!["extra".to_owned()],
            environment: [("SECRET".to_owned(), "value".to_owned())].into(),
            ..swarmlet_compose::Source::default()
        };
        let stack = swarmlet_compose::stack(&source, &|path| Ok(std::fs::read(path)?.into()));
        list::values(&commands::stack::config_json(&stack.unwrap()).unwrap())
    };
    let mut stacks = BTreeMap::new();
    list::check("compose.txt", |release, entry| {
        let values = stacks.entry(release.to_owned());
        Some(
            values
                .or_insert_with(|| translated(release))
                .contains(&entry.text),
        )
    });
}

#[test]
fn json_fields_stay() {
    /// Parts of fields that only a cluster fills in.
    const ASSIGNED: [&str; 4] = [".Addresses", ".SecretID", ".ConfigID", ".Problems[]"];
    let printed: BTreeMap<_, _> = printed()
        .into_iter()
        .map(|(step, text)| (step, list::fields(&text)))
        .collect();
    let mut unused: BTreeSet<_> = printed.keys().copied().collect();
    list::check("json.txt", |_, entry| {
        let fields = printed.get(entry.section.as_str())?;
        unused.remove(entry.section.as_str());
        let is_assigned = ASSIGNED.iter().any(|part| entry.text.contains(part));
        (!is_assigned).then(|| list::has_field(fields, &entry.text))
    });
    assert!(unused.is_empty(), "no list has {unused:?}");
}

#[test]
fn metrics_of_the_balancer_stay() {
    let mut page = swarmlet_lb::metrics::Page::new();
    page.balancer_up(true);
    page.balancers(&[balancer()]);
    let metrics = list::metrics(&page.text().unwrap());
    list::check("metrics.txt", |_, entry| {
        let is_of_balancer = entry.text.starts_with("swarmlet_lb_");
        is_of_balancer.then(|| metrics.contains(&entry.text))
    });
}

/// Otherwise the lists of the next release would lack its exit code and its fields.
#[test]
fn the_scenario_has_every_command() {
    /// These change the machine, need other machines, or do not end.
    const LEFT_OUT: [&str; 11] = [
        "context use",
        "daemon",
        "demo",
        "down",
        "forward",
        "install",
        "reboot",
        "selftest",
        "ui",
        "uninstall",
        "up",
    ];
    let steps = list::scenario();
    let program = Cli::command();
    let mut missing = BTreeSet::new();
    for group in program.get_subcommands().filter(|it| !it.is_hide_set()) {
        let name = group.get_name();
        let inner = group
            .get_subcommands()
            .map(|one| format!("{name} {}", one.get_name()));
        missing.extend(inner.chain([name.to_owned()]));
    }
    for (_, step) in steps {
        missing.retain(|path| !format!("{step} ").starts_with(&format!("{path} ")));
    }
    assert_eq!(Vec::from_iter(missing), LEFT_OUT);
}

/// Steps of the scenario, each with its output for sample objects.
fn printed() -> Vec<(&'static str, String)> {
    fn rows(rows: &[impl Row]) -> String {
        output::list(rows, Style::Json).unwrap()
    }
    let inspected = |name| output::services_json(&[created(name)]).unwrap();
    let inspected_file = |kind| serde_json::to_string(&[InspectedFile::from(file(kind))]).unwrap();
    let file_rows = |kind| rows(&output::file_rows(&[file(kind)], &[], NOW));
    let mut host = node(1, "host1", Role::Manager);
    host.description.network_problem = "no engine".to_owned();
    host.lifecycle.eligible = Some(true);
    let nodes = [(host, "leader".to_owned())];
    let services = [created("plain")];
    let tasks = vec![task(&services[0], 1, 1, TaskState::Running)];
    let tasks = output::tasks_by_slot(tasks, &BTreeMap::new(), &services, NOW, IdLength::Short);
    vec![
        ("service inspect plain", inspected("plain")),
        ("service inspect full", inspected("full")),
        ("service inspect job", inspected("job")),
        ("service inspect engine", inspected("engine")),
        (
            "service ls --format json",
            rows(&output::service_rows(&services, &[], &[], &[], NOW)),
        ),
        ("service ps --format json plain", rows(&tasks)),
        (
            "node ls --format json",
            rows(&output::node_rows(&nodes, Some(&nodes[0].0.id))),
        ),
        (
            "node inspect self",
            commands::node::inspected(&nodes).unwrap(),
        ),
        (
            "network ls --format json",
            rows(&output::network_rows(&[network()], &[])),
        ),
        ("secret ls --format json", file_rows(FileKind::Secret)),
        ("secret inspect site", inspected_file(FileKind::Secret)),
        ("config ls --format json", file_rows(FileKind::Config)),
        ("config inspect page", inspected_file(FileKind::Config)),
        ("stack ls --format json", rows(&[preview()])),
        (
            "lb status --format json",
            output::balancers_json(&[balancer()]).unwrap(),
        ),
    ]
}

/// The service that the scenario creates with this name.
fn created(name: &str) -> Service {
    let start = format!("service create --name {name} ");
    let (_, step) = list::scenario()
        .into_iter()
        .find(|(_, step)| step.starts_with(&start))
        .unwrap();
    let ports = [
        ("$PLAIN", "81"),
        ("$FULL", "82"),
        ("$HTTPS", "83"),
        ("$UDP", "84"),
    ];
    let line = ports
        .iter()
        .fold(format!("swarmlet {step}"), |line, (name, port)| {
            line.replace(name, port)
        });
    let Command::Service(ServiceCommand::Create(args)) =
        Cli::try_parse_from(line.split(' ')).unwrap().command
    else {
        panic!("{line}");
    };
    Service {
        spec: spec::service_spec(&args).unwrap(),
        ..service(1, name, 1)
    }
}

fn file(kind: FileKind) -> StoredFile {
    StoredFile {
        id: FileId::from_random(1),
        kind,
        version: Version(1),
        created_at: NOW,
        replaced: false,
        spec: FileSpec {
            name: "site".to_owned(),
            labels: [("team".to_owned(), "shop".to_owned())].into(),
            content: Content(b"text".to_vec()),
            is_template: kind == FileKind::Config,
        },
    }
}

fn preview() -> StackRow {
    let expiry = Expiry {
        lifetime: Duration::from_secs(60),
        remaining: Duration::from_secs(60),
        counted_at: NOW,
        renewed: Version(1),
        is_suspended: false,
    };
    StackRow::new("shop".to_owned(), 1, Some(&deployment())).expiring(Some(expiry), NOW)
}

fn deployment() -> Deployment {
    Deployment {
        id: DeploymentId::from_random(1),
        stack: "shop".to_owned(),
        number: 1,
        user: String::new(),
        provenance: swarmlet_core::model::Provenance::default(),
        started_at: NOW,
        ended_at: Some(NOW),
        state: DeploymentState::Succeeded,
        failure: None,
        restores: None,
        rolls_back: false,
        patience: Duration::ZERO,
        services: Vec::new(),
        others: Vec::new(),
        files: Vec::new(),
        applied: Vec::new(),
        completed: Vec::new(),
        first_start: None,
    }
}

fn network() -> Network {
    Network {
        id: NetworkId::from_random(1),
        version: Version(1),
        created_at: NOW,
        spec: NetworkSpec::default(),
        subnet: "10.5.0.0/24".parse().unwrap(),
        last: [10, 5, 0, 1].into(),
    }
}

fn balancer() -> Status {
    let (traffic, times) = (
        Traffic::default(),
        json!({"counts": vec![1; 14], "sum_us": 1}),
    );
    let endpoint = json!({
        "id": "a", "address": "127.0.0.1:1", "weight": 1, "condition": "ready", "traffic": traffic,
        "connect_times": times,
    });
    let listener = json!({
        "port": 443, "protocol": "udp", "listen_address": "127.0.0.1", "names": ["shop.test"], "service": "web",
        "bound": ["127.0.0.1:443"], "accepted": 0, "unserved": 0, "traffic": traffic, "connect_times": times,
        "endpoints": [endpoint], "route": {"path": "/api", "requests": {"times": vec![1; 15]}},
    });
    let status = json!({
        "table_version": 1, "program_file": {"device": 1, "inode": 1}, "pid": 1, "started_at_ms": 1,
        "shutting_down": false, "listeners": [listener], "removed": [],
    });
    serde_json::from_value(status).unwrap()
}
