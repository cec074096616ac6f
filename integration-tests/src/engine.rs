//! The Docker engine of one host: a containerd and a dockerd.

use std::{
    fs,
    io::{Read, Write},
    os::unix::net::UnixStream,
    path::{Path, PathBuf},
    process::Child,
    sync::{Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use anyhow::{Context, Result, ensure};
use rustix::process::{Pid, Signal};
use serde_json::{Value, json};

use crate::{
    Namespace, Process,
    cleanup::{control_group, signal},
    command,
    namespace::ENGINE,
    wait_until,
};

/// Variable and value that distinguish the engine and its child processes from the processes
/// that a test runs on the host.
pub(crate) const ROLE: (&str, &str) = ("SWARMLET_TEST_ROLE", "engine");

/// On an idle machine with two cores, an engine answers within a second.
const START_LIMIT: Duration = Duration::from_secs(60);

/// An engine waits for its containers to stop, up to 10 s for each.
const STOP_LIMIT: Duration = Duration::from_secs(30);

/// The network of the hosts and the client.
const SWITCHED: &str = "10.99.0.0/24";

/// Maximum time for one reply on the engine's socket.
const ANSWER_LIMIT: Duration = Duration::from_secs(5);

/// The engine of one host. It writes all files below the host's directory.
#[derive(Debug)]
pub struct Engine {
    directory: PathBuf,
    control_group: String,
    containerd: Mutex<Option<Child>>,
    dockerd: Mutex<Option<Child>>,
    /// The content of `daemon.json`.
    settings: Mutex<Value>,
}

impl Engine {
    /// Starts containerd and dockerd in a host's namespaces, and returns once the engine
    /// answers.
    pub(crate) fn start(namespace: &Namespace, run: &str) -> Result<Self> {
        let directory = namespace.directory().join(ENGINE);
        fs::create_dir_all(&directory)?;
        let engine = Self {
            directory,
            control_group: format!("{}/{}", control_group(run), namespace.name()),
            containerd: Mutex::default(),
            dockerd: Mutex::default(),
            // The registries of tests use plain HTTP. The default image store changed with Docker 29.
            settings: Mutex::new(json!({
                "insecure-registries": [SWITCHED],
                "live-restore": false,
                "features": {"containerd-snapshotter": Self::wants_containerd_store()},
            })),
        };
        engine.start_again(namespace)?;
        let has_store = engine.get("/info")?.contains("io.containerd.snapshotter");
        ensure!(
            has_store == Self::wants_containerd_store(),
            "the engine has ignored the choice of its image store: the containerd store needs Docker 24"
        );
        Ok(engine)
    }

    /// Starts containerd and dockerd if they do not run, and resumes them if they are stopped.
    pub(crate) fn start_again(&self, namespace: &Namespace) -> Result<()> {
        if !awake(&mut lock(&self.containerd))? {
            self.start_containerd(namespace)?;
        }
        if !awake(&mut lock(&self.dockerd))? {
            self.start_dockerd(namespace)?;
        }
        wait_until(
            START_LIMIT,
            &format!("answer of {}'s engine", namespace.name()),
            || {
                ensure!(
                    awake(&mut lock(&self.dockerd))?,
                    "dockerd ended: {}",
                    last_lines(&self.directory.join("dockerd.log"))
                );
                self.ping().map(Some)
            },
        )
    }

    /// Ends dockerd with SIGTERM, like `systemctl stop docker`, and waits for it.
    pub(crate) fn shut_down(&self) -> Result<()> {
        let pid = self.dockerd()?;
        rustix::process::kill_process(pid, Signal::TERM)?;
        wait_until(STOP_LIMIT, "the end of dockerd", || {
            Ok((!awake(&mut lock(&self.dockerd))?).then_some(()))
        })
    }

    /// Whether `SWARMLET_TEST_STORE=containerd` asks for containerd's image store instead of the classic one.
    #[must_use]
    pub fn wants_containerd_store() -> bool {
        std::env::var("SWARMLET_TEST_STORE").is_ok_and(|store| store == "containerd")
    }

    /// The engine's API socket.
    #[must_use]
    pub fn socket(&self) -> PathBuf {
        self.directory.join("docker.sock")
    }

    /// The control group of all containers of this engine, below the root of each hierarchy.
    pub(crate) fn control_group(&self) -> &str {
        &self.control_group
    }

    /// The process id of dockerd, for tests that kill or stop it.
    ///
    /// # Errors
    ///
    /// If dockerd does not run.
    pub fn dockerd(&self) -> Result<Pid> {
        let dockerd = lock(&self.dockerd);
        Ok(Pid::from_child(
            dockerd.as_ref().context("dockerd was never started")?,
        ))
    }

    /// Checks that the engine answers.
    ///
    /// # Errors
    ///
    /// If the engine does not answer within 5 s, or answers with an error.
    pub fn ping(&self) -> Result<()> {
        self.get("/_ping").map(drop)
    }

    fn get(&self, path: &str) -> Result<String> {
        let mut stream = UnixStream::connect(self.socket())?;
        stream.set_read_timeout(Some(ANSWER_LIMIT))?;
        stream.write_all(format!("GET {path} HTTP/1.0\r\nHost: engine\r\n\r\n").as_bytes())?;
        let mut answer = String::new();
        stream.read_to_string(&mut answer)?;
        ensure!(
            answer.starts_with("HTTP/1.0 200 "),
            "the engine answered {answer:?}"
        );
        Ok(answer)
    }

    fn start_containerd(&self, namespace: &Namespace) -> Result<()> {
        let at = |name: &str| self.directory.join(name).display().to_string();
        // Disables the Kubernetes plugin, which would cost time and use ports.
        let configuration = format!(
            "version = 2\nroot = {:?}\nstate = {:?}\ndisabled_plugins = [\"io.containerd.grpc.v1.cri\"]\n\
             [grpc]\naddress = {:?}\n",
            at("containerd-root"),
            at("containerd-state"),
            at("containerd.sock"),
        );
        fs::write(self.directory.join("containerd.toml"), configuration)?;
        let mut containerd = namespace.command("containerd");
        containerd
            .args(["--config", &at("containerd.toml")])
            .env(ROLE.0, ROLE.1);
        command::log_to(&mut containerd, &self.directory.join("containerd.log"))?;
        *lock(&self.containerd) = Some(containerd.spawn()?);
        // Wait for containerd first, because dockerd retries only after a second.
        wait_until(
            START_LIMIT,
            &format!("socket of {}'s containerd", namespace.name()),
            || {
                let log = self.directory.join("containerd.log");
                ensure!(
                    awake(&mut lock(&self.containerd))?,
                    "containerd ended: {}",
                    last_lines(&log)
                );
                Ok(Some(UnixStream::connect(
                    self.directory.join("containerd.sock"),
                )?))
            },
        )?;
        Ok(())
    }

    /// Changes a key of `daemon.json` for the next start of dockerd, or its next reload by SIGHUP.
    ///
    /// # Errors
    ///
    /// If the configuration cannot be written.
    pub fn set(&self, key: &str, value: impl Into<Value>) -> Result<()> {
        lock(&self.settings)[key] = value.into();
        self.write_configuration()
    }

    /// A separate configuration, because dockerd would otherwise read the machine's.
    fn write_configuration(&self) -> Result<()> {
        let path = self.directory.join("daemon.json");
        Ok(fs::write(path, lock(&self.settings).to_string())?)
    }

    fn start_dockerd(&self, namespace: &Namespace) -> Result<()> {
        let at = |name: &str| self.directory.join(name).display().to_string();
        self.write_configuration()?;
        let mut dockerd = namespace.command("dockerd");
        dockerd
            .args(["--config-file", &at("daemon.json")])
            .args(["--containerd", &at("containerd.sock")])
            .args(["--data-root", &at("docker-root")])
            .args(["--exec-root", &at("docker-exec")])
            .args(["--pidfile", &at("dockerd.pid")])
            .args(["--host", &format!("unix://{}", at("docker.sock"))])
            .args(["--cgroup-parent", &format!("/{}", self.control_group)])
            .args(["--exec-opt", "native.cgroupdriver=cgroupfs"])
            .env(ROLE.0, ROLE.1);
        command::log_to(&mut dockerd, &self.directory.join("dockerd.log"))?;
        *lock(&self.dockerd) = Some(dockerd.spawn()?);
        Ok(())
    }
}

impl Drop for Engine {
    fn drop(&mut self) {
        for child in [&self.dockerd, &self.containerd]
            .into_iter()
            .filter_map(|child| lock(child).take())
        {
            let mut child = child;
            // This fails only if the process has already ended.
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}

/// Whether the process runs. Resumes it if a test has stopped it.
fn awake(child: &mut Option<Child>) -> Result<bool> {
    let Some(child) = child else { return Ok(false) };
    if child.try_wait()?.is_some() {
        return Ok(false);
    }
    if let Some(process) = Process::read(Pid::from_child(child)) {
        signal(&process, Signal::CONT)?;
    }
    Ok(true)
}

/// A panic of a test cannot damage a process handle or the settings, so a poisoned lock is safe to use.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The last lines of a log, for an error message.
fn last_lines(log: &Path) -> String {
    let text =
        fs::read_to_string(log).unwrap_or_else(|error| format!("{}: {error}", log.display()));
    let lines: Vec<_> = text.lines().collect();
    lines[lines.len().saturating_sub(5)..].join("\n")
}
