//! From canonical JSON to the model. The control API validates the result.

use std::collections::BTreeMap;

use serde_json::Value;
use swarmlet_core::model::{
    Attachment, BindOptions, ContainerSpec, DnsConfig, EndpointMode, EngineOptions, ExtraHost,
    FileId, FileReference, HealthCheck, HealthTest, LogDriver, Mount, MountKind, MountOptions,
    Network, Placement, Platform, PortMode, PortSpec, Preference, Protocol, ResourceRequirements,
    Resources, RestartCondition, ServiceMode, ServiceSpec, TaskSpec, TmpfsOptions, Ulimit,
    VolumeDriver, VolumeOptions,
};

use super::{find_network, privileges, settings};
use crate::error::{ApiError, Result};
use crate::json::Checked;

/// The result is in its normal form.
pub(super) fn service(json: &Value, networks: &[Network]) -> Result<ServiceSpec> {
    let (template, endpoint, mode) = (
        &json["TaskTemplate"],
        &json["EndpointSpec"],
        mode(&json["Mode"])?,
    );
    let attachment = |json: &Value| {
        let (_, name) = find_network(networks, json["Target"].text())?;
        Ok(Attachment {
            network: name.to_owned(),
            aliases: json["Aliases"].strings(),
        })
    };
    let task = TaskSpec {
        containers: vec![container(&template["ContainerSpec"])?],
        resources: ResourceRequirements {
            limits: resources(&template["Resources"]["Limits"])?,
            reservations: resources(&template["Resources"]["Reservations"])?,
        },
        placement: placement(&template["Placement"])?,
        force_update: template["ForceUpdate"].number(),
        // The leader sets them.
        defaults: 0,
        log_driver: template.get("LogDriver").map(|json| LogDriver {
            name: json["Name"]
                .as_str()
                .unwrap_or(LogDriver::DEFAULT)
                .to_owned(),
            options: json["Options"].labels(),
        }),
        networks: each(
            template.get("Networks").unwrap_or(&json["Networks"]),
            attachment,
        )?,
        ..TaskSpec::default()
    };
    let mut spec = ServiceSpec {
        name: json["Name"].string(),
        labels: json["Labels"].labels(),
        mode,
        task: task.into(),
        ports: endpoint["Ports"].items().map(port).collect(),
        ..ServiceSpec::default()
    };
    settings::decode(json, &mut spec);
    // Docker adds this mode to every service with ports.
    spec.lb
        .endpoint_mode
        .take_if(|mode| *mode == EndpointMode::Vip);
    // Docker never restarts a task of a job that has completed.
    if mode.is_job() && spec.task.restart.condition == Some(RestartCondition::Any) {
        spec.task.restart.condition = Some(RestartCondition::OnFailure);
    }
    spec.normalize();
    Ok(spec)
}

pub(super) fn mode(json: &Value) -> Result<ServiceMode> {
    let modes: Vec<_> = json
        .as_object()
        .into_iter()
        .flatten()
        .map(|(name, numbers)| (name.as_str(), numbers))
        .collect();
    Ok(match modes[..] {
        [] => ServiceMode::default(),
        [("Replicated", numbers)] => ServiceMode::Replicated {
            replicas: numbers["Replicas"].given().unwrap_or(1),
        },
        [("ReplicatedJob", numbers)] => {
            let max_concurrent = numbers["MaxConcurrent"].given().unwrap_or(1);
            ServiceMode::ReplicatedJob {
                max_concurrent,
                total_completions: numbers["TotalCompletions"]
                    .given()
                    .unwrap_or(max_concurrent),
            }
        }
        [("Global", _)] => ServiceMode::Global {},
        [("GlobalJob", _)] => ServiceMode::GlobalJob {},
        _ => return Err(ApiError::invalid("must specify only one service mode")),
    })
}

fn port(json: &Value) -> PortSpec {
    PortSpec {
        target: json["TargetPort"].number(),
        published: json["PublishedPort"].number(),
        protocol: if json["Protocol"] == "udp" {
            Protocol::Udp
        } else {
            Protocol::Tcp
        },
        mode: if json["PublishMode"] == "host" {
            PortMode::Host
        } else {
            PortMode::Ingress
        },
        ..PortSpec::default()
    }
}

fn resources(json: &Value) -> Result<Resources> {
    let mut generic = BTreeMap::new();
    for one in json["GenericResources"]
        .items()
        .map(|one| &one["DiscreteResourceSpec"])
    {
        if generic
            .insert(one["Kind"].string(), one["Value"].number())
            .is_some()
        {
            return Err(ApiError::invalid(format!(
                "the generic resource {} is given twice",
                one["Kind"]
            )));
        }
    }
    Ok(Resources {
        nano_cpus: json["NanoCPUs"].number(),
        memory_bytes: json["MemoryBytes"].number(),
        pids: json["Pids"].number(),
        generic,
    })
}

fn placement(json: &Value) -> Result<Placement> {
    let platform = |json: &Value| Platform {
        os: json["OS"].string(),
        arch: json["Architecture"].string(),
    };
    Ok(Placement {
        constraints: each(&json["Constraints"], |one| {
            one.text().parse().map_err(ApiError::invalid)
        })?,
        preferences: json["Preferences"]
            .items()
            .filter_map(|one| Preference::spread(one["Spread"]["SpreadDescriptor"].text()))
            .collect(),
        max_replicas: json["MaxReplicas"].number(),
        platforms: json["Platforms"].items().map(platform).collect(),
        strategy: None,
    })
}

fn container(json: &Value) -> Result<ContainerSpec> {
    Ok(ContainerSpec {
        image: json["Image"].string(),
        entrypoint: json["Command"].strings(),
        args: json["Args"].strings(),
        env: json["Env"].strings(),
        labels: json["Labels"].labels(),
        mounts: json["Mounts"].items().map(mount).collect(),
        secrets: each(&json["Secrets"], |one| file(one, "Secret"))?,
        configs: each(&json["Configs"], |one| file(one, "Config"))?,
        health: json.get("Healthcheck").map(health).transpose()?,
        engine: engine(json)?,
        ..ContainerSpec::default()
    })
}

fn engine(json: &Value) -> Result<EngineOptions> {
    let dns = &json["DNSConfig"];
    let server = |one: &Value| {
        one.text().parse().map_err(|_| {
            ApiError::invalid(format!("invalid name server {one}: expected an IP address"))
        })
    };
    let ulimit = |one: &Value| Ulimit {
        name: one["Name"].string(),
        hard: one["Hard"].number(),
        soft: one["Soft"].number(),
    };
    Ok(EngineOptions {
        cap_add: json["CapabilityAdd"].strings(),
        cap_drop: json["CapabilityDrop"].strings(),
        groups: json["Groups"].strings(),
        dns: DnsConfig {
            nameservers: each(&dns["Nameservers"], server)?,
            search: dns["Search"].strings(),
            options: dns["Options"].strings(),
        },
        hosts: each(&json["Hosts"], hosts)?.concat(),
        security: privileges::decode(&json["Privileges"])?,
        sysctls: json["Sysctls"].labels(),
        ulimits: json["Ulimits"].items().map(ulimit).collect(),
        ..EngineOptions::default()
    })
}

fn hosts(line: &Value) -> Result<Vec<ExtraHost>> {
    match line
        .text()
        .split_whitespace()
        .collect::<Vec<_>>()
        .as_slice()
    {
        [address, names @ ..] if !names.is_empty() => Ok(names
            .iter()
            .map(|name| ExtraHost::new(name, address))
            .collect()),
        _ => Err(ApiError::invalid(format!(
            "invalid host {line}: expected ADDRESS NAME"
        ))),
    }
}

fn health(json: &Value) -> Result<HealthCheck> {
    let words = json["Test"].strings();
    let test = match words
        .split_first()
        .map(|(kind, rest)| (kind.as_str(), rest))
    {
        None => HealthTest::Inherit,
        Some(("NONE", _)) => HealthTest::Disabled,
        Some(("CMD", command)) => HealthTest::Exec(command.to_vec()),
        Some(("CMD-SHELL", [script])) => HealthTest::Shell(script.clone()),
        // The engine passes further words to the shell as its arguments.
        Some(("CMD-SHELL", rest @ [_, ..])) => {
            HealthTest::Exec([&["/bin/sh".to_owned(), "-c".to_owned()], rest].concat())
        }
        _ => {
            return Err(ApiError::invalid(format!(
                "invalid health check {words:?}: expected NONE, or CMD or CMD-SHELL with a command"
            )));
        }
    };
    Ok(HealthCheck {
        test,
        ..HealthCheck::default()
    })
}

fn mount(json: &Value) -> Mount {
    let (bind, volume, tmpfs) = (
        &json["BindOptions"],
        &json["VolumeOptions"],
        &json["TmpfsOptions"],
    );
    let options = MountOptions {
        bind: BindOptions {
            propagation: bind["Propagation"].string(),
            non_recursive: bind["NonRecursive"] == true,
            create_source: bind["CreateMountpoint"] == true,
        },
        volume: VolumeOptions {
            no_copy: volume["NoCopy"] == true,
            subpath: volume["Subpath"].string(),
            labels: volume["Labels"].labels(),
            driver: VolumeDriver {
                name: volume["DriverConfig"]["Name"].string(),
                options: volume["DriverConfig"]["Options"].labels(),
            },
        },
        tmpfs: TmpfsOptions {
            size_bytes: tmpfs["SizeBytes"].number(),
            mode: tmpfs["Mode"].given(),
            options: tmpfs["Options"]
                .items()
                .map(|pair| pair.strings().join("="))
                .collect(),
        },
    };
    let kind = match json["Type"].text() {
        "volume" => MountKind::Volume,
        "tmpfs" => MountKind::Tmpfs,
        _ => MountKind::Bind,
    };
    Mount {
        kind,
        source: json["Source"].string(),
        target: json["Target"].string(),
        read_only: json["ReadOnly"] == true,
        options,
    }
}

/// `kind` is `Secret` or `Config`.
fn file(json: &Value, kind: &str) -> Result<FileReference> {
    let (file, id) = (&json["File"], json[format!("{kind}ID")].text());
    let owner = |name: &str| match file[name].text() {
        "" => Ok(0),
        text => text
            .parse()
            .map_err(|_| ApiError::invalid(format!("invalid {name} {text:?}: expected a number"))),
    };
    Ok(FileReference {
        name: json[format!("{kind}Name")].string(),
        id: (!id.is_empty())
            .then(|| FileId::parse(id))
            .transpose()
            .map_err(ApiError::invalid)?,
        target: file["Name"].string(),
        uid: owner("UID")?,
        gid: owner("GID")?,
        mode: file["Mode"].number(),
    })
}

fn each<T>(list: &Value, decode: impl Fn(&Value) -> Result<T>) -> Result<Vec<T>> {
    list.items().map(decode).collect()
}
