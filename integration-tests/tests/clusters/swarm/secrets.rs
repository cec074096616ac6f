//! Secrets and configs in containers, and versions of them in a stack.

use std::{
    fs,
    path::{Path, PathBuf},
};

use anyhow::{Context, Result, ensure};
use swarmlet_integration_tests::{Host, wait_until};

use crate::cluster::{Cluster, LATER};

const CANARY: &str = "c4n4ry-of-a-secret-that-nobody-else-has";

/// A file in the only container of a host, and its file system.
fn read_in_container(host: &Host, path: &str) -> Result<(String, String)> {
    let id = host.docker(&["ps", "--quiet"])?.success()?;
    let pid = host.docker(&["inspect", "--format", "{{.State.Pid}}", id.trim()])?;
    let process = PathBuf::from("/proc").join(pid.success()?.trim());
    let content = fs::read_to_string(process.join("root").join(path.trim_start_matches('/')))?;
    let mounts = fs::read_to_string(process.join("mountinfo"))?;
    let mount = mounts
        .lines()
        .find(|line| line.split(' ').nth(4) == Some(path));
    let (_, system) = mount
        .and_then(|line| line.split_once(" - "))
        .with_context(|| format!("{path} is not mounted: {mounts}"))?;
    let system = system.split(' ').next().unwrap_or_default();
    Ok((content, system.to_owned()))
}

fn waits_for(host: &Host, path: &str, expected: &str) -> Result<()> {
    wait_until(LATER, &format!("{expected:?} in {path}"), || {
        let (content, system) = read_in_container(host, path)?;
        ensure!(content == expected, "{content:?}");
        ensure!(system == "tmpfs", "it is on {system}");
        Ok(Some(()))
    })
}

/// The node's directory for plain files: /run/swarmlet-NODE or /dev/shm/swarmlet-NODE.
fn plain_directory(host: &Host) -> Result<PathBuf> {
    let id = host.docker(&["ps", "--quiet"])?.success()?;
    let format = "{{range .Mounts}}{{println .Source}}{{end}}";
    let mounts = host.docker(&["inspect", "--format", format, id.trim()])?;
    let mounts = mounts.success()?;
    let source = mounts.lines().find(|line| line.contains("/run/secrets/"));
    let source = Path::new(source.context("no secret is mounted")?);
    let directory = source.ancestors().nth(4).context("a short path")?;
    ensure!(
        directory.to_string_lossy().contains("/swarmlet-"),
        "{source:?}"
    );
    Ok(directory.to_owned())
}

/// No file of a host has the value. The engine's data is only visible from the host itself.
fn check_disks(cluster: &Cluster) -> Result<()> {
    for host in cluster.hosts.iter() {
        let directory = host.namespace().directory().display().to_string();
        let search = [
            "--recursive",
            "--files-with-matches",
            "--devices=skip",
            CANARY,
            &directory,
        ];
        let found = host.run("grep", &search)?;
        ensure!(found.stdout.is_empty(), "{found:?}");
    }
    Ok(())
}

#[test]
fn a_secret_is_in_memory_and_survives_a_reboot_without_managers() {
    let cluster = Cluster::start_with_disks(1).unwrap();
    let (manager, worker) = (&cluster.hosts[0], &cluster.hosts[1]);
    // Next to the directories of the hosts, and in none of them.
    let file = cluster.hosts.directory().join("value");
    fs::write(&file, CANARY).unwrap();
    let file = file.display().to_string();
    cluster
        .swarmlet(&["secret", "create", "key", &file])
        .unwrap();
    let constraint = format!("node.hostname=={}", worker.name());
    let secret = "source=key,target=/run/secrets/key,uid=7,mode=0400";
    let words = [
        "--name",
        "s",
        "--constraint",
        &constraint,
        "--secret",
        secret,
        "whoami",
    ];
    cluster.create(&words).unwrap();
    waits_for(worker, "/run/secrets/key", CANARY).unwrap();
    check_disks(&cluster).unwrap();

    cluster.kill_daemon(manager).unwrap();
    let plain = plain_directory(worker).unwrap();
    worker.pull_the_plug().unwrap();
    let removed = worker.run("rm", &["-r", &plain.display().to_string()]);
    removed.unwrap().success().unwrap();
    worker.restart_engine().unwrap();
    cluster.start_daemon(worker).unwrap();
    waits_for(worker, "/run/secrets/key", CANARY).unwrap();
    check_disks(&cluster).unwrap();

    cluster.start_daemon(manager).unwrap();
    wait_until(LATER, "the removal", || {
        manager
            .swarmlet(&["service", "rm", "s"])?
            .success()
            .map(Some)
    })
    .unwrap();
    wait_until(LATER, "no plain file", || {
        let left = worker.run("find", &[&plain.display().to_string(), "-type", "f"])?;
        ensure!(left.stdout.is_empty(), "{left:?}");
        Ok(Some(()))
    })
    .unwrap();
}

#[test]
fn a_changed_file_of_a_stack_rolls_out_and_back() {
    const COMPOSE: &str = "services:\n  web:\n    image: whoami\n    secrets: [key]\n\
                           secrets:\n  key: {file: ./key.txt}\n";
    let cluster = Cluster::start(1).unwrap();
    let directory = cluster.hosts.directory().join("shop");
    fs::create_dir_all(&directory).unwrap();
    let compose = directory.join("compose.yaml");
    fs::write(&compose, COMPOSE).unwrap();
    let deploy = |value: &str| {
        fs::write(directory.join("key.txt"), value).unwrap();
        let compose = compose.display().to_string();
        cluster.swarmlet(&["stack", "deploy", "-c", &compose, "shop"])
    };
    let has = |value: &str| {
        let runs = |host: &&Host| {
            let listed = host.docker(&["ps", "--quiet"]).unwrap().success().unwrap();
            !listed.is_empty()
        };
        let host = cluster.hosts.iter().find(runs).unwrap();
        waits_for(host, "/run/secrets/key", value).unwrap();
    };
    let versions = || {
        let listed = cluster.swarmlet(&["secret", "ls", "--quiet"]).unwrap();
        listed.lines().count()
    };
    let output = deploy("one").unwrap();
    assert!(output.contains("Secret   shop_key  created"), "{output}");
    has("one");
    let output = deploy("one").unwrap();
    assert!(output.contains("Service  shop_web  unchanged"), "{output}");
    assert!(!output.contains("Secret"), "{output}");
    let output = deploy("two").unwrap();
    assert!(output.contains("Secret   shop_key  updated"), "{output}");
    has("two");
    assert_eq!(versions(), 2, "a rollback needs the first one");
    cluster
        .swarmlet(&["service", "rollback", "shop_web"])
        .unwrap();
    has("one");
    cluster.swarmlet(&["stack", "rm", "shop"]).unwrap();
    wait_until(LATER, "no secret", || Ok((versions() == 0).then_some(()))).unwrap();
}
