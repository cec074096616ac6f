//! Services whose traffic follows a primary: their check, its results, and the leader's record.

use std::fmt;

use serde::Serialize;

use super::id::{NodeId, ServiceId, TaskId};
use super::invalid::{InvalidSpec, invalid};
use super::mode::ServiceMode;
use super::node::Node;
use super::ports::PortMode;
use super::service::{Service, ServiceSpec};
use super::settings::{EndpointMode, PrimaryCheck, UpdateOrder};
use super::task::{Task, TaskState};
use super::time::{Timestamp, Version};

/// The latest result of a task's [`PrimaryCheck`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum PrimaryClaim {
    /// The status was 2xx, or the exit code 0.
    Passes,
    /// The task has answered that it is not the primary.
    Fails,
    /// The check had no result in time, so an earlier pass has expired.
    Unanswered,
}

/// The leader's record of the roles in a service. [`primary`](crate::primary) has the rules.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct PrimaryStatus {
    /// Index of the last change.
    #[serde(skip)]
    pub version: Version,
    /// The primary, or the last one while there is none.
    #[serde(rename = "TaskID")]
    pub task: Option<TaskId>,
    /// The slot of that task; zero before the first primary.
    pub slot: u32,
    /// When that task became the primary.
    pub since: Option<Timestamp>,
    /// When another slot last took over from a primary that was not told to stop.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub failover_at: Option<Timestamp>,
    /// Since when the service has tasks, but no primary.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub vacant_since: Option<Timestamp>,
    /// Since when several tasks pass the check.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub contested_since: Option<Timestamp>,
    /// Present from the planned stop of a primary until another slot takes over.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub switchover: Option<Switchover>,
    /// The volumes that started empty, and whose member has not been a healthy standby yet.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub empty_volumes: Vec<String>,
    /// Whether clients are held until a user restores the data. Clients of the API cannot derive this.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub awaits_restore: bool,
    /// Whether clients are held until the leader has loaded the dump of a restored cluster.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub awaits_dump: bool,
    /// The slots that have lost the role, and have not failed the check since. They may still serve old data.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub deposed_slots: Vec<u32>,
}

/// The wait for another member to take over from a primary that was told to stop.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Switchover {
    /// When the primary was told to stop.
    pub since: Timestamp,
    /// Whether the wait has ended without a successor, so that the primary's slot starts again.
    pub has_failed: bool,
    /// The primary's node, for as long as it stays drained.
    #[serde(rename = "DrainedNodeID", skip_serializing_if = "Option::is_none")]
    pub drained_node: Option<NodeId>,
}

/// A change of a [`PrimaryStatus`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PrimaryNote {
    /// The service that has the record.
    pub service: ServiceId,
    /// The new record, with the version of the one that it replaces.
    pub status: PrimaryStatus,
    /// Volumes of removed nodes, whose records end in the same log entry.
    pub lost_volumes: Vec<String>,
}

/// The role of a running task, as users see it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum MemberRole {
    /// It gets the traffic of its service.
    Primary,
    /// Only its own names lead to it.
    Standby,
    /// It started with an empty volume, and cannot become the primary yet.
    Copying,
}

impl fmt::Display for MemberRole {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Primary => "primary",
            Self::Standby => "standby",
            Self::Copying => "copying",
        })
    }
}

/// Formats the check for users: `http 8008/primary`, or the command.
impl fmt::Display for PrimaryCheck {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.http {
            Some(path) => write!(f, "http {}{path}", self.port.unwrap_or_default()),
            None => f.write_str(self.command.as_deref().unwrap_or_default()),
        }
    }
}

impl PrimaryCheck {
    /// Applies the flags of an update. One kind of check replaces the other, and an empty value removes its kind.
    pub(crate) fn edit(&mut self, given: &Self) {
        let is_set = |text: &Option<String>| text.as_ref().is_some_and(|text| !text.is_empty());
        if is_set(&given.command) || given.http.as_deref() == Some("") {
            (self.http, self.port) = (None, None);
        }
        if is_set(&given.http) {
            self.command = None;
        }
        self.set(given);
    }

    fn validate(&self) -> Result<(), InvalidSpec> {
        let mistake = match (&self.http, self.port, &self.command) {
            (Some(_), Some(1..=65535), None) | (None, None, Some(_)) => return Ok(()),
            (Some(_), Some(port), None) => {
                format!("has the invalid port {port}: expected 1 to 65535")
            }
            (Some(path), None, None) => {
                format!(
                    "has the path {path} without a port: add --primary-port (x-primary.port), such as 8008"
                )
            }
            (Some(_), _, Some(_)) => {
                "has both an HTTP path and a command: remove one of them".to_owned()
            }
            (None, ..) => {
                "has a port without a path: add --primary-http (x-primary.http), or remove the port"
                    .to_owned()
            }
        };
        invalid(format!("the primary check {mistake}"))
    }
}

impl PrimaryStatus {
    /// Whether nothing is recorded.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        let version = self.version;
        *self
            == Self {
                version,
                ..Self::default()
            }
    }

    /// Whether a task has one of the [empty volumes](Self::empty_volumes).
    #[must_use]
    pub fn is_copying(&self, task: &Task) -> bool {
        self.empty_volumes
            .iter()
            .any(|name| task.volumes().contains(name))
    }

    /// The drained node on which a slot may run, because no other member took over from it.
    pub(crate) fn drain_exemption(&self, slot: u32) -> Option<&NodeId> {
        let switchover = self.switchover.as_ref()?;
        switchover
            .drained_node
            .as_ref()
            .filter(|_| switchover.has_failed && slot == self.slot)
    }
}

impl Task {
    /// Whether its container runs, healthy or not.
    pub(crate) fn has_started(&self) -> bool {
        matches!(self.status.state, TaskState::Starting | TaskState::Running)
            && self.status.container.is_some()
    }

    /// The latest result of its primary check; `None` unless it runs and is meant to continue.
    #[must_use]
    pub fn primary_claim(&self) -> Option<PrimaryClaim> {
        let claim = self.status.container.as_ref()?.primary_claim;
        claim.filter(|_| self.has_started() && self.is_member())
    }
}

impl Service {
    /// What may help if its only member is unhealthy. Scaling up is harmless at any time.
    pub(crate) fn standby_advice(&self) -> Option<String> {
        let name = &self.spec.name;
        (self.spec.mode.replicas() == Some(1)).then(|| {
            format!("a primary may accept no writes without a standby, so scale {name} up again if it had more members")
        })
    }

    /// Describes a [`Switchover`] that has failed.
    #[must_use]
    pub fn failed_takeover(&self) -> String {
        let (name, slot) = (&self.spec.name, self.primary.slot);
        format!(
            "no other member took over from the primary {name}.{slot} within a minute, so it was started again"
        )
    }

    /// As [`role_of`](Self::role_of), but a task whose node is not ready is not known to be a standby.
    #[must_use]
    pub fn shown_role(&self, task: &Task, node: Option<&Node>) -> Option<MemberRole> {
        self.role_of(task)
            .filter(|role| *role == MemberRole::Primary || node.is_none_or(Node::is_ready))
    }

    /// The recorded role of one of its tasks; `None` if the service has no roles, or the task does not run.
    #[must_use]
    pub fn role_of(&self, task: &Task) -> Option<MemberRole> {
        if !self.spec.has_primary() || !task.has_started() || !task.is_member() {
            return None;
        }
        let status = &self.primary;
        Some(
            if status.task.as_ref() == Some(&task.id) && status.vacant_since.is_none() {
                MemberRole::Primary
            } else if status.is_copying(task) {
                MemberRole::Copying
            } else {
                MemberRole::Standby
            },
        )
    }
}

impl ServiceSpec {
    /// Whether its traffic follows the task that passes a [`PrimaryCheck`].
    #[must_use]
    pub fn has_primary(&self) -> bool {
        !self.primary.is_empty()
    }

    /// Whether it has a primary check and several replicas.
    #[must_use]
    pub fn has_standbys(&self) -> bool {
        self.has_primary() && self.mode.replicas() > Some(1)
    }

    pub(super) fn validate_primary(&self) -> Result<(), InvalidSpec> {
        if !self.has_primary() {
            return Ok(());
        }
        self.primary.validate()?;
        match self.conflict_with_primary() {
            Some(conflict) => invalid(format!(
                "service {} has a primary check (x-primary), so it cannot use {conflict}",
                self.name
            )),
            None => Ok(()),
        }
    }

    fn conflict_with_primary(&self) -> Option<&'static str> {
        let configs = [&self.update, &self.rollback];
        let conflicts = [
            (
                !matches!(self.mode, ServiceMode::Replicated { .. }),
                "a global mode or be a job: use the mode replicated",
            ),
            (
                self.lb.endpoint_mode() == EndpointMode::Dnsrr,
                "the endpoint mode dnsrr, which would lead clients to standbys: use vip",
            ),
            (
                self.ports.iter().any(|port| port.mode == PortMode::Host),
                "a port with mode=host, which would lead clients to standbys: use mode=ingress",
            ),
            (
                self.release.percent().is_some(),
                "a canary or blue-green, because only one task gets traffic: use rolling updates",
            ),
            (
                self.autoscale.is_some(),
                "autoscaling, because standbys take no load: set a number of replicas",
            ),
            (
                configs
                    .iter()
                    .any(|config| config.order == Some(UpdateOrder::StartFirst)),
                "the order start-first, which would run a member twice: use stop-first",
            ),
            (
                configs
                    .iter()
                    .any(|config| config.bounds(self.mode, 1).is_some()),
                "percentages for updates, because members are replaced one at a time: remove them",
            ),
        ];
        conflicts
            .into_iter()
            .find_map(|(applies, conflict)| applies.then_some(conflict))
    }
}
