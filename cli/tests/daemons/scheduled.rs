//! Scheduled backups of the cluster, to the fake of S3 and to a directory. Tests on hosts have volumes.

use std::net::TcpListener;

use serde_json::Value;
use swarmlet_aws_fake::{FakeAws, Fault};

use crate::cluster::{Cluster, Output, wait_until};

/// Managers whose daemons know only the fake of AWS.
pub(crate) fn start(managers: usize) -> (Cluster, FakeAws) {
    let aws = FakeAws::start(TcpListener::bind("127.0.0.1:0").unwrap());
    aws.account().bucket("shop");
    let cluster = Cluster::new(managers);
    let with_aws = |node, line: &str| {
        let program = env!("CARGO_BIN_EXE_swarmlet").as_ref();
        let mut command = cluster.command_of(program, node, &words(line));
        command.envs([
            ("AWS_ENDPOINT_URL_S3", aws.url()),
            ("AWS_ACCESS_KEY_ID", "AKIA"),
            ("AWS_SECRET_ACCESS_KEY", "secret/AKIA"),
            ("AWS_SESSION_TOKEN", ""),
            ("SWARMLET_S3_PART_MIB", "8"),
            ("AWS_EC2_METADATA_DISABLED", "true"),
        ]);
        let output = Output::of(&mut command);
        assert_eq!(output.code, Some(0), "{output:?}");
    };
    with_aws(0, "init");
    let token = cluster.ok(0, &words("join-token -q manager")).stdout;
    for node in 1..managers {
        with_aws(
            node,
            &format!("join --token {token} {}", cluster.address(0)),
        );
    }
    (cluster, aws)
}

pub(crate) fn words(line: &str) -> Vec<&str> {
    line.split_whitespace().collect()
}

/// The states of the sets, oldest first.
fn sets(cluster: &Cluster, node: usize, place: &str) -> Vec<String> {
    let line = format!("cluster backups ls --format json {place}");
    let listed = cluster.run(node, &words(&line)).stdout;
    let state = |line: &str| {
        serde_json::from_str::<Value>(line).unwrap()["State"]
            .as_str()
            .unwrap()
            .to_owned()
    };
    listed.lines().map(state).collect()
}

fn schedule(cluster: &Cluster, node: usize) -> Value {
    let shown = cluster.run(node, &words("cluster inspect")).stdout;
    serde_json::from_str::<Value>(&shown).unwrap_or_default()["Backups"].clone()
}

#[track_caller]
pub(crate) fn wait_for_good_set(cluster: &Cluster, node: usize) {
    wait_until("a complete set", || match schedule(cluster, node) {
        found if found["LastGood"].is_object() && found["Open"].is_null() => Ok(()),
        found => Err(found.to_string()),
    });
}

#[test]
fn sets_expire_only_after_a_success_and_failures_are_shown() {
    let (cluster, aws) = start(1);
    let fails = |line: &str, expected: &str| {
        let said = cluster.fails(0, 1, &words(line));
        assert!(said.contains(expected), "{said}");
    };
    fails("cluster backups run", "there are no scheduled backups");
    fails("cluster update --backup-keep 2", "no destination yet");
    fails(
        "cluster update --backup-to s3://other",
        "bucket other does not exist",
    );
    aws.account().denied.insert("s3:ListBucket");
    fails(
        "cluster update --backup-to s3://shop/prod",
        "allow s3:ListBucket on arn:aws:s3:::shop ",
    );
    assert!(schedule(&cluster, 0).is_null() && aws.account().bucket("shop").objects.is_empty());
    aws.account().denied.clear();

    let update = words("cluster update --backup-to s3://shop/prod --backup-keep 2");
    assert!(cluster.ok(0, &update).stderr.contains("cluster backup-key"));
    cluster.typed("cluster backup-key");
    wait_for_good_set(&cluster, 0);
    assert!(!cluster.ok(0, &update).stderr.contains("cluster backup-key"));
    let first = aws.account().bucket("shop").objects.clone();
    let (name, sealed) = first.first_key_value().unwrap();
    assert!(
        name.ends_with("Z/cluster.backup") && sealed.len() > 500,
        "{name}"
    );
    let own = name.split('/').nth(1).unwrap();
    let manual = format!("prod/{own}/20200101T000000Z/cluster.backup");
    aws.account()
        .bucket("shop")
        .objects
        .insert(manual, sealed.clone());

    let run = words("cluster backups run");
    cluster.ok(0, &run);
    aws.account().bucket("shop").faults = vec![
        ("PutObject", Fault::LoseAnswer),
        ("PutObject", Fault::Refuse(403, "AccessDenied")),
    ];
    fails("cluster backups run", "allow s3:PutObject");
    assert_eq!(
        sets(&cluster, 0, ""),
        ["manual", "complete", "complete", "incomplete"]
    );
    let doctor = || cluster.run(0, &["doctor"]).stdout;
    assert!(doctor().contains("1 attempt failed"), "{}", doctor());

    let printed = cluster.ok(0, &run).stdout;
    assert!(
        printed.starts_with("Backed up the cluster and 0 volumes to s3://shop/prod/"),
        "{printed}"
    );
    assert_eq!(sets(&cluster, 0, ""), ["manual", "complete", "complete"]);
    assert!(!aws.account().bucket("shop").objects.contains_key(name));
    let found = doctor();
    assert!(
        found.contains("the last complete backup set") && !found.contains("attempt failed"),
        "{found}"
    );

    aws.account().denied.insert("s3:DeleteObject");
    fails(
        "cluster backups run",
        "the new backup set is complete, but an old one could not be removed",
    );
    cluster.ok(0, &words("cluster update --backup-to none"));
    assert!(schedule(&cluster, 0).is_null());
    assert_eq!(sets(&cluster, 0, "s3://shop/prod").len(), 4);

    let directory = tempfile::tempdir().unwrap();
    let line = format!(
        "cluster update --backup-to {} --backup-keep 1",
        directory.path().display()
    );
    assert!(
        cluster
            .ok(0, &words(&line))
            .stderr
            .contains("network file system")
    );
    wait_for_good_set(&cluster, 0);
    cluster.ok(0, &run);
    assert_eq!(sets(&cluster, 0, ""), ["complete"]);
    let folders = std::fs::read_dir(directory.path().join(own)).unwrap();
    let names = folders.map(|folder| folder.unwrap().file_name().into_string().unwrap());
    assert_eq!(names.filter(|name| !name.starts_with("state-")).count(), 1);
}

#[test]
fn the_next_leader_completes_the_set_of_a_killed_one() {
    let (cluster, aws) = start(3);
    cluster.ok(1, &words("cluster update --backup-to s3://shop"));
    wait_for_good_set(&cluster, 1);
    let nodes = cluster.ok(1, &words("node ls")).stdout;
    let leader = nodes.lines().find(|line| line.contains("Leader")).unwrap();
    let leader = (0..3)
        .find(|node| leader.contains(&format!("host{}", node + 1)))
        .unwrap();
    let other = (leader + 1) % 3;

    // The fake answers no request meanwhile, so the leader dies within its attempt.
    let paused = aws.account();
    cluster.ok(other, &words("cluster backups run --detach"));
    let mut open = Value::Null;
    wait_until("an open set", || {
        open = schedule(&cluster, other)["Open"].clone();
        open.as_str().map(drop).ok_or_else(|| "none".to_owned())
    });
    cluster.kill_daemon(leader);
    drop(paused);

    wait_for_good_set(&cluster, other);
    let found = schedule(&cluster, other);
    assert_eq!(
        (&found["LastGood"]["Set"], &found["LastFailure"]),
        (&open, &Value::Null)
    );
    assert_eq!(sets(&cluster, other, ""), ["complete", "complete"]);
}

#[test]
fn a_set_that_lacks_a_volume_is_incomplete_and_restores_the_cluster() {
    let (cluster, aws) = start(1);
    cluster.ok(0, &words("cluster update --backup-to s3://shop"));
    wait_for_good_set(&cluster, 0);
    let objects = aws.account().bucket("shop").objects.clone();
    let (name, sealed) = objects.first_key_value().unwrap();
    let marker = name.replace("cluster.backup", "incomplete");
    aws.account()
        .bucket("shop")
        .objects
        .insert(marker, sealed.clone());
    assert_eq!(sets(&cluster, 0, ""), ["incomplete"]);
    cluster.ok(0, &words("cluster restore --yes s3://shop"));
    cluster.ok(0, &words("cluster backups run"));
    assert_eq!(sets(&cluster, 0, ""), ["complete"]);
}

#[test]
fn the_time_of_day_and_rehearsals_stay_until_they_are_removed() {
    let (cluster, _aws) = start(1);
    let update = |flags: &str| {
        cluster.ok(0, &words(&format!("cluster update {flags}")));
        schedule(&cluster, 0)
    };
    update("--backup-to s3://shop --backup-at 03:30 --backup-timezone Asia/Tokyo --backup-verify");
    wait_for_good_set(&cluster, 0);
    let found = update("--backup-keep 3");
    let next = found["At"]["Next"].as_str().unwrap();
    assert!(
        next.ends_with("T18:30:00.000Z") && found["Verifies"] == true,
        "{found}"
    );
    let said = cluster.fails(0, 1, &words("cluster update --backup-interval 5h"));
    assert!(said.contains("no fixed time of day"), "{said}");
    let said = cluster.fails(
        0,
        1,
        &words("cluster update --backup-to none --backup-verify"),
    );
    assert!(said.contains("remove the other"), "{said}");
    let found = update("--backup-at none --backup-verify=false");
    assert!(
        found["At"].is_null() && found["Verifies"] == false,
        "{found}"
    );
    let page = cluster.page(0, "/metrics");
    for series in [
        "\nswarmlet_backup_age_seconds ",
        "\nswarmlet_backup_failures 0",
    ] {
        assert!(page.contains(series), "{page}");
    }
}

#[test]
fn slow_a_backup_that_hangs_is_not_silent() {
    let (cluster, aws) = start(1);
    cluster.ok(0, &words("cluster update --backup-to s3://shop"));
    wait_for_good_set(&cluster, 0);
    let program = env!("CARGO_BIN_EXE_swarmlet").as_ref();
    let mut command = cluster.command_of(program, 0, &words("cluster backups run"));
    let paused = aws.account();
    let run = std::thread::spawn(move || Output::of(&mut command));
    std::thread::sleep(std::time::Duration::from_secs(14));
    drop(paused);
    let said = run.join().unwrap().stderr;
    assert!(said.contains("Waiting for the backup"), "{said}");
}

#[test]
fn an_emptied_bucket_gets_the_new_set_and_the_loss_stays_a_finding() {
    let (cluster, aws) = start(1);
    cluster.ok(
        0,
        &words("cluster update --backup-to s3://shop --backup-keep 1"),
    );
    wait_for_good_set(&cluster, 0);
    let doctor = || cluster.run(0, &["doctor"]).stdout;
    let run = || cluster.ok(0, &words("cluster backups run")).stderr;
    assert!(!run().contains("has lost") && !doctor().contains("has lost"));

    aws.account().bucket("shop").objects.clear();
    wait_until("the finding", || match doctor() {
        found
            if found.contains("s3://shop has lost backup set")
                && !found.contains("the last complete backup set") =>
        {
            Ok(())
        }
        found => Err(found),
    });
    assert!(
        cluster
            .page(0, "/metrics")
            .contains("\nswarmlet_backup_missing 1")
    );
    assert!(run().contains("has lost backup set"));
    assert_eq!(sets(&cluster, 0, ""), ["complete"]);
    assert!(doctor().contains("--backup-accept-loss"), "{}", doctor());
    cluster.ok(0, &words("cluster update --backup-accept-loss"));
    assert!(!doctor().contains("has lost"), "{}", doctor());
}

/// A bind mount, which has the device number of the directory that it covers.
struct BindMount<'a>(&'a std::path::Path);

impl<'a> BindMount<'a> {
    fn new(source: &std::path::Path, target: &'a std::path::Path) -> Self {
        rustix::mount::mount_bind(source, target).unwrap();
        Self(target)
    }
}

impl Drop for BindMount<'_> {
    fn drop(&mut self) {
        rustix::mount::unmount(self.0, rustix::mount::UnmountFlags::DETACH).unwrap();
    }
}

#[test]
fn a_missing_directory_is_refused_or_named() {
    let (cluster, _aws) = start(1);
    let directory = tempfile::tempdir().unwrap();
    let unique = directory.path().file_name().unwrap().display();
    let mistyped = format!("cluster update --backup-to /{unique}/sets");
    let said = cluster.fails(0, 1, &words(&mistyped));
    assert!(said.contains("the leader has no directory /"), "{said}");
    assert!(schedule(&cluster, 0).is_null());
    let line = format!(
        "cluster update --backup-to {}/sets",
        directory.path().display()
    );
    for is_new in [true, false] {
        let said = cluster.ok(0, &words(&line)).stderr;
        assert_eq!(said.contains("did not exist"), is_new, "{said}");
    }
}

#[test]
fn as_root_a_directory_whose_mount_is_gone_gets_nothing() {
    let (cluster, _aws) = start(1);
    let (disk, point) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let mount = BindMount::new(disk.path(), point.path());
    let update = format!("cluster update --backup-to {}/prod", point.path().display());
    cluster.ok(0, &words(&update));
    wait_for_good_set(&cluster, 0);
    let doctor = || cluster.run(0, &["doctor"]).stdout;
    let run = words("cluster backups run");

    drop(mount);
    for line in [&run, &words(&update)] {
        let said = cluster.fails(0, 1, line);
        assert!(
            said.contains("is not mounted on host1") && said.contains("--backup-accept-unmounted"),
            "{said}"
        );
    }
    assert_eq!(std::fs::read_dir(point.path()).unwrap().count(), 0);
    assert!(
        doctor().contains("is not mounted on the leader"),
        "{}",
        doctor()
    );

    let mount = BindMount::new(disk.path(), point.path());
    assert_eq!(cluster.ok(0, &run).stderr, "");
    assert_eq!(sets(&cluster, 0, ""), ["complete", "complete"]);
    assert!(!doctor().contains("not mounted"), "{}", doctor());

    drop(mount);
    cluster.ok(0, &words("cluster update --backup-accept-unmounted"));
    assert!(cluster.ok(0, &run).stderr.contains("has lost backup set"));
    assert_eq!(sets(&cluster, 0, ""), ["complete"]);
}
