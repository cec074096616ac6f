//! Settings of a daemon. They come from the command line, the environment or the settings file of this start. All others
//! have their defaults. Settings of earlier starts have no effect.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::PathBuf;

use anyhow::{Context, Result, bail};
use swarmlet_agent::GenericResources;
use swarmlet_core::model::RuntimeKind;

use crate::record::StoredSettings;

/// The port for connections between nodes.
pub(crate) const CLUSTER_PORT: u16 = 2377;

/// The port for connections between containers of different nodes.
const RELAY_PORT: u16 = 2374;

/// The port of the health page and metrics.
const HTTP_PORT: u16 = 2378;

/// Ports for tasks. They are below the range that Linux uses for outgoing connections (32768 and
/// up), to avoid conflicts.
const TASK_PORTS: (u16, u16) = (20000, 29999);

/// Raft's heartbeat interval. A lost leader is replaced within about 1.5 s, and a heartbeat
/// still has time for a write to a slow disk.
const RAFT_HEARTBEAT_MS: u64 = 150;
const RAFT_ELECTION_MS: (u64, u64) = (400, 800);

/// All settings of a daemon.
#[derive(Debug, Clone)]
pub struct Settings {
    /// The settings that the node's record contains, too.
    pub stored: StoredSettings,
    /// The requested runtime; used only while the node is in no cluster.
    pub runtime: RuntimeKind,
    /// Whether systemd runs the balancer in a separate unit.
    pub lb_unit: bool,
    /// The socket for Docker's API. The daemon derives it from `--socket`.
    pub docker_socket: PathBuf,
    /// The address for Docker's API over TLS, and the directory with its certificates.
    pub docker_tls: Option<(SocketAddr, PathBuf)>,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            stored: StoredSettings::default(),
            runtime: RuntimeKind::Docker,
            lb_unit: false,
            docker_socket: PathBuf::new(),
            docker_tls: None,
        }
    }
}

impl Default for StoredSettings {
    fn default() -> Self {
        let any = |port| SocketAddr::new(Ipv4Addr::UNSPECIFIED.into(), port);
        Self {
            hostname: None,
            listen: any(CLUSTER_PORT),
            relay: any(RELAY_PORT),
            http: any(HTTP_PORT),
            ingress: vec![Ipv4Addr::UNSPECIFIED.into(), Ipv6Addr::UNSPECIFIED.into()],
            docker_host: None,
            task_ports: TASK_PORTS,
            reserve_nano_cpus: 0,
            reserve_memory_bytes: 0,
            generic_resources: Vec::new(),
            raft_heartbeat_ms: RAFT_HEARTBEAT_MS,
            raft_election_ms: RAFT_ELECTION_MS,
            balancer: swarmlet_lb::Settings::default(),
        }
    }
}

/// Parses a node's resources other than CPU and memory, like dockerd's flag of the same name:
/// `gpu=2`, or `gpu=NAME` once for each. The empty text means none.
///
/// # Errors
/// A text has neither form, or a kind has both a number and names.
pub fn generic_resources(texts: &[String]) -> Result<GenericResources> {
    let mut found = GenericResources::default();
    for text in texts.iter().filter(|text| !text.is_empty()) {
        let (kind, value) = text
            .split_once('=')
            .filter(|(kind, value)| !kind.is_empty() && !value.is_empty())
            .with_context(|| format!("{text:?}: expected KIND=NUMBER or KIND=NAME"))?;
        let names = found.names.get_mut(kind);
        match (value.parse::<u64>(), names, found.amounts.get_mut(kind)) {
            (Ok(number), None, None) => {
                found.amounts.insert(kind.to_owned(), number);
            }
            (Err(_), Some(names), Some(amount)) => {
                if names.iter().any(|name| name == value) {
                    bail!("{text:?} is given twice");
                }
                names.push(value.to_owned());
                *amount += 1;
            }
            (Err(_), None, None) => {
                found.names.insert(kind.to_owned(), vec![value.to_owned()]);
                found.amounts.insert(kind.to_owned(), 1);
            }
            _ => bail!(
                "{text:?}: this resource kind already has a value: pass one number or only names"
            ),
        }
    }
    Ok(found)
}

/// Parses `ADDRESS` or `ADDRESS:PORT`; an IPv6 address with a port must be in brackets.
///
/// # Errors
/// The text has neither form.
pub fn address(text: &str, default_port: u16) -> Result<SocketAddr> {
    if let Ok(address) = text.parse::<IpAddr>() {
        return Ok(SocketAddr::new(address, default_port));
    }
    text.parse::<SocketAddr>()
        .map_err(|_| anyhow::anyhow!("expected an IP address, with or without a port"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn generic_resources_have_a_number_or_names() {
        #[track_caller]
        fn check(texts: &[&str], expected: Result<&str, &str>) {
            let texts: Vec<String> = texts.iter().map(|&text| text.to_owned()).collect();
            let found = generic_resources(&texts)
                .map(|found| format!("{:?} {:?}", found.amounts, found.names))
                .map_err(|error| error.to_string());
            assert_eq!(found, expected.map(str::to_owned).map_err(str::to_owned));
        }
        check(&[], Ok("{} {}"));
        check(&[""], Ok("{} {}"));
        check(
            &["gpu=GPU-1", "disc=4", "gpu=GPU-2"],
            Ok(r#"{"disc": 4, "gpu": 2} {"gpu": ["GPU-1", "GPU-2"]}"#),
        );
        check(&["gpu"], Err(r#""gpu": expected KIND=NUMBER or KIND=NAME"#));
        check(&["gpu=a", "gpu=a"], Err(r#""gpu=a" is given twice"#));
        for mixed in [["gpu=1", "gpu=a"], ["gpu=a", "gpu=1"], ["gpu=1", "gpu=2"]] {
            let error = format!(
                "{:?}: this resource kind already has a value: pass one number or only names",
                mixed[1]
            );
            check(&mixed, Err(&error));
        }
    }

    #[test]
    fn addresses_may_lack_their_port() {
        for (text, expected) in [
            ("10.0.0.1", Some("10.0.0.1:2377")),
            ("10.0.0.1:99", Some("10.0.0.1:99")),
            ("::1", Some("[::1]:2377")),
            ("[::1]:99", Some("[::1]:99")),
            ("host", None),
            ("10.0.0.1:x", None),
        ] {
            let found = address(text, 2377).ok().map(|address| address.to_string());
            assert_eq!(found.as_deref(), expected, "{text}");
        }
    }
}
