//! In a cluster of `join --aws`, the leader publishes the managers and finds terminated hosts. No other work waits for this.

use std::collections::BTreeMap;
use std::time::Duration;

use swarmlet_aws::{Client, ClusterRecord};
use swarmlet_core::model::NodeId;
use swarmlet_core::notices;
use swarmlet_proto::beat;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use crate::cluster_backup;
use crate::leader::{self, leads};
use crate::raft::Raft;

/// How often the state is compared with what AWS was told.
const ROUND: Duration = Duration::from_millis(500);

/// How often an unchanged parameter is checked. A user may have deleted it.
const CHECK: Duration = Duration::from_secs(60);

/// Pause after a failed call. The limits of AWS apply to the whole account.
const RETRY: Duration = Duration::from_secs(10);

/// The longest pause between two questions about an instance. It may be stopped for months.
const ASK_AT_LEAST: Duration = Duration::from_secs(600);

pub(crate) async fn run(raft: Raft, stop: CancellationToken) {
    if let Some((client, _)) = Client::of_instance() {
        let work = async { tokio::join!(publish(&raft, client), find_terminated(&raft, client)) };
        stop.run_until_cancelled(work).await;
    }
}

/// Keeps the managers in the cluster's parameter up to date.
async fn publish(raft: &Raft, client: &Client) {
    let (mut published, mut at) = (None, Instant::now());
    loop {
        beat::next(ROUND).await;
        let Some((name, record)) = ClusterRecord::of(&raft.state()).filter(|_| leads(raft)) else {
            published = None;
            continue;
        };
        if published.as_ref() == Some(&record) && at.elapsed() < CHECK {
            continue;
        }
        match client.publish_cluster(&name, &record).await {
            Ok(()) => {
                (published, at) = (Some(record), Instant::now());
                cluster_backup::repair_parameter(raft).await;
            }
            Err(error) => {
                tracing::error!(%error, "cannot publish the managers: new hosts may not find this cluster");
                published = None;
                sleep(RETRY).await;
            }
        }
    }
}

/// Asks EC2 whether hosts that are down were terminated. Waiting 10 minutes for each manager could cost the quorum.
async fn find_terminated(raft: &Raft, client: &Client) {
    let mut paused: BTreeMap<NodeId, Instant> = BTreeMap::new();
    loop {
        beat::next(ROUND).await;
        paused.retain(|_, until| *until > Instant::now());
        let state = raft.state();
        let down = state.nodes().filter(|node| {
            notices::terminated(&state, node).is_some() && !paused.contains_key(&node.id)
        });
        let down = down.filter_map(|node| Some((node, node.lifecycle.instance.as_ref()?)));
        let Some((node, instance)) = down
            .max_by_key(|(node, _)| node.manager.is_some())
            .filter(|_| leads(raft))
        else {
            continue;
        };
        let pause = (raft.now().since(node.status.since) / 4).clamp(RETRY, ASK_AT_LEAST);
        paused.insert(node.id.clone(), Instant::now() + pause);
        match client.is_terminated(instance).await {
            Ok(false) => {}
            Ok(true) => {
                let decisions = Vec::from_iter(notices::terminated(&state, node));
                match leader::propose(raft, &state, decisions).await {
                    Ok(0) => {}
                    Ok(_) => drop(paused.remove(&node.id)),
                    Err(error) => {
                        tracing::warn!(instance, %error, "cannot record a termination yet");
                    }
                }
            }
            Err(error) => {
                tracing::warn!(instance, %error, "cannot tell whether an instance was terminated")
            }
        }
    }
}
