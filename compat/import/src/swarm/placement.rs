//! Where the tasks of a service of Docker Swarm run. The nodes get other identifiers, and lose their labels.

use std::collections::BTreeSet;

use serde_json::Value;

use super::Swarm;
use super::volumes::PER_SLOT;
use crate::field::Field;
use crate::yaml::Mapping;

/// `data` are the volumes and directories to which the service writes.
pub(super) fn write(
    service: &Value,
    placement: &Field<'_>,
    data: &[String],
    swarm: &Swarm<'_>,
    deploy: &mut Mapping,
) {
    // A deployment reads the platforms of the image from its registry.
    placement.ignore_keys("Platforms");
    let mut constraints = placement.get("Constraints").texts();
    for constraint in &mut constraints {
        let Some((attribute, rest)) = constraint
            .find(['=', '!'])
            .map(|at| constraint.split_at(at))
        else {
            continue;
        };
        let (operator, value) = rest.split_at_checked(2).unwrap_or((rest, ""));
        warn_of_label(attribute.trim(), swarm, deploy);
        if attribute.trim().eq_ignore_ascii_case("node.id") {
            match swarm.hostname(&value.trim().into()) {
                Some(hostname) => *constraint = format!("node.hostname {operator} {hostname}"),
                None => deploy.warn(format!(
                    "the swarm has no node for the constraint {constraint}: replace it with a constraint on \
                     node.hostname"
                )),
            }
        }
    }
    let is_tie = |constraint: &String| constraint.replace(' ', "").starts_with("node.hostname==");
    let is_tied = constraints.iter().any(is_tie);
    let mut groups = swarm.split_groups.iter();
    if let Some(group) = groups.find(|group| group.services.contains(super::name_of(service))) {
        deploy.warn(group.warning());
        if !is_tied {
            constraints.push(format!("node.hostname == {}", group.host()));
        }
    } else if !is_tied && let Some(host) = host_of_data(service, data, swarm, deploy) {
        let tie = format!("node.hostname == {host}");
        deploy.warn(format!(
            "{tie} is added, because the tasks write to {} on that host. To keep the old service on that host too, \
             run `docker service update --constraint-add node.hostname=={host} {}`",
            data.join(", "), super::name_of(service)
        ));
        constraints.push(tie);
    }
    let preferences = placement.get("Preferences").items();
    let spread = Vec::from_iter(
        preferences
            .iter()
            .filter_map(|one| one.get("Spread/SpreadDescriptor").text()),
    );
    spread
        .iter()
        .for_each(|attribute| warn_of_label(attribute, swarm, deploy));
    deploy.set("placement.constraints", constraints);
    for attribute in spread {
        deploy.push(
            "placement.preferences",
            Mapping::from_iter([("spread", attribute)]),
        );
    }
    deploy.set(
        "placement.max_replicas_per_node",
        placement.get("MaxReplicas").amount(),
    );
}

pub(super) fn is_global(service: &Value) -> bool {
    let mode = &service["Spec"]["Mode"];
    mode["Global"].is_object() || mode["GlobalJob"].is_object()
}

/// The one host that has the current data. On any other one, a new task could find an old copy, and would not see a
/// container of Docker Swarm that still writes to shared storage.
fn host_of_data<'a>(
    service: &Value,
    data: &[String],
    swarm: &'a Swarm<'_>,
    deploy: &mut Mapping,
) -> Option<&'a str> {
    if data.is_empty() || is_global(service) {
        return None;
    }
    let mut hosts = BTreeSet::from_iter(
        swarm
            .running_tasks(service)
            .filter_map(|task| swarm.hostname(&task["NodeID"])),
    );
    if hosts.len() == 1 {
        return hosts.pop_first();
    }
    let is_per_replica = data.iter().all(|source| source.contains(PER_SLOT));
    let data = data.join(", ");
    deploy.warn(match Vec::from_iter(hosts).join(", ").as_str() {
        "" => format!("no task runs, so the host with the current data of {data} is unknown: add a constraint node.hostname == HOST"),
        hosts if is_per_replica => format!("the replicas have {data} on {hosts}: let all these hosts join before you deploy"),
        hosts => format!(
            "tasks on {hosts} write to {data}. Let all these hosts join before you deploy. If this is a local volume, \
             each host has different data: merge it. With shared storage that allows no other writers, stop the old \
             service first"
        ),
    });
    None
}

fn warn_of_label(attribute: &str, swarm: &Swarm<'_>, deploy: &mut Mapping) {
    let Some(label) = attribute.strip_prefix("node.labels.") else {
        return;
    };
    let command = |node: &Value| {
        let (value, host) = (
            node["Spec"]["Labels"][label].as_str()?,
            swarm.hostname(&node["ID"])?,
        );
        let pair = format!("{label}={value}");
        let is_word = pair
            .chars()
            .all(|char| char.is_ascii_alphanumeric() || "=_-./".contains(char));
        let pair = if is_word {
            pair
        } else {
            format!("'{}'", pair.replace('\'', r"'\''"))
        };
        Some(format!("`swarmlet node update --label-add {pair} {host}`"))
    };
    let commands = Vec::from_iter(swarm.nodes.iter().filter_map(command));
    if !commands.is_empty() {
        deploy.warn(format!(
            "the labels of nodes are not imported: run {}",
            commands.join(", ")
        ));
    }
}
