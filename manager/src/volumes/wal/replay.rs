//! Replays a base and its WAL in a container that exists only for this. `model/dumps/postgres-replay.sh` has the steps.

use std::collections::BTreeMap;
use std::io::{Read, Write};

use futures_util::{StreamExt, stream};
use swarmlet_archive::sealed::Key;
use swarmlet_core::command::Command;
use swarmlet_core::model::{Dump, Operation, ServiceSpec};
use swarmlet_core::operations::loader;
use swarmlet_core::wal::{Catalog, Object, Recovery, Stop};
use swarmlet_proto::v1;
use swarmlet_proto::v1::volume_request::Kind;
use tokio::sync::mpsc;
use tokio::time::sleep;

use super::archiver::TICK;
use super::bases::DESCRIPTION;
use super::objects::{Archives, Reader, ReplayError};
use super::scripts::{Container, assignments, values};
use super::segments::{self, JoinError};
use crate::volumes::node::{NOTHING, NodeLink, any_copy, staged};
use crate::volumes::{VolumeBackup, VolumeError, Volumes, failed, size};

/// A bucket answers each request after some milliseconds, and a day has 10,000 pieces.
const DOWNLOADS_AT_ONCE: usize = 6;

pub(super) type Replayed<T> = Result<T, ReplayError>;

/// One replay that has not begun.
#[derive(Clone)]
pub(super) struct Replay {
    pub(super) archives: Archives,
    pub(super) recovery: Recovery,
    key: Key,
    /// The replay ends on a timeline above this one.
    last_timeline: u32,
}

/// The labels of a base.
#[derive(Clone)]
pub(super) struct Labels(pub(super) BTreeMap<String, String>);

/// The container of a replay.
pub(super) struct Replayer<'a> {
    pub(super) container: Container,
    /// The assignments that precede each action.
    pub(super) variables: String,
    operation: &'a Operation,
}

impl Labels {
    pub(super) fn get(&self, name: &str) -> &str {
        self.0.get(name).map_or("", String::as_str)
    }
}

impl Replay {
    pub(super) fn new(archives: Archives, catalog: &Catalog, recovery: Recovery, key: Key) -> Self {
        Self {
            archives,
            recovery,
            key,
            last_timeline: catalog.last_timeline(),
        }
    }

    pub(super) async fn open_base(&self) -> Replayed<Reader> {
        self.open(Object::Files(self.recovery.base.begun)).await
    }

    async fn open(&self, object: Object) -> Replayed<Reader> {
        let (this, home) = (self.clone(), self.recovery.home(&object));
        let download = self.archives.get(home, object).await?;
        apart(move || this.archives.open(home, object, download, &this.key)).await
    }

    /// The output of `describe` at the time of the base; empty if the base cannot be read.
    pub(super) async fn description(&self) -> String {
        let base = self.open_base().await.ok();
        base.and_then(|base| base.header().labels.get(DESCRIPTION).cloned())
            .unwrap_or_default()
    }

    /// Replays up to the target, and returns the output of `replay-check`. The server then runs.
    pub(super) async fn run(&self, replayer: &mut Replayer<'_>) -> Replayed<String> {
        let (operation, recovery) = (replayer.operation, &self.recovery);
        let settings = recovery.settings.map(Object::Settings);
        let settings = settings.map(|object| (object, "replay-settings"));
        let base = (Object::Files(recovery.base.begun), "replay-base");
        for (object, action) in [base].into_iter().chain(settings) {
            self.send_object(&mut replayer.container.node, operation, object)
                .await?;
            replayer.load(action).await?;
        }
        let stop = self
            .send_wal(&mut replayer.container.node, operation)
            .await?;
        replayer.variables += &stop.variables();
        replayer.load("replay-wal").await?;
        replayer.output("replay-check").await
    }

    fn variables(&self, description: &str) -> String {
        let Recovery {
            archive,
            base,
            history,
            ..
        } = self.recovery;
        let first = |key| values(description, key).next().unwrap_or_default();
        let timeline = history.map_or("current".to_owned(), |fork| fork.timeline.to_string());
        assignments(&[
            ("superuser", first("user")),
            (
                "settings",
                &Vec::from_iter(values(description, "setting")).join("\n"),
            ),
            ("stamp", first("stamp")),
            ("timeline", &timeline),
            ("last_timeline", &self.last_timeline.to_string()),
            ("segment_mib", &(archive.segment_bytes >> 20).to_string()),
            ("origin", &format!("{} {}", archive.started.0, base.begun.0)),
        ])
    }

    /// Sends a body to the spool of a node. `write` returns `None` if the node takes no more.
    async fn send<T: Send + 'static>(
        node: &mut NodeLink,
        operation: &Operation,
        write: impl FnOnce(&mut dyn Write) -> Replayed<Option<T>> + Send + 'static,
    ) -> Replayed<T> {
        node.send(staged(
            operation,
            &operation.volumes[0],
            Kind::Receive(NOTHING),
        ))
        .await?;
        let mut body = node.link.output.writer();
        let sent = apart(move || Ok(write(&mut body)?.filter(|_| body.finish().is_ok())));
        let (sent, _) = tokio::try_join!(sent, async { Ok(node.reply().await?) })?;
        sent.ok_or_else(|| failed("the node has not taken all data").into())
    }

    async fn send_object(
        &self,
        node: &mut NodeLink,
        operation: &Operation,
        object: Object,
    ) -> Replayed<()> {
        let (this, mut content) = (self.clone(), self.open(object).await?);
        let write = move |body: &mut dyn Write| {
            let (home, mut buffer) = (this.recovery.home(&object), vec![0; 256 << 10]);
            loop {
                match content.read(&mut buffer) {
                    Err(error) => return Err(this.archives.blame(home, object, error.into())),
                    Ok(0) => return Ok(Some(())),
                    Ok(length) if body.write_all(&buffer[..length]).is_err() => return Ok(None),
                    Ok(_) => {}
                }
            }
        };
        Self::send(node, operation, write).await
    }

    async fn send_wal(&self, node: &mut NodeLink, operation: &Operation) -> Replayed<Stop> {
        let (this, whole) = (self.clone(), self.recovery.whole());
        let objects = segments::objects(&whole);
        let (downloads, mut next) = mpsc::channel(1);
        let write = move |mut body: &mut dyn Write| {
            let home = |object| this.recovery.home(&object);
            let open = |object| {
                let download = next
                    .blocking_recv()
                    .unwrap_or_else(|| Err(failed("the replay was interrupted").into()));
                this.archives
                    .open(home(object), object, download?, &this.key)
            };
            let archives = &this.archives;
            match segments::join(&whole, open, &mut body) {
                Ok(stop) => Ok(Some(stop)),
                Err(JoinError::Write(error)) => {
                    tracing::debug!(%error, "a node takes no more WAL");
                    Ok(None)
                }
                Err(JoinError::Open(error)) => Err(error),
                Err(JoinError::Read(object, error)) => {
                    Err(archives.blame(home(object), object, error.into()))
                }
                Err(JoinError::Length(object)) => {
                    Err(archives.unusable(home(object), object, "has the wrong length"))
                }
                Err(JoinError::Invalid(Some(object), invalid)) => Err(archives.unusable(
                    home(object),
                    object,
                    &format!("cannot be replayed: {invalid}"),
                )),
                Err(JoinError::Invalid(None, invalid)) => Err(failed(invalid).into()),
            }
        };
        let fetch = async {
            let mut fetched = stream::iter(objects)
                .map(|object| self.archives.get(self.recovery.home(&object), object))
                .buffered(DOWNLOADS_AT_ONCE);
            while let Some(download) = fetched.next().await
                && downloads.send(download).await.is_ok()
            {}
            std::future::pending().await
        };
        tokio::select! {
            stop = Self::send(node, operation, write) => stop,
            never = fetch => never,
        }
    }

    /// The space for the base and the WAL, each of which is on the node twice while it is unpacked.
    pub(super) fn needed_bytes(&self, description: &str) -> u64 {
        let base: u64 = values(description, "size")
            .find_map(|size| size.parse().ok())
            .unwrap_or(0);
        base.saturating_add(base.max(self.wal_bytes().saturating_mul(2)))
    }

    fn wal_bytes(&self) -> u64 {
        let end = self.recovery.pieces.last().map_or(0, |piece| piece.end);
        end.saturating_sub(self.recovery.whole().base.start)
    }
}

impl Replayer<'_> {
    pub(super) fn script(&self, action: &str) -> String {
        format!("{}\nset -- {action}\n{}", self.variables, Dump::REPLAY)
    }

    /// Runs an action that prints some lines.
    pub(super) async fn output(&mut self, action: &str) -> Replayed<String> {
        let script = self.script(action);
        let output = self.container.output(script, VolumeBackup::STALL).await;
        output.map_err(ReplayError::stopped)
    }

    /// Runs an action that reads `input`, and returns its warnings.
    pub(super) async fn feed(&mut self, action: &str, input: Vec<u8>) -> Replayed<Vec<String>> {
        let write = move |body: &mut dyn Write| Ok(body.write_all(&input).ok());
        Replay::send(&mut self.container.node, self.operation, write).await?;
        self.load(action).await
    }

    /// Runs an action that reads what the node has received last.
    async fn load(&mut self, action: &str) -> Replayed<Vec<String>> {
        let program = v1::VolumeProgram {
            task_id: self.container.task_id.clone(),
            command: self.script(action),
            stall_ms: 0,
        };
        let request = any_copy("", Kind::LoadReceived(program));
        let reply = self.container.node.ask(request).await;
        Ok(reply.map_err(ReplayError::stopped)?.warnings)
    }
}

impl Volumes {
    /// Makes room on the target of an operation, and starts its job.
    pub(super) async fn start_replayer<'a>(
        &self,
        (replay, labels): (&Replay, &Labels),
        operation: &'a Operation,
        mut node: NodeLink,
        (job, volume_labels): (ServiceSpec, BTreeMap<String, String>),
    ) -> Replayed<Replayer<'a>> {
        let stage = v1::VolumeRequest {
            labels: volume_labels,
            ..staged(operation, &operation.volumes[0], Kind::Stage(NOTHING))
        };
        let disk = node.ask(stage).await?;
        node.check_room(&disk, replay.needed_bytes(labels.get(DESCRIPTION)))
            .map_err(ReplayError::stopped)?;
        self.note(format!(
            "replaying the base from {} and {} of WAL on {}, in a separate container without a network",
            replay.recovery.base.begun,
            size(replay.wal_bytes()),
            node.hostname
        ));
        let image = job
            .task
            .container()
            .map(|container| container.image.clone());
        let (id, spec) = (loader::job_id(&operation.id), Box::new(job));
        self.commit(Command::CreateService { id, spec }).await?;
        let task_id = self.started(operation, &image.unwrap_or_default()).await?;
        Ok(Replayer {
            container: Container { node, task_id },
            variables: replay.variables(labels.get(DESCRIPTION)),
            operation,
        })
    }

    async fn started(&self, operation: &Operation, image: &str) -> Replayed<String> {
        loop {
            let state = self.raft.state();
            match loader::running(&state, &operation.id, self.raft.now()) {
                Ok(Some(task)) => return Ok(task.id.to_string()),
                Ok(None) => sleep(TICK).await,
                Err(refused) => {
                    return Err(ReplayError::Stopped(format!(
                        "the replay needs the image {image}, but {refused}; if the image is gone, push it again, or choose a \
                         dump with --set"
                    )));
                }
            }
        }
    }
}

impl ReplayError {
    #[expect(clippy::needless_pass_by_value, reason = "for `map_err`")]
    pub(super) fn stopped(error: VolumeError) -> Self {
        Self::Stopped(format!("the replay has failed: {error}"))
    }
}

/// Runs code that blocks.
async fn apart<T: Send + 'static>(
    work: impl FnOnce() -> Replayed<T> + Send + 'static,
) -> Replayed<T> {
    tokio::task::spawn_blocking(work).await.map_err(failed)?
}
