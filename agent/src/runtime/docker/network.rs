//! Connects containers to the networks of the cluster.
//!
//! Each network is one of the engine's bridge networks. The cluster assigns the containers' addresses, so the engine
//! must not choose any: its range for this has a single address, which the bridge itself uses.

use std::collections::{BTreeSet, HashMap};
use std::fs;
use std::net::IpAddr;
use std::path::PathBuf;

use bollard::models::{
    EndpointIpamConfig, EndpointSettings, Ipam, IpamConfig, Mount, MountType, Network,
    NetworkCreateRequest,
};
use bollard::query_parameters::{InspectNetworkOptions, ListNetworksOptionsBuilder};
use swarmlet_core::model::{Cidr, DnsConfig, NetworkId, NetworkSpec, Task, TaskId, TaskNetwork};

use super::{Answer, CALL_DEADLINE, DockerRuntime, interfaces, label, scope_labels};
use crate::network::{ENGINE_RESOLVER, bridge, interface, resolver, uplink};
use crate::runtime::{RuntimeError, Scope};

/// Where programs look for the resolver.
pub(super) const RESOLV_CONF: &str = "/etc/resolv.conf";

/// As in Docker, this single search domain means none.
const NO_DOMAINS: &str = ".";

/// The engine's name for a network.
pub(super) fn name(network: &TaskNetwork) -> String {
    format!("swarmlet-{}", network.name)
}

/// The task's places in its networks, each after the engine's name for the network.
pub(super) fn endpoints(task: &Task) -> Vec<(String, EndpointSettings)> {
    let endpoint = |network: &TaskNetwork| {
        // Older engines number the interfaces in this order, so `eth0` is in the main network.
        let is_earlier =
            |it: &&TaskNetwork| (it.internal, &it.name) < (network.internal, &network.name);
        let position = task.networks.iter().filter(is_earlier).count();
        let settings = EndpointSettings {
            ipam_config: Some(EndpointIpamConfig {
                ipv4_address: Some(network.address.to_string()),
                ..EndpointIpamConfig::default()
            }),
            driver_opts: Some(interfaces::options(task, position)),
            ..EndpointSettings::default()
        };
        (name(network), settings)
    };
    task.networks.iter().map(endpoint).collect()
}

/// The MTU of a new bridge; `None` for the engine's default. The engine cannot change that of an existing one.
fn mtu(network: &TaskNetwork) -> Result<Option<u32>, RuntimeError> {
    if network.mtu.is_some() {
        return Ok(network.mtu);
    }
    uplink::small_mtu().map_err(|error| {
        RuntimeError::Refused(format!("cannot read the MTU of the default route: {error}"))
    })
}

fn request(scope: &Scope, network: &TaskNetwork, mtu: Option<u32>) -> NetworkCreateRequest {
    let bridge = bridge(&network.subnet);
    let own = [
        (label::CLUSTER, scope.cluster.to_string()),
        (label::NODE, scope.node.to_string()),
        (label::NETWORK, network.id.to_string()),
    ];
    let interface = ("com.docker.network.bridge.name", interface(&network.id));
    let mtu = mtu.map(|mtu| (NetworkSpec::MTU_OPTION, mtu.to_string()));
    let to_map = |(name, value): (&str, String)| (name.to_owned(), value);
    NetworkCreateRequest {
        name: name(network),
        driver: Some("bridge".to_owned()),
        internal: Some(network.internal),
        ipam: Some(Ipam {
            config: Some(vec![IpamConfig {
                subnet: Some(network.subnet.to_string()),
                gateway: Some(bridge.to_string()),
                ip_range: Some(format!("{bridge}/32")),
                ..IpamConfig::default()
            }]),
            ..Ipam::default()
        }),
        options: Some([interface].into_iter().chain(mtu).map(to_map).collect()),
        labels: Some(own.map(to_map).into()),
        ..NetworkCreateRequest::default()
    }
}

impl DockerRuntime {
    /// Creates the task's networks that are missing.
    ///
    /// The engine answers slowly while it starts containers, so it is asked about each network only once. A user may
    /// remove unused ones with `docker system prune`: the next start then fails, and [`Self::doubt_networks`] lets the
    /// one after it ask again.
    pub(super) async fn ensure_networks(
        &self,
        scope: &Scope,
        task: &Task,
    ) -> Result<(), RuntimeError> {
        let mut known = self.networks.lock().await;
        for network in &task.networks {
            if !known.contains(&network.id) {
                self.ensure_network(scope, network).await?;
                known.insert(network.id.clone());
            }
        }
        Ok(())
    }

    /// Lets the next start of a container ask whether its networks exist.
    pub(super) async fn doubt_networks(&self) {
        self.networks.lock().await.clear();
    }

    async fn ensure_network(
        &self,
        scope: &Scope,
        network: &TaskNetwork,
    ) -> Result<(), RuntimeError> {
        let name = name(network);
        let client = self.client(CALL_DEADLINE)?;
        let call = client.inspect_network(&name, None::<InspectNetworkOptions>);
        match self.call(CALL_DEADLINE, call).await? {
            Answer::Value(found) => {
                let labels = found.labels.unwrap_or_default();
                if labels.get(label::NETWORK).map(String::as_str) == Some(network.id.as_str()) {
                    return Ok(());
                }
                if !labels.contains_key(label::NETWORK) {
                    return Err(RuntimeError::Rejected(format!(
                        "Docker has a network {name} that swarmlet did not create: on that node, run `docker network \
                         rm {name}`"
                    )));
                }
                // It belongs to a network that was removed, or to an earlier cluster of this host.
                self.remove_network(&name).await?;
            }
            Answer::Error(404, _) => {}
            Answer::Error(_, message) => return Err(RuntimeError::Refused(message)),
        }
        self.remove_predecessors(&network.subnet).await?;
        let mtu = mtu(network)?;
        tracing::info!(name, subnet = %network.subnet, mtu, "creating a network of the engine");
        match self
            .call(
                CALL_DEADLINE,
                client.create_network(request(scope, network, mtu)),
            )
            .await?
        {
            Answer::Value(_) => Ok(()),
            Answer::Error(_, message) if message.contains("overlap") => Err(
                RuntimeError::Rejected(format!("network {}: {message}", network.name)),
            ),
            Answer::Error(_, message) => Err(RuntimeError::Refused(message)),
        }
    }

    /// Removes the networks whose addresses a new one gets. The cluster assigns addresses again as soon as their network
    /// was removed, which is long before this node removes its unused networks.
    async fn remove_predecessors(&self, subnet: &Cidr) -> Result<(), RuntimeError> {
        let labels = vec![label::NETWORK.to_owned()];
        for found in self.networks_with(labels).await? {
            let configs = found.ipam.and_then(|ipam| ipam.config).unwrap_or_default();
            let subnets = configs.into_iter().filter_map(|config| config.subnet);
            let mut subnets = subnets.filter_map(|subnet| subnet.parse::<Cidr>().ok());
            let Some(name) = found.name else { continue };
            if subnets.any(|other| other.overlaps(subnet)) {
                self.remove_network(&name).await?;
                tracing::info!(name, "removed an earlier network of the engine");
            }
        }
        Ok(())
    }

    pub(super) async fn networks_with(
        &self,
        labels: Vec<String>,
    ) -> Result<Vec<Network>, RuntimeError> {
        let options = ListNetworksOptionsBuilder::new()
            .filters(&HashMap::from([("label", labels)]))
            .build();
        let client = self.client(CALL_DEADLINE)?;
        let call = client.list_networks(Some(options));
        self.call(CALL_DEADLINE, call).await?.value()
    }

    pub(super) async fn remove_network(&self, name: &str) -> Result<(), RuntimeError> {
        let client = self.client(CALL_DEADLINE)?;
        match self
            .call(CALL_DEADLINE, client.remove_network(name))
            .await?
        {
            Answer::Value(()) | Answer::Error(404, _) => Ok(()),
            Answer::Error(_, message) => Err(RuntimeError::Refused(message)),
        }
    }

    /// Removes this node's networks that no task uses. One to which a user has connected a container stays.
    pub(super) async fn remove_unused_networks(
        &self,
        scope: &Scope,
        used: &BTreeSet<NetworkId>,
    ) -> Result<(), RuntimeError> {
        let mut known = self.networks.lock().await;
        known.retain(|id| used.contains(id));
        let mut labels = scope_labels(scope);
        labels.push(label::NETWORK.to_owned());
        for found in self.networks_with(labels).await? {
            let labels = found.labels.unwrap_or_default();
            let is_used = |id: &String| used.iter().any(|used| used.as_str() == id);
            let Some(name) = found.name else { continue };
            if labels.get(label::NETWORK).is_some_and(is_used) {
                continue;
            }
            match self.remove_network(&name).await {
                Ok(()) => tracing::info!(name, "removed an unused network of the engine"),
                Err(RuntimeError::Refused(reason)) => {
                    tracing::warn!(
                        name,
                        reason,
                        "cannot remove an unused network of the engine"
                    );
                }
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }
}

fn directory(scope: &Scope, task: &TaskId) -> PathBuf {
    scope.dir.join(task.as_str())
}

/// The resolver of the task's first network; `None` if the task has none or brings its own file, as a mount or a config.
fn own_resolver(task: &Task) -> Option<String> {
    let container = task.spec.container()?;
    let mounts = container.mounts.iter().map(|mount| &mount.target);
    let files = container.files().map(|(_, file)| &file.target);
    let has_own = mounts.chain(files).any(|target| target == RESOLV_CONF);
    let first = task.networks.first()?;
    (!has_own).then(|| resolver(&first.subnet).to_string())
}

/// Replaces the container's `/etc/resolv.conf`. The engine's own resolver does not forward short names everywhere, and
/// prefers names of containers on this host.
pub(super) fn resolver_mount(scope: &Scope, task: &Task) -> Option<Mount> {
    own_resolver(task)?;
    let source = directory(scope, &task.id).join("resolv.conf");
    Some(Mount {
        target: Some(RESOLV_CONF.to_owned()),
        source: Some(source.display().to_string()),
        typ: Some(MountType::BIND),
        ..Mount::default()
    })
}

/// Writes the file for [`resolver_mount`].
pub(super) fn write_resolver(scope: &Scope, task: &Task) -> Result<(), RuntimeError> {
    let Some(resolver) = own_resolver(task) else {
        return Ok(());
    };
    // A host without the file has no search domains.
    let host = fs::read_to_string(RESOLV_CONF).unwrap_or_default();
    let container = task.spec.container();
    let mut dns = container.map_or_else(DnsConfig::default, |it| it.engine.dns.clone());
    if task.spec.has_compose_defaults() && dns.nameservers.iter().any(IpAddr::is_loopback) {
        // It knows the services too: see `engine_resolver`.
        dns.nameservers = vec![ENGINE_RESOLVER];
    }
    let directory = directory(scope, &task.id);
    fs::create_dir_all(&directory)
        .and_then(|()| {
            fs::write(
                directory.join("resolv.conf"),
                configuration(&resolver, &dns, &host),
            )
        })
        .map_err(|error| {
            let directory = directory.display();
            RuntimeError::Refused(format!("cannot write resolv.conf to {directory}: {error}"))
        })
}

/// The container's file: its resolver, and the search domains of the host, unless the service has others.
///
/// The resolver passes on queries to the service's own name servers. The exception is a name server in the container,
/// which only the container reaches: the file then contains the service's name servers instead.
fn configuration(resolver: &str, dns: &DnsConfig, host: &str) -> String {
    let is_inside = dns.nameservers.iter().any(IpAddr::is_loopback);
    let servers: Vec<String> = match is_inside {
        true => dns.nameservers.iter().map(ToString::to_string).collect(),
        false => vec![resolver.to_owned()],
    };
    let mut lines: Vec<String> = servers
        .iter()
        .map(|server| format!("nameserver {server}"))
        .collect();
    // Names without a dot are looked up as they are first, because services have such names.
    let has_ndots = dns
        .options
        .iter()
        .any(|option| option.starts_with("ndots:"));
    let default = (!has_ndots).then_some("ndots:0");
    let options = dns.options.iter().map(String::as_str);
    let options: Vec<&str> = default.into_iter().chain(options).collect();
    lines.push(format!("options {}", options.join(" ")));
    match &dns.search[..] {
        [] => {
            let mut search = host.lines().filter(|line| line.starts_with("search "));
            lines.extend(search.next_back().map(str::to_owned));
        }
        [none] if none == NO_DOMAINS => {}
        domains => lines.push(format!("search {}", domains.join(" "))),
    }
    lines.into_iter().map(|line| line + "\n").collect()
}

/// Removes the file of [`write_resolver`].
pub(super) fn remove_resolver(scope: &Scope, task: &TaskId) {
    let directory = directory(scope, task);
    if let Err(error) = swarmlet_removal::remove_tree(&directory) {
        let directory = directory.display();
        tracing::warn!(%directory, %error, "cannot remove the directory of a task");
    }
}

#[cfg(test)]
pub(super) mod tests {
    use std::sync::atomic::Ordering;

    use swarmlet_core::model::{ContainerSpec, FileReference};

    use super::*;
    use crate::runtime::docker::create;
    use crate::runtime::docker::fake_engine::{self, http};
    use crate::worker::fake;

    pub(crate) fn network(name: &str, second: u8) -> TaskNetwork {
        TaskNetwork {
            id: NetworkId::from_random(second.into()),
            name: name.to_owned(),
            subnet: format!("10.{second}.0.0/20").parse().unwrap(),
            internal: false,
            mtu: None,
            address: [10, second, 0, 9].into(),
        }
    }

    #[test]
    fn the_engine_chooses_no_addresses() {
        let request = request(&fake::scope("/tasks"), &network("backend", 208), None);
        assert_eq!(request.name, "swarmlet-backend");
        let range = request.ipam.unwrap().config.unwrap().remove(0);
        assert_eq!(range.subnet.as_deref(), Some("10.208.0.0/20"));
        assert_eq!(range.gateway.as_deref(), Some("10.208.0.2"));
        assert_eq!(range.ip_range.as_deref(), Some("10.208.0.2/32"));
        let interface = &request.options.unwrap()["com.docker.network.bridge.name"];
        assert!(interface.len() <= 15, "{interface}");
    }

    #[tokio::test]
    async fn the_engine_is_asked_about_a_network_once_until_a_start_fails() {
        let task = fake::task(5, |task| task.networks = vec![network("a", 208)]);
        let found = serde_json::json!({"Labels": {label::NETWORK: task.networks[0].id}});
        let answer = move |_: &str| http(("200 OK", &found.to_string()));
        let (runtime, asked, _directory) = fake_engine::runtime(answer);
        let scope = fake::scope("/tasks");
        let mut requests = Vec::new();
        for starts_fail in [false, true, false] {
            runtime.ensure_networks(&scope, &task).await.unwrap();
            requests.push(asked.load(Ordering::Relaxed));
            if starts_fail {
                runtime.doubt_networks().await;
            }
        }
        assert_eq!(requests, [1, 1, 2]);
    }

    #[test]
    fn a_container_is_created_in_its_first_network() {
        let edit = |task: &mut Task| task.networks = vec![network("b", 208), network("a", 209)];
        let (scope, task) = (fake::scope("/tasks"), fake::task(5, edit));
        let body = create::body(&scope, &task, &[]).unwrap();
        let host = body.host_config.unwrap();
        assert_eq!(host.network_mode.as_deref(), Some("swarmlet-b"));
        let endpoints = body.networking_config.unwrap().endpoints_config.unwrap();
        let options = endpoints["swarmlet-b"].driver_opts.as_ref().unwrap();
        assert_eq!(options["com.docker.network.endpoint.ifname"], "eth1");
        let address = endpoints["swarmlet-b"].ipam_config.clone().unwrap();
        assert_eq!(address.ipv4_address.as_deref(), Some("10.208.0.9"));
        assert_eq!(endpoints.len(), 1);
        let mount = host.mounts.unwrap().remove(0);
        assert_eq!(mount.target.as_deref(), Some(RESOLV_CONF));
    }

    #[test]
    fn a_service_can_bring_its_own_resolvers() {
        let check = |edit: fn(&mut ContainerSpec)| {
            let task = fake::task(5, |task| {
                task.networks = vec![network("a", 208)];
                edit(&mut task.spec.containers[0]);
            });
            assert_eq!(resolver_mount(&fake::scope("/tasks"), &task), None);
        };
        check(|container| {
            container.mounts = vec![swarmlet_core::model::Mount {
                kind: swarmlet_core::model::MountKind::Bind,
                source: "/etc/own".to_owned(),
                target: RESOLV_CONF.to_owned(),
                read_only: true,
                options: swarmlet_core::model::MountOptions::default(),
            }];
        });
        check(|container| {
            container.configs = vec![FileReference {
                target: RESOLV_CONF.to_owned(),
                ..FileReference::new("resolvers")
            }];
        });
    }

    #[test]
    fn containers_search_the_hosts_domains() {
        let host = "nameserver 10.0.0.2\nsearch ec2.internal example.com\noptions edns0\n";
        let expected = "nameserver 10.208.0.1\noptions ndots:0\nsearch ec2.internal example.com\n";
        let dns = DnsConfig::default();
        assert_eq!(configuration("10.208.0.1", &dns, host), expected);
    }

    #[test]
    fn a_service_can_have_other_domains_and_options() {
        let check = |servers: &[&str], search: &[&str], options: &[&str], expected: &str| {
            let texts = |list: &[&str]| list.iter().map(|&text| text.to_owned()).collect();
            let dns = DnsConfig {
                nameservers: servers.iter().map(|text| text.parse().unwrap()).collect(),
                search: texts(search),
                options: texts(options),
            };
            assert_eq!(configuration("R", &dns, "search host\n"), expected);
        };
        let own = "nameserver R\noptions ndots:0 use-vc\nsearch a b\n";
        check(&["10.0.0.2"], &["a", "b"], &["use-vc"], own);
        let none = "nameserver R\noptions ndots:2\n";
        check(&[], &["."], &["ndots:2"], none);
        let inside = "nameserver 127.0.0.1\nnameserver 1.1.1.1\noptions ndots:0\nsearch host\n";
        check(&["127.0.0.1", "1.1.1.1"], &[], &[], inside);
    }
}
