use proptest::prelude::*;

use super::*;
use crate::backup_schedule::{Settings, configured};
use crate::backup_sets::{removals, set_location, sets};
use crate::model::ClusterId;

const HOUR: Duration = Duration::from_secs(3600);
const FIRST: Writer = Writer(Timestamp(0));
const RESTORED: Writer = Writer(Timestamp(minute(100).0 + 500));

const fn minute(number: u64) -> Timestamp {
    Timestamp(number * 60_000)
}

fn entries(names: impl IntoIterator<Item = String>) -> Vec<Entry> {
    Vec::from_iter(names.into_iter().map(|name| Entry { name, bytes: 1 }))
}

/// A destination that keeps two hourly sets.
struct Destination {
    schedule: BackupSchedule,
    objects: BTreeSet<String>,
}

impl Destination {
    fn new() -> Self {
        let settings = Settings {
            destination: "s3://shop".parse().ok(),
            interval: Some(HOUR),
            keep: Some(2),
            ..Settings::default()
        };
        let schedule = configured(None, &settings, minute(0)).unwrap();
        Self {
            schedule,
            objects: BTreeSet::new(),
        }
    }

    fn sets(&self) -> Vec<BackupSet> {
        sets(&self.schedule.destination, &entries(self.objects.clone()))
    }

    /// Makes a set, and returns the times of those that have expired.
    fn back_up(&mut self, writer: Writer, now: Timestamp) -> Vec<Timestamp> {
        let cluster = ClusterId::from_random(1);
        let set = set_location(&self.schedule.destination, &cluster, now);
        let claim = writer.is_recovered().then_some(Item::Writer(writer.0));
        let items = claim.into_iter().chain([Item::Marker, Item::Cluster]);
        self.objects
            .extend(items.map(|item| set.join(&item.name()).name().to_owned()));
        let mut sets = self.sets();
        writer.disown_foreign(&mut sets);
        writer.spare_inherited(&mut sets, &self.schedule, now);
        let expired = removals(&sets, &cluster, now, self.schedule.keep, &BTreeSet::new());
        for set in &expired {
            for item in set.items.keys() {
                assert!(self.objects.remove(set.location.join(&item.name()).name()));
            }
        }
        Vec::from_iter(expired.iter().map(|set| set.time))
    }
}

proptest! {
    #[test]
    fn each_writer_keeps_its_own_number_of_sets(turns in prop::collection::vec((0..3usize, 1..200u64), 1..30)) {
        let writers = [FIRST, RESTORED, Writer(Timestamp(RESTORED.0.0 + 1))];
        let (mut destination, mut now, mut made) = (Destination::new(), 100, [const { Vec::new() }; 3]);
        for (index, minutes) in turns {
            now += minutes;
            let expired = destination.back_up(writers[index], minute(now));
            prop_assert!(expired.iter().all(|time| made[index].contains(time)));
            made[index].push(minute(now));
        }
        let expected: usize = made.iter().map(|times| times.len().min(2)).sum();
        prop_assert_eq!(destination.sets().len(), expected);
    }
}

#[test]
fn inherited_sets_expire_by_age() {
    let mut destination = Destination::new();
    for time in [30, 90] {
        destination.back_up(FIRST, minute(time));
    }
    let mut expired = |time| {
        Vec::from_iter(
            destination
                .back_up(RESTORED, minute(time))
                .iter()
                .map(|set| set.0 / 60_000),
        )
    };
    assert_eq!(
        [101, 102, 103].map(&mut expired),
        [vec![], vec![], vec![101]]
    );
    assert_eq!([160, 220].map(&mut expired), [vec![102, 30], vec![103, 90]]);
}

#[test]
fn no_writer_continues_the_set_of_another() {
    let mut destination = Destination::new();
    destination.back_up(FIRST, minute(101));
    destination.back_up(RESTORED, minute(102));
    let may =
        |set: &BackupSet| [FIRST, RESTORED].map(|writer| writer.may_write(set.time, Some(set)));
    assert_eq!(
        Vec::from_iter(destination.sets().iter().map(may)),
        [[true, false], [false, true]]
    );
    assert_eq!(
        [99, 100].map(|time| RESTORED.may_write(minute(time), None)),
        [false, true]
    );
}

#[test]
fn two_writers_see_each_other_until_one_stops() {
    let mut signs = Vec::new();
    let mut look = |own: Writer, time| {
        let (writers, now) = (Writers::new(&entries(signs.clone())), minute(time));
        signs.extend(writers.awaits_sign(own).then(|| own.sign(now)));
        (
            writers.other_until(own, &[], HOUR, now).is_some(),
            writers.awaits_sign(own),
        )
    };
    assert_eq!(look(FIRST, 99), (false, false));
    assert_eq!(
        [100, 101].map(|time| look(RESTORED, time)),
        [(false, true), (false, false)]
    );
    for time in (105..150).step_by(5) {
        assert_eq!(
            [look(FIRST, time), look(RESTORED, time + 1)],
            [(true, true); 2]
        );
    }
    assert_eq!(
        [150, 155, 165].map(|time| look(FIRST, time)),
        [(true, true), (true, false), (false, false)]
    );
    assert_eq!(look(Writer(minute(151)), 151), (false, true));
}

#[test]
fn a_predecessor_without_signs_is_noticed_by_its_sets() {
    let (mut destination, writers) = (Destination::new(), Writers::default());
    for (time, expected) in [(90, None), (110, Some(minute(230)))] {
        destination.back_up(FIRST, minute(time));
        assert_eq!(
            writers.other_until(RESTORED, &destination.sets(), HOUR, minute(120)),
            expected
        );
    }
}

#[test]
fn an_archive_expires_through_its_last_writer_and_is_restored_by_the_heirs_of_its_first() {
    // The first cluster, the restored one, and a later restore of the first.
    let histories = [vec![], vec![RESTORED.0], vec![minute(900)]];
    // Its start, whether the restored cluster claims it, and its last piece.
    for (started, is_claimed, written, may_expire, is_in_history) in [
        (50, false, 99, [true, true], [true, true, true]),
        (50, false, 101, [true, false], [true, true, true]),
        (101, false, 102, [true, false], [true, false, true]),
        (50, true, 101, [false, true], [true, true, true]),
        (101, true, 102, [false, true], [false, true, false]),
    ] {
        let archive = ArchiveId {
            started: minute(started),
            data: minute(1),
            segment_bytes: 16 << 20,
        };
        let writers = Writers::new(&entries(is_claimed.then(|| RESTORED.claim("db", archive))));
        let expires =
            [FIRST, RESTORED].map(|own| writers.may_expire(own, "db", archive, minute(written)));
        let restores = histories
            .each_ref()
            .map(|recoveries| writers.is_in_history(recoveries, "db", archive));
        assert_eq!(
            (expires, restores),
            (may_expire, is_in_history),
            "{started} {written}"
        );
    }
}
