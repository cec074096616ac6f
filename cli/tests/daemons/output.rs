//! What commands print: the fields of a plan, the states of services, and text from outside.

use std::fs;

use serde_json::{Value, json};
use swarmlet_core::model::printable;

use crate::cluster::{Cluster, Output, wait_until};

/// Clears the screen in two ways, reverses the text, and starts a line.
const FOREIGN: &str = "x\u{1b}[2J\u{9b}2J\u{202e}\r\nFORGED";

/// The words of a command line, with [`FOREIGN`] for each `%`.
fn words(line: &str) -> Vec<String> {
    line.split(' ')
        .map(|word| word.replace('%', FOREIGN))
        .collect()
}

#[track_caller]
fn assert_plain(what: &str, text: &str) {
    for line in text.split('\n') {
        assert_eq!(printable(line), line, "{what}");
        assert!(!line.trim_start().starts_with("FORGED"), "{what}: {text}");
    }
}

/// Runs a command that must end with this code, and must print only plain text.
#[track_caller]
fn run(cluster: &Cluster, code: i32, line: &str) -> Output {
    let words = words(line);
    let output = cluster.run(0, &words.iter().map(String::as_str).collect::<Vec<_>>());
    assert_eq!(output.code, Some(code), "{line}: {output:?}");
    assert_plain(line, &output.stdout);
    assert_plain(line, &output.stderr);
    output
}

fn rows(output: &Output) -> Vec<Value> {
    let lines = output.stdout.lines();
    lines
        .map(|line| serde_json::from_str(line).unwrap())
        .collect()
}

#[track_caller]
fn wait_for_states(cluster: &Cluster, expected: &[&str]) {
    wait_until("the services have their states", || {
        let rows = rows(&run(cluster, 0, "service ls --format json"));
        let states = rows.iter().map(|row| row["State"].as_str().unwrap());
        match states.eq(expected.iter().copied()) {
            true => Ok(()),
            false => Err(format!("{rows:?}")),
        }
    });
}

#[test]
fn text_from_outside_stays_text() {
    let cluster = Cluster::new(1);
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("content").display().to_string();
    fs::write(&path, "a\u{1b}[2J\u{9b}2J").unwrap();
    for line in [
        "init --hostname=%",
        "node update --label-add=%=% self",
        "network create --label=%=% net",
        &format!("secret create --label=%=% key {path}"),
        &format!("config create --label=%=% page {path}"),
        "service create -d --name=a --label=%=% --container-label=%=% --env=A=% /bin/sh -c sleep\t600 %",
        "service create -d --name=b --restart-condition=none --workdir=/% /bin/true",
        "service create -d --name=c --constraint=node.labels.a==% /bin/true",
    ] {
        run(&cluster, 0, line);
    }
    wait_for_states(&cluster, &["running", "failed", "no-node"]);
    for line in [
        "service ls",
        "service ps a b c",
        "service ps --no-trunc a b c",
        "service inspect a b c",
        "node ls",
        "node ps self",
        "node inspect self",
        "network ls",
        "network inspect net",
        "secret ls",
        "secret inspect key",
        "config ls",
        "config inspect page",
        "volume ls",
        "certificate ls",
        "route ls",
        "stack ls",
        "lb status",
        "events",
        "info",
    ] {
        for format in ["table", "json"] {
            run(&cluster, 0, &format!("{line} --format={format}"));
        }
    }
    run(
        &cluster,
        1,
        "service update --dry-run --label-add=%=b --replicas=2 a",
    );
    run(
        &cluster,
        1,
        "service create --name=d --restart-condition=none --workdir=/% /bin/true",
    );
    run(&cluster, 1, "service inspect --pretty %");
    run(&cluster, 2, "service ls --%");
    let doctor = cluster.run(0, &["doctor"]);
    assert_plain("doctor", &(doctor.stdout + &doctor.stderr));
    let log = fs::read_to_string(cluster.data(0).join("daemon.log")).unwrap();
    assert_plain("the daemon's log", &log);

    let shown = run(&cluster, 0, "node ls").stdout;
    assert!(shown.contains(&*printable(FOREIGN)), "{shown}");
    assert_eq!(
        rows(&run(&cluster, 0, "node ls --format=json"))[0]["Hostname"],
        FOREIGN
    );
    let shown: Value = serde_json::from_str(&run(&cluster, 0, "service inspect a").stdout).unwrap();
    assert_eq!(shown[0]["Spec"]["Labels"][FOREIGN], FOREIGN);
}

#[test]
fn services_have_a_state_and_advice_below_the_table() {
    let cluster = Cluster::new(1);
    cluster.init(0);
    for service in [
        "a --restart-condition=none /bin/true",
        "b --restart-condition=none /bin/false",
        "c /bin/false",
        "d --replicas=0 /bin/true",
        "e /bin/sleep 600",
    ] {
        run(&cluster, 0, &format!("service create -d --name={service}"));
    }
    wait_for_states(
        &cluster,
        &["completed", "failed", "crash-loop", "stopped", "running"],
    );
    run(&cluster, 0, "service update -d --image=/bin/false e");
    wait_for_states(
        &cluster,
        &[
            "completed",
            "failed",
            "crash-loop",
            "stopped",
            "update-paused",
        ],
    );
    let listed = run(&cluster, 0, "service ls");
    assert_eq!(listed.stdout.lines().count(), 6, "{listed:?}");
    assert!(
        listed.stdout.lines().all(|line| line.len() < 100),
        "{listed:?}"
    );
    assert!(
        listed.stderr.contains("swarmlet service logs b"),
        "{listed:?}"
    );
}

#[test]
fn a_plan_lists_the_fields_that_change_without_secrets() {
    let cluster = Cluster::new(1);
    cluster.init(0);
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("compose.yaml").display().to_string();
    let write = |replicas: u32, password: &str| {
        let service = format!(
            "image: /bin/sleep, command: ['600'], network_mode: host, environment: [KEY={password}], \
             deploy: {{replicas: {replicas}}}"
        );
        fs::write(&path, format!("services: {{web: {{{service}}}}}")).unwrap();
    };
    write(0, "hunter1");
    run(&cluster, 0, &format!("stack deploy -q -c {path} shop"));
    write(2, "hunter2");
    for line in [
        &format!("stack deploy --dry-run -c {path} shop"),
        "service update --dry-run --replicas=2 --env-add=KEY=hunter2 shop_web",
    ] {
        let table = run(&cluster, 1, line);
        let expected =
            "\nChanges of service shop_web:\n  env KEY: changed (hidden)\n  replicas: 0 -> 2\n";
        assert!(table.stdout.ends_with(expected), "{table:?}");
        let json = run(&cluster, 1, &format!("{line} --format=json"));
        let expected = json!([
            {"Field": "env KEY", "Old": "(hidden)", "New": "(hidden)"},
            {"Field": "replicas", "Old": "0", "New": "2"},
        ]);
        assert_eq!(rows(&json)[0]["Changes"], expected);
        assert!(!format!("{table:?} {json:?}").contains("hunter"));
    }
}

#[test]
fn a_template_of_info_has_the_managers() {
    let cluster = Cluster::with_workers(1);
    let template = "{{range .Swarm.RemoteManagers}}{{.Addr}} {{eq .NodeID $.Swarm.NodeID}}{{end}}";
    let [manager, worker] = [0, 1].map(|node| cluster.ok(node, &["info", "--format", template]));
    assert_eq!(manager.stdout, format!("{} true\n", cluster.address(0)));
    assert_eq!(worker.stdout, "\n");
    assert!(worker.stderr.contains("is empty on a worker"));
}
