//! One host: runs a user's commands on it and injects faults.

mod packet_filter;

use std::{
    fs::{self, File},
    net::{Ipv4Addr, SocketAddr},
    path::{Path, PathBuf},
    process::{Child, Command},
    sync::{Mutex, PoisonError},
    time::Duration,
};

use anyhow::{Context, Result, ensure};
use rustix::process::{Pid, Signal};
use serde_json::Value;

use crate::{
    Engine, Image, Namespace, Output, Process, cleanup, command,
    disk::Disk,
    engine,
    process::processes,
    swarmlet_binary,
    units::{self, Units},
};

/// Default time limit of a command. `service create` may wait until a cluster converges on a
/// busy machine.
const COMMAND_LIMIT: Duration = Duration::from_secs(120);

/// The program would forward published ports to the containers from before a reset. Its other attachments end with their veths.
const REMOVE_KERNEL_PATH: &str =
    "tc qdisc delete dev eth0 clsact; rm -rf /sys/fs/bpf/swarmlet-path*";

/// A host with a network and an engine. Its environment makes `swarmlet` and `docker` use this
/// host's daemon and engine.
#[derive(Debug)]
pub struct Host {
    namespace: Namespace,
    /// The address with which the host was created.
    first_address: Ipv4Addr,
    address: Mutex<Ipv4Addr>,
    engine: Engine,
    /// `None` for a host whose files survive everything.
    disk: Option<Disk>,
    units: Units,
    spawned: Mutex<Vec<Child>>,
}

impl Host {
    /// Starts the engine in `namespace` and imports `image` into it.
    pub(crate) fn start(
        namespace: Namespace,
        disk: Option<Disk>,
        address: Ipv4Addr,
        run: &str,
        image: &ImportedFrom,
    ) -> Result<Self> {
        let engine = Engine::start(&namespace, run)?;
        let host = Self {
            units: Units::create(namespace.directory().join("units"))?,
            namespace,
            first_address: address,
            address: Mutex::new(address),
            engine,
            disk,
            spawned: Mutex::default(),
        };
        fs::create_dir_all(host.data_directory())?;
        host.import_from(image)?;
        Ok(host)
    }

    /// Imports another image into the host's engine.
    ///
    /// # Errors
    ///
    /// If the image cannot be written, or the engine refuses it.
    pub fn import(&self, image: &Image) -> Result<()> {
        let archive = self.namespace.directory().join("import.tar");
        image.write_archive(&archive)?;
        self.import_from(&ImportedFrom {
            image,
            archive: &archive,
        })?;
        fs::remove_file(&archive).with_context(|| format!("cannot remove {}", archive.display()))
    }

    pub(crate) fn import_from(&self, image: &ImportedFrom) -> Result<()> {
        let mut import = self.command("docker");
        import
            .args(image.image.import_arguments()?)
            .stdin(File::open(image.archive)?);
        command::run(import, &self.commands(), COMMAND_LIMIT)?.success()?;
        self.sync()
    }

    /// The host name: `host1`, `host2` …
    #[must_use]
    pub fn name(&self) -> &str {
        self.namespace.name()
    }

    /// The address that other hosts and clients use to reach this host.
    #[must_use]
    pub fn address(&self) -> Ipv4Addr {
        *self.address.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Gives the machine another host name and address, as a DHCP server may do. Its programs
    /// continue to run. [`name`](Self::name) stays the same. [`reset`](Self::reset) reverts this.
    ///
    /// # Errors
    ///
    /// If the system refuses either.
    pub fn reassign(&self, hostname: &str, address: Ipv4Addr) -> Result<()> {
        let script = "echo \"$0\" >/proc/sys/kernel/hostname && ip -4 address flush dev eth0 \
            && ip address add \"$1/24\" dev eth0";
        let arguments = ["-c", script, hostname, &address.to_string()];
        self.run("sh", &arguments)?.success()?;
        *self.address.lock().unwrap_or_else(PoisonError::into_inner) = address;
        Ok(())
    }

    /// The host's namespaces, for example to send requests to other hosts from here.
    #[must_use]
    pub fn namespace(&self) -> &Namespace {
        &self.namespace
    }

    /// The host's engine.
    #[must_use]
    pub fn engine(&self) -> &Engine {
        &self.engine
    }

    /// The directory with swarmlet's state on this host, by a path that this process and the host can read.
    #[must_use]
    pub fn data_directory(&self) -> PathBuf {
        let own = self.own_data_directory();
        match self.disk {
            Some(_) => self.namespace.outside(&own),
            None => own,
        }
    }

    fn own_data_directory(&self) -> PathBuf {
        self.namespace.directory().join("data")
    }

    /// Where the host has mounted its [disk](crate::Hosts::start_with_disks).
    #[must_use]
    pub fn disk_directory(&self) -> PathBuf {
        Disk::mount_point(&self.namespace)
    }

    /// Writes everything to the host's disk, if it has one. What a test has prepared then survives a power cut.
    ///
    /// # Errors
    ///
    /// If the disk refuses.
    pub fn sync(&self) -> Result<()> {
        if self.disk.is_some() {
            rustix::fs::syncfs(File::open(self.data_directory())?)?;
        }
        Ok(())
    }

    /// swarmlet's control socket on this host.
    #[must_use]
    pub fn socket(&self) -> PathBuf {
        self.namespace.directory().join("swarmlet.sock")
    }

    /// Prepares a command that runs on the host, with the host's environment.
    #[must_use]
    pub fn command(&self, program: impl AsRef<std::ffi::OsStr>) -> Command {
        let mut command = self.namespace.command(program);
        command
            .env("SWARMLET_SOCKET", self.socket())
            // This machine may be an EC2 instance.
            .env("AWS_EC2_METADATA_DISABLED", "true")
            .env(
                "DOCKER_CONFIG",
                self.namespace.directory().join("docker-config"),
            )
            .env("SWARMLET_DATA_DIR", self.own_data_directory())
            .env(
                "DOCKER_HOST",
                format!("unix://{}", self.engine.socket().display()),
            );
        command
    }

    /// Prepares a command with its arguments. A daemon that it starts has only the capabilities of its unit.
    fn command_line(&self, program: &std::ffi::OsStr, args: &[&str]) -> Command {
        let mut command = if units::starts_daemon(program, args) {
            let mut setpriv = self.command("setpriv");
            self.units.restrict(&mut setpriv);
            setpriv.arg(program);
            setpriv
        } else {
            self.command(program)
        };
        command.args(args);
        command
    }

    /// The directory with the stand-ins for `systemd-run` and `systemctl`, which manage the balancer's units.
    #[must_use]
    pub fn stand_ins(&self) -> &Path {
        &self.units.directory
    }

    /// The output of the host's balancers.
    #[must_use]
    pub fn journal(&self) -> PathBuf {
        self.units.journal()
    }

    /// Runs a command and waits for its end, for at most 2 minutes.
    ///
    /// # Errors
    ///
    /// If the command cannot be started or does not end in time. A command that fails returns an
    /// [`Output`] with its exit code.
    pub fn run(&self, program: impl AsRef<std::ffi::OsStr>, args: &[&str]) -> Result<Output> {
        self.run_within(COMMAND_LIMIT, program, args)
    }

    /// Like [`run`](Self::run), with a time limit.
    ///
    /// # Errors
    ///
    /// Same as [`run`](Self::run).
    pub fn run_within(
        &self,
        limit: Duration,
        program: impl AsRef<std::ffi::OsStr>,
        args: &[&str],
    ) -> Result<Output> {
        let command = self.command_line(program.as_ref(), args);
        command::run(command, &self.commands(), limit)
    }

    /// Runs `swarmlet ARGS`.
    ///
    /// # Errors
    ///
    /// Same as [`run`](Self::run), and if swarmlet has not been built.
    pub fn swarmlet(&self, args: &[&str]) -> Result<Output> {
        self.run(swarmlet_binary()?, args)
    }

    /// Runs `docker ARGS`.
    ///
    /// # Errors
    ///
    /// Same as [`run`](Self::run).
    pub fn docker(&self, args: &[&str]) -> Result<Output> {
        self.run("docker", args)
    }

    /// Starts a command in the background. Its output goes to `NAME.log` in the host's
    /// directory. The command is killed at the latest when the host is removed.
    ///
    /// # Errors
    ///
    /// If the command cannot be started.
    pub fn spawn(
        &self,
        name: &str,
        program: impl AsRef<std::ffi::OsStr>,
        args: &[&str],
    ) -> Result<Pid> {
        let mut command = self.command_line(program.as_ref(), args);
        command::log_to(&mut command, &self.log(name))?;
        let child = command.spawn()?;
        let pid = Pid::from_child(&child);
        self.spawned
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .push(child);
        Ok(pid)
    }

    /// The log of a command started by [`spawn`](Self::spawn).
    #[must_use]
    pub fn log(&self, name: &str) -> PathBuf {
        self.namespace.directory().join(format!("{name}.log"))
    }

    /// The swarmlet daemon that runs on this host.
    ///
    /// # Errors
    ///
    /// If no daemon runs.
    pub fn daemon(&self) -> Result<Pid> {
        self.read_pid_file("daemon.pid")
    }

    /// The supervisor, which restarts the daemon when it dies.
    ///
    /// # Errors
    ///
    /// If no supervisor runs.
    pub fn supervisor(&self) -> Result<Pid> {
        self.read_pid_file("supervisor.pid")
    }

    /// The balancer that runs on this host.
    ///
    /// # Errors
    ///
    /// If no balancer runs.
    pub fn balancer(&self) -> Result<Pid> {
        self.read_pid_file("lb.pid")
    }

    /// The address of the first endpoint of the balancer's first port, if there is one.
    ///
    /// # Errors
    ///
    /// If `swarmlet lb status` fails, or its output is invalid.
    pub fn endpoint(&self) -> Result<Option<SocketAddr>> {
        let status = self.swarmlet(&["lb", "status", "--format", "json"])?;
        let status: Value = serde_json::from_str(status.success()?.trim())?;
        let address = &status["listeners"][0]["endpoints"][0]["address"];
        let parsed = address.as_str().map(str::parse).transpose();
        parsed.with_context(|| format!("not an address: {address}"))
    }

    /// Sends a signal to a process of this host: KILL, STOP, CONT … Refuses processes of
    /// containers; use docker to signal them.
    ///
    /// # Errors
    ///
    /// If there is no such process on this host.
    pub fn signal(&self, pid: Pid, signal: Signal) -> Result<()> {
        cleanup::signal(&self.own(pid)?, signal)
    }

    /// Processes on the host that are neither part of its engine nor in a container: the
    /// swarmlet daemon, its balancer, and tasks that are processes.
    ///
    /// # Errors
    ///
    /// If `/proc` cannot be read.
    pub fn guests(&self) -> Result<Vec<Process>> {
        let own = |process: &Process| {
            self.has(process) && !process.was_started_with(engine::ROLE.0, engine::ROLE.1)
        };
        Ok(processes()?.into_iter().filter(own).collect())
    }

    /// Restarts dockerd and containerd if a test has killed them, resumes them if a test has
    /// stopped them, and waits until the engine answers.
    ///
    /// # Errors
    ///
    /// If the engine does not answer.
    pub fn restart_engine(&self) -> Result<()> {
        self.engine.start_again(&self.namespace)
    }

    /// Stops the engine like systemd does, which also stops its containers.
    /// [`restart_engine`](Self::restart_engine) starts it again.
    ///
    /// # Errors
    ///
    /// If the engine does not end.
    pub fn stop_engine(&self) -> Result<()> {
        self.engine.shut_down()
    }

    /// Simulates a power failure: kills daemon, balancer, engine and containers at once. A host with a
    /// [disk](crate::Hosts::start_with_disks) loses what it has not synced, so a test in which the host returns needs one.
    /// [`restart_engine`](Self::restart_engine) starts the engine again.
    ///
    /// # Errors
    ///
    /// If a process cannot be killed, or the disk cannot be shut down.
    pub fn pull_the_plug(&self) -> Result<()> {
        Self::stop_processes(&[self])?;
        Self::lose_power(&[self])
    }

    pub(crate) fn stop_processes(hosts: &[&Self]) -> Result<()> {
        let found: Vec<_> = hosts
            .iter()
            .map(|host| host.processes())
            .collect::<Result<_>>()?;
        let mut all = found.iter().flatten();
        all.try_for_each(|process| cleanup::signal(process, Signal::STOP))
    }

    pub(crate) fn lose_power(hosts: &[&Self]) -> Result<()> {
        let disks = hosts
            .iter()
            .filter_map(|host| Some((host.disk.as_ref()?, &host.namespace)));
        for (disk, namespace) in disks.clone() {
            disk.shut_down(namespace)?;
        }
        for host in hosts {
            cleanup::kill_until_gone(&format!("processes of {}", host.name()), || {
                host.processes()
            })?;
        }
        for (disk, namespace) in disks {
            disk.mount_again(namespace)?;
        }
        Ok(())
    }

    /// The processes of the host and of its containers.
    fn processes(&self) -> Result<Vec<Process>> {
        let mut all = processes()?;
        all.retain(|process| self.namespace.contains(process) && self.can_end(process));
        all.extend(cleanup::group_members(self.engine.control_group())?);
        Ok(all)
    }

    fn has(&self, process: &Process) -> bool {
        process.network == Some(self.namespace.network()) && self.can_end(process)
    }

    fn can_end(&self, process: &Process) -> bool {
        process.pid != self.namespace.holder() && !process.zombie
    }

    /// Restores the host's initial state: no swarmlet, no containers, no volumes, no state, no
    /// faults. The engine and its images stay.
    ///
    /// # Errors
    ///
    /// If something cannot be removed.
    pub fn reset(&self) -> Result<()> {
        cleanup::kill_until_gone(&format!("guests of {}", self.name()), || {
            // Child processes of this process stay zombies until they are waited for.
            self.spawned
                .lock()
                .unwrap_or_else(PoisonError::into_inner)
                .retain_mut(|child| matches!(child.try_wait(), Ok(None)));
            self.guests()
        })?;
        // Containers are killed here instead of by the engine. An engine that was killed would
        // stop each container at its next start, and wait 10 s for those that do not stop.
        cleanup::kill_until_gone(&format!("containers of {}", self.name()), || {
            cleanup::group_members(self.engine.control_group())
        })?;
        self.accept_all()?;
        self.run("sh", &["-c", REMOVE_KERNEL_PATH])?.success()?;
        if self.address() != self.first_address {
            self.reassign(self.name(), self.first_address)?;
        }
        self.restart_engine()?;
        self.remove_all(&["ps", "--all", "--quiet"], &["rm", "--force", "--volumes"])?;
        self.remove_all(&["volume", "ls", "--quiet"], &["volume", "rm", "--force"])?;
        let networks = ["network", "ls", "--quiet", "--filter", "type=custom"];
        self.remove_all(&networks, &["network", "rm"])?;
        // The directory itself may be a mount point.
        let data = self.own_data_directory();
        self.run(
            "find",
            &[&data.to_string_lossy(), "-mindepth", "1", "-delete"],
        )?
        .success()?;
        remove_if_there(fs::remove_file(self.socket()))?;
        remove_if_there(fs::remove_file(self.journal()))?;
        Ok(())
    }

    fn remove_all(&self, list: &[&str], remove: &[&str]) -> Result<()> {
        let listed = self.docker(list)?.success()?;
        let found: Vec<&str> = listed.lines().collect();
        if !found.is_empty() {
            self.docker(&[remove, &found].concat())?.success()?;
        }
        Ok(())
    }

    fn read_pid_file(&self, name: &str) -> Result<Pid> {
        let path = self.data_directory().join(name);
        let text =
            fs::read_to_string(&path).with_context(|| format!("cannot read {}", path.display()))?;
        let pid = text.trim().parse().ok().and_then(Pid::from_raw);
        let pid =
            pid.with_context(|| format!("{} has no process id but {text:?}", path.display()))?;
        Ok(self.own(pid)?.pid)
    }

    fn own(&self, pid: Pid) -> Result<Process> {
        let process = Process::read(pid).filter(|process| !process.zombie);
        let process =
            process.with_context(|| format!("process {} has ended", pid.as_raw_nonzero()))?;
        ensure!(
            process.network == Some(self.namespace.network()),
            "{process:?} is not one of {}",
            self.name()
        );
        Ok(process)
    }

    fn commands(&self) -> PathBuf {
        self.namespace.directory().join("commands")
    }
}

impl Drop for Host {
    fn drop(&mut self) {
        for mut child in self
            .spawned
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .drain(..)
        {
            // This fails only if the process has already ended.
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}

/// An image, and its archive for the import on every host.
pub(crate) struct ImportedFrom<'a> {
    pub(crate) image: &'a Image,
    pub(crate) archive: &'a Path,
}

pub(crate) fn remove_if_there(result: std::io::Result<()>) -> std::io::Result<()> {
    result.or_else(|error| {
        if error.kind() == std::io::ErrorKind::NotFound {
            Ok(())
        } else {
            Err(error)
        }
    })
}
