//! Relays bytes between client and endpoint.

use std::os::fd::AsFd;

use rustix::{
    io::{Errno, retry_on_intr},
    net::{RecvFlags, SendFlags},
};

use super::{Slot, Tools};
use crate::{
    connection::{Event, MAX_RECEIVE, MIN_RECEIVE, SendQueue, Side},
    socket::Socket,
    socket_buffers::ReceiveLimit,
    syscall::{recv, send},
};

/// After a receive of this size, the kernel may enlarge the socket's buffer.
const LARGE_RECEIVE: usize = 16 * 1024;

/// What a connection may do before others have their turn.
pub(super) struct Turn {
    /// Number of bytes that it may still receive.
    pub(super) left: u32,
    /// Number of bytes in the shared buffer. The state machine asks to send them
    /// before it receives anything else.
    fresh: u32,
    /// The shared buffer or a pipe holds unsent bytes.
    unsent: bool,
}

impl Turn {
    pub(super) fn new(left: u32) -> Self {
        Self {
            left,
            fresh: 0,
            unsent: false,
        }
    }

    /// Whether the connection has used up its quota and holds nothing that could
    /// be sent now.
    pub(super) fn is_over(&self) -> bool {
        self.left == 0 && !self.unsent
    }
}

impl Slot {
    /// Receives into a pipe, or into the shared buffer after the bytes that must
    /// be sent first.
    pub(super) fn receive(&mut self, from: Side, limit: u32, turn: &mut Turn, tools: &mut Tools) {
        let step = tools.shared().budget.step();
        // With urgent bytes, the two ways of receiving differ.
        let is_for_pipe = limit as usize == MAX_RECEIVE && step > limit && !self.is_urgent;
        let piped = if is_for_pipe {
            self.receive_into_pipe(from, turn.left, tools)
        } else {
            None
        };
        let received = piped.unwrap_or_else(|| {
            let limit = limit.min(turn.left).min(step);
            turn.fresh = self.receive_into_memory(from, limit, tools);
            turn.fresh
        });
        turn.left = turn.left.saturating_sub(received);
        if received >= MIN_RECEIVE && turn.left < MIN_RECEIVE {
            // A short receive would look like the end of the bulk data.
            turn.left = 0;
        }
        turn.unsent = received > 0;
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

    fn receive_into_memory(&mut self, from: Side, limit: u32, tools: &mut Tools) -> u32 {
        let scratch = &mut *tools.buffers.scratch;
        let first = match self.remainder(from.other()) {
            Some(remainder) => remainder.copy_to(scratch),
            None => 0,
        };
        let asked = (limit as usize).min(scratch.len() - first);
        let Some(source) = self.socket(from) else {
            return 0;
        };
        let buffer = &mut scratch[first..first + asked];
        let received = match retry_on_intr(|| recv(source, &mut *buffer, RecvFlags::empty())) {
            Ok((0, _)) => {
                if let Some(lease) = &self.lease
                    && from == Side::Endpoint
                    && !self.machine.has_client_hung_up()
                {
                    lease.note_endpoint_end();
                }
                self.tell(Event::Ended(from), tools);
                return 0;
            }
            Ok((received, _)) => received,
            Err(Errno::AGAIN) => {
                self.tell(Event::ReceiveBlocked(from), tools);
                return 0;
            }
            Err(error) => {
                self.fail_to_receive(from, error, tools);
                return 0;
            }
        };
        // The remainder, if any, is now in the shared buffer.
        *self.remainder(from.other()) = None;
        let drained = received < asked && !self.is_urgent;
        let bytes = self.tell_received(from, received, drained, tools);
        bytes + u32::try_from(first).unwrap_or(u32::MAX)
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

    /// Sends the bytes in the shared buffer or, if it is empty, the kept
    /// remainder.
    pub(super) fn send(&mut self, to: Side, flags: SendFlags, turn: &mut Turn, tools: &mut Tools) {
        match std::mem::take(&mut turn.fresh) {
            0 => self.send_remainder(to, flags, tools),
            fresh => self.send_fresh(to, fresh as usize, flags, tools),
        }
        turn.unsent = false;
        if self
            .lease
            .as_ref()
            .is_some_and(|lease| lease.awaits_bytes_for(to))
        {
            self.count();
        }
    }

    fn send_fresh(&mut self, to: Side, len: usize, flags: SendFlags, tools: &mut Tools) {
        if to == Side::Endpoint {
            self.note_message(tools);
        }
        let Some(sink) = self.socket(to) else {
            return;
        };
        let bytes = &tools.buffers.scratch[..len];
        // An interrupted call is retried here: it is not blocked, so no event
        // would follow.
        let sent = match retry_on_intr(|| send(sink, bytes, flags)) {
            Ok(sent) => sent,
            Err(Errno::AGAIN) => 0,
            Err(error) => return self.fail_to_send(to, error, tools),
        };
        if sent < len {
            let remainder = tools.buffers.keep(sent, len);
            *self.remainder(to) = Some(remainder);
        }
        self.note_sent(to, sent, len, tools);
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
