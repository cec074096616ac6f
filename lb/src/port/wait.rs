//! Clients that wait because no endpoint accepts their connection, while the table expects one.
//!
//! Plain ports, ports with TLS and the extension all wait in this way. Nothing here runs for a client whose connect
//! succeeds. Nothing is consumed from a client that waits.
//!
//! A waiting client looks at the port again after each pause. A notification would send all clients to the new
//! endpoint in the same moment, and overflow its queue. The pauses grow with the number of clients instead.
//!
//! | event | effect |
//! |---|---|
//! | an endpoint becomes ready | each client tries it after its pause |
//! | the endpoint refuses | the clients keep waiting, and take turns in trying it |
//! | the table expects no endpoint any more, or the wait or the gap is too long | the clients are refused |
//! | too many clients wait | further ones are refused at once |
//! | a client resets its connection | it leaves |
//! | a client ends its side | it may still read an answer, so it leaves only if half of the places are taken |
//! | the balancer is replaced | the clients stay: a replaced balancer still gets tables |

use std::{
    os::fd::AsFd,
    sync::{Arc, atomic::Ordering},
    time::{Duration, Instant},
};

use rustix::event::{PollFd, PollFlags, Timespec, poll};

use super::{Port, Tracked};
use crate::{
    connection::Step, random::random, room::Room, select::EndpointKey, table::EndpointState,
    timeouts::Timeouts,
};

/// Maximum number of waiting clients of one port: the queue of a listening socket has the same length.
const MAX_WAITING: usize = 4096;
/// The longest pause of a client that waits alone.
const PAUSE: Duration = Duration::from_millis(50);
/// Each waiting client prolongs the pauses by this time, so all of them together look a few thousand times a second.
const PAUSE_PER_CLIENT: Duration = Duration::from_micros(400);
/// Interval at which one of the waiting clients tries endpoints that are ejected.
const TRIAL: Duration = Duration::from_millis(100);

/// A port's time without a usable endpoint.
#[derive(Debug, Default)]
pub(super) struct Gap {
    expects_endpoint: bool,
    /// `None` while no client has missed an endpoint, and the table lists a ready one.
    since: Option<Instant>,
    next_trial: Option<Instant>,
}

/// One client's wait, which begins with the first call of [`Wait::next`].
#[derive(Debug, Default)]
pub(crate) struct Wait {
    place: Option<Place>,
    has_paused: bool,
}

/// Counts a waiting client until it is dropped.
#[derive(Debug)]
struct Place {
    port: Arc<Port>,
    since: Instant,
}

/// What is known about a waiting client.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Presence {
    Present,
    /// It has sent its FIN. Whether it still reads is unknown.
    HungUp,
    Gone,
}

impl Gap {
    /// Applies a table. `before` and `after` are the port's ready endpoints.
    pub(super) fn update(
        &mut self,
        expects_endpoint: bool,
        [before, after]: [&[EndpointKey]; 2],
        now: Instant,
    ) {
        if expects_endpoint != self.expects_endpoint || before != after {
            self.expects_endpoint = expects_endpoint;
            self.since = after.is_empty().then_some(now);
        }
    }

    /// Records a successful connect.
    pub(super) fn end(&mut self) {
        self.since = None;
    }

    fn lets_wait(&mut self, limit: Duration, now: Instant) -> bool {
        self.expects_endpoint && now.duration_since(*self.since.get_or_insert(now)) < limit
    }

    fn take_trial(&mut self, now: Instant) -> bool {
        let is_due = self.next_trial.is_none_or(|at| at <= now);
        if is_due {
            self.next_trial = Some(now + TRIAL);
        }
        is_due
    }
}

impl Wait {
    /// What a client does after its connects have failed, and after each pause.
    pub(crate) fn next(
        &mut self,
        port: &Arc<Port>,
        (timeouts, room): (&Timeouts, &Room),
        presence: impl FnOnce() -> Presence,
        now: Instant,
    ) -> Step {
        let has_paused = std::mem::take(&mut self.has_paused);
        let has_turn = has_paused && port.gives_turn(now);
        if !has_turn && !port.lock().gap.lets_wait(timeouts.gap, now) {
            return Step::GiveUp;
        }
        let is_new = self.place.is_none();
        let place = self.place.get_or_insert_with(|| Place::take(port, now));
        let waiting = place.port.waiting();
        // The last quarter of all connections is left to ports that have endpoints.
        let is_full = waiting > MAX_WAITING || !room.has_spare();
        let is_crowded = waiting > MAX_WAITING / 2 || room.taken() > room.limit() / 2;
        let leaves = match presence() {
            Presence::Present => false,
            Presence::HungUp => is_crowded && !has_turn,
            Presence::Gone => true,
        };
        let is_late = !has_turn && now.duration_since(place.since) >= timeouts.successor;
        if leaves || is_late || (is_new && is_full) {
            return Step::GiveUp;
        }
        if has_turn {
            return Step::Connect;
        }
        self.has_paused = true;
        let left = timeouts.successor - now.duration_since(place.since);
        Step::Pause(pause(waiting, random()).min(left))
    }

    /// Pauses until the client may connect again, to the returned port. Returns `None` if it must give up.
    pub(crate) async fn until_turn(
        &mut self,
        port: impl Fn() -> Option<Arc<Port>>,
        limits: (&Timeouts, &Room),
        presence: impl Fn() -> Presence,
    ) -> Option<Arc<Port>> {
        loop {
            let port = port()?;
            match self.next(&port, limits, &presence, Instant::now()) {
                Step::Connect => return Some(port),
                Step::Pause(pause) => tokio::time::sleep(pause).await,
                Step::GiveUp => return None,
            }
        }
    }
}

/// Between the half and the whole of the longest pause, so that clients that came together do not stay together.
fn pause(waiting: usize, random: u64) -> Duration {
    let longest = PAUSE + PAUSE_PER_CLIENT * u32::try_from(waiting).unwrap_or(u32::MAX);
    longest * u32::try_from(500 + random % 500).unwrap_or(1000) / 1000
}

impl Presence {
    /// Asks the kernel, without reading from the socket.
    pub(crate) fn of(client: impl AsFd) -> Self {
        let mut polled = [PollFd::new(&client, PollFlags::RDHUP)];
        // After an error there are no flags, and the client keeps waiting.
        let _ = poll(&mut polled, Some(&Timespec::default()));
        let flags = polled[0].revents();
        if flags.intersects(PollFlags::ERR | PollFlags::HUP) {
            Self::Gone
        } else if flags.contains(PollFlags::RDHUP) {
            Self::HungUp
        } else {
            Self::Present
        }
    }
}

impl Place {
    fn take(port: &Arc<Port>, since: Instant) -> Self {
        port.waiting.fetch_add(1, Ordering::Relaxed);
        let port = Arc::clone(port);
        Self { port, since }
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        self.port.waiting.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Port {
    /// The number of clients that wait for an endpoint.
    pub(crate) fn waiting(&self) -> usize {
        self.waiting.load(Ordering::Relaxed)
    }

    /// Whether a waiting client should try the endpoints now.
    fn gives_turn(&self, now: Instant) -> bool {
        let mut guard = self.lock();
        let choice = &mut *guard;
        let is_ready = |one: &&Tracked| one.state == EndpointState::Ready;
        let ready = || choice.tracked.values().filter(is_ready);
        ready().any(|one| !one.health.is_ejected() && !one.host_lost)
            || (ready().next().is_some() && choice.gap.take_trial(now))
    }
}

#[cfg(test)]
mod tests;
