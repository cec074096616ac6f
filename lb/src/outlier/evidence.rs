//! Decides whether the requests of one endpoint went clearly worse than those of its peers.
//!
//! All three tests ask one question: if bad requests fell on the endpoints by chance, how unlikely is the number that
//! this endpoint got? [`Sample::surprise`] is the negative logarithm of that chance. With faultless peers, each bad
//! request adds 2.3 among ten endpoints, and 0.7 among two.
//!
//! - **Failed** and **slow** requests are tested in two stages. The first makes the endpoint suspect. The second counts
//!   only requests that were sent afterwards, so one pause or one burst convicts no endpoint.
//! - **Unanswered** requests count from the endpoint's last answer, while they are still open. The test has one stage,
//!   because clients are waiting, and because the next answer corrects a mistake.

use std::time::Duration;

use super::{Reply, Request};
use crate::select::Order;

/// The surprise that makes an endpoint suspect: one in 20.
const SUSPICIOUS: f64 = 3.0;
/// The surprise of the second stage: one in 8,000.
const CONVINCING: f64 = 9.0;
/// The surprise of a silence: one in 160,000.
const CONVINCING_SILENCE: f64 = 12.0;
/// A scheduler or a garbage collector may stop any program for this long.
pub(crate) const SHORTEST_SILENCE: Duration = Duration::from_millis(100);
/// A queue that chance has built is gone after this time.
const SHORTEST_SLOWNESS: Duration = Duration::from_millis(800);
/// The first bound of latencies; each further one is twice as long. No request below the second bound is slow.
const FIRST_BOUND: Duration = Duration::from_millis(25);
const BOUNDS: usize = 12;
/// A test ends if fewer than one in so many requests are bad.
const RAREST: u64 = 5;
/// The requests after which a test ends if the peers do as badly, or finds that the endpoint is favoured.
const ENOUGH: u64 = 8;
/// The peers of an outlier are reviewed after as many requests as the outlier needed for so many bad ones.
const REVIEW: u64 = 12;
/// After so many requests without a good answer, a port counts as one that never answers.
const HOPELESS: u64 = 500;
/// No test counts more requests, so that old ones do not outweigh the present.
const LONGEST: u64 = 10_000;

/// A number of requests, and the bad ones among them.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Sample {
    all: u64,
    bad: u64,
}

/// What makes a request bad.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Measure {
    Failed,
    /// The index of a bound.
    SlowerThan(usize),
    Unanswered,
}

/// What an outlier has done.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Verdict {
    pub(super) measure: Measure,
    sample: Sample,
}

/// The requests of an endpoint or a version so far.
#[derive(Debug, Default)]
pub(super) struct Totals {
    /// The number of endpoints, if these are the totals of a version.
    pub(super) endpoints: u64,
    sent: u64,
    ended: u64,
    failed: u64,
    abandoned: u64,
    slower: [u64; BOUNDS],
}

/// The open tests of one endpoint.
#[derive(Debug, Default)]
pub(super) struct Evidence {
    failures: Option<Test>,
    slowness: Option<Test>,
    silence: Option<Test>,
}

#[derive(Debug)]
struct Test {
    measure: Measure,
    opened_at: Duration,
    own: Sample,
    /// The bad requests of sticky clients, by their hash.
    sticky: [u16; 16],
    /// The totals of the peers when the test began.
    peers: Sample,
    /// Anything but turns means that the endpoint is suspect.
    order: Order,
}

impl Sample {
    pub(super) fn since(self, earlier: Self) -> Self {
        Self {
            all: self.all.saturating_sub(earlier.all),
            bad: self.bad.saturating_sub(earlier.bad),
        }
    }

    /// Whether its share of bad requests is at least twice that of the peers.
    fn is_worse_than(self, peers: Self) -> bool {
        self.bad > 0 && self.bad * peers.all >= 2 * peers.bad * self.all
    }

    /// The log-likelihood ratio of this sample's share of bad requests against the share of all endpoints.
    #[expect(clippy::cast_precision_loss, reason = "the counts are far below 2^53")]
    fn surprise(self, peers: Self) -> f64 {
        if !self.is_worse_than(peers) {
            return 0.0;
        }
        let (all, pooled) = (self.all as f64, (self.all + peers.all) as f64);
        let term = |own: u64, others: u64| match own {
            0 => 0.0,
            _ => own as f64 * (own as f64 / all * pooled / (own + others) as f64).ln(),
        };
        let good = |sample: Self| sample.all.saturating_sub(sample.bad);
        term(self.bad, peers.bad) + term(good(self), good(peers))
    }
}

impl Measure {
    /// The totals of a version without one of its endpoints. A peer that fails fast is neither quick nor responsive.
    fn of_peers(self, group: &Totals, own: &Totals) -> Sample {
        let of = |totals: &Totals| match self {
            Self::Failed => (totals.ended, totals.failed),
            Self::SlowerThan(index) => (totals.ended, totals.slower[index] + totals.failed),
            Self::Unanswered => (totals.sent, totals.abandoned + totals.failed),
        };
        let [group, own] = [of(group), of(own)].map(|(all, bad)| Sample { all, bad });
        group.since(own)
    }

    /// The lowest of the exceeded bounds that the peers usually keep, because a slow endpoint exceeds that one most often.
    fn for_slow_request(exceeded: usize, group: &Totals, own: &Totals) -> Self {
        let is_kept = |measure: &Self| {
            let peers = measure.for_peers().of_peers(group, own);
            peers.bad * 4 <= peers.all
        };
        let mut measures = (1..exceeded).map(Self::SlowerThan);
        measures
            .find(is_kept)
            .unwrap_or(Self::SlowerThan(exceeded - 1))
    }

    /// The time in which a probe must be answered.
    pub(super) fn probe_limit(self) -> Duration {
        match self {
            Self::SlowerThan(index) => bound(index),
            Self::Failed | Self::Unanswered => bound(BOUNDS),
        }
    }

    /// Peers must stay below a quarter of the latency that counts against the endpoint, or below the first bound. Among
    /// busy servers, chance alone makes one queue twice as long as the others.
    fn for_peers(self) -> Self {
        match self {
            Self::SlowerThan(index) => Self::SlowerThan(index.saturating_sub(2)),
            other => other,
        }
    }
}

impl Verdict {
    pub(super) fn is_slow(self) -> bool {
        matches!(self.measure, Measure::SlowerThan(_))
    }

    pub(super) fn peers(self, group: &Totals, own: &Totals) -> Sample {
        self.measure.for_peers().of_peers(group, own)
    }

    pub(super) fn can_be_reviewed_by(self, peers: Sample) -> bool {
        peers.all * self.sample.bad >= REVIEW * self.sample.all
    }

    /// Whether the peers have reached three quarters of the outlier's share of bad requests.
    pub(super) fn is_matched_by(self, peers: Sample) -> bool {
        4 * peers.bad * self.sample.all >= 3 * self.sample.bad * peers.all
    }
}

impl Totals {
    pub(super) fn count_sent(&mut self) {
        self.sent += 1;
    }

    pub(super) fn count(&mut self, reply: Reply, latency: Duration) {
        self.failed += u64::from(matches!(reply, Reply::Failed | Reply::Broken));
        self.abandoned += u64::from(matches!(reply, Reply::Abandoned | Reply::Unsent));
        if !matches!(reply, Reply::Unsent | Reply::Broken) {
            self.ended += 1;
            for count in &mut self.slower[..exceeded(latency)] {
                *count += 1;
            }
        }
    }
}

impl Evidence {
    /// The order of turns that the tests need.
    pub(super) fn order(&self) -> Order {
        let tests = [&self.failures, &self.slowness, &self.silence];
        let orders = tests.into_iter().flatten().map(|test| test.order);
        orders.max().unwrap_or_default()
    }

    /// Returns whether the endpoint has been silent for long enough to be judged.
    pub(super) fn note_sent(&mut self, request: Request, group: &Totals, own: &Totals) -> bool {
        let (measure, now) = (Measure::Unanswered, request.sent_at);
        self.silence.take_if(|test| test.own.all >= LONGEST);
        let open = || Test::new(measure, measure.of_peers(group, own), now);
        let test = self.silence.get_or_insert_with(open);
        test.own.all += 1;
        test.count_bad(request);
        now >= test.opened_at + SHORTEST_SILENCE
    }

    /// All `open` requests of the peers count as unanswered, older ones too. That errs in the endpoint's favour.
    pub(super) fn judge_silence(
        &mut self,
        open: u64,
        group: &Totals,
        own: &Totals,
        now: Duration,
    ) -> Option<Verdict> {
        let test = self.silence.as_mut()?;
        let mut totals = test.measure.of_peers(group, own);
        let mut peers = totals.since(test.peers);
        let (measure, sample) = (test.measure, test.sample());
        // Old requests of the peers must not delay the shuffle, or it would come too late to clear the endpoint.
        let is_suspect = sample.surprise(peers) >= SUSPICIOUS;
        (peers.bad, totals.bad) = (peers.bad + open, totals.bad + open);
        if sample.surprise(peers) >= CONVINCING_SILENCE {
            self.silence = None;
            return Some(Verdict { measure, sample });
        }
        let is_long = now >= test.opened_at + SHORTEST_SLOWNESS;
        if is_long && is_favoured(sample, peers, totals, group.endpoints) {
            test.order = Order::Even;
        } else if is_suspect {
            test.order = test.order.max(Order::Shuffled);
        }
        None
    }

    pub(super) fn note_reply(
        &mut self,
        (request, reply): (Request, Reply),
        group: &Totals,
        own: &Totals,
        now: Duration,
    ) -> Option<Verdict> {
        if reply == Reply::Unsent {
            self.silence = None;
            return None;
        }
        if matches!(reply, Reply::Good | Reply::Failed) {
            self.silence = None;
        }
        let exceeded = exceeded(now.saturating_sub(request.sent_at));
        let has_failed = matches!(reply, Reply::Failed | Reply::Broken);
        let is_new = reply != Reply::Broken;
        let slow =
            (is_new && exceeded > 1).then(|| Measure::for_slow_request(exceeded, group, own));
        let tests = [
            (&mut self.failures, has_failed.then_some(Measure::Failed)),
            (&mut self.slowness, slow),
        ];
        let mut verdict = None;
        for (slot, opens) in tests {
            let peers = |measure: Measure| measure.for_peers().of_peers(group, own);
            if slot.is_none() {
                *slot = opens.map(|measure| Test::new(measure, peers(measure), now));
            }
            let Some(test) = slot else { continue };
            if test.order != Order::InTurn && request.sent_at < test.opened_at {
                continue;
            }
            test.own.all += u64::from(is_new);
            let is_bad = match test.measure {
                Measure::SlowerThan(index) => is_new && exceeded > index,
                _ => has_failed,
            };
            if is_bad {
                test.count_bad(request);
            }
            let peers = peers(test.measure);
            verdict = verdict.or(advance(slot, peers, group.endpoints, now));
        }
        verdict
    }
}

impl Test {
    fn new(measure: Measure, peers: Sample, opened_at: Duration) -> Self {
        Self {
            measure,
            opened_at,
            own: Sample::default(),
            sticky: [0; 16],
            peers,
            order: Order::InTurn,
        }
    }

    fn count_bad(&mut self, request: Request) {
        self.own.bad += 1;
        self.own.all = self.own.all.max(self.own.bad);
        if let Some(client) = request.sticky {
            let count = &mut self.sticky[usize::from(client) % self.sticky.len()];
            *count = count.saturating_add(1);
        }
    }

    /// Leaves out the two worst sticky clients. Their requests were not spread, so they may be bad on any endpoint.
    fn sample(&self) -> Sample {
        let mut sticky = self.sticky;
        sticky.sort_unstable();
        let worst = sticky.iter().rev().take(2).copied().map(u64::from).sum();
        self.own.since(Sample {
            all: worst,
            bad: worst,
        })
    }
}

/// Takes a test of failures or slowness to its next stage, or ends it.
fn advance(
    slot: &mut Option<Test>,
    totals: Sample,
    endpoints: u64,
    now: Duration,
) -> Option<Verdict> {
    let test = slot.as_mut()?;
    let (measure, sample, peers) = (test.measure, test.sample(), totals.since(test.peers));
    let surprise = sample.surprise(peers);
    let is_long = measure == Measure::Failed || now >= test.opened_at + SHORTEST_SLOWNESS;
    if test.order == Order::InTurn {
        let needs_even_turns =
            measure == Measure::Failed && is_favoured(sample, peers, totals, endpoints);
        if needs_even_turns || surprise >= SUSPICIOUS {
            *test = Test::new(measure, totals, now);
            test.order = if needs_even_turns {
                Order::Even
            } else {
                Order::Shuffled
            };
            return None;
        }
    } else if is_long && surprise >= CONVINCING {
        *slot = None;
        return Some(Verdict { measure, sample });
    }
    let is_rare = sample.all >= RAREST * (sample.bad + 1);
    let is_common = sample.all >= ENOUGH && !sample.is_worse_than(peers);
    if is_rare || is_common || test.own.all >= LONGEST {
        *slot = None;
    }
    None
}

/// Whether an endpoint does badly while weights or a preference give it far more than an even share. Its peers then have
/// too few requests for a comparison, or those with many fail as well. `totals` shows whether any peer ever answers: on some
/// ports none does.
fn is_favoured(own: Sample, peers: Sample, totals: Sample, endpoints: u64) -> bool {
    let is_bad = own.all >= ENOUGH && own.bad * 2 >= own.all;
    let may_answer = totals.bad < totals.all || totals.all < HOPELESS;
    is_bad && may_answer && own.all * endpoints.saturating_sub(1) * 2 >= peers.all * 3
}

fn bound(index: usize) -> Duration {
    FIRST_BOUND * (1 << index)
}

/// The number of bounds that a latency exceeds.
fn exceeded(latency: Duration) -> usize {
    (0..BOUNDS)
        .take_while(|index| latency > bound(*index))
        .count()
}
