//! `swarmlet reboot` under load: clients ─▶ HAProxy ─▶ three hosts ─▶ `web.py` ─▶ the replicated database.

use std::{
    collections::HashSet,
    fs,
    io::{Read, Write},
    net::{SocketAddr, TcpStream},
    sync::{Arc, Weak},
    thread,
    time::{Duration, Instant},
};

use anyhow::{Result, ensure};
use swarmlet_integration_tests::{
    Host, Output, Reboots, alone,
    measured::{noted, within},
    wait_until,
};

use super::database::Database;
use crate::cluster::{LATER, at};

const RETRY_FOR: Duration = Duration::from_secs(5);

/// With its default checks, HAProxy notices a change within 6 s. It repeats no request.
const HAPROXY: &str = "global\n maxconn 200
listen web\n mode http\n bind :80\n retries 0\n timeout connect 2s\n timeout client 30s\n timeout server 30s
 option httpchk GET /healthz\n default-server check port 2378
 server host1 10.99.0.1:8000\n server host2 10.99.0.2:8000\n server host3 10.99.0.3:8000\n";

const REBOOT: &str = "swarmlet reboot root@10.99.0.{1,2,3} --balancer-delay 8s --timeout 3m";
const UPGRADE: &str = r#"--yes --if-required --run "echo 'done 1'; touch /run/reboot-required""#;

/// One request, with its repetitions.
struct Request {
    row: String,
    attempts: u32,
    took: Duration,
}

#[test]
fn all_hosts_reboot_without_a_failed_request_or_a_lost_row() {
    alone();
    let database = Database::without_stack(4).unwrap();
    let front = &database.cluster.hosts[3];
    deploy(&database, front).unwrap();
    let reboots = Reboots::new(&database.cluster.hosts).unwrap();
    let (running, address) = (Arc::new(()), at(front, 80));
    let clients = ["a", "b", "c"].map(|name| {
        let running = Arc::downgrade(&running);
        front
            .namespace()
            .thread(move || load(name, address, &running))
            .unwrap()
    });

    fail_interrupt_and_repeat(&reboots).unwrap();

    drop(running);
    let requests: Vec<_> = clients
        .into_iter()
        .flat_map(|client| client.join().unwrap().unwrap())
        .collect();
    let repeated = requests
        .iter()
        .filter(|request| request.attempts > 1)
        .count();
    noted(
        "repeated requests",
        &format!("{repeated} of {}", requests.len()),
    );
    let stored = database
        .query("SELECT client || '/' || number FROM rows")
        .unwrap();
    let stored: HashSet<_> = stored.lines().collect();
    for request in &requests {
        assert!(
            stored.contains(request.row.as_str()),
            "{} is lost",
            request.row
        );
    }
    database.wait_until_healthy().unwrap();
    let nodes = database
        .type_in("swarmlet node inspect host1 host2 host3")
        .unwrap();
    assert!(
        !nodes.contains("swarmlet.reboot") && !nodes.contains("drain"),
        "{nodes}"
    );
    let hosts = database.type_in(
        "swarmlet service ps --filter desired-state=running --format '{{.Node}}' web | sort",
    );
    assert_eq!(hosts.unwrap(), "host1\nhost2\nhost3");
    let slowest = requests.iter().map(|request| request.took).max().unwrap();
    within(
        "the slowest request, with its repetitions",
        slowest,
        RETRY_FOR,
    );
}

fn deploy(database: &Database, front: &Host) -> Result<()> {
    front.swarmlet(&["leave"])?.success()?;
    database.type_in("swarmlet node rm --force host4; COMPOSE_PROFILES=web swarmlet stack deploy --resolve-image never")?;
    database.wait_until_healthy()?;
    database.query(include_str!("rows.sql"))?;
    let configuration = database.project().join("haproxy.cfg");
    fs::write(&configuration, HAPROXY)?;
    front.spawn(
        "haproxy",
        "haproxy",
        &["-db", "-f", &configuration.to_string_lossy()],
    )?;
    let address = at(front, 80);
    let first = move || wait_until(LATER, "a response", || post(address, "first/0").map(Some));
    front.namespace().thread(first)?.join().unwrap()?
}

fn fail_interrupt_and_repeat(reboots: &Reboots<'_>) -> Result<()> {
    let mut rebooted = Vec::new();
    let mut check = |line: &str, code: i32, expected: &str, boots: usize| {
        let output = type_in(reboots, line, &mut rebooted)?;
        let text = output.stdout + &output.stderr;
        eprintln!("$ {line}\n{text}");
        ensure!(
            output.code == Some(code) && text.contains(expected),
            "{:?}, expected {expected}",
            output.code
        );
        ensure!(rebooted.len() == boots, "{rebooted:?}");
        Ok(())
    };
    check("swarmlet reboot host1", 1, "root@10.99.0.1   host1", 0)?;
    check(REBOOT, 1, "Nothing was changed", 0)?;
    check(
        &format!("{REBOOT} --if-required"),
        0,
        "No host needs a reboot",
        0,
    )?;
    check(
        "ssh root@10.99.0.1 touch /run/reboot-required; swarmlet doctor || true",
        0,
        "require a reboot",
        0,
    )?;
    check(
        &format!("{REBOOT} --yes --run 'read answer || exit 7'"),
        1,
        "exit code 7",
        0,
    )?;
    let interrupted = format!(
        ": >log; {REBOOT} {UPGRADE} >log 2>&1 &
         until [ $(grep -c ': rebooting' log) = 2 ]; do kill -0 $! || break; sleep 1; done; sleep 3; cat log; kill $!"
    );
    // The repetition begins while the second host is off.
    check(
        &format!("{interrupted}; sleep 2; {REBOOT} {UPGRADE}"),
        0,
        "skip: already rebooted",
        3,
    )?;
    rebooted.sort();
    ensure!(rebooted == ["host1", "host2", "host3"], "{rebooted:?}");
    Ok(())
}

fn type_in(reboots: &Reboots<'_>, line: &str, rebooted: &mut Vec<String>) -> Result<Output> {
    thread::scope(|scope| {
        let command = scope.spawn(|| reboots.laptop.run(line));
        while !command.is_finished() {
            rebooted.extend(reboots.serve()?);
            thread::sleep(Duration::from_millis(200));
        }
        command.join().unwrap()
    })
}

/// Repeats each request until it succeeds, so that the test learns how long that takes.
fn load(client: &str, address: SocketAddr, running: &Weak<()>) -> Vec<Request> {
    let pause = || thread::sleep(Duration::from_millis(200));
    let numbers = (0..10_000).take_while(|_| running.strong_count() > 0);
    let request = |number| {
        pause();
        let (row, began, mut attempts) = (format!("{client}/{number}"), Instant::now(), 1);
        while let Err(error) = post(address, &row) {
            eprintln!(
                "{}: {row}, after {:.1?}: {error}",
                super::clients::now().as_secs(),
                began.elapsed()
            );
            assert!(began.elapsed() < LATER, "{row} keeps failing");
            attempts += 1;
            pause();
        }
        Request {
            row,
            attempts,
            took: began.elapsed(),
        }
    };
    numbers.map(request).collect()
}

fn post(address: SocketAddr, row: &str) -> Result<()> {
    let mut stream = TcpStream::connect(address)?;
    stream.set_read_timeout(Some(RETRY_FOR))?;
    stream.write_all(format!("POST /{row} HTTP/1.0\r\nContent-Length: 0\r\n\r\n").as_bytes())?;
    let mut response = String::new();
    stream.read_to_string(&mut response)?;
    let status = response.split(' ').nth(1).unwrap_or_default();
    ensure!(status == "204", "status {status}");
    Ok(())
}
