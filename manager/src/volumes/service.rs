//! The service `VolumeData`: connects clients and buckets with operations.

use std::time::Duration;

use swarmlet_archive::sealed::Key;
use swarmlet_aws::store::Store;
use swarmlet_core::backup_sets::{self, Item};
use swarmlet_core::command::Command;
use swarmlet_core::model::Location;
use swarmlet_proto::bulk::{self, Answer, Link};
use swarmlet_proto::v1;
use swarmlet_proto::v1::volume_data_server::VolumeData;
use swarmlet_proto::v1::volume_progress::Kind;
use tonic::{Request, Response, Status, Streaming};

use super::{
    Result, VolumeBackup, VolumeDone, VolumeError, VolumeMove, VolumeRestore, Volumes, blocking,
    failed,
};

type Call = Request<Streaming<v1::BulkFrame>>;
type Answered<T> = std::result::Result<Response<T>, Status>;

#[tonic::async_trait]
impl VolumeData for Volumes {
    type BackUpStream = Answer;
    type RestoreStream = Answer;
    type RelocateStream = Answer;

    async fn back_up(&self, call: Call) -> Answered<Answer> {
        Ok(self.serve(call, back_up))
    }

    async fn restore(&self, call: Call) -> Answered<Answer> {
        Ok(self.serve(call, restore))
    }

    async fn relocate(&self, call: Call) -> Answered<Answer> {
        Ok(self.serve(call, move_volume))
    }

    async fn propose_operation(
        &self,
        request: Request<v1::Command>,
    ) -> Answered<v1::OperationProposed> {
        use v1::command::Kind;
        let command = match request.into_inner().kind {
            Some(Kind::BeginOperation(new)) => Command::BeginOperation(Box::new(new.try_into()?)),
            Some(Kind::StepOperation(step)) => Command::StepOperation(step.try_into()?),
            _ => return Err(Status::invalid_argument("not a command of an operation")),
        };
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
                Err(VolumeError::Failed(reason)) => {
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

async fn back_up(volumes: Volumes, mut link: Link) -> Result<v1::VolumeDone> {
    let asked: v1::BackUpVolumeRequest = link.input.message().await.map_err(failed)?;
    let request = VolumeBackup {
        name: asked.name,
        dump: asked.dump,
        max_stop: Duration::from_millis(asked.max_stop_ms),
    };
    let key = (volumes.key)(&volumes.raft.state())?;
    let Some(given) = asked.location else {
        let (body, _, done) = volumes
            .back_up(&request, &key, link.output.writer())
            .await?;
        blocking(move || body.finish().map_err(failed)).await?;
        return Ok(message(done));
    };
    let state = volumes.raft.state();
    let cluster = state
        .cluster()
        .ok_or_else(|| failed("there is no cluster"))?;
    let item = Item::Volume(request.name.clone());
    let location = backup_sets::target(&bucket(&given)?, &cluster.id, volumes.raft.now(), &item);
    let store = Store::from_environment();
    // No task stops for a backup that cannot be stored.
    store.check(&location).await.map_err(failed)?;
    let upload = store.put(&location).await.map_err(failed)?.blocking();
    let (upload, _, done) = volumes.back_up(&request, &key, upload).await?;
    upload.into_inner().finish().await.map_err(failed)?;
    Ok(v1::VolumeDone {
        location: location.to_string(),
        ..message(done)
    })
}

async fn restore(volumes: Volumes, mut link: Link) -> Result<v1::VolumeDone> {
    let asked: v1::RestoreVolumeRequest = link.input.message().await.map_err(failed)?;
    let key = match &asked.key {
        Some(text) => text.parse::<Key>().map_err(failed)?,
        None => (volumes.key)(&volumes.raft.state())?,
    };
    let request = VolumeRestore {
        name: asked.name,
        node: asked.node,
        load: asked.load,
        replace: asked.replace,
        max_stop: Duration::from_millis(asked.max_stop_ms),
    };
    let Some(given) = asked.location else {
        let done = volumes.restore(&request, &key, link.input.reader()).await?;
        return Ok(message(done));
    };
    let (state, store) = (volumes.raft.state(), Store::from_environment());
    let (given, item) = (bucket(&given)?, Item::Volume(request.name.clone()));
    let own = state.cluster().map(|cluster| &cluster.id);
    let location = store.find(&given, &item, own).await.map_err(failed)?;
    let download = store.get(&location).await.map_err(failed)?.blocking();
    volumes.note(format!("reading {location}"));
    Ok(message(volumes.restore(&request, &key, download).await?))
}

async fn move_volume(volumes: Volumes, mut link: Link) -> Result<v1::VolumeDone> {
    let asked: v1::MoveVolumeRequest = link.input.message().await.map_err(failed)?;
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
        location: String::new(),
        services: done.services,
    }
}
