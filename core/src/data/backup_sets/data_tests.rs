//! Retention and choice among the backups of one volume.

use super::*;
use crate::model::{NodeId, Version, Volume};

fn second(number: u64) -> Timestamp {
    Timestamp(number * 1000)
}

fn cluster() -> ClusterId {
    ClusterId::from_random(1)
}

/// Complete sets, each as `TIME:CONTENT:SIZE`. The content is `dump-of-DATA`, `files-of-DATA`, or `old` for version 0.2.
fn listed(text: &str) -> Vec<BackupSet> {
    let mut entries = Vec::new();
    for set in text.split_whitespace() {
        let [time, content, size] = set.split(':').collect::<Vec<_>>()[..] else {
            panic!("{set}");
        };
        let time = time_name(second(time.parse().unwrap()));
        let mut add = |name: &str, bytes| {
            let name = format!("{}/{time}/{name}", cluster());
            entries.push(Entry { name, bytes });
        };
        add("cluster.backup", 1);
        add(
            "scheduled",
            if content == "old" {
                80
            } else {
                MARKER.len() as u64
            },
        );
        if !size.is_empty() {
            add(&format!("volumes/my.db.{content}000"), 0);
            add("volumes/my.db.backup", size.parse().unwrap());
        }
    }
    sets(&"s3://shop".parse().unwrap(), &entries)
}

/// The sets that stay if only one is to be kept, and retention runs after each.
fn kept(text: &str) -> Vec<u64> {
    let mut stored = Vec::new();
    for set in listed(text) {
        stored.push(set.clone());
        let gone = Vec::from_iter(
            expired(&stored, &cluster(), set.time, 1)
                .into_iter()
                .cloned(),
        );
        stored.retain(|it| !gone.contains(it));
    }
    stored.iter().map(|set| set.time.0 / 1000).collect()
}

fn history(text: &str, present: Option<u64>) -> History {
    let record = present.map(|data| Volume {
        name: "my.db".to_owned(),
        version: Version(1),
        created_at: second(data),
        node: NodeId::from_random(1),
        hostname: String::new(),
        is_per_node: false,
        identity: None,
        data_since: None,
        outdated_until: None,
        incomplete: None,
        is_partial_copy: false,
        filled_at: None,
        abandoned_copy: None,
        last_backup: None,
    });
    History::new(&listed(text), cluster().as_str(), "my.db", record.as_ref())
}

#[test]
fn the_last_backup_of_earlier_data_stays() {
    assert_eq!(
        kept("2:dump-of-1:9 3:dump-of-1:9 5:dump-of-4:9 6:dump-of-4:9"),
        [3, 6]
    );
    assert_eq!(kept("2:dump-of-1:9 5:dump-of-4:9 6:dump-of-1:9"), [5, 6]);
}

#[test]
fn the_last_set_of_the_earlier_version_stays() {
    assert_eq!(kept("2:old:9 3:old:9 4:dump-of-1:9 5:dump-of-1:9"), [3, 5]);
    assert_eq!(kept("2:old: 3:old: 4:: 5::"), [3, 5]);
}

#[test]
fn the_backup_before_a_shrunken_one_stays_until_they_have_grown_again() {
    let shrunken = "2:dump-of-1:100 3:dump-of-1:49 4:dump-of-1:49";
    assert_eq!(kept(shrunken), [2, 4]);
    assert_eq!(
        kept(&format!("{shrunken} 5:dump-of-1:50 6:dump-of-1:50")),
        [6]
    );
    assert_eq!(kept("2:dump-of-1:100 3:dump-of-1:50 4:dump-of-1:25"), [4]);
    assert_eq!(
        kept("2:dump-of-1:9 3:files-of-1:99 4:dump-of-1:1"),
        [2, 3, 4]
    );
    let history = history(shrunken, Some(1));
    assert_eq!(
        history.larger_than(history.candidates()[0]).unwrap().set,
        second(2)
    );
}

#[test]
fn a_user_chooses_between_data_and_a_cluster_takes_its_own() {
    #[track_caller]
    fn check(sets: &str, present: Option<u64>, for_user: &[u64], for_cluster: Option<u64>) {
        let (history, time) = (history(sets, present), |it: &Saved| it.set.0 / 1000);
        assert_eq!(
            Vec::from_iter(history.candidates().into_iter().map(time)),
            for_user
        );
        assert_eq!(history.of_present_data().map(time), for_cluster);
    }
    let lost = "2:dump-of-1:9 3:dump-of-1:9";
    check(lost, Some(1), &[3], Some(3));
    check(lost, None, &[3], None);
    check(lost, Some(4), &[3], None);
    let empty = format!("{lost} 5:dump-of-4:1");
    check(&empty, Some(4), &[5, 3], Some(5));
    check(&empty, None, &[5, 3], None);
    // The lost data was restored.
    check(&empty, Some(1), &[5, 3], Some(3));
    check(&format!("{empty} 6:dump-of-1:9"), Some(1), &[6], Some(6));
    // An upgrade alone raises no question.
    check("2:old:9 3:dump-of-1:9", Some(1), &[3], Some(3));
    check("2:old:9 3:dump-of-1:9", None, &[3], None);
    check("2:old:9", Some(4), &[2], Some(2));
    check("2:old:9 5:old:1", Some(4), &[5, 2], Some(5));
}
