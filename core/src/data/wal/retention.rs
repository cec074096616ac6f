//! Decides which bases and pieces may be removed.
//!
//! They expire by age, and not by number: a few sets on request, or the bases after some gaps, would otherwise shrink the
//! window to minutes.

use std::collections::BTreeMap;
use std::time::Duration;

use super::catalog::{Catalog, Target};
use super::names::{ArchiveId, Base, Object};
use crate::model::{BackupSchedule, Timestamp};

/// A base that is still being made has no marker yet, and needs the WAL since its start.
const LONGEST_BASE: Duration = Duration::from_secs(24 * 3600);

/// The oldest time that must stay reachable.
#[must_use]
pub fn horizon(schedule: &BackupSchedule, now: Timestamp) -> Timestamp {
    now.before(schedule.interval.saturating_mul(schedule.keep))
}

impl Catalog {
    /// The objects that no time from `horizon` on needs, in the order of their removal. The newest state of each
    /// [data](crate::model::Volume::data) also stays, as its last dump does.
    #[must_use]
    pub fn expired(&self, horizon: Timestamp) -> Vec<(ArchiveId, Object)> {
        let mut last = BTreeMap::new();
        for &archive in self.archives.keys().rev() {
            let known = last.entry(archive.data).or_insert(None);
            *known = known.or_else(|| Some((archive, self.newest_in(archive)?.base)));
        }
        let (mut expired, mut inherited) = (Vec::new(), Vec::new());
        for (&archive, objects) in self.archives.iter().rev() {
            let is_wanted =
                |base: &Base| base.time > horizon || inherited.contains(&(archive, base.begun));
            let mut kept = Vec::from_iter(self.bases(archive).filter(is_wanted));
            let mut older = self
                .bases(archive)
                .rev()
                .filter(|base| base.time <= horizon);
            kept.extend(
                older.find(|base| self.replay(archive, *base, Target::Time(horizon)).is_some()),
            );
            kept.extend(
                last[&archive.data]
                    .filter(|(of, _)| *of == archive)
                    .map(|(_, base)| base),
            );
            let parent = |base: &Base| Some((self.parent_of(archive, *base)?, base.begun));
            inherited.extend(kept.iter().filter_map(parent));
            let is_open = self.archives.keys().next_back() == Some(&archive);
            let recent = if is_open {
                horizon.before(LONGEST_BASE)
            } else {
                horizon
            };
            let has_marker = |begun| self.bases(archive).any(|base| base.begun == begun);
            let is_needed = |object: &Object| match *object {
                Object::Marker(base) => kept.contains(&base),
                Object::Files(begun) if has_marker(begun) => {
                    kept.iter().any(|base| base.begun == begun)
                }
                Object::Files(begun) => begun > recent,
                Object::Piece(piece) if kept.is_empty() => piece.time > recent,
                Object::Piece(piece) => {
                    let follows =
                        |base: &Base| (piece.timeline, piece.end) > (base.timeline, base.start);
                    kept.iter().any(follows)
                }
                Object::Settings(time) if kept.is_empty() => time > recent,
                Object::Settings(time) => kept.iter().any(|base| base.may_lack_settings(time)),
                Object::History(_) | Object::Origin(..) => is_open || !kept.is_empty(),
            };
            expired.extend(
                objects
                    .iter()
                    .filter(|object| !is_needed(object))
                    .map(|object| (archive, *object)),
            );
        }
        expired.sort();
        expired
    }
}
