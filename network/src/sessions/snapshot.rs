//! Sessions on their way to the relay that replaces this one.

use std::net::{Ipv4Addr, SocketAddrV4};
use std::time::Instant;

use serde::{Deserialize, Serialize};

use super::{Ends, Period, Route, Sessions};

/// The current and the previous period. A later version may read this, so new fields need defaults.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Snapshot {
    current: SavedPeriod,
    previous: SavedPeriod,
}

/// Lists, because the keys of a map in JSON must be text.
#[derive(Debug, Serialize, Deserialize)]
struct SavedPeriod {
    routes: Vec<(Ends, Route)>,
    requests: Vec<((SocketAddrV4, Ipv4Addr), Ends)>,
}

impl Sessions {
    pub(crate) fn snapshot(&mut self, now: Instant) -> Snapshot {
        self.advance(now);
        let save = |period: &Period| SavedPeriod {
            routes: period.routes.clone().into_iter().collect(),
            requests: period.requests.clone().into_iter().collect(),
        };
        Snapshot {
            current: save(&self.current),
            previous: save(&self.previous),
        }
    }

    /// The current period begins anew, so no session ends earlier than it would have.
    pub(crate) fn restore(snapshot: Snapshot, now: Instant) -> Self {
        let restore = |saved: SavedPeriod| {
            let mut period = Period::default();
            for (ends, route) in saved.routes {
                period.insert(ends, route);
            }
            period.requests.extend(saved.requests);
            period
        };
        Self {
            current: restore(snapshot.current),
            previous: restore(snapshot.previous),
            began_at: Some(now),
            ..Self::default()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::example;
    use crate::index::Index;
    use crate::sessions::{MAX_SESSIONS, PERIOD};

    fn ends(last: u8, port: u16) -> Ends {
        Ends {
            client: SocketAddrV4::new([10, 208, 0, last].into(), port),
            service: "10.208.0.10:8125".parse().unwrap(),
        }
    }

    fn successor(sessions: &mut Sessions, now: Instant) -> Sessions {
        let sent = serde_json::to_value(sessions.snapshot(now)).unwrap();
        Sessions::restore(serde_json::from_value(sent).unwrap(), now)
    }

    #[test]
    fn a_successor_keeps_each_task_and_source() {
        let (index, begun) = (Index::new(example::table("a")), Instant::now());
        let (mut old, now) = (Sessions::default(), begun + PERIOD);
        // The third needs another source than its own port.
        let clients = [
            (ends(20, 9), begun),
            (ends(20, 5), begun),
            (ends(31, 9), now),
            (ends(31, 6), now),
        ];
        let routes = clients.map(|(ends, at)| (ends, old.route(&index, ends, at).unwrap()));

        let mut new = successor(&mut old, now);
        for (ends, route) in routes.into_iter().rev() {
            let other_socket = SocketAddrV4::new(*route.task.address.ip(), 4000);
            let branch = new.answered(other_socket, route.source, now);
            assert_eq!(branch.map(|branch| branch.client), Some(ends.client));
            assert_eq!(
                new.answered(route.task.address, route.source, now),
                Some(ends)
            );
            assert_eq!(new.route(&index, ends, now), Some(route));
        }
    }

    #[test]
    fn a_session_that_has_ended_does_not_return() {
        let (index, begun) = (Index::new(example::table("a")), Instant::now());
        let (mut old, now) = (Sessions::default(), begun + 2 * PERIOD);
        let route = old.route(&index, ends(20, 9), begun).unwrap();
        assert_eq!(
            successor(&mut old, now).answered(route.task.address, route.source, now),
            None
        );
    }

    #[test]
    fn all_sessions_fit_into_a_frame_of_the_control_socket() {
        let longest: SocketAddrV4 = "255.255.255.255:65535".parse().unwrap();
        let ends = Ends {
            client: longest,
            service: longest,
        };
        let id = swarmlet_core::model::NodeId::from_random(u128::MAX).to_string();
        let task = crate::judge::End {
            task: id.clone(),
            address: longest,
        };
        let route = Route {
            node: id,
            task,
            source: longest,
            is_branch: false,
        };
        let session = SavedPeriod {
            routes: vec![(ends, route)],
            requests: vec![((longest, *longest.ip()), ends)],
        };
        let size = serde_json::to_string(&session).unwrap().len();
        assert!(2 * MAX_SESSIONS * size < 16 << 20, "{size}");
    }
}
