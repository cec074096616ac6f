//! Processors, memory and GPUs. ECS limits a task as a whole, and swarmlet each container.

use serde_json::Value;

use super::container::mebibytes;
use super::roles::{Container, Role};
use super::task::Task;
use crate::units;
use crate::yaml::Mapping;

/// The units of ECS in one processor, and the mebibytes in what it calls a GB.
const UNITS: i64 = 1024;

pub(super) fn write(one: &Container<'_>, task: &Task<'_>, out: &mut Mapping) {
    let definition = &task.workload.definition;
    // Terraform's single container is its own definition.
    let total = |name, unit| {
        definition
            .get(name)
            .read(|value| amount(value, unit))
            .filter(|amount| *amount > 0 && !definition.get("image").exists())
    };
    let (task_cpu, task_memory) = (total("cpu", "vcpu"), total("memory", "gb"));
    let memory_limit = one.field.get("memory").amount().or(task_memory);
    let (mut cpu, mut memory) = (reserved_cpu(one), reserved_memory(one));
    if one.role == Role::Main {
        // The main container reserves what the others leave of the task's amount.
        let others = || {
            task.containers
                .running()
                .filter(|other| other.role != Role::Main)
        };
        cpu = cpu.max(
            others()
                .map(reserved_cpu)
                .fold(task_cpu.unwrap_or(0), i64::saturating_sub),
        );
        let rest = others()
            .map(reserved_memory)
            .fold(task_memory.unwrap_or(0), i64::saturating_sub);
        memory = memory.max(rest.min(memory_limit.unwrap_or(0)));
        if others().next().is_some() && task_cpu.or(task_memory).is_some() {
            out.warn_at(
                "deploy",
                "the task's cpu and memory now limit each container, not their sum",
            );
        }
    }
    out.set("deploy.resources.limits.cpus", task_cpu.map(cpus));
    out.set(
        "deploy.resources.limits.memory",
        memory_limit.map(mebibytes),
    );
    out.set(
        "deploy.resources.reservations.cpus",
        (cpu > 0).then(|| cpus(cpu)),
    );
    out.set(
        "deploy.resources.reservations.memory",
        (memory > 0).then(|| mebibytes(memory)),
    );
    for requirement in one.field.get("resourceRequirements").items() {
        if requirement.get("type").is("GPU")
            && let Some(count) = requirement.get("value").amount()
        {
            out.warn_at("gpus", "the scheduler does not count GPUs: add a constraint for the hosts that have them, and max_replicas_per_node");
            out.push("gpus", Mapping::from_iter([("count", count)]));
        }
    }
}

fn reserved_cpu(one: &Container<'_>) -> i64 {
    one.field.get("cpu").amount().unwrap_or(0)
}

/// Without a reservation, ECS reserves the limit.
fn reserved_memory(one: &Container<'_>) -> i64 {
    let amounts = ["memoryReservation", "memory"].map(|name| one.field.get(name).amount());
    amounts.into_iter().flatten().next().unwrap_or(0)
}

/// Reads `512`, `"512"`, or `"0.5 vCPU"` for the `unit` vcpu.
fn amount(value: &Value, unit: &str) -> Option<i64> {
    let Some(text) = value.as_str().map(str::to_ascii_lowercase) else {
        return value.as_i64();
    };
    match text.strip_suffix(unit) {
        Some(number) => Some((number.trim().parse::<f64>().ok()? * UNITS as f64).round() as i64),
        None => text.trim().parse().ok(),
    }
}

/// Rounds down to thousandths, so that tasks which filled a host still fit.
fn cpus(units: i64) -> String {
    units::cpus(
        (units.saturating_mul(1000) / UNITS)
            .max(1)
            .saturating_mul(1_000_000),
    )
}
