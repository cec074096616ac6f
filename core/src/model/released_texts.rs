//! The only texts of swarmlet on which its decisions may depend. Never reword them.
//!
//! Some are stored in the state, which outlives an upgrade. Others reach programs of other releases in a field that has
//! only text. The code that writes such a text takes it from here as well.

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

/// Part of the warning about a port that a change leaves unprotected.
pub(crate) const ITS_GUARD: &str = "its guard";

/// Begins the note that a volume keeps all replicas on one host.
pub(crate) const ONE_HOST: &str = "note: all replicas";

/// Begins the warning about a task that may start next to its successor.
pub(crate) const TWO_WRITERS: &str = "warning: risk of two writers";

/// Part of Docker's warning about an image without a digest.
pub const NOT_ON_REGISTRY: &str = "could not be accessed on a registry";

/// Part of the only warning of `init` and `join` that `up` repeats.
pub const PUBLIC_ADDRESS: &str = "is a public address";

/// Begins the stored reason of an Auto Scaling group whose new hosts are overdue.
pub(crate) fn late_hosts(group: &str) -> String {
    format!("new hosts of group {group} have not joined")
}

/// Stored with each option of a route, so that a program without the option refuses the route.
#[must_use]
pub fn route_option_notice(key: &str) -> String {
    format!("{key} needs a newer version of swarmlet on every node and client")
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
            (ONE_HOST, "note: all replicas"),
            (TWO_WRITERS, "warning: risk of two writers"),
            (NOT_ON_REGISTRY, "could not be accessed on a registry"),
            (PUBLIC_ADDRESS, "is a public address"),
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
