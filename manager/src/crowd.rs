//! Test states with many nodes that run one task each, to count what one change costs.

use swarmlet_core::apply::apply;
use swarmlet_core::command::{Command, Proposal};
use swarmlet_core::model::{
    NodeId, NodeState, Role, Service, ServiceId, ServiceMode, ServiceSpec, Task, TaskId, TaskState,
    TaskStatus, Timestamp, Version,
};
use swarmlet_core::state::State;

use crate::{access, ca};

/// One service with `count` tasks. Task and node have the same number.
pub(crate) fn crowd(count: u32) -> State {
    let spec = ServiceSpec {
        name: "ng".to_owned(),
        mode: ServiceMode::Replicated { replicas: count },
        ..ServiceSpec::default()
    };
    let service = Service {
        id: service_id(),
        version: Version(1),
        created_at: Timestamp(0),
        updated_at: Timestamp(0),
        spec: spec.clone(),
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
    };
    let task = |number: u32| Task {
        id: task_id(number),
        version: Version(1),
        service: service_id(),
        service_name: "ng".to_owned(),
        slot: number,
        home: None,
        node: Some(node_id(number)),
        generic_names: Default::default(),
        spec: spec.task.clone(),
        ports: Vec::new(),
        spec_version: Version(1),
        created_at: Timestamp(0),
        desired: TaskState::Running,
        status: TaskStatus {
            state: TaskState::Running,
            at: Timestamp(0),
            message: String::new(),
            error: None,
            container: None,
            ports: Vec::new(),
        },
        restart: Default::default(),
        private_ports: false,
        relayed_targets: Vec::new(),
        service_labels: Default::default(),
        moving: false,
        interruption: None,
        may_start_alone: None,
        succession: None,
        counts_starts: false,
        primary_check: None,
        dependencies: None,
        volume_identities: Default::default(),
        networks: Vec::new(),
        draining: None,
    };
    State::restore(
        Version(1),
        Some(ca::tests::cluster()),
        (1..=count)
            .map(|number| access::tests::node(number.into(), Role::Worker))
            .collect(),
        Vec::new(),
        vec![service],
        (1..=count).map(task).collect(),
    )
}

pub(crate) fn node_id(number: u32) -> NodeId {
    NodeId::from_random(number.into())
}

pub(crate) fn service_id() -> ServiceId {
    ServiceId::from_random(1)
}

pub(crate) fn task_id(number: u32) -> TaskId {
    TaskId::from_random(number.into())
}

/// The state after one more log entry.
pub(crate) fn after(state: &State, command: Command) -> State {
    let mut state = state.clone();
    let index = Version(state.version().0 + 1);
    let proposal = Proposal::new(Timestamp(index.0), vec![command]);
    for result in apply(&mut state, index, &proposal) {
        result.unwrap();
    }
    state
}

/// A command that stops a task.
pub(crate) fn stop(number: u32) -> Command {
    Command::SetDesired {
        id: task_id(number),
        desired: TaskState::Shutdown,
    }
}

/// A command that changes something else in the cluster.
pub(crate) fn lose(number: u32) -> Command {
    Command::ReportNode {
        id: node_id(number),
        state: NodeState::Unknown,
        message: "heartbeat failure".to_owned(),
    }
}
