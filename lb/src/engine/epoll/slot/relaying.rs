//! Relays bytes between client and endpoint.

use std::{ops::Range, os::fd::AsFd};

use rustix::{io::Errno, net::SendFlags};
use swarmlet_sockets::{Call, Direction};

use super::{Slot, Tools};
use crate::{
    connection::{Event, MAX_RECEIVE, MIN_RECEIVE, SendQueue, Side},
    socket::Socket,
    socket_buffers::ReceiveLimit,
    syscall::send_flags,
};

/// After a receive of this size, the kernel may enlarge the socket's buffer.
const LARGE_RECEIVE: usize = 16 * 1024;

/// What a connection may do before others have their turn.
pub(in crate::engine::epoll) struct Turn {
    pub(super) given: u32,
    /// Number of bytes that it may still receive.
    pub(super) left: u32,
    /// The part of the shared buffer that only this turn uses. Transfers in it can wait for a batch.
    part: Option<Range<usize>>,
    /// The received bytes in the shared buffer. The state machine asks to send them before it receives anything else.
    fresh: Range<usize>,
    /// The shared buffer or a pipe holds unsent bytes.
    unsent: bool,
}

/// A receive into the shared buffer, or a send from it. [`Slot::complete`] takes its result.
pub(in crate::engine::epoll) struct Transfer {
    side: Side,
    direction: Direction,
    bytes: Range<usize>,
    /// For a receive: where the bytes begin that must be sent before the received ones.
    held_from: usize,
}

impl Turn {
    pub(super) fn new(given: u32, part: Option<Range<usize>>) -> Self {
        Self {
            given,
            left: given,
            part,
            fresh: 0..0,
            unsent: false,
        }
    }

    /// Whether the connection has used up its quota and holds nothing that could
    /// be sent now.
    pub(super) fn is_over(&self) -> bool {
        self.left == 0 && !self.unsent
    }

    /// Whether other connections may use the shared buffer before this transfer is complete.
    pub(super) fn may_defer(&self, transfer: &Transfer) -> bool {
        self.part
            .as_ref()
            .is_some_and(|part| part.contains(&transfer.bytes.start))
    }

    fn note_received(&mut self, received: u32) {
        self.left = self.left.saturating_sub(received);
        if received >= MIN_RECEIVE && self.left < MIN_RECEIVE {
            // A short receive would look like the end of the bulk data.
            self.left = 0;
        }
        self.unsent = received > 0;
    }
}

impl Slot {
    /// Receives into a pipe, or prepares a receive into the shared buffer after the bytes that must be sent first.
    pub(super) fn receive(
        &mut self,
        from: Side,
        limit: u32,
        turn: &mut Turn,
        tools: &mut Tools,
    ) -> Option<Transfer> {
        let step = tools.shared().budget.step();
        // With urgent bytes, the two ways of receiving differ.
        if limit as usize == MAX_RECEIVE
            && step > limit
            && !self.is_urgent
            && let Some(received) = self.receive_into_pipe(from, turn.left, tools)
        {
            turn.note_received(received);
            return None;
        }
        let (room, held) = match self.remainder(from.other()) {
            Some(remainder) => (
                0..MAX_RECEIVE,
                remainder.copy_to(&mut tools.buffers.scratch),
            ),
            None => (turn.part.clone().unwrap_or(0..MAX_RECEIVE), 0),
        };
        let start = room.start + held;
        let asked = limit.min(turn.left).min(step) as usize;
        Some(Transfer {
            side: from,
            direction: Direction::Receive,
            bytes: start..room.end.min(start + asked),
            held_from: room.start,
        })
    }

    /// The system call for a transfer. It has a result already if the socket is gone.
    pub(in crate::engine::epoll) fn call(&self, transfer: &Transfer) -> Call<'_> {
        let socket = self.socket(transfer.side);
        Call {
            socket: socket.unwrap_or_else(|| self.client()).as_fd(),
            direction: transfer.direction,
            bytes: transfer.bytes.clone(),
            result: socket
                .is_none()
                .then_some(Err(Errno::NOTCONN.raw_os_error())),
        }
    }

    /// Reports the result of a transfer to the state machine.
    pub(in crate::engine::epoll) fn complete(
        &mut self,
        transfer: &Transfer,
        result: Result<usize, Errno>,
        turn: &mut Turn,
        tools: &mut Tools,
    ) {
        if transfer.direction == Direction::Receive {
            turn.fresh = self.complete_receive(transfer, result, tools);
            turn.note_received(u32::try_from(turn.fresh.len()).unwrap_or(u32::MAX));
        } else {
            self.complete_send(transfer, result, tools);
            self.end_send(transfer.side, turn);
        }
    }

    /// Returns `None` if the caller must receive into memory instead.
    fn receive_into_pipe(&mut self, from: Side, limit: u32, tools: &mut Tools) -> Option<u32> {
        let to = from.other();
        if self.remainder(to).is_some() {
            return None;
        }
        let source = self.socket(from)?;
        match tools.buffers.receive_into_pipe(source, limit as usize) {
            Ok(received) => {
                let (remainder, received) = received?;
                *self.remainder(to) = Some(remainder);
                // A short result may only mean that the pipe is full.
                Some(self.tell_received(from, received, false, tools))
            }
            Err(error) => {
                self.fail_to_receive(from, error, tools);
                Some(0)
            }
        }
    }

    /// Returns the bytes of the shared buffer that must be sent now.
    fn complete_receive(
        &mut self,
        transfer: &Transfer,
        result: Result<usize, Errno>,
        tools: &mut Tools,
    ) -> Range<usize> {
        let from = transfer.side;
        match result {
            Ok(0) => {
                if let Some(lease) = &self.lease
                    && from == Side::Endpoint
                    && !self.machine.has_client_hung_up()
                {
                    lease.note_endpoint_end();
                }
                self.tell(Event::Ended(from), tools);
            }
            Ok(received) => {
                // The remainder, if any, is now in the shared buffer.
                *self.remainder(from.other()) = None;
                let drained = received < transfer.bytes.len() && !self.is_urgent;
                self.tell_received(from, received, drained, tools);
                return transfer.held_from..transfer.bytes.start + received;
            }
            Err(Errno::AGAIN) => self.tell(Event::ReceiveBlocked(from), tools),
            Err(error) => self.fail_to_receive(from, error, tools),
        }
        0..0
    }

    /// Reports the received bytes to the state machine and returns their number.
    fn tell_received(
        &mut self,
        from: Side,
        received: usize,
        drained: bool,
        tools: &mut Tools,
    ) -> u32 {
        if (received >= LARGE_RECEIVE || self.receive_limits.is_some())
            && let Some((limit, source)) = self.receive_limit(from, tools)
        {
            limit.note_read(source, received);
        }
        let bytes = u32::try_from(received).unwrap_or(u32::MAX);
        let event = Event::Received {
            from,
            bytes,
            drained,
        };
        self.tell(event, tools);
        bytes
    }

    /// Prepares the send of the bytes in the shared buffer or, if there are none, sends the kept remainder.
    pub(super) fn send(
        &mut self,
        to: Side,
        direction: Direction,
        turn: &mut Turn,
        tools: &mut Tools,
    ) -> Option<Transfer> {
        let bytes = std::mem::take(&mut turn.fresh);
        if bytes.is_empty() {
            self.send_remainder(to, send_flags(direction), tools);
            self.end_send(to, turn);
            return None;
        }
        if to == Side::Endpoint {
            self.note_message(tools);
        }
        Some(Transfer {
            side: to,
            direction,
            held_from: bytes.start,
            bytes,
        })
    }

    fn end_send(&mut self, to: Side, turn: &mut Turn) {
        turn.unsent = false;
        if self
            .lease
            .as_ref()
            .is_some_and(|lease| lease.awaits_bytes_for(to))
        {
            self.count();
        }
    }

    fn complete_send(
        &mut self,
        transfer: &Transfer,
        result: Result<usize, Errno>,
        tools: &mut Tools,
    ) {
        let (to, bytes) = (transfer.side, &transfer.bytes);
        let sent = match result {
            Ok(sent) => sent,
            Err(Errno::AGAIN) => 0,
            Err(error) => return self.fail_to_send(to, error, tools),
        };
        if sent < bytes.len() {
            let remainder = tools.buffers.keep(bytes.start + sent, bytes.end);
            *self.remainder(to) = Some(remainder);
        }
        self.note_sent(to, sent, bytes.len(), tools);
        if to == Side::Endpoint
            && let Some(endpoint) = &mut self.endpoint
        {
            endpoint.release_acknowledgements();
        }
    }

    fn send_remainder(&mut self, to: Side, flags: SendFlags, tools: &mut Tools) {
        let Some(mut remainder) = self.remainder(to).take() else {
            return;
        };
        let Some(sink) = self.socket(to) else {
            return;
        };
        let len = remainder.len();
        let sent = match remainder.send_to(sink, flags) {
            Ok(sent) => sent,
            Err(error) => return self.fail_to_send(to, error, tools),
        };
        if sent < len {
            *self.remainder(to) = Some(remainder);
        } else {
            tools.buffers.give_back(remainder);
        }
        self.note_sent(to, sent, len, tools);
    }

    fn note_sent(&mut self, to: Side, sent: usize, len: usize, tools: &Tools) {
        let bytes = u32::try_from(sent).unwrap_or(u32::MAX);
        self.tell(Event::Sent { to, bytes }, tools);
        if sent < len {
            // The kernel reports when the socket accepts more.
            self.tell(Event::SendBlocked(to), tools);
            if let Some((limit, source)) = self.receive_limit(to.other(), tools) {
                limit.check(source.as_fd());
            }
        } else if let Some(limits) = &mut self.receive_limits {
            limits[to.other() as usize].note_waiting();
        }
    }

    fn receive_limit(&mut self, from: Side, tools: &Tools) -> Option<(&mut ReceiveLimit, &Socket)> {
        let source = match from {
            Side::Client => self.client.as_ref(),
            Side::Endpoint => self.endpoint.as_ref(),
        }?;
        let new = || Box::new([(); 2].map(|()| ReceiveLimit::new(&tools.shared().budget)));
        Some((
            &mut self.receive_limits.get_or_insert_with(new)[from as usize],
            source,
        ))
    }

    /// The first message is sent at once, because nothing is unacknowledged.
    /// Later messages need the option. Connections with a single message do not
    /// pay for it.
    fn note_message(&mut self, tools: &Tools) {
        self.messages = self.messages.saturating_add(1);
        if self.messages == 2
            && let Some(endpoint) = &mut self.endpoint
            && let Err(error) = endpoint.settle_messages()
        {
            self.fail(Side::Endpoint, error, tools);
        }
    }

    pub(super) fn settle(&mut self, tools: &Tools) {
        self.messages = 2;
        if let Some(endpoint) = &mut self.endpoint
            && let Err(error) = endpoint.settle()
        {
            self.fail(Side::Endpoint, error, tools);
        }
    }

    pub(super) fn inspect_queue(&mut self, side: Side, tools: &mut Tools) {
        let limit_ms = tools.limits.unacknowledged_ms;
        let queue = self.socket(side).map_or(SendQueue::Stalled, |socket| {
            tools.tcp_info.send_queue(socket, limit_ms)
        });
        self.tell(Event::QueueInspected(queue), tools);
    }

    pub(super) fn inspect(&mut self, tools: &mut Tools) {
        let sockets = [self.client.as_ref(), self.endpoint.as_ref()];
        let limit_ms = tools.limits.unacknowledged_ms;
        let finding = tools
            .tcp_info
            .inspect(sockets.into_iter().flatten(), limit_ms);
        self.tell(Event::Inspected(finding), tools);
    }
}
