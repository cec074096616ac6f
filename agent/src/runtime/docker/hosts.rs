//! Writes `/etc/hosts` for a container in several networks, so that its host name leads to its published ports.
//!
//! The engine lists the host name once for each network, in random order, and programs bind the first address. It
//! forwards ports only to the [main network](Task::main_network). This file has the same entries, with the address in
//! that network first. An extra host could not do this: the default host name is known only after the creation.

use std::fs::{self, Permissions};
use std::net::Ipv4Addr;
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;

use bollard::models::{ContainerCreateBody, Mount, MountType};
use bollard::query_parameters::{InspectContainerOptions, InspectNetworkOptions};
use swarmlet_core::model::{ExtraHost, Task, TaskNetwork};

use super::{CALL_DEADLINE, DockerRuntime, label, network};
use crate::runtime::{RuntimeError, Scope};

const HOSTS: &str = "/etc/hosts";

/// What the engine writes first.
const LOOPBACK: &str = "127.0.0.1\tlocalhost\n::1\tlocalhost ip6-localhost ip6-loopback\nfe00::0\tip6-localnet\n\
                        ff00::0\tip6-mcastprefix\nff02::1\tip6-allnodes\nff02::2\tip6-allrouters\n";

/// The main network of a task that gets the file. One with a mount or a config at this path keeps that.
fn main_network(task: &Task) -> Option<&TaskNetwork> {
    let container = task.spec.container()?;
    let mounts = container.mounts.iter().map(|mount| &mount.target);
    let files = container.files().map(|(_, file)| &file.target);
    let has_own = mounts.chain(files).any(|target| target == HOSTS);
    let is_needed = task.networks.len() > 1 && task.spec.has_compose_defaults() && !has_own;
    task.main_network().filter(|_| is_needed)
}

/// Adds the file to the request for a container. It stays empty until [`DockerRuntime::fill_hosts`].
pub(super) fn mount(
    scope: &Scope,
    task: &Task,
    body: &mut ContainerCreateBody,
) -> Result<(), RuntimeError> {
    let Some(main) = main_network(task) else {
        return Ok(());
    };
    let source = write(scope, task, "")?;
    let labels = body.labels.get_or_insert_default();
    labels.insert(label::MAIN_NETWORK.to_owned(), network::name(main));
    let host = body.host_config.get_or_insert_default();
    host.mounts.get_or_insert_default().push(Mount {
        target: Some(HOSTS.to_owned()),
        source: Some(source.display().to_string()),
        typ: Some(MountType::BIND),
        read_only: host.readonly_rootfs,
        ..Mount::default()
    });
    Ok(())
}

impl DockerRuntime {
    /// Writes the entries for a container that was created, and has not started.
    pub(super) async fn fill_hosts(
        &self,
        scope: &Scope,
        task: &Task,
        id: &str,
    ) -> Result<(), RuntimeError> {
        let Some(main) = main_network(task) else {
            return Ok(());
        };
        let client = self.client(CALL_DEADLINE)?;
        let call = client.inspect_container(id, None::<InspectContainerOptions>);
        let found = self.call(CALL_DEADLINE, call).await?.value()?;
        let config = found.config.unwrap_or_default();
        let missing = || self.strange("a container without a host name");
        let mut hostname = config.hostname.ok_or_else(missing)?;
        if let Some(domain) = config.domainname.filter(|domain| !domain.is_empty()) {
            hostname = format!("{hostname}.{domain}");
        }
        let extra = found.host_config.and_then(|host| host.extra_hosts);
        let mut entries = Vec::new();
        for entry in extra.iter().flatten() {
            match entry.split_once(':') {
                Some((name, ExtraHost::GATEWAY)) => {
                    entries.push(format!("{}\t{name}\n", self.host_gateway().await?));
                }
                Some((name, address)) => entries.push(format!("{address}\t{name}\n")),
                None => {}
            }
        }
        let own = own_entries(&hostname, main, &task.networks);
        write(scope, task, &[LOOPBACK, &entries.concat(), &own].concat()).map(drop)
    }

    /// The address of the engine's default bridge. The API does not report the setting `host-gateway-ip`.
    async fn host_gateway(&self) -> Result<String, RuntimeError> {
        let client = self.client(CALL_DEADLINE)?;
        let call = client.inspect_network("bridge", None::<InspectNetworkOptions>);
        let found = self.call(CALL_DEADLINE, call).await?.value()?;
        let ranges = found.ipam.and_then(|ipam| ipam.config).unwrap_or_default();
        let gateway = ranges.into_iter().find_map(|range| {
            let given = range.gateway.filter(|gateway| !gateway.is_empty());
            // After its first start, the engine names only the range. The bridge then has the first address.
            given.or_else(|| {
                let base: Ipv4Addr = range.subnet?.split_once('/')?.0.parse().ok()?;
                Some(Ipv4Addr::from_bits(base.to_bits() | 1).to_string())
            })
        });
        gateway.ok_or_else(|| self.strange("a default network without an address"))
    }
}

/// The entries of the container itself. As with the engine, the first label of a long host name is a name too.
fn own_entries(hostname: &str, main: &TaskNetwork, all: &[TaskNetwork]) -> String {
    let names = match hostname.split_once('.') {
        Some((short, _)) => format!("{hostname} {short}"),
        None => hostname.to_owned(),
    };
    let others = all.iter().filter(|network| network.id != main.id);
    let entry = |network: &TaskNetwork| format!("{}\t{names}\n", network.address);
    [main].into_iter().chain(others).map(entry).collect()
}

/// The file is removed together with the task's directory.
fn write(scope: &Scope, task: &Task, text: &str) -> Result<PathBuf, RuntimeError> {
    let directory = scope.dir.join(task.id.as_str());
    let path = directory.join("hosts");
    let written = fs::create_dir_all(&directory)
        .and_then(|()| fs::write(&path, text))
        .and_then(|()| fs::set_permissions(&path, Permissions::from_mode(0o644)));
    match written {
        Ok(()) => Ok(path),
        Err(error) => Err(RuntimeError::Refused(format!(
            "cannot write {}: {error}",
            path.display()
        ))),
    }
}

#[cfg(test)]
mod tests {
    use swarmlet_core::model::{FileReference, NetworkId, TaskSpec};

    use super::*;
    use crate::runtime::docker::fake_engine::{self, http};
    use crate::worker::fake;

    /// A task in the networks `web`, `api` (internal) and `mail`.
    fn task() -> Task {
        let network = |(name, second): (&str, u8)| TaskNetwork {
            id: NetworkId::from_random(second.into()),
            name: name.to_owned(),
            subnet: format!("10.{second}.0.0/20").parse().unwrap(),
            internal: name == "api",
            mtu: None,
            address: [10, second, 0, 9].into(),
        };
        fake::task(5, |task| {
            task.spec.defaults = TaskSpec::COMPOSE_DEFAULTS;
            task.networks = [("web", 1), ("api", 2), ("mail", 3)].map(network).to_vec();
        })
    }

    #[tokio::test]
    async fn the_host_name_begins_with_the_address_that_gets_published_ports() {
        let answer = serde_json::json!({
            "Config": {"Hostname": "a", "Domainname": "example"},
            "HostConfig": {"ExtraHosts": ["six:::1", "here:host-gateway"]},
            "IPAM": {"Config": [{"Subnet": "172.17.0.0/16"}]},
        });
        let answer = move |_: &str| http(("200 OK", &answer.to_string()));
        let (runtime, _, directory) = fake_engine::runtime(answer);
        let (scope, task) = (fake::scope(directory.path()), task());
        let mut body = ContainerCreateBody::default();
        mount(&scope, &task, &mut body).unwrap();
        assert_eq!(body.labels.unwrap()[label::MAIN_NETWORK], "swarmlet-mail");
        runtime.fill_hosts(&scope, &task, "5e1f").await.unwrap();
        let mounted = body.host_config.unwrap().mounts.unwrap().remove(0);
        let text = fs::read_to_string(mounted.source.unwrap()).unwrap();
        let expected = "::1\tsix\n172.17.0.1\there\n\
                        10.3.0.9\ta.example a\n10.1.0.9\ta.example a\n10.2.0.9\ta.example a\n";
        assert_eq!(text.strip_prefix(LOOPBACK), Some(expected));
    }

    #[test]
    fn other_tasks_keep_the_file_that_they_had() {
        let edits: [fn(&mut Task); 3] = [
            |task| task.networks.truncate(1),
            |task| task.spec.defaults = 0,
            |task| {
                task.spec.containers[0].configs = vec![FileReference {
                    target: HOSTS.to_owned(),
                    ..FileReference::new("hosts")
                }];
            },
        ];
        for edit in edits {
            let mut task = task();
            edit(&mut task);
            assert_eq!(main_network(&task), None);
        }
    }
}
