//! The requests of a manager to a node about its volumes.

use std::io::{self, Read};

use swarmlet_core::model::{ErrorKind, NodeId, Operation, OperationKind, Task};
use swarmlet_core::operations::hostname;
use swarmlet_core::state::State;
use swarmlet_proto::bulk::{self, Link};
use swarmlet_proto::error_kind;
use swarmlet_proto::v1;
use swarmlet_proto::v1::volume_request::Kind;
use tokio_util::sync::DropGuard;

use super::{Result, VolumeError, Volumes, failed, size};

/// Space that a copy leaves free, so that the node's other tasks can still write.
pub(super) const RESERVE_BYTES: u64 = 128 << 20;

/// The payload of a request that has none.
pub(super) const NOTHING: v1::VolumeNothing = v1::VolumeNothing {};

/// A connection to a node. Dropping it also ends blocking code that uses a part of it.
pub(super) struct NodeLink {
    pub(super) hostname: String,
    pub(super) link: Link,
    _guard: DropGuard,
}

impl Volumes {
    pub(super) async fn connect(&self, node: &NodeId) -> Result<NodeLink> {
        let state = self.raft.state();
        let hostname = hostname(&state, node);
        if state.node(node).is_some_and(|it| it.description.schema < 2) {
            return Err(failed(format_args!(
                "the version of swarmlet on {hostname} cannot copy volumes: upgrade it"
            )));
        }
        let link = self.bulk.connect(node, &hostname).await?;
        Ok(NodeLink {
            hostname,
            _guard: link.guard(),
            link,
        })
    }
}

impl NodeLink {
    /// The output of the script that was just started, once it has succeeded.
    pub(super) async fn short_output(&mut self) -> Result<Vec<u8>> {
        // Room for the names of 100,000 segments of WAL.
        const MAX_BYTES: u64 = 4 << 20;
        let output = self.link.input.read_with(|body| {
            let mut output = Vec::new();
            body.take(MAX_BYTES)
                .read_to_end(&mut output)
                .map(|_| output)
        });
        let output = output
            .await
            .map_err(|error| blame(&self.hostname, &error))?;
        self.reply().await?;
        Ok(output)
    }

    pub(super) async fn send(&mut self, request: v1::VolumeRequest) -> Result<()> {
        let kind = Some(v1::bulk_request::Kind::Volume(request));
        let sent = self.link.output.send(&v1::BulkRequest { kind }).await;
        sent.map_err(|error| blame(&self.hostname, &error))
    }

    pub(super) async fn reply(&mut self) -> Result<v1::VolumeReply> {
        let reply = self.link.input.message().await;
        reply.map_err(|error| blame(&self.hostname, &error))
    }

    pub(super) async fn ask(&mut self, request: v1::VolumeRequest) -> Result<v1::VolumeReply> {
        self.send(request).await?;
        self.reply().await
    }

    /// Refuses data of this size if the disk that `staged` describes has no room for it.
    pub(super) fn check_room(&self, staged: &v1::VolumeReply, bytes: u64) -> Result<()> {
        match has_room(staged, bytes) {
            true => Ok(()),
            false => Err(VolumeError::Unsuitable(format!(
                "{} has {} free, but needs {} for the data and a reserve: free some space, or choose another node",
                self.hostname,
                size(staged.free_bytes),
                size(bytes.saturating_add(RESERVE_BYTES))
            ))),
        }
    }
}

pub(super) fn has_room(disk: &v1::VolumeReply, bytes: u64) -> bool {
    disk.free_bytes >= bytes.saturating_add(RESERVE_BYTES)
}

/// The warning for the backup of a volume with a mount inside.
pub(super) fn mount_warning(name: &str, found: &v1::VolumeReply) -> Option<String> {
    (!found.mounts.is_empty()).then(|| {
        format!(
            "volume {name} cannot be restored as a whole while something is mounted inside it, at {}: give that storage its \
             own volume or bind mount",
            found.mounts.join(", ")
        )
    })
}

/// Names the node in an error of its link.
pub(super) fn blame(hostname: &str, error: &io::Error) -> VolumeError {
    if bulk::is_broken(error) {
        return failed(format_args!("the connection to {hostname} broke"));
    }
    let reason = format!("on {hostname}: {error}");
    match error_kind::of_io(error).cloned() {
        Some(ErrorKind::SecondaryObjectsFailed { report }) => {
            VolumeError::SecondaryObjects { reason, report }
        }
        _ => failed(reason),
    }
}

/// A request about any volume of a name.
pub(super) fn any_copy(volume: &str, kind: Kind) -> v1::VolumeRequest {
    v1::VolumeRequest {
        kind: Some(kind),
        volume: volume.to_owned(),
        ..v1::VolumeRequest::default()
    }
}

/// A request that reads the recorded copy of a volume. Another volume of that name, such as an empty one, is refused.
pub(super) fn recorded(state: &State, volume: &str, kind: Kind) -> v1::VolumeRequest {
    let identity = state.volume(volume).and_then(|it| it.identity.clone());
    v1::VolumeRequest {
        identity: Some(identity.unwrap_or_default()),
        ..any_copy(volume, kind)
    }
}

/// A request about the data that an operation brings.
pub(super) fn staged(operation: &Operation, volume: &str, kind: Kind) -> v1::VolumeRequest {
    v1::VolumeRequest {
        operation: operation.id.to_string(),
        replaces: matches!(operation.kind, OperationKind::Restore | OperationKind::Move),
        keeps_replaced: operation.kept_as.is_some(),
        ..any_copy(volume, kind)
    }
}

/// A command for the first container of a task that mounts the volume.
pub(super) fn program(task: &Task, volume: &str, command: &str) -> v1::VolumeProgram {
    let mut parts = task.parts();
    let user = parts.find(|part| part.volumes().iter().any(|name| name == volume));
    v1::VolumeProgram {
        task_id: user.as_ref().unwrap_or(task).id.to_string(),
        command: command.to_owned(),
        stall_ms: 0,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::volumes::loading::failed_objects;

    #[tokio::test]
    async fn failed_objects_arrive_by_their_kind_or_in_the_words_of_version_0_4() {
        let kind = ErrorKind::SecondaryObjectsFailed {
            report: "view a".to_owned(),
        };
        for (sent, expected) in [
            (
                error_kind::io_error("other words".to_owned(), kind),
                Some("view a"),
            ),
            (
                io::Error::other("the load command ended with code 65: view a"),
                Some("view a"),
            ),
            (
                io::Error::other("the load command ended with code 1: view a"),
                None,
            ),
        ] {
            let (node, mut manager) = Link::pair();
            node.output.fail_with(&sent).await;
            let error = blame("host1", &manager.input.part().await.unwrap_err());
            assert_eq!(failed_objects(&error), expected);
            assert_eq!(error.to_string(), format!("on host1: {sent}"));
        }
    }
}
