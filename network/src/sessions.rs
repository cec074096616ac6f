//! Remembers which task gets the datagrams that a client sends to a service. Pure.
//!
//! A task sees the client's address. Its answers come back to the relay of the client's host, which
//! replaces their source by the service's address, because clients ignore other sources. A task on
//! the client's own host would answer past the relay. It therefore sees the service's address as its
//! client, with a port that is free there.
//!
//! A task may answer from another socket, as TFTP does. This begins a session between the client and that port of the
//! service's address. For a task on another host, it does so only until the port that the client has asked answers.

mod ring;
mod snapshot;

use std::collections::HashMap;
use std::mem;
use std::net::{Ipv4Addr, SocketAddrV4};
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};

use crate::index::{Holder, Index};
use crate::judge::End;
use crate::table::{Service, Task};
use ring::Ring;
pub(crate) use snapshot::Snapshot;

/// A session ends when the client has sent nothing for one to two periods. Answers do not extend it: a
/// task may also send unrelated datagrams to the same client, which then must have their true source.
const PERIOD: Duration = Duration::from_secs(30);
/// A period ends early after this number of sessions. A client that uses a new port for each datagram
/// thus only shortens the sessions of others, and does not keep them from beginning. Each session takes
/// about 200 bytes.
const MAX_SESSIONS: usize = 16_384;
/// Distance between the ports that are tried if the client's own is taken. It spreads them well, also
/// if a client has used thousands of adjacent ports.
const PORT_STEP: u16 = 40_503;
/// At most half of a service's ports are taken, so that few attempts suffice.
const PORT_ATTEMPTS: u16 = 64;

/// The sessions of this host's containers.
#[derive(Debug, Default)]
pub(crate) struct Sessions {
    /// Those whose client has sent something in this period.
    current: Period,
    /// The others, whose client has sent something in the previous one.
    previous: Period,
    began_at: Option<Instant>,
    /// By the service's address. With one for all, a client that alternates between two services could always reach the
    /// same task of each.
    rings: HashMap<Ipv4Addr, Ring>,
}

#[derive(Debug, Default)]
struct Period {
    routes: HashMap<Ends, Route>,
    /// The session of each answer, by the client as the task sees it, and the task.
    answers: HashMap<(SocketAddrV4, SocketAddrV4), Ends>,
    /// The sessions that any port of their task may answer, by the client as the task sees it, and the task's address.
    requests: HashMap<(SocketAddrV4, Ipv4Addr), Ends>,
}

/// The client and the service as the client sees them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct Ends {
    pub(crate) client: SocketAddrV4,
    pub(crate) service: SocketAddrV4,
}

/// Where a datagram for a service goes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Route {
    /// The node of the task.
    pub(crate) node: String,
    pub(crate) task: End,
    /// The client as the task sees it.
    pub(crate) source: SocketAddrV4,
    /// The task has begun the session from another socket. No other task could continue it.
    is_branch: bool,
}

impl Sessions {
    /// Returns the task for a client's datagram; `None` if no task is ready.
    pub(crate) fn route(&mut self, index: &Index, ends: Ends, now: Instant) -> Option<Route> {
        self.advance(now);
        let usable = |route: &Route| is_usable(index, route);
        if let Some(route) = self.current.routes.get(&ends).filter(|one| usable(one)) {
            return Some(route.clone());
        }
        let ended = self.current.remove(&ends);
        let known = ended.or_else(|| self.previous.remove(&ends));
        let known = known.filter(usable);
        let is_new = known.is_none();
        let route = known.or_else(|| self.choose(index, ends))?;
        let request = (route.source, *route.task.address.ip());
        let is_unanswered = self.previous.requests.get(&request) == Some(&ends);
        if is_new || is_unanswered || route.source != ends.client {
            self.current.requests.insert(request, ends);
        }
        self.current.insert(ends, route.clone());
        Some(route)
    }

    /// The ends of the session that a datagram of a task answers; `None` if it is no answer.
    pub(crate) fn answered(
        &mut self,
        task: SocketAddrV4,
        client: SocketAddrV4,
        now: Instant,
    ) -> Option<Ends> {
        self.advance(now);
        let (answer, request) = ((client, task), (client, *task.ip()));
        let asked = self.find(|period| period.requests.get(&request)).copied();
        if let Some(&ends) = self.find(|period| period.answers.get(&answer)) {
            if asked == Some(ends) && ends.client == client {
                self.current.requests.remove(&request);
                self.previous.requests.remove(&request);
            }
            return Some(ends);
        }
        let mut ends = asked?;
        let route = self.find(|period| period.routes.get(&ends));
        let mut route = route
            .filter(|route| route.task.address.ip() == task.ip())?
            .clone();
        (route.task.address, route.is_branch) = (task, true);
        ends.service.set_port(task.port());
        let taken = self.find(|period| period.routes.get(&ends));
        if taken.is_some_and(|other| other.task.task != route.task.task) {
            return None;
        }
        if route.source != ends.client {
            // No other client may get this source for as long as the new session lasts.
            self.current.requests.insert(request, asked?);
        }
        self.current.remove(&ends);
        self.previous.remove(&ends);
        self.current.insert(ends, route);
        Some(ends)
    }

    fn find<'a, T>(&'a self, get: impl Fn(&'a Period) -> Option<T>) -> Option<T> {
        get(&self.current).or_else(|| get(&self.previous))
    }

    /// The way of a new session.
    fn choose(&mut self, index: &Index, ends: Ends) -> Option<Route> {
        let (_, Holder::Service(service)) = index.holder(*ends.service.ip())? else {
            return None;
        };
        let node = &index.table().node;
        let ring = self.rings.entry(*ends.service.ip()).or_default();
        let task = ring.take_turn(&candidates(service, node), index.table().ring_start)?;
        let end = End::new(task, ends.service.port());
        let source = match task.node == *node {
            true => self.free_source(ends, end.address)?,
            false => ends.client,
        };
        Some(Route {
            source,
            node: task.node.clone(),
            task: end,
            is_branch: false,
        })
    }

    /// The client as a task of this host will see it.
    fn free_source(&self, ends: Ends, task: SocketAddrV4) -> Option<SocketAddrV4> {
        let port = |attempt: u16| {
            let distance = attempt.wrapping_mul(PORT_STEP);
            ends.client.port().wrapping_add(distance)
        };
        let ports = (0..PORT_ATTEMPTS).map(port).filter(|&port| port != 0);
        let mut sources = ports.map(|port| SocketAddrV4::new(*ends.service.ip(), port));
        sources.find(|&source| {
            let asked = self.find(|period| period.requests.get(&(source, *task.ip())));
            let answered = self.find(|period| period.answers.get(&(source, task)));
            answered.is_none() && asked.is_none_or(|other| other.client == ends.client)
        })
    }

    /// Begins a new period if it is time.
    fn advance(&mut self, now: Instant) {
        let age = self.began_at.map(|at| now.duration_since(at));
        let is_full = self.current.routes.len() >= MAX_SESSIONS;
        if age.is_some_and(|age| age < PERIOD) && !is_full {
            return;
        }
        self.previous = mem::take(&mut self.current);
        if age.is_some_and(|age| age >= 2 * PERIOD) {
            self.previous = Period::default();
        }
        self.began_at = Some(now);
    }
}

impl Period {
    fn insert(&mut self, ends: Ends, route: Route) {
        let answer = (route.source, route.task.address);
        self.answers.insert(answer, ends);
        self.routes.insert(ends, route);
    }

    fn remove(&mut self, ends: &Ends) -> Option<Route> {
        let route = self.routes.remove(ends)?;
        self.answers.remove(&(route.source, route.task.address));
        Some(route)
    }
}

fn is_usable(index: &Index, route: &Route) -> bool {
    let end = &route.task;
    match index.holder(*end.address.ip()) {
        Some((_, Holder::Task(service, task))) => {
            let keeps_branch = service
                .primary
                .iter()
                .all(|primary| primary.keeps(&task.id));
            task.id == end.task && ((route.is_branch && keeps_branch) || service.sends_to(task))
        }
        _ => false,
    }
}

/// The ready tasks take turns; if the service prefers them, only those of this node.
fn candidates<'a>(service: &'a Service, node: &str) -> Vec<&'a Task> {
    let tasks = service.tasks.iter();
    let ready: Vec<_> = tasks.filter(|task| service.sends_to(task)).collect();
    let local = ready.iter().copied().filter(|task| task.node == node);
    let local: Vec<_> = local.filter(|_| service.prefer_local).collect();
    if local.is_empty() { ready } else { local }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::example;
    use crate::table::{Primary, TaskState};

    const CLIENT: &str = "10.208.0.20:999";
    const OTHER: &str = "10.208.0.31:999";

    fn ends(client: &str) -> Ends {
        Ends {
            client: client.parse().unwrap(),
            service: "10.208.0.10:8125".parse().unwrap(),
        }
    }

    /// Sends a datagram to `db` and returns its way: `SOURCE > TASK`.
    fn send(sessions: &mut Sessions, index: &Index, client: &str, now: Instant) -> String {
        let Some(route) = sessions.route(index, ends(client), now) else {
            return "none".to_owned();
        };
        let answered = sessions.answered(route.task.address, route.source, now);
        assert_eq!(answered, Some(ends(client)));
        format!("{} > {}", route.source, route.task.task)
    }

    #[test]
    fn a_session_keeps_its_task() {
        let index = Index::new(example::table("a"));
        let sessions = &mut Sessions::default();
        let now = Instant::now();
        let (local, remote) = ("10.208.0.10:999 > db1", "10.208.0.20:999 > db2");
        assert_eq!(send(sessions, &index, CLIENT, now), local);
        // The next client gets the next task, and the one after it another port at the first.
        assert_eq!(
            send(sessions, &index, "10.208.0.20:5", now),
            "10.208.0.20:5 > db2"
        );
        assert_eq!(
            send(sessions, &index, OTHER, now),
            "10.208.0.10:41502 > db1"
        );
        let later = now + PERIOD;
        assert_eq!(send(sessions, &index, CLIENT, later), local);
        let later = later + 2 * PERIOD;
        let task = "10.208.0.31:8125".parse().unwrap();
        let source = "10.208.0.10:999".parse().unwrap();
        assert_eq!(sessions.answered(task, source, later), None);
        assert_eq!(send(sessions, &index, CLIENT, later), remote);
        assert_eq!(sessions.current.answers.len(), 1);
        assert_eq!(sessions.previous.answers.len(), 0);
    }

    #[test]
    fn sessions_and_their_branches_leave_a_former_primary() {
        let index = |primary| {
            let mut table = example::table("a");
            table.networks[0].services[0].primary = Some(primary);
            Index::new(table)
        };
        let (mut sessions, now) = (Sessions::default(), Instant::now());
        for id in ["db2", "db1"] {
            let serving = index(Primary::Serving(id.to_owned()));
            let route = sessions.route(&serving, ends(CLIENT), now).unwrap();
            assert_eq!(route.task.task, id);
            let socket = SocketAddrV4::new(*route.task.address.ip(), 4000);
            let branch = sessions.answered(socket, route.source, now).unwrap();
            assert_eq!(sessions.route(&index(Primary::Vacant), branch, now), None);
        }
    }

    #[test]
    fn another_socket_of_the_task_talks_with_the_client() {
        let index = Index::new(example::table("a"));
        let (mut sessions, now) = (Sessions::default(), Instant::now());
        // The first task is on this host.
        for (client, is_local) in [(CLIENT, true), ("10.208.0.20:5", false)] {
            let first = sessions.route(&index, ends(client), now).unwrap();
            let socket = |port| SocketAddrV4::new(*first.task.address.ip(), port);
            let branch = sessions.answered(socket(4000), first.source, now).unwrap();
            assert_eq!(
                format!("{} {}", branch.client, branch.service),
                format!("{client} 10.208.0.10:4000")
            );
            let back = sessions.route(&index, branch, now).unwrap();
            assert_eq!(
                (back.source, back.task.address),
                (first.source, socket(4000))
            );
            assert_eq!(
                sessions.answered(socket(8125), first.source, now),
                Some(ends(client))
            );
            // Without a session, a datagram of another host arrives with its true source.
            assert_eq!(
                sessions.answered(socket(4001), first.source, now).is_some(),
                is_local
            );
        }
        let other = Ends {
            service: "10.208.0.10:69".parse().unwrap(),
            ..ends(OTHER)
        };
        assert_eq!(
            sessions.route(&index, other, now).unwrap().source.port(),
            41_502
        );
    }

    #[test]
    fn a_transfer_from_another_socket_outlasts_a_drain_and_takes_over_no_session() {
        let mut table = example::table("a");
        let (index, now) = (Index::new(table.clone()), Instant::now());
        let mut sessions = Sessions::default();
        let first = sessions.route(&index, ends(CLIENT), now).unwrap();
        let socket = |port| SocketAddrV4::new(*first.task.address.ip(), port);
        let mut other = ends(CLIENT);
        other.service.set_port(5000);
        assert_eq!(sessions.route(&index, other, now).unwrap().task.task, "db2");
        assert_eq!(sessions.answered(socket(5000), first.source, now), None);

        let branch = sessions.answered(socket(4000), first.source, now).unwrap();
        table.networks[0].services[0].tasks[0].state = TaskState::Draining;
        let route = sessions.route(&Index::new(table), branch, now).unwrap();
        assert_eq!(route.task.address, socket(4000));
    }

    #[test]
    fn the_tasks_of_each_service_take_turns() {
        let mut table = example::table("a");
        let mut other = table.networks[0].services[0].clone();
        (other.name, other.address) = ("statsd".to_owned(), Some([10, 208, 0, 90].into()));
        for (task, last) in other.tasks.iter_mut().zip(91..) {
            (task.id, task.address) = (format!("statsd{last}"), [10, 208, 0, last].into());
        }
        table.networks[0].services.push(other);
        let (index, mut sessions) = (Index::new(table), Sessions::default());
        let reached = (1..).zip([10, 90, 10, 90]).map(|(port, last)| {
            let mut ends = ends(&format!("10.208.0.20:{port}"));
            ends.service.set_ip([10, 208, 0, last].into());
            sessions
                .route(&index, ends, Instant::now())
                .unwrap()
                .task
                .task
        });
        assert_eq!(
            Vec::from_iter(reached),
            ["db1", "statsd91", "db2", "statsd92"]
        );
    }

    #[test]
    fn only_ready_tasks_get_datagrams() {
        let mut table = example::table("a");
        let sessions = &mut Sessions::default();
        let now = Instant::now();
        let mut with_states = |first, second, expected| {
            let tasks = &mut table.networks[0].services[0].tasks;
            (tasks[0].state, tasks[1].state) = (first, second);
            let index = Index::new(table.clone());
            assert_eq!(send(sessions, &index, CLIENT, now), expected);
        };
        use TaskState::{Draining, Ready, Starting};
        with_states(Ready, Ready, "10.208.0.10:999 > db1");
        with_states(Draining, Ready, "10.208.0.20:999 > db2");
        with_states(Draining, Starting, "none");
        with_states(Ready, Starting, "10.208.0.10:999 > db1");
    }

    #[test]
    fn local_tasks_can_be_preferred() {
        let mut table = example::table("b");
        table.networks[0].services[0].prefer_local = true;
        let index = Index::new(table);
        let sessions = &mut Sessions::default();
        for port in [1, 2, 3] {
            let client = format!("10.208.0.99:{port}");
            let way = send(sessions, &index, &client, Instant::now());
            assert!(way.ends_with("db2"), "{way}");
        }
    }

    #[test]
    fn a_client_with_many_ports_does_not_stop_others() {
        let index = Index::new(example::table("a"));
        let sessions = &mut Sessions::default();
        let now = Instant::now();
        let first = send(sessions, &index, CLIENT, now);
        for number in 0..4 * MAX_SESSIONS {
            // Three clients use the same ports.
            let (host, port) = (number % 3, 1_000 + number / 3);
            let client = format!("10.208.1.{host}:{port}");
            assert_ne!(send(sessions, &index, &client, now), "none", "{number}");
            let count = sessions.current.routes.len() + sessions.previous.routes.len();
            assert!(count <= 2 * MAX_SESSIONS);
            // A client that continues to send keeps its task.
            if number % 1_000 == 0 {
                assert_eq!(send(sessions, &index, CLIENT, now), first);
            }
        }
    }
}
