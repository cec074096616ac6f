//! Logging of long-running processes: to stderr, with level `info` and above unless `SWARMLET_LOG`
//! sets another filter (`debug`, `info,swarmlet_manager=debug`…).

mod repeats;

use std::fmt;
use std::io::IsTerminal;
use std::path::PathBuf;
use std::time::Duration;

// `EnvFilter` could also select by the fields of spans, but needs a regular expression engine.
use tracing_subscriber::field::RecordFields;
use tracing_subscriber::filter::{ParseError, Targets};
use tracing_subscriber::fmt::format::{DefaultFields, FormatFields, Writer};
use tracing_subscriber::layer::SubscriberExt as _;
use tracing_subscriber::util::SubscriberInitExt as _;

use swarmlet_core::model::printable;

use self::repeats::RepeatLimit;
use crate::log_file::LogFile;

const VARIABLE: &str = "SWARMLET_LOG";
/// openraft logs each step of an election as `info`. The manager itself logs the relevant ones.
const DEFAULT: &str = "info,openraft=warn";
/// Applies only with the default filter: a user who sets another one gets every entry.
const REPEAT_AFTER: Duration = Duration::from_secs(60);

/// Starts logging. Call this once, before the first thread starts. `file` is the file that standard
/// error already uses, if the process was started in the background.
pub fn start(file: Option<PathBuf>) {
    let given = std::env::var(VARIABLE).unwrap_or_default();
    let filter = filter(&given);
    let invalid = filter.as_ref().err().map(ToString::to_string);
    let is_default = given.is_empty() || invalid.is_some();
    let registry = tracing_subscriber::registry()
        .with(is_default.then(|| RepeatLimit::new(REPEAT_AFTER)))
        .with(filter.unwrap_or_else(|_| default()));
    let format = tracing_subscriber::fmt::layer()
        .fmt_fields(OneLine)
        .with_ansi(std::io::stderr().is_terminal());
    match file {
        Some(path) => registry.with(format.with_writer(LogFile::new(path))).init(),
        None => registry.with(format.with_writer(std::io::stderr)).init(),
    }
    if let Some(error) = invalid {
        tracing::warn!("invalid filter {VARIABLE}={given:?}, using {DEFAULT:?}: {error}");
    }
}

/// Keeps an entry on one line, without commands for a terminal. Messages and fields contain text from outside, and the
/// library escapes only a few characters, and only in messages.
struct OneLine;

impl<'writer> FormatFields<'writer> for OneLine {
    fn format_fields<R: RecordFields>(
        &self,
        mut writer: Writer<'writer>,
        fields: R,
    ) -> fmt::Result {
        let mut text = String::new();
        DefaultFields::new().format_fields(Writer::new(&mut text), fields)?;
        writer.write_str(&printable(&text))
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
    fn an_entry_is_one_printable_line() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let format = tracing_subscriber::fmt()
            .fmt_fields(OneLine)
            .with_ansi(false);
        let log = format.with_writer(file.reopen().unwrap()).finish();
        let text = "a\nb\u{1b}c\u{9b}d\u{202e}";
        tracing::subscriber::with_default(log, || {
            let _span = tracing::info_span!("span", %text).entered();
            tracing::info!(%text, "{text}");
        });
        let written = std::fs::read_to_string(file.path()).unwrap();
        let line = written.strip_suffix('\n').unwrap();
        assert_eq!(printable(line), line);
        assert_eq!(line.matches(r"a\nb").count(), 3, "{line}");
    }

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
