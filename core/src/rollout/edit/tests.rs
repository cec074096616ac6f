use super::*;
use crate::model::{
    DnsConfig, FileId, PortMode, Probe, Protocol, ProxyProtocol, ServiceMode, UpdateOrder,
};
use crate::testing::{ingress, spec, volume};

/// Applies an edit to a service with one task, and compares the result with the expected specification.
#[track_caller]
fn check(before: &ServiceSpec, edit: &ServiceEdit, expected: impl FnOnce(&mut ServiceSpec)) {
    let (mut edited, mut wanted) = (before.clone(), before.clone());
    edit.apply(&mut edited).unwrap();
    expected(&mut wanted);
    assert_eq!(edited, wanted);
}

fn refused(before: &ServiceSpec, edit: &ServiceEdit) -> EditError {
    edit.apply(&mut before.clone()).unwrap_err()
}

fn set(settings: ServiceSettings) -> ServiceEdit {
    ServiceEdit {
        set: settings,
        ..ServiceEdit::default()
    }
}

#[test]
fn an_empty_edit_changes_nothing() {
    check(&spec("ng", 1), &ServiceEdit::default(), |_| {});
}

#[test]
fn edits_of_different_settings_commute() {
    let scale = set(ServiceSettings {
        replicas: Some(7),
        ..ServiceSettings::default()
    });
    let mut label = ServiceEdit::default();
    label.add.labels.insert("a".to_owned(), "1".to_owned());
    let apply = |edits: [&ServiceEdit; 2]| {
        let mut spec = spec("ng", 1);
        for edit in edits {
            edit.apply(&mut spec).unwrap();
        }
        spec
    };
    let both = apply([&scale, &label]);
    assert_eq!(both, apply([&label, &scale]));
    assert_eq!((both.mode.replicas(), &*both.labels["a"]), (Some(7), "1"));
}

#[test]
fn an_entry_is_replaced_by_one_edit_and_a_missing_one_is_an_error() {
    let mut before = spec("ng", 1);
    before.ports = vec![ingress(80, 80)];
    before.task.containers[0].env = vec!["A=1".to_owned()];
    let mut edit = ServiceEdit::default();
    edit.remove.env = vec!["A".to_owned()];
    edit.add.env = vec!["B=2".to_owned()];
    edit.remove.ports = vec![ingress(80, 80)];
    edit.add.ports = vec![ingress(81, 80)];
    check(&before, &edit, |spec| {
        spec.ports = vec![ingress(81, 80)];
        spec.task.containers[0].env = vec!["B=2".to_owned()];
    });
    edit.remove.env = vec!["C".to_owned()];
    let missing = EditError::Missing {
        what: "environment variable",
        key: "C".to_owned(),
    };
    assert_eq!(refused(&before, &edit), missing);
}

#[test]
fn an_image_of_another_registry_gets_no_credentials() {
    let auth = |text: &str| Some(RegistryAuth(text.to_owned()));
    let mut before = spec("ng", 1);
    before.task.containers[0].image = "r.example.com/a:1".to_owned();
    before.task.containers[0].registry_auth = auth("old");
    let check = |image: &str, given: Option<RegistryAuth>, expected: Option<RegistryAuth>| {
        let edit = set(ServiceSettings {
            image: Some(image.to_owned()),
            registry_auth: given,
            ..ServiceSettings::default()
        });
        check(&before, &edit, |spec| {
            spec.task.containers[0].image = image.to_owned();
            spec.task.containers[0].registry_auth = expected;
        });
    };
    check("r.example.com/a:2", None, auth("old"));
    check("s.example.com/a:2", None, None);
    check("s.example.com/a:2", auth("new"), auth("new"));
}

#[test]
fn new_aliases_leave_a_network_at_its_position() {
    let attachment = |network: &str, aliases: &[&str]| Attachment {
        network: network.to_owned(),
        aliases: aliases.iter().map(|&alias| alias.to_owned()).collect(),
    };
    let mut before = spec("ng", 1);
    before.task.networks = vec![attachment("front", &[]), attachment("back", &[])];
    let mut edit = ServiceEdit::default();
    edit.add.networks = vec![attachment("logs", &[]), attachment("front", &["www"])];
    check(&before, &edit, |spec| {
        spec.task.networks = vec![
            attachment("front", &["www"]),
            attachment("back", &[]),
            attachment("logs", &[]),
        ];
    });
}

#[test]
fn secrets_are_removed_by_name_and_replaced_by_path() {
    let file = |name: &str, target: &str, version: Option<u8>| FileReference {
        id: version.map(|number| FileId::from_random(number.into())),
        target: target.to_owned(),
        ..FileReference::new(name)
    };
    let mut before = spec("ng", 1);
    before.task.containers[0].secrets = vec![
        file("cert", "/run/secrets/cert", Some(1)),
        file("key", "/run/secrets/key", Some(2)),
        file("old", "/run/secrets/old", Some(3)),
    ];
    let mut edit = ServiceEdit::default();
    edit.remove.secrets = vec!["old".to_owned()];
    edit.add.secrets = vec![file("key", "key", None), file("new", "cert", None)];
    check(&before, &edit, |spec| {
        spec.task.containers[0].secrets = vec![
            file("key", "/run/secrets/key", None),
            file("new", "/run/secrets/cert", None),
        ];
    });
    edit.remove.configs = vec!["key".to_owned()];
    let (what, key) = ("config", "key".to_owned());
    assert_eq!(refused(&before, &edit), EditError::Missing { what, key });
}

#[test]
fn a_new_probe_keeps_the_timing() {
    let rise = CheckTiming {
        rise: Some(5),
        ..CheckTiming::default()
    };
    let (tcp, http) = (Probe::Tcp { port: None }, Probe::http("/up").unwrap());
    let mut before = spec("ng", 1);
    let timed = set(ServiceSettings {
        check_timing: rise.clone(),
        ..ServiceSettings::default()
    });
    assert_eq!(refused(&before, &timed), EditError::NoCheck);
    before.task.containers[0].check = Some(Check {
        probe: tcp,
        timing: rise.clone(),
    });
    let edit = set(ServiceSettings {
        check: Some(http.clone().into()),
        ..ServiceSettings::default()
    });
    check(&before, &edit, |spec| {
        spec.task.containers[0].check = Some(Check {
            probe: http,
            timing: rise,
        });
    });
}

#[test]
fn only_services_with_a_number_of_tasks_are_scaled() {
    let scaled = |spec: &ServiceSpec, replicas| {
        let scaled = scaled(spec, replicas);
        scaled
            .map(|spec| spec.mode.replicas())
            .map_err(|error| error.to_string())
    };
    let mut ng = spec("ng", 1);
    assert_eq!(scaled(&ng, 7), Ok(Some(7)));
    assert_eq!(
        scaled(&ng, 100_001),
        Err("ng: 100001 replicas are too many: a service has at most 100000".to_owned())
    );
    ng.mode = ServiceMode::Global {};
    assert_eq!(
        scaled(&ng, 7),
        Err("ng: scale can only be used with replicated or replicated-job mode".to_owned())
    );
}

#[test]
fn added_entries_replace_equal_ones_in_place() {
    let constraint = |name: &str| format!("node.labels.{name}==1").parse::<Constraint>();
    let constraints = |names: &[&str]| -> Vec<Constraint> {
        names.iter().map(|name| constraint(name).unwrap()).collect()
    };
    let at = |target: &str, source: &str| Mount {
        target: target.to_owned(),
        ..volume(source)
    };
    let mut before = spec("ng", 1);
    before.task.placement.constraints = constraints(&["a", "b"]);
    before.task.containers[0].mounts = vec![at("/a", "old"), at("/b", "b")];
    let mut edit = ServiceEdit::default();
    edit.add.constraints = constraints(&["a", "c"]);
    edit.add.mounts = vec![at("/a", "new")];
    check(&before, &edit, |spec| {
        spec.task.placement.constraints = constraints(&["a", "b", "c"]);
        spec.task.containers[0].mounts = vec![at("/b", "b"), at("/a", "new")];
    });
}

#[test]
fn log_options_need_a_driver() {
    let options = |size: &str| BTreeMap::from([("max-size".to_owned(), size.to_owned())]);
    let log = |driver: Option<&str>, log_options: &BTreeMap<String, String>| {
        set(ServiceSettings {
            log_driver: driver.map(str::to_owned),
            log_options: log_options.clone(),
            ..ServiceSettings::default()
        })
    };
    let driver = |name: &str, options: &BTreeMap<String, String>| {
        Some(LogDriver {
            name: name.to_owned(),
            options: options.clone(),
        })
    };
    let (none, small, large) = (BTreeMap::new(), options("1m"), options("9m"));
    let mut before = spec("ng", 1);
    for name in [None, Some("")] {
        assert_eq!(refused(&before, &log(name, &small)), EditError::NoLogDriver);
    }
    check(&before, &log(Some("local"), &small), |spec| {
        spec.task.log_driver = driver("local", &small);
    });
    before.task.log_driver = driver("local", &small);
    check(&before, &log(None, &none), |_| {});
    check(&before, &log(None, &large), |spec| {
        spec.task.log_driver = driver("local", &large);
    });
    check(&before, &log(Some("journald"), &none), |spec| {
        spec.task.log_driver = driver("journald", &none);
    });
    check(&before, &log(Some(""), &none), |spec| {
        spec.task.log_driver = None;
    });
}

#[test]
fn a_health_check_is_changed_in_parts() {
    let command = |text: &str| ServiceSettings {
        health_command: Some(text.to_owned()),
        ..ServiceSettings::default()
    };
    let timing = |retries| HealthTiming {
        retries,
        ..HealthTiming::default()
    };
    let retries = ServiceSettings {
        health: timing(Some(3)),
        ..ServiceSettings::default()
    };
    let disabled = ServiceSettings {
        no_health: true,
        ..ServiceSettings::default()
    };
    let shell = HealthTest::Shell("curl a".to_owned());
    let mut service = spec("ng", 1);
    for (settings, test, expected) in [
        (command("curl a"), shell.clone(), None),
        (retries.clone(), shell.clone(), Some(3)),
        (ServiceSettings::default(), shell, Some(3)),
        (command(""), HealthTest::Inherit, Some(3)),
        (disabled, HealthTest::Disabled, None),
        (retries, HealthTest::Inherit, Some(3)),
    ] {
        set(settings).apply(&mut service).unwrap();
        let timing = timing(expected);
        let expected = HealthCheck { test, timing };
        assert_eq!(service.task.containers[0].health, Some(expected));
    }
}

#[test]
fn a_port_is_changed_by_its_numbers_or_by_target_and_mode() {
    let host = |published, target| PortSpec {
        mode: PortMode::Host,
        ..ingress(published, target)
    };
    let known = [ingress(8080, 80), host(9090, 80)];
    let mut before = spec("ng", 1);
    before.ports = known.to_vec();
    let check = |added: PortSpec, expected: &[PortSpec]| {
        let mut edit = ServiceEdit::default();
        edit.add.ports = vec![added];
        check(&before, &edit, |spec| spec.ports = expected.to_vec());
    };
    let with_header = |port: PortSpec| PortSpec {
        proxy_protocol: Some(ProxyProtocol::V2),
        ..port
    };
    let [first, second] = known.clone();
    check(
        with_header(ingress(0, 80)),
        &[with_header(first.clone()), second.clone()],
    );
    check(host(0, 80), &known);
    check(host(8080, 80), &[host(8080, 80), second.clone()]);
    let udp = PortSpec {
        protocol: Protocol::Udp,
        ..host(0, 80)
    };
    for new in [ingress(8081, 80), ingress(8080, 81), ingress(0, 81), udp] {
        check(new.clone(), &[first.clone(), second.clone(), new]);
    }
}

#[test]
fn one_number_removes_a_port_unless_it_means_two() {
    let mut before = spec("ng", 1);
    before.ports = vec![ingress(80, 8080), ingress(8081, 81), ingress(82, 82)];
    let remove = |port: PortSpec| {
        let mut edit = ServiceEdit::default();
        edit.remove.ports = vec![port];
        edit
    };
    for (number, index) in [(80, 0), (8080, 0), (81, 1), (8081, 1), (82, 2)] {
        check(&before, &remove(ingress(0, number)), |spec| {
            spec.ports.remove(index);
        });
    }
    assert_eq!(
        refused(&before, &remove(ingress(80, 81))).to_string(),
        "port 80:81/tcp is not published: the service publishes 80:8080/tcp, 8081:81/tcp, 82:82/tcp"
    );
    before.ports.push(ingress(81, 83));
    assert_eq!(
        refused(&before, &remove(ingress(0, 81))).to_string(),
        "port 81 is ambiguous: the service publishes 8081:81/tcp and 81:83/tcp: specify one of them"
    );
}

#[test]
fn parallelism_and_order_replace_percentages() {
    let mut before = spec("ng", 1);
    let percentages = UpdateConfig {
        min_healthy_percent: Some(50),
        max_percent: Some(200),
        ..UpdateConfig::default()
    };
    let parallelism = UpdateConfig {
        parallelism: Some(2),
        ..UpdateConfig::default()
    };
    let order = UpdateConfig {
        order: Some(UpdateOrder::StartFirst),
        ..UpdateConfig::default()
    };
    let update = |update: &UpdateConfig| {
        set(ServiceSettings {
            update: *update,
            ..ServiceSettings::default()
        })
    };
    check(&before, &update(&percentages), |spec| {
        spec.update = percentages;
    });
    before.update = percentages;
    for given in [parallelism, order] {
        check(&before, &update(&given), |spec| spec.update = given);
    }
}

#[test]
fn only_the_given_resources_are_replaced() {
    let mut before = spec("ng", 1);
    before.task.resources.limits.pids = 100;
    before.task.resources.reservations.nano_cpus = 1;
    let settings = |nano_cpus, memory_bytes| ResourceSettings {
        nano_cpus,
        memory_bytes,
        pids: None,
    };
    let edit = set(ServiceSettings {
        limits: settings(Some(7), None),
        reservations: settings(None, Some(8)),
        ..ServiceSettings::default()
    });
    check(&before, &edit, |spec| {
        spec.task.resources.limits.nano_cpus = 7;
        spec.task.resources.reservations.memory_bytes = 8;
    });
}

#[test]
fn dns_settings_are_added_and_removed_one_by_one() {
    let dns = |server: &str, search: &str, option: &str| DnsConfig {
        nameservers: vec![server.parse().unwrap()],
        search: vec![search.to_owned()],
        options: vec![option.to_owned()],
    };
    let (old, new) = (
        dns("10.0.0.1", "a.example", "ndots:1"),
        dns("10.0.0.2", "b.example", "ndots:2"),
    );
    let mut before = spec("ng", 1);
    before.task.containers[0].engine.dns = old.clone();
    let mut edit = ServiceEdit::default();
    edit.engine.add.dns = new.clone();
    edit.engine.remove.dns = old;
    check(&before, &edit, |spec| {
        spec.task.containers[0].engine.dns = new;
    });
}
