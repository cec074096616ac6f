//! Previews come and go beside production, and leave nothing on any host.

use std::time::Duration;

use anyhow::{Result, ensure};
use swarmlet_integration_tests::{Host, Image, busy, wait_until};

use crate::cluster::{Cluster, LATER, script};

/// Nodes keep an image for two minutes after its last use, and look for such images twice a minute.
const IMAGES_GO_WITHIN: Duration = Duration::from_secs(240);

const FILES: &str = r#"
cat >compose.yaml <<'END'
services:
  web:
    build: {context: ., args: [VERSION]}
    image: shop:prod
    secrets: [token]
    configs: [page]
    ports: [{target: 80, published: 80, x-host: "${COMPOSE_PROJECT_NAME}.example.com"}]
    volumes: ["data:/data"]
    deploy: {placement: {constraints: ["node.hostname!=${AVOIDED:-none}"]}}
  agent:
    image: whoami
    volumes: [{type: volume, source: cache, target: /cache, x-backup: false}]
    deploy: {mode: global}
secrets: {token: {environment: VERSION}}
configs: {page: {content: page}}
volumes: {data: {x-backup: true}, cache: }
END
printf 'FROM whoami\nCOPY version /\n' >Dockerfile
printf '*\n!version\n' >.dockerignore
"#;

struct Team<'a>(&'a Cluster);

impl Team<'_> {
    /// Types lines on the first host. `deploy STACK FLAGS` builds an image that no other stack has.
    fn run(&self, lines: &str) -> Result<String> {
        let deploy = r#"deploy() {
            mkdir -p "$1" && cp compose.yaml Dockerfile .dockerignore "$1" && echo "$1" >"$1/version"
            (cd "$1" && VERSION=$1 && export VERSION && shift && s stack deploy --build --build-on host1 "$@")
        }"#;
        let printed = script(&self.0.hosts[0], &format!("{deploy}\n{lines}"))?;
        eprintln!("host1$ {lines}\n{printed}");
        Ok(printed)
    }

    /// Everything that the cluster lists.
    fn objects(&self) -> Result<String> {
        let lists = "for kind in stack service network secret config volume image; do s $kind ls --quiet | sort; done";
        script(&self.0.hosts[0], lists)
    }

    fn wait_for(&self, line: &str, expected: &str) -> Result<()> {
        wait_until(LATER, expected, || {
            Ok(script(&self.0.hosts[0], line)?
                .contains(expected)
                .then_some(()))
        })
    }

    fn wait_for_objects(&self, expected: &str) -> Result<()> {
        wait_until(LATER, "the end of the previews", || {
            let objects = self.objects()?;
            ensure!(objects == expected, "{objects}");
            Ok(Some(()))
        })
    }
}

/// Everything that an engine has. Backups replace production's containers, so those count by their services.
fn contents(host: &Host) -> Result<Vec<String>> {
    let mut lines = Vec::new();
    for words in [
        &[
            "ps",
            "--all",
            "--format",
            r#"{{.Label "com.docker.stack.namespace"}}"#,
        ][..],
        &["volume", "ls", "--quiet"],
        &["images", "--all", "--quiet"],
        &["network", "ls", "--format", "{{.Name}}"],
    ] {
        lines.extend(host.docker(words)?.success()?.lines().map(str::to_owned));
    }
    lines.sort();
    lines.dedup();
    Ok(lines)
}

#[test]
fn twenty_previews_leave_nothing_behind() -> Result<()> {
    busy();
    let cluster = Cluster::start_with_disks(1)?;
    let (team, hosts) = (Team(&cluster), &cluster.hosts);
    team.run(FILES)?;
    team.run(
        r#"AVOIDED=host3 deploy shop; s cluster update --backup-to "$PWD/backups" --backup-keep 1"#,
    )?;
    team.run("s cluster backups run")?;
    let objects = team.objects()?;
    let engines: Vec<_> = hosts.iter().map(contents).collect::<Result<_>>()?;

    let refused = team.run("deploy shop --expires 1s || echo exit $?")?;
    ensure!(
        refused.contains("only a new stack can get an expiry") && refused.ends_with("exit 1\n")
    );
    let refused = team.run("s stack rm --volumes shop </dev/null || echo exit $?")?;
    ensure!(refused.contains("the files of volume shop_data on") && refused.ends_with("exit 1\n"));

    let fixed = r#"mkdir fixed; sed 's/data: {/&name: shop_data, /; /build:/d' compose.yaml >fixed/fixed.yaml"#;
    for (flag, ending) in [("--dry-run", "exit 255\n"), ("", "exit 1\n")] {
        let refused = team.run(&format!(
            "{fixed}; (cd fixed; VERSION=1 s stack deploy -c fixed.yaml --expires 1h {flag} || echo exit $?); rm -r fixed"
        ))?;
        ensure!(refused.contains("a preview must have its own data") && refused.ends_with(ending));
    }

    for first in [1, 5, 9, 13] {
        let [one, two, three, four] = [0, 1, 2, 3].map(|offset| first + offset);
        team.run(&format!(
            "deploy pr-{one} --expires 5s & a=$!; deploy pr-{two} --expires 5s & b=$!
             deploy pr-{three} --expires 1h & c=$!; deploy pr-{four} --expires 1h; wait $a; wait $b; wait $c
             s cluster backups run; s stack rm --volumes pr-{three} pr-{four}"
        ))?;
        team.wait_for_objects(&objects)?;
    }

    // The third host is off when two previews end, and when one of them is opened again.
    team.run("deploy pr-17 --expires 1h; deploy pr-18 --expires 1h")?;
    let again = "cd pr-17; VERSION=pr-17 s stack deploy --dry-run";
    ensure!(
        team.run(&format!("{again} || echo exit $?"))?
            .ends_with("Nothing else would change.\nexit 1\n")
    );
    let lifted = team.run(&format!("{again} --expires never || echo exit $?"))?;
    ensure!(lifted.contains("expires: 1h -> never") && !lifted.contains("service pr-17"));
    hosts.cut_power(&[&hosts[2]])?;
    team.wait_for("s node ls", " Down ")?;
    let removed = team.run("s stack rm --volumes pr-17; deploy pr-18 --expires 1s --detach")?;
    ensure!(removed.contains("pr-17_cache  is removed when host3 returns"));
    team.run("s stack rm --volumes pr-18; deploy pr-17 --expires 1h")?;
    cluster.power_on(&hosts[2])?;
    cluster.all_ready()?;
    team.run("deploy pr-17; s stack rm --volumes pr-17")?;

    // The advice of a plain removal.
    let left = team.run("deploy pr-19 --expires 1h; s stack rm pr-19")?;
    let (_, advice) = left.split_once("swarmlet stack rm --volumes ").unwrap();
    let id: String = advice
        .chars()
        .take_while(char::is_ascii_alphanumeric)
        .collect();
    team.run(&format!(
        "s stack rm --volumes --yes {id}; s stack rm --volumes {id}"
    ))?;
    team.run("deploy pr-20 --expires 1s; s cluster backups run")?;

    team.wait_for_objects(&objects)?;
    for (host, before) in hosts.iter().zip(&engines) {
        wait_until(IMAGES_GO_WITHIN, "an engine without previews", || {
            let mut left = contents(host)?;
            left.retain(|line| !before.contains(line));
            ensure!(left.is_empty(), "{} still has {left:?}", host.name());
            Ok(Some(()))
        })?;
    }
    let sets = team.run("s cluster backups run >/dev/null; s cluster backups ls --quiet; find backups -name '*pr-*'")?;
    ensure!(
        sets.matches("/backups/").count() == 1 && !sets.contains("pr-"),
        "{sets}"
    );
    Ok(())
}

#[test]
fn a_deletion_and_an_expiry_let_a_dump_finish() -> Result<()> {
    let cluster = Cluster::with_image(&Image::python()?)?;
    cluster.make_swarm(3)?;
    let team = Team(&cluster);
    let objects = team.objects()?;
    team.run(
        r#"cat >compose.yaml <<'END'
services:
  db: {image: python, init: true, command: busybox sleep 1000, volumes: ["data:/data"]}
volumes: {data: }
END"#,
    )?;
    // The dump lasts longer than a lease.
    let printed = team.run(
        r#"s stack deploy --resolve-image never --expires 10s pr
        s volume backup pr_data pr.backup --dump 'busybox sleep 20; echo rows of pr' & first=$!
        s stack deploy --resolve-image never shop
        s volume backup shop_data shop.backup --dump ': >/data/begun; busybox sleep 20; echo rows of shop' & second=$!
        s exec shop_db sh -c 'until test -e /data/begun; do busybox sleep 0.1; done'
        s stack rm --volumes --yes shop || echo exit $?
        wait $first; wait $second
        s stack rm --volumes --yes shop
        s volume export pr_data pr.backup; s volume export shop_data shop.backup"#,
    )?;
    for expected in [
        "a backup of volume shop_data is running",
        "exit 1\n",
        "shop_data  removed from host",
        "rows of pr\n",
        "rows of shop\n",
    ] {
        ensure!(printed.contains(expected), "{expected} is missing");
    }
    team.wait_for_objects(&objects)
}

#[test]
fn a_deletion_takes_no_volume_that_waits_for_its_turn_in_a_set() -> Result<()> {
    let cluster = Cluster::with_image(&Image::python()?)?;
    cluster.make_swarm(1)?;
    // Files are copied after all dumps.
    let printed = Team(&cluster).run(
        r#"deploy_marked() {
            echo 'services: {db: {image: python, init: true, command: busybox sleep 1000, volumes: ["data:/data"]}}
volumes: {data: {x-backup: '"$2"'}}' >compose.yaml
            s stack deploy --resolve-image never $1
        }
        deploy_marked slow '{dump: "until test -e /data/go; do busybox sleep 0.1; done; echo rows", load: busybox cat}'
        deploy_marked shop true
        s cluster update --backup-to "$PWD/backups"
        s stack rm --volumes --yes shop || echo exit $?
        s exec slow_db sh -c ': >/data/go'
        s cluster backups run
        s stack rm --volumes --yes shop"#,
    )?;
    for expected in [
        "a backup of volume shop_data is running",
        "exit 1\n",
        "are deleted; its last backup is from",
        "shop_data  removed from host",
    ] {
        ensure!(printed.contains(expected), "{expected} is missing");
    }
    Ok(())
}

#[test]
fn a_removed_stack_leaves_its_last_backup_until_its_set_is_removed() -> Result<()> {
    let cluster = Cluster::start(1)?;
    let team = Team(&cluster);
    team.run(FILES)?;
    team.run(r#"deploy staging; s cluster update --backup-to "$PWD/backups" --backup-keep 1; s cluster backups run"#)?;
    let removed = team.run("s stack rm --volumes --yes staging; sleep 1; s cluster backups run")?;
    ensure!(removed.contains("are deleted; its last backup is from"));
    let codes = r#"for name in staging "" feature/x; do s stack rm --volumes "$name" 2>/dev/null && echo 0 || echo $?; done"#;
    ensure!(team.run(codes)? == "0\n1\n1\n");
    let sets = script(&cluster.hosts[0], "s cluster backups ls --quiet")?;
    let [old, new] = Vec::from_iter(sets.lines())[..] else {
        panic!("{sets}");
    };
    let (folder, name) = old.rsplit_once('/').unwrap();
    team.run(&format!("ln -s {folder} link"))?;
    for spelling in [
        "NAME",
        "NAME/",
        "DIR/NAME/",
        "DIR//NAME",
        "DIR/./NAME",
        "$PWD/link/NAME",
    ] {
        let given = spelling.replace("NAME", name).replace("DIR", folder);
        let refused = team.run(&format!(
            "s cluster backups rm {given} </dev/null || echo exit $?"
        ))?;
        // Without the later set, the cluster's backup would count as the last one, too.
        ensure!(refused.contains("the last backup of volume staging_data"));
        ensure!(!refused.contains("of the cluster") && refused.ends_with("exit 1\n"));
    }
    team.run(&format!(
        "s cluster backups rm --yes {name}; test ! -e {old}; test -e {new}"
    ))?;

    // The removal of the newest set is no loss, and the schedule replaces it.
    team.run(&format!("sleep 1; s cluster backups rm --yes {new}"))?;
    team.wait_for("s cluster backups ls", " complete ")?;
    ensure!(!team.run("s doctor || true")?.contains("has lost"));
    Ok(())
}
