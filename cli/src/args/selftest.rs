//! `swarmlet selftest`.

use std::time::Duration;

use clap::Args;

use super::Format;
use crate::values;

/// Longer than the idle timeout of any firewall or load balancer that is worth a test.
const MAX_TIME: Duration = Duration::from_secs(2 * 3600);

/// `swarmlet selftest`.
#[derive(Debug, Args)]
pub(crate) struct SelftestArgs {
    /// Also test the kernel path, and compare its throughput with the relay
    #[arg(long)]
    pub(crate) kernel_path: bool,
    /// Also check that idle connections stay open (400s without a value)
    #[arg(long, value_name = "DURATION", num_args = 0..=1, default_missing_value = "400s", value_parser = bounded_time)]
    pub(crate) idle: Option<Duration>,
    /// Timeout for each step; raise it for slow hosts
    #[arg(long, value_name = "DURATION", default_value = "1m", value_parser = bounded_time)]
    pub(crate) timeout: Duration,
    /// Also fail if a check warns or is skipped
    #[arg(long)]
    pub(crate) strict: bool,
    /// Print as table or json
    #[arg(long, value_enum, default_value = "table")]
    pub(crate) format: Format,
}

fn bounded_time(text: &str) -> Result<Duration, String> {
    let time = values::duration(text)?;
    if !(Duration::from_secs(1)..=MAX_TIME).contains(&time) {
        return Err("expected a duration from 1s to 2h".to_owned());
    }
    Ok(time)
}
