//! Decides whether a kill for lack of memory has ended a container.
//!
//! The kernel kills one process, and neither control groups nor engines say which. A container whose child process was
//! killed may continue for days, and then end for any other reason.

use std::time::Duration;

use rustix::process::Signal;
use swarmlet_core::model::ContainerStatus;

/// The exit code of a killed process.
pub(super) const KILLED: i32 = 128 + Signal::KILL.as_raw();

/// A killed process ends within this time, even if it has gigabytes to release.
const DYING: Duration = Duration::from_secs(2);

/// The reason of an exit, if the last kill has caused it. `since_kill` is the time between the two.
pub(super) fn reason(code: i32, since_kill: Duration) -> Option<String> {
    (code == KILLED && since_kill <= DYING).then(|| ContainerStatus::OUT_OF_MEMORY.to_owned())
}
