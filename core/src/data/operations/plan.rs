//! Decides whether an operation may begin, and which volumes and nodes it concerns.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::apply::Rejection;
use crate::backup_schedule::mounts_of;
use crate::model::{
    Availability, Node, NodeId, NodeState, Operation, OperationId, OperationKind, OperationPhase,
    Role, RuntimeKind, Service, Task, TaskState, Timestamp, Version, Volume, volume_name_fault,
};
use crate::rules::members::{MemberVolumes, hinders_stop};
use crate::state::State;
use crate::{anonymous_data, inner_volumes, primary, scheduler};

/// An operation that may begin.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Plan {
    /// What it does.
    pub kind: OperationKind,
    /// Its volumes, beginning with the one that the user named.
    pub volumes: Vec<String>,
    /// The node that has them.
    pub source: Option<NodeId>,
    /// The node that gets them.
    pub target: Option<NodeId>,
}

/// Why an operation cannot begin, and what to do.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Refused(pub(super) String);

impl Refused {
    pub(crate) fn new(reason: String) -> Self {
        Self(reason)
    }
}

impl Plan {
    /// The operation to propose. `apply` sets its times.
    #[must_use]
    pub fn operation(self, id: OperationId, max_stop: Duration) -> Operation {
        Operation {
            id,
            version: Version::default(),
            kind: self.kind,
            volumes: self.volumes,
            source: self.source,
            target: self.target,
            phase: OperationPhase::Preparing,
            since: Timestamp::default(),
            renewed_at: Timestamp::default(),
            bars_work: false,
            held_at: Timestamp::default(),
            max_stop,
            error: String::new(),
            is_tidy: false,
            is_copied: false,
            data: None,
            kept_as: None,
        }
    }
}

/// Plans the backup of a volume's files.
///
/// # Errors
/// No reachable node has the volume.
pub fn plan_backup(state: &State, name: &str) -> Result<Plan, Refused> {
    let owner = owner(state, name)?;
    // A task that the backup stops needs its other volumes, too.
    let tasks = state.tasks_on(&owner.id).filter(|task| task.is_live());
    let groups = tasks
        .map(Task::volumes)
        .filter(|names| names.iter().any(|it| it == name));
    check_certain(state, [name.to_owned()].into_iter().chain(groups.flatten()))?;
    check_restartable(state, name, owner)?;
    refuse(hinders_stop(state, &[name.to_owned()]))?;
    refuse(anonymous_data::hinders_copy(state, name))?;
    Ok(Plan {
        kind: OperationKind::Backup,
        volumes: vec![name.to_owned()],
        source: Some(owner.id.clone()),
        target: None,
    })
}

/// Plans the move of a volume, and of all volumes that tasks use together with it. `None` if the target has it already.
///
/// # Errors
/// No reachable node has the volume, the target cannot run its services, or the volume is leaving the target.
pub fn plan_move(state: &State, name: &str, target: &Node) -> Result<Option<Plan>, Refused> {
    if record(state, name)?.is_some_and(|volume| volume.node == target.id) {
        // The record names the source until a move or a restore to another node has ended.
        let leaves = |other: &&Operation| {
            matches!(other.kind, OperationKind::Move | OperationKind::Restore)
                && other.target.as_ref() != Some(&target.id)
        };
        let busy = |other: &Operation| Rejection::VolumeBusy {
            name: name.to_owned(),
            kind: other.kind,
        };
        let other = state.operation_on(name).filter(leaves);
        return refuse(other.map(|other| busy(other).to_string())).map(|()| None);
    }
    let owner = owner(state, name)?;
    let source = &owner.id;
    let mut volumes = companions(state, name);
    volumes.retain(|other| tying(state, other).is_some_and(|it| it.node == *source));
    check_certain(state, volumes.iter().cloned())?;
    let mut names = volumes.iter();
    refuse(names.find_map(|name| anonymous_data::hinders_move(state, name)))?;
    check_target(state, &volumes, target)?;
    // A host with a notice may end soon, and its data is better off on a node that needs a repair.
    if owner.noticed().is_none() {
        check_engine_starts(target)?;
    }
    refuse(hinders_stop(state, &volumes))?;
    Ok(Some(Plan {
        kind: OperationKind::Move,
        volumes,
        source: Some(source.clone()),
        target: Some(target.id.clone()),
    }))
}

/// Plans the restore of a volume. Without a target, the data goes to the volume's node, unless that is down or gone. It
/// then goes to the node of a volume that is used together with it, or else to the suitable node with the fewest tasks.
///
/// # Errors
/// The name is invalid, the target cannot run the volume's services, or the restore would separate volumes that are used
/// together.
pub fn plan_restore(state: &State, name: &str, target: Option<&Node>) -> Result<Plan, Refused> {
    // The engine would refuse the name only after the point of no return.
    refuse(volume_name_fault(name))?;
    refuse(hinders_files(state, name))?;
    plan_files(state, name, target)
}

/// Plans the restore that gives an empty volume to a member of a lost cluster, or of its coordinator.
///
/// # Errors
/// A member may still run, or no node can take this one.
pub fn plan_empty(state: &State, name: &str) -> Result<Plan, Refused> {
    let database = MemberVolumes::emptied_with(state, name).into_iter();
    for volume in database.flat_map(MemberVolumes::records) {
        check_fenced(state, &volume.name)?;
    }
    let plan = plan_files(state, name, None)?;
    refuse(
        (plan.source == plan.target).then(|| format!("the node of volume {name} has returned")),
    )?;
    Ok(plan)
}

/// How many hosts must join before a member of a lost cluster can get its empty volume; zero if nothing waits for one.
#[must_use]
pub fn missing_hosts(state: &State, name: &str) -> usize {
    let Some(members) =
        MemberVolumes::emptied_with(state, name).and(MemberVolumes::of(state, name))
    else {
        return 0;
    };
    let is_lost = state
        .volume(name)
        .is_none_or(|volume| !state.node(&volume.node).is_some_and(Node::is_ready));
    if !is_lost || suitable(state, &companions(state, name)).is_ok() {
        return 0;
    }
    let replicas = match members.service.spec.mode.replicas().unwrap_or_default() {
        0 => members.records().count(),
        replicas => replicas as usize,
    };
    replicas.saturating_sub(state.nodes().filter(|node| node.is_ready()).count())
}

fn plan_files(state: &State, name: &str, target: Option<&Node>) -> Result<Plan, Refused> {
    let source = record(state, name)?.map(|volume| &volume.node);
    refuse(anonymous_data::hinders_copy(state, name))?;
    let together = companions(state, name);
    let home = |name: &String| {
        let node = state.node(&tying(state, name)?.node)?;
        (node.status.state != NodeState::Down).then_some(node)
    };
    let target = match target.or_else(|| together.iter().find_map(home)) {
        Some(target) => target,
        None => suitable(state, &together)?,
    };
    if source == Some(&target.id) {
        check_ready(target)?;
        check_restartable(state, name, target)?;
    } else {
        check_target(state, &together, target)?;
        check_fenced(state, name)?;
        let mut others = together.iter().skip(1);
        let apart = others.find_map(|it| Some((it, home(it).filter(|at| at.id != target.id)?)));
        if let Some((other, at)) = apart {
            return Err(Refused(format!(
                "volume {name} is used together with volume {other}, which is on {}: restore this volume on that \
                 node, or first run `swarmlet volume move {other} {}`",
                at.description.hostname, target.description.hostname
            )));
        }
    }
    Ok(Plan {
        kind: OperationKind::Restore,
        volumes: vec![name.to_owned()],
        source: source.cloned(),
        target: Some(target.id.clone()),
    })
}

/// Plans the load of a dump into a running task.
#[must_use]
pub fn plan_load(name: &str, task: &Task) -> Plan {
    Plan {
        kind: OperationKind::Load,
        volumes: vec![name.to_owned()],
        source: task.node.clone(),
        target: None,
    }
}

/// Plans an operation that stands for a question about a restore. It has no volume and is aborted at once, but its record
/// [keeps the sets](crate::backup_sets::is_being_read) while the user thinks.
#[must_use]
pub fn plan_question() -> Plan {
    Plan {
        kind: OperationKind::Load,
        volumes: Vec::new(),
        source: None,
        target: None,
    }
}

/// Plans the rehearsal of a restore. Its volume has another name, so it delays nothing. Without a target, it takes the
/// node with the fewest tasks that has room for the volume's tasks once more, or else the volume's node.
///
/// # Errors
/// There is no such node.
pub fn plan_verify(state: &State, name: &str, target: Option<&Node>) -> Result<Plan, Refused> {
    let target = match target {
        Some(target) => target,
        None => suitable(state, &[name.to_owned()]).or_else(|refused| {
            let members = MemberVolumes::of(state, name)
                .into_iter()
                .flat_map(MemberVolumes::records);
            let mut names = [name]
                .into_iter()
                .chain(members.map(|volume| &*volume.name));
            names
                .find_map(|name| owner(state, name).ok())
                .ok_or(refused)
        })?,
    };
    check_ready(target)?;
    Ok(Plan {
        kind: OperationKind::Verify,
        volumes: vec![format!("{name}-rehearsal")],
        source: None,
        target: Some(target.id.clone()),
    })
}

/// Points out a name that may be mistyped: the cluster has volumes, but none of this name, and no service wants one.
#[must_use]
pub fn unused_name(state: &State, name: &str) -> Option<String> {
    let of_tasks = state.tasks().flat_map(Task::volumes);
    let of_services = state.services().flat_map(Service::shared_volumes);
    let recorded = state.volumes().map(|volume| volume.name.clone());
    let known: BTreeSet<String> = of_tasks.chain(of_services).chain(recorded).collect();
    (!known.is_empty() && !known.contains(name)).then(|| {
        format!("No service uses a volume named {name}: check the name with `swarmlet volume ls`.")
    })
}

/// Chooses the task in which a command makes or loads a dump of a volume. A task that writes is preferred, and
/// among those the server of a database.
///
/// # Errors
/// No such task runs, or tasks of several services could be meant.
pub fn running_user<'a>(state: &'a State, name: &str) -> Result<&'a Task, Refused> {
    let node = owner(state, name)?;
    let runs = |task: &&Task| task.is_member() && task.status.state == TaskState::Running;
    let users = state.tasks_on(&node.id).filter(runs);
    let users = users.filter(|task| !task.spec.is_loader());
    let mut users: Vec<&Task> = users
        .filter(|task| task.volumes().iter().any(|it| it == name))
        .collect();
    let only_reads = |task: &Task| {
        let mut mounts = task.spec.containers.iter().flat_map(|it| &it.mounts);
        mounts.any(|mount| mount.source == name && mount.read_only)
    };
    if !users.iter().all(|task| only_reads(task)) {
        users.retain(|task| !only_reads(task));
    }
    let is_server = |task: &Task| {
        state.service(&task.service).is_some_and(|service| {
            let mut servers = service.spec.database_servers_in(&task.spec).into_iter();
            servers.any(|server| {
                server.is_certain && service.volume_of_slot(&server.mount.source, task.slot) == name
            })
        })
    };
    if users.iter().any(|task| is_server(task)) {
        users.retain(|task| is_server(task));
    }
    let services: BTreeSet<&str> = users.iter().map(|it| it.service_name.as_str()).collect();
    if services.len() > 1 {
        return Err(Refused(format!(
            "several services could run the command for volume {name} ({}): mount it read-only in all but one, or use \
             `swarmlet exec`",
            Vec::from_iter(services).join(", ")
        )));
    }
    let service = users.first().and_then(|task| state.service(&task.service));
    if let Some(service) = service.filter(|service| service.spec.has_primary()) {
        return confirmed_primary(state, service);
    }
    let first = users.into_iter().min_by_key(|task| task.slot);
    first.ok_or_else(|| {
        Refused(format!(
            "a dump needs a running task, but {}",
            idle_reason(state, name)
        ))
    })
}

/// Why no task with a volume is running, and what to do.
pub(super) fn idle_reason(state: &State, name: &str) -> String {
    if let Some(operation) = state
        .operation_on(name)
        .filter(|operation| operation.kind.stops_tasks())
    {
        return format!(
            "the {} of volume {name} is in progress: try again when it has finished",
            operation.kind
        );
    }
    let users = mounts_of(state, name).filter(|(service, _)| !service.removing);
    let Some((service, _)) =
        users.min_by_key(|(service, mount)| (service.spec.mode.is_job(), mount.read_only))
    else {
        return format!("no service mounts volume {name}: deploy its service first");
    };
    let name = &service.spec.name;
    if service.spec.mode.replicas() == Some(0) {
        return format!("service {name} has 0 replicas: start it first");
    }
    let mut members = state.tasks_of(&service.id).filter(|task| task.is_member());
    let exits =
        members.any(|task| task.restart.failures > 0 || task.status.state == TaskState::Failed);
    let condition = if exits {
        "keeps exiting"
    } else {
        "is not running"
    };
    format!("service {name} {condition}: see `swarmlet service ps {name}`")
}

/// The host name of a node, for messages.
#[must_use]
pub fn hostname(state: &State, node: &NodeId) -> String {
    match state.node(node) {
        Some(node) => node.description.hostname.clone(),
        None => "a removed node".to_owned(),
    }
}

/// The record of a volume, if it has one.
fn record<'a>(state: &'a State, name: &str) -> Result<Option<&'a Volume>, Refused> {
    match state.volume(name) {
        Some(volume) if volume.is_per_node => Err(Refused(format!(
            "several nodes have a volume {name}, each with different contents: see `swarmlet volume inspect {name}`"
        ))),
        found => Ok(found),
    }
}

fn tying<'a>(state: &'a State, name: &str) -> Option<&'a Volume> {
    state.volume(name).filter(|volume| !volume.is_per_node)
}

/// The node that has a volume, if it can be asked for the data.
pub(super) fn owner<'a>(state: &'a State, name: &str) -> Result<&'a Node, Refused> {
    let Some(volume) = record(state, name)? else {
        refuse(mounts_of(state, name).any(|(_, mount)| mount.is_shared_volume()).then(|| {
            format!("volume {name} is on shared storage, which belongs to no node: to back it up, use --live")
        }))?;
        let has_copy = |node: &&Node| state.reported_volume(&node.id, name).is_some();
        let advice = match Vec::from_iter(state.nodes().filter(has_copy))[..] {
            [node] => format!(
                "to use its copy on {host}, run `swarmlet volume use {name} {host}`, and try again",
                host = node.description.hostname
            ),
            _ => "see `swarmlet volume ls --copies`".to_owned(),
        };
        return Err(Refused(format!(
            "no service has used a local volume {name}: {advice}"
        )));
    };
    let place = match state.node(&volume.node) {
        Some(node) if node.status.state == NodeState::Ready => return Ok(node),
        Some(node) => format!("{}, which is not ready", node.description.hostname),
        None => format!("{}, which was removed", volume.hostname),
    };
    let remedy = crate::volumes::remedy(state, name, Some("bring that host back online"));
    Err(Refused(format!("volume {name} is on {place}: {remedy}")))
}

/// A volume, followed by all that are used together with it, directly or through others.
#[must_use]
pub fn companions(state: &State, name: &str) -> Vec<String> {
    let of_tasks = state.tasks().filter(|task| task.is_member());
    let of_services = state.services().filter(|service| !service.removing);
    let groups: BTreeSet<Vec<String>> = of_tasks
        .map(Task::volumes)
        .chain(of_services.map(Service::shared_volumes))
        .collect();
    let mut found = vec![name.to_owned()];
    loop {
        let joined = groups.iter();
        let joined = joined.filter(|group| group.iter().any(|it| found.contains(it)));
        let next = joined.flatten().find(|it| !found.contains(it)).cloned();
        match next {
            Some(next) => found.push(next),
            None => return found,
        }
    }
}

/// No copy of a volume in doubt counts as its data.
pub(super) fn check_certain(
    state: &State,
    mut names: impl Iterator<Item = String>,
) -> Result<(), Refused> {
    refuse(names.find_map(|name| crate::volumes::doubt(state, &name)))
}

pub(super) fn refuse(reason: Option<String>) -> Result<(), Refused> {
    reason.map_or(Ok(()), |reason| Err(Refused(reason)))
}

/// A task continues on a drained or paused node, but could not start there again after a stop.
fn check_restartable(state: &State, name: &str, node: &Node) -> Result<(), Refused> {
    let mut tasks = state.tasks_on(&node.id);
    let task = tasks
        .find(|it| it.is_member() && it.is_live() && it.volumes().iter().any(|one| one == name));
    let Some(task) = task else {
        return Ok(());
    };
    if node.spec.availability == Availability::Active {
        return check_engine_starts(node);
    }
    let (task, host) = (task.name(), &node.description.hostname);
    Err(Refused(format!(
        "task {task} would not start again, because {host} is paused or drained: activate the node first with \
         `swarmlet node update --availability active {host}`; to move the volume instead, run `swarmlet volume move \
         {name} NODE`"
    )))
}

fn check_engine_starts(node: &Node) -> Result<(), Refused> {
    refuse(node.lacks_engine_chains().then(|| {
        format!(
            "the volume's tasks would not start again, because {} has lost Docker's firewall rules: first repair it as \
             advised by `swarmlet doctor`",
            node.description.hostname
        )
    }))
}

/// A task outlives its daemon. If the volume got another node meanwhile, clients could write to both copies.
///
/// # Errors
/// The volume's node is down, but its host answers.
pub fn check_fenced(state: &State, name: &str) -> Result<(), Refused> {
    let node = crate::volumes::unfenced(state, name);
    let Some((id, host)) = node.map(|node| (&node.id, &node.description.hostname)) else {
        return Ok(());
    };
    Err(Refused(format!(
        "a task may still write to volume {name} on {host}, which is marked down but is still reachable: start \
         swarmlet on that node; to join it again with its data, on that node first run `swarmlet leave --force`; to \
         remove it, stop swarmlet and the container there, then run `swarmlet node rm --force {id}`"
    )))
}

fn check_ready(node: &Node) -> Result<(), Refused> {
    let hostname = &node.description.hostname;
    if node.status.state != NodeState::Ready {
        return Err(Refused(format!(
            "node {hostname} is not ready: see `swarmlet node ls`"
        )));
    }
    match node.description.runtime {
        RuntimeKind::Docker => Ok(()),
        RuntimeKind::Process => Err(Refused(format!(
            "node {hostname} does not run Docker, so it has no volumes"
        ))),
    }
}

fn check_target(state: &State, volumes: &[String], target: &Node) -> Result<(), Refused> {
    check_ready(target)?;
    let mut names = volumes.iter();
    refuse(names.find_map(|name| inner_volumes::hinders_target(state, name, target)))?;
    scheduler::could_take(state, target, volumes).map_err(|(service, refusal)| {
        Refused(format!(
            "{} cannot run service {service}, which uses the volume ({refusal}): choose another node, or change the \
             service or the node first",
            target.description.hostname
        ))
    })
}

fn suitable<'a>(state: &'a State, volumes: &[String]) -> Result<&'a Node, Refused> {
    let nodes = state.nodes();
    let nodes = nodes.filter(|node| {
        check_target(state, volumes, node).is_ok() && !is_full(state, &volumes[0], node)
    });
    let cost = |node: &&Node| {
        let tasks = state.tasks_on(&node.id).filter(|task| task.is_live());
        // A restore replaces a copy, which may be newer than the backup.
        let has_copy = volumes
            .iter()
            .any(|it| state.reported_volume(&node.id, it).is_some());
        (!node.admits_global_tasks(), has_copy, tasks.count())
    };
    nodes
        .min_by_key(cost)
        .ok_or_else(|| no_suitable_node(state, volumes))
}

/// Whether a node has the volumes of as many members as it may run. Their tasks may not have been placed yet.
fn is_full(state: &State, name: &str, node: &Node) -> bool {
    let database = MemberVolumes::emptied_with(state, name).into_iter();
    database.flat_map(MemberVolumes::emptied).any(|members| {
        let most = members.service.spec.task.placement.max_replicas as usize;
        let here = members.records().filter(|volume| volume.node == node.id);
        members.contains(name) && (1..=here.count()).contains(&most)
    })
}

/// The advice names no flag, because `cluster restore` and the leader also restore volumes.
fn no_suitable_node(state: &State, volumes: &[String]) -> Refused {
    let ready = || state.nodes().filter(|node| check_ready(node).is_ok());
    let reasons = ready().filter_map(|node| {
        let (service, refusal) = scheduler::could_take(state, node, volumes).err()?;
        Some((refusal, service, &node.description.hostname))
    });
    // The node that passes the most filters is closest to a remedy.
    let reason = match reasons.max() {
        Some((refusal, service, host)) => format!("service {service} on {host}: {refusal}"),
        None if ready().any(|node| is_full(state, &volumes[0], node)) => {
            "each node has another member".to_owned()
        }
        None => "no node with Docker is ready".to_owned(),
    };
    let fits_as_worker = |node: &Node| {
        let mut worker = node.clone();
        worker.spec.role = Role::Worker;
        scheduler::could_take(state, &worker, volumes).is_ok()
    };
    let advice = if ready().any(fits_as_worker) {
        "join a worker"
    } else {
        "add a suitable node, or change an existing node or the service"
    };
    let name = &volumes[0];
    Refused(format!(
        "no node can run the services of volume {name} ({reason}): {advice}"
    ))
}

pub(super) fn confirmed_primary<'a>(
    state: &'a State,
    service: &Service,
) -> Result<&'a Task, Refused> {
    let name = &service.spec.name;
    primary::confirmed(state, service).ok_or_else(|| {
        Refused(format!(
            "service {name} has no confirmed primary: try again when one is listed by `swarmlet service ps {name}`"
        ))
    })
}

/// Why a restore must not replace the files of a volume.
fn hinders_files(state: &State, name: &str) -> Option<String> {
    let members = MemberVolumes::of(state, name)?;
    let mut others = state.volumes().filter(|volume| volume.name != name);
    let has_peers = members.service.spec.mode.replicas() > Some(1)
        || others.any(|volume| members.contains(&volume.name));
    (has_peers || members.awaits_dump()).then(|| {
        format!(
            "volume {name} belongs to one member of service {}, and its files must match those of the others: restore a \
             `postgres` dump; to load another dump through the primary, pass --load COMMAND",
            members.service.spec.name
        )
    })
}
