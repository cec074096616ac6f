//! Rules about the transition from one state to the next.

use std::borrow::Cow;

use super::state::MEMBERS_PER_SLOT;
use super::{Violation, ensure};
use crate::model::{Node, Protocol, Resources, Service, Task, TaskState, Version};
use crate::scheduler::reserved;
use crate::state::State;

/// Versions strictly increase, so that watchers miss no change: an object that changed has the index of this step,
/// and an unchanged object keeps its version.
pub(super) fn versions(before: &State, after: &State) -> Result<(), Violation> {
    ensure(after.version() > before.version(), || {
        format!(
            "version {} is not newer than version {}",
            after.version(),
            before.version()
        )
    })?;
    for node in after.nodes() {
        let old = before.node(&node.id);
        version(
            "node",
            &node.id,
            (old, node),
            (old.map(|n| n.version), node.version),
            after,
        )?;
    }
    for service in after.services() {
        let old = before.service(&service.id);
        let versions = (old.map(|s| s.version), service.version);
        let old = old.map(|old| with_counts_of(old, service));
        let both = (old.as_deref(), service);
        version("service", &service.id, both, versions, after)?;
    }
    for task in after.tasks() {
        let old = before.task(&task.id);
        version(
            "task",
            &task.id,
            (old, task),
            (old.map(|t| t.version), task.version),
            after,
        )?;
    }
    Ok(())
}

/// Records of failed requests, of restarts, of roles, of changed files and of the counts of a release are the only changes that keep the version.
fn with_counts_of<'a>(old: &'a Service, new: &Service) -> Cow<'a, Service> {
    let mut old = Cow::Borrowed(old);
    if old.primary != new.primary {
        old.to_mut().primary.clone_from(&new.primary);
    }
    if old.restarts != new.restarts {
        old.to_mut().restarts.clone_from(&new.restarts);
    }
    if (old.has_slot_data, &old.host_paths) != (new.has_slot_data, &new.host_paths) {
        old.to_mut().has_slot_data = new.has_slot_data;
        old.to_mut().host_paths.clone_from(&new.host_paths);
    }
    if new.has_default_backups && !old.has_default_backups {
        old.to_mut().has_default_backups = true;
    }
    if old.failed_requests != new.failed_requests {
        old.to_mut()
            .failed_requests
            .clone_from(&new.failed_requests);
    }
    let (Some(status), Some(release)) = (&new.update_status, new.undecided_release()) else {
        return old;
    };
    let mut old = old.into_owned();
    if let Some(earlier) = &mut old.update_status
        && let Some(recorded) = &mut earlier.release
    {
        earlier.message.clone_from(&status.message);
        recorded.is_warm = release.is_warm;
        recorded.counts.clone_from(&release.counts);
        recorded.counted_at = release.counted_at;
    }
    Cow::Owned(old)
}

fn version<T: PartialEq>(
    kind: &str,
    id: &dyn std::fmt::Display,
    (old, new): (Option<&T>, &T),
    (old_version, new_version): (Option<Version>, Version),
    after: &State,
) -> Result<(), Violation> {
    let changed = old != Some(new);
    let holds = if changed {
        new_version == after.version()
    } else {
        old_version == Some(new_version)
    };
    ensure(holds, || {
        format!("{kind} {id} has version {new_version} after {old_version:?}, changed: {changed}")
    })
}

pub(super) fn cluster(before: &State, after: &State) -> Result<(), Violation> {
    let Some(old) = before.cluster() else {
        return Ok(());
    };
    let Some(new) = after.cluster() else {
        return Err(Violation("the cluster is gone".to_owned()));
    };
    ensure(old.id == new.id, || "the cluster's id changed".to_owned())?;
    ensure(old.schema <= new.schema, || {
        "the schema decreased".to_owned()
    })?;
    ensure(old.incarnation <= new.incarnation, || {
        "the incarnation decreased".to_owned()
    })?;
    ensure(old.next_raft_id <= new.next_raft_id, || {
        "the next manager number decreased".to_owned()
    })
}

pub(super) fn services(before: &State, after: &State) -> Result<(), Violation> {
    for old in before.services() {
        let name = &old.spec.name;
        let Some(new) = after.service(&old.id) else {
            ensure(old.removing, || {
                format!("service {name} was deleted without a request to remove it")
            })?;
            continue;
        };
        let broken = old.removing && !new.removing
            || old.spec_version > new.spec_version
            || old.spec.name != new.spec.name
            || old.created_at != new.created_at
            || (old.spec_version == new.spec_version && !same_tasks(old, new));
        ensure(!broken, || {
            format!("service {name}: {old:?} became {new:?}")
        })?;
    }
    Ok(())
}

/// Whether both specifications make equal tasks. Tasks of a job are equal even if registry credentials or
/// platforms differ, because those do not start a new run of the job.
fn same_tasks(old: &Service, new: &Service) -> bool {
    let task = match new.spec.mode.is_job() {
        true => old.spec.task.with_sources_of(&new.spec.task),
        false => Cow::Borrowed(&*old.spec.task),
    };
    let task = task.with_slot_mounts_of(&new.spec.name, &new.spec.task);
    new.spec.makes(&task, &old.spec.ports)
}

pub(super) fn tasks(before: &State, after: &State) -> Result<(), Violation> {
    for old in before.tasks() {
        let Some(new) = after.task(&old.id) else {
            // The task may have ended and been deleted in one step, but it must have ended.
            ensure(!old.is_live() || old.desired > TaskState::Running, || {
                format!("task {} was deleted in state {}", old.id, old.status.state)
            })?;
            continue;
        };
        task(old, new)?;
        let home = new.node.as_ref().and_then(|node| before.node(node));
        if old.node.is_none() && !home.is_some_and(Node::lacks_packet_filter) {
            keeps_plain_ports(new)?;
        }
    }
    Ok(())
}

fn keeps_plain_ports(task: &Task) -> Result<(), Violation> {
    let is_lost = task.ports.iter().any(|port| {
        port.protocol == Protocol::Tcp
            && task.relayed_targets.contains(&port.target)
            && port.address.is_none()
            && !port.options.reads_http()
            && port.options.terminated_tls().is_none()
    });
    ensure(!is_lost, || {
        format!(
            "task {}: a plain port or one with passthrough has lost its task port",
            task.id
        )
    })
}

fn task(old: &Task, new: &Task) -> Result<(), Violation> {
    let broken = |what: &str| Err(Violation(format!("task {}: {what}", old.id)));
    if new.status.state < old.status.state {
        return broken("the observed state went backwards");
    }
    if new.desired < old.desired {
        return broken("the desired state went backwards");
    }
    if old.node.is_some() && old.node != new.node {
        return broken("moved to another node");
    }
    if old.node.is_some()
        && (old.private_ports, &old.relayed_targets) != (new.private_ports, &new.relayed_targets)
    {
        return broken("its task ports changed, although a container keeps them");
    }
    if old.draining.is_some() && old.draining != new.draining {
        return broken("stopped draining");
    }
    let origin = |task: &Task| {
        let task = task.clone();
        (
            (task.service, task.service_name, task.slot),
            (task.ports, task.spec_version),
            task.created_at,
        )
    };
    // The volume of a database is added to its running task.
    let spec = old.spec.with_slot_mounts_of(&new.service_name, &new.spec);
    if origin(old) != origin(new) || *spec != *new.spec {
        return broken("an immutable field changed");
    }
    Ok(())
}

/// Only a release adds a third member to a slot.
pub(super) fn slots(before: &State, after: &State) -> Result<(), Violation> {
    for task in after.tasks().filter(|task| before.task(&task.id).is_none()) {
        let has_release = |state: &State| {
            state
                .service(&task.service)
                .and_then(Service::undecided_release)
                .is_some()
        };
        let slot = after.tasks_in(&task.service, task.slot);
        let count = slot.filter(|it| it.is_live() && it.is_member()).count();
        ensure(
            count <= MEMBERS_PER_SLOT || has_release(before) || has_release(after),
            || format!("slot {} grew to {count} members", task.name()),
        )?;
    }
    Ok(())
}

/// New reservations fit the capacity of their node. (The capacity may later shrink below the reservations.)
pub(super) fn capacity(before: &State, after: &State) -> Result<(), Violation> {
    for node in after.nodes() {
        let (old, new) = (reserved(before, &node.id), reserved(after, &node.id));
        let capacity = &node.description.resources;
        let fits =
            |of: &dyn Fn(&Resources) -> u64| of(&new) <= of(&old) || of(&new) <= of(capacity);
        let generic = |kind: &str| fits(&|r| r.generic.get(kind).copied().unwrap_or(0));
        let all = fits(&|r| r.nano_cpus)
            && fits(&|r| r.memory_bytes)
            && new.generic.keys().all(|kind| generic(kind));
        ensure(all, || {
            format!("node {} is overcommitted: {new:?}", node.id)
        })?;
    }
    Ok(())
}

/// No task is placed beyond its service's limit per node. (The limit may later be lowered below the number of
/// tasks on a node.)
pub(super) fn per_node(before: &State, after: &State) -> Result<(), Violation> {
    for task in after.tasks() {
        let most = task.spec.placement.max_replicas as usize;
        let Some(node) = task.node.as_ref().filter(|_| most != 0 && task.is_live()) else {
            continue;
        };
        let is_new = before.task(&task.id).is_none_or(|old| old.node.is_none());
        let count = after
            .tasks_on(node)
            .filter(|other| other.is_live() && other.service == task.service)
            .count();
        ensure(!is_new || count <= most, || {
            format!(
                "node {node} has {count} tasks of {}, at most {most} allowed",
                task.service_name
            )
        })?;
    }
    Ok(())
}

/// A task is placed where the data of its volumes is, and the data stays there. Live tasks with a common volume are
/// therefore on one node, unless a user gave the volume up while that node was down.
pub(super) fn volumes(before: &State, after: &State) -> Result<(), Violation> {
    for volume in after.volumes() {
        let old = before.volume(&volume.name);
        let versions = (old.map(|v| v.version), volume.version);
        version("volume", &volume.name, (old, volume), versions, after)?;
        let stays = old.is_none_or(|old| {
            let has_rejoined = old.hostname == volume.hostname
                && after
                    .node(&volume.node)
                    .is_some_and(|it| it.description.hostname == volume.hostname);
            old.node == volume.node || has_rejoined
        });
        ensure(stays || volume.created_at == after.time(), || {
            format!("volume {} moved to node {}", volume.name, volume.node)
        })?;
    }
    for task in after.tasks().filter(|task| task.is_live()) {
        let old = before.task(&task.id).and_then(|old| old.node.as_ref());
        let Some(node) = task.node.as_ref().filter(|_| old.is_none()) else {
            continue;
        };
        for name in task.volumes() {
            let volume = after.volume(&name);
            let is_free = after.is_format_1() || volume.is_some_and(|volume| volume.is_per_node);
            let home = volume.map(|volume| &volume.node);
            ensure(is_free || home == Some(node), || {
                format!(
                    "task {} was placed on {node}, but volume {name} is on {home:?}",
                    task.id
                )
            })?;
        }
    }
    Ok(())
}
