//! Checks the machine: kernel settings, limits, disks, ports, time.

use std::fs;
use std::net::{SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::process::Command;

use swarmlet_core::diagnosis::{DiskSpace, is_full};
use swarmlet_core::model::DiskUser;
use swarmlet_daemon::{advertise, has_kernel_path, supports_networks};
use swarmlet_network::kernel::{FILE_SYSTEM, installed};

use super::{Case, Finding};
use crate::host::docker_swarm::DockerSwarm;

pub(super) const RELAY_PORT: &str = "relay port";

/// Descriptors that a busy node needs: two for each forwarded connection.
const DESCRIPTORS: u64 = 65_536;

/// The engine's default directory for images and containers.
const ENGINE_STORAGE: &str = "/var/lib/docker";

/// `reboot --if-required` uses the same script, which also works on hosts with an older release.
const REBOOT_REQUIRED: &str = concat!(
    include_str!("../../remote/reboot_required.sh"),
    "reboot_required"
);

/// Runs all checks of the machine. A running daemon already uses its own ports, so these
/// are not checked then.
pub(super) fn look(case: &Case, daemon_runs: bool) -> Vec<Finding> {
    let proc = Proc(PathBuf::from("/proc"));
    let mut findings = vec![
        user(),
        proc.time_wait(daemon_runs),
        proc.outgoing_ports(case.settings.stored.task_ports),
        proc.descriptors(),
        own_limit(),
    ];
    findings.push(disk("state disk", DiskUser::State, case.layout.root()));
    if Path::new(ENGINE_STORAGE).is_dir() {
        let path = Path::new(ENGINE_STORAGE);
        findings.push(disk("engine disk", DiskUser::Engine, path));
    }
    findings.push(control_groups(Path::new("/sys/fs/cgroup")));
    findings.push(time_service(Path::new("/")));
    findings.extend(kernel());
    findings.extend(required_reboot());
    let stored = &case.settings.stored;
    let swarm = DockerSwarm::find(stored.docker_host.as_deref());
    findings.extend(swarm.as_ref().map(docker_swarm));
    if let Some(other) = swarm.and_then(|swarm| swarm.replacement_of(stored.listen)) {
        let found = format!(
            "Docker Swarm uses port {}, so this host cannot be a manager of swarmlet",
            stored.listen.port()
        );
        let remedy = format!(
            "use port {} on all hosts: set --listen-addr to {other}",
            other.port()
        );
        findings.push(if case.record.is_some() {
            Finding::warning("cluster port", found, remedy)
        } else {
            Finding::problem("cluster port", found, remedy)
        });
    } else if !daemon_runs {
        findings.push(port("cluster port", stored.listen, "--listen-addr"));
    }
    if !daemon_runs {
        findings.push(port("health page", stored.http, "--http-addr"));
        // The balancer of a node keeps this port while its daemon is down.
        let own = advertise(&case.advertise, stored.listen, None);
        // A host with several addresses chooses one when it joins.
        let own = own.map_or(stored.listen.ip(), |own| own.ip());
        if case.record.is_none() && supports_networks(case.settings.runtime, own).is_ok() {
            findings.push(port(RELAY_PORT, stored.relay, "--relay-addr"));
        }
    }
    findings
}

fn docker_swarm(swarm: &DockerSwarm) -> Finding {
    let found = match Vec::from_iter(swarm.published.iter().map(ToString::to_string)).join(", ").as_str() {
        "" => "runs on this host too: for swarmlet's services, use ports other than those that `docker service ls` \
             shows".to_owned(),
        ports => format!("runs on this host too, and publishes {ports}: use other ports for swarmlet's services"),
    };
    Finding::ok("Docker Swarm", found)
}

/// Lists what container networks and the kernel path have changed in the kernel of this host.
fn kernel() -> Vec<Finding> {
    const SUBJECT: &str = "kernel";
    const KERNEL_PATH: &str =
        "BPF program of the kernel path, on veths, and with forward=kernel on uplinks";
    match installed(Path::new(FILE_SYSTEM)) {
        Ok(found) => found
            .into_iter()
            .chain(has_kernel_path().then(|| KERNEL_PATH.to_owned()))
            .map(|line| Finding::ok(SUBJECT, line))
            .collect(),
        Err(error) => vec![Finding::warning(
            SUBJECT,
            format!("{:#}", anyhow::Error::new(error)),
            "run the command as root to see the changes for container networks",
        )],
    }
}

fn user() -> Finding {
    if rustix::process::geteuid().is_root() {
        return Finding::ok("user", "root");
    }
    Finding::warning(
        "user",
        "not root: some checks are incomplete",
        "run the command with sudo",
    )
}

/// The kernel's files in /proc.
struct Proc(PathBuf);

impl Proc {
    fn read(&self, name: &str) -> Option<String> {
        let text = fs::read_to_string(self.0.join(name)).ok()?;
        Some(text.trim().to_owned())
    }

    fn time_wait(&self, daemon_runs: bool) -> Finding {
        const SUBJECT: &str = "tcp_tw_reuse";
        match self.read("sys/net/ipv4/tcp_tw_reuse").as_deref() {
            Some("1") => Finding::ok(SUBJECT, "1"),
            Some(value) if !daemon_runs => Finding::ok(
                SUBJECT,
                format!(
                    "{value}; the daemon sets it to 1 when it starts, if it has the permission"
                ),
            ),
            value => Finding::warning(
                SUBJECT,
                format!(
                    "{}: a node can open only about 470 connections per second to one endpoint",
                    value.unwrap_or("unknown")
                ),
                "run `sysctl -w net.ipv4.tcp_tw_reuse=1`, and add the setting to /etc/sysctl.d",
            ),
        }
    }

    /// Checks that outgoing connections do not use the ports of tasks.
    fn outgoing_ports(&self, tasks: (u16, u16)) -> Finding {
        const SUBJECT: &str = "task ports";
        let (first, last) = tasks;
        let range = self.read("sys/net/ipv4/ip_local_port_range");
        let range = range.as_deref().and_then(|text| {
            let mut ends = text.split_whitespace().map(str::parse::<u16>);
            Some((ends.next()?.ok()?, ends.next()?.ok()?))
        });
        match range {
            Some((low, high)) if low <= last && first <= high => Finding::warning(
                SUBJECT,
                format!(
                    "{first}-{last} overlaps the ports of outgoing connections ({low}-{high}): \
                     some tasks will not get their ports"
                ),
                format!(
                    "run `sysctl -w net.ipv4.ip_local_port_range=\"32768 60999\"`, or choose task \
                     ports below {low} with --task-ports"
                ),
            ),
            _ => Finding::ok(SUBJECT, format!("{first}-{last}")),
        }
    }

    /// Checks the limit of open files for the whole machine.
    fn descriptors(&self) -> Finding {
        const SUBJECT: &str = "open files";
        let text = self.read("sys/fs/file-nr").unwrap_or_default();
        let numbers: Vec<u64> = text
            .split_whitespace()
            .filter_map(|n| n.parse().ok())
            .collect();
        match numbers.as_slice() {
            [open, _, most] if open.saturating_add(most / 20) >= *most => Finding::problem(
                SUBJECT,
                format!("{open} of at most {most} on this machine"),
                "find the processes with many open files (lsof), or raise fs.file-max",
            ),
            [open, ..] => Finding::ok(SUBJECT, format!("{open} on this machine")),
            [] => Finding::warning(SUBJECT, "unknown", "check that /proc is mounted"),
        }
    }
}

/// Checks the limit for a daemon started from this shell. A systemd unit has its own limit.
fn own_limit() -> Finding {
    const SUBJECT: &str = "descriptor limit";
    let limit = rustix::process::getrlimit(rustix::process::Resource::Nofile).maximum;
    limit_finding(SUBJECT, limit)
}

fn limit_finding(subject: &'static str, limit: Option<u64>) -> Finding {
    match limit {
        Some(limit) if limit < DESCRIPTORS => Finding::warning(
            subject,
            format!(
                "{limit}: limits a node to {} forwarded connections",
                limit / 2
            ),
            "run `ulimit -Hn 1048576` before you start a daemon by hand (the systemd unit sets its \
             own limit)",
        ),
        Some(limit) => Finding::ok(subject, limit.to_string()),
        None => Finding::ok(subject, "none"),
    }
}

/// Checks the directories that an engine names. [`look`] checks the default one, because an
/// engine with a full disk may not answer.
pub(super) fn further_engine_disks(storage: &[PathBuf]) -> impl Iterator<Item = Finding> {
    let paths = storage.iter();
    paths
        .filter(|path| path.is_dir() && *path != Path::new(ENGINE_STORAGE))
        .map(|path| disk("engine disk", DiskUser::Engine, path))
}

fn disk(subject: &'static str, user: DiskUser, path: &Path) -> Finding {
    // Before a node is created its directory does not exist, so an existing parent
    // directory tells the disk.
    let there = path.ancestors().find(|path| path.exists());
    let found = there.map(rustix::fs::statvfs);
    let Some(Ok(found)) = found else {
        let shown = path.display();
        return Finding::problem(
            subject,
            format!("cannot read the free space of {shown}"),
            "run the command as root, and check that the disk is mounted",
        );
    };
    let space = DiskSpace {
        user,
        path: path.display().to_string(),
        free_bytes: found.f_bavail.saturating_mul(found.f_frsize),
        total_bytes: found.f_blocks.saturating_mul(found.f_frsize),
    };
    disk_finding(subject, &space)
}

fn disk_finding(subject: &'static str, space: &DiskSpace) -> Finding {
    let percent = space.free_bytes.saturating_mul(100) / space.total_bytes.max(1);
    let found = format!(
        "{}: {} MiB free ({percent} %)",
        space.path,
        space.free_bytes >> 20
    );
    let remedy = match space.user {
        DiskUser::State => {
            "free up disk space: otherwise tasks cannot be saved, and managers refuse changes"
        }
        DiskUser::Mount => "free up disk space",
        DiskUser::Engine => {
            "free up disk space: `docker image prune` and `docker builder prune` remove unused data"
        }
    };
    if is_full(space) {
        Finding::problem(subject, found, remedy)
    } else if percent < 10 {
        Finding::warning(subject, found, remedy)
    } else {
        Finding::ok(subject, found)
    }
}

/// Checks the control groups that enforce limits of tasks that are plain processes. An
/// engine has its own mechanism.
fn control_groups(root: &Path) -> Finding {
    const SUBJECT: &str = "control groups";
    match fs::read_to_string(root.join("cgroup.controllers")) {
        Ok(text) => {
            let missing: Vec<&str> = ["cpu", "memory", "pids"]
                .into_iter()
                .filter(|wanted| !text.split_whitespace().any(|found| found == *wanted))
                .collect();
            if missing.is_empty() {
                return Finding::ok(SUBJECT, "version 2");
            }
            Finding::warning(
                SUBJECT,
                format!(
                    "cgroup v2 lacks {}: these resource limits of tasks have no effect",
                    missing.join(", ")
                ),
                "enable these controllers on the kernel's command line (cgroup_enable=)",
            )
        }
        Err(_) if root.join("memory").is_dir() => Finding::ok(SUBJECT, "version 1"),
        Err(_) => Finding::warning(
            SUBJECT,
            "none: resource limits of tasks have no effect",
            "mount the control groups (mount -t cgroup2 none /sys/fs/cgroup)",
        ),
    }
}

/// Checks that a time service is running.
fn time_service(root: &Path) -> Finding {
    const SUBJECT: &str = "time service";
    let signs = [
        ("systemd-timesyncd", "run/systemd/timesync/synchronized"),
        ("chrony", "run/chrony/chronyd.pid"),
        ("chrony", "run/chronyd.pid"),
        ("chrony", "var/run/chrony/chronyd.pid"),
        ("ntpd", "run/ntpd.pid"),
        ("ntpsec", "run/ntpsec/ntpd.pid"),
    ];
    match signs.iter().find(|(_, file)| root.join(file).exists()) {
        Some((name, _)) => Finding::ok(SUBJECT, *name),
        None => Finding::warning(
            SUBJECT,
            "none found: the clock may drift from the clocks of the other nodes",
            "enable a time service (chrony, or `timedatectl set-ntp true`)",
        ),
    }
}

/// Checks a port that the daemon will bind.
fn port(subject: &'static str, address: SocketAddr, flag: &str) -> Finding {
    match TcpListener::bind(address) {
        Ok(_) => Finding::ok(subject, format!("{address} is free")),
        Err(error) => Finding::problem(
            subject,
            format!("cannot listen on {address}: {error}"),
            format!(
                "stop the process that uses the port (ss -ltnp), or choose another port with \
                 {flag}"
            ),
        ),
    }
}

fn required_reboot() -> Option<Finding> {
    let output = Command::new("sh")
        .args(["-c", REBOOT_REQUIRED])
        .output()
        .ok()?;
    let remedy = "on your computer, run `swarmlet reboot --if-required`";
    (output.stdout == b"yes\n")
        .then(|| Finding::warning("reboot", "installed updates require a reboot", remedy))
}

#[cfg(test)]
mod tests {
    use super::super::Level;
    use super::*;

    #[test]
    fn kernel_settings_are_judged() {
        let dir = tempfile::tempdir().unwrap();
        let proc = Proc(dir.path().to_owned());
        let write = |name: &str, text: &str| {
            let path = dir.path().join(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        };
        let levels = |daemon| {
            [
                proc.time_wait(daemon).level,
                proc.outgoing_ports((20_000, 29_999)).level,
                proc.descriptors().level,
            ]
        };
        use Level::{Ok, Problem, Warning};
        assert_eq!(levels(true), [Warning, Ok, Warning], "nothing is known");
        write("sys/net/ipv4/tcp_tw_reuse", "2\n");
        write("sys/net/ipv4/ip_local_port_range", "32768\t60999\n");
        write("sys/fs/file-nr", "1000\t0\t100000\n");
        assert_eq!(levels(true), [Warning, Ok, Ok]);
        assert_eq!(levels(false), [Ok, Ok, Ok], "the daemon will set it");
        write("sys/net/ipv4/tcp_tw_reuse", "1\n");
        write("sys/net/ipv4/ip_local_port_range", "29999\t60999\n");
        write("sys/fs/file-nr", "95000\t0\t100000\n");
        assert_eq!(levels(true), [Ok, Warning, Problem]);
        let found = proc.outgoing_ports((20_000, 29_999)).found;
        assert!(
            found.contains("20000-29999") && found.contains("29999-60999"),
            "{found}"
        );
    }

    #[test]
    fn disks_limits_and_ports_are_judged() {
        let level = |free_bytes, total_bytes| {
            let space = DiskSpace {
                user: DiskUser::State,
                path: "/".to_owned(),
                free_bytes,
                total_bytes,
            };
            disk_finding("disk", &space).level
        };
        const GIB: u64 = 1 << 30;
        assert_eq!(level(50 * GIB, 100 * GIB), Level::Ok);
        assert_eq!(level(9 * GIB, 100 * GIB), Level::Warning);
        assert_eq!(level(GIB - 1, 100 * GIB), Level::Problem);

        assert_eq!(limit_finding("limit", Some(1024)).level, Level::Warning);
        assert_eq!(limit_finding("limit", Some(65_536)).level, Level::Ok);
        assert_eq!(limit_finding("limit", None).level, Level::Ok);

        let taken = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = taken.local_addr().unwrap();
        assert_eq!(port("port", address, "--x").level, Level::Problem);
        drop(taken);
        assert_eq!(port("port", address, "--x").level, Level::Ok);
    }

    #[test]
    fn control_groups_and_time_services_are_recognised() {
        let dir = tempfile::tempdir().unwrap();
        assert_eq!(control_groups(dir.path()).level, Level::Warning);
        fs::write(dir.path().join("cgroup.controllers"), "cpuset cpu io\n").unwrap();
        let found = control_groups(dir.path());
        assert_eq!(found.level, Level::Warning);
        assert!(found.found.contains("memory, pids"), "{found:?}");
        fs::write(dir.path().join("cgroup.controllers"), "cpu memory pids\n").unwrap();
        assert_eq!(control_groups(dir.path()).level, Level::Ok);

        assert_eq!(time_service(dir.path()).level, Level::Warning);
        fs::create_dir_all(dir.path().join("run/chrony")).unwrap();
        fs::write(dir.path().join("run/chrony/chronyd.pid"), "1").unwrap();
        assert_eq!(time_service(dir.path()).found, "chrony");
    }
}
