//! Divides the traffic of ports between two groups of endpoints, and counts what each group serves.
//!
//! The group is drawn at random for each connection or request. Strict turns would give exact shares, but a client that
//! repeats a sequence of requests could then send its failing one to the same group every time.
//!
//! Within a group, endpoints take turns, or the less loaded one wins. Local endpoints are not preferred. A group without
//! a healthy endpoint gets nothing, and a retry may go to either group.

use std::{
    collections::HashMap,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use super::{
    Endpoint, Finished, Port, RequestOutcome, Visitor,
    endpoint::Counters,
    outcome::UNANSWERED_AFTER,
    state::Choice,
    tally::{Tallies, Tally, count},
    watch::{Mark, Watched},
};
use crate::{
    random::random,
    select::EndpointKey,
    table::{Listener, Policy, Protocol, Split, SplitCounts},
};

/// The splits of the current table.
#[derive(Debug, Default)]
pub(crate) struct Splits {
    rounds: Vec<Arc<Round>>,
    /// By the id of each endpoint: its round, and whether it is new.
    members: HashMap<String, (Arc<Round>, bool)>,
}

#[derive(Debug, Default)]
struct Round {
    id: String,
    number: u64,
    percent: u32,
    is_timed: AtomicBool,
    new: Tallies,
    old: Tallies,
}

/// Where the traffic of an endpoint is counted.
#[derive(Debug)]
pub(super) struct Membership {
    round: Arc<Round>,
    is_new: bool,
    /// Whether requests are counted instead of connections.
    is_http: bool,
    cohort: Option<u8>,
}

/// The ready endpoints of a port that has some in both groups.
#[derive(Debug)]
pub(super) struct Groups {
    percent: u32,
    new: Vec<EndpointKey>,
    old: Vec<EndpointKey>,
}

impl Splits {
    /// The splits of the next table. Rounds that continue keep their counts.
    pub(crate) fn next(&self, listed: &[Split]) -> Self {
        let mut next = Self::default();
        for split in listed {
            let mut known = self.rounds.iter();
            let known = known.find(|one| {
                (&one.id, one.number, one.percent) == (&split.id, split.round, split.percent)
            });
            let round = known.cloned().unwrap_or_else(|| {
                Arc::new(Round {
                    id: split.id.clone(),
                    number: split.round,
                    percent: split.percent,
                    ..Round::default()
                })
            });
            round.is_timed.store(split.is_timed, Ordering::Relaxed);
            for (ids, is_new) in [(&split.new, true), (&split.old, false)] {
                let members = ids
                    .iter()
                    .map(|id| (id.clone(), (Arc::clone(&round), is_new)));
                next.members.extend(members);
            }
            next.rounds.push(round);
        }
        next
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.rounds.is_empty()
    }

    pub(crate) fn counts(&self) -> Vec<SplitCounts> {
        let counts = self.rounds.iter().map(|round| SplitCounts {
            id: round.id.clone(),
            round: round.number,
            new: round.new.read(),
            old: round.old.read(),
        });
        counts.collect()
    }
}

impl Groups {
    pub(super) fn has_share(&self, key: EndpointKey) -> bool {
        match self.percent {
            0 => self.old.contains(&key),
            100 => self.new.contains(&key),
            _ => true,
        }
    }
}

impl Membership {
    pub(super) fn round_bits(&self) -> u16 {
        self.round.number as u16
    }

    pub(super) fn watched(&self) -> &Watched {
        &self.tally().watched
    }

    pub(super) fn is_timed(&self) -> bool {
        self.round.is_timed.load(Ordering::Relaxed)
    }

    fn tally(&self) -> &Tally {
        match self.is_new {
            true => self.round.new.of(self.cohort),
            false => self.round.old.of(self.cohort),
        }
    }
}

impl Port {
    /// Applies the splits to the endpoints. Call it after each change of either.
    pub(crate) fn set_splits(&self, splits: &Splits, listener: &Listener) {
        let mut guard = self.lock();
        let choice = &mut *guard;
        let member = |key: &EndpointKey| splits.members.get(&choice.tracked.get(key)?.endpoint.id);
        let ready = choice.ready();
        let group = |is_new: bool| -> Vec<EndpointKey> {
            let belongs = |key: &EndpointKey| member(key).is_some_and(|one| one.1 == is_new);
            let mut keys: Vec<_> = ready.iter().copied().filter(belongs).collect();
            keys.sort_unstable();
            keys
        };
        let (new, old) = (group(true), group(false));
        let is_mixed = !new.is_empty() && !old.is_empty();
        let percent = new.first().and_then(member).map(|one| one.0.percent);
        let is_http = listener.is_http();
        for tracked in choice.tracked.values() {
            // A port that leads to one group only, such as a test port, would spoil the comparison.
            let found = splits.members.get(&tracked.endpoint.id);
            let found = found.filter(|one| is_mixed || matches!(one.0.percent, 0 | 100));
            let membership = found.map(|(round, is_new)| Membership {
                round: Arc::clone(round),
                is_new: *is_new,
                is_http,
                cohort: None,
            });
            tracked.endpoint.set_membership(membership);
        }
        let percent = percent.filter(|_| is_mixed);
        choice.groups = percent.map(|percent| Groups { percent, new, old });
    }
}

impl Choice {
    /// Chooses within a random group. `None` if there are no groups, or that one has no healthy endpoint.
    pub(super) fn choose_in_group(&mut self) -> Option<EndpointKey> {
        let groups = self.groups.as_ref()?;
        let (drawn, other) = match random() % 100 < u64::from(groups.percent) {
            true => (&groups.new, &groups.old),
            false => (&groups.old, &groups.new),
        };
        let turn = self.rotation.choose_among(drawn)?;
        if self.policy != Policy::LeastConn {
            return Some(turn);
        }
        self.choose_less_loaded(other)
    }
}

impl Endpoint {
    /// Where a request counts. In a canary, clients who had an old endpoint before the round do not count: they were not
    /// drawn, and may behave unlike new arrivals.
    pub(super) fn membership_for(&self, visitor: Option<Visitor>) -> Option<Arc<Membership>> {
        let own = self.membership()?;
        let Some(visitor) = visitor.filter(|_| !matches!(own.round.percent, 0 | 100)) else {
            return Some(own);
        };
        (own.is_new || visitor.round == own.round_bits()).then(|| {
            Arc::new(Membership {
                round: Arc::clone(&own.round),
                cohort: Some(visitor.cohort),
                ..*own
            })
        })
    }

    pub(super) fn compare_connection(&self, mark: &Mark, port: &Counters) {
        if let Some(membership) = self.membership()
            && !membership.is_http
        {
            count(&membership.tally().requests);
            // Some protocols have no answers.
            if self.listen.protocol == Protocol::Tcp
                && port.bytes_to_client.load(Ordering::Relaxed) > 0
            {
                mark.set(self);
            }
        }
    }

    /// Counts a refused connect. One without an answer is not counted: it says more about the host than about the
    /// program.
    pub(crate) fn compare_refusal(&self) {
        if let Some(membership) = self.membership() {
            count(&membership.tally().requests);
            count(&membership.tally().errors);
        }
    }

    /// Counts a connection that the endpoint has reset. With HTTP, the request that fails is counted instead.
    pub(crate) fn compare_reset(&self) {
        if let Some(membership) = self.membership()
            && !membership.is_http
        {
            count(&membership.tally().errors);
        }
    }

    /// Counts a request. If its client has left, the time until then still shows whether it was slow.
    pub(super) fn compare_request(&self, finished: Finished) {
        let Some(membership) = self.membership_for(finished.visitor) else {
            return;
        };
        let tally = membership.tally();
        count(&tally.requests);
        if finished.outcome == RequestOutcome::Failed {
            count(&tally.errors);
        }
        if finished.latency >= UNANSWERED_AFTER {
            tally.watched.count_held();
        }
        if membership.is_timed() {
            tally.time(finished.latency);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, Instant};

    use serde_json::json;

    use super::*;
    use crate::table::GroupCounts;
    use crate::{event::Hub, health::Outcome, port::SentRequest};

    fn split(round: u64, percent: u32) -> Split {
        Split {
            id: "web".to_owned(),
            round,
            percent,
            is_timed: true,
            new: vec!["new".to_owned()],
            old: vec!["a".to_owned(), "b".to_owned()],
        }
    }

    /// A port with ready endpoints, whose keys count from 1.
    fn port(ids: &[&str], policy: &str, splits: &Splits) -> Arc<Port> {
        let endpoint = |id| json!({"id": id, "address": "10.0.0.1:20000", "state": "ready"});
        let endpoints: Vec<_> = ids.iter().map(endpoint).collect();
        let listener =
            json!({"port": 80, "service": "web", "policy": policy, "endpoints": endpoints});
        let listener: Listener = serde_json::from_value(listener).unwrap();
        let port = Arc::new(Port::new(listener.listen, Hub::new()));
        let mut keys = (1..).map(EndpointKey);
        port.update(&listener, |listed| {
            let key = keys.next().unwrap();
            Arc::new(Endpoint::new(key, listener.listen, listed, Hub::new()))
        });
        port.set_splits(splits, &listener);
        port
    }

    fn connect(port: &Arc<Port>, times: u32) {
        for _ in 0..times {
            port.choose(&[], || None).unwrap().count_connected();
        }
    }

    #[test]
    fn the_new_group_gets_its_share_under_each_policy() {
        for policy in ["round_robin", "least_conn"] {
            let splits = Splits::default().next(&[split(1, 10)]);
            let port = port(&["a", "new", "b"], policy, &splits);
            connect(&port, 10_000);
            let counts = splits.counts().remove(0);
            assert_eq!(counts.new.requests + counts.old.requests, 10_000);
            // Ten standard deviations.
            assert!(counts.new.requests.abs_diff(1_000) < 300, "{counts:?}");
            let [a, _, b] = [0, 1, 2].map(|at| port.endpoints()[at].traffic.connections);
            assert!(a.abs_diff(b) < 1_000, "{policy}: {a} and {b}");
        }
    }

    #[test]
    fn a_group_without_a_healthy_endpoint_gets_nothing() {
        let splits = Splits::default().next(&[split(1, 50)]);
        let port = port(&["a", "new", "b"], "round_robin", &splits);
        let mut ejections =
            (0..10).filter_map(|_| port.observe(EndpointKey(2), Outcome::Refused, ""));
        assert!(ejections.next().is_some());
        connect(&port, 100);
        assert_eq!(splits.counts()[0].old.requests, 100);
    }

    #[test]
    fn a_test_port_of_a_canary_is_not_counted() {
        let splits = Splits::default().next(&[split(1, 25)]);
        connect(&port(&["new"], "round_robin", &splits), 10);
        assert_eq!(splits.counts()[0].new.requests, 0);
    }

    #[test]
    fn only_a_long_wait_counts_and_only_in_the_round_of_its_start() {
        for (is_timed, abandoned) in [(true, 2), (false, 1)] {
            let splits = Splits::default().next(&[Split {
                is_timed,
                ..split(1, 100)
            }]);
            let lease = port(&["new"], "round_robin", &splits)
                .choose(&[], || None)
                .unwrap();
            let ago =
                |seconds| SentRequest::without_body(Instant::now() - Duration::from_secs(seconds));
            let open = [0, 1, 6].map(|seconds| lease.endpoint().watch(&ago(seconds), None));
            let read = |splits: &Splits| {
                let answers = splits.counts()[0].new.answers.unwrap();
                [answers.pending, answers.waiting, answers.abandoned]
            };
            assert_eq!(read(&splits), [2, 1, 0]);
            assert_eq!(read(&splits.next(&[split(2, 100)])), [0; 3]);
            lease.endpoint().set_membership(None);
            assert!(lease.endpoint().watch(&ago(0), None).is_none());
            drop(open);
            assert_eq!(read(&splits), [0, 0, abandoned]);
        }
    }

    #[test]
    fn the_counts_of_an_older_balancer_have_no_answers() {
        let counts = json!({"requests": 1, "errors": 0, "timed": 0, "slower": []});
        let counts: GroupCounts = serde_json::from_value(counts).unwrap();
        assert_eq!(counts.answers, None);
    }

    #[test]
    fn counts_last_for_one_round() {
        let splits = Splits::default().next(&[split(1, 100)]);
        let port = port(&["new"], "round_robin", &splits);
        let lease = port.choose(&[], || None).unwrap();
        for (outcome, ms) in [
            (RequestOutcome::Served, 50),
            (RequestOutcome::Failed, 51),
            (RequestOutcome::Spoilt, 300),
        ] {
            lease.endpoint().note_request(Finished {
                visitor: None,
                outcome,
                latency: Duration::from_millis(ms),
            });
        }
        lease.endpoint().compare_refusal();
        let new = splits.next(&[split(1, 100)]).counts().remove(0).new;
        assert_eq!((new.requests, new.errors, new.timed), (4, 2, 3));
        assert_eq!(new.slower[..4], [2, 1, 1, 0]);
        assert_eq!(splits.next(&[split(2, 100)]).counts()[0].new.requests, 0);
    }
}
