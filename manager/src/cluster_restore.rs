//! What a daemon asks its manager about backups of the cluster. `cluster_backup/mod.rs` has the design.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use std::{fs, io};

use swarmlet_archive::sealed::Subject;
use swarmlet_aws::store::{Store, StoreError};
use swarmlet_core::backup_sets::{self, Item};
use swarmlet_core::command::Command;
use swarmlet_core::images::backups::Supply;
use swarmlet_core::model::{BackupKey, Location, ManagerInfo, Node, NodeId, StackChange};
use swarmlet_core::random::Random;
use swarmlet_core::restore::{self, Plan};
use swarmlet_core::schema::{self, Asked};
use swarmlet_core::state::State;
use swarmlet_proto::identity::Identity;
use swarmlet_proto::transport::IdentityStore;
use swarmlet_proto::{durable, v1};
use tokio::task::spawn_blocking;
use tokio::time::timeout;
use tonic::Status;

use crate::cluster_backup::{self, Backup, BackupSource, Relay};
use crate::current::{catch_up, is_current};
use crate::dialer::Dialer;
use crate::error::ManagerError;
use crate::manager::{Manager, ManagerConfig, open_raft};
use crate::membership::{BootstrapRequest, first_identity, first_node};
use crate::raft::{self, RaftError};
use crate::{clock, named_object, random, status};

/// The number of replaced states that a manager keeps. It is enough to undo a few mistakes in a row.
const KEPT: usize = 5;

/// How long a restore waits for the leader's state.
const CURRENT_WAIT: Duration = Duration::from_secs(5);

/// What the user wants of a restore on the same cluster.
#[derive(Debug, Clone)]
pub enum RestoreMode {
    /// Only lists the changes.
    DryRun,
    /// Restores if the dry run would still give this answer.
    Confirmed(Box<v1::RestoreClusterResponse>),
    /// Restores.
    Unasked,
}

impl Manager {
    /// The backup key; `None` if it is wanted only for the first time, and a user has seen it before.
    ///
    /// # Errors
    /// This manager has no state yet.
    pub async fn show_backup_key(
        &self,
        request: v1::ShowBackupKeyRequest,
    ) -> Result<Option<String>, Status> {
        let has_leader = is_current(self.raft(), &self.inner.dialer).await;
        let state = self.state();
        let key = cluster_backup::key(&state)?;
        let was_shown = state.cluster().is_some_and(|it| it.is_backup_key_shown);
        // Without a leader, or during an upgrade, the key is shown once more.
        if has_leader
            && !was_shown
            && !request.is_for_program
            && let Err(error) = self.relay().propose(&Command::ShowBackupKey).await
        {
            tracing::info!(%error, "cannot record that a user has seen the backup key");
        }
        Ok((!request.only_first || !was_shown).then(|| key.to_text().to_string()))
    }

    /// Returns a successor of the backup key, without any effect.
    ///
    /// # Errors
    /// This manager has no state yet, or another one runs an older version.
    pub async fn draw_backup_key(&self) -> Result<BackupKey, Status> {
        // The leader refuses the successor of an outdated key.
        is_current(self.raft(), &self.inner.dialer).await;
        self.restores().draw_key()
    }

    /// Seals further backups with a key from [`draw_backup_key`](Self::draw_backup_key).
    ///
    /// # Errors
    /// The key has changed since, the group's parameter cannot get it, or there is no leader.
    pub async fn use_backup_key(&self, key: BackupKey) -> Result<(), Status> {
        let command = Command::ReplaceBackupKey(key);
        self.relay().propose(&command).await?;
        // The user's next backup takes the key from this manager's state.
        is_current(self.raft(), &self.inner.dialer).await;
        Ok(())
    }

    /// Backs up the cluster into a bucket with its images, or else into the answer.
    ///
    /// # Errors
    /// This manager has no state yet, or the bucket fails.
    pub async fn save(&self, bucket: Option<Location>) -> Result<v1::SaveClusterResponse, Status> {
        let is_stale = !is_current(self.raft(), &self.inner.dialer).await;
        let state = self.state();
        let id = state.cluster().ok_or_else(status::not_leader)?.id.clone();
        let sealed = seal(state.clone()).await?;
        let answer = v1::SaveClusterResponse {
            bytes: sealed.len() as u64,
            is_stale,
            ..Default::default()
        };
        let Some(bucket) = bucket else {
            return Ok(v1::SaveClusterResponse { sealed, ..answer });
        };
        let target = backup_sets::target(&bucket, &id, clock::now(), &Item::Cluster);
        let failed = |error: StoreError| Status::failed_precondition(error.to_string());
        let store = Store::from_environment();
        let key = cluster_backup::key(&state)?;
        let checked = named_object::check_replaceable(&store, &bucket, key, Subject::Cluster);
        checked.await.map_err(failed)?;
        // The state is worth having even if the images fail, as they may when most hosts are lost.
        let saved = self.inner.images().save(&store, &state, &target).await;
        store.put_bytes(&target, &sealed).await.map_err(failed)?;
        let location = target.to_string();
        let warnings = match saved.map_err(|error| {
            format!("{location} contains the cluster's state, but not all its images: {error}")
        }) {
            Ok(lost) => lost,
            Err(text) if is_stale => vec![text],
            Err(text) => return Err(Status::failed_precondition(text)),
        };
        Ok(v1::SaveClusterResponse {
            location,
            warnings,
            has_images: true,
            ..answer
        })
    }

    /// Returns the running cluster to one of its backups. The state that this replaces is saved in `keep_in`.
    ///
    /// # Errors
    /// The backup cannot be used, or the cluster has no leader. The text says if the outcome is unknown.
    pub async fn restore(
        &self,
        source: BackupSource,
        mode: RestoreMode,
        sent_blobs: &[String],
        keep_in: &Path,
    ) -> Result<v1::RestoreClusterResponse, Status> {
        let backup = Backup::open_own(source, &self.state()).await?;
        let supply = backup.supply(&self.state(), sent_blobs).await?;
        let (state, plan) = self.plan_restore(&backup, &supply).await?;
        let answer = v1::RestoreClusterResponse {
            changes: plan.changes,
            is_drill: state.is_drill(),
            ..backup.summary()
        };
        match mode {
            RestoreMode::DryRun => return Ok(answer),
            RestoreMode::Confirmed(confirmed) => check_confirmed(&answer, &confirmed)?,
            RestoreMode::Unasked => {}
        }
        if plan.commands.is_empty() {
            return Ok(answer);
        }
        let replaced = keep(state, keep_in.to_owned()).await?;
        self.carry_out(&plan.commands, &backup, &supply).await?;
        tracing::warn!(backup = %backup.time, changes = ?answer.changes, "restored the cluster");
        let replaced = replaced.display().to_string();
        Ok(v1::RestoreClusterResponse { replaced, ..answer })
    }

    async fn plan_restore(
        &self,
        backup: &Backup,
        supply: &Supply,
    ) -> Result<(Arc<State>, Plan), Status> {
        let request = v1::ReadVersionRequest::default();
        let current = catch_up(self.raft(), &self.inner.dialer, request);
        let current = timeout(CURRENT_WAIT, current).await;
        current.map_err(|_| status::not_leader())??;
        let state = self.state();
        let seed = random::bits().map_err(status::of_randomness)?;
        let mut random = Random::new((seed >> 64) as u64);
        let plan = restore::plan(&state, &backup.state, supply, &mut random)
            .map_err(|error| Status::failed_precondition(status::chain(&error)))?;
        for command in &plan.commands {
            let Command::StageChange { change, .. } = command else {
                continue;
            };
            let asked = match &**change {
                StackChange::PutService { spec, .. } => Asked::Service(spec),
                StackChange::PutNetwork { spec, .. } => Asked::Network(spec),
                _ => continue,
            };
            schema::check(&state, self.restores().features, asked)
                .map_err(|error| status::of_feature(&error))?;
        }
        Ok((state, plan))
    }

    async fn carry_out(
        &self,
        commands: &[Command],
        backup: &Backup,
        supply: &Supply,
    ) -> Result<(), Status> {
        let relay = self.relay();
        for command in commands {
            let Err(error) = relay.propose(command).await else {
                continue;
            };
            let (reason, is_last) = (error.message(), matches!(command, Command::Restore(_)));
            // A leader that was lost may have committed the last command, whose repetition is then refused.
            let outcome = match self.plan_restore(backup, supply).await {
                Ok((_, rest)) if rest.commands.is_empty() => return Ok(()),
                Err(_) if is_last => "the restore may still take effect: run the command again",
                _ => "nothing has changed",
            };
            if let Some(Command::Restore(last)) = commands.last() {
                let id = last.id.clone();
                // Staged changes also expire.
                let _ = relay.propose(&Command::DiscardStaged { id }).await;
            }
            let text = format!("the restore has failed ({reason}); {outcome}");
            return Err(Status::failed_precondition(text));
        }
        Ok(())
    }

    /// How far a restore on a new host has got.
    #[must_use]
    pub fn returning(&self) -> v1::ListReturningResponse {
        let failures = &self.inner.return_failures;
        failures.progress(&self.state(), self.raft().now())
    }

    fn relay(&self) -> Relay {
        Relay {
            own: self.restores(),
            dialer: Dialer::new(self.identities().clone()),
        }
    }

    /// Starts a new incarnation of a cluster from its backup, with this node as its only manager. The settings in
    /// `request` are not used. `instance` is the node's EC2 instance with its zone. The caller must store the returned
    /// identity.
    ///
    /// # Errors
    /// [`ManagerError`]. If the log is already in use, the node belongs to a cluster.
    pub async fn from_backup(
        config: ManagerConfig,
        request: BootstrapRequest,
        backup: &Backup,
        instance: Option<(String, String)>,
    ) -> Result<(Self, Identity), ManagerError> {
        let cluster = backup.state.cluster();
        let cluster = cluster.ok_or(restore::RestoreError::NoCluster)?;
        let (raft_id, address) = (cluster.next_raft_id, config.address);
        let mut node = first_node(&config, &request, NodeId::from_random(random::bits()?));
        node.manager = Some(ManagerInfo { raft_id, address });
        if let Some((instance, zone)) = instance {
            node.lifecycle.instance = Some(instance);
            node.spec.labels.insert(Node::ZONE.to_owned(), zone);
        }
        let drill = backup
            .is_drill
            .then(|| cluster_backup::drill_credentials(cluster));
        let (drill, host) = (drill.transpose()?, node.id.clone());
        let root = drill
            .as_ref()
            .map_or(&cluster.root_ca, |drill| &drill.root_ca);
        let identity = first_identity(root, &cluster.id, &host)?;
        let identities = IdentityStore::new(identity.clone())?;
        let prefix = backup.prefix.as_ref().map(ToString::to_string);
        let names: Vec<String> = backup.volumes.keys().cloned().collect();
        let set = prefix.as_deref().map(|prefix| (prefix, &names[..]));
        let mut state = restore::on_new_host(&backup.state, node, set, clock::now())?;
        if let Some(credentials) = drill {
            state = swarmlet_core::drill::begin(state, &host, credentials);
        }

        // An empty log with a vote, which the snapshot then replaces as in any disaster recovery.
        let empty = open_raft(&config, &identities, raft_id).await?;
        let elected = empty.bootstrap(address).await;
        empty.shutdown().await;
        drop(empty);
        elected?;
        let dir = config.raft(raft_id).dir;
        let written = spawn_blocking(move || raft::start_from(&dir, raft_id, address, &state));
        let written = written.await;
        written.map_err(|error| RaftError::Failed(error.to_string()))??;
        Ok((Self::open(config, identities, raft_id).await?, identity))
    }
}

impl Backup {
    /// The part of a restore's answer that describes the backup.
    #[must_use]
    pub fn summary(&self) -> v1::RestoreClusterResponse {
        let cluster = self.state.cluster();
        v1::RestoreClusterResponse {
            cluster_id: cluster.map(|it| it.id.to_string()).unwrap_or_default(),
            time_ms: self.time.0,
            set: self.set.iter().map(ToString::to_string).collect(),
            ..Default::default()
        }
    }
}

/// Refuses a restore that differs from the one that the user has confirmed.
///
/// # Errors
/// The cluster has changed, or a newer backup has appeared.
pub fn check_confirmed(
    answer: &v1::RestoreClusterResponse,
    confirmed: &v1::RestoreClusterResponse,
) -> Result<(), Status> {
    if answer == confirmed {
        return Ok(());
    }
    Err(Status::aborted(
        "the cluster or the newest backup changed while you were confirming, so nothing was restored: run the command \
         again",
    ))
}

async fn seal(state: Arc<State>) -> Result<Vec<u8>, Status> {
    let written = spawn_blocking(move || cluster_backup::write(&state, Vec::new())).await;
    match written.map_err(io::Error::other).flatten() {
        Ok((sealed, _)) => Ok(sealed),
        Err(error) => Err(Status::internal(format!("cannot make the backup: {error}"))),
    }
}

/// Saves a state that is about to be replaced, and removes the oldest ones.
async fn keep(state: Arc<State>, dir: PathBuf) -> Result<PathBuf, Status> {
    // Versions only grow, unlike clocks.
    let path = dir.join(format!("{:012}.backup", state.version().0));
    let (sealed, file) = (seal(state).await?, path.clone());
    let saved = spawn_blocking(move || {
        durable::private_directory(&dir)?;
        durable::replace(&file, &[&sealed])?;
        let files = fs::read_dir(&dir)?.flatten();
        let mut files: Vec<PathBuf> = files.map(|entry| entry.path()).collect();
        files.sort();
        files.iter().rev().skip(KEPT).try_for_each(fs::remove_file)
    });
    match saved.await.map_err(io::Error::other).flatten() {
        Ok(()) => Ok(path),
        Err(error) => Err(Status::failed_precondition(format!(
            "cannot save the present state in {} ({error}), so nothing was restored: check the \
             manager's disk",
            path.display()
        ))),
    }
}
