//! Ordinary nodes, clusters, services and mounts, for the tests and benchmarks of all crates.

use std::collections::BTreeMap;

use crate::model::{
    Availability, Cluster, ClusterId, ClusterSpec, ContainerSpec, JoinSecret, Mount, MountKind,
    MountOptions, Node, NodeDescription, NodeId, NodeSpec, NodeState, NodeStatus, Platform,
    Resources, Role, RootCa, RuntimeKind, ServiceMode, ServiceSpec, TaskSpec, Timestamp, Version,
};

/// A ready worker; the first byte of its identifier comes from its name.
pub fn node(name: &str, number: u8, cpus: u64, memory_bytes: u64) -> Node {
    Node {
        id: NodeId::from_random(u128::from(number)),
        version: Version(0),
        created_at: Timestamp(0),
        spec: NodeSpec {
            role: Role::Worker,
            availability: Availability::Active,
            labels: BTreeMap::new(),
        },
        description: NodeDescription {
            hostname: name.to_owned(),
            address: [10, 0, 0, number].into(),
            platform: Platform {
                os: "linux".to_owned(),
                arch: "amd64".to_owned(),
            },
            resources: Resources {
                nano_cpus: cpus * 1_000_000_000,
                memory_bytes,
                ..Resources::default()
            },
            generic_names: BTreeMap::new(),
            runtime: RuntimeKind::Docker,
            engine_version: "29.0".to_owned(),
            engine_labels: BTreeMap::new(),
            task_ports: (20_000, 29_999),
            daemon_ports: vec![2377, 2378],
            relay_port: 0,
            network_problem: String::new(),
            routes: Vec::new(),
            probe_port: 0,
            schema: Cluster::SCHEMA,
            program_version: "0.1.0".to_owned(),
        },
        status: NodeStatus {
            state: NodeState::Ready,
            message: String::new(),
            since: Timestamp(0),
        },
        manager: None,
        port_problems: Vec::new(),
        problems: Vec::new(),
        superseded: false,
        lifecycle: Default::default(),
    }
}

/// A cluster without anything that is secret.
pub fn cluster() -> Cluster {
    let secret = JoinSecret {
        salt: [0; 16],
        sha256: [0; 32],
    };
    Cluster {
        id: ClusterId::from_random(1),
        version: Version(0),
        created_at: Timestamp(0),
        spec: ClusterSpec::default(),
        root_ca: RootCa {
            certificate: Vec::new(),
            key: Vec::new(),
        },
        worker_secret: secret.clone(),
        manager_secret: secret,
        schema: Cluster::SCHEMA,
        next_raft_id: 1,
        incarnation: 0,
        removals: 0,
        unused_host_paths: Vec::new(),
        is_drill: false,
        recoveries: Vec::new(),
        host_scaling: None,
        is_backup_key_shown: false,
        backup_key: None,
        returning: None,
    }
}

/// A service with one replica of `whoami`.
pub fn spec(name: &str) -> ServiceSpec {
    ServiceSpec {
        name: name.to_owned(),
        mode: ServiceMode::Replicated { replicas: 1 },
        task: TaskSpec {
            containers: vec![ContainerSpec {
                image: "whoami".to_owned(),
                ..ContainerSpec::default()
            }],
            ..TaskSpec::default()
        }
        .into(),
        ..ServiceSpec::default()
    }
}

/// Mounts a volume at `/data`.
pub fn volume(name: &str) -> Mount {
    Mount {
        kind: MountKind::Volume,
        source: name.to_owned(),
        target: "/data".to_owned(),
        read_only: false,
        options: MountOptions::default(),
    }
}
