//! The TLS handshakes that are under way.
//!
//! Anyone who reaches the port can begin one. If new handshakes were refused at the limit, idle connections could
//! block all clients. At the limit, a new handshake therefore replaces the oldest one.

use std::collections::VecDeque;
use std::future::pending;
use std::io;
use std::net::IpAddr;
use std::time::Duration;

use tokio::task::{AbortHandle, JoinSet};
use tokio::time::timeout;

/// To end a handshake of 100 ms, strangers need 5,000 new connections a second.
const AT_ONCE: usize = 512;

/// Several round trips, even if packets are lost.
const DEADLINE: Duration = Duration::from_secs(5);

pub(crate) struct Handshakes<S> {
    running: JoinSet<(IpAddr, io::Result<S>)>,
    /// The latest ones, from the oldest. Some have ended.
    latest: VecDeque<AbortHandle>,
}

impl<S> Default for Handshakes<S> {
    fn default() -> Self {
        Self {
            running: JoinSet::new(),
            latest: VecDeque::new(),
        }
    }
}

impl<S: Send + 'static> Handshakes<S> {
    pub(crate) fn begin(
        &mut self,
        peer: IpAddr,
        handshake: impl Future<Output = io::Result<S>> + Send + 'static,
    ) {
        if self.latest.len() == AT_ONCE
            && let Some(oldest) = self.latest.pop_front()
        {
            oldest.abort();
        }
        self.latest.push_back(self.running.spawn(async move {
            let ended = timeout(DEADLINE, handshake).await;
            (peer, ended.unwrap_or_else(|late| Err(late.into())))
        }));
    }

    /// Waits for a client with a valid certificate. Cancelling the call loses none.
    pub(crate) async fn next(&mut self) -> (IpAddr, S) {
        while let Some(ended) = self.running.join_next().await {
            match ended {
                Ok((peer, Ok(stream))) => return (peer, stream),
                Ok((peer, Err(error))) => {
                    tracing::debug!(%peer, %error, "refused a client of the Docker API");
                }
                // A later handshake has replaced it.
                Err(_) => {}
            }
        }
        pending().await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn silent_strangers_keep_no_client_out() {
        let (stranger, client) = (IpAddr::from([192, 0, 2, 1]), IpAddr::from([192, 0, 2, 2]));
        let mut handshakes = Handshakes::default();
        for _ in 0..4 * AT_ONCE {
            handshakes.begin(stranger, pending());
        }
        handshakes.begin(client, async { Ok(()) });
        assert_eq!(handshakes.next().await, (client, ()));
        assert!(timeout(DEADLINE / 50, handshakes.next()).await.is_err());
        assert_eq!(handshakes.running.len(), AT_ONCE - 1);
    }
}
