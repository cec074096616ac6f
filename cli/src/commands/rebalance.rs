//! `service rebalance`.

use std::process::ExitCode;

use anyhow::Result;
use swarmlet_core::verdict::Aim;
use swarmlet_proto::v1;
use swarmlet_proto::v1::planned_change::Change;

use super::{Failures, plan, project};
use crate::args::{RebalanceArgs, WaitFlags};
use crate::client::{Client, call};
use crate::output::print;
use crate::progress::{self, Awaited};

/// Moves tasks of services to nodes with fewer tasks, and waits until they run there.
///
/// # Errors
/// An error for the user.
pub(super) async fn rebalance(args: &RebalanceArgs, client: &Client) -> Result<ExitCode> {
    let mut names = args.services.clone();
    if names.is_empty() {
        let all = match args.project.is_given() {
            true => {
                project::existing(
                    client,
                    &project::name::given_or_local(args.project.clone())?,
                )
                .await?
            }
            false => client.services().await?,
        };
        names.extend(all.into_iter().map(|service| service.id.to_string()));
    }
    if args.plan.dry_run {
        let requests = names
            .into_iter()
            .map(|id| v1::RebalanceServiceRequest { id });
        let changes = requests.map(Change::RebalanceService).collect();
        return plan::show(changes, &args.plan, client).await;
    }
    move_tasks(names, &args.wait, client).await?;
    Ok(ExitCode::SUCCESS)
}

/// Rebalances the services with these names or IDs.
pub(super) async fn move_tasks(
    names: Vec<String>,
    wait: &WaitFlags,
    client: &Client,
) -> Result<()> {
    let mut moving = Vec::new();
    let mut failures = Failures::default();
    for id in names {
        let request = v1::RebalanceServiceRequest { id };
        match call(client.control().rebalance_service(request)).await {
            Ok(answer) if answer.moves == 0 => print(&format!("{} is balanced\n", answer.name))?,
            Ok(answer) => {
                let tasks = if answer.moves == 1 { "task" } else { "tasks" };
                print(&format!(
                    "{}: {} {tasks} to move\n",
                    answer.name, answer.moves
                ))?;
                moving.push(Awaited::new(&answer.id, Aim::Tasks)?);
            }
            Err(error) => failures.note(&error),
        }
    }
    if !wait.detach && !moving.is_empty() {
        progress::follow(client, &moving, wait).await?;
    }
    failures.result()
}
