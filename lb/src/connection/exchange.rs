//! The interface between an engine and the state machine: events in, operations out.

use std::time::Duration;

use crate::{settings::SilenceLimits, timeouts::Timeouts};

/// One of the two peers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Side {
    /// The peer that connected to the balancer.
    Client,
    /// The peer that the balancer connected to.
    Endpoint,
}

impl Side {
    pub(crate) fn other(self) -> Self {
        match self {
            Self::Client => Self::Endpoint,
            Self::Endpoint => Self::Client,
        }
    }
}

/// Why a connect to an endpoint failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ConnectFailure {
    /// The other host refused: no process listens on the port.
    Refused,
    /// No answer in time, or the network is unreachable.
    Unanswered,
    /// This machine lacks a resource. This says nothing about the endpoint.
    Local,
}

/// Result of inspecting the sockets of a silent connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Finding {
    /// All sent data has been acknowledged, or the state is unknown.
    Quiet,
    /// A peer has not taken all bytes but answers: a slow reader.
    Slow,
    /// A peer has not taken all bytes and no longer answers.
    Dead,
}

/// The bytes that a socket's peer has not acknowledged.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum SendQueue {
    Empty,
    Moving,
    /// The peer has taken none for [`Limits::unacknowledged_ms`], or is gone.
    Stalled,
}

/// What a client does next whose connects have all failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Step {
    /// Try the endpoints again.
    Connect,
    /// Ask again after this time.
    Pause(Duration),
    GiveUp,
}

/// What happened.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Event {
    /// The whole PROXY header of the client was received, and no byte after it. `drained`:
    /// no more bytes were available.
    HeaderReceived { drained: bool },
    /// The client's first bytes are not a PROXY header.
    HeaderRefused,
    /// Reported before [`Event::Connected`]: the engine has this many bytes of its own, a
    /// PROXY header, to send to the endpoint before the client's bytes.
    Greeting { bytes: u16 },
    /// No endpoint is left to connect to.
    NoEndpoint,
    /// Result of [`Operation::Wait`].
    Waited(Step),
    /// The connect goes through the extension, which reports its result.
    Bypassing,
    /// The endpoint is connected and accepts bytes.
    Connected,
    /// The connect to the endpoint failed.
    ConnectFailed(ConnectFailure),
    /// A side may have bytes or its end to receive.
    Readable(Side),
    /// A side may accept bytes again.
    Writable(Side),
    /// A side has ended; its end follows the bytes that can still be received.
    HungUp(Side),
    /// A side has failed (RST), or a send to it. Bytes that it sent before can still be received.
    Failing(Side),
    /// Bytes were received. `drained`: no more bytes were available after them.
    Received {
        from: Side,
        bytes: u32,
        drained: bool,
    },
    /// No bytes were available.
    ReceiveBlocked(Side),
    /// The side's end (FIN) was received.
    Ended(Side),
    /// Bytes were sent.
    Sent { to: Side, bytes: u32 },
    /// The side accepts no more bytes for now.
    SendBlocked(Side),
    /// A side's error was received, after all its bytes.
    ReceiveFailed(Side),
    /// The connection must be reset at once because of this side.
    Failed(Side),
    /// The deadline of the last [`Operation::ArmTimer`] has passed.
    Timer,
    /// Result of [`Operation::Inspect`].
    Inspected(Finding),
    /// Result of [`Operation::InspectQueue`].
    QueueInspected(SendQueue),
}

/// What the engine must do. Operations marked with `*` complete by an event.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Operation {
    /// Receive the client's PROXY header once it is complete, and none of the bytes after
    /// it. Receive nothing while the header is incomplete. *
    ReceiveHeader,
    /// Choose an endpoint and connect to it. *
    Connect,
    /// Close the socket of the failed connect attempt, for this reason.
    Abandon(ConnectFailure),
    /// No endpoint has accepted the client: ask whether it waits for one. *
    Wait,
    /// Receive up to `limit` bytes. Bytes that must be sent before them are sent together
    /// with them. If such bytes exist and there is nothing to receive, the operation still
    /// completes at once with [`Event::ReceiveBlocked`]: a client may wait for the
    /// endpoint to speak first. *
    Receive { from: Side, limit: u32 },
    /// Send the bytes that were received from the other side and are not sent yet. *
    Send { to: Side },
    /// Like `Send`, but the side's end follows these bytes, so both may leave in one
    /// packet. *
    SendLast { to: Side },
    /// Send a FIN to a side: no more bytes follow.
    ShutDown(Side),
    /// The connection is long-lived: set the options on the endpoint's socket that only
    /// such connections need.
    Settle,
    /// Report [`Event::Timer`] at this time. This replaces an earlier deadline.
    ArmTimer { at_ms: u64 },
    /// Check whether the peers still acknowledge data. *
    Inspect,
    /// Check whether a side has taken all bytes that were sent to it. *
    InspectQueue(Side),
    /// Close both sockets in order; unsent bytes are still delivered. This is the last
    /// operation.
    Close,
    /// Reset both peers. This is the last operation.
    Reset,
}

/// Timeouts, in milliseconds.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Limits {
    /// For the first connect attempt; each further attempt may take twice as long as the
    /// one before.
    pub(crate) connect_ms: u64,
    /// For a connect through the extension.
    pub(crate) bypass_ms: u64,
    /// Maximum silence after one side has ended.
    pub(crate) half_closed_ms: u64,
    /// Maximum silence while both sides are open.
    pub(crate) idle_ms: u64,
    /// For the whole PROXY header of a client that must send one.
    pub(crate) header_ms: u64,
    /// Interval between two checks whether the peers still acknowledge data.
    pub(crate) inspect_ms: u64,
    /// How long a peer may leave data without any answer. Engines apply this limit.
    pub(crate) unacknowledged_ms: u64,
}

impl Limits {
    /// Longer than any process runs, but small enough to be doubled and added to a clock.
    const NEVER_MS: u64 = 1 << 48;

    pub(crate) fn new(timeouts: &Timeouts, silence: SilenceLimits) -> Self {
        let ms = |timeout: Duration| {
            let ms = u64::try_from(timeout.as_millis()).unwrap_or(Self::NEVER_MS);
            ms.min(Self::NEVER_MS)
        };
        let mut limits = Self {
            connect_ms: ms(timeouts.connect),
            bypass_ms: ms(timeouts.bypass),
            half_closed_ms: Self::NEVER_MS,
            idle_ms: Self::NEVER_MS,
            header_ms: ms(timeouts.proxy_header),
            inspect_ms: ms(timeouts.inspect),
            unacknowledged_ms: ms(timeouts.unacknowledged),
        };
        limits.set_silence(silence);
        limits
    }

    /// Changes the limits of silence. They apply to a connection from its next event on.
    pub(crate) fn set_silence(&mut self, silence: SilenceLimits) {
        let ms = |limit: Option<u64>| limit.map_or(Self::NEVER_MS, |ms| ms.min(Self::NEVER_MS));
        self.half_closed_ms = ms(silence.half_closed_ms);
        self.idle_ms = ms(silence.idle_ms);
    }
}

/// Bytes moved since the last query.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Moved {
    pub(crate) to_endpoint: u64,
    pub(crate) to_client: u64,
}
