//! The *loader*: the task in which a dump becomes files, for a restore or a verification.
//!
//! ```text
//! dump on the node ─▶ hold ─▶ loader starts ─▶ it listens ─▶ load ─▶ loader stops ─▶ install, as for files
//!    (verified)   (restore)   (scratch volume)                                       (a verification ends before)
//! ```
//!
//! The loader is a one-off job with the identifier of its operation. It has the service's container that mounts the
//! volume, and an empty scratch volume in its place. `manager/src/volumes/loading.rs` creates and removes it. It does so
//! twice if a PostgreSQL server must first start with the libraries that the dump names.
//!
//! # Invariants
//!
//! - No client reaches it: it has no network, and shares no directory for sockets.
//! - It never has the real volume, and only reads other data, so a failure needs no undo.
//! - The real tasks never have half-loaded data.
//! - It is removed with its operation, and the operation's clean-up then removes the scratch volumes.
//! - In a verification, it has no other volume and no path of the host.
//!
//! # Failures
//!
//! | event | effect |
//! |---|---|
//! | it finds no place or image, or ends; the load fails, or [leaves next to nothing](super::remains) | the operation fails with the reason, and the tasks start as before |
//! | the client, the driver or the node fails | as for any operation before `Installing` |
//! | the service is updated | the loader continues; the new tasks wait for the volume |
//! | the service is removed | so is the loader, and the operation fails |

use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::time::Duration;

use super::Refused;
use crate::model::{
    Attachment, BackupMethod, Constraint, ContainerSpec, Dump, EngineNetwork, ExtraHost, Mount,
    MountKind, OneOff, OneOffCommand, Operation, OperationId, OperationKind, Service, ServiceId,
    ServiceMode, ServiceSpec, Task, TaskState, Timestamp, VolumeDriver, path_below,
};
use crate::one_off::inherit::{self, bind_slot};
use crate::state::State;
use crate::volumes::{Presence, presence};

/// How long a loader may wait for its place. The tasks of the volume have just stopped, or a layer is on its way.
const PLACE_WITHIN: Duration = Duration::from_secs(60);

/// How long it may pull its image.
const START_WITHIN: Duration = Duration::from_secs(30 * 60);

/// Where programs keep sockets and logs. They must write there, and a shared socket would lead clients to the loader.
const NO_DATA: [&str; 4] = ["/run", "/var/run", "/tmp", "/var/log"];

/// The container that loads the dumps of a volume.
#[derive(Debug, Clone)]
pub struct Loader {
    /// Its service, reduced to this container. Placeholders for the service and the slot are replaced.
    pub(super) parent: Service,
    volume: String,
    slot: u64,
}

impl Loader {
    /// Finds the container that writes to a volume. `dumped_by` is the service that made the dump, if that is known.
    ///
    /// # Errors
    /// No service, or more than one, could be meant.
    pub fn of(state: &State, name: &str, dumped_by: Option<&str>) -> Result<Self, Refused> {
        let services = state.services();
        let services = services.filter(|it| !it.removing && it.spec.one_off.is_none());
        let services = services.filter(|it| !it.spec.mode.is_global());
        let mut found: Vec<Self> = services
            .filter_map(|service| Self::of_service(state, service, name))
            .collect();
        let rank = |it: &Self| {
            let spec = &it.parent.spec;
            let is_idle = spec.mode == ServiceMode::Replicated { replicas: 0 };
            let has_dumped = dumped_by == Some(&spec.name);
            (has_dumped, !spec.mode.is_job(), !is_idle)
        };
        let best = found.iter().map(rank).max();
        found.retain(|it| Some(rank(it)) == best);
        if found.len() > 1 {
            let names: Vec<&str> = found.iter().map(Self::service).collect();
            return Err(Refused(format!(
                "several services could load a dump of volume {name} ({}): mount it read-only in all but one",
                names.join(", ")
            )));
        }
        found.pop().ok_or_else(|| {
            Refused(format!(
                "this backup is a dump, and no service writes to a volume {name}: check the name, or deploy its service \
                 with 0 replicas first"
            ))
        })
    }

    fn of_service(state: &State, service: &Service, name: &str) -> Option<Self> {
        // After a failed update, the service's own specification may be the rejected one.
        let tasks = state.tasks_of(&service.id).filter(|it| it.is_member());
        let tasks = tasks.filter(|task| task.volumes().iter().any(|it| it == name));
        let task = tasks.max_by_key(|it| (it.status.state == TaskState::Running, it.created_at));
        let spec = task.map_or(&service.spec.task, |task| &task.spec);
        let numbers = name.split(|c: char| !c.is_ascii_digit());
        let numbers = numbers.filter_map(|digits| digits.parse().ok());
        let slots = task.map(|it| u64::from(it.slot)).into_iter().chain([1]);
        slots.chain(numbers).find_map(|slot| {
            let container = spec.containers.iter().find_map(|container| {
                let mut container = container.clone();
                inherit::edit_templates(&mut container, |it| bind_slot(it, service, slot));
                let is_written = |it: &Mount| it.source == name && it.is_written();
                container.mounts.iter().any(is_written).then_some(container)
            })?;
            let mut parent = service.clone();
            parent.spec.task = spec.only(&container).into();
            Some(Self {
                parent,
                volume: name.to_owned(),
                slot,
            })
        })
    }

    /// The name of its service.
    #[must_use]
    pub fn service(&self) -> &str {
        &self.parent.spec.name
    }

    /// The container that writes to the volume.
    #[must_use]
    pub fn container(&self) -> &ContainerSpec {
        &self.parent.spec.task.containers[0]
    }

    /// Where that container has the volume.
    #[must_use]
    pub fn target(&self) -> &str {
        let mut mounts = self.container().mounts.iter();
        let own = mounts.find(|mount| mount.source == self.volume && mount.is_written());
        own.map_or("", |mount| &mount.target)
    }

    /// The load command in the present mark of the volume.
    #[must_use]
    pub fn command(&self) -> Option<String> {
        self.command_for(&self.volume)
    }

    fn command_for(&self, volume: &str) -> Option<String> {
        let mut marks = self.parent.spec.backup_marks();
        match marks.find(|(source, _)| bind_slot(source, &self.parent, self.slot) == volume)? {
            (_, BackupMethod::Dump(dump)) => dump.load,
            (_, BackupMethod::Live | BackupMethod::Files) => None,
        }
    }

    /// Runs plain PostgreSQL from the image, in the place of a program that needs its peers.
    pub fn use_plain_postgres(&mut self) {
        for container in &mut self.parent.spec.task.containers {
            let mut mounts = container.mounts.iter();
            let mount = mounts.find(|mount| mount.source == self.volume && mount.is_written());
            container.env.retain(|entry| !entry.starts_with("PGDATA="));
            container
                .env
                .extend(mount.map(|mount| format!("PGDATA={}/verified", mount.target)));
            container.entrypoint = ["sh", "-c"].map(str::to_owned).into();
            container.args = vec![Dump::PLAIN_SERVER.to_owned()];
            container.settings.stop_signal = Some("SIGTERM".to_owned());
        }
    }

    /// The job for a restore or a verification.
    ///
    /// # Errors
    /// The volume cannot be replaced, or the container needs another volume that is missing.
    pub fn job(&self, state: &State, operation: &Operation) -> Result<ServiceSpec, Refused> {
        self.check_wal_mount()?;
        let (parent, own) = (&self.parent, &self.parent.spec.task);
        let name = inherit::name(parent, &format!("load-{}", operation.id.short()));
        let mut job = inherit::job(state, parent, name, None, &OneOffCommand::default());
        job.task.resources = own.resources.clone();
        let pin = operation.target.iter().map(|id| format!("node.id=={id}"));
        let pin = pin.filter_map(|text| text.parse::<Constraint>().ok());
        job.task.placement.constraints = pin.collect();
        job.task.networks = vec![Attachment {
            network: EngineNetwork::None.name().to_owned(),
            aliases: Vec::new(),
        }];
        for (container, original) in job.task.containers.iter_mut().zip(&own.containers) {
            let label = OneOff::LABEL.to_owned();
            container.labels.insert(label, OneOff::LOAD.to_owned());
            // Some programs keep their data under the host name, and some end without a terminal.
            container.settings = original.settings.clone();
            container.engine.settings = original.engine.settings.clone();
            if operation.kind == OperationKind::Verify {
                container.engine.devices.clear();
            }
            // No one has asked for it, so it must not cost the real server its memory.
            if operation.is_default_test() {
                container.engine.settings.oom_score_adj = Some(1000);
            }
            self.name_loopback(container);
            self.keep_wal_inside(container);
            self.replace_mounts(state, operation, container)?;
        }
        job.normalize();
        Ok(job)
    }

    /// A load command may name its own service, as in `psql -h db`.
    fn name_loopback(&self, container: &mut ContainerSpec) {
        let spec = &self.parent.spec;
        let aliases = spec.task.networks.iter().flat_map(|it| &it.aliases);
        let hostname = container.settings.hostname.iter();
        let hostname = hostname.filter(|it| !it.contains('{'));
        let names: BTreeSet<&String> = aliases.chain([&spec.name]).chain(hostname).collect();
        let hosts = names.into_iter().map(|name| ExtraHost {
            name: name.clone(),
            address: Ipv4Addr::LOCALHOST.to_string(),
        });
        container.engine.hosts.extend(hosts);
    }

    fn replace_mounts(
        &self,
        state: &State,
        operation: &Operation,
        container: &mut ContainerSpec,
    ) -> Result<(), Refused> {
        let is_rehearsal = operation.kind == OperationKind::Verify;
        let is_shut_out = |mount: &Mount| {
            let mut places = NO_DATA.iter();
            let has_no_data = places.any(|it| path_below(it, &mount.target).is_some());
            is_rehearsal || (has_no_data && mount.is_written())
        };
        let is_of_host = |it: &Mount| it.kind == MountKind::Bind && it.stored().is_none();
        let mounts = &mut container.mounts;
        mounts.retain(|it| !(is_of_host(it) && is_shut_out(it)));
        for mount in mounts.iter_mut().filter(|it| is_of_host(it)) {
            mount.read_only = true;
        }
        let is_named = |it: &&mut Mount| it.kind == MountKind::Volume && !it.source.is_empty();
        for (mount, position) in mounts.iter_mut().filter(is_named).zip(1..) {
            let (name, is_own) = (&mount.source, mount.source == self.volume);
            if is_own && !is_rehearsal && !mount.options.volume.driver.is_plain() {
                return Err(Refused(format!(
                    "volume {name} has a driver or options, so its files cannot be replaced: to load the dump into \
                     the running task, run `swarmlet volume restore {name} --load COMMAND`; if the task cannot \
                     start because its host is lost, first run `swarmlet volume rm {name}`"
                )));
            }
            if !is_own && !is_shut_out(mount) && !self.is_lost_wal(state, operation, mount) {
                if is_at_hand(state, operation, name) {
                    let is_new =
                        state.volume(name).is_none() && mount.options.volume.driver.is_plain();
                    mount.read_only |= !is_new;
                    continue;
                }
                // Two lost volumes with dumps would otherwise wait for each other.
                if self.command_for(name).is_none() {
                    return Err(Refused(format!(
                        "service {} also needs volume {name}, whose data is missing: restore that volume first with \
                         `swarmlet volume restore {name}`; to start with an empty volume instead, run `swarmlet \
                         volume rm {name}`",
                        self.service()
                    )));
                }
            }
            // A volume that is named after a node gets no record.
            let prefix = scratch_prefix(&operation.id, "{{.Node.ID}}");
            mount.source = format!("{prefix}{}", if is_own { 0 } else { position });
            mount.options.volume.driver = VolumeDriver::default();
        }
        Ok(())
    }
}

/// The scratch volumes of a loader have this name and a number. Number 0 stands in for the volume of the operation.
#[must_use]
pub fn scratch_prefix(operation: &OperationId, node: &str) -> String {
    format!("{}{}-{node}-", Operation::SCRATCH, operation.short())
}

/// The command that repeats a restore or a verification with one more flag. A client puts its user's words in its place.
#[must_use]
pub fn retry_command(kind: OperationKind, volume: &str, flag: &str) -> String {
    let verb = if kind == OperationKind::Verify {
        "verify"
    } else {
        "restore"
    };
    format!("`swarmlet volume {verb} {volume} {flag}`")
}

/// The identifier of an operation's job.
///
/// # Panics
/// Never.
#[must_use]
pub fn job_id(operation: &OperationId) -> ServiceId {
    ServiceId::parse(operation.as_str()).expect("all identifiers have the same form")
}

/// The loader's task once it runs; `None` while it starts.
///
/// # Errors
/// It has ended, or will not start.
pub fn running<'a>(
    state: &'a State,
    operation: &OperationId,
    now: Timestamp,
) -> Result<Option<&'a Task>, Refused> {
    let failure = |what: &str, task: Option<&Task>| {
        let why = task.and_then(|it| it.status.error.as_deref());
        let why = why.map(|it| format!(": {it}")).unwrap_or_default();
        Err(Refused(format!("the task that loads the dump {what}{why}")))
    };
    let Some(job) = state.service(&job_id(operation)).filter(|it| !it.removing) else {
        return failure("was removed", None);
    };
    let task = state.tasks_of(&job.id).min_by_key(|task| task.created_at);
    let limit = match task {
        Some(it) if !it.is_live() && it.status.state != TaskState::Shutdown => {
            return failure("has ended", task);
        }
        Some(it) if !it.is_live() || !it.is_member() => {
            return failure(
                "was stopped, for example because its node was drained",
                task,
            );
        }
        Some(it) if it.status.state == TaskState::Running => return Ok(task),
        Some(it) if it.node.is_some() => START_WITHIN,
        _ => PLACE_WITHIN,
    };
    match now < job.created_at.after(limit) {
        true => Ok(None),
        false => failure("cannot start", task),
    }
}

/// What the user can do after the loader of `service` has failed. A verification never suggests a load into real data.
#[must_use]
pub fn advice(state: &State, operation: &Operation, service: &str) -> String {
    let id = job_id(&operation.id);
    let lacks_place = state.tasks_of(&id).any(|task| task.node.is_none());
    match (lacks_place, operation.kind == OperationKind::Verify) {
        (true, true) => format!(
            "choose a node with room for another task of {service} with --node, or free that much capacity and try again"
        ),
        (true, false) => format!("make room for a task of {service} on that node, and try again"),
        (false, true) => "try again; verify another backup with --set, or use another load command with --load-with".to_owned(),
        (false, false) => "try again; restore another backup with --set, or use another load command with --load-with; if \
                           the container needs its network or its pre_start steps, restore with --load"
            .to_owned(),
    }
}

/// Whether the tasks could start again after a failed restore, with a later state of the same data.
#[must_use]
pub fn has_fallback(state: &State, operation: &Operation) -> bool {
    let mut volumes = operation.volumes.iter().filter_map(|it| state.volume(it));
    volumes.any(|it| operation.data == Some(it.data()) && presence(state, it) == Presence::Present)
}

/// Whether the target has another volume of the container, or may create it.
pub(super) fn is_at_hand(state: &State, operation: &Operation, name: &str) -> bool {
    state.volume(name).is_none_or(|volume| {
        let is_lost = matches!(
            presence(state, volume),
            Presence::Missing | Presence::Replaced
        );
        volume.is_per_node || (operation.target.as_ref() == Some(&volume.node) && !is_lost)
    })
}
