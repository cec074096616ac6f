//! Ten containers behind a load balancer that knows only the hosts. HAProxy plays an NLB in `mode tcp`, and in `mode http`
//! an ALB, which keeps its connections.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::process::{Child, Stdio};

use anyhow::{Context as _, Result, bail, ensure};
use swarmlet_integration_tests::{Image, wait_until};

use crate::cluster::{Cluster, SOON, json_lines, script};
use crate::kernel_path::all_use;
use crate::manual::example::{Step, steps};
use crate::manual::split_readme;

const TCP_FRONT: u16 = 8001;
const HTTP_FRONT: u16 = 8002;

/// HAProxy on the client's host. Dropping it closes its connections.
struct Front<'a> {
    cluster: &'a Cluster,
    child: Child,
}

impl<'a> Front<'a> {
    fn start(cluster: &'a Cluster, port: u16) -> Result<Self> {
        let servers = cluster.hosts.iter().map(|host| {
            let (name, address) = (host.name(), host.address());
            format!("  server {name} {address}:{port} check port 2378\n")
        });
        let servers = String::from_iter(servers);
        let settings = format!(
            "global\n  nbthread 1\n  maxconn 200\ndefaults\n  timeout connect 5s\n  timeout client 1h\n  timeout server 1h\n  \
             balance roundrobin\n  option httpchk GET /healthz\n\
             listen nlb\n  mode tcp\n  bind 127.0.0.1:{TCP_FRONT}\n{servers}\
             listen alb\n  mode http\n  http-reuse always\n  bind 127.0.0.1:{HTTP_FRONT}\n{}",
            servers.replace(" check", " pool-purge-delay 1h check")
        );
        let client = cluster.hosts.client();
        let file = client.directory().join("haproxy.cfg");
        fs::write(&file, settings)?;
        let mut command = client.command("haproxy");
        let child = command.args(["-db", "-f"]).arg(file).stdin(Stdio::null());
        let front = Self {
            cluster,
            child: child.spawn()?,
        };
        wait_until(SOON, "HAProxy listens", || {
            let listening = client.run("ss", &["-Hltn"])?.success()?;
            Ok(listening.contains(&format!(":{HTTP_FRONT}")).then_some(()))
        })?;
        Ok(front)
    }

    /// How often each container has answered these requests, each on a new connection to the front.
    fn counts(&self, port: u16, requests: usize) -> Result<Vec<usize>> {
        let script = format!(
            "for _ in $(seq {requests}); do curl -fsS -m 10 http://127.0.0.1:{port}/ | grep ^Hostname; done"
        );
        let names = self
            .cluster
            .hosts
            .client()
            .run("sh", &["-c", &script])?
            .success()?;
        let mut counts = BTreeMap::new();
        names
            .lines()
            .for_each(|name| *counts.entry(name).or_insert(0) += 1);
        Ok(counts.into_values().collect())
    }
}

impl Drop for Front<'_> {
    fn drop(&mut self) {
        // These fail only if the process has already ended.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Waits until each balancer has these many endpoints, without a connection that would take a turn.
fn until_listed(cluster: &Cluster, replicas: usize) -> Result<()> {
    for host in cluster.hosts.iter() {
        wait_until(SOON, "the balancer's table", || {
            let status = host
                .swarmlet(&["lb", "status", "--format", "json"])?
                .success()?;
            let status = json_lines(&status)?;
            let endpoints = status[0]["listeners"][0]["endpoints"]
                .as_array()
                .into_iter()
                .flatten();
            let ready = endpoints
                .filter(|endpoint| endpoint["condition"] == "ready")
                .count();
            Ok((ready == replicas).then_some(()))
        })?;
    }
    Ok(())
}

#[test]
fn the_first_example_of_the_readme_serves_both_kinds_of_load_balancer() -> Result<()> {
    let cluster = Cluster::of(3)?;
    for host in cluster.hosts.iter() {
        host.docker(&["tag", "whoami", "nginx"])?.success()?;
    }
    let mut printed = String::new();
    for step in steps(split_readme()?.0) {
        let Step::Type(command) = step else {
            bail!("{step:?} is no command");
        };
        let mut words = printed.split_whitespace();
        let token = words.find(|word| word.starts_with("SWMTKN-"));
        let line = command
            .line
            .replacen("swarmlet", "s", 1)
            .replace("SWMTKN-…", token.unwrap_or_default())
            .replace("10.0.0.1", &cluster.hosts[0].address().to_string());
        let also = line.split_once("# also on ").map(|(_, name)| name);
        for name in [command.host.as_str()].into_iter().chain(also) {
            let host = cluster.hosts.iter().find(|host| host.name() == name);
            printed += &script(host.with_context(|| format!("no host {name}"))?, &line)?;
        }
    }
    until_listed(&cluster, 10)?;
    let front = Front::start(&cluster, 80)?;
    for port in [HTTP_FRONT, TCP_FRONT] {
        assert_eq!(front.counts(port, 30)?, [3; 10], "port {port}");
    }
    Ok(())
}

#[test]
fn all_ten_containers_work_behind_haproxy_in_both_modes() -> Result<()> {
    let cluster = Cluster::start(1)?;
    let change = |words: &str, replicas| {
        let mut words = Vec::from_iter(words.split(' '));
        words.insert(0, "service");
        let output = cluster.hosts[0].swarmlet(&words)?;
        let progress = output.stderr.clone();
        output.success()?;
        until_listed(&cluster, replicas).map(|()| progress)
    };
    change("create --name ng --update-monitor 1s -p 80:80 whoami", 1)?;
    change("scale ng=10", 10)?;
    let front = Front::start(&cluster, 80)?;
    assert_eq!(
        front.counts(HTTP_FRONT, 30)?,
        [10; 3],
        "one kept connection to each host"
    );
    assert_eq!(front.counts(TCP_FRONT, 30)?, [3; 10]);

    let progress = change(
        "update --force --update-parallelism 10 --drain-timeout 6s ng",
        10,
    )?;
    ensure!(
        progress.contains("idle connections") && progress.contains("path=/"),
        "{progress}"
    );
    assert_eq!(front.counts(HTTP_FRONT, 30)?, [10; 3], "after an update");
    drop(front);
    change("scale ng=3", 3)?;
    let front = Front::start(&cluster, 80)?;
    assert_eq!(front.counts(TCP_FRONT, 3)?, [1; 3], "after a scaling");

    change("update --replicas 10 --publish-add 80:80,path=/ ng", 10)?;
    assert_eq!(front.counts(HTTP_FRONT, 3)?, [1; 3]);
    assert_eq!(
        front.counts(HTTP_FRONT, 30)?,
        [3; 10],
        "a route spreads the requests"
    );
    let progress = change("update --force ng", 10)?;
    ensure!(!progress.contains("idle connections"), "{progress}");
    assert_eq!(front.counts(HTTP_FRONT, 30)?, [3; 10]);
    Ok(())
}

#[test]
fn the_first_connections_on_the_kernel_path_and_to_a_service_address_reach_different_containers()
-> Result<()> {
    let cluster = Cluster::start(1)?;
    cluster.hosts.import(&Image::nginx()?)?;
    script(
        &cluster.hosts[0],
        "s network create inner
        s service create -q --name ng --network inner -p 80:80,forward=kernel whoami
        s service create -q --name client --network inner --mode global nginx busybox sleep 600",
    )?;
    let from_container = "docker exec $(docker ps -q -f name=client) busybox wget -qO- http://ng/";
    for replicas in [10, 3, 4] {
        cluster.swarmlet(&["service", "scale", &format!("ng={replicas}")])?;
        until_listed(&cluster, replicas)?;
        all_use(&cluster, "ng", "kernel")?;
        let (mut published, mut inner) = (BTreeSet::new(), BTreeSet::new());
        let name = |page: String| page.lines().next().map(str::to_owned);
        for host in cluster.hosts.iter() {
            let url = format!("http://{}/", host.address());
            let page = cluster
                .hosts
                .client()
                .run("curl", &["-fsS", "-m", "10", &url])?;
            published.insert(name(page.success()?));
            inner.insert(name(script(host, from_container)?));
        }
        assert_eq!(
            [published.len(), inner.len()],
            [3, 3],
            "{replicas} replicas"
        );
    }
    Ok(())
}
