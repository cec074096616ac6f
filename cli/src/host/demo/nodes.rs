//! The demo's three nodes: their settings, the commands on them, and their removal.

use std::fs::{self, DirBuilder};
use std::net::{Ipv4Addr, TcpListener};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use rustix::process::{Pid, Signal, kill_process};
use tokio::process::Command;

use crate::output::print;
use crate::waiting::Wait;

/// Number of nodes.
pub(super) const COUNT: usize = 3;

/// The nodes' addresses. Linux accepts connections on all of 127.0.0.0/8 without configuration.
pub(super) const ADDRESSES: [[u8; 4]; COUNT] = [[127, 0, 0, 1], [127, 0, 0, 2], [127, 0, 0, 3]];

/// Time for a node to leave, which includes the grace period of its tasks.
const LEAVE_DEADLINE: Duration = Duration::from_secs(60);

/// All nodes, and the directory with their files.
pub(super) struct Nodes {
    dir: PathBuf,
    program: PathBuf,
    runtime: &'static str,
    cluster_port: u16,
    http_port: u16,
}

impl Nodes {
    /// Creates the directory; no node runs yet.
    pub(super) fn new(runtime: &'static str) -> Result<Self> {
        let dir = std::env::temp_dir().join(format!("swarmlet-demo-{}", std::process::id()));
        DirBuilder::new()
            .mode(0o700)
            .create(&dir)
            .with_context(|| format!("cannot create {}", dir.display()))?;
        Ok(Self {
            dir,
            program: std::env::current_exe()
                .context("cannot find the path of the swarmlet binary")?,
            runtime,
            cluster_port: free_port(2377)?,
            http_port: free_port(2378)?,
        })
    }

    /// A node's address.
    pub(super) fn ip(&self, node: usize) -> Ipv4Addr {
        Ipv4Addr::from(ADDRESSES[node])
    }

    /// A node's address as text.
    pub(super) fn address(&self, node: usize) -> String {
        self.ip(node).to_string()
    }

    /// The address that other nodes join.
    pub(super) fn manager(&self) -> String {
        format!("{}:{}", self.ip(0), self.cluster_port)
    }

    fn home(&self, node: usize) -> PathBuf {
        self.dir.join(format!("node{}", node + 1))
    }

    pub(super) fn socket(&self, node: usize) -> PathBuf {
        self.home(node).join("swarmlet.sock")
    }

    fn command(&self, node: usize, args: &[&str]) -> Command {
        let mut command = Command::new(&self.program);
        let ip = self.ip(node);
        // The user's settings are for a real cluster.
        for (name, _) in std::env::vars_os() {
            if name.as_encoded_bytes().starts_with(b"SWARMLET_") && name != "SWARMLET_LOG" {
                command.env_remove(name);
            }
        }
        command
            .args(args)
            .env("SWARMLET_SOCKET", self.socket(node))
            .env("SWARMLET_DATA_DIR", self.home(node).join("data"))
            .env("SWARMLET_HOSTNAME", format!("node{}", node + 1))
            .env(
                "SWARMLET_LISTEN_ADDR",
                format!("{ip}:{}", self.cluster_port),
            )
            .env("SWARMLET_HTTP_ADDR", format!("{ip}:{}", self.http_port))
            .env("SWARMLET_INGRESS_ADDR", ip.to_string())
            .env("SWARMLET_RUNTIME", self.runtime)
            // On EC2, all three nodes would be the same instance.
            .env("AWS_EC2_METADATA_DISABLED", "true")
            .stdin(Stdio::null())
            // A separate process group: Ctrl-C goes only to the demo, which then ends the
            // command.
            .process_group(0)
            .kill_on_drop(true);
        command
    }

    /// Prints a command and runs it on a node.
    pub(super) async fn run(&self, node: usize, args: &[&str]) -> Result<()> {
        print(&format!(
            "\nnode{}$ swarmlet {}\n",
            node + 1,
            args.join(" ")
        ))?;
        let status = self
            .command(node, args)
            .status()
            .await
            .context("cannot run swarmlet")?;
        if !status.success() {
            bail!("`swarmlet {}` failed ({status})", args.join(" "));
        }
        Ok(())
    }

    /// Runs a command on a node and returns its output.
    pub(super) async fn read(&self, node: usize, args: &[&str]) -> Result<String> {
        print(&format!(
            "\nnode{}$ swarmlet {}\n",
            node + 1,
            args.join(" ")
        ))?;
        let output = self
            .command(node, args)
            .output()
            .await
            .context("cannot run swarmlet")?;
        let text = String::from_utf8_lossy(&output.stdout).into_owned();
        if !output.status.success() {
            bail!("{}", error_of(&output.stderr));
        }
        print(&text)?;
        Ok(text)
    }

    /// Commands that the user can try now.
    pub(super) fn invitation(&self, port: u16) -> String {
        let port = if port == 80 {
            String::new()
        } else {
            format!(":{port}")
        };
        let mut text =
            "\nThe demo runs until you press Ctrl-C. In another terminal, try:\n\n".to_owned();
        for node in 0..COUNT {
            text += &format!("    curl http://{}{port}/\n", self.ip(node));
        }
        text += &format!(
            "    curl http://{}:{}/healthz\n",
            self.ip(0),
            self.http_port
        );
        text += &format!("    export SWARMLET_SOCKET={}\n", self.socket(0).display());
        for command in [
            "node ls",
            "service ls",
            "service scale ng=3",
            "service ps ng",
        ] {
            text += &format!("    {} {command}\n", self.program.display());
        }
        text
    }

    /// Removes all nodes from the swarm, workers first, stops their daemons and deletes their
    /// files.
    pub(super) async fn remove(&mut self) -> Result<()> {
        for node in (0..COUNT).rev() {
            if !self.socket(node).exists() {
                continue;
            }
            let _wait = Wait::at_most(LEAVE_DEADLINE, "a node to leave");
            let leaving = self.command(node, &["leave", "--force"]).output();
            let reason = match tokio::time::timeout(LEAVE_DEADLINE, leaving).await {
                Ok(Ok(output)) if output.status.success() => continue,
                Ok(Ok(output)) => error_of(&output.stderr),
                Ok(Err(error)) => error.to_string(),
                Err(error) => error.to_string(),
            };
            // The remaining processes are killed below.
            eprintln!("node{} did not leave the swarm: {reason}", node + 1);
        }
        for pid in processes_of(&self.dir) {
            // It may have ended by now.
            let _ = kill_process(pid, Signal::KILL);
        }
        swarmlet_removal::remove_tree(&self.dir)
            .with_context(|| format!("cannot remove {}", self.dir.display()))
    }
}

/// Processes of this program with the directory in their arguments, and their children, which are the
/// tasks.
fn processes_of(dir: &Path) -> Vec<Pid> {
    let needle = dir.to_string_lossy().into_owned();
    let own = std::process::id();
    let program = |pid: &str| fs::read_link(format!("/proc/{pid}/exe")).ok();
    let own_program = program("self");
    let Ok(entries) = fs::read_dir("/proc") else {
        return Vec::new();
    };
    entries
        .filter_map(|entry| entry.ok()?.file_name().to_str()?.parse::<i32>().ok())
        .filter(|&pid| u32::try_from(pid) != Ok(own))
        .filter(|pid| program(&pid.to_string()) == own_program)
        .filter(|pid| {
            fs::read(format!("/proc/{pid}/cmdline"))
                .is_ok_and(|line| String::from_utf8_lossy(&line).contains(&needle))
        })
        .flat_map(|pid| {
            let children = fs::read_to_string(format!("/proc/{pid}/task/{pid}/children"));
            let children = children.unwrap_or_default();
            let children = children.split_whitespace().map(str::parse);
            children.flatten().chain([pid]).collect::<Vec<i32>>()
        })
        .filter_map(Pid::from_raw)
        .collect()
}

/// The port if it is free on the addresses of all nodes, otherwise the next free one above it.
fn free_port(requested: u16) -> Result<u16> {
    let free = |port: u16| {
        ADDRESSES
            .iter()
            .all(|&ip| TcpListener::bind((Ipv4Addr::from(ip), port)).is_ok())
    };
    // Steps of two, so that the searches starting at 2377 and at 2378 do not collide.
    (0..100)
        .map(|step| requested + 2 * step)
        .find(|&port| free(port))
        .with_context(|| format!("no port at or above {requested} is free on 127.0.0.1-3"))
}

fn error_of(stderr: &[u8]) -> String {
    crate::advice::last_message(&String::from_utf8_lossy(stderr)).unwrap_or_default()
}
