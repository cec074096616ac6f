//! Data that a task writes, and that a task on another node can reach at the same time.
//!
//! A named local volume ties its tasks to one node, whose agent lets them wait for each other. A network file system
//! ties them to none. Two databases on the same files would destroy them there as well.
//!
//! Such data needs two more rules. A task that must leave its node stops before its replacement starts, and an
//! unhealthy task counts as failed only once its container has stopped. A node that is down is waited for only while its
//! host answers (`core/src/tasks/scheduler/writers.rs`). In return, a node does not start such a task without evidence
//! that it has no successor (`core/src/nodes/local_start.rs`).

use super::container::TaskSpec;
use super::mode::ServiceMode;
use super::mount::{Mount, MountKind};
use super::service::{Service, ServiceSpec};
use super::settings::UpdateOrder;
use super::task::Task;
use super::template::{Part, Placeholder, template};
use super::volume::is_local;

/// Directories of a host that no other host shares. Tools mount its clock or the engine's socket from there.
const OF_THE_HOST: [&str; 7] = ["/dev", "/etc", "/proc", "/run", "/sys", "/tmp", "/var/run"];

impl Mount {
    /// Whether its container can write to a volume with a name, or to a path of the host.
    #[must_use]
    pub fn is_written(&self) -> bool {
        !self.read_only && self.kind != MountKind::Tmpfs && !self.source.is_empty()
    }

    /// Whether it is written, and is a named volume or a data directory of the host. People try databases in a directory
    /// below `/tmp`.
    #[must_use]
    pub fn is_written_data(&self) -> bool {
        self.is_written() && (!self.is_of_the_host() || self.source.starts_with("/tmp/"))
    }

    /// Whether each replica of a service has another source.
    #[must_use]
    pub fn is_per_slot(&self) -> bool {
        self.contains(|placeholder| {
            use Placeholder::{TaskId, TaskName, TaskSlot};
            matches!(placeholder, TaskSlot | TaskName | TaskId)
        })
    }

    /// Whether a task on another node may use the same data: the volume has a driver or options such as `type=nfs`, or
    /// the path may belong to a network file system.
    pub(super) fn may_be_shared(&self) -> bool {
        let is_everywhere = match self.kind {
            MountKind::Bind => !self.is_of_the_host(),
            MountKind::Volume => !is_local(self),
            MountKind::Tmpfs => false,
        };
        is_everywhere && !self.contains(Placeholder::is_of_task_or_node)
    }

    fn is_of_the_host(&self) -> bool {
        let is_inside = |directory: &&str| {
            let rest = self.source.strip_prefix(*directory);
            rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
        };
        self.kind == MountKind::Bind && OF_THE_HOST.iter().any(is_inside)
    }

    /// Its data, as messages name it.
    pub(crate) fn describe(&self) -> String {
        match self.kind {
            MountKind::Volume => format!("volume {}", self.source),
            MountKind::Bind | MountKind::Tmpfs => self.source.clone(),
        }
    }

    /// Whether its source or an option of its driver contains such a placeholder.
    pub(crate) fn contains(&self, wanted: fn(Placeholder) -> bool) -> bool {
        let options = self.options.volume.driver.options.values();
        let texts = options.chain([&self.source]);
        // Agents reject a text with an invalid placeholder.
        let mut parts = texts.flat_map(|text| template(text).unwrap_or_default());
        parts.any(|part| matches!(part, Part::Placeholder(found) if wanted(found)))
    }
}

impl TaskSpec {
    /// The paths of its node to which a task writes, and where another node may have no data. Paths that differ for each
    /// node or task are left out.
    pub fn written_paths(&self) -> impl Iterator<Item = &str> {
        let paths = self
            .shared_data()
            .filter(|mount| mount.kind == MountKind::Bind);
        paths.map(|mount| mount.source.as_str())
    }

    /// The mounts through which a task writes to named volumes and to data directories of its host.
    pub fn written_data(&self) -> impl Iterator<Item = &Mount> {
        let mounts = self.containers.iter().flat_map(|one| &one.mounts);
        mounts.filter(|mount| mount.is_written_data())
    }

    /// The mounts through which a task writes to data that a task on another node may use.
    fn shared_data(&self) -> impl Iterator<Item = &Mount> {
        let mounts = self.containers.iter().flat_map(|one| &one.mounts);
        mounts.filter(|mount| mount.is_written() && mount.may_be_shared())
    }

    /// Whether a task writes to data that its successor may use on another node.
    #[must_use]
    pub fn writes_shared_data(&self) -> bool {
        self.shared_data().next().is_some()
    }
}

impl Task {
    /// Names data on shared storage to which both tasks write, if there is any.
    pub(crate) fn data_shared_with(&self, other: &Self) -> Option<String> {
        let theirs = || other.spec.shared_data().map(|mount| other.storage(mount));
        let mut own = self.spec.shared_data();
        let mount = own.find(|mount| theirs().any(|place| place == self.storage(mount)))?;
        Some(self.expand(&mount.describe()))
    }

    /// Names the first data on shared storage to which it writes, for messages.
    pub(crate) fn shared_data_name(&self) -> String {
        self.data_shared_with(self).unwrap_or_default()
    }

    /// Names a volume or a data directory to which both tasks would write if they had the same node.
    pub(crate) fn data_written_with(&self, other: &Self) -> Option<String> {
        let is_theirs = |mount: &&Mount| {
            other.spec.written_data().any(|it| {
                // A volume that exists is used by its name, with the options that it was created with.
                other.expand(&it.source) == self.expand(&mount.source)
                    || (it.may_be_shared() && other.storage(it) == self.storage(mount))
            })
        };
        let mount = self.spec.written_data().find(is_theirs)?;
        Some(self.expand(&mount.describe()))
    }

    /// Where the data of a shared mount is. Volumes with different names may mount the same export.
    fn storage(&self, mount: &Mount) -> String {
        let device = mount.options.volume.driver.options.get("device");
        self.expand(device.unwrap_or(&mount.source).trim_end_matches('/'))
    }

    /// Replaces the placeholders that shared data may have.
    pub(super) fn expand(&self, text: &str) -> String {
        let parts = template(text).unwrap_or_default().into_iter();
        let parts = parts.map(|part| match part {
            Part::Text(text) => text.into_owned(),
            Part::Placeholder(Placeholder::ServiceId) => self.service.to_string(),
            Part::Placeholder(Placeholder::ServiceName) => self.service_name.clone(),
            Part::Placeholder(_) => self.place(),
            // Two nodes may have the same architecture.
            Part::Property(property) => property.source(),
        });
        parts.collect()
    }
}

impl ServiceSpec {
    /// A mount with data, local or shared, to which only one task writes unless an update overlaps two.
    pub(crate) fn exclusive_data(&self) -> Option<&Mount> {
        self.exclusive_mounts().next()
    }

    /// All mounts that only one task writes to at a time.
    pub(crate) fn exclusive_mounts(&self) -> impl Iterator<Item = &Mount> {
        let is_exclusive = |mount: &Mount| match self.mode {
            ServiceMode::Replicated { replicas } => {
                replicas == 1 || mount.contains(|found| found == Placeholder::TaskSlot)
            }
            ServiceMode::Global {} => mount.kind == MountKind::Bind || !mount.may_be_shared(),
            ServiceMode::ReplicatedJob { .. } | ServiceMode::GlobalJob {} => false,
        };
        let is_of_task = |found| matches!(found, Placeholder::TaskId | Placeholder::TaskName);
        let mounts = self.task.containers.iter().flat_map(|one| &one.mounts);
        let data = mounts.filter(|mount| mount.is_written() && !mount.is_of_the_host());
        data.filter(move |mount| is_exclusive(mount) && !mount.contains(is_of_task))
    }
}

impl Service {
    /// Whether the tasks of a slot must never run at the same time, not even on different nodes, because nobody else
    /// writes to their data. Services whose replicas share their data, and services that are updated start-first, allow
    /// several writers. A database is never updated start-first.
    #[must_use]
    pub fn has_one_writer(&self) -> bool {
        let ServiceMode::Replicated { replicas } = self.spec.mode else {
            return false;
        };
        let update = &self.spec.update;
        let may_overlap =
            update.order() == UpdateOrder::StartFirst || update.bounds(self.spec.mode, 1).is_some();
        let is_of_slot = |found| found == Placeholder::TaskSlot;
        let has_slot_directory = |mount: &Mount| {
            let mut servers = self.spec.database_servers().into_iter();
            servers.any(|server| {
                server.mount == mount
                    && template(server.directory).is_ok_and(|parts| {
                        parts.contains(&Part::Placeholder(Placeholder::TaskSlot))
                    })
            })
        };
        let mut data = self.spec.task.shared_data();
        // The last task of a service that is scaled to zero may still run.
        data.any(|mount| replicas <= 1 || mount.contains(is_of_slot) || has_slot_directory(mount))
            && (!may_overlap || self.spec.exclusive_database().is_some())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::ServiceSpec;
    use crate::testing::{World, service_id, spec, volume};

    fn nfs(name: &str) -> Mount {
        let mut mount = volume(name);
        let options = &mut mount.options.volume.driver.options;
        options.insert("type".to_owned(), "nfs".to_owned());
        mount
    }

    fn path(source: &str) -> Mount {
        Mount {
            kind: MountKind::Bind,
            ..volume(source)
        }
    }

    #[track_caller]
    fn check(expected: bool, mount: Mount, edit: impl FnOnce(&mut ServiceSpec)) {
        let mut spec = spec("db", 1);
        spec.task.containers[0].mounts = vec![mount];
        edit(&mut spec);
        let mut world = World::new(1);
        world.create(1, spec);
        let service = world.state.service(&service_id(1)).unwrap();
        assert_eq!(service.has_one_writer(), expected);
    }

    #[test]
    fn data_that_other_nodes_reach_has_one_writer() {
        check(true, nfs("data"), |_| {});
        check(true, path("/mnt/efs/db"), |_| {});
        // Its volume ties the task to a node.
        check(false, volume("data"), |_| {});
        for of_the_host in ["/var/run/docker.sock", "/etc/localtime", "/dev"] {
            check(false, path(of_the_host), |_| {});
        }
        check(true, path("/devices"), |_| {});
        let read_only = Mount {
            read_only: true,
            ..nfs("data")
        };
        check(false, read_only, |_| {});
    }

    #[test]
    fn several_writers_must_be_wanted() {
        let two = |spec: &mut ServiceSpec| spec.mode = ServiceMode::Replicated { replicas: 2 };
        check(false, nfs("uploads"), two);
        check(true, nfs("data-{{.Task.Slot}}"), two);
        check(true, nfs("data"), |spec| {
            two(spec);
            spec.task.containers[0].env = vec!["PGDATA=/data/{{.Task.Slot}}".to_owned()];
        });
        check(false, nfs("data-{{.Node.Hostname}}"), |_| {});
        check(false, nfs("data-{{.Task.ID}}"), |_| {});
        check(false, nfs("data"), |spec| {
            spec.update.order = Some(UpdateOrder::StartFirst);
        });
        check(true, nfs("data"), |spec| {
            spec.update.order = Some(UpdateOrder::StartFirst);
            spec.task.containers[0].image = "redis".to_owned();
        });
        check(false, nfs("data"), |spec| {
            spec.update.max_percent = Some(200);
        });
        check(false, nfs("data"), |spec| {
            spec.mode = ServiceMode::Global {};
        });
    }

    #[test]
    fn the_place_of_the_data_may_be_an_option() {
        let device = |place: &str| {
            let mut mount = nfs("data");
            let options = &mut mount.options.volume.driver.options;
            options.insert("device".to_owned(), format!(":/export/{place}"));
            mount
        };
        let two = |spec: &mut ServiceSpec| spec.mode = ServiceMode::Replicated { replicas: 2 };
        check(true, device("{{.Task.Slot}}"), two);
        check(false, device("all"), two);
    }
}
