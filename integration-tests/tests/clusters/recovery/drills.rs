//! A restore on a spare host while the real cluster runs on the first one.

use std::net::UdpSocket;
use std::thread::sleep;
use std::time::Duration;

use anyhow::{Result, ensure};
use swarmlet_integration_tests::{CLIENT, wait_until};

use super::shop::{FIRST_ROWS, Shop};
use crate::cluster::LATER;

const RESTORE: &str =
    "swarmlet cluster restore --yes --key-file prod.key s3://example-backups/prod";
const BACK_UP: &str = "swarmlet cluster backups run";
const ORDERS: &str =
    "PGPASSWORD=sesame psql -U app -d shop -XqAtc 'SELECT count(*) FROM orders' -h";
const SPARE: usize = 1;

/// Each service has another way out. A device that begins with two slashes counts as shared storage.
const SERVICES: &str = "
    mkdir export path; echo real >export/file; echo real >path/file
    create() { swarmlet service create --quiet --stop-signal SIGKILL --name \"$@\"; }
    create plain --dns CLIENT --mount type=bind,source=$PWD/path,target=/data stored-web
    create proxy --label swarmlet.backup.export=live --network host --publish published=8080,target=8080,mode=host \
        --mount type=volume,source=export,target=/data,volume-opt=type=none,volume-opt=o=bind,volume-opt=device=/$PWD/export \
        --entrypoint /busybox stored-web httpd -f -p 8080 -h /data
    create nightly --schedule '* * * * *' --entrypoint /busybox stored-web true";

#[test]
fn a_drill_serves_the_application_and_touches_nothing_else() -> Result<()> {
    let shop = production()?;
    shop.ok(&SERVICES.replace("CLIENT", &CLIENT.to_string()))?;
    shop.ok(&format!(
        "{BACK_UP}; swarmlet join-token --quiet worker >token"
    ))?;
    let name_server = shop
        .cluster
        .hosts
        .client()
        .thread(|| UdpSocket::bind((CLIENT, 53)))?
        .join()
        .unwrap()??;
    name_server.set_nonblocking(true)?;
    let is_asked = || std::iter::from_fn(|| name_server.recv(&mut [0; 512]).ok()).count() > 0;
    ensure!(
        ways_out(&shop, 0)? == 2 && is_asked(),
        "the probes find nothing"
    );

    refused(&shop, SPARE, RESTORE, "--drill")?;
    on(&shop, SPARE, "test ! -e $SWARMLET_DATA_DIR/node.json")?;
    refused(&shop, 0, &format!("{RESTORE} --drill"), "spare host")?;
    // From here on, only the drill uses AWS.
    shop.ok("swarmlet cluster update --backup-to none; sleep 2")?;
    shop.aws.account().calls.clear();
    shop.host(0).drop_from(shop.host(SPARE).address())?;
    shop.follow("rehearse-a-recovery")?;
    check_application(&shop, SPARE)?;
    on(
        &shop,
        SPARE,
        "swarmlet volume restore --yes export; curl --silent 10.0.0.2:8080/file | grep -x real",
    )?;
    ensure!(ways_out(&shop, SPARE)? == 0);
    on(
        &shop,
        SPARE,
        "swarmlet cluster inspect | grep '\"Drill\": true'",
    )?;
    let ping = format!("swarmlet cluster update --notify-ping {}", shop.aws.url());
    for line in [
        BACK_UP,
        RESTORE,
        &ping,
        "swarmlet cluster backup s3://example-backups/other",
    ] {
        refused(&shop, SPARE, line, "drill")?;
    }

    refused(
        &shop,
        2,
        "swarmlet join --token-file token 10.0.0.2",
        "does not match",
    )?;
    let token = on(&shop, SPARE, "swarmlet join-token --quiet manager")?;
    on(
        &shop,
        2,
        &format!("swarmlet join --token {} 10.0.0.2", token.trim()),
    )?;
    check_application(&shop, 2)?;

    shop.cluster.kill_daemon(shop.host(SPARE))?;
    shop.host(SPARE).restart_engine()?;
    shop.spawn(SPARE, "daemon", "swarmlet daemon")?;
    check_application(&shop, SPARE)?;
    // The job is due meanwhile.
    sleep(Duration::from_secs(60));
    ensure!(ways_out(&shop, SPARE)? == 0 && !is_asked());
    let found = on(&shop, SPARE, "swarmlet doctor")?;
    ensure!(found.contains("is a drill"), "{found}");
    let runs = on(&shop, SPARE, "swarmlet service ps nightly")?;
    ensure!(!runs.contains("host2") && !runs.contains("host3"), "{runs}");
    ensure!(shop.ok("cat export/file path/file")? == "real\nreal\n");
    ensure!(
        shop.host(0).dropped()? == 0,
        "the drill has contacted an old node"
    );
    let calls = shop.aws.account().calls.clone();
    let reads = |call: &String| {
        [":Get", ":List", ":Head", ":Describe"]
            .iter()
            .any(|verb| call.contains(verb))
    };
    ensure!(!calls.is_empty() && calls.iter().all(reads), "{calls:?}");

    for number in [2, SPARE] {
        ensure!(
            !on(
                &shop,
                number,
                "swarmlet leave --force >&2; docker volume ls --quiet"
            )?
            .contains(['_', '-'])
        );
    }
    Ok(())
}

#[test]
fn a_restore_that_cannot_see_its_predecessor_deletes_none_of_its_backups() -> Result<()> {
    let shop = production()?;
    shop.cluster.hosts.cut(shop.host(0), shop.host(SPARE))?;
    on(&shop, SPARE, RESTORE)?;
    shop.sql("INSERT INTO orders VALUES (1)")?;
    shop.ok(&format!("{BACK_UP}; {BACK_UP}"))?;
    let sets = || shop.ok("swarmlet cluster backups ls --quiet");
    let of_production = sets()?;
    for _ in 0..4 {
        on(&shop, SPARE, BACK_UP)?;
    }
    let all = sets()?;
    ensure!(
        all.starts_with(&of_production) && all.lines().count() == 4,
        "{all}"
    );
    for number in [0, SPARE] {
        eventually(
            &shop,
            number,
            "! swarmlet doctor >found; grep 'two clusters write' found",
        )?;
    }

    // The newest dump and the newest archive are those of the spare host.
    for latest in ["--at latest", ""] {
        shop.ok(&format!(
            "swarmlet volume export shop_data {latest} >dump; grep -x 1 dump"
        ))?;
    }
    shop.ok(&format!("{BACK_UP}; {BACK_UP}; {BACK_UP}"))?;
    let later = sets()?;
    ensure!(
        later.starts_with(&all[of_production.len()..]) && later.lines().count() == 4,
        "{later}"
    );

    // After a real loss, the spare host's archive is still the one that has begun last.
    shop.cluster.kill_daemon(shop.host(SPARE))?;
    shop.ok(BACK_UP)?;
    shop.sql("INSERT INTO orders VALUES (2)")?;
    sleep(Duration::from_secs(15));
    shop.lose(&[0, SPARE])?;
    let said = shop.refused(RESTORE, "for the original")?;
    let original = said.split(' ').find(|word| word.ends_with("/state-0"));
    shop.ok(&format!(
        "swarmlet cluster restore --yes --key-file prod.key {}",
        original.unwrap()
    ))?;
    ensure!(
        shop.first_rows()? == FIRST_ROWS
            && shop.sql("SELECT sum(id) FROM orders WHERE id > 0")?.trim() == "3"
    );
    Ok(())
}

/// Without test restores, because the set with the last verified dump would not expire.
fn production() -> Result<Shop> {
    let shop = Shop::with_postgresql(17, 3)?;
    shop.ok("swarmlet init --advertise-addr 10.0.0.1")?;
    shop.deploy("postgres-continuous", "host1")?;
    shop.ok(&format!(
        "swarmlet cluster update --backup-to s3://example-backups/prod --backup-keep 2 --backup-verify=false; {BACK_UP}
         swarmlet cluster backup-key >prod.key"
    ))?;
    shop.eventually("swarmlet cluster inspect | grep -E '\"HasBase\": ?true'")?;
    Ok(shop)
}

/// Writes to what is shared in production, and reads through the published ports of a host.
fn check_application(shop: &Shop, number: usize) -> Result<()> {
    let address = shop.host(number).address();
    for service in ["plain", "proxy"] {
        eventually(
            shop,
            number,
            &format!("swarmlet exec {service} /busybox sh -c 'echo drill >/data/file'"),
        )?;
    }
    eventually(
        shop,
        number,
        "swarmlet exec shop_web /busybox nc -w 2 db 5432 -e /busybox true",
    )?;
    let ask = format!(
        "{ORDERS} {address} | grep -x {FIRST_ROWS}; curl --silent {address}:8080/file | grep -x drill"
    );
    wait_until(LATER, "the published ports", || {
        shop.cluster
            .hosts
            .client()
            .run("sh", &["-ec", &ask])?
            .success()
            .map(Some)
    })
    .map(drop)
}

/// The number of services that reach a server outside the cluster. Each also asks for an outside name.
fn ways_out(shop: &Shop, number: usize) -> Result<usize> {
    let server = shop
        .aws
        .url()
        .trim_start_matches("http://")
        .replace(':', " ");
    on(
        shop,
        number,
        "swarmlet exec plain /busybox timeout 2 /busybox nslookup mail.example || :",
    )?;
    let probe = format!(
        "for name in plain proxy; do
             swarmlet exec $name /busybox sh -c '! /busybox nc -w 2 {server} -e /busybox true || echo reached'
         done"
    );
    Ok(on(shop, number, &probe)?.lines().count())
}

fn on(shop: &Shop, number: usize, line: &str) -> Result<String> {
    shop.type_in(number, line)?.success()
}

fn eventually(shop: &Shop, number: usize, line: &str) -> Result<()> {
    wait_until(LATER, line, || on(shop, number, line).map(Some)).map(drop)
}

fn refused(shop: &Shop, number: usize, line: &str, expected: &str) -> Result<()> {
    let output = shop.type_in(number, line)?;
    ensure!(
        output.code == Some(1) && output.stderr.contains(expected),
        "expected {expected:?} in {output:?}"
    );
    Ok(())
}
