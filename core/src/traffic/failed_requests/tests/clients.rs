//! Clients with timeouts and long polls, and what a balancer counts for them.

use std::collections::BTreeMap;

use crate::model::{RequestTotals, TaskId, Timestamp};

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Reaction {
    Answer,
    Error,
    Hang,
    Poll,
}

/// All times are in seconds.
#[derive(Default)]
pub(super) struct Clients {
    pub(super) timeout: Option<u64>,
    /// No further request is sent while this many hang.
    pub(super) concurrency: Option<usize>,
    /// Each of these clients always has one long poll open.
    pub(super) pollers: usize,
    pub(super) poll_time: u64,
    /// Whether the client ends a poll, and not the task.
    pub(super) abandons_polls: bool,
    open: Vec<OpenRequest>,
    report: BTreeMap<TaskId, RequestTotals>,
}

struct OpenRequest {
    task: TaskId,
    reaction: Reaction,
    sent_at: Timestamp,
    is_counted: bool,
}

impl Clients {
    pub(super) fn send(&mut self, task: &TaskId, reaction: Reaction, sent_at: Timestamp) {
        if self
            .concurrency
            .is_some_and(|limit| self.count(Reaction::Hang) >= limit)
        {
            return;
        }
        let totals = self.report.entry(task.clone()).or_default();
        totals.waits.sent += 1;
        if matches!(reaction, Reaction::Answer | Reaction::Error) {
            totals.add(RequestTotals::ended(
                1,
                (reaction == Reaction::Error).into(),
            ));
            totals.waits.answered += 1;
        } else {
            self.open.push(OpenRequest {
                task: task.clone(),
                reaction,
                sent_at,
                is_counted: false,
            });
        }
    }

    pub(super) fn pass(&mut self, now: Timestamp, is_running: impl Fn(&TaskId) -> bool) {
        self.open.retain(|request| is_running(&request.task));
        self.open.retain_mut(|request| {
            let (age, is_poll) = (
                now.since(request.sent_at).as_secs(),
                request.reaction == Reaction::Poll,
            );
            let limit = if is_poll {
                Some(self.poll_time)
            } else {
                self.timeout
            };
            let ends = limit.is_some_and(|limit| age >= limit);
            let is_answered = ends && is_poll && !self.abandons_polls;
            let is_abandoned = ends && !is_answered && age >= 1;
            if !ends && (request.is_counted || age < 5) {
                return true;
            }
            let totals = self.report.entry(request.task.clone()).or_default();
            if !request.is_counted && (is_abandoned || age >= 5) {
                request.is_counted = true;
                totals.waits.unanswered += 1;
            }
            totals.requests += u64::from(is_answered);
            totals.waits.answered += u64::from(is_answered);
            totals.waits.abandoned += u64::from(is_abandoned);
            !ends
        });
    }

    pub(super) fn missing_polls(&self) -> u64 {
        self.pollers.saturating_sub(self.count(Reaction::Poll)) as u64
    }

    pub(super) fn take_report(&mut self) -> BTreeMap<TaskId, RequestTotals> {
        std::mem::take(&mut self.report)
    }

    fn count(&self, reaction: Reaction) -> usize {
        self.open
            .iter()
            .filter(|request| request.reaction == reaction)
            .count()
    }
}
