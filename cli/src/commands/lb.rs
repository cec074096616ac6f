//! `lb status`, `lb restart`.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result};
use swarmlet_lb::status::Status;
use swarmlet_proto::v1;

use crate::args::{Format, LbCommand, LbRestartArgs, LbStatusArgs};
use crate::client::{Client, call, call_within};
use crate::output::{balancers, balancers_json, print};
use crate::remote::Target;
use crate::waiting::Wait;

/// Deadline for a new balancer to start and take over. This takes less than a second unless
/// the machine is busy.
const RESTART_DEADLINE: Duration = Duration::from_secs(30);

/// Runs a command on this node's balancer.
///
/// # Errors
/// An error for the user.
pub(crate) async fn run(command: LbCommand, target: &Target) -> Result<()> {
    match command {
        LbCommand::Status(args) => status(&args, target).await,
        LbCommand::Restart(args) => restart(&args, &target.connect().await?).await,
    }
}

async fn status(args: &LbStatusArgs, target: &Target) -> Result<()> {
    let generations = match &args.control {
        Some(control) => all_at(control).await?,
        None => of_node(&target.connect().await?).await?,
    };
    match args.format {
        Format::Json => print(&balancers_json(&generations)?)?,
        Format::Table => print(&balancers(&generations, super::now()))?,
    }
    Ok(())
}

/// The status of the listening balancer and of those that it has replaced.
#[cfg(target_os = "linux")]
async fn all_at(control: &Path) -> Result<Vec<Status>> {
    let mut client = swarmlet_lb::control::Client::connect(control).await?;
    let mut generations = vec![client.status().await?];
    generations.extend(swarmlet_lb::control::replaced(control).await);
    Ok(generations)
}

#[cfg(not(target_os = "linux"))]
async fn all_at(_control: &Path) -> Result<Vec<Status>> {
    anyhow::bail!(
        "--control needs a Linux host: run the command on the host where the stand-alone balancer runs"
    )
}

async fn of_node(client: &Client) -> Result<Vec<Status>> {
    let mut balancer = client.local_balancer();
    let answer = call(balancer.balancer_status(v1::BalancerStatusRequest {})).await?;
    answer
        .generations
        .iter()
        .map(|text| {
            serde_json::from_str(text).context(
                "cannot read the balancer's status: the daemon and this command may have different \
                 versions",
            )
        })
        .collect()
}

async fn restart(args: &LbRestartArgs, client: &Client) -> Result<()> {
    let patience = args.drain_timeout.unwrap_or_default().as_millis();
    let request = v1::BalancerRestartRequest {
        patience_ms: u64::try_from(patience).unwrap_or(u64::MAX),
    };
    let mut balancer = client.local_balancer();
    let _wait = Wait::at_most(RESTART_DEADLINE, "the new balancer to take over");
    let answer = call_within(RESTART_DEADLINE, balancer.balancer_restart(request)).await?;
    print(&format!(
        "Balancer restarted: process {} listens, process {} finishes its connections.\n",
        answer.after, answer.before
    ))?;
    Ok(())
}
