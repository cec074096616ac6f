//! Replaces the backup key.
//!
//! ```text
//! any manager draws a key ─▶ the command prints it ─▶ the leader stores it in the group's parameter ─▶ log entry
//! ```
//!
//! # Invariants
//!
//! - A new key is random, because the old one opens backups with all secrets of the state. For the same reason it is not
//!   in the state before it is in use.
//! - A key contains its predecessors. The user and the parameter may therefore be ahead of the cluster, but not behind.
//! - A restore keeps the cluster's key. On a new host, it takes the key that the user gives.
//!
//! # Failures
//!
//! | event | effect |
//! |---|---|
//! | the key cannot be printed, or the parameter cannot be read or written | the old key stays in use |
//! | the command or the leader ends after the print | either key is in use; the printed one opens all backups |
//! | two commands at once | the later one fails before it writes the parameter |
//! | a backup is being written | it keeps the old key, so a set may have both |
//! | a former leader or a user writes an older key into the parameter | the leader corrects it within a minute |
//! | a manager runs an older version | refused |

use std::time::Duration;

use swarmlet_archive::sealed::Key;
use swarmlet_aws::{AwsError, Client, ClusterRecord};
use swarmlet_core::command::Command;
use swarmlet_core::model::BackupKey;
use swarmlet_core::schema::{self, Asked};
use swarmlet_core::state::State;
use tokio::sync::Mutex;
use tokio::time::timeout;
use tonic::Status;

use super::{RestoresService, sealed};
use crate::raft::Raft;
use crate::{propose, status};

/// The size of a standard parameter, which is enough for the last 54 keys. A backup of the cluster has the earlier ones.
const PARAMETER_BYTES: usize = 4096;

/// Less than a follower waits for the leader, so that the user learns the reason.
const SSM_WAIT: Duration = Duration::from_secs(4);

/// SSM has no conditional overwrite. Held across the calls, this gives the parameter the order of the log.
static TURN: Mutex<()> = Mutex::const_new(());

impl RestoresService {
    /// A successor of the backup key.
    pub(crate) fn draw_key(&self) -> Result<BackupKey, Status> {
        let state = self.raft.state();
        let key = Key::generate().succeeding(&sealed::key(&state)?);
        let text = key.to_text().to_string();
        let key = BackupKey { text };
        self.check_successor(&state, &key)?;
        Ok(key)
    }

    /// The leader's part. Returns whether the key has changed.
    pub(super) async fn replace_key(&self, key: BackupKey) -> Result<bool, Status> {
        let _turn = TURN.lock().await;
        let state = self.raft.linearizable().await;
        let state = state.map_err(|error| status::of_proposal(&error))?;
        store(&state, &self.check_successor(&state, &key)?).await?;
        let effect = propose::one(&self.raft, Command::ReplaceBackupKey(key)).await?;
        if effect.changed {
            tracing::info!("replaced the backup key");
        }
        Ok(effect.changed)
    }

    fn check_successor(&self, state: &State, key: &BackupKey) -> Result<Key, Status> {
        super::refuse_in_drill(state)?;
        let command = Command::ReplaceBackupKey(key.clone());
        if schema::is_early(state, self.features, Asked::Command(&command)) {
            return Err(Status::failed_precondition(
                "cannot replace the backup key while a manager runs an older version of swarmlet: finish the \
                 upgrade first",
            ));
        }
        if !key.text.ends_with(sealed::key(state)?.to_text().as_str()) {
            return Err(Status::aborted(
                "another command has just replaced the backup key: to print the new key that you must keep, run \
                 `swarmlet cluster backup-key`",
            ));
        }
        let parsed = key.text.parse::<Key>();
        parsed.map_err(|error| Status::invalid_argument(error.to_string()))
    }
}

/// Stores a key that has replaced another one again, if the group's parameter has lost it.
pub(crate) async fn repair_parameter(raft: &Raft) {
    let _turn = TURN.lock().await;
    let state = raft.state();
    if state.cluster().is_some_and(|it| it.backup_key.is_some())
        && let Ok(key) = sealed::key(&state)
        && let Err(error) = store(&state, &key).await
    {
        tracing::error!("{}", error.message());
    }
}

/// Succeeds once the group's parameter opens what `key` writes, or if there is no such parameter.
async fn store(state: &State, key: &Key) -> Result<(), Status> {
    let Some((name, record)) = ClusterRecord::of(state) else {
        return Ok(());
    };
    let calls = async {
        let (aws, _) = Client::of_instance().ok_or(AwsError::NoRole)?;
        let held = aws.backup_key(&name).await?;
        if held.is_none_or(|text| text.parse::<Key>().is_ok_and(|held| held.opens(key))) {
            return Ok(());
        }
        // This fails if the name now belongs to another cluster, whose key must stay.
        aws.publish_cluster(&name, &record).await?;
        let text = key.shortened(PARAMETER_BYTES).to_text();
        aws.store_backup_key(&name, &text).await
    };
    let reason = match timeout(SSM_WAIT, calls).await {
        Ok(Ok(())) => return Ok(()),
        Ok(Err(error @ AwsError::Denied { .. })) => {
            format!(
                "{error}; add the policy docs/aws/restore-policy.json to the managers' IAM role"
            )
        }
        Ok(Err(error)) => error.to_string(),
        Err(_) => "SSM is not responding: try again".to_owned(),
    };
    Err(Status::failed_precondition(format!(
        "the leader cannot update the backup key in the SSM parameter {}: {reason}",
        name.key_parameter()
    )))
}
