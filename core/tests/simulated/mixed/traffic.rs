//! Clients: what balancers count for tasks and releases, and the CPU that tasks use.

use swarmlet_core::autoscale::CpuUse;
use swarmlet_core::endpoints::EndpointState;
use swarmlet_core::model::{Answers, ReleaseCounts, RequestTotals, Served, TaskId, WaitTotals};
use swarmlet_core::release::Counted;
use swarmlet_core::state::State;

use crate::agent::Behaviour;
use crate::simulation::Simulation;

/// Sends twenty requests to each task behind a route, and a hundred to each service that has a release, by the shares of
/// the routing table.
pub(super) fn request(simulation: &mut Simulation) {
    let listeners = simulation.table.listeners.iter();
    let routes = listeners.filter(|listener| listener.options.reads_http());
    let endpoints = routes.flat_map(|route| &route.endpoints);
    let ready = endpoints.filter(|endpoint| endpoint.state == EndpointState::Ready);
    let totals = ready.map(|endpoint| {
        let task = endpoint.task.clone();
        let served = served(&simulation.state, std::slice::from_ref(&task), 20);
        let abandoned = served.answers.map_or(0, |answers| answers.abandoned);
        let (requests, errors) = (served.requests - abandoned, served.errors);
        let waits = WaitTotals {
            sent: served.requests,
            answered: requests,
            unanswered: abandoned,
            abandoned,
        };
        (
            task,
            RequestTotals {
                requests,
                errors,
                waits,
            },
        )
    });
    simulation.requests = totals.collect();
    let before = std::mem::take(&mut simulation.counted);
    for split in &simulation.table.splits {
        let share = u64::from(split.percent);
        let mut counts = ReleaseCounts {
            new: served(&simulation.state, &split.new, share),
            old: served(&simulation.state, &split.old, 100 - share),
        };
        let (service, round) = (split.service.clone(), split.round);
        if let Some(earlier) = before
            .iter()
            .find(|it| it.service == service && it.round == round)
        {
            counts.add(&earlier.counts);
        }
        simulation.counted.push(Counted {
            cohorts: Vec::new(),
            service,
            round,
            counts,
        });
    }
}

/// From now on, the tasks that run use this much of a processor.
pub(super) fn load(simulation: &mut Simulation, percent: u64) {
    let used = CpuUse {
        nano_cpus: percent * 10_000_000,
        age: simulation.elapsed(),
    };
    let tasks = simulation.state.tasks();
    simulation.cpu = tasks.map(|task| (task.id.clone(), used)).collect();
}

fn served(state: &State, tasks: &[TaskId], requests: u64) -> Served {
    let mut tasks = tasks.iter().filter_map(|id| state.task(id));
    let serving = tasks.find(|task| task.is_healthy());
    serving.map_or_else(Served::default, |task| {
        let count = |behaviour| requests * u64::from(Behaviour::of(task) == Some(behaviour));
        let (errors, abandoned) = (
            count(Behaviour::AnswersErrors),
            count(Behaviour::AnswersNothing),
        );
        let answers = Answers {
            good: requests - errors - abandoned,
            abandoned,
            ..Answers::default()
        };
        Served {
            requests,
            errors,
            answers: Some(answers),
            ..Served::default()
        }
    })
}
