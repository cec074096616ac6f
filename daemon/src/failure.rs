//! Why a daemon has ended, and the way out if its files are damaged. `doctor` reads both from a file.
//!
//! The advice never restores an old Raft log: its manager would forget votes and entries that it has acknowledged, and
//! could elect a leader that lacks them. The host joins as a new node instead. Each command is harmless when repeated:
//! `--if-broken` spares the new node, and the removal names the ID of the old one.

use std::path::Path;
use std::{fmt, fs};

use serde::{Deserialize, Serialize};
use swarmlet_manager::ManagerError;
use swarmlet_manager::raft::RaftError;
use swarmlet_proto::durable;
use swarmlet_proto::identity::IdentityError;

use crate::layout::Layout;

const LEAVE: &str = "run `swarmlet leave --force --if-broken`";

/// The error with which the daemon of a node has ended.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub struct DaemonFailure {
    /// The error with its causes.
    pub problem: String,
    /// The steps of the recovery, if the node can never start from its files.
    pub recovery: Option<String>,
}

impl DaemonFailure {
    /// The error of the last daemon of a data directory; `None` if the node has started since.
    pub fn last(layout: &Layout) -> Option<Self> {
        let text = fs::read(layout.daemon_error()).ok();
        serde_json::from_slice(&text.filter(|_| layout.has_node_files())?).ok()
    }

    /// Adds the recovery to an error of the daemon, if its kind needs one.
    pub fn of(layout: &Layout, error: &anyhow::Error) -> Self {
        let problem = format!("{error:#}");
        if let Some(failure) = error.downcast_ref::<Self>() {
            return failure.clone();
        }
        if let Some(IdentityError::Damaged { path, .. }) = error.downcast_ref() {
            return Self::damaged(layout, Path::new(path), problem);
        }
        let recovery = match error.downcast_ref() {
            Some(ManagerError::Raft(
                RaftError::Damaged { path, .. } | RaftError::Missing { path },
            )) => Some(recovery(layout, path)),
            Some(ManagerError::Raft(RaftError::Duplicate { .. })) => {
                Some(format!("on this host, {LEAVE}; then run `swarmlet join`"))
            }
            _ => None,
        };
        Self { problem, recovery }
    }

    /// The failure for a file that is damaged or missing.
    pub(crate) fn damaged(layout: &Layout, file: &Path, problem: String) -> Self {
        Self {
            problem,
            recovery: Some(recovery(layout, file)),
        }
    }

    /// A failure to write is only logged, because the daemon prints the same text.
    pub(crate) fn save(&self, layout: &Layout) {
        // systemd repeats a failed start every second.
        if !layout.has_node_files() || Self::last(layout).as_ref() == Some(self) {
            return;
        }
        let text = serde_json::to_vec(self).map_err(std::io::Error::other);
        if let Err(error) = text.and_then(|text| durable::replace(&layout.daemon_error(), &[&text]))
        {
            tracing::warn!(%error, "cannot record why the daemon ends");
        }
    }

    pub(crate) fn clear(layout: &Layout) {
        // Usually there is no such file.
        let _ = fs::remove_file(layout.daemon_error());
    }
}

impl fmt::Display for DaemonFailure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.problem)?;
        self.recovery
            .iter()
            .try_for_each(|recovery| write!(f, ": {recovery}"))
    }
}

/// The files cannot tell whether other managers exist, so a manager gets both ways.
fn recovery(layout: &Layout, file: &Path) -> String {
    let removal = layout.node_id().map_or(String::new(), |node| {
        format!("on a working manager, run `swarmlet node rm --force {node}`; ")
    });
    let rejoin = |role: &str| {
        format!(
            "to stop the tasks and keep all volumes, on this host {LEAVE}; note the node's labels and availability, \
             which a new node lacks; {removal}to print the command with which this host joins again, on a working \
             manager run `swarmlet join-token {role}`"
        )
    };
    let raft = layout.root().join("raft");
    if !raft.exists() && !file.starts_with(&raft) {
        return rejoin("worker");
    }
    let has_history = file.starts_with(&raft) && !file.ends_with("key");
    let copy = if has_history {
        ""
    } else {
        "put back a copy of only this file, which loses nothing; without a copy, "
    };
    format!(
        "if there are other managers, start all of them, and never restore an old copy of this data directory; only if \
         too few are left for a majority, accept the loss of changes that none of them has received, and on the one \
         with the highest AppliedIndex in `swarmlet info --format json` run `swarmlet init --force-new-cluster`; {}. If \
         this is the only manager, {copy}all changes of services, secrets, configs and nodes since the last cluster \
         backup are lost, but volumes keep their data; in that case, make sure that all workers are running, and \
         on this host {LEAVE}; then run `swarmlet cluster restore \
         --key-file KEY BACKUP`",
        rejoin("manager")
    )
}
