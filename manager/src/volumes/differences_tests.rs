//! Random trees are backed up for some weeks, with real files, sets and retention. Only the streams to a node are left out.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, SystemTime};

use proptest::prelude::*;
use swarmlet_archive::sealed::Writer;
use swarmlet_archive::tree::{Listing, LivePass, unpack};
use swarmlet_core::backup_sets::{
    BackupSize, Content, MARKER, choose_base, is_worth_difference, removals, set_location,
};
use swarmlet_core::model::ClusterId;

use super::*;

const VOLUMES: [&str; 2] = ["media", "docs"];

/// Each is about the paths `$a` and `$b`. Many are impossible, such as a file below a file.
const CHANGES: [&str; 10] = [
    "mkdir -p $a",
    "mkdir -p $a; echo $n >$a/b",
    "echo $n >>$a",
    "seq $n >$a",
    "rm -r $a",
    "mv -T $a $b",
    "ln -T $a $b",
    "ln -sT missing/$n $a",
    "chmod 750 $a",
    "touch -r $a time && printf ${n%%?} | dd of=$a conv=notrunc && touch -r time $a",
];

#[derive(Clone, Debug)]
enum Event {
    Nothing,
    /// The leader dies after so many objects were written or removed.
    Crash(usize),
    BrokenVolume,
    NewKey,
    LostBase,
}

struct Schedule {
    top: tempfile::TempDir,
    store: Store,
    key: Key,
    cluster: ClusterId,
    /// What each stored backup must restore.
    expected: BTreeMap<(Timestamp, &'static str), String>,
    /// The sets that the test has deleted behind the leader's back.
    lost: BTreeSet<Timestamp>,
}

fn shell(directory: &Path, script: &str) -> String {
    let output = Command::new("sh")
        .args(["-c", script])
        .current_dir(directory)
        .output();
    String::from_utf8(output.unwrap().stdout).unwrap()
}

fn describe(directory: &Path) -> String {
    shell(
        directory,
        r"find . -printf '%p %y %m %n %T@ %l\n' | sort; find . -type f -exec cksum {} + | sort",
    )
}

impl Schedule {
    fn path(&self, name: &str) -> PathBuf {
        self.top.path().join(name)
    }

    fn prefix(&self) -> Location {
        Location::Path(self.path("sets").display().to_string())
    }

    async fn sets(&self) -> Vec<BackupSet> {
        self.store.sets(&self.prefix()).await.unwrap()
    }

    /// The objects of a volume, in the order in which they are written.
    async fn objects(&self, name: &str, time: Timestamp) -> Vec<(Item, Vec<u8>)> {
        let (directory, name, data) = (self.path(name), name.to_owned(), Timestamp(1));
        let pass = LivePass {
            rest: Duration::ZERO,
            ..LivePass::default()
        };
        let mut header = Header {
            kind: Kind::Volume,
            cluster: String::new(),
            name: name.clone(),
            time: SystemTime::now(),
            labels: BTreeMap::new(),
        };
        let mut since = None;
        if let Some(set) = choose_base(&self.sets().await, &name, data, time)
            && let Ok((base, mut stored)) = Base::open(&self.store, set, &name, &self.key).await
        {
            let listing = blocking(move || Listing::read(&mut stored).map_err(failed))
                .await
                .unwrap();
            let found = pass.survey(&directory, Some(&listing)).unwrap();
            if is_worth_difference(listing.weight(), found.changed, found.unchanged) {
                base.mark(&mut header);
                since = Some((base.set, listing));
            }
        }
        let mut writer = Writer::new(Vec::new(), &self.key, &header).unwrap();
        let (report, first) = if let Some((base, listing)) = since {
            (
                pass.pack(&directory, Some(&listing), &mut writer).unwrap(),
                (Item::Base(name.clone(), base), Vec::new()),
            )
        } else {
            let (report, listing) = pass.pack_base(&directory, &mut writer).unwrap();
            let mut stored =
                Writer::new(Vec::new(), &self.key, &listing_header(&header, &self.key)).unwrap();
            listing.write(&mut stored).unwrap();
            (
                report,
                (Item::Listing(name.clone()), stored.finish().unwrap().0),
            )
        };
        let (backup, summary) = writer.finish().unwrap();
        vec![
            first,
            (
                Item::Data(
                    name.clone(),
                    Content {
                        data,
                        is_dump: false,
                    },
                ),
                Vec::new(),
            ),
            (
                Item::Size(
                    name.clone(),
                    BackupSize {
                        stored: summary.bytes,
                        restored: report.length,
                    },
                ),
                Vec::new(),
            ),
            (Item::Volume(name), backup),
        ]
    }

    async fn back_up(&mut self, time: Timestamp, event: &Event, keep: u32) {
        let mut objects = vec![(Item::Marker, MARKER.to_vec())];
        for name in VOLUMES {
            if matches!(event, Event::BrokenVolume) && name == "docs" {
                objects.push((Item::Incomplete, Vec::new()));
            } else {
                objects.extend(self.objects(name, time).await);
                self.expected
                    .insert((time, name), describe(&self.path(name)));
            }
        }
        let has_difference = objects
            .iter()
            .any(|(item, _)| matches!(item, Item::Base(..)));
        assert!(!(has_difference && matches!(event, Event::NewKey)));
        objects.push((Item::Cluster, Vec::new()));
        let mut steps = 0..if let Event::Crash(steps) = event {
            *steps
        } else {
            usize::MAX
        };
        let set = PathBuf::from(set_location(&self.prefix(), &self.cluster, time).name());
        fs::create_dir_all(set.join("volumes")).unwrap();
        for ((item, bytes), _) in objects.iter().zip(&mut steps) {
            fs::write(set.join(item.name()), bytes).unwrap();
        }
        for part in removals(
            &self.sets().await,
            &self.cluster,
            time,
            keep,
            &BTreeSet::new(),
        ) {
            for (item, _) in part.items.keys().rev().zip(&mut steps) {
                fs::remove_file(part.location.join(&item.name()).name()).unwrap();
            }
        }
    }

    /// Restores every backup that is left, and returns the number of differences among them.
    async fn check(&self) -> usize {
        let sets = self.sets().await;
        for set in &sets {
            for name in VOLUMES
                .into_iter()
                .filter(|&name| set.items.contains_key(&Item::Volume(name.to_owned())))
            {
                let place = set.location.join(&Item::Volume(name.to_owned()).name());
                let opened = open_stored(&self.store, &place, &self.key).await;
                if set
                    .bases()
                    .any(|(of, base)| of == name && self.lost.contains(&base))
                {
                    assert!(opened.is_err() && !set.is_complete(), "{place}");
                    continue;
                }
                let (opened, target) = (opened.unwrap(), tempfile::tempdir_in("/dev/shm").unwrap());
                let restored = blocking(move || {
                    unpack(opened.content, target.path())
                        .map(|_| describe(target.path()))
                        .map_err(failed)
                });
                assert_eq!(
                    restored.await.unwrap(),
                    self.expected[&(set.time, name)],
                    "{place}"
                );
            }
            assert_eq!(
                self.store.sets(&set.location).await.unwrap(),
                std::slice::from_ref(set)
            );
        }
        sets.iter().flat_map(BackupSet::bases).count()
    }
}

async fn play(days: &[(String, Event)], keep: u32, pause: Duration) {
    let mut schedule = Schedule {
        top: tempfile::tempdir_in("/var/tmp").unwrap(),
        store: Store::at("http://127.0.0.1:1", "unused", "unused"),
        key: Key::generate(),
        cluster: ClusterId::from_random(1),
        expected: BTreeMap::new(),
        lost: BTreeSet::new(),
    };
    shell(
        schedule.top.path(),
        "mkdir media docs; seq 90000 >media/large; seq 9000 >docs/large",
    );
    let mut differences = 0;
    for ((script, event), day) in days.iter().zip(1..) {
        shell(schedule.top.path(), script);
        tokio::time::sleep(pause).await;
        let sets = schedule.sets().await;
        match (event, sets.last().and_then(|set| set.bases().next())) {
            (Event::NewKey, _) => schedule.key = Key::generate().succeeding(&schedule.key),
            (Event::LostBase, Some((_, base))) => {
                swarmlet_removal::remove_tree(
                    set_location(&schedule.prefix(), &schedule.cluster, base).name(),
                )
                .unwrap();
                schedule.lost.insert(base);
            }
            _ => {}
        }
        schedule
            .back_up(Timestamp(day * 86_400_000), event, keep)
            .await;
        differences += schedule.check().await;
        let is_complete = schedule
            .sets()
            .await
            .last()
            .is_some_and(BackupSet::is_complete);
        assert!(is_complete || matches!(event, Event::Crash(_) | Event::BrokenVolume));
    }
    assert!(differences > 0);
}

fn days(count: usize) -> impl Strategy<Value = Vec<(String, Event)>> {
    const PATH: &str = r"(a|b|a\.x)(/[ab]){0,2}";
    let change = (
        "media|docs",
        PATH,
        PATH,
        10..3000,
        prop::sample::select(&CHANGES[..]),
    )
        .prop_map(|(top, from, to, number, change)| {
            format!("a={top}/{from} b={top}/{to} n={number}; {change}\n")
        });
    let event = prop_oneof![
        10 => Just(Event::Nothing),
        4 => (1..24_usize).prop_map(Event::Crash),
        3 => Just(Event::BrokenVolume),
        1 => Just(Event::NewKey),
        1 => Just(Event::LostBase),
    ];
    prop::collection::vec(
        (
            prop::collection::vec(change, 0..40).prop_map(String::from_iter),
            event,
        ),
        count,
    )
}

fn check(cases: u32, count: usize, pause: Duration) {
    let config = ProptestConfig {
        cases,
        max_shrink_iters: 0,
        ..ProptestConfig::default()
    };
    proptest!(config, |(days in days(count), keep in 1..4_u32)| {
        tokio::runtime::Runtime::new().unwrap().block_on(play(&days, keep, pause));
    });
}

#[test]
fn every_kept_set_restores_exactly() {
    check(1, 16, Duration::ZERO);
}

#[test]
fn slow_every_kept_set_restores_exactly() {
    check(12, 30, Duration::ZERO);
    // After this pause, files are compared by their times instead of their checksums.
    check(2, 20, Duration::from_secs(2));
}
