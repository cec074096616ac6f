//! Scheduled backups of the volumes that a Compose file marks.

use std::fs;

use swarmlet_integration_tests::wait_until;

use crate::cluster::{Cluster, LATER, json_lines};

const SERVICES: &str = "
services:
  db: {image: programs, init: true, command: [sleep, '1000'], volumes: ['data:/data']}
  web: {image: whoami, volumes: ['uploads:/uploads', 'cache:/cache']}
volumes:
  cache: {x-backup: false}
";

#[test]
fn marked_volumes_are_backed_up_and_a_failed_dump_removes_no_set() {
    let cluster = Cluster::with_programs().unwrap();
    cluster.make_swarm(1).unwrap();
    let host = &cluster.hosts[0];
    let ok = |line: &str| cluster.swarmlet(&Vec::from_iter(line.split(' '))).unwrap();
    let file = host.data_directory().join("compose.yaml");
    let deploy = |volumes: &str| {
        fs::write(&file, format!("{SERVICES}{volumes}")).unwrap();
        ok(&format!("stack deploy -c {} shop", file.display()));
    };
    let sets = || {
        let sets = json_lines(&ok("cluster backups ls --format json")).unwrap();
        let line = |set: &serde_json::Value| {
            format!("{} {}", set["State"], set["Volumes"]).replace('"', "")
        };
        Vec::from_iter(sets.iter().map(line))
    };
    deploy("  data:\n  uploads:\n");
    let before = cluster.started().unwrap();
    deploy("  data: {x-backup: {dump: cat /data/rows}}\n  uploads: {x-backup: true}\n");
    assert_eq!(
        cluster.started().unwrap(),
        before,
        "marking replaces no task"
    );
    ok("exec shop_db cp /proc/version /data/rows");
    let database = ok("service ps --quiet shop_db");

    let directory = host.data_directory().join("sets");
    let update = [
        "cluster",
        "update",
        "--backup-keep=1",
        "--backup-to",
        directory.to_str().unwrap(),
    ];
    let said = host.swarmlet(&update).unwrap().stderr;
    assert!(
        said.contains("and 2 volumes") && !said.contains("shop_cache"),
        "{said}"
    );
    ok("cluster backups run");
    assert_eq!(sets(), ["complete [shop_data,shop_uploads]"]);

    ok("exec shop_db rm /data/rows");
    let failed = host.swarmlet(&["cluster", "backups", "run"]).unwrap();
    // On a slow machine, a line of progress comes first.
    assert!(
        failed.code == Some(1) && failed.stderr.contains("Error: volume shop_data: "),
        "{failed:?}"
    );
    assert_eq!(
        sets(),
        [
            "complete [shop_data,shop_uploads]",
            "incomplete [shop_uploads]"
        ]
    );
    let findings = host.swarmlet(&["doctor"]).unwrap().stdout;
    assert!(findings.contains("1 attempt failed"), "{findings}");
    assert_eq!(
        ok("service ps --quiet shop_db"),
        database,
        "a dump stops no task"
    );
    wait_until(LATER, "the task of web", || {
        let tasks = cluster.tasks(host, "shop_web")?;
        Ok(tasks.iter().any(|task| task.is("Running")).then_some(()))
    })
    .unwrap();

    // Without a task, the files take the place of the dump. They may be damaged, so the last dump stays.
    ok("service scale shop_db=0");
    ok("cluster backups run");
    assert_eq!(sets(), ["complete [shop_data,shop_uploads]"; 2]);
}

#[test]
fn a_path_is_marked_at_its_mount_and_a_deleted_set_does_not_count() {
    let cluster = Cluster::with_programs().unwrap();
    cluster.make_swarm(1).unwrap();
    let host = &cluster.hosts[0];
    let run = |line: &str| host.swarmlet(&Vec::from_iter(line.split(' '))).unwrap();
    let ok = |line: &str| cluster.swarmlet(&Vec::from_iter(line.split(' '))).unwrap();
    let (file, sets) = (
        host.data_directory().join("compose.yaml"),
        host.data_directory().join("sets"),
    );
    let deploy = |mount: &str| {
        let keys = "image: programs, init: true, command: [sleep, '1000'], pre_start: [{command: [sleep, '0']}]";
        fs::write(
            &file,
            format!("services:\n  db: {{{keys}, volumes: [{mount}]}}"),
        )
        .unwrap();
        ok(&format!("stack deploy -c {} shop", file.display()));
    };
    deploy("'./rows:/data'");
    let before = cluster.started().unwrap();
    ok(&format!("cluster update --backup-to {}", sets.display()));
    let method = || json_lines(&ok("volume ls --format json")).unwrap()[0]["BackupMethod"].clone();
    assert_eq!(method(), "live");
    for (mark, expected) in [
        ("false", None),
        ("{dump: echo rows, load: cat >/data/rows}", Some("dump")),
    ] {
        deploy(&format!(
            "{{type: bind, source: ./rows, target: /data, x-backup: {mark}}}"
        ));
        assert_eq!(method().as_str(), expected);
    }
    assert_eq!(cluster.started().unwrap(), before, "marks replace no task");

    let backup =
        || json_lines(&ok("volume ls --format json")).unwrap()[0]["LastBackup"]["Location"].clone();
    ok("cluster backups run");
    let first = backup();
    ok("cluster backups run");
    fs::remove_file(backup().as_str().unwrap()).unwrap();
    assert_eq!(backup(), first);
    assert!(
        run("doctor")
            .stdout
            .contains("has lost a part of backup set")
    );
    let said = run("volume verify shop_rows").stderr;
    assert!(said.contains("is no longer in"), "{said}");

    let copied = run(&format!(
        "volume backup shop_rows {}/rows.backup",
        sets.display()
    ));
    assert!(
        copied
            .stderr
            .contains("add --dump 'echo rows' --load 'cat >/data/rows'"),
        "{}",
        copied.stderr
    );
    assert!(
        copied.stdout.contains("Backed up volume shop_rows"),
        "{}",
        copied.stderr
    );
}
