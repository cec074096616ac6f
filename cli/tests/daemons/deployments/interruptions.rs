//! Ctrl-C while a command waits for a service.

use std::io::{BufRead, BufReader};
use std::process::Stdio;

use rustix::process::{Pid, Signal, kill_process};

use crate::cluster::Cluster;

#[test]
fn an_interrupted_wait_exits_with_130() {
    let cluster = Cluster::with_workers(0);
    cluster.typed(
        "service create --detach --name=web --update-monitor=5m --rollback-monitor=5m /bin/sleep 600",
    );
    cluster.prints("service ls", "1/1");
    for change in [
        "update --env-add=A=1 web",
        "restart web",
        "rollback web",
        "scale web=2",
        "create --update-monitor=5m /bin/sleep 600",
    ] {
        let args = Vec::from_iter(["service"].into_iter().chain(change.split(' ')));
        let mut command = cluster.command_of(env!("CARGO_BIN_EXE_swarmlet").as_ref(), 0, &args);
        command.stdout(Stdio::null()).stderr(Stdio::piped());
        let mut client = command.spawn().unwrap();
        // The progress begins once the command handles Ctrl-C.
        let mut lines = BufReader::new(client.stderr.take().unwrap()).lines();
        assert!(lines.any(|line| line.unwrap().contains("overall progress")));
        kill_process(Pid::from_child(&client), Signal::INT).unwrap();
        assert_eq!(client.wait().unwrap().code(), Some(130), "{change:?}");
    }
}
