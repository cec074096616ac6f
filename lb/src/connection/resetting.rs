//! The end of a connection of which one side has failed. The other side first gets every byte that has arrived, and then
//! the reset. A reset at once would discard the end of an upload, or the response that explains it.

use super::{Connection, Inspection, Limits, Operation, SendQueue, Side, Stage, flow::Phase};

/// Limits of the pause between two checks of a send queue. Most queues wait only for one acknowledgement.
const MIN_PAUSE_MS: u64 = 10;
const MAX_PAUSE_MS: u64 = 1_000;

/// The pause before the next check of a send queue. It adds at most a quarter to the wait so far.
pub(crate) fn next_queue_check_ms(waited_ms: u64) -> u64 {
    (waited_ms / 4).clamp(MIN_PAUSE_MS, MAX_PAUSE_MS)
}

impl Connection {
    /// Records that a side takes no more bytes, and that its end is no orderly one.
    pub(super) fn note_failing(&mut self, side: Side, now_ms: u64) {
        let peer = self.peer_mut(side);
        (peer.failing, peer.readable) = (true, true);
        match self.stage {
            Stage::Relaying => {
                self.stage = Stage::Resetting(side);
                (self.inspection, self.inspected_at_ms) = (Inspection::Due, now_ms);
                self.touch(now_ms);
            }
            Stage::Resetting(failed) if failed != side => self.fail(),
            Stage::Resetting(_) => {}
            // The endpoint's failure is the result of its connect.
            _ if side == Side::Endpoint => {}
            _ => self.fail(),
        }
    }

    /// Only the flow from the failed side continues.
    pub(super) fn next_before_reset(&mut self, failed: Side, limits: &Limits) -> Option<Operation> {
        let had_ended = self.flow_from(failed).phase == Phase::Ended;
        if let Some(operation) = self.next_of_flow(failed) {
            return Some(operation);
        }
        let has_ended = self.flow_from(failed).phase == Phase::Ended;
        let is_first_check = has_ended && (!had_ended || self.inspection == Inspection::Due);
        if self.inspection == Inspection::Wanted || is_first_check {
            self.inspection = Inspection::UnderWay;
            return Some(Operation::InspectQueue(failed.other()));
        }
        self.arm(limits)
    }

    pub(super) fn note_queue(&mut self, queue: SendQueue, now_ms: u64) {
        let (Stage::Resetting(failed), Inspection::UnderWay) = (self.stage, self.inspection) else {
            return;
        };
        match queue {
            SendQueue::Stalled => self.fail(),
            SendQueue::Empty if self.flow_from(failed).phase == Phase::Ended => self.fail(),
            SendQueue::Empty | SendQueue::Moving => {
                (self.inspection, self.inspected_at_ms) = (Inspection::Quiet, now_ms);
            }
        }
    }

    pub(super) fn next_queue_check_at_ms(&self) -> u64 {
        let waited_ms = self.inspected_at_ms.saturating_sub(self.active_at_ms);
        self.inspected_at_ms + next_queue_check_ms(waited_ms)
    }
}
