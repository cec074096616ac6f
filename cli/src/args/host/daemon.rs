//! `daemon`, and the commands of its helper processes: `whoami`, `shim`, `demo`.

use std::ffi::OsString;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result};
use clap::parser::ValueSource;
use clap::{Args, ValueEnum};
use swarmlet_core::model::RuntimeKind;
use swarmlet_daemon::{
    DEFAULT_DATA_DIR, Layout, Settings, StoredSettings, address, generic_resources,
};

use super::balancer::BalancerFlags;
use crate::values;

/// What runs the containers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum RuntimeArg {
    /// The Docker Engine
    Docker,
    /// Plain processes; the image is the path of an executable
    Process,
    // The first release has this value. A daemon does not fall back to processes for it: a node whose engine starts
    // late would run them for ever.
    /// The default of the command
    #[value(hide = true)]
    Auto,
}

impl From<RuntimeArg> for RuntimeKind {
    fn from(argument: RuntimeArg) -> Self {
        match argument {
            RuntimeArg::Docker | RuntimeArg::Auto => Self::Docker,
            RuntimeArg::Process => Self::Process,
        }
    }
}

/// `swarmlet daemon`.
#[derive(Debug, Args)]
pub(crate) struct DaemonArgs {
    #[command(flatten)]
    pub(crate) flags: DaemonFlags,
    /// Run in the background and restart after a crash (used by `init` and `join`)
    #[arg(long, hide = true, conflicts_with = "supervised")]
    pub(crate) detached: bool,
    /// Run as the child of a detached daemon, and exit after `leave`
    #[arg(long, hide = true)]
    pub(crate) supervised: bool,
}

/// Settings of a daemon. `init` and `join` take them too, for the daemon that they start.
///
/// A setting that is left out has its default.
#[derive(Debug, Clone, Default, Args)]
pub(crate) struct DaemonFlags {
    /// Directory for the node's state [default: /var/lib/swarmlet]
    #[arg(
        long,
        env = "SWARMLET_DATA_DIR",
        value_name = "PATH",
        hide_env_values = true,
        help_heading = "Node"
    )]
    pub(crate) data_dir: Option<PathBuf>,
    /// Name of the node [default: the machine's host name]
    #[arg(
        long,
        env = "SWARMLET_HOSTNAME",
        value_name = "NAME",
        hide_env_values = true,
        help_heading = "Node"
    )]
    pub(crate) hostname: Option<String>,
    /// Address on which a manager listens for other nodes [default: 0.0.0.0:2377]
    #[arg(
        long,
        env = "SWARMLET_LISTEN_ADDR",
        value_name = "ADDRESS[:PORT]",
        value_parser = listen_address,
        hide_env_values = true,
        help_heading = "Addresses and ports"
    )]
    pub(crate) listen_addr: Option<SocketAddr>,
    /// Address for connections to this node's containers [default: 0.0.0.0:2374]
    #[arg(
        long,
        env = "SWARMLET_RELAY_ADDR",
        value_name = "ADDRESS[:PORT]",
        value_parser = relay_address,
        hide_env_values = true,
        help_heading = "Addresses and ports"
    )]
    pub(crate) relay_addr: Option<SocketAddr>,
    /// Address of the health page and the metrics [default: 0.0.0.0:2378]
    #[arg(
        long,
        env = "SWARMLET_HTTP_ADDR",
        value_name = "ADDRESS:PORT",
        hide_env_values = true,
        help_heading = "Addresses and ports"
    )]
    pub(crate) http_addr: Option<SocketAddr>,
    /// Address on which published ports listen [default: all, IPv4 and IPv6]
    #[arg(
        long,
        env = "SWARMLET_INGRESS_ADDR",
        value_name = "ADDRESS",
        value_delimiter = ',',
        hide_env_values = true,
        help_heading = "Addresses and ports"
    )]
    pub(crate) ingress_addr: Vec<IpAddr>,
    /// Runtime of the tasks [default: docker]
    ///
    /// It cannot change while the node belongs to a cluster.
    #[arg(
        long,
        env = "SWARMLET_RUNTIME",
        value_enum,
        hide_env_values = true,
        help_heading = "Node"
    )]
    pub(crate) runtime: Option<RuntimeArg>,
    /// Socket of the Docker Engine [default: unix:///var/run/docker.sock]
    #[arg(
        long,
        env = "DOCKER_HOST",
        value_name = "URL",
        hide_env_values = true,
        help_heading = "Node"
    )]
    pub(crate) docker_host: Option<String>,
    /// Serve swarmlet's Docker API with TLS on this address [default: none]
    ///
    /// Clients need a certificate.
    #[arg(
        long,
        env = "SWARMLET_DOCKER_TLS_ADDR",
        value_name = "ADDRESS:PORT",
        requires = "docker_tls_dir",
        hide_env_values = true,
        help_heading = "Docker API"
    )]
    pub(crate) docker_tls_addr: Option<SocketAddr>,
    /// Directory with cert.pem, key.pem and ca.pem for --docker-tls-addr
    ///
    /// ca.pem is the certificate authority that signs the client certificates.
    #[arg(
        long,
        env = "SWARMLET_DOCKER_TLS_DIR",
        value_name = "PATH",
        requires = "docker_tls_addr",
        hide_env_values = true,
        help_heading = "Docker API"
    )]
    pub(crate) docker_tls_dir: Option<PathBuf>,
    /// Range of ports for tasks [default: 20000-29999]
    #[arg(
        long,
        env = "SWARMLET_TASK_PORTS",
        value_name = "FIRST-LAST",
        value_parser = port_range,
        hide_env_values = true,
        help_heading = "Addresses and ports"
    )]
    pub(crate) task_ports: Option<(u16, u16)>,
    /// CPUs reserved for the system [default: 0]
    #[arg(
        long,
        env = "SWARMLET_RESERVE_SYSTEM_CPU",
        value_name = "CPUS",
        value_parser = values::nano_cpus,
        hide_env_values = true,
        help_heading = "Node"
    )]
    pub(crate) reserve_system_cpu: Option<u64>,
    /// Memory reserved for the system [default: 0]
    #[arg(
        long,
        env = "SWARMLET_RESERVE_SYSTEM_MEMORY",
        value_name = "BYTES",
        value_parser = values::memory,
        hide_env_values = true,
        help_heading = "Node"
    )]
    pub(crate) reserve_system_memory: Option<u64>,
    /// Resource that tasks can reserve, such as gpu=2
    ///
    /// For named resources, repeat the flag with gpu=NAME for each name.
    #[arg(
        long,
        env = "SWARMLET_NODE_GENERIC_RESOURCE",
        value_name = "KIND=N|KIND=NAME",
        value_delimiter = ',',
        hide_env_values = true,
        help_heading = "Node"
    )]
    pub(crate) node_generic_resource: Vec<String>,
    /// Interval of the leader's heartbeats to other managers [default: 150ms]
    #[arg(
        long,
        env = "SWARMLET_RAFT_HEARTBEAT",
        value_name = "DURATION",
        value_parser = values::duration,
        hide_env_values = true,
        help_heading = "Raft"
    )]
    pub(crate) raft_heartbeat: Option<Duration>,
    /// Range of the election timeout [default: 400ms-800ms]
    ///
    /// A manager starts an election after this time without a heartbeat.
    #[arg(
        long,
        env = "SWARMLET_RAFT_ELECTION",
        value_name = "SHORTEST-LONGEST",
        value_parser = election,
        hide_env_values = true,
        help_heading = "Raft"
    )]
    pub(crate) raft_election: Option<(Duration, Duration)>,
    #[command(flatten)]
    pub(crate) balancer: BalancerFlags,
    /// Run the balancer in a separate systemd unit (set by the daemon's unit)
    #[arg(long, env = "SWARMLET_LB_UNIT", hide = true)]
    pub(crate) lb_unit: bool,
    /// The same settings as the user wrote them, for a daemon that is started with them.
    #[arg(skip)]
    written: Vec<Written>,
}

/// A setting as the user wrote it, on the command line or in the environment.
#[derive(Debug, Clone)]
struct Written {
    flag: String,
    variable: String,
    values: Vec<OsString>,
    is_on_command_line: bool,
}

fn listen_address(text: &str) -> Result<SocketAddr, String> {
    let default = StoredSettings::default().listen;
    address(text, default.port()).map_err(|error| error.to_string())
}

fn relay_address(text: &str) -> Result<SocketAddr, String> {
    let default = StoredSettings::default().relay;
    address(text, default.port()).map_err(|error| error.to_string())
}

fn port_range(text: &str) -> Result<(u16, u16), String> {
    let range = text
        .split_once('-')
        .and_then(|(first, last)| Some((first.parse().ok()?, last.parse().ok()?)));
    match range {
        Some((first, last)) if first > 0 && first <= last => Ok((first, last)),
        _ => Err("expected FIRST-LAST, such as 20000-29999".to_owned()),
    }
}

fn election(text: &str) -> Result<(Duration, Duration), String> {
    let (shortest, longest) = text
        .split_once('-')
        .ok_or("expected SHORTEST-LONGEST, such as 400ms-800ms")?;
    let (shortest, longest) = (values::duration(shortest)?, values::duration(longest)?);
    if shortest.is_zero() || shortest >= longest {
        return Err("expected a shorter and a longer duration, both above zero".to_owned());
    }
    Ok((shortest, longest))
}

impl DaemonFlags {
    /// The settings for a daemon that starts with these flags.
    ///
    /// # Errors
    /// The resources contradict each other.
    pub(crate) fn settings(self) -> Result<Settings> {
        let default = StoredSettings::default();
        let milliseconds = |time: Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
        generic_resources(&self.node_generic_resource)
            .context("invalid --node-generic-resource")?;
        let stored = StoredSettings {
            hostname: self.hostname,
            listen: self.listen_addr.unwrap_or(default.listen),
            relay: self.relay_addr.unwrap_or(default.relay),
            http: self.http_addr.unwrap_or(default.http),
            ingress: match self.ingress_addr.is_empty() {
                true => default.ingress,
                false => self.ingress_addr,
            },
            docker_host: self.docker_host.filter(|host| !host.is_empty()),
            task_ports: self.task_ports.unwrap_or(default.task_ports),
            reserve_nano_cpus: self.reserve_system_cpu.unwrap_or_default(),
            reserve_memory_bytes: self.reserve_system_memory.unwrap_or_default(),
            generic_resources: self.node_generic_resource,
            raft_heartbeat_ms: self
                .raft_heartbeat
                .map_or(default.raft_heartbeat_ms, milliseconds),
            raft_election_ms: self
                .raft_election
                .map_or(default.raft_election_ms, |(shortest, longest)| {
                    (milliseconds(shortest), milliseconds(longest))
                }),
            balancer: self.balancer.into(),
        };
        Ok(Settings {
            stored,
            runtime: self.runtime.map_or(RuntimeKind::Docker, Into::into),
            lb_unit: self.lb_unit,
            docker_tls: self.docker_tls_addr.zip(self.docker_tls_dir),
            ..Settings::default()
        })
    }

    /// The data directory.
    pub(crate) fn layout(&self) -> Layout {
        Layout::new(
            self.data_dir
                .clone()
                .unwrap_or_else(|| DEFAULT_DATA_DIR.into()),
        )
    }

    /// Notes the settings as the user wrote them. `matches` are those of the command.
    pub(crate) fn note_written(&mut self, matches: &clap::ArgMatches) {
        let known = Self::augment_args(clap::Command::new("daemon"));
        let arguments = known.get_arguments();
        let settings = arguments.filter(|argument| argument.get_action().takes_values());
        let written = settings.filter_map(|argument| {
            let id = argument.get_id().as_str();
            Some(Written {
                flag: format!("--{}", argument.get_long()?),
                variable: argument.get_env()?.to_str()?.to_owned(),
                values: matches.get_raw(id)?.map(ToOwned::to_owned).collect(),
                is_on_command_line: matches.value_source(id) == Some(ValueSource::CommandLine),
            })
        });
        self.written = written.collect();
    }

    /// The settings as arguments for a daemon.
    pub(crate) fn to_args(&self) -> Vec<OsString> {
        let written = self.written.iter();
        let pairs = written.flat_map(|one| one.values.iter().map(|value| (&one.flag, value)));
        pairs
            .flat_map(|(flag, value)| [flag.into(), value.clone()])
            .collect()
    }

    /// The settings as variables for the environment of a daemon.
    pub(crate) fn to_environment(&self) -> Vec<(String, String)> {
        self.written.iter().map(Written::to_variable).collect()
    }

    /// The settings on the command line, as variables.
    pub(crate) fn command_line_to_environment(&self) -> Vec<(String, String)> {
        let written = self.written.iter().filter(|one| one.is_on_command_line);
        written.map(Written::to_variable).collect()
    }
}

impl Written {
    /// The variable with its value. A flag that was repeated becomes comma-separated values.
    fn to_variable(&self) -> (String, String) {
        let values: Vec<_> = self
            .values
            .iter()
            .map(|one| one.to_string_lossy())
            .collect();
        (self.variable.clone(), values.join(","))
    }
}

/// `swarmlet whoami`.
#[derive(Debug, Args)]
pub(crate) struct WhoamiArgs {
    /// Port to listen on [default: environment variable PORT, or 80]
    #[arg(long)]
    pub(crate) port: Option<u16>,
    /// Time for requests to finish after SIGTERM
    #[arg(long, value_name = "DURATION", value_parser = values::duration, default_value = "9s")]
    pub(crate) finish_within: Duration,
}

/// `swarmlet shim`: its arguments are between it and the agent.
#[derive(Debug, Args)]
#[command(disable_help_flag = true)]
pub(crate) struct ShimArgs {
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    pub(crate) args: Vec<OsString>,
}

/// `swarmlet demo`.
#[derive(Debug, Args)]
pub(crate) struct DemoArgs {
    /// Exit after the requests instead of waiting for Ctrl-C
    #[arg(long)]
    pub(crate) exit: bool,
    /// Runtime of the tasks [default: docker if available, otherwise process]
    #[arg(long, env = "SWARMLET_RUNTIME", value_enum, hide_env_values = true)]
    pub(crate) runtime: Option<RuntimeArg>,
    /// Port to publish [default: 80, or 8080 without root]
    #[arg(long)]
    pub(crate) port: Option<u16>,
    /// Number of requests through each node
    #[arg(long, default_value_t = 100, value_name = "N")]
    pub(crate) requests: u32,
}
