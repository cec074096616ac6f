//! The flags that `service create` and `service update` share. Each flag sets one field of the
//! specification or leaves it unchanged.

use std::time::Duration;

use clap::{Args, ValueEnum};
use swarmlet_core::model::{EndpointMode, Strategy};

use super::{CheckFlags, DryRunFlags, EngineFlags, RollbackFlags, UpdateFlags, WaitFlags};
use crate::values::{duration, key_value, memory, nano_cpus};

/// Settings of a service. All are optional: a new service starts with the defaults, and an updated
/// service keeps its settings.
#[derive(Debug, Args)]
pub(crate) struct ServiceFlags {
    /// Number of tasks; for a replicated-job, the number of tasks that must complete [default: 1]
    #[arg(long, value_name = "N")]
    pub(crate) replicas: Option<u32>,
    /// Let the cluster choose the number of tasks in this range, by their CPU use: 2..10
    #[arg(long, value_name = "MIN..MAX", value_parser = crate::values::autoscale)]
    pub(crate) autoscale: Option<swarmlet_core::model::Autoscale>,
    /// Average CPU use to aim for, in percent of --reserve-cpu, or else of --limit-cpu, or else of one CPU [default: 60]
    #[arg(long, value_name = "PERCENT")]
    pub(crate) autoscale_cpu: Option<u32>,
    /// Maximum number of tasks of a replicated-job that run at the same time, 0 for all [default:
    /// all]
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
    /// Maximum number of processes and threads of a task, 0 for no limit [default: 0]
    #[arg(long, value_name = "N")]
    pub(crate) limit_pids: Option<u64>,
    /// Maximum number of tasks of the service per node, 0 for no limit [default: 0]
    #[arg(long, value_name = "N")]
    pub(crate) replicas_max_per_node: Option<u32>,
    /// Preference among the nodes with enough free resources [default: spread]
    #[arg(long, value_enum, value_name = "STRATEGY")]
    pub(crate) placement_strategy: Option<StrategyArg>,
    /// When to replace a task that ended [default: any; for jobs: on-failure]
    #[arg(long, value_enum, value_name = "CONDITION")]
    pub(crate) restart_condition: Option<RestartConditionArg>,
    /// Minimum time between the end of a task and the start of its replacement; grows after
    /// repeated failures [default: 0s]
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    pub(crate) restart_delay: Option<Duration>,
    /// Maximum number of restarts within the window, 0 for no limit [default: 0]
    #[arg(long, value_name = "N")]
    pub(crate) restart_max_attempts: Option<u32>,
    /// Time window in which restarts are counted, 0s to count all restarts [default: 0s]
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    pub(crate) restart_window: Option<Duration>,
    /// Time between the stop signal and the kill of a task [default: 10s]
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    pub(crate) stop_grace_period: Option<Duration>,
    /// Signal that stops a task [default: the image's, or SIGTERM]
    #[arg(long, value_name = "SIGNAL")]
    pub(crate) stop_signal: Option<String>,
    /// How the balancer chooses a task for each connection [default: round-robin]
    #[arg(long, value_enum, value_name = "POLICY")]
    pub(crate) lb_policy: Option<LbPolicyArg>,
    /// Prefer tasks on the node that accepts the connection, unless they have clearly more
    /// connections than the other tasks [default: false]
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub(crate) lb_prefer_local: Option<bool>,
    /// Time for the connections of a task to finish before its stop signal [default: 10s]
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    pub(crate) drain_timeout: Option<Duration>,
    /// What the service's name resolves to in other containers [default: vip]
    #[arg(long, value_enum, value_name = "MODE")]
    pub(crate) endpoint_mode: Option<EndpointModeArg>,
    /// Command that checks the health of a container; runs in the container's shell [default: the
    /// image's]
    #[arg(long, value_name = "COMMAND")]
    pub(crate) health_cmd: Option<String>,
    /// Time between two health checks [default: the image's, or 30s]
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    pub(crate) health_interval: Option<Duration>,
    /// Maximum duration of a health check [default: the image's, or 30s]
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    pub(crate) health_timeout: Option<Duration>,
    /// Time after the start in which failures do not count [default: the image's, or 0s]
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    pub(crate) health_start_period: Option<Duration>,
    /// Time between two health checks in the start period (Docker 25 or later) [default: the
    /// image's, or 5s]
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    pub(crate) health_start_interval: Option<Duration>,
    /// Consecutive failures that make a container unhealthy [default: the image's, or 3]
    #[arg(long, value_name = "N")]
    pub(crate) health_retries: Option<u32>,
    /// Disable health checks, including the image's
    #[arg(long)]
    pub(crate) no_healthcheck: bool,
    /// Host name of the containers; templates such as {{.Node.Hostname}} and {{.Task.Slot}} are
    /// allowed
    #[arg(long)]
    pub(crate) hostname: Option<String>,
    /// User and group to run as, NAME|UID[:GROUP|GID] [default: the image's]
    #[arg(short, long)]
    pub(crate) user: Option<String>,
    /// Working directory [default: the image's]
    #[arg(short, long, value_name = "PATH")]
    pub(crate) workdir: Option<String>,
    /// Replace the image's entrypoint; split at spaces as in a shell
    #[arg(long, value_name = "COMMAND")]
    pub(crate) entrypoint: Option<String>,
    /// Logging driver of the tasks; an empty value selects the engine's default [default: the
    /// engine's default; process runtime: json-file with max-size=10m and max-file=2]
    #[arg(long, value_name = "DRIVER")]
    pub(crate) log_driver: Option<String>,
    /// Option of the logging driver, such as max-size=10m
    #[arg(long, value_name = "NAME=VALUE", value_parser = key_value)]
    pub(crate) log_opt: Vec<(String, String)>,
    #[command(flatten)]
    pub(crate) check: CheckFlags,
    #[command(flatten)]
    pub(crate) update_config: UpdateFlags,
    #[command(flatten)]
    pub(crate) rollback_config: RollbackFlags,
    #[command(flatten)]
    pub(crate) engine: EngineFlags,
    #[command(flatten)]
    pub(crate) images: ImageFlags,
    #[command(flatten)]
    pub(crate) plan: DryRunFlags,
    #[command(flatten)]
    pub(crate) wait: WaitFlags,
}

/// How registries are asked for images.
#[derive(Debug, Clone, Args)]
pub(crate) struct ImageFlags {
    /// Send this machine's registry credentials (from `docker login`) to the nodes
    #[arg(long)]
    pub(crate) with_registry_auth: bool,
    /// Do not query the registry for the image's digest and platforms
    #[arg(long)]
    pub(crate) no_resolve_image: bool,
}

/// How the balancer chooses a task.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum LbPolicyArg {
    /// Each task in strict rotation
    RoundRobin,
    /// Of two random tasks, the task with fewer connections
    LeastConn,
    /// The same task for the same client address, on every node
    SourceHash,
}

/// What the name of a service resolves to.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum EndpointModeArg {
    /// One address, which balances connections over the tasks
    Vip,
    /// The addresses of all tasks
    Dnsrr,
}

impl From<EndpointModeArg> for EndpointMode {
    fn from(arg: EndpointModeArg) -> Self {
        match arg {
            EndpointModeArg::Vip => Self::Vip,
            EndpointModeArg::Dnsrr => Self::Dnsrr,
        }
    }
}

/// Preference among the nodes with enough free resources.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum StrategyArg {
    /// The node with the fewest tasks of the service, then the node with the most free resources
    Spread,
    /// The node with the least free resources, so that other nodes stay empty (tasks should reserve
    /// CPU or memory)
    Binpack,
}

impl From<StrategyArg> for Strategy {
    fn from(arg: StrategyArg) -> Self {
        match arg {
            StrategyArg::Spread => Self::Spread,
            StrategyArg::Binpack => Self::Binpack,
        }
    }
}

/// When a task that ended is replaced.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum RestartConditionArg {
    /// Never
    None,
    /// Only after a failure
    OnFailure,
    /// Always
    Any,
}
