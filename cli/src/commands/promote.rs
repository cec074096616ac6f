//! `service promote`.

use std::process::ExitCode;

use anyhow::Result;
use swarmlet_core::verdict::Aim;
use swarmlet_proto::v1;

use crate::args::PromoteArgs;
use crate::client::{Client, call, repeat};
use crate::output::print;
use crate::progress::{self, Awaited};

/// Lets a canary or a blue-green update go on, and waits for the verdict.
///
/// # Errors
/// An error for the user.
pub(super) async fn promote(args: &PromoteArgs, client: &Client) -> Result<ExitCode> {
    let request = v1::PromoteServiceRequest {
        id: args.service.clone(),
    };
    let is_updating = client.service(&args.service).await?.is_updating();
    let answer =
        repeat(async || call(client.releases().promote_service(request.clone())).await).await?;
    print(&format!("{}\n", args.service))?;
    if !is_updating {
        // The leader accepts this only as a repetition of the promotion that has ended the last update.
        let name = &args.service;
        eprintln!("Nothing to promote: the last update of service {name} has already completed.");
    } else if !args.wait.detach {
        let awaited = [Awaited::new(&answer.id, Aim::Update)?];
        progress::follow(client, &awaited, &args.wait).await?;
    }
    Ok(ExitCode::SUCCESS)
}
