//! One database directory has one server. This watch looks at the containers, and does not ask the cluster what a server is.

use std::collections::BTreeMap;

use swarmlet_core::model::{MountKind, OneOff, TaskState};

use super::{Breach, Sight, Watch};

/// A container with a mount here runs PostgreSQL, unless it is a step or a `run` with a command.
pub(in crate::mixed) const DATA_DIRECTORY: &str = "/var/lib/postgresql/data";

pub(in crate::mixed) const ONE_SERVER: &str = "a database directory has one server";

pub(super) struct OneServer;

impl Watch for OneServer {
    fn look(&mut self, sight: &Sight<'_>, breaches: &mut Vec<Breach>) {
        let mut servers = BTreeMap::new();
        for (task, state) in sight.simulation.containers() {
            let container = &task.spec.containers[0];
            let is_server = container
                .labels
                .get(OneOff::LABEL)
                .is_none_or(|kind| kind == OneOff::SOLE_RUN);
            let mount = container
                .mounts
                .iter()
                .find(|mount| mount.target == DATA_DIRECTORY);
            let Some(mount) = mount
                .filter(|_| is_server && matches!(state, TaskState::Starting | TaskState::Running))
            else {
                continue;
            };
            // All hosts have the same paths.
            let directory = match (
                mount.kind,
                mount.options.volume.driver.options.get("device"),
            ) {
                (MountKind::Volume, None) => {
                    format!("{} on {}", mount.source, task.node.as_ref().unwrap())
                }
                (_, device) => device.unwrap_or(&mount.source).clone(),
            };
            let directory = directory.replace("{{.Task.Slot}}", &task.slot.to_string());
            if let Some(other) = servers.insert(directory.clone(), task.name()) {
                breaches.push(Breach::new(
                    ONE_SERVER,
                    format!("{other} and {} run on {directory}", task.name()),
                ));
            }
        }
    }
}
