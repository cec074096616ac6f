//! `cluster update --notify`, against a receiver on loopback.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use serde_json::Value;

use crate::cluster::{Cluster, free_port, wait_until};

const SECRET: &str = "T0pS3cret";

/// The ends of the URLs with which the receiver imitates other services than Slack.
const DISCORD: &str = "/slack";
const NTFY: &str = "?tpl=1&m={{.text}}";
const TEAMS: &str = "/triggers/manual/paths/invoke?api-version=1";

#[derive(Default)]
struct Inbox {
    /// Requests fail meanwhile, with a page that repeats their path.
    is_broken: bool,
    accepted: Vec<Value>,
    /// What a person reads.
    shown: Vec<String>,
    pings: usize,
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

    /// Waits for a message with this text, and forgets all that were shown.
    #[track_caller]
    fn shows(&self, expected: &str) {
        wait_until(expected, || {
            let shown = std::mem::take(&mut self.inbox.lock().unwrap().shown).concat();
            shown.contains(expected).then_some(()).ok_or(shown)
        });
    }

    fn pings(&self) -> usize {
        self.inbox.lock().unwrap().pings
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
    let (method, path) = (words(&head[0])[0], words(&head[0])[1]);
    let rest = path.strip_prefix(&format!("/hook/{SECRET}")).unwrap();
    let length = head
        .iter()
        .find_map(|it| it.strip_prefix("content-length: "));
    let mut body = vec![0; length.unwrap_or("0").parse().unwrap()];
    reader.read_exact(&mut body).unwrap();
    let mut inbox = inbox.lock().unwrap();
    let (status, page) = match inbox.is_broken {
        true => ("503 Unavailable", head[0].as_str()),
        false if (method, rest) == ("GET", "/ping") => {
            inbox.pings += 1;
            ("200 OK", "ok")
        }
        false => {
            assert_eq!(method, "POST");
            assert!(head.iter().any(|it| it == "content-type: application/json"));
            let json = serde_json::from_slice(&body).unwrap();
            match shown(rest, &json) {
                Ok(text) => {
                    inbox.shown.push(text);
                    inbox.accepted.push(json);
                    ("200 OK", "ok")
                }
                Err(status) => (status, ""),
            }
        }
    };
    let length = page.len();
    write!(
        stream,
        "HTTP/1.1 {status}\r\ncontent-length: {length}\r\n\r\n{page}"
    )
    .unwrap();
}

/// What the service with this end of its URL shows of a message, or its answer if it shows nothing.
fn shown(service: &str, body: &Value) -> Result<String, &'static str> {
    let text = body["text"].as_str().ok_or("400 Bad Request")?;
    let card = &body["attachments"][0]["content"];
    match service {
        DISCORD if text.chars().count() > 2000 => Err("400 Bad Request"),
        NTFY if body.to_string().len() >= 16384 => Err("413 Content Too Large"),
        NTFY if text.len() > 4096 => Err("400 Bad Request"),
        TEAMS if body["type"] != "message" || card["type"] != "AdaptiveCard" => Err("202 Accepted"),
        TEAMS => Ok(card["body"].to_string()),
        "" | DISCORD | NTFY => Ok(text.to_owned()),
        _ => Err("404 Not Found"),
    }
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
        "(1 waiting, 0 dropped): the receiver responded with HTTP 503",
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

#[test]
fn slow_each_service_shows_many_long_failures_and_an_end() {
    let (cluster, receiver) = (Cluster::new(1), Receiver::start());
    cluster.init(0);
    let missing = "/missing".repeat(40);
    for number in 0..20 {
        let line =
            format!("service create -d --name job{number} --restart-condition none {missing}");
        cluster.ok(0, &words(&line));
    }
    wait_until("the failures", || {
        let found = cluster.run(0, &["doctor"]).stdout;
        (found.matches(": failed: ").count() == 20)
            .then_some(())
            .ok_or(found)
    });
    for service in [DISCORD, NTFY, TEAMS] {
        for url in ["none", &format!("{}{service}", receiver.url)] {
            cluster.ok(0, &["cluster", "update", "--notify", url]);
        }
        receiver.shows("more: run `swarmlet doctor`");
    }
    cluster.ok(0, &words("service rm job7"));
    receiver.shows("resolved: job7: failed");
    let last = receiver.inbox.lock().unwrap().accepted.pop().unwrap();
    assert_eq!(last["resolved"][0]["kind"], "job-failed");
    assert!(last["incidents"][0].is_null(), "{last}");
}

#[test]
fn slow_pings_continue_with_a_new_leader_and_end_with_the_quorum() {
    let (cluster, receiver) = (Cluster::new(3), Receiver::start());
    cluster.init(0);
    cluster.join(1, "manager");
    cluster.join(2, "manager");
    let line = format!("cluster update --notify-ping {}/ping", receiver.url);
    receiver.set_broken(true);
    for (line, expected) in [
        (&*line, "HTTP 503"),
        (
            "cluster update --notify-ping x",
            "invalid URL for --notify-ping",
        ),
        ("cluster update --notify-ping - --notify -", "two commands"),
    ] {
        let said = cluster.fails(1, 1, &words(line));
        assert!(said.contains(expected) && !said.contains(SECRET), "{said}");
    }
    receiver.set_broken(false);
    cluster.ok(1, &words(&line));
    let reach = |count| {
        wait_until("a ping", || match receiver.pings() {
            pings if pings >= count => Ok(()),
            pings => Err(pings.to_string()),
        });
    };
    reach(2);
    doctor_says(&cluster, "pings are on");
    let said = cluster.fails(1, 1, &words("cluster update --notify-test"));
    assert!(said.contains("are off"), "{said}");
    cluster.kill_daemon(0);
    reach(3);
    std::thread::sleep(Duration::from_secs(50));
    reach(4);

    let nodes = cluster.ok(1, &words("node ls")).stdout;
    let leads = |line: &str| line.contains("host2") && line.contains("Leader");
    cluster.kill_daemon(if nodes.lines().any(leads) { 2 } else { 1 });
    let before = receiver.pings();
    // The next ping is due within this time.
    std::thread::sleep(Duration::from_secs(62));
    assert_eq!(receiver.pings(), before);
}
