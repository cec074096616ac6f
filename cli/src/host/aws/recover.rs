//! `join --aws NAME --restore-from s3://…`: a group that has lost all its managers comes back from its backup.
//!
//! The host that creates the cluster stores the backup key in the parameter `/swarmlet/NAME/backup-key`. Before each
//! attempt to join, a host takes these steps:
//!
//! 1. It asks EC2 about every manager in the cluster's parameter. Unless all are terminated, it joins as usual.
//! 2. It reads the key, and lets its daemon check the backup. A host that cannot restore makes no claim.
//! 3. It tries to create the first claim for this incarnation, `/swarmlet/NAME/restores/ROOT-INCARNATION-1`. If the
//!    holder of a claim is terminated, it tries the next number. If the holder runs, it waits.
//! 4. The holder reads the cluster's parameter again, and restores. As the leader of a later incarnation it rewrites the
//!    parameter, and the others join it.
//!
//! # Invariants
//!
//! - At most one running host holds a claim for an incarnation. No claim is ever changed, and none expires.
//! - Silence is never taken for a loss: a manager that is stopped, cut off or shutting down prevents the restore.
//! - EC2 may not know a new instance yet. An unknown one counts as terminated only if a parameter has named it for minutes.
//! - The backup must have the root in the cluster's parameter.
//!
//! # Failures
//!
//! | event | effect |
//! |---|---|
//! | the holder is terminated before it has rewritten the parameter | the next claim is free |
//! | it is terminated later, as the only manager | the steps begin again, for its incarnation |
//! | it is terminated after others have become managers | their leader continues with the volumes |
//! | only its command or its daemon ends | the command continues if it runs again; otherwise the launch hook times out, and the group terminates the host |
//! | the key or the backup is missing or damaged | all hosts say so and keep trying; none starts an empty cluster |
//! | a host has the role of workers | it cannot read the key, and waits |

use anyhow::{Context, Result, ensure};
use swarmlet_aws::{Client as Aws, ClusterName, ClusterRecord, Metadata};
use swarmlet_core::model::Location;
use swarmlet_proto::v1;

use crate::client::{Client, call, call_within};
use crate::commands::cluster_backup::DEADLINE;

/// A host whose cluster has lost all managers.
pub(super) struct Recovery<'a> {
    pub(super) name: &'a ClusterName,
    pub(super) from: &'a Location,
    pub(super) aws: &'a Aws,
    pub(super) metadata: &'a Metadata,
    pub(super) client: &'a Client,
}

impl Recovery<'_> {
    /// Restores the cluster of `lost` on this host.
    ///
    /// # Errors
    /// Why the host has to wait and try again.
    pub(super) async fn run(&self, lost: &ClusterRecord, host: v1::InitRequest) -> Result<()> {
        let (aws, name) = (self.aws, self.name);
        let key = aws.backup_key(name).await?.with_context(|| {
            let parameter = name.key_parameter();
            format!("cannot decrypt the backup, because the SSM parameter {parameter} does not exist: store the \
                 backup key in that parameter (see docs/reference/backups.md#automatic-restore-on-aws)")
        })?;
        let own = self.metadata.instance_id().await?;
        let request = v1::RestoreClusterRequest {
            location: self.from.to_string(),
            key,
            host: Some(host),
            root_digest: lost.root()?.to_vec(),
            instance: Some(own.clone()),
            zone: self.metadata.zone().await?,
            ..Default::default()
        };
        let dry_run = v1::RestoreClusterRequest {
            dry_run: true,
            ..request.clone()
        };
        call_within(DEADLINE, self.client.backups().restore_cluster(dry_run)).await?;
        let holder = aws.claim_restore(name, lost, &own).await?;
        ensure!(holder == own, "instance {holder} is restoring the cluster");
        // An earlier holder may have finished, and left other managers behind.
        let now = aws.find_cluster(name).await?;
        ensure!(
            now.as_ref() == Some(lost),
            "the cluster's SSM parameter has changed, so another host may have \
             restored the cluster"
        );
        let answer = call_within(DEADLINE, self.client.backups().restore_cluster(request)).await?;
        eprintln!("Restored the backup in {}:", answer.set);
        for change in &answer.changes {
            eprintln!("  {change}");
        }
        Ok(())
    }
}

/// Stores the key of a cluster that this host has created.
///
/// # Errors
/// The text says how to store it later.
pub(super) async fn store_key(name: &ClusterName, aws: &Aws, client: &Client) -> Result<()> {
    let stored = async {
        let request = v1::ShowBackupKeyRequest {
            only_first: false,
            is_for_program: true,
        };
        let key = call(client.backups().show_backup_key(request)).await?.key;
        anyhow::Ok(aws.store_backup_key(name, &key).await?)
    };
    stored.await.with_context(|| {
        format!(
            "the cluster runs, but cannot be restored from a backup until the backup key is in the SSM parameter {}, \
             encrypted with the KMS key {} (see docs/reference/backups.md#automatic-restore-on-aws)",
            name.key_parameter(),
            name.kms_alias()
        )
    })
}

/// Accepts only a bucket: the hosts' disks are lost with them.
///
/// # Errors
/// The text is no place in a bucket.
pub(super) fn check_bucket(flag: &str, place: Option<&Location>) -> Result<()> {
    if let Some(place) = place {
        ensure!(
            place.is_bucket(),
            "invalid {flag} {place}: expected s3://BUCKET/PREFIX"
        );
    }
    Ok(())
}
