//! A published port follows the task that passes the primary check.

use std::io::{ErrorKind, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::time::Duration;

use crate::cluster::{Cluster, free_port, wait_until};

/// A connection whose request is never answered.
fn hold(node: usize, port: u16) -> TcpStream {
    let mut client = TcpStream::connect((Cluster::ip(node), port)).unwrap();
    client
        .set_read_timeout(Some(Duration::from_secs(60)))
        .unwrap();
    client
        .write_all(b"GET /slow?ms=600000 HTTP/1.1\r\nHost: db\r\n\r\n")
        .unwrap();
    client
}

/// Waits until both nodes lead to one task that is not `former`, and returns its name.
fn primary_after(cluster: &Cluster, port: u16, former: &str) -> String {
    let mut name = String::new();
    wait_until("one task answers", || {
        name = cluster.ask(0, port)?;
        for node in [0, 0, 1, 1] {
            if name == former || cluster.ask(node, port)? != name {
                return Err(name.clone());
            }
        }
        Ok(())
    });
    name
}

#[test]
fn a_port_follows_both_kinds_of_check() {
    let (cluster, port) = (Cluster::with_workers(1), free_port());
    cluster.typed(&format!(
        "service create --name=db -p {port}:80 --primary-http=/health --primary-port=80 whoami"
    ));
    let first = primary_after(&cluster, port, "");
    // The second task passes too.
    cluster.typed("service scale db=2");
    let held = [0, 1].map(|node| hold(node, port));
    assert_eq!(primary_after(&cluster, port, ""), first);
    assert!(
        held.iter()
            .all(|client| client.take_error().unwrap().is_none())
    );

    cluster.get(0, port, "/health?set=503");
    for mut client in held {
        assert_eq!(
            client.read(&mut [0]).unwrap_err().kind(),
            ErrorKind::ConnectionReset
        );
    }
    let second = primary_after(&cluster, port, &first);

    let check = format!("--primary-command=test $HOSTNAME = {first}");
    cluster.ok(0, &["service", "update", &check, "db"]);
    assert_eq!(primary_after(&cluster, port, &second), first);
}

#[test]
fn a_drain_waits_for_the_switchover_and_commands_follow_it() {
    let (cluster, directory) = (Cluster::with_workers(1), tempfile::tempdir().unwrap());
    let lock = directory.path().join("primary");
    let lock = lock.display();
    // A member takes the lock when it is free, and releases it when it is stopped.
    let member = format!(
        "trap 'rm -r {lock}; exit' TERM; until mkdir {lock} 2>/dev/null; do sleep 0.2; done; \
         touch {lock}/$SLOT; for _ in $(seq 3000); do sleep 0.2; done"
    );
    let check = format!("--primary-command=test -e {lock}/$SLOT");
    let create = "service create --name=db --replicas=2 --env=SLOT={{.Task.Slot}}".split(' ');
    cluster.ok(
        0,
        &Vec::from_iter(create.chain([&*check, "/bin/sh", "-c", &member])),
    );
    let slot = || cluster.typed("exec db /usr/bin/printenv SLOT");
    let first = slot();

    let server = TcpListener::bind("127.0.0.1:0").unwrap();
    let ports = format!("0:{}", server.local_addr().unwrap().port());
    let (_forward, line) = cluster.background(&["forward", "db", &ports]);
    let words: Vec<&str> = line.split(' ').collect();
    let mut client = TcpStream::connect(words[1]).unwrap();
    client
        .set_read_timeout(Some(Duration::from_secs(60)))
        .unwrap();
    let _probe_and_client = [server.accept().unwrap(), server.accept().unwrap()];

    cluster.typed(&format!(
        "node update --availability=drain {}",
        words.last().unwrap()
    ));
    assert_ne!(slot(), first);
    assert_eq!(
        client.read(&mut [0]).unwrap_err().kind(),
        ErrorKind::ConnectionReset
    );
}
