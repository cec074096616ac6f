//! Volumes: `volume ls` and `volume inspect`.

use std::collections::BTreeSet;
use std::fmt;
use std::time::Duration;

use serde::Serialize;
use serde_json::{Value, json};
use swarmlet_core::model::{
    Availability, Node, NodeId, NodeState, OperationKind, RestorableRange, Service, Task,
    Timestamp, Volume, WalStatus,
};
use swarmlet_core::state::State;
use swarmlet_core::volumes::{Presence, is_recorded, presence};
use swarmlet_core::wal::backup_name_among;

use super::{Row, ago, bytes};

/// The objects that say who uses a volume, and whether its node is there.
pub(crate) struct VolumeUsers {
    pub(crate) services: Vec<Service>,
    pub(crate) tasks: Vec<Task>,
    /// The nodes, the records of volumes, and the volumes that nodes have reported.
    pub(crate) state: State,
    /// The notes about continuous backups.
    pub(crate) wal: Vec<WalStatus>,
    /// How scheduled backups treat the volumes.
    pub(crate) planned: Vec<swarmlet_proto::v1::PlannedBackup>,
    pub(crate) now: Timestamp,
}

/// A volume with its users.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct ShownVolume {
    #[serde(flatten)]
    pub(crate) volume: Volume,
    /// `in use`, `unused`, `moving`, `missing`, `replaced` and the like, or what is wrong with the node, such as `node down`.
    pub(crate) state: String,
    /// Names of the services that use the volume.
    pub(crate) services: BTreeSet<String>,
    /// Names of the tasks that may have the volume mounted.
    tasks: BTreeSet<String>,
    /// Host names of the nodes with a volume of this name that tasks do not use.
    other_copies: BTreeSet<String>,
    /// `None` if the cluster knows no backup of this data.
    last_backup_age_seconds: Option<u64>,
    /// How scheduled backups store it, such as `live`; or `unprotected`.
    #[serde(skip_serializing_if = "Option::is_none")]
    backup_method: Option<String>,
    /// The times that its continuous backup can restore.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    restorable: Vec<RestorableRange>,
    #[serde(skip)]
    has_continuous_backup: bool,
}

impl VolumeUsers {
    pub(crate) fn shown(&self, mut volume: Volume) -> ShownVolume {
        let node = self.state.node(&volume.node);
        if let Some(node) = node {
            volume.hostname.clone_from(&node.description.hostname);
        }
        let mounts = |task: &&Task| task.is_live() && task.volumes().contains(&volume.name);
        let waiting_or_placed = self.tasks.iter().filter(mounts);
        let of_tasks = waiting_or_placed
            .clone()
            .map(|task| task.service_name.clone());
        let shares = |service: &&Service| service.needs_volume(&volume.name);
        let services = self.services.iter().filter(shares);
        let services = services.map(|service| service.spec.name.clone());
        let services: BTreeSet<String> = services.chain(of_tasks).collect();
        let has_data = |node: &NodeId| volume.is_per_node || *node == volume.node;
        let placed = waiting_or_placed.filter(|task| task.node.as_ref().is_some_and(has_data));
        let tasks: BTreeSet<String> = placed.map(Task::name).collect();
        let copies = self.state.copies_of(&volume.name);
        let others = copies.filter(|(node, copy)| !is_recorded(&self.state, &node.id, copy));
        let other_copies = others
            .map(|(node, _)| node.description.hostname.clone())
            .collect();
        let operation = self.state.operation_on(&volume.name).map(|it| it.kind);

        let word = match (operation, presence(&self.state, &volume)) {
            _ if volume.is_per_node => "on several nodes",
            (Some(OperationKind::Backup), _) => "backing up",
            (Some(OperationKind::Restore), _) => "restoring",
            (Some(OperationKind::Move), _) => "moving",
            (Some(OperationKind::Load), _) => "loading",
            (Some(OperationKind::Verify), _) => "verifying",
            (None, _) if swarmlet_core::volumes::is_in_doubt(&self.state, &volume) => "in doubt",
            (None, _) if self.is_being_loaded(&volume) => "loading",
            (None, Presence::Present) if volume.incomplete.is_some() => "incomplete",
            (None, Presence::Missing) => "missing",

            (None, Presence::Replaced) => "replaced",
            (None, Presence::Unknown | Presence::Present) => state(node, services.is_empty()),
        };
        let backup = volume.last_backup.as_ref();
        let name = backup_name_among(&self.services, &volume.name);
        let wal = self.wal.iter().find(|status| status.volume == name);
        let planned = self.planned.iter().find(|planned| planned.volume == name);
        ShownVolume {
            backup_method: planned.map(|planned| planned.method.clone()),
            restorable: wal.map(|status| status.ranges.clone()).unwrap_or_default(),
            has_continuous_backup: wal.is_some(),
            last_backup_age_seconds: backup.map(|it| self.now.since(it.at).as_secs()),
            state: word.to_owned(),
            other_copies,
            services,
            tasks,
            volume,
        }
    }

    /// Whether a volume is incomplete only because a restore still loads the primary of its service.
    fn is_being_loaded(&self, volume: &Volume) -> bool {
        let loads = self
            .state
            .operations()
            .filter(|operation| operation.is_active());
        let mut loaded = loads
            .flat_map(|load| &load.volumes)
            .filter_map(|name| self.state.volume(name));
        volume.incomplete.is_some() && loaded.any(|other| other.incomplete == volume.incomplete)
    }
}

fn state(node: Option<&Node>, is_unused: bool) -> &'static str {
    match node.map(|node| (node.status.state, node.spec.availability)) {
        None => "node removed",
        Some((NodeState::Down, _)) => "node down",
        Some((NodeState::Unknown, _)) => "node unreachable",
        Some((NodeState::Ready, Availability::Drain)) => "node drained",
        Some(_) if is_unused => "unused",
        Some(_) => "in use",
    }
}

impl ShownVolume {
    pub(crate) fn name(&self) -> &str {
        &self.volume.name
    }

    fn backup_age(&self) -> String {
        let age = self.last_backup_age_seconds.map(Duration::from_secs);
        age.map(|age| ago(age) + " ago").unwrap_or_default()
    }

    /// The newest range of times that can all be restored; empty without a continuous backup.
    pub(crate) fn restorable(&self) -> String {
        match self.restorable.split_last() {
            None if self.has_continuous_backup => "no base yet".to_owned(),
            None => String::new(),
            Some((last, [])) => format!("{} to {}", last.from, last.to),
            Some((last, earlier)) => {
                let is_cut = earlier.len() + 1 >= swarmlet_core::wal::MAX_RANGES;
                let at_least = if is_cut { "at least " } else { "" };
                format!(
                    "{} to {}, and {at_least}{}",
                    last.from,
                    last.to,
                    super::counted(earlier.len(), "earlier range")
                )
            }
        }
    }

    /// Whether the data is on the node with this host name or identifier.
    pub(crate) fn is_on(&self, node: &str) -> bool {
        self.volume.hostname == node || self.volume.node.as_str() == node
    }
}

impl Row for ShownVolume {
    const HEADERS: &'static [&'static str] = &[
        "NAME",
        "NODE",
        "SERVICES",
        "STATE",
        "OTHER COPIES",
        "LAST BACKUP",
    ];
    const OPTIONAL: &'static [&'static str] = &["LastBackup", "BackupMethod", "Restorable"];
    const EXTRA_HEADERS: &'static [&'static str] = &["RESTORABLE"];
    const TITLES: &'static [(&'static str, &'static str)] = &[("Name", "VOLUME NAME")];

    fn cells(&self) -> Vec<String> {
        let mut cells = vec![
            self.volume.name.clone(),
            self.volume.hostname.clone(),
            joined(&self.services),
            self.state.clone(),
            joined(&self.other_copies),
            match self.backup_method.as_deref() {
                Some(method @ "unprotected") => method.to_owned(),
                _ => self.backup_age(),
            },
        ];
        cells.extend(Some(self.restorable()).filter(|times| !times.is_empty()));
        cells
    }

    fn id(&self) -> &str {
        self.name()
    }

    fn docker_fields(&self) -> Option<Value> {
        Some(json!({"Name": self.name(), "Driver": "local", "Scope": "local"}))
    }
}

fn joined(names: &BTreeSet<String>) -> String {
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    names.join(", ")
}

impl fmt::Display for ShownVolume {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let or_none = |names: &BTreeSet<String>| match names.is_empty() {
            true => "none".to_owned(),
            false => joined(names),
        };
        let backup = self.volume.last_backup.as_ref().map(|it| {
            let place = if it.location.is_empty() {
                "a file"
            } else {
                &it.location
            };
            format!("{}, {} in {place}", self.backup_age(), bytes(it.bytes))
        });
        let lines = [
            format!("Name:      {}", self.volume.name),
            format!("Node:      {}", self.volume.hostname),
            format!("Created:   {}", self.volume.created_at),
            format!("State:     {}", self.state),
            format!("Services:  {}", or_none(&self.services)),
            format!("Tasks:     {}", or_none(&self.tasks)),
            format!("Also on:   {}", or_none(&self.other_copies)),
            format!("Backup:    {}", backup.as_deref().unwrap_or("none known")),
        ];
        let ranges = self
            .restorable
            .iter()
            .map(|range| format!("WAL:       {} to {}", range.from, range.to));
        lines
            .into_iter()
            .chain(
                self.backup_method
                    .iter()
                    .map(|method| format!("Schedule:  {method}")),
            )
            .chain(ranges)
            .try_for_each(|text| f.write_str(&super::line(&text)))
    }
}

#[cfg(test)]
mod tests {
    use swarmlet_core::model::{
        LastBackup, Mount, MountKind, MountOptions, Operation, OperationId, Role, TaskState,
        Version,
    };
    use swarmlet_core::operations::Plan;

    use super::*;
    use crate::output::samples::{node, service, task};
    use crate::output::{Style, list};

    /// `db` has a running task on `host1`, and `dump` has no task. Both mount `data`.
    fn users(edit: impl FnOnce(&mut Node)) -> VolumeUsers {
        let mut host = node(1, "host1", Role::Worker);
        let mount = Mount {
            kind: MountKind::Volume,
            source: "data".to_owned(),
            target: "/data".to_owned(),
            read_only: false,
            options: MountOptions::default(),
        };
        let [mut db, mut dump] = [service(1, "db", 1), service(2, "dump", 0)];
        for service in [&mut db, &mut dump] {
            service.spec.task.containers[0].mounts = vec![mount.clone()];
        }
        let mut running = task(&db, 1, 1, TaskState::Running);
        running.node = Some(host.id.clone());
        edit(&mut host);
        VolumeUsers {
            wal: Vec::new(),
            planned: Vec::new(),
            services: vec![db, dump, service(3, "web", 2)],
            tasks: vec![running],
            now: Timestamp(7_201_000),
            state: State::restore(
                Version(7),
                None,
                vec![host],
                Vec::new(),
                Vec::new(),
                Vec::new(),
            ),
        }
    }

    fn volume(name: &str, node_number: u128) -> Volume {
        Volume {
            name: name.to_owned(),
            version: Version(7),
            created_at: Timestamp(0),
            node: NodeId::from_random(node_number << 100),
            hostname: "old-name".to_owned(),
            is_per_node: false,
            data_since: None,
            outdated_until: None,
            incomplete: None,
            is_partial_copy: false,
            filled_at: None,
            abandoned_copy: None,
            last_backup: None,
            identity: None,
        }
    }

    #[test]
    fn volumes_are_listed_with_their_users() {
        let users = users(|_| {});
        let rows = [("data", 1), ("logs", 1), ("lost", 2)];
        let rows = rows.map(|(name, node)| users.shown(volume(name, node)));
        assert_eq!(
            list(&rows, Style::Table).unwrap(),
            "NAME   NODE       SERVICES   STATE          OTHER COPIES   LAST BACKUP\n\
             data   host1      db, dump   in use\n\
             logs   host1                 unused\n\
             lost   old-name              node removed\n"
        );
        assert_eq!(list(&rows, Style::Ids).unwrap(), "data\nlogs\nlost\n");
        assert_eq!(
            rows[0].to_string(),
            "Name:      data\nNode:      host1\nCreated:   1970-01-01T00:00:00.000Z\nState:     in use\n\
             Services:  db, dump\nTasks:     db.1\nAlso on:   none\nBackup:    none known\n"
        );
    }

    #[test]
    fn a_volume_whose_tasks_are_stopped_for_a_move_is_not_unused() {
        let mut users = users(|_| {});
        users.tasks.clear();
        let plan = Plan {
            kind: OperationKind::Move,
            volumes: vec!["data".to_owned()],
            source: None,
            target: None,
        };
        let operation = plan.operation(OperationId::from_random(1), Operation::MAX_STOP);
        users.state = users.state.with_operations(vec![operation]);
        assert_eq!(users.shown(volume("data", 1)).state, "moving");
        assert_eq!(users.shown(volume("logs", 1)).state, "unused");
    }

    #[test]
    fn a_volume_is_in_use_while_its_service_has_no_task() {
        let mut users = users(|_| {});
        users.tasks.clear();
        assert_eq!(users.shown(volume("data", 1)).state, "in use");
        for service in &mut users.services[..2] {
            service.spec.task.containers[0].mounts[0].source =
                "{{.Service.Name}}-{{.Task.Slot}}".to_owned();
        }
        let states = ["db-1", "db-2", "dump-2"].map(|name| users.shown(volume(name, 1)).state);
        assert_eq!(states, ["in use", "unused", "in use"]);
    }

    #[test]
    fn the_age_of_the_last_backup_is_shown() {
        let mut data = volume("data", 1);
        data.last_backup = Some(LastBackup {
            at: Timestamp(1000),
            location: "s3://shop/data.backup".to_owned(),
            bytes: 20,
            ..LastBackup::default()
        });
        let shown = users(|_| {}).shown(data);
        assert_eq!(shown.cells()[5], "2 hours ago");
        let line = "Backup:    2 hours ago, 20B in s3://shop/data.backup\n";
        assert!(shown.to_string().ends_with(line), "{shown}");
        let json = serde_json::to_value(&shown).unwrap();
        assert_eq!(json["LastBackupAgeSeconds"], 7200);
        assert_eq!(json["LastBackup"]["Bytes"], 20);
    }

    #[test]
    fn the_state_names_what_is_wrong_with_the_node() {
        let check = |edit: fn(&mut Node), expected: &str| {
            assert_eq!(users(edit).shown(volume("data", 1)).state, expected);
        };
        check(|node| node.status.state = NodeState::Down, "node down");
        check(
            |node| node.status.state = NodeState::Unknown,
            "node unreachable",
        );
        check(
            |node| node.spec.availability = Availability::Drain,
            "node drained",
        );
    }
}
