//! Reads the records of PostgreSQL's WAL, checks that they follow each other, and chooses the one at which a replay stops.
//!
//! `recovery_target_time` would not do. It fails on a quiet database, which has no later commit. It also stops only *before*
//! the next commit, and `DROP DATABASE` has deleted its files by then.
//!
//! The layout is that of `xlog_internal.h` and `xlogrecord.h` in versions 13 to 19, on a little-endian machine. PostgreSQL
//! checks the records' checksums during the replay. `postgres-wal.sh` admits only these versions.

use std::time::Duration;

use super::archiving::lsn;
use super::catalog::{Recovery, Target};
use crate::model::Timestamp;

/// The size of a page of WAL.
pub const PAGE_BYTES: u64 = 8192;

const PAGE_HEADER: usize = 24;
const SEGMENT_HEADER: usize = 40;
const RECORD_HEADER: usize = 24;

/// Covers the headers of a record and the data that is read here.
const HEAD_BYTES: usize = 64;

/// Flags of a page: it continues a record; it replaces the rest of a record that a crash has cut off.
const CONTINUES: u16 = 1;
const OVERWRITES: u16 = 4;
const OVERWRITES_BEFORE_19: u16 = 8;

/// The number in each page of version 18.
const MAGIC_OF_18: u16 = 0xD118;

/// The number in each page of version 15, which has renumbered the records about databases.
const MAGIC_OF_15: u16 = 0xD110;

/// Resource managers.
const XLOG: u8 = 0;
const TRANSACTION: u8 = 1;
const DATABASE: u8 = 4;

/// PostgreSQL counts microseconds from 2000-01-01.
const EPOCH_MS: i64 = 946_684_800_000;

/// Takes the WAL from the start of a base.
#[derive(Debug, Clone)]
pub struct Scanner {
    segment_bytes: u64,
    base_end: u64,
    target: Target,
    extra_us: u32,
    /// The position of `page`.
    position: u64,
    page: Vec<u8>,
    magic: u16,
    /// The rest of a segment after a switch has no pages.
    padded_until: u64,
    open: Option<Record>,
    previous: Option<u64>,
    max_prepared: u32,
    /// The transaction that has deleted the files of a database and has not ended, with the last time that stops before that.
    dropping: Option<(u32, Option<Timestamp>)>,
    stop: Option<(Stop, Option<Timestamp>)>,
    /// Whether a commit after the target was seen.
    is_past: bool,
}

/// The last record of a replay.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Stop {
    /// The log sequence number at which the record starts.
    pub start: u64,
    /// PostgreSQL must have replayed the WAL up to here.
    pub end: u64,
    /// The highest `max_prepared_transactions` that the WAL has set.
    pub max_prepared: u32,
}

/// Why the WAL does not give the target.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum InvalidWal {
    /// A page or a record does not follow its predecessor.
    #[error("the WAL is not continuous at {}", lsn(*.0))]
    Broken(u64),
    /// The database ran without the WAL that a replay needs.
    #[error("the database ran with wal_level=minimal from {} on, so its WAL lacks rows", lsn(*.0))]
    Minimal(u64),
    /// The files of a database are gone, although its drop had not committed.
    #[error("a database was being dropped at that time: pass --at with {0} or earlier")]
    Dropping(Timestamp),
}

#[derive(Debug, Clone)]
struct Record {
    /// `None` if it began before the first page.
    start: Option<u64>,
    missing: usize,
    head: Vec<u8>,
}

impl Scanner {
    /// For the pieces of a recovery.
    #[must_use]
    pub fn new(recovery: &Recovery) -> Self {
        Self {
            segment_bytes: recovery.archive.segment_bytes,
            base_end: recovery.base.end,
            target: recovery.target,
            extra_us: recovery.extra_us,
            position: recovery.base.start,
            page: Vec::new(),
            magic: 0,
            padded_until: 0,
            open: None,
            previous: None,
            max_prepared: 0,
            dropping: None,
            stop: None,
            is_past: false,
        }
    }

    /// Takes the next bytes.
    ///
    /// # Errors
    /// They cannot be replayed.
    pub fn feed(&mut self, mut bytes: &[u8]) -> Result<(), InvalidWal> {
        while !bytes.is_empty() && !self.is_past {
            let room = usize::try_from(PAGE_BYTES).unwrap_or(usize::MAX) - self.page.len();
            let (taken, rest) = bytes.split_at(room.min(bytes.len()));
            self.page.extend_from_slice(taken);
            bytes = rest;
            if taken.len() == room {
                self.read_page()?;
            }
        }
        Ok(())
    }

    /// The record at which the replay stops.
    ///
    /// # Errors
    /// There is none that gives the target.
    pub fn finish(mut self) -> Result<Stop, InvalidWal> {
        self.read_page()?;
        match self.stop.ok_or(InvalidWal::Broken(self.base_end))? {
            (_, Some(before)) if self.target != Target::Latest => Err(InvalidWal::Dropping(before)),
            (stop, _) => Ok(stop),
        }
    }

    fn read_page(&mut self) -> Result<(), InvalidWal> {
        let (mut page, at) = (std::mem::take(&mut self.page), self.position);
        self.position = at.saturating_add(PAGE_BYTES);
        let header = if at % self.segment_bytes == 0 {
            SEGMENT_HEADER
        } else {
            PAGE_HEADER
        };
        if at >= self.padded_until && page.len() >= header && !self.is_past {
            self.read_header(&page, at)?;
            self.read_records(&page, at, header)?;
        }
        page.clear();
        self.page = page;
        Ok(())
    }

    fn read_header(&mut self, page: &[u8], at: u64) -> Result<(), InvalidWal> {
        let (magic, flags) = (
            u16::from_le_bytes(field(page, 0)),
            u16::from_le_bytes(field(page, 2)),
        );
        let (address, missing) = (
            u64::from_le_bytes(field(page, 8)),
            u32::from_le_bytes(field(page, 16)) as usize,
        );
        let is_first = self.magic == 0;
        let overwrites = if magic > MAGIC_OF_18 {
            OVERWRITES
        } else {
            OVERWRITES_BEFORE_19
        };
        let follows = match (&self.open, flags & CONTINUES != 0) {
            (Some(record), true) => record.missing == missing,
            (Some(_), false) => self.open.take().is_some() && flags & overwrites != 0,
            (None, true) => {
                self.open = Some(Record {
                    start: None,
                    missing,
                    head: Vec::new(),
                });
                is_first
            }
            (None, false) => true,
        };
        let is_same_version = std::mem::replace(&mut self.magic, magic) == magic || is_first;
        (follows && is_same_version && magic != 0 && address == at)
            .then_some(())
            .ok_or(InvalidWal::Broken(at))
    }

    fn read_records(&mut self, page: &[u8], at: u64, mut offset: usize) -> Result<(), InvalidWal> {
        while offset + if self.open.is_some() { 1 } else { 4 } <= page.len()
            && at >= self.padded_until
            && !self.is_past
        {
            let position = at.saturating_add(offset as u64);
            let mut record = match self.open.take() {
                Some(record) => record,
                None => Record {
                    start: Some(position),
                    missing: Some(u32::from_le_bytes(field(page, offset)) as usize)
                        .filter(|length| *length >= RECORD_HEADER)
                        .ok_or(InvalidWal::Broken(position))?,
                    head: Vec::new(),
                },
            };
            let part = &page[offset..page.len().min(offset + record.missing)];
            record
                .head
                .extend(part.iter().take(HEAD_BYTES - record.head.len()));
            record.missing -= part.len();
            offset = (offset + part.len()).next_multiple_of(8);
            match record.start {
                _ if record.missing > 0 => self.open = Some(record),
                Some(start) => {
                    self.read_record(&record.head, start, at.saturating_add(offset as u64))?
                }
                None => {}
            }
        }
        Ok(())
    }

    fn read_record(&mut self, head: &[u8], start: u64, end: u64) -> Result<(), InvalidWal> {
        let (transaction, previous) = (
            u32::from_le_bytes(field(head, 4)),
            u64::from_le_bytes(field(head, 8)),
        );
        if self
            .previous
            .replace(start)
            .is_some_and(|known| known != previous)
        {
            return Err(InvalidWal::Broken(start));
        }
        let ([info, manager], data) = (field(head, 16), main_data(head));
        let drop = if self.magic >= MAGIC_OF_15 {
            0x20
        } else {
            0x10
        };
        let mut is_stop = end <= self.base_end;
        match (manager, info & 0xF0) {
            // A checkpoint at a shutdown, and the end of a recovery: no transaction outlasts them.
            (XLOG, 0x00 | 0x90) => self.dropping = None,
            (XLOG, 0x40) => {
                self.padded_until = end
                    .checked_next_multiple_of(self.segment_bytes)
                    .unwrap_or(u64::MAX)
            }
            (XLOG, 0x60) => {
                self.max_prepared = self.max_prepared.max(u32::from_le_bytes(field(data, 12)));
                if u32::from_le_bytes(field(data, 20)) == 0 {
                    return Err(InvalidWal::Minimal(start));
                }
            }
            (DATABASE, kind) if kind == drop => {
                self.dropping = self.dropping.or(Some((transaction, None)))
            }
            // A commit, also of a prepared transaction. The highest bit is a flag.
            (TRANSACTION, 0x00 | 0x80 | 0x30 | 0xB0) => {
                let microseconds = i64::from_le_bytes(field(data, 0));
                let rounded_up = microseconds
                    .saturating_add(999 - i64::from(self.extra_us))
                    .div_euclid(1000)
                    .saturating_add(EPOCH_MS);
                let time = Timestamp(u64::try_from(rounded_up).unwrap_or_default());
                self.is_past =
                    !is_stop && matches!(self.target, Target::Time(target) if time > target);
                is_stop = !self.is_past;
                if let Some((_, before)) = &mut self.dropping {
                    before.get_or_insert(time.before(Duration::from_millis(1)));
                }
                self.dropping.take_if(|(own, _)| *own == transaction);
            }
            (TRANSACTION, 0x20 | 0xA0) => _ = self.dropping.take_if(|(own, _)| *own == transaction),
            _ => {}
        }
        if is_stop {
            let stop = Stop {
                start,
                end,
                max_prepared: self.max_prepared,
            };
            self.stop = Some((stop, self.dropping.and_then(|(_, before)| before)));
        }
        Ok(())
    }
}

impl Stop {
    /// The variables for the script of the replay.
    #[must_use]
    pub fn variables(&self) -> String {
        let (start, end) = (lsn(self.start), lsn(self.end));
        format!(
            "stop_start={start} stop_end={end} max_prepared={}",
            self.max_prepared
        )
    }
}

/// The data of a record that changes no block.
fn main_data(head: &[u8]) -> &[u8] {
    let mut rest = head.get(RECORD_HEADER..).unwrap_or_default();
    loop {
        rest = match rest {
            [255, _, data @ ..] | [254, _, _, _, _, data @ ..] => return data,
            // The origin of a replicated change, and the transaction above a subtransaction.
            [253, _, _, next @ ..] | [252, _, _, _, _, next @ ..] => next,
            _ => return &[],
        };
    }
}

/// Zeros, if the bytes end earlier.
fn field<const N: usize>(bytes: &[u8], offset: usize) -> [u8; N] {
    let found = bytes.get(offset..).and_then(<[u8]>::first_chunk);
    found.copied().unwrap_or([0; N])
}
