//! Says whether a time can be restored, by the leader's notes. Each command that suggests a time asks here.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::{CHECK_EVERY, NOTE_EVERY, archived, source, status};
use crate::backup_schedule::is_named;
use crate::model::{
    BackupSchedule, Condition, RestorableRange, Service, ServiceSpec, Timestamp, WalStatus,
};
use crate::rules::members::backup_name;
use crate::state::State;

/// A failure counts after this time. A failover and an election take less.
pub const FAILING_AFTER: Duration = Duration::from_secs(45);

impl WalStatus {
    /// The range that still grows, if there is one.
    #[must_use]
    pub fn open_range(&self) -> Option<&RestorableRange> {
        self.ranges
            .last()
            .filter(|_| self.has_base && self.failure.is_none())
    }

    /// Whether a restore can reach a time. The note may be behind, and a restore waits for the newest WAL.
    #[must_use]
    pub fn reaches(&self, time: Timestamp, now: Timestamp) -> bool {
        let is_current =
            |range: &&RestorableRange| now.since(range.to) <= NOTE_EVERY + CHECK_EVERY * 2;
        let open = self.open_range().filter(is_current);
        open.is_some_and(|range| time >= range.from)
            || self
                .ranges
                .iter()
                .any(|range| (range.from..=range.to).contains(&time))
    }

    /// Why a command that has waited for a base `since` then should give up. A base that is only slow has no limit.
    #[must_use]
    pub fn base_obstacle(&self, since: Timestamp, now: Timestamp) -> Option<&str> {
        let has_lasted = |from: Timestamp| now.since(from.max(since)) > FAILING_AFTER;
        let failure = self
            .failure
            .as_ref()
            .filter(|_| has_lasted(self.caught_up_at));
        let base_failure = self
            .base_failure
            .as_ref()
            .filter(|failure| has_lasted(failure.at));
        let gap = self
            .gap
            .as_ref()
            .filter(|gap| gap.at > since.after(FAILING_AFTER));
        failure
            .or(base_failure)
            .or(gap)
            .map(|problem| problem.reason.as_str())
    }
}

impl BackupSchedule {
    /// Whether all continuous backups of a stack's services reach a time. A stack without any may use another's database.
    #[must_use]
    pub fn reaches(&self, stack: &[Service], time: Timestamp, now: Timestamp) -> bool {
        let mut marks = stack
            .iter()
            .flat_map(|service| {
                let sources = service.spec.continuous_sources();
                sources.map(move |source| (service, source))
            })
            .peekable();
        let reaching = || self.wal.iter().filter(|status| status.reaches(time, now));
        if marks.peek().is_none() {
            return reaching().next().is_some();
        }
        marks.all(|(service, source)| {
            reaching().any(|status| is_named(service, source, &status.volume))
        })
    }
}

/// The continuous backups that need a base, and whether their databases run. One that is stopped needs only its first.
#[must_use]
pub fn without_base(state: &State) -> BTreeMap<String, bool> {
    let lacking = archived(state).into_iter().filter_map(|name| {
        let runs = !matches!(source(state, &name), Ok(None));
        let has_base = status(state, &name)
            .is_some_and(|status| status.has_base || !(runs || status.ranges.is_empty()));
        (!has_base).then_some((name, runs))
    });
    lacking.collect()
}

/// The warnings for a deployment of these services, if it runs a step or a migration service that `--at` could not undo.
#[must_use]
pub fn uncovered_migration(
    state: &State,
    stack: &str,
    wanted: &[&ServiceSpec],
    now: Timestamp,
) -> BTreeSet<String> {
    let migrates = |spec: &&ServiceSpec| {
        let mut awaited = wanted.iter().flat_map(|other| &other.depends_on);
        let is_awaited =
            awaited.any(|one| one.condition == Condition::Completed && one.service == spec.name);
        (is_awaited || !spec.pre_start.is_empty())
            && state
                .service_named(&spec.name)
                .is_none_or(|service| !service.has_tasks_of(spec))
    };
    let mut warnings = BTreeSet::new();
    if !wanted.iter().any(migrates) {
        return warnings;
    }
    for service in state
        .services_of(stack)
        .filter(|service| !state.is_in_preview(service))
    {
        let new = wanted.iter().find(|spec| spec.name == service.spec.name);
        let spec = new.copied().unwrap_or(&service.spec);
        let marked = state.volumes().filter(|volume| {
            let mut sources = spec.continuous_sources();
            sources.any(|source| is_named(service, source, &volume.name))
        });
        for name in marked.map(|volume| backup_name(state, &volume.name)) {
            if status(state, &name).is_none_or(|status| !status.reaches(now, now)) {
                warnings.insert(format!(
                    "warning: --at cannot undo the migration of this deployment, because the continuous backup of volume \
                     {name} does not reach the present: before the next one, run `swarmlet cluster backups run`"
                ));
            }
        }
    }
    warnings
}
