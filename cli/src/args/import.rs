//! `import swarm` and `import ecs`.

use std::path::PathBuf;

use clap::{Args, Subcommand};

/// The systems whose services can be imported.
#[derive(Debug, Subcommand)]
pub(crate) enum ImportCommand {
    /// Print a Compose file for a stack or for services of Docker Swarm
    ///
    /// Run it on a manager of Docker Swarm. It reads the local engine, and changes nothing there. What it cannot carry
    /// over is a warning, and a comment in the file.
    Swarm(ImportSwarmArgs),
    /// Print a Compose file for task definitions of Amazon ECS
    ///
    /// Calls no API of AWS. What it cannot carry over is a warning, and a comment in the file. The IAM policies that
    /// the services need are printed on standard error.
    Ecs(ImportEcsArgs),
}

/// `import swarm`.
#[derive(Debug, Args)]
pub(crate) struct ImportSwarmArgs {
    /// Copy the secrets from the running containers on this host into the cluster; needs root
    #[arg(long)]
    pub(crate) copy_secrets: bool,
    #[command(flatten)]
    pub(crate) strict: StrictFlag,
    /// A stack, or services [default: all services that belong to no stack]
    #[arg(value_name = "NAME")]
    pub(crate) names: Vec<String>,
}

/// `import ecs`.
#[derive(Debug, Args)]
pub(crate) struct ImportEcsArgs {
    /// Name of the IAM role of the cluster's hosts, for the policies
    #[arg(long, value_name = "NAME", default_value = "swarmlet-prod")]
    pub(crate) host_role: String,
    #[command(flatten)]
    pub(crate) strict: StrictFlag,
    /// JSON: a task definition, Terraform's list of containers, or the output of `aws ecs describe-services`; - reads
    /// standard input
    #[arg(required = true, value_name = "FILE")]
    pub(crate) files: Vec<PathBuf>,
}

/// The flag of both imports.
#[derive(Debug, Args)]
pub(crate) struct StrictFlag {
    /// Exit with 1 after a warning; the file is printed anyway
    #[arg(long)]
    pub(crate) strict: bool,
}
