use std::collections::BTreeSet;

use super::backups::*;
use super::*;
use crate::backup_sets::{self, Entry};
use crate::model::{Location, SavedBlobs, Timestamp};
use crate::random::Random;
use crate::restore;

fn digests(numbers: &[u8]) -> BTreeSet<Digest> {
    numbers.iter().map(|it| Digest([*it; 32])).collect()
}

fn supply(saved: &[u8], sent: &[u8]) -> Supply {
    let folder = SavedBlobs {
        folder: "/layers".to_owned(),
        digests: digests(saved).into_iter().collect(),
    };
    Supply {
        folders: vec![folder],
        sent: digests(sent),
    }
}

/// Version 1 is history, 2 runs, and 3 was only pushed.
fn shop() -> World {
    let mut world = World::new(1);
    for version in 1..=3 {
        push(&mut world, &format!("shop:{version}"), version);
    }
    deploy(&mut world, "shop:1");
    deploy(&mut world, "shop:2");
    keep(&mut world);
    world
}

#[test]
fn a_backup_finds_its_layers() {
    let id = shop().state.cluster().unwrap().id.clone();
    for prefix in ["s3://shop", "s3://shop/a/b", "/mnt"] {
        let prefix: Location = prefix.parse().unwrap();
        let set = backup_sets::set_location(&prefix, &id, Timestamp(0));
        let expected = (layers(&prefix, &id), Some(set.join("images")));
        assert_eq!(places_of(&set.join("cluster.backup"), &id), expected);
        let expected = (prefix.join("cluster.backup.images"), None);
        assert_eq!(places_of(&prefix.join("cluster.backup"), &id), expected);
    }
}

#[test]
fn no_part_of_an_index_is_an_index() {
    let wanted = to_save(&shop().state);
    let text = index(&wanted);
    assert_eq!(read_index(&text), Some(Vec::from_iter(digests(&[0, 1, 2]))));
    assert!((0..text.len()).all(|end| read_index(&text[..end]).is_none()));
}

#[test]
fn a_sweep_asks_every_index_and_needs_the_new_set() {
    let layer = |number| format!("layers/{}", Digest([number; 32]).hex());
    let (kept, free) = (layer(1), layer(9));
    let indexes = ["19700101T000005Z/images", "renamed/images"];
    let names = [
        "19700101T000001Z/cluster.backup",
        "layers/notes",
        &kept,
        &free,
    ];
    let entry = |name: &&str| Entry {
        name: name.to_string(),
        bytes: 1,
    };
    let entries = Vec::from_iter(names.iter().chain(&indexes).map(entry));
    let sets = backup_sets::sets(&"/mnt/id".parse().unwrap(), &entries);
    let swept = |good| to_sweep(&shop().state, &entries, &sets, Timestamp(good));
    assert_eq!(swept(1000).0, digests(&[9]));
    assert_eq!(swept(1000).1, indexes);
    assert_eq!(swept(5000).0, digests(&[]));
}

#[test]
fn the_image_of_a_former_base_outlasts_a_prune() {
    let mut world = shop();
    world.ok(Command::RemoveService { id: service_id(1) });
    world.ok(Command::DeleteService { id: service_id(1) });
    world.propose(vec![ImageChange::Put {
        name: "swarmlet-base:2".to_owned(),
        content: content(2),
        built_by: None,
    }]);
    world.propose(prune(&world.state).changes);
    keep(&mut world);
    let names = Vec::from_iter(world.state.images().map(|image| image.name.as_str()));
    assert_eq!(names, ["swarmlet-base:2"]);
    assert!(content(2).blobs().all(|it| world.state.blob(&it).is_some()));
}

#[test]
fn a_pruned_image_returns_with_its_name_or_the_plan_says_so() {
    let mut world = shop();
    let backup = world.state.clone();
    world.ok(Command::RemoveService { id: service_id(1) });
    world.ok(Command::DeleteService { id: service_id(1) });
    world.propose(prune(&world.state).changes);
    keep(&mut world);
    let plan = |supply| restore::plan(&world.state, &backup, &supply, &mut Random::new(1)).unwrap();
    assert!(plan(supply(&[0], &[])).changes[1].starts_with("not restore image shop:2 of"));
    assert_eq!(plan(supply(&[], &[0, 2])).changes, ["create service web"]);
    let plan = plan(supply(&[0, 1, 2], &[]));
    assert_eq!(plan.changes[1], "restore image shop:2 of service web");
    world.propose(plan.commands);
    keep(&mut world);
    assert!(
        problems(&world.state)[0].starts_with("image shop:2 has not been restored from /layers")
    );
    content(2).blobs().for_each(|it| spread(&mut world, it));
    assert!(problems(&world.state).is_empty());
    assert!(world.state.blobs().all(|it| it.saved_in.is_empty()));
}

#[test]
fn a_new_host_fetches_what_no_ready_node_has() {
    let mut world = shop();
    let lines = supply(&[0, 2], &[]).on_new_host(&mut world.state);
    assert_eq!(lines, ["restore image shop:2 of service web"]);
    let returns =
        |world: &World| [0, 1, 2].map(|it| returning(&world.state, &Digest([it; 32])).is_some());
    assert_eq!(returns(&world), [false; 3]);
    world.node_is(1, NodeState::Unknown);
    assert_eq!(returns(&world), [true, false, true]);
}

#[test]
fn every_problem_of_lost_images_has_a_remedy() {
    let mut world = shop();
    world.propose(corrections(&world.state, &world.state, &node_id(1), &[]));
    assert_eq!(problems(&world.state).len(), 2);
    push(&mut world, "shop:2", 2);
    world.propose(prune(&world.state).changes);
    assert!(world.state.image_named("shop:1").is_some());
    assert_eq!(problems(&world.state), [""; 0]);
}
