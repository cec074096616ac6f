//! Named volumes of container engines, and the node that has the data of each.
//!
//! The state records which node has the data of each named local volume. `apply` writes this when it assigns the first
//! task with the volume (`core/src/apply/volume.rs`), and accepts no later assignment to another node
//! (`core/src/rules/volume.rs`). The scheduler places tasks by the same rule, and explains what they wait for
//! (`core/src/tasks/scheduler/volumes.rs`). Only a user's command removes the record. `core/src/data/volumes/mod.rs` describes how
//! the reports of nodes complete it.

use std::collections::BTreeSet;

use serde::Serialize;

use super::container::TaskSpec;
use super::id::{NodeId, ServiceId};
use super::last_backup::LastBackup;
use super::mount::{Mount, MountKind};
use super::node::Node;
use super::service::{Service, ServiceSpec};
use super::task::Task;
use super::template::{Part, Placeholder, template};
use super::time::{Timestamp, Version};

/// A named local volume. Its data is on one node: the one that got the first task with the volume.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Volume {
    /// Its name in the container engine.
    pub name: String,
    /// Index of the last change.
    pub version: Version,
    /// When the first task with the volume was assigned to the node.
    pub created_at: Timestamp,
    /// The node that has the data.
    #[serde(rename = "NodeID")]
    pub node: NodeId,
    /// The last known host name of the node. Messages need it after the node was removed.
    pub hostname: String,
    /// Whether several nodes have a volume of this name, each with other data. Only tasks of format 1 were placed like
    /// this. Such a volume ties no task to a node, because moving its tasks together would leave data behind.
    #[serde(rename = "PerNode", skip_serializing_if = "std::ops::Not::not")]
    pub is_per_node: bool,
    /// The [identity](super::ReportedVolume::identity) of the volume with the data; `None` until the node has reported
    /// it. From then on, no task starts with another volume.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub identity: Option<String>,
    /// When its [data](Self::data) began, if that was not at `created_at`.
    #[serde(skip)]
    pub data_since: Option<Timestamp>,
    /// The latest stamp that was known when a user gave the volume another node after a restore of the cluster. Copies
    /// with such a stamp or an earlier one cause no doubt when they return.
    #[serde(skip)]
    pub outdated_until: Option<Timestamp>,
    /// `None` if its present data has had no backup since version 0.3.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_backup: Option<LastBackup>,
    /// Present while the clients of a service with a primary wait for a restore.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub incomplete: Option<IncompleteData>,
    /// Whether it was among the [empty volumes](super::PrimaryStatus::empty_volumes) of a service that has since been
    /// removed, or has lost its primary check. The next service with such a check takes the mark over.
    #[serde(rename = "PartialCopy", skip_serializing_if = "std::ops::Not::not")]
    pub is_partial_copy: bool,
    /// When it was [filled](Self::filled), if that was not at `created_at`.
    #[serde(skip)]
    pub filled_at: Option<Timestamp>,
    /// The identity of the copy that tasks used until its host was lost, and a restore gave the volume to another one.
    #[serde(skip)]
    pub abandoned_copy: Option<String>,
}

/// Says that the members of a service have only a part of their data, or none.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct IncompleteData {
    /// When the members were emptied, or the first load began.
    pub since: Timestamp,
    /// Whether a load has begun. Otherwise the members started empty after a lost cluster.
    #[serde(rename = "PartlyLoaded")]
    pub is_partly_loaded: bool,
    /// Where the data from before that load is.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub safety_dump: Option<String>,
}

impl Volume {
    /// The identity of a volume that was gone before its node could report it, or that a restored state doubts. No
    /// volume has it.
    pub const LOST: &str = "lost";

    /// Whether it has the identity [`LOST`](Self::LOST).
    pub(crate) fn is_lost(&self) -> bool {
        self.identity.as_deref() == Some(Self::LOST)
    }

    /// Names its data by the time at which that began. A move continues the data, and so does the restore of one of its
    /// backups. Starting empty, choosing an outdated copy and restoring anything else begin other data.
    #[must_use]
    pub fn data(&self) -> Timestamp {
        self.data_since.unwrap_or(self.created_at)
    }

    /// When its first task got it. A move keeps this time, but a member that is rebuilt gets a new one.
    #[must_use]
    pub fn filled(&self) -> Timestamp {
        self.filled_at.unwrap_or(self.created_at)
    }
}

impl Task {
    /// The names of its local volumes, sorted. It can only run where their data is.
    ///
    /// Tasks of global services have none: each node has a separate volume for them.
    #[must_use]
    pub fn volumes(&self) -> Vec<String> {
        self.volumes_that(is_local)
    }

    /// Those of its [volumes](Self::volumes) that have no driver options, so that their data is lost with them.
    #[must_use]
    pub fn plain_volumes(&self) -> Vec<String> {
        self.volumes_that(|mount| is_local(mount) && mount.options.volume.driver.is_plain())
    }

    /// All its mounts of named volumes, each with the name that it has on this node.
    pub(crate) fn volume_mounts(&self, node: &Node) -> Vec<(String, &Mount)> {
        let name = |mount: &Mount| -> Option<String> {
            let parts = template(&mount.source).ok()?.into_iter();
            let parts = parts.map(|part| match part {
                Part::Text(text) => text.into_owned(),
                Part::Placeholder(placeholder) => {
                    placeholder.value(self, &node.id, &node.description.hostname)
                }
                Part::Property(property) => {
                    property.value(&self.service_labels, &node.description.platform.arch)
                }
            });
            Some(parts.collect())
        };
        let mounts = self.spec.containers.iter().flat_map(|one| &one.mounts);
        mounts
            .filter(|mount| mount.kind == MountKind::Volume && !mount.source.is_empty())
            .filter_map(|mount| Some((name(mount)?, mount)))
            .collect()
    }

    fn volumes_that(&self, counts: fn(&Mount) -> bool) -> Vec<String> {
        if self.home.is_some() {
            return Vec::new();
        }
        names(&self.spec, counts, |placeholder| match placeholder {
            Placeholder::ServiceId => Some(self.service.to_string()),
            Placeholder::ServiceName => Some(self.service_name.clone()),
            Placeholder::TaskSlot => Some(self.slot.to_string()),
            _ => None,
        })
    }
}

impl Service {
    /// The names of the local volumes that all of its tasks share, sorted.
    #[must_use]
    pub fn shared_volumes(&self) -> Vec<String> {
        self.spec.shared_volumes(Some(&self.id))
    }

    /// Whether its tasks mount a local volume whenever they run. Without replicas, the volumes of all slots count.
    #[must_use]
    pub fn needs_volume(&self, name: &str) -> bool {
        let last = self.spec.mode.replicas().filter(|&replicas| replicas > 0);
        let mut slots = self
            .spec
            .slot_sources()
            .filter_map(|source| self.slot_of_volume(source, name));
        self.shared_volumes().iter().any(|shared| shared == name)
            || slots.any(|slot| last.is_none_or(|last| slot <= last))
    }

    /// The name that a mount's source gives in a slot.
    pub(crate) fn volume_of_slot(&self, source: &str, slot: u32) -> String {
        let parts = template(source).unwrap_or_default().into_iter();
        let parts = parts.map(|part| match part {
            Part::Text(text) => text.into_owned(),
            Part::Placeholder(Placeholder::ServiceId) => self.id.to_string(),
            Part::Placeholder(Placeholder::ServiceName) => self.spec.name.clone(),
            Part::Placeholder(_) => slot.to_string(),
            Part::Property(property) => property.source(),
        });
        parts.collect()
    }

    /// The slot in which one of the [slot sources](ServiceSpec::slot_sources) gives this name.
    pub(crate) fn slot_of_volume(&self, source: &str, name: &str) -> Option<u32> {
        let [first, second] = [1, 2].map(|slot| self.volume_of_slot(source, slot));
        let start = first
            .bytes()
            .zip(second.bytes())
            .position(|(one, other)| one != other)?;
        let mut slots = (start + 1..).map_while(|end| name.get(start..end)?.parse().ok());
        slots.find(|&slot| slot > 0 && self.volume_of_slot(source, slot) == name)
    }
}

impl ServiceSpec {
    /// The sources of the mounts that give each slot a local volume to write to.
    pub(crate) fn slot_sources(&self) -> impl Iterator<Item = &str> {
        let mounts = self
            .task
            .containers
            .iter()
            .flat_map(|container| &container.mounts);
        let mounts = mounts
            .filter(|mount| mount.is_written() && mount.is_per_slot() && mount.can_be_marked());
        BTreeSet::from_iter(mounts.map(|mount| mount.source.as_str())).into_iter()
    }

    /// The names of the local volumes that all tasks share, sorted. Names that contain the service's identifier are
    /// left out if it is not given.
    #[must_use]
    pub fn shared_volumes(&self, id: Option<&ServiceId>) -> Vec<String> {
        if self.mode.is_global() {
            return Vec::new();
        }
        names(&self.task, is_local, |placeholder| match placeholder {
            Placeholder::ServiceId => id.map(ToString::to_string),
            Placeholder::ServiceName => Some(self.name.clone()),
            _ => None,
        })
    }
}

/// The names of local volumes with their placeholders replaced. If a placeholder has no value, the volume is left out:
/// it belongs to a single task or to a single node, and no other task ever needs its data.
fn names(
    spec: &TaskSpec,
    counts: fn(&Mount) -> bool,
    value: impl Fn(Placeholder) -> Option<String>,
) -> Vec<String> {
    let name = |mount: &Mount| -> Option<String> {
        // Agents reject a name with an invalid placeholder, so no volume gets it.
        let parts = template(&mount.source).ok()?.into_iter();
        let parts = parts.map(|part| match part {
            Part::Text(text) => Some(text.into_owned()),
            Part::Placeholder(placeholder) => value(placeholder),
            Part::Property(_) => None,
        });
        parts.collect()
    };
    let mounts = spec.containers.iter().flat_map(|one| &one.mounts);
    let mut names: Vec<String> = mounts.filter(|one| counts(one)).filter_map(name).collect();
    names.sort();
    names.dedup();
    names
}

/// Whether a mount is a named volume whose data is on its node.
pub(crate) fn is_local(mount: &Mount) -> bool {
    mount.kind == MountKind::Volume
        && !mount.source.is_empty()
        && !mount.options.volume.driver.is_shared()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::ServiceMode;
    use crate::testing::{World, service_id, spec, volume};

    /// A service whose tasks mount a volume.
    fn service(edit: impl FnOnce(&mut ServiceSpec, &mut Mount)) -> World {
        let mut spec = spec("db", 2);
        let mut mount = volume("data");
        edit(&mut spec, &mut mount);
        spec.task.containers[0].mounts = vec![mount.clone(), mount];
        let mut world = World::new(1);
        world.create(1, spec);
        world.settle();
        world
    }

    /// Compares the volumes that all tasks share, and those of each task.
    #[track_caller]
    fn check(
        edit: impl FnOnce(&mut ServiceSpec, &mut Mount),
        shared: &[&str],
        of_tasks: [&[&str]; 2],
    ) {
        let world = service(edit);
        let service = world.state.service(&service_id(1)).unwrap();
        assert_eq!(service.shared_volumes(), shared);
        let tasks = world.state.tasks_of(&service.id);
        for (task, expected) in tasks.zip(of_tasks) {
            assert_eq!(task.volumes(), expected);
        }
    }

    #[test]
    fn local_volumes_have_names() {
        check(|_, _| {}, &["data"], [&["data"], &["data"]]);
        let none: [&[&str]; 2] = [&[], &[]];
        check(|_, mount| mount.source.clear(), &[], none);
        check(
            |_, mount| {
                mount.kind = MountKind::Bind;
                mount.source = "/srv".to_owned();
            },
            &[],
            none,
        );
        check(|spec, _| spec.mode = ServiceMode::Global {}, &[], none);
    }

    #[test]
    fn drivers_reach_the_data_from_every_node() {
        let none: [&[&str]; 2] = [&[], &[]];
        let driver = |name: &'static str| {
            move |_: &mut ServiceSpec, mount: &mut Mount| {
                mount.options.volume.driver.name = name.to_owned();
            }
        };
        check(driver("rexray"), &[], none);
        check(driver("local"), &["data"], [&["data"], &["data"]]);
        let options = |given: &'static [(&str, &str)]| {
            move |_: &mut ServiceSpec, mount: &mut Mount| {
                let options = &mut mount.options.volume.driver.options;
                let given = given.iter();
                options
                    .extend(given.map(|(name, value)| ((*name).to_owned(), (*value).to_owned())));
            }
        };
        check(options(&[("type", "nfs")]), &[], none);
        check(options(&[("device", "//10.0.0.9/data")]), &[], none);
        check(options(&[("device", "me@10.0.0.9:/data")]), &[], none);
        let directory = &[("type", "none"), ("o", "bind"), ("device", "/srv/data")];
        let both: [&[&str]; 2] = [&["data"], &["data"]];
        check(options(directory), &["data"], both);
        // Labels change nothing about the place of the data.
        check(
            |_, mount| {
                let labels = &mut mount.options.volume.labels;
                labels.insert("a".to_owned(), "b".to_owned());
            },
            &["data"],
            [&["data"], &["data"]],
        );
    }

    #[test]
    fn placeholders_give_each_slot_a_volume() {
        let named = |name: &'static str| {
            move |_: &mut ServiceSpec, mount: &mut Mount| mount.source = name.to_owned()
        };
        let slots: [&[&str]; 2] = [&["data-1"], &["data-2"]];
        check(named("data-{{.Task.Slot}}"), &[], slots);
        let both: [&[&str]; 2] = [&["db-data"], &["db-data"]];
        check(named("{{.Service.Name}}-data"), &["db-data"], both);
        let name = format!("{}-data", service_id(1));
        let both: [&[&str]; 2] = [&[&name], &[&name]];
        check(named("{{.Service.ID}}-data"), &[&name], both);
        // These belong to one task or one node.
        let none: [&[&str]; 2] = [&[], &[]];
        check(named("data-{{.Task.ID}}"), &[], none);
        check(named("data-{{.Node.Hostname}}"), &[], none);
    }
}
