//! `service update`, `service restart` and `service rollback`.

use std::process::ExitCode;

use anyhow::{Result, bail, ensure};
use swarmlet_core::edit::ServiceEdit;
use swarmlet_core::model::{ImageReference, Timestamp};
use swarmlet_core::verdict::Aim;
use swarmlet_proto::v1;
use swarmlet_proto::v1::planned_change::Change;
use swarmlet_proto::v1::update_service_request::Change as Asked;

use super::project::name::{self, Prefer};
use super::{certificate, guards, image_definitions, job_runs, plan, registry_auth, warn};
use crate::args::{ServiceRestartArgs, ServiceRollbackArgs, ServiceUpdateArgs, WaitFlags};
use crate::client::{Client, call};
use crate::output::print;
use crate::progress::{self, Awaited};
use crate::spec::edit;

/// Changes a service and shows the progress while its tasks are replaced.
///
/// # Errors
/// An error for the user, also if the update was paused or rolled back.
pub(super) async fn update(args: &ServiceUpdateArgs, client: &Client) -> Result<ExitCode> {
    let edit = edit(args)?;
    if let (true, Some(service)) = (args.rollback, &args.service) {
        if edit != ServiceEdit::default() {
            bail!("other flags may not be combined with --rollback");
        }
        let args = ServiceRollbackArgs {
            plan: args.flags.plan.clone(),
            check_version: args.check_version,
            data_loss: args.data_loss,
            wait: args.flags.wait.clone(),
            service: service.clone(),
            project: args.project.clone(),
        };
        return rollback(&args, client).await;
    }
    if !edit.set.triggers.is_empty() {
        job_runs::require_triggers(client).await?;
    }
    let mut planned = Vec::new();
    let mut updates = image_definitions::updates(args)?;
    if args.image_definitions.is_some() {
        let names = updates.iter_mut().map(|(name, _)| name).collect();
        name::complete(names, &args.project, Prefer::Cluster, client).await?;
    }
    if !args.project.env_file.is_empty() {
        // The flag of `service create` has the other meaning.
        let text = "--env-file is only used to find the stack's name: to set variables in the service, pass --env-add";
        ensure!(
            edit != ServiceEdit::default() || args.image_definitions.is_some(),
            "{text}"
        );
        if !args.flags.wait.quiet {
            eprintln!("note: {text}");
        }
    }
    for (service, image) in updates {
        let mut edit = edit.clone();
        edit.set.image = image;
        let request = request(service, edit.clone(), args, client).await?;
        if args.flags.plan.dry_run {
            planned.push(Change::UpdateService(request));
        } else {
            let sent = send(request, &edit, &args.flags.wait, client).await;
            if args.image_definitions.is_some() && is_interrupted(&sent) {
                eprintln!("The later services of the file were not updated.");
            }
            sent?;
        }
    }
    match args.flags.plan.dry_run {
        true => plan::show(planned, &args.flags.plan, client).await,
        false => Ok(ExitCode::SUCCESS),
    }
}

/// Replaces the tasks of one service after the other, until an update fails.
///
/// # Errors
/// As [`update`].
pub(super) async fn restart(args: &ServiceRestartArgs, client: &Client) -> Result<ExitCode> {
    let edit = ServiceEdit {
        force: true,
        ..ServiceEdit::default()
    };
    let mut requests = Vec::new();
    for name in &args.services {
        // A misspelt name must not leave the restart half done.
        client.service(name).await?;
        requests.push(v1::UpdateServiceRequest {
            id: name.clone(),
            allow_data_loss: args.data_loss.allow_data_loss,
            change: Some(Asked::Edit((&edit).into())),
            ..v1::UpdateServiceRequest::default()
        });
    }
    if args.plan.dry_run {
        return plan::show(
            requests.into_iter().map(Change::UpdateService).collect(),
            &args.plan,
            client,
        )
        .await;
    }
    for (index, request) in requests.into_iter().enumerate() {
        let later = args.services[index + 1..].join(", ");
        let sent = send(request, &edit, &args.wait, client).await;
        if !later.is_empty() && is_interrupted(&sent) {
            eprintln!("These services did not restart: {later}");
        }
        sent?;
    }
    Ok(ExitCode::SUCCESS)
}

async fn request(
    service: String,
    mut edit: ServiceEdit,
    args: &ServiceUpdateArgs,
    client: &Client,
) -> Result<v1::UpdateServiceRequest> {
    if args.flags.images.with_registry_auth {
        let image = match &edit.set.image {
            Some(image) => image.clone(),
            None => client.service(&service).await?.spec.task.containers[0]
                .image
                .clone(),
        };
        edit.set.registry_auth = registry_auth::read(&image).await?;
    }
    Ok(v1::UpdateServiceRequest {
        id: service,
        expected: args.check_version.unwrap_or(0),
        allow_data_loss: args.data_loss.allow_data_loss,
        change: Some(Asked::Edit((&edit).into())),
        // If no new image is given, the old one keeps its digest, even if its tag now points to
        // another image.
        images: match &edit.set.image {
            Some(image) => registry_auth::query(image, &args.flags.images).await,
            None => None,
        },
    })
}

fn is_interrupted(sent: &Result<()>) -> bool {
    sent.as_ref()
        .is_err_and(anyhow::Error::is::<progress::Interrupted>)
}

async fn send(
    request: v1::UpdateServiceRequest,
    edit: &ServiceEdit,
    wait: &WaitFlags,
    client: &Client,
) -> Result<()> {
    let name = request.id.clone();
    let answer = call(client.control().update_service(request)).await?;
    warn(&answer.warnings);
    print(&format!("{name}\n"))?;
    if job_runs::explain_edit(&answer.id, edit, client).await || wait.detach {
        return Ok(());
    }
    let awaited = Awaited {
        earlier_update: answer.earlier_update_ms.map(Timestamp),
        ..Awaited::new(&answer.id, Aim::Update)?
    };
    let reports = progress::follow(client, &[awaited], wait).await?;
    if let Some(wanted) = &edit.set.image {
        let spec = client.service(&answer.id).await?.spec;
        let running = &spec.task.containers[0].image;
        ensure!(
            is_image(running, wanted),
            "another update has replaced this one: service {name} runs {running}, not {wanted}"
        );
    }
    guards::wait_for_service(&answer.id, wait, client).await?;
    let has_tls = edit.add.ports.iter().any(|port| port.options.tls.is_some());
    for report in reports.iter().filter(|_| has_tls) {
        certificate::follow(report, wait, client).await?;
    }
    Ok(())
}

/// Whether a service's image is the wanted one, to which the leader may have added a tag and a digest.
fn is_image(running: &str, wanted: &str) -> bool {
    match (
        running.parse::<ImageReference>(),
        wanted.parse::<ImageReference>(),
    ) {
        (Ok(running), Ok(wanted)) => running == wanted || running.unpinned() == wanted.tagged(),
        _ => running == wanted,
    }
}

/// Restores the previous version and shows the progress.
///
/// # Errors
/// As [`update`].
pub(super) async fn rollback(args: &ServiceRollbackArgs, client: &Client) -> Result<ExitCode> {
    let request = v1::RollbackServiceRequest {
        id: args.service.clone(),
        expected: args.check_version.unwrap_or(0),
        allow_data_loss: args.data_loss.allow_data_loss,
    };
    if args.plan.dry_run {
        let change = Change::RollbackService(request);
        return plan::show(vec![change], &args.plan, client).await;
    }
    let answer = call(client.control().rollback_service(request)).await?;
    warn(&answer.warnings);
    print(&format!("{}\n", args.service))?;
    if !args.wait.detach {
        let awaited = [Awaited::new(&answer.id, Aim::Rollback)?];
        progress::follow(client, &awaited, &args.wait).await?;
        guards::wait_for_service(&answer.id, &args.wait, client).await?;
    }
    Ok(ExitCode::SUCCESS)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_image_is_recognised_with_its_digest() {
        let [running, other] =
            ["a", "b"].map(|digit| format!("web:latest@sha256:{}", digit.repeat(64)));
        let found = [
            "web",
            "docker.io/library/web:latest",
            &running,
            "web:2",
            &other,
        ]
        .map(|wanted| is_image(&running, wanted));
        assert_eq!(found, [true, true, true, false, false]);
    }
}
