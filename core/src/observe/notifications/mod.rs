//! Decides which failures the leader posts to the URL of `cluster update --notify`, and when.
//!
//! ```text
//! state, events ─▶ observe ─┐                  ┌─ log ─▶ POST ─▶ end ─▶ log
//! a failed backup ─▶ report ┴▶ incidents ─▶ begin
//! ```
//!
//! Each function changes a copy of the [`Notifier`], which the leader then writes to the log. The leader keeps nothing
//! else, so its successor continues where it stopped. `troubles` finds the failures in the state.
//!
//! # Invariants
//!
//! - An attempt is in the log before it is made. No sequence of leaders exceeds the limits below.
//! - A failure that lasts is told once. Further failures of the same object are counted, and told after a quiet time.
//! - After a burst of [`BURST`] messages, there is at most one per [`PACE`]. It has all incidents that are due.
//! - The record is bounded. What it gives up is counted, and the next delivered message and `doctor` name the number.
//!
//! # Failures
//!
//! | event | effect |
//! |---|---|
//! | the receiver fails | the pause doubles from 10 s to 10 min; an incident is given up after [`MAX_ATTEMPTS`] |
//! | the leader dies before the POST | the next one posts after the pause |
//! | the leader dies between the POST and its record | the message comes a second time |
//! | a leader is cut off | it cannot record an attempt, so it makes none |
//! | the managers have no quorum | nothing is posted, not even this |
//! | a hundred services fail at once | one message lists [`MAX_LISTED`] of them, and counts the others |
//! | a backup of the cluster is restored | it brings its URL; failures that last may be told again |

#[cfg(test)]
mod tests;
mod troubles;

use std::time::Duration;

use crate::events::Event;
use crate::model::{Content, Incident, Notifier, OperationKind, Timestamp, cut};
use crate::state::State;
use troubles::{BACKUP, DEPLOYMENT, JOB, LASTING, MOVE, RESTORE, Trouble};

/// How far a new leader looks back in the events. Shorter than every quiet time, so that it repeats none of them.
pub const LOOK_BACK: Duration = Duration::from_secs(120);
/// One cause has several effects within seconds. They share a message.
const GATHER: Duration = Duration::from_secs(3);
/// The quiet time of deployments and jobs. People start these, and wait for the result.
const SHORT_QUIET: Duration = Duration::from_secs(300);
/// The quiet time of all other objects.
const QUIET: Duration = Duration::from_secs(3600);
/// The number of messages that may follow each other at once.
pub const BURST: u32 = 10;
/// The distance between further messages.
pub const PACE: Duration = Duration::from_secs(300);
/// The first and the longest pause between attempts. The first is longer than an attempt may take.
const RETRY: (Duration, Duration) = (Duration::from_secs(10), Duration::from_secs(600));
/// These attempts cover about an hour.
pub const MAX_ATTEMPTS: u32 = 12;
/// More would not be read.
pub const MAX_LISTED: usize = 20;
/// Each change writes the whole record to the log. Further troubles wait in the state until there is room.
const MAX_TROUBLES: usize = 200;
/// Reports are nowhere else, so they have more room.
const MAX_INCIDENTS: usize = 250;
/// Room for the error of an engine or of an authority.
const MAX_TEXT_BYTES: usize = 500;

/// What to post.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Message {
    /// The incidents that it covers.
    pub incidents: Vec<Incident>,
    /// See [`Notifier::lost`].
    pub lost: u32,
}

/// Changes the receiver. What was told to the earlier one is not repeated; what waits goes to the new one at once.
pub fn set_url(notifier: &mut Notifier, url: &str, now: Timestamp) {
    if notifier.url.0 == url.as_bytes() {
        return;
    }
    if notifier.url.0.is_empty() {
        notifier.since = now;
    }
    notifier.url = Content(url.into());
    notifier.paced_until = now;
    tested(notifier, Ok(()));
}

/// Records the result of a test message.
pub fn tested(notifier: &mut Notifier, result: Result<(), String>) {
    match result {
        Ok(()) => {
            (notifier.attempts, notifier.retry_at) = (0, Timestamp(0));
            notifier.error.clear();
        }
        Err(error) => notifier.error = cut(error, MAX_TEXT_BYTES),
    }
}

/// Records that a backup, a restore or a move of `what` has failed.
pub fn failed(
    notifier: &mut Notifier,
    kind: OperationKind,
    what: &str,
    reason: &str,
    now: Timestamp,
) {
    let trouble = Trouble {
        kind: match kind {
            OperationKind::Backup => BACKUP,
            OperationKind::Restore => RESTORE,
            OperationKind::Move => MOVE,
        },
        subject: what.to_owned(),
        occurrence: now.0.to_string(),
        text: format!("{kind} of {what} failed: {reason}"),
    };
    if !note(notifier, &trouble, MAX_INCIDENTS, now) {
        notifier.lost = notifier.lost.saturating_add(1);
    }
}

/// Records the new failures of the state and of the latest events, and forgets those that are over.
pub fn observe(notifier: &mut Notifier, state: &State, events: &[Event], now: Timestamp) {
    let troubles = troubles::find(state, events, notifier.since, now);
    notifier.incidents.retain_mut(|incident| {
        let lasts = troubles.iter().any(|trouble| trouble.is_about(incident));
        if !lasts && incident.occurrence == LASTING {
            incident.occurrence.clear();
        }
        lasts || incident.untold > 0 || now < incident.due_at
    });
    for trouble in &troubles {
        note(notifier, trouble, MAX_TROUBLES, now);
    }
}

/// Returns `false` if there is no room.
fn note(notifier: &mut Notifier, trouble: &Trouble, room: usize, now: Timestamp) -> bool {
    let incidents = &mut notifier.incidents;
    let position = match incidents.iter().position(|it| trouble.is_about(it)) {
        Some(position) => position,
        None if incidents.len() >= room => return false,
        None => {
            incidents.push(Incident {
                kind: trouble.kind.to_owned(),
                subject: trouble.subject.clone(),
                ..Incident::default()
            });
            incidents.len() - 1
        }
    };
    let incident = &mut incidents[position];
    if incident.occurrence != trouble.occurrence {
        if incident.untold == 0 {
            incident.due_at = incident.due_at.max(now.after(GATHER));
        }
        incident.occurrence.clone_from(&trouble.occurrence);
        incident.text = cut(trouble.text.clone(), MAX_TEXT_BYTES);
        incident.at = now;
        incident.untold = incident.untold.saturating_add(1);
    }
    true
}

/// Begins an attempt if one is due. The caller posts the message only after the record is in the log.
pub fn begin(notifier: &mut Notifier, now: Timestamp) -> Option<Message> {
    if now < notifier.retry_at || notifier.paced_until > now.after(PACE * (BURST - 1)) {
        return None;
    }
    for incident in &mut notifier.incidents {
        if incident.attempts >= MAX_ATTEMPTS {
            notifier.lost = notifier.lost.saturating_add(incident.untold);
            (incident.untold, incident.attempts) = (0, 0);
        }
    }
    let is_due = |incident: &Incident, at| incident.untold > 0 && incident.due_at <= at;
    if !notifier.incidents.iter().any(|it| is_due(it, now)) {
        return None;
    }
    let mut incidents = Vec::new();
    for incident in &mut notifier.incidents {
        if is_due(incident, now.after(GATHER)) {
            incident.attempts += 1;
            incidents.push(incident.clone());
        }
    }
    let pause = RETRY.0.saturating_mul(1 << notifier.attempts.min(16));
    notifier.retry_at = now.after(pause.min(RETRY.1));
    notifier.attempts = notifier.attempts.saturating_add(1);
    let lost = notifier.lost;
    Some(Message { incidents, lost })
}

/// Records the result of an attempt. Failures that were noted meanwhile stay untold.
pub fn end(notifier: &mut Notifier, sent: &Message, result: Result<(), String>, now: Timestamp) {
    if result.is_ok() {
        for incident in &mut notifier.incidents {
            let is_it = |it: &&Incident| it.kind == incident.kind && it.subject == incident.subject;
            let Some(told) = sent.incidents.iter().find(is_it) else {
                continue;
            };
            incident.untold = incident.untold.saturating_sub(told.untold);
            incident.attempts = 0;
            incident.due_at = now.after(match incident.kind.as_str() {
                DEPLOYMENT | JOB => SHORT_QUIET,
                _ => QUIET,
            });
        }
        notifier.lost = notifier.lost.saturating_sub(sent.lost);
        notifier.paced_until = notifier.paced_until.max(now).after(PACE);
    }
    tested(notifier, result);
}
