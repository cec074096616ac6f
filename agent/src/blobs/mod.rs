//! The node's store of blobs. `core/src/data/images/mod.rs` has the design.
//!
//! A blob is one file, named by its digest. It gets this name only once it is verified and on the disk; until then the
//! name ends in `.part`. The node decides nothing: managers bring blobs and name those to remove (`requests.rs`).

mod files;
mod requests;

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Read};
use std::path::PathBuf;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::Duration;
use std::{fmt, fs};

use swarmlet_core::model::Digest;
use swarmlet_proto::blobs::{Decoder, is_damage};
use swarmlet_proto::transport::{IdentityStore, bulk_channel};
use swarmlet_proto::v1;
use swarmlet_proto::v1::blob_data_client::BlobDataClient;
use tokio::sync::{Mutex as Lock, OwnedMutexGuard, Semaphore, watch};
use tokio::task::spawn_blocking;
use tokio::time::Instant;
use tonic::transport::Channel;
use tonic::{Code, Status};

use crate::connection::Connection;

/// How long a blob that was verified is used without another pass. Readers still verify what they read.
const TRUSTED: Duration = Duration::from_secs(600);

/// Maximum number of blobs that the node fetches at once. Each needs a few megabytes here and on the manager.
const MAX_FETCHES: usize = 3;

/// The store. Clones are handles to the same store.
#[derive(Clone)]
pub struct Blobs(Arc<Inner>);

struct Inner {
    dir: PathBuf,
    slots: Mutex<BTreeMap<Digest, Arc<Lock<Slot>>>>,
    managers: OnceLock<(IdentityStore, watch::Receiver<Connection>)>,
    fetches: Semaphore,
    /// Held by the task that verifies blobs in the background.
    scrub: Arc<Lock<()>>,
}

/// What this process knows about a blob. The holder of its lock may change its files.
struct Slot {
    used: Instant,
    /// When the file was last verified, and the length of its content.
    verified: Option<(Instant, u64)>,
}

/// A verified blob on this node. It stays readable even if the store removes it.
#[derive(Debug)]
pub struct LocalBlob {
    /// The length of its content, uncompressed.
    pub bytes: u64,
    digest: Digest,
    file: File,
    path: PathBuf,
}

/// Why a blob is not on this node. The texts are complete.
#[derive(Debug, thiserror::Error)]
pub enum BlobError {
    /// No manager or no holder answers, or a transfer has failed. Another attempt continues the transfer.
    #[error("cannot get blob {}: {}", .0.short(), .1)]
    Unavailable(Digest, String),
    /// The cluster has lost the blob, or the node has no room for it. Another attempt fails too, until a user acts.
    #[error("cannot get blob {}: {}", .0.short(), .1)]
    Refused(Digest, String),
}

impl Blobs {
    /// The store in a directory, which is created with the first blob. It fetches nothing until an agent connects it.
    #[must_use]
    pub fn new(dir: PathBuf) -> Self {
        Self(Arc::new(Inner {
            dir,
            slots: Mutex::default(),
            managers: OnceLock::new(),
            fetches: Semaphore::new(MAX_FETCHES),
            scrub: Arc::default(),
        }))
    }

    pub(crate) fn connect(&self, identities: IdentityStore, session: watch::Receiver<Connection>) {
        self.0.managers.get_or_init(|| (identities, session));
    }

    /// Returns a verified blob, and fetches it from a holder if the node lacks it. Managers allow that only for the
    /// [blobs of the node's tasks](swarmlet_core::model::TaskSpec::blobs). A transfer has no time limit, but fails if it
    /// stalls. Concurrent calls share one transfer. A blob that is here needs no manager.
    ///
    /// # Errors
    /// See [`BlobError`].
    pub async fn get(&self, digest: &Digest) -> Result<LocalBlob, BlobError> {
        let unavailable = |reason: String| BlobError::Unavailable(*digest, reason);
        let unreadable = |error: io::Error| unavailable(error.to_string());
        if let Some(blob) = self.open(digest).await.map_err(unreadable)? {
            return Ok(blob);
        }
        let _turn = self.0.fetches.acquire().await;
        let request = v1::FetchBlobRequest {
            digest: digest.to_string(),
        };
        let fetched = async { self.manager()?.fetch(request).await };
        fetched.await.map_err(|status| match status.code() {
            Code::NotFound | Code::ResourceExhausted => {
                BlobError::Refused(*digest, status.message().to_owned())
            }
            _ => unavailable(status.message().to_owned()),
        })?;
        let blob = self.open(digest).await.map_err(unreadable)?;
        blob.ok_or_else(|| unavailable("it disappeared after its transfer".to_owned()))
    }

    /// Has the blobs that only this node holds copied to others. Returns the number of those that still have no other copy.
    pub(crate) async fn hand_over(&self) -> Result<u32, Status> {
        let dir = self.0.dir.clone();
        let files = blocking(move || files::list(&dir)).await?;
        if files.is_empty() {
            return Ok(0);
        }
        let answer = self.manager()?.hand_over(v1::HandOverRequest {}).await?;
        Ok(answer.into_inner().stranded)
    }

    /// A separate connection to the manager of the session.
    fn manager(&self) -> Result<BlobDataClient<Channel>, Status> {
        let channel = self.0.managers.get().and_then(|(identities, session)| {
            let address = session.borrow().manager?;
            Some(bulk_channel(address, identities))
        });
        let channel = channel.ok_or_else(|| Status::unavailable("the node reaches no manager"))?;
        Ok(BlobDataClient::new(channel))
    }

    async fn open(&self, digest: &Digest) -> io::Result<Option<LocalBlob>> {
        let mut slot = self.slot(digest).lock_owned().await;
        slot.used = Instant::now();
        self.verified(digest, &mut slot, TRUSTED).await
    }

    /// Opens a blob, and reads it first unless it was verified within `trusted`. Removes a damaged one.
    async fn verified(
        &self,
        digest: &Digest,
        slot: &mut OwnedMutexGuard<Slot>,
        trusted: Duration,
    ) -> io::Result<Option<LocalBlob>> {
        let known = slot.verified.filter(|(at, _)| at.elapsed() < trusted);
        let (digest, path) = (*digest, self.path(digest));
        let blob = blocking(move || files::open(path, digest, known.map(|it| it.1))).await?;
        let at = known.map_or_else(Instant::now, |(at, _)| at);
        slot.verified = blob.as_ref().map(|blob| (at, blob.bytes));
        Ok(blob)
    }

    fn slot(&self, digest: &Digest) -> Arc<Lock<Slot>> {
        let mut slots = self.0.slots.lock().unwrap_or_else(PoisonError::into_inner);
        let new = || {
            Arc::new(Lock::new(Slot {
                used: Instant::now(),
                verified: None,
            }))
        };
        slots.entry(*digest).or_insert_with(new).clone()
    }

    fn path(&self, digest: &Digest) -> PathBuf {
        self.0.dir.join(digest.hex())
    }

    /// Stores a content, as a manager would.
    #[cfg(test)]
    pub(crate) fn insert(&self, content: &[u8]) -> Digest {
        let mut blob = Vec::new();
        let digest = swarmlet_proto::blobs::encode(content, 0, &mut blob, |_, _| {}).unwrap();
        fs::create_dir_all(&self.0.dir).unwrap();
        fs::write(self.path(&digest), blob).unwrap();
        digest
    }
}

impl fmt::Debug for Blobs {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Blobs").field(&self.0.dir).finish()
    }
}

impl LocalBlob {
    /// Reads the content, uncompressed; the reader blocks. It verifies the content again: if the disk has damaged it, the
    /// reader fails at the latest in place of the end, and the next [`Blobs::get`] fetches the blob.
    ///
    /// # Errors
    /// There is no memory.
    pub fn reader(self) -> io::Result<impl Read + Send + 'static> {
        Ok(Content {
            decoder: Decoder::new(self.file, self.digest)?,
            path: self.path,
        })
    }
}

struct Content {
    decoder: Decoder<File>,
    path: PathBuf,
}

impl Read for Content {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let read = self.decoder.read(buffer);
        // A disk that cannot return a file has lost it, too.
        let is_lost = |error: &io::Error| {
            is_damage(error) || error.raw_os_error() == Some(rustix::io::Errno::IO.raw_os_error())
        };
        if let Some(error) = read.as_ref().err().filter(|error| is_lost(error)) {
            tracing::warn!(path = %self.path.display(), %error, "removing a damaged blob");
            // If this fails, the next verification tries again.
            let _stays = fs::remove_file(&self.path);
        }
        read
    }
}

async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    spawn_blocking(work).await?
}

#[cfg(test)]
mod tests;
