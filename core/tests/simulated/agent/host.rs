//! The machine below an agent: what runs on it, and what its disk has.

use std::collections::BTreeMap;

use swarmlet_core::model::{ReportedVolume, Task, VolumeList};

/// It outlives its node if it leaves and joins again.
#[derive(Debug, Default)]
pub(crate) struct Host {
    pub(crate) name: String,
    pub(crate) is_off: bool,
    pub(crate) is_daemon_stopped: bool,
    pub(crate) is_engine_stopped: bool,
    pub(crate) is_disk_full: bool,
    /// The volumes of its engine. `None` where the scenario itself says which volumes a node reports.
    pub(crate) volumes: Option<BTreeMap<String, ReportedVolume>>,
}

impl Host {
    pub(crate) fn runs_daemon(&self) -> bool {
        !self.is_off && !self.is_daemon_stopped
    }

    pub(crate) fn free_bytes(&self) -> u64 {
        if self.is_disk_full { 0 } else { 1 << 34 }
    }

    /// Creates the volumes of a task that have no recorded identity, and checks the others.
    pub(super) fn create_container(&mut self, task: &Task) -> Result<(), String> {
        if self.is_disk_full {
            return Err("no space left on device".to_owned());
        }
        for name in task.plain_volumes() {
            let Some(volumes) = &self.volumes else { break };
            match (volumes.get(&name), task.volume_identities.get(&name)) {
                (None, None) => self.put_volume(&name, &format!("{}.{}", self.name, task.id)),
                (Some(_), None) => {}
                (Some(copy), Some(identity)) if copy.is(identity) => {}
                (_, Some(_)) => return Err(format!("volume {name} is not the recorded one")),
            }
        }
        Ok(())
    }

    /// Replaces the volume of this name, and thereby its stamp.
    pub(crate) fn put_volume(&mut self, name: &str, identity: &str) {
        let copy = ReportedVolume {
            name: name.to_owned(),
            identity: identity.to_owned(),
            ..ReportedVolume::default()
        };
        self.volumes
            .get_or_insert_default()
            .insert(name.to_owned(), copy);
    }

    pub(crate) fn volume_list(&self) -> VolumeList {
        let copies = self.volumes.iter().flat_map(BTreeMap::values);
        VolumeList {
            volumes: copies.cloned().collect(),
            ..VolumeList::default()
        }
    }
}
