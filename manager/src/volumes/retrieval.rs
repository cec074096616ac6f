//! Gets data out of a backup without stopping a task: one path into its volume, or all of it to the client.

use std::io::{self, BufReader};

use swarmlet_core::model::{Operation, OperationAction as Action, OperationPhase as Phase};
use swarmlet_core::operations::live::{plan_export, plan_missing_files, plan_path_restore};
use swarmlet_proto::bulk::Outlet;
use swarmlet_proto::v1;
use swarmlet_proto::v1::volume_request::Kind;

use super::driver::new_operation;
use super::node::{any_copy, recorded};
use super::opened::{Opened, send};
use super::{
    Result, VolumeDone, VolumeError, Volumes, blocking, failed, file_count, named_node, size,
};

impl Volumes {
    /// Without a path in the request, it writes all files of the backup over those of the volume.
    pub(super) async fn restore_path(
        &self,
        asked: &v1::RestoreVolumeRequest,
        opened: Opened,
    ) -> Result<VolumeDone> {
        let (name, origin) = (&asked.name, opened.origin());
        if opened.is_dump() {
            return Err(failed(format_args!(
                "{origin} is the dump of a database, and has no single files: restore without --path, or get the dump with \
                 `swarmlet volume export {} >FILE`",
                asked.from.as_ref().unwrap_or(name)
            )));
        }
        if asked.node.is_some() || asked.load.is_some() || asked.load_with.is_some() {
            return Err(failed(
                "these files are restored in place: remove --node, --load and --load-with",
            ));
        }
        let state = self.free(name).await?;
        let (plan, home) = plan_path_restore(&state, name)?;
        let mut node = self.connect(&home.id).await?;
        let (what, remark) = match &asked.path {
            Some(path) => (
                format!("{:?} in volume {name}", String::from_utf8_lossy(path)),
                "",
            ),
            None => (
                format!("volume {name}"),
                " This volume has a driver or options, so files that the backup lacks stay.",
            ),
        };
        let wanted = v1::VolumePath {
            path: asked.path.clone().unwrap_or_default(),
            linked: asked.linked.clone(),
            overwrites: asked.replace,
            keeps_existing: false,
        };
        let found = node
            .ask(recorded(&state, name, Kind::HasPath(wanted.path.clone())))
            .await?;
        if found.exists && !asked.replace {
            return Err(VolumeError::Unconfirmed(format!(
                "This restores {what} from {origin}, and overwrites existing files with the same names. No other file \
                 changes, and no task stops."
            )));
        }
        let lock = self
            .begin(new_operation(plan, Operation::MAX_STOP)?)
            .await?;
        let request = v1::VolumeRequest {
            operation: lock.operation.id.to_string(),
            ..recorded(&state, name, Kind::RestorePath(wanted))
        };
        let restored = lock.run(send(&mut node, request, opened.content)).await?;
        // The result stands, even if the lock ends only with its lease.
        drop(lock.take(Action::Succeed, Phase::Succeeded).await);
        if let Some(linked) = restored.linked {
            return Err(VolumeError::Linked(linked));
        }
        let (files, bytes) = (file_count(restored.files), size(restored.bytes));
        Ok(VolumeDone::new(
            format!("Restored {what} from {origin}: {files}, {bytes}.{remark}"),
            Vec::new(),
        ))
    }

    /// Copies the files that a volume lacks from its unused copy on another node. No file changes, and no task stops.
    pub(super) async fn add_missing(&self, name: &str, from: &str) -> Result<VolumeDone> {
        let state = self.free(name).await?;
        let other = named_node(&state, from)?;
        let (plan, home, identity) = plan_missing_files(&state, name, other)?;
        let (mut source, mut target) = (
            self.connect(&other.id).await?,
            self.connect(&home.id).await?,
        );
        let lock = self
            .begin(new_operation(plan, Operation::MAX_STOP)?)
            .await?;
        let wanted = v1::VolumePath {
            keeps_existing: true,
            ..v1::VolumePath::default()
        };
        let restore = v1::VolumeRequest {
            operation: lock.operation.id.to_string(),
            ..recorded(&state, name, Kind::RestorePath(wanted))
        };
        let pack = v1::VolumeRequest {
            identity: Some(identity),
            ..any_copy(name, Kind::Pack(v1::VolumePack { stopped: true }))
        };
        source.send(pack).await?;
        let files = Box::new(source.link.input.reader());
        let added = lock.run(send(&mut target, restore, files)).await?;
        // The result stands, even if the lock ends only with its lease.
        drop(lock.take(Action::Succeed, Phase::Succeeded).await);
        let (files, bytes, host) = (file_count(added.files), size(added.bytes), &source.hostname);
        let summary = format!(
            "Added {files} ({bytes}) to volume {name} from its copy on {host}. After a power cut, the newest ones can be \
             empty. Check them, then delete that copy with `swarmlet volume rm --node {host} {name}`."
        );
        Ok(VolumeDone::new(summary, Vec::new()))
    }

    pub(super) async fn export(&self, opened: Opened, client: &Outlet) -> Result<VolumeDone> {
        // Without a quorum there is no lock, but no set is removed either.
        let lock = self
            .begin(new_operation(plan_export(), Operation::MAX_STOP)?)
            .await;
        let (origin, mut body) = (opened.origin(), client.writer());
        let content = if opened.is_dump() {
            "a dump"
        } else {
            "a tar archive"
        };
        let bytes = blocking(move || {
            let copied = io::copy(
                &mut BufReader::with_capacity(256 << 10, opened.content),
                &mut body,
            );
            copied.and_then(|_| body.finish()).map_err(failed)
        });
        let summary = format!("Exported {origin}: {content} of {}.", size(bytes.await?));
        if let Ok(lock) = lock {
            drop(lock.take(Action::Succeed, Phase::Succeeded).await);
        }
        Ok(VolumeDone::new(summary, Vec::new()))
    }
}
