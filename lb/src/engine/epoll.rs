//! The readiness-based engine: the kernel reports which sockets are readable or
//! writable, and the engine tries each operation immediately.
//!
//! Each socket is registered once, for all events, edge-triggered. Closing the
//! socket removes the registration. This takes two system calls for each side of
//! a connection. The connection's state machine remembers which sides are ready
//! and asks only for operations that may succeed.
//!
//! Each turn of the loop notes the events, drives their connections in batches (`batch.rs`), and handles the timers and
//! some of the queued connections with bulk data (`round.rs`). Then the thread sleeps until the next of these.

mod accept;
mod batch;
mod buffers;
mod pipe;
mod round;
mod slot;
mod tools;

use std::{
    io,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use rustix::{buffer::spare_capacity, event::Timespec, io::Errno};

use self::{
    accept::Acceptor,
    batch::Batches,
    round::Traffic,
    slot::Slot,
    tools::{Token, Tools},
};
use super::{
    Context, Engine,
    mailbox::{Arrival, Mailbox},
    slab::{Key, Slab},
    wheel::TICK_MS,
};
use crate::{connection::Side, syscall::epoll};

/// Maximum number of events to fetch at a time.
const MAX_EVENTS: usize = 256;
/// Maximum sleep in a turn of the loop after waiting for events failed.
const PAUSE: Duration = Duration::from_millis(100);

/// The readiness-based engine of one thread.
pub(crate) struct Epoll {
    slots: Slab<Slot>,
    acceptor: Acceptor,
    batches: Batches,
    tools: Tools,
    /// The value of `Shared::fencings` at the last snapshot.
    fencings: u64,
    has_new_fences: bool,
}

impl Engine for Epoll {
    fn new(context: Context) -> io::Result<Self> {
        let epoll = epoll::create(epoll::CreateFlags::CLOEXEC)?;
        let token = Token::Mailbox.encode();
        epoll::add(
            &epoll,
            context.mailbox().wake_fd(),
            token,
            epoll::EventFlags::IN,
        )?;
        context.mailbox().set_load(0);
        Ok(Self {
            slots: Slab::new(),
            acceptor: Acceptor::default(),
            batches: Batches::new(context.min_batch),
            tools: Tools::new(context, epoll),
            fencings: 0,
            has_new_fences: false,
        })
    }

    fn run(&mut self) {
        let mut events = Vec::with_capacity(MAX_EVENTS);
        let mut fired = Vec::new();
        loop {
            events.clear();
            let sleep = self.sleep_ms().map(timespec);
            match epoll::wait(
                &self.tools.epoll,
                spare_capacity(&mut events),
                sleep.as_ref(),
            ) {
                Ok(_) | Err(Errno::INTR) => {}
                Err(error) => {
                    tracing::error!(%error, "cannot wait for events, pausing");
                    std::thread::sleep(PAUSE);
                }
            }
            self.tools.read_clock();
            self.tools.limits.set_silence(self.tools.shared().silence());
            self.tools.round.begin(self.tools.now_ms);
            for event in &events {
                if self.handle(event).is_break() {
                    return;
                }
            }
            self.drive_ready();
            // Not among the events, where a new attempt would get the events of the abandoned one.
            if std::mem::take(&mut self.has_new_fences) {
                self.leave_fenced();
            }
            self.fire_timers(&mut fired);
            self.resume();
            self.shed_if_over();
            self.acceptor.resume_if_due(&self.tools);
            self.count_if_due();
        }
    }
}

impl Epoll {
    fn handle(&mut self, event: &epoll::Event) -> std::ops::ControlFlow<()> {
        match Token::decode(event.data.u64()) {
            Token::Mailbox => return self.collect_post(),
            Token::Listener(id) => self.accept(id),
            Token::Connection(key, side) => {
                let Some(slot) = self.slots.get_mut(key) else {
                    return std::ops::ControlFlow::Continue(());
                };
                slot.note_ready(side, event.flags, &self.tools);
                if slot.traffic == Traffic::Bulk {
                    slot.queue(key, &mut self.tools);
                } else if !std::mem::replace(&mut slot.is_queued, true) {
                    self.batches.ready.push(key);
                }
            }
        }
        std::ops::ControlFlow::Continue(())
    }

    fn collect_post(&mut self) -> std::ops::ControlFlow<()> {
        let post = self.tools.mailbox().collect();
        if post.ended {
            return std::ops::ControlFlow::Break(());
        }
        for arrival in post.arrivals {
            self.begin(arrival);
        }
        for bypassed in post.bypassed {
            let key = bypassed.key;
            if let Some(slot) = self.slots.get_mut(key) {
                slot.note_bypassed(bypassed, &self.tools);
                self.drive(key);
            }
        }
        if let Some(snapshot) = post.snapshot {
            let fencings = self.tools.shared().fencings.load(Ordering::SeqCst);
            self.has_new_fences |= std::mem::replace(&mut self.fencings, fencings) != fencings;
            let mut last = Vec::new();
            self.acceptor.take_over(&snapshot, &self.tools, &mut last);
            for arrival in last {
                self.begin(arrival);
            }
            let generation = snapshot.generation;
            // Dropped before the acknowledgement, because this may be the last
            // reference to a socket.
            drop(snapshot);
            self.tools.mailbox().acknowledge(generation);
        }
        std::ops::ControlFlow::Continue(())
    }

    fn accept(&mut self, id: u32) {
        let mut accepted = std::mem::take(&mut self.acceptor.accepted);
        self.acceptor.accept(id, &self.tools, &mut accepted);
        for arrival in accepted.drain(..) {
            match self.less_loaded() {
                Some(mailbox) => mailbox.post_arrival(arrival),
                None => self.begin(arrival),
            }
        }
        self.acceptor.accepted = accepted;
    }

    /// Another thread that has clearly fewer connections. The kernel wakes an
    /// idle thread to accept, and under low load this is always the same thread.
    /// Without this check, that thread would collect all long-lived connections.
    fn less_loaded(&self) -> Option<&Mailbox> {
        let context = &self.tools.context;
        let least = context
            .mailboxes
            .iter()
            .min_by_key(|mailbox| mailbox.load())?;
        let load = least.load();
        (self.tools.connections >= load + load / 4 + 2).then_some(least)
    }

    fn begin(&mut self, arrival: Arrival) {
        if let Some(front) = arrival.gate.front() {
            return front.serve(arrival.client, arrival.gate, arrival.permit);
        }
        let Some(slot) = Slot::new(arrival, &self.tools) else {
            self.acceptor.resume_if_room(&self.tools);
            return;
        };
        let key = self.slots.insert(slot);
        self.tools.set_connections(self.tools.connections + 1);
        let registered = match self.slots.get_mut(key) {
            Some(slot) => self.tools.register(slot.client(), key, Side::Client),
            None => return,
        };
        match registered {
            Ok(()) => self.drive(key),
            Err(error) => {
                tracing::warn!(%error, "cannot register a client, resetting it");
                self.finish(key);
            }
        }
    }

    fn drive(&mut self, key: Key) {
        if let Some(slot) = self.slots.get(key) {
            // Without a part of its own, a turn defers nothing.
            let mut turn = slot.begin_turn(None, &self.tools);
            self.advance(key, &mut turn);
        }
    }

    /// Removes a connection that is over. Its sockets are closed already, or are
    /// reset now.
    fn finish(&mut self, key: Key) {
        self.tools.wheel.disarm(key.index);
        if self.slots.remove(key).is_some() {
            self.tools.set_connections(self.tools.connections - 1);
        }
        if self.tools.connections == 0 {
            self.tools.buffers.drop_pipes();
        }
        self.acceptor.resume_if_room(&self.tools);
    }

    fn fire_timers(&mut self, fired: &mut Vec<u32>) {
        self.tools.wheel.advance(self.tools.now_ms, fired);
        for index in fired.drain(..) {
            let Some(key) = self.slots.key_at(index) else {
                continue;
            };
            if let Some(slot) = self.slots.get_mut(key) {
                slot.note_timer(&self.tools);
            }
            self.drive(key);
        }
    }

    /// Takes all connections away from fenced endpoints.
    fn leave_fenced(&mut self) {
        let mut fenced = Vec::new();
        self.slots
            .for_each(|key, slot| fenced.extend(slot.is_fenced().then_some(key)));
        for key in fenced {
            if let Some(slot) = self.slots.get_mut(key) {
                slot.note_fence(&self.tools);
            }
            self.drive(key);
        }
    }

    /// Gives queued connections one turn each, as far as the round has room.
    fn resume(&mut self) {
        for _ in 0..self.tools.runnable.len() {
            if !self.tools.round.has_room() {
                return;
            }
            let Some(key) = self.tools.runnable.pop_front() else {
                return;
            };
            if let Some(slot) = self.slots.get_mut(key) {
                slot.is_queued = false;
                self.drive(key);
            }
        }
    }

    /// Resets the connections that hold the most bytes until the total is within
    /// the budget. Each thread handles its own connections, so a few more than
    /// necessary may be reset.
    fn shed_if_over(&mut self) {
        let budget = Arc::clone(&self.tools.shared().budget);
        if !budget.is_over() {
            return;
        }
        let mut holders: Vec<(usize, Key)> = Vec::new();
        self.slots.for_each(|key, slot| {
            let held = slot.held();
            if held > 0 {
                holders.push((held, key));
            }
        });
        holders.sort_unstable_by_key(|(held, _)| *held);
        let mut shed = 0;
        while budget.is_over()
            && let Some((_, key)) = holders.pop()
        {
            if let Some(slot) = self.slots.get_mut(key) {
                slot.shed();
            }
            self.finish(key);
            shed += 1;
        }
        if shed > 0 {
            tracing::warn!(
                connections = shed,
                "buffers exceed the memory limit: reset the connections that used the most"
            );
        }
    }

    fn count_if_due(&mut self) {
        let tools = &mut self.tools;
        if tools.uncounted.is_empty() || tools.now_ms < tools.uncounted_since_ms + TICK_MS {
            return;
        }
        for key in tools.uncounted.drain(..) {
            if let Some(slot) = self.slots.get_mut(key) {
                slot.count();
            }
        }
    }

    fn sleep_ms(&self) -> Option<u64> {
        let tools = &self.tools;
        if !tools.runnable.is_empty() {
            return Some(0);
        }
        let count = (!tools.uncounted.is_empty())
            .then(|| (tools.uncounted_since_ms + TICK_MS).saturating_sub(tools.now_ms));
        [
            tools.wheel.next_due_ms(tools.now_ms),
            self.acceptor.resumes_in_ms(tools),
            count,
        ]
        .into_iter()
        .flatten()
        .min()
    }
}

fn timespec(ms: u64) -> Timespec {
    let ms = i64::try_from(ms).unwrap_or(i64::MAX);
    Timespec {
        tv_sec: ms / 1000,
        tv_nsec: ms % 1000 * 1_000_000,
    }
}
