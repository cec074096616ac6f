//! Measures one upload and one download with a long round trip, through a cluster and through HAProxy and nginx.

use std::{fs, time::Duration};

use anyhow::{Context, Result, bail};
use swarmlet_integration_tests::{DelayLine, Host, Hosts, wait_until};

use crate::{
    nodes::{self, LIMIT},
    peers::{self, NGINX_STREAM},
    report::Subject,
    session::{Comparison, Session},
    table::{Figure, Sample},
    testbed::{set_congestion_control, shell},
    tls::servers::{HAPROXY, NAME, NGINX, SWARMLET},
};

pub(crate) const SUBJECT: Subject = Subject {
    name: "distance",
    title: "Transfers with a long round trip, compared with HAProxy and nginx",
    method: "## How it is measured\n\n\
        curl connects to the first of two hosts. A program delays the packets either to the client, or to the second host, \
        which then has the task. The MTU is 9000, and all send buffers may grow to 32 MiB. A transfer is counted by its \
        receiver, from its first byte, for about 20 round trips and a second. Where swarmlet uses its relay, the others \
        also encrypt the distant link, and a second HAProxy decrypts it. Their windows of HTTP/2 are raised to 32 MiB.\n",
};

const ROUND_TRIPS_MS: [u64; 3] = [20, 100, 200];

/// With the usual limit of 4 MiB, the sender would limit each transfer.
const SEND_BUFFERS: &str = "4096 16384 33554432";

/// A way from the client to the task. HAProxy has the port after swarmlet's, and nginx the one after that.
struct Way {
    name: &'static str,
    port: u16,
    protocol: Protocol,
    /// The task is distant, and not the client.
    has_distant_task: bool,
}

#[derive(Clone, Copy, PartialEq)]
enum Protocol {
    Tcp,
    Http1,
    Http2,
}

const WAYS: [Way; 5] = [
    Way {
        name: "plain port",
        port: 8010,
        protocol: Protocol::Tcp,
        has_distant_task: false,
    },
    Way {
        name: "route",
        port: 8020,
        protocol: Protocol::Http1,
        has_distant_task: false,
    },
    Way {
        name: "HTTP/2",
        port: 8030,
        protocol: Protocol::Http2,
        has_distant_task: false,
    },
    Way {
        name: "distant task",
        port: 8040,
        protocol: Protocol::Tcp,
        has_distant_task: true,
    },
    Way {
        name: "relay",
        port: 8050,
        protocol: Protocol::Http2,
        has_distant_task: true,
    },
];

/// The other proxies reach a container as well, either directly or through a second HAProxy with TLS.
const PEER_TASK_PORT: u16 = 9001;
const PEER_RELAY_PORT: u16 = 9000;

const HAPROXY_SETTINGS: &str = "global\n  maxconn 100\n  tune.bufsize 65536\n  tune.h2.fe.rxbuf 32m\n\
    defaults\n  timeout connect 5s\n  timeout client 1m\n  timeout server 1m\n";

pub(crate) fn measure(session: &mut Session) -> Result<()> {
    session.uses(peers::haproxy_version()?);
    session.uses(peers::nginx_version()?);
    let hosts = Hosts::start(2, &nodes::sink_image()?)?;
    set_up(&hosts)?;
    let entry = (hosts[0].namespace(), hosts[0].address());
    for (ms, way) in ROUND_TRIPS_MS
        .into_iter()
        .flat_map(|ms| WAYS.iter().map(move |way| (ms, way)))
    {
        let name = &format!("{} at {ms} ms", way.name);
        session.part(name, |session| {
            let far = if way.has_distant_task {
                (hosts[1].namespace(), hosts[1].address())
            } else {
                (hosts.client(), swarmlet_integration_tests::CLIENT)
            };
            let _line = DelayLine::start(entry, far, Duration::from_millis(ms))?;
            let rows = [SWARMLET, HAPROXY, NGINX];
            let comparison = Comparison {
                name,
                about: "One transfer in each direction.",
                rows: &rows,
                ratios: &[(SWARMLET, HAPROXY), (SWARMLET, NGINX)],
                rounds: session.few_rounds(),
            };
            session.compare(&comparison, |row| {
                let (port, _) = (way.port..)
                    .zip(rows)
                    .find(|(_, name)| *name == row)
                    .context("no such row")?;
                transfer(&hosts, way, port, Duration::from_millis(ms))
            })
        });
    }
    Ok(())
}

fn transfer(hosts: &Hosts, way: &Way, port: u16, round_trip: Duration) -> Result<Sample> {
    let scheme = if way.protocol == Protocol::Http2 {
        "https"
    } else {
        "http"
    };
    let (address, time) = (hosts[0].address(), 20 * round_trip + Duration::from_secs(1));
    let curl = |options: &str, path: &str| {
        let limit = (time + 4 * round_trip).as_secs_f64();
        let words = format!(
            "-sk -m {limit} -H Expect: --resolve {NAME}:{port}:{address} {options} {scheme}://{NAME}:{port}/{path}"
        );
        // Transfers end with a timeout.
        let printed = hosts
            .client()
            .run("curl", &Vec::from_iter(words.split_whitespace()))?
            .stdout;
        let numbers = printed
            .split_terminator(',')
            .map(|number| number.trim().parse::<f64>());
        numbers
            .collect::<Result<Vec<_>, _>>()
            .with_context(|| format!("curl has printed {printed}"))
    };
    curl(
        &format!("-T {}/zeros", hosts.directory().display()),
        &time.as_millis().to_string(),
    )?;
    let uploaded = curl("", "arrived")?;
    let downloaded = curl(
        "-o /dev/null -w %{size_download},%{time_starttransfer},%{time_total}",
        "video",
    )?;
    let (&[up], &[down, first, last]) = (&uploaded[..], &downloaded[..]) else {
        bail!("a transfer has failed");
    };
    Ok(vec![
        (
            Figure::Compared("upload, Mbit/s"),
            up * 8e-6 / time.as_secs_f64(),
        ),
        (
            Figure::Compared("download, Mbit/s"),
            down * 8e-6 / (last - first),
        ),
        (Figure::Shown("first byte, ms"), first * 1e3),
    ])
}

fn set_up(hosts: &Hosts) -> Result<()> {
    let (entry, directory) = (&hosts[0], hosts.directory());
    for namespace in [hosts.client(), entry.namespace(), hosts[1].namespace()] {
        set_congestion_control(namespace.holder(), "bbr")?;
        shell(
            namespace,
            &format!("echo {SEND_BUFFERS} >/proc/sys/net/ipv4/tcp_wmem"),
        )?;
    }
    fs::File::create(directory.join("zeros"))?.set_len(1 << 36)?;
    nodes::form(&Vec::from_iter(hosts), "worker")?;
    let pem = peers::certificate(directory, NAME)?;
    nodes::swarmlet(entry, &format!("secret create site {pem}"))?;
    let sysctl = format!("--sysctl=net.ipv4.tcp_wmem={SEND_BUFFERS}");
    for way in &WAYS {
        let options = match way.protocol {
            Protocol::Tcp => String::new(),
            Protocol::Http1 => ",path=/".to_owned(),
            Protocol::Http2 => format!(",tls={NAME},cert=site"),
        };
        let (port, host) = (way.port, way.task_host(hosts).name());
        let flags =
            format!("--name s{port} --constraint node.hostname=={host} -p {port}:80{options}");
        let words = format!("service create -d --no-resolve-image {flags}");
        entry
            .swarmlet(&Vec::from_iter(words.split(' ').chain([&sysctl, "sink"])))?
            .success()?;
    }
    for host in hosts {
        let published = format!("--publish={PEER_TASK_PORT}:80");
        host.docker(&["run", "--detach", &sysctl, &published, "sink"])?
            .success()?;
    }
    for (host, name, program, flags, text) in [
        (
            entry,
            HAPROXY,
            peers::HAPROXY,
            ["-db", "-f"],
            haproxy(hosts, &pem),
        ),
        (entry, NGINX, peers::NGINX, ["-q", "-c"], nginx(hosts, &pem)),
        (
            &hosts[1],
            "relay",
            peers::HAPROXY,
            ["-db", "-f"],
            peer_relay(&hosts[1], &pem),
        ),
    ] {
        let path = format!("{}/{name}.conf", directory.display());
        fs::write(&path, text)?;
        host.spawn(name, program, &[flags[0], flags[1], &path])?;
    }
    wait_until(LIMIT, "the tasks", || {
        Ok((nodes::swarmlet(entry, "service ls")?
            .matches(" 1/1 ")
            .count()
            == WAYS.len())
        .then_some(()))
    })
}

impl Way {
    fn task_host<'a>(&self, hosts: &'a Hosts) -> &'a Host {
        &hosts[usize::from(self.has_distant_task)]
    }

    fn is_relayed(&self) -> bool {
        self.has_distant_task && self.protocol == Protocol::Http2
    }

    fn peer_server(&self, hosts: &Hosts) -> String {
        let port = if self.is_relayed() {
            PEER_RELAY_PORT
        } else {
            PEER_TASK_PORT
        };
        format!("{}:{port}", self.task_host(hosts).address())
    }
}

fn haproxy(hosts: &Hosts, pem: &str) -> String {
    let listeners = WAYS.each_ref().map(|way| {
        let (mode, tls) = match way.protocol {
            Protocol::Tcp => ("tcp", String::new()),
            Protocol::Http1 => ("http", String::new()),
            Protocol::Http2 => ("http", format!("ssl crt {pem} alpn h2")),
        };
        let (port, server) = (way.port + 1, way.peer_server(hosts));
        let onward = if way.is_relayed() { "ssl verify none" } else { "" };
        format!("listen on{port}\n  mode {mode}\n  bind :{port} {tls}\n  server task {server} {onward}\n")
    });
    format!("{HAPROXY_SETTINGS}{}", listeners.concat())
}

fn peer_relay(host: &Host, pem: &str) -> String {
    let task = format!("{}:{PEER_TASK_PORT}", host.address());
    format!(
        "{HAPROXY_SETTINGS}listen relay\n  bind :{PEER_RELAY_PORT} ssl crt {pem}\n  server task {task}\n"
    )
}

fn nginx(hosts: &Hosts, pem: &str) -> String {
    let (mut streams, mut sites) = (String::new(), String::new());
    for way in &WAYS {
        let (port, server) = (way.port + 2, way.peer_server(hosts));
        let scheme = if way.is_relayed() { "https" } else { "http" };
        let site = |tls| {
            format!(
                "server {{ listen {port}{tls}; location / {{ proxy_pass {scheme}://{server}; }} }}\n"
            )
        };
        match way.protocol {
            Protocol::Tcp => {
                streams += &format!("server {{ listen {port}; proxy_pass {server}; }}\n")
            }
            Protocol::Http1 => sites += &site("; client_body_buffer_size 512k"),
            Protocol::Http2 => sites += &site(" ssl; http2 on; client_body_buffer_size 32m"),
        }
    }
    format!(
        "load_module {NGINX_STREAM}; user root; daemon off; master_process off; pid {pem}.pid; error_log stderr; events {{}}
        stream {{ proxy_buffer_size 512k; {streams} }}
        http {{
          access_log off; ssl_certificate {pem}; ssl_certificate_key {pem}; client_max_body_size 0; proxy_http_version 1.1;
          proxy_request_buffering off; proxy_buffering off; proxy_buffer_size 64k; proxy_buffers 8 64k; {sites}
        }}"
    )
}
