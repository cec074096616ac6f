//! The kernel memory that a paused download holds on each host, on each way from a client to a task.

use std::fs;
use std::io::{BufRead as _, BufReader};
use std::process::Stdio;

use anyhow::{Context as _, Result, ensure};
use swarmlet_integration_tests::{Host, Image, wait_until};

use crate::cluster::{Cluster, SOON, script};

const CLIENTS: u64 = 8;
const LIMIT: u64 = 3 << 20;

/// Each client reads at full speed, so that all buffers grow, and then pauses until its input ends.
const CLIENT: &str = r#"
import socket, ssl, sys
address, port, count = sys.argv[1], int(sys.argv[2]), int(sys.argv[3])
paused = []
for _ in range(count):
    client = socket.create_connection((address, port), timeout=20)
    if port == 443:
        client = ssl._create_unverified_context().wrap_socket(client, server_hostname="a.test")
    client.sendall(b"GET /video HTTP/1.1\r\nHost: a.test\r\n\r\n")
    assert len(client.makefile("rb").read(50_000_000)) == 50_000_000
    paused.append(client)
print("paused", flush=True)
sys.stdin.read()
"#;

const SETTINGS: &str = "daemon off; user root; error_log stderr; events {}
    http { access_log off; server { listen 80; listen 81; root /run; } }";

const CREATE: &str = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=a.test -keyout - \
        -addext subjectAltName=DNS:a.test -addext basicConstraints=CA:FALSE | s secret create site -
    s service create -q --name video --constraint node.role==manager --config source=nginx,target=/site.conf \
        --mount type=tmpfs,target=/run --mount type=tmpfs,target=/var/lib/nginx \
        -p 80:80 -p 8080:80,path=/ -p 443:81,tls=a.test,cert=site \
        servers busybox sh -c 'busybox truncate -s 1G /run/video && exec nginx -c /site.conf'";

/// The memory of the queues of all TCP sockets in the host's own network.
pub(crate) fn queued(host: &Host) -> Result<u64> {
    let listed = host.run("ss", &["-Htnm"])?.success()?;
    let values = listed
        .split(['(', ','])
        .filter_map(|value| value.strip_prefix(['r', 'w'])?.parse::<u64>().ok());
    Ok(values.sum())
}

/// The memory for each paused download on each host, once no queue grows any more.
fn measure(cluster: &Cluster, entry: &Host, port: u16) -> Result<Vec<u64>> {
    let mut command = cluster.hosts.client().command("python3");
    command.args([
        "-c",
        CLIENT,
        &entry.address().to_string(),
        &port.to_string(),
        &CLIENTS.to_string(),
    ]);
    let mut client = command
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()?;
    let mut line = String::new();
    BufReader::new(client.stdout.take().context("no output")?).read_line(&mut line)?;
    ensure!(
        line == "paused\n",
        "the downloads through port {port} have failed"
    );
    let mut readings = Vec::new();
    let held = wait_until(SOON, "full queues", || {
        let held = cluster.hosts.iter().map(|host| Ok(queued(host)? / CLIENTS));
        readings.push(held.collect::<Result<Vec<u64>>>()?);
        let last = readings
            .last_chunk::<5>()
            .filter(|last| last.iter().all(|held| *held == last[0]));
        Ok(last.map(|last| last[0].clone()))
    });
    drop(client.stdin.take());
    client.wait()?;
    wait_until(SOON, "empty queues", || {
        Ok((queued(entry)? < LIMIT / 10).then_some(()))
    })?;
    held
}

#[test]
fn a_paused_download_holds_at_most_3_mib_on_each_host() -> Result<()> {
    let cluster = Cluster::of(2)?;
    let [own, other] = [&cluster.hosts[0], &cluster.hosts[1]];
    own.import(&Image::servers()?)?;
    cluster.make_swarm(1)?;
    let file = own.namespace().directory().join("nginx.conf");
    fs::write(&file, SETTINGS)?;
    cluster.swarmlet(&["config", "create", "nginx", &file.display().to_string()])?;
    script(own, CREATE)?;
    let check = |way: &str, entry: &Host, port: u16| {
        let held = measure(&cluster, entry, port)?;
        eprintln!(
            "{way}, port {port}: {:?} KiB",
            Vec::from_iter(held.iter().map(|len| len >> 10))
        );
        ensure!(
            held.iter().all(|len| *len <= LIMIT) && held.iter().any(|len| *len > 0),
            "{way}, port {port}: {held:?}"
        );
        Ok(())
    };
    for port in [80, 8080, 443] {
        check("own task", own, port)?;
        check("other host", other, port)?;
    }
    own.close_from(other.address(), "20000-29999")?;
    check("closed task ports", other, 80)
}
