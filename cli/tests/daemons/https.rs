//! Ports with TLS, and their certificates: by ACME from a strict authority, and from secrets.

mod authority;
mod server;
mod tls;

use std::fs;
use std::net::SocketAddr;
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use rustix::process::Signal;
use serde_json::Value;

use crate::cluster::{Cluster, Output, free_port, wait_until};
use authority::{Authority, Mood};
use server::Server;
use tls::{Page, Root};

const NAME: &str = "shop.example";

#[test]
fn slow_an_order_waits_for_all_balancers_and_survives_two_leaders() {
    let site = Site::new(3, "manager");
    let cluster = &site.cluster;
    site.ok("service create --name=shop --constraint=node.hostname==host1 -p PORT:80 whoami");
    site.server.lock().mood = Mood::Slow;
    let first = site.leader();
    let slow = cluster.pid((first + 1) % 3, "lb.pid");
    cluster.signal(slow, Signal::STOP);
    site.ok("service update --detach --publish-add PORT:80,tls=shop.example shop");
    wait_until("the leader's balancer has the challenge", || {
        tls::proof(site.address(first), NAME)
            .map(drop)
            .map_err(|error| error.to_string())
    });
    // Long enough for a leader that does not wait. Its validation would fail, because the authority asks all hosts.
    std::thread::sleep(Duration::from_secs(1));
    assert!(!matches!(
        site.server.lock().orders[0].validation,
        Some(Err(_))
    ));

    cluster.kill(cluster.pid(first, "daemon.pid"));
    cluster.signal(slow, Signal::CONT);
    site.until("the certificate is signed", |authority| {
        authority.orders[0].chain.is_some()
    });
    let second = site.leader();
    cluster.kill_daemon(second);
    site.server.lock().mood = Mood::Working;
    let _daemon = cluster.start_daemon(second);

    let page = site.page(NAME, |_| true);
    assert!(
        page.text.contains("x-forwarded-proto: https"),
        "{}",
        page.text
    );
    assert_eq!(site.server.lock().orders.len(), 1);
    assert!(tls::proof(site.address(0), NAME).is_err());
    site.end();
}

#[test]
fn a_validation_is_requested_once_and_outlasts_its_leader() {
    let site = Site::new(1, "worker");
    site.server.lock().mood = Mood::Validating;
    site.ok("service create --detach --name=shop -p PORT:80,tls=shop.example whoami");
    let requests = |authority: &Authority| authority.orders.first().map(|one| one.requests.len());
    let mut daemon = None;
    // The second leader gets a conflict, and the third one a refusal.
    for (leaders, next) in [(1, Mood::Validating), (2, Mood::Overtaking)] {
        site.until("a request", |authority| {
            requests(authority) >= Some(leaders)
        });
        let polls = site.server.lock().polls;
        site.until("more polls", |authority| authority.polls >= polls + 2);
        assert_eq!(requests(&site.server.lock()), Some(leaders));
        match daemon.take() {
            Some(restarted) => drop(restarted),
            None => site.cluster.kill_daemon(0),
        }
        site.server.lock().mood = next;
        daemon = Some(site.cluster.start_daemon(0));
    }
    site.page(NAME, |_| true);
    assert_eq!(requests(&site.server.lock()), Some(3));
    assert_eq!(site.server.lock().orders.len(), 1);

    // If no validation has begun, a refusal is the verdict.
    site.server.lock().mood = Mood::Unwilling;
    site.fails(
        "certificate renew shop.example",
        "the certificate authority rejected the request: the account is paused",
    );
    site.end();
}

#[test]
fn slow_a_certificate_is_renewed_after_two_thirds_of_its_lifetime() {
    let site = Site::new(1, "worker");
    let usual = std::mem::replace(&mut site.server.lock().lifetime, Duration::from_secs(18));
    site.ok("service create --detach --name=shop -p PORT:80,tls=shop.example whoami");
    site.until("the first certificate", |authority| {
        authority.orders.iter().any(|order| order.chain.is_some())
    });
    site.server.lock().lifetime = usual;
    let first = site.page(NAME, |_| true).certificate;
    site.page(NAME, |page| page.certificate != first);
    let listed = site.ok("certificate ls").stdout;
    assert!(
        listed.contains("valid") && listed.contains("in 90 days   in 60 days"),
        "{listed}"
    );

    // Another deployment of the same name needs no order.
    site.ok("service rm shop");
    assert!(site.ok("certificate ls").stdout.contains("unused"));
    let said = site
        .ok("service create --name=again -p PORT:80,tls=shop.example whoami")
        .stderr;
    assert!(said.contains("responds at https://shop.example:"), "{said}");
    assert_eq!(site.server.lock().orders.len(), 2);
    site.end();
}

#[test]
fn slow_an_authority_can_ask_for_a_renewal_and_its_failures_cost_no_certificate() {
    let site = Site::new(2, "worker");
    // Without the advice, the renewal would come after this test's deadline.
    let usual = std::mem::replace(&mut site.server.lock().lifetime, Duration::from_secs(80));
    site.server.lock().urgent = Some(vec![0]);
    site.ok("service create --detach --name=shop -p PORT:80,tls=shop.example whoami");
    let first = site.page(NAME, |_| true).certificate;
    site.server.lock().lifetime = usual;
    let mut present = site
        .page(NAME, |page| page.certificate != first)
        .certificate;
    assert!(site.server.lock().orders[1].replaces.is_string());

    site.server.lock().mood = Mood::Down;
    site.fails(
        "certificate renew shop.example",
        "the certificate authority is unavailable",
    );
    site.page(NAME, |page| page.certificate == present);
    site.server.lock().mood = Mood::Working;
    present = site
        .page(NAME, |page| page.certificate != present)
        .certificate;

    // The name also leads to a host outside the cluster.
    site.server.lock().hosts.push(site.address(2));
    site.fails(
        "certificate renew shop.example",
        "could not validate the name: 127.0.0.3",
    );
    site.page(NAME, |page| page.certificate == present);
    site.server.lock().hosts.pop();
    site.ok("certificate renew shop.example");
    site.page(NAME, |page| page.certificate != present);
    assert_eq!(site.server.lock().orders.len(), 5);

    let events = site.ok("events --filter type=certificate").stdout;
    let actions: Vec<_> = events
        .lines()
        .filter_map(|line| line.split(' ').nth(2))
        .collect();
    assert_eq!(
        actions,
        ["create", "update", "wait", "update", "wait", "update"],
        "{events}"
    );
    let other = Server::start(&site.root, Vec::new());
    let url = other.lock().url("directory");
    site.fails(
        &format!("certificate authority --roots=DIR/root {url}"),
        "pass --replace",
    );
    site.fails(
        &format!("certificate authority {url}"),
        "cannot use the certificate authority",
    );
    site.fails(
        "certificate authority letsencrpyt",
        "expected https://HOST/PATH",
    );
    site.end();
}

#[test]
fn services_share_a_port_with_a_certificate_from_a_secret() {
    let site = Site::new(2, "worker");
    let cluster = &site.cluster;
    fs::write(
        site.files.path().join("own"),
        site.root.issue("*.shop.example"),
    )
    .unwrap();
    site.ok("secret create own DIR/own");
    site.ok("secret create keyless DIR/root");
    let create = |name: &str, options: &str| {
        format!("service create --name={name} -p PORT:80,{options} whoami")
    };
    site.ok(&create("web", "tls=a.shop.example,b.shop.example,cert=own"));
    site.ok(&create("raw", "tls=*.shop.example,cert=own,raw"));
    site.ok(&create("passed", "tls=*.own.example,passthrough"));
    for (options, expected) in [
        ("tls=a.own.example,allow=::1", "a guard cannot cover a name"),
        ("tls=x.example,cert=own", "not valid for x.example"),
        ("tls=x.example,cert=keyless", "no unencrypted private key"),
        ("tls=x.example,cert=none", "secret create none"),
        (
            "tls=B.shop.example,cert=own",
            "already published by service web",
        ),
        ("tls=*.example.com", "a wildcard needs your own certificate"),
        ("cert=own", "as in tls=shop.example.com"),
    ] {
        site.fails(&create("wrong", options), expected);
    }
    site.fails("secret rm own", "is the certificate of a port");

    // The worker starts from its disk, without a manager.
    for node in [0, 1] {
        cluster.kill_daemon(node);
    }
    cluster.kill(cluster.pid(1, "lb.pid"));
    let _daemon = cluster.start_daemon(1);
    for (name, is_http) in [("a", true), ("b", true), ("c", false)] {
        let text = site.page(&format!("{name}.shop.example"), |_| true).text;
        assert_eq!(text.contains("x-forwarded-for"), is_http, "{text}");
    }
    assert_eq!(site.server.lock().orders.len(), 0);
    site.end();
}

/// A cluster that orders its certificates from the tests' authority.
struct Site {
    cluster: Cluster,
    server: Server,
    root: Arc<Root>,
    port: u16,
    files: tempfile::TempDir,
}

impl Site {
    fn new(nodes: usize, role: &str) -> Self {
        let (cluster, port, root) = (Cluster::new(nodes), free_port(), Arc::new(Root::new()));
        cluster.init(0);
        for node in 1..nodes {
            cluster.join(node, role);
        }
        let hosts = (0..nodes).map(|node| (Cluster::ip(node), port).into());
        let server = Server::start(&root, hosts.collect());
        let url = server.lock().url("directory");
        let files = tempfile::tempdir().unwrap();
        fs::write(files.path().join("root"), root.0.pem()).unwrap();
        let site = Self {
            cluster,
            server,
            root,
            port,
            files,
        };
        site.ok(&format!("certificate authority --roots=DIR/root {url}"));
        site
    }

    fn address(&self, node: usize) -> SocketAddr {
        (Cluster::ip(node), self.port).into()
    }

    /// Runs a command line in which `PORT` is the published port, and `DIR` the directory of the test's files.
    fn run(&self, line: &str) -> Output {
        let line = line.replace("PORT", &self.port.to_string());
        let line = line.replace("DIR", self.files.path().to_str().unwrap());
        self.cluster.run(0, &line.split(' ').collect::<Vec<_>>())
    }

    #[track_caller]
    fn ok(&self, line: &str) -> Output {
        let output = self.run(line);
        assert_eq!(output.code, Some(0), "{line}: {output:?}");
        output
    }

    #[track_caller]
    fn fails(&self, line: &str, expected: &str) {
        let output = self.run(line);
        assert!(
            output.code == Some(1) && output.stderr.contains(expected),
            "{line}: {output:?}"
        );
    }

    fn leader(&self) -> usize {
        let mut leader = None;
        wait_until("a leader", || {
            let nodes = self.run("node ls --format=json").stdout;
            let mut lines = nodes
                .lines()
                .map(|line| serde_json::from_str::<Value>(line).unwrap());
            // The nodes are sorted by name.
            leader = lines.position(|node| node["ManagerStatus"] == "Leader");
            leader.map(drop).ok_or(nodes)
        });
        leader.unwrap()
    }

    #[track_caller]
    fn until(&self, what: &str, holds: impl Fn(&Authority) -> bool) {
        wait_until(what, || {
            let is_reached = holds(&self.server.lock());
            is_reached
                .then_some(())
                .ok_or_else(|| self.run("certificate ls").stdout)
        });
    }

    /// Waits until every node serves a name with a trusted certificate, and as expected.
    #[track_caller]
    fn page(&self, name: &str, is_expected: impl Fn(&Page) -> bool) -> Page {
        let mut last = None;
        for node in 0..self.cluster.len() {
            wait_until(&format!("{name} on node {node}"), || {
                let page = self.root.get(self.address(node), name);
                let page = last.insert(page.map_err(|error| error.to_string())?);
                is_expected(page)
                    .then_some(())
                    .ok_or_else(|| "another certificate".to_owned())
            });
        }
        last.unwrap()
    }

    /// No request has broken the protocol, and no file of a node has a key in PEM, other than the node's own.
    #[track_caller]
    fn end(&self) {
        assert_eq!(self.server.lock().violations, [""; 0]);
        let directories = (0..self.cluster.len()).map(|node| self.cluster.data(node));
        let found = Output::of(
            Command::new("grep")
                .args(["-rl", "BEGIN PRIVATE KEY"])
                .args(directories),
        )
        .stdout;
        assert!(
            found.lines().all(|path| path.ends_with("node.pem")),
            "{found}"
        );
    }
}
