//! A port without sockets: tables, outcomes and leases in, choices and events out.

use std::{collections::BTreeSet, net::SocketAddr};

use super::*;
use crate::{connection::Moved, status::EndpointCondition, table::Policy};

struct Subject {
    port: Arc<Port>,
    next_key: u64,
}

impl Subject {
    fn new() -> Self {
        Self {
            port: Arc::new(Port::new(80.into(), Hub::new())),
            next_key: 0,
        }
    }

    fn update(&mut self, endpoints: &[(&str, EndpointState)]) -> Vec<Arc<Endpoint>> {
        let endpoints = endpoints.iter().map(|(id, state)| table::Endpoint {
            state: *state,
            ..endpoint(id)
        });
        self.apply(&listener(endpoints.collect()))
    }

    fn apply(&mut self, listener: &Listener) -> Vec<Arc<Endpoint>> {
        let next_key = &mut self.next_key;
        let events = self.port.events.clone();
        self.port.update(listener, |listed| {
            *next_key += 1;
            Arc::new(Endpoint::new(
                EndpointKey(*next_key),
                80.into(),
                listed,
                events.clone(),
            ))
        })
    }

    fn chosen(&self) -> Option<Lease> {
        self.port.choose(&[], || None)
    }

    fn condition(&self, id: &str) -> EndpointCondition {
        let found = self.port.endpoints().into_iter().find(|e| e.id == id);
        found.expect("the endpoint is listed").condition
    }
}

fn endpoint(id: &str) -> table::Endpoint {
    table::Endpoint {
        id: id.to_owned(),
        address: SocketAddr::from(([10, 0, 0, 1], 20000)),
        weight: 1,
        local: false,
        proxy_protocol: None,
        state: Ready,
        host: None,
        is_private: false,
        version: 0,
    }
}

fn listener(endpoints: Vec<table::Endpoint>) -> Listener {
    Listener {
        listen: 80.into(),
        service: "ng".to_owned(),
        policy: Policy::RoundRobin,
        prefer_local: false,
        expects_endpoint: false,
        opens_on_request: false,
        follows_primary: false,
        accept_proxy: Vec::new(),
        endpoints,
        tls: None,
        route: None,
        outlier_detection: false,
    }
}

async fn next(events: &mut crate::event::Subscription) -> Event {
    tokio::time::timeout(std::time::Duration::from_secs(1), events.next())
        .await
        .expect("an event was published")
}

use EndpointState::{Draining, Ready};

#[tokio::test]
async fn drained_is_told_once_when_the_last_connection_ends() {
    let mut subject = Subject::new();
    let mut events = subject.port.events.subscribe();
    subject.update(&[("a", Ready)]);
    let (first, second) = (subject.chosen().unwrap(), subject.chosen().unwrap());
    subject.update(&[("a", Draining)]);
    assert!(subject.chosen().is_none());
    drop(first);
    subject.update(&[("a", Draining), ("b", Draining)]);
    // b never had a connection, so it is drained at once; a is not.
    assert_eq!(
        next(&mut events).await,
        Event::Drained {
            listen: 80.into(),
            id: "b".into()
        }
    );
    drop(second);
    assert_eq!(
        next(&mut events).await,
        Event::Drained {
            listen: 80.into(),
            id: "a".into()
        }
    );
    subject.update(&[]);
    subject.port.events.publish(Event::Missed { count: 7 });
    assert_eq!(
        next(&mut events).await,
        Event::Missed { count: 7 },
        "told only once"
    );
}

#[test]
fn a_port_that_opens_on_request_ejects_only_silent_endpoints() {
    let (mut subject, key) = (Subject::new(), EndpointKey(1));
    subject.update(&[("a", Ready)]);
    let earlier = subject.port.observe(key, Outcome::Refused, "").unwrap();
    subject.apply(&Listener {
        opens_on_request: true,
        ..listener(vec![endpoint("a")])
    });
    assert!(!subject.port.wants_probe(&earlier));
    let outcomes = [Outcome::Refused, Outcome::Unanswered, Outcome::Unanswered];
    let probed = outcomes.map(|outcome| subject.port.observe(key, outcome, "").is_some());
    assert_eq!(probed, [false, false, true]);
}

#[tokio::test]
async fn an_ejection_is_told_and_ends_with_two_successes() {
    let mut subject = Subject::new();
    let mut events = subject.port.events.subscribe();
    subject.update(&[("a", Ready), ("b", Ready)]);
    let key = EndpointKey(1);
    let target = subject
        .port
        .observe(key, Outcome::Refused, "refused")
        .expect("probe it");
    assert_eq!(subject.condition("a"), EndpointCondition::Ejected);
    assert_eq!(
        next(&mut events).await,
        Event::Ejected {
            listen: 80.into(),
            id: "a".into(),
            reason: "refused".into()
        }
    );
    assert!(subject.port.wants_probe(&target));
    for _ in 0..4 {
        assert_eq!(subject.chosen().unwrap().endpoint().id, "b");
    }
    assert!(subject.port.observe(key, Outcome::Connected, "").is_none());
    assert!(subject.port.wants_probe(&target));
    assert!(subject.port.observe(key, Outcome::Connected, "").is_none());
    assert_eq!(
        next(&mut events).await,
        Event::Restored {
            listen: 80.into(),
            id: "a".into()
        }
    );
    assert!(!subject.port.wants_probe(&target));
    assert_eq!(subject.condition("a"), EndpointCondition::Ready);
}

#[test]
fn draining_or_removing_ends_the_probing() {
    let mut subject = Subject::new();
    subject.update(&[("a", Ready), ("b", Ready)]);
    let first = subject
        .port
        .observe(EndpointKey(1), Outcome::Refused, "")
        .unwrap();
    let second = subject
        .port
        .observe(EndpointKey(2), Outcome::Refused, "")
        .unwrap();
    let removed = subject.update(&[("a", Draining)]);
    assert_eq!(removed.len(), 1);
    assert!(!subject.port.wants_probe(&first) && !subject.port.wants_probe(&second));
    subject.update(&[("a", Ready)]);
    assert_eq!(subject.condition("a"), EndpointCondition::Ready);
    assert_eq!(subject.chosen().unwrap().endpoint().id, "a");
    assert_eq!(subject.port.clear().len(), 1);
    assert!(subject.chosen().is_none());
}

/// Ready endpoints named by a letter each, which are on hosts of the same index.
fn on_hosts(subject: &mut Subject, endpoints: &[(&str, &str)]) -> Vec<Arc<Host>> {
    subject.update(
        &endpoints
            .iter()
            .map(|(id, _)| (*id, Ready))
            .collect::<Vec<_>>(),
    );
    let mut hosts: Vec<(&str, Arc<Host>)> = Vec::new();
    for (_, host) in endpoints {
        if !hosts.iter().any(|(id, _)| id == host) {
            let probe = SocketAddr::from(([10, 0, 0, 1], 2378));
            hosts.push((host, Arc::new(Host::new(host, probe))));
        }
    }
    let endpoints = endpoints.iter().map(|(id, host)| table::Endpoint {
        host: Some((*host).to_owned()),
        ..endpoint(id)
    });
    let listener = listener(endpoints.collect());
    let find = |id: &str| {
        let found = hosts.iter().find(|(known, _)| *known == id);
        found.map(|(_, host)| Arc::clone(host))
    };
    subject.port.set_hosts(find, &listener);
    hosts.into_iter().map(|(_, host)| host).collect()
}

#[tokio::test]
async fn after_silence_the_next_try_is_at_another_host() {
    let mut subject = Subject::new();
    let endpoints = [("a", "x"), ("b", "x"), ("c", "x"), ("d", "y")];
    on_hosts(&mut subject, &endpoints);
    let [a, b, d] = [EndpointKey(1), EndpointKey(2), EndpointKey(4)];
    let next_after = |tried: &[EndpointKey]| {
        let lease = subject.port.choose(tried, || None);
        lease.map(|lease| lease.endpoint().id.clone())
    };
    let told = subject.port.observe(a, Outcome::Unanswered, "");
    assert!(told.is_none(), "one silence ejects nobody");
    for _ in 0..6 {
        assert_eq!(next_after(&[a]).as_deref(), Some("d"));
    }
    // Where there is no other host, its other endpoints are better than none.
    assert!(next_after(&[a, d]).is_some_and(|id| id == "b" || id == "c"));
    // A refusal says nothing about the host.
    subject.port.observe(a, Outcome::Connected, "");
    subject.port.observe(b, Outcome::Refused, "");
    let found: BTreeSet<_> = (0..6).filter_map(|_| next_after(&[b])).collect();
    assert!(found.len() > 1, "{found:?}");
}

#[tokio::test]
async fn a_lost_host_and_what_an_endpoint_met_itself_are_kept_apart() {
    let mut subject = Subject::new();
    let endpoints = [("a", "x"), ("b", "x"), ("c", "y"), ("d", "y"), ("e", "y")];
    let hosts = on_hosts(&mut subject, &endpoints);
    let refused = |subject: &Subject, key| subject.port.observe(key, Outcome::Refused, "refused");
    let target = refused(&subject, EndpointKey(1)).expect("probe it");
    hosts[0].set_lost(true);
    subject.port.note_host(&hosts[0]);
    for id in ["a", "b"] {
        assert_eq!(subject.condition(id), EndpointCondition::Ejected);
    }
    for _ in 0..10 {
        let chosen = subject.chosen().expect("there are others");
        assert!(!["a", "b"].contains(&chosen.endpoint().id.as_str()));
    }
    // The host is back, and a still refuses.
    hosts[0].set_lost(false);
    subject.port.note_host(&hosts[0]);
    assert_eq!(subject.condition("a"), EndpointCondition::Ejected);
    assert_eq!(subject.condition("b"), EndpointCondition::Ready);
    assert!(subject.port.wants_probe(&target));
    assert!(!chosen_of(&subject, 10).contains("a"));

    // The other way round: a answers while its host counts as lost.
    hosts[0].set_lost(true);
    subject.port.note_host(&hosts[0]);
    for _ in 0..2 {
        subject.port.observe(EndpointKey(1), Outcome::Connected, "");
    }
    assert!(!subject.port.wants_probe(&target));
    assert_eq!(subject.condition("a"), EndpointCondition::Ejected);
    assert!(!chosen_of(&subject, 10).contains("a"));
    hosts[0].set_lost(false);
    subject.port.note_host(&hosts[0]);
    assert_eq!(subject.condition("a"), EndpointCondition::Ready);
}

/// The endpoints of this many new connections.
fn chosen_of(subject: &Subject, connections: usize) -> BTreeSet<String> {
    let leases = (0..connections).filter_map(|_| subject.chosen());
    leases.map(|lease| lease.endpoint().id.clone()).collect()
}

#[tokio::test]
async fn a_draining_endpoint_of_a_lost_host_is_not_told_to_be_back() {
    let mut subject = Subject::new();
    let hosts = on_hosts(&mut subject, &[("a", "x"), ("b", "y"), ("c", "y")]);
    let mut events = subject.port.events.subscribe();
    hosts[0].set_lost(true);
    subject.port.note_host(&hosts[0]);
    assert!(matches!(next(&mut events).await, Event::Ejected { .. }));
    subject.update(&[("a", Draining), ("b", Ready), ("c", Ready)]);
    assert!(matches!(next(&mut events).await, Event::Drained { .. }));
    subject.port.note_host(&hosts[0]);
    subject.port.events.publish(Event::Missed { count: 7 });
    assert_eq!(next(&mut events).await, Event::Missed { count: 7 });
}

#[test]
fn a_host_hears_of_the_answers_of_its_endpoints() {
    let mut subject = Subject::new();
    let hosts = on_hosts(&mut subject, &[("a", "x")]);
    let observe = |outcome| {
        subject.port.observe(EndpointKey(1), outcome, "");
        hosts[0].answers()
    };
    assert_eq!(observe(Outcome::Unanswered), 0);
    assert_eq!(observe(Outcome::Connected), 1);
    assert_eq!(observe(Outcome::Refused), 2);
}

#[test]
fn a_table_leaves_an_ejected_endpoint_ejected() {
    let mut subject = Subject::new();
    let table = [("a", Ready), ("b", Ready)];
    subject.update(&table);
    let refused = subject
        .port
        .observe(EndpointKey(1), Outcome::Refused, "refused");
    subject.update(&table);
    assert!(subject.port.wants_probe(&refused.expect("probe it")));
    assert_eq!(subject.port.endpoints()[0].reason, "refused");
    assert_eq!(chosen_of(&subject, 4), BTreeSet::from(["b".to_owned()]));
}

#[tokio::test]
async fn an_endpoint_that_stays_after_all_drains_anew() {
    let mut subject = Subject::new();
    let mut events = subject.port.events.subscribe();
    subject.update(&[("a", Ready)]);
    let lease = subject.chosen().unwrap();
    subject.update(&[("a", Draining)]);
    let draining = subject.port.draining();
    assert_eq!((draining[0].id.as_str(), draining[0].active), ("a", 1));
    subject.update(&[("a", Ready)]);
    assert_eq!(subject.port.draining(), []);
    drop(lease);
    for count in 1..3 {
        // Nothing was told before this.
        subject.port.events.publish(Event::Missed { count });
        assert_eq!(next(&mut events).await, Event::Missed { count });
        subject.update(&[("a", Draining)]);
        assert!(matches!(next(&mut events).await, Event::Drained { .. }));
        subject.update(&[("a", Ready)]);
    }
}

#[test]
fn an_endpoint_returns_to_its_own_connections() {
    let mut subject = Subject::new();
    subject.update(&[("a", Ready), ("b", Ready)]);
    let mut removed = subject.update(&[]);
    assert_eq!(removed.len(), 2);
    let mut find = |port: u16, listed: &table::Endpoint| {
        let found = find_removed(&mut removed, port.into(), listed);
        found.map(|endpoint| endpoint.id.clone())
    };
    let moved = table::Endpoint {
        address: SocketAddr::from(([10, 0, 0, 2], 20000)),
        ..endpoint("a")
    };
    assert_eq!(find(80, &moved), None);
    assert_eq!(find(81, &endpoint("a")), None);
    assert_eq!(find(80, &endpoint("b")).as_deref(), Some("b"));
    assert_eq!(find(80, &endpoint("b")), None);
    assert_eq!(find(80, &endpoint("a")).as_deref(), Some("a"));
}

#[test]
fn without_the_preference_a_local_endpoint_is_one_of_many() {
    let mut subject = Subject::new();
    let mut endpoints: Vec<_> = ["a", "b"].map(endpoint).into();
    endpoints[0].local = true;
    subject.apply(&listener(endpoints));
    assert_eq!(chosen_of(&subject, 2).len(), 2);
}

#[test]
fn with_least_conn_the_connections_decide() {
    let mut subject = Subject::new();
    let mut listener = listener(["a", "b"].map(endpoint).into());
    listener.policy = Policy::LeastConn;
    subject.apply(&listener);
    let held: Vec<Lease> = (0..8).filter_map(|_| subject.chosen()).collect();
    let on_first = held.iter().filter(|lease| lease.endpoint().id == "a");
    assert_eq!(on_first.count(), 4);
}

#[test]
fn a_port_counts_its_clients_and_their_traffic() {
    let mut subject = Subject::new();
    subject.update(&[("a", Ready)]);
    let port = &subject.port;
    port.count_accepted();
    (0..2).for_each(|_| port.count_unserved());
    (0..3).for_each(|_| port.count_refused());
    (0..4).for_each(|_| port.count_shed());
    let counts = (
        port.accepted(),
        port.unserved(),
        port.refused(),
        port.shed(),
    );
    assert_eq!(counts, (1, 2, 3, 4));

    let lease = subject.chosen().unwrap();
    lease.count_failure();
    lease.count_connected();
    lease.count_moved(Moved {
        to_endpoint: 5,
        to_client: 6,
    });
    let mut traffic = Traffic {
        active: 1,
        connections: 1,
        connect_failures: 1,
        bytes_to_endpoint: 5,
        bytes_to_client: 6,
    };
    let connects = |times: ConnectTimes| times.counts.iter().sum::<u64>();
    let status = port.endpoints().remove(0);
    assert_eq!((port.traffic(), status.traffic), (traffic, traffic));
    assert_eq!(connects(port.connect_times()), 1);
    assert_eq!(connects(status.connect_times), 1);
    drop(lease);
    traffic.active = 0;
    assert_eq!(port.traffic(), traffic);
}

#[test]
fn a_source_keeps_its_endpoint_even_if_another_one_is_local() {
    let mut subject = Subject::new();
    let mut endpoints: Vec<_> = ["a", "b", "c", "d"].map(endpoint).into();
    endpoints[0].local = true;
    let mut listener = listener(endpoints);
    listener.prefer_local = true;
    subject.apply(&listener);
    for _ in 0..3 {
        assert_eq!(subject.chosen().unwrap().endpoint().id, "a");
    }
    // A retry may go to any other endpoint.
    let retry = |_| subject.port.choose(&[EndpointKey(2)], || None);
    let mut retried: Vec<_> = (0..3)
        .filter_map(retry)
        .map(|lease| lease.endpoint().id.clone())
        .collect();
    retried.sort();
    assert_eq!(retried, ["a", "c", "d"]);
    listener.policy = Policy::SourceHash;
    subject.apply(&listener);
    let chosen = |source: &str| {
        let lease = subject.port.choose(&[], || source.parse().ok());
        lease.unwrap().endpoint().id.clone()
    };
    let sources = (0..32).map(|number| format!("10.0.0.{number}"));
    let found: BTreeSet<_> = sources
        .map(|source| {
            let id = chosen(&source);
            assert_eq!(chosen(&format!("::ffff:{source}")), id);
            id
        })
        .collect();
    assert_eq!(found.len(), 4, "{found:?}");
}

#[test]
fn each_endpoint_gets_the_header_that_it_expects() {
    let mut subject = Subject::new();
    let mut old = endpoint("a");
    old.proxy_protocol = Some(proxy::Version::V1);
    subject.apply(&listener(vec![old]));
    let expected = || {
        let lease = subject.chosen().unwrap();
        let key = lease.endpoint().key;
        assert_eq!(lease.proxy_protocol(), subject.port.proxy_protocol(key));
        lease.proxy_protocol()
    };
    assert_eq!(expected(), Some(proxy::Version::V1));
    subject.update(&[("a", Ready)]);
    assert_eq!(subject.chosen().unwrap().proxy_protocol(), None);
}

#[test]
fn a_table_replaces_the_service_of_a_port() {
    let mut subject = Subject::new();
    subject.update(&[]);
    assert_eq!(subject.port.edge().service, "ng");
    let renamed = Listener {
        service: "web".to_owned(),
        ..listener(Vec::new())
    };
    subject.apply(&renamed);
    assert_eq!(subject.port.edge().service, "web");
}

#[test]
fn a_port_with_few_endpoints_left_uses_all_of_them() {
    let mut subject = Subject::new();
    let hosts = on_hosts(&mut subject, &[("a", "x"), ("b", "x"), ("c", "y")]);
    assert!(!subject.port.is_panicking());
    hosts[0].set_lost(true);
    subject.port.note_host(&hosts[0]);
    assert!(subject.port.is_panicking());
}

#[test]
fn a_failed_direct_connect_is_a_doubt_unless_the_host_has_accepted_another_one() {
    let mut subject = Subject::new();
    let hosts = on_hosts(&mut subject, &[("a", "x"), ("b", "x")]);
    let lease = subject.chosen().unwrap();
    let is_doubted = || {
        let doubts = hosts[0].doubts();
        lease.endpoint().note_direct_failure(None, lease.begun());
        doubts.has_changed().unwrap()
    };
    std::thread::sleep(std::time::Duration::from_millis(1));
    subject.port.observe(EndpointKey(2), Outcome::Refused, "");
    assert!(is_doubted());
    subject.port.observe(EndpointKey(1), Outcome::Connected, "");
    assert!(!is_doubted());

    assert!(lease.endpoint().bypassed_host().is_none());
    hosts[0].set_bypassed(true);
    assert!(lease.endpoint().bypassed_host().is_some());
}
