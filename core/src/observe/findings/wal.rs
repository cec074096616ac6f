//! Continuous backups that lag, have a gap or lack a base, and restores that could not use all of one.

use super::FindingLevel::{self, Problem, Warning};
use super::{Finding, FindingObject};
use crate::model::{Timestamp, WalProblem, WalStatus};
use crate::state::State;
use crate::wal::{self, FAILING_AFTER, NOTE_EVERY, SHOWN_FOR};

const BACKUPS: &str = "backups";
const LAG: &str = "wal-lag";

pub(super) fn find(state: &State, now: Timestamp) -> Vec<Finding> {
    let (archived, mut found) = (wal::archived(state), Vec::new());
    let is_recent = |problem: &&WalProblem| now.since(problem.at) < SHOWN_FOR;
    for status in state
        .backup_schedule()
        .into_iter()
        .flat_map(|schedule| &schedule.wal)
    {
        let (name, subject) = (&status.volume, &format!("volume {}", status.volume));
        let object = || FindingObject::Volume(name.clone());
        found.extend(status.shortfall.as_ref().filter(is_recent).map(|shortfall| {
            let remedy = format!(
                "if you can repair the cause, get the missing rows with `swarmlet volume export {name} --at TIME >FILE`; this \
                 warning ends after a day"
            );
            let finding = Warning.of(BACKUPS, &shortfall.reason, &remedy).about(object());
            finding.posted("restore-outdated", subject, Some(now)).numbered(shortfall.at)
        }));
        if !archived.contains(name) {
            continue;
        }
        found.push(progress(status, now).about(object()));
        found.extend(status.base_failure.as_ref().map(|failure| {
            let text = format!(
                "the continuous backup of volume {name} cannot make a base: {}",
                failure.reason
            );
            let finding = Warning.of(
                BACKUPS,
                text,
                "fix the cause; the leader retries automatically",
            );
            finding.about(object()).posted(
                "wal-base-failed",
                subject,
                Some(failure.at.after(FAILING_AFTER)),
            )
        }));
        found.extend(status.gap.as_ref().filter(is_recent).map(|gap| {
            let text = format!(
                "the continuous backup of volume {name} has a gap after {}: {}",
                status.gap_after, gap.reason
            );
            let remedy = match status.ranges.last().filter(|_| status.has_base) {
                Some(range) => format!(
                    "times from {} on can be restored again; this warning ends after a day",
                    range.from
                ),
                None => {
                    "later times can be restored once the leader has made a new base".to_owned()
                }
            };
            Warning
                .of(BACKUPS, text, &remedy)
                .about(object())
                .posted("wal-gap", subject, Some(now))
                .numbered(gap.at)
        }));
    }
    found.extend(without_destination(state));
    found
}

fn without_destination(state: &State) -> Option<Finding> {
    let mut services =
        crate::backup_schedule::scheduling(state).filter(|_| state.backup_schedule().is_none());
    let service = services.find(|service| service.spec.has_continuous_backup())?;
    Some(
        Warning
            .of(
                BACKUPS,
                format!(
                    "the WAL of service {} is not archived, because backups have no destination",
                    service.spec.name
                ),
                "run `swarmlet cluster update --backup-to s3://BUCKET/PREFIX`",
            )
            .named("wal-no-destination")
            .about(FindingObject::Service(service.spec.name.clone())),
    )
}

fn progress(status: &WalStatus, now: Timestamp) -> Finding {
    let (name, since) = (&status.volume, status.caught_up_at);
    // A failure is noted at once, and progress only now and then.
    let limit = if status.failure.is_some() {
        FAILING_AFTER
    } else {
        FAILING_AFTER + NOTE_EVERY
    };
    if now.since(since) > limit {
        if let Some(failure) = status.failure.as_ref().filter(|_| status.cursor.is_none()) {
            let text = format!(
                "the WAL of volume {name} is not archived: {}",
                failure.reason
            );
            let remedy = "fix the cause, or write `x-backup: postgres`; until then, the volume gets only dumps";
            return Problem.of(BACKUPS, text, remedy).posted(
                LAG,
                &format!("volume {name}"),
                Some(now),
            );
        }
        let reason = status.failure.as_ref().map_or(
            "the destination is too slow, or does not answer",
            |failure| &failure.reason,
        );
        let text = format!("the WAL of volume {name} is not archived since {since}: {reason}");
        let remedy = "fix the cause; the leader catches up for as long as the database keeps its WAL (wal_keep_size)";
        return Warning
            .of(BACKUPS, text, remedy)
            .posted(LAG, &format!("volume {name}"), Some(now));
    }
    let text = match &status.ranges[..] {
        [] => format!("the continuous backup of volume {name} has no base yet"),
        [only] => format!(
            "volume {name} can go back to times from {} to {}",
            only.from, only.to
        ),
        [.., last] => format!(
            "volume {name} can go back to times from {} to {}, and to some earlier ones",
            last.from, last.to
        ),
    };
    FindingLevel::Ok.of(BACKUPS, text, "")
}
