//! Nodes on 127.0.0.1, .2, .3, each with a separate directory. Everything that a test left
//! running is ended when its cluster is dropped.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};
use swarmlet_test_support::advice;

use crate::time_limit::Deadline;

/// Long enough for a busy machine; nothing here takes a second by itself.
const DEADLINE: Duration = Duration::from_secs(30);

/// A command that never returns fails its test after this time.
const COMMAND_LIMIT: Duration = Duration::from_secs(180);

/// The nodes of one test.
pub(crate) struct Cluster {
    dir: tempfile::TempDir,
    nodes: usize,
    cluster_port: u16,
    http_port: u16,
    pub(crate) task_ports: String,
}

/// What a command came to.
#[derive(Debug)]
pub(crate) struct Output {
    /// Exit code.
    pub(crate) code: Option<i32>,
    /// What it printed.
    pub(crate) stdout: String,
    /// What it said, with each error in one line.
    pub(crate) stderr: String,
}

impl Output {
    /// Runs a command to its end, or kills it after [`COMMAND_LIMIT`].
    pub(crate) fn of(command: &mut Command) -> Self {
        command.stdin(Stdio::null());
        command.stdout(Stdio::piped()).stderr(Stdio::piped());
        let child = command.spawn().unwrap();
        let pid = Pid::from_child(&child);
        let (running, ended) = mpsc::channel::<()>();
        std::thread::spawn(move || {
            if ended.recv_timeout(COMMAND_LIMIT) == Err(RecvTimeoutError::Timeout) {
                let _ = kill_process(pid, Signal::KILL);
            }
        });
        let output = child.wait_with_output().unwrap();
        drop(running);
        let text = |bytes: Vec<u8>| String::from_utf8(bytes).unwrap();
        Self {
            code: output.status.code(),
            stdout: text(output.stdout),
            stderr: advice::joined(&text(output.stderr)),
        }
    }
}

/// A daemon in the foreground; killed when dropped.
pub(crate) struct Daemon(pub(crate) Child);

impl Drop for Daemon {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Tries until it succeeds, and panics with the last failure after the deadline.
#[track_caller]
pub(crate) fn wait_until(what: &str, mut attempt: impl FnMut() -> Result<(), String>) {
    let deadline = Deadline::after(DEADLINE);
    loop {
        match attempt() {
            Ok(()) => return deadline.met(what),
            Err(last) if deadline.has_passed() => panic!("{what}: not within {DEADLINE:?}: {last}"),
            Err(_) => std::thread::sleep(Duration::from_millis(50)),
        }
    }
}

/// A port that is free on all three addresses. It stays below those that the system gives to
/// outgoing connections, which could take it before the balancer does.
pub(crate) fn free_port() -> u16 {
    use std::sync::atomic::{AtomicU16, Ordering};
    static NEXT: AtomicU16 = AtomicU16::new(0);
    let start = u16::try_from(std::process::id() % 400).unwrap() * 20;
    loop {
        let port = 11000 + (start + NEXT.fetch_add(1, Ordering::Relaxed)) % 8900;
        let free =
            (1..=3).all(|host| TcpListener::bind((Ipv4Addr::new(127, 0, 0, host), port)).is_ok());
        if free {
            return port;
        }
    }
}

/// Task ports that no other cluster of this process has, and hardly one of another process. The
/// clusters share their addresses: of two tasks that are to start on one port, one fails.
fn task_ports() -> String {
    use std::sync::atomic::{AtomicU32, Ordering};
    const BLOCK: u32 = 250;
    static NEXT: AtomicU32 = AtomicU32::new(0);
    let number = std::process::id().wrapping_mul(7) % 40 + NEXT.fetch_add(1, Ordering::Relaxed);
    let first = 20_000 + number % 40 * BLOCK;
    format!("{first}-{}", first + BLOCK - 1)
}

impl Cluster {
    /// Nodes that nothing runs on yet.
    pub(crate) fn new(nodes: usize) -> Self {
        Self {
            dir: tempfile::tempdir().unwrap(),
            nodes,
            cluster_port: free_port(),
            http_port: free_port(),
            task_ports: task_ports(),
        }
    }

    /// How many nodes there are.
    pub(crate) fn len(&self) -> usize {
        self.nodes
    }

    /// Where a node is.
    pub(crate) fn ip(node: usize) -> Ipv4Addr {
        Ipv4Addr::new(127, 0, 0, u8::try_from(node + 1).unwrap())
    }

    /// Where a node is joined.
    pub(crate) fn address(&self, node: usize) -> String {
        format!("{}:{}", Self::ip(node), self.cluster_port)
    }

    fn home(&self, node: usize) -> PathBuf {
        self.dir.path().join(format!("node{node}"))
    }

    /// The file that says by how many milliseconds a node's clock is ahead; there is none at first.
    pub(crate) fn clock(&self, node: usize) -> PathBuf {
        self.home(node).join("clock")
    }

    /// A node's data directory.
    pub(crate) fn data(&self, node: usize) -> PathBuf {
        self.home(node).join("data")
    }

    /// A node's socket.
    pub(crate) fn socket(&self, node: usize) -> PathBuf {
        self.home(node).join("s")
    }

    fn command(&self, node: usize, args: &[&str]) -> Command {
        self.command_of(env!("CARGO_BIN_EXE_swarmlet").as_ref(), node, args)
    }

    pub(crate) fn command_of(&self, program: &Path, node: usize, args: &[&str]) -> Command {
        let ip = Self::ip(node);
        let mut command = Command::new(program);
        command
            .args(args)
            .env("SWARMLET_SOCKET", self.socket(node))
            .env("SWARMLET_DATA_DIR", self.data(node))
            .env("SWARMLET_HOSTNAME", format!("host{}", node + 1))
            .env("SWARMLET_LISTEN_ADDR", self.address(node))
            .env("SWARMLET_HTTP_ADDR", format!("{ip}:{}", self.http_port))
            .env("SWARMLET_INGRESS_ADDR", ip.to_string())
            .env("SWARMLET_RUNTIME", "process")
            // This machine may be an EC2 instance.
            .env("AWS_EC2_METADATA_DISABLED", "true")
            .env("SWARMLET_TASK_PORTS", &self.task_ports)
            .env("SWARMLET_DEBUG_CLOCK_FILE", self.clock(node))
            .stdin(Stdio::null());
        command
    }

    /// Runs a command on a node.
    pub(crate) fn run(&self, node: usize, args: &[&str]) -> Output {
        Output::of(&mut self.command(node, args))
    }

    /// Runs a command that must succeed. A new service is watched for 1 s instead of 5 s, unless the command names a
    /// time. [`run`](Self::run) keeps the default.
    #[track_caller]
    pub(crate) fn ok(&self, node: usize, args: &[&str]) -> Output {
        let mut args = args.to_vec();
        let names_a_time = args.iter().any(|arg| arg.starts_with("--update-monitor"));
        let of_a_job = |arg: &&str| arg.ends_with("-job") || arg.starts_with("--schedule");
        if args.starts_with(&["service", "create"]) && !names_a_time && !args.iter().any(of_a_job) {
            args.insert(2, "--update-monitor=1s");
        }
        let output = self.run(node, &args);
        assert_eq!(output.code, Some(0), "{args:?}: {output:?}");
        output
    }

    /// Runs a command that must fail, and gives the one line that it says; those of a daemon
    /// which had to be started first, and was stopped again, are left out.
    #[track_caller]
    pub(crate) fn fails(&self, node: usize, code: i32, args: &[&str]) -> String {
        let output = self.run(node, args);
        assert_eq!(output.code, Some(code), "{args:?}: {output:?}");
        let lines: Vec<&str> = output
            .stderr
            .lines()
            .filter(|line| !line.starts_with("Started the") && !line.starts_with("Stopped the"))
            .filter(|line| !line.starts_with("Waiting for "))
            .collect();
        assert_eq!(lines.len(), 1, "{args:?}: {output:?}");
        lines[0].to_owned()
    }

    /// Runs a command that must fail with exactly this line.
    #[track_caller]
    pub(crate) fn refused(&self, node: usize, args: &[&str], expected: &str) {
        assert_eq!(self.fails(node, 1, args), expected, "{args:?}");
    }

    /// Makes the cluster.
    #[track_caller]
    pub(crate) fn init(&self, node: usize) {
        let output = self.ok(node, &["init"]);
        assert!(
            output
                .stdout
                .starts_with("Swarm initialized: current node ("),
            "{output:?}"
        );
    }

    /// A manager, and so many workers.
    #[track_caller]
    pub(crate) fn with_workers(workers: usize) -> Self {
        let cluster = Self::new(1 + workers);
        cluster.init(0);
        for node in 1..=workers {
            cluster.join(node, "worker");
        }
        cluster
    }

    /// One node that serves two tasks of the service `ng` on a port, which is returned.
    #[track_caller]
    pub(crate) fn serving_two() -> (Self, u16) {
        let cluster = Self::new(1);
        let port = free_port();
        cluster.init(0);
        let publish = format!("{port}:80");
        let line = ["service", "create", "--name=ng", "--replicas=2"];
        cluster.ok(0, &[&line[..], &["-p", &publish, "whoami"]].concat());
        (cluster, port)
    }

    /// Makes a node one of the first one's cluster.
    #[track_caller]
    pub(crate) fn join(&self, node: usize, role: &str) -> Output {
        let token = self.ok(0, &["join-token", "-q", role]).stdout;
        let output = self.ok(node, &["join", "--token", token.trim(), &self.address(0)]);
        assert_eq!(
            output.stdout,
            format!("This node joined a swarm as a {role}.\n")
        );
        output
    }

    /// Runs a command without spaces in its arguments on the first node. It must succeed.
    #[track_caller]
    pub(crate) fn typed(&self, line: &str) -> String {
        self.ok(0, &Vec::from_iter(line.split(' '))).stdout
    }

    /// Repeats such a command until it prints a text.
    #[track_caller]
    pub(crate) fn prints(&self, line: &str, expected: &str) {
        wait_until(expected, || {
            let output = self.run(0, &Vec::from_iter(line.split(' ')));
            output
                .stdout
                .contains(expected)
                .then_some(())
                .ok_or_else(|| format!("{output:?}"))
        });
    }

    /// Starts a command that does not end, and returns its first line.
    pub(crate) fn background(&self, args: &[&str]) -> (Daemon, String) {
        let mut child = Daemon(
            self.command(0, args)
                .stdout(Stdio::piped())
                .spawn()
                .unwrap(),
        );
        let first = BufReader::new(child.0.stdout.as_mut().unwrap())
            .lines()
            .next()
            .unwrap()
            .unwrap();
        (child, first)
    }

    /// Starts the daemon of a node that is on disk.
    pub(crate) fn start_daemon(&self, node: usize) -> Daemon {
        self.start_daemon_of(env!("CARGO_BIN_EXE_swarmlet").as_ref(), node)
    }

    /// The same, with more in its environment.
    pub(crate) fn start_daemon_with(&self, node: usize, environment: &[(&str, &str)]) -> Daemon {
        let mut command = self.command(node, &["daemon"]);
        command.envs(environment.iter().copied());
        Daemon(command.stderr(Stdio::null()).spawn().unwrap())
    }

    /// The same, of another file of the program.
    pub(crate) fn start_daemon_of(&self, program: &Path, node: usize) -> Daemon {
        Daemon(
            self.command_of(program, node, &["daemon"])
                .stderr(Stdio::null())
                .spawn()
                .unwrap(),
        )
    }

    /// Kills the daemon for good: whoever would start it again goes first.
    pub(crate) fn kill_daemon(&self, node: usize) {
        self.kill(self.pid(node, "supervisor.pid"));
        let pid = self.pid(node, "daemon.pid");
        self.kill(pid);
        wait_until("the daemon is gone", || {
            // A worker has no such port, and its last thread holds the lock of the data directory.
            if std::fs::read_dir(format!("/proc/{pid}/task"))
                .is_ok_and(|threads| threads.count() > 1)
            {
                return Err("it still has threads".to_owned());
            }
            match TcpStream::connect(self.address(node)) {
                Ok(_) => Err("it still listens".to_owned()),
                Err(_) => Ok(()),
            }
        });
    }

    /// Sends a signal to a process of the cluster.
    pub(crate) fn signal(&self, pid: i32, signal: Signal) {
        kill_process(Pid::from_raw(pid).unwrap(), signal).unwrap();
    }

    /// Kills a process of the cluster.
    pub(crate) fn kill(&self, pid: i32) {
        kill_process(Pid::from_raw(pid).unwrap(), Signal::KILL).unwrap();
    }

    /// Kills the process that a file of the data directory names, unless it has ended.
    pub(crate) fn kill_if_there(&self, node: usize, file: &str) {
        let text = std::fs::read_to_string(self.data(node).join(file)).unwrap_or_default();
        if let Some(pid) = text.trim().parse().ok().and_then(Pid::from_raw) {
            let _ = kill_process(pid, Signal::KILL);
        }
    }

    /// A process id from a file of the data directory.
    pub(crate) fn pid(&self, node: usize, file: &str) -> i32 {
        let text = std::fs::read_to_string(self.data(node).join(file)).unwrap();
        text.trim().parse().unwrap()
    }

    /// The host name that answers on a published port.
    pub(crate) fn ask(&self, node: usize, port: u16) -> Result<String, String> {
        let answer = get((Self::ip(node), port).into(), "/").map_err(|error| error.to_string())?;
        let body = answer.split_once("\r\n\r\n").map_or("", |(_, body)| body);
        Ok(body.lines().next().unwrap_or_default().to_owned())
    }

    /// What a task answers on a published port.
    pub(crate) fn get(&self, node: usize, port: u16, path: &str) -> String {
        get((Self::ip(node), port).into(), path).unwrap()
    }

    /// A page of the node itself.
    pub(crate) fn page(&self, node: usize, path: &str) -> String {
        get((Self::ip(node), self.http_port).into(), path).unwrap()
    }

    /// Whether a published port can be had by somebody else.
    pub(crate) fn bind(&self, node: usize, port: u16) -> Result<(), String> {
        TcpListener::bind((Self::ip(node), port))
            .map(drop)
            .map_err(|error| error.to_string())
    }

    /// Processes of a node: those that name its directory in their arguments or environment.
    pub(crate) fn processes(&self, node: usize) -> Vec<i32> {
        processes_of(&self.home(node).to_string_lossy())
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        let end = Instant::now() + DEADLINE;
        let mut killed = Vec::new();
        loop {
            // Tasks know nothing of the directory, and outlive their shims.
            let mut processes = processes_of(&self.dir.path().to_string_lossy());
            processes.extend(children_of(&processes));
            // A shim may start its task between the search and the kill. The task then has another parent,
            // but stays in the shim's session.
            processes.extend(in_sessions_of(&killed));
            if processes.is_empty() || Instant::now() > end {
                return;
            }
            for &pid in &processes {
                let _ = kill_process(Pid::from_raw(pid).unwrap(), Signal::KILL);
            }
            killed.extend(processes);
            std::thread::sleep(Duration::from_millis(10));
        }
    }
}

/// Living processes, this one excepted, that name a directory.
fn processes_of(dir: &str) -> Vec<i32> {
    let own = i32::try_from(std::process::id()).unwrap();
    all_processes()
        .filter(|&pid| pid != own)
        .filter(|pid| {
            ["cmdline", "environ"].iter().any(|file| {
                std::fs::read(format!("/proc/{pid}/{file}"))
                    .is_ok_and(|bytes| String::from_utf8_lossy(&bytes).contains(dir))
            })
        })
        .collect()
}

/// Those that one of these has started.
pub(crate) fn children_of(parents: &[i32]) -> Vec<i32> {
    let parent = |pid: i32| -> Option<i32> {
        let status = std::fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
        let line = status.lines().find_map(|line| line.strip_prefix("PPid:"))?;
        line.trim().parse().ok()
    };
    all_processes()
        .filter(|&pid| parent(pid).is_some_and(|parent| parents.contains(&parent)))
        .collect()
}

/// Living processes in the sessions that these processes have started.
fn in_sessions_of(leaders: &[i32]) -> Vec<i32> {
    all_processes()
        .filter(|&pid| session(pid).is_some_and(|session| leaders.contains(&session)))
        .collect()
}

/// The session of a process; `None` if the process has ended.
fn session(pid: i32) -> Option<i32> {
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    // After the name: state, parent, process group, session.
    let mut fields = stat.rsplit_once(") ")?.1.split(' ');
    if fields.next()? == "Z" {
        return None;
    }
    fields.nth(2)?.parse().ok()
}

fn all_processes() -> impl Iterator<Item = i32> {
    std::fs::read_dir("/proc")
        .unwrap()
        .filter_map(|entry| entry.ok()?.file_name().to_str()?.parse().ok())
}

fn get(address: SocketAddr, path: &str) -> std::io::Result<String> {
    let mut stream = TcpStream::connect_timeout(&address, Duration::from_secs(5))?;
    stream.set_read_timeout(Some(Duration::from_secs(5)))?;
    write!(stream, "GET {path} HTTP/1.0\r\n\r\n")?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer)?;
    Ok(answer)
}

#[test]
fn a_dropped_cluster_ends_a_task_that_has_lost_its_parent() {
    let cluster = Cluster::new(1);
    // Only the session connects the inner shell to the cluster.
    let script = "(env -i /bin/sh -c 'echo $$; exec /bin/sleep 60' &); exec sleep 60";
    let mut command = cluster.command_of(Path::new("setsid"), 0, &["sh", "-c", script]);
    let mut shim = Daemon(command.stdout(Stdio::piped()).spawn().unwrap());
    let mut output = BufReader::new(shim.0.stdout.take().unwrap());
    let mut line = String::new();
    output.read_line(&mut line).unwrap();
    let task = line.trim().parse().unwrap();
    assert_eq!(session(task), i32::try_from(shim.0.id()).ok());

    drop(cluster);
    assert_eq!(session(task), None);
}
