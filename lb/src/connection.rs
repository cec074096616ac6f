//! One forwarded connection, from accept to close, as a pure state machine:
//! events in, operations out, no socket, clock or buffer.
//!
//! ```text
//!  +--failed, tries left--+
//!  v                      |
//! new ---------------> connecting ----> relaying --both ended--> over (closed)
//!  ^ ^                    |              |  +--silence-------------+
//!  | |                    | no endpoint  +--error, RST--> resetting+
//!  | |                    v                                        v
//!  | +---its turn----- waiting --none is expected, or too late--> over (reset)
//!  |                                                               ^
//! header --none, or none in time-----------------------------------+
//! ```
//!
//! A client that must send a PROXY header starts at `header`, all others start at
//! `new`.
//!
//! An engine runs the state machine: it reports what happened ([`Event`]) and
//! asks for operations ([`Connection::next`]) until none is left for now. An
//! operation that moves bytes is in progress until the engine reports its
//! completion; until then the machine does not return it again. A readiness-based
//! engine executes the operation immediately and reports `...Blocked` if it would
//! have to wait. A completion-based engine submits the operation and reports when
//! it is done. The state machine sees no difference.
//!
//! Invariants, for any sequence of events:
//!
//! * Before an endpoint is connected, only a PROXY header is received from the
//!   client. So a failed connect can be retried at another endpoint.
//! * Nothing is received in a direction while earlier bytes of that direction are
//!   still unsent. This is the backpressure: each direction holds at most one
//!   receive's worth of bytes.
//! * Each direction passes on an end (FIN) after its last byte. An abnormal end
//!   is always passed on as a reset, never as a FIN. It follows the last byte too, unless the
//!   receiver has stopped reading.

mod exchange;
mod flow;
mod resetting;
#[cfg(any(test, fuzzing))]
pub(crate) mod world;

pub use self::exchange::Finding;
pub(crate) use self::exchange::{
    ConnectFailure, Event, Limits, Moved, Operation, SendQueue, Side, Step,
};
use self::flow::{Flow, MAX_LIMIT, MIN_LIMIT, Phase};
pub(crate) use self::resetting::next_queue_check_ms;

/// Maximum number of connects for one client. More would keep the client waiting
/// longer than a new attempt takes, and would multiply the connects while all
/// endpoints are down.
pub(crate) const MAX_TRIES: u8 = 3;

/// Largest limit in [`Operation::Receive`].
pub(crate) const MAX_RECEIVE: usize = MAX_LIMIT as usize;

/// Smallest limit in [`Operation::Receive`].
pub(crate) const MIN_RECEIVE: u32 = MIN_LIMIT;

/// A forwarded connection. Kept small, because each connection has one, idle or
/// not.
#[derive(Debug)]
pub(crate) struct Connection {
    stage: Stage,
    tries: u8,
    settled: bool,
    inspection: Inspection,
    client: Peer,
    endpoint: Peer,
    up: Flow,
    down: Flow,
    /// Which flow goes first when both could move. After a receive it is the
    /// receiving flow, because the engine may hold its bytes in a shared buffer.
    /// After a send it is the other flow, so that neither starves.
    down_first: bool,
    /// When bytes last moved, or when the current connect attempt started.
    active_at_ms: u64,
    /// Time of the last sign of life: bytes, or answers of a slow reader.
    alive_at_ms: u64,
    /// Time of the last socket inspection, or when relaying started.
    inspected_at_ms: u64,
    /// Deadline of the engine's timer; 0 if it is not armed.
    armed_for_ms: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stage {
    /// The client must send a PROXY header.
    Header,
    New,
    Connecting,
    /// Connecting through the extension.
    Bypassing,
    /// The connect attempt failed, but the engine still has its socket.
    Abandoning(ConnectFailure),
    /// No endpoint has accepted the client, or its pause is over.
    Stranded,
    /// [`Operation::Wait`] is in progress.
    Asking,
    /// The client pauses until `active_at_ms`.
    Pausing,
    Relaying,
    /// This side has failed, and the other one still gets its bytes.
    Resetting(Side),
    Failed,
    Over,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Inspection {
    /// There was activity since the last inspection.
    Due,
    /// The inspection is due.
    Wanted,
    UnderWay,
    /// No operation is outstanding.
    Quiet,
}

/// State of one side's socket.
#[derive(Debug, Clone, Copy, Default)]
struct Peer {
    readable: bool,
    writable: bool,
    /// The end (FIN) follows the next bytes.
    hung_up: bool,
    failing: bool,
}

impl Connection {
    /// State for an accepted client.
    pub(crate) fn new(now_ms: u64) -> Self {
        Self {
            stage: Stage::New,
            tries: 0,
            settled: false,
            inspection: Inspection::Due,
            client: Peer {
                writable: true,
                ..Peer::default()
            },
            endpoint: Peer::default(),
            up: Flow::default(),
            down: Flow::default(),
            down_first: false,
            active_at_ms: now_ms,
            alive_at_ms: now_ms,
            inspected_at_ms: now_ms,
            armed_for_ms: 0,
        }
    }

    /// State for an accepted client that must send a PROXY header first.
    pub(crate) fn expecting_header(now_ms: u64) -> Self {
        Self {
            stage: Stage::Header,
            ..Self::new(now_ms)
        }
    }

    /// Processes an event.
    pub(crate) fn handle(&mut self, event: Event, now_ms: u64, limits: &Limits) {
        match event {
            Event::HeaderReceived { drained } => self.note_header(drained),
            Event::Greeting { bytes } => self.up.greet(bytes),
            Event::NoEndpoint if self.is_connecting() => self.stage = Stage::Stranded,
            Event::Waited(step) => self.note_waited(step, now_ms),
            Event::Bypassing => {
                if self.stage == Stage::Connecting {
                    self.stage = Stage::Bypassing;
                }
            }
            Event::Connected => {
                if self.is_connecting() {
                    if self.stage == Stage::Bypassing {
                        // Its timer is of no use for anything else.
                        self.armed_for_ms = 0;
                    }
                    self.stage = Stage::Relaying;
                    self.endpoint.writable = true;
                    self.inspected_at_ms = now_ms;
                    self.touch(now_ms);
                }
            }
            Event::ConnectFailed(failure) => self.abandon(failure),
            Event::Readable(side) => self.peer_mut(side).readable = true,
            Event::Writable(side) => self.peer_mut(side).writable = true,
            Event::HungUp(side) => {
                let peer = self.peer_mut(side);
                peer.readable = true;
                peer.hung_up = true;
            }
            Event::Failing(side) => self.note_failing(side, now_ms),
            Event::Received {
                from,
                bytes,
                drained,
            } => self.note_received(from, bytes, drained, now_ms),
            Event::ReceiveBlocked(side) => self.note_blocked(side),
            Event::Ended(side) => {
                self.flow_from(side).end();
                self.note_life(now_ms);
                if self.stage == Stage::Header {
                    self.fail();
                }
            }
            Event::ReceiveFailed(side) => {
                self.flow_from(side).end();
                self.note_failing(side, now_ms);
            }
            Event::Sent { to, bytes } => {
                self.flow_from(to.other()).sent(bytes);
                self.down_first = to == Side::Endpoint;
                self.touch(now_ms);
            }
            Event::SendBlocked(side) => {
                self.flow_from(side.other()).blocked();
                self.peer_mut(side).writable = false;
            }
            Event::Failed(_) | Event::HeaderRefused | Event::NoEndpoint => self.fail(),
            Event::Timer => self.note_timer(now_ms, limits),
            Event::Inspected(finding) => self.note_finding(finding, now_ms, limits),
            Event::QueueInspected(queue) => self.note_queue(queue, now_ms),
        }
    }

    /// The next operation; `None` if there is nothing to do until the next event.
    pub(crate) fn next(&mut self, now_ms: u64, limits: &Limits) -> Option<Operation> {
        match self.stage {
            Stage::Header if self.client.readable && !self.up.receiving => {
                self.up.receiving = true;
                Some(Operation::ReceiveHeader)
            }
            Stage::New => {
                self.stage = Stage::Connecting;
                self.tries += 1;
                self.touch(now_ms);
                Some(Operation::Connect)
            }
            Stage::Header | Stage::Connecting | Stage::Bypassing | Stage::Pausing => {
                self.arm(limits)
            }
            Stage::Stranded => {
                self.stage = Stage::Asking;
                Some(Operation::Wait)
            }
            Stage::Abandoning(failure) => {
                let again = self.tries < MAX_TRIES;
                self.stage = if again { Stage::New } else { Stage::Stranded };
                self.endpoint = Peer::default();
                Some(Operation::Abandon(failure))
            }
            Stage::Relaying => self.next_of_relay(limits),
            Stage::Resetting(failed) => self.next_before_reset(failed, limits),
            Stage::Failed => {
                self.stage = Stage::Over;
                Some(Operation::Reset)
            }
            Stage::Asking | Stage::Over => None,
        }
    }

    /// Whether a connect to an endpoint is in progress.
    pub(crate) fn is_connecting(&self) -> bool {
        matches!(self.stage, Stage::Connecting | Stage::Bypassing)
    }

    /// Whether the client must still send its PROXY header.
    pub(crate) fn expects_header(&self) -> bool {
        self.stage == Stage::Header
    }

    /// Whether the connection has asked for an endpoint.
    pub(crate) fn was_tried(&self) -> bool {
        self.tries > 0
    }

    /// Whether the client has sent its end (FIN).
    pub(crate) fn has_client_hung_up(&self) -> bool {
        self.client.hung_up
    }

    /// Bytes moved since the last call.
    pub(crate) fn take_moved(&mut self) -> Moved {
        Moved {
            to_endpoint: std::mem::take(&mut self.up.moved).into(),
            to_client: std::mem::take(&mut self.down.moved).into(),
        }
    }

    fn next_of_relay(&mut self, limits: &Limits) -> Option<Operation> {
        let order = if self.down_first {
            [Side::Endpoint, Side::Client]
        } else {
            [Side::Client, Side::Endpoint]
        };
        for from in order {
            if let Some(operation) = self.next_of_flow(from) {
                return Some(operation);
            }
        }
        if self.up.phase == Phase::Ended && self.down.phase == Phase::Ended {
            self.stage = Stage::Over;
            return Some(Operation::Close);
        }
        if self.inspection == Inspection::Wanted {
            self.inspection = Inspection::UnderWay;
            return Some(Operation::Inspect);
        }
        self.arm(limits)
    }

    fn next_of_flow(&mut self, from: Side) -> Option<Operation> {
        let to = from.other();
        let (source, sink) = (*self.peer_mut(from), *self.peer_mut(to));
        let other_ended = self.flow_from(to).phase == Phase::Ended;
        let flow = self.flow_from(from);
        if flow.is_busy() {
            return None;
        }
        let may_receive = flow.phase == Phase::Open && source.readable && sink.writable;
        if flow.is_holding() && !(flow.is_greeting() && may_receive) {
            if sink.writable {
                flow.sending = true;
                return Some(if flow.phase == Phase::Open || source.failing {
                    Operation::Send { to }
                } else {
                    Operation::SendLast { to }
                });
            }
        } else if flow.phase == Phase::Ending {
            flow.phase = Phase::Ended;
            // The second FIN needs no separate shutdown: closing the socket sends
            // it.
            if !other_ended && !source.failing {
                return Some(Operation::ShutDown(to));
            }
        } else if may_receive {
            flow.receiving = true;
            return Some(Operation::Receive {
                from,
                limit: flow.limit(),
            });
        }
        None
    }

    fn note_waited(&mut self, step: Step, now_ms: u64) {
        if self.stage != Stage::Asking {
            return;
        }
        self.armed_for_ms = 0;
        match step {
            Step::Connect => (self.stage, self.tries) = (Stage::New, 0),
            Step::Pause(pause) => {
                self.stage = Stage::Pausing;
                let pause_ms = u32::try_from(pause.as_millis()).unwrap_or(u32::MAX);
                self.active_at_ms = now_ms + u64::from(pause_ms.max(1));
            }
            Step::GiveUp => self.fail(),
        }
    }

    fn note_header(&mut self, drained: bool) {
        self.up.receiving = false;
        if self.stage == Stage::Header {
            self.stage = Stage::New;
            // If the peer has hung up, its end must still be received.
            self.client.readable = !drained || self.client.hung_up;
        }
    }

    fn note_blocked(&mut self, side: Side) {
        self.flow_from(side).receiving = false;
        let stage = self.stage;
        let peer = self.peer_mut(side);
        peer.readable = false;
        if stage == Stage::Header && peer.hung_up {
            // The rest of the header will not arrive.
            self.fail();
        } else if stage == Stage::Resetting(side) {
            self.flow_from(side).end();
        }
    }

    fn note_received(&mut self, from: Side, bytes: u32, drained: bool, now_ms: u64) {
        let flow = self.flow_from(from);
        flow.received(bytes);
        self.down_first = from == Side::Endpoint;
        let peer = self.peer_mut(from);
        if drained {
            if peer.hung_up && !peer.failing {
                // Only the end can be left, so there is no need to receive it.
                self.flow_from(from).end();
            } else {
                peer.readable = peer.failing;
            }
        }
        self.touch(now_ms);
    }

    fn note_timer(&mut self, now_ms: u64, limits: &Limits) {
        self.armed_for_ms = 0;
        if now_ms < self.deadline(limits) {
            return;
        }
        match self.stage {
            Stage::Connecting | Stage::Bypassing => self.abandon(ConnectFailure::Unanswered),
            Stage::Header => self.fail(),
            Stage::Pausing => self.stage = Stage::Stranded,
            Stage::Relaying if now_ms >= self.active_at_ms + limits.idle_ms => self.fail(),
            Stage::Relaying => match self.inspection {
                Inspection::Due => self.inspection = Inspection::Wanted,
                Inspection::Wanted | Inspection::UnderWay => {}
                Inspection::Quiet => self.fail(),
            },
            Stage::Resetting(_) if self.inspection != Inspection::UnderWay => {
                self.inspection = Inspection::Wanted;
            }
            Stage::New
            | Stage::Resetting(_)
            | Stage::Abandoning(_)
            | Stage::Stranded
            | Stage::Asking
            | Stage::Failed
            | Stage::Over => {}
        }
    }

    fn note_finding(&mut self, finding: Finding, now_ms: u64, limits: &Limits) {
        if self.inspection != Inspection::UnderWay {
            return;
        }
        self.inspected_at_ms = now_ms;
        match finding {
            Finding::Dead => self.fail(),
            Finding::Slow => {
                // The peer's answers are a sign of life, although no bytes move.
                self.alive_at_ms = now_ms;
                self.inspection = Inspection::Due;
            }
            Finding::Quiet => {
                self.inspection = Inspection::Quiet;
                if now_ms >= self.deadline(limits) {
                    self.fail();
                }
            }
        }
    }

    /// Arms the timer unless it is already armed for this deadline or an earlier
    /// one. Otherwise each step of an active connection would move the timer.
    fn arm(&mut self, limits: &Limits) -> Option<Operation> {
        if self.inspection == Inspection::UnderWay {
            return None;
        }
        if self.stage == Stage::Relaying && self.armed_for_ms == 0 && !self.settled {
            // The connect timer has expired, so this is a long-lived connection.
            self.settled = true;
            return Some(Operation::Settle);
        }
        let deadline = self.deadline(limits);
        if self.armed_for_ms != 0 && self.armed_for_ms <= deadline {
            return None;
        }
        self.armed_for_ms = deadline;
        Some(Operation::ArmTimer { at_ms: deadline })
    }

    fn deadline(&self, limits: &Limits) -> u64 {
        if self.stage == Stage::Header {
            return self.active_at_ms + limits.header_ms;
        }
        if self.stage == Stage::Connecting {
            let doublings = u32::from(self.tries.saturating_sub(1));
            return self.active_at_ms + (limits.connect_ms << doublings);
        }
        if self.stage == Stage::Bypassing {
            return self.active_at_ms + limits.bypass_ms;
        }
        if self.stage == Stage::Pausing {
            return self.active_at_ms;
        }
        if matches!(self.stage, Stage::Resetting(_)) {
            return self.next_queue_check_at_ms();
        }
        let idle_until = self.active_at_ms + limits.idle_ms;
        let half_closed = self.up.phase == Phase::Ended || self.down.phase == Phase::Ended;
        let patience = if half_closed {
            limits.half_closed_ms
        } else {
            limits.idle_ms
        };
        let until = idle_until.min(self.alive_at_ms + patience);
        if self.inspection == Inspection::Due {
            until.min(self.inspected_at_ms + limits.inspect_ms)
        } else {
            until
        }
    }

    fn abandon(&mut self, failure: ConnectFailure) {
        if self.is_connecting() {
            self.stage = Stage::Abandoning(failure);
            self.armed_for_ms = 0;
        }
    }

    fn fail(&mut self) {
        if self.stage != Stage::Over {
            self.stage = Stage::Failed;
        }
    }

    fn touch(&mut self, now_ms: u64) {
        self.active_at_ms = now_ms;
        self.note_life(now_ms);
    }

    fn note_life(&mut self, now_ms: u64) {
        self.alive_at_ms = now_ms;
        if self.inspection == Inspection::Quiet {
            self.inspection = Inspection::Due;
        }
    }

    fn peer_mut(&mut self, side: Side) -> &mut Peer {
        match side {
            Side::Client => &mut self.client,
            Side::Endpoint => &mut self.endpoint,
        }
    }

    /// The flow of bytes sent by this side.
    fn flow_from(&mut self, side: Side) -> &mut Flow {
        match side {
            Side::Client => &mut self.up,
            Side::Endpoint => &mut self.down,
        }
    }
}

#[cfg(test)]
mod tests;
