//! `service ls/ps/inspect/scale/rm`; `create` and `update` are in separate files.

use std::process::ExitCode;

use anyhow::{Result, bail};
use swarmlet_core::data_warnings::ONE_HOST_PREFIX;
use swarmlet_core::model::{Service, Task};
use swarmlet_core::untied_writers::UNTIED_PREFIX;
use swarmlet_core::verdict::Aim;
use swarmlet_docker_api::View;
use swarmlet_proto::v1;
use swarmlet_proto::v1::planned_change::Change;
use swarmlet_proto::v1::update_service_request::Change as Asked;

use super::guards::{self, Removal, plan_removals};
use super::node::warn_of_ports;
use super::project::name::{self, Prefer};
use super::tasks::{filter_tasks, print_tasks};
use super::{
    Failures, check_filters, create, job_runs, label_matches, logs, now, passes, plan,
    print_templated, promote, rebalance, update, warn,
};
use crate::args::{
    ProjectFlags, ScaleArgs, ServiceCommand, ServiceInspectArgs, ServiceLsArgs, ServicePsArgs,
    ServiceRmArgs,
};
use crate::client::{Client, call};
use crate::output::{
    Style, autoscaling, pretty_service, print, service_list, service_rows, services_json,
};
use crate::progress::{self, Awaited};

/// Runs a `service` command.
///
/// # Errors
/// An error for the user.
pub(crate) async fn run(mut command: ServiceCommand, client: &Client) -> Result<ExitCode> {
    if let Some((names, flags)) = names(&mut command).filter(|(names, _)| !names.is_empty()) {
        name::complete(names, flags, Prefer::Cluster, client).await?;
    }
    match command {
        ServiceCommand::Create(args) => return create::create(&args, client).await,
        ServiceCommand::Update(args) => return update::update(&args, client).await,
        ServiceCommand::Restart(args) => return update::restart(&args, client).await,
        ServiceCommand::Promote(args) => return promote::promote(&args, client).await,
        ServiceCommand::Rollback(args) => return update::rollback(&args, client).await,
        ServiceCommand::Logs(args) => return logs::service(args, client).await,
        ServiceCommand::Scale(args) => return scale(&args, client).await,
        ServiceCommand::Rebalance(args) => return rebalance::rebalance(&args, client).await,
        ServiceCommand::Ls(args) => ls(&args, None, client).await?,
        ServiceCommand::Ps(args) => ps(&args, Vec::new(), client).await?,
        ServiceCommand::Runs(args) => job_runs::runs(&args, client).await?,
        ServiceCommand::Inspect(args) => inspect(&args, client).await?,
        ServiceCommand::Rm(args) => rm(&args, client).await?,
    }
    Ok(ExitCode::SUCCESS)
}

/// The existing services that a command names.
fn names(command: &mut ServiceCommand) -> Option<(Vec<&mut String>, &ProjectFlags)> {
    Some(match command {
        ServiceCommand::Create(_) | ServiceCommand::Ls(_) => return None,
        ServiceCommand::Update(args) => (args.service.iter_mut().collect(), &args.project),
        ServiceCommand::Promote(args) => (vec![&mut args.service], &args.project),
        ServiceCommand::Rollback(args) => (vec![&mut args.service], &args.project),
        ServiceCommand::Runs(args) => (vec![&mut args.service], &args.project),
        ServiceCommand::Logs(args) => (vec![&mut args.target], &args.project),
        ServiceCommand::Scale(args) => (
            args.services.iter_mut().map(|(name, _)| name).collect(),
            &args.project,
        ),
        ServiceCommand::Rebalance(args) => (args.services.iter_mut().collect(), &args.project),
        ServiceCommand::Restart(args) => (args.services.iter_mut().collect(), &args.project),
        ServiceCommand::Ps(args) => (args.services.iter_mut().collect(), &args.project),
        ServiceCommand::Inspect(args) => (args.services.iter_mut().collect(), &args.project),
        ServiceCommand::Rm(args) => (args.services.iter_mut().collect(), &args.project),
    })
}

/// Lists the services of one `stack`, or all.
pub(super) async fn ls(args: &ServiceLsArgs, stack: Option<&str>, client: &Client) -> Result<()> {
    check_filters(&args.filter, &["id", "name", "label", "mode"])?;
    let mut services = client.services().await?;
    services.retain(|service| {
        stack.is_none_or(|stack| swarmlet_compose::is_of(&service.spec.labels, stack))
    });
    services.retain(|service| {
        passes(&args.filter, |key, value| match key {
            "id" => service.id.as_str().starts_with(value),
            "name" => service.spec.name.starts_with(value),
            "label" => label_matches(&service.spec.labels, value),
            _ => service.spec.mode.kind().to_string() == value,
        })
    });
    let (nodes, operations) = tokio::try_join!(client.nodes_by_id(), client.operations())?;
    // The tasks come last, so that none of them still waits for an operation that has ended.
    let tasks = client.tasks("", "").await?;
    let nodes = Vec::from_iter(nodes.into_values());
    let rows = service_rows(&services, &tasks, &nodes, &operations, now());
    let style = Style::of(&args.printed);
    print(&service_list(&rows, style)?)?;
    if style == Style::Table {
        for note in rows.iter().flat_map(|row| row.notes()) {
            eprintln!("{note}");
        }
    }
    Ok(())
}

/// Lists the tasks of services, in addition to `tasks`.
pub(super) async fn ps(args: &ServicePsArgs, mut tasks: Vec<Task>, client: &Client) -> Result<()> {
    check_filters(&args.filter, &["id", "name", "node", "desired-state"])?;
    let nodes = client.nodes_by_id().await?;
    let mut services = Vec::new();
    let mut published = Vec::new();
    let mut failures = Failures::default();
    for name in &args.services {
        match client.service(name).await {
            Ok(service) => {
                tasks.extend(client.tasks(service.id.as_str(), "").await?);
                published.extend(service.spec.ports.iter().cloned());
                services.push(service);
            }
            Err(error) => failures.note(&error),
        }
    }
    if failures.are_all_of(&args.services) {
        return failures.result();
    }
    filter_tasks(&mut tasks, &args.filter, &nodes);
    let shown: Vec<_> = tasks.iter().filter_map(|task| task.node.clone()).collect();
    print_tasks(tasks, &nodes, &services, &args.printed)?;
    if Style::of(&args.printed.list) == Style::Table {
        // Nodes without tasks have no row in the table, so their problems are printed
        // separately.
        let mut others: Vec<_> = nodes
            .into_values()
            .filter(|node| !shown.contains(&node.id))
            .collect();
        for node in &mut others {
            node.port_problems
                .retain(|problem| published.iter().any(|port| problem.concerns(port)));
        }
        warn_of_ports(others.iter());
        for service in &services {
            if let Some(text) = autoscaling(service, now()) {
                eprintln!("Autoscaling {}: {text}", service.spec.name);
            }
        }
    }
    failures.result()
}

async fn inspect(args: &ServiceInspectArgs, client: &Client) -> Result<()> {
    if args.given && (args.printed.for_people() || args.printed.template().is_some()) {
        bail!("--given prints JSON: remove --pretty or --format");
    }
    let mut found = Vec::new();
    let mut failures = Failures::default();
    for name in &args.services {
        match client.service(name).await {
            Ok(service) => found.push(service),
            Err(error) => failures.note(&error),
        }
    }
    if let Some(template) = args.printed.template() {
        let networks = client.networks(None).await?;
        let views = found
            .iter()
            .map(|service| View::of_service(service, &networks));
        print_templated(
            template,
            views.collect::<Result<_, _>>()?,
            &services_json(&found)?,
        )?;
    } else if args.printed.for_people() {
        let texts: Vec<_> = found
            .iter()
            .map(|service| pretty_service(service, now()))
            .collect();
        print(&texts.join("\n"))?;
    } else if args.given {
        print(&(serde_json::to_string_pretty(&found)? + "\n"))?;
    } else {
        print(&services_json(&found)?)?;
    }
    failures.result()
}

async fn scale(args: &ScaleArgs, client: &Client) -> Result<ExitCode> {
    let request = |name: &String, replicas| v1::UpdateServiceRequest {
        id: name.clone(),
        change: Some(Asked::Replicas(replicas)),
        allow_data_loss: args.data_loss.allow_data_loss,
        ..v1::UpdateServiceRequest::default()
    };
    if args.plan.dry_run {
        let services = args.services.iter();
        let changes =
            services.map(|(name, replicas)| Change::UpdateService(request(name, *replicas)));
        return plan::show(changes.collect(), &args.plan, client).await;
    }
    let mut scaled = Vec::new();
    let mut failures = Failures::default();
    for (name, replicas) in &args.services {
        match call(client.control().update_service(request(name, *replicas))).await {
            Ok(answer) => {
                warn(&Vec::from_iter(answer.warnings.into_iter().filter(
                    |text| text.starts_with(ONE_HOST_PREFIX) || text.starts_with(UNTIED_PREFIX),
                )));
                print(&format!("{name} scaled to {replicas}\n"))?;
                scaled.push(Awaited::new(&answer.id, Aim::Tasks)?);
            }
            Err(error) => failures.note(&error),
        }
    }
    if !args.wait.detach && !scaled.is_empty() {
        progress::follow(client, &scaled, &args.wait).await?;
    }
    failures.result()?;
    Ok(ExitCode::SUCCESS)
}

async fn rm(args: &ServiceRmArgs, client: &Client) -> Result<()> {
    let services = guards::services(client).await;
    // A name wins over the prefix of an identifier.
    let is_named = |service: &Service, name: &str| {
        let is_name = services.iter().any(|other| other.spec.name == name);
        service.spec.name == name || (!is_name && service.id.as_str().starts_with(name))
    };
    let removals = plan_removals(&services, &args.services, is_named, &args.unguarded)?;
    let mut failures = Failures::default();
    for Removal {
        name,
        allow_unguarded,
    } in removals
    {
        let request = v1::RemoveServiceRequest {
            id: name.to_owned(),
            allow_unguarded,
        };
        let removal = async {
            let losses =
                super::losses::assess(v1::AssessedAction::RemoveServices, &[name], client).await?;
            call(client.control().remove_service(request))
                .await
                .map(|_| losses)
        };
        match removal.await {
            Ok(losses) => {
                print(&format!("{name}\n"))?;
                losses.print("warning: ");
            }
            Err(error) => failures.note(&error),
        }
    }
    failures.result()
}
