//! The times of renewals and of further attempts.

use std::ops::Range;
use std::time::Duration;

use swarmlet_primitives::Backoff;

use crate::model::{AcmeFailure, Certificate, Content, IssuedCertificate, Timestamp, cut};
use crate::random::tie;

const MINUTE: Duration = Duration::from_secs(60);
const HOUR: Duration = Duration::from_secs(3600);

/// Minutes to wait after each refusal; the last value repeats. Let's Encrypt allows five failed validations for a name
/// in an hour. These pauses leave one of them for `certificate renew`.
const AFTER_REFUSAL: [u32; 6] = [1, 5, 15, 45, 120, 360];

/// The first and the longest pause after an interruption, which counts against no limit.
const AFTER_INTERRUPTION: Backoff = Backoff::new(Duration::from_secs(2), Duration::from_secs(600));

/// The longest pause that an authority can ask for. A wrong value must not prevent a renewal for good.
const LONGEST_PAUSE: Duration = Duration::from_secs(24 * 3600);

/// When to ask again for the time to renew if the authority does not answer (RFC 9773, 4.3.3).
const ASK_AGAIN: Duration = Duration::from_secs(6 * 3600);

/// After this many interruptions, an order that the authority does not find is gone.
const LOOKUPS: u32 = 3;

/// The authority writes most of a reason, and every manager stores it.
const MAX_REASON_BYTES: usize = 1000;

/// How an attempt failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Setback {
    /// There is no verdict yet. The same order continues, not before the time that the authority has asked for.
    Interrupted(Duration),
    /// The authority does not know the order. It has forgotten an old one, or its servers have not all heard of a new one.
    NotFound,
    /// The order cannot succeed. The next attempt needs a new one.
    Refused,
}

/// The authority's renewal information.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Advice {
    /// When to renew.
    pub window: Range<Timestamp>,
    /// When to ask again.
    pub valid_for: Duration,
}

impl Certificate {
    /// Records a new certificate. It is renewed after two thirds of its lifetime, unless the authority advises otherwise.
    pub fn obtained(
        &mut self,
        pem: Content,
        directory: &str,
        valid: Range<Timestamp>,
        now: Timestamp,
    ) {
        let mut issued = IssuedCertificate {
            pem,
            directory: directory.to_owned(),
            not_before: valid.start,
            not_after: valid.end,
            obtained_at: now,
            renew_at: now,
            ask_at: now,
        };
        issued.plan_renewal(valid.start.after(issued.lifetime() * 2 / 3));
        (self.issued, self.order, self.failure) = (Some(issued), None, None);
    }

    /// Records the answer to [`Step::AskForRenewal`](super::Step::AskForRenewal), or that there was none.
    pub fn advised(&mut self, advice: Option<Advice>, now: Timestamp) {
        let Some(issued) = &mut self.issued else {
            return;
        };
        let Some(Advice { window, valid_for }) = advice.filter(|advice| !advice.window.is_empty())
        else {
            issued.ask_at = now.after(ASK_AGAIN);
            return;
        };
        // Clients are to spread over the window. The same window always gives the same time.
        let offset =
            tie(issued.obtained_at.0, self.name.as_bytes()) % (window.end.0 - window.start.0);
        issued.plan_renewal(Timestamp(window.start.0 + offset));
        issued.ask_at = now.after(valid_for.clamp(MINUTE, LONGEST_PAUSE));
    }

    /// Records a failed attempt. The present certificate stays.
    pub fn failed(&mut self, setback: Setback, reason: &str, now: Timestamp) {
        let failure = self.failure.get_or_insert_default();
        let pause = match setback {
            Setback::Interrupted(asked) => failure.interrupted(asked),
            Setback::NotFound if failure.interruptions < LOOKUPS => {
                failure.interrupted(Duration::ZERO)
            }
            Setback::NotFound | Setback::Refused => {
                self.order = None;
                failure.refused()
            }
        };
        failure.retry_at = now.after(pause);
        // Reasons are printed to terminals.
        failure.reason = cut(reason.replace(char::is_control, " "), MAX_REASON_BYTES);
    }

    /// Makes the next attempt due at once, because a user asks for it.
    pub fn renew_now(&mut self, now: Timestamp) {
        if let Some(issued) = &mut self.issued {
            issued.renew_at = issued.renew_at.min(now);
        }
        if let Some(failure) = &mut self.failure {
            failure.retry_at = failure.retry_at.min(now);
        }
    }
}

impl IssuedCertificate {
    /// Leaves a tenth of the lifetime for further attempts. Also keeps a distance from the last order: a wrong clock or a
    /// wrong advice would otherwise cause one order after the other.
    fn plan_renewal(&mut self, wanted: Timestamp) {
        let tenth = self.lifetime() / 10;
        let latest = self.not_before.after(tenth * 9);
        self.renew_at = wanted
            .min(latest)
            .max(self.obtained_at.after(tenth.min(HOUR)));
    }
}

/// Each method counts a setback, and returns the pause after it.
impl AcmeFailure {
    fn refused(&mut self) -> Duration {
        let minutes = AFTER_REFUSAL[(self.refusals as usize).min(AFTER_REFUSAL.len() - 1)];
        self.refusals = self.refusals.saturating_add(1);
        self.interruptions = 0;
        MINUTE * minutes
    }

    fn interrupted(&mut self, asked: Duration) -> Duration {
        let own = AFTER_INTERRUPTION.delay(self.interruptions);
        self.interruptions = self.interruptions.saturating_add(1);
        own.max(asked.min(LONGEST_PAUSE))
    }
}
