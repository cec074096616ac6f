//! Wrong times in old names, the start of a gap, months of WAL, and the times that commands may suggest.

use super::*;
use crate::model::{NAMESPACE_LABEL, OneOffCommand};

fn cursor(position: u64, time: u64) -> WalCursor {
    WalCursor {
        archive: ARCHIVE.to_string(),
        timeline: 1,
        position: position * MIB,
        time: at(time),
        ..WalCursor::default()
    }
}

fn covering(from: u64, to: u64) -> WalStatus {
    WalStatus {
        cursor: Some(cursor(65, to)),
        has_base: true,
        ranges: vec![RestorableRange {
            from: at(from),
            to: at(to),
        }],
        ..WalStatus::default()
    }
}

#[test]
fn names_that_0_6_0_has_dated_ahead_are_corrected() {
    // India's time, read as Israel's.
    const LEAD: u64 = 3 * 3600 + 1800;
    let misdate = |object| match object {
        Object::Piece(piece) => Object::Piece(Piece {
            time: at(piece.time.0 / 1000 + LEAD),
            ..piece
        }),
        other => other,
    };
    let (right, mut wrong) = (
        catalog(&two_bases()),
        catalog(&Vec::from_iter(two_bases().into_iter().map(misdate))),
    );
    let end = |catalog: &Catalog, time| {
        Some(
            catalog
                .recovery(Target::Time(at(time)))
                .ok()?
                .pieces
                .last()?
                .end
                / MIB,
        )
    };
    assert_eq!((end(&right, 25), end(&wrong, 25)), (Some(48), Some(32)));

    assert_eq!(right.suspects(at(0)), [], "clocks differ a little");
    let (archive, last) = wrong.suspects(at(60))[0];
    assert!(
        wrong.correct(archive, &last, at(170)),
        "the upload was late"
    );
    assert!(
        !wrong.correct(archive, &last, at(49)),
        "the leader's clock was behind"
    );
    assert_eq!(
        (wrong.ranges(), wrong.last_check()),
        (right.ranges(), right.last_check())
    );
    for time in 0..60 {
        assert_eq!(end(&wrong, time), end(&right, time), "{time}");
    }
}

#[test]
fn an_archive_that_is_ahead_of_the_clock_ends() {
    let probe: Probe = PROBE.parse().unwrap();
    for (time, expected) in [(300, None), (302, Some(Discontinuity::AheadOfClock))] {
        let cursor = WalCursor {
            system: probe.system,
            timeline: 3,
            ..cursor(80, time)
        };
        assert_eq!(probe.transfers(ARCHIVE, &cursor).err(), expected);
    }
    let mut status = covering(10, 9000);
    status.close(Some("ahead"), at(60));
    assert_eq!(status.gap_after, at(60));
}

#[test]
fn an_untested_version_is_a_problem() {
    let probe = format!("unsupported version 20\n{PROBE}").parse::<Probe>();
    assert_eq!(
        probe,
        Err(InvalidProbe::Unsupported("version 20".to_owned()))
    );
    let failure = Some(WalProblem::new("version 20", at(0)));
    let world = cluster(WalStatus {
        failure,
        ..WalStatus::default()
    });
    let found = findings::all(&world.state, world.now.after(Duration::from_secs(46)));
    let finding = found.iter().find(|finding| finding.kind == "wal-lag");
    assert_eq!(finding.unwrap().level, FindingLevel::Problem);
}

#[test]
fn further_gaps_keep_the_start_of_the_first() {
    let mut status = covering(10, 50);
    status.close(Some("recycled"), at(60));
    status.cursor = Some(cursor(90, 72));
    status.close(Some("recycled"), at(80));
    assert_eq!(status.gap_after, at(50));

    for (now, expected) in [(200, 50), (200 + 24 * 3600, 150)] {
        status = WalStatus {
            gap: status.gap,
            gap_after: status.gap_after,
            ..covering(100, 150)
        };
        status.close(Some("recycled"), at(now));
        assert_eq!(
            (status.gap.as_ref().unwrap().at, status.gap_after),
            (at(now), at(expected))
        );
    }
}

#[test]
fn slow_three_months_of_wal_are_listed_restored_and_expired() {
    const DAY: u64 = 24 * 3600;
    let bases = (0..92 * DAY)
        .step_by(3600)
        .flat_map(|time| base(16 + time * 2, time));
    let pieces = (0..92 * DAY)
        .step_by(8)
        .map(|time| piece(1, 16 + time * 2, 32 + time * 2, time));
    let mut all = Catalog::default();
    all.archives.insert(ARCHIVE, bases.chain(pieces).collect());
    assert_eq!(
        all.ranges(),
        [RestorableRange {
            from: at(0),
            to: at(92 * DAY - 8)
        }]
    );
    assert_eq!(all.newest().unwrap().pieces.len(), 450);
    assert_eq!(
        all.recovery(Target::Time(at(DAY + 80)))
            .unwrap()
            .pieces
            .len(),
        11
    );
    assert_eq!(all.len() - all.expired(at(91 * DAY)).len(), 10_800 + 2 * 24);
}

#[test]
fn only_a_time_that_a_restore_reaches_is_suggested() {
    let failing = WalStatus {
        failure: Some(WalProblem::new("no answer", at(50))),
        ..covering(10, 50)
    };
    let closed = WalStatus {
        has_base: false,
        ..covering(10, 50)
    };
    for (status, time, now, expected) in [
        (&covering(10, 50), 9, 60, false),
        (&covering(10, 50), 10, 900, true),
        // The note is behind.
        (&covering(10, 50), 80, 85, true),
        // The database has stopped.
        (&covering(10, 50), 80, 900, false),
        (&failing, 55, 60, false),
        (&closed, 50, 60, true),
        (&closed, 55, 60, false),
        (&WalStatus::default(), 55, 60, false),
    ] {
        let world = cluster(status.clone());
        let (schedule, stack) = (
            world.state.backup_schedule().unwrap(),
            Vec::from_iter(world.state.services().cloned()),
        );
        assert_eq!(
            schedule.reaches(&stack, at(time), at(now)),
            expected,
            "{time} at {now}: {status:?}"
        );
    }
}

#[test]
fn a_step_without_cover_gets_a_warning() {
    let mut web = spec("web", 1);
    web.pre_start = vec![OneOffCommand::default()];
    for (status, wanted, warnings) in [
        (WalStatus::default(), &web, 1),
        (WalStatus::default(), &spec("web", 1), 0),
        (covering(10, 50), &web, 0),
    ] {
        let mut world = cluster(status);
        world.update(1, |db| {
            _ = db
                .labels
                .insert(NAMESPACE_LABEL.to_owned(), "shop".to_owned())
        });
        assert_eq!(
            uncovered_migration(&world.state, "shop", &[wanted], at(60)).len(),
            warnings
        );
    }
}

#[test]
fn a_command_waits_for_a_slow_base_but_not_for_one_that_fails() {
    let (slow, failure) = (WalStatus::default(), Some(WalProblem::new("no su", at(0))));
    let failing = WalStatus {
        base_failure: failure,
        ..WalStatus::default()
    };
    assert_eq!(slow.base_obstacle(at(100), at(9000)), None);
    assert_eq!(failing.base_obstacle(at(100), at(145)), None);
    assert_eq!(failing.base_obstacle(at(100), at(146)), Some("no su"));
    assert_eq!(
        Vec::from_iter(without_base(&cluster(slow).state)),
        [("data".to_owned(), true)]
    );
    assert!(without_base(&cluster(covering(10, 50)).state).is_empty());
}
