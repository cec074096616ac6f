use std::time::Duration;

use super::*;
use crate::diagnosis::{self, Heard};
use crate::model::settings::{Kind, Row, Value};
use crate::model::{
    Check, ContainerStatus, FailureRatio, HealthCheck, Impairment, LbPolicy, ManagerInfo, Probe,
    RuntimeKind, ServiceMode, Setting, TaskId, TaskState, Timestamp, Version,
};
use crate::testing::{World, cluster, node, node_id, observed, spec};

fn check(in_use: u32, managers: &[u32], workers: &[u32], expected: Option<u32>) {
    let cluster = Cluster {
        schema: in_use,
        ..cluster()
    };
    let nodes = managers.iter().map(|schema| (schema, true));
    let nodes = nodes.chain(workers.iter().map(|schema| (schema, false)));
    let nodes = (1..).zip(nodes).map(|(number, (&schema, manages))| {
        let mut node = node(number);
        node.description.schema = schema;
        node.manager = manages.then(|| ManagerInfo {
            raft_id: number.into(),
            address: ([10, 0, 0, number], 2377).into(),
        });
        node
    });
    let nodes = nodes.collect();
    let state = State::restore(
        Version(1),
        Some(cluster),
        nodes,
        Vec::new(),
        Vec::new(),
        Vec::new(),
    );
    let expected = expected.map(|schema| Command::RaiseSchema { schema });
    assert_eq!(advance(&state), expected);
}

#[test]
fn the_schema_rises_once_all_managers_know_it() {
    let (old, new) = (Cluster::SCHEMA - 1, Cluster::SCHEMA);
    check(old, &[new, new, new], &[old], Some(new));
    check(old, &[new, old, new], &[new], None);
    check(new, &[new], &[], None);
    check(old, &[], &[new], None);
}

#[test]
fn it_rises_no_further_than_this_program_knows() {
    check(
        Cluster::SCHEMA - 1,
        &[Cluster::SCHEMA + 1],
        &[],
        Some(Cluster::SCHEMA),
    );
    check(Cluster::SCHEMA, &[Cluster::SCHEMA + 1], &[], None);
}

/// Pretends that the policy was introduced with the schema in use, and that older programs do not know it.
const SOURCE_HASH: &[Feature] = &[Feature {
    name: "--lb-policy source-hash",
    schema: Cluster::SCHEMA,
    is_used: |asked| match asked {
        Asked::Service(spec) => spec.lb.policy() == LbPolicy::SourceHash,
        _ => false,
    },
}];

fn hashed() -> ServiceSpec {
    let mut spec = spec("ng", 3);
    spec.lb.policy = Some(LbPolicy::SourceHash);
    spec
}

/// Makes a node run a program with the given schema.
fn runs_schema(world: &mut World, number: u8, schema: u32) {
    let mut description = node(number).description;
    description.schema = schema;
    world.ok(Command::DescribeNode {
        id: node_id(number),
        description: Box::new(description),
    });
}

#[test]
fn a_feature_waits_for_every_node_that_is_not_down() {
    let mut world = World::new(3);
    let allowed = |world: &World, spec: &ServiceSpec| {
        let checked = super::check(&world.state, SOURCE_HASH, Asked::Service(spec));
        checked.map_err(|error| error.to_string())
    };
    assert_eq!(allowed(&world, &hashed()), Ok(()));
    runs_schema(&mut world, 2, Cluster::SCHEMA - 1);
    runs_schema(&mut world, 3, Cluster::SCHEMA - 1);
    assert_eq!(allowed(&world, &spec("ng", 3)), Ok(()));
    let refused = |nodes: &str| {
        Err(format!(
            "--lb-policy source-hash needs a newer version of swarmlet on every node: \
             upgrade {nodes}"
        ))
    };
    assert_eq!(allowed(&world, &hashed()), refused("nodes n2, n3"));
    world.node_is(3, NodeState::Unknown);
    assert_eq!(allowed(&world, &hashed()), refused("nodes n2, n3"));
    world.node_is(3, NodeState::Down);
    assert_eq!(allowed(&world, &hashed()), refused("node n2"));
    runs_schema(&mut world, 2, Cluster::SCHEMA);
    assert_eq!(allowed(&world, &hashed()), Ok(()));
}

/// A service that gives a value for this setting.
fn giving(setting: Setting) -> ServiceSpec {
    let mut service = spec("ng", 1);
    service.task.containers[0].check = Some(Check::from(Probe::Tcp { port: None }));
    service.task.containers[0].health = Some(HealthCheck::default());
    let value = match setting.row.kind {
        Kind::Switch => Value::Switch(true),
        Kind::Count => Value::Count(1),
        Kind::Signed => Value::Signed(1),
        Kind::Bytes => Value::Bytes(1),
        Kind::Duration => Value::Duration(Duration::from_secs(1)),
        Kind::Ratio => Value::Ratio(FailureRatio::default()),
        Kind::Text => Value::Text("a".to_owned()),
        Kind::Word(words) => Value::Word(words.texts[0]),
    };
    let group = setting.section.of_mut(&mut service).unwrap();
    group.put(setting.row, Some(value));
    service
}

#[test]
fn every_setting_waits_for_the_schema_of_its_row() {
    let mut world = World::new(2);
    for schema in 1..=Cluster::SCHEMA {
        runs_schema(&mut world, 2, schema);
        for setting in Setting::all() {
            let refusal = format!(
                "the setting `--{}` needs a newer version of swarmlet on every node: upgrade node n2",
                setting.flag()
            );
            let checked = super::check(&world.state, FEATURES, Asked::Service(&giving(setting)));
            assert_eq!(
                checked.err().map(|error| error.to_string()),
                (schema < setting.row.schema).then_some(refusal)
            );
        }
    }
}

#[test]
fn a_row_of_the_newest_schema_waits_even_if_only_a_sidecar_has_it() {
    let mut setting = Setting::all().find(|it| it.flag() == "workdir").unwrap();
    setting.row = Box::leak(Box::new(Row {
        schema: Cluster::SCHEMA,
        ..*setting.row
    }));
    let mut service = spec("ng", 1);
    let sidecar = giving(setting).task.containers[0].clone();
    service.task.containers.push(sidecar);
    let mut world = World::new(2);
    let is_allowed = |schema| {
        runs_schema(&mut world, 2, schema);
        check_gate(
            &world.state,
            Gate::Setting(setting),
            Asked::Service(&service),
        )
        .is_ok()
    };
    assert_eq!(
        [Cluster::SCHEMA - 1, Cluster::SCHEMA].map(is_allowed),
        [false, true]
    );
}

#[test]
fn a_new_row_of_the_table_of_settings_waits_for_nodes_of_the_first_schema() {
    let mut world = World::new(2);
    runs_schema(&mut world, 2, 1);
    let is_allowed = |host: Option<&str>| {
        let mut check = Check::from(Probe::Tcp { port: None });
        check.timing.host = host.map(str::to_owned);
        let mut service = spec("ng", 1);
        service.task.containers[0].check = Some(check);
        // Origins do not concern workers.
        service.origins.from_file = vec!["check-tcp".to_owned()];
        super::check(&world.state, FEATURES, Asked::Service(&service)).is_ok()
    };
    assert_eq!([None, Some("shop")].map(is_allowed), [true, false]);
}

#[test]
fn origins_are_stored_once_the_schema_has_risen() {
    let are_kept = |schema| {
        let cluster = Some(Cluster {
            schema,
            ..cluster()
        });
        let state = State::restore(
            Version(1),
            cluster,
            Vec::new(),
            Vec::new(),
            Vec::new(),
            Vec::new(),
        );
        let mut service = spec("ng", 1);
        service.origins.from_file = vec!["check-tcp".to_owned()];
        drop_early_origins(&state, &mut service);
        service.origins != Origins::default()
    };
    assert_eq!([1, 2].map(are_kept), [false, true]);
}

#[test]
fn the_mtu_of_a_network_waits_for_nodes_of_the_first_schema() {
    let mut world = World::new(2);
    runs_schema(&mut world, 2, 1);
    let is_allowed = |mtu| {
        let spec = NetworkSpec {
            mtu,
            ..NetworkSpec::default()
        };
        super::check(&world.state, FEATURES, Asked::Network(&spec)).is_ok()
    };
    assert_eq!([None, Some(1400)].map(is_allowed), [true, false]);
}

#[test]
fn the_kernel_path_waits_for_nodes_of_the_first_schema() {
    use crate::model::{Forward, PortSpec};

    let mut world = World::new(2);
    runs_schema(&mut world, 2, 1);
    let is_allowed = |forward| {
        let network = NetworkSpec::default().with_forward(forward);
        let mut service = spec("web", 1);
        service.ports = vec![PortSpec::default()];
        service.ports[0].options.forward = forward;
        [Asked::Network(&network), Asked::Service(&service)]
            .map(|asked| super::check(&world.state, FEATURES, asked).is_ok())
    };
    assert_eq!(is_allowed(Forward::Proxy), [true, true]);
    assert_eq!(is_allowed(Forward::Kernel), [false, false]);
}

#[test]
fn load_commands_wait_for_nodes_of_the_second_schema() {
    let mut world = World::new(2);
    runs_schema(&mut world, 2, 2);
    let is_allowed = |(mark, other): (&str, &str)| {
        let mut service = spec("db", 1);
        let labels = [("swarmlet.backup.data", mark), (other, "cat")];
        service
            .labels
            .extend(labels.map(|it| (it.0.to_owned(), it.1.to_owned())));
        super::check(&world.state, FEATURES, Asked::Service(&service)).is_ok()
    };
    let marks = [
        ("dump:ls", "a"),
        ("mariadb", "a"),
        ("dump:ls", "swarmlet.backup-load.data"),
    ];
    assert_eq!(marks.map(is_allowed), [true, false, false]);
}

#[test]
fn a_feature_waits_for_the_schema() {
    let later = [Feature {
        schema: Cluster::SCHEMA + 1,
        ..SOURCE_HASH[0]
    }];
    let mut world = World::new(1);
    runs_schema(&mut world, 1, Cluster::SCHEMA + 1);
    let refused = super::check(&world.state, &later, Asked::Service(&hashed()));
    assert_eq!(
        refused.unwrap_err().to_string(),
        "--lb-policy source-hash cannot be used yet: try again in a few seconds"
    );
}

#[test]
fn reports_wait_until_every_manager_reads_them_in_the_log() {
    let later = [Feature {
        name: "a farewell",
        schema: Cluster::SCHEMA + 1,
        is_used: |asked| matches!(asked, Asked::Command(Command::RemoveNode { .. })),
    }];
    let farewell = Command::RemoveNode { id: node_id(2) };
    let other = Command::DrainTask {
        id: TaskId::from_random(1),
    };
    let mut world = World::new(2);
    let early = |world: &World, command| is_early(&world.state, &later, Asked::Command(command));
    assert!(early(&world, &farewell));
    assert!(!early(&world, &other));
    world.ok(Command::RaiseSchema {
        schema: Cluster::SCHEMA + 1,
    });
    assert!(!early(&world, &farewell));
}

#[test]
fn of_a_description_that_is_early_the_version_is_kept() {
    let processes = [Feature {
        name: "nodes without an engine",
        schema: Cluster::SCHEMA + 1,
        is_used: |asked| match asked {
            Asked::Command(Command::DescribeNode { description, .. }) => {
                description.runtime == RuntimeKind::Process
            }
            _ => false,
        },
    }];
    let known = node(2);
    let new = NodeDescription {
        schema: Cluster::SCHEMA + 1,
        program_version: "9.0.0".to_owned(),
        runtime: RuntimeKind::Process,
        ..known.description.clone()
    };
    let mut world = World::new(2);
    let mut kept = || {
        world.ok(describe(&world.state, &processes, &known, &new));
        let description = world.state.node(&known.id).unwrap().description.clone();
        world.ok(Command::RaiseSchema {
            schema: Cluster::SCHEMA + 1,
        });
        assert_eq!(description.program_version, "9.0.0");
        (description.schema, description.runtime)
    };
    assert_eq!(kept(), (Cluster::SCHEMA + 1, RuntimeKind::Docker));
    assert_eq!(kept(), (Cluster::SCHEMA + 1, RuntimeKind::Process));
}

#[test]
fn a_problem_that_is_early_hides_no_other() {
    let clocks = [Feature {
        name: "clocks",
        schema: Cluster::SCHEMA + 1,
        is_used: |asked| matches!(asked, Asked::Problem(ProblemKind::Clock { .. })),
    }];
    let mut world = World::new(3);
    let silent = diagnosis::Observation {
        engine: Some("away".to_owned()),
        ..Default::default()
    };
    let heard = Heard {
        observations: [(node_id(1), silent)].into(),
        ages: (1..=3).map(|n| (node_id(n), Duration::ZERO)).collect(),
        clocks: [(node_id(1), 9_000), (node_id(2), 0), (node_id(3), 0)].into(),
        ..Heard::default()
    };
    let mut names = |features| {
        world.propose(diagnosis::judge(&world.state, &heard, features, world.now));
        let problems = diagnosis::all(&world.state);
        problems
            .iter()
            .map(|it| it.problem.kind.name())
            .collect::<Vec<_>>()
    };
    assert_eq!(names(&clocks), ["engine"]);
    assert_eq!(names(&[]), ["engine", "clock"]);
}

#[test]
fn an_impairment_enters_the_log_only_when_all_managers_know_impairments() {
    let impaired = diagnosis::Observation {
        impairments: vec![Impairment {
            duty: "save".to_owned(),
            failure: "cannot save".to_owned(),
            reason: "read-only".to_owned(),
            remedy: "check the disk".to_owned(),
        }],
        ..Default::default()
    };
    let heard = Heard {
        observations: [(node_id(1), impaired.clone())].into(),
        ..Heard::default()
    };
    let reports = |schema| {
        let cluster = Some(Cluster {
            schema,
            ..cluster()
        });
        let state = State::restore(Version(1), cluster, vec![node(1)], vec![], vec![], vec![]);
        diagnosis::judge(&state, &heard, FEATURES, Timestamp(1)).len()
    };
    assert_eq!((reports(1), reports(2)), (0, 1));
    // The node itself knows it in any case.
    let own = diagnosis::own(&impaired, RuntimeKind::Docker);
    let what = own[0].what(&diagnosis::place(&node(1)));
    assert!(what.ends_with(") cannot save: read-only"), "{what}");
}

#[test]
fn a_node_that_returns_with_an_older_version_gets_no_tasks_until_it_is_upgraded() {
    let judge = |world: &mut World| {
        let heard = Heard {
            observations: (1..=3).map(|n| (node_id(n), Default::default())).collect(),
            ..Heard::default()
        };
        let commands = diagnosis::judge(&world.state, &heard, SOURCE_HASH, world.now);
        world.propose(commands);
        let problems = diagnosis::all(&world.state);
        problems.iter().map(ToString::to_string).collect::<Vec<_>>()
    };
    let global = ServiceSpec {
        name: "agent".to_owned(),
        mode: ServiceMode::Global {},
        ..spec("agent", 1)
    };
    let mut world = World::new(3);
    world.node_is(3, NodeState::Down);
    world.create(1, hashed());
    world.create(2, global);
    runs_schema(&mut world, 3, Cluster::SCHEMA - 1);
    assert_eq!(
        judge(&mut world),
        [
            "n3 (10.0.0.3) runs swarmlet 0.1.0, which does not support --lb-policy source-hash: \
             the node gets no new tasks; upgrade swarmlet on this node"
        ]
    );
    world.node_is(3, NodeState::Ready);
    world.settle();
    assert_eq!(world.spread()[2], 0);
    let more = super::check(&world.state, SOURCE_HASH, Asked::Service(&hashed()));
    assert_eq!(more, Ok(()), "the service can be scaled");

    runs_schema(&mut world, 3, Cluster::SCHEMA);
    assert_eq!(judge(&mut world), [""; 0]);
    world.settle();
    // The node gets the task that every node has. The other tasks already run elsewhere.
    assert_eq!(world.spread()[2], 1);
}

#[test]
fn facts_about_a_container_hold_back_no_status() {
    let mut world = World::new(1);
    world.create(1, spec("web", 1));
    world.settle();
    let task = world.members().remove(0);
    let mut plain = observed(&task, TaskState::Running);
    plain.container = Some(ContainerStatus::default());
    let mut status = plain.clone();
    status.container = Some(ContainerStatus {
        memory_kill: Some(Timestamp(1)),
        ..ContainerStatus::default().with_closed(&[80])
    });
    let first = Cluster {
        schema: 1,
        ..cluster()
    };
    let old = State::restore(Version(1), Some(first), vec![], vec![], vec![], vec![]);
    let waits = |status: &TaskStatus| {
        let report = Command::ReportTask {
            id: task.id.clone(),
            by: task.node.clone(),
            status: Box::new(status.clone()),
        };
        is_early(&old, FEATURES, Asked::Command(&report))
    };
    assert!(waits(&status) && !waits(&plain));
    assert_eq!(without_early_facts(&old, &status), plain);
    assert_eq!(without_early_facts(&world.state, &status), status);
}
