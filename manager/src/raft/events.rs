//! The latest events: the state machine adds them, and any number of readers share them.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use swarmlet_core::events::{Begin, Event, History, Page};
use swarmlet_core::model::Version;
use swarmlet_core::state::State;

/// The events of this manager. Clones share them.
#[derive(Debug, Clone)]
pub(crate) struct Events(Arc<Mutex<History>>);

impl Events {
    /// Continues from a state, with the events up to it if they are known.
    pub(crate) fn new(state: &State, earlier: Option<Page>) -> Self {
        let history = earlier.map_or_else(|| History::new(state), History::from);
        Self(Arc::new(Mutex::new(history)))
    }

    pub(crate) fn all(&self) -> Page {
        self.lock().all()
    }

    /// Starts again after a state that did not result from the entries of this manager.
    pub(crate) fn restart(&self, state: &State) {
        *self.lock() = History::new(state);
    }

    pub(crate) fn push(&self, index: Version, events: Vec<Event>) {
        self.lock().push(index, events);
    }

    pub(crate) fn begin(&self, begin: Begin) -> Version {
        self.lock().begin(begin)
    }

    pub(crate) fn after(&self, cursor: Version) -> Page {
        self.lock().after(cursor)
    }

    fn lock(&self) -> MutexGuard<'_, History> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
