//! The job of `swarmlet run`.

use std::time::Duration;

use super::inherit;
use crate::model::{
    InvalidSpec, LogDriver, Mount, OneOffCommand, Service, ServiceId, ServiceSpec, Task, TaskState,
    Timestamp,
};
use crate::state::State;

/// How long the task may wait for a node. A user waits as well, and can repeat the command.
pub const PLACE_WITHIN: Duration = Duration::from_secs(30);

/// How long the task may prepare. A registry that does not answer would otherwise keep it after its client has gone.
const START_WITHIN: Duration = Duration::from_secs(30 * 60);

/// How long an ended task stays, so that its client can read why it has not started.
const ENDED_KEPT_FOR: Duration = Duration::from_secs(10);

/// What the client connects to the command, besides its output.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Streams {
    /// Whether it sends standard input.
    pub input: bool,
    /// Whether the command gets a terminal.
    pub terminal: bool,
}

/// Why a command is not run.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum NoRun {
    /// The service's own program could destroy the data.
    #[error(
        "task {task} writes to {data}, and a second instance of {service} could damage it: specify a command, as in \
         `swarmlet run {service} COMMAND`"
    )]
    NeedsCommand {
        /// The name of the task.
        task: String,
        /// The volume or path.
        data: String,
        /// The name of the service.
        service: String,
    },
    /// The command starts the server of a database that runs.
    #[error(
        "task {task} writes to {data}, and this command would start a second database server there: specify a client, \
         or first scale the service to 0"
    )]
    SecondServer {
        /// The name of the task.
        task: String,
        /// The volume or path.
        data: String,
    },
    /// The service's own program would join the database under the name of a member.
    #[error(
        "service {0} has a primary, and another instance would compete with its members: specify a command, as in \
         `swarmlet run {0} COMMAND`"
    )]
    HasPrimary(String),
    /// The volumes of a global service are known only through its tasks.
    #[error(
        "global service {0} has no task on an active node, so its volumes cannot be used: see \
         `swarmlet service ps {0}`"
    )]
    NoNode(String),
    /// The job's own program may start only by its schedule.
    #[error(
        "job {0} runs only by its schedule (manual: false): specify another command, or remove `manual: false` from \
         its triggers"
    )]
    OnlyScheduled(String),
    /// The named service is a one-off job.
    #[error(
        "{0} is a temporary job that runs a command for another service: specify that other service"
    )]
    IsOneOff(String),
    /// The options of the command are invalid.
    #[error(transparent)]
    Invalid(#[from] InvalidSpec),
}

/// The job that runs a command with the current specification of `parent`. `id` will be the job's identifier.
///
/// # Errors
/// [`NoRun`] with the next step for the user.
pub fn run(
    state: &State,
    parent: &Service,
    id: &ServiceId,
    command: &OneOffCommand,
    streams: Streams,
) -> Result<ServiceSpec, NoRun> {
    let service = parent.spec.name.clone();
    if parent.spec.one_off.is_some() {
        return Err(NoRun::IsOneOff(service));
    }
    if parent.spec.forbids_manual_runs() && !command.names_program() {
        return Err(NoRun::OnlyScheduled(service));
    }
    if parent.spec.has_primary() && !command.names_program() {
        return Err(NoRun::HasPrimary(service));
    }
    if parent.spec.has_volume_per_node() && inherit::home(state, parent).is_none() {
        return Err(NoRun::NoNode(service));
    }
    let name = inherit::name(parent, &format!("run-{}", id.short()));
    let mut spec = inherit::job(state, parent, name, None, command);
    // The output goes to the client. A dump or a typed password must not reach a log as well.
    spec.task.log_driver = Some(LogDriver {
        name: "none".to_owned(),
        ..LogDriver::default()
    });
    for container in &mut spec.task.containers {
        container.engine.settings.tty = streams.terminal.then_some(true);
        container.engine.settings.open_stdin = streams.input.then_some(true);
    }
    spec.validate()?;
    if spec.task.is_sole_writer()
        && let Some((task, data)) = writer(state, &spec)
    {
        if command.names_program() {
            let task = task.name();
            return Err(NoRun::SecondServer { task, data });
        }
        return Err(NoRun::NeedsCommand {
            task: task.name(),
            data,
            service,
        });
    }
    Ok(spec)
}

/// A task that writes to a volume or to a data directory of the job, with the name of that data. Tasks that have yet to
/// start count, too. `rules/sole_writer.rs` covers those that are created later, and those that are stopping.
fn writer<'a>(state: &'a State, job: &ServiceSpec) -> Option<(&'a Task, String)> {
    let containers = job.task.containers.iter();
    let own: Vec<&Mount> = containers.flat_map(|one| &one.mounts).collect();
    let mut live = state
        .tasks()
        .filter(|task| task.is_live() && task.is_member());
    live.find_map(|task| {
        task.spec.written_data().find_map(|mount| {
            let source = inherit::bind(&mount.source, &task.service, &task.service_name);
            let mut own = own.iter();
            let same = own.find(|it| it.kind == mount.kind && it.source == source)?;
            Some((task, same.describe()))
        })
    })
}

/// When the job is removed; `None` while its command runs.
pub(super) fn kept_until(state: &State, job: &Service) -> Option<Timestamp> {
    let tasks = || state.tasks_of(&job.id);
    let ended = tasks().filter(|task| !task.is_live());
    if let Some(at) = ended.map(|task| task.status.at).min() {
        return Some(at.after(ENDED_KEPT_FOR));
    }
    if tasks().any(|task| task.status.state == TaskState::Running) {
        return None;
    }
    let limit = match tasks().any(|task| task.node.is_some()) {
        true => START_WITHIN,
        false => PLACE_WITHIN,
    };
    Some(job.created_at.after(limit))
}
