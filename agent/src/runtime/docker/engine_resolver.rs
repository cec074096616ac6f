//! Lets the engine's resolver in a container, 127.0.0.11, pass queries on to the network's resolver.
//!
//! Many images have this address in their configuration. The engine asks from the container's own address, so the
//! network's resolver gives the same answers as through `/etc/resolv.conf`, in internal networks too. The engine first
//! answers the host names and addresses of the containers on its host, and has no option against this.
//!
//! Only the engine reaches a name server on the container's loopback address. A service with such a server therefore
//! has 127.0.0.11 in its `/etc/resolv.conf`. The network's resolver fails its queries for names outside of the cluster,
//! and the engine goes on to the service's servers.

use std::net::IpAddr;

use bollard::models::HostConfig;
use swarmlet_core::model::Task;

use crate::network::{chosen_name_servers, resolver};

/// Any option keeps the engine from taking those of the host or of its own settings, which may contain `ndots`.
const NEUTRAL_OPTION: &str = "edns0";

/// Replaces the name servers that the engine is told. The network's resolver asks those of the service, if it can.
pub(super) fn configure(task: &Task, mut config: HostConfig) -> HostConfig {
    let first = task.networks.first();
    let Some(first) = first.filter(|_| task.spec.has_compose_defaults()) else {
        return config;
    };
    let container = task.spec.container();
    let mut servers = container.map_or_else(Vec::new, |it| chosen_name_servers(&it.engine.dns));
    if !servers.iter().any(IpAddr::is_loopback) {
        servers.clear();
    }
    servers.insert(0, resolver(&first.subnet).into());
    config.dns = Some(servers.iter().map(ToString::to_string).collect());
    // With any `ndots`, the engine does not pass on names without a dot. The container still has the service's
    // options, because its `/etc/resolv.conf` is not the engine's.
    config.dns_options = Some(vec![NEUTRAL_OPTION.to_owned()]);
    config
}

#[cfg(test)]
mod tests {
    use swarmlet_core::model::{NetworkId, TaskNetwork, TaskSpec};

    use super::*;
    use crate::worker::fake;

    #[test]
    fn the_engine_asks_the_networks_resolver_and_gets_no_ndots() {
        let told = |defaults: u32, networks: usize, servers: &str| {
            let network = TaskNetwork {
                id: NetworkId::from_random(1),
                name: "back".to_owned(),
                subnet: "10.208.0.0/20".parse().unwrap(),
                internal: true,
                mtu: None,
                address: [10, 208, 0, 9].into(),
            };
            let task = fake::task(5, |task| {
                task.spec.defaults = defaults;
                task.networks = vec![network; networks];
                let servers = servers.split(' ').map(|server| server.parse().unwrap());
                task.spec.containers[0].engine.dns.nameservers = servers.collect();
            });
            let given = HostConfig {
                dns: Some(vec!["192.0.2.1".to_owned()]),
                dns_options: Some(vec!["ndots:2".to_owned()]),
                ..HostConfig::default()
            };
            let config = configure(&task, given);
            [config.dns.unwrap(), config.dns_options.unwrap()]
                .concat()
                .join(" ")
        };
        let new = TaskSpec::COMPOSE_DEFAULTS;
        assert_eq!(told(new, 1, "192.0.2.1"), "10.208.0.1 edns0");
        assert_eq!(told(new, 1, "127.0.0.11 192.0.2.1"), "10.208.0.1 edns0");
        let inside = "10.208.0.1 127.0.0.1 192.0.2.1 edns0";
        assert_eq!(told(new, 1, "127.0.0.1 192.0.2.1"), inside);
        assert_eq!(told(new, 0, "192.0.2.1"), "192.0.2.1 ndots:2");
        assert_eq!(told(0, 1, "192.0.2.1"), "192.0.2.1 ndots:2");
    }
}
