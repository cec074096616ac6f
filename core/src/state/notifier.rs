//! The state of notifications.

use std::sync::Arc;

use super::State;
use crate::model::Notifier;

impl State {
    /// Sets the notifier, for a state that was built by [`restore`](Self::restore).
    #[must_use]
    pub fn with_notifier(mut self, notifier: Option<Notifier>) -> Self {
        self.notifier = notifier.map(Arc::new);
        self
    }

    /// `None` while notifications and pings are off.
    #[must_use]
    pub fn notifier(&self) -> Option<&Notifier> {
        self.notifier.as_deref()
    }
}
