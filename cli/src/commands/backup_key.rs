//! The key that opens the backups of a cluster.

use anyhow::Result;
use swarmlet_proto::v1;

use crate::client::{Client, call};
use crate::output::print;

/// Prints the key.
///
/// # Errors
/// An error for the user.
pub(crate) async fn show(client: &Client) -> Result<()> {
    let request = v1::ShowBackupKeyRequest::default();
    let answer = call(client.backups().show_backup_key(request)).await?;
    Ok(print(&format!("{}\n", answer.key))?)
}

/// Tells the user the key, unless a user has seen it before. Every command that writes or schedules backups ends with
/// this. A failure is only a warning, because the command has done its work.
pub(crate) async fn tell_once(client: &Client) {
    let request = v1::ShowBackupKeyRequest {
        only_first: true,
        is_for_program: false,
    };
    match call(client.backups().show_backup_key(request)).await {
        Ok(answer) if answer.key.is_empty() => {}
        Ok(answer) => crate::message::lines(&format!(
            "\nThis key opens all backups of this cluster:\n\n    {}\n\nKeep it outside the cluster: \
             a new host cannot restore a backup without it.\n`swarmlet cluster backup-key` shows it \
             again.",
            answer.key
        )),
        Err(error) => eprintln!(
            "WARNING: cannot tell whether you have the backup key ({error}): run `swarmlet cluster \
             backup-key` and keep the key outside the cluster"
        ),
    }
}
