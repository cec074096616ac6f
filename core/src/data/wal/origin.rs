//! Joins the archive that follows a physical restore to the one from which the data came.
//!
//! ```text
//! parent    base ── pieces ──┬── pieces that the restore has discarded ──┤
//! archive                    └─ inherited base ── pieces of a new timeline ── first own base ──▶
//! ```
//!
//! A new base may take hours, and the times before its end would be lost. So the archive begins with an *inherited* base:
//! a marker whose files are the parent's base and WAL up to the fork. The restore writes its [`Origin`] into the data
//! directory, so it is installed with the data, and any leader finds it there.

use std::str::FromStr;
use std::time::Duration;

use super::archiving::{Discontinuity, InvalidProbe, Probe};
use super::catalog::{Catalog, Recovery, Target};
use super::names::{ArchiveId, Base, Fork, Object};
use crate::model::{Timestamp, WalCursor};

/// Where the files of a database came from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Origin {
    /// The timeline that the restore has begun.
    pub timeline: u32,
    /// The WAL of the restore itself ends here.
    pub end: u64,
    /// When the parent archive was started.
    pub parent: Timestamp,
    /// When the replayed base was begun.
    pub begun: Timestamp,
    /// When the replay ended.
    pub replayed_at: Timestamp,
    /// When the server was started. The replaced one may have served until just before.
    pub serves_since: Timestamp,
}

/// The start of an archive with an inherited base.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Inheritance {
    /// The new archive.
    pub archive: ArchiveId,
    /// Where archiving continues: at the segment of the fork.
    pub cursor: WalCursor,
    /// The history file to store first, with its content.
    pub history: (Fork, String),
    /// The empty objects to store next, in this order.
    pub objects: [Object; 2],
}

impl FromStr for Origin {
    type Err = InvalidProbe;

    /// Reads the six numbers that `postgres-wal.sh` prints.
    fn from_str(line: &str) -> Result<Self, InvalidProbe> {
        let numbers: Option<Vec<u64>> = line.split(' ').map(|word| word.parse().ok()).collect();
        let Some(&[timeline, end, parent, begun, replayed, since]) = numbers.as_deref() else {
            return Err(InvalidProbe::Lacks("origin"));
        };
        Ok(Self {
            timeline: timeline
                .try_into()
                .map_err(|_| InvalidProbe::Lacks("origin"))?,
            end,
            parent: Timestamp(parent),
            begun: Timestamp(begun),
            replayed_at: Timestamp(replayed),
            serves_since: Timestamp(since),
        })
    }
}

impl Probe {
    /// How to begin the archive that [`begin`](Self::begin) names, if the database still has all WAL since its restore.
    pub(super) fn inherit(&self, begun: &WalCursor) -> Option<Inheritance> {
        let origin = self.own_origin()?;
        let (archive, (&parent, &position)) = (
            ArchiveId::parse(&begun.archive)?,
            self.ancestors.last_key_value()?,
        );
        let base = Base {
            begun: origin.begun,
            timeline: self.timeline,
            start: archive.segment_start(position),
            end: origin.end,
            time: origin.serves_since,
            // No image has this, so a base with files is due at once.
            image: 0,
        };
        let fork = Fork {
            timeline: self.timeline,
            parent,
            position,
        };
        let cursor = WalCursor {
            archive: begun.archive.clone(),
            system: self.system,
            timeline: self.timeline,
            position: base.start,
            time: base.time.before(Duration::from_millis(1)),
            ..WalCursor::default()
        };
        self.transfers(archive, &cursor).ok()?;
        Some(Inheritance {
            archive,
            cursor,
            history: (fork, self.history(self.timeline)),
            objects: [
                Object::Origin(base.begun, origin.parent),
                Object::Marker(base),
            ],
        })
    }

    /// Why the archive of a cursor ends, if the database was restored since. It would otherwise pass for a failover.
    pub(super) fn restore_since(&self, cursor: &WalCursor) -> Option<Discontinuity> {
        self.own_origin()
            .filter(|_| cursor.timeline != self.timeline)?;
        Some(match self.inherit(cursor) {
            Some(_) => Discontinuity::OtherDatabase,
            None => Discontinuity::Recycled,
        })
    }

    fn own_origin(&self) -> Option<Origin> {
        self.origin
            .filter(|origin| origin.timeline == self.timeline)
    }
}

impl Catalog {
    /// The highest timeline of all archives. A restore begins a higher one.
    #[must_use]
    pub fn last_timeline(&self) -> u32 {
        let archives = self.archives.keys();
        let pieces = archives.filter_map(|archive| self.pieces(*archive, 0, 0).next_back());
        pieces.map(|piece| piece.timeline).max().unwrap_or(1)
    }

    /// The archive that has the files of an inherited base, in its base with the same `begun`.
    pub(super) fn parent_of(&self, archive: ArchiveId, base: Base) -> Option<ArchiveId> {
        let first = Object::Origin(base.begun, Timestamp::default());
        match *self.archives.get(&archive)?.range(first..).next()? {
            Object::Origin(begun, started) if begun == base.begun && started < archive.started => {
                Some(ArchiveId { started, ..archive })
            }
            _ => None,
        }
    }

    /// The replay that leads to an inherited base, and the fork between them.
    pub(super) fn lineage(
        &self,
        archive: ArchiveId,
        base: Base,
        parent: ArchiveId,
    ) -> Option<(Recovery, Fork)> {
        let mut objects = self.archives.get(&archive)?.iter().rev();
        let fork = objects.find_map(|object| match object {
            Object::History(fork) if fork.timeline == base.timeline => Some(*fork),
            _ => None,
        })?;
        let files = self.bases(parent).find(|files| files.begun == base.begun)?;
        let recovery = self.replay_until(parent, files, Target::Latest, fork.parent)?;
        let last = recovery.pieces.last()?;
        (last.timeline == fork.parent && last.end >= base.start).then_some((recovery, fork))
    }
}

impl Recovery {
    /// An equivalent replay that begins with the base that has the files. [`home`](Self::home) says where its objects are.
    #[must_use]
    pub fn whole(&self) -> Self {
        let Some(parent) = self.parent.as_deref().map(Self::whole) else {
            return self.clone();
        };
        let inherited = parent.pieces.iter();
        let inherited = inherited.filter(|piece| piece.start < self.base.start);
        Self {
            base: Base {
                end: self.base.end,
                time: self.base.time,
                ..parent.base
            },
            pieces: inherited.chain(&self.pieces).copied().collect(),
            parent: None,
            ..self.clone()
        }
    }

    /// The archive that has an object of the [whole](Self::whole) replay.
    #[must_use]
    pub fn home(&self, object: &Object) -> ArchiveId {
        let is_inherited = match object {
            Object::Files(_) => true,
            Object::Piece(piece) => piece.start < self.base.start,
            _ => false,
        };
        let parent = self.parent.as_ref().filter(|_| is_inherited);
        parent.map_or(self.archive, |parent| parent.home(object))
    }
}
