//! Work with limited restarts, when its node is drained, silent or lost.

use crate::command::Command;
use crate::model::{
    Availability, Condition, Dependency, JobOutcome, ModeKind, NodeState, OneOffCommand, Problem,
    ProblemKind, RestartCondition, ServiceSpec, Task, TaskState,
};
use crate::testing::{World, node, node_id, service_id, spec};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Work {
    Job,
    GlobalJob,
    Triggered,
    Step,
    /// A service of this mode, whose completion another one awaits.
    Awaited(ModeKind),
}

const ALL: [Work; 6] = [
    Work::Job,
    Work::GlobalJob,
    Work::Triggered,
    Work::Step,
    Work::Awaited(ModeKind::Replicated),
    Work::Awaited(ModeKind::Global),
];

/// Work without restarts that runs on node 2. Node 3 could take it, unless it is global.
fn running(work: Work, edit: impl FnOnce(&mut ServiceSpec)) -> (World, Task) {
    let (mut world, mut job) = (World::new(2), spec("job", 1));
    job.task.restart.condition = Some(RestartCondition::None);
    job.task.placement.constraints = vec!["node.hostname!=n1".parse().unwrap()];
    job.mode = match work {
        Work::Job | Work::Triggered => ModeKind::ReplicatedJob.initial(),
        Work::GlobalJob => ModeKind::GlobalJob.initial(),
        Work::Step => job.mode,
        Work::Awaited(mode) => mode.initial(),
    };
    job.triggers.manual = (work == Work::Triggered).then_some(true);
    job.pre_start
        .extend((work == Work::Step).then(OneOffCommand::default));
    edit(&mut job);
    let is_global = job.mode.is_global();
    world.create(1, job);
    if work == Work::Triggered {
        world.update(1, |job| job.task.force_update += 1);
    }
    if let Work::Awaited(_) = work {
        let mut web = spec("web", 0);
        web.depends_on.push(Dependency {
            service: "job".to_owned(),
            condition: Condition::Completed,
        });
        world.create(2, web);
    }
    world.settle();
    world.run_all();
    if !is_global {
        let node = Box::new(node(3));
        world.ok(Command::AddNode { node });
    }
    let task = world.state.tasks_on(&node_id(2)).next().unwrap().clone();
    (world, task)
}

fn silence(world: &mut World, problems: &[ProblemKind]) {
    world.node_is(2, NodeState::Down);
    let since = world.now;
    let problems = problems.iter().cloned().map(|kind| Problem { since, kind });
    let (id, problems) = (node_id(2), problems.collect());
    world.ok(Command::ReportProblems { id, problems });
    world.settle();
}

/// The states of all tasks of the same service, in the order of their progress.
fn states(world: &World, task: &Task) -> Vec<TaskState> {
    let tasks = world.state.tasks_of(&task.service);
    let mut states = Vec::from_iter(tasks.map(|task| task.status.state));
    states.sort();
    states
}

#[test]
fn work_finishes_on_a_silent_or_drained_node() {
    let events: [fn(&mut World); 2] = [
        |world| silence(world, &[ProblemKind::Silent]),
        |world| world.availability(2, Availability::Drain),
    ];
    for (work, event) in ALL
        .into_iter()
        .flat_map(|work| events.map(|event| (work, event)))
    {
        let (mut world, task) = running(work, |_| {});
        event(&mut world);
        world.settle();
        assert_eq!(states(&world, &task), [TaskState::Running], "{work:?}");
        assert!(world.state.task(&task.id).unwrap().is_member(), "{work:?}");
        world.node_is(2, NodeState::Ready);
        world.report(&task.id, TaskState::Complete);
        world.settle();
        world.availability(2, Availability::Active);
        world.settle();
        assert_eq!(states(&world, &task), [TaskState::Complete], "{work:?}");
    }
}

#[test]
fn work_fails_with_its_node_and_stays_failed() {
    for work in ALL {
        let (mut world, task) = running(work, |_| {});
        silence(&mut world, &[]);
        let status = &world.state.task(&task.id).unwrap().status;
        assert_eq!(
            status.error.as_deref(),
            Some("node n2 was lost or removed, so the work may be incomplete")
        );
        world.node_is(2, NodeState::Ready);
        world.settle();
        assert_eq!(states(&world, &task), [TaskState::Failed], "{work:?}");
        let runs = &world.state.service(&service_id(1)).unwrap().runs.history;
        let outcome = runs.last().map(|run| run.outcome);
        assert_eq!(
            outcome,
            (work == Work::Triggered).then_some(JobOutcome::Failed)
        );
    }
}

#[test]
fn work_fails_if_its_node_leaves_or_is_removed() {
    let events: [fn(&mut World, &Task); 2] = [
        |world, task| world.report(&task.id, TaskState::Shutdown),
        |world, _| world.ok(Command::RemoveNode { id: node_id(2) }),
    ];
    for event in events {
        let (mut world, task) = running(Work::Job, |_| {});
        event(&mut world, &task);
        world.settle();
        assert_eq!(states(&world, &task), [TaskState::Failed]);
    }
}

#[test]
fn a_lost_node_costs_an_attempt() {
    let (mut world, task) = running(Work::Job, |job| {
        job.task.restart.condition = Some(RestartCondition::OnFailure);
        job.task.restart.max_attempts = Some(1);
    });
    silence(&mut world, &[ProblemKind::Silent]);
    assert_eq!(states(&world, &task), [TaskState::Running]);
    silence(&mut world, &[]);
    world.pass(std::time::Duration::from_secs(10));
    world.settle();
    world.run_all();
    assert_eq!(
        states(&world, &task),
        [TaskState::Running, TaskState::Failed]
    );
    world.node_is(2, NodeState::Ready);
    world.node_is(3, NodeState::Down);
    world.settle();
    assert_eq!(states(&world, &task), [TaskState::Failed; 2]);
}

#[test]
fn the_next_run_waits_for_a_silent_node_but_a_removal_does_not() {
    let (mut world, task) = running(Work::Job, |_| {});
    silence(&mut world, &[ProblemKind::Silent]);
    world.update(1, |job| job.task.force_update += 1);
    world.settle();
    assert_eq!(states(&world, &task), [TaskState::Running]);
    world.ok(Command::RemoveService { id: service_id(1) });
    world.settle();
    assert_eq!(states(&world, &task), []);
}
