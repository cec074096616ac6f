use std::collections::BTreeMap;

use bollard::models::MountType;
use swarmlet_core::model::{
    Attachment, HealthTiming, Mount, MountKind, MountOptions, Protocol, ResourceRequirements,
    Resources,
};

use super::*;
use crate::worker::fake;

fn port(target: u16, host: u16, mode: PortMode) -> TaskPort {
    TaskPort {
        target,
        host,
        protocol: Protocol::Tcp,
        mode,
    }
}

fn create(edit: impl FnOnce(&mut Task), ports: &[TaskPort]) -> ContainerCreateBody {
    body(&fake::scope("/tasks"), &fake::task(5, edit), ports).unwrap()
}

#[test]
fn a_private_port_is_not_bound_on_the_host() {
    let bound = |private_ports| {
        let spec = |target, address| swarmlet_core::model::PortSpec {
            target,
            published: target,
            address,
            ..Default::default()
        };
        let edit = |task: &mut Task| {
            task.ports = vec![spec(80, None), spec(5432, Some([127, 0, 0, 1].into()))];
            task.private_ports = private_ports;
        };
        let ports = [80, 5432].map(|target| port(target, 20_000 + target, PortMode::Ingress));
        let host = create(edit, &ports).host_config.unwrap();
        let mut bound: Vec<String> = host.port_bindings.unwrap().into_keys().collect();
        bound.sort();
        bound
    };
    assert_eq!(bound(true), ["80/tcp"]);
    assert_eq!(bound(false), ["5432/tcp", "80/tcp"]);
}

#[test]
fn what_is_not_given_is_the_images() {
    let body = create(|_| {}, &[]);
    assert_eq!(body.image.as_deref(), Some("whoami"));
    assert_eq!(
        (body.hostname, body.user, body.entrypoint, body.cmd),
        (None, None, None, None)
    );
    assert_eq!(
        (body.working_dir, body.stop_signal, body.healthcheck),
        (None, None, None)
    );
    let host = body.host_config.unwrap();
    assert_eq!(
        (host.nano_cpus, host.memory, host.mounts, host.binds),
        (None, None, None, None)
    );
    assert_eq!(
        host.restart_policy.unwrap().name,
        Some(RestartPolicyNameEnum::NO)
    );
}

#[test]
fn ports_are_bound_where_they_belong() {
    let ports = [
        port(80, 20_001, PortMode::Ingress),
        port(81, 8081, PortMode::Host),
    ];
    let body = create(|_| {}, &ports);
    assert_eq!(
        body.exposed_ports,
        Some(vec!["80/tcp".to_owned(), "81/tcp".to_owned()])
    );
    let bindings = body.host_config.unwrap().port_bindings.unwrap();
    let bound = |key: &str| {
        let binding = bindings[key].as_ref().unwrap()[0].clone();
        (binding.host_ip.unwrap(), binding.host_port.unwrap())
    };
    assert_eq!(
        bound("80/tcp"),
        ("127.0.0.1".to_owned(), "20001".to_owned())
    );
    // Without an address the engine binds IPv4 and IPv6.
    assert_eq!(bound("81/tcp"), (String::new(), "8081".to_owned()));
    assert_eq!(
        body.labels.unwrap()[label::PORTS],
        "80/tcp=20001 81/tcp=8081@host"
    );
}

#[test]
fn the_agents_labels_win() {
    let labels = create(
        |task| {
            task.spec.containers[0].labels = BTreeMap::from([
                ("a".to_owned(), "b".to_owned()),
                (label::TASK.to_owned(), "forged".to_owned()),
            ]);
        },
        &[],
    )
    .labels
    .unwrap();
    assert_eq!(labels["a"], "b");
    assert_eq!(labels[label::TASK], "0000000000000000000000005");
    assert_eq!(labels[label::TASK_NAME], "ng.1");
}

#[test]
fn limits_mounts_and_checks_are_passed_on() {
    let body = create(
        |task| {
            task.spec.resources = ResourceRequirements {
                limits: Resources {
                    nano_cpus: 500_000_000,
                    memory_bytes: 64 << 20,
                    pids: 100,
                    ..Resources::default()
                },
                reservations: Resources {
                    nano_cpus: 0,
                    memory_bytes: 32 << 20,
                    generic: [("gpu".to_owned(), 2), ("disc".to_owned(), 1)].into(),
                    ..Resources::default()
                },
            };
            let names = vec!["a".to_owned(), "b".to_owned()];
            task.generic_names.insert("gpu".to_owned(), names);
            let container = &mut task.spec.containers[0];
            container.settings.hostname = Some("{{.Service.Name}}-{{.Task.Slot}}".to_owned());
            container.mounts = vec![Mount {
                kind: MountKind::Bind,
                source: "/srv/{{.Task.Slot}}".to_owned(),
                target: "/data".to_owned(),
                read_only: true,
                options: MountOptions::default(),
            }];
            container.health = Some(HealthCheck {
                test: HealthTest::Shell("true".to_owned()),
                timing: HealthTiming {
                    interval: Some(Duration::from_millis(1500)),
                    start_interval: Some(Duration::from_millis(250)),
                    retries: Some(2),
                    ..HealthTiming::default()
                },
            });
            container.settings.stop_grace_period = Some(Duration::from_millis(1500));
        },
        &[],
    );
    assert_eq!(body.hostname.as_deref(), Some("ng-1"));
    assert_eq!(body.stop_timeout, Some(2));
    let health = body.healthcheck.unwrap();
    assert_eq!(
        health.test,
        Some(vec!["CMD-SHELL".to_owned(), "true".to_owned()])
    );
    assert_eq!(
        (health.interval, health.start_interval, health.retries),
        (Some(1_500_000_000), Some(250_000_000), Some(2))
    );
    let host = body.host_config.unwrap();
    assert_eq!(
        (host.nano_cpus, host.memory),
        (Some(500_000_000), Some(64 << 20))
    );
    assert_eq!(host.memory_reservation, Some(32 << 20));
    let mount = host.mounts.unwrap().remove(0);
    assert_eq!(mount.source.as_deref(), Some("/srv/1"));
    assert_eq!(
        (mount.typ, mount.read_only),
        (Some(MountType::BIND), Some(true))
    );
}

#[test]
fn unknown_placeholders_are_rejected() {
    let task = fake::task(5, |task| {
        task.spec.containers[0].env = vec!["A={{.Nothing}}".to_owned()];
    });
    let error = body(&fake::scope("/tasks"), &task, &[]).unwrap_err();
    assert!(matches!(error, RuntimeError::Rejected(_)), "{error}");
}

#[test]
fn the_log_driver_is_the_engines_own_unless_one_is_named() {
    let config = |driver| {
        let body = create(|task| task.spec.log_driver = driver, &[]);
        body.host_config.unwrap().log_config
    };
    assert_eq!(config(None), None);
    let named = config(Some(LogDriver {
        name: "local".to_owned(),
        options: BTreeMap::from([("max-size".to_owned(), "1m".to_owned())]),
    }));
    let named = named.unwrap();
    assert_eq!(named.typ.as_deref(), Some("local"));
    assert_eq!(named.config.unwrap()["max-size"], "1m");
}

#[test]
fn a_limit_below_a_hundredth_is_a_quota() {
    let body = create(|task| task.spec.resources.limits.nano_cpus = 4_000_000, &[]);
    let host = body.host_config.unwrap();
    let limit = (host.nano_cpus, host.cpu_quota, host.cpu_period);
    assert_eq!(limit, (None, Some(4000), Some(1_000_000)));
}

#[test]
fn a_limit_is_capped_at_the_machine() {
    let capped = |limit: u64, machine: u64| {
        let resources = |task: &mut Task| task.spec.resources.limits.nano_cpus = limit;
        let mut body = create(resources, &[]);
        cap_cpus(&mut body, machine);
        body.host_config.unwrap().nano_cpus
    };
    assert_eq!(capped(4_000_000_000, 2_000_000_000), Some(2_000_000_000));
    assert_eq!(capped(1_000_000_000, 2_000_000_000), Some(1_000_000_000));
    assert_eq!(
        capped(4_000_000_000, 0),
        Some(4_000_000_000),
        "not known yet"
    );
    assert_eq!(capped(0, 2_000_000_000), None);
}

#[test]
fn the_engine_publishes_no_port_in_the_hosts_network() {
    let attached = |name: &str| {
        let attachment = Attachment {
            network: name.to_owned(),
            aliases: Vec::new(),
        };
        let ports = [port(80, 80, PortMode::Host)];
        let body = create(|task| task.spec.networks = vec![attachment], &ports);
        assert_eq!(body.labels.unwrap()[label::PORTS], "80/tcp=80@host");
        let host = body.host_config.unwrap();
        (host.network_mode, host.port_bindings.is_some())
    };
    assert_eq!(attached("host"), (Some("host".to_owned()), false));
    assert_eq!(attached("bridge"), (Some("bridge".to_owned()), true));
}

#[test]
fn engine_options_are_passed_on() {
    let edit = |task: &mut Task| {
        let options = &mut task.spec.containers[0].engine;
        options.cap_add = vec!["CAP_KILL".to_owned()];
        options.settings.tty = Some(true);
    };
    let body = create(edit, &[]);
    assert_eq!((body.tty, body.open_stdin), (Some(true), None));
    let host = body.host_config.unwrap();
    assert_eq!(host.cap_add, Some(vec!["CAP_KILL".to_owned()]));
}

#[test]
fn placeholders_in_options_of_mounts_are_replaced() {
    let device = ("device".to_owned(), ":/export/{{.Task.Slot}}".to_owned());
    let edit = |task: &mut Task| {
        let mut mount = Mount {
            kind: MountKind::Volume,
            source: "data".to_owned(),
            target: "/data".to_owned(),
            read_only: false,
            options: MountOptions::default(),
        };
        mount.options.volume.driver.options.extend([device]);
        task.spec.containers[0].mounts = vec![mount];
    };
    let mount = create(edit, &[])
        .host_config
        .unwrap()
        .mounts
        .unwrap()
        .remove(0);
    let driver = mount.volume_options.unwrap().driver_config.unwrap();
    assert_eq!(driver.options.unwrap()["device"], ":/export/1");
}
