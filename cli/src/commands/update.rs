//! `service update` and `service rollback`.

use std::process::ExitCode;

use anyhow::{Result, bail};
use swarmlet_core::edit::ServiceEdit;
use swarmlet_core::model::{ServiceId, Timestamp, Version};
use swarmlet_proto::v1;
use swarmlet_proto::v1::planned_change::Change;
use swarmlet_proto::v1::update_service_request::Change as Asked;

use super::{certificate, plan, registry_auth, warn};
use crate::args::{ServiceRollbackArgs, ServiceUpdateArgs};
use crate::client::{Client, call};
use crate::output::print;
use crate::progress::{self, Outcome, Since, Wait};
use crate::spec::edit;

/// Changes a service and shows the progress while its tasks are replaced.
///
/// # Errors
/// An error for the user, also if the update was paused or rolled back.
pub(super) async fn update(args: &ServiceUpdateArgs, client: &Client) -> Result<ExitCode> {
    let mut edit = edit(args)?;
    if args.rollback {
        if edit != ServiceEdit::default() {
            bail!("other flags may not be combined with --rollback");
        }
        let args = ServiceRollbackArgs {
            plan: args.flags.plan.clone(),
            check_version: args.check_version,
            wait: args.flags.wait.clone(),
            service: args.service.clone(),
        };
        return rollback(&args, client).await;
    }
    if args.flags.images.with_registry_auth {
        let image = match &args.image {
            Some(image) => image.clone(),
            None => client.service(&args.service).await?.spec.task.containers[0]
                .image
                .clone(),
        };
        edit.set.registry_auth = registry_auth::read(&image).await?;
    }
    let request = v1::UpdateServiceRequest {
        id: args.service.clone(),
        expected: args.check_version.unwrap_or(0),
        change: Some(Asked::Edit((&edit).into())),
        // If no new image is given, the old one keeps its digest, even if its tag now points to
        // another image.
        images: match &args.image {
            Some(image) => registry_auth::query(image, &args.flags.images).await,
            None => None,
        },
    };
    if args.flags.plan.dry_run {
        let change = Change::UpdateService(request);
        return plan::show(vec![change], &args.flags.plan, client).await;
    }
    let answer = call(client.control().update_service(request)).await?;
    warn(&answer.warnings);
    print(&format!("{}\n", args.service))?;
    if !args.flags.wait.detach {
        let id = ServiceId::parse(&answer.id)?;
        let since = Since {
            version: Version(answer.version),
            earlier_update: answer.earlier_update_ms.map(Timestamp),
        };
        let outcome = progress::follow(client, &id, since, Wait::Update, &args.flags.wait).await?;
        if outcome == Outcome::Converged && edit.add.ports.iter().any(|port| port.tls.is_some()) {
            let spec = client.service(&answer.id).await?.spec;
            certificate::follow(&spec, &args.flags.wait, client).await?;
        }
    }
    Ok(ExitCode::SUCCESS)
}

/// Restores the previous version and shows the progress.
///
/// # Errors
/// As [`update`].
pub(super) async fn rollback(args: &ServiceRollbackArgs, client: &Client) -> Result<ExitCode> {
    let request = v1::RollbackServiceRequest {
        id: args.service.clone(),
        expected: args.check_version.unwrap_or(0),
    };
    if args.plan.dry_run {
        let change = Change::RollbackService(request);
        return plan::show(vec![change], &args.plan, client).await;
    }
    let answer = call(client.control().rollback_service(request)).await?;
    print(&format!("{}\n", args.service))?;
    if !args.wait.detach {
        let id = ServiceId::parse(&answer.id)?;
        let since = Version(answer.version);
        progress::follow(client, &id, since, Wait::Rollback, &args.wait).await?;
    }
    Ok(ExitCode::SUCCESS)
}
