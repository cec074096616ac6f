//! What a host says about itself, before anything changes.

use std::net::IpAddr;

use serde::Deserialize;
use swarmlet_core::model::Role;

use crate::remote::Failure;

/// A host as `up` finds it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Facts {
    /// The kernel's name: `Linux`.
    pub(super) system: String,
    /// The processor as `uname -m` names it.
    pub(super) machine: String,
    /// The address at which the host has accepted this connection. Behind NAT, it is the host's own address.
    pub(super) address: Option<IpAddr>,
    pub(super) has_systemd: bool,
    pub(super) has_dockerd: bool,
    /// `ID` and `VERSION_ID` of `/etc/os-release`.
    pub(super) distribution: String,
    /// Whether a package has installed swarmlet.
    pub(crate) is_packaged: bool,
    pub(super) program: Option<Installed>,
    pub(crate) member: Option<Member>,
    /// Whether the daemon is restoring its node, so that `member` is unknown.
    pub(super) is_starting: bool,
}

/// The installed program.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Installed {
    pub(super) version: String,
    pub(super) sha256: String,
}

/// The node of a host that belongs to a cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Member {
    pub(crate) cluster: String,
    pub(crate) node: String,
    pub(crate) role: Role,
}

/// The output of `swarmlet info`.
#[derive(Deserialize)]
struct Info {
    #[serde(rename = "State")]
    state: String,
    #[serde(rename = "NodeID")]
    node: String,
    #[serde(rename = "ClusterID")]
    cluster: String,
    #[serde(rename = "Role")]
    role: String,
}

impl Facts {
    /// Refuses a host whose daemon has not restored its node yet.
    pub(crate) fn require_started(&self) -> Result<(), Failure> {
        if !self.is_starting {
            return Ok(());
        }
        Err(Failure::new(
            "the swarmlet daemon of the host is starting",
            "try again in a moment; if this continues, log in to the host and run `swarmlet doctor`",
        ))
    }

    /// Reads the output of the task `facts`: a word and its value in each line.
    pub(crate) fn parse(text: &str) -> Self {
        let mut facts = Self::default();
        let mut version = String::new();
        for line in text.lines() {
            let (word, value) = line.trim().split_once(' ').unwrap_or_default();
            match word {
                "machine" => {
                    let (system, machine) = value.split_once(' ').unwrap_or_default();
                    (facts.system, facts.machine) = (system.to_owned(), machine.to_owned());
                }
                "connection" => {
                    let address = value.split(' ').nth(2);
                    facts.address = address.and_then(|text| text.parse().ok());
                }
                "systemd" => facts.has_systemd = true,
                "dockerd" => facts.has_dockerd = true,
                "distribution" => value.clone_into(&mut facts.distribution),
                "packaged" => facts.is_packaged = true,
                "version" => {
                    let last = value.split(' ').next_back();
                    version = last.unwrap_or_default().to_owned();
                }
                "sha256" => {
                    facts.program = Some(Installed {
                        version: version.clone(),
                        sha256: value.split(' ').next().unwrap_or_default().to_owned(),
                    });
                }
                "info" => facts.read_info(value),
                _ => {}
            }
        }
        facts
    }

    /// Whether swarmlet is installed.
    pub(crate) fn has_program(&self) -> bool {
        self.program.is_some()
    }

    fn read_info(&mut self, text: &str) {
        let Ok(info) = serde_json::from_str::<Info>(text) else {
            return;
        };
        self.is_starting = info.state == "starting";
        self.member = (info.state == "active").then_some(Member {
            cluster: info.cluster,
            node: info.node,
            role: match info.role.as_str() {
                "manager" => Role::Manager,
                _ => Role::Worker,
            },
        });
    }

    /// The address for `init`, which other nodes use. `None` if `init` must choose one: other nodes cannot use a
    /// loopback address, and `init` prefers IPv4, which the kernel path needs.
    pub(super) fn advertised(&self) -> Option<IpAddr> {
        self.address
            .filter(|address| address.is_ipv4() && !address.is_loopback())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_output_of_a_host_is_read() {
        let text = "machine Linux x86_64\nconnection 10.0.0.9 5000 10.0.0.1 22\nsystemd yes\n\
            dockerd yes\ndistribution debian 13\n\
            version swarmlet 0.1.0\nsha256 ab12  -\ninfo {\"State\":\"active\",\"NodeID\":\"n\",\
            \"ClusterID\":\"c\",\"Role\":\"manager\",\"PID\":1}\n\n";
        let facts = Facts::parse(text);
        let expected = Facts {
            system: "Linux".to_owned(),
            machine: "x86_64".to_owned(),
            address: Some("10.0.0.1".parse().unwrap()),
            has_systemd: true,
            has_dockerd: true,
            distribution: "debian 13".to_owned(),
            is_packaged: false,
            program: Some(Installed {
                version: "0.1.0".to_owned(),
                sha256: "ab12".to_owned(),
            }),
            member: Some(Member {
                cluster: "c".to_owned(),
                node: "n".to_owned(),
                role: Role::Manager,
            }),
            is_starting: false,
        };
        assert_eq!(facts, expected);
        assert_eq!(facts.advertised(), expected.address);
        let fresh = Facts::parse("machine Linux aarch64\nconnection ::1 5000 ::1 22\n");
        assert_eq!(
            (fresh.program.is_none(), fresh.member.is_none()),
            (true, true)
        );
        assert_eq!(fresh.advertised(), None);
        assert!(
            Facts::parse(
                "info {\"State\":\"starting\",\"NodeID\":\"\",\"ClusterID\":\"\",\"Role\":\"\"}"
            )
            .is_starting
        );
    }
}
