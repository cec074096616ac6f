//! What users type by mistake, on a loopback cluster: it is refused, or the command says why
//! nothing comes of it, and ends.

use std::time::{Duration, Instant};

use crate::cluster::{Cluster, Output, free_port};

/// Runs `service create` with a name and further arguments.
fn create(cluster: &Cluster, name: &str, args: &[&str]) -> Output {
    cluster.run(0, &[&["service", "create", "--name", name], args].concat())
}

/// The command fails, and its last words contain `part`.
#[track_caller]
fn says(output: &Output, part: &str) {
    assert_eq!(output.code, Some(1), "{output:?}");
    assert!(output.stderr.contains(part), "{part:?} in {output:?}");
}

#[test]
fn slow_a_command_ends_where_nothing_can_come_of_it() {
    let cluster = Cluster::new(1);
    cluster.init(0);
    // No node can have a task, or not for now.
    let begun = Instant::now();
    let nowhere = ["--constraint=node.labels.zone==x", "whoami"];
    let global = create(
        &cluster,
        "all",
        &[&["--mode=global"], &nowhere[..]].concat(),
    );
    let reason = "no suitable node (scheduling constraints not satisfied on 1 node)";
    says(&global, &format!("service all has no tasks: {reason}"));
    // Tasks of `whoami` without a port of their own would all listen on 80.
    let publish = format!("-p={}:80", free_port());
    says(
        &create(
            &cluster,
            "some",
            &[&[publish.as_str()], &nowhere[..]].concat(),
        ),
        &format!("1 of 1 tasks wait for a node: {reason}"),
    );
    assert!(begun.elapsed() >= Duration::from_secs(20));
    let in_time = create(
        &cluster,
        "soon",
        &[&["--wait-timeout=1s"], &nowhere[..]].concat(),
    );
    says(
        &in_time,
        "not complete within 1s: overall progress: 0 out of 1 tasks",
    );
    // They are there all the same, and start once they can.
    cluster.ok(0, &["node", "update", "--label-add=zone=x", "host1"]);
    cluster.ok(0, &["service", "scale", "some=2"]);

    // A task that ends at once: the reason, and what it wrote.
    let script = "echo no database >&2; exit 3";
    let crashing = create(&cluster, "bad", &["/bin/sh", "-c", script]);
    says(&crashing, "a task failed 3 times in a row");
    says(&crashing, "non-zero exit (3)");
    says(&crashing, "no database");
}

#[test]
fn slow_a_command_ends_if_the_runtime_rejects_the_task() {
    let cluster = Cluster::new(1);
    cluster.init(0);
    let rejected = create(&cluster, "ghost", &["/nowhere/ghost"]);
    says(&rejected, "a task failed 3 times in a row");
    says(&rejected, "No such image: /nowhere/ghost");
}

#[test]
fn a_deployment_ends_if_a_service_waits_for_one_that_failed() {
    let cluster = Cluster::new(1);
    cluster.init(0);
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("compose.yaml").display().to_string();
    // The job still runs when the second deployment begins. One that had failed would run again, as an update.
    let deploy = |duration: &str, args: &[&str]| {
        let file = r#"
services:
  migrate:
    image: /bin/sh
    command: ["-c", "sleep 4; exit 3"]
    network_mode: host
    restart: "no"
  web:
    image: /bin/sleep
    command: ["DURATION"]
    network_mode: host
    depends_on: {migrate: {condition: service_completed_successfully}}
"#;
        std::fs::write(&path, file.replace("DURATION", duration)).unwrap();
        let command = ["stack", "deploy", "-c", &path, "shop"];
        cluster.run(0, &[&command[..], args].concat())
    };
    let created = deploy("600", &["--detach"]);
    assert_eq!(created.code, Some(0), "{created:?}");
    let updated = deploy("601", &[]);
    says(&updated, "Error: job shop_migrate failed");
    says(&updated, "\nservice shop_web keeps waiting\n");
    says(&updated, "non-zero exit (3)");
}

/// With `--prune`, a renamed service would be gone, and the new one refused.
#[test]
fn a_deployment_that_is_refused_changes_nothing() {
    let cluster = Cluster::new(1);
    cluster.init(0);
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("compose.yaml").display().to_string();
    let deploy = |file: &str, args: &[&str]| {
        std::fs::write(&path, file).unwrap();
        let command = ["stack", "deploy", "--detach", "-c", &path, "shop"];
        cluster.run(0, &[&command[..], args].concat())
    };
    let first = "services: {a: {image: /bin/sleep, command: ['600'], network_mode: host}}";
    let created = deploy(first, &[]);
    assert_eq!(created.code, Some(0), "{created:?}");
    let renamed = "
services:
  b: {image: /bin/sleep, command: ['600'], networks: [own, outside], configs: [settings]}
networks: {own: , outside: {external: true}}
configs: {settings: {content: x}}
";
    let refused = deploy(renamed, &["--prune"]);
    assert_eq!(refused.code, Some(1), "{refused:?}");
    says(&refused, "outside");
    for (kind, expected) in [("service", "shop_a"), ("network", ""), ("config", "")] {
        let left = cluster.ok(0, &[kind, "ls"]).stdout;
        let own = left
            .split_whitespace()
            .find(|word| word.starts_with("shop_"));
        assert_eq!(own.unwrap_or_default(), expected, "{left}");
    }
    let renamed = renamed.replace(", outside]", "]");
    let planned = deploy(&renamed, &["--prune", "--dry-run"]);
    assert_eq!(planned.code, Some(1), "{planned:?}");
    let lines: Vec<&str> = planned.stdout.lines().collect();
    let removal = lines.iter().find(|line| line.starts_with("remove "));
    assert!(
        removal.is_some_and(|line| line.contains("service shop_a")),
        "{planned:?}"
    );
}

#[test]
fn slow_an_update_to_a_constraint_that_no_node_meets_says_so_and_ends() {
    let cluster = Cluster::new(1);
    cluster.init(0);
    let created = create(&cluster, "ng", &["--replicas=2", "/bin/sleep", "600"]);
    assert_eq!(created.code, Some(0), "{created:?}");
    let update = |args: &[&str]| cluster.run(0, &[&["service", "update", "ng"], args].concat());
    let reason = "no suitable node (scheduling constraints not satisfied on 1 node)";
    let in_time = update(&["--constraint-add=node.labels.zone==x", "--wait-timeout=3s"]);
    says(&in_time, "not complete within 3s: ");
    says(&in_time, reason);
    // Without a time limit, the command gives nodes some time to become available.
    let patient = update(&["--constraint-add=node.labels.rack==y"]);
    says(&patient, &format!("tasks wait for a node: {reason}"));
}

#[test]
fn slow_an_update_of_a_global_service_that_fits_no_node_says_so_and_ends() {
    let cluster = Cluster::new(1);
    cluster.init(0);
    let created = create(&cluster, "all", &["--mode=global", "/bin/sleep", "600"]);
    assert_eq!(created.code, Some(0), "{created:?}");
    let nowhere = "--constraint-add=node.labels.zone==x";
    let updated = cluster.run(0, &["service", "update", nowhere, "all"]);
    let reason = "no suitable node (scheduling constraints not satisfied on 1 node)";
    says(&updated, &format!("service all has no new tasks: {reason}"));
}

/// Neither update can pause: the first replaces no task, and the second continues after failures.
#[test]
fn slow_an_update_of_a_service_whose_task_crashes_at_once_says_so_and_ends() {
    let cluster = Cluster::new(1);
    cluster.init(0);
    let script = "echo no database >&2; exit 3";
    let created = create(&cluster, "bad", &["--replicas=0", "/bin/sh", "-c", script]);
    assert_eq!(created.code, Some(0), "{created:?}");
    let updated = cluster.run(0, &["service", "update", "--replicas=1", "bad"]);
    says(&updated, "a task failed 3 times in a row");
    says(&updated, "non-zero exit (3)");
    says(&updated, "no database");

    let script = "[ -z $BAD ] && exec /bin/sleep 600; echo bad setting >&2; exit 4";
    let created = create(&cluster, "good", &["/bin/sh", "-c", script]);
    assert_eq!(created.code, Some(0), "{created:?}");
    let go_on = "--update-failure-action=continue";
    let updated = cluster.run(0, &["service", "update", "--env-add=BAD=1", go_on, "good"]);
    says(&updated, "a task failed 3 times in a row");
    says(&updated, "bad setting");
}

#[test]
fn ports_of_swarmlet_are_not_published() {
    let cluster = Cluster::new(2);
    cluster.init(0);
    let refused = |published: &str, part: &str| {
        for args in [
            vec!["service", "create", "-p", published, "whoami"],
            vec!["service", "create", "--dry-run", "-p", published, "whoami"],
        ] {
            let output = cluster.run(0, &args);
            assert!(output.code != Some(0), "{output:?}");
            assert!(output.stderr.contains(part), "{output:?}");
        }
    };
    refused("2378:80", "port 2378 cannot be published");
    let address = cluster.address(0);
    let (_, cluster_port) = address.rsplit_once(':').unwrap();
    refused(&format!("{cluster_port}:80"), "uses it for its daemon");
    refused(
        "published=2377,target=80,mode=host",
        "port 2377 cannot be published",
    );

    // The other way about: a node that would use a published port itself.
    let port = free_port();
    let publish = format!("{port}:80");
    cluster.ok(
        0,
        &["service", "create", "--name=ng", "-p", &publish, "whoami"],
    );
    let token = cluster.ok(0, &["join-token", "-q", "worker"]).stdout;
    let range = format!("{}-{port}", port - 10);
    let join = [
        "join",
        "--task-ports",
        &range,
        "--token",
        token.trim(),
        &address,
    ];
    let said = cluster.fails(1, 1, &join);
    let expected = format!("port {port} is published by service ng, but this node would use");
    assert!(said.contains(&expected), "{said}");

    // And a daemon that is started again with such a setting.
    cluster.kill_daemon(0);
    let http = format!("{}:{port}", Cluster::ip(0));
    let said = cluster.fails(0, 1, &["daemon", "--http-addr", &http]);
    assert!(said.contains(&expected), "{said}");
}

#[test]
fn an_update_that_changes_nothing_restarts_nothing() {
    let cluster = Cluster::new(1);
    cluster.init(0);
    let publish = format!("{}:80", free_port());
    let publish = publish.as_str();
    let created = create(
        &cluster,
        "ng",
        &["-e=B=2", "-e=A=1", "-p", publish, "whoami"],
    );
    assert_eq!(created.code, Some(0), "{created:?}");
    let tasks = || cluster.ok(0, &["service", "ps", "-q", "ng"]).stdout;
    let before = tasks();
    for again in [["--env-add", "B=2"], ["--publish-add", publish]] {
        cluster.ok(0, &[&["service", "update", "ng"], &again[..]].concat());
    }
    assert_eq!(tasks(), before);
    cluster.refused(
        0,
        &["service", "update", "--env-rm=NOSUCH", "ng"],
        "Error: the service has no environment variable NOSUCH",
    );
}

#[test]
fn an_advised_command_is_on_its_own_line() {
    let cluster = Cluster::new(1);
    cluster.init(0);
    let program = env!("CARGO_BIN_EXE_swarmlet").as_ref();
    let words = ["service", "create", "--network", "back", "whoami"];
    let output = cluster.command_of(program, 0, &words).output().unwrap();
    let expected =
        "Error: network back not found\n  create it with:\n    swarmlet network create back\n";
    assert_eq!(String::from_utf8(output.stderr).unwrap(), expected);
}
