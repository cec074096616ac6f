//! When a peer is probed, and what its replies mean.

use std::time::{Duration, Instant};

use crate::layout::Answer;

/// While there is traffic. A closed port is noticed after this time and `OVERDUE`.
pub(crate) const EVERY: Duration = Duration::from_millis(500);
/// After a probe without an answer.
const AGAIN: Duration = Duration::from_millis(250);
/// A new peer gets its plan at about the same time as this host, so the first probes follow each other closely.
const AT_FIRST: Duration = Duration::from_millis(50);
const FIRST_PROBES: u32 = 20;
/// Traffic that has fallen back looks like none, and must return soon.
const CLOSED_EVERY: Duration = Duration::from_secs(5);
const OVERDUE: Duration = Duration::from_millis(1500);
/// A daemon that was stopped for a while must not judge by one probe.
const MIN_MISSED: u32 = 4;

#[derive(Debug)]
pub(crate) struct Liveness {
    /// Whether options reach the peer's program.
    answers: Option<bool>,
    last: Answer,
    probed_at: Option<Instant>,
    /// The probes since the last signed answer.
    unanswered: Option<Missed>,
    /// The probes since the last reply of any kind. A RST without the code still shows that the host is there.
    ignored: Option<Missed>,
}

#[derive(Debug, Clone, Copy)]
struct Missed {
    since: Instant,
    count: u32,
}

impl Liveness {
    /// `answers` and `last` are what an earlier process has left.
    pub(crate) fn new(answers: Option<bool>, last: Answer) -> Self {
        Self {
            answers,
            last,
            probed_at: None,
            unanswered: None,
            ignored: None,
        }
    }

    pub(crate) fn answers(&self) -> Option<bool> {
        self.answers
    }

    pub(crate) fn observe(&mut self, answer: Answer, now: Instant) {
        if answer.signed_at != self.last.signed_at {
            self.answers = Some(true);
            self.unanswered = None;
        } else if lasts(self.unanswered, OVERDUE, now) {
            self.answers = Some(false);
        }
        if answer != self.last {
            self.ignored = None;
        }
        self.last = answer;
    }

    pub(crate) fn is_silent_for(&self, span: Duration, now: Instant) -> bool {
        lasts(self.ignored, span, now)
    }

    pub(crate) fn next_probe(&self, now: Instant, usual: Duration) -> Instant {
        let pause = match self.unanswered {
            None => usual,
            Some(_) if self.answers == Some(false) && usual > EVERY => usual.min(CLOSED_EVERY),
            Some(missed) if self.answers.is_none() && missed.count < FIRST_PROBES => AT_FIRST,
            Some(_) => AGAIN,
        };
        self.probed_at.map_or(now, |at| at + pause)
    }

    pub(crate) fn probed(&mut self, now: Instant) {
        self.probed_at = Some(now);
        for missed in [&mut self.unanswered, &mut self.ignored] {
            missed
                .get_or_insert(Missed {
                    since: now,
                    count: 0,
                })
                .count += 1;
        }
    }
}

fn lasts(missed: Option<Missed>, span: Duration, now: Instant) -> bool {
    missed.is_some_and(|missed| missed.count >= MIN_MISSED && now - missed.since >= span)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Probes until `end`, and gets the replies that `reply` makes of each probe's number.
    fn run(
        peer: &mut Liveness,
        mut now: Instant,
        end: Instant,
        reply: impl Fn(Answer, u32) -> Answer,
    ) {
        for number in peer.last.any_at + 1.. {
            now = peer.next_probe(now, EVERY).max(now);
            if now > end {
                return;
            }
            peer.probed(now);
            peer.observe(reply(peer.last, number), now);
        }
    }

    #[test]
    fn unsigned_replies_fail_the_probes_but_only_silence_loses_the_peer() {
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        let mut peer = Liveness::new(None, Answer::default());
        run(&mut peer, start, at(1), |_, number| Answer {
            signed_at: number,
            any_at: number,
        });
        assert_eq!(peer.answers(), Some(true));
        let unsigned = |last, any_at| Answer { any_at, ..last };
        run(&mut peer, at(1), at(2), unsigned);
        assert_eq!(peer.answers(), Some(true));
        run(&mut peer, at(2), at(3), unsigned);
        assert_eq!(peer.answers(), Some(false));
        assert!(!peer.is_silent_for(Duration::from_secs(1), at(3)));
        run(&mut peer, at(3), at(9), |last, _| last);
        assert!(peer.is_silent_for(Duration::from_secs(5), at(9)));
    }

    #[test]
    fn a_pause_of_the_daemon_is_not_a_failure_of_the_peer() {
        let start = Instant::now();
        let mut peer = Liveness::new(Some(true), Answer::default());
        peer.probed(start);
        peer.observe(Answer::default(), start + Duration::from_secs(60));
        assert_eq!(peer.answers(), Some(true));
    }
}
