//! The value of a secret reaches its task, and nothing else: no disk, no log, no list, no metric.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use rustix::process::Signal;

use crate::cluster::{Cluster, Daemon, wait_until};

const CANARY: &str = "c4n4ry-of-a-secret-that-nobody-else-has";

/// Every form in which the value could be found: as it is, in base64, and as a digest, which would let others test
/// guesses.
fn traces() -> Vec<(&'static str, Vec<u8>)> {
    let pipe = |script: &str| {
        let script = format!("printf %s {CANARY} | {script}");
        let output = Command::new("sh").args(["-c", &script]).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        output.stdout.trim_ascii().to_vec()
    };
    let digest = pipe("sha256sum | cut -c 1-64");
    let digits = std::str::from_utf8(&digest).unwrap();
    let raw = (0..8).map(|byte| u8::from_str_radix(&digits[2 * byte..][..2], 16).unwrap());
    vec![
        ("value", CANARY.as_bytes().to_vec()),
        // The last characters depend on what follows.
        ("base64", pipe("base64 -w 0 | cut -c 1-48")),
        ("digest", digest[..16].to_vec()),
        ("digest in bytes", raw.collect()),
    ]
}

#[track_caller]
fn check(place: &str, bytes: &[u8]) {
    for (form, trace) in traces() {
        let found = bytes.windows(trace.len()).any(|window| window == trace);
        assert!(!found, "the {form} is in {place}");
    }
}

/// Checks every file below a directory. Returns how many there are.
#[track_caller]
fn check_files(directory: &Path) -> usize {
    let mut count = 0;
    for entry in fs::read_dir(directory).unwrap() {
        let entry = entry.unwrap();
        let (path, kind) = (entry.path(), entry.file_type().unwrap());
        if kind.is_dir() {
            count += check_files(&path);
        } else if kind.is_file()
            && let Ok(bytes) = fs::read(&path)
        {
            // A file that is gone was replaced meanwhile.
            check(&path.display().to_string(), &bytes);
            count += 1;
        }
    }
    count
}

/// The directory of all nodes.
fn root(cluster: &Cluster) -> PathBuf {
    cluster.data(0).ancestors().nth(2).unwrap().to_owned()
}

#[test]
fn a_value_is_nowhere_but_in_its_task() {
    let cluster = Cluster::with_workers(1);
    let outside = tempfile::tempdir().unwrap();
    let (value, seen) = (outside.path().join("value"), outside.path().join("seen"));
    fs::write(&value, CANARY).unwrap();
    let id = cluster.ok(0, &["secret", "create", "key", value.to_str().unwrap()]);
    check("its id", id.stdout.as_bytes());
    let script = format!(
        "wc -c <\"$SWARMLET_FILES/run/secrets/key\" >>{}; exec sleep 1000",
        seen.display()
    );
    let create = ["service", "create", "--name=s", "--secret=key"];
    let on_worker = [
        "--constraint=node.hostname==host2",
        "/bin/sh",
        "-c",
        &script,
    ];
    cluster.ok(0, &[&create[..], &on_worker].concat());
    let runs = |times: usize| {
        wait_until("the task has read the secret", || {
            let text = fs::read_to_string(&seen).map_err(|error| error.to_string())?;
            let sizes: Vec<&str> = text.lines().map(str::trim).collect();
            match sizes == vec![CANARY.len().to_string(); times] {
                true => Ok(()),
                false => Err(format!("{sizes:?}")),
            }
        });
    };
    runs(1);

    for line in [
        "secret ls",
        "secret ls --format=json",
        "secret inspect key",
        "secret inspect --pretty key",
        "service inspect s",
        "service inspect --pretty s",
        "service ps --no-trunc --format=json s",
        "service logs s",
        "node inspect host2",
        "info --format=json",
    ] {
        let output = cluster.ok(0, &line.split(' ').collect::<Vec<_>>());
        check(line, (output.stdout + &output.stderr).as_bytes());
    }
    for node in 0..2 {
        for page in ["/metrics", "/healthz"] {
            check(page, cluster.page(node, page).as_bytes());
        }
        // What a crash leaves.
        cluster.signal(cluster.pid(node, "daemon.pid"), Signal::ABORT);
        wait_until("the daemon is back", || {
            match cluster.run(node, &["info"]).code {
                Some(0) => Ok(()),
                code => Err(format!("{code:?}")),
            }
        });
    }
    let count = check_files(&root(&cluster));
    assert!(count > 10, "only {count} files");

    let _daemon = without_managers(&cluster);
    runs(2);
    check_files(&root(&cluster));
}

/// The worker starts while no manager is there, and its task has ended.
fn without_managers(cluster: &Cluster) -> Daemon {
    cluster.kill_daemon(0);
    cluster.kill_daemon(1);
    let shims = cluster.processes(1).into_iter().filter(|pid| {
        let line = fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
        line.split(|byte| *byte == 0).any(|word| word == b"shim")
    });
    for shim in shims {
        cluster.kill(shim);
    }
    cluster.start_daemon(1)
}

#[test]
fn files_are_managed_as_in_docker() {
    let cluster = Cluster::new(1);
    cluster.init(0);
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("app.conf");
    fs::write(&file, "level=info\n").unwrap();
    let file = file.to_str().unwrap();
    let id = cluster.ok(0, &["config", "create", "--label=a=b", "app", file]);
    let config = cluster.ok(0, &["config", "inspect", "app"]).stdout;
    let config: serde_json::Value = serde_json::from_str(&config).unwrap();
    assert_eq!(config[0]["ID"], id.stdout.trim());
    assert_eq!(config[0]["Spec"]["Data"], "bGV2ZWw9aW5mbwo=");
    assert_eq!(config[0]["Spec"]["Labels"]["a"], "b");
    let create = ["config", "create", "app", file];
    cluster.refused(0, &create, "Error: config app already exists");
    cluster.refused(0, &["secret", "rm", "app"], "Error: no such secret: app");
    let missing = ["service", "create", "--secret=key", "whoami"];
    cluster.refused(
        0,
        &missing,
        "Error: secret key not found: create it with `swarmlet secret create key FILE`",
    );
    let create = "service create --name=s --config=app /bin/sleep 600";
    cluster.ok(0, &Vec::from_iter(create.split(' ')));
    let refused = cluster.fails(0, 1, &["config", "rm", "app"]);
    assert!(
        refused.contains("config app is in use by service s: "),
        "{refused}"
    );
    cluster.ok(0, &["service", "update", "--config-rm=app", "s"]);
    assert_eq!(cluster.ok(0, &["config", "rm", "app"]).stdout, "app\n");
    assert_eq!(cluster.ok(0, &["config", "ls", "-q"]).stdout, "");
}

/// The managers keep all files in memory.
#[test]
fn a_stack_leaves_no_files_that_it_no_longer_has() {
    let cluster = Cluster::new(1);
    cluster.init(0);
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("compose.yaml").display().to_string();
    let deploy = |config: &str, duration: &str| {
        let file = r#"
services:
  web:
    image: /bin/sleep
    command: ["DURATION"]
    network_mode: host
    configs: [CONFIG]
    deploy: {update_config: {monitor: 0s}}
configs: {CONFIG: {content: x}}
"#;
        let file = file.replace("DURATION", duration).replace("CONFIG", config);
        fs::write(&path, file).unwrap();
        cluster
            .ok(0, &["stack", "deploy", "-c", &path, "shop"])
            .stdout
    };
    let names = || cluster.ok(0, &["config", "ls"]).stdout;
    deploy("first", "600");
    let said = deploy("second", "600");
    assert!(said.contains("Config   shop_first  removed"), "{said}");
    assert!(names().contains("shop_first (replaced)"), "{}", names());
    // The first deployment leaves the history, and with it the last way back to the file.
    for seconds in 601..610 {
        deploy("second", &seconds.to_string());
    }
    wait_until("the first config is removed", || {
        let names = names();
        match names.contains("shop_second") && !names.contains("shop_first") {
            true => Ok(()),
            false => Err(names),
        }
    });
}

#[test]
fn a_variable_gets_a_value_that_no_command_shows() {
    let cluster = Cluster::with_workers(1);
    let outside = tempfile::tempdir().unwrap();
    let value = outside.path().join("value");
    fs::write(&value, format!("{CANARY}{{{{\n")).unwrap();
    cluster.ok(0, &["secret", "create", "key", value.to_str().unwrap()]);
    cluster.ok(
        0,
        &[
            "service",
            "create",
            "--name=s",
            "--secret=key",
            r#"--env=A={{.Task.Slot}}:{{secret "key"}}!"#,
            "--constraint=node.hostname==host2",
            "--update-monitor=1s",
            "/bin/sleep",
            "1000",
        ],
    );
    assert_eq!(
        cluster.ok(0, &["exec", "s", "printenv", "A"]).stdout,
        format!("1:{CANARY}{{{{!\n")
    );
    for line in [
        "service inspect s",
        "service ps --no-trunc --format=json s",
        "events",
    ] {
        check(
            line,
            cluster
                .ok(0, &Vec::from_iter(line.split(' ')))
                .stdout
                .as_bytes(),
        );
    }
    assert!(check_files(&cluster.data(0)) > 0);
    for (line, expected) in [
        (
            "service update --secret-rm key s",
            "variable A uses secret key",
        ),
        (
            "secret create --aws /prod/db db",
            "needs managers that are EC2 instances",
        ),
        (
            "service update --aws-role arn:aws:iam::123456789012:role/a s",
            "needs managers that are EC2 instances",
        ),
        (
            "cluster update --scale-hosts grow",
            "needs a cluster that `join --aws` has created",
        ),
    ] {
        let output = cluster.run(0, &Vec::from_iter(line.split(' ')));
        assert!(
            output.code == Some(1) && output.stderr.contains(expected),
            "{output:?}"
        );
    }
}
