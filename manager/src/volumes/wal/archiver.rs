//! Copies the new WAL of one database to the destination, and notes its progress in the state.

use std::collections::BTreeMap;
use std::io::{self, Read, Write};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use swarmlet_archive::sealed;
use swarmlet_aws::store::Store;
use swarmlet_core::backup_writers;
use swarmlet_core::model::{Location, Task, Volume, WalCursor, WalProblem, WalStatus};
use swarmlet_core::operations::members::backup_record;
use swarmlet_core::wal::{
    self, ANCHOR_BYTES, ArchiveId, Discontinuity, InvalidProbe, Object, PAGE_BYTES, Piece, Probe,
    Span, Transfer,
};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout};

use super::beyond_wal::Memory;
use super::claims::Claimed;
use super::objects::Archives;
use super::scripts::{Container, QUERY_STALL};
use crate::volumes::node::blame;
use crate::volumes::{Result, Volumes, blocking, failed, planned};

/// Time between two looks at the state. It is also the time between the last checks of a database that stops.
pub(super) const TICK: Duration = Duration::from_millis(250);

/// The limit for one request. A segment of 16 MiB needs it at 1 Mbit/s.
pub(super) const STEP_WITHIN: Duration = Duration::from_secs(150);

/// The continuous backup of one volume, on the leader.
pub(super) struct Archiver {
    pub(super) volumes: Volumes,
    pub(super) archives: Archives,
    status: Mutex<WalStatus>,
    pub(super) memory: Mutex<Memory>,
    /// Asks for a check now.
    pub(super) hurry: Notify,
    claimed: Claimed,
}

/// The last bytes of a piece that are no padding.
#[derive(Default)]
pub(super) struct Tail {
    pub(super) bytes: Vec<u8>,
    /// From the start of the piece.
    pub(super) end: u64,
}

/// Ends only if this manager does not lead.
pub(super) async fn run(volumes: Volumes, name: String, prefix: Location) {
    // A new leader may not have applied the last note of its predecessor yet.
    let Ok(state) = volumes.raft.linearizable().await else {
        return;
    };
    let Some(cluster) = state.cluster() else {
        return;
    };
    let status = wal::status(&state, &name).cloned();
    let archiver = Archiver {
        status: Mutex::new(status.unwrap_or_else(|| WalStatus::new(&name, volumes.raft.now()))),
        archives: Archives {
            store: Store::from_environment().impatient(),
            prefix,
            cluster: cluster.id.to_string(),
            volume: name,
        },
        volumes,
        memory: Mutex::default(),
        hurry: Notify::new(),
        claimed: Claimed::default(),
    };
    let is_alone = backup_writers::is_alone(&state, archiver.volumes.raft.now());
    drop(state);
    if is_alone {
        // These are leftovers of earlier leaders. They cost only space, so they delay no piece for long.
        let (store, folder) = (&archiver.archives.store, archiver.archives.folder());
        drop(timeout(wal::CHECK_SOON, store.discard_unfinished(&folder)).await);
    }
    tokio::join!(
        archiver.follow_wal(),
        archiver.keep_bases(),
        archiver.keep_notes()
    );
}

impl Archiver {
    pub(super) fn status(&self) -> MutexGuard<'_, WalStatus> {
        self.status.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn cursor(&self) -> Option<(ArchiveId, WalCursor)> {
        let cursor = self.status().cursor.clone()?;
        Some((ArchiveId::parse(&cursor.archive)?, cursor))
    }

    async fn follow_wal(&self) {
        let (raft, name) = (&self.volumes.raft, &self.archives.volume);
        let mut stored = None;
        loop {
            let began = Instant::now();
            let failure = self.check(&mut stored).await.err();
            let failure = failure.map(|error| WalProblem::new(&error.to_string(), raft.now()));
            let was_failing =
                std::mem::replace(&mut self.status().failure, failure.clone()).is_some();
            if let Some(failure) = failure.as_ref().filter(|_| !was_failing) {
                tracing::warn!(volume = name, reason = failure.reason, "cannot archive WAL");
            }
            let longest = if failure.is_some() {
                wal::CHECK_SOON
            } else {
                wal::CHECK_EVERY
            };
            while timeout(TICK, self.hurry.notified()).await.is_err()
                && began.elapsed() + TICK / 2
                    < wal::check_interval(&raft.state(), name, raft.now()).min(longest)
            {
            }
        }
    }

    /// Archives all WAL up to now. `stored` is the last piece that this leader has stored.
    async fn check(&self, stored: &mut Option<Piece>) -> Result<()> {
        let (raft, name) = (&self.volumes.raft, &self.archives.volume);
        loop {
            let (state, began) = (raft.state(), raft.now());
            if self
                .cursor()
                .is_some_and(|(archive, _)| wal::is_overwritten(&state, name, archive))
            {
                self.close(None, stored).await?;
            }
            let source = wal::source(&state, name);
            if !matches!(source, Ok(Some(_))) {
                self.store_check(stored).await?;
            }
            let Some((task, volume)) = source? else {
                self.status().caught_up_at = began;
                return Ok(());
            };
            let node = limited(self.volumes.connect(&planned(task.node.as_ref())?)).await?;
            let mut container = Container::of(node, task, &volume);
            let probe = self.probe(&mut container, task, stored).await?;
            // The probe's time must not be one at which a restore was loading, or another manager was leading.
            let state = raft.linearizable().await.map_err(failed)?;
            let data = backup_record(&state, name)
                .map(Volume::data)
                .unwrap_or_default();
            if self.cursor().is_none() {
                self.begin(&probe, probe.begin(data, raft.now())).await?;
            }
            let (archive, cursor) = self
                .cursor()
                .ok_or_else(|| failed("the archive has an invalid name"))?;
            if wal::is_overwritten(&state, name, archive) {
                continue;
            }
            self.claimed.begun(&state, &self.archives, archive).await?;
            let transfers = match probe.transfers(archive, &cursor) {
                _ if archive.data != data => Err(Discontinuity::OtherDatabase),
                planned => planned,
            };
            let ended = match transfers {
                Ok(transfers) => {
                    self.transfer(&mut container, &probe, transfers, stored)
                        .await?
                }
                Err(discontinuity) => Some(discontinuity),
            };
            self.memory().is_inheriting = false;
            if ended.is_none() {
                self.store_settings(container, &probe, archive).await;
            }
            if let Some(discontinuity) = ended {
                self.close(discontinuity.gap(), stored).await?;
            } else if self
                .cursor()
                .is_some_and(|(_, cursor)| cursor.position == probe.flushed)
            {
                self.claimed
                    .continued(&state, &self.archives, archive)
                    .await?;
                self.status().caught_up_at = began;
                return Ok(());
            }
        }
    }

    /// Waits long for a busy database, but not for one that another task has replaced.
    async fn probe(
        &self,
        container: &mut Container,
        task: &Task,
        stored: &mut Option<Piece>,
    ) -> Result<Probe> {
        let is_source = || {
            let state = self.volumes.raft.state();
            matches!(wal::source(&state, &self.archives.volume), Ok(Some((source, _))) if source.id == task.id)
        };
        let replaced = async {
            sleep(QUERY_STALL).await;
            while is_source() {
                sleep(TICK).await;
            }
        };
        let probe = tokio::select! {
            probe = limited(container.probe(STEP_WITHIN)) => probe?,
            () = replaced => return Err(failed("the database has stopped or failed over")),
        };
        if let Err(unsupported @ InvalidProbe::Unsupported(_)) = &probe
            && self.cursor().is_some()
        {
            self.close(Some(&unsupported.to_string()), stored).await?;
        }
        probe.map_err(failed)
    }

    async fn transfer(
        &self,
        container: &mut Container,
        probe: &Probe,
        transfers: Vec<Transfer>,
        stored: &mut Option<Piece>,
    ) -> Result<Option<Discontinuity>> {
        let Some((archive, mut cursor)) = self.cursor() else {
            return Ok(None);
        };
        if transfers.is_empty() {
            cursor.time = probe.complete_at;
            self.status().advance(cursor);
            // One empty piece after the last one shows whether that goes missing.
            if stored.is_some_and(|piece| piece.start < piece.end) {
                self.store_check(stored).await?;
            }
            return Ok(None);
        }
        for transfer in transfers {
            // Times up to the last check keep the WAL that the failover may have discarded.
            if transfer.history.is_some() {
                self.store_check(stored).await?;
            }
            let copied = limited(self.copy(container, probe, archive, &cursor, &transfer)).await?;
            let Some(tail) = copied else {
                return Ok(Some(Discontinuity::OtherHistory));
            };
            cursor = cursor.after(
                &transfer.piece,
                &tail.bytes,
                transfer.piece.start + tail.end,
            );
            *stored = Some(transfer.piece);
            self.status().advance(cursor.clone());
        }
        Ok(None)
    }

    /// Stores one piece. `None` if the database has other bytes at the cursor's anchor.
    async fn copy(
        &self,
        container: &mut Container,
        probe: &Probe,
        archive: ArchiveId,
        cursor: &WalCursor,
        transfer: &Transfer,
    ) -> Result<Option<Tail>> {
        let (key, object) = (
            (self.volumes.key)(&self.volumes.raft.state())?,
            Object::Piece(transfer.piece),
        );
        let (anchor, span) = (
            probe.anchor(archive, cursor),
            probe.span(archive, transfer.piece.start, transfer.piece.end),
        );
        let spans = Vec::from_iter(anchor.iter().chain([&span]));
        container
            .start(probe.read_script(&spans), STEP_WITHIN)
            .await?;
        let upload = self
            .archives
            .store
            .put(&self.archives.place(archive, &object))
            .await?;
        let header = self.archives.header(archive, &object, BTreeMap::new());
        let (upload, own_key) = (upload.blocking(), key.clone());
        let read = container.node.link.input.read_with(move |body| {
            let mut found = Vec::new();
            anchor
                .as_ref()
                .map(|anchor| copy_span(body, anchor, &mut found))
                .transpose()?;
            let mut writer = sealed::Writer::new(upload, &own_key, &header)?;
            let tail = copy_span(body, &span, &mut writer)?;
            // The body ends only if the script has succeeded.
            io::copy(body, &mut io::sink())?;
            Ok((anchor.map(|_| wal::checksum(&found)), writer, tail))
        });
        let (sum, writer, tail) = read
            .await
            .map_err(|error| blame(&container.node.hostname, &error))?;
        container.node.reply().await?;
        if sum.is_some_and(|sum| sum != cursor.anchor_sum) {
            return Ok(None);
        }
        if let Some((fork, content)) = &transfer.history {
            self.archives
                .put_small(archive, &Object::History(*fork), content.as_bytes(), &key)
                .await?;
        }
        let (upload, _) = blocking(move || writer.finish().map_err(failed)).await?;
        upload.into_inner().finish().await?;
        Ok(Some(tail))
    }

    /// Stores the time of the last check, which only the cursor knows for an idle database.
    async fn store_check(&self, stored: &mut Option<Piece>) -> Result<()> {
        if let Some((archive, cursor)) = self
            .cursor()
            .filter(|(_, cursor)| *stored != Some(cursor.check()))
        {
            limited(
                self.archives
                    .put_empty(archive, &Object::Piece(cursor.check())),
            )
            .await?;
            *stored = Some(cursor.check());
        }
        Ok(())
    }

    async fn close(&self, gap: Option<&str>, stored: &mut Option<Piece>) -> Result<()> {
        self.store_check(stored).await?;
        tracing::info!(
            volume = self.archives.volume,
            gap,
            "the WAL continues in a new archive"
        );
        self.status().close(gap, self.volumes.raft.now());
        *stored = None;
        Ok(())
    }

    async fn keep_notes(&self) {
        let (raft, name) = (&self.volumes.raft, &self.archives.volume);
        let mut noted_at = Instant::now();
        loop {
            let (state, status) = (raft.state(), self.status().clone());
            let is_due = wal::status(&state, name).is_none_or(|noted| status.is_news_since(noted))
                || noted_at.elapsed() >= wal::NOTE_EVERY
                || wal::is_awaited(&state, raft.now())
                || wal::check_interval(&state, name, raft.now()).is_zero();
            if is_due {
                let noted = self
                    .volumes
                    .edit_schedule(&self.archives.prefix, |schedule| {
                        let entry = schedule.wal_entry(name, raft.now());
                        *entry = WalStatus {
                            shortfall: entry.shortfall.take(),
                            ..status.clone()
                        };
                    });
                match noted.await {
                    Ok(()) => noted_at = Instant::now(),
                    Err(error) => {
                        tracing::debug!(%error, "cannot note the progress of a continuous backup yet")
                    }
                }
            }
            sleep(TICK).await;
        }
    }
}

pub(super) async fn limited<T>(work: impl Future<Output = Result<T>>) -> Result<T> {
    let late = |_| {
        failed(format_args!(
            "the database or the destination has not answered for {} s",
            STEP_WITHIN.as_secs()
        ))
    };
    timeout(STEP_WITHIN, work).await.map_err(late)?
}

/// Reads the whole pages of a span, and passes its bytes on.
pub(super) fn copy_span(
    pages: &mut impl Read,
    span: &Span,
    output: &mut impl Write,
) -> io::Result<Tail> {
    let (mut tail, mut page) = (Tail::default(), [0; PAGE_BYTES as usize]);
    for first in span.pages().map(|number| number * PAGE_BYTES) {
        pages.read_exact(&mut page)?;
        let (from, to) = (
            span.offset.max(first),
            (span.offset + span.bytes).min(first + PAGE_BYTES),
        );
        let part = &page[(from % PAGE_BYTES) as usize..=((to - 1) % PAGE_BYTES) as usize];
        output.write_all(part)?;
        if let Some(last) = part.iter().rposition(|byte| *byte != 0) {
            if tail.end != from - span.offset {
                tail.bytes.clear();
            }
            tail.bytes
                .extend_from_slice(&part[(last + 1).saturating_sub(ANCHOR_BYTES)..=last]);
            tail.bytes
                .drain(..tail.bytes.len().saturating_sub(ANCHOR_BYTES));
            tail.end = from - span.offset + last as u64 + 1;
        }
    }
    Ok(tail)
}
