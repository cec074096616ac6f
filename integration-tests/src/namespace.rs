//! A set of kernel namespaces (network, mount, host name) held by a process.
//!
//! The namespaces have no names below `/run/netns`. So they vanish when their last process
//! ends, for any reason, together with their mounts, links, routes and filter rules.

use std::{
    fs::{self, File},
    io,
    os::fd::AsFd,
    path::{Path, PathBuf},
    process::{Child, Command},
    thread::{self, JoinHandle},
    time::Duration,
};

use anyhow::{Context, Result};
use rustix::{
    process::{Pid, getpid},
    thread::{LinkNameSpaceType, move_into_link_name_space},
};

use crate::{
    Output,
    cleanup::{RUN_VARIABLE, kill_until_gone},
    command, process, wait_until,
};

/// Time limit for commands that configure the network.
const COMMAND_LIMIT: Duration = Duration::from_secs(30);

/// The commands of the holding process before it sleeps. containerd and dockerd always write
/// to the first two directories, regardless of their flags, so these are hidden behind file
/// systems of the host and nothing remains. The last two directories are the engine's data. They
/// are in memory, because an engine waits for its disk at each start of a container, and the
/// disk may be busy for many seconds after a build. Programs that swarmlet pins in the BPF file system
/// vanish with the host as well. So do the secrets of its containers, which may be in `/dev/shm`. The machine's
/// system bus is hidden, because an engine would find the machine's firewalld there and change its rules.
const HOLD: &str = "for directory in /run/containerd /etc/docker /run/dbus \"$1/docker-root\" \"$1/containerd-root\"; do \
    mkdir -p \"$directory\" && mount -t tmpfs -o mode=711 tmpfs \"$directory\" || exit 1; done \
    && mount -t bpf -o mode=700 bpf /sys/fs/bpf \
    && mount -t tmpfs -o mode=1777 tmpfs /dev/shm \
    && ip link set lo up \
    && echo \"$0\" >/proc/sys/kernel/hostname \
    && exec sleep infinity";

/// The engine's directory, below the host's directory.
pub(crate) const ENGINE: &str = "engine";

/// The namespaces of one host, of the switch between hosts, or of a client.
#[derive(Debug)]
pub struct Namespace {
    name: String,
    run: String,
    directory: PathBuf,
    holder: Child,
    network: u64,
    mounts: u64,
}

impl Namespace {
    /// Creates namespaces with `name` as the host name. Logs and other files go below
    /// `directory`.
    pub(crate) fn create(run: &str, name: &str, directory: &Path) -> Result<Self> {
        fs::create_dir_all(directory)?;
        let log = directory.join("namespace.log");
        // With propagation "slave", later mounts outside are visible inside, but not the other
        // way round.
        let mut command = Command::new("unshare");
        command
            .args([
                "--net",
                "--uts",
                "--mount",
                "--propagation",
                "slave",
                "--",
                "sh",
                "-c",
                HOLD,
                name,
            ])
            .arg(directory.join(ENGINE))
            .env(RUN_VARIABLE, run);
        command::log_to(&mut command, &log)?;
        let mut holder = command
            .spawn()
            .context("cannot start `unshare` of util-linux")?;
        let pid = Pid::from_child(&holder);
        let ready = wait_until(COMMAND_LIMIT, &format!("namespaces of {name}"), || {
            let failure = fs::read_to_string(&log)?;
            anyhow::ensure!(
                holder.try_wait()?.is_none(),
                "the holding process ended: {failure}"
            );
            Ok((process::Process::read(pid)
                .context("no holding process")?
                .name
                == "sleep")
                .then_some(()))
        });
        if ready.is_err() {
            holder.kill()?;
            holder.wait()?;
        }
        ready?;
        let network = process::network_of(pid)?;
        Ok(Self {
            name: name.to_owned(),
            run: run.to_owned(),
            directory: directory.to_owned(),
            holder,
            network,
            mounts: process::mounts_of(pid)?,
        })
    }

    /// The host name.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }

    /// The directory for this host's files: logs, data directories, sockets.
    #[must_use]
    pub fn directory(&self) -> &Path {
        &self.directory
    }

    /// The path at which this process sees a file of these namespaces, even on a mount that only they have.
    #[must_use]
    pub fn outside(&self, path: &Path) -> PathBuf {
        let root = format!("/proc/{}/root", self.holder().as_raw_nonzero());
        Path::new(&root).join(path.strip_prefix("/").unwrap_or(path))
    }

    /// The process that holds the namespaces. To enter them by hand: `nsenter -t PID -n -m
    /// -u`.
    #[must_use]
    pub fn holder(&self) -> Pid {
        Pid::from_child(&self.holder)
    }

    /// The inode of the network namespace, which identifies its processes.
    #[must_use]
    pub fn network(&self) -> u64 {
        self.network
    }

    /// Whether a process is in the network or in the mounts of these namespaces. It may have left one of them: an engine's
    /// helper enters a container's network, and a service under systemd has its own mounts.
    pub(crate) fn contains(&self, process: &process::Process) -> bool {
        process.network == Some(self.network) || process.mounts == Some(self.mounts)
    }

    /// Prepares a command that runs inside the namespaces.
    #[must_use]
    pub fn command(&self, program: impl AsRef<std::ffi::OsStr>) -> Command {
        let namespaces = format!("/proc/{}/ns", self.holder().as_raw_nonzero());
        let mut command = Command::new("nsenter");
        command
            .arg(format!("--net={namespaces}/net"))
            .arg(format!("--uts={namespaces}/uts"))
            .arg(format!("--mount={namespaces}/mnt"))
            .arg("--")
            .arg(program)
            .env(RUN_VARIABLE, &self.run)
            .stdin(std::process::Stdio::null());
        command
    }

    /// Runs a command inside the namespaces and waits for its end, for at most 30 s.
    ///
    /// # Errors
    ///
    /// If the command cannot be started or does not end in time. A command that fails returns
    /// an [`Output`] with its exit code.
    pub fn run(&self, program: &str, args: &[&str]) -> Result<Output> {
        let mut command = self.command(program);
        command.args(args);
        command::run(command, &self.directory.join("commands"), COMMAND_LIMIT)
    }

    /// Starts a thread of this process in the network namespace. Threads that it starts are in
    /// the same namespace.
    ///
    /// # Errors
    ///
    /// If the thread cannot be started. The thread's own result tells whether it could enter
    /// the namespace.
    pub fn thread<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> io::Result<JoinHandle<io::Result<T>>> {
        let network = File::open(format!("/proc/{}/ns/net", self.holder().as_raw_nonzero()))?;
        thread::Builder::new()
            .name(format!("in {}", self.name))
            .spawn(move || {
                move_into_link_name_space(network.as_fd(), Some(LinkNameSpaceType::Network))?;
                Ok(work())
            })
    }
}

impl Drop for Namespace {
    fn drop(&mut self) {
        // What SSH has started lacks the run's mark. Only while the holder lives does the number mean this namespace.
        if matches!(self.holder.try_wait(), Ok(None)) {
            let (network, spared) = (Some(self.network()), [self.holder(), getpid()]);
            let find = || {
                let mut all = process::processes()?;
                all.retain(|one| {
                    one.network == network && !one.zombie && !spared.contains(&one.pid)
                });
                Ok(all)
            };
            if let Err(error) = kill_until_gone("the processes of a namespace", find) {
                eprintln!("hosts: {error:#}");
            }
        }
        // This fails only if the process has already ended.
        let _ = self.holder.kill();
        let _ = self.holder.wait();
    }
}
