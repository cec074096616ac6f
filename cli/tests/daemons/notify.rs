//! `cluster update --notify`, against a receiver on loopback.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use serde_json::Value;

use crate::cluster::{Cluster, free_port, wait_until};

const SECRET: &str = "T0pS3cret";

#[derive(Default)]
struct Inbox {
    /// Requests fail meanwhile, with a page that repeats their path.
    is_broken: bool,
    accepted: Vec<Value>,
}

struct Receiver {
    url: String,
    inbox: Arc<Mutex<Inbox>>,
}

impl Receiver {
    fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("http://{}/hook/{SECRET}", listener.local_addr().unwrap());
        let inbox = Arc::<Mutex<Inbox>>::default();
        let shared = inbox.clone();
        // The limit of messages is far below this.
        let serve = move || {
            listener
                .incoming()
                .take(100)
                .for_each(|it| answer(&it.unwrap(), &shared))
        };
        std::thread::spawn(serve);
        Self { url, inbox }
    }

    fn set_broken(&self, is_broken: bool) {
        self.inbox.lock().unwrap().is_broken = is_broken;
    }

    /// The kind and the subject of each delivered incident, sorted.
    fn told(&self) -> Vec<String> {
        let inbox = self.inbox.lock().unwrap();
        let incidents = inbox
            .accepted
            .iter()
            .flat_map(|it| it["incidents"].as_array().unwrap());
        let line = |it: &Value| format!("{} {}", it["kind"], it["subject"]).replace('"', "");
        let mut lines: Vec<String> = incidents.map(line).collect();
        lines.sort();
        lines
    }

    #[track_caller]
    fn gets(&self, expected: &[&str]) {
        wait_until("the notifications", || match self.told() {
            told if told == expected => Ok(()),
            told => Err(format!("{told:?}")),
        });
    }
}

fn answer(mut stream: &TcpStream, inbox: &Mutex<Inbox>) {
    let mut reader = BufReader::new(stream);
    let lines = (&mut reader).lines().map(Result::unwrap);
    let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
    assert_eq!(head[0], format!("POST /hook/{SECRET} HTTP/1.1"));
    assert!(
        head.iter()
            .any(|line| line == "content-type: application/json")
    );
    let length = head
        .iter()
        .find_map(|it| it.strip_prefix("content-length: "));
    let mut body = vec![0; length.unwrap().parse().unwrap()];
    reader.read_exact(&mut body).unwrap();
    let mut inbox = inbox.lock().unwrap();
    let (status, page) = match inbox.is_broken {
        true => ("503 Unavailable", head[0].as_str()),
        false => {
            inbox.accepted.push(serde_json::from_slice(&body).unwrap());
            ("200 OK", "ok")
        }
    };
    let length = page.len();
    write!(
        stream,
        "HTTP/1.1 {status}\r\ncontent-length: {length}\r\n\r\n{page}"
    )
    .unwrap();
}

fn words(line: &str) -> Vec<&str> {
    line.split_whitespace().collect()
}

#[track_caller]
fn doctor_says(cluster: &Cluster, expected: &str) {
    wait_until(expected, || match cluster.run(1, &["doctor"]).stdout {
        found if found.contains(expected) && !found.contains(SECRET) => Ok(()),
        found => Err(found),
    });
}

#[test]
fn the_url_is_set_tested_and_removed_and_never_shown() {
    let (cluster, receiver) = (Cluster::new(2), Receiver::start());
    cluster.init(0);
    cluster.join(1, "manager");
    let refused = |flags: &str, expected: &str| {
        let said = cluster.fails(1, 1, &words(&format!("cluster update {flags}")));
        assert!(said.contains(expected) && !said.contains(SECRET), "{said}");
    };
    refused("--notify-test", "notifications are off");
    refused(&format!("--notify ftp://127.0.0.1/{SECRET}"), "invalid URL");
    refused("--notify -", "invalid URL");
    let closed = format!("http://127.0.0.1:{}/{SECRET}", free_port());
    refused(
        &format!("--notify {closed} --notify-test"),
        "cannot reach the receiver",
    );
    receiver.set_broken(true);
    refused(
        &format!("--notify {} --notify-test", receiver.url),
        "HTTP 503",
    );
    doctor_says(&cluster, "notifications are not delivered");

    receiver.set_broken(false);
    let said = cluster.ok(1, &words("cluster update --notify-test")).stdout;
    assert_eq!(said, "The receiver accepted the test message.\n");
    let text = receiver.inbox.lock().unwrap().accepted[0]["text"].to_string();
    assert!(text.contains("this is a test"), "{text}");
    doctor_says(&cluster, "notifications are on");
    for line in ["cluster inspect", "events", "node inspect host1"] {
        let shown = format!("{:?}", cluster.ok(1, &words(line)));
        assert!(!shown.contains(SECRET), "{line}: {shown}");
    }

    for _ in 0..2 {
        let said = cluster.ok(1, &words("cluster update --notify none")).stdout;
        assert_eq!(said, "Notifications are off.\n");
    }
    refused("--notify-test", "notifications are off");
}

#[test]
fn slow_each_failure_is_told_once_although_the_receiver_and_the_leader_fail() {
    let (cluster, receiver) = (Cluster::new(3), Receiver::start());
    cluster.init(0);
    cluster.join(1, "manager");
    cluster.join(2, "manager");
    cluster.ok(1, &["cluster", "update", "--notify", &receiver.url]);
    let create = |flags: &str| {
        let line = format!("service create -q --constraint node.hostname==host2 {flags}");
        cluster.ok(1, &words(&line));
    };
    create("--name web --update-monitor 1s --update-failure-action rollback /bin/sleep 600");
    receiver.set_broken(true);
    create("-d --name migrate --mode replicated-job --restart-condition none /bin/false");
    doctor_says(
        &cluster,
        "(1 waiting, 0 given up): the receiver answered HTTP 503",
    );
    receiver.set_broken(false);
    receiver.gets(&["job-failed migrate"]);

    create("-d --name loop --restart-delay 100ms /bin/false");
    cluster.run(1, &words("service update --image /bin/false web"));
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("compose.yaml");
    let stack = "services: {app: {image: /bin/false, network_mode: host, restart: 'no'}}";
    std::fs::write(&file, stack).unwrap();
    cluster.run(
        1,
        &["stack", "deploy", "-c", file.to_str().unwrap(), "shop"],
    );
    let mut expected = vec![
        "crash-loop loop",
        "deployment-failed service web",
        "deployment-failed shop",
        "job-failed migrate",
        "job-failed shop_app",
    ];
    receiver.gets(&expected);
    // The leader records a delivery a moment after the receiver has it.
    std::thread::sleep(Duration::from_secs(2));

    cluster.kill_daemon(0);
    expected.push("node-lost host1");
    receiver.gets(&expected);
    doctor_says(&cluster, "notifications are on");
    let log = std::fs::read_to_string(cluster.data(0).join("daemon.log")).unwrap();
    assert!(
        log.contains("cannot deliver a notification") && !log.contains(SECRET),
        "{log}"
    );
}
