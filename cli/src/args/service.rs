//! `service create/ls/ps/inspect/scale/rm`.

use std::path::PathBuf;

use clap::builder::ArgPredicate;
use clap::{Args, Subcommand};
use swarmlet_core::model::{
    Attachment, Constraint, FileReference, ModeKind, Mount, Platform, Preference,
};

use super::{
    DryRunFlags, Filter, InspectFlags, ListFlags, NewEngineFlags, ProjectFlags, ServiceFlags,
    ServiceLogsArgs, ServiceRollbackArgs, ServiceUpdateArgs, WaitFlags,
};
use crate::values::{
    Ports, attachment, file_reference, generic_resource, key_value, mount, platform, ports,
};

/// Commands on services.
#[derive(Debug, Subcommand)]
pub(crate) enum ServiceCommand {
    /// Create a service
    Create(Box<CreateArgs>),
    /// List services
    #[command(visible_alias = "list")]
    Ls(ServiceLsArgs),
    /// List the tasks of services
    Ps(ServicePsArgs),
    /// List the runs of a job with a schedule or a manual trigger
    Runs(ServiceRunsArgs),
    /// Show details of services, as JSON or readable text
    Inspect(ServiceInspectArgs),
    /// Set the number of tasks of services
    Scale(ScaleArgs),
    /// Spread the tasks of services evenly across nodes
    Rebalance(RebalanceArgs),
    /// Change a service
    ///
    /// Settings without a flag stay unchanged; the defaults below apply only to new services. A
    /// change that affects the tasks replaces them, as configured by the --update-* flags.
    Update(Box<ServiceUpdateArgs>),
    /// Restart services by replacing their tasks
    ///
    /// This is the same as `service update --force`. The services restart one at a time, each with its update settings.
    /// Steps in `pre_start` and jobs run again.
    Restart(ServiceRestartArgs),
    /// Promote a canary, or switch a blue-green update to the new version
    Promote(PromoteArgs),
    /// Roll back a service to its last successfully deployed version
    Rollback(ServiceRollbackArgs),
    /// Show the logs of a service
    Logs(ServiceLogsArgs),
    /// Remove services
    #[command(visible_alias = "remove")]
    Rm(ServiceRmArgs),
}

/// `service create`.
#[derive(Debug, Args)]
pub(crate) struct CreateArgs {
    /// Name of the service [default: the image's name with a random suffix]
    #[arg(long)]
    pub(crate) name: Option<String>,
    /// Service mode: replicated, global, replicated-job or global-job
    ///
    /// With --schedule or --manual-trigger, the default is replicated-job
    #[arg(
        long,
        default_value_t = ModeKind::Replicated,
        default_value_if("schedule", ArgPredicate::IsPresent, "replicated-job"),
        default_value_if("manual-trigger", ArgPredicate::IsPresent, "replicated-job"),
        value_name = "MODE"
    )]
    pub(crate) mode: ModeKind,
    /// Publish a port, such as 8080:80 (PUBLISHED:TARGET) or 53:53/udp
    #[arg(short, long, value_name = "PORT", value_parser = ports, long_help = crate::values::publish_help())]
    pub(crate) publish: Vec<Ports>,
    /// Connect to a network: NETWORK[:ALIAS,ALIAS], host or none
    ///
    /// Aliases are additional names of the service. `host` uses the node's network, and `none` uses no network. Without
    /// this flag, the containers join the network `default`.
    #[arg(long, value_name = "NETWORK", value_parser = attachment)]
    pub(crate) network: Vec<Attachment>,
    /// Set an environment variable; NAME alone uses this shell's value
    #[arg(short, long, value_name = "NAME=VALUE")]
    pub(crate) env: Vec<String>,
    /// Read environment variables from a file
    #[arg(long, value_name = "PATH")]
    pub(crate) env_file: Vec<PathBuf>,
    /// Add a mount: type=bind|volume|tmpfs,source=…,target=…[,readonly]
    ///
    /// Docker's options, such as volume-driver=… and volume-opt=…, also work.
    #[arg(long, value_name = "MOUNT", value_parser = mount)]
    pub(crate) mount: Vec<Mount>,
    /// Mount a secret, by default at /run/secrets/NAME
    ///
    /// The value is NAME, or source=NAME,target=PATH,uid=0,gid=0,mode=0400.
    #[arg(long, value_name = "SECRET", value_parser = file_reference)]
    pub(crate) secret: Vec<FileReference>,
    /// Mount a config, by default at /NAME
    ///
    /// The value has the same form as for --secret.
    #[arg(long, value_name = "CONFIG", value_parser = file_reference)]
    pub(crate) config: Vec<FileReference>,
    /// Label of the service
    #[arg(short, long, value_name = "KEY=VALUE", value_parser = key_value)]
    pub(crate) label: Vec<(String, String)>,
    /// Label of the containers
    #[arg(long, value_name = "KEY=VALUE", value_parser = key_value)]
    pub(crate) container_label: Vec<(String, String)>,
    /// Run tasks only on matching nodes, such as node.labels.zone==a
    ///
    /// != excludes nodes, as in node.role!=manager.
    #[arg(long, value_name = "CONSTRAINT")]
    pub(crate) constraint: Vec<Constraint>,
    /// Spread tasks across an attribute, such as spread=node.labels.zone
    #[arg(long, value_name = "PREFERENCE")]
    pub(crate) placement_pref: Vec<Preference>,
    /// Run tasks only on nodes of this platform, such as linux/arm64
    #[arg(long, value_name = "OS[/ARCH]", value_parser = platform)]
    pub(crate) platform: Vec<Platform>,
    /// Resource to reserve for each task, such as gpu=2
    #[arg(long, value_name = "KIND=N", value_parser = generic_resource)]
    pub(crate) generic_resource: Vec<(String, u64)>,
    #[command(flatten)]
    pub(crate) engine: NewEngineFlags,
    #[command(flatten)]
    pub(crate) data_loss: super::volume::DataLossFlag,
    #[command(flatten)]
    pub(crate) flags: ServiceFlags,
    /// Image (process runtime: path of an executable) and its arguments
    #[arg(required = true, trailing_var_arg = true, value_names = ["IMAGE", "ARG"], num_args = 1..)]
    pub(crate) image: Vec<String>,
}

/// `service ls`.
#[derive(Debug, Args)]
pub(crate) struct ServiceLsArgs {
    /// Filter by id=, name=, label= or mode=
    #[arg(short, long, value_name = "KEY=VALUE")]
    pub(crate) filter: Vec<Filter>,
    #[command(flatten)]
    pub(crate) printed: ListFlags,
}

/// `service ps`.
#[derive(Debug, Args)]
pub(crate) struct ServicePsArgs {
    /// Filter by id=, name=, node= or desired-state=
    #[arg(short, long, value_name = "KEY=VALUE")]
    pub(crate) filter: Vec<Filter>,
    #[command(flatten)]
    pub(crate) printed: super::TaskListFlags,
    /// Id, id prefix or name
    #[arg(required = true, value_name = "SERVICE")]
    pub(crate) services: Vec<String>,
    #[command(flatten)]
    pub(crate) project: ProjectFlags,
}

/// `service runs`.
#[derive(Debug, Args)]
pub(crate) struct ServiceRunsArgs {
    #[command(flatten)]
    pub(crate) printed: ListFlags,
    /// Id, id prefix or name
    #[arg(value_name = "SERVICE")]
    pub(crate) service: String,
    #[command(flatten)]
    pub(crate) project: ProjectFlags,
}

/// `service inspect`.
#[derive(Debug, Args)]
pub(crate) struct ServiceInspectArgs {
    /// Show only the settings that were specified, without defaults
    #[arg(long)]
    pub(crate) given: bool,
    #[command(flatten)]
    pub(crate) printed: InspectFlags,
    /// Id, id prefix or name
    #[arg(required = true, value_name = "SERVICE")]
    pub(crate) services: Vec<String>,
    #[command(flatten)]
    pub(crate) project: ProjectFlags,
}

/// `service scale`.
#[derive(Debug, Args)]
pub(crate) struct ScaleArgs {
    #[command(flatten)]
    pub(crate) data_loss: super::volume::DataLossFlag,
    #[command(flatten)]
    pub(crate) plan: DryRunFlags,
    #[command(flatten)]
    pub(crate) wait: WaitFlags,
    /// Services, each with its new number of tasks
    #[arg(required = true, value_name = "SERVICE=REPLICAS", value_parser = scale)]
    pub(crate) services: Vec<(String, u32)>,
    #[command(flatten)]
    pub(crate) project: ProjectFlags,
}

fn scale(text: &str) -> Result<(String, u32), String> {
    let (name, replicas) = text
        .split_once('=')
        .ok_or("invalid scale specifier: expected SERVICE=REPLICAS")?;
    let replicas = replicas
        .parse()
        .map_err(|_| format!("invalid replicas value {replicas}: expected a whole number"))?;
    Ok((name.to_owned(), replicas))
}

/// `service rebalance`.
#[derive(Debug, Args)]
pub(crate) struct RebalanceArgs {
    #[command(flatten)]
    pub(crate) plan: DryRunFlags,
    #[command(flatten)]
    pub(crate) wait: WaitFlags,
    /// Id, id prefix or name [default: all services]
    #[arg(value_name = "SERVICE")]
    pub(crate) services: Vec<String>,
    #[command(flatten)]
    pub(crate) project: ProjectFlags,
}

/// `service restart`.
#[derive(Debug, Args)]
pub(crate) struct ServiceRestartArgs {
    #[command(flatten)]
    pub(crate) data_loss: super::volume::DataLossFlag,
    #[command(flatten)]
    pub(crate) plan: DryRunFlags,
    #[command(flatten)]
    pub(crate) wait: WaitFlags,
    /// Id, id prefix or name
    #[arg(required = true, value_name = "SERVICE")]
    pub(crate) services: Vec<String>,
    #[command(flatten)]
    pub(crate) project: ProjectFlags,
}

/// `service promote`.
#[derive(Debug, Args)]
pub(crate) struct PromoteArgs {
    #[command(flatten)]
    pub(crate) wait: WaitFlags,
    /// Id, id prefix or name
    #[arg(value_name = "SERVICE")]
    pub(crate) service: String,
    #[command(flatten)]
    pub(crate) project: ProjectFlags,
}

/// `service rm`.
#[derive(Debug, Args)]
pub(crate) struct ServiceRmArgs {
    #[command(flatten)]
    pub(crate) unguarded: super::UnguardedFlag,
    /// Id, id prefix or name
    #[arg(required = true, value_name = "SERVICE")]
    pub(crate) services: Vec<String>,
    #[command(flatten)]
    pub(crate) project: ProjectFlags,
}
