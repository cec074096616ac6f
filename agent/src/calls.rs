//! Limits the calls that a node makes at a manager's request: for logs, commands and bulk data.

use std::sync::Arc;

use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;

/// A bounded number of calls, which end when the agent stops. Clones share the limit.
#[derive(Clone)]
pub(crate) struct Calls {
    places: Arc<Semaphore>,
    stop: CancellationToken,
}

impl Calls {
    pub(crate) fn new(limit: usize, stop: CancellationToken) -> Self {
        let places = Arc::new(Semaphore::new(limit));
        Self { places, stop }
    }

    /// Starts a call, and returns `false` instead if the limit is reached.
    #[must_use]
    pub(crate) fn start(&self, call: impl Future<Output = ()> + Send + 'static) -> bool {
        let Ok(place) = self.places.clone().try_acquire_owned() else {
            return false;
        };
        let stop = self.stop.clone();
        tokio::spawn(async move {
            let _place = place;
            stop.run_until_cancelled(call).await;
        });
        true
    }
}
