//! A preview touches nothing of production: not its files, its requests or its disk space.

use anyhow::{Result, ensure};
use swarmlet_integration_tests::{Image, wait_until};

use crate::cluster::{Cluster, LATER, script};

/// Without a sync, a volume returns after most cuts.
const CUTS: u32 = 5;

/// One host with a real file system.
fn only_manager() -> Result<Cluster> {
    let cluster = Cluster::with_disks(1)?;
    cluster.hosts.import(&Image::python()?)?;
    cluster.make_swarm(1)?;
    Ok(cluster)
}

fn run(cluster: &Cluster, lines: &str) -> Result<String> {
    let deploy = r#"deploy() { s stack deploy --resolve-image never "$@"; }"#;
    let printed = script(&cluster.hosts[0], &format!("{deploy}\n{lines}"))?;
    eprintln!("host1$ {lines}\n{printed}");
    Ok(printed)
}

fn refused(cluster: &Cluster, line: &str, expected: &str) -> Result<String> {
    let printed = run(cluster, &format!("{line} || echo exit $?"))?;
    ensure!(printed.contains(expected) && printed.ends_with("exit 1\n"));
    Ok(printed)
}

fn wait_for(cluster: &Cluster, condition: &str) -> Result<()> {
    wait_until(LATER, condition, || {
        script(&cluster.hosts[0], condition).map(|_| Some(()))
    })
}

#[test]
fn a_preview_writes_to_no_path_of_production() -> Result<()> {
    let cluster = only_manager()?;
    run(
        &cluster,
        r#"mkdir -p disk/files/inner disk/other
cat >compose.yaml <<'END'
services:
  web:
    image: python
    init: true
    command: sh -c 'echo $COMPOSE_PROJECT_NAME >/data/owner; busybox sleep 1000'
    volumes: ["${SOURCE}:/data"]
volumes:
  bound: {driver_opts: {type: none, o: bind, device: "${PWD}/disk/files"}}
END
SOURCE=$PWD/disk/files deploy shop"#,
    )?;
    let own_data = "a preview must have its own data";
    for source in ["$PWD/disk/files", "$PWD/disk/./files/inner/", "bound"] {
        let line = format!("SOURCE={source} deploy --expires 1h pr");
        refused(&cluster, &line, own_data)?;
    }
    run(&cluster, "SOURCE=$PWD/disk/other deploy --expires 1h pr")?;
    let mount = "type=bind,source=$PWD/disk,target=/more";
    let update = format!("s service update --mount-add {mount} pr_web");
    refused(&cluster, &update, own_data)?;
    for later in [
        "SOURCE=$PWD/disk/other deploy shop".to_owned(),
        format!("s service create --name tool --no-resolve-image --mount {mount} whoami"),
    ] {
        refused(&cluster, &later, "swarmlet stack rm pr")?;
    }
    ensure!(run(&cluster, "cat disk/files/owner disk/other/owner")? == "shop\npr\n");
    Ok(())
}

#[test]
fn a_preview_gets_no_request_for_production_in_a_shared_network() -> Result<()> {
    let cluster = only_manager()?;
    run(
        &cluster,
        r#"cat >compose.yaml <<'END'
services:
  web:
    image: python
    init: true
    hostname: site
    command: sh -c 'echo $COMPOSE_PROJECT_NAME >/index.html; busybox httpd -f -h /'
    networks: {edge: {aliases: [www]}}
  client: {image: python, init: true, command: busybox sleep 1000, networks: [edge]}
networks:
  edge: {name: edge, external: true}
END
s network create edge
s service create --name proxy --network edge --init --no-resolve-image python busybox sleep 1000
deploy shop; deploy --expires 1h pr"#,
    )?;
    for (asker, names, expected) in [
        ("proxy", "web www site tasks.web web.edge", "shop\n"),
        ("proxy", "pr_web tasks.pr_web pr-web-1", "pr\n"),
        ("pr_client", "web www site tasks.web", "pr\n"),
    ] {
        let ask = format!(
            "for name in {names}; do for try in 1 2 3 4 5 6 7 8; do busybox wget -qO- http://$name; done; done"
        );
        let answers = run(&cluster, &format!("s exec {asker} sh -c '{ask}' | sort -u"))?;
        ensure!(answers == expected);
    }
    // The engine's resolver knows the host names of the containers on its host.
    let addresses =
        "s exec proxy busybox nslookup -type=a site. 127.0.0.11 | grep -c '^Address: 10'";
    ensure!(run(&cluster, addresses)? == "1\n");

    run(
        &cluster,
        "sed -i 's/name: edge, external: true/name: fixed/' compose.yaml; deploy staging",
    )?;
    let error = refused(
        &cluster,
        "deploy --expires 1h pr-2",
        "belongs to stack staging",
    )?;
    ensure!(!error.contains("network rm"));
    Ok(())
}

#[test]
fn a_deleted_volume_stays_deleted_after_a_power_cut() -> Result<()> {
    let cluster = only_manager()?;
    let host = &cluster.hosts[0];
    run(
        &cluster,
        r#"echo 'services: {web: {image: whoami, volumes: ["data:/data"]}}
volumes: {data: }' >compose.yaml"#,
    )?;
    for cut in 0..CUTS {
        run(&cluster, "deploy --expires 1h pr")?;
        host.sync()?;
        let removal = match cut % 2 {
            0 => "s stack rm --volumes pr",
            _ => "s stack rm pr; s volume rm pr_data; s volume rm --node host1 pr_data",
        };
        run(&cluster, removal)?;
        cluster.hosts.cut_power(&[host])?;
        cluster.power_on(host)?;
        cluster.wait_for_write(host, &format!("cut={cut}"))?;
        let volumes = host.docker(&["volume", "ls", "--quiet"])?.success()?;
        ensure!(volumes.is_empty(), "{volumes} has returned after cut {cut}");
    }
    Ok(())
}

/// The task writes as soon as a block is free, until it is stopped. Its directories take the blocks that a large write leaves.
const FILLER: &str = r#"cat >compose.yaml <<'END'
services:
  web:
    image: python
    init: true
    command: sh -c 'until test -e /go; do busybox sleep 0.1; done; while :; do busybox cat /dev/zero >>$FILE 2>&-; while busybox mkdir $FILE.$$((n+=1)) 2>&-; do :; done; busybox sleep 0.02; done'
    volumes: ["data:/data"]
volumes: {data: }
END"#;

/// Lets a stack's task fill the disk, and returns the error of the next change.
fn fill(cluster: &Cluster, stack: &str) -> Result<String> {
    let free = "$(($(stat -f -c '%a * %S' disk) >> 20))";
    run(
        cluster,
        &format!(
            "test -e disk/ballast || fallocate -l $(({free} - 200))M disk/ballast
             s exec {stack}_web sh -c ': >/go'"
        ),
    )?;
    wait_for(cluster, "test $(stat -f -c %a disk) = 0")?;
    refused(cluster, "s network create more", "is full")
}

#[test]
fn a_stack_that_fills_the_disk_of_the_only_manager_is_stopped_and_removed() -> Result<()> {
    let cluster = only_manager()?;
    let host = &cluster.hosts[0];
    run(&cluster, FILLER)?;
    run(
        &cluster,
        "export FILE=/data/fill; deploy shop; deploy staging; deploy --expires 1h pr; deploy --expires 1h idle",
    )?;
    let production = || {
        let words = ["ps", "--quiet", "--filter", "name=shop_web"];
        host.docker(&words)?.success()
    };
    let (before, daemon) = (production()?, host.daemon()?);

    // The removal of the wrong stack does not spoil the next one.
    ensure!(fill(&cluster, "pr")?.contains("swarmlet stack rm --volumes STACK"));
    run(&cluster, "s stack rm --volumes idle")?;
    refused(&cluster, "s network create more", "is full")?;
    ensure!(run(&cluster, "s stack rm --volumes pr")?.contains("pr_data  removed from host1"));
    cluster.wait_for_write(host, "after=removal")?;

    ensure!(fill(&cluster, "staging")?.contains("swarmlet service scale SERVICE=0"));
    // On a full disk, `docker ps` keeps showing the earlier state.
    let writer = host.docker(&["ps", "--quiet", "--filter", "name=staging_web"])?;
    let writer = writer.success()?;
    let runs = || anyhow::Ok(host.docker(&["top", writer.trim()])?.code == Some(0));
    ensure!(runs()?);
    run(&cluster, "s service scale staging_web=0")?;
    wait_until(
        LATER,
        "the end of the task",
        || Ok((!runs()?).then_some(())),
    )?;
    run(&cluster, "s stack rm --volumes --yes staging")?;
    cluster.wait_for_write(host, "after=scale")?;

    // This one writes to its container's own layer.
    run(&cluster, "FILE=/fill deploy --expires 20s brief")?;
    fill(&cluster, "brief")?;
    wait_for(&cluster, "s network create more")?;
    ensure!(run(&cluster, "s stack ls --quiet")? == "shop\n");
    ensure!((production()?, host.daemon()?) == (before, daemon));
    Ok(())
}

#[test]
fn a_preview_that_fills_the_disk_is_removed_after_a_reboot() -> Result<()> {
    let cluster = only_manager()?;
    let host = &cluster.hosts[0];
    run(&cluster, FILLER)?;
    run(&cluster, "FILE=/data/fill deploy --expires 1h pr")?;
    fill(&cluster, "pr")?;
    host.sync()?;
    cluster.hosts.cut_power(&[host])?;
    cluster.power_on(host)?;
    wait_for(&cluster, "s stack ls 2>&1 | grep 'is full'")?;
    // The daemon has released its reserve at the start.
    run(&cluster, "cat /dev/zero >>disk/ballast || true")?;
    run(&cluster, "s stack rm --volumes pr")?;
    cluster.wait_for_write(host, "after=removal")
}

/// Such data moves into another volume when its container ends, and that volume needs disk space.
#[test]
fn a_preview_that_fills_the_disk_through_an_anonymous_volume_is_removed() -> Result<()> {
    let cluster = only_manager()?;
    run(&cluster, &FILLER.replace("data:/data", "/data"))?;
    run(&cluster, "FILE=/data/fill deploy --expires 1h pr")?;
    fill(&cluster, "pr")?;
    run(&cluster, "s stack rm --volumes pr")?;
    cluster.wait_for_write(&cluster.hosts[0], "after=removal")
}
