//! `service update` and `service rollback`.

use clap::Args;
use swarmlet_core::model::{Attachment, Constraint, FileReference, Mount, Platform, Preference};

use super::{DryRunFlags, EngineEditFlags, ProjectFlags, ServiceFlags, WaitFlags};
use crate::values::{
    Ports, attachment, file_reference, generic_resource, key_value, mount, platform, ports,
};

/// `service update`.
#[derive(Debug, Args)]
pub(crate) struct ServiceUpdateArgs {
    /// Image of the tasks
    #[arg(long)]
    pub(crate) image: Option<String>,
    /// Update the services listed in an AWS CodePipeline file
    ///
    /// The file contains [{"name": …, "imageUri": …}]. The services are updated in order, until one fails.
    #[arg(long, value_name = "FILE", conflicts_with_all = ["image", "service", "rollback", "check_version"])]
    pub(crate) image_definitions: Option<std::path::PathBuf>,
    /// Turn autoscaling off, and keep the current number of tasks
    #[arg(long, conflicts_with_all = ["autoscale", "autoscale_cpu"])]
    pub(crate) no_autoscale: bool,
    /// Arguments for the image; split at spaces as a shell does
    #[arg(long, value_name = "COMMAND", allow_hyphen_values = true)]
    pub(crate) args: Option<String>,
    /// Replace all tasks even if nothing else changes
    #[arg(long)]
    pub(crate) force: bool,
    /// Roll back to the last successfully deployed version
    #[arg(long)]
    pub(crate) rollback: bool,
    /// Change the service only if it still has this version
    #[arg(long, value_name = "VERSION")]
    pub(crate) check_version: Option<u64>,
    #[command(flatten)]
    pub(crate) data_loss: super::volume::DataLossFlag,
    /// Set an environment variable; NAME alone uses this shell's value
    #[arg(long, value_name = "NAME=VALUE")]
    pub(crate) env_add: Vec<String>,
    /// Remove an environment variable
    #[arg(long, value_name = "NAME")]
    pub(crate) env_rm: Vec<String>,
    /// Set a label of the service
    #[arg(long, value_name = "KEY=VALUE", value_parser = key_value)]
    pub(crate) label_add: Vec<(String, String)>,
    /// Remove a label of the service
    #[arg(long, value_name = "KEY")]
    pub(crate) label_rm: Vec<String>,
    /// Set a label of the containers
    #[arg(long, value_name = "KEY=VALUE", value_parser = key_value)]
    pub(crate) container_label_add: Vec<(String, String)>,
    /// Remove a label of the containers
    #[arg(long, value_name = "KEY")]
    pub(crate) container_label_rm: Vec<String>,
    /// Add or replace a mount
    #[arg(long, value_name = "MOUNT", value_parser = mount)]
    pub(crate) mount_add: Vec<Mount>,
    /// Remove the mount at this path in the container
    #[arg(long, value_name = "TARGET")]
    pub(crate) mount_rm: Vec<String>,
    /// Add a secret, or replace the one with the same target
    ///
    /// For the syntax, see `service create --secret`.
    #[arg(long, value_name = "SECRET", value_parser = file_reference)]
    pub(crate) secret_add: Vec<FileReference>,
    /// Remove a secret
    #[arg(long, value_name = "NAME")]
    pub(crate) secret_rm: Vec<String>,
    /// Add a config, or replace the one with the same target
    ///
    /// For the syntax, see `service create --config`.
    #[arg(long, value_name = "CONFIG", value_parser = file_reference)]
    pub(crate) config_add: Vec<FileReference>,
    /// Remove a config
    #[arg(long, value_name = "NAME")]
    pub(crate) config_rm: Vec<String>,
    /// Add or replace a published port; see `service create --publish`
    #[arg(long, value_name = "PORT", value_parser = ports)]
    pub(crate) publish_add: Vec<Ports>,
    /// Remove a published port: PUBLISHED:TARGET, or either number
    ///
    /// Add /udp for a UDP port.
    #[arg(long, value_name = "PORT[/PROTOCOL]", value_parser = ports)]
    pub(crate) publish_rm: Vec<Ports>,
    /// Connect to a network, or change its aliases: NETWORK[:ALIAS,ALIAS]
    #[arg(long, value_name = "NETWORK", value_parser = attachment)]
    pub(crate) network_add: Vec<Attachment>,
    /// Disconnect the containers from a network
    #[arg(long, value_name = "NETWORK")]
    pub(crate) network_rm: Vec<String>,
    /// Add a placement constraint
    #[arg(long, value_name = "CONSTRAINT")]
    pub(crate) constraint_add: Vec<Constraint>,
    /// Remove a placement constraint
    #[arg(long, value_name = "CONSTRAINT")]
    pub(crate) constraint_rm: Vec<Constraint>,
    /// Add a placement preference, with the lowest priority
    #[arg(long, value_name = "PREFERENCE")]
    pub(crate) placement_pref_add: Vec<Preference>,
    /// Remove a placement preference
    #[arg(long, value_name = "PREFERENCE")]
    pub(crate) placement_pref_rm: Vec<Preference>,
    /// Allow nodes of another platform
    #[arg(long, value_name = "OS[/ARCH]", value_parser = platform)]
    pub(crate) platform_add: Vec<Platform>,
    /// Remove a platform; without platforms, all nodes are allowed
    #[arg(long, value_name = "OS[/ARCH]", value_parser = platform)]
    pub(crate) platform_rm: Vec<Platform>,
    /// Add or change a resource to reserve for each task, such as gpu=2
    #[arg(long, value_name = "KIND=N", value_parser = generic_resource)]
    pub(crate) generic_resource_add: Vec<(String, u64)>,
    /// Remove the reservation of a resource
    #[arg(long, value_name = "KIND")]
    pub(crate) generic_resource_rm: Vec<String>,
    #[command(flatten)]
    pub(crate) engine: EngineEditFlags,
    #[command(flatten)]
    pub(crate) project: ProjectFlags,
    #[command(flatten)]
    pub(crate) flags: ServiceFlags,
    /// Id, id prefix or name
    #[arg(value_name = "SERVICE", required_unless_present = "image_definitions")]
    pub(crate) service: Option<String>,
}

/// `service rollback`.
#[derive(Debug, Args)]
pub(crate) struct ServiceRollbackArgs {
    #[command(flatten)]
    pub(crate) data_loss: super::volume::DataLossFlag,
    #[command(flatten)]
    pub(crate) plan: DryRunFlags,
    /// Change the service only if it still has this version
    #[arg(long, value_name = "VERSION")]
    pub(crate) check_version: Option<u64>,
    #[command(flatten)]
    pub(crate) wait: WaitFlags,
    /// Id, id prefix or name
    #[arg(value_name = "SERVICE")]
    pub(crate) service: String,
    #[command(flatten)]
    pub(crate) project: ProjectFlags,
}
