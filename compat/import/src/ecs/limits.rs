//! Limits that keep an import quick: much of the translation compares each entry of a list with all others.
//!
//! ECS itself allows a task definition 64 KiB and 10 containers. `docs/reference/docker.md` lists these limits.

use serde_json::Value;

use super::{Workload, invalid};
use crate::ImportError;
use crate::field::Field;

/// The largest file that [`ecs()`](crate::ecs()) reads. Ten described services with all their events need about half.
pub const MAX_ECS_FILE_BYTES: usize = 1 << 20;

/// The limit for all files of one call of [`ecs()`](crate::ecs()). Parsed JSON needs up to a hundred times its size.
pub const MAX_ECS_TOTAL_BYTES: usize = 4 << 20;

/// Services of one import, and likewise its task definitions.
const MAX_SERVICES: usize = 100;

/// The definitions of all services. A shared definition is translated, and so counted, once for each service.
const MAX_TRANSLATED_BYTES: usize = 512 << 10;

const MAX_CONTAINERS: usize = 20;

/// The mounts of all containers of a task, with those of `volumesFrom`.
const MAX_MOUNTS: usize = 100;

/// The mounts of one volume in a task. The search for a database in a volume takes cubic time.
const MAX_MOUNTS_OF_VOLUME: usize = 20;

/// The mounts of all services.
const MAX_TOTAL_MOUNTS: usize = 1_000;

/// Entries of one list or object.
const MAX_ENTRIES: usize = 1_000;

/// Lists whose entries cost more than others.
const SHORT_LISTS: [(&str, usize); 11] = [
    ("volumes", 100),
    ("portMappings", 100),
    ("links", 100),
    ("tags", 100),
    ("dnsServers", 20),
    ("dnsSearchDomains", 20),
    ("environmentFiles", 20),
    ("loadBalancers", 20),
    ("placementConstraints", 20),
    ("placementStrategy", 20),
    ("volumesFrom", MAX_CONTAINERS),
];

/// Each value has a path with all keys above it.
const MAX_LEVELS: usize = 16;

/// A key, a constraint, or a text that the file repeats for each mount or in many warnings.
const MAX_NAME_BYTES: usize = 2048;

/// The ends of the keys of such texts.
const NAME_KEYS: [&str; 7] = [
    "expression",
    "name",
    "family",
    "image",
    "path",
    "directory",
    "id",
];

pub(super) fn check_bytes(files: &[(String, Vec<u8>)]) -> Result<(), ImportError> {
    let mut total = 0;
    for (file, bytes) in files {
        total += bytes.len();
        if bytes.len() > MAX_ECS_FILE_BYTES {
            let limit = MAX_ECS_FILE_BYTES >> 20;
            return Err(invalid(
                file,
                format!(
                    "the file is larger than {limit} MiB: specify a task definition, or describe fewer services"
                ),
            ));
        }
        if total > MAX_ECS_TOTAL_BYTES {
            return Err(too_much(
                file,
                &format!("{} MiB", MAX_ECS_TOTAL_BYTES >> 20),
            ));
        }
    }
    Ok(())
}

/// Checks the value of `key`, and all values below it. The top of a file has level 0.
pub(super) fn check_json(
    file: &str,
    key: &str,
    value: &Value,
    level: usize,
) -> Result<(), ImportError> {
    let check = |count: usize, limit: usize, unit: &str| {
        if count <= limit {
            return Ok(());
        }
        let key = swarmlet_core::model::printable(key);
        Err(invalid(
            file,
            format!("{key:.60} has {count} {unit}: use at most {limit}"),
        ))
    };
    check(level, MAX_LEVELS, "levels of nesting")?;
    check(key.len(), MAX_NAME_BYTES, "bytes in its key")?;
    match value {
        Value::Array(items) => {
            let short = SHORT_LISTS
                .iter()
                .find(|(name, _)| name.eq_ignore_ascii_case(key));
            check(
                items.len(),
                short.map_or(MAX_ENTRIES, |(_, limit)| *limit),
                "entries",
            )?;
            items
                .iter()
                .try_for_each(|item| check_json(file, key, item, level + 1))
        }
        Value::Object(entries) => {
            check(entries.len(), MAX_ENTRIES, "entries")?;
            entries
                .iter()
                .try_for_each(|(key, value)| check_json(file, key, value, level + 1))
        }
        Value::String(text) if text.len() > MAX_NAME_BYTES && is_name(key) => {
            check(text.len(), MAX_NAME_BYTES, "bytes")
        }
        _ => Ok(()),
    }
}

pub(super) fn check_service_count(file: &str, count: usize) -> Result<(), ImportError> {
    if count > MAX_SERVICES {
        return Err(too_much(
            file,
            &format!("{MAX_SERVICES} services or task definitions"),
        ));
    }
    Ok(())
}

pub(super) fn check_workloads(workloads: &[Workload<'_>]) -> Result<(), ImportError> {
    let (mut bytes, mut total_mounts) = (0, 0);
    for workload in workloads {
        let check = |count: usize, limit: usize, unit: &str| {
            if count <= limit {
                return Ok(());
            }
            Err(invalid(
                workload.file,
                format!("the task definition has {count} {unit}: use at most {limit}"),
            ))
        };
        check(workload.containers.len(), MAX_CONTAINERS, "containers")?;
        for part in [&workload.definition, &workload.tags] {
            bytes += part.peek().to_string().len();
        }
        if bytes > MAX_TRANSLATED_BYTES {
            let amount = format!(
                "{} KiB of task definitions, counted once for each service",
                MAX_TRANSLATED_BYTES >> 10
            );
            return Err(too_much(workload.file, &amount));
        }
        let mounts = mount_points(workload);
        check(
            mounts.iter().map(|list| list.items().len()).sum(),
            MAX_MOUNTS,
            "mounts",
        )?;
        let points = mounts.iter().flat_map(Field::items);
        let volumes = Vec::from_iter(points.map(|point| point.get("sourceVolume").peek()));
        for volume in &volumes {
            let count = volumes.iter().filter(|other| *other == volume).count();
            check(count, MAX_MOUNTS_OF_VOLUME, "mounts of one volume")?;
        }
        total_mounts += volumes.len();
        if total_mounts > MAX_TOTAL_MOUNTS {
            return Err(too_much(
                workload.file,
                &format!("{MAX_TOTAL_MOUNTS} mounts"),
            ));
        }
    }
    Ok(())
}

fn is_name(key: &str) -> bool {
    let key = key.to_ascii_lowercase();
    NAME_KEYS.iter().any(|end| key.ends_with(end))
}

/// The list of each container, and that of each source of `volumesFrom`.
fn mount_points<'a>(workload: &Workload<'a>) -> Vec<Field<'a>> {
    let containers = || workload.containers.iter();
    let lenders = containers()
        .flat_map(|container| container.get("volumesFrom").items())
        .filter_map(|entry| {
            let name = entry.get("sourceContainer").peek();
            containers().find(|container| name == super::roles::name_of(container))
        });
    containers()
        .chain(lenders)
        .map(|container| container.get("mountPoints"))
        .collect()
}

fn too_much(file: &str, limit: &str) -> ImportError {
    invalid(
        file,
        format!("the import has more than {limit}: split it into several stacks"),
    )
}
