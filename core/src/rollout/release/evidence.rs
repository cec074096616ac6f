//! Decides from counts whether the new version has more errors or slow answers than the old one.
//!
//! If both versions are equally good, a bad request belongs to the new one with the probability `w`, its share of the
//! requests. If the new one is `r` times as bad, that probability is `wr / (wr + 1 - w)`. The test takes the ratio of the
//! likelihoods of the two, averaged over [`RATIOS`]. For equal versions, this ratio ever reaches [`CERTAINTY`] with a
//! probability of at most 1 / [`CERTAINTY`], however often it is read (Ville's inequality). That bound is exact for a
//! known share; the simulations check it for the observed share, which is used here.
//!
//! Balancers choose the version at random for each request. The errors of one client that retries, or of an outage that
//! hits both versions, are therefore divided like the requests, and prove nothing. For sticky sessions, see `cohorts.rs`.

use std::fmt;

use crate::model::Served;

/// How many times as bad the new version may be. The greatest ratio ends a complete failure after a few requests, and the
/// smallest one finds a small regression.
const RATIOS: [f64; 4] = [3.0, 10.0, 30.0, 100.0];

/// Errors and slowness are tested separately, and together raise a false alarm in at most 1 % of the releases.
const CERTAINTY: f64 = 200.0;

/// With millions of requests, any difference is certain. A smaller share of errors is not worth a rollback.
const LEAST_ERRORS: f64 = 0.001;

/// One pause of a task delays several requests at once, so slow requests must be a good part of all.
const LEAST_SLOW: f64 = 0.1;

/// A 95th percentile needs this many requests. It is also the least number of slow requests that count.
pub(super) const SAMPLE: u64 = 20;

/// In what the new version looks worse.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Finding {
    pub(super) fault: Fault,
    pub(super) new: Part,
    pub(super) old: Part,
}

/// What makes a request a bad one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Fault {
    Errors,
    Slowness { ms: u64 },
    Silence,
    Rejections,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Part {
    pub(super) bad: u64,
    pub(super) all: u64,
}

/// What proves that the new version is worse, if anything does.
#[must_use]
pub fn judge(new: &Served, old: &Served) -> Option<Finding> {
    suspicions(new, old).find(Finding::is_certain)
}

/// In what the new version is more than twice as bad, which may still be chance.
pub(super) fn suspicions(new: &Served, old: &Served) -> impl Iterator<Item = Finding> {
    let errors = Finding {
        fault: Fault::Errors,
        new: Part::of(new.errors, new.requests),
        old: Part::of(old.errors, old.requests),
    };
    let errors = Some(errors).filter(|found| found.new.rate() >= LEAST_ERRORS);
    let found = errors.into_iter().chain(slowness(new, old));
    found.filter(|found| found.new.rate() > 2.0 * found.old.rate())
}

/// A request is slow if it takes twice as long as the bound that 95 % of the old version's requests keep.
fn slowness(new: &Served, old: &Served) -> Option<Finding> {
    let is_usual = |position: &usize| old.slower_than(*position) <= old.timed / SAMPLE;
    let position = (0..Served::BOUNDS - 1).find(is_usual)? + 1;
    let found = Finding {
        fault: Fault::Slowness {
            ms: Served::bound_ms(position),
        },
        new: Part::of(new.slower_than(position), new.timed),
        old: Part::of(old.slower_than(position), old.timed),
    };
    (old.timed >= SAMPLE && found.new.bad >= SAMPLE && found.new.rate() >= LEAST_SLOW)
        .then_some(found)
}

impl Finding {
    fn is_certain(&self) -> bool {
        let (new, old) = (self.new, self.old);
        let share = new.all as f64 / (new.all as f64 + old.all as f64);
        let likelihood = |ratio: f64| {
            let scale = share * ratio + 1.0 - share;
            (new.bad as f64 * (ratio / scale).ln() - old.bad as f64 * scale.ln()).exp()
        };
        let sum: f64 = RATIOS.into_iter().map(likelihood).sum();
        sum / RATIOS.len() as f64 >= CERTAINTY
    }

    /// Whether only the new version had such requests.
    pub(super) fn is_one_sided(&self) -> bool {
        self.old.bad == 0
    }

    /// Whether the new version fails so often that it must not be promoted, although it had too few requests for
    /// certainty.
    pub(super) fn is_glaring(&self) -> bool {
        self.fault == Fault::Errors && self.new.bad >= 2 && self.new.rate() >= 0.5
    }
}

impl Part {
    /// A connection of an earlier round may be reset in this one.
    pub(crate) fn of(bad: u64, all: u64) -> Self {
        let bad = bad.min(all);
        Self { bad, all }
    }

    pub(crate) fn rate(self) -> f64 {
        self.bad as f64 / self.all.max(1) as f64
    }

    fn percent(self) -> String {
        let percent = self.rate() * 100.0;
        let digits = usize::from(self.bad > 0 && percent < 10.0);
        format!("{percent:.digits$} %")
    }
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (new, old) = (self.new, self.old);
        match self.fault {
            Fault::Errors => write!(f, "the new version fails")?,
            Fault::Silence => write!(f, "the new version does not respond to")?,
            Fault::Rejections => write!(f, "the new version returns a status of 4xx for")?,
            Fault::Slowness { ms } => write!(f, "the new version needs more than {ms} ms for")?,
        }
        write!(
            f,
            " {} of its requests, the old one {} ({} of {}, and {} of {})",
            new.percent(),
            old.percent(),
            new.bad,
            new.all,
            old.bad,
            old.all
        )
    }
}
