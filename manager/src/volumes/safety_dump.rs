//! Stores the present data of a database before a load. Its clients wait meanwhile, so a silent destination ends the restore.

use std::io::{self, Write};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use swarmlet_aws::store::Store;
use swarmlet_core::backup_sets::time_name;
use swarmlet_core::model::{Dump, Location};
use swarmlet_core::state::State;
use swarmlet_proto::bulk::Part;
use swarmlet_proto::v1;
use tokio::time::{Instant, sleep, timeout};

use super::backup::DumpSource;
use super::{Result, VolumeBackup, VolumeError, Volumes, blocking, failed};

/// For how long a destination may take no data.
const STALL: Duration = Duration::from_secs(30);

/// A file shows no progress while it is flushed. No disk for backups is slower than this.
const FLUSH_BYTES_PER_S: u64 = 10 << 20;

/// Notices a destination that takes no data. A slow dump command is no such case.
#[derive(Clone, Default)]
struct Watch {
    is_waiting: Arc<AtomicBool>,
    written_bytes: Arc<AtomicU64>,
    /// Changes while a bucket takes a part.
    progress: Arc<AtomicU64>,
    /// The size of a file that is being flushed.
    flushed_bytes: Arc<AtomicU64>,
}

struct Watched<W>(W, Watch);

impl Volumes {
    /// It is in no set, where a repeated restore would take it for the newest backup, and not on the primary's node, whose
    /// loss during the load would leave no good copy.
    pub(super) fn safety_place(&self, state: &State, name: &str) -> String {
        let file = format!("{name}-before-{}.backup", time_name(self.raft.now()));
        match state.writable_schedule().zip(state.cluster()) {
            Some((schedule, cluster)) => schedule
                .destination
                .join(&format!("{}/replaced/{file}", cluster.id))
                .to_string(),
            None => file,
        }
    }

    /// Tries the destination while the database still serves.
    pub(super) async fn check_safety_place(&self, state: &State, place: &str) -> Result<()> {
        if state.writable_schedule().is_none() {
            return Ok(());
        }
        self.note(format!("testing {place}"));
        let (store, location) = (
            Store::from_environment().impatient(),
            place.parse::<Location>().map_err(failed)?,
        );
        Ok(timeout(STALL, store.check(&location))
            .await
            .map_err(|_| stalled(place))??)
    }

    /// Returns when the safety dump is durable.
    pub(super) async fn save_present(
        &self,
        state: &State,
        source: &DumpSource<'_>,
        dump: &Dump,
        place: &str,
    ) -> Result<()> {
        let watch = Watch::default();
        tokio::select! {
            saved = self.write_safety_dump(state, source, dump, place, &watch) => saved?,
            () = watch.stall() => return Err(stalled(place)),
        }
        self.note(format!("the present data is saved in {place}"));
        Ok(())
    }

    async fn write_safety_dump(
        &self,
        state: &State,
        source: &DumpSource<'_>,
        dump: &Dump,
        place: &str,
        watch: &Watch,
    ) -> Result<()> {
        let (key, stall) = ((self.key)(state)?, VolumeBackup::STALL);
        watch.is_waiting.store(true, Relaxed);
        if state.writable_schedule().is_some() {
            let (store, location) = (
                Store::from_environment(),
                place.parse::<Location>().map_err(failed)?,
            );
            let upload = store
                .put_counted(&location, watch.progress.clone())
                .await?
                .blocking();
            let (writer, _) = self
                .dump(state, source, dump, stall, &key, watch.writer(upload))
                .await?;
            let (Watched(upload, _), _) = blocking(move || writer.finish().map_err(failed)).await?;
            watch.begin_end(!location.is_bucket());
            upload.into_inner().finish().await?;
            return Ok(());
        }
        let ends = self.client.as_ref().zip(self.client_input.replace(None));
        let (client, mut input) =
            ends.ok_or_else(|| failed("the cluster has no backup destination"))?;
        let kind = Some(v1::volume_progress::Kind::SafetyDump(place.to_owned()));
        client
            .send(&v1::VolumeProgress { kind })
            .await
            .map_err(failed)?;
        let (writer, _) = self
            .dump(
                state,
                source,
                dump,
                stall,
                &key,
                watch.writer(client.writer()),
            )
            .await?;
        let (Watched(body, _), _) = blocking(move || writer.finish().map_err(failed)).await?;
        watch.begin_end(true);
        blocking(move || body.finish().map_err(failed)).await?;
        while !matches!(input.part().await.map_err(failed)?, Part::Message(_)) {}
        Ok(())
    }
}

impl Watch {
    fn writer<W>(&self, destination: W) -> Watched<W> {
        self.is_waiting.store(false, Relaxed);
        Watched(destination, self.clone())
    }

    fn begin_end(&self, is_file: bool) {
        self.is_waiting.store(true, Relaxed);
        if is_file {
            self.flushed_bytes
                .store(self.written_bytes.load(Relaxed), Relaxed);
        }
    }

    /// Returns once the destination has taken no data for too long.
    async fn stall(&self) {
        let (mut seen, mut since) = (None, Instant::now());
        while since.elapsed()
            < STALL + Duration::from_secs(self.flushed_bytes.load(Relaxed) / FLUSH_BYTES_PER_S)
        {
            sleep(Duration::from_millis(250)).await;
            let now = Some((
                self.written_bytes.load(Relaxed),
                self.progress.load(Relaxed),
            ));
            if std::mem::replace(&mut seen, now) != now || !self.is_waiting.load(Relaxed) {
                since = Instant::now();
            }
        }
    }
}

impl<W: Write> Write for Watched<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let length = self.wait_for(|destination| destination.write(bytes))?;
        self.1.written_bytes.fetch_add(length as u64, Relaxed);
        Ok(length)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.wait_for(Write::flush)
    }
}

impl<W> Watched<W> {
    fn wait_for<T>(&mut self, call: impl FnOnce(&mut W) -> T) -> T {
        self.1.is_waiting.store(true, Relaxed);
        let result = call(&mut self.0);
        self.1.is_waiting.store(false, Relaxed);
        result
    }
}

fn stalled(place: &str) -> VolumeError {
    failed(format_args!(
        "{place} has taken no data for {} s",
        STALL.as_secs()
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_a_destination_that_takes_no_data_is_a_stall() {
        let watch = Watch::default();
        let work = async {
            // The dump command waits for a lock, and then a slow bucket takes one part.
            sleep(3 * STALL).await;
            watch.begin_end(false);
            for sent in 1..=4 {
                sleep(STALL / 2).await;
                watch.progress.store(sent, Relaxed);
            }
        };
        let began = Instant::now();
        tokio::join!(work, watch.stall());
        assert_eq!(began.elapsed().as_secs(), 6 * STALL.as_secs());
    }
}
