//! Finds out whether tasks have stopped answering.
//!
//! Unlike errors, unanswered requests are common in a healthy service: long polls wait, and all of them move to the new tasks
//! when an old task stops. Their share alone therefore proves nothing. Long polls only add requests, while a task that hangs
//! also takes the usual answers away.

use std::collections::BTreeMap;
use std::time::Duration;

use super::LASTING;
use super::history::{KEPT, PRESENT, SAMPLE, step_of};
use crate::model::{Timestamp, WaitTotals};
use crate::release::{CERTAIN, Part, weight};

/// Two minutes of a busy task: a silence, and the time before it.
const KEPT_STEPS: usize = 240;

/// Silent tasks answer less than one in this many requests. Health pages and files may still work without a database.
const ONE_IN: u64 = 5;

/// Traffic is steady if this many reports in a window have answers. The files of one page come in one or two reports.
const STEADY_STEPS: u64 = 4;

/// Steady traffic lacks this many answers by chance less than once in 10,000 times.
const MISSING_ANSWERS: f64 = 12.0;

/// Up to this share of abandoned requests, a site is taken to have no polls that their clients end.
const RARELY_ABANDONED: f64 = 0.02;

/// The waits of clients, in steps of time.
#[derive(Debug, Clone, Default)]
pub(super) struct WaitHistory(BTreeMap<Timestamp, WaitTotals>);

pub(super) static NO_WAITS: WaitHistory = WaitHistory(BTreeMap::new());

/// Consecutive steps of a [`WaitHistory`].
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Period {
    pub(super) first: Timestamp,
    last: Timestamp,
    pub(super) totals: WaitTotals,
    pub(super) last_unanswered: Option<Timestamp>,
    last_answer: Option<Timestamp>,
    steps_with_answers: u64,
    /// The answers of the last [`LASTING`].
    recent_answers: u64,
}

/// What a silence is compared with.
#[derive(Debug, Clone, Copy)]
pub(super) struct Baseline {
    pub(super) usual: Period,
    /// The part of the usual traffic that the silent tasks get.
    pub(super) share: f64,
    /// Open requests prove nothing before this time is over.
    pub(super) longest_poll: Duration,
}

impl WaitHistory {
    pub(super) fn record(&mut self, totals: WaitTotals, now: Timestamp) {
        self.0.entry(step_of(now)).or_default().add(totals);
        if self.0.len() > KEPT_STEPS {
            self.0.pop_first();
        }
    }

    pub(super) fn pooled<'a>(mut histories: impl Iterator<Item = &'a Self>) -> Self {
        let mut pool = histories.next().cloned().unwrap_or_default();
        for (at, totals) in histories.flat_map(|history| &history.0) {
            pool.0.entry(*at).or_default().add(*totals);
        }
        pool
    }

    /// The last `span` up to `end` that had requests, and earlier steps until they are a [`SAMPLE`].
    pub(super) fn latest(&self, span: Duration, end: Timestamp) -> Period {
        let mut period = Period::default();
        for (&at, &totals) in self.0.range(..=end).rev() {
            if period.last.since(at) >= span && period.totals.sent >= SAMPLE {
                break;
            }
            period.prepend(at, totals);
        }
        period
    }

    /// Whether the newest requests still lack their answers. They may become unanswered in a few seconds.
    pub(super) fn is_pending(&self, now: Timestamp) -> bool {
        let present = self.latest(PRESENT, now).totals;
        let is_stuck = |(at, last): (&Timestamp, &WaitTotals)| {
            last.sent > last.answered && now.since(*at) > PRESENT / 2
        };
        present.sent > present.answered.saturating_mul(ONE_IN)
            || self.0.last_key_value().is_some_and(is_stuck)
    }

    /// The period up to the present in which almost nothing was answered. It ends once half of the requests of the last
    /// `recovery` have answers, however long it has lasted.
    pub(super) fn silence(&self, recovery: Duration) -> Option<Period> {
        let (mut period, mut worst) = (Period::default(), (0, None));
        for (&at, &totals) in self.0.iter().rev() {
            let newer = period.totals;
            if period.last.since(at) >= recovery && newer.answered >= newer.unanswered.max(2) {
                break;
            }
            period.prepend(at, totals);
            let tolerated = period.totals.answered.saturating_mul(ONE_IN - 1);
            let excess = period.totals.unanswered.saturating_sub(tolerated);
            if excess > worst.0 {
                worst = (excess, Some(period));
            }
        }
        worst.1
    }

    /// Compares a silence with the minute of this history that precedes it.
    pub(super) fn baseline(&self, silence: &Period, longest_poll: Duration) -> Baseline {
        Baseline {
            usual: self.latest(KEPT, silence.first.before(Duration::from_millis(1))),
            share: 1.0,
            longest_poll,
        }
    }
}

impl Period {
    /// Whether a good part of the requests got prompt answers. That also holds if there were no requests.
    pub(super) fn is_prompt(&self) -> bool {
        self.prompt_answers().saturating_mul(ONE_IN - 1) >= self.totals.unanswered
            && (self.totals.answered > 0 || self.totals.sent == 0)
    }

    /// Whether answers come much faster than during an outage. Long polls may still outnumber them.
    pub(super) fn has_recovered_from(&self, outage: WaitTotals) -> bool {
        self.recent_answers / 2 > outage.answered
    }

    /// Whether neither long polls nor chance explain this silence.
    pub(super) fn is_fault(&self, baseline: &Baseline, now: Timestamp) -> bool {
        let Baseline {
            usual,
            share,
            longest_poll,
        } = *baseline;
        let (new, old, lasted) = (self.totals, usual.totals, now.since(self.first));
        let scale = share * lasted.div_duration_f64(usual.last.since(usual.first).max(LASTING));
        let expected_answers = usual.prompt_answers() as f64 * scale;
        let has_lost_answers = new.answered.saturating_mul(ONE_IN) as f64 <= expected_answers
            && self.recent_answers.saturating_mul(ONE_IN) as f64
                <= expected_answers * LASTING.div_duration_f64(lasted.max(LASTING));
        // The usual traffic may be too little for statistics.
        let is_unprecedented = old.unanswered == 0 && new.unanswered >= SAMPLE;

        let abandoned =
            |of: WaitTotals| Part::of(of.abandoned, of.abandoned.saturating_add(of.answered));
        // Where clients often give up, a task with few requests may get only such clients.
        let is_unusual =
            abandoned(old).rate() < RARELY_ABANDONED || expected_answers >= MISSING_ANSWERS;
        let clients_give_up = is_unusual
            && new.abandoned >= (new.unanswered / 2).max(3)
            && new.abandoned as f64 > 2.0 * old.abandoned as f64 * scale
            && (is_unprecedented || weight(abandoned(new), abandoned(old)) >= CERTAIN);

        // A client without a timeout stops at its first unanswered request, so there may never be a second one.
        let was_steady = usual.steps_with_answers >= STEADY_STEPS
            && usual
                .last_answer
                .is_some_and(|at| self.first.since(at) < 2 * LASTING)
            && expected_answers >= MISSING_ANSWERS;
        let keep_coming = is_unprecedented && self.last.since(self.first) >= longest_poll / 2;
        // All long polls of the baseline may have moved here.
        let polls = old.unanswered as f64;
        let explained = (2.0 * polls).min(polls * scale.max(1.0) + expected_answers / 2.0);
        let clients_wait = lasted >= longest_poll
            && new.unanswered as f64 > explained
            && (was_steady || keep_coming);

        usual.is_prompt()
            && has_lost_answers
            && self.last_unanswered >= self.last_answer
            && (clients_give_up || clients_wait)
    }

    fn prompt_answers(&self) -> u64 {
        let late = self.totals.unanswered.saturating_sub(self.totals.abandoned);
        // A task that stops also ends requests from before this period.
        let possible = self.totals.sent.saturating_sub(self.totals.unanswered);
        self.totals.answered.saturating_sub(late).min(possible)
    }

    fn prepend(&mut self, at: Timestamp, step: WaitTotals) {
        (self.first, self.last) = (at, self.last.max(at));
        self.totals.add(step);
        if self.last.since(at) < LASTING {
            self.recent_answers = self.totals.answered;
        }
        if step.answered > 0 {
            self.steps_with_answers += 1;
            self.last_answer.get_or_insert(at);
        }
        if step.unanswered > 0 {
            self.last_unanswered.get_or_insert(at);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each phase has its seconds, and the sent, answered and unanswered requests of each second.
    fn is_fault(phases: &[(u64, [u64; 3])]) -> bool {
        let (mut history, mut now) = (WaitHistory::default(), Timestamp(0));
        for &(seconds, [sent, answered, unanswered]) in phases {
            for _ in 0..seconds {
                now.0 += 1_000;
                history.record(
                    WaitTotals {
                        sent,
                        answered,
                        unanswered,
                        abandoned: 0,
                    },
                    now,
                );
            }
        }
        let silence = history.silence(PRESENT).unwrap();
        silence.is_fault(&history.baseline(&silence, KEPT / 2), now)
    }

    #[test]
    fn among_many_long_polls_only_requests_that_were_prompt_prove_a_fault() {
        let half_polls = (60, [2, 2, 1]);
        assert!(is_fault(&[half_polls, (45, [2, 0, 2])]));
        assert!(!is_fault(&[half_polls, (100, [1, 0, 1])]));
    }

    #[test]
    fn polls_that_end_with_their_task_are_no_prompt_answers() {
        assert!(!is_fault(&[
            (60, [1, 0, 1]),
            (4, [1, 200, 1]),
            (45, [3, 0, 3])
        ]));
    }
}
