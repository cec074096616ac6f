//! Lets periodic work begin at the same moments. Waking an idle processor costs more than most of this work.

use std::sync::LazyLock;
use std::time::Duration;

use tokio::time::{Instant, Sleep, sleep};

/// Differs between nodes, so that they do not all call a manager at once.
static ORIGIN: LazyLock<Instant> = LazyLock::new(Instant::now);

/// Waits for the next multiple of `period`.
pub(crate) fn next(period: Duration) -> Sleep {
    let passed = ORIGIN.elapsed().as_nanos() % period.as_nanos().max(1);
    sleep(period.saturating_sub(Duration::from_nanos_u128(passed)))
}
