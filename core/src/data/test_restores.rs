//! Decides when a built-in dump is loaded for a test, and on which node.
//!
//! ```text
//! a newer dump, and: no test yet, another image or data, a failed test, or a week ─▶ due
//! due ─▶ a node has room ─▶ begin ─▶ passed, or failed: a problem
//!         └─ none has, or the test is inconclusive: postponed, a warning
//! ```
//!
//! Tests run next to the sets, and delay none. `--backup-verify` instead tests every backup within its set.
//!
//! # Invariants
//!
//! - A failed test removes nothing, and marks no backup as unusable.
//! - Retention [spares](kept) the last dump that has passed, also while all is well: a weekly test may find a fault only
//!   after that dump would have expired.
//! - A test [gives way](must_yield) to deployments and to users' operations. That is no failure.
//! - If its node runs out of memory, the test is killed first.

use std::time::Duration;

use crate::backup_schedule::{is_paused, planned};
use crate::first_backups::is_being_deployed;
use crate::model::{
    Availability, BackupMethod, BackupSchedule, DeploymentState, Dump, Impairment, MountKind, Node,
    NodeId, Operation, OperationKind, ProblemKind, Resources, RuntimeKind, Task, TaskState,
    TestRestore, Timestamp, cut,
};
use crate::operations::loader;
use crate::operations::members::{backup_record, dump_source};
use crate::scheduler;
use crate::state::State;

/// A week, without what a late start may take from it.
const EVERY: Duration = Duration::from_secs((7 * 24 - 2) * 3600);

/// Every manager stores the reason.
const MAX_REASON_BYTES: usize = 1000;

/// The dumps of one volume, as a test finds them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TestSubject {
    /// The name of its backups.
    pub volume: String,
    /// See [`TestRestore::images`].
    pub images: String,
    /// See [`TestRestore::data`].
    pub data: Timestamp,
}

/// How far a test has come.
#[derive(Debug, Clone, Copy)]
pub enum TestStep<'a> {
    /// It loads the dump in the set of this time.
    Begun(Timestamp),
    /// That dump has passed.
    Passed(Timestamp),
    /// The dump does not load, for this reason.
    Failed(&'a str),
    /// No node can test it, for this reason.
    Postponed(&'a str),
}

/// The running databases with a built-in dump. A test is a job, so it waits for the first deployment after an upgrade.
#[must_use]
pub fn subjects(state: &State) -> Vec<TestSubject> {
    let is_built_in = |method: &BackupMethod| {
        matches!(method, BackupMethod::Dump(dump)
            if Dump::is_pair(&dump.command) && dump.load.as_ref() == Some(&dump.command))
    };
    let subject = |(volume, method): (String, BackupMethod)| {
        let (task, _) = dump_source(state, &volume).ok()?;
        let service = state.service(&task.service)?;
        let images = task.spec.containers.iter();
        let images = Vec::from_iter(images.map(|container| container.image.as_str())).join(" ");
        let data = backup_record(state, &volume)?.data();
        (is_built_in(&method) && service.has_default_backups).then_some(TestSubject {
            volume,
            images,
            data,
        })
    };
    planned(state).into_iter().filter_map(subject).collect()
}

/// The tests that are due.
#[must_use]
pub fn due(state: &State, now: Timestamp) -> Vec<TestSubject> {
    let Some(schedule) = state.backup_schedule() else {
        return Vec::new();
    };
    let mut subjects = subjects(state);
    subjects.retain(|subject| {
        let last =
            backup_record(state, &subject.volume).and_then(|volume| volume.last_backup.as_ref());
        let Some(last) = last.filter(|last| last.is_dump) else {
            return false;
        };
        let mut tests = schedule.test_restores.iter();
        tests
            .find(|test| test.volume == subject.volume)
            .is_none_or(|test| {
                // The test of a new image needs a dump that this image has made.
                let has_changed = (&test.images, test.data) != (&subject.images, subject.data)
                    && dump_source(state, &subject.volume)
                        .is_ok_and(|(task, _)| last.at > task.created_at);
                last.at > test.at
                    && (has_changed || test.failure.is_some() || now.since(test.at) >= EVERY)
            })
    });
    // `--backup-verify` is about to test the dumps of an open set.
    let is_open = schedule.verifies && schedule.open.is_some();
    subjects.retain(|subject| !is_open && is_allowed(state, &subject.volume, now));
    subjects
}

/// The nodes with room for a test, the best first. The database's own node is the last.
#[must_use]
pub fn nodes(state: &State, volume: &str) -> Vec<NodeId> {
    let Ok((task, _)) = dump_source(state, volume) else {
        return Vec::new();
    };
    let has_room = |node: &&Node| can_spare(node) && scheduler::fits_copy(state, node, task);
    let mut nodes = Vec::from_iter(state.nodes().filter(has_room));
    nodes.sort_by_key(|node| {
        let tasks = state.tasks_on(&node.id).filter(|task| task.is_live());
        (task.node.as_ref() == Some(&node.id), tasks.count())
    });
    nodes.into_iter().map(|node| node.id.clone()).collect()
}

/// Whether the test of a volume on a node must end now, or not begin.
#[must_use]
pub fn must_yield(state: &State, volume: &str, node: &NodeId) -> bool {
    let is_in_the_way = |operation: &Operation| {
        let is_near = operation.target.as_ref() == Some(node)
            || operation.volumes.iter().any(|name| name == volume);
        operation.is_active()
            && is_near
            && operation.kind != OperationKind::Backup
            && !operation.is_default_test()
    };
    // The reservations of the test may be what a new task lacks.
    let waits = |task: &Task| {
        task.node.is_none()
            && task.is_live()
            && !task.spec.is_loader()
            && task.spec.reservations() != Resources::default()
    };
    let is_deploying = state
        .deployments()
        .any(|deployment| deployment.state == DeploymentState::Running);
    !is_allowed(state, volume, state.time())
        || (is_deploying && state.tasks().any(waits))
        || !state
            .node(node)
            .is_some_and(|node| can_spare(node) && node.spec.availability == Availability::Active)
        || dump_source(state, volume).is_err()
        || state.operations().any(is_in_the_way)
}

/// Whether the failure of a test says nothing about its dump: the loader has no place or image, was killed for memory, or has
/// ended without the other mounts of its service, which only a real restore gives it.
#[must_use]
pub fn is_inconclusive(state: &State, operation: &Operation, service: &str) -> bool {
    let has_other_mounts = state.service_named(service).is_some_and(|service| {
        let mounts = service
            .spec
            .task
            .containers
            .iter()
            .flat_map(|container| &container.mounts);
        mounts
            .filter(|mount| mount.kind != MountKind::Tmpfs && mount.stored().is_none())
            .count()
            > 1
    });
    let job = loader::job_id(&operation.id);
    let mut loaders = state.tasks_of(&job);
    operation.is_default_test()
        && loaders.all(|task| {
            let container = task.status.container.as_ref();
            let has_ended =
                task.status.state == TaskState::Failed || task.status.state == TaskState::Complete;
            container.is_some_and(|container| container.memory_kill.is_some())
                || if has_ended {
                    has_other_mounts
                } else {
                    task.status.state != TaskState::Running
                }
        })
}

/// The dumps that retention spares, each with the time of its set: the last one that has passed, and one under test.
pub fn kept(schedule: &BackupSchedule) -> impl Iterator<Item = (&str, Timestamp)> {
    schedule.test_restores.iter().flat_map(|test| {
        let sets = test.passed_set.into_iter().chain(test.pending_set);
        sets.map(|set| (test.volume.as_str(), set))
    })
}

/// Records a step of a test.
pub fn note(
    schedule: &mut BackupSchedule,
    subject: &TestSubject,
    step: TestStep<'_>,
    now: Timestamp,
) {
    let tests = &mut schedule.test_restores;
    let known = tests.iter().position(|test| test.volume == subject.volume);
    let mut test = known.map_or_else(TestRestore::default, |at| tests.remove(at));
    let stored = |reason: &str| Some(cut(reason.replace(char::is_control, " "), MAX_REASON_BYTES));
    test.volume.clone_from(&subject.volume);
    (test.pending_set, test.postponed) = (None, None);
    match step {
        TestStep::Begun(set) => test.pending_set = Some(set),
        TestStep::Passed(set) => (test.passed_set, test.failure) = (Some(set), None),
        TestStep::Failed(reason) => test.failure = stored(reason),
        TestStep::Postponed(reason) => test.postponed = stored(reason),
    }
    if matches!(step, TestStep::Passed(_) | TestStep::Failed(_)) {
        (test.images, test.data, test.at) = (subject.images.clone(), subject.data, now);
    }
    if !schedule.skips_test_restores {
        tests.insert(known.unwrap_or(tests.len()), test);
    }
}

fn is_allowed(state: &State, volume: &str, now: Timestamp) -> bool {
    state
        .writable_schedule()
        .is_some_and(|schedule| !schedule.skips_test_restores)
        && !is_paused(state, now)
        && !is_being_deployed(state, volume)
}

/// A second server must not cost the node its last memory or disk space.
fn can_spare(node: &Node) -> bool {
    let lacks_memory = node.problems.iter().any(|problem| {
        matches!(&problem.kind, ProblemKind::Impaired(found) if found.duty == Impairment::MEMORY)
    });
    node.is_ready()
        && node.description.runtime == RuntimeKind::Docker
        && !node.has_full_disk()
        && !lacks_memory
}

#[cfg(test)]
#[path = "test_restores_tests.rs"]
mod tests;
