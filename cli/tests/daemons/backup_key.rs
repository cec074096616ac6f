//! `cluster backup-key --rotate`, and restores after it.

use std::fs;
use std::net::{Ipv4Addr, TcpListener};

use swarmlet_aws_fake::FakeAws;

use crate::backups::{destroy, names, words};
use crate::cluster::{Cluster, Output, wait_until};

const PROGRAM: &str = env!("CARGO_BIN_EXE_swarmlet");
const ROTATE: &str = "cluster backup-key --rotate";
const PARAMETER: &str = "/swarmlet/prod/backup-key";

fn key(cluster: &Cluster, node: usize) -> String {
    cluster.ok(node, &words("cluster backup-key")).stdout
}

fn restore(cluster: &Cluster, node: usize, place: &str, key: &str) -> Output {
    let line = ["cluster", "restore", "--yes", place];
    let mut command = cluster.command_of(PROGRAM.as_ref(), node, &line);
    Output::of(command.env("SWARMLET_BACKUP_KEY", key))
}

/// Lets a node join as a new instance of the fake's group, with this private address. Returns its id.
fn launch(cluster: &Cluster, aws: &FakeAws, node: usize, address: Ipv4Addr) -> String {
    let id = aws.account().launch(address, 'a');
    let line = "join --aws prod --restore-from s3://shop/prod --wait-timeout 20s";
    let output = on_instance(cluster, aws, node, &id, line);
    assert_eq!(output.code, Some(0), "{output:?}");
    id
}

fn on_instance(cluster: &Cluster, aws: &FakeAws, node: usize, id: &str, line: &str) -> Output {
    let mut command = cluster.command_of(PROGRAM.as_ref(), node, &words(line));
    for (name, _) in std::env::vars().filter(|(name, _)| name.starts_with("AWS_")) {
        command.env_remove(name);
    }
    command.env_remove("AWS_EC2_METADATA_DISABLED");
    command.env("AWS_ENDPOINT_URL", aws.url());
    command.env(
        "AWS_EC2_METADATA_SERVICE_ENDPOINT",
        format!("{}/{id}", aws.url()),
    );
    Output::of(&mut command)
}

fn group() -> (Cluster, FakeAws, String) {
    let aws = FakeAws::start(TcpListener::bind("127.0.0.1:0").unwrap());
    aws.account().bucket("shop");
    let cluster = Cluster::new(2);
    let id = launch(&cluster, &aws, 0, Cluster::ip(0));
    (cluster, aws, id)
}

#[test]
fn after_all_managers_are_lost_the_newest_key_restores_every_backup_and_stays_in_use() {
    let (cluster, dir) = (Cluster::new(2), tempfile::tempdir().unwrap());
    let [older, newer] = ["older", "newer"].map(|it| dir.path().join(it).display().to_string());
    cluster.init(0);
    cluster.join(1, "manager");
    let ok = |line: &str| cluster.ok(1, &words(line));
    ok(&format!("cluster backup {older}"));
    let leaked = [key(&cluster, 1), ok(ROTATE).stdout];
    let newest = ok(ROTATE).stdout;
    ok("service create --name=later --replicas=0 whoami");
    ok(&format!("cluster backup {newer}"));
    ok(&format!("cluster restore --yes {older}"));
    assert!(!ok("cluster inspect").stdout.contains("AGE-"));
    for node in 0..2 {
        assert_eq!(key(&cluster, node), newest);
        let log = fs::read_to_string(cluster.data(node).join("daemon.log")).unwrap();
        assert!(!log.contains("AGE-"));
    }
    destroy(&cluster, 0);
    destroy(&cluster, 1);

    for key in &leaked {
        let refused = restore(&cluster, 0, &newer, key);
        assert!(
            refused.stderr.contains("use the newest backup key"),
            "{refused:?}"
        );
    }
    for (node, place, services) in [(0, &older, 0), (1, &newer, 1)] {
        let restored = restore(&cluster, node, place, &newest);
        assert_eq!(restored.code, Some(0), "{restored:?}");
        assert_eq!(names(&cluster, node, "service").len(), services);
        assert_eq!(key(&cluster, node), newest);
        cluster.ok(node, &["cluster", "restore", "--yes", &newer]);
        destroy(&cluster, node);
    }
}

#[test]
fn a_key_is_used_only_once_the_user_and_the_parameter_have_it() {
    let (cluster, aws, _) = group();
    let first = key(&cluster, 0);
    let (reader, closed) = std::io::pipe().unwrap();
    drop(reader);
    let mut command = cluster.command_of(PROGRAM.as_ref(), 0, &words(ROTATE));
    assert!(!command.stdout(closed).output().unwrap().status.success());
    for permission in [
        "ssm:GetParameter",
        "ssm:PutParameter",
        "kms:Encrypt",
        "kms:Decrypt",
    ] {
        aws.account().denied = [permission].into();
        let refused = cluster.run(0, &words(ROTATE));
        assert!(
            refused.code == Some(1) && refused.stderr.contains(PARAMETER),
            "{refused:?}"
        );
        assert!(refused.stdout.ends_with(&first) && !refused.stderr.contains("AGE-"));
        assert_eq!(key(&cluster, 0), first);
    }
    aws.account().denied.clear();

    let outputs = std::thread::scope(|scope| {
        let commands = [(); 4].map(|()| scope.spawn(|| cluster.run(0, &words(ROTATE))));
        commands.map(|command| command.join().unwrap())
    });
    let newest = key(&cluster, 0);
    assert!(
        outputs
            .iter()
            .any(|it| it.code == Some(0) && it.stdout == newest)
    );
    assert_eq!(aws.account().parameters[PARAMETER], newest.trim());

    // A change of the managers makes the leader look at the parameters.
    aws.account().parameters.insert(PARAMETER.to_owned(), first);
    cluster.ok(0, &words("cluster update --managers 0"));
    // The manager checks where the connection comes from, and those of all nodes come from the first address.
    launch(&cluster, &aws, 1, Cluster::ip(0));
    cluster.ok(0, &words("node promote host2"));
    wait_until("the parameter is corrected", || {
        let is_newest = aws.account().parameters[PARAMETER] == newest.trim();
        is_newest.then_some(()).ok_or_else(String::new)
    });

    aws.account().parameters.remove(PARAMETER);
    cluster.ok(0, &words(ROTATE));
    assert!(!aws.account().parameters.contains_key(PARAMETER));
}

#[test]
fn slow_a_group_restores_itself_with_more_keys_than_its_parameter_holds() {
    let (cluster, aws, id) = group();
    for _ in 0..55 {
        cluster.ok(0, &words(ROTATE));
    }
    cluster.ok(0, &words("cluster backup s3://shop/prod"));
    let newest = cluster.ok(0, &words(ROTATE)).stdout;
    assert!(newest.len() > 4096 && !aws.account().advanced.contains(PARAMETER));
    destroy(&cluster, 0);
    aws.account().instance(&id).terminated = true;
    launch(&cluster, &aws, 1, Cluster::ip(1));
    assert_eq!(key(&cluster, 1), newest);
}

#[test]
fn slow_the_managers_in_the_parameter_prevent_a_restore_and_a_drill_changes_no_parameter() {
    let aws = FakeAws::start(TcpListener::bind("127.0.0.1:0").unwrap());
    let (cluster, dir) = (Cluster::new(4), tempfile::tempdir().unwrap());
    let [file, key_file] =
        ["backup", "key"].map(|name| dir.path().join(name).display().to_string());
    launch(&cluster, &aws, 0, Cluster::ip(0));
    cluster.ok(0, &["cluster", "backup", &file]);
    fs::write(&key_file, key(&cluster, 0)).unwrap();
    for node in [1, 2] {
        // On loopback, every connection comes from the first address.
        launch(&cluster, &aws, node, Cluster::ip(0));
    }
    wait_until("three published managers", || {
        let record = aws.account().parameters["/swarmlet/prod"].clone();
        (record.matches("address").count() == 3)
            .then_some(())
            .ok_or(record)
    });
    destroy(&cluster, 0);
    let id = aws.account().launch(Cluster::ip(3), 'a');
    let line = format!("cluster restore --yes --key-file {key_file} {file}");
    let refused = on_instance(&cluster, &aws, 3, &id, &line);
    assert!(refused.stderr.contains("--drill"), "{refused:?}");

    destroy(&cluster, 1);
    destroy(&cluster, 2);
    let before = aws.account().parameters.clone();
    let drill = on_instance(&cluster, &aws, 3, &id, &format!("{line} --drill"));
    assert_eq!(drill.code, Some(0), "{drill:?}");
    assert!(cluster.fails(3, 1, &words(ROTATE)).contains("is a drill"));
    assert_eq!(aws.account().parameters, before);
}
