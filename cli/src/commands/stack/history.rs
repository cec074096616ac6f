//! `stack history` and `stack rollback`.

use std::process::ExitCode;
use std::time::Instant;

use anyhow::{Result, bail};
use swarmlet_core::safe_rollback::{self, StackFailure};
use swarmlet_proto::clock::now;
use swarmlet_proto::v1;

use crate::args::{StackHistoryArgs, StackRollbackArgs};
use crate::client::{Client, ClientError, call, repeat};
use crate::commands::deploy::{self, outcome, provenance};
use crate::commands::project::{existing, name, services_of};
use crate::commands::{plan, warn};
use crate::output::{DeploymentRow, Style, list, print};

const TOO_OLD: &str = "deployments need version 0.2 of swarmlet on every manager";

pub(super) async fn history(args: StackHistoryArgs, client: &Client) -> Result<()> {
    let stack = name::given_or_local(args.stack.given())?;
    let history = match client.deployments(Some(&stack)).await {
        Err(ClientError::Unsupported(_)) => bail!("{TOO_OLD}: finish the upgrade"),
        history => history?,
    };
    if history.is_empty() {
        existing(client, &stack).await?;
        eprintln!("The history of stack {stack} begins with its next `swarmlet stack deploy`.");
    }
    // The history is listed without a leader, too.
    let schedule = crate::commands::backup_schedule::inspect(client)
        .await
        .ok()
        .flatten();
    let schedule = schedule.filter(|(schedule, _)| !schedule.wal.is_empty());
    let services = match schedule {
        Some(_) => services_of(client, &stack).await?,
        None => Vec::new(),
    };
    let rows = history.iter().map(|(one, fields)| {
        let mut row = DeploymentRow::new(one, fields, now());
        if let Some((schedule, now)) = &schedule {
            (row.shows_before, row.restorable) =
                (true, schedule.reaches(&services, one.before(), *now));
        }
        row
    });
    print(&list(&rows.collect::<Vec<_>>(), Style::of(&args.printed))?)?;
    Ok(())
}

pub(super) async fn rollback(
    args: StackRollbackArgs,
    began: Instant,
    client: &Client,
) -> Result<ExitCode> {
    let own = provenance::of_command(began, args.message.as_deref(), client).await?;
    let id = deploy::new_id()?;
    let mut request = v1::RollbackStackRequest {
        id: id.to_string(),
        stack: name::given_or_local(args.stack.given())?,
        to: args.to,
        allow_data_loss: args.data_loss.allow_data_loss,
        start: Some(deploy::start(&own, &args.wait)),
    };
    if args.if_failed {
        let stack = &request.stack;
        match failure(stack, client).await? {
            StackFailure::Update(success) => request.to = success,
            StackFailure::Rollback(target) => bail!(
                "the rollback of stack {stack} to deployment {target} has already failed: deploy a corrected version"
            ),
            StackFailure::None => {
                eprintln!(
                    "The latest change of stack {stack} has not failed, so nothing is rolled back."
                );
                if args.plan.dry_run {
                    return plan::report(v1::PlanResponse::default(), &args.plan);
                }
                return Ok(ExitCode::SUCCESS);
            }
        }
    }
    if args.plan.dry_run {
        return match call(client.control().plan_stack_rollback(request)).await {
            Err(ClientError::Unsupported(_)) => bail!(
                "a dry run of a rollback needs swarmlet 0.3 on the managers, so nothing was changed: upgrade the \
                 managers"
            ),
            answer => plan::report(answer?, &args.plan),
        };
    }
    match repeat(async || call(client.control().rollback_stack(request.clone())).await).await {
        Err(ClientError::Unsupported(_)) => bail!("{TOO_OLD}: deploy the earlier files instead"),
        started => warn(&started?.warnings),
    }
    provenance::check_message(&id, &own, client).await;
    outcome::follow(&id, &[], &args.wait, client).await
}

async fn failure(stack: &str, client: &Client) -> Result<StackFailure> {
    let history = client.deployments(Some(stack)).await?.into_iter();
    let history = Vec::from_iter(history.map(|(deployment, _)| deployment));
    Ok(safe_rollback::stack_failure(
        &history,
        &services_of(client, stack).await?,
    ))
}
