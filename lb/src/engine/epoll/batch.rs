//! Drives the connections of a round side by side, so that one system call has all their receives, and another one all
//! their sends.
//!
//! Each connection of a batch has its own part of the shared buffer. It runs until it needs a transfer. Once all do, the
//! ring executes the transfers, and the connections continue. Without a ring, and for too few transfers, plain calls do
//! the same in the same order.
//!
//! The gain is more than the cost of the calls: on a busy core, a process that a send wakes would otherwise run at once,
//! and find only one message.

use swarmlet_sockets::Ring;

use super::{
    Epoll,
    buffers::{PARTS, part},
    slot::{Progress, Transfer, Turn},
};
use crate::{
    engine::slab::Key,
    syscall::{finish_call, open_ring, run_batch},
};

/// The batches of one thread.
pub(super) struct Batches {
    ring: Option<Ring>,
    min_len: usize,
    /// The connections that have had an event in this round.
    pub(super) ready: Vec<Key>,
    /// Empty between batches; kept for its memory.
    deferred: Vec<Deferred>,
}

/// A turn that waits for its transfer.
struct Deferred {
    key: Key,
    turn: Turn,
    transfer: Transfer,
}

impl Batches {
    /// `min_len` is the least number of transfers for the ring.
    pub(super) fn new(min_len: usize) -> Self {
        let ring = open_ring(PARTS as u32);
        Self {
            ring: ring
                .inspect_err(|error| tracing::debug!(%error, "cannot use io_uring"))
                .ok(),
            min_len,
            ready: Vec::new(),
            deferred: Vec::new(),
        }
    }
}

impl Epoll {
    /// Gives each ready connection one turn.
    pub(super) fn drive_ready(&mut self) {
        let mut ready = std::mem::take(&mut self.batches.ready);
        let mut deferred = std::mem::take(&mut self.batches.deferred);
        for keys in ready.chunks(PARTS) {
            for (number, &key) in keys.iter().enumerate() {
                let Some(slot) = self.slots.get_mut(key) else {
                    continue;
                };
                slot.is_queued = false;
                let part = (keys.len() >= self.batches.min_len).then(|| part(number));
                let mut turn = slot.begin_turn(part, &self.tools);
                if let Some(transfer) = self.advance(key, &mut turn) {
                    deferred.push(Deferred {
                        key,
                        turn,
                        transfer,
                    });
                }
            }
            while !deferred.is_empty() {
                self.transfer(&mut deferred);
            }
        }
        ready.clear();
        (self.batches.ready, self.batches.deferred) = (ready, deferred);
    }

    /// Continues a turn, and removes its connection if it is over. Returns the transfer for which the turn waits.
    pub(super) fn advance(&mut self, key: Key, turn: &mut Turn) -> Option<Transfer> {
        match self.slots.get_mut(key)?.drive(key, turn, &mut self.tools) {
            Progress::Deferred(transfer) => return Some(transfer),
            Progress::Waiting => {}
            Progress::Over => self.finish(key),
        }
        None
    }

    /// Executes all transfers, and keeps the turns that need another one.
    fn transfer(&mut self, deferred: &mut Vec<Deferred>) {
        const PRESENT: &str = "only its own turn removes a connection during a batch";
        let buffer = &mut *self.tools.buffers.scratch;
        let call = |waiting: &Deferred| {
            self.slots
                .get(waiting.key)
                .expect(PRESENT)
                .call(&waiting.transfer)
        };
        let mut calls: Vec<_> = deferred.iter().map(call).collect();
        if let Some(ring) = &mut self.batches.ring
            && calls.len() >= self.batches.min_len
        {
            run_batch(ring, buffer, &mut calls);
        }
        let results: Vec<_> = calls.iter().map(|call| finish_call(call, buffer)).collect();
        let mut results = results.into_iter();
        deferred.retain_mut(
            |Deferred {
                 key,
                 turn,
                 transfer,
             }| {
                let (slot, result) = self.slots.get_mut(*key).zip(results.next()).expect(PRESENT);
                slot.complete(transfer, result, turn, &mut self.tools);
                self.advance(*key, turn)
                    .map(|next| *transfer = next)
                    .is_some()
            },
        );
    }
}
