//! `certificate ls/renew/authority`.

use std::path::PathBuf;

use clap::{Args, Subcommand};

use super::ListFlags;

/// Commands on the certificates of published names.
#[derive(Debug, Subcommand)]
pub(crate) enum CertificateCommand {
    /// List certificates, with their expiry and any error
    #[command(visible_alias = "list")]
    Ls(ListFlags),
    /// Request new certificates now, for example after you fix DNS
    ///
    /// Certificates are renewed automatically. Let's Encrypt issues at most five per name and week.
    Renew(RenewArgs),
    /// Show or set the certificate authority (CA) that issues certificates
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
    /// PEM file with the root certificates to trust when connecting to the CA
    ///
    /// By default, the leader uses the root certificates of its host.
    #[arg(long, value_name = "FILE", requires = "directory")]
    pub(crate) roots: Option<PathBuf>,
    /// Also replace the certificates that the current CA issued
    #[arg(long, requires = "directory")]
    pub(crate) replace: bool,
    /// letsencrypt, letsencrypt-staging, or the URL of an ACME directory
    #[arg(value_name = "AUTHORITY")]
    pub(crate) directory: Option<String>,
}
