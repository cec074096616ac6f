//! `cluster backup` and `cluster restore`. Files are read and written on this computer, and buckets by the daemon.

use std::fs::{self, File, OpenOptions};
use std::io::{Read, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use swarmlet_archive::sealed::Subject;
use swarmlet_core::model::{Availability, Location, Timestamp, Volume};
use swarmlet_proto::{ANSWER_LIMIT_BYTES, durable, v1};

use super::{backup_file, backup_images, backup_key, guards};
use crate::args::{ClusterBackupArgs, ClusterRestoreArgs, WaitFlags};
use crate::client::{Client, call, call_within, repeat};
use crate::message;
use crate::output::{counted, print};
use crate::waiting::Wait;

/// The variable with the backup key.
pub(crate) const KEY_VARIABLE: &str = "SWARMLET_BACKUP_KEY";

/// A state may have a hundred megabytes, and the connection may be slow.
pub(crate) const DEADLINE: Duration = Duration::from_secs(900);

/// The first backup to a bucket has all layers.
const BUCKET_DEADLINE: Duration = Duration::from_secs(6 * 3600);

/// A database may need minutes to start, and a step has ten by default.
const MIGRATIONS_DEADLINE: Duration = Duration::from_secs(900);

/// Interval between two questions about the volumes that return.
pub(super) const POLL: Duration = Duration::from_millis(500);

const DRILL: &str = "The drill changes nothing outside its hosts. Its tasks reach only each other, and have empty volumes \
    in place of shared storage and host paths.";

/// Backs up the cluster.
///
/// # Errors
/// An error for the user. An earlier file of the same name is unchanged then.
pub(crate) async fn backup(args: &ClusterBackupArgs, client: &Client) -> Result<()> {
    let mut request = v1::SaveClusterRequest::default();
    let mut deadline = DEADLINE;
    if args.location.is_bucket() {
        (request.location, deadline) = (args.location.to_string(), BUCKET_DEADLINE);
    }
    let _wait = Wait::at_most(deadline, "the backup of the cluster");
    let answer = call_within(deadline, client.backups().save_cluster(request)).await?;
    let place = match &args.location {
        Location::Path(path) => {
            backup_file::check_replaceable(path.as_ref(), &Subject::Cluster, client).await?;
            if args.with_images {
                backup_images::check_replaceable(path, client).await?;
            }
            write(Path::new(path), &answer.sealed)
                .with_context(|| format!("cannot write {path}"))?;
            path
        }
        Location::Bucket { .. } => &answer.location,
    };
    print(&format!(
        "Backed up the cluster to {place} ({} bytes). The data of volumes is not included.\n",
        answer.bytes
    ))?;
    if answer.is_stale {
        eprintln!(
            "WARNING: the swarm does not have a leader; the backup has the last state known to this \
             manager"
        );
    }
    backup_key::tell_once(client).await;
    for warning in &answer.warnings {
        eprintln!("WARNING: {warning}");
    }
    if args.with_images && !answer.has_images {
        ensure!(
            !args.location.is_bucket(),
            "this manager cannot write images to a bucket: upgrade it, or specify a file"
        );
        backup_images::save(place, client).await?;
    }
    Ok(())
}

/// The file gets its name only when it is complete and on the disk.
fn write(path: &Path, bytes: &[u8]) -> Result<()> {
    // A rename would replace a device or a pipe.
    let is_other = fs::metadata(path).is_ok_and(|found| !found.is_file());
    ensure!(!is_other, "it is not a regular file: specify a file");
    // A link stays, and the file that it names is replaced.
    let path = fs::canonicalize(path).or_else(|_| std::path::absolute(path))?;
    let partial = path.with_file_name(format!(".swarmlet-{}.partial", std::process::id()));
    let mut options = OpenOptions::new();
    let mut file = options
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(&partial)?;
    let written = file.write_all(bytes).and_then(|()| file.sync_all());
    let published = written.and_then(|()| durable::publish(&partial, &path));
    if published.is_err() {
        // The first error says more.
        let _ = fs::remove_file(&partial);
    }
    Ok(published?)
}

/// Reads the key and the file that the arguments name.
///
/// # Errors
/// One of them cannot be read.
pub(crate) fn request(args: &ClusterRestoreArgs) -> Result<v1::RestoreClusterRequest> {
    let key = match &args.key_file {
        Some(path) => crate::small_file::credential("key", path)?,
        None => std::env::var(KEY_VARIABLE).unwrap_or_default(),
    };
    let mut request = v1::RestoreClusterRequest {
        key,
        is_drill: args.drill,
        host: Some(v1::InitRequest {
            advertise_addr: args.advertise_addr.clone().unwrap_or_default(),
            availability: Availability::Active.to_string(),
            ..Default::default()
        }),
        ..Default::default()
    };
    match &args.location {
        Location::Bucket { .. } => request.location = args.location.to_string(),
        Location::Path(path) if Path::new(path).is_dir() => {
            request.location = std::path::absolute(path)?.display().to_string();
        }
        Location::Path(path) => {
            request.sealed = read(path).with_context(|| format!("cannot read {path}"))?;
            request.sent_blobs = backup_images::saved(path);
        }
    }
    Ok(request)
}

fn read(path: &str) -> Result<Vec<u8>> {
    let (mut bytes, limit) = (Vec::new(), ANSWER_LIMIT_BYTES / 2);
    File::open(path)?
        .take(limit as u64)
        .read_to_end(&mut bytes)?;
    ensure!(
        bytes.len() < limit,
        "it is too large to be a cluster backup: to restore a volume, use `swarmlet volume restore`"
    );
    Ok(bytes)
}

/// Says what a restore changes, asks, and restores.
///
/// # Errors
/// An error for the user.
pub(crate) async fn restore(
    args: &ClusterRestoreArgs,
    mut request: v1::RestoreClusterRequest,
    client: &Client,
) -> Result<()> {
    let send = async |request: v1::RestoreClusterRequest| {
        let _wait = Wait::at_most(DEADLINE, "the restore of the cluster");
        call_within(DEADLINE, client.backups().restore_cluster(request)).await
    };
    if !args.yes || args.drill {
        let dry_run = v1::RestoreClusterRequest {
            dry_run: true,
            ..request.clone()
        };
        let plan = send(dry_run).await?;
        ensure!(
            plan.is_drill == args.drill,
            "the daemon's version does not support --drill, so nothing was restored: upgrade swarmlet on that host"
        );
        if !args.yes && (plan.is_new_host || !plan.changes.is_empty()) {
            ask(&plan)?;
        }
        // The cluster that a drill copies may make a newer backup at any time.
        let is_binding = !(args.yes || (plan.is_drill && plan.is_new_host));
        request.confirmed = is_binding.then_some(plan);
    }
    // Tasks need their images at once, but a new host can take them only when it is a manager.
    let is_member = call(client.local().info(v1::InfoRequest {})).await?.state == "active";
    let file = args.location.to_string();
    let mut lost_images = Vec::new();
    if is_member {
        lost_images = backup_images::restore(&file, client).await?;
    }
    let began = swarmlet_proto::clock::now();
    let answer = send(request).await?;
    let backup = origin(&answer);
    match &answer.host {
        Some(_) if answer.is_drill => print(&format!(
            "Restored {backup} as a drill:\n{}{DRILL} To add hosts, run `swarmlet join-token worker`. To end the drill \
             and delete its volumes, run `swarmlet leave --force` on each of its hosts.\n",
            listed(&answer)
        ))?,
        Some(host) => print(&format!(
            "Restored {backup}:\n{}This node ({}) is now the only manager. Join tokens are those of the \
             backup. To add a worker, run:\n\n    swarmlet join --token {} {}\n\nTo add a manager, run \
             `swarmlet join-token manager`.\n",
            listed(&answer),
            host.node_id,
            host.worker_token,
            host.address
        ))?,
        None if answer.replaced.is_empty() => {
            let images = listed(&answer);
            print(&format!("The cluster already matches {backup}.\n{images}"))?;
        }
        None => print(&format!(
            "Restored {backup}:\n{}The previous state is saved in {} on the manager; to undo the restore, restore \
             that file.\nTo see the progress of the services, run `swarmlet service ls`.\n",
            listed(&answer),
            answer.replaced
        ))?,
    }
    if !is_member {
        let sent = backup_images::restore(&file, client).await;
        lost_images =
            sent.context("the cluster is restored, but not its images; repeat the command")?;
    }
    backup_images::wait_for_return(client).await?;
    wait_for_volumes(answer.volumes, client).await?;
    wait_for_migrations(answer.host.is_some(), client).await?;
    check_latest(began, client).await?;
    if answer.host.is_none() {
        guards::wait_for_nodes(v1::GuardScope::default(), &WaitFlags::default(), client).await?;
    }
    anyhow::ensure!(
        lost_images.is_empty(),
        "{}; the rest is restored: build or push these images again",
        lost_images.join("; ")
    );
    Ok(())
}

/// Waits until the restored databases have their migrations, and fails if services lack data.
async fn wait_for_migrations(is_new_host: bool, client: &Client) -> Result<()> {
    let list = async || call(client.backups().list_returning(v1::ListReturningRequest {})).await;
    let _wait = Wait::open("the migrations, which continue if you interrupt this command");
    let (began, mut has_waited) = (Instant::now(), is_new_host);
    loop {
        let progress = repeat(&list).await?;
        let awaited = progress.awaited_steps.iter();
        let awaited = awaited.map(|(name, why)| format!("service {name} is still waiting: {why}"));
        let mut errors = Vec::from_iter(
            progress
                .missing
                .iter()
                .chain(progress.failed_steps.values())
                .cloned(),
        );
        let is_over = progress.awaited_steps.is_empty()
            || !progress.awaiting_hosts.is_empty()
            || !errors.is_empty();
        let is_late = began.elapsed() > MIGRATIONS_DEADLINE;
        if !is_late && (progress.may_return || !is_over) {
            has_waited = true;
            tokio::time::sleep(POLL).await;
            continue;
        }
        for name in progress.repeated_steps.iter().filter(|_| has_waited) {
            if !progress.awaited_steps.contains_key(name)
                && !progress.failed_steps.contains_key(name)
            {
                print(&format!(
                    "Repeated the migrations of service {name}, because its database was older.\n"
                ))?;
            }
        }
        for text in &progress.unsaved {
            message::lines(&format!("warning: tasks wait, because {text}"));
        }
        if is_late || !errors.is_empty() {
            errors.extend(awaited);
        }
        errors.iter().for_each(|text| message::lines(text));
        ensure!(
            errors.is_empty(),
            "the cluster is restored, but some services cannot start, for the reasons above"
        );
        return Ok(());
    }
}

/// Fails if a database has come back in an earlier state than its last one.
async fn check_latest(began: Timestamp, client: &Client) -> Result<()> {
    let schedule = repeat(async || super::backup_schedule::inspect(client).await).await?;
    let notes = schedule.into_iter().flat_map(|(schedule, _)| schedule.wal);
    let shortfalls =
        notes.filter_map(|status| status.shortfall.filter(|shortfall| shortfall.at >= began));
    let reasons = Vec::from_iter(shortfalls.map(|shortfall| shortfall.reason));
    ensure!(
        reasons.is_empty(),
        "the cluster is restored and serves, but {}; see `swarmlet doctor`",
        reasons.join("; ")
    );
    Ok(())
}

fn origin(answer: &v1::RestoreClusterResponse) -> String {
    let (id, time) = (&answer.cluster_id, Timestamp(answer.time_ms));
    match answer.set.as_str() {
        "" => format!("the backup of cluster {id} from {time}"),
        set => format!("the backup from {time} in {set}"),
    }
}

fn listed(answer: &v1::RestoreClusterResponse) -> String {
    let lines = answer.changes.iter().map(|line| format!("  {line}\n"));
    lines.collect::<Vec<_>>().concat()
}

fn ask(plan: &v1::RestoreClusterResponse) -> Result<()> {
    let rest = match plan.is_new_host {
        true if plan.is_drill => DRILL,
        true => {
            "This host becomes the only manager. Continue only if the old managers are permanently lost."
        }
        false => {
            "Nodes, managers, join tokens, the cluster's settings and the data of volumes are not changed."
        }
    };
    let (backup, changes) = (origin(plan), listed(plan));
    eprint!("Restoring {backup} will:\n{changes}{rest}\n");
    ensure!(crate::terminal::confirmed()?, "nothing was restored");
    Ok(())
}

/// Waits until the leader has dealt with each volume of the backup set. It also waits for those of an earlier command.
async fn wait_for_volumes(mut awaited: Vec<String>, client: &Client) -> Result<()> {
    let list = async || call(client.backups().list_returning(v1::ListReturningRequest {})).await;
    let _wait = Wait::open("the volumes to be restored");
    let (mut is_first, mut doubted) = (true, Vec::new());
    loop {
        let v1::ListReturningResponse {
            volumes: pending,
            awaiting_hosts,
            ..
        } = repeat(&list).await?;
        if std::mem::take(&mut is_first) && !pending.is_empty() {
            awaited = pending.keys().cloned().collect();
            eprintln!(
                "Waiting for the restore of {}. The restore continues if you interrupt this command.",
                awaited.join(", ")
            );
        }
        for name in awaited
            .extract_if(.., |name| !pending.contains_key(name.as_str()))
            .collect::<Vec<_>>()
        {
            let volumes = client.volumes(None).await?;
            match volumes.iter().find(|volume| volume.name == name) {
                Some(it) if it.identity.as_deref() == Some(Volume::LOST) => doubted.push(name),
                Some(volume) => print(&format!("Volume {name} is on {}.\n", volume.hostname))?,
                None => eprintln!("WARNING: volume {name} was removed before it was restored"),
            }
        }
        if pending.keys().all(|name| awaiting_hosts.contains_key(name)) {
            if let Some(&hosts) = awaiting_hosts.values().max() {
                print(&format!(
                    "The restore of {} continues by itself when you have joined {}. To follow it, run `swarmlet service ls`.\n",
                    Vec::from_iter(pending.into_keys()).join(", "),
                    counted(hosts as usize, "more host")
                ))?;
            }
            ensure!(
                doubted.is_empty(),
                "the cluster is restored, but the tasks of these volumes wait until you choose which copy of the \
                 data to use: {}; to see the choices, run `swarmlet doctor`",
                doubted.join(", ")
            );
            return Ok(());
        }
        if pending.values().all(|error| !error.is_empty()) {
            let errors = pending
                .iter()
                .map(|(name, why)| format!("volume {name}: {why}"));
            bail!(
                "the cluster is restored, but some volumes are not; their tasks wait while the leader retries: {}",
                errors.collect::<Vec<_>>().join("; ")
            );
        }
        tokio::time::sleep(POLL).await;
    }
}
