//! Datagrams on their way to the relay of another node. They use a separate link, so they
//! delay no connection.

use std::sync::{Arc, Weak};
use std::time::Duration;

use socket2::SockRef;
use tokio::io::AsyncWriteExt as _;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio::time::timeout;

use super::{LinkError, Peer, Stream};
use crate::wire::WireError;

/// Maximum number of waiting bytes. A link with 1 Gbit/s carries them in 8 ms; datagrams that wait for
/// long are of no use.
const MAX_WAITING: usize = 1 << 20;
/// Datagrams are written together up to this length, which is that of a TLS record.
const MAX_WRITE: usize = 16 * 1024;
/// For one write, including a new link if one is needed.
const WRITE_TIMEOUT: Duration = Duration::from_secs(2);
/// How long the kernel repeats unanswered packets. Its pauses grow, so a new link works sooner after an
/// interruption. The other relay always reads datagrams, so no slow container can cause this.
const PATIENCE: Duration = Duration::from_secs(5);

/// Datagrams with their requests, and the room that they take.
type Waiting = (Vec<u8>, OwnedSemaphorePermit);

/// The datagrams for one relay.
#[derive(Debug)]
pub(super) struct Queue {
    waiting: mpsc::UnboundedSender<Waiting>,
    room: Arc<Semaphore>,
}

impl Queue {
    pub(super) fn start(peer: &Arc<Peer>) -> Self {
        let (waiting, received) = mpsc::unbounded_channel();
        tokio::spawn(run(Arc::downgrade(peer), received));
        Self {
            waiting,
            room: Arc::new(Semaphore::new(MAX_WAITING)),
        }
    }

    /// Returns `false` if there is no room.
    pub(super) fn push(&self, datagram: Vec<u8>) -> bool {
        // Shorter than 64 KiB and its request.
        let len = datagram.len() as u32;
        match Arc::clone(&self.room).try_acquire_many_owned(len) {
            Ok(permit) => self.waiting.send((datagram, permit)).is_ok(),
            Err(_) => false,
        }
    }
}

/// Ends when the peer has been replaced.
async fn run(peer: Weak<Peer>, mut waiting: mpsc::UnboundedReceiver<Waiting>) {
    let mut link = None;
    while let Some((mut bytes, _)) = waiting.recv().await {
        while bytes.len() < MAX_WRITE
            && let Ok((next, _)) = waiting.try_recv()
        {
            bytes.extend(next);
        }
        let Some(peer) = peer.upgrade() else { return };
        let written = timeout(WRITE_TIMEOUT, write(&peer, link.take(), &bytes)).await;
        let written = written.unwrap_or_else(|_| Err(LinkError::Unanswered(peer.node.clone())));
        match written {
            Ok(stream) => link = Some(stream),
            Err(error) => {
                let error = &error as &dyn std::error::Error;
                tracing::debug!(error, "datagrams dropped");
            }
        }
    }
}

/// Returns the link for the next datagrams.
async fn write(
    peer: &Peer,
    link: Option<Box<Stream>>,
    bytes: &[u8],
) -> Result<Box<Stream>, LinkError> {
    // The other relay may have closed it since the last datagram.
    let link = link.filter(|link| link.is_silent());
    let mut link = match link {
        Some(link) => link,
        None => open(peer).await?,
    };
    let written = async {
        link.write_all(bytes).await?;
        link.flush().await
    };
    match written.await {
        Ok(()) => Ok(link),
        Err(error) => Err(peer.failed(WireError::Io(error))),
    }
}

async fn open(peer: &Peer) -> Result<Box<Stream>, LinkError> {
    let link = match peer.take() {
        Some(link) => link,
        None => peer.dial().await?,
    };
    SockRef::from(link.socket())
        .set_tcp_user_timeout(Some(PATIENCE))
        .map_err(|error| peer.failed(WireError::Io(error)))?;
    Ok(link)
}
