//! `run`.

use clap::Args;

use super::ProjectFlags;

/// `swarmlet run`.
#[derive(Debug, Args)]
pub(crate) struct RunArgs {
    /// Pass a terminal's input to the command; a file or a pipe is always passed on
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
    /// Has no effect: a one-time task is always removed
    #[arg(long)]
    rm: bool,
    /// User to run as: NAME|UID[:GROUP] [default: the service's]
    #[arg(short, long, value_name = "USER")]
    pub(crate) user: Option<String>,
    /// Working directory [default: the service's]
    #[arg(short, long, value_name = "DIR")]
    pub(crate) workdir: Option<String>,
    /// Set an environment variable; NAME alone uses this shell's value
    #[arg(short, long, value_name = "NAME=VALUE")]
    pub(crate) env: Vec<String>,
    /// Override the service's entrypoint; an empty value removes it
    #[arg(long, value_name = "COMMAND")]
    pub(crate) entrypoint: Option<String>,
    /// Id, id prefix or name of a service
    ///
    /// In a directory with a Compose file, you can use the service names from that file.
    #[arg(value_name = "SERVICE")]
    pub(crate) service: String,
    /// Command to run, with its arguments [default: the service's]
    #[arg(trailing_var_arg = true, value_name = "COMMAND")]
    pub(crate) command: Vec<String>,
    #[command(flatten)]
    pub(crate) project: ProjectFlags,
}
