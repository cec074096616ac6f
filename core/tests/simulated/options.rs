//! The options of services in scenarios.
//!
//! ```text
//! replicas=N mode=replicated|global|replicated-job|global-job max-concurrent=N
//! restart=any|on-failure|none restart-delay=SECONDSs max-attempts=N window=SECONDSs
//! port=80:80 host-port=53:53 cpus=N constraint=KEY==VALUE drain=SECONDSs
//! pref=ATTRIBUTE max-per-node=N generic=KIND:N platform=OS/ARCH strategy=spread|binpack
//! route=PATH                         replaces all ports by this route on port 80
//! after=SERVICE:started|healthy|completed
//! volume=NAME:PATH
//! image=IMAGE made-for=OS/ARCH[,OS/ARCH…]
//! behaves=healthy|missing|never-healthy|crash=SECONDSs|exit=SECONDSs|fails-first=SECONDSs force
//! does|step|sidecar=BEHAVIOUR        as `behaves`, or `errors`, but part of the specification
//! canary=PERCENT% blue-green bake=SECONDSs manual autoscale on=NODE backup=VOLUME
//! every-minute queue skip-missed time-limit=SECONDSs
//! [rollback-] parallelism=N delay=SECONDSs monitor=SECONDSs ratio=R deadline=SECONDSs
//!             action=pause|continue|rollback order=stop-first|start-first
//!             min-healthy=PERCENT max=PERCENT
//! ```

use std::time::Duration;

use swarmlet_core::fixtures;
use swarmlet_core::model::{
    Autoscale, BACKUP_LABEL, Concurrency, Condition, ContainerSpec, Dependency, FailureAction,
    MissedFires, ModeKind, MountKind, Node, OneOffCommand, Platform, PortMode, PortSpec,
    Preference, Promotion, Protocol, RestartCondition, RouteOption, ServiceMode, ServiceSpec,
    Sidecar, Strategy, UpdateConfig, UpdateOrder, UpdateStrategy,
};

use crate::agent::Behaviour;
use crate::simulation::Simulation;

pub(crate) fn seconds(text: &str) -> Duration {
    let number: f64 = text.strip_suffix('s').unwrap().parse().unwrap();
    Duration::from_secs_f64(number)
}

pub(crate) fn behave(simulation: &mut Simulation, name: &str, text: &str) {
    let behaviour = Behaviour::parse(text);
    simulation.behaviours.insert(name.to_owned(), behaviour);
}

pub(crate) fn service(simulation: &mut Simulation, name: &str, options: &[&str]) -> ServiceSpec {
    let mut spec = fixtures::spec(name);
    for option in options {
        set(simulation, &mut spec, option);
    }
    spec.validate().unwrap();
    spec
}

/// Sets what one option says.
pub(crate) fn set(simulation: &mut Simulation, spec: &mut ServiceSpec, option: &str) {
    let (key, value) = option.split_once('=').unwrap_or((option, ""));
    if let Some(key) = key.strip_prefix("rollback-") {
        return set_update(&mut spec.rollback, key, value);
    }
    match key {
        "replicas" => spec.mode = spec.mode.scaled(value.parse().unwrap()).unwrap(),
        "mode" => set_mode(spec, value.parse().unwrap()),
        "max-concurrent" => {
            let total = spec.mode.replicas().unwrap();
            spec.mode = ServiceMode::ReplicatedJob {
                max_concurrent: value.parse().unwrap(),
                total_completions: total,
            };
        }
        "restart" => {
            spec.task.restart.condition = Some(match value {
                "any" => RestartCondition::Any,
                "on-failure" => RestartCondition::OnFailure,
                "none" => RestartCondition::None,
                _ => panic!("what is {value:?}?"),
            });
        }
        "restart-delay" => spec.task.restart.delay = Some(seconds(value)),
        "max-attempts" => spec.task.restart.max_attempts = Some(value.parse().unwrap()),
        "window" => spec.task.restart.window = Some(seconds(value)),
        "port" => spec.ports.push(port(value, PortMode::Ingress)),
        "host-port" => spec.ports.push(port(value, PortMode::Host)),
        "cpus" => {
            let cpus: u64 = value.parse().unwrap();
            spec.task.resources.reservations.nano_cpus = cpus * 1_000_000_000;
        }
        "constraint" => spec.task.placement.constraints.push(value.parse().unwrap()),
        "pref" => {
            let preference = Preference::spread(value).unwrap();
            spec.task.placement.preferences.push(preference);
        }
        "max-per-node" => spec.task.placement.max_replicas = value.parse().unwrap(),
        "generic" => {
            let (kind, amount) = value.split_once(':').unwrap();
            let generic = &mut spec.task.resources.reservations.generic;
            generic.insert(kind.to_owned(), amount.parse().unwrap());
        }
        "platform" => {
            spec.task.placement.platforms.push(platform(value));
        }
        "made-for" => {
            spec.task.containers[0].platforms = value.split(',').map(platform).collect();
        }
        "strategy" => {
            spec.task.placement.strategy = Some(match value {
                "spread" => Strategy::Spread,
                "binpack" => Strategy::Binpack,
                _ => panic!("what is {value:?}?"),
            });
        }
        "volume" => {
            let (name, path) = value.split_once(':').unwrap();
            let mut volume = fixtures::volume(name);
            path.clone_into(&mut volume.target);
            spec.task.containers[0].mounts.push(volume);
        }
        "shared" => {
            let mut path = fixtures::volume(value);
            (path.kind, path.target) = (MountKind::Bind, "/shared".to_owned());
            spec.task.containers[0].mounts.push(path);
        }
        "after" => spec.depends_on.push(dependency(value)),
        "drain" => spec.lb.drain_timeout = Some(seconds(value)),
        "image" => value.clone_into(&mut spec.task.containers[0].image),
        "behaves" => behave(simulation, &spec.name, value),
        "force" => spec.task.force_update += 1,
        _ => set_feature(spec, key, value),
    }
}

fn set_feature(spec: &mut ServiceSpec, key: &str, value: &str) {
    let args = vec![value.to_owned()];
    match key {
        "primary" => {
            (spec.primary.http, spec.primary.port) = (Some("/primary".to_owned()), Some(8008));
            spec.mode = ServiceMode::Replicated { replicas: 3 };
            spec.task.containers[0].mounts = vec![fixtures::volume("db-{{.Task.Slot}}")];
            spec.ports = vec![port("5432:5432", PortMode::Ingress)];
        }
        "does" => spec.task.containers[0].args = args,
        "step" => spec.pre_start.push(OneOffCommand {
            args,
            ..OneOffCommand::default()
        }),
        "sidecar" => {
            let name = format!("{}-sidecar-{}", spec.name, spec.task.containers.len());
            spec.task.containers.push(ContainerSpec {
                image: "proxy".to_owned(),
                args,
                sidecar: Some(Sidecar {
                    name,
                    ..Sidecar::default()
                }),
                ..ContainerSpec::default()
            });
        }
        "route" => {
            let mut port = port("80:80", PortMode::Ingress);
            value.clone_into(&mut port.options.route.get_or_insert_default().path);
            spec.ports = vec![port];
        }
        "allow" => {
            for port in &mut spec.ports {
                RouteOption::ALLOW
                    .set(&mut port.options.route, value)
                    .unwrap();
            }
        }
        "canary" => spec.release.canary = Some(value.parse().unwrap()),
        "blue-green" => spec.release.strategy = Some(UpdateStrategy::BlueGreen),
        "bake" => spec.release.bake = Some(seconds(value)),
        "manual" => spec.release.promote = Some(Promotion::Manual),
        "autoscale" => {
            spec.autoscale = Some(Autoscale {
                min: 1,
                max: 4,
                cpu_percent: None,
            })
        }
        "on" => {
            spec.task.placement.constraints =
                vec![format!("node.hostname=={value}").parse().unwrap()]
        }
        "backup" => spec
            .labels
            .extend([(format!("{BACKUP_LABEL}{value}"), "files".to_owned())]),
        "every-minute" => {
            spec.mode = ModeKind::ReplicatedJob.initial();
            spec.triggers.schedule = Some("* * * * *".to_owned());
        }
        "queue" => spec.triggers.concurrency = Some(Concurrency::Queue),
        "skip-missed" => spec.triggers.missed_fires = Some(MissedFires::Skip),
        "time-limit" => spec.triggers.timeout = Some(seconds(value)),
        _ => set_update(&mut spec.update, key, value),
    }
}

fn dependency(text: &str) -> Dependency {
    let (service, condition) = text.split_once(':').unwrap();
    Dependency {
        service: service.to_owned(),
        condition: match condition {
            "started" => Condition::Started,
            "healthy" => Condition::Healthy,
            "completed" => Condition::Completed,
            _ => panic!("what is {condition:?}?"),
        },
    }
}

fn platform(text: &str) -> Platform {
    let (os, arch) = text.split_once('/').unwrap();
    Platform {
        os: os.to_owned(),
        arch: arch.to_owned(),
    }
}

/// What a word says of a new node.
pub(crate) fn describe(node: &mut Node, word: &str) {
    if let Some((key, value)) = word.split_once('=') {
        if key == "arch" {
            value.clone_into(&mut node.description.platform.arch);
        } else {
            node.spec.labels.insert(key.to_owned(), value.to_owned());
        }
        return;
    }
    let (kind, value) = word.split_once(':').unwrap();
    let amount = value.parse().unwrap_or_else(|_| {
        let names: Vec<String> = value.split(',').map(str::to_owned).collect();
        let amount = names.len() as u64;
        node.description
            .generic_names
            .insert(kind.to_owned(), names);
        amount
    });
    let generic = &mut node.description.resources.generic;
    generic.insert(kind.to_owned(), amount);
}

/// As the command line does: jobs are restarted after failures only, unless told otherwise.
fn set_mode(spec: &mut ServiceSpec, kind: ModeKind) {
    spec.mode = kind.initial();
    if spec.mode.is_job() {
        spec.task.restart.condition = Some(RestartCondition::OnFailure);
    }
}

fn set_update(config: &mut UpdateConfig, key: &str, value: &str) {
    match key {
        "parallelism" => config.parallelism = Some(value.parse().unwrap()),
        "delay" => config.delay = Some(seconds(value)),
        "monitor" => config.monitor = Some(seconds(value)),
        "ratio" => config.max_failure_ratio = Some(value.parse().unwrap()),
        "action" => {
            config.failure_action = Some(match value {
                "pause" => FailureAction::Pause,
                "continue" => FailureAction::Continue,
                "rollback" => FailureAction::Rollback,
                _ => panic!("what is {value:?}?"),
            });
        }
        "order" => {
            config.order = Some(match value {
                "stop-first" => UpdateOrder::StopFirst,
                "start-first" => UpdateOrder::StartFirst,
                _ => panic!("what is {value:?}?"),
            });
        }
        "min-healthy" => config.min_healthy_percent = Some(value.parse().unwrap()),
        "max" => config.max_percent = Some(value.parse().unwrap()),
        "deadline" => config.progress_deadline = Some(seconds(value)),
        _ => panic!("what is {key:?}?"),
    }
}

fn port(text: &str, mode: PortMode) -> PortSpec {
    let (published, target) = text.split_once(':').unwrap();
    PortSpec {
        target: target.parse().unwrap(),
        published: published.parse().unwrap(),
        protocol: Protocol::Tcp,
        mode,
        proxy_protocol: None,
        options: Default::default(),
        address: None,
    }
}
