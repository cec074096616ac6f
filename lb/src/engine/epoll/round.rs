//! Limits how many bytes bulk connections move before the engine fetches new events.
//! This bounds the time that a small request waits for them.
//!
//! In each round, the other connections go first. Bulk connections wait in a queue and
//! have their turns until the round's bytes are used up; the rest of the queue goes first
//! in the next round. The wait of a request thus does not grow with their number.

use crate::connection::MAX_RECEIVE;

/// Bytes for one turn, and for the round, while there are small requests. Smaller steps
/// cost more processor time for each byte, and shorten no wait noticeably.
const SHARED: u32 = 256 * 1024;
/// The same if there is only bulk data.
const ALONE: u32 = MAX_RECEIVE as u32;
/// What each other turn adds to the round: bytes that take about as long as that turn. A
/// flood of requests therefore leaves bulk data a part of the time.
const EARNED: u32 = 16 * 1024;
/// Bytes for the turn of a connection that is not known to move bulk data.
const FIRST: u32 = 64 * 1024;
/// A turn with this many bytes makes a connection a bulk connection.
const BULK: u32 = 32 * 1024;
/// How long after a small request further ones are expected. Most rounds have none, even
/// at a thousand requests a second.
const EXPECTED_MS: u64 = 100;

/// What a connection has moved in its last turn with any bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Traffic {
    Small,
    Bulk,
}

/// The byte limits of the present round.
#[derive(Debug, Default)]
pub(super) struct Round {
    now_ms: u64,
    shared_until_ms: u64,
    /// Bytes that bulk connections have moved, and that other turns have added.
    moved: u32,
    earned: u32,
}

impl Round {
    /// Starts a new round.
    pub(super) fn begin(&mut self, now_ms: u64) {
        (self.now_ms, self.moved, self.earned) = (now_ms, 0, 0);
    }

    /// Maximum number of bytes for a turn.
    pub(super) fn turn(&self, traffic: Traffic) -> u32 {
        match traffic {
            Traffic::Small => FIRST,
            Traffic::Bulk if self.now_ms < self.shared_until_ms => SHARED,
            Traffic::Bulk => ALONE,
        }
    }

    /// Whether another connection of the queue may have its turn. True for the first one.
    pub(super) fn has_room(&self) -> bool {
        self.moved <= self.earned.saturating_add(self.turn(Traffic::Bulk) / 2)
    }

    /// Records a turn, and returns what the connection counts as from now on.
    pub(super) fn note(&mut self, before: Traffic, moved: u32) -> Traffic {
        match before {
            Traffic::Bulk => self.moved = self.moved.saturating_add(moved),
            Traffic::Small => self.earned = self.earned.saturating_add(moved.max(EARNED)),
        }
        if moved == 0 {
            return before;
        }
        if moved >= BULK {
            return Traffic::Bulk;
        }
        // One small turn of a download only means that its bytes came late.
        if before == Traffic::Small {
            self.shared_until_ms = self.now_ms + EXPECTED_MS;
        }
        Traffic::Small
    }
}

#[cfg(test)]
mod tests {
    use super::{Traffic::*, *};

    /// The turns, in KiB, of endless downloads in a round that begins with this many requests.
    fn turns(round: &mut Round, now_ms: u64, requests: usize) -> Vec<u32> {
        round.begin(now_ms);
        for _ in 0..requests {
            assert_eq!(round.note(Small, 100), Small);
        }
        let mut turns = Vec::new();
        while round.has_room() {
            let turn = round.turn(Bulk);
            assert_eq!(round.note(Bulk, turn), Bulk);
            turns.push(turn / 1024);
        }
        turns
    }

    #[test]
    fn steps_are_small_while_requests_are_expected() {
        let round = &mut Round::default();
        assert_eq!(turns(round, 0, 0), [512]);
        assert_eq!(turns(round, 10, 1), [256]);
        assert_eq!(turns(round, 11, 0), [256]);
        assert_eq!(turns(round, 109, 0), [256]);
        assert_eq!(turns(round, 110, 0), [512]);
    }

    #[test]
    fn many_requests_do_not_starve_downloads() {
        assert_eq!(turns(&mut Round::default(), 0, 256), [256; 17]);
    }

    #[test]
    fn a_download_that_pauses_is_no_request() {
        let round = &mut Round::default();
        assert_eq!(round.note(Small, round.turn(Small)), Bulk);
        assert_eq!(round.note(Bulk, 0), Bulk);
        assert_eq!(round.note(Bulk, 100), Small);
        assert_eq!(round.note(Small, 0), Small);
        assert_eq!(turns(round, 1, 0), [512]);
    }
}
