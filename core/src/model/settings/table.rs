//! The table of plain settings. [`Row`] explains its columns.
//!
//! A row starts with its protobuf field number, which never changes. After a change of this file, run `make generate`.

use std::time::Duration;

use serde::Serialize;

use super::macros::{settings, words};
use super::ratio::FailureRatio;
use super::row::Docker::{Always, Filled, Given};
use super::row::{Row, Topic};
use crate::model::text::is_path;
use crate::model::time::nanoseconds;

/// Docker's default.
pub(in crate::model) const STOP_GRACE_PERIOD: Duration = Duration::from_secs(10);

/// Long enough for requests in progress. A longer one would let idle keep-alive connections delay every scale-down for
/// minutes.
pub(in crate::model) const DRAIN_TIMEOUT: Duration = Duration::from_secs(10);

/// Linux stores no longer domain.
const MAX_DOMAIN: usize = 64;

fn is_role(text: &str) -> bool {
    crate::model::RoleArn::parse(text).is_some()
}

/// A blank command would pass in every task.
fn is_command(text: &str) -> bool {
    !text.trim().is_empty() && !text.contains('\0')
}

fn is_domain(text: &str) -> bool {
    let is_name = |b: u8| b.is_ascii_alphanumeric() || matches!(b, b'-' | b'_' | b'.');
    text.len() <= MAX_DOMAIN && text.bytes().all(is_name)
}

settings! {
    /// Settings of a container. Where there is no other default, it is the image's or the engine's. An empty text is the
    /// same as none.
    pub struct ContainerSettings {
        1 => hostname: String {
            flag: "hostname", value_name: "HOSTNAME", compose: "hostname", docker: Filled("Hostname"), docker_since: 25,
            help: "Host name of the containers; templates such as {{.Node.Hostname}} and {{.Task.Slot}} are allowed",
        }
        2 => user: String {
            flag: "user", short: Some('u'), value_name: "USER", compose: "user", docker: Filled("User"),
            help: "User and group to run as, NAME|UID[:GROUP|GID] [default: the image's]",
        }
        #[serde(rename = "Dir")]
        3 => workdir: String {
            flag: "workdir", short: Some('w'), value_name: "PATH", compose: "working_dir", docker: Filled("Dir"),
            help: "Working directory [default: the image's]",
        }
        4 => stop_signal: String {
            flag: "stop-signal", value_name: "SIGNAL", topic: Some(Topic::Restarts),
            compose: "stop_signal", docker: Filled("StopSignal"), docker_since: 28,
            help: "Signal that stops a task [default: the image's, or SIGTERM]",
        }
        #[serde(serialize_with = "nanoseconds")]
        5 => stop_grace_period: Duration = (STOP_GRACE_PERIOD) {
            flag: "stop-grace-period", topic: Some(Topic::Restarts),
            compose: "stop_grace_period", docker: Given("StopGracePeriod"),
            help: "Time to wait after the stop signal before a task is killed",
        }
        6 => unhealthy_action: UnhealthyAction = (UnhealthyAction::Restart) {
            flag: "unhealthy-action", value_name: "ACTION", topic: Some(Topic::Health),
            help: "Action for a running task that becomes unhealthy",
        }
        190 => domainname: String {
            flag: "domainname", value_name: "DOMAIN", compose: "domainname", schema: 2,
            only: Some((is_domain, "a domain of at most 64 characters, such as example.com")),
            help: "Domain name of the containers",
        }
        #[serde(rename = "AWSRole")]
        480 => aws_role: String {
            flag: "aws-role", value_name: "ARN", schema: 3,
            only: Some((is_role, "the ARN of an IAM role, such as arn:aws:iam::123456789012:role/NAME")),
            help: "IAM role that the AWS SDKs in the containers use; an empty value removes it",
        }
        1230 => instance_metadata: bool = (false) {
            flag: "instance-metadata", compose: "x-instance-metadata", schema: 7,
            help: "Let the containers connect to the instance metadata service, and so use the IAM role of their host",
        }
    }

    /// Engine options with a single value. Where there is no other default, it is the engine's. An empty text or zero is
    /// the same as none.
    pub struct EngineSettings {
        1 => init: bool {
            flag: "init", compose: "init", docker: Given("Init"), docker_since: 37,
            help: "Run an init process that forwards signals and reaps processes [default: Docker's]",
        }
        #[serde(rename = "TTY")]
        2 => tty: bool = (false) {
            flag: "tty", short: Some('t'), compose: "tty", docker: Filled("TTY"), docker_since: 25,
            help: "Give the container a terminal",
        }
        3 => open_stdin: bool = (false) {
            flag: "interactive", short: Some('i'), compose: "stdin_open", docker: Filled("OpenStdin"), docker_since: 25,
            help: "Keep standard input open",
        }
        4 => read_only: bool = (false) {
            flag: "read-only", compose: "read_only", docker: Filled("ReadOnly"), docker_since: 28,
            help: "Mount the container's root file system as read-only",
        }
        5 => privileged: bool = (false) {
            flag: "privileged", compose: "privileged",
            help: "Give the container all capabilities and all devices of its node",
        }
        20 => docker_socket: bool {
            flag: "docker-socket", compose: "x-docker-socket",
            help: "Mount swarmlet's Docker API at /var/run/docker.sock; on a manager, this makes the container root on \
                   all nodes [default: true if the service mounts that path and is constrained to managers]",
        }
        6 => shm_size: u64 {
            flag: "shm-size", compose: "shm_size",
            help: "Size of /dev/shm, such as 256m [default: Docker's, or 64m]",
        }
        7 => oom_score_adj: i32 = (0) {
            flag: "oom-score-adj", compose: "oom_score_adj", docker: Filled("OomScoreAdj"), docker_since: 46,
            help: "OOM score adjustment, -1000 to 1000; containers with higher values are killed first",
        }
        #[serde(rename = "IpcMode")]
        8 => ipc: String {
            flag: "ipc", value_name: "MODE", compose: "ipc",
            help: "IPC mode: none, private, shareable or host [default: Docker's]",
        }
        #[serde(rename = "PidMode")]
        9 => pid: String {
            flag: "pid", value_name: "MODE", compose: "pid",
            help: "Use `host` to show the container all processes of its node",
        }
        #[serde(rename = "UsernsMode")]
        10 => userns: String {
            flag: "userns", value_name: "MODE", compose: "userns_mode",
            help: "Use `host` to turn off Docker's user namespaces",
        }
        11 => runtime: String {
            flag: "runtime", value_name: "NAME", compose: "runtime",
            help: "OCI runtime, such as runc [default: Docker's]",
        }
    }

    /// Intervals and thresholds of the health check that the engine runs. The defaults are the image's or the engine's.
    #[derive(Copy)]
    pub struct HealthTiming {
        #[serde(serialize_with = "nanoseconds")]
        1 => interval: Duration {
            flag: "health-interval", compose: "interval", docker: Filled("Interval"),
            help: "Time between two health checks [default: the image's, or 30s]",
        }
        #[serde(serialize_with = "nanoseconds")]
        2 => timeout: Duration {
            flag: "health-timeout", compose: "timeout", docker: Filled("Timeout"),
            help: "Timeout of a health check [default: the image's, or 30s]",
        }
        #[serde(serialize_with = "nanoseconds")]
        3 => start_period: Duration {
            flag: "health-start-period", compose: "start_period", docker: Filled("StartPeriod"),
            help: "Start period in which failed checks do not count, until a check passes [default: the image's, or \
                   5m]",
        }
        #[serde(serialize_with = "nanoseconds")]
        5 => start_interval: Duration {
            flag: "health-start-interval", compose: "start_interval", docker: Filled("StartInterval"), docker_since: 44,
            help: "Time between two health checks in the start period (Docker 25 or later) [default: the image's, or 5s]",
        }
        4 => retries: u32 {
            flag: "health-retries", compose: "retries", docker: Filled("Retries"),
            help: "Consecutive failures that make a container unhealthy [default: the image's, or 3]",
        }
    }

    /// Settings of the check that a node runs. The defaults are those of the balancer's own probes, and one minute for a
    /// slow program to start.
    pub struct CheckTiming {
        /// It counts from the start of one check to the start of the next.
        #[serde(serialize_with = "nanoseconds")]
        1 => interval: Duration = (Duration::from_secs(2)) {
            flag: "check-interval",
            help: "Time between two --check-http or --check-tcp checks",
        }
        #[serde(serialize_with = "nanoseconds")]
        2 => timeout: Duration = (Duration::from_secs(1)) {
            flag: "check-timeout",
            help: "Timeout of a --check-http or --check-tcp check",
        }
        3 => rise: u32 = (2) {
            flag: "check-rise",
            help: "Consecutive passes that make a task healthy",
        }
        4 => fall: u32 = (3) {
            flag: "check-fall",
            help: "Consecutive failures that make a task unhealthy",
        }
        #[serde(serialize_with = "nanoseconds")]
        5 => start_period: Duration = (Duration::from_secs(60)) {
            flag: "check-start-period",
            help: "Start period in which failed checks do not count, until a check passes",
        }
        /// Django refuses the address of a container unless `ALLOWED_HOSTS` lists it. Django and Rails both accept
        /// `localhost` in their default settings for development.
        6 => host: String = ("localhost".to_owned()) {
            flag: "check-host", value_name: "NAME", schema: 2,
            only: Some((is_authority, "NAME or NAME:PORT, such as shop.example.com")),
            help: "Host header of the --check-http request; an empty value selects the default",
        }
    }

    /// The check that only the primary of a replicated database passes. It belongs to the service, so a change replaces
    /// no task.
    pub struct PrimaryCheck {
        #[serde(rename = "HTTP")]
        1 => http: String {
            flag: "primary-http", value_name: "PATH", compose: "http", schema: 5,
            only: Some((is_path, "a path, such as /primary")),
            help: "Send all traffic to the task that answers this path with 2xx; an empty value removes the check",
        }
        2 => port: u32 {
            flag: "primary-port", value_name: "PORT", compose: "port", schema: 5,
            help: "Container port of --primary-http; it need not be published",
        }
        3 => command: String {
            flag: "primary-command", value_name: "COMMAND", compose: "command", schema: 5,
            only: Some((is_command, "a shell command")),
            help: "Send all traffic to the task in which this shell command exits with 0; an empty value removes the \
                   check",
        }
    }

    /// When an ended task is replaced by another one in its slot. By default, this happens after any end, without limit
    /// and without delay. Docker waits 5 s even after the first failure. Here that wait is unnecessary, because the
    /// back-off grows with each failure.
    #[derive(Copy)]
    pub struct RestartPolicy {
        1 => condition: RestartCondition = (RestartCondition::Any) {
            flag: "restart-condition", value_name: "CONDITION", compose: "condition", docker: Always("Condition"),
            help: "When to replace a task that exited [default: any; for jobs: on-failure]",
        }
        #[serde(serialize_with = "nanoseconds")]
        2 => delay: Duration = (Duration::ZERO) {
            flag: "restart-delay", compose: "delay", docker: Given("Delay"),
            help: "Minimum delay before a task that exited is replaced; grows after repeated failures",
        }
        /// Each slot has its own count.
        3 => max_attempts: u32 = (0) {
            flag: "restart-max-attempts", compose: "max_attempts", docker: Always("MaxAttempts"),
            help: "Maximum number of restarts within the window, 0 for no limit",
        }
        #[serde(serialize_with = "nanoseconds")]
        4 => window: Duration = (Duration::ZERO) {
            flag: "restart-window", compose: "window", docker: Given("Window"),
            help: "Time window in which restarts are counted, 0s to count all restarts",
        }
    }

    /// When a job runs, if not at its creation and after each change. The names and defaults are those of Compose's
    /// `triggers`.
    pub struct Triggers {
        1 => schedule: String {
            flag: "schedule", value_name: "CRON", schema: 2,
            help: "Run the job at these times: MINUTE HOUR DAY MONTH WEEKDAY, such as '30 2 * * *'; with an empty \
                   value, the job runs only on request",
        }
        2 => timezone: String = ("UTC".to_owned()) {
            flag: "schedule-timezone", value_name: "ZONE", schema: 2,
            help: "Time zone of the schedule, such as Europe/Berlin",
        }
        3 => concurrency: Concurrency = (Concurrency::Forbid) {
            flag: "schedule-concurrency", value_name: "POLICY", schema: 2,
            help: "Action if a run is due while the previous run is still active",
        }
        4 => missed_fires: MissedFires = (MissedFires::One) {
            flag: "schedule-missed-fires", value_name: "POLICY", schema: 2,
            help: "Action for runs that were missed while the cluster had no leader",
        }
        /// It includes the wait for a node, and all restarts.
        #[serde(serialize_with = "nanoseconds")]
        5 => timeout: Duration = (Duration::ZERO) {
            flag: "schedule-timeout", schema: 2,
            help: "Timeout of a run, 0s for no limit",
        }
        6 => manual: bool {
            flag: "manual-trigger", schema: 2,
            help: "true: the job runs only on request; false: only by its schedule [default: both]",
        }
    }

    /// How the connections of a service are balanced.
    #[derive(Copy)]
    pub struct LbConfig {
        #[serde(rename = "LBPolicy")]
        1 => policy: LbPolicy = (LbPolicy::RoundRobin) {
            flag: "lb-policy", value_name: "POLICY",
            help: "How the balancer chooses a task for each connection",
        }
        #[serde(rename = "LBPreferLocal")]
        2 => prefer_local: bool = (false) {
            flag: "lb-prefer-local",
            help: "Prefer tasks on the node that accepts the connection, unless they have clearly more connections \
                   than the other tasks",
        }
        #[serde(rename = "LBPreferZone")]
        4 => prefer_zone: bool = (false) {
            flag: "lb-prefer-zone", schema: 4,
            help: "Prefer tasks in the zone of the node that accepts the connection, as long as all tasks still get \
                   an even share",
        }
        #[serde(rename = "LBOutlierDetection")]
        5 => outlier_detection: bool = (true) {
            flag: "lb-outlier-detection", schema: 4,
            help: "Avoid a task that fails, does not respond or is much slower, unless the other tasks do the same",
        }
        #[serde(serialize_with = "nanoseconds")]
        3 => drain_timeout: Duration = (DRAIN_TIMEOUT) {
            flag: "drain-timeout",
            help: "Time for the connections of a task to finish before its stop signal",
        }
        400 => endpoint_mode: EndpointMode = (EndpointMode::Vip) {
            flag: "endpoint-mode", value_name: "MODE", compose: "endpoint_mode", docker: Always("Mode"),
            help: "What the service's name resolves to in other containers",
        }
    }

    /// Whether an update runs both versions side by side first, and how it judges the answers of the new one.
    pub struct ReleaseConfig {
        1 => strategy: UpdateStrategy = (UpdateStrategy::Rolling) {
            flag: "strategy", value_name: "STRATEGY", schema: 2,
            help: "How the new version replaces the old version",
        }
        2 => canary: FailureRatio = (FailureRatio::default()) {
            flag: "canary", value_name: "SHARE", schema: 2,
            help: "Share of the requests that new tasks get during the bake time, such as 25%; 0% for no canary",
        }
        #[serde(serialize_with = "nanoseconds")]
        3 => bake: Duration = (Duration::from_secs(300)) {
            flag: "bake", schema: 2,
            help: "How long to evaluate a canary or blue-green update before the old tasks are removed",
        }
        #[serde(serialize_with = "nanoseconds")]
        4 => warm_up: Duration = (Duration::from_secs(30)) {
            flag: "warm-up", schema: 2,
            help: "Warm-up time in which errors do not fail a rolling update; slow responses are also ignored for \
                   this long, but at most for half of the bake time",
        }
        5 => promote: Promotion = (Promotion::Auto) {
            flag: "promote", value_name: "MODE", schema: 2,
            help: "When a canary is promoted, or blue-green switches traffic",
        }
        6 => test: String {
            flag: "test", value_name: "PORT|NAME", schema: 2,
            help: "Published port or name of the service that leads only to the new tasks of a canary or a blue-green update",
        }
        #[serde(rename = "FailOn5xx")]
        7 => fail_on_5xx: bool = (true) {
            flag: "fail-on-5xx", schema: 4,
            help: "Fail an update if most HTTP requests to the new tasks get 5xx, an invalid response or none",
        }
    }

    /// How tasks are replaced by tasks of another specification. The defaults are Docker's. The progress deadline is
    /// Nomad's, because Docker has none and may hang for ever.
    ///
    /// Each row has two flags: one starts with `update-`, the other with `rollback-`.
    #[derive(Copy)]
    pub struct UpdateConfig {
        /// It has no effect if `min_healthy_percent` or `max_percent` is given.
        1 => parallelism: u32 = (1) {
            flag: "parallelism", compose: "parallelism", docker: Always("Parallelism"),
            help: "Number of tasks to replace at the same time, 0 for all",
        }
        #[serde(serialize_with = "nanoseconds")]
        2 => delay: Duration = (Duration::ZERO) {
            flag: "delay", compose: "delay", docker: Filled("Delay"),
            help: "Time that a new task runs before the next task is replaced",
        }
        #[serde(serialize_with = "nanoseconds")]
        3 => monitor: Duration = (Duration::from_secs(5)) {
            flag: "monitor", compose: "monitor", docker: Filled("Monitor"), docker_since: 25,
            help: "Time after a task starts in which an exit counts as a failure",
        }
        4 => max_failure_ratio: FailureRatio = (FailureRatio::default()) {
            flag: "max-failure-ratio", compose: "max_failure_ratio", docker: Always("MaxFailureRatio"), docker_since: 25,
            help: "Tolerated share of failed tasks, 0 to 1",
        }
        5 => failure_action: FailureAction = (FailureAction::Pause) {
            flag: "failure-action", value_name: "ACTION", compose: "failure_action", docker: Always("FailureAction"),
            help: "Action if more tasks fail than tolerated",
        }
        /// It has no effect if `min_healthy_percent` or `max_percent` is given.
        6 => order: UpdateOrder = (UpdateOrder::StopFirst) {
            flag: "order", value_name: "ORDER", compose: "order", docker: Always("Order"), docker_since: 29,
            help: "Order of stopping the old task and starting the new task [default: stop-first; start-first for a service that was created with a route or HTTPS and has no writable mount]",
        }
        /// The number is rounded up. If only `max_percent` is given, the default is 100, or 0 for global services.
        7 => min_healthy_percent: u32 {
            flag: "min-healthy-percent", value_name: "PERCENT",
            help: "Minimum percentage of tasks that stay healthy, as in Amazon ECS [default: none]",
        }
        /// The number is rounded down. If only `min_healthy_percent` is given, the default is 200, or 100 for global
        /// services.
        8 => max_percent: u32 {
            flag: "max-percent", value_name: "PERCENT",
            help: "Maximum percentage of tasks that exist at the same time, as in Amazon ECS [default: none]",
        }
        /// `delay` and `monitor` do not count.
        #[serde(serialize_with = "nanoseconds")]
        9 => progress_deadline: Duration = (Duration::from_secs(600)) {
            flag: "progress-deadline",
            help: "Time without progress that counts as a failure, 0s for no limit",
        }
    }
}

// Each value has its protobuf number, its word, other spellings of Compose, and its help.
words! {
    /// What happens to a running task that becomes unhealthy.
    pub enum UnhealthyAction {
        #[default]
        1 => Restart "restart": "Stop and replace the task",
        2 => Eject "eject": "Keep the task running, and send it no connections until it is healthy again",
    }

    /// Which ends of a task lead to a restart.
    pub enum RestartCondition {
        #[default]
        1 => Any "any" | "always" | "unless-stopped": "Always",
        2 => OnFailure "on-failure": "Only after a failure",
        3 => None "none" | "no": "Never",
    }

    /// What happens at a due time while a run is active.
    pub enum Concurrency {
        #[default]
        1 => Forbid "forbid": "Skip the new run",
        2 => Queue "queue": "Start one run afterwards",
    }

    /// What happens to due times that no leader has seen.
    pub enum MissedFires {
        #[default]
        1 => One "one": "Catch up with one run",
        2 => Skip "skip": "Wait for the next scheduled run",
    }

    /// How the balancer chooses an endpoint for a connection.
    pub enum LbPolicy {
        #[default]
        1 => RoundRobin "round-robin": "Each task in strict rotation",
        2 => LeastConn "least-conn": "Of two random tasks, the task with fewer connections",
        3 => SourceHash "source-hash": "The same task for the same client address, on every node",
        4 => Cookie "cookie": "The same task for the same browser, by a cookie; needs HTTPS or a route",
    }

    /// What the name of a service resolves to.
    pub enum EndpointMode {
        #[default]
        1 => Vip "vip": "One address, which balances connections over the tasks",
        2 => Dnsrr "dnsrr": "The addresses of all tasks",
    }

    /// What happens if too many slots of an update fail.
    pub enum FailureAction {
        #[default]
        1 => Pause "pause": "Pause",
        2 => Continue "continue": "Continue",
        3 => Rollback "rollback": "Roll back to the previous version",
    }

    /// Whether the old or the new task of a slot must wait for the other.
    pub enum UpdateOrder {
        #[default]
        1 => StopFirst "stop-first": "Stop the old task, then start the new task",
        2 => StartFirst "start-first": "Start the new task, then stop the old task",
    }

    /// How the new version of a service takes over.
    pub enum UpdateStrategy {
        #[default]
        1 => Rolling "rolling": "Replace the tasks step by step, after the canary if there is one",
        2 => BlueGreen "blue-green": "Start a full set of new tasks, and switch all traffic at once",
    }

    /// Who lets a release go on.
    pub enum Promotion {
        #[default]
        1 => Auto "auto": "A canary after its bake time, blue-green once the new tasks are ready",
        2 => Manual "manual": "On `swarmlet service promote`",
    }

    /// Which of several suitable nodes is preferred.
    pub enum Strategy {
        #[default]
        1 => Spread "spread": "The node with the fewest tasks of the service, then the node with the most free resources",
        2 => Binpack "binpack": "The node with the least free resources, so that other nodes stay empty (tasks should \
                                 reserve CPU or memory)",
    }
}

/// Whether a text can be used unchanged as a `Host` header.
fn is_authority(text: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-._:[]".contains(&byte);
    text.len() <= 255 && text.bytes().all(is_allowed)
}
