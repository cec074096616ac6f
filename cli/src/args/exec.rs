//! `exec`.

use clap::Args;

use super::ProjectFlags;

/// `swarmlet exec`.
#[derive(Debug, Args)]
pub(crate) struct ExecArgs {
    /// Pass standard input on to the command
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
    /// User of the command: NAME or UID, optionally with :GROUP [default: that of the container]
    #[arg(short, long, value_name = "USER")]
    pub(crate) user: Option<String>,
    /// Working directory [default: that of the container]
    #[arg(short, long, value_name = "DIR")]
    pub(crate) workdir: Option<String>,
    /// Set an environment variable; a bare NAME takes its value from this shell
    #[arg(short, long, value_name = "NAME=VALUE")]
    pub(crate) env: Vec<String>,
    /// Give the command all privileges
    #[arg(long)]
    pub(crate) privileged: bool,
    /// Id, id prefix or name (SERVICE.SLOT) of a task, or a service: then one of its running tasks,
    /// on this node if possible. In the directory of a Compose file, its names work too
    #[arg(value_name = "TASK|SERVICE")]
    pub(crate) target: String,
    /// Command to run, with its arguments
    #[arg(required = true, trailing_var_arg = true, value_names = ["COMMAND", "ARG"], num_args = 1..)]
    pub(crate) command: Vec<String>,
    #[command(flatten)]
    pub(crate) project: ProjectFlags,
}
