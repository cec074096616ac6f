//! Stores backups at a [`Location`]: in files, or in a bucket of S3 or of a compatible server.
//!
//! ```text
//! let mut upload = store.put(&backup_sets::target(&given, cluster, now, &item)).await?;
//! upload.write(bytes).await?;
//! upload.finish().await?;
//!
//! let mut download = store.get(&location).await?;
//! while let Some(bytes) = download.next().await? { … }
//! ```
//!
//! Both kinds of location behave alike: content appears whole or not at all, and every operation can be repeated.
//! [`backup_sets`] has the names, and `s3` the table of failures.

mod error;
mod files;
#[cfg(test)]
mod tests;
mod transfer;

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Mutex, PoisonError};

use bytes::Bytes;
use swarmlet_core::backup_sets::{self, BackupSet, Entry};
use swarmlet_core::latest_state::{self, StoredState};
use swarmlet_core::model::Location;
use swarmlet_primitives::drill;

pub use error::StoreError;
use files::NewFile;
pub use transfer::{Blocking, Download, Upload};
use transfer::{Origin, Sink};

use crate::client::Client;
use crate::credentials::{Credentials, Source};
use crate::error::AwsError;
use crate::metadata::variable;
use crate::s3::part_sizes::{self, PartSizes};
use crate::s3::{Bucket, Parts, Ranges};

/// A page has 1,000 keys. A prefix with more than a million is not one of backup sets.
const MAX_KEPT_PAGES: usize = 1000;

/// Ends the listing of a server that repeats itself. The WAL of 25 years has fewer pages.
const MAX_VISITED_PAGES: usize = 100_000;

/// Reaches files, and buckets with one set of credentials. It is cheap to make and to clone.
#[derive(Clone)]
pub struct Store {
    /// `None` without credentials.
    client: Option<Arc<Client>>,
    buckets: Arc<Mutex<BTreeMap<String, Bucket>>>,
    is_impatient: bool,
    /// The size of parts as the user gave it. A mistake in it must not prevent a restore, so only a write checks it.
    part_mib: Option<String>,
}

impl Store {
    /// Uses the `AWS_*` variables of this process, or else the role of its instance. `AWS_ENDPOINT_URL_S3` or
    /// `AWS_ENDPOINT_URL` names a compatible server. Missing credentials are an error only when a bucket is used.
    #[must_use]
    pub fn from_environment() -> Self {
        let mut client = Client::from_environment().ok();
        if let (Some(client), Some(endpoint)) = (&mut client, variable("AWS_ENDPOINT_URL_S3")) {
            client.endpoint = Some(endpoint);
        }
        Self {
            part_mib: variable(part_sizes::VARIABLE),
            ..Self::new(client)
        }
    }

    /// Uses this server and these permanent keys, and nothing of the environment.
    #[must_use]
    pub fn at(endpoint: &str, key_id: &str, secret: &str) -> Self {
        let source = Source::Fixed(Credentials {
            access_key_id: key_id.to_owned(),
            secret_access_key: secret.to_owned(),
            token: String::new(),
        });
        Self::new(Some(Client::new(source, None, Some(endpoint.to_owned()))))
    }

    pub(crate) fn new(client: Option<Client>) -> Self {
        Self {
            client: client.map(Arc::new),
            buckets: Arc::default(),
            is_impatient: false,
            part_mib: None,
        }
    }

    /// Repeats a failed request for less than a second, for a user who waits for the answer.
    #[must_use]
    pub fn impatient(mut self) -> Self {
        self.is_impatient = true;
        self
    }

    /// Begins to write one file or object. Missing directories are created. A bucket is first contacted after one part, so
    /// [`check`](Self::check) it before work that is expensive.
    pub async fn put(&self, location: &Location) -> Result<Upload, StoreError> {
        self.put_counted(location, Arc::default()).await
    }

    /// As [`put`](Self::put). `progress` changes for as long as a bucket takes data, also within a part.
    pub async fn put_counted(
        &self,
        location: &Location,
        progress: Arc<AtomicU64>,
    ) -> Result<Upload, StoreError> {
        refuse_in_drill("write", location)?;
        let sink = match location {
            Location::Path(path) => {
                let file = NewFile::create(path).await;
                Sink::File(Box::new(
                    file.map_err(|error| StoreError::of_file("write", location, &error))?,
                ))
            }
            Location::Bucket { bucket, key } => {
                let failed = |error| StoreError::of_bucket("write", location, &error);
                let bucket = self.bucket(bucket).map_err(failed)?;
                let endpoint = self.client.as_ref().and_then(|it| it.endpoint.as_deref());
                let sizes =
                    PartSizes::choose(endpoint, self.part_mib.as_deref()).map_err(failed)?;
                Sink::Object(Box::new(Parts::new(bucket.counting(progress), key, sizes)))
            }
        };
        Ok(Upload {
            location: location.clone(),
            sink,
            written_bytes: 0,
            has_gap: false,
        })
    }

    /// Begins to read one file or object.
    pub async fn get(&self, location: &Location) -> Result<Download, StoreError> {
        let (total_bytes, origin) = match location {
            Location::Path(path) => {
                let failed = |error| StoreError::of_file("read", location, &error);
                let file = tokio::fs::File::open(path).await.map_err(failed)?;
                let bytes = file.metadata().await.map_err(failed)?.len();
                (bytes, Origin::File(Box::new(file)))
            }
            Location::Bucket { bucket, key } => {
                let failed = |error| StoreError::of_bucket("read", location, &error);
                let bucket = self.bucket(bucket).map_err(failed)?;
                let ranges = Ranges::open(bucket, key).await.map_err(failed)?;
                (ranges.total_bytes, Origin::Object(Box::new(ranges)))
            }
        };
        Ok(Download {
            location: location.clone(),
            origin,
            total_bytes,
            unread: Bytes::new(),
        })
    }

    /// Everything below a directory or a prefix, sorted by name.
    pub async fn list(&self, location: &Location) -> Result<Vec<Entry>, StoreError> {
        self.list_skipping(location, None).await
    }

    /// As [`list`](Self::list), but a bucket may leave out most of one large folder.
    async fn list_skipping(
        &self,
        location: &Location,
        folder: Option<&str>,
    ) -> Result<Vec<Entry>, StoreError> {
        let mut entries = Vec::new();
        self.list_pages(location, folder, MAX_KEPT_PAGES, |entry| {
            entries.push(entry)
        })
        .await?;
        entries.sort();
        Ok(entries)
    }

    /// As [`list`](Self::list), in any order, for a folder whose names would not fit into memory.
    pub async fn visit(
        &self,
        location: &Location,
        visit: impl FnMut(Entry),
    ) -> Result<(), StoreError> {
        self.list_pages(location, None, MAX_VISITED_PAGES, visit)
            .await
    }

    async fn list_pages(
        &self,
        location: &Location,
        skipped: Option<&str>,
        max_pages: usize,
        visit: impl FnMut(Entry),
    ) -> Result<(), StoreError> {
        match location {
            Location::Path(path) => files::list(path, visit)
                .await
                .map_err(|error| StoreError::of_file("list", location, &error)),
            Location::Bucket { bucket, key } => {
                let failed = |error| StoreError::of_bucket("list", location, &error);
                let bucket = self.bucket(bucket).map_err(failed)?;
                bucket
                    .list(&prefix(key), skipped, max_pages, visit)
                    .await
                    .map_err(failed)
            }
        }
    }

    /// Removes one file or object, if it exists.
    pub async fn delete(&self, location: &Location) -> Result<(), StoreError> {
        refuse_in_drill("remove", location)?;
        match location {
            Location::Path(path) => files::delete(path)
                .await
                .map_err(|error| StoreError::of_file("remove", location, &error)),
            Location::Bucket { bucket, key } => {
                let failed = |error| StoreError::of_bucket("remove", location, &error);
                let bucket = self.bucket(bucket).map_err(failed)?;
                bucket.delete(key).await.map_err(failed)
            }
        }
    }

    /// The backup sets below a prefix, oldest first.
    pub async fn sets(&self, location: &Location) -> Result<Vec<BackupSet>, StoreError> {
        Ok(self.sets_and_states(location).await?.0)
    }

    /// The backup sets below a prefix, and the [states of clusters](latest_state::stored) in and between them.
    pub async fn sets_and_states(
        &self,
        location: &Location,
    ) -> Result<(Vec<BackupSet>, Vec<StoredState>), StoreError> {
        let entries = self
            .list_skipping(location, Some(swarmlet_core::wal::FOLDER))
            .await?;
        let mut sets = backup_sets::sets(location, &entries);
        // The listing of one set does not show its bases.
        if let Some(set) = sets.iter_mut().find(|set| set.location == *location) {
            let mut bases = Vec::new();
            for time in BTreeSet::from_iter(set.bases().map(|(_, time)| time)) {
                let base = backup_sets::sibling_set(location, 0, time);
                bases.extend(backup_sets::sets(&base, &self.list(&base).await?));
            }
            set.check_bases(&bases);
        }
        let states = latest_state::stored(location, &entries, &sets);
        Ok((sets, states))
    }

    /// Tries whether [`put`](Self::put) can write this file or object, and leaves nothing there.
    pub async fn check(&self, location: &Location) -> Result<(), StoreError> {
        let mut upload = self.put(location).await?;
        let probed = match &mut upload.sink {
            Sink::Object(parts) => parts.probe().await,
            Sink::File(_) => Ok(()),
        };
        upload.abort().await;
        probed.map_err(|error| StoreError::of_bucket("write", location, &error))
    }

    /// Stores a small object.
    pub async fn put_bytes(&self, location: &Location, bytes: &[u8]) -> Result<(), StoreError> {
        let mut upload = self.put(location).await?;
        upload.write(bytes).await?;
        upload.finish().await.map(drop)
    }

    /// Like [`list`](Self::list), but credentials that may only read or write objects find nothing.
    pub async fn list_if_allowed(&self, location: &Location) -> Result<Vec<Entry>, StoreError> {
        match self.list(location).await {
            Err(StoreError::Denied(_)) => Ok(Vec::new()),
            listed => listed,
        }
    }

    /// Discards what unfinished uploads have left below a directory or prefix. Uploads that still run there fail.
    pub async fn discard_unfinished(&self, location: &Location) -> Result<(), StoreError> {
        const VERB: &str = "remove unfinished uploads from";
        refuse_in_drill(VERB, location)?;
        match location {
            Location::Path(path) => files::delete_partial(path)
                .await
                .map_err(|error| StoreError::of_file(VERB, location, &error)),
            Location::Bucket { bucket, key } => {
                let failed = |error| StoreError::of_bucket(VERB, location, &error);
                let bucket = self.bucket(bucket).map_err(failed)?;
                bucket.abort_uploads(&prefix(key)).await.map_err(failed)
            }
        }
    }

    /// Removes the objects of a set, and no others. If it is interrupted, the set is incomplete and still has its marker.
    pub async fn delete_set(&self, set: &BackupSet) -> Result<(), StoreError> {
        self.discard_unfinished(&set.location).await?;
        for item in set.items.keys().rev() {
            self.delete(&set.location.join(&item.name())).await?;
        }
        if let Location::Path(path) = &set.location {
            // A directory stays if a user has put other files into it.
            let _ = tokio::fs::remove_dir(Path::new(path).join("volumes")).await;
            let _ = tokio::fs::remove_dir(path).await;
        }
        Ok(())
    }

    fn bucket(&self, name: &str) -> Result<Bucket, AwsError> {
        let client = self.client.clone().ok_or(AwsError::NoCredentials)?;
        let mut buckets = self.buckets.lock().unwrap_or_else(PoisonError::into_inner);
        let bucket = buckets.entry(name.to_owned());
        let bucket = bucket.or_insert_with(|| Bucket::new(client, name)).clone();
        Ok(match self.is_impatient {
            true => bucket.impatient(),
            false => bucket,
        })
    }
}

/// Every operation that changes anything begins with this.
fn refuse_in_drill(verb: &str, location: &Location) -> Result<(), StoreError> {
    let text = |_| format!("cannot {verb} {location}: {}", drill::REFUSAL);
    drill::current()
        .map(text)
        .map(StoreError::Denied)
        .map_or(Ok(()), Err)
}

/// What the keys below `key` begin with.
fn prefix(key: &str) -> String {
    match key.is_empty() {
        true => String::new(),
        false => format!("{key}/"),
    }
}
