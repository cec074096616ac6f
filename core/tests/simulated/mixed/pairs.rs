//! Counts the scenarios in which two features were at work in the same tick. A feature that is only configured does not
//! count.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

use swarmlet_core::model::{
    Availability, DeploymentState, HostPhase, OperationKind, Service, Task, UpdateState,
};

use super::promises::{is_loader, step_of};
use crate::simulation::Simulation;

type IsAtWork = fn(&Simulation) -> bool;

const FEATURES: [(&str, IsAtWork); 15] = [
    ("hosts", |it| {
        swarmlet_core::hosts::status(&it.state)
            .is_some_and(|it| matches!(it.phase, HostPhase::Growing | HostPhase::Shrinking))
    }),
    ("depends", |it| {
        service(it, |one| {
            one.gate.is_some() || (one.waiting && !one.spec.depends_on.is_empty())
        })
    }),
    ("step", |it| {
        task(it, |one| step_of(&it.state, one).is_some())
    }),
    ("sidecar", |it| {
        task(it, |one| {
            one.spec.has_sidecars() && !(one.is_healthy() && one.is_member())
        })
    }),
    ("canary", |it| {
        service(it, |one| one.undecided_release().is_some() && !one.waiting)
    }),
    ("schedule", |it| {
        service(it, |one| one.runs.active().is_some())
    }),
    ("run", |it| task(it, |one| one.spec.needs_client())),
    ("backup", |it| operation(it, OperationKind::Backup)),
    ("move", |it| operation(it, OperationKind::Move)),
    ("loader", |it| task(it, is_loader)),
    ("drain", |it| {
        let node = |task: &Task| it.state.node(task.node.as_ref()?);
        task(it, |one| {
            node(one).is_some_and(|node| node.spec.availability == Availability::Drain)
        })
    }),
    ("rollback", |it| {
        let mut deployments = it.state.deployments();
        deployments.any(|one| one.restores.is_some() && one.state == DeploymentState::Running)
            || service(it, |one| {
                one.update_status
                    .iter()
                    .any(|it| it.state == UpdateState::RollbackStarted)
            })
    }),
    ("lost", |it| {
        task(it, |one| one.node.iter().any(|id| !it.is_connected(id)))
    }),
    ("outage", |it| {
        let mut hosts = it.agents.values().map(|agent| &agent.host);
        hosts.any(|host| {
            !host.is_off && (host.is_daemon_stopped || host.is_engine_stopped || host.is_disk_full)
        })
    }),
    ("leader", |it| {
        it.leader_for() < it.elapsed().min(Duration::from_secs(5))
    }),
];

/// The pairs of one scenario.
#[derive(Default)]
pub(super) struct Met(BTreeSet<(&'static str, &'static str)>);

#[derive(Default)]
pub(super) struct Pairs(BTreeMap<(&'static str, &'static str), usize>);

impl Met {
    pub(super) fn look(&mut self, simulation: &Simulation) {
        let at_work = FEATURES
            .iter()
            .filter(|(_, is_at_work)| is_at_work(simulation));
        let names: Vec<&str> = at_work.map(|(name, _)| *name).collect();
        self.0.extend(pairs(&names));
    }
}

impl Pairs {
    pub(super) fn add(&mut self, met: &Met) {
        for pair in &met.0 {
            *self.0.entry(*pair).or_default() += 1;
        }
    }

    pub(super) fn missing(&self) -> Vec<(&'static str, &'static str)> {
        let names = FEATURES.map(|(name, _)| name);
        pairs(&names)
            .filter(|pair| !self.0.contains_key(pair))
            .collect()
    }
}

impl fmt::Display for Pairs {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names = FEATURES.map(|(name, _)| name);
        writeln!(
            f,
            "scenarios in which two features were at work at the same time:"
        )?;
        for (row, column) in pairs(&names) {
            write!(f, "{:>9}", self.0.get(&(row, column)).unwrap_or(&0))?;
            if row == column {
                writeln!(f, " {row}")?;
            }
        }
        names.iter().try_for_each(|name| write!(f, "{name:>9}"))?;
        writeln!(f)
    }
}

/// Each name with those before it, and with itself.
fn pairs(names: &[&'static str]) -> impl Iterator<Item = (&'static str, &'static str)> {
    let rows = names.iter().enumerate();
    rows.flat_map(move |(at, row)| names[..=at].iter().map(move |column| (*row, *column)))
}

fn service(simulation: &Simulation, counts: impl Fn(&Service) -> bool) -> bool {
    simulation.state.services().any(counts)
}

fn task(simulation: &Simulation, counts: impl Fn(&Task) -> bool) -> bool {
    simulation
        .state
        .tasks()
        .any(|task| task.is_live() && counts(task))
}

fn operation(simulation: &Simulation, kind: OperationKind) -> bool {
    simulation
        .state
        .operations()
        .any(|one| one.is_active() && one.kind == kind)
}
