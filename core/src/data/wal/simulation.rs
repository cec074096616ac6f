//! A database with failovers, restores and a small `pg_wal`, under leaders that forget, fail and remove old objects.
//!
//! After each step, every time in the ranges must give the bytes that the primary of that time had. Without a gap, every
//! time between the horizon and the last check must be in the ranges.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use proptest::prelude::*;

use super::*;
use crate::backup_sets::Entry;

/// Positions are multiples of this, so a segment has eight.
const UNIT: u64 = 128 << 10;
const SEGMENT: u64 = 8 * UNIT;

/// How many segments `pg_wal` keeps.
const KEPT: u64 = 5;
const WINDOW: Duration = Duration::from_secs(30);

#[derive(Debug, Clone, Copy)]
enum Event {
    Write(usize),
    /// The new primary lacks this many units.
    Failover(usize),
    /// Old files return under the same system identifier and timeline, and the database writes on.
    Rewind(usize),
    Restore,
    /// A physical restore to one of the times that can be reached.
    GoBack(usize),
    /// The leader stores at most this many pieces.
    Archive(usize),
    Note,
    NewLeader,
    Base,
    Expire,
    Lose(usize),
}

#[derive(Default)]
struct World {
    now: Timestamp,
    probe: Probe,
    /// Each unit of the present history has a number that no other one has.
    wal: Vec<u64>,
    written: u64,
    /// The primary's WAL at each time.
    truth: BTreeMap<Timestamp, Vec<u64>>,
    objects: BTreeMap<String, Vec<u64>>,
    status: WalStatus,
    noted: WalStatus,
    /// When a base was first complete, after the last event that may cause a gap.
    whole_since: Option<Timestamp>,
    has_rewound: bool,
    /// Times at which the database had WAL that was discarded before it was archived.
    discarded: BTreeSet<Timestamp>,
}

fn index(position: u64) -> usize {
    usize::try_from(position / UNIT).unwrap()
}

impl World {
    fn play(&mut self, event: Event) {
        self.now = self.now.after(Duration::from_secs(2));
        match event {
            Event::Write(units) => self.write(units),
            Event::Failover(lost) => {
                // A standby does not follow a primary that has rewritten its WAL.
                self.truncate(if self.has_rewound { 0 } else { lost });
                let fork = self.wal.len() as u64 * UNIT;
                self.probe
                    .ancestors
                    .values_mut()
                    .for_each(|end| *end = fork.min(*end));
                self.probe.ancestors.insert(self.probe.timeline, fork);
                self.probe.timeline += 1;
                self.write(1);
            }
            Event::Rewind(lost) => {
                let own = self.wal.len()
                    - self
                        .probe
                        .ancestors
                        .values()
                        .max()
                        .map_or(0, |fork| index(*fork));
                self.truncate(lost.min(own));
                self.write(lost + 1);
                self.has_rewound = true;
                self.whole_since = None;
            }
            Event::Restore => {
                self.truncate(usize::MAX);
                self.probe = Probe {
                    system: self.probe.system + 1,
                    timeline: 1,
                    ..Probe::default()
                };
                self.wal.clear();
                self.write(9);
                self.whole_since = None;
            }
            Event::GoBack(choice) => self.go_back(choice),
            Event::Archive(pieces) => self.archive(pieces),
            Event::Note => self.noted = self.status.clone(),
            Event::NewLeader => self.status = self.noted.clone(),
            Event::Base => self.base(),
            Event::Expire => {
                for (archive, object) in self.catalog().expired(self.now.before(WINDOW)) {
                    self.objects.remove(&archive.path(&object));
                }
            }
            Event::Lose(number) => {
                let name = self
                    .objects
                    .keys()
                    .nth(number % self.objects.len().max(1))
                    .cloned();
                // A check is the only record of its times, and its loss leaves no trace.
                let is_check = |name: &String| name.rsplit('.').next() == Some("check");
                name.filter(|name| !is_check(name))
                    .map(|name| self.objects.remove(&name));
                self.whole_since = None;
            }
        }
        if self.status.is_news_since(&self.noted) {
            self.noted = self.status.clone();
        }
        self.truth.insert(self.now, self.wal.clone());
    }

    fn go_back(&mut self, choice: usize) {
        let catalog = self.catalog();
        let reachable = self.truth.iter().filter_map(|(time, truth)| {
            let recovery = catalog.recovery(Target::Time(*time)).ok()?;
            let has_stop = recovery
                .history
                .is_none_or(|fork| index(fork.position) < truth.len());
            let is_true = self.assemble(&recovery)?.starts_with(truth);
            (has_stop && is_true).then(|| (recovery, truth.clone()))
        });
        let reachable = Vec::from_iter(reachable);
        let Some((recovery, wal)) = reachable.get(choice % reachable.len().max(1)) else {
            return;
        };
        // The stop of the replaced database waits for its last WAL.
        self.archive(usize::MAX);
        self.truth.insert(self.now, self.wal.clone());
        self.now = self.now.after(Duration::from_secs(2));
        self.truncate(usize::MAX);
        let (parent, fork) = (recovery.pieces.last().unwrap().timeline, wal.len() as u64);
        self.wal.clone_from(wal);
        self.write(1);
        let timeline = self.catalog().last_timeline().max(self.probe.timeline) + 1;
        self.probe.ancestors = [(parent, fork * UNIT)].into();
        self.probe.timeline = timeline;
        self.probe.origin = Some(Origin {
            timeline,
            end: (fork + 1) * UNIT,
            parent: recovery.archive.started,
            begun: recovery.base.begun,
            replayed_at: self.now,
            serves_since: self.now,
        });
        for _ in 0..2 {
            self.archive(usize::MAX);
        }
        self.whole_since = Some(self.now);
    }

    fn begin(&mut self, probe: &Probe) -> WalCursor {
        let begun = probe.begin(Timestamp(0), self.now);
        let Some(heir) = self.status.inheritance(probe, &begun) else {
            return begun;
        };
        for object in [Object::History(heir.history.0)]
            .iter()
            .chain(&heir.objects)
        {
            self.objects.insert(heir.archive.path(object), Vec::new());
        }
        heir.cursor
    }

    fn write(&mut self, units: usize) {
        self.wal.extend((self.written + 1..).take(units));
        self.written += units as u64;
    }

    /// A failover keeps the WAL since the last fork, because a standby has had to follow it.
    fn truncate(&mut self, lost: usize) {
        let least = self
            .probe
            .ancestors
            .values()
            .max()
            .map_or(8, |fork| index(*fork) + 1);
        let length = self
            .wal
            .len()
            .saturating_sub(lost)
            .max(least.min(self.wal.len()));
        let had_more = self
            .truth
            .iter()
            .filter(|(_, wal)| wal.len() > length || lost == usize::MAX);
        let archived = self.noted.cursor.as_ref().map(|cursor| cursor.time);
        self.discarded.extend(
            had_more
                .map(|(time, _)| *time)
                .filter(|time| Some(*time) > archived),
        );
        if self
            .catalog()
            .archives
            .values()
            .flatten()
            .any(|object| matches!(object, Object::Marker(base) if index(base.end) > length))
        {
            self.whole_since = None;
        }
        self.wal.truncate(length);
    }

    fn look(&self) -> Probe {
        let flushed = self.wal.len() as u64 * UNIT;
        let (complete_at, read_at, segment_bytes) = (self.now, self.now, SEGMENT);
        let mut probe = Probe {
            flushed,
            complete_at,
            read_at,
            segment_bytes,
            ..self.probe.clone()
        };
        let archive = ArchiveId {
            started: Timestamp(0),
            data: Timestamp(0),
            segment_bytes,
        };
        let last = flushed / SEGMENT;
        let kept = (last.saturating_sub(KEPT)..=last).map(|number| number * SEGMENT);
        probe.files = kept
            .map(|start| probe.span(archive, start, start).file)
            .collect();
        probe
    }

    fn archive(&mut self, pieces: usize) {
        let probe = self.look();
        let mut cursor = self
            .status
            .cursor
            .clone()
            .unwrap_or_else(|| self.begin(&probe));
        let archive = ArchiveId::parse(&cursor.archive).unwrap();
        let anchor = probe
            .anchor(archive, &cursor)
            .and_then(|_| self.wal.get(index(cursor.anchor_start)));
        let transfers = match probe.transfers(archive, &cursor) {
            Ok(_)
                if anchor
                    .is_some_and(|unit| checksum(&unit.to_le_bytes()) != cursor.anchor_sum) =>
            {
                Err(Discontinuity::OtherHistory)
            }
            planned => planned,
        };
        let Ok(transfers) = transfers else {
            self.objects
                .insert(archive.path(&Object::Piece(cursor.check())), Vec::new());
            self.status.close(transfers.unwrap_err().gap(), self.now);
            self.whole_since = None;
            return;
        };
        if transfers.is_empty() {
            cursor.time = self.now;
        }
        for Transfer { piece, history } in transfers.into_iter().take(pieces) {
            if history.is_some() {
                self.objects
                    .insert(archive.path(&Object::Piece(cursor.check())), Vec::new());
            }
            self.objects.extend(
                history.map(|(fork, _)| (archive.path(&Object::History(fork)), Vec::new())),
            );
            let units = self.wal[index(piece.start)..index(piece.end)].to_vec();
            cursor = cursor.after(&piece, &units[units.len() - 1].to_le_bytes(), piece.end);
            self.objects
                .insert(archive.path(&Object::Piece(piece)), units);
        }
        self.status.advance(cursor);
    }

    fn base(&mut self) {
        self.archive(usize::MAX);
        let Some(cursor) = self.status.cursor.clone() else {
            return;
        };
        let (archive, start) = (
            ArchiveId::parse(&cursor.archive).unwrap(),
            self.look().flushed.next_multiple_of(SEGMENT),
        );
        self.now = self.now.after(Duration::from_secs(1));
        self.write(index(start + SEGMENT) - self.wal.len());
        self.archive(usize::MAX);
        let (begun, time, end, timeline) =
            (self.now, self.now, start + SEGMENT, self.probe.timeline);
        let base = Base {
            begun,
            timeline,
            start,
            end,
            time,
            image: 0,
        };
        self.objects.insert(
            archive.path(&Object::Files(begun)),
            self.wal[..index(start)].to_vec(),
        );
        self.objects
            .insert(archive.path(&Object::Marker(base)), Vec::new());
        let (catalog, cursor) = (self.catalog(), self.status.cursor.clone().unwrap());
        self.status.observe(&catalog, &cursor, self.now);
        assert!(
            self.status.has_base,
            "a new base does not lead to the cursor"
        );
        self.noted = self.status.clone();
        self.whole_since.get_or_insert(self.now);
    }

    fn catalog(&self) -> Catalog {
        let mut catalog = Catalog::new(self.objects.keys().map(|name| Entry {
            name: name.clone(),
            bytes: 0,
        }));
        self.status
            .cursor
            .iter()
            .for_each(|cursor| catalog.add_check(cursor));
        catalog
    }

    /// `None` if overlapping pieces differ, which fails a replay.
    fn assemble(&self, recovery: &Recovery) -> Option<Vec<u64>> {
        let content = |object| &self.objects[&recovery.home(&object).path(&object)];
        let mut wal = content(Object::Files(recovery.base.begun)).clone();
        for piece in &recovery.whole().pieces {
            let (known, new) =
                content(Object::Piece(*piece)).split_at(wal.len() - index(piece.start));
            wal.ends_with(known).then(|| wal.extend(new))?;
        }
        Some(wal)
    }

    fn check(&self) {
        let catalog = self.catalog();
        let (ranges, checked) = (
            catalog.ranges(),
            self.status.cursor.as_ref().map(|cursor| cursor.time),
        );
        for (&time, truth) in &self.truth {
            let recovery = catalog.recovery(Target::Time(time));
            let is_listed = ranges
                .iter()
                .any(|range| (range.from..=range.to).contains(&time));
            assert_eq!(recovery.is_ok(), is_listed, "{time} in {ranges:?}");
            let is_promised = self.whole_since.is_some_and(|since| since <= time)
                && time >= self.now.before(WINDOW)
                && Some(time) <= checked;
            assert!(is_listed || !is_promised, "{time} is not in {ranges:?}");
            if let Some(recovery) = recovery.ok().filter(|_| !self.discarded.contains(&time)) {
                assert!(
                    self.assemble(&recovery)
                        .map_or(self.has_rewound, |wal| wal.starts_with(truth)),
                    "the WAL of {time} differs: {recovery:?}"
                );
            }
        }
    }
}

fn event() -> impl Strategy<Value = Event> {
    prop_oneof![
        12 => (1..14_usize).prop_map(Event::Write),
        14 => (1..5_usize).prop_map(Event::Archive),
        4 => Just(Event::Base),
        4 => (0..4_usize).prop_map(Event::Failover),
        3 => (0..99_usize).prop_map(Event::GoBack),
        2 => Just(Event::Note),
        2 => Just(Event::NewLeader),
        3 => Just(Event::Expire),
        1 => prop_oneof![(1..4_usize).prop_map(Event::Rewind), Just(Event::Restore), (0..99_usize).prop_map(Event::Lose)],
    ]
}

fn simulate(cases: u32) {
    proptest!(ProptestConfig::with_cases(cases), |(events in proptest::collection::vec(event(), 1..50))| {
        let mut world = World { now: Timestamp(1_800_000_000_000), ..World::default() };
        for event in [Event::Restore, Event::Base].into_iter().chain(events) {
            world.play(event);
            world.check();
        }
    });
}

#[test]
fn each_reachable_time_has_the_wal_of_that_time() {
    simulate(48);
}

#[test]
fn slow_each_reachable_time_has_the_wal_of_that_time_in_many_more_histories() {
    simulate(2_000);
}
