//! A published port follows the task that passes the primary check.

use std::io::{ErrorKind, Read, Write};
use std::net::TcpStream;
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
