//! What containers use: the rows of `stats`, and the units of `top` and `ui`.

use std::collections::BTreeMap;

use serde::Serialize;
use serde_json::{Value, json};
use swarmlet_core::model::{Node, Resources, Task};
pub(crate) use swarmlet_primitives::byte_size::binary as memory;
use swarmlet_proto::v1;

use super::{Row, natural};

/// One container. A value is absent until it was measured.
#[derive(Debug, Clone, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct UsageRow {
    /// Of the task, also for a sidecar.
    #[serde(rename = "ID")]
    pub(crate) id: String,
    pub(crate) name: String,
    pub(crate) node: String,
    #[serde(rename = "NanoCPUs")]
    pub(crate) nano_cpus: Option<u64>,
    pub(crate) memory_bytes: Option<u64>,
    pub(crate) peak_memory_bytes: Option<u64>,
    pub(crate) reservations: Resources,
    pub(crate) limits: Resources,
}

/// The containers of the tasks that have a node and have not ended.
pub(crate) fn rows<'a>(
    tasks: impl IntoIterator<Item = &'a Task>,
    nodes: impl IntoIterator<Item = &'a Node>,
    usage: &v1::ReadUsageResponse,
) -> Vec<UsageRow> {
    let nodes: BTreeMap<_, _> = nodes.into_iter().map(|node| (&node.id, node)).collect();
    let measured: BTreeMap<_, _> = usage
        .tasks
        .iter()
        .map(|it| (it.task_id.as_str(), it))
        .collect();
    let mut rows = Vec::new();
    for task in tasks.into_iter().filter(|task| task.is_live()) {
        let Some(node) = task.node.as_ref().and_then(|id| nodes.get(id)) else {
            continue;
        };
        for part in task.parts() {
            let used = measured.get(part.id.as_str()).filter(|_| node.is_ready());
            let memory_bytes = used.map(|it| it.memory_bytes).filter(|bytes| *bytes > 0);
            let peak = usage
                .services
                .get(&part.service_name)
                .map(|it| it.largest_bytes);
            rows.push(UsageRow {
                id: task.id.to_string(),
                name: part.name(),
                node: node.description.hostname.clone(),
                nano_cpus: used.map(|it| it.nano_cpus),
                memory_bytes,
                peak_memory_bytes: peak.filter(|bytes| *bytes > 0).max(memory_bytes),
                reservations: part.spec.resources.reservations.clone(),
                limits: part.spec.resources.limits.clone(),
            });
        }
    }
    rows.sort_by(|a, b| natural(&a.name, &b.name));
    rows
}

/// In the unit of `--limit-cpu`.
pub(crate) fn cores(nano_cpus: u64) -> String {
    format!("{:.2}", nano_cpus as f64 / 1e9)
}

/// A dash for a value that is not known.
pub(crate) fn or_dash(value: Option<u64>, unit: fn(u64) -> String) -> String {
    value.map_or("-".to_owned(), unit)
}

impl Row for UsageRow {
    const HEADERS: &'static [&'static str] = &[
        "TASK", "NODE", "CPU", "RESERVED", "LIMIT", "MEMORY", "PEAK", "RESERVED", "LIMIT",
    ];
    const TITLES: &'static [(&'static str, &'static str)] = &[
        ("CPUPerc", "CPU %"),
        ("MemUsage", "MEM USAGE / LIMIT"),
        ("MemPerc", "MEM %"),
        ("NetIO", "NET I/O"),
        ("BlockIO", "BLOCK I/O"),
        ("PIDs", "PIDS"),
    ];

    fn cells(&self) -> Vec<String> {
        let set = |value: u64, unit| or_dash(Some(value).filter(|it| *it > 0), unit);
        vec![
            self.name.clone(),
            self.node.clone(),
            or_dash(self.nano_cpus, cores),
            set(self.reservations.nano_cpus, cores),
            set(self.limits.nano_cpus, cores),
            or_dash(self.memory_bytes, memory),
            or_dash(self.peak_memory_bytes, memory),
            set(self.reservations.memory_bytes, memory),
            set(self.limits.memory_bytes, memory),
        ]
    }

    fn id(&self) -> &str {
        &self.id
    }

    fn docker_fields(&self) -> Option<Value> {
        // Docker prints two dashes for a value that it has not measured.
        let percent = |part: Option<u64>, whole: u64| {
            part.filter(|_| whole > 0).map_or("--".to_owned(), |part| {
                format!("{:.2}%", part as f64 * 100.0 / whole as f64)
            })
        };
        let limit = self.limits.memory_bytes;
        let usage = [self.memory_bytes, Some(limit).filter(|bytes| *bytes > 0)]
            .map(|bytes| bytes.map_or("--".to_owned(), memory));
        Some(json!({
            "ID": self.id, "Name": self.name, "Container": self.name, "CPUPerc": percent(self.nano_cpus, 1_000_000_000),
            "MemUsage": usage.join(" / "), "MemPerc": percent(self.memory_bytes, limit), "NetIO": "--", "BlockIO": "--", "PIDs": "--",
        }))
    }
}
