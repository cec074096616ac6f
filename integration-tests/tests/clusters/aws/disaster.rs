//! A group loses all hosts, and its application returns from the bucket with its data.

use std::thread;

use anyhow::ensure;
use serde_json::Value;
use swarmlet_integration_tests::wait_until;

use super::fleet::{Fleet, check_failed};
use crate::cluster::{Cluster, LATER};

const BUCKET: &str = "s3://example-backups/prod";
const USER_DATA: &str = "join --aws prod --restore-from s3://example-backups/prod";
const KEY: &str = "/swarmlet/prod/backup-key";

#[test]
fn a_new_cluster_has_backups_from_its_start_and_later_hosts_leave_the_schedule_alone() {
    let fleet = Fleet::new(3);
    fleet.aws.account().bucket("example-backups");
    let join = |number| {
        fleet.launch(number, 'a');
        fleet.ok(number, &format!("{USER_DATA} --backup-to {BUCKET}"))
    };
    assert!(join(0).contains("is backed up to"));
    assert!(fleet.aws.account().parameters.contains_key(KEY));
    wait_until(LATER, "a backup", || {
        Ok((!fleet.ok(0, "cluster backups ls --quiet").is_empty()).then_some(()))
    })
    .unwrap();
    let warnings = || {
        let findings = fleet.run(0, "doctor").stdout;
        ["no scheduled backups", "backup-key is missing"].map(|it| findings.contains(it))
    };
    assert_eq!(warnings(), [false; 2]);
    fleet.ok(0, "cluster update --backup-to none");
    fleet.aws.account().parameters.remove(KEY);
    assert_eq!(warnings(), [true; 2]);
    join(1);
    assert!(
        fleet
            .ok(0, "cluster inspect")
            .contains(r#""Backups": null"#)
    );
}

#[test]
fn all_hosts_are_destroyed_and_the_application_returns_with_its_data() {
    let fleet = Fleet::on(Cluster::with_programs().unwrap());
    fleet.aws.account().bucket("example-backups");
    for (number, zone) in [(0, 'a'), (1, 'b')] {
        fleet.launch(number, zone);
        fleet.ok(number, &format!("{USER_DATA} --managers 1"));
    }
    let key = fleet.ok(0, "cluster backup-key");
    assert_eq!(fleet.aws.account().parameters[KEY], key.trim());
    assert_eq!(fleet.aws.account().kms_keys[KEY], "alias/swarmlet-prod");
    fleet.ok(0, "service create --name web --publish 80:80 whoami");
    fleet.ok(
        0,
        "service create --name db --mount type=volume,source=data,target=/data programs \
         redis-server --dir /data --appendonly yes --appendfsync always",
    );
    assert_eq!(fleet.ok(0, "exec db redis-cli set order paid").trim(), "OK");
    fleet.ok(0, &format!("volume backup data {BUCKET}"));
    fleet.ok(0, &format!("cluster backup {BUCKET}"));
    let (manager, record) = (fleet.id(0), published(&fleet));
    for number in 0..2 {
        fleet.power_off(number);
        fleet.host(number).reset().unwrap();
    }

    nothing_is_restored_too_early(&fleet, &manager, &record);
    let printed: Vec<String> = thread::scope(|scope| {
        let fleet = &fleet;
        let joins = [(0, 'a'), (1, 'b'), (2, 'c')].map(|(number, zone)| {
            fleet.launch(number, zone);
            scope.spawn(move || fleet.ok(number, USER_DATA))
        });
        joins.into_iter().map(|join| join.join().unwrap()).collect()
    });
    let is_winner = |&number: &usize| printed[number] == "This node restored the cluster prod.\n";
    let [winner] = (0..3).filter(is_winner).collect::<Vec<_>>()[..] else {
        panic!("{printed:?}");
    };
    assert!(published(&fleet)["incarnation"].as_u64() > record["incarnation"].as_u64());

    // The volume has not returned yet, and the next daemon must know that.
    fleet.cluster.kill_daemon(fleet.host(winner)).unwrap();
    fleet.start_daemon(winner);
    wait_until(2 * LATER, "the database", || {
        let read = fleet.run(winner, "exec db redis-cli get order");
        let tasks = fleet.run(winner, "service ps --no-trunc db").stdout;
        let is_up = read.code == Some(0) && !read.stdout.contains("LOADING");
        ensure!(is_up, "{read:?}\n{tasks}");
        assert_eq!(
            read.stdout.trim(),
            "paid",
            "it has started without its data"
        );
        Ok(Some(()))
    })
    .unwrap();
    for host in fleet.cluster.hosts.iter() {
        wait_until(LATER, "the published port on every host", || {
            let report = fleet.cluster.ask(host, 80, 4)?;
            ensure!(report.answered() == 4, "{}", report.to_json());
            Ok(Some(()))
        })
        .unwrap();
    }
}

fn published(fleet: &Fleet) -> Value {
    serde_json::from_str(&fleet.aws.account().parameters["/swarmlet/prod"]).unwrap()
}

/// Ends with a claim whose holder was terminated.
fn nothing_is_restored_too_early(fleet: &Fleet, manager: &str, record: &Value) {
    let once = format!("{USER_DATA} --wait-timeout 1s");
    let own = fleet.launch(2, 'c');
    // The manager is silent, but may still run.
    fleet.aws.account().instance(manager).terminated = false;
    check_failed(&fleet.run(2, &once), "cannot join the cluster prod");
    fleet.aws.account().instance(manager).terminated = true;

    fleet.aws.account().instance(&own).role = "worker".to_owned();
    check_failed(&fleet.run(2, &once), "ssm:GetParameter");
    fleet.aws.account().instance(&own).role = "host".to_owned();
    let names = Vec::from_iter(fleet.aws.account().parameters.keys().cloned());
    assert_eq!(names, ["/swarmlet/prod", KEY], "no host has made a claim");

    let holder = fleet.aws.account().launch([10, 99, 0, 200].into(), 'a');
    let root = &record["root"].as_str().unwrap()[..16];
    let claim = format!("/swarmlet/prod/restores/{root}-0-1");
    fleet.aws.account().parameters.insert(claim, holder.clone());
    check_failed(
        &fleet.run(2, &once),
        &format!("{holder} is restoring the cluster"),
    );
    fleet.aws.account().instance(&holder).terminated = true;
    fleet.power_off(2);
    fleet.host(2).reset().unwrap();
}
