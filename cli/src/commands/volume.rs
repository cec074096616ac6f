//! `volume ls/inspect/rm`.

use anyhow::Result;
use swarmlet_core::model::Volume;
use swarmlet_docker_api::View;
use swarmlet_proto::v1;

use super::{Failures, check_filters, copies, passes, print_inspected};
use crate::args::{
    VolumeCommand, VolumeDataCommand, VolumeInspectArgs, VolumeLsArgs, VolumeRmArgs,
};
use crate::client::{Client, call};
use crate::output::{Row, ShownVolume, Style, VolumeUsers, list, print, volume_copies};

/// Runs a `volume` command.
///
/// # Errors
/// An error for the user.
pub(crate) async fn run(mut command: VolumeCommand, client: &Client) -> Result<()> {
    super::project::volumes::complete(names(&mut command), client).await?;
    match command {
        VolumeCommand::Ls(args) => ls(&args, client).await,
        VolumeCommand::Inspect(args) => inspect(&args, client).await,
        VolumeCommand::Use(args) => {
            copies::choose(&args.volume, &args.node, client).await?;
            Ok(print(&format!("{}\n", args.volume))?)
        }
        VolumeCommand::Rm(args) => rm(&args, client).await,
        VolumeCommand::Data(command) => super::volume_data::run(command, client).await,
    }
}

/// The volumes that a command names.
fn names(command: &mut VolumeCommand) -> Vec<&mut String> {
    match command {
        VolumeCommand::Ls(_) => Vec::new(),
        VolumeCommand::Inspect(args) => args.volumes.iter_mut().collect(),
        VolumeCommand::Rm(args) => args.volumes.iter_mut().collect(),
        VolumeCommand::Use(args) => vec![&mut args.volume],
        VolumeCommand::Data(VolumeDataCommand::Backup(args)) => vec![&mut args.volume],
        VolumeCommand::Data(VolumeDataCommand::Restore(args)) => args
            .from
            .iter_mut()
            .chain([&mut args.saved.volume])
            .collect(),
        VolumeCommand::Data(VolumeDataCommand::Export(args)) => vec![&mut args.saved.volume],
        VolumeCommand::Data(VolumeDataCommand::Verify(args)) => vec![&mut args.saved.volume],
        VolumeCommand::Data(VolumeDataCommand::Move(args)) => vec![&mut args.volume],
    }
}

async fn ls(args: &VolumeLsArgs, client: &Client) -> Result<()> {
    check_filters(&args.filter, &["name", "node"])?;
    let users = users(client).await?;
    if args.copies {
        let mut rows = volume_copies(&users.state);
        rows.retain(|row| {
            passes(&args.filter, |key, value| match key {
                "name" => row.name.contains(value),
                _ => row.hostname == value || row.node.as_str() == value,
            })
        });
        return Ok(print(&list(&rows, Style::of(&args.printed))?)?);
    }
    let volumes = users.state.volumes().cloned();
    let mut rows: Vec<ShownVolume> = volumes.map(|one| users.shown(one)).collect();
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
    let view = |volume: &ShownVolume| View {
        json: volume.docker_fields().unwrap_or_default(),
        fields: serde_json::Value::Null,
    };
    print_inspected(&found, found.iter().map(view).collect(), &args.printed)?;
    failures.result()
}

async fn users(client: &Client) -> Result<VolumeUsers> {
    let answer = super::backup_schedule::check_destination(client)
        .await
        .unwrap_or_default();
    let schedule = answer
        .schedule
        .and_then(|schedule| swarmlet_core::model::BackupSchedule::try_from(schedule).ok());
    Ok(VolumeUsers {
        wal: schedule.map(|schedule| schedule.wal).unwrap_or_default(),
        planned: answer.planned,
        services: client.services().await?,
        tasks: client.tasks("", "").await?,
        state: copies::state(client).await?,
        now: swarmlet_proto::clock::now(),
    })
}

async fn rm(args: &VolumeRmArgs, client: &Client) -> Result<()> {
    let mut failures = Failures::default();
    for name in &args.volumes {
        let removed = match &args.node {
            Some(node) => copies::remove(name, node, client).await,
            None => give_up(name, client).await,
        };
        match removed {
            Ok(()) => print(&format!("{name}\n"))?,
            Err(error) => failures.note(&error),
        }
    }
    failures.result()
}

async fn give_up(name: &str, client: &Client) -> Result<()> {
    copies::await_stopping(name, client).await?;
    // The removal itself explains a name without a record.
    let records = client
        .volumes(Some(name.to_owned()))
        .await
        .unwrap_or_default();
    let backup = copies::backup_advice(name, client).await;
    let losses = super::losses::assess(v1::AssessedAction::GiveUpVolume, &[name], client).await?;
    let request = v1::RemoveVolumeRequest {
        name: name.to_owned(),
    };
    let removed = call(client.control().remove_volume(request)).await?;
    super::warn(&removed.warnings);
    let holders = removed.hostname;
    losses.print("");
    if let Some(backup) = backup {
        eprintln!("To get the data back, {backup}.");
    }
    if !holders.is_empty() {
        // A host name has no space.
        let node = if holders.contains(' ') {
            "NODE"
        } else {
            &holders
        };
        eprintln!(
            "The old data is still on {holders}. To use it again, run `swarmlet volume use {name} {node}`. To delete \
             it, run `swarmlet volume rm --node {node} {name}`."
        );
        let latest = records
            .iter()
            .find(|one| !one.is_per_node && one.identity.as_deref() != Some(Volume::LOST));
        if let Some(latest) = latest.filter(|one| one.hostname != holders) {
            eprintln!(
                "Tasks last used the copy on {}. The copies on other nodes are outdated.",
                latest.hostname
            );
        }
    }
    Ok(())
}
