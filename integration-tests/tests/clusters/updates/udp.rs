//! A published UDP port, through an update, a replaced balancer and a killed one.

use std::{
    collections::BTreeSet,
    net::{Ipv4Addr, SocketAddr, UdpSocket},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use anyhow::{Context, Result, ensure};
use swarmlet_integration_tests::{Signal, wait_until};

use crate::cluster::{Cluster, LATER};

/// Binds its port late, and has no health check. Answers with its version and its slot.
const PROGRAM: &str = "
import os, socket, time
time.sleep(2)
server = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
server.bind(('', 5353))
while True:
    _, client = server.recvfrom(64)
    server.sendto(os.environ['NAME'].encode(), client)
";

/// Six sockets ask the service by name, wait for `/go`, and ask again in reverse, so that new turns cannot give the same tasks.
const BY_NAME: &str = "
import os, socket, time
def ask(client):
    client.send(b'?')
    return client.recv(64).decode()
clients = [socket.socket(socket.AF_INET, socket.SOCK_DGRAM) for _ in range(6)]
for client in clients:
    client.settimeout(5)
    client.connect(('dns', 5353))
print(*map(ask, clients), flush=True)
while not os.path.exists('/go'):
    time.sleep(0.1)
print(*reversed([ask(client) for client in reversed(clients)]), flush=True)
";

/// The load ends after this many rounds, even if the test has failed.
const ROUNDS: usize = 20_000;

#[test]
fn no_datagram_is_lost_during_an_update() -> Result<()> {
    let cluster = Cluster::with_programs()?;
    cluster.make_swarm(1)?;
    let create = "service create --name=dns --replicas=3 --publish=5300:5353/udp --stop-signal=SIGKILL \
                  --update-monitor=1s --env=NAME=old{{.Task.Slot}} programs python3 -c";
    let create: Vec<_> = create.split_whitespace().chain([PROGRAM]).collect();
    let created = cluster.hosts[0].swarmlet(&create)?;
    ensure!(created.stderr.contains("UDP 20000-29999"), "{created:?}");
    created.success()?;
    all_answer(&cluster, "old")?;

    let (targets, stop) = (cluster.targets(5300), Arc::new(AtomicBool::new(false)));
    let stopped = Arc::clone(&stop);
    let load = cluster.hosts.client().thread(move || {
        let kept = client()?;
        for _ in (0..ROUNDS).take_while(|_| !stopped.load(Ordering::Relaxed)) {
            for &target in &targets {
                ask(&kept, target)?;
                ask(&client()?, target)?;
            }
            std::thread::sleep(Duration::from_millis(10));
        }
        anyhow::Ok(())
    })?;
    let updated = cluster.swarmlet(&[
        "service",
        "update",
        "--env-add=NAME=new{{.Task.Slot}}",
        "dns",
    ]);
    stop.store(true, Ordering::Relaxed);
    load.join().ok().context("the load has panicked")???;
    updated?;
    // The update may end before the last task listens, and a datagram to the service's name is not sent again.
    all_answer(&cluster, "new")?;

    let (host, target) = (&cluster.hosts[1], cluster.targets(5300)[1]);
    let clients = || (0..6).map(|_| client()).collect::<Result<Vec<_>>>();
    let clients = cluster.hosts.client().thread(clients)?.join();
    let clients = clients.ok().context("the client has panicked")???;
    let before: Vec<_> = clients.iter().map(|one| ask(one, target)).collect();
    let run = [
        "--name=client",
        "--restart-condition=none",
        "--constraint=node.hostname==host2",
        "programs",
        "python3",
        "-c",
        BY_NAME,
    ];
    cluster.create(&run)?;
    let client_id = host
        .docker(&["ps", "--quiet", "--filter=name=client"])?
        .success()?;
    let line = |number: usize| {
        wait_until(LATER, "the answers by name", || {
            let log = host.docker(&["logs", client_id.trim()])?.success()?;
            Ok(log.lines().nth(number).map(str::to_owned))
        })
    };
    let by_name = line(0)?;
    ensure!(
        BTreeSet::from_iter(by_name.split(' ')).len() == 3,
        "{by_name}"
    );
    host.swarmlet(&["lb", "restart"])?.success()?;
    host.docker(&[
        "exec",
        client_id.trim(),
        "python3",
        "-c",
        "open('/go', 'w')",
    ])?
    .success()?;
    ensure!(
        line(1)? == by_name,
        "a session between containers has moved"
    );
    // In reverse, so that new turns cannot give the same tasks.
    for (client, before) in clients.iter().zip(before).rev() {
        ensure!(ask(client, target)? == before?, "a flow has moved");
    }

    host.signal(host.balancer()?, Signal::KILL)?;
    all_answer(&cluster, "new")
}

/// Waits until each host answers for all three tasks of a version.
fn all_answer(cluster: &Cluster, version: &str) -> Result<()> {
    let expected = BTreeSet::from([1, 2, 3].map(|slot| format!("{version}{slot}")));
    for target in cluster.targets(5300) {
        wait_until(LATER, &format!("all tasks behind {target}"), || {
            let answers = move || (0..6).map(|_| ask(&client()?, target)).collect();
            let asked = cluster.hosts.client().thread(answers)?.join();
            let answers: Result<BTreeSet<_>> = asked.ok().context("the client has panicked")??;
            let answers = answers?;
            ensure!(answers == expected, "{answers:?}");
            Ok(Some(()))
        })?;
    }
    Ok(())
}

fn client() -> Result<UdpSocket> {
    let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0))?;
    socket.set_read_timeout(Some(Duration::from_secs(5)))?;
    Ok(socket)
}

/// Sends one datagram, and never repeats it.
fn ask(socket: &UdpSocket, target: SocketAddr) -> Result<String> {
    socket.send_to(b"?", target)?;
    let mut answer = [0; 64];
    let received = socket.recv_from(&mut answer);
    let (length, from) = received.with_context(|| format!("no answer from {target}"))?;
    ensure!(from == target, "{from} has answered for {target}");
    Ok(String::from_utf8_lossy(&answer[..length]).into_owned())
}
