//! Makes a dump from a base and its WAL, in a container that exists only for this.
//!
//! A restore sees an ordinary backup. The replay begins when the restore first reads from it, which is after all questions.

use std::collections::BTreeMap;
use std::io::{self, Read, Write};
use std::time::{Duration, UNIX_EPOCH};

use bytes::Bytes;
use futures_util::{StreamExt, stream};
use swarmlet_archive::sealed::{self, Header, Key};
use swarmlet_core::command::Command;
use swarmlet_core::model::{
    Dump, Operation, OperationAction as Action, OperationId, OperationPhase as Phase,
};
use swarmlet_core::operations::loader;
use swarmlet_core::wal::{self, Object, Recovery, Stop};
use swarmlet_proto::v1;
use swarmlet_proto::v1::volume_request::Kind;
use tokio::sync::{mpsc, oneshot};
use tokio::time::sleep;

use super::archiver::TICK;
use super::bases::{ARCHITECTURE, DESCRIPTION, IMAGE};
use super::objects::{Archives, Reader, ReplayError};
use super::scripts::{Container, assignments, script, unlogged_tables, values};
use super::segments::{self, JoinError};
use crate::random;
use crate::volumes::backup::{DATA, DUMP, LOAD, REPLAYED};
use crate::volumes::node::{NOTHING, NodeLink, any_copy, blame, staged};
use crate::volumes::opened::Opened;
use crate::volumes::{
    Result, VolumeBackup, VolumeDone, VolumeError, Volumes, failed, planned, size,
};

/// A bucket answers each request after some milliseconds, and a day has 10,000 pieces.
const DOWNLOADS_AT_ONCE: usize = 6;

type Replayed<T> = std::result::Result<T, ReplayError>;

/// One replay that has not begun.
#[derive(Clone)]
pub(super) struct Replay {
    pub(super) archives: Archives,
    pub(super) recovery: Recovery,
    pub(super) key: Key,
}

/// The dump, for a thread that may block. An empty part is its end.
struct LazyDump {
    begin: Option<oneshot::Sender<()>>,
    parts: mpsc::Receiver<io::Result<Bytes>>,
    unread: Bytes,
    has_ended: bool,
}

impl Read for LazyDump {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        // Without a replay, the next part is missing too.
        self.begin.take().map(|begin| begin.send(()));
        if self.unread.is_empty() && !self.has_ended {
            self.unread = self
                .parts
                .blocking_recv()
                .unwrap_or_else(|| Err(io::Error::other("the replay was interrupted")))?;
            self.has_ended = self.unread.is_empty();
        }
        let length = self.unread.len().min(buffer.len());
        buffer[..length].copy_from_slice(&self.unread.split_to(length));
        Ok(length)
    }
}

impl Replay {
    async fn open_base(&self) -> Replayed<Reader> {
        let (this, object) = (self.clone(), Object::Files(self.recovery.base.begun));
        let download = self.archives.get(self.recovery.archive, object).await?;
        apart(move || {
            this.archives
                .open(this.recovery.archive, object, download, &this.key)
        })
        .await
    }

    /// The output of `describe` at the time of the base; empty if the base cannot be read.
    pub(super) async fn description(&self) -> String {
        let base = self.open_base().await.ok();
        base.and_then(|base| base.header().labels.get(DESCRIPTION).cloned())
            .unwrap_or_default()
    }

    fn dump_header(&self, base: &Header) -> Header {
        let mut labels = base.labels.clone();
        for (name, value) in [
            (DUMP, Dump::POSTGRES),
            (LOAD, Dump::POSTGRES),
            (REPLAYED, "true"),
        ] {
            labels.insert(name.to_owned(), value.to_owned());
        }
        labels.insert(DATA.to_owned(), self.recovery.archive.data.0.to_string());
        Header {
            kind: sealed::Kind::Dump,
            time: UNIX_EPOCH + Duration::from_millis(self.recovery.time.0),
            labels,
            ..base.clone()
        }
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

    async fn send_base(&self, node: &mut NodeLink, operation: &Operation) -> Replayed<()> {
        let (this, mut base) = (self.clone(), self.open_base().await?);
        let write = move |body: &mut dyn Write| {
            let (object, mut buffer) =
                (Object::Files(this.recovery.base.begun), vec![0; 256 << 10]);
            loop {
                match base.read(&mut buffer) {
                    Err(error) => {
                        return Err(this.archives.blame(
                            this.recovery.archive,
                            object,
                            error.into(),
                        ));
                    }
                    Ok(0) => return Ok(Some(())),
                    Ok(length) if body.write_all(&buffer[..length]).is_err() => return Ok(None),
                    Ok(_) => {}
                }
            }
        };
        Self::send(node, operation, write).await
    }

    async fn send_wal(&self, node: &mut NodeLink, operation: &Operation) -> Replayed<Stop> {
        let (this, archive) = (self.clone(), self.recovery.archive);
        let (downloads, mut next) = mpsc::channel(1);
        let write = move |mut body: &mut dyn Write| {
            let open = |object| {
                let download = next
                    .blocking_recv()
                    .unwrap_or_else(|| Err(failed("the replay was interrupted").into()));
                this.archives.open(archive, object, download?, &this.key)
            };
            let archives = &this.archives;
            match segments::join(&this.recovery, open, &mut body) {
                Ok(stop) => Ok(Some(stop)),
                Err(JoinError::Write(error)) => {
                    tracing::debug!(%error, "a node takes no more WAL");
                    Ok(None)
                }
                Err(JoinError::Open(error)) => Err(error),
                Err(JoinError::Read(object, error)) => {
                    Err(archives.blame(archive, object, error.into()))
                }
                Err(JoinError::Length(object)) => {
                    Err(archives.unusable(archive, object, "has the wrong length"))
                }
                Err(JoinError::Invalid(Some(object), invalid)) => Err(archives.unusable(
                    archive,
                    object,
                    &format!("cannot be replayed: {invalid}"),
                )),
                Err(JoinError::Invalid(None, invalid)) => Err(failed(invalid).into()),
            }
        };
        let fetch = async {
            let objects = stream::iter(segments::objects(&self.recovery));
            let mut fetched = objects
                .map(|object| self.archives.get(archive, object))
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
    fn needed_bytes(&self, description: &str) -> u64 {
        let base: u64 = values(description, "size")
            .find_map(|size| size.parse().ok())
            .unwrap_or(0);
        base.saturating_add(base.max(self.wal_bytes().saturating_mul(2)))
    }

    fn wal_bytes(&self) -> u64 {
        let end = self.recovery.pieces.last().map_or(0, |piece| piece.end);
        end.saturating_sub(self.recovery.base.start)
    }
}

impl Volumes {
    /// Lets `consume` use the dump of a replay.
    pub(super) async fn with_replay<F>(
        &self,
        replay: &Replay,
        consume: impl FnOnce(Opened) -> F,
    ) -> Replayed<VolumeDone>
    where
        F: Future<Output = Result<VolumeDone>>,
    {
        let base = replay.open_base().await?.header().clone();
        let ((begin, is_wanted), (sender, parts)) = (oneshot::channel(), mpsc::channel(4));
        let dump = LazyDump {
            begin: Some(begin),
            parts,
            unread: Bytes::new(),
            has_ended: false,
        };
        let opened = Opened {
            header: Some(replay.dump_header(&base)),
            content: Box::new(dump),
        };
        let mut outcome = Ok(None);
        let produce = async {
            if is_wanted.await.is_ok() {
                outcome = Box::pin(self.replay(replay, &base.labels, &sender)).await;
                let end = match &outcome {
                    Ok(_) => Ok(Bytes::new()),
                    Err(error) => Err(io::Error::other(error.to_string())),
                };
                // A restore that has ended has its own error.
                let _ended = sender.send(end).await;
            }
            std::future::pending().await
        };
        let consumed = tokio::select! {
            consumed = Box::pin(consume(opened)) => consumed,
            never = produce => never,
        };
        let (unlogged, mut done) = (outcome?, consumed?);
        done.warnings.extend(unlogged);
        Ok(done)
    }

    /// Sends all parts of the dump but its end, and returns the warning about unlogged tables.
    async fn replay(
        &self,
        replay: &Replay,
        labels: &BTreeMap<String, String>,
        parts: &mpsc::Sender<io::Result<Bytes>>,
    ) -> Replayed<Option<String>> {
        let label = |name: &str| labels.get(name).map_or("", String::as_str);
        let (state, id) = (
            self.current().await,
            OperationId::from_random(random::bits().map_err(failed)?),
        );
        let plan = wal::plan_replay(&state, &replay.archives.volume, label(ARCHITECTURE), &id);
        let operation = plan
            .map_err(|refused| ReplayError::Stopped(refused.to_string()))?
            .operation(id, Operation::MAX_STOP);
        let mut node = self.connect(&planned(operation.target.as_ref())?).await?;
        let driven = self.begin(operation).await?;
        let (operation, mut failure) = (&driven.operation, None);
        let work = async {
            let disk = node
                .ask(staged(
                    operation,
                    &operation.volumes[0],
                    Kind::Stage(NOTHING),
                ))
                .await?;
            node.check_room(&disk, replay.needed_bytes(label(DESCRIPTION)))
                .map_err(ReplayError::stopped)?;
            self.note(format!(
                "replaying the base from {} and {} of WAL on {}, in a separate container without a network",
                replay.recovery.base.time,
                size(replay.wal_bytes()),
                node.hostname
            ));
            let spec = Box::new(wal::replay_job(&state, operation, label(IMAGE)));
            self.commit(Command::CreateService {
                id: loader::job_id(&operation.id),
                spec,
            })
            .await?;
            let container = Container {
                task_id: self.started(operation, label(IMAGE)).await?,
                node,
            };
            let unlogged = self
                .replay_in(container, replay, operation, label(DESCRIPTION), parts)
                .await?;
            driven.take(Action::Succeed, Phase::Succeeded).await?;
            Ok(unlogged)
        };
        let explained = async {
            work.await
                .map_err(|error: ReplayError| failed(failure.insert(error).to_string()))
        };
        let result = driven.run(explained).await;
        result.map_err(|error| failure.unwrap_or(ReplayError::Other(error)))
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

    async fn replay_in(
        &self,
        mut container: Container,
        replay: &Replay,
        operation: &Operation,
        description: &str,
        parts: &mpsc::Sender<io::Result<Bytes>>,
    ) -> Replayed<Option<String>> {
        let load = |container: &Container, action: &str, variables: &str| {
            let command = format!("{variables}\nset -- {action}\n{}", Dump::REPLAY);
            any_copy(
                "",
                Kind::LoadReceived(v1::VolumeProgram {
                    task_id: container.task_id.clone(),
                    command,
                    stall_ms: 0,
                }),
            )
        };
        replay.send_base(&mut container.node, operation).await?;
        let unpack = load(&container, "unpack", "");
        container
            .node
            .ask(unpack)
            .await
            .map_err(ReplayError::stopped)?;
        let stop = replay.send_wal(&mut container.node, operation).await?;
        let timeline = replay
            .recovery
            .history
            .map_or("current".to_owned(), |fork| fork.timeline.to_string());
        let first = |key| values(description, key).next().unwrap_or_default();
        let variables = assignments(&[
            ("POSTGRES_USER", first("user")),
            (
                "settings",
                &Vec::from_iter(values(description, "setting")).join("\n"),
            ),
            ("stamp", first("stamp")),
            ("timeline", &timeline),
        ]) + &stop.variables();
        let start = load(&container, "replay", &variables);
        container
            .node
            .ask(start)
            .await
            .map_err(ReplayError::stopped)?;
        let checked = container
            .output(script("replayed", &variables), VolumeBackup::STALL)
            .await;
        let unlogged = unlogged_tables(&[&checked.map_err(ReplayError::stopped)?]);
        self.note(format!(
            "making a dump of the state at {}",
            replay.recovery.time
        ));
        container
            .start(script("replay-dump", &variables), VolumeBackup::STALL)
            .await?;
        let parts = parts.clone();
        let dumped = container.node.link.input.read_with(move |body| {
            loop {
                let mut part = Vec::with_capacity(256 << 10);
                if body.take(256 << 10).read_to_end(&mut part)? == 0 {
                    return Ok(true);
                }
                if parts.blocking_send(Ok(part.into())).is_err() {
                    return Ok(false);
                }
            }
        });
        match dumped.await {
            Ok(true) => Ok(unlogged),
            // The restore has stopped reading, and is about to say why.
            Ok(false) => std::future::pending().await,
            Err(error) => Err(ReplayError::stopped(blame(
                &container.node.hostname,
                &error,
            ))),
        }
    }
}

impl ReplayError {
    #[expect(clippy::needless_pass_by_value, reason = "for `map_err`")]
    fn stopped(error: VolumeError) -> Self {
        Self::Stopped(format!("the replay has failed: {error}"))
    }
}

/// Runs code that blocks.
async fn apart<T: Send + 'static>(
    work: impl FnOnce() -> Replayed<T> + Send + 'static,
) -> Replayed<T> {
    tokio::task::spawn_blocking(work).await.map_err(failed)?
}
