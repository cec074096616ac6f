//! Repeats `pre_start` steps and migration services after a restore on a new host, if their database is older than their
//! completion. The cluster's state may be seconds old, and a dump a day.
//!
//! ```text
//!                        the databases are back, and older                  the steps have completed
//! restore ─▶ undecided ────────────────────────────────────▶ running ──────────────────────────────▶ tasks start
//!                ╰────────────────────────── no database is older ─────────────────────────────────────────╯
//! ```
//!
//! The leader's loop that fetches volumes asks [`next`], because only it knows the time of the data. An unknown time counts
//! as older: steps are safe to repeat, but a missing migration breaks the application.
//!
//! # Invariants
//!
//! - The steps of a service are repeated at most once for each restore, in the order of `depends_on`. No other job runs.
//! - Until then, no new task of the service starts, nor of a service that awaits the migration, nor of a scheduled job of
//!   its stack.
//! - A database never waits for a step that waits for that database: its own steps need only its volume.
//!
//! # Failures
//!
//! | event | effect |
//! |---|---|
//! | the database's host has survived | nothing is repeated |
//! | the leader changes, or a user restores or removes the volume | the steps are repeated |
//! | a step fails | the tasks wait for the next deployment, which runs all steps |
//! | the last deployment had failed | the same; after a rollback, the steps of that version run |

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::{dependencies, is_homeless};
use crate::command::Command;
use crate::model::{
    Condition, Dependency, DeploymentState, Mount, NAMESPACE_LABEL, Node, NodeState, Service,
    StepRepeat, Task, TaskState, Timestamp, Volume, is_local,
};
use crate::one_off::steps::{self, Pending};
use crate::rules::members::{backup_name, is_returning};
use crate::rules::work::is_one_time;
use crate::state::State;

/// How long a running server gets to open a TCP port. It may have only a Unix socket.
const LISTEN_WITHIN: Duration = Duration::from_secs(60);

/// What becomes of the steps of one service.
#[derive(Debug, Clone, PartialEq, Eq)]
#[expect(
    clippy::large_enum_variant,
    reason = "the value is used at once, and never stored"
)]
pub enum NextRepeat {
    /// The leader proposes this.
    Propose(Command),
    /// Something is in progress.
    Wait(String),
    /// A user must act.
    Fail(String),
}

/// A mount with data that steps may have changed.
struct Database<'a> {
    owner: &'a Service,
    mount: &'a Mount,
    /// Whether the steps reach the data through the tasks of its owner.
    is_served: bool,
}

/// Whether a restored cluster has to decide about the steps of a service.
pub(crate) fn applies(state: &State, service: &Service) -> bool {
    // The backup may be from the middle of another restore.
    let has_migrated = service.step_repeat.is_some() || is_completed_migration(state, service);
    if service.removing || !(has_steps(service) || has_migrated) {
        return false;
    }
    // The dump of a service with a primary is loaded through its tasks, so these must not wait.
    let holds_members = state
        .services()
        .any(|other| other.spec.has_primary() && is_held_by(other, service));
    !holds_members && !databases(state, service).is_empty()
}

/// The next step for each service that still waits. `restored` has the time of the data in each volume that this leader has
/// fetched, by the name of its backups.
pub fn next<'a>(
    state: &'a State,
    restored: &'a BTreeMap<String, Timestamp>,
    now: Timestamp,
) -> impl Iterator<Item = (&'a Service, NextRepeat)> {
    let services = state.services().filter(|service| !service.removing);
    services.filter_map(move |service| {
        let next = match service.step_repeat? {
            StepRepeat::Undecided => decide(state, service, restored, now),
            StepRepeat::Running => follow(state, service, now),
        };
        Some((service, next))
    })
}

/// Why the new tasks of a service must stay pending.
pub(crate) fn holds_back(state: &State, service: &Service) -> Option<String> {
    if let Some(one_off) = &service.spec.one_off {
        // A deployment that was running goes on, and its step would find no database.
        let parent = state.service(&one_off.parent).filter(|parent| {
            one_off.step.is_some() && parent.step_repeat == Some(StepRepeat::Undecided)
        })?;
        let mut all = databases(state, parent).into_iter();
        return all.find_map(|database| database.unavailable(state));
    }
    let awaited = service.spec.depends_on.iter();
    let awaited = awaited.filter_map(|dependency| state.service_named(&dependency.service));
    let is_triggered = service.spec.is_triggered();
    let stack = service
        .spec
        .labels
        .get(NAMESPACE_LABEL)
        .filter(|_| is_triggered);
    let awaited = awaited.chain(stack.into_iter().flat_map(|stack| state.services_of(stack)));
    // The tasks of a migration service are the migration.
    let is_migrating = || !service.waiting && is_migration(state, service);
    let cause = awaited.chain([service]).find(|other| {
        other.step_repeat.is_some()
            && !other.removing
            && (is_triggered || is_held_by(service, other))
            && !(other.id == service.id && is_migrating())
    })?;
    let failure = failure(state, cause, state.time());
    Some(failure.unwrap_or_else(|| {
        format!(
            "the restored database may lack the migrations of service {name}; if it does, they run again first: to \
             follow them, run `swarmlet service logs {name}`",
            name = cause.spec.name
        )
    }))
}

fn is_held_by(service: &Service, cause: &Service) -> bool {
    let awaits = |dependency: &Dependency| {
        dependency.condition == Condition::Completed && dependency.service == cause.spec.name
    };
    (service.id == cause.id && has_steps(service)) || service.spec.depends_on.iter().any(awaits)
}

/// The steps of a job only prepare its run, which is not repeated.
fn has_steps(service: &Service) -> bool {
    !service.spec.pre_start.is_empty() && !service.spec.mode.is_job()
}

fn decide(
    state: &State,
    service: &Service,
    restored: &BTreeMap<String, Timestamp>,
    now: Timestamp,
) -> NextRepeat {
    let (id, all) = (service.id.clone(), databases(state, service));
    if let Some(reason) = all.iter().find_map(|database| database.absent(state)) {
        let mut records = all.iter().flat_map(|database| database.records(state));
        let is_coming = records.any(|volume| {
            let is_silent = |node: &Node| node.status.state == NodeState::Unknown;
            is_returning(state, &backup_name(state, &volume.name))
                || state.node(&volume.node).is_some_and(is_silent)
        });
        if is_coming {
            return NextRepeat::Wait(reason);
        }
        return NextRepeat::Fail(format!(
            "service {} waits for its database: {reason}",
            service.spec.name
        ));
    }
    let completed = completion(state, service);
    let is_older = |database: &Database<'_>| database.is_older(state, restored, completed);
    let migrates = has_steps(service) || is_migration(state, service);
    if !migrates || completed >= restored_at(state) || !all.iter().any(is_older) {
        return NextRepeat::Propose(Command::EndRepeat { id });
    }
    if let Some(reason) = failure(state, service, now) {
        return NextRepeat::Fail(reason);
    }
    let unready = |dependency: &Dependency| {
        let other = state.service_named(&dependency.service);
        if other.is_some_and(|other| other.step_repeat.is_some()) {
            return Some(dependency.to_string());
        }
        unmet(state, dependency)
    };
    let is_deploying = service.waiting || service.gate.is_some();
    let reason = is_deploying.then(|| "its deployment must finish first".to_owned());
    let reason = reason
        .or_else(|| all.iter().find_map(|one| one.not_listening(state, now)))
        .or_else(|| dependencies::awaited(state, service).find_map(unready));
    reason.map_or(
        NextRepeat::Propose(Command::RepeatSteps { id }),
        NextRepeat::Wait,
    )
}

/// Why a dependency is not ready. A task on a lost node still looks healthy until its replacement runs.
fn unmet(state: &State, dependency: &Dependency) -> Option<String> {
    let is_lost = |other: &Service| {
        let is_on_ready_node = |task: &Task| {
            task.node
                .as_ref()
                .and_then(|id| state.node(id))
                .is_some_and(Node::is_ready)
        };
        let serving = || state.tasks_of(&other.id).filter(|task| task.is_healthy());
        serving().next().is_some() && !serving().any(is_on_ready_node)
    };
    let other = state.service_named(&dependency.service);
    let lost = other.is_some_and(is_lost).then(|| dependency.to_string());
    lost.or_else(|| dependencies::check(state, dependency).err())
}

fn follow(state: &State, service: &Service, now: Timestamp) -> NextRepeat {
    let is_over = !is_migration(state, service) || is_completed_migration(state, service);
    if is_over && !service.waiting {
        let id = service.id.clone();
        return NextRepeat::Propose(Command::EndRepeat { id });
    }
    let running = || NextRepeat::Wait("its migrations are running".to_owned());
    failure(state, service, now).map_or_else(running, NextRepeat::Fail)
}

/// Why the steps of a service do not complete without a user.
pub(crate) fn failure(state: &State, service: &Service, now: Timestamp) -> Option<String> {
    let is_current = |task: &&Task| task.spec_version == service.spec_version;
    let has_failed =
        |task: &Task| matches!(task.status.state, TaskState::Failed | TaskState::Rejected);
    let unplaced = |job: &Service| {
        let mut tasks = state.tasks_of(&job.id).filter(|task| task.is_live());
        let task = tasks.find(|task| task.node.is_none() && is_homeless(state, task))?;
        task.status.error.clone()
    };
    let mut tasks = state.tasks_of(&service.id).filter(is_current);
    let is_running = service.step_repeat == Some(StepRepeat::Running);
    let reason = match steps::pending(state, service) {
        Some(Pending::Failed(failed)) => failed.reason,
        _ if service.has_closed_gate() || (service.waiting && steps::is_paused(service)) => {
            "its last deployment has failed".to_owned()
        }
        Some(Pending::Running(job)) if is_running => {
            let overdue = steps::overdue(state, service, now);
            return overdue.map(|failed| failed.reason).or(unplaced(job));
        }
        _ if !is_running || !is_migration(state, service) => return None,
        _ => match tasks.find(|task| has_failed(task)) {
            Some(task) => format!("task {} failed", task.name()),
            None => return unplaced(service),
        },
    };
    let name = &service.spec.name;
    let stack = service
        .spec
        .labels
        .get(NAMESPACE_LABEL)
        .filter(|_| !is_running);
    let other = match stack {
        Some(stack) => format!(", or run `swarmlet stack rollback {stack}`"),
        None => format!(", or run `swarmlet service update --force {name}`"),
    };
    Some(format!(
        "the restored database lacks the migrations of service {name}, and {reason}: see `swarmlet service logs \
         {name}`, then deploy again{other}"
    ))
}

fn is_migration(state: &State, service: &Service) -> bool {
    let mut others = state.services().filter(|other| other.id != service.id);
    !service.spec.is_triggered()
        && others.any(|other| !other.removing && is_held_by(other, service))
        && is_one_time(state, service)
}

fn is_completed_migration(state: &State, service: &Service) -> bool {
    let completed = Dependency {
        service: service.spec.name.clone(),
        condition: Condition::Completed,
    };
    is_migration(state, service) && dependencies::check(state, &completed).is_ok()
}

/// A time by which the steps of the version that serves had completed.
fn completion(state: &State, service: &Service) -> Timestamp {
    let own = (!has_steps(service)).then_some(service);
    let jobs = steps::jobs(state, service).into_iter().chain(own);
    let tasks = jobs.flat_map(|job| state.tasks_of(&job.id));
    let completed =
        tasks.filter(|task| task.status.state == TaskState::Complete && task.is_member());
    // A rollback and a failed deployment leave no job of that version.
    let deployed = || {
        let history = state.history(service.spec.labels.get(NAMESPACE_LABEL)?);
        let mut deployments = history.into_iter().filter(|deployment| {
            deployment.restores.is_none() && deployment.has_changed(&service.spec.name)
        });
        deployments
            .rfind(|deployment| deployment.state == DeploymentState::Succeeded)?
            .ended_at
    };
    let last = completed.map(|task| task.status.at).max();
    let before_restore = Timestamp(restored_at(state).0.saturating_sub(1));
    let bound = || deployed().unwrap_or(service.updated_at).min(before_restore);
    last.filter(|_| !service.waiting).unwrap_or_else(bound)
}

/// An incarnation is the time of its restore.
fn restored_at(state: &State) -> Timestamp {
    Timestamp(state.cluster().map_or(0, |cluster| cluster.incarnation))
}

/// The databases of a service: those in its stack and in its dependencies. Without any, they are the ones on its networks,
/// and all volumes that it or a dependency writes.
fn databases<'a>(state: &'a State, service: &'a Service) -> Vec<Database<'a>> {
    let lasting = || {
        let services = state.services();
        services.filter(|other| !other.removing && other.spec.one_off.is_none())
    };
    let mut all_servers = lasting().filter(|other| !servers(other).is_empty());
    if all_servers.any(|server| needed_by(state, server).contains(&*service.spec.name)) {
        return written(service).collect();
    }
    let (needed, stack) = (
        needed_by(state, service),
        service.spec.labels.get(NAMESPACE_LABEL),
    );
    let is_needed = |other: &&Service| needed.contains(&*other.spec.name);
    let related = lasting().filter(|other| {
        is_needed(other) || (stack.is_some() && other.spec.labels.get(NAMESPACE_LABEL) == stack)
    });
    let mut found = Vec::from_iter(related.flat_map(servers));
    let files = lasting().filter(is_needed);
    let files = files.filter(|other| other.spec.database_servers().is_empty());
    let files = files.flat_map(written);
    if found.is_empty() {
        let networks = |service: &'a Service| {
            let attachments = service.spec.task.networks.iter();
            BTreeSet::from_iter(attachments.map(|attachment| &attachment.network))
        };
        let own = networks(service);
        let near = lasting().filter(|other| {
            let theirs = networks(other);
            own == theirs || !own.is_disjoint(&theirs)
        });
        return near.flat_map(servers).chain(files).collect();
    }
    found.extend(files.filter(|database| {
        let mut backups = database.records(state).flat_map(|one| &one.last_backup);
        backups.any(|backup| backup.is_dump || backup.database_files.is_some())
    }));
    found
}

/// The names of a service and of all that it depends on, directly or not.
fn needed_by<'a>(state: &'a State, service: &'a Service) -> BTreeSet<&'a str> {
    let (mut names, mut left) = (BTreeSet::new(), vec![service]);
    while let Some(next) = left.pop() {
        if names.insert(&*next.spec.name) {
            let all = next.spec.depends_on.iter();
            left.extend(all.filter_map(|dependency| state.service_named(&dependency.service)));
        }
    }
    names
}

fn servers(owner: &Service) -> Vec<Database<'_>> {
    let servers = owner.spec.database_servers().into_iter();
    let servers = servers.filter(|server| !server.is_cache());
    let databases = servers.map(|server| Database {
        owner,
        mount: server.mount,
        is_served: true,
    });
    databases.filter(Database::has_records).collect()
}

fn written(owner: &Service) -> impl Iterator<Item = Database<'_>> {
    let databases = owner.spec.task.written_data().map(move |mount| Database {
        owner,
        mount,
        is_served: false,
    });
    databases.filter(Database::has_records)
}

impl<'a> Database<'a> {
    /// Whether the cluster records where its data is. Only such data is restored.
    fn has_records(&self) -> bool {
        is_local(self.mount) && !self.owner.spec.mode.is_global()
    }

    fn records(&self, state: &'a State) -> impl Iterator<Item = &'a Volume> + use<'a> {
        let (owner, source) = (self.owner, &self.mount.source);
        let slots = 1..=owner.spec.mode.replicas().unwrap_or(1).max(1);
        let names = BTreeSet::from_iter(slots.map(|slot| owner.volume_of_slot(source, slot)));
        names.into_iter().filter_map(|name| state.volume(&name))
    }

    /// Why its data is not there yet. A service with a primary does not need all members.
    fn absent(&self, state: &'a State) -> Option<String> {
        let is_back = |volume: &Volume| {
            let is_placed = state.node(&volume.node).is_some_and(Node::is_ready);
            !is_returning(state, &backup_name(state, &volume.name))
                && volume.incomplete.is_none()
                && (self.owner.spec.has_primary() || (is_placed && !volume.is_lost()))
        };
        let volume = self.records(state).find(|volume| !is_back(volume))?;
        Some(format!("volume {} must be restored first", volume.name))
    }

    /// Why steps cannot use it yet.
    fn unavailable(&self, state: &'a State) -> Option<String> {
        let healthy = Dependency {
            service: self.owner.spec.name.clone(),
            condition: Condition::Healthy,
        };
        let unhealthy = || unmet(state, &healthy);
        self.absent(state)
            .or_else(|| unhealthy().filter(|_| self.is_served))
    }

    /// Why a repetition cannot start yet. A server without a health check is healthy before it listens.
    fn not_listening(&self, state: &'a State, now: Timestamp) -> Option<String> {
        let mut tasks = state.tasks_of(&self.owner.id);
        let is_starting = tasks.any(|task| {
            task.is_healthy() && !task.listens() && now.since(task.status.at) < LISTEN_WITHIN
        });
        let name = &self.owner.spec.name;
        let starting = || format!("service {name} must listen first");
        self.unavailable(state)
            .or_else(|| (is_starting && self.is_served).then(starting))
    }

    /// Whether it was replaced after the restore by data from before `completed`, or by none.
    fn is_older(
        &self,
        state: &'a State,
        restored: &BTreeMap<String, Timestamp>,
        completed: Timestamp,
    ) -> bool {
        let older = Vec::from_iter(self.records(state).map(|volume| {
            let time = restored.get(&backup_name(state, &volume.name));
            volume.created_at >= restored_at(state) && time.is_none_or(|time| *time < completed)
        }));
        !older.contains(&false) || (older.contains(&true) && !self.owner.spec.has_primary())
    }
}

#[cfg(test)]
#[path = "repeated_steps_tests.rs"]
mod tests;
