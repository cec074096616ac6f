//! The phases in which counts decide: what is compared with what, and when the result is final.
//!
//! Blue-green has no old traffic to compare with, so it compares with the time before the switch. That cannot tell a bad
//! version from an outage that began later. A suspicion therefore returns the traffic to the old tasks, which protects the
//! clients at once. If the old tasks fail as well, the switch is made again, and the bake time starts anew.

use std::time::Duration;

use super::answers::{self, Division, Doubt};
use super::evidence::{self, Fault, Finding};
use super::{Case, MAX_RESTARTS, Next, is_sticky};
use crate::model::{Answers, ReleaseCounts, ReleasePhase, Served};

/// How much longer the bake time lasts while the new version is in doubt. Most long polls end within this time.
pub(super) const OVERTIME: Duration = Duration::from_secs(60);

/// How long the old tasks of blue-green get to show that they fail as well.
pub(super) const CHECK_FOR: Duration = Duration::from_secs(30);

/// With this many errors of the old tasks, a check may end early. Fewer may be chance, and would excuse a bad version for the
/// rest of its bake time.
const EXCUSING_ERRORS: u64 = 10;

/// The old version of blue-green may have had no requests in the seconds before the switch. It is credited with good ones
/// up to this number. That happens only once: after a check, it would switch a quiet service back and forth for ever.
const LEAST_REFERENCE: u64 = 200;

impl Case<'_> {
    pub(super) fn baking(&self) -> Next {
        let is_last_look = self.has_baked(OVERTIME);
        let doubts = self.doubts();
        let is_certain = |it: &Doubt| it.is_certain() && self.is_comparable(it);
        let decides = |it: &&Doubt| is_certain(it) || (is_last_look && it.is_likely());
        let proven = doubts.iter().find(decides).map(|it| it.finding);
        match self.errors_or_slowness().or(proven) {
            Some(_) if self.release.is_blue_green() => return Ok(Some(ReleasePhase::Checking)),
            Some(finding) => return Err(finding.to_string()),
            None => {}
        }
        if self.is_manual_canary() {
            return self.wait_for_promotion();
        }
        if self.is_cure() && self.is_ready() {
            return Ok(Some(ReleasePhase::Promoted));
        }
        if !self.has_baked(Duration::ZERO) || self.is_in_overtime() {
            return Ok(None);
        }
        self.restarts(MAX_RESTARTS - 1)?;
        match self.is_ready() {
            true => Ok(Some(ReleasePhase::Promoted)),
            false => self.wait_for_tasks(self.service.spec.release.bake()),
        }
    }

    /// Only the old version's own bad requests excuse the new one.
    pub(super) fn checking(&self) -> Next {
        let (new, old) = (&self.release.before, &self.reference());
        let is_over = self.is_informed && self.age() >= CHECK_FOR;
        // Only what has caused the check is judged: see `recorded`.
        if new.answers().known() > 0 {
            if !is_over {
                return Ok(None);
            }
            let doubts = self.compare(new.answers(), old);
            if let Some(doubt) = doubts.into_iter().find(Doubt::is_likely) {
                return Err(doubt.finding.to_string());
            }
            // A quiet half minute must not excuse a version without any good answer.
            let seen = old.answers();
            let is_quiet = seen.good == seen.known() && seen.good < evidence::SAMPLE / 2;
            if is_quiet && new.answers().good == 0 && self.age() < CHECK_FOR + OVERTIME {
                return Ok(None);
            }
        } else {
            let suspicion = evidence::suspicions(new, old).next();
            // The fast answers of the old version arrive first.
            let proven =
                evidence::judge(new, old).filter(|it| is_over || it.fault == Fault::Errors);
            if let Some(finding) = proven.or(suspicion.filter(|it| is_over && it.is_one_sided())) {
                return Err(finding.to_string());
            }
            let is_unknown = old.timed < evidence::SAMPLE && old.answers().waiting == 0;
            if is_over && is_unknown && new.errors == 0 {
                return Err("the new version responds more slowly than the old one did".to_owned());
            }
            if !is_over && (suspicion.is_some() || old.errors < EXCUSING_ERRORS) {
                return Ok(None);
            }
        }
        match self.is_ready() {
            true => Ok(Some(ReleasePhase::Baking)),
            false => self.wait_for_tasks(CHECK_FOR),
        }
    }

    /// Whether this is a canary whose old version is clearly the worse one.
    pub(super) fn is_cure(&self) -> bool {
        let is_sound = self.is_informed && self.release.new_restarts == 0;
        let is_better = !self.release.is_blue_green() && answers::is_cure(&self.judged);
        is_sound && is_better && self.doubts().is_empty()
    }

    /// Whether only a doubt holds back the promotion.
    pub(super) fn is_in_overtime(&self) -> bool {
        let new = self.judged.new.answers();
        let is_awaited = new.answered() == 0 && new.pending > 0;
        self.has_baked(Duration::ZERO)
            && !self.has_baked(OVERTIME)
            && (is_awaited || self.doubts().iter().any(Doubt::is_serious))
    }

    /// The counts for a step into `phase`. When blue-green switches, one half of them becomes `Release::before`.
    pub(super) fn recorded(&self, phase: ReleasePhase) -> ReleaseCounts {
        let mut counts = self.counts.clone();
        match (self.release.phase, phase) {
            (ReleasePhase::Starting | ReleasePhase::Offered, ReleasePhase::Baking) => {
                counts.old.answers = counts.old.answers.map(|it| self.spanned(it));
                credit(&mut counts.old);
            }
            (ReleasePhase::Checking, ReleasePhase::Baking) => counts.old = self.reference(),
            (ReleasePhase::Baking, ReleasePhase::Checking) => {
                let held = counts.old.answers().held;
                let held = held.max(self.release.before.answers().waiting);
                let cause = match self.errors_or_slowness() {
                    Some(_) => Answers::default(),
                    None => self.spanned(counts.new.answers()),
                };
                counts.new.answers = counts.new.answers.map(|_| Answers { held, ..cause });
            }
            _ => {}
        }
        counts
    }

    fn has_baked(&self, longer: Duration) -> bool {
        let bake = self.service.spec.release.bake();
        self.is_informed && !self.is_manual_canary() && self.age() >= bake.saturating_add(longer)
    }

    fn is_manual_canary(&self) -> bool {
        self.is_manual() && !self.release.is_blue_green()
    }

    fn errors_or_slowness(&self) -> Option<Finding> {
        let (new, old) = (&self.judged.new, &self.reference());
        let is_over = self.has_baked(Duration::ZERO);
        // With sticky sessions, all clients may have drawn the new version.
        let is_fair = old.requests > 0 || is_sticky(self.service);
        let glaring =
            evidence::suspicions(new, old).find(|found| is_over && is_fair && found.is_glaring());
        evidence::judge(new, old).or(glaring)
    }

    /// The doubts about the answers of a version that bakes.
    fn doubts(&self) -> Vec<Doubt> {
        let (mut new, old) = (self.spanned(self.judged.new.answers()), self.reference());
        // An open request may still become a slow answer, which the warm-up excuses.
        if !self.is_warm() {
            new.waiting = 0;
        }
        self.compare(new, &old)
    }

    /// Whether the turn of the new version of blue-green can be compared with a check yet.
    fn is_comparable(&self, doubt: &Doubt) -> bool {
        match doubt.finding.fault {
            _ if !self.release.is_blue_green() => true,
            // Long polls need as much time to end as they get in the check.
            Fault::Silence => self.age() >= CHECK_FOR || self.reference().answers().waiting == 0,
            // Missing reports look like a loss of good answers.
            _ => self.is_informed,
        }
    }

    fn compare(&self, new: Answers, old: &Served) -> Vec<Doubt> {
        let division = match self.release.is_blue_green() {
            true => Division::InTurn,
            false => Division::Drawn,
        };
        let bake = self.service.spec.release.bake();
        let rejections = answers::rejections(new, old, division, bake);
        let silence = answers::silence(new, old);
        silence.into_iter().chain(rejections).collect()
    }

    /// What the old version has served.
    ///
    /// The short turns of blue-green miss long polls. Those that the old tasks have ended after the switch were open
    /// before it, so they count as waiting, and waiting requests count as slow.
    fn reference(&self) -> Served {
        let (before, mut old) = (&self.release.before, self.judged.old.clone());
        if !self.release.is_blue_green() {
            return old;
        }
        old.answers = old.answers.map(|it| self.spanned(it));
        let (held, mut old) = match self.release.phase {
            ReleasePhase::Checking => (before.answers().held, old),
            _ => (old.answers().held, before.clone()),
        };
        if let Some(answers) = &mut old.answers {
            answers.waiting = answers.waiting.max(held);
            let slow = old.timed.saturating_mul(answers.waiting);
            let slow = slow.div_ceil(answers.known().max(1));
            let slower = (0..Served::BOUNDS).map(|at| old.slower_than(at).max(slow));
            old.slower = slower.take_while(|&count| count > 0).collect();
        }
        old
    }

    fn spanned(&self, answers: Answers) -> Answers {
        let span_ms = u64::try_from(self.age().as_millis()).unwrap_or(u64::MAX);
        Answers { span_ms, ..answers }
    }
}

/// See [`LEAST_REFERENCE`]. An old version with repeated bad requests gets no credit.
fn credit(old: &mut Served) {
    let repeated = EXCUSING_ERRORS / 2;
    if old.errors < repeated {
        old.requests = old.requests.max(LEAST_REFERENCE);
    }
    if let Some(answers) = &mut old.answers
        && answers.good < LEAST_REFERENCE
        && (answers.good < evidence::SAMPLE || answers.known() - answers.good < repeated)
    {
        answers.good = LEAST_REFERENCE;
        // However long the old version was idle, a loss of these answers must be noticed.
        answers.span_ms = 5_000;
    }
}
