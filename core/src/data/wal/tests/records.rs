use proptest::prelude::*;

use super::{ARCHIVE, MIB, at, base, catalog, piece};
use crate::model::Timestamp;
use crate::wal::{InvalidWal, Recovery, Scanner, Stop, Target};

const START: u64 = 16 * MIB;
const PAGE: usize = 8192;

/// 2000-01-01, from which PostgreSQL counts.
const EPOCH: u64 = 946_684_800;

/// Writes WAL as PostgreSQL 17 or 19 does.
#[derive(Default)]
struct Wal {
    is_19: bool,
    /// Of the target.
    extra_us: u32,
    bytes: Vec<u8>,
    previous: u64,
    /// The flag of the next page that continues no record.
    flags: u16,
}

impl Wal {
    fn position(&self) -> u64 {
        START + self.bytes.len() as u64
    }

    fn begin_page(&mut self, missing: usize) {
        let (address, flags) = (
            self.position(),
            if missing > 0 {
                1
            } else {
                std::mem::take(&mut self.flags)
            },
        );
        self.bytes.extend(
            [
                u16::to_le_bytes(if self.is_19 { 0xD122 } else { 0xD116 }),
                flags.to_le_bytes(),
                [1, 0],
                [0, 0],
            ]
            .concat(),
        );
        self.bytes
            .extend([address.to_le_bytes(), (missing as u64).to_le_bytes()].concat());
        if address % ARCHIVE.segment_bytes == 0 {
            self.bytes.extend([1; 16]);
        }
    }

    /// Returns its position.
    fn record(&mut self, (manager, info): (u8, u8), transaction: u32, data: &[u8]) -> u64 {
        if self.bytes.len().is_multiple_of(PAGE) {
            self.begin_page(0);
        }
        let (start, length) = (self.position(), u32::try_from(data.len()).unwrap());
        let header = [
            &(length + 32).to_le_bytes()[..],
            &transaction.to_le_bytes(),
            &self.previous.to_le_bytes(),
        ]
        .concat();
        let record = [
            &header[..],
            &[info, manager, 0, 0, 9, 9, 9, 9, 253, 1, 0, 254],
            &length.to_le_bytes(),
            data,
        ]
        .concat();
        for (index, byte) in record.iter().enumerate() {
            if self.bytes.len().is_multiple_of(PAGE) {
                self.begin_page(record.len() - index);
            }
            self.bytes.push(*byte);
        }
        self.bytes.resize(self.bytes.len().next_multiple_of(8), 0);
        self.previous = start;
        start
    }

    fn commit(&mut self, transaction: u32, milliseconds: u64) -> u64 {
        self.record((1, 0x80), transaction, &(milliseconds * 1000).to_le_bytes())
    }

    fn change(&mut self, bytes: usize) -> u64 {
        self.record((10, 0), 1, &vec![7; bytes])
    }

    /// The segment of a base, and the position of its last record.
    fn with_base() -> (Self, u64) {
        let mut wal = Self::default();
        wal.commit(1, 500);
        let switch = wal.record((0, 0x40), 0, &[]);
        wal.bytes
            .resize(usize::try_from(ARCHIVE.segment_bytes).unwrap(), 0);
        (wal, switch)
    }

    fn stop(&self, milliseconds: Option<u64>) -> Result<Stop, InvalidWal> {
        let target = milliseconds.map_or(Target::Latest, |time| {
            Target::Time(Timestamp(EPOCH * 1000 + time))
        });
        let mut scanner = Scanner::new(&Recovery {
            target,
            extra_us: self.extra_us,
            ..recovery()
        });
        self.bytes
            .chunks(5000)
            .try_for_each(|chunk| scanner.feed(chunk))?;
        scanner.finish()
    }
}

fn recovery() -> Recovery {
    let [marker, files] = base(16, EPOCH);
    catalog(&[marker, files, piece(1, 16, 32, EPOCH)])
        .recovery(Target::Time(at(EPOCH)))
        .unwrap()
}

#[test]
fn a_replay_stops_at_the_last_commit_before_the_first_later_one() {
    let (mut wal, switch) = Wal::with_base();
    assert_eq!(
        wal.stop(Some(9000)).unwrap().start,
        switch,
        "a quiet database"
    );
    wal.change(3 * PAGE);
    let (first, second) = (wal.commit(2, 1000), wal.commit(3, 2000));
    wal.change(100);
    let overtaken = wal.commit(4, 1999);
    wal.change(PAGE);
    wal.bytes.truncate(wal.bytes.len() / PAGE * PAGE);
    for (target, expected) in [
        (Some(0), switch),
        (Some(1000), first),
        (Some(1999), first),
        (Some(2000), overtaken),
        (None, overtaken),
    ] {
        assert_eq!(wal.stop(target).unwrap().start, expected, "{target:?}");
    }
    assert_eq!(wal.stop(Some(1000)).unwrap().end, second);
}

#[test]
fn a_record_that_a_crash_has_cut_off_is_skipped() {
    // Before version 19, the flag 4 is on most pages.
    for (is_19, flags, is_skipped) in [
        (false, 8, true),
        (false, 4, false),
        (true, 4, true),
        (true, 0, false),
    ] {
        let mut wal = Wal {
            is_19,
            ..Wal::default()
        };
        let before = wal.commit(2, 1000);
        wal.change(PAGE);
        wal.bytes.truncate(PAGE);
        let page = wal.position();
        (wal.previous, wal.flags) = (before, flags);
        let after = wal.commit(3, 2000);
        let expected = is_skipped.then_some(after).ok_or(InvalidWal::Broken(page));
        assert_eq!(
            wal.stop(None).map(|stop| stop.start),
            expected,
            "version 19: {is_19}, flags: {flags}"
        );
    }
}

#[test]
fn a_target_separates_the_commits_of_one_millisecond() {
    let (mut wal, switch) = Wal::with_base();
    let [first, second] = [1_000_200_u64, 1_000_700]
        .map(|microseconds| wal.record((1, 0), 2, &microseconds.to_le_bytes()));
    for (extra_us, expected) in [(199, switch), (200, first), (699, first), (700, second)] {
        wal.extra_us = extra_us;
        assert_eq!(wal.stop(Some(1000)).unwrap().start, expected, "{extra_us}");
    }
}

#[test]
fn foreign_and_missing_bytes_are_noticed() {
    let (mut wal, _) = Wal::with_base();
    wal.commit(2, 1000);
    wal.previous += 8;
    let foreign = wal.commit(3, 2000);
    assert_eq!(wal.stop(None), Err(InvalidWal::Broken(foreign)));

    let (mut wal, _) = Wal::with_base();
    wal.change(3 * PAGE);
    let page = wal.bytes.len() / PAGE * PAGE - PAGE;
    wal.bytes[page..page + PAGE].fill(0);
    assert_eq!(wal.stop(None), Err(InvalidWal::Broken(START + page as u64)));
}

#[test]
fn the_files_of_a_dropped_database_are_not_deleted_early() {
    let (mut wal, _) = Wal::with_base();
    let before = wal.commit(2, 1000);
    wal.record((4, 0x20), 9, &[0; 8]);
    wal.commit(3, 2000);
    let dropped = wal.commit(9, 3000);
    assert_eq!(wal.stop(Some(1999)).unwrap().start, before);
    let advised = Timestamp(EPOCH * 1000 + 1999);
    assert_eq!(wal.stop(Some(2500)), Err(InvalidWal::Dropping(advised)));
    assert_eq!(wal.stop(Some(3000)).unwrap().start, dropped);
}

#[test]
fn changed_settings_reach_the_replay() {
    let settings = |prepared: u32, level: u32| {
        [100, 8, 10, prepared, 64, level]
            .map(u32::to_le_bytes)
            .concat()
    };
    let (mut wal, _) = Wal::with_base();
    wal.record((0, 0x60), 0, &settings(5, 1));
    wal.commit(2, 1000);
    wal.commit(3, 2000);
    let minimal = wal.record((0, 0x60), 0, &settings(5, 0));
    assert_eq!(wal.stop(Some(1500)).unwrap().max_prepared, 5);
    assert_eq!(wal.stop(None), Err(InvalidWal::Minimal(minimal)));
}

proptest! {
    #[test]
    fn records_of_any_length_are_found(lengths in proptest::collection::vec(0..2 * PAGE, 0..12)) {
        let mut wal = Wal::default();
        lengths.iter().for_each(|length| _ = wal.change(*length));
        let last = wal.commit(2, 1000);
        prop_assert_eq!(wal.stop(None).unwrap().start, last);
    }

    #[test]
    fn no_changed_byte_panics(changes in proptest::collection::vec((0..2 * PAGE, any::<u8>()), 1..200)) {
        let mut wal = Wal::default();
        (0..500).for_each(|number| _ = wal.commit(number, number.into()));
        for (offset, byte) in changes {
            wal.bytes[offset] = byte;
        }
        let _any_result = wal.stop(Some(200));
    }
}
