//! What commands keep, pass on or hide by default. These cases need containers.

use anyhow::Result;
use swarmlet_integration_tests::Image;

use crate::cluster::{Cluster, script};

/// `site KEYS VERSION` writes a Compose file whose port has these further keys.
const SITE: &str = r#"
export COMPOSE_PROJECT_NAME=shop
site() {
cat >compose.yaml <<END
services:
  web:
    image: whoami
    environment: {VERSION: '$2'}
    secrets: [users]
    ports: [{published: 80, target: 80, x-path: /, $1}]
    deploy: {update_config: {monitor: 100ms}, rollback_config: {monitor: 100ms}}
secrets: {users: {file: users}}
END
}
echo ann:planted-password >users
"#;

fn one_host() -> Result<Cluster> {
    let cluster = Cluster::of(1)?;
    cluster.make_swarm(1)?;
    Ok(cluster)
}

#[test]
fn only_a_change_that_says_so_removes_a_guard() -> Result<()> {
    let cluster = one_host()?;
    let run = |lines: &str| script(&cluster.hosts[0], &format!("{SITE}{lines}"));
    let status = || run("curl -so /dev/null --noproxy '*' -w '%{http_code}' localhost");
    run("site '' 1; s stack deploy; site 'x-allow: 192.0.2.0/24' 2; s stack deploy")?;
    let said = run(
        "s stack rollback; s service inspect shop_web | sed '/PreviousSpec/,$d' | grep VERSION=1",
    )?;
    assert!(
        said.contains("the rollback keeps allow on port 80"),
        "{said}"
    );
    assert_eq!(status()?, "403");

    let said = run("site '' 1; ! s stack deploy")?;
    assert!(said.contains("pass --allow-unguarded"), "{said}");
    run("s stack deploy --allow-unguarded")?;
    assert_eq!(status()?, "200");

    run(
        "s service update --publish-rm 80 --publish-add published=80,target=80,path=/,allow=192.0.2.0/24 --env-add A=1 shop_web",
    )?;
    let said = run("s service rollback shop_web")?;
    assert!(said.contains("the rollback keeps allow"), "{said}");
    assert_eq!(status()?, "403");
    Ok(())
}

#[test]
fn run_passes_a_file_or_a_slow_pipe_on() -> Result<()> {
    let cluster = one_host()?;
    let host = &cluster.hosts[0];
    host.import(&Image::programs()?)?;
    script(
        host,
        "echo three rows >dump.sql; s service create -q --name db programs busybox sleep 600",
    )?;
    for line in [
        "s run db busybox cat <dump.sql",
        "(sleep 2; cat dump.sql) | s run db busybox cat",
    ] {
        assert!(script(host, line)?.contains("three rows"), "{line}");
    }
    Ok(())
}

#[test]
fn no_output_has_a_key_a_password_or_a_token() -> Result<()> {
    const COMMANDS: &str = r#"
        site 'x-basic-auth: users' '{{secret "users"}}'
        s stack config; s stack deploy --dry-run || :; s stack deploy
        s cluster backup one.backup; s cluster update --backup-to $PWD/sets; s cluster backups run; s cluster backups ls
        s cluster update --notify http://127.0.0.1:9/planted-password || :; s cluster update --notify-test || :
        s cluster inspect; s cluster restore --yes one.backup; s info; s doctor || :; s node inspect host1
        s service inspect shop_web; s service ps shop_web; s service logs shop_web; s route ls
        s secret ls; s secret inspect shop_users; s stack history; s events --since 1h
        curl -sf --noproxy '*' localhost:2378/metrics; cat $SWARMLET_DATA_DIR/daemon.log"#;
    let cluster = one_host()?;
    let host = &cluster.hosts[0];
    let said = script(host, &format!("{SITE}{COMMANDS}"))?;
    assert!(said.contains("run `swarmlet cluster backup-key`"), "{said}");
    for planted in [
        "planted-password",
        "AGE-SECRET-KEY",
        "PRIVATE KEY",
        &cluster.token("manager")?,
    ] {
        assert_eq!(
            said.lines().find(|line| line.contains(planted)),
            None,
            "{planted}"
        );
    }
    assert!(script(host, "s cluster backup-key")?.contains("AGE-SECRET-KEY"));
    Ok(())
}
