//! Reports the engine's volumes, stamps them, and removes those that a user wants removed.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use swarmlet_core::model::{ReportedVolume, VolumeList, VolumeRemoval};
use swarmlet_proto::v1;
use tokio::sync::watch;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::link::{Link, SessionError};
use crate::runtime::volume::write_stamp;
use crate::runtime::{Runtime, RuntimeError};

/// Interval of lists without an event, because events may be lost.
const INTERVAL: Duration = Duration::from_secs(30);

/// Time between two lists. A prune may cause one event per volume.
const PAUSE: Duration = Duration::from_millis(100);

/// Pause while the engine is away.
const RETRY: Duration = Duration::from_secs(1);

/// What the managers want done with the node's volumes.
#[derive(Clone, Default)]
pub(crate) struct Wanted {
    pub(super) removals: Vec<VolumeRemoval>,
    pub(super) stamps: Vec<ReportedVolume>,
}

/// Sends the list at the start of a session and after each change, until the node leaves.
pub(super) async fn send_volumes(
    link: &Link,
    runtime: Arc<dyn Runtime>,
    mut orders: watch::Receiver<Wanted>,
    farewell: &CancellationToken,
) -> SessionError {
    let mut events = runtime.volume_events().ready_chunks(1024);
    let mut refused = Vec::new();
    let mut sent = None;
    loop {
        let wanted = orders.borrow_and_update().clone();
        for copy in wanted.stamps {
            if let Err(error) = stamp(&*runtime, &copy).await {
                tracing::warn!(%error, volume = copy.name, "cannot stamp a volume");
            }
        }
        remove(&*runtime, wanted.removals, &mut refused).await;
        let mut wait = INTERVAL;
        match runtime.volumes().await {
            Ok(found) => {
                let list = VolumeList {
                    volumes: found.volumes.into_iter().map(|it| it.reported).collect(),
                    is_partial: found.is_partial,
                    refused: refused.clone(),
                };
                let list = list.bounded();
                if sent.as_ref() != Some(&list) && !farewell.is_cancelled() {
                    let message = v1::agent_message::Kind::Volumes((&list).into());
                    if let Err(error) = link.send(message).await {
                        return error;
                    }
                    // The engine's events begin only with the first wait for one, which is after this list.
                    if sent.replace(list).is_none() {
                        wait = RETRY;
                    }
                }
            }
            // The runtime has no volumes.
            Err(RuntimeError::Rejected(_)) => return std::future::pending().await,
            Err(error) => {
                tracing::debug!(%error, "cannot list the volumes");
                wait = RETRY;
            }
        }
        sleep(PAUSE).await;
        let has_ended = tokio::select! {
            event = events.next() => event.is_none(),
            Ok(()) = orders.changed() => false,
            () = sleep(wait) => false,
        };
        if has_ended {
            sleep(RETRY).await;
            events = runtime.volume_events().ready_chunks(1024);
        }
    }
}

async fn stamp(runtime: &dyn Runtime, wanted: &ReportedVolume) -> std::io::Result<()> {
    let found = runtime
        .volume(&wanted.name)
        .await
        .map_err(std::io::Error::other)?;
    let found =
        found.filter(|it| it.reported.identity == wanted.identity && it.reported != *wanted);
    let Some((data, stamp)) = found.and_then(|it| it.directory).zip(wanted.stamp.clone()) else {
        return Ok(());
    };
    tokio::task::spawn_blocking(move || write_stamp(&data, &stamp)).await?
}

/// Tries each request once. A later attempt could delete data when the user has long been told that it stays.
async fn remove(
    runtime: &dyn Runtime,
    wanted: Vec<VolumeRemoval>,
    refused: &mut Vec<VolumeRemoval>,
) {
    let key = |it: &VolumeRemoval| (it.name.clone(), it.requested);
    let asked: BTreeSet<_> = wanted.iter().map(key).collect();
    refused.retain(|it| asked.contains(&key(it)));
    for removal in wanted {
        if refused.iter().any(|it| key(it) == key(&removal)) {
            continue;
        }
        match runtime
            .remove_volume(&removal.name, &removal.identity)
            .await
        {
            Ok(()) => tracing::info!(
                volume = removal.name,
                "removed a volume at a user's request"
            ),
            Err(error) => refused.push(VolumeRemoval {
                error: error.to_string(),
                ..removal
            }),
        }
    }
}
