//! The key that opens the backups of a cluster.

use std::io::{self, IsTerminal, Write};
use std::time::Duration;

use anyhow::{Context, Result};
use swarmlet_archive::sealed::Key;
use swarmlet_proto::v1;

use crate::client::{Client, call, call_within};
use crate::output::print;
use crate::waiting::Wait;

/// Longer than a manager tries to reach a leader, and the leader to reach SSM.
const USE_DEADLINE: Duration = Duration::from_secs(30);

/// Prints the key.
///
/// # Errors
/// An error for the user.
pub(crate) async fn show(client: &Client) -> Result<()> {
    let request = v1::ShowBackupKeyRequest::default();
    let answer = call(client.backups().show_backup_key(request)).await?;
    Ok(print(&format!("{}\n", answer.key))?)
}

/// Prints a new key, and only then puts it to use. `manager/src/cluster_backup/rotation.rs` has the design.
///
/// # Errors
/// An error for the user.
pub(crate) async fn rotate(client: &Client) -> Result<()> {
    let request = v1::ShowBackupKeyRequest {
        only_first: false,
        is_for_program: true,
    };
    let present = call(client.backups().show_backup_key(request)).await?.key;
    let drawn = call(
        client
            .backups()
            .draw_backup_key(v1::DrawBackupKeyRequest {}),
    )
    .await;
    // After a refusal, too: the shell may already have emptied the user's only key file.
    hand_over(drawn.as_ref().map_or(&present, |key| &key.text))
        .context("cannot print the new backup key, so the old key was not replaced")?;
    let key = drawn.context("the backup key was not replaced")?;
    let _wait = Wait::at_most(USE_DEADLINE, "the change of the backup key");
    let used = call_within(USE_DEADLINE, client.backups().use_backup_key(key)).await;
    used.context(
        "the cluster did not confirm the new backup key; keep the printed key, which also decrypts all earlier \
         backups",
    )?;
    crate::message::lines(
        "Replaced the backup key. Keep the new key outside the cluster: it decrypts all backups, including earlier \
         ones.\nThe old key still decrypts the earlier backups, including the secrets and the root key in them.",
    );
    Ok(())
}

/// Unlike [`print`], this fails if the reader of a pipe has ended.
fn hand_over(key: &str) -> io::Result<()> {
    let mut stdout = io::stdout().lock();
    writeln!(stdout, "{key}")?;
    stdout.flush()?;
    // Terminals and pipes refuse this.
    let _ = rustix::fs::fsync(&stdout);
    Ok(())
}

/// The key for the program's own use. The user has not seen it afterwards.
pub(super) async fn fetch(client: &Client) -> Result<Key> {
    let request = v1::ShowBackupKeyRequest {
        only_first: false,
        is_for_program: true,
    };
    let answer = call(client.backups().show_backup_key(request)).await?;
    Ok(answer.key.parse()?)
}

/// Tells the user the key, unless a user has seen it before. Every command that writes or schedules backups ends with
/// this. A failure is only a warning, because the command has done its work.
pub(crate) async fn tell_once(client: &Client) {
    // Some CI systems give their jobs a terminal, and log it.
    if !io::stderr().is_terminal() || std::env::var_os("CI").is_some() {
        let found = client.cluster().await;
        if found
            .ok()
            .is_none_or(|(cluster, _)| cluster.is_backup_key_unsaved)
        {
            crate::message::lines(
                "A new host cannot restore a backup without the backup key: run `swarmlet cluster backup-key`, and keep \
                 the key outside the cluster.",
            );
        }
        return;
    }
    let request = v1::ShowBackupKeyRequest {
        only_first: true,
        is_for_program: false,
    };
    match call(client.backups().show_backup_key(request)).await {
        Ok(answer) if answer.key.is_empty() => {}
        Ok(answer) => crate::message::lines(&format!(
            "\nThis key decrypts all backups of this cluster:\n\n    {}\n\nKeep it outside the cluster: a new host \
             cannot restore a backup without it.\nTo show it again, run `swarmlet cluster backup-key`.",
            answer.key
        )),
        Err(error) => eprintln!(
            "WARNING: cannot check whether you have seen the backup key ({error}): keep the key outside the cluster; \
             to print it, run `swarmlet cluster backup-key`"
        ),
    }
}
