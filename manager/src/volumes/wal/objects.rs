//! Stores and opens the objects of one volume's archives. Each header names its object, so a foreign one is noticed.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Write;
use std::time::{SystemTime, UNIX_EPOCH};

use swarmlet_archive::sealed::{self, Header, Key};
use swarmlet_aws::store::{Blocking, Download, Store, StoreError};
use swarmlet_core::model::{Location, Timestamp};
use swarmlet_core::state::State;
use swarmlet_core::wal::{self, ArchiveId, Catalog, Object, Piece, Target};
use swarmlet_proto::clock;

use crate::volumes::{Result, VolumeError, failed};

/// The label with the object's path below the folder of its volume.
const OBJECT: &str = "object";

/// The label of objects whose names have the database's time for certain, even if the leader's clock differs.
const EXACT_TIME: &str = "exact-time";

/// The archives of one volume.
#[derive(Clone)]
pub(super) struct Archives {
    pub(super) store: Store,
    pub(super) prefix: Location,
    pub(super) cluster: String,
    pub(super) volume: String,
}

pub(super) type Reader = sealed::Reader<'static>;

/// Why a replay has failed. The kind says whether another one may work.
#[derive(Debug, thiserror::Error)]
pub(super) enum ReplayError {
    /// This object is missing, damaged or foreign.
    #[error("{1}")]
    Unusable(Object, String),
    /// The container or PostgreSQL has failed.
    #[error("{0}")]
    Stopped(String),
    /// Nothing speaks against the archive.
    #[error(transparent)]
    Other(#[from] VolumeError),
}

impl Archives {
    pub(super) fn folder(&self) -> Location {
        wal::folder(&self.prefix, &self.cluster).join(&self.volume)
    }

    pub(super) fn place(&self, archive: ArchiveId, object: &Object) -> Location {
        self.folder().join(&archive.path(object))
    }

    pub(super) async fn catalog(&self, state: &State) -> Result<Catalog> {
        let mut catalog = list(&self.store, &self.folder()).await?;
        if state
            .cluster()
            .is_some_and(|own| own.id.as_str() == self.cluster)
        {
            super::claims::hide_foreign(
                &self.store,
                state,
                &self.prefix,
                &self.volume,
                &mut catalog,
            )
            .await?;
        }
        Ok(catalog)
    }

    /// Corrects the times that 0.6.0 has misread. For a target, it also checks the piece at which its replay would end.
    pub(super) async fn correct_times(
        &self,
        catalog: &mut Catalog,
        key: &Key,
        target: Option<Target>,
    ) -> Result<()> {
        for (archive, piece) in catalog.suspects(clock::now()) {
            self.correct_by(catalog, archive, piece, key).await?;
        }
        while let Some(recovery) = target.and_then(|target| catalog.recovery(target).ok()) {
            // A piece that has waited for its upload shows too small a lead, so a second one is read.
            let samples = recovery
                .pieces
                .last()
                .copied()
                .into_iter()
                .chain(catalog.last_piece(recovery.archive));
            let mut has_changed = false;
            for piece in BTreeSet::from_iter(samples) {
                has_changed |= self
                    .correct_by(catalog, recovery.archive, piece, key)
                    .await?;
            }
            if !has_changed {
                break;
            }
        }
        Ok(())
    }

    async fn correct_by(
        &self,
        catalog: &mut Catalog,
        archive: ArchiveId,
        piece: Piece,
        key: &Key,
    ) -> Result<bool> {
        let (this, key, object) = (self.clone(), key.clone(), Object::Piece(piece));
        let download = self.get(archive, object).await;
        let open = move || {
            Ok(this
                .open(archive, object, download?, &key)?
                .header()
                .clone())
        };
        match tokio::task::spawn_blocking(open).await.map_err(failed)? {
            Ok(Header { labels, time, .. }) if !labels.contains_key(EXACT_TIME) => {
                let uploaded_at =
                    Timestamp(0).after(time.duration_since(UNIX_EPOCH).unwrap_or_default());
                Ok(catalog.correct(archive, &piece, uploaded_at))
            }
            Err(ReplayError::Other(error)) => Err(error),
            // A replay reports a piece that is unusable.
            Ok(_) | Err(_) => Ok(false),
        }
    }

    pub(super) fn header(
        &self,
        archive: ArchiveId,
        object: &Object,
        mut labels: BTreeMap<String, String>,
    ) -> Header {
        labels.insert(OBJECT.to_owned(), archive.path(object));
        labels.insert(EXACT_TIME.to_owned(), "true".to_owned());
        Header {
            kind: sealed::Kind::Wal,
            cluster: self.cluster.clone(),
            name: self.volume.clone(),
            time: SystemTime::now(),
            labels,
        }
    }

    /// Stores an object whose name says all.
    pub(super) async fn put_empty(&self, archive: ArchiveId, object: &Object) -> Result<()> {
        Ok(self
            .store
            .put_bytes(&self.place(archive, object), &[])
            .await?)
    }

    pub(super) async fn put_small(
        &self,
        archive: ArchiveId,
        object: &Object,
        content: &[u8],
        key: &Key,
    ) -> Result<()> {
        let header = self.header(archive, object, BTreeMap::new());
        let mut writer = sealed::Writer::new(Vec::new(), key, &header).map_err(failed)?;
        writer.write_all(content).map_err(failed)?;
        let (sealed, _) = writer.finish().map_err(failed)?;
        Ok(self
            .store
            .put_bytes(&self.place(archive, object), &sealed)
            .await?)
    }

    pub(super) async fn get(
        &self,
        archive: ArchiveId,
        object: Object,
    ) -> std::result::Result<Blocking<Download>, ReplayError> {
        match self.store.get(&self.place(archive, &object)).await {
            Ok(download) => Ok(download.blocking()),
            Err(StoreError::Missing(reason)) => Err(ReplayError::Unusable(object, reason)),
            Err(error) => Err(ReplayError::Other(error.into())),
        }
    }

    /// It blocks.
    pub(super) fn open(
        &self,
        archive: ArchiveId,
        object: Object,
        download: Blocking<Download>,
        key: &Key,
    ) -> std::result::Result<Reader, ReplayError> {
        let reader = sealed::Reader::open(download, key)
            .map_err(|error| self.blame(archive, object, error))?;
        let header = reader.header();
        let is_own = header.kind == sealed::Kind::Wal
            && (&header.cluster, &header.name) == (&self.cluster, &self.volume)
            && header.labels.get(OBJECT) == Some(&archive.path(&object));
        is_own
            .then_some(reader)
            .ok_or_else(|| self.unusable(archive, object, "has the content of another object"))
    }

    pub(super) fn blame(
        &self,
        archive: ArchiveId,
        object: Object,
        error: sealed::Error,
    ) -> ReplayError {
        match error {
            sealed::Error::Io(_) | sealed::Error::Newer(_) => ReplayError::Other(failed(error)),
            sealed::Error::WrongKey => self.unusable(
                archive,
                object,
                "is damaged, or needs another backup key (--key-file)",
            ),
            _ => self.unusable(archive, object, "is damaged"),
        }
    }

    pub(super) fn unusable(&self, archive: ArchiveId, object: Object, reason: &str) -> ReplayError {
        ReplayError::Unusable(object, format!("{} {reason}", self.place(archive, &object)))
    }
}

/// Reads the folder of a volume. Three months have a million names, so only their values are kept.
pub(super) async fn list(store: &Store, folder: &Location) -> Result<Catalog> {
    let mut catalog = Catalog::default();
    store
        .visit(folder, |entry| catalog.add(&entry.name))
        .await?;
    Ok(catalog)
}

impl From<ReplayError> for VolumeError {
    fn from(error: ReplayError) -> Self {
        match error {
            ReplayError::Unusable(_, reason) | ReplayError::Stopped(reason) => failed(reason),
            ReplayError::Other(error) => error,
        }
    }
}
