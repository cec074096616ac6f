//! Answers the requests of managers about blobs.

use std::fs::File;
use std::io;
use std::sync::{Arc, PoisonError};
use std::time::Duration;

use bytes::BytesMut;
use swarmlet_core::images::has_room;
use swarmlet_core::model::Digest;
use swarmlet_proto::blobs::skip_chunks;
use swarmlet_proto::bulk::{Link, Outlet, Part};
use swarmlet_proto::v1;
use swarmlet_proto::v1::blob_request::Kind;
use tokio::io::AsyncReadExt;
use tokio::time::{Instant, timeout};

use super::files::{self, Partial};
use super::{Blobs, TRUSTED, blocking};

/// How long a transfer may bring no data. A sender that has vanished holds up the next transfer of the blob for this long.
const STALL: Duration = Duration::from_secs(60);

/// Further time for each chunk that a transfer leaves out. A client reads these before it sends the first byte.
const SKIP: Duration = Duration::from_millis(25);

/// How long a blob stays after its last use, even if a manager wants it removed. A manager that has just brought it needs
/// a fraction of this to record the copy.
pub(super) const RECENT: Duration = Duration::from_secs(20);

/// How often each blob is read, to find damage while other copies are still intact.
const SCRUB: Duration = Duration::from_secs(24 * 3600);

/// How much of a file is read at once.
const READ_BYTES: usize = 256 << 10;

impl Blobs {
    /// Carries a request out, and returns its last reply.
    pub(crate) async fn answer(
        &self,
        request: v1::BlobRequest,
        link: &mut Link,
    ) -> io::Result<v1::BlobReply> {
        let parse = |text: &str| text.parse::<Digest>().map_err(io::Error::other);
        match request.kind {
            Some(Kind::Receive(offer)) => {
                self.receive(parse(&offer.digest)?, offer.bytes, link).await
            }
            Some(Kind::Send(part)) => {
                let digest = parse(&part.digest)?;
                self.send(digest, part.skipped_chunks, &link.output).await
            }
            Some(Kind::Check(digest)) => {
                let digest = parse(&digest)?;
                let mut slot = self.slot(&digest).lock_owned().await;
                match self.verified(&digest, &mut slot, Duration::ZERO).await? {
                    Some(blob) => Ok(complete(blob.file.metadata()?.len())),
                    None => Ok(v1::BlobReply::default()),
                }
            }
            Some(Kind::List(_)) => self.list().await,
            Some(Kind::Remove(names)) => {
                for name in &names.digests {
                    self.remove(&parse(name)?).await?;
                }
                Ok(v1::BlobReply::default())
            }
            None => Err(io::Error::other(
                "this version of swarmlet does not support the request: upgrade swarmlet on the node",
            )),
        }
    }

    /// Without room for the blob, the only reply has neither the blob nor a body after it: the manager sees the reason in
    /// its free space.
    async fn receive(
        &self,
        digest: Digest,
        bytes: u64,
        link: &mut Link,
    ) -> io::Result<v1::BlobReply> {
        let mut slot = self.slot(&digest).lock_owned().await;
        let found = self.verified(&digest, &mut slot, TRUSTED).await?;
        slot.used = Instant::now();
        if let Some(blob) = found {
            return Ok(complete(blob.file.metadata()?.len()));
        }
        let (dir, path) = (self.0.dir.clone(), self.path(&digest));
        let usable = move || Ok(files::free_bytes(&dir)? + files::partial_bytes(&path));
        let mut reply = v1::BlobReply {
            free_bytes: blocking(usable).await?,
            ..v1::BlobReply::default()
        };
        if !has_room(reply.free_bytes, bytes) {
            return Ok(reply);
        }
        let path = self.path(&digest);
        let mut partial = blocking(move || Partial::resume(path)).await?;
        reply.chunks = partial.chunks;
        link.output.send(&reply).await?;
        // Content that does not compress grows a little.
        let most = bytes.saturating_add((bytes >> 6) + 4096);
        let mut limit = STALL + SKIP * u32::try_from(partial.chunks).unwrap_or(u32::MAX);
        loop {
            let part = timeout(limit, link.input.part()).await;
            limit = STALL;
            let data = match part.map_err(|_| io::Error::other("the transfer has stalled"))?? {
                Part::Data(data) if partial.bytes <= most => data,
                Part::End => break,
                _ => return Err(io::Error::other("the blob is longer than announced")),
            };
            partial = blocking(move || partial.write(&data).map(|()| partial)).await?;
            slot.used = Instant::now();
        }
        let stored = partial.bytes;
        let length = blocking(move || partial.finish(&digest)).await?;
        slot.used = Instant::now();
        slot.verified = Some((Instant::now(), length));
        Ok(complete(stored))
    }

    /// Sends the file as it is. The receiver verifies it, and the manager has it checked here if that fails.
    async fn send(&self, digest: Digest, skipped: u64, to: &Outlet) -> io::Result<v1::BlobReply> {
        let path = self.path(&digest);
        let file = blocking(move || {
            let mut file = File::open(path)?;
            skip_chunks(&mut file, skipped).map(|()| file)
        });
        let (mut file, mut body) = (tokio::fs::File::from_std(file.await?), to.body());
        loop {
            let mut data = BytesMut::with_capacity(READ_BYTES);
            if file.read_buf(&mut data).await? == 0 {
                return Ok(complete(body.finish().await?));
            }
            body.send(data.freeze()).await?;
        }
    }

    async fn list(&self) -> io::Result<v1::BlobReply> {
        let dir = self.0.dir.clone();
        let read = move || Ok((files::list(&dir)?, files::free_bytes(&dir)?));
        let (files, free_bytes) = blocking(read).await?;
        let whole = files.iter().filter(|file| !file.is_partial);
        self.scrub(whole.filter_map(|file| file.digest.parse().ok()).collect());
        Ok(v1::BlobReply {
            files,
            free_bytes,
            ..v1::BlobReply::default()
        })
    }

    /// Verifies the blobs that are due, one at a time in the background.
    fn scrub(&self, digests: Vec<Digest>) {
        let Ok(turn) = self.0.scrub.clone().try_lock_owned() else {
            return;
        };
        let blobs = self.clone();
        tokio::spawn(async move {
            let _turn = turn;
            for digest in digests {
                let Ok(mut slot) = blobs.slot(&digest).try_lock_owned() else {
                    continue;
                };
                let is_due = slot.verified.is_none_or(|(at, _)| at.elapsed() >= SCRUB);
                if is_due && let Err(error) = blobs.verified(&digest, &mut slot, SCRUB).await {
                    tracing::warn!(%digest, %error, "cannot verify a blob");
                }
            }
        });
    }

    async fn remove(&self, digest: &Digest) -> io::Result<()> {
        let slot = self.slot(digest).try_lock_owned().ok();
        let Some(slot) = slot.filter(|slot| slot.used.elapsed() >= RECENT) else {
            return Ok(());
        };
        let path = self.path(digest);
        blocking(move || files::remove(&path)).await?;
        drop(slot);
        let mut slots = self.0.slots.lock().unwrap_or_else(PoisonError::into_inner);
        // A transfer that waits for this lock must not run beside one that gets a new lock.
        if slots
            .get(digest)
            .is_some_and(|it| Arc::strong_count(it) == 1)
        {
            slots.remove(digest);
        }
        Ok(())
    }
}

fn complete(bytes: u64) -> v1::BlobReply {
    v1::BlobReply {
        is_complete: true,
        bytes,
        ..v1::BlobReply::default()
    }
}
