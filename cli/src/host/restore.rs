//! `cluster restore` on a host whose daemon may not run yet.

use std::path::Path;

use anyhow::{Result, anyhow};
use clap::{Args, FromArgMatches};
use swarmlet_proto::v1;

use crate::args::ClusterRestoreArgs;
use crate::args::host::DaemonFlags;
use crate::commands::cluster_backup;
use crate::host::{membership, start};

/// Starts the daemon as `init` does, with the settings of the environment, and restores the cluster.
///
/// # Errors
/// An error for the user.
pub(crate) async fn run(
    args: &ClusterRestoreArgs,
    request: v1::RestoreClusterRequest,
    socket: &Path,
) -> Result<()> {
    let command = DaemonFlags::augment_args(clap::Command::new("swarmlet"));
    let matches = command.clone().try_get_matches_from(["swarmlet"])?;
    let mut flags = DaemonFlags::from_arg_matches(&matches)?;
    flags.note_written(&matches);
    let restore = async {
        let (client, started) = start::ensure(socket, &flags).await?;
        let restored = cluster_backup::restore(args, request, &client).await;
        membership::undo_start(restored, started, &client, socket).await
    };
    restore.await.map_err(|error| {
        let error = start::blame_files(error, &flags.layout());
        let text = format!("{error:#}");
        match with_variables(&text, &command) {
            advice if advice == text => error,
            advice => anyhow!(advice),
        }
    })
}

/// The daemon's errors advise its flags, which `init` has too. This command takes only their variables.
fn with_variables(text: &str, daemon: &clap::Command) -> String {
    let variable = |word: &str| {
        let name = word.strip_prefix("--")?;
        let mut flags = daemon.get_arguments();
        let flag = flags.find(|flag| flag.get_long() == Some(name))?;
        flag.get_env()?.to_str()
    };
    let ends_word = |c: char| !c.is_ascii_alphanumeric() && c != '-';
    let text = text.replace("--runtime process", "--runtime=process");
    let words = text.split_inclusive(ends_word).map(|part| {
        let word = part.trim_end_matches(ends_word);
        part.replacen(word, variable(word).unwrap_or(word), 1)
    });
    words.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_advice_names_variables_in_place_of_the_daemons_flags() {
        let daemon = DaemonFlags::augment_args(clap::Command::new("swarmlet"));
        let kept = "specify one with --advertise-addr, or run `swarmlet leave --force`";
        for (text, expected) in [
            (
                "(choose another address with --http-addr): in use",
                "(choose another address with SWARMLET_HTTP_ADDR): in use",
            ),
            ("with --listen-addr", "with SWARMLET_LISTEN_ADDR"),
            (
                "use --runtime process to",
                "use SWARMLET_RUNTIME=process to",
            ),
            (kept, kept),
        ] {
            assert_eq!(with_variables(text, &daemon), expected);
        }
    }
}
