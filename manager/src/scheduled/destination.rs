//! Looks at what the destination has. `backup_schedule/destination.rs` in `core` has the design.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use swarmlet_aws::store::Store;
use swarmlet_core::backup_schedule::{Mounts, Observation, due};
use swarmlet_core::backup_writers::Writer;
use swarmlet_core::model::{BackupSchedule, Location, Node};
use swarmlet_core::state::State;
use tokio::fs;
use tokio::sync::{Mutex, mpsc, oneshot};
use tokio::time::timeout;

use super::attempt::Failure;
use super::record::change;
use crate::leader::leads;
use crate::raft::Raft;

/// How long a command waits for a check. A destination that hangs must not stop `doctor`.
const CHECK_WAIT: Duration = Duration::from_secs(2);

/// Further commands do not wait for a check.
const MAX_WAITING: usize = 16;

/// Lets commands ask for a check. The task that makes the sets carries it out, so that no listing overlaps an attempt, and
/// a file server that hangs holds one thread.
#[derive(Clone)]
pub(crate) struct DestinationChecks {
    requests: mpsc::Sender<oneshot::Sender<()>>,
    /// An attempt holds it, and so does a user's removal of a set.
    pub(super) sets: Arc<Mutex<()>>,
}

/// The commands that wait for a check. Dropping a sender ends the wait.
pub(crate) struct CheckRequests {
    pub(super) waiting: mpsc::Receiver<oneshot::Sender<()>>,
    /// See [`DestinationChecks::sets`].
    pub(super) sets: Arc<Mutex<()>>,
}

impl DestinationChecks {
    pub(crate) fn new() -> (Self, CheckRequests) {
        let (requests, waiting) = mpsc::channel(MAX_WAITING);
        let sets = Arc::<Mutex<()>>::default();
        let checks = Self {
            requests,
            sets: sets.clone(),
        };
        (checks, CheckRequests { waiting, sets })
    }

    /// Returns when the state says what the destination has, or after a short wait.
    pub(super) async fn ask(&self, raft: &Raft) {
        let state = raft.state();
        // An attempt begins with a check.
        let is_idle = state.backup_schedule().is_some() && due(&state, raft.now()).is_none();
        let (done, finished) = oneshot::channel();
        if is_idle && leads(raft) && self.requests.try_send(done).is_ok() {
            // Without a result, the caller shows that of the last check.
            drop(timeout(CHECK_WAIT, finished).await);
        }
    }
}

/// Records what the destination has, and returns the mount point of a directory.
///
/// # Errors
/// The destination cannot be listed, or its mount is gone.
pub(super) async fn check(raft: &Raft, store: &Store) -> Result<Option<String>, Failure> {
    let state = raft.linearizable().await?;
    let Some(schedule) = state.backup_schedule() else {
        return Ok(None);
    };
    let mut found = look(raft, &state, store, &schedule.destination).await?;
    let other_writer_until = match schedule.gone_mount(&found) {
        Some(_) => None,
        None => {
            super::writers::exchange_signs(store, &state, schedule, &found.sets, raft.now()).await?
        }
    };
    Writer::of(&state).disown_foreign(&mut found.sets);
    let record = |mut known: Option<BackupSchedule>| {
        let is_same = |known: &&mut BackupSchedule| {
            known.destination == schedule.destination && known.last_good == schedule.last_good
        };
        if let Some(known) = known.as_mut().filter(is_same) {
            known.observe(&state, &found, raft.now());
            known.note_other_writer(other_writer_until);
        }
        Ok(known)
    };
    change(raft, record)
        .await
        .map_err(|status| status.message().to_owned())?;
    match schedule.gone_mount(&found) {
        Some(mount) => Err(unmounted(raft, &schedule.destination, mount).into()),
        None => Ok(found.mounts.as_ref().map(Mounts::current)),
    }
}

/// Lists the sets of the cluster. The error of a directory whose mount is gone counts as an empty list.
pub(super) async fn look(
    raft: &Raft,
    state: &State,
    store: &Store,
    destination: &Location,
) -> Result<Observation, Failure> {
    let (node, cluster) = own_node(raft, state)
        .zip(state.cluster())
        .ok_or("this manager is no longer in the cluster")?;
    let own = destination.join(cluster.id.as_str());
    let listed = store.sets(&own).await;
    let mut found = Observation {
        node: node.id.clone(),
        sets: Vec::new(),
        mounts: mounts(&own).await,
    };
    let mut schedule = state.backup_schedule().into_iter();
    match listed {
        Ok(sets) => found.sets = sets,
        Err(_) if schedule.any(|schedule| schedule.gone_mount(&found).is_some()) => {}
        Err(error) => return Err(error.into()),
    }
    Ok(found)
}

/// `None` for a bucket, and without `/proc`.
pub(super) async fn mounts(location: &Location) -> Option<Mounts> {
    let Location::Path(path) = location else {
        return None;
    };
    // This also triggers an automount, so it comes before the table is read.
    for ancestor in Path::new(path).ancestors() {
        if let Ok(directory) = fs::canonicalize(ancestor).await {
            let table = fs::read("/proc/self/mountinfo").await.ok()?;
            return Some(Mounts::parse(&String::from_utf8_lossy(&table), &directory));
        }
    }
    None
}

/// Whether a destination is a directory that does not exist yet. Scripts rely on its creation.
///
/// # Errors
/// The directory is missing where a mount is expected. The text continues "the leader".
pub(super) async fn is_new_directory(destination: &Location) -> Result<bool, String> {
    let Some(mounts) = mounts(destination).await else {
        return Ok(false);
    };
    let path = Path::new(destination.name());
    let mut existing = path;
    while let (Ok(false), Some(parent)) = (fs::try_exists(existing).await, existing.parent()) {
        existing = parent;
    }
    if existing != path && mounts.expects_mount(path, existing) {
        return Err(format!(
            "has no directory {destination}: correct the path, or mount a network file system there on every manager; \
             to create it on the leader's local disk, add --backup-accept-unmounted"
        ));
    }
    Ok(existing != path)
}

/// The error for a directory whose mount is gone.
pub(super) fn unmounted(raft: &Raft, destination: &Location, mount: &str) -> String {
    let state = raft.state();
    let host = own_node(raft, &state).map_or("the leader", |node| &node.description.hostname);
    format!(
        "{mount} is not mounted on {host}, so backups to {destination} would go to that host's local disk: mount it \
         again, or accept the local disk with `swarmlet cluster update --backup-accept-unmounted`; then run `swarmlet \
         cluster backups run`"
    )
}

fn own_node<'a>(raft: &Raft, state: &'a State) -> Option<&'a Node> {
    let mut nodes = state.nodes();
    nodes.find(|node| {
        node.manager
            .as_ref()
            .is_some_and(|manager| manager.raft_id == raft.raft_id())
    })
}
