//! The node: a cluster with a single member, in a separate namespace.

use std::{
    cell::{Cell, RefCell},
    fs::{self, File},
    path::{Path, PathBuf},
    process::{Child, Stdio},
    time::Duration,
};

use anyhow::{Context, Result, bail, ensure};
use rustix::process::{Signal, kill_process, test_kill_process};
use serde_json::Value;
use swarmlet_integration_tests::{Namespace, Pid, swarmlet_binary, wait_until};
use time::{OffsetDateTime, format_description::well_known::Rfc3339};

use crate::testbed::{Route, Testbed};

/// Time limit for all steps that are not measured.
const LIMIT: Duration = Duration::from_secs(60);

/// The node under test. Dropping this ends everything that runs on it.
pub(crate) struct Node {
    bed: Testbed,
    directory: PathBuf,
    /// Two copies of the program, used alternately.
    programs: [PathBuf; 2],
    /// Number of upgrades so far.
    upgrades: Cell<usize>,
    /// The daemon's process after the first upgrade.
    daemon: RefCell<Option<Child>>,
}

/// A line in the balancer's log that reports an applied table.
#[derive(Clone, Copy, Debug)]
pub(crate) struct InForce {
    /// Number of published ports.
    pub(crate) ports: u64,
    /// Time of the line, in microseconds since the Unix epoch.
    pub(crate) at_us: u64,
    /// Time since the balancer received the table.
    pub(crate) took_us: u64,
}

impl Node {
    pub(crate) fn start() -> Result<Self> {
        let bed = Testbed::start()?;
        let directory = bed.balancer().directory().join("node");
        fs::create_dir_all(&directory)?;
        let program = |name: &str| {
            let path = directory.join(name);
            fs::copy(swarmlet_binary()?, &path)
                .with_context(|| format!("cannot copy the program to {}", path.display()))?;
            Ok::<_, anyhow::Error>(path)
        };
        let programs = [program("swarmlet-a")?, program("swarmlet-b")?];
        let node = Self {
            bed,
            directory,
            programs,
            upgrades: Cell::new(0),
            daemon: RefCell::new(None),
        };
        node.run(&["init", "--advertise-addr", "127.0.0.1"])?;
        Ok(node)
    }

    /// The clients' namespace.
    pub(crate) fn namespace(&self) -> &Namespace {
        self.bed.client(Route::Loopback)
    }

    /// Runs a command on the node. It must succeed.
    pub(crate) fn run(&self, args: &[&str]) -> Result<String> {
        let [program, line @ ..] = &self.line(args)[..] else {
            bail!("no command");
        };
        let line: Vec<&str> = line.iter().map(String::as_str).collect();
        self.bed.balancer().run(program, &line)?.success()
    }

    fn line(&self, args: &[&str]) -> Vec<String> {
        let variable = |name: &str, file: &str| {
            format!("SWARMLET_{name}={}", self.directory.join(file).display())
        };
        let mut line = vec![
            "env".to_owned(),
            variable("SOCKET", "socket"),
            variable("DATA_DIR", "data"),
            "SWARMLET_RUNTIME=process".to_owned(),
            self.program().display().to_string(),
        ];
        line.extend(args.iter().map(|arg| (*arg).to_owned()));
        line
    }

    /// The currently installed copy of the program.
    fn program(&self) -> &Path {
        &self.programs[self.upgrades.get() % 2]
    }

    /// Installs the other copy of the program, like the upgrade of a package. The daemon ends and
    /// the new one starts, which then replaces the balancer of the previous copy.
    pub(crate) fn upgrade(&self) -> Result<()> {
        let before = self.balancers()?[0]["pid"].clone();
        self.end_daemon()?;
        self.upgrades.set(self.upgrades.get() + 1);
        let line = self.line(&["daemon"]);
        let log = self.directory.join("daemon.log");
        let log = File::options().append(true).create(true).open(log)?;
        let mut command = self.bed.balancer().command(&line[0]);
        command.args(&line[1..]).stdout(Stdio::null()).stderr(log);
        self.daemon.replace(Some(command.spawn()?));
        wait_until(LIMIT, "the next balancer", || {
            // The daemon needs a moment before it answers.
            let Ok(status) = self.balancers() else {
                return Ok(None);
            };
            Ok((status[0]["pid"] != before).then_some(()))
        })?;
        let pid = self.balancers()?[0]["pid"].clone();
        let runs = fs::read_link(format!("/proc/{pid}/exe"))?;
        ensure!(
            runs == self.program(),
            "the balancer runs {} instead of {}",
            runs.display(),
            self.program().display()
        );
        Ok(())
    }

    /// Sends SIGTERM. The first daemon is detached, so the signal goes to its supervisor.
    fn end_daemon(&self) -> Result<()> {
        if let Some(mut daemon) = self.daemon.take() {
            kill_process(Pid::from_child(&daemon), Signal::TERM)?;
            let status = daemon.wait()?;
            ensure!(status.success(), "the daemon ended with {status}");
            return Ok(());
        }
        let pid = |name: &str| -> Result<Pid> {
            let text = fs::read_to_string(self.directory.join("data").join(name))?;
            Pid::from_raw(text.trim().parse()?).with_context(|| format!("{name} has no process"))
        };
        let both = [pid("supervisor.pid")?, pid("daemon.pid")?];
        kill_process(both[0], Signal::TERM)?;
        wait_until(LIMIT, "the end of the first daemon", || {
            let gone = both.iter().all(|pid| test_kill_process(*pid).is_err());
            Ok(gone.then_some(()))
        })
    }

    /// The status of all running balancers, the listening one first.
    pub(crate) fn balancers(&self) -> Result<Vec<Value>> {
        let text = self.run(&["lb", "status", "--format", "json"])?;
        let one = |line| serde_json::from_str(line).with_context(|| format!("not JSON: {line}"));
        text.lines().map(one).collect()
    }

    /// Waits until a port has this number of ready endpoints.
    pub(crate) fn wait_for_endpoints(&self, port: u16, count: usize) -> Result<()> {
        wait_until(LIMIT, &format!("{count} endpoints of port {port}"), || {
            let status = self.balancers()?;
            let listeners = status[0]["listeners"].as_array();
            let listener = listeners
                .into_iter()
                .flatten()
                .find(|listener| listener["port"] == port);
            let endpoints = listener.and_then(|listener| listener["endpoints"].as_array());
            let ready = |endpoint: &&Value| endpoint["condition"] == "ready";
            let ready = endpoints.map_or(0, |all| all.iter().filter(ready).count());
            Ok((ready == count).then_some(()))
        })
    }

    /// The applied tables from the balancer's log, oldest first.
    pub(crate) fn tables(&self) -> Result<Vec<InForce>> {
        let log = self.directory.join("data/lb.log");
        let text =
            fs::read_to_string(&log).with_context(|| format!("cannot read {}", log.display()))?;
        let lines = text.lines().filter(|line| line.contains("table applied"));
        lines
            .map(|line| in_force(line).with_context(|| format!("not a line of the log: {line}")))
            .collect()
    }
}

/// Parses `2026-11-23T07:00:00.123456Z  INFO … table applied version=7 ports=3 unbound=0
/// took_us=41`.
fn in_force(line: &str) -> Option<InForce> {
    let field = |name: &str| -> Option<u64> {
        let rest = line.split_once(&format!(" {name}="))?.1;
        rest.split(' ').next()?.parse().ok()
    };
    let at = OffsetDateTime::parse(line.split(' ').next()?, &Rfc3339).ok()?;
    Some(InForce {
        ports: field("ports")?,
        at_us: u64::try_from(at.unix_timestamp_nanos() / 1000).ok()?,
        took_us: field("took_us")?,
    })
}

impl Drop for Node {
    fn drop(&mut self) {
        // Remaining processes end with the namespace.
        if let Some(mut daemon) = self.daemon.take() {
            let _ = daemon.kill();
            let _ = daemon.wait();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_of_the_log_is_a_moment() {
        let line = "2026-11-23T07:00:00.123456Z  INFO swarmlet_lb::balancer: table applied \
             version=7 ports=3 unbound=0 took_us=41";
        let found = in_force(line).unwrap();
        assert_eq!((found.ports, found.took_us), (3, 41));
        assert_eq!(found.at_us, 1_795_417_200_123_456);
        assert!(in_force("table applied").is_none());
    }
}
