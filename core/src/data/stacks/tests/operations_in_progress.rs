//! Deletions that meet a restore or a backup.

use super::*;
use crate::model::{BackupSchedule, GoodBackup};

#[test]
fn a_deletion_spares_a_volume_only_if_its_restore_succeeds() {
    let success = &[Action::Hold, Action::Install, Action::Succeed][..];
    for (restore_is_first, actions, left) in [
        (true, success, &ONLY_DATA[..]),
        (false, success, &ONLY_DATA),
        (true, &[Action::Abort], &NOTHING),
        (false, &[Action::Abort], &NOTHING),
    ] {
        let mut cluster = with_preview();
        let state = &cluster.world.state;
        let plan = operations::plan_restore(state, "pr_data", None).unwrap();
        let restore = plan.operation(OperationId::from_random(1), Operation::MAX_STOP);
        let mut commands = [
            deletion(state, find(state, "pr").unwrap(), ReliantRoutes::Refuse).unwrap(),
            Command::BeginOperation(Box::new(restore.clone())),
        ];
        if restore_is_first {
            commands.reverse();
        }
        for command in commands {
            cluster.world.ok(command);
        }
        for &action in actions {
            let mut step = restore.step(action);
            if action == Action::Succeed {
                let (name, identity) = ("pr_data".to_owned(), "restored".to_owned());
                cluster.disks.insert((2, name.clone()), identity.clone());
                step.identities.insert(name, identity);
            }
            cluster.world.ok(Command::StepOperation(step));
            cluster.run(5);
        }
        cluster.run(20);
        assert_eq!(cluster.objects("pr"), left);
    }
}

#[test]
fn what_a_restore_has_replaced_goes_with_the_volume() {
    const KEPT: &str = "pr_data-before-1";
    for is_own in [true, false] {
        let mut cluster = with_preview();
        if !is_own {
            cluster.remove_services("pr");
            cluster.deploy("pr", PREVIEW, |_| {});
        }
        let plan = operations::plan_restore(&cluster.world.state, "pr_data", None).unwrap();
        let mut restore = plan.operation(OperationId::from_random(1), Operation::MAX_STOP);
        restore.kept_as = Some(KEPT.to_owned());
        cluster
            .world
            .ok(Command::BeginOperation(Box::new(restore.clone())));
        for action in [Action::Hold, Action::Install, Action::Succeed] {
            let mut step = restore.step(action);
            if action == Action::Succeed {
                let identity = cluster.disks[&(2, "pr_data".to_owned())].clone();
                step.identities.insert("pr_data".to_owned(), identity);
                cluster
                    .disks
                    .insert((2, KEPT.to_owned()), "kept".to_owned());
            }
            cluster.world.ok(Command::StepOperation(step));
            cluster.run(5);
        }
        let answer = cluster.answer(Request::DeleteStack("pr")).concat();
        assert_eq!(
            answer.contains(&format!("{KEPT} on n2 are deleted")),
            is_own
        );
        cluster.delete("pr");
        assert_eq!(cluster.objects(KEPT).is_empty(), is_own);
    }
}

fn lease_of_backup(cluster: &Cluster, number: u128) -> [Command; 2] {
    backup_lease(
        &cluster.world.state,
        "pr_data",
        OperationId::from_random(number),
    )
    .unwrap()
}

#[test]
fn no_deletion_begins_until_the_last_backup_has_ended() {
    for has_services in [true, false] {
        let mut cluster = with_preview();
        if !has_services {
            cluster.remove_services("pr");
        }
        let losses = cluster.answer(Request::DeleteStack("pr"));
        let leases = [1, 2].map(|number| lease_of_backup(&cluster, number));
        for [renewal, _] in &leases {
            cluster.world.ok(renewal.clone());
        }
        assert_eq!(cluster.answer(Request::DeleteStack("pr")), losses);
        for [_, end] in leases {
            let state = &cluster.world.state;
            let command = deletion(state, find(state, "pr").unwrap(), ReliantRoutes::Refuse);
            let refusal = Rejection::BackupRunning {
                stack: "pr".to_owned(),
                volume: "pr_data".to_owned(),
            };
            assert_eq!(cluster.world.try_one(command.unwrap()), Err(refusal));
            cluster.world.ok(end);
        }
        cluster.delete("pr");
        assert_eq!(cluster.objects("pr"), NOTHING);
    }
}

#[test]
fn no_deletion_takes_a_volume_from_a_set_that_has_not_reached_it() {
    let mut cluster = Cluster::new();
    cluster.deploy("plain", ExpiryChange::Renew, |spec| {
        let skip = "swarmlet.no-backup.plain_data".to_owned();
        spec.labels.insert(skip, "true".to_owned());
    });
    for (stack, expiry) in [("pr", PREVIEW), ("shop", ExpiryChange::Renew)] {
        cluster.deploy(stack, expiry, |spec| {
            let mark = format!("{BACKUP_LABEL}{stack}_data");
            spec.labels.insert(mark, "files".to_owned());
        });
    }
    let settings = backup_schedule::Settings {
        destination: Some("/backups".parse().unwrap()),
        ..Default::default()
    };
    let now = cluster.world.now;
    let mut schedule = backup_schedule::configured(None, &settings, now).unwrap();
    let mut refusals = |schedule: &BackupSchedule| {
        let command = backup_schedule::command(&cluster.world.state, Some(schedule.clone()));
        cluster.world.ok(command);
        let state = &cluster.world.state;
        let check = |stack| check_backup_set(state, stack, now).err();
        Vec::from_iter(state.stacks().filter_map(check))
    };
    let only_shop = [Rejection::BackupRunning {
        stack: "shop".to_owned(),
        volume: "shop_data".to_owned(),
    }];
    assert_eq!(refusals(&schedule), only_shop, "the first set is due");
    schedule.begin(now);
    assert_eq!(refusals(&schedule), only_shop, "it runs");
    schedule.fail(schedule.open.unwrap(), "the disk is full", now);
    assert_eq!(refusals(&schedule), [], "it has failed");
    let set = schedule.request(now);
    assert_eq!(refusals(&schedule), only_shop, "a user has asked for a set");
    schedule.begin(now);
    schedule.succeed(GoodBackup {
        set,
        at: now,
        bytes: 1,
        volumes: 1,
    });
    assert_eq!(refusals(&schedule), [], "it is complete");
}

#[test]
fn an_expiry_waits_for_a_backup_but_not_for_a_manager_that_has_died() {
    let mut cluster = with_preview();
    cluster.wait(HOUR.checked_sub(Duration::from_secs(60)).unwrap());
    let [renewal, _] = lease_of_backup(&cluster, 1);
    for _ in 0..40 {
        cluster.world.ok(renewal.clone());
        cluster.run(3);
    }
    assert_eq!(cluster.objects("pr"), WHOLE);
    cluster.run(30);
    assert_eq!(cluster.objects("pr"), NOTHING);
}

#[test]
fn a_backup_that_begins_during_the_deletion_keeps_the_volume_until_it_ends() {
    let mut cluster = with_preview();
    let [renewal, end] = lease_of_backup(&cluster, 1);
    let state = &cluster.world.state;
    let command = deletion(state, find(state, "pr").unwrap(), ReliantRoutes::Refuse);
    cluster.world.ok(command.unwrap());
    for _ in 0..10 {
        cluster.world.ok(renewal.clone());
        cluster.run(3);
    }
    assert_eq!(cluster.objects("pr_data"), ONLY_DATA);
    cluster.world.ok(end);
    cluster.run(10);
    assert_eq!(cluster.objects("pr"), NOTHING);
}
