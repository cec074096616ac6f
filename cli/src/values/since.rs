//! The beginning of a list of events.

use super::moment;

/// Where events begin.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Since {
    /// After a log entry.
    Entry(u64),
    /// At a time, in nanoseconds since 1970.
    Time(u64),
}

/// Parses a log index, a time or a duration before now. A number is an index, not the seconds since 1970 as in other
/// flags.
///
/// # Errors
/// A message that names the invalid text.
pub(crate) fn since(text: &str) -> Result<Since, String> {
    if let Ok(index) = text.parse() {
        return Ok(Since::Entry(index));
    }
    moment(text).map(Since::Time).map_err(|_| {
        format!("invalid time {text:?}: expected 42m, 2026-11-23T12:00:00Z or the index of an event, which --format \
             json shows")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_log_entries_and_the_rest_are_times() {
        assert_eq!(since("1200"), Ok(Since::Entry(1200)));
        let time = Since::Time(1_700_000_000_000_000_000);
        assert_eq!(since("2023-11-14T22:13:20Z"), Ok(time));
        assert!(matches!(since("10m"), Ok(Since::Time(_))));
        assert_eq!(
            since("soon"),
            Err(
                "invalid time \"soon\": expected 42m, 2026-11-23T12:00:00Z or the index of an event, which --format \
                 json shows"
                    .to_owned()
            )
        );
    }
}
