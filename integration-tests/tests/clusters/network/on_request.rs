//! Ports that a program opens on request, or redirects, work at once.

use anyhow::{Result, ensure};
use swarmlet_integration_tests::wait_until;

use super::container;
use crate::cluster::{Cluster, SOON};

const PROGRAM: &str = include_str!("on_request.py");

const REDIRECT: &str = "add table ip own; add chain ip own in { type nat hook prerouting priority -100; }; \
                        add rule ip own in tcp dport { 8080, 8081 } redirect to :21";

#[test]
fn ports_that_open_on_request_or_are_redirected_work() -> Result<()> {
    let cluster = Cluster::with_programs()?;
    cluster.make_swarm(1)?;
    let server = "--name=ftp --constraint=node.hostname==host1 -p=2121:21 -p=8120:8080 -p=31000-31004:31000-31004 \
                  programs python3 -c";
    cluster.create(&Vec::from_iter(server.split(' ').chain([PROGRAM, "serve"])))?;
    cluster.create(&["--name=client", "--mode=global", "programs", "sleep", "999"])?;
    let listed = cluster.swarmlet(&["service", "ls"])?;
    ensure!(
        listed.contains("*:31000-31004->31000-31004/tcp"),
        "{listed}"
    );

    let own = &cluster.hosts[0];
    let pid = own.docker(&[
        "inspect",
        "--format={{.State.Pid}}",
        &container(own, "ftp")?,
    ])?;
    let mut nft = own.command("nsenter");
    nft.args(["--net", "--target", pid.success()?.trim(), "nft", REDIRECT]);
    ensure!(nft.status()?.success());

    for host in cluster.hosts.iter().take(2) {
        let client = container(host, "client")?;
        let python =
            |words: &[&str]| host.docker(&[&["exec", &client, "python3", "-c"], words].concat());
        let published = host.address().to_string();
        for words in [
            [&published, "2121", "range"],
            [&published, "8120", "range"],
            ["ftp", "21", "range"],
            ["ftp", "21", "any"],
            ["ftp", "8081", "any"],
            ["tasks.ftp", "21", "any"],
        ] {
            // The first ports of a service need their reports. The data ports get no such time.
            let greet = format!(
                "import socket; s = socket.create_connection(('{}', {}), 2); s.shutdown(1); s.recv(1)",
                words[0], words[1]
            );
            wait_until(SOON, "the control port", || {
                python(&[&greet])?.success().map(Some)
            })?;
            let said = python(&[&[PROGRAM], &words[..]].concat())?.success()?;
            ensure!(
                said.matches("data").count() == 12,
                "{words:?} on {}: {said}",
                host.name()
            );
        }
        let closed = python(&["import socket; print(socket.socket().connect_ex(('ftp', 99)))"])?;
        ensure!(
            closed.success()?.trim() == "111",
            "no refusal before the handshake"
        );
    }
    Ok(())
}
