//! Tells the archives of this cluster from those of another writer. [`swarmlet_core::backup_writers`] has the design.

use std::sync::{Mutex, PoisonError};

use swarmlet_aws::store::Store;
use swarmlet_core::backup_writers::{self, Writer, Writers};
use swarmlet_core::model::Location;
use swarmlet_core::state::State;
use swarmlet_core::wal::{ArchiveId, Catalog};

use super::archiver::limited;
use super::objects::Archives;
use crate::volumes::Result;

/// The archive that this leader has claimed last.
#[derive(Default)]
pub(super) struct Claimed(Mutex<Option<ArchiveId>>);

impl Claimed {
    /// Claims an archive that this cluster has begun. Call it before the first piece.
    pub(super) async fn begun(
        &self,
        state: &State,
        archives: &Archives,
        archive: ArchiveId,
    ) -> Result<()> {
        let recoveries = state
            .cluster()
            .map_or(&[][..], |cluster| &cluster.recoveries);
        if Writer::at(recoveries, archive.started) != Writer::of(state) {
            return Ok(());
        }
        self.continued(state, archives, archive).await
    }

    /// Claims an archive from before the recovery, once the database has turned out to be the same.
    pub(super) async fn continued(
        &self,
        state: &State,
        archives: &Archives,
        archive: ArchiveId,
    ) -> Result<()> {
        let (own, last) = (Writer::of(state), || {
            self.0.lock().unwrap_or_else(PoisonError::into_inner)
        });
        if !own.is_recovered() || *last() == Some(archive) {
            return Ok(());
        }
        let place = backup_writers::folder(&archives.prefix, &archives.cluster)
            .join(&own.claim(&archives.volume, archive));
        limited(async { Ok(archives.store.put_bytes(&place, b"").await?) }).await?;
        *last() = Some(archive);
        Ok(())
    }
}

/// Leaves out the archives that are not of this cluster's history. List the archives first, because claims precede them.
pub(super) async fn hide_foreign(
    store: &Store,
    state: &State,
    prefix: &Location,
    volume: &str,
    catalog: &mut Catalog,
) -> Result<Writers> {
    let Some(cluster) = state.cluster().filter(|_| !catalog.is_empty()) else {
        return Ok(Writers::default());
    };
    let writers = Writers::new(
        &store
            .list(&backup_writers::folder(prefix, cluster.id.as_str()))
            .await?,
    );
    catalog.retain_archives(|archive| writers.is_in_history(&cluster.recoveries, volume, archive));
    Ok(writers)
}
