//! `cluster restore` on a host whose daemon may not run yet.

use std::path::Path;

use anyhow::Result;
use clap::{Args, FromArgMatches};
use swarmlet_proto::v1;

use crate::args::ClusterRestoreArgs;
use crate::args::host::DaemonFlags;
use crate::commands::cluster_backup;
use crate::host::{membership, start};

/// Starts the daemon as `init` does, with the settings of the environment, and restores the cluster.
///
/// # Errors
/// An error for the user.
pub(crate) async fn run(
    args: &ClusterRestoreArgs,
    request: v1::RestoreClusterRequest,
    socket: &Path,
) -> Result<()> {
    let command = DaemonFlags::augment_args(clap::Command::new("swarmlet"));
    let matches = command.try_get_matches_from(["swarmlet"])?;
    let mut flags = DaemonFlags::from_arg_matches(&matches)?;
    flags.note_written(&matches);
    let (client, started) = start::ensure(socket, &flags).await?;
    let restored = cluster_backup::restore(args, request, &client).await;
    membership::undo_start(restored, started, &client, socket).await
}
