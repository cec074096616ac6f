//! HTTPS to a task on another host: through the relay, and through a task port.

use std::{fs, path::Path};

use anyhow::{Context, Result, ensure};
use swarmlet_integration_tests::{Host, Hosts, Image, wait_until};

use super::{
    servers::NAME,
    workload::{BROWSER_HEADERS, count},
};
use crate::{
    nodes::LIMIT,
    peers,
    session::{Comparison, Session},
    table::Figure,
};

pub(super) const TABLE: &str = "between hosts";

/// The name, the first host of its cluster, and further options of the port.
const ROWS: [(&str, usize, &str); 4] = [
    ("default", 0, ""),
    ("task-port", 0, ",task-port"),
    ("default (again)", 2, ""),
    ("guarded (again)", 2, ",allow=10.0.0.0/8"),
];

pub(super) fn measure(session: &mut Session) -> Result<()> {
    let hosts = Hosts::start(4, &Image::servers()?)?;
    start(&hosts)?;
    let names = ROWS.map(|(name, ..)| name);
    let comparison = Comparison {
        name: TABLE,
        about: "Small requests with HTTP/1.1. The client, both hosts and the server share the processors.",
        rows: &names,
        ratios: &[
            (names[0], names[1]),
            (names[0], names[2]),
            (names[3], names[2]),
        ],
        rounds: session.rounds(),
    };
    let requests = format!("--requests={}", 20 * session.window_ms());
    session.compare(&comparison, |row| {
        let index = names
            .iter()
            .position(|name| *name == row)
            .context("no such row")?;
        let target = format!(
            "--connect-to={}:{}",
            hosts[ROWS[index].1].address(),
            8440 + index
        );
        let mut client = hosts.client().command("timeout");
        client.args(["120", "h2load", "--h1", "--clients=32", &requests, &target]);
        let report = peers::output(client.args(BROWSER_HEADERS).arg(format!("https://{NAME}/")))?;
        ensure!(
            count(&report, "failed")? == 0.0,
            "requests failed: {report}"
        );
        Ok(vec![(
            Figure::Compared("requests/s"),
            count(&report, "req/s")?,
        )])
    })
}

fn start(hosts: &Hosts) -> Result<()> {
    let pem = peers::certificate(hosts.directory(), NAME)?;
    let (site, page) = (hosts.directory().join("site.conf"), "x".repeat(1000));
    fs::write(&site, format!(
        "daemon off; user root; error_log stderr; events {{}}
         http {{ access_log off; keepalive_requests 100000000; server {{ listen 80; return 200 {page}; }} }}"
    ))?;
    for first in [0, 2] {
        let (manager, program) = (&hosts[first], peers::balancer(first > 0)?);
        let order = |words: &str| run(manager, &program, words);
        order(&format!("init --advertise-addr {}", manager.address()))?;
        let token = order("join-token --quiet worker")?;
        run(
            &hosts[first + 1],
            &program,
            &format!("join --token {token} {}", manager.address()),
        )?;
        wait_until(LIMIT, "ready nodes", || {
            Ok((order("node ls")?.matches("Ready").count() == 2).then_some(()))
        })?;
        order(&format!("secret create pem {pem}"))?;
        order(&format!("config create site {}", site.display()))?;
        for (port, (.., options)) in (8440..).zip(ROWS).filter(|(_, row)| row.1 == first) {
            order(&format!(
                "service create --name s{port} --constraint node.role==worker --update-monitor 1s --config site \
                 --mount type=tmpfs,target=/run --mount type=tmpfs,target=/var/lib/nginx \
                 -p {port}:80,tls={NAME},cert=pem{options} servers nginx -c /site"
            ))?;
        }
    }
    Ok(())
}

fn run(host: &Host, program: &Path, words: &str) -> Result<String> {
    host.run(program, &Vec::from_iter(words.split_whitespace()))?
        .success()
}
