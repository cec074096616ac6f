//! A drill: a copy of a cluster that `cluster restore --drill` makes from a backup, and that affects nothing outside it.
//!
//! A drill has the identifier and the backup key of its origin, but its own root certificate. Nodes and join tokens of the
//! two are therefore strangers to each other. The root's name also tells each node that it is in a drill, before the node
//! has any state, and after each restart.
//!
//! | effect | what prevents it |
//! |---|---|
//! | writes at the destination | `Store` in `lib/aws` refuses them |
//! | changes at AWS, IAM roles, certificates, notifications | `lib/http-client` sends only requests that are marked as reads |
//! | contact with old nodes | [`begin`] removes them from the state |
//! | connections and DNS queries of tasks | every network is internal in the engine, and an agent starts no task outside one |
//! | shared storage, log drivers, Docker's socket | [`confine`], and `agent/src/runtime/docker/drill.rs` for host paths |
//! | scheduled jobs | [`triggers`](crate::triggers) ignores their schedules |
//! | data that was on a host before, or is left there | an agent uses only the volumes of its own drill, or of none |
//!
//! The first two rows hold for any code. Loops that write also ask for the [`State::writable_schedule`], but only to avoid errors.

use std::sync::Arc;

use crate::apply::apply;
use crate::command::{Command, Proposal};
use crate::model::{
    BackupKey, BackupSchedule, JobOutcome, JoinSecret, NodeId, PortMode, RootCa, Service, TaskSpec,
    Version, VolumeDriver,
};
use crate::rules::docker_socket;
use crate::rules::network::leads_outside;
use crate::state::State;
use crate::volumes::is_mounted;

/// The secrets that tell a drill from its origin.
#[derive(Debug, Clone)]
pub struct Credentials {
    /// A new root.
    pub root_ca: RootCa,
    /// For that root.
    pub worker_secret: JoinSecret,
    /// For that root.
    pub manager_secret: JoinSecret,
    /// The key of the origin, which may be derived from the origin's root.
    pub backup_key: BackupKey,
}

impl State {
    /// Whether the cluster is a [drill](self).
    #[must_use]
    pub fn is_drill(&self) -> bool {
        self.cluster().is_some_and(|cluster| cluster.is_drill)
    }

    /// The schedule of backups, unless the cluster only reads at its destination.
    #[must_use]
    pub fn writable_schedule(&self) -> Option<&BackupSchedule> {
        self.backup_schedule().filter(|_| !self.is_drill())
    }
}

/// Turns the state of a restore on a new host into that of a drill. `host` is that host's node.
#[must_use]
pub fn begin(mut state: State, host: &NodeId, credentials: Credentials) -> State {
    let Some(cluster) = state.cluster.as_mut().map(Arc::make_mut) else {
        return state;
    };
    cluster.is_drill = true;
    cluster.root_ca = credentials.root_ca;
    cluster.worker_secret = credentials.worker_secret;
    cluster.manager_secret = credentials.manager_secret;
    cluster.backup_key = Some(credentials.backup_key);
    (
        cluster.spec.aws,
        cluster.spec.scale_hosts,
        cluster.host_scaling,
    ) = (None, None, None);
    state.notifier = None;
    let now = state.time();
    for service in state.services.values_mut() {
        let runs = &mut Arc::make_mut(service).runs;
        (runs.queued, runs.requested) = (None, false);
        if let Some(run) = runs.history.last_mut().filter(|run| run.ended_at.is_none()) {
            (run.ended_at, run.outcome) = (Some(now), JobOutcome::Interrupted);
            "a drill continues no run".clone_into(&mut run.message);
        }
    }
    let old_nodes = state.nodes().filter(|node| node.id != *host);
    let removals = old_nodes.map(|node| Command::RemoveNode {
        id: node.id.clone(),
    });
    // No restore fetches them, so their tasks would wait for the old nodes.
    let mounted = state.volumes().filter(|it| is_mounted(&state, &it.name));
    let emptied = mounted.map(|volume| Command::RemoveVolume {
        name: volume.name.clone(),
    });
    let commands = removals.chain(emptied);
    let commands = commands.chain(state.services().filter_map(through_mesh));
    let proposal = Proposal::new(now, commands.collect());
    let index = Version(state.version().0 + 1);
    // The second service with the same host port is refused. It keeps its specification, and is not reachable.
    drop(apply(&mut state, index, &proposal));
    state
}

/// Moves the ports of a service into the ingress mesh, which needs a network of the cluster. The engine publishes no port
/// of an internal network. Changing a job would run it again.
fn through_mesh(service: &Service) -> Option<Command> {
    let mut spec = service.spec.clone();
    if leads_outside(&spec.task) {
        spec.task.networks.clear();
    }
    for port in spec.ports.iter_mut().filter(|port| port.published != 0) {
        port.mode = PortMode::Ingress;
    }
    (spec != service.spec && !spec.mode.is_job()).then(|| Command::UpdateService {
        id: service.id.clone(),
        expected: service.version,
        spec: Box::new(spec),
    })
}

/// Removes each way out of a drill from the specification that a node gets. The service keeps
/// these settings, so that its Compose file can be deployed as it is.
pub(crate) fn confine(spec: &mut TaskSpec) {
    if leads_outside(spec) {
        spec.networks.clear();
    }
    spec.log_driver = None;
    for container in &mut spec.containers {
        container.settings.aws_role = None;
        // The engine would start containers in any network for it.
        container.engine.settings.docker_socket = Some(false);
        container
            .mounts
            .retain(|mount| !docker_socket::PATHS.contains(&mount.source.as_str()));
        for mount in &mut container.mounts {
            mount.options.volume.driver = VolumeDriver::default();
        }
        if let Some(sidecar) = &mut container.sidecar {
            sidecar.log_driver = None;
        }
    }
}
