//! Carries out backups, restores and moves of volumes. `core/src/data/operations/mod.rs` has the design.
//!
//! ```text
//! backup    node ══ tar ══▶ this manager: compress, encrypt ══▶ client, or bucket
//! restore   client, or bucket ══▶ this manager: decrypt, verify ══ tar ══▶ node
//! move      source ══ tar ══▶ this manager ══▶ target
//! ```
//!
//! Any manager can drive an operation (`driver.rs`), so it does not depend on a leader that stays. The leader installs and
//! cleans up (`errands.rs`). Dropping the future of an operation aborts it, unless it is being installed.

mod backup;
mod differences;
mod driver;
mod errands;
mod live;
mod loading;
mod moving;
mod node;
mod opened;
mod preload;
mod primary;
mod restore;
mod retrieval;
mod safety_dump;
mod service;
mod stored;
mod wal;
mod work;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use swarmlet_archive::sealed::Key;
use swarmlet_core::losses::{PresentFiles, Request, assess};
use swarmlet_core::model::{Node, NodeId, Operation};
use swarmlet_core::operations::Refused;
use swarmlet_core::state::State;
use swarmlet_primitives::byte_size::decimal as size;
use swarmlet_proto::bulk::Outlet;
use swarmlet_proto::v1;
use tokio_util::sync::CancellationToken;
use tonic::Status;

pub(crate) use backup::ScheduledSet;
pub use backup::VolumeBackup;
pub(crate) use differences::open_stored;
pub use moving::VolumeMove;
pub(crate) use opened::lacks_load;
pub use restore::VolumeRestore;
pub(crate) use wal::{Latest, Offer};

use crate::bulk::BulkService;
use crate::control::resolve;
use crate::current::is_current;
use crate::dialer::Dialer;
use crate::raft::Raft;

/// Backs up, restores and moves volumes. Clones are handles to the same manager.
#[derive(Clone)]
pub struct Volumes {
    raft: Raft,
    dialer: Dialer,
    bulk: BulkService,
    key: KeyOf,
    stop: CancellationToken,
    /// How long operations wait for the work on their volumes.
    max_wait: Duration,
    /// The client that gets notes about the progress.
    client: Option<Outlet>,
    client_input: primary::ClientInput,
    /// Whether the user has seen the question about this request.
    is_answered: bool,
    /// Set if the request has named no backup. A primary may appear while the restore waits for its turn.
    latest_backup_at: std::sync::OnceLock<Option<swarmlet_core::model::Timestamp>>,
}

/// Why an operation did not succeed. The texts are complete, and meant for the user.
#[derive(Debug, thiserror::Error)]
pub enum VolumeError {
    /// Nothing has changed, because data would be replaced and the request does not allow that.
    #[error("{0}")]
    Unconfirmed(String),
    /// Nothing has changed, because several backups could be meant. It describes each by the name of its set.
    #[error("several backups match")]
    Undecided(BTreeMap<String, String>),
    /// Nothing has changed, because the path to restore has hard links to files below this path.
    #[error("the path has hard links")]
    Linked(Vec<u8>),
    /// A load command says that it has loaded all rows, but not all secondary objects.
    #[error("{reason}")]
    SecondaryObjects {
        /// The whole text.
        reason: String,
        /// The part of it that lists the objects.
        report: String,
    },
    /// The cause is not the backup: the node lacks disk space, or cannot run a default test restore.
    #[error("{0}")]
    Unsuitable(String),
    /// Any other reason.
    #[error("{0}")]
    Failed(String),
}

/// The result of an operation.
#[derive(Debug, Clone, Default)]
pub struct VolumeDone {
    /// One sentence for the user.
    pub summary: String,
    /// The services whose tasks were stopped, and now start again.
    pub services: Vec<String>,
    /// Where the manager has stored a backup.
    pub location: String,
    /// What the user should look at, such as the error output of a command.
    pub warnings: Vec<String>,
    /// Whether lost data is back in an earlier state than its last one. A warning has the reason.
    pub is_outdated: bool,
    /// The moment to which lost data has returned, or a bit earlier.
    pub data_at: Option<swarmlet_core::model::Timestamp>,
}

type Result<T> = std::result::Result<T, VolumeError>;

/// Gives the backup key. It is passed in, because the backups of the cluster depend on this module.
type KeyOf = fn(&State) -> std::result::Result<Key, Status>;

impl Volumes {
    pub(crate) fn new(
        raft: Raft,
        dialer: Dialer,
        bulk: BulkService,
        key: KeyOf,
        stop: CancellationToken,
    ) -> Self {
        Self {
            raft,
            dialer,
            bulk,
            key,
            stop,
            max_wait: swarmlet_core::operations::MAX_WAIT,
            client: None,
            client_input: primary::ClientInput::default(),
            is_answered: false,
            latest_backup_at: std::sync::OnceLock::new(),
        }
    }

    /// Tells what happens now. A client that does not read misses the note, and delays nothing.
    fn note(&self, text: String) {
        tracing::info!("{text}");
        self.tell(v1::volume_progress::Kind::Note(text));
    }

    /// Asks about the losses of a request, unless the user has agreed in advance. They are then only printed.
    fn confirm(&self, has_agreed: bool, request: &str, losses: &[String]) -> Result<()> {
        if !has_agreed && !losses.is_empty() {
            let question = format!("{request} {}", losses.join(" "));
            return Err(VolumeError::Unconfirmed(question.trim().to_owned()));
        }
        for loss in losses.iter().filter(|_| !self.is_answered) {
            self.note(loss.clone());
        }
        Ok(())
    }

    fn tell(&self, kind: v1::volume_progress::Kind) {
        if let Some(client) = &self.client {
            client.offer(&v1::VolumeProgress { kind: Some(kind) });
        }
    }

    /// The state to plan with. If it is outdated, `apply` refuses the plan.
    async fn current(&self) -> Arc<State> {
        if !is_current(&self.raft, &self.dialer).await {
            tracing::debug!("an operation is planned with a state that may be outdated");
        }
        self.raft.state()
    }
}

impl VolumeDone {
    fn new(summary: String, services: Vec<String>) -> Self {
        Self {
            summary,
            services,
            ..Self::default()
        }
    }
}

impl From<Status> for VolumeError {
    fn from(status: Status) -> Self {
        Self::Failed(status.message().to_owned())
    }
}

impl From<Refused> for VolumeError {
    fn from(refused: Refused) -> Self {
        failed(refused)
    }
}

/// The sentences about what a request loses.
fn losses(state: &State, request: Request<'_>) -> Result<Vec<String>> {
    let losses = assess(state, request).map_err(failed)?;
    Ok(losses.into_iter().map(|loss| loss.text).collect())
}

/// As [`losses`], for an operation whose target has `found` in a volume.
fn replaced_files(
    state: &State,
    operation: &Operation,
    volume: &str,
    found: &v1::VolumeReply,
) -> Result<Vec<String>> {
    let present = PresentFiles {
        volume,
        files: found.files,
        size: size(found.bytes),
    };
    losses(state, Request::ReplaceFiles(operation, &present))
}

fn failed(reason: impl ToString) -> VolumeError {
    VolumeError::Failed(reason.to_string())
}

/// Runs code that blocks.
async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T> + Send + 'static,
) -> Result<T> {
    tokio::task::spawn_blocking(work).await.map_err(failed)?
}

fn named_node<'a>(state: &'a State, name: &str) -> Result<&'a Node> {
    Ok(resolve::node(state, name)?)
}

/// The node of a plan that has one.
fn planned(node: Option<&NodeId>) -> Result<NodeId> {
    node.cloned()
        .ok_or_else(|| failed("the operation has no node"))
}

fn file_count(files: u64) -> String {
    format!("{files} file{}", if files == 1 { "" } else { "s" })
}

fn seconds(duration: Duration) -> String {
    format!("{:.1} s", duration.as_secs_f64())
}
