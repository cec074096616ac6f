//! `cp`.

use clap::Args;

use super::ProjectFlags;

/// `swarmlet cp`.
#[derive(Debug, Args)]
pub(crate) struct CpArgs {
    /// Make the container's user the owner of files copied into the container
    #[arg(short, long)]
    pub(crate) archive: bool,
    /// If SOURCE is a symbolic link, copy its target
    #[arg(short = 'L', long)]
    pub(crate) follow_link: bool,
    /// Do not print which task was used
    #[arg(short, long)]
    pub(crate) quiet: bool,
    /// SERVICE:PATH, TASK:PATH, a local path, or - for a tar archive on standard input
    ///
    /// DIR/. copies only the contents of a directory.
    #[arg(value_name = "SOURCE")]
    pub(crate) source: String,
    /// A local path, SERVICE:PATH, TASK:PATH, or - for a tar archive on standard output
    #[arg(value_name = "DESTINATION")]
    pub(crate) destination: String,
    #[command(flatten)]
    pub(crate) project: ProjectFlags,
}
