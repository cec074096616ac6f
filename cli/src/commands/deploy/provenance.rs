//! What a command records about itself in the history: when it began, and which code it deploys.

use std::path::Path;
use std::process::Stdio;
use std::time::{Duration, Instant};

use swarmlet_core::model::{DeploymentId, Provenance, Timestamp};
use swarmlet_proto::v1;
use tokio::process::Command;

use crate::client::{Client, ClientError, call, repeat};
use crate::progress;

/// How long Git may compare files. A deployment does not depend on its answer.
const GIT_LIMIT: Duration = Duration::from_secs(10);

/// The provenance of a command, without a commit. The clocks of clients differ, so the time is the leader's, minus what
/// the command has spent on its files and its connection.
///
/// # Errors
/// The cluster cannot be reached.
pub(crate) async fn of_command(
    began: Instant,
    message: Option<&str>,
    client: &Client,
) -> Result<Provenance, ClientError> {
    let asked = repeat(async || {
        let spent = began.elapsed();
        let answer = call(client.control().judge(v1::JudgeRequest::default())).await?;
        Ok(Timestamp(answer.now_ms).before(spent))
    });
    Ok(Provenance {
        began_at: match asked.await {
            Err(ClientError::Unsupported(_)) => None,
            time => Some(time?),
        },
        message: message.unwrap_or_default().trim().to_owned(),
        ..Provenance::default()
    })
}

/// The commit of a directory, and whether its work tree differs. `None` without Git, a repository or a commit.
pub(super) async fn commit(directory: &Path) -> Option<(String, bool)> {
    let mut git = Command::new("git");
    // Under sudo, a refreshed index would belong to root.
    git.args(["--no-optional-locks", "-c", "core.fsmonitor=", "status"]);
    // A build also gets the files that Git does not track.
    git.args(["--porcelain=v2", "--branch", "--untracked-files=normal"]);
    git.current_dir(directory)
        .stdin(Stdio::null())
        .kill_on_drop(true);
    let output = tokio::time::timeout(GIT_LIMIT, git.output())
        .await
        .ok()?
        .ok()?;
    let status = String::from_utf8_lossy(&output.stdout);
    let commit = status
        .lines()
        .find_map(|line| line.strip_prefix("# branch.oid "))?;
    let is_dirty = status.lines().any(|line| !line.starts_with('#'));
    (commit != "(initial)").then(|| (commit.to_owned(), is_dirty))
}

/// Warns if the cluster has dropped the message of a deployment that has started.
pub(crate) async fn check_message(id: &DeploymentId, sent: &Provenance, client: &Client) {
    if !sent.message.is_empty()
        && let Ok(stored) = progress::look(client, id).await
        && stored.provenance.message.is_empty()
    {
        eprintln!("warning: --message is not recorded: upgrade every manager to version 0.3");
    }
}
