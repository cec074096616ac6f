//! `--update-*` and `--rollback-*`, and `service update` and `rollback`.

use std::time::Duration;

use clap::{Args, ValueEnum};
use swarmlet_core::model::{
    Attachment, Constraint, FailureAction, FailureRatio, FileReference, Mount, Platform, PortSpec,
    Preference, UpdateConfig, UpdateOrder,
};

use super::{DryRunFlags, EngineEditFlags, ServiceFlags, WaitFlags};
use crate::values::{
    attachment, duration, file_reference, generic_resource, key_value, mount, platform, port,
};

/// How a service is updated.
#[derive(Debug, Clone, Default, Args)]
pub(crate) struct UpdateFlags {
    /// Number of tasks to replace at the same time, 0 for all [default: 1]
    #[arg(long, value_name = "N")]
    update_parallelism: Option<u32>,
    /// Time that a new task runs before the next task is replaced [default: 0s]
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    update_delay: Option<Duration>,
    /// Time after the start of a task in which its end counts as a failure [default: 5s]
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    update_monitor: Option<Duration>,
    /// Tolerated share of failed tasks, 0 to 1 [default: 0]
    #[arg(long, value_name = "RATIO")]
    update_max_failure_ratio: Option<FailureRatio>,
    /// Action if more tasks fail [default: pause]
    #[arg(long, value_enum, value_name = "ACTION")]
    update_failure_action: Option<ActionArg>,
    /// Order of stopping the old task and starting the new task [default: stop-first]
    #[arg(long, value_enum, value_name = "ORDER")]
    update_order: Option<OrderArg>,
    /// Minimum percentage of tasks that stay healthy, as in Amazon ECS [default: none]
    #[arg(long, value_name = "PERCENT")]
    update_min_healthy_percent: Option<u32>,
    /// Maximum percentage of tasks that exist at the same time, as in Amazon ECS [default: none]
    #[arg(long, value_name = "PERCENT")]
    update_max_percent: Option<u32>,
    /// Time without progress that counts as a failure, 0s for no limit [default: 10m]
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    update_progress_deadline: Option<Duration>,
}

impl From<&UpdateFlags> for UpdateConfig {
    fn from(flags: &UpdateFlags) -> Self {
        Self {
            parallelism: flags.update_parallelism,
            delay: flags.update_delay,
            monitor: flags.update_monitor,
            max_failure_ratio: flags.update_max_failure_ratio,
            failure_action: flags.update_failure_action.map(Into::into),
            order: flags.update_order.map(Into::into),
            min_healthy_percent: flags.update_min_healthy_percent,
            max_percent: flags.update_max_percent,
            progress_deadline: flags.update_progress_deadline,
        }
    }
}

/// How a service is rolled back to the previous version.
#[derive(Debug, Clone, Default, Args)]
pub(crate) struct RollbackFlags {
    /// Number of tasks to roll back at the same time, 0 for all [default: 1]
    #[arg(long, value_name = "N")]
    rollback_parallelism: Option<u32>,
    /// Time that a new task runs before the next task is replaced [default: 0s]
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    rollback_delay: Option<Duration>,
    /// Time after the start of a task in which its end counts as a failure [default: 5s]
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    rollback_monitor: Option<Duration>,
    /// Tolerated share of failed tasks, 0 to 1 [default: 0]
    #[arg(long, value_name = "RATIO")]
    rollback_max_failure_ratio: Option<FailureRatio>,
    /// Action if more tasks fail [default: pause]
    #[arg(long, value_enum, value_name = "ACTION")]
    rollback_failure_action: Option<RollbackActionArg>,
    /// Order of stopping the old task and starting the new task [default: stop-first]
    #[arg(long, value_enum, value_name = "ORDER")]
    rollback_order: Option<OrderArg>,
    /// Minimum percentage of tasks that stay healthy, as in Amazon ECS [default: none]
    #[arg(long, value_name = "PERCENT")]
    rollback_min_healthy_percent: Option<u32>,
    /// Maximum percentage of tasks that exist at the same time, as in Amazon ECS [default: none]
    #[arg(long, value_name = "PERCENT")]
    rollback_max_percent: Option<u32>,
    /// Time without progress that counts as a failure, 0s for no limit [default: 10m]
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    rollback_progress_deadline: Option<Duration>,
}

impl From<&RollbackFlags> for UpdateConfig {
    fn from(flags: &RollbackFlags) -> Self {
        Self {
            parallelism: flags.rollback_parallelism,
            delay: flags.rollback_delay,
            monitor: flags.rollback_monitor,
            max_failure_ratio: flags.rollback_max_failure_ratio,
            failure_action: flags.rollback_failure_action.map(Into::into),
            order: flags.rollback_order.map(Into::into),
            min_healthy_percent: flags.rollback_min_healthy_percent,
            max_percent: flags.rollback_max_percent,
            progress_deadline: flags.rollback_progress_deadline,
        }
    }
}

/// Action if too many tasks of an update fail.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum ActionArg {
    /// Pause
    Pause,
    /// Continue
    Continue,
    /// Roll back to the previous version
    Rollback,
}

impl From<ActionArg> for FailureAction {
    fn from(arg: ActionArg) -> Self {
        match arg {
            ActionArg::Pause => Self::Pause,
            ActionArg::Continue => Self::Continue,
            ActionArg::Rollback => Self::Rollback,
        }
    }
}

/// Action if too many tasks of a rollback fail.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum RollbackActionArg {
    /// Pause
    Pause,
    /// Continue
    Continue,
}

impl From<RollbackActionArg> for FailureAction {
    fn from(arg: RollbackActionArg) -> Self {
        match arg {
            RollbackActionArg::Pause => Self::Pause,
            RollbackActionArg::Continue => Self::Continue,
        }
    }
}

/// Order of stopping the old task and starting the new task.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum OrderArg {
    /// Stop the old task, then start the new task
    StopFirst,
    /// Start the new task, then stop the old task
    StartFirst,
}

impl From<OrderArg> for UpdateOrder {
    fn from(arg: OrderArg) -> Self {
        match arg {
            OrderArg::StopFirst => Self::StopFirst,
            OrderArg::StartFirst => Self::StartFirst,
        }
    }
}

/// `service update`.
#[derive(Debug, Args)]
pub(crate) struct ServiceUpdateArgs {
    /// Image of the tasks
    #[arg(long)]
    pub(crate) image: Option<String>,
    /// Update the services in a file of AWS CodePipeline, in order, until one fails: [{"name": …, "imageUri": …}]
    #[arg(long, value_name = "FILE", conflicts_with_all = ["image", "service", "rollback", "check_version"])]
    pub(crate) image_definitions: Option<std::path::PathBuf>,
    /// Turn autoscaling off; the number of tasks stays
    #[arg(long, conflicts_with_all = ["autoscale", "autoscale_cpu"])]
    pub(crate) no_autoscale: bool,
    /// Arguments for the image; split at spaces as a shell does
    #[arg(long, value_name = "COMMAND", allow_hyphen_values = true)]
    pub(crate) args: Option<String>,
    /// Replace all tasks even if nothing else changes
    #[arg(long)]
    pub(crate) force: bool,
    /// Roll back to the last version whose deployment completed
    #[arg(long)]
    pub(crate) rollback: bool,
    /// Change the service only if it still has this version
    #[arg(long, value_name = "VERSION")]
    pub(crate) check_version: Option<u64>,
    /// Set an environment variable; a bare NAME takes its value from this shell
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
    /// Remove the mount at a path of the container
    #[arg(long, value_name = "TARGET")]
    pub(crate) mount_rm: Vec<String>,
    /// Add a secret, or replace the one with the same target; see `service create --secret`
    #[arg(long, value_name = "SECRET", value_parser = file_reference)]
    pub(crate) secret_add: Vec<FileReference>,
    /// Remove a secret
    #[arg(long, value_name = "NAME")]
    pub(crate) secret_rm: Vec<String>,
    /// Add a config, or replace the one with the same target; see `service create --config`
    #[arg(long, value_name = "CONFIG", value_parser = file_reference)]
    pub(crate) config_add: Vec<FileReference>,
    /// Remove a config
    #[arg(long, value_name = "NAME")]
    pub(crate) config_rm: Vec<String>,
    /// Add or replace a published port; see `service create --publish`
    #[arg(long, value_name = "PORT", value_parser = port)]
    pub(crate) publish_add: Vec<PortSpec>,
    /// Remove a published port: PUBLISHED:TARGET, or one of the two; add /udp for a UDP port
    #[arg(long, value_name = "PORT[/PROTOCOL]", value_parser = port)]
    pub(crate) publish_rm: Vec<PortSpec>,
    /// Connect the containers to another network, or change the service's aliases in a network:
    /// NETWORK[:ALIAS,ALIAS]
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
    /// Add a placement preference, with a lower priority than the existing ones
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
    /// Add or change a resource that a node must have free for a task: gpu=2
    #[arg(long, value_name = "KIND=N", value_parser = generic_resource)]
    pub(crate) generic_resource_add: Vec<(String, u64)>,
    /// Remove the reservation of a resource
    #[arg(long, value_name = "KIND")]
    pub(crate) generic_resource_rm: Vec<String>,
    #[command(flatten)]
    pub(crate) engine: EngineEditFlags,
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
    pub(crate) plan: DryRunFlags,
    /// Change the service only if it still has this version
    #[arg(long, value_name = "VERSION")]
    pub(crate) check_version: Option<u64>,
    #[command(flatten)]
    pub(crate) wait: WaitFlags,
    /// Id, id prefix or name
    #[arg(value_name = "SERVICE")]
    pub(crate) service: String,
}
