//! What a service remembers about the restarts of its tasks, for longer than the history of tasks does.

use std::time::Duration;

use super::time::{Timestamp, Version};

/// The counts are in the replicated state, so that they continue under the next leader.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ServiceRestarts {
    /// Tasks that have ended and that their policy restarts, and restarts in place.
    pub total: u64,
    /// Reported kills for memory, also of a process that its container has survived.
    pub memory_kills: u64,
    /// The latest [`REPEATED`](Self::REPEATED) crashes of each slot, oldest first.
    pub crashes: Vec<Crash>,
    /// The [`spec_version`](super::Service::spec_version) to which the crashes belong.
    pub spec_version: Version,
}

/// The failure of a task after a stable run. Earlier failures count towards a crash loop instead.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Crash {
    /// The slot of the task.
    pub slot: u32,
    /// When it was reported.
    pub at: Timestamp,
    /// Whether a kill for memory was the cause.
    pub is_out_of_memory: bool,
}

impl ServiceRestarts {
    /// This many crashes of one slot within [`WINDOW`](Self::WINDOW) are no accident.
    pub const REPEATED: usize = 3;

    /// A day covers leaks that take hours to fill the memory.
    pub const WINDOW: Duration = Duration::from_secs(24 * 3600);
}
