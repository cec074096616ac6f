use super::*;
use crate::{
    health::Outcome,
    port::Endpoint,
    settings::Settings,
    shared::Shared,
    table::{self, Listener, Policy},
};
use Presence::{Gone, HungUp, Present};

struct Subject {
    port: Arc<Port>,
    shared: Shared,
    start: Instant,
}

impl Subject {
    /// A port without endpoints that expects one.
    fn new(max_connections: usize) -> Self {
        let shared = Shared::new(Timeouts::default(), &Settings::default(), max_connections);
        let port = Arc::new(Port::new(80.into(), shared.events.clone()));
        let start = Instant::now();
        let subject = Self {
            port,
            shared,
            start,
        };
        subject.update(true, &[]);
        subject
    }

    fn update(&self, expects_endpoint: bool, ready: &[&str]) {
        let endpoint = |id: &&str| table::Endpoint {
            id: (*id).to_owned(),
            address: ([10, 0, 0, 1], 20_000).into(),
            weight: 1,
            local: false,
            proxy_protocol: None,
            state: EndpointState::Ready,
            host: None,
            is_private: false,
            version: 0,
        };
        let listener = Listener {
            listen: 80.into(),
            service: "ng".to_owned(),
            policy: Policy::RoundRobin,
            prefer_local: false,
            expects_endpoint,
            opens_on_request: false,
            follows_primary: false,
            accept_proxy: Vec::new(),
            endpoints: ready.iter().map(endpoint).collect(),
            tls: None,
            route: None,
            outlier_detection: false,
        };
        self.port.update(&listener, |listed| {
            let (key, events) = (self.shared.next_key(), self.shared.events.clone());
            Arc::new(Endpoint::new(key, 80.into(), listed, events))
        });
    }

    fn next(&self, wait: &mut Wait, presence: Presence, at_ms: u64) -> &'static str {
        let now = self.start + Duration::from_millis(at_ms);
        match wait.next(&self.port, self.shared.limits(), || presence, now) {
            Step::Connect => "connect",
            Step::Pause(_) => "pause",
            Step::GiveUp => "give up",
        }
    }

    /// A client that waits.
    #[track_caller]
    fn waiting(&self, at_ms: u64) -> Wait {
        let mut wait = Wait::default();
        assert_eq!(self.next(&mut wait, Present, at_ms), "pause");
        wait
    }
}

#[tokio::test]
async fn a_client_waits_until_the_table_decides() {
    let subject = Subject::new(100);
    let (mut one, mut other) = (subject.waiting(0), subject.waiting(0));
    assert_eq!(subject.next(&mut one, Present, 100), "pause");
    subject.update(true, &["a"]);
    assert_eq!(subject.next(&mut one, Present, 200), "connect");
    subject.update(false, &[]);
    assert_eq!(subject.next(&mut other, Present, 300), "give up");
    assert_eq!(subject.next(&mut Wait::default(), Present, 300), "give up");
    subject.update(true, &[]);
    let mut last = subject.waiting(400);
    subject.port.clear();
    assert_eq!(subject.next(&mut last, Present, 500), "give up");
}

#[tokio::test]
async fn the_wait_and_the_gap_are_limited() {
    let subject = Subject::new(100);
    let (mut early, mut late) = (subject.waiting(0), subject.waiting(40_000));
    assert_eq!(subject.next(&mut early, Present, 29_999), "pause");
    assert_eq!(subject.next(&mut early, Present, 30_000), "give up");
    subject.update(true, &[]);
    assert_eq!(subject.next(&mut late, Present, 59_999), "pause");
    assert_eq!(subject.next(&mut late, Present, 69_000), "give up");
}

#[tokio::test]
async fn clients_take_turns_at_an_endpoint_that_refuses() {
    let subject = Subject::new(100);
    subject.update(true, &["a"]);
    let key = subject.port.choose(&[], || None).unwrap().endpoint().key;
    subject.port.observe(key, Outcome::Refused, "");
    let (mut one, mut other) = (subject.waiting(0), subject.waiting(0));
    assert_eq!(subject.next(&mut one, Present, 50), "connect");
    assert_eq!(subject.next(&mut other, Present, 60), "pause");
    assert_eq!(subject.next(&mut one, Present, 70), "pause");
    assert_eq!(subject.next(&mut other, Present, 150), "connect");
    assert_eq!(subject.next(&mut other, Present, 30_000), "give up");
    assert_eq!(
        subject.next(&mut Wait::default(), Present, 60_000),
        "give up"
    );
    // A successful connect ends the gap.
    subject.port.observe(key, Outcome::Connected, "");
    subject.waiting(70_000);
}

#[tokio::test]
async fn the_places_are_limited_and_go_to_clients_that_are_present() {
    let subject = Subject::new(100);
    assert_eq!(subject.next(&mut subject.waiting(0), HungUp, 1), "pause");
    assert_eq!(subject.next(&mut subject.waiting(0), Gone, 1), "give up");
    let mut all: Vec<_> = (0..MAX_WAITING).map(|_| subject.waiting(0)).collect();
    assert_eq!(subject.next(&mut Wait::default(), Present, 1), "give up");
    assert_eq!(subject.next(&mut all[0], Present, 1), "pause");
    assert_eq!(subject.next(&mut all[1], HungUp, 1), "give up");
    drop(all);
    assert_eq!(subject.port.waiting(), 0);
    let _others: Vec<_> = (0..75).map(|_| subject.shared.room.take()).collect();
    assert_eq!(subject.next(&mut Wait::default(), Present, 1), "give up");
}

#[test]
fn pauses_grow_with_the_number_of_clients() {
    let ms = |waiting| [0, 499].map(|random| pause(waiting, random).as_millis());
    assert_eq!((ms(1), ms(MAX_WAITING)), ([25, 50], [844, 1686]));
}
