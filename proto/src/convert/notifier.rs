//! Converts the state of notifications, and findings.

use swarmlet_core::findings::{Finding, FindingLevel};
use swarmlet_core::model::{Incident, Notifier, NotifierPing};

use super::Malformed;
use super::field::{Field, mirrored, nested, record};
use crate::v1;

record!(Notifier {
    version, url, incidents, attempts, error, lost, ping;
    since = since_ms, retry_at = retry_at_ms, paced_until = paced_until_ms
});
record!(Incident {
    kind, subject, occurrence, text, untold, attempts, recoveries;
    at = at_ms, due_at = due_at_ms, end_due_at = end_due_at_ms
});
record!(NotifierPing { url, error });
mirrored!(FindingLevel {
    Ok,
    Unclear,
    Warning,
    Problem
});
nested!(Incident, NotifierPing);

impl From<&Finding> for v1::Finding {
    fn from(finding: &Finding) -> Self {
        Self {
            level: finding.level.encode(),
            is_outage: finding.is_outage,
            check: finding.check.clone(),
            text: finding.text.clone(),
            remedy: finding.remedy.clone(),
            node: finding.node.encode(),
            kind: finding.kind.clone(),
            subject: finding.subject.clone(),
            occurrence: finding.occurrence.clone(),
            posted_from_ms: finding.posted_from.encode(),
        }
    }
}

impl TryFrom<v1::Finding> for Finding {
    type Error = Malformed;

    fn try_from(message: v1::Finding) -> Result<Self, Malformed> {
        Ok(Self {
            level: Field::decode("level", message.level)?,
            is_outage: message.is_outage,
            check: message.check,
            text: message.text,
            remedy: message.remedy,
            node: Field::decode("node", message.node)?,
            object: None,
            kind: message.kind,
            subject: message.subject,
            occurrence: message.occurrence,
            posted_from: Field::decode("posted_from_ms", message.posted_from_ms)?,
        })
    }
}
