//! The manager of a node: its settings, its files and its port.

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Context, Result};
use swarmlet_manager::{Manager, ManagerConfig};
use swarmlet_proto::transport::{IdentityStore, serve};
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;

use crate::layout::Layout;
use crate::record::NodeRecord;

/// The context of an error of [`listen`].
#[derive(Debug, thiserror::Error)]
#[error("cannot listen on {0} for other nodes (choose another address with --listen-addr)")]
pub(crate) struct ClusterPortUnavailable(SocketAddr);

/// Opens the manager on disk, if the node is one.
pub(crate) async fn open_manager(
    layout: &Layout,
    record: &NodeRecord,
    identities: &IdentityStore,
) -> Result<Option<Manager>> {
    let Some(raft_id) = record.raft_id else {
        return Ok(None);
    };
    let config = ManagerConfig {
        expect_log: record.votes,
        ..manager_config(layout, record)
    };
    Ok(Some(
        Manager::open(config, identities.clone(), raft_id).await?,
    ))
}

pub(crate) fn manager_config(layout: &Layout, record: &NodeRecord) -> ManagerConfig {
    let (shortest, longest) = record.settings.raft_election_ms;
    ManagerConfig {
        heartbeat: Duration::from_millis(record.settings.raft_heartbeat_ms),
        election: (
            Duration::from_millis(shortest),
            Duration::from_millis(longest),
        ),
        incarnation: record.incarnation,
        ..ManagerConfig::new(layout.root().to_owned(), record.advertise)
    }
}

/// Binds the cluster port.
pub(crate) async fn listen(address: SocketAddr) -> Result<TcpListener> {
    TcpListener::bind(address)
        .await
        .context(ClusterPortUnavailable(address))
}

/// Serves the manager on the cluster port until `stop`.
pub(super) fn serve_manager(manager: &Manager, listener: TcpListener, stop: &CancellationToken) {
    let serving = serve(
        listener,
        manager.identities().clone(),
        manager.routes(),
        stop.clone().cancelled_owned(),
    );
    tokio::spawn(async move {
        if let Err(error) = serving.await {
            tracing::error!(
                error = format!("{:#}", anyhow::Error::new(error)),
                "the cluster port failed"
            );
        }
    });
}
