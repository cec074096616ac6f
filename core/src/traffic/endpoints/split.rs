//! The part of the routing table for releases: which version gets the traffic.
//!
//! A version without a share is listed as not ready, so every way to a task obeys it, also names and datagrams. A version
//! is held back only while the other one has a ready task: a release never leaves a port without endpoints.

use super::{Endpoint, EndpointState, NetworkTask, NetworkTaskState};
use crate::model::{PortSpec, Release, ReleasePhase, Service, ServiceId, Task, TaskId, Version};
use crate::state::State;

/// How balancers and relays divide the traffic of a service between two versions, and what they count.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Split {
    /// The service.
    pub service: ServiceId,
    /// See [`Release::round`].
    pub round: Version,
    /// The share of the new tasks.
    pub percent: u32,
    /// Whether the times of requests count.
    pub is_timed: bool,
    /// The live members of the current specification.
    pub new: Vec<TaskId>,
    /// The other live members.
    pub old: Vec<TaskId>,
}

pub(super) fn derive(state: &State) -> Vec<Split> {
    let services = state.services().filter(|service| !service.removing);
    let split = |service: &Service| {
        let release = service.release()?;
        let tasks = |is_old: bool| {
            // A task that is held back looks the same once it drains. Leaving this list changes the table, so that
            // balancers acknowledge the drain.
            let live = state.tasks_of(&service.id);
            let live = live.filter(|task| task.is_live() && task.is_member());
            let own = live.filter(|task| service.is_outdated(task) == is_old);
            own.map(|task| task.id.clone()).collect::<Vec<_>>()
        };
        Some(Split {
            service: service.id.clone(),
            round: release.round,
            percent: share(service).filter(|_| service.is_updating())?,
            is_timed: release.is_warm || release.phase != ReleasePhase::Baking,
            new: tasks(false),
            old: tasks(true),
        })
    };
    services.filter_map(split).collect()
}

/// Holds back the endpoints of a published port that get no traffic.
pub(super) fn hold_back(
    state: &State,
    service: &Service,
    port: &PortSpec,
    endpoints: &mut [Endpoint],
) {
    let is_test = service.is_updating()
        && service.undecided_release().is_some()
        && service.spec.is_test_port(port);
    let share = is_test.then_some(Release::ALL).or(share(service));
    let is_idle = |one: &Endpoint| is_idle(state, service, share, &one.task);
    let mut ready = endpoints.iter();
    if ready.any(|one| one.state == EndpointState::Ready && !is_idle(one)) {
        for endpoint in endpoints.iter_mut().filter(|one| is_idle(one)) {
            endpoint.state = EndpointState::Draining;
        }
    }
}

/// The same for the address of a service.
pub(super) fn hold_back_in_network(state: &State, service: &Service, tasks: &mut [NetworkTask]) {
    let share = share(service);
    let is_idle = |one: &NetworkTask| is_idle(state, service, share, &one.id);
    let is_ready = |one: &NetworkTask| one.state == NetworkTaskState::Ready;
    if tasks.iter().any(|one| is_ready(one) && !is_idle(one)) {
        for task in tasks.iter_mut().filter(|one| is_ready(one) && is_idle(one)) {
            task.state = NetworkTaskState::Starting;
        }
    }
}

/// The share of the tasks of the current specification; `None` if all tasks are equal.
fn share(service: &Service) -> Option<u32> {
    let release = service.release()?;
    match release.phase {
        ReleasePhase::Baking if service.is_updating() => Some(release.percent),
        _ if release.is_undecided() => Some(0),
        _ if !service.is_updating() => None,
        // The current specification is the old version again.
        ReleasePhase::Withdrawn => Some(Release::ALL),
        // Without the strategy, the new tasks may not be ready yet.
        _ => Some(Release::ALL)
            .filter(|_| release.is_blue_green() && service.spec.release.percent().is_some()),
    }
}

fn is_idle(state: &State, service: &Service, share: Option<u32>, id: &TaskId) -> bool {
    let Some((share, release)) = share.zip(service.release()) else {
        return false;
    };
    let Some(task) = state.task(id) else {
        return false;
    };
    if !service.is_outdated(task) {
        return share == 0;
    }
    let slot = state.tasks_in(&service.id, task.slot);
    let mut slot = slot.filter(|other| other.is_member());
    if !release.is_undecided() {
        // An interrupted update may have left other versions. Their slots serve until they are replaced.
        return slot.any(|other| !service.is_outdated(other));
    }
    // A further update makes the previous canary outdated. It must not get the share of the old version.
    let is_stable = |task: &Task| task.spec_version <= release.stable;
    share == Release::ALL || (!is_stable(task) && slot.any(is_stable))
}
