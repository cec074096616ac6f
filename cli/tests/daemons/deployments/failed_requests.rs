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

#[test]
fn a_task_that_fails_is_avoided_and_named_unless_detection_is_off() {
    let (cluster, port) = (Cluster::with_workers(1), free_port());
    cluster.typed(&format!(
        "service create --name=web --replicas=3 -p {port}:80,path=/ whoami"
    ));
    let tasks = cluster.typed("service ps --quiet --no-trunc web");
    let ask = |line| request(&format!("{}:{port}", Cluster::ip(1)), line, "web");
    let failures = || {
        (0..30)
            .filter(|_| !ask("GET /health").contains(" 200 "))
            .count()
    };
    ask("GET /health?set=503&ms=600000");
    wait_until("the avoidance", || {
        let (failures, listed) = (failures(), cluster.typed("service ps --no-trunc web"));
        let is_named = listed.contains("avoided by the balancer: fails more requests");
        (failures <= 1 && is_named).then_some(()).ok_or(listed)
    });
    assert_has(
        &cluster.ok(1, &["lb", "status"]).stdout,
        &["avoided", "(fails more"],
    );
    let doctor = cluster.run(0, &["doctor"]).stdout;
    let advice = tasks.lines().map(|task| format!("service logs {task}"));
    let advice = Vec::from_iter(advice.filter(|advice| doctor.contains(advice)));
    assert_eq!(advice.len(), 1, "{doctor}");
    cluster.typed(&advice[0]);

    cluster.typed("service update --detach --lb-outlier-detection=false web");
    wait_until("even turns", || match failures() {
        10 => Ok(()),
        other => Err(format!("{other} failures")),
    });
    assert_eq!(cluster.typed("service ps --quiet --no-trunc web"), tasks);
}
