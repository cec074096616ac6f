//! The only texts of swarmlet on which its decisions may depend. Never reword them.
//!
//! Some are stored in the state, which outlives an upgrade. Others reach programs of other releases in a field that has
//! only text. The code that writes such a text takes it from here as well.
//!
//! Errors have an [`ErrorKind`] instead. Up to version 0.4.0 they had none, so this module also recognises the messages
//! of those releases. They in turn read today's messages: rewording one costs them its special treatment.

use super::ErrorKind;

/// The status message of a node that is down because its user has run `leave`.
pub(crate) const HAS_LEFT: &str = "the node has left the swarm";

/// The status message of a task that has used up its start period.
pub(crate) const NEVER_HEALTHY: &str = "not healthy in time";

/// The status message of a task whose container is paused.
pub const PAUSED: &str = "paused";

/// Ends the error of a task that was killed for memory.
pub(crate) const OUT_OF_MEMORY: &str = "out of memory";

/// Ends the error of a task that has survived such a kill, and failed later.
pub(crate) const MEMORY_KILL: &str = "a process was killed for memory";

/// Begins the error of a task that the scheduler cannot place.
pub const NO_SUITABLE_NODE: &str = "no suitable node";

/// The message of a rollback that no failure has caused.
pub const MANUAL_ROLLBACK: &str = "manually requested rollback";

/// Precedes the cause in the message of any other rollback.
pub(crate) const ROLLED_BACK_DUE_TO: &str = "update rolled back due to ";

/// Separates the message of a rollback from its warning.
pub(crate) const BEFORE_WARNING: &str = "; warning: ";

/// Begins the sentence about the protection that a rollback does not undo.
pub(crate) const ROLLBACK_KEEPS: &str = "the rollback keeps ";

/// Part of the warning about a port that a change leaves unprotected.
pub(crate) const ITS_GUARD: &str = "its guard";

/// Begins the note that a volume keeps all replicas on one host.
pub(crate) const ONE_HOST: &str = "note: all replicas";

/// Begins the warning about a task that may start next to its successor.
pub(crate) const TWO_WRITERS: &str = "warning: risk of two writers";

/// Part of Docker's warning about an image without a digest.
pub const NOT_ON_REGISTRY: &str = "could not be accessed on a registry";

/// Begins the stored reason of an Auto Scaling group whose new hosts are overdue.
pub(crate) fn late_hosts(group: &str) -> String {
    format!("new hosts of group {group} have not joined")
}

/// Stored with each option of a route, so that a program without the option refuses the route.
#[must_use]
pub fn route_option_notice(key: &str) -> String {
    format!("{key} needs a newer version of swarmlet on every node and client")
}

/// The kind of an error that a release up to 0.4.0 has sent.
#[must_use]
pub fn error_kind(message: &str) -> Option<ErrorKind> {
    // These come first, because their values may contain any other text.
    let with_values = not_found(message)
        .or_else(|| file_in_use(message))
        .or_else(|| failed_objects(message));
    if with_values.is_some() {
        with_values
    } else if message.ends_with("is not available on this port")
        || message == "the first message must start a command"
    {
        Some(ErrorKind::UnknownCall)
    } else if message.contains("needs a newer version")
        || message.contains("policy: unknown value")
        || message.ends_with("the kind of its target")
    {
        Some(ErrorKind::UnknownValue)
    } else if message.starts_with("The swarm does not have a leader") {
        Some(ErrorKind::NoLeader)
    } else if message.starts_with("the disk of this manager") {
        Some(ErrorKind::DiskFull)
    } else if message.contains("cannot listen on") && message.contains("--listen-addr") {
        Some(ErrorKind::ClusterPortUnavailable)
    } else {
        None
    }
}

/// Whether `doctor` of a release up to 0.4.0 has found no engine that answers.
#[must_use]
pub fn is_engine_unavailable(subject: &str, found: &str) -> bool {
    subject == "engine" && found.contains("is unavailable")
}

fn not_found(message: &str) -> Option<ErrorKind> {
    let (object, name) = message.strip_prefix("no such ")?.split_once(": ")?;
    Some(ErrorKind::NotFound {
        object: object.to_owned(),
        name: name.to_owned(),
    })
}

fn file_in_use(message: &str) -> Option<ErrorKind> {
    let (object, rest) = message.split_once(':')?.0.split_once(' ')?;
    let (name, service) = rest.split_once(" is in use by service ")?;
    matches!(object, "secret" | "config").then(|| ErrorKind::FileInUse {
        object: object.to_owned(),
        name: name.to_owned(),
        service: service.to_owned(),
    })
}

fn failed_objects(message: &str) -> Option<ErrorKind> {
    let report = message
        .strip_prefix("the load command ended with code 65: ")?
        .to_owned();
    Some(ErrorKind::SecondaryObjectsFailed { report })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn texts_are_those_of_version_0_4() {
        for (text, released) in [
            (HAS_LEFT, "the node has left the swarm"),
            (NEVER_HEALTHY, "not healthy in time"),
            (PAUSED, "paused"),
            (OUT_OF_MEMORY, "out of memory"),
            (MEMORY_KILL, "a process was killed for memory"),
            (NO_SUITABLE_NODE, "no suitable node"),
            (MANUAL_ROLLBACK, "manually requested rollback"),
            (ROLLED_BACK_DUE_TO, "update rolled back due to "),
            (BEFORE_WARNING, "; warning: "),
            (ITS_GUARD, "its guard"),
            (ROLLBACK_KEEPS, "the rollback keeps "),
            (ONE_HOST, "note: all replicas"),
            (TWO_WRITERS, "warning: risk of two writers"),
            (NOT_ON_REGISTRY, "could not be accessed on a registry"),
        ] {
            assert_eq!(text, released);
        }
        assert_eq!(late_hosts("a"), "new hosts of group a have not joined");
        assert_eq!(
            route_option_notice("allow"),
            "allow needs a newer version of swarmlet on every node and client"
        );
    }
}
