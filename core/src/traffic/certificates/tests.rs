use std::time::Duration;

use super::*;
use crate::drain::NodeAck;
use crate::endpoints;
use crate::model::{
    AcmeAuthority, Content, FileId, FileKind, FileSpec, PortMode, PortOptions, PortSpec, PortTls,
    ServiceSpec, Version,
};
use crate::testing::{World, ingress, node_id, service_id, spec};

const NAME: &str = "shop.example";
const MINUTE: Duration = Duration::from_secs(60);
const DAY: Duration = Duration::from_secs(24 * 3600);

fn https(published: u16, name: &str, secret: Option<&str>) -> PortSpec {
    let tls = PortTls {
        names: vec![name.to_owned()],
        secret: secret.map(str::to_owned),
        ..PortTls::default()
    };
    PortSpec {
        options: PortOptions {
            tls: Some(tls),
            ..PortOptions::default()
        },
        ..ingress(published, 8080)
    }
}

fn service(name: &str, ports: Vec<PortSpec>) -> ServiceSpec {
    ServiceSpec {
        ports,
        ..spec(name, 0)
    }
}

fn order(challenge: &str) -> Option<AcmeOrder> {
    Some(AcmeOrder {
        url: "order".to_owned(),
        key: Content::default(),
        challenge: Content(challenge.into()),
        key_authorization: String::new(),
        shown: Version::default(),
    })
}

impl World {
    /// Three nodes, an account, and a service that publishes [`NAME`].
    fn with_name() -> Self {
        let mut world = Self::new(3);
        world.choose("first");
        world.create(1, service("shop", vec![https(443, NAME, None)]));
        world
    }

    fn choose(&mut self, directory: &str) {
        let version = self.state.acme_account().map(|known| known.version);
        self.ok(Command::SetAcmeAccount(Box::new(AcmeAccount {
            version: version.unwrap_or_default(),
            authority: AcmeAuthority {
                directory: directory.to_owned(),
                roots: String::new(),
            },
            key: Content::default(),
        })));
    }

    fn edited(&self, edit: impl FnOnce(&mut Certificate, Timestamp)) -> Command {
        let mut record = record(&self.state, NAME);
        edit(&mut record, self.now);
        put(record, self.state.acme_account().unwrap())
    }

    fn note(&mut self, edit: impl FnOnce(&mut Certificate, Timestamp)) {
        self.ok(self.edited(edit));
    }

    /// Records a certificate for 90 days.
    fn issue(&mut self) {
        self.note(|record, now| {
            record.obtained(
                Content("issued".into()),
                "first",
                now..now.after(90 * DAY),
                now,
            )
        });
    }

    fn step(&self) -> Option<Step> {
        let due = due(&self.state, self.state.acme_account().unwrap(), self.now);
        due.first().map(|(_, step)| *step)
    }

    fn served(&self) -> Vec<String> {
        let certificates = endpoints::derive(&self.state)
            .https
            .certificates
            .into_iter();
        certificates
            .map(|one| String::from_utf8(one.pem.0).unwrap())
            .collect()
    }

    fn tidy(&mut self) {
        self.propose(clean_up(
            &self.state,
            self.state.acme_account().unwrap(),
            self.now,
        ));
    }

    fn own_certificate(&mut self, number: u128, content: &str) {
        self.ok(Command::CreateFile {
            id: FileId::from_random(number),
            kind: FileKind::Secret,
            spec: FileSpec {
                name: "own".to_owned(),
                content: Content(content.into()),
                ..FileSpec::default()
            },
            replace: true,
        });
    }
}

#[test]
fn a_certificate_is_renewed_after_two_thirds_of_its_lifetime() {
    let mut world = World::with_name();
    assert_eq!(world.step(), Some(Step::Obtain));
    world.issue();
    assert_eq!(world.step(), Some(Step::AskForRenewal));
    world.pass(60 * DAY - MINUTE);
    world.note(|record, now| record.advised(None, now));
    assert_eq!(world.step(), None);
    world.pass(MINUTE);
    assert_eq!(world.step(), Some(Step::Obtain));
}

#[test]
fn advice_counts_within_bounds() {
    let day = |number: u32| Timestamp(0).after(number * DAY);
    let advised = |from, to, valid_for| {
        let mut record = Certificate::default();
        record.obtained(Content::default(), "first", day(10)..day(100), day(10));
        let window = day(from)..day(to);
        record.advised(Some(Advice { window, valid_for }), day(10));
        let issued = record.issued.unwrap();
        (issued.renew_at, issued.ask_at.since(day(10)))
    };
    let (at, again) = advised(40, 42, 90 * MINUTE);
    assert!(day(40) < at && at < day(42), "{at}");
    assert_eq!(again, 90 * MINUTE);
    assert_eq!(
        advised(1, 2, Duration::ZERO),
        (day(10).after(60 * MINUTE), MINUTE)
    );
    assert_eq!(advised(200, 201, 9 * DAY), (day(91), DAY));
    assert_eq!(advised(42, 42, MINUTE), (day(70), 360 * MINUTE));
}

#[test]
fn pauses_grow_and_only_a_refusal_ends_the_order() {
    let mut record = Certificate::default();
    let mut pause = |setback| {
        record.order = order("");
        record.failed(setback, "a\x1b[2Jb", Timestamp(0));
        assert_eq!(record.order.is_none(), setback == Setback::Refused);
        let failure = record.failure.as_ref().unwrap();
        assert_eq!(failure.reason, "a [2Jb");
        failure.retry_at.0 / 1000
    };
    let interrupted = Setback::Interrupted(Duration::ZERO);
    assert_eq!(
        [interrupted; 11].map(&mut pause),
        [2, 4, 8, 16, 32, 64, 128, 256, 512, 600, 600]
    );
    assert_eq!(
        [Setback::Refused; 7].map(|one| pause(one) / 60),
        [1, 5, 15, 45, 120, 360, 360]
    );
    assert_eq!(pause(interrupted), 2);
    assert_eq!(pause(Setback::Interrupted(MINUTE)), 60);
    assert_eq!(pause(Setback::Interrupted(9 * DAY)), 86_400);
}

#[test]
fn an_order_that_is_not_found_is_looked_up_again() {
    let mut record = Certificate {
        order: order(""),
        ..Certificate::default()
    };
    let kept = [(); 4].map(|()| {
        record.failed(Setback::NotFound, "no such order", Timestamp(0));
        record.order.is_some()
    });
    assert_eq!(kept, [true, true, true, false]);
}

#[test]
fn a_failure_keeps_the_certificate_and_a_user_can_end_its_pause() {
    let mut world = World::with_name();
    world.issue();
    for _ in 0..2 {
        world.note(Certificate::renew_now);
        assert_eq!(world.step(), Some(Step::Obtain));
        world.note(|record, now| record.failed(Setback::Refused, "no", now));
        assert_eq!(world.step(), None);
    }
    assert_eq!(world.served(), ["issued"]);
    world.pass(5 * MINUTE);
    world.create(2, service("new", vec![https(443, "z.example", None)]));
    let due = due(&world.state, world.state.acme_account().unwrap(), world.now);
    assert_eq!(due, [("z.example", Step::Obtain), (NAME, Step::Obtain)]);
}

#[test]
fn the_authority_waits_for_every_node_that_may_serve() {
    let mut world = World::with_name();
    world.note(|record, _| record.order = order("proof"));
    let table = endpoints::derive(&world.state);
    assert_eq!(table.https.challenges[0].names, [NAME]);
    // This makes no new table, so no balancer acknowledges it.
    world.note(|record, now| record.failed(Setback::Interrupted(MINUTE), "busy", now));
    let order = record(&world.state, NAME).order.unwrap();
    let mut acks = Acks::default();
    for (node, version) in [(1, table.version), (2, Version(table.version.0 - 1))] {
        acks.hear(
            &node_id(node),
            NodeAck {
                version,
                ..NodeAck::default()
            },
        );
    }
    world.node_is(3, NodeState::Unknown);
    assert_eq!(awaited(&world.state, &acks, &order).len(), 2);
    world.node_is(3, NodeState::Down);
    let node = world.state.node(&node_id(2)).unwrap();
    assert_eq!(awaited(&world.state, &acks, &order), [node]);
}

#[test]
fn late_results_are_refused() {
    let mut world = World::with_name();
    let changes: [fn(&mut World); 2] = [|world| world.choose("second"), World::issue];
    for change in changes {
        let late = world.edited(|record, _| record.order = order("late"));
        change(&mut world);
        assert!(world.refusal(late).contains("out of sequence"));
    }
    let late = world.state.acme_account().cloned().unwrap();
    world.choose("third");
    assert!(
        world
            .refusal(Command::SetAcmeAccount(Box::new(late)))
            .contains("out of sequence")
    );
}

#[test]
fn another_authority_starts_afresh() {
    let mut world = World::with_name();
    world.issue();
    world.note(|record, now| {
        record.failed(Setback::Refused, "no", now);
        record.order = order("");
    });
    assert_eq!(endpoints::derive(&world.state).https.challenges, []);
    world.choose("first");
    assert_eq!(world.step(), None);
    world.choose("second");
    assert_eq!(world.step(), Some(Step::Obtain));
    assert_eq!(record(&world.state, NAME).order, None);
    assert_eq!(world.served(), ["issued"]);
}

#[test]
fn an_unused_certificate_stays_until_it_expires() {
    let mut world = World::with_name();
    world.issue();
    world.note(|record, now| {
        record.failed(Setback::Refused, "no", now);
        record.order = order("proof");
    });
    world.tidy();
    assert!(record(&world.state, NAME).order.is_some());
    world.ok(Command::RemoveService { id: service_id(1) });
    world.tidy();
    assert_eq!(
        endpoints::derive(&world.state).https,
        endpoints::Https::default()
    );
    let kept = record(&world.state, NAME);
    assert!(kept.issued.is_some() && kept.failure.is_some());
    world.pass(90 * DAY);
    assert_eq!(world.step(), None);
    world.tidy();
    assert_eq!(world.state.certificate(NAME), None);
}

#[test]
fn a_port_keeps_its_version_of_a_secret() {
    let mut world = World::with_name();
    let publish = |world: &mut World, secret| {
        world.update(1, |shop| shop.ports = vec![https(443, NAME, secret)])
    };
    let tasks_version = |world: &World| world.state.service(&service_id(1)).unwrap().spec_version;
    let first = tasks_version(&world);
    world.own_certificate(1, "old");
    publish(&mut world, Some("own"));
    assert_eq!(world.step(), None);
    let id = FileId::from_random(1);
    assert!(
        world
            .refusal(Command::RemoveFile { id })
            .contains("is the certificate of a port of service shop")
    );
    world.own_certificate(2, "new");
    assert_eq!(world.served(), ["old"]);
    publish(&mut world, Some("own"));
    assert_eq!(
        crate::files::clean_up(&world.state),
        [],
        "a rollback needs it"
    );
    assert_eq!(world.served(), ["new"]);
    world.ok(Command::RollbackService {
        id: service_id(1),
        expected: world.state.service(&service_id(1)).unwrap().version,
        message: String::new(),
    });
    assert_eq!(world.served(), ["new"], "the old one may have expired");

    publish(&mut world, None);
    assert_eq!(world.served(), ["new"], "until the order is complete");
    world.issue();
    assert_eq!(world.served(), ["issued"]);
    assert_eq!(tasks_version(&world), first);
}

#[test]
fn only_different_names_share_a_port() {
    let mut world = World::with_name();
    world.own_certificate(1, "own");
    let local = PortSpec {
        address: Some([127, 0, 0, 1].into()),
        ..https(443, "api.example", None)
    };
    for (port, between_services, within_one) in [
        (
            ingress(443, 80),
            "port '443' is already in use",
            "443/tcp is published twice",
        ),
        (
            local,
            "port '443' is already in use",
            "443/tcp is published twice",
        ),
        (
            https(443, NAME, None),
            "already published by service shop",
            "twice on port 443",
        ),
        (
            https(8443, NAME, Some("own")),
            "with another certificate",
            "two different certificates",
        ),
    ] {
        let both = service("both", vec![https(443, NAME, None), port.clone()]);
        let error = both.validate().unwrap_err().to_string();
        assert!(error.contains(within_one), "{error}");
        let spec = Box::new(service("other", vec![port]));
        let error = world.refusal(Command::CreateService {
            id: service_id(2),
            spec,
        });
        assert!(error.contains(between_services), "{error}");
    }
    let mut api = https(443, "api.example", None);
    api.options.accept_proxy = vec!["10.0.0.0/8".parse().unwrap()];
    world.create(2, service("api", vec![api, https(8443, NAME, None)]));
    let listeners = endpoints::derive(&world.state).listeners;
    let proxies: Vec<_> = listeners
        .iter()
        .map(|one| one.options.accept_proxy.len())
        .collect();
    assert_eq!(proxies, [1, 1, 0]);
}

#[test]
fn port_80_redirects_unless_a_service_has_it() {
    let redirect = |ports| {
        let mut world = World::new(1);
        world.create(1, service("shop", ports));
        let redirect = endpoints::derive(&world.state).https.redirect?;
        Some((redirect.listen.port, redirect.to.port))
    };
    let usual = || https(443, NAME, None);
    let mut raw = usual();
    raw.options.tls.as_mut().unwrap().raw = true;
    let on_host = PortSpec {
        mode: PortMode::Host,
        ..ingress(80, 80)
    };
    assert_eq!(redirect(vec![usual(), ingress(81, 80)]), Some((80, 443)));
    assert_eq!(redirect(vec![usual(), ingress(80, 80)]), None);
    assert_eq!(redirect(vec![usual(), on_host]), None);
    assert_eq!(redirect(vec![https(8443, NAME, None)]), None);
    assert_eq!(redirect(vec![raw]), None);
}

#[test]
fn failed_challenges_alternate_within_the_limit_and_a_renewal_uses_the_one_that_worked() {
    use Challenge::{Http, TlsAlpn};
    let mut world = World::with_name();
    let (begin, mut tried) = (world.now, Vec::new());
    for _ in 0..10 {
        let state = world.state.clone();
        let challenge = challenges(&state, &record(&state, NAME))[0];
        tried.push((world.now.since(begin).as_secs() / 60, challenge));
        world.note(|record, now| {
            record.not_validated(&state, challenge, &format!("error {}", tried.len()), now);
        });
        world.now = record(&world.state, NAME).failure.unwrap().retry_at;
    }
    let expected = [0, 5, 25, 55, 115].map(|minute| [(minute, TlsAlpn), (minute, Http)]);
    assert_eq!(tried, expected.concat());
    assert_eq!(
        record(&world.state, NAME).failure.unwrap().reason,
        "the certificate authority could not validate the name: error 9 (then with http-01: error 10). Check that its A \
         and AAAA records point to the nodes, and that port 443 is open to the internet as plain TCP, or port 80 for HTTP"
    );
    let state = world.state.clone();
    world.note(|record, now| record.not_validated(&state, TlsAlpn, "no answer", now));
    world.issue();
    assert_eq!(
        challenges(&world.state, &record(&world.state, NAME)),
        [Http, TlsAlpn]
    );
    // The balancer does not read the requests of this port.
    world.create(2, service("proxy", vec![ingress(80, 80)]));
    assert_eq!(
        challenges(&world.state, &record(&world.state, NAME)),
        [TlsAlpn]
    );
}

#[test]
fn each_token_needs_a_new_table_and_leaves_it_with_its_order() {
    let mut world = World::with_name();
    for answer in ["one.key", "two.key"] {
        let key_authorization = answer.to_owned();
        world.note(|record, _| {
            record.order = order("").map(|order| AcmeOrder {
                key_authorization,
                ..order
            })
        });
        let table = endpoints::derive(&world.state);
        assert_eq!(table.https.http_challenges[0].key_authorization, answer);
        assert_eq!(
            record(&world.state, NAME).order.unwrap().shown,
            table.version
        );
    }
    world.issue();
    assert_eq!(endpoints::derive(&world.state).https.http_challenges, []);
}

#[test]
fn a_failed_validation_names_the_nodes_that_are_down() {
    let mut world = World::with_name();
    let host = crate::testing::node(2).description.hostname;
    assert!(!validation_advice(&world.state).contains(&host));
    world.node_is(2, NodeState::Down);
    assert!(validation_advice(&world.state).contains(&format!("point to them: {host}. ")));
}
