//! The balancers and their endpoint.

use std::{
    fs,
    net::TcpStream,
    process::{Child, Command, Stdio},
    time::Duration,
};

use anyhow::{Result, anyhow};
use swarmlet_integration_tests::{Pid, wait_until};

use super::routes;
use crate::{peers, testbed::Testbed, usage};

/// The names of the balancers.
pub(crate) const SWARMLET: &str = "swarmlet";
pub(crate) const HAPROXY: &str = "HAProxy";
pub(crate) const NGINX: &str = "nginx";
pub(crate) const AGAIN: &str = "swarmlet (again)";

/// The name of the certificate.
pub(crate) const NAME: &str = "bench.test";
/// The processor of the client and the endpoint.
pub(crate) const LOAD_PROCESSOR: &str = "0";
const BALANCER_PROCESSOR: &str = "1";
/// The endpoint has two ports, so that outlier detection has peers to compare.
const ENDPOINT_PORT: u16 = 8080;
const SECOND_PORT: u16 = 8081;

/// A process that listens on a port. Dropping this ends it.
pub(crate) struct Server {
    pub(crate) name: &'static str,
    pub(crate) port: u16,
    child: Child,
}

impl Server {
    /// Starts a command, whose last argument is a file with this configuration.
    pub(crate) fn start(
        testbed: &Testbed,
        name: &'static str,
        port: u16,
        command: &mut Command,
        configuration: &str,
    ) -> Result<Self> {
        let path = testbed.directory().join(format!("{port}.conf"));
        fs::write(&path, configuration)?;
        let child = command.arg(path).stdout(Stdio::null()).spawn()?;
        let server = Self { name, port, child };
        wait_until(Duration::from_secs(10), name, || {
            let connect = move || TcpStream::connect(("127.0.0.1", port));
            let connected = testbed.balancer().thread(connect)?.join();
            Ok(connected.map_err(|_| anyhow!("a thread panicked"))??.ok())
        })?;
        Ok(server)
    }

    pub(crate) fn cpu_time(&self) -> Result<Duration> {
        usage::cpu_time(Pid::from_child(&self.child))
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        // These fail only if the process has already ended.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Starts nginx. It refuses requests without the forwarded headers.
pub(crate) fn endpoint(testbed: &Testbed) -> Result<Server> {
    fs::write(testbed.directory().join("bulk"), vec![7; 1 << 20])?;
    let (directory, page) = (testbed.directory().display(), "x".repeat(1000));
    let configuration = format!(
        r#"user root; daemon off; master_process off; pid {directory}/nginx.pid; error_log stderr;
events {{ worker_connections 4096; }}
http {{
  access_log off; sendfile on; keepalive_requests 100000000;
  server {{
    listen 127.0.0.1:{ENDPOINT_PORT}; listen 127.0.0.1:{SECOND_PORT}; root {directory};
    set $forwarded "$http_x_forwarded_proto $http_x_forwarded_for $http_x_forwarded_host";
    if ($forwarded !~ "^https? 127.0.0.1 {NAME}$") {{ return 400; }}
    # `return` alone would answer before the body has arrived.
    location = /upload {{
      client_body_buffer_size 2m; proxy_pass_request_body off; proxy_set_header Content-Length "";
      proxy_pass http://127.0.0.1:{ENDPOINT_PORT}/small;
    }}
    location = /small {{ return 200 "{page}"; }}
    location = /r0/small {{ return 200 "{page}"; }}
  }}
}}
"#
    );
    let mut command = pinned(testbed, LOAD_PROCESSOR);
    command.args([peers::NGINX, "-c"]);
    Server::start(
        testbed,
        "nginx",
        ENDPOINT_PORT,
        &mut command,
        &configuration,
    )
}

/// Starts swarmlet, HAProxy, swarmlet again and nginx, from port `first` on: with this many routes, or with TLS.
pub(crate) fn balancers(testbed: &Testbed, first: u16, count: Option<u16>) -> Result<[Server; 4]> {
    let pem = peers::certificate(testbed.directory(), NAME)?;
    Ok([
        swarmlet(testbed, SWARMLET, first, &pem, count)?,
        haproxy(testbed, first + 1, &pem, count)?,
        swarmlet(testbed, AGAIN, first + 2, &pem, count)?,
        nginx(testbed, first + 3, &pem, count)?,
    ])
}

/// A command in the namespace that runs its arguments on one processor.
pub(crate) fn pinned(testbed: &Testbed, processor: &str) -> Command {
    let mut command = testbed.balancer().command("taskset");
    command.args(["--cpu-list", processor]);
    command
}

fn swarmlet(
    testbed: &Testbed,
    name: &'static str,
    port: u16,
    pem: &str,
    count: Option<u16>,
) -> Result<Server> {
    let listeners = match count {
        Some(count) => routes::swarmlet(port, count, NAME, [ENDPOINT_PORT, SECOND_PORT])?,
        None => format!(
            r#"[[listeners]]
port = {port}
tls = {{ names = ["{NAME}"], certificate = "{pem}" }}
endpoints = [{{ address = "127.0.0.1:{ENDPOINT_PORT}" }}, {{ address = "127.0.0.1:{SECOND_PORT}" }}]
"#
        ),
    };
    let configuration = format!("ingress = [\"127.0.0.1\"]\nthreads = 1\n{listeners}");
    let mut command = pinned(testbed, BALANCER_PROCESSOR);
    command
        .arg(peers::balancer(name == AGAIN)?)
        .args(["lb", "--config"])
        .env("SWARMLET_LOG", "warn");
    Server::start(testbed, name, port, &mut command, &configuration)
}

fn haproxy(testbed: &Testbed, port: u16, pem: &str, count: Option<u16>) -> Result<Server> {
    // Large buffers help its downloads, but make each small request dearer.
    let buffer = count.map_or(65536, |_| 16384);
    let sections = match count {
        Some(count) => routes::haproxy(
            port,
            count,
            NAME,
            [ENDPOINT_PORT, SECOND_PORT],
            testbed.directory(),
        )?,
        None => format!(
            "listen site
  bind 127.0.0.1:{port} ssl crt {pem} alpn h2,http/1.1
  http-request set-header X-Forwarded-Proto https
  http-request set-header X-Forwarded-For %[src]
  http-request set-header X-Forwarded-Host %[req.hdr(host)]
  server endpoint 127.0.0.1:{ENDPOINT_PORT}
  server second 127.0.0.1:{SECOND_PORT}
"
        ),
    };
    let configuration = format!(
        "global
  maxconn 1000
  nbthread 1
  tune.bufsize {buffer}
defaults
  mode http
  timeout connect 5s
  timeout client 1h
  timeout server 1h
  http-reuse always
{sections}"
    );
    let mut command = pinned(testbed, BALANCER_PROCESSOR);
    command.args([peers::HAPROXY, "-db", "-f"]);
    Server::start(testbed, HAPROXY, port, &mut command, &configuration)
}

fn nginx(testbed: &Testbed, port: u16, pem: &str, count: Option<u16>) -> Result<Server> {
    let location = |path: String| format!("location {path} {{ proxy_pass http://endpoint; }}\n");
    let (tls, locations) = match count {
        Some(count) => (
            "",
            (0..count).map(|it| location(format!("/r{it}/"))).collect(),
        ),
        None => (" ssl; http2 on", location("/".to_owned())),
    };
    let (directory, buffer) = (testbed.directory().display(), count.map_or("64k", |_| "4k"));
    let configuration = format!(
        r#"user root; daemon off; master_process off; pid {directory}/{port}.pid; error_log stderr;
events {{ worker_connections 4096; }}
http {{
  access_log off; keepalive_requests 100000000;
  upstream endpoint {{
    server 127.0.0.1:{ENDPOINT_PORT}; server 127.0.0.1:{SECOND_PORT}; keepalive 64; keepalive_requests 100000000;
  }}
  server {{
    listen 127.0.0.1:{port}{tls};
    server_name {NAME};
    ssl_certificate {pem}; ssl_certificate_key {pem};
    proxy_http_version 1.1; proxy_buffer_size {buffer}; proxy_buffers 8 {buffer}; proxy_max_temp_file_size 0;
    proxy_request_buffering off; client_body_buffer_size {buffer};
    proxy_set_header Connection "";
    proxy_set_header X-Forwarded-Proto $scheme;
    proxy_set_header X-Forwarded-For $remote_addr;
    proxy_set_header X-Forwarded-Host $host;
    {locations}
  }}
}}
"#
    );
    let mut command = pinned(testbed, BALANCER_PROCESSOR);
    command.args([peers::NGINX, "-c"]);
    Server::start(testbed, NGINX, port, &mut command, &configuration)
}
