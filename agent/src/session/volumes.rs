//! Reports the engine's volumes, and removes those that a user wants removed.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use swarmlet_core::model::{VolumeList, VolumeRemoval};
use swarmlet_proto::v1;
use tokio::sync::watch;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::link::{Link, SessionError};
use crate::runtime::{Runtime, RuntimeError};

/// Interval of lists without an event, because events may be lost.
const INTERVAL: Duration = Duration::from_secs(30);

/// Time between two lists. A prune may cause one event per volume.
const PAUSE: Duration = Duration::from_millis(100);

/// Pause while the engine is away.
const RETRY: Duration = Duration::from_secs(1);

/// Sends the list at the start of a session and after each change, until the node leaves.
pub(super) async fn send_volumes(
    link: &Link,
    runtime: Arc<dyn Runtime>,
    mut removals: watch::Receiver<Vec<VolumeRemoval>>,
    farewell: &CancellationToken,
) -> SessionError {
    let mut events = runtime.volume_events().ready_chunks(1024);
    let mut refused = Vec::new();
    let mut sent = None;
    loop {
        let wanted = removals.borrow_and_update().clone();
        remove(&*runtime, wanted, &mut refused).await;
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
            Ok(()) = removals.changed() => false,
            () = sleep(wait) => false,
        };
        if has_ended {
            sleep(RETRY).await;
            events = runtime.volume_events().ready_chunks(1024);
        }
    }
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
