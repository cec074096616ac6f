use std::time::Duration;

use proptest::prelude::*;

use super::*;
use crate::model::settings::{Kind, Value};
use crate::model::{
    Availability, FileId, FileReference, HealthTest, Probe, RegistryAuth, ServiceMode,
};
use crate::testing::{ingress, node, spec, volume};

fn lines(differences: &[Difference]) -> Vec<String> {
    differences.iter().map(ToString::to_string).collect()
}

/// Compares two edits of the same specification.
#[track_caller]
fn check(
    old: impl FnOnce(&mut ServiceSpec),
    new: impl FnOnce(&mut ServiceSpec),
    expected: &[&str],
) {
    let (mut one, mut other) = (spec("web", 1), spec("web", 1));
    old(&mut one);
    new(&mut other);
    assert_eq!(lines(&between(&one, &other)), expected);
}

fn first(spec: &mut ServiceSpec) -> &mut ContainerSpec {
    &mut spec.task.containers[0]
}

#[test]
fn fields_have_the_names_of_their_flags() {
    check(|_| {}, |_| {}, &[]);
    check(
        |spec| first(spec).image = format!("web:1@sha256:{}", "a".repeat(64)),
        |spec| {
            first(spec).image = "web:2".to_owned();
            spec.mode = ServiceMode::Replicated { replicas: 3 };
            spec.task.resources.limits.nano_cpus = 500_000_000;
            spec.task.resources.limits.memory_bytes = 64 << 20;
            spec.task.resources.reservations.nano_cpus = 10_000_000_000;
            spec.labels.insert("team".to_owned(), "a\nb".to_owned());
            spec.lb.drain_timeout = Some(Duration::from_secs(3));
        },
        &[
            "image: web:1@sha256:aaaaaaaaaaaa -> web:2",
            "limit-cpu: (none) -> 0.5",
            "limit-memory: (none) -> 64MiB",
            "reserve-cpu: (none) -> 10",
            "replicas: 1 -> 3",
            r"label team: (none) -> a\nb",
            "drain-timeout: 10s (default) -> 3s",
        ],
    );
}

#[test]
fn lists_show_their_entries_and_their_order() {
    let ports = |published: &'static [u16]| {
        move |spec: &mut ServiceSpec| {
            spec.ports = published.iter().map(|&port| ingress(port, 80)).collect();
        }
    };
    check(
        ports(&[1, 2]),
        ports(&[1, 3]),
        &["publish: 2:80/tcp -> 3:80/tcp"],
    );
    let expected = ["publish: (none) -> 3:80/tcp", "order of publish: changed"];
    check(ports(&[1, 2]), ports(&[2, 3, 1]), &expected);
}

#[test]
fn values_that_may_be_secret_are_left_out() {
    let with = |secret: &str, version| {
        let mut spec = spec("web", 1);
        let mut file = FileReference::new("db");
        file.id = Some(FileId::from_random(version));
        let mut data = volume("data");
        let options = &mut data.options.volume.driver.options;
        options.insert("o".to_owned(), secret.to_owned());
        spec.labels
            .insert("proxy.basicAuth".to_owned(), secret.to_owned());
        spec.task.log_driver = Some(LogDriver {
            name: "loki".to_owned(),
            options: [("url".to_owned(), format!("https://me:{secret}@logs"))].into(),
        });
        spec.docker_form = secret.to_owned();
        *first(&mut spec) = ContainerSpec {
            entrypoint: vec![secret.to_owned()],
            args: vec![secret.to_owned()],
            env: vec![
                format!("A={secret}"),
                format!("B{version}={secret}"),
                "SAME=1".to_owned(),
            ],
            mounts: vec![data],
            secrets: vec![file],
            registry_auth: Some(RegistryAuth(secret.to_owned())),
            health: Some(HealthCheck {
                test: HealthTest::Shell(secret.to_owned()),
                ..HealthCheck::default()
            }),
            check: Some(Check {
                probe: Probe::http(&format!("/up?t={secret}")).unwrap(),
                timing: Default::default(),
            }),
            ..ContainerSpec::default()
        };
        spec
    };
    let (old, new) = (with("hunter1", 1), with("hunter2", 2));
    let expected = [
        "registry credentials: changed (hidden)",
        "entrypoint: changed (hidden)",
        "args: changed (hidden)",
        "env A: changed (hidden)",
        "env B1: removed",
        "env B2: added (hidden)",
        "mount: type=volume,source=data,target=/data,volume-opt=(hidden) has changed in a part that is not shown",
        "content of secret db: changed (hidden)",
        "health-cmd: changed (hidden)",
        "check: changed (hidden)",
        "log-opt url: changed (hidden)",
        "label proxy.basicAuth: changed (hidden)",
    ];
    assert_eq!(lines(&between(&old, &new)), expected);
    for other in [&old, &spec("web", 1)] {
        let all = format!("{:?}", [between(other, &new), between(&new, other)]);
        assert!(!all.contains("hunter"), "{all}");
    }
}

#[test]
fn notes_count_only_if_nothing_else_differs() {
    let note = |spec: &mut ServiceSpec| spec.origins.from_file.push("lb-policy".to_owned());
    check(note, |_| {}, &["notes on changes by hand: changed"]);
    check(note, |spec| spec.task.force_update = 1, &["force: 0 -> 1"]);
}

#[test]
fn nodes_are_compared() {
    let old = node(1).spec;
    let mut new = old.clone();
    new.availability = Availability::Drain;
    new.labels.insert("disk".to_owned(), "ssd".to_owned());
    let expected = ["availability: active -> drain", "label disk: (none) -> ssd"];
    assert_eq!(lines(&between_nodes(&old, &new)), expected);
}

/// A specification that has every section of the table of settings.
fn full() -> ServiceSpec {
    let mut spec = spec("web", 1);
    spec.ports = vec![ingress(80, 80), ingress(81, 81)];
    first(&mut spec).health = Some(HealthCheck::default());
    first(&mut spec).check = Some(Check {
        probe: Probe::Tcp { port: None },
        timing: Default::default(),
    });
    spec
}

#[test]
fn every_plain_setting_is_compared() {
    for setting in Setting::all() {
        let value = match setting.row.kind {
            Kind::Switch => Value::Switch(false),
            Kind::Count => Value::Count(1),
            Kind::Signed => Value::Signed(-1),
            Kind::Bytes => Value::Bytes(0),
            Kind::Duration => Value::Duration(Duration::ZERO),
            Kind::Ratio => Value::Ratio(Default::default()),
            Kind::Text => Value::Text(String::new()),
            Kind::Word(words) => Value::Word(words.texts[0]),
        };
        let mut new = full();
        setting
            .section
            .of_mut(&mut new)
            .unwrap()
            .put(setting.row, Some(value));
        let found = between(&full(), &new);
        assert_eq!(found.len(), 1, "{found:?}");
        assert_eq!(found[0].field, setting.flag());
        assert_ne!(found[0].old, found[0].new);
    }
}

/// Changes that are easy to miss, because the texts of the values stay the same.
const SMALL_EDITS: &[fn(&mut ServiceSpec)] = &[
    |spec| spec.ports.reverse(),
    |spec| spec.ports.push(ingress(80, 80)),
    |spec| spec.docker_form.push('x'),
    |spec| spec.origins.from_file.push(String::new()),
    |spec| spec.task.containers.push(ContainerSpec::default()),
    |spec| {
        spec.task.log_driver = Some(LogDriver {
            name: String::new(),
            options: [].into(),
        })
    },
    |spec| first(spec).health = None,
    |spec| first(spec).args.push(String::new()),
    |spec| first(spec).env.push("A".to_owned()),
    |spec| first(spec).env.push("A=".to_owned()),
    |spec| first(spec).image.push_str(&"x".repeat(1000)),
    |spec| first(spec).secrets.push(FileReference::new("a")),
    |spec| first(spec).secrets.push(FileReference::new("b")),
    |spec| first(spec).engine.dns.search.push("a".to_owned()),
];

proptest! {
    #[test]
    fn only_equal_specifications_have_no_difference(
        common in prop::collection::vec(0..SMALL_EDITS.len(), 0..6),
        own in prop::array::uniform2(prop::collection::vec(0..SMALL_EDITS.len(), 0..3)),
    ) {
        let [old, new] = own.map(|edits| {
            let mut spec = full();
            for &edit in common.iter().chain(&edits) {
                SMALL_EDITS[edit](&mut spec);
            }
            spec
        });
        prop_assert_eq!(between(&old, &new).is_empty(), old == new);
    }
}
