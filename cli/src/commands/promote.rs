//! `service promote` and `stack promote`.

use std::process::ExitCode;

use anyhow::{Result, bail};
use swarmlet_core::model::{DeploymentState, ReleasePhase, Service};
use swarmlet_core::verdict::Aim;
use swarmlet_proto::v1;

use super::deploy::outcome;
use crate::args::{PromoteArgs, WaitFlags};
use crate::client::{Client, ClientError, call, repeat};
use crate::output::print;
use crate::progress::{self, Awaited};

/// Lets a canary or a blue-green update go on, and waits for the verdict.
///
/// # Errors
/// An error for the user.
pub(super) async fn promote(args: &PromoteArgs, client: &Client) -> Result<ExitCode> {
    let is_updating = client.service(&args.service).await?.is_updating();
    let awaited = [ask(&args.service, client).await?];
    print(&format!("{}\n", args.service))?;
    if !is_updating {
        // The leader accepts this only as a repetition of the promotion that has ended the last update.
        let name = &args.service;
        eprintln!("Nothing to promote: the last update of service {name} has already completed.");
    } else if !args.wait.detach {
        progress::follow(client, &awaited, &args.wait).await?;
    }
    Ok(ExitCode::SUCCESS)
}

/// Promotes each open release among the `services` of a stack, and waits for the verdict.
///
/// # Errors
/// No release can be promoted, or the deployment fails.
pub(super) async fn stack(
    stack: &str,
    services: &[Service],
    flags: &WaitFlags,
    client: &Client,
) -> Result<ExitCode> {
    let latest = client.deployments(Some(stack)).await?.pop();
    let (mut awaited, mut refusals) = (Vec::new(), Vec::new());
    for service in services
        .iter()
        .filter(|it| it.undecided_release().is_some())
    {
        match ask(service.id.as_str(), client).await {
            Ok(one) => {
                outcome::report("service", &service.spec.name, &"promoted")?;
                awaited.push(one);
            }
            // Its release may wait for one of the others.
            Err(error) if matches!(error.downcast_ref(), Some(ClientError::Refused(_))) => {
                refusals.push(error.to_string())
            }
            Err(error) => return Err(error),
        }
    }
    if awaited.is_empty() {
        if !refusals.is_empty() {
            bail!(refusals.join("; "));
        }
        // A repeated command succeeds, unless the deployment has failed since.
        let mut releases = services.iter().filter_map(Service::release);
        let has_failed = latest
            .as_ref()
            .is_some_and(|(one, _)| one.failure.is_some() || one.restores.is_some());
        if has_failed || !releases.any(|it| it.phase == ReleasePhase::Promoted) {
            bail!(
                "stack {stack} has no canary or blue-green update in progress: see `swarmlet stack history {stack}`"
            );
        }
        eprintln!("Nothing to promote: the last update of stack {stack} was already promoted.");
    }
    for refusal in refusals {
        eprintln!("warning: {refusal}. Then repeat `swarmlet stack promote {stack}`");
    }
    match latest.filter(|(one, _)| one.state == DeploymentState::Running) {
        Some((running, _)) => outcome::wait(&running, flags, client).await,
        None if flags.detach || awaited.is_empty() => Ok(ExitCode::SUCCESS),
        // `service update` has started these releases.
        None => progress::follow(client, &awaited, flags)
            .await
            .map(|_| ExitCode::SUCCESS),
    }
}

async fn ask(service: &str, client: &Client) -> Result<Awaited> {
    let request = v1::PromoteServiceRequest {
        id: service.to_owned(),
    };
    let answer =
        repeat(async || call(client.releases().promote_service(request.clone())).await).await?;
    Awaited::new(&answer.id, Aim::Update)
}
