use proptest::prelude::*;

use super::*;
use crate::model::PortTls;
use crate::openings::openings;
use crate::testing::{World, ingress, spec};

/// Ports as `PUBLISHED:TARGET OPTION…`, separated by commas. `tls` has a certificate, and `acme` has none yet.
fn service(written: &str) -> ServiceSpec {
    let mut spec = spec("web", 1);
    for written in written.split(", ").filter(|text| !text.is_empty()) {
        let mut words = written.split(' ');
        let (published, target) = words.next().unwrap().split_once(':').unwrap();
        let mut port = ingress(published.parse().unwrap(), target.parse().unwrap());
        for (key, value) in words.map(|word| word.split_once('=').unwrap_or((word, "true"))) {
            let options = &mut port.options;
            match key {
                "private" => port.address = Some([127, 0, 0, 1].into()),
                "on-host" => port.mode = PortMode::Host,
                "tls" | "acme" => {
                    options.tls = Some(PortTls {
                        names: vec!["a.test".to_owned()],
                        secret: (key == "tls").then(|| "cert".to_owned()),
                        ..PortTls::default()
                    });
                }
                "host" => options
                    .route
                    .get_or_insert_default()
                    .hosts
                    .push(value.to_owned()),
                "path" => options.route.get_or_insert_default().path = value.to_owned(),
                _ => RouteOption::named(key)
                    .unwrap()
                    .set(&mut options.route, value)
                    .unwrap(),
            }
        }
        spec.ports.push(port);
    }
    spec.normalize();
    spec
}

fn rolled_back(
    earlier: &str,
    current: &str,
    [leaving, staying]: [&str; 2],
) -> (ServiceSpec, Option<String>) {
    let (mut spec, leaving, staying) = (
        service(earlier),
        service(leaving).ports,
        service(staying).ports,
    );
    let others = OtherPorts {
        leaving: &Vec::from_iter(&leaving),
        staying: &Vec::from_iter(&staying),
    };
    let kept = keep(
        &World::new(1).state,
        &service(current).ports,
        &mut spec,
        others,
    );
    (spec, kept)
}

#[test]
fn a_rollback_keeps_the_protection_or_closes_the_port() {
    #[rustfmt::skip]
    let cases = [
        ("80:80 host=a.test", "80:80 host=a.test allow=10.0.0.0/8", "80:80 host=a.test allow=10.0.0.0/8"),
        ("80:3000", "80:8080 path=/ basic-auth=users", "80:3000 basic-auth=users"),
        ("80:80 allow=0.0.0.0/0", "80:80 allow=10.0.0.0/8", "80:80 allow=10.0.0.0/8"),
        ("80:80 allow=10.0.0.0/8", "80:80", "80:80 allow=10.0.0.0/8"),
        ("80:80 allow=10.0.0.0/9 trust-proxy=128.0.0.0/1", "80:80 allow=10.0.0.0/8", "80:80 allow=10.0.0.0/9"),
        ("80:80 allow=10.0.0.0/8 trust-proxy=10.1.0.0/16", "80:80 allow=10.0.0.0/8", "80:80 allow=10.0.0.0/8 trust-proxy=10.1.0.0/16"),
        ("80:80 allow=10.0.0.0/8", "80:80 allow=0.0.0.0/0", "80:80 allow=10.0.0.0/8"),
        ("80:80 allow=10.0.0.0/8", "80:80 allow=192.0.2.0/24", "80:80 allow=192.0.2.0/24"),
        ("5432:5432", "5432:5432 private", "5432:5432 private"),
        ("5432:5432, 80:80", "15432:5432 private, 80:80", "5432:5432 private, 80:80"),
        ("5432:5432 on-host", "5432:5432 private", "5432:5432 on-host private"),
        ("80:8080", "443:8080 tls", "443:8080 tls"),
        ("80:3000", "443:8080 tls allow=10.0.0.0/8", "443:3000 tls allow=10.0.0.0/8"),
        ("80:8080", "80:8080, 443:8080 tls", "80:8080, 443:8080 tls"),
        ("80:8080", "443:8080 acme", "80:8080"),
        ("80:8080", "443:8080 acme allow=10.0.0.0/8", "80:8080 allow=10.0.0.0/8"),
        ("443:443", "443:80 tls", "443:443"),
        ("443:443", "443:80 tls allow=10.0.0.0/8", "443:443 private"),
        ("443:443 tls passthrough", "443:80 tls allow=10.0.0.0/8", ""),
        ("80:80 on-host", "80:80 allow=10.0.0.0/8", "80:80 on-host private"),
        ("80:8080 allow=10.0.0.0/8", "443:8080 tls", "443:8080 tls allow=10.0.0.0/8"),
        ("8080:8080 private", "443:8080 tls", "8080:8080 private"),
        ("80:80 host=a.test, 80:80 host=b.test", "443:80 tls", "80:80 host=b.test, 443:80 tls"),
        ("80:1", "80:2 host=a.test, 80:2 host=b.test allow=10.0.0.0/8", "80:1 host=a.test, 80:1 host=b.test allow=10.0.0.0/8"),
        ("80:1 host=a.test path=/api", "80:1 host=a.test path=/api, 80:2 host=a.test allow=10.0.0.0/8", "80:1 host=a.test path=/api allow=10.0.0.0/8"),
        // A port that was added since takes nothing from one that stayed public.
        ("80:80 host=a.test", "80:80 host=a.test, 80:80 host=b.test allow=10.0.0.0/8", "80:80 host=a.test"),
        ("80:80", "80:80, 9000:9000 private", "80:80"),
        ("80:3000", "80:8080, 9000:9000 private", "80:3000"),
        ("80:80 host=a.test", "80:80 host=b.test, 80:80 host=c.test allow=10.0.0.0/8", "80:80 host=a.test"),
        ("80:80, 90:90", "80:80", "80:80, 90:90"),
    ];
    for (earlier, current, expected) in cases {
        let (spec, kept) = rolled_back(earlier, current, ["", ""]);
        assert_eq!(
            spec.ports,
            service(expected).ports,
            "{earlier} after {current}"
        );
        assert_eq!(
            kept.is_some(),
            earlier != expected,
            "{earlier} after {current}: {kept:?}"
        );
    }
}

#[test]
fn a_guard_stays_for_the_routes_of_other_services() {
    const GUARDED: &str = "80:80 host=a.test allow=10.0.0.0/8";
    let (renamed, kept) = rolled_back("80:80 host=a.test", "", [GUARDED, ""]);
    assert_eq!(renamed.ports, service(GUARDED).ports);
    assert_eq!(
        kept.unwrap(),
        "the rollback keeps allow on port 80 (a.test) for service web"
    );
    const BELOW: &str = "80:90 host=a.test path=/api";
    let (below, _) = rolled_back(BELOW, BELOW, [GUARDED, ""]);
    assert_eq!(
        below.ports,
        service(&format!("{BELOW} allow=10.0.0.0/8")).ports
    );
    let (relied_on, _) = rolled_back("", GUARDED, ["", BELOW]);
    assert_eq!(relied_on.ports, service(GUARDED).ports);
}

fn ports() -> impl Strategy<Value = String> {
    let options = vec![
        "",
        " private",
        " on-host",
        " tls",
        " acme",
        " tls passthrough",
        " host=a.test",
        " host=b.test",
        " allow=10.0.0.0/8",
        " tls basic-auth=users",
    ];
    let number = || prop::sample::select(vec![80, 443, 8080]);
    let port = (number(), number(), prop::sample::select(options))
        .prop_map(|(published, target, options)| format!("{published}:{target}{options}"));
    let all = prop::collection::vec(port, 0..3).prop_map(|ports| ports.join(", "));
    all.prop_filter("invalid ports", |ports| service(ports).validate().is_ok())
}

proptest! {
    #[test]
    fn a_rollback_is_valid_and_opens_no_guarded_or_private_port(earlier in ports(), current in ports()) {
        let (spec, _) = rolled_back(&earlier, &current, ["", ""]);
        prop_assert!(spec.validate().is_ok(), "{:?}", spec.ports);
        let mut current = service(&current);
        let mut public = ServiceSpec { ports: spec.ports.clone(), ..spec };
        public.ports.retain(|port| port.address.is_none());
        // The examples cover TLS, which needs a certificate to count.
        for port in current.ports.iter_mut().chain(&mut public.ports) {
            if let Some(tls) = port.options.tls.take() {
                port.options.route.get_or_insert_default().hosts = tls.names;
            }
        }
        let opened = openings(&public, &[&current]);
        prop_assert!(!opened.iter().any(|text| text.starts_with("removes")), "{opened:?}: {:?}", public.ports);
    }
}

#[test]
fn an_opening_is_a_new_way_in_or_a_weaker_protection() {
    for (known, new, expected) in [
        ("80:80", "80:80", ""),
        ("80:80", "80:80, 5432:5432", "opens port 5432"),
        ("80:80", "80:9090", "opens port 80"),
        ("80:80 host=a.test", "80:80", "opens port 80"),
        ("80:80 private", "80:80", "removes the protection"),
        (
            "443:80 tls allow=10.0.0.0/8",
            "443:80 tls",
            "removes the protection",
        ),
        (
            "80:80 path=/ allow=10.0.0.0/8",
            "80:80 path=/ allow=0.0.0.0/0",
            "removes the protection",
        ),
        ("80:80 path=/", "80:80 path=/ allow=10.0.0.0/8", ""),
    ] {
        let found = openings(&service(new), &[&service(known)]).concat();
        assert!(
            found.starts_with(expected) && found.is_empty() == expected.is_empty(),
            "{new}: {found}"
        );
    }
}

#[test]
fn a_route_is_opened_when_the_route_above_it_loses_its_guard() {
    let below = service("80:80 path=/admin");
    let (guarded, open) = (
        service("80:80 path=/ allow=10.0.0.0/8"),
        service("80:80 path=/"),
    );
    let lost =
        |before, after| crate::openings::uninherited(&[before, &below], &[after, &below]).len();
    assert_eq!(
        [
            lost(&guarded, &open),
            lost(&guarded, &guarded),
            lost(&open, &guarded)
        ],
        [2, 0, 0]
    );
}
