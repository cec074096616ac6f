//! The state of notifications. [`notifications`](crate::notifications) has the design.

use super::file::Content;
use super::time::{Timestamp, Version};

/// Where notifications go, and what the next leader must know to continue.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Notifier {
    /// Index of the last change; zero for a record that is not stored yet.
    pub version: Version,
    /// The receiver. It is a secret, because everyone who knows it can post there. Empty turns notifications off.
    pub url: Content,
    /// When notifications were turned on. Deployments that failed earlier are no news.
    pub since: Timestamp,
    /// What waits for a message, and what was told and must not be repeated.
    pub incidents: Vec<Incident>,
    /// No message is posted before this time.
    pub retry_at: Timestamp,
    /// Each message moves this time ahead. Messages pause while it is too far in the future.
    pub paced_until: Timestamp,
    /// Number of attempts since the last success, including one in progress.
    pub attempts: u32,
    /// Why the last attempt failed; empty after a success.
    pub error: String,
    /// Number of incidents that were given up since the last delivered message.
    pub lost: u32,
    /// It does not depend on the other fields.
    pub ping: Option<NotifierPing>,
}

/// A URL that the leader requests regularly, so that an outside service notices when the requests end.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NotifierPing {
    /// It is a secret, because everyone who knows it can hide the end of the cluster.
    pub url: Content,
    /// Why the last request failed; empty after a success.
    pub error: String,
}

/// Something that went wrong with one object.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Incident {
    /// A name for programs: `crash-loop`.
    pub kind: String,
    /// The name of the object.
    pub subject: String,
    /// Tells one failure of the object from the next. Empty once the failure has ended.
    pub occurrence: String,
    /// A sentence about the latest failure.
    pub text: String,
    /// When the leader noticed the latest failure.
    pub at: Timestamp,
    /// Number of failures that no delivered message has covered.
    pub untold: u32,
    /// Number of attempts to deliver them.
    pub attempts: u32,
    /// They are not posted before this time.
    pub due_at: Timestamp,
    /// When to post that the failure has ended; `None` while it lasts, and after that message.
    pub end_due_at: Option<Timestamp>,
    /// How often the failure has ended.
    pub recoveries: u32,
}

impl Notifier {
    /// Whether failures are posted.
    #[must_use]
    pub fn is_on(&self) -> bool {
        !self.url.0.is_empty()
    }

    /// The number of failures that wait for a message.
    #[must_use]
    pub fn waiting(&self) -> u32 {
        let untold = self.incidents.iter().map(|it| it.untold);
        untold.fold(0, u32::saturating_add)
    }
}

impl Incident {
    pub(crate) fn is(&self, kind: &str, subject: &str) -> bool {
        self.kind == kind && self.subject == subject
    }
}
