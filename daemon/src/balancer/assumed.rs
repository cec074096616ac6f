//! Estimates the connections of a balancer that has not reported since the table changed.
//!
//! A draining task may stop once no balancer reports a connection to it. An unresponsive balancer must not
//! count as having no connections.

use std::collections::HashSet;

use swarmlet_lb::status::RemovedEndpoint;
use swarmlet_lb::table::{Endpoint, EndpointState, ListenAddress, Table};

/// The endpoints that get no new connections by the table `now`. A balancer that had the table `had`, and
/// `reported` these endpoints, may have a connection to each of the others.
pub(super) fn assumed(
    reported: &[RemovedEndpoint],
    had: Option<&Table>,
    now: &Table,
) -> Vec<RemovedEndpoint> {
    let ready: HashSet<_> = endpoints(now)
        .filter(|(_, endpoint)| endpoint.state == EndpointState::Ready)
        .map(|(listen, endpoint)| (listen, endpoint.id.as_str()))
        .collect();
    let is_leaving = |listen, id| !ready.contains(&(listen, id));
    let reported = reported.iter();
    let mut leaving: Vec<_> = reported
        .filter(|one| is_leaving(one.listen, &one.id))
        .cloned()
        .collect();
    let known: HashSet<_> = leaving
        .iter()
        .map(|one| (one.listen, one.id.clone()))
        .collect();
    let had = had.into_iter().flat_map(endpoints);
    let unknown = had
        .filter(|(listen, endpoint)| is_leaving(*listen, &endpoint.id))
        .filter(|(listen, endpoint)| !known.contains(&(*listen, endpoint.id.clone())));
    leaving.extend(unknown.map(|(listen, endpoint)| RemovedEndpoint {
        listen,
        id: endpoint.id.clone(),
        address: endpoint.address,
        active: 1,
    }));
    leaving
}

fn endpoints(table: &Table) -> impl Iterator<Item = (ListenAddress, &Endpoint)> {
    let listeners = table.listeners.iter();
    listeners.flat_map(|one| one.endpoints.iter().map(|endpoint| (one.listen, endpoint)))
}

#[cfg(test)]
mod tests {
    use super::super::fake::table;
    use super::*;

    #[track_caller]
    fn check(reported: &[(&str, u64)], had: &str, now: &str, expected: &[(&str, u64)]) {
        let reported: Vec<_> = reported
            .iter()
            .map(|(id, active)| RemovedEndpoint {
                listen: 80.into(),
                id: (*id).to_owned(),
                address: ([10, 0, 0, 1], 80).into(),
                active: *active,
            })
            .collect();
        let found = assumed(&reported, Some(&table(1, had)), &table(2, now));
        let found: Vec<_> = found
            .iter()
            .map(|one| (one.id.as_str(), one.active))
            .collect();
        assert_eq!(found, expected, "{reported:?}, {had:?}, {now:?}");
    }

    #[test]
    fn a_silent_balancer_may_have_connections_to_what_has_left_the_rotation() {
        check(&[], "a b", "a b", &[]);
        check(&[], "a b", "a -b", &[("b", 1)]);
        check(&[], "a b", "a", &[("b", 1)]);
        // It never knew this one.
        check(&[], "a", "a -b", &[]);
        // It has reported, and got no new connections since then.
        check(&[("b", 0)], "a -b", "a -b", &[("b", 0)]);
        check(&[("b", 7)], "a -b", "-a", &[("b", 7), ("a", 1)]);
        check(&[("b", 7)], "a -b", "a b", &[]);
    }
}
