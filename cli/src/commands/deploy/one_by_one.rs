//! Deploys a stack while a manager of version 0.1 is left, which knows no deployments.
//!
//! The changes are first sent as a plan that only checks them, and then one after the other. The verdict on the services
//! is the usual one, but the stack's history does not get an entry.

use std::collections::BTreeSet;
use std::process::ExitCode;

use anyhow::{Result, ensure};
use swarmlet_core::deployment::continue_service;
use swarmlet_core::model::{AppliedAction, Timestamp, UpdateStatus};
use swarmlet_core::verdict::Aim;
use swarmlet_proto::v1::planned_change::Change;

use super::outcome::{report, report_ports};
use super::{Changes, Put, plan, removal, warn_once};
use crate::args::StackDeployArgs;
use crate::client::{Client, call};
use crate::progress::{self, Awaited};

pub(super) async fn deploy(
    mut changes: Changes<'_>,
    args: &StackDeployArgs,
    client: &Client,
) -> Result<ExitCode> {
    ensure!(
        !args.rollback_on_failure,
        "--rollback-on-failure needs version 0.2 of swarmlet on every manager: finish the upgrade, or deploy without it"
    );
    let state = progress::state_of(client).await?;
    for put in &mut changes.services {
        // Such a manager would keep the mounts, and drop what gives them their contents.
        for container in &mut put.spec.task.containers {
            *container = container.without_local_paths();
            // It would replace the tasks of an unchanged file for a variable without a value.
            container.env.retain(|entry| entry.contains('='));
        }
        if let Some(service) = state.service_named(&put.spec.name) {
            continue_service(&state, service, &mut put.spec);
        }
    }
    let first = changes.before_services(changes.files.planned()).collect();
    plan::check(
        first,
        changes.services.iter().map(Put::request).collect(),
        client,
    )
    .await?;
    for request in changes.networks {
        let name = request.spec.clone().unwrap_or_default().name;
        call(client.control().create_network(request)).await?;
        report("network", &name, &AppliedAction::Created)?;
    }
    changes.files.create(client).await?;
    for old in &changes.pruned {
        call(client.control().remove_service(removal(old))).await?;
        report("service", &old.spec.name, &AppliedAction::Removed)?;
    }
    let (mut awaited, mut warnings) = (Vec::new(), BTreeSet::new());
    for put in &changes.services {
        // A change of the replicas alone leaves an update paused. The request that follows continues it.
        let status = state
            .service_named(&put.spec.name)
            .and_then(|one| one.update_status.as_ref());
        if let (true, Change::UpdateService(request)) =
            (status.is_some_and(UpdateStatus::is_paused), put.request())
        {
            call(client.control().update_service(request)).await?;
        }
        awaited.push(send(put, &mut warnings, client).await?);
    }
    changes.files.remove(client).await?;
    if args.wait.detach {
        return Ok(ExitCode::SUCCESS);
    }
    let reports = progress::follow(client, &awaited, &args.wait).await?;
    report_ports(&reports, &args.wait, client).await?;
    Ok(ExitCode::SUCCESS)
}

async fn send(put: &Put, warnings: &mut BTreeSet<String>, client: &Client) -> Result<Awaited> {
    let name = &put.spec.name;
    let Change::UpdateService(request) = put.request() else {
        let answer = call(client.control().create_service(put.creation())).await?;
        warn_once(answer.warnings, warnings);
        report("service", name, &AppliedAction::Created)?;
        return Awaited::new(&answer.id, Aim::Tasks);
    };
    let answer = call(client.control().update_service(request)).await?;
    warn_once(answer.warnings, warnings);
    match answer.changed {
        true => report("service", name, &AppliedAction::Updated)?,
        false => report("service", name, &"unchanged")?,
    }
    Ok(Awaited {
        earlier_update: answer.earlier_update_ms.map(Timestamp),
        ..Awaited::new(&answer.id, Aim::Update)?
    })
}
