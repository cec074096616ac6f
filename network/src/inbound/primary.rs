//! Lets the node of a primary decide about the clients of other hosts.
//!
//! Only this node has the newest result of the primary check. The tables of other nodes follow a moment later, and not at
//! all without a quorum. A connection through a service therefore needs the consent of both tables:
//!
//! | this node's table | a new connection | an open connection | datagrams |
//! |---|---|---|---|
//! | the task serves | is accepted | stays | pass |
//! | the task is unconfirmed | is denied | stays | are dropped |
//! | the task is not the primary | is denied | is reset | are dropped |
//! | the service follows no primary | is accepted | stays | pass |
//!
//! A denial first waits briefly for a newer table. The client's relay or balancer then lets the client wait, and asks
//! again. Connections to the task's own address are not affected.

use std::future::pending;

use futures_util::future::BoxFuture;

use crate::index::Index;
use crate::table::Primary;
use crate::tables::Tables;
use crate::wire::{Kind, Request};

/// Ends when a connection must be reset.
pub(super) type Fence = BoxFuture<'static, ()>;

/// Whether the destination has the role that the request needs, if it needs one.
pub(super) fn admits(index: &Index, request: &Request) -> bool {
    primary(index, request).is_none_or(|primary| primary.admits(&request.destination.task))
}

/// The fence for a request that `index` has admitted; `None` if it is not for a primary.
pub(super) fn fence(tables: &Tables, index: &Index, request: &Request) -> Option<Fence> {
    if request.kind != Kind::PrimaryConnect && primary(index, request).is_none() {
        return None;
    }
    let (mut changes, tables, request) = (tables.changes(), tables.clone(), request.clone());
    Some(Box::pin(async move {
        loop {
            let task = &request.destination.task;
            let stays = primary(&tables.current(), &request).map(|primary| match request.kind {
                // A tunnel also carries new flows.
                Kind::Tunnel => primary.admits(task),
                _ => primary.keeps(task),
            });
            match stays {
                Some(false) => return,
                // The port has become an ordinary one, whose connections outlast its entry.
                None if request.kind != Kind::PrimaryConnect => pending().await,
                // This cannot fail, because `tables` has the sender.
                Some(true) | None => _ = changes.changed().await,
            }
        }
    }))
}

/// The primary that a request depends on.
fn primary<'a>(index: &'a Index, request: &Request) -> Option<&'a Primary> {
    let to = &request.destination;
    match request.kind {
        Kind::PrimaryConnect | Kind::PrimaryDatagram => index.primary(*to.address.ip()),
        Kind::Published | Kind::Tunnel => match index.published(&to.task, to.address.port()) {
            Some(published) => published.primary.as_ref(),
            None => Some(&Primary::Vacant),
        },
        Kind::Connect | Kind::Datagram | Kind::Probe => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::example;
    use crate::judge::End;

    #[test]
    fn a_standby_is_reached_only_by_its_own_address() {
        let mut table = example::table("b");
        let db = &mut table.networks[0].services[0];
        db.primary = Some(Primary::Serving("db1".to_owned()));
        let [source, destination] = [0, 1].map(|number| End::new(&db.tasks[number], 5432));
        let mut request = Request {
            kind: Kind::Connect,
            version: 1,
            source,
            destination,
        };
        let index = Index::new(table);
        assert!(fence(&Tables::default(), &index, &request).is_none());
        for (kind, expected) in [
            (Kind::Connect, true),
            (Kind::Datagram, true),
            (Kind::PrimaryConnect, false),
            (Kind::PrimaryDatagram, false),
        ] {
            request.kind = kind;
            assert_eq!(admits(&index, &request), expected, "{kind:?}");
        }
    }
}
