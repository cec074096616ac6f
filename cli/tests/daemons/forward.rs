//! `swarmlet forward`. A process shares the loopback of the test, so the test is the task's server.

use std::io::{ErrorKind, Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::thread;
use std::time::Duration;

use crate::cluster::{Cluster, free_port};

#[test]
fn connections_are_independent_end_as_they_are_ended_and_follow_the_task() {
    let cluster = Cluster::with_workers(1);
    cluster.typed("service create --name=db --constraint=node.role==worker /bin/sleep 600");
    let server = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = server.local_addr().unwrap().port();
    let (_forward, line) = cluster.background(&["forward", "db", &format!("0:{port}")]);
    assert!(
        line.ends_with(&format!("to port {port} of db.1 on host2")),
        "{line}"
    );
    // The command's own probe.
    drop(server.accept());
    let connect = || TcpStream::connect(line.split(' ').nth(1).unwrap()).unwrap();
    let accept = |client: TcpStream| {
        let pair = [client, server.accept().unwrap().0];
        pair.iter()
            .for_each(|it| it.set_read_timeout(Some(Duration::from_secs(30))).unwrap());
        pair
    };

    // Together they exceed HTTP/2's usual windows, in both directions.
    let stalled = [(); 3].map(|()| accept(connect()));
    for mut end in stalled.iter().flatten() {
        end.set_write_timeout(Some(Duration::from_millis(300)))
            .unwrap();
        assert!(end.write_all(&vec![0; 128 << 20]).is_err());
    }
    let data = Vec::from_iter((0..3_000_000_u32).map(|it| (it % 251) as u8));
    let transfer = |mut from: &TcpStream, mut to: &TcpStream| {
        thread::scope(|scope| {
            scope.spawn(|| {
                from.write_all(&data)
                    .and_then(|()| from.shutdown(Shutdown::Write))
                    .unwrap()
            });
            let mut received = Vec::new();
            to.read_to_end(&mut received).unwrap();
            assert!(received == data);
        });
    };
    for first in [0, 1] {
        let pair = accept(connect());
        transfer(&pair[first], &pair[1 - first]);
        transfer(&pair[1 - first], &pair[first]);

        let mut pair = Vec::from(accept(connect()));
        pair[1].write_all(b"x").unwrap();
        pair[0].read_exact(&mut [0]).unwrap();
        socket2::Socket::from(pair.remove(first))
            .set_linger(Some(Duration::ZERO))
            .unwrap();
        assert_eq!(
            pair[0].read(&mut [0]).unwrap_err().kind(),
            ErrorKind::ConnectionReset
        );
    }

    cluster.typed("service scale db=0");
    let waiting = connect();
    cluster.typed("service scale db=1");
    let [client, task] = accept(waiting);
    transfer(&client, &task);
    cluster.prints(
        "events --filter type=user",
        &format!("call=forward, object=db:{port}, outcome=accepted"),
    );

    for (target, ports, code, expected) in [
        (
            "db",
            port.to_string(),
            1,
            "to use any free port, run `swarmlet forward db 0:",
        ),
        (
            "db",
            format!("0:{}", free_port()),
            1,
            "of db.1 on host2: Connection refused",
        ),
        (
            "none",
            "0:80".to_owned(),
            1,
            "no such task or service: none",
        ),
        (
            "db",
            "0.0.0.0:1:2".to_owned(),
            2,
            "as in 5432 or 15432:5432",
        ),
    ] {
        let error = cluster.fails(0, code, &["forward", target, &ports]);
        assert!(error.contains(expected), "{error}");
    }
}
