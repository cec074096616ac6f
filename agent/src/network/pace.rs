//! Limits the reports about a container's ports.

use std::time::Duration;

use swarmlet_primitives::Backoff;
use tokio::time::Instant;

/// Shortest and longest time between two reports. Each report goes through the managers' log to every node, so a
/// program that opens and closes ports all the time is reported ever more rarely.
const PAUSE: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(60));

/// The time of the last report, and the shortest time until the next one.
#[derive(Debug, Default)]
pub(super) struct Pace(Option<(Instant, Duration)>);

impl Pace {
    /// Whether a report may be sent now. If so, it counts as sent.
    pub(super) fn admits(&mut self, now: Instant) -> bool {
        let pause = match self.0.map(|(at, pause)| (now.duration_since(at), pause)) {
            Some((since, pause)) if since < pause => return false,
            Some((since, pause)) if since < pause * 2 => PAUSE.after(pause),
            _ => PAUSE.first,
        };
        self.0 = Some((now, pause));
        true
    }
}
