//! `import swarm` and `import ecs`.

use std::path::PathBuf;

use clap::{Args, Subcommand};

/// The systems whose services can be imported.
#[derive(Debug, Subcommand)]
pub(crate) enum ImportCommand {
    /// Convert a Docker Swarm stack or services to a Compose file
    ///
    /// Run this command on a manager of Docker Swarm. It reads from the local Docker Engine, changes nothing there, and
    /// prints the file. Each setting that cannot be converted causes a warning and a comment in the file.
    Swarm(ImportSwarmArgs),
    /// Convert Amazon ECS task definitions to a Compose file
    ///
    /// The command prints the file, and calls no AWS API. Each setting that cannot be converted causes a warning and a
    /// comment in the file. The IAM policies that the services need are printed on standard error.
    Ecs(ImportEcsArgs),
}

/// `import swarm`.
#[derive(Debug, Args)]
pub(crate) struct ImportSwarmArgs {
    /// Copy secrets from this host's containers to the cluster; needs root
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
    /// IAM role of the cluster's hosts, used in the printed policies
    #[arg(long, value_name = "NAME", default_value = "swarmlet-prod")]
    pub(crate) host_role: String,
    #[command(flatten)]
    pub(crate) strict: StrictFlag,
    /// JSON file to convert; - reads standard input
    ///
    /// It contains a task definition, Terraform's list of containers, or the output of `aws ecs describe-services`.
    #[arg(required = true, value_name = "FILE")]
    pub(crate) files: Vec<PathBuf>,
}

/// The flag of both imports.
#[derive(Debug, Args)]
pub(crate) struct StrictFlag {
    /// Exit with 1 if there is a warning; the file is still printed
    #[arg(long)]
    pub(crate) strict: bool,
}
