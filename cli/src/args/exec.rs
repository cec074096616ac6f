//! `exec`.

use clap::Args;

use super::ProjectFlags;

/// `swarmlet exec`.
#[derive(Debug, Args)]
pub(crate) struct ExecArgs {
    /// Pass standard input to the command
    #[arg(short, long, help_heading = "Input and terminal")]
    pub(crate) interactive: bool,
    /// Run the command in a terminal
    #[arg(short, long, help_heading = "Input and terminal")]
    pub(crate) tty: bool,
    /// Run the command without a terminal, which is the default
    #[arg(
        short = 'T',
        long,
        alias = "no-TTY",
        overrides_with = "tty",
        help_heading = "Input and terminal"
    )]
    no_tty: bool,
    /// User to run as: NAME|UID[:GROUP] [default: the container's]
    #[arg(short, long, value_name = "USER")]
    pub(crate) user: Option<String>,
    /// Working directory [default: the container's]
    #[arg(short, long, value_name = "DIR")]
    pub(crate) workdir: Option<String>,
    /// Set an environment variable; NAME alone uses this shell's value
    #[arg(short, long, value_name = "NAME=VALUE")]
    pub(crate) env: Vec<String>,
    /// Give the command all privileges
    #[arg(long)]
    pub(crate) privileged: bool,
    /// Service, or the id, id prefix or name (SERVICE.SLOT) of a task
    ///
    /// For a service, the command uses one of its running tasks, on this node if possible. In a directory with a
    /// Compose file, you can use the service names from that file.
    #[arg(value_name = "TASK|SERVICE")]
    pub(crate) target: String,
    /// Command to run, with its arguments
    #[arg(required = true, trailing_var_arg = true, value_names = ["COMMAND", "ARG"], num_args = 1..)]
    pub(crate) command: Vec<String>,
    #[command(flatten)]
    pub(crate) project: ProjectFlags,
}
