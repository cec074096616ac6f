//! The `stack` commands.

use std::path::PathBuf;

use clap::{Args, Subcommand, ValueEnum};

use super::{
    BuildFlags, DryRunFlags, ExecArgs, Filter, ImageFlags, ListFlags, StackLogsArgs, WaitFlags,
};

/// Commands on stacks.
#[derive(Debug, Subcommand)]
pub(crate) enum StackCommand {
    /// Deploy or update a stack from Compose files
    ///
    /// Without -c, the command reads compose.yaml in this directory, as `docker compose` does.
    #[command(visible_alias = "up")]
    Deploy(StackDeployArgs),
    /// Print the stack as `deploy` would store it, in JSON
    Config(ComposeFlags),
    /// List stacks
    #[command(visible_alias = "list")]
    Ls(StackLsArgs),
    /// List the services of a stack
    Services(StackServicesArgs),
    /// List the tasks of a stack
    Ps(StackPsArgs),
    /// Show the logs of a stack, sorted by time
    Logs(StackLogsArgs),
    /// Run a command in a service of the Compose file in this directory
    Exec(ExecArgs),
    /// List the deployments of a stack, with their results
    History(StackHistoryArgs),
    /// Promote the canaries and blue-green updates of a stack
    Promote(StackPromoteArgs),
    /// Roll back a stack to an earlier deployment
    ///
    /// Services, secrets and configs are rolled back together. Jobs and migrations do not run again, and no volume is
    /// removed.
    Rollback(StackRollbackArgs),
    /// Remove stacks with their services and networks
    #[command(visible_aliases = ["remove", "down"])]
    Rm(StackRmArgs),
}

/// Which Compose files to read.
#[derive(Debug, Args)]
pub(crate) struct ComposeFlags {
    /// Compose file, or - for standard input [default: compose.yaml]
    ///
    /// Repeat the flag to merge files: later files override earlier ones. Without the flag, compose.override.yaml is
    /// also read.
    #[arg(
        short = 'c',
        long = "compose-file",
        short_alias = 'f',
        alias = "file",
        value_name = "PATH",
        help_heading = "Compose files"
    )]
    pub(crate) files: Vec<PathBuf>,
    /// Also deploy the services of this profile; * for all
    #[arg(long, value_name = "NAME", help_heading = "Compose files")]
    pub(crate) profile: Vec<String>,
    /// Read variables from this file instead of .env
    ///
    /// Repeat the flag to merge files: later files override earlier ones.
    #[arg(long, value_name = "PATH", help_heading = "Compose files")]
    pub(crate) env_file: Vec<PathBuf>,
    /// Name of the stack; an alternative to STACK
    #[arg(
        short = 'p',
        long,
        value_name = "NAME",
        conflicts_with = "name",
        help_heading = "Compose files"
    )]
    pub(crate) project_name: Option<String>,
    /// Name of the stack [default: `name` in the file, or this directory]
    #[arg(value_name = "STACK")]
    pub(crate) name: Option<String>,
}

/// Chooses another stack than that of the Compose file in this directory.
#[derive(Debug, Clone, Default, Args)]
pub(crate) struct ProjectFlags {
    /// Name of the stack [default: from the Compose file in this directory]
    #[arg(short = 'p', long, value_name = "NAME", help_heading = "Stack")]
    pub(crate) project_name: Option<String>,
    /// Read the variables for the stack's name from this file, not .env
    ///
    /// The variables are not passed to containers.
    #[arg(long, value_name = "PATH", help_heading = "Stack")]
    pub(crate) env_file: Vec<PathBuf>,
}

impl ProjectFlags {
    pub(crate) fn is_given(&self) -> bool {
        self.project_name.is_some() || !self.env_file.is_empty()
    }
}

/// The stack of a command that reads no Compose file.
#[derive(Debug, Args)]
pub(crate) struct StackName {
    #[command(flatten)]
    project: ProjectFlags,
    /// Name of the stack [default: from the Compose file in this directory]
    #[arg(value_name = "STACK", conflicts_with = "project_name")]
    name: Option<String>,
}

impl StackName {
    pub(crate) fn given(self) -> ProjectFlags {
        ProjectFlags {
            project_name: self.name.or(self.project.project_name),
            ..self.project
        }
    }
}

/// `stack deploy`.
#[derive(Debug, Args)]
pub(crate) struct StackDeployArgs {
    #[command(flatten)]
    pub(crate) compose: ComposeFlags,
    /// Remove services that are no longer in the Compose files
    #[arg(long, help_heading = "Compose files")]
    pub(crate) prune: bool,
    #[command(flatten)]
    pub(crate) unguarded: UnguardedFlag,
    #[command(flatten)]
    pub(crate) data_loss: super::volume::DataLossFlag,
    /// Make a new stack a preview, which is removed with its volumes after this time
    ///
    /// The time, such as 72h or 3d, starts again with each deployment. A preview gets no scheduled backups, sends no
    /// notifications, and stores the images that it builds under its own names. The value `never` makes it permanent.
    #[arg(long, value_name = "DURATION", value_parser = crate::values::lifetime, help_heading = "Preview")]
    pub(crate) expires: Option<swarmlet_core::model::ExpiryChange>,
    /// Description for `stack history`, truncated to 500 bytes
    #[arg(short, long, value_name = "TEXT", help_heading = "History")]
    pub(crate) message: Option<String>,
    /// If the deployment fails, roll back to the last successful one
    ///
    /// The exit code is still 1.
    #[arg(long, help_heading = "Waiting")]
    pub(crate) rollback_on_failure: bool,
    #[command(flatten, next_help_heading = "Images")]
    pub(crate) images: ImageFlags,
    /// When to query the registry for the digest of a tag [default: always]
    ///
    /// An explicit `always` overrides `pull_policy: missing`, and fails rather than keep an old digest.
    #[arg(
        long,
        value_enum,
        value_name = "WHEN",
        conflicts_with = "no_resolve_image",
        help_heading = "Images"
    )]
    pub(crate) resolve_image: Option<ResolveImage>,
    #[command(flatten, next_help_heading = "Images")]
    pub(crate) builds: BuildFlags,
    #[command(flatten, next_help_heading = "Dry run")]
    pub(crate) plan: DryRunFlags,
    #[command(flatten, next_help_heading = "Waiting")]
    pub(crate) wait: WaitFlags,
}

/// The values of `--resolve-image`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum ResolveImage {
    /// Update a service if its tag points to a new image
    Always,
    /// Only if the image name changed; other images keep their digests
    Changed,
    /// Images with unchanged names keep their digests
    Never,
}

/// `stack ls`.
#[derive(Debug, Args)]
pub(crate) struct StackLsArgs {
    #[command(flatten)]
    pub(crate) printed: ListFlags,
}

/// `stack services`.
#[derive(Debug, Args)]
pub(crate) struct StackServicesArgs {
    /// Filter by id=, name=, label= or mode=
    #[arg(short, long, value_name = "KEY=VALUE")]
    pub(crate) filter: Vec<Filter>,
    #[command(flatten)]
    pub(crate) printed: ListFlags,
    #[command(flatten)]
    pub(crate) stack: StackName,
}

/// `stack ps`.
#[derive(Debug, Args)]
pub(crate) struct StackPsArgs {
    /// Filter by id=, name=, node= or desired-state=
    #[arg(short, long, value_name = "KEY=VALUE")]
    pub(crate) filter: Vec<Filter>,
    #[command(flatten)]
    pub(crate) printed: super::TaskListFlags,
    #[command(flatten)]
    pub(crate) stack: StackName,
}

/// `stack history`.
#[derive(Debug, Args)]
pub(crate) struct StackHistoryArgs {
    #[command(flatten)]
    pub(crate) printed: ListFlags,
    #[command(flatten)]
    pub(crate) stack: StackName,
}

/// `stack promote`.
#[derive(Debug, Args)]
pub(crate) struct StackPromoteArgs {
    #[command(flatten)]
    pub(crate) stack: StackName,
    #[command(flatten, next_help_heading = "Waiting")]
    pub(crate) wait: WaitFlags,
}

/// `stack rollback`.
#[derive(Debug, Args)]
pub(crate) struct StackRollbackArgs {
    #[command(flatten)]
    pub(crate) data_loss: super::volume::DataLossFlag,
    /// Number of the deployment to roll back to
    ///
    /// The default is the last successful deployment. If that is the current one, the default is the successful
    /// deployment before it.
    #[arg(long, value_name = "N", help_heading = "History")]
    pub(crate) to: Option<u32>,
    /// Roll back only if the latest change has failed; safe to repeat
    #[arg(long, conflicts_with = "to", help_heading = "History")]
    pub(crate) if_failed: bool,
    /// Description for `stack history` [default: the earlier deployment's]
    #[arg(short, long, value_name = "TEXT", help_heading = "History")]
    pub(crate) message: Option<String>,
    #[command(flatten)]
    pub(crate) stack: StackName,
    #[command(flatten, next_help_heading = "Dry run")]
    pub(crate) plan: DryRunFlags,
    #[command(flatten, next_help_heading = "Waiting")]
    pub(crate) wait: WaitFlags,
}

/// `stack rm`.
#[derive(Debug, Args)]
pub(crate) struct StackRmArgs {
    /// Do not ask for confirmation
    ///
    /// The command asks only in a terminal, unless it would delete volumes of a stack that is not a preview.
    #[arg(short, long)]
    pub(crate) yes: bool,
    /// Also delete the volumes and stored images that the stack has created
    ///
    /// Anything that another service needs is kept. With this flag, a stack that does not exist is not an error.
    #[arg(short, long)]
    pub(crate) volumes: bool,
    #[command(flatten)]
    pub(crate) unguarded: UnguardedFlag,
    /// Names of the stacks
    #[arg(required = true, value_name = "STACK")]
    pub(crate) names: Vec<String>,
}

/// The flag of commands that remove services.
#[derive(Debug, Args)]
pub(crate) struct UnguardedFlag {
    /// Continue even if a route becomes public
    ///
    /// This happens if the route relies on the guard (password or IP allowlist) of a removed service, or if a deployment
    /// undoes a guard or a private address that `service update` has added, or a rollback has kept.
    #[arg(long)]
    pub(crate) allow_unguarded: bool,
}
