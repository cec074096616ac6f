//! All machines are lost under load, and a new one restores the cluster from a real S3 server.

use std::collections::BTreeSet;
use std::process::Stdio;
use std::sync::Mutex;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use swarmlet_integration_tests::measured::within;
use swarmlet_integration_tests::{CLIENT, wait_until};

use super::start;
use crate::cluster::LATER;
use crate::recovery::shop::{Shop, ask};

const WEED: &str = "/var/cache/swarmlet-tests/seaweedfs/bin/weed";
const BUCKET: &str = "s3://example-backups/prod";

#[test]
fn a_lost_cluster_lacks_only_seconds_of_rows() -> Result<()> {
    let mut shop = Shop::with_postgresql(17, 3)?;
    shop.variables = format!(
        "AWS_ENDPOINT_URL_S3=http://{CLIENT}:8333 AWS_ACCESS_KEY_ID=key AWS_SECRET_ACCESS_KEY=secret"
    );
    let outside = shop.cluster.hosts.client();
    let server = format!(
        "cd $(mktemp -d -p '{}'); AWS_ACCESS_KEY_ID=key AWS_SECRET_ACCESS_KEY=secret exec {WEED} server -dir=. -ip={CLIENT} \
         -master.telemetry=false -master.peers=none -master.volumeSizeLimitMB=256 -volume.max=16 -volume.minFreeSpace=0 -s3 \
         -filer.localSocket=filer.sock -s3.localSocket=s3.sock",
        shop.cluster.hosts.directory().display()
    );
    let mut weed = outside
        .command("sh")
        .args(["-c", &server])
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .spawn()?;
    let result = lose_and_restore(&shop);
    weed.kill()?;
    weed.wait()?;
    result
}

fn lose_and_restore(shop: &Shop) -> Result<()> {
    // The first or the second write takes long, because the server creates its volumes.
    for (path, body) in [("", ""), ("/first", "x"), ("/second", "x")] {
        shop.eventually(&format!(
            "curl --fail --silent --aws-sigv4 aws:amz:us-east-1:s3 --user key:secret -H 'x-amz-content-sha256: UNSIGNED-PAYLOAD' \
             -X PUT --data '{body}' -H 'Content-Type: text/plain' http://{CLIENT}:8333/example-backups{path}"
        ))?;
    }
    start(shop, BUCKET)?;
    shop.join(1)?;
    shop.join(2)?;
    let acknowledged = Mutex::new(Vec::new());
    let (outside, database) = (shop.cluster.hosts.client(), shop.database);
    thread::scope(|scope| {
        scope.spawn(|| {
            for id in 1..10_000_u32 {
                if ask(
                    outside,
                    database,
                    &format!("INSERT INTO orders VALUES ({id})"),
                )
                .is_err()
                {
                    return;
                }
                acknowledged.lock().unwrap().push((id, Instant::now()));
            }
        });
        // The next leader continues the archive.
        thread::sleep(Duration::from_secs(10));
        let first = shop.host(0);
        shop.cluster.kill_daemon(first)?;
        shop.cluster.wait_for_write(shop.host(1), "elected=yes")?;
        shop.spawn(0, "daemon", "swarmlet daemon")?;
        thread::sleep(Duration::from_secs(25));
        shop.lose(&[0, 1, 2])
    })?;

    shop.ok(&format!(
        "swarmlet cluster restore --yes --advertise-addr 10.0.0.1 --key-file prod.key {BUCKET}"
    ))?;
    let rows = wait_until(LATER, "the rows", || {
        shop.sql("SELECT id FROM orders WHERE id > 0").map(Some)
    })?;
    let rows: BTreeSet<u32> = rows.lines().map(str::parse).collect::<Result<_, _>>()?;
    let acknowledged = acknowledged.into_inner()?;
    let (_, end) = acknowledged.last().context("no row was written")?;
    ensure!(
        acknowledged.len() > 100,
        "only {} rows were written",
        acknowledged.len()
    );
    let first_lost = acknowledged.iter().find(|(id, _)| !rows.contains(id));
    let lost = first_lost.map_or(Duration::ZERO, |(_, at)| end.duration_since(*at));
    within(
        "a lost cluster: the span of the missing rows",
        lost,
        Duration::from_secs(15),
    );
    Ok(())
}
