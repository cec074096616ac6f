//! The contenders of the comparison, and how to start them.

use std::{
    fmt,
    io::Read as _,
    process::{Child, Command, Stdio},
    time::Duration,
};

use anyhow::{Context, Result};
use swarmlet_integration_tests::{Namespace, Pid, processes, resident_bytes, wait_until};

use super::{cell::Workload, configuration, measure::Setup};
use crate::{peers, usage::cpu_times};

/// A contender.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Contender {
    Swarmlet,
    /// swarmlet a second time. The difference between both shows the random variation.
    SwarmletAgain,
    HaProxy,
    /// HAProxy with large buffers instead of splicing, only for bulk data. Which configuration
    /// is better depends on the measured value.
    HaProxyBuffers,
    Nginx,
    /// The kernel's address translation.
    Nft,
    /// The client connects directly to the server.
    Direct,
}

impl Contender {
    const ALL: [Self; 7] = [
        Self::Swarmlet,
        Self::HaProxy,
        Self::HaProxyBuffers,
        Self::Nginx,
        Self::SwarmletAgain,
        Self::Nft,
        Self::Direct,
    ];

    /// The contenders for a workload.
    pub(crate) fn of(workload: Workload) -> Vec<Self> {
        let mut all = Self::ALL.to_vec();
        all.retain(|one| *one != Self::HaProxyBuffers || workload.has_bulk());
        all
    }

    /// Those of [`of`](Self::of) that are processes.
    pub(crate) fn processes(workload: Workload) -> Vec<Self> {
        Self::of(workload)
            .into_iter()
            .filter(|one| one.is_process())
            .collect()
    }

    /// Whether the contender is a process with its own processor time and memory.
    pub(crate) fn is_process(self) -> bool {
        !matches!(self, Self::Nft | Self::Direct)
    }
}

impl fmt::Display for Contender {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            Self::Swarmlet => "swarmlet",
            Self::SwarmletAgain => "swarmlet (again)",
            Self::HaProxy => "HAProxy",
            Self::HaProxyBuffers => "HAProxy (buffers)",
            Self::Nginx => "nginx",
            Self::Nft => "nft DNAT",
            Self::Direct => "direct",
        })
    }
}

/// A running balancer. Dropping this ends it.
pub(crate) struct Running<'a> {
    contender: Contender,
    namespace: &'a Namespace,
    child: Option<Child>,
    pids: Vec<Pid>,
}

impl<'a> Running<'a> {
    /// Starts a balancer and waits until it forwards.
    pub(crate) fn start(setup: &Setup<'a>, contender: Contender) -> Result<Self> {
        let namespace = setup.testbed.balancer();
        let mut running = Self {
            contender,
            namespace,
            child: None,
            pids: Vec::new(),
        };
        let file = |name: &str, text: &str| {
            let path = setup.testbed.directory().join(name);
            std::fs::write(&path, text)?;
            Ok::<_, anyhow::Error>(path.display().to_string())
        };
        let words: Vec<String> = match contender {
            Contender::Swarmlet | Contender::SwarmletAgain => {
                let config = file("lb.toml", &configuration::swarmlet(setup))?;
                let binary = peers::balancer(contender == Contender::SwarmletAgain)?;
                vec![
                    binary.display().to_string(),
                    "lb".into(),
                    "--config".into(),
                    config,
                ]
            }
            Contender::HaProxy | Contender::HaProxyBuffers => {
                let text = configuration::haproxy(setup, contender);
                let config = file("haproxy.cfg", &text)?;
                vec![peers::HAPROXY.into(), "-db".into(), "-f".into(), config]
            }
            Contender::Nginx => {
                let config = file("nginx.conf", &configuration::nginx(setup))?;
                vec![peers::NGINX.into(), "-c".into(), config]
            }
            Contender::Nft => {
                let rules = file("dnat.nft", &configuration::nft(setup))?;
                namespace.run("nft", &["-f", &rules])?.success()?;
                return Ok(running);
            }
            Contender::Direct => return Ok(running),
        };
        let mut command = pinned(namespace, setup.cell.layout.balancer());
        command
            .args(&words)
            .stdout(Stdio::null())
            .stderr(Stdio::piped());
        running.child = Some(command.spawn().context("cannot start it")?);
        running.wait(setup)?;
        Ok(running)
    }

    /// The balancer's process ids.
    pub(crate) fn pids(&self) -> &[Pid] {
        &self.pids
    }

    /// The balancer's processor time.
    pub(crate) fn cpu_time(&self) -> Result<Duration> {
        cpu_times(&self.pids)
    }

    /// The balancer's memory.
    pub(crate) fn resident_bytes(&self) -> Result<u64> {
        self.pids.iter().map(|pid| resident_bytes(*pid)).sum()
    }

    fn wait(&mut self, setup: &Setup<'_>) -> Result<()> {
        let child = self.child.as_mut().context("not a process")?;
        for port in [setup.small_port(), setup.bulk_port()] {
            let address = (setup.balancer, port);
            wait_until(Duration::from_secs(5), "an open port", || {
                if child.try_wait()?.is_some() {
                    return Ok(Some(()));
                }
                let connect = move || std::net::TcpStream::connect(address).map(drop);
                let connected = self.namespace.thread(connect)?.join();
                connected.map_err(|_| anyhow::anyhow!("a thread panicked"))???;
                Ok(Some(()))
            })?;
        }
        if let Some(status) = child.try_wait()? {
            let mut reason = String::new();
            if let Some(stderr) = &mut child.stderr {
                stderr.read_to_string(&mut reason)?;
            }
            anyhow::bail!("it ended with {status}: {reason}");
        }
        let pid = Pid::from_child(child);
        self.pids = vec![pid];
        if self.contender == Contender::Nginx {
            // nginx opens its port before its workers run.
            let workers = wait_until(Duration::from_secs(5), "nginx's workers", || {
                let workers = children(pid)?;
                Ok((workers.len() == setup.cell.layout.threads()).then_some(workers))
            })?;
            self.pids.extend(workers);
        }
        Ok(())
    }
}

impl Drop for Running<'_> {
    fn drop(&mut self) {
        if self.contender == Contender::Nft {
            // An error can be ignored: the namespace is removed after the run, and a remaining
            // rule would make a measurement fail.
            let _ = self.namespace.run("nft", &["delete table ip bench"]);
        }
        // Searched again, because a balancer that failed to start may have unknown child
        // processes, and nginx's workers outlive their parent.
        let master = self.child.as_ref().map(Pid::from_child);
        let workers = master.and_then(|master| children(master).ok());
        for pid in workers.unwrap_or_default() {
            // This fails only if the process has already ended.
            let _ = rustix::process::kill_process(pid, rustix::process::Signal::KILL);
        }
        if let Some(child) = &mut self.child {
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}

/// The child processes of a process.
fn children(parent: Pid) -> Result<Vec<Pid>> {
    let parent = parent.as_raw_nonzero().get();
    let all = processes()?.into_iter();
    Ok(all
        .filter(|process| process.parent == parent)
        .map(|process| process.pid)
        .collect())
}

/// A command in a namespace, pinned to a processor.
pub(crate) fn pinned(namespace: &Namespace, processor: Option<usize>) -> Command {
    match processor {
        Some(processor) => {
            let mut command = namespace.command("taskset");
            command.args(["--cpu-list", &processor.to_string()]);
            command
        }
        // nsenter needs a program after its options; `env` runs the command without pinning.
        None => namespace.command("env"),
    }
}
