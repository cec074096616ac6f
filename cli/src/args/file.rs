//! `secret` and `config`, each with `create/ls/inspect/rm`.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use swarmlet_core::model::FileSpec;

use super::{Filter, InspectFlags, ListFlags};
use crate::values::key_value;

/// Commands on secrets.
#[derive(Debug, Subcommand)]
pub(crate) enum SecretCommand {
    /// Create a secret from a file or standard input, or from AWS
    Create(SecretCreateArgs),
    /// List secrets
    #[command(visible_alias = "list")]
    Ls(FileLsArgs),
    /// Show details of secrets, but never their values
    Inspect(FileInspectArgs),
    /// Remove secrets that no service uses
    #[command(visible_alias = "remove")]
    Rm(FileRmArgs),
}

/// Commands on configs.
#[derive(Debug, Subcommand)]
pub(crate) enum ConfigCommand {
    /// Create a config from a file or standard input
    Create(FileCreateArgs),
    /// List configs
    #[command(visible_alias = "list")]
    Ls(FileLsArgs),
    /// Show details of configs with their data
    Inspect(FileInspectArgs),
    /// Remove configs that no service uses
    #[command(visible_alias = "remove")]
    Rm(FileRmArgs),
}

/// `secret create`.
#[derive(Debug, Args)]
pub(crate) struct SecretCreateArgs {
    #[command(flatten)]
    pub(crate) common: FileCreateArgs,
    /// Read the value from AWS Parameter Store or Secrets Manager
    ///
    /// SOURCE is a parameter such as /prod/db, /aws/reference/secretsmanager/NAME, or an ARN. The leader reads the
    /// value.
    #[arg(long, value_name = "SOURCE", conflicts_with = "file")]
    pub(crate) aws: Option<String>,
    /// With --aws: use this key of a value that is a JSON object
    #[arg(long, value_name = "KEY", requires = "aws", conflicts_with = "file")]
    pub(crate) key: Option<String>,
}

/// `secret create` and `config create`.
#[derive(Debug, Args)]
pub(crate) struct FileCreateArgs {
    /// Set a label
    #[arg(short, long, value_name = "KEY=VALUE", value_parser = key_value)]
    pub(crate) label: Vec<(String, String)>,
    /// Treat the value as a template, and render it for each task
    ///
    /// Placeholders include {{.Task.Slot}}, {{env "NAME"}} and {{secret "TARGET"}}.
    #[arg(long, value_name = "DRIVER", value_parser = [FileSpec::TEMPLATE_DRIVER])]
    pub(crate) template_driver: Option<String>,
    /// Name
    #[arg(value_name = "NAME")]
    pub(crate) name: String,
    /// File with the value; - reads standard input [default: -]
    #[arg(value_name = "FILE")]
    pub(crate) file: Option<PathBuf>,
}

/// `secret ls` and `config ls`.
#[derive(Debug, Args)]
pub(crate) struct FileLsArgs {
    /// Filter by id=, name= or label=
    #[arg(short, long, value_name = "KEY=VALUE")]
    pub(crate) filter: Vec<Filter>,
    #[command(flatten)]
    pub(crate) printed: ListFlags,
}

/// `secret inspect` and `config inspect`.
#[derive(Debug, Args)]
pub(crate) struct FileInspectArgs {
    #[command(flatten)]
    pub(crate) printed: InspectFlags,
    /// Id, id prefix or name
    #[arg(required = true, value_name = "NAME")]
    pub(crate) names: Vec<String>,
}

/// `secret rm` and `config rm`.
#[derive(Debug, Args)]
pub(crate) struct FileRmArgs {
    /// Id, id prefix or name
    #[arg(required = true, value_name = "NAME")]
    pub(crate) names: Vec<String>,
}
