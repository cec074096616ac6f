//! The cluster, its managers and its schema.

use super::*;

/// A schema that this program does not know.
const NEXT: u32 = crate::model::Cluster::SCHEMA + 1;

#[test]
fn nothing_comes_before_the_cluster() {
    let mut state = State::default();
    let proposal = Proposal::new(
        Timestamp(1),
        vec![
            create(1, spec("ng", 1)),
            Command::InitCluster {
                cluster: Box::new(cluster()),
                node: Box::new(node(1)),
            },
            create(1, spec("ng", 1)),
        ],
    );
    let outcomes = apply(&mut state, Version(5), &proposal);
    assert_eq!(outcomes[0], Err(Rejection::NoCluster));
    assert_eq!(outcomes[1].as_ref().unwrap().len(), 2);
    assert_eq!(outcomes[2], Ok(vec![Changed::Service(service_id(1))]));
    assert_eq!(state.version(), Version(5));
    assert_eq!(state.cluster().unwrap().created_at, Timestamp(1));
}

#[test]
fn manager_numbers_are_given_out_once() {
    let mut world = World::new(2);
    let set = |number, raft_id: Option<u64>| Command::SetManager {
        id: node_id(number),
        manager: raft_id.map(|raft_id| ManagerInfo {
            raft_id,
            address: "10.0.0.1:2377".parse().unwrap(),
        }),
    };
    world.ok(set(1, Some(1)));
    assert_eq!(world.state.cluster().unwrap().next_raft_id, 2);
    assert_eq!(world.try_one(set(1, Some(1))), Ok(vec![]));
    world.refusal(set(2, Some(1)));
    world.ok(set(1, None));
    assert_eq!(
        world.refusal(set(1, Some(1))),
        "manager number 1 was already assigned"
    );
    world.ok(set(2, Some(7)));
    let mut third = node(3);
    third.manager = Some(ManagerInfo {
        raft_id: 7,
        address: "10.0.0.3:2377".parse().unwrap(),
    });
    world.refusal(Command::AddNode {
        node: Box::new(third.clone()),
    });
    third.manager.as_mut().unwrap().raft_id = 8;
    world.ok(Command::AddNode {
        node: Box::new(third),
    });
    assert_eq!(world.state.cluster().unwrap().next_raft_id, 9);
}

#[test]
fn the_schema_rises_once_every_manager_knows_it() {
    let mut world = World::new(1);
    world.ok(Command::SetManager {
        id: node_id(1),
        manager: Some(ManagerInfo {
            raft_id: 1,
            address: "10.0.0.1:2377".parse().unwrap(),
        }),
    });
    assert!(
        world
            .refusal(Command::RaiseSchema { schema: NEXT })
            .ends_with("does not support it")
    );
    let mut description = node(1).description;
    description.schema = NEXT;
    world.ok(Command::DescribeNode {
        id: node_id(1),
        description: Box::new(description),
    });
    world.ok(Command::RaiseSchema { schema: NEXT });
    assert!(
        world
            .refusal(Command::RaiseSchema { schema: NEXT - 1 })
            .contains(&format!("schema {NEXT} is in use"))
    );
}

#[test]
fn an_older_program_becomes_no_manager() {
    let mut world = World::new(1);
    let manager = |raft_id| ManagerInfo {
        raft_id,
        address: "10.0.0.1:2377".parse().unwrap(),
    };
    let described = |schema| NodeDescription {
        schema,
        ..node(1).description
    };
    world.ok(Command::RaiseSchema { schema: NEXT });
    let expected = format!(
        "{} cannot be a manager: its swarmlet supports schema {} of the cluster state, but schema {NEXT} \
         is in use: upgrade swarmlet on that node first",
        node(2).description.hostname,
        NEXT - 1
    );

    let mut joining = node(2);
    joining.manager = Some(manager(2));
    let refused = world.refusal(Command::AddNode {
        node: Box::new(joining.clone()),
    });
    assert_eq!(refused, expected);
    // A worker may join with an older program, and can be drained.
    joining.manager = None;
    world.ok(Command::AddNode {
        node: Box::new(joining),
    });
    world.availability(2, crate::model::Availability::Drain);
    let promoted = |world: &World| Command::UpdateNode {
        id: node_id(2),
        expected: world.state.node(&node_id(2)).unwrap().version,
        spec: NodeSpec {
            role: Role::Manager,
            ..node(2).spec
        },
    };
    assert_eq!(world.refusal(promoted(&world)), expected);
    let placed = || Command::SetManager {
        id: node_id(2),
        manager: Some(manager(2)),
    };
    assert_eq!(world.refusal(placed()), expected);

    world.ok(Command::DescribeNode {
        id: node_id(2),
        description: Box::new(described(NEXT)),
    });
    world.ok(promoted(&world));
    world.ok(placed());
}

#[test]
fn settings_secrets_and_nodes_change_by_command() {
    let mut world = World::new(2);
    let secret = JoinSecret {
        salt: [1; 16],
        sha256: [2; 32],
    };
    world.ok(Command::RotateJoinSecret {
        role: Role::Worker,
        secret: secret.clone(),
    });
    let cluster = world.state.cluster().unwrap().clone();
    assert_eq!(cluster.join_secret(Role::Worker), &secret);
    assert_ne!(cluster.join_secret(Role::Manager), &secret);
    let mut settings = cluster.spec.clone();
    settings.task_history_limit = 1;
    let stale = Command::UpdateCluster {
        expected: Version(1),
        spec: settings.clone(),
    };
    assert_eq!(world.refusal(stale), "update out of sequence");
    world.ok(Command::UpdateCluster {
        expected: cluster.version,
        spec: settings,
    });
    assert_eq!(world.state.cluster().unwrap().spec.task_history_limit, 1);

    world.pass(Duration::from_secs(1));
    world.node_is(2, NodeState::Unknown);
    let since = world.state.node(&node_id(2)).unwrap().status.since;
    world.pass(Duration::from_secs(1));
    world.node_is(2, NodeState::Unknown);
    assert_eq!(world.state.node(&node_id(2)).unwrap().status.since, since);
    let mut description = node(2).description;
    description.resources = Resources::default();
    world.ok(Command::DescribeNode {
        id: node_id(2),
        description: Box::new(description.clone()),
    });
    let described = Command::DescribeNode {
        id: node_id(2),
        description: Box::new(description),
    };
    assert_eq!(world.try_one(described), Ok(vec![]));
    assert!(
        world
            .refusal(Command::AddNode {
                node: Box::new(node(2))
            })
            .ends_with("already exists")
    );
}

#[test]
fn the_last_manager_stays_one() {
    let mut world = World::new(2);
    let role = |world: &World, number: u8, role: Role| {
        let node = world.state.node(&node_id(number)).unwrap();
        Command::UpdateNode {
            id: node.id.clone(),
            expected: node.version,
            spec: NodeSpec {
                role,
                ..node.spec.clone()
            },
        }
    };
    world.ok(role(&world, 1, Role::Manager));
    let refused = world.try_one(role(&world, 1, Role::Worker));
    assert_eq!(refused, Err(Rejection::LastManager));
    world.ok(role(&world, 2, Role::Manager));
    world.ok(role(&world, 1, Role::Worker));
}

#[test]
fn a_backup_key_is_replaced_only_by_one_that_contains_it() {
    let mut world = World::new(1);
    let replace = |text: &str| {
        let text = text.to_owned();
        Command::ReplaceBackupKey(crate::model::BackupKey { text })
    };
    for text in ["KEY-B,KEY-A", "KEY-B,KEY-A", "KEY-C,KEY-B,KEY-A"] {
        world.ok(replace(text));
    }
    for stale in ["KEY-B,KEY-A", "KEY-D,KEY-B,KEY-A"] {
        assert_eq!(world.refusal(replace(stale)), "update out of sequence");
    }
    assert!(!format!("{:?}", world.state.cluster()).contains("KEY-"));
}
