//! Decides which failures the leader posts to the URL of `cluster update --notify`, and when.
//!
//! ```text
//! findings, events ─▶ observe ─┐                  ┌─ log ─▶ POST ─▶ end ─▶ log
//! a failed backup ──▶ failed ──┴─▶ incidents ─▶ begin
//! ```
//!
//! Each function changes a copy of the [`Notifier`], which the leader then writes to the log. The leader keeps nothing
//! else, so its successor continues where it stopped. The failures are the [`findings`] of the state.
//!
//! The exception is a cluster that cannot write its log. For this one failure, each manager has a second record in memory:
//! see [`observe_writes`].
//!
//! # Invariants
//!
//! - An attempt is in the log before it is made, except for that failure. No sequence of leaders exceeds the limits below.
//! - A failure that lasts is told once. Further failures of the same object are counted, and told after a quiet time.
//! - The end of a failure is told after a pause, which doubles each time the object recovers. This bounds the messages
//!   about an object that comes and goes. A new failure waits at most for that pause, and not at all once the end was told.
//! - After a burst of [`BURST`] messages, there is at most one per [`PACE`]. It has all incidents that are due. A
//!   message that has only ends counts a tenth.
//! - An [urgent](findings::is_urgent_kind) failure never waits for that limit, or for room in the record that others
//!   have taken. Beyond the limit, urgent failures have a second burst, and then one message per [`URGENT_PACE`].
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
//! | the managers have no quorum | nothing is posted, and the pings end |
//! | full disks stop all writes | each leader posts this once, and later its end, unless its daemon restarts; the pings end; other failures wait |
//! | a hundred services fail at once | one message lists [`MAX_LISTED`] of them, and counts the others |
//! | a backup of the cluster is restored | it brings its URL; failures that last may be told again |

mod deployments;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::time::Duration;

use swarmlet_primitives::Backoff;

use crate::disk_space::FullDisks;
use crate::events::Event;
use crate::findings::{
    self, BACKUP, DISK, Finding, FindingLevel, JOB, NODE, NODE_PROBLEM, WHOLE_CLUSTER,
    is_urgent_kind,
};
use crate::model::{Content, Incident, Notifier, OperationKind, Service, Timestamp, cut};
use crate::rules::{RECOVERY, is_in_force};
use crate::state::State;

/// The kinds that are events, and have no end.
const RESTORE: &str = "restore-failed";
const MOVE: &str = "move-failed";
const DEPLOYMENT: &str = "deployment-failed";
const FAILOVER: &str = "failover";

/// How long an object must stay well before the end of its first failure is told.
const SETTLE: Duration = Duration::from_secs(10);
/// The due time of an end while it is unclear whether the failure is back.
const POSTPONED: Timestamp = Timestamp(u64::MAX);
/// How far a new leader looks back in the events. Shorter than every quiet time, so that it repeats none of them.
pub const LOOK_BACK: Duration = Duration::from_secs(120);
/// One cause has several effects within seconds. They share a message.
const GATHER: Duration = Duration::from_secs(3);
/// The quiet time of deployments, jobs and failovers. People want to know about each of these.
const SHORT_QUIET: Duration = Duration::from_secs(300);
/// The quiet time of all other objects.
const QUIET: Duration = Duration::from_secs(3600);
/// The number of messages that may follow each other at once.
pub const BURST: u32 = 10;
/// The distance between further messages.
pub const PACE: Duration = Duration::from_secs(300);
/// The distance between further messages with an urgent failure.
pub const URGENT_PACE: Duration = Duration::from_secs(30);
/// The first and the longest pause between attempts. The first is longer than an attempt may take.
const RETRY: Backoff = Backoff::new(Duration::from_secs(10), Duration::from_secs(600));
/// These attempts cover about an hour.
pub const MAX_ATTEMPTS: u32 = 12;
/// More would not be read.
pub const MAX_LISTED: usize = 20;
/// Each change writes the whole record to the log. Further troubles wait in the state until there is room.
const MAX_TROUBLES: usize = 200;
/// Reports are nowhere else, so they have more room.
const MAX_INCIDENTS: usize = 250;
/// Urgent failures have the most room. These are enough for a full message.
const MAX_WITH_URGENT: usize = MAX_INCIDENTS + MAX_LISTED;
/// Room for the error of an engine or of an authority.
const MAX_TEXT_BYTES: usize = 500;

/// What to post.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Message {
    /// The incidents that it covers.
    pub incidents: Vec<Incident>,
    /// The incidents whose end it tells.
    pub resolved: Vec<Incident>,
    /// See [`Notifier::lost`].
    pub lost: u32,
}

/// What a manager knows about the cluster's ability to write its log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum WriteStatus {
    /// There is a leader, and no disk stops it.
    Works,
    /// This manager leads, and is stuck.
    Refused(FullDisks),
    /// There is no leader, or another manager leads and is stuck. That manager posts the failure.
    Unclear,
}

/// Changes the receiver. What was told to the earlier one is not repeated; what waits goes to the new one at once.
pub fn set_url(notifier: &mut Notifier, url: &str, now: Timestamp) {
    if notifier.url.0 == url.as_bytes() {
        return;
    }
    if !notifier.is_on() || url.is_empty() {
        (notifier.since, notifier.incidents, notifier.lost) = (now, Vec::new(), 0);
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
    if what
        .split(' ')
        .any(|word| crate::selftest::run_of(word).is_some())
    {
        return;
    }
    let name = match kind {
        OperationKind::Backup | OperationKind::Verify => BACKUP,
        OperationKind::Restore | OperationKind::Load => RESTORE,
        OperationKind::Move => MOVE,
    };
    let found = report(
        name,
        what,
        now.0,
        format!("{kind} of {what} failed: {reason}"),
    );
    if notifier.is_on() && !note(notifier, &found, MAX_INCIDENTS, now) {
        notifier.lost = notifier.lost.saturating_add(1);
    }
}

/// An event, in the form of a finding.
fn report(kind: &str, subject: &str, occurrence: impl ToString, text: String) -> Finding {
    let found = FindingLevel::Warning.of("", text, "").numbered(occurrence);
    found.posted(kind, subject, Some(Timestamp(0)))
}

/// Records the failures of the state and of the latest events that have begun or ended.
pub fn observe(notifier: &mut Notifier, state: &State, events: &[Event], now: Timestamp) {
    let is_of_preview = |event: &&Event| {
        let service = state.service_named(&event.name);
        service.is_some_and(|service| state.is_in_preview(service))
    };
    let events = Vec::from_iter(events.iter().filter(|event| !is_of_preview(event)).cloned());
    let state = &*crate::stacks::without_previews(state);
    let mut found = findings::all(state, now);
    found.extend(deployments::failed(state, &events, notifier.since, now));
    let since = notifier.since.max(now.before(QUIET));
    found.extend(
        state
            .services()
            .filter_map(|service| failover(service, since)),
    );
    track(notifier, state, found, now);
}

/// The latest failover of a service, unless it was before `since`.
fn failover(service: &Service, since: Timestamp) -> Option<Finding> {
    let at = service.primary.failover_at.filter(|at| *at >= since)?;
    let (name, slot) = (&service.spec.name, service.primary.slot);
    let text = format!("service {name} had a failover: its primary is now {name}.{slot}");
    Some(report(FAILOVER, name, at.0, text))
}

/// Records that writes have stopped or work again, in a record that has nothing else and never enters the log.
///
/// Call it on every manager: the one that has posted the failure also posts its end, even if it has handed over meanwhile.
pub fn observe_writes(
    notifier: &mut Notifier,
    state: &State,
    status: &WriteStatus,
    now: Timestamp,
) {
    let found = match status {
        WriteStatus::Works => None,
        WriteStatus::Refused(disks) => Some(findings::of_full_disks(disks)),
        WriteStatus::Unclear => Some(Finding::unclear(DISK, WHOLE_CLUSTER)),
    };
    track(notifier, state, Vec::from_iter(found), now);
}

/// Ends the incidents that have no finding any more, and notes the new findings.
fn track(notifier: &mut Notifier, state: &State, mut found: Vec<Finding>, now: Timestamp) {
    notifier.incidents.retain_mut(|incident| {
        let lasts = found.iter().any(|it| sustains(it, incident));
        let has_end = ![RESTORE, MOVE, DEPLOYMENT, FAILOVER].contains(&&*incident.kind);
        if !lasts && has_end && !incident.occurrence.is_empty() {
            incident.occurrence.clear();
            // A manager of an earlier version would drop these fields.
            if is_in_force(state, RECOVERY) {
                incident.recoveries = incident.recoveries.saturating_add(1);
                incident.end_due_at = Some(now.after(pause(incident)));
            }
        }
        incident.end_due_at = incident.end_due_at.map(|due| match due {
            _ if lasts && due <= now.after(GATHER) => POSTPONED,
            POSTPONED if !lasts => now.after(SETTLE),
            _ => due,
        });
        lasts || incident.untold > 0 || incident.end_due_at.is_some() || now < incident.due_at
    });
    found.retain(|it| it.posted_from.is_some_and(|from| from <= now));
    let latest = BTreeMap::from_iter(found.iter().map(|it| ((&it.kind, &it.subject), it)));
    for finding in latest.into_values() {
        let room = if is_urgent_kind(&finding.kind) {
            MAX_WITH_URGENT
        } else {
            MAX_TROUBLES
        };
        note(notifier, finding, room, now);
    }
}

/// Whether an incident is not over as long as this finding exists.
fn sustains(finding: &Finding, incident: &Incident) -> bool {
    match (&*finding.kind, &*incident.kind) {
        // A set is complete without a lost image.
        (_, BACKUP) if incident.subject == "images" => finding.check == "images",
        (BACKUP, BACKUP) => true,
        // A lost node reports no problems.
        (NODE, DISK | NODE_PROBLEM) => {
            incident.subject.split(' ').next() == Some(&*finding.subject)
        }
        _ => incident.is(&finding.kind, &finding.subject),
    }
}

/// How long a change of an object that has recovered waits for its message.
fn pause(incident: &Incident) -> Duration {
    Backoff::new(SETTLE, QUIET).delay(incident.recoveries.saturating_sub(1))
}

/// Returns `false` if there is no room.
fn note(notifier: &mut Notifier, found: &Finding, room: usize, now: Timestamp) -> bool {
    let incidents = &mut notifier.incidents;
    let position = match incidents
        .iter()
        .position(|it| it.is(&found.kind, &found.subject))
    {
        Some(position) => position,
        None if incidents.len() >= room => return false,
        None => {
            incidents.push(Incident {
                kind: found.kind.clone(),
                subject: found.subject.clone(),
                ..Incident::default()
            });
            incidents.len() - 1
        }
    };
    let incident = &mut incidents[position];
    if incident.occurrence != found.occurrence {
        let due_at = match incident.end_due_at.take() {
            // The last message about the object still says that it has failed.
            Some(_) => now.after(pause(incident)),
            // Only a node that was ready is lost again, even if its predecessor of the same name is still down.
            None if incident.occurrence.is_empty() || incident.kind == NODE => now.after(GATHER),
            None => incident.due_at.max(now.after(GATHER)),
        };
        if incident.untold == 0 || due_at < incident.due_at {
            incident.due_at = due_at;
        }
        incident.occurrence.clone_from(&found.occurrence);
        incident.text = cut(found.text.clone(), MAX_TEXT_BYTES);
        incident.at = now;
        incident.untold = incident.untold.saturating_add(1);
    }
    true
}

/// Whether something waits for a message, and may be posted now.
#[must_use]
pub fn is_due(notifier: &Notifier, now: Timestamp) -> bool {
    let is_urgent = |incident: &Incident| {
        incident.untold > 0 && incident.due_at <= now && is_urgent_kind(&incident.kind)
    };
    // Other messages never move the time beyond a whole burst, so the rest is left for urgent ones.
    let urgent_limit = now.after(PACE * BURST + URGENT_PACE * (BURST - 1));
    let mut incidents = notifier.incidents.iter();
    now >= notifier.retry_at
        && if is_within_burst(notifier, now) {
            incidents.any(|incident| has_news(incident, now))
        } else {
            notifier.paced_until <= urgent_limit && incidents.any(is_urgent)
        }
}

fn is_within_burst(notifier: &Notifier, now: Timestamp) -> bool {
    notifier.paced_until <= now.after(PACE * (BURST - 1))
}

fn has_news(incident: &Incident, at: Timestamp) -> bool {
    (incident.untold > 0 && incident.due_at <= at) || has_ended(incident, at)
}

fn has_ended(incident: &Incident, at: Timestamp) -> bool {
    incident.end_due_at.is_some_and(|due| due <= at)
}

/// Begins an attempt if one is due. The caller posts the message only after the record is in the log.
pub fn begin(notifier: &mut Notifier, now: Timestamp) -> Option<Message> {
    if !is_due(notifier, now) {
        return None;
    }
    for incident in &mut notifier.incidents {
        if incident.attempts >= MAX_ATTEMPTS {
            notifier.lost = notifier.lost.saturating_add(incident.untold);
            (incident.untold, incident.attempts, incident.end_due_at) = (0, 0, None);
        }
    }
    if !is_due(notifier, now) {
        return None;
    }
    let (mut incidents, mut resolved, soon) = (Vec::new(), Vec::new(), now.after(GATHER));
    for incident in notifier
        .incidents
        .iter_mut()
        .filter(|it| has_news(it, soon))
    {
        incident.attempts += 1;
        incidents.extend((incident.untold > 0).then(|| incident.clone()));
        resolved.extend(has_ended(incident, soon).then(|| incident.clone()));
    }
    notifier.retry_at = now.after(RETRY.delay(notifier.attempts));
    notifier.attempts = notifier.attempts.saturating_add(1);
    let lost = notifier.lost;
    Some(Message {
        incidents,
        resolved,
        lost,
    })
}

/// Records the result of an attempt. Failures that were noted meanwhile stay untold.
pub fn end(notifier: &mut Notifier, sent: &Message, result: Result<(), String>, now: Timestamp) {
    if result.is_ok() {
        for incident in &mut notifier.incidents {
            let is_it = |it: &&Incident| incident.is(&it.kind, &it.subject);
            let ended = sent.resolved.iter().find(is_it);
            let Some(told) = sent.incidents.iter().find(is_it).or(ended) else {
                continue;
            };
            incident.untold = incident.untold.saturating_sub(told.untold);
            incident.attempts = 0;
            incident.end_due_at.take_if(|_| ended.is_some());
            incident.due_at = now.after(match incident.kind.as_str() {
                _ if ended.is_some() && incident.untold > 0 => GATHER,
                DEPLOYMENT | JOB | FAILOVER => SHORT_QUIET,
                _ => QUIET,
            });
        }
        notifier.lost = notifier.lost.saturating_sub(sent.lost);
        // Good news must not use up the burst, and so delay the next failure.
        let cost = if sent.incidents.is_empty() {
            PACE / BURST
        } else if is_within_burst(notifier, now) {
            PACE
        } else {
            URGENT_PACE
        };
        notifier.paced_until = notifier.paced_until.max(now).after(cost);
    }
    tested(notifier, result);
}
