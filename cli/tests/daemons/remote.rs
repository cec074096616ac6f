//! Commands that reach a cluster through `ssh`, with a stand-in for `ssh` and `sudo`. The tests on hosts use real ones.

use std::fs::{self, Permissions};
use std::io::{BufRead, BufReader, Write};
use std::net::{TcpListener, TcpStream};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use rustix::process::Signal;

use crate::cluster::{Cluster, Daemon, Output, wait_until};

/// Runs the command on this machine, with the socket of the host, and counts the calls. `node0` is the first node.
const SSH: &str = r#"#!/bin/sh
nodes=$(dirname "$0")/..
while [ "$1" != -- ]; do shift; done
echo "$2" >>"$nodes/calls"
if [ ! -d "$nodes/$2" ]; then
    echo "ssh: Could not resolve hostname $2: Name or service not known" >&2
    exit 255
fi
echo "Welcome to $2"
[ ! -e "$nodes/restricted" ] || NODE=$nodes/$2 exec swarmlet dial-stdio --as ci --role admin
NODE=$nodes/$2 exec sh -c "$3"
"#;

/// The program of a host, which uses the daemon of that host whatever its caller has chosen.
const SWARMLET: &str = concat!(
    "#!/bin/sh\nSWARMLET_SOCKET=$NODE/s exec '",
    env!("CARGO_BIN_EXE_swarmlet"),
    "' \"$@\"\n"
);

const SUDO: &str = "#!/bin/sh\nshift\nexec \"$@\"\n";

/// A computer without a daemon.
struct Laptop {
    /// The directory with those of the nodes.
    nodes: PathBuf,
}

impl Laptop {
    fn new(cluster: &Cluster) -> Self {
        let nodes = cluster.socket(0).ancestors().nth(2).unwrap().to_owned();
        let programs = nodes.join("programs");
        fs::create_dir(&programs).unwrap();
        for (name, script) in [("ssh", SSH), ("sudo", SUDO), ("swarmlet", SWARMLET)] {
            fs::write(programs.join(name), script).unwrap();
            fs::set_permissions(programs.join(name), Permissions::from_mode(0o755)).unwrap();
        }
        Self { nodes }
    }

    fn command(&self, hosts: &str, args: &[&str]) -> Command {
        let path = std::env::var("PATH").unwrap();
        let programs = self.nodes.join("programs");
        let mut command = Command::new(env!("CARGO_BIN_EXE_swarmlet"));
        command
            .args(args)
            .env_remove("SWARMLET_SOCKET")
            .env("SWARMLET_HOST", hosts)
            .env("XDG_CONFIG_HOME", self.nodes.join("laptop"))
            .env("PATH", format!("{}:{path}", programs.display()))
            .stdin(Stdio::null());
        command
    }

    fn run(&self, hosts: &str, args: &[&str]) -> Output {
        Output::of(&mut self.command(hosts, args))
    }

    #[track_caller]
    fn ok(&self, hosts: &str, args: &[&str]) -> String {
        let output = self.run(hosts, args);
        assert_eq!(output.code, Some(0), "{args:?}: {output:?}");
        output.stdout
    }

    #[track_caller]
    fn refused(&self, hosts: &str, args: &[&str], expected: &str) {
        let output = self.run(hosts, args);
        assert_eq!(output.code, Some(1), "{output:?}");
        assert_eq!(output.stderr.trim_end(), expected);
    }

    /// The hosts that `ssh` was called for since the last time.
    fn calls(&self) -> Vec<String> {
        let path = self.nodes.join("calls");
        let calls = fs::read_to_string(&path).unwrap_or_default();
        fs::write(path, "").unwrap();
        calls.lines().map(str::to_owned).collect()
    }
}

#[test]
fn a_command_uses_one_connection_to_the_first_manager_that_responds() {
    let cluster = Cluster::with_workers(1);
    let laptop = Laptop::new(&cluster);
    let nodes = laptop.ok(
        "gone,ssh://dev@node1,ssh://dev@node0:22",
        &["node", "ls", "-q"],
    );
    assert_eq!(nodes.lines().count(), 2, "{nodes}");
    assert_eq!(laptop.calls(), ["gone", "node1", "node0"]);

    // This makes many requests: it follows the tasks until they have converged.
    let create = "service create -q --name ng --replicas 2 /bin/sleep 600";
    laptop.ok("node0", &create.split(' ').collect::<Vec<_>>());
    assert_eq!(laptop.calls(), ["node0"]);
    // A single host need not be a manager.
    let info = laptop.ok("node1", &["info", "--format", "json"]);
    assert!(info.contains(r#""Role":"worker""#), "{info}");
    let status = laptop.ok("node1", &["lb", "status", "--format", "json"]);
    assert!(status.contains("listeners"), "{status}");
}

#[test]
fn input_output_and_logs_pass_through_ssh() {
    let cluster = Cluster::with_workers(1);
    let laptop = Laptop::new(&cluster);
    let script = "while :; do echo tick; sleep 0.1; done";
    let service = ["service", "create", "-q", "--name", "ng"];
    laptop.ok(
        "node0",
        &[&service[..], &["/bin/sh", "-c", script]].concat(),
    );

    let text = "line\n".repeat(100_000);
    let exec = ["exec", "-i", "ng", "sh", "-c", "cat; exit 7"];
    let mut command = laptop.command("node0", &exec);
    let mut child = command
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let mut input = child.stdin.take().unwrap();
    let sent = text.clone();
    let writer = std::thread::spawn(move || input.write_all(sent.as_bytes()).unwrap());
    let output = child.wait_with_output().unwrap();
    writer.join().unwrap();
    assert_eq!(output.status.code(), Some(7));
    assert!(output.stdout == text.as_bytes());

    let mut command = laptop.command("node0", &["service", "logs", "-f", "--raw", "ng"]);
    let mut child = command.stdout(Stdio::piped()).spawn().unwrap();
    let mut lines = BufReader::new(child.stdout.take().unwrap()).lines();
    for _ in 0..20 {
        assert_eq!(lines.next().unwrap().unwrap(), "tick");
    }
    assert_eq!(dialled(&laptop.nodes), 1);
    child.kill().unwrap();
    child.wait().unwrap();
    wait_until(
        "the host has noticed the end of the command",
        || match dialled(&laptop.nodes) {
            0 => Ok(()),
            count => Err(format!("{count} processes")),
        },
    );
}

#[test]
fn slow_forward_leaves_a_manager_that_hangs() {
    let cluster = Cluster::new(3);
    cluster.init(0);
    for node in [1, 2] {
        cluster.join(node, "manager");
    }
    cluster.typed("service create --name=db --constraint=node.hostname==host1 /bin/sleep 600");
    let server = TcpListener::bind("127.0.0.1:0").unwrap();
    let ports = format!("0:{}", server.local_addr().unwrap().port());
    let mut command = Laptop::new(&cluster).command("node2,node0", &["forward", "db", &ports]);
    let mut forward = Daemon(command.stdout(Stdio::piped()).spawn().unwrap());
    let mut lines = BufReader::new(forward.0.stdout.take().unwrap()).lines();
    let line = lines.next().unwrap().unwrap();
    std::thread::spawn(move || {
        for mut client in server.incoming().flatten().take(2) {
            // The first client is the command's probe, which may have gone.
            let _ = client.write_all(b"hello");
        }
    });

    cluster.signal(cluster.pid(2, "daemon.pid"), Signal::STOP);
    let client = TcpStream::connect(line.split(' ').nth(1).unwrap()).unwrap();
    let answer = std::io::read_to_string(client);
    cluster.signal(cluster.pid(2, "daemon.pid"), Signal::CONT);
    assert_eq!(answer.unwrap(), "hello");
}

/// The number of `swarmlet dial-stdio` processes of these nodes.
fn dialled(nodes: &Path) -> usize {
    let nodes = nodes.display().to_string();
    let processes = fs::read_dir("/proc").unwrap().filter_map(|entry| {
        let process = entry.ok()?.path();
        let line = fs::read(process.join("cmdline")).ok()?;
        let environment = fs::read(process.join("environ")).ok()?;
        let is_ours = String::from_utf8_lossy(&environment).contains(&nodes);
        (is_ours && line.ends_with(b"\0dial-stdio\0")).then_some(())
    });
    processes.count()
}

#[test]
fn hosts_that_cannot_be_used_are_named_with_the_next_step() {
    let cluster = Cluster::with_workers(1);
    let laptop = Laptop::new(&cluster);
    let unknown = "Could not resolve hostname gone: Name or service not known: check the address and the host's SSH server";
    laptop.refused(
        "dev@gone",
        &["node", "ls"],
        &format!(
            "Error: cannot connect to the cluster through dev@gone: {unknown} (`ssh dev@gone`)"
        ),
    );
    laptop.refused(
        "gone,node1",
        &["node", "ls"],
        &format!(
            "Error: cannot connect to the cluster through any of its hosts: gone: {unknown} (`ssh \
             gone`); node1: it is a worker: specify a manager instead"
        ),
    );
    cluster.kill_daemon(1);
    laptop.refused(
        "node1",
        &["info"],
        "Error: cannot connect to the cluster through node1: the swarmlet daemon is not running: start \
         the daemon (`ssh node1 sudo systemctl start swarmlet`)",
    );
    laptop.refused(
        "",
        &["--host", "ssh://node0", "leave"],
        "Error: `swarmlet leave` does not support --host: log in to node0, and run the command there",
    );
}

#[test]
fn saved_hosts_are_the_default() {
    let cluster = Cluster::with_workers(0);
    let laptop = Laptop::new(&cluster);
    let local = laptop.ok("", &["context", "show"]);
    assert_eq!(local, "unix:///run/swarmlet/swarmlet.sock\n");
    let file = laptop.nodes.join("laptop/swarmlet/context.json");
    let saved = laptop.ok("", &["context", "use", "ssh://gone", "dev@node0"]);
    assert_eq!(saved, format!("Saved in {}.\n", file.display()));
    assert_eq!(laptop.ok("", &["node", "ls", "-q"]).lines().count(), 1);
    assert_eq!(
        laptop.ok("", &["context", "show"]),
        "ssh://gone\nssh://dev@node0\n"
    );
    assert_eq!(laptop.ok("node0", &["context", "show"]), "ssh://node0\n");
    let flag = ["--host", "ssh://a", "-H", "b", "context", "show"];
    assert_eq!(laptop.ok("node0", &flag), "ssh://a\nssh://b\n");
    for (name, value) in [
        ("SWARMLET_HOST", "ssh://other"),
        ("SWARMLET_SOCKET", "/run/other.sock"),
    ] {
        let mut command = laptop.command("", &["context", "use", "node0"]);
        let output = Output::of(command.env(name, value));
        let warning = format!(
            "warning: {name}={value} overrides the saved hosts: to use the saved hosts in this shell, run `unset {name}`"
        );
        assert!(output.stderr.starts_with(&warning), "{output:?}");
    }
    assert_eq!(laptop.run("", &["context", "use", "node0"]).stderr, "");
    laptop.ok("", &["context", "rm"]);
    assert_eq!(laptop.ok("", &["context", "show"]), local);
}

#[test]
fn commands_work_with_hosts_of_other_versions() {
    let cluster = Cluster::with_workers(0);
    let laptop = Laptop::new(&cluster);
    // This host replaces the version in its greeting.
    let own = env!("CARGO_PKG_VERSION");
    let filter = format!(r#"{{ read -r line; echo "${{line%{own}}}$VERSION"; exec cat; }}"#);
    let ssh = format!("{} | {filter}\n", SSH.trim_end());
    fs::write(laptop.nodes.join("programs/ssh"), ssh).unwrap();
    let warnings = |ahead: u64| {
        let minor: u64 = env!("CARGO_PKG_VERSION_MINOR").parse().unwrap();
        let version = format!("{}.{}.0", env!("CARGO_PKG_VERSION_MAJOR"), minor + ahead);
        let mut command = laptop.command("node0", &["node", "ls", "-q"]);
        let output = Output::of(command.env("VERSION", version));
        assert_eq!(output.code, Some(0), "{output:?}");
        assert_eq!(output.stdout.lines().count(), 1, "{output:?}");
        output.stderr
    };
    assert_eq!(warnings(1), "");
    let said = warnings(2);
    assert!(said.contains("one minor version at most"), "{said}");
}

#[test]
fn doctor_checks_the_hosts_and_counts_an_unreachable_one_as_a_problem() {
    let cluster = Cluster::with_workers(1);
    let laptop = Laptop::new(&cluster);
    let report = laptop.run("node0,gone,node1", &["doctor", "--format", "json"]);
    assert_eq!(report.code, Some(1), "{report:?}");
    let has = |host: &str, level: &str, found: &str| {
        let start = format!(r#"{{"Host":"{host}","Level":"{level}","#);
        let mut lines = report.stdout.lines();
        let is_there = lines.any(|line| line.starts_with(&start) && line.contains(found));
        assert!(is_there, "{host} {level} {found}: {report:?}");
    };
    has("node0", "ok", r#""Found":"manager "#);
    has("node1", "ok", r#""Found":"worker "#);
    has("gone", "problem", "Could not resolve hostname gone");
    laptop.refused(
        "",
        &["--host", "node0", "doctor", "--runtime", "process"],
        "Error: with --join or daemon flags, doctor can only check the local machine: log in to node0, \
         and run `swarmlet doctor`",
    );
}

#[test]
fn doctor_checks_the_cluster_with_a_key_that_only_reaches_the_daemon() {
    let cluster = Cluster::with_workers(1);
    let laptop = Laptop::new(&cluster);
    fs::write(laptop.nodes.join("restricted"), "").unwrap();
    let report = laptop.ok("node1,node0", &["doctor"]);
    assert!(
        report.contains("the host checks were skipped on node1, node0"),
        "{report}"
    );
    assert!(report.contains("0 problems"), "{report}");

    let create = "service create -d --name ng --constraint node.labels.gpu==yes /bin/sleep 600";
    laptop.ok("node0", &create.split(' ').collect::<Vec<_>>());
    wait_until("a finding about the service", || {
        let report = laptop.run("node0", &["doctor"]).stdout;
        report.contains("no-node").then_some(()).ok_or(report)
    });
}
