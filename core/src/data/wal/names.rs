//! The objects of continuous backups.
//!
//! ```text
//! PREFIX/wal/CLUSTER-ID/VOLUME/STARTED-of-DATA-16M/               one archive, with the size of its segments
//!     SEGMENT-FROM-TO-TIME.wal                                    these bytes of the segment file
//!     SEGMENT-AT-AT-TIME.check                                    empty: the WAL still ended here at that time
//!     TIMELINE-PARENT-FORK.history                                PostgreSQL's file, before the timeline's first piece
//!     BEGUN.base                                                  a tar archive of pg_basebackup
//!     BEGUN-TIMELINE-START-END-TIME-IMAGE.complete                empty: the base and its WAL are stored
//!     BEGUN-PARENT.origin                                         empty: this base is inherited from that archive
//!     TIME.settings                                               a tar archive of the configuration files from then on
//! ```
//!
//! They are not below the cluster's sets, because each check of those would list thousands of pieces.

use std::fmt;
use std::time::Duration;

use crate::backup_sets::{parse_time, time_name};
use crate::model::{Location, Timestamp};

/// The folder below a prefix that has all archives.
pub const FOLDER: &str = "wal";

/// PostgreSQL's segments have 1 MiB to 1 GiB.
const SEGMENT_MIB: std::ops::RangeInclusive<u64> = 1..=1024;

/// Names one history of a database. The order is that of their beginnings.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct ArchiveId {
    /// In whole seconds.
    pub started: Timestamp,
    /// See [`Volume::data`](crate::model::Volume::data).
    pub data: Timestamp,
    /// A power of two.
    pub segment_bytes: u64,
}

/// Bytes of one segment file, between two log sequence numbers. An empty one records only a check.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Piece {
    /// The timeline in the name of that file.
    pub timeline: u32,
    /// The log sequence number of the first byte.
    pub start: u64,
    /// The byte after it.
    pub end: u64,
    /// Each commit that was acknowledged before this time is in the WAL up to `end`.
    pub time: Timestamp,
}

/// The history file of a timeline.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Fork {
    /// The new timeline.
    pub timeline: u32,
    /// The timeline of the piece before it. One in between may have had no whole segment.
    pub parent: u32,
    /// Where the parent ends in this history.
    pub position: u64,
}

/// A complete base.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Base {
    /// By the cluster's clock.
    pub begun: Timestamp,
    /// It had no failover.
    pub timeline: u32,
    /// The start of the first segment that its replay needs.
    pub start: u64,
    /// A replay must reach this position.
    pub end: u64,
    /// No commit before `end` is later. It is by the database's clock.
    pub time: Timestamp,
    /// See [`image_id`].
    pub image: u64,
}

/// One object of an archive. They are removed in this order, so that no base looks complete meanwhile.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Object {
    /// Says that a base is complete.
    Marker(Base),
    /// The files of the base that was begun at this time.
    Files(Timestamp),
    /// Takes the place of the files of the base that was begun at the first time: they are in the archive that was
    /// started at the second. See [`Origin`](super::Origin).
    Origin(Timestamp, Timestamp),
    /// A piece of WAL.
    Piece(Piece),
    /// A history file.
    History(Fork),
    /// The configuration files, as they were changed at this time. The WAL does not have them.
    Settings(Timestamp),
}

/// The folder with the archives of a cluster's volumes.
#[must_use]
pub fn folder(prefix: &Location, cluster: &str) -> Location {
    prefix.join(&format!("{FOLDER}/{cluster}"))
}

/// Stands for the reference of an image in a name.
#[must_use]
pub fn image_id(reference: &str) -> u64 {
    checksum(reference.as_bytes())
}

/// FNV-1a. It tells accidents apart, and nothing else.
#[must_use]
pub fn checksum(bytes: &[u8]) -> u64 {
    bytes.iter().fold(0xcbf2_9ce4_8422_2325, |sum, &byte| {
        (sum ^ u64::from(byte)).wrapping_mul(0x100_0000_01b3)
    })
}

impl ArchiveId {
    /// Reads the name of its folder.
    #[must_use]
    pub fn parse(name: &str) -> Option<Self> {
        let [started, "of", data, size] = Vec::from_iter(name.split('-'))[..] else {
            return None;
        };
        let mebibytes: u64 = size.strip_suffix('M')?.parse().ok()?;
        let archive = Self {
            started: parse_time(started)?,
            data: Timestamp(data.parse().ok()?),
            segment_bytes: mebibytes.checked_shl(20)?,
        };
        let is_valid = SEGMENT_MIB.contains(&mebibytes) && mebibytes.is_power_of_two();
        (is_valid && archive.to_string() == name).then_some(archive)
    }

    /// The name that PostgreSQL gives the file with this position.
    #[must_use]
    pub fn segment_name(self, timeline: u32, position: u64) -> String {
        let (high, low) = (position >> 32, position & u64::from(u32::MAX));
        format!("{timeline:08X}{high:08X}{:08X}", low / self.segment_bytes)
    }

    /// The start of the segment with this position.
    #[must_use]
    pub fn segment_start(self, position: u64) -> u64 {
        position - position % self.segment_bytes
    }

    /// The name of an object, below the folder of its volume.
    #[must_use]
    pub fn path(self, object: &Object) -> String {
        let file = match object {
            Object::Piece(Piece {
                timeline,
                start,
                end,
                time,
            }) => {
                let (segment, first) = (
                    self.segment_name(*timeline, *start),
                    self.segment_start(*start),
                );
                let kind = if start == end { "check" } else { "wal" };
                format!(
                    "{segment}-{:010}-{:010}-{}.{kind}",
                    start - first,
                    end - first,
                    exact_name(*time)
                )
            }
            Object::History(Fork {
                timeline,
                parent,
                position,
            }) => {
                format!("{timeline:08X}-{parent:08X}-{position:016X}.history")
            }
            Object::Files(begun) => format!("{}.base", exact_name(*begun)),
            Object::Origin(begun, parent) => {
                format!("{}-{}.origin", exact_name(*begun), time_name(*parent))
            }
            Object::Settings(time) => format!("{}.settings", exact_name(*time)),
            Object::Marker(Base {
                begun,
                timeline,
                start,
                end,
                time,
                image,
            }) => {
                let (begun, time) = (exact_name(*begun), exact_name(*time));
                format!(
                    "{begun}-{timeline:08X}-{start:016X}-{end:016X}-{time}-{image:016x}.complete"
                )
            }
        };
        format!("{self}/{file}")
    }

    /// Reads a [`path`](Self::path).
    #[must_use]
    pub fn parse_path(path: &str) -> Option<(Self, Object)> {
        let (folder, file) = path.split_once('/')?;
        let (archive, (stem, kind)) = (Self::parse(folder)?, file.rsplit_once('.')?);
        let number = |text: &str| u64::from_str_radix(text, 16).ok();
        let timeline = |text: &str| u32::from_str_radix(text, 16).ok();
        let object = match (kind, &Vec::from_iter(stem.split('-'))[..]) {
            ("wal" | "check", [segment, from, to, time]) => {
                let (high, low) = (number(segment.get(8..16)?)?, number(segment.get(16..24)?)?);
                let first = (high << 32).checked_add(low * archive.segment_bytes)?;
                let (from, to): (u64, u64) = (from.parse().ok()?, to.parse().ok()?);
                (from <= to && to <= archive.segment_bytes).then_some(())?;
                Object::Piece(Piece {
                    timeline: timeline(segment.get(..8)?)?,
                    start: first.checked_add(from)?,
                    end: first.checked_add(to)?,
                    time: parse_exact(time)?,
                })
            }
            ("history", [new, parent, position]) => Object::History(Fork {
                timeline: timeline(new)?,
                parent: timeline(parent)?,
                position: number(position)?,
            }),
            ("base", [begun]) => Object::Files(parse_exact(begun)?),
            ("origin", [begun, parent]) => Object::Origin(parse_exact(begun)?, parse_time(parent)?),
            ("settings", [time]) => Object::Settings(parse_exact(time)?),
            ("complete", [begun, own, start, end, time, image]) => Object::Marker(Base {
                begun: parse_exact(begun)?,
                timeline: timeline(own)?,
                start: number(start).filter(|start| start % archive.segment_bytes == 0)?,
                end: number(end)?,
                time: parse_exact(time)?,
                image: number(image)?,
            }),
            _ => return None,
        };
        (archive.path(&object) == path).then_some((archive, object))
    }
}

impl Base {
    /// Whether its files may lack the settings of this time. The clocks of the database and the cluster may differ.
    pub(super) fn may_lack_settings(self, changed_at: Timestamp) -> bool {
        changed_at > self.begun.before(Duration::from_secs(60))
    }
}

impl fmt::Display for ArchiveId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (started, mebibytes) = (time_name(self.started), self.segment_bytes >> 20);
        write!(f, "{started}-of-{}-{mebibytes}M", self.data.0)
    }
}

/// As in `20261226T031500.250Z`.
fn exact_name(time: Timestamp) -> String {
    time.to_string().replace(['-', ':'], "")
}

fn parse_exact(name: &str) -> Option<Timestamp> {
    let (seconds, milliseconds) = name.strip_suffix('Z')?.split_once('.')?;
    let milliseconds: u16 = milliseconds.parse().ok()?;
    Some(Timestamp(
        parse_time(&format!("{seconds}Z"))?.0 + u64::from(milliseconds),
    ))
}
