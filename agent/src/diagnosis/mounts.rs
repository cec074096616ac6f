//! Monitors the disks under the mounts of tasks.

use std::sync::Arc;
use std::time::Duration;

use rustix::fs::StatVfsMountFlags;
use swarmlet_core::diagnosis::{DiskSpace, is_full};
use swarmlet_core::model::{DiskUser, NodeId};
use swarmlet_proto::beat;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::runtime::Runtime;
use crate::runtime::volume::WrittenMount;

/// Interval of the checks, each of which lists all containers.
const INTERVAL: Duration = Duration::from_secs(10);

/// Maximum number of reported mounts. A node's list of problems must have room for others.
const MAX_FULL: usize = 10;

/// Starts looking for mounts whose disks are full, until `stop` is cancelled.
pub(super) fn start(
    runtime: Arc<dyn Runtime>,
    node: NodeId,
    stop: CancellationToken,
) -> watch::Receiver<Vec<DiskSpace>> {
    let (sender, receiver) = watch::channel(Vec::new());
    let work = async move {
        loop {
            // Without an answer, the last result stays.
            if let Ok(mounts) = runtime.written_mounts(&node).await {
                // A file server that hangs blocks this one thread, and no other check.
                if let Ok(found) = tokio::task::spawn_blocking(move || full(mounts)).await {
                    sender.send_replace(found);
                }
            }
            beat::next(INTERVAL).await;
        }
    };
    tokio::spawn(async move { stop.run_until_cancelled(work).await });
    receiver
}

fn full(mounts: Vec<WrittenMount>) -> Vec<DiskSpace> {
    let space = |mount: WrittenMount| {
        let found = rustix::fs::statvfs(&mount.path).ok()?;
        let is_writable = !found.f_flag.contains(StatVfsMountFlags::RDONLY);
        is_writable.then(|| DiskSpace {
            user: DiskUser::Mount,
            path: mount.source,
            free_bytes: found.f_bavail.saturating_mul(found.f_frsize),
            total_bytes: found.f_blocks.saturating_mul(found.f_frsize),
        })
    };
    let disks = mounts.into_iter().filter_map(space);
    disks.filter(is_full).take(MAX_FULL).collect()
}
