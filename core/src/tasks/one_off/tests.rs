use std::time::Duration;

use super::*;
use crate::model::{
    Attachment, Condition, Dependency, FailureAction, Mount, MountKind, NAMESPACE_LABEL, Network,
    NodeState, OneOffCommand, RegistryAuth, ServiceMode, ServiceSpec, Task, TaskState, UpdateState,
};
use crate::rerun::needs_another_run;
use crate::testing::{World, ingress, service_id, spec, volume};
use crate::verdict::{self, Aim, Goal};

mod runs;
mod steps;

fn command(word: &str) -> OneOffCommand {
    OneOffCommand {
        args: vec![word.to_owned()],
        ..OneOffCommand::default()
    }
}

fn web(world: &World) -> &Service {
    world.state.service(&service_id(1)).unwrap()
}

/// The names of all one-off jobs that are not being removed, sorted.
fn jobs(world: &World) -> Vec<String> {
    let all = world.state.services().filter(|it| !it.removing);
    let jobs = all.filter(|it| it.spec.one_off.is_some());
    let mut names: Vec<String> = jobs.map(|it| it.spec.name.clone()).collect();
    names.sort();
    names
}

/// The live task of a service.
#[track_caller]
fn task_of(world: &World, name: &str) -> Task {
    let mut tasks = world.state.tasks().filter(|task| task.is_live());
    tasks.find(|it| it.service_name == name).unwrap().clone()
}

/// Lets the live task of a service reach a state, and the leader react.
#[track_caller]
fn reach(world: &mut World, name: &str, state: TaskState) {
    let task = task_of(world, name);
    world.report(&task.id, state);
    world.settle();
}
