//! Finds out whether the published TCP ports of a container answer.
//!
//! The node connects to each target until one connect succeeds. After that the list of listening sockets is enough. If
//! the socket leaves the list, or if there is no list, the node connects again. It completes no handshake.
//!
//! ```text
//! closed ──a connect succeeds──> answers ──connects are refused for 5 s──> closed
//! ```
//!
//! A port that has closed again *comes and goes*, and no update asks for it. So does a port next to a closed one, until it
//! has been open for a while: programs that open ports on request take them from a range.

use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::time::Duration;

use futures_util::future::join_all;
use socket2::SockRef;
use swarmlet_core::model::Probed;
use swarmlet_primitives::Backoff;
use tokio::net::TcpSocket;
use tokio::time::{Instant, timeout};

use super::pace::Pace;

/// The container is on this host, so a connect takes microseconds unless packets are dropped.
const CONNECT_LIMIT: Duration = Duration::from_secs(1);

/// Limits the descriptors and the time of one round, because a task may publish a range of ports.
const MAX_CONNECTS: usize = 64;

/// First and longest pause after a failed connect. A socket that appears in the list is tried at once.
const RETRY: Backoff = Backoff::new(Duration::from_millis(200), Duration::from_secs(2));

/// Pause between connects to a port that answers but is not in the list.
const CONFIRM: Duration = Duration::from_secs(10);

/// A program that reopens its port, for example to reload its configuration, needs less time.
const CLOSED_AFTER: Duration = Duration::from_secs(5);

/// A port that is refused for a shorter time still counts as kept open.
const REOPENED_WITHIN: Duration = Duration::from_secs(1);

/// A port that is opened for one client waits less long for that client.
const ON_REQUEST: Duration = Duration::from_secs(10);

/// Most programs open all their ports within this time, and then need no report about their other sockets.
const EXPLAIN_AFTER: Duration = Duration::from_secs(1);

/// People read the sockets in one line.
const MAX_SOCKETS: usize = 8;

/// Docker's name server listens at this address in a container.
const ENGINE_RESOLVER: IpAddr = IpAddr::V4(Ipv4Addr::new(127, 0, 0, 11));

/// The target of a published TCP port.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Target {
    pub(crate) port: u16,
    /// Where the node's balancer connects; `None` if the container was started without the port.
    pub(crate) address: Option<SocketAddr>,
}

impl Target {
    /// The program sees no connection, because it may accept only one.
    async fn connect(self) -> io::Result<()> {
        let address = self.address.ok_or(io::ErrorKind::ConnectionRefused)?;
        let socket = match address {
            SocketAddr::V4(_) => TcpSocket::new_v4()?,
            SocketAddr::V6(_) => TcpSocket::new_v6()?,
        };
        // The kernel then holds back the last packet of the handshake, and a reset takes its place.
        SockRef::from(&socket).set_tcp_quickack(false)?;
        SockRef::from(&socket).set_linger(Some(Duration::ZERO))?;
        timeout(CONNECT_LIMIT, socket.connect(address))
            .await?
            .map(drop)
    }

    fn has_port_of(&self, socket: &SocketAddr) -> bool {
        self.address.is_some_and(|own| own.port() == socket.port())
    }

    fn is_served_by(&self, socket: &SocketAddr) -> bool {
        self.has_port_of(socket) && (socket.ip().is_unspecified() || self.address == Some(*socket))
    }
}

/// Decides when the targets of one container are tried, and what is reported.
#[derive(Debug)]
pub(super) struct Prober {
    ports: Vec<Port>,
    reported: Option<Probed>,
    pace: Pace,
    started: Instant,
    /// How long it took until a target answered.
    first_answer: Option<Duration>,
}

#[derive(Debug)]
struct Port {
    target: Target,
    /// `None` until the first connect, if nothing was reported before.
    answers: Option<bool>,
    is_listed: bool,
    /// `None` if it has not opened since the daemon's start.
    opened_at: Option<Instant>,
    has_closed: bool,
    refused_since: Option<Instant>,
    next_try: Instant,
    pause: Duration,
}

impl Prober {
    /// Continues after `reported`: a restart of the daemon closes no port.
    pub(super) fn new(targets: &[Target], reported: Option<Probed>, now: Instant) -> Self {
        let port = |&target: &Target| Port {
            target,
            answers: reported
                .as_ref()
                .map(|probed| !probed.closed.contains(&target.port)),
            is_listed: false,
            opened_at: None,
            has_closed: reported
                .iter()
                .any(|probed| probed.intermittent.contains(&target.port)),
            refused_since: None,
            next_try: now,
            pause: RETRY.first,
        };
        let ports: Vec<Port> = targets.iter().map(port).collect();
        let has_answered = ports.iter().any(|port| port.is_fine() || port.has_closed);
        Self {
            ports,
            first_answer: reported
                .as_ref()
                .filter(|_| has_answered)
                .map(|probed| probed.first_answer),
            reported,
            pace: Pace::default(),
            started: now,
        }
    }

    /// Connects to the targets that need it. `listed` are the listening sockets, as far as they are known.
    pub(super) async fn connect(&mut self, listed: &[SocketAddr]) {
        let due = self.due(listed, Instant::now());
        let connects = due.iter().map(|&index| self.ports[index].target.connect());
        let results = join_all(connects).await;
        for (index, result) in due.into_iter().zip(results) {
            self.ports[index].record(&result, Instant::now());
        }
    }

    /// Whether a target does not answer, or has stopped to.
    pub(super) fn is_waiting(&self) -> bool {
        !self.ports.iter().all(Port::is_fine)
    }

    /// Whether a report should say where the task listens.
    pub(super) fn wants_sockets(&self, now: Instant) -> bool {
        self.closed().next().is_some() && now.duration_since(self.started) >= EXPLAIN_AFTER
    }

    /// The result, if it must be reported now. `sockets` are those of the task, if they are wanted and known.
    pub(super) fn report(
        &mut self,
        sockets: Option<Vec<SocketAddr>>,
        now: Instant,
    ) -> Option<Probed> {
        if self.ports.is_empty() || self.ports.iter().any(|port| port.answers.is_none()) {
            return None;
        }
        let closed: Vec<u16> = self.closed().map(|target| target.port).collect();
        let sockets = match (sockets, &self.reported) {
            (Some(sockets), _) => self.telling(sockets),
            (None, Some(before)) if !closed.is_empty() => before.sockets.clone(),
            (None, _) => Vec::new(),
        };
        // A deployment waits for this. It needs no limit, because a port opens only as often as it was reported closed.
        let has_opened = |before: &Probed| before.closed.iter().any(|port| !closed.contains(port));
        let is_urgent = self.reported.as_ref().is_none_or(has_opened);
        if self.ports.iter().any(Port::is_fine) {
            let seconds = now.duration_since(self.started).as_secs();
            self.first_answer
                .get_or_insert(Duration::from_secs(seconds));
        }
        let probed = Some(Probed {
            closed,
            sockets,
            intermittent: self.intermittent(now),
            first_answer: self.first_answer.unwrap_or_default(),
        });
        if probed == self.reported || !(is_urgent || self.pace.admits(now)) {
            return None;
        }
        self.reported.clone_from(&probed);
        probed
    }

    fn closed(&self) -> impl Iterator<Item = &Target> {
        let closed = self.ports.iter().filter(|port| port.answers == Some(false));
        closed.map(|port| &port.target)
    }

    /// The targets that come and go.
    fn intermittent(&self, now: Instant) -> Vec<u16> {
        let comes_and_goes = |&(index, port): &(usize, &Port)| {
            let is_closed_neighbour = |other: &Port| {
                other.target.port.abs_diff(port.target.port) == 1
                    && (other.has_closed || other.answers == Some(false))
            };
            let is_young = port.opened_at.is_some_and(|at| now < at + ON_REQUEST);
            let mut near = self.ports.iter().skip(index.saturating_sub(1)).take(3);
            port.has_closed || (is_young && near.any(is_closed_neighbour))
        };
        let ports = self.ports.iter().enumerate().filter(comes_and_goes);
        ports.map(|(_, port)| port.target.port).collect()
    }

    /// The positions of the ports to try now, those that have waited longest first.
    fn due(&mut self, listed: &[SocketAddr], now: Instant) -> Vec<usize> {
        let mut due = Vec::new();
        for (index, port) in self.ports.iter_mut().enumerate() {
            let is_listed = listed.iter().any(|one| port.target.is_served_by(one));
            if std::mem::replace(&mut port.is_listed, is_listed) != is_listed {
                port.next_try = port.next_try.min(now);
                port.pause = RETRY.first;
            }
            if port.next_try <= now && !(is_listed && port.is_fine()) {
                due.push(index);
            }
        }
        due.sort_by_key(|&index| self.ports[index].next_try);
        due.truncate(MAX_CONNECTS);
        due
    }

    /// The sockets that explain most: first those on a closed port, then the lowest ports.
    fn telling(&self, mut sockets: Vec<SocketAddr>) -> Vec<SocketAddr> {
        sockets.retain(|socket| socket.ip() != ENGINE_RESOLVER);
        sockets.sort_by_cached_key(|socket| {
            let is_other = !self.closed().any(|target| target.has_port_of(socket));
            (is_other, socket.port(), socket.ip())
        });
        sockets.dedup();
        sockets.truncate(MAX_SOCKETS);
        sockets
    }
}

impl Port {
    fn is_fine(&self) -> bool {
        self.answers == Some(true) && self.refused_since.is_none()
    }

    fn record(&mut self, result: &io::Result<()>, now: Instant) {
        let Err(error) = result else {
            if self.answers.replace(true) != Some(true) {
                self.opened_at = Some(now);
            }
            self.refused_since = None;
            self.pause = RETRY.first;
            self.next_try = now + CONFIRM;
            return;
        };
        // Other errors, such as a full queue of a busy program, do not show that the port was closed.
        let is_refused = error.kind() == io::ErrorKind::ConnectionRefused;
        let since = is_refused.then(|| *self.refused_since.get_or_insert(now));
        self.has_closed |=
            self.answers == Some(true) && since.is_some_and(|since| now >= since + REOPENED_WITHIN);
        if self.answers.is_none() || since.is_some_and(|since| now >= since + CLOSED_AFTER) {
            self.answers = Some(false);
        }
        self.next_try = now + self.pause;
        self.pause = RETRY.after(self.pause);
    }
}

#[cfg(test)]
#[path = "reach_tests.rs"]
mod tests;
