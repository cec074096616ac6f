//! Decides how many tasks a service needs, so that their average CPU use is near the target.
//!
//! Agents report the CPU use of each task every 5 s. The leader keeps the reports in memory.
//!
//! - Missing data changes nothing. A task without a report, or in its first 30 s, counts as idle for scaling out, and
//!   prevents scaling in.
//! - Scaling out needs two reports above the target. Scaling in needs 5 minutes below it, and removes one task a
//!   minute. A new leader restarts both waiting times.
//! - Nothing is scaled while an update runs or is paused.
//! - A database whose replicas would share one directory is not scaled out.
//! - The range and the number of tasks are not part of a version. A rollback and a whole new specification keep both.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::command::Command;
use crate::model::{Autoscale, Service, ServiceId, TaskId, Timestamp, UpdateStatus};
use crate::state::State;

/// The time that one report of an agent covers.
pub const INTERVAL: Duration = Duration::from_secs(5);

/// Programs compile and fill caches when they start. More tasks would only do the same.
const WARM_UP: Duration = Duration::from_secs(30);

/// Longer than [`INTERVAL`], so that a single report adds no task.
const OUT_AFTER: Duration = Duration::from_secs(7);

/// Load often returns after a lull, and a missing task costs more than a spare one.
const IN_AFTER: Duration = Duration::from_secs(300);
const IN_EVERY: Duration = Duration::from_secs(60);

/// A task is removed only if the others then stay below this percentage of the target. Otherwise it would soon be back.
const IN_BELOW: u128 = 90;

const ONE_CPU: u64 = 1_000_000_000;

/// What a task has used during one interval.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CpuUse {
    /// The average, in billionths of a processor.
    pub nano_cpus: u64,
    /// How long the task's process had run when the interval began.
    pub age: Duration,
}

/// Remembers since when each service has had too few or too many tasks. A new leader starts without this.
#[derive(Debug, Default)]
pub struct Autoscaler(BTreeMap<ServiceId, (Trend, Timestamp)>);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Trend {
    Out,
    In,
}

impl Autoscaler {
    /// Call this about once a second, with the recent reports.
    pub fn decide(
        &mut self,
        state: &State,
        used: &BTreeMap<TaskId, CpuUse>,
        now: Timestamp,
    ) -> Vec<Command> {
        let before = std::mem::take(&mut self.0);
        let mut commands = Vec::new();
        for service in state
            .services()
            .filter(|service| !service.removing && !is_suspended(service))
        {
            let Some(load) = Load::of(state, service, used) else {
                continue;
            };
            let Some((trend, replicas)) = load.wanted() else {
                continue;
            };
            if trend == Trend::Out && crate::second_servers::must_not_grow(state, service) {
                continue;
            }
            let known = before.get(&service.id).filter(|(known, _)| *known == trend);
            let since = known.map_or(now, |(_, since)| *since);
            self.0.insert(service.id.clone(), (trend, since));
            let is_rested = service
                .scaling
                .as_ref()
                .is_none_or(|last| now.since(last.at) >= IN_EVERY);
            let is_due = match trend {
                Trend::Out => now.since(since) >= OUT_AFTER,
                Trend::In => now.since(since) >= IN_AFTER && is_rested,
            };
            if is_due {
                let (id, expected) = (service.id.clone(), service.version);
                commands.push(Command::Autoscale {
                    id,
                    expected,
                    replicas,
                    reason: load.reason(replicas),
                });
            }
        }
        commands
    }
}

/// Whether an update runs or is paused. Its load says little, and new tasks would have a version that may be broken.
#[must_use]
pub fn is_suspended(service: &Service) -> bool {
    service.is_updating()
        || service
            .update_status
            .as_ref()
            .is_some_and(UpdateStatus::is_paused)
}

/// The use of the tasks that count. There is at least one.
struct Load {
    settings: Autoscale,
    replicas: u32,
    tasks: u128,
    /// Tasks that fit on no node. They are known to use nothing.
    unplaced: u128,
    /// In hundredths of a percent.
    total: u128,
}

impl Load {
    fn of(state: &State, service: &Service, used: &BTreeMap<TaskId, CpuUse>) -> Option<Self> {
        let (settings, replicas) = service.spec.autoscale.zip(service.spec.mode.replicas())?;
        let resources = &service.spec.task.resources;
        let units = [
            resources.reservations.nano_cpus,
            resources.limits.nano_cpus,
            ONE_CPU,
        ];
        let unit = u128::from(units.into_iter().find(|&unit| unit > 0)?);
        let serving = state
            .tasks_of(&service.id)
            .filter(|task| task.is_member() && task.is_healthy());
        let counted = serving
            .filter_map(|task| used.get(&task.id))
            .filter(|one| one.age >= WARM_UP);
        let (tasks, sum) = counted.fold((0, 0), |(tasks, sum), one| {
            (tasks + 1, sum + u128::from(one.nano_cpus))
        });
        let unplaced = state
            .tasks_of(&service.id)
            .filter(|task| task.is_member() && task.node.is_none());
        (tasks > 0).then(|| Self {
            settings,
            replicas,
            tasks,
            unplaced: unplaced.count() as u128,
            total: sum * 10_000 / unit,
        })
    }

    fn wanted(&self) -> Option<(Trend, u32)> {
        let needed_at = |percent_of_target: u128| {
            let each = u128::from(self.settings.cpu_percent()) * percent_of_target;
            self.settings.bound(
                self.total
                    .div_ceil(each.max(1))
                    .try_into()
                    .unwrap_or(u32::MAX),
            )
        };
        if needed_at(100) > self.replicas {
            return Some((Trend::Out, needed_at(100)));
        }
        let is_complete = self.tasks + self.unplaced >= self.replicas.into();
        (is_complete && needed_at(IN_BELOW) < self.replicas).then(|| (Trend::In, self.replicas - 1))
    }

    fn reason(&self, replicas: u32) -> String {
        format!(
            "scaled from {} to {replicas} tasks: they used {} % CPU, and the target is {} %",
            self.replicas,
            self.total.div_ceil(self.tasks * 100),
            self.settings.cpu_percent()
        )
    }
}

#[cfg(test)]
mod tests;
