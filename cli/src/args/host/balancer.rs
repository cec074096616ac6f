//! Options of the daemon that configure the node's balancer.

use std::path::PathBuf;
use std::str::FromStr;
use std::time::Duration;

use clap::Args;
use swarmlet_lb::access::{AccessLog, Format};
use swarmlet_lb::{Settings, SilenceLimits, SourceLimits};

use crate::values;

/// Limits and the access log of a node's balancer.
#[derive(Debug, Clone, Default, Args)]
#[command(next_help_heading = "Balancer")]
pub(crate) struct BalancerFlags {
    /// Maximum number of client connections on all published ports
    ///
    /// Additional connections wait. The default is derived from the open file limit.
    #[arg(
        long,
        env = "SWARMLET_LB_MAX_CONNECTIONS",
        value_name = "N",
        value_parser = count::<usize>,
        hide_env_values = true
    )]
    pub(crate) lb_max_connections: Option<usize>,
    /// Maximum memory for data buffered for slow receivers [default: 256m]
    ///
    /// On a small host, the default is a quarter of its memory. At this limit, no buffer grows any more. If the balancer itself
    /// holds more, the connections with the most buffered data are reset.
    #[arg(
        long,
        env = "SWARMLET_LB_MAX_BUFFERED",
        value_name = "BYTES",
        value_parser = bytes,
        hide_env_values = true
    )]
    pub(crate) lb_max_buffered: Option<usize>,
    /// Maximum number of connections per client [default: no limit]
    ///
    /// Additional connections are reset.
    #[arg(
        long,
        env = "SWARMLET_LB_MAX_CONNECTIONS_PER_SOURCE",
        value_name = "N",
        value_parser = count::<u32>,
        hide_env_values = true
    )]
    pub(crate) lb_max_connections_per_source: Option<u32>,
    /// Maximum new connections per second per client [default: no limit]
    ///
    /// Additional connections are reset.
    #[arg(
        long,
        env = "SWARMLET_LB_MAX_RATE_PER_SOURCE",
        value_name = "N",
        value_parser = count::<u32>,
        hide_env_values = true
    )]
    pub(crate) lb_max_rate_per_source: Option<u32>,
    /// Reset connections that are idle for this long [default: no limit]
    #[arg(
        long,
        env = "SWARMLET_LB_IDLE_TIMEOUT",
        value_name = "DURATION",
        value_parser = silence,
        hide_env_values = true
    )]
    pub(crate) lb_idle_timeout: Option<Duration>,
    /// Reset half-closed connections idle for this long [default: no limit]
    #[arg(
        long,
        env = "SWARMLET_LB_HALF_CLOSED_TIMEOUT",
        value_name = "DURATION",
        value_parser = silence,
        hide_env_values = true
    )]
    pub(crate) lb_half_closed_timeout: Option<Duration>,
    /// File for the access log [default: none]
    ///
    /// The log has one line for each connection to a published port, and one for each HTTP request on a route.
    #[arg(
        long,
        env = "SWARMLET_LB_ACCESS_LOG",
        value_name = "PATH",
        value_parser = file,
        hide_env_values = true
    )]
    pub(crate) lb_access_log: Option<PathBuf>,
    /// Format of the access log: line or json [default: line]
    #[arg(
        long,
        env = "SWARMLET_LB_ACCESS_LOG_FORMAT",
        value_name = "FORMAT",
        value_parser = format,
        requires = "lb_access_log",
        hide_env_values = true
    )]
    pub(crate) lb_access_log_format: Option<Format>,
}

impl From<BalancerFlags> for Settings {
    fn from(flags: BalancerFlags) -> Self {
        let milliseconds = |limit: Duration| u64::try_from(limit.as_millis()).unwrap_or(u64::MAX);
        let format = flags.lb_access_log_format.unwrap_or_default();
        Self {
            max_connections: flags.lb_max_connections,
            max_buffered: flags.lb_max_buffered,
            per_source: SourceLimits {
                connections: flags.lb_max_connections_per_source,
                rate: flags.lb_max_rate_per_source,
            },
            silence: SilenceLimits {
                half_closed_ms: flags.lb_half_closed_timeout.map(milliseconds),
                idle_ms: flags.lb_idle_timeout.map(milliseconds),
            },
            access_log: flags.lb_access_log.map(|path| AccessLog { path, format }),
        }
    }
}

fn count<T: FromStr + Default + PartialEq>(text: &str) -> Result<T, String> {
    let count = text.parse().ok().filter(|count| *count != T::default());
    count.ok_or_else(|| "expected a whole number above zero".to_owned())
}

fn bytes(text: &str) -> Result<usize, String> {
    let bytes = usize::try_from(values::memory(text)?).ok();
    bytes
        .filter(|bytes| *bytes > 0)
        .ok_or_else(|| "expected an amount such as 256m".to_owned())
}

/// The balancer stores milliseconds, so a shorter duration would be zero.
fn silence(text: &str) -> Result<Duration, String> {
    let duration = values::duration(text)?;
    match duration.as_millis() {
        0 => Err("expected a duration such as 1h; without the flag there is no limit".to_owned()),
        _ => Ok(duration),
    }
}

/// The path must be absolute, because the balancer has another working directory than the shell.
fn file(text: &str) -> Result<PathBuf, String> {
    let path = PathBuf::from(text);
    match path.is_absolute() && !text.ends_with('/') {
        true => Ok(path),
        false => Err("expected the absolute path of a file".to_owned()),
    }
}

fn format(text: &str) -> Result<Format, String> {
    match text {
        "line" => Ok(Format::Line),
        "json" => Ok(Format::Json),
        _ => Err("expected line or json".to_owned()),
    }
}

#[cfg(test)]
mod tests;
