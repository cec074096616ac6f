use super::*;
use crate::model::{LostVolume, Returning, ServiceMode, ServiceSpec};
use crate::testing::{World, node_id, spec, volume};

const MINUTE: Duration = Duration::from_secs(60);

fn settings(destination: &str) -> Settings {
    Settings {
        destination: destination.parse().ok(),
        interval: Some(MINUTE * 60),
        ..Settings::default()
    }
}

/// A cluster with a backup every hour, at a whole second.
fn hourly() -> World {
    let mut world = World::new(1);
    world.pass(Duration::from_millis(1000 - world.now.0 % 1000));
    let schedule = configured(None, &settings("s3://shop"), world.now).unwrap();
    world.ok(command(&world.state, Some(schedule)));
    world
}

fn edit(world: &mut World, edit: impl FnOnce(&mut BackupSchedule, Timestamp)) {
    let mut schedule = world.state.backup_schedule().unwrap().clone();
    edit(&mut schedule, world.now);
    world.ok(command(&world.state, Some(schedule)));
}

/// Plays a leader that remembers nothing. `attempt` gets the minute, and returns how many minutes the attempt takes and
/// whether it succeeds. The result has the minute of each attempt, with that of its set.
fn play(minutes: u64, attempt: impl Fn(u64) -> (u32, bool)) -> Vec<(u64, u64)> {
    let mut world = hourly();
    let start = world.now;
    let minute = |time: Timestamp| time.since(start).as_secs() / 60;
    let mut attempts = Vec::new();
    while minute(world.now) < minutes {
        match due(&world.state, world.now) {
            None => world.pass(MINUTE),
            Some(Due::Begin) => edit(&mut world, BackupSchedule::begin),
            Some(Due::Continue(set)) => {
                attempts.push((minute(world.now), minute(set)));
                let (takes, succeeds) = attempt(minute(world.now));
                world.pass(MINUTE * takes);
                edit(&mut world, |schedule, at| match succeeds {
                    true => schedule.succeed(good(set, at)),
                    false => schedule.fail(set, "no", at),
                });
            }
        }
    }
    attempts
}

fn good(set: Timestamp, at: Timestamp) -> GoodBackup {
    GoodBackup {
        set,
        at,
        bytes: 1,
        volumes: 0,
    }
}

#[test]
fn sets_begin_an_interval_apart_and_leave_tasks_time_to_run() {
    assert_eq!(play(150, |_| (7, true)), [(0, 0), (60, 60), (120, 120)]);
    assert_eq!(play(250, |_| (90, true)), [(0, 0), (120, 120), (240, 240)]);
}

#[test]
fn a_failed_set_is_continued_after_growing_pauses() {
    let expected = [
        (0, 0),
        (5, 0),
        (15, 0),
        (35, 0),
        (60, 60),
        (120, 120),
        (180, 180),
        (185, 180),
    ];
    assert_eq!(play(190, |minute| (0, minute == 120)), expected);
}

#[test]
fn a_new_leader_continues_the_open_set_unless_it_is_outdated() {
    let mut world = hourly();
    edit(&mut world, BackupSchedule::begin);
    let set = world.now;
    assert_eq!(
        due(&world.state, set.after(MINUTE * 59)),
        Some(Due::Continue(set))
    );
    assert_eq!(due(&world.state, set.after(MINUTE * 600)), Some(Due::Begin));

    let outdated = command(&world.state, None);
    edit(&mut world, |schedule, now| schedule.succeed(good(set, now)));
    assert!(world.try_one(outdated).is_err());
    let schedule = world.state.backup_schedule().unwrap();
    assert_eq!(
        [120, 121].map(|n| schedule.is_overdue(set.after(MINUTE * n))),
        [false, true]
    );
}

#[test]
fn a_request_gets_a_set_that_begins_after_it() {
    let mut world = hourly();
    edit(&mut world, BackupSchedule::begin);
    let (first, second) = (world.now, world.now.after(Duration::from_secs(1)));
    edit(&mut world, |schedule, now| {
        assert_eq!(
            [schedule.request(now), schedule.request(now.after(MINUTE))],
            [second; 2]
        );
        schedule.succeed(good(first, now));
    });
    assert_eq!(due(&world.state, world.now), Some(Due::Begin));
    edit(&mut world, BackupSchedule::begin);
    assert_eq!(due(&world.state, world.now), Some(Due::Continue(second)));
}

#[test]
fn nothing_is_due_while_volumes_return() {
    let mut world = hourly();
    let cluster = std::sync::Arc::make_mut(world.state.cluster.as_mut().unwrap());
    cluster.returning = Some(Returning {
        set: "s3://shop/a/b".to_owned(),
        volumes: vec![LostVolume {
            name: "data".to_owned(),
            node: node_id(1),
        }],
    });
    assert_eq!(due(&world.state, world.now), None);
}

#[test]
fn settings_are_checked_and_only_a_new_destination_forgets_the_history() {
    let now = Timestamp(0);
    let mut known = configured(None, &settings("s3://shop"), now).unwrap();
    known.succeed(good(now, now));
    assert_eq!(
        configured(Some(&known), &settings("s3://shop/"), now).unwrap(),
        known
    );
    assert_eq!(
        configured(Some(&known), &Settings::default(), now).unwrap(),
        known
    );
    assert_eq!(
        configured(Some(&known), &settings("/mnt"), now)
            .unwrap()
            .last_good,
        None
    );
    let (mut hasty, mut empty) = (settings("/mnt"), settings("/mnt"));
    (hasty.interval, empty.keep) = (Some(Duration::from_secs(59)), Some(0));
    for (given, expected) in [
        (Settings::default(), "no destination"),
        (settings("backups"), "absolute path"),
        (settings("s3://shop/a.backup"), "specify a prefix"),
        (hasty, "expected 1m to 365d"),
        (empty, "expected 1 to 1000"),
    ] {
        let error = configured(None, &given, now).unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
}

fn mounting(name: &str, replicas: u32, sources: &[&str]) -> ServiceSpec {
    let mut spec = spec(name, replicas);
    for (number, source) in sources.iter().enumerate() {
        let mut mount = volume(source);
        mount.target = format!("/{number}");
        spec.task.containers[0].mounts.push(mount);
    }
    spec
}

fn mark(spec: &mut ServiceSpec, source: &str, value: &str) {
    spec.labels
        .insert(format!("swarmlet.backup.{source}"), value.to_owned());
}

#[test]
fn marking_a_volume_replaces_no_task() {
    const SLOTS: &str = "{{.Service.Name}}-{{.Task.Slot}}";
    let mut world = World::new(1);
    world.create(1, mounting("db", 2, &[SLOTS, "db-cache", "data"]));
    let mut reader = mounting("reader", 1, &["data"]);
    mark(&mut reader, "data", "files");
    world.create(2, reader);
    let mut unused = mounting("unused", 0, &["none"]);
    mark(&mut unused, "none", "files");
    world.create(3, unused);
    world.settle();
    world.run_all();
    let before = world.members();
    world.update(1, |spec| {
        mark(spec, SLOTS, "files");
        mark(spec, "data", "dump: pg_dumpall");
    });
    world.settle();
    assert_eq!(world.members(), before);
    let marked = marked(&world.state).into_iter();
    let marked = Vec::from_iter(marked.map(|(name, method)| format!("{name}={method}")));
    assert_eq!(marked, ["data=dump:pg_dumpall", "db-1=files", "db-2=files"]);
}

#[test]
fn a_mark_without_effect_is_refused() {
    let check = |source: &str, value: &str, edit: fn(&mut ServiceSpec), expected: &str| {
        let mut spec = mounting("db", 1, &["data", "a-{{.Node.Hostname}}"]);
        mark(&mut spec, source, value);
        edit(&mut spec);
        let found = spec
            .validate()
            .map_or_else(|error| error.to_string(), |()| "accepted".to_owned());
        assert!(found.contains(expected), "{found}");
    };
    check("data", "files", |_| {}, "accepted");
    check("data", "yes", |_| {}, "mariadb or dump:COMMAND");
    check("data", "dump: ", |_| {}, "mariadb or dump:COMMAND");
    let load: fn(&mut ServiceSpec) = |spec| {
        let label = "swarmlet.backup-load.data".to_owned();
        spec.labels.insert(label, "cat".to_owned());
    };
    check("data", "postgres", load, "accepted");
    check("data", "files", load, "has no dump to load");
    check("date", "files", |_| {}, "does not mount");
    check(
        "a-{{.Node.Hostname}}",
        "files",
        |_| {},
        "not a local volume",
    );
    check(
        "data",
        "files",
        |spec| spec.mode = ServiceMode::Global {},
        "not a local volume",
    );
}

#[test]
fn a_schedule_that_is_turned_on_again_keeps_as_many_sets_as_it_finds() {
    assert_eq!([0, 28, 5000].map(keep_for), [7, 29, 1000]);
}

#[test]
fn only_the_incarnation_that_began_a_set_renews_its_cluster() {
    let mut world = hourly();
    let set = world.now;
    assert!(renews_cluster(&world.state, set));
    std::sync::Arc::make_mut(world.state.cluster.as_mut().unwrap()).incarnation =
        set.after(MINUTE).0;
    assert!(!renews_cluster(&world.state, set));
    assert!(renews_cluster(&world.state, set.after(MINUTE * 2)));
}
