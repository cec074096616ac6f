//! Offers the result of a replay to a restore, which sees an ordinary dump unless it asks for the files.
//!
//! The replay for a dump begins when the restore first reads from it, which is after all questions.

use std::collections::BTreeMap;
use std::io::{self, Read};
use std::time::{Duration, UNIX_EPOCH};

use bytes::Bytes;
use futures_util::FutureExt;
use swarmlet_archive::sealed::{self, Header};
use swarmlet_core::model::{
    Dump, Operation, OperationAction as Action, OperationId, OperationPhase as Phase,
};
use swarmlet_core::wal;
use tokio::sync::{mpsc, oneshot};

use super::bases::{ARCHITECTURE, IMAGE};
use super::objects::ReplayError;
use super::physical::{Offer, Outcome, Physical};
use super::replay::{Labels, Replay, Replayed, Replayer};
use super::scripts::unlogged_tables;
use crate::random;
use crate::volumes::backup::{DATA, DUMP, LOAD, REPLAYED};
use crate::volumes::node::blame;
use crate::volumes::opened::Opened;
use crate::volumes::{Result, VolumeBackup, VolumeDone, VolumeError, Volumes, failed, planned};

/// How the result of a replay reaches a volume.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Way {
    /// As its files.
    Physical,
    Dump,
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
}

impl Volumes {
    /// Lets `consume` use a replay, if possible in the `wanted` way. It is called again if the files do not fit.
    pub(super) async fn with_replay<F>(
        &self,
        replay: &Replay,
        wanted: Way,
        consume: impl Fn(Offer) -> F,
    ) -> Replayed<(VolumeDone, Way)>
    where
        F: Future<Output = Result<VolumeDone>>,
    {
        let base = replay.open_base().await?.header().clone();
        let physical = Physical::new(replay.clone(), Labels(base.labels.clone()));
        let offered = (wanted == Way::Physical).then(|| physical.clone());
        let first = Box::pin(self.offer(replay, &base, offered, &consume)).await;
        let reason = match physical.outcome() {
            Outcome::Unused => return Ok((first?, Way::Dump)),
            Outcome::Replayed => return Ok((first?, Way::Physical)),
            Outcome::Failed(error) => return Err(error),
            Outcome::Misfit(reason) => reason,
        };
        let notice = format!(
            "The data goes through a dump, because {reason}. A dump lacks ALTER SYSTEM and pg_hba.conf, and refreshes \
             materialized views."
        );
        match Box::pin(self.offer(replay, &base, None, &consume)).await {
            Ok(mut done) => {
                done.warnings.push(notice);
                Ok((done, Way::Dump))
            }
            Err(ReplayError::Other(VolumeError::Unconfirmed(question))) => {
                Err(VolumeError::Unconfirmed(format!("{question} {notice}")).into())
            }
            Err(error) => {
                self.note(notice);
                Err(error)
            }
        }
    }

    async fn offer<F>(
        &self,
        replay: &Replay,
        base: &Header,
        physical: Option<Physical>,
        consume: impl FnOnce(Offer) -> F,
    ) -> Replayed<VolumeDone>
    where
        F: Future<Output = Result<VolumeDone>>,
    {
        let ((begin, is_wanted), (sender, parts)) = (oneshot::channel(), mpsc::channel(4));
        let dump = LazyDump {
            begin: Some(begin),
            parts,
            unread: Bytes::new(),
            has_ended: false,
        };
        let opened = Opened {
            header: Some(replay.dump_header(base)),
            content: Box::new(dump),
        };
        let mut outcome = Ok(None);
        let produce = async {
            if is_wanted.await.is_ok() {
                outcome = self
                    .make_dump(replay, &Labels(base.labels.clone()), &sender)
                    .boxed()
                    .await;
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
            consumed = Box::pin(consume(Offer { opened, physical })) => consumed,
            never = produce => never,
        };
        let (unlogged, mut done) = (outcome?, consumed?);
        done.warnings.extend(unlogged);
        Ok(done)
    }

    /// Sends all parts of the dump but its end, and returns the warning about unlogged tables.
    async fn make_dump(
        &self,
        replay: &Replay,
        labels: &Labels,
        parts: &mpsc::Sender<io::Result<Bytes>>,
    ) -> Replayed<Option<String>> {
        let (state, id) = (
            self.current().await,
            OperationId::from_random(random::bits().map_err(failed)?),
        );
        let plan = wal::plan_replay(
            &state,
            &replay.archives.volume,
            labels.get(ARCHITECTURE),
            &id,
        );
        let operation = plan
            .map_err(|refused| ReplayError::Stopped(refused.to_string()))?
            .operation(id, Operation::MAX_STOP);
        let node = self.connect(&planned(operation.target.as_ref())?).await?;
        let driven = self.begin(operation).await?;
        let (operation, mut failure) = (&driven.operation, None);
        let work = async {
            let job = (
                wal::replay_job(&state, operation, labels.get(IMAGE)),
                BTreeMap::new(),
            );
            let mut replayer = self
                .start_replayer((replay, labels), operation, node, job)
                .await?;
            let checked = replay.run(&mut replayer).await?;
            self.note(format!(
                "making a dump of the state at {}",
                replay.recovery.time
            ));
            send_dump(replayer, parts.clone()).await?;
            driven.take(Action::Succeed, Phase::Succeeded).await?;
            Ok(unlogged_tables(&[&checked]))
        };
        let explained = async {
            work.await
                .map_err(|error: ReplayError| failed(failure.insert(error).to_string()))
        };
        let result = driven.run(explained).await;
        result.map_err(|error| failure.unwrap_or(ReplayError::Other(error)))
    }
}

async fn send_dump(
    mut replayer: Replayer<'_>,
    parts: mpsc::Sender<io::Result<Bytes>>,
) -> Replayed<()> {
    let script = replayer.script("replay-dump");
    replayer
        .container
        .start(script, VolumeBackup::STALL)
        .await?;
    let node = &mut replayer.container.node;
    let dumped = node.link.input.read_with(move |body| {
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
        Ok(true) => Ok(()),
        // The restore has stopped reading, and is about to say why.
        Ok(false) => std::future::pending().await,
        Err(error) => Err(ReplayError::stopped(blame(&node.hostname, &error))),
    }
}
