//! `volume backup/restore/move`. Files are read and written on this computer, and buckets by the manager.

use std::io::{self, IsTerminal};
use std::path::{Path, PathBuf};
use std::pin::Pin;

use anyhow::{Context, Result, anyhow, bail, ensure};
use prost::Message;
use swarmlet_core::model::Location;
use swarmlet_core::verdict::Aim;
use swarmlet_proto::bulk::{self, Inlet, Link, Outlet, Part};
use swarmlet_proto::v1::volume_progress::Kind;
use swarmlet_proto::{durable, v1};
use tokio::fs::{self, File, OpenOptions};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt};

use super::backup_key;
use crate::args::{
    StopFlags, VolumeBackupArgs, VolumeDataCommand, VolumeMoveArgs, VolumeRestoreArgs,
};
use crate::client::{Client, call};
use crate::output::print;
use crate::progress::{self, Awaited};
use crate::waiting::Wait;

/// How a call has ended, if not with an error.
enum Ended {
    Done(v1::VolumeDone),
    /// Nothing has changed, because this would be replaced.
    Question(String),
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
            let attempt = async |replace| restore(args, replace, client).await;
            let failed = || format!("cannot restore volume {}", args.volume);
            let done = confirmed(args.yes, attempt).await;
            (done.with_context(failed)?, &args.stop)
        }
        VolumeDataCommand::Move(args) => {
            let attempt = async |replace| relocate(args, replace, client).await;
            let failed = || format!("cannot move volume {}", args.volume);
            let done = tokio::select! {
                done = confirmed(args.yes, attempt) => done,
                Ok(()) = tokio::signal::ctrl_c() => {
                    eprintln!("A move that has begun continues: `swarmlet volume ls` shows where the volume is.");
                    // A question may be waiting for standard input, which would block the end of the program.
                    std::process::exit(130);
                }
            };
            (done.with_context(failed)?, &args.stop)
        }
    };
    print(&format!("{}\n", done.summary))?;
    if matches!(command, VolumeDataCommand::Backup(_)) {
        print(&format!("The backup is {}\n", done.location))?;
        backup_key::tell_once(client).await;
    }
    wait(&done.services, flags, client).await
}

async fn backup(args: &VolumeBackupArgs, client: &Client) -> Result<v1::VolumeDone> {
    // No task stops for a file that cannot be written.
    let mut file = match &args.location {
        Location::Path(path) => {
            let file = NewFile::create(path).await;
            Some(file.with_context(|| format!("cannot write {path}"))?)
        }
        Location::Bucket { .. } => None,
    };
    let (output, frames) = bulk::outlet();
    let request = v1::BackUpVolumeRequest {
        name: args.volume.clone(),
        location: bucket(&args.location),
        dump: args.dump.clone(),
        max_stop_ms: args.stop.max_stop_ms(),
    };
    output.send(&request).await?;
    let mut link = Link::new(output, call(client.volume_data().back_up(frames)).await?);
    let Ended::Done(mut done) = follow(&mut link.input, file.as_mut(), &args.stop).await? else {
        bail!("the manager has asked a question instead");
    };
    if let Some(file) = file {
        done.location = args.location.to_string();
        let finished = file.finish().await;
        finished.with_context(|| format!("cannot write {}", args.location))?;
    }
    Ok(done)
}

async fn restore(args: &VolumeRestoreArgs, replace: bool, client: &Client) -> Result<Ended> {
    let key = args.key_file.as_ref().map(|path| {
        let key = crate::small_file::text(path);
        key.with_context(|| format!("cannot read the key from {}", path.display()))
    });
    let request = v1::RestoreVolumeRequest {
        name: args.volume.clone(),
        location: bucket(&args.location),
        node: args.node.clone(),
        load: args.load.clone(),
        key: key.transpose()?,
        replace,
        max_stop_ms: args.stop.max_stop_ms(),
    };
    let unreadable = || format!("cannot read {}", args.location);
    let (source, can_repeat) = match &args.location {
        Location::Path(path) => {
            let (source, is_file) = open(path).await.with_context(unreadable)?;
            (Some(source), is_file)
        }
        Location::Bucket { .. } => (None, true),
    };
    let (output, frames) = bulk::outlet();
    output.send(&request).await?;
    let answer = call(client.volume_data().restore(frames)).await?;
    let Link { output, mut input } = Link::new(output, answer);
    let sent = async {
        match source {
            Some(source) => upload(source, &output).await,
            None => Ok(()),
        }
    };
    let ended = tokio::select! {
        ended = follow(&mut input, None, &args.stop) => ended?,
        Err(error) = sent => return Err(error).with_context(unreadable),
    };
    match ended {
        // What is left in a pipe may look like a complete archive.
        Ended::Question(question) if !can_repeat => {
            bail!("{question} Repeat the command with --yes to confirm")
        }
        ended => Ok(ended),
    }
}

async fn relocate(args: &VolumeMoveArgs, replace: bool, client: &Client) -> Result<Ended> {
    let (output, frames) = bulk::outlet();
    let request = v1::MoveVolumeRequest {
        name: args.volume.clone(),
        node: args.node.clone(),
        replace,
        max_stop_ms: args.stop.max_stop_ms(),
    };
    output.send(&request).await?;
    let mut link = Link::new(output, call(client.volume_data().relocate(frames)).await?);
    follow(&mut link.input, None, &args.stop).await
}

/// Makes a call, and again with the permission to replace data if it asks for that and the user agrees.
async fn confirmed(
    mut replace: bool,
    attempt: impl AsyncFn(bool) -> Result<Ended>,
) -> Result<v1::VolumeDone> {
    loop {
        let question = match attempt(replace).await? {
            Ended::Done(done) => return Ok(done),
            Ended::Question(question) => question,
        };
        eprintln!("{question}");
        // The connection must answer pings meanwhile.
        replace = tokio::task::spawn_blocking(crate::terminal::confirmed).await??;
        ensure!(replace, "not confirmed; nothing has changed");
    }
}

/// Prints notes, and writes a body into the file, until the call has a result.
async fn follow(
    input: &mut Inlet,
    mut file: Option<&mut NewFile>,
    flags: &StopFlags,
) -> Result<Ended> {
    let wait = Wait::open("the data of the volume");
    loop {
        let part = input.part().await.map_err(|error| match bulk::is_broken(&error) {
            true => anyhow!(
                "the connection to the manager broke, so the result is unknown. Stopped tasks start again: see \
                 `swarmlet volume ls`"
            ),
            false => error.into(),
        });
        match (part?, &mut file) {
            (Part::Message(bytes), _) => match v1::VolumeProgress::decode(bytes)?.kind {
                Some(Kind::Note(note)) if !flags.quiet => {
                    eprintln!("{note}");
                    wait.is_for(format!("the data of the volume; last step: {note}"));
                }
                Some(Kind::Question(question)) => return Ok(Ended::Question(question)),
                Some(Kind::Done(done)) => return Ok(Ended::Done(done)),
                Some(Kind::Note(_)) | None => {}
            },
            (Part::Data(data), Some(new)) => {
                let written = new.file.write_all(&data).await;
                written.with_context(|| format!("cannot write {}", new.path.display()))?;
            }
            (Part::End, Some(new)) => new.is_complete = true,
            (Part::Data(_) | Part::End, None) => bail!("the manager has sent unexpected data"),
        }
    }
}

type Source = Pin<Box<dyn AsyncRead>>;

/// Also returns whether opening it again gives the same bytes.
async fn open(path: &str) -> Result<(Source, bool)> {
    if path == "-" {
        ensure!(!io::stdin().is_terminal(), "standard input is a terminal");
        return Ok((Box::pin(tokio::io::stdin()), false));
    }
    let file = File::open(path).await?;
    let found = file.metadata().await?;
    ensure!(
        !found.is_dir(),
        "it is a directory: name a backup, or pack the files with `tar -C {path} -cf FILE .`"
    );
    Ok((Box::pin(file), found.is_file()))
}

/// Fails only if the source does. If the manager takes no more, it says why.
async fn upload(mut source: Source, to: &Outlet) -> io::Result<()> {
    let mut body = to.body();
    loop {
        let mut data = Vec::with_capacity(256 << 10);
        if source.read_buf(&mut data).await? == 0 {
            let _refused = body.finish().await;
            return Ok(());
        }
        if body.send(data.into()).await.is_err() {
            return Ok(());
        }
    }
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

fn bucket(location: &Location) -> Option<String> {
    location.is_bucket().then(|| location.to_string())
}

/// A file that gets its name only when it is complete and on the disk. Dropping it before removes it.
struct NewFile {
    file: File,
    partial: PathBuf,
    path: PathBuf,
    is_complete: bool,
}

impl NewFile {
    async fn create(name: &str) -> Result<Self> {
        // A rename would replace a device or a pipe.
        let is_other = fs::metadata(name).await.is_ok_and(|it| !it.is_file());
        ensure!(
            !is_other && name != "-" && !name.ends_with('/'),
            "it is not a regular file: name a file"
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
            path,
            is_complete: false,
        })
    }

    async fn finish(mut self) -> Result<()> {
        ensure!(self.is_complete, "the manager has not sent all of it");
        // Only the flush reports the error of the last write.
        self.file.flush().await?;
        self.file.sync_all().await?;
        Ok(durable::publish(&self.partial, &self.path)?)
    }
}

impl Drop for NewFile {
    fn drop(&mut self) {
        // A finished file no longer has this name.
        let _ = std::fs::remove_file(&self.partial);
    }
}
