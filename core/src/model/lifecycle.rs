//! Where a node comes from, whether it may become a manager, and whether its host will go away.

use std::fmt;

use serde::Serialize;

use super::node::{Availability, Node, NodeState};
use super::time::Timestamp;

/// The part of a node that the leader needs to replace hosts without a user.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Lifecycle {
    /// The id of its EC2 instance, in a cluster of `join --aws`.
    #[serde(rename = "InstanceID", skip_serializing_if = "Option::is_none")]
    pub instance: Option<String>,
    /// The IAM role that it has proved when it joined.
    #[serde(rename = "IAMRole", skip_serializing_if = "Option::is_none")]
    pub iam_role: Option<String>,
    /// Whether the leader may promote it, by its token or by a user's last decision. `None` leaves this to the IAM role.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub eligible: Option<bool>,
    /// When it was last promoted or demoted.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub role_changed_at: Option<Timestamp>,
    /// The notice in force.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub notice: Option<Notice>,
    /// The availability that the notice has replaced.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub availability_before: Option<Availability>,
}

/// Says that a host will go away.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Notice {
    /// What will happen.
    pub kind: NoticeKind,
    /// A sentence for people.
    pub reason: String,
    /// When the host stops, whether or not it is ready.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub deadline: Option<Timestamp>,
    /// The availability that the leader has chosen because of it.
    #[serde(skip)]
    pub imposes: Availability,
}

/// What will happen to a host, from the least to the most serious.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum NoticeKind {
    /// It may be stopped soon.
    Risk,
    /// It will be back within minutes.
    Reboot,
    /// It may come back at any time, or never.
    Stop,
    /// It will never come back.
    Termination,
}

impl Notice {
    /// A notice without a deadline, as a host announces it.
    #[must_use]
    pub fn new(kind: NoticeKind, reason: &str) -> Self {
        Self {
            kind,
            reason: reason.to_owned(),
            deadline: None,
            imposes: Availability::Active,
        }
    }
}

impl fmt::Display for Notice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.reason)?;
        self.deadline.map_or(Ok(()), |at| write!(f, " at {at}"))
    }
}

impl Node {
    /// The label over which the leader spreads managers.
    pub const ZONE: &str = "zone";

    /// The label in which `swarmlet reboot` records its work on the node.
    pub(crate) const REBOOT: &str = "swarmlet.reboot";

    /// When `swarmlet reboot` began its unfinished work on the node, by the clock of the user's computer.
    pub(crate) fn rebooting_since(&self) -> Option<Timestamp> {
        let mut words = self.spec.labels.get(Self::REBOOT)?.split(' ');
        let since = words.find_map(|word| word.strip_prefix("since="))?;
        since.parse().ok().map(Timestamp)
    }

    /// Whether `swarmlet reboot` has drained it, and no user before that.
    pub(crate) fn is_drained_for_reboot(&self) -> bool {
        let turn = self
            .spec
            .labels
            .get(Self::REBOOT)
            .filter(|_| self.spec.availability == Availability::Drain);
        turn.is_some_and(|turn| !turn.split(' ').any(|word| word == "was=drain"))
    }

    /// Whether its heartbeats arrive.
    #[must_use]
    pub fn is_ready(&self) -> bool {
        self.status.state == NodeState::Ready
    }

    /// Whether its availability admits new tasks of global services. The pause of a notice does not stop these: they
    /// cannot run elsewhere, and an update would leave the old version behind.
    #[must_use]
    pub fn admits_global_tasks(&self) -> bool {
        let chosen = self.lifecycle.availability_before;
        self.spec.availability != Availability::Drain
            && chosen.unwrap_or(self.spec.availability) == Availability::Active
    }

    /// The kind of its notice.
    #[must_use]
    pub fn noticed(&self) -> Option<NoticeKind> {
        self.lifecycle.notice.as_ref().map(|notice| notice.kind)
    }
}
