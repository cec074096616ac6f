//! Networks of containers, and the addresses in them.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::ops::RangeInclusive;

use serde::Serialize;

use super::Cidr;
use super::forward::Forward;
use super::id::NetworkId;
use super::time::{Timestamp, Version};

/// A network of containers as it is stored in the replicated state. Its containers reach each other on every port;
/// other containers do not reach them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Network {
    /// Its identifier.
    #[serde(rename = "ID")]
    pub id: NetworkId,
    /// Index of the command that created it or changed its `forward`. Nothing else changes, except for `last`.
    pub version: Version,
    /// When it was created.
    pub created_at: Timestamp,
    /// The user's specification.
    pub spec: NetworkSpec,
    /// Its addresses, in the whole cluster.
    pub subnet: Cidr,
    /// The address that was given out last. The search for a free address starts after it, so that a freed address is
    /// reused as late as possible.
    #[serde(skip)]
    pub last: Ipv4Addr,
}

impl Network {
    /// Bits of a subnet that was not requested: 4,092 addresses.
    pub const PREFIX: u8 = 20;

    /// The network of services that name none.
    pub const DEFAULT: &str = "default";

    /// The number of addresses at the start of the subnet that no service or task gets: its base, the resolver, and
    /// the bridge of each host.
    pub const RESERVED: u32 = 3;

    /// The addresses for services and tasks, as numbers. The last address of the subnet, for broadcasts, is left out.
    #[must_use]
    pub fn assignable(&self) -> std::ops::Range<u32> {
        let (base, size) = self.subnet.ipv4_block().unwrap_or((0, 0));
        base.saturating_add(Self::RESERVED)..base.saturating_add(size.saturating_sub(1))
    }

    /// Whether a block can be the address pool of a cluster.
    #[must_use]
    pub fn fits_in(pool: Cidr) -> bool {
        pool.ipv4_block().is_some() && pool.prefix() <= Self::PREFIX
    }
}

/// What the user asks for.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct NetworkSpec {
    /// Its name, unique in the cluster.
    pub name: String,
    /// Labels.
    pub labels: BTreeMap<String, String>,
    /// Whether its containers cannot reach anything outside their networks.
    pub internal: bool,
    /// The requested subnet; `None` chooses a free one from the cluster's pool.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub subnet: Option<Cidr>,
    /// The MTU of its containers; `None` lets each host follow its default route.
    #[serde(rename = "MTU", skip_serializing_if = "Option::is_none")]
    pub mtu: Option<u32>,
    /// Which connections between its containers the kernel forwards. These are not encrypted.
    #[serde(skip_serializing_if = "Forward::is_proxy")]
    pub forward: Forward,
}

impl NetworkSpec {
    /// The option of Docker's network drivers that sets the MTU.
    pub const MTU_OPTION: &str = "com.docker.network.driver.mtu";

    /// The MTUs that Linux permits for a container's interface.
    pub const MTUS: RangeInclusive<u32> = 68..=65_535;

    /// Reads the value of [`Self::MTU_OPTION`].
    ///
    /// # Errors
    /// What was expected.
    pub fn parse_mtu(text: &str) -> Result<u32, &'static str> {
        let mtu = text.parse().ok().filter(|mtu| Self::MTUS.contains(mtu));
        mtu.ok_or("an MTU is a number from 68 to 65535")
    }

    /// The same network with another way of forwarding, which is the only setting that can change.
    #[must_use]
    pub fn with_forward(&self, forward: Forward) -> Self {
        Self {
            forward,
            ..self.clone()
        }
    }

    /// Whether this network can be used where `wanted` is asked for. A network without an MTU can stand for one with
    /// an MTU: version 0.1 has created it from the same Compose file, and ignored the option.
    #[must_use]
    pub fn satisfies(&self, wanted: &Self) -> bool {
        let mtu = self.mtu.or(wanted.mtu);
        *wanted
            == Self {
                mtu,
                ..self.clone()
            }
    }
}

/// Connects the tasks of a service to a network.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Attachment {
    /// The network's name.
    #[serde(rename = "Target")]
    pub network: String,
    /// Further names of the service in this network.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub aliases: Vec<String>,
}

/// A task's place in a network. It contains what its node needs to connect the container, so that the node can do this
/// without managers.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct TaskNetwork {
    /// The network.
    #[serde(rename = "ID")]
    pub id: NetworkId,
    /// The network's name.
    pub name: String,
    /// The network's subnet.
    pub subnet: Cidr,
    /// Whether the network is internal.
    pub internal: bool,
    /// The network's MTU, if the user has set one.
    #[serde(rename = "MTU", skip_serializing_if = "Option::is_none")]
    pub mtu: Option<u32>,
    /// The task's address.
    pub address: Ipv4Addr,
}

/// A service's address in a network.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct ServiceAddress {
    /// The network.
    #[serde(rename = "NetworkID")]
    pub network: NetworkId,
    /// The address; connections to it reach the service's tasks in turn.
    #[serde(rename = "Addr")]
    pub address: Ipv4Addr,
}

/// Why a service or a task gets no address in a network.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum NoAddress {
    /// No network has this name.
    #[error("network {0} not found: create it with `swarmlet network create {0}`")]
    NotFound(String),
    /// All addresses are in use.
    #[error(
        "all {addresses} addresses of network {name} ({subnet}) are in use: create a larger network, and move \
         services to it with `swarmlet service update --network-add NEW --network-rm {name} SERVICE`"
    )]
    Full {
        /// The network's name.
        name: String,
        /// Its subnet.
        subnet: Cidr,
        /// The number of addresses for services and tasks.
        addresses: usize,
    },
}

impl NoAddress {
    /// The error for a network whose addresses are all in use.
    #[must_use]
    pub fn full(network: &Network) -> Self {
        Self::Full {
            name: network.spec.name.clone(),
            subnet: network.subnet,
            addresses: network.assignable().len(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pool_holds_at_least_one_network() {
        let fits = |text: &str| Network::fits_in(text.parse().unwrap());
        let pools = ["10.208.0.0/12", "10.5.0.0/20", "10.5.0.0/21", "fd00::/8"];
        assert_eq!(pools.map(fits), [true, true, false, false]);
    }

    #[test]
    fn a_network_without_an_mtu_can_stand_for_one_with_it() {
        let spec = |mtu, internal| NetworkSpec {
            mtu,
            internal,
            ..NetworkSpec::default()
        };
        let wanted = spec(Some(1400), false);
        assert!(wanted.satisfies(&wanted));
        assert!(spec(None, false).satisfies(&wanted));
        assert!(!spec(None, true).satisfies(&wanted));
        assert!(!spec(Some(1450), false).satisfies(&wanted));
        assert!(!wanted.satisfies(&spec(None, false)));
    }

    #[test]
    fn an_mtu_is_one_that_linux_permits() {
        for (mtu, is_valid) in [(67, false), (68, true), (65_535, true), (65_536, false)] {
            assert_eq!(NetworkSpec::parse_mtu(&mtu.to_string()).is_ok(), is_valid);
            let spec = NetworkSpec {
                name: "back".to_owned(),
                mtu: Some(mtu),
                ..NetworkSpec::default()
            };
            assert_eq!(spec.validate().is_ok(), is_valid, "{mtu}");
        }
    }
}
