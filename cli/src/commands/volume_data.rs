//! `volume backup/restore/export/verify/move`. Files are read and written on this computer, and buckets by the manager.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use anyhow::{Context, Result, anyhow, bail, ensure};
use prost::Message;
use swarmlet_archive::sealed::Subject;
use swarmlet_core::backup_schedule::mark_of;
use swarmlet_core::model::{BackupMethod, Dump, LastBackup, Location, OperationPhase};
use swarmlet_core::verdict::Aim;
use swarmlet_core::wal::backup_name_among;
use swarmlet_proto::bulk::{self, Inlet, Link, Outlet, Part};
use swarmlet_proto::v1::volume_progress::Kind;
use swarmlet_proto::{durable, v1};
use tokio::fs::{self, File, OpenOptions};
use tokio::io::AsyncWriteExt;

use super::{backup_file, backup_key, volume_restore};
use crate::args::{
    StopFlags, VolumeBackupArgs, VolumeDataCommand, VolumeMoveArgs, VolumeRestoreArgs,
};
use crate::client::{Client, call};
use crate::output::bulk::BulkOutput;
use crate::output::print;
use crate::progress::{self, Awaited};
use crate::waiting::Wait;

/// How a call has ended, if not with an error.
pub(super) enum Ended {
    Done(v1::VolumeDone),
    /// Nothing has changed, because this would be replaced. The name of the set follows, if one was chosen.
    Question(String, Option<String>),
    /// Nothing has changed, because each of these sets could be meant.
    Choices(BTreeMap<String, String>),
    /// Nothing has changed, because hard links need this path too. The name of the set follows.
    Linked(Vec<u8>, Option<String>),
}

/// Where the body of a call goes.
pub(super) enum Destination<'a> {
    File(&'a mut NewFile),
    Stdout(BulkOutput),
}

/// Runs a command on the data of a volume.
///
/// # Errors
/// An error for the user.
pub(super) async fn run(command: VolumeDataCommand, client: &Client) -> Result<()> {
    let (done, flags) = match &command {
        VolumeDataCommand::Backup(args) => {
            let done = tokio::select! {
                done = backup(args, client) => Some(done),
                // The default action would leave the partial file behind.
                Ok(()) = tokio::signal::ctrl_c() => None,
            };
            let Some(done) = done else {
                eprintln!("The backup was interrupted. Stopped tasks start again.");
                std::process::exit(130);
            };
            let failed = || format!("cannot back up volume {}", args.volume);
            (done.with_context(failed)?, &args.stop)
        }
        VolumeDataCommand::Restore(args) => {
            let failed = || format!("cannot restore volume {}", args.saved.volume);
            let done = tokio::select! {
                done = volume_restore::restore(args, client) => Some(done),
                Ok(()) = tokio::signal::ctrl_c() => None,
            };
            let Some(done) = done else {
                eprintln!("{}", after_interruption(args, client).await);
                std::process::exit(130);
            };
            (done.with_context(failed)?, &args.stop)
        }
        VolumeDataCommand::Export(args) => {
            let failed = || format!("cannot export the backup of volume {}", args.saved.volume);
            let done = volume_restore::export(args, client)
                .await
                .with_context(failed)?;
            if !args.quiet {
                eprintln!("{}", done.summary);
            }
            warn(&done);
            return Ok(());
        }
        VolumeDataCommand::Verify(args) => {
            let failed = || format!("cannot verify the backup of volume {}", args.saved.volume);
            return report(
                &volume_restore::verify(args, client)
                    .await
                    .with_context(failed)?,
            );
        }
        VolumeDataCommand::Move(args) => {
            let failed = || format!("cannot move volume {}", args.volume);
            let done = tokio::select! {
                done = relocate(args, client) => done,
                Ok(()) = tokio::signal::ctrl_c() => {
                    eprintln!("If the move has started, it continues: to see its result, run `swarmlet volume ls`");
                    // A question may be waiting for standard input, which would block the end of the program.
                    std::process::exit(130);
                }
            };
            (done.with_context(failed)?, &args.stop)
        }
    };
    report(&done)?;
    if matches!(command, VolumeDataCommand::Backup(_)) {
        print(&format!("The backup is {}\n", done.location))?;
        backup_key::tell_once(client).await;
    }
    wait(&done.services, flags, client).await?;
    ensure!(
        !done.is_outdated,
        "the volume is restored, but not in its latest state: see `swarmlet doctor`"
    );
    Ok(())
}

async fn after_interruption(args: &VolumeRestoreArgs, client: &Client) -> &'static str {
    if args.path.is_some() || args.add_missing_from.is_some() {
        "The restore was interrupted. Each file has its old or its restored content: to finish, repeat the command"
    } else if loads_primary(&args.saved.volume, client).await {
        "The restore continues, because it is already replacing the data: to follow it, run `swarmlet volume ls`"
    } else if args.load.is_some() {
        "If loading the dump has started, it continues: to check, run `swarmlet volume ls`"
    } else {
        "The restore was interrupted. The volume is unchanged, unless all data had already been transferred: to check, run \
         `swarmlet volume ls --copies`"
    }
}

/// Whether a load has begun to replace the data of a service with a primary. A user who has pressed Ctrl-C waits only briefly.
async fn loads_primary(name: &str, client: &Client) -> bool {
    let state = tokio::time::timeout(Duration::from_secs(2), super::copies::state(client)).await;
    let Ok(Ok(state)) = state else { return false };
    let mut loads = state
        .operations()
        .filter(|operation| operation.is_active() && operation.loads_primary());
    state
        .volume(name)
        .is_some_and(|volume| volume.incomplete.is_some())
        && loads.any(|load| load.phase == OperationPhase::Stopped)
}

fn report(done: &v1::VolumeDone) -> Result<()> {
    print(&format!("{}\n", done.summary))?;
    warn(done);
    Ok(())
}

fn warn(done: &v1::VolumeDone) {
    for warning in &done.warnings {
        eprintln!("WARNING: {warning}");
    }
}

async fn backup(args: &VolumeBackupArgs, client: &Client) -> Result<v1::VolumeDone> {
    // No task stops for a file that cannot be written.
    let mut file = match &args.location {
        Location::Path(path) => {
            check_replaceable(args, client).await?;
            // The volume may be damaged by now, and the file its only good backup.
            let is_replaced = fs::metadata(path).await.is_ok_and(|file| file.is_file());
            let question = format!("The new backup replaces the existing file {path}.");
            ensure!(
                !is_replaced || args.yes || crate::terminal::allows(&question).await?,
                "not confirmed; nothing has changed"
            );
            let file = NewFile::create(path).await;
            Some(file.with_context(|| format!("cannot write {path}"))?)
        }
        Location::Bucket { .. } => None,
    };
    if args.dump.is_none() && !args.live {
        offer_dump(args, client).await?;
    }
    let (output, frames) = bulk::outlet();
    let request = v1::BackUpVolumeRequest {
        name: args.volume.clone(),
        location: bucket(&args.location),
        dump: args.dump.clone(),
        load: args.load.clone(),
        max_stop_ms: args.stop.max_stop_ms(),
        max_wait_ms: args.stop.max_wait_ms(),
    };
    output.send(&request).await?;
    let answer = if args.live {
        call(client.volume_data().back_up_live(frames)).await?
    } else {
        call(client.volume_data().back_up(frames)).await?
    };
    let mut link = Link::new(output, answer);
    let Ended::Done(mut done) = follow(
        &mut link.input,
        &link.output,
        file.as_mut().map(Destination::File),
        args.stop.quiet,
    )
    .await?
    else {
        bail!("the manager has asked a question instead");
    };
    if let Some(file) = file {
        // Another command may have written the file meanwhile.
        if file.replaced != changed_at(&file.path).await {
            check_replaceable(args, client).await?;
        }
        done.location = args.location.to_string();
        let finished = file.finish().await;
        done.warnings
            .extend(finished.with_context(|| format!("cannot write {}", args.location))?);
    }
    Ok(done)
}

async fn check_replaceable(args: &VolumeBackupArgs, client: &Client) -> Result<()> {
    let name = if args.dump.is_some() {
        backup_name_among(&client.services().await?, &args.volume)
    } else {
        args.volume.clone()
    };
    let path = args.location.name().as_ref();
    backup_file::check_replaceable(path, &Subject::Volume(name), client).await
}

async fn changed_at(path: &Path) -> Option<SystemTime> {
    fs::metadata(path).await.ok()?.modified().ok()
}

/// Names the dump or the live copy of a volume's mark, and asks a user at a terminal before tasks stop for a copy of the files.
async fn offer_dump(args: &VolumeBackupArgs, client: &Client) -> Result<()> {
    let name = &args.volume;
    let method = match mark_of(&client.services().await?, name) {
        None => default_method(name, client).await,
        mark => mark,
    };
    let (setting, flags) = match method {
        Some(BackupMethod::Dump(dump)) => (
            "a dump, but this command copies its files",
            dump_flags(&dump),
        ),
        Some(BackupMethod::Live) => (
            "live, but this command stops its tasks",
            "--live".to_owned(),
        ),
        Some(BackupMethod::Files) | None => return Ok(()),
    };
    let mut tasks = client.tasks("", "").await?;
    tasks.retain(|task| task.is_member() && task.is_live() && task.volumes().contains(name));
    // Without a task, nothing stops, and nothing could make the dump.
    if tasks.is_empty() {
        return Ok(());
    }
    eprintln!(
        "WARNING: the backup setting of volume {name} is {setting}: to keep its tasks running, add {flags}"
    );
    let services = BTreeSet::from_iter(tasks.iter().map(|task| task.service_name.as_str()));
    let question = format!(
        "The tasks of {} stop during the copy.",
        Vec::from_iter(services).join(", ")
    );
    ensure!(
        args.yes || crate::terminal::allows(&question).await?,
        "not confirmed; nothing has changed"
    );
    Ok(())
}

async fn default_method(name: &str, client: &Client) -> Option<BackupMethod> {
    let answer = super::backup_schedule::check_destination(client).await?;
    let planned = answer
        .planned
        .iter()
        .find(|planned| planned.volume == name)?;
    BackupMethod::parse(&planned.method)
}

fn dump_flags(dump: &Dump) -> String {
    let flags = format!("--dump {}", volume_restore::quoted(&dump.command));
    match dump
        .load
        .as_ref()
        .filter(|_| *dump != Dump::new(&dump.command, None))
    {
        Some(load) => format!("{flags} --load {}", volume_restore::quoted(load)),
        None => flags,
    }
}

async fn relocate(args: &VolumeMoveArgs, client: &Client) -> Result<v1::VolumeDone> {
    let mut request = v1::MoveVolumeRequest {
        name: args.volume.clone(),
        node: args.node.clone(),
        replace: args.yes,
        is_answered: false,
        max_stop_ms: args.stop.max_stop_ms(),
        max_wait_ms: args.stop.max_wait_ms(),
    };
    loop {
        let (output, frames) = bulk::outlet();
        output.send(&request).await?;
        let mut link = Link::new(output, call(client.volume_data().relocate(frames)).await?);
        match follow(&mut link.input, &link.output, None, args.stop.quiet).await? {
            Ended::Done(done) => return Ok(done),
            Ended::Question(question, _) => confirm(&question).await?,
            Ended::Choices(_) | Ended::Linked(..) => {
                bail!("the manager has asked for a backup instead")
            }
        }
        (request.replace, request.is_answered) = (true, true);
    }
}

/// Fails unless the user agrees.
pub(super) async fn confirm(question: &str) -> Result<()> {
    eprintln!("{question}");
    // The connection must answer pings meanwhile.
    let agrees = tokio::task::spawn_blocking(crate::terminal::confirmed).await??;
    ensure!(agrees, "not confirmed; nothing has changed");
    Ok(())
}

/// Prints notes, and writes a body to its destination, until the call has a result.
pub(super) async fn follow(
    input: &mut Inlet,
    output: &Outlet,
    mut destination: Option<Destination<'_>>,
    quiet: bool,
) -> Result<Ended> {
    let mut set = None;
    let wait = Wait::open("the volume operation to finish");
    loop {
        let part = input.part().await.map_err(|error| match bulk::is_broken(&error) {
            true => anyhow!(
                "the connection to the manager was lost, so the result is unknown, but stopped tasks start again: to \
                 check, run `swarmlet volume ls`"
            ),
            false => error.into(),
        });
        match (part?, &mut destination) {
            (Part::Message(bytes), _) => match v1::VolumeProgress::decode(bytes)?.kind {
                Some(Kind::Note(note)) if !quiet => {
                    eprintln!("{note}");
                    wait.is_for(format!(
                        "the volume operation to finish; current step: {note}"
                    ));
                }
                Some(Kind::Question(question)) => return Ok(Ended::Question(question, set)),
                Some(Kind::Choices(choices)) => return Ok(Ended::Choices(choices.sets)),
                Some(Kind::Linked(path)) => return Ok(Ended::Linked(path, set)),
                Some(Kind::SafetyDump(name)) => {
                    receive_safety_dump(input, &name).await?;
                    output.send(&v1::VolumeNothing {}).await?;
                }
                Some(Kind::Set(name)) => set = Some(name),
                Some(Kind::Done(done)) => return Ok(Ended::Done(done)),
                Some(Kind::Note(_)) | None => {}
            },
            (Part::Data(data), Some(Destination::File(new))) => {
                let written = new.append(&data).await;
                written.with_context(|| format!("cannot write {}", new.path.display()))?;
            }
            (Part::End, Some(Destination::File(new))) => new.is_complete = true,
            (Part::Data(data), Some(Destination::Stdout(stdout))) => {
                stdout.send(data).await.context("cannot write the output")?
            }
            (Part::End, Some(Destination::Stdout(_))) => {}
            (Part::Data(_) | Part::End, None) => bail!("the manager has sent unexpected data"),
        }
    }
}

/// Stores the next body in the current directory.
async fn receive_safety_dump(input: &mut Inlet, name: &str) -> Result<()> {
    let unwritable = || {
        format!(
            "cannot save the present data as {name} in the current directory, so nothing has changed"
        )
    };
    ensure!(
        !name.contains('/')
            && name.ends_with(".backup")
            && fs::symlink_metadata(name).await.is_err(),
        unwritable()
    );
    let mut new = NewFile::create(name).await.with_context(unwritable)?;
    while !new.is_complete {
        match input.part().await? {
            Part::Data(data) => new.append(&data).await.with_context(unwritable)?,
            Part::End => new.is_complete = true,
            Part::Message(_) => {}
        }
    }
    new.finish().await.map(drop).with_context(unwritable)
}

/// Waits until the services that were stopped run again.
async fn wait(names: &[String], flags: &StopFlags, client: &Client) -> Result<()> {
    if names.is_empty() || flags.no_wait {
        return Ok(());
    }
    let mut services = client.services().await?;
    services.retain(|it| names.contains(&it.spec.name) && !it.removing && !it.spec.mode.is_job());
    let awaited = services
        .iter()
        .map(|it| Awaited::new(it.id.as_str(), Aim::Tasks));
    let awaited = awaited.collect::<Result<Vec<_>>>()?;
    if !awaited.is_empty() {
        progress::follow(client, &awaited, &flags.wait()).await?;
    }
    Ok(())
}

pub(super) fn bucket(location: &Location) -> Option<String> {
    location.is_bucket().then(|| location.to_string())
}

/// A file that gets its name only when it is complete and on the disk. Dropping it before removes it.
pub(super) struct NewFile {
    file: File,
    partial: PathBuf,
    path: PathBuf,
    /// The last change of the file that had the name at the start.
    replaced: Option<SystemTime>,
    /// The lengths before and after the last append.
    lengths: (u64, u64),
    is_complete: bool,
}

impl NewFile {
    async fn create(name: &str) -> Result<Self> {
        // A rename would replace a device or a pipe.
        let is_other = fs::metadata(name).await.is_ok_and(|it| !it.is_file());
        ensure!(
            !is_other && name != "-" && !name.ends_with('/'),
            "it is not a regular file: specify a file"
        );
        // A link stays, and the file that it names is replaced.
        let path = fs::canonicalize(name).await;
        let path = path.or_else(|_| std::path::absolute(Path::new(name)))?;
        let partial = path.with_file_name(format!(".swarmlet-{}.partial", std::process::id()));
        let mut options = OpenOptions::new();
        options.write(true).create_new(true).mode(0o600);
        Ok(Self {
            file: options.open(&partial).await?,
            partial,
            replaced: changed_at(&path).await,
            path,
            lengths: (0, 0),
            is_complete: false,
        })
    }

    async fn append(&mut self, data: &[u8]) -> std::io::Result<()> {
        self.file.write_all(data).await?;
        // Only the append before this one is certain to have reached the kernel.
        let (before, written) = self.lengths;
        swarmlet_archive::write_ahead(&self.file, before, written);
        self.lengths = (written, written + data.len() as u64);
        Ok(())
    }

    /// Returns a warning if it has kept the file that it replaces, because that is much larger.
    async fn finish(mut self) -> Result<Option<String>> {
        ensure!(
            self.is_complete,
            "the manager did not send the complete backup"
        );
        // Only the flush reports the error of the last write.
        self.file.flush().await?;
        self.file.sync_all().await?;
        let (bytes, mut warning) = (self.file.metadata().await?.len(), None);
        let earlier = fs::metadata(&self.path).await;
        if earlier.is_ok_and(|it| LastBackup::has_shrunk(it.len(), bytes)) {
            let mut kept = self.path.with_added_extension("before");
            while kept.exists() {
                kept.add_extension("before");
            }
            fs::rename(&self.path, &kept).await?;
            let kept = kept.display();
            warning = Some(format!(
                "the previous file is more than twice as large, so it is kept as {kept}"
            ));
        }
        durable::publish(&self.partial, &self.path)?;
        Ok(warning)
    }
}

impl Drop for NewFile {
    fn drop(&mut self) {
        // A finished file no longer has this name.
        let _ = std::fs::remove_file(&self.partial);
    }
}
