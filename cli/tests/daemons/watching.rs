//! Kept logs, the latest requests, `stats`, and the server of `ui`.

use std::io::{Read, Write};
use std::net::TcpStream;

use crate::cluster::{Cluster, free_port, wait_until};

pub(crate) fn request(address: &str, line: &str, host: &str) -> String {
    let mut stream = TcpStream::connect(address).unwrap();
    write!(
        stream,
        "{line} HTTP/1.1\r\nHost: {host}\r\nConnection: close\r\n\r\n"
    )
    .unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).unwrap();
    answer
}

#[test]
fn the_first_failure_outlives_its_task_its_daemon_and_its_service() {
    let cluster = Cluster::with_workers(1);
    cluster.typed("cluster update --task-history-limit 1");
    let script = "test -f \"$0\" && { echo again; exit 2; }; touch \"$0\"; echo THE CAUSE; exit 1";
    let marker = cluster.data(0).join("marker").display().to_string();
    cluster.ok(
        0,
        &[
            "service",
            "create",
            "-d",
            "--name=web",
            "--constraint=node.role==worker",
            "/bin/sh",
            "-c",
            script,
            &marker,
        ],
    );
    cluster.prints("service logs --raw web", "THE CAUSE\nagain\nagain\n");
    let first = cluster
        .typed("service logs web")
        .split('@')
        .next()
        .unwrap()
        .to_owned();
    cluster.typed("service scale web=0");
    wait_until("all tasks are removed", || {
        match cluster.typed("service ps -q web") {
            tasks if tasks.is_empty() => Ok(()),
            tasks => Err(tasks),
        }
    });
    cluster.prints("service logs --raw web", "THE CAUSE\nagain\nagain\n");
    assert_eq!(cluster.typed("service logs --raw --tail 1 web"), "again\n");
    assert_eq!(
        cluster.typed(&format!("task logs --raw {first}")),
        "THE CAUSE\n"
    );

    cluster.kill_daemon(1);
    let _daemon = cluster.start_daemon(1);
    cluster.typed("service rm web");
    cluster.prints("service logs web", &format!("{first}@host2"));
    cluster.refused(
        0,
        &["service", "logs", "wbe"],
        "Error: no such task or service: wbe",
    );
    cluster.ok(
        0,
        &[
            "service",
            "create",
            "--name=web",
            "/bin/sh",
            "-c",
            "echo new; exec sleep 600",
        ],
    );
    assert_eq!(cluster.typed("service logs --raw web"), "new\n");
    assert!(
        cluster
            .typed("service logs --raw web.1")
            .ends_with("again\nnew\n")
    );
}

#[test]
fn requests_and_use_of_all_hosts_reach_commands_metrics_and_the_page() {
    let (cluster, port) = (Cluster::with_workers(1), free_port());
    cluster.typed(&format!("service create --name=web --replicas=2 --reserve-memory=64M -p published={port},target=80,host=shop.test whoami"));
    cluster.typed("service create -d --name=odd /<script>");
    let ask = |node, line| request(&format!("{}:{port}", Cluster::ip(node)), line, "shop.test");
    ask(1, "GET /status?code=503&token=hunter2");
    ask(0, "GET /cart");
    cluster.prints("route logs", "GET shop.test/cart -> web ");
    let all = cluster.typed("route logs web");
    let lines = Vec::from_iter(all.split_inclusive('\n'));
    assert!(
        lines[0].contains(" host2 127.0.0.1 503 ") && !all.contains("hunter2"),
        "{all}"
    );
    assert_eq!(
        [
            cluster.typed("route logs --failed"),
            cluster.typed("route logs -n 1")
        ],
        lines[..]
    );
    ask(1, "GET /slow?ms=1100");
    ask(1, "GET /cart");
    cluster.prints("route logs --min-latency 1s", "GET shop.test/slow -> web ");
    assert_eq!(cluster.typed("route logs --min-latency 1h"), "");

    wait_until("the memory of both tasks", || {
        let rows = cluster.typed("stats --format json web");
        let is_measured = |row: serde_json::Value| {
            row["MemoryBytes"].as_u64() > Some(1 << 20)
                && row["Reservations"]["MemoryBytes"] == 64 << 20
        };
        (rows
            .lines()
            .filter(|row| is_measured(row.parse().unwrap()))
            .count()
            == 2)
            .then_some(())
            .ok_or(rows)
    });
    let one = cluster.typed("stats web.2");
    assert!(one.contains("web.2") && !one.contains("web.1"), "{one}");
    let metrics = cluster.page(1, "/metrics");
    for name in [
        "cpu_seconds_total",
        "memory_bytes",
        "memory_reservation_bytes",
    ] {
        assert!(
            metrics.contains(&format!("swarmlet_task_{name}{{service=\"web\"")),
            "{metrics}"
        );
    }

    let (_ui, url) = cluster.background(&["ui"]);
    let (address, token) = url
        .strip_prefix("http://")
        .unwrap()
        .split_once('/')
        .unwrap();
    for (line, host, status) in [
        ("GET /".to_owned(), address, 403),
        (format!("GET /0{token}page.js"), address, 403),
        (format!("GET /{token}"), "localhost.example.com", 403),
        (format!("POST /{token}"), address, 405),
        (format!("GET /{token}services/none"), address, 404),
        (format!("GET /{token}volumes"), "localhost:1", 200),
    ] {
        assert!(
            request(address, &line, host).starts_with(&format!("HTTP/1.1 {status}")),
            "{line} {host}"
        );
    }
    let shows = |path: &str, text: &str| {
        wait_until(text, || {
            ask(1, "GET /status?code=503");
            let page = request(address, &format!("GET /{token}{path}"), address);
            assert!(!page.contains("<script>"), "{page}");
            page.contains(text).then_some(()).ok_or(page)
        });
    };
    shows("", "&lt;script&gt;");
    shows("services/odd", "&lt;script&gt;");
    shows(
        "services/web",
        "<figure class=\"card bad\"><figcaption><small>Errors",
    );
    shows("services/web", "GET shop.test/slow");
    shows("requests", "<td>web.");
    shows("", "CPU and memory of all programs on all hosts");
    cluster.kill_daemon(0);
    shows("", "It was read");
}

#[test]
fn the_page_shows_backups_and_the_progress_of_an_update() {
    let cluster = Cluster::with_workers(0);
    let (_ui, url) = cluster.background(&["ui"]);
    let (address, token) = url["http://".len()..].split_once('/').unwrap();
    let shows = |path: &str, text: &str| {
        wait_until(text, || {
            let page = request(address, &format!("GET /{token}{path}"), address);
            page.contains(text).then_some(()).ok_or(page)
        });
    };
    shows("volumes", "Scheduled backups are off.");
    let destination = tempfile::tempdir().unwrap();
    let path = destination.path().join("backups");
    cluster.typed(&format!(
        "cluster update --backup-interval 6h --backup-to {}",
        path.display()
    ));
    cluster.typed("cluster backups run");
    shows("volumes", "<td>every 6h0m0s</td>");
    std::fs::rename(&path, destination.path().join("moved")).unwrap();
    std::fs::write(&path, "no directory").unwrap();
    cluster.typed("cluster backups run --detach");
    shows("volumes", "The last backup failed");
    cluster.typed("service create --name=slow --replicas=2 /bin/sleep 600");
    cluster.typed("service update -d --env-add A=1 --update-delay 1h slow");
    shows("", r#"<li class="state busy"><a href="services/slow">"#);
    shows("services/slow", r#"<span class="chip">old</span>"#);
}
