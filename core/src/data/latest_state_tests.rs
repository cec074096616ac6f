use super::*;
use crate::backup_schedule::{self, Settings};
use crate::backup_sets::sets;
use crate::command::Command;
use crate::model::{
    Content, FileId, FileKind, FileSpec, GoodBackup, NetworkId, NetworkSpec, ServiceMode, TaskState,
};
use crate::testing::{World, spec};

const AT_ONCE: Option<Duration> = Some(Duration::ZERO);

fn prefix() -> Location {
    "s3://example-backups/prod".parse().unwrap()
}

fn world() -> World {
    let mut world = World::new(2);
    let settings = Settings {
        destination: Some(prefix()),
        ..Settings::default()
    };
    let schedule = backup_schedule::configured(None, &settings, world.now).unwrap();
    world.ok(backup_schedule::command(&world.state, Some(schedule)));
    world.ok(Command::CreateNetwork {
        id: NetworkId::from_random(1),
        spec: NetworkSpec {
            name: "back".to_owned(),
            ..NetworkSpec::default()
        },
    });
    world.create(1, spec("web", 2));
    let mut job = spec("job", 1);
    job.mode = ServiceMode::ReplicatedJob {
        max_concurrent: 1,
        total_completions: 1,
    };
    world.create(2, job);
    world.settle();
    world.run_all();
    world
}

#[track_caller]
fn check(change: impl FnOnce(&mut World), expected: Option<Duration>) {
    let mut world = world();
    let saved = world.state.clone();
    change(&mut world);
    world.settle();
    assert_eq!(delay(&saved, &world.state), expected);
}

fn end(world: &mut World, name: &str, state: TaskState) {
    let task = world
        .members()
        .into_iter()
        .find(|task| task.service_name == name);
    world.report(&task.unwrap().id, state);
}

#[test]
fn what_a_restore_would_miss_is_uploaded_at_once_and_a_scaling_later() {
    check(|_| {}, None);
    check(|world| end(world, "web", TaskState::Failed), None);
    check(|world| world.scale(1, 10), Some(MINOR_DELAY));
    let allocate = |world: &mut World| {
        let network = world.state.networks.values_mut().next().unwrap();
        Arc::make_mut(network).last = [10, 208, 0, 99].into();
    };
    check(allocate, None);
    check(|world| world.scale(1, 0), AT_ONCE);
    check(
        |world| world.update(1, |spec| spec.task.force_update += 1),
        AT_ONCE,
    );
    check(|world| world.create(3, spec("new", 1)), AT_ONCE);
    check(|world| end(world, "job", TaskState::Complete), AT_ONCE);
    check(|world| world.label(2, "disk", "fast"), AT_ONCE);
    let secret = Command::CreateFile {
        id: FileId::from_random(1),
        kind: FileKind::Secret,
        spec: FileSpec {
            name: "password".to_owned(),
            content: Content(b"sesame".to_vec()),
            ..FileSpec::default()
        },
        replace: true,
    };
    check(|world| world.ok(secret), AT_ONCE);
}

fn entries(names: &[&str]) -> Vec<Entry> {
    Vec::from_iter(names.iter().map(|&name| Entry {
        name: name.to_owned(),
        bytes: 1,
    }))
}

#[test]
fn a_new_host_takes_the_newest_state_and_a_running_cluster_its_last_set_or_its_origin() {
    let mut state = world().state;
    let own = prefix().join(state.cluster().unwrap().id.as_str());
    let chosen = |names: &[&str], running: Option<&State>| {
        let entries = entries(names);
        let stored = stored(&own, &entries, &sets(&own, &entries));
        let objects = candidates(&stored, running).into_iter();
        Vec::from_iter(objects.map(|state| state.object.clone()))
    };
    let [old_set, latest, new_set] = [
        "20270101T000000Z/cluster.backup",
        "state-0/20270101T120000Z.backup",
        "20270102T000000Z/cluster.backup",
    ];
    let both = [
        old_set,
        latest,
        "state-0/images",
        "x/y/state-0/20290101T000000Z.backup",
    ];
    assert_eq!(chosen(&both, None), [own.join(latest)]);
    assert_eq!(chosen(&[latest], None), [own.join(latest)]);
    assert_eq!(chosen(&[latest, new_set], None), [own.join(new_set)]);
    assert_eq!(chosen(&both, Some(&state)), [own.join(old_set)]);
    note_origin(&mut state, Some(&own.join(latest)));
    let later = "state-7/20270101T130000Z.backup";
    assert_eq!(
        chosen(&[old_set, latest, later], Some(&state)),
        [own.join(latest)]
    );
    assert_eq!(
        chosen(&[latest, new_set], Some(&state)),
        [own.join(new_set)]
    );
}

#[test]
fn only_states_that_no_restore_needs_are_removed() {
    let time = |name: &str| parse_time(name).unwrap();
    let mut state = world().state;
    let began = time("20270102T000000Z").0 + 500;
    Arc::make_mut(state.cluster.as_mut().unwrap()).incarnation = began;
    let own = |name: &str| format!("state-{began}/{name}.backup");
    let [old, previous, new] =
        ["20270103T000000Z", "20270104T000000Z", "20270110T000000Z"].map(own);
    let ended = "state-0/20270101T000000Z.backup";
    let still_running = [
        "state-5/20270101T000000Z.backup",
        "state-5/20270102T000000Z.backup",
    ];
    let successor = format!("state-{}/20270101T000000Z.backup", began + 1);
    let listed = entries(&[
        &old,
        &previous,
        &new,
        ended,
        still_running[0],
        still_running[1],
        &successor,
    ]);
    let saved_at = time("20270110T000000Z").after(Duration::from_millis(900));
    assert_eq!(outdated(&state, &listed, saved_at), [&*old]);
    Arc::make_mut(state.backup_schedule.as_mut().unwrap()).last_good = Some(GoodBackup {
        set: saved_at,
        at: saved_at,
        bytes: 1,
        volumes: 0,
    });
    assert_eq!(
        outdated(&state, &listed, saved_at),
        [&old, "state-0/images", ended]
    );
}

#[test]
fn the_user_chooses_between_two_clusters_that_have_both_written_lately() {
    let spare = format!("id/state-{}", parse_time("20270102T000000Z").unwrap().0);
    for (production, newest, is_rival) in [
        ("20270101T000000Z", "20270102T120000Z", false),
        ("20270102T060000Z", "20270102T120000Z", true),
        ("20270102T180000Z", "20270102T120000Z", true),
        ("20270109T180000Z", "20270102T120000Z", false),
        ("20270102T060000Z", "20270109T120000Z", false),
    ] {
        let names = [
            format!("id/state-0/{production}.backup"),
            format!("{spare}/{newest}.backup"),
        ];
        let stored = stored(&prefix(), &entries(&[&names[0], &names[1]]), &[]);
        let found = rivals(&stored, "id").map(|both| both.map(|state| state.object.clone()));
        let expected = names.each_ref().map(|name| prefix().join(name));
        assert_eq!(found, is_rival.then_some(expected), "{names:?}");
        assert_eq!(
            prefix_of(&stored[0].folder().parse().unwrap()),
            Some(prefix())
        );
        assert_eq!(prefix_of(&stored[0].object), Some(prefix()));
    }
    assert_eq!(prefix_of(&prefix().join("state-x")), None);
}
