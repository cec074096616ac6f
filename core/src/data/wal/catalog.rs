//! What the objects of a volume can restore, by their names.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

use super::names::{ArchiveId, Base, Fork, Object, Piece};
use crate::backup_sets::Entry;
use crate::model::{RestorableRange, Timestamp, WalCursor};

/// The state has room for this many.
pub const MAX_RANGES: usize = 10;

/// All archives of one volume.
#[derive(Debug, Clone, Default)]
pub struct Catalog {
    pub(super) archives: BTreeMap<ArchiveId, BTreeSet<Object>>,
    /// How far the times in the names of an archive's pieces are ahead: see `misdated.rs`.
    pub(super) leads: BTreeMap<ArchiveId, Duration>,
}

/// The state that a user asks for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Target {
    /// All that the newest archive has.
    Latest,
    /// The commits up to this time.
    Time(Timestamp),
}

/// What a replay reads.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Recovery {
    /// It has all objects.
    pub archive: ArchiveId,
    /// The replay starts here.
    pub base: Base,
    /// Each one ends after its predecessor, and begins no later than at that end. The first has the base's start.
    pub pieces: Vec<Piece>,
    /// The history of the last timeline, unless that is the base's.
    pub history: Option<Fork>,
    /// The replay stops here.
    pub target: Target,
    /// The microseconds that follow the time of the target. Several commits can share a millisecond.
    pub extra_us: u32,
    /// The time of the resulting state.
    pub time: Timestamp,
    /// The last change of the configuration files up to then, unless the base has it.
    pub settings: Option<Timestamp>,
    /// The replay that gives the files of an inherited base. See [`whole`](Self::whole).
    pub(super) parent: Option<Box<Self>>,
    /// Whether the archive has pieces that do not follow these.
    pub(super) has_gap: bool,
}

/// A target that the archives do not have.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub struct Unreachable {
    target: Target,
    ranges: Vec<RestorableRange>,
}

impl Catalog {
    /// Reads the listing of a volume's folder. Other names are ignored.
    #[must_use]
    pub fn new(entries: impl IntoIterator<Item = Entry>) -> Self {
        let mut catalog = Self::default();
        for entry in entries {
            catalog.add(&entry.name);
        }
        catalog
    }

    /// Adds one name of such a listing.
    pub fn add(&mut self, name: &str) {
        if let Some((archive, object)) = ArchiveId::parse_path(name) {
            self.archives.entry(archive).or_default().insert(object);
        }
    }

    /// The number of its objects.
    #[must_use]
    pub fn len(&self) -> usize {
        self.archives.values().map(BTreeSet::len).sum()
    }

    /// Whether it has no object.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Adds the leader's last check. It extends a quiet archive, and shows if the last pieces are missing.
    pub fn add_check(&mut self, cursor: &WalCursor) {
        if let Some(archive) = ArchiveId::parse(&cursor.archive) {
            let objects = self.archives.entry(archive).or_default();
            objects.insert(Object::Piece(cursor.check()));
        }
    }

    /// Leaves out whole archives.
    pub fn retain_archives(&mut self, is_kept: impl Fn(ArchiveId) -> bool) {
        self.archives.retain(|archive, _| is_kept(*archive));
    }

    /// The time of the newest piece of each archive, or else that of its start.
    #[must_use]
    pub fn last_writes(&self) -> BTreeMap<ArchiveId, Timestamp> {
        let time = |object: &Object| match object {
            Object::Piece(piece) => Some(piece.time),
            _ => None,
        };
        let archives = self.archives.iter();
        archives
            .map(|(id, objects)| {
                (
                    *id,
                    objects.iter().filter_map(time).max().unwrap_or(id.started),
                )
            })
            .collect()
    }

    /// Leaves out an object that has expired.
    pub fn remove(&mut self, archive: ArchiveId, object: &Object) {
        if let Some(objects) = self.archives.get_mut(&archive) {
            objects.remove(object);
        }
    }

    /// Leaves out an object that cannot be used. The WAL of a piece still counts as written.
    pub fn discard(&mut self, archive: ArchiveId, object: &Object) {
        self.remove(archive, object);
        if let Object::Piece(piece) = *object {
            let objects = self.archives.entry(archive).or_default();
            objects.insert(Object::Piece(Piece {
                start: piece.end,
                ..piece
            }));
        }
    }

    /// Leaves out the archives of other [data](crate::model::Volume::data).
    pub fn retain_data(&mut self, data: Timestamp) {
        self.archives.retain(|archive, _| archive.data == data);
    }

    /// The times that can be reached, oldest first.
    #[must_use]
    pub fn ranges(&self) -> Vec<RestorableRange> {
        merged(
            self.archives
                .keys()
                .flat_map(|archive| self.ranges_of(*archive)),
        )
    }

    /// The oldest range and the newest ones.
    #[must_use]
    pub fn shown_ranges(&self) -> Vec<RestorableRange> {
        let mut ranges = self.ranges();
        if ranges.len() > MAX_RANGES {
            ranges.drain(1..=ranges.len() - MAX_RANGES);
        }
        ranges
    }

    /// The images of all bases.
    #[must_use]
    pub fn images(&self) -> BTreeSet<u64> {
        let bases = self
            .archives
            .keys()
            .flat_map(|archive| self.bases(*archive));
        bases.map(|base| base.image).collect()
    }

    /// The shortest replay that gives a target.
    ///
    /// # Errors
    /// No base is that old, or the WAL ends or has a gap before the target.
    pub fn recovery(&self, target: Target) -> Result<Recovery, Unreachable> {
        let found = match target {
            Target::Latest => self.newest().filter(|recovery| self.is_latest(recovery)),
            Target::Time(time) => self.archives.keys().rev().find_map(|archive| {
                let mut bases = self.bases(*archive).rev().filter(|base| base.time <= time);
                bases.find_map(|base| self.replay(*archive, base, target))
            }),
        };
        found.ok_or_else(|| Unreachable {
            target,
            ranges: self.ranges_near(target),
        })
    }

    /// The ranges just before and after a target.
    fn ranges_near(&self, target: Target) -> Vec<RestorableRange> {
        let ranges = self.ranges();
        let next = match target {
            Target::Time(time) => ranges.partition_point(|range| range.to < time),
            Target::Latest => ranges.len(),
        };
        let near = ranges.into_iter().skip(next.saturating_sub(2));
        near.take(4).collect()
    }

    /// The replay of the newest state that can be reached.
    #[must_use]
    pub fn newest(&self) -> Option<Recovery> {
        let mut archives = self.archives.keys().rev();
        archives.find_map(|archive| self.newest_in(*archive))
    }

    pub(super) fn newest_in(&self, archive: ArchiveId) -> Option<Recovery> {
        let mut best: Option<Recovery> = None;
        let bases = self.bases(archive).rev();
        for recovery in bases.filter_map(|base| self.replay(archive, base, Target::Latest)) {
            if !recovery.has_gap {
                return Some(recovery);
            }
            best = best
                .filter(|best| best.time >= recovery.time)
                .or(Some(recovery));
        }
        best
    }

    /// Whether nothing is known of a later state.
    #[must_use]
    pub fn is_latest(&self, recovery: &Recovery) -> bool {
        !recovery.has_gap && self.archives.keys().next_back() == Some(&recovery.archive)
    }

    /// When the database was last seen.
    #[must_use]
    pub fn last_check(&self) -> Option<Timestamp> {
        let times = self.archives.keys().flat_map(|&archive| {
            let pieces = self.pieces(archive, 0, 0);
            pieces.map(move |piece| piece.time.before(self.lead(archive)))
        });
        times.max()
    }

    /// The newest base from which the WAL leads to a cursor.
    #[must_use]
    pub fn newest_base(&self, cursor: &WalCursor) -> Option<Base> {
        let archive = ArchiveId::parse(&cursor.archive)?;
        self.bases(archive).rev().find(|base| {
            let replay = self.replay(archive, *base, Target::Latest);
            let last = replay.and_then(|replay| replay.pieces.last().copied());
            last.is_some_and(|last| (last.timeline, last.end) >= (cursor.timeline, cursor.position))
        })
    }

    /// The time after which the archive of a cursor has its last gap.
    pub(super) fn gap_in(&self, cursor: &WalCursor) -> Option<Timestamp> {
        let mut ranges = merged(self.ranges_of(ArchiveId::parse(&cursor.archive)?));
        if self.newest_base(cursor).is_some() {
            ranges.pop();
        }
        ranges.last().map(|range| range.to)
    }

    pub(super) fn bases(&self, archive: ArchiveId) -> impl DoubleEndedIterator<Item = Base> {
        let objects = self.archives.get(&archive).into_iter();
        let bases = objects.flat_map(|objects| {
            let markers = objects.iter().map_while(|object| match object {
                Object::Marker(base) => Some(*base),
                _ => None,
            });
            markers.filter(|base| {
                objects.contains(&Object::Files(base.begun))
                    || self.parent_of(archive, *base).is_some()
            })
        });
        Vec::from_iter(bases).into_iter()
    }

    /// The pieces from a position on.
    pub(super) fn pieces(
        &self,
        archive: ArchiveId,
        timeline: u32,
        start: u64,
    ) -> impl DoubleEndedIterator<Item = Piece> {
        let first = Object::Piece(Piece {
            timeline,
            start,
            end: 0,
            time: Timestamp(0),
        });
        let objects = self.archives.get(&archive).into_iter();
        let objects = objects.flat_map(move |objects| objects.range(first..));
        objects.filter_map(|object| match object {
            Object::Piece(piece) => Some(*piece),
            _ => None,
        })
    }

    fn fork(&self, archive: ArchiveId, timeline: u32, parent: u32) -> Option<Fork> {
        let first = Object::History(Fork {
            timeline,
            parent,
            position: 0,
        });
        match self.archives.get(&archive)?.range(first..).next()? {
            Object::History(fork) if (fork.timeline, fork.parent) == (timeline, parent) => {
                Some(*fork)
            }
            _ => None,
        }
    }

    /// A base on the way of an earlier one adds no time. To follow each would take seconds for some months of WAL.
    fn ranges_of(&self, archive: ArchiveId) -> Vec<RestorableRange> {
        let (mut ranges, mut followed) = (Vec::new(), None::<Recovery>);
        for base in self.bases(archive) {
            let is_on_the_way = followed.as_ref().is_some_and(|earlier| {
                let has_end = |last: &Piece| (base.timeline, base.end) <= (last.timeline, last.end);
                (earlier.base.time..=earlier.time).contains(&base.time)
                    && earlier.pieces.last().is_some_and(has_end)
            });
            if !is_on_the_way && let Some(recovery) = self.replay(archive, base, Target::Latest) {
                ranges.push(RestorableRange {
                    from: base.time,
                    to: recovery.time,
                });
                followed = Some(recovery);
            }
        }
        ranges
    }

    /// Follows the WAL from a base until it has the target. `None` if it ends earlier, or before the base does.
    pub(super) fn replay(
        &self,
        archive: ArchiveId,
        base: Base,
        target: Target,
    ) -> Option<Recovery> {
        let recovery = self.replay_until(archive, base, target, u32::MAX)?;
        // An idle database has no piece after a change of its settings.
        let is_open = target == Target::Latest && !recovery.has_gap;
        let mut objects = self.archives.get(&archive)?.iter().rev();
        let settings = objects.find_map(|object| match *object {
            Object::Settings(time) if is_open || time <= recovery.time => Some(time),
            _ => None,
        });
        Some(Recovery {
            settings: settings.filter(|time| base.may_lack_settings(*time)),
            ..recovery
        })
    }

    /// As [`replay`](Self::replay), without the timelines after `last`.
    pub(super) fn replay_until(
        &self,
        archive: ArchiveId,
        base: Base,
        target: Target,
        last: u32,
    ) -> Option<Recovery> {
        let (parent, history) = match self.parent_of(archive, base) {
            Some(parent) => Some(self.lineage(archive, base, parent)?).unzip(),
            None => (None, None),
        };
        // The end of an inherited base may be far before its time.
        let mut has_base_time = parent.is_none();
        let mut recovery = Recovery {
            archive,
            base,
            pieces: Vec::new(),
            history,
            target,
            extra_us: 0,
            time: base.time,
            settings: None,
            parent: parent.map(Box::new),
            has_gap: false,
        };
        let (mut timeline, mut position) = (base.timeline, base.start);
        let lead = self.lead(archive);
        let later = self
            .pieces(archive, base.timeline, base.start)
            .filter(|piece| (piece.timeline, piece.end) > (base.timeline, base.start));
        for piece in later.take_while(|piece| piece.timeline <= last) {
            // After a gap, the new timeline would stand in for times whose commits the failover may have discarded.
            if piece.timeline > timeline && !recovery.has_gap {
                let is_first = piece.start % archive.segment_bytes == 0 && piece.start < piece.end;
                // A leader that repeats a step may skip a timeline that its predecessor has stored.
                let kept = recovery
                    .pieces
                    .iter()
                    .rfind(|earlier| earlier.start < piece.start);
                let parents =
                    [timeline, kept.map_or(base.timeline, |kept| kept.timeline)].into_iter();
                let fork = parents
                    .filter_map(|parent| self.fork(archive, piece.timeline, parent))
                    .find(|fork| {
                        is_first
                            && fork.position >= base.end
                            && piece.start <= position.min(fork.position)
                    });
                if fork.is_some() {
                    recovery
                        .pieces
                        .retain(|earlier| earlier.start < piece.start);
                    (timeline, position, recovery.history) = (piece.timeline, piece.start, fork);
                }
            }
            recovery.has_gap = piece.timeline != timeline || piece.start > position;
            if recovery.has_gap {
                continue;
            }
            if piece.end > position {
                recovery.pieces.push(piece);
                position = piece.end;
            }
            recovery.time = recovery.time.max(piece.time.before(lead));
            has_base_time |= piece.time >= base.time;
            if let Target::Time(time) = target
                && has_base_time
                && time <= recovery.time
                && position >= base.end
            {
                return Some(Recovery { time, ..recovery });
            }
        }
        (target == Target::Latest && has_base_time && position >= base.end && position > base.start)
            .then_some(recovery)
    }
}

impl fmt::Display for Unreachable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.target {
            Target::Latest => f.write_str(
                "the latest state cannot be restored, because its WAL has a gap or no base yet",
            )?,
            Target::Time(time) => write!(f, "the state at {time} cannot be restored")?,
        }
        let ranges = self
            .ranges
            .iter()
            .map(|range| format!("{} to {}", range.from, range.to));
        match Vec::from_iter(ranges).join(", or from ").as_str() {
            "" => f.write_str(
                ": no base is complete; see `swarmlet doctor`, or choose a dump with --set",
            ),
            ranges => write!(
                f,
                ": pass --at with a time from {ranges}; or choose a dump with --set"
            ),
        }
    }
}

fn merged(ranges: impl IntoIterator<Item = RestorableRange>) -> Vec<RestorableRange> {
    let mut merged: Vec<RestorableRange> = Vec::new();
    for range in BTreeSet::from_iter(ranges) {
        match merged.last_mut().filter(|last| range.from <= last.to) {
            Some(last) => last.to = last.to.max(range.to),
            None => merged.push(range),
        }
    }
    merged
}
