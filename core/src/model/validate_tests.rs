use super::*;
use crate::model::{LbPolicy, MountOptions, ProxyProtocol, ServiceMode};

fn spec(edit: impl FnOnce(&mut ServiceSpec)) -> ServiceSpec {
    let container = ContainerSpec {
        image: "whoami".to_owned(),
        ..ContainerSpec::default()
    };
    let mut spec = ServiceSpec {
        name: "ng".to_owned(),
        mode: ServiceMode::Replicated { replicas: 1 },
        task: TaskSpec {
            containers: vec![container],
            ..TaskSpec::default()
        }
        .into(),
        ..ServiceSpec::default()
    };
    edit(&mut spec);
    spec
}

fn port(published: u16, target: u16, protocol: Protocol, mode: PortMode) -> PortSpec {
    PortSpec {
        target,
        published,
        protocol,
        mode,
        proxy_protocol: None,
        options: Default::default(),
        address: None,
    }
}

#[track_caller]
fn check(edit: impl FnOnce(&mut ServiceSpec), expected: Result<(), &str>) {
    let found = spec(edit).validate().map_err(|error| error.to_string());
    assert_eq!(found, expected.map_err(str::to_owned));
}

#[test]
fn a_plain_service_is_valid() {
    check(|_| {}, Ok(()));
    check(
        |spec| spec.ports = vec![port(80, 80, Protocol::Tcp, PortMode::Ingress)],
        Ok(()),
    );
    check(
        |spec| {
            spec.ports = vec![
                port(53, 53, Protocol::Tcp, PortMode::Host),
                port(53, 53, Protocol::Udp, PortMode::Host),
            ];
        },
        Ok(()),
    );
}

#[test]
fn names_are_dns_labels() {
    for bad in ["", "-a", "a-", "a b", "a.b", &"a".repeat(64)] {
        let error = spec(|spec| spec.name = bad.to_owned())
            .validate()
            .unwrap_err();
        assert!(
            error
                .0
                .starts_with(&format!("invalid service name {bad:?}")),
            "{error}"
        );
    }
}

#[test]
fn ports_must_be_servable() {
    check(
        |spec| spec.ports = vec![port(80, 0, Protocol::Tcp, PortMode::Ingress)],
        Err("invalid target port 0: expected 1 to 65535"),
    );
    check(
        |spec| spec.ports = vec![port(53, 53, Protocol::Udp, PortMode::Ingress)],
        Ok(()),
    );
    let with_proxy = PortSpec {
        proxy_protocol: Some(ProxyProtocol::V2),
        ..port(53, 53, Protocol::Udp, PortMode::Ingress)
    };
    check(
        |spec| spec.ports = vec![with_proxy],
        Err(
            "port 53:53/udp cannot use TLS or the PROXY protocol, which need TCP: remove the option",
        ),
    );
    for own in [2374, 2377, 2378] {
        for mode in [PortMode::Ingress, PortMode::Host] {
            let refusal = format!(
                "port {own} cannot be published: swarmlet itself uses the ports 2374, 2377 and \
                 2378 on every node: choose another published port"
            );
            let ports = |protocol| vec![port(own, 80, protocol, mode)];
            check(|spec| spec.ports = ports(Protocol::Tcp), Err(&refusal));
        }
        let udp = port(own, 80, Protocol::Udp, PortMode::Host);
        check(|spec| spec.ports = vec![udp], Ok(()));
    }
    let told = |mode| PortSpec {
        proxy_protocol: Some(ProxyProtocol::V2),
        ..port(80, 80, Protocol::Tcp, mode)
    };
    check(|spec| spec.ports = vec![told(PortMode::Ingress)], Ok(()));
    check(
        |spec| spec.ports = vec![told(PortMode::Host)],
        Err(
            "port 80:80 cannot use the PROXY protocol with mode=host, which bypasses the balancer: \
             use mode=ingress",
        ),
    );
    check(
        |spec| {
            spec.lb.prefer_local = Some(true);
            spec.lb.policy = Some(LbPolicy::LeastConn);
        },
        Ok(()),
    );
    check(
        |spec| {
            spec.lb.prefer_local = Some(true);
            spec.lb.policy = Some(LbPolicy::SourceHash);
        },
        Err(
            "the policy source-hash cannot prefer local tasks, because every node sends a client \
             to the same task: choose round-robin or least-conn",
        ),
    );
    check(
        |spec| (spec.lb.prefer_zone, spec.lb.policy) = (Some(true), Some(LbPolicy::SourceHash)),
        Err(
            "the policy source-hash cannot prefer a zone, because every node sends a client to the same task: \
             choose round-robin or least-conn, or set --lb-prefer-zone=false (in Compose: x-lb-prefer-zone)",
        ),
    );
    check(
        |spec| {
            spec.ports = vec![
                port(80, 80, Protocol::Tcp, PortMode::Ingress),
                port(80, 81, Protocol::Tcp, PortMode::Ingress),
            ];
        },
        Err("port 80/tcp is published twice"),
    );
}

#[test]
fn what_a_task_runs_is_checked() {
    check(
        |spec| spec.task.containers.clear(),
        Err("a task needs a container"),
    );
    check(
        |spec| spec.task.containers[0].image = "who ami".to_owned(),
        Err("invalid image reference \"who ami\""),
    );
    for entry in ["=x", "", "A=\0"] {
        let text = format!("invalid environment variable {entry:?}: expected NAME=VALUE");
        check(
            |spec| spec.task.containers[0].env = vec![entry.to_owned()],
            Err(&text),
        );
    }
    check(
        |spec| spec.task.resources.limits.memory_bytes = 1024,
        Err("memory limit of 1024 bytes is too small: at least 6MiB"),
    );
    let mount = |kind, source: &str, target: &str| Mount {
        kind,
        source: source.to_owned(),
        target: target.to_owned(),
        read_only: false,
        options: MountOptions::default(),
    };
    check(
        |spec| {
            spec.task.containers[0].mounts = vec![
                mount(MountKind::Bind, "/data", "/data"),
                mount(MountKind::Tmpfs, "", "/tmp"),
            ];
        },
        Ok(()),
    );
    check(
        |spec| spec.task.containers[0].mounts = vec![mount(MountKind::Bind, "data", "/data")],
        Err("invalid bind source \"data\": expected an absolute path"),
    );
    check(
        |spec| spec.task.containers[0].mounts = vec![mount(MountKind::Tmpfs, "data", "/data")],
        Err("a tmpfs mount has no source, but \"data\" was given"),
    );
    check(
        |spec| spec.task.containers[0].mounts = vec![mount(MountKind::Volume, "data", "data")],
        Err("invalid mount target \"data\": expected an absolute path"),
    );
}

#[test]
fn a_task_reserves_no_more_than_its_limit() {
    let resources = |limits: (u64, u64), reservations: (u64, u64)| {
        move |spec: &mut ServiceSpec| {
            let resources = &mut spec.task.resources;
            (resources.limits.nano_cpus, resources.limits.memory_bytes) = limits;
            let reserved = &mut resources.reservations;
            (reserved.nano_cpus, reserved.memory_bytes) = reservations;
        }
    };
    const CPU: u64 = 1_000_000_000;
    check(resources((CPU, 6 << 20), (CPU, 6 << 20)), Ok(()));
    check(resources((0, 0), (CPU, 6 << 20)), Ok(()));
    check(
        resources((CPU, 0), (CPU + 1, 0)),
        Err("the CPU reservation is larger than the limit"),
    );
    check(
        resources((0, 6 << 20), (0, 7 << 20)),
        Err("the memory reservation is larger than the limit"),
    );
}

#[test]
fn generic_resources_have_a_name_and_an_amount() {
    let reserves = |kind: &str, amount| {
        let generic = BTreeMap::from([(kind.to_owned(), amount)]);
        |spec: &mut ServiceSpec| spec.task.resources.reservations.generic = generic
    };
    check(reserves("nvidia.com/gpu_a-1", 1), Ok(()));
    for kind in ["", "a gpu"] {
        let refusal = format!(
            "invalid generic resource {kind:?}: expected letters, digits, '-', '_', '.' or '/'"
        );
        check(reserves(kind, 1), Err(&refusal));
    }
    check(
        reserves("gpu", 0),
        Err("invalid generic resource gpu=0: expected at least 1"),
    );
}

#[test]
fn numbers_have_limits() {
    check(
        |spec| spec.mode = ServiceMode::Replicated { replicas: 100_000 },
        Ok(()),
    );
    check(
        |spec| spec.mode = ServiceMode::Replicated { replicas: 100_001 },
        Err("100001 replicas are too many: a service has at most 100000"),
    );
    check(
        |spec| {
            spec.task.containers[0].settings.stop_grace_period =
                Some(Duration::from_secs(400 * 24 * 3600))
        },
        Err("stop grace period of 34560000s is too long: at most a year"),
    );
}

#[test]
fn updates_that_could_never_move_are_refused() {
    let bounds = |replicas, min, max| {
        move |spec: &mut ServiceSpec| {
            spec.mode = ServiceMode::Replicated { replicas };
            spec.update.min_healthy_percent = min;
            spec.update.max_percent = max;
        }
    };
    check(bounds(2, Some(50), Some(200)), Ok(()));
    check(bounds(5, Some(20), Some(100)), Ok(()));
    check(bounds(0, Some(100), Some(100)), Ok(()));
    check(bounds(2, Some(100), None), Ok(()));
    check(
        bounds(2, Some(75), Some(100)),
        Err(
            "the update could never make progress: of 2 tasks at least 2 must stay healthy and at \
             most 2 may run, so that no task can be stopped or added: lower the min healthy \
             percent, or raise the max percent",
        ),
    );
    check(
        bounds(2, Some(101), None),
        Err("update min healthy percent of 101 cannot be met: at most 100"),
    );
    check(
        bounds(2, None, Some(99)),
        Err("invalid update max percent 99: expected 100 to 1000"),
    );
    check(
        |spec| spec.rollback.failure_action = Some(FailureAction::Rollback),
        Err("invalid rollback failure action rollback: expected pause or continue"),
    );
}

#[test]
fn a_check_needs_a_published_port_and_sane_numbers() {
    let asks = |probe: Probe, edit: fn(&mut Check)| {
        move |spec: &mut ServiceSpec| {
            spec.ports = vec![
                port(53, 53, Protocol::Udp, PortMode::Host),
                port(80, 8080, Protocol::Tcp, PortMode::Ingress),
            ];
            let mut check = Check::from(probe);
            edit(&mut check);
            spec.task.containers[0].check = Some(check);
        }
    };
    let tcp = |port| Probe::Tcp { port };
    check(asks(tcp(None), |_| {}), Ok(()));
    check(asks(tcp(Some(8080)), |_| {}), Ok(()));
    check(
        asks(tcp(None), |check| {
            check.timing.timeout = Some(Duration::from_millis(100))
        }),
        Ok(()),
    );
    check(
        asks(tcp(Some(53)), |_| {}),
        Err(
            "the check tcp 53 uses port 53, which is not published: publish it with --publish \
             (mode=host is enough), or check a published port",
        ),
    );
    check(
        |spec| {
            asks(Probe::http("/up").unwrap(), |_| {})(spec);
            spec.ports.clear();
        },
        Err("the check http /up has no port to connect to: publish a TCP port with --publish"),
    );
    check(
        asks(tcp(None), |check| check.timing.rise = Some(0)),
        Err("invalid check rise 0: expected 1 to 100"),
    );
    check(
        asks(tcp(None), |check| {
            check.timing.timeout = Some(Duration::ZERO)
        }),
        Err("check timeout of 0ns is too short: at least 100ms"),
    );
    let path = "/a b".to_owned();
    check(
        asks(Probe::Http { port: None, path }, |_| {}),
        Err(
            "invalid health check path \"/a b\": expected /PATH or PORT/PATH, such as /healthz or 8080/healthz",
        ),
    );
}

#[test]
fn jobs_are_not_updated_and_not_restarted_for_ever() {
    let job = |condition, edit: fn(&mut ServiceSpec)| {
        move |spec: &mut ServiceSpec| {
            spec.mode = ServiceMode::ReplicatedJob {
                max_concurrent: 1,
                total_completions: 3,
            };
            spec.task.restart.condition = Some(condition);
            edit(spec);
        }
    };
    check(job(RestartCondition::OnFailure, |_| {}), Ok(()));
    check(job(RestartCondition::None, |_| {}), Ok(()));
    check(
        job(RestartCondition::Any, |_| {}),
        Err(
            "restart condition any is not supported for jobs: a task that has completed is not \
             started again; use on-failure or none",
        ),
    );
    let refused = "update and rollback configuration is not supported for jobs";
    check(
        job(RestartCondition::None, |spec| {
            spec.update.parallelism = Some(2)
        }),
        Err(refused),
    );
    check(
        job(RestartCondition::None, |spec| {
            spec.mode = ServiceMode::GlobalJob {};
            spec.rollback.delay = Some(Duration::from_secs(1));
        }),
        Err(refused),
    );
}

#[test]
fn global_updates_that_could_never_move_are_refused() {
    let percents = |min, max| {
        move |spec: &mut ServiceSpec| {
            spec.mode = ServiceMode::Global {};
            spec.update.min_healthy_percent = min;
            spec.update.max_percent = max;
        }
    };
    check(percents(None, None), Ok(()));
    check(percents(Some(0), Some(100)), Ok(()));
    check(percents(Some(99), None), Ok(()));
    check(percents(Some(100), Some(200)), Ok(()));
    check(
        |spec| {
            spec.mode = ServiceMode::GlobalJob {};
            spec.task.restart.condition = Some(RestartCondition::None);
            spec.task.placement.max_replicas = 2;
        },
        Err("replicas-max-per-node can only be used with replicated or replicated-job mode"),
    );
    for max in [None, Some(100)] {
        check(
            percents(Some(100), max),
            Err(
                "the update could never make progress: the task of each node must stay healthy, and \
                 no second task may be started on the node: lower the min healthy percent, or raise \
                 the max percent",
            ),
        );
    }
}

#[test]
fn placement_preferences_are_few_and_different() {
    let spread = |labels: std::ops::Range<u8>| {
        move |spec: &mut ServiceSpec| {
            let labels = labels.map(|label| format!("spread=node.labels.l{label}"));
            spec.task.placement.preferences = labels.map(|text| text.parse().unwrap()).collect();
        }
    };
    check(spread(0..8), Ok(()));
    check(
        spread(0..9),
        Err("9 placement preferences are too many: at most 8"),
    );
    check(
        |spec| {
            let zone = "spread=node.labels.zone".parse().unwrap();
            spec.task.placement.preferences = vec![zone; 2];
        },
        Err("placement preference spread=node.labels.zone is given twice"),
    );
}

#[test]
fn networks_do_not_have_the_names_of_the_engines() {
    let network = |name: &str| NetworkSpec {
        name: name.to_owned(),
        ..NetworkSpec::default()
    };
    assert_eq!(network("hosts").validate(), Ok(()));
    for name in ["bridge", "host", "none"] {
        let error = network(name).validate().unwrap_err();
        assert!(error.0.contains("choose another name"), "{error}");
    }
}

#[test]
fn a_subnet_has_room_and_leaves_room() {
    let validate = |subnet: &str| {
        let spec = NetworkSpec {
            name: "back".to_owned(),
            subnet: Some(subnet.parse().unwrap()),
            ..NetworkSpec::default()
        };
        spec.validate().is_ok()
    };
    for subnet in ["10.0.0.0/12", "10.5.0.0/28"] {
        assert!(validate(subnet), "{subnet}");
    }
    for subnet in ["10.0.0.0/11", "10.5.0.0/29", "fd00::/16"] {
        assert!(!validate(subnet), "{subnet}");
    }
}

#[test]
fn a_port_has_no_address_but_that_of_the_loopback_interface() {
    let at = |address: &str| {
        let address = Some(address.parse().unwrap());
        let port = PortSpec {
            address,
            ..port(80, 80, Protocol::Tcp, PortMode::Ingress)
        };
        spec(|spec| spec.ports = vec![port]).validate()
    };
    assert_eq!(at("127.0.0.1"), Ok(()));
    let error = at("10.0.0.1").unwrap_err();
    assert!(error.0.contains("expected a loopback address"), "{error}");
}

#[test]
fn a_service_is_in_a_network_once() {
    let back = || Attachment {
        network: "back".to_owned(),
        aliases: Vec::new(),
    };
    check(|spec| spec.task.networks = vec![back()], Ok(()));
    check(
        |spec| spec.task.networks = vec![back(), back()],
        Err("network back is given twice"),
    );
    let with_alias = |alias: &str| Attachment {
        aliases: vec![alias.to_owned()],
        ..back()
    };
    check(
        |spec| spec.task.networks = vec![with_alias("db.example")],
        Ok(()),
    );
    check(
        |spec| spec.task.networks = vec![with_alias("d b")],
        Err("invalid alias \"d b\" in network back: expected a host name, as in db or db.example"),
    );
}
