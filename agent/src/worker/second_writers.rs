//! Reports a single writer that kept running after the managers had given it up.
//!
//! The worker stops such a container as soon as it has a session again, so its status would not show the overlap. The alarm
//! outlasts the container, and becomes an event and a notification.

use std::collections::BTreeMap;
use std::time::Duration;

use swarmlet_core::local_start;
use swarmlet_core::model::{TaskId, Timestamp};
use swarmlet_proto::clock::now;
use tokio::time::Instant;

use super::Worker;
use crate::alarm::{Alarm, Duty};

/// The alarm ends after this time with a session. It outlasts a change of leader, and the pace of notifications.
const REPORTED_FOR: Duration = Duration::from_secs(600);

pub(super) struct SecondWriters {
    /// When each writer of shared storage was last known to run.
    last_runs: BTreeMap<TaskId, Timestamp>,
    /// The names of the reported tasks.
    found: BTreeMap<TaskId, String>,
    since: Instant,
    alarm: Alarm,
}

impl SecondWriters {
    pub(super) fn new() -> Self {
        Self {
            last_runs: BTreeMap::new(),
            found: BTreeMap::new(),
            since: Instant::now(),
            alarm: Alarm::new(Duty::OneWriter),
        }
    }
}

impl Worker {
    pub(super) fn report_second_writers(&mut self, moment: Instant) {
        let writers = &mut self.second_writers;
        writers
            .last_runs
            .retain(|id, _| self.entries.contains_key(id));
        for (id, entry) in self.entries.iter().filter(|_| !self.left) {
            let Some(task) = entry
                .task
                .as_ref()
                .filter(|task| task.spec.writes_shared_data())
            else {
                continue;
            };
            let last_run = writers.last_runs.entry(id.clone()).or_default();
            if entry.runs() {
                // The node's clock may be behind the cluster's.
                *last_run = now().max(task.status.at);
            }
            // The managers forget a running task only after they have given it up, or after a restore.
            let is_forgotten =
                !entry.assigned && entry.runs() && local_start::is_movable_writer(task);
            if is_forgotten || local_start::was_second_writer(task, *last_run) {
                writers.last_runs.remove(id);
                writers
                    .found
                    .insert(id.clone(), format!("{} ({id})", task.name()));
                writers.since = moment;
            }
        }
        if !self.is_confirmed {
            writers.since = moment;
        }
        if writers.found.is_empty() || moment > writers.since + REPORTED_FOR {
            writers.found.clear();
            writers.alarm.clear();
        } else {
            writers
                .alarm
                .raise(Vec::from_iter(writers.found.values().cloned()).join(", "));
        }
    }
}
