//! `cluster backups`, and the flags `--backup-*` of `cluster update`.

use std::time::Duration;

use anyhow::{Context, Result, bail};
use swarmlet_core::backup_sets::{set_location, time_name};
use swarmlet_core::model::{BackupNote, BackupSchedule, ClusterId, Timestamp};
use swarmlet_proto::v1;

use super::backup_key;
use crate::args::{BackupsCommand, ClusterUpdateArgs};
use crate::client::{Client, ClientError, call, read, repeat};
use crate::output::{BackupRow, Style, bytes, counted, list, print};
use crate::values::shown_duration;
use crate::waiting::Wait;

/// How often `run` asks for the result.
const POLL: Duration = Duration::from_millis(500);

/// The leader answers after a check of at most two seconds.
const CHECK_DEADLINE: Duration = Duration::from_secs(3);

/// Lists backup sets, or makes one.
///
/// # Errors
/// An error for the user.
pub(crate) async fn run(command: BackupsCommand, client: &Client) -> Result<()> {
    match command {
        BackupsCommand::Ls(args) => {
            let location = args.location.map(|it| it.to_string()).unwrap_or_default();
            let request = v1::ListBackupsRequest { location };
            let answer = call(client.backup_schedules().list_backups(request)).await?;
            let rows = BackupRow::all(&answer.sets);
            Ok(print(&list(&rows, Style::of(&args.printed))?)?)
        }
        BackupsCommand::Rm(args) => remove(args.set, args.yes, client).await,
        BackupsCommand::Run(args) => {
            let request = v1::RequestBackupRequest {};
            let answer = call(client.backup_schedules().request_backup(request)).await?;
            match args.detach {
                true => Ok(print("Backup requested.\n")?),
                false => {
                    wait(client, Timestamp(answer.set_ms)).await?;
                    wait_for_bases(client).await?;
                    check_protected(client).await
                }
            }
        }
    }
}

/// The leader removes the set only if the user has seen all its losses. They change if another set goes meanwhile.
async fn remove(set: String, is_confirmed: bool, client: &Client) -> Result<()> {
    let mut request = v1::RemoveBackupSetRequest {
        set,
        accepted: None,
    };
    loop {
        let answer = call(client.backup_schedules().remove_backup_set(request.clone())).await?;
        if answer.is_removed {
            return Ok(print(&format!("{}\n", answer.location))?);
        }
        for loss in &answer.losses {
            eprintln!("warning: {loss}");
        }
        let what = format!(
            "This deletes backup set {}. It cannot be undone.",
            answer.name
        );
        if !is_confirmed && !answer.losses.is_empty() {
            super::volume_data::confirm(&what).await?;
        } else if !is_confirmed && !crate::terminal::allows(&what).await? {
            bail!("not confirmed; nothing has changed");
        }
        request.accepted = Some(v1::AcceptedLosses {
            losses: answer.losses,
        });
    }
}

/// Changes the schedule, if a flag asks for it.
///
/// # Errors
/// A value is invalid, or the leader cannot use the destination.
pub(crate) async fn configure(args: &ClusterUpdateArgs, client: &Client) -> Result<()> {
    let request = v1::ConfigureBackupsRequest {
        destination: args.backup_to.as_deref().map(|text| match text {
            "none" => String::new(),
            text => text.to_owned(),
        }),
        interval_ns: args
            .backup_interval
            .map(|it| u64::try_from(it.as_nanos()).unwrap_or(u64::MAX)),
        keep: args.backup_keep,
        at: args.backup_at.clone(),
        timezone: args.backup_timezone.clone(),
        verifies: args.backup_verify.as_deref().map(|when| when == "true"),
        verifies_some: args.backup_verify.as_deref() == Some("auto"),
        accept_loss: args.backup_accept_loss,
        accept_unmounted: args.backup_accept_unmounted,
    };
    if request == v1::ConfigureBackupsRequest::default() {
        return Ok(());
    }
    // An unset variable in a script must not end the backups.
    if args.backup_to.as_deref() == Some("") {
        bail!(
            "--backup-to is empty: pass s3://BUCKET/PREFIX or a directory; to turn scheduled backups off, pass none"
        );
    }
    let answer = call(client.backup_schedules().configure_backups(request)).await?;
    let Some(schedule) = answer.schedule else {
        eprintln!("Scheduled backups are off. Existing backups are kept.");
        return Ok(());
    };
    let schedule: BackupSchedule = read(schedule)?;
    eprintln!(
        "The leader backs up the cluster and {} to {} every {}, and keeps {}.",
        counted(answer.marked.len(), "volume"),
        schedule.destination,
        shown_duration(schedule.interval),
        counted(schedule.keep as usize, "backup set"),
    );
    if let Some(at) = &schedule.at {
        eprintln!("Backups begin at {} ({}).", at.time, at.timezone);
    }
    if schedule.verifies {
        eprintln!("Each new volume backup is verified with a test restore.");
    }
    warn_of_unmarked(&answer.unmarked, &answer.advice);
    for message in &answer.unprotected {
        eprintln!("WARNING: {message}");
    }
    if answer.created_directory {
        eprintln!(
            "WARNING: {} did not exist, so the leader has created it: check the path.",
            schedule.destination
        );
    }
    if !schedule.destination.is_bucket() {
        eprintln!(
            "WARNING: backups are written to this directory on the current leader. Mount the same network file system \
             there on every manager, or the backups are lost with that host."
        );
    }
    backup_key::tell_once(client).await;
    let wants_time = args.backup_timezone.is_some() || args.backup_at.iter().any(|it| it != "none");
    if (wants_time && schedule.at.is_none())
        || (args.backup_verify.as_deref() == Some("true") && !schedule.verifies)
    {
        bail!(
            "the leader runs an earlier version, which ignores --backup-at, --backup-timezone and --backup-verify: upgrade \
             all nodes, and repeat the command"
        );
    }
    Ok(())
}

fn warn_of_unmarked(names: &[String], advice: &str) {
    let advice = match advice {
        "" => "deploy a service that mounts them",
        advice => advice,
    };
    if !names.is_empty() {
        eprintln!(
            "WARNING: these volumes are not backed up: {}. To back them up: {advice}.",
            names.join(", ")
        );
    }
}

/// Lets the leader look at the destination, so that the next answers count no backup that is gone.
pub(crate) async fn check_destination(client: &Client) -> Option<v1::BackupScheduleResponse> {
    let request = v1::InspectBackupsRequest {
        check_destination: true,
    };
    let mut schedules = client.backup_schedules();
    // After a failure, the answers have the result of the last check.
    let answer = tokio::time::timeout(CHECK_DEADLINE, schedules.inspect_backups(request)).await;
    Some(answer.ok()?.ok()?.into_inner()).filter(|answer| answer.schedule.is_some())
}

/// The schedule, and the time by the cluster's clock. `None` also if the cluster is too old to have one.
pub(crate) async fn inspect(
    client: &Client,
) -> Result<Option<(BackupSchedule, Timestamp)>, ClientError> {
    let answer = match call(
        client
            .backup_schedules()
            .inspect_backups(v1::InspectBackupsRequest::default()),
    )
    .await
    {
        Err(ClientError::Unsupported(_)) => return Ok(None),
        answer => answer?,
    };
    let schedule = answer.schedule.map(read::<_, BackupSchedule>).transpose()?;
    Ok(schedule.map(|schedule| (schedule, Timestamp(answer.now_ms))))
}

async fn wait(client: &Client, wanted: Timestamp) -> Result<()> {
    let (cluster, _) = client.cluster().await?;
    let cluster = ClusterId::parse(&cluster.id)?;
    let _wait = Wait::open("the backup, which continues if you interrupt this command");
    loop {
        let found = repeat(async || inspect(client).await).await?;
        let (schedule, now) =
            found.context("scheduled backups were turned off before the backup was complete")?;
        let lost = schedule.loss(now).map(|loss| time_name(loss.set));
        let good = schedule.last_good.filter(|good| good.set >= wanted);
        let failure = schedule
            .last_failure
            .filter(|it| it.set >= wanted && schedule.failures > 0);
        if let Some(good) = &good {
            print(&format!(
                "Backed up the cluster and {} to {} ({}).\n",
                counted(good.volumes as usize, "volume"),
                set_location(&schedule.destination, &cluster, good.set),
                bytes(good.bytes)
            ))?;
            if let Some(set) = lost {
                eprintln!(
                    "WARNING: {} has lost backup set {set}, or part of it: for details, run `swarmlet doctor`",
                    schedule.destination
                );
            }
            warn_of_backups(client, &schedule.shared_volumes, good.set).await?;
        }
        match (failure, good) {
            (Some(failure), None) => {
                let set = set_location(&schedule.destination, &cluster, failure.set);
                // If the destination cannot be listed, the failure says why.
                if let Ok(Some(saved)) = saved_part(client, set.to_string()).await {
                    print(&saved)?;
                    warn_of_backups(client, &schedule.shared_volumes, failure.set).await?;
                }
                bail!("{}", failure.reason)
            }
            (Some(failure), Some(_)) => bail!("{}", failure.reason),
            (None, Some(_)) => return Ok(()),
            (None, None) => tokio::time::sleep(POLL).await,
        }
    }
}

/// Waits until each continuous backup has a base. A set has only its dump.
async fn wait_for_bases(client: &Client) -> Result<()> {
    let mut waiting = None;
    loop {
        let request = v1::InspectBackupsRequest::default();
        let answer =
            repeat(async || call(client.backup_schedules().inspect_backups(request)).await).await?;
        let Some(schedule) = answer.schedule.filter(|_| !answer.without_base.is_empty()) else {
            return Ok(());
        };
        let (schedule, now): (BackupSchedule, _) = (read(schedule)?, Timestamp(answer.now_ms));
        let (since, _) = waiting.get_or_insert_with(|| {
            (now, Wait::open("the base of a continuous backup, which continues if you interrupt this command"))
        });
        for (name, runs) in &answer.without_base {
            let is_stopped = !runs && now.since(*since) > swarmlet_core::wal::FAILING_AFTER;
            let obstacle = schedule
                .wal_of(name)
                .and_then(|status| status.base_obstacle(*since, now));
            if let Some(reason) = is_stopped
                .then_some("its database does not run: start it")
                .or(obstacle)
            {
                bail!("the backup set is stored, but volume {name} has no base for --at: {reason}");
            }
        }
        tokio::time::sleep(POLL).await;
    }
}

/// Fails if the new set lacks some data, or may not restore it.
async fn check_protected(client: &Client) -> Result<()> {
    let request = v1::InspectBackupsRequest::default();
    let answer =
        repeat(async || call(client.backup_schedules().inspect_backups(request)).await).await?;
    let Some((last, others)) = answer.unprotected.split_last() else {
        return Ok(());
    };
    for message in others {
        eprintln!("Error: {message}");
    }
    bail!("{last}")
}

async fn warn_of_backups(client: &Client, shared: &[BackupNote], since: Timestamp) -> Result<()> {
    let request = v1::InspectBackupsRequest::default();
    let inspected = call(client.backup_schedules().inspect_backups(request)).await;
    if inspected.is_ok_and(|answer| answer.is_retention_paused) {
        eprintln!(
            "note: old backup sets are kept for now, because a restore is running, or has failed or asked a question in the \
             last 10 minutes"
        );
    }
    let mut volumes = client.volumes(None).await?;
    // The members of a service with a primary share one backup.
    volumes.dedup_by(|one, other| one.last_backup == other.last_backup);
    let local = volumes
        .iter()
        .filter_map(|volume| Some((&volume.name, volume.last_backup.as_ref()?)));
    for (name, backup) in local.chain(shared.iter().map(|note| (&note.volume, &note.backup))) {
        for warning in backup.warnings.iter().filter(|_| backup.at >= since) {
            eprintln!("WARNING: volume {name}: {warning}");
        }
    }
    Ok(())
}

/// Says what an incomplete set has, unless it is empty.
async fn saved_part(client: &Client, location: String) -> Result<Option<String>> {
    let mut schedules = client.backup_schedules();
    let set = call(schedules.list_backups(v1::ListBackupsRequest { location }))
        .await?
        .sets
        .pop();
    let mut missing = call(schedules.inspect_backups(v1::InspectBackupsRequest::default()))
        .await?
        .marked;
    Ok(set
        .filter(|set| set.has_cluster || !set.volumes.is_empty())
        .map(|set| {
            missing.retain(|name| !set.volumes.contains(name));
            let (saved, cluster) = (
                set.volumes.len(),
                if set.has_cluster {
                    "the cluster and "
                } else {
                    ""
                },
            );
            let names = if saved > 0 {
                format!(" ({})", set.volumes.join(", "))
            } else {
                String::new()
            };
            let all = counted(saved + missing.len(), "volume");
            format!(
                "Backed up {cluster}{saved} of {all}{names} to {}. The set is incomplete.\n",
                set.location
            )
        }))
}
