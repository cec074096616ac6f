//! `doctor`.

use std::path::PathBuf;

use clap::Args;

use super::daemon::DaemonFlags;
use crate::args::Format;

/// `swarmlet doctor`.
#[derive(Debug, Args)]
pub(crate) struct DoctorArgs {
    /// Print as table or json
    #[arg(long, value_enum, default_value = "table")]
    pub(crate) format: Format,
    /// Also check the connection to this manager, before you join it
    #[arg(long, value_name = "HOST[:PORT]", help_heading = "Before joining")]
    pub(crate) join: Vec<String>,
    /// Join token, to also check this host's clock and ports from the manager
    #[arg(long, requires = "join", help_heading = "Before joining")]
    pub(crate) token: Option<String>,
    /// Read the token from a file, to hide it from other users of this machine
    #[arg(
        long,
        value_name = "PATH",
        conflicts_with = "token",
        requires = "join",
        help_heading = "Before joining"
    )]
    pub(crate) token_file: Option<PathBuf>,
    /// Address, interface or network to advertise
    ///
    /// With --join, the manager checks the ports at this address. The default is the address of --listen-addr, or the
    /// local address of the connection to the manager.
    #[arg(long, value_name = "ADDRESS[:PORT]", help_heading = "Before joining")]
    pub(crate) advertise_addr: Option<String>,
    #[command(flatten)]
    pub(crate) daemon: DaemonFlags,
}

impl DoctorArgs {
    /// Whether the command line has flags that make sense only for the machine on which the command runs.
    pub(crate) fn is_for_this_machine(&self) -> bool {
        !self.join.is_empty()
            || self.advertise_addr.is_some()
            || !self.daemon.command_line_to_environment().is_empty()
    }
}
