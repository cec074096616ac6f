//! The `stack` commands. A stack is the services, networks, secrets and configs with the same namespace label.

mod delete;
mod history;
mod remove;

use std::collections::BTreeMap;
use std::process::ExitCode;
use std::time::Instant;

use anyhow::Result;
use swarmlet_compose::{Deployed, NAMESPACE_LABEL, Stack};
use swarmlet_core::model::{OneOff, RuntimeKind, Service, StackPhase, Task};

use super::project::existing;
use super::project::files::Input;
use super::project::name::{self, Prefer};
use super::{deploy, exec, logs, service};
use crate::args::{
    ExecArgs, ProjectFlags, RunArgs, ServiceLsArgs, ServicePsArgs, StackCommand, StackLsArgs,
    StackPsArgs, StackServicesArgs,
};
use crate::client::{Client, ClientError};
use crate::output::{StackRow, Style, list, print};
use crate::remote::Target;
use crate::terminal;

/// Runs a `stack` command.
///
/// # Errors
/// An error for the user.
pub(crate) async fn run(command: StackCommand, target: &Target) -> Result<ExitCode> {
    let began = Instant::now();
    // Mistakes in the files are reported even where no daemon runs.
    let command = match command {
        StackCommand::Config(flags) => {
            config(&Input::new(&flags)?.stack(&Deployed::default())?)?;
            return Ok(ExitCode::SUCCESS);
        }
        StackCommand::Deploy(args) => {
            let input = Input::new(&args.compose)?;
            input.check()?;
            let client = target.connect().await?;
            let deployed = deployed(&client).await?;
            let stack = input.stack(&deployed)?;
            if !args.wait.quiet {
                eprintln!("Read {}", stack.files.join(", "));
            }
            deploy::override_file::confirm(&stack, &input, &deployed, &args).await?;
            return deploy::deploy(stack, &deployed, &args, began, &client).await;
        }
        command => command,
    };
    let client = &target.connect().await?;
    match command {
        StackCommand::Ls(args) => ls(&args, client).await?,
        StackCommand::Services(args) => services(args, client).await?,
        StackCommand::Ps(args) => ps(args, client).await?,
        StackCommand::Logs(args) => {
            let words = args.name.into_iter().chain(args.services).collect();
            let (stack, chosen) = name::with_services(args.project, words, client).await?;
            return logs::stack(&args.flags, &stack, chosen, client).await;
        }
        StackCommand::Exec(args) => return exec(args, Prefer::Local, client).await,
        StackCommand::History(args) => history::history(args, client).await?,
        StackCommand::Promote(args) => {
            let stack = name::given_or_local(args.stack.given())?;
            let services = existing(client, &stack).await?;
            return super::promote::stack(&stack, &services, &args.wait, client).await;
        }
        StackCommand::Rollback(args) => return history::rollback(args, began, client).await,
        StackCommand::Rm(args) => remove::rm(&args, client).await?,
        StackCommand::Config(_) | StackCommand::Deploy(_) => {}
    }
    Ok(ExitCode::SUCCESS)
}

/// Runs a command in a service that may have its name from the Compose file in this directory.
///
/// # Errors
/// As [`exec::run`].
pub(crate) async fn exec(mut args: ExecArgs, prefer: Prefer, client: &Client) -> Result<ExitCode> {
    name::complete(vec![&mut args.target], &args.project, prefer, client).await?;
    exec::run(args, client).await
}

/// Runs a one-time task of a service that may have its name from the Compose file in this directory.
///
/// # Errors
/// As [`super::run::run`].
pub(crate) async fn run_once(mut args: RunArgs, client: &Client) -> Result<ExitCode> {
    name::complete(
        vec![&mut args.service],
        &args.project,
        Prefer::Local,
        client,
    )
    .await?;
    args.interactive |= !args.tty && terminal::has_piped_input();
    let job = super::job_request::asked_for(&args, client).await?;
    // As in Compose. A pipe may get its data later.
    args.interactive |= !args.tty && job.is_none() && terminal::is_redirected();
    exec::minding_input(args.interactive, async {
        match job {
            Some(job) => super::job_request::run(&job, client).await,
            None => super::run::run(args, client).await,
        }
    })
    .await
}

/// What the translation of a stack must know about the cluster.
async fn deployed(client: &Client) -> Result<Deployed> {
    let volumes = match client.volumes(None).await {
        Err(ClientError::Unsupported(_)) => Vec::new(),
        volumes => volumes?,
    };
    let services = client.services().await?;
    let mut nodes = client.nodes_by_id().await?.into_values();
    Ok(Deployed {
        runs_only_images: nodes.all(|node| node.description.runtime == RuntimeKind::Docker),
        services: services.into_iter().map(|service| service.spec).collect(),
        volumes: volumes.into_iter().map(|volume| volume.name).collect(),
    })
}

fn config(stack: &Stack) -> Result<()> {
    Ok(print(&config_json(stack)?)?)
}

/// The output of `stack config`.
pub(crate) fn config_json(stack: &Stack) -> Result<String> {
    let services: Vec<_> = stack.services.iter().map(|one| &one.spec).collect();
    let shown = serde_json::json!({
        "Name": stack.name, "Networks": stack.networks, "Services": services,
        "Secrets": stack.secrets, "Configs": stack.configs,
    });
    Ok(serde_json::to_string_pretty(&shown)? + "\n")
}

async fn ls(args: &StackLsArgs, client: &Client) -> Result<()> {
    let mut stacks: BTreeMap<String, usize> = BTreeMap::new();
    for service in client.services().await? {
        if let Some(name) = service.spec.labels.get(NAMESPACE_LABEL) {
            *stacks.entry(name.clone()).or_default() += 1;
        }
    }
    let latest = match client.deployments(None).await {
        Err(ClientError::Unsupported(_)) => Vec::new(),
        latest => latest?,
    };
    let (instances, now) = client.stacks().await?;
    let rows = stacks.into_iter().map(|(name, services)| {
        let mut running = instances
            .iter()
            .filter(|stack| stack.phase == StackPhase::Running);
        let expiry = running
            .find(|stack| stack.name == name)
            .and_then(|stack| stack.expiry);
        let deployment = latest
            .iter()
            .map(|(one, _)| one)
            .find(|one| one.stack == name);
        StackRow::new(name, services, deployment).expiring(expiry, now)
    });
    let rows: Vec<StackRow> = rows.collect();
    print(&list(&rows, Style::of(&args.printed))?)?;
    Ok(())
}

async fn services(args: StackServicesArgs, client: &Client) -> Result<()> {
    let stack = name::given_or_local(args.stack.given())?;
    existing(client, &stack).await?;
    let args = ServiceLsArgs {
        filter: args.filter,
        printed: args.printed,
    };
    service::ls(&args, Some(&stack), client).await
}

async fn ps(args: StackPsArgs, client: &Client) -> Result<()> {
    let services = existing(client, &name::given_or_local(args.stack.given())?).await?;
    let args = ServicePsArgs {
        filter: args.filter,
        project: ProjectFlags::default(),
        printed: args.printed,
        services: services.iter().map(|one| one.id.to_string()).collect(),
    };
    service::ps(&args, one_off_tasks(&services, client).await?, client).await
}

/// The live tasks of the services' steps, runs and loads. No list of services has their jobs.
async fn one_off_tasks(services: &[Service], client: &Client) -> Result<Vec<Task>> {
    let mut found = Vec::new();
    for task in client.tasks("", "").await? {
        let mut containers = task.spec.containers.iter();
        if !task.is_live()
            || !containers.any(|container| container.labels.contains_key(OneOff::LABEL))
        {
            continue;
        }
        let one_off = match client.service(task.service.as_str()).await {
            // The job has just been removed.
            Err(ClientError::Refused(_)) => None,
            job => job?.spec.one_off,
        };
        if one_off.is_some_and(|job| services.iter().any(|service| service.id == job.parent)) {
            found.push(task);
        }
    }
    Ok(found)
}
