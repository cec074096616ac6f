//! `cluster backup` and `cluster restore` on loopback clusters.

use std::fs;
use std::io::Write;
use std::os::unix::fs::PermissionsExt;
use std::process::Stdio;

use crate::cluster::{Cluster, Output, free_port, wait_until};

const PROGRAM: &str = env!("CARGO_BIN_EXE_swarmlet");

pub(crate) fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

/// The sorted names that `KIND ls` shows.
pub(crate) fn names(cluster: &Cluster, node: usize, kind: &str) -> Vec<String> {
    let listed = cluster.ok(node, &[kind, "ls", "--format=json"]).stdout;
    let name = |line| {
        let row: serde_json::Value = serde_json::from_str(line).unwrap();
        row["Name"].as_str().unwrap().to_owned()
    };
    let mut names: Vec<String> = listed.lines().map(name).collect();
    names.sort();
    names
}

fn tasks(cluster: &Cluster, node: usize, service: &str) -> String {
    cluster.ok(node, &["service", "ps", "-q", service]).stdout
}

fn serves(cluster: &Cluster, nodes: &[usize], port: u16) {
    for &node in nodes {
        wait_until(&format!("node {node} serves port {port}"), || {
            cluster
                .ask(node, port)
                .and_then(|name| match name.is_empty() {
                    true => Err("no answer".to_owned()),
                    false => Ok(()),
                })
        });
    }
}

/// Runs a command, and types an answer.
fn answering(cluster: &Cluster, node: usize, line: &str, answer: &str) -> Output {
    let mut command = cluster.command_of(PROGRAM.as_ref(), node, &words(line));
    command.stdin(Stdio::piped());
    command.stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().unwrap();
    writeln!(child.stdin.take().unwrap(), "{answer}").unwrap();
    let output = child.wait_with_output().unwrap();
    Output {
        code: output.status.code(),
        stdout: String::from_utf8(output.stdout).unwrap(),
        stderr: String::from_utf8(output.stderr).unwrap(),
    }
}

#[test]
fn the_same_cluster_returns_to_a_backup_through_a_follower_and_can_undo_that() {
    let (cluster, dir) = (Cluster::new(3), tempfile::tempdir().unwrap());
    let file = dir.path().join("prod.backup").display().to_string();
    let value = dir.path().join("value").display().to_string();
    fs::write(&value, "c4n4ry").unwrap();
    cluster.init(0);
    cluster.join(1, "manager");
    let port = free_port();
    let ok = |line: &str| cluster.ok(1, &words(line));
    ok(&format!("secret create key {value}"));
    ok(&format!(
        "service create --name=kept --replicas=2 -p {}:80 whoami",
        free_port()
    ));
    ok(&format!(
        "service create --name=gone --secret=key -p {port}:80 whoami"
    ));

    let first = ok(&format!("cluster backup {file}"));
    let key = ok("cluster backup-key").stdout;
    assert!(key.starts_with("AGE-SECRET-KEY-1"));
    assert!(first.stderr.contains("cluster backup-key"), "{first:?}");
    let second = cluster.ok(0, &["cluster", "backup", &file]);
    assert_eq!(second.stderr, "", "the key is told once");
    assert!(!ok("cluster inspect").stdout.contains("AGE-"));
    assert_eq!(
        fs::metadata(&file).unwrap().permissions().mode() & 0o777,
        0o600
    );
    assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 2);

    let kept = tasks(&cluster, 1, "kept");
    ok("service rm gone");
    wait_until("the secret is free", || {
        let removed = cluster.run(1, &words("secret rm key"));
        (removed.code == Some(0))
            .then_some(())
            .ok_or(removed.stderr)
    });
    ok(&format!("service create --name=later -p {port}:80 whoami"));
    cluster.join(2, "worker");
    let token = ok("join-token --rotate -q worker").stdout;
    let refused = cluster.fails(2, 1, &["cluster", "backup", &file]);
    assert!(refused.contains("Worker nodes can't be used"), "{refused}");

    let restore = format!("cluster restore {file}");
    let changes = "  create secret key\n  create service gone\n  remove service later\n";
    let declined = answering(&cluster, 1, &restore, "no");
    assert!(
        declined.code == Some(1) && declined.stderr.contains(changes),
        "{declined:?}"
    );
    assert_eq!(names(&cluster, 1, "service"), ["kept", "later"]);
    let done = answering(&cluster, 1, &restore, "yes");
    assert!(
        done.code == Some(0) && done.stdout.contains(changes),
        "{done:?}"
    );
    assert_eq!(names(&cluster, 1, "secret"), ["key"]);
    serves(&cluster, &[0, 1, 2], port);
    assert_eq!(tasks(&cluster, 1, "kept"), kept);
    assert_eq!(ok("join-token -q worker").stdout, token);
    assert!(
        ok(&restore)
            .stdout
            .starts_with("The cluster already matches")
    );

    wait_until("`later` is gone", || {
        let names = names(&cluster, 1, "service");
        (names == ["gone", "kept"])
            .then_some(())
            .ok_or(format!("{names:?}"))
    });
    let mut printed = done.stdout.split_whitespace();
    let replaced = printed.find(|word| word.ends_with(".backup")).unwrap();
    wait_until("the restore is undone", || {
        let undone = cluster.run(1, &["cluster", "restore", "--yes", replaced]);
        (undone.stdout.contains("create service later"))
            .then_some(())
            .ok_or(undone.stderr)
    });
    assert_eq!(tasks(&cluster, 1, "kept"), kept);
}

#[test]
fn bad_files_and_keys_are_refused_before_anything_changes() {
    let (cluster, dir) = (Cluster::new(3), tempfile::tempdir().unwrap());
    let path = |name: &str| dir.path().join(name).display().to_string();
    for (node, name) in [(0, "good"), (1, "foreign")] {
        cluster.init(node);
        cluster.ok(node, &["cluster", "backup", &path(name)]);
        let key = cluster.ok(node, &words("cluster backup-key")).stdout;
        fs::write(path(&format!("{name}.key")), key).unwrap();
    }
    cluster.ok(0, &words("service create --name=later --replicas=0 whoami"));
    let good = fs::read(path("good")).unwrap();
    let mut altered = good.clone();
    altered[good.len() - 40] ^= 1;
    fs::write(path("altered"), altered).unwrap();
    fs::write(path("cut"), &good[..good.len() - 1]).unwrap();
    fs::write(path("text"), "services:\n  web:\n    image: nginx\n").unwrap();
    fs::write(path("empty"), "").unwrap();
    fs::create_dir(path("directory")).unwrap();
    for (name, expected) in [
        ("altered", "altered"),
        ("cut", "truncated"),
        ("text", "not a swarmlet backup"),
        ("empty", "backup"),
        ("foreign", "does not decrypt"),
        ("missing", "cannot read"),
        ("directory", "there is no backup of a cluster"),
    ] {
        let (file, key) = (path(name), path("good.key"));
        let line = ["cluster", "restore", "--yes", &file, "--key-file", &key];
        for (node, line) in [(0, &line[..4]), (2, &line[..])] {
            let refused = cluster.fails(node, 1, line);
            assert!(refused.contains(expected), "{name} on {node}: {refused}");
        }
    }
    let file = path("good");
    let refused = cluster.fails(2, 1, &["cluster", "restore", &file]);
    assert!(refused.contains("--key-file"), "{refused}");
    let refused = cluster.fails(
        2,
        1,
        &["cluster", "restore", &file, "--key-file", &path("text")],
    );
    assert!(refused.contains("not a backup key"), "{refused}");
    for target in [path("directory"), path("missing/below")] {
        let refused = cluster.fails(0, 1, &["cluster", "backup", &target]);
        assert!(refused.contains("cannot write"), "{refused}");
    }
    assert_eq!(names(&cluster, 0, "service"), ["later"]);
    assert!(!cluster.data(2).join("node.json").exists());
    assert_eq!(cluster.processes(2), [0; 0], "the daemon was stopped again");
}

#[test]
fn a_backup_replaces_no_key_and_no_backup_of_something_else() {
    let (cluster, dir) = (Cluster::new(2), tempfile::tempdir().unwrap());
    let path = |name: &str| dir.path().join(name).display().to_string();
    for (node, name) in [(0, "own"), (1, "foreign")] {
        cluster.init(node);
        cluster.ok(node, &["cluster", "backup", "--with-images", &path(name)]);
    }
    fs::write(path("key"), cluster.typed("cluster backup-key")).unwrap();
    std::os::unix::fs::symlink("key", path("link")).unwrap();
    for (command, name, expected) in [
        ("cluster backup", "key", "is not a swarmlet backup"),
        ("cluster backup", "link", "is not a swarmlet backup"),
        ("cluster backup", "foreign", "this cluster's backup key"),
        (
            "volume backup --yes data",
            "key",
            "is not a swarmlet backup",
        ),
        (
            "volume backup --yes data",
            "own",
            "is a backup of the cluster",
        ),
    ] {
        let before = fs::read(path(name)).unwrap();
        let refused = cluster.fails(0, 1, &words(&format!("{command} {}", path(name))));
        assert!(refused.contains(expected), "{refused}");
        assert_eq!(fs::read(path(name)).unwrap(), before);
    }
    fs::write(path("foreign"), "").unwrap();
    let refused = cluster.fails(
        0,
        1,
        &["cluster", "backup", "--with-images", &path("foreign")],
    );
    assert!(refused.contains("foreign.images/index"), "{refused}");
    cluster.ok(0, &["cluster", "backup", &path("foreign")]);
    cluster.ok(0, &["cluster", "backup", "--with-images", &path("own")]);
}

#[test]
fn a_backup_replaces_no_object_of_something_else() {
    let (cluster, aws) = crate::scheduled::start(1);
    for _ in 0..2 {
        cluster.typed("cluster backup s3://shop/prod.backup");
    }
    let refused = cluster.fails(0, 1, &words("volume backup data s3://shop/prod.backup"));
    assert!(refused.contains("is a backup of the cluster"), "{refused}");
    let store = swarmlet_aws::store::Store::at(aws.url(), "AKIA", "secret/AKIA");
    let other = "s3://shop/other.backup".parse().unwrap();
    let runtime = tokio::runtime::Runtime::new().unwrap();
    runtime.block_on(store.put_bytes(&other, b"rows")).unwrap();
    let refused = cluster.fails(0, 1, &words("cluster backup s3://shop/other.backup"));
    assert!(refused.contains("is not a swarmlet backup"), "{refused}");
}

/// Ends the daemon, the balancer and the tasks of a node, and removes its files.
pub(crate) fn destroy(cluster: &Cluster, node: usize) {
    cluster.kill_daemon(node);
    wait_until("the node's processes are gone", || {
        let left = cluster.processes(node);
        for pid in left
            .iter()
            .filter_map(|&pid| rustix::process::Pid::from_raw(pid))
        {
            // It may have ended meanwhile.
            let _ = rustix::process::kill_process(pid, rustix::process::Signal::KILL);
        }
        left.is_empty().then_some(()).ok_or(format!("{left:?}"))
    });
    swarmlet_removal::remove_tree(cluster.data(node)).unwrap();
}

#[test]
fn slow_a_restore_is_refused_until_the_last_manager_is_gone() {
    let (cluster, dir) = (Cluster::new(3), tempfile::tempdir().unwrap());
    let [file, key] = ["backup", "key"].map(|name| dir.path().join(name).display().to_string());
    cluster.init(0);
    cluster.join(1, "worker");
    cluster.ok(0, &["cluster", "backup", &file]);
    fs::write(&key, cluster.typed("cluster backup-key")).unwrap();
    let worker = cluster.typed("node ls --quiet --filter role=worker");
    cluster.ok(0, &["node", "promote", worker.trim()]);
    wait_until("a second manager", || {
        let listed = cluster.run(1, &words("node ls"));
        listed
            .stdout
            .contains("Reachable")
            .then_some(())
            .ok_or(format!("{listed:?}"))
    });
    // The backup has this manager as a worker, and it has no quorum.
    destroy(&cluster, 0);
    let line = format!("cluster restore --yes --key-file {key} {file}");
    let refused = cluster.fails(2, 1, &words(&line));
    assert!(
        refused.contains("--drill") && refused.contains(&cluster.address(1).to_string()),
        "{refused}"
    );
    assert!(!cluster.data(2).join("node.json").exists());

    // Another cluster and a drill have the old addresses.
    destroy(&cluster, 1);
    cluster.init(0);
    cluster.ok(1, &words(&format!("{line} --drill")));
    cluster.ok(1, &["cluster", "backup", &format!("{file}.drill")]);
    let refused = cluster.fails(2, 1, &words(&format!("{line}.drill")));
    assert!(refused.contains("backup of a drill"), "{refused}");
    cluster.ok(2, &words(&line));
}

#[test]
fn a_new_host_continues_the_cluster_and_a_remaining_worker_routes_as_in_the_backup() {
    let (cluster, dir) = (Cluster::new(3), tempfile::tempdir().unwrap());
    let file = dir.path().join("prod.backup").display().to_string();
    cluster.init(0);
    cluster.ok(0, &words("node update --availability=drain host1"));
    cluster.join(1, "worker");
    let (port, later) = (free_port(), free_port());
    let ok = |line: &str| cluster.ok(0, &words(line));
    ok(&format!("service create --name=web -p {port}:80 whoami"));
    ok(&format!(
        "service create --name=kept -p {}:80 whoami",
        free_port()
    ));
    ok(&format!("cluster backup {file}"));
    let (key, kept) = (ok("cluster backup-key").stdout, tasks(&cluster, 0, "kept"));
    let token = ok("join-token -q manager").stdout;
    ok("service rm web");
    ok(&format!("service create --name=later -p {later}:80 whoami"));
    serves(&cluster, &[1], later);
    destroy(&cluster, 0);

    let mut command =
        cluster.command_of(PROGRAM.as_ref(), 0, &["cluster", "restore", "--yes", &file]);
    let restored = Output::of(command.env("SWARMLET_BACKUP_KEY", &key));
    assert!(
        restored.stdout.contains("is now the only manager"),
        "{restored:?}"
    );
    assert_eq!(restored.code, Some(0), "{restored:?}");
    let environment = format!("/proc/{}/environ", cluster.pid(0, "daemon.pid"));
    let environment = fs::read(environment).unwrap_or_default();
    assert!(!String::from_utf8_lossy(&environment).contains("AGE-SECRET"));
    serves(&cluster, &[0, 1], port);
    wait_until("the later port is closed", || cluster.bind(1, later));
    assert_eq!(tasks(&cluster, 0, "kept"), kept);

    cluster.kill_daemon(0);
    let _daemon = cluster.start_daemon(0);
    wait_until("the manager is back", || {
        let scaled = cluster.run(0, &words("service scale web=2"));
        (scaled.code == Some(0)).then_some(()).ok_or(scaled.stderr)
    });
    cluster.ok(2, &["join", "--token", token.trim(), &cluster.address(0)]);
    assert_eq!(names(&cluster, 2, "service"), ["kept", "web"]);
    assert_eq!(cluster.ok(2, &words("cluster backup-key")).stdout, key);
    serves(&cluster, &[2], port);
}
