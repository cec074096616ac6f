//! Services that share a local volume, although Docker Swarm runs them on different hosts.
//!
//! Each host then has a copy with different data. swarmlet keeps a volume on one host, so a service that is tied to
//! another host would never start.

use std::collections::BTreeSet;

use serde_json::Value;
use swarmlet_core::model::{Mount, MountKind};

use super::{Swarm, name_of, placement, volumes};
use crate::field::Input;

/// Services that must run on one host, because local volumes connect them.
#[derive(Default)]
pub(super) struct VolumeGroup {
    pub(super) services: BTreeSet<String>,
    /// All local volumes of these services.
    pub(super) volumes: BTreeSet<String>,
    /// The hosts on which they write data now, or that their constraints name.
    hosts: BTreeSet<String>,
    /// The hosts that their constraints name.
    required_hosts: BTreeSet<String>,
    /// The hosts of the services with any constraint. Other hosts may not satisfy it.
    preferred_hosts: BTreeSet<String>,
}

impl VolumeGroup {
    /// The groups of several services that are on more than one host.
    pub(super) fn find_split(services: &[&Value], swarm: &Swarm<'_>) -> Vec<Self> {
        let mut groups: Vec<Self> = Vec::new();
        for service in services
            .iter()
            .filter(|service| !placement::is_global(service))
        {
            let mut group = Self::of_service(service, swarm);
            let own = group.volumes.clone();
            for other in groups.extract_if(.., |other| !other.volumes.is_disjoint(&own)) {
                group.services.extend(other.services);
                group.volumes.extend(other.volumes);
                group.hosts.extend(other.hosts);
                group.required_hosts.extend(other.required_hosts);
                group.preferred_hosts.extend(other.preferred_hosts);
            }
            groups.push(group);
        }
        groups.retain(|group| group.services.len() > 1 && group.hosts.len() > 1);
        groups
    }

    fn of_service(service: &Value, swarm: &Swarm<'_>) -> Self {
        let task = Input::new(service["Spec"]["TaskTemplate"].clone());
        let running = || {
            let tasks = swarm.running_tasks(service);
            tasks.filter_map(|task| swarm.hostname(&task["NodeID"]).map(str::to_owned))
        };
        let mut group = Self::default();
        group.services.insert(name_of(service).to_owned());
        for field in task.root().get("ContainerSpec/Mounts").items() {
            let Some(mount) = volumes::read(&field, service) else {
                continue;
            };
            if mount.is_written_data() {
                group.hosts.extend(running());
            }
            if has_fixed_volume_name(&mount) && volumes::is_local(&field) {
                group.volumes.insert(mount.source);
            }
        }
        for constraint in task.root().get("Placement/Constraints").texts() {
            let required = match constraint.replace(' ', "").split_once("==") {
                Some(("node.hostname", host)) => Some(host.to_owned()),
                Some(("node.id", id)) => swarm.hostname(&id.into()).map(str::to_owned),
                _ => None,
            };
            group.hosts.extend(required.clone());
            group.required_hosts.extend(required);
            group.preferred_hosts.extend(running());
        }
        group
    }

    /// The host on which all services of the group will run.
    pub(super) fn host(&self) -> &str {
        let choices = [&self.required_hosts, &self.preferred_hosts, &self.hosts];
        choices
            .into_iter()
            .flatten()
            .next()
            .map_or("", String::as_str)
    }

    pub(super) fn warning(&self) -> String {
        let (services, volumes, hosts) = (
            listed(&self.services),
            listed(&self.volumes),
            listed(&self.hosts),
        );
        let host = self.host();
        format!(
            "services {services} share local volumes, but run on {hosts}, so the copies differ. All of them must now \
             run on {host}: check that their other constraints allow it. Before the first deployment, stop the old \
             services, and merge their volumes ({volumes}) and any bind mounts on {host}"
        )
    }

    pub(super) fn note(&self) -> String {
        let host = self.host();
        let commands = self
            .volumes
            .iter()
            .map(|volume| format!("\n  swarmlet volume use {volume} {host}"));
        format!(
            "if the first deployment finds several copies of these volumes, merge them on {host}, and then choose that \
             copy:{}",
            String::from_iter(commands)
        )
    }

    /// The error for constraints of the old services that contradict each other.
    pub(super) fn mistake(&self) -> Option<String> {
        (self.required_hosts.len() > 1).then(|| format!(
            "services {} share local volumes, but their constraints name the hosts {}: name one host, or give each \
             service a separate volume",
            listed(&self.services), listed(&self.required_hosts)
        ))
    }
}

fn has_fixed_volume_name(mount: &Mount) -> bool {
    mount.kind == MountKind::Volume && !mount.source.is_empty() && !mount.source.contains("{{")
}

fn listed(names: &BTreeSet<String>) -> String {
    Vec::from_iter(names.iter().map(String::as_str)).join(", ")
}
