//! What all hosts have in common in a network of containers. Agents create bridges, and relays serve
//! them, so both must agree.

use std::net::Ipv4Addr;

/// The names of all bridges begin with this.
pub const PREFIX: &str = "swl-";

/// Where containers ask for the credentials of their IAM role, as on ECS. The name of a file follows.
pub const CREDENTIALS_PATH: &str = "/v2/credentials/";

/// The address of the resolver on each host, in a network whose first address is `base`.
#[must_use]
pub const fn resolver(base: Ipv4Addr) -> Ipv4Addr {
    Ipv4Addr::from_bits(base.to_bits().saturating_add(1))
}

/// The address of the bridge on each host. Only containers of the same host ever see it, so it need
/// not be unique in the cluster.
#[must_use]
pub const fn address(base: Ipv4Addr) -> Ipv4Addr {
    Ipv4Addr::from_bits(base.to_bits().saturating_add(2))
}

#[cfg(test)]
mod tests {
    use swarmlet_core::model::Network;

    use super::*;

    #[test]
    fn containers_get_other_addresses() {
        let base = Ipv4Addr::new(10, 208, 0, 0);
        let first = base.to_bits() + Network::RESERVED;
        let (resolver, bridge) = (resolver(base).to_bits(), address(base).to_bits());
        assert!(base.to_bits() < resolver && resolver < bridge && bridge < first);
    }
}
