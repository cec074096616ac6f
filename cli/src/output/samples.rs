//! Sample objects for output tests.

use std::collections::BTreeMap;

use swarmlet_core::model::{
    Availability, ContainerSpec, ManagerInfo, Node, NodeDescription, NodeId, NodeSpec, NodeState,
    NodeStatus, Platform, PortMode, PortSpec, Protocol, Resources, RestartHistory, Role,
    RuntimeKind, Service, ServiceId, ServiceMode, ServiceSpec, Task, TaskId, TaskSpec, TaskState,
    TaskStatus, Timestamp, Version,
};

/// The time of all samples, in milliseconds.
pub(crate) const NOW: Timestamp = Timestamp(1_000_000);

pub(crate) fn node(number: u128, hostname: &str, role: Role) -> Node {
    let address = format!("10.99.0.{number}");
    let manager = (role == Role::Manager).then(|| ManagerInfo {
        raft_id: 1,
        address: format!("{address}:2377").parse().unwrap(),
    });
    Node {
        id: NodeId::from_random(number << 100),
        version: Version(1),
        created_at: Timestamp(0),
        spec: NodeSpec {
            role,
            availability: Availability::Active,
            labels: BTreeMap::new(),
        },
        description: NodeDescription {
            hostname: hostname.to_owned(),
            address: address.parse().unwrap(),
            platform: Platform {
                os: "linux".to_owned(),
                arch: "amd64".to_owned(),
            },
            resources: Resources {
                nano_cpus: 2_000_000_000,
                memory_bytes: 4 << 30,
                ..Resources::default()
            },
            generic_names: BTreeMap::new(),
            runtime: RuntimeKind::Docker,
            engine_version: "20.10.24".to_owned(),
            engine_labels: BTreeMap::new(),
            task_ports: (20000, 29999),
            probe_port: 0,
            daemon_ports: vec![2377, 2378],
            relay_port: 0,
            network_problem: String::new(),
            routes: Vec::new(),
            schema: 1,
            program_version: "0.1.0".to_owned(),
        },
        status: NodeStatus {
            state: NodeState::Ready,
            message: String::new(),
            since: Timestamp(0),
        },
        manager,
        port_problems: Vec::new(),
        problems: Vec::new(),
        superseded: false,
        lifecycle: Default::default(),
    }
}

pub(crate) fn service(number: u128, name: &str, replicas: u32) -> Service {
    Service {
        id: ServiceId::from_random(number << 100),
        version: Version(1),
        created_at: Timestamp(0),
        updated_at: Timestamp(0),
        spec: ServiceSpec {
            name: name.to_owned(),
            mode: ServiceMode::Replicated { replicas },
            task: TaskSpec {
                containers: vec![ContainerSpec {
                    image: "whoami".to_owned(),
                    ..ContainerSpec::default()
                }],
                ..TaskSpec::default()
            }
            .into(),
            ports: vec![PortSpec {
                target: 80,
                published: 8080,
                protocol: Protocol::Tcp,
                mode: PortMode::Ingress,
                proxy_protocol: None,
                options: Default::default(),
                address: None,
            }],
            ..ServiceSpec::default()
        },
        spec_version: Version(1),
        previous_spec: None,
        update_status: None,
        rebalance: None,
        addresses: Vec::new(),
        waiting: false,
        gate: None,
        former_ports: None,
        prefers_start_first: false,
        has_slot_data: false,
        step_repeat: None,
        has_default_backups: false,
        is_retained: false,
        host_paths: Vec::new(),
        restored_volumes: Vec::new(),
        stack_rollback_version: None,
        restarts: swarmlet_core::model::ServiceRestarts::default(),
        primary: swarmlet_core::model::PrimaryStatus::default(),
        failed_requests: swarmlet_core::model::FailedRequests::default(),
        scaling: None,
        runs: Default::default(),
        removing: false,
    }
}

pub(crate) fn task(service: &Service, number: u128, slot: u32, state: TaskState) -> Task {
    Task {
        id: TaskId::from_random(number << 100),
        version: Version(1),
        service: service.id.clone(),
        service_name: service.spec.name.clone(),
        slot,
        home: None,
        node: None,
        generic_names: BTreeMap::new(),
        interruption: None,
        may_start_alone: None,
        succession: None,
        counts_starts: false,
        primary_check: None,
        dependencies: None,
        volume_identities: BTreeMap::new(),
        spec: service.spec.task.clone(),
        ports: service.spec.ports.clone(),
        spec_version: Version(1),
        created_at: Timestamp(u64::try_from(number).unwrap()),
        desired: TaskState::Running,
        status: TaskStatus {
            state,
            at: Timestamp(NOW.0 - 6000),
            message: String::new(),
            error: None,
            container: None,
            ports: Vec::new(),
        },
        restart: RestartHistory::default(),
        private_ports: false,
        relayed_targets: Vec::new(),
        service_labels: BTreeMap::new(),
        moving: false,
        networks: Vec::new(),
        draining: None,
    }
}
