//! `certificate ls/renew/authority`.

use std::path::PathBuf;

use clap::{Args, Subcommand};

use super::ListFlags;

/// Commands on the certificates of published names.
#[derive(Debug, Subcommand)]
pub(crate) enum CertificateCommand {
    /// List certificates, with their expiry and the reason for a failed order
    #[command(visible_alias = "list")]
    Ls(ListFlags),
    /// Order new certificates now, for example after you have corrected DNS
    ///
    /// Certificates are renewed automatically. Let's Encrypt issues at most five for a name in a week.
    Renew(RenewArgs),
    /// Show or choose the authority from which certificates are ordered
    Authority(AuthorityArgs),
}

/// `certificate renew`.
#[derive(Debug, Args)]
pub(crate) struct RenewArgs {
    /// Exit immediately instead of waiting for the certificates
    #[arg(short, long)]
    pub(crate) detach: bool,
    /// Server name, as in tls=NAME
    #[arg(required = true, value_name = "NAME")]
    pub(crate) names: Vec<String>,
}

/// `certificate authority`.
#[derive(Debug, Args)]
pub(crate) struct AuthorityArgs {
    /// Trust only these certificates (PEM) when connecting to the authority [default: the roots of the leader's host]
    #[arg(long, value_name = "FILE", requires = "directory")]
    pub(crate) roots: Option<PathBuf>,
    /// Also replace the certificates that the present authority has issued
    #[arg(long, requires = "directory")]
    pub(crate) replace: bool,
    /// letsencrypt, letsencrypt-staging, or the URL of an ACME directory
    #[arg(value_name = "AUTHORITY")]
    pub(crate) directory: Option<String>,
}
