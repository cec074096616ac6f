//! Counts requests as `lb/src/port/split.rs` and `watch.rs` do, in virtual time.

use std::collections::BTreeMap;

use super::{Quality, TICK};
use crate::endpoints::Split;
use crate::model::{Answers, ReleaseCounts, Served, Version};
use crate::random::Random;
use crate::release::Counted;

pub(super) const NEVER: u64 = 1 << 40;

const LONG_MS: u64 = 5_000;

/// The status of an answer, and the milliseconds until it begins.
pub(super) type Reply = (u16, u64);

#[derive(Clone, Copy)]
pub(super) struct Request {
    pub(super) new: Reply,
    pub(super) old: Reply,
    /// When the client gives up.
    pub(super) timeout_ms: u64,
    /// How long the body of the answer lasts.
    pub(super) body_ms: u64,
}

#[derive(Default)]
pub(super) struct Balancer {
    /// False for version 0.2.0.
    has_answers: bool,
    /// A balancer gets each table one tick late.
    split: Option<Split>,
    counts: ReleaseCounts,
    now_ms: u64,
    due: BTreeMap<u64, Vec<(Event, Sent)>>,
    open: usize,
    pub(super) reported: Option<Counted>,
}

#[derive(Clone, Copy)]
struct Sent {
    round: Option<Version>,
    is_new: bool,
    /// `None` if the client gives up.
    status: Option<u16>,
    wait_ms: u64,
}

#[derive(Clone, Copy)]
enum Event {
    Begins,
    WaitsLong,
    WaitEnds,
    Ends,
}

impl Request {
    pub(super) fn alike(reply: Reply) -> Self {
        Self {
            new: reply,
            old: reply,
            timeout_ms: NEVER,
            body_ms: 0,
        }
    }

    pub(super) fn to([new, old]: [Quality; 2], random: &mut Random) -> Self {
        // One request in 25 takes eight times as long.
        let factor = if random.below(25) == 0 { 8 } else { 1 };
        let luck = random.below(1000);
        let reply = |of: Quality| {
            let status = if luck < of.errors_per_mille { 500 } else { 200 };
            (status, of.ms * factor)
        };
        Self {
            new: reply(new),
            ..Self::alike(reply(old))
        }
    }
}

impl Balancer {
    pub(super) fn new(has_answers: bool) -> Self {
        Self {
            has_answers,
            ..Self::default()
        }
    }

    pub(super) fn open(&self) -> usize {
        self.open
    }

    /// Sends a request, and returns whether the new version got it.
    pub(super) fn serve(&mut self, request: Request, random: &mut Random) -> bool {
        let split = self.split.as_ref();
        let is_new = split.is_some_and(|it| random.below(100) < u64::from(it.percent));
        let (status, ms) = if is_new { request.new } else { request.old };
        let sent = Sent {
            round: split.map(|it| it.round),
            is_new,
            status: (ms < request.timeout_ms).then_some(status),
            wait_ms: ms.min(request.timeout_ms),
        };
        self.open += 1;
        self.count(Event::Begins, sent);
        if sent.wait_ms >= LONG_MS {
            self.after(LONG_MS, Event::WaitsLong, sent);
        }
        self.after(sent.wait_ms, Event::WaitEnds, sent);
        let body_ms = sent.status.map_or(0, |_| request.body_ms);
        self.after(sent.wait_ms + body_ms, Event::Ends, sent);
        is_new
    }

    pub(super) fn tick(&mut self) {
        self.now_ms += u64::from(TICK.subsec_millis());
        while let Some(first) = self.due.first_entry().filter(|it| *it.key() < self.now_ms) {
            for (event, sent) in first.remove() {
                self.count(event, sent);
            }
        }
    }

    pub(super) fn report(&mut self) {
        let mut counts = self.counts.clone();
        for served in [&mut counts.new, &mut counts.old] {
            served.answers = self.has_answers.then(|| served.answers());
        }
        self.reported = self.split.as_ref().map(|split| Counted {
            cohorts: Vec::new(),
            service: split.service.clone(),
            round: split.round,
            counts,
        });
    }

    pub(super) fn follow(&mut self, split: &Split) {
        match &mut self.split {
            Some(own) if own.round == split.round => own.is_timed = split.is_timed,
            _ => (self.split, self.counts) = (Some(split.clone()), ReleaseCounts::default()),
        }
    }

    fn after(&mut self, ms: u64, event: Event, sent: Sent) {
        match ms < u64::from(TICK.subsec_millis()) {
            true => self.count(event, sent),
            false => self
                .due
                .entry(self.now_ms + ms)
                .or_default()
                .push((event, sent)),
        }
    }

    fn count(&mut self, event: Event, sent: Sent) {
        self.open -= usize::from(matches!(event, Event::Ends));
        let Some(split) = &self.split else { return };
        let served = match sent.is_new {
            true => &mut self.counts.new,
            false => &mut self.counts.old,
        };
        let answers: &mut Answers = served.answers.get_or_insert_default();
        let is_long = sent.wait_ms >= LONG_MS;
        match event {
            Event::Ends => {
                answers.held += u64::from(is_long);
                served.requests += 1;
                served.errors += u64::from(sent.status == Some(500));
                if split.is_timed {
                    served.timed += 1;
                    served.slower.resize(Served::BOUNDS, 0);
                    let bounds =
                        (0..Served::BOUNDS).take_while(|&at| sent.wait_ms > Served::bound_ms(at));
                    bounds.for_each(|at| served.slower[at] += 1);
                }
            }
            _ if sent.round != Some(split.round) => {}
            Event::Begins => answers.pending += 1,
            Event::WaitsLong => {
                answers.pending -= 1;
                answers.waiting += 1;
            }
            Event::WaitEnds => {
                answers.waiting -= u64::from(is_long);
                answers.pending -= u64::from(!is_long);
                let least_ms = if split.is_timed { 800 } else { 2_500 };
                match sent.status {
                    Some(..400) => answers.good += 1,
                    Some(400..500) => answers.rejected += 1,
                    Some(_) => {}
                    None => answers.abandoned += u64::from(sent.wait_ms >= least_ms),
                }
            }
        }
    }
}
