//! The order in which services start: `depends_on`.

use std::collections::{BTreeMap, BTreeSet};

use swarmlet_core::model::{Condition, Dependency, RestartCondition};

use crate::item::Item;
use crate::mounts;
use crate::project::{Project, Service};
use crate::service::Draft;
use crate::spelling::advice;

pub(crate) fn depends_on(field: &Item<'_>, draft: &mut Draft<'_>) {
    let others: Vec<(&str, Item<'_>)> = if field.is_list() {
        let items = field.items().into_iter();
        items
            .filter_map(|item| Some((item.text()?, item)))
            .collect()
    } else {
        field
            .entries()
            .into_iter()
            .map(|entry| (entry.name, entry))
            .collect()
    };
    for (other, item) in others {
        let mut condition = Condition::Started;
        let mut is_required = true;
        let options = if item.is_map() {
            item.entries()
        } else {
            Vec::new()
        };
        for option in options {
            match option.name {
                "condition" => condition = option.parsed(self::condition).unwrap_or(condition),
                "required" => is_required = option.flag().unwrap_or(true),
                "restart" => option.ignore("an update of one service does not restart others"),
                _ => option.unknown(&["condition", "required", "restart"]),
            }
        }
        if is_required || draft.project.services.get(other) == Some(&true) {
            add(other, condition, &item, draft);
        }
    }
}

/// As in Compose, a service starts after those of its `volumes_from`, whose images fill the new volumes.
pub(crate) fn after_lenders(service: &Item<'_>, draft: &mut Draft<'_>) {
    for lender in mounts::lenders(service) {
        lender.item.warn_ignored(
            "volumes_from shares only the volumes in the file, not those that an image declares: name the volumes in both services instead",
        );
        let name = draft.project.service_name(lender.service);
        if !draft.spec.depends_on.iter().any(|one| one.service == name) {
            add(lender.service, Condition::Started, &lender.item, draft);
        }
    }
}

fn add(other: &str, condition: Condition, item: &Item<'_>, draft: &mut Draft<'_>) {
    let services = &draft.project.services;
    match services.get(other) {
        Some(true) => {
            let service = draft.project.service_name(other);
            draft.spec.depends_on.push(Dependency { service, condition });
            draft
                .first_dependency
                .get_or_insert_with(|| (item.at.clone(), item.path.clone()));
        }
        Some(false) => item.error(format!(
            "service {other} belongs to a profile that is not active: pass --profile with that profile, or add \
             required: false to the dependency"
        )),
        None if item.log.is_full() => {}
        None => {
            let known = services.keys().map(String::as_str).filter(|name| *name != draft.name);
            let advice = advice(other, known, "add it, or remove the dependency");
            item.error(format!("service {other} is not defined: {advice}"));
        }
    }
}

fn condition(text: &str) -> Result<Condition, String> {
    match text {
        "service_started" => Ok(Condition::Started),
        "service_healthy" => Ok(Condition::Healthy),
        "service_completed_successfully" => Ok(Condition::Completed),
        _ => Err(format!(
            "invalid condition {text:?}: expected service_started, service_healthy or service_completed_successfully"
        )),
    }
}

/// Keeps services whose completion others wait for from starting again once they have completed. A restart condition
/// in the file stays as it is.
pub(crate) fn run_once(services: &mut [Service], project: &Project<'_>) {
    let awaited: BTreeSet<String> = services
        .iter()
        .flat_map(|service| &service.spec.depends_on)
        .filter(|dependency| dependency.condition == Condition::Completed)
        .map(|dependency| dependency.service.clone())
        .collect();
    for service in services {
        let repeats = service.spec.task.restart.condition() == RestartCondition::Any;
        if !repeats || !awaited.contains(&service.spec.name) {
            continue;
        }
        match &service.restart_key {
            None => service.spec.task.restart.condition = Some(RestartCondition::OnFailure),
            Some((at, key)) => project.log.warn(
                at,
                key,
                "another service waits for this service to complete, but it restarts after each run: set the restart \
                 policy to on-failure to run it once",
            ),
        }
    }
}

/// Reports services that wait for each other: none of them would ever start.
pub(crate) fn check_cycles(services: &[Service], project: &Project<'_>) {
    let waits: BTreeMap<&str, Vec<&str>> = services
        .iter()
        .map(|service| {
            let others = service.spec.depends_on.iter();
            let others = others.map(|other| other.service.as_str());
            (service.spec.name.as_str(), others.collect())
        })
        .collect();
    let sortable = BTreeSet::from_iter(start_order(services));
    for (_, service) in services
        .iter()
        .enumerate()
        .filter(|(at, _)| !sortable.contains(at))
    {
        let start = service.spec.name.as_str();
        if let Some(path) = path_back(start, start, &waits, &mut BTreeSet::new()) {
            // One of the services reports the cycle for all.
            if path.iter().min() == Some(&start) {
                let short = |name: &str| {
                    name.strip_prefix(&project.full_name(""))
                        .unwrap_or(name)
                        .to_owned()
                };
                let names: Vec<String> = path
                    .iter()
                    .chain([&start])
                    .map(|name| short(name))
                    .collect();
                let text = format!(
                    "services wait for each other: {}: remove a dependency",
                    names.join(" → ")
                );
                if let Some((at, key)) = &service.first_dependency {
                    project.log.error(at, key, text);
                }
            }
        }
    }
}

/// Puts each service after those that it depends on. Otherwise the order stays that of the file.
pub(crate) fn sort(services: Vec<Service>) -> Vec<Service> {
    let order = start_order(&services);
    let mut waiting = Vec::from_iter(services.into_iter().map(Some));
    let mut sorted = Vec::from_iter(order.into_iter().filter_map(|at| waiting[at].take()));
    // Services that wait for each other are an error, which is reported elsewhere.
    sorted.extend(waiting.into_iter().flatten());
    sorted
}

/// The positions of the services, in the order of [`sort`]. Those that wait for a cycle are left out.
fn start_order(services: &[Service]) -> Vec<usize> {
    let places: BTreeMap<&str, usize> = services
        .iter()
        .map(|one| one.spec.name.as_str())
        .zip(0..)
        .collect();
    let (mut missing, mut dependents) = (vec![0; services.len()], vec![Vec::new(); services.len()]);
    for (at, service) in services.iter().enumerate() {
        for &other in service
            .spec
            .depends_on
            .iter()
            .filter_map(|other| places.get(other.service.as_str()))
        {
            missing[at] += 1;
            dependents[other].push(at);
        }
    }
    let mut ready = BTreeSet::from_iter((0..services.len()).filter(|&at| missing[at] == 0));
    let mut order = Vec::with_capacity(services.len());
    while let Some(next) = ready.pop_first() {
        order.push(next);
        for &dependent in &dependents[next] {
            missing[dependent] -= 1;
            if missing[dependent] == 0 {
                ready.insert(dependent);
            }
        }
    }
    order
}

/// The services from `from` to `goal` along the dependencies.
fn path_back<'a>(
    from: &'a str,
    goal: &str,
    waits: &BTreeMap<&'a str, Vec<&'a str>>,
    seen: &mut BTreeSet<&'a str>,
) -> Option<Vec<&'a str>> {
    if !seen.insert(from) {
        return None;
    }
    for &next in waits.get(from).into_iter().flatten() {
        if next == goal {
            return Some(vec![from]);
        }
        if let Some(mut path) = path_back(next, goal, waits, seen) {
            path.insert(0, from);
            return Some(path);
        }
    }
    None
}
