//! The latest events.

use std::collections::VecDeque;
use std::sync::Arc;

use super::Event;
use crate::model::{Timestamp, Version};
use crate::state::State;

/// The number of events that are kept. An update of 1,000 tasks has about 6,000 events. They use about 4 MB.
pub const KEPT: usize = 10_000;

/// The number of events from which a [`Page`] ends.
const PAGE: usize = 512;

/// The events of the latest log entries.
///
/// A reader names the last entry that it has seen. Entries are never split, so that this is enough to continue.
#[derive(Debug)]
pub struct History {
    /// The events of each entry that has some, oldest first.
    entries: VecDeque<Arc<[Event]>>,
    /// The number of events in `entries`.
    count: usize,
    /// The last entry whose events are not kept.
    missing: Missing,
    /// The last entry, with events or without.
    latest: Version,
}

/// The last log entry whose events are not kept.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Missing {
    /// Its index.
    pub index: Version,
    /// Its time.
    pub at: Timestamp,
}

/// Where a reader begins.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Begin {
    /// After this entry.
    After(Version),
    /// With the first event at this time or later.
    Since(Timestamp),
    /// With this number of latest events, or a few more.
    Last(usize),
}

/// The next events for a reader.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Page {
    /// Set if events between the reader's last entry and this page are no longer kept.
    pub missing: Option<Missing>,
    /// The events of some entries, oldest first.
    pub entries: Vec<Arc<[Event]>>,
    /// The last entry that the reader has seen after this page.
    pub cursor: Version,
}

impl History {
    /// An empty history that continues from a state.
    #[must_use]
    pub fn new(state: &State) -> Self {
        let missing = Missing {
            index: state.version(),
            at: state.time(),
        };
        Self {
            entries: VecDeque::new(),
            count: 0,
            missing,
            latest: missing.index,
        }
    }

    /// All kept events, for [`Self::from`].
    #[must_use]
    pub fn all(&self) -> Page {
        Page {
            missing: Some(self.missing),
            entries: self.entries.iter().cloned().collect(),
            cursor: self.latest,
        }
    }

    /// Adds the events of the next entry.
    pub fn push(&mut self, index: Version, events: Vec<Event>) {
        self.latest = index;
        if events.is_empty() {
            return;
        }
        self.count += events.len();
        self.entries.push_back(events.into());
        while self.count > KEPT && self.entries.len() > 1 {
            let Some(oldest) = self.entries.pop_front() else {
                return;
            };
            self.count -= oldest.len();
            if let Some(last) = oldest.last() {
                self.missing = Missing {
                    index: last.index,
                    at: last.at,
                };
            }
        }
    }

    /// The cursor with which a reader begins.
    #[must_use]
    pub fn begin(&self, begin: Begin) -> Version {
        let first = match begin {
            Begin::After(index) => return index,
            // Earlier events may be missing, and the reader must learn that.
            Begin::Since(at) if at <= self.missing.at => return Version(0),
            Begin::Since(at) => self.entries.partition_point(|entry| entry[0].at < at),
            Begin::Last(0) => return self.latest,
            Begin::Last(count) => {
                let mut seen = 0;
                let newest_first = self.entries.iter().rev();
                let needed = newest_first.take_while(|entry| {
                    let is_needed = seen < count;
                    seen += entry.len();
                    is_needed
                });
                self.entries.len() - needed.count()
            }
        };
        match first.checked_sub(1) {
            Some(before) => self.entries[before][0].index,
            None => self.missing.index,
        }
    }

    /// The next events after an entry.
    #[must_use]
    pub fn after(&self, cursor: Version) -> Page {
        let missing = (cursor < self.missing.index).then_some(self.missing);
        let first = self
            .entries
            .partition_point(|entry| entry[0].index <= cursor);
        let mut count = 0;
        let entries: Vec<_> = self
            .entries
            .range(first..)
            .take_while(|entry| {
                let has_room = count < PAGE;
                count += entry.len();
                has_room
            })
            .cloned()
            .collect();
        let is_last = first + entries.len() == self.entries.len();
        let cursor = match entries.last() {
            Some(last) if !is_last => last[0].index,
            // A reader that comes from another manager may be ahead of this one.
            _ => self.latest.max(cursor),
        };
        Page {
            missing,
            entries,
            cursor,
        }
    }
}

impl From<Page> for History {
    fn from(all: Page) -> Self {
        Self {
            count: all.entries.iter().map(|entry| entry.len()).sum(),
            entries: all.entries.into(),
            missing: all.missing.unwrap_or(Missing {
                index: Version(0),
                at: Timestamp(0),
            }),
            latest: all.cursor,
        }
    }
}

#[cfg(test)]
mod tests;
