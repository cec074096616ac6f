//! `volume ls/inspect/rm`.

use anyhow::Result;
use swarmlet_proto::v1;

use super::{Failures, check_filters, passes, print_inspected};
use crate::args::{VolumeCommand, VolumeInspectArgs, VolumeLsArgs, VolumeRmArgs};
use crate::client::{Client, call};
use crate::output::{ShownVolume, Style, VolumeUsers, list, print};

/// Runs a `volume` command.
///
/// # Errors
/// An error for the user.
pub(crate) async fn run(command: VolumeCommand, client: &Client) -> Result<()> {
    match command {
        VolumeCommand::Ls(args) => ls(&args, client).await,
        VolumeCommand::Inspect(args) => inspect(&args, client).await,
        VolumeCommand::Rm(args) => rm(&args, client).await,
        VolumeCommand::Data(command) => super::volume_data::run(command, client).await,
    }
}

async fn ls(args: &VolumeLsArgs, client: &Client) -> Result<()> {
    check_filters(&args.filter, &["name", "node"])?;
    let volumes = client.volumes(None).await?;
    let users = users(client).await?;
    let mut rows: Vec<ShownVolume> = volumes.into_iter().map(|one| users.shown(one)).collect();
    rows.retain(|row| {
        passes(&args.filter, |key, value| match key {
            "name" => row.name().contains(value),
            _ => row.is_on(value),
        })
    });
    print(&list(&rows, Style::of(&args.printed))?)?;
    Ok(())
}

async fn inspect(args: &VolumeInspectArgs, client: &Client) -> Result<()> {
    let users = users(client).await?;
    let mut found = Vec::new();
    let mut failures = Failures::default();
    for name in &args.volumes {
        match client.volumes(Some(name.clone())).await {
            Ok(volumes) => found.extend(volumes.into_iter().map(|one| users.shown(one))),
            Err(error) => failures.note(&error),
        }
    }
    print_inspected(&found, &args.printed)?;
    failures.result()
}

async fn users(client: &Client) -> Result<VolumeUsers> {
    Ok(VolumeUsers {
        services: client.services().await?,
        tasks: client.tasks("", "").await?,
        nodes: client.nodes_by_id().await?,
    })
}

async fn rm(args: &VolumeRmArgs, client: &Client) -> Result<()> {
    let mut failures = Failures::default();
    for name in &args.volumes {
        let request = v1::RemoveVolumeRequest { name: name.clone() };
        match call(client.control().remove_volume(request)).await {
            Ok(answer) => {
                print(&format!("{name}\n"))?;
                eprintln!(
                    "The next task with volume {name} may start on any node, with an empty volume. The old data is \
                     still on {}: to delete it, run `docker volume rm {name}` there.",
                    answer.hostname
                );
            }
            Err(error) => failures.note(&error),
        }
    }
    failures.result()
}
