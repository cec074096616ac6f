//! `leave`, which with `--force` also works if the daemon cannot start.

use std::path::{Path, PathBuf};

use anyhow::{Result, bail};
use swarmlet_daemon::{DEFAULT_DATA_DIR, DaemonFailure, Layout};
use swarmlet_proto::v1;

use super::install::{earlier_nodes, settings};
use super::membership::request_leave;
use crate::args::DEFAULT_SOCKET;
use crate::args::host::LeaveArgs;
use crate::client::{Client, ClientError, call};
use crate::output::print;

const NOT_BROKEN: &str = "the node of this host is not known to be broken, so nothing was changed: to check it, run \
    `swarmlet doctor`";

/// Removes this node from its cluster.
///
/// # Errors
/// An error for the user.
pub(super) async fn run(args: &LeaveArgs, socket: &Path) -> Result<()> {
    let variable = std::env::var_os("SWARMLET_DATA_DIR").map(PathBuf::from);
    let layout = variable
        .or_else(|| installed_data_dir(socket))
        .map(Layout::new);
    if let Err(error) = through_daemon(args, socket).await {
        let Some(layout) = layout.filter(|_| args.force) else {
            return Err(error);
        };
        // A daemon that cannot start answers for a moment at each attempt.
        if !is_broken(&layout) {
            if !matches!(error.downcast_ref(), Some(ClientError::NoDaemon(_))) {
                return Err(error);
            }
            if args.if_broken && layout.load()?.is_some() {
                bail!(NOT_BROKEN);
            }
        }
        let notes = earlier_nodes::search(&layout)?.leave().await?;
        if notes.is_empty() {
            return Err(error);
        }
        for note in notes {
            eprintln!("{note}");
        }
    }
    Ok(print("Node left the swarm.\n")?)
}

/// The data directory of the installed daemon; `None` if the socket belongs to another node, such as one of the demo.
pub(super) fn installed_data_dir(socket: &Path) -> Option<PathBuf> {
    let setting = |name, default: &str| {
        PathBuf::from(settings::of_daemon(name).as_deref().unwrap_or(default))
    };
    (socket == setting("SWARMLET_SOCKET", DEFAULT_SOCKET))
        .then(|| setting("SWARMLET_DATA_DIR", DEFAULT_DATA_DIR))
}

async fn through_daemon(args: &LeaveArgs, socket: &Path) -> Result<()> {
    let client = Client::connect(socket).await?;
    if args.if_broken && client.info().await?.state != "inactive" {
        let diagnosis = call(client.local().diagnose(v1::DiagnoseRequest {})).await?;
        if diagnosis.expelled.is_empty() {
            bail!(NOT_BROKEN);
        }
    }
    request_leave(v1::LeaveRequest { force: args.force }, &client, socket).await
}

fn is_broken(layout: &Layout) -> bool {
    let failure = match layout.load() {
        Ok(_) => DaemonFailure::last(layout),
        Err(error) => Some(DaemonFailure::of(layout, &error)),
    };
    failure.is_some_and(|failure| failure.recovery.is_some())
}
