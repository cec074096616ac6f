//! `swarmlet forward`.

use clap::Args;

use super::ProjectFlags;

/// `swarmlet forward`.
#[derive(Debug, Args)]
pub(crate) struct ForwardArgs {
    /// Service, or the id or name (SERVICE.SLOT) of a task
    ///
    /// In a directory with a Compose file, you can use the service names from that file.
    #[arg(value_name = "TASK|SERVICE")]
    pub(crate) target: String,
    /// Port of the task (REMOTE), and port on this computer (LOCAL)
    ///
    /// LOCAL defaults to REMOTE. 0 chooses a free port.
    #[arg(required = true, value_name = "[LOCAL:]REMOTE", value_parser = port)]
    pub(crate) ports: Vec<ForwardedPort>,
    #[command(flatten)]
    pub(crate) project: ProjectFlags,
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct ForwardedPort {
    pub(crate) local: u16,
    pub(crate) remote: u16,
}

fn port(text: &str) -> Result<ForwardedPort, &'static str> {
    let text = text.strip_suffix("/tcp").unwrap_or(text);
    let (local, remote) = text.split_once(':').unwrap_or((text, text));
    match (
        if local.is_empty() {
            Ok(0)
        } else {
            local.parse()
        },
        remote.parse(),
    ) {
        (Ok(local), Ok(remote @ 1..)) => Ok(ForwardedPort { local, remote }),
        _ => Err("expected TCP ports from 1 to 65535, as in 5432 or 15432:5432"),
    }
}
