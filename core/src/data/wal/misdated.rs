//! Corrects the times in the names of pieces that swarmlet 0.6.0 has written.
//!
//! It passed a time through PostgreSQL as text. With a `DateStyle` other than ISO, an abbreviation such as `IST` came back as
//! another zone. A name that is behind only makes a replay read more WAL. A name that is ahead would end it too early, so
//! the catalog subtracts that *lead*. The header of a piece reveals it, because it has the time of the upload. The times of
//! bases and of commits were always right.

use std::time::Duration;

use super::catalog::Catalog;
use super::names::{ArchiveId, Piece};
use crate::model::Timestamp;

/// Zones differ by multiples of this. Rounding to it removes the delay of an upload, and the difference of two clocks.
const ZONE_STEP_MS: u64 = 15 * 60 * 1000;

impl Catalog {
    /// The last piece with WAL of each archive that claims a time after `now`, or after the start of the next archive.
    #[must_use]
    pub fn suspects(&self, now: Timestamp) -> Vec<(ArchiveId, Piece)> {
        let ends = self
            .archives
            .keys()
            .skip(1)
            .map(|next| next.started)
            .chain([now]);
        let suspect = |(&archive, end): (&ArchiveId, Timestamp)| {
            let last = self.pieces(archive, 0, 0).next_back()?;
            let is_ahead = !rounded(last.time.since(end)).is_zero();
            is_ahead.then(|| Some((archive, self.last_piece(archive)?)))?
        };
        self.archives.keys().zip(ends).filter_map(suspect).collect()
    }

    /// The last piece of an archive that has WAL, and therefore a header.
    #[must_use]
    pub fn last_piece(&self, archive: ArchiveId) -> Option<Piece> {
        self.pieces(archive, 0, 0)
            .rfind(|piece| piece.start < piece.end)
    }

    /// Takes the time at which 0.6.0 has uploaded a piece. Returns whether times of the catalog have changed.
    pub fn correct(&mut self, archive: ArchiveId, piece: &Piece, uploaded_at: Timestamp) -> bool {
        let lead = rounded(piece.time.since(uploaded_at));
        let is_news = lead > self.lead(archive);
        if is_news {
            self.leads.insert(archive, lead);
        }
        is_news
    }

    pub(super) fn lead(&self, archive: ArchiveId) -> Duration {
        self.leads.get(&archive).copied().unwrap_or_default()
    }
}

fn rounded(lead: Duration) -> Duration {
    let lead_ms = Timestamp(ZONE_STEP_MS / 2).after(lead).0;
    Duration::from_millis(lead_ms - lead_ms % ZONE_STEP_MS)
}
