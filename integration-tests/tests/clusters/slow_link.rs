//! A computer that reaches its cluster through SSH, at 2 Mbit/s.

use std::{fs, time::Duration};

use anyhow::{Result, ensure};
use swarmlet_integration_tests::{Image, Laptop, wait_until};

use crate::cluster::{Cluster, SOON};

/// Each file is larger than the buffers of a connection, and three transfers share the link.
const PREPARE: &str = "head -c 3000000 /dev/urandom >random
    swarmlet service create -q --name site --mount type=volume,source=site,target=/data servers busybox httpd -f -p 81 -h /data
    swarmlet service create -q --name rows --mount type=volume,source=rows,target=/data whoami
    swarmlet cp random site:/data; swarmlet cp random rows:/data
    swarmlet image push -q base";

const DOWNLOADS: &str = "timeout 120 swarmlet forward site 8081:81 >forwarding 2>&1 & forward=$!
    swarmlet volume backup rows rows.backup & backup=$!
    swarmlet cp site:/data/random copied & copy=$!
    curl -fsS --noproxy '*' --retry 10 --retry-delay 1 --retry-connrefused -o fetched http://127.0.0.1:8081/random
    kill $forward; wait $backup; wait $copy
    cmp random copied; cmp random fetched; ! grep reset forwarding";

const UPLOADS: &str = "swarmlet volume restore --yes rows rows.backup & restore=$!
    swarmlet cp random site:/data/again & copy=$!
    swarmlet image push -q padded; wait $restore; wait $copy
    swarmlet exec site busybox cmp /data/random /data/again";

#[test]
fn transfers_complete_and_a_dead_connection_ends() -> Result<()> {
    let cluster = Cluster::of(2)?;
    let [server, own] = [&cluster.hosts[0], &cluster.hosts[1]];
    server.import(&Image::servers()?)?;
    own.import(&Image::new("base", "/bin/true".as_ref(), &[]))?;
    cluster.swarmlet(&["init"])?;
    let _absent = fs::remove_file(server.log("sshd"));
    let laptop = Laptop::new(own, &[server])?;
    laptop.pad("base", "padded", 3_000_000)?;
    let log = || fs::read_to_string(server.log("sshd"));
    laptop.done(PREPARE)?;
    // Only then does a session of Systems Manager end.
    wait_until(SOON, "a disconnect for each login", || {
        let count = |text| anyhow::Ok(log()?.matches(text).count());
        Ok((count("Accepted publickey")? == count("disconnected by user")?).then_some(()))
    })?;

    cluster.hosts.limit_rate(Some("2mbit"))?;
    for transfers in [DOWNLOADS, UPLOADS] {
        let output = laptop.run(transfers)?;
        eprintln!("three transfers: {:.1?}", output.took);
        output.success()?;
    }

    laptop.start("swarmlet exec site busybox sleep 600")?;
    let programs = || {
        let guests = server.guests()?.into_iter().chain(own.guests()?);
        anyhow::Ok(guests.filter(|it| it.name == "swarmlet").count())
    };
    wait_until(SOON, "the command", || {
        let listed = cluster.swarmlet(&["exec", "site", "busybox", "ps"])?;
        Ok(listed.contains("sleep 600").then_some(()))
    })?;
    let connected = programs()?;
    cluster.hosts.disconnect(own)?;
    wait_until(Duration::from_secs(80), "the end of both sides", || {
        ensure!(programs()? == connected - 2, "{:?}", server.guests()?);
        Ok(Some(()))
    })
}
