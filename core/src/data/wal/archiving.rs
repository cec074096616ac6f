//! Decides from a look at the database which bytes of `pg_wal` continue its archive.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;
use std::str::FromStr;
use std::time::Duration;

use super::names::{ArchiveId, Fork, Piece, checksum};
use super::origin::Origin;
use crate::model::{Timestamp, WalCursor};

/// The longest anchor. It has several records, each with a checksum and the position of its predecessor.
pub const ANCHOR_BYTES: usize = 512;

/// After this many segments, the database is asked again.
const MAX_TRANSFERS: usize = 64;

/// The clocks of two members may differ, and a failover must not end their archive.
const CLOCK_TOLERANCE: Duration = Duration::from_secs(300);

/// What a primary says about its WAL.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Probe {
    /// The system identifier.
    pub system: u64,
    /// The timeline to which it writes.
    pub timeline: u32,
    /// The WAL before this position is on its disk, and never changes on this timeline.
    pub flushed: u64,
    /// Each commit that was acknowledged before this time is before `flushed`.
    pub complete_at: Timestamp,
    /// No commit before `flushed` is later.
    pub read_at: Timestamp,
    /// The size of a segment file.
    pub segment_bytes: u64,
    /// The path of `pg_wal` in the container.
    pub directory: String,
    /// Where each earlier timeline of its history ends.
    pub ancestors: BTreeMap<u32, u64>,
    /// The names in `pg_wal`.
    pub files: BTreeSet<String>,
    /// When a configuration file was last changed.
    pub settings_changed_at: Option<Timestamp>,
    /// The last physical restore.
    pub origin: Option<Origin>,
}

/// Why the output of a probe gives nothing to archive.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InvalidProbe {
    /// It lacks this value.
    #[error("the database has not reported a valid {0}")]
    Lacks(&'static str),
    /// No replay could pass the WAL that the database writes now.
    #[error("continuous backups do not work with this database: {0}")]
    Unsupported(String),
}

/// Why an archive cannot continue.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Discontinuity {
    /// The volume has another database, as after a restore.
    OtherDatabase,
    /// The database lacks archived WAL, or has other bytes in its place.
    OtherHistory,
    /// The database has deleted WAL that is not archived.
    Recycled,
    /// The archive claims times that are still to come. They would stand in for the WAL of those times.
    AheadOfClock,
}

/// Bytes of a file in `pg_wal`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Span {
    /// The file's name.
    pub file: String,
    /// The first byte.
    pub offset: u64,
    /// The number of bytes.
    pub bytes: u64,
}

/// One piece to archive.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Transfer {
    /// The timeline and the range of WAL to upload, from which the object gets its name.
    pub piece: Piece,
    /// The history file to store first, with its content.
    pub history: Option<(Fork, String)>,
}

impl Discontinuity {
    /// The reason of the finding; `None` if the user has caused it.
    #[must_use]
    pub fn gap(self) -> Option<&'static str> {
        match self {
            Self::OtherDatabase => None,
            Self::OtherHistory => {
                Some("the database has returned to an earlier state, or continues another history")
            }
            Self::Recycled => Some("the database has deleted WAL before it was archived"),
            Self::AheadOfClock => Some(
                "the database's clock has gone back, or swarmlet 0.6.0 has misread its time zone",
            ),
        }
    }
}

impl FromStr for Probe {
    type Err = InvalidProbe;

    /// Reads the lines `KEY VALUE` of `postgres-wal.sh`.
    fn from_str(output: &str) -> Result<Self, InvalidProbe> {
        let values = |key: &'static str| {
            output
                .lines()
                .filter_map(move |line| line.strip_prefix(key)?.strip_prefix(' '))
        };
        let text = |key| values(key).next().ok_or(InvalidProbe::Lacks(key));
        if let Ok(reason) = text("unsupported") {
            return Err(InvalidProbe::Unsupported(reason.to_owned()));
        }
        let number = |key| {
            text(key)?
                .parse::<u64>()
                .map_err(|_| InvalidProbe::Lacks(key))
        };
        let ancestor = |line: &str| {
            let (timeline, position) = line.split_once(' ')?;
            Some((timeline.parse().ok()?, position.parse().ok()?))
        };
        let ancestors: Option<_> = values("ancestor").map(ancestor).collect();
        let segment_bytes = number("segment")?;
        if !(segment_bytes.is_power_of_two() && (1 << 20..=1 << 30).contains(&segment_bytes)) {
            return Err(InvalidProbe::Lacks("segment"));
        }
        Ok(Self {
            system: text("system")?
                .parse::<i64>()
                .map_err(|_| InvalidProbe::Lacks("system"))?
                .cast_unsigned(),
            timeline: u32::from_str_radix(text("timeline")?, 16)
                .map_err(|_| InvalidProbe::Lacks("timeline"))?,
            flushed: number("flushed")?.min(u64::MAX >> 1),
            complete_at: Timestamp(number("complete")?),
            read_at: Timestamp(number("read")?),
            segment_bytes,
            directory: text("directory")?.to_owned(),
            ancestors: ancestors.ok_or(InvalidProbe::Lacks("ancestor"))?,
            files: values("file").map(str::to_owned).collect(),
            settings_changed_at: number("settings").ok().map(Timestamp),
            origin: text("origin").and_then(str::parse).ok(),
        })
    }
}

impl Probe {
    /// The cursor of a new archive for this [data](crate::model::Volume::data). Its name is later than `now`.
    #[must_use]
    pub fn begin(&self, data: Timestamp, now: Timestamp) -> WalCursor {
        let archive = ArchiveId {
            started: Timestamp(now.0 / 1000 * 1000).after(Duration::from_secs(1)),
            data,
            segment_bytes: self.segment_bytes,
        };
        WalCursor {
            archive: archive.to_string(),
            system: self.system,
            timeline: self.timeline,
            position: archive.segment_start(self.flushed),
            time: self.complete_at.before(Duration::from_millis(1)),
            ..WalCursor::default()
        }
    }

    /// The pieces that follow a cursor; none if the database is idle.
    ///
    /// # Errors
    /// The archive must end.
    pub fn transfers(
        &self,
        archive: ArchiveId,
        cursor: &WalCursor,
    ) -> Result<Vec<Transfer>, Discontinuity> {
        if cursor.system != self.system || archive.segment_bytes != self.segment_bytes {
            return Err(Discontinuity::OtherDatabase);
        }
        if cursor.time.since(self.read_at) > CLOCK_TOLERANCE {
            return Err(Discontinuity::AheadOfClock);
        }
        if let Some(discontinuity) = self.restore_since(cursor) {
            return Err(discontinuity);
        }
        let (mut timeline, mut position) = (
            cursor.timeline,
            cursor.position.min(self.end_of(cursor.timeline)?),
        );
        if position > self.flushed {
            return Err(Discontinuity::OtherHistory);
        }
        let anchor = self
            .anchor(archive, cursor)
            .filter(|_| position < self.flushed);
        if anchor.is_some_and(|anchor| !self.files.contains(&anchor.file)) {
            return Err(Discontinuity::Recycled);
        }
        let mut transfers = Vec::new();
        while position < self.flushed && transfers.len() < MAX_TRANSFERS {
            let (owner, first) = (
                self.owner(archive, position),
                archive.segment_start(position),
            );
            if !self.files.contains(&archive.segment_name(owner, position)) {
                return Err(Discontinuity::Recycled);
            }
            // PostgreSQL copies the segment of a fork to the new timeline, and a replay reads only that copy.
            let is_fork = owner != timeline;
            let fork = Fork {
                timeline: owner,
                parent: timeline,
                position: self.end_of(timeline)?,
            };
            let (start, end) = (
                if is_fork { first } else { position },
                self.flushed.min(first + self.segment_bytes),
            );
            let time = if end == self.flushed {
                self.complete_at
            } else {
                cursor.time
            };
            transfers.push(Transfer {
                piece: Piece {
                    timeline: owner,
                    start,
                    end,
                    time,
                },
                history: is_fork.then(|| (fork, self.history(owner))),
            });
            (timeline, position) = (owner, end);
        }
        Ok(transfers)
    }

    /// Where the database has the anchor of a cursor. `None` if a failover has discarded it.
    #[must_use]
    pub fn anchor(&self, archive: ArchiveId, cursor: &WalCursor) -> Option<Span> {
        let (start, end) = (
            cursor.anchor_start,
            cursor.anchor_start.saturating_add(cursor.anchor_bytes),
        );
        let span = self.span(archive, start, end);
        (start < end && end <= self.end_of(cursor.timeline).ok()?).then_some(span)
    }

    /// Where the database has these bytes of one segment.
    #[must_use]
    pub fn span(&self, archive: ArchiveId, start: u64, end: u64) -> Span {
        Span {
            file: archive.segment_name(self.owner(archive, start), start),
            offset: start % self.segment_bytes,
            bytes: end - start,
        }
    }

    /// The script that prints the [whole pages](Span::pages) of some spans.
    #[must_use]
    pub fn read_script(&self, spans: &[&Span]) -> String {
        let mut script = format!("set -e; cd '{}'\n", self.directory.replace('\'', r"'\''"));
        for span in spans {
            let (file, pages) = (&span.file, span.pages());
            // A checkpoint renames a segment before it is used again, so one that still has its name was intact.
            let _infallible = writeln!(
                script,
                "dd if={file} bs={} skip={} count={} 2>/dev/null && test -e {file} || {{ echo cannot read {file} >&2; exit 1; }}",
                super::PAGE_BYTES,
                pages.start,
                pages.end - pages.start
            );
        }
        script
    }

    fn end_of(&self, timeline: u32) -> Result<u64, Discontinuity> {
        if timeline == self.timeline {
            return Ok(u64::MAX);
        }
        self.ancestors
            .get(&timeline)
            .copied()
            .ok_or(Discontinuity::OtherHistory)
    }

    /// The timeline in the name of the segment with this position: the one that has its last byte.
    fn owner(&self, archive: ArchiveId, position: u64) -> u32 {
        let end = archive
            .segment_start(position)
            .saturating_add(self.segment_bytes);
        let mut ancestors = self.ancestors.iter();
        let owner = ancestors.find(|(_, fork)| **fork >= end);
        owner.map_or(self.timeline, |(timeline, _)| *timeline)
    }

    pub(super) fn history(&self, timeline: u32) -> String {
        let ancestors = self.ancestors.range(..timeline);
        let line =
            |(timeline, fork): (&u32, &u64)| format!("{timeline}\t{}\tfailover\n", lsn(*fork));
        ancestors.map(line).collect()
    }
}

impl Span {
    /// The numbers of the pages that contain it.
    #[must_use]
    pub fn pages(&self) -> std::ops::Range<u64> {
        self.offset / super::PAGE_BYTES..(self.offset + self.bytes).div_ceil(super::PAGE_BYTES)
    }
}

impl WalCursor {
    /// The cursor after a piece. `tail` are its last bytes up to `tail_end`, without the zeros that pad a segment.
    #[must_use]
    pub fn after(&self, piece: &Piece, tail: &[u8], tail_end: u64) -> Self {
        let mut next = Self {
            timeline: piece.timeline,
            position: piece.end,
            time: piece.time,
            ..self.clone()
        };
        if !tail.is_empty() || piece.timeline != self.timeline {
            next.anchor_bytes = tail.len() as u64;
            (next.anchor_start, next.anchor_sum) = (tail_end - next.anchor_bytes, checksum(tail));
        }
        next
    }

    /// The empty piece that says what it knows.
    #[must_use]
    pub fn check(&self) -> Piece {
        Piece {
            timeline: self.timeline,
            start: self.position,
            end: self.position,
            time: self.time,
        }
    }
}

/// A position as PostgreSQL writes it.
pub(super) fn lsn(position: u64) -> String {
    format!("{:X}/{:X}", position >> 32, position & u64::from(u32::MAX))
}
