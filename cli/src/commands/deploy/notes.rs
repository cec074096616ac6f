//! When a deployment prints the notes about its files.

use std::collections::{BTreeMap, BTreeSet};

use swarmlet_compose::Stack;
use swarmlet_core::model::{ContainerSpec, Service, TaskSpec};
use swarmlet_proto::clock::now;

use crate::args::DryRunFlags;
use crate::output::next_runs;

/// Prints the notes for a plan, and if a service is new or gets other mounts: users then look for the data in their own
/// directories. `existing` are the running services by their names.
pub(super) fn print(stack: &Stack, existing: &BTreeMap<String, Service>, plan: &DryRunFlags) {
    let (mut is_due, mut earlier) = (plan.dry_run, Vec::new());
    for service in &stack.services {
        let old = existing.get(&service.spec.name);
        let sidecars = old.map(|old| places_of_sidecars(&old.spec.task));
        is_due |= sidecars != Some(places_of_sidecars(&service.spec.task));
        let old = old.and_then(|old| old.spec.task.container());
        let (Some(old), Some(new)) = (old, service.spec.task.container()) else {
            is_due = true;
            continue;
        };
        if old.local.is_empty() && !new.local.is_empty() {
            let has_same_mounts = places(old) == places(&new.without_local_paths());
            is_due |= !has_same_mounts;
            earlier.extend(has_same_mounts.then_some(service.spec.name.as_str()));
        } else {
            is_due |= places(old) != places(new);
        }
    }
    for note in stack.notes.iter().filter(|_| is_due) {
        eprintln!("note: {note}");
    }
    for spec in stack.services.iter().map(|service| &service.spec) {
        let old = existing.get(&spec.name);
        let is_news = old.is_none_or(|old| old.spec.triggers != spec.triggers);
        if let Some(times) = next_runs(spec, now()).filter(|_| is_news || plan.dry_run) {
            eprintln!("{times}");
        }
        // No list of services has them, so users would miss them.
        let known = Vec::from_iter(old.into_iter().flat_map(|old| old.spec.container_names()));
        for sidecar in spec.task.sidecars().map(|one| one.name.as_str()) {
            if !known.contains(&sidecar) {
                eprintln!("{sidecar} runs as a sidecar in the tasks of {}", spec.name);
            }
        }
    }
    for name in earlier {
        eprintln!(
            "service {name} mounts its relative paths as version 0.1 did, until a deployment replaces its tasks"
        );
    }
}

/// The warning about a running service that the stack no longer has.
pub(super) fn left_over(stack: &Stack, name: &str) -> String {
    match stack.parts().any(|part| part.spec.name == name) {
        true => format!(
            "{name} is now a sidecar, but the old service still runs, and logs and exec still use it: pass --prune to \
             remove it"
        ),
        false => {
            format!("service {name} is no longer in the Compose files: pass --prune to remove it")
        }
    }
}

fn places_of_sidecars(task: &TaskSpec) -> Vec<BTreeSet<(&str, &str)>> {
    task.containers.iter().skip(1).map(places).collect()
}

/// The targets of the mounts and secrets, with their sources.
fn places(container: &ContainerSpec) -> BTreeSet<(&str, &str)> {
    let mounts = container.mounts.iter().map(|it| (&it.target, &it.source));
    let secrets = container.secrets.iter().map(|it| (&it.target, &it.name));
    let all = mounts.chain(secrets);
    all.map(|(target, source)| (target.as_str(), source.as_str()))
        .collect()
}
