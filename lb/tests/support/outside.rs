//! A balancer in a separate process, for what is counted by process:
//! descriptors, memory, limits.
//!
//! It is the test's own binary, started once more with the same test, which
//! begins with [`serve_if_asked`].

use std::{
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    thread,
};

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use swarmlet_lb::{Config, control::Client};

use super::{own_ip, until};

/// Set for the process that is the balancer.
const CONTROL: &str = "OUTSIDE_CONTROL";
const INGRESS: &str = "OUTSIDE_INGRESS";

/// Set for a process that runs one test alone.
const ALONE: &str = "OUTSIDE_ALONE";

/// The balancer's process, which ends with this.
pub(crate) struct Outside(Child);

/// What a process has.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Held {
    pub(crate) descriptors: usize,
    pub(crate) resident: u64,
}

impl Outside {
    /// Starts it, from the thread of the test.
    pub(crate) async fn start(control: &Path) -> (Self, Client) {
        let child = this_test()
            .env(CONTROL, control)
            .env(INGRESS, own_ip().to_string())
            .spawn()
            .unwrap();
        let balancer = Self(child);
        until("the balancer answers", async || {
            Client::connect(control).await.is_ok()
        })
        .await;
        (balancer, Client::connect(control).await.unwrap())
    }

    pub(crate) fn held(&self) -> Held {
        let process = PathBuf::from(format!("/proc/{}", self.0.id()));
        let status = std::fs::read_to_string(process.join("status")).unwrap();
        let line = status.lines().find(|line| line.starts_with("VmRSS:"));
        let kib = line
            .and_then(|line| line.split_whitespace().nth(1))
            .unwrap();
        Held {
            descriptors: descriptors(&process),
            resident: kib.parse::<u64>().unwrap() * 1024,
        }
    }
}

/// Counts the open files of a process, except netlink sockets: each engine opens one when it first needs it, and keeps it.
fn descriptors(process: &Path) -> usize {
    let netlink = std::fs::read_to_string(process.join("net/netlink")).unwrap();
    let inodes = netlink
        .lines()
        .filter_map(|line| line.split_whitespace().last());
    let kept: Vec<PathBuf> = inodes
        .map(|inode| format!("socket:[{inode}]").into())
        .collect();
    let open = std::fs::read_dir(process.join("fd")).unwrap();
    let targets = open.filter_map(|entry| std::fs::read_link(entry.ok()?.path()).ok());
    targets.filter(|target| !kept.contains(target)).count()
}

impl Drop for Outside {
    fn drop(&mut self) {
        // It may have ended in order.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// The command that runs the current test in another process.
pub(crate) fn this_test() -> Command {
    let mut command = Command::new(std::env::current_exe().unwrap());
    command.args(["--exact", thread::current().name().unwrap(), "--nocapture"]);
    command.stdout(Stdio::null());
    command
}

/// Runs the current test alone in a new process, and panics unless it passes there. In that process, returns `false`.
pub(crate) fn passed_in_own_process() -> bool {
    if std::env::var_os(ALONE).is_some() {
        return false;
    }
    let mut test = this_test();
    let output = test.env(ALONE, "yes").stdout(Stdio::piped()).output();
    let output = output.unwrap();
    // The runner must see whether the child was late.
    eprint!("{}", String::from_utf8_lossy(&output.stderr));
    let text = String::from_utf8_lossy(&output.stdout);
    assert!(
        output.status.success() && text.contains(" 1 passed"),
        "{text}"
    );
    true
}

/// In the balancer's process, runs the balancer and then exits. Elsewhere, it returns at once.
pub(crate) async fn serve_if_asked(adjust: impl FnOnce(&mut Config)) {
    let Ok(control) = std::env::var(CONTROL) else {
        return;
    };
    let mut config = Config::new(control);
    config.ingress = vec![std::env::var(INGRESS).unwrap().parse().unwrap()];
    adjust(&mut config);
    swarmlet_lb::run(config).await.unwrap();
    std::process::exit(0);
}

/// Raises this process's limit of open files to what its test opens.
///
/// # Panics
///
/// Where that is not allowed: with fewer the test would show less than it says.
pub(crate) fn require_files(files: u64) {
    let limit = getrlimit(Resource::Nofile);
    if limit.current.is_none_or(|current| current >= files) {
        return;
    }
    assert!(
        limit.maximum.is_none_or(|maximum| maximum >= files),
        "this test opens {files} files, and the hard limit of open files is {:?}: raise it \
         (ulimit -Hn {files}, or LimitNOFILE of the service that runs the tests)",
        limit.maximum
    );
    let raised = Rlimit {
        current: Some(files),
        maximum: limit.maximum,
    };
    setrlimit(Resource::Nofile, raised).unwrap();
}
