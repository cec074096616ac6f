//! Follows a cluster whose state has gone back, and never follows a manager that only lags behind.
//!
//! The version of a table is an index of the Raft log. After a restore, the cluster uses the same indexes again for other
//! changes, so a node cannot tell from a version which of two tables is right. It relies on the session instead:
//!
//! 1. A manager welcomes a node only after the leader has confirmed the latest version with a quorum, and the manager has
//!    applied it (`manager/src/dispatcher/session.rs`). The welcome names this version.
//! 2. The first table of the session therefore replaces the node's table, whichever version is greater. So does the
//!    complete set of assignments. Within a session, versions only grow.
//! 3. The balancer accepts a lower version from a session, but not from the node's disk (`agent/src/routing.rs`). The
//!    relay of the container network always takes the table that it is given.
//! 4. An acknowledgement counts only for a table that this agent has passed on, and that the state has reached.
//!
//! | event | effect |
//! |---|---|
//! | a follower lags behind, or a leader is cut off | it welcomes no node |
//! | managers restart from copies of their files | sessions begin again, and all nodes take the restored table |
//! | the copy is from before a disaster recovery | nodes refuse its incarnation until `init --force-new-cluster` starts a later one |
//! | a new incarnation has a lower version than the last one | as for copies |
//! | the node's own directory is replaced | its balancer loses the control socket, and retires once a successor runs (`lb/src/control/server.rs`) |
//! | a task was created after the backup | it is not in the complete set, so its node stops it |
//! | a task has ended since the backup | its node reports the end, and the leader replaces it |
//! | a node joined after the backup | it is refused like a removed node, and must join again |
//! | the manager is of version 0.1.0 | its welcome has no version, and only greater versions are taken |
//!
//! # What a restore must do
//!
//! - Stop the manager and start it on the restored state. This ends its sessions, and drops the tables that it has derived
//!   and the acknowledgements that it has heard. A state that is replaced under a running session reaches no node.
//! - Start an incarnation that is greater than any that a node may have seen (`core::recovery`). Otherwise managers
//!   with the replaced state could take the nodes back.
//!
//! It need not raise the version, nor touch the files or the balancer of any agent.

use swarmlet_core::endpoints::Table;
use swarmlet_core::model::Version;

/// Returns the table that replaces `held`; `None` if `held` stays. For the first table of a session, `confirmed` is the
/// version of the welcome.
pub(super) fn next(
    held: Option<&Table>,
    mut table: Table,
    confirmed: Option<Version>,
) -> Option<Table> {
    let Some(held) = held else {
        return Some(table);
    };
    let Some(confirmed) = confirmed else {
        return (held.version < table.version).then_some(table);
    };
    if held.version <= confirmed {
        // Managers give the same table different versions, depending on when they started. This one is right for every
        // version up to the confirmed one, and the leader would ignore an acknowledgement that went back.
        table.version = table.version.max(held.version);
    } else {
        tracing::warn!(
            from = %held.version,
            to = %confirmed,
            "the cluster's state was restored: this node returns to its routing table"
        );
    }
    Some(table)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The version in use after a table has arrived at a node that holds version 100; `None` if the table is ignored.
    fn check(version: u64, confirmed: Option<u64>) -> Option<u64> {
        let table = |version| Table {
            version: Version(version),
            ..Table::default()
        };
        let taken = next(Some(&table(100)), table(version), confirmed.map(Version));
        taken.map(|table| table.version.0)
    }

    #[test]
    fn within_a_session_versions_only_grow() {
        assert_eq!(check(99, None), None);
        assert_eq!(check(100, None), None);
        assert_eq!(check(101, None), Some(101));
    }

    #[test]
    fn the_first_table_of_a_session_is_always_taken() {
        assert_eq!(check(40, Some(50)), Some(40));
        // The restored state has passed the node's version, with other changes.
        assert_eq!(check(40, Some(100)), Some(100));
        assert_eq!(check(40, Some(120)), Some(100));
        assert_eq!(check(110, Some(120)), Some(110));
    }
}
