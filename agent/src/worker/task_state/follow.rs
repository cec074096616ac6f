//! Derives a task's status from its container.
//!
//! A running container may have the engine's health check, a check that this node runs, both, or none. If there are
//! both, the worse result counts.

use std::net::{IpAddr, SocketAddr};

use swarmlet_core::check;
use swarmlet_core::model::released_texts::PAUSED;
use swarmlet_core::model::{
    Check, ContainerStatus, HealthCheck, PortSpec, Protocol, ProxyProtocol, TaskState, TaskStatus,
    Timestamp, UnhealthyAction,
};
use swarmlet_core::reprieve::Reprieve;

use super::Entry;
use crate::bound::reachable;
use crate::check::{Report, Subject};
use crate::runtime::{Container, ContainerState, Health};

/// The error of such a task, shown by `service ps`.
pub(in crate::worker) const RESUME: &str = "paused: receives no connections until docker unpause";

/// The message of a task that must stop before it counts as ended.
pub(super) const STOPPING: &str = "stopping";

/// The result of the node's own health check.
pub(super) struct Checked {
    container: String,
    health: check::Health,
    reason: Option<String>,
}

impl Entry {
    /// Returns what to check, if anything. `advertise` is the address on which task ports are bound.
    pub(in crate::worker) fn to_check(&self, advertise: IpAddr) -> Option<Subject> {
        let runs = |found: &&Container| matches!(found.state, ContainerState::Running(_));
        let container = self.container.as_ref().filter(runs)?;
        let is_ending = self.status.state.is_terminal() || self.ends_with.is_some();
        if self.is_leaving() || is_ending || self.is_former(container) {
            return None;
        }
        let check = self.check()?;
        let target = self.target(check)?;
        Some(Subject {
            task: self.id.clone(),
            container: container.id.clone(),
            address: address(target, container, advertise)?,
            check: check.clone(),
            proxy_protocol: self.proxy_protocol(target),
            health: self.checked(container)?.0,
        })
    }

    /// Records the result of a health check.
    pub(in crate::worker) fn report(&mut self, report: Report, now: Timestamp) {
        self.checked = Some(Checked {
            container: report.container,
            health: report.health,
            reason: report.reason,
        });
        self.follow_again(now);
    }

    /// Judges a spared task again, because its dependencies or the time may have changed.
    pub(super) fn review_reprieve(&mut self, now: Timestamp) {
        let Some(task) = &self.task else { return };
        self.reprieve = self.reprieve.after_assignment(task, now);
        if matches!(self.reprieve, Reprieve::Until(end) if end <= now) {
            self.follow_again(now);
            self.reprieve = Reprieve::Unused;
        }
    }

    /// When a spared task fails, unless it recovers.
    pub(in crate::worker) fn spared_until(&self) -> Option<Timestamp> {
        match self.reprieve {
            Reprieve::Until(end) => Some(end),
            Reprieve::Unused | Reprieve::Open => None,
        }
    }

    fn follow_again(&mut self, now: Timestamp) {
        if let Some(container) = self.container.take() {
            if !self.is_leaving() && !self.is_former(&container) {
                self.follow(&container, now);
            }
            self.container = Some(container);
        }
    }

    /// Updates the status from the observed container.
    pub(in crate::worker) fn follow(&mut self, container: &Container, now: Timestamp) {
        if let Some(error) = &self.ends_with {
            if !container.is_running() {
                self.end_unhealthy(error.clone(), now);
            }
            return;
        }
        match &container.state {
            // An interrupted container is started again: see `Entry::resume`.
            ContainerState::Created | ContainerState::Interrupted { .. } => {}
            ContainerState::Paused => {
                self.eject(true);
                self.advance(self.status.state, PAUSED, Some(RESUME.to_owned()), now);
            }
            ContainerState::Running(health) => self.follow_health(container, *health, now),
            ContainerState::Exited { code: 0, .. } => {
                self.end(TaskState::Complete, "finished", None, now);
            }
            ContainerState::Exited { code, reason } => {
                let mut error = format!("task: non-zero exit ({code})");
                if let Some(reason) = reason {
                    error = format!("{error}: {reason}");
                }
                let is_the_cause = reason.as_deref() == Some(ContainerStatus::OUT_OF_MEMORY);
                let mut status = self.status.container.iter();
                if !is_the_cause && status.any(|status| status.memory_kill.is_some()) {
                    error = format!("{error}; earlier, {}", ContainerStatus::MEMORY_KILL);
                }
                self.end(TaskState::Failed, "failed", Some(error), now);
            }
        }
    }

    fn follow_health(&mut self, container: &Container, engine: Health, now: Timestamp) {
        let (own, reason) = match self.checked(container) {
            None => (Health::Unchecked, None),
            Some((check::Health::Starting, reason)) => (Health::Starting, reason),
            Some((check::Health::Healthy, _)) => (Health::Healthy, None),
            Some((check::Health::Unhealthy, reason)) => (Health::Unhealthy, reason),
        };
        let failing = container.failing.clone();
        let reason = match (engine, own) {
            (_, Health::Unhealthy) => reason,
            (Health::Unhealthy, _) => failing,
            _ => reason.or(failing),
        };
        match (engine, own) {
            (Health::Unhealthy, _) | (_, Health::Unhealthy) => self.unhealthy(reason, now),
            (Health::Starting, _) | (_, Health::Starting) => {
                let error = reason.map(|reason| format!("not healthy yet: {reason}"));
                self.advance(TaskState::Starting, "starting", error, now);
            }
            _ => {
                let message = match self.attempt {
                    0 => "started".to_owned(),
                    attempt => format!("restarted in place ({attempt})"),
                };
                self.reprieve = Reprieve::Unused;
                self.eject(false);
                self.advance(TaskState::Running, &message, None, now);
            }
        }
    }

    /// Handles a failing health check. A task that was never healthy fails. For others the service's setting decides.
    fn unhealthy(&mut self, reason: Option<String>, now: Timestamp) {
        let error = match reason {
            Some(reason) => format!("unhealthy container: {reason}"),
            None => "unhealthy container".to_owned(),
        };
        // The error from before this agent's start may be more detailed.
        let error = match &self.status.error {
            Some(known) if self.is_ejected() && known.starts_with(&error) => known.clone(),
            _ => error,
        };
        let ran = self.status.state == TaskState::Running;
        let is_kept = ran && self.unhealthy_action() == UnhealthyAction::Eject;
        self.reprieve = match &self.task {
            Some(task) if ran && !is_kept => self.reprieve.after_failure(task, now),
            Some(task) if !ran => self.reprieve.after_assignment(task, now),
            _ => Reprieve::Unused,
        };
        if is_kept || (ran && self.reprieve.spares(now)) {
            self.eject(true);
            let message = "running, but receives no connections";
            self.advance(TaskState::Running, message, Some(error), now);
        } else if self.reprieve.spares(now) {
            self.advance(TaskState::Starting, "starting", Some(error), now);
        } else if self.writes_shared_data() {
            // The managers may start the next task on another node as soon as this one has failed.
            self.eject(true);
            self.advance(self.status.state, STOPPING, Some(error.clone()), now);
            self.ends_with = Some(error);
        } else {
            // Reported before the container has stopped, so that its successor can start early.
            self.end_unhealthy(error, now);
        }
    }

    fn end_unhealthy(&mut self, error: String, now: Timestamp) {
        let had_time = now.since(self.status.at) >= HealthCheck::DEFAULT_START_PERIOD;
        let message = match self.status.state {
            TaskState::Starting if had_time => TaskStatus::NEVER_HEALTHY,
            _ => "failed",
        };
        self.end(TaskState::Failed, message, Some(error), now);
    }

    pub(super) fn eject(&mut self, ejected: bool) {
        if let Some(container) = &mut self.status.container {
            container.ejected = ejected;
        }
    }

    /// Whether the task continues to run although its checks fail.
    pub(in crate::worker) fn is_ejected(&self) -> bool {
        let container = self.status.container.as_ref();
        container.is_some_and(|container| container.ejected)
    }

    /// Returns the result of the node's own check; `None` if there is no such check. For an adopted container only
    /// the last reported status is known.
    fn checked(&self, container: &Container) -> Option<(check::Health, Option<String>)> {
        self.check()?;
        let latest = self.checked.as_ref();
        if let Some(checked) = latest.filter(|checked| checked.container == container.id) {
            return Some((checked.health, checked.reason.clone()));
        }
        let before = match self.status.state {
            TaskState::Running if self.is_ejected() && self.status.message != PAUSED => {
                check::Health::Unhealthy
            }
            TaskState::Running => check::Health::Healthy,
            _ => check::Health::Starting,
        };
        Some((before, None))
    }

    pub(super) fn writes_shared_data(&self) -> bool {
        let mut task = self.task.iter();
        task.any(|task| task.spec.writes_shared_data())
    }

    fn check(&self) -> Option<&Check> {
        self.task.as_ref()?.spec.container()?.check.as_ref()
    }

    fn unhealthy_action(&self) -> UnhealthyAction {
        let container = self.task.as_ref().and_then(|task| task.spec.container());
        container.map_or_else(UnhealthyAction::default, |spec| {
            spec.settings.unhealthy_action()
        })
    }

    /// Returns the container's port to check.
    fn target(&self, check: &Check) -> Option<u16> {
        check.target(&self.task.as_ref()?.ports)
    }

    /// Returns the PROXY header that the port expects, if it is published with one.
    pub(super) fn proxy_protocol(&self, target: u16) -> Option<ProxyProtocol> {
        let mut ports = self.task.as_ref()?.ports.iter();
        let is_asked = |port: &&PortSpec| port.target == target && port.protocol == Protocol::Tcp;
        ports.find_map(|port| Some(port).filter(is_asked)?.proxy_protocol)
    }
}

/// Returns the address of a target. The container's own address is preferred, as in the node's balancer, because the
/// engine's port proxy accepts connections even if nothing listens behind it.
pub(super) fn address(target: u16, container: &Container, advertise: IpAddr) -> Option<SocketAddr> {
    if let Some(address) = container.address {
        return Some(SocketAddr::new(address, target));
    }
    let host = container
        .ports
        .iter()
        .find(|port| port.target == target && port.protocol == Protocol::Tcp)?;
    Some(SocketAddr::new(reachable(advertise), host.host))
}

#[cfg(test)]
#[path = "follow_tests.rs"]
mod tests;
