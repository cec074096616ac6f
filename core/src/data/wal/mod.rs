//! Continuous backups of PostgreSQL: the leader archives the write-ahead log, and a restore replays it to any time.
//!
//! ```text
//! archive   leader ─ probe, every 8 s ─▶ primary ══ new bytes of pg_wal ══▶ leader: seal ══▶ destination
//!           leader ─ after each dump ──▶ primary ══ pg_basebackup ════════▶ leader: seal ══▶ destination
//!
//! restore   names ─▶ base and pieces ══▶ manager: find the last record ══▶ a container without a network
//!                                  its directory becomes the volume (`physical.rs`), or it makes a dump (`replay.rs`)
//! ```
//!
//! Scripts in the database's container do the work (`model/dumps/postgres-wal.sh`), so the image needs no program, key or
//! restart. There is no slot and no `archive_command`: `wal_keep_size` is the only buffer, so a dead destination can
//! neither fill the disk nor delay a commit. It causes a gap instead.
//!
//! An *archive* is one history of one database, across its failovers. It has *pieces* of WAL and *bases*. `names.rs` has the
//! objects, `archiving.rs` what to copy next, `catalog.rs` what the names can restore, `retention.rs` what may go, and
//! `records.rs` where a replay stops. `cover.rs` says which times commands may suggest, and `misdated.rs` corrects wrong times
//! in old names. `manager/src/volumes/wal` carries this out.
//!
//! # Invariants
//!
//! - A piece's time is one before which every acknowledged commit is in the WAL up to the piece's end.
//! - Times leave the database as numbers, so that none of its settings can change them.
//! - An archive continues only if the database still has the bytes of its [anchor](WalCursor::anchor_start).
//! - A base counts only once its WAL is archived. The names alone then say which times can be reached.
//! - Pieces may overlap, so every step can be repeated, by any leader.
//! - Nothing is archived while a restore has loaded a part of its data.
//! - A replay counts only if PostgreSQL has stopped at the record that swarmlet has chosen. PostgreSQL alone takes the first
//!   missing byte for the end.
//!
//! # Failures
//!
//! | event | effect |
//! |---|---|
//! | the leader changes | the next one continues from the note in the state |
//! | the database restarts, moves or fails over | the archive continues; WAL that a failover discards stays on its old timeline |
//! | the database is removed, scaled to zero or restored | its stop waits for one more check, for at most 10 s |
//! | the destination is slow or down | a finding; the leader catches up from `pg_wal` |
//! | `pg_wal` no longer has the next bytes, or has others | a gap: a finding, a new archive and a new base |
//! | the database's clock goes back by minutes | the same |
//! | the database writes WAL that cannot be replayed: an untested version, a tablespace, `wal_level=minimal` | the archive ends; a problem |
//! | the destination loses an object | a gap at the next listing, within the archive |
//! | a restore replaces the database | a new archive, which may inherit a base (`origin.rs`); the old one stays, so the restore can be undone |
//! | an object is damaged or foreign, or the replay fails | a chosen time fails before any change; lost data gets the newest state that works, and a finding |

mod archiving;
mod catalog;
mod cover;
mod misdated;
mod names;
mod origin;
pub mod physical;
mod records;
mod replay;
mod retention;
#[cfg(test)]
mod simulation;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::time::Duration;

pub use archiving::{ANCHOR_BYTES, Discontinuity, InvalidProbe, Probe, Span, Transfer};
pub use catalog::{Catalog, MAX_RANGES, Recovery, Target, Unreachable};
pub use cover::{FAILING_AFTER, uncovered_migration, without_base};
pub use names::{ArchiveId, Base, FOLDER, Fork, Object, Piece, checksum, folder, image_id};
pub use origin::{Inheritance, Origin};
pub use records::{InvalidWal, PAGE_BYTES, Scanner, Stop};
pub use replay::{image_of, keep_images, plan_replay, replay_job};
pub use retention::horizon;

use crate::backup_schedule::scheduling;
use crate::backup_schedule::{is_named, recorded_backup};
use crate::command::Command;
use crate::model::{
    BackupSchedule, NodeState, Operation, OperationKind, OperationPhase, RestorableRange, Service,
    Task, TaskState, Timestamp, WalCursor, WalProblem, WalStatus, cut,
};
use crate::operations::Refused;
use crate::operations::members::primary_of;
use crate::primary;
use crate::rules::members::{MemberVolumes, backup_name};
use crate::state::State;
use crate::volumes::{Presence, presence};

/// The time between two checks of a database. It leaves 7 s of the promised 15 s for the upload.
pub const CHECK_EVERY: Duration = Duration::from_secs(8);

/// The time between two checks after a failure, and while a restore or an export waits.
pub const CHECK_SOON: Duration = Duration::from_secs(1);

/// The time between two notes in the state, while only the cursor changes.
pub const NOTE_EVERY: Duration = Duration::from_secs(30);

/// How long the stop of a database waits for its last WAL.
const STOP_WITHIN: Duration = Duration::from_secs(10);

/// How long a restore waits for the newest WAL.
pub const CATCH_UP_WITHIN: Duration = Duration::from_secs(20);

/// Nothing repairs a gap or a restore, so their findings end by themselves.
pub(crate) const SHOWN_FOR: Duration = Duration::from_secs(24 * 3600);

/// Every manager stores the reasons.
const MAX_REASON_BYTES: usize = 1000;

/// The volumes whose WAL is archived, by the names of their backups.
#[must_use]
pub fn archived(state: &State) -> BTreeSet<String> {
    let mut names = BTreeSet::new();
    for service in scheduling(state).filter(|_| state.writable_schedule().is_some()) {
        for source in service.spec.continuous_sources() {
            let volumes = state
                .volumes()
                .filter(|volume| is_named(service, source, &volume.name));
            names.extend(volumes.map(|volume| backup_name(state, &volume.name)));
        }
    }
    names
}

/// The note about a volume, or about the service whose member has it.
#[must_use]
pub fn status<'a>(state: &'a State, name: &str) -> Option<&'a WalStatus> {
    state.backup_schedule()?.wal_of(&backup_name(state, name))
}

/// The name of a volume's backups, for a client that has only the services.
#[must_use]
pub fn backup_name_among(services: &[Service], name: &str) -> String {
    let mut replicated = services.iter().filter(|service| service.spec.has_primary());
    let shared = replicated.find_map(|service| {
        let source = service
            .spec
            .slot_sources()
            .find(|source| is_named(service, source, name))?;
        Some(service.volume_of_slot(source, 1))
    });
    shared.unwrap_or_else(|| name.to_owned())
}

/// Whether tasks can still use the data of a volume, or of another member of its service.
#[must_use]
pub fn has_data(state: &State, name: &str) -> bool {
    let is_there = |volume| {
        let is_gone = matches!(
            presence(state, volume),
            Presence::Missing | Presence::Replaced
        );
        let node = state.node(&volume.node);
        !is_gone && node.is_some_and(|node| node.status.state != NodeState::Down)
    };
    match MemberVolumes::of(state, name) {
        Some(members) => members.incomplete().is_none() && members.records().any(is_there),
        None => state.volume(name).is_some_and(is_there),
    }
}

/// Whether a load into the primary has begun since an archive did. Its WAL would make a partial load restorable.
#[must_use]
pub fn is_overwritten(state: &State, name: &str, archive: ArchiveId) -> bool {
    let has_loaded = |load: &Operation| {
        load.loads_primary() && load.is_copied && (load.is_active() || load.since > archive.started)
    };
    MemberVolumes::of(state, name).is_some_and(|members| {
        members.incomplete().is_some() || members.operations().any(has_loaded)
    })
}

/// The task to ask for WAL, and its name for the volume; `None` if none can commit. A task that drains still counts.
///
/// # Errors
/// The database may run, but cannot be asked.
pub fn source<'a>(state: &'a State, name: &str) -> Result<Option<(&'a Task, String)>, Refused> {
    if let Some(members) = MemberVolumes::of(state, name) {
        let mut tasks = state.tasks_of(&members.service.id);
        let may_commit = members.incomplete().is_none() && tasks.any(is_running);
        let ask = || match primary::draining(state, members.service) {
            Some(task) => Ok((task, members.name(task.slot))),
            None => primary_of(state, members),
        };
        return may_commit.then(ask).transpose();
    }
    let marks = |service: &&Service| {
        let mut sources = service.spec.continuous_sources();
        sources.any(|source| is_named(service, source, name))
    };
    let tasks = state
        .services()
        .filter(marks)
        .flat_map(|service| state.tasks_of(&service.id));
    let users =
        tasks.filter(|task| is_running(task) && task.volumes().iter().any(|own| own == name));
    let only_reads = |task: &Task| {
        let mut mounts = task
            .spec
            .containers
            .iter()
            .flat_map(|container| &container.mounts);
        mounts.any(|mount| mount.source == name && mount.read_only)
    };
    let Some(task) = users.min_by_key(|task| (only_reads(task), task.slot)) else {
        return Ok(None);
    };
    match task.node.as_ref().and_then(|id| state.node(id)) {
        Some(node) if !node.is_ready() => Err(Refused::new(format!(
            "{} is not ready",
            node.description.hostname
        ))),
        node => Ok(node.map(|_| (task, name.to_owned()))),
    }
}

fn is_running(task: &Task) -> bool {
    task.status.state == TaskState::Running
}

/// The time from one check of a database to the next. Its last commits before a stop or a restore need quick ones.
#[must_use]
pub fn check_interval(state: &State, name: &str, now: Timestamp) -> Duration {
    let Ok(Some((task, volume))) = source(state, name) else {
        return CHECK_SOON;
    };
    let replacement = state
        .operation_on(&volume)
        .filter(|operation| matches!(operation.kind, OperationKind::Restore | OperationKind::Load));
    let is_scaled_down = state
        .service(&task.service)
        .is_some_and(|service| service.spec.mode.replicas() == Some(0));
    if task.draining.is_some()
        || !task.is_member()
        || replacement.is_some_and(|operation| operation.phase > OperationPhase::Preparing)
    {
        Duration::ZERO
    } else if replacement.is_some() || is_scaled_down || is_awaited(state, now) {
        CHECK_SOON
    } else {
        CHECK_EVERY
    }
}

/// Whether the command that ends a drain must wait, because the task will not start again to hand over its last commits.
pub(crate) fn delays(state: &State, command: &Command, now: Timestamp) -> bool {
    matches!(command, Command::SetDesired { id, .. } if state.task(id).is_some_and(|task| delays_stop(state, task, now)))
}

/// When these waits end.
pub(crate) fn deadlines(state: &State) -> impl Iterator<Item = Timestamp> {
    state.tasks().filter_map(|task| {
        let since = task.draining?.since;
        delays_stop(state, task, since).then(|| since.after(STOP_WITHIN))
    })
}

fn delays_stop(state: &State, task: &Task, now: Timestamp) -> bool {
    task.draining.is_some_and(|draining| {
        now < draining.since.after(STOP_WITHIN) && needs_last_check(state, task, draining.since)
    })
}

/// Whether a task that stops at `since` would take commits with it that are not archived.
pub(crate) fn needs_last_check(state: &State, task: &Task, since: Timestamp) -> bool {
    let is_marked = |service: &&Service| service.spec.has_continuous_backup();
    let Some(service) = state.service(&task.service).filter(is_marked) else {
        return false;
    };
    task.volumes().iter().any(|name| {
        let is_replaced = state
            .operation_on(name)
            .is_some_and(|operation| operation.kind == OperationKind::Restore);
        let cursor = status(state, name).and_then(|status| status.cursor.as_ref());
        (service.removing || service.spec.mode.replicas() == Some(0) || is_replaced)
            && cursor.is_some_and(|cursor| cursor.time < since)
            && matches!(source(state, name), Ok(Some((source, _))) if source.id == task.id)
    })
}

/// Whether a restore or an export may be waiting for the newest WAL.
#[must_use]
pub fn is_awaited(state: &State, now: Timestamp) -> bool {
    state.operations().any(|operation| {
        operation.kind == OperationKind::Verify
            && operation.volumes.is_empty()
            && operation.is_active()
            && now.since(operation.since) < CATCH_UP_WITHIN
    })
}

/// Whether an archive needs another base. `image` is the one that the database runs.
///
/// A base follows each scheduled dump. Backups on request make none in quick succession, because bases expire only by age.
#[must_use]
pub fn is_base_due(
    state: &State,
    name: &str,
    newest: Option<&Base>,
    image: &str,
    now: Timestamp,
) -> bool {
    let (Some(base), Some(schedule)) = (newest, state.backup_schedule()) else {
        return true;
    };
    let age = now.since(base.begun);
    let has_later_dump = recorded_backup(state, name).is_some_and(|dump| dump.at > base.begun);
    base.image != image_id(image)
        || (has_later_dump && age >= schedule.interval / 2)
        || age >= schedule.interval.saturating_mul(2)
}

impl BackupSchedule {
    /// The note about the backups of this name.
    #[must_use]
    pub fn wal_of(&self, name: &str) -> Option<&WalStatus> {
        self.wal.iter().find(|status| status.volume == name)
    }

    /// The same, which is added if it is missing.
    pub fn wal_entry(&mut self, name: &str, now: Timestamp) -> &mut WalStatus {
        let known = self.wal.iter().position(|status| status.volume == name);
        let index = known.unwrap_or_else(|| {
            self.wal.push(WalStatus::new(name, now));
            self.wal.len() - 1
        });
        &mut self.wal[index]
    }

    /// Records what is left of a volume that has lost its mark.
    pub fn observe_unmarked(&mut self, name: &str, catalog: &Catalog) {
        self.wal.retain_mut(|status| {
            if status.volume == name {
                status.ranges = catalog.shown_ranges();
                status.keep_images(catalog);
            }
            status.volume != name || !status.ranges.is_empty()
        });
    }
}

impl WalStatus {
    /// The note about a volume that was just marked.
    #[must_use]
    pub fn new(volume: &str, now: Timestamp) -> Self {
        Self {
            volume: volume.to_owned(),
            caught_up_at: now,
            ..Self::default()
        }
    }

    /// Records that the archive reaches a later cursor.
    pub fn advance(&mut self, cursor: WalCursor) {
        if let Some(range) = self.ranges.last_mut().filter(|_| self.has_base) {
            range.to = range.to.max(cursor.time);
        }
        self.cursor = Some(cursor);
    }

    /// How a new archive continues a physical restore. The origin stays in the data, but counts only until the first gap:
    /// a second archive from there would include the WAL that has ended the first.
    #[must_use]
    pub fn inheritance(&self, probe: &Probe, begun: &WalCursor) -> Option<Inheritance> {
        let mut gap = self.gap.iter().zip(probe.origin);
        let follows_gap = gap.any(|(gap, origin)| gap.at >= origin.replayed_at);
        probe.inherit(begun).filter(|_| !follows_gap)
    }

    /// Ends the archive. The next check begins another one.
    pub fn close(&mut self, gap: Option<&str>, now: Timestamp) {
        let had_base = std::mem::take(&mut self.has_base);
        if let Some((cursor, reason)) = self.cursor.take().zip(gap) {
            let earlier = self.ranges.last().filter(|_| !had_base);
            self.note_gap(earlier.map_or(cursor.time, |range| range.to), reason, now);
        }
    }

    /// Compares the destination with `cursor`, which is from before the listing.
    pub fn observe(&mut self, catalog: &Catalog, cursor: &WalCursor, now: Timestamp) {
        let Some(present) = self
            .cursor
            .clone()
            .filter(|present| present.archive == cursor.archive)
        else {
            return;
        };
        let had_base = std::mem::replace(&mut self.has_base, catalog.newest_base(cursor).is_some());
        let lost_base = (had_base && !self.has_base).then_some(cursor.time);
        let promised = std::mem::replace(&mut self.ranges, catalog.shown_ranges());
        let continues = |ranges: &[RestorableRange], time| {
            ranges
                .iter()
                .any(|range| (range.from..range.to).contains(&time))
        };
        if let Some(after) = catalog.gap_in(cursor).or(lost_base)
            && (lost_base.is_some()
                || (continues(&promised, after) && !continues(&self.ranges, after)))
        {
            let reason = "the destination lacks a piece or a base, or a failover has discarded the end of the base";
            self.note_gap(after, reason, now);
        }
        self.keep_images(catalog);
        self.advance(present);
    }

    /// Takes only the ranges from a listing. Bases also expire while nothing can be archived.
    pub fn observe_ranges(&mut self, catalog: &Catalog) {
        self.ranges = catalog.shown_ranges();
        if let Some(cursor) = self.cursor.clone() {
            self.advance(cursor);
        }
    }

    fn keep_images(&mut self, catalog: &Catalog) {
        let needed = catalog.images();
        self.images.retain(|spec| {
            spec.container()
                .is_some_and(|container| needed.contains(&image_id(&container.image)))
        });
    }

    /// Whether users and the next leader should learn of the difference at once.
    #[must_use]
    pub fn is_news_since(&self, noted: &Self) -> bool {
        let essence = |status: &Self| {
            let cursor = status.cursor.as_ref();
            (
                cursor.map(|cursor| (cursor.archive.clone(), cursor.timeline)),
                Vec::from_iter(status.ranges.iter().map(|range| range.from)),
                (
                    status.has_base,
                    status.failure.is_some(),
                    status.images.len(),
                ),
                (status.base_failure.clone(), status.gap.clone()),
            )
        };
        essence(self) != essence(noted)
    }

    /// One finding stands for all recent gaps, so it keeps the start of the first.
    fn note_gap(&mut self, after: Timestamp, reason: &str, now: Timestamp) {
        let is_shown = self
            .gap
            .as_ref()
            .is_some_and(|gap| now.since(gap.at) < SHOWN_FOR);
        self.gap_after = after.min(if is_shown { self.gap_after } else { now });
        self.gap = Some(WalProblem::new(reason, now));
    }
}

impl WalProblem {
    /// Cuts a reason that is too long for the log.
    #[must_use]
    pub fn new(reason: &str, at: Timestamp) -> Self {
        let reason = cut(reason.replace(char::is_control, " "), MAX_REASON_BYTES);
        Self { at, reason }
    }
}
