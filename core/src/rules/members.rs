//! The volumes of a service with a primary, which are copies of the same data. `data/operations/members/mod.rs` has the
//! design.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use crate::model::{
    BackupMethod, Dump, IncompleteData, Node, NoticeKind, Operation, OperationPhase, Service, Task,
    Volume,
};
use crate::state::State;

/// The volumes that one mount gives to the slots of a service.
#[derive(Debug, Clone, Copy)]
pub struct MemberVolumes<'a> {
    state: &'a State,
    /// The service that writes to them.
    pub service: &'a Service,
    source: &'a str,
}

impl<'a> MemberVolumes<'a> {
    /// Those that include a volume, if their service has a primary. The volume needs no record.
    #[must_use]
    pub fn of(state: &'a State, name: &str) -> Option<Self> {
        Self::all(state).find(|members| members.contains(name))
    }

    pub(crate) fn all(state: &'a State) -> impl Iterator<Item = Self> {
        let services = state
            .services()
            .filter(|service| service.spec.has_primary());
        services.flat_map(move |service| Self::of_service(state, service))
    }

    pub(crate) fn of_service(state: &'a State, service: &'a Service) -> impl Iterator<Item = Self> {
        service.spec.slot_sources().map(move |source| Self {
            state,
            service,
            source,
        })
    }

    /// The database with which a volume starts empty after a lost cluster.
    #[must_use]
    pub fn emptied_with(state: &'a State, name: &str) -> Option<Self> {
        let mut databases = Self::all(state)
            .filter(|members| members.dump().is_some() || members.has_default_dump());
        databases.find(|database| database.emptied().any(|members| members.contains(name)))
    }

    /// The members' volumes, and those of their coordinator: a dependency whose volumes need no backup.
    pub(crate) fn emptied(self) -> impl Iterator<Item = Self> {
        let (state, dependencies) = (self.state, self.service.spec.depends_on.iter());
        let coordinators = dependencies
            .filter_map(move |dependency| state.service_named(&dependency.service))
            .flat_map(move |service| Self::of_service(state, service))
            .filter(|members| {
                members
                    .service
                    .spec
                    .skipped_sources()
                    .any(|source| source == members.source)
            });
        Self::of_service(state, self.service).chain(coordinators)
    }

    pub(crate) fn contains(self, name: &str) -> bool {
        self.slot(name).is_some()
    }

    /// Whether a volume's slot has a member, or lacks one. A member that was scaled down leaves its volume behind.
    pub(crate) fn has_member(self, name: &str) -> bool {
        let slots = member_slots(self.state, self.service);
        self.slot(name).is_some_and(|slot| slots.contains(&slot))
    }

    fn slot(self, name: &str) -> Option<u32> {
        self.service.slot_of_volume(self.source, name)
    }

    pub(crate) fn name(self, slot: u32) -> String {
        self.service.volume_of_slot(self.source, slot)
    }

    /// The name that all their backups have.
    #[must_use]
    pub fn backup_name(self) -> String {
        self.name(1)
    }

    /// The records of the slots in use, or of all slots while the service has no replicas.
    pub fn records(self) -> impl Iterator<Item = &'a Volume> {
        let last = self
            .service
            .spec
            .mode
            .replicas()
            .filter(|&replicas| replicas > 0);
        let slots = member_slots(self.state, self.service);
        let is_in_use = move |slot| last.is_none_or(|last| slot <= last) || slots.contains(&slot);
        self.state
            .volumes()
            .filter(move |volume| self.slot(&volume.name).is_some_and(&is_in_use))
    }

    /// The record that names their data and their last backup. The records agree after each backup and each restore.
    #[must_use]
    pub fn record(self) -> Option<&'a Volume> {
        self.records().min_by_key(|volume| precedence(volume))
    }

    /// The record from whose data a new member copies. Without one, other data begins.
    pub(crate) fn original(self) -> Option<&'a Volume> {
        let in_use = self
            .records()
            .filter(|volume| super::volume::user(self.state, volume).is_some());
        in_use.min_by_key(|volume| precedence(volume))
    }

    /// The dump with which the service marks them.
    #[must_use]
    pub fn dump(self) -> Option<Dump> {
        match self
            .service
            .spec
            .backup_marks()
            .find(|(source, _)| *source == self.source)?
            .1
        {
            BackupMethod::Dump(dump) => Some(dump),
            BackupMethod::Live | BackupMethod::Files => None,
        }
    }

    /// Whether they may have a dump without a mark. Their service has only one dump, so its other volumes need no backup.
    pub(crate) fn has_default_dump(self) -> bool {
        let spec = &self.service.spec;
        let is_skipped = |source: &str| spec.skipped_sources().any(|skipped| skipped == source);
        let mut sources = spec.slot_sources();
        self.service.has_default_backups
            && !spec.marks(self.source)
            && sources.all(|source| is_skipped(source) != (source == self.source))
    }

    /// Why clients must wait for a restore.
    #[must_use]
    pub fn incomplete(self) -> Option<&'a IncompleteData> {
        self.records().find_map(|volume| volume.incomplete.as_ref())
    }

    /// Leaves out what only the backup of the cluster says: members that have survived may have complete data by now.
    #[must_use]
    pub fn certainly_incomplete(self) -> Option<&'a IncompleteData> {
        let incarnation = self.state.cluster()?.incarnation;
        self.incomplete()
            .filter(|incomplete| incomplete.since.0 >= incarnation)
    }

    /// Whether a restored cluster has yet to load their dump.
    pub(crate) fn awaits_dump(self) -> bool {
        is_returning(self.state, &self.backup_name())
    }

    /// The operations on any of them, including those that ended recently.
    pub(crate) fn operations(self) -> impl Iterator<Item = &'a Operation> {
        let operations = self.state.operations();
        operations.filter(move |operation| operation.volumes.iter().any(|name| self.contains(name)))
    }
}

/// The slots that have a member, or lack one. Scaling down keeps the primary, so the numbers may have gaps.
pub(crate) fn member_slots(state: &State, service: &Service) -> BTreeSet<u32> {
    let members = state.tasks_of(&service.id).filter(|task| task.is_member());
    let mut slots: BTreeSet<u32> = members.map(|task| task.slot).collect();
    let replicas = service.spec.mode.replicas().unwrap_or_default();
    for slot in [service.primary.slot].into_iter().chain(1..=replicas) {
        if slot > 0 && slots.len() < replicas as usize {
            slots.insert(slot);
        }
    }
    slots
}

fn precedence(volume: &Volume) -> impl Ord + use<> {
    (
        Reverse(volume.last_backup.as_ref().map(|backup| backup.at)),
        volume.data(),
    )
}

/// The name under which the backups of a volume are stored.
#[must_use]
pub fn backup_name(state: &State, name: &str) -> String {
    MemberVolumes::of(state, name).map_or_else(|| name.to_owned(), MemberVolumes::backup_name)
}

/// The record that names the data and the last backup of a volume.
#[must_use]
pub fn backup_record<'a>(state: &'a State, name: &str) -> Option<&'a Volume> {
    MemberVolumes::of(state, name).map_or_else(|| state.volume(name), MemberVolumes::record)
}

pub(crate) fn is_returning(state: &State, name: &str) -> bool {
    let returning = state
        .cluster()
        .and_then(|cluster| cluster.returning.as_ref());
    returning.is_some_and(|returning| returning.volumes.iter().any(|lost| lost.name == name))
}

/// Whether a load still goes to the primary, and no other task has been the primary since clients were held.
pub(crate) fn keeps_primary(state: &State, load: &Operation) -> bool {
    let name = load.volumes.concat();
    MemberVolumes::of(state, &name).is_some_and(|members| {
        let primary = &members.service.primary;
        members.slot(&name) == Some(primary.slot)
            && (load.phase == OperationPhase::Preparing || primary.since <= Some(load.held_at))
    })
}

/// Why an operation must not stop the tasks of these volumes. A terminating host stops its member anyway.
pub(crate) fn hinders_stop(state: &State, volumes: &[String]) -> Option<String> {
    let node = |task: &Task| state.node(task.node.as_ref()?);
    let is_touched = |task: &Task| task.volumes().iter().any(|name| volumes.contains(name));
    let mut services = state
        .services()
        .filter(|service| service.spec.has_primary());
    services.find_map(|service| {
        let running = || {
            state.tasks_of(&service.id).filter(|task| {
                task.is_member() && task.has_started() && node(task).is_some_and(Node::is_ready)
            })
        };
        let stopped = running().find(|task| {
            is_touched(task) && node(task).and_then(Node::noticed) != Some(NoticeKind::Termination)
        })?;
        let name = &service.spec.name;
        if running().any(|task| task.slot != stopped.slot && is_touched(task)) {
            return Some(format!(
                "this would stop several members of service {name} at once: give each slot a separate volume"
            ));
        }
        let is_available = |task: &Task| {
            task.is_healthy() && state.hold_of(task).is_none() && !service.primary.is_copying(task)
        };
        let mut others = member_slots(state, service).into_iter().filter(|&slot| slot != stopped.slot);
        let slot = others.find(|&slot| !running().any(|task| task.slot == slot && is_available(task)))?;
        Some(format!(
            "this would stop {} while {name}.{slot} is not healthy: try again when all members are healthy in \
             `swarmlet service ps {name}`",
            stopped.name()
        ))
    })
}
