//! `volume restore/export/verify`: names or sends a backup, and lets the user answer the manager's questions.

use std::collections::BTreeMap;
use std::io::{self, IsTerminal};
use std::pin::Pin;

use anyhow::{Context, Result, anyhow, bail, ensure};
use swarmlet_core::backup_sets::names_object;
use swarmlet_core::model::{Location, OperationKind};
use swarmlet_core::operations::loader::retry_command;
use swarmlet_core::wal::Target;
use swarmlet_proto::bulk::{self, Link, Outlet};
use swarmlet_proto::v1;
use swarmlet_proto::v1::restore_volume_request::At;
use tokio::io::{AsyncRead, AsyncReadExt};

use super::backup_file::BackupFile;
use super::volume_data::{Destination, Ended, bucket, confirm, follow};
use super::volume_export::export_here;
use crate::args::{LoadFlags, SavedVolume, VolumeExportArgs, VolumeRestoreArgs, VolumeVerifyArgs};
use crate::client::{Client, call};
use crate::output::bulk::BulkOutput;

pub(super) async fn restore(args: &VolumeRestoreArgs, client: &Client) -> Result<v1::VolumeDone> {
    let is_single = |location: &Location| !location.is_bucket() || names_object(location);
    ensure!(
        args.from.is_none() || !args.saved.location.as_ref().is_some_and(is_single),
        "--from chooses among stored backups, but the command also names one backup: remove one of the two"
    );
    ensure!(
        args.path.is_none() || args.saved.at.is_none(),
        "--at restores a whole database: remove --path; for single tables, use `swarmlet volume export --at`"
    );
    let request = v1::RestoreVolumeRequest {
        path: args
            .path
            .as_ref()
            .map(|path| path.as_os_str().as_encoded_bytes().to_vec()),
        from: args.from.clone(),
        missing_from: args.add_missing_from.clone(),
        node: args.node.clone(),
        load: args.load.clone(),
        replace: args.yes,
        allows_data_loss: args.allow_data_loss,
        skips_safety_dump: args.no_safety_dump,
        max_stop_ms: args.stop.max_stop_ms(),
        max_wait_ms: args.stop.max_wait_ms(),
        ..load_request(&args.saved, &args.loading)?
    };
    converse(request, &args.saved, args.stop.quiet, client).await
}

pub(super) async fn verify(args: &VolumeVerifyArgs, client: &Client) -> Result<v1::VolumeDone> {
    let request = v1::RestoreVolumeRequest {
        node: args.node.clone(),
        is_rehearsal: true,
        ..load_request(&args.saved, &args.loading)?
    };
    converse(request, &args.saved, args.quiet, client).await
}

pub(super) async fn export(args: &VolumeExportArgs, client: &Client) -> Result<v1::VolumeDone> {
    if let Some(Location::Path(path)) = &args.saved.location {
        ensure!(
            path == "-" || std::path::Path::new(path).exists(),
            "there is no backup {path} on this computer: to choose a backup set, pass --set; to write to a file, add >FILE"
        );
    }
    ensure!(
        !io::stdout().is_terminal(),
        "standard output is a terminal: add >FILE, or pipe the output into a command"
    );
    let request = v1::RestoreVolumeRequest {
        is_export: true,
        ..request(&args.saved)?
    };
    if let Some(Location::Path(path)) = &args.saved.location
        && let Some(done) = export_here(path, request.key.as_deref(), client).await
    {
        return done;
    }
    converse(request, &args.saved, args.quiet, client).await
}

fn load_request(saved: &SavedVolume, flags: &LoadFlags) -> Result<v1::RestoreVolumeRequest> {
    Ok(v1::RestoreVolumeRequest {
        load_with: flags.load_with.clone(),
        skips_failed: flags.skip_failed,
        allows_empty: flags.allow_empty,
        ..request(saved)?
    })
}

fn request(saved: &SavedVolume) -> Result<v1::RestoreVolumeRequest> {
    let location = saved.location.as_ref().map_or(Some(String::new()), bucket);
    ensure!(
        location.is_some() || saved.set.is_none(),
        "--set cannot be combined with a local path: for the cluster's own backups, remove the path; otherwise remove \
         --set, and specify the backup file, as in DIRECTORY/20261226T031500Z/volumes/VOLUME.backup"
    );
    ensure!(
        saved.at.is_none()
            || saved
                .location
                .as_ref()
                .is_none_or(|given| given.is_bucket() && !names_object(given)),
        "--at chooses a time in a continuous backup, but the command also names one backup: remove one of the two"
    );
    let key = saved.key_file.as_ref().map(|path| {
        let key = crate::small_file::text(path);
        key.with_context(|| format!("cannot read the backup key from {}", path.display()))
    });
    Ok(v1::RestoreVolumeRequest {
        name: saved.volume.clone(),
        location,
        set: saved.set.clone(),
        key: key.transpose()?,
        at: saved.at.map(|at| match at.target {
            Target::Latest => At::Latest(true),
            Target::Time(time) => At::TimeMs(time.0),
        }),
        extra_us: saved.at.map_or(0, |at| at.extra_us),
        can_choose: true,
        is_set_implied: saved.set.is_none(),
        ..v1::RestoreVolumeRequest::default()
    })
}

/// Repeats the request with each answer of the user.
async fn converse(
    mut request: v1::RestoreVolumeRequest,
    saved: &SavedVolume,
    quiet: bool,
    client: &Client,
) -> Result<v1::VolumeDone> {
    loop {
        let ended = attempt(&request, saved, quiet, client).await;
        match ended.map_err(|error| with_own_command(error, &request, own_words()))? {
            Ended::Done(done) => return Ok(done),
            Ended::Question(question, set) => {
                confirm(&question).await?;
                (request.replace, request.is_answered) = (true, true);
                request.set = set.or(request.set);
            }
            Ended::Linked(path, set) => {
                (request.linked, request.set) = (Some(path), set.or(request.set))
            }
            Ended::Choices(sets) if request.replace || !io::stdin().is_terminal() => {
                // An error or a message is printed as one line.
                for line in commands(own_words(), &sets).lines() {
                    eprintln!("{line}");
                }
                bail!(
                    "several backups match, so nothing has changed: run one of the commands above"
                );
            }
            Ended::Choices(sets) => {
                // The connection must answer pings meanwhile.
                request.set = Some(tokio::task::spawn_blocking(move || choose(sets)).await??);
            }
        }
    }
}

async fn attempt(
    request: &v1::RestoreVolumeRequest,
    saved: &SavedVolume,
    quiet: bool,
    client: &Client,
) -> Result<Ended> {
    let unreadable = || {
        format!(
            "cannot read {}",
            saved.location.as_ref().map_or("", Location::name)
        )
    };
    let source = match &saved.location {
        Some(Location::Path(path)) => Some(BackupFile::open(path).await.with_context(unreadable)?),
        Some(Location::Bucket { .. }) | None => None,
    };
    let can_repeat = source.as_ref().is_none_or(|file| file.can_repeat);
    let difference_bytes = source.as_ref().and_then(|file| file.difference_bytes);
    let (output, frames) = bulk::outlet();
    output
        .send(&v1::RestoreVolumeRequest {
            difference_bytes,
            ..request.clone()
        })
        .await?;
    // An older manager would ignore these fields, and replace the whole volume.
    let is_retrieval = request.path.is_some()
        || request.from.is_some()
        || request.is_export
        || difference_bytes.is_some();
    let is_new = saved.location.is_none()
        || request.is_rehearsal
        || request.set.is_some()
        || request.load_with.is_some();
    let answer = if request.at.is_some() || request.missing_from.is_some() {
        call(client.volume_data().rewind(frames)).await?
    } else if is_retrieval {
        call(client.volume_data().retrieve(frames)).await?
    } else if is_new {
        call(client.volume_data().recover(frames)).await?
    } else {
        call(client.volume_data().restore(frames)).await?
    };
    let destination = request
        .is_export
        .then(|| BulkOutput::new(io::stdout()).map(Destination::Stdout))
        .transpose()?;
    let Link { output, mut input } = Link::new(output, answer);
    let sent = async {
        match source {
            Some(source) => upload(source.content, &output).await,
            None => Ok(()),
        }
    };
    let ended = tokio::select! {
        ended = follow(&mut input, &output, destination, quiet) => ended?,
        Err(error) = sent => return Err(error).with_context(unreadable),
    };
    match ended {
        // What is left in a pipe may look like a complete archive.
        Ended::Question(question, _) if !can_repeat => {
            if let Some(service) = service_with(&request.name, client)
                .await?
                .filter(|_| request.path.is_none())
            {
                bail!(
                    "{question} Service {service} uses this volume. If you have already restored this archive, stop \
                     here. Only to discard all that the service has written since, repeat the command with --yes"
                )
            }
            bail!("{question} Repeat the command with --yes to confirm")
        }
        Ended::Linked(..) if !can_repeat => bail!(
            "the path has hard links, so the backup is read twice: specify a file instead of a pipe"
        ),
        ended => Ok(ended),
    }
}

/// The name of a service whose tasks mount a volume.
async fn service_with(volume: &String, client: &Client) -> Result<Option<String>> {
    let mut tasks = client.tasks("", "").await?.into_iter();
    let user = tasks.find(|task| task.volumes().contains(volume));
    Ok(user.map(|task| task.service_name))
}

fn own_words() -> impl Iterator<Item = String> {
    std::env::args_os()
        .skip(1)
        .map(|word| word.to_string_lossy().into_owned())
}

/// Completes the command that an error advises. The manager knows neither the user's file nor the other flags.
fn with_own_command(
    error: anyhow::Error,
    request: &v1::RestoreVolumeRequest,
    words: impl Iterator<Item = String>,
) -> anyhow::Error {
    let kind = if request.is_rehearsal {
        OperationKind::Verify
    } else {
        OperationKind::Restore
    };
    let text = format!("{error:#}");
    for flag in ["--skip-failed", "--allow-empty"] {
        let advised = retry_command(kind, &request.name, flag);
        if text.contains(&advised) {
            let mut words = Vec::from_iter(words.map(|word| quoted(&word)));
            let end = words.iter().position(|word| word == "--");
            words.insert(end.unwrap_or(words.len()), flag.to_owned());
            return anyhow!(text.replace(&advised, &format!("`swarmlet {}`", words.join(" "))));
        }
    }
    error
}

/// The user's own command, once for each backup that it could mean.
fn commands(words: impl Iterator<Item = String>, sets: &BTreeMap<String, String>) -> String {
    let words = Vec::from_iter(words.map(|word| quoted(&word))).join(" ");
    let lines = sets.iter();
    let lines = lines.map(|(set, what)| format!("  # {what}\n  swarmlet {words} --set {set}"));
    format!("Choose one:\n{}", Vec::from_iter(lines).join("\n"))
}

pub(super) fn quoted(word: &str) -> String {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "-_./:=@,".contains(c);
    match !word.is_empty() && word.chars().all(is_plain) {
        true => word.to_owned(),
        false => format!("'{}'", word.replace('\'', r"'\''")),
    }
}

fn choose(sets: BTreeMap<String, String>) -> Result<String> {
    eprintln!("Several backups match:");
    for (what, number) in sets.values().zip(1..) {
        eprintln!("  {number}: {what}");
    }
    eprint!("Type the number of a backup: ");
    let mut answer = String::new();
    io::stdin().read_line(&mut answer)?;
    let mut numbered = sets.into_keys().zip(1_usize..);
    let chosen = numbered.find(|(_, number)| answer.trim().parse() == Ok(*number));
    Ok(chosen
        .context("no backup was chosen; nothing has changed")?
        .0)
}

/// Fails only if the source does. If the manager takes no more, it says why.
async fn upload(mut source: Pin<Box<dyn AsyncRead>>, to: &Outlet) -> io::Result<()> {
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_advised_command_is_that_of_the_user() {
        let request = v1::RestoreVolumeRequest {
            name: "db".to_owned(),
            is_rehearsal: true,
            ..Default::default()
        };
        let check = |words: &[&str], expected: &str| {
            let error = anyhow!(
                "{} loads",
                retry_command(OperationKind::Verify, "db", "--skip-failed")
            );
            let words = words.iter().map(|word| (*word).to_owned());
            assert_eq!(
                with_own_command(error, &request, words).to_string(),
                expected
            );
        };
        check(
            &["volume", "verify", "db", "a b"],
            "`swarmlet volume verify db 'a b' --skip-failed` loads",
        );
        check(
            &["volume", "verify", "db", "--", "-a"],
            "`swarmlet volume verify db --skip-failed -- -a` loads",
        );
    }

    #[test]
    fn each_choice_is_a_command_to_copy() {
        let words = ["volume", "restore", "db", "--load-with", "sh -c 'x'"].map(str::to_owned);
        let sets = [("1Z", "lost"), ("2Z", "empty")].map(|(set, what)| (set.into(), what.into()));
        let expected = r"Choose one:
  # lost
  swarmlet volume restore db --load-with 'sh -c '\''x'\''' --set 1Z
  # empty
  swarmlet volume restore db --load-with 'sh -c '\''x'\''' --set 2Z";
        assert!(commands(words.into_iter(), &sets.into()).ends_with(expected));
    }
}
