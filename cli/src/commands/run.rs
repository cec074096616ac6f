//! `run`: starts a one-time task, and connects this terminal with it. `core::one_off` has the design.
//!
//! No signal needs handling: the node stops a task whose client is gone, and the leader removes it.

use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Result, bail};
use swarmlet_core::model::{NodeId, OneOffCommand, Task, TaskState};
use swarmlet_core::one_off::PLACE_WITHIN;
use swarmlet_proto::v1;
use swarmlet_proto::v1::exec_input::Kind as Input;
use swarmlet_proto::v1::exec_output::Kind as Output;
use swarmlet_proto::v1::one_offs_client::OneOffsClient;
use tokio::time::{Instant, sleep, timeout};
use tonic::Streaming;

use super::exec::{Session, Wiring, variables, warn_of_secrets};
use crate::args::RunArgs;
use crate::client::{Client, ClientError, call, repeat, status_error};
use crate::waiting::Wait;

/// The shortest and the longest pause between two questions for the task. A user waits for each step.
const LOOK: (Duration, Duration) = (Duration::from_millis(3), Duration::from_millis(100));

/// How long the task may take to start before the user is told why.
const SILENCE: Duration = Duration::from_secs(3);

/// How long to wait for the end of the task after the command. It covers the default grace period.
const END_WAIT: Duration = Duration::from_secs(15);

/// `swarmlet run`.
///
/// # Errors
/// An error for the user. The failure of the command itself is an exit code.
pub(crate) async fn run(args: RunArgs, client: &Client) -> Result<ExitCode> {
    let wiring = Wiring {
        interactive: args.interactive,
        tty: args.tty,
    };
    wiring.check()?;
    let command = command(&args)?;
    warn_of_secrets("the entrypoint", &command.entrypoint);
    warn_of_secrets("the command", &command.args);
    let service = client.service(&args.service).await;
    if service.is_ok_and(|it| it.waiting && it.previous_spec.is_some()) {
        eprintln!(
            "note: the command runs with the new version of {}, although the service's tasks are not updated yet",
            args.service
        );
    }
    let request = v1::CreateOneOffRequest {
        command: Some((&command).into()),
        service: args.service,
        input: args.interactive,
        terminal: args.tty,
    };
    let mut one_offs = OneOffsClient::new(client.channel());
    // A job whose answer is lost gets no client, and so runs nothing.
    let created = call(one_offs.create_one_off(request)).await?;
    let mut job = Job {
        client,
        id: created.id,
        name: created.name,
        node: None,
        obstacle: String::new(),
        told: String::new(),
        tell_from: Instant::now() + SILENCE,
    };
    let ended = match job.start().await {
        Ok(session) => session.converse(wiring).await,
        Err(error) => Err(error),
    };
    let stopped = job.stop_reason().await.filter(|_| ended.is_ok());
    job.remove().await;
    let (Some(reason), Ok(code)) = (stopped, &ended) else {
        return ended;
    };
    eprintln!("Task {} was {reason}.", job.name);
    // A command that handles its stop signal may exit with 0.
    Ok(match *code == ExitCode::SUCCESS {
        true => ExitCode::FAILURE,
        false => *code,
    })
}

fn command(args: &RunArgs) -> Result<OneOffCommand> {
    let entrypoint = match args.entrypoint.as_deref().map(swarmlet_compose::words) {
        None => Vec::new(),
        Some(Ok(words)) if words.is_empty() => vec![String::new()],
        Some(Ok(words)) => words,
        Some(Err(error)) => bail!("invalid --entrypoint: {error}"),
    };
    Ok(OneOffCommand {
        entrypoint,
        args: args.command.clone(),
        env: variables(&args.env)?,
        user: args.user.clone(),
        workdir: args.workdir.clone(),
        ..OneOffCommand::default()
    })
}

/// The job of the command.
struct Job<'a> {
    client: &'a Client,
    id: String,
    name: String,
    /// The node of its task, once it has one.
    node: Option<NodeId>,
    /// Why the task had not started at the last question.
    obstacle: String,
    /// The last obstacle that the user was told.
    told: String,
    tell_from: Instant,
}

impl Job<'_> {
    /// Attaches to the task once it has a node, and waits until its container has started.
    async fn start(&mut self) -> Result<Session> {
        let _wait = Wait::open(format!("task {} to get its image and start", self.name));
        let placing = Wait::at_most(PLACE_WITHIN, format!("a node for task {}", self.name));
        let began = Instant::now();
        let task = loop {
            match self.look().await? {
                Some(task) if task.node.is_some() => break task,
                _ => pause(began).await,
            }
        };
        drop(placing);
        self.node.clone_from(&task.node);
        let attach = v1::ExecAttach {
            task_id: task.id.to_string(),
            ..v1::ExecAttach::default()
        };
        let mut session = Session::open(Input::Attach(attach), self.client).await?;
        tokio::select! {
            biased;
            attached = attached(&mut session.output) => attached?,
            error = self.failure() => return Err(error),
        }
        Ok(session)
    }

    /// Returns once it is certain that the task will not start.
    async fn failure(&mut self) -> anyhow::Error {
        loop {
            sleep(LOOK.1).await;
            if let Err(error) = self.look().await {
                return error;
            }
        }
    }

    /// The first task of the job. Later ones have no client.
    async fn look(&mut self) -> Result<Option<Task>> {
        let (client, id, name) = (self.client, self.id.as_str(), &self.name);
        let tasks = match repeat(async || client.tasks(id, "").await).await {
            Err(ClientError::Refused(_)) if self.obstacle.is_empty() => {
                bail!("task {name} was removed before it started")
            }
            Err(ClientError::Refused(_)) => bail!("task {name} did not start: {}", self.obstacle),
            tasks => tasks?,
        };
        let Some(task) = tasks.into_iter().min_by_key(|task| task.created_at) else {
            return Ok(None);
        };
        let status = &task.status;
        self.obstacle = match (&status.error, status.state) {
            (Some(error), _) => error.clone(),
            (None, TaskState::Preparing) => "its node is pulling the image".to_owned(),
            (None, _) => status.message.clone(),
        };
        if status.state == TaskState::Rejected || (!task.is_live() && status.container.is_none()) {
            bail!("task {name} cannot start: {}", self.obstacle);
        }
        let waits = status.error.is_some() || status.state == TaskState::Preparing;
        let is_news = Instant::now() >= self.tell_from && self.obstacle != self.told;
        if waits && task.is_live() && is_news {
            eprintln!("Task {name} is waiting: {}", self.obstacle);
            self.told.clone_from(&self.obstacle);
        }
        Ok(Some(task))
    }

    /// Why the cluster has stopped the command; `None` if it has exited normally, or the managers cannot tell.
    async fn stop_reason(&self) -> Option<String> {
        let (node, began) = (self.node.as_ref()?, Instant::now());
        loop {
            let tasks = self.client.tasks("", node.as_str()).await.ok()?;
            let own = tasks
                .into_iter()
                .filter(|it| it.service.as_str() == self.id);
            let task = own.min_by_key(|task| task.created_at)?;
            if task.desired_of_node() <= TaskState::Running {
                return None;
            }
            match task.status.state {
                TaskState::Complete => return None,
                TaskState::Failed => return task.interruption,
                // Only the node knows whether the command was faster than the signal.
                _ if task.is_live() && began.elapsed() < END_WAIT => pause(began).await,
                _ => {
                    let other = "stopped early, because its service was removed or it had to leave its node";
                    return Some(task.interruption.unwrap_or_else(|| other.to_owned()));
                }
            }
        }
    }

    /// Removes the job, and waits for the end of its task: the next command of a script may need its volumes.
    async fn remove(&self) {
        let mut control = self.client.control();
        let request = v1::RemoveServiceRequest {
            id: self.id.clone(),
            allow_unguarded: false,
        };
        // After an error, the leader removes the job. The result of the command matters more.
        let is_removed = call(control.remove_service(request)).await.is_ok();
        let Some(node) = self.node.as_ref().filter(|_| is_removed) else {
            return;
        };
        let is_left = |task: &Task| task.is_live() && task.service.as_str() == self.id;
        let ended = async {
            let began = Instant::now();
            while let Ok(tasks) = self.client.tasks("", node.as_str()).await
                && tasks.iter().any(is_left)
            {
                pause(began).await;
            }
        };
        let _wait = Wait::at_most(END_WAIT, format!("task {} to stop", self.name));
        if timeout(END_WAIT, ended).await.is_err() {
            let name = &self.name;
            eprintln!("warning: task {name} has not stopped yet: see `swarmlet node ps {node}`");
        }
    }
}

/// Waits before the next question. Most steps take milliseconds, so this adds only an eighth to the wait since `began`.
async fn pause(began: Instant) {
    sleep((began.elapsed() / 8).clamp(LOOK.0, LOOK.1)).await;
}

/// Waits for the message that the container has started.
async fn attached(output: &mut Streaming<v1::ExecOutput>) -> Result<(), ClientError> {
    loop {
        let message = output.message().await;
        let Some(message) = message.map_err(|status| status_error(&status))? else {
            let reason = "it closed before the command started".to_owned();
            return Err(ClientError::Broken(reason));
        };
        match message.kind {
            Some(Output::Attached(_)) => return Ok(()),
            Some(Output::Failure(reason)) => return Err(ClientError::Refused(reason)),
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;
    use crate::args::{Cli, Command};

    fn read(words: &[&str]) -> Result<OneOffCommand> {
        let cli = Cli::try_parse_from([&["swarmlet", "run"], words].concat())?;
        match cli.command {
            Command::Run(args) => command(&args),
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn flags_after_the_command_belong_to_it() {
        let found = read(&["-e", "A=1", "web", "ls", "-t", "-u"]).unwrap();
        assert_eq!(found.args, ["ls", "-t", "-u"]);
        assert_eq!((found.env, found.user), (vec!["A=1".to_owned()], None));
        assert_eq!(read(&["web"]).unwrap(), OneOffCommand::default());
    }

    #[test]
    fn an_entrypoint_is_split_and_an_empty_one_removes_that_of_the_image() {
        let entrypoint = |text| read(&["--entrypoint", text, "web"]).map(|it| it.entrypoint);
        assert_eq!(entrypoint("sh -c").unwrap(), ["sh", "-c"]);
        assert_eq!(entrypoint("").unwrap(), [""]);
        let error = entrypoint("sh '").unwrap_err().to_string();
        assert!(error.starts_with("invalid --entrypoint: "), "{error}");
    }
}
