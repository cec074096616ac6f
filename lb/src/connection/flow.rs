//! The flow of bytes in one direction of a connection.

/// Initial and smallest number of bytes to receive at a time.
pub(super) const MIN_LIMIT: u32 = 64 * 1024;
/// Largest number of bytes to receive at a time, and so the most that a
/// direction can hold.
pub(super) const MAX_LIMIT: u32 = 512 * 1024;

/// State of one direction.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) enum Phase {
    /// Its source may send more.
    #[default]
    Open,
    /// The source has ended; the sink has not been told yet.
    Ending,
    /// The sink has been told, or will be when its socket closes.
    Ended,
}

/// One direction of a connection.
#[derive(Debug, Default)]
pub(super) struct Flow {
    pub(super) phase: Phase,
    /// A receive is in progress.
    pub(super) receiving: bool,
    /// A send is in progress.
    pub(super) sending: bool,
    /// The last receive was large enough to suggest bulk data, and the sink has
    /// taken all of it so far.
    full: bool,
    /// The limit is [`MIN_LIMIT`], doubled this many times.
    doublings: u8,
    /// Bytes received and not sent yet, including `ahead`.
    held: u32,
    /// The part of `held` that the engine itself sends first, such as a PROXY
    /// header.
    ahead: u16,
    /// Bytes sent since the last query; queries come several times a second.
    pub(super) moved: u32,
}

impl Flow {
    pub(super) fn is_busy(&self) -> bool {
        self.receiving || self.sending
    }

    pub(super) fn is_holding(&self) -> bool {
        self.held > 0
    }

    /// Whether only the engine's own bytes are held, so that the bytes received
    /// next can be sent together with them.
    pub(super) fn is_greeting(&self) -> bool {
        self.held == u32::from(self.ahead)
    }

    /// Adds bytes of the engine's own that must be sent first.
    pub(super) fn greet(&mut self, bytes: u16) {
        self.ahead = self.ahead.saturating_add(bytes);
        self.held = self.held.saturating_add(bytes.into());
    }

    /// Number of bytes to receive at a time. Small requests must not wait long
    /// behind others, and bulk data needs few large steps.
    pub(super) fn limit(&self) -> u32 {
        MIN_LIMIT << self.doublings
    }

    /// Records a receive. A receive of at least the smallest limit suggests bulk
    /// data, even if the engine used a lower limit than asked. A smaller receive
    /// may only mean that bulk data arrives more slowly for a moment.
    pub(super) fn received(&mut self, bytes: u32) {
        self.receiving = false;
        self.held = self.held.saturating_add(bytes);
        self.full = bytes >= MIN_LIMIT;
        if !self.full {
            self.doublings = self.doublings.saturating_sub(1);
        }
    }

    /// Records the end of the source.
    pub(super) fn end(&mut self) {
        self.receiving = false;
        if self.phase == Phase::Open {
            self.phase = Phase::Ending;
        }
    }

    pub(super) fn sent(&mut self, bytes: u32) {
        self.sending = false;
        let ahead = u16::try_from(bytes).map_or(self.ahead, |bytes| bytes.min(self.ahead));
        self.ahead -= ahead;
        self.moved = self.moved.saturating_add(bytes - u32::from(ahead));
        self.held = self.held.saturating_sub(bytes);
        if self.full && self.held == 0 {
            self.full = false;
            self.doublings += u8::from(self.limit() < MAX_LIMIT);
        }
    }

    /// Records that the sink did not take all bytes, so the rest must be kept.
    /// If the rest is large, the next receive is smaller: a slow reader must not
    /// hold as much memory as one step of bulk data.
    pub(super) fn blocked(&mut self) {
        self.sending = false;
        self.full = false;
        if self.held > self.limit() / 2 {
            self.doublings = self.doublings.saturating_sub(1);
        }
    }
}
