//! The way of failed requests from the balancer of a worker to the update, `service ls` and `doctor`.

use std::io::Write;
use std::net::TcpStream;
use std::thread;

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

#[test]
fn slow_an_update_whose_requests_get_no_response_is_paused_and_an_outage() {
    let (cluster, port) = (Cluster::with_workers(1), free_port());
    cluster.typed(&format!(
        "service create --name=web -p {port}:80,path=/ --update-order=stop-first --update-warm-up=1s whoami"
    ));
    let address = format!("{}:{port}", Cluster::ip(1));
    (0..50).for_each(|_| drop(request(&address, "GET /", "web")));
    // The node must report these requests before their task is gone.
    thread::sleep(Duration::from_secs(2));
    let task = || cluster.typed("service ps --quiet --filter desired-state=running web");
    let old = task();
    cluster.typed("service update --detach --force --update-monitor=5m web");
    wait_until("the new task", || {
        let now = task();
        (!now.contains(old.trim())).then_some(()).ok_or(now)
    });
    for expected in ["update-paused", "most requests get no response"] {
        wait_until(expected, || {
            let clients = [(); 5].map(|()| TcpStream::connect(&address).unwrap());
            for mut client in &clients {
                let request = b"GET /slow?ms=60000 HTTP/1.1\r\nHost: web\r\n\r\n";
                client.write_all(request).unwrap();
            }
            thread::sleep(Duration::from_secs(1));
            let listed = cluster.ok(0, &["service", "ls"]);
            let shown = listed.stdout + &listed.stderr;
            shown.contains(expected).then_some(()).ok_or(shown)
        });
    }
}

#[test]
fn slow_a_deployment_that_leaves_a_service_failing_exits_with_1_and_is_not_rolled_back() {
    let (shop, port) = (Shop::new(1), free_port());
    let write = |more: &str| {
        let text = format!(
            "name: shop\nnetworks: {{bridge: {{external: true}}}}\n\
             services:\n  web: {{image: whoami, networks: [bridge], x-update-warm-up: 1s, {more}, \
             deploy: {{update_config: {{monitor: 1s}}}}, ports: [{{published: {port}, target: 80, x-path: /}}]}}"
        );
        fs::write(shop.path("compose.yaml"), text).unwrap();
    };
    write("x-lb-policy: round-robin");
    assert_has(&shop.stack(0, "deploy").stdout, &["responds"]);
    let address = format!("{}:{port}", Cluster::ip(0));
    (0..30).for_each(|_| drop(request(&address, "GET /status?code=502", "web")));
    shop.cluster.prints("service ls", "failing");

    write("x-lb-policy: least-conn");
    let failed = shop.stack(1, "deploy --rollback-on-failure");
    assert_has(&failed.stderr, &["service shop_web is failing"]);
    assert_eq!(shop.states().len(), 2);
    let rolled_back = shop.stack(0, "rollback");
    write("x-update-fail-on-5xx: false");
    for output in [failed, rolled_back, shop.stack(0, "deploy")] {
        assert!(!output.stdout.contains("responds"), "{output:?}");
    }
}
