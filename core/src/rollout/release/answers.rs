//! Decides whether the new version leaves more requests unanswered than the old one, or rejects more with 4xx.
//!
//! Unlike errors, both are common in a healthy service: long polls wait, and scanners get 404. The test of `evidence.rs`
//! looks for a multiple of a rare event, and would miss a rise from 60 % to 100 %. This one compares two shares of any
//! size by their likelihood ratio (the G-test). The simulations measure how often its limits raise a false alarm.

use std::time::Duration;

use super::comparison::OVERTIME;
use super::evidence::{Fault, Finding, Part};
use crate::model::{Answers, ReleaseCounts, Served};

/// The weight that proves a difference although the counts are read all the time: 4.2 standard deviations.
pub(crate) const CERTAIN: f64 = 9.0;

/// The weight that is enough for a single, last look: 3.2 standard deviations.
pub(crate) const LIKELY: f64 = 5.0;

/// One pause of a task leaves several requests unanswered, so they must be this share of all.
const LEAST_SILENCE: f64 = 0.01;

/// A new version may rightly reject some more requests, so the share of 4xx must rise by this much.
const LEAST_REJECTIONS: f64 = 0.2;

/// The 4xx that end a canary before its bake time, without and with good answers. Fewer may be the assets of a few pages.
const EARLY_REJECTIONS: (u64, u64) = (30, 200);

/// The time in which a table reaches the balancers, and their counts reach the leader.
const LAG_MS: u64 = 1_000;

/// How the traffic of the two versions was divided.
#[derive(Debug, Clone, Copy)]
pub(super) enum Division {
    /// At random, as for a canary.
    Drawn,
    /// One after the other, as for blue-green. See [`Answers::span_ms`].
    InTurn,
}

/// Something in which the new version looks worse, which may still be chance.
#[derive(Debug, Clone, Copy)]
pub(super) struct Doubt {
    pub(super) finding: Finding,
    weight: f64,
    /// The new version has no good answer, and the old one has no such request.
    is_total: bool,
}

impl Doubt {
    pub(super) fn is_certain(&self) -> bool {
        self.weight >= CERTAIN && self.finding.new.bad >= 3
    }

    /// Whether it decides once no more evidence will come.
    pub(super) fn is_likely(&self) -> bool {
        self.is_total || (self.weight >= LIKELY && self.finding.new.bad >= 2)
    }

    /// Whether it is worth a longer bake time.
    pub(super) fn is_serious(&self) -> bool {
        self.is_likely() || self.finding.new.rate() >= 0.75
    }
}

/// Compares the requests that are open for long, or were abandoned.
pub(super) fn silence(new: Answers, old: &Served) -> Option<Doubt> {
    let part = |of: Answers| Part::of(of.unanswered(), of.known());
    let before = old.answers();
    let mut doubt = compare(Fault::Silence, part(new), part(before), old.errors)?;
    let is_one_sided = before.unanswered() == 0 && before.held == 0;
    // Clients without a timeout stop at their first unanswered request, so there may never be more.
    let is_stuck = is_one_sided && new.waiting > 0;
    let is_lasting = is_one_sided && new.abandoned >= 2 && span(new) >= OVERTIME;
    doubt.is_total = new.answered() == 0 && (is_stuck || is_lasting);
    (is_stuck || part(new).rate() >= LEAST_SILENCE).then_some(doubt)
}

/// Compares the answers with 4xx.
pub(super) fn rejections(
    new: Answers,
    old: &Served,
    division: Division,
    bake: Duration,
) -> Option<Doubt> {
    let part = |of: Answers| Part::of(of.rejected, of.answered());
    let before = old.answers();
    let mut doubt = compare(Fault::Rejections, part(new), part(before), old.errors)?;
    let (rate, usual) = (part(new).rate(), part(before).rate());
    let has_collapsed = 1.0 - rate < (1.0 - usual) / 10.0;
    let is_baked = span(new) >= bake;
    let is_opposite = (new.good, before.rejected) == (0, 0) && new.rejected.min(before.good) >= 2;
    doubt.is_total = is_opposite && span(new) >= OVERTIME;
    let counts = match division {
        Division::Drawn => {
            // If each version lacks the assets of the other one's pages, both reject the same number, not the same share.
            let is_mutual = new.rejected <= before.rejected.saturating_mul(3);
            let (alone, mixed) = EARLY_REJECTIONS;
            let is_enough = is_baked || new.rejected >= if new.good == 0 { alone } else { mixed };
            is_enough && (has_collapsed || !is_mutual)
        }
        Division::InTurn => {
            // A scanner may meet only one version. It adds requests, while a fault takes good answers away.
            let pace = |good, ms: u64| Part::of(good, ms.saturating_mul(1_000));
            let now = pace(new.good, new.span_ms.saturating_sub(LAG_MS));
            let earlier = pace(before.good, before.span_ms);
            let are_added = pace(new.rejected, new.span_ms).rate() > 3.0 * earlier.rate();
            if new.good > 0 || are_added {
                doubt.weight = doubt.weight.min(weight(now, earlier));
                doubt.is_total = false;
            }
            let is_enough = new.rejected >= 5 && new.span_ms >= 5 * LAG_MS;
            is_enough && now.rate() < earlier.rate() * (1.0 - LEAST_REJECTIONS)
        }
    };
    let is_large = has_collapsed || rate - usual >= LEAST_REJECTIONS;
    (counts && is_large && before.good > 0).then_some(doubt)
}

/// Whether a canary serves its clients so much better than the old version that waiting only harms them.
pub(super) fn is_cure(ReleaseCounts { new, old }: &ReleaseCounts) -> bool {
    let success = |of: &Served, open: u64| {
        let all = of.answers().known().saturating_add(of.errors);
        Part::of(of.answers().good, all.saturating_add(open))
    };
    let errors = |of: &Served| Part::of(of.errors, of.requests).rate();
    let (now, before) = (success(new, new.answers().pending), success(old, 0));
    // Fewer 4xx or long polls alone may be a fault of the new version, such as a missing check of passwords.
    let is_failing = errors(old) >= 0.2 && errors(old) > 4.0 * errors(new);
    let is_down = before.rate() < now.rate() / 10.0 && now.rate() >= 0.5;
    let is_better = now.bad >= 10 && now.rate() > before.rate() + 0.15;
    (is_failing || is_down) && is_better && weight(now, before) >= CERTAIN
}

fn span(answers: Answers) -> Duration {
    Duration::from_millis(answers.span_ms)
}

/// A doubt if the odds of a bad request have tripled. A request that the old version failed may rightly wait or be
/// rejected now, so its `errors` count as bad too.
fn compare(fault: Fault, new: Part, old: Part, errors: u64) -> Option<Doubt> {
    let usual = Part::of(
        old.bad.saturating_add(errors),
        old.all.saturating_add(errors),
    );
    let is_worse = new.rate() * (1.0 - usual.rate()) > 3.0 * usual.rate() * (1.0 - new.rate());
    is_worse.then(|| Doubt {
        finding: Finding { fault, new, old },
        weight: weight(new, usual),
        is_total: false,
    })
}

/// The logarithm of how much better two rates explain the counts than a common one.
pub(crate) fn weight(one: Part, other: Part) -> f64 {
    let fit = |part: Part| {
        let term = |count: u64| match count {
            0 => 0.0,
            _ => count as f64 * (count as f64 / part.all as f64).ln(),
        };
        term(part.bad) + term(part.all - part.bad)
    };
    let both = Part::of(
        one.bad.saturating_add(other.bad),
        one.all.saturating_add(other.all),
    );
    fit(one) + fit(other) - fit(both)
}
