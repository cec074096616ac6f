//! Converts the schedule of backups.

use swarmlet_core::model::{
    BackupFailure, BackupSchedule, BackupTime, DestinationState, GoodBackup, LatestState, Location,
    LostSet, MissingBackup, RestorableRange, TestRestore, WalCursor, WalProblem, WalStatus,
};

use super::field::{self, Field, nested, record};
use crate::v1;

record!(BackupSchedule {
    version, destination, keep, last_good, last_failure, failures, at, verifies, observed, shared_volumes, wal,
    latest_state, skips_test_restores, test_restores;
    interval = interval_ns, since = since_ms, requested = requested_ms, open = open_ms
});
record!(TestRestore {
    volume, images, failure, postponed;
    at = at_ms, data = data_ms, passed_set = passed_set_ms, pending_set = pending_set_ms
});
record!(GoodBackup { bytes, volumes; set = set_ms, at = at_ms });
record!(BackupFailure { reason; set = set_ms, at = at_ms });
record!(LatestState { state_failure, image_failure, origin; saved_at = saved_at_ms });
record!(BackupTime { time, timezone; next = next_ms });
record!(DestinationState {
    mounts,
    missing,
    lost,
    missing_backups,
    sets_without_base;
    other_writer_until = other_writer_until_ms
});
record!(LostSet { bytes, is_partial, unmounted; set = set_ms, ends_at = ends_at_ms });
record!(MissingBackup { location, earlier });
record!(WalStatus {
    volume, cursor, has_base, ranges, failure, base_failure, gap, shortfall, images;
    caught_up_at = caught_up_at_ms, gap_after = gap_after_ms
});
record!(WalCursor { archive, system, timeline, position, anchor_start, anchor_bytes, anchor_sum; time = time_ms });
record!(RestorableRange { ; from = from_ms, to = to_ms });
record!(WalProblem { reason; at = at_ms });
nested!(
    LatestState,
    RestorableRange,
    TestRestore,
    WalCursor,
    WalProblem,
    WalStatus
);
nested!(
    BackupFailure,
    BackupTime,
    DestinationState,
    GoodBackup,
    LostSet,
    MissingBackup
);

impl Field<String> for Location {
    fn encode(&self) -> String {
        self.to_string()
    }

    fn decode(name: &str, value: String) -> field::Result<Self> {
        field::id(name, &value, str::parse)
    }
}
