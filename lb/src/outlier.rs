//! Outlier detection: finds an endpoint that clearly does worse than its peers, and avoids it. Pure: requests and
//! times in, changes of the rotation out.
//!
//! The policy still chooses. This module only watches the results, and compares each endpoint with the other endpoints
//! of its version in the same period. `evidence.rs` has the comparison.
//!
//! ```text
//! normal ── looks worse ──▶ suspect ── stays worse in shuffled turns ──▶ avoided ◀──┐ a probe fails:
//!    ▲                         │                                           │ pause  │ a longer pause
//!    ├──────── does not ───────┘                                           ▼        │
//!    └───────────────── its probes pass, or its peers do as badly ───── probed ─────┘
//! ```
//!
//! A probe is a request of a client, so nothing is sent twice. While an endpoint is suspect, the turns of each round
//! are shuffled. Otherwise a client that alternates between two requests would send the bad one to the same endpoint
//! every time.
//!
//! # Invariants
//!
//! - At most a third of the usable endpoints of a version are avoided, or one of two.
//! - Without peers that do better, no endpoint is avoided: errors, long polls and uploads that all have count against none.
//! - One or two sticky clients cannot make an endpoint an outlier, and a slow endpoint keeps its sticky clients.
//! - A sticky client leaves a failing endpoint only after a request with its hash has failed there.
//!
//! # Failures
//!
//! | event | effect |
//! |---|---|
//! | an endpoint pauses, as for a garbage collection | it gets no requests until its next answer |
//! | an endpoint is slow because it is cold | its probes become a trickle (`warm_up.rs`) |
//! | the peers cannot take the load, or begin to fail too | the avoided endpoint returns |
//! | endpoints leave or are ejected | avoided ones return until the limit holds; slow ones first |
//! | more endpoints are bad than may be avoided | the others keep their share, so verdicts of the cluster still see them |
//! | no client comes that could be a probe | the avoidance ends after five minutes |
//! | preferred endpoints fail, such as all of a zone | weights and preferences are suspended |
//! | the balancer is replaced | the new one finds the outlier again |

mod evidence;
#[cfg(test)]
mod simulation;
#[cfg(test)]
mod tests;
mod warm_up;

use std::{collections::BTreeMap, time::Duration};

pub(crate) use self::evidence::SHORTEST_SILENCE;
use self::evidence::{Evidence, Measure, Sample, Totals, Verdict};
use self::warm_up::WarmUp;
use crate::{
    select::{Avoided, ClientSet, EndpointKey, Order, Rotation},
    status::OutlierReason,
};

/// The pauses before the probes. Each probe of a bad endpoint costs a request, so they grow fast.
const PAUSES: [Duration; 3] = [
    Duration::from_secs(1),
    Duration::from_secs(4),
    Duration::from_secs(16),
];
/// Good probes in a row that end an avoidance. One would let in an endpoint that fails half of its requests.
const PROBES: u8 = 3;
/// A slow endpoint with an empty queue answers some requests in time.
const SLOW_PROBES: u8 = 6;
/// An endpoint that is avoided again within this time continues with its longer pauses.
const RELAPSE: Duration = Duration::from_secs(60);
/// A relapse into slowness must come sooner. A few heavy requests slow any endpoint down from time to time.
const SLOW_RELAPSE: Duration = Duration::from_secs(3);
/// Preferences stay suspended for this long after a preferred endpoint has done badly. A whole zone may fail, which is
/// more than may be avoided.
const EVEN_FOR: Duration = Duration::from_secs(30);
/// A verdict ends after this time without new evidence.
const LIFETIME: Duration = Duration::from_secs(300);
/// A shorter silence may be a pause of a healthy program, and is not reported.
const REPORTED_SILENCE: Duration = Duration::from_secs(1);
/// After this silence, an endpoint counts as failing rather than slow, and sticky clients give up their sessions.
const FATAL_SILENCE: Duration = Duration::from_secs(10);
/// Turns stay shuffled for this long after a suspicion. Among many endpoints, suspicions come and go all the time.
const SETTLE: Duration = Duration::from_millis(100);

/// The outliers of one port. All times count from one arbitrary moment.
#[derive(Debug, Default)]
pub(crate) struct Detector {
    members: BTreeMap<EndpointKey, Member>,
    /// The sums of the members' totals, by version.
    groups: BTreeMap<u64, Totals>,
    avoided: Vec<EndpointKey>,
    /// The order that the rotation has.
    order: Order,
    /// Until when weights and preferences are ignored.
    even_until: Duration,
    /// When [`Detector::apply`] has something to do.
    due_at: Option<Duration>,
}

/// A request that awaits its answer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Request {
    pub(crate) endpoint: EndpointKey,
    pub(crate) sent_at: Duration,
    /// A hash of the client, if the client is bound to the endpoint.
    pub(crate) sticky: Option<u8>,
}

/// What has become of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Reply {
    Good,
    /// 5xx, or an end without a valid answer.
    Failed,
    /// The client has left first.
    Abandoned,
    /// The request proves nothing: it goes to another connection instead, or its client has spoilt it.
    Unsent,
    /// Follows `Good`: the rest of the answer has failed.
    Broken,
}

#[derive(Debug, Default)]
struct Member {
    version: u64,
    joined_at: Duration,
    /// Requests without a reply.
    open: u64,
    /// Leaves out probes, and what happens while it is not judged.
    totals: Totals,
    evidence: Evidence,
    avoidance: Option<Avoidance>,
    /// The position in [`PAUSES`].
    strikes: usize,
    returned_at: Option<Duration>,
    /// The sticky clients whose latest request has failed, or any request during an avoidance.
    failed_clients: ClientSet,
    warm_up: WarmUp,
}

#[derive(Debug)]
struct Avoidance {
    verdict: Verdict,
    since: Duration,
    probe_at: Duration,
    /// When the probe that awaits its reply was sent.
    probed_at: Option<Duration>,
    passed: u8,
    /// The totals of the peers at the last review.
    reviewed: Sample,
}

impl Detector {
    /// Sets the endpoints that are compared, each with its version. The only one of a version has no peers.
    pub(crate) fn update(&mut self, listed: &[(EndpointKey, u64)], now: Duration) {
        let mut before = std::mem::take(&mut self.members);
        let (mut groups, mut sizes) = (BTreeMap::<u64, Totals>::new(), BTreeMap::<u64, u64>::new());
        for (_, version) in listed {
            *sizes.entry(*version).or_default() += 1;
        }
        for &(key, version) in listed.iter().filter(|(_, version)| sizes[version] > 1) {
            let known = before.remove(&key).filter(|known| known.version == version);
            let member = known.unwrap_or_else(|| Member {
                version,
                joined_at: now,
                ..Member::default()
            });
            self.members.insert(key, member);
            let totals = || self.groups.remove(&version).unwrap_or_default();
            groups.entry(version).or_insert_with(totals).endpoints = sizes[&version];
        }
        self.groups = groups;
        self.due_at = Some(Duration::ZERO);
    }

    /// Whether there is anything to compare.
    pub(crate) fn is_active(&self) -> bool {
        !self.members.is_empty()
    }

    pub(crate) fn due_at(&self) -> Option<Duration> {
        self.due_at
    }

    pub(crate) fn note_sent(&mut self, request: Request) {
        let now = request.sent_at;
        let Some((member, group)) = self.find(request) else {
            return;
        };
        member.open += 1;
        if let Some(avoidance) = member.avoidance.as_mut().filter(|one| one.probe_at <= now) {
            member.strikes += 1;
            avoidance.probe_at = now + pause(member.strikes);
            avoidance.probed_at = Some(now);
            self.due_at = Some(now);
            return;
        }
        if !member.is_judged() {
            return;
        }
        member.totals.count_sent();
        group.count_sent();
        let (version, order) = (member.version, member.evidence.order());
        if !member.evidence.note_sent(request, group, &member.totals) {
            return;
        }
        let is_peer = |(key, peer): &(&EndpointKey, &Member)| {
            **key != request.endpoint && peer.version == version && peer.avoidance.is_none()
        };
        let peers = self.members.iter().filter(is_peer);
        let open = peers.map(|(_, peer)| peer.open).sum();
        if let Some((member, group)) = self.find(request) {
            let verdict = member
                .evidence
                .judge_silence(open, group, &member.totals, now);
            self.conclude(request, order, verdict, now);
        }
    }

    pub(crate) fn note_reply(&mut self, request: Request, reply: Reply, now: Duration) {
        let Some((member, group)) = self.find(request) else {
            return;
        };
        if reply != Reply::Broken {
            member.open = member.open.saturating_sub(1);
        }
        let must_move = member.note_client(request, reply);
        if member.note_probe(request, reply, now) || must_move {
            self.due_at = Some(now);
            return;
        }
        if !member.is_judged() {
            return;
        }
        let latency = now.saturating_sub(request.sent_at);
        member.totals.count(reply, latency);
        group.count(reply, latency);
        let order = member.evidence.order();
        let verdict = member
            .evidence
            .note_reply((request, reply), group, &member.totals, now);
        if verdict.is_some() || order != member.evidence.order() {
            self.conclude(request, order, verdict, now);
        }
        self.review(now);
    }

    /// Makes the rotation follow the verdicts. Call it when it is due, and when endpoints are ejected or restored.
    pub(crate) fn apply(&mut self, rotation: &mut Rotation, now: Duration) {
        self.enforce_limit(rotation, now);
        let avoidances = || {
            let keys = self.avoided.iter();
            keys.filter_map(|key| Some((*key, self.members.get(key)?.avoidance.as_ref()?)))
        };
        let paused = avoidances().filter(|(_, avoidance)| now < avoidance.probe_at);
        let paused: BTreeMap<_, _> = paused
            .map(|(key, one)| (key, one.extent(self.members[&key].failed_clients, now)))
            .collect();
        let deadlines = avoidances().flat_map(|(_, one)| {
            [
                one.probe_at,
                one.since + REPORTED_SILENCE,
                one.since + FATAL_SILENCE,
                one.expires_at(),
            ]
        });
        self.due_at = deadlines
            .chain([self.even_until])
            .filter(|at| now < *at)
            .min();
        let usable = rotation.usable().filter_map(|key| self.members.get(&key));
        let compared = usable.filter(|member| member.avoidance.is_none());
        let order = compared.map(|member| member.evidence.order()).max();
        let held = (now < self.even_until).then_some(Order::Even);
        self.order = order.max(held).unwrap_or_default();
        rotation.avoid(&paused, self.order);
    }

    /// The avoided endpoints, each with the reason and for how long it has been avoided.
    pub(crate) fn outliers(
        &self,
        now: Duration,
    ) -> impl Iterator<Item = (EndpointKey, OutlierReason, Duration)> {
        self.avoided.iter().filter_map(move |key| {
            let avoidance = self.members.get(key)?.avoidance.as_ref()?;
            let (reason, age) = (avoidance.reason(), now.saturating_sub(avoidance.since));
            (reason != OutlierReason::Silent || age >= REPORTED_SILENCE)
                .then_some((*key, reason, age))
        })
    }

    /// `None` if the request is from before the endpoint's present listing.
    fn find(&mut self, request: Request) -> Option<(&mut Member, &mut Totals)> {
        let member = self.members.get_mut(&request.endpoint)?;
        let group = self.groups.get_mut(&member.version)?;
        (member.joined_at <= request.sent_at).then_some((member, group))
    }

    fn conclude(
        &mut self,
        request: Request,
        order: Order,
        verdict: Option<Verdict>,
        now: Duration,
    ) {
        let Some((member, group)) = self.find(request) else {
            return;
        };
        let needed = member.evidence.order();
        let verdict = verdict.filter(|verdict| member.avoidance.is_none() || !verdict.is_slow());
        if let Some(verdict) = verdict {
            // A slow endpoint is silent now and then. Its next answer ends that, and its other tests go on.
            if verdict.measure != Measure::Unanswered {
                member.evidence = Evidence::default();
            }
            let limit = if verdict.is_slow() {
                SLOW_RELAPSE
            } else {
                RELAPSE
            };
            let is_relapse = member.returned_at.is_some_and(|at| now < at + limit);
            member.strikes = if is_relapse { member.strikes + 1 } else { 0 };
            member.avoidance = Some(Avoidance {
                verdict,
                since: now,
                probe_at: now + pause(member.strikes),
                probed_at: None,
                passed: 0,
                reviewed: verdict.peers(group, &member.totals),
            });
            self.avoided.push(request.endpoint);
        }
        if (needed == Order::Even && order < needed)
            || (verdict.is_some() && self.order == Order::Even)
        {
            self.even_until = now + EVEN_FOR;
        }
        if verdict.is_some() || needed > self.order {
            self.due_at = Some(now);
        } else if needed < order {
            self.due_at = self.due_at.into_iter().chain([now + SETTLE]).min();
        }
    }

    /// Ends the avoidance of endpoints whose peers no longer do clearly better, and lets slow ones warm up.
    fn review(&mut self, now: Duration) {
        for key in &self.avoided {
            if let Some(member) = self.members.get_mut(key)
                && let Some(avoidance) = &mut member.avoidance
                && let Some(group) = self.groups.get(&member.version)
            {
                if avoidance.is_slow()
                    && avoidance.probed_at.is_none()
                    && member.warm_up.takes_turn(avoidance.since, now)
                {
                    avoidance.probe_at = now;
                    self.due_at = Some(now);
                }
                let peers = avoidance.verdict.peers(group, &member.totals);
                let latest = peers.since(avoidance.reviewed);
                if !avoidance.verdict.can_be_reviewed_by(latest) {
                    continue;
                }
                avoidance.reviewed = peers;
                if avoidance.verdict.is_matched_by(latest) {
                    member.release(now);
                    self.due_at = Some(now);
                }
            }
        }
    }

    /// Keeps the worst and oldest verdicts, as far as each version has endpoints to spare.
    fn enforce_limit(&mut self, rotation: &Rotation, now: Duration) {
        let mut usable: BTreeMap<u64, usize> = BTreeMap::new();
        let mut outliers = Vec::new();
        for key in rotation.usable() {
            if let Some(member) = self.members.get(&key) {
                *usable.entry(member.version).or_default() += 1;
                let current = member.avoidance.iter().filter(|one| now < one.expires_at());
                outliers.extend(current.map(|avoidance| {
                    let is_slow =
                        avoidance.extent(member.failed_clients, now) == Avoided::ByNewClients;
                    (is_slow, avoidance.since, member.version, key)
                }));
            }
        }
        for count in usable.values_mut() {
            *count = if *count == 2 { 1 } else { *count / 3 };
        }
        outliers.sort_unstable();
        let kept = outliers.into_iter().filter_map(|(.., version, key)| {
            let spare = usable.get_mut(&version)?;
            *spare = spare.checked_sub(1)?;
            Some(key)
        });
        let before = std::mem::replace(&mut self.avoided, kept.collect());
        for key in before.iter().filter(|key| !self.avoided.contains(key)) {
            if let Some(member) = self.members.get_mut(key)
                && member.avoidance.is_some()
            {
                member.release(now);
            }
        }
    }
}

impl Member {
    /// A slow endpoint keeps its sticky clients, and may still begin to fail them.
    fn is_judged(&self) -> bool {
        self.avoidance.as_ref().is_none_or(Avoidance::is_slow)
    }

    fn release(&mut self, now: Duration) {
        (self.avoidance, self.returned_at) = (None, Some(now));
        self.evidence = Evidence::default();
    }

    /// Returns whether a sticky client must now leave.
    fn note_client(&mut self, request: Request, reply: Reply) -> bool {
        let is_unserved = matches!(reply, Reply::Failed | Reply::Broken | Reply::Abandoned);
        match request.sticky {
            Some(client) if is_unserved => self.failed_clients.insert(client),
            Some(client) if reply == Reply::Good && self.is_judged() => {
                self.failed_clients.remove(client)
            }
            _ => return false,
        }
        !self.is_judged()
    }

    /// Judges a reply of an avoided endpoint. Returns whether the rotation must change.
    fn note_probe(&mut self, request: Request, reply: Reply, now: Duration) -> bool {
        let Some(avoidance) = &mut self.avoidance else {
            return false;
        };
        let measure = avoidance.verdict.measure;
        if measure == Measure::Unanswered && reply == Reply::Good {
            self.avoidance = None;
            return true;
        }
        // An answer may take longer than the pause before the next probe.
        let is_probe = avoidance.probed_at == Some(request.sent_at)
            || (measure == Measure::Failed
                && request.sent_at > avoidance.since
                && reply != Reply::Broken);
        if !is_probe && (reply != Reply::Broken || avoidance.passed == 0) {
            return false;
        }
        avoidance.probed_at = None;
        self.warm_up.note_probe(request.sent_at, reply);
        let has_passed = reply == Reply::Good && now < request.sent_at + measure.probe_limit();
        if has_passed || reply == Reply::Unsent {
            self.strikes = self.strikes.saturating_sub(1);
            avoidance.passed += u8::from(has_passed);
            avoidance.probe_at = now;
        } else {
            self.strikes += usize::from(!is_probe);
            avoidance.passed = 0;
            avoidance.probe_at = request.sent_at + pause(self.strikes);
        }
        let needed = if avoidance.is_slow() {
            SLOW_PROBES * self.warm_up.strictness()
        } else {
            PROBES
        };
        if avoidance.passed >= needed {
            self.release(now);
        }
        true
    }
}

impl Avoidance {
    fn is_slow(&self) -> bool {
        self.verdict.is_slow()
    }

    /// A slow endpoint may need traffic to warm up. Other verdicts stand for as long as probes confirm them.
    fn expires_at(&self) -> Duration {
        LIFETIME
            + if self.is_slow() {
                self.since
            } else {
                self.probe_at
            }
    }

    fn reason(&self) -> OutlierReason {
        match self.verdict.measure {
            Measure::Failed => OutlierReason::Failing,
            Measure::SlowerThan(_) => OutlierReason::Slow,
            Measure::Unanswered => OutlierReason::Silent,
        }
    }

    fn extent(&self, failed_clients: ClientSet, now: Duration) -> Avoided {
        match self.reason() {
            OutlierReason::Failing => Avoided::ByFailedClients(failed_clients),
            OutlierReason::Silent if now >= self.since + FATAL_SILENCE => Avoided::ByAll,
            _ => Avoided::ByNewClients,
        }
    }
}

fn pause(strikes: usize) -> Duration {
    PAUSES[strikes.min(PAUSES.len() - 1)]
}
