//! Timestamps and versions in the replicated state. Commands carry both, so that every replica stores the same
//! values.

use std::fmt;
use std::time::Duration;

use serde::{Serialize, Serializer};

use crate::moment::rfc3339_millis;

/// Milliseconds since 1970-01-01 UTC. In the replicated state, timestamps come from the [cluster's
/// clock](crate::clock).
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Timestamp(pub u64);

/// Formats the time in RFC 3339: `2026-11-23T03:20:08.001Z`.
impl fmt::Display for Timestamp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&rfc3339_millis(self.0))
    }
}

/// Serialises as Docker's API does: as text in RFC 3339.
impl Serialize for Timestamp {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl Timestamp {
    /// The time `duration` later. It saturates instead of wrapping around.
    #[must_use]
    pub fn after(self, duration: Duration) -> Self {
        Self(
            self.0
                .saturating_add(u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)),
        )
    }

    /// The time `duration` earlier, or the beginning of time.
    #[must_use]
    pub fn before(self, duration: Duration) -> Self {
        Self(self.0.saturating_sub(Self(0).after(duration).0))
    }

    /// The time since `earlier`; zero if `earlier` is later, because the clock went back.
    #[must_use]
    pub fn since(self, earlier: Self) -> Duration {
        Duration::from_millis(self.0.saturating_sub(earlier.0))
    }
}

/// The Raft index of the change that last touched an object.
///
/// It only grows. A writer sends the version that it has read. If two writers start from the same version, the
/// second one is refused (`update out of sequence`).
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize)]
#[serde(transparent)]
pub struct Version(pub u64);

impl fmt::Display for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// Serialises a duration, which may be optional, as Docker's API does: in nanoseconds.
pub(crate) fn nanoseconds<S: Serializer>(
    duration: &(impl Copy + Into<Option<Duration>>),
    serializer: S,
) -> Result<S::Ok, S::Error> {
    let nanoseconds = |duration: Duration| u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX);
    match (*duration).into() {
        Some(duration) => serializer.serialize_u64(nanoseconds(duration)),
        None => serializer.serialize_none(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_shown_in_rfc_3339() {
        let time = Timestamp(1_764_385_208_001);
        assert_eq!(time.to_string(), "2025-11-29T03:00:08.001Z");
        let json = serde_json::to_string(&time).unwrap();
        assert_eq!(json, "\"2025-11-29T03:00:08.001Z\"");
    }
}
