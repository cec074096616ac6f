//! Canaries on a Layer-4 port: the warning about statuses, and the way of the counts to the leader.

use std::io::Write;
use std::net::TcpStream;

use rustix::process::Signal;

use super::*;

#[test]
fn a_deployment_and_its_plan_warn_about_a_canary_that_sees_no_statuses() {
    let (shop, port) = (Shop::new(1), free_port());
    let warns = |share: u32, route: &str| {
        let text = format!(
            "name: shop\nservices: {{web: {{image: whoami, scale: 0, x-update-canary: {share}%, \
             ports: [{{published: {port}, target: 80{route}}}]}}}}"
        );
        fs::write(shop.path("compose.yaml"), text).unwrap();
        // A plan with changes exits with 1.
        [(1, "deploy --dry-run"), (0, "deploy")].map(|(code, line)| {
            let said = shop.stack(code, line).stderr;
            said.matches("add `x-path: /`").count()
        })
    };
    assert_eq!(warns(50, ""), [1, 1]);
    assert_eq!(warns(25, ""), [1, 1]);
    assert_eq!(warns(50, ", x-path: /"), [0, 0]);
}

#[test]
fn slow_a_canary_that_hangs_is_taken_back() {
    let (cluster, port) = Cluster::serving_two();
    let run = |line: &str| cluster.ok(0, &line.split(' ').collect::<Vec<_>>());
    let shows = |words: &str| {
        let shown = run("service inspect ng").stdout;
        shown.contains(words).then_some(()).ok_or(shown)
    };
    let old = cluster.processes(0);
    // `processes` finds the new task by this variable.
    let said = run(&format!(
        "service update --detach --env-add V={} --update-canary 50% --update-warm-up 0s --update-monitor 1s ng",
        cluster.data(0).display()
    ));
    assert_has(&said.stderr, &["cannot see HTTP status codes", "`path=/`"]);
    wait_until("the canary", || shows("50 % of connections"));
    for pid in cluster.processes(0) {
        if !old.contains(&pid) {
            cluster.signal(pid, Signal::STOP);
        }
    }
    let mut clients = Vec::new();
    wait_until("the rollback", || {
        if clients.len() < 100 {
            let mut client = TcpStream::connect((Cluster::ip(0), port)).unwrap();
            client
                .write_all(b"GET / HTTP/1.1\r\nHost: a\r\n\r\n")
                .unwrap();
            clients.push(client);
        }
        shows("the new version does not respond to")
    });
}
