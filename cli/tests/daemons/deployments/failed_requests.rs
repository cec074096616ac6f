//! The way of failed requests from the balancer of a worker to the update, `service ls` and `doctor`.

use super::*;
use crate::watching::request;

#[test]
fn an_update_whose_requests_fail_is_paused_and_an_outage() {
    let (cluster, port) = (Cluster::with_workers(1), free_port());
    cluster.typed(&format!(
        "service create --name=web -p {port}:80,path=/ --update-order=stop-first --update-warm-up=1s whoami"
    ));
    let address = format!("{}:{port}", Cluster::ip(1));
    let shows = |line: &str, expected: &str| {
        (0..10).for_each(|_| drop(request(&address, line, "web")));
        let listed = cluster.typed("service ls");
        listed.contains(expected).then_some(()).ok_or(listed)
    };
    let task = || cluster.typed("service ps --quiet --filter desired-state=running web");
    let old = task();
    // The update lasts until the requests end it.
    cluster.typed("service update --detach --force --update-monitor=5m web");
    wait_until("the new task", || {
        let now = task();
        (!now.contains(old.trim())).then_some(()).ok_or(now)
    });
    wait_until("the pause", || {
        shows("GET /status?code=503", "update-paused")
    });
    assert_has(
        &cluster.ok(0, &["service", "ls"]).stderr,
        &["most requests get 5xx"],
    );
    let doctor = cluster.run(0, &["doctor", "--format", "json"]).stdout;
    let outage = doctor.lines().find(|line| line.contains("\"Outage\":true"));
    assert_has(outage.unwrap(), &["web: failing", "\"Level\":\"warning\""]);

    cluster.typed("service update --detach --update-monitor=1s web");
    wait_until("the recovery", || shows("GET /status?code=404", "running"));
}
