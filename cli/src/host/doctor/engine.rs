//! Checks the container engine.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use swarmlet_agent::runtime::Runtime;
use swarmlet_agent::runtime::docker::DockerRuntime;
use swarmlet_core::model::RuntimeKind;
use swarmlet_network::kernel::drops_forwarded_packets;
use tokio::time::timeout;

use super::{Case, Finding, host};

const SUBJECT: &str = "engine";

/// Whether the kernel forwards the packets of Docker's default bridge. An engine without that bridge is not checked.
const BRIDGE_FORWARDING: &str = "/proc/sys/net/ipv4/conf/docker0/forwarding";

/// The oldest engine with an API that swarmlet supports.
const OLDEST: (u32, u32) = (20, 10);

/// Time for an engine to describe itself. The daemon also considers a slower engine hanging.
const DEADLINE: Duration = Duration::from_secs(2);

/// Whether this node needs an engine.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Need {
    /// Required: the node's tasks are containers.
    Must,
    /// Required to join a swarm.
    ToJoin,
    /// Not required: the node's tasks are plain processes.
    Not,
}

/// Checks whether the engine answers and is suitable, whether iptables passes its packets, and the disks that it names.
pub(super) async fn look(case: &Case) -> Vec<Finding> {
    let stored = case.record.as_ref().map(|record| record.runtime.into());
    let need = match (stored, case.settings.runtime) {
        (Some(RuntimeKind::Docker), _) => Need::Must,
        (None, RuntimeKind::Docker) => Need::ToJoin,
        (Some(RuntimeKind::Process), _) | (None, RuntimeKind::Process) => Need::Not,
    };
    if need == Need::Not {
        return vec![Finding::ok(
            SUBJECT,
            "not needed: tasks are plain processes",
        )];
    }
    let runtime = match DockerRuntime::new(case.settings.stored.docker_host.as_deref()) {
        Ok(runtime) => runtime,
        Err(error) => {
            return vec![Finding::problem(
                SUBJECT,
                error.to_string(),
                "correct DOCKER_HOST",
            )];
        }
    };
    let reason = match timeout(DEADLINE, runtime.describe()).await {
        Ok(Ok(engine)) => {
            let version = || judge(need, Ok(&engine.version));
            let mut findings = vec![snap(&engine.storage).unwrap_or_else(version)];
            findings.extend(drops_forwarded_packets().then(dropped_packets));
            findings.extend(forwarding(Path::new(BRIDGE_FORWARDING)));
            findings.extend(host::further_engine_disks(&engine.storage));
            return findings;
        }
        Ok(Err(error)) => error.to_string(),
        Err(_) => format!("no response within {} s", DEADLINE.as_secs()),
    };
    // The same text as the problem that the daemon reports some seconds later.
    let host = case.settings.stored.node_name();
    let reason = format!("the container engine of {host} is unavailable: {reason}");
    vec![judge(need, Err(&reason))]
}

/// The snap has its own view of the file system, without the node's data directory.
fn snap(storage: &[PathBuf]) -> Option<Finding> {
    let root = storage.iter().find(|path| path.starts_with("/var/snap"))?;
    let root = root.display();
    Some(Finding::problem(
        SUBJECT,
        format!("Docker is a snap ({root}), which cannot mount the files of tasks"),
        "save its volumes, run `snap remove docker`, and install the package docker.io",
    ))
}

/// Only a warning, because a chain of the user may accept the packets.
fn dropped_packets() -> Finding {
    Finding::warning(
        "firewall",
        "the iptables FORWARD chain has the policy DROP, and Docker's rules are missing: containers cannot reach \
         other hosts or the internet directly",
        "restart Docker; if Docker uses the nftables firewall backend, run `iptables -P FORWARD ACCEPT` and restrict \
         forwarding with nftables",
    )
}

/// Docker turns forwarding on when it starts, but a later `sysctl --system` may turn it off again.
fn forwarding(setting: &Path) -> Option<Finding> {
    let is_off = fs::read_to_string(setting).ok()?.trim() == "0";
    is_off.then(|| {
        Finding::problem(
            "firewall",
            "IP forwarding is off: containers cannot reach other hosts or the internet directly",
            "run `sysctl -w net.ipv4.ip_forward=1`, and correct the setting in /etc/sysctl.conf and /etc/sysctl.d",
        )
    })
}

fn judge(need: Need, version: Result<&str, &str>) -> Finding {
    match version {
        Ok(version) if is_new_enough(version) => Finding::ok(SUBJECT, format!("Docker {version}")),
        Ok(version) => Finding::problem(
            SUBJECT,
            format!("Docker {version} is too old"),
            format!("upgrade Docker to {}.{} or later", OLDEST.0, OLDEST.1),
        ),
        Err(reason) => {
            let otherwise = match need {
                Need::ToJoin => {
                    "install and start Docker before `swarmlet init` or `swarmlet join`, or use \
                     --runtime process to run tasks as plain processes"
                }
                Need::Must | Need::Not => {
                    "restart Docker (systemctl restart docker), and look for the cause with \
                     journalctl -u docker"
                }
            };
            Finding {
                engine_unavailable: true,
                ..Finding::problem(SUBJECT, reason, remedy(reason, otherwise))
            }
        }
    }
}

/// The remedy for an engine that does not answer. If the error is a missing permission, the
/// engine is running.
fn remedy(reason: &str, otherwise: &'static str) -> &'static str {
    // The client's errors contain the system's message but not its code.
    match reason.contains("Permission denied") {
        true => "run the command as root or as a member of the group docker",
        false => otherwise,
    }
}

/// Whether a version such as `29.1.3` or `20.10.24+dfsg1` is at least [`OLDEST`]. A text that
/// does not start with a number is a custom build, which is accepted.
fn is_new_enough(version: &str) -> bool {
    let mut numbers = version
        .split(|c: char| !c.is_ascii_digit())
        .map_while(|part| part.parse::<u32>().ok());
    let Some(major) = numbers.next() else {
        return true;
    };
    (major, numbers.next().unwrap_or(0)) >= OLDEST
}

#[cfg(test)]
mod tests {
    use super::super::Level;
    use super::*;

    #[test]
    fn the_snap_is_refused() {
        let found = snap(&["/var/snap/docker/common/var-lib-docker".into()]).unwrap();
        assert_eq!(found.level, Level::Problem);
        assert!(found.remedy.ends_with("docker.io"), "{found:?}");
        assert!(snap(&["/var/lib/docker".into(), "/var/snapshots".into()]).is_none());
    }

    #[test]
    fn a_bridge_must_forward() {
        let dir = tempfile::tempdir().unwrap();
        let setting = dir.path().join("forwarding");
        let level = || forwarding(&setting).map(|finding| finding.level);
        assert_eq!(level(), None);
        for (value, expected) in [("1\n", None), ("0\n", Some(Level::Problem))] {
            fs::write(&setting, value).unwrap();
            assert_eq!(level(), expected);
        }
    }

    #[test]
    fn engines_are_judged_by_version_and_need() {
        for (version, expected) in [
            ("20.10.24+dfsg1", Level::Ok),
            ("29.0", Level::Ok),
            ("master-dev", Level::Ok),
            ("20.9", Level::Problem),
            ("19.03.15", Level::Problem),
            ("1.13.1", Level::Problem),
        ] {
            assert_eq!(judge(Need::Must, Ok(version)).level, expected, "{version}");
        }
        for (need, remedy) in [
            (Need::Must, "restart Docker"),
            (Need::ToJoin, "install and start"),
        ] {
            let found = judge(need, Err("away"));
            assert_eq!((found.level, &*found.found), (Level::Problem, "away"));
            assert!(found.engine_unavailable);
            assert!(found.remedy.starts_with(remedy), "{found:?}");
        }
        let denied = judge(
            Need::ToJoin,
            Err("unix:///s: Permission denied (os error 13)"),
        );
        assert!(
            denied.remedy.starts_with("run the command as root"),
            "{denied:?}"
        );
    }
}
