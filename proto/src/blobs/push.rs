//! The client's side of a push. Every call can be repeated, and is repeated if the connection or the leader is lost.

use std::collections::BTreeMap;
use std::io::{self, Read};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use swarmlet_core::model::{Digest, ErrorKind, ImageContent, StackBuild};
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep, timeout};
use tonic::transport::Channel;
use tonic::{Code, Response, Status};

use super::format::encode;
use crate::bulk::{self, Link};
use crate::v1;
use crate::v1::blob_data_client::BlobDataClient;
use crate::v1::images_client::ImagesClient;

/// How long a call is repeated. An election or a restart of the daemon takes a fraction of this.
pub const PATIENCE: Duration = Duration::from_secs(30);

const PAUSE: Duration = Duration::from_millis(500);

/// How often the cluster may report a failure of one blob. A lost node and a damaged leftover each cost one attempt.
const MAX_FAILURES: u32 = 3;

/// Sent bytes that show that an attempt got further: more than what waits in buffers.
const HEADWAY_BYTES: u64 = 8 << 20;

/// A blob that a client can send.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Offer {
    /// The digest of its content.
    pub digest: Digest,
    /// The length of its content, uncompressed. Nodes refuse a longer blob.
    pub bytes: u64,
}

/// The contents of the offered blobs.
pub trait Source: Send + Sync {
    /// Opens a content at its start, uncompressed. This may block, and is called again after an interruption.
    ///
    /// # Errors
    /// The content cannot be read, which ends the push.
    fn open(&self, digest: &Digest) -> io::Result<Box<dyn Read + Send>>;
}

/// How far a push is. It counts the uncompressed bytes of the blobs that the cluster lacks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Progress {
    /// The blob that is being sent.
    pub digest: Digest,
    /// It goes back when a blob starts again.
    pub done: u64,
    /// The sum of all these blobs.
    pub total: u64,
}

/// The result of [`send`].
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Sent {
    /// The blobs that the cluster lacked.
    pub blobs: Vec<Digest>,
    /// What was sent for them, compressed.
    pub bytes: u64,
    /// Why blobs have fewer copies than they should.
    pub warnings: Vec<String>,
}

/// The result of [`register`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Registered {
    /// `NAME:TAG@ID`. As the image of a specification, it pins this version even if another push takes the name.
    pub reference: String,
    /// False if the name had this content already.
    pub changed: bool,
}

/// Why a push failed. The texts are complete.
#[derive(Debug, thiserror::Error)]
pub enum PushError {
    /// The cluster has refused a call, or stays unreachable.
    #[error("{}", .0.message())]
    Call(Status),
    /// The [`Source`] has failed, or its content does not have the digest.
    #[error("cannot read blob {}: {}", .0.short(), .1)]
    Source(Digest, io::Error),
    /// The cluster could not store a blob.
    #[error("cannot send blob {}: {}", .0.short(), .1)]
    Transfer(Digest, io::Error),
}

/// Returns the blobs that the cluster lacks, and has it keep the others for a day.
///
/// # Errors
/// The cluster is unreachable, or has nodes that are too old.
pub async fn missing(channel: &Channel, digests: &[Digest]) -> Result<Vec<Digest>, PushError> {
    let offers = digests.iter().map(|&digest| Offer { digest, bytes: 0 });
    let lacking = offer(channel, &offers.collect::<Vec<_>>()).await?;
    Ok(lacking.iter().map(|it| it.digest).collect())
}

/// Sends those of the blobs that the cluster lacks, and returns once their copies are made. The cluster keeps them for a
/// day, and for as long as an image or a specification refers to them. `progress` is called from another thread.
///
/// # Errors
/// See [`PushError`]. Blobs that do not fit are refused before any is sent.
pub async fn send(
    channel: &Channel,
    offers: &[Offer],
    source: Arc<dyn Source>,
    progress: impl Fn(Progress) + Send + Sync + 'static,
) -> Result<Sent, PushError> {
    let lacking = offer(channel, offers).await?;
    let mut push = Push {
        client: BlobDataClient::new(channel.clone()),
        source,
        progress: Arc::new(progress),
        done: 0,
        total: lacking.iter().map(|it| it.bytes).sum(),
        written: Arc::default(),
    };
    let mut sent = Sent::default();
    for blob in lacking {
        let warning = push.insist(blob).await?.warning;
        if !warning.is_empty() && !sent.warnings.contains(&warning) {
            sent.warnings.push(warning);
        }
        push.done += blob.bytes;
        sent.blobs.push(blob.digest);
    }
    sent.bytes = push.written.load(Ordering::Relaxed);
    Ok(sent)
}

/// Gives a name, `[REGISTRY/]NAME[:TAG]`, to an image whose blobs the cluster has.
///
/// # Errors
/// The name or the content is invalid, a blob is missing, or the cluster is unreachable.
pub async fn register(
    channel: &Channel,
    name: &str,
    content: &ImageContent,
    built_by: Option<&StackBuild>,
) -> Result<Registered, PushError> {
    let request = v1::NamedImage {
        name: name.to_owned(),
        content: Some(content.into()),
        built_by: built_by.map(Into::into),
    };
    let v1::ImagePut { reference, changed } = repeat(|| {
        let (mut client, request) = (ImagesClient::new(channel.clone()), request.clone());
        async move { client.put_image(request).await }
    })
    .await?;
    Ok(Registered { reference, changed })
}

/// Returns the offers that the cluster wants, each once.
async fn offer(channel: &Channel, offers: &[Offer]) -> Result<Vec<Offer>, PushError> {
    let named = offers.iter().map(|it| (it.digest.to_string(), *it));
    let named: BTreeMap<String, Offer> = named.collect();
    let request = v1::BlobOffers {
        offers: named.values().map(message).collect(),
    };
    let lacking = repeat(|| {
        let (mut client, request) = (ImagesClient::new(channel.clone()), request.clone());
        async move { client.offer_blobs(request).await }
    });
    let lacking = lacking.await?.digests;
    let lacking = lacking.iter().filter_map(|name| named.get(name));
    Ok(lacking.copied().collect())
}

fn message(offer: &Offer) -> v1::BlobOffer {
    v1::BlobOffer {
        digest: offer.digest.to_string(),
        bytes: offer.bytes,
    }
}

/// Whether a call may succeed later. A broken connection has one of the last three codes.
fn is_transient(status: &Status) -> bool {
    matches!(
        status.code(),
        Code::Unavailable | Code::Unknown | Code::Cancelled | Code::Internal
    )
}

async fn repeat<T, F>(call: impl Fn() -> F) -> Result<T, PushError>
where
    F: Future<Output = Result<Response<T>, Status>>,
{
    let end = Instant::now() + PATIENCE;
    loop {
        let silent = |_| Err(Status::unavailable("the cluster is not responding"));
        match timeout(PATIENCE, call()).await.unwrap_or_else(silent) {
            Ok(response) => return Ok(response.into_inner()),
            Err(status) if is_transient(&status) && Instant::now() < end => sleep(PAUSE).await,
            Err(status) if is_unknown_call(&status) => {
                let text = "the cluster cannot store images yet: upgrade swarmlet on every node";
                return Err(PushError::Call(Status::unimplemented(text)));
            }
            Err(status) => return Err(PushError::Call(status)),
        }
    }
}

/// Whether the daemon, or the leader to which it forwards, is older than the call.
fn is_unknown_call(status: &Status) -> bool {
    status.code() == Code::Unimplemented
        || crate::error_kind::of(status) == Some(ErrorKind::UnknownCall)
}

struct Push {
    client: BlobDataClient<Channel>,
    source: Arc<dyn Source>,
    progress: Arc<dyn Fn(Progress) + Send + Sync>,
    done: u64,
    total: u64,
    written: Arc<AtomicU64>,
}

impl Push {
    async fn insist(&mut self, blob: Offer) -> Result<v1::Uploaded, PushError> {
        let (mut failures, mut end) = (0, None);
        loop {
            let before = self.written.load(Ordering::Relaxed);
            let error = match self.attempt(blob).await {
                Ok(uploaded) => return Ok(uploaded),
                Err(error) => error,
            };
            if self.written.load(Ordering::Relaxed) > before + HEADWAY_BYTES {
                end = None;
            }
            let is_in_time = Instant::now() < *end.get_or_insert(Instant::now() + PATIENCE);
            let goes_on = match &error {
                PushError::Call(status) => is_transient(status) && is_in_time,
                PushError::Transfer(_, error) if bulk::is_broken(error) => is_in_time,
                PushError::Transfer(..) => {
                    failures += 1;
                    failures < MAX_FAILURES
                }
                PushError::Source(..) => false,
            };
            if !goes_on {
                return Err(error);
            }
            sleep(PAUSE).await;
        }
    }

    async fn attempt(&mut self, blob: Offer) -> Result<v1::Uploaded, PushError> {
        let Offer { digest, .. } = blob;
        let failed = move |error| PushError::Transfer(digest, error);
        let unreadable = move |error| PushError::Source(digest, error);
        // Before the call, because a node does not wait long for data.
        let source = self.source.clone();
        let content = spawn_blocking(move || source.open(&digest)).await;
        let content = content.map_err(|error| unreadable(error.into()))?;
        let content = content.map_err(unreadable)?;
        let (output, frames) = bulk::outlet();
        output.send(&message(&blob)).await.map_err(failed)?;
        let answer = self.client.upload(frames).await.map_err(PushError::Call)?;
        let mut link = Link::new(output, answer.into_inner());
        let _guard = link.guard();
        let has: v1::BlobReply = link.input.message().await.map_err(failed)?;
        if has.is_complete {
            return link.input.message().await.map_err(failed);
        }
        let (mut writer, written) = (link.output.writer(), self.written.clone());
        let (progress, mut done, total) = (self.progress.clone(), self.done, self.total);
        let write = spawn_blocking(move || {
            let found = encode(content, has.chunks, &mut writer, |read, wrote| {
                done += read;
                written.fetch_add(wrote, Ordering::Relaxed);
                progress(Progress {
                    digest,
                    done,
                    total,
                });
            })?;
            if found != digest {
                return Err(io::Error::other(format!(
                    "its content has the digest {found}"
                )));
            }
            writer.finish()
        });
        let write = async {
            match write.await.map_err(io::Error::from).flatten() {
                Err(error) if !bulk::is_broken(&error) => Err(unreadable(error)),
                // If the call has ended, the other direction has the reason.
                _ => Ok(()),
            }
        };
        let answer = async { link.input.message::<v1::Uploaded>().await.map_err(failed) };
        Ok(tokio::try_join!(write, answer)?.1)
    }
}
