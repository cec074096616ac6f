//! Stamps after a restore of the cluster, and the advice about missing data.

use super::*;
use crate::backup_schedule::{self, Settings};
use crate::model::{
    BACKUP_LABEL, GoodBackup, LastBackup, LostVolume, Problem, ProblemKind, Returning, Timestamp,
};
use crate::restore::{NextReturn, next_return};

/// Two hosts, each with a copy of `data`.
struct Hosts {
    world: World,
    disks: [ReportedVolume; 2],
}

impl Hosts {
    /// A cluster that was restored from a backup in which n2 has the volume, and n1 a copy that was given up. After the
    /// backup, the volume went to these nodes.
    fn restored(later: &[u8]) -> Self {
        let mut hosts = Self {
            world: World::new(2),
            disks: [plain("data", "1"), plain("data", "2")],
        };
        hosts.connect(&[1, 2]);
        hosts.give(1);
        hosts.give(2);
        let backup = hosts.world.state.clone();
        for &number in later {
            hosts.give(number);
        }
        hosts.world.pass(Duration::from_secs(60));
        hosts.world.state = backup;
        Arc::make_mut(hosts.world.state.cluster.as_mut().unwrap()).incarnation = hosts.world.now.0;
        hosts
    }

    fn give(&mut self, number: u8) {
        self.world.pass(Duration::from_secs(60));
        give_up(&mut self.world);
        self.world
            .ok(Command::UseVolume(copy(number, &number.to_string())));
        self.connect(&[1, 2]);
    }

    /// The nodes carry out their orders, which may arrive before their first report.
    fn connect(&mut self, numbers: &[u8]) {
        for &number in numbers {
            let disk = &mut self.disks[usize::from(number) - 1];
            for _ in 0..2 {
                if let Some(stamped) = stamps_due(&self.world.state, &node_id(number)).pop() {
                    *disk = stamped;
                }
                has(&mut self.world, number, std::slice::from_ref(disk));
            }
            assert_eq!(stamps_due(&self.world.state, &node_id(number)), []);
        }
    }
}

fn returns(world: &mut World) {
    Arc::make_mut(world.state.cluster.as_mut().unwrap()).returning = Some(Returning {
        set: "s3://bkt/p".to_owned(),
        volumes: vec![LostVolume {
            name: "data".to_owned(),
            node: node_id(2),
        }],
    });
}

#[test]
fn either_end_of_a_later_move_keeps_tasks_from_the_older_copy() {
    for up in [&[1, 2][..], &[2, 1], &[1], &[2]] {
        let mut hosts = Hosts::restored(&[1]);
        for number in (1..=2).filter(|it| !up.contains(it)) {
            hosts.world.node_is(number, NodeState::Down);
        }
        place(&mut hosts.world).unwrap_err();
        hosts.connect(up);
        let reason = place(&mut hosts.world).unwrap_err();
        assert!(
            reason.contains("run `swarmlet volume use data n1`; if"),
            "{reason}"
        );
        let warning = |number| outdated_choice(&hosts.world.state, "data", &node_id(number));
        assert_eq!(warning(1), None);
        assert!(
            warning(2)
                .unwrap()
                .starts_with("tasks last used volume data on n1")
        );
    }
}

#[test]
fn a_later_move_from_a_removed_manager_is_noticed_and_no_restore_lands_on_it() {
    let mut hosts = Hosts::restored(&[1]);
    hosts.world.node_is(2, NodeState::Down);
    hosts.world.ok(Command::RemoveNode { id: node_id(2) });
    hosts.world.ok(Command::AddNode {
        node: Box::new(node(3)),
    });
    hosts.connect(&[1]);
    let World { state, now, .. } = &hosts.world;
    let found = crate::findings::all(state, *now);
    assert!(
        found
            .iter()
            .any(|it| it.remedy.contains("volume use data n1"))
    );
    let plan = crate::operations::plan_restore(state, "data", None).unwrap();
    assert_eq!(plan.target, Some(node_id(3)));
    let reason = place(&mut hosts.world).unwrap_err();
    assert!(reason.contains("use data n1`; if"), "{reason}");
}

#[test]
fn the_choice_of_a_user_ends_the_doubt() {
    for number in [1, 2] {
        let mut hosts = Hosts::restored(&[1]);
        hosts.connect(&[1, 2]);
        hosts
            .world
            .ok(Command::UseVolume(copy(number, &number.to_string())));
        hosts.connect(&[1, 2]);
        assert_eq!(place(&mut hosts.world), Ok(node_id(number)));
    }
}

#[test]
fn a_volume_that_is_where_the_backup_says_is_used() {
    for later in [&[][..], &[1, 2]] {
        let mut hosts = Hosts::restored(later);
        hosts.connect(&[1, 2]);
        assert_eq!(place(&mut hosts.world), Ok(node_id(2)));
        assert!(
            hosts
                .world
                .state
                .node_volumes(&node_id(1))
                .unwrap()
                .is_given_up("data")
        );
    }
}

#[test]
fn a_backup_replaces_only_a_copy_that_is_still_given_up() {
    for (later, is_restored) in [(&[][..], true), (&[1], false)] {
        let mut hosts = Hosts::restored(later);
        returns(&mut hosts.world);
        hosts.world.node_is(2, NodeState::Down);
        assert_eq!(
            next_return(&hosts.world.state).next(),
            None,
            "n1 has not reported"
        );
        hosts.connect(&[1]);
        let next = next_return(&hosts.world.state).next().unwrap();
        assert_eq!(matches!(next, NextReturn::Restore(_)), is_restored);
    }
}

#[test]
fn a_newer_copy_that_reports_after_the_return_of_a_backup_is_noticed() {
    for (later, late) in [(&[1][..], 1), (&[], 2)] {
        let mut hosts = Hosts::restored(later);
        returns(&mut hosts.world);
        let node = Box::new(node(3));
        hosts.world.ok(Command::AddNode { node });
        has(&mut hosts.world, 3, &[plain("data", "3")]);
        hosts.world.ok(Command::UseVolume(copy(3, "3")));
        hosts.connect(&[late]);
        let reason = place(&mut hosts.world).unwrap_err();
        assert!(
            reason.starts_with("volume data may be outdated on n3"),
            "{reason}"
        );
        assert_eq!(
            outdated_choice(&hosts.world.state, "data", &node_id(late)),
            None
        );
    }
}

#[test]
fn the_stamp_of_a_new_node_counts_only_soon_after_the_restore() {
    for (hours, is_doubted) in [(1, true), (25, false)] {
        let mut hosts = Hosts::restored(&[1]);
        hosts.world.pass(Duration::from_secs(hours * 3600));
        let node = Box::new(node(3));
        hosts.world.ok(Command::AddNode { node });
        has(&mut hosts.world, 3, &hosts.disks[..1]);
        let identity = hosts
            .world
            .state
            .volume("data")
            .unwrap()
            .identity
            .as_deref();
        assert_eq!(identity != Some("2"), is_doubted);
    }
}

#[test]
fn no_stamp_enters_the_state_of_an_older_schema() {
    let mut hosts = Hosts::restored(&[1]);
    Arc::make_mut(hosts.world.state.cluster.as_mut().unwrap()).schema = 2;
    hosts.connect(&[1, 2]);
    assert!(
        hosts
            .world
            .state
            .copies_of("data")
            .all(|(_, it)| it.stamp.is_none())
    );
}

#[test]
fn the_advice_about_a_lost_host_begins_with_the_backup() {
    let mut world = World::new(2);
    has(&mut world, 2, &[plain("data", "2")]);
    world.ok(Command::UseVolume(copy(2, "2")));
    world.node_is(2, NodeState::Down);
    let check = |world: &mut World, expected: &str| {
        let reason = place(world).unwrap_err();
        let start = format!("volume data is on n2, which is down: {expected}");
        assert!(reason.starts_with(&start), "{reason}");
        reason
    };
    let settings = Settings {
        destination: "s3://bkt/p".parse().ok(),
        ..Settings::default()
    };
    let mut schedule = backup_schedule::configured(None, &settings, world.now).unwrap();
    schedule.succeed(GoodBackup {
        set: world.now,
        at: world.now,
        bytes: 1,
        volumes: 1,
    });
    world.ok(backup_schedule::command(&world.state, Some(schedule)));
    check(&mut world, "wait until the node recovers");
    world.update(1, |db| {
        db.labels
            .extend([(format!("{BACKUP_LABEL}data"), "files".to_owned())])
    });
    check(
        &mut world,
        "restore its last scheduled backup with `swarmlet volume restore data`;",
    );
    for (location, argument) in [
        ("s3://bkt/p/x", ""),
        ("s3://bkt/pp/x", " s3://bkt/pp/x"),
        ("", " FILE"),
    ] {
        Arc::make_mut(world.state.volumes.get_mut("data").unwrap()).last_backup =
            Some(LastBackup {
                restored_bytes: None,
                database_files: None,
                rewritten_files: None,
                is_dump: false,
                warnings: Vec::new(),
                at: Timestamp(0),
                location: location.to_owned(),
                bytes: 1,
                shrunk_from: None,
            });
        let command = format!("`swarmlet volume restore data{argument}`");
        check(
            &mut world,
            &format!("restore its backup from 1970-01-01T00:00:00.000Z with {command}"),
        );
        let refusal = crate::operations::plan_backup(&world.state, "data").unwrap_err();
        assert!(refusal.to_string().contains(&command), "{refusal}");
    }
    returns(&mut world);
    check(&mut world, "wait while the cluster restores it");
    let problems = vec![Problem {
        since: world.now,
        kind: ProblemKind::Silent,
    }];
    let id = node_id(2);
    world.ok(Command::ReportProblems { id, problems });
    let reason = check(
        &mut world,
        "start swarmlet on that node, which is still reachable",
    );
    assert!(
        reason.contains(&format!("node rm --force {}", node_id(2)))
            && !reason.contains("volume rm"),
        "{reason}"
    );
}
