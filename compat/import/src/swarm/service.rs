//! One service of Docker Swarm: its mode, its ports, its resources, and the table of settings.

use serde_json::Value;
use swarmlet_core::model::Setting;
use swarmlet_core::model::settings::{Docker, Kind};

use super::{Swarm, container, files, labels, name_of, networks, placement, volumes};
use crate::ImportError;
use crate::document::restart_always;
use crate::field::{Field, Input};
use crate::units::{self, SECOND};
use crate::yaml::{Mapping, Node};

/// Docker's client fills it in as soon as any other part of the policy is given.
const DEFAULT_RESTART_DELAY: i64 = 5 * SECOND;

pub(super) fn add(service: &Value, swarm: &mut Swarm<'_>) -> Result<(), ImportError> {
    let input = Input::new(service["Spec"].clone());
    let (spec, key) = (input.root(), swarm.key("services", name_of(service)));
    let (task, mut out) = (spec.get("TaskTemplate"), Mapping::default());
    spec.ignore_keys("Name TaskTemplate/ForceUpdate");
    task.get("Runtime").is("container");
    container::write(&task, &mut out);
    ports(&spec.get("EndpointSpec/Ports"), &mut out);
    networks::write(&spec, &key, swarm, &mut out)?;
    let data = volumes::write(service, &task.get("ContainerSpec/Mounts"), swarm, &mut out);
    files::write(service, &task.get("ContainerSpec"), swarm, &mut out)?;
    let (of_deploy, others): (Vec<_>, Vec<_>) =
        Setting::all().partition(|setting| setting.compose_key().starts_with("deploy."));
    others
        .into_iter()
        .for_each(|one| setting(one, &spec, &mut out));
    mode(&spec.get("Mode"), &mut out);
    out.set("deploy.labels", labels(&spec.get("Labels")));
    resources(&task.get("Resources"), &mut out);
    placement::write(
        service,
        &task.get("Placement"),
        &data,
        swarm,
        out.child("deploy"),
    );
    of_deploy
        .into_iter()
        .for_each(|one| setting(one, &spec, &mut out));
    restart_always(&mut out);
    out.warn_all(spec.take_unused());
    swarm.document.define("services", &key, out);
    Ok(())
}

fn setting(setting: Setting, spec: &Field<'_>, out: &mut Mapping) {
    let (row, key) = (setting.row, setting.compose_key());
    let Some((path, name)) = setting.section.docker_path().zip(row.docker.name()) else {
        return;
    };
    let field = spec.get(path).get(name);
    let Some(text) = (match row.kind {
        Kind::Switch => field.is_on().then(|| "true".to_owned()),
        Kind::Duration => field.number().map(units::duration),
        _ => field.scalar().filter(|text| !text.is_empty()),
    }) else {
        return;
    };
    // Docker Swarm pauses a failed rollback in this case too.
    if key == "deploy.rollback_config.failure_action" && text == "rollback" {
        return out.set(&key, "pause");
    }
    let is_default = swarmlet_compose::setting(row, &text)
        .is_ok_and(|value| Some(value) == (row.default)())
        || (matches!(row.docker, Docker::Filled(_)) && *field.peek() == 0)
        || (key == "deploy.restart_policy.delay" && *field.peek() == DEFAULT_RESTART_DELAY);
    if !is_default {
        let is_text = matches!(row.kind, Kind::Duration | Kind::Text | Kind::Word(_));
        out.set(
            &key,
            if is_text {
                Node::Text(text)
            } else {
                Node::Source(text)
            },
        );
    }
}

fn mode(mode: &Field<'_>, out: &mut Mapping) {
    let job = mode.get("ReplicatedJob");
    let at_once = job.get("MaxConcurrent").number().unwrap_or(1);
    let (kind, replicas) = if job.exists() {
        (
            Some("replicated-job"),
            job.get("TotalCompletions").number().unwrap_or(at_once),
        )
    } else if mode.get("GlobalJob").exists() {
        (Some("global-job"), 1)
    } else {
        (
            mode.get("Global").exists().then_some("global"),
            mode.get("Replicated/Replicas").number().unwrap_or(1),
        )
    };
    if kind.is_some_and(|kind| kind.ends_with("job")) {
        out.warn_at(
            "deploy",
            "this job runs again when you deploy the file: if it must not run again, remove it",
        );
    }
    if replicas == 0 {
        out.warn_at(
            "deploy",
            "the service is scaled to 0, so this file stops its tasks: if the service already \
             runs on swarmlet, set deploy.replicas to its number of replicas",
        );
    }
    out.set(
        "x-max-concurrent",
        (job.exists() && at_once != replicas).then_some(at_once),
    );
    out.set("deploy.mode", kind);
    out.set("deploy.replicas", (replicas != 1).then_some(replicas));
}

fn ports(ports: &Field<'_>, out: &mut Mapping) {
    for port in ports.items() {
        let is_udp = port.get("Protocol").is("udp");
        if !is_udp && port.get("Protocol").exists() && !port.get("Protocol").is("tcp") {
            continue;
        }
        let Some(target) = port.get("TargetPort").amount() else {
            continue;
        };
        let published = port.get("PublishedPort").amount();
        port.ignore_keys("Name");
        if port.get("PublishMode").text() == Some("host") {
            let mut long = Mapping::from_iter([("target", target)]);
            long.set("published", published);
            long.set("protocol", is_udp.then_some("udp"));
            long.set("mode", "host");
            out.push("ports", long);
        } else {
            let published = published
                .map(|number| format!("{number}:"))
                .unwrap_or_default();
            out.push(
                "ports",
                format!("{published}{target}{}", if is_udp { "/udp" } else { "" }),
            );
        }
    }
}

fn resources(resources: &Field<'_>, out: &mut Mapping) {
    for side in ["limits", "reservations"] {
        let (field, key) = (resources.get(side), format!("deploy.resources.{side}"));
        out.set(
            &format!("{key}.cpus"),
            field.get("NanoCPUs").amount().map(units::cpus),
        );
        out.set(
            &format!("{key}.memory"),
            field.get("MemoryBytes").amount().map(units::size),
        );
        out.set(&format!("{key}.pids"), field.get("Pids").amount());
    }
    for resource in resources.get("Reservations/GenericResources").items() {
        let amount = resource.get("DiscreteResourceSpec");
        if let Some((kind, value)) = amount.get("Kind").text().zip(amount.get("Value").amount()) {
            let mut item = Mapping::default();
            item.set("discrete_resource_spec.kind", kind);
            item.set("discrete_resource_spec.value", value);
            out.warn_at(
                "deploy",
                format!("nodes offer {kind} only if their swarmlet daemon is started with --node-generic-resource"),
            );
            out.push("deploy.resources.reservations.generic_resources", item);
        }
    }
}
