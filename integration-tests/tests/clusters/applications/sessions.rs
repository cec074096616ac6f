//! `--lb-policy cookie` keeps a client on its task, through any host.

use std::collections::BTreeSet;
use std::fs;
use std::io::{self, BufRead, BufReader, Write};
use std::process::{Child, Stdio};
use std::thread;

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use swarmlet_integration_tests::{CLIENT, Host, Image, wait_until};

use super::{NODE_MODULES, SCRIPTS, check_installed, curl, run};
use crate::cluster::{Cluster, LATER, SOON};

const CLIENTS: usize = 50;
/// nginx, in the namespace of the clients.
const FRONT: &str = "127.0.0.1:8046";
const PAGE: &str = "http://shop.test:8080/";

/// A process in the namespace of the clients, where a reset of the hosts does not end it.
struct Running(Child);

impl Drop for Running {
    fn drop(&mut self) {
        // A panic here would hide the result of the test.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// The socket.io clients of `clients.js`.
struct Clients(Running);

#[derive(Debug, PartialEq)]
struct Report {
    /// The container of each client.
    containers: Vec<String>,
    /// Disconnects and failed attempts so far.
    failures: u64,
    websockets: usize,
}

#[test]
fn socket_io_clients_connect_stay_while_the_service_grows_and_return_after_an_update() -> Result<()>
{
    check_installed()?;
    let cluster = Cluster::with_image(&Image::node()?)?;
    cluster.make_swarm(1)?;
    let script = format!("{SCRIPTS}/server.js");
    cluster.swarmlet(&["config", "create", "server", &script])?;
    let create = format!(
        "service create --name chat --replicas 10 --lb-policy cookie -p 8080:3000,path=/,trust-proxy={CLIENT}/32 \
         --config source=server,target=/server.js --mount type=bind,source={NODE_MODULES},target=/node_modules,readonly \
         --update-parallelism 4 --update-monitor 1s --drain-timeout 1s --no-resolve-image node node /server.js 0.0.0.0 3000"
    );
    run(&cluster, &create)?;
    wait_for_containers(&cluster, 10)?;
    check_cookie(&cluster)?;
    let _front = start_front(&cluster)?;

    // A WebSocket stays on its task with any policy. Only clients that keep polling show that scaling moves no client.
    let mut groups = Vec::new();
    for (transport, websockets) in [(None, CLIENTS), (Some("polling"), 0)] {
        let mut clients = Clients::start(&cluster, transport)?;
        let first = wait_until(SOON, "connected clients", || {
            let report = clients.report()?;
            ensure!(report.websockets == websockets, "{report:?}");
            Ok(Some(report))
        })?;
        let used: BTreeSet<_> = first.containers.iter().collect();
        ensure!(first.failures == 0 && used.len() >= 5, "{first:?}");
        groups.push((clients, first));
    }

    run(&cluster, "service scale chat=12")?;
    let old = wait_for_containers(&cluster, 12)?;
    for (clients, first) in &mut groups {
        let now = clients.report()?;
        ensure!(now == *first, "{first:?} became {now:?}");
    }

    run(&cluster, "service update --force chat")?;
    for (clients, _) in &mut groups {
        wait_until(LATER, "all clients on new tasks", || {
            let now = clients.report()?;
            ensure!(!now.containers.iter().any(|it| old.contains(it)), "{now:?}");
            Ok(Some(()))
        })?;
    }
    Ok(())
}

#[test]
fn a_browser_stays_on_its_task_during_a_canary_and_leaves_it_after_a_rollback() -> Result<()> {
    let cluster = Cluster::start(1)?;
    let create = "service create --name web --replicas 2 --lb-policy cookie -p 8080:80,path=/ \
        --update-monitor 1s --drain-timeout 1s whoami";
    run(&cluster, create)?;
    let old = wait_for_containers(&cluster, 2)?;
    let update = "service update --detach --env-add VERSION=2 --update-canary 50% --update-promote manual web";
    run(&cluster, update)?;
    for host in cluster.hosts.iter() {
        wait_until(LATER, "answers of all old and new tasks", || {
            let (names, report) = (cluster.names()?, cluster.ask(host, 8080, 50)?);
            Ok((names != old && report.answers.keys().eq(&names)).then_some(()))
        })?;
    }

    // All of 30 browsers get the same version once in 500 million runs.
    let mut cookies = vec![String::new(); 30];
    let used = browse(&cluster, &mut cookies)?;
    let has_both = !used.is_subset(&old) && !used.is_disjoint(&old);
    ensure!(has_both, "used {used:?}, old {old:?}");

    run(&cluster, "service rollback web")?;
    ensure!(wait_for_containers(&cluster, 2)? == old);
    let used = browse(&cluster, &mut cookies)?;
    ensure!(used.is_subset(&old), "used {used:?}, old {old:?}");
    Ok(())
}

/// Waits until every host sends clients without a cookie to all of so many containers.
fn wait_for_containers(cluster: &Cluster, count: usize) -> Result<BTreeSet<String>> {
    wait_until(LATER, "all containers behind each host", || {
        let names = cluster.names()?;
        ensure!(names.len() == count, "{names:?}");
        for host in cluster.hosts.iter() {
            let report = cluster.ask(host, 8080, 100)?;
            ensure!(report.answers.keys().eq(&names), "{}", report.to_json());
        }
        Ok(Some(names))
    })
}

fn check_cookie(cluster: &Cluster) -> Result<()> {
    let response = curl(cluster, &cluster.hosts[0], PAGE)?;
    let cookie = response.header("set-cookie").unwrap_or_default();
    let (name, _) = cookie.split_once('=').unwrap_or_default();
    let digits = name.strip_prefix("swarmlet-").unwrap_or_default();
    let is_named = !digits.is_empty() && digits.bytes().all(|it| it.is_ascii_hexdigit());
    let has = |attribute: &str| cookie.split(';').any(|it| it.trim() == attribute);
    ensure!(is_named && has("HttpOnly") && has("Path=/"), "{response:?}");
    Ok(())
}

/// Checks that each browser reaches one container through all hosts, and returns these containers.
fn browse(cluster: &Cluster, cookies: &mut [String]) -> Result<BTreeSet<String>> {
    let mut used = BTreeSet::new();
    for cookie in cookies {
        let first = visit(cluster, &cluster.hosts[0], cookie)?;
        for host in cluster.hosts.iter() {
            let next = visit(cluster, host, cookie)?;
            ensure!(next == first, "{}: {next} after {first}", host.name());
        }
        used.insert(first);
    }
    Ok(used)
}

/// Returns the container that answers, and keeps a new cookie.
fn visit(cluster: &Cluster, host: &Host, cookie: &mut String) -> Result<String> {
    let response = curl(cluster, host, &format!("-H Cookie:{cookie} {PAGE}"))?;
    ensure!(response.status == 200, "{response:?}");
    if let Some(set) = response.header("set-cookie") {
        *cookie = set.split(';').next().unwrap_or_default().to_owned();
    }
    Ok(response.body.lines().next().unwrap_or_default().to_owned())
}

/// Like an ALB, nginx sends each request to the next host, on connections that all clients share.
fn start_front(cluster: &Cluster) -> Result<Running> {
    let client = cluster.hosts.client();
    let targets = cluster.targets(8080);
    let servers: Vec<_> = targets.iter().map(|it| format!("server {it};")).collect();
    let (servers, directory) = (servers.concat(), client.directory().display());
    let settings = format!(
        "daemon off; master_process off; pid {directory}/front.pid; error_log stderr; events {{ worker_connections 1000; }}
        http {{
            access_log off;
            map $http_upgrade $connection_upgrade {{ default upgrade; '' ''; }}
            upstream hosts {{ {servers} keepalive 16; }}
            server {{ listen {FRONT}; location / {{
                proxy_pass http://hosts; proxy_http_version 1.1; proxy_next_upstream off;
                proxy_set_header Upgrade $http_upgrade; proxy_set_header Connection $connection_upgrade;
                proxy_set_header X-Forwarded-For $remote_addr; proxy_set_header X-Forwarded-Proto $scheme;
            }} }}
        }}"
    );
    let file = client.directory().join("front.conf");
    fs::write(&file, settings)?;
    let front = Running(client.command("nginx").arg("-c").arg(file).spawn()?);
    wait_until(SOON, "an answer through nginx", || {
        let words = ["-sS", "--fail", "--noproxy", "*", FRONT];
        client.run("curl", &words)?.success().map(Some)
    })?;
    Ok(front)
}

impl Clients {
    fn start(cluster: &Cluster, transport: Option<&str>) -> Result<Self> {
        let mut node = cluster.hosts.client().command("node");
        node.arg(format!("{SCRIPTS}/clients.js"))
            .args([format!("http://{FRONT}"), CLIENTS.to_string()])
            .args(transport)
            .env("NODE_PATH", NODE_MODULES)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped());
        // Node makes an inherited pipe non-blocking, and the test runner then fails to write a long report.
        let mut node = node.stderr(Stdio::piped()).spawn()?;
        let mut errors = node.stderr.take().unwrap();
        thread::spawn(move || io::copy(&mut errors, &mut io::stderr()));
        Ok(Self(Running(node)))
    }

    /// Fails unless every client gets an answer within 10 s.
    fn report(&mut self) -> Result<Report> {
        let Running(node) = &mut self.0;
        writeln!(node.stdin.as_mut().unwrap())?;
        let mut line = String::new();
        BufReader::new(node.stdout.as_mut().unwrap()).read_line(&mut line)?;
        let said: Value = serde_json::from_str(&line).context("clients.js has ended")?;
        let servers: Vec<String> = serde_json::from_value(said["servers"].clone())?;
        ensure!(
            servers.len() == CLIENTS,
            "{} answers: {line}",
            servers.len()
        );
        Ok(Report {
            containers: servers.iter().map(|it| it.replace(":3000", "")).collect(),
            failures: serde_json::from_value(said["failures"].clone())?,
            websockets: serde_json::from_value(said["websockets"].clone())?,
        })
    }
}
