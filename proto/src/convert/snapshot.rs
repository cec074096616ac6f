//! Encodes the whole state.

use prost::Message;
use swarmlet_core::model::{
    Blob, Certificate, Cluster, Deployment, Network, Node, NodeVolumes, Operation, Service,
    StackInstance, Staged, StoredFile, StoredImage, Task, Timestamp, Version, Volume,
};
use swarmlet_core::state::State;

use super::field::{Result, list, malformed, optional, within};
use super::shared::{SharedSpecs, pack_tasks};
use super::{Malformed, format_1};
use crate::v1;

/// Encodes a state. Equal states give equal bytes, so that a hash is enough to compare replicas: objects are
/// sorted by identifier, and maps by key.
#[must_use]
pub fn encode_snapshot(state: &State) -> Vec<u8> {
    let (tasks, specs) = pack_tasks(state.tasks());
    let snapshot = v1::Snapshot {
        version: state.version().0,
        cluster: state.cluster().map(Into::into),
        nodes: state.nodes().map(Into::into).collect(),
        networks: state.networks().map(Into::into).collect(),
        files: state.files().map(Into::into).collect(),
        images: state.images().map(Into::into).collect(),
        blobs: state.blobs().map(Into::into).collect(),
        volumes: state.volumes().map(Into::into).collect(),
        node_volumes: state.all_node_volumes().map(Into::into).collect(),
        operations: state.operations().map(Into::into).collect(),
        services: state.services().map(Into::into).collect(),
        tasks,
        specs,
        time_ms: state.time().0,
        notifier: state.notifier().map(Into::into),
        leader: state.leader().map(Into::into),
        backup_schedule: state.backup_schedule().map(Into::into),
        acme_account: state.acme_account().map(Into::into),
        certificates: state.certificates().map(Into::into).collect(),
        deployments: state.deployments().map(Into::into).collect(),
        stacks: state.stacks().map(Into::into).collect(),
        staged: state.all_staged().map(Into::into).collect(),
    };
    snapshot.encode_to_vec()
}

/// Decodes a state of any format.
///
/// # Errors
/// [`Malformed`] if the bytes are not a snapshot, or contain something that the model cannot represent.
pub fn decode_snapshot(bytes: &[u8]) -> Result<State> {
    let bytes = format_1::snapshot(bytes)?;
    let snapshot = v1::Snapshot::decode(&*bytes).map_err(|source| Malformed::Bytes {
        what: "snapshot",
        source,
    })?;
    let cluster = optional::<_, Cluster>("cluster", snapshot.cluster)?;
    let nodes: Vec<Node> = list("nodes", snapshot.nodes)?;
    let networks: Vec<Network> = list("networks", snapshot.networks)?;
    let files: Vec<StoredFile> = list("files", snapshot.files)?;
    let volumes: Vec<Volume> = list("volumes", snapshot.volumes)?;
    let node_volumes: Vec<NodeVolumes> = list("node_volumes", snapshot.node_volumes)?;
    let certificates: Vec<Certificate> = list("certificates", snapshot.certificates)?;
    let services: Vec<Service> = list("services", snapshot.services)?;
    let deployments: Vec<Deployment> = list("deployments", snapshot.deployments)?;
    let staged: Vec<Staged> = list("staged", snapshot.staged)?;
    let specs = SharedSpecs::read(snapshot.specs);
    let tasks = snapshot.tasks.into_iter().enumerate();
    let read = |(position, task)| {
        let read = specs.task(task);
        read.map_err(|error| within(&format!("tasks[{position}]"), error))
    };
    let tasks: Vec<Task> = tasks.map(read).collect::<Result<_>>()?;
    sorted("nodes", nodes.iter().map(|node| &node.id))?;
    sorted("networks", networks.iter().map(|network| &network.id))?;
    sorted("files", files.iter().map(|file| &file.id))?;
    sorted("volumes", volumes.iter().map(|volume| &volume.name))?;
    sorted("node_volumes", node_volumes.iter().map(|one| &one.node))?;
    sorted("certificates", certificates.iter().map(|one| &one.name))?;
    sorted("services", services.iter().map(|service| &service.id))?;
    sorted("tasks", tasks.iter().map(|task| &task.id))?;
    sorted("deployments", deployments.iter().map(|one| &one.id))?;
    sorted("staged", staged.iter().map(|one| &one.id))?;
    let version = Version(snapshot.version);
    let state = State::restore(version, cluster, nodes, networks, services, tasks);
    let leader = optional("leader", snapshot.leader)?;
    let state = state.with_files(files).with_volumes(volumes).led_by(leader);
    let state = state.with_node_volumes(node_volumes);
    let state = state.with_notifier(optional("notifier", snapshot.notifier)?);
    let state = state.with_backup_schedule(optional("backup_schedule", snapshot.backup_schedule)?);
    let operations: Vec<Operation> = list("operations", snapshot.operations)?;
    sorted("operations", operations.iter().map(|one| &one.id))?;
    let state = state.with_operations(operations);
    let images: Vec<StoredImage> = list("images", snapshot.images)?;
    let blobs: Vec<Blob> = list("blobs", snapshot.blobs)?;
    sorted("images", images.iter().map(StoredImage::reference))?;
    sorted("blobs", blobs.iter().map(|one| one.digest))?;
    let state = state.with_images(images, blobs);
    let account = optional("acme_account", snapshot.acme_account)?;
    let state = state.with_certificates(account, certificates);
    let state = state.with_deployments(deployments, staged);
    let stacks: Vec<StackInstance> = list("stacks", snapshot.stacks)?;
    sorted("stacks", stacks.iter().map(|stack| &stack.id))?;
    let state = state.with_stacks(stacks);
    Ok(state.at(Timestamp(snapshot.time_ms)))
}

/// If two objects had the same identifier, one of them would silently disappear when the state is restored.
fn sorted<T: Ord>(field: &str, ids: impl Iterator<Item = T>) -> Result<()> {
    if ids.is_sorted_by(|before, after| before < after) {
        return Ok(());
    }
    Err(malformed(field, "identifiers are not sorted or not unique"))
}
