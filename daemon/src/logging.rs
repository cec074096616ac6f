//! Logging of long-running processes: to stderr, with level `info` and above unless `SWARMLET_LOG`
//! sets another filter (`debug`, `info,swarmlet_manager=debug`…).

use std::io::IsTerminal;
use std::path::PathBuf;

// `EnvFilter` could also select by the fields of spans, but needs a regular expression engine.
use tracing_subscriber::filter::{ParseError, Targets};
use tracing_subscriber::layer::SubscriberExt as _;
use tracing_subscriber::util::SubscriberInitExt as _;

use crate::log_file::LogFile;

const VARIABLE: &str = "SWARMLET_LOG";
/// openraft logs each step of an election as `info`. The manager itself logs the relevant ones.
const DEFAULT: &str = "info,openraft=warn";

/// Starts logging. Call this once, before the first thread starts. `file` is the file that standard
/// error already uses, if the process was started in the background.
pub fn start(file: Option<PathBuf>) {
    let given = std::env::var(VARIABLE).unwrap_or_default();
    let filter = filter(&given);
    let invalid = filter.as_ref().err().map(ToString::to_string);
    let registry = tracing_subscriber::registry().with(filter.unwrap_or_else(|_| default()));
    let format = tracing_subscriber::fmt::layer().with_ansi(std::io::stderr().is_terminal());
    match file {
        Some(path) => registry.with(format.with_writer(LogFile::new(path))).init(),
        None => registry.with(format.with_writer(std::io::stderr)).init(),
    }
    if let Some(error) = invalid {
        tracing::warn!("invalid filter {VARIABLE}={given:?}, using {DEFAULT:?}: {error}");
    }
}

fn filter(given: &str) -> Result<Targets, ParseError> {
    if given.is_empty() {
        return Ok(default());
    }
    given.parse()
}

fn default() -> Targets {
    // A test parses it.
    DEFAULT.parse().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use tracing::Level;

    use super::*;

    #[test]
    fn a_filter_is_a_level_or_levels_of_modules() {
        let enables = |given, target, level| filter(given).unwrap().would_enable(target, &level);
        assert!(enables("", "swarmlet_lb::relay", Level::INFO));
        assert!(!enables("", "swarmlet_lb::relay", Level::DEBUG));
        assert!(!enables("", "openraft::engine", Level::INFO));
        assert!(enables("debug", "openraft::engine", Level::DEBUG));
        let one = "warn,swarmlet_manager=trace";
        assert!(enables(one, "swarmlet_manager::raft", Level::TRACE));
        assert!(!enables(one, "swarmlet_lb", Level::INFO));
        assert!(filter("swarmlet_lb=loud").is_err());
    }
}
