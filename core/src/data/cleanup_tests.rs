use super::*;
use crate::model::{Digest, DiskUser, Mount, MountKind, TaskState};
use crate::testing::{World, node_id, spec, volume};

fn set(words: &str) -> BTreeSet<String> {
    words.split_whitespace().map(str::to_owned).collect()
}

#[test]
fn tasks_and_the_way_back_need_images() {
    let mut world = World::new(1);
    let mut web = spec("web", 1);
    "v1".clone_into(&mut web.task.containers[0].image);
    world.create(1, web);
    world.settle();
    world.run_all();
    world.settle();
    let old = world.members()[0].id.clone();
    world.update(1, |it| "v2".clone_into(&mut it.task.containers[0].image));
    let check = |world: &World, node, asked, here, later| {
        let found = needs(&world.state, &node_id(node), &set(asked));
        assert_eq!((found.here, found.later), (set(here), set(later)));
    };
    check(&world, 1, "v0 v1 v2", "v1", "v1 v2");
    check(&world, 2, "v0 v1 v2", "", "v1 v2");
    check(&world, 1, "v2", "", "v2");
    world.report(&old, TaskState::Failed);
    check(&world, 1, "v0 v1 v2", "", "v1 v2");
}

#[test]
fn a_service_needs_its_stored_directories() {
    let digest = Digest([7; 32]);
    let mut web = spec("web", 0);
    web.task.containers[0].mounts.push(Mount {
        kind: MountKind::Bind,
        read_only: true,
        ..volume(&digest.to_string())
    });
    assert_eq!(web.task.blobs(), [digest]);
    let asked = set(&digest.to_string());
    assert!(references(&web.task).any(|it| asked.contains(it)));
    assert_eq!(web.validate(), Ok(()));
    web.task.containers[0].mounts[0].read_only = false;
    assert!(web.validate().is_err() && web.task.blobs().is_empty());
}

/// Plays rounds. Each has its second, the unused items, and those that are needed here and later. An item with `!` is
/// on a short disk. Returns the removals of each round.
fn play(rounds: &[(u64, &str, &str, &str)]) -> Vec<String> {
    let mut waiting = Waiting::default();
    let item = |word: &str| Unused {
        id: word.trim_end_matches('!').to_owned(),
        references: set(&word.trim_end_matches('!').replace('+', " ")),
        is_short: word.ends_with('!'),
    };
    let rounds = rounds.iter().map(|&(second, unused, here, later)| {
        let unused: Vec<_> = unused.split_whitespace().map(item).collect();
        let (here, later) = (set(here), set(later));
        let now = Duration::from_secs(second);
        waiting.due(&unused, &Needs { here, later }, now).join(" ")
    });
    rounds.collect()
}

#[test]
fn an_item_goes_two_minutes_after_its_last_use() {
    let due = play(&[
        (0, "a b c d e+f", "", "f"),
        (30, "a b c e+f", "b", "c f"),
        (119, "a b c d e+f", "", "f"),
        (120, "a b c d e+f", "", "f"),
        (238, "b c d e+f", "", "f"),
        (239, "b c d e+f", "", "f"),
    ]);
    assert_eq!(due, ["", "", "", "a", "", "b c d"]);
}

#[test]
fn a_short_disk_keeps_only_what_its_tasks_need() {
    let due = play(&[
        (0, "c", "", "c"),
        (30, "a! b! c! d! e! f g", "a", "a b c f"),
        (32, "a! b! c! f g", "a", "a b c f"),
        (34, "a! b! f g", "a", "a b f"),
        (36, "a! f g", "a", "a f"),
    ]);
    assert_eq!(due, ["", "d e", "c", "b", ""]);
}

#[test]
fn small_disks_are_short_by_their_part_and_large_ones_by_bytes() {
    let check = |free_mib: u64, total_gib: u64| {
        is_short(&DiskSpace {
            user: DiskUser::Engine,
            path: String::new(),
            free_bytes: free_mib << 20,
            total_bytes: total_gib << 30,
        })
    };
    assert!(check(1535, 10) && !check(1536, 10));
    assert!(check(10_239, 1000) && !check(10_240, 1000));
    assert!(!check(0, 0));
}

#[test]
fn any_other_name_makes_an_image_the_users() {
    let digest = format!("@sha256:{}", "0".repeat(64));
    for (own, names, expected) in [
        ("nginx:1@", "nginx@", false),
        ("nginx:1@", "nginx:1@ nginx@", false),
        ("docker.io/library/nginx", "nginx:latest nginx@", false),
        ("nginx:1 other/web:2", "nginx:1 other/web:2", false),
        ("nginx:1", "", false),
        ("nginx:1@", "nginx:1 nginx@", true),
        ("nginx:1", "nginx:1 nginx:mine", true),
        ("nginx:1", "nginx:1 mirror.example/nginx@", true),
        ("nginx:1", "not/A:name", true),
    ] {
        let [own, names] = [own, names].map(|words| set(&words.replace('@', &digest)));
        let found = is_adopted(names.iter().map(String::as_str), &own);
        assert_eq!(found, expected, "{own:?} {names:?}");
    }
}
