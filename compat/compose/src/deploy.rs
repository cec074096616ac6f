//! The section `deploy`, and the keys of a service that mean the same.

use swarmlet_core::model::{
    FailureAction, ModeKind, Preference, ResourceRequirements, RestartCondition, RestartPolicy,
    ServiceSpec,
};

use crate::item::Item;
use crate::service::Draft;
use crate::values::{nano_cpus, size};
use crate::{gpus, settings};

const KEYS: [&str; 8] = [
    "mode",
    "replicas",
    "labels",
    "update_config",
    "rollback_config",
    "resources",
    "restart_policy",
    "placement",
];

pub(crate) fn read(deploy: &Item<'_>, draft: &mut Draft<'_>) {
    let mut kind = draft.spec.mode.kind();
    let mut replicas = None;
    for field in deploy.entries() {
        match field.name {
            "mode" => kind = field.parsed(str::parse).unwrap_or(kind),
            "replicas" => replicas = field.number().map(|number: u32| (number, field)),
            "labels" => draft.spec.labels.extend(field.map()),
            "update_config" | "rollback_config" | "restart_policy" => {
                let prefix = format!("deploy.{}.", field.name);
                for inner in field.entries() {
                    settings::other_key(&inner, &prefix, &[]);
                }
            }
            "resources" => resources(&field, draft),
            "placement" => placement(&field, draft),
            _ => settings::other_key(&field, "deploy.", &KEYS),
        }
    }
    if kind != draft.spec.mode.kind() {
        draft.spec.mode = kind.initial();
    }
    if let Some((replicas, field)) = replicas {
        match draft.spec.mode.scaled(replicas) {
            Some(mode) => draft.spec.mode = mode,
            None => field.error(format!(
                "mode {kind} runs one task on each node, so the number of replicas cannot be set: remove this key, \
                 or change deploy.mode"
            )),
        }
    }
}

/// Docker Swarm accepts `rollback` as the failure action of a rollback, and pauses.
pub(crate) fn pause_failed_rollback(service: &Item<'_>, spec: &mut ServiceSpec) {
    if spec.rollback.failure_action() == FailureAction::Rollback
        && let Some(field) = service.find("deploy.rollback_config.failure_action")
    {
        field.warn("a failed rollback pauses, as in Docker Swarm: write pause");
        spec.rollback.failure_action = Some(FailureAction::Pause);
    }
}

fn resources(section: &Item<'_>, draft: &mut Draft<'_>) {
    for side in section.entries() {
        for field in side.entries() {
            let ResourceRequirements {
                limits,
                reservations,
            } = &mut draft.spec.task.resources;
            let amounts = match side.name {
                "limits" => limits,
                "reservations" => reservations,
                _ => {
                    side.unknown(&["limits", "reservations"]);
                    break;
                }
            };
            match (side.name, field.name) {
                (_, "cpus") => amounts.nano_cpus = field.parsed(nano_cpus).unwrap_or_default(),
                (_, "memory") => amounts.memory_bytes = field.parsed(size).unwrap_or_default(),
                ("limits", "pids") => amounts.pids = pids(&field),
                ("reservations", "generic_resources") => {
                    amounts
                        .generic
                        .extend(field.items().iter().filter_map(generic));
                }
                ("reservations", "devices") => gpus::read(&field, draft),
                ("limits", _) => field.unknown(&["cpus", "memory", "pids"]),
                _ => field.unknown(&["cpus", "memory", "generic_resources", "devices"]),
            }
        }
    }
}

/// A limit of processes; -1 means no limit.
pub(crate) fn pids(field: &Item<'_>) -> u64 {
    let number: i64 = field.number().unwrap_or_default();
    u64::try_from(number).unwrap_or_default()
}

/// `discrete_resource_spec: {kind: gpu, value: 2}`.
fn generic(item: &Item<'_>) -> Option<(String, u64)> {
    let amount = item.entry("discrete_resource_spec");
    let kind = amount
        .as_ref()
        .and_then(|amount| amount.entry("kind")?.text());
    let value = amount
        .as_ref()
        .and_then(|amount| amount.entry("value")?.number());
    let found = kind.map(str::to_owned).zip(value);
    if found.is_none() {
        item.error(
            "invalid resource: expected discrete_resource_spec: {kind: KIND, value: NUMBER}",
        );
    }
    found
}

fn placement(section: &Item<'_>, draft: &mut Draft<'_>) {
    let placement = &mut draft.spec.task.placement;
    for field in section.entries() {
        match field.name {
            "constraints" => {
                let constraints = field.items().into_iter();
                placement.constraints = constraints
                    .filter_map(|item| item.parsed(str::parse))
                    .collect();
            }
            "preferences" => {
                let spread = |item: Item<'_>| {
                    let attribute = item.entry("spread");
                    let preference =
                        attribute.and_then(|attribute| Preference::spread(attribute.text()?));
                    if preference.is_none() {
                        item.error("invalid preference: expected spread: node.labels.NAME");
                    }
                    preference
                };
                placement.preferences = field.items().into_iter().filter_map(spread).collect();
            }
            "max_replicas_per_node" => placement.max_replicas = field.number().unwrap_or_default(),
            _ => settings::other_key(
                &field,
                "deploy.placement.",
                &["constraints", "preferences", "max_replicas_per_node"],
            ),
        }
    }
}

/// Decides when tasks are restarted: by `deploy.restart_policy`, otherwise by `restart`. Without both, a service with a
/// section `deploy` restarts always, as in Docker Swarm. Any other service restarts on failure only: Compose never
/// restarts it, but a lost node must not end it.
pub(crate) fn restart(service: &Item<'_>, deploy: Option<&Item<'_>>) -> RestartPolicy {
    let given = |field: &Item<'_>| !field.is_null();
    let policy = deploy.and_then(|deploy| deploy.entry("restart_policy"));
    if policy.filter(given).is_some() {
        // Its keys are in the table of settings.
        return RestartPolicy::default();
    }
    if let Some(restart) = service.entry("restart").filter(|field| !field.is_empty()) {
        return restart.parsed(short_restart).unwrap_or_default();
    }
    RestartPolicy {
        condition: deploy.is_none().then_some(RestartCondition::OnFailure),
        ..RestartPolicy::default()
    }
}

/// The key from which the restart condition comes; `None` if the condition is a default.
pub(crate) fn restart_key<'a>(service: &Item<'a>, deploy: Option<&Item<'a>>) -> Option<Item<'a>> {
    let given = |field: &Item<'_>| !field.is_null();
    let policy = deploy.and_then(|deploy| deploy.entry("restart_policy"));
    match policy.filter(given) {
        Some(policy) => policy.entry("condition").filter(given),
        None => service.entry("restart").filter(|field| !field.is_empty()),
    }
}

/// `restart: always` and `restart: on-failure:3`.
fn short_restart(text: &str) -> Result<RestartPolicy, String> {
    let (condition, attempts) = match text.split_once(':') {
        Some((condition, attempts)) => (condition, Some(attempts)),
        None => (text, None),
    };
    let invalid = || {
        format!(
            "invalid value {text:?}: expected \"no\", always, unless-stopped, on-failure or on-failure:3"
        )
    };
    let max_attempts = attempts
        .map(str::parse)
        .transpose()
        .map_err(|_| invalid())?;
    Ok(RestartPolicy {
        condition: Some(condition.parse().map_err(|_| invalid())?),
        max_attempts,
        ..RestartPolicy::default()
    })
}

/// The mode of a service with `scale: N`.
pub(crate) fn scale(field: &Item<'_>, draft: &mut Draft<'_>) {
    let mode = field
        .number()
        .and_then(|replicas| ModeKind::Replicated.initial().scaled(replicas));
    draft.spec.mode = mode.unwrap_or_default();
}
