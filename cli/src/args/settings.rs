//! The flags that `service create` and `service update` share. Each flag sets one field of the
//! specification or leaves it unchanged. Most of them come from the table of settings, as [`TableFlags`].

use clap::Args;
use clap::builder::TypedValueParser;
use swarmlet_core::model::{Autoscale, Probe, Strategy};

use super::table::{TableFlags, one_of};
use super::topics::Topics;
use super::{DryRunFlags, EngineFlags, WaitFlags};
use crate::values::{key_value, memory, nano_cpus};

/// Settings of a service. All are optional: a new service starts with the defaults, and an updated
/// service keeps its settings.
#[derive(Debug, Args)]
pub(crate) struct ServiceFlags {
    /// Number of tasks [default: 1]
    ///
    /// For a replicated-job, this is the number of tasks that must complete.
    #[arg(long, value_name = "N")]
    pub(crate) replicas: Option<u32>,
    /// Scale the number of tasks by CPU usage within a range, such as 2..10
    #[arg(long, value_name = "MIN..MAX")]
    pub(crate) autoscale: Option<Autoscale>,
    /// Target average CPU usage for --autoscale, in percent [default: 60]
    ///
    /// The percentage refers to --reserve-cpu if set, otherwise to --limit-cpu, otherwise to one CPU.
    #[arg(long, value_name = "PERCENT")]
    pub(crate) autoscale_cpu: Option<u32>,
    /// Maximum concurrent tasks of a replicated-job, 0 for all [default: all]
    #[arg(long, value_name = "N")]
    pub(crate) max_concurrent: Option<u32>,
    /// Maximum CPUs of a task, such as 0.5; 0 for no limit [default: 0]
    #[arg(long, value_name = "CPUS", value_parser = nano_cpus)]
    pub(crate) limit_cpu: Option<u64>,
    /// Maximum memory of a task, such as 512m; 0 for no limit [default: 0]
    #[arg(long, value_name = "BYTES", value_parser = memory)]
    pub(crate) limit_memory: Option<u64>,
    /// CPUs to reserve for each task [default: 0]
    #[arg(long, value_name = "CPUS", value_parser = nano_cpus)]
    pub(crate) reserve_cpu: Option<u64>,
    /// Memory to reserve for each task [default: 0]
    #[arg(long, value_name = "BYTES", value_parser = memory)]
    pub(crate) reserve_memory: Option<u64>,
    /// Maximum processes and threads per task, 0 for no limit [default: 0]
    #[arg(long, value_name = "N")]
    pub(crate) limit_pids: Option<u64>,
    /// Maximum tasks of the service per node, 0 for no limit [default: 0]
    #[arg(long, value_name = "N")]
    pub(crate) replicas_max_per_node: Option<u32>,
    /// How to choose among nodes with enough capacity [default: spread]
    #[arg(long, value_name = "STRATEGY", value_parser = one_of(Strategy::WORDS.all).try_map(|text| text.parse::<Strategy>()))]
    pub(crate) placement_strategy: Option<Strategy>,
    /// Check each task's health with an HTTP request to /PATH or PORT/PATH
    ///
    /// The task's node sends the request. A status from 200 to 399 passes.
    #[arg(long, value_name = "[PORT]/PATH", value_parser = Probe::http, group = "check")]
    pub(crate) check_http: Option<Probe>,
    /// Check each task's health with a TCP connection
    ///
    /// The task's node opens the connection. The default port is the first published port.
    #[arg(
        long,
        value_name = "PORT",
        value_parser = Probe::tcp,
        num_args = 0..=1,
        require_equals = true,
        default_missing_value = "",
        group = "check"
    )]
    pub(crate) check_tcp: Option<Probe>,
    /// Remove the --check-http or --check-tcp check
    #[arg(long, conflicts_with = "check")]
    pub(crate) no_check: bool,
    /// Health check command, run in the container's shell [default: the image's]
    #[arg(long, value_name = "COMMAND")]
    pub(crate) health_cmd: Option<String>,
    /// Disable health checks, including the image's
    #[arg(long)]
    pub(crate) no_healthcheck: bool,
    /// Replace the image's entrypoint; split at spaces as in a shell
    #[arg(long, value_name = "COMMAND")]
    pub(crate) entrypoint: Option<String>,
    /// Logging driver of the tasks [default: Docker's default]
    ///
    /// An empty value selects the default. The process runtime defaults to json-file with max-size=10m and max-file=2.
    #[arg(long, value_name = "DRIVER")]
    pub(crate) log_driver: Option<String>,
    /// Option of the logging driver, such as max-size=10m
    #[arg(long, value_name = "NAME=VALUE", value_parser = key_value)]
    pub(crate) log_opt: Vec<(String, String)>,
    #[command(flatten)]
    pub(crate) table: TableFlags,
    #[command(flatten)]
    pub(crate) engine: EngineFlags,
    #[command(flatten)]
    pub(crate) images: ImageFlags,
    #[command(flatten)]
    pub(crate) plan: DryRunFlags,
    #[command(flatten)]
    pub(crate) wait: WaitFlags,
    #[command(flatten)]
    _topics: Topics,
}

/// How registries are asked for images.
#[derive(Debug, Clone, Args)]
pub(crate) struct ImageFlags {
    /// Send your registry credentials (from `docker login`) to the nodes
    #[arg(long)]
    pub(crate) with_registry_auth: bool,
    /// Do not query the registry for the image's digest and platforms
    #[arg(long)]
    pub(crate) no_resolve_image: bool,
}
