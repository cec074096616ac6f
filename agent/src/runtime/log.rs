//! Log lines and log queries of a runtime.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use swarmlet_core::moment::nanoseconds;
use swarmlet_proto::v1;

/// Maximum length of a line in bytes; longer lines are split. Docker uses the same limit. It bounds the memory for a
/// program that never ends its line.
pub const MAX_LINE: usize = 16 << 10;

/// Which lines to return. Times are nanoseconds since 1970-01-01 UTC.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct LogQuery {
    /// Whether to continue with new lines until the container ends.
    pub follow: bool,
    /// Skip lines before this time.
    pub since_ns: u64,
    /// Skip lines after this time.
    pub until_ns: Option<u64>,
    /// Number of lines from the end; `None` for all.
    pub tail: Option<u64>,
    /// Whether to include the details that the log driver is configured to add.
    pub details: bool,
}

impl LogQuery {
    /// Whether a line with this time is requested.
    #[must_use]
    pub fn wants(&self, at_ns: u64) -> bool {
        at_ns >= self.since_ns && !self.is_past(at_ns)
    }

    /// Whether this time is after the requested range.
    #[must_use]
    pub fn is_past(&self, at_ns: u64) -> bool {
        self.until_ns.is_some_and(|until| at_ns > until)
    }
}

/// The output stream of a line.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LogStream {
    /// Standard output.
    Stdout,
    /// Standard error.
    Stderr,
}

/// A line, or a part of a line that is longer than [`MAX_LINE`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogLine {
    /// Time at which it was written.
    pub at_ns: u64,
    /// The stream to which it was written.
    pub stream: LogStream,
    /// The line with its line feed. A part without a line feed continues in the next one.
    pub data: Bytes,
    /// `key=value,key=value`; empty if no details were requested.
    pub details: String,
}

impl LogLine {
    /// Parses `TIME TEXT`, the format in which engines return lines.
    #[must_use]
    pub(crate) fn parse(stream: LogStream, text: &Bytes, details: &str) -> Option<Self> {
        let end = text.iter().position(|&byte| byte == b' ')?;
        let moment = std::str::from_utf8(&text[..end]).ok()?;
        Some(Self {
            at_ns: nanoseconds(moment)?,
            stream,
            data: text.slice(end + 1..),
            details: details.to_owned(),
        })
    }
}

impl From<LogLine> for v1::LogLine {
    fn from(
        LogLine {
            at_ns,
            stream,
            data,
            details,
        }: LogLine,
    ) -> Self {
        let stream = match stream {
            LogStream::Stdout => v1::LogStream::Stdout,
            LogStream::Stderr => v1::LogStream::Stderr,
        };
        Self {
            task_id: String::new(),
            at_ns,
            stream: stream.into(),
            data,
            details,
        }
    }
}

impl From<v1::LogLine> for LogLine {
    fn from(line: v1::LogLine) -> Self {
        let stream = match line.stream() {
            v1::LogStream::Stderr => LogStream::Stderr,
            _ => LogStream::Stdout,
        };
        Self {
            at_ns: line.at_ns,
            stream,
            data: line.data,
            details: line.details,
        }
    }
}

/// The time on this node's clock.
pub(crate) fn now_ns() -> u64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH);
    u64::try_from(since.unwrap_or_default().as_nanos()).unwrap_or(u64::MAX)
}

/// Returns the time that is left until `moment_ns`.
pub(crate) fn until(moment_ns: u64) -> Duration {
    Duration::from_nanos(moment_ns.saturating_sub(now_ns()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_of_engines_are_read() {
        let read = |text: &'static str| {
            let line = LogLine::parse(LogStream::Stdout, &Bytes::from_static(text.as_bytes()), "");
            line.map(|line| (line.at_ns, String::from_utf8(line.data.to_vec()).unwrap()))
        };
        let at = 1_700_000_000_123_456_789;
        for (text, expected) in [
            (
                "2023-11-14T22:13:20.123456789Z a b\n",
                Some((at, "a b\n".to_owned())),
            ),
            (
                "2023-11-14T22:13:20.123456789Z \n",
                Some((at, "\n".to_owned())),
            ),
            ("2023-11-14T22:13:20.123456789Z", None),
            ("yesterday a\n", None),
        ] {
            assert_eq!(read(text), expected, "{text:?}");
        }
    }

    #[test]
    fn bounds_are_inclusive() {
        let query = LogQuery {
            since_ns: 5,
            until_ns: Some(7),
            ..LogQuery::default()
        };
        let wanted: Vec<u64> = (0..10).filter(|&at| query.wants(at)).collect();
        assert_eq!(wanted, [5, 6, 7]);
        assert!(!query.is_past(0) && query.is_past(8));
    }
}
