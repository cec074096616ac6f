//! `swarmlet top` and `swarmlet ui`.

use std::time::Duration;

use clap::Args;

use crate::values::duration;

/// `swarmlet top`.
#[derive(Debug, Args)]
pub(crate) struct TopArgs {
    /// Refresh interval of the lists; events and logs appear immediately
    #[arg(short = 'i', long, value_name = "DURATION", value_parser = interval, default_value = "2s")]
    pub(crate) interval: Duration,
}

/// `swarmlet ui`.
#[derive(Debug, Args)]
pub(crate) struct UiArgs {
    /// Port on 127.0.0.1 [default: any free port]
    #[arg(long)]
    pub(crate) port: Option<u16>,
}

/// More frequent updates would cost the managers more than they show.
fn interval(text: &str) -> Result<Duration, String> {
    const LEAST: Duration = Duration::from_millis(500);
    let interval = duration(text)?;
    match interval >= LEAST {
        true => Ok(interval),
        false => Err("expected an interval of at least 500ms".to_owned()),
    }
}
