mod records;
mod times;

use proptest::prelude::*;

use super::*;
use crate::backup_sets::Entry;
use crate::findings::{self, FindingLevel};
use crate::losses::{RefusalKind, Request, assess};
use crate::model::{CONTINUOUS_MARK, PortSpec, RestorableRange, TaskSpec};
use crate::operations::members::tests::{claim, replicated};
use crate::testing::{World, ingress, node_id, service_id, spec, volume};
use crate::{backup_schedule, drain, schema};

const MIB: u64 = 1 << 20;
const ARCHIVE: ArchiveId = ArchiveId {
    started: Timestamp(1_798_985_100_000),
    data: Timestamp(7),
    segment_bytes: 16 * MIB,
};

const PROBE: &str = "keep\ncomplete 1000\nread 1001\nflushed 83886180\ntimeline 00000003\nsystem -2\nsegment 16777216\n\
    directory /it's/pg_wal\nfile 000000010000000000000003\nfile 000000030000000000000004\nfile 000000030000000000000005\n\
    ancestor 1 67108964\nancestor 2 67109064\n";

fn at(seconds: u64) -> Timestamp {
    Timestamp(seconds * 1000)
}

/// Positions in MiB.
fn piece(timeline: u32, start: u64, end: u64, time: u64) -> Object {
    Object::Piece(Piece {
        timeline,
        start: start * MIB,
        end: end * MIB,
        time: at(time),
    })
}

/// It has one segment.
fn base(start: u64, time: u64) -> [Object; 2] {
    let (begun, start) = (at(time), start * MIB);
    let base = Base {
        begun,
        timeline: 1,
        start,
        end: start + 16 * MIB,
        time: begun,
        image: time,
    };
    [Object::Marker(base), Object::Files(begun)]
}

fn catalog(objects: &[Object]) -> Catalog {
    Catalog::new(objects.iter().map(|object| Entry {
        name: ARCHIVE.path(object),
        bytes: 0,
    }))
}

fn ranges(objects: &[Object]) -> Vec<(u64, u64)> {
    let seconds = |range: RestorableRange| (range.from.0 / 1000, range.to.0 / 1000);
    catalog(objects).ranges().into_iter().map(seconds).collect()
}

fn two_bases() -> Vec<Object> {
    let pieces = [
        piece(1, 16, 32, 10),
        piece(1, 32, 33, 20),
        piece(1, 33, 48, 30),
        piece(1, 48, 64, 40),
        piece(1, 64, 65, 50),
    ];
    [&base(16, 10)[..], &base(48, 40), &pieces].concat()
}

fn without(objects: &[Object], lost: Object) -> Vec<Object> {
    objects
        .iter()
        .copied()
        .filter(|object| *object != lost)
        .collect()
}

#[test]
fn a_recovery_has_the_settings_of_its_time() {
    let changes = [25, 45, 60].map(|time| Object::Settings(at(time)));
    let catalog = catalog(&[&two_bases()[..], &changes].concat());
    for (target, expected) in [
        (Target::Time(at(24)), None),
        (Target::Time(at(25)), Some(25)),
        (Target::Time(at(50)), Some(45)),
        (Target::Latest, Some(60)),
    ] {
        assert_eq!(catalog.recovery(target).unwrap().settings, expected.map(at));
    }
}

/// Releases must keep reading these.
#[test]
fn names_are_stable() {
    let fork = Object::History(Fork {
        timeline: 10,
        parent: 1,
        position: 5 << 32,
    });
    for (object, expected) in [
        (
            piece(2, 4113, 4128, 1),
            "000000020000000100000001-0001048576-0016777216-19700101T000001.000Z.wal",
        ),
        (
            piece(2, 32, 32, 1),
            "000000020000000000000002-0000000000-0000000000-19700101T000001.000Z.check",
        ),
        (fork, "0000000A-00000001-0000000500000000.history"),
        (Object::Settings(at(2)), "19700101T000002.000Z.settings"),
        (
            Object::Origin(at(2), at(1)),
            "19700101T000002.000Z-19700101T000001Z.origin",
        ),
        (base(16, 2)[1], "19700101T000002.000Z.base"),
        (
            base(16, 2)[0],
            "19700101T000002.000Z-00000001-0000000001000000-0000000002000000-19700101T000002.000Z-0000000000000002.complete",
        ),
    ] {
        let path = format!("20270103T140500Z-of-7-16M/{expected}");
        assert_eq!(ARCHIVE.path(&object), path);
        assert_eq!(ArchiveId::parse_path(&path), Some((ARCHIVE, object)));
        assert_eq!(ArchiveId::parse_path(&format!("{path}.bak")), None);
    }
    assert_eq!(image_id("a"), 0xaf63_dc4c_8601_ec8c);
}

#[test]
fn two_failovers_in_one_segment_continue_on_the_last_timeline() {
    let probe: Probe = PROBE.parse().unwrap();
    let cursor = WalCursor {
        system: u64::MAX - 1,
        timeline: 1,
        position: 60 * MIB,
        time: Timestamp(5),
        ..WalCursor::default()
    };
    let transfers = probe.transfers(ARCHIVE, &cursor).unwrap();
    let shown =
        |Transfer { piece, .. }: &Transfer| (piece.timeline, piece.start, piece.end, piece.time.0);
    let expected = [
        (1, 60 * MIB, 64 * MIB, 5),
        (3, 64 * MIB, 80 * MIB, 5),
        (3, 80 * MIB, 80 * MIB + 100, 1000),
    ];
    assert_eq!(Vec::from_iter(transfers.iter().map(shown)), expected);
    let history = "1\t0/4000064\tfailover\n2\t0/40000C8\tfailover\n".to_owned();
    assert_eq!(
        transfers[1].history,
        Some((
            Fork {
                timeline: 3,
                parent: 1,
                position: 64 * MIB + 100
            },
            history
        ))
    );

    let script = probe.read_script(&[&probe.span(ARCHIVE, 80 * MIB + 8191, 80 * MIB + 8193)]);
    assert!(script.starts_with(
        "set -e; cd '/it'\\''s/pg_wal'\ndd if=000000030000000000000005 bs=8192 skip=0 count=2 "
    ));
}

#[test]
fn an_archive_ends_if_the_database_does_not_continue_it() {
    let probe: Probe = PROBE.parse().unwrap();
    for (system, timeline, position, expected) in [
        (1, 3, 80, Discontinuity::OtherDatabase),
        (probe.system, 4, 80, Discontinuity::OtherHistory),
        (probe.system, 3, 81, Discontinuity::OtherHistory),
        (probe.system, 1, 40, Discontinuity::Recycled),
    ] {
        let cursor = WalCursor {
            system,
            timeline,
            position: position * MIB,
            ..WalCursor::default()
        };
        assert_eq!(probe.transfers(ARCHIVE, &cursor), Err(expected));
    }
}

#[test]
fn a_missing_object_ends_the_range() {
    let all = two_bases();
    assert_eq!(ranges(&all), [(10, 50)]);
    assert_eq!(
        ranges(&without(&all, piece(1, 33, 48, 30))),
        [(10, 20), (40, 50)]
    );
    assert_eq!(ranges(&without(&all, piece(1, 48, 64, 40))), [(10, 30)]);
    assert_eq!(ranges(&without(&all, base(16, 10)[1])), [(40, 50)]);

    let refusal = catalog(&without(&all, piece(1, 33, 48, 30))).recovery(Target::Time(at(25)));
    assert_eq!(
        refusal.unwrap_err().to_string(),
        "the state at 1970-01-01T00:00:25.000Z cannot be restored: pass --at with a time from 1970-01-01T00:00:10.000Z to \
         1970-01-01T00:00:20.000Z, or from 1970-01-01T00:00:40.000Z to 1970-01-01T00:00:50.000Z; or choose a dump with --set"
    );
}

#[test]
fn the_last_check_extends_a_quiet_archive_and_shows_a_missing_end() {
    let cursor = WalCursor {
        archive: ARCHIVE.to_string(),
        timeline: 1,
        position: 65 * MIB,
        time: at(900),
        ..WalCursor::default()
    };
    let mut whole = catalog(&two_bases());
    whole.add_check(&cursor);
    assert_eq!(whole.recovery(Target::Latest).unwrap().time, at(900));
    assert_eq!(
        whole.recovery(Target::Time(at(899))).unwrap().pieces.len(),
        2
    );
    assert!(whole.recovery(Target::Time(at(901))).is_err());

    let mut cut = catalog(&without(&two_bases(), piece(1, 64, 65, 50)));
    cut.add_check(&cursor);
    let mut damaged = catalog(&two_bases());
    damaged.discard(ARCHIVE, &piece(1, 64, 65, 50));
    for catalog in [cut, damaged] {
        assert!(catalog.recovery(Target::Latest).is_err());
        assert_eq!(catalog.newest().unwrap().time, at(40));
    }
}

#[test]
fn a_time_before_a_failover_keeps_the_wal_that_it_has_discarded() {
    let fork = |position| {
        Object::History(Fork {
            timeline: 2,
            parent: 1,
            position,
        })
    };
    let objects = [
        &two_bases()[..],
        &[piece(2, 64, 66, 60), fork(64 * MIB + 8)],
    ]
    .concat();
    let last = |time| {
        *catalog(&objects)
            .recovery(Target::Time(at(time)))
            .unwrap()
            .pieces
            .last()
            .unwrap()
    };
    assert_eq!(
        (Object::Piece(last(50)), Object::Piece(last(51))),
        (piece(1, 64, 65, 50), piece(2, 64, 66, 60))
    );
    assert_eq!(ranges(&without(&objects, fork(64 * MIB + 8))), [(10, 50)]);

    // The new primary lacks the end of the second base.
    let early = [&two_bases()[..], &[piece(2, 48, 51, 60), fork(50 * MIB)]].concat();
    assert_eq!(
        catalog(&early).recovery(Target::Latest).unwrap().base.time,
        at(10)
    );
}

#[test]
fn a_base_expires_once_a_later_one_reaches_the_horizon() {
    let expired = |horizon| {
        Vec::from_iter(
            catalog(&two_bases())
                .expired(at(horizon))
                .into_iter()
                .map(|(_, object)| object),
        )
    };
    let first = [
        &base(16, 10)[..],
        &[
            piece(1, 16, 32, 10),
            piece(1, 32, 33, 20),
            piece(1, 33, 48, 30),
        ],
    ]
    .concat();
    assert_eq!(expired(39), []);
    assert_eq!(expired(40), first);
    assert_eq!(expired(9_000_000), first, "the latest state stays");
}

#[test]
fn a_listing_notices_each_gap_once() {
    let cursor = WalCursor {
        archive: ARCHIVE.to_string(),
        timeline: 1,
        position: 65 * MIB,
        time: at(50),
        ..WalCursor::default()
    };
    let mut status = WalStatus {
        cursor: Some(cursor.clone()),
        ..WalStatus::default()
    };
    status.observe(&catalog(&two_bases()), &cursor, at(100));
    assert_eq!((status.has_base, &status.gap), (true, &None));
    for now in [200, 300] {
        status.observe(
            &catalog(&without(&two_bases(), piece(1, 33, 48, 30))),
            &cursor,
            at(now),
        );
        assert_eq!(
            (
                status.has_base,
                status.gap.as_ref().unwrap().at,
                status.gap_after
            ),
            (true, at(200), at(20))
        );
    }
    status.observe(&Catalog::default(), &cursor, at(400));
    assert_eq!((status.has_base, status.gap.unwrap().at), (false, at(400)));
}

/// A running database `db` with the marked volume `data`, and a schedule.
fn cluster(status: WalStatus) -> World {
    cluster_with(vec![ingress(5432, 5432)], status)
}

fn cluster_with(ports: Vec<PortSpec>, status: WalStatus) -> World {
    let (mut world, mut db) = (World::new(2), spec("db", 1));
    db.ports = ports;
    db.task.containers[0].mounts = vec![volume("data")];
    db.labels.insert(
        "swarmlet.backup.data".to_owned(),
        CONTINUOUS_MARK.to_owned(),
    );
    world.create(1, db);
    world.settle();
    world.run_all();
    schedule(&mut world, "data", status);
    world
}

fn schedule(world: &mut World, volume: &str, status: WalStatus) {
    let settings = backup_schedule::Settings {
        destination: "s3://backups/prod".parse().ok(),
        ..Default::default()
    };
    let mut schedule = backup_schedule::configured(None, &settings, world.now).unwrap();
    schedule.wal = vec![WalStatus {
        volume: volume.to_owned(),
        caught_up_at: world.now,
        ..status
    }];
    world.ok(backup_schedule::command(&world.state, Some(schedule)));
}

#[test]
fn only_lost_data_is_restored_without_a_time() {
    let mut world = cluster(WalStatus::default());
    let refusal = |world: &World| {
        assess(
            &world.state,
            Request::RestoreLatest {
                volume: "data",
                backup_at: None,
            },
        )
        .err()
    };
    assert_eq!(refusal(&world).unwrap().kind, RefusalKind::MissingTime);
    let home = (1..=2).find(|number| world.state.volume("data").unwrap().node == node_id(*number));
    world.node_is(home.unwrap(), NodeState::Down);
    assert_eq!(refusal(&world), None);
}

#[test]
fn a_database_that_stops_waits_briefly_for_its_last_check() {
    for (is_archived, seconds, stops) in [(false, 9, false), (false, 10, true), (true, 0, true)] {
        let mut world = cluster(WalStatus {
            cursor: Some(WalCursor::default()),
            ..WalStatus::default()
        });
        assert_eq!(check_interval(&world.state, "data", world.now), CHECK_EVERY);
        world.scale(1, 0);
        world.settle();
        assert_eq!(
            check_interval(&world.state, "data", world.now),
            Duration::ZERO
        );
        let mut schedule = world.state.backup_schedule().unwrap().clone();
        schedule.wal[0].cursor.as_mut().unwrap().time =
            if is_archived { world.now } else { Timestamp(0) };
        world.ok(backup_schedule::command(&world.state, Some(schedule)));
        let table = drain::NodeAck {
            version: world.state.version(),
            ..drain::NodeAck::default()
        };
        let acks = drain::Acks {
            nodes: (1..=2)
                .map(|number| (node_id(number), table.clone()))
                .collect(),
            ..drain::Acks::default()
        };
        let now = world.now.after(Duration::from_secs(seconds));
        let has_stopped = !delays(
            &world.state,
            &drain::advance(&world.state, &acks, now)[0].command,
            now,
        );
        assert_eq!(
            has_stopped, stops,
            "archived: {is_archived}, after {seconds} s"
        );
    }
}

#[test]
fn a_database_without_a_balancer_waits_only_for_its_last_check() {
    for (is_removed, is_archived) in [(false, false), (false, true), (true, false), (true, true)] {
        let status = WalStatus {
            cursor: Some(WalCursor::default()),
            ..WalStatus::default()
        };
        let mut world = cluster_with(Vec::new(), status);
        let id = world.members().remove(0).id;
        let runs = |world: &World| world.state.task(&id).unwrap().desired == TaskState::Running;
        if is_removed {
            world.ok(Command::RemoveService { id: service_id(1) });
        } else {
            world.scale(1, 0);
        }
        world.settle();
        assert!(runs(&world), "removed: {is_removed}");

        if is_archived {
            let mut schedule = world.state.backup_schedule().unwrap().clone();
            schedule.wal[0].cursor.as_mut().unwrap().time = world.now;
            world.ok(backup_schedule::command(&world.state, Some(schedule)));
        } else {
            world.pass(STOP_WITHIN);
        }
        world.settle();
        assert!(
            !runs(&world),
            "removed: {is_removed}, archived: {is_archived}"
        );
    }
}

#[test]
fn a_replicated_database_that_stops_waits_for_the_last_check_of_its_primary() {
    for is_removed in [false, true] {
        let mut world = World::new(3);
        world.create(1, replicated("db", CONTINUOUS_MARK));
        world.settle();
        world.run_all();
        world.pass(primary::REPORTS_ARRIVE);
        claim(&mut world, 2);
        world.settle();
        let status = WalStatus {
            cursor: Some(WalCursor::default()),
            ..WalStatus::default()
        };
        schedule(&mut world, "db-1", status);
        if is_removed {
            world.ok(Command::RemoveService { id: service_id(1) });
        } else {
            world.scale(1, 0);
        }
        world.settle();

        let (state, now) = (&world.state, world.now);
        let (task, volume) = source(state, "db-1").unwrap().unwrap();
        assert_eq!((task.slot, &*volume), (2, "db-2"));
        assert_eq!(check_interval(state, "db-1", now), Duration::ZERO);
        let delayed = state.tasks().filter(|task| delays_stop(state, task, now));
        assert_eq!(Vec::from_iter(delayed.map(|task| task.slot)), [2]);

        // Once another member has taken over, the former primary may have commits that the database has discarded.
        claim(&mut world, 3);
        assert!(!matches!(source(&world.state, "db-1"), Ok(Some(_))));
    }
}

#[test]
fn a_lag_and_a_gap_are_findings() {
    let problem = |world: &World| Some(WalProblem::new("no answer", world.now));
    let now = cluster(WalStatus::default());
    for (status, seconds, expected) in [
        (WalStatus::default(), 75, vec![]),
        (WalStatus::default(), 76, vec!["wal-lag"]),
        (
            WalStatus {
                cursor: Some(WalCursor::default()),
                failure: problem(&now),
                ..WalStatus::default()
            },
            46,
            vec!["wal-lag"],
        ),
        (
            WalStatus {
                gap: problem(&now),
                shortfall: problem(&now),
                ..WalStatus::default()
            },
            1,
            vec!["restore-outdated", "wal-gap"],
        ),
        (
            WalStatus {
                gap: problem(&now),
                shortfall: problem(&now),
                ..WalStatus::default()
            },
            86_400,
            vec!["wal-lag"],
        ),
        (
            WalStatus {
                base_failure: problem(&now),
                ..WalStatus::default()
            },
            1,
            vec!["wal-base-failed"],
        ),
    ] {
        let world = cluster(status);
        let found = findings::all(&world.state, world.now.after(Duration::from_secs(seconds)));
        let found = found.iter().filter(|finding| {
            finding.level == FindingLevel::Warning && finding.subject == "volume data"
        });
        assert_eq!(
            Vec::from_iter(found.map(|finding| &*finding.kind)),
            expected,
            "after {seconds} s"
        );
    }
}

#[test]
fn the_image_of_a_kept_base_stays() {
    let mut image = TaskSpec::clone(&spec("db", 1).task);
    image.containers[0].image = "postgres:16".to_owned();
    let world = cluster(WalStatus {
        images: vec![image.clone()],
        ..WalStatus::default()
    });
    assert!(world.state.kept_specs().any(|spec| *spec == image));
}

#[test]
fn the_mark_waits_for_the_upgrade_of_all_managers() {
    let world = cluster(WalStatus::default());
    let spec = &world.state.services().next().unwrap().spec;
    let needed = schema::FEATURES
        .iter()
        .filter(|feature| (feature.is_used)(schema::Asked::Service(spec)));
    assert_eq!(needed.map(|feature| feature.schema).max(), Some(6));
}

proptest! {
    #[test]
    fn no_name_and_no_probe_panics(cut in 0..PROBE.len(), text in "[0-9A-FM.TZ/ \n-]{0,24}", number in 0..5_usize) {
        let name = ARCHIVE.path(&two_bases()[number]);
        let (head, tail) = name.split_at(cut % name.len());
        let changed = format!("{head}{text}{}", tail.get(text.len()..).unwrap_or_default());
        let catalog = Catalog::new([Entry { name: changed, bytes: 0 }]);
        prop_assert!(catalog.ranges().is_empty());
        if let Ok(probe) = format!("{}{text}{}", &PROBE[..cut], &PROBE[cut..]).parse::<Probe>() {
            let cursor = probe.begin(Timestamp(0), Timestamp(0));
            drop(probe.transfers(ArchiveId::parse(&cursor.archive).unwrap(), &cursor));
        }
    }
}
