//! Bases, and retention while a volume fails.

use super::*;

const DAY_MS: u64 = 86_400_000;

/// The objects below a prefix.
#[derive(Default)]
struct Bucket(Vec<Entry>);

fn cluster() -> ClusterId {
    ClusterId::from_random(1)
}

impl Bucket {
    fn sets(&self) -> Vec<BackupSet> {
        sets(&"s3://shop".parse().unwrap(), &self.0)
    }

    /// Makes a set of live backups, of which two are kept. A capital letter is a volume that gets a full backup, `!` a
    /// volume that fails, and `?` lets the verification of `b` fail.
    fn day(&mut self, day: u64, volumes: &str, restored: u64) {
        let (time, data) = (Timestamp(day * DAY_MS), Timestamp(1));
        let mut items = vec![(Item::Marker, 1), (Item::Cluster, 1)];
        items.extend(volumes.contains('!').then_some((Item::Incomplete, 1)));
        for letter in volumes.chars().filter(char::is_ascii_alphabetic) {
            let name = letter.to_ascii_lowercase().to_string();
            let (first, stored) = match choose_base(&self.sets(), &name, data, time)
                .filter(|_| letter.is_lowercase())
            {
                Some(base) => (Item::Base(name.clone(), base.time), 1),
                None => (Item::Listing(name.clone()), restored),
            };
            let content = Item::Data(
                name.clone(),
                Content {
                    data,
                    is_dump: false,
                },
            );
            let size = Item::Size(name.clone(), BackupSize { stored, restored });
            items.extend([
                (first, 0),
                (content, 0),
                (size, 0),
                (Item::Volume(name), stored),
            ]);
        }
        let name = |time, item: &Item| format!("{}/{}/{}", cluster(), time_name(time), item.name());
        self.0.extend(items.iter().map(|(item, bytes)| Entry {
            name: name(time, item),
            bytes: *bytes,
        }));
        let unverified = BTreeSet::from_iter(volumes.contains('?').then(|| "b".to_owned()));
        for part in removals(&self.sets(), &cluster(), time, 2, &unverified) {
            self.0.retain(|entry| {
                part.items
                    .keys()
                    .all(|item| entry.name != name(part.time, item))
            });
        }
    }

    /// The day of each set, its volumes with the days of their bases, and a dot if it is complete.
    fn show(&self) -> String {
        let show = |set: &BackupSet| {
            let volumes = set.items.keys().filter_map(Item::volume).map(|name| {
                let base = set.bases().find(|(of, _)| *of == name);
                base.map_or(name.to_uppercase(), |(_, base)| {
                    format!("{name}{}", base.0 / DAY_MS)
                })
            });
            format!(
                "{}:{}{}",
                set.time.0 / DAY_MS,
                String::from_iter(volumes),
                if set.is_complete() { "." } else { "" }
            )
        };
        Vec::from_iter(self.sets().iter().map(show)).join(" ")
    }
}

#[track_caller]
fn check(days: &str, expected: &str) -> Bucket {
    let mut bucket = Bucket::default();
    days.split(' ')
        .zip(1..)
        .for_each(|(volumes, day)| bucket.day(day, volumes, 100));
    assert_eq!(bucket.show(), expected);
    bucket
}

#[test]
fn a_base_stays_while_it_is_needed_and_is_replaced_each_week() {
    check("a a a a a a a", "1:A 6:a1. 7:a1.");
    check("a a a a a a a a", "1:A 7:a1. 8:A.");
    check("a a a a a a a a a", "8:A. 9:a8.");
    // Bases in turn form no chain.
    check("ab aB Ab aB Ab ab ab", "4:B 5:A 6:a5b4. 7:a5b4.");
    // The last backup of a removed service.
    check("ab ab A a a", "1:AB 2:a1b1. 3:A 4:a3. 5:a3.");
}

#[test]
fn a_broken_volume_keeps_its_last_backup_and_the_others_expire() {
    check("AB AB A!", "1:AB. 2:AB. 3:A");
    check("AB AB A! A! A! A!", "2:AB. 5:A 6:A");
    check("Ab Ab A! A! A!", "1:B 2:Ab1. 4:A 5:A");
    check("AB AB A! A! A! AB AB", "6:AB. 7:AB.");
    check("A! A! A!", "2:A 3:A");
    check("B B ! ! !", "1:B. 2:B. 3: 4: 5:");
    check("AB AB? AB? AB?", "1:B 2:B 3:AB. 4:AB.");
    check("B B? B?", "1:B. 2:B. 3:B.");
}

#[test]
fn a_lost_or_cut_base_makes_its_sets_incomplete_and_the_next_backup_full() {
    for is_lost in [true, false] {
        let mut bucket = check("a a", "1:A. 2:a1.");
        let base = bucket
            .0
            .iter()
            .position(|entry| entry.name.ends_with("a.backup"))
            .unwrap();
        bucket.0[base].bytes -= 1;
        if is_lost {
            bucket.0.remove(base);
        }
        bucket.day(3, "a", 100);
        assert!(bucket.show().ends_with(" 2:a1 3:A."), "{}", bucket.show());
        let history = History::new(&bucket.sets(), cluster().as_str(), "a", None);
        assert!(history.all().all(|saved| saved.set.0 != 2 * DAY_MS));
    }
}

#[test]
fn shrinking_is_judged_by_the_restored_size() {
    let larger = |bucket: &Bucket| {
        let history = History::new(&bucket.sets(), cluster().as_str(), "a", None);
        history
            .larger_than(history.candidates()[0])
            .map(|saved| saved.set.0 / DAY_MS)
    };
    let mut bucket = check("a a", "1:A. 2:a1.");
    assert_eq!(larger(&bucket), None);
    (3..6).for_each(|day| bucket.day(day, "A", 40));
    assert_eq!(
        (larger(&bucket), &*bucket.show()),
        (Some(2), "1:A 2:a1. 4:A. 5:A.")
    );
}

#[test]
fn a_difference_needs_the_same_data_and_at_most_half_of_the_bytes() {
    let sets = check("a", "1:A.").sets();
    assert_eq!(
        choose_base(&sets, "a", Timestamp(2), Timestamp(2 * DAY_MS)),
        None
    );
    let cases = [(50, 100), (51, 100), (0, 50), (0, 49)];
    assert_eq!(
        cases.map(|(changed, same)| is_worth_difference(100, changed, same)),
        [true, false, true, false]
    );
}

#[test]
fn a_user_removes_a_set_unless_it_is_a_base_and_hears_of_last_backups() {
    let mut state = crate::testing::World::new(1).state;
    std::sync::Arc::make_mut(state.cluster.as_mut().unwrap()).id = cluster();
    let mut bucket = Bucket::default();
    bucket.day(1, "AB", 100);
    bucket.day(2, "aC", 100);
    bucket.day(3, "a", 100);
    let answer = |sets: &[BackupSet], position: usize| {
        let request = crate::losses::Request::RemoveBackupSet(sets, &sets[position]);
        let losses = crate::losses::assess(&state, request).map_err(|refusal| refusal.text)?;
        Ok::<_, String>(Vec::from_iter(losses.into_iter().map(|loss| loss.text)).join("\n"))
    };
    let mut sets = bucket.sets();
    let refusal = answer(&sets, 0).unwrap_err();
    assert!(
        refusal.contains("full backups: 19700103T000000Z, 19700104T000000Z;"),
        "{refusal}"
    );
    assert_eq!(
        answer(&sets, 1).unwrap(),
        "backup set 19700103T000000Z has the last backup of volume c, and there is no earlier one"
    );
    let last = ["the cluster", "volume a"].map(|what| {
        format!("backup set 19700104T000000Z has the last backup of {what}; the one before it is in 19700103T000000Z")
    });
    assert_eq!(answer(&sets, 2).unwrap(), last.join("\n"));
    sets[2].cluster = "other".to_owned();
    assert!(answer(&sets, 2).unwrap_err().contains("another cluster"));
}

#[test]
fn a_doubtful_backup_does_not_replace_the_one_that_a_user_removes() {
    let mut state = crate::testing::World::new(1).state;
    std::sync::Arc::make_mut(state.cluster.as_mut().unwrap()).id = cluster();
    for (restored, verifies, losses) in [(100, false, 0), (49, false, 1), (100, true, 1)] {
        let settings = crate::backup_schedule::Settings {
            destination: "s3://shop".parse().ok(),
            ..Default::default()
        };
        let mut schedule =
            crate::backup_schedule::configured(None, &settings, Timestamp(0)).unwrap();
        schedule.verifies = verifies;
        let state = state.clone().with_backup_schedule(Some(schedule));
        let mut bucket = Bucket::default();
        bucket.day(1, "A", 100);
        bucket.day(2, "A", restored);
        let sets = bucket.sets();
        let request = crate::losses::Request::RemoveBackupSet(&sets, &sets[0]);
        let found = crate::losses::assess(&state, request).unwrap();
        assert_eq!(found.len(), losses, "{restored} {verifies}");
    }
}
