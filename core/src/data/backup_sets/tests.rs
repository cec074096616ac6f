use super::*;

const DAY_MS: u64 = 86_400_000;

fn cluster(number: u128) -> ClusterId {
    ClusterId::from_random(number)
}

fn prefix() -> Location {
    "s3://shop/prod".parse().unwrap()
}

/// Each set is a cluster, a day and its items: `m` and `i` for the markers, `v` for a volume, `c` for the cluster.
fn stored(sets: &[(u128, u64, &str)]) -> Vec<Location> {
    let item = |letter| match letter {
        'm' => Item::Marker,
        'i' => Item::Incomplete,
        'v' => Item::Volume("data".to_owned()),
        _ => Item::Cluster,
    };
    let mut stored = Vec::new();
    for &(number, day, items) in sets {
        let set = set_location(&prefix(), &cluster(number), Timestamp(day * DAY_MS));
        stored.extend(items.chars().map(|letter| set.join(&item(letter).name())));
    }
    stored
}

fn found(listed: &Location, stored: &[Location]) -> Vec<BackupSet> {
    let above = listed.join("");
    let names = stored
        .iter()
        .filter_map(|one| one.name().strip_prefix(above.name()));
    let entries = names.map(|name| Entry {
        name: name.to_owned(),
        bytes: 1,
    });
    sets(listed, &entries.collect::<Vec<_>>())
}

#[test]
fn a_command_makes_a_set_unless_the_user_names_a_file() {
    let now = Timestamp(1_764_385_208_001);
    let target =
        |given: &str| target(&given.parse().unwrap(), &cluster(1), now, &Item::Cluster).to_string();
    let expected = format!("s3://shop/{}/20251129T030008Z/cluster.backup", cluster(1));
    assert_eq!(target("s3://shop"), expected);
    assert_eq!(target("s3://shop/a.backup"), "s3://shop/a.backup");
    assert_eq!(target("/tmp/a"), "/tmp/a");
}

#[test]
fn the_newest_is_found_from_a_prefix_a_cluster_or_a_set() {
    let stored = stored(&[(1, 1, "mvc"), (1, 2, "mvc"), (1, 3, "mv")]);
    let day = |listed: &Location, item: Item| {
        let sets = found(listed, &stored);
        let set = newest(listed, &sets, &item, None).ok()?;
        assert!(stored.contains(&set.location.join(&item.name())));
        Some(set.time.0 / DAY_MS)
    };
    assert_eq!(day(&prefix(), Item::Cluster), Some(2));
    assert_eq!(day(&prefix(), Item::Volume("data".to_owned())), Some(3));
    assert_eq!(day(&prefix(), Item::Volume("other".to_owned())), None);
    assert_eq!(
        day(&prefix().join(cluster(1).as_str()), Item::Cluster),
        Some(2)
    );
    let first = set_location(&prefix(), &cluster(1), Timestamp(DAY_MS));
    assert_eq!(day(&first, Item::Cluster), Some(1));
    // The sets of `prod` do not belong to a cluster that uses the whole bucket.
    assert_eq!(day(&"s3://shop".parse().unwrap(), Item::Cluster), None);
}

#[test]
fn among_several_clusters_only_the_own_one_is_chosen() {
    let sets = found(&prefix(), &stored(&[(1, 1, "c"), (2, 2, "c")]));
    let choose = |own: Option<&ClusterId>| {
        newest(&prefix(), &sets, &Item::Cluster, own).map(|set| set.time.0 / DAY_MS)
    };
    assert_eq!(choose(Some(&cluster(1))), Ok(1));
    let expected = format!(
        "s3://shop/prod has backups of several clusters: \
         specify one of these locations: s3://shop/prod/{}, s3://shop/prod/{}",
        cluster(1),
        cluster(2)
    );
    assert_eq!(choose(None).unwrap_err().to_string(), expected);
    assert!(choose(Some(&cluster(3))).is_err());
}

#[test]
fn other_objects_are_no_sets() {
    let names = [
        "cluster.backup",
        "a/latest/cluster.backup",
        "a/20261399T000000Z/cluster.backup",
        "a/2026ü226T031500Z/cluster.backup",
        "a/20261226T031500Z/notes.txt",
        "a/20261226T031500Z/volumes/data.tar",
    ];
    assert_eq!(found(&prefix(), &names.map(|name| prefix().join(name))), []);
}

#[test]
fn only_earlier_sets_of_this_leader_expire_and_only_after_a_success() {
    let sets = [
        (2, 0, "mvc"),
        (1, 1, "c"),
        (1, 2, "mvc"),
        (1, 3, "mvc"),
        (1, 4, "mv"),
        (1, 5, "mvc"),
        (1, 6, "m"),
    ];
    let sets = found(&prefix(), &stored(&sets));
    let days = |good: u64, keep| {
        let expired = expired(&sets, &cluster(1), Timestamp(good * DAY_MS), keep);
        Vec::from_iter(expired.iter().map(|set| set.time.0 / DAY_MS))
    };
    assert_eq!(days(5, 1), [2, 3, 4]);
    assert_eq!(days(5, 2), [2]);
    assert!(days(5, 9).is_empty());
    assert!(days(6, 1).is_empty());
    assert!(days(7, 1).is_empty());
}

#[test]
fn the_last_backup_of_a_volume_stays() {
    let sets = [(1, 1, "mvc"), (1, 2, "mvc"), (1, 3, "mc"), (1, 4, "mc")];
    let sets = found(&prefix(), &stored(&sets));
    let expired = expired(&sets, &cluster(1), Timestamp(4 * DAY_MS), 1);
    assert_eq!(expired, [&sets[0], &sets[2]]);
}

#[test]
fn a_set_without_a_volume_restores_the_cluster_and_replaces_no_other_set() {
    let sets = [(1, 1, "mvc"), (1, 2, "mic"), (1, 3, "mvc"), (1, 4, "mic")];
    let sets = found(&prefix(), &stored(&sets));
    let newest = |item| newest(&prefix(), &sets, &item, None);
    assert_eq!(newest(Item::Cluster), Ok(&sets[3]));
    assert_eq!(newest(Item::Volume("data".to_owned())), Ok(&sets[2]));
    let expired = |day: u64| expired(&sets, &cluster(1), Timestamp(day * DAY_MS), 2);
    assert!(expired(4).is_empty());
    assert_eq!(expired(3), [&sets[1]]);
}

#[test]
fn first_backups_push_no_set_out_and_a_tested_dump_is_spared() {
    let mut stored = stored(&[
        (1, 1, "mvc"),
        (1, 2, "mvc"),
        (1, 3, "mv"),
        (1, 4, "mv"),
        (1, 5, "mvc"),
    ]);
    let day = |number| Timestamp(number * DAY_MS);
    for (number, item) in [
        (3, Item::NewVolumes),
        (4, Item::NewVolumes),
        (5, Item::Unprotected),
    ] {
        stored.push(set_location(&prefix(), &cluster(1), day(number)).join(&item.name()));
    }
    let sets = found(&prefix(), &stored);
    let mut removed = removals(&sets, &cluster(1), day(5), 2, &BTreeSet::new());
    assert_eq!(removed, sets[..1]);
    spare(&mut removed, "data", day(1));
    assert_eq!(Vec::from_iter(removed[0].items.keys()), [&Item::Cluster]);
    assert_eq!(expired(&sets, &cluster(1), day(5), 1).len(), 4);
}
