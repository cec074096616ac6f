//! Uploads from a distant client: their buffers grow with the round trip, and together they stay within the memory limit.

use std::io::{BufRead as _, BufReader};
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use swarmlet_integration_tests::{CLIENT, DelayLine, Host, Image, alone, resident_bytes};

use crate::cluster::{Cluster, script};
use crate::paused_downloads::queued;

/// Takes as many bytes of each upload as its path says. It answers with their SHA-256, unless there are more.
const SERVER: &str = r#"
import hashlib, http.server, time
class Handler(http.server.BaseHTTPRequestHandler):
    def do_PUT(self):
        left, digest = int(self.path[1:]), hashlib.sha256()
        while left and (part := self.rfile.read1(min(left, 1 << 20))):
            left -= len(part)
            digest.update(part)
        if int(self.path[1:]) < int(self.headers["Content-Length"]):
            time.sleep(600)
        self.wfile.write(b"HTTP/1.0 200 OK\r\n\r\n" + digest.hexdigest().encode() + b"\n")
http.server.ThreadingHTTPServer.request_queue_size = 2000
http.server.ThreadingHTTPServer(("", 80), Handler).serve_forever()
"#;

/// The first uploads run long enough for their buffers to grow. Each line of input ends a stage.
const STALLING_CLIENT: &str = r#"
import contextlib, resource, selectors, socket, sys
resource.setrlimit(resource.RLIMIT_NOFILE, (4096, 4096))
zeros, open_uploads = bytes(1 << 20), []
for count, taken in [(4, 100_000_000), (996, 300_000)]:
    selector = selectors.DefaultSelector()
    for _ in range(count):
        upload = socket.socket()
        upload.setblocking(False)
        if count > 4:
            upload.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 200_000)
        upload.connect_ex((sys.argv[1], int(sys.argv[2])))
        selector.register(upload, selectors.EVENT_WRITE, [b"PUT /%d HTTP/1.1\r\nHost: a\r\nContent-Length: 9999999999\r\n\r\n" % taken])
        open_uploads.append(upload)
    while ready := selector.select(3):
        for key, _ in ready:
            with contextlib.suppress(BlockingIOError):
                key.fileobj.send(key.data[0] if key.data else zeros)
                key.data.clear()
    print("stalled", flush=True)
    sys.stdin.readline()
"#;

const CREATE: &str = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=a.test -keyout - \
        -addext subjectAltName=DNS:a.test -addext basicConstraints=CA:FALSE | s secret create site -
    s service create -q --name sink --config source=server,target=/server.py -p 80:80 -p 8080:80,path=/ \
        -p 443:80,tls=a.test,cert=site --entrypoint python3 programs /server.py";

fn start() -> Result<(Cluster, DelayLine)> {
    let cluster = Cluster::of(1)?;
    let (host, client) = (&cluster.hosts[0], cluster.hosts.client());
    host.import(&Image::programs()?)?;
    cluster.make_swarm(1)?;
    let file = host.namespace().directory().join("server.py");
    std::fs::write(&file, SERVER)?;
    cluster.swarmlet(&["config", "create", "server", &file.display().to_string()])?;
    script(host, CREATE)?;
    client
        .run(
            "sh",
            &[
                "-c",
                "echo 4096 16384 33554432 >/proc/sys/net/ipv4/tcp_wmem",
            ],
        )?
        .success()?;
    let line = DelayLine::start(
        (host.namespace(), host.address()),
        (client, CLIENT),
        Duration::from_millis(60),
    )?;
    Ok((cluster, line))
}

/// What the host holds in sockets and in the balancer, after each stage of the client.
fn stall(cluster: &Cluster, host: &Host, port: u16) -> Result<[[u64; 2]; 2]> {
    let mut command = cluster.hosts.client().command("python3");
    command.args([
        "-c",
        STALLING_CLIENT,
        &host.address().to_string(),
        &port.to_string(),
    ]);
    let mut client = command
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()?;
    let mut lines = BufReader::new(client.stdout.take().context("no output")?).lines();
    let mut stage = || {
        ensure!(
            lines.next().is_some(),
            "an upload through port {port} has failed"
        );
        let held = [queued(host)?, resident_bytes(host.balancer()?)?];
        eprintln!(
            "port {port}: {} MiB in sockets, {} MiB resident",
            held[0] >> 20,
            held[1] >> 20
        );
        std::io::Write::write_all(client.stdin.as_mut().context("no input")?, b"\n")?;
        Ok(held)
    };
    let stages = [stage()?, stage()?];
    client.wait()?;
    Ok(stages)
}

fn stalled_uploads(port: u16) -> Result<()> {
    // The kernel's limit of memory for TCP covers all namespaces.
    alone();
    let (cluster, _line) = start()?;
    let [[few, _], [sockets, resident]] = stall(&cluster, &cluster.hosts[0], port)?;
    ensure!(
        few > 4 * (3 << 20),
        "distant uploads have buffers like nearby ones: {few} bytes"
    );
    // The bounds of the manual. A small host has a lower limit, and its kernel gives all sockets a tenth of its memory.
    ensure!(
        sockets < (256 << 20) + 1000 * (320 << 10),
        "the sockets hold {sockets} bytes"
    );
    ensure!(resident < 160 << 20, "the balancer holds {resident} bytes");
    Ok(())
}

#[test]
fn a_thousand_stalled_uploads_to_a_plain_port_stay_within_the_limit() -> Result<()> {
    stalled_uploads(80)
}

#[test]
fn a_thousand_stalled_uploads_to_a_route_stay_within_the_limit() -> Result<()> {
    stalled_uploads(8080)
}

/// A large upload raises the window of the connection, and forty further ones lower it again.
#[test]
fn uploads_in_http_2_arrive_whole_while_their_window_changes() -> Result<()> {
    let (cluster, _line) = start()?;
    let (address, directory) = (
        cluster.hosts[0].address(),
        cluster.hosts.directory().display(),
    );
    let uploads = format!(
        r#"cd {directory}; head -c 60000000 /dev/urandom >large; head -c 3000000 large >small
        small=$(for _ in $(seq 40); do echo -T small https://a.test/3000000; done)
        curl -sSk --http2 --resolve a.test:443:{address} --parallel --parallel-max 20 -T large https://a.test/60000000 \
            $small -T large https://a.test/60000000 | sort | uniq -c >got
        {{ sha256sum large large; for _ in $(seq 40); do sha256sum small; done; }} | cut -c-64 | sort | uniq -c | diff - got"#
    );
    cluster
        .hosts
        .client()
        .run("sh", &["-ec", &uploads])?
        .success()
        .map(drop)
}
