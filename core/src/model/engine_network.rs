//! The built-in networks of every container engine: `bridge`, `host` and `none`.
//!
//! A service that names one of them is in no network of the cluster: other services do not find it by its name.

use super::container::TaskSpec;
use super::engine::is_of_network;
use super::invalid::{InvalidSpec, invalid};
use super::network::Attachment;
use super::ports::{PortMode, PortSpec};
use super::service::ServiceSpec;

/// A network of the container engine.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EngineNetwork {
    /// The engine's default network: it connects containers with the outside.
    Bridge,
    /// The host's own network. The container listens on the ports of the host.
    Host,
    /// No network at all.
    None,
}

impl EngineNetwork {
    /// The network with this name; `None` if it is one of the cluster.
    #[must_use]
    pub fn named(name: &str) -> Option<Self> {
        match name {
            "bridge" => Some(Self::Bridge),
            "host" => Some(Self::Host),
            "none" => Some(Self::None),
            _ => None,
        }
    }

    /// The engine's name for the network.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Bridge => "bridge",
            Self::Host => "host",
            Self::None => "none",
        }
    }
}

impl Attachment {
    /// Whether the network is one of the cluster.
    #[must_use]
    pub fn is_in_cluster(&self) -> bool {
        EngineNetwork::named(&self.network).is_none()
    }
}

impl TaskSpec {
    /// The engine's network that the container uses instead of the cluster's networks.
    #[must_use]
    pub fn engine_network(&self) -> Option<EngineNetwork> {
        let mut networks = self.networks.iter();
        networks.find_map(|attachment| EngineNetwork::named(&attachment.network))
    }
}

impl ServiceSpec {
    /// In the host's network, a port without a number is the container's own.
    pub(super) fn normalize_host_ports(&mut self) {
        if self.task.engine_network() != Some(EngineNetwork::Host) {
            return;
        }
        let unnumbered = |port: &&mut PortSpec| port.mode == PortMode::Host && port.published == 0;
        for port in self.ports.iter_mut().filter(unnumbered) {
            port.published = port.target;
        }
    }

    /// Refuses settings that have no effect, or fail, in a network of the engine.
    pub(super) fn validate_engine_network(&self) -> Result<(), InvalidSpec> {
        let Some(network) = self.task.engine_network() else {
            return Ok(());
        };
        let name = network.name();
        if self.task.networks.len() > 1 {
            return invalid(format!(
                "network {name} cannot be combined with other networks: remove {name}, or the others"
            ));
        }
        let mut aliases = self.task.networks.iter().flat_map(|one| &one.aliases);
        if let Some(alias) = aliases.next() {
            return invalid(format!(
                "alias {alias} has no effect in network {name}, which has no DNS names: remove the alias"
            ));
        }
        match network {
            EngineNetwork::Bridge => Ok(()),
            EngineNetwork::Host => {
                let sysctls = self.task.containers.iter().map(|one| &one.engine.sysctls);
                let mut names = sysctls.flat_map(|sysctls| sysctls.keys());
                if let Some(name) = names.find(|name| is_of_network(name)) {
                    return invalid(format!(
                        "sysctl {name} cannot be set in network host: set it on the hosts"
                    ));
                }
                self.ports.iter().try_for_each(host_port)
            }
            EngineNetwork::None => match self.ports.first() {
                Some(port) => invalid(format!(
                    "port {} cannot be published in network none: remove the port, or choose another network",
                    port.target
                )),
                None => Ok(()),
            },
        }
    }
}

/// The engine publishes nothing for a container in the host's network. A port in the specification only tells the
/// scheduler that no other task with this port fits on the node, so it must be the container's own.
fn host_port(port: &PortSpec) -> Result<(), InvalidSpec> {
    let PortSpec {
        target, published, ..
    } = port;
    if port.mode == PortMode::Ingress {
        return invalid(format!(
            "port {target} cannot be published through the ingress mesh in network host: use \
             published={target},target={target},mode=host"
        ));
    }
    if published != target {
        return invalid(format!(
            "port {target} cannot be published as {published} in network host, where the container listens on the \
             host's port {target}: publish {target}"
        ));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{ingress, spec};

    fn service(networks: &[&str], ports: Vec<PortSpec>) -> ServiceSpec {
        let mut service = spec("ng", 1);
        let attachment = |name: &&str| Attachment {
            network: (*name).to_owned(),
            aliases: Vec::new(),
        };
        service.task.networks = networks.iter().map(attachment).collect();
        service.ports = ports;
        service.normalize();
        service
    }

    fn host(published: u16, target: u16) -> PortSpec {
        PortSpec {
            mode: PortMode::Host,
            ..ingress(published, target)
        }
    }

    #[track_caller]
    fn check(networks: &[&str], ports: Vec<PortSpec>, expected: Result<(), &str>) {
        let found = service(networks, ports).validate();
        match (found, expected) {
            (Ok(()), Ok(())) => {}
            (Err(error), Err(part)) => assert!(error.0.contains(part), "{error}"),
            (found, expected) => panic!("{found:?} instead of {expected:?}"),
        }
    }

    #[test]
    fn only_the_containers_own_ports_are_published_on_the_host() {
        check(&["host"], vec![host(80, 80)], Ok(()));
        check(&["host"], vec![ingress(80, 80)], Err("mode=host"));
        check(&["host"], vec![host(8080, 80)], Err("publish 80"));
        check(&["none"], vec![host(80, 80)], Err("network none"));
        check(&["bridge"], vec![ingress(8080, 80)], Ok(()));
        let unnumbered = service(&["host"], vec![host(0, 80)]);
        assert_eq!(unnumbered.ports[0].published, 80);
        let elsewhere = service(&["back"], vec![host(0, 80)]);
        assert_eq!(elsewhere.ports[0].published, 0);
    }

    #[test]
    fn networks_of_the_engine_stand_alone() {
        check(&["none"], Vec::new(), Ok(()));
        check(&["back", "host"], Vec::new(), Err("cannot be combined"));
        let mut named = service(&["host"], Vec::new());
        named.task.networks[0].aliases = vec!["db".to_owned()];
        assert!(named.validate().unwrap_err().0.contains("alias db"));
    }

    #[test]
    fn the_hosts_network_has_the_hosts_parameters() {
        let mut service = service(&["host"], Vec::new());
        let sysctls = &mut service.task.containers[0].engine.sysctls;
        sysctls.insert("net.core.somaxconn".to_owned(), "1024".to_owned());
        let error = service.validate().unwrap_err();
        assert!(error.0.contains("set it on the hosts"), "{error}");
    }

    #[test]
    fn containers_in_them_are_in_no_network_of_the_cluster() {
        for name in ["bridge", "host", "none"] {
            let service = service(&[name], Vec::new());
            assert_eq!(service.task.attachments().count(), 0, "{name}");
            assert_eq!(service.task.engine_network().unwrap().name(), name);
        }
        assert_eq!(service(&[], Vec::new()).task.attachments().count(), 1);
    }
}
