//! Names the interfaces of a container, and sets their kernel parameters.
//!
//! From Docker 28, an engine numbers the interfaces in random order unless they have names, and accepts a parameter
//! such as `net.ipv4.conf.eth0.rp_filter` only as an option of the interface. Engines ignore the options that they do
//! not know, so all of them get the options.

use std::collections::HashMap;

use bollard::models::{ContainerCreateBody, EndpointSettings, NetworkingConfig};
use swarmlet_core::model::{EngineNetwork, Task};

use super::DockerRuntime;
use crate::runtime::RuntimeError;

const NAME_OPTION: &str = "com.docker.network.endpoint.ifname";
const SYSCTLS_OPTION: &str = "com.docker.network.endpoint.sysctls";

/// The first API with [`SYSCTLS_OPTION`], that of Docker 27.
const SYSCTLS_SINCE: (u32, u32) = (1, 46);

/// The driver options of the task's interface with this number.
pub(super) fn options(task: &Task, position: usize) -> HashMap<String, String> {
    let name = format!("eth{position}");
    let sysctls: Vec<String> = sysctls(task)
        .filter(|sysctl| sysctl.interface == name)
        .map(|sysctl| sysctl.setting)
        .collect();
    let sysctls = (!sysctls.is_empty()).then(|| (SYSCTLS_OPTION.to_owned(), sysctls.join(",")));
    let name = (NAME_OPTION.to_owned(), name);
    [name].into_iter().chain(sysctls).collect()
}

impl DockerRuntime {
    /// Leaves the parameters of interfaces to their [`options`], if the engine knows these.
    pub(super) async fn adapt_sysctls(
        &self,
        task: &Task,
        body: &mut ContainerCreateBody,
    ) -> Result<(), RuntimeError> {
        if sysctls(task).next().is_none() || self.versions().await?.0 < SYSCTLS_SINCE {
            return Ok(());
        }
        move_sysctls(task, body)
    }
}

fn move_sysctls(task: &Task, body: &mut ContainerCreateBody) -> Result<(), RuntimeError> {
    let has_network = task.spec.engine_network() != Some(EngineNetwork::None);
    let count = task.networks.len().max(has_network.into());
    let host = body.host_config.get_or_insert_default();
    for sysctl in sysctls(task) {
        let (name, interface) = (sysctl.name, sysctl.interface);
        if !(0..count).any(|position| interface == format!("eth{position}")) {
            return Err(RuntimeError::Rejected(format!(
                "sysctl {name} names no interface of the container: it has one for each network, starting with eth0"
            )));
        }
        host.sysctls.get_or_insert_default().remove(name);
    }
    if task.networks.is_empty() {
        let endpoint = EndpointSettings {
            driver_opts: Some(options(task, 0)),
            ..EndpointSettings::default()
        };
        let network = EngineNetwork::Bridge.name().to_owned();
        body.networking_config = Some(NetworkingConfig {
            endpoints_config: Some([(network, endpoint)].into()),
        });
    }
    Ok(())
}

/// A kernel parameter of one interface.
struct InterfaceSysctl<'a> {
    name: &'a str,
    interface: &'a str,
    /// The parameter and its value, as [`SYSCTLS_OPTION`] has them.
    setting: String,
}

fn sysctls(task: &Task) -> impl Iterator<Item = InterfaceSysctl<'_>> {
    let container = task.spec.container().into_iter();
    let all = container.flat_map(|container| &container.engine.sysctls);
    all.filter_map(|(name, value)| {
        let parts: Vec<&str> = name.splitn(5, ['.', '/']).collect();
        let ["net", family, group, interface, key] = parts[..] else {
            return None;
        };
        interface.starts_with("eth").then(|| InterfaceSysctl {
            name,
            interface,
            setting: format!("net.{family}.{group}.IFNAME.{key}={value}"),
        })
    })
}

#[cfg(test)]
mod tests {
    use super::super::create;
    use super::super::fake_engine::{self, http};
    use super::super::network::tests::network;
    use super::*;
    use crate::worker::fake;

    fn task(networks: u8, sysctls: &[&str]) -> Task {
        fake::task(5, |task| {
            task.networks = (0..networks).map(|number| network("a", number)).collect();
            let sysctls = sysctls.iter().map(|&name| (name.to_owned(), "1".into()));
            task.spec.containers[0].engine.sysctls = sysctls.collect();
        })
    }

    async fn adapted(api: &str, task: &Task) -> Result<ContainerCreateBody, RuntimeError> {
        let version = serde_json::json!({"ApiVersion": api}).to_string();
        let (runtime, _, _directory) = fake_engine::runtime(move |_| http(("200 OK", &version)));
        let mut body = create::body(&fake::scope("/tasks"), task, &[])?;
        runtime.adapt_sysctls(task, &mut body).await?;
        Ok(body)
    }

    #[tokio::test]
    async fn a_new_engine_gets_the_parameters_of_an_interface_only_as_its_options() {
        let names = [
            "net.ipv4.conf.all.rp_filter",
            "net.ipv4.conf.eth1.rp_filter",
            "net/ipv6/conf/eth1/mtu",
        ];
        let task = task(2, &names);
        for (api, kept) in [("1.45", &names[..]), ("1.46", &names[..1])] {
            let host = adapted(api, &task).await.unwrap().host_config.unwrap();
            let mut found = Vec::from_iter(host.sysctls.unwrap().into_keys());
            found.sort();
            assert_eq!(found, kept, "{api}");
        }
        assert!(!options(&task, 0).contains_key(SYSCTLS_OPTION));
        let settings = "net.ipv4.conf.IFNAME.rp_filter=1,net.ipv6.conf.IFNAME.mtu=1";
        assert_eq!(options(&task, 1)[SYSCTLS_OPTION], settings);
    }

    #[tokio::test]
    async fn a_task_without_networks_has_one_interface() {
        let body = adapted("1.51", &task(0, &["net.ipv4.conf.eth0.rp_filter"])).await;
        let endpoints = body.unwrap().networking_config.unwrap().endpoints_config;
        let options = endpoints.unwrap()["bridge"].driver_opts.clone().unwrap();
        assert_eq!(options[SYSCTLS_OPTION], "net.ipv4.conf.IFNAME.rp_filter=1");
        let second = adapted("1.51", &task(0, &["net.ipv4.conf.eth1.rp_filter"])).await;
        assert!(matches!(second, Err(RuntimeError::Rejected(text)) if text.contains("eth1")));
    }
}
