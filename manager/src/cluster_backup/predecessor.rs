//! Keeps a restore on a new host apart from the cluster that made the backup, which may still run.
//!
//! Only a manager's certificate below the backup's root proves that it runs. Silence, a stranger at an old address, another
//! cluster and a drill prove nothing. A manager that is not found here meets the restored cluster at the destination: see
//! [`swarmlet_core::backup_writers`].

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

use futures_util::{StreamExt, future, stream};
use swarmlet_aws::{Client, ClusterRecord};
use swarmlet_core::drill::Credentials;
use swarmlet_core::model::{BackupKey, Cluster, Role};
use swarmlet_core::state::State;
use swarmlet_proto::identity::DRILL_ROOT;
use swarmlet_proto::token::ca_digest;
use swarmlet_proto::transport::pinned_channel;
use tokio::time::timeout;
use tonic::Status;

use super::Backup;
use crate::ca::{named_root, secret};
use crate::clock;
use crate::error::ManagerError;

/// Each lost host takes the whole time limit of a connection, and a socket.
const PROBES_AT_ONCE: usize = 256;

/// A restore must also work while AWS or the destination does not answer.
const LOOKUP_WAIT: Duration = Duration::from_secs(10);

impl Backup {
    /// Refuses to replace a cluster that still has a manager, even one without a quorum.
    ///
    /// # Errors
    /// The address of that manager, and the alternatives.
    pub async fn refuse_running_cluster(&self) -> Result<(), Status> {
        let Some(cluster) = self.state.cluster() else {
            return Ok(());
        };
        let digest = ca_digest(&cluster.root_ca.certificate);
        let mut addresses = possible_managers(&self.state);
        // An old backup may know none of the present nodes.
        let newest = async { timeout(LOOKUP_WAIT, self.newest()).await.ok().flatten() };
        let (published, newest) = tokio::join!(published_managers(&self.state), newest);
        addresses.extend(published.unwrap_or_default());
        addresses.extend(
            newest
                .iter()
                .flat_map(|newest| possible_managers(&newest.state)),
        );
        let probe =
            |address| async move { pinned_channel(address, digest).await.ok().map(|_| address) };
        let probes = stream::iter(addresses)
            .map(probe)
            .buffer_unordered(PROBES_AT_ONCE);
        let Some(address) = probes.filter_map(future::ready).next().await else {
            return Ok(());
        };
        Err(Status::failed_precondition(format!(
            "cluster {} still has a manager at {address}, so nothing was restored: to test the backup, add --drill; to \
             replace the cluster with the backup, first stop swarmlet on all its managers; if that manager has lost its \
             quorum, and has run since {}, keep its newer state: on its host run `swarmlet init --force-new-cluster`",
            cluster.id, self.time
        )))
    }
}

/// A worker may have been promoted since the backup. It then most likely has the port of another manager. One that
/// an earlier recovery has left behind manages nothing.
fn possible_managers(state: &State) -> BTreeSet<SocketAddr> {
    let managers = state
        .nodes()
        .filter_map(|node| Some(node.manager.as_ref()?.address));
    let mut addresses = BTreeSet::from_iter(managers);
    for port in BTreeSet::from_iter(addresses.iter().map(SocketAddr::port)) {
        addresses.extend(
            state
                .nodes()
                .filter(|node| !node.superseded)
                .map(|node| SocketAddr::new(node.description.address, port)),
        );
    }
    addresses
}

/// A group may have replaced all hosts since the backup. Its parameter names the present managers.
async fn published_managers(state: &State) -> Option<Vec<SocketAddr>> {
    let ((name, _), (aws, _)) = (ClusterRecord::of(state)?, Client::of_instance()?);
    let record = timeout(LOOKUP_WAIT, aws.find_cluster(&name))
        .await
        .ok()?
        .ok()??;
    Some(Vec::from_iter(
        record.managers.iter().map(|manager| manager.address),
    ))
}

/// Refuses a command about future backups. Users would take its success for a change of the real cluster.
pub(crate) fn refuse_in_drill(state: &State) -> Result<(), Status> {
    match state.is_drill() {
        true => Err(Status::failed_precondition(
            "this cluster is a drill, which makes no backups: run the command in the real cluster",
        )),
        false => Ok(()),
    }
}

/// The secrets for a drill of this cluster.
pub(crate) fn drill_credentials(origin: &Cluster) -> Result<Credentials, ManagerError> {
    let root_ca = named_root(DRILL_ROOT, &origin.id, clock::date())?;
    let first_key = || BackupKey {
        text: super::sealed::derive(&origin.root_ca.key)
            .to_text()
            .to_string(),
    };
    Ok(Credentials {
        worker_secret: secret::rotate(&root_ca, Role::Worker)?,
        manager_secret: secret::rotate(&root_ca, Role::Manager)?,
        root_ca,
        backup_key: origin.backup_key.clone().unwrap_or_else(first_key),
    })
}
