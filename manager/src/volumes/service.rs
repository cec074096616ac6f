//! The service `VolumeData`: connects clients and buckets with operations.

use std::time::Duration;

use swarmlet_archive::sealed::{Key, Subject};
use swarmlet_aws::store::Store;
use swarmlet_core::backup_schedule::{marked, recorded_backup, usual_place};
use swarmlet_core::backup_sets::{self, Item};
use swarmlet_core::command::Command;
use swarmlet_core::losses::Request as LossRequest;
use swarmlet_core::model::{BackupMethod, Dump, Location, StackAction, Timestamp};
use swarmlet_core::operations::live::check_same_kind;
use swarmlet_core::operations::members::{backup_name, backup_record};
use swarmlet_core::volumes::is_mounted;
use swarmlet_core::wal::{self, Target};
use swarmlet_proto::bulk::{self, Answer, Link};
use swarmlet_proto::v1;
use swarmlet_proto::v1::restore_volume_request::At;
use swarmlet_proto::v1::volume_data_server::VolumeData;
use swarmlet_proto::v1::volume_progress::Kind;
use tonic::{Request, Response, Status, Streaming};

use super::differences::{check_whole, open_pair, open_stored};
use super::opened::open;
use super::primary::ClientInput;
use super::wal::Offer;
use super::{
    Latest, Result, VolumeBackup, VolumeDone, VolumeError, VolumeMove, VolumeRestore, Volumes,
    blocking, failed, losses,
};

type Call = Request<Streaming<v1::BulkFrame>>;
type Answered<T> = std::result::Result<Response<T>, Status>;

#[tonic::async_trait]
impl VolumeData for Volumes {
    type BackUpStream = Answer;
    type RestoreStream = Answer;
    type RecoverStream = Answer;
    type RelocateStream = Answer;
    type RetrieveStream = Answer;
    type RewindStream = Answer;
    type BackUpLiveStream = Answer;

    async fn back_up(&self, call: Call) -> Answered<Answer> {
        Ok(self.serve(call, |volumes, link| back_up(volumes, link, false)))
    }

    async fn back_up_live(&self, call: Call) -> Answered<Answer> {
        Ok(self.serve(call, |volumes, link| back_up(volumes, link, true)))
    }

    async fn retrieve(&self, call: Call) -> Answered<Answer> {
        Ok(self.serve(call, restore))
    }

    async fn rewind(&self, call: Call) -> Answered<Answer> {
        Ok(self.serve(call, restore))
    }

    async fn restore(&self, call: Call) -> Answered<Answer> {
        Ok(self.serve(call, restore))
    }

    async fn recover(&self, call: Call) -> Answered<Answer> {
        Ok(self.serve(call, restore))
    }

    async fn relocate(&self, call: Call) -> Answered<Answer> {
        Ok(self.serve(call, move_volume))
    }

    async fn propose_operation(
        &self,
        request: Request<v1::Command>,
    ) -> Answered<v1::OperationProposed> {
        let command = request
            .into_inner()
            .kind
            .map(Command::try_from)
            .transpose()?;
        let state = self.raft.state();
        let command = command.filter(|command| match command {
            Command::BeginOperation(_)
            | Command::StepOperation(_)
            | Command::NoteBackup(_)
            | Command::SetBackupSchedule { .. } => true,
            Command::StepStack(step) => matches!(
                step.action,
                StackAction::RenewBackup { .. } | StackAction::EndBackup(_)
            ),
            Command::CreateService { spec, .. } => spec.task.is_loader(),
            Command::RemoveService { id } => {
                state.service(id).is_none_or(|it| it.spec.task.is_loader())
            }
            _ => false,
        });
        let command =
            command.ok_or_else(|| Status::invalid_argument("not a command of an operation"))?;
        let version = self.propose_here(command).await?.0;
        Ok(Response::new(v1::OperationProposed { version }))
    }
}

impl Volumes {
    /// Does the work of a call until it ends or the client disconnects, and sends its result.
    fn serve<F>(&self, call: Call, work: fn(Self, Link) -> F) -> Response<Answer>
    where
        F: Future<Output = Result<v1::VolumeDone>> + Send + 'static,
    {
        let (client, frames) = bulk::outlet();
        let link = Link::new(client.clone(), call.into_inner());
        let (guard, stop) = (link.guard(), self.stop.clone());
        let volumes = Self {
            client: Some(client.clone()),
            client_input: ClientInput::default(),
            ..self.clone()
        };
        let work = work(volumes, link);
        tokio::spawn(async move {
            let _guard = guard;
            let result = tokio::select! {
                result = work => result,
                () = client.closed() => return,
                () = stop.cancelled() => return,
            };
            let kind = match result {
                Ok(done) => Kind::Done(done),
                Err(VolumeError::Unconfirmed(question)) => Kind::Question(question),
                Err(VolumeError::Undecided(sets)) => Kind::Choices(v1::VolumeChoices { sets }),
                Err(VolumeError::Linked(path)) => Kind::Linked(path),
                Err(
                    VolumeError::Failed(reason)
                    | VolumeError::Unsuitable(reason)
                    | VolumeError::SecondaryObjects { reason, .. },
                ) => {
                    tracing::warn!(reason, "an operation on a volume has failed");
                    return client.fail(reason).await;
                }
            };
            // A client that has just disconnected needs no result.
            let _lost = client.send(&v1::VolumeProgress { kind: Some(kind) }).await;
        });
        Response::new(bulk::answer(frames))
    }
}

async fn back_up(volumes: Volumes, mut link: Link, is_live: bool) -> Result<v1::VolumeDone> {
    let mut asked: v1::BackUpVolumeRequest = link.input.message().await.map_err(failed)?;
    let volumes = volumes.waiting(asked.max_wait_ms);
    let state = volumes.raft.state();
    if asked.dump.is_some() {
        asked.name = backup_name(&state, &asked.name);
    }
    let mut dump = asked.dump.map(|it| Dump::new(&it, asked.load.as_deref()));
    let mut marks = marked(&state).into_iter();
    if let Some((_, BackupMethod::Dump(mark))) =
        marks.rfind(|(name, _)| backup_name(&state, name) == asked.name)
        && let Some(dump) = dump.as_mut().filter(|it| it.command == mark.command)
    {
        dump.load = dump.load.take().or(mark.load);
    }
    let request = VolumeBackup {
        dump,
        is_live,
        max_stop: Duration::from_millis(asked.max_stop_ms),
        ..VolumeBackup::of(&asked.name)
    };
    let Some(given) = asked.location else {
        let key = (volumes.key)(&state)?;
        let (body, note, mut done) = volumes
            .back_up(&request, &key, link.output.writer())
            .await?;
        blocking(move || body.finish().map_err(failed)).await?;
        volumes.record(note, &mut done).await;
        return Ok(message(done));
    };
    let cluster = state
        .cluster()
        .ok_or_else(|| failed("there is no cluster"))?;
    let (given, item, now) = (
        bucket(&given)?,
        Item::Volume(asked.name),
        volumes.raft.now(),
    );
    let store = Store::from_environment();
    // No task stops for a backup that cannot be stored.
    store
        .check(&backup_sets::target(&given, &cluster.id, now, &item))
        .await?;
    let (key, subject) = (
        (volumes.key)(&state)?,
        Subject::Volume(request.name.clone()),
    );
    crate::named_object::check_replaceable(&store, &given, key, subject).await?;
    let place = match backup_sets::names_object(&given) {
        true => given,
        false => backup_sets::set_location(&given, &cluster.id, now),
    };
    Ok(message(
        volumes.store(&request, &store, &place, None).await?,
    ))
}

async fn restore(volumes: Volumes, mut link: Link) -> Result<v1::VolumeDone> {
    let asked: v1::RestoreVolumeRequest = link.input.message().await.map_err(failed)?;
    let mut volumes = volumes.waiting(asked.max_wait_ms);
    volumes.is_answered = asked.is_answered;
    if let Some(node) = &asked.missing_from {
        return Box::pin(volumes.add_missing(&asked.name, node))
            .await
            .map(message);
    }
    let key = match &asked.key {
        Some(text) => text.parse::<Key>().map_err(failed)?,
        None => (volumes.key)(&volumes.raft.state())?,
    };
    if let Some(from) = &asked.from {
        check_same_kind(&*volumes.current().await, &asked.name, from)?;
    }
    volumes.client_input.replace(Some(link.input));
    let given = match asked.location.as_deref() {
        None => {
            let (input, length) = (volumes.client_input.upload(), asked.difference_bytes);
            let opened = blocking(move || match length {
                Some(length) => open_pair(input, length, &key),
                None => open(input, &key),
            });
            return use_backup(&volumes, &asked, opened.await?).await.map(message);
        }
        Some("") => usual_place(&*volumes.current().await, asked.from.as_ref().unwrap_or(&asked.name)).ok_or_else(|| {
            failed("the cluster has no scheduled backups, and no known backup in a bucket: specify a file or \
                s3://BUCKET/PREFIX")
        })?,
        Some(given) => bucket(given)?,
    };
    let restored = restore_stored(&volumes, &key, given, &asked).await;
    if matches!(
        restored,
        Err(VolumeError::Unconfirmed(_) | VolumeError::Undecided(_))
    ) {
        volumes.keep_sets().await?;
    }
    restored.map(message)
}

/// Does with a backup what the client has asked for.
async fn use_backup(
    volumes: &Volumes,
    asked: &v1::RestoreVolumeRequest,
    offer: impl Into<Offer>,
) -> Result<VolumeDone> {
    let Offer { opened, physical } = offer.into();
    check_whole(&opened)?;
    if let Some(client) = volumes.client.as_ref().filter(|_| asked.is_export) {
        return volumes.export(opened, client).await;
    }
    let is_in_place = asked.path.is_some()
        || (!opened.is_dump() && is_mounted(&*volumes.current().await, &asked.name));
    if is_in_place && !asked.is_rehearsal {
        return Box::pin(volumes.restore_path(asked, opened)).await;
    }
    let request = VolumeRestore {
        name: asked.name.clone(),
        node: asked.node.clone(),
        load: asked.load.clone(),
        load_with: asked.load_with.clone(),
        is_rehearsal: asked.is_rehearsal,
        skips_failed: asked.skips_failed,
        allows_empty: asked.allows_empty,
        skips_safety_dump: asked.skips_safety_dump,
        allows_data_loss: asked.allows_data_loss,
        is_automatic: false,
        replace: asked.replace,
        max_stop: Duration::from_millis(asked.max_stop_ms),
    };
    volumes
        .restore_opened(&request, Offer { opened, physical })
        .await
}

/// Takes the state that the user has named. Without one, lost data gets its latest state.
async fn restore_stored(
    volumes: &Volumes,
    key: &Key,
    given: Location,
    asked: &v1::RestoreVolumeRequest,
) -> Result<VolumeDone> {
    let consume = |offer: Offer| use_backup(volumes, asked, offer);
    if let Some(at) = asked.at {
        let target = match at {
            At::TimeMs(time) => Target::Time(Timestamp(time)),
            At::Latest(_) => Target::Latest,
        };
        return Box::pin(volumes.restore_at(asked, target, (&given, key), consume)).await;
    }
    let is_named =
        (asked.set.is_some() && !asked.is_set_implied) || backup_sets::names_object(&given);
    if !is_named
        && asked.path.is_none()
        && Box::pin(volumes.has_latest(asked, (&given, key))).await?
    {
        return Box::pin(volumes.restore_at(asked, Target::Latest, (&given, key), consume)).await;
    }
    let is_chosen = is_named || asked.from.as_ref().is_some_and(|from| *from != asked.name);
    if is_chosen || asked.is_export || asked.is_rehearsal || asked.path.is_some() {
        return restore_saved(volumes, key, given, asked).await;
    }
    let (state, volume) = (volumes.current().await, &asked.name);
    if wal::has_data(&state, volume) {
        // This refusal needs no dump, and no answer of the destination.
        if wal::archived(&state).contains(&backup_name(&state, volume)) {
            let backup_at = recorded_backup(&state, volume).map(|backup| backup.at);
            losses(&state, LossRequest::RestoreLatest { volume, backup_at })?;
        }
        return restore_saved(volumes, key, given, asked).await;
    }
    // Without sets, there may still be WAL.
    let history = volumes
        .history(&Store::from_environment(), &given, volume)
        .await
        .ok();
    let dump = history
        .as_ref()
        .and_then(|history| history.of_present_data().or(history.all().next()));
    match Box::pin(volumes.restore_latest(volume, (&given, key), dump, consume)).await? {
        Latest::Restored(done) => Ok(done),
        Latest::Dump(reasons) => match (
            restore_saved(volumes, key, given, asked).await,
            reasons.join("; "),
        ) {
            (Ok(mut done), _) => {
                let time = dump.map(|dump| dump.set).unwrap_or_default();
                volumes
                    .note_shortfall(volume, time, &reasons, &mut done)
                    .await;
                Ok(done)
            }
            (Err(VolumeError::Unconfirmed(question)), why) if !why.is_empty() => {
                Err(VolumeError::Unconfirmed(format!(
                    "{question} Later writes are missing, because {why}."
                )))
            }
            (Err(VolumeError::Failed(error) | VolumeError::Unsuitable(error)), why)
                if !why.is_empty() =>
            {
                Err(failed(format_args!("{why}; {error}")))
            }
            (Err(error), _) => Err(error),
        },
    }
}

async fn restore_saved(
    volumes: &Volumes,
    key: &Key,
    given: Location,
    asked: &v1::RestoreVolumeRequest,
) -> Result<VolumeDone> {
    let store = Store::from_environment();
    let (location, note, doubts) = match (backup_sets::names_object(&given), &asked.set) {
        (false, _) => {
            let (saved, doubts) = volumes.choose(&store, &given, asked).await?;
            let is_own = asked.from.is_none() && !asked.is_export;
            (
                saved.location.clone(),
                saved.note(&asked.name).filter(|_| is_own),
                doubts,
            )
        }
        (true, None) => (given, None, Vec::new()),
        (true, Some(_)) => {
            return Err(failed(format_args!(
                "{given} is a single backup: remove --set, or specify a prefix"
            )));
        }
    };
    let opened = open_stored(&store, &location, key).await?;
    volumes.note(format!("reading {location}"));
    match use_backup(volumes, asked, opened).await {
        Err(VolumeError::Unconfirmed(question)) => Err(VolumeError::Unconfirmed(
            [vec![question], doubts].concat().join(" "),
        )),
        done => {
            let mut done = done?;
            let state = volumes.raft.state();
            let lacks =
                backup_record(&state, &asked.name).is_some_and(|it| it.last_backup.is_none());
            if let Some(note) = note.filter(|_| lacks) {
                volumes.record(note, &mut VolumeDone::default()).await;
            }
            done.warnings.extend(doubts);
            Ok(done)
        }
    }
}

async fn move_volume(volumes: Volumes, mut link: Link) -> Result<v1::VolumeDone> {
    let asked: v1::MoveVolumeRequest = link.input.message().await.map_err(failed)?;
    let mut volumes = volumes.waiting(asked.max_wait_ms);
    volumes.is_answered = asked.is_answered;
    let request = VolumeMove {
        name: asked.name,
        node: asked.node,
        replace: asked.replace,
        max_stop: Duration::from_millis(asked.max_stop_ms),
    };
    // A separate task, so that a laptop that goes to sleep does not waste the copy.
    let moved = tokio::spawn(async move {
        let moved = volumes.move_volume(&request);
        let moved = volumes.stop.run_until_cancelled(moved).await;
        moved.unwrap_or_else(|| Err(failed("this manager is stopping")))
    });
    Ok(message(moved.await.map_err(failed)??))
}

/// A client must not reach the files of a manager.
fn bucket(text: &str) -> Result<Location> {
    let location: Location = text.parse().map_err(failed)?;
    match location.is_bucket() {
        true => Ok(location),
        false => Err(failed(format_args!("{text} is not in a bucket"))),
    }
}

fn message(done: VolumeDone) -> v1::VolumeDone {
    v1::VolumeDone {
        summary: done.summary,
        location: done.location,
        warnings: done.warnings,
        services: done.services,
        is_outdated: done.is_outdated,
    }
}
