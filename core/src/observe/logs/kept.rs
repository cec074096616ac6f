//! Decides which logs of removed containers a node keeps, and which of them a reader gets.
//!
//! # Invariants
//!
//! - A node stays within [`BUDGET_BYTES`]. The service that uses the most loses a log first.
//! - Each [`Ending`] has a separate limit, so restarts push out neither the first failure nor the version before it.
//! - Managers store nothing about these logs. A reader therefore asks every node.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::model::{Task, TaskId, TaskState, TaskStatus, Timestamp};
use crate::rules::STABLE_RUN;

/// A failure on Friday is still there after a long weekend.
pub const MAX_AGE: Duration = Duration::from_secs(7 * 24 * 3600);

/// The disk space for all kept logs of a node: less than 1 % of the smallest usual root volume.
pub const BUDGET_BYTES: u64 = 64 << 20;

/// The lines that are kept of one container. Several stack traces fit.
pub const MAX_LINES: u64 = 1000;

/// The size limit of these lines.
pub const MAX_BYTES: usize = 256 << 10;

/// A file counts as a multiple of this size, which limits the number of files to 4,096.
const BLOCK_BYTES: u64 = 16 << 10;

/// How a container has ended. The least valuable log is first. The names of files contain the position.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Ending {
    /// It replaced a task that had ended by itself, and soon ended as well.
    Repeated,
    /// It was stopped, or has completed its work.
    Normal,
    /// The first failure of a series.
    Failed,
}

impl Ending {
    /// All endings.
    pub const ALL: [Self; 3] = [Self::Repeated, Self::Normal, Self::Failed];

    /// The ending of a task, by its latest status on the node. A task that has not ended is being restarted in place.
    #[must_use]
    pub fn of(task: &Task, status: &TaskStatus) -> Self {
        let has_failed = match status.state {
            TaskState::Failed => true,
            TaskState::Complete => false,
            state if state.is_terminal() || task.desired > TaskState::Complete => {
                return Self::Normal;
            }
            _ => true,
        };
        let began = task.created_at.max(task.restart.not_before);
        match has_failed {
            _ if task.restart.failures > 0 && status.at.since(began) < STABLE_RUN => Self::Repeated,
            true => Self::Failed,
            false => Self::Normal,
        }
    }

    /// The number of such logs per service and node. Readers get all of them.
    fn limit(self) -> usize {
        match self {
            Self::Repeated => 5,
            Self::Normal | Self::Failed => 50,
        }
    }
}

/// One kept log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeptLog {
    /// The name of the service or sidecar.
    pub service: String,
    /// The [part](Task::parts) that has written it.
    pub task: TaskId,
    /// The slot of the task.
    pub slot: u32,
    /// When the task was created, by the cluster's clock.
    pub created_at: Timestamp,
    /// When the log was saved.
    pub kept_at: Timestamp,
    /// The time of its last line. It tells the containers of one task apart.
    pub last_ns: u64,
    /// How its container has ended.
    pub ending: Ending,
    /// The size of its file.
    pub bytes: u64,
}

/// The kept logs that a reader wants.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Selection {
    /// Services and sidecars, each with the time of its creation: an earlier service may have had the same name.
    pub services: BTreeMap<String, Timestamp>,
    /// A service, a slot or a task that the state no longer has; empty for none.
    pub removed: String,
}

impl Selection {
    /// The shortest prefix of an identifier that is not taken for a mistyped name.
    const LEAST_PREFIX: usize = 6;

    /// Whether the reader gets this log. `pre_start` steps come with their service.
    #[must_use]
    pub fn includes(&self, log: &KeptLog) -> bool {
        let parent = log
            .service
            .rsplit_once("-pre-start-")
            .map(|(parent, _)| parent);
        let is_named = |name: &str| {
            self.removed == name
                || self
                    .services
                    .get(name)
                    .is_some_and(|since| log.created_at >= *since)
        };
        let id = self.removed.rsplit('.').next().unwrap_or_default();
        is_named(&log.service)
            || parent.is_some_and(is_named)
            || self.removed == format!("{}.{}", log.service, log.slot)
            || (id.len() >= Self::LEAST_PREFIX && log.task.as_str().starts_with(id))
    }
}

/// The logs that a node deletes now.
#[must_use]
pub fn surplus(logs: &[KeptLog], now: Timestamp) -> Vec<&KeptLog> {
    let (mut deleted, mut young): (Vec<_>, Vec<_>) = logs
        .iter()
        .partition(|log| now.since(log.kept_at) > MAX_AGE);
    young.sort_by_key(|log| log.last_ns);
    let mut services: BTreeMap<&str, Vec<&KeptLog>> = BTreeMap::new();
    for log in young {
        services.entry(&log.service).or_default().push(log);
    }
    for own in services.values_mut() {
        for ending in Ending::ALL {
            let count = own.iter().filter(|log| log.ending == ending).count();
            deleted.extend((ending.limit()..count).filter_map(|_| take_least(own, ending)));
        }
    }
    let size = |own: &[&KeptLog]| {
        own.iter()
            .map(|log| log.bytes.next_multiple_of(BLOCK_BYTES))
            .sum::<u64>()
    };
    while services.values().map(|own| size(own)).sum::<u64>() > BUDGET_BYTES
        && let Some(own) = services.values_mut().max_by_key(|own| size(own))
    {
        deleted.extend(
            Ending::ALL
                .into_iter()
                .find_map(|ending| take_least(own, ending)),
        );
    }
    deleted
}

/// Removes the oldest log with this ending. Failures are thinned out instead, because the tasks of a slow crash loop all
/// count as first failures: the one that has followed another one most closely goes, and the latest one stays.
fn take_least<'a>(logs: &mut Vec<&'a KeptLog>, ending: Ending) -> Option<&'a KeptLog> {
    let found: Vec<usize> = (0..logs.len())
        .filter(|&at| logs[at].ending == ending)
        .collect();
    let position = match ending {
        Ending::Failed => {
            let closest = found
                .windows(3)
                .min_by_key(|it| logs[it[1]].last_ns - logs[it[0]].last_ns);
            closest.map(|it| &it[1]).or(found.last())
        }
        Ending::Repeated | Ending::Normal => found.first(),
    };
    Some(logs.remove(*position?))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn log(service: &str, second: u64, ending: Ending) -> KeptLog {
        KeptLog {
            service: service.to_owned(),
            task: TaskId::from_random(u128::MAX / 3),
            slot: 2,
            created_at: Timestamp(second * 1000),
            kept_at: Timestamp(second * 1000),
            last_ns: second * 1_000_000_000,
            ending,
            bytes: MAX_BYTES as u64,
        }
    }

    /// What a node has left after it has saved these logs in turn.
    fn left(saved: impl IntoIterator<Item = KeptLog>) -> Vec<KeptLog> {
        let mut logs = Vec::new();
        for next in saved {
            let now = next.kept_at;
            logs.push(next);
            let deleted: Vec<KeptLog> = surplus(&logs, now).into_iter().cloned().collect();
            logs.retain(|log| !deleted.contains(log));
            assert!(logs.iter().map(|log| log.bytes).sum::<u64>() <= BUDGET_BYTES);
        }
        logs
    }

    #[test]
    fn no_crash_loop_pushes_out_its_first_failure_or_the_good_version() {
        for (ending, count) in [(Ending::Repeated, 7), (Ending::Failed, 51)] {
            let first = [log("web", 1, Ending::Normal), log("web", 2, Ending::Failed)];
            let left = left(
                first
                    .clone()
                    .into_iter()
                    .chain((1..=500).map(|n| log("web", 90 * n, ending))),
            );
            assert_eq!((&left[..2], left.len()), (&first[..], count));
            assert_eq!(left.last(), Some(&log("web", 45_000, ending)));
        }
    }

    #[test]
    fn busy_services_share_the_budget_and_leave_a_quiet_one_alone() {
        let first = [log("db", 1, Ending::Normal), log("job0", 2, Ending::Failed)];
        let busy = (3..600).map(|n| log(&format!("job{}", n % 8), n, Ending::Normal));
        let left = left(first.clone().into_iter().chain(busy));
        assert_eq!((&left[..2], left.len()), (&first[..], 256));
    }

    #[test]
    fn logs_expire() {
        let logs = [log("web", 0, Ending::Failed), log("web", 1, Ending::Normal)];
        assert_eq!(surplus(&logs, Timestamp(500).after(MAX_AGE)), [&logs[0]]);
    }

    #[test]
    fn a_reader_gets_the_logs_of_its_service_but_not_of_an_earlier_one() {
        let mut wanted = Selection::default();
        wanted.services.insert("web".to_owned(), Timestamp(5000));
        for (service, second, expected) in [
            ("web", 5, true),
            ("web", 4, false),
            ("web-pre-start-1", 6, true),
            ("web2", 6, false),
        ] {
            assert_eq!(
                wanted.includes(&log(service, second, Ending::Normal)),
                expected,
                "{service}"
            );
        }
        let old = log("db", 1, Ending::Normal);
        let id = old.task.as_str();
        for (text, expected) in [
            ("db", true),
            ("db.2", true),
            ("db.1", false),
            (&id[..12], true),
            (&id[..2], false),
        ] {
            wanted.removed = text.to_owned();
            assert_eq!(wanted.includes(&old), expected, "{text}");
        }
    }
}
